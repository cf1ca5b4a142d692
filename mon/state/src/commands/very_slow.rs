//! Devices that are slower than any healthy disk. The test needs no comparison, so it also works for a single disk and
//! when all disks are slow. It only warns: no faster device may exist to take the data.

use std::{collections::BTreeMap, time::Duration};

use types::{OsdId, Time};
use wire::ClusterDigest;

use super::{
    health::{Check, Severity},
    view::View,
};

/// Load raises a healthy disk's latency, but lowers its cost per operation. A very slow one exceeds both limits.
const COST_MICROSECONDS_MIN: u64 = 50_000;
const LATENCY_MICROSECONDS_MIN: u64 = 150_000;
/// How long a device must have been slow. A disk that spins up needs less.
const SLOW_AFTER: Duration = Duration::from_secs(60);
/// A device without a slow sample for this long is forgotten.
const LIFETIME: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy)]
struct Episode {
    began: Time,
    last_slow: Time,
    /// The slow samples, less the quick ones.
    balance: u32,
    latency_microseconds: u64,
}

#[derive(Debug, Clone, Default)]
pub(super) struct VerySlowDevices(BTreeMap<OsdId, Episode>);

impl VerySlowDevices {
    pub fn note(&mut self, now: Time, digest: &ClusterDigest) {
        self.0.retain(|_, episode| episode.balance > 0 && now.since(episode.last_slow) < LIFETIME);
        for row in &digest.osds {
            let latency_microseconds = row.commit_latency_microseconds.max(row.device_cost_microseconds);
            if row.device_cost_microseconds >= COST_MICROSECONDS_MIN && latency_microseconds >= LATENCY_MICROSECONDS_MIN
            {
                let (began, balance) =
                    self.0.get(&row.osd).map_or((now, 1), |old| (old.began, old.balance.saturating_add(1)));
                self.0.insert(row.osd, Episode { began, last_slow: now, balance, latency_microseconds });
            } else if row.commit_latency_microseconds > 0 && latency_microseconds < LATENCY_MICROSECONDS_MIN {
                // Only a commit proves that the device is quick. Reads may come from a cache.
                self.0.entry(row.osd).and_modify(|episode| episode.balance = episode.balance.saturating_sub(1));
            }
        }
    }
}

/// Omits the devices that the manager has found slower than their peers, which `OSD_SLOW_DEVICE` names.
pub(super) fn check(view: &View<'_>) -> Option<Check> {
    let (digest, mut detail) = (view.fresh_digest()?, Vec::new());
    for (osd, episode) in &view.memory.symptoms.very_slow.0 {
        if episode.last_slow.since(episode.began) >= SLOW_AFTER && digest.slow_osds.iter().all(|slow| slow.osd != *osd)
        {
            detail.push(format!(
                "the device of osd.{osd} takes {} ms per operation",
                episode.latency_microseconds / 1000
            ));
        }
    }
    let summary = format!("{} osd(s) have a very slow device", detail.len());
    (!detail.is_empty()).then(|| Check::new("OSD_VERY_SLOW", Severity::Warning, summary, detail))
}
