//! The one trait behind which every store stands, and what a transaction must be to be taken.
//!
//! Semantics that all implementations share, to the byte (the model test compares them):
//! 1. A transaction is atomic; transactions take effect in the order of the calls of `submit`. A refused one
//!    (kind `Invalid` or `Full`) has no effect at all and does not hold up those behind it.
//! 2. Reads answer from everything submitted before, committed or not. A crash leaves a prefix of the submitted
//!    transactions that contains at least every one whose `done` was called with `Ok`.
//! 3. Object data is kept in units of [`UNIT_BYTES`]. A unit holds data once a byte of it was written, and until a
//!    `Zero` covers all its bytes below the object's size, or a `Truncate` leaves it past the end. The read
//!    `Extents` tells exactly these units, merged, cut to the asked range and to the size.
//! 4. A `Write` of no bytes and a `Zero` of no bytes only make the object exist.
//! 5. A unit whose stored bytes fail their checksum is *damaged*: reads that touch it answer kind `Damaged`, with
//!    object, offset, expected and found; all else goes on. A write of a part of the unit leaves it damaged; what
//!    replaces all of it (`Write`, or `Zero` and `Truncate` that drop it) heals it. A clone of it is damaged alike.
//!    Only [`StoreRead::Unchecked`] may give its bytes instead, with the checksum that they fail.
//! 6. After the first failed write or flush of the device everything is refused with kind `Closed` until the
//!    store is opened again; the message names device and error.

use bytes::Bytes;
use types::{
    Cursor, Error, Extent, ObjectId, Release, Result, StoreCounts, StoreOp, StoreRead, StoreReadResult, StoreUsage,
    Transaction, limits,
};

use crate::{device::ReadQueue, key_value::MetadataDamage, turn::Then};

/// Bytes in the smallest piece of object data with a place and a checksum of its own. 4 KiB is what file systems
/// and databases write, and the smallest write that all devices take.
pub const UNIT_BYTES: u64 = 4096;

/// Called exactly once: when the transaction is durable, or has failed.
pub type CommitCallback = Box<dyn FnOnce(Result<()>) + Send>;

/// Called exactly once, with the answer to a read. Holds up other reads while it runs.
pub type ReadCallback = Box<dyn FnOnce(Result<StoreReadResult>) + Send>;

/// What a store says at once when it is asked without waiting.
pub enum TryRead {
    /// Memory has the answer.
    Answer(Result<StoreReadResult>),
    /// Only the device's bytes are missing: they come without a thread that waits for them.
    OnDevice(DeviceRead),
    /// Finding the answer takes a thread that may wait.
    Waits,
}

/// Begins a read of the device. A small one goes into the caller's queue, if there is one with room, and is answered from there
/// when all goes well. Any other answer comes on a thread of the store.
pub type DeviceRead = Box<dyn FnOnce(Option<&mut ReadQueue>, ReadCallback) + Send>;

/// Changes to the OSD's own small values: a key, and its value or that it goes.
pub type ConfigChanges = Vec<(Vec<u8>, Option<Bytes>)>;

/// The space that the first objects of a range take. Objects are in hash order, so these are a random sample.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SpaceSample {
    /// Objects, without clones.
    pub objects: u64,
    /// The sum of their sizes.
    pub logical_bytes: u64,
    /// Bytes allocated for them and for clones. A shared block counts once.
    pub data_bytes: u64,
    /// Bytes of omap keys and values.
    pub omap_bytes: u64,
    /// Whether the range has more objects.
    pub is_partial: bool,
}

/// One partition of a store. See the module's rules for what all of them promise.
pub trait ObjectStore: Send + Sync {
    /// Queues a transaction. The order of the calls is the order of effect.
    ///
    /// `done` comes from a thread of the store (from the caller itself, when the transaction is refused at once,
    /// in [`Self::submit_together`], and in the memory twins); it must not block and must not call the store's waiting methods.
    fn submit(&self, transaction: Transaction, done: CommitCallback);

    /// As [`Self::submit`] for each in turn; an idle store waits for the last, so that they share a flush. Each is still atomic,
    /// and may be refused, on its own.
    ///
    /// For a caller that then waits they are made durable on its own thread, where that is quicker than giving them to another;
    /// then each `done` is called before this returns.
    fn submit_together(&self, transactions: Vec<(Transaction, CommitCallback)>, _then: Then) {
        transactions.into_iter().for_each(|(transaction, done)| self.submit(transaction, done));
    }

    /// Answers from everything submitted before. May wait for the disk: shells ask [`Self::try_read`] first.
    fn read(&self, read: &StoreRead) -> Result<StoreReadResult>;

    /// Answers several [`StoreRead::Stored`] one after the other, in the order that needs the shortest seeks. The
    /// results are in the order of `reads`. May wait for the disk.
    fn read_in_disk_order(&self, reads: &[StoreRead]) -> Vec<Result<StoreReadResult>> {
        reads.iter().map(|read| self.read(read)).collect()
    }

    /// The answer of [`Self::read`] without waiting for it, or the way to it.
    fn try_read(&self, read: &StoreRead) -> TryRead;

    /// Says what is about to be tried, one after the other. The store may be quicker for it; no answer depends on it.
    fn expect_reads(&self, _reads: &mut dyn Iterator<Item = &StoreRead>) {}

    /// How full the store is.
    fn usage(&self) -> Result<StoreUsage>;

    /// Measures a range of objects, perhaps without the last second's changes. May wait for the disk. A store without
    /// a device returns `None`.
    fn measure(&self, _begin: &Cursor, _end: &Cursor) -> Result<Option<SpaceSample>> {
        Ok(None)
    }

    /// Returns the space of removed metadata to the file system, for a part of the database that starts at `from`. The
    /// first part starts at the empty key. The result is the start of the next part, if any. May wait for the disk.
    ///
    /// Refuses with kind `Full` if the file system may lack room for the new files.
    fn compact(&self, _from: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(None)
    }

    /// Takes one step of the background work on the metadata, and should be called every few seconds. It writes only
    /// formats that `release` knows. May wait for the disk.
    fn maintain(&self, _release: Release) -> Result<()> {
        Ok(())
    }

    /// Reports the damaged files of the database.
    fn take_metadata_damage(&self) -> MetadataDamage {
        MetadataDamage::default()
    }

    /// Sets the usage, in thousandths, at which the caller stops ordinary writes. While a file system limits the store
    /// and still has room for deletions, [`Self::usage`] then reports no more than that.
    fn set_full_ratio(&self, _permille: u32) {}

    /// Takes the objects in which reads have met a damaged block since the last call.
    fn take_damaged(&self) -> Vec<ObjectId> {
        Vec::new()
    }

    /// What it did since it was opened; the twins count nothing.
    fn counts(&self) -> StoreCounts {
        StoreCounts::default()
    }

    /// Changes the OSD's own small values (newest maps, its superblock), atomically, ordered with `submit`.
    fn submit_config(&self, changes: ConfigChanges, done: CommitCallback);

    /// One of the OSD's own small values.
    fn read_config(&self, key: &[u8]) -> Result<Option<Bytes>>;

    /// The OSD's own small values whose keys begin with `prefix`, in key order.
    fn list_config(&self, prefix: &[u8]) -> Result<Vec<(Vec<u8>, Bytes)>>;

    /// Waits until everything submitted so far has left the journal for its place; the twins have no journal.
    fn settle(&self) -> Result<()> {
        Ok(())
    }

    /// Ends in order: everything submitted is durable, and later calls are refused with kind `Closed`.
    fn close(&self) -> Result<()>;
}

/// Refuses a transaction that no store could carry out, before any of it takes effect.
///
/// The store bounds what its format must hold: object sizes, and the lengths of keys. Bounds on whole requests
/// (sums of attributes, batches) are the protocol's.
pub fn check_transaction(transaction: &Transaction) -> Result<()> {
    transaction.ops.iter().try_for_each(check_op)
}

fn check_op(op: &StoreOp) -> Result<()> {
    match op {
        StoreOp::Write { object, offset, data } => check_range(object, *offset, data.len() as u64),
        StoreOp::Zero { object, extent } => check_range(object, extent.offset, extent.length),
        StoreOp::Truncate { object, size } => check_range(object, *size, 0),
        StoreOp::CloneRange { target, extent, .. } => {
            check_length(target, "name", target.name.name.len(), limits::OBJECT_NAME_BYTES_MAX)?;
            check_range(target, extent.offset, extent.length)?;
            check_whole_units(target, *extent)
        }
        StoreOp::SetXattrs { object, xattrs } => xattrs.iter().try_for_each(|(name, value)| {
            check_length(object, "attribute's name", name.len(), limits::XATTR_NAME_BYTES_MAX)?;
            check_length(object, "attribute", value.len(), limits::XATTR_VALUE_BYTES_MAX)
        }),
        StoreOp::OmapSet { object, entries } => entries.iter().try_for_each(|(key, value)| {
            check_length(object, "omap key", key.len(), limits::OMAP_KEY_BYTES_MAX)?;
            check_length(object, "omap value", value.len(), limits::OMAP_VALUE_BYTES_MAX)
        }),
        StoreOp::OmapSetHeader { object, header } => {
            check_length(object, "omap header", header.len(), limits::OMAP_VALUE_BYTES_MAX)
        }
        StoreOp::Touch { object } | StoreOp::Clone { target: object, .. } => {
            check_length(object, "name", object.name.name.len(), limits::OBJECT_NAME_BYTES_MAX)
        }
        StoreOp::Remove { .. }
        | StoreOp::RemoveXattr { .. }
        | StoreOp::OmapRemove { .. }
        | StoreOp::OmapRemoveRange { .. }
        | StoreOp::OmapClear { .. } => Ok(()),
    }
}

fn check_range(object: &ObjectId, offset: u64, length: u64) -> Result<()> {
    match offset.checked_add(length) {
        Some(end) if end <= limits::OBJECT_BYTES_MAX => Ok(()),
        _ => Err(Error::invalid(format!(
            "{length} bytes at offset {offset} of object {object} would end past the limit of {} bytes for one object",
            limits::OBJECT_BYTES_MAX
        ))),
    }
}

fn check_whole_units(object: &ObjectId, Extent { offset, length }: Extent) -> Result<()> {
    if offset.is_multiple_of(UNIT_BYTES) && length.is_multiple_of(UNIT_BYTES) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "{length} bytes at offset {offset} of object {object} cannot be shared: both must be multiples of {UNIT_BYTES}"
    )))
}

fn check_length(object: &ObjectId, what: &str, length: usize, limit: usize) -> Result<()> {
    if length <= limit {
        return Ok(());
    }
    Err(Error::invalid(format!("the {what} of object {object} has {length} bytes; the limit is {limit}")))
}
