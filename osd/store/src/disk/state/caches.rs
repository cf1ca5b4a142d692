//! What reads have found on the device and in the database, within the store's memory budget
//! (docs/internals/tuning.md#store-memory-budget).
//!
//! Invariants
//! 1. The caches have only blocks that no published record has written since they were read.
//! 2. The allocation map is charged to the caches.

use std::time::Duration;

use bytes::Bytes;
use types::{CacheCounts, ObjectId};

use super::{CHANGE_COUNTERS, counter_of};
use crate::disk::{
    cache::Cache,
    cached::MetadataCache,
    clone_cache::{CloneCache, Reader},
    group::Record,
    staging::UNIT_LENGTH,
};

/// The memory of a cached block with its entry.
const REMEMBERED_UNIT_BYTES: usize = UNIT_LENGTH + 128;

/// The sizes of the caches beside an empty allocation map.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct CacheBudget {
    metadata_bytes: usize,
    data_bytes: usize,
}

impl CacheBudget {
    /// Takes `bytes` from the read cache first. Each cache keeps a quarter. Also returns the bytes that are not covered.
    fn without(self, mut bytes: usize) -> (Self, usize) {
        let [data_bytes, metadata_bytes] = [self.data_bytes, self.metadata_bytes].map(|cache| {
            let taken = bytes.min(cache / 4 * 3);
            bytes -= taken;
            cache - taken
        });
        (Self { metadata_bytes, data_bytes }, bytes)
    }
}

pub(crate) struct Caches {
    budget: CacheBudget,
    /// Whether the log has reported that the allocation map exceeds the budget.
    has_reported_excess: bool,
    metadata: MetadataCache,
    /// Blocks by location.
    data: Cache<u64, Bytes>,
    clones: CloneCache,
    /// For the objects that share a counter, their published changes.
    changes: Box<[u64; CHANGE_COUNTERS]>,
    /// Counts the published records that may have changed a link count.
    link_changes: u64,
}

impl Caches {
    pub fn new(metadata_bytes: usize, data_bytes: usize) -> Self {
        Self {
            budget: CacheBudget { metadata_bytes, data_bytes },
            has_reported_excess: false,
            metadata: MetadataCache::new(metadata_bytes),
            data: Cache::new(data_bytes),
            clones: CloneCache::new(),
            changes: Box::new([0; CHANGE_COUNTERS]),
            link_changes: 0,
        }
    }

    /// Resizes the caches beside an allocation map of so many bytes. Logs once if the map exceeds the budget.
    pub fn fit(&mut self, map_bytes: usize) {
        let (left, excess) = self.budget.without(map_bytes);
        // The read cache lends at most half of its configured size.
        self.clones.set_bytes_max(left.data_bytes.min(self.budget.data_bytes / 2));
        self.data.set_bytes_max(left.data_bytes - self.clones.bytes());
        self.metadata.set_bytes_max(left.metadata_bytes);
        if excess > 0 && !std::mem::replace(&mut self.has_reported_excess, true) {
            tracing::warn!(
                excess_bytes = excess,
                "the allocation map does not fit the memory budget; raise osd_memory"
            );
        }
    }

    pub fn metadata(&self) -> &MetadataCache {
        &self.metadata
    }

    pub fn metadata_mut(&mut self) -> &mut MetadataCache {
        &mut self.metadata
    }

    /// Counts up when the object changes, and perhaps more often.
    pub fn changes_of(&self, object: &ObjectId) -> u64 {
        self.changes[counter_of(object)]
    }

    pub fn note_change(&mut self, object: &ObjectId) {
        self.changes[counter_of(object)] += 1;
    }

    pub fn link_changes(&self) -> u64 {
        self.link_changes
    }

    /// Drops the blocks that a record writes or frees.
    pub fn publish(&mut self, record: &Record, changes_links: bool) {
        self.link_changes += u64::from(changes_links);
        if self.data.is_empty() && self.clones.is_empty() {
            return;
        }
        let direct = record.runs.iter().flat_map(|run| (run.place..).take(run.crcs.len()));
        for place in record.units.iter().map(|unit| unit.place).chain(record.freed.iter().copied()).chain(direct) {
            self.data.remove(&place);
            self.clones.forget(place);
        }
    }

    pub fn unit(&mut self, place: u64) -> Option<Bytes> {
        self.data.find(&place).cloned()
    }

    /// A block's likely bytes, only to bring them into the CPU's cache. It does not count as a use.
    pub fn guess_unit(&self, place: u64) -> Option<&Bytes> {
        self.data.guess(&place)
    }

    /// Keeps consecutive blocks of an object, unless the object has changed since its counter was `changes`. Each block
    /// must have memory of its own, so that it does not keep a larger buffer alive.
    pub fn remember(&mut self, object: &ObjectId, changes: u64, first: u64, units: impl IntoIterator<Item = Bytes>) {
        if self.changes_of(object) == changes {
            for (place, unit) in (first..).zip(units) {
                self.data.insert(place, unit, REMEMBERED_UNIT_BYTES);
            }
        }
    }

    pub fn data_counts(&self) -> CacheCounts {
        self.data.counts()
    }

    pub fn clones(&self) -> &CloneCache {
        &self.clones
    }

    /// Like [`Self::remember`], for the next clone of an object. Returns whether the blocks were kept.
    pub fn keep_for_clones(
        &mut self,
        object: &ObjectId,
        changes: u64,
        reader: Reader,
        blocks: Vec<(u64, u32, Bytes)>,
    ) -> bool {
        let is_current = self.changes_of(object) == changes;
        if is_current {
            self.clones.keep(reader, blocks);
        }
        is_current
    }

    pub fn expire_clones(&mut self, now: Duration) {
        self.clones.expire(now);
    }

    pub fn clear_clones(&mut self) {
        self.clones.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use types::{Extent, StoreOp, StoreRead, Transaction};

    use super::*;
    use crate::disk::{
        state::Change,
        tests::{formatted, open, workload::object},
    };

    #[test]
    fn the_read_cache_shrinks_first_and_each_cache_keeps_a_quarter() {
        let budget = |metadata_bytes, data_bytes| CacheBudget { metadata_bytes, data_bytes };
        assert_eq!(budget(200, 100).without(10), (budget(200, 90), 0));
        assert_eq!(budget(200, 100).without(225), (budget(50, 25), 0));
        assert_eq!(budget(200, 100).without(226), (budget(50, 25), 1));
    }

    #[test]
    fn a_growing_allocation_map_evicts_cached_data() {
        let (device, keys) = formatted(16 << 20);
        let engine = open(&Arc::new(device), &Arc::new(keys)).unwrap();
        let commit = |op| {
            engine.submit(Change::Objects(Transaction::of(vec![op])), Box::new(Result::unwrap));
            engine.settle().unwrap();
        };
        commit(StoreOp::Write { object: object(0), offset: 0, data: vec![1; 8 << 20].into() });
        engine.read(&StoreRead::Data { object: object(0), extent: Extent { offset: 0, length: 64 << 10 } }).unwrap();
        let before = engine.state().caches.data.bytes();
        commit(StoreOp::Clone { source: object(0), target: object(1) });
        let state = engine.state();
        let map_bytes = state.space.memory_bytes();
        assert!(before + map_bytes > state.caches.budget.data_bytes);
        assert!(state.caches.data.bytes() + map_bytes <= state.caches.budget.data_bytes);
    }
}
