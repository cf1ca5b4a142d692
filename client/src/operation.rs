//! An operation under construction: one atomic vector of steps on one object.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use types::{Extent, ObjectName, SnapshotId};
use wire::{AllocationHint, ChecksumKind, Comparison, OpFailure, OpFlags, OpSuccess, StepSet, SubOp};

use crate::{Object, object::about};

/// Steps that take effect together or not at all, in order; each has its own result.
///
/// [`Object::update`] begins one on its object, which [`run`](OpBuilder::run) carries out:
///
/// ```
/// # testing::run(async |pool| {
/// let page = pool.object("page");
/// page.update().create_exclusive().write_at(0, "hello").set_xattr("visits", "6").run().await?;
///
/// // Counts up only if nobody else did.
/// page.update().compare_xattr_equal("visits", "6").set_xattr("visits", "7").run().await?;
/// let failure = page.update().compare_xattr_equal("visits", "6").set_xattr("visits", "7").run().await.unwrap_err();
/// assert_eq!((failure.error.kind, failure.step), (client::ErrorKind::Exists, Some(0)));
/// # Ok(())
/// # });
/// ```
///
/// [`OpBuilder::new`] begins one that may be kept, cloned, and handed to [`Object::operate`] of several objects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[must_use = "an operation does nothing until it is run, or handed to `Object::operate`"]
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
    /// No steps yet, on no object in particular.
    pub fn new() -> Self {
        Self::default()
    }
}

impl OpBuilder<Object> {
    pub(crate) fn on(object: Object) -> Self {
        let OpBuilder { on: (), ops, flags, snapshot_context, timeout, may_fail, modified_ms } = OpBuilder::new();
        Self { on: object, ops, flags, snapshot_context, timeout, may_fail, modified_ms }
    }

    /// Carries it out. What each step answers is in [`OpSuccess::results`], in their order.
    pub async fn run(self) -> Result<OpSuccess, OpFailure> {
        let Self { on, ops, flags, snapshot_context, timeout, may_fail, modified_ms } = self;
        let outcome =
            on.operate(OpBuilder { on: (), ops, flags, snapshot_context, timeout, may_fail, modified_ms }).await;
        outcome.map_err(|failure| OpFailure { error: about(failure.error, on.name()), ..failure })
    }
}

impl<On> OpBuilder<On> {
    /// Any step, as the wire knows it.
    pub fn step(mut self, op: SubOp) -> Self {
        self.ops.push(op);
        self
    }

    /// Fails with `Full` at once instead of waiting for space.
    pub fn full_try(mut self) -> Self {
        self.flags = self.flags.with(OpFlags::FULL_TRY);
        self
    }

    /// The object says that it was modified at this time, in milliseconds since 1970, instead of now.
    pub fn modified_at(mut self, milliseconds: u64) -> Self {
        self.modified_ms = Some(milliseconds);
        self
    }

    /// Fails with `Retry` when there is no answer after so long, whatever the connection's [`Options`](crate::Options) say.
    /// A write may then have taken effect.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Preserves the snapshots of this context, whatever the pool's handle says. For pools of self-managed snapshots.
    pub fn snapshot_context(mut self, context: &crate::SnapshotContext) -> Self {
        self.snapshot_context = Some(Arc::new(context.to_wire()));
        self
    }

    /// Makes the object what it was at a snapshot; the first step that writes.
    pub fn rollback(self, snapshot: SnapshotId) -> Self {
        self.step(SubOp::Rollback(snapshot))
    }

    /// Reads bytes; what lies past the end is left out. Answers `Data`.
    pub fn read(self, range: Range<u64>) -> Self {
        self.step(SubOp::Read(extent(&range)))
    }

    /// Asks for size and time. Answers `Stat`.
    pub fn stat(self) -> Self {
        self.step(SubOp::Stat)
    }

    /// Asks for an attribute. Answers `Data`, or fails with `NotFound`.
    pub fn get_xattr(self, name: impl AsRef<[u8]>) -> Self {
        self.step(SubOp::GetXattr(name.as_ref().to_vec()))
    }

    /// Asks for all attributes. Answers `Xattrs`.
    pub fn get_xattrs(self) -> Self {
        self.step(SubOp::GetXattrs)
    }

    /// A page of omap entries: keys greater than `after` that begin with `prefix`, at most `keys_max`. Answers `Omap`.
    pub fn omap_get(self, after: impl Into<Vec<u8>>, prefix: impl Into<Vec<u8>>, keys_max: u32) -> Self {
        self.step(SubOp::OmapGet { after: after.into(), prefix: prefix.into(), keys_max })
    }

    /// The keys alone of a page of the omap.
    pub fn omap_get_names(self, after: impl Into<Vec<u8>>, prefix: impl Into<Vec<u8>>, keys_max: u32) -> Self {
        self.step(SubOp::OmapGetNames { after: after.into(), prefix: prefix.into(), keys_max })
    }

    /// Asks for the omap header. Answers `Data`.
    pub fn omap_get_header(self) -> Self {
        self.step(SubOp::OmapGetHeader)
    }

    /// Asks for omap entries by key. Answers `Omap` with those that exist.
    pub fn omap_get_keys(self, keys: impl IntoIterator<Item = impl Into<Vec<u8>>>) -> Self {
        self.step(SubOp::OmapGetKeys(keys.into_iter().map(Into::into).collect()))
    }

    /// The parts of a range that hold data, with their bytes. Answers `Sparse`.
    pub fn sparse_read(self, range: Range<u64>) -> Self {
        self.step(SubOp::SparseRead(extent(&range)))
    }

    /// The parts of a range that hold data. Answers `Extents`.
    pub fn map_extents(self, range: Range<u64>) -> Self {
        self.step(SubOp::MapExtents(extent(&range)))
    }

    /// A checksum of each chunk of a range within the object. Answers `Data`: the sums, little-endian, one after the
    /// other. An empty range is all from its start on, a `chunk` of zero one chunk of everything.
    pub fn checksum(self, kind: ChecksumKind, seed: u64, range: Range<u64>, chunk: u32) -> Self {
        self.step(SubOp::Checksum { kind, seed, extent: extent(&range), chunk })
    }

    /// Runs a method of an object class. Answers `Data`. The steps before it are seen by the method, its effects by
    /// the steps behind it, and all of it takes effect together or not at all.
    pub fn call(self, class: impl Into<String>, method: impl Into<String>, input: impl Into<Bytes>) -> Self {
        self.step(SubOp::Call { class: class.into(), method: method.into(), input: input.into() })
    }

    /// Omap entries from `begin` (inclusive) to `end` (exclusive; empty is no end). Answers `Omap`.
    pub fn omap_get_range(self, begin: impl Into<Vec<u8>>, end: impl Into<Vec<u8>>, keys_max: u32) -> Self {
        self.step(SubOp::OmapGetRange { begin: begin.into(), end: end.into(), keys_max })
    }

    /// The step before this may fail: then it changes nothing, its result is `Failed`, and the operation goes on. No class
    /// can be called behind such a step.
    ///
    /// ```
    /// # testing::run(async |pool| {
    /// // Reads a note that may not be there, and writes another one in any case.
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

    /// Makes the object a copy of another one of its pool, as that is now: bytes, attributes and omap, at most the payload
    /// limit. The cluster copies by itself; no byte passes the client.
    pub fn copy_from(self, source: ObjectName) -> Self {
        self.step(SubOp::CopyFrom { source, snapshot: SnapshotId::HEAD, version: None })
    }

    /// The same, but only if the source has this user version; else the step fails with `Exists`.
    pub fn copy_from_version(self, source: ObjectName, version: u64) -> Self {
        self.step(SubOp::CopyFrom { source, snapshot: SnapshotId::HEAD, version: Some(version) })
    }

    /// The same of what the source was at a snapshot.
    pub fn copy_from_snapshot(self, source: ObjectName, snapshot: SnapshotId) -> Self {
        self.step(SubOp::CopyFrom { source, snapshot, version: None })
    }

    /// Goes on only if the object exists.
    pub fn assert_exists(self) -> Self {
        self.step(SubOp::AssertExists)
    }

    /// Goes on only if the object's user version is this.
    pub fn assert_version(self, version: u64) -> Self {
        self.step(SubOp::AssertVersion(version))
    }

    /// Goes on only if these bytes stand there.
    pub fn compare_extent(self, offset: u64, data: impl Into<Bytes>) -> Self {
        self.step(SubOp::CompareExtent { offset, data: data.into() })
    }

    /// Goes on only if `attribute <comparison> value`; an absent attribute compares as empty.
    pub fn compare_xattr(self, name: impl AsRef<[u8]>, comparison: Comparison, value: impl Into<Bytes>) -> Self {
        self.step(SubOp::CompareXattr { name: name.as_ref().to_vec(), comparison, value: value.into() })
    }

    /// Goes on only if the attribute is this; an absent attribute is empty.
    pub fn compare_xattr_equal(self, name: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Self {
        self.compare_xattr(name, Comparison::Equal, value)
    }

    /// Goes on only if `omap value <comparison> value`; an absent key compares as empty.
    pub fn compare_omap(self, key: impl Into<Vec<u8>>, comparison: Comparison, value: impl Into<Bytes>) -> Self {
        self.step(SubOp::CompareOmap { key: key.into(), comparison, value: value.into() })
    }

    /// Goes on only if `attribute as a decimal number <comparison> value`; an absent attribute is zero.
    pub fn compare_xattr_number(self, name: impl AsRef<[u8]>, comparison: Comparison, value: u64) -> Self {
        self.step(SubOp::CompareXattrNumber { name: name.as_ref().to_vec(), comparison, value })
    }

    /// Makes the object exist.
    pub fn create(self) -> Self {
        self.step(SubOp::Create { exclusive: false })
    }

    /// Makes the object, or fails with `Exists`.
    pub fn create_exclusive(self) -> Self {
        self.step(SubOp::Create { exclusive: true })
    }

    /// Replaces bytes; a gap reads as zeroes.
    pub fn write_at(self, offset: u64, data: impl Into<Bytes>) -> Self {
        self.step(SubOp::Write { offset, data: data.into() })
    }

    /// Fills a range with repeats of some bytes; its length must be a multiple of theirs.
    pub fn write_same(self, range: Range<u64>, data: impl Into<Bytes>) -> Self {
        self.step(SubOp::WriteSame { extent: extent(&range), data: data.into() })
    }

    /// Replaces all bytes.
    pub fn write_full(self, data: impl Into<Bytes>) -> Self {
        self.step(SubOp::WriteFull(data.into()))
    }

    /// Adds bytes behind the end.
    pub fn append(self, data: impl Into<Bytes>) -> Self {
        self.step(SubOp::Append(data.into()))
    }

    /// Makes a range read as zeroes.
    pub fn zero(self, range: Range<u64>) -> Self {
        self.step(SubOp::Zero(extent(&range)))
    }

    /// Cuts or grows the object.
    pub fn truncate(self, size: u64) -> Self {
        self.step(SubOp::Truncate(size))
    }

    /// Removes the object, or fails with `NotFound`.
    pub fn remove(self) -> Self {
        self.step(SubOp::Remove)
    }

    /// Sets an attribute.
    pub fn set_xattr(self, name: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Self {
        self.step(SubOp::SetXattr { name: name.as_ref().to_vec(), value: value.into() })
    }

    /// Removes an attribute.
    pub fn remove_xattr(self, name: impl AsRef<[u8]>) -> Self {
        self.step(SubOp::RemoveXattr(name.as_ref().to_vec()))
    }

    /// Removes all attributes.
    pub fn clear_xattrs(self) -> Self {
        self.step(SubOp::ClearXattrs)
    }

    /// Says how the object is going to be used.
    pub fn set_allocation_hint(self, hint: AllocationHint) -> Self {
        self.step(SubOp::SetAllocationHint(hint))
    }

    /// Sets omap keys.
    pub fn omap_set(self, entries: BTreeMap<Vec<u8>, Bytes>) -> Self {
        self.step(SubOp::OmapSet(entries))
    }

    /// Removes omap keys.
    pub fn omap_remove(self, keys: impl IntoIterator<Item = impl Into<Vec<u8>>>) -> Self {
        self.step(SubOp::OmapRemoveKeys(keys.into_iter().map(Into::into).collect()))
    }

    /// Removes the omap keys from `begin` (inclusive) to `end` (exclusive).
    pub fn omap_remove_range(self, begin: impl Into<Vec<u8>>, end: impl Into<Vec<u8>>) -> Self {
        self.step(SubOp::OmapRemoveRange(begin.into(), end.into()))
    }

    /// Sets the omap header.
    pub fn set_omap_header(self, header: impl Into<Bytes>) -> Self {
        self.step(SubOp::OmapSetHeader(header.into()))
    }

    /// Removes all omap keys and the header.
    pub fn omap_clear(self) -> Self {
        self.step(SubOp::OmapClear)
    }
}

/// An empty range where the end lies before the start.
pub(crate) fn extent(range: &Range<u64>) -> Extent {
    Extent { offset: range.start, length: range.end.saturating_sub(range.start) }
}
