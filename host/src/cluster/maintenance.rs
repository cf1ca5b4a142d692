//! Decides whether daemons may stop, waits for such conditions, and keeps the `noout` flag of a host in maintenance.

use std::time::Duration;

use anyhow::Result;
use client::{Cluster, ErrorKind};
use replies::osd::StopReport;
use types::OsdId;

use super::records::{Host, Request, send_request};
use crate::{
    daemons::launch::Progress,
    system::monitor_commands::{command, is_transient},
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Repeats `obstacle` until it finds none, also through a loss of quorum, and shows each new obstacle.
pub(crate) async fn wait_until(
    say: Progress<'_>,
    mut obstacle: impl AsyncFnMut() -> Result<Option<String>>,
) -> Result<()> {
    let (mut poll, mut shown) = (tokio::time::interval(POLL_INTERVAL), String::new());
    poll.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        poll.tick().await;
        let line = match obstacle().await {
            Ok(None) => return Ok(()),
            Ok(Some(line)) => line,
            Err(error) if is_transient(&error) => format!("{error:#}"),
            Err(error) => return Err(error),
        };
        if line != shown {
            say(&format!("waiting: {line}"));
            shown = line;
        }
    }
}

/// Why these daemons cannot stop now.
pub(crate) enum Obstacle {
    /// The monitors have no current PG statistics.
    Unknown(String),
    Unsafe(String),
}

pub(crate) async fn obstacle_to_stopping(
    cluster: &Cluster,
    monitors: &[String],
    osds: &[OsdId],
) -> Result<Option<Obstacle>> {
    let ids: Vec<u32> = osds.iter().map(|osd| osd.0).collect();
    for mut check in lifecycle::stop::plan_checks(monitors.first().map(String::as_str), &ids) {
        if check[0] == "mon" {
            check.extend_from_slice(&monitors[1..]);
        }
        let reply = match cluster.command_line(&check, Vec::new()).await {
            Err(error) if error.kind == ErrorKind::Exists => return Ok(Some(Obstacle::Unsafe(error.message))),
            // The check of a monitor says no with an error, and that of OSDs with a report.
            Ok(_) if check[0] == "mon" => continue,
            reply => reply?,
        };
        let report: StopReport = serde_json::from_slice(&reply.output)?;
        if !report.ok_to_stop {
            let is_known = report.has_inactive_pgs();
            return Ok(Some(if is_known { Obstacle::Unsafe(reply.status) } else { Obstacle::Unknown(reply.status) }));
        }
    }
    Ok(None)
}

pub(crate) async fn set_noout(cluster: &Cluster, host: &Host, prefix: &str) -> Result<()> {
    if !host.osds(cluster).is_empty() {
        command(cluster, prefix, &[("flags", "noout"), ("who", &host.name)]).await?;
    }
    Ok(())
}

/// Unsets `noout` for the hosts whose agents have ended a maintenance, because an agent may not.
pub(crate) async fn finish_maintenance(cluster: &Cluster, hosts: &[Host]) -> Result<()> {
    for host in hosts.iter().filter(|host| host.request.unset_noout) {
        set_noout(cluster, host, "osd unset-group").await?;
        let finish = |request: &mut Request| {
            request.unset_noout = false;
            Ok(())
        };
        send_request(cluster, &host.name, finish).await?;
    }
    Ok(())
}
