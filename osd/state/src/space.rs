//! How full the device is, between two measurements too.
//!
//! Owns: the last measurement, a bound on what commits have added since, and the fullness that the PGs were told. Does
//! not know: which writes a full device refuses.

use map::ClusterMap;
use osd_pg::Fullness;
use types::{StoreOp, StoreUsage, Transaction};

/// The space accounting of one OSD.
#[derive(Debug)]
pub(crate) struct Space {
    usage: StoreUsage,
    fullness: Fullness,
    /// The most that commits since the last measurement may have added to the used bytes.
    unmeasured_bytes: u64,
    is_measuring: bool,
}

impl Space {
    pub fn new() -> Self {
        Self { usage: StoreUsage::default(), fullness: Fullness::Room, unmeasured_bytes: 0, is_measuring: false }
    }

    /// The last measurement.
    pub fn usage(&self) -> StoreUsage {
        self.usage
    }

    /// The result of the last [`Self::update_fullness`].
    pub fn fullness(&self) -> Fullness {
        self.fullness
    }

    pub fn note_commit(&mut self, change: &Transaction) {
        self.unmeasured_bytes = self.unmeasured_bytes.saturating_add(space_bound(change));
    }

    /// Whether the commits may have made the device fuller than the PGs know, and no measurement is under way.
    pub fn needs_measurement(&self, map: Option<&ClusterMap>) -> bool {
        !self.is_measuring && self.estimate(map) > self.fullness
    }

    /// The measurement covers every commit so far.
    pub fn begin_measurement(&mut self) {
        self.is_measuring = true;
        self.unmeasured_bytes = 0;
    }

    pub fn end_measurement(&mut self, usage: StoreUsage) {
        self.usage = usage;
        self.is_measuring = false;
    }

    /// Returns the fullness under the ratios of this map, if it has changed.
    pub fn update_fullness(&mut self, map: Option<&ClusterMap>) -> Option<Fullness> {
        let fullness = self.estimate(map);
        (std::mem::replace(&mut self.fullness, fullness) != fullness).then_some(fullness)
    }

    fn estimate(&self, map: Option<&ClusterMap>) -> Fullness {
        let Some(ratios) = map.map(|map| map.full_ratios) else { return Fullness::Room };
        let used = u128::from(self.usage.used_bytes.saturating_add(self.unmeasured_bytes)) * 1000;
        let at_least = |permille: u32| used >= u128::from(self.usage.total_bytes) * u128::from(permille);
        if self.usage.total_bytes == 0 {
            Fullness::Room
        } else if at_least(reserve_end_permille(ratios.full_permille)) {
            Fullness::Exhausted
        } else if at_least(ratios.full_permille) {
            Fullness::Full
        } else if at_least(ratios.backfillfull_permille) {
            Fullness::BackfillFull
        } else {
            Fullness::Room
        }
    }
}

/// Where the deletion reserve ends, in thousandths of the device: after four fifths of the space above the full ratio.
/// The last fifth absorbs the writes that are in flight when the reserve ends.
fn reserve_end_permille(full_permille: u32) -> u32 {
    full_permille + 1000_u32.saturating_sub(full_permille) * 4 / 5
}

/// Bytes that a transaction may add to a device at most: the store places data in units of 4 KiB, and a write or a change
/// of size touches up to two units besides those that it fills. Large metadata lies there too for a while.
fn space_bound(change: &Transaction) -> u64 {
    const UNIT_BYTES: u64 = 4096;
    let bound = |op: &StoreOp| match op {
        StoreOp::Write { data, .. } => data.len() as u64 + 2 * UNIT_BYTES,
        StoreOp::OmapSet { entries, .. } => entries.values().map(|value| value.len() as u64).sum(),
        StoreOp::Zero { .. } | StoreOp::Truncate { .. } => 2 * UNIT_BYTES,
        _ => 0,
    };
    change.ops.iter().map(bound).sum()
}
