//! A version without its data, in a form that means the same in every cluster. Backups store it as JSON.

use s3_policy::{Acl, Grantee, account_id};
use s3_store::{
    attributes::{Attributes, Extension},
    checksum::Checksum,
    encryption::{Envelope, KeySource, Salt, stored_size},
    lock::Lock,
    objects::{Version, VersionId},
};
use serde::{Deserialize, Serialize};

/// Stands for the bucket's owner in the ACL of a record.
pub(super) const BUCKET_OWNER: &str = "";

/// An id that no account ever has. It keeps the name of a removed or unknown account visible.
pub(super) fn defunct_id(name: &str) -> String {
    account_id(name, u32::MAX)
}

/// How many removed accounts had the name before the account with this id.
pub(super) fn incarnation(id: &str) -> u32 {
    id.split_once(':').map_or(0, |(_, number)| number.parse().unwrap_or(u32::MAX))
}

/// The owner and every account that has a grant.
pub(super) fn accounts_in(acl: &mut Acl) -> Vec<&mut String> {
    let grantees = acl.grants.iter_mut().filter_map(|grant| match &mut grant.grantee {
        Grantee::Account(id) => Some(id),
        _ => None,
    });
    grantees.chain([&mut acl.owner]).collect()
}

/// A version or a delete marker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub(super) key: String,
    /// Whether the version was the newest of its key.
    pub(super) is_latest: bool,
    pub(super) id: VersionId,
    pub(super) foreign_id: Option<String>,
    pub(super) position: u64,
    pub(super) is_marker: bool,
    pub(super) size: u64,
    pub(super) etag: String,
    pub(super) modified_ms: u64,
    /// Names an account as [`BUCKET_OWNER`], by its unique id, or by a [`defunct_id`]. `None` is the owner's private ACL.
    pub(super) acl: Option<Acl>,
    pub(super) lock: Lock,
    /// Only SSE-C keeps its wrapped key, and its data is saved as ciphertext.
    pub(super) encryption: Option<Envelope>,
    /// Of SSE-C data that has no parts.
    pub(super) salt: Option<Salt>,
    pub(super) attributes: Attributes,
    pub(super) extension: Extension,
    /// Empty unless the data is stored in the parts of an upload.
    pub(super) parts: Vec<PartRecord>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PartRecord {
    pub number: u16,
    pub size: u64,
    pub etag: String,
    pub checksum: Option<Checksum>,
    /// Of SSE-C data.
    pub salt: Option<Salt>,
}

impl Record {
    /// The object's key.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The id by which clients know the version.
    pub fn version_id(&self) -> String {
        self.foreign_id.clone().unwrap_or_else(|| self.id.to_string())
    }

    /// Whether a read without a version id returned this version.
    pub fn is_current(&self) -> bool {
        self.is_latest && !self.is_marker
    }

    /// Whether this is a delete marker.
    pub fn is_marker(&self) -> bool {
        self.is_marker
    }

    /// Without quotes.
    pub fn etag(&self) -> &str {
        &self.etag
    }

    /// In milliseconds since 1970.
    pub fn modified_ms(&self) -> u64 {
        self.modified_ms
    }

    /// The bytes that a backup stores for the version.
    pub fn saved_size(&self) -> u64 {
        match &self.parts[..] {
            [] => self.saved_size_of(self.size),
            parts => parts.iter().map(|part| self.saved_size_of(part.size)).sum(),
        }
    }

    /// Two records of a key have the same saved bytes if these are equal.
    pub fn data_identity(&self) -> Vec<u8> {
        let salts: Vec<Salt> = self.parts.iter().filter_map(|part| part.salt).chain(self.salt).collect();
        [format!("{} {} {} {} ", self.id, self.modified_ms, self.size, self.etag).into_bytes(), salts.concat()].concat()
    }

    pub(super) fn saved_size_of(&self, size: u64) -> u64 {
        if self.has_customer_key() { stored_size(size) } else { size }
    }

    pub(super) fn has_customer_key(&self) -> bool {
        self.encryption.as_ref().is_some_and(|envelope| envelope.source == KeySource::Customer)
    }

    /// The version without its data, encryption and ACL.
    pub(super) fn version(&self) -> Version {
        Version {
            id: self.id,
            foreign_id: self.foreign_id.clone(),
            position: self.position,
            is_marker: self.is_marker,
            size: self.size,
            etag: self.etag.clone(),
            modified_ms: self.modified_ms,
            lock: self.lock,
            attributes: Attributes { extension: self.extension.clone(), ..self.attributes.clone() },
            ..Version::default()
        }
    }
}
