//! Rewrites fragmented ranges that a deep scrub or a client has just read.
//!
//! An overwrite of shared data moves single blocks away. A rewrite gives the head's blocks one run again, and the clones that
//! share them follow (decision 0614). It is one journal record, so a crash leaves either the old blocks or the new ones. It
//! is optional: whatever is in its way cancels it, and the next read tries again.
//!
//! Invariants
//! 1. The object has not changed between the read and the rewrite, and each block keeps its checksum.
//! 2. Holes and compressed data stay as they are. A block moves only with all its references, so a rewrite never adds to
//!    the used space.
//! 3. After a read has met damage, nothing is rewritten until the store is opened again.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use types::{Cursor, Error, Extent, ObjectId, Result, SnapshotId, StoreRead, StoreReadResult};

use super::{
    engine::Engine,
    fragments::count_reads,
    object::SEGMENT_UNITS,
    pieces::Piece,
    placement::{allocate, position, spread},
    read::units_of,
    sources::{Lending, Sources, Stop},
    staging::{StagedObject, Staging, UNIT_LENGTH},
    state::State,
    units::Unit,
};
use crate::{key_value::ReadTier, object_store::UNIT_BYTES};

/// The shortest range that is rewritten by itself: 128 KiB.
const RANGE_UNITS_MIN: usize = 32;
/// All shorter ranges are gathered into one run if they add this many device reads.
const SCATTERED_READS_MIN: usize = 4;
/// A range is fragmented if it has at least this many runs, and their mean length is below [`RUN_UNITS_GOOD`].
const RUNS_MIN: usize = 3;
/// 512 KiB, so that 4 MiB take at most eight device reads.
const RUN_UNITS_GOOD: usize = 128;
/// The device reads that a client's read may take on a slow device. A rewrite of 4 MiB costs about as much as four.
const SLOW_CLIENT_READS_MAX: usize = 8;
/// The limit on flash, whose reads run concurrently and whose writes wear it.
const CLIENT_READS_MAX: usize = 32;
/// While space or shared blocks prevent rewrites, only one of this many fragmented reads of clients attempts one.
const PAUSE_READS: u32 = 16;
/// Nothing is rewritten while this many direct runs or rewrites wait for the device. Each rewrite holds the buffer of its read.
const PENDING_MAX: usize = 16;
/// The blocks of all objects that one transaction remaps, which bounds its hold of the state's lock.
const REMAPPED_UNITS_MAX: usize = 32 << 10;
/// The shared blocks of an object with more clones stay where they are.
const CLONES_MAX: usize = 1024;

fn is_plain(unit: &Unit) -> bool {
    !unit.is_hole() && !unit.packed && !unit.damaged
}

fn is_fragmented(runs: usize, units: usize) -> bool {
    runs >= RUNS_MIN && runs * RUN_UNITS_GOOD > units
}

/// The index ranges of `units` that each rewrite puts into one run.
fn plan_rewrites(units: &[Unit], is_pinned: impl Fn(usize) -> bool) -> Vec<Vec<Range<usize>>> {
    let mut places: Vec<_> = units.iter().map(|unit| is_plain(unit).then_some(unit.place)).collect();
    let mut rewrites = Vec::new();
    let mut short = Vec::new();
    let mut first = 0;
    let unpinned: Vec<_> = (0..units.len()).map(|index| places[index].filter(|_| !is_pinned(index))).collect();
    for movable in unpinned.split(Option::is_none) {
        let range = first..first + movable.len();
        first = range.end + 1;
        let runs = movable.chunk_by(|one, next| one.map(|place| place + 1) == *next).count();
        if (1..RANGE_UNITS_MIN).contains(&range.len()) {
            short.push(range);
        } else if is_fragmented(runs, range.len()) {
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

/// Which reads rewrite the fragmented ranges that they find.
#[derive(Debug, Default)]
pub(crate) struct Defragmentation {
    /// Whether a read of stored bytes does, such as that of a deep scrub. Without it, no read does.
    pub is_enabled: bool,
    pub is_for_clients: bool,
    /// The fragmented reads of clients that are still to be skipped after a rewrite that could move nothing.
    pub pause: u32,
}

impl State {
    fn may_defragment(&self) -> bool {
        self.defragmentation.is_enabled
            && self.refusal_of_changes().is_none()
            && !self.space.is_database_full()
            // A change that is being prepared may have loaded the object's old segments.
            && self.intake.is_prepared()
            && self.write_back.pending_run_count() < PENDING_MAX
            // Only a rewrite has no callback.
            && self.journal.queued().iter().filter(|record| record.done.is_none()).count() < PENDING_MAX
    }
}

impl StagedObject {
    /// The block with this number, whose segment is staged if it exists.
    fn unit(&self, number: u64) -> Unit {
        let (segment, index) = position(number);
        self.segments.get(&segment).map_or(Unit::HOLE, |staged| staged.mapping.unit(index))
    }
}

impl Staging {
    /// Stages the segments of distinct objects over these blocks, or names all that is missing.
    fn stage_family(&mut self, family: &[ObjectId], data: &Piece, sources: &mut Sources<'_>) -> Result<(), Stop> {
        let indices = position(data.first).0..=position(data.end() - 1).0;
        let mut missing = Vec::new();
        for id in family {
            let staged = StagedObject::load(id, sources).and_then(|mut object| {
                object.stage_segments_among(indices.clone(), sources, &mut self.effects).map(|()| object)
            });
            match staged {
                Ok(object) => self.objects.push(object),
                Err(Stop::Missing(needs)) => missing.extend(needs),
                Err(stop) => return Err(stop),
            }
        }
        self.effects.has_cloned = true;
        if missing.is_empty() { Ok(()) } else { Err(Stop::Missing(missing)) }
    }

    /// Moves the fragmented blocks among `data`, which belongs to the first staged object.
    fn rewrite(&mut self, data: &Piece, sources: &mut Sources<'_>) -> Result<(), Stop> {
        let units: Vec<Unit> = (data.first..data.end()).map(|number| self.objects[0].unit(number)).collect();
        let is_pinned = |index: usize| {
            let unit = units[index];
            let holders = self.objects.iter().filter(|object| object.unit(data.first + index as u64) == unit).count();
            let change = self.effects.references.get(&unit.place).copied().unwrap_or(0);
            usize::try_from(1 + i64::from(sources.state.space.shared().further(unit.place)) + change) != Ok(holders)
        };
        for ranges in plan_rewrites(&units, is_pinned) {
            let moved: Vec<usize> = ranges.into_iter().flatten().collect();
            let count = moved.len() as u64;
            if !sources.state.space.has_room_to_move(count) || !sources.state.space.seek_run(count) {
                continue;
            }
            let rows = moved.chunk_by(|one, next| one + 1 == *next).flat_map(|row| row.chunks(SEGMENT_UNITS));
            let bytes_of = |row: &[usize]| data.bytes.slice(row[0] * UNIT_LENGTH..(row[0] + row.len()) * UNIT_LENGTH);
            let mut pieces: Vec<Piece> = rows.map(|row| Piece { first: 0, bytes: bytes_of(row) }).collect();
            let runs = allocate(sources, &mut self.effects, moved.len())?;
            let runs: Vec<_> = spread(&mut pieces, &runs).collect();
            let targets = runs.iter().flat_map(|run| (run.place..).zip(&run.crcs));
            for (index, (place, crc)) in moved.into_iter().zip(targets) {
                if *crc != units[index].crc {
                    return Err(Error::damaged("a block has changed in memory since it was verified").into());
                }
                self.remap(data.first + index as u64, units[index], place);
            }
            self.effects.runs.extend(runs);
        }
        Ok(())
    }

    /// Gives a newly allocated block to all staged objects that have `old` as their block of this number.
    fn remap(&mut self, number: u64, old: Unit, place: u64) {
        let (segment, index) = position(number);
        let mut holders = 0;
        for staged in self.objects.iter_mut().filter_map(|object| object.segments.get_mut(&segment)) {
            if staged.mapping.unit(index) == old {
                self.effects.leave(Arc::make_mut(&mut staged.mapping).set(index, Unit { place, ..old }));
                staged.changed = true;
                holders += 1;
            }
        }
        // The allocation is the first reference.
        *self.effects.references.entry(place).or_default() += holders - 1;
    }
}

impl Engine {
    /// Whether a client's read of blocks at these locations should rewrite them.
    pub fn is_worth_rewriting(&self, object: &ObjectId, places: impl ExactSizeIterator<Item = Option<u64>>) -> bool {
        if object.is_clone() || places.len() < RANGE_UNITS_MIN {
            return false;
        }
        let (reads, mut state) = (count_reads(places), self.state());
        if reads <= if state.pacing.is_slow() { SLOW_CLIENT_READS_MAX } else { CLIENT_READS_MAX } {
            return false;
        }
        state.defragmentation.pause = state.defragmentation.pause.saturating_sub(1);
        state.defragmentation.is_for_clients && state.defragmentation.pause == 0
    }

    /// `data` are the verified bytes at `offset`, from a read that found the object's change counter at `changes`.
    pub fn defragment(&self, object: &ObjectId, changes: u64, offset: u64, data: &Bytes) {
        let unit_count = data.len() / UNIT_LENGTH;
        if unit_count < RANGE_UNITS_MIN || !offset.is_multiple_of(UNIT_BYTES) || !self.state().may_defragment() {
            return;
        }
        let data = Piece { first: offset / UNIT_BYTES, bytes: data.slice(..unit_count * UNIT_LENGTH) };
        if let Err(error) = self.rewrite(object, changes, data) {
            tracing::debug!(%object, %error, "a fragmented range is not rewritten");
        }
    }

    fn rewrite(&self, object: &ObjectId, mut changes: u64, mut data: Piece) -> Result<()> {
        let extent = Extent { offset: data.first * UNIT_BYTES, length: data.bytes.len() as u64 };
        let found =
            self.look_up_in(self.state(), object, ReadTier::Disk, |sources| units_of(object, extent, sources))?;
        let units = found.unwrap_or_default().units;
        if plan_rewrites(&units, |_| false).is_empty() {
            return Ok(());
        }
        let mut family = vec![object.clone()];
        let reads = count_reads(units.iter().map(|unit| is_plain(unit).then_some(unit.place)));
        if !object.is_clone() && is_fragmented(reads, units.len()) {
            family.extend(self.clones_of(object)?);
        }
        let window_units = (REMAPPED_UNITS_MAX / family.len()).next_multiple_of(RUN_UNITS_GOOD) as u64;
        while !data.bytes.is_empty() {
            let window = data.take(window_units);
            self.look_up_in(self.state(), object, ReadTier::Disk, |Sources { state, loaded, .. }| {
                // The clones have the same change counter.
                if !state.may_defragment() || state.caches.changes_of(object) != changes {
                    return Err(Error::retry("the object has changed, or the store is busy").into());
                }
                let mut staging = Staging::new(state.journal.next_sequence(), false, None);
                let mut sources = Sources { state, keys: Some(&*self.keys), loaded, lending: Lending::Refused };
                staging.stage_family(&family, &window, &mut sources)?;
                let applied = staging.rewrite(&window, &mut sources);
                if staging.effects.allocated.is_empty() {
                    sources.state.defragmentation.pause = PAUSE_READS;
                    return applied;
                }
                let record = staging.conclude(applied, &mut sources)?;
                sources.state.journal.push(record);
                sources.state.defragmentation.pause = 0;
                changes = sources.state.caches.changes_of(object);
                Ok(())
            })?;
            self.wake_journal(self.state());
        }
        Ok(())
    }

    /// Returns none if there are more than [`CLONES_MAX`].
    fn clones_of(&self, head: &ObjectId) -> Result<Vec<ObjectId>> {
        let (begin, end) = (Cursor::Before(head.at_snapshot(SnapshotId(0))), Cursor::Before(head.clone()));
        match self.read(&StoreRead::List { begin, end, objects_max: CLONES_MAX + 1 })? {
            StoreReadResult::List { objects, .. } if objects.len() <= CLONES_MAX => Ok(objects),
            _ => Ok(Vec::new()),
        }
    }
}
