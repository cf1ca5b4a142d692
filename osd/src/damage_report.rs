//! Reports the damage that this OSD's store has found, for `OSD_TOO_MANY_REPAIRS` and `OSD_METADATA_DAMAGED`.

use std::{cell::Cell, convert::Infallible, time::Duration};

use store::ObjectStore;
use tokio::sync::watch;
use types::{OsdId, Result};
use wire::{ConditionReport, SpaceReport};

use crate::{damage, monitors::Monitors};

/// An OSD raises `OSD_TOO_MANY_REPAIRS` if more objects than this had damaged blocks, like Ceph's
/// `mon_osd_warn_num_repaired`.
const DAMAGED_OBJECTS_MAX: u64 = 10;
/// A report counts for three of these intervals.
const INTERVAL: Duration = Duration::from_secs(5);

/// The damage that an operator must know about.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Damage {
    /// The number of damaged objects, if it exceeds [`DAMAGED_OBJECTS_MAX`].
    objects: Option<u64>,
    /// A file of the database that its parity cannot repair.
    file: Option<String>,
}

impl Damage {
    /// Records what the store has found since the last call, and returns all known damage. Blocks.
    pub fn assess(store: &dyn ObjectStore) -> Result<Self> {
        let metadata = store.take_metadata_damage();
        let file = metadata.unrepaired.first().cloned();
        let objects = match damage::count(store, &metadata.repaired) {
            Ok(count) => (count > DAMAGED_OBJECTS_MAX).then_some(count),
            // The count may be in the damaged file, which must still be reported.
            Err(error) if file.is_some() => {
                tracing::debug!(%error, "cannot count the damage");
                None
            }
            Err(error) => return Err(error),
        };
        Ok(Self { objects, file })
    }

    fn to_reports(&self) -> [ConditionReport; 2] {
        let objects = self.objects.map(|count| count.to_string());
        [("OSD_TOO_MANY_REPAIRS", objects), ("OSD_METADATA_DAMAGED", self.file.clone())]
            .map(|(code, detail)| ConditionReport::new(code, "", detail.unwrap_or_default()))
    }
}

/// Sends the latest damage to the monitors, apart from the rounds that find it, because a round can take long.
#[derive(Debug, Default)]
pub(crate) struct DamageReporter {
    /// `None` until the first round has ended.
    latest: watch::Sender<Option<Damage>>,
    are_monitors_older: Cell<bool>,
}

impl DamageReporter {
    pub fn note(&self, damage: Damage) {
        self.latest.send_if_modified(|latest| latest.replace(damage.clone()) != Some(damage));
    }

    /// Monitors that refuse the reports read the damage from the manager's space report.
    pub fn add_for_older_monitors(&self, whoami: OsdId, report: &mut SpaceReport) {
        if let Some(damage) = self.latest.borrow().clone().filter(|_| self.are_monitors_older.get()) {
            report.damaged_objects.extend(damage.objects.map(|count| (whoami, count)));
            report.damaged_databases.extend(damage.file.map(|file| (whoami, file)));
        }
    }

    /// Reports each change at once, and repeats the reports while there is damage. The first report also withdraws
    /// those of this OSD's previous process.
    pub async fn run(&self, monitors: &Monitors) -> Infallible {
        let mut latest = self.latest.subscribe();
        loop {
            let damage = latest.borrow_and_update().clone();
            for report in damage.iter().flat_map(Damage::to_reports) {
                match monitors.report_condition(report).await {
                    Ok(()) => self.are_monitors_older.set(false),
                    Err(error) if wire::is_unknown_message(&error) => self.are_monitors_older.set(true),
                    Err(error) => tracing::debug!(%error, "cannot report the damage"),
                }
            }
            tokio::select! {
                _ = latest.changed() => {}
                () = platform::pause(INTERVAL), if damage.is_some_and(|damage| damage != Damage::default()) => {}
            }
        }
    }
}
