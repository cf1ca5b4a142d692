//! Memory that a device can read and write directly: aligned to [`ALIGNMENT`].
//!
//! A buffer becomes `Bytes` without a copy, so what was read from a device travels to the network as it is, and the other way
//! round. Its memory comes from what is free in the process and goes back there with the last part of it.

use std::{
    fmt,
    mem::ManuallyDrop,
    ops::{Deref, DerefMut},
    ptr::NonNull,
    slice,
};

use bytes::Bytes;

use crate::free::Memory;

/// Alignment of every buffer's address and length. All known disks take 4 KiB.
pub const ALIGNMENT: usize = 4096;

/// Bytes at an aligned address; the length is a multiple of the alignment.
pub struct AlignedBuffer {
    /// Taken out only when the buffer is dropped.
    memory: ManuallyDrop<Memory>,
    length: usize,
}

impl AlignedBuffer {
    fn over(memory: Memory, length: usize) -> Self {
        Self { memory: ManuallyDrop::new(memory), length: length.max(1).next_multiple_of(ALIGNMENT) }
    }

    /// Zeroes, at least `length` of them, rounded up to the alignment.
    pub fn zeroed(length: usize) -> Self {
        match Memory::used(length) {
            Some(memory) => {
                let mut buffer = Self::over(memory, length);
                buffer.fill(0);
                buffer
            }
            None => Self::over(Memory::zeroed(length), length),
        }
    }

    /// At least `length` bytes of any content, rounded up to the alignment; what an earlier user left may be in it.
    pub fn recycled(length: usize) -> Self {
        Self::over(Memory::used(length).unwrap_or_else(|| Memory::zeroed(length)), length)
    }

    /// The buffer as shared bytes, without a copy.
    pub fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }

    /// Gives the memory back to the allocator and not to the next user.
    pub(crate) fn release(self) {
        let mut buffer = ManuallyDrop::new(self);
        // SAFETY: the buffer is not dropped and not used again.
        drop(unsafe { ManuallyDrop::take(&mut buffer.memory) });
    }

    /// Somebody else may have its pages.
    pub(crate) fn note_lent(&mut self) {
        self.memory.was_lent = true;
    }

    /// Where the memory begins. Unlike a slice's, this address may be written to by whoever has parts of the buffer.
    pub(crate) fn address(&self) -> NonNull<u8> {
        self.memory.address()
    }

    /// The number of bytes, without a look at them: others may be writing there.
    pub(crate) fn length(&self) -> usize {
        self.length
    }
}

impl Drop for AlignedBuffer {
    fn drop(&mut self) {
        // SAFETY: nothing uses the buffer after this.
        unsafe { ManuallyDrop::take(&mut self.memory) }.keep();
    }
}

impl Deref for AlignedBuffer {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        // SAFETY: the memory is owned, initialised and at least `length` bytes long.
        unsafe { slice::from_raw_parts(self.address().as_ptr(), self.length) }
    }
}

impl DerefMut for AlignedBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `deref`, and `&mut self` makes the borrow unique.
        unsafe { slice::from_raw_parts_mut(self.address().as_ptr(), self.length) }
    }
}

impl AsRef<[u8]> for AlignedBuffer {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for AlignedBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AlignedBuffer").field("length", &self.length).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_lie_as_devices_want_them_and_are_used_again() {
        // A length that no other test uses, since they share what is free.
        let length = 5 << 20;
        let mut buffer = AlignedBuffer::zeroed(length - 100);
        assert!(buffer.as_ptr().addr().is_multiple_of(ALIGNMENT) && buffer.len() == length);
        buffer.fill(7);
        let address = buffer.as_ptr();
        let mut whole = buffer.freeze();
        assert_eq!(whole.as_ptr(), address);
        let part = whole.split_to(100);
        drop(whole);
        assert!(AlignedBuffer::recycled(length).as_ptr() != address, "a part of it is still in use");
        assert!(part.iter().all(|byte| *byte == 7));
        drop(part);
        let again = AlignedBuffer::recycled(length);
        assert!(again.as_ptr() == address && again[0] == 7);
        drop(again);
        let zeroes = AlignedBuffer::zeroed(length);
        assert!(zeroes.as_ptr() == address && zeroes.iter().all(|byte| *byte == 0));
    }
}
