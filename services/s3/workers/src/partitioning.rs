//! Decides when this gateway converts the tables of the meta pool to partitions.

use std::{sync::Arc, time::Duration};

use client::Result;
use futures::future::BoxFuture;
use s3_store::Storage;
use telemetry::clock::boot_clock_now;
use types::Time;

use crate::{Progress, Worker};

/// How long the conversion must have been permitted. An older gateway that is only restarting returns in that time.
const QUIET_TIME: Duration = Duration::from_secs(30);
const INTERVAL: Duration = Duration::from_secs(5);
/// How often the other gateways check after the conversion whether they have become the newest.
const STRAYS_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) struct PartitioningWorker {
    storage: Arc<Storage>,
    permitted_since: Option<Time>,
}

impl PartitioningWorker {
    pub fn new(storage: Arc<Storage>) -> Self {
        Self { storage, permitted_since: None }
    }
}

impl Worker for PartitioningWorker {
    fn name(&self) -> &'static str {
        "partitioning"
    }

    fn work(&mut self) -> BoxFuture<'_, Result<Progress>> {
        Box::pin(async move {
            // A failed attempt is repeated only after the quiet time.
            let (storage, since) = (&self.storage, self.permitted_since.take().unwrap_or_else(boot_clock_now));
            let pause = if storage.is_partitioned().await? { STRAYS_INTERVAL } else { INTERVAL };
            // Concurrent attempts are safe, but cancel each other.
            let newest = storage.intents.gateways().await?.into_iter().rfind(|gateway| gateway.knows_partitions);
            if newest.is_none_or(|newest| newest.writer != storage.client_id()) {
                return Ok(Progress::Idle(pause));
            }
            if storage.is_partitioned().await? {
                storage.users.adopt_strays().await?;
            } else if storage.may_partition().await? {
                if boot_clock_now().since(since) >= QUIET_TIME {
                    storage.partition().await?;
                }
                self.permitted_since = Some(since);
            }
            Ok(Progress::Idle(INTERVAL))
        })
    }
}
