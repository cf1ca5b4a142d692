//! The objects of one bucket: the rules of versions, conditions and uploads, over either kind of index.
//!
//! Every change reads the records of one key, decides, and writes with the condition that those records are unchanged.
//! A conflict starts over. The index therefore orders all changes of a key across gateways. An attempt may guess
//! the current version instead of reading it, because a wrong guess is a conflict too. The leaf then returns a better
//! guess for the next attempt (decision 0825).

mod deletion;
#[cfg(test)]
pub(crate) mod golden;
mod indexed;
mod inline;
mod invariants;
pub(crate) mod last_uploads;
mod listing;
mod measurement;
pub mod migrated;
mod ranges;
pub(crate) mod recent_versions;
pub mod records;
pub mod replicated;

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use client::{
    Error, ErrorKind,
    classes::s3_index::{Data, Tag},
};
use futures::future::BoxFuture;
use index::{Expectation, LeafId};

use self::recent_versions::Guess;
use crate::{
    Storage, StoreError, StoreResult,
    buckets::{BucketInfo, Layout, Versioning},
    legacy::objects::Sharded,
    lock::Lock,
    outbox::Message,
    replication::state::next_position,
    storage::BEGINNINGS_MAX,
    timers::pause,
};

pub use deletion::BATCH_DELETIONS;
pub use indexed::Indexed;
pub use listing::{Item, Page, Query, VersionsAfter};
pub use records::{Part, Placement, Upload, Version, VersionId};

/// Conflicts with other gateways after which a change gives up.
const CONFLICTS_MAX: u32 = 64;

/// A change as notifications describe it.
#[derive(Debug, Clone, Copy)]
pub struct Event<'a> {
    /// S3's name without the prefix `s3:`, such as `ObjectCreated:Put`.
    pub name: &'static str,
    pub key: &'a str,
    pub version: &'a Version,
    /// Increases with the changes of one key, as far as the gateways' clocks agree.
    pub sequencer: u64,
    pub time_ms: u64,
}

/// The client or background job that makes a change.
pub trait Actor: Sync {
    /// The records that the change adds to the queue `events`, atomically.
    fn events(&self, bucket: &BucketInfo, event: &Event<'_>) -> Vec<Vec<u8>>;

    /// Deletions by any other actor are reported as lifecycle expirations.
    fn is_client(&self) -> bool {
        false
    }

    /// Fails if the client has been told to retry. A change calls this between its read and its conditional write, and
    /// so never overwrites a change that began after that reply.
    fn check_waiting(&self) -> StoreResult<()> {
        Ok(())
    }

    /// The owner and ACL of a delete marker.
    fn marker_access(&self) -> Vec<u8> {
        Vec::new()
    }
}

/// What a write or deletion requires of the version that it affects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Precondition {
    /// The ETag, or the empty string for any object.
    pub matches: Option<String>,
    /// An ETag that the object must not have, or the empty string if there must be no object.
    pub none_matches: Option<String>,
    pub size: Option<i64>,
    pub modified_seconds: Option<i64>,
    /// The record's guard: the version must be exactly the one that was read.
    pub unchanged: Option<Vec<u8>>,
    /// From [`Store::next_version_id`]: the new version gets this id, which must still be above all others.
    pub announced_id: Option<VersionId>,
}

impl Precondition {
    fn check(&self, found: Option<&Version>) -> StoreResult<()> {
        let object = found.filter(|version| !version.is_marker);
        let has = |etag: &String| object.is_some_and(|object| etag.is_empty() || object.etag == *etag);
        let holds = self.matches.as_ref().is_none_or(has)
            && !self.none_matches.as_ref().is_some_and(has)
            && self.size.is_none_or(|size| found.is_some_and(|found| u64::try_from(size) == Ok(found.size)))
            && self
                .modified_seconds
                .is_none_or(|time| found.is_some_and(|found| u64::try_from(time) == Ok(found.modified_ms / 1000)));
        if holds { Ok(()) } else { Err(StoreError::ConditionFailed) }
    }

    fn is_outdated(&self, found: Option<&Version>) -> bool {
        self.unchanged.as_ref().is_some_and(|guard| found.is_none_or(|found| found.guard != *guard))
    }
}

/// The upload that a new version consumes.
#[derive(Debug, Clone, Copy)]
pub struct Completion<'a> {
    pub upload: &'a Upload,
    /// The upload's parts that are not in the object.
    pub unused: &'a [u16],
}

/// One deletion of a key or of one of its versions.
#[derive(Debug, Clone, Default)]
pub struct Deletion {
    pub id: Option<VersionId>,
    pub condition: Precondition,
    pub bypasses_governance: bool,
    pub scope: Scope,
    pub marker: MarkerQuota,
}

/// How a quota of objects treats the delete marker that a deletion creates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MarkerQuota {
    #[default]
    Unlimited,
    /// The marker counts as an object.
    Counted,
    /// The marker counts too, and is created only if it hides an object.
    Exhausted,
}

/// The versions that a deletion by id may remove. Lifecycle rules restrict them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Scope {
    #[default]
    Any,
    Noncurrent,
    /// The key's only version.
    Sole,
}

/// One atomic change of a key's versions.
#[derive(Debug, Default)]
pub(crate) struct Edit<'a> {
    /// The newest version must still be this one.
    pub current: Option<Option<&'a Version>>,
    /// `current` has not been read, so a conflict proves nothing about the key.
    pub is_guess: bool,
    /// Removed or replaced, provided that it is unchanged.
    pub old: Option<&'a Version>,
    pub new: Option<&'a Version>,
    /// `old` must have no older version.
    pub is_oldest: bool,
    /// No other version may have the position or the foreign id of `new`.
    pub needs_vacancy: bool,
    pub completion: Option<Completion<'a>>,
    pub events: Vec<Vec<u8>>,
    /// The messages for replication.
    pub changes: Vec<Message>,
    /// Further conditions, which only an ordered index checks.
    pub expectations: Vec<Expectation>,
}

/// Why an index did not serve a call.
#[derive(Debug)]
pub enum Stop {
    /// A removal of the bucket has closed the shard.
    Closed(Tag),
    /// A removal of the bucket has sealed the leaf.
    Sealed(LeafId, u64),
    Failed(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

pub type Served<T> = Result<T, Stop>;

#[derive(Debug, Clone)]
enum Backend {
    Indexed(Indexed),
    Sharded(Sharded),
}

/// Calls a method that both backends have, and repeats the call if the bucket was converted or its removal failed.
macro_rules! on_backend {
    ($store:ident.$method:ident($($argument:expr),*)) => {{
        let mut attempts = 0;
        loop {
            let backend = $store.backend();
            let served = match &backend {
                Backend::Indexed(index) => index.$method($($argument),*).await,
                Backend::Sharded(shards) => shards.$method($($argument),*).await,
            };
            attempts += 1;
            match served {
                Ok(value) => break value,
                Err(_) if attempts > BEGINNINGS_MAX => return Err(StoreError::Busy),
                Err(stop) => $store.recover(&backend, stop).await?,
            }
        }
    }};
}

/// Access to the objects of one bucket. It never continues with another bucket of the same name.
#[derive(Debug)]
pub struct Store {
    pub storage: Arc<Storage>,
    pub bucket: Arc<BucketInfo>,
    backend: Mutex<Backend>,
}

impl Storage {
    pub fn store<'a>(self: &'a Arc<Self>, bucket: &'a Arc<BucketInfo>) -> BoxFuture<'a, StoreResult<Store>> {
        Box::pin(async move {
            let backend = Mutex::new(self.backend(bucket).await?);
            Ok(Store { storage: Arc::clone(self), bucket: Arc::clone(bucket), backend })
        })
    }

    async fn backend(&self, bucket: &BucketInfo) -> StoreResult<Backend> {
        let Some(name) = bucket.index_name() else { return Ok(Backend::Sharded(Sharded(self.buckets.shards(bucket)))) };
        match self.indexes.open(&name).await {
            Ok(index) => {
                index.changes.set_bucket(&bucket.name);
                Ok(Backend::Indexed(Indexed(index)))
            }
            Err(error) => Err(self.bucket_now(bucket).await.err().unwrap_or_else(|| StoreError::from(error))),
        }
    }

    /// The stored state of this very bucket, bypassing the cache.
    pub async fn bucket_now(&self, bucket: &BucketInfo) -> StoreResult<Arc<BucketInfo>> {
        let now = self.buckets.look(&bucket.name).await?;
        now.filter(|now| now.id == bucket.id).ok_or(StoreError::NoSuchBucket)
    }

    /// The state of this very bucket after every settings change that has been acknowledged.
    pub async fn bucket_again(&self, bucket: &BucketInfo) -> StoreResult<Arc<BucketInfo>> {
        let now = self.buckets.find(&bucket.name).await?;
        now.filter(|now| now.id == bucket.id).ok_or(StoreError::NoSuchBucket)
    }
}

/// Counts the conflicts of one change, and waits a little longer after each.
#[derive(Default)]
struct Conflicts(u32);

impl Conflicts {
    async fn note(&mut self) -> StoreResult<()> {
        self.0 += 1;
        if self.0 > CONFLICTS_MAX {
            return Err(StoreError::Busy);
        }
        if self.0 > 2 {
            let jitter = records::random()? % 1000;
            pause(Duration::from_micros(jitter * u64::from(self.0))).await;
        }
        Ok(())
    }
}

impl Store {
    fn backend(&self) -> Backend {
        self.backend.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// `bucket` must be current: an upload may have begun before its notifications were configured.
    fn events(
        &self,
        bucket: &BucketInfo,
        actor: &dyn Actor,
        name: &'static str,
        key: &str,
        version: &Version,
    ) -> Vec<Vec<u8>> {
        // Orders the changes within one millisecond.
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let time = self.storage.clock.now();
        NEXT.fetch_max(time.confirmed_ms().saturating_mul(1000), Ordering::Relaxed);
        actor.events(
            bucket,
            &Event {
                name,
                key,
                version,
                time_ms: time.confirmed_ms(),
                sequencer: NEXT.fetch_add(1, Ordering::Relaxed),
            },
        )
    }

    async fn switch_to(&self, bucket: &BucketInfo) -> StoreResult<()> {
        let backend = self.storage.backend(bucket).await?;
        *self.backend.lock().unwrap_or_else(PoisonError::into_inner) = backend;
        Ok(())
    }

    /// Returns if the call that was stopped had no effect and should be repeated.
    async fn recover(&self, backend: &Backend, stop: Stop) -> StoreResult<()> {
        let buckets = &self.storage.buckets;
        match (stop, backend) {
            (Stop::Sealed(leaf, seal), Backend::Indexed(index)) => {
                if !buckets.cancel_removal(&self.bucket, seal).await? {
                    return Err(StoreError::NoSuchBucket);
                }
                index.0.unseal(leaf, seal).await.map_err(StoreError::from)
            }
            (Stop::Closed(removal), _) => {
                buckets.reopen_shards(&self.bucket, removal).await?;
                self.switch_to(&*self.storage.bucket_now(&self.bucket).await?).await
            }
            (Stop::Failed(error), Backend::Sharded(_)) if error.kind == ErrorKind::Invalid => {
                // A frozen shard has a header of an unknown version.
                if !self.storage.await_conversion(&self.bucket).await? {
                    return Err(StoreError::from(error));
                }
                self.switch_to(&*self.storage.bucket_now(&self.bucket).await?).await
            }
            (Stop::Failed(error), _) if error.kind == ErrorKind::NotFound => {
                self.storage.bucket_now(&self.bucket).await?;
                Err(StoreError::from(error))
            }
            (Stop::Failed(error), _) => Err(StoreError::from(error)),
            (Stop::Sealed(..), Backend::Sharded(_)) => Err(StoreError::Busy),
        }
    }

    /// Converts a released bucket if it cannot hold this version.
    pub async fn make_room_for(&self, version: &Version) -> StoreResult<()> {
        if matches!(self.backend(), Backend::Sharded(_)) && !Sharded::can_hold(version) {
            self.switch_to(&*self.storage.converted(&self.bucket).await?).await?;
        }
        Ok(())
    }

    /// The record, to be stored with new data, by which an orphan scan finds the reference to the data.
    pub fn data_owner(&self, key: &str, part: Option<(Tag, u16)>) -> bytes::Bytes {
        match self.backend() {
            Backend::Indexed(index) => index.data_owner(key, part),
            Backend::Sharded(shards) => shards.data_owner(key, part),
        }
    }

    /// The version with this id, or else the newest one. Either may be a delete marker.
    pub fn version<'a>(&'a self, key: &'a str, id: Option<VersionId>) -> BoxFuture<'a, StoreResult<Option<Version>>> {
        Box::pin(async move {
            if key.len() > client::classes::s3_index::KEY_BYTES_MAX {
                return Ok(None);
            }
            Ok(on_backend!(self.version(key, id)))
        })
    }

    /// The null version, given the newest one.
    async fn null_version(&self, key: &str, current: Option<&Version>) -> StoreResult<Option<Version>> {
        match current {
            Some(current) if current.id != VersionId::Null => self.version(key, Some(VersionId::Null)).await,
            current => Ok(current.cloned()),
        }
    }

    /// Takes what this gateway remembers of the key, unless a wrong guess would cost more than a read.
    fn take_guess(&self, key: &str) -> Option<Guess> {
        let Backend::Indexed(Indexed(index)) = self.backend() else { return None };
        index.recent_versions.take(key).filter(|_| index.corrects_guesses())
    }

    /// Returns `false` after a conflict.
    async fn apply(&self, actor: &dyn Actor, key: &str, edit: Edit<'_>) -> StoreResult<bool> {
        if let Some(new) = edit.new {
            self.make_room_for(new).await?;
        }
        let outcome = self.apply_as_given(actor, key, &edit).await;
        if outcome.as_ref().is_err_and(inline::is_refusal)
            && let Some(refused) = edit.new.zip(edit.attachment()?).filter(|(new, _)| new.is_inline())
        {
            return self.apply_with_blob(actor, key, edit, refused).await;
        }
        outcome
    }

    async fn apply_as_given(&self, actor: &dyn Actor, key: &str, edit: &Edit<'_>) -> StoreResult<bool> {
        edit.assert_invariants(|tag| self.storage.intents.is_open(tag));
        actor.check_waiting()?;
        Ok(on_backend!(self.apply(key, edit)))
    }

    /// Makes `version` the newest one, and returns it with its id. Returns `None`, without a change, if the upload or
    /// the version that `condition` pins has changed.
    pub fn put<'a>(
        &'a self,
        key: &'a str,
        version: Version,
        condition: &'a Precondition,
        completion: Option<Completion<'a>>,
        cause: (&'a dyn Actor, &'static str),
    ) -> BoxFuture<'a, StoreResult<Option<Version>>> {
        self.put_over(key, None, version, condition, completion, cause)
    }

    /// Acts as [`Self::put`]. `seen` is the result of the caller's own read of the newest version, if it has made one.
    pub fn put_over<'a>(
        &'a self,
        key: &'a str,
        seen: Option<Option<Version>>,
        mut version: Version,
        condition: &'a Precondition,
        completion: Option<Completion<'a>>,
        (actor, event): (&'a dyn Actor, &'static str),
    ) -> BoxFuture<'a, StoreResult<Option<Version>>> {
        Box::pin(async move {
            let _exclusive = self.storage.key_locks.lock((self.bucket.id, key.to_owned())).await;
            let bucket = self.storage.bucket_again(&self.bucket).await?;
            let versioning = bucket.versioning();
            (version.modified_ms, version.foreign_id) = (self.storage.clock.now().now_ms(), None);
            version.lock = version.lock.with_default(&bucket, version.modified_ms)?;
            let index = if let Backend::Indexed(Indexed(index)) = self.backend() { Some(index) } else { None };
            let data = version.data;
            // A guess must not cause a refusal.
            let may_guess = |current: &Option<Version>| match current {
                None => {
                    !condition.is_outdated(None)
                        && condition.check(None).is_ok()
                        && (index.is_some() || completion.is_none())
                }
                Some(old) => {
                    index.is_some()
                        && *condition == Precondition::default()
                        && (old.lock == Lock::default() || versioning == Versioning::Enabled)
                        && (old.data == Data::Nothing || old.data != data)
                }
            };
            let remembered = || self.take_guess(key).map(|guess| guess.map(|(version, _)| version));
            let expects_new_key = index.as_ref().is_none_or(|index| index.expects_new_keys());
            let mut guess = seen.or_else(remembered).or(expects_new_key.then_some(None)).filter(may_guess);
            let (mut conflicts, mut is_first) = (Conflicts::default(), true);
            loop {
                let is_guess = guess.is_some();
                let current = match guess {
                    Some(guess) => guess,
                    None => self.version(key, None).await?,
                };
                let current = current.as_ref();
                if condition.is_outdated(current) {
                    return Ok(None);
                }
                // Before the conditions, which a concurrent completion of this very upload may have broken.
                if let Some(Completion { upload, .. }) = completion
                    && !is_guess
                    && self.upload(key, upload.id).await?.is_none_or(|now| now.guard != upload.guard)
                {
                    return Ok(None);
                }
                if condition.matches.is_some() && current.is_none_or(|current| current.is_marker) {
                    return Err(StoreError::NoSuchKey);
                }
                condition.check(current)?;
                let replaced = self.place(key, &mut version, current, &bucket).await?;
                if let Some(id @ VersionId::Unique { position, .. }) = condition.announced_id {
                    if versioning != Versioning::Enabled || current.is_some_and(|current| current.position >= position)
                    {
                        return Ok(None);
                    }
                    (version.id, version.position) = (id, position);
                }
                // A copy in place shares the data of `current`, which must therefore be replaced and not kept.
                if version.data != Data::Nothing
                    && current.is_some_and(|current| current.data == version.data && replaced.as_ref() != Some(current))
                {
                    return Ok(None);
                }
                assert!(
                    current.is_none_or(|old| version.position > old.position || replaced.as_ref() == Some(old)),
                    "a new version replaces the current one or lies above it"
                );
                let events = self.events(&bucket, actor, event, key, &version);
                let changes = self.track_creation(&bucket, key, &mut version)?;
                let (old, new) = (replaced.as_ref(), Some(&version));
                let edit =
                    Edit { current: Some(current), is_guess, old, new, completion, events, changes, ..Edit::default() };
                if self.apply(actor, key, edit).await? {
                    if let Some(index) = &index {
                        index.note_put(current.is_some());
                    }
                    return Ok(Some(version));
                }
                conflicts.note().await?;
                // Only an attempt that reads notices that its upload has been aborted.
                guess = remembered().filter(may_guess).filter(|_| is_first || completion.is_none());
                is_first = false;
            }
        })
    }

    /// The id that a new version of `key` would get now.
    pub fn next_version_id<'a>(&'a self, key: &'a str) -> BoxFuture<'a, StoreResult<VersionId>> {
        Box::pin(async move {
            let mut version = Version::default();
            let bucket = self.storage.bucket_again(&self.bucket).await?;
            if bucket.versioning() == Versioning::Enabled {
                self.place(key, &mut version, self.version(key, None).await?.as_ref(), &bucket).await?;
            }
            Ok(version.id)
        })
    }

    /// Gives a new version its id and its position above `current`. Returns the null version that it replaces.
    async fn place(
        &self,
        key: &str,
        version: &mut Version,
        current: Option<&Version>,
        bucket: &BucketInfo,
    ) -> StoreResult<Option<Version>> {
        // The clock keeps the position of a deleted version from being used again.
        let (below, now_ms) = (current.map(|current| current.position), self.storage.clock.now().now_ms());
        let above = match bucket.replication()? {
            Some(_) => next_position(below, now_ms),
            None => below.map_or(1, |below| below.saturating_add(1)).max(now_ms << 10),
        };
        if below >= Some(above) {
            return Err(Error::damaged("the current version has the highest possible position").into());
        }
        if bucket.versioning() == Versioning::Enabled {
            version.position = above;
            version.id = VersionId::Unique { position: above, nonce: records::random()? };
            return Ok(None);
        }
        version.id = VersionId::Null;
        version.position = current.map_or(0, |old| if old.id == VersionId::Null { old.position } else { above });
        let replaced = self.null_version(key, current).await?;
        replaced
            .as_ref()
            .map_or(Ok(()), |old| old.lock.check_removal(false, self.storage.clock.now().earliest_ms()))?;
        Ok(replaced)
    }

    /// Replaces the record of one version. Returns `false` if `old` has changed.
    pub fn replace<'a>(
        &'a self,
        key: &'a str,
        old: &'a Version,
        new: &'a Version,
        (actor, event): (&'a dyn Actor, Option<&'static str>),
    ) -> BoxFuture<'a, StoreResult<bool>> {
        self.replace_completing(key, old, new, None, (actor, event))
    }

    /// Acts as [`Self::replace`] for a version whose new data may be the parts of an upload.
    pub fn replace_completing<'a>(
        &'a self,
        key: &'a str,
        old: &'a Version,
        new: &'a Version,
        completion: Option<Completion<'a>>,
        (actor, event): (&'a dyn Actor, Option<&'static str>),
    ) -> BoxFuture<'a, StoreResult<bool>> {
        Box::pin(async move {
            let events = event.map(|event| self.events(&self.bucket, actor, event, key, new)).unwrap_or_default();
            let mut new = new.clone();
            let changes = self.track_change(key, old, &mut new).await?;
            let edit = Edit { old: Some(old), new: Some(&new), completion, events, changes, ..Edit::default() };
            self.apply(actor, key, edit).await
        })
    }

    /// A page of the current objects, or of all versions.
    pub fn list<'a>(
        &'a self,
        query: &'a Query,
        versions: Option<VersionsAfter>,
    ) -> BoxFuture<'a, StoreResult<Page<Version>>> {
        Box::pin(async move {
            if query.items_max == 0 {
                return Ok(Page::default());
            }
            Ok(on_backend!(self.list(query, versions)))
        })
    }

    pub fn upload<'a>(&'a self, key: &'a str, id: Tag) -> BoxFuture<'a, StoreResult<Option<Upload>>> {
        Box::pin(async move { Ok(on_backend!(self.upload(key, id))) })
    }

    /// An upload that may have grown or ended, for the properties that never change. [`Self::put_part`] notices the end.
    pub async fn recent_upload(&self, key: &str, id: Tag) -> StoreResult<Option<Upload>> {
        if let Backend::Indexed(Indexed(index)) = self.backend()
            && let Some(upload) = index.last_uploads.get(key, id)
        {
            return Ok(Some(upload));
        }
        self.upload(key, id).await
    }

    /// The next versions and delete markers after `last`, with their keys. Empty at the end of the bucket.
    pub async fn versions_after(&self, last: Option<&(String, Version)>) -> StoreResult<Vec<(String, Version)>> {
        let query = Query {
            after: last.map(|(key, _)| key.clone().into()).unwrap_or_default(),
            items_max: 500,
            ..Query::default()
        };
        // The position names the version even if that has been removed.
        let after = last.map_or(VersionsAfter::Key, |(_, last)| {
            VersionsAfter::Version(VersionId::Unique { position: last.position, nonce: 0 })
        });
        let items = self.list(&query, Some(after)).await?.items.into_iter();
        Ok(items
            .filter_map(|item| if let Item::Entry { key, value, .. } = item { Some((key, value)) } else { None })
            .collect())
    }

    /// A page of the uploads in progress. With `after`, the page begins within the key `query.after`.
    pub fn uploads<'a>(&'a self, query: &'a Query, after: Option<Tag>) -> BoxFuture<'a, StoreResult<Page<Upload>>> {
        Box::pin(async move {
            if query.items_max == 0 {
                return Ok(Page::default());
            }
            Ok(on_backend!(self.uploads(query, after)))
        })
    }

    pub fn begin<'a>(&'a self, key: &'a str, upload: &'a Upload) -> BoxFuture<'a, StoreResult<()>> {
        Box::pin(async move {
            self.make_room_for(&upload.object).await?;
            on_backend!(self.begin(key, upload));
            Ok(())
        })
    }

    /// Adds or replaces a part of an upload in progress.
    pub fn put_part<'a>(
        &'a self,
        key: &'a str,
        id: Tag,
        part: &'a Part,
        actor: &'a dyn Actor,
    ) -> BoxFuture<'a, StoreResult<()>> {
        Box::pin(async move {
            assert!(!crate::inline::is_inline(part.data), "a part is never inline");
            invariants::assert_new_data(part.data, |tag| self.storage.intents.is_open(tag));
            let _exclusive = self.storage.key_locks.lock((self.bucket.id, key.to_owned())).await;
            let backend = self.backend();
            if let Backend::Indexed(index) = &backend
                && part.modified_ms != 0
            {
                actor.check_waiting()?;
                match index.put_part_unread(key, id, part).await {
                    Ok(true) => return Ok(()),
                    Ok(false) => {}
                    Err(stop) => self.recover(&backend, stop).await?,
                }
            }
            let mut conflicts = Conflicts::default();
            loop {
                let mut upload = self.upload(key, id).await?.ok_or(StoreError::NoSuchUpload)?;
                // The parts of a replica have no time, so its upload would expire while they arrive.
                if part.modified_ms == 0 && !upload.object.etag.is_empty() {
                    upload.started_ms = self.storage.clock.now().now_ms();
                }
                actor.check_waiting()?;
                if on_backend!(self.put_part(key, &upload, part)) {
                    return Ok(());
                }
                conflicts.note().await?;
            }
        })
    }

    pub fn abort<'a>(&'a self, key: &'a str, id: Tag, actor: &'a dyn Actor) -> BoxFuture<'a, StoreResult<()>> {
        Box::pin(async move {
            let mut conflicts = Conflicts::default();
            loop {
                let upload = self.upload(key, id).await?.ok_or(StoreError::NoSuchUpload)?;
                actor.check_waiting()?;
                if on_backend!(self.abort(key, &upload)) {
                    return Ok(());
                }
                conflicts.note().await?;
            }
        })
    }

    /// Up to `limit` parts of an upload with numbers above `after`, and whether more follow.
    pub fn parts<'a>(
        &'a self,
        key: &'a str,
        id: Tag,
        after: u16,
        limit: usize,
    ) -> BoxFuture<'a, StoreResult<(Vec<Part>, bool)>> {
        Box::pin(async move {
            let mut parts: Vec<Part> = Vec::new();
            loop {
                let after = parts.last().map_or(after, |part| part.number);
                let (page, more) = on_backend!(self.parts(key, id, after));
                parts.extend(page);
                if parts.len() > limit || !more {
                    let more = parts.len() > limit;
                    parts.truncate(limit);
                    return Ok((parts, more));
                }
            }
        })
    }

    /// The parts that hold a version's bytes; a plain object is one part with the number 0. `None` if the version has
    /// been deleted and its parts have been collected, or if its inline data has left the index.
    pub async fn parts_of(&self, key: &str, version: &Version) -> StoreResult<Option<Vec<Part>>> {
        let Data::Parts { upload, count } = version.data else {
            let Version { data, size, placement, .. } = *version;
            let part = |inline| vec![Part { data, size, placement, inline, ..Part::default() }];
            return Ok(match version.is_inline() {
                true => self.inline_data(key, version).await?.map(|bytes| part(Some(bytes))),
                false => Some(part(None)),
            });
        };
        let (mut parts, _) = self.parts(key, upload, 0, usize::MAX).await?;
        parts.retain(|part| version.unused_parts.binary_search(&part.number).is_err());
        Ok((parts.len() == usize::from(count)).then_some(parts))
    }

    /// Points a part of a completed upload to a copy of its data. Returns `false` if the part or the version changed.
    pub fn move_part<'a>(
        &'a self,
        key: &'a str,
        version: &'a Version,
        old: &'a Part,
        new: &'a Part,
    ) -> BoxFuture<'a, StoreResult<bool>> {
        Box::pin(async move {
            assert_eq!((new.number, new.size), (old.number, old.size), "a move changes only where a part is stored");
            invariants::assert_new_data(new.data, |tag| self.storage.intents.is_open(tag));
            let backend = self.backend();
            let Backend::Indexed(index) = &backend else { return Ok(false) };
            match index.move_part(key, version, old, new).await {
                Ok(moved) => Ok(moved),
                Err(stop) => self.recover(&backend, stop).await.map(|()| false),
            }
        })
    }
}

impl BucketInfo {
    /// The name of the bucket's ordered index. `None` for a bucket in the released format.
    pub fn index_name(&self) -> Option<String> {
        match self.layout {
            Layout::Sharded => None,
            Layout::Indexed(ref record) => Some(records::index_name(self.id, record.attempt)),
        }
    }
}
