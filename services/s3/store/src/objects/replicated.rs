//! The changes that replication makes to a bucket's index, at the source and at the destination (decision 0450).

use bytes::Bytes;
use client::{Result, classes::s3_index::encode};
use futures::future::BoxFuture;
use index::{Batch, Expectation, Filter, Update};

use super::{
    Actor, Backend, Completion, Conflicts, Edit, Indexed, Store, Version, VersionId,
    indexed::{absent, unchanged},
    records::{self, OBJECTS, PENDING, VERSION, successor},
};
use crate::{
    StoreError, StoreResult,
    buckets::{BucketInfo, Versioning},
    garbage::Garbage,
    outbox::Message,
    replication::{
        FOREIGN_REPLICAS,
        backlog::{Entry, Stream},
        replica::{Decision, Found, Replica, Tombstone, WINDOW},
        state::State,
    },
};

/// Versions that one step of a scan reads.
const SCAN_VERSIONS: u32 = 500;

/// The data of a replica, which has been written.
#[derive(Debug, Clone, Copy)]
pub struct Content<'a> {
    /// Gives the replica its data, placement, unused parts and encryption.
    pub object: &'a Version,
    pub completion: Option<Completion<'a>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Received {
    /// The index references the content now.
    Stored,
    /// The bucket has the version, has had it, or has a later null version.
    Present,
    /// The bucket lacks the version, and there was no content.
    Missing,
}

/// The outbox messages for the destinations that `new` has begun to wait for.
fn announce(bucket: &BucketInfo, key: &str, old: Option<&Version>, new: &Version) -> Result<Vec<Message>> {
    let Some(rules) = bucket.replication()? else { return Ok(Vec::new()) };
    let messages = new.replication.progress.iter().filter_map(|progress| {
        let is_new = old.is_none_or(|old| old.replication.to(progress.destination) != Some(progress));
        let entry = Entry::of(key, new, progress, rules).filter(|_| is_new)?;
        Some(Message::Replicate(Stream::new(bucket, progress.destination), entry))
    });
    Ok(messages.collect())
}

impl Indexed {
    /// The key and the value of a version's tombstone, and the message that removes the tombstone later.
    pub(super) fn tombstone(&self, key: &str, old: &Version) -> Result<(Vec<u8>, Vec<u8>, Message)> {
        let record = records::tombstone_key(key, &old.shown_id());
        let value = records::value(0, &Tombstone { modified_ms: old.modified_ms, etag: old.etag.clone() })?;
        let guard = records::record::<Tombstone>(&value)?.1;
        let expiry = Garbage::Tombstone { index: self.0.name.clone(), record: record.clone(), guard };
        Ok((record, value, Message::Garbage(expiry)))
    }

    /// Leaves a tombstone that has been written again since, and one in a bucket that is being removed.
    pub async fn remove_tombstone(&self, record: Vec<u8>, guard: &[u8]) -> Result<()> {
        let (expectations, batch) = (vec![unchanged(record.clone(), guard)], Batch::default().delete(record));
        self.0.update(Update { batch, expectations, ..Update::default() }).await.map(drop)
    }

    /// A page of the versions that have one of these marks, and the position of the next page.
    async fn marked(&self, prefix: &[u8], from: &[u8], marks: u8) -> Result<(Vec<(String, Version)>, Option<Vec<u8>>)> {
        let filter = Filter { marks, value_bytes: u32::MAX, ..Filter::default() };
        let page = self.0.search(prefix, from, SCAN_VERSIONS, &filter).await?;
        let entries = page.entries.iter();
        let versions =
            entries.map(|(record, value)| Ok((records::key_of(record)?, Version::of_record(record, value)?)));
        Ok((versions.collect::<Result<_>>()?, page.next))
    }

    /// The versions with positions from `low` to `high`, newest first.
    async fn between(&self, key: &str, low: u64, high: u64) -> Result<Vec<Version>> {
        let (mut versions, mut next, mut limit) = (Vec::new(), Some(records::version_key(key, high)), 4);
        while let Some(from) = next {
            let page = self.0.scan(&records::versions_prefix(key), &from, limit).await?;
            for (record, value) in &page.entries {
                match Version::of_record(record, value)? {
                    version if version.position < low => return Ok(versions),
                    version => versions.push(version),
                }
            }
            (next, limit) = (page.next, SCAN_VERSIONS);
        }
        Ok(versions)
    }
}

/// What must still hold when a replica is inserted. Otherwise another attempt has stored it meanwhile.
fn insertion_guards(key: &str, replica: &Replica, found: &Found, tombstone_guard: Option<&[u8]>) -> Vec<Expectation> {
    let (own, tombstone) = (records::version_key(key, replica.position), records::tombstone_key(key, &replica.id));
    let mut guards = vec![
        absent(records::foreign_key(key, &replica.id)),
        tombstone_guard.map_or_else(|| absent(tombstone.clone()), |guard| unchanged(tombstone.clone(), guard)),
    ];
    let occupant = found.neighbours.iter().find(|other| other.position == replica.position);
    let first = occupant.map(|occupant| (own.clone(), occupant.guard.clone()));
    guards.push(Expectation { to: successor(&own), from: own, first });
    if replica.is_null() && found.same.is_none() {
        guards.extend([records::null_key(key), records::version_key(key, 0)].map(absent));
    }
    guards
}

impl Store {
    /// Gives a new version its replication state, and returns the messages for its transaction.
    pub(super) fn track_creation(&self, bucket: &BucketInfo, key: &str, new: &mut Version) -> Result<Vec<Message>> {
        new.replication = State::default();
        if let Some(rules) = bucket.replication()? {
            new.track_creation(key, rules, self.storage.clock.now().confirmed_ms());
        }
        announce(bucket, key, None, new)
    }

    /// Records a change of the tags or the lock in `new`, and returns the messages for its transaction.
    pub(super) async fn track_change(&self, key: &str, old: &Version, new: &mut Version) -> StoreResult<Vec<Message>> {
        if !old.replication.is_shared() {
            return Ok(Vec::new());
        }
        let bucket = self.storage.bucket_again(&self.bucket).await?;
        new.track_change(old, key, bucket.replication()?, self.storage.clock.now().confirmed_ms());
        Ok(announce(&bucket, key, Some(old), new)?)
    }

    pub(super) fn ordered_index(&self) -> StoreResult<Indexed> {
        if let Backend::Indexed(index) = self.backend() { Ok(index) } else { Err(StoreError::NotUpgraded) }
    }

    /// A page of all versions from an index position, or of those that a destination lacks; and the next position.
    pub async fn scan(&self, from: &[u8], is_full: bool) -> StoreResult<(Vec<(String, Version)>, Option<Vec<u8>>)> {
        Ok(self.ordered_index()?.marked(&[OBJECTS], from, if is_full { VERSION } else { PENDING }).await?)
    }

    /// The versions of a key that some destination lacks, newest first.
    pub async fn unreplicated(&self, key: &str) -> StoreResult<Vec<Version>> {
        let (index, mut versions, mut next) = (self.ordered_index()?, Vec::new(), Some(Vec::new()));
        while let Some(from) = next {
            let page;
            (page, next) = index.marked(&records::versions_prefix(key), &from, PENDING).await?;
            versions.extend(page.into_iter().map(|(_, version)| version));
        }
        Ok(versions)
    }

    /// The versions of a key above a position, newest first.
    pub async fn newer_versions(&self, key: &str, position: u64) -> StoreResult<Vec<Version>> {
        Ok(self.ordered_index()?.between(key, position + 1, u64::MAX).await?)
    }

    /// Changes what a version records about its replication, without a message. Returns `None` if the version is gone.
    pub fn track<'a>(
        &'a self,
        key: &'a str,
        mut old: Version,
        edit: &'a (dyn Fn(&mut Version) + Sync),
        actor: &'a dyn Actor,
    ) -> BoxFuture<'a, StoreResult<Option<Version>>> {
        Box::pin(async move {
            let mut conflicts = Conflicts::default();
            loop {
                let mut new = old.clone();
                edit(&mut new);
                let change = Edit { old: Some(&old), new: Some(&new), ..Edit::default() };
                if new == old || self.apply(actor, key, change).await? {
                    return Ok(Some(new));
                }
                conflicts.note().await?;
                match self.version(key, Some(old.id)).await? {
                    Some(now) => old = now,
                    None => return Ok(None),
                }
            }
        })
    }

    /// Also returns the tombstone's guard. The order of the reads matters: a version that appears or disappears
    /// between them fails one of the [`insertion_guards`].
    async fn look_up(&self, key: &str, replica: &Replica) -> StoreResult<(Found, Option<Vec<u8>>)> {
        let (index, at) = (self.ordered_index()?, replica.position);
        let neighbours = index.between(key, at.saturating_sub(WINDOW), at + WINDOW).await?;
        let same = match index.by_foreign_id(key, &replica.id).await?.or(VersionId::parse(&replica.id)) {
            Some(id) => self.version(key, Some(id)).await?,
            None => None,
        };
        let stored = index.0.get(&records::tombstone_key(key, &replica.id)).await?;
        let (tombstone, guard) = stored.map(|value| records::record(&value)).transpose()?.unzip();
        Ok((Found { same, tombstone, neighbours }, guard))
    }

    /// Merges a replica into the bucket. Without `content`, it changes only a version that exists.
    pub fn receive<'a>(
        &'a self,
        key: &'a str,
        replica: &'a Replica,
        content: Option<Content<'a>>,
        actor: &'a dyn Actor,
    ) -> BoxFuture<'a, StoreResult<Received>> {
        Box::pin(async move {
            let mut conflicts = Conflicts::default();
            loop {
                let bucket = self.storage.bucket_again(&self.bucket).await?;
                if bucket.versioning() != Versioning::Enabled {
                    return Err(client::Error::invalid("the destination bucket must have versioning enabled").into());
                }
                let (found, tombstone_guard) = self.look_up(key, replica).await?;
                let (old, now_ms) = (found.same.as_ref(), self.storage.clock.now().earliest_ms());
                match (replica.decide(&found, now_ms), content) {
                    (Decision::Keep, _) => return Ok(Received::Present),
                    (Decision::Merge(new), _) => {
                        if self.apply(actor, key, Edit { old, new: Some(&new), ..Edit::default() }).await? {
                            return Ok(Received::Present);
                        }
                    }
                    (Decision::Insert(_), None) => return Ok(Received::Missing),
                    (Decision::Insert(mut new), Some(Content { object, completion })) => {
                        old.map_or(Ok(()), |old| old.lock.check_removal(false, now_ms))?;
                        if let Some(Completion { upload, .. }) = completion
                            && self.upload(key, upload.id).await?.is_none_or(|now| now.guard != upload.guard)
                        {
                            return Err(StoreError::Busy);
                        }
                        if new.foreign_id.is_some() && bucket.setting(FOREIGN_REPLICAS).is_none() {
                            let value: Bytes = encode(&true);
                            self.storage.set_setting(&bucket, FOREIGN_REPLICAS, Some(value), actor).await?;
                        }
                        let event = match completion {
                            _ if new.is_marker => "ObjectRemoved:DeleteMarkerCreated",
                            Some(_) => "ObjectCreated:CompleteMultipartUpload",
                            None => "ObjectCreated:Put",
                        };
                        if !new.is_marker {
                            let Version { data, inline, placement, unused_parts, encryption, .. } = object.clone();
                            let lock = new.lock.with_default(&bucket, new.modified_ms)?;
                            new = Version { data, inline, placement, unused_parts, encryption, lock, ..new };
                        }
                        let edit = Edit {
                            old,
                            new: Some(&new),
                            needs_vacancy: true,
                            completion,
                            events: self.events(&bucket, actor, event, key, &new),
                            expectations: insertion_guards(key, replica, &found, tombstone_guard.as_deref()),
                            ..Edit::default()
                        };
                        if self.apply(actor, key, edit).await? {
                            return Ok(Received::Stored);
                        }
                    }
                }
                conflicts.note().await?;
            }
        })
    }
}
