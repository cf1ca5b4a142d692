//! Bringing carried-out records to their end: units to their places, metadata to files, the journal's tail forward.
//!
//! The order is docs/internals/invariants.md#journal-trim: write back what the records up to the target put into the
//! journal, flush the device, flush the key-value half, and only then move the tail, in both superblocks, flushed in
//! turn. Freed units can be taken again after that, not before: until then a replay could begin with a record that
//! writes to them. In between, where that is wanted, the device is told that nobody needs them.

use types::Result;

use super::{
    allocator::Run,
    engine::Engine,
    replay::write_both,
    staging::UNIT_LENGTH,
    state::{State, Tail},
    superblock::{Layout, Superblock},
};
use crate::{key_value::KeyValueUsage, object_store::UNIT_BYTES};

/// Bytes that must be free on the database's file system for data to be taken. Compactions need space before they
/// give some back; removals and recovery go on below this.
pub(crate) const DATABASE_FREE_BYTES_MIN: u64 = KeyValueUsage::RESERVE_END_BYTES;

/// Shortest run of units that is discarded: 64 KiB. Flash is erased in larger pieces; shorter discards cost more than
/// they give.
const DISCARD_UNITS_MIN: u64 = 16;
/// Units discarded with one checkpoint: 1 GiB, so that a device that is slow at it does not hold up the journal for long.
const DISCARD_UNITS_MAX: u64 = (1 << 30) / UNIT_BYTES;

/// Units written back with one call: enough to keep a disk's queue full.
pub(super) const UNITS_MAX: usize = 256;

/// Memory that a unit takes until it is written back, at most: it lies in the buffer of its group, which has a unit of its own for
/// what is said of the others.
pub(super) const WAITING_UNIT_BYTES: usize = 2 * UNIT_LENGTH;

/// Units at new places that wait at most before they are written back, in up to 8 MiB. Others may fill the memory that they have, since
/// they are often written again and lie far apart. These gain nothing by waiting, and their memory is soon used again.
pub(crate) const NEW_UNITS_MAX: usize = 1024;

/// How far a checkpoint goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The blocks of a sweep that are due (`write_back.rs`). The last slice trims a long journal.
    Slice,
    /// Units to their places, so that their memory is free.
    WriteBack,
    /// All of it, so that the ring and freed units are free.
    Trim,
}

impl Engine {
    /// Whether the ring is half used, or units wait to be written back that take too much memory, or that nobody is likely to
    /// write again soon.
    pub fn wants_checkpoint(&self, state: &State) -> bool {
        self.checkpoint_scope(state).is_some() || state.wants_resize()
    }

    /// Wakes the checkpoint's thread when there is work for it, once.
    pub fn wake_checkpoint(&self, state: &mut State) {
        if !state.write_back.is_thread_woken() && self.wants_checkpoint(state) {
            state.write_back.set_thread_woken(true);
            self.signals.checkpoint.notify_one();
        }
    }

    /// What the checkpoint thread should do now.
    pub fn checkpoint_scope(&self, state: &State) -> Option<Scope> {
        let State { journal, write_back, space, .. } = state;
        let is_idle = write_back.is_idle();
        if state.refusal.is_some() || !journal.has_untrimmed_records() {
            None
        } else if (state.pacing.is_slow() || write_back.is_sweeping()) && !is_idle && !space.wants_release(false) {
            write_back.wants_slice(journal).then_some(Scope::Slice)
        } else if journal.is_over_half_full() || space.wants_release(is_idle) || (is_idle && state.has_long_replay()) {
            Some(Scope::Trim)
        } else if write_back.is_due() {
            Some(Scope::WriteBack)
        } else {
            None
        }
    }

    /// Does it, for all that is durable now. A failure makes the store refuse everything.
    pub fn step_checkpoint(&self, scope: Scope) {
        if scope != Scope::Slice || !self.state().write_back.is_sweeping() {
            self.step_apply();
        }
        let _gate = self.checkpoint_gate.lock().expect("a panic in a step is a broken invariant");
        if let Err(error) = self.checkpoint(scope) {
            self.fail(&error, Vec::new());
        }
    }

    fn checkpoint(&self, scope: Scope) -> Result<()> {
        self.check_open()?;
        if scope != Scope::Slice {
            self.continue_sweep(scope)?;
        }
        if !self.state().write_back.is_sweeping() {
            self.begin_sweep(0);
        }
        let Some(target) = self.continue_sweep(scope)? else { return Ok(()) };
        let trims = match scope {
            Scope::Slice => {
                let state = self.state();
                // After a crash, the journal's scattered blocks must fit the memory (`backlog.rs`).
                state.journal.is_over_half_full() || (state.has_long_replay() && !state.space.is_database_full())
            }
            Scope::WriteBack => false,
            Scope::Trim => true,
        };
        if !trims {
            return Ok(());
        }
        self.device.flush()?;
        self.merge_allocation_log()?;
        self.keys.flush()?;
        self.trim(target)?;
        let free_bytes = self.keys.usage()?.free_bytes;
        self.state().space.note_database_space(free_bytes);
        Ok(())
    }

    /// The next superblock, with this end of the data area and this tail.
    pub(super) fn superblock(&self, state: &State, layout: Layout, tail: Tail) -> Superblock {
        Superblock {
            identity: self.identity,
            layout,
            generation: self.generation,
            writes: state.journal.superblock_writes(),
            tail_position: tail.position,
            tail_sequence: tail.sequence,
            flushed_through: state.journal.durable_through(),
        }
    }

    /// Moves the ring's tail past all groups up to the target, and frees what they freed.
    fn trim(&self, target: u64) -> Result<()> {
        let superblock = {
            let state = self.state();
            self.superblock(&state, self.current_layout(&state), state.journal.tail_after(target))
        };
        // Either copy must find the journal after the freed part of the ring is overwritten.
        write_both(&*self.device, superblock.clone())?;
        let mut state = self.state();
        state.write_back.note_trimmed();
        state.journal.trim(&superblock);
        let mut freed = state.space.take_trimmed(superblock.tail_sequence);
        // Whoever takes a unit may write to it at once, so the device is told before anybody can.
        if state.space.discards() {
            drop(state);
            self.discard(&mut freed);
            state = self.state();
        }
        state.space.release(freed);
        self.wake_checkpoint(&mut state);
        Ok(())
    }

    /// Tells the device that nobody needs these units any more. Only a hint: what it does not take is kept, and used
    /// again like any other free unit.
    fn discard(&self, runs: &mut Vec<Run>) {
        runs.sort_unstable_by_key(|run| run.first);
        runs.dedup_by(|next, run| {
            let touches = run.end() == next.first;
            if touches {
                run.count += next.count;
            }
            touches
        });
        let mut left = DISCARD_UNITS_MAX;
        for run in runs.iter().filter(|run| run.count >= DISCARD_UNITS_MIN) {
            let count = run.count.min(left);
            if count == 0 {
                return;
            }
            left -= count;
            if let Err(error) = self.device.discard(run.first * UNIT_BYTES, count * UNIT_BYTES) {
                tracing::warn!(device = self.device.name(), %error, "the device rejected a discard; disabling discards");
                self.state().space.set_discards(false);
                return;
            }
        }
    }
}
