//! Withdraws the services of a host that is on the losing side of a network partition (decision 0815).
//!
//! Such a host may still reach the monitors and the clients. Its metadata server would then stay active, and it would
//! keep the floating address, although no request can finish there.
//!
//! Invariants
//! 1. The agent probes only while the monitors have marked down all OSDs near it, none of them for a proven death.
//! 2. Nothing is stored, so the services return with the link, with the loss of the other side, or with a new agent.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use anyhow::Result;
use client::{Epoch, PublishedMap};
use futures::future::{join_all, select_ok};
use telemetry::clock::boot_clock_now;
use tokio::{net::TcpStream, time::timeout};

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

/// How long a host has to reply to a probe. On a full, slow link, packets wait for seconds and some are lost. It is
/// shorter than the lifetime of `HOST_CUT_OFF`, which is reported after each probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// When the connection attempts of a probe begin. The last leaves the monitors time to mark a crashed OSD down.
const ATTEMPT_DELAYS: [Duration; 3] = [Duration::ZERO, Duration::from_secs(3), Duration::from_secs(6)];
const REPORT_TIMEOUT: Duration = Duration::from_secs(4);
/// The hosts that are probed. In a larger cluster, a partition between two rooms still shows in this many.
const PROBED_MAX: usize = 128;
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

/// The addresses of the OSDs that are up, by host.
type Targets = BTreeMap<String, Vec<SocketAddr>>;

/// All hosts with such OSDs, if `host` has to probe.
fn targets(map: &PublishedMap, host: &str) -> Targets {
    let mut all = Targets::new();
    // The first test spares a healthy cluster the walk of the hierarchy.
    if map.osds.values().any(|osd| !osd.up) && is_side_down(map, host) {
        for osd in map.osds.values().filter(|osd| osd.up) {
            all.entry(osd.host.clone()).or_default().extend(osd.address);
        }
    }
    all
}

/// The best result of the probes of one host's OSDs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Path {
    /// No connection was accepted. A refusal proves no path, because a firewall may have sent it.
    Cut,
    /// A connection was accepted, but a large packet got no reply.
    Silent,
    Whole,
}

async fn probe_host(addresses: &[SocketAddr]) -> Path {
    let has_connected = &AtomicBool::new(false);
    let attempt = |(delay, address): (Duration, SocketAddr)| async move {
        platform::pause(delay).await;
        let stream = TcpStream::connect(address).await?;
        has_connected.store(true, Relaxed);
        client::probe_osd(stream).await
    };
    let attempts = ATTEMPT_DELAYS.into_iter().zip(addresses.iter().copied().cycle()).map(|it| Box::pin(attempt(it)));
    let attempts = Vec::from_iter(attempts);
    if attempts.is_empty() || matches!(timeout(PROBE_TIMEOUT, select_ok(attempts)).await, Ok(Ok(_))) {
        Path::Whole
    } else if has_connected.load(Relaxed) {
        Path::Silent
    } else {
        Path::Cut
    }
}

/// Probes the hosts, or an even sample of them.
async fn find_unreachable(targets: &Targets) -> Vec<String> {
    let sample = Vec::from_iter(targets.iter().step_by(targets.len().div_ceil(PROBED_MAX).max(1)));
    let paths = join_all(Vec::from_iter(sample.iter().map(|(_, addresses)| probe_host(addresses)))).await;
    // A frozen or overloaded host is silent too. A wrong MTU on this side silences most of them.
    let loses_large_packets = 2 * paths.iter().filter(|path| **path == Path::Silent).count() > paths.len();
    let has_failed = |path: Path| path == Path::Cut || (path == Path::Silent && loses_large_packets);
    sample.into_iter().zip(paths).filter(|(_, path)| has_failed(*path)).map(|((host, _), _)| host.clone()).collect()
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
    let mut probed = Targets::new();
    loop {
        duty.tick().await;
        let once = async {
            let folder = Folder::snapshot(agent.directory())?;
            // Without the monitors, the last map stands.
            let latest = || agent.cluster().map(|cluster| targets(&cluster.map(), folder.host_name()));
            if let Some(latest) = latest() {
                probed = latest;
            }
            let mut unreachable = find_unreachable(&probed).await;
            // An OSD that has ended or restarted meanwhile says nothing about the network.
            if let Some(latest) = latest().filter(|_| !agent.is_cut_off()) {
                unreachable.retain(|host| latest.get(host) == probed.get(host));
            }
            let is_cut_off = !unreachable.is_empty();
            let was_cut_off = agent.set_cut_off(is_cut_off);
            if is_cut_off {
                withdraw(&folder).await?;
            }
            if let Some(cluster) = agent.cluster().filter(|_| is_cut_off || was_cut_off) {
                let mut names = unreachable[..unreachable.len().min(NAMED_MAX)].join(", ");
                names += if unreachable.len() > NAMED_MAX { " and others" } else { "" };
                let cluster = cluster.with_timeouts(None, Some(REPORT_TIMEOUT));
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
    use tokio::{io::copy_bidirectional, net::TcpSocket};

    use super::*;

    /// A socket that refuses connections until it listens.
    fn reserve() -> (TcpSocket, SocketAddr) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = socket.local_addr().unwrap();
        (socket, address)
    }

    #[tokio::test]
    async fn a_host_is_unreachable_if_it_accepts_no_connection_for_seconds_or_if_most_hosts_are_silent() {
        let daemons = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
        let client = daemons.connect().await.unwrap();
        let replies = client.map().osds.values().find_map(|osd| osd.address).unwrap();
        let [(silent, only_accepts), (late, replies_later), (_closed, refuses)] = [(); 3].map(|()| reserve());
        let _silent = silent.listen(16).unwrap();
        let hosts = [
            ("open", vec![replies]),
            ("one crashed", vec![refuses, replies]),
            ("late", vec![replies_later]),
            ("rejected", vec![refuses]),
            ("frozen", vec![only_accepts]),
        ];
        tokio::spawn(async move {
            platform::pause(ATTEMPT_DELAYS[1]).await;
            let mut agent = late.listen(8)?.accept().await?.0;
            copy_bidirectional(&mut agent, &mut TcpStream::connect(replies).await?).await
        });
        let targets = hosts.map(|(host, addresses)| (host.to_owned(), addresses)).into();
        let behind_wrong_mtu = [("a", only_accepts), ("b", only_accepts), ("c", replies)];
        let behind_wrong_mtu = behind_wrong_mtu.map(|(host, address)| (host.to_owned(), vec![address])).into();
        let (unreachable, silent) = tokio::join!(find_unreachable(&targets), find_unreachable(&behind_wrong_mtu));
        assert_eq!(unreachable, ["rejected"]);
        assert_eq!(silent, ["a", "b"]);
    }

    #[tokio::test(start_paused = true)]
    async fn above_the_limit_the_probed_hosts_are_spread_over_all() {
        let (_closed, refuses) = reserve();
        for (hosts, probed) in [(PROBED_MAX, PROBED_MAX), (PROBED_MAX + 1, PROBED_MAX / 2 + 1)] {
            let targets: Targets = (0..hosts).map(|host| (format!("{host:04}"), vec![refuses])).collect();
            let unreachable = find_unreachable(&targets).await;
            assert_eq!((unreachable.len(), unreachable.last()), (probed, targets.keys().next_back()));
        }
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
