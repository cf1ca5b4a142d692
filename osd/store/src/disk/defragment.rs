//! Rewrites fragmented ranges that a deep scrub has just read and verified.
//!
//! An overwrite of shared data moves single blocks away, and they stay there after the sharing has ended. A rewrite is an
//! ordinary write of the same bytes, so a crash leaves either the old blocks or the new ones. It is optional: whatever
//! is in its way cancels it, and the next scrub tries again.
//!
//! Invariants
//! 1. The object has not changed between the read and the rewrite.
//! 2. Holes, compressed data and shared blocks stay as they are, so a rewrite never adds to the used space. A write
//!    would also move a thin pack out of its segment; that needs a load, which cancels the rewrite.
//! 3. After a read has met damage, nothing is rewritten until the store is opened again.

use std::ops::Range;

use bytes::Bytes;
use types::{Extent, ObjectId, StoreOp, Transaction};

use super::{
    allocator::SharedUnits,
    engine::Engine,
    read::units_of,
    sources::{Lending, Loaded, Sources},
    staging::UNIT_LENGTH,
    state::{Change, State},
    units::Unit,
};
use crate::object_store::UNIT_BYTES;

/// The shortest range that is rewritten: 128 KiB. It bypasses the journal in every store.
const RANGE_UNITS_MIN: usize = 32;
/// A range is fragmented if it has at least this many runs, and their mean length is below [`RUN_UNITS_GOOD`].
const RUNS_MIN: usize = 3;
/// 512 KiB, so that 4 MiB take at most eight device reads.
const RUN_UNITS_GOOD: usize = 128;
/// Direct runs on their way to the device from which nothing is rewritten. Each rewrite holds the buffer of its read.
const PENDING_RUNS_MAX: usize = 16;

/// The index ranges of `units` that are worth a rewrite.
fn fragmented_ranges(units: &[Unit], shared: &SharedUnits) -> Vec<Range<usize>> {
    let may_move = |unit: &Unit| !unit.is_hole() && !unit.packed && shared.further(unit.place) == 0;
    let mut ranges = Vec::new();
    let mut first = 0;
    for range in units.split(|unit| !may_move(unit)) {
        let runs = range.chunk_by(|one, next| one.place + 1 == next.place).count();
        if range.len() >= RANGE_UNITS_MIN && runs >= RUNS_MIN && runs * RUN_UNITS_GOOD > range.len() {
            ranges.push(first..first + range.len());
        }
        first += range.len() + 1;
    }
    ranges
}

impl State {
    fn may_defragment(&self) -> bool {
        self.defragments
            && self.refusal.is_none()
            && !self.closing
            && !self.database_full
            // A change that is being prepared may have loaded the object's old segments.
            && self.is_prepared()
            && self.pending_runs.len() < PENDING_RUNS_MAX
    }
}

impl Engine {
    /// `data` are the verified bytes at `offset`, from a read that found the object's change counter at `changes`.
    pub fn defragment(&self, object: &ObjectId, changes: u64, offset: u64, data: &Bytes) {
        let unit_count = data.len() / UNIT_LENGTH;
        if unit_count < RANGE_UNITS_MIN || !offset.is_multiple_of(UNIT_BYTES) {
            return;
        }
        let mut state = self.state();
        if !state.may_defragment() || state.changes_of(object) != changes {
            return;
        }
        let loaded = Loaded::default();
        let mut sources =
            Sources { state: &mut state, keys: Some(&*self.keys), loaded: &loaded, lending: Lending::Refused };
        let extent = Extent { offset, length: unit_count as u64 * UNIT_BYTES };
        let Ok(found) = units_of(object, extent, &mut sources) else { return };
        for range in fragmented_ranges(&found.units, &state.shared) {
            let count = range.len() as u64;
            if !state.has_room_to_move(count) || !state.allocator.seek_run(count) {
                continue;
            }
            let write = StoreOp::Write {
                object: object.clone(),
                offset: offset + range.start as u64 * UNIT_BYTES,
                data: data.slice(range.start * UNIT_LENGTH..range.end * UNIT_LENGTH),
            };
            match self.prepare(&mut state, &Change::Objects(Transaction::of(vec![write])), &loaded) {
                Ok(record) => state.journal_queue.push_back(record),
                Err(stop) => tracing::debug!(%object, ?stop, "a fragmented range is not rewritten"),
            }
        }
        self.wake_journal(state);
    }
}
