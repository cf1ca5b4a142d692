//! Quotas of accounts and buckets. A write reserves its size before it stores data, so that the uploads of one gateway
//! see each other.
//!
//! A replacement counts as an addition. Toward a quota of objects, the delete markers and unfinished uploads of clients
//! count too, but not those of lifecycle rules and replication. At the limit, a deletion adds a marker only if that
//! hides an object.
//!
//! A gateway sees the changes of others within 5 s. For an account with many buckets, that takes up to 10 minutes, and
//! each gateway can exceed the quota by 1 % of its unused part.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use client::ErrorKind;
use futures::future::try_join_all;
use hyper::StatusCode;
use s3_http::errors::custom;
use s3_policy::Quota;
use s3_store::{Storage, buckets::BucketInfo, indexes::unless_missing, timers::pause};
use s3s::S3Result;
use telemetry::clock::boot_clock_now;
use types::{Release, Time};

use crate::{access::settings::AccessSettings, auth::CACHE_LIFETIME, errors::of_cluster};

/// The error code of a refusal.
pub(crate) const EXCEEDED: &str = "QuotaExceeded";
/// Tracked accounts, above which idle ones are forgotten.
const ACCOUNTS_MAX: usize = 1000;
const READS_AT_ONCE: usize = 16;
/// How often a write waits for earlier reservations. One that has just been stored counts twice for a moment.
const WAITS_MAX: u32 = 5;
const WAIT: Duration = Duration::from_millis(50);
/// The buckets of an account up to which each write adds up their usage. A larger account gets an [`Allowance`].
const SUMMED_BUCKETS_MAX: usize = 100;
/// An allowance is the unused quota divided by this. A gateway can exceed the quota by its allowance.
const ALLOWANCE_DIVISOR: u64 = 100;
const ALLOWANCE_LIFETIME: Duration = Duration::from_secs(600);

/// Objects and bytes.
type Usage = (u64, u64);

fn plus(one: Usage, other: Usage) -> Usage {
    (one.0.saturating_add(other.0), one.1.saturating_add(other.1))
}

/// What this gateway may add to an account before it reads the usage of all buckets again.
struct Allowance {
    quota: Quota,
    left: Usage,
    until: Time,
}

impl Allowance {
    fn new(quota: Quota, used: Usage) -> Self {
        let share = |limit: Option<u64>, used| limit.unwrap_or(u64::MAX).saturating_sub(used) / ALLOWANCE_DIVISOR;
        let left = (share(quota.objects, used.0), share(quota.bytes, used.1));
        Self { quota, left, until: boot_clock_now() + ALLOWANCE_LIFETIME }
    }

    /// The rest, if the allowance covers a write.
    fn minus(self, quota: Quota, added: Usage) -> Option<Self> {
        let left = (self.left.0.checked_sub(added.0)?, self.left.1.checked_sub(added.1)?);
        (self.quota == quota && boot_clock_now() < self.until).then_some(Self { left, ..self })
    }
}

/// `None` for a bucket that is removed or damaged. Damage must not stop the writes to its owner's other buckets.
async fn countable_usage(storage: &Storage, bucket: &BucketInfo, age_max: Duration) -> client::Result<Option<Usage>> {
    match storage.recent_usage(bucket, age_max).await {
        Err(error) if error.kind == ErrorKind::Damaged => {
            if age_max.is_zero() {
                tracing::warn!(bucket = bucket.name, %error, "a damaged bucket does not count toward its owner's quota");
            }
            Ok(None)
        }
        usage => unless_missing(usage),
    }
}

#[derive(Default)]
struct Account {
    allowance: Mutex<Option<Allowance>>,
    /// The writes in progress, in the order of their arrival, with the names of their buckets.
    reserved: Mutex<BTreeMap<u64, (String, Usage)>>,
    /// With the time at which the reading of their counters ended. The writes that waited for it share its result.
    buckets: tokio::sync::Mutex<Option<(Time, Vec<BucketInfo>)>>,
}

impl Account {
    fn reserved(&self) -> MutexGuard<'_, BTreeMap<u64, (String, Usage)>> {
        self.reserved.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the allowance covers a write. Otherwise the allowance ends.
    fn spend(&self, quota: Quota, added: Usage) -> bool {
        let mut allowance = self.allowance.lock().unwrap_or_else(PoisonError::into_inner);
        *allowance = allowance.take().and_then(|allowance| allowance.minus(quota, added));
        allowance.is_some()
    }

    async fn renew_allowance(&self, quota: Quota, used: Usage) {
        if self.buckets.lock().await.as_ref().is_some_and(|(_, buckets)| buckets.len() > SUMMED_BUCKETS_MAX) {
            *self.allowance.lock().unwrap_or_else(PoisonError::into_inner) = Some(Allowance::new(quota, used));
        }
    }

    /// The usage of all buckets of the owner of `target`. It includes all changes that this gateway has made.
    async fn usage(&self, storage: &Storage, target: &BucketInfo) -> client::Result<Usage> {
        let mut cached = self.buckets.lock().await;
        let is_current = |(at, buckets): &(Time, Vec<BucketInfo>)| {
            boot_clock_now().since(*at) < CACHE_LIFETIME && buckets.iter().any(|bucket| bucket.id == target.id)
        };
        let (read, mut buckets, age_max) = match cached.take().filter(is_current) {
            Some((read, buckets)) => (Some(read), buckets, Duration::MAX),
            None => (None, storage.buckets.list_records(Some(&target.owner)).await?, Duration::ZERO),
        };
        let mut usages = Vec::with_capacity(buckets.len());
        for buckets in buckets.chunks(READS_AT_ONCE) {
            let reads: Vec<_> = buckets.iter().map(|bucket| countable_usage(storage, bucket, age_max)).collect();
            usages.extend(try_join_all(reads).await?);
        }
        // A bucket that does not count is not read again until the next listing.
        let mut is_counted = usages.iter().map(Option::is_some);
        buckets.retain(|bucket| is_counted.next() == Some(true) || bucket.id == target.id);
        *cached = Some((read.unwrap_or_else(boot_clock_now), buckets));
        Ok(usages.into_iter().flatten().fold((0, 0), plus))
    }
}

/// Counts against the quotas until it is dropped.
pub(crate) struct Reservation {
    account: Arc<Account>,
    number: u64,
    /// An upper bound of the bytes that the quotas had left before this write.
    pub room: u64,
}

impl Reservation {
    /// What earlier writes have reserved in one bucket, or in all.
    fn ahead(&self, bucket: Option<&str>) -> Usage {
        let reserved = self.account.reserved();
        let earlier = reserved.range(..self.number).filter(|(_, (name, _))| bucket.is_none_or(|bucket| bucket == name));
        earlier.fold((0, 0), |sum, (_, (_, usage))| plus(sum, *usage))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.account.reserved().remove(&self.number);
    }
}

fn check(quota: Quota, holder: &str, (objects, bytes): Usage, added: Usage) -> S3Result<()> {
    for (limit, used, added, unit) in
        [(quota.objects, objects, added.0, "objects"), (quota.bytes, bytes, added.1, "bytes")]
    {
        if let Some(limit) = limit.filter(|limit| added > 0 && used.saturating_add(added) > *limit) {
            let message = format!("The request would exceed the {holder}'s quota of {limit} {unit}.");
            return Err(custom(EXCEEDED, StatusCode::FORBIDDEN, message));
        }
    }
    Ok(())
}

/// Whether new delete markers and uploads of the bucket count as objects, because a quota limits those.
///
/// A gateway before release 7 would not subtract such a record when it removes it.
pub(crate) async fn counts_records(storage: &Storage, bucket: &BucketInfo) -> S3Result<bool> {
    if bucket.index_name().is_none() || !storage.cluster.map().daemons_support(Release::SEVENTH) {
        return Ok(false);
    }
    let owner = storage.accounts.without_users(&bucket.owner, CACHE_LIFETIME).await.map_err(of_cluster)?;
    Ok(bucket.access_settings()?.quota.objects.or(owner.account.settings.quota.objects).is_some())
}

#[derive(Default)]
pub(crate) struct Quotas(Mutex<HashMap<String, Arc<Account>>>);

impl Quotas {
    fn enter(&self, bucket: &BucketInfo, added: Usage) -> Reservation {
        let mut accounts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if accounts.len() >= ACCOUNTS_MAX {
            accounts.retain(|_, account| Arc::strong_count(account) > 1);
        }
        let account = accounts.entry(bucket.owner.clone()).or_default();
        let mut reserved = account.reserved();
        let number = reserved.last_key_value().map_or(0, |(last, _)| last + 1);
        reserved.insert(number, (bucket.name.clone(), added));
        Reservation { account: Arc::clone(account), number, room: u64::MAX }
    }

    /// Refuses to add to a bucket beyond its quota or that of its owner. `None` if neither has a quota.
    pub async fn reserve(&self, storage: &Storage, bucket: &BucketInfo, added: Usage) -> S3Result<Option<Reservation>> {
        let owner = storage.accounts.without_users(&bucket.owner, CACHE_LIFETIME).await.map_err(of_cluster)?;
        let mut reservation = None;
        for (holder, quota, name) in [
            ("bucket", bucket.access_settings()?.quota, Some(bucket.name.as_str())),
            ("user", owner.account.settings.quota, None),
        ] {
            if quota == Quota::default() {
                continue;
            }
            let reservation = reservation.get_or_insert_with(|| self.enter(bucket, added));
            if name.is_none() && reservation.account.spend(quota, added) {
                reservation.room = reservation.room.min(quota.bytes.unwrap_or(u64::MAX));
                continue;
            }
            for waits in 0..=WAITS_MAX {
                // Before the usage, so that a write that ends in between is not missed.
                let ahead = reservation.ahead(name);
                let used = match name {
                    None => reservation.account.usage(storage, bucket).await,
                    Some(_) => match storage.recent_usage(bucket, CACHE_LIFETIME).await {
                        Ok(used) if check(quota, holder, used, added).is_err() => storage.usage(bucket).await,
                        used => used,
                    },
                };
                let used = used.map_err(of_cluster)?;
                check(quota, holder, used, added)?;
                reservation.room = reservation.room.min(quota.bytes.unwrap_or(u64::MAX).saturating_sub(used.1));
                match check(quota, holder, plus(used, ahead), added) {
                    Ok(()) if name.is_some() => break,
                    Ok(()) => {
                        reservation.account.renew_allowance(quota, plus(plus(used, ahead), added)).await;
                        break;
                    }
                    Err(refusal) if waits == WAITS_MAX => return Err(refusal),
                    Err(_) => pause(WAIT).await,
                }
            }
        }
        Ok(reservation)
    }
}
