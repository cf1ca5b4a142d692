//! Free memory of the process: pages that are new to it must be cleared by the kernel, which costs more than copying the bytes
//! that go there, so memory is kept for the next user.
//!
//! Invariants
//! 1. At most [`FREE_BYTES_MAX`] lie idle. Beyond that the memory that was unused longest goes back to the allocator.
//! 2. Whatever was unused for [`UNUSED_TIME_DEFAULT`], or for the time given to [`keep_unused_for`], goes back with the next
//!    [`rest`]. Every session calls it at most once a second while it has nothing to send, and a store once when it has been idle
//!    for some seconds. A process without a session may keep what it has until it uses such memory again or ends.
//!
//! Does not know: what the memory was used for.

use std::{
    alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error},
    collections::{BTreeMap, VecDeque},
    ptr::NonNull,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use nix::{
    sys::mman::{MmapAdvise, madvise},
    time::{ClockId, clock_gettime},
};

use crate::aligned::ALIGNMENT;

/// Bytes of free memory that are kept: of 16 operations with objects of the common size, 4 MiB and a little, which is what clients
/// with large objects commonly have in flight. With less, each of them would get pages that the kernel must clear.
const FREE_BYTES_MAX: usize = 72 << 20;
/// Larger memory is not kept: one of it would drive out many of the common size.
const KEPT_LENGTH_MAX: usize = 16 << 20;
/// Time after which unused memory is given back: pauses of some seconds are common between two runs of large operations.
const UNUSED_TIME_DEFAULT: Duration = Duration::from_secs(8);
/// Steps of length between a power of two and the next: few enough that memory finds a next user, and many enough that at most
/// an eighth of it is left over.
const STEPS_PER_DOUBLING: usize = 8;

static FREE: Free = Free::new();

/// Lets the process keep unused memory for so long, and not just for some seconds.
pub fn keep_unused_for(time: Duration) {
    FREE.unused().time_max = time;
}

/// Lowers the limit of idle memory, which is 72 MiB at first. It applies from the next release of a buffer.
pub fn keep_at_most(bytes: usize) {
    FREE.unused().bytes_max = bytes.min(FREE_BYTES_MAX);
}

/// Gives back the memory that nobody has used for a while. Cheap enough to be called often.
pub fn rest() {
    FREE.rest(now());
}

/// Time since some fixed moment; never goes back.
fn now() -> Duration {
    clock_gettime(ClockId::CLOCK_MONOTONIC).expect("every kernel that runs this has a monotonic clock").into()
}

/// Memory with one owner: initialised, aligned, and given back to the allocator when dropped.
pub(crate) struct Memory {
    address: NonNull<u8>,
    length: usize,
    /// Whether somebody else may have its pages (`loan.rs`).
    pub was_lent: bool,
}

impl Memory {
    /// The length of memory that has room for so many bytes.
    fn length_for(bytes: usize) -> usize {
        let step = bytes.next_power_of_two() / 2 / STEPS_PER_DOUBLING;
        bytes.max(1).next_multiple_of(step.max(ALIGNMENT))
    }

    fn layout(length: usize) -> Layout {
        Layout::from_size_align(length, ALIGNMENT).expect("buffers are far below the address space's half")
    }

    /// New zeroes, at least so many.
    pub fn zeroed(bytes: usize) -> Self {
        let length = Self::length_for(bytes);
        let layout = Self::layout(length);
        // SAFETY: the layout's size is not zero, because `length` is at least the alignment.
        let address = unsafe { alloc_zeroed(layout) };
        let Some(address) = NonNull::new(address) else { handle_alloc_error(layout) };
        Self { address, length, was_lent: false }
    }

    /// Memory that somebody has used before, if there is some for so many bytes.
    pub fn used(bytes: usize) -> Option<Self> {
        FREE.take(bytes)
    }

    /// Keeps the memory for its next user.
    pub fn keep(self) {
        FREE.give(self, now());
    }

    pub fn address(&self) -> NonNull<u8> {
        self.address
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        // SAFETY: only whole pages are lent, so these are all its own; and nobody reads them here any more.
        if self.was_lent && unsafe { madvise(self.address.cast(), self.length, MmapAdvise::MADV_DONTNEED) }.is_err() {
            // The pages are locked. Nothing else must ever come to lie in them.
            return;
        }
        // SAFETY: the address came from `alloc_zeroed` with this same layout and is freed once.
        unsafe { dealloc(self.address.as_ptr(), Self::layout(self.length)) };
    }
}

// SAFETY: the memory has one owner, like a `Box<[u8]>`.
unsafe impl Send for Memory {}
// SAFETY: nothing is read or written through a shared reference to it alone.
unsafe impl Sync for Memory {}

/// Memory without a user and the time since when, by length and the longest unused first.
struct Unused {
    by_length: BTreeMap<usize, VecDeque<(Duration, Memory)>>,
    bytes: usize,
    bytes_max: usize,
    time_max: Duration,
}

impl Unused {
    /// Takes out what was unused longest.
    fn pop_oldest(&mut self) -> Option<Memory> {
        let since = |memories: &VecDeque<(Duration, Memory)>| memories.front().map(|(since, _)| *since);
        let oldest =
            self.by_length.values_mut().filter(|memories| !memories.is_empty()).min_by_key(|each| since(each))?;
        let (_, memory) = oldest.pop_front()?;
        self.bytes -= memory.length;
        Some(memory)
    }
}

struct Free {
    unused: Mutex<Unused>,
}

impl Free {
    const fn new() -> Self {
        Self {
            unused: Mutex::new(Unused {
                by_length: BTreeMap::new(),
                bytes: 0,
                bytes_max: FREE_BYTES_MAX,
                time_max: UNUSED_TIME_DEFAULT,
            }),
        }
    }

    fn unused(&self) -> MutexGuard<'_, Unused> {
        self.unused.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self, bytes: usize) -> Option<Memory> {
        let mut unused = self.unused();
        // What was used last is the likeliest to be in a cache.
        let (_, memory) = unused.by_length.get_mut(&Memory::length_for(bytes))?.pop_back()?;
        unused.bytes -= memory.length;
        Some(memory)
    }

    fn give(&self, memory: Memory, now: Duration) {
        if memory.length > KEPT_LENGTH_MAX {
            return;
        }
        let mut unused = self.unused();
        unused.bytes += memory.length;
        unused.by_length.entry(memory.length).or_default().push_back((now, memory));
        let mut dropped = Vec::new();
        while unused.bytes > unused.bytes_max {
            dropped.extend(unused.pop_oldest());
        }
        // Given to the allocator when nobody waits for the lock.
        drop(unused);
    }

    fn rest(&self, now: Duration) {
        let mut dropped = Vec::new();
        let mut unused = self.unused();
        let Unused { by_length, bytes, time_max, .. } = &mut *unused;
        for memories in by_length.values_mut() {
            let is_old = |(since, _): &mut (Duration, Memory)| now.saturating_sub(*since) >= *time_max;
            while let Some((_, memory)) = memories.pop_front_if(is_old) {
                *bytes -= memory.length;
                dropped.push(memory);
            }
        }
        drop(unused);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn second(number: u64) -> Duration {
        Duration::from_secs(number)
    }

    #[test]
    fn lengths_are_few_and_leave_little_over() {
        for bytes in (1..300_000).chain([4 * MIB, 4 * MIB + 1, 9 * MIB - 1]) {
            let length = Memory::length_for(bytes);
            assert!(length >= bytes && length.is_multiple_of(ALIGNMENT), "{bytes}");
            assert!(length - bytes < ALIGNMENT.max(bytes / 8 + 1), "{bytes} in {length}");
            assert_eq!(Memory::length_for(length), length, "{bytes}");
        }
        assert_eq!(Memory::length_for(0), ALIGNMENT);
    }

    #[test]
    fn memory_goes_to_whoever_asks_for_about_its_length() {
        let free = Free::new();
        let (first, second) = (Memory::zeroed(4 * MIB), Memory::zeroed(4 * MIB));
        let addresses = [first.address, second.address];
        free.give(first, Duration::ZERO);
        free.give(second, Duration::ZERO);
        assert!(free.take(MIB).is_none(), "a small payload does not hold a large memory");
        let again = free.take(4 * MIB - 5000).expect("the one used last");
        assert_eq!(again.address, addresses[1]);
        assert_eq!(free.take(4 * MIB).expect("the other").address, addresses[0]);
        assert!(free.take(4 * MIB).is_none());
        assert_eq!(free.unused().bytes, 0);
    }

    #[test]
    fn free_memory_has_a_bound_and_the_longest_unused_goes() {
        let free = Free::new();
        free.give(Memory::zeroed(MIB), second(1));
        for number in 0..18 {
            free.give(Memory::zeroed(4 * MIB), second(2 + number));
        }
        assert_eq!(free.unused().bytes, FREE_BYTES_MAX, "all that fit");
        assert!(free.take(MIB).is_none(), "the small one was the oldest");
        free.give(Memory::zeroed(KEPT_LENGTH_MAX), second(30));
        assert_eq!(free.unused().bytes, FREE_BYTES_MAX);
        assert!(free.take(KEPT_LENGTH_MAX).is_some());
        free.give(Memory::zeroed(KEPT_LENGTH_MAX + 1), second(30));
        assert!(free.take(KEPT_LENGTH_MAX + 1).is_none(), "it would drive out the others");
        free.unused().bytes_max = 6 * MIB;
        free.give(Memory::zeroed(MIB), second(31));
        assert_eq!(free.unused().bytes, 5 * MIB);
    }

    #[test]
    fn what_nobody_uses_is_given_back() {
        let free = Free::new();
        free.give(Memory::zeroed(MIB), second(1));
        free.give(Memory::zeroed(MIB), second(5));
        free.give(Memory::zeroed(4096), second(2));
        free.rest(UNUSED_TIME_DEFAULT);
        assert_eq!(free.unused().bytes, 2 * MIB + 4096, "just inside the time");
        free.rest(second(2) + UNUSED_TIME_DEFAULT);
        assert_eq!(free.unused().bytes, MIB);
        free.rest(second(5) + UNUSED_TIME_DEFAULT);
        assert_eq!(free.unused().bytes, 0);
        free.unused().time_max = second(600);
        free.give(Memory::zeroed(MIB), second(20));
        for (now, bytes) in [(619, MIB), (620, 0)] {
            free.rest(second(now));
            assert_eq!(free.unused().bytes, bytes);
        }
    }
}
