//! The key-value half of a store: the few things that are asked of it, in one trait.
//!
//! Contract of every implementation: batches take effect whole and in the order written; reads see them at once.
//! After a crash the content is that of a prefix of the batches, which contains at least all that were written
//! before the last `flush` that returned. There is no log: what is lost comes again from the store's journal.

mod bloom;
mod credit;
mod deletions;
mod filtered;
mod gaps;
mod log_check;
mod memory;
mod pages;
mod parity;
mod protection;
mod rocks;

pub(crate) use filtered::FilteredKeyValue;
pub(crate) use gaps::{Gap, scan_readable};
pub use memory::MemoryKeyValue;
pub use rocks::RocksKeyValue;

use bytes::Bytes;
use types::{Error, KeyValueCounts, Result};

/// One change, with its own bytes or with borrowed ones. There is no merge operator: replaying a change twice must change nothing
/// (docs/internals/invariants.md#physical-records).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyChange<B = Bytes> {
    /// Sets a value.
    Put {
        /// The key.
        key: B,
        /// The value.
        value: B,
    },
    /// Removes a key, if it is there.
    Delete {
        /// The key.
        key: B,
    },
    /// Removes the keys from `begin` (inclusive) to `end` (exclusive).
    DeleteRange {
        /// First key removed.
        begin: B,
        /// First key kept.
        end: B,
    },
}

impl<B: AsRef<[u8]>> KeyChange<B> {
    /// The same change, as a batch has it.
    pub fn borrowed(&self) -> KeyChange<&[u8]> {
        self.map(AsRef::as_ref)
    }

    /// The same change, with a copy of its bytes.
    pub fn copied(&self) -> KeyChange {
        self.map(|bytes| Bytes::copy_from_slice(bytes.as_ref()))
    }

    fn map<'a, C>(&'a self, with: impl Fn(&'a B) -> C) -> KeyChange<C> {
        match self {
            Self::Put { key, value } => KeyChange::Put { key: with(key), value: with(value) },
            Self::Delete { key } => KeyChange::Delete { key: with(key) },
            Self::DeleteRange { begin, end } => KeyChange::DeleteRange { begin: with(begin), end: with(end) },
        }
    }
}

/// A batch of these changes.
pub(crate) fn batch_of(changes: &[KeyChange]) -> Vec<KeyChange<&[u8]>> {
    changes.iter().map(KeyChange::borrowed).collect()
}

/// How far a read may go for its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadTier {
    /// Only what memory has, or the kernel's cache very likely has (`credit.rs`); for threads that must not wait.
    Memory,
    /// To the disk where needed.
    Disk,
}

/// The answer to a lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lookup {
    /// The key's value.
    Found(Bytes),
    /// There is no such key.
    Absent,
    /// Only the disk knows, and it was not to be asked.
    NotInMemory,
}

impl Lookup {
    /// The value, of a lookup that was allowed to use the disk.
    pub(crate) fn on_disk(self) -> Result<Option<Bytes>> {
        match self {
            Self::Found(value) => Ok(Some(value)),
            Self::Absent => Ok(None),
            Self::NotInMemory => Err(disk_not_asked()),
        }
    }
}

fn disk_not_asked() -> Error {
    Error::internal("the database returned no result for a blocking read")
}

/// How a scan ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScanEnd {
    /// At the end of the range, or because the visitor had enough.
    Done,
    /// Only the disk knows more, and it was not to be asked.
    NotInMemory,
}

/// Space that a key-value half uses and has left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyValueUsage {
    /// Bytes in use.
    pub used_bytes: u64,
    /// Bytes that could still be used.
    pub free_bytes: u64,
}

impl KeyValueUsage {
    /// The free space that a flush may need. A flush that finds none fails the store.
    pub(crate) const FLUSH_BYTES: u64 = 128 << 20;
    /// What one compaction may write before it deletes its inputs.
    const COMPACTION_BYTES: u64 = 1 << 30;
    /// The free space at which even the small writes that deletions need must stop.
    pub(crate) const RESERVE_END_BYTES: u64 = 256 << 20;

    /// The free space that is kept from ordinary writes, for deletions and compactions.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        Self::RESERVE_END_BYTES + (self.used_bytes / 2).clamp(Self::RESERVE_END_BYTES, Self::COMPACTION_BYTES)
    }

    /// Whether the database takes more than four fifths of the space outside the reserve.
    pub(crate) fn is_short(&self) -> bool {
        self.free_bytes < self.reserved_bytes() + self.used_bytes / 4
    }

    /// The free space with which `sharers` databases of `live_bytes` each can compact at once.
    pub(crate) fn needed_to_compact(live_bytes: u64, sharers: u32) -> u64 {
        Self::FLUSH_BYTES + u64::from(sharers) * live_bytes.min(Self::COMPACTION_BYTES)
    }
}

/// The files of a store's database in which damage was found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MetadataDamage {
    /// The files that were restored from their parity since the previous report.
    pub repaired: Vec<String>,
    /// The files that are still damaged.
    pub unrepaired: Vec<String>,
}

/// An ordered map from bytes to bytes. Errors have kind `Closed` (it failed) or `Damaged` (stored bytes are wrong).
pub trait KeyValue: Send + Sync {
    /// One value.
    fn get(&self, key: &[u8], tier: ReadTier) -> Result<Lookup>;

    /// The content as it is now, unmoved by later writes.
    fn view(&self) -> Box<dyn KeyValueView + '_>;

    /// Carries out these changes as one batch, in order.
    fn write(&self, changes: &[KeyChange<&[u8]>]) -> Result<()>;

    /// Makes every batch written before this call durable.
    fn flush(&self) -> Result<()>;

    /// Drops removed and replaced values from a range that starts at `from`. Returns the start of the next one, if any.
    fn compact(&self, _from: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(None)
    }

    /// Lets [`Self::maintain`] write parity files from now on.
    fn enable_parity(&self) {}

    /// Takes one step of the background work: reclaiming deleted entries, and writing and checking parity. `sharers` is
    /// the number of databases on the file system.
    fn maintain(&self, _sharers: u32) -> Result<()> {
        Ok(())
    }

    /// Reports the damaged files.
    fn take_damage(&self) -> MetadataDamage {
        MetadataDamage::default()
    }

    /// Makes a running [`Self::compact`] return soon. Nothing may be written or flushed afterwards.
    fn shut_down(&self) {}

    /// Space used and left.
    fn usage(&self) -> Result<KeyValueUsage>;

    /// What it did since it was opened.
    fn counts(&self) -> KeyValueCounts;
}

/// A key-value half at one moment.
pub trait KeyValueView {
    /// One value.
    fn get(&self, key: &[u8], tier: ReadTier) -> Result<Lookup>;

    /// Visits keys and values in key order, from `begin` (inclusive) to `end` (exclusive), until `visit` says `false`.
    fn scan(
        &self,
        begin: &[u8],
        end: &[u8],
        tier: ReadTier,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<ScanEnd>;
}
