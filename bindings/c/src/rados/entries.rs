//! Iterators over xattrs and omap entries.

use std::{
    ffi::{c_int, c_uint},
    sync::{
        OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
};

use bytes::Bytes;

use crate::{
    errno::{Errno, Result, fit},
    pointers::{Buffer, Handle, Out, Text, terminated},
};

/// `rados_xattrs_iter_t`.
pub(crate) type XattrIterator = Handle<Entries>;
/// `rados_omap_iter_t`.
pub(crate) type OmapIterator = Handle<Entries>;

/// The program gets an iterator when it builds an operation. The iterator is empty until the operation completes.
#[derive(Default)]
pub(crate) struct Entries {
    /// Keys and values, each followed by a NUL byte. They are set once, so the pointers into them stay valid.
    pairs: OnceLock<Vec<[Vec<u8>; 2]>>,
    position: AtomicUsize,
}

impl Entries {
    /// Fails with `EINVAL` if an earlier run of the same operation has filled the iterator.
    pub fn fill(&self, pairs: impl IntoIterator<Item = (Vec<u8>, Bytes)>) -> Result<()> {
        let pairs = pairs.into_iter().map(|(key, value)| [terminated(&key), terminated(&value)]).collect();
        self.pairs.set(pairs).map_err(|_| Errno::INVALID)
    }

    fn next(&self, pointers: [Out<Buffer>; 2], lengths: [Out<usize>; 2]) -> c_int {
        let position = self.position.try_update(Ordering::Relaxed, Ordering::Relaxed, |position| {
            (position < self.pairs.get()?.len()).then_some(position + 1)
        });
        let pair = position.ok().and_then(|position| self.pairs.get()?.get(position));
        for (index, (pointer, length)) in pointers.into_iter().zip(lengths).enumerate() {
            // An empty value is a null pointer, as in Ceph.
            let bytes = pair.map(|pair| &pair[index]).filter(|bytes| index == 0 || bytes.len() > 1);
            pointer.set(bytes.map_or(Buffer::NULL, |bytes| Buffer::lend(bytes)));
            length.set(bytes.map_or(0, |bytes| bytes.len() - 1));
        }
        0
    }
}

export!(
    /// Returns the next xattr, or a NULL name after the last. The pointers are valid until `rados_getxattrs_end`.
    fn rados_getxattrs_next(iterator: XattrIterator, name: Out<Text>, value: Out<Text>, length: Out<usize>) -> c_int {
        Ok(iterator.get()?.next([name, value], [Out::NULL, length]))
    }

    /// Releases an xattr iterator.
    fn rados_getxattrs_end(iterator: XattrIterator) {
        iterator.release().map(drop)
    }

    /// Returns the next omap entry, or a NULL key after the last. The pointers are valid until `rados_omap_get_end`.
    fn rados_omap_get_next(iterator: OmapIterator, key: Out<Buffer>, value: Out<Buffer>, length: Out<usize>) -> c_int {
        Ok(iterator.get()?.next([key, value], [Out::NULL, length]))
    }

    /// Returns the next omap entry and the length of its key, which may contain NUL bytes.
    fn rados_omap_get_next2(
        iterator: OmapIterator,
        key: Out<Buffer>,
        value: Out<Buffer>,
        key_length: Out<usize>,
        value_length: Out<usize>,
    ) -> c_int {
        Ok(iterator.get()?.next([key, value], [key_length, value_length]))
    }

    /// Returns the total number of entries in an omap iterator.
    fn rados_omap_iter_size(iterator: OmapIterator) -> c_uint {
        fit(iterator.get()?.pairs.get().map_or(0, Vec::len))
    }

    /// Releases an omap iterator.
    fn rados_omap_get_end(iterator: OmapIterator) {
        iterator.release().map(drop)
    }
);
