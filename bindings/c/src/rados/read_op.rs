//! Atomic read operations.

use std::ffi::c_int;

use client::SubOp;
use libc::{time_t, timespec};
use types::{Extent, limits};

use super::{
    aio::Aio,
    entries::{OmapIterator, XattrIterator},
    ioctx::Io,
    operation::Compound,
    step::{ChecksumType, Sink, Step, strings},
};
use crate::{
    errno::{Result, fit},
    pointers::{Array, Buffer, Handle, Input, Out, Text},
};

/// `rados_read_op_t`.
pub(crate) type ReadOp = Handle<Compound>;

/// Adds a step that fills an iterator. The caller gets the iterator even if the step's arguments are invalid.
fn add_iterating(
    op: ReadOp,
    (iterator, more, status): (Out<OmapIterator>, Out<u8>, Out<c_int>),
    build: impl FnOnce() -> Result<SubOp>,
) -> Result<()> {
    op.add(|| {
        let sink = Sink::entries(iterator, more)?;
        Ok(Step::from(build()?).into_sink(sink).reporting(status))
    })
}

fn page_size(count_max: u64) -> Result<u32> {
    fit(count_max.min(limits::PAGE_KEYS_MAX as u64))
}

fn omap_page(after: Text, prefix: Text, count_max: u64) -> Result<SubOp> {
    let (after, prefix) = (after.bytes_or_empty().to_vec(), prefix.bytes_or_empty().to_vec());
    Ok(SubOp::OmapGet { after, prefix, keys_max: page_size(count_max)? })
}

fn omap_keys(after: Text, count_max: u64) -> Result<SubOp> {
    Ok(SubOp::OmapGetNames {
        after: after.bytes_or_empty().to_vec(),
        prefix: Vec::new(),
        keys_max: page_size(count_max)?,
    })
}

export!(
    /// Creates an empty read operation. All its steps see the same state of the object. A step's `status` argument
    /// receives 0 or a negative errno value, and may be NULL.
    fn rados_create_read_op() -> ReadOp {
        Compound::create()
    }

    /// Releases a read operation. A run that is in flight continues.
    fn rados_release_read_op(op: ReadOp) {
        op.release().map(drop)
    }

    /// Sets `LIBRADOS_OP_FLAG_*` flags on the last step.
    fn rados_read_op_set_flags(op: ReadOp, flags: c_int) {
        op.set_flags(flags)
    }

    /// Fails the operation with -ENOENT unless the object exists.
    fn rados_read_op_assert_exists(op: ReadOp) {
        op.add(|| Ok(SubOp::AssertExists.into()))
    }

    /// Fails the operation with -ERANGE if the object's version is higher, or with -EOVERFLOW if it is lower.
    fn rados_read_op_assert_version(op: ReadOp, version: u64) {
        op.add(|| Ok(SubOp::AssertVersion(version).into()))
    }

    /// Fails the operation like `rados_cmpext` unless a range equals `data`.
    fn rados_read_op_cmpext(op: ReadOp, data: Input, length: usize, offset: u64, status: Out<c_int>) {
        op.add(|| Ok(Step::compare_extent(data, length, offset)?.reporting(status)))
    }

    /// Fails the operation with -ECANCELED unless `value COMPARISON xattr` holds. As the last step, it makes a
    /// successful operation return 1.
    fn rados_read_op_cmpxattr(op: ReadOp, name: Text, comparison: u8, value: Input, length: usize) {
        op.add(|| Step::compare_xattr(name, comparison, value, length))
    }

    /// Fails the operation with -ECANCELED unless `omap value COMPARISON value` holds.
    fn rados_read_op_omap_cmp(op: ReadOp, key: Text, comparison: u8, value: Input, length: usize, status: Out<c_int>) {
        op.add(|| Ok(Step::compare_omap(key.bytes()?, comparison, value, length)?.reporting(status)))
    }

    /// Compares an omap value whose key may contain NUL bytes.
    fn rados_read_op_omap_cmp2(
        op: ReadOp,
        key: Input,
        comparison: u8,
        value: Input,
        key_length: usize,
        value_length: usize,
        status: Out<c_int>,
    ) {
        op.add(|| Ok(Step::compare_omap(key.slice(key_length)?, comparison, value, value_length)?.reporting(status)))
    }

    /// Reads all xattrs. Release the iterator with `rados_getxattrs_end`, even if the operation fails.
    fn rados_read_op_getxattrs(op: ReadOp, iterator: Out<XattrIterator>, status: Out<c_int>) {
        add_iterating(op, (iterator, Out::NULL, status), || Ok(SubOp::GetXattrs))
    }

    /// Reads the object's size and modification time.
    fn rados_read_op_stat(op: ReadOp, size: Out<u64>, modified: Out<time_t>, status: Out<c_int>) {
        op.add(|| Ok(Step::stat(size, modified, Out::NULL)?.reporting(status)))
    }

    /// Reads the object's size, and its modification time to the millisecond.
    fn rados_read_op_stat2(op: ReadOp, size: Out<u64>, modified: Out<timespec>, status: Out<c_int>) {
        op.add(|| Ok(Step::stat(size, Out::NULL, modified)?.reporting(status)))
    }

    /// Reads up to `length` bytes.
    fn rados_read_op_read(
        op: ReadOp,
        offset: u64,
        length: usize,
        buffer: Buffer,
        used: Out<usize>,
        status: Out<c_int>,
    ) {
        op.add(|| Ok(Step::read(buffer, length, offset, used)?.reporting(status)))
    }

    /// Computes checksums like `rados_checksum`.
    fn rados_read_op_checksum(
        op: ReadOp,
        kind: ChecksumType,
        seed: Input,
        seed_length: usize,
        offset: u64,
        length: usize,
        chunk_size: usize,
        result: Buffer,
        result_length: usize,
        status: Out<c_int>,
    ) {
        let (extent, result) = (Extent { offset, length: length as u64 }, (result, result_length));
        op.add(|| Ok(Step::checksum(kind, seed.slice(seed_length)?, extent, chunk_size, result)?.reporting(status)))
    }

    /// Calls an object class method. Free the output with `rados_buffer_free`.
    fn rados_read_op_exec(
        op: ReadOp,
        class_name: Text,
        method: Text,
        input: Input,
        input_length: usize,
        output: Out<Buffer>,
        output_length: Out<usize>,
        status: Out<c_int>,
    ) {
        let sink = Sink::Allocated { buffer: output, used: output_length };
        op.add(|| Ok(Step::call(class_name, method, input, input_length)?.into_sink(sink).reporting(status)))
    }

    /// Calls an object class method with the caller's buffer. The status is -ERANGE if the output does not fit.
    fn rados_read_op_exec_user_buf(
        op: ReadOp,
        class_name: Text,
        method: Text,
        input: Input,
        input_length: usize,
        output: Buffer,
        output_length: usize,
        used: Out<usize>,
        status: Out<c_int>,
    ) {
        op.add(|| {
            let sink = Sink::buffer(output, output_length, used)?;
            Ok(Step::call(class_name, method, input, input_length)?.into_sink(sink).reporting(status))
        })
    }

    /// Reads up to `count_max` omap entries (at most 1,000) whose keys start with `prefix` and sort after `after`.
    /// `more` tells whether entries remain. Release the iterator with `rados_omap_get_end`, even after a failure.
    fn rados_read_op_omap_get_vals2(
        op: ReadOp,
        after: Text,
        prefix: Text,
        count_max: u64,
        iterator: Out<OmapIterator>,
        more: Out<u8>,
        status: Out<c_int>,
    ) {
        add_iterating(op, (iterator, more, status), || omap_page(after, prefix, count_max))
    }

    /// An older form of `rados_read_op_omap_get_vals2`, which does not tell whether entries remain.
    fn rados_read_op_omap_get_vals(
        op: ReadOp,
        after: Text,
        prefix: Text,
        count_max: u64,
        iterator: Out<OmapIterator>,
        status: Out<c_int>,
    ) {
        add_iterating(op, (iterator, Out::NULL, status), || omap_page(after, prefix, count_max))
    }

    /// Lists up to `count_max` omap keys (at most 1,000) that sort after `after`, without their values.
    fn rados_read_op_omap_get_keys2(
        op: ReadOp,
        after: Text,
        count_max: u64,
        iterator: Out<OmapIterator>,
        more: Out<u8>,
        status: Out<c_int>,
    ) {
        add_iterating(op, (iterator, more, status), || omap_keys(after, count_max))
    }

    /// An older form of `rados_read_op_omap_get_keys2`, which does not tell whether keys remain.
    fn rados_read_op_omap_get_keys(
        op: ReadOp,
        after: Text,
        count_max: u64,
        iterator: Out<OmapIterator>,
        status: Out<c_int>,
    ) {
        add_iterating(op, (iterator, Out::NULL, status), || omap_keys(after, count_max))
    }

    /// Reads omap entries by NUL-terminated keys. The status is -E2BIG if the values exceed the size of one reply.
    fn rados_read_op_omap_get_vals_by_keys(
        op: ReadOp,
        keys: Array<Text>,
        count: usize,
        iterator: Out<OmapIterator>,
        status: Out<c_int>,
    ) {
        add_iterating(op, (iterator, Out::NULL, status), || Ok(SubOp::OmapGetKeys(strings(keys, None, count)?)))
    }

    /// Reads omap entries by keys that may contain NUL bytes.
    fn rados_read_op_omap_get_vals_by_keys2(
        op: ReadOp,
        keys: Array<Input>,
        count: usize,
        lengths: Array<usize>,
        iterator: Out<OmapIterator>,
        status: Out<c_int>,
    ) {
        add_iterating(op, (iterator, Out::NULL, status), || {
            Ok(SubOp::OmapGetKeys(strings(keys, Some(lengths), count)?))
        })
    }

    /// Runs the operation.
    fn rados_read_op_operate(op: ReadOp, io: Io, object: Text, flags: c_int) -> c_int {
        io.run(object, op.operation(flags)?)
    }

    /// Starts `rados_read_op_operate`.
    fn rados_aio_read_op_operate(op: ReadOp, io: Io, completion: Aio, object: Text, flags: c_int) -> c_int {
        io.start(object, completion, op.operation(flags)?)
    }
);
