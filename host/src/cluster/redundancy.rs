//! Fits the replica count to a cluster that starts with one or two OSDs, and raises it when the cluster has grown.
//!
//! Pools with three replicas on fewer OSDs would never become clean, and PGs that are not clean are neither scrubbed nor
//! split. A small cluster therefore lowers `osd_pool_default_size`, and the monitors warn with `POOL_LOW_REDUNDANCY`.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use client::{Cluster, Error, ErrorKind};
use protection::{FULL_SIZE, Growth, SIZE_OPTION, configured_size, reduced_size};
use replies::osd::StopReport;
use telemetry::clock::boot_clock_now;
use types::{OsdId, PgId, PoolId, Release};

use crate::{
    daemons::launch::{Launcher, READY_TIMEOUT},
    directory::folder::Folder,
    system::{
        monitor_commands::{command, query},
        process::POLL_INTERVAL,
    },
};

/// The id of the default CRUSH rule, which puts replicas on different hosts.
pub(crate) const HOST_RULE: u32 = 0;

/// Lowers the default pool size to the number of OSDs, in a cluster that has no data yet. The record goes to whatever
/// raises the size again: the monitors, or the next `ika up`.
pub(crate) async fn fit_new_cluster(folder: &mut Folder, admin: &Cluster, osds: u32) -> Result<()> {
    let map = admin.map();
    if reduced_size(osds as usize).is_none() || !(map.pools.is_empty() || map.osds.is_empty()) {
        return Ok(());
    }
    match folder.managed() {
        Some(_) => admin.record(client::records::REDUCED_POOL_SIZE).set(&osds).await?,
        None => folder.set_reduced_pool_size(Some(osds))?,
    }
    command(admin, "config set", &[("who", "global"), ("name", SIZE_OPTION), ("value", &osds.to_string())])
        .await
        .map(drop)
}

/// Has the monitors raise the pools that have the lowered size, one replica at a time, as far as the OSDs allow.
/// Returns whether new replicas are still being written, which can take hours.
pub(crate) async fn raise(launcher: &mut Launcher<'_>, folder: &mut Folder, cluster: &Cluster) -> Result<bool> {
    while let Some(size) = folder.reduced_pool_size() {
        let (map, next) = (cluster.refresh_map().await.context("get the cluster map")?, size + 1);
        let usable = map.osds.iter().filter(|(_, state)| state.up && state.is_in());
        let osds: Vec<OsdId> = usable.map(|(osd, _)| *osd).collect();
        // Neither case needs a request, which monitors before release 6 would refuse.
        if configured_size(&map) != Some(size) {
            return folder.set_reduced_pool_size(None).map(|()| false);
        }
        if osds.len() < next as usize {
            break;
        }
        match request_growth(cluster, next).await? {
            Growth::Raised(lines) => lines.iter().for_each(|line| launcher.say(line)),
            Growth::Waiting => {
                launcher.say("the replicas are not complete yet; run `ika up` again later to add another");
                return Ok(true);
            }
            Growth::Blocked(obstacle) => {
                launcher.say(&format!("warning: the pools get no further replica: {obstacle}"));
                break;
            }
            _ => break,
        }
        folder.set_reduced_pool_size((next < FULL_SIZE).then_some(next))?;
        // Health alone would not show this: right after a change it still reflects the earlier statistics.
        launcher.say("waiting for the new replicas");
        let pools = map.pools.values().filter(|pool| pool.size == size).map(|pool| pool.id).collect();
        if !wait_for_redundancy(cluster, &osds, &pools).await? {
            launcher.say("the new replicas are still being written; `ika progress` shows the progress");
            if next < FULL_SIZE && osds.len() > next as usize {
                launcher.say("run `ika up` again afterwards to add the third replica");
            }
            return Ok(true);
        }
    }
    Ok(false)
}

/// Repeats the request while the monitors wait for statistics.
async fn request_growth(cluster: &Cluster, size: u32) -> Result<Growth> {
    let deadline = boot_clock_now() + READY_TIMEOUT;
    let mut poll = tokio::time::interval(4 * POLL_INTERVAL);
    while boot_clock_now() < deadline {
        poll.tick().await;
        let reply = query(cluster, "protection grow", &[("size", &size.to_string())]).await;
        match reply.as_ref().err().and_then(|error| error.downcast_ref::<Error>()).map(|error| error.kind) {
            Some(ErrorKind::Exists) => {}
            Some(ErrorKind::Invalid) if !cluster.map().daemons_support(Release::SIXTH) => {
                return Ok(Growth::Blocked("the monitors are outdated; run `ika upgrade start` first".to_owned()));
            }
            _ => return reply,
        }
    }
    Ok(Growth::Waiting)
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
