//! The program's memory: jemalloc's, with huge pages under whatever is large.
//!
//! A payload of 4 MiB lies on a thousand small pages. The kernel looks up, pins and describes each of them to the device for
//! every read and write, and a device takes only so many pieces at once; on two huge pages it is done with a few
//! (docs/internals/tuning.md#huge-pages).

use std::{
    alloc::{GlobalAlloc, Layout},
    ptr,
};

use nix::libc::{MADV_HUGEPAGE, madvise};
use tikv_jemallocator::Jemalloc;

/// Bytes of a huge page on `x86_64` and `aarch64`.
const HUGE_PAGE_BYTES: usize = 2 << 20;

/// What jemalloc reads when the program begins. Memory of a huge page and more goes back to the kernel as soon as it is free:
/// whoever uses such memory again and again keeps it (`buffers`), and knows how much.
// SAFETY: jemalloc declares this name for a program's options, as a pointer to text that ends with a zero.
#[unsafe(export_name = "malloc_conf")]
#[used]
pub static OPTIONS: &[u8; 27] = b"oversize_threshold:2097152\0";

/// jemalloc, which gives memory of at least a huge page at the beginning of one.
struct Allocator;

/// Memory is allocated on one thread and freed on another throughout, and RocksDB's comes from here too
/// (docs/internals/tuning.md#allocator).
#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn is_large(layout: Layout) -> bool {
    layout.size() >= HUGE_PAGE_BYTES
}

/// What jemalloc is asked for.
fn placed(layout: Layout) -> Layout {
    let aligned = if is_large(layout) { layout.align_to(HUGE_PAGE_BYTES) } else { Ok(layout) };
    // Too large to be aligned is too large to be had.
    aligned.unwrap_or(layout)
}

/// Asks for huge pages under new memory. They are a favour: a kernel that has none free gives small ones.
fn advised(memory: *mut u8, layout: Layout) -> *mut u8 {
    if is_large(layout) && !memory.is_null() {
        // SAFETY: the range was just given out, and the advice changes nothing that a program can see.
        unsafe { madvise(memory.cast(), layout.size(), MADV_HUGEPAGE) };
    }
    memory
}

// SAFETY: all memory comes from jemalloc and goes back to it with the layout it was asked for: `placed` depends on nothing but
// the caller's layout, whose size it keeps and whose alignment it only makes larger.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promises hold for the larger alignment too.
        advised(unsafe { Jemalloc.alloc(placed(layout)) }, layout)
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as in `alloc`.
        advised(unsafe { Jemalloc.alloc_zeroed(placed(layout)) }, layout)
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        // SAFETY: the memory was asked for with this same layout.
        unsafe { Jemalloc.dealloc(memory, placed(layout)) }
    }

    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller promises that the size, rounded up to the alignment, is no overflow.
        let wanted = unsafe { Layout::from_size_align_unchecked(size, layout.align()) };
        if !is_large(layout) && !is_large(wanted) {
            // SAFETY: jemalloc knows this memory by the caller's layout.
            return unsafe { Jemalloc.realloc(memory, layout, size) };
        }
        // SAFETY: the caller promises that the size is not zero.
        let new = unsafe { self.alloc(wanted) };
        if !new.is_null() {
            // SAFETY: both are at least that long, and the new memory is nobody else's.
            unsafe { ptr::copy_nonoverlapping(memory, new, layout.size().min(size)) };
            // SAFETY: the caller gives the old memory up.
            unsafe { self.dealloc(memory, layout) };
        }
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_keeps_its_bytes_from_small_to_large_and_back() {
        let mut bytes: Vec<u8> = (0..100u8).collect();
        for length in [HUGE_PAGE_BYTES - 1, HUGE_PAGE_BYTES, 3 * HUGE_PAGE_BYTES + 1, 5000] {
            bytes.resize(length, 7);
            bytes.shrink_to_fit();
            let is_huge = bytes.capacity() >= HUGE_PAGE_BYTES;
            assert!(!is_huge || bytes.as_ptr().addr().is_multiple_of(HUGE_PAGE_BYTES), "{length}");
            assert!(
                bytes.iter().take(100).copied().eq(0..100) && bytes[100..].iter().all(|byte| *byte == 7),
                "{length}"
            );
        }
        assert!(vec![0u64; HUGE_PAGE_BYTES].iter().all(|word| *word == 0));
    }

    #[test]
    fn large_memory_goes_back_to_the_kernel_at_once() {
        let resident_pages = || -> usize {
            let sizes = std::fs::read_to_string("/proc/self/statm").expect("every process has one");
            sizes.split(' ').nth(1).and_then(|pages| pages.parse().ok()).expect("its second number")
        };
        let bytes = vec![1u8; 64 * HUGE_PAGE_BYTES];
        let with = resident_pages();
        assert!(bytes.iter().all(|byte| *byte == 1));
        drop(bytes);
        let gone = with.saturating_sub(resident_pages()) * 4096;
        // Other tests take some of their own meanwhile.
        assert!(gone > 32 * HUGE_PAGE_BYTES, "{gone} bytes went back");
    }
}
