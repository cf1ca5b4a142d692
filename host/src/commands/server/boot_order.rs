//! Starts a server's OSDs so that a disk from an older copy cannot overrule the others (decision 0623).
//!
//! An OSD does not boot while its data directory is locked, so the end of this process ends all holds.
//!
//! Invariants
//! 1. No OSD boots before each has opened its store or has failed. After a failure, none boots without `--degraded`,
//!    unless the failed OSD's disk is full.
//! 2. An OSD whose logs are behind boots after the others, and after their shards have agreed on their newest writes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use platform::hangs::in_directory;
use serde::Deserialize;
use telemetry::{admin::ask, clock::boot_clock_now};
use types::OsdId;

use super::{ServerOptions, full_disks};
use crate::{
    daemons::{
        history::wait_for_boots,
        launch::{Launcher, READY_TIMEOUT},
        osds::{Location, Locations, report_missing, start_existing},
        stop::stop_or_kill,
    },
    directory::{folder::Folder, plan::Daemon},
    system::{
        monitor_commands::{command, connect},
        process::POLL_INTERVAL,
    },
};

/// How long the other shards may take to activate. They never do if they are too few.
const ACTIVATION_WAIT_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
struct Version {
    epoch: u32,
    number: u64,
}

/// A row of an OSD's `dump pgs`.
#[derive(Debug, Deserialize)]
struct Replica {
    pgid: String,
    shard: Option<usize>,
    last_epoch_started: u32,
    log_head: Version,
    commit_floor: Version,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Order {
    late: BTreeSet<OsdId>,
    /// The PGs whose shards would undo writes that a late OSD lacks, each with its last activation.
    at_risk: BTreeMap<String, u32>,
}

impl Order {
    fn plan(replicas: &[(OsdId, Replica)]) -> Self {
        let mut pgs = BTreeMap::<_, Vec<_>>::new();
        for (osd, replica) in replicas {
            pgs.entry(&replica.pgid).or_default().push((*osd, replica));
        }
        let (mut outdated, mut lagging, mut undoing) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
        for members in pgs.values() {
            let floor = members.iter().map(|(_, replica)| replica.commit_floor).max();
            let newest = members.iter().map(|(_, replica)| (replica.last_epoch_started, replica.log_head)).max();
            let Some((floor, (started, head))) = floor.zip(newest) else { continue };
            for (osd, replica) in members.iter().filter(|(_, replica)| replica.log_head < head) {
                lagging.insert(*osd);
                if replica.log_head < floor {
                    outdated.insert(*osd);
                } else if replica.shard.is_some() && replica.last_epoch_started == started {
                    undoing.push((*osd, replica.pgid.clone(), started));
                }
            }
        }
        // A crash leaves any OSD behind in the writes that were in flight, but never behind a commit floor.
        let late = if lagging.len() == 1 { lagging } else { outdated };
        let at_risk = undoing.into_iter().filter(|(osd, ..)| late.contains(osd));
        Self { at_risk: at_risk.map(|(_, pg, started)| (pg, started)).collect(), late }
    }
}

/// Starts the OSDs that have a store. On return, none is held.
pub(super) async fn start_in_order(
    folder: &mut Folder,
    launcher: &mut Launcher<'_>,
    locations: &Locations,
    options: &ServerOptions,
) -> Result<()> {
    if locations.len() < 2 {
        return Ok(());
    }
    let mut holds = BTreeMap::new();
    for (osd, _) in locations.iter().filter(|(_, location)| !matches!(location, Location::Missing(_))) {
        match hold(folder, *osd) {
            Ok(lock) => holds.extend([(*osd, lock)]),
            Err(error) => launcher.say(&format!("warning: osd.{osd} will not wait for the other OSDs: {error:#}")),
        }
    }
    start_existing(launcher, folder, locations).await;
    let outcome = release_in_order(folder, launcher, locations, options, &mut holds).await;
    if outcome.is_err() {
        stop_or_kill(folder, |name| holds.keys().any(|osd| Daemon::osd(*osd).name == name)).await?;
    }
    outcome
}

fn hold(folder: &Folder, osd: OsdId) -> Result<File> {
    let path = folder.osd_path(osd);
    in_directory(&folder.osd_directory(osd), move || {
        let directory = File::open(&path).with_context(|| format!("open {}", path.display()))?;
        directory.try_lock().with_context(|| format!("lock {}", path.display()))?;
        Ok(directory)
    })?
}

async fn release_in_order(
    folder: &mut Folder,
    launcher: &mut Launcher<'_>,
    locations: &Locations,
    options: &ServerOptions,
    holds: &mut BTreeMap<OsdId, File>,
) -> Result<()> {
    if !options.degraded {
        report_missing(launcher, folder, locations, None).await?;
        if let Err(error) = full_disks::check_others(folder, &launcher.report) {
            bail!("{error}; --degraded starts the server all the same");
        }
    }
    let running: Vec<OsdId> =
        locations.keys().copied().filter(|osd| launcher.report.started.contains(&Daemon::osd(*osd).name)).collect();
    let Order { late, mut at_risk } = Order::plan(&list_replicas(folder, &running));
    holds.retain(|osd, _| late.contains(osd));
    if holds.is_empty() || late.len() == running.len() {
        return Ok(());
    }
    let names: Vec<String> = late.iter().map(|osd| Daemon::osd(*osd).name).collect();
    launcher.say(&format!("the other OSDs have newer writes than {}, and boot first", names.join(", ")));
    let admin = connect(&folder.config(), READY_TIMEOUT).await.context("connect to the monitors")?;
    launcher.report.started.retain(|name| !names.contains(name));
    wait_for_boots(launcher, folder, &admin).await?;
    launcher.report.started.extend(names);
    // After a crash, the map still lists the previous processes, for which peering would wait.
    for osd in late.iter().filter(|osd| !at_risk.is_empty() && admin.map().is_up(**osd)) {
        command(&admin, "osd down", &[("ids", &osd.to_string())]).await?;
    }
    let deadline = boot_clock_now() + ACTIVATION_WAIT_MAX;
    while !at_risk.is_empty() && boot_clock_now() < deadline {
        platform::pause(4 * POLL_INTERVAL).await;
        for (_, replica) in list_replicas(folder, &running) {
            if at_risk.get(&replica.pgid).is_some_and(|started| replica.last_epoch_started > *started) {
                at_risk.remove(&replica.pgid);
            }
        }
    }
    for pg in at_risk.keys() {
        launcher
            .say(&format!("warning: too few shards of pg {pg} have the writes of its last second, which are undone"));
    }
    Ok(())
}

/// An OSD that does not reply is left to the later steps of the start.
fn list_replicas(folder: &Folder, osds: &[OsdId]) -> Vec<(OsdId, Replica)> {
    let list = |osd: OsdId| -> Result<Vec<Replica>> {
        Ok(serde_json::from_value(ask(&folder.socket_path(&Daemon::osd(osd).name), "dump pgs")?)?)
    };
    let mut replicas = Vec::new();
    for osd in osds {
        match list(*osd) {
            Ok(listed) => replicas.extend(listed.into_iter().map(|replica| (*osd, replica))),
            Err(error) => tracing::warn!("cannot compare the logs of osd.{osd} with the others: {error:#}"),
        }
    }
    replicas
}
