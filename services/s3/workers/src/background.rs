//! The workers of a gateway, and the same work on an operator's request.

use std::{sync::Arc, time::Duration};

use client::Result;
use futures::future::BoxFuture;
use s3_store::{
    Storage,
    garbage::{Collected, GRACE_MS},
    legacy::garbage::{Collector, Grace},
    objects::Actor,
    timers::pause,
};
use telemetry::{Counter, CounterBy, Gauge, MetricRegistry, clock::boot_clock_now};

use crate::{
    Progress, Worker,
    data_check::DataCheckWorker,
    delivery::{DELIVERIES_AT_ONCE, Servers, deliver},
    destinations::Destinations,
    garbage::Collection,
    lifecycle,
    orphan_scan::{OrphanScan, Swept},
    partitioning::PartitioningWorker,
    queue_worker::{Handler, QueueWorker},
    replication::{ReplicationWorker, Replicator, status::StatusWorker},
    usage::UsageWorker,
    vault::TokenWorker,
};

/// How often the records of other gateways are read, and legacy buckets are converted if that has become possible.
const SCAN_INTERVAL: Duration = Duration::from_secs(15);
/// How often the shards of legacy buckets are searched for garbage.
const COLLECT_INTERVAL: Duration = Duration::from_secs(60);
/// How often a gateway with waiting garbage checks whether space is short.
const SPACE_INTERVAL: Duration = Duration::from_secs(2);
/// Tasks of one queue that a gateway runs at once.
const TASKS_AT_ONCE: usize = 4;

pub struct Background {
    pub destinations: Destinations,
    storage: Arc<Storage>,
    actor: &'static dyn Actor,
    servers: Servers,
    legacy: Collector,
    events: CounterBy,
    garbage_removed: Counter,
    garbage_waiting: Gauge,
    orphans_removed: Counter,
    lifecycle_actions: CounterBy,
    replicator: Arc<Replicator>,
    replication_status: StatusWorker,
}

impl std::fmt::Debug for Background {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Background")
    }
}

impl Background {
    /// `actor` makes the changes that lifecycle rules prescribe.
    pub fn new(storage: Arc<Storage>, actor: &'static dyn Actor, registry: &MetricRegistry) -> Arc<Self> {
        Arc::new(Self {
            destinations: Destinations::new(storage.users.object().clone()),
            replicator: Replicator::new(Arc::clone(&storage), actor, registry),
            replication_status: StatusWorker::new(Arc::clone(&storage), registry),
            storage,
            actor,
            servers: Servers::default(),
            legacy: Collector::default(),
            events: registry.counter_by("events", "", "outcome", "Attempts to deliver an event, by outcome."),
            garbage_removed: registry.counter(
                "garbage_removed",
                "",
                "Replaced or deleted objects and parts whose data was removed.",
            ),
            garbage_waiting: registry.gauge(
                "garbage_waiting",
                "",
                "Batches of garbage that wait for removal, up to 1000.",
            ),
            orphans_removed: registry.counter("swept", "", "Orphaned uploads of dead gateways that were removed."),
            lifecycle_actions: registry.counter_by("lifecycle_actions", "", "action", "Actions of lifecycle rules."),
        })
    }

    pub fn workers(self: &Arc<Self>) -> Vec<Box<dyn Worker>> {
        let storage = &self.storage;
        let on_queue = |name, queue, at_once, handler: Handler<Self>| {
            Box::new(QueueWorker::new(name, queue, at_once, Arc::clone(self), handler))
        };
        vec![
            on_queue("garbage", storage.garbage.clone(), TASKS_AT_ONCE, |this, task| {
                Box::pin(async move { this.collection(false).garbage(task).await })
            }),
            on_queue("bucket-cleanup", storage.buckets.cleanup.clone(), TASKS_AT_ONCE, |this, task| {
                Box::pin(async move { this.collection(false).cleanup(task).await })
            }),
            on_queue("lifecycle", storage.buckets.lifecycle.clone(), TASKS_AT_ONCE, |this, task| {
                Box::pin(lifecycle::run(&this.storage, this.actor, &this.lifecycle_actions, task))
            }),
            on_queue("events", storage.events.clone(), DELIVERIES_AT_ONCE, |this, task| {
                Box::pin(deliver(&this.storage, &this.destinations, &this.events, &this.servers, task))
            }),
            Box::new(ReplicationWorker::new(Arc::clone(&self.replicator))),
            Box::new(self.replication_status.clone()),
            Box::new(OrphanWorker(Arc::clone(self), OrphanScan::new(Arc::clone(storage)))),
            Box::new(ConversionWorker(Arc::clone(storage))),
            Box::new(PartitioningWorker::new(Arc::clone(storage))),
            Box::new(GarbageScanWorker(Arc::clone(self))),
            Box::new(EarlyGarbageWorker(Arc::clone(self))),
            Box::new(UsageWorker::new(Arc::clone(storage))),
            Box::new(DataCheckWorker::new(Arc::clone(storage), self.actor)),
            Box::new(TokenWorker::new(Arc::clone(storage))),
        ]
    }

    fn collection(&self, is_forced: bool) -> Collection<'_> {
        Collection::new(&self.storage, &self.garbage_removed, is_forced)
    }

    /// Searches the shards of all legacy buckets, as long as there are any.
    async fn collect_legacy(&self, grace: Grace) -> Result<Collected> {
        let Storage { buckets, blobs, .. } = &*self.storage;
        if buckets.format().await? == Some(true) {
            return Ok(Collected::default());
        }
        let collected = self.legacy.round(buckets, blobs, grace).await?;
        self.garbage_removed.add(collected.removed);
        Ok(collected)
    }

    /// Partitions the tables of a new cluster, which need not wait for the worker.
    pub fn partition_if_unused(&self) -> BoxFuture<'_, Result<bool>> {
        Box::pin(self.storage.partition_if_unused())
    }

    /// Removes all garbage now, even if it is being downloaded.
    pub fn collect(&self) -> BoxFuture<'_, Result<Collected>> {
        Box::pin(async move {
            let legacy = self.collect_legacy(Grace::None).await?;
            let Collected { removed, bytes, .. } = self.collection(true).everything().await?;
            Ok(Collected { removed: removed + legacy.removed, bytes: bytes + legacy.bytes, ..legacy })
        })
    }

    /// Cleans up after dead gateways, once. Waits until it can tell which gateways are dead.
    pub fn scan_for_orphans(&self) -> BoxFuture<'_, Result<Swept>> {
        Box::pin(async move {
            let mut scan = OrphanScan::new(Arc::clone(&self.storage));
            let (mut all, started) = (scan.round().await?, boot_clock_now());
            while scan.has_silent_writer(started) {
                pause(Duration::from_secs(1)).await;
                let Swept { gateways, removed, kept } = scan.round().await?;
                all =
                    Swept { gateways: all.gateways + gateways, removed: all.removed + removed, kept: all.kept + kept };
            }
            Ok(all)
        })
    }
}

struct OrphanWorker(Arc<Background>, OrphanScan);

impl Worker for OrphanWorker {
    fn name(&self) -> &'static str {
        "orphan-scan"
    }

    fn work(&mut self) -> BoxFuture<'_, Result<Progress>> {
        let Self(background, scan) = self;
        Box::pin(async move {
            if background.storage.intents.is_renewed() {
                background.orphans_removed.add(scan.round().await?.removed);
            } else {
                // An unchanged record proves nothing while records cannot be written.
                *scan = OrphanScan::new(Arc::clone(&background.storage));
            }
            Ok(Progress::Idle(SCAN_INTERVAL))
        })
    }
}

struct ConversionWorker(Arc<Storage>);

impl Worker for ConversionWorker {
    fn name(&self) -> &'static str {
        "bucket-conversion"
    }

    fn work(&mut self) -> BoxFuture<'_, Result<Progress>> {
        Box::pin(
            async move { Ok(if self.0.convert_all().await? { Progress::Done } else { Progress::Idle(SCAN_INTERVAL) }) },
        )
    }
}

/// Collects the garbage of legacy buckets, and counts all waiting garbage.
struct GarbageScanWorker(Arc<Background>);

impl Worker for GarbageScanWorker {
    fn name(&self) -> &'static str {
        "garbage-scan"
    }

    fn work(&mut self) -> BoxFuture<'_, Result<Progress>> {
        Box::pin(async move {
            let waiting = self.0.collect_legacy(Grace::After(Duration::from_millis(GRACE_MS))).await?.waiting;
            // Later tasks remove only tombstones.
            let queue = &self.0.storage.garbage;
            let queued = queue.due(queue.now_ms() + 2 * GRACE_MS, b"", 1000).await?.len();
            self.0.garbage_waiting.set(f64::from(u32::try_from(waiting + queued as u64).unwrap_or(u32::MAX)));
            Ok(Progress::Idle(COLLECT_INTERVAL))
        })
    }
}

struct EarlyGarbageWorker(Arc<Background>);

impl Worker for EarlyGarbageWorker {
    fn name(&self) -> &'static str {
        "early-garbage"
    }

    fn work(&mut self) -> BoxFuture<'_, Result<Progress>> {
        Box::pin(async move {
            Ok(if self.0.collection(false).early().await? { Progress::Busy } else { Progress::Idle(SPACE_INTERVAL) })
        })
    }
}
