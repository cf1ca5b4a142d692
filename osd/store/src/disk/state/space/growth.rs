//! The holes and the spare of a growing store: when its file should grow or shrink, and by which blocks.
//! `disk/growth.rs` has the invariants, and carries these decisions out.

use std::{collections::BTreeMap, num::NonZeroU32};

use super::Space;
use crate::{
    disk::{
        allocator::{GRANULE_UNITS, Run},
        checkpoint::DATABASE_FREE_BYTES_MIN,
        superblock::Layout,
    },
    key_value::KeyValueUsage,
    object_store::UNIT_BYTES,
};

/// Space that the capacity leaves to the file system. Below 512 MiB, the database counts as full and a monitor warns.
const KEPT_BYTES: u64 = 640 << 20;
/// With less free space than this, the store returns all but its smallest spare. It is below [`KEPT_BYTES`], so that
/// refilling the spare never causes it.
const SCARCE_BYTES: u64 = 576 << 20;
/// The largest spare: 1 GiB.
const SPARE_UNITS_MAX: u64 = (1 << 30) / UNIT_BYTES;
/// The largest advance, as a multiple of the smallest spare: 512 MiB with the default journal.
const ADVANCE_STEPS_MAX: u64 = 16;
/// The advances of all stores take at most one part in this many of their file system's free space.
const ADVANCE_SHARE: u64 = 256;
/// A hole that has room for a run of 4 MiB wherever it begins.
const LONG_HOLE_UNITS: u64 = (8 << 20) / UNIT_BYTES;
/// Granules that are searched under one hold of the state's lock: 4 GiB of the file.
const SEARCH_GRANULES: usize = 16_384;

/// Why the store needs more blocks, which decides how much of the file system it may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// The spare is low.
    Spare,
    /// A write has found no blocks, and may be refused.
    Write,
    /// A removal has found no blocks, or a write whose refusal would stop the store.
    Required,
}

/// Space on its way from the file system to the allocator. The flushes in between can take seconds, and an OSD that
/// counted the space on neither side would be full too early.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reservation {
    /// The file system's free space before the reservation.
    pub available_bytes: u64,
    pub requested_bytes: u64,
    /// The part of the request that the file system has allocated.
    pub granted_bytes: u64,
}

impl Reservation {
    /// The free space with exactly the granted bytes deducted. `measured` may lack any part of the request.
    fn available_bytes(self, measured: u64) -> u64 {
        let most = self.available_bytes.saturating_sub(self.granted_bytes);
        measured.saturating_add(self.requested_bytes - self.granted_bytes).min(most)
    }
}

/// The state of a growing store.
#[derive(Debug)]
pub(super) struct Growth {
    /// Block counts by first block. The allocator counts these blocks as used.
    holes: BTreeMap<u64, u64>,
    hole_units: u64,
    /// The smallest spare: a quarter of the journal's size.
    step_units: u64,
    /// Whether the file system had no room when the spare was last refilled.
    is_refused: bool,
    /// Whether the last reservation failed although the file system reports free space, as at a quota or at the
    /// largest file size. That space then does not count as capacity.
    is_limited: bool,
    /// Whether a checkpoint has freed blocks since the last search for free granules.
    has_freed: bool,
    can_punch: bool,
    /// The free space of the database's file system, as last measured.
    database_free_bytes: u64,
    /// The free space of the file's own file system, as last measured.
    available_bytes: u64,
    reservation: Option<Reservation>,
    /// The number of growing stores on the file system, including this one.
    sharers: NonZeroU32,
}

impl Growth {
    fn new(layout: &Layout) -> Self {
        Self {
            holes: BTreeMap::new(),
            hole_units: 0,
            step_units: (layout.ring_bytes / 4 / UNIT_BYTES).next_multiple_of(GRANULE_UNITS),
            is_refused: false,
            is_limited: false,
            has_freed: false,
            can_punch: true,
            database_free_bytes: u64::MAX,
            available_bytes: 0,
            reservation: None,
            sharers: NonZeroU32::MIN,
        }
    }

    pub fn note_freed(&mut self) {
        self.has_freed = true;
    }

    fn holes(&self) -> impl Iterator<Item = Run> {
        self.holes.iter().map(|(first, count)| Run { first: *first, count: *count })
    }

    fn add_hole(&mut self, run: Run) {
        self.hole_units += run.count;
        let count = run.count + self.holes.remove(&run.end()).unwrap_or(0);
        match self.holes.range_mut(..run.first).next_back() {
            Some((first, before)) if first + *before == run.first => *before += count,
            _ => _ = self.holes.insert(run.first, count),
        }
    }

    /// Forgets the start of a hole, or all of it.
    fn remove_hole(&mut self, run: Run) {
        let count = self.holes.remove(&run.first).expect("the run starts a hole");
        if count > run.count {
            self.holes.insert(run.end(), count - run.count);
        }
        self.hole_units -= run.count;
    }
}

impl Space {
    /// Blocks that hold data, or that a checkpoint has yet to free.
    fn occupied_units(&self) -> u64 {
        let holes = self.growth.as_ref().map_or(0, |growth| growth.hole_units);
        self.allocator.unit_count() - self.allocator.free_units() - holes
    }

    /// The store grows when it has fewer free blocks than this, and shrinks when it has three times as many plus
    /// the advance.
    fn spare_units(&self) -> u64 {
        let step = self.growth.as_ref().map_or(0, |growth| growth.step_units);
        if self.growth.as_ref().is_some_and(|growth| growth.database_free_bytes < SCARCE_BYTES) {
            return step;
        }
        (self.occupied_units() / 16).min(SPARE_UNITS_MAX).max(step).next_multiple_of(GRANULE_UNITS)
    }

    /// The blocks that a slow device reserves beyond its need, because each growth takes three flushes.
    pub fn advance_units(&self, is_slow: bool) -> u64 {
        let Some(growth) = &self.growth else { return 0 };
        if !is_slow || growth.is_limited || growth.database_free_bytes < SCARCE_BYTES {
            return 0;
        }
        let share = growth.available_bytes / ADVANCE_SHARE / u64::from(growth.sharers.get()) / UNIT_BYTES;
        (share / growth.step_units).min(ADVANCE_STEPS_MAX) * growth.step_units
    }

    /// Whether the file should grow because its free blocks are too scattered for large writes. For that, it takes at most
    /// about twice the space of its data, and only from a file system with ample room.
    fn wants_long_runs(&self) -> bool {
        let (spare, occupied) = (self.spare_units(), self.occupied_units());
        self.allocator.lacks_long_runs()
            && (3 * spare..occupied + 3 * spare).contains(&self.allocator.free_units())
            && self
                .growth
                .as_ref()
                .is_some_and(|growth| growth.database_free_bytes > KEPT_BYTES + 16 * spare * UNIT_BYTES)
    }

    /// The free blocks to add, if the spare is low or has no long run.
    pub fn lacking_units(&self) -> Option<u64> {
        let spare = self.spare_units();
        let free = if self.wants_long_runs() { 0 } else { self.allocator.free_units() };
        self.growth.as_ref().filter(|growth| free < spare && !growth.is_refused).map(|_| 2 * spare - free)
    }

    fn has_surplus(&self, is_slow: bool) -> bool {
        self.growth.as_ref().is_some_and(|growth| growth.has_freed && growth.can_punch)
            && self.allocator.free_units() > 3 * self.spare_units() + self.advance_units(is_slow)
    }

    /// Whether the file should grow or shrink.
    pub fn wants_resize(&self, is_slow: bool) -> bool {
        self.growth.is_some() && (self.lacking_units().is_some() || self.has_surplus(is_slow))
    }

    /// Whether so much was removed that it justifies a checkpoint. Large writes take little of the ring, so the ring
    /// alone would start one only after many gigabytes.
    pub fn wants_release(&self, is_idle: bool) -> bool {
        self.growth.as_ref().is_some_and(|growth| {
            let enough = if is_idle { growth.step_units / 4 } else { growth.step_units * 8 };
            // A checkpoint flushes the database, which fails the store if the file system has no room.
            self.unreleased_units >= enough
                && self.awaits_trim()
                && growth.database_free_bytes >= KeyValueUsage::FLUSH_BYTES
        })
    }

    /// Records the free space of the database's file system.
    pub fn note_database_space(&mut self, free_bytes: u64) {
        self.is_database_full = free_bytes < DATABASE_FREE_BYTES_MIN;
        if let Some(growth) = &mut self.growth {
            growth.has_freed |= free_bytes < SCARCE_BYTES && growth.database_free_bytes >= SCARCE_BYTES;
            growth.database_free_bytes = free_bytes;
        }
    }

    /// Whether a growing store has or can get the blocks for the small writes that deletions need.
    pub fn has_blocks_for_deletions(&self, available: u64) -> bool {
        self.growth.as_ref().is_some_and(|growth| {
            let has_spare = self.allocator.free_units() >= growth.step_units / 16;
            !growth.is_limited && (has_spare || available >= DATABASE_FREE_BYTES_MIN)
        })
    }

    /// Whether a growing store has freed blocks that it could return once they are released.
    pub fn may_shrink_later(&self) -> bool {
        self.growth.is_some() && self.unreleased_units > 0
    }

    /// The used and the attainable bytes of a growing store whose file system has `available` bytes free.
    pub fn growing_capacity(&mut self, available: u64, metadata_bytes: u64) -> Option<(u64, u64)> {
        let used = self.occupied_units().saturating_sub(self.unreleased_units) * UNIT_BYTES;
        let free = (self.allocator.free_units() + self.unreleased_units) * UNIT_BYTES;
        let growth = self.growth.as_mut()?;
        growth.available_bytes = available;
        growth.is_refused &= available <= KEPT_BYTES;
        let (free, available) = match growth.reservation {
            Some(reservation) => (free + reservation.granted_bytes, reservation.available_bytes(available)),
            None => (free, available),
        };
        let available = if growth.is_limited { available.min(KEPT_BYTES) } else { available };
        let sharers = u64::from(growth.sharers.get());
        // A compaction writes new files before it deletes the old ones.
        let kept = KEPT_BYTES / sharers + metadata_bytes / 2;
        // An OSD takes a capacity of zero for an unknown one.
        let used = used.max(UNIT_BYTES);
        Some((used, used + (free + available / sharers).saturating_sub(kept)))
    }

    /// Makes the store a growing one, without holes yet. Returns the free blocks that it needs for removals.
    pub fn begin_growth(&mut self, layout: &Layout) -> u64 {
        self.growth.insert(Growth::new(layout)).step_units / 8
    }

    /// Makes the bitmap describe the data alone.
    pub fn end_growth(&mut self) {
        if let Some(growth) = self.growth.take() {
            growth.holes().for_each(|hole| self.allocator.free(hole));
        }
    }

    pub fn holes(&self) -> impl Iterator<Item = Run> {
        self.growth.iter().flat_map(Growth::holes)
    }

    /// The number of growing stores on the file system, including this one.
    pub fn sharers(&self) -> u32 {
        self.growth.as_ref().map_or(1, |growth| growth.sharers.get())
    }

    pub fn set_sharers(&mut self, stores: NonZeroU32) {
        self.growth.iter_mut().for_each(|growth| growth.sharers = stores);
    }

    /// The file system had no room to refill the spare.
    pub fn note_refused_growth(&mut self) {
        self.growth.iter_mut().for_each(|growth| growth.is_refused = true);
    }

    /// The runs to reserve for `missing` more blocks: the lowest holes, and then those from the file's `end` on.
    /// `None` if the store does not grow.
    pub fn plan_growth(&self, mut missing: u64, urgency: Urgency, end: u64) -> Option<Vec<Run>> {
        let growth = self.growth.as_ref()?;
        // Skipping short holes makes the file longer, which must end.
        let skips = urgency == Urgency::Spare && self.wants_long_runs() && growth.hole_units < self.occupied_units();
        let holes = growth.holes().filter(|hole| !skips || hole.count >= LONG_HOLE_UNITS);
        let mut runs = Vec::new();
        for run in holes.chain([Run { first: end, count: missing }]) {
            if missing == 0 {
                break;
            }
            runs.push(Run { count: run.count.min(missing), ..run });
            missing -= run.count.min(missing);
        }
        Some(runs)
    }

    pub fn note_reservation(&mut self, reservation: Reservation) {
        self.growth.iter_mut().for_each(|growth| growth.reservation = Some(reservation));
    }

    /// Records whether a reservation has failed. Returns whether the previous one had succeeded.
    pub fn note_limited(&mut self, is_limited: bool) -> bool {
        self.growth.as_mut().is_some_and(|growth| !std::mem::replace(&mut growth.is_limited, is_limited))
    }

    /// Ends a reservation, and gives its durable runs to the allocator. A run at `end` extends the data area.
    pub fn admit(&mut self, runs: &[Run], end: u64) {
        let Some(growth) = &mut self.growth else { return };
        growth.reservation = None;
        for run in runs {
            if run.first == end {
                self.allocator.extend(run.count);
            } else {
                growth.remove_hole(*run);
                self.allocator.free(*run);
            }
        }
    }

    /// Begins a search for free granules, if there is a surplus. Returns how many of them remain as the spare.
    pub fn begin_shrinking(&mut self, is_slow: bool) -> Option<u64> {
        let has_surplus = self.has_surplus(is_slow);
        self.growth.iter_mut().for_each(|growth| growth.has_freed = false);
        has_surplus.then(|| (2 * self.spare_units() + self.advance_units(is_slow)) / GRANULE_UNITS)
    }

    /// Turns free granules into holes, after skipping `kept` of them. Returns them, and where to continue.
    pub fn withhold(&mut self, from: usize, kept: &mut u64) -> (Vec<Run>, Option<usize>) {
        let Some(growth) = self.growth.as_mut().filter(|growth| growth.can_punch) else { return (Vec::new(), None) };
        let end = self.allocator.word_count().min(from + SEARCH_GRANULES);
        let runs = self.allocator.take_free_granules(from..end, kept);
        runs.iter().for_each(|run| growth.add_hole(*run));
        (runs, (end < self.allocator.word_count()).then_some(end))
    }

    /// Ends all shrinking. Returns the blocks of the holes, which the caller reserves again.
    pub fn stop_punching(&mut self) -> u64 {
        self.growth.as_mut().map_or(0, |growth| {
            growth.can_punch = false;
            growth.hole_units
        })
    }
}

impl Urgency {
    /// The bytes that a reservation leaves to the file system.
    pub fn kept_bytes(self) -> Option<u64> {
        match self {
            Self::Spare => Some(KEPT_BYTES),
            Self::Write => Some(DATABASE_FREE_BYTES_MIN),
            Self::Required => None,
        }
    }
}
