//! The store on a device: the engine with its threads.
//!
//! Owns: the threads that run the engine's steps. Does not know: how any step works.
//!
//! A crash at any point leaves what `disk/replay.rs` opens again: a prefix of the submitted transactions that
//! contains every one whose `done` was called with `Ok`. See docs/internals/store-format.md.

mod allocation;
mod allocation_log;
mod allocator;
mod backlog;
mod bitmap;
mod cache;
mod cached;
mod changes;
mod checkpoint;
mod clone_cache;
pub(crate) mod codec;
mod defragment;
mod disk_order;
mod engine;
mod external_journal;
mod few;
mod fragments;
mod fsck;
mod fullness;
mod group;
mod growth;
mod journal;
pub(crate) mod keys;
mod links;
mod lost_journal;
mod metadata;
mod object;
mod overlay;
mod pace;
mod pack;
mod pieces;
mod placement;
mod prefetch;
mod read;
mod record_summary;
mod references;
mod replacement;
mod replay;
mod ring_reader;
mod salvage;
mod shared_segments;
mod shared_units;
mod sharing;
mod sources;
mod space;
mod staging;
mod state;
mod stepped;
mod store;
mod straight;
mod superblock;
mod units;
mod unwritten;
mod warm;
mod write_back;
mod xattrs;

pub use fsck::{
    FoundBytes, FsckDepth, FsckProgress, FsckReport, FsckStage, HearProgress, Problem, RepairMode, SegmentPlace,
    UnitPlace,
};
pub use salvage::Salvage;
pub(crate) use stepped::SteppedStore;
pub use store::{DiskStore, StoreInfo, StoreKind, StoreOptions};
pub use superblock::Identity;
pub(crate) use {
    group::{GroupHeader, decode_group},
    keys::{decode_header_key, decode_segment_key},
    object::{Header, Segment},
    superblock::Superblock,
};

#[cfg(test)]
mod tests;
