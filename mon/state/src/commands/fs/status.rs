//! The state of file systems, volumes and metadata servers, from the map and the latest beacons.

use map::fs::{FileSystemEntry, Volume};
use replies::fs::{Clients, FsPool, FsStatus, FsSummary, Mds, MdsStat, Rank, VolumeStatus};
use serde_json::{Value, json};
use types::{PoolId, Result};

use crate::{
    commands::{Arguments, CommandAnswer, View, answer_json, df, output::add_keys},
    planning::{fs_overview::Overview, usage, view::pool_name},
};

/// The `fsmap` of `status`.
pub(crate) fn summary(view: &View<'_>) -> Result<FsSummary> {
    Ok(summarize(&Overview::of(view)?))
}

fn summarize(overview: &Overview<'_>) -> FsSummary {
    let mut by_rank = Vec::new();
    for entry in overview.fs_map.file_systems.values() {
        for (rank, (daemon, volumes)) in overview.ranks(&entry.name).into_iter().enumerate() {
            by_rank.push(Rank {
                filesystem_id: entry.root.0,
                rank,
                name: daemon.name.clone(),
                status: format!("up:{}", overview.rank_state(&volumes)),
                gid: daemon.client.0,
            });
        }
    }
    let volumes: Vec<&Volume> = overview.fs_map.volumes.values().filter(|volume| !volume.is_removed).collect();
    let epoch = if volumes.is_empty() { 0 } else { overview.view.map.epoch().0 };
    let active = volumes.iter().filter(|volume| overview.state(volume) == "active").count();
    let (num_volumes, num_active_volumes) = (!volumes.is_empty()).then_some((volumes.len(), active)).unzip();
    FsSummary { epoch, by_rank, standbys: overview.standbys.len(), num_volumes, num_active_volumes }
}

pub(crate) fn mds_stat(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let overview = Overview::of(view)?;
    let mut reply = json!(MdsStat { fsmap: summarize(&overview) });
    add_keys(&mut reply["fsmap"], daemons(&overview)?);
    Ok(answer_json(&reply))
}

pub(crate) fn dump(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let mut reply = daemons(&Overview::of(view)?)?;
    reply["epoch"] = json!(view.map.epoch());
    Ok(answer_json(&reply))
}

/// The standbys, and each file system with its active MDS.
fn daemons(overview: &Overview<'_>) -> Result<Value> {
    let view = overview.view;
    let alive = view.memory.mds.alive(view.now, view.map.map());
    let standbys = alive.filter(|beacon| overview.standbys.contains(&beacon.name.as_str())).map(|beacon| {
        json!({ "gid": beacon.client, "name": beacon.name, "rank": -1, "state": "up:standby", "addr": beacon.address })
    });
    let file_systems = overview.fs_map.file_systems.values().map(|entry| describe(overview, entry));
    Ok(json!({ "standbys": standbys.collect::<Value>(), "filesystems": file_systems.collect::<Result<Value>>()? }))
}

pub(crate) fn status(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let (overview, map) = (Overview::of(view)?, view.map.map());
    let entries = match arguments.text_if("fs") {
        Some(name) => vec![overview.fs_map.file_system(name)?],
        None => overview.fs_map.file_systems.values().collect(),
    };
    let (sums, usages) = (usage::pool_sums(view), usage::usages(view));
    let (mut clients, mut mdsmap, mut pools, mut volumes) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for entry in entries {
        let all: Vec<&Volume> = overview.fs_map.volumes_of(&entry.name).collect();
        clients.push(Clients { fs: entry.name.clone(), clients: overview.sum(&all, |report| report.clients) });
        for (rank, (daemon, owned)) in overview.ranks(&entry.name).into_iter().enumerate() {
            mdsmap.push(Mds {
                name: daemon.name.clone(),
                state: overview.rank_state(&owned).to_owned(),
                fs: Some(entry.name.clone()),
                rank: Some(rank),
                addr: Some(daemon.address),
                volumes: Some(owned.len()),
                inos: Some(overview.sum(&owned, |report| report.inodes)),
                requests: Some(overview.sum(&owned, |report| report.requests)),
            });
        }
        let describe_pool = |(id, kind): (&PoolId, &str)| {
            let stored = sums.get(id).map_or(0, |(_, stored)| *stored);
            let (used, avail) = map.pools.get(id).map_or((0, 0), |pool| df::pool_space(view, pool, stored, &usages));
            FsPool { fs: entry.name.clone(), id: id.0, name: pool_name(map, *id), kind: kind.to_owned(), used, avail }
        };
        let data = entry.data_pools.iter().map(|id| (id, "data"));
        pools.extend(std::iter::once((&entry.metadata_pool, "metadata")).chain(data).map(describe_pool));
        volumes.extend(all.into_iter().map(|volume| {
            let report = overview.reports.get(&volume.id);
            VolumeStatus {
                fs: entry.name.clone(),
                id: volume.id.0,
                path: volume.path(),
                removed: volume.is_removed,
                state: overview.state(volume).to_owned(),
                mds: volume.owner.clone(),
                bytes_quota: volume.quota_bytes,
                bytes_used: report.map(|report| report.used_bytes),
                inodes: report.map(|report| report.inodes),
                clients: report.map(|report| report.clients),
                snapshots: report.map(|report| report.snapshots),
                requests: report.map(|report| report.requests),
            }
        }));
    }
    let standby = |name: &&str| Mds { name: (*name).to_owned(), state: "standby".to_owned(), ..Mds::default() };
    mdsmap.extend(overview.standbys.iter().map(standby));
    Ok(answer_json(&FsStatus { clients, mdsmap, pools, volumes }))
}

pub(crate) fn get(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let overview = Overview::of(view)?;
    Ok(answer_json(&describe(&overview, overview.fs_map.file_system(arguments.text("fs_name"))?)?))
}

fn describe(overview: &Overview<'_>, entry: &FileSystemEntry) -> Result<Value> {
    let (view, ranks) = (overview.view, overview.ranks(&entry.name));
    let up = ranks.iter().enumerate().map(|(rank, (daemon, _))| (format!("mds_{rank}"), daemon.client.0));
    let root = overview.fs_map.resolve(&entry.name, "/")?.0;
    let info = ranks.iter().enumerate().map(|(rank, (daemon, volumes))| {
        let state = format!("up:{}", overview.rank_state(volumes));
        let info =
            json!({ "gid": daemon.client, "name": daemon.name, "rank": rank, "state": state, "addr": daemon.address });
        (format!("gid_{}", daemon.client), info)
    });
    Ok(json!({
        "id": entry.root,
        "mdsmap": {
            "epoch": view.map.epoch(),
            "fs_name": entry.name,
            "created": map::views::timestamp(entry.created_ms),
            "max_mds": entry.max_mds,
            "standby_count_wanted": entry.standby_count_wanted,
            "nowsync": root.defers_metadata(view.map.map())?,
            "metadata_pool": entry.metadata_pool,
            "data_pools": entry.data_pools,
            "in": (0..ranks.len()).collect::<Value>(),
            "up": up.collect::<Value>(),
            "info": info.collect::<serde_json::Map<_, _>>(),
        },
    }))
}
