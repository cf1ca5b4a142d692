//! Spreads the write-back of a slow device over the commits, so that no flush waits for thousands of seeks.
//!
//! *Pressure* is the fill of the ring, or of the memory for waiting blocks if that is fuller. A *sweep* begins at half, with
//! all waiting blocks in device order. They become due in slices as the pressure rises, and the last at seven eighths.
//!
//! Invariants
//! 1. A sweep changes only under the checkpoint gate, and no other write-back or trim runs before it has ended.
//! 2. Its blocks stay in [`State::unwritten`] until it has ended.
//!
//! A crash leaves some of the blocks written, and all of them in the journal.

use std::time::Duration;

use bytes::Bytes;
use types::Result;

use super::{
    checkpoint::{Scope, UNITS_MAX, WAITING_UNIT_BYTES},
    engine::Engine,
    staging::UNIT_LENGTH,
    state::State,
};
use crate::object_store::UNIT_BYTES;

const PRESSURE_FULL: u64 = 1 << 16;
/// The rest of the ring takes the commits that arrive while the checkpoint flushes the database.
const PRESSURE_END: u64 = PRESSURE_FULL / 8 * 7;
/// The smallest slice. A hard disk needs about 30 ms for it.
const SLICE_UNITS: usize = 16;
/// With more overdue blocks than this, commits wait for the write-back.
const OVERDUE_UNITS_MAX: usize = 256;
/// A device is slow if a small commit takes this long on average. A hard disk needs 4 ms or more.
const SLOW_COMMIT: Duration = Duration::from_millis(2);
/// The scattered writes that the journal of a slow device keeps after their write-back.
const UNTRIMMED_EXTENTS_MAX: usize = 512;

/// The write-back of the records up to `target`.
#[derive(Debug)]
pub(crate) struct Sweep {
    target: u64,
    /// The blocks that are left, in descending order.
    blocks: Vec<(u64, Bytes)>,
    total: u64,
    first_pressure: u64,
    /// The blocks from a replay. They are in no commit batch, so each takes only its own bytes.
    replayed: usize,
}

impl State {
    /// Whether a trim would save seconds of write-back after a crash.
    pub fn has_long_replay(&self) -> bool {
        self.is_slow && self.untrimmed_extents > UNTRIMMED_EXTENTS_MAX
    }
}

impl Engine {
    fn pressure(&self, state: &State) -> u64 {
        let count = state.unwritten.version_count();
        let replayed = state.sweep.as_ref().map_or(0, |sweep| sweep.replayed.min(count));
        let waiting_bytes = ((count - replayed) * WAITING_UNIT_BYTES + replayed * UNIT_LENGTH) as u64;
        let memory = waiting_bytes * PRESSURE_FULL / self.write_back_bytes.max(1) as u64;
        memory.max(state.ring_used() * PRESSURE_FULL / self.layout.ring_bytes)
    }

    fn due_units(&self, state: &State) -> usize {
        let Some(sweep) = &state.sweep else { return 0 };
        // A crash can leave the ring near the usual end, with all blocks still to be written.
        let end = match sweep.replayed {
            0 => PRESSURE_END,
            _ => PRESSURE_END.max(sweep.first_pressure.midpoint(PRESSURE_FULL)),
        };
        let room = end.saturating_sub(self.pressure(state));
        let later = (sweep.total * room).checked_div(end.saturating_sub(sweep.first_pressure)).unwrap_or(0);
        sweep.blocks.len().saturating_sub(usize::try_from(later).unwrap_or(usize::MAX))
    }

    /// Whether a sweep should begin, continue or end.
    pub fn wants_slice(&self, state: &State) -> bool {
        match &state.sweep {
            Some(sweep) => sweep.blocks.len() <= SLICE_UNITS || self.due_units(state) >= SLICE_UNITS,
            None => self.pressure(state) > PRESSURE_FULL / 2,
        }
    }

    pub fn write_back_lags(&self, state: &State) -> bool {
        self.due_units(state) > OVERDUE_UNITS_MAX
    }

    /// Runs on the journal's thread between commits. It classifies the device, and holds the next commit back while the
    /// write-back lags.
    pub fn pace_commits(&self) {
        let mut state = self.state();
        state.is_slow = self.layout.has_external_journal || state.small_commit_time >= SLOW_COMMIT;
        if self.write_back_lags(&state) {
            drop(state);
            self.step_checkpoint(Scope::Slice);
        }
    }

    /// Begins a sweep over all that is applied. The state is held for some of the blocks at a time.
    pub(super) fn begin_sweep(&self, replayed: usize) {
        let target = {
            let mut state = self.state();
            state.is_idle = false;
            state.new_units = 0;
            state.applied_through
        };
        let (mut blocks, mut next) = (Vec::new(), Some(0));
        while let Some(from) = next {
            next = self.state().unwritten.gather(from, target, &mut blocks);
        }
        blocks.sort_unstable_by_key(|(place, _)| u64::MAX - *place);
        assert!(blocks.is_sorted_by(|one, next| one.0 > next.0), "what is applied has one version of a block");
        let extents = blocks.chunk_by(|one, next| one.0 == next.0 + 1).count();
        let mut state = self.state();
        state.untrimmed_extents += extents;
        state.sweep = Some(Sweep { target, total: blocks.len() as u64, blocks, first_pressure: 0, replayed });
        let pressure = self.pressure(&state);
        state.sweep.iter_mut().for_each(|sweep| sweep.first_pressure = pressure);
    }

    /// Writes the blocks that are due, or all of them unless the scope is a slice. If that ends the sweep, returns the
    /// sequence up to which all blocks are written.
    pub(super) fn continue_sweep(&self, scope: Scope) -> Result<Option<u64>> {
        let (blocks, ended) = {
            let mut state = self.state();
            let count = if scope == Scope::Slice { self.due_units(&state).max(SLICE_UNITS) } else { usize::MAX };
            let Some(sweep) = &mut state.sweep else { return Ok(None) };
            let blocks = sweep.blocks.split_off(sweep.blocks.len().saturating_sub(count));
            (blocks, state.sweep.take_if(|sweep| sweep.blocks.is_empty()))
        };
        // The blocks are in the buffers of their commit batches, so they are aligned.
        let writes: Vec<(u64, &[u8])> =
            blocks.iter().rev().map(|(place, bytes)| (place * UNIT_BYTES, &bytes[..])).collect();
        writes.chunks(UNITS_MAX).try_for_each(|some| self.device.write_many(some))?;
        let Some(Sweep { target, .. }) = ended else { return Ok(None) };
        while self.state().unwritten.forget_some(target) {}
        Ok(Some(target))
    }
}
