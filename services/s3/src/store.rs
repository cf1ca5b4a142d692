//! The objects of one bucket: the rules of versions, conditions and uploads, over either kind of index.
//!
//! Every change reads the records of one key, decides, and writes with the condition that those records are unchanged.
//! A conflict starts over. The index therefore orders all changes of a key across gateways.

#[cfg(test)]
mod golden;
mod indexed;
mod listing;
pub(crate) mod records;
mod sharded;
#[cfg(test)]
mod tests;

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use client::{
    Error, ErrorKind,
    classes::s3_index::{Data, Tag},
};
use index::LeafId;
use s3s::S3Result;
use telemetry::clock::wall_clock_milliseconds;

use crate::{
    access,
    buckets::{BucketInfo, Layout, Versioning},
    errors::{condition_failed, no_such_bucket, no_such_key, no_such_upload, of_cluster},
    gateway::{BEGINNINGS_MAX, Gateway, busy},
    request::Request,
    times::{pause, seconds},
};
pub(crate) use indexed::Indexed;
pub(crate) use listing::{Item, Page, Query, VersionsAfter};
pub(crate) use records::{Part, Placement, Upload, Version, VersionId};
pub(crate) use sharded::Sharded;

/// Conflicts with other gateways after which a change gives up.
const CONFLICTS_MAX: u32 = 64;

/// A change as notifications describe it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Event<'a> {
    /// S3's name without the prefix `s3:`, such as `ObjectCreated:Put`.
    pub name: &'static str,
    pub key: &'a str,
    pub version: &'a Version,
    /// Increases with the changes of one key, as far as the gateways' clocks agree.
    pub sequencer: u64,
}

/// What a write or deletion requires of the version that it affects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Precondition {
    /// The ETag, or the empty string for any object.
    pub matches: Option<String>,
    /// An ETag that the object must not have, or the empty string if there must be no object.
    pub none_matches: Option<String>,
    pub size: Option<i64>,
    pub modified_seconds: Option<i64>,
    /// The record's guard: the version must be exactly the one that was read.
    pub unchanged: Option<Vec<u8>>,
}

impl Precondition {
    fn check(&self, found: Option<&Version>) -> S3Result<()> {
        let object = found.filter(|version| !version.is_marker);
        let has = |etag: &String| object.is_some_and(|object| etag.is_empty() || object.etag == *etag);
        let holds = self.matches.as_ref().is_none_or(has)
            && !self.none_matches.as_ref().is_some_and(has)
            && self.size.is_none_or(|size| found.is_some_and(|found| u64::try_from(size) == Ok(found.size)))
            && self.modified_seconds.is_none_or(|time| found.is_some_and(|found| seconds(found.modified_ms) == time));
        if holds { Ok(()) } else { Err(condition_failed()) }
    }

    fn is_outdated(&self, found: Option<&Version>) -> bool {
        self.unchanged.as_ref().is_some_and(|guard| found.is_none_or(|found| found.guard != *guard))
    }
}

/// The upload that a new version consumes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Completion<'a> {
    pub upload: &'a Upload,
    /// The upload's parts that are not in the object.
    pub unused: &'a [u16],
}

/// One deletion of a key or of one of its versions.
#[derive(Debug, Clone, Default)]
pub(crate) struct Deletion {
    pub id: Option<VersionId>,
    pub condition: Precondition,
    pub bypasses_governance: bool,
    pub scope: Scope,
}

/// The versions that a deletion by id may remove. Lifecycle rules restrict them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Scope {
    #[default]
    Any,
    Noncurrent,
    /// The key's only version.
    Sole,
}

/// One atomic change of a key's versions.
#[derive(Debug, Default)]
struct Edit<'a> {
    /// The newest version must still be this one.
    current: Option<Option<&'a Version>>,
    /// Removed or replaced, provided that it is unchanged.
    old: Option<&'a Version>,
    new: Option<&'a Version>,
    /// `old` must have no older version.
    is_oldest: bool,
    completion: Option<Completion<'a>>,
    events: Vec<Vec<u8>>,
}

/// Why an index did not serve a call.
#[derive(Debug)]
pub(crate) enum Stop {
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

type Served<T> = Result<T, Stop>;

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
                Err(_) if attempts > BEGINNINGS_MAX => return Err(busy()),
                Err(stop) => $store.recover(&backend, stop).await?,
            }
        }
    }};
}

/// Access to the objects of one bucket. It never continues with another bucket of the same name.
#[derive(Debug)]
pub(crate) struct Store {
    gateway: Arc<Gateway>,
    pub bucket: Arc<BucketInfo>,
    backend: Mutex<Backend>,
}

impl Gateway {
    pub async fn store(self: &Arc<Self>, bucket: &Arc<BucketInfo>) -> S3Result<Store> {
        let backend = Mutex::new(self.backend(bucket).await?);
        Ok(Store { gateway: Arc::clone(self), bucket: Arc::clone(bucket), backend })
    }

    async fn backend(&self, bucket: &BucketInfo) -> S3Result<Backend> {
        let Some(name) = bucket.index_name() else { return Ok(Backend::Sharded(Sharded(self.buckets.shards(bucket)))) };
        match self.indexes.open(&name).await {
            Ok(index) => Ok(Backend::Indexed(Indexed(index))),
            Err(error) => Err(self.bucket_now(bucket).await.err().unwrap_or_else(|| of_cluster(error))),
        }
    }

    /// The stored state of this very bucket, bypassing the cache.
    pub async fn bucket_now(&self, bucket: &BucketInfo) -> S3Result<Arc<BucketInfo>> {
        let now = self.buckets.look(&bucket.name).await.map_err(of_cluster)?;
        now.filter(|now| now.id == bucket.id).ok_or_else(no_such_bucket)
    }

    /// The state of this very bucket after every settings change that has been acknowledged.
    pub async fn bucket_again(&self, bucket: &BucketInfo) -> S3Result<Arc<BucketInfo>> {
        let now = self.buckets.find(&bucket.name).await.map_err(of_cluster)?;
        now.filter(|now| now.id == bucket.id).ok_or_else(no_such_bucket)
    }
}

/// Counts the conflicts of one change, and waits a little longer after each.
#[derive(Default)]
struct Conflicts(u32);

impl Conflicts {
    async fn note(&mut self) -> S3Result<()> {
        self.0 += 1;
        if self.0 > CONFLICTS_MAX {
            return Err(busy());
        }
        if self.0 > 2 {
            let jitter = records::random().map_err(of_cluster)? % 1000;
            pause(Duration::from_micros(jitter * u64::from(self.0))).await;
        }
        Ok(())
    }
}

/// The events of a change. `bucket` must be current: an upload may have begun before its notifications were configured.
fn events(
    bucket: &BucketInfo,
    request: Option<&Request>,
    name: &'static str,
    key: &str,
    version: &Version,
) -> Vec<Vec<u8>> {
    let now = telemetry::clock::wall_clock_now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let sequencer = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
    access::events(request, bucket, &Event { name, key, version, sequencer })
}

impl Store {
    fn backend(&self) -> Backend {
        self.backend.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    async fn switch_to(&self, bucket: &BucketInfo) -> S3Result<()> {
        let backend = self.gateway.backend(bucket).await?;
        *self.backend.lock().unwrap_or_else(PoisonError::into_inner) = backend;
        Ok(())
    }

    /// Returns if the call that was stopped had no effect and should be repeated.
    async fn recover(&self, backend: &Backend, stop: Stop) -> S3Result<()> {
        let buckets = &self.gateway.buckets;
        match (stop, backend) {
            (Stop::Sealed(leaf, seal), Backend::Indexed(index)) => {
                if !buckets.cancel_removal(&self.bucket, seal).await.map_err(of_cluster)? {
                    return Err(no_such_bucket());
                }
                index.0.unseal(leaf, seal).await.map_err(of_cluster)
            }
            (Stop::Closed(removal), _) => {
                buckets.reopen_shards(&self.bucket, removal).await.map_err(of_cluster)?;
                self.switch_to(&*self.gateway.bucket_now(&self.bucket).await?).await
            }
            (Stop::Failed(error), Backend::Sharded(_)) if error.kind == ErrorKind::Invalid => {
                // A frozen shard has a header of an unknown version.
                if !self.gateway.await_conversion(&self.bucket).await.map_err(of_cluster)? {
                    return Err(of_cluster(error));
                }
                self.switch_to(&*self.gateway.bucket_now(&self.bucket).await?).await
            }
            (Stop::Failed(error), _) if error.kind == ErrorKind::NotFound => {
                self.gateway.bucket_now(&self.bucket).await?;
                Err(of_cluster(error))
            }
            (Stop::Failed(error), _) => Err(of_cluster(error)),
            (Stop::Sealed(..), Backend::Sharded(_)) => Err(busy()),
        }
    }

    /// Converts a released bucket if it cannot hold this version.
    pub async fn make_room_for(&self, version: &Version) -> S3Result<()> {
        if matches!(self.backend(), Backend::Sharded(_)) && !Sharded::can_hold(version) {
            self.switch_to(&*self.gateway.converted(&self.bucket).await?).await?;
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
    pub async fn version(&self, key: &str, id: Option<VersionId>) -> S3Result<Option<Version>> {
        if key.len() > client::classes::s3_index::KEY_BYTES_MAX {
            return Ok(None);
        }
        Ok(on_backend!(self.version(key, id)))
    }

    /// The null version, given the newest one.
    async fn null_version(&self, key: &str, current: Option<&Version>) -> S3Result<Option<Version>> {
        match current {
            Some(current) if current.id != VersionId::Null => self.version(key, Some(VersionId::Null)).await,
            current => Ok(current.cloned()),
        }
    }

    /// Returns `false` after a conflict.
    async fn apply(&self, key: &str, edit: Edit<'_>) -> S3Result<bool> {
        if let Some(new) = edit.new {
            self.make_room_for(new).await?;
        }
        Ok(on_backend!(self.apply(key, &edit)))
    }

    /// Makes `version` the newest one, and returns it with its id. Returns `None`, without a change, if the upload or
    /// the version that `condition` pins has changed.
    pub async fn put(
        &self,
        key: &str,
        mut version: Version,
        condition: &Precondition,
        completion: Option<Completion<'_>>,
        (request, event): (Option<&Request>, &'static str),
    ) -> S3Result<Option<Version>> {
        let _exclusive = self.gateway.key_locks.lock((self.bucket.id, key.to_owned())).await;
        let bucket = self.gateway.bucket_again(&self.bucket).await?;
        let versioning = bucket.versioning();
        version.modified_ms = wall_clock_milliseconds();
        version.lock = version.lock.with_default(&bucket, version.modified_ms)?;
        let index = if let Backend::Indexed(Indexed(index)) = self.backend() { Some(index) } else { None };
        // If the key is new, one call suffices.
        let mut is_guess = index.as_ref().is_none_or(|index| index.expects_new_keys())
            && condition.matches.is_none()
            && condition.unchanged.is_none()
            && completion.is_none();
        let mut conflicts = Conflicts::default();
        loop {
            let current = if std::mem::take(&mut is_guess) { None } else { self.version(key, None).await? };
            let current = current.as_ref();
            if condition.is_outdated(current) {
                return Ok(None);
            }
            // Before the conditions, which a concurrent completion of this very upload may have broken.
            if let Some(Completion { upload, .. }) = completion
                && self.upload(key, upload.id).await?.is_none_or(|now| now.guard != upload.guard)
            {
                return Ok(None);
            }
            if condition.matches.is_some() && current.is_none_or(|current| current.is_marker) {
                return Err(no_such_key());
            }
            condition.check(current)?;
            let replaced = self.place(key, &mut version, current, versioning).await?;
            // A copy in place shares the data of `current`, which must therefore be replaced and not kept.
            if version.data != Data::Nothing
                && current.is_some_and(|current| current.data == version.data && replaced.as_ref() != Some(current))
            {
                return Ok(None);
            }
            let events = events(&bucket, request, event, key, &version);
            let (old, new) = (replaced.as_ref(), Some(&version));
            if self.apply(key, Edit { current: Some(current), old, new, completion, events, ..Edit::default() }).await?
            {
                if let Some(index) = index {
                    index.note_put(current.is_some());
                }
                return Ok(Some(version));
            }
            conflicts.note().await?;
        }
    }

    /// Gives a new version its id and its position above `current`. Returns the null version that it replaces.
    async fn place(
        &self,
        key: &str,
        version: &mut Version,
        current: Option<&Version>,
        versioning: Versioning,
    ) -> S3Result<Option<Version>> {
        // The clock keeps the position of a deleted version from being used again.
        let above = current.map_or(1, |current| current.position + 1).max(wall_clock_milliseconds() << 10);
        if versioning == Versioning::Enabled {
            version.position = above;
            version.id = VersionId::Unique { position: above, nonce: records::random().map_err(of_cluster)? };
            return Ok(None);
        }
        version.id = VersionId::Null;
        version.position = current.map_or(0, |old| if old.id == VersionId::Null { old.position } else { above });
        let replaced = self.null_version(key, current).await?;
        replaced.as_ref().map_or(Ok(()), |old| old.lock.check_removal(false))?;
        Ok(replaced)
    }

    /// Deletes a version, or a key as the bucket's versioning prescribes. Returns the removed version or the new delete
    /// marker, or `None` if there was nothing to do. Without a request, the cause is a lifecycle rule.
    pub async fn delete(&self, key: &str, deletion: &Deletion, request: Option<&Request>) -> S3Result<Option<Version>> {
        let Deletion { id, condition, bypasses_governance, scope } = deletion;
        let [removed, marked] = match request {
            Some(_) => ["ObjectRemoved:Delete", "ObjectRemoved:DeleteMarkerCreated"],
            None => ["LifecycleExpiration:Delete", "LifecycleExpiration:DeleteMarkerCreated"],
        };
        let _exclusive = self.gateway.key_locks.lock((self.bucket.id, key.to_owned())).await;
        let bucket = self.gateway.bucket_again(&self.bucket).await?;
        let versioning = bucket.versioning();
        let mut conflicts = Conflicts::default();
        loop {
            let found = self.version(key, *id).await?;
            if condition.is_outdated(found.as_ref()) {
                return Ok(None);
            }
            // A conditional deletion of nothing succeeds, so that it can be repeated.
            match &found {
                Some(found) => condition.check(Some(found))?,
                None if *condition != Precondition::default() => return Ok(None),
                None => {}
            }
            let is_null = found.as_ref().is_none_or(|found| found.id == VersionId::Null);
            if id.is_some() || (versioning == Versioning::Never && is_null) {
                let Some(old) = found else { return Ok(None) };
                old.lock.check_removal(*bypasses_governance)?;
                let newest = if *scope == Scope::Any { None } else { self.version(key, None).await? };
                let is_newest = newest.as_ref().is_none_or(|newest| newest.position == old.position);
                if *scope != Scope::Any && is_newest != (*scope == Scope::Sole) {
                    return Ok(None);
                }
                let (current, is_oldest) = (newest.as_ref().map(Some), *scope == Scope::Sole);
                let events = events(&bucket, request, removed, key, &old);
                if self.apply(key, Edit { current, old: Some(&old), is_oldest, events, ..Edit::default() }).await? {
                    return Ok(Some(old));
                } else if is_oldest {
                    return Ok(None);
                }
            } else {
                let access = request.map(Request::new_object_access).unwrap_or_default();
                let modified_ms = wall_clock_milliseconds();
                let mut marker = Version { is_marker: true, modified_ms, access, ..Version::default() };
                let replaced = self.place(key, &mut marker, found.as_ref(), versioning).await?;
                let (current, old) = (Some(found.as_ref()), replaced.as_ref());
                let events = events(&bucket, request, marked, key, &marker);
                if self.apply(key, Edit { current, old, new: Some(&marker), events, ..Edit::default() }).await? {
                    return Ok(Some(marker));
                }
            }
            conflicts.note().await?;
        }
    }

    /// Replaces the record of one version. Returns `false` if `old` has changed.
    pub async fn replace(
        &self,
        key: &str,
        old: &Version,
        new: &Version,
        (request, event): (Option<&Request>, Option<&'static str>),
    ) -> S3Result<bool> {
        let events = event.map(|event| events(&self.bucket, request, event, key, new)).unwrap_or_default();
        self.apply(key, Edit { old: Some(old), new: Some(new), events, ..Edit::default() }).await
    }

    /// A page of the current objects, or of all versions.
    pub async fn list(&self, query: &Query, versions: Option<VersionsAfter>) -> S3Result<Page<Version>> {
        if query.items_max == 0 {
            return Ok(Page::default());
        }
        Ok(on_backend!(self.list(query, versions)))
    }

    pub async fn upload(&self, key: &str, id: Tag) -> S3Result<Option<Upload>> {
        Ok(on_backend!(self.upload(key, id)))
    }

    /// A page of the uploads in progress. With `after`, the page begins within the key `query.after`.
    pub async fn uploads(&self, query: &Query, after: Option<Tag>) -> S3Result<Page<Upload>> {
        if query.items_max == 0 {
            return Ok(Page::default());
        }
        Ok(on_backend!(self.uploads(query, after)))
    }

    pub async fn begin(&self, key: &str, upload: &Upload) -> S3Result<()> {
        self.make_room_for(&upload.object).await?;
        on_backend!(self.begin(key, upload));
        Ok(())
    }

    /// Adds or replaces a part of an upload in progress.
    pub async fn put_part(&self, key: &str, id: Tag, part: &Part) -> S3Result<()> {
        let _exclusive = self.gateway.key_locks.lock((self.bucket.id, key.to_owned())).await;
        let mut conflicts = Conflicts::default();
        loop {
            let upload = self.upload(key, id).await?.ok_or_else(no_such_upload)?;
            if on_backend!(self.put_part(key, &upload, part)) {
                return Ok(());
            }
            conflicts.note().await?;
        }
    }

    pub async fn abort(&self, key: &str, id: Tag) -> S3Result<()> {
        let mut conflicts = Conflicts::default();
        loop {
            let upload = self.upload(key, id).await?.ok_or_else(no_such_upload)?;
            if on_backend!(self.abort(key, &upload)) {
                return Ok(());
            }
            conflicts.note().await?;
        }
    }

    /// Up to `limit` parts of an upload with numbers above `after`, and whether more follow.
    pub async fn parts(&self, key: &str, id: Tag, after: u16, limit: usize) -> S3Result<(Vec<Part>, bool)> {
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
    }

    /// The parts that hold a version's bytes; a plain object is one part with the number 0. `None` if the version has
    /// been deleted and its parts have been collected.
    pub async fn parts_of(&self, key: &str, version: &Version) -> S3Result<Option<Vec<Part>>> {
        let Data::Parts { upload, count } = version.data else {
            let Version { data, size, placement, .. } = *version;
            return Ok(Some(vec![Part { data, size, placement, ..Part::default() }]));
        };
        let (mut parts, _) = self.parts(key, upload, 0, usize::MAX).await?;
        parts.retain(|part| version.unused_parts.binary_search(&part.number).is_err());
        Ok((parts.len() == usize::from(count)).then_some(parts))
    }

    /// Points a part of a completed upload to a copy of its data. Returns `false` if the part or the version changed.
    pub async fn move_part(&self, key: &str, version: &Version, old: &Part, new: &Part) -> S3Result<bool> {
        let backend = self.backend();
        let Backend::Indexed(index) = &backend else { return Ok(false) };
        match index.move_part(key, version, old, new).await {
            Ok(moved) => Ok(moved),
            Err(stop) => self.recover(&backend, stop).await.map(|()| false),
        }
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
