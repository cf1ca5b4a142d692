//! The record of the sizes that the kernel may have of one file, or is about to apply (decision 0531). It does no I/O.
//!
//! If the kernel cannot learn a new size in time, a read fails with `EINTR` and a page fault with SIGBUS. `SEEK_END`
//! can then return an earlier, larger size, which `fstat` does not.

use std::{
    mem,
    sync::{Arc, Weak},
};

use crate::kernel::SentSize;

#[derive(Debug, Default)]
pub(super) struct KernelSizes {
    /// No size that the kernel may have is larger.
    size_max: u64,
    /// No size that the kernel may have is smaller.
    size_min: u64,
    /// Counts the events that make the kernel ignore the size in the reply to an earlier read.
    size_events: u64,
    /// The largest size that was sent since the last wait for the kernel's threads began.
    sent_size: u64,
    /// The largest size that was sent before each such wait, for as long as that wait lasts.
    awaited_sizes: Vec<Weak<u64>>,
    /// A size was sent since the last invalidation began. It may have overtaken a read that has not arrived yet.
    has_new_size: bool,
    /// A size was still unsent when an invalidation or a wait for its thread began.
    has_late_size: bool,
    /// The sizes in replies that the front end has not sent yet; zero for a reply without a size.
    unsent_sizes: Vec<Weak<u64>>,
}

/// What remains of [`KernelSizes`] while no reply is on its way.
#[derive(Debug, Clone, Copy)]
pub(super) struct DormantSizes {
    size_max: u64,
    sent_size: u64,
}

impl From<DormantSizes> for KernelSizes {
    fn from(DormantSizes { size_max, sent_size }: DormantSizes) -> Self {
        Self { size_max, sent_size, has_new_size: true, ..Self::default() }
    }
}

impl KernelSizes {
    /// Returns `None` while a reply is unsent, or its thread is awaited.
    pub fn to_dormant(&self) -> Option<DormantSizes> {
        let is_quiet = self.unsent_sizes.iter().chain(&self.awaited_sizes).all(|size| size.strong_count() == 0);
        (is_quiet && !self.has_late_size).then_some(DormantSizes { size_max: self.size_max, sent_size: self.sent_size })
    }

    /// Records that the kernel may take this size.
    pub fn raise_size(&mut self, size: u64) {
        self.size_max = self.size_max.max(size);
        self.size_events += 1;
        self.has_new_size = true;
    }

    /// Whether a size was sent that no invalidation has followed. The caller takes care of the reads that it overtook.
    pub fn take_new_size(&mut self) -> bool {
        mem::take(&mut self.has_new_size)
    }

    /// Records the sizes that a wait for the kernel's threads would miss if it began now.
    pub fn note_late_sizes(&mut self) {
        self.has_late_size |= self.unsent_size() > 0;
    }

    /// Whether a size has missed the last such wait. The caller takes care of the reads that it overtook.
    pub fn take_late_size(&mut self) -> bool {
        let had_late_size = mem::take(&mut self.has_late_size);
        self.note_late_sizes();
        had_late_size
    }

    /// Records a size that a thread of the kernel applies some time after the result has been dropped.
    pub fn note_sent_size(&mut self, size: u64) -> SentSize {
        self.size_min = self.size_min.min(size);
        self.raise_size(size);
        self.note_unapplied(size)
    }

    /// Records a write that the kernel takes to end at `end`. Its reply confirms any larger size that the kernel has.
    pub fn note_write(&mut self, end: u64) -> SentSize {
        self.raise_size(end);
        self.note_unapplied(u64::MAX)
    }

    pub fn note_unapplied(&mut self, size: u64) -> SentSize {
        self.sent_size = self.sent_size.max(size);
        let unsent = Arc::new(size);
        self.unsent_sizes.retain(|size| size.strong_count() > 0);
        self.unsent_sizes.push(Arc::downgrade(&unsent));
        SentSize::new(unsent)
    }

    /// The largest size in a reply that the front end has not sent yet.
    pub fn unsent_size(&self) -> u64 {
        self.unsent_sizes.iter().filter_map(Weak::upgrade).map(|size| *size).max().unwrap_or(0)
    }

    /// The replies that the front end has not sent yet, but not those to writes, which may wait for a recall.
    pub fn unsent_replies(&self) -> Vec<Weak<u64>> {
        let is_awaited = |size: &&Weak<u64>| size.upgrade().is_some_and(|size| *size != u64::MAX);
        self.unsent_sizes.iter().filter(is_awaited).cloned().collect()
    }

    /// The running waits for the threads that have received a size.
    pub fn awaited_sizes(&self) -> Vec<Weak<u64>> {
        self.awaited_sizes.clone()
    }

    /// The largest size that a thread of the kernel may still apply.
    pub fn unapplied_size(&self) -> u64 {
        self.awaited_sizes.iter().filter_map(Weak::upgrade).map(|size| *size).fold(self.sent_size, u64::max)
    }

    /// Starts a wait for the threads that have received a size. The sizes count as applied once the result is dropped.
    pub fn start_awaiting_sizes(&mut self) -> Arc<u64> {
        let size = Arc::new(self.unapplied_size());
        self.sent_size = self.unsent_size();
        self.awaited_sizes.retain(|size| size.strong_count() > 0);
        self.awaited_sizes.push(Arc::downgrade(&size));
        size
    }

    /// Records that the kernel certainly takes this size if its own is larger, and that no earlier reply raises it.
    pub fn lower_size(&mut self, size: u64) {
        self.size_max = self.size_max.min(size);
        self.size_min = self.size_min.min(size);
        self.sent_size = self.sent_size.min(size);
    }

    /// Whether the kernel's size may be larger than `size`.
    pub fn may_exceed(&self, size: u64) -> bool {
        self.size_max > size
    }

    /// Whether the kernel's size may be smaller than `size`.
    pub fn may_lack(&self, size: u64) -> bool {
        self.size_min < size
    }

    /// Records that a notice has raised the kernel's size to at least `size`, which is still the size of the file.
    pub fn note_raised_size(&mut self, size: u64) {
        self.size_min = size;
    }

    pub fn size_events(&self) -> u64 {
        self.size_events
    }

    pub fn note_invalidation(&mut self) {
        self.size_events += 1;
    }
}
