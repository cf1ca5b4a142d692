//! The builder for operations: an atomic sequence of sub-operations on one object.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use types::{Extent, ObjectName, SnapshotId};
use wire::{AllocationHint, ChecksumKind, Comparison, OpFailure, OpFlags, OpSuccess, StepSet, SubOp};

use crate::{Object, object::about};

/// The most bytes that an operation may carry and still use the deletion reserve; see [`OpBuilder::use_reserve`].
pub const RESERVE_OPERATION_BYTES_MAX: usize = types::limits::RESERVE_OPERATION_BYTES_MAX;

/// Whether a write has failed because it was sent again after an outage, and its PG no longer had the result.
///
/// The write has taken effect once or not at all, and will not take effect later, so a read shows what happened. After
/// any other error of the kind `Retry`, such as a timeout, the write may still take effect.
pub fn is_outcome_unknown(error: &types::Error) -> bool {
    error.code() == Some(types::ErrorCode::OutcomeUnknown)
}

/// An atomic operation on one object. Its sub-operations run in order, each with its own result. Either all of them
/// take effect, or none does.
///
/// [`Object::update`] starts an operation on an object, and [`run`](OpBuilder::run) submits it:
///
/// ```
/// # testing::run(async |pool| {
/// let page = pool.object("page");
/// page.update().create_exclusive().write_at(0, "hello").set_xattr("visits", "6").run().await?;
///
/// // Increments the counter only if no other client has done so.
/// page.update().compare_xattr_equal("visits", "6").set_xattr("visits", "7").run().await?;
/// let failure = page.update().compare_xattr_equal("visits", "6").set_xattr("visits", "7").run().await.unwrap_err();
/// assert_eq!((failure.error.kind, failure.step), (client::ErrorKind::Exists, Some(0)));
/// # Ok(())
/// # });
/// ```
///
/// [`OpBuilder::new`] starts an operation that can be stored, cloned, and passed to [`Object::operate`] on any object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[must_use = "an operation does nothing until it is run or passed to `Object::operate`"]
pub struct OpBuilder<On = ()> {
    on: On,
    pub(crate) ops: Vec<SubOp>,
    pub(crate) flags: OpFlags,
    pub(crate) may_fail: StepSet,
    /// In place of the present time.
    pub(crate) modified_ms: Option<u64>,
    /// In place of the pool handle's.
    pub(crate) snapshot_context: Option<Arc<wire::SnapshotContext>>,
    /// In place of the connection's.
    pub(crate) timeout: Option<Duration>,
}

impl OpBuilder {
    /// Creates an empty operation that is not bound to an object.
    pub fn new() -> Self {
        Self::default()
    }
}

impl OpBuilder<Object> {
    pub(crate) fn on(object: Object) -> Self {
        let OpBuilder { on: (), ops, flags, snapshot_context, timeout, may_fail, modified_ms } = OpBuilder::new();
        Self { on: object, ops, flags, snapshot_context, timeout, may_fail, modified_ms }
    }

    /// Runs the operation. [`OpSuccess::results`] holds the result of each sub-operation, in order.
    pub async fn run(self) -> Result<OpSuccess, OpFailure> {
        let Self { on, ops, flags, snapshot_context, timeout, may_fail, modified_ms } = self;
        let outcome =
            on.operate(OpBuilder { on: (), ops, flags, snapshot_context, timeout, may_fail, modified_ms }).await;
        outcome.map_err(|failure| OpFailure { error: about(failure.error, on.name()), ..failure })
    }
}

impl<On> OpBuilder<On> {
    /// Adds any sub-operation.
    pub fn sub_op(mut self, op: SubOp) -> Self {
        self.ops.push(op);
        self
    }

    /// Makes the operation fail with `Full` immediately instead of waiting for free space.
    pub fn full_try(mut self) -> Self {
        self.flags = self.flags.with(OpFlags::FULL_TRY);
        self
    }

    /// Lets the operation use the deletion reserve: it runs although an OSD is full or the pool is over its quota.
    ///
    /// Use this for the small writes that a deletion needs, such as an index update. It has no effect on an operation
    /// that carries more than [`RESERVE_OPERATION_BYTES_MAX`](crate::RESERVE_OPERATION_BYTES_MAX), copies an object or
    /// rolls one back. Once the reserve is used up the operation waits, or fails if [`full_try`](Self::full_try) is set.
    pub fn use_reserve(mut self) -> Self {
        self.flags = self.flags.with(OpFlags::USE_RESERVE);
        self
    }

    /// Runs the write again if its [outcome is unknown](crate::is_outcome_unknown), so that it may take effect twice.
    ///
    /// Use this for an idempotent write to an object that no other client changes meanwhile, for example under a lock.
    /// This client's later writes of the object follow it again, in order. If one of those was already sent and does
    /// not allow that, the write fails as it would without this option.
    pub fn repeat_if_forgotten(mut self) -> Self {
        self.flags = self.flags.with(OpFlags::REPEAT_FORGOTTEN);
        self
    }

    /// Lets the primary reply without a commit if the operation consists of class calls that change nothing.
    ///
    /// The outputs are then only hints: they may be outdated, or reflect writes that are never committed. If that reply
    /// is lost, the operation runs again, and may take effect after later writes of this client.
    #[doc(hidden)]
    pub fn skip_log_if_unchanged(mut self) -> Self {
        self.flags = self.flags.with(OpFlags::SKIP_LOG_IF_UNCHANGED);
        self
    }

    /// Fails with `CompareFailed` if the object was last written with a newer snapshot context than that of this write.
    /// OSDs before release 7 do not check that.
    #[doc(hidden)]
    pub fn order_with_snapshots(mut self) -> Self {
        self.flags = self.flags.with(OpFlags::ORDER_SNAPSHOTS);
        self
    }

    /// Makes a read wait for every earlier write of the object. By default it passes another client's write that waits
    /// for free space.
    pub fn order_with_writes(mut self) -> Self {
        self.flags = self.flags.with(OpFlags::ORDER_READS_WRITES);
        self
    }

    /// Records this modification time, in milliseconds since the Unix epoch, instead of the current time.
    pub fn modified_at(mut self, milliseconds: u64) -> Self {
        self.modified_ms = Some(milliseconds);
        self
    }

    /// Makes the operation fail with `Retry` if no reply arrives within `timeout`. Overrides the timeout in the
    /// connection's [`Options`](crate::Options). A write that timed out may have taken effect.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Preserves the snapshots in `context`, overriding the context of the pool handle. For pools with self-managed
    /// snapshots.
    pub fn snapshot_context(mut self, context: &crate::SnapshotContext) -> Self {
        self.snapshot_context = Some(Arc::new(context.to_wire()));
        self
    }

    /// Rolls the object back to a snapshot. Must be the first sub-operation that writes.
    pub fn rollback(self, snapshot: SnapshotId) -> Self {
        self.sub_op(SubOp::Rollback(snapshot))
    }

    /// Reads a byte range, up to the end of the object. The result is `Data`.
    pub fn read(self, range: Range<u64>) -> Self {
        self.sub_op(SubOp::Read(extent(&range)))
    }

    /// Reads the size and modification time. The result is `Stat`.
    pub fn stat(self) -> Self {
        self.sub_op(SubOp::Stat)
    }

    /// Reads an extended attribute (xattr). The result is `Data`. Fails with `NotFound` if the xattr does not exist.
    pub fn get_xattr(self, name: impl AsRef<[u8]>) -> Self {
        self.sub_op(SubOp::GetXattr(name.as_ref().to_vec()))
    }

    /// Reads all extended attributes. The result is `Xattrs`.
    pub fn get_xattrs(self) -> Self {
        self.sub_op(SubOp::GetXattrs)
    }

    /// Reads up to `keys_max` omap entries whose keys start with `prefix` and sort after `after`. The result is `Omap`.
    pub fn omap_get(self, after: impl Into<Vec<u8>>, prefix: impl Into<Vec<u8>>, keys_max: u32) -> Self {
        self.sub_op(SubOp::OmapGet { after: after.into(), prefix: prefix.into(), keys_max })
    }

    /// Lists up to `keys_max` omap keys that start with `prefix` and sort after `after`, without their values.
    pub fn omap_get_names(self, after: impl Into<Vec<u8>>, prefix: impl Into<Vec<u8>>, keys_max: u32) -> Self {
        self.sub_op(SubOp::OmapGetNames { after: after.into(), prefix: prefix.into(), keys_max })
    }

    /// Reads the omap header. The result is `Data`.
    pub fn omap_get_header(self) -> Self {
        self.sub_op(SubOp::OmapGetHeader)
    }

    /// Reads omap entries by key. The result is `Omap`, without the keys that do not exist.
    pub fn omap_get_keys(self, keys: impl IntoIterator<Item = impl Into<Vec<u8>>>) -> Self {
        self.sub_op(SubOp::OmapGetKeys(keys.into_iter().map(Into::into).collect()))
    }

    /// Reads the extents of a range that hold data, skipping holes. The result is `Sparse`.
    pub fn sparse_read(self, range: Range<u64>) -> Self {
        self.sub_op(SubOp::SparseRead(extent(&range)))
    }

    /// Lists the extents of a range that hold data. The result is `Extents`.
    pub fn map_extents(self, range: Range<u64>) -> Self {
        self.sub_op(SubOp::MapExtents(extent(&range)))
    }

    /// Computes a checksum of each `chunk` bytes of a range within the object. The result is `Data`: the checksums,
    /// concatenated in little-endian form. An empty range extends to the end of the object. A `chunk` of zero treats
    /// the range as one chunk.
    pub fn checksum(self, kind: ChecksumKind, seed: u64, range: Range<u64>, chunk: u32) -> Self {
        self.sub_op(SubOp::Checksum { kind, seed, extent: extent(&range), chunk })
    }

    /// Calls an object class method. The result is `Data`. The method sees the effects of earlier sub-operations, and
    /// later sub-operations see the method's effects.
    pub fn call(self, class: impl Into<String>, method: impl Into<String>, input: impl Into<Bytes>) -> Self {
        self.sub_op(SubOp::Call { class: class.into(), method: method.into(), input: input.into() })
    }

    /// Reads the omap entries from `begin` (inclusive) to `end` (exclusive; empty means unbounded). The result is
    /// `Omap`.
    pub fn omap_get_range(self, begin: impl Into<Vec<u8>>, end: impl Into<Vec<u8>>, keys_max: u32) -> Self {
        self.sub_op(SubOp::OmapGetRange { begin: begin.into(), end: end.into(), keys_max })
    }

    /// Allows the previous sub-operation to fail. If it fails, it changes nothing, its result is `Failed`, and the
    /// operation continues. A class call cannot follow such a sub-operation.
    ///
    /// ```
    /// # testing::run(async |pool| {
    /// // Reads an xattr that may not exist, and writes another one in either case.
    /// let page = pool.object("page");
    /// let success = page.update().get_xattr("old").may_fail().set_xattr("new", "2").run().await?;
    /// assert!(matches!(success.results[0], client::SubOpResult::Failed(_)));
    /// assert_eq!(page.xattr("new").await?, "2");
    /// # Ok(())
    /// # });
    /// ```
    pub fn may_fail(mut self) -> Self {
        if let Some(last) = self.ops.len().checked_sub(1) {
            self.may_fail.insert(last);
        }
        self
    }

    /// Copies the data, xattrs and omap of another object in the same pool over this object, up to the payload limit.
    /// The data does not pass through the client.
    pub fn copy_from(self, source: ObjectName) -> Self {
        self.sub_op(SubOp::CopyFrom { source, snapshot: SnapshotId::HEAD, version: None })
    }

    /// Copies like [`copy_from`](Self::copy_from), but fails with `Exists` unless the source has this user version.
    pub fn copy_from_version(self, source: ObjectName, version: u64) -> Self {
        self.sub_op(SubOp::CopyFrom { source, snapshot: SnapshotId::HEAD, version: Some(version) })
    }

    /// Copies like [`copy_from`](Self::copy_from), but from the source as it was at a snapshot.
    pub fn copy_from_snapshot(self, source: ObjectName, snapshot: SnapshotId) -> Self {
        self.sub_op(SubOp::CopyFrom { source, snapshot, version: None })
    }

    /// Aborts the operation unless the object exists.
    pub fn assert_exists(self) -> Self {
        self.sub_op(SubOp::AssertExists)
    }

    /// Aborts the operation unless the object has this user version.
    pub fn assert_version(self, version: u64) -> Self {
        self.sub_op(SubOp::AssertVersion(version))
    }

    /// Aborts the operation unless the object contains `data` at `offset`.
    pub fn compare_extent(self, offset: u64, data: impl Into<Bytes>) -> Self {
        self.sub_op(SubOp::CompareExtent { offset, data: data.into() })
    }

    /// Aborts the operation unless `xattr <comparison> value` holds. A missing xattr compares as empty.
    pub fn compare_xattr(self, name: impl AsRef<[u8]>, comparison: Comparison, value: impl Into<Bytes>) -> Self {
        self.sub_op(SubOp::CompareXattr { name: name.as_ref().to_vec(), comparison, value: value.into() })
    }

    /// Aborts the operation unless the xattr equals `value`. A missing xattr compares as empty.
    pub fn compare_xattr_equal(self, name: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Self {
        self.compare_xattr(name, Comparison::Equal, value)
    }

    /// Aborts the operation unless `omap value <comparison> value` holds. A missing key compares as empty.
    pub fn compare_omap(self, key: impl Into<Vec<u8>>, comparison: Comparison, value: impl Into<Bytes>) -> Self {
        self.sub_op(SubOp::CompareOmap { key: key.into(), comparison, value: value.into() })
    }

    /// Aborts the operation unless `xattr <comparison> value` holds, with the xattr read as a decimal number. A missing
    /// xattr counts as zero.
    pub fn compare_xattr_number(self, name: impl AsRef<[u8]>, comparison: Comparison, value: u64) -> Self {
        self.sub_op(SubOp::CompareXattrNumber { name: name.as_ref().to_vec(), comparison, value })
    }

    /// Creates the object if it does not exist.
    pub fn create(self) -> Self {
        self.sub_op(SubOp::Create { exclusive: false })
    }

    /// Creates the object. Fails with `Exists` if it already exists.
    pub fn create_exclusive(self) -> Self {
        self.sub_op(SubOp::Create { exclusive: true })
    }

    /// Writes at an offset. A hole reads as zeros.
    pub fn write_at(self, offset: u64, data: impl Into<Bytes>) -> Self {
        self.sub_op(SubOp::Write { offset, data: data.into() })
    }

    /// Fills a range with a repeated pattern. The length of the range must be a multiple of the pattern's length.
    pub fn write_same(self, range: Range<u64>, data: impl Into<Bytes>) -> Self {
        self.sub_op(SubOp::WriteSame { extent: extent(&range), data: data.into() })
    }

    /// Replaces the object's data.
    pub fn write_full(self, data: impl Into<Bytes>) -> Self {
        self.sub_op(SubOp::WriteFull(data.into()))
    }

    /// Appends to the object.
    pub fn append(self, data: impl Into<Bytes>) -> Self {
        self.sub_op(SubOp::Append(data.into()))
    }

    /// Zeroes a byte range.
    pub fn zero(self, range: Range<u64>) -> Self {
        self.sub_op(SubOp::Zero(extent(&range)))
    }

    /// Truncates or extends the object to `size` bytes.
    pub fn truncate(self, size: u64) -> Self {
        self.sub_op(SubOp::Truncate(size))
    }

    /// Removes the object. Fails with `NotFound` if it does not exist.
    pub fn remove(self) -> Self {
        self.sub_op(SubOp::Remove)
    }

    /// Sets an extended attribute.
    pub fn set_xattr(self, name: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Self {
        self.sub_op(SubOp::SetXattr { name: name.as_ref().to_vec(), value: value.into() })
    }

    /// Removes an extended attribute.
    pub fn remove_xattr(self, name: impl AsRef<[u8]>) -> Self {
        self.sub_op(SubOp::RemoveXattr(name.as_ref().to_vec()))
    }

    /// Removes all extended attributes.
    pub fn clear_xattrs(self) -> Self {
        self.sub_op(SubOp::ClearXattrs)
    }

    /// Sets a hint about the expected object size and write size.
    pub fn set_allocation_hint(self, hint: AllocationHint) -> Self {
        self.sub_op(SubOp::SetAllocationHint(hint))
    }

    /// Sets omap keys.
    pub fn omap_set(self, entries: BTreeMap<Vec<u8>, Bytes>) -> Self {
        self.sub_op(SubOp::OmapSet(entries))
    }

    /// Removes omap keys.
    pub fn omap_remove(self, keys: impl IntoIterator<Item = impl Into<Vec<u8>>>) -> Self {
        self.sub_op(SubOp::OmapRemoveKeys(keys.into_iter().map(Into::into).collect()))
    }

    /// Removes the omap keys from `begin` (inclusive) to `end` (exclusive).
    pub fn omap_remove_range(self, begin: impl Into<Vec<u8>>, end: impl Into<Vec<u8>>) -> Self {
        self.sub_op(SubOp::OmapRemoveRange(begin.into(), end.into()))
    }

    /// Sets the omap header.
    pub fn set_omap_header(self, header: impl Into<Bytes>) -> Self {
        self.sub_op(SubOp::OmapSetHeader(header.into()))
    }

    /// Removes all omap keys and the header.
    pub fn omap_clear(self) -> Self {
        self.sub_op(SubOp::OmapClear)
    }
}

/// An empty range where the end lies before the start.
pub(crate) fn extent(range: &Range<u64>) -> Extent {
    Extent { offset: range.start, length: range.end.saturating_sub(range.start) }
}
