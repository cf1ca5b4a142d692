//! When the tables of the meta pool may be partitioned, and how older programs are kept out afterwards.

use std::time::Duration;

use client::{Error, ErrorKind, Result};
use futures::future::BoxFuture;
use types::Release;

use crate::{Storage, objects::records::random, table::Table, timers::pause};

impl Storage {
    /// In the order of their conversion. An older gateway would drop an event whose account it cannot find.
    pub(crate) fn tables(&self) -> [&Table; 4] {
        [&self.events.table, &self.garbage.table, &self.buckets.table, &self.users.directory.table]
    }

    /// Whether the catalog, the users and the queues have all been partitioned.
    pub fn is_partitioned(&self) -> BoxFuture<'_, Result<bool>> {
        let [.., last] = self.tables();
        Box::pin(last.refresh())
    }

    /// Whether the gate is at release 4, and every registered writer knows partitions.
    pub async fn may_partition(&self) -> Result<bool> {
        let is_raised = |map: &client::PublishedMap| map.daemons_support(Release::FOURTH);
        Ok((is_raised(&self.cluster.map()) || is_raised(&*self.cluster.refresh_map().await?))
            && self.intents.writers().await?.iter().all(|writer| writer.knows_partitions))
    }

    /// Partitions all tables. Returns `false` if older programs or buckets in their format still prevent that.
    pub async fn partition(&self) -> Result<bool> {
        if !self.may_partition().await? || !self.upgrade().await? || self.buckets.format().await? != Some(true) {
            return Ok(false);
        }
        // An older gateway registers before it creates a bucket. So it meets the barriers, or the gate sees it.
        self.intents.store_barrier().await?;
        self.buckets.store_barrier().await?;
        for table in self.tables() {
            let gate = async {
                let started = || Error::retry("a gateway of an earlier version has started; upgrade it");
                self.may_partition().await?.then_some(()).ok_or_else(started)
            };
            table.convert(Box::pin(gate)).await?;
        }
        tracing::info!("the catalog, the users and the queues are partitioned");
        Ok(true)
    }

    /// Partitions the tables of a cluster that has never had a bucket and has no user.
    pub async fn partition_if_unused(&self) -> Result<bool> {
        if self.buckets.format().await?.is_some() || !self.users.list().await?.is_empty() {
            return Ok(false);
        }
        // Gateways that start together can cancel each other's attempts.
        for _ in 0..3 {
            match self.partition().await {
                Err(error) if matches!(error.kind, ErrorKind::Retry | ErrorKind::Exists) => {
                    pause(Duration::from_millis(random()? % 1000)).await;
                }
                outcome => return outcome,
            }
        }
        self.partition().await
    }
}
