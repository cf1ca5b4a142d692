//! `ika host floating-address`.

use std::time::Duration;

use anyhow::{Result, bail};
use cli::Console;
use client::Cluster;
use local::{
    Progress,
    hosts::{self, FloatingAddress, Summary},
};
use serde_json::json;
use telemetry::clock::boot_clock_now;
use types::Error;

use crate::arguments::fleet::FloatingVerb;

/// How long the hosts may take to restart their gateways and to elect one of them.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Without a subcommand, shows the address.
pub async fn run(
    verb: Option<&FloatingVerb>,
    cluster: &Cluster,
    console: Console,
    progress: Progress<'_>,
) -> Result<()> {
    match verb {
        Some(FloatingVerb::Set { address, router_id }) => {
            let floating = hosts::set_floating_address(cluster, *address, *router_id).await?;
            wait_for_holder(cluster, floating, progress).await?;
        }
        Some(FloatingVerb::Rm) => hosts::remove_floating_address(cluster).await?,
        None => {}
    }
    let Some(floating) = hosts::floating_address(cluster).await? else {
        return Ok(console.show(|| "The cluster has no floating address.".to_owned(), || json!({ "address": null }))?);
    };
    let summary = Summary::load(cluster).await?;
    let (holders, problems) = findings(&summary, floating);
    let FloatingAddress { address, router_id, .. } = floating;
    let place = if holders.is_empty() { "no host".to_owned() } else { format!("host {}", holders.join(" and ")) };
    let text = || {
        let warnings: String = problems.iter().map(|problem| format!("\nwarning: {problem}")).collect();
        format!("{address} (VRRP router id {router_id}) is on {place}.{warnings}")
    };
    let value = || json!({ "address": address, "router_id": router_id, "hosts": holders, "problems": problems });
    Ok(console.show(text, value)?)
}

/// The hosts that have the address, and what is wrong. Both are empty until the planner has seen the setting.
fn findings(summary: &Summary, floating: FloatingAddress) -> (&[String], &[String]) {
    if summary.floating_address != Some(floating) {
        return (&[], &[]);
    }
    (&summary.address_holders, summary.checks.get("FLOATING_ADDRESS").map_or(&[], Vec::as_slice))
}

async fn wait_for_holder(cluster: &Cluster, floating: FloatingAddress, progress: Progress<'_>) -> Result<()> {
    let (deadline, mut poll) = (boot_clock_now() + SETTLE_TIMEOUT, tokio::time::interval(POLL_INTERVAL));
    let mut shown = Vec::new();
    loop {
        poll.tick().await;
        let summary = Summary::load(cluster).await?;
        let (holders, problems) = findings(&summary, floating);
        if holders.len() == 1 {
            return Ok(());
        }
        if boot_clock_now() >= deadline {
            let causes: String = problems.iter().map(|problem| format!("\n  {problem}")).collect();
            bail!(Error::retry(format!("the address is set, but does not work yet; the hosts keep trying{causes}")));
        }
        problems
            .iter()
            .filter(|problem| !shown.contains(*problem))
            .for_each(|new| progress(&format!("waiting: {new}")));
        shown = problems.to_vec();
    }
}
