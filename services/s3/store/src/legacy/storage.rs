//! The operations of [`Storage`] and [`Store`] that differ for a bucket with hash shards.

use client::{
    Error, ErrorKind, Result,
    classes::s3_index::{Content, Data, Tag, decode, entry_key, part_key},
};
use futures::future::BoxFuture;

use crate::{
    Storage, StoreError, StoreResult,
    blobs::{Owner, Place},
    buckets::{BucketInfo, Layout, Removed},
    cors::Rule,
    legacy::{conversion::Progress, shards::Seen},
    objects::{Actor, Item, Query, Store, records::index_name},
};

/// Whether the shard that a blob's owner record names references the blob.
#[derive(Debug)]
pub enum Reference {
    /// `part` is the upload and the part number, if the blob is a part.
    Decided { is_referenced: bool, part: Option<(Tag, u16)> },
    /// The bucket was converted, so this key of its ordered index decides.
    Converted { index: String, key: String },
}

impl BucketInfo {
    /// False for a bucket with shards, which must be converted first. Its shards hold its CORS rules.
    pub fn can_have_settings(&self) -> bool {
        self.layout != Layout::Sharded
    }
}

impl Storage {
    pub(crate) async fn sharded_usage(&self, bucket: &BucketInfo) -> Result<(u64, u64)> {
        let (shards, mut usage) = (self.buckets.shards(bucket), (0, 0));
        for shard in shards.shards() {
            match shards.shard_record(shard).await {
                Err(error) if error.kind == ErrorKind::Invalid && self.await_conversion(bucket).await? => {
                    let Some(now) = self.buckets.look(&bucket.name).await? else { return Ok((0, 0)) };
                    return self.usage(&now).await;
                }
                record => usage = record?.map_or(usage, |record| (usage.0 + record.objects, usage.1 + record.bytes)),
            }
        }
        Ok(usage)
    }

    /// `None` if the bucket was converted or removed meanwhile.
    pub(crate) async fn sharded_cors_rules(&self, bucket: &BucketInfo) -> Result<Option<Vec<Rule>>> {
        match self.buckets.shards(bucket).cors_rules().await {
            Ok(Seen::Open(rules)) => Ok(Some(rules)),
            Err(error) if error.kind != ErrorKind::Invalid || !self.await_conversion(bucket).await? => Err(error),
            _ => Ok(None),
        }
    }

    pub async fn sharded_reference(&self, owner: &[u8], tag: Tag) -> Result<Reference> {
        let Owner { shard, place } = decode(owner)?;
        let damaged = || Error::damaged(format!("the owner of blob {tag} is not a shard: `{shard}`"));
        let bucket: Tag = shard.split_once('.').and_then(|(id, _)| id.parse().ok()).ok_or_else(damaged)?;
        let (record, part) = match &place {
            Place::Entry(key) => (entry_key(key), None),
            Place::Part(upload, number) => (part_key(*upload, *number), Some((*upload, *number))),
        };
        let found = match self.pools.index.object(&shard).omap_values([record]).await {
            Err(error) if error.kind == ErrorKind::NotFound => None,
            found => found?.into_values().next().map(|value| decode::<Content>(&value)).transpose()?,
        };
        // The shard is authoritative only if the bucket had not been converted when the shard was read.
        let converted = self.buckets.attempt(bucket).await?.filter(|attempt| attempt.progress == Progress::Done);
        let is_referenced = match (converted, place) {
            (None, _) => found.is_some_and(|entry| matches!(entry.data, Data::Blob(blob) if blob.tag == tag)),
            (Some(attempt), Place::Entry(key)) => {
                let key = String::from_utf8(key).map_err(|_| damaged())?;
                return Ok(Reference::Converted { index: index_name(bucket, attempt.number), key });
            }
            // The owner record of a part lacks the key that the index needs. Keeping the part is the safe choice.
            (Some(_), Place::Part(..)) => true,
        };
        Ok(Reference::Decided { is_referenced, part })
    }
}

impl Store {
    /// Removes the bucket if it is empty.
    pub fn remove_bucket<'a>(&'a self, actor: &'a dyn Actor) -> BoxFuture<'a, StoreResult<Removed>> {
        Box::pin(async move {
            let Self { storage, bucket, .. } = self;
            if let Layout::Indexed(record) = &bucket.layout {
                return Ok(storage.buckets.remove(&bucket.name, record, &storage.indexes, actor).await?);
            }
            self.abort_all_uploads(actor).await?;
            Ok(storage.buckets.remove_sharded(bucket, storage.unique_id().await?).await?)
        })
    }

    async fn abort_all_uploads(&self, actor: &dyn Actor) -> StoreResult<()> {
        let mut query = Query { items_max: 1000, ..Query::default() };
        let mut after = None;
        loop {
            let page = self.uploads(&query, after).await?;
            for item in page.items {
                let Item::Entry { key, value: upload, .. } = item else { continue };
                match self.abort(&key, upload.id, actor).await {
                    Ok(()) | Err(StoreError::NoSuchUpload) => (query.after, after) = (key.into(), Some(upload.id)),
                    Err(error) => return Err(error),
                }
            }
            if !page.more {
                return Ok(());
            }
        }
    }
}
