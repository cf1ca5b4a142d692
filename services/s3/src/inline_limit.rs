//! Tells the monitors whether the index pool has reached `inline_pool_bytes`, for the health check `S3_INLINE_LIMIT`.

use std::{sync::Arc, time::Duration};

use client::{Result, records::S3_INLINE_LIMIT};
use futures::future::BoxFuture;
use s3_store::Storage;
use s3_workers::{Progress, Worker};
use types::Release;

const INTERVAL: Duration = Duration::from_secs(10);

/// Every gateway reports its own changes. All gateways read the same statistics, so the last report is right.
pub(crate) struct InlineLimitReporter {
    storage: Arc<Storage>,
    reported: Option<bool>,
}

impl InlineLimitReporter {
    pub fn new(storage: Arc<Storage>) -> Self {
        Self { storage, reported: None }
    }

    async fn report(&mut self, is_reached: bool) -> Result<()> {
        let cluster = &self.storage.cluster;
        if self.reported == Some(is_reached) || !cluster.map().daemons_support(Release::FIFTH) {
            return Ok(());
        }
        cluster.record(S3_INLINE_LIMIT).publish(is_reached.then(|| "reached".to_owned())).await?;
        self.reported = Some(is_reached);
        Ok(())
    }
}

impl Worker for InlineLimitReporter {
    fn name(&self) -> &'static str {
        "inline-limit"
    }

    fn work(&mut self) -> BoxFuture<'_, Result<Progress>> {
        Box::pin(async move {
            if let Some(is_reached) = self.storage.inlining.is_at_limit() {
                self.report(is_reached).await?;
            }
            Ok(Progress::Idle(INTERVAL))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn health_warns_while_the_index_pool_is_at_its_limit() {
        let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
        let s3 = crate::Administration::open(cluster.connect().await.unwrap()).await.unwrap();
        let storage = &s3.gateway.storage;
        let mut reporter = InlineLimitReporter::new(Arc::clone(storage));
        for is_reached in [false, true, false] {
            reporter.report(is_reached).await.unwrap();
            let health = storage.cluster.command_line(&["health"], "").await.unwrap();
            assert_eq!(String::from_utf8_lossy(&health.output).contains("S3_INLINE_LIMIT"), is_reached);
        }
    }
}
