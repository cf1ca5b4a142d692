//! What a volume stores: index keys and values, journal batches, and the names of its objects.
//!
//! A value is one version byte followed by its postcard encoding, so the order of fields and variants is fixed. Numbers
//! in keys are big-endian.

use std::{collections::BTreeSet, ops::Range};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use twox_hash::XxHash64;
use types::{Error, RecordFormat, Result};

use crate::{FILE_BYTES_MAX, FileKind, INO_BITS, Ino, OBJECT_BYTES, ROOT, Timestamp};

/// The version of every stored value and of every message.
pub const VERSION: u8 = 1;
/// The name of a volume's ordered index in the metadata pool.
pub const INDEX_NAME: &str = "index";
/// The object in the metadata pool whose omap holds the journal's batches and whose header holds the checkpoint.
pub const JOURNAL_NAME: &str = "journal";
/// An empty object in the metadata pool that exists while a salvage is unfinished. Since release 4.
pub const SALVAGE_NAME: &str = "salvage";
/// An object in the metadata pool with [`Entries`] that repeat the snapshot and volume records. Since release 4.
/// Since release 6 it also repeats [`READ_ONLY_KEY`], which the salvage of releases 4 and 5 accepts there.
pub const SNAPSHOTS_NAME: &str = "snapshots";
/// The prefix of the keys that the MDS reads at startup and keeps in memory.
pub const RESIDENT_PREFIX: &[u8] = b"m";
/// The resident key of [`ReadOnly`]. Since release 4.
pub const READ_ONLY_KEY: &[u8] = b"mo";
/// The resident key of the latest timelines of the journal. Since release 7.
pub(crate) const HISTORY_KEY: &[u8] = b"mh";
pub(crate) const ENTRY_PREFIX: &[u8] = b"d";
pub(crate) const INODE_PREFIX: &[u8] = b"i";
pub(crate) const ORPHAN_PREFIX: &[u8] = b"o";
/// The key at which a scan of inodes or entries continues: an entry's key, and a zero byte.
pub(crate) const SCAN_KEY_BYTES_MAX: usize = 18;

/// A key with its new value, or with `None` for a deletion.
pub type Change = (Vec<u8>, Option<Vec<u8>>);
/// Keys with their values, in key order.
pub type Entries = Vec<(Vec<u8>, Vec<u8>)>;

/// A key of the index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Key {
    /// `d`, directory, position → [`Entry`].
    Entry(Ino, u64),
    /// `i`, inode → [`Inode`](crate::Inode).
    Inode(Ino),
    /// `mc`, client → [`Session`].
    Session(u64),
    /// `ml`, inode, client, 1 for `flock` → a list of [`Lock`](crate::Lock).
    Locks(Ino, u64, bool),
    /// `mp`, client → [`Profile`]. Since release 4.
    Profile(u64),
    /// `mr`, client, slot → [`Completed`].
    Completed(u64, u8),
    /// `ms`, snapshot number → [`Snapshot`].
    Snapshot(u64),
    /// `mt`, inode → the byte ranges whose data a truncation still has to remove.
    Trim(Ino),
    /// `mv` → [`Volume`].
    Volume,
    /// `mw`, inode → [`Writer`].
    Writer(Ino),
    /// `o`, inode → nothing. The inode has no name and awaits its purge.
    Orphan(Ino),
    /// `x`, inode, name → the xattr's value.
    Xattr(Ino, Vec<u8>),
    /// `mx`, inode, client → [`Writer`] and the byte range to which the grant is limited. Since release 4.
    RangeWriter(Ino, u64),
}

impl Key {
    /// The key's bytes.
    pub fn encode(&self) -> Vec<u8> {
        let key = |tag: &[u8], number: u64, rest: &[u8]| [tag, &number.to_be_bytes(), rest].concat();
        match self {
            Self::Entry(directory, position) => key(ENTRY_PREFIX, *directory, &position.to_be_bytes()),
            Self::Inode(ino) => key(INODE_PREFIX, *ino, &[]),
            Self::Session(client) => key(b"mc", *client, &[]),
            Self::Locks(ino, client, is_flock) => key(b"ml", *ino, &key(&[], *client, &[u8::from(*is_flock)])),
            Self::Profile(client) => key(b"mp", *client, &[]),
            Self::Completed(client, slot) => key(b"mr", *client, &[*slot]),
            Self::Snapshot(number) => key(b"ms", *number, &[]),
            Self::Trim(ino) => key(b"mt", *ino, &[]),
            Self::Volume => b"mv".to_vec(),
            Self::Writer(ino) => key(b"mw", *ino, &[]),
            Self::Orphan(ino) => key(b"o", *ino, &[]),
            Self::Xattr(ino, name) => key(b"x", *ino, name),
            Self::RangeWriter(ino, client) => key(b"mx", *ino, &client.to_be_bytes()),
        }
    }

    /// Parses a key. Returns `None` for bytes that no key encodes to.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        fn number(bytes: &[u8]) -> Option<(u64, &[u8])> {
            bytes.split_first_chunk().map(|(number, rest)| (u64::from_be_bytes(*number), rest))
        }
        if bytes == b"mv" {
            return Some(Self::Volume);
        }
        let (tag, rest) = bytes.split_at_checked(if bytes.starts_with(RESIDENT_PREFIX) { 2 } else { 1 })?;
        let (first, rest) = number(rest)?;
        Some(match (tag, rest, number(rest)) {
            (b"d", _, Some((position, []))) => Self::Entry(first, position),
            (b"i", [], _) => Self::Inode(first),
            (b"mc", [], _) => Self::Session(first),
            (b"ml", _, Some((client, &[flag @ (0 | 1)]))) => Self::Locks(first, client, flag == 1),
            (b"mp", [], _) => Self::Profile(first),
            (b"mr", &[slot], _) => Self::Completed(first, slot),
            (b"ms", [], _) => Self::Snapshot(first),
            (b"mt", [], _) => Self::Trim(first),
            (b"mw", [], _) => Self::Writer(first),
            (b"mx", _, Some((client, []))) => Self::RangeWriter(first, client),
            (b"o", [], _) => Self::Orphan(first),
            (b"x", name, _) => Self::Xattr(first, name.to_vec()),
            _ => return None,
        })
    }
}

/// The prefix that an entry's key shares with all entries of its directory. `None` for any other key.
pub(crate) fn directory_prefix(key: &[u8]) -> Option<&[u8]> {
    matches!(Key::decode(key), Some(Key::Entry(..))).then(|| &key[..key.len() - size_of::<u64>()])
}

/// The lowest position of a stored directory entry. Clients use lower positions for entries that they make up.
pub const POSITION_MIN: u64 = 16;

/// The position of a name in a directory listing: a seeded hash of 62 bits.
pub fn position(seed: u64, name: &[u8]) -> u64 {
    (XxHash64::oneshot(seed, name) >> 2).max(POSITION_MIN)
}

/// The totals and counters of a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    /// The seed of [`position`].
    pub seed: u64,
    /// The number of the next inode.
    pub next_ino: Ino,
    /// The inodes that have a name.
    pub files: u64,
    /// The sum of the sizes of those that are regular files.
    pub bytes: u64,
    /// The map epoch of the newest blocklist entry for a client of this volume.
    pub barrier: u32,
    /// The number of the newest snapshot that was ever taken; zero if there was none.
    pub newest_snapshot: u64,
    /// The pool snapshots of `newest_snapshot`.
    pub newest_ids: SnapshotIds,
}

/// Exists while the volume is a mirror's secondary, and refuses the changes of other clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReadOnly {
    /// The newest snapshot when the volume became read-only. It may lack writes of clients, and later ones do not.
    pub after_snapshot: u64,
}

/// A directory entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The entry's name.
    pub name: Vec<u8>,
    /// The inode that the entry names.
    pub ino: Ino,
    /// The type of that inode.
    pub kind: FileKind,
}

/// A client that may hold leases. A new MDS waits for each one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// Distinguishes the session from earlier ones of the same client.
    pub number: u64,
    /// The authenticated name, such as `client.admin`.
    pub entity: String,
    /// How long the client may trust its cache after a renewal, in milliseconds.
    pub timeout_ms: u64,
}

/// The identity of a session that uses the protocol of release 4.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// The name by which a successor finds the session; empty if it has none.
    pub name: String,
    /// How long the locks wait for a successor, in milliseconds.
    pub retention_ms: u64,
    /// The session has ended, and only its locks remain.
    pub is_retired: bool,
}

/// The newest request of a slot that changed something.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Completed {
    /// The request's sequence number.
    pub sequence: u64,
    /// The number in its reply.
    pub result: u64,
}

/// A write grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writer {
    /// The holder.
    pub client: u64,
    /// Distinguishes the grant from other grants of the same inode.
    pub grant: u64,
    /// Where the holder may write beyond the inode's `data_end`.
    pub window: Range<u64>,
}

/// The self-managed snapshot ids of one volume snapshot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotIds {
    /// The id in the metadata pool.
    pub metadata: u64,
    /// The id in the data pool.
    pub data: u64,
}

/// A snapshot of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The name under `.snap`.
    pub name: String,
    /// When the snapshot was taken.
    pub created: Timestamp,
    /// The pool snapshots. Since release 4, several snapshots may share them.
    pub ids: SnapshotIds,
    /// The snapshot is deleted, but its pool snapshots may still exist.
    pub is_removed: bool,
}

/// The ids that snapshots have in one pool, each once.
pub(crate) fn distinct_ids(ids: impl Iterator<Item = u64>) -> Vec<u64> {
    BTreeSet::from_iter(ids).into_iter().collect()
}

const RECORDS: RecordFormat = RecordFormat::exact(VERSION).with_errors(Error::damaged, Error::damaged);

/// Encodes a stored value or a message.
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    RECORDS.encode(value)
}

/// Decodes a stored value or a message.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    RECORDS.decode(bytes, "a file system record")
}

/// Encodes a journal batch: its sequence number and changes, followed by their CRC-32.
pub fn encode_batch(sequence: u64, changes: &[Change]) -> Vec<u8> {
    let mut bytes = encode(&(sequence, changes));
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

/// Decodes a journal batch into its sequence number and changes.
pub fn decode_batch(bytes: &[u8]) -> Result<(u64, Vec<Change>)> {
    match bytes.split_last_chunk() {
        Some((body, crc)) if crc32fast::hash(body) == u32::from_le_bytes(*crc) => decode(body),
        _ => Err(Error::damaged("a journal batch fails its checksum")),
    }
}

/// The name of a file's data object in the data pool.
pub fn object_name(ino: Ino, index: u64) -> String {
    format!("{ino:x}.{index:08x}")
}

/// The inode and the index in the name of a data object. `None` for any other name.
pub fn parse_object_name(name: &[u8]) -> Option<(Ino, u64)> {
    let (ino, index) = str::from_utf8(name).ok()?.split_once('.')?;
    let (ino, index) = (u64::from_str_radix(ino, 16).ok()?, u64::from_str_radix(index, 16).ok()?);
    let is_valid = ino > ROOT && ino >> INO_BITS == 0 && index < FILE_BYTES_MAX / OBJECT_BYTES;
    (is_valid && object_name(ino, index).as_bytes() == name).then_some((ino, index))
}

/// Splits a byte range of a file into object indexes and the byte ranges within those objects.
pub fn object_extents(range: Range<u64>) -> impl Iterator<Item = (u64, Range<u64>)> + Send {
    let indexes = if range.is_empty() { 0..0 } else { range.start / OBJECT_BYTES..range.end.div_ceil(OBJECT_BYTES) };
    indexes.map(move |index| {
        let base = index * OBJECT_BYTES;
        (index, range.start.saturating_sub(base)..(range.end - base).min(OBJECT_BYTES))
    })
}
