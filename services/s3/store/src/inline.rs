//! When the data of a small object is stored in its bucket's index (decision 0500).
//!
//! Such data lies on the OSDs' metadata devices, and an OSD whose metadata device is full accepts no writes at all. So
//! only tiny objects are inline once the index pool has reached a limit. The decision is made in the background, and a
//! request never waits for it.
//!
//! An erasure-coded pool stores whole blocks of data and of parity, so the smallest objects take less space in the
//! replicated index. They are inline in every storage class.
//!
//! With an erasure-coded pool, the inline size rises to the break-even size, such as 5,461 bytes for 4+2 with a stripe
//! unit of 4 KiB. Nothing is inline if the data pool has a quota, and lifecycle transitions always write to the pool.

use std::{
    sync::atomic::{
        AtomicBool, AtomicU64,
        Ordering::{self, Acquire, Relaxed},
    },
    time::Duration,
};

use client::{
    CommandArguments, Error, Object, Result,
    classes::s3_index::{Blob, Data, Tag},
};
use replies::pool::Df;
use serde::{Deserialize, Serialize};
use telemetry::clock::boot_clock_now;
use types::{PoolId, Release, Time};

use crate::{
    Storage,
    objects::{Version, records::random},
    options::Shared,
    timers::{pause, within},
};

/// The highest value of the option `inline_object_bytes`.
pub const OBJECT_BYTES_MAX: u64 = 16 << 10;
/// Up to this size, a blob would save little or no metadata: it has an object's record, a checksum and an owner.
const TINY_BYTES: u64 = 256;
/// The unit in which OSDs allocate space.
const BLOCK_BYTES: u64 = 4 << 10;
const REVIEW_INTERVAL: Duration = Duration::from_secs(5);
/// Reviews continue for this long after a write, because the statistics lag. After that, one runs in this interval.
const IDLE_AFTER: Duration = Duration::from_secs(60);
/// Without a quorum, a review does not end.
const REVIEW_TIME_MAX: Duration = Duration::from_secs(30);
/// A default metadata partition has 1 GiB plus 2 % of its disk. The automatic limit takes this much of the first part.
const POOL_BYTES_BASE: u64 = 128 << 20;
/// The automatic limit adds this fraction of the free space: a quarter of the second part.
const FREE_SPACE_DIVISOR: u64 = 200;

/// The record `inline` in the meta pool's object `config`, since release 4.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct InlineOptions {
    /// The size of the largest inline object, before encryption. Zero for none. An erasure-coded pool may raise a value
    /// of at least one block: see [`Storage::inline_limit`].
    pub object_bytes: u64,
    /// The size of the index pool, without its replicas, from which only tiny objects are inline. `None` for automatic,
    /// and zero for no inline objects.
    pub pool_bytes: Option<u64>,
}

impl Default for InlineOptions {
    fn default() -> Self {
        Self { object_bytes: 4 << 10, pool_bytes: None }
    }
}

impl InlineOptions {
    /// The size of the largest inline object while the index pool is at its limit.
    fn object_bytes_at_limit(self) -> u64 {
        if self.pool_bytes == Some(0) { 0 } else { self.object_bytes.min(TINY_BYTES) }
    }
}

/// The options, and the result of the last review.
#[derive(Debug)]
pub struct Inlining {
    pub options: Shared<InlineOptions>,
    /// Whether the upgrade gate has been found open.
    is_supported: AtomicBool,
    object_bytes: AtomicU64,
    is_at_limit: AtomicBool,
    is_reviewed: AtomicBool,
    /// Whether a write has asked for the limit since the last review.
    is_used: AtomicBool,
}

impl Inlining {
    pub(crate) fn new(config: Object) -> Self {
        Self {
            options: Shared::new(config, "inline"),
            is_supported: false.into(),
            object_bytes: 0.into(),
            is_at_limit: false.into(),
            is_reviewed: false.into(),
            is_used: false.into(),
        }
    }

    /// Whether the index pool has reached a limit other than zero. `None` before the first review.
    pub fn is_at_limit(&self) -> Option<bool> {
        self.is_reviewed.load(Acquire).then(|| self.is_at_limit.load(Relaxed))
    }

    pub(crate) fn is_supported(&self) -> bool {
        self.is_supported.load(Relaxed)
    }
}

/// Describes `size` stored bytes that are attached to a version's record: a blob without stripe objects. Its tag only
/// tells it from other data, and no writer has the id 0.
pub(crate) fn new_data(size: u64) -> Result<Data> {
    Ok(Data::Blob(Blob { tag: Tag { writer: 0, sequence: random()? }, size, piece_bytes: 0 }))
}

pub fn is_inline(data: Data) -> bool {
    matches!(data, Data::Blob(Blob { piece_bytes: 0, .. }))
}

/// `free_bytes` assumes that the pool uses all OSDs, but it uses at most one for each replica of a PG.
fn automatic_limit(free_bytes: u64, pg_replicas: u64, osds: u64) -> u64 {
    POOL_BYTES_BASE + free_bytes / FREE_SPACE_DIVISOR / osds.max(1) * pg_replicas.min(osds)
}

/// The size up to which `replicas` take no more space than an erasure-coded object of two blocks.
fn break_even_bytes(parity_shards: u32, stripe_unit: u32, replicas: u32) -> u64 {
    let blocks_per_parity_shard = (u64::from(stripe_unit) / BLOCK_BYTES).min(2);
    let blocks = 2 + u64::from(parity_shards) * blocks_per_parity_shard;
    (blocks * BLOCK_BYTES / u64::from(replicas)).min(OBJECT_BYTES_MAX)
}

impl Storage {
    /// The size up to which the data of this new object may be inline.
    pub(crate) fn inline_bytes_max(&self, object: &Version) -> u64 {
        self.inlining.is_used.store(true, Relaxed);
        let map = self.cluster.map();
        let pool = map.pools.get(&object.placement.pool.map_or(self.pools.data.id(), PoolId));
        // Inline data would evade the pool's quota.
        if pool.is_none_or(|pool| pool.quota_bytes > 0 || pool.quota_objects > 0) {
            return 0;
        }
        let class = object.attributes.storage_class.as_deref();
        self.inline_limit(self.inlining.object_bytes.load(Relaxed), class, object.placement.pool)
    }

    /// What the option `object_bytes` means for a storage class and its pool. `None` stands for STANDARD, and for the
    /// default data pool.
    pub fn inline_limit(&self, object_bytes: u64, class: Option<&str>, pool: Option<u64>) -> u64 {
        let map = self.cluster.map();
        let replicas = map.pools.get(&self.pools.index.id()).map_or(0, |index| index.size);
        let code = map.pools.get(&pool.map_or(self.pools.data.id(), PoolId)).and_then(|pool| pool.erasure());
        // The index must survive as many failures as the pool does.
        match code.filter(|code| replicas > code.parity_shards && map.daemons_support(Release::FIFTH)) {
            Some(code) if object_bytes >= BLOCK_BYTES => {
                object_bytes.max(break_even_bytes(code.parity_shards, code.stripe_unit, replicas))
            }
            // Inline data would evade the choice of the class, and save nothing.
            None if class.is_some() => 0,
            _ => object_bytes,
        }
    }

    /// Whether all OSDs and gateways know inline data. Partitions keep the gateways of release 3 out for good.
    async fn supports_inline(&self) -> Result<bool> {
        Ok(self.cluster.map().daemons_support(Release::FOURTH)
            && (self.inlining.is_supported() || self.is_partitioned().await?)
            && self.intents.gateways().await?.iter().all(|gateway| gateway.knows_inline))
    }

    /// Whether the index pool is below its limit, by the managers' statistics.
    async fn has_room_inline(&self, limit: Option<u64>) -> Result<bool> {
        let usage: Df = self.cluster.command_as("df", CommandArguments::new()).await?;
        let (map, id) = (self.cluster.map(), self.pools.index.id());
        let (Some(stats), Some(pool)) = (usage.pool(id.0), map.pools.get(&id)) else {
            return Err(Error::not_found("`df` does not list the index pool"));
        };
        let (pg_replicas, osds) = (u64::from(pool.pg_num) * u64::from(pool.size), map.osds.len() as u64);
        Ok(pool.stored_bytes(stats.bytes_used)
            < limit.unwrap_or_else(|| automatic_limit(stats.max_avail, pg_replicas, osds)))
    }

    /// Decides up to which size new objects are inline, and returns that size.
    pub async fn review_inlining(&self) -> Result<u64> {
        self.review_inlining_with(*self.inlining.options.read().await?).await
    }

    async fn review_inlining_with(&self, options: InlineOptions) -> Result<u64> {
        let (mut object_bytes, mut reason) = (0, "the upgrade is not finished");
        // Commands write objects too, and should not report the usual first decision.
        let is_first = !self.inlining.is_supported();
        let mut is_at_limit = false;
        if self.supports_inline().await? {
            self.inlining.is_supported.store(true, Relaxed);
            (object_bytes, reason) = if options.object_bytes == 0 || self.has_room_inline(options.pool_bytes).await? {
                (options.object_bytes.min(OBJECT_BYTES_MAX), "the option inline_object_bytes")
            } else {
                is_at_limit = options.pool_bytes != Some(0);
                (options.object_bytes_at_limit(), "the index pool has reached inline_pool_bytes")
            };
        }
        self.inlining.is_at_limit.store(is_at_limit, Relaxed);
        self.inlining.is_reviewed.store(true, Ordering::Release);
        if self.inlining.object_bytes.swap(object_bytes, Relaxed) != object_bytes && !is_first {
            tracing::info!(object_bytes, reason, "the size limit of inline objects has changed");
        }
        Ok(object_bytes)
    }

    /// Repeats the review, rarely while objects are inline and nothing is written. After a failure, the last decision
    /// stays.
    pub(crate) async fn follow_inlining(&self) {
        let mut used_at = None;
        // When the last review has allowed inline objects in full, and with which options.
        let mut allowed: Option<(Time, InlineOptions)> = None;
        loop {
            let now = boot_clock_now();
            if self.inlining.is_used.swap(false, Relaxed) {
                used_at = Some(now);
            }
            let review = async {
                let options = *self.inlining.options.read().await?;
                let is_recent = |at: Time| now.since(at) < IDLE_AFTER;
                if used_at.is_some_and(is_recent) || !allowed.is_some_and(|(at, old)| is_recent(at) && old == options) {
                    allowed = None;
                    let is_allowed =
                        self.review_inlining_with(options).await? > 0 && self.inlining.is_at_limit() == Some(false);
                    allowed = is_allowed.then_some((now, options));
                }
                Ok::<(), Error>(())
            };
            if let Some(Err(error)) = within(REVIEW_TIME_MAX, review).await {
                tracing::warn!(%error, "cannot decide whether small objects are stored inline");
            }
            pause(REVIEW_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tiny_objects_stay_inline_at_the_limit_unless_an_option_forbids_it() {
        let options = [(4096, None), (4096, Some(1)), (100, None), (0, None), (4096, Some(0))];
        let limit = |(object_bytes, pool_bytes)| InlineOptions { object_bytes, pool_bytes }.object_bytes_at_limit();
        assert_eq!(options.map(limit), [256, 256, 100, 0, 0]);
    }

    #[test]
    fn the_automatic_limit_takes_half_a_percent_of_the_osds_that_the_pool_can_use() {
        assert_eq!(automatic_limit(0, 48, 0), POOL_BYTES_BASE);
        assert_eq!(automatic_limit(1200 << 30, 48, 6), POOL_BYTES_BASE + (6 << 30));
        assert_eq!(automatic_limit(96_000 << 30, 48, 480), POOL_BYTES_BASE + (48 << 30));
    }

    #[test]
    fn the_break_even_follows_the_parity_of_two_blocks() {
        assert_eq!(break_even_bytes(2, 4 << 10, 3), 5461);
        assert_eq!(break_even_bytes(2, 1 << 20, 3), 8192);
        assert_eq!(break_even_bytes(1, 4 << 10, 3), 4096);
        assert_eq!(break_even_bytes(3, 4 << 10, 4), 5120);
    }
}
