//! One process's handle on everything that S3 stores in a cluster.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize},
    },
    time::Duration,
};

use bytes::Bytes;
use client::{
    Cluster, ClusterClock, Error, Result,
    classes::s3_index::{Tag, encode},
};
use futures::future::BoxFuture;
use telemetry::{Counter, MetricRegistry};
use types::{PoolId, Release};

use crate::{
    StoreError, StoreResult,
    accounts::Accounts,
    admission::Admission,
    blobs::Blobs,
    buckets::{BucketInfo, Buckets, SettingsChange},
    cors::{CORS, Rule},
    directory::Directory,
    encryption::{Keys, vault::Transit},
    indexes::Indexes,
    inline::Inlining,
    key_locks::KeyLocks,
    objects::Actor,
    options::{Options, Shared},
    outbox::Outboxes,
    pools::{Pools, provide_object},
    queue::Queue,
    replication::backlog::Backlogs,
    users::Users,
    write_intents::WriteIntents,
};

/// How often a request starts over because its object or its bucket's index was replaced.
pub const BEGINNINGS_MAX: usize = 8;
/// The object in the meta pool with the write-intent records.
pub(crate) const WRITERS_NAME: &str = "writers";

#[derive(Debug)]
pub struct Storage {
    pub cluster: Cluster,
    /// The source of every stamp and deadline. The host's own wall clock may be wrong.
    pub clock: ClusterClock,
    pub pools: Pools,
    pub intents: Arc<WriteIntents>,
    pub admission: Arc<Admission>,
    pub blobs: Arc<Blobs>,
    pub buckets: Buckets,
    pub indexes: Indexes,
    pub users: Users,
    pub accounts: Arc<Accounts>,
    pub options: Shared<Options>,
    pub inlining: Inlining,
    pub keys: Keys,
    pub garbage: Queue,
    pub events: Queue,
    pub backlogs: Arc<Backlogs>,
    /// Whether [`Self::require_replication`] has succeeded.
    pub(crate) may_replicate: AtomicBool,
    /// How many pools of storage classes were known when the map was last refreshed for their tags.
    pub(crate) tagged_pools: AtomicUsize,
    pub(crate) diversion: crate::diversion::Diversion,
    pub(crate) key_locks: KeyLocks,
    pub(crate) buckets_converted: Counter,
}

impl Storage {
    /// Creates missing pools. A writer takes over from an earlier one with its `name`. Only gateways have an `endpoint`.
    pub fn open<'a>(
        cluster: Cluster,
        name: &'a str,
        endpoint: &'a str,
        transit: &'static dyn Transit,
        registry: &'a MetricRegistry,
    ) -> BoxFuture<'a, Result<Arc<Self>>> {
        Box::pin(async move {
            let pools = Pools::open(&cluster).await?;
            let clock = cluster.clock().await?;
            let writers = pools.meta.object(WRITERS_NAME);
            provide_object(&writers).await?;
            let intents =
                Arc::new(WriteIntents::new(writers, name.to_owned(), endpoint.to_owned(), cluster.client_id().0));
            let [garbage, events] = crate::queue::NAMES.map(|name| Queue::named(&pools.meta, name, clock.clone()));
            let (announcements, backlogs) =
                (pools.meta.object("outboxes"), Arc::new(Backlogs::new(pools.meta.clone())));
            let outboxes = Outboxes::new(
                announcements,
                Arc::clone(&intents),
                garbage.clone(),
                events.clone(),
                Arc::clone(&backlogs),
            );
            let directory = Directory::new(&pools.meta);
            directory.table.refresh().await?;
            let index_calls = registry.counter_by("index_calls", "", "method", "Calls of ordered bucket indexes.");
            let admission = Admission::new(registry);
            Ok(Arc::new(Self {
                blobs: Arc::new(Blobs::new(pools.data.clone(), Arc::clone(&intents), &admission.buffers, registry)),
                admission,
                buckets: Buckets::open(&pools, Arc::clone(&intents)).await?,
                users: Users { directory: directory.clone() },
                accounts: Arc::new(Accounts::new(directory)),
                indexes: Indexes::new(pools.index.clone(), index_calls, outboxes),
                options: Shared::new(pools.meta.object("config"), "options"),
                inlining: Inlining::new(pools.meta.object("config")),
                keys: Keys::new(cluster.clone(), pools.meta.object("config"), transit),
                tagged_pools: AtomicUsize::new(0),
                diversion: Default::default(),
                key_locks: KeyLocks::default(),
                buckets_converted: registry.counter("buckets_converted", "", "Buckets converted to an ordered index."),
                garbage,
                events,
                backlogs,
                may_replicate: AtomicBool::new(false),
                intents,
                cluster,
                clock,
                pools,
            }))
        })
    }

    /// Fails until no gateway of an earlier release can serve the cluster's new buckets.
    pub async fn require_upgrade(&self) -> Result<()> {
        if self.upgrade().await? { Ok(()) } else { Err(StoreError::NotUpgraded.into()) }
    }

    /// Fails until every gateway honors the settings of release 4.
    pub async fn require_release_4(&self) -> Result<()> {
        self.require_release(Release::FOURTH).await
    }

    /// Fails until every gateway honors the settings of `release`.
    pub async fn require_release(&self, release: Release) -> Result<()> {
        let is_raised = |map: &client::PublishedMap| map.daemons_support(release);
        if (is_raised(&self.cluster.map()) || is_raised(&*self.cluster.refresh_map().await?))
            && self.intents.gateways().await?.iter().all(|gateway| gateway.release >= release)
        {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "this feature needs a finished upgrade: upgrade all gateways, and run `ika osd require-osd-release {release}`"
        )))
    }

    /// Why requests may be unable to proceed, if a reason is known.
    pub fn outage(&self) -> Option<String> {
        let (map, pools) = (self.cluster.map(), self.pool_ids());
        let mut placer = map.placer();
        for pool in map.pools.values().filter(|pool| pools.contains(&pool.id)) {
            if pool.pgs().any(|pg| placer.place(pg).acting_osds().count() < pool.min_size as usize) {
                return Some(format!("too few OSDs of the pool {} are up", pool.name));
            }
        }
        (!self.intents.reaches_cluster()).then(|| "the gateway cannot reach the cluster".to_owned())
    }

    /// The three pools of S3, and those of storage classes as they were last read.
    pub fn pool_ids(&self) -> Vec<PoolId> {
        let classes = self.options.last_read().map(|options| options.pools.clone()).unwrap_or_default();
        [self.pools.meta.id(), self.pools.index.id(), self.pools.data.id()]
            .into_iter()
            .chain(classes.into_iter().map(PoolId))
            .collect()
    }

    /// Unique among all gateways that ever ran on the cluster.
    pub fn client_id(&self) -> u64 {
        self.cluster.client_id().0
    }

    /// An id under which no data is written, for a bucket or an upload.
    pub async fn unique_id(&self) -> StoreResult<Tag> {
        let lease = self.intents.take().await?;
        let id = lease.tag();
        lease.settle();
        Ok(id)
    }

    /// Does what a process must do for as long as it writes objects: renews its record, so that it is not fenced,
    /// forwards its garbage and events, and follows the limits of inline data. Ends when the cluster refuses this client.
    pub fn keep_alive(&self) -> BoxFuture<'_, Error> {
        Box::pin(async move {
            tokio::select! {
                error = self.intents.run() => error,
                () = self.indexes.outboxes.run(&self.indexes) => Error::internal("the forwarding of garbage has stopped"),
                () = self.follow_inlining() => Error::internal("the review of inline data has stopped"),
                () = self.blobs.expire_cache() => Error::internal("the expiry of cached data has stopped"),
            }
        })
    }

    /// A bucket's object versions, and the bytes of its versions and uploaded parts.
    pub fn usage<'a>(&'a self, bucket: &'a BucketInfo) -> BoxFuture<'a, Result<(u64, u64)>> {
        Box::pin(async move {
            match bucket.index_name() {
                Some(name) => self.indexes.open(&name).await?.usage().await,
                None => self.sharded_usage(bucket).await,
            }
        })
    }

    /// A bucket's usage, which may lack the last `age_max` of other gateways' writes.
    pub async fn recent_usage(&self, bucket: &BucketInfo, age_max: Duration) -> Result<(u64, u64)> {
        match bucket.index_name() {
            Some(name) => self.indexes.open(&name).await?.recent_usage(age_max).await,
            None => self.usage(bucket).await,
        }
    }

    /// Stores or removes one setting. All gateways use the new value when this returns.
    pub fn set_setting<'a>(
        self: &'a Arc<Self>,
        bucket: &'a BucketInfo,
        name: &'a str,
        value: Option<Bytes>,
        actor: &'a dyn Actor,
    ) -> BoxFuture<'a, StoreResult<()>> {
        self.set_settings(bucket, vec![(name, value)], actor)
    }

    /// Stores or removes several settings in one atomic change.
    pub fn set_settings<'a>(
        self: &'a Arc<Self>,
        bucket: &'a BucketInfo,
        values: Vec<(&'a str, Option<Bytes>)>,
        actor: &'a dyn Actor,
    ) -> BoxFuture<'a, StoreResult<()>> {
        Box::pin(async move {
            if values.iter().all(|(_, value)| value.is_none()) && !self.bucket_now(bucket).await?.can_have_settings() {
                return Ok(());
            }
            let change = SettingsChange { values, ..SettingsChange::default() };
            let changed = self.buckets.change_settings(&*self.converted(bucket).await?, change, actor).await;
            if changed? { Ok(()) } else { Err(StoreError::NoSuchBucket) }
        })
    }

    /// A bucket's CORS rules. Empty when the bucket has none or does not exist.
    pub fn cors_rules<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Vec<Rule>>> {
        Box::pin(async move {
            let mut found = self.buckets.find(name).await?;
            for _ in 0..BEGINNINGS_MAX {
                let Some(bucket) = found else { break };
                if bucket.can_have_settings() {
                    return Ok(bucket.decoded(CORS)?.unwrap_or_default());
                }
                if let Some(rules) = self.sharded_cors_rules(&bucket).await? {
                    return Ok(rules);
                }
                found = self.buckets.look(name).await?;
            }
            Ok(Vec::new())
        })
    }

    /// An empty list removes the rules. Released gateways share the rules of a bucket in their format.
    pub fn set_cors_rules<'a>(
        self: &'a Arc<Self>,
        bucket: &'a BucketInfo,
        rules: &'a [Rule],
        actor: &'a dyn Actor,
    ) -> BoxFuture<'a, StoreResult<()>> {
        Box::pin(async move {
            for _ in 0..BEGINNINGS_MAX {
                let bucket = self.bucket_now(bucket).await?;
                if bucket.can_have_settings() {
                    return self.set_setting(&bucket, CORS, (!rules.is_empty()).then(|| encode(&rules)), actor).await;
                }
                actor.check_waiting()?;
                if self.buckets.shards(&bucket).set_cors_rules(rules).await? {
                    return Ok(());
                }
                self.await_conversion(&bucket).await?;
            }
            Err(StoreError::Busy)
        })
    }

    /// The objects and bytes in all buckets of an account.
    pub async fn account_usage(&self, account: &str) -> Result<(u64, u64)> {
        let mut sum = (0, 0);
        for listed in self.buckets.list(Some(account)).await? {
            if let Some(bucket) = self.buckets.find(&listed.name).await? {
                let (objects, bytes) = self.usage(&bucket).await?;
                sum = (sum.0 + objects, sum.1 + bytes);
            }
        }
        Ok(sum)
    }
}
