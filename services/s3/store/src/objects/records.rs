//! The keys and values of a bucket's ordered index.
//!
//! ```text
//! o KEY 00 a POSITION          Version   newest first: the position is inverted
//! o KEY 00 d HASH              Tombstone of the replicated version whose shown id has this truncated SHA-256
//! o KEY 00 f HASH              VersionId of the version whose foreign id has this truncated SHA-256
//! o KEY 00 n                   u64       the position of the null version, unless that is 0
//! o KEY 00 p UPLOAD NUMBER     Part      of an upload in progress or of a version
//! o KEY 00 u UPLOAD            Upload    in progress
//! u KEY 00 UPLOAD              ()        lists that upload; may outlive it
//! ```
//! Each byte of KEY is increased by one. That keeps the order, because UTF-8 has no byte ff, and frees 00 to end the
//! group. A value is a byte of marks, eight random bytes, a format byte and postcard. The first nine bytes are the
//! record's *guard*, which a conditional change compares. Since release 4, a version may be followed by its foreign id,
//! or, with the format byte 2, by an optional foreign id and its replication state.
//!
//! Since release 4, a version's own format byte is 2 if its data is a blob with a stripe size of 0. That data is the
//! attachment of the record.

use std::fmt;

use bytes::Bytes;
use client::{
    Error, Result,
    classes::s3_index::{Data, KEY_BYTES_MAX, Tag, decode, decode_with_rest, encode},
};
pub use platform::random_number as random;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sha2::{Digest, Sha256};

use crate::{
    attributes::{Attributes, Extension},
    checksum::{Algorithm, Checksum, Scope},
    encryption::{Envelope, Salt},
    lock::Lock,
    replication::state::{Phase, State},
};

/// Marks an object version or a delete marker.
pub const VERSION: u8 = 1;
/// Marks a delete marker.
pub(crate) const MARKER: u8 = 2;
/// Marks an entry in the list of uploads.
pub(crate) const LISTED_UPLOAD: u8 = 4;
/// Marks a part.
pub const PART: u8 = 8;
/// Marks a version that some destination of replication lacks.
pub(crate) const PENDING: u8 = 16;
/// Marks a delete marker or an upload that counts as an object. New in release 7.
const COUNTED: u8 = 32;

pub const OBJECTS: u8 = b'o';
pub const UPLOADS: u8 = b'u';
const GUARD_BYTES: usize = 9;

/// How clients name a version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionId {
    /// Written while versioning was not enabled. A key has at most one such version.
    #[default]
    Null,
    Unique {
        position: u64,
        nonce: u64,
    },
}

impl VersionId {
    pub fn parse(text: &str) -> Option<Self> {
        if text == "null" {
            return Some(Self::Null);
        }
        let number = u128::from_be_bytes(hex::decode(text).ok()?.try_into().ok()?);
        let half = |half: u128| u64::try_from(half & u128::from(u64::MAX)).ok();
        Some(Self::Unique { position: half(number >> 64)?, nonce: half(number)? })
    }
}

impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Unique { position, nonce } => write!(f, "{position:016x}{nonce:016x}"),
        }
    }
}

/// Where and how one blob is stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The id of the pool. `None` for the default data pool.
    pub pool: Option<u64>,
    /// Derives the blob's key from the object's key. `None` if the blob is not encrypted.
    pub salt: Option<Salt>,
}

/// An object version or a delete marker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    pub id: VersionId,
    pub is_marker: bool,
    pub data: Data,
    pub placement: Placement,
    /// Ascending numbers of uploaded parts that are not in the object. Their records may still exist.
    pub unused_parts: Vec<u16>,
    /// Bytes before encryption.
    pub size: u64,
    /// Without quotes.
    pub etag: String,
    pub modified_ms: u64,
    /// The owner and the ACL. Empty for a private object of the bucket's owner.
    pub access: Vec<u8>,
    pub lock: Lock,
    pub encryption: Option<Envelope>,
    #[serde(with = "with_extension")]
    pub attributes: Attributes,
    /// The id on the server that the version was migrated or replicated from. A migrated one may be `null`.
    #[serde(skip)]
    pub foreign_id: Option<String>,
    #[serde(skip)]
    pub replication: State,
    /// The stored bytes of inline data, if they are new or have been read with the record.
    #[serde(skip)]
    pub inline: Option<Bytes>,
    /// Whether this counts as an object although it is a delete marker, or describes an upload. It is stored as a mark.
    #[serde(skip)]
    pub is_counted: bool,
    /// Orders the versions of a key. It is stored in the record's key.
    #[serde(skip)]
    pub position: u64,
    /// Identifies the stored record that this was read from.
    #[serde(skip)]
    pub guard: Vec<u8>,
}

impl Default for Version {
    fn default() -> Self {
        Self {
            id: VersionId::Null,
            is_marker: false,
            data: Data::Nothing,
            placement: Placement::default(),
            unused_parts: Vec::new(),
            size: 0,
            etag: String::new(),
            modified_ms: 0,
            access: Vec::new(),
            lock: Lock::default(),
            encryption: None,
            attributes: Attributes::default(),
            foreign_id: None,
            replication: State::default(),
            inline: None,
            is_counted: false,
            position: 0,
            guard: Vec::new(),
        }
    }
}

mod with_extension {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{Attributes, Extension};

    pub fn serialize<S: Serializer>(attributes: &Attributes, serializer: S) -> Result<S::Ok, S::Error> {
        (attributes, &attributes.extension).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Attributes, D::Error> {
        let (attributes, extension) = <(Attributes, Extension)>::deserialize(deserializer)?;
        Ok(Attributes { extension, ..attributes })
    }
}

/// A multipart upload in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upload {
    pub id: Tag,
    pub started_ms: u64,
    /// Bytes of all parts.
    pub size: u64,
    pub checksum: Option<(Algorithm, Scope)>,
    /// What CreateMultipartUpload specified about the object.
    pub object: Version,
    /// Changes with every part.
    #[serde(skip)]
    pub guard: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub number: u16,
    pub data: Data,
    pub placement: Placement,
    pub size: u64,
    pub etag: String,
    pub modified_ms: u64,
    pub checksum: Option<Checksum>,
    /// The stored bytes, if the part stands for a whole object with inline data.
    #[serde(skip)]
    pub inline: Option<Bytes>,
    #[serde(skip)]
    pub guard: Vec<u8>,
}

impl Default for Part {
    fn default() -> Self {
        let (placement, etag, inline, guard) = Default::default();
        Self { number: 0, data: Data::Nothing, placement, size: 0, etag, modified_ms: 0, checksum: None, inline, guard }
    }
}

/// Where an ordered index references a blob, or will.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexOwner {
    pub index: String,
    pub key: String,
    pub part: Option<(Tag, u16)>,
}

/// Encodes a record that released gateways must refuse. They accept only the version byte 1.
pub(crate) fn encode_second(value: &impl Serialize) -> Bytes {
    [&[2], &encode(value)[1..]].concat().into()
}

/// `None` if the record does not have the version byte 2.
pub fn decode_second<T: DeserializeOwned>(bytes: &[u8]) -> Option<Result<T>> {
    bytes.strip_prefix(&[2]).map(|rest| decode(&[&[1], rest].concat()))
}

/// `attempt` is 0 for a bucket that was created with an ordered index, and else counts its conversions.
pub fn index_name(bucket: Tag, attempt: u64) -> String {
    format!("b.{bucket}.{attempt}")
}

/// Increases each byte by one. Longer text than any key has the same order among keys as its beginning.
pub(crate) fn shifted(text: &[u8]) -> Vec<u8> {
    text.iter().take(KEY_BYTES_MAX + 1).map(|byte| byte.saturating_add(1)).collect()
}

/// The beginning of all records of `key` in the section `OBJECTS` or `UPLOADS`.
pub(crate) fn group(section: u8, key: &[u8]) -> Vec<u8> {
    [&[section], &shifted(key)[..], &[0]].concat()
}

/// The object key in a record's key.
pub(crate) fn key_of(record: &[u8]) -> Result<String> {
    let key = record.iter().skip(1).map_while(|byte| byte.checked_sub(1)).collect();
    String::from_utf8(key).map_err(|_| Error::damaged("a key in a bucket's index is not UTF-8"))
}

fn in_group(key: &str, kind: u8, rest: &[u8]) -> Vec<u8> {
    [&group(OBJECTS, key.as_bytes())[..], &[kind], rest].concat()
}

pub(crate) fn versions_prefix(key: &str) -> Vec<u8> {
    in_group(key, b'a', &[])
}

/// The lowest key above all versions.
pub(crate) fn versions_end(key: &str) -> Vec<u8> {
    in_group(key, b'b', &[])
}

pub fn version_key(key: &str, position: u64) -> Vec<u8> {
    in_group(key, b'a', &(!position).to_be_bytes())
}

pub(crate) fn foreign_key(key: &str, id: &str) -> Vec<u8> {
    in_group(key, b'f', &Sha256::digest(id)[..16])
}

pub(crate) fn tombstone_key(key: &str, id: &str) -> Vec<u8> {
    in_group(key, b'd', &Sha256::digest(id)[..16])
}

pub(crate) fn null_key(key: &str) -> Vec<u8> {
    in_group(key, b'n', &[])
}

pub(crate) fn parts_prefix(key: &str, upload: Tag) -> Vec<u8> {
    in_group(key, b'p', &upload.to_bytes())
}

pub fn part_key(key: &str, upload: Tag, number: u16) -> Vec<u8> {
    [&parts_prefix(key, upload)[..], &number.to_be_bytes()].concat()
}

pub(crate) fn upload_key(key: &str, upload: Tag) -> Vec<u8> {
    in_group(key, b'u', &upload.to_bytes())
}

pub(crate) fn listed_upload_key(key: &[u8], upload: Tag) -> Vec<u8> {
    [&group(UPLOADS, key)[..], &upload.to_bytes()].concat()
}

/// The lowest key above `key`.
pub fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

pub fn tag_of(bytes: &[u8]) -> Result<Tag> {
    let number = |half: &[u8]| half.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
    let bytes: &[u8; 16] = bytes.last_chunk().ok_or_else(|| Error::damaged("a stored key is too short for an id"))?;
    Ok(Tag { writer: number(&bytes[..8]), sequence: number(&bytes[8..]) })
}

/// A value with a new guard.
pub fn value(marks: u8, record: &impl Serialize) -> Result<Vec<u8>> {
    Ok([&[marks], &random()?.to_be_bytes()[..], &encode(record)].concat())
}

fn split_guard(value: &[u8]) -> Result<(&[u8], &[u8])> {
    value.split_at_checked(GUARD_BYTES).ok_or_else(|| Error::damaged("a bucket index record is too short"))
}

/// The record in a value, and its guard.
pub fn record<T: DeserializeOwned>(value: &[u8]) -> Result<(T, Vec<u8>)> {
    let (guard, rest) = split_guard(value)?;
    Ok((decode(rest)?, guard.to_vec()))
}

impl Version {
    pub fn to_value(&self) -> Result<Vec<u8>> {
        let is_pending = self.replication.progress.iter().any(|progress| progress.phase != Phase::Done);
        let marks = VERSION | if self.is_marker { MARKER } else { 0 } | if is_pending { PENDING } else { 0 };
        let mut value = value(marks | self.counted_mark(), self)?;
        if self.is_inline() {
            // An older gateway would look for stripe objects.
            value[GUARD_BYTES] = 2;
        }
        if self.replication == State::default() {
            value.extend(self.foreign_id.iter().flat_map(encode));
        } else {
            value.extend(encode_second(&(&self.foreign_id, &self.replication)));
        }
        Ok(value)
    }

    pub fn of_record(key: &[u8], value: &[u8]) -> Result<Self> {
        let (guard, rest) = split_guard(value)?;
        let inline = rest.strip_prefix(&[2]).map(|rest| [&[1], rest].concat());
        let (version, rest) = decode_with_rest(inline.as_deref().unwrap_or(rest))?;
        let (foreign_id, replication) = match decode_second(rest) {
            Some(both) => both?,
            None => ((!rest.is_empty()).then(|| decode(rest)).transpose()?, State::default()),
        };
        let position = key.last_chunk().ok_or_else(|| Error::damaged("the key of a version is too short"))?;
        let (position, is_counted) = (!u64::from_be_bytes(*position), guard[0] & COUNTED != 0);
        Ok(Self { position, guard: guard.to_vec(), foreign_id, replication, is_counted, ..version })
    }

    fn counted_mark(&self) -> u8 {
        if self.is_counted { COUNTED } else { 0 }
    }

    /// What the version adds to its bucket's objects and bytes.
    pub fn weight(&self) -> [i64; 2] {
        [i64::from(!self.is_marker || self.is_counted), self.size.cast_signed()]
    }
}

impl Upload {
    pub fn of_value(value: &[u8]) -> Result<Self> {
        let (mut upload, guard) = record::<Self>(value)?;
        upload.object.is_counted = guard[0] & COUNTED != 0;
        Ok(Self { guard, ..upload })
    }

    pub fn to_value(&self) -> Result<Vec<u8>> {
        value(self.object.counted_mark(), self)
    }

    /// What the upload adds to its bucket's objects and bytes.
    pub fn weight(&self) -> [i64; 2] {
        [i64::from(self.object.is_counted), self.size.cast_signed()]
    }
}

impl Part {
    pub fn of_value(value: &[u8]) -> Result<Self> {
        record(value).map(|(part, guard)| Self { guard, ..part })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_sort_by_key_and_then_newest_first() {
        let keys = ["\0", "a", "a\0", "a\0a", "a\u{1}", "a/", "aa", "\u{10ffff}"];
        let records: Vec<_> = keys.iter().flat_map(|key| [u64::MAX, 7, 0].map(|at| version_key(key, at))).collect();
        assert!(records.is_sorted());
        for key in keys {
            assert_eq!(key_of(&version_key(key, 7)).unwrap(), key);
            assert!(version_key(key, 0) < versions_end(key) && versions_end(key) < null_key(key));
        }
    }

    #[test]
    fn version_ids_are_parsed_strictly() {
        for id in [VersionId::Null, VersionId::Unique { position: 1, nonce: u64::MAX }] {
            assert_eq!(VersionId::parse(&id.to_string()), Some(id));
        }
        for text in ["", "NULL", "00", &"g".repeat(32), &"ü".repeat(16), &"0".repeat(34)] {
            assert_eq!(VersionId::parse(text), None, "{text}");
        }
    }
}
