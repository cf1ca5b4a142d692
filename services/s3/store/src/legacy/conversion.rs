//! The upgrade of the catalog, and the online conversion of buckets from hash shards to an ordered index.
//!
//! An attempt copies the shards into an index of its own while they serve requests and note the keys that change. It
//! copies those keys again, freezes the shards, copies the last changes, and switches the bucket's record. The record
//! `v ID` in the catalog decides between the switch and a cancellation, so a slow or dead gateway does no harm.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use client::{
    Comparison, Error, OpBuilder, Result,
    classes::s3_index::{self as class, CHANGED_PREFIX, Conversion, Data, Tag, decode, encode},
};
use futures::{
    StreamExt, TryStreamExt,
    future::{BoxFuture, try_join_all},
    stream,
};
use index::{Update, Updated};
use serde::{Deserialize, Serialize};
use telemetry::clock::boot_clock_now;
use types::Release;

use crate::{
    Storage, StoreError, StoreResult,
    buckets::{Bucket, BucketInfo, Buckets, Layout, Record, SCHEMA, bucket_key, entries_of, id_key, pair_key},
    garbage::{Cleanup, GRACE_MS},
    indexes::OpenIndex,
    legacy::shards::Shards,
    objects::{
        Part, Upload, Version,
        records::{self, LISTED_UPLOAD, OBJECTS, PART, UPLOADS, VERSION, index_name},
    },
    pools::all_entries,
    timers::{pause, within},
};

/// An attempt whose record has not been renewed for this long is replaced.
const ABANDONED_MS: u64 = 30_000;
/// How long a request waits at a frozen shard before it cancels the attempt.
const FROZEN_TIME_MAX: Duration = Duration::from_secs(10);
/// How long a request that needs an ordered index waits for the conversion.
const REQUEST_WAIT_MAX: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Keys that are copied at once.
const KEYS_AT_ONCE: usize = 32;
/// The shards are frozen once a round finds no more changed keys than this, or after `ROUNDS_MAX` rounds.
const FEW_CHANGES: usize = 200;
const ROUNDS_MAX: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// With the cluster time of the last renewal.
    Running(u64),
    Cancelled,
    Done,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    pub number: u64,
    pub progress: Progress,
}

impl Buckets {
    /// The newest attempt to convert a bucket. It is kept until the bucket has been purged.
    pub async fn attempt(&self, bucket: Tag) -> Result<Option<Attempt>> {
        self.value(id_key(b'v', bucket)).await?.map(|value| decode(&value)).transpose()
    }

    fn attempt_change(bucket: Tag, old: Option<Attempt>) -> OpBuilder {
        let old = old.as_ref().map(encode).unwrap_or_default();
        OpBuilder::new().compare_omap(id_key(b'v', bucket), Comparison::Equal, old)
    }

    /// Replaces the attempt's record. Unless the attempt continues, its index is queued for removal.
    async fn replace_attempt(&self, bucket: Tag, old: Option<Attempt>, new: Attempt) -> Result<bool> {
        let mut entries = BTreeMap::from([(id_key(b'v', bucket), encode(&new))]);
        if let Some(old) = old.filter(|old| matches!(old.progress, Progress::Running(_)))
            && (old.number != new.number || new.progress == Progress::Cancelled)
        {
            let destroy = encode(&Cleanup::Destroy(index_name(bucket, old.number)));
            let task = self.cleanup.task(
                SCHEMA.partition_of(bucket.to_bytes()),
                self.cleanup.now_ms() + ABANDONED_MS,
                &destroy,
            )?;
            entries.insert(task.key, task.value);
        }
        self.change("", 1, Self::attempt_change(bucket, old).omap_set(entries).use_reserve()).await
    }

    /// Ends an attempt and thaws the shards. Returns `false` if the attempt's record has changed.
    async fn cancel(&self, bucket: &Bucket, attempt: Attempt) -> Result<bool> {
        let cancelled = Attempt { progress: Progress::Cancelled, ..attempt };
        if attempt != cancelled && !self.replace_attempt(bucket.id, Some(attempt), cancelled).await? {
            return Ok(false);
        }
        self.shards(bucket).convert(Conversion::Cancel(attempt.number)).await.map(|_| true)
    }
}

impl Storage {
    /// Whether the new formats may be used: the gate is raised, and no released gateway is running.
    pub async fn is_upgraded(&self) -> Result<bool> {
        Ok(self.buckets.format().await?.is_some() || self.may_upgrade().await?)
    }

    async fn may_upgrade(&self) -> Result<bool> {
        let is_raised = |map: &client::PublishedMap| map.daemons_support(Release::THIRD);
        Ok((is_raised(&self.cluster.map()) || is_raised(&*self.cluster.refresh_map().await?))
            && self.intents.gateways().await?.iter().all(|gateway| gateway.release >= Release::THIRD))
    }

    /// Upgrades the catalog if that is possible, and returns whether it is upgraded.
    pub fn upgrade(&self) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            if self.buckets.format().await?.is_some() {
                return Ok(true);
            }
            if !self.may_upgrade().await? {
                return Ok(false);
            }
            self.buckets.advance_format(None, false).await?;
            self.finish_upgrade().await.map(|_| true)
        })
    }

    /// Records that nothing is left in the released format, if that is so.
    async fn finish_upgrade(&self) -> Result<bool> {
        // A released gateway registers before it creates a bucket, so it is checked first.
        let is_done = self.may_upgrade().await?
            && self.buckets.list_records(None).await?.iter().all(|bucket| bucket.layout != Layout::Sharded)
            && self.buckets.removed().await?.is_empty();
        if is_done {
            self.buckets.advance_format(Some(false), true).await?;
        }
        Ok(is_done)
    }

    /// Converts the released buckets if that is possible. Returns whether nothing is left in the released format.
    pub async fn convert_all(&self) -> Result<bool> {
        if self.buckets.format().await? == Some(true) {
            return Ok(true);
        }
        let mut buckets = self.buckets.list_records(None).await?;
        // Without buckets the catalog stays as it is, and released gateways can still use it.
        if buckets.is_empty() && self.buckets.format().await?.is_none() || !self.upgrade().await? {
            return Ok(false);
        }
        buckets.retain(|bucket| bucket.layout == Layout::Sharded);
        for bucket in buckets {
            if let Err(error) = self.convert(&bucket).await {
                tracing::warn!(%error, bucket = bucket.name, "cannot convert a bucket; it stays usable");
            }
        }
        self.finish_upgrade().await
    }

    /// The bucket with an ordered index, which this call may have to make.
    pub fn converted<'a>(self: &'a Arc<Self>, bucket: &'a BucketInfo) -> BoxFuture<'a, StoreResult<Arc<BucketInfo>>> {
        Box::pin(async move {
            let converting = async {
                loop {
                    let now = self.bucket_now(bucket).await?;
                    if now.layout != Layout::Sharded {
                        return Ok(now);
                    }
                    if !self.upgrade().await? {
                        return Err(StoreError::NotUpgraded);
                    }
                    // The conversion continues when the request gives up.
                    let storage = Arc::clone(self);
                    let task = tokio::spawn(async move { storage.convert(&now).await });
                    task.await.unwrap_or_else(|error| Err(Error::internal(error.to_string())))?;
                    pause(POLL_INTERVAL).await;
                }
            };

            within(REQUEST_WAIT_MAX, converting).await.ok_or(StoreError::Converting)?
        })
    }

    /// Called after a shard refused a request. Returns when the request should be repeated, or `false` if the bucket
    /// has never been frozen.
    pub async fn await_conversion(&self, bucket: &Bucket) -> Result<bool> {
        let deadline = boot_clock_now() + FROZEN_TIME_MAX;
        while let Some(attempt) = self.buckets.attempt(bucket.id).await? {
            let is_over = match attempt.progress {
                Progress::Done => true,
                Progress::Running(_) if boot_clock_now() < deadline => !self.buckets.shards(bucket).is_frozen().await?,
                Progress::Running(_) | Progress::Cancelled => self.buckets.cancel(bucket, attempt).await?,
            };
            if is_over {
                return Ok(true);
            }
            pause(POLL_INTERVAL).await;
        }
        Ok(false)
    }

    /// Makes one attempt, unless another gateway is making one.
    async fn convert(&self, bucket: &Bucket) -> Result<()> {
        let (previous, now) = (self.buckets.attempt(bucket.id).await?, self.clock.now().confirmed_ms());
        match previous.map(|previous| previous.progress) {
            Some(Progress::Done) => return Ok(()),
            Some(Progress::Running(renewed)) if now.abs_diff(renewed) < ABANDONED_MS => return Ok(()),
            _ => {}
        }
        let attempt = Attempt { number: previous.map_or(1, |old| old.number + 1), progress: Progress::Running(now) };
        if !self.buckets.replace_attempt(bucket.id, previous, attempt).await? {
            return Ok(());
        }
        tracing::info!(bucket = bucket.name, attempt = attempt.number, "converting a bucket to an ordered index");
        let mut converter = Converter { storage: self, bucket, shards: self.buckets.shards(bucket), attempt };
        let outcome = converter.run().await;
        if outcome.is_ok() {
            self.buckets_converted.increment();
        } else {
            self.buckets.cancel(bucket, converter.attempt).await?;
        }
        outcome
    }
}

struct Converter<'a> {
    storage: &'a Storage,
    bucket: &'a Bucket,
    shards: Shards,
    attempt: Attempt,
}

fn superseded() -> Error {
    Error::retry("the conversion was cancelled by another gateway")
}

impl Converter<'_> {
    async fn run(&mut self) -> Result<()> {
        let (number, leaf_keys) = (self.attempt.number, self.storage.options.read().await?.leaf_keys);
        let index = self.storage.indexes.create(&index_name(self.bucket.id, number), leaf_keys).await?;
        if !self.shards.convert(Conversion::Track(number)).await? {
            return Err(superseded());
        }
        // An upload that completes between the two passes is noted as a change.
        for prefix in [b"o".as_slice(), class::UPLOAD_PREFIX] {
            self.copy_listed(&index, prefix).await?;
        }
        for _ in 0..ROUNDS_MAX {
            if self.copy_listed(&index, CHANGED_PREFIX).await? <= FEW_CHANGES {
                break;
            }
        }
        if !self.shards.convert(Conversion::Freeze(number)).await? {
            return Err(superseded());
        }
        self.copy_listed(&index, CHANGED_PREFIX).await?;
        self.switch().await
    }

    async fn renew(&mut self) -> Result<()> {
        let renewed = Attempt { progress: Progress::Running(self.storage.clock.now().confirmed_ms()), ..self.attempt };
        if !self.storage.buckets.replace_attempt(self.bucket.id, Some(self.attempt), renewed).await? {
            return Err(superseded());
        }
        self.attempt = renewed;
        Ok(())
    }

    /// Copies the object keys that the shards' records with this prefix name. Returns their number.
    async fn copy_listed(&mut self, index: &OpenIndex, prefix: &[u8]) -> Result<usize> {
        let mut count = 0;
        for shard in self.shards.shards() {
            let (object, mut after) = (self.shards.shard(shard), Vec::new());
            loop {
                let page = object.omap_page(&after, prefix, 500).await?;
                let Some((last, _)) = page.entries.last() else { break };
                after.clone_from(last);
                let records = || page.entries.iter().map(|(record, _)| record.clone());
                if prefix == CHANGED_PREFIX {
                    // Before the keys are read, so that a later change is noted again.
                    self.shards.clear_changes(shard, self.attempt.number, records().collect()).await?;
                }
                let suffix = if prefix == class::UPLOAD_PREFIX { 17 } else { 0 };
                let keys: std::collections::BTreeSet<Vec<u8>> =
                    records().map(|record| record[1..record.len().saturating_sub(suffix).max(1)].to_vec()).collect();
                count += keys.len();
                let copies = stream::iter(keys).map(|key| copy_key(&self.shards, index, key));
                copies.buffer_unordered(KEYS_AT_ONCE).try_collect::<()>().await?;
                self.renew().await?;
            }
        }
        Ok(count)
    }

    async fn switch(&self) -> Result<()> {
        let (buckets, name) = (&self.storage.buckets, &self.bucket.name);
        let now = buckets.look(name).await?.filter(|now| now.id == self.bucket.id).ok_or_else(superseded)?;
        let record = Record {
            id: now.id,
            owner: now.owner.clone(),
            created_ms: now.created_ms,
            region: buckets.region(&now).await?,
            attempt: self.attempt.number,
            former_shards: now.shards,
            removals: 0,
            is_removing: false,
        };
        let retire = encode(&Cleanup::RetireShards { bucket: now.id, shards: now.shards });
        let retire = buckets.cleanup.task(SCHEMA.partition_of(name), buckets.cleanup.now_ms() + GRACE_MS, &retire)?;
        let mut entries = entries_of(name, &record);
        entries.insert(retire.key, retire.value);
        entries.insert(id_key(b'v', now.id), encode(&Attempt { progress: Progress::Done, ..self.attempt }));
        let cors = self.shards.stored_cors().await?;
        entries.extend(cors.map(|rules| (pair_key(b's', name, crate::cors::CORS), rules)));
        let operation = Buckets::attempt_change(now.id, Some(self.attempt))
            .compare_omap(bucket_key(name), Comparison::Equal, encode(&now.bucket))
            .omap_set(entries);
        if buckets.change(name, 2, operation).await? { Ok(()) } else { Err(superseded()) }
    }
}

/// What the records of one key add to the bucket's counters.
pub(crate) fn weight(key: &str, record: &[u8], value: &[u8]) -> Result<[i64; 2]> {
    Ok(if value.first().is_some_and(|marks| marks & VERSION != 0) {
        Version::of_record(record, value)?.weight()
    } else if records::tag_of(record).is_ok_and(|id| record == records::upload_key(key, id)) {
        Upload::of_value(value)?.weight()
    } else {
        [0, 0]
    })
}

/// The records that the index should have for a key.
async fn translate(shards: &Shards, key: &str) -> Result<BTreeMap<Vec<u8>, Vec<u8>>> {
    let object = shards.shard(shards.shard_of(key.as_bytes()));
    let uploads_prefix = [class::UPLOAD_PREFIX, key.as_bytes(), &[0]].concat();
    let (entry, uploads) = futures::try_join!(
        object.omap_values([class::entry_key(key.as_bytes())]),
        all_entries(&object, &uploads_prefix)
    )?;
    let entry = entry.values().next().map(|entry: &Bytes| Version::of_entry(&decode(entry)?)).transpose()?;
    let mut uploads = uploads.iter().map(|(_, upload)| decode(upload)).collect::<Result<Vec<class::Upload>>>()?;
    // A longer key that continues with a zero byte has the same prefix.
    uploads.retain(|upload| upload.key == key.as_bytes());
    let mut ids: Vec<Tag> = uploads.iter().map(|upload| upload.id).collect();
    let mut wanted = BTreeMap::new();
    if let Some(version) = entry {
        wanted.insert(records::version_key(key, 0), version.to_value()?);
        ids.extend(if let Data::Parts { upload, .. } = version.data { Some(upload) } else { None });
    }
    let all_parts = try_join_all(ids.iter().map(|id| shards.all_parts(key.as_bytes(), *id))).await?;
    for (at, (id, parts)) in ids.into_iter().zip(all_parts).enumerate() {
        let size = parts.iter().map(|(_, part)| part.size).sum();
        for part in parts {
            wanted.insert(records::part_key(key, id, part.0), records::value(PART, &Part::of_entry(part)?)?);
        }
        if let Some(upload) = uploads.get(at) {
            wanted.insert(
                records::upload_key(key, id),
                records::value(0, &Upload { size, ..Upload::of_entry(upload)? })?,
            );
            wanted.insert(records::listed_upload_key(key.as_bytes(), id), records::value(LISTED_UPLOAD, &())?);
        }
    }
    Ok(wanted)
}

/// Makes the index agree with the shard about one key. Only this attempt writes to the index.
async fn copy_key(shards: &Shards, index: &OpenIndex, key: Vec<u8>) -> Result<()> {
    let key = String::from_utf8(key).map_err(|_| Error::damaged("a key in a bucket's index is not UTF-8"))?;
    let wanted = translate(shards, &key).await?;
    for section in [OBJECTS, UPLOADS] {
        let group = records::group(section, key.as_bytes());
        // Each change with what it adds to the counters.
        let mut changes = Vec::new();
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            let page = index.scan(&group, &from, 1000).await?;
            for (record, value) in page.entries {
                changes.push((weight(&key, &record, &value)?.map(|amount| -amount), record, None));
            }
            next = page.next;
        }
        for (record, value) in wanted.iter().filter(|(record, _)| record.starts_with(&group)) {
            changes.push((weight(&key, record, value)?, record.clone(), Some(value.clone())));
        }
        let (mut update, mut bytes) = (Update::default(), 0);
        let count = changes.len();
        for (at, (weight, record, value)) in changes.into_iter().enumerate() {
            bytes += record.len() + value.as_ref().map_or(0, Vec::len);
            update.deltas = [update.deltas[0] + weight[0], update.deltas[1] + weight[1]];
            update.batch.changes.push((record, value));
            if at + 1 == count || update.batch.changes.len() == index::BATCH_ITEMS_MAX || bytes > 100 << 10 {
                let full = std::mem::take(&mut update);
                if !matches!(index.update(full).await?, Updated::Applied(_)) {
                    return Err(superseded());
                }
                bytes = 0;
            }
        }
    }
    Ok(())
}
