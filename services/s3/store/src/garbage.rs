//! The queued records of unreferenced data and of removed buckets.

use client::classes::s3_index::{Blob, Tag};
use serde::{Deserialize, Serialize};

/// How long unreferenced data stays. A download that takes longer pins its data.
pub const GRACE_MS: u64 = 300_000;

/// Unreferenced data. `pool` is `None` for the default data pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Garbage {
    /// `pin` is the tag by which a download pins the blob: its own, or that of its upload.
    Blob { pool: Option<u64>, blob: Blob, pin: Tag },
    /// All parts of an upload, or those with the given ascending numbers, and their records.
    Parts { index: String, key: String, upload: Tag, only: Option<Vec<u16>> },
    /// A blob of unknown size.
    Orphan { pool: Option<u64>, tag: Tag, pin: Tag },
    /// Since release 4: the tombstone of a replicated version, if it still has this guard.
    Tombstone { index: String, record: Vec<u8>, guard: Vec<u8> },
}

/// A task of the catalog's cleanup queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cleanup {
    /// Removes an index that no bucket has used. The data that it references is not its own.
    Destroy(String),
    /// Removes the index of a removed bucket, its uploads, and the shards that it had before its conversion.
    Purge { index: String, bucket: Tag, shards: u32 },
    /// Collects the garbage that the shards of a converted bucket list, and empties them.
    RetireShards { bucket: Tag, shards: u32 },
}

/// What a collection did.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Collected {
    /// Replaced or deleted objects and parts whose data was removed.
    pub removed: u64,
    /// Their bytes, as far as they are known.
    pub bytes: u64,
    /// Garbage that is not old enough.
    pub waiting: u64,
}
