//! Writes journaled blocks to their locations, in sweeps. `state/write_back.rs` decides when they are due.
//!
//! A sweep changes only under the checkpoint gate, and no trim runs before it has ended. A crash leaves some of its
//! blocks written, and all of them in the journal.

use types::Result;

use super::{
    checkpoint::{Scope, UNITS_MAX},
    engine::Engine,
    state::State,
};
use crate::object_store::UNIT_BYTES;

impl Engine {
    /// Runs on the journal's thread between commits. It classifies the device, and holds the next commit back while the
    /// write-back lags.
    pub fn pace_commits(&self) {
        let mut state = self.state();
        state.pacing.classify_device(self.layout.has_external_journal);
        if state.write_back.lags(&state.journal) {
            drop(state);
            self.step_checkpoint(Scope::Slice);
        }
    }

    /// Begins a sweep over all that is applied. The state is held for some of the blocks at a time.
    pub(super) fn begin_sweep(&self, replayed: usize) {
        let target = {
            let mut state = self.state();
            state.write_back.begin_gathering();
            state.journal.applied_through()
        };
        let (mut blocks, mut next) = (Vec::new(), Some(0));
        while let Some(from) = next {
            next = self.state().write_back.gather(from, target, &mut blocks);
        }
        blocks.sort_unstable_by_key(|(place, _)| u64::MAX - *place);
        assert!(blocks.is_sorted_by(|one, next| one.0 > next.0), "what is applied has one version of a block");
        let extents = blocks.chunk_by(|one, next| one.0 == next.0 + 1).count();
        let State { write_back, journal, .. } = &mut *self.state();
        write_back.begin_sweep(target, blocks, extents, replayed, journal);
    }

    /// Writes the blocks that are due, or all of them unless the scope is a slice. If that ends the sweep, returns the
    /// sequence up to which all blocks are written.
    pub(super) fn continue_sweep(&self, scope: Scope) -> Result<Option<u64>> {
        let slice = {
            let State { write_back, journal, .. } = &mut *self.state();
            write_back.take_slice(if scope == Scope::Slice { write_back.slice_units(journal) } else { usize::MAX })
        };
        let Some((blocks, ended)) = slice else { return Ok(None) };
        // The blocks are in the buffers of their commit batches, so they are aligned.
        let writes: Vec<(u64, &[u8])> =
            blocks.iter().rev().map(|(place, bytes)| (place * UNIT_BYTES, &bytes[..])).collect();
        writes.chunks(UNITS_MAX).try_for_each(|some| self.device.write_many(some))?;
        let Some(target) = ended else { return Ok(None) };
        while self.state().write_back.forget_written(target) {}
        Ok(Some(target))
    }
}
