//! Which blocks of the data area are used, shared, or about to be free.
//!
//! Invariants
//! 1. A block is free in the allocator only if no record that a replay could begin with refers to it.
//! 2. A block whose last reference is gone counts as *unreleased* until the trim of that record.

mod growth;

use std::collections::VecDeque;

use types::Error;

use self::growth::Growth;
pub(crate) use self::growth::{Reservation, Urgency};
use super::Durable;
use crate::disk::{
    allocation::Allocation,
    allocation_log::Unlogged,
    allocator::{Allocator, Run, runs_of},
    few::Few,
    group::Record,
    pack::Pack,
    references::References,
    shared_units::SharedUnits,
    staging::Effects,
};

/// Free blocks besides the reserve at which packs are still given up early: 4 MiB.
const MOVING_UNITS_MIN: u64 = 1024;

/// How much data is compressed, and into how much.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct PackTotals {
    /// Units of data that were put into packs.
    pub data_units: u64,
    /// Units of the device that the packs take.
    pub stored_units: u64,
}

impl PackTotals {
    pub fn add(&mut self, pack: &Pack) {
        self.data_units += pack.count as u64;
        self.stored_units += pack.stored.len() as u64;
    }

    pub fn remove(&mut self, pack: &Pack) {
        self.data_units -= pack.count as u64;
        self.stored_units -= pack.stored.len() as u64;
    }
}

/// The blocks that an applied record has freed.
#[derive(Debug)]
struct PendingFree {
    sequence: u64,
    runs: Vec<Run>,
}

pub(crate) struct Space {
    allocator: Allocator,
    shared: SharedUnits,
    /// The packs that an object refers to.
    packs: PackTotals,
    unlogged: Unlogged,
    pending_free: VecDeque<PendingFree>,
    unreleased_units: u64,
    /// The free blocks that only deletions and upkeep may use.
    reserve_units: u64,
    /// `None` for a device of a fixed size.
    growth: Option<Growth>,
    /// Whether the database's file system is nearly full, as last measured.
    is_database_full: bool,
    /// The usage, in thousandths, at which the store's user stops ordinary writes.
    full_permille: u32,
    /// Whether the device is told which blocks are free.
    discards: bool,
}

impl Space {
    pub fn new(Allocation { allocator, shared, packs }: Allocation, reserve_units: u64) -> Self {
        Self {
            allocator,
            shared,
            packs,
            unlogged: Unlogged::default(),
            pending_free: VecDeque::new(),
            unreleased_units: 0,
            reserve_units,
            growth: None,
            is_database_full: false,
            full_permille: 1000,
            discards: false,
        }
    }

    pub fn allocator(&self) -> &Allocator {
        &self.allocator
    }

    pub fn shared(&self) -> &SharedUnits {
        &self.shared
    }

    pub fn packs(&self) -> PackTotals {
        self.packs
    }

    /// The memory of the allocation map.
    pub fn memory_bytes(&self) -> usize {
        self.allocator.memory_bytes() + self.shared.memory_bytes()
    }

    pub fn free_units(&self) -> u64 {
        self.allocator.free_units()
    }

    pub fn unreleased_units(&self) -> u64 {
        self.unreleased_units
    }

    pub fn limit_reserve(&mut self, units_max: u64) {
        self.reserve_units = self.reserve_units.min(units_max);
    }

    /// Whether there is room to move `units` that could also stay where they are.
    pub fn has_room_to_move(&self, units: u64) -> bool {
        self.free_units() > 2 * self.reserve_units + MOVING_UNITS_MIN + units
    }

    /// Makes the next allocation of `count` blocks one run. Returns `false` if no such run is free.
    pub fn seek_run(&mut self, count: u64) -> bool {
        self.allocator.seek_run(count)
    }

    pub fn allocate(&mut self, count: u64, may_use_reserve: bool) -> Option<Few<Run>> {
        let reserve = if may_use_reserve { 0 } else { self.reserve_units };
        if self.free_units() < count + reserve { None } else { self.allocator.allocate(count) }
    }

    /// Frees the blocks of a transaction that was never published.
    pub fn undo_allocation(&mut self, effects: &Effects) {
        effects.allocated.iter().for_each(|run| self.allocator.free(*run));
    }

    /// The refusal of a change for which no blocks can be found.
    pub fn full_error(&self) -> Error {
        Error::full(format!(
            "the store is full: {} of its {} blocks are free, and {} of them are reserved for deletions",
            self.free_units(),
            self.allocator.unit_count(),
            self.reserve_units
        ))
    }

    /// Applies a transaction's changes of references, and lists in its record the blocks that it frees.
    pub fn publish(&mut self, record: &mut Record, effects: &Effects) {
        self.packs = effects.pack_totals(self);
        for (place, change) in &effects.references {
            let references = 1 + i64::from(self.shared.further(*place)) + change;
            assert!(references >= 0, "unit {place} has more references dropped than it had");
            match u32::try_from(references - 1) {
                Ok(further) => self.shared.set_further(*place, further),
                Err(_) => {
                    self.shared.set_further(*place, 0);
                    record.freed.push(*place);
                }
            }
        }
        self.unlogged.add(record, effects, self.packs);
        // Only a replay needs the changes that lie outside the ring.
        let outside = record.outside_runs().iter().flat_map(|run| (run.place..).take(run.crcs.len()));
        let outside: Vec<u64> = outside.collect();
        record.freed.extend(outside);
        self.unreleased_units += record.freed.len() as u64;
    }

    /// Takes the changes of references up to a record, for the allocation log, and brings `packs` to that record.
    pub fn take_unlogged(&mut self, through: u64, packs: &mut PackTotals) -> References {
        self.unlogged.take(through, packs)
    }

    pub fn note_applied(&mut self, record: &mut Durable) {
        if !record.freed.is_empty() {
            self.pending_free.push_back(PendingFree { sequence: record.sequence, runs: runs_of(&mut record.freed) });
        }
    }

    /// Keeps the free ones among these blocks from being allocated until the record `sequence` is trimmed.
    pub fn withhold_until_trimmed(&mut self, sequence: u64, mut places: Vec<u64>) {
        places.retain(|place| self.allocator.contains(*place) && self.allocator.set_used(*place));
        self.unreleased_units += places.len() as u64;
        self.pending_free.push_back(PendingFree { sequence, runs: runs_of(&mut places) });
    }

    /// Whether an applied record waits for its trim to free blocks.
    pub fn awaits_trim(&self) -> bool {
        !self.pending_free.is_empty()
    }

    /// The blocks that the next trim frees. No metadata refers to them.
    pub fn pending_runs(&self) -> impl Iterator<Item = Run> {
        self.pending_free.iter().flat_map(|freed| freed.runs.iter().copied())
    }

    /// Takes the blocks of the records before the journal's new tail. The caller passes them to [`Self::release`].
    pub fn take_trimmed(&mut self, tail_sequence: u64) -> Vec<Run> {
        let mut runs = Vec::new();
        while let Some(record) = self.pending_free.pop_front_if(|freed| freed.sequence < tail_sequence) {
            runs.extend(record.runs);
        }
        runs
    }

    pub fn release(&mut self, runs: Vec<Run>) {
        if let Some(growth) = self.growth.as_mut().filter(|_| !runs.is_empty()) {
            growth.note_freed();
        }
        for run in runs {
            self.unreleased_units -= run.count;
            self.allocator.free(run);
        }
    }

    pub fn is_database_full(&self) -> bool {
        self.is_database_full
    }

    pub fn full_permille(&self) -> u32 {
        self.full_permille
    }

    pub fn set_full_permille(&mut self, permille: u32) {
        self.full_permille = permille;
    }

    pub fn discards(&self) -> bool {
        self.discards
    }

    pub fn set_discards(&mut self, discards: bool) {
        self.discards = discards;
    }
}

/// Tests plant wrong counts, and choose where the allocator searches.
#[cfg(test)]
impl Space {
    pub fn allocator_mut(&mut self) -> &mut Allocator {
        &mut self.allocator
    }

    pub fn shared_mut(&mut self) -> &mut SharedUnits {
        &mut self.shared
    }

    pub fn reserve_units(&self) -> u64 {
        self.reserve_units
    }
}
