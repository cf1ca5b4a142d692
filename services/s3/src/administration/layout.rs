//! The objects in which buckets are stored, for `ika affected` and `ika s3 repair`.

use client::{Cluster, Error, Object, Result};
use futures::future::BoxFuture;
use s3_store::{
    objects::records::version_key,
    pools::Pools,
    repair::{Repair, UnreferencedScan, repair_meta_objects},
};

use super::Administration;

/// The version of an S3 object that a stored object belongs to.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct StoredVersion<'a> {
    /// The S3 key.
    pub key: &'a str,
    /// `null` in a bucket without versioning.
    pub version_id: &'a str,
}

impl Administration {
    /// Replaces the lost objects of the catalog, the users and the bucket indexes, so that the rest is served. A bucket
    /// whose record is lost becomes `recovered-ID`, and belongs to `owner`.
    pub fn repair<'a>(&'a self, owner: &'a str) -> BoxFuture<'a, Result<Repair>> {
        Box::pin(self.gateway.storage.repair(owner))
    }

    /// Runs [`Self::repair`] on a cluster whose lost metadata may keep [`Self::open`] from succeeding.
    pub fn open_and_repair(cluster: Cluster, owner: &str) -> BoxFuture<'_, Result<Repair>> {
        Box::pin(async move {
            let first = repair_meta_objects(&Pools::open(&cluster).await?.meta).await?;
            let mut report = Self::open(cluster).await?.repair(owner).await?;
            report.repaired.splice(..0, first);
            Ok(report)
        })
    }

    /// Begins a search for the data that no bucket index references, such as that of the keys in a lost leaf.
    pub fn scan_unreferenced(&self) -> BoxFuture<'_, Result<UnreferencedScan>> {
        self.gateway.storage.scan_unreferenced()
    }

    /// The names of all buckets. Reads no bucket index.
    pub fn all_bucket_names(&self) -> BoxFuture<'_, Result<Vec<String>>> {
        Box::pin(async move {
            Ok(self.gateway.storage.buckets.list(None).await?.into_iter().map(|bucket| bucket.name).collect())
        })
    }

    /// Visits the objects of a bucket's index, without a version, and then the data objects of every version. For
    /// inline data, that is a leaf of the index. Reads only the index.
    pub fn visit_stored_objects<'a>(
        &'a self,
        bucket: &'a str,
        mut visit: impl FnMut(Option<StoredVersion<'_>>, &Object) + Send + 'a,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let storage = &self.gateway.storage;
            let Some(bucket) = storage.buckets.look(bucket).await? else { return Ok(()) };
            let mut visit_index = |name: String| visit(None, &storage.pools.index.object(name));
            if let Some(name) = bucket.index_name() {
                visit_index(format!("{name}.root"));
                let index = storage.indexes.open(&name).await?;
                index.leaves().await?.into_iter().for_each(|leaf| visit_index(index.leaf_object(leaf)));
            } else {
                (0..bucket.shards).for_each(|shard| visit_index(format!("{}.{shard}", bucket.id)));
            }
            let store = storage.store(&bucket).await?;
            let (mut page, mut outcome) = (store.versions_after(None).await?, Ok(()));
            while !page.is_empty() {
                for (key, version) in &page {
                    if let Some(name) = bucket.index_name().filter(|_| version.is_inline()) {
                        let index = storage.indexes.open(&name).await?;
                        let leaf = index.leaf_object(index.leaf_of(&version_key(key, version.position)).await?);
                        let version_id = &version.shown_id();
                        visit(Some(StoredVersion { key, version_id }), &storage.pools.index.object(leaf));
                        continue;
                    }
                    let (version_id, parts) = (&version.shown_id(), store.parts_of(key, version).await?);
                    if parts.is_none() {
                        outcome = Err(Error::damaged(format!("the index lacks parts of the key `{key}`")));
                    }
                    for part in parts.unwrap_or_default() {
                        for object in storage.blobs.stripe_objects(&part).await? {
                            visit(Some(StoredVersion { key, version_id }), &object);
                        }
                    }
                }
                page = store.versions_after(page.last()).await?;
            }
            outcome
        })
    }
}
