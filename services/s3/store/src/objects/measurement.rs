//! Measures a bucket's noncurrent versions and unfinished uploads, and aborts the uploads that have expired.

use client::Result;
use futures::future::BoxFuture;
use index::Filter;

use super::{
    Indexed, Item, Query, Served, Stop, Upload, Version,
    records::{self, OBJECTS, VERSION},
};
use crate::{
    Storage, StoreError,
    buckets::{BucketInfo, Versioning},
    indexes::unless_missing,
    lifecycle::rules::Clock,
    usage::{Amount, IDLE_DAYS, Usage},
};

const PAGE_ITEMS: u32 = 500;

fn add(amount: &mut Amount, bytes: u64) {
    *amount = (amount.0 + 1, amount.1 + bytes);
}

impl Indexed {
    async fn noncurrent(&self) -> Result<Amount> {
        let filter = Filter { marks: VERSION, value_bytes: u32::MAX, ..Filter::default() };
        let (mut sum, mut previous, mut next) = ((0, 0), None, Some(Vec::new()));
        while let Some(from) = next {
            let page = self.0.search(&[OBJECTS], &from, PAGE_ITEMS, &filter).await?;
            for (record, value) in &page.entries {
                if previous.replace(records::key_of(record)?) == previous
                    && let Version { is_marker: false, size, .. } = Version::of_record(record, value)?
                {
                    add(&mut sum, size);
                }
            }
            next = page.next;
        }
        Ok(sum)
    }

    /// Whether the upload has neither begun nor received a part within so many days.
    async fn is_idle(&self, key: &str, upload: &Upload, clock: Clock, days: u32) -> Result<bool> {
        let since_ms = clock.now_ms.saturating_sub(clock.day_ms.saturating_mul(days.into()));
        let (mut newest_ms, mut next) = (upload.started_ms, Some(0));
        while let Some(after) = next.filter(|_| newest_ms < since_ms) {
            let (parts, more) = self.parts_page(key, upload.id, after).await?;
            newest_ms = parts.iter().map(|part| part.modified_ms).fold(newest_ms, u64::max);
            next = parts.last().filter(|_| more).map(|part| part.number);
        }
        Ok(newest_ms < since_ms)
    }
}

impl Storage {
    /// Aborts the uploads that have been idle for `expiry_days`, unless that is 0 or a lifecycle rule covers them. Returns
    /// what is left, or `None` for a bucket that has been removed or has hash shards.
    pub fn measure<'a>(
        &'a self,
        bucket: &'a BucketInfo,
        clock: Clock,
        expiry_days: u32,
    ) -> BoxFuture<'a, Result<Option<Usage>>> {
        Box::pin(async move {
            let Some(index) = bucket.index_name() else { return Ok(None) };
            unless_missing(self.measure_index(bucket, &index, clock, expiry_days).await.map_err(|stop| match stop {
                Stop::Failed(error) => error,
                _ => StoreError::Busy.into(),
            }))
        })
    }

    async fn measure_index(&self, bucket: &BucketInfo, name: &str, clock: Clock, expiry_days: u32) -> Served<Usage> {
        let (index, rules) = (Indexed(self.indexes.open_once(name).await?), bucket.lifecycle()?);
        let (mut usage, mut query, mut after) =
            (Usage::default(), Query { items_max: PAGE_ITEMS, ..Query::default() }, None);
        loop {
            let page = index.uploads(&query, after).await?;
            for item in page.items {
                let Item::Entry { key, value: upload, .. } = item else { continue };
                // The abort compares the upload's guard, so it fails if a part has arrived meanwhile.
                if expiry_days > 0
                    && rules.is_none_or(|rules| rules.abortion(&key, upload.started_ms, clock).is_none())
                    && index.is_idle(&key, &upload, clock, expiry_days).await?
                    && Indexed(self.indexes.open(name).await?).abort(&key, &upload).await?
                {
                    tracing::info!(bucket = bucket.name, key, "aborted an upload that was idle for {expiry_days} days");
                } else {
                    add(&mut usage.uploads, upload.size);
                    if index.is_idle(&key, &upload, clock, IDLE_DAYS).await? {
                        add(&mut usage.idle_uploads, upload.size);
                    }
                }
                (query.after, after) = (key.into(), Some(upload.id));
            }
            if !page.more {
                break;
            }
        }
        usage.all = index.0.usage().await?;
        let has_versions = bucket.versioning() != Versioning::Never;
        if has_versions {
            usage.noncurrent = index.noncurrent().await?;
        }
        Ok(Usage { examined_ms: (has_versions || usage.uploads.0 > 0).then_some(clock.now_ms), ..usage })
    }
}
