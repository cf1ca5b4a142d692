//! Fits the replica count to a cluster that starts with one or two OSDs, and raises it when the cluster has grown.
//!
//! Pools with three replicas on fewer OSDs would never become clean, and PGs that are not clean are neither scrubbed nor
//! split. A small cluster therefore lowers `osd_pool_default_size`, and the monitors warn with `POOL_LOW_REDUNDANCY`.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use client::{Cluster, PublishedMap};
use replies::osd::StopReport;
use telemetry::clock::boot_clock_now;
use types::{OsdId, PgId, PoolId, Release};

use crate::{
    daemons::launch::{Launcher, Progress, READY_TIMEOUT},
    directory::folder::Folder,
    system::{
        monitor_commands::{command, query},
        process::POLL_INTERVAL,
    },
};

const OPTION: &str = "osd_pool_default_size";
/// The default value of [`OPTION`].
pub(crate) const FULL_SIZE: u32 = 3;
/// The id of the default CRUSH rule, which puts replicas on different hosts.
pub(crate) const HOST_RULE: u32 = 0;
/// The value to which ika lowered `osd_pool_default_size` for managed hosts. Any other configured size is the operator's.
pub(crate) const REDUCED_SIZE_KEY: &str = "host-planner/reduced_pool_size";

pub(crate) fn configured_size(map: &PublishedMap) -> Option<u32> {
    map.configuration.iter().find(|(option, ..)| *option == OPTION).and_then(|(.., value)| value.parse().ok())
}

/// Lowers the default pool size to the number of OSDs, in a cluster that has no pools yet. The record goes to whatever
/// raises the size again: the planner, or the next `ika up`.
pub(crate) async fn fit_new_cluster(folder: &mut Folder, admin: &Cluster, osds: u32) -> Result<()> {
    if !(1..FULL_SIZE).contains(&osds) || !admin.map().pools.is_empty() {
        return Ok(());
    }
    match folder.managed() {
        Some(_) => admin.set_key_value(REDUCED_SIZE_KEY, osds.to_string()).await?,
        None => folder.set_reduced_pool_size(Some(osds))?,
    }
    set_default_size(admin, osds).await
}

pub(crate) async fn set_default_size(cluster: &Cluster, size: u32) -> Result<()> {
    let size_text = size.to_string();
    let arguments = [("who", "global"), ("name", OPTION), ("value", size_text.as_str())];
    let (prefix, arguments) =
        if size == FULL_SIZE { ("config rm", &arguments[..2]) } else { ("config set", &arguments[..]) };
    command(cluster, prefix, arguments).await.map(drop)
}

/// Raises the pools that have the lowered size, one replica at a time, as far as the OSDs allow.
/// Returns whether new replicas are still being written, which can take hours.
pub(crate) async fn raise(launcher: &mut Launcher<'_>, folder: &mut Folder, cluster: &Cluster) -> Result<bool> {
    while let Some(size) = folder.reduced_pool_size() {
        let next = size + 1;
        let (osds, ids) = match raise_by_one(cluster, size, &mut |line| launcher.say(line)).await? {
            Raise::Overridden => return folder.set_reduced_pool_size(None).map(|()| false),
            Raise::LacksOsds => return Ok(false),
            Raise::Incomplete => {
                launcher.say("the second replicas are not complete yet; run `ika up` again later to add the third");
                return Ok(true);
            }
            Raise::Done { osds, pools } => (osds, pools),
        };
        folder.set_reduced_pool_size((next < FULL_SIZE).then_some(next))?;
        // Health alone would not show this: right after a change it still reflects the earlier statistics.
        launcher.say("waiting for the new replicas");
        if !wait_for_redundancy(cluster, &osds, &ids).await? {
            launcher.say("the new replicas are still being written; `ika progress` shows the progress");
            if next < FULL_SIZE && osds.len() > next as usize {
                launcher.say("run `ika up` again afterwards to add the third replica");
            }
            return Ok(true);
        }
    }
    Ok(false)
}

/// The outcome of [`raise_by_one`].
pub(crate) enum Raise {
    /// The operator has chosen another default size.
    Overridden,
    LacksOsds,
    /// The second replicas are still being written.
    Incomplete,
    Done {
        osds: Vec<OsdId>,
        pools: BTreeSet<PoolId>,
    },
}

/// Adds one replica to the default size and to the pools that have `size` replicas.
pub(crate) async fn raise_by_one(cluster: &Cluster, size: u32, say: Progress<'_>) -> Result<Raise> {
    let map = cluster.refresh_map().await.context("get the cluster map")?;
    if configured_size(&map) != Some(size) {
        // The operator has chosen a size since.
        return Ok(Raise::Overridden);
    }
    let usable = || map.osds.iter().filter(|(_, state)| state.up && state.is_in());
    let osds: Vec<OsdId> = usable().map(|(osd, _)| *osd).collect();
    let hosts: BTreeSet<&str> = usable().map(|(_, state)| state.host.as_str()).collect();
    let next = size + 1;
    if osds.len() < next as usize || (hosts.len() < next as usize && has_shared_devices(cluster).await?) {
        return Ok(Raise::LacksOsds);
    }
    let ids: BTreeSet<PoolId> = map.pools.values().filter(|pool| pool.size == size).map(|pool| pool.id).collect();
    // The third replica raises min_size to 2, which would block every PG that has only one complete replica.
    if next == FULL_SIZE && !wait_for_redundancy(cluster, &osds, &ids).await? {
        return Ok(Raise::Incomplete);
    }
    let mut pools = BTreeSet::new();
    raise_pools(cluster, size, hosts.len(), &mut pools, say).await?;
    set_default_size(cluster, next).await?;
    // A pool that was created before the default changed has the old size too.
    raise_pools(cluster, size, hosts.len(), &mut pools, say).await?;
    Ok(Raise::Done { osds, pools })
}

/// Whether some OSDs share a device. Replicas must then be on different hosts.
async fn has_shared_devices(cluster: &Cluster) -> Result<bool> {
    if !cluster.map().daemons_support(Release::FOURTH) {
        return Ok(false);
    }
    Ok(command(cluster, "osd shared-devices", &[]).await?.as_array().is_some_and(|devices| !devices.is_empty()))
}

/// Adds one replica to each pool of the latest map that has `size` replicas and is not yet in `handled`.
async fn raise_pools(
    cluster: &Cluster,
    size: u32,
    hosts: usize,
    handled: &mut BTreeSet<PoolId>,
    say: Progress<'_>,
) -> Result<()> {
    let (map, next) = (cluster.refresh_map().await.context("get the cluster map")?, size + 1);
    let pools: Vec<_> = map.pools.values().filter(|pool| pool.size == size && handled.insert(pool.id)).collect();
    for pool in pools {
        say(&format!("raising pool {} to {next} replicas", pool.name));
        let lacks_hosts = pool.crush_rule == HOST_RULE && hosts < next as usize;
        let is_automatic = pool.options.get("failure_domain").is_none_or(|choice| choice == "auto");
        let next = next.to_string();
        let settings = match (lacks_hosts, is_automatic) {
            (true, true) => vec![("failure_domain", "osd"), ("size", &next), ("failure_domain", "auto")],
            (true, false) => {
                say(&format!("pool {} keeps its size: its failure domain needs more hosts", pool.name));
                continue;
            }
            (false, _) => vec![("size", next.as_str())],
        };
        for (name, value) in settings {
            command(cluster, "osd pool set", &[("pool", &pool.name), ("var", name), ("val", value)]).await?;
        }
    }
    Ok(())
}

/// Waits until the pools would stay available without any one OSD. Returns false on timeout.
async fn wait_for_redundancy(cluster: &Cluster, osds: &[OsdId], pools: &BTreeSet<PoolId>) -> Result<bool> {
    let deadline = boot_clock_now() + READY_TIMEOUT;
    let mut poll = tokio::time::interval(4 * POLL_INTERVAL);
    for osd in osds {
        loop {
            let report: StopReport = query(cluster, "osd ok-to-stop", &[("ids", &osd.to_string())]).await?;
            let at_risk = report.unknown.iter().chain(&report.bad_already_inactive).chain(&report.bad_become_inactive);
            let at_risk = at_risk.map(|pg| pg.parse()).collect::<Result<Vec<PgId>, _>>()?;
            if !at_risk.iter().any(|pg| pools.contains(&pg.pool)) {
                break;
            }
            if boot_clock_now() >= deadline {
                return Ok(false);
            }
            poll.tick().await;
        }
    }
    Ok(true)
}
