//! Everything that the requests of one gateway share.

use std::{sync::Arc, time::Duration};

use client::{Cluster, Result};
use futures::future::BoxFuture;
use s3_store::{Storage, options::Shared};
use s3_workers::{Background, Progress, Statuses, Supervisor, Worker};

use crate::{
    access::Access,
    access_log::LogWriter,
    defaults::BucketDefaults,
    inline_limit::InlineLimitReporter,
    key_refresh::KeyRefresher,
    key_usage::UsageWriter,
    metrics::Metrics,
    notifications::Internal,
    request_health::HealthReporter,
    trace::{FOLLOWER_KEY, Tracer},
};

/// The region that a gateway shows unless told otherwise.
pub const REGION_DEFAULT: &str = "us-east-1";

/// What a gateway is given.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Its name: a gateway that starts takes over from one of the same name that died.
    pub name: String,
    /// Where clients find it, like `http://127.0.0.1:7480`.
    pub endpoint: String,
    /// Shown to clients; requests for any region are served.
    pub region: String,
}

#[derive(Debug)]
pub(crate) struct Gateway {
    pub settings: Settings,
    pub storage: Arc<Storage>,
    pub background: Arc<Background>,
    pub workers: Statuses,
    pub access: Access,
    pub defaults: Shared<BucketDefaults>,
    pub metrics: Metrics,
    pub tracer: Tracer,
}

impl Gateway {
    pub fn open(cluster: Cluster, settings: Settings) -> BoxFuture<'static, Result<Arc<Self>>> {
        Box::pin(async move {
            let metrics = Metrics::default();
            let storage =
                Storage::open(cluster, &settings.name, &settings.endpoint, &s3_workers::Vault, &metrics.registry)
                    .await?;
            let background = Background::new(Arc::clone(&storage), &Internal, &metrics.registry);
            let (workers, access) = (Statuses::new(&metrics.registry), Access::new(&storage));
            let defaults = BucketDefaults::record(&storage);
            Ok(Arc::new(Self {
                settings,
                storage,
                background,
                workers,
                access,
                defaults,
                metrics,
                tracer: Tracer::default(),
            }))
        })
    }

    /// Starts all background work. Dropping the supervisor ends it.
    pub fn start_workers(self: &Arc<Self>) -> Supervisor {
        let mut workers = self.background.workers();
        workers.push(Box::new(LogWriter(Arc::clone(self))));
        workers.push(Box::new(UsageWriter::new(Arc::clone(self))));
        workers.push(Box::new(KeyRefresher(Arc::clone(self))));
        workers.push(Box::new(InlineLimitReporter::new(Arc::clone(&self.storage))));
        workers.push(Box::new(HealthReporter::new(Arc::clone(self))));
        let announcement = self.storage.cluster.announce_gateway(&self.settings.name, self.storage.pool_ids());
        workers.push(Box::new(Announcer(Arc::clone(self), announcement)));
        Supervisor::start(workers, &self.workers)
    }
}

/// Tells the monitors that the gateway runs and which pools it uses, so that they guard those pools. The read of the
/// options also finds a new follower of the request trace.
struct Announcer(Arc<Gateway>, client::Announcement);

impl Worker for Announcer {
    fn name(&self) -> &'static str {
        "announcement"
    }

    fn work(&mut self) -> BoxFuture<'_, Result<Progress>> {
        Box::pin(async move {
            let Gateway { storage, tracer, .. } = &*self.0;
            storage.admission.set_osds(storage.cluster.map().up_osds().count());
            tracer.note_follower(storage.options.read_beside(FOLLOWER_KEY).await?);
            self.1.set_pools(storage.pool_ids());
            Ok(Progress::Idle(Duration::from_secs(2)))
        })
    }

    fn finish(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(self.1.end())
    }
}
