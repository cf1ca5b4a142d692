//! Bucket replication, for operators: the lag of each rule, the remotes that users may replicate to, and resyncs.

pub(crate) mod document;

use client::{Cluster, Error, Result, classes::s3_index::encode};
use futures::future::BoxFuture;
use s3_store::{
    buckets::SettingsChange,
    objects::{Version, records::random},
    replication::{Configuration, SETTING},
};
use s3_workers::replication::{remotes, status::of_all_rules};

use crate::{Administration, notifications::Internal};

pub use s3_workers::replication::{
    remotes::{AllowedRemote, allowed_remotes},
    status::RuleStatus,
};

/// Every enabled replication rule of the cluster, by bucket. Empty if the cluster has no S3.
pub async fn status(cluster: &Cluster) -> Result<Vec<RuleStatus>> {
    match Administration::open_existing(cluster.clone()).await? {
        Some(s3) => s3.replication_status().await,
        None => Ok(Vec::new()),
    }
}

/// Fails unless buckets could replicate to the remote that has this JSON record.
pub fn check_remote(record: &str) -> Result<()> {
    remotes::Access::of_remote(record).map(drop)
}

/// Call before the JSON record of a remote is replaced, or removed if `record` is `None`. If the remote is allowed for
/// replication, this gives the gateways its new location and key, or refuses the change.
pub fn follow_remote<'a>(cluster: &'a Cluster, name: &'a str, record: Option<&'a str>) -> BoxFuture<'a, Result<()>> {
    Box::pin(remotes::follow_remote(cluster, name, record))
}

impl Administration {
    /// Every enabled replication rule, by bucket.
    pub fn replication_status(&self) -> BoxFuture<'_, Result<Vec<RuleStatus>>> {
        of_all_rules(&self.gateway.storage)
    }

    /// Lets the buckets of a user replicate to a remote, with the remote's key.
    pub async fn allow_replication(&self, remote: &str, user: &str) -> Result<()> {
        remotes::allow(&self.gateway.storage, remote, user).await
    }

    /// Each remote with each user whose buckets may replicate to it.
    pub fn replication_permissions(&self) -> BoxFuture<'_, Result<Vec<(String, String)>>> {
        Box::pin(remotes::permissions(&self.gateway.storage))
    }

    /// Takes a permission back. The user's rules stay, and fail within ten seconds.
    pub async fn revoke_replication(&self, remote: &str, user: &str) -> Result<()> {
        remotes::revoke(&self.gateway.storage.cluster, remote, user).await
    }

    /// Sends every version that the bucket's rules select, including replicas and versions that were sent before.
    pub async fn resync_bucket(&self, name: &str) -> Result<()> {
        self.begin_scan(name, Some(self.gateway.storage.clock.now().confirmed_ms())).await
    }

    /// Sends the versions that clients have written since `since_ms`, as if the bucket's rules had existed then.
    /// Returns their number. It reads the whole index of the bucket.
    pub fn replicate_since<'a>(&'a self, name: &'a str, since_ms: u64) -> BoxFuture<'a, Result<u64>> {
        Box::pin(async move {
            let storage = &self.gateway.storage;
            let bucket = self.existing_bucket(name).await?;
            let bucket = storage.bucket_again(&bucket).await?;
            let Some(rules) = bucket.replication()?.filter(|rules| !rules.rules.is_empty()) else { return Ok(0) };
            let store = storage.store(&bucket).await?;
            let mut count = 0;
            let mut next = Some(Vec::new());
            while let Some(from) = next {
                let page;
                (page, next) = store.scan(&from, true).await?;
                for (key, old) in page.into_iter().filter(|(_, version)| version.modified_ms >= since_ms) {
                    let now_ms = storage.clock.now().confirmed_ms();
                    let queue = |version: &mut Version| {
                        if !version.replication.is_shared() {
                            version.track_creation(&key, rules, now_ms);
                        }
                    };
                    let tracked = store.track(&key, old, &queue, &Internal).await?;
                    count += u64::from(tracked.is_some_and(|it| it.awaits_replication(&key, Some(rules))));
                }
            }
            // The scan adds the pending versions to the backlog.
            self.begin_scan(name, None).await.map(|()| count)
        })
    }

    /// Makes the gateways search the bucket for versions to send. With a time, they also send earlier ones again.
    async fn begin_scan(&self, name: &str, resync_ms: Option<u64>) -> Result<()> {
        let (storage, bucket) = (&self.gateway.storage, self.existing_bucket(name).await?);
        let rules = bucket.replication()?.filter(|rules| !rules.rules.is_empty());
        let rules =
            rules.ok_or_else(|| Error::not_found(format!("bucket `{name}` has no enabled replication rule")))?;
        let resync_ms = resync_ms.unwrap_or(rules.resync_ms);
        let new = encode(&Configuration { generation: random()?, resync_ms, ..rules.clone() });
        let change = SettingsChange { values: vec![(SETTING, Some(new))], unchanged: &[SETTING], task: None };
        if !storage.buckets.change_settings(&bucket, change, &Internal).await? {
            return Err(Error::retry(format!("bucket `{name}` is being changed concurrently")));
        }
        storage.backlogs.wake_bucket(&bucket).await
    }
}
