//! Recovered data takes no more space than on its source: blocks of zeroes become holes, and a block that equals the
//! same block of a neighbour is shared with that neighbour (decision 0301). The neighbours are the next older and the
//! next newer clone, and the clones that a rollback has copied from.
//!
//! Invariant: a block is shared only if the neighbour's bytes came from the device, are equal, and have not changed
//! between that read and the commit.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;
use types::{
    Cursor, Extent, GENERATION_NONE, LogVersion, ObjectId, Release, Result, StoreOp, StoreRead, StoreReadResult,
    limits, simulation::SituationBug,
};
use wire::{ChangedPart, PgBody, PushChunk};

use super::{Arrival, RecoveryHandler, overlap::base_reads, receive::split_by, union};
use crate::{
    PeerId,
    blocks::{BLOCK_BYTES, span},
    outbox::Pending,
    snapshots::before_name,
    view::View,
};

/// The blocks of a part that a neighbour already has, by offset.
pub(super) type Shared = BTreeMap<u64, ObjectId>;

/// The most blocks that are read from distant clones for one part. Of more clones than this, only the oldest and the
/// nearest are sampled.
const SAMPLE_READS_MAX: usize = 128;
/// The most blocks that are read from one distant clone. With four, the expected share of a part that is stored twice
/// stays below 9 %, however much of the part has changed since the rollback.
const SAMPLES_MAX: usize = 4;

/// The objects of the same name with which a part is compared.
#[derive(Debug, Clone)]
pub struct Relatives {
    /// The objects that are compared in full.
    neighbours: Vec<ObjectId>,
    /// The clones that become neighbours if a sample of the remaining blocks matches.
    distant: Vec<ObjectId>,
    /// The clone that the part may have as its base. Its metadata is read together with the neighbours.
    base: Option<ObjectId>,
}

impl Relatives {
    /// Chooses among `listed`, the sorted objects with the name of the part.
    fn of(part: &PushChunk, listed: &[ObjectId], base: Option<ObjectId>) -> Self {
        let complete = || listed.iter().filter(|listed| listed.generation == GENERATION_NONE);
        let mut older: Vec<&ObjectId> = complete().filter(|listed| **listed < part.object).collect();
        let mut newer = complete().filter(|listed| **listed > part.object);
        let previous = older.pop();
        let neighbours = previous.into_iter().chain(newer.next()).cloned().collect();
        // A rollback clears the overlap, so an object that overlaps the previous clone descends from it.
        let overlap = part.info.as_ref().and_then(|info| info.overlap.as_ref());
        if base.is_some() || overlap.zip(previous).is_some_and(|(overlap, previous)| overlap.clone == previous.snapshot)
        {
            return Self { neighbours, distant: Vec::new(), base };
        }
        if older.len() > SAMPLE_READS_MAX {
            older.drain(SAMPLE_READS_MAX / 2..older.len() - SAMPLE_READS_MAX / 2);
        }
        let distant = older.into_iter().rev().chain(newer).take(SAMPLE_READS_MAX).cloned().collect();
        Self { neighbours, distant, base }
    }
}

/// How a run of blocks is stored.
#[derive(PartialEq)]
enum Storage<'a> {
    Hole,
    Shared(&'a ObjectId),
    Written,
}

/// Cuts `length` bytes at `offset` at block boundaries. Gives each block's offset and its range within the bytes.
fn blocks_of(offset: u64, length: usize) -> impl Iterator<Item = (u64, Range<usize>)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let (start, offset) = (at, offset + at as u64);
        at = length.min(at + usize::try_from(BLOCK_BYTES - offset % BLOCK_BYTES).ok()?);
        (start < length).then_some((offset, start..at))
    })
}

fn is_zero(block: &[u8]) -> bool {
    *block == [0; 4096][..block.len()]
}

/// Evenly spaced blocks, with their offsets, among those of the part that would take new space.
fn sample_unshared(arrival: &Arrival, distant: &[ObjectId]) -> Vec<(u64, Bytes)> {
    let mut blocks = Vec::new();
    for (offset, data) in arrival.writes() {
        blocks.extend(blocks_of(offset, data.len()).map(|(at, range)| (at, data.slice(range))));
    }
    blocks
        .retain(|(at, block)| block.len() as u64 == BLOCK_BYTES && !arrival.shared.contains_key(at) && !is_zero(block));
    let step = blocks.len().div_ceil((SAMPLE_READS_MAX / distant.len()).min(SAMPLES_MAX)).max(1);
    blocks.into_iter().skip(step / 2).step_by(step).collect()
}

/// The changes that give `target` these bytes.
pub(super) fn plan_store(target: &ObjectId, offset: u64, data: &Bytes, shared: &Shared) -> Vec<StoreOp> {
    let mut runs: Vec<(Storage<'_>, Range<usize>)> = Vec::new();
    for (at, range) in blocks_of(offset, data.len()) {
        let storage = if is_zero(&data[range.clone()]) && !SituationBug::RecoveryFillsHoles.is_planted() {
            Storage::Hole
        } else {
            shared.get(&at).map_or(Storage::Written, Storage::Shared)
        };
        match runs.last_mut() {
            Some((last, run)) if *last == storage => run.end = range.end,
            _ => runs.push((storage, range)),
        }
    }
    let change = |(storage, run): (Storage<'_>, Range<usize>)| {
        let (object, extent) = (target.clone(), span(offset + run.start as u64, offset + run.end as u64));
        match storage {
            Storage::Hole => StoreOp::Zero { object, extent },
            Storage::Shared(source) => StoreOp::CloneRange { source: source.clone(), target: object, extent },
            Storage::Written => StoreOp::Write { object, offset: extent.offset, data: data.slice(run) },
        }
    };
    runs.into_iter().map(change).collect()
}

/// Removes the blocks of zeroes from a part whose receiver starts with holes. Returns whether it did. The last byte is
/// always sent, because it tells where the next part begins.
pub(super) fn drop_zeroes(changed: &mut ChangedPart) -> bool {
    let (Some(end), data) = (changed.extents.last().map(Extent::end), &changed.part.data) else { return false };
    let writes = split_by(&changed.extents, data.clone());
    let mut kept: Vec<(u64, &[u8])> = Vec::new();
    for (offset, data) in &writes {
        kept.extend(blocks_of(*offset, data.len()).map(|(at, range)| (at, &data[range])));
    }
    let last = kept.pop();
    kept.retain(|(_, block)| !is_zero(block));
    kept.extend(last.map(|(at, block)| if is_zero(block) { (end - 1, &block[..1]) } else { (at, block) }));
    let extents = union(kept.iter().map(|(at, block)| span(*at, at + block.len() as u64)).collect());
    let has_holes = kept.iter().map(|(_, block)| block.len()).sum::<usize>() < data.len();
    if !has_holes
        || extents.len() > limits::CHANGED_EXTENTS_PER_PART_MAX
        || SituationBug::RecoveryFillsHoles.is_planted()
    {
        return false;
    }
    changed.part.data = kept.into_iter().map(|(_, block)| block).collect::<Vec<_>>().concat().into();
    changed.extents = extents;
    true
}

/// The message for a part of a whole object. From release 4 on, a part with holes travels as the changes to an empty
/// object, whose version is zero.
pub(super) fn push_body(view: &View, part: PushChunk) -> PgBody {
    let extents = vec![Extent { offset: part.data_offset, length: part.data.len() as u64 }];
    let mut changed = ChangedPart { base: LogVersion::ZERO, extents, part };
    if changed.part.omap.is_empty() && view.map.daemons_support(Release::FOURTH) && drop_zeroes(&mut changed) {
        PgBody::PushChanges(Box::new(changed))
    } else {
        PgBody::Push(Box::new(changed.part))
    }
}

/// The writes of a part that are long enough to share a block.
fn comparable(arrival: &Arrival) -> Vec<(u64, Bytes)> {
    arrival.writes().into_iter().filter(|(_, data)| data.len() as u64 >= BLOCK_BYTES).collect()
}

impl RecoveryHandler<'_> {
    /// Stores a part, after a comparison with its neighbours if its name can have clones.
    pub(crate) fn receive(&mut self, from: PeerId, arrival: Arrival) {
        let PushChunk { object, info, data, .. } = &arrival.chunk;
        let has_snapshots = info.as_ref().is_some_and(|info| info.snapshot_context.sequence > 0);
        if has_snapshots && data.len() as u64 >= BLOCK_BYTES {
            self.list_neighbours(from, before_name(object), Box::new(arrival));
        } else {
            self.read_relatives(from, Box::new(arrival), &[]);
        }
    }

    fn list_neighbours(&mut self, from: PeerId, begin: Cursor, arrival: Box<Arrival>) {
        let end = Cursor::after(&arrival.chunk.object.head_of_name());
        let read = StoreRead::List { begin, end, objects_max: limits::SCAN_PAGE_OBJECTS };
        self.out.read(vec![read], Pending::Neighbours(from, arrival));
    }

    pub(crate) fn read_neighbours(
        &mut self,
        from: PeerId,
        arrival: Box<Arrival>,
        results: Vec<Result<StoreReadResult>>,
    ) {
        let object = &arrival.chunk.object;
        let Some(Ok(StoreReadResult::List { objects, .. })) = results.into_iter().next() else {
            tracing::warn!(pg = %self.view.pg, %object, "cannot list the clones of a recovered object");
            return self.read_relatives(from, arrival, &[]);
        };
        let last = objects.iter().rfind(|listed| listed.generation == GENERATION_NONE);
        let older = objects.iter().rfind(|listed| listed.generation == GENERATION_NONE && *listed < object);
        if let Some(older) = older
            && last.is_some_and(|last| last <= object)
            && objects.len() == limits::SCAN_PAGE_OBJECTS
            && *older != objects[0]
        {
            return self.list_neighbours(from, Cursor::Before(older.clone()), arrival);
        }
        self.read_relatives(from, arrival, &objects);
    }

    fn read_relatives(&mut self, from: PeerId, arrival: Box<Arrival>, listed: &[ObjectId]) {
        let relatives = Relatives::of(&arrival.chunk, listed, self.candidate_clone(&arrival));
        self.read_neighbour_data(from, arrival, relatives);
    }

    fn read_neighbour_data(&mut self, from: PeerId, arrival: Box<Arrival>, relatives: Relatives) {
        let mut reads = Vec::new();
        for (offset, data) in comparable(&arrival) {
            reads.extend(relatives.neighbours.iter().map(|object| read_like(object, offset, &data)));
        }
        if let Some(clone) = &relatives.base {
            reads.extend(base_reads(clone.clone(), &arrival.chunk.object));
        }
        if reads.is_empty() {
            return self.store_part(from, &arrival);
        }
        self.out.read_unchanged(reads, Pending::NeighbourData(from, arrival, relatives));
    }

    pub(crate) fn compare_neighbours(
        &mut self,
        from: PeerId,
        mut arrival: Box<Arrival>,
        relatives: Relatives,
        results: &[Result<StoreReadResult>],
    ) {
        let mut results = results.iter();
        for (offset, data) in comparable(&arrival) {
            for (neighbour, result) in relatives.neighbours.iter().zip(&mut results) {
                // A neighbour that is damaged or has changed shares nothing.
                let Ok(StoreReadResult::Data(theirs)) = result else { continue };
                for (at, range) in blocks_of(offset, data.len()) {
                    if range.len() as u64 == BLOCK_BYTES && theirs.get(range.clone()) == data.get(range) {
                        arrival.shared.entry(at).or_insert_with(|| neighbour.clone());
                    }
                }
            }
        }
        if self.local_base(&arrival.chunk, results.as_slice()).is_some_and(|base| arrival.base() == Some(base)) {
            arrival.base_clone.clone_from(&relatives.base);
        }
        if relatives.distant.is_empty() {
            return self.store_part(from, &arrival);
        }
        let mut reads = Vec::new();
        for (offset, block) in sample_unshared(&arrival, &relatives.distant) {
            reads.extend(relatives.distant.iter().map(|object| read_like(object, offset, &block)));
        }
        if reads.is_empty() {
            return self.store_part(from, &arrival);
        }
        self.out.read(reads, Pending::DistantSamples(from, arrival, relatives));
    }

    /// Makes neighbours of the distant clones that have a sampled block, and compares the part again.
    pub(crate) fn compare_samples(
        &mut self,
        from: PeerId,
        mut arrival: Box<Arrival>,
        Relatives { mut neighbours, distant, base }: Relatives,
        results: &[Result<StoreReadResult>],
    ) {
        // The neighbours may have changed while the samples were read. Those that shared nothing are not read again.
        neighbours.retain(|neighbour| arrival.shared.values().any(|source| source == neighbour));
        for ((_, block), results) in sample_unshared(&arrival, &distant).into_iter().zip(results.chunks(distant.len()))
        {
            let has_block =
                |result: &Result<_>| matches!(result, Ok(StoreReadResult::Data(theirs)) if *theirs == block);
            let holders =
                || distant.iter().zip(results).filter(|(_, result)| has_block(result)).map(|(clone, _)| clone);
            if !holders().any(|clone| neighbours.contains(clone)) {
                neighbours.extend(holders().next().cloned());
            }
        }
        arrival.shared.clear();
        self.read_neighbour_data(from, arrival, Relatives { neighbours, distant: Vec::new(), base });
    }
}

/// Reads the bytes of `object` that correspond to `data` at `offset`.
fn read_like(object: &ObjectId, offset: u64, data: &Bytes) -> StoreRead {
    StoreRead::Stored { object: object.clone(), extent: Extent { offset, length: data.len() as u64 } }
}
