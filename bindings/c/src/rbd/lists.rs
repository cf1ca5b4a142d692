//! Results that the caller receives in its own arrays, with strings that a cleanup function frees.

use std::ffi::c_int;

use crate::{
    errno::{Errno, Result, fit},
    pointers::{Buffer, Out, fill_sized, string_list},
};

/// A C structure that owns strings from [`Buffer::duplicate`]. Its default value owns none.
pub(super) trait Record: Copy + Default {
    fn strings(self) -> impl IntoIterator<Item = Buffer>;
}

impl Record for Buffer {
    fn strings(self) -> impl IntoIterator<Item = Buffer> {
        [self]
    }
}

/// Clears the caller's array and returns its capacity. Programs call the cleanup function after a failure too.
fn clear<R: Record>(array: Out<R>, capacity: Out<impl Copy + TryInto<usize>>) -> Result<usize> {
    let capacity = fit(capacity.get().ok_or(Errno::INVALID)?)?;
    array.required_for(capacity)?;
    (0..capacity).for_each(|index| array.at(index).set(R::default()));
    Ok(capacity)
}

/// Stores the items of `list` and their number. Fails with `ERANGE` if `count`, the capacity on entry, is too small.
pub(super) fn fill<T, R: Record>(
    array: Out<R>,
    count: Out<impl Copy + TryInto<usize> + TryFrom<usize>>,
    list: impl FnOnce() -> Result<Vec<T>>,
    record: impl Fn(&T) -> R,
) -> Result<usize> {
    let capacity = clear(array, count)?;
    let items = list()?;
    count.set(fit(items.len())?);
    if items.len() > capacity {
        return Err(Errno::RANGE);
    }
    items.iter().enumerate().for_each(|(index, item)| array.at(index).set(record(item)));
    Ok(items.len())
}

/// Stores the items of `list` and an empty record after them, and returns their number. If the array is too small,
/// stores the capacity that is needed and fails with `ERANGE`.
pub(super) fn fill_terminated<T, R: Record>(
    array: Out<R>,
    capacity: Out<c_int>,
    list: impl FnOnce() -> Result<Vec<T>>,
    record: impl Fn(&T) -> R,
) -> Result<c_int> {
    let room = clear(array, capacity)?;
    let items = list()?;
    if items.len() >= room {
        capacity.set(fit(items.len() + 1)?);
        return Err(Errno::RANGE);
    }
    items.iter().enumerate().for_each(|(index, item)| array.at(index).set(record(item)));
    fit(items.len())
}

/// Frees the strings of `count` records, and clears the records.
pub(super) fn free<R: Record>(array: Out<R>, count: usize) -> Result<()> {
    for slot in (0..count).map(|index| array.at(index)) {
        slot.get().into_iter().flat_map(Record::strings).for_each(Buffer::free);
        slot.set(R::default());
    }
    Ok(())
}

/// Stores NUL-terminated names one after another, and returns their total size.
pub(super) fn fill_names(buffer: Buffer, size: Out<usize>, names: impl IntoIterator<Item = String>) -> Result<c_int> {
    let list = string_list(names);
    let length = fit(list.len())?;
    fill_sized(&[(buffer, size, list)]).map(|()| length)
}

/// Stores one string. `size` is the buffer's size on entry, and the string's size with its NUL byte on return.
pub(super) fn fill_string(buffer: Buffer, size: Out<usize>, text: &str) -> Result<c_int> {
    fill_names(buffer, size, [text.to_owned()]).map(|_| 0)
}

/// Restores `size` after a successful `fill`. Ceph sets it only if it is too small, and programs reuse it.
pub(super) fn keeping_size(size: Out<usize>, fill: impl FnOnce() -> Result<c_int>) -> Result<c_int> {
    let capacity = size.get().ok_or(Errno::INVALID)?;
    fill().inspect(|_| size.set(capacity))
}

/// Refuses an array whose elements have another size than ours.
pub(super) fn sized<R>(array: Out<R>, size: usize) -> Result<Out<R>> {
    if size == size_of::<R>() { Ok(array) } else { Err(Errno::RANGE) }
}
