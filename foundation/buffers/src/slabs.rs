//! Slabs: aligned memory in small pieces, for whoever needs many of them in turn.
//!
//! Owns: the buffers from which pieces are taken. They are its own until it is told to shrink: what a journal needs for its next
//! group does not depend on what others take meanwhile.

use std::{
    collections::VecDeque,
    ops::{Deref, DerefMut},
    slice,
    sync::Arc,
};

use bytes::Bytes;

use crate::aligned::{ALIGNMENT, AlignedBuffer};

/// Aligned memory taken off large buffers piece by piece. A buffer is used again when none of its pieces is left, in the order
/// in which they were given out: what waits in the journal is let go in about that order. Memory that the kernel must hand out
/// and clear anew costs more than all that is done with it here.
#[derive(Default)]
pub struct Slabs {
    /// Most buffers remembered.
    count_max: usize,
    /// The last one is where pieces are taken from now.
    buffers: VecDeque<Arc<AlignedBuffer>>,
    /// Bytes taken off the last one.
    used: usize,
}

/// Bytes of one slab: some groups of the journal, and a huge page where the program's allocator gives one.
const SLAB_BYTES: usize = 2 << 20;

impl Slabs {
    /// Remembers so many bytes of buffers for later.
    pub fn keeping(bytes: usize) -> Self {
        Self { count_max: bytes / SLAB_BYTES, ..Self::default() }
    }

    /// Gives back the memory that nobody uses now, but for the buffer from which the next piece is taken.
    pub fn shrink(&mut self) {
        let current = self.buffers.pop_back();
        for buffer in std::mem::take(&mut self.buffers) {
            match Arc::try_unwrap(buffer) {
                Ok(unused) => unused.release(),
                Err(used) => self.buffers.push_back(used),
            }
        }
        self.buffers.extend(current);
    }

    /// At least `length` bytes of any content, rounded up to the alignment.
    pub fn take(&mut self, length: usize) -> SlabPiece {
        let length = length.max(1).next_multiple_of(ALIGNMENT);
        // Back to its beginning, which the processor may still have, when none of its pieces is left.
        if self.buffers.back_mut().is_some_and(|last| Arc::get_mut(last).is_some()) {
            self.used = 0;
        }
        let has_room = |buffer: &&Arc<AlignedBuffer>| self.used + length <= buffer.length();
        let buffer = match self.buffers.back().filter(has_room) {
            Some(buffer) => Arc::clone(buffer),
            None => {
                self.used = 0;
                let free = self.buffers.pop_front_if(|first| Arc::get_mut(first).is_some());
                let next = free.filter(|free| free.length() >= length);
                let next = next.unwrap_or_else(|| Arc::new(AlignedBuffer::recycled(length.max(SLAB_BYTES))));
                self.buffers.push_back(Arc::clone(&next));
                if self.buffers.len() > self.count_max.max(1) {
                    self.buffers.pop_front();
                }
                next
            }
        };
        let from = self.used;
        self.used += length;
        SlabPiece { buffer, from, length }
    }
}

/// A piece of a slab that nobody else has.
pub struct SlabPiece {
    buffer: Arc<AlignedBuffer>,
    from: usize,
    length: usize,
}

impl SlabPiece {
    /// The piece as shared bytes, without a copy.
    pub fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl Deref for SlabPiece {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        // SAFETY: `take` gives each range of a buffer to one piece at a time, within its length, and the buffer lives as long as
        // the piece. Nobody reads or writes the buffer but through pieces.
        unsafe { slice::from_raw_parts(self.buffer.address().as_ptr().add(self.from), self.length) }
    }
}

impl DerefMut for SlabPiece {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `deref`, and `&mut self` makes the borrow unique.
        unsafe { slice::from_raw_parts_mut(self.buffer.address().as_ptr().add(self.from), self.length) }
    }
}

impl AsRef<[u8]> for SlabPiece {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_of_a_slab_are_aligned_and_apart() {
        let mut slabs = Slabs::keeping(64 << 20);
        let mut pieces: Vec<SlabPiece> = (0..300).map(|index| slabs.take(4096 * (1 + index % 5))).collect();
        assert_eq!((slabs.take(3 << 20).len(), slabs.take(100).len()), (3 << 20, 4096));
        for (index, piece) in (0u8..).zip(pieces.iter_mut().take(200)) {
            assert!(piece.as_ptr().addr().is_multiple_of(ALIGNMENT));
            piece.fill(index);
        }
        for (index, piece) in (0u8..).zip(pieces.into_iter().take(200)) {
            assert!(piece.freeze().iter().all(|byte| *byte == index));
        }
        let addresses = |slabs: &Slabs| slabs.buffers.iter().map(|buffer| buffer.address()).collect::<Vec<_>>();
        let known = addresses(&slabs);
        for _ in 0..20 {
            drop(slabs.take(SLAB_BYTES));
        }
        assert!(addresses(&slabs).iter().all(|address| known.contains(address)), "free slabs are used again");
    }

    #[test]
    fn a_slab_begins_anew_only_when_all_of_its_pieces_have_gone() {
        let mut slabs = Slabs::keeping(64 << 20);
        let first = slabs.take(1).as_ptr();
        let kept = slabs.take(1).freeze();
        assert_eq!(kept.as_ptr(), first);
        let others = [(); 2].map(|()| slabs.take(1).as_ptr().addr() - first.addr());
        assert_eq!(others, [ALIGNMENT, 2 * ALIGNMENT]);
    }

    #[test]
    fn memory_that_nobody_uses_is_given_back() {
        let mut slabs = Slabs::keeping(64 << 20);
        let kept = slabs.take(SLAB_BYTES);
        drop((slabs.take(SLAB_BYTES), slabs.take(1)));
        slabs.shrink();
        assert_eq!(slabs.buffers.len(), 2, "the one in use and the last");
        assert!(slabs.take(1).as_ptr().addr().abs_diff(kept.as_ptr().addr()) >= SLAB_BYTES, "pieces stay apart");
    }
}
