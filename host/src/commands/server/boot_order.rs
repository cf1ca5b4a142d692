//! Holds a server's OSDs back, reads their logs, and lets them boot in the planned order (decision 0623).
//!
//! An OSD does not boot while its data directory is locked, so the end of this process ends all holds.

use std::{collections::BTreeMap, fs::File, time::Duration};

use anyhow::{Context, Result};
use lifecycle::server::boot_order::{Order, Replica};
use platform::hangs::in_directory;
use serde::Deserialize;
use telemetry::{admin::ask, clock::boot_clock_now};
use types::OsdId;

use crate::{
    daemons::{
        history::wait_for_boots,
        launch::{Launcher, READY_TIMEOUT},
        osds::{Location, Locations, start_existing},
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

#[derive(Debug, Deserialize)]
struct Version {
    epoch: u32,
    number: u64,
}

/// A row of an OSD's `dump pgs`.
#[derive(Debug, Deserialize)]
struct Row {
    pgid: String,
    shard: Option<usize>,
    last_epoch_started: u32,
    log_head: Version,
    commit_floor: Version,
}

/// The OSDs that may not boot yet. Dropping it lets them boot.
#[derive(Default)]
pub(super) struct Holds {
    locks: BTreeMap<OsdId, File>,
    /// The OSDs that have opened their stores.
    running: Vec<OsdId>,
}

impl Holds {
    /// Starts the OSDs that have a store.
    pub async fn open_osds(&mut self, folder: &mut Folder, launcher: &mut Launcher<'_>, locations: &Locations) {
        for (osd, _) in locations.iter().filter(|(_, location)| !matches!(location, Location::Missing(_))) {
            match hold(folder, *osd) {
                Ok(lock) => self.locks.extend([(*osd, lock)]),
                Err(error) => launcher.say(&format!("warning: osd.{osd} will not wait for the other OSDs: {error:#}")),
            }
        }
        start_existing(launcher, folder, locations).await;
        let has_started = |osd: &OsdId| launcher.report.started.contains(&Daemon::osd(*osd).name);
        self.running = locations.keys().copied().filter(has_started).collect();
    }

    /// Stops the OSDs that are still held, so that they do not boot.
    pub async fn stop(self, folder: &Folder) -> Result<()> {
        if self.locks.is_empty() {
            return Ok(());
        }
        stop_or_kill(folder, |name| self.locks.keys().any(|osd| Daemon::osd(*osd).name == name)).await.map(drop)
    }

    /// Only a query of one PG tells whether a replica is complete, so this asks only where the logs differ.
    pub fn observe_replicas(&self, folder: &Folder) -> Vec<Replica> {
        let mut replicas = list_replicas(folder, &self.running);
        let mut heads = BTreeMap::<_, Vec<_>>::new();
        replicas.iter().for_each(|replica| heads.entry(replica.pg.clone()).or_default().push(replica.log_head));
        for replica in &mut replicas {
            if heads[&replica.pg].iter().all(|head| *head == replica.log_head) {
                continue;
            }
            match ask(&folder.socket_path(&Daemon::osd(OsdId(replica.osd)).name), &format!("dump pg {}", replica.pg)) {
                Ok(state) => replica.is_complete = state["info"]["last_backfill"] == "MAX",
                Err(error) => tracing::warn!("cannot query pg {} on osd.{}: {error}", replica.pg, replica.osd),
            }
        }
        replicas
    }

    /// Lets all but the late OSDs boot, and waits until their shards have agreed on their newest writes.
    pub async fn boot_first(&mut self, folder: &mut Folder, launcher: &mut Launcher<'_>, order: &Order) -> Result<()> {
        self.locks.retain(|osd, _| order.late.contains(&osd.0));
        if self.locks.is_empty() { Ok(()) } else { await_first(folder, launcher, order, &self.running).await }
    }
}

fn hold(folder: &Folder, osd: OsdId) -> Result<File> {
    let path = folder.osd_path(osd);
    in_directory(&folder.osd_directory(osd), move || {
        let directory = File::open(&path).with_context(|| format!("open {}", path.display()))?;
        directory.try_lock().with_context(|| format!("lock {}", path.display()))?;
        Ok(directory)
    })?
}

async fn await_first(folder: &mut Folder, launcher: &mut Launcher<'_>, order: &Order, running: &[OsdId]) -> Result<()> {
    let (late, mut at_risk): (Vec<OsdId>, _) = (order.late.iter().copied().map(OsdId).collect(), order.at_risk.clone());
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
        for replica in list_replicas(folder, running) {
            if at_risk.get(&replica.pg).is_some_and(|started| replica.last_epoch_started > *started) {
                at_risk.remove(&replica.pg);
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
fn list_replicas(folder: &Folder, osds: &[OsdId]) -> Vec<Replica> {
    let list = |osd: OsdId| -> Result<Vec<Row>> {
        Ok(serde_json::from_value(ask(&folder.socket_path(&Daemon::osd(osd).name), "dump pgs")?)?)
    };
    let mut replicas = Vec::new();
    for osd in osds {
        match list(*osd) {
            Ok(listed) => replicas.extend(listed.into_iter().map(|row| Replica {
                osd: osd.0,
                pg: row.pgid,
                is_shard: row.shard.is_some(),
                is_complete: true,
                last_epoch_started: row.last_epoch_started,
                log_head: (row.log_head.epoch, row.log_head.number),
                commit_floor: (row.commit_floor.epoch, row.commit_floor.number),
            })),
            Err(error) => tracing::warn!("cannot compare the logs of osd.{osd} with the others: {error:#}"),
        }
    }
    replicas
}
