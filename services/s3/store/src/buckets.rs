//! The catalog of buckets: the table `buckets`. All entries of a bucket are in the partition of its name.
//!
//! ```text
//! b                    bool      the catalog is upgraded; whether all released buckets have been converted
//! b NAME               Record    a bucket with an ordered index, or `Bucket` for one in the released format
//! i ID                 NAME      of a bucket with an ordered index
//! o OWNER 00 NAME      empty     lists that bucket for its owner
//! s NAME 00 SETTING    bytes     one of its settings
//! q…, y…                         the queues of cleanup and of lifecycle work
//! l…, n…, r…, v…                 see `legacy`
//! ```
//! The first two have the version byte 2, so a released gateway refuses them instead of misreading them. The first
//! and the last row stay in the single object.
//!
//! A gateway caches a bucket for [`CACHE_TIME`]. If other gateways are running, a change waits that long before it
//! returns, so no gateway uses old settings after a change has been acknowledged.

use std::{
    any::Any,
    collections::{BTreeMap, HashMap},
    ops::Deref,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use client::{
    Comparison, Error, OpBuilder, Pool, Result,
    classes::s3_index::{Tag, decode, encode},
};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use telemetry::clock::boot_clock_now;
use types::{Release, Time};

use crate::{
    fills::{Fills, Lookup},
    garbage::{Cleanup, GRACE_MS},
    indexes::{Indexes, unless_missing},
    objects::{
        Actor,
        records::{VERSION, decode_second, encode_second, index_name, random, successor},
    },
    pools::Pools,
    queue::{Queue, partition_of_task},
    table::{BARRIER, Change, Entries, Placed, Schema, Table, apply_to, gather, name_in, with_prefix},
    timers::pause,
    write_intents::WriteIntents,
};

const CACHE_TIME: Duration = Duration::from_secs(1);
/// Buckets in the cache. It starts over when it is full.
const CACHED_MAX: usize = 10_000;
/// Longer than any bucket's name, so further bytes of a listing's prefix or token do not affect the result.
const POSITION_BYTES_MAX: usize = 256;
/// Settings that can neither free space nor stop writes. All others may use the reserve of a full cluster.
const NO_REMEDIES: [&str; 5] = ["cors", "logging", "notification", "tags", "website"];
/// Bytes of a change of a bucket's settings that still succeeds on a full cluster.
const REMEDY_BYTES_MAX: usize = 64 << 10;
/// Buckets of one user, as on AWS. They fit in one page of ListBuckets.
pub const BUCKETS_OF_USER_MAX: usize = 10_000;
/// After counting an owner's buckets, a gateway may use this fraction of the owner's room without counting again.
const ALLOWANCE_DIVISOR: usize = 16;
const ALLOWANCE_LIFETIME: Duration = Duration::from_secs(60);
/// How long the creation of a bucket may take before its index is removed again.
const CREATION_TIME_MAX_MS: u64 = 3_600_000;
pub(crate) const FORMAT_KEY: &[u8] = b"b";
pub(crate) const SCAN_STOP_KEY: &[u8] = b"n";

/// A setting, since release 4, that every change of settings replaces with a random number.
pub(crate) const REVISION: &str = "revision";
/// Concurrent changes of a bucket's settings after which a change gives up.
const CONFLICTS_MAX: usize = 64;

pub(crate) static SCHEMA: Schema = Schema { partitions: 32, letters: b"bioqsy", place, barriers: &[FORMAT_KEY, b"b!"] };

fn place(key: &[u8], value: &Bytes) -> Result<Placed> {
    let partition = match key {
        FORMAT_KEY => return Ok(Vec::new()),
        [b'i', ..] => SCHEMA.partition_of(value),
        [b'o', ..] => SCHEMA.partition_of(key.rsplit(|byte| *byte == 0).next().unwrap_or_default()),
        [b'q' | b'y', ..] => partition_of_task(&SCHEMA, key),
        _ => SCHEMA.partition_of(name_in(key)),
    };
    Ok(vec![(partition, key.to_vec(), value.clone())])
}

/// The name of the setting that holds the [`Versioning`].
pub const VERSIONING: &str = "versioning";

/// A bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bucket {
    /// The bucket's name.
    pub name: String,
    /// Names its index. Never used again.
    #[doc(hidden)]
    pub id: Tag,
    /// The user who owns it.
    pub owner: String,
    /// In milliseconds since 1970.
    pub created_ms: u64,
    /// Hash shards of its index. 0 for an ordered index.
    pub shards: u32,
    /// The removal that has marked a bucket in the released format.
    pub(crate) removal: Option<Tag>,
}

/// A bucket with an ordered index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub id: Tag,
    pub owner: String,
    pub created_ms: u64,
    /// What CreateBucket named.
    pub region: Option<String>,
    /// The conversion that made the index, or 0.
    pub attempt: u64,
    /// The shards that the bucket had before its conversion.
    pub former_shards: u32,
    /// Attempts to remove the bucket. Each seals the index with its number.
    pub removals: u64,
    /// Whether the newest attempt may still succeed.
    pub is_removing: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Layout {
    Sharded,
    Indexed(Record),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Versioning {
    #[default]
    Never,
    Enabled,
    Suspended,
}

/// A bucket with its settings.
#[derive(Debug)]
pub struct BucketInfo {
    pub(crate) bucket: Bucket,
    pub layout: Layout,
    settings: BTreeMap<String, Bytes>,
    versioning: Versioning,
    /// Decoded on first use.
    derived: std::sync::OnceLock<Option<Arc<dyn Any + Send + Sync>>>,
    /// Decoded on first use.
    pub lifecycle: std::sync::OnceLock<Option<crate::lifecycle::Configuration>>,
    /// Decoded on first use.
    pub(crate) replication: std::sync::OnceLock<Option<crate::replication::Configuration>>,
}

impl Deref for BucketInfo {
    type Target = Bucket;

    fn deref(&self) -> &Bucket {
        &self.bucket
    }
}

impl BucketInfo {
    fn of_record(name: &str, value: &[u8], settings: BTreeMap<String, Bytes>) -> Result<Self> {
        let (bucket, layout) = match decode_second::<Record>(value).transpose()? {
            None => (decode(value)?, Layout::Sharded),
            Some(record) => {
                let (name, owner, Record { id, created_ms, .. }) = (name.to_owned(), record.owner.clone(), &record);
                (
                    Bucket { name, id: *id, owner, created_ms: *created_ms, shards: 0, removal: None },
                    Layout::Indexed(record),
                )
            }
        };
        let versioning = settings.get(VERSIONING).map(|value| decode(value)).transpose()?.unwrap_or_default();
        Ok(Self {
            bucket,
            layout,
            settings,
            versioning,
            derived: std::sync::OnceLock::new(),
            lifecycle: std::sync::OnceLock::new(),
            replication: std::sync::OnceLock::new(),
        })
    }

    /// Caches what the caller decodes from the settings. All callers must use the same `T`.
    pub fn derived<T: Any + Send + Sync>(&self, decode: impl FnOnce(&Self) -> Option<T>) -> Option<Arc<T>> {
        let derived = self.derived.get_or_init(|| Some(Arc::new(decode(self)?))).clone()?;
        Some(derived.downcast().expect("a bucket has one type of derived value"))
    }

    pub fn setting(&self, name: &str) -> Option<&Bytes> {
        self.settings.get(name)
    }

    /// A setting that was stored with `encode`.
    pub fn decoded<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        self.setting(name).map(|value| decode(value)).transpose()
    }

    pub fn versioning(&self) -> Versioning {
        self.versioning
    }
}

/// What CreateBucket specifies.
#[derive(Debug)]
pub struct NewBucket<'a> {
    pub name: &'a str,
    /// Has never been used.
    pub id: Tag,
    pub owner: &'a str,
    pub region: Option<&'a str>,
    pub settings: Vec<(&'static str, Vec<u8>)>,
}

/// The outcome of a creation.
#[derive(Debug)]
pub enum Made {
    Now,
    /// A bucket of that name exists.
    Before(Arc<BucketInfo>),
    TooMany,
}

/// The outcome of a removal.
#[derive(Debug, PartialEq, Eq)]
pub enum Removed {
    Done,
    Missing,
    NotEmpty,
    /// A concurrent write or removal has cancelled it.
    Disturbed,
}

/// One atomic change of a bucket's settings.
#[derive(Debug, Default)]
pub struct SettingsChange<'a> {
    /// New values; `None` removes a setting.
    pub values: Vec<(&'a str, Option<Bytes>)>,
    /// Settings that must still be as the caller saw them.
    pub unchanged: &'a [&'a str],
    /// The payload of a lifecycle task that is due at once.
    pub task: Option<Bytes>,
}

#[derive(Debug, Default)]
struct Cache {
    /// With the time before the read.
    buckets: HashMap<String, (Arc<BucketInfo>, Time)>,
    /// Counts this gateway's changes, so that a read that overlaps one is not cached.
    changes: u64,
    /// By owner, the buckets that may be created without a count, and until when.
    allowances: HashMap<String, (usize, Time)>,
}

#[derive(Debug)]
pub struct Buckets {
    pub(crate) table: Table,
    pub(crate) index_pool: Pool,
    intents: Arc<WriteIntents>,
    cache: Mutex<Cache>,
    fills: Fills,
    /// Removed buckets and indexes.
    pub cleanup: Queue,
    pub lifecycle: Queue,
}

pub fn bucket_key(name: &str) -> Vec<u8> {
    [b"b", name.as_bytes()].concat()
}

pub(crate) fn id_key(letter: u8, id: Tag) -> Vec<u8> {
    [&[letter], id.to_bytes().as_slice()].concat()
}

pub(crate) fn pair_key(letter: u8, first: &str, second: &str) -> Vec<u8> {
    [&[letter], first.as_bytes(), &[0], second.as_bytes()].concat()
}

fn text(bytes: &[u8]) -> Result<String> {
    String::from_utf8(bytes.to_vec()).map_err(|_| Error::damaged("a name in the catalog of buckets is not UTF-8"))
}

/// Everything that the catalog stores about a bucket with an ordered index, except its settings.
pub(crate) fn entries_of(name: &str, record: &Record) -> BTreeMap<Vec<u8>, Bytes> {
    BTreeMap::from([
        (bucket_key(name), encode_second(record)),
        (id_key(b'i', record.id), name.to_owned().into()),
        (pair_key(b'o', &record.owner, name), Bytes::new()),
    ])
}

fn decode_records(entries: &Entries) -> Result<Vec<BucketInfo>> {
    entries.iter().map(|(key, value)| BucketInfo::of_record(&text(&key[1..])?, value, BTreeMap::new())).collect()
}

impl Buckets {
    pub async fn open(pools: &Pools, intents: Arc<WriteIntents>) -> Result<Self> {
        let (table, index_pool) = (Table::new(&pools.meta, "buckets", &SCHEMA), pools.index.clone());
        table.refresh().await?;
        let clock = index_pool.cluster().clock().await?;
        let [cleanup, lifecycle] = b"qy".map(|prefix| Queue::new(table.clone(), prefix, clock.clone()));
        Ok(Self { table, index_pool, intents, cache: Mutex::default(), fills: Fills::default(), cleanup, lifecycle })
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A value of the single object.
    pub(crate) async fn value(&self, key: Vec<u8>) -> Result<Option<Bytes>> {
        Ok(self.table.single.omap_values([key]).await?.into_values().next())
    }

    fn invalidate(&self, name: &str) {
        let mut cache = self.cache();
        cache.buckets.remove(name);
        cache.changes += 1;
    }

    /// Changes the entries of one bucket. Returns whether the conditions held.
    async fn apply(&self, name: &str, change: Change) -> Result<bool> {
        let outcome = self.table.apply(SCHEMA.partition_of(name), change).await;
        self.invalidate(name);
        outcome
    }

    /// Changes the single object. Returns whether the first `comparisons` sub-operations, its conditions, held.
    pub(crate) async fn change(&self, name: &str, comparisons: usize, operation: OpBuilder) -> Result<bool> {
        let outcome = self.table.single.operate(operation.full_try()).await;
        self.invalidate(name);
        match outcome {
            Ok(_) => Ok(true),
            Err(failure) if failure.step.is_some_and(|step| (step as usize) < comparisons) => Ok(false),
            Err(failure) => Err(failure.error),
        }
    }

    /// Waits until no other gateway has a cached bucket from before the call.
    pub(crate) async fn outwait_caches(&self) -> Result<()> {
        if self.intents.gateways().await?.iter().any(|gateway| gateway.writer != self.intents.writer()) {
            pause(CACHE_TIME + CACHE_TIME / 20).await;
        }
        Ok(())
    }

    /// A bucket, possibly from the cache.
    pub async fn find(&self, name: &str) -> Result<Option<Arc<BucketInfo>>> {
        // Only gateways cache buckets.
        if !self.intents.is_visible_gateway() {
            return self.look(name).await;
        }
        let now = boot_clock_now();
        let cached = || self.cache().buckets.get(name).filter(|(_, read)| now < *read + CACHE_TIME).cloned();
        match self.fills.look_up(name, cached).await {
            Lookup::Hit((bucket, _)) => Ok(Some(bucket)),
            Lookup::Miss(_fill) => self.look(name).await,
        }
    }

    /// A bucket as it is stored now.
    pub fn look<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Arc<BucketInfo>>>> {
        Box::pin(async move {
            if name.is_empty() {
                return Ok(None);
            }
            // Other gateways wait only for the caches of gateways that they can see.
            let (may_cache, changes, started) =
                (self.intents.is_visible_gateway(), self.cache().changes, boot_clock_now());
            let prefix = pair_key(b's', name, "");
            let partition = SCHEMA.partition_of(name);
            let build = |guard: OpBuilder| guard.omap_get_keys([bucket_key(name)]).omap_get(b"", prefix.clone(), 1000);
            let [record, page] = self.table.read(partition, &build).await?;
            let Some((_, record)) = record.entries.first() else {
                self.cache().buckets.remove(name);
                return Ok(None);
            };
            let entries = if page.more {
                self.table.scan(partition, with_prefix(&prefix), usize::MAX).await?.into_iter().collect()
            } else {
                page.entries
            };
            let settings = entries.into_iter().map(|(key, value)| Ok((text(&key[prefix.len()..])?, value)));
            let bucket = Arc::new(BucketInfo::of_record(name, record, settings.collect::<Result<_>>()?)?);
            let mut cache = self.cache();
            if may_cache && cache.changes == changes {
                if cache.buckets.len() >= CACHED_MAX {
                    cache.buckets.clear();
                }
                cache.buckets.insert(name.to_owned(), (Arc::clone(&bucket), started));
            }
            Ok(Some(bucket))
        })
    }

    /// The name of the bucket with this id.
    pub async fn name_of(&self, id: Tag) -> Result<Option<String>> {
        let key = id_key(b'i', id);
        match self.table.scan_all(key.clone()..successor(&key), 1).await?.remove(&key) {
            Some(name) => text(&name).map(Some),
            None if self.format().await? == Some(true) => Ok(None),
            None => Ok(self.list(None).await?.into_iter().find(|bucket| bucket.id == id).map(|bucket| bucket.name)),
        }
    }

    /// `None` before the upgrade; afterwards whether every released bucket has been converted.
    pub async fn format(&self) -> Result<Option<bool>> {
        if self.table.is_partitioned() {
            return Ok(Some(true));
        }
        match self.value(FORMAT_KEY.to_vec()).await? {
            Some(value) if value == BARRIER => Ok(Some(true)),
            value => value.and_then(|value| decode_second(&value)).transpose(),
        }
    }

    /// Keeps programs that know no partitions from creating buckets. All buckets must have been converted.
    pub(crate) async fn store_barrier(&self) -> Result<()> {
        let change = Change::default().if_equal(FORMAT_KEY, encode_second(&true));
        apply_to(&self.table.single, &change.set([(FORMAT_KEY.to_vec(), BARRIER)])).await.map(drop)
    }

    /// Sets the format if it is still `old`. Released gateways cannot list or create buckets afterwards.
    pub(crate) async fn advance_format(&self, old: Option<bool>, is_converted: bool) -> Result<()> {
        let operation = OpBuilder::new()
            .compare_omap(FORMAT_KEY, Comparison::Equal, old.as_ref().map(encode_second).unwrap_or_default())
            .omap_set(BTreeMap::from([(FORMAT_KEY.to_vec(), encode_second(&is_converted))]))
            // The orphan scan of a released gateway stops at this key, before it removes anything.
            .omap_set(BTreeMap::from([(SCAN_STOP_KEY.to_vec(), Bytes::new())]));
        self.change("", 1, operation).await.map(drop)
    }

    /// The buckets of one owner, or all buckets, by name.
    pub async fn list(&self, owner: Option<&str>) -> Result<Vec<Bucket>> {
        Ok(self.list_records(owner).await?.into_iter().map(|info| info.bucket).collect())
    }

    /// The buckets of one owner, or all buckets, by name and without their settings.
    pub fn list_records<'a>(&'a self, owner: Option<&'a str>) -> BoxFuture<'a, Result<Vec<BucketInfo>>> {
        Box::pin(async move {
            match owner {
                Some(owner) => Ok(self.page_of_owner(owner, "", "", usize::MAX).await?.0),
                None => self.records_after("", usize::MAX).await,
            }
        })
    }

    /// The owner's buckets whose names have `prefix` and follow `after`, without their settings, and the `after` of the
    /// next page. The page has at most `limit` buckets, unless the catalog has buckets in the released format.
    pub async fn page_of_owner(
        &self,
        owner: &str,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> Result<(Vec<BucketInfo>, Option<String>)> {
        let (mut buckets, next) = if self.format().await? == Some(true) {
            let mut names = self.names_of_owner(owner, prefix, after, limit).await?;
            let mut keys = vec![Vec::new(); SCHEMA.partitions.into()];
            for name in &names {
                keys[usize::from(SCHEMA.partition_of(name).0)].push(bucket_key(name));
            }
            let reads =
                self.table.partitions().zip(keys).map(|(partition, keys)| self.table.values(partition, keys)).collect();
            (decode_records(&gather(reads).await?)?, if names.len() == limit { names.pop() } else { None })
        } else {
            (self.records_after("", usize::MAX).await?, None)
        };
        buckets
            .retain(|bucket| bucket.owner == owner && bucket.name.starts_with(prefix) && bucket.name.as_str() > after);
        Ok((buckets, next))
    }

    /// The first `limit` buckets, by name and without their settings.
    pub async fn first_records(&self, limit: usize) -> Result<Vec<BucketInfo>> {
        self.records_after("", limit).await
    }

    /// The first `limit` buckets whose names follow `after`, without their settings.
    pub async fn records_after(&self, after: &str, limit: usize) -> Result<Vec<BucketInfo>> {
        // `FORMAT_KEY` is the key of the empty name.
        let entries = self.table.scan_all(successor(&bucket_key(after))..with_prefix(b"b").end, limit).await?;
        decode_records(&entries)
    }

    /// Omits buckets in the released format.
    async fn names_of_owner(&self, owner: &str, prefix: &str, after: &str, limit: usize) -> Result<Vec<String>> {
        let section = pair_key(b'o', owner, "");
        let key = |name: &str| [&section, &name.as_bytes()[..name.len().min(POSITION_BYTES_MAX)]].concat();
        let matching = with_prefix(&key(prefix));
        let listed = self.table.scan_all(matching.start.max(successor(&key(after)))..matching.end, limit).await?;
        listed.keys().map(|key| text(&key[section.len()..])).collect()
    }

    /// The region that CreateBucket named, if any.
    pub async fn region(&self, bucket: &BucketInfo) -> Result<Option<String>> {
        match &bucket.layout {
            Layout::Indexed(record) => Ok(record.region.clone()),
            Layout::Sharded => self.value(id_key(b'l', bucket.id)).await?.map(|value| decode(&value)).transpose(),
        }
    }

    /// The outcome of a creation that need not begin.
    pub(crate) async fn refuse_creation(&self, new: &NewBucket<'_>) -> Result<Option<Made>> {
        if let Some(bucket) = self.look(new.name).await? {
            return Ok(Some(Made::Before(bucket)));
        }
        let now = boot_clock_now();
        if let Some((left, _)) =
            self.cache().allowances.get_mut(new.owner).filter(|(left, end)| *left > 0 && now < *end)
        {
            *left -= 1;
            return Ok(None);
        }
        let count = match self.format().await? {
            Some(true) => self.names_of_owner(new.owner, "", "", usize::MAX).await?.len(),
            _ => self.list(Some(new.owner)).await?.len(),
        };
        let allowance = (BUCKETS_OF_USER_MAX.saturating_sub(count) / ALLOWANCE_DIVISOR).min(count / 2);
        if allowance > 0 {
            let allowances = &mut self.cache().allowances;
            allowances.retain(|_, (_, end)| now < *end);
            allowances.insert(new.owner.to_owned(), (allowance, now + ALLOWANCE_LIFETIME));
        }
        Ok((count >= BUCKETS_OF_USER_MAX).then_some(Made::TooMany))
    }

    /// The outcome of a creation whose commit was refused, possibly for the effect of its own first attempt.
    pub(crate) async fn lost_creation(&self, name: &str, id: Tag) -> Result<Made> {
        let other = self.look(name).await?.map(|found| if found.id == id { Made::Now } else { Made::Before(found) });
        other.ok_or_else(|| Error::retry(format!("the creation of bucket `{name}` met a concurrent change")))
    }

    /// Creates a bucket with an ordered index.
    pub fn create<'a>(
        &'a self,
        new: NewBucket<'a>,
        indexes: &'a Indexes,
        leaf_keys: u64,
        actor: &'a dyn Actor,
    ) -> BoxFuture<'a, Result<Made>> {
        Box::pin(async move {
            if let Some(refusal) = self.refuse_creation(&new).await? {
                return Ok(refusal);
            }
            let (index, created_ms) = (index_name(new.id, 0), self.cleanup.now_ms());
            // The commit withdraws this task. If the task has started, the commit fails.
            let (partition, destroy) = (SCHEMA.partition_of(new.name), encode(&Cleanup::Destroy(index.clone())));
            let undo = self.cleanup.task(partition, created_ms + CREATION_TIME_MAX_MS, &destroy)?;
            self.table.apply(partition, Change::default().set([(undo.key.clone(), undo.value)])).await?;
            let open = indexes.create(&index, leaf_keys).await?;
            let record = Record {
                id: new.id,
                owner: new.owner.to_owned(),
                created_ms,
                region: new.region.map(str::to_owned),
                attempt: 0,
                former_shards: 0,
                removals: 0,
                is_removing: false,
            };
            let mut entries = entries_of(new.name, &record);
            entries
                .extend(new.settings.into_iter().map(|(name, value)| (pair_key(b's', new.name, name), value.into())));
            let change = Change::default().if_equal(bucket_key(new.name), None).if_present(undo.key.clone());
            actor.check_waiting()?;
            let is_created = self.apply(new.name, change.remove([undo.key]).set(entries)).await?;
            open.changes.set_bucket(new.name);
            open.changes.note();
            if is_created { Ok(Made::Now) } else { self.lost_creation(new.name, new.id).await }
        })
    }

    /// Returns `false` if the bucket has been removed, or a setting in `unchanged` has changed.
    pub fn change_settings<'a>(
        &'a self,
        bucket: &'a BucketInfo,
        settings: SettingsChange<'a>,
        actor: &'a dyn Actor,
    ) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let (partition, now_ms) = (SCHEMA.partition_of(&bucket.name), self.lifecycle.now_ms());
            let key = |setting: &str| pair_key(b's', &bucket.name, setting);
            let mut change = Change::default().if_present(id_key(b'i', bucket.id));
            for name in settings.unchanged {
                change = change.if_equal(key(name), bucket.setting(name).cloned());
            }
            let mut stored = Entries::new();
            for (name, value) in &settings.values {
                change = change.remove([key(name)]);
                stored.extend(value.clone().map(|value| (key(name), value)));
            }
            if let Some(payload) = &settings.task {
                let task = self.lifecycle.task(partition, now_ms, payload)?;
                stored.insert(task.key, task.value);
            }
            let is_remedy = settings.values.iter().all(|(name, _)| !NO_REMEDIES.contains(name))
                && stored.values().map(Bytes::len).sum::<usize>() <= REMEDY_BYTES_MAX;
            if stored.is_empty() || is_remedy {
                change = change.use_reserve();
            }
            if self.index_pool.cluster().map().daemons_support(Release::FOURTH) {
                stored.insert(key(REVISION), encode(&random()?));
            }
            let (change, mut revision) = (change.set(stored), bucket.setting(REVISION).cloned());
            for _ in 0..CONFLICTS_MAX {
                actor.check_waiting()?;
                if self.apply(&bucket.name, change.clone().if_equal(key(REVISION), revision.clone())).await? {
                    if settings.task.is_some() {
                        self.lifecycle.wake(partition, now_ms);
                    }
                    return self.outwait_caches().await.map(|()| true);
                }
                let now = self.table.value(partition, key(REVISION)).await?;
                if std::mem::replace(&mut revision, now) == revision {
                    return Ok(false);
                }
            }
            Err(crate::StoreError::Busy.into())
        })
    }

    /// Changes the owner and one setting atomically, provided that neither has changed since `bucket` was read.
    pub async fn change_owner(
        &self,
        bucket: &BucketInfo,
        owner: &str,
        setting: &str,
        value: Option<Bytes>,
    ) -> Result<()> {
        let (name, key) = (&bucket.name, pair_key(b's', &bucket.name, setting));
        let Layout::Indexed(old) = &bucket.layout else { return Err(crate::StoreError::NotUpgraded.into()) };
        let mut entries = entries_of(name, &Record { owner: owner.to_owned(), is_removing: false, ..old.clone() });
        entries.extend(value.map(|value| (key.clone(), value)));
        let change = Change::default()
            .if_equal(bucket_key(name), encode_second(old))
            .if_equal(key.clone(), bucket.setting(setting).cloned())
            .remove([pair_key(b'o', &old.owner, name), key]);
        if !self.apply(name, change.set(entries).use_reserve()).await? {
            return Err(Error::retry(format!("bucket `{name}` is being changed concurrently")));
        }
        self.outwait_caches().await
    }

    async fn replace_record(&self, name: &str, old: &Record, new: &Record) -> Result<bool> {
        let change = Change::default().if_equal(bucket_key(name), encode_second(old));
        self.apply(name, change.set([(bucket_key(name), encode_second(new))]).use_reserve()).await
    }

    /// Removes a bucket that has no versions: marks its record, seals its index, and removes the record if the mark is
    /// still there. A writer that meets the seal takes the mark away.
    pub fn remove<'a>(
        &'a self,
        name: &'a str,
        record: &'a Record,
        indexes: &'a Indexes,
        actor: &'a dyn Actor,
    ) -> BoxFuture<'a, Result<Removed>> {
        Box::pin(async move {
            let marked = Record { removals: record.removals + 1, is_removing: true, ..record.clone() };
            if !self.replace_record(name, record, &marked).await? {
                return Ok(if self.look(name).await?.is_some() { Removed::Disturbed } else { Removed::Missing });
            }
            let index = index_name(record.id, record.attempt);
            let sealing = async { indexes.open(&index).await?.seal(marked.removals, VERSION).await };
            let sealed = unless_missing(sealing.await)?;
            if sealed != Some(true) {
                let was_marked =
                    self.replace_record(name, &marked, &Record { is_removing: false, ..marked.clone() }).await?;
                if was_marked && sealed.is_none() {
                    return Err(Error::damaged(format!("bucket `{name}` has lost its index; run `ika s3 repair`")));
                }
                return Ok(if was_marked { Removed::NotEmpty } else { Removed::Disturbed });
            }
            let purge = Cleanup::Purge { index, bucket: record.id, shards: record.former_shards };
            let (partition, revision) = (SCHEMA.partition_of(name), pair_key(b's', name, REVISION));
            let purge = self.cleanup.task(partition, self.cleanup.now_ms() + GRACE_MS, &encode(&purge))?;
            let change = Change::default()
                .if_equal(bucket_key(name), encode_second(&marked))
                .if_equal(revision.clone(), self.table.value(partition, revision).await?)
                .remove(entries_of(name, &marked).into_keys())
                .remove_prefix(pair_key(b's', name, ""))
                .set([(purge.key, purge.value)]);
            actor.check_waiting()?;
            if !self.apply(name, change.use_reserve()).await? {
                return Ok(Removed::Disturbed);
            }
            self.outwait_caches().await.map(|()| Removed::Done)
        })
    }

    /// Ensures that the removal with this number cannot succeed any more. Returns `false` if the bucket is gone.
    pub async fn cancel_removal(&self, bucket: &Bucket, removal: u64) -> Result<bool> {
        loop {
            let now = self.look(&bucket.name).await?.filter(|now| now.id == bucket.id);
            let Some(Layout::Indexed(record)) = now.as_ref().map(|now| &now.layout) else { return Ok(false) };
            let unmarked = Record { is_removing: false, ..record.clone() };
            if !record.is_removing
                || record.removals != removal
                || self.replace_record(&bucket.name, record, &unmarked).await?
            {
                return Ok(true);
            }
        }
    }
}
