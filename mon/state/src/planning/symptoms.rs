//! Finds stalling devices (decision 0560). A symptom that most OSDs share means overload, and names no culprit.
//!
//! Most busy disks of the class must have no stall.
//!
//! Slow heartbeats and stalls do not count if the OSD was waiting for a CPU. Its disk is not compared with others while
//! those waits exceed a quarter of its busy time. A warning clears within 30 s after the last symptom.
//!
//! Naming a link needs three hosts, and the links between clients and OSDs are not measured. A hung disk is noticed
//! only when a PG uses it. A new OSD process tests its links only if its predecessor was marked down while it ran, so a
//! host that starts with a wrong MTU stalls clients once.

use std::{collections::BTreeMap, time::Duration};

use map::{ClusterMap, Weight};
use types::OsdId;
use wire::FaultReport;

use super::view::View;
use crate::reports::symptoms::{LIFETIME, RECOVERED_AFTER};

/// A device is named from this many stalls within [`FaultReport::WINDOW`] on, if they add up to [`STALLED_MIN`].
const STALLS_MIN: u32 = 4;
const STALLED_MIN: Duration = Duration::from_secs(8);
/// The devices of the same class without any stall that a comparison needs.
const QUIET_DEVICES_MIN: usize = 2;
/// The store's threads wait for a CPU too, so a stall can be this multiple of the wait that an OSD reports.
const STALL_PER_CPU_WAIT: u32 = 2;

pub(crate) fn report_of<'a>(view: &'a View<'_>, osd: OsdId) -> Option<&'a FaultReport> {
    let (at, report) = view.memory.symptoms.reports.get(&osd)?;
    (view.now.since(*at) < LIFETIME).then_some(report.as_ref())
}

/// The reports of the OSDs that are up.
pub(crate) fn reports<'a>(view: &'a View<'_>) -> Vec<(OsdId, &'a FaultReport)> {
    let up = view.memory.symptoms.reports.keys().copied().filter(|osd| view.map.is_up(*osd));
    up.filter_map(|osd| Some((osd, report_of(view, osd)?))).collect()
}

pub(crate) fn host_of(map: &ClusterMap, osd: OsdId) -> &str {
    map.osds.get(&osd).map_or("", |state| state.host.as_str())
}

pub(crate) fn affinity_note(map: &ClusterMap, osd: OsdId) -> &'static str {
    let is_avoided = map.osds.get(&osd).is_some_and(|state| state.primary_affinity == Weight::ZERO);
    if is_avoided { "; its primary affinity is now 0" } else { "" }
}

/// The OSDs whose device stalls again and again while most busy devices of its class never do, each with the evidence.
pub(crate) fn stalling_devices(view: &View<'_>) -> BTreeMap<OsdId, String> {
    let map = view.map.map();
    let class_of = |osd: OsdId| i32::try_from(osd.0).ok().and_then(|item| map.crush.class_of(item));
    let mut suspects = reports(view);
    suspects.retain(|(_, report)| {
        let stalled = report.stalled.saturating_sub(report.cpu_wait.saturating_mul(STALL_PER_CPU_WAIT));
        report.stalls >= STALLS_MIN && stalled >= STALLED_MIN && report.since_stall < RECOVERED_AFTER
    });
    if suspects.is_empty() {
        return BTreeMap::new();
    }
    let mut classes: BTreeMap<Option<&str>, (usize, usize)> = BTreeMap::new();
    for (osd, _) in map.up_osds() {
        let (stalling, quiet) = classes.entry(class_of(osd)).or_default();
        if report_of(view, osd).is_some_and(|report| report.stalls > 0) {
            *stalling += 1;
        } else if view.memory.symptoms.worked_at.contains_key(&osd) {
            *quiet += 1;
        }
    }
    let describe = |(osd, report): (OsdId, &FaultReport)| {
        // The suspect is one of the stalling devices.
        let (stalling, quiet) = *classes.get(&class_of(osd))?;
        if quiet < QUIET_DEVICES_MIN || quiet < stalling {
            return None;
        }
        let evidence = format!(
            "the device of osd.{osd} on host {} stalled {} times in the last {} s, for {} s in all and for up to {} ms, \
             while {quiet} comparable devices never did{}",
            host_of(map, osd),
            report.stalls,
            FaultReport::WINDOW.as_secs(),
            report.stalled.as_secs(),
            report.longest_stall.as_millis(),
            affinity_note(map, osd),
        );
        Some((osd, evidence))
    };
    suspects.into_iter().filter_map(describe).collect()
}
