//! The current versions that this gateway has recently stored, read or listed, so that a change need not read its key.
//! A leaf's correction of a wrong guess arrives here too, and serves the change's next attempt (decision 0825).
//!
//! Invariants
//! 1. A record from here is only a guess. It is never shown to a client, and never causes a refusal.
//! 2. An update that is based on a guess expects that record to be the current version. Every write draws a new guard,
//!    so the update conflicts if any gateway has changed the key, or if the cluster has lost the record.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use super::{Version, records};

/// The bytes of one of the table's two generations, which is enough for about eight pages of a listing.
const GENERATION_BYTES: usize = 2 << 20;
/// What an entry costs beside its key and value.
const ENTRY_BYTES: usize = 128;

/// The key and the value of a version in the index, or `None` for an object key without versions.
type Record = Option<(Vec<u8>, Vec<u8>)>;

/// The records of all buckets, by the hash of the bucket and the object key.
#[derive(Debug, Default)]
pub(crate) struct VersionTable {
    newer: HashMap<u64, Record>,
    older: HashMap<u64, Record>,
    /// Added to `newer`, including the entries that have been removed since.
    bytes: usize,
}

impl VersionTable {
    fn insert(&mut self, hash: u64, record: Record) {
        let bytes = ENTRY_BYTES + record.as_ref().map_or(0, |(key, value)| key.capacity() + value.capacity());
        if self.bytes + bytes > GENERATION_BYTES {
            (self.older, self.bytes) = (mem::take(&mut self.newer), 0);
        }
        self.bytes += bytes;
        self.newer.insert(hash, record);
    }

    fn take(&mut self, hash: u64) -> Option<Record> {
        let older = self.older.remove(&hash);
        self.newer.remove(&hash).or(older)
    }
}

/// One bucket's part of the table.
#[derive(Debug)]
pub(crate) struct RecentVersions {
    table: Arc<Mutex<VersionTable>>,
    /// Its random key separates the buckets.
    hasher: RandomState,
}

/// The version that a change expects to be the current one, with its stored value. `None` if it expects no version.
pub(super) type Guess = Option<(Version, Vec<u8>)>;

impl RecentVersions {
    pub fn new(table: Arc<Mutex<VersionTable>>) -> Self {
        Self { table, hasher: RandomState::new() }
    }

    fn table(&self) -> MutexGuard<'_, VersionTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn remember(&self, key: &str, record: Record) {
        self.table().insert(self.hasher.hash_one(key), record);
    }

    pub(super) fn forget(&self, key: &str) {
        self.table().take(self.hasher.hash_one(key));
    }

    /// Removes and returns what is remembered of the key.
    pub(super) fn take(&self, key: &str) -> Option<Guess> {
        let Some((record, value)) = self.table().take(self.hasher.hash_one(key))? else { return Some(None) };
        let is_of_key = record.starts_with(&records::versions_prefix(key));
        // The read that replaces the guess reports a damaged record.
        let version = Version::of_record(&record, &value).ok().filter(|_| is_of_key)?;
        Some(Some((version, value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(key: &str) -> Record {
        Some((records::version_key(key, 0), Version::default().to_value().unwrap()))
    }

    #[test]
    fn the_table_keeps_the_newest_records_within_its_limit() {
        let recent = RecentVersions::new(Arc::default());
        let count = 2 * GENERATION_BYTES / ENTRY_BYTES;
        for key in (0..count).map(|number| number.to_string()) {
            recent.remember(&key, record(&key));
        }
        let kept = Vec::from_iter((0..count).filter(|number| recent.take(&number.to_string()).is_some()));
        assert!((1000..count).contains(&kept.len()), "{} records are kept", kept.len());
        assert_eq!(kept[0], count - kept.len());
    }

    #[test]
    fn buckets_do_not_share_records() {
        let table = Arc::default();
        let [one, other] = [Arc::clone(&table), table].map(RecentVersions::new);
        one.remember("key", record("key"));
        assert!(other.take("key").is_none() && one.take("key").is_some());
    }
}
