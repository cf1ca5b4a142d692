//! The write cache of one open image, as a pure state machine. `write_back.rs` is its shell.
//!
//! A write to an idle object is sent at once. The writes that arrive meanwhile form that object's next batch, so the
//! cache needs no timer, and batches grow with the latency of the disks. A crash loses the writes that are in the cache.
//!
//! Discards and writes with FUA are never cached. Snapshots, lock handovers and closing wait for the cache, but another
//! client's reads can lack unflushed writes. The cache is outside an NBD server's memory budget.
//!
//! Invariants
//! 1. An object has at most one batch in flight, so overlapping writes take effect in the order of their arrival.
//! 2. A write's guard is returned only when its batch has ended.
//! 3. After a failed batch, every later wait fails.

use std::{collections::BTreeMap, mem::take, ops::Range};

use bytes::Bytes;
use client::{Error, Result};

use crate::layout::{Layout, in_memory, intersect};

/// The least that a write counts toward the limit, which thereby also bounds the number of writes.
const WRITE_BYTES_MIN: u64 = 32 << 10;

/// Data for one object, at an offset of the image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Extent {
    pub offset: u64,
    pub data: Bytes,
}

impl Extent {
    pub fn range(&self) -> Range<u64> {
        self.offset..self.offset + self.data.len() as u64
    }

    fn cost(&self) -> u64 {
        WRITE_BYTES_MIN.max(self.data.len() as u64)
    }
}

/// Writes to send. The shell reports their end to [`WriteCache::complete`].
#[derive(Debug)]
pub(crate) struct Batch<G> {
    pub object: u64,
    /// The guard of one of the writes.
    pub guard: G,
    /// Oldest first.
    writes: Vec<Extent>,
}

impl<G> Batch<G> {
    /// Merges adjacent and overlapping writes. The results are disjoint, and may be sent in any order.
    pub fn extents(&self) -> Vec<Extent> {
        let mut by_offset: Vec<_> = self.writes.iter().map(Extent::range).enumerate().collect();
        by_offset.sort_unstable_by_key(|(_, range)| range.start);
        let mut runs: Vec<(Range<u64>, Vec<usize>)> = Vec::new();
        for (index, range) in by_offset {
            match runs.last_mut() {
                Some((run, indexes)) if range.start <= run.end => {
                    run.end = run.end.max(range.end);
                    indexes.push(index);
                }
                _ => runs.push((range, vec![index])),
            }
        }
        runs.into_iter().map(|(run, indexes)| self.merge(run, indexes)).collect()
    }

    fn merge(&self, run: Range<u64>, mut indexes: Vec<usize>) -> Extent {
        if let [only] = indexes[..] {
            return self.writes[only].clone();
        }
        indexes.sort_unstable();
        let mut merged = vec![0; in_memory(run.end - run.start)];
        for Extent { offset, data } in indexes.into_iter().map(|index| &self.writes[index]) {
            merged[in_memory(offset - run.start)..][..data.len()].copy_from_slice(data);
        }
        Extent { offset: run.start, data: merged.into() }
    }
}

/// Stands for the writes that the cache had taken at one instant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position(u64);

#[derive(Debug)]
struct Entry<G> {
    position: Position,
    extent: Extent,
    guard: G,
}

#[derive(Debug)]
struct Queue<G> {
    sent: Vec<Entry<G>>,
    waiting: Vec<Entry<G>>,
}

impl<G: Clone> Queue<G> {
    fn send(&mut self, object: u64) -> Option<Batch<G>> {
        if !self.sent.is_empty() {
            return None;
        }
        self.sent = take(&mut self.waiting);
        let writes = self.sent.iter().map(|entry| entry.extent.clone()).collect();
        Some(Batch { object, guard: self.sent.last()?.guard.clone(), writes })
    }
}

/// `G` is a guard: what the shell must hold until a write has ended.
#[derive(Debug)]
pub(crate) struct WriteCache<G> {
    layout: Layout,
    queues: BTreeMap<u64, Queue<G>>,
    position: Position,
    bytes: u64,
    failure: Option<Error>,
}

impl<G: Clone> WriteCache<G> {
    pub fn new(layout: Layout) -> Self {
        Self { layout, queues: BTreeMap::new(), position: Position(0), bytes: 0, failure: None }
    }

    pub fn position(&self) -> Position {
        self.position
    }

    /// Whether the newest write may be acknowledged before it has ended.
    pub fn may_acknowledge(&self, bytes_max: u64) -> bool {
        self.bytes <= bytes_max && self.failure.is_none()
    }

    pub fn write(&mut self, offset: u64, data: &Bytes, guard: &G) -> Vec<Batch<G>> {
        self.position.0 += 1;
        let (range, mut batches) = (offset..offset + data.len() as u64, Vec::new());
        for object in self.layout.objects(&range) {
            let part = self.layout.clip(object, &range);
            let data = data.slice(in_memory(part.start - offset)..in_memory(part.end - offset));
            let extent = Extent { offset: part.start, data };
            self.bytes += extent.cost();
            let queue = self.queues.entry(object).or_insert(Queue { sent: Vec::new(), waiting: Vec::new() });
            queue.waiting.push(Entry { position: self.position, extent, guard: guard.clone() });
            batches.extend(queue.send(object));
        }
        batches
    }

    /// Ends the batch of an object. Returns the guards to release, and the object's next batch.
    pub fn complete(&mut self, object: u64, outcome: Result<()>) -> (Vec<G>, Option<Batch<G>>) {
        self.failure = self.failure.take().or(outcome.err());
        let queue = self.queues.get_mut(&object).expect("an object with a batch has a queue");
        let (ended, next) = (take(&mut queue.sent), queue.send(object));
        if next.is_none() {
            self.queues.remove(&object);
        }
        self.bytes -= ended.iter().map(|entry| entry.extent.cost()).sum::<u64>();
        (ended.into_iter().map(|entry| entry.guard).collect(), next)
    }

    /// The result of a wait for the writes up to `position` that overlap `range`. `None` while it must continue.
    pub fn outcome(&self, position: Position, range: &Range<u64>) -> Option<Result<()>> {
        if let Some(failure) = &self.failure {
            return Some(Err(failure.clone()));
        }
        let queues = self.queues.range(self.layout.objects(range));
        let mut entries = queues.flat_map(|(_, queue)| queue.sent.iter().chain(&queue.waiting));
        entries
            .all(|entry| entry.position > position || intersect(&entry.extent.range(), range).is_empty())
            .then_some(Ok(()))
    }
}

#[cfg(test)]
mod tests;
