//! What operators do with a cluster's S3: users, keys, a look at buckets, garbage.
//!
//! A suspension leaves other users their access to the user's buckets, and a role that the user has assumed in another
//! account lasts until that session expires. A change of a bucket's owner also transfers that owner's objects and ACL
//! grants, except for an unfinished upload with an ACL.

mod buckets;
pub(crate) mod keys;
pub(crate) mod layout;
mod storage;
pub(crate) mod usage;

use std::time::Duration;

use client::{Cluster, Error, Result};
use futures::future::BoxFuture;
use s3_http::outbound::{Client, Url};
use s3_store::{
    buckets::Bucket,
    garbage::Collected,
    timers::{pause, within},
    users::{User, UserKey, Users},
    write_intents::BEAT_INTERVAL,
};
use s3_workers::Swept;
use telemetry::clock::boot_clock_now;

use crate::gateway::{Gateway, REGION_DEFAULT, Settings};

pub use storage::SharedOptions;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const BEAT_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A bucket with what is in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketUsage {
    /// The bucket.
    pub bucket: Bucket,
    /// Its objects.
    pub objects: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// What may wait and what may not when garbage is collected by hand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Collection {
    /// Replaced and deleted data goes at once; who is reading it is cut off.
    Garbage,
    /// What gateways that died left half written goes too. Takes up to a minute: a gateway is dead when it has been
    /// silent for so long.
    GarbageAndHalfWritten,
}

/// An operator's view on a cluster's S3.
#[derive(Debug)]
pub struct Administration {
    pub(crate) gateway: std::sync::Arc<Gateway>,
}

impl Administration {
    /// Makes the pools where they are missing.
    pub async fn open(cluster: Cluster) -> Result<Self> {
        // Not a gateway: it has no name that one could take over from.
        let name = format!("administration-{}", cluster.client_id());
        let settings = Settings { name, endpoint: String::new(), region: REGION_DEFAULT.to_owned() };
        Ok(Self { gateway: Gateway::open(cluster, settings).await? })
    }

    /// The same where a gateway has made the pools; `None` where none ever ran. Makes nothing.
    pub async fn open_existing(cluster: Cluster) -> Result<Option<Self>> {
        if !s3_store::pools::exist(&cluster) {
            return Ok(None);
        }
        Self::open(cluster).await.map(Some)
    }

    /// The URL of the newest gateway that is running, if any.
    pub fn endpoint(&self) -> BoxFuture<'_, Result<Option<String>>> {
        Box::pin(async move {
            let intents = &self.gateway.storage.intents;
            // The record of a dead gateway stays until another gateway removes it.
            let recorded = intents.gateways().await?;
            for gateway in recorded.iter().rev() {
                if matches!(within(PROBE_TIMEOUT, probe(&gateway.record.endpoint)).await, Some(Ok(_))) {
                    return Ok(Some(gateway.record.endpoint.clone()));
                }
            }
            if recorded.is_empty() {
                return Ok(None);
            }
            // This host may be unable to reach the endpoints. A heartbeat also proves that a gateway runs.
            let requested = intents.request_heartbeats().await;
            pause(BEAT_INTERVAL + PROBE_TIMEOUT).await;
            let mut gateways = intents.gateways().await?;
            gateways.retain(|now| {
                !recorded.iter().any(|then| (then.writer, then.record.beat) == (now.writer, now.record.beat))
            });
            if gateways.is_empty() {
                requested?;
            }
            Ok(gateways.pop().map(|gateway| gateway.record.endpoint))
        })
    }

    /// Succeeds if a gateway reports itself healthy. If no endpoint confirms that, because it has TLS or is a proxy's or
    /// cannot be reached from here, a new heartbeat counts instead, which takes some seconds.
    pub fn check_serving(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let intents = &self.gateway.storage.intents;
            let recorded = intents.gateways().await?;
            if let Some(newest) = recorded.last()
                && matches!(within(PROBE_TIMEOUT, probe(&newest.record.endpoint)).await, Some(Ok(true)))
            {
                return Ok(());
            }
            // A key that may only read still sees the heartbeats of a busy gateway.
            let requested = intents.request_heartbeats().await;
            let deadline = boot_clock_now() + BEAT_INTERVAL + PROBE_TIMEOUT;
            while !recorded.is_empty() && boot_clock_now() < deadline {
                pause(BEAT_POLL_INTERVAL).await;
                for now in intents.gateways().await? {
                    if recorded.iter().all(|then| (then.writer, then.record.beat) != (now.writer, now.record.beat)) {
                        return Ok(());
                    }
                }
            }
            requested.and(Err(Error::retry("no S3 gateway is running")))
        })
    }

    /// Brings the tables of a cluster without users into their current format. Otherwise a gateway converts them within
    /// a minute of its start, and migrations and restores are refused until then.
    pub async fn prepare_unused_tables(&self) -> Result<()> {
        self.gateway.background.partition_if_unused().await.map(drop)
    }

    /// Users and keys. The root key of a server has a reference in place of its secret, which [`Self::provide_user`]
    /// resolves.
    pub fn users(&self) -> &Users {
        &self.gateway.storage.users
    }

    /// The user of that name, made if there is none, with a key.
    pub fn provide_user<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(User, UserKey)>> {
        Box::pin(async move {
            // Reading first needs no space, so an existing user is found on a full cluster.
            let user = match self.users().user(name).await {
                Err(error) if error.kind == client::ErrorKind::NotFound => match self.users().create(name).await {
                    Err(error) if error.kind == client::ErrorKind::Exists => self.users().user(name).await?,
                    created => created?,
                },
                found => found?,
            };
            for stored in self.users().keys(name).await? {
                if let Some(key) = self.with_secret(stored).await? {
                    return Ok((user, key));
                }
            }
            Ok((user, self.users().create_key(name).await?))
        })
    }

    /// Removes a user that owns no bucket, with its keys.
    pub fn remove_user<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let buckets = self.gateway.storage.buckets.list(Some(name)).await?;
            if let Some(bucket) = buckets.first() {
                let (count, bucket) = (buckets.len(), &bucket.name);
                return Err(Error::invalid(format!(
                    "user `{name}` still owns buckets ({count}, including `{bucket}`); remove them first"
                )));
            }
            self.users().remove(name).await
        })
    }

    /// Buckets with what is in them, at most so many of them.
    pub fn buckets(&self, count_max: usize) -> BoxFuture<'_, Result<Vec<BucketUsage>>> {
        Box::pin(async move {
            let mut usages = Vec::new();
            for bucket in self.gateway.storage.buckets.first_records(count_max).await? {
                // The bucket may have been removed since it was listed.
                let Some((objects, bytes)) =
                    s3_store::indexes::unless_missing(self.gateway.storage.usage(&bucket).await)?
                else {
                    continue;
                };
                usages.push(BucketUsage { bucket: Bucket::clone(&bucket), objects, bytes });
            }
            Ok(usages)
        })
    }

    /// The number of all buckets. It reads no bucket's index.
    pub async fn bucket_count(&self) -> Result<usize> {
        Ok(self.gateway.storage.buckets.list_records(None).await?.len())
    }

    /// The name of the bucket whose index objects are named `b.ID.…` or `ID.SHARD`.
    pub async fn bucket_name(&self, id: &str) -> Result<Option<String>> {
        let Ok(id) = id.parse() else { return Ok(None) };
        self.gateway.storage.buckets.name_of(id).await
    }

    /// Collects garbage now.
    pub async fn collect(&self, collection: Collection) -> Result<(Collected, Swept)> {
        let swept = match collection {
            Collection::Garbage => Swept::default(),
            Collection::GarbageAndHalfWritten => self.gateway.background.scan_for_orphans().await?,
        };
        Ok((self.gateway.background.collect().await?, swept))
    }
}

/// Checks that a server replies, and returns whether it says that it is healthy. With TLS, whose certificate this host need not trust,
/// a connection is enough.
async fn probe(endpoint: &str) -> Result<bool> {
    let url = Url::parse(endpoint)?;
    if url.is_secure {
        let connected = tokio::net::TcpStream::connect((url.host.trim_matches(['[', ']']), url.port)).await;
        return connected.map(|_| false).map_err(|error| Error::retry(format!("connect to {endpoint}: {error}")));
    }
    let request = hyper::Request::builder().uri("/-/health");
    Ok(Client::new(&url, None)?.send(request, bytes::Bytes::new()).await?.status().is_success())
}
