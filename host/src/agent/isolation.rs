//! Withdraws the services of a host that is on the losing side of a network partition (decision 0815).
//!
//! Such a host may still reach the monitors and the clients. Its metadata server would then stay active, and it would
//! keep the floating address, although no request can finish there.
//!
//! Invariants
//! 1. The agent probes only while the monitors have marked down all OSDs near it, none of them for a proven death.
//! 2. Nothing is stored, so the services return with the link, with the loss of the other side, or with a new agent.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::ErrorKind,
    net::SocketAddr,
    time::Duration,
};

use anyhow::Result;
use client::{Epoch, PublishedMap};
use telemetry::clock::boot_clock_now;
use tokio::{net::TcpStream, task::JoinSet, time::timeout};

use super::duties::{Agent, SYNC_INTERVAL};
use crate::{
    daemons::systemd::begin_stopping_unit,
    directory::{
        folder::Folder,
        plan::{Role, daemons, uses_systemd},
    },
    system::process::RunningProcess,
};

/// The roles that another host must take over. Managers, NFS servers and job workers lose their place by themselves.
pub(super) const WITHDRAWN_ROLES: [Role; 2] = [Role::S3, Role::Mds];

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The probes of one host that must fail in a row, so that a few lost packets withdraw nothing.
const FAILURES_MIN: u32 = 3;
/// The hosts that are probed. In a larger cluster, a partition between two rooms still shows in this many.
const PROBED_MAX: usize = 256;
/// The hosts that a report names.
const NAMED_MAX: usize = 5;

/// Whether the monitors may have marked the host's side down for a partition. That side is the host itself, or the
/// nearest CRUSH bucket above it that has OSDs.
fn is_side_down(map: &PublishedMap, host: &str) -> bool {
    let mut bucket = map.crush.item_by_name(host);
    while let Some(side) = bucket {
        let near = map.osds.iter().filter(|(osd, _)| map.crush.subtree_contains(side, osd.0.cast_signed()));
        let near: Vec<_> = near.map(|(_, state)| state).collect();
        if !near.is_empty() {
            return near.iter().all(|osd| !osd.up) && near.iter().any(|osd| osd.dead_epoch == Epoch::ZERO);
        }
        bucket = map.crush.parent_of(side);
    }
    false
}

/// The address of one OSD on each host that has one up, if `host` has to probe them.
fn targets(map: &PublishedMap, host: &str) -> BTreeMap<String, SocketAddr> {
    // The first test spares a healthy cluster the walk of the hierarchy.
    if map.osds.values().all(|osd| osd.up) || !is_side_down(map, host) {
        return BTreeMap::new();
    }
    let all: BTreeMap<&String, SocketAddr> =
        map.osds.values().filter(|osd| osd.up).filter_map(|osd| Some((&osd.host, osd.address?))).collect();
    let step = all.len().div_ceil(PROBED_MAX).max(1);
    all.into_iter().step_by(step).map(|(host, address)| (host.clone(), address)).collect()
}

/// The hosts from which no reply comes. A refusal is a reply.
async fn find_silent(targets: BTreeMap<String, SocketAddr>) -> BTreeSet<String> {
    let probe = |(host, address)| async move {
        let reply = timeout(PROBE_TIMEOUT, TcpStream::connect::<SocketAddr>(address)).await;
        let has_replied =
            reply.is_ok_and(|it| it.err().is_none_or(|error| error.kind() == ErrorKind::ConnectionRefused));
        (!has_replied).then_some(host)
    };
    targets.into_iter().map(probe).collect::<JoinSet<_>>().join_all().await.into_iter().flatten().collect()
}

/// The failed probes in a row, by host.
#[derive(Default)]
struct Failures(BTreeMap<String, u32>);

impl Failures {
    /// Records a round of probes. Returns the hosts that count as unreachable.
    fn note(&mut self, silent: BTreeSet<String>) -> Vec<String> {
        let count = |host: String| (host.clone(), self.0.get(&host).map_or(1, |before| before.saturating_add(1)));
        self.0 = silent.into_iter().map(count).collect();
        self.0.iter().filter(|(_, count)| **count >= FAILURES_MIN).map(|(host, _)| host.clone()).collect()
    }
}

/// Kills the services, because they could finish no request in an orderly stop.
async fn withdraw(folder: &Folder) -> Result<()> {
    for daemon in daemons(folder).into_iter().filter(|daemon| WITHDRAWN_ROLES.contains(&daemon.role)) {
        let Some(process) = RunningProcess::find(&folder.run_path(&daemon.name))? else { continue };
        tracing::warn!("stopping {}, so that another host serves its clients", daemon.name);
        if uses_systemd(folder) {
            begin_stopping_unit(&daemon).await?;
        }
        process.end_by(boot_clock_now()).await?;
    }
    Ok(())
}

/// It never returns.
pub(super) async fn withdraw_while_cut_off(agent: &Agent) {
    let mut duty = agent.duty("withdraw from a partition", SYNC_INTERVAL);
    let (mut failures, mut probed) = (Failures::default(), BTreeMap::new());
    loop {
        duty.tick().await;
        let once = async {
            let (folder, cluster) = (Folder::snapshot(agent.directory())?, agent.cluster());
            // Without the monitors, the last map stands.
            if let Some(cluster) = &cluster {
                probed = targets(&cluster.map(), folder.host_name());
            }
            let unreachable = failures.note(find_silent(probed.clone()).await);
            let is_cut_off = !unreachable.is_empty();
            let was_cut_off = agent.set_cut_off(is_cut_off);
            if is_cut_off {
                withdraw(&folder).await?;
            }
            if let Some(cluster) = cluster.filter(|_| is_cut_off || was_cut_off) {
                let mut names = unreachable[..unreachable.len().min(NAMED_MAX)].join(", ");
                names += if unreachable.len() > NAMED_MAX { " and others" } else { "" };
                let cluster = cluster.with_timeouts(None, Some(PROBE_TIMEOUT));
                match cluster.report_condition("HOST_CUT_OFF", folder.host_name(), &names).await {
                    // Monitors before release 7 do not have this check.
                    Err(error) if client::is_unknown_message(&error) => {}
                    reported => reported?,
                }
            }
            anyhow::Ok(())
        };
        let outcome = once.await;
        duty.finish(outcome);
        if !probed.is_empty() {
            duty.repeat_within(Duration::ZERO);
        }
    }
}

#[cfg(test)]
mod tests {
    use map::ClusterMap;

    use super::*;

    #[test]
    fn a_host_is_unreachable_after_three_failed_probes_in_a_row() {
        let mut failures = Failures::default();
        let rounds = ["a", "a b", "b", "a b", "a b", "a", ""];
        let found =
            rounds.map(|silent| failures.note(silent.split_whitespace().map(str::to_owned).collect()).join(" "));
        assert_eq!(found, ["", "", "", "b", "b", "a", ""]);
    }

    #[tokio::test]
    async fn a_refusal_is_a_reply() {
        let [open, closed] = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let targets = [("open", &open), ("closed", &closed)].map(|(host, it)| (host.into(), it.local_addr().unwrap()));
        drop(closed);
        assert_eq!(find_silent(targets.into()).await, BTreeSet::new());
    }

    #[tokio::test]
    async fn only_a_host_whose_osds_are_down_without_a_proven_death_probes() {
        let daemons = testing::Cluster::start(testing::Settings { osds: 2, ..Default::default() }).await.unwrap();
        let mut map = ClusterMap::clone(daemons.connect().await.unwrap().map().map());
        let hosts: Vec<String> = map.osds.values().map(|osd| osd.host.clone()).collect();
        let probed = |map: &ClusterMap, host: &str| {
            Vec::from_iter(targets(&PublishedMap::new(map.clone()).unwrap(), host).into_keys())
        };
        assert!(probed(&map, &hosts[0]).is_empty());
        let first = map.osds.values_mut().next().unwrap();
        (first.up, first.address) = (false, None);
        assert_eq!(probed(&map, &hosts[0]), hosts[1..]);
        assert!(probed(&map, &hosts[1]).is_empty() && probed(&map, "diskless").is_empty());
        map.osds.values_mut().next().unwrap().dead_epoch = map.epoch;
        assert!(probed(&map, &hosts[0]).is_empty());
    }
}
