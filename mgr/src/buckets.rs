//! S3 buckets as the dashboard shows them. Who knows them is given to the manager: it does not know the gateway.

use async_trait::async_trait;
use client::{Cluster, Result};
use serde::Serialize;

/// A bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BucketRow {
    /// How users name it.
    pub name: String,
    /// Whose it is.
    pub owner: String,
    /// Objects in it.
    pub objects: u64,
    /// Their bytes.
    pub bytes: u64,
    /// When it was made, in milliseconds since 1970.
    pub created_ms: u64,
}

/// The first buckets by name, and the number of all.
#[derive(Debug)]
pub(crate) struct BucketList {
    pub rows: Vec<BucketRow>,
    pub total: usize,
}

impl BucketList {
    pub async fn read(source: &dyn BucketSource, cluster: &Cluster, rows_max: usize) -> Result<Self> {
        let rows = source.buckets(cluster, rows_max).await?;
        let total = if rows.len() < rows_max { rows.len() } else { source.count(cluster).await?.max(rows.len()) };
        Ok(Self { rows, total })
    }
}

/// Who knows the buckets.
#[async_trait]
pub trait BucketSource: Send + Sync + std::fmt::Debug {
    /// At most so many buckets, by name; none where no gateway ever ran. Must not change the cluster.
    async fn buckets(&self, cluster: &Cluster, count_max: usize) -> Result<Vec<BucketRow>>;

    /// The number of all buckets. The manager asks only if its list may be cut.
    async fn count(&self, cluster: &Cluster) -> Result<usize> {
        Ok(self.buckets(cluster, usize::MAX).await?.len())
    }
}
