//! Converts a cluster directory of `ika up` into that of a managed host.
//!
//! The last step rewrites `ika.toml`. Until then the directory is one of `ika up`, and every step can be repeated. The
//! daemons get their keys afterwards, as on a new host.
//!
//! The conversion raises the release gate, keeps one monitor, merges the simulated hosts and encrypts the traffic. It
//! refuses pools with their own CRUSH rule by host. A pool with S3 data must belong to a storage class first, because
//! the gateway's new key reaches only those pools.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use client::Cluster;
use replies::{
    mon::QuorumStatus,
    osd::{CrushRule, RuleStep},
};
use telemetry::clock::boot_clock_now;
use types::Release;

use super::{new_managed, stop_daemons};
use crate::{
    cluster::redundancy::HOST_RULE,
    daemons::{
        keys::revoke_key,
        launch::{Launcher, READY_TIMEOUT},
        osds::{is_in_map, locate_all, start_existing},
        ready::wait_for_osds,
    },
    directory::{
        folder::Folder,
        mode::{HostRole, Keys},
        plan::{Role, daemons},
    },
    system::{
        devices::Survey,
        monitor_commands::{connect, query},
        process::POLL_INTERVAL,
    },
};

/// No daemon runs before or afterwards.
pub(super) async fn convert(folder: &mut Folder, launcher: &mut Launcher<'_>, host: &str) -> Result<()> {
    ensure!(folder.is_founded(), "`ika up` was interrupted in {}; repeat it", folder.path().display());
    launcher.say("converting the cluster of `ika up`");
    launcher.start(folder, READY_TIMEOUT, |daemon| daemon.role == Role::Mon).await;
    let locations = locate_all(folder, &mut Survey::new(launcher.program), &[]).await?;
    start_existing(launcher, folder, &locations).await;
    let cluster = connect(&folder.config(), READY_TIMEOUT).await.context("connect to the monitors")?;
    wait_for_osds(launcher, folder, &cluster).await?;
    check(folder, &cluster, host).await?;

    let (name, address) = keep_one_monitor(folder, launcher, &cluster).await?;
    raise_gate(launcher, &cluster).await?;
    merge_hosts(folder, launcher, &cluster, host).await?;
    if let Some(size) = folder.reduced_pool_size() {
        cluster.record(client::records::REDUCED_POOL_SIZE).set(&size).await?;
    }
    // The host's services get other names, and so other keys.
    for service in daemons(folder).iter().filter(|daemon| !matches!(daemon.role, Role::Mon | Role::Osd)) {
        if folder.keys() == Keys::PerDaemon {
            revoke_key(folder, &cluster, service).await?;
        }
    }
    stop_daemons(folder).await?;
    for (other, _) in folder.monitors().filter(|(other, _)| *other != name) {
        folder.set_aside_daemon(&format!("mon.{other}"))?;
    }
    // A monitor that an interrupted conversion removed has failed to start.
    launcher.report = Default::default();
    let mds = folder.mds_count().is_some_and(|count| count > 0).then_some(HostRole::Mds);
    let further_roles = mds.into_iter().chain(folder.topology().nbd.map(|_| HostRole::Nbd)).collect();
    folder.convert_to_managed(host, new_managed(address.port(), further_roles), (&name, address))
}

/// Refuses a cluster that would not work as one host. Changes nothing.
async fn check(folder: &Folder, cluster: &Cluster, host: &str) -> Result<()> {
    let (map, own) = (cluster.refresh_map().await?, folder.osds());
    for (osd, state) in map.osds.iter() {
        ensure!(
            own.contains(osd) && is_in_map(folder, &map, *osd),
            "cannot convert a cluster that other hosts have joined: osd.{osd} is on host {}",
            state.host
        );
        ensure!(state.up, "cannot convert the cluster while osd.{osd} is down; `ika up` shows the cause");
    }
    let is_local = |address| folder.monitors().any(|(_, own)| own == address);
    if let Some(address) = map.monitor_addresses().find(|address| !is_local(*address)) {
        bail!("cannot convert a cluster with a monitor at {address}, which is not in this directory");
    }
    let rules: Vec<CrushRule> = query(cluster, "osd crush rule dump", &[]).await?;
    let is_one_host = map.osds.values().all(|osd| osd.host == host);
    for pool in map.pools.values().filter(|pool| pool.crush_rule != HOST_RULE && !is_one_host) {
        let rule = rules.iter().find(|rule| rule.rule_id == pool.crush_rule).context("a pool has no rule")?;
        let mut domains = rule.steps.iter().filter_map(|step| match step {
            RuleStep::Choose { kind, .. } => kind.as_deref(),
            _ => None,
        });
        if let Some(domain) = domains.find(|kind| *kind != "osd") {
            bail!(
                "cannot convert the cluster: pool {} has the failure domain {domain}, and a server is one host; give \
                 the pool a CRUSH rule with the failure domain osd",
                pool.name
            );
        }
    }
    Ok(())
}

/// A managed host has one monitor. Returns its name and address.
async fn keep_one_monitor(
    folder: &Folder,
    launcher: &mut Launcher<'_>,
    cluster: &Cluster,
) -> Result<(String, std::net::SocketAddr)> {
    let status: QuorumStatus = query(cluster, "quorum_status", &[]).await?;
    let kept = folder.monitors().find(|(name, _)| status.quorum_leader_name.as_deref() == Some(*name));
    let (kept, address) = kept.context("the leading monitor is not in this directory")?;
    let mut others: Vec<String> = cluster.map().monitors.values().map(|monitor| monitor.name.clone()).collect();
    others.retain(|name| name != kept);
    // Those outside the quorum go first, so that the rest remain a majority.
    others.sort_by_key(|name| status.quorum_names.contains(name));
    for name in others {
        launcher.say(&format!("removing mon.{name}"));
        retry(cluster, &["mon", "rm", &name]).await?;
    }
    Ok((kept.to_owned(), address))
}

/// Daemon keys and growing stores need the current release.
async fn raise_gate(launcher: &mut Launcher<'_>, cluster: &Cluster) -> Result<()> {
    if cluster.map().daemons_support(Release::CURRENT) {
        return Ok(());
    }
    launcher.say(&format!("raising require_osd_release to {}", Release::CURRENT));
    retry(cluster, &["osd", "require-osd-release", &Release::CURRENT.to_string()]).await
}

/// Repeats a command that the monitors refuse until the daemons have reported to them.
async fn retry(cluster: &Cluster, words: &[&str]) -> Result<()> {
    let (deadline, mut poll) = (boot_clock_now() + READY_TIMEOUT, tokio::time::interval(10 * POLL_INTERVAL));
    loop {
        poll.tick().await;
        match run(cluster, words).await {
            Err(_) if boot_clock_now() < deadline => {}
            outcome => return outcome,
        }
    }
}

async fn run(cluster: &Cluster, words: &[&str]) -> Result<()> {
    cluster.command_line(words, Vec::new()).await.map(drop).with_context(|| format!("run `{}`", words.join(" ")))
}

/// Moves all OSDs into one CRUSH host. If the simulated hosts stayed, a cluster that has grown to real hosts could still
/// put all replicas of an object on this machine.
async fn merge_hosts(folder: &Folder, launcher: &mut Launcher<'_>, cluster: &Cluster, host: &str) -> Result<()> {
    let map = cluster.refresh_map().await?;
    launcher.say(&format!("moving all OSDs to host {host}"));
    for pool in map.pools.values().filter(|pool| pool.crush_rule == HOST_RULE) {
        for domain in ["osd", "auto"] {
            run(cluster, &["osd", "pool", "set", &pool.name, "failure_domain", domain]).await?;
        }
    }
    // A host that exists may be under another root.
    let root = map.crush.item_by_name(host).is_none().then_some("root=default");
    for osd in folder.osds().into_iter().filter(|osd| map.osds.contains_key(osd)) {
        let (name, location) = (format!("osd.{osd}"), format!("host={host}"));
        run(cluster, &[&["osd", "crush", "move", &name, &location], root.as_slice()].concat()).await?;
    }
    let former: BTreeSet<&str> = map.osds.values().map(|osd| osd.host.as_str()).collect();
    for name in former.into_iter().filter(|name| *name != host && map.crush.item_by_name(name).is_some()) {
        run(cluster, &["osd", "crush", "rm", name]).await?;
    }
    Ok(())
}
