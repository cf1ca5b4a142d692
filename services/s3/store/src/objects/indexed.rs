//! A bucket's records in an ordered index.

use std::sync::Arc;

use bytes::Bytes;
use client::{
    Error, Result,
    classes::s3_index::{Data, Tag, encode},
};
use futures::future::join;
use index::{Batch, Expectation, Update, Updated};

use super::{
    Completion, Edit, Part, Placement, Served, Stop, Upload, Version, VersionId,
    records::{self, IndexOwner, LISTED_UPLOAD, PART, successor},
};
use crate::{
    garbage::Garbage,
    indexes::{OpenIndex, unless_missing},
    inline::is_inline,
    outbox::Message,
};

#[derive(Debug, Clone)]
pub struct Indexed(pub Arc<OpenIndex>);

/// Requires that the record still has this guard.
pub(super) fn unchanged(key: Vec<u8>, guard: &[u8]) -> Expectation {
    Expectation { from: key.clone(), to: successor(&key), first: Some((key, guard.to_vec())) }
}

pub(super) fn absent(key: Vec<u8>) -> Expectation {
    Expectation { to: successor(&key), from: key, first: None }
}

/// The record that leads from a version's foreign id to the version.
fn foreign_record(key: &str, version: &Version) -> Option<Vec<u8>> {
    version.foreign_id.as_deref().filter(|_| version.id != VersionId::Null).map(|id| records::foreign_key(key, id))
}

pub(super) fn add(update: &mut Update, sign: i64, weight: [i64; 2]) {
    update.deltas = [update.deltas[0] + sign * weight[0], update.deltas[1] + sign * weight[1]];
}

impl Indexed {
    pub fn data_owner(&self, key: &str, part: Option<(Tag, u16)>) -> Bytes {
        records::encode_second(&IndexOwner { index: self.0.name.clone(), key: key.to_owned(), part })
    }

    async fn update(&self, update: Update) -> Served<bool> {
        Self::is_applied(self.0.update(update).await?)
    }

    fn is_applied(updated: Updated) -> Served<bool> {
        match updated {
            Updated::Applied(_) => Ok(true),
            Updated::Conflict => Ok(false),
            Updated::Sealed(leaf, seal) => Err(Stop::Sealed(leaf, seal)),
        }
    }

    /// Records that `data` is no longer referenced. `upload` is set if the data is a part.
    fn discard(&self, update: &mut Update, key: &str, data: Data, placement: Placement, upload: Option<Tag>) {
        let garbage = match data {
            Data::Nothing => return,
            _ if is_inline(data) => return,
            Data::Blob(blob) => Garbage::Blob { pool: placement.pool, blob, pin: upload.unwrap_or(blob.tag) },
            Data::Parts { upload, .. } => {
                Garbage::Parts { index: self.0.name.clone(), key: key.to_owned(), upload, only: None }
            }
        };
        update.messages.push(encode(&Message::Garbage(garbage)).into());
    }

    pub async fn newest(&self, key: &str) -> Result<Option<Version>> {
        let page = self.0.scan(&records::versions_prefix(key), b"", 1).await?;
        let Some(record) = page.entries.into_iter().next() else {
            self.0.recent_versions.forget(key);
            return Ok(None);
        };
        let version = Version::of_record(&record.0, &record.1)?;
        self.0.recent_versions.remember(key, Some(record));
        Ok(Some(version))
    }

    async fn at(&self, key: &str, position: u64, id: VersionId, with_data: bool) -> Result<Option<Version>> {
        let key = records::version_key(key, position);
        let version = match with_data {
            true => self.first_with_data(&key).await?,
            false => self.0.get(&key).await?.map(|value| Version::of_record(&key, &value)).transpose()?,
        };
        Ok(version.filter(|version| version.id == id))
    }

    async fn null_position(&self, key: &str) -> Result<u64> {
        self.0.get(&records::null_key(key)).await?.map_or(Ok(0), |value| Ok(records::record(&value)?.0))
    }

    pub(super) async fn by_foreign_id(&self, key: &str, id: &str) -> Result<Option<VersionId>> {
        self.0.get(&records::foreign_key(key, id)).await?.map(|value| Ok(records::record(&value)?.0)).transpose()
    }

    pub async fn version(&self, key: &str, id: Option<VersionId>) -> Served<Option<Version>> {
        Ok(self.find(key, id, false).await?)
    }

    pub(super) async fn find(&self, key: &str, id: Option<VersionId>, with_data: bool) -> Result<Option<Version>> {
        Ok(match id {
            None if with_data => self.first_with_data(&records::versions_prefix(key)).await?,
            None => self.newest(key).await?,
            Some(id @ VersionId::Unique { position, .. }) => self.at(key, position, id, with_data).await?,
            Some(VersionId::Null) => {
                let mut position = 0;
                // The null version moves when it is replaced, so its absence counts only if the pointer agrees.
                loop {
                    let found = self.at(key, position, VersionId::Null, with_data).await?;
                    let pointer = if found.is_some() { position } else { self.null_position(key).await? };
                    if std::mem::replace(&mut position, pointer) == pointer {
                        break found;
                    }
                }
            }
        })
    }

    pub(super) fn update_for(&self, key: &str, edit: &Edit<'_>) -> Result<Update> {
        let mut update = Update { expectations: edit.expectations.clone(), ..Update::default() };
        let mut batch = Batch::default();
        if let Some(current) = edit.current {
            let first = current.map(|current| (records::version_key(key, current.position), current.guard.clone()));
            let (from, to) = (records::versions_prefix(key), records::versions_end(key));
            update.expectations.push(Expectation { from, to, first });
        }
        if let Some(old) = edit.old {
            let record = records::version_key(key, old.position);
            if edit.is_oldest {
                let (from, to) = (successor(&record), records::versions_end(key));
                update.expectations.push(Expectation { from, to, first: None });
            }
            update.expectations.push(unchanged(record.clone(), &old.guard));
            batch = batch.delete(record);
            if old.id == VersionId::Null && old.position != 0 {
                batch = batch.delete(records::null_key(key));
            }
            if let Some(record) = foreign_record(key, old) {
                batch = batch.delete(record);
            }
            if old.replication.is_shared() && edit.new.is_none_or(|new| !new.is_same_write(old)) {
                let (record, value, expiry) = self.tombstone(key, old)?;
                batch = batch.put(record, value);
                update.messages.push(encode(&expiry).into());
            }
            add(&mut update, -1, old.weight());
            if edit.new.is_none_or(|new| new.data != old.data) {
                self.discard(&mut update, key, old.data, old.placement, None);
            }
        }
        if let Some(new) = edit.new {
            batch = batch.put(records::version_key(key, new.position), new.to_value()?);
            if new.id == VersionId::Null && new.position != 0 {
                batch = batch.put(records::null_key(key), records::value(0, &new.position)?);
            }
            if let Some(record) = foreign_record(key, new) {
                batch = batch.put(record, records::value(0, &new.id)?);
            }
            if edit.needs_vacancy && edit.old.is_none_or(|old| old.position != new.position) {
                let records = [records::version_key(key, new.position)].into_iter().chain(foreign_record(key, new));
                update.expectations.extend(records.map(absent));
            }
            add(&mut update, 1, new.weight());
        }
        if let Some(Completion { upload, unused }) = edit.completion {
            batch = batch.delete(records::upload_key(key, upload.id));
            update.expectations.push(unchanged(records::upload_key(key, upload.id), &upload.guard));
            add(&mut update, -1, upload.weight());
            if !unused.is_empty() {
                let (index, key, only) = (self.0.name.clone(), key.to_owned(), Some(unused.to_vec()));
                let garbage = Garbage::Parts { index, key, upload: upload.id, only };
                update.messages.push(encode(&Message::Garbage(garbage)).into());
            }
        }
        update.messages.extend(edit.events.iter().map(|event| encode(&Message::Event(event.clone())).into()));
        update.messages.extend(edit.changes.iter().map(|change| encode(change).into()));
        // A change of a version's lock or tags can be what permits its deletion.
        let attachment = edit.attachment()?;
        let is_in_place = edit.current.is_none() && edit.old.is_some() && attachment.iter().all(Bytes::is_empty);
        batch.use_reserve = is_in_place || edit.new.is_none_or(|new| new.is_marker);
        Ok(Update { batch, ..update })
    }

    pub(super) async fn apply(&self, key: &str, edit: &Edit<'_>) -> Served<bool> {
        let record = edit.new.map(|new| records::version_key(key, new.position));
        let update = self.update_for(key, edit)?;
        let stored = update.batch.changes.iter().rfind(|(changed, _)| Some(changed) == record.as_ref());
        let is_current =
            |new: &Version| edit.current.is_some_and(|old| old.is_none_or(|old| new.position >= old.position));
        let current = stored.filter(|_| edit.new.is_some_and(is_current)).cloned();
        self.0.recent_versions.forget(key);
        let (attachment, guessed) = (record.zip(edit.attachment()?), edit.is_guess.then_some(key));
        let applied = Self::is_applied(self.0.update_guessing(update, attachment, guessed).await?)?;
        if let Some((record, Some(value))) = current.filter(|_| applied) {
            self.0.recent_versions.remember(key, Some((record, value)));
        }
        if let Some(completion) = edit.completion.filter(|_| applied) {
            self.unlist(key, completion.upload.id).await;
        }
        Ok(applied)
    }

    pub async fn upload(&self, key: &str, id: Tag) -> Served<Option<Upload>> {
        let upload = self.0.get(&records::upload_key(key, id)).await?.map(|value| Upload::of_value(&value));
        match upload.transpose()? {
            Some(upload) if upload.id != id || upload.object.is_marker => {
                Err(Error::damaged(format!("the record of upload {id} does not describe that upload")).into())
            }
            None => {
                self.0.last_uploads.forget(key, id);
                Ok(None)
            }
            upload => Ok(upload),
        }
    }

    /// Stores and lists the upload at once. If only the record is stored, no client learns the id, so the record gets no
    /// parts. An upload that counts as an object is listed first, because an unlisted one would use up the quota.
    pub(super) async fn begin(&self, key: &str, upload: &Upload) -> Served<()> {
        let listed = records::listed_upload_key(key.as_bytes(), upload.id);
        let batch = Batch::default().put(listed, records::value(LISTED_UPLOAD, &())?);
        let list = self.update(Update { batch, ..Update::default() });
        // The id is unique, so a conflict means that an earlier attempt has stored and counted the upload.
        let (record, value) = (records::upload_key(key, upload.id), upload.to_value()?);
        let stored = Upload::of_value(&value)?;
        let (expectations, batch) = (vec![absent(record.clone())], Batch::default().put(record, value));
        let store = self.update(Update { batch, expectations, deltas: upload.weight(), ..Update::default() });
        let is_new = if upload.weight() == [0, 0] {
            let (listed, is_new) = Box::pin(join(list, store)).await;
            listed.and(is_new)?
        } else {
            list.await?;
            store.await?
        };
        if is_new {
            self.0.last_uploads.offer(key, stored);
        }
        Ok(())
    }

    /// The upload has ended, so a failure is only logged: listings skip the entry.
    async fn unlist(&self, key: &str, id: Tag) {
        let batch = Batch::default().delete(records::listed_upload_key(key.as_bytes(), id));
        self.0.last_uploads.forget(key, id);
        let (index, key) = (Arc::clone(&self.0), key.to_owned());
        let removal = async move {
            if let Err(error) = unless_missing(index.update(Update { batch, ..Update::default() }).await) {
                tracing::warn!(%error, key, "cannot remove a finished upload from the list of uploads");
            }
        };
        self.0.remove_obsolete(Box::pin(removal)).await;
    }

    pub async fn part(&self, key: &str, id: Tag, number: u16) -> Result<Option<Part>> {
        self.0.get(&records::part_key(key, id, number)).await?.map(|value| Part::of_value(&value)).transpose()
    }

    pub(super) async fn put_part(&self, key: &str, upload: &Upload, part: &Part) -> Served<bool> {
        let old = self.part(key, upload.id, part.number).await?;
        let stored = self.store_part(key, upload, old, part).await?;
        Ok(stored.map(|upload| self.0.last_uploads.offer(key, upload)).is_some())
    }

    /// Adds a new part in one round trip to the index, if this gateway has begun the upload or added the previous part.
    pub(super) async fn put_part_unread(&self, key: &str, id: Tag, part: &Part) -> Served<bool> {
        let Some(upload) = self.0.last_uploads.take(id) else { return Ok(false) };
        let stored = self.store_part(key, &upload, None, part).await?;
        Ok(stored.map(|upload| self.0.last_uploads.confirm(key, upload)).is_some())
    }

    /// Replaces the part `old`. Returns the upload's new record, or `None` after a conflict.
    async fn store_part(&self, key: &str, upload: &Upload, old: Option<Part>, part: &Part) -> Served<Option<Upload>> {
        let (mut update, record) = (Update::default(), records::part_key(key, upload.id, part.number));
        if old.is_none() {
            update.expectations.push(absent(record.clone()));
        }
        let old = old.unwrap_or_default();
        if old.data != part.data {
            self.discard(&mut update, key, old.data, old.placement, Some(upload.id));
        }
        let grown = Upload { size: (upload.size + part.size).saturating_sub(old.size), ..upload.clone() };
        add(&mut update, 1, [0, grown.size.cast_signed() - upload.size.cast_signed()]);
        update.expectations.push(unchanged(records::upload_key(key, upload.id), &upload.guard));
        let value = grown.to_value()?;
        let stored = Upload::of_value(&value)?;
        let batch =
            Batch::default().put(records::upload_key(key, upload.id), value).put(record, records::value(PART, part)?);
        Ok(self.update(Update { batch, ..update }).await?.then_some(stored))
    }

    pub(super) async fn move_part(&self, key: &str, version: &Version, old: &Part, new: &Part) -> Served<bool> {
        let Data::Parts { upload, .. } = version.data else { return Ok(false) };
        let record = records::part_key(key, upload, old.number);
        let expectations = vec![
            unchanged(records::version_key(key, version.position), &version.guard),
            unchanged(record.clone(), &old.guard),
        ];
        let batch = Batch::default().put(record, records::value(PART, new)?);
        let mut update = Update { batch, expectations, ..Update::default() };
        self.discard(&mut update, key, old.data, old.placement, Some(upload));
        self.update(update).await
    }

    pub(super) async fn abort(&self, key: &str, upload: &Upload) -> Served<bool> {
        let record = records::upload_key(key, upload.id);
        let mut update = Update { batch: Batch::default().delete(record.clone()), ..Update::default() };
        update.expectations.push(unchanged(record, &upload.guard));
        add(&mut update, -1, upload.weight());
        self.discard(&mut update, key, Data::Parts { upload: upload.id, count: 0 }, Placement::default(), None);
        let applied = self.update(update).await?;
        if applied {
            self.unlist(key, upload.id).await;
        }
        Ok(applied)
    }

    /// A page of the parts with numbers above `after`, and whether more may follow.
    pub async fn parts(&self, key: &str, id: Tag, after: u16) -> Served<(Vec<Part>, bool)> {
        Ok(self.parts_page(key, id, after).await?)
    }

    pub async fn parts_page(&self, key: &str, id: Tag, after: u16) -> Result<(Vec<Part>, bool)> {
        let from = successor(&records::part_key(key, id, after));
        let page = self.0.scan(&records::parts_prefix(key, id), &from, 1000).await?;
        let parts = page.entries.iter().map(|(_, value)| Part::of_value(value));
        Ok((parts.collect::<Result<_>>()?, page.next.is_some()))
    }

    /// Whether a version or part of `key` references the blob. Records never move within a key, so none is missed.
    pub async fn references(&self, key: &str, part: Option<(Tag, u16)>, tag: Tag) -> Result<bool> {
        let is_this = |data: Data| matches!(data, Data::Blob(blob) if blob.tag == tag);
        if let Some((upload, number)) = part {
            return Ok(self.part(key, upload, number).await?.is_some_and(|part| is_this(part.data)));
        }
        self.find_version(key, |version| is_this(version.data)).await
    }

    /// The blobs that the versions of a key reference, without those of parts.
    pub(crate) async fn blobs_of(&self, key: &str) -> Result<Vec<Tag>> {
        let mut tags = Vec::new();
        let collect = |version: Version| {
            if let Data::Blob(blob) = version.data {
                tags.push(blob.tag);
            }
            false
        };
        self.find_version(key, collect).await?;
        Ok(tags)
    }

    /// Visits the versions of a key, newest first, until `visit` returns `true`.
    async fn find_version(&self, key: &str, mut visit: impl FnMut(Version) -> bool) -> Result<bool> {
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            let page = self.0.scan(&records::versions_prefix(key), &from, 1000).await?;
            for (key, value) in &page.entries {
                if visit(Version::of_record(key, value)?) {
                    return Ok(true);
                }
            }
            next = page.next;
        }
        Ok(false)
    }

    pub(super) async fn history(&self, key: &str) -> Result<Vec<Version>> {
        let mut versions = Vec::new();
        let collect = |version| {
            versions.push(version);
            false
        };
        self.find_version(key, collect).await?;
        Ok(versions)
    }
}
