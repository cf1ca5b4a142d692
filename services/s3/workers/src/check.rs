//! Checks a bucket's index against its data and its counters, while the bucket serves requests.

use client::{Error, Result};
use futures::future::{BoxFuture, try_join_all};
use index::{Batch, Counters, Update, Updated};
use s3_store::{
    StoreError,
    objects::{Actor, Deletion, Item, Precondition, Query, Store, Version},
};

const CHECKS_AT_ONCE: usize = 16;
/// Damaged versions that `ika s3 bucket check` names.
const LISTED_MAX: usize = 10_000;

/// What a check may change. The default is nothing.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Repairs {
    /// Correct the object count and size, and finish interrupted splits of the index.
    pub counters: bool,
    /// Remove the versions whose data is incomplete, unless object lock protects them.
    pub remove_damaged: bool,
}

/// An object version whose data is missing or too short.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DamagedVersion {
    pub key: String,
    pub version_id: String,
    pub is_removed: bool,
}

/// The result of a check.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct BucketCheck {
    /// Versions and delete markers that were checked.
    pub versions: u64,
    /// The first 10,000 damaged versions.
    pub damaged: Vec<DamagedVersion>,
    /// Damaged versions that are still in the index.
    pub damaged_left: u64,
    /// The objects and bytes by which the counters were too high. `None` if writes kept them from being checked.
    pub counter_excess: Option<[i64; 2]>,
}

pub fn check_bucket<'a>(
    store: &'a Store,
    actor: &'a dyn Actor,
    repairs: Repairs,
) -> BoxFuture<'a, Result<BucketCheck>> {
    Box::pin(async move {
        let (mut report, mut page) = (BucketCheck::default(), store.versions_after(None).await?);
        while !page.is_empty() {
            report.versions += page.len() as u64;
            let damaged = check_versions(store, actor, &page, repairs).await?;
            report.damaged_left += damaged.iter().filter(|version| !version.is_removed).count() as u64;
            report.damaged.extend(damaged);
            report.damaged.truncate(LISTED_MAX);
            page = store.versions_after(page.last()).await?;
        }
        crate::data_check::note_check(&store.storage, store.bucket.id, report.damaged_left).await?;
        report.counter_excess = check_counters(store, repairs).await?;
        Ok(report)
    })
}

/// Returns those of the versions whose data is incomplete.
pub(crate) async fn check_versions(
    store: &Store,
    actor: &dyn Actor,
    versions: &[(String, Version)],
    repairs: Repairs,
) -> Result<Vec<DamagedVersion>> {
    let mut damaged = Vec::new();
    for versions in versions.chunks(CHECKS_AT_ONCE) {
        let checks: Vec<_> =
            versions.iter().map(|(key, version)| check_version(store, actor, key, version, repairs)).collect();
        damaged.extend(try_join_all(checks).await?.into_iter().flatten());
    }
    Ok(damaged)
}

async fn is_complete(store: &Store, key: &str, version: &Version) -> Result<bool> {
    let Some(parts) = store.parts_of(key, version).await? else { return Ok(false) };
    for part in &parts {
        if !store.storage.blobs.is_complete(part).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn check_version(
    store: &Store,
    actor: &dyn Actor,
    key: &str,
    version: &Version,
    repairs: Repairs,
) -> Result<Option<DamagedVersion>> {
    // A transition may have moved a part during the first attempt, and a client may have replaced the version.
    for _ in 0..2 {
        if is_complete(store, key, version).await?
            || store.version(key, Some(version.id)).await?.is_none_or(|now| now.guard != version.guard)
        {
            return Ok(None);
        }
    }
    let condition = Precondition { unchanged: Some(version.guard.clone()), ..Precondition::default() };
    let deletion = Deletion { id: Some(version.id), condition, ..Deletion::default() };
    let is_removed = repairs.remove_damaged
        && match store.delete(key, &deletion, actor).await {
            Err(StoreError::Locked) => false,
            removed => removed?.is_some(),
        };
    Ok(Some(DamagedVersion { key: key.to_owned(), version_id: version.shown_id(), is_removed }))
}

/// What the counters should be.
async fn count(store: &Store) -> Result<Counters> {
    let (mut sum, mut page) = ([0, 0], store.versions_after(None).await?);
    while !page.is_empty() {
        sum = page.iter().map(|(_, version)| version.weight()).fold(sum, |sum, one| [sum[0] + one[0], sum[1] + one[1]]);
        page = store.versions_after(page.last()).await?;
    }
    let (mut query, mut after) = (Query { items_max: 500, ..Query::default() }, None);
    loop {
        let page = store.uploads(&query, after).await?;
        for item in page.items {
            let Item::Entry { key, value: upload, .. } = item else { continue };
            let [objects, bytes] = upload.weight();
            sum = [sum[0] + objects, sum[1] + bytes];
            (query.after, after) = (key.into(), Some(upload.id));
        }
        if !page.more {
            return Ok(sum);
        }
    }
}

async fn check_counters(store: &Store, repairs: Repairs) -> Result<Option<Counters>> {
    let index = store.storage.indexes.open(&store.bucket.index_name().ok_or(StoreError::NotUpgraded)?).await?;
    if repairs.counters {
        index.maintain().await?;
    }
    let (stored, counted) = (index.counters().await?, count(store).await?);
    if stored == counted {
        return Ok(Some([0, 0]));
    }
    // A scan is not a snapshot, so a difference counts only if it repeats exactly.
    if count(store).await? != counted || index.counters().await? != stored {
        return Ok(None);
    }
    let excess = [stored[0].wrapping_sub(counted[0]), stored[1].wrapping_sub(counted[1])];
    // An update needs a key. No record has this one.
    let update =
        Update { batch: Batch::default().delete("c"), deltas: excess.map(i64::wrapping_neg), ..Update::default() };
    if repairs.counters && !matches!(index.update(update).await?, Updated::Applied(_)) {
        return Err(Error::retry("the bucket is being removed"));
    }
    Ok(Some(excess))
}
