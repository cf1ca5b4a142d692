//! Pointer arguments. All access to the caller's memory goes through these types.
//!
//! Their fields are private, so a non-null value can only come from a C caller or from an allocation made here. The
//! methods rely on the caller's side of the C API: a pointer is null or valid, for the length that is passed with it,
//! until the call or its completion is complete; and a handle is not used after it was released. Code in this crate
//! must in turn pass each method the length argument that belongs to the pointer.

use std::{
    ffi::{CStr, c_char, c_int, c_void},
    ptr, slice,
    sync::Arc,
};

use bytes::Bytes;
use types::limits;

use crate::errno::{Errno, Result};

/// A pointer to one value or to an array.
#[repr(transparent)]
pub(crate) struct Pointer<T>(*mut T);

/// `T *`: memory that the library writes.
pub(crate) type Out<T> = Pointer<T>;
/// `const T *`: memory that the library reads.
pub(crate) type Array<T> = Pointer<T>;
/// `char *` with a length.
pub(crate) type Buffer = Pointer<u8>;
/// `const char *` with a length.
pub(crate) type Input = Pointer<u8>;
/// `const char *` that ends with a NUL byte.
pub(crate) type Text = Pointer<u8>;
/// `void *` that the library only passes back to a callback.
pub(crate) type Opaque = Pointer<c_void>;

impl<T> Clone for Pointer<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Pointer<T> {}

impl<T> Default for Pointer<T> {
    fn default() -> Self {
        Self::NULL
    }
}

// SAFETY: the C API lets the library's threads use the arguments of an asynchronous call.
unsafe impl<T> Send for Pointer<T> {}
// SAFETY: a shared reference only allows copying the pointer.
unsafe impl<T> Sync for Pointer<T> {}

impl<T> Pointer<T> {
    pub const NULL: Self = Self(ptr::null_mut());

    pub fn is_null(self) -> bool {
        self.0.is_null()
    }

    /// Fails with `EINVAL` if the pointer is null.
    pub fn required(self) -> Result<Self> {
        if self.is_null() { Err(Errno::INVALID) } else { Ok(self) }
    }

    /// Fails with `EINVAL` if the pointer is null, unless the array is empty.
    pub fn required_for(self, length: usize) -> Result<Self> {
        if length == 0 { Ok(self) } else { self.required() }
    }

    /// Stores a value, unless the pointer is null.
    pub fn set(self, value: T) {
        if !self.is_null() {
            // SAFETY: see the module's contract.
            unsafe { self.0.write(value) }
        }
    }

    /// Stores the only result of a function, and returns its C return value. Fails with `EINVAL` on a null pointer.
    pub fn store(self, value: T) -> Result<c_int> {
        self.required()?.set(value);
        Ok(0)
    }

    /// An element of the array. A null pointer stays null.
    pub fn at(self, index: usize) -> Self {
        if self.is_null() { self } else { Self(self.0.wrapping_add(index)) }
    }

    /// A pointer to data that the library keeps alive for as long as the C API lets the caller use it.
    pub fn lend(values: &[T]) -> Self {
        Self(values.as_ptr().cast_mut())
    }

    /// Frees memory that came from [`Pointer::allocate`].
    pub fn free(self) {
        // SAFETY: the pointer is null or came from malloc.
        unsafe { libc::free(self.0.cast()) }
    }
}

impl<T: Copy> Pointer<T> {
    pub fn get(self) -> Option<T> {
        // SAFETY: see the module's contract.
        (!self.is_null()).then(|| unsafe { self.0.read() })
    }

    pub fn slice(&self, length: usize) -> Result<&[T]> {
        if length == 0 {
            return Ok(&[]);
        }
        if length > isize::MAX.unsigned_abs() / size_of::<T>() {
            return Err(Errno::TOO_BIG);
        }
        // SAFETY: see the module's contract.
        Ok(unsafe { slice::from_raw_parts(self.required()?.0, length) })
    }

    /// Copies `values` into an array with room for `capacity`. Fails with `ERANGE` if they do not fit.
    pub fn fill(self, capacity: usize, values: &[T]) -> Result<()> {
        if values.len() > capacity {
            return Err(Errno::RANGE);
        }
        if !values.is_empty() {
            // SAFETY: see the module's contract. The source is the library's memory.
            unsafe { ptr::copy_nonoverlapping(values.as_ptr(), self.required()?.0, values.len()) }
        }
        Ok(())
    }

    /// Copies `values` into memory from malloc, followed by a zeroed element. An empty slice yields a null pointer.
    pub fn allocate(values: &[T]) -> Result<Self> {
        if values.is_empty() {
            return Ok(Self::NULL);
        }
        // SAFETY: calloc has no preconditions.
        let memory = Self(unsafe { libc::calloc(values.len() + 1, size_of::<T>()) }.cast());
        memory.required().map_err(|_| Errno(libc::ENOMEM))?.fill(values.len(), values)?;
        Ok(memory)
    }
}

impl Pointer<u8> {
    /// A C string in memory from malloc.
    pub fn duplicate(text: &str) -> Self {
        Self::allocate(&terminated(text.as_bytes())).expect("memory for a string is available")
    }

    /// The buffer and the length in an element of the caller's I/O vector.
    pub fn of_iovec(part: &libc::iovec) -> (Self, usize) {
        (Self(part.iov_base.cast()), part.iov_len)
    }

    /// The bytes of a C string. Fails with `EINVAL` if the pointer is null.
    pub fn bytes(&self) -> Result<&[u8]> {
        // SAFETY: see the module's contract.
        Ok(unsafe { CStr::from_ptr(self.required()?.0.cast::<c_char>()) }.to_bytes())
    }

    /// The bytes of a C string, where a null pointer means the empty string.
    pub fn bytes_or_empty(&self) -> &[u8] {
        self.bytes().unwrap_or_default()
    }

    /// A C string that must be UTF-8.
    pub fn text(&self) -> Result<&str> {
        str::from_utf8(self.bytes()?).map_err(|_| Errno::INVALID)
    }

    pub fn optional_text(&self) -> Result<Option<&str>> {
        if self.is_null() { Ok(None) } else { self.text().map(Some) }
    }

    /// A copy of the data of an operation. The length is checked before any byte is read.
    pub fn payload(self, length: usize) -> Result<Bytes> {
        if length > limits::OPERATION_PAYLOAD_BYTES_MAX {
            return Err(Errno::TOO_BIG);
        }
        self.slice(length).map(Bytes::copy_from_slice)
    }

    /// Copies a string and its NUL byte, and returns the string's length. Fails with `ERANGE` if they do not fit.
    pub fn fill_text(self, capacity: usize, text: impl AsRef<[u8]>) -> Result<usize> {
        self.fill(capacity, &terminated(text.as_ref()))?;
        Ok(text.as_ref().len())
    }

    /// [`fill_text`](Self::fill_text) that zeroes the rest of the buffer, where Ceph uses strncpy or memset.
    pub fn fill_padded(self, capacity: usize, text: impl AsRef<[u8]>) -> Result<c_int> {
        (self.fill_text(capacity, text)?..capacity).for_each(|index| self.at(index).set(0));
        Ok(0)
    }
}

impl Pointer<Buffer> {
    /// Returns `bytes` to the caller in a new buffer, which the caller frees with `rados_buffer_free`.
    pub fn set_allocated(self, length: Out<usize>, bytes: &[u8]) -> Result<()> {
        if !self.is_null() {
            self.set(Buffer::allocate(bytes)?);
        }
        length.set(bytes.len());
        Ok(())
    }
}

/// A copy of `bytes` with a NUL byte at the end.
pub(crate) fn terminated(bytes: &[u8]) -> Vec<u8> {
    [bytes, b"\0"].concat()
}

/// Concatenates strings, each with a NUL byte at its end.
pub(crate) fn string_list(strings: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Vec<u8> {
    strings.into_iter().flat_map(|string| terminated(string.as_ref())).collect()
}

/// Returns several results, each in a buffer with an in-out length. Sets every length to the size of its result. Fails
/// with `ERANGE`, and fills no buffer, if any buffer is too small.
pub(crate) fn fill_sized(results: &[(Buffer, Out<usize>, Vec<u8>)]) -> Result<()> {
    let mut fits = true;
    for (_, length, bytes) in results {
        fits &= length.get().ok_or(Errno::INVALID)? >= bytes.len();
        length.set(bytes.len());
    }
    if !fits {
        return Err(Errno::RANGE);
    }
    results.iter().try_for_each(|(buffer, _, bytes)| buffer.fill(bytes.len(), bytes))
}

/// An opaque handle: one strong reference, which the C program owns.
#[repr(transparent)]
pub(crate) struct Handle<T>(*const T);

impl<T> Clone for Handle<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Handle<T> {}

impl<T> Handle<T> {
    pub const NULL: Self = Self(ptr::null());

    pub fn new(value: impl Into<Arc<T>>) -> Self {
        Self(Arc::into_raw(value.into()))
    }

    /// The handle that the program already owns for `value`. No reference is added.
    pub fn existing(value: &Arc<T>) -> Self {
        Self(Arc::as_ptr(value))
    }

    /// A new reference. It keeps the value alive even if a callback releases the handle during the call.
    pub fn get(self) -> Result<Arc<T>> {
        if self.0.is_null() {
            return Err(Errno::INVALID);
        }
        // SAFETY: the pointer came from an `Arc`, and the program has not released its reference.
        unsafe {
            Arc::increment_strong_count(self.0);
            Ok(Arc::from_raw(self.0))
        }
    }

    /// Takes over the program's reference.
    pub fn release(self) -> Result<Arc<T>> {
        if self.0.is_null() {
            return Err(Errno::INVALID);
        }
        // SAFETY: the pointer came from `Arc::into_raw`, and the program releases it once.
        Ok(unsafe { Arc::from_raw(self.0) })
    }
}
