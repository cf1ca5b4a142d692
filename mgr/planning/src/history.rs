//! How fast pools grow and how fast the cluster recovers, as exponentially weighted means.
//!
//! The manager stores the history with the monitors, so it survives a failover. The stored form is JSON, version 1.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use types::{Error, PoolId, Result};

use crate::situation::whole;

const VERSION: u32 = 1;
/// Growth of three days ago counts half: long enough to smooth out nights and weekends.
const GROWTH_HALF_LIFE_SECONDS: f64 = 3.0 * 86_400.0;
/// Counted in time spent recovering, so the speed is remembered between recoveries.
const RECOVERY_HALF_LIFE_SECONDS: f64 = 3600.0;
/// A pool is observed this long before its growth is reported.
const GROWTH_SECONDS_MIN: f64 = 60.0;
/// Seconds of recovery, summed over OSDs, before the speed counts as measured.
const RECOVERY_OSD_SECONDS_MIN: f64 = 10.0;
/// A longer pause between observations says nothing about recovery speed.
const RECOVERY_GAP_SECONDS_MAX: f64 = 10.0;
/// Bytes per second and OSD that are assumed until a recovery was measured.
const RECOVERY_SPEED_ASSUMED: u64 = 20 << 20;
/// The largest pools that are stored; their records fit in one value of the monitors' key-value store.
const STORED_POOLS_MAX: usize = 500;

/// What the manager sees at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observation {
    /// Wall time in milliseconds since 1970.
    pub at_ms: u64,
    /// The stored bytes of every pool; `None` while some of its PGs have not reported.
    pub pools: BTreeMap<PoolId, Option<u64>>,
    /// Bytes recovered or backfilled since the previous observation.
    pub recovered_bytes: u64,
    /// OSDs of the PGs that are recovering or backfilling.
    pub recovering_osds: usize,
}

/// Bytes that recovery copies per second, for each OSD that takes part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoverySpeed {
    /// The speed.
    pub bytes_per_osd_second: u64,
    /// False if the speed is an assumption.
    pub measured: bool,
}

impl RecoverySpeed {
    /// Seconds that this many OSDs need to copy this many bytes.
    pub(crate) fn seconds_for(self, bytes: u64, osds: usize) -> f64 {
        bytes as f64 / self.bytes_per_osd_second.max(1) as f64 / osds.max(1) as f64
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
struct Rate {
    bytes: f64,
    seconds: f64,
}

impl Rate {
    fn add(&mut self, half_lives: f64, bytes: f64, seconds: f64) {
        let decay = (-half_lives).exp2();
        *self = Self { bytes: self.bytes * decay + bytes, seconds: self.seconds * decay + seconds };
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Growth {
    at_ms: u64,
    stored: u64,
    rate: Rate,
}

/// The weighted means.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct History {
    version: u32,
    at_ms: u64,
    pools: BTreeMap<u64, Growth>,
    recovery: Rate,
}

impl Default for History {
    fn default() -> Self {
        Self { version: VERSION, at_ms: 0, pools: BTreeMap::new(), recovery: Rate::default() }
    }
}

fn seconds_between(earlier_ms: u64, later_ms: u64) -> f64 {
    later_ms.saturating_sub(earlier_ms) as f64 / 1000.0
}

impl History {
    /// Adds an observation.
    pub fn observe(&mut self, seen: &Observation) {
        let seconds = seconds_between(std::mem::replace(&mut self.at_ms, seen.at_ms), seen.at_ms);
        if seen.recovering_osds > 0 && seconds <= RECOVERY_GAP_SECONDS_MAX {
            let osd_seconds = seconds * seen.recovering_osds as f64;
            self.recovery.add(seconds / RECOVERY_HALF_LIFE_SECONDS, seen.recovered_bytes as f64, osd_seconds);
        }
        self.pools.retain(|pool, _| seen.pools.contains_key(&PoolId(*pool)));
        for (pool, stored) in seen.pools.iter().filter_map(|(pool, stored)| Some((pool.0, (*stored)?))) {
            let first = Growth { at_ms: seen.at_ms, stored, rate: Rate::default() };
            let growth = self.pools.entry(pool).or_insert(first);
            let seconds = seconds_between(growth.at_ms, seen.at_ms);
            growth.rate.add(seconds / GROWTH_HALF_LIFE_SECONDS, stored as f64 - growth.stored as f64, seconds);
            (growth.at_ms, growth.stored) = (seen.at_ms, stored);
        }
    }

    /// A pool's growth in stored bytes per second, once it was observed long enough.
    pub(crate) fn growth(&self, pool: PoolId) -> Option<f64> {
        let rate = self.pools.get(&pool.0)?.rate;
        (rate.seconds >= GROWTH_SECONDS_MIN).then(|| rate.bytes / rate.seconds)
    }

    /// The measured speed of recovery, or an assumed one.
    pub fn recovery_speed(&self) -> RecoverySpeed {
        let Rate { bytes, seconds } = self.recovery;
        let measured = seconds >= RECOVERY_OSD_SECONDS_MIN && bytes >= seconds;
        let bytes_per_osd_second = if measured { whole(bytes / seconds) } else { RECOVERY_SPEED_ASSUMED };
        RecoverySpeed { bytes_per_osd_second, measured }
    }

    /// Whether only time has passed since `earlier`. One observation then makes up for all that it lacks.
    pub fn is_idle_since(&self, earlier: &Self) -> bool {
        let size = |(pool, growth): (&u64, &Growth)| (*pool, growth.stored);
        // JSON may round the last digit.
        (self.recovery.seconds - earlier.recovery.seconds).abs() < 1e-3
            && self.pools.iter().map(size).eq(earlier.pools.iter().map(size))
    }

    /// The stored form.
    pub fn encode(&self) -> String {
        let mut pools: Vec<_> = self.pools.clone().into_iter().collect();
        pools.sort_by_key(|(_, growth)| std::cmp::Reverse(growth.stored));
        let kept = Self { pools: pools.into_iter().take(STORED_POOLS_MAX).collect(), ..*self };
        serde_json::to_string(&kept).expect("numbers can be written as JSON")
    }

    /// Parses the stored form.
    ///
    /// # Errors
    /// `Damaged` if the text is malformed or has an unknown version.
    pub fn decode(text: &str) -> Result<Self> {
        match serde_json::from_str::<Self>(text) {
            Ok(history) if history.version == VERSION => Ok(history),
            Ok(history) => {
                Err(Error::damaged(format!("invalid history version {}: expected {VERSION}", history.version)))
            }
            Err(error) => Err(Error::damaged(format!("invalid history: {error}"))),
        }
    }
}
