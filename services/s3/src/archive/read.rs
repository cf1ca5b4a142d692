//! Reads the records and the bytes of versions.

use client::{Error, ErrorKind, Result, classes::s3_index::Data};
use futures::{TryStreamExt, future::BoxFuture};
use s3_policy::{Acl, account_name};
use s3_store::{
    encryption::{Envelope, KeySource, ObjectKey, stored_size},
    objects::{Part, Version},
};

use super::{
    Chunks, Record, Versions,
    record::{BUCKET_OWNER, PartRecord, accounts_in, defunct_id},
};
use crate::access::{acls::decode_object_acl, administration::of_s3};

/// A version as the index had it at one moment.
#[derive(Debug, Clone)]
pub struct Listed {
    key: String,
    version: Version,
    is_latest: bool,
}

impl Listed {
    /// The object's key.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The id by which clients know the version.
    pub fn version_id(&self) -> String {
        self.version.shown_id()
    }

    /// As [`Record::is_current`].
    pub fn is_current(&self) -> bool {
        self.is_latest && !self.version.is_marker
    }

    /// Whether both have the same stored data.
    pub fn has_data_of(&self, other: &Self) -> bool {
        self.version.is_same_write(&other.version) && self.version.data == other.version.data
    }
}

impl Versions<'_> {
    /// The next versions and delete markers, by key and newest first. Empty at the end.
    pub fn list<'a>(&'a self, after: Option<&'a Listed>) -> BoxFuture<'a, Result<Vec<Listed>>> {
        Box::pin(async move {
            let after = after.map(|last| (last.key.clone(), last.version.clone()));
            let mut page = Vec::<Listed>::new();
            for (key, version) in self.store.versions_after(after.as_ref()).await? {
                let before = page.last().map(|last| &last.key).or(after.as_ref().map(|(key, _)| key));
                let is_latest = before != Some(&key);
                page.push(Listed { key, version, is_latest });
            }
            Ok(page)
        })
    }

    /// The version as it is now, or the object that has replaced a current null version. `None` if there is neither.
    pub fn reload<'a>(&'a self, listed: &'a Listed) -> BoxFuture<'a, Result<Option<Listed>>> {
        Box::pin(async move {
            let found = self.store.version(&listed.key, Some(listed.version.id)).await?;
            let found =
                found.filter(|now| now.is_same_write(&listed.version) || (listed.is_current() && !now.is_marker));
            Ok(found.map(|version| Listed { key: listed.key.clone(), version, is_latest: listed.is_latest }))
        })
    }

    /// Completes a listed version: the listing of a sharded index has only a summary. `None` if the version has gone.
    pub async fn complete(&self, listed: &Listed) -> Result<Option<Listed>> {
        if listed.version.guard.is_empty() { self.reload(listed).await } else { Ok(Some(listed.clone())) }
    }

    /// The record of a complete version. Fails with `NotFound` if its parts have gone.
    pub fn record<'a>(&'a self, listed: &'a Listed) -> BoxFuture<'a, Result<Record>> {
        Box::pin(async move {
            let version = &listed.version;
            let is_ciphertext = version.encryption.as_ref().is_some_and(|found| found.source == KeySource::Customer);
            let without_key = |envelope: Envelope| {
                if is_ciphertext { envelope } else { Envelope { wrapped: Vec::new(), ..envelope } }
            };
            let part_record = |Part { number, size, etag, checksum, placement, .. }| PartRecord {
                number,
                size,
                etag,
                checksum,
                salt: placement.salt.filter(|_| is_ciphertext),
            };
            let has_parts = matches!(version.data, Data::Parts { .. });
            let parts = if has_parts { self.parts(listed).await? } else { Vec::new() };
            Ok(Record {
                key: listed.key.clone(),
                is_latest: listed.is_latest,
                id: version.id,
                foreign_id: version.foreign_id.clone(),
                position: version.position,
                is_marker: version.is_marker,
                size: version.size,
                etag: version.etag.clone(),
                modified_ms: version.modified_ms,
                acl: self.portable_acl(&version.access).await?,
                lock: version.lock,
                encryption: version.encryption.clone().map(without_key),
                salt: version.placement.salt.filter(|_| is_ciphertext),
                attributes: version.attributes.clone(),
                extension: version.attributes.extension.clone(),
                parts: parts.into_iter().map(part_record).collect(),
            })
        })
    }

    /// The bytes of a complete version, decrypted unless the key is the customer's. This call or the stream fails with
    /// `NotFound` if the data has gone.
    pub fn read<'a>(&'a self, listed: &'a Listed) -> BoxFuture<'a, Result<Chunks>> {
        Box::pin(async move {
            let key = match &listed.version.encryption {
                Some(envelope) => envelope.open(&self.store.storage.keys).await?,
                None => None,
            };
            self.read_with(listed, key.as_ref()).await
        })
    }

    /// Without a key, an encrypted version is read as ciphertext.
    async fn read_with(&self, listed: &Listed, key: Option<&ObjectKey>) -> Result<Chunks> {
        let mut parts = self.parts(listed).await?;
        if listed.version.encryption.is_some() && key.is_none() {
            parts.iter_mut().for_each(|part| part.size = stored_size(part.size));
        }
        let size = parts.iter().map(|part| part.size).sum();
        self.store.storage.blobs.read(listed.version.data, parts, 0..size, key)
    }

    /// Reads all of the version's data, because only a read finds a damaged block.
    pub(super) async fn is_readable(&self, key: &str, version: Version) -> Result<bool> {
        if version.data == Data::Nothing {
            return Ok(true);
        }
        let listed = Listed { key: key.to_owned(), version, is_latest: false };
        let outcome = match self.read_with(&listed, None).await {
            Ok(chunks) => chunks.try_for_each(|_| std::future::ready(Ok(()))).await,
            Err(error) => Err(error),
        };
        match outcome {
            Err(error) if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Damaged) => Ok(false),
            outcome => outcome.map(|()| true),
        }
    }

    async fn parts(&self, listed: &Listed) -> Result<Vec<Part>> {
        let parts = self.store.parts_of(&listed.key, &listed.version).await?;
        parts.ok_or_else(|| Error::not_found("the index lacks the version's parts or inline data"))
    }

    async fn portable_acl(&self, access: &[u8]) -> Result<Option<Acl>> {
        let Some(mut acl) = decode_object_acl(access).map_err(of_s3)? else { return Ok(None) };
        for id in accounts_in(&mut acl) {
            let name = account_name(id).to_owned();
            if *id == self.store.bucket.owner {
                BUCKET_OWNER.clone_into(id);
            } else if self.account_id(&name).await?.as_ref() != Some(id) {
                *id = defunct_id(&name);
            }
        }
        Ok(Some(acl))
    }
}
