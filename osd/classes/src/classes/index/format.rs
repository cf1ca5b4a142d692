//! What an index stores: object headers, omap keys, and their limits.

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use types::{Error, ErrorCode, RecordFormat, Result, limits};

use crate::Call;

/// The version of every stored record, request and reply.
pub const FORMAT: u8 = 1;
/// Replaces [`FORMAT`] in the header of a leaf that has ever had an attachment. The fields are the same.
pub(super) const FORMAT_WITH_ATTACHMENTS: u8 = 2;
/// Bytes in a key. The omap key of a retry token holds the key escaped, which can double it.
pub const KEY_BYTES_MAX: usize = 2000;
/// Bytes in a value.
pub const VALUE_BYTES_MAX: usize = 128 << 10;
/// Conditions and changes in one batch, together.
pub const BATCH_ITEMS_MAX: usize = 256;
/// Bytes of keys and values in one batch. With its framing, every batch fits an operation on the deletion reserve.
pub const BATCH_BYTES_MAX: usize = limits::RESERVE_OPERATION_BYTES_MAX - (6 << 10);

/// Omap prefix of a leaf's entries.
pub(super) const ENTRY: u8 = b'e';
/// Omap prefix of a leaf's retry tokens.
pub(super) const TOKEN: u8 = b't';
/// Omap prefix of a leaf's attachments.
pub(super) const ATTACHMENT: u8 = b'v';
/// Omap prefix of the marks on records that changed during a split.
pub(super) const DIRTY: u8 = b'd';

/// Identifies a leaf within its index. Ids are never reused.
pub type LeafId = u64;

/// Defines the groups of keys that no split separates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grouping {
    /// Each key is its own group.
    None,
    /// Keys that share this many leading bytes form a group. A shorter key is its own group.
    Prefix(u16),
    /// Keys that are equal up to and including the first such byte form a group. Any other key is its own group.
    Terminator(u8),
}

impl Grouping {
    fn shared_prefix(self, key: &[u8]) -> Option<&[u8]> {
        match self {
            Self::None => None,
            Self::Prefix(length) => key.get(..usize::from(length)),
            Self::Terminator(byte) => key.iter().position(|&found| found == byte).map(|at| &key[..=at]),
        }
    }

    /// The lowest possible key of the group of `key`.
    pub fn start(self, key: &[u8]) -> &[u8] {
        self.shared_prefix(key).unwrap_or(key)
    }

    /// The lowest possible key above the group of `key`, if there is one.
    pub(super) fn end(self, key: &[u8]) -> Option<Vec<u8>> {
        let Some(prefix) = self.shared_prefix(key) else { return Some([key, &[0]].concat()) };
        let last = prefix.iter().rposition(|&byte| byte != 0xff)?;
        Some([&prefix[..last], &[prefix[last] + 1]].concat())
    }
}

/// Parameters of an index, fixed at its creation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// A leaf splits when it reaches this many keys: 2 to 100,000.
    pub leaf_keys: u64,
    /// A leaf splits when its keys and values reach this many bytes: 64 bytes to 16 MiB.
    pub leaf_bytes: u64,
    /// The keys that stay in one leaf.
    pub grouping: Grouping,
    /// Milliseconds for which a retry token is remembered, by the primary's clock: one second to one day.
    pub token_lifetime_ms: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Self { leaf_keys: 32_000, leaf_bytes: 16 << 20, grouping: Grouping::None, token_lifetime_ms: 300_000 }
    }
}

impl Settings {
    /// Checks every field against its range.
    pub fn check(&self) -> Result<()> {
        let prefix = if let Grouping::Prefix(length) = self.grouping { u64::from(length) } else { 1 };
        for (name, value, least, most) in [
            ("leaf_keys", self.leaf_keys, 2, 100_000),
            ("leaf_bytes", self.leaf_bytes, 64, 16 << 20),
            ("token_lifetime_ms", self.token_lifetime_ms, 1000, 86_400_000),
            ("group prefix length", prefix, 1, KEY_BYTES_MAX as u64),
        ] {
            if !(least..=most).contains(&value) {
                return Err(Error::invalid(format!("invalid {name} `{value}`: expected {least} to {most}")));
            }
        }
        Ok(())
    }
}

/// The size of a set of entries. Retry tokens do not count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// Number of entries.
    pub keys: u64,
    /// Bytes of their keys, values and attachments.
    pub bytes: u64,
}

impl Usage {
    pub(super) fn of(key: &[u8], value: Option<&[u8]>) -> Self {
        value.map_or_else(Self::default, |value| Self { keys: 1, bytes: (key.len() + value.len()) as u64 })
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self { keys: self.keys.saturating_add(other.keys), bytes: self.bytes.saturating_add(other.bytes) }
    }

    pub(super) fn minus(self, other: Self) -> Self {
        Self { keys: self.keys.saturating_sub(other.keys), bytes: self.bytes.saturating_sub(other.bytes) }
    }

    /// Whether either count is at least `factor` times its limit.
    pub fn reaches(self, settings: &Settings, factor: u64) -> bool {
        self.keys >= settings.leaf_keys.saturating_mul(factor)
            || self.bytes >= settings.leaf_bytes.saturating_mul(factor)
    }
}

/// The omap header of an object of an index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Header {
    /// The object holds the routing table.
    Root(Root),
    /// The object holds a key range.
    Leaf(Leaf),
}

/// The header of the root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Root {
    /// Distinguishes this index from earlier ones of the same name. It is part of every leaf's name.
    pub instance: u64,
    /// The parameters, of which each leaf has a copy.
    pub settings: Settings,
    /// The id that the next split receives.
    pub next_leaf: LeafId,
    /// The index is being destroyed, and its set of leaves is final.
    pub closed: bool,
}

/// The header of a leaf.
///
/// A leaf needs no lower bound: its range only ever grows downward, so every route to it stays valid at that end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leaf {
    /// A copy of the root's parameters.
    pub settings: Settings,
    /// The exclusive upper bound; `None` for the last leaf.
    pub high: Option<Vec<u8>>,
    /// The size of the entries.
    pub usage: Usage,
    /// Increases with every change of records. In a hidden leaf: the source's version in the newest import, or zero.
    pub version: u64,
    /// Increases whenever a split begins or is declined, which invalidates all other spare leaves of this leaf.
    pub epoch: u64,
    /// The omap key after which the search for expired tokens continues.
    pub expiry_cursor: Vec<u8>,
    /// The structural change that the leaf takes part in.
    pub state: State,
}

/// The stage of a leaf's life.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// The target of a split of this source leaf. It accepts imports, and no batches.
    Hidden(LeafId),
    /// No structural change is in progress.
    Live,
    /// The upper part of the range is being copied. This leaf still owns all of it.
    Copying(Split),
    /// The split is committed, but the root may not list the right neighbour yet.
    Linked {
        /// The right neighbour.
        right: LeafId,
        /// The right neighbour's upper bound.
        right_high: Option<Vec<u8>>,
    },
    /// The leaf is empty for good and is being removed.
    Frozen,
}

/// The progress of a split's copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Split {
    /// The hidden leaf. Its id also identifies the split.
    pub target: LeafId,
    /// Keys from this one upward move.
    pub at: Vec<u8>,
    /// The size of the entries that move.
    pub upper: Usage,
    /// The omap key at which the first pass continues; `None` when that pass is complete.
    pub cursor: Option<Vec<u8>>,
    /// Transfers acknowledged since the first pass completed.
    pub rounds: u32,
}

/// One entry of the routing table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The inclusive lower bound.
    pub low: Vec<u8>,
    /// The exclusive upper bound; `None` for the last leaf.
    pub high: Option<Vec<u8>>,
    /// The leaf that holds the range.
    pub leaf: LeafId,
}

/// The root's record of a leaf that was allocated for a split and has no route yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spare {
    /// The allocated leaf.
    pub leaf: LeafId,
    /// The leaf to split.
    pub source: LeafId,
    /// The source's only epoch in which the split may begin.
    pub epoch: u64,
}

const RECORDS: RecordFormat =
    RecordFormat::exact(FORMAT).with_errors(Error::invalid, |message| Error::coded(ErrorCode::Unsupported, message));

/// Encodes a record, a request or a reply.
pub fn encode(value: &impl Serialize) -> Bytes {
    RECORDS.encode(value).into()
}

/// Decodes a request or a reply.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    RECORDS.decode(bytes, "index data")
}

/// Decodes a stored record. A newer format is reported as unsupported, every other failure as damage.
pub(super) fn decode_stored<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    decode(bytes).map_err(|error| if error.code().is_some() { error } else { Error::damaged(error.message) })
}

/// Decodes the omap header of a root or a leaf.
pub fn decode_header(bytes: &[u8]) -> Result<Header> {
    match bytes.split_first() {
        Some((&FORMAT_WITH_ATTACHMENTS, header)) => decode_stored(&prefixed(FORMAT, header)),
        _ => decode_stored(bytes),
    }
}

pub(super) fn load_header(call: &Call<'_, '_>) -> Result<Header> {
    call.require_existing()?;
    decode_header(&call.omap_header())
}

/// Checks the length of a key.
pub fn check_key(key: &[u8]) -> Result<()> {
    check_size("key bytes", key.len(), KEY_BYTES_MAX)
}

pub(super) fn check_size(what: &str, size: usize, limit: usize) -> Result<()> {
    if size <= limit {
        return Ok(());
    }
    Err(Error::coded(ErrorCode::TooLarge, format!("too many {what} for an index: {size}, expected at most {limit}")))
}

pub(super) fn prefixed(prefix: u8, key: &[u8]) -> Vec<u8> {
    [&[prefix], key].concat()
}

/// The lowest omap key of the tokens of `key` and of all higher keys. Zero bytes are escaped to keep the keys' order.
pub(super) fn tokens_from(key: &[u8]) -> Vec<u8> {
    let mut record = vec![TOKEN];
    for &byte in key {
        record.push(byte);
        if byte == 0 {
            record.push(0xff);
        }
    }
    record
}

pub(super) fn token_record(key: &[u8], token: &[u8; 16]) -> Vec<u8> {
    [&tokens_from(key)[..], &[0, 0], token].concat()
}
