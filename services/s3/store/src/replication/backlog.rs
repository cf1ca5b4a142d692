//! The work that replication has to do. A *stream* is one bucket with one destination.
//!
//! ```text
//! replication         s STREAM               Record  its lease or back-off, and its last error
//!                     w STREAM               Stream and a random number; present while it may have work
//! replication.STREAM  e TIME POSITION HASH   Entry   a version that has become pending, the oldest first
//!                     s                      Scan
//! ```
//! A writer adds entries and then sets the key `w`. The holder of the lease removes that key only if it has not changed
//! since before the holder found nothing to do.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use bytes::Bytes;
use client::{
    Error, Object, Pool, Result,
    classes::s3_index::{Tag, decode, encode},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{Configuration, short_hash, state::Progress};
use crate::{
    buckets::BucketInfo,
    indexes::unless_missing,
    objects::{Version, records::random},
    pools::{all_entries, provide_object},
    table::{Change, apply_to},
};

/// Entries that one operation adds. An operation on the reserve of a full cluster is limited in size.
const APPEND_ENTRIES: usize = 64;
const PAGE_ENTRIES: u32 = 500;
pub(super) const CONFLICTS_MAX: usize = 100;
const ENTRY: &[u8] = b"e";
const SCAN: &[u8] = b"s";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stream {
    pub bucket: String,
    pub bucket_id: Tag,
    pub destination: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub since_ms: u64,
    pub position: u64,
    pub key: String,
    pub rule: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub stream: Stream,
    /// The end of the lease, or of the pause after a failure.
    pub due_ms: u64,
    /// Random, so that no two leases are equal.
    pub nonce: u64,
    /// The next run begins after this entry, so that failing keys do not block the others.
    pub cursor: Vec<u8>,
    pub failure: Option<Failure>,
    /// [`Scan::failed`] at the end of the last run, and one more if the stream has diverged.
    pub failed: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub since_ms: u64,
    pub message: String,
    /// Whether it may end without an operator.
    pub is_transient: bool,
}

/// The pending changes of one rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lag {
    pub changes: u64,
    pub oldest_ms: u64,
}

/// The search of a bucket for versions that the backlog lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scan {
    /// Of the configuration that the scan serves.
    pub generation: u64,
    pub resync_ms: u64,
    /// Whether it reads all versions, and not only those that are marked as pending.
    pub is_full: bool,
    /// The position in the bucket's index. `None` if no scan is running.
    pub cursor: Option<Vec<u8>>,
    /// Entries were dropped during this pass, so another one follows.
    pub repeats: bool,
    /// By rule, the dropped entries that no pass has found yet.
    pub dropped: BTreeMap<String, Lag>,
    /// Versions in the phase `Failed`. Each pass counts them again.
    pub failed: u64,
}

impl Stream {
    pub fn new(bucket: &BucketInfo, destination: u64) -> Self {
        Self { bucket: bucket.name.clone(), bucket_id: bucket.id, destination }
    }

    pub(super) fn key(&self, letter: u8) -> Vec<u8> {
        [&[letter], &self.bucket_id.to_bytes()[..], &self.destination.to_be_bytes()].concat()
    }
}

impl Entry {
    /// `None` if the version is not pending, or no rule covers it.
    pub fn of(key: &str, version: &Version, progress: &Progress, rules: &Configuration) -> Option<Self> {
        let rule = rules.governing(key, version, progress.destination).filter(|_| progress.is_pending())?.id.clone();
        Some(Self { since_ms: progress.since_ms, position: version.position, key: key.to_owned(), rule })
    }

    /// The same for a repeated message and for a scan that finds the change again.
    pub fn id(&self) -> Vec<u8> {
        [ENTRY, &[self.since_ms, self.position, short_hash(&self.key)].map(u64::to_be_bytes).concat()].concat()
    }
}

/// Adds entries to the lags of their rules.
pub fn add_lags(lags: &mut BTreeMap<String, Lag>, entries: &[Entry]) {
    for entry in entries {
        let lag = lags.entry(entry.rule.clone()).or_insert(Lag { changes: 0, oldest_ms: u64::MAX });
        *lag = Lag { changes: lag.changes + 1, oldest_ms: lag.oldest_ms.min(entry.since_ms) };
    }
}

impl Scan {
    /// Begins a pass if the configuration has changed. An unfinished resync continues.
    pub fn follow(&mut self, rules: &Configuration, destination: u64) {
        if self.generation != rules.generation {
            self.resync_ms = self.resync_ms.max(rules.resync_ms);
            self.is_full = self.resync_ms > 0 || rules.rules_to(destination).any(|rule| rule.sends_existing);
            (self.generation, self.cursor, self.repeats, self.failed) = (rules.generation, Some(Vec::new()), false, 0);
        }
    }

    /// Notes a page with these entries and failed versions. `next` is `None` after the last page.
    pub fn advance(&mut self, next: Option<Vec<u8>>, entries: &[Entry], failed: u64) {
        for entry in entries {
            if let Some(lag) = self.dropped.get_mut(&entry.rule) {
                lag.changes = lag.changes.saturating_sub(1);
            }
        }
        (self.cursor, self.failed) = (next, self.failed + failed);
        if self.cursor.is_none() {
            (self.is_full, self.resync_ms) = (false, 0);
            if std::mem::take(&mut self.repeats) { self.request_pass() } else { self.dropped.clear() }
        }
    }

    fn request_pass(&mut self) {
        match self.cursor {
            Some(_) => self.repeats = true,
            None => (self.cursor, self.failed) = (Some(Vec::new()), 0),
        }
    }
}

#[derive(Debug)]
pub struct Backlogs {
    pool: Pool,
    is_woken: AtomicBool,
}

/// Empty if the object does not exist.
async fn all<T: DeserializeOwned>(object: Object, prefix: &[u8]) -> Result<Vec<T>> {
    let entries = unless_missing(all_entries(&object, prefix).await)?.unwrap_or_default();
    entries.iter().map(|(_, value)| decode(value)).collect()
}

pub(super) async fn one<T: DeserializeOwned>(object: Object, key: Vec<u8>) -> Result<Option<T>> {
    let found = unless_missing(object.omap_values([key]).await)?.unwrap_or_default();
    found.values().next().map(|value| decode(value)).transpose()
}

impl Backlogs {
    pub fn new(pool: Pool) -> Self {
        Self { pool, is_woken: AtomicBool::new(false) }
    }

    pub(super) fn streams(&self) -> Object {
        self.pool.object("replication")
    }

    pub(super) fn backlog(&self, stream: &Stream) -> Object {
        self.pool.object(format!("replication.{}.{:016x}", stream.bucket_id, stream.destination))
    }

    /// Makes a gateway look at the stream.
    pub async fn wake(&self, stream: &Stream) -> Result<()> {
        let change = Change::default().set([(stream.key(b'w'), encode(&(stream, random()?)))]).use_reserve();
        apply_to(&self.streams(), &change).await?;
        self.is_woken.store(true, Relaxed);
        Ok(())
    }

    /// Wakes the streams of all destinations that the bucket has.
    pub async fn wake_bucket(&self, bucket: &BucketInfo) -> Result<()> {
        for destination in bucket.replication()?.map(Configuration::destinations).unwrap_or_default() {
            self.wake(&Stream::new(bucket, destination)).await?;
        }
        Ok(())
    }

    /// Whether this process has woken a stream since the last call.
    pub fn take_wakeup(&self) -> bool {
        self.is_woken.swap(false, Relaxed)
    }

    /// The streams that may have work, each with the number of its last wakeup.
    pub async fn awake(&self) -> Result<Vec<(Stream, u64)>> {
        all(self.streams(), b"w").await
    }

    pub async fn wakeup(&self, stream: &Stream) -> Result<Option<u64>> {
        Ok(one::<(Stream, u64)>(self.streams(), stream.key(b'w')).await?.map(|(_, number)| number))
    }

    /// Ends the wakeup with this number, unless another one has followed.
    pub async fn rest(&self, stream: &Stream, wakeup: Option<u64>) -> Result<()> {
        let Some(wakeup) = wakeup else { return Ok(()) };
        let change = Change::default().if_equal(stream.key(b'w'), encode(&(stream, wakeup)));
        apply_to(&self.streams(), &change.remove([stream.key(b'w')]).use_reserve()).await.map(drop)
    }

    pub async fn records(&self) -> Result<Vec<Record>> {
        all(self.streams(), b"s").await
    }

    pub async fn record(&self, stream: &Stream) -> Result<Option<Record>> {
        one(self.streams(), stream.key(b's')).await
    }

    /// Replaces or removes the stream's record. Returns `false` if the record is not `old`.
    pub async fn swap(&self, stream: &Stream, old: Option<&Record>, new: Option<&Record>) -> Result<bool> {
        let key = stream.key(b's');
        let change = Change::default().if_equal(key.clone(), old.map(encode)).remove([key.clone()]);
        apply_to(&self.streams(), &change.set(new.map(|new| (key, encode(new)))).use_reserve()).await
    }

    /// The caller holds the stream's lease, or wakes the stream afterwards.
    pub async fn append(&self, stream: &Stream, entries: &[Entry]) -> Result<()> {
        for entries in entries.chunks(APPEND_ENTRIES) {
            let change = Change::default().set(entries.iter().map(|entry| (entry.id(), encode(entry))));
            apply_to(&self.backlog(stream), &change.use_reserve()).await?;
        }
        Ok(())
    }

    /// The next entries after the one with the id `after`, and whether more follow.
    pub async fn page(&self, stream: &Stream, after: &[u8]) -> Result<(Vec<Entry>, bool)> {
        let page = unless_missing(self.backlog(stream).omap_page(after, ENTRY, PAGE_ENTRIES).await)?;
        let Some(page) = page else { return Ok((Vec::new(), false)) };
        Ok((page.entries.iter().map(|(_, value)| decode(value)).collect::<Result<_>>()?, page.more))
    }

    pub async fn entries(&self, stream: &Stream) -> Result<Vec<Entry>> {
        all(self.backlog(stream), ENTRY).await
    }

    pub async fn remove(&self, stream: &Stream, entries: &[Entry]) -> Result<()> {
        let change = Change::default().remove(entries.iter().map(Entry::id)).use_reserve();
        unless_missing(apply_to(&self.backlog(stream), &change).await).map(drop)
    }

    /// Removes the backlog and the scan of a stream whose rules are gone.
    pub async fn destroy(&self, stream: &Stream) -> Result<()> {
        unless_missing(self.backlog(stream).remove().await).map(drop)
    }

    pub async fn scan(&self, stream: &Stream) -> Result<Scan> {
        Ok(one(self.backlog(stream), SCAN.to_vec()).await?.unwrap_or_default())
    }

    async fn swap_scan(&self, stream: &Stream, old: &Scan, new: &Scan, change: Change) -> Result<bool> {
        let (object, old): (_, Option<Bytes>) = (self.backlog(stream), (*old != Scan::default()).then(|| encode(old)));
        if old.is_none() {
            provide_object(&object).await?;
        }
        apply_to(&object, &change.if_equal(SCAN, old).set([(SCAN.to_vec(), encode(new))]).use_reserve()).await
    }

    /// Changes the scan atomically, and returns it. `edit` may run several times.
    pub async fn change_scan(&self, stream: &Stream, edit: impl Fn(&mut Scan)) -> Result<Scan> {
        for _ in 0..CONFLICTS_MAX {
            let old = self.scan(stream).await?;
            let mut new = old.clone();
            edit(&mut new);
            if new == old || self.swap_scan(stream, &old, &new, Change::default()).await? {
                return Ok(new);
            }
        }
        Err(Error::retry(format!("the replication scan of `{}` is being changed concurrently", stream.bucket)))
    }

    /// Replaces all entries with a scan, unless the scan has changed. `old` must have been read before `entries`.
    pub async fn overflow(&self, stream: &Stream, old: &Scan, entries: &[Entry]) -> Result<()> {
        let mut new = old.clone();
        add_lags(&mut new.dropped, entries);
        new.request_pass();
        self.swap_scan(stream, old, &new, Change::default().remove_prefix(ENTRY.to_vec())).await?;
        self.wake(stream).await
    }
}
