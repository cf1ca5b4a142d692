//! Everything that requests share, and the work in the background.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use client::{
    Cluster, Error, ErrorKind, Result,
    classes::s3_index::{Tag, encode},
};
use s3s::S3Result;
use tokio::task::JoinSet;

use crate::{
    access::Access,
    blobs::Blobs,
    buckets::{BucketInfo, Buckets, Layout, SettingsChange},
    cors::Rule,
    encryption::Keys,
    errors::{no_such_bucket, of_cluster, refuse},
    garbage::{Collected, Collection, Collector, GRACE_MS, Grace},
    indexes::Indexes,
    key_locks::KeyLocks,
    ledger::Ledger,
    lifecycle,
    metrics::Metrics,
    options::{Options, Shared},
    outbox::Outboxes,
    pools::{Pools, provide_object},
    queue::Queue,
    shards::Seen,
    sweep::{Sweeper, Swept},
    times::pause,
    users::Users,
};

/// How often the records of other gateways are read, and released buckets are converted if that has become possible.
const SWEEP_INTERVAL: Duration = Duration::from_secs(15);
/// How often the shards of released buckets are searched for garbage.
const COLLECT_INTERVAL: Duration = Duration::from_secs(60);
/// How often a request starts over because its object or its bucket's index was replaced.
pub(crate) const BEGINNINGS_MAX: usize = 8;
/// Tasks of one queue that a gateway runs at once.
const TASKS_AT_ONCE: usize = 4;
/// The name of the setting that holds a bucket's CORS rules.
pub(crate) const CORS: &str = "cors";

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

/// One gateway's share of the cluster.
#[derive(Debug)]
pub(crate) struct Gateway {
    pub settings: Settings,
    pub ledger: Arc<Ledger>,
    pub blobs: Arc<Blobs>,
    pub buckets: Buckets,
    pub users: Users,
    pub access: Access,
    pub metrics: Metrics,
    pub cluster: Cluster,
    pub pools: Pools,
    pub indexes: Indexes,
    pub options: Shared<Options>,
    pub keys: Keys,
    pub key_locks: KeyLocks,
    collector: Collector,
}

fn queue(pools: &Pools, name: &str) -> Queue {
    Queue::new(pools.meta.object(format!("queue.{name}")), b't')
}

impl Gateway {
    pub async fn open(cluster: Cluster, settings: Settings) -> Result<Arc<Self>> {
        let pools = Pools::open(&cluster).await?;
        let writers = pools.meta.object("writers");
        provide_object(&writers).await?;
        let ledger =
            Arc::new(Ledger::new(writers, settings.name.clone(), settings.endpoint.clone(), cluster.client_id().0));
        let metrics = Metrics::default();
        let (garbage, events) = (queue(&pools, "garbage"), queue(&pools, "events"));
        let outboxes = Outboxes::new(pools.meta.object("outboxes"), Arc::clone(&ledger), garbage, events);
        let users = Users::open(pools.meta.object("users")).await?;
        Ok(Arc::new(Self {
            blobs: Arc::new(Blobs::new(pools.data.clone(), Arc::clone(&ledger))),
            buckets: Buckets::open(pools.meta.object("buckets"), pools.index.clone(), Arc::clone(&ledger)).await?,
            access: Access::new(&users),
            users,
            indexes: Indexes::new(pools.index.clone(), metrics.index_calls.clone(), outboxes),
            options: Shared::new(pools.meta.object("config"), "options"),
            keys: Keys::new(cluster.clone(), pools.meta.object("config")),
            key_locks: KeyLocks::default(),
            collector: Collector::default(),
            metrics,
            settings,
            ledger,
            cluster,
            pools,
        }))
    }

    /// Unique among all gateways that ever ran on the cluster.
    pub fn client_id(&self) -> u64 {
        self.cluster.client_id().0
    }

    /// An id under which no data is written, for a bucket or an upload.
    pub async fn unique_id(&self) -> S3Result<Tag> {
        let lease = self.ledger.take().await.map_err(of_cluster)?;
        let id = lease.tag();
        lease.settle();
        Ok(id)
    }

    /// The queue of this name, which all gateways share.
    pub fn queue(&self, name: &str) -> Queue {
        queue(&self.pools, name)
    }

    /// The names and endpoints of the running gateways, the newest last.
    pub async fn endpoints(&self) -> Result<Vec<(String, String)>> {
        Ok(self.ledger.gateways().await?.into_iter().map(|other| (other.record.name, other.record.endpoint)).collect())
    }

    /// Does what a process must do for as long as it writes objects: renews its record, so that it is not fenced, and
    /// forwards its garbage and events. Ends when the cluster refuses this client.
    pub async fn keep_alive(&self) -> Error {
        tokio::select! {
            error = self.ledger.run() => error,
            () = self.indexes.outboxes.run(&self.indexes) => Error::internal("the forwarding of garbage has stopped"),
        }
    }

    /// Works in the background until the cluster refuses this gateway.
    pub async fn run(self: &Arc<Self>) -> Error {
        // Dropping the set ends its tasks.
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(self).sweep_on());
        tasks.spawn(Arc::clone(self).convert_on());
        tasks.spawn(Arc::clone(self).collect_on());
        tasks.spawn(Arc::clone(self).run_queues());
        tasks.spawn(crate::notifications::deliver_events(Arc::clone(self)));
        tasks.spawn(crate::access_log::write_access_logs(Arc::clone(self)));
        self.keep_alive().await
    }

    async fn run_queues(self: Arc<Self>) {
        let (garbage, collection) = (self.queue("garbage"), Collection::new(&self, false));
        tokio::join!(
            garbage.work(TASKS_AT_ONCE, |payload| collection.garbage(payload)),
            self.buckets.cleanup.work(TASKS_AT_ONCE, |payload| collection.cleanup(payload)),
            self.buckets.lifecycle.work(TASKS_AT_ONCE, |payload| lifecycle::run(&self, payload)),
        );
    }

    async fn sweep_on(self: Arc<Self>) {
        let mut sweeper = Sweeper::new(&self);
        loop {
            if self.ledger.is_renewed() {
                match sweeper.round().await {
                    Ok(swept) => self.metrics.swept.add(swept.removed),
                    Err(error) => tracing::warn!(%error, "the orphan scan failed"),
                }
            } else {
                // An unchanged record proves nothing while records cannot be written.
                sweeper = Sweeper::new(&self);
            }
            pause(SWEEP_INTERVAL).await;
        }
    }

    async fn convert_on(self: Arc<Self>) {
        loop {
            match self.convert_all().await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => tracing::warn!(%error, "cannot convert the released buckets"),
            }
            pause(SWEEP_INTERVAL).await;
        }
    }

    async fn collect_on(self: Arc<Self>) {
        loop {
            let round = async {
                let waiting = self.collect_sharded(Grace::After(Duration::from_millis(GRACE_MS))).await?.waiting;
                let queued = self.queue("garbage").due(u64::MAX, b"", 1000).await?.len();
                Result::<u32>::Ok(u32::try_from(waiting + queued as u64).unwrap_or(u32::MAX))
            };
            match round.await {
                Ok(waiting) => self.metrics.garbage_waiting.set(f64::from(waiting)),
                Err(error) => tracing::warn!(%error, "garbage collection failed"),
            }
            pause(COLLECT_INTERVAL).await;
        }
    }

    /// Searches the shards of all released buckets, as long as there are any.
    async fn collect_sharded(&self, grace: Grace) -> Result<Collected> {
        if self.buckets.format().await? == Some(true) {
            return Ok(Collected::default());
        }
        let collected = self.collector.round(&self.buckets, &self.blobs, grace).await?;
        self.metrics.garbage_removed.add(collected.removed);
        Ok(collected)
    }

    /// Removes all garbage now, even if it is being downloaded.
    pub async fn collect(&self) -> Result<Collected> {
        let sharded = self.collect_sharded(Grace::None).await?;
        let Collected { removed, bytes, .. } = Collection::new(self, true).everything().await?;
        Ok(Collected { removed: removed + sharded.removed, bytes: bytes + sharded.bytes, ..sharded })
    }

    /// Cleans up after dead gateways, once. Waits until it can tell which gateways are dead.
    pub async fn sweep_once(&self) -> Result<Swept> {
        let mut sweeper = Sweeper::new(self);
        let mut swept = sweeper.round().await?;
        pause(crate::sweep::DEAD_AFTER).await;
        let second = sweeper.round().await?;
        swept.gateways += second.gateways;
        swept.removed += second.removed;
        swept.kept += second.kept;
        Ok(swept)
    }

    /// A bucket's object versions, and the bytes of its versions and uploaded parts.
    pub async fn usage(&self, bucket: &BucketInfo) -> Result<(u64, u64)> {
        if let Some(name) = bucket.index_name() {
            return self.indexes.open(&name).await?.usage().await;
        }
        let (shards, mut usage) = (self.buckets.shards(bucket), (0, 0));
        for shard in shards.shards() {
            match shards.shard_record(shard).await {
                Err(error) if error.kind == ErrorKind::Invalid && self.await_conversion(bucket).await? => {
                    let Some(now) = self.buckets.look(&bucket.name).await? else { return Ok((0, 0)) };
                    return Box::pin(self.usage(&now)).await;
                }
                record => usage = record?.map_or(usage, |record| (usage.0 + record.objects, usage.1 + record.bytes)),
            }
        }
        Ok(usage)
    }

    /// A bucket's usage, which may lack the last two seconds of other gateways' writes.
    pub async fn recent_usage(&self, bucket: &BucketInfo) -> Result<(u64, u64)> {
        match bucket.index_name() {
            Some(name) => self.indexes.open(&name).await?.recent_usage().await,
            None => self.usage(bucket).await,
        }
    }

    /// Stores or removes one setting. All gateways use the new value when this returns.
    pub async fn set_setting(self: &Arc<Self>, bucket: &BucketInfo, name: &str, value: Option<Bytes>) -> S3Result<()> {
        if value.is_none() && self.bucket_now(bucket).await?.setting(name).is_none() {
            return Ok(());
        }
        let change = SettingsChange { values: vec![(name, value)], ..SettingsChange::default() };
        let changed = self.buckets.change_settings(&*self.converted(bucket).await?, change).await;
        if changed.map_err(of_cluster)? { Ok(()) } else { Err(no_such_bucket()) }
    }

    /// A bucket's CORS rules. Empty when the bucket has none or does not exist.
    pub async fn cors_rules(&self, name: &str) -> Result<Vec<Rule>> {
        let mut found = self.buckets.find(name).await?;
        for _ in 0..BEGINNINGS_MAX {
            let Some(bucket) = found else { break };
            if bucket.layout != Layout::Sharded {
                return Ok(bucket.decoded(CORS)?.unwrap_or_default());
            }
            match self.buckets.shards(&bucket).cors_rules().await {
                Ok(Seen::Open(rules)) => return Ok(rules),
                Err(error) if error.kind != ErrorKind::Invalid || !self.await_conversion(&bucket).await? => {
                    return Err(error);
                }
                _ => found = self.buckets.look(name).await?,
            }
        }
        Ok(Vec::new())
    }

    /// An empty list removes the rules. Released gateways share the rules of a bucket in their format.
    pub async fn set_cors_rules(self: &Arc<Self>, bucket: &BucketInfo, rules: &[Rule]) -> S3Result<()> {
        for _ in 0..BEGINNINGS_MAX {
            let bucket = self.bucket_now(bucket).await?;
            if bucket.layout != Layout::Sharded {
                return self.set_setting(&bucket, CORS, (!rules.is_empty()).then(|| encode(&rules))).await;
            }
            if self.buckets.shards(&bucket).set_cors_rules(rules).await.map_err(of_cluster)? {
                return Ok(());
            }
            self.await_conversion(&bucket).await.map_err(of_cluster)?;
        }
        Err(busy())
    }
}

/// The bucket or the object changes faster than the request can follow.
pub(crate) fn busy() -> s3s::S3Error {
    refuse(s3s::S3ErrorCode::SlowDown, "The bucket or object is being changed concurrently. Try again.")
}
