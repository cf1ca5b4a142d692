//! S3 buckets as the dashboard shows them. Who knows them is given to the manager: it does not know the gateway.

use std::collections::BTreeMap;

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

/// A bucket with the figures of its usage record.
#[derive(Debug, Serialize)]
pub(crate) struct ListedBucket {
    #[serde(flatten)]
    pub row: BucketRow,
    #[serde(flatten)]
    pub figures: UsageFigures,
}

/// Numbers by their JSON keys.
pub(crate) type UsageFigures = BTreeMap<&'static str, u64>;

/// Some buckets by name, with the number and the usage of all. It serializes as its rows.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub struct BucketList {
    pub(crate) rows: Vec<ListedBucket>,
    #[serde(skip)]
    pub(crate) total: usize,
    #[serde(skip)]
    pub(crate) usage: UsageFigures,
}

impl BucketList {
    /// `total` and `usage` cover all buckets. A figure that is not known is omitted.
    pub fn new(rows: impl IntoIterator<Item = (BucketRow, UsageFigures)>, total: usize, usage: UsageFigures) -> Self {
        let rows: Vec<_> = rows.into_iter().map(|(row, figures)| ListedBucket { row, figures }).collect();
        Self { total: total.max(rows.len()), rows, usage }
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

    /// At most `rows_max` buckets, the largest if the source knows them. By default, no usage figures are known.
    async fn list(&self, cluster: &Cluster, rows_max: usize) -> Result<BucketList> {
        let rows = self.buckets(cluster, rows_max).await?;
        let total = if rows.len() < rows_max { rows.len() } else { self.count(cluster).await? };
        Ok(BucketList::new(rows.into_iter().map(|row| (row, UsageFigures::new())), total, UsageFigures::new()))
    }
}
