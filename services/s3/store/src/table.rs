//! A table of the meta pool: omap entries that are spread over the objects `NAME.0`, `NAME.1`, … (decision 0360).
//!
//! Owns: which object serves a partition. Does not know: what the entries mean. Until the table is converted, all
//! partitions share the *single object* `NAME`, as in earlier releases.
//!
//! ```text
//! ~state      single object    absent, `frozen` (changes wait) or `partitioned` (final)
//! ~attempt    all objects      the newest attempt to convert the table
//! ~fence      partitions       never empty; the table's user may replace it to abort changes that compare it
//! ```
//!
//! Invariants
//! 1. A change of one partition is atomic in both layouts.
//! 2. Every operation on the single object compares `~state`, so none takes effect there after the conversion.

mod conversion;
mod loss;

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use client::{Comparison, Error, ErrorKind, Object, OmapPage, OpBuilder, Pool, Result, SubOpResult};
use futures::future::{BoxFuture, try_join_all};
use telemetry::clock::boot_clock_now;

use crate::{objects::records::successor, timers::pause};

const STATE: &[u8] = b"~state";
const FROZEN: &[u8] = b"frozen";
const PARTITIONED: &[u8] = b"partitioned";
pub(crate) const FENCE: &[u8] = b"~fence";
/// A record of version 4. Programs that know no partitions fail when they read it.
pub(crate) const BARRIER: Bytes = Bytes::from_static(&[4]);

/// How long a change waits for a frozen table before it cancels the conversion.
const FROZEN_TIME_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const PAGE_ENTRIES: u32 = 1000;

pub(crate) type Entries = BTreeMap<Vec<u8>, Bytes>;
/// Entries with their partitions.
pub(crate) type Placed = Vec<(Partition, Vec<u8>, Bytes)>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Partition(pub u8);

/// The stored layout of a table.
#[derive(Debug)]
pub(crate) struct Schema {
    /// A power of two.
    pub partitions: u8,
    /// The first bytes of the keys that move to the partitions. Other keys stay in the single object.
    pub letters: &'static [u8],
    /// What the partitions store for one entry of the single object.
    pub place: fn(&[u8], &Bytes) -> Result<Placed>,
    /// Keys of the single object that hold [`BARRIER`] after the conversion.
    pub barriers: &'static [&'static [u8]],
}

impl Schema {
    pub fn partition_of(&self, name: impl AsRef<[u8]>) -> Partition {
        Partition(ring::digest::digest(&ring::digest::SHA256, name.as_ref()).as_ref()[0] % self.partitions)
    }
}

/// One atomic change of a partition. Removals precede the new entries.
#[derive(Debug, Clone, Default)]
#[must_use]
pub(crate) struct Change {
    conditions: Vec<(Vec<u8>, Comparison, Bytes)>,
    removed: Vec<Vec<u8>>,
    removed_prefix: Option<Vec<u8>>,
    stored: Entries,
    uses_reserve: bool,
}

impl Change {
    /// Requires this value. `None` requires that the key is missing.
    pub fn if_equal(mut self, key: impl Into<Vec<u8>>, value: impl Into<Option<Bytes>>) -> Self {
        self.conditions.push((key.into(), Comparison::Equal, value.into().unwrap_or_default()));
        self
    }

    pub fn if_present(mut self, key: Vec<u8>) -> Self {
        self.conditions.push((key, Comparison::NotEqual, Bytes::new()));
        self
    }

    pub fn remove(mut self, keys: impl IntoIterator<Item = Vec<u8>>) -> Self {
        self.removed.extend(keys);
        self
    }

    pub fn remove_prefix(self, prefix: Vec<u8>) -> Self {
        Self { removed_prefix: Some(prefix), ..self }
    }

    pub fn set(mut self, entries: impl IntoIterator<Item = (Vec<u8>, Bytes)>) -> Self {
        self.stored.extend(entries);
        self
    }

    /// Lets the change run on a full cluster.
    pub fn use_reserve(self) -> Self {
        Self { uses_reserve: true, ..self }
    }

    fn append_to(&self, mut operation: OpBuilder) -> OpBuilder {
        for (key, comparison, value) in self.conditions.clone() {
            operation = operation.compare_omap(key, comparison, value);
        }
        if let Some(keys) = self.removed_prefix.as_deref().map(with_prefix) {
            operation = operation.omap_remove_range(keys.start, keys.end);
        }
        if !self.removed.is_empty() {
            operation = operation.omap_remove(self.removed.clone());
        }
        let (mut batch, mut bytes) = (Entries::new(), 0);
        for (at, (key, value)) in self.stored.iter().enumerate() {
            bytes += key.len() + value.len() + types::limits::OMAP_ENTRY_FRAMING_BYTES;
            batch.insert(key.clone(), value.clone());
            if bytes >= types::limits::OMAP_BATCH_BYTES_MAX / 2 || at + 1 == self.stored.len() {
                (operation, bytes) = (operation.omap_set(std::mem::take(&mut batch)), 0);
            }
        }
        if self.uses_reserve { operation.use_reserve().full_try() } else { operation.full_try() }
    }
}

/// The keys that begin with `prefix`, whose last byte is not ff.
pub(crate) fn with_prefix(prefix: &[u8]) -> Range<Vec<u8>> {
    let (last, start) = prefix.split_last().expect("a prefix has at least its letter");
    prefix.to_vec()..[start, &[last + 1]].concat()
}

/// Adds the sub-operations that follow the check of the layout.
type Build<'a> = &'a (dyn Fn(OpBuilder) -> OpBuilder + Sync);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Access {
    Read,
    Write,
}

#[derive(Debug, Clone)]
pub(crate) struct Table {
    name: &'static str,
    pub schema: &'static Schema,
    pub single: Object,
    is_partitioned: Arc<AtomicBool>,
}

impl Table {
    pub fn new(pool: &Pool, name: &'static str, schema: &'static Schema) -> Self {
        Self { name, schema, single: pool.object(name), is_partitioned: Arc::default() }
    }

    /// If this is false, all reads that have ended were served by the single object.
    pub fn is_partitioned(&self) -> bool {
        self.is_partitioned.load(Ordering::Acquire)
    }

    pub fn partitions(&self) -> impl Iterator<Item = Partition> + use<> {
        (0..self.schema.partitions).map(Partition)
    }

    fn object(&self, partition: Partition) -> Object {
        self.single.pool().object(format!("{}.{}", self.name, partition.0))
    }

    /// Reads whether the table has been converted.
    pub async fn refresh(&self) -> Result<bool> {
        if !self.is_partitioned() {
            self.provide_single().await?;
            let state = self.single.omap_values([STATE]).await?.remove(STATE);
            self.is_partitioned.fetch_or(state.as_deref() == Some(PARTITIONED), Ordering::AcqRel);
        }
        Ok(self.is_partitioned())
    }

    async fn thaw(&self) -> Result<()> {
        let thaw = Change::default().if_equal(STATE, Bytes::from(FROZEN)).remove([STATE.to_vec()]);
        apply_to(&self.single, &thaw).await.map(drop)
    }

    /// Returns the pages that the operation has read, or `None` if one of its comparisons failed.
    fn operate<'a>(
        &'a self,
        partition: Partition,
        access: Access,
        build: Build<'a>,
    ) -> BoxFuture<'a, Result<Option<Vec<OmapPage>>>> {
        Box::pin(async move {
            let deadline = boot_clock_now() + FROZEN_TIME_MAX;
            loop {
                let (is_partitioned, new) = (self.is_partitioned(), OpBuilder::new());
                let (object, guard) = match access {
                    _ if is_partitioned => (self.object(partition), new.assert_exists()),
                    Access::Read => (self.single.clone(), new.compare_omap(STATE, Comparison::NotEqual, PARTITIONED)),
                    Access::Write => (self.single.clone(), new.compare_omap(STATE, Comparison::Equal, Bytes::new())),
                };
                let failure = match object.operate(build(guard)).await {
                    Ok(reply) => {
                        let page = |result| if let SubOpResult::Omap(page) = result { Some(page) } else { None };
                        return Ok(Some(reply.results.into_iter().filter_map(page).collect()));
                    }
                    Err(failure) => failure,
                };
                // A missing pool has an error code.
                let is_missing = failure.error.kind == ErrorKind::NotFound && failure.error.code().is_none();
                match (failure.error.kind, failure.step) {
                    _ if is_missing && is_partitioned => {
                        let name = format!("{}.{}", self.name, partition.0);
                        return Err(Error::damaged(format!(
                            "the object `{name}` of the S3 meta pool is missing; run `ika s3 repair`"
                        )));
                    }
                    _ if is_missing => self.provide_single().await?,
                    (ErrorKind::Exists, Some(0)) => {
                        if self.refresh().await? {
                            continue;
                        }
                        if boot_clock_now() >= deadline {
                            self.thaw().await?;
                        }
                        pause(POLL_INTERVAL).await;
                    }
                    (ErrorKind::Exists, Some(_)) => return Ok(None),
                    _ => return Err(failure.error),
                }
            }
        })
    }

    /// Returns whether the conditions held.
    pub async fn apply(&self, partition: Partition, change: Change) -> Result<bool> {
        Ok(self.operate(partition, Access::Write, &|guard| change.append_to(guard)).await?.is_some())
    }

    /// Runs `N` omap reads atomically.
    pub async fn read<const N: usize>(&self, partition: Partition, build: Build<'_>) -> Result<[OmapPage; N]> {
        let pages = self.operate(partition, Access::Read, build).await?.and_then(|pages| pages.try_into().ok());
        pages.ok_or_else(|| Error::internal("the OSD's reply does not match the request"))
    }

    pub fn values(&self, partition: Partition, mut keys: Vec<Vec<u8>>) -> BoxFuture<'_, Result<Entries>> {
        Box::pin(async move {
            let mut found = Entries::new();
            keys.sort_unstable();
            while !keys.is_empty() {
                let batch = &keys[..keys.len().min(PAGE_ENTRIES as usize)];
                let [page] = self.read(partition, &|guard| guard.omap_get_keys(batch.to_vec())).await?;
                let last = page.entries.last().filter(|_| page.more);
                let done = last.map_or(batch.len(), |(last, _)| batch.partition_point(|key| key <= last));
                keys.drain(..done);
                found.extend(page.entries);
            }
            Ok(found)
        })
    }

    pub async fn value(&self, partition: Partition, key: Vec<u8>) -> Result<Option<Bytes>> {
        Ok(self.values(partition, vec![key]).await?.into_values().next())
    }

    /// The first `limit` entries in a range. The single object also returns those of other partitions.
    pub fn scan(&self, partition: Partition, mut keys: Range<Vec<u8>>, limit: usize) -> BoxFuture<'_, Result<Entries>> {
        Box::pin(async move {
            let mut found = Entries::new();
            while found.len() < limit && !keys.is_empty() {
                let count = u32::try_from(limit - found.len()).unwrap_or(u32::MAX).min(PAGE_ENTRIES);
                let build = |guard: OpBuilder| guard.omap_get_range(keys.start.clone(), keys.end.clone(), count);
                let [page] = self.read(partition, &build).await?;
                let last = page.entries.last().filter(|_| page.more);
                keys.start = last.map_or_else(|| keys.end.clone(), |(last, _)| successor(last));
                found.extend(page.entries);
            }
            Ok(found)
        })
    }

    /// The first `limit` entries in a range, from all partitions.
    pub fn scan_all(&self, keys: Range<Vec<u8>>, limit: usize) -> BoxFuture<'_, Result<Entries>> {
        Box::pin(async move {
            if !self.is_partitioned() {
                let found = self.scan(Partition(0), keys.clone(), limit).await?;
                if !self.is_partitioned() {
                    return Ok(found);
                }
            }
            let scans = self.partitions().map(|partition| self.scan(partition, keys.clone(), limit));
            let mut found = gather(scans.collect()).await?;
            while found.len() > limit {
                found.pop_last();
            }
            Ok(found)
        })
    }
}

/// Runs reads in parallel and merges their results.
pub(crate) async fn gather(reads: Vec<BoxFuture<'_, Result<Entries>>>) -> Result<Entries> {
    let mut all = Entries::new();
    for found in try_join_all(reads).await? {
        all.extend(found);
    }
    Ok(all)
}

/// Changes an object regardless of the table's layout. Returns whether the conditions held.
pub(crate) async fn apply_to(object: &Object, change: &Change) -> Result<bool> {
    match object.operate(change.append_to(OpBuilder::new())).await {
        Ok(_) => Ok(true),
        Err(failure) if failure.error.kind == ErrorKind::Exists => Ok(false),
        Err(failure) => Err(failure.error),
    }
}

/// The name that follows a key's letter, up to a zero byte.
pub(crate) fn name_in(key: &[u8]) -> &[u8] {
    key[1..].split(|byte| *byte == 0).next().unwrap_or_default()
}
