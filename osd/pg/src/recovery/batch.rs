//! Backfill copies small objects in batches. The source's disk reorders their reads, and the target commits them together.
//!
//! A batch is one work item: it needs one permit, and has at most the data of one part of a large object. Each object
//! keeps its own push.

use std::collections::BTreeSet;

use super::Push;
use crate::PgConfig;

/// A hard disk reads this many scattered objects within the default goal for client latency.
const BATCH_OBJECTS: u64 = 16;
/// No work item begins while this many objects for each allowed item are in flight. The default fills a disk's queue.
pub(super) const OBJECTS_PER_ITEM: usize = 4;

/// Whether an object of this size may be in a batch. An object without data usually has an omap of unknown size.
pub(super) fn is_small(size: u64, config: &PgConfig) -> bool {
    (1..=config.recovery_chunk_bytes / BATCH_OBJECTS).contains(&size)
}

/// The batch of one event.
pub(super) struct Batch {
    /// Differs from the numbers of the PG's other batches.
    pub number: u64,
    pub objects: u64,
}

impl Batch {
    /// Whether the batch has its permit, and room for another object.
    pub fn is_open(&self) -> bool {
        (1..BATCH_OBJECTS).contains(&self.objects)
    }
}

/// The number of work items that these pushes form.
pub(super) fn count_items<'a>(pushes: impl Iterator<Item = &'a Push>) -> usize {
    let mut batches = BTreeSet::new();
    pushes.filter(|push| push.batch.is_none_or(|batch| batches.insert(batch))).count()
}
