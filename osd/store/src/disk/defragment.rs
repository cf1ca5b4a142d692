//! Rewrites fragmented ranges that a deep scrub has just read and verified.
//!
//! An overwrite of shared data moves single blocks away. While the sharing lasts, these blocks are gathered into one run;
//! afterwards the whole range is. A rewrite is an ordinary transaction that writes the same bytes, so a crash leaves either
//! the old blocks or the new ones. It is optional: whatever is in its way cancels it, and the next scrub tries again.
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
    fragments::count_reads,
    read::units_of,
    sources::{Lending, Loaded, Sources},
    staging::UNIT_LENGTH,
    state::{Change, State},
    units::Unit,
};
use crate::object_store::UNIT_BYTES;

/// The shortest range that is rewritten by itself: 128 KiB. It bypasses the journal in every store.
const RANGE_UNITS_MIN: usize = 32;
/// All shorter ranges are gathered into one run if they add this many device reads.
const SCATTERED_READS_MIN: usize = 4;
/// A range is fragmented if it has at least this many runs, and their mean length is below [`RUN_UNITS_GOOD`].
const RUNS_MIN: usize = 3;
/// 512 KiB, so that 4 MiB take at most eight device reads.
const RUN_UNITS_GOOD: usize = 128;
/// Nothing is rewritten while this many direct runs or rewrites wait for the device. Each rewrite holds the buffer of its read.
const PENDING_MAX: usize = 16;

/// The index ranges of `units` that each rewrite puts into one run.
fn plan_rewrites(units: &[Unit], shared: &SharedUnits) -> Vec<Vec<Range<usize>>> {
    let is_plain = |unit: &Unit| !unit.is_hole() && !unit.packed;
    let mut places: Vec<_> = units.iter().map(|unit| is_plain(unit).then_some(unit.place)).collect();
    let mut rewrites = Vec::new();
    let mut short = Vec::new();
    let mut first = 0;
    for movable in units.split(|unit| !is_plain(unit) || shared.further(unit.place) > 0) {
        let range = first..first + movable.len();
        first = range.end + 1;
        let runs = movable.chunk_by(|one, next| one.place + 1 == next.place).count();
        if (1..RANGE_UNITS_MIN).contains(&range.len()) {
            short.push(range);
        } else if runs >= RUNS_MIN && runs * RUN_UNITS_GOOD > range.len() {
            rewrites.push(vec![range]);
        }
    }
    // A snapshot's own blocks still lie between the shared ones, so moving them would save nothing.
    let reads = count_reads(places.iter().copied());
    short.iter().for_each(|range| places[range.clone()].fill(None));
    if reads >= count_reads(places.into_iter()) + SCATTERED_READS_MIN {
        rewrites.push(short);
    }
    rewrites
}

impl State {
    fn may_defragment(&self) -> bool {
        self.defragments
            && self.refusal.is_none()
            && !self.closing
            && !self.database_full
            // A change that is being prepared may have loaded the object's old segments.
            && self.is_prepared()
            && self.pending_runs.len() < PENDING_MAX
            // Only a rewrite has no callback.
            && self.journal_queue.iter().filter(|record| record.done.is_none()).count() < PENDING_MAX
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
        for ranges in plan_rewrites(&found.units, &state.shared) {
            let count = ranges.iter().map(|range| range.len() as u64).sum();
            if !state.has_room_to_move(count) || !state.allocator.seek_run(count) {
                continue;
            }
            let mut rewrite = Transaction::new();
            for range in ranges {
                let offset = offset + range.start as u64 * UNIT_BYTES;
                let data = data.slice(range.start * UNIT_LENGTH..range.end * UNIT_LENGTH);
                if range.len() < RANGE_UNITS_MIN {
                    // A short write would stay in place.
                    let extent = Extent { offset, length: data.len() as u64 };
                    rewrite.push(StoreOp::Zero { object: object.clone(), extent });
                }
                rewrite.push(StoreOp::Write { object: object.clone(), offset, data });
            }
            match self.prepare(&mut state, &Change::Objects(rewrite), &loaded) {
                Ok(record) => state.journal_queue.push_back(record),
                Err(stop) => tracing::debug!(%object, ?stop, "a fragmented range is not rewritten"),
            }
        }
        self.wake_journal(state);
    }
}
