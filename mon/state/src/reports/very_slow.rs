//! Devices that are slower than any healthy disk. The test needs no comparison, so it also works for a single disk and
//! when all disks are slow. It only warns: no faster device may exist to take the data.

use std::{collections::BTreeMap, time::Duration};

use types::{OsdId, Time};
use wire::ClusterDigest;

/// Load raises a healthy disk's latency, but lowers its cost per operation. A very slow one exceeds both limits.
const COST_MICROSECONDS_MIN: u64 = 50_000;
const LATENCY_MICROSECONDS_MIN: u64 = 150_000;
/// How long a device must have been slow. A disk that spins up needs less.
pub(crate) const SLOW_AFTER: Duration = Duration::from_secs(60);
/// A device without a slow sample for this long is forgotten.
const LIFETIME: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Episode {
    pub began: Time,
    pub last_slow: Time,
    /// The slow samples, less the quick ones.
    balance: u32,
    pub latency_microseconds: u64,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct VerySlowDevices(pub BTreeMap<OsdId, Episode>);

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
