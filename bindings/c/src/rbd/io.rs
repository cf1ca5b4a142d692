//! Blocking I/O, and the iteration over an image's data and changes.

use std::ffi::c_int;

use block::DiffOptions;

use super::{
    open::Rbd,
    request::{Buffers, Request, clip, errno},
};
use crate::{
    errno::{Errno, Result, fit},
    pointers::{Buffer, Input, Opaque, Out, Text},
};

/// `rbd_read_callback_t`.
type ReadCallback = Option<extern "C" fn(u64, usize, Input, Opaque) -> c_int>;
/// `rbd_diff_callback_t`.
type DiffCallback = Option<extern "C" fn(u64, usize, c_int, Opaque) -> c_int>;

/// `RBD_DIFF_ITERATE_FLAG_INCLUDE_PARENT`.
const INCLUDE_PARENT: u32 = 1;
/// `RBD_DIFF_ITERATE_FLAG_WHOLE_OBJECT`.
const WHOLE_OBJECT: u32 = 2;

/// A callback stops an iteration with a negative value, which the function returns.
fn proceed(verdict: c_int) -> Result<()> {
    if verdict < 0 { Err(Errno(verdict.saturating_neg())) } else { Ok(()) }
}

fn read_iterate(image: Rbd, offset: u64, length: u64, callback: ReadCallback, argument: Opaque) -> Result<u64> {
    let (image, callback) = (image.settled()?, callback.ok_or(Errno::INVALID)?);
    let selected = image.selected();
    let (length, object_size, mut done) = (clip(&selected, offset, length)?, selected.object_size(), 0);
    while done < length {
        let part = (length - done).min(object_size - (offset + done) % object_size);
        let data = image.connection.block_on(selected.read(offset + done, fit(part)?))?.map_err(errno)?;
        let is_zero = block::nonzero_runs(&data, data.len()).is_empty();
        proceed(callback(done, data.len(), if is_zero { Input::NULL } else { Input::lend(&data) }, argument))?;
        done += part;
    }
    Ok(length)
}

fn diff_iterate(
    image: Rbd,
    (options, base): (&DiffOptions, Option<u64>),
    offset: u64,
    length: u64,
    callback: DiffCallback,
    argument: Opaque,
) -> Result<c_int> {
    let (image, callback) = (image.settled()?, callback.ok_or(Errno::INVALID)?);
    let selected = image.selected();
    let (range, object_size) = (offset..offset + clip(&selected, offset, length)?, selected.object_size());
    let diff = async { selected.diff_since(range, base.or(selected.diff_base(options).await?), options).await };
    for extent in image.connection.run(diff)? {
        // Programs size their buffers on the assumption that an extent lies within one object.
        let (mut start, end) = (extent.offset, extent.offset + extent.length);
        while start < end {
            let part = (end - start).min(object_size - start % object_size);
            proceed(callback(start, fit(part)?, extent.exists.into(), argument))?;
            start += part;
        }
    }
    Ok(0)
}

fn flush(image: Rbd) -> Result<c_int> {
    image.change(async |image| {
        image.connection.executor.flush(image.number).await;
        image.live.flush().await
    })
}

fn since(snapshot: Text) -> Result<DiffOptions> {
    Ok(DiffOptions { from_snapshot: snapshot.optional_text()?.map(str::to_owned), ..DiffOptions::default() })
}

export!(
    /// Reads up to 1 GiB, and returns the number of bytes. Like every request, the read is cut off at the end of the
    /// image, and returns -EINVAL if it begins there or later.
    fn rbd_read(image: Rbd, offset: u64, length: usize, buffer: Buffer) -> isize {
        image.execute(Request::read(offset, Buffers::one(buffer, length)?))
    }

    /// `rbd_read` with hints, which are ignored.
    fn rbd_read2(image: Rbd, offset: u64, length: usize, buffer: Buffer, _hints: c_int) -> isize {
        image.execute(Request::read(offset, Buffers::one(buffer, length)?))
    }

    /// Writes up to 1 GiB, and returns the number of bytes. Without `rbd_cache`, the data is then durable.
    fn rbd_write(image: Rbd, offset: u64, length: usize, data: Input) -> isize {
        image.execute(Request::write(offset, &Buffers::one(data, length)?, 0)?)
    }

    /// `rbd_write` with hints. `LIBRADOS_OP_FLAG_FADVISE_FUA` bypasses the cache, and the others are ignored.
    fn rbd_write2(image: Rbd, offset: u64, length: usize, data: Input, hints: c_int) -> isize {
        image.execute(Request::write(offset, &Buffers::one(data, length)?, hints)?)
    }

    /// Frees up to INT_MAX bytes, which then read as zeroes, and returns their number.
    fn rbd_discard(image: Rbd, offset: u64, length: u64) -> c_int {
        fit::<c_int>(length)?;
        image.execute(Request::discard(offset, length))
    }

    /// Fills a range with a pattern whose length divides the range's, and returns the number of bytes.
    fn rbd_writesame(
        image: Rbd,
        offset: u64,
        length: usize,
        pattern: Input,
        pattern_length: usize,
        _hints: c_int,
    ) -> isize {
        image.execute(Request::write_same(image, offset, length, pattern, pattern_length)?)
    }

    /// Zeroes a range, and returns the number of bytes. The range is freed unless `flags` asks for thick provisioning.
    fn rbd_write_zeroes(image: Rbd, offset: u64, length: usize, flags: c_int, _hints: c_int) -> isize {
        image.execute(Request::write_zeroes(offset, length, flags)?)
    }

    /// Atomically writes `data` if the range holds `expected`, and returns the number of bytes. Otherwise returns
    /// -EILSEQ and sets `mismatch` to the image offset of the first difference. The range must lie within one object.
    fn rbd_compare_and_write(
        image: Rbd,
        offset: u64,
        length: usize,
        expected: Input,
        data: Input,
        mismatch: Out<u64>,
        _hints: c_int,
    ) -> isize {
        let (expected, data) = (Buffers::one(expected, length)?, Buffers::one(data, length)?);
        image.execute(Request::compare_and_write(offset, &expected, &data, mismatch)?)
    }

    /// Waits for the requests in flight, which have their own results, and makes cached writes durable.
    fn rbd_flush(image: Rbd) -> c_int {
        flush(image)
    }

    /// The same as `rbd_flush`, because the library caches no reads.
    fn rbd_invalidate_cache(image: Rbd) -> c_int {
        flush(image)
    }

    /// Passes a range to `callback` in parts, with offsets from the start of the range, and returns its length. The data
    /// is NULL for a part that holds only zeroes.
    fn rbd_read_iterate(image: Rbd, offset: u64, length: usize, callback: ReadCallback, argument: Opaque) -> i64 {
        fit(read_iterate(image, offset, length as u64, callback, argument)?)
    }

    /// `rbd_read_iterate` with a 64-bit length. Returns 0.
    fn rbd_read_iterate2(image: Rbd, offset: u64, length: u64, callback: ReadCallback, argument: Opaque) -> c_int {
        read_iterate(image, offset, length, callback, argument).map(|_| 0)
    }

    /// Passes `callback` the extents that changed since the snapshot `from`, or the allocated extents if that is NULL.
    /// A negative result from the callback ends the iteration and is returned.
    fn rbd_diff_iterate(
        image: Rbd,
        from: Text,
        offset: u64,
        length: u64,
        callback: DiffCallback,
        argument: Opaque,
    ) -> c_int {
        diff_iterate(image, (&since(from)?, None), offset, length, callback, argument)
    }

    /// `rbd_diff_iterate` that can leave out a clone's inherited data, or report whole objects, which is much faster.
    fn rbd_diff_iterate2(
        image: Rbd,
        from: Text,
        offset: u64,
        length: u64,
        include_parent: u8,
        whole_object: u8,
        callback: DiffCallback,
        argument: Opaque,
    ) -> c_int {
        let (include_parent, whole_object) = (include_parent != 0, whole_object != 0);
        let options = DiffOptions { include_parent, whole_object, ..since(from)? };
        diff_iterate(image, (&options, None), offset, length, callback, argument)
    }

    /// `rbd_diff_iterate2` with the snapshot's ID, or 0 for none, and `RBD_DIFF_ITERATE_FLAG_*` flags.
    fn rbd_diff_iterate3(
        image: Rbd,
        from: u64,
        offset: u64,
        length: u64,
        flags: u32,
        callback: DiffCallback,
        argument: Opaque,
    ) -> c_int {
        if flags & !(INCLUDE_PARENT | WHOLE_OBJECT) != 0 {
            return Err(Errno::INVALID);
        }
        let (include_parent, whole_object) = (flags & INCLUDE_PARENT != 0, flags & WHOLE_OBJECT != 0);
        let options = DiffOptions { from_snapshot: None, include_parent, whole_object };
        diff_iterate(image, (&options, (from != 0).then_some(from)), offset, length, callback, argument)
    }
);
