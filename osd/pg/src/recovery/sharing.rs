//! Recovered data takes no more space than on its source: blocks of zeroes become holes, and a block that equals the
//! same block of the next older or newer clone is shared with that clone (decision 0301).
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

use super::{Arrival, RecoveryHandler, union};
use crate::{
    PeerId,
    blocks::{BLOCK_BYTES, span},
    outbox::Pending,
    snapshots::before_name,
    view::View,
};

/// The blocks of a part that a neighbour already has, by offset.
pub(super) type Shared = BTreeMap<u64, ObjectId>;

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

/// The message for a part of a whole object. From release 4 on, a part with holes travels as the changes to an empty
/// object, whose version is zero. Its last byte is always sent, because it tells where the next part begins.
pub(super) fn push_body(view: &View, mut part: PushChunk) -> PgBody {
    let (offset, length) = (part.data_offset, part.data.len());
    let filled = blocks_of(offset, length).map(|(_, range)| range).filter(|range| !is_zero(&part.data[range.clone()]));
    let mut ranges: Vec<Range<usize>> = filled.collect();
    if ranges.last().map_or(0, |last| last.end) < length {
        ranges.push(length - 1..length);
    }
    let extents =
        union(ranges.iter().map(|range| span(offset + range.start as u64, offset + range.end as u64)).collect());
    let has_holes = ranges.iter().map(Range::len).sum::<usize>() < length;
    let fits = !SituationBug::RecoveryFillsHoles.is_planted()
        && part.omap.is_empty()
        && extents.len() <= limits::CHANGED_EXTENTS_PER_PART_MAX;
    if !has_holes || !fits || !view.map.daemons_support(Release::FOURTH) {
        return PgBody::Push(Box::new(part));
    }
    part.data = ranges.into_iter().map(|range| &part.data[range]).collect::<Vec<_>>().concat().into();
    PgBody::PushChanges(Box::new(ChangedPart { base: LogVersion::ZERO, extents, part }))
}

impl RecoveryHandler<'_> {
    /// Stores a part, after a comparison with its neighbours if its name can have clones.
    pub(crate) fn receive(&mut self, from: PeerId, arrival: Arrival) {
        let PushChunk { object, info, data, .. } = &arrival.chunk;
        let has_snapshots = info.as_ref().is_some_and(|info| info.snapshot_context.sequence > 0);
        if has_snapshots && data.len() as u64 >= BLOCK_BYTES {
            self.list_neighbours(from, before_name(object), Box::new(arrival));
        } else {
            self.store_part(from, &arrival);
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
            return self.store_part(from, &arrival);
        };
        let complete = || objects.iter().filter(|listed| listed.generation == GENERATION_NONE);
        let (older, newer) = (complete().rfind(|listed| *listed < object), complete().find(|listed| *listed > object));
        if let (Some(older), None) = (older, newer)
            && objects.len() == limits::SCAN_PAGE_OBJECTS
            && *older != objects[0]
        {
            return self.list_neighbours(from, Cursor::Before(older.clone()), arrival);
        }
        let neighbours: Vec<ObjectId> = older.into_iter().chain(newer).cloned().collect();
        if neighbours.is_empty() {
            return self.store_part(from, &arrival);
        }
        let mut reads = Vec::new();
        for (offset, data) in arrival.writes() {
            let extent = Extent { offset, length: data.len() as u64 };
            reads.extend(neighbours.iter().map(|object| StoreRead::Stored { object: object.clone(), extent }));
        }
        self.out.read_unchanged(reads, Pending::NeighbourData(from, arrival, neighbours));
    }

    pub(crate) fn compare_neighbours(
        &mut self,
        from: PeerId,
        mut arrival: Arrival,
        neighbours: &[ObjectId],
        results: &[Result<StoreReadResult>],
    ) {
        for ((offset, data), results) in arrival.writes().into_iter().zip(results.chunks(neighbours.len())) {
            for (neighbour, result) in neighbours.iter().zip(results) {
                // A neighbour that is damaged or has changed shares nothing.
                let Ok(StoreReadResult::Data(theirs)) = result else { continue };
                for (at, range) in blocks_of(offset, data.len()) {
                    if range.len() as u64 == BLOCK_BYTES && theirs.get(range.clone()) == data.get(range) {
                        arrival.shared.entry(at).or_insert_with(|| neighbour.clone());
                    }
                }
            }
        }
        self.store_part(from, &arrival);
    }
}
