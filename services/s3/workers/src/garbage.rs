//! Removes data that no version references any more, and what is left of removed buckets.
//!
//! Garbage reaches the queue `garbage` through the outbox of the leaf that dropped the reference. It is due after a
//! grace period, and is postponed while a gateway reports a download of it.

use std::{
    collections::BTreeSet,
    sync::{Mutex, PoisonError},
};

use bytes::Bytes;
use client::{
    Result,
    classes::s3_index::{Data, Tag, decode, encode},
};
use futures::{StreamExt, TryStreamExt, stream};
use index::{Batch, Filter, Update};
use replies::pool::Df;
use s3_store::{
    Storage,
    garbage::{Cleanup, Collected, GRACE_MS, Garbage},
    indexes::unless_missing,
    legacy,
    objects::{
        Indexed, Part,
        records::{self, OBJECTS, PART},
    },
    queue::{LEASE_MS, Next, Queue},
};
use telemetry::Counter;

/// The grace period while space is short. A download has pinned its data after 15 s.
const SHORT_GRACE_MS: u64 = 20_000;
/// How far the readings of the cluster time on two hosts may differ.
const CLOCK_ERROR_MS: u64 = 5000;
/// Blobs that one task removes at once.
const REMOVALS_AT_ONCE: usize = 8;
/// Tasks that run at once before they are due. Their removals share the OSDs' commits.
const TASKS_AT_ONCE: usize = 8;

/// One collection.
#[derive(Debug)]
pub(crate) struct Collection<'a> {
    storage: &'a Storage,
    removed: &'a Counter,
    /// Whether data is removed even while it is being downloaded.
    is_forced: bool,
    collected: Mutex<Collected>,
}

impl<'a> Collection<'a> {
    pub fn new(storage: &'a Storage, removed: &'a Counter, is_forced: bool) -> Self {
        Self { storage, removed, is_forced, collected: Mutex::default() }
    }

    fn later(&self, payload: Bytes) -> Next {
        Next::Again { due_ms: self.storage.clock.now().confirmed_ms() + GRACE_MS, payload }
    }

    fn count(&self, removed: u64, bytes: u64) {
        let mut collected = self.collected.lock().unwrap_or_else(PoisonError::into_inner);
        (collected.removed, collected.bytes) = (collected.removed + removed, collected.bytes + bytes);
        self.removed.add(removed);
    }

    async fn pins(&self) -> Result<BTreeSet<Tag>> {
        if self.is_forced {
            return Ok(BTreeSet::new());
        }
        Ok(self.storage.intents.writers().await?.into_iter().flat_map(|writer| writer.pins).collect())
    }

    /// Runs a task of the queue `garbage`.
    pub async fn garbage(&self, payload: Bytes) -> Result<Next> {
        let pins = self.pins().await?;
        let (pinned, free): (Vec<_>, Vec<_>) =
            decode::<Vec<Garbage>>(&payload)?.into_iter().partition(|garbage| match garbage {
                Garbage::Blob { pin, .. } | Garbage::Orphan { pin, .. } | Garbage::Parts { upload: pin, .. } => {
                    pins.contains(pin)
                }
                Garbage::Tombstone { .. } => false,
            });
        let removals = stream::iter(free).map(|garbage| self.remove(garbage));
        removals.buffer_unordered(REMOVALS_AT_ONCE).try_collect::<()>().await?;
        Ok(if pinned.is_empty() { Next::Done } else { self.later(encode(&pinned)) })
    }

    async fn remove(&self, garbage: Garbage) -> Result<()> {
        let blobs = &self.storage.blobs;
        match garbage {
            Garbage::Blob { pool, blob, .. } => {
                if blobs.remove(pool, &Data::Blob(blob)).await? {
                    self.count(1, blob.size);
                }
            }
            Garbage::Orphan { pool, tag, .. } => blobs.remove_half(pool, tag).await?,
            Garbage::Tombstone { index, record, guard } => {
                if let Some(index) = unless_missing(self.storage.indexes.open(&index).await)? {
                    unless_missing(Indexed(index).remove_tombstone(record, &guard).await)?;
                }
            }
            // The purge of a removed bucket removes all parts before it destroys the index.
            Garbage::Parts { index, key, upload, only } => {
                unless_missing(self.remove_parts(&index, &key, upload, only.as_deref()).await)?;
            }
        }
        Ok(())
    }

    async fn remove_data(&self, parts: Vec<Part>) -> Result<u64> {
        let remove = |part: Part| async move {
            let existed = self.storage.blobs.remove(part.placement.pool, &part.data).await?;
            Result::<u64>::Ok(if existed { part.size } else { 0 })
        };
        let sizes: Vec<u64> = stream::iter(parts).map(remove).buffer_unordered(REMOVALS_AT_ONCE).try_collect().await?;
        Ok(sizes.iter().sum())
    }

    async fn remove_parts(&self, index: &str, key: &str, upload: Tag, only: Option<&[u16]>) -> Result<()> {
        let index = Indexed(self.storage.indexes.open(index).await?);
        let (mut after, mut bytes) = (0, 0);
        loop {
            let (mut parts, more) = index.parts_page(key, upload, after).await?;
            after = parts.last().map_or(after, |part| part.number);
            parts.retain(|part| only.is_none_or(|only| only.binary_search(&part.number).is_ok()));
            // The records go after the data, so that a repeated task finds what is left.
            for parts in parts.chunks(200) {
                bytes += self.remove_data(parts.to_vec()).await?;
                let keys = parts.iter().map(|part| records::part_key(key, upload, part.number));
                let batch = keys.fold(Batch::default(), Batch::delete);
                let _has_no_conditions = index.0.update(Update { batch, ..Update::default() }).await?;
            }
            if !more {
                self.count(u64::from(bytes > 0), bytes);
                return Ok(());
            }
        }
    }

    /// Runs a task of the catalog's cleanup queue.
    pub async fn cleanup(&self, payload: Bytes) -> Result<Next> {
        let Storage { buckets, indexes, .. } = self.storage;
        match decode(&payload)? {
            Cleanup::Destroy(index) => {
                if let Some(index) = unless_missing(indexes.open(&index).await)? {
                    index.destroy().await?;
                }
            }
            Cleanup::Purge { index, bucket, shards } => {
                if let Some(index) = unless_missing(indexes.open(&index).await)? {
                    // After an interrupted destruction, the index has no routes.
                    if unless_missing(self.purge(&Indexed(index.clone())).await)? == Some(false) {
                        return Ok(self.later(payload));
                    }
                    index.destroy().await?;
                }
                if shards > 0 {
                    let shards = buckets.shards_of(bucket, shards);
                    self.drain_shards(&shards).await?;
                    buckets.forget_shards(&shards).await?;
                }
            }
            Cleanup::RetireShards { bucket, shards } => {
                let shards = buckets.shards_of(bucket, shards);
                self.drain_shards(&shards).await?;
                shards.retire().await?;
            }
        }
        Ok(Next::Done)
    }

    async fn drain_shards(&self, shards: &legacy::shards::Shards) -> Result<()> {
        let collected = legacy::garbage::drain(shards, &self.storage.blobs).await?;
        self.count(collected.removed, collected.bytes);
        Ok(())
    }

    /// Removes the data that a sealed index references. Returns `false` if some of it is being downloaded.
    async fn purge(&self, index: &Indexed) -> Result<bool> {
        self.storage.indexes.outboxes.drain(&index.0).await?;
        let pins = self.pins().await?;
        let filter = Filter { marks: PART, value_bytes: u32::MAX, ..Filter::default() };
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            let page = index.0.search(&[OBJECTS], &from, 1000, &filter).await?;
            for (record, _) in &page.entries {
                if pins.contains(&records::tag_of(&record[..record.len().saturating_sub(2)])?) {
                    return Ok(false);
                }
            }
            let parts = page.entries.iter().map(|(_, value)| Part::of_value(value)).collect::<Result<_>>()?;
            let bytes = self.remove_data(parts).await?;
            self.count(u64::from(bytes > 0), bytes);
            next = page.next;
        }
        Ok(true)
    }

    /// Runs all tasks of a queue now, whether or not they are due.
    async fn run_all<F>(&self, queue: &Queue, handler: impl Fn(Bytes) -> Option<F>) -> Result<()>
    where
        F: Future<Output = Result<Next>>,
    {
        let (end, mut after) = (queue.now_ms() + GRACE_MS + CLOCK_ERROR_MS, Vec::new());
        loop {
            let tasks = queue.due(end, &after, 100).await?;
            let Some(last) = tasks.last() else { return Ok(()) };
            after.clone_from(&last.key);
            let mut runs = Vec::new();
            for task in tasks {
                if let Some(running) = handler(task.payload()?) {
                    runs.push(queue.run(task, |_| running));
                }
            }
            let outcomes: Vec<_> = stream::iter(runs).buffer_unordered(TASKS_AT_ONCE).collect().await;
            outcomes.into_iter().collect::<Result<()>>()?;
        }
    }

    /// Removes some garbage before it is due, if space is short. Replaced data counts toward no quota, so one user's
    /// overwrites could otherwise keep the cluster full. Returns whether there was anything to do.
    pub async fn early(&self) -> Result<bool> {
        let queue = &self.storage.garbage;
        let now = queue.now_ms();
        let last_ms = now + GRACE_MS - SHORT_GRACE_MS;
        if !queue.may_have_due(last_ms) {
            return Ok(false);
        }
        // An earlier task may be leased.
        let after = queue.position(now + LEASE_MS + CLOCK_ERROR_MS);
        let tasks = queue.due(last_ms, &after, TASKS_AT_ONCE).await?;
        if tasks.is_empty() || !self.is_space_short().await? {
            return Ok(false);
        }
        let runs = tasks.into_iter().map(|task| queue.run(task, |payload| self.garbage(payload)));
        futures::future::join_all(runs).await.into_iter().collect::<Result<()>>().map(|()| true)
    }

    /// Whether a pool of S3 has used 80 % of its space or quota. A gateway's key may run `df`, but not `health`.
    async fn is_space_short(&self) -> Result<bool> {
        let usage: Df = self.storage.cluster.command_as("df", client::CommandArguments::new()).await?;
        let own = self.storage.pool_ids();
        let mut pools = own.iter().filter_map(|id| usage.pool(id.0));
        // Without statistics, both sizes are zero.
        Ok(pools.any(|pool| pool.stored > 0 && pool.writable_bytes() <= pool.stored / 4))
    }

    /// Removes all garbage that exists now.
    pub async fn everything(self) -> Result<Collected> {
        let Storage { buckets, indexes, .. } = self.storage;
        let announced: BTreeSet<String> =
            indexes.outboxes.announcements().await?.into_iter().map(|(_, index)| index).collect();
        for name in announced {
            if let Some(index) = unless_missing(indexes.open(&name).await)? {
                unless_missing(indexes.outboxes.drain(&index).await)?;
            }
        }
        // A pending `Destroy` may belong to a creation that is still running.
        let is_garbage = |payload: &Bytes| !matches!(decode(payload), Ok(Cleanup::Destroy(_)));
        self.run_all(&buckets.cleanup, |payload| is_garbage(&payload).then(|| self.cleanup(payload))).await?;
        self.run_all(&self.storage.garbage, |payload| Some(self.garbage(payload))).await?;
        Ok(self.collected.into_inner().unwrap_or_else(PoisonError::into_inner))
    }
}
