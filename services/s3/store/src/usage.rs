//! One usage record for each bucket: the omap of the meta pool's object `bucket-usage`, new in release 6 (decision 0602).
//!
//! ```text
//! BUCKET_ID   a version byte, then `Usage` in postcard
//! ```
//! The records are derived from the indexes. They may be outdated or missing, and no deletion or quota depends on them.
//! The keys of the omap of `outdated-usage` are the names of buckets that a process without workers has changed.
//!
//! A record lags by about 15 s, or longer for a large bucket. A bucket with a damaged index keeps its last measurement.

use std::{
    collections::BTreeMap,
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use client::{
    Object, OpBuilder, Result,
    classes::s3_index::{Tag, decode, encode},
};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use types::{Release, limits::PAGE_KEYS_MAX};

use crate::{
    Storage, buckets::BucketInfo, indexes::unless_missing, objects::records::tag_of, options::Shared,
    pools::all_entries,
};

/// Days without a new part after which an upload is reported as idle.
pub const IDLE_DAYS: u32 = 14;

/// A number of versions or uploads, and their bytes.
pub type Amount = (u64, u64);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The counters of the index: all versions, and the bytes of versions and uploads.
    pub all: Amount,
    pub noncurrent: Amount,
    /// Unfinished multipart uploads, including the idle ones.
    pub uploads: Amount,
    pub idle_uploads: Amount,
    /// When versions or uploads were examined, in milliseconds since 1970. `None` if the counters say everything.
    pub examined_ms: Option<u64>,
}

/// Whether this process has changed a bucket's index since the bucket's last measurement.
#[derive(Debug, Default)]
pub struct Changes {
    bucket: OnceLock<String>,
    is_changed: AtomicBool,
}

impl Changes {
    pub(crate) fn set_bucket(&self, name: &str) {
        self.bucket.get_or_init(|| name.to_owned());
    }

    pub(crate) fn note(&self) {
        self.is_changed.store(true, Relaxed);
    }

    /// The bucket's name, if it has changed since the last call.
    pub fn take(&self) -> Option<String> {
        self.bucket.get().filter(|_| self.is_changed.swap(false, Relaxed)).cloned()
    }
}

impl Storage {
    fn usage_object(&self) -> Object {
        self.pools.meta.object("bucket-usage")
    }

    /// The days without a new part after which an upload is aborted; 0 for never. The record is new in release 6.
    pub fn upload_expiry(&self) -> Shared<u32> {
        Shared::new(self.pools.meta.object("config"), "upload-expiry")
    }

    /// By bucket id. Some may be of removed buckets.
    pub fn usage_records(&self) -> BoxFuture<'_, Result<BTreeMap<Tag, Usage>>> {
        Box::pin(async move {
            let entries = unless_missing(all_entries(&self.usage_object(), b"").await)?.unwrap_or_default();
            entries.iter().map(|(key, value)| Ok((tag_of(key)?, decode(value)?))).collect()
        })
    }

    /// The records of these buckets, by bucket id.
    pub fn usage_records_of<'a>(&'a self, buckets: &'a [BucketInfo]) -> BoxFuture<'a, Result<BTreeMap<Tag, Usage>>> {
        Box::pin(async move {
            let mut records = BTreeMap::new();
            for buckets in buckets.chunks(PAGE_KEYS_MAX) {
                let ids: Vec<_> = buckets.iter().map(|bucket| bucket.id.to_bytes().to_vec()).collect();
                for (key, value) in unless_missing(self.usage_object().omap_values(ids).await)?.unwrap_or_default() {
                    records.insert(tag_of(&key)?, decode(&value)?);
                }
            }
            Ok(records)
        })
    }

    /// Works on a full cluster, whose operator needs the records most.
    pub async fn store_usage(&self, records: &[(Tag, Usage)]) -> Result<()> {
        let entries = records.iter().map(|(id, usage)| (id.to_bytes().to_vec(), encode(usage))).collect();
        self.usage_object().operate(OpBuilder::new().omap_set(entries).use_reserve().full_try()).await?;
        Ok(())
    }

    pub async fn forget_usage(&self, buckets: &[Tag]) -> Result<()> {
        for ids in buckets.chunks(PAGE_KEYS_MAX) {
            self.usage_object().omap_remove(ids.iter().map(|id| id.to_bytes().to_vec()).collect::<Vec<_>>()).await?;
        }
        Ok(())
    }

    fn outdated_usage_object(&self) -> Object {
        self.pools.meta.object("outdated-usage")
    }

    /// Ends this process's writes, and asks the gateways to measure the buckets that it has changed.
    pub fn finish_writing(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.intents.close().await?;
            if !self.cluster.map().daemons_support(Release::SIXTH) {
                return Ok(());
            }
            for names in self.indexes.take_changes().chunks(PAGE_KEYS_MAX) {
                let entries = names.iter().map(|name| (name.as_bytes().to_vec(), Bytes::new())).collect();
                let request = OpBuilder::new().omap_set(entries).use_reserve().full_try();
                if let Err(failure) = self.outdated_usage_object().operate(request).await {
                    tracing::warn!(error = %failure.error, "the usage of changed buckets will lag by up to an hour");
                }
            }
            Ok(())
        })
    }

    /// Removes and returns a page of the buckets that [`Self::finish_writing`] has named.
    pub fn take_outdated_usage(&self) -> BoxFuture<'_, Result<Vec<String>>> {
        Box::pin(async move {
            let object = self.outdated_usage_object();
            let page =
                unless_missing(object.omap_page("", "", u32::try_from(PAGE_KEYS_MAX).unwrap_or(u32::MAX)).await)?;
            let keys: Vec<_> = page.into_iter().flat_map(|page| page.entries).map(|(key, _)| key).collect();
            let names = keys.iter().map(|key| String::from_utf8_lossy(key).into_owned()).collect();
            if !keys.is_empty() {
                object.omap_remove(keys).await?;
            }
            Ok(names)
        })
    }

    /// Reads a bucket's counters without keeping its index open. `None` if the bucket has been removed.
    pub fn counters<'a>(&'a self, bucket: &'a BucketInfo) -> BoxFuture<'a, Result<Option<Amount>>> {
        Box::pin(async move {
            let Some(name) = bucket.index_name() else { return unless_missing(self.usage(bucket).await) };
            unless_missing(async { self.indexes.open_once(&name).await?.usage().await }.await)
        })
    }
}

#[cfg(test)]
#[test]
fn the_stored_values_are_fixed() {
    let usage = Usage { all: (2, 3), noncurrent: (4, 5), uploads: (6, 7), idle_uploads: (8, 9), examined_ms: Some(10) };
    assert_eq!([encode(&usage), encode(&30_u32)].concat(), [1, 2, 3, 4, 5, 6, 7, 8, 9, 1, 10, 1, 30]);
}
