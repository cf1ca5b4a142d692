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

use types::Result;

use super::{
    allocator::{GRANULE_UNITS, Run},
    engine::Engine,
    replay::write_both,
    state::{Reservation, State, Urgency},
    superblock::Layout,
};
use crate::object_store::UNIT_BYTES;

impl Engine {
    /// The layout with the present end of the data area.
    pub fn current_layout(&self, state: &State) -> Layout {
        self.layout.grown_to(self.layout.data_start + state.space.allocator().unit_count() * UNIT_BYTES)
    }

    /// Finds the holes of a store that was just opened, and reserves its spare.
    pub fn begin_growth(&self) -> Result<()> {
        let least = self.state().space.begin_growth(&self.layout);
        let _gate = self.checkpoint_gate.lock().expect("a panic in a step is a broken invariant");
        let mut next = Some(0);
        while let Some(from) = next {
            next = self.state().space.withhold(from, &mut 0).1;
        }
        // Before the punching, so that a store on a full file system keeps a few blocks for removals.
        self.reserve(least, 0, Urgency::Required)?;
        let lacking = self.state().space.lacking_units();
        lacking.map(|units| self.reserve(units, 0, Urgency::Spare)).transpose()?;
        let holes: Vec<Run> = self.state().space.holes().collect();
        self.punch(&holes)
    }

    /// Makes the bitmap describe the data alone, so that it can be saved. Nothing may be allocated afterwards.
    pub fn end_growth(&self) {
        let _gate = self.checkpoint_gate.lock().expect("a panic in a step is a broken invariant");
        self.state().space.end_growth();
    }

    /// Returns surplus granules to the file system, and refills the spare.
    pub fn step_resize(&self) {
        if let Err(error) = self.shrink() {
            return self.fail(&error, Vec::new());
        }
        let (lacking, free) = {
            let state = self.state();
            (state.space.lacking_units(), state.space.free_units())
        };
        if let Some(units) = lacking
            && !self.grow(units, Urgency::Spare, free)
        {
            self.state().space.note_refused_growth();
        }
    }

    /// Adds up to `units` free blocks and the advance, unless another thread has added some since the caller saw `seen`
    /// free blocks. Returns whether there are more free blocks now.
    pub fn grow(&self, units: u64, urgency: Urgency, seen: u64) -> bool {
        if !self.layout.is_growing {
            return false;
        }
        let _gate = self.checkpoint_gate.lock().expect("a panic in a step is a broken invariant");
        if self.state().space.free_units() > seen {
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
        let mut missing = (units + advance).next_multiple_of(GRANULE_UNITS);
        let available_bytes = self.device.available_bytes()?;
        if let Some(kept) = urgency.kept_bytes() {
            let room = available_bytes.saturating_sub(kept) / UNIT_BYTES;
            missing = missing.min(room - room % GRANULE_UNITS);
        }
        let end = self.current_layout(&self.state()).device_bytes / UNIT_BYTES;
        let Some(runs) = self.state().space.plan_growth(missing, urgency, end) else { return Ok(false) };
        let requested_bytes = runs.iter().map(|run| run.count * UNIT_BYTES).sum();
        let (mut reservation, mut reserved) = (Reservation { available_bytes, requested_bytes, granted_bytes: 0 }, 0);
        self.state().space.note_reservation(reservation);
        let outcome = runs.iter().try_for_each(|run| {
            self.reserve_run(*run).map(|()| {
                reserved += 1;
                reservation.granted_bytes += run.count * UNIT_BYTES;
                self.state().space.note_reservation(reservation);
            })
        });
        // A quota may refuse only the advance, which must not make the store full.
        if outcome.is_err() && advance > 0 {
            self.admit(&runs[..reserved], end)?;
            return Ok(self.reserve(units, 0, urgency)? || reserved > 0);
        }
        if !runs.is_empty()
            && self.state().space.note_limited(outcome.is_err())
            && let Err(error) = outcome
        {
            tracing::warn!(%error, "the store cannot grow");
        }
        self.admit(&runs[..reserved], end).map(|()| reserved > 0)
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
        if let Some(last) = runs.last() {
            self.device.flush()?;
            if last.first == end {
                let superblock = {
                    let state = self.state();
                    self.superblock(&state, self.layout.grown_to(last.end() * UNIT_BYTES), state.journal.tail())
                };
                write_both(&*self.device, superblock.clone())?;
                self.state().journal.note_superblocks(&superblock);
            }
        }
        self.state().space.admit(runs, end);
        Ok(())
    }

    /// Punches the free granules, except for the lowest ones, which become the spare.
    fn shrink(&self) -> Result<()> {
        let Some(mut kept) = self.state().begin_shrinking() else { return Ok(()) };
        let mut next = Some(0);
        while let Some(from) = next {
            let _gate = self.checkpoint_gate.lock().expect("a panic in a step is a broken invariant");
            self.check_open()?;
            let holes;
            (holes, next) = self.state().space.withhold(from, &mut kept);
            self.punch(&holes)?;
        }
        Ok(())
    }

    /// If the file system cannot punch, the store stops shrinking and takes its holes back.
    fn punch(&self, holes: &[Run]) -> Result<()> {
        let punched =
            holes.iter().try_for_each(|run| self.device.discard(run.first * UNIT_BYTES, run.count * UNIT_BYTES));
        let Err(error) = punched else { return Ok(()) };
        tracing::warn!(%error, "the store keeps its free space, because the file system does not punch holes");
        let hole_units = self.state().space.stop_punching();
        self.reserve(hole_units, 0, Urgency::Required).map(drop)
    }
}
