//! Charges the allocation map to the caches, so that it counts toward the store's memory budget
//! (docs/internals/tuning.md#store-memory-budget).

use super::state::State;

/// The sizes of the caches beside an empty allocation map.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CacheBudget {
    pub metadata_bytes: usize,
    pub data_bytes: usize,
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

impl State {
    /// Resizes the caches. Logs once if the allocation map exceeds the budget nevertheless.
    pub fn fit_caches(&mut self) {
        let (left, excess) = self.cache_budget.without(self.allocator.memory_bytes() + self.shared.memory_bytes());
        // The read cache lends at most half of its configured size.
        self.clone_cache.set_bytes_max(left.data_bytes.min(self.cache_budget.data_bytes / 2));
        self.data.set_bytes_max(left.data_bytes - self.clone_cache.bytes());
        self.cached.set_bytes_max(left.metadata_bytes);
        if excess > 0 && !std::mem::replace(&mut self.has_reported_excess, true) {
            tracing::warn!(
                excess_bytes = excess,
                "the allocation map does not fit the memory budget; raise osd_memory"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use types::{Extent, StoreOp, StoreRead, Transaction};

    use super::{
        super::{
            state::Change,
            tests::{formatted, open, workload::object},
        },
        *,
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
        let before = engine.state().data.bytes();
        commit(StoreOp::Clone { source: object(0), target: object(1) });
        let state = engine.state();
        let map_bytes = state.allocator.memory_bytes() + state.shared.memory_bytes();
        assert!(before + map_bytes > state.cache_budget.data_bytes);
        assert!(state.data.bytes() + map_bytes <= state.cache_budget.data_bytes);
    }
}
