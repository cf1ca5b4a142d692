//! Operations of clients on objects and the answers to them.
//!
//! One operation is one atomic vector of sub-operations on one object (or a listing of one placement group).
//! It takes effect at most once: a repeat of the same request id gets the first answer.

use std::{collections::BTreeMap, fmt, sync::Arc};

use bytes::Bytes;
use types::{
    ClientId, Cursor, Epoch, Error, Extent, LogVersion, ObjectName, OmapPage, PgId, RequestId, SnapshotId, XattrMap,
};

use crate::{InconsistentObject, ScrubOrder, UnfoundFate};

/// How a compare form compares the stored value with the given one: `stored <comparison> given`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// Equal bytes.
    Equal,
    /// Other bytes.
    NotEqual,
    /// Greater in byte order.
    Greater,
    /// Greater or equal in byte order.
    GreaterOrEqual,
    /// Less in byte order.
    Less,
    /// Less or equal in byte order.
    LessOrEqual,
}

/// A checksum that an OSD can compute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChecksumKind {
    /// xxHash with 32 bits; the seed's lower 32 bits count.
    XxHash32,
    /// xxHash with 64 bits.
    XxHash64,
    /// CRC-32C (Castagnoli) without a final inversion, as Ceph's; the seed's lower 32 bits are the first remainder.
    Crc32c,
}

impl ChecksumKind {
    /// Bytes of one sum.
    pub fn bytes(self) -> usize {
        match self {
            Self::XxHash32 | Self::Crc32c => 4,
            Self::XxHash64 => 8,
        }
    }
}

/// What an operator says of a placement group's recovery: whether it goes before that of others. It counts until the group
/// is clean or has another primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecoveryOrder {
    /// By log.
    ForceRecovery,
    /// By scan.
    ForceBackfill,
    /// As urgent as it is by itself.
    CancelForceRecovery,
    /// The same for scans.
    CancelForceBackfill,
}

/// How an object is going to be used: a help for the store, never a promise.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AllocationHint {
    /// Bytes that the object is expected to have.
    pub object_bytes: u64,
    /// Bytes of a typical write.
    pub write_bytes: u64,
    /// Ceph's `rados_alloc_hint` bits: 1 sequential and 2 random write, 4 sequential and 8 random read, 16
    /// append-only, 32 immutable, 64 short-lived, 128 long-lived, 256 compressible, 512 incompressible.
    pub flags: u32,
}

/// The xattr that marks an object whose only replica has lost omap entries (decision 0720). Reads of its omap and class
/// methods fail, unless the operation reads or removes this xattr.
pub const LOST_OMAP_XATTR: &str = "ika.lost_omap";

/// One sub-operation. An operation is a list of them on one object. They run in order, each has its own result, and
/// either all of them take effect or none does. Unless a sub-operation says otherwise, a read of an absent object fails
/// with `NotFound`, and a write creates it.
///
/// When a sub-operation fails, the operation fails with its error and its index. One that is marked `may_fail` (Ceph:
/// `FAILOK`) returns `Failed` instead, and the operation continues. In the reply to a retried write, such a result has
/// only its kind.
///
/// Guards, class methods, and reads of the existence, the size and the xattrs see the effects of earlier
/// sub-operations. A read of data or of the omap is refused with `Invalid` after a sub-operation that changes what it
/// reads; Ceph returns the old state then. In a comparison, the stored value is the left operand, unlike in Ceph.
///
/// On a full cluster, reads and removals run. Watches, the `lock` class and small writes with `use_reserve` run until
/// the deletion reserve is used up. Other writes wait, or fail with `Full` if they have `full_try`.
///
/// An operation on a placement group (PG) has one sub-operation, and goes to the PG's primary. Ceph's operations for
/// cache tiers and manifests do not exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SubOp {
    // Reads
    /// Returns the bytes of a range, up to the end of the object. Ceph: `READ`.
    ///
    /// The result is `Data`.
    Read(Extent),
    /// Returns the size, and the modification time by the writer's clock. Ceph: `STAT`.
    ///
    /// The result is `Stat`.
    Stat,
    /// Returns the value of an xattr, or fails with `no_attribute`. Ceph: `GETXATTR`.
    ///
    /// The result is `Data`.
    GetXattr(Vec<u8>),
    /// Returns all xattrs. Ceph: `GETXATTRS`.
    ///
    /// The result is `Xattrs`.
    GetXattrs,
    /// Returns a page of the omap entries that follow a key and have a prefix. A page ends at the requested count or at
    /// 8 MiB, and says whether more entries follow. Ceph: `OMAPGETVALS`.
    ///
    /// The result is `Omap`.
    OmapGet {
        /// Only greater keys; empty begins at the first.
        after: Vec<u8>,
        /// Only keys that begin with this.
        prefix: Vec<u8>,
        /// Most keys, at most `PAGE_KEYS_MAX`.
        keys_max: u32,
    },
    /// Returns the omap entries of those keys that exist. Ceph: `OMAPGETVALSBYKEYS`.
    ///
    /// The result is `Omap`.
    OmapGetKeys(Vec<Vec<u8>>),
    /// Returns the omap header, which is empty if none is set. Ceph: `OMAPGETHEADER`.
    ///
    /// The result is `Data`.
    OmapGetHeader,
    /// Returns a page of the omap entries from a key (inclusive) to another (exclusive; empty means no end).
    ///
    /// The result is `Omap`.
    OmapGetRange {
        /// The first key that may be answered.
        begin: Vec<u8>,
        /// The first key that is not; empty is none.
        end: Vec<u8>,
        /// Most keys, at most `PAGE_KEYS_MAX`.
        keys_max: u32,
    },
    /// Returns a page of the omap keys that follow a key and have a prefix, without their values. Ceph: `OMAPGETKEYS`.
    ///
    /// The result is `Omap` with empty values.
    OmapGetNames {
        /// Only greater keys; empty begins at the first.
        after: Vec<u8>,
        /// Only keys that begin with this.
        prefix: Vec<u8>,
        /// Most keys, at most `PAGE_KEYS_MAX`.
        keys_max: u32,
    },
    /// Returns the extents of a range that hold data, and their bytes. Ceph: `SPARSE_READ`.
    ///
    /// The result is `Sparse`.
    SparseRead(Extent),
    /// Returns the extents of a range that hold data, in blocks of 4 KiB. Ceph: `MAPEXT`.
    ///
    /// The result is `Extents`.
    MapExtents(Extent),
    /// Returns one xxHash32, xxHash64 or CRC-32C for each chunk of a range. Fails with `Invalid` if the range exceeds
    /// the object, or the chunk size does not divide it. Ceph: `CHECKSUM`.
    ///
    /// The result is `Data`: the sums one after the other, little-endian.
    Checksum {
        /// Which sum.
        kind: ChecksumKind,
        /// What each sum begins with.
        seed: u64,
        /// Of which bytes; it must lie within the object. A length of zero is all from the offset on.
        extent: Extent,
        /// Bytes of one chunk, a divisor of the length; zero is one chunk.
        chunk: u32,
    },
    /// Runs a method of an object class, and returns its output. The method decides whether this is a read or a write.
    /// Fails with `unsupported` for an unknown method. Ceph: `CALL`.
    ///
    /// The result is `Data`.
    Call {
        /// Which class.
        class: String,
        /// Which of its methods.
        method: String,
        /// Its argument, as the class understands it.
        input: Bytes,
    },
    // Guards: the operation fails, with this step's index, when one does not hold.
    /// Fails with `NotFound` unless the object exists. Ceph: `ASSERT_EXISTS`.
    AssertExists,
    /// Fails with `version_too_old` or `version_too_new` unless the object has this user version. Zero means that it
    /// does not exist. Ceph: `ASSERT_VER`.
    AssertVersion(u64),
    /// Fails with `extent_mismatch`, and the offset of the first difference, unless the object has these bytes at this
    /// offset. Ceph: `CMPEXT`.
    CompareExtent {
        /// Where.
        offset: u64,
        /// What must stand there.
        data: Bytes,
    },
    /// Fails with `compare_failed` unless a comparison of an xattr holds in byte order. An absent xattr is empty. Ceph:
    /// `CMPXATTR`.
    CompareXattr {
        /// Which attribute.
        name: Vec<u8>,
        /// How.
        comparison: Comparison,
        /// With what.
        value: Bytes,
    },
    /// Fails with `compare_failed` unless a comparison of an xattr holds as a decimal number. An absent or empty xattr
    /// is zero, and other text fails with `Invalid`. Ceph: `CMPXATTR`.
    CompareXattrNumber {
        /// Which attribute.
        name: Vec<u8>,
        /// How.
        comparison: Comparison,
        /// With what.
        value: u64,
    },
    /// Fails with `compare_failed` unless a comparison of an omap value holds in byte order. An absent key is empty.
    /// Ceph: `OMAP_CMP`.
    CompareOmap {
        /// Which key.
        key: Vec<u8>,
        /// How.
        comparison: Comparison,
        /// With what.
        value: Bytes,
    },
    // Writes
    /// Creates the object if it is absent. An exclusive creation fails with `Exists` otherwise. Ceph: `CREATE`.
    Create {
        /// Whether it must be new.
        exclusive: bool,
    },
    /// Overwrites bytes at an offset. A gap reads as zeros. Ceph: `WRITE`.
    Write {
        /// Where.
        offset: u64,
        /// What.
        data: Bytes,
    },
    /// Fills a range with a pattern, whose length must divide that of the range. Ceph: `WRITESAME`.
    WriteSame {
        /// Which range; its length is a multiple of the data's.
        extent: Extent,
        /// What is repeated.
        data: Bytes,
    },
    /// Replaces all data. Ceph: `WRITEFULL`.
    WriteFull(Bytes),
    /// Adds bytes at the end. Ceph: `APPEND`.
    Append(Bytes),
    /// Zeroes a range without changing the size. In an erasure-coded pool, an operation fails with `too_large` if it
    /// rewrites over 8 MiB more of a parity shard than it writes; split it then. Ceph: `ZERO`.
    Zero(Extent),
    /// Shrinks the object, or extends it with zeros. Ceph: `TRUNCATE`.
    Truncate(u64),
    /// Removes the object, or fails with `NotFound`. Ceph: `DELETE`.
    Remove,
    /// Sets an xattr. Its name must not be empty or begin with a zero byte. Ceph: `SETXATTR`.
    SetXattr {
        /// Its name.
        name: Vec<u8>,
        /// Its value.
        value: Bytes,
    },
    /// Removes an xattr if it exists. The object must exist. Ceph: `RMXATTR`.
    RemoveXattr(Vec<u8>),
    /// Removes all xattrs of the user. The object must exist. Ceph: `RESETXATTRS`.
    ClearXattrs,
    /// Stores a hint of the expected size and use. Its flags affect compression. Ceph: `SETALLOCHINT`.
    SetAllocationHint(AllocationHint),
    /// Sets omap entries. An omap as a whole has no limit, but a snapshot clone and a rollback copy all of it. Ceph:
    /// `OMAPSETVALS`.
    OmapSet(BTreeMap<Vec<u8>, Bytes>),
    /// Removes those omap keys that exist. The object must exist. Ceph: `OMAPRMKEYS`.
    OmapRemoveKeys(Vec<Vec<u8>>),
    /// Removes the omap keys from the first (inclusive) to the second (exclusive). The object must exist. Ceph:
    /// `OMAPRMKEYRANGE`.
    OmapRemoveRange(Vec<u8>, Vec<u8>),
    /// Removes all omap keys and the header. The object must exist. Ceph: `OMAPCLEAR`.
    OmapClear,
    /// Sets the omap header. Ceph: `OMAPSETHEADER`.
    OmapSetHeader(Bytes),
    // Watches
    /// Registers the caller for the notifications of an existing object, or changes its timeout. The watch survives a
    /// change of primary. It ends when the client is blocklisted, or sends no ping for the timeout while the PG serves.
    /// Ceph: `WATCH`.
    Watch {
        /// Tells watches of one client apart.
        cookie: u64,
        /// Milliseconds without a `WatchPing` after which the watch ends.
        timeout_ms: u32,
    },
    /// Ends the caller's watch if it exists. Ceph: `WATCH` with unwatch.
    Unwatch {
        /// Which watch of the caller's.
        cookie: u64,
    },
    /// Renews the watch, and ties it to this session. Fails with `NotFound` if the watch has ended. Ceph: `WATCH` with
    /// ping or reconnect.
    WatchPing {
        /// Which watch of the caller's.
        cookie: u64,
    },
    /// Returns the client id, the cookie and the timeout of each watch. Ceph: `LIST_WATCHERS`.
    ///
    /// The result is `Watchers`.
    ListWatchers,
    /// Notifies all watchers, and returns their replies and the watchers that have missed it. A watcher may receive it
    /// twice if the primary changes. It must be the only sub-operation. Ceph: `NOTIFY`.
    ///
    /// The result is `Notified`.
    Notify {
        /// Milliseconds after which nobody is waited for any more.
        timeout_ms: u32,
        /// What they are told.
        payload: Bytes,
    },
    /// Acknowledges a notification; a late one is ignored. It cannot be combined with other kinds of sub-operation.
    /// Ceph: `NOTIFY_ACK`.
    NotifyAcknowledge {
        /// Which notification.
        notify: u64,
        /// By which of the caller's watches.
        cookie: u64,
        /// What the notifier is answered.
        payload: Bytes,
    },
    // Snapshots
    /// Restores the data, xattrs and omap of a snapshot, or the object's absence. It must be the first write, and
    /// cannot be combined with `call`. Ceph: `ROLLBACK`.
    Rollback(SnapshotId),
    /// Replaces the data, xattrs and omap with those of another object of the pool, which the primary reads at one
    /// moment during the operation. It can name a snapshot and a version of the source. An operation has at most one,
    /// and not with `call` or `rollback`. Ceph: `COPY_FROM`.
    CopyFrom {
        /// What is copied.
        source: ObjectName,
        /// Which of its states; `HEAD` is the live object.
        snapshot: SnapshotId,
        /// The user version that it must have; `Exists` when it has another.
        version: Option<u64>,
    },
    /// Returns a page of the object's clones with their snapshots, and then the head. It must be the only
    /// sub-operation. Ceph: `LIST_SNAPS`.
    ///
    /// The result is `Snapshots`.
    ListSnapshots {
        /// Only clones of greater numbers.
        after: SnapshotId,
    },
    /// The placement group's own: the clone preserves the snapshot no longer, and goes when it preserves none.
    TrimClone {
        /// Which clone of the object.
        clone: SnapshotId,
        /// Which snapshot was removed.
        snapshot: SnapshotId,
        /// The log entry that made the clone.
        cloned_at: LogVersion,
    },
    // On a placement group
    /// Returns a page of the PG's objects, of one namespace or all, and the next cursor. An object that exists
    /// throughout a listing appears exactly once. Ceph: `PGNLS`.
    ///
    /// The result is `List`.
    ListObjects {
        /// Where to begin; `Cursor::Start` is the PG's first object.
        begin: Cursor,
        /// Only this namespace; `None` is all.
        namespace: Option<Vec<u8>>,
        /// Most names, at most `PAGE_KEYS_MAX`.
        objects_max: u32,
    },
    /// Requests a scrub, a deep scrub or a repair, which begins once it has its reservations. Ceph: `ceph pg scrub`.
    ///
    /// The result is `Done`.
    ScrubPg(ScrubOrder),
    /// Returns a page of the PG's inconsistent objects, with the errors of each replica. Ceph: `SCRUBLS`.
    ///
    /// The result is `Inconsistents`.
    ListInconsistent {
        /// How many to skip.
        skip: u32,
        /// Most objects, at most `INCONSISTENT_PAGE_OBJECTS`.
        objects_max: u32,
    },
    /// Returns the PG's state as JSON. Ceph: `ceph pg query`.
    ///
    /// The result is `Data`, a JSON object.
    QueryPg,
    /// Reverts or deletes the first unfound object, and returns the number of unfound objects. Fails with `Invalid` if
    /// an OSD may still have them. Ceph: `ceph pg mark_unfound_lost`.
    ///
    /// The result is `Data`: their number, in decimal digits.
    MarkUnfoundLost(UnfoundFate),
    /// Lets the PG's recovery or backfill go before that of others, or cancels that. Ceph: `ceph pg force-recovery`.
    ///
    /// The result is `Done`.
    OrderRecovery(RecoveryOrder),
}

impl SubOp {
    /// Whether the step is asked of a placement group, not of an object.
    pub fn is_of_pg(&self) -> bool {
        matches!(
            self,
            Self::ListObjects { .. }
                | Self::ScrubPg(_)
                | Self::ListInconsistent { .. }
                | Self::QueryPg
                | Self::MarkUnfoundLost(_)
                | Self::OrderRecovery(_)
        )
    }

    /// Whether the sub-operation is a removal, which runs even on a full OSD.
    pub fn frees_space(&self) -> bool {
        matches!(
            self,
            Self::Remove
                | Self::Truncate(_)
                | Self::RemoveXattr(_)
                | Self::ClearXattrs
                | Self::Unwatch { .. }
                | Self::OmapRemoveKeys(_)
                | Self::OmapRemoveRange(..)
                | Self::OmapClear
                | Self::TrimClone { .. }
        )
    }

    /// Whether an operation of these sub-operations is a watch ping or a notify reply. These show that a client is
    /// alive, so they have their own budgets and session, and never wait behind data (decision 0330).
    #[inline]
    pub fn is_liveness(ops: &[Self]) -> bool {
        matches!(ops, [Self::WatchPing { .. } | Self::NotifyAcknowledge { .. }])
    }

    /// Whether the step may change the object. Whoever does not know the classes counts a call as one that may.
    pub fn is_write(&self) -> bool {
        matches!(
            self,
            Self::Call { .. }
                | Self::Watch { .. }
                | Self::Unwatch { .. }
                | Self::Create { .. }
                | Self::Write { .. }
                | Self::WriteSame { .. }
                | Self::ClearXattrs
                | Self::SetAllocationHint(_)
                | Self::WriteFull(_)
                | Self::Append(_)
                | Self::Zero(_)
                | Self::Truncate(_)
                | Self::Remove
                | Self::SetXattr { .. }
                | Self::RemoveXattr(_)
                | Self::OmapSet(_)
                | Self::OmapRemoveKeys(_)
                | Self::OmapRemoveRange(..)
                | Self::OmapClear
                | Self::OmapSetHeader(_)
                | Self::Rollback(_)
                | Self::CopyFrom { .. }
                | Self::TrimClone { .. }
        )
    }
}

/// Wishes about how an operation is carried out, as a set of bits; the numbers are on the wire.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OpFlags(pub u32);

types::flag_operations!(OpFlags);

impl OpFlags {
    /// Fail with `Full` at once instead of waiting for space.
    pub const FULL_TRY: Self = Self(1);
    /// Any member may answer a read. A wish: today the primary answers, which spreads reads over OSDs by placement group.
    pub const BALANCE_READS: Self = Self(2);
    /// The nearest member may answer a read. A wish, like `BALANCE_READS`.
    pub const LOCALIZE_READS: Self = Self(4);
    /// A read waits for the writes of the object that were sent before it, also by others. Always so here.
    pub const ORDER_READS_WRITES: Self = Self(8);

    /// Steps `Read` of an operation that changes nothing may be answered with [`SubOpResult::Unchecked`].
    pub const READER_CHECKS: Self = Self(16);
    /// A small write that a deletion needs. It may use the deletion reserve of a full OSD or of a pool over its quota.
    pub const USE_RESERVE: Self = Self(32);
    /// Refuse a write if the object was last written with a newer snapshot context, like Ceph's `ORDERSNAP`. OSDs
    /// before release 7 ignore this flag.
    pub const ORDER_SNAPSHOTS: Self = Self(1 << 15);
}

/// Some of an operation's steps, by index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StepSet(pub u64);

const _: () = assert!(types::limits::SUB_OPERATIONS_MAX <= 64, "every step has a bit");

impl StepSet {
    /// Whether the step belongs to them.
    pub fn contains(self, step: usize) -> bool {
        u32::try_from(step).ok().and_then(|step| self.0.checked_shr(step)).is_some_and(|bits| bits & 1 == 1)
    }

    /// Adds a step. One beyond the bound of an operation's steps cannot be carried out, and is not noted.
    pub fn insert(&mut self, step: usize) {
        self.0 |= u32::try_from(step).ok().and_then(|step| 1_u64.checked_shl(step)).unwrap_or(0);
    }

    /// Whether there are none.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }
}

/// Which snapshots a write must preserve: the newest id and the existing ones, newest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SnapshotContext {
    /// Highest id.
    pub sequence: u64,
    /// Existing snapshots, newest first.
    pub snapshots: Vec<SnapshotId>,
}

/// What an operation is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OpTarget {
    /// One object; the hash is the placement hash of its name, which the receiver computes again and compares.
    Object {
        /// What the user named.
        name: Arc<ObjectName>,
        /// Its placement hash.
        hash: u32,
    },
    /// The placement group itself.
    Pg,
}

/// An operation on its way to a primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientOp {
    /// Who asks, and the client's count. Read-only operations have one too.
    pub request: RequestId,
    /// The client has the answers of all its requests below this; their memory may go.
    pub lowest_open: u64,
    /// The map by which the client chose the target.
    pub epoch: Epoch,
    /// The placement group.
    pub pg: PgId,
    /// The object, or the PG.
    pub target: OpTarget,
    /// Which snapshot is read; `HEAD` for writes.
    pub snapshot: SnapshotId,
    /// Which snapshots a write preserves.
    pub snapshot_context: SnapshotContext,
    /// Wishes.
    pub flags: OpFlags,
    /// The client's wall clock in milliseconds since 1970: becomes the object's modification time.
    pub modified_ms: u64,
    /// The steps.
    pub ops: Vec<SubOp>,
    /// Steps that may fail: one that does changes nothing and answers `Failed`, and the operation goes on.
    pub may_fail: StepSet,
}

impl ClientOp {
    /// Whether any step may change the object, by [`SubOp::is_write`].
    pub fn is_write(&self) -> bool {
        self.ops.iter().any(SubOp::is_write)
    }
}

/// The answer to the step of the same index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SubOpResult {
    /// It was done, or it held.
    Done,
    /// It was not done, which the operation allowed.
    Failed(Error),
    /// Bytes.
    Data(Bytes),
    /// Bytes as the OSD's device gave them. Only on the wire: the session that receives them makes `Data` of them, or refuses the
    /// answer (decision 0147).
    Unchecked {
        /// The bytes, if they have the checksum.
        data: Bytes,
        /// CRC-32 of what was written.
        checksum: u32,
    },
    /// Size in bytes, and modification time in milliseconds since 1970.
    Stat {
        /// Bytes from zero to the end.
        size: u64,
        /// The client's clock at the last write.
        modified_ms: u64,
    },
    /// Attributes.
    Xattrs(XattrMap),
    /// Omap entries.
    Omap(OmapPage),
    /// Ranges that hold data, and their bytes one after the other.
    Sparse {
        /// The ranges, in order.
        extents: Vec<Extent>,
        /// Their bytes.
        data: Bytes,
    },
    /// Ranges that hold data, in order.
    Extents(Vec<Extent>),
    /// Who watches, by client and cookie.
    Watchers(Vec<Watcher>),
    /// How a notification went.
    Notified {
        /// Who acknowledged it, by client and cookie.
        answers: Vec<NotifyAnswer>,
        /// Who watched and did not.
        missed: Vec<(ClientId, u64)>,
    },
    /// An object's clones.
    Snapshots {
        /// The newest snapshot that writers of the live object knew of; zero when there is no live object.
        sequence: u64,
        /// In order of their numbers; the live object is the last, where it exists.
        clones: Vec<CloneRecord>,
        /// The clone after which the next page begins; `None` when there is none.
        next: Option<SnapshotId>,
    },
    /// Names in object order, and where the next page begins; `None` when the PG is done.
    List {
        /// The names.
        names: Vec<ObjectName>,
        /// Where to go on.
        next: Option<Cursor>,
    },
    /// Inconsistent objects in object order.
    Inconsistents {
        /// When the scrub that found them began, in milliseconds since 1970; zero when there was none.
        stamp_ms: u64,
        /// How many there are in all; more than can be listed when only their number is known.
        total: u64,
        /// This page of them.
        objects: Vec<InconsistentObject>,
    },
}

impl SubOpResult {
    /// The bytes that it brings, if it is of a kind that brings many in one piece.
    pub fn bulk(&self) -> Option<&Bytes> {
        match self {
            Self::Data(data) | Self::Unchecked { data, .. } | Self::Sparse { data, .. } => Some(data),
            _ => None,
        }
    }
}

/// What an object was at some snapshots, or is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CloneRecord {
    /// The clone's number; `HEAD` is the live object.
    pub clone: SnapshotId,
    /// Snapshots that it preserves, newest first.
    pub snapshots: Vec<SnapshotId>,
    /// Its size in bytes.
    pub size: u64,
    /// Bytes that it is known to share with the next newer one of the list.
    pub overlap: Vec<Extent>,
}

/// A watch, as its object keeps it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watcher {
    /// Whose.
    pub client: ClientId,
    /// Which of the client's.
    pub cookie: u64,
    /// Milliseconds of silence after which it ends.
    pub timeout_ms: u32,
}

/// What a watcher answered to a notification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotifyAnswer {
    /// Whose watch.
    pub client: ClientId,
    /// Which of the client's.
    pub cookie: u64,
    /// What it said.
    pub payload: Bytes,
}

/// A notification on its way to one who watches, who acknowledges it with `SubOp::NotifyAcknowledge`. It may come twice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notification {
    /// The object's placement group.
    pub pg: PgId,
    /// The primary's map.
    pub epoch: Epoch,
    /// The object.
    pub object: ObjectName,
    /// Which of the client's watches.
    pub cookie: u64,
    /// Which notification.
    pub notify: u64,
    /// Who sent it.
    pub notifier: ClientId,
    /// What it says.
    pub payload: Bytes,
}

/// An operation that took effect, or was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpSuccess {
    /// The PG version of the write, or of the object that was read.
    pub version: LogVersion,
    /// The object's version as users see it.
    pub user_version: u64,
    /// One result for each step. A write that is answered again from memory has `Done` for each step but those that
    /// called a writing method of a class, whose output is remembered, and those that failed: of them the kind is.
    pub results: Vec<SubOpResult>,
}

/// An operation that took no effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpFailure {
    /// Why.
    pub error: Error,
    /// Which step, when one is to blame.
    pub step: Option<u32>,
}

impl fmt::Display for OpFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.step {
            Some(step) => write!(f, "sub-operation {step}: {}", self.error),
            None => self.error.fmt(f),
        }
    }
}

impl std::error::Error for OpFailure {}

impl From<OpFailure> for Error {
    fn from(failure: OpFailure) -> Self {
        failure.error
    }
}

/// The answer of a primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientReply {
    /// To which operation.
    pub request: RequestId,
    /// The primary's map.
    pub epoch: Epoch,
    /// What became of it.
    pub outcome: Result<OpSuccess, OpFailure>,
}
