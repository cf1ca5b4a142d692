//! Blocking calls on one object.

use std::ffi::c_int;

use client::SubOp;
use libc::{time_t, timespec};
use types::Extent;

use super::{
    entries::XattrIterator,
    ioctx::Io,
    step::{ChecksumType, Sink, Step},
};
use crate::pointers::{Buffer, Input, Out, Text};

export!(
    /// Writes at an offset, and creates the object if necessary. Returns 0 once the data is durable.
    fn rados_write(io: Io, object: Text, data: Input, length: usize, offset: u64) -> c_int {
        io.run(object, Step::write(data, length, offset)?)
    }

    /// Replaces the object's data.
    fn rados_write_full(io: Io, object: Text, data: Input, length: usize) -> c_int {
        io.run(object, Step::write_full(data, length)?)
    }

    /// Fills `length` bytes with a pattern. `length` must be a multiple of `data_length`.
    fn rados_writesame(io: Io, object: Text, data: Input, data_length: usize, length: usize, offset: u64) -> c_int {
        io.run(object, Step::write_same(data, data_length, length, offset)?)
    }

    /// Appends to the object.
    fn rados_append(io: Io, object: Text, data: Input, length: usize) -> c_int {
        io.run(object, Step::append(data, length)?)
    }

    /// Reads up to `length` bytes, and returns their number.
    fn rados_read(io: Io, object: Text, buffer: Buffer, length: usize, offset: u64) -> c_int {
        io.run(object, Step::read(buffer, length, offset, Out::NULL)?)
    }

    /// Computes a checksum of each chunk of a range. The result is a 32-bit count and the checksums. The seed and the
    /// result are little-endian.
    fn rados_checksum(
        io: Io,
        object: Text,
        kind: ChecksumType,
        seed: Input,
        seed_length: usize,
        length: usize,
        offset: u64,
        chunk_size: usize,
        result: Buffer,
        result_length: usize,
    ) -> c_int {
        let extent = Extent { offset, length: length as u64 };
        io.run(object, Step::checksum(kind, seed.slice(seed_length)?, extent, chunk_size, (result, result_length))?)
    }

    /// Removes the object.
    fn rados_remove(io: Io, object: Text) -> c_int {
        io.run(object, SubOp::Remove)
    }

    /// Truncates the object, or extends it with zeros.
    fn rados_trunc(io: Io, object: Text, size: u64) -> c_int {
        io.run(object, SubOp::Truncate(size))
    }

    /// Compares a range with `data`. If they differ, returns -4095 minus the index of the first byte that differs.
    fn rados_cmpext(io: Io, object: Text, data: Input, length: usize, offset: u64) -> c_int {
        io.run(object, Step::compare_extent(data, length, offset)?)
    }

    /// Returns the object's size and modification time. Either pointer may be NULL.
    fn rados_stat(io: Io, object: Text, size: Out<u64>, modified: Out<time_t>) -> c_int {
        io.run(object, Step::stat(size, modified, Out::NULL)?)
    }

    /// Returns the object's size, and its modification time to the millisecond.
    fn rados_stat2(io: Io, object: Text, size: Out<u64>, modified: Out<timespec>) -> c_int {
        io.run(object, Step::stat(size, Out::NULL, modified)?)
    }

    /// Copies an xattr and returns its length. Returns -ENODATA if it does not exist, and -ERANGE if it does not fit.
    fn rados_getxattr(io: Io, object: Text, name: Text, buffer: Buffer, length: usize) -> c_int {
        io.run(object, Step::get_xattr(name, buffer, length)?)
    }

    /// Returns an iterator over all xattrs. Release it with `rados_getxattrs_end`.
    fn rados_getxattrs(io: Io, object: Text, iterator: Out<XattrIterator>) -> c_int {
        io.run(object, Step::get_xattrs(iterator)?)
    }

    /// Sets an xattr.
    fn rados_setxattr(io: Io, object: Text, name: Text, value: Input, length: usize) -> c_int {
        io.run(object, Step::set_xattr(name, value, length)?)
    }

    /// Removes an xattr.
    fn rados_rmxattr(io: Io, object: Text, name: Text) -> c_int {
        io.run(object, Step::remove_xattr(name)?)
    }

    /// Calls an object class method, and returns the length of its output. Returns -ERANGE if the output does not fit.
    fn rados_exec(
        io: Io,
        object: Text,
        class_name: Text,
        method: Text,
        input: Input,
        input_length: usize,
        output: Buffer,
        output_length: usize,
    ) -> c_int {
        let sink = Sink::buffer(output, output_length, Out::NULL)?;
        io.run(object, Step::call(class_name, method, input, input_length)?.into_sink(sink))
    }

    /// Records the expected size of the object and of its writes, and creates the object if necessary.
    fn rados_set_alloc_hint(io: Io, object: Text, object_size: u64, write_size: u64) -> c_int {
        io.run(object, Step::allocation_hint(object_size, write_size, 0)?)
    }

    /// Records an allocation hint with `LIBRADOS_ALLOC_HINT_FLAG_*` flags.
    fn rados_set_alloc_hint2(io: Io, object: Text, object_size: u64, write_size: u64, flags: u32) -> c_int {
        io.run(object, Step::allocation_hint(object_size, write_size, flags)?)
    }
);
