//! The current versions that this gateway has recently stored, read or listed, so that a change need not read its key.
//!
//! Invariants
//! 1. A record from here is only a guess. It is never shown to a client, and never causes a refusal.
//! 2. An update that is based on a guess expects that record to be the current version. Every write draws a new guard,
//!    so the update conflicts if any gateway has changed the key, or if the cluster has lost the record.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    mem,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU8, Ordering::Relaxed},
    },
};

use super::{Version, records};

/// The bytes of one of the table's two generations, which is enough for about eight pages of a listing.
const GENERATION_BYTES: usize = 2 << 20;
/// What an entry costs beside its key and value.
const ENTRY_BYTES: usize = 128;
/// After a wrong guess, so many remembered versions in a row must have proved right before the next guess. A right
/// guess saves one round trip and a wrong one costs two, so gateways that take turns at the same keys must not guess.
const CONFIRMATIONS_MIN: u8 = 4;

/// The key and the value of a version in the index.
type Record = (Vec<u8>, Vec<u8>);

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
        let bytes = ENTRY_BYTES + record.0.capacity() + record.1.capacity();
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
    missing_confirmations: AtomicU8,
}

/// The version that a change expects to be the current one.
pub(super) struct Guess {
    pub version: Version,
    pub value: Vec<u8>,
}

impl RecentVersions {
    pub fn new(table: Arc<Mutex<VersionTable>>) -> Self {
        Self { table, hasher: RandomState::new(), missing_confirmations: AtomicU8::new(0) }
    }

    fn table(&self) -> MutexGuard<'_, VersionTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn remember(&self, key: &str, record: Record) {
        self.table().insert(self.hasher.hash_one(key), record);
    }

    pub(super) fn forget(&self, key: &str) {
        self.table().take(self.hasher.hash_one(key));
    }

    /// Removes and returns the remembered version. The caller reports with [`Self::note_outcome`] whether it was right.
    pub(super) fn take(&self, key: &str) -> Option<Guess> {
        let (record, value) = self.table().take(self.hasher.hash_one(key))?;
        let is_of_key = record.starts_with(&records::versions_prefix(key));
        // The read that replaces the guess reports a damaged record.
        let version = Version::of_record(&record, &value).ok().filter(|_| is_of_key)?;
        Some(Guess { version, value })
    }

    /// Whether a change should rely on a remembered version, or only compare it with the one that it reads.
    pub(super) fn is_reliable(&self) -> bool {
        self.missing_confirmations.load(Relaxed) == 0
    }

    pub(super) fn note_outcome(&self, was_right: bool) {
        let next = |missing: u8| if was_right { missing.saturating_sub(1) } else { CONFIRMATIONS_MIN };
        self.missing_confirmations.update(Relaxed, Relaxed, next);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(key: &str) -> Record {
        (records::version_key(key, 0), Version::default().to_value().unwrap())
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
