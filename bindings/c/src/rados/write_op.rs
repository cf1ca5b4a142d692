//! Atomic write operations.

use std::ffi::c_int;

use client::SubOp;
use libc::{time_t, timespec};
use types::Extent;

use super::{
    aio::Aio,
    ioctx::Io,
    operation::{Compound, Operation},
    step::{Step, strings},
};
use crate::{
    errno::{Errno, Result, fit},
    pointers::{Array, Handle, Input, Out, Text},
};

/// `rados_write_op_t`.
pub(crate) type WriteOp = Handle<Compound>;

fn operation(op: WriteOp, modified: Option<timespec>, flags: c_int) -> Result<Operation> {
    let mut operation = op.operation(flags)?;
    if let Some(time) = modified {
        let (seconds, nanoseconds): (u64, u64) = (fit(time.tv_sec)?, fit(time.tv_nsec)?);
        let milliseconds = seconds.checked_mul(1000).and_then(|whole| whole.checked_add(nanoseconds / 1_000_000));
        operation.modified_ms = Some(milliseconds.ok_or(Errno::INVALID)?);
    }
    Ok(operation)
}

fn whole_seconds(time: Out<time_t>) -> Option<timespec> {
    time.get().map(|tv_sec| timespec { tv_sec, tv_nsec: 0 })
}

fn omap_set(keys: Vec<Vec<u8>>, values: Vec<Vec<u8>>) -> Result<Step> {
    Ok(SubOp::OmapSet(keys.into_iter().zip(values.into_iter().map(Into::into)).collect()).into())
}

export!(
    /// Creates an empty write operation. Its steps take effect together or not at all. A step with an invalid argument
    /// makes the whole operation fail when it is run.
    fn rados_create_write_op() -> WriteOp {
        Compound::create()
    }

    /// Releases a write operation. A run that is in flight continues.
    fn rados_release_write_op(op: WriteOp) {
        op.release().map(drop)
    }

    /// Sets `LIBRADOS_OP_FLAG_*` flags on the last step.
    fn rados_write_op_set_flags(op: WriteOp, flags: c_int) {
        op.set_flags(flags)
    }

    /// Fails the operation with -ENOENT unless the object exists.
    fn rados_write_op_assert_exists(op: WriteOp) {
        op.add(|| Ok(SubOp::AssertExists.into()))
    }

    /// Fails the operation with -ERANGE if the object's version is higher, or with -EOVERFLOW if it is lower.
    fn rados_write_op_assert_version(op: WriteOp, version: u64) {
        op.add(|| Ok(SubOp::AssertVersion(version).into()))
    }

    /// Fails the operation like `rados_cmpext` unless a range equals `data`.
    fn rados_write_op_cmpext(op: WriteOp, data: Input, length: usize, offset: u64, status: Out<c_int>) {
        op.add(|| Ok(Step::compare_extent(data, length, offset)?.reporting(status)))
    }

    /// Fails the operation with -ECANCELED unless `value COMPARISON xattr` holds.
    fn rados_write_op_cmpxattr(op: WriteOp, name: Text, comparison: u8, value: Input, length: usize) {
        op.add(|| Step::compare_xattr(name, comparison, value, length))
    }

    /// Fails the operation with -ECANCELED unless `omap value COMPARISON value` holds.
    fn rados_write_op_omap_cmp(
        op: WriteOp,
        key: Text,
        comparison: u8,
        value: Input,
        length: usize,
        status: Out<c_int>,
    ) {
        op.add(|| Ok(Step::compare_omap(key.bytes()?, comparison, value, length)?.reporting(status)))
    }

    /// Compares an omap value whose key may contain NUL bytes.
    fn rados_write_op_omap_cmp2(
        op: WriteOp,
        key: Input,
        comparison: u8,
        value: Input,
        key_length: usize,
        value_length: usize,
        status: Out<c_int>,
    ) {
        op.add(|| Ok(Step::compare_omap(key.slice(key_length)?, comparison, value, value_length)?.reporting(status)))
    }

    /// Sets an xattr.
    fn rados_write_op_setxattr(op: WriteOp, name: Text, value: Input, length: usize) {
        op.add(|| Step::set_xattr(name, value, length))
    }

    /// Removes an xattr.
    fn rados_write_op_rmxattr(op: WriteOp, name: Text) {
        op.add(|| Step::remove_xattr(name))
    }

    /// Creates the object. With `LIBRADOS_CREATE_EXCLUSIVE`, fails the operation with -EEXIST if the object exists.
    fn rados_write_op_create(op: WriteOp, exclusive: c_int, _category: Text) {
        op.add(|| Ok(SubOp::Create { exclusive: exclusive != 0 }.into()))
    }

    /// Writes at an offset.
    fn rados_write_op_write(op: WriteOp, data: Input, length: usize, offset: u64) {
        op.add(|| Step::write(data, length, offset))
    }

    /// Replaces the object's data.
    fn rados_write_op_write_full(op: WriteOp, data: Input, length: usize) {
        op.add(|| Step::write_full(data, length))
    }

    /// Fills `length` bytes with a pattern.
    fn rados_write_op_writesame(op: WriteOp, data: Input, data_length: usize, length: usize, offset: u64) {
        op.add(|| Step::write_same(data, data_length, length, offset))
    }

    /// Appends to the object.
    fn rados_write_op_append(op: WriteOp, data: Input, length: usize) {
        op.add(|| Step::append(data, length))
    }

    /// Removes the object.
    fn rados_write_op_remove(op: WriteOp) {
        op.add(|| Ok(SubOp::Remove.into()))
    }

    /// Truncates the object, or extends it with zeros.
    fn rados_write_op_truncate(op: WriteOp, size: u64) {
        op.add(|| Ok(SubOp::Truncate(size).into()))
    }

    /// Zeroes a range.
    fn rados_write_op_zero(op: WriteOp, offset: u64, length: u64) {
        op.add(|| Ok(SubOp::Zero(Extent { offset, length }).into()))
    }

    /// Calls an object class method, and discards its output.
    fn rados_write_op_exec(
        op: WriteOp,
        class_name: Text,
        method: Text,
        input: Input,
        length: usize,
        status: Out<c_int>,
    ) {
        op.add(|| Ok(Step::call(class_name, method, input, length)?.reporting(status)))
    }

    /// Sets omap entries with NUL-terminated keys.
    fn rados_write_op_omap_set(
        op: WriteOp,
        keys: Array<Text>,
        values: Array<Input>,
        lengths: Array<usize>,
        count: usize,
    ) {
        op.add(|| omap_set(strings(keys, None, count)?, strings(values, Some(lengths), count)?))
    }

    /// Sets omap entries whose keys may contain NUL bytes.
    fn rados_write_op_omap_set2(
        op: WriteOp,
        keys: Array<Input>,
        values: Array<Input>,
        key_lengths: Array<usize>,
        value_lengths: Array<usize>,
        count: usize,
    ) {
        op.add(|| omap_set(strings(keys, Some(key_lengths), count)?, strings(values, Some(value_lengths), count)?))
    }

    /// Removes omap entries by NUL-terminated keys.
    fn rados_write_op_omap_rm_keys(op: WriteOp, keys: Array<Text>, count: usize) {
        op.add(|| Ok(SubOp::OmapRemoveKeys(strings(keys, None, count)?).into()))
    }

    /// Removes omap entries by keys that may contain NUL bytes.
    fn rados_write_op_omap_rm_keys2(op: WriteOp, keys: Array<Input>, lengths: Array<usize>, count: usize) {
        op.add(|| Ok(SubOp::OmapRemoveKeys(strings(keys, Some(lengths), count)?).into()))
    }

    /// Removes the omap entries from `begin` (inclusive) to `end` (exclusive).
    fn rados_write_op_omap_rm_range2(op: WriteOp, begin: Input, begin_length: usize, end: Input, end_length: usize) {
        op.add(|| Ok(SubOp::OmapRemoveRange(begin.slice(begin_length)?.into(), end.slice(end_length)?.into()).into()))
    }

    /// Removes all omap entries and the omap header.
    fn rados_write_op_omap_clear(op: WriteOp) {
        op.add(|| Ok(SubOp::OmapClear.into()))
    }

    /// Records the expected size of the object and of its writes.
    fn rados_write_op_set_alloc_hint(op: WriteOp, object_size: u64, write_size: u64) {
        op.add(|| Step::allocation_hint(object_size, write_size, 0))
    }

    /// Records an allocation hint with `LIBRADOS_ALLOC_HINT_FLAG_*` flags.
    fn rados_write_op_set_alloc_hint2(op: WriteOp, object_size: u64, write_size: u64, flags: u32) {
        op.add(|| Step::allocation_hint(object_size, write_size, flags))
    }

    /// Runs the operation. `modified` is the modification time to record, or NULL for the current time.
    fn rados_write_op_operate(op: WriteOp, io: Io, object: Text, modified: Out<time_t>, flags: c_int) -> c_int {
        io.run(object, operation(op, whole_seconds(modified), flags)?)
    }

    /// Runs the operation, and records the modification time to the millisecond.
    fn rados_write_op_operate2(op: WriteOp, io: Io, object: Text, modified: Out<timespec>, flags: c_int) -> c_int {
        io.run(object, operation(op, modified.get(), flags)?)
    }

    /// Starts `rados_write_op_operate`.
    fn rados_aio_write_op_operate(
        op: WriteOp,
        io: Io,
        completion: Aio,
        object: Text,
        modified: Out<time_t>,
        flags: c_int,
    ) -> c_int {
        io.start(object, completion, operation(op, whole_seconds(modified), flags)?)
    }

    /// Starts `rados_write_op_operate2`.
    fn rados_aio_write_op_operate2(
        op: WriteOp,
        io: Io,
        completion: Aio,
        object: Text,
        modified: Out<timespec>,
        flags: c_int,
    ) -> c_int {
        io.start(object, completion, operation(op, modified.get(), flags)?)
    }
);
