//! Translates object ids at the boundary between a PG and its store.
//!
//! Logs, messages and plans use the pool's own id. The store keeps each shard of an erasure-coded pool under a pool id of
//! its own ([`types::PoolId::of_shard`]), so one OSD can hold two shards of one PG. For a replica nothing is changed.

use types::{Cursor, ObjectId, Result, ShardId, StoreOp, StoreRead, StoreReadResult, Transaction};

fn store_object(shard: ShardId, object: &mut ObjectId) {
    object.pool = object.pool.of_shard(shard);
}

/// Rewrites a transaction for the store.
pub(crate) fn store_transaction(shard: ShardId, transaction: &mut Transaction) {
    if shard == ShardId::WHOLE {
        return;
    }
    for op in &mut transaction.ops {
        match op {
            StoreOp::Clone { source, target } | StoreOp::CloneRange { source, target, .. } => {
                store_object(shard, source);
                store_object(shard, target);
            }
            StoreOp::Touch { object }
            | StoreOp::Write { object, .. }
            | StoreOp::Zero { object, .. }
            | StoreOp::Truncate { object, .. }
            | StoreOp::Remove { object }
            | StoreOp::SetXattrs { object, .. }
            | StoreOp::RemoveXattr { object, .. }
            | StoreOp::OmapSet { object, .. }
            | StoreOp::OmapRemove { object, .. }
            | StoreOp::OmapRemoveRange { object, .. }
            | StoreOp::OmapClear { object }
            | StoreOp::OmapSetHeader { object, .. } => store_object(shard, object),
        }
    }
}

/// Rewrites reads for the store. The bounds of a listing must lie within the PG's range.
pub fn store_reads(shard: ShardId, reads: &mut [StoreRead]) {
    if shard == ShardId::WHOLE {
        return;
    }
    for read in reads {
        match read {
            StoreRead::Meta { object }
            | StoreRead::Data { object, .. }
            | StoreRead::Stored { object, .. }
            | StoreRead::Unchecked { object, .. }
            | StoreRead::Extents { object, .. }
            | StoreRead::Omap { object, .. }
            | StoreRead::OmapKeys { object, .. } => store_object(shard, object),
            StoreRead::List { begin, end, .. } => {
                for cursor in [begin, end] {
                    if let Cursor::Before(object) = cursor {
                        store_object(shard, object);
                    }
                }
            }
        }
    }
}

/// Rewrites the store's listings to the pool's own id.
pub fn plain_results(shard: ShardId, results: &mut [Result<StoreReadResult>]) {
    if shard == ShardId::WHOLE {
        return;
    }
    for result in results {
        if let Ok(StoreReadResult::List { objects, next }) = result {
            let next = if let Cursor::Before(object) = next { Some(object) } else { None };
            for object in objects.iter_mut().chain(next) {
                object.pool = object.pool.split_shard().0;
            }
        }
    }
}
