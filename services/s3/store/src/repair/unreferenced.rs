//! Finds the blobs that no index references, such as those of the keys in a lost leaf.
//!
//! Data whose bucket has neither a record nor an index counts as that of a removed bucket. If `.s3.meta` and
//! `.s3.index` are both newer than `.s3.data`, removing such data needs `--save`.
//!
//! Parts that were uploaded to a bucket of release 1 or 2 are never listed. Neither is data that has lost its first
//! stripe object.
//!
//! Data is skipped while its gateway could still add a reference, which covers about the last 1,000 writes of a running
//! gateway. Data that was deleted in the last five minutes is listed until the garbage is collected.
//!
//! Invariants
//! 1. A blob is listed first, the write-intent records are read next, and its index last. A blob that no record covers
//!    then has had its last chance of a reference, and a reference never moves to another key.
//! 2. A missing root or leaf is a failure, and not the absence of a reference, unless the whole bucket is gone.
//! 3. The scan removes nothing by itself.

use std::{
    collections::{BTreeMap, HashSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use client::{
    Error, Result,
    classes::s3_index::{Blob, Data, Tag, encode},
};
use futures::{
    StreamExt, TryStreamExt,
    future::{BoxFuture, join_all},
    stream::{self, BoxStream},
};
use index::LeafId;

use super::{IndexObjects, parse_index, parse_leaf};
use crate::{
    Storage,
    garbage::{GRACE_MS, Garbage},
    indexes::unless_missing,
    legacy::storage::Reference,
    objects::{
        Indexed, Part, Placement,
        records::{IndexOwner, decode_second},
    },
    storage::WRITERS_NAME,
    write_intents::Writer,
};

/// Blobs that are checked at once.
const BATCH_BLOBS: usize = 64;
/// A key with more blobs than this has its tags remembered, so that its versions are not read again for each blob.
const FEW_BLOBS: usize = 8;
/// Remembered tags, which take about 35 MiB.
const REMEMBERED_MAX: usize = 1 << 20;

/// The pool and the tag of a blob.
type Listed = (Option<u64>, Tag);

/// The data of an object version or of a part that no bucket index references.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnreferencedData {
    /// Unique. It is the name of the first stripe object.
    pub id: String,
    /// `None` if the bucket has been removed.
    pub bucket: Option<String>,
    /// The key that the data was uploaded for.
    pub key: String,
    /// The id of the multipart upload and the part number.
    pub part: Option<(String, u16)>,
    /// The stored bytes, after any encryption.
    pub bytes: u64,
    /// When the data was written or last moved, in milliseconds since 1970.
    pub written_ms: u64,
    pool: Option<u64>,
    blob: Blob,
    pin: Tag,
}

/// A search of all data pools for data that no bucket index references. It is safe beside gateways.
pub struct UnreferencedScan {
    storage: Arc<Storage>,
    batches: tokio::sync::Mutex<BoxStream<'static, Vec<Result<Listed>>>>,
    /// By bucket id and attempt.
    leaves: BTreeMap<(Tag, u64), Vec<LeafId>>,
    state: Mutex<State>,
}

/// What an [`UnreferencedScan`] could not decide so far.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct UndecidedData {
    /// Blobs without a reference that a gateway may still be writing, or that a bucket with hash shards has left.
    pub skipped: u64,
    /// Blobs whose reference could not be looked up.
    pub failed: u64,
    /// The cause of the first failure.
    pub first_error: Option<Error>,
}

#[derive(Default)]
struct State {
    /// Blobs that have been seen with a reference. An outdated entry only keeps data.
    referenced: HashSet<Tag>,
    names: BTreeMap<Tag, Option<String>>,
    undecided: UndecidedData,
}

impl State {
    /// Remembers the referenced blobs of one key. Forgets those of other keys if all would be more than `limit`.
    fn remember(&mut self, tags: &[Tag], limit: usize) {
        if tags.len() > FEW_BLOBS {
            if self.referenced.len() + tags.len() > limit {
                self.referenced.clear();
            }
            self.referenced.extend(tags);
        }
    }
}

impl std::fmt::Debug for UnreferencedScan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("UnreferencedScan")
    }
}

/// The tag of a blob, if this is the name of its first stripe object.
fn parse_tag(name: &[u8]) -> Option<Tag> {
    let name = str::from_utf8(name).ok()?;
    name.parse().ok().filter(|tag: &Tag| tag.to_string() == name)
}

fn is_unsettled(writers: &[Writer], tag: Tag) -> bool {
    let records = writers.iter().filter(|writer| writer.writer == tag.writer);
    records.flat_map(|writer| &writer.record.ranges).any(|(first, end)| (*first..*end).contains(&tag.sequence))
}

impl Storage {
    /// A pool that holds the objects of a meta or index pool under another name. Gateways replace it with an empty one.
    async fn renamed_metadata_pool(&self) -> Result<Option<String>> {
        let (map, own) = (self.cluster.confirmed_map().await?, [&self.pools.meta, &self.pools.index, &self.pools.data]);
        for other in map.pools.values() {
            // Only the pool of a storage class has the key `use`.
            let is_candidate = other.applications.get("rgw").is_some_and(|keys| !keys.contains_key("use"));
            if !is_candidate || own.iter().any(|pool| pool.id() == other.id) {
                continue;
            }
            let pool = self.cluster.pool(&other.name).await?;
            let first = pool.objects().try_next().await?;
            let is_index =
                first.is_some_and(|object| object.name.ends_with(b".root") || parse_leaf(&object.name).is_some());
            if is_index || unless_missing(pool.object(WRITERS_NAME).stat().await)?.is_some() {
                return Ok(Some(other.name.clone()));
            }
        }
        Ok(None)
    }

    pub fn scan_unreferenced(self: &Arc<Self>) -> BoxFuture<'_, Result<UnreferencedScan>> {
        Box::pin(async move {
            let mut listings = Vec::new();
            for id in self.data_pools().await? {
                let Some(pool) = self.blobs.pool(id).await? else { continue };
                let blob = move |object: client::ObjectName| {
                    std::future::ready(Ok(parse_tag(&object.name).map(|tag| (id, tag))))
                };
                listings.push(pool.objects().try_filter_map(blob).boxed());
            }
            let batches = tokio::sync::Mutex::new(stream::iter(listings).flatten().chunks(BATCH_BLOBS).boxed());
            let leaves = self.all_leaves().await?;
            Ok(UnreferencedScan { storage: Arc::clone(self), batches, leaves, state: Mutex::default() })
        })
    }
}

impl UnreferencedScan {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The blobs that the scan has left out so far, although they may have no reference.
    pub fn undecided(&self) -> UndecidedData {
        self.state().undecided.clone()
    }

    /// The next findings, or `None` at the end. They include deleted data that garbage collection has yet to remove.
    pub fn next_batch(&self) -> BoxFuture<'_, Result<Option<Vec<UnreferencedData>>>> {
        Box::pin(async move {
            while let Some(batch) = self.batches.lock().await.next().await {
                let batch = batch.into_iter().collect::<Result<Vec<_>>>()?;
                let writers = self.storage.intents.writers().await?;
                let checks: Vec<_> = batch.iter().map(|&(pool, tag)| self.check(pool, tag, &writers)).collect();
                let mut found = Vec::new();
                for (outcome, (_, tag)) in join_all(checks).await.into_iter().zip(&batch) {
                    match outcome {
                        Ok(data) => found.extend(data),
                        Err(error) => {
                            let undecided = &mut self.state().undecided;
                            undecided.failed += 1;
                            undecided.first_error.get_or_insert(error.context(format_args!("check the blob {tag}")));
                        }
                    }
                }
                if !found.is_empty() {
                    return Ok(Some(found));
                }
            }
            Ok(None)
        })
    }

    fn skip(&self) -> Option<UnreferencedData> {
        self.state().undecided.skipped += 1;
        None
    }

    async fn check(&self, pool: Option<u64>, tag: Tag, writers: &[Writer]) -> Result<Option<UnreferencedData>> {
        if self.state().referenced.contains(&tag) {
            return Ok(None);
        }
        let Some(owner) = self.storage.blobs.owner(pool, tag).await? else { return Ok(None) };
        let owner = match decode_second(&owner).transpose()? {
            Some(owner) => owner,
            None => match self.storage.sharded_reference(&owner, tag).await? {
                Reference::Converted { index, key } => IndexOwner { index, key, part: None },
                Reference::Decided { is_referenced: true, .. } => return Ok(None),
                // The shards of a converted bucket are empty, and the record of its conversion may be lost.
                Reference::Decided { is_referenced: false, .. } => return Ok(self.skip()),
            },
        };
        let invalid = || Error::damaged(format!("its owner `{}` is not a bucket index", owner.index));
        let index = parse_index(&owner.index).ok_or_else(invalid)?;
        match unless_missing(self.is_referenced(&owner, tag).await)? {
            Some(true) => return Ok(None),
            Some(false) => {}
            None => self.require_removal(&owner.index, index).await?,
        }
        if is_unsettled(writers, tag) {
            return Ok(self.skip());
        }
        let Some((blob, written_ms)) = self.storage.blobs.measure(pool, tag).await? else { return Ok(None) };
        Ok(Some(UnreferencedData {
            id: tag.to_string(),
            bucket: self.name_of(index.0).await?,
            key: owner.key,
            part: owner.part.map(|(upload, number)| (upload.to_string(), number)),
            bytes: blob.size,
            written_ms,
            pool,
            blob,
            pin: owner.part.map_or(tag, |(upload, _)| upload),
        }))
    }

    async fn is_referenced(&self, owner: &IndexOwner, tag: Tag) -> Result<bool> {
        let index = Indexed(self.storage.indexes.open(&owner.index).await?);
        if owner.part.is_some() {
            return index.references(&owner.key, owner.part, tag).await;
        }
        let tags = index.blobs_of(&owner.key).await?;
        self.state().remember(&tags, REMEMBERED_MAX);
        Ok(tags.contains(&tag))
    }

    /// Fails unless a missing index is that of a removed bucket: a repair would find neither a record nor entries.
    async fn require_removal(&self, name: &str, index: (Tag, u64)) -> Result<()> {
        let leaves = self.leaves.get(&index).map_or(&[][..], Vec::as_slice);
        if self.name_of(index.0).await?.is_some()
            || IndexObjects::new(&self.storage.pools.index, name).has_entries(leaves).await?
        {
            return Err(Error::damaged(format!("a part of the index `{name}` is missing; run `ika s3 repair`")));
        }
        Ok(())
    }

    async fn name_of(&self, bucket: Tag) -> Result<Option<String>> {
        if let Some(name) = self.state().names.get(&bucket) {
            return Ok(name.clone());
        }
        let name = self.storage.buckets.name_of(bucket).await?;
        self.state().names.insert(bucket, name.clone());
        Ok(name)
    }

    /// The stored bytes. Those of an encrypted object are useless, because its key was in the index.
    pub fn read(&self, data: &UnreferencedData) -> Result<BoxStream<'static, Result<Bytes>>> {
        let (size, placement) = (data.blob.size, Placement { pool: data.pool, salt: None });
        let part = Part { data: Data::Blob(data.blob), size, placement, ..Part::default() };
        self.storage.blobs.read(part.data, vec![part], 0..size, None)
    }

    /// Fails while the meta or index pool is renamed, or has a loss that the operator has not accepted.
    pub async fn check_removal(&self) -> Result<()> {
        if let Some(name) = self.storage.renamed_metadata_pool().await? {
            return Err(Error::invalid(format!(
                "pool `{name}` holds S3 metadata that may reference the data; rename it back, or delete it"
            )));
        }
        let Some(pg) = self.storage.lost_metadata_pg().await? else { return Ok(()) };
        Err(Error::invalid(format!(
            "the loss of pg {pg} has not been accepted; run `ika s3 repair`, and then `ika affected --forget-lost`"
        )))
    }

    /// Fails for data without a bucket if the meta and index pools may be replacements that are not restored yet.
    pub fn check_removal_without_copy(&self, data: &UnreferencedData) -> Result<()> {
        // Pool ids only grow, and gateways create the data pool last.
        let pools = &self.storage.pools;
        if data.bucket.is_some() || pools.meta.id().0.min(pools.index.id().0) < pools.data.id().0 {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "cannot tell whether the bucket of {} was removed or is not restored yet: `.s3.meta` and `.s3.index` are \
             newer than `.s3.data`; add --save to remove it with a copy",
            data.id
        )))
    }

    /// Queues data for garbage collection, unless [`Self::check_removal`] fails. Works on a full cluster.
    pub fn remove<'a>(&'a self, found: &'a [UnreferencedData]) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            // After a rename during the scan, gateways reference new data in pools that the scan does not read.
            self.check_removal().await?;
            let garbage = |data: &UnreferencedData| Garbage::Blob { pool: data.pool, blob: data.blob, pin: data.pin };
            let tasks = found.chunks(BATCH_BLOBS).map(|batch| encode(&batch.iter().map(garbage).collect::<Vec<_>>()));
            let queue = &self.storage.garbage;
            queue.push_on_reserve(queue.now_ms() + GRACE_MS, tasks.collect()).await
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tags_of_earlier_keys_are_forgotten_at_the_limit() {
        let tags = |writer, count| (0..count).map(|sequence| Tag { writer, sequence }).collect::<Vec<_>>();
        let mut state = State::default();
        for (writer, count, remembered) in [(1, 8, 0), (2, 10, 10), (3, 10, 20), (4, 9, 9)] {
            state.remember(&tags(writer, count), 20);
            assert_eq!(state.referenced.len(), remembered);
        }
        assert!(state.referenced.iter().all(|tag| tag.writer == 4));
    }
}
