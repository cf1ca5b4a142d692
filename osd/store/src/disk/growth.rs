//! A store in a file that grows and shrinks with the data (decision 0410).
//!
//! The data area consists of granules of 256 KiB. A granule is *reserved* if the file system has allocated it, and
//! otherwise is a hole. The store keeps some free granules reserved, as its spare, and punches the others.
//!
//! At the largest file size of the file system, the file `block` continues in files named `block.OFFSET`. With less
//! than 33 GiB free on btrfs, each growth syncs the file system, whose free space would otherwise be out of date. btrfs
//! frees deleted data only in whole extents, which the store reserves in units of 4 MiB.
//!
//! Invariants
//! 1. The allocator hands out only blocks of reserved granules, so a write never needs space from the file system.
//! 2. A granule enters the allocator only after its reservation is durable and both superblocks cover it.
//! 3. A granule is punched only while all its blocks are free in the allocator, so no replay refers to it.
//! 4. The file's size and its holes change only under the checkpoint gate.
//!
//! A crash forgets which granules are holes. By 1 to 3, a granule with a used block is reserved. Opening the store
//! treats every other granule as a hole, and punches it again.

use std::{collections::BTreeMap, num::NonZeroU32};

use types::Result;

use super::{
    allocator::{GRANULE_UNITS, Run},
    checkpoint::DATABASE_FREE_BYTES_MIN,
    engine::Engine,
    replay::write_both,
    state::State,
    superblock::{Layout, Superblock},
};
use crate::{key_value::KeyValueUsage, object_store::UNIT_BYTES};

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
struct Reservation {
    /// The file system's free space before the reservation.
    available_bytes: u64,
    requested_bytes: u64,
    /// The part of the request that the file system has allocated.
    granted_bytes: u64,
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
pub(crate) struct Growth {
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
    pub has_freed: bool,
    can_punch: bool,
    /// The free space of the database's file system, as last measured.
    database_free_bytes: u64,
    /// The free space of the file's own file system, as last measured.
    available_bytes: u64,
    reservation: Option<Reservation>,
    /// The number of growing stores on the file system, including this one.
    pub sharers: NonZeroU32,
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

    pub fn holes(&self) -> impl Iterator<Item = Run> {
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

impl State {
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
    fn advance_units(&self) -> u64 {
        let Some(growth) = &self.growth else { return 0 };
        if !self.is_slow || growth.is_limited || growth.database_free_bytes < SCARCE_BYTES {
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
    fn lacking_units(&self) -> Option<u64> {
        let spare = self.spare_units();
        let free = if self.wants_long_runs() { 0 } else { self.allocator.free_units() };
        self.growth.as_ref().filter(|growth| free < spare && !growth.is_refused).map(|_| 2 * spare - free)
    }

    fn has_surplus(&self) -> bool {
        self.growth.as_ref().is_some_and(|growth| growth.has_freed && growth.can_punch)
            && self.allocator.free_units() > 3 * self.spare_units() + self.advance_units()
    }

    /// Whether [`Engine::step_resize`] has work.
    pub fn wants_resize(&self) -> bool {
        self.growth.is_some() && (self.lacking_units().is_some() || self.has_surplus())
    }

    /// Whether so much was removed that it justifies a checkpoint. Large writes take little of the ring, so the ring
    /// alone would start one only after many gigabytes.
    pub fn wants_release(&self, is_idle: bool) -> bool {
        self.growth.as_ref().is_some_and(|growth| {
            let enough = if is_idle { growth.step_units / 4 } else { growth.step_units * 8 };
            // A checkpoint flushes the database, which fails the store if the file system has no room.
            self.unreleased_units >= enough
                && !self.pending_free.is_empty()
                && growth.database_free_bytes >= KeyValueUsage::FLUSH_BYTES
        })
    }

    /// Records the free space of the database's file system.
    pub fn note_database_space(&mut self, free_bytes: u64) {
        self.database_full = free_bytes < DATABASE_FREE_BYTES_MIN;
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

    /// Whether a growing store has removals that [`Self::wants_release`] does not see yet.
    pub fn awaits_apply(&self) -> bool {
        self.growth.is_some() && self.unreleased_units > 0 && self.applied_through < self.durable_through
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
}

impl Engine {
    /// The layout with the present end of the data area.
    pub fn current_layout(&self, state: &State) -> Layout {
        self.layout.grown_to(self.layout.data_start + state.allocator.unit_count() * UNIT_BYTES)
    }

    /// Finds the holes of a store that was just opened, and reserves its spare.
    pub fn begin_growth(&self) -> Result<()> {
        let growth = Growth::new(&self.layout);
        let least = growth.step_units / 8;
        self.state().growth = Some(growth);
        let _gate = self.checkpoint_gate.lock().expect("a panic in a step is a broken invariant");
        let mut next = Some(0);
        while let Some(from) = next {
            next = self.withhold(from, &mut 0).1;
        }
        // Before the punching, so that a store on a full file system keeps a few blocks for removals.
        self.reserve(least, 0, Urgency::Required)?;
        let lacking = self.state().lacking_units();
        lacking.map(|units| self.reserve(units, 0, Urgency::Spare)).transpose()?;
        let holes: Vec<Run> = self.state().growth.iter().flat_map(Growth::holes).collect();
        self.punch(&holes)
    }

    /// Makes the bitmap describe the data alone, so that it can be saved. Nothing may be allocated afterwards.
    pub fn end_growth(&self) {
        let _gate = self.checkpoint_gate.lock().expect("a panic in a step is a broken invariant");
        let mut state = self.state();
        if let Some(growth) = state.growth.take() {
            growth.holes().for_each(|hole| state.allocator.free(hole));
        }
    }

    /// Returns surplus granules to the file system, and refills the spare.
    pub fn step_resize(&self) {
        if let Err(error) = self.shrink() {
            return self.fail(&error, Vec::new());
        }
        let (lacking, free) = {
            let state = self.state();
            (state.lacking_units(), state.allocator.free_units())
        };
        if let Some(units) = lacking
            && !self.grow(units, Urgency::Spare, free)
            && let Some(growth) = &mut self.state().growth
        {
            growth.is_refused = true;
        }
    }

    /// Adds up to `units` free blocks and the advance, unless another thread has added some since the caller saw `seen`
    /// free blocks. Returns whether there are more free blocks now.
    pub fn grow(&self, units: u64, urgency: Urgency, seen: u64) -> bool {
        if !self.layout.is_growing {
            return false;
        }
        let _gate = self.checkpoint_gate.lock().expect("a panic in a step is a broken invariant");
        if self.state().allocator.free_units() > seen {
            return true;
        }
        let advance = if urgency == Urgency::Spare { self.state().advance_units() } else { 0 };
        self.reserve(units, advance, urgency).unwrap_or_else(|error| {
            self.fail(&error, Vec::new());
            false
        })
    }

    /// Fills the lowest holes, and then extends the file. An error means that the device has failed.
    fn reserve(&self, units: u64, advance: u64, urgency: Urgency) -> Result<bool> {
        self.check_open()?;
        let kept = match urgency {
            Urgency::Spare => Some(KEPT_BYTES),
            Urgency::Write => Some(DATABASE_FREE_BYTES_MIN),
            Urgency::Required => None,
        };
        let mut missing = (units + advance).next_multiple_of(GRANULE_UNITS);
        let available_bytes = self.device.available_bytes()?;
        if let Some(kept) = kept {
            let room = available_bytes.saturating_sub(kept) / UNIT_BYTES;
            missing = missing.min(room - room % GRANULE_UNITS);
        }
        let (mut runs, end) = (Vec::new(), self.current_layout(&self.state()).device_bytes / UNIT_BYTES);
        {
            let state = self.state();
            let Some(growth) = &state.growth else { return Ok(false) };
            // Skipping short holes makes the file longer, which must end.
            let skips =
                urgency == Urgency::Spare && state.wants_long_runs() && growth.hole_units < state.occupied_units();
            for run in growth
                .holes()
                .filter(|hole| !skips || hole.count >= LONG_HOLE_UNITS)
                .chain([Run { first: end, count: missing }])
            {
                if missing == 0 {
                    break;
                }
                runs.push(Run { count: run.count.min(missing), ..run });
                missing -= run.count.min(missing);
            }
        }
        let requested_bytes = runs.iter().map(|run| run.count * UNIT_BYTES).sum();
        let (mut reservation, mut reserved) = (Reservation { available_bytes, requested_bytes, granted_bytes: 0 }, 0);
        self.note_reservation(Some(reservation));
        let outcome = runs.iter().try_for_each(|run| {
            self.reserve_run(*run).map(|()| {
                reserved += 1;
                reservation.granted_bytes += run.count * UNIT_BYTES;
                self.note_reservation(Some(reservation));
            })
        });
        // A quota may refuse only the advance, which must not make the store full.
        if outcome.is_err() && advance > 0 {
            self.admit(&runs[..reserved], end)?;
            return Ok(self.reserve(units, 0, urgency)? || reserved > 0);
        }
        if let Some(growth) = self.state().growth.as_mut().filter(|_| !runs.is_empty())
            && !std::mem::replace(&mut growth.is_limited, outcome.is_err())
            && let Err(error) = outcome
        {
            tracing::warn!(%error, "the store cannot grow");
        }
        self.admit(&runs[..reserved], end).map(|()| reserved > 0)
    }

    fn note_reservation(&self, reservation: Option<Reservation>) {
        if let Some(growth) = &mut self.state().growth {
            growth.reservation = reservation;
        }
    }

    fn reserve_run(&self, run: Run) -> Result<()> {
        let (offset, length) = (run.first * UNIT_BYTES, run.count * UNIT_BYTES);
        self.device.reserve(offset, length).inspect_err(|_| {
            // The file system may have allocated a part of the range.
            if let Err(error) = self.device.discard(offset, length) {
                tracing::debug!(%error, "cannot return an incomplete reservation");
            }
        })
    }

    /// Makes reservations durable, and gives them to the allocator. A run at `end` extends the data area.
    fn admit(&self, runs: &[Run], end: u64) -> Result<()> {
        let Some(last) = runs.last() else {
            self.note_reservation(None);
            return Ok(());
        };
        self.device.flush()?;
        if last.first == end {
            let superblock = {
                let state = self.state();
                Superblock {
                    identity: self.identity,
                    layout: self.layout.grown_to(last.end() * UNIT_BYTES),
                    generation: self.generation,
                    writes: state.superblock_writes,
                    tail_position: state.tail_position,
                    tail_sequence: state.tail_sequence,
                    flushed_through: state.durable_through,
                }
            };
            write_both(&*self.device, superblock)?;
            self.state().superblock_writes += 2;
        }
        let state = &mut *self.state();
        let Some(growth) = &mut state.growth else { return Ok(()) };
        growth.reservation = None;
        for run in runs {
            if run.first == end {
                state.allocator.extend(run.count);
            } else {
                growth.remove_hole(*run);
                state.allocator.free(*run);
            }
        }
        Ok(())
    }

    /// Punches the free granules, except for the lowest ones, which become the spare.
    fn shrink(&self) -> Result<()> {
        let (mut next, mut kept) = {
            let mut state = self.state();
            let has_surplus = state.has_surplus();
            state.growth.iter_mut().for_each(|growth| growth.has_freed = false);
            (has_surplus.then_some(0), (2 * state.spare_units() + state.advance_units()) / GRANULE_UNITS)
        };
        while let Some(from) = next {
            let _gate = self.checkpoint_gate.lock().expect("a panic in a step is a broken invariant");
            self.check_open()?;
            let holes;
            (holes, next) = self.withhold(from, &mut kept);
            self.punch(&holes)?;
        }
        Ok(())
    }

    /// Takes free granules out of the allocator, after skipping `kept` of them. Returns them, and where to continue.
    fn withhold(&self, from: usize, kept: &mut u64) -> (Vec<Run>, Option<usize>) {
        let state = &mut *self.state();
        let Some(growth) = state.growth.as_mut().filter(|growth| growth.can_punch) else { return (Vec::new(), None) };
        let end = state.allocator.word_count().min(from + SEARCH_GRANULES);
        let runs = state.allocator.take_free_granules(from..end, kept);
        runs.iter().for_each(|run| growth.add_hole(*run));
        (runs, (end < state.allocator.word_count()).then_some(end))
    }

    /// If the file system cannot punch, the store stops shrinking and takes its holes back.
    fn punch(&self, holes: &[Run]) -> Result<()> {
        let punched =
            holes.iter().try_for_each(|run| self.device.discard(run.first * UNIT_BYTES, run.count * UNIT_BYTES));
        let Err(error) = punched else { return Ok(()) };
        tracing::warn!(%error, "the store keeps its free space, because the file system does not punch holes");
        let hole_units = self.state().growth.as_mut().map_or(0, |growth| {
            growth.can_punch = false;
            growth.hole_units
        });
        self.reserve(hole_units, 0, Urgency::Required).map(drop)
    }
}
