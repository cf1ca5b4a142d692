//! The erasure backend: what a PG does differently when each member stores one shard
//! (docs/internals/erasure-coding.md).
//!
//! ```text
//! gather   which shard ranges to request from which peers, until the wanted bytes can be decoded
//! load     the primary's reads: for clients, for partial writes and for recovery
//! direct   a shard's replies to clients that read it directly
//! write    one planned transaction becomes one transaction per shard
//! inverse  the transaction that reverses a shard's write
//! undo     the inverse transactions that a shard keeps, and rollback in peering
//! ```
//! Invariants
//! 1. A shard's object has the logical size, the attributes and the version of the whole object. Its bytes are at the
//!    start, and the rest is a hole.
//! 2. A version determines the content of every shard. All bytes that are decoded together are of one version.
//! 3. A shard can reverse every entry that it applied and that is newer than its commit floor.

mod direct;
mod gather;
mod inverse;
mod load;

mod undo;
mod write;

use osd_erasure::Layout;
use types::LogVersion;

pub(crate) use self::{
    direct::{DirectServer, ShardRequest, is_stale_read_planted},
    load::{Loads, Waiter},
    undo::UndoLog,
    write::{Change, OldContent, ShardWrite},
};
use crate::{metadata::Metadata, outbox::Outbox, peer::Peers, view::View};

/// The state of the erasure backend.
#[derive(Debug)]
pub(crate) struct Erasure {
    layout: Layout,
    undo: UndoLog,
    loads: Loads,

    counters: ShardCounters,
}

impl Erasure {
    pub fn new(layout: Layout) -> Self {
        Self { layout, undo: UndoLog::default(), loads: Loads::default(), counters: ShardCounters::default() }
    }

    pub fn layout(&self) -> Layout {
        self.layout
    }

    pub fn counters(&self) -> ShardCounters {
        self.counters
    }

    pub fn counters_mut(&mut self) -> &mut ShardCounters {
        &mut self.counters
    }

    pub fn undo(&self) -> &UndoLog {
        &self.undo
    }

    pub fn undo_mut(&mut self) -> &mut UndoLog {
        &mut self.undo
    }

    /// The transaction of each shard, by position.
    pub fn encode(&mut self, change: &Change<'_>) -> Vec<ShardWrite> {
        let writes = change.encode();
        self.counters.note_writes(&writes);
        writes
    }

    pub fn end_interval(&mut self) {
        self.loads.clear();
    }
}

/// Whether the shard at this position stores omaps. Any k positions include one that does.
pub(crate) fn holds_omap(layout: Layout, position: usize) -> bool {
    position <= layout.parity_shards()
}

/// The work of an erasure-coded PG's member since its OSD started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ShardCounters {
    /// Ranges that the primary requested from shards, its own included.
    pub shard_reads: u64,
    /// Bytes in those ranges.
    pub shard_read_bytes: u64,
    /// Reads that had to decode.
    pub decoded_reads: u64,
    /// Reads that the primary referred to the shards.
    pub direct_reads: u64,
    /// Bytes in those reads.
    pub direct_read_bytes: u64,
    /// Referred reads that their clients repeated through the primary.
    pub direct_read_fallbacks: u64,
    /// Transactions with object data that the primary planned, one per shard.
    pub shard_writes: u64,
    /// Bytes of object data in those transactions.
    pub shard_write_bytes: u64,
    /// Log entries that this shard reversed in peering.
    pub rolled_back_entries: u64,
}

impl ShardCounters {
    pub(crate) fn note_writes(&mut self, writes: &[ShardWrite]) {
        for bytes in writes.iter().map(|write| write.transaction.data_bytes()).filter(|bytes| *bytes > 0) {
            self.shard_writes += 1;
            self.shard_write_bytes += bytes as u64;
        }
    }
}

/// Reads from shards, with the context that they need. Results return as follow-ups.
pub(crate) struct ErasureHandler<'a> {
    pub erasure: &'a mut Erasure,
    pub view: &'a View,
    pub meta: &'a Metadata,
    pub peers: &'a Peers,
    /// Every member has committed the log up to this version.
    pub committed_to: LogVersion,
    pub out: &'a mut Outbox,
}

#[cfg(test)]
mod tests;
