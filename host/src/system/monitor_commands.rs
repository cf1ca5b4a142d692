//! Sends monitor commands and parses their JSON replies.

use std::time::Duration;

use anyhow::{Context, Result};
use client::{Cluster, Config, Error, ErrorKind, Options};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// How long monitors that are running may take to reply: one election and a margin.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// Connects. The timeout also applies to every later command, so that a lost quorum cannot block a caller forever.
pub(crate) async fn connect(config: &Config, timeout: Duration) -> client::Result<Cluster> {
    Cluster::connect_with(config, Options { timeout: Some(timeout), ..Options::default() }).await
}

/// Runs a command. Returns its JSON output, or `null` if it has none.
pub(crate) async fn command(cluster: &Cluster, prefix: &str, arguments: &[(&str, &str)]) -> Result<Value> {
    let reply = cluster.run_command(prefix, arguments).await.with_context(|| format!("run `{prefix}`"))?;
    if reply.output.is_empty() {
        return Ok(Value::Null);
    }
    serde_json::from_slice(&reply.output).with_context(|| format!("parse the reply to `{prefix}`"))
}

/// Runs a command whose reply is a type of the crate `replies`.
pub(crate) async fn query<T: DeserializeOwned>(
    cluster: &Cluster,
    prefix: &str,
    arguments: &[(&str, &str)],
) -> Result<T> {
    let reply = command(cluster, prefix, arguments).await?;
    serde_json::from_value(reply).with_context(|| format!("parse the reply to `{prefix}`"))
}

pub(crate) fn is_transient(error: &anyhow::Error) -> bool {
    error.downcast_ref::<Error>().is_some_and(|error| error.kind == ErrorKind::Retry)
}
