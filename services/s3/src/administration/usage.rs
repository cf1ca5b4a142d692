//! The usage of all buckets, as the commands, the REST API and the metrics show it, and the expiry of idle uploads.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use client::{Error, ErrorKind, Result, classes::s3_index::Tag};
use futures::future::{BoxFuture, join_all};
use s3_store::{
    buckets::{Bucket, BucketInfo},
    usage::Usage,
};
use types::Release;

use super::{Administration, BucketUsage};

const READS_AT_ONCE: usize = 32;
const EXPIRY_DAYS_MAX: u32 = 3650;

/// Numbers by their JSON keys.
pub type UsageFigures = BTreeMap<&'static str, u64>;

/// A page of the buckets, and the sums over all buckets.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct UsageReport {
    /// By name. The figures are `current_bytes`, `noncurrent_objects`, `noncurrent_bytes`, `uploads`, `upload_bytes`,
    /// `idle_uploads` and `idle_upload_bytes`, or none until a gateway has measured the bucket. A bucket whose
    /// index is damaged has `damaged_indexes`, and the numbers of its last measurement.
    pub rows: Vec<(BucketUsage, UsageFigures)>,
    /// Whether buckets follow the page.
    pub is_cut: bool,
    /// The number of all buckets.
    pub buckets: usize,
    /// The figures of the rows, with `objects`, `bytes` and `unmeasured_buckets`. `damaged_indexes` covers only the
    /// rows and the unmeasured buckets.
    pub totals: UsageFigures,
}

/// The counters may be newer than the record. What was removed since then counts as dead data first, so that live data
/// does not appear as dead.
fn figures(Usage { all, noncurrent, uploads, idle_uploads, .. }: Usage, objects: u64, bytes: u64) -> UsageFigures {
    let dead_bytes = bytes.saturating_sub(all.1.saturating_sub(noncurrent.1 + uploads.1));
    let noncurrent_bytes = noncurrent.1.min(dead_bytes);
    let upload_bytes = uploads.1.min(dead_bytes - noncurrent_bytes);
    UsageFigures::from([
        ("current_bytes", bytes - noncurrent_bytes - upload_bytes),
        ("noncurrent_objects", noncurrent.0.saturating_sub(all.0.saturating_sub(objects)).min(objects)),
        ("noncurrent_bytes", noncurrent_bytes),
        ("uploads", uploads.0),
        ("upload_bytes", upload_bytes),
        ("idle_uploads", idle_uploads.0),
        ("idle_upload_bytes", idle_uploads.1.min(upload_bytes)),
    ])
}

impl Administration {
    /// Lists up to `rows_max` buckets whose names follow `after`. It reads the counters of those buckets and of the
    /// unmeasured ones, and only the usage records of all others.
    pub fn usage_report<'a>(&'a self, after: &'a str, rows_max: usize) -> BoxFuture<'a, Result<UsageReport>> {
        Box::pin(async move {
            let storage = &self.gateway.storage;
            let (buckets, records) = (storage.buckets.list_records(None).await?, storage.usage_records().await?);
            let following = buckets.iter().filter(|bucket| bucket.name.as_str() > after);
            let is_cut = following.clone().nth(rows_max).is_some();
            let rows = following.take(rows_max).map(|bucket| bucket.id).collect();
            Ok(UsageReport { is_cut, ..self.report_of(buckets, records, rows).await? })
        })
    }

    /// As [`Self::usage_report`], but lists the `rows_max` buckets with the most bytes. A measured bucket competes with
    /// the size in its usage record.
    pub fn largest_buckets(&self, rows_max: usize) -> BoxFuture<'_, Result<UsageReport>> {
        Box::pin(async move {
            let storage = &self.gateway.storage;
            let (buckets, records) = (storage.buckets.list_records(None).await?, storage.usage_records().await?);
            let (mut rows, unmeasured): (Vec<Tag>, Vec<Tag>) =
                buckets.iter().map(|bucket| bucket.id).partition(|id| records.contains_key(id));
            rows.sort_by_key(|id| Reverse(records[id].all.1));
            let rows = rows.into_iter().take(rows_max).chain(unmeasured).collect();
            let mut report = self.report_of(buckets, records, rows).await?;
            report.rows.sort_by_key(|(usage, _)| Reverse(usage.bytes));
            report.rows.truncate(rows_max);
            report.rows.sort_by(|(left, _), (right, _)| left.bucket.name.cmp(&right.bucket.name));
            Ok(UsageReport { is_cut: report.rows.len() < report.buckets, ..report })
        })
    }

    /// As [`Self::usage_report`], but the totals cover only the page, and the cost does not grow with other buckets.
    pub fn usage_page<'a>(&'a self, after: &'a str, rows_max: usize) -> BoxFuture<'a, Result<UsageReport>> {
        Box::pin(async move {
            let storage = &self.gateway.storage;
            let mut buckets = storage.buckets.records_after(after, rows_max.saturating_add(1)).await?;
            let is_cut = buckets.len() > rows_max;
            buckets.truncate(rows_max);
            let records = storage.usage_records_of(&buckets).await?;
            let rows = buckets.iter().map(|bucket| bucket.id).collect();
            Ok(UsageReport { is_cut, ..self.report_of(buckets, records, rows).await? })
        })
    }

    fn report_of(
        &self,
        buckets: Vec<BucketInfo>,
        records: BTreeMap<Tag, Usage>,
        rows: BTreeSet<Tag>,
    ) -> BoxFuture<'_, Result<UsageReport>> {
        Box::pin(async move {
            let storage = &self.gateway.storage;
            let is_row = |bucket: &BucketInfo| rows.contains(&bucket.id);
            let mut report = UsageReport { totals: figures(Usage::default(), 0, 0), ..UsageReport::default() };
            report.totals.extend([("objects", 0), ("bytes", 0), ("unmeasured_buckets", 0), ("damaged_indexes", 0)]);
            for buckets in buckets.chunks(READS_AT_ONCE) {
                let mut reads = Vec::new();
                for bucket in buckets {
                    reads.push(match records.get(&bucket.id).filter(|_| !is_row(bucket)) {
                        None => storage.counters(bucket),
                        Some(record) => Box::pin(std::future::ready(Ok(Some(record.all)))),
                    });
                }
                for (counters, bucket) in join_all(reads).await.into_iter().zip(buckets) {
                    let record = records.get(&bucket.id);
                    let is_damaged = counters.as_ref().is_err_and(|error| error.kind == ErrorKind::Damaged);
                    let counters =
                        if is_damaged { Some(record.map_or((0, 0), |record| record.all)) } else { counters? };
                    let Some((objects, bytes)) = counters else { continue };
                    let mut own = record.map(|record| figures(*record, objects, bytes)).unwrap_or_default();
                    own.extend(is_damaged.then_some(("damaged_indexes", 1)));
                    let counted =
                        [("objects", objects), ("bytes", bytes), ("unmeasured_buckets", record.is_none().into())];
                    for (key, value) in own.clone().into_iter().chain(counted) {
                        *report.totals.entry(key).or_default() += value;
                    }
                    report.buckets += 1;
                    if is_row(bucket) {
                        report.rows.push((BucketUsage { bucket: Bucket::clone(bucket), objects, bytes }, own));
                    }
                }
            }
            Ok(report)
        })
    }

    /// The days without a new part after which the gateways abort an upload that no lifecycle rule covers; 0 for never.
    pub fn upload_expiry_days(&self) -> BoxFuture<'_, Result<u32>> {
        Box::pin(async move { Ok(*self.gateway.storage.upload_expiry().read().await?) })
    }

    /// Changes [`Self::upload_expiry_days`].
    pub fn set_upload_expiry_days(&self, days: u32) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if days > EXPIRY_DAYS_MAX {
                return Err(Error::invalid(format!(
                    "invalid number of days `{days}`: expected 0 to {EXPIRY_DAYS_MAX}"
                )));
            }
            self.gateway.storage.require_release(Release::SIXTH).await?;
            self.gateway.storage.upload_expiry().change(|stored| Ok(std::mem::replace(stored, days))).await.map(drop)
        })
    }
}

#[cfg(test)]
#[test]
fn removed_versions_do_not_make_the_current_one_appear_noncurrent() {
    let shown = figures(Usage { all: (4, 400), noncurrent: (3, 300), ..Usage::default() }, 1, 100);
    assert_eq!(["current_bytes", "noncurrent_bytes", "noncurrent_objects"].map(|key| shown[key]), [100, 0, 0]);
}
