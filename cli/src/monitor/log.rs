//! `ika -w`: shows the status, and then follows the cluster log.

use std::{pin::pin, time::Duration};

use cli_text::{new_lines, text};
use client::{Cluster, CommandArguments, Result};
use serde_json::Value;

use crate::call::Call;

/// How often new lines are asked for.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Lines that are looked at each time. More in one second are left out; `ika log last` shows them.
const LINES_LOOKED_AT: usize = 200;

/// Shows the cluster at a glance, and then its log for as long as somebody looks.
pub(crate) async fn watch(call: &Call<'_>) -> Result<()> {
    let [] = call.arguments()?;
    // Unlike the call's own connection, this one outlasts the loss of the quorum.
    let (cluster, console) = (&call.options.connection.connect().await?, call.console);
    let mut glance = ask(cluster, "status").await?;
    backup::Status::add_to(cluster, &mut glance).await;
    let status = text(&["status"], "", &glance)?;
    console.show(|| status, || glance)?;
    let newest = format!("log last {LINES_LOOKED_AT}");
    let mut known = ask(cluster, &newest).await?;
    let mut again = tokio::time::interval(LOOK_INTERVAL);
    let mut interrupted = pin!(tokio::signal::ctrl_c());
    loop {
        tokio::select! {
            _ = &mut interrupted => return Ok(()),
            _ = again.tick() => {}
        }
        let now = ask(cluster, &newest).await?;
        let new = new_lines(&known, &now);
        if console.format.is_json() {
            new.iter().try_for_each(|line| console.json(line))?;
        } else if !new.is_empty() {
            console.data(&text(&["log", "last"], "", &Value::Array(new))?)?;
        }
        known = now;
    }
}

async fn ask(cluster: &Cluster, words: &str) -> Result<Value> {
    cluster.command_as(words, CommandArguments::new()).await
}
