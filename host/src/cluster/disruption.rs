//! Serializes requests that stop daemons, so that two commands never both rely on the other host's daemons.
//!
//! A command writes a claim below `host-planner/claim/` and then lists the claims. It continues only if its claim is the
//! only one. The monitors' store is linearizable, so of two overlapping commands at least one sees the other. Older
//! programs take part in this protocol, so a swap cannot replace it.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result};
use client::{Cluster, records::DISRUPTION_CLAIM};
use platform::random_bytes;
use telemetry::clock::boot_clock_now;
use types::{Time, Uuid};

use super::{
    maintenance::wait_until,
    quorum::quorum_names,
    records::{Host, list_hosts},
};
use crate::{daemons::launch::Progress, directory::mode::HostState};

/// How long a command may use its claim.
const HOLD_MAX: Duration = Duration::from_secs(20);
/// When another command removes a claim, counted on that command's clock.
const ABANDONED_AFTER: Duration = Duration::from_secs(40);

/// Waits until no other host is stopping and `obstacle` finds none, and then lets `send` change the hosts' requests.
pub(crate) async fn request_stop<T>(
    cluster: &Cluster,
    hosts: &[&str],
    obstacle: impl AsyncFn() -> Result<Option<String>>,
    mut send: impl AsyncFnMut() -> Result<T>,
    say: Progress<'_>,
) -> Result<T> {
    let (mut first_seen, mut sent) = (BTreeMap::new(), None);
    let any_obstacle = async || match other_stopping_host(cluster, hosts).await? {
        Some(other) => Ok(Some(format!("host {other} is stopping daemons"))),
        None => obstacle().await,
    };
    let attempt = async || {
        // A long wait holds no claim, and writes nothing.
        if let Some(cause) = any_obstacle().await? {
            return Ok(Some(cause));
        }
        let claim = Uuid::from_random(random_bytes()?).to_string();
        let claimed = async {
            if !acquire(cluster, &claim, &hosts.join(","), &mut first_seen).await? {
                return Ok(Some("another command is about to stop daemons".to_owned()));
            }
            let cause = any_obstacle().await?;
            if cause.is_none() {
                sent = Some(send().await?);
            }
            Ok(cause)
        };
        let outcome = tokio::time::timeout(HOLD_MAX, claimed).await;
        if let Err(error) = cluster.record(DISRUPTION_CLAIM.of(&claim)).remove().await {
            tracing::warn!("cannot remove the claim {claim}, which delays the next command: {error}");
        }
        outcome.unwrap_or_else(|_| Ok(Some("the monitors did not reply in time".to_owned())))
    };
    wait_until(say, attempt).await?;
    sent.context("the request was not sent")
}

/// Writes the claim, and returns whether it is the only one. The lowest claim waits for the others to be withdrawn.
async fn acquire(cluster: &Cluster, claim: &str, host: &str, first_seen: &mut BTreeMap<String, Time>) -> Result<bool> {
    cluster.record(DISRUPTION_CLAIM.of(claim)).set_text(host.to_owned()).await?;
    let mut poll = tokio::time::interval(Duration::from_millis(100));
    for _ in 0..10 {
        poll.tick().await;
        let mut others = cluster.record_names(DISRUPTION_CLAIM).await?;
        others.retain(|key| key != claim);
        for other in &others {
            let now = boot_clock_now();
            if now.since(*first_seen.entry(other.clone()).or_insert(now)) > ABANDONED_AFTER {
                cluster.record(DISRUPTION_CLAIM.of(other)).remove().await?;
            }
        }
        if others.is_empty() || others.iter().any(|other| other.as_str() < claim) {
            return Ok(others.is_empty());
        }
    }
    Ok(false)
}

/// A host whose daemons were asked to stop, but which `ok-to-stop` still counts as running.
async fn other_stopping_host(cluster: &Cluster, own: &[&str]) -> Result<Option<String>> {
    let (hosts, map, quorum) = (list_hosts(cluster).await?, cluster.refresh_map().await?, quorum_names(cluster).await?);
    let is_stopping = |host: &Host| {
        let serves = host.monitor(cluster).is_some_and(|name| quorum.contains(&name))
            || host.osds(cluster).into_iter().any(|osd| map.is_up(osd));
        let restarts = host.request.restart.iter().any(|(name, pid)| {
            host.status.daemons.get(name).is_some_and(|daemon| daemon.outdated && daemon.pid == Some(*pid))
        });
        serves && (host.request.state == HostState::Maintenance || restarts)
    };
    Ok(hosts.into_iter().find(|host| !own.contains(&host.name.as_str()) && is_stopping(host)).map(|host| host.name))
}
