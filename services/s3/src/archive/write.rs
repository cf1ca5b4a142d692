//! Stores saved versions with their ids, times, ETags and checksums. A version appears with its ACL, tags and lock.

use std::sync::{Arc, PoisonError};

use bytes::Bytes;
use client::{
    Error, Result,
    classes::s3_index::{Data, Tag, encode},
};
use futures::{StreamExt, TryStreamExt, future::BoxFuture, stream};
use s3_policy::account_name;
use s3_store::{
    StoreResult,
    attributes::Attributes,
    blobs::Written,
    body::Body,
    buckets::Versioning,
    encryption::{Choice, KeySource, Salt},
    lock::Lock,
    objects::{Completion, Part, Precondition, Upload, Version, VersionId},
    replication::{FOREIGN_REPLICAS, replica::merged_retention},
};
use tokio::sync::Mutex;

use super::{
    Chunks, Record, Versions,
    record::{BUCKET_OWNER, accounts_in, defunct_id, incarnation},
};
use crate::{
    access::{acls::encode_object_acl, administration::of_s3},
    migration::versions::Silent,
    service::{Service, objects::Target},
};

/// Where a saved version goes among the versions of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Slot {
    /// Where it was, with its id and its time.
    Original,
    /// Above all others, as a client's write would. It gets a new id and time.
    Newest,
}

/// What a slot needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// The slot has the version, with the saved metadata, tags and ACL.
    Nothing,
    /// A call of [`Versions::write`].
    Write,
    /// Another version has the slot, and must stay.
    Taken,
}

/// One stream of bytes, which the parts of an object consume one after another.
#[derive(Clone)]
struct Source(Arc<Mutex<(Chunks, Bytes)>>);

impl Source {
    /// The next `length` bytes, or fewer at the end of the stream.
    fn take(&self, length: u64) -> Chunks {
        let next = |(source, remaining): (Self, u64)| async move {
            if remaining == 0 {
                return Ok(None);
            }
            let mut state = source.0.lock().await;
            let (chunks, rest) = &mut *state;
            if rest.is_empty() {
                let Some(chunk) = chunks.try_next().await? else { return Ok(None) };
                *rest = chunk;
            }
            let bytes = rest.split_to(rest.len().min(usize::try_from(remaining).unwrap_or(usize::MAX)));
            drop(state);
            let remaining = remaining - bytes.len() as u64;
            Ok(Some((bytes, (source, remaining))))
        };
        stream::try_unfold((self.clone(), length), next).boxed()
    }
}

fn changed() -> Error {
    Error::exists("a client has changed the key meanwhile, or another version has this one's place")
}

fn has_bytes(found: &Version, record: &Record) -> bool {
    (found.is_marker, found.size, &found.etag) == (record.is_marker, record.size, &record.etag)
}

fn is_saved(found: &Version, record: &Record) -> bool {
    has_bytes(found, record) && (found.id, found.modified_ms) == (record.id, record.modified_ms)
}

impl Versions<'_> {
    /// Whether the bucket has the saved version, but its data is missing or damaged. A [write](Self::write) to
    /// [`Slot::Original`] then replaces that data. Always false when [keeping existing versions](Self::keeping_existing).
    pub fn needs_repair<'a>(&'a self, record: &'a Record) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let Some(found) = self.repairable(record).await? else { return Ok(false) };
            Ok(!self.is_readable(&record.key, found).await?)
        })
    }

    /// The saved version, if the bucket has it and a restore may change it.
    async fn repairable(&self, record: &Record) -> StoreResult<Option<Version>> {
        if self.keeps_existing {
            return Ok(None);
        }
        Ok(self.store.version(&record.key, Some(record.id)).await?.filter(|found| is_saved(found, record)))
    }

    /// Finds out what the slot needs. If it has the saved version itself, this restores the metadata, tags and ACL. A
    /// later version is never changed, even if it has the same bytes.
    pub fn prepare<'a>(&'a self, record: &'a Record, slot: Slot) -> BoxFuture<'a, Result<Need>> {
        Box::pin(async move {
            let id = (slot == Slot::Original).then_some(record.id);
            let Some(found) = self.store.version(&record.key, id).await? else {
                return Ok(if self.keeps_existing && slot == Slot::Newest { Need::Taken } else { Need::Write });
            };
            let is_saved = is_saved(&found, record);
            if self.keeps_existing {
                return Ok(if is_saved { Need::Nothing } else { Need::Taken });
            }
            if is_saved {
                return self.update(record, &found).await.map(|()| Need::Nothing);
            }
            if slot == Slot::Newest
                && has_bytes(&found, record)
                && self.with_saved_metadata(record, &found).await? == found
                && self.is_readable(&record.key, found).await?
            {
                return Ok(Need::Nothing);
            }
            Ok(if slot == Slot::Newest || self.replaces_null(record) { Need::Write } else { Need::Taken })
        })
    }

    /// Whether the record takes the place of another null version, as a client's write would.
    fn replaces_null(&self, record: &Record) -> bool {
        !self.keeps_existing
            && record.is_current()
            && record.id == VersionId::Null
            && self.store.bucket.versioning() != Versioning::Enabled
    }

    async fn update(&self, record: &Record, found: &Version) -> Result<()> {
        let new = self.with_saved_metadata(record, found).await?;
        let is_stored = new == *found || self.store.replace(&record.key, found, &new, (&Silent, None)).await?;
        is_stored.then_some(()).ok_or_else(changed)
    }

    /// `found` with the record's metadata, tags and ACL. A lock never becomes weaker.
    async fn with_saved_metadata(&self, record: &Record, found: &Version) -> Result<Version> {
        let saved = record.version();
        let Attributes { storage_class, part_sizes, .. } = found.attributes.clone();
        let now_ms = self.store.storage.clock.now().earliest_ms();
        Ok(Version {
            attributes: Attributes { storage_class, part_sizes, ..saved.attributes },
            access: self.local_access(record).await?,
            lock: Lock {
                retention: merged_retention(found.lock.retention, saved.lock.retention, now_ms),
                legal_hold: found.lock.legal_hold.max(saved.lock.legal_hold),
            },
            ..found.clone()
        })
    }

    /// Stores a version in a slot that needs it. `data` has [`Record::saved_size`] bytes.
    pub fn write<'a>(&'a self, record: &'a Record, slot: Slot, data: Chunks) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let mut version = Version { access: self.local_access(record).await?, ..record.version() };
            if record.foreign_id.is_some() && slot == Slot::Original {
                self.allow_foreign_ids().await?;
            }
            if record.is_marker {
                return self.commit(record, slot, &version, None).await?.then_some(()).ok_or_else(changed);
            }
            let mut target = self.target(record).await?;
            version.encryption.clone_from(&target.object.encryption);
            if record.parts.is_empty() {
                let (written, part) = self.write_data(record, &target, data, record.size, record.salt).await?;
                let version = Version { data: part.data, placement: part.placement, inline: part.inline, ..version };
                let outcome = self.commit(record, slot, &version, None).await;
                let is_stored = self.store.storage.settle(Some(written), matches!(outcome, Ok(true)), outcome);
                is_stored.await?.then_some(()).ok_or_else(changed)?;
                let chosen = target.object.placement.pool;
                return Ok(s3_workers::follow_storage_class(&self.store, &record.key, &version, chosen, &Silent).await?);
            }
            let Upload { id, object: Version { placement, .. }, .. } = self.begin_upload(record, &target).await?;
            (target.object.placement, version.placement) = (placement, placement);
            let outcome = self.complete_upload(record, slot, &mut target, id, version, data).await;
            if let Err(error) = &outcome {
                let aborted = self.store.abort(&record.key, id, &Silent).await;
                aborted.map_err(|failure| Error::from(failure).context(error))?;
            }
            outcome
        })
    }

    async fn local_access(&self, record: &Record) -> Result<Vec<u8>> {
        let Some(mut acl) = record.acl.clone() else { return Ok(Vec::new()) };
        let owner = &self.store.bucket.owner;
        for id in accounts_in(&mut acl) {
            *id = self.local_id(id).await?;
        }
        Ok(encode_object_acl(&acl, owner))
    }

    /// The id in this bucket of an account in a record's ACL. An account with the same name takes the saved one's place,
    /// unless it is a later incarnation.
    async fn local_id(&self, saved: &str) -> Result<String> {
        let owner = &self.store.bucket.owner;
        let name = account_name(saved);
        let defunct = defunct_id(name);
        if saved == defunct {
            return Ok(defunct);
        }
        if saved == BUCKET_OWNER || name == owner {
            return Ok(owner.clone());
        }
        let Some(local) = self.account_id(name).await? else { return Ok(defunct) };
        if incarnation(&local) <= incarnation(saved) {
            return Ok(local);
        }
        self.replaced.lock().unwrap_or_else(PoisonError::into_inner).insert(name.to_owned());
        Ok(defunct)
    }

    async fn allow_foreign_ids(&self) -> Result<()> {
        let storage = &self.store.storage;
        let bucket = storage.bucket_again(&self.store.bucket).await?;
        if bucket.setting(FOREIGN_REPLICAS).is_none() {
            storage.require_release_4().await?;
            storage.set_setting(&bucket, FOREIGN_REPLICAS, Some(encode(&true)), &Silent).await?;
        }
        Ok(())
    }

    fn service(&self) -> Service {
        Service { gateway: Arc::clone(self.client.gateway()) }
    }

    /// A version keeps its kind of encryption, under this cluster's key. Without one it gets the bucket's default.
    async fn target(&self, record: &Record) -> Result<Target> {
        let attributes = record.attributes.clone();
        let mut target =
            self.service().new_object(None, &self.store.bucket, &record.key, attributes).await.map_err(of_s3)?;
        let choice = match record.encryption.clone().map(|envelope| envelope.source) {
            None => return Ok(target),
            Some(KeySource::Customer) => {
                target.object.encryption.clone_from(&record.encryption);
                target.object_key = None;
                return Ok(target);
            }
            Some(KeySource::Server { .. }) => Choice::Server,
            Some(KeySource::Named { key_id, context, .. }) => Choice::Named { key_id, context },
        };
        let (envelope, key) = choice.seal(&self.store.storage.keys).await?;
        target.object.encryption = Some(envelope);
        target.object_key = Some(key);
        Ok(target)
    }

    /// `size` counts the plaintext of the object or part.
    async fn write_data(
        &self,
        record: &Record,
        target: &Target,
        data: Chunks,
        size: u64,
        salt: Option<Salt>,
    ) -> Result<(Written, Part)> {
        let body = Body::of_object(data, record.saved_size_of(size), None);
        let (written, mut part) = self.service().write_data(target, body).await?;
        if record.has_customer_key() {
            part.size = size;
            part.placement.salt = salt;
        }
        Ok((written, part))
    }

    async fn begin_upload(&self, record: &Record, target: &Target) -> Result<Upload> {
        let storage = &self.store.storage;
        let id = storage.unique_id().await?;
        // A client that completes the upload of an interrupted restore must not get to read the parts.
        let object = Version { access: self.local_access(record).await?, ..target.object.clone() };
        let started_ms = storage.clock.now().now_ms();
        let upload = Upload { id, started_ms, size: 0, checksum: None, object, guard: Vec::new() };
        Ok(s3_workers::begin_upload(&self.store, &record.key, upload, &Silent).await?)
    }

    async fn complete_upload(
        &self,
        record: &Record,
        slot: Slot,
        target: &mut Target,
        id: Tag,
        mut version: Version,
        data: Chunks,
    ) -> Result<()> {
        let source = Source(Arc::new(Mutex::new((data, Bytes::new()))));
        for saved in &record.parts {
            target.part = Some((id, saved.number));
            let data = source.take(record.saved_size_of(saved.size));
            let (written, part) = self.write_data(record, target, data, saved.size, saved.salt).await?;
            let part = Part { etag: saved.etag.clone(), checksum: saved.checksum.clone(), ..part };
            let outcome = self.store.put_part(&record.key, id, &part, &Silent).await;
            self.store.storage.settle(Some(written), outcome.is_ok(), outcome).await?;
        }
        let count = u16::try_from(record.parts.len()).map_err(|_| Error::damaged("the record has too many parts"))?;
        version.data = Data::Parts { upload: id, count };
        let upload = self.store.upload(&record.key, id).await?.ok_or_else(changed)?;
        let completion = Some(Completion { upload: &upload, unused: &[] });
        self.commit(record, slot, &version, completion).await?.then_some(()).ok_or_else(changed)
    }

    /// Returns whether the index has taken the version.
    async fn commit(
        &self,
        record: &Record,
        slot: Slot,
        version: &Version,
        completion: Option<Completion<'_>>,
    ) -> StoreResult<bool> {
        let key = &record.key;
        if slot == Slot::Newest {
            let condition = Precondition::default();
            let stored = self.store.put(key, version.clone(), &condition, completion, (&Silent, "ObjectCreated:Put"));
            return Ok(stored.await?.is_some());
        }
        let mut old = None;
        if self.replaces_null(record) {
            old = self.store.version(key, Some(VersionId::Null)).await?;
        }
        if self.store.insert_completing(key, old.as_ref(), version, completion, &Silent).await? {
            return Ok(true);
        }
        // A repair removes nothing, so a lock does not prevent it.
        let Some(found) = self.repairable(record).await? else { return Ok(false) };
        let Version { position, lock, foreign_id, replication, .. } = found.clone();
        let repaired = Version { position, lock, foreign_id, replication, ..version.clone() };
        self.store.replace_completing(key, &found, &repaired, completion, (&Silent, None)).await
    }
}
