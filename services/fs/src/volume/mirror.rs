//! The record of what the kernel holds of one inode. It does no I/O, and outlives leases and sessions.

use std::{collections::BTreeMap, mem, ops::Range, time::Duration};

use bytes::Bytes;
use mds_state::{FILE_BYTES_MAX, FileKind, Ino, Timestamp};
use types::Time;

use super::{
    kernel_sizes::{DormantSizes, KernelSizes},
    recall::{Event, FillSearch, Recall},
};
use crate::buffer::{Extents, overlap};

/// How long the kernel may cache a name or attributes.
pub(crate) const VALIDITY: Duration = Duration::from_secs(1);
/// How long it may cache the attributes in the reply to a change. It stores those even if an invalidation has overtaken
/// the reply, so they must expire by themselves.
pub(super) const CHANGE_VALIDITY: Duration = Duration::from_millis(10);
/// How long a woken thread may take to store a reply in the kernel's cache.
pub(super) const REPLY_DELAY: Duration = Duration::from_millis(100);
/// How long the front end waits for a thread that is later than that.
const LATE_REPLY_MAX: Duration = Duration::from_secs(2);
/// How long after a recall the kernel caches no names and attributes of the inode.
const CONTENDED_FOR: Duration = Duration::from_secs(10);
/// How long after a lookup the mount checks whether the kernel still uses a regular file that may have been removed.
/// By itself, the kernel may not forget such a file for days.
const PINNED_FOR: Duration = Duration::from_secs(5);
/// How long the write grant is kept for the rest of an append that the kernel has split.
const SPLIT_APPEND_FOR: Duration = Duration::from_secs(2);

/// What an unfinished request of the kernel does to its pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PageUse {
    /// The pages are locked and have no content yet.
    Filling,
    /// The request may block an invalidation of the pages.
    Changing,
    /// The pages are dirty, and the request finishes even during a recall.
    WritingBack,
}

/// What one invalidation must drop.
pub(super) struct Cached {
    pub attributes_until: Option<Time>,
    pub change_until: Option<Time>,
    pub names: Vec<Vec<u8>>,
    /// When the kernel received the newest of the names.
    pub named_at: Option<Time>,
    pub has_pages: bool,
    pub has_tail: bool,
    pub may_have_fills: bool,
}

#[derive(Debug, Default)]
pub(super) struct Mirror {
    references: u64,
    /// The file type and the time of the last lookup, while the inode must not be purged.
    pin: Option<(FileKind, Time)>,
    /// The kernel has no name of the inode left, so it forgets the inode when it no longer uses it.
    is_removed_here: bool,
    /// The file was reached by the name of an SQLite WAL index.
    is_wal_index: bool,
    /// The file was opened for reads through the page cache.
    has_cached_reader: bool,
    pub sizes: KernelSizes,
    pub recall: Recall,
    /// Counts the replies with attributes.
    attribute_replies: u64,
    /// The first replies with attributes whose threads have finished with the pages.
    applied_replies: u64,
    /// The truncations of this mount whose result the kernel has not applied yet.
    resizes: u32,
    /// The changes of the size that hold back dirty pages and have started, and those that have finished.
    truncations: (u64, u64),
    /// An invalidation has dropped pages, and their lease has not been returned yet.
    has_dropped_pages: bool,
    /// The modification time with which the last lease on pages was returned, or that a late page has set since.
    returned_mtime: Option<Timestamp>,
    /// The short reads that lower the kernel's size, or that the kernel is about to repeat.
    lowerings: u32,
    attributes_until: Option<Time>,
    /// When the attributes from the reply to a change have expired.
    change_until: Option<Time>,
    /// The names in this directory, each with its inode and the time at which the kernel received it.
    names: BTreeMap<Vec<u8>, (Ino, Time)>,
    has_pages: bool,
    /// A page may be cached that has zeros after the end of the file.
    has_tail: bool,
    /// Whole pages of zeros may follow that page, because a short read lowers the size without dropping any.
    has_long_tail: bool,
    /// The lowest offset at which a short reply has left zeros in the pages, until the file grows.
    zeros_from: Option<u64>,
    /// The lowest size of the file at which a read of its end has failed, until the pages from there on are dropped.
    failed_tail: Option<u64>,
    /// The pages have outlived their lease.
    is_stale: bool,
    /// Counts the finished invalidations.
    invalidations: u32,
    /// When the last one finished.
    invalidated_at: Option<Time>,
    recalled_at: Option<Time>,
    split_append_at: Option<Time>,
    requests: BTreeMap<u64, (Range<u64>, PageUse)>,
    /// The offset and the data of each request that the kernel has copied into its pages, and the buffer lacks.
    waiting_writes: BTreeMap<u64, (u64, Bytes)>,
    write_backs: u64,
    /// The invalidations of the tail page that have started, and those that have finished.
    tail_drops: (u64, u64),
    /// The end of the data in a tail page whose invalidation has not finished.
    dropped_tail_end: Option<u64>,
}

/// What remains of a [`Mirror`] while the kernel only references the inode.
#[derive(Debug, Clone, Copy)]
pub(super) struct Dormant {
    references: u64,
    sizes: DormantSizes,
    invalidated_at: Option<Time>,
}

impl From<Dormant> for Mirror {
    /// The next recall also waits for the threads of the replies from before.
    fn from(Dormant { references, sizes, invalidated_at }: Dormant) -> Self {
        Self { references, sizes: sizes.into(), invalidated_at, attribute_replies: 1, ..Self::default() }
    }
}

/// When the kernel stops using a reply.
pub(super) fn expiry(sent: Time) -> Time {
    sent + VALIDITY + REPLY_DELAY
}

/// When the kernel stops using a reply that its thread has stored late.
pub(super) fn late_expiry(sent: Time) -> Time {
    sent + VALIDITY + LATE_REPLY_MAX
}

impl Mirror {
    pub fn remember(&mut self, kind: FileKind, now: Time) {
        self.references += 1;
        self.pin = Some((kind, now));
    }

    pub fn forget(&mut self, count: u64) {
        self.references = self.references.saturating_sub(count);
        if self.references == 0 {
            self.recall.handle(Event::Forgotten);
            *self = Self { recall: mem::take(&mut self.recall), ..Self::default() };
        }
    }

    /// Returns `None` if the kernel may use the inode, or if another client has changed it recently.
    pub fn to_dormant(&self, now: Time) -> Option<Dormant> {
        let is_busy = self.is_resizing() || self.is_lowering() || self.dropped_tail_end.is_some();
        let is_unused = self.is_empty(now) && self.recall.is_idle() && !self.is_pinned() && !is_busy;
        let sizes = self.sizes.to_dormant().filter(|_| is_unused && self.may_cache(now) && !self.is_wal_index)?;
        self.is_referenced().then_some(Dormant {
            references: self.references,
            sizes,
            invalidated_at: self.invalidated_at,
        })
    }

    pub fn is_referenced(&self) -> bool {
        self.references > 0
    }

    pub fn is_pinned(&self) -> bool {
        self.pin.is_some()
    }

    /// Gives up the pin to save memory. The kernel opens special files by itself, so those may be in use.
    pub fn unpin(&mut self) {
        self.pin.take_if(|(kind, _)| matches!(kind, FileKind::File | FileKind::Directory | FileKind::Symlink));
    }

    /// Records that this mount has removed the last name. After a change by another client, the kernel may have another.
    pub fn note_own_removal(&mut self) {
        self.is_removed_here = self.recalled_at.is_none();
    }

    /// Whether the pin of a regular file lasts only as long as the kernel is known to use the file.
    pub fn has_timed_pin(&self) -> bool {
        matches!(self.pin, Some((FileKind::File, _))) && !self.is_removed_here
    }

    /// Returns whether a timed pin is due. It is then renewed if `is_kept`, and otherwise dropped.
    pub fn expire_pin(&mut self, now: Time, is_kept: bool) -> bool {
        let is_due = self.has_timed_pin() && self.pin.is_some_and(|(_, at)| now.since(at) >= PINNED_FOR);
        if is_due {
            self.pin = is_kept.then_some((FileKind::File, now));
        }
        is_due
    }

    pub fn note_wal_index(&mut self) {
        self.is_wal_index = true;
    }

    pub fn is_wal_index(&self) -> bool {
        self.is_wal_index
    }

    pub fn note_cached_reader(&mut self) {
        self.has_cached_reader = true;
    }

    /// Whether the kernel has pages, or a read may fill some.
    pub fn uses_pages(&self) -> bool {
        self.has_cached_reader || self.has_pages || self.has_request(PageUse::Filling)
    }

    /// Makes the next invalidation find the reads that a new size has overtaken.
    pub fn expect_fills(&mut self) {
        if self.recall.fill_search() != FillSearch::Done && self.sizes.take_new_size() {
            self.recall.handle(Event::SizeSent);
        }
    }

    /// Records the return of the shared lease on a file with this modification time.
    pub fn note_returned_lease(&mut self, mtime: Option<Timestamp>) {
        self.recall.handle(Event::LeaseEnded);
        if self.has_dropped_pages {
            self.set_returned_mtime(mtime);
        }
    }

    pub fn note_attribute_reply(&mut self) {
        self.attribute_replies += 1;
    }

    /// The number of replies with attributes so far, if the thread of one may still change the pages.
    pub fn unapplied_replies(&self) -> Option<u64> {
        (self.attribute_replies > self.applied_replies).then_some(self.attribute_replies)
    }

    pub fn note_applied_replies(&mut self, count: u64) {
        self.applied_replies = self.applied_replies.max(count).min(self.attribute_replies);
    }

    pub fn is_settling(&self) -> bool {
        self.recall.is_settling()
    }

    /// Limits a size so that it exposes no zeros in a tail page that is still being dropped.
    pub fn limit_size(&self, size: u64) -> u64 {
        self.dropped_tail_end.map_or(size, |end| end.min(size))
    }

    pub fn start_resize(&mut self, is_truncation: bool) {
        self.resizes += 1;
        self.truncations.0 += u64::from(is_truncation);
        self.zeros_from = None;
    }

    pub fn finish_resize(&mut self, is_truncation: bool) {
        self.resizes = self.resizes.saturating_sub(1);
        self.truncations.1 = self.truncations.0.min(self.truncations.1 + u64::from(is_truncation));
    }

    pub fn truncations_started(&self) -> u64 {
        self.truncations.0
    }

    /// Whether one of the first `truncations` keeps the lease and holds back the kernel's write-backs.
    pub fn holds_back_pages(&self, truncations: u64) -> bool {
        self.truncations.1 < truncations.min(self.truncations.0) && !self.has_request(PageUse::Changing)
    }

    /// Whether a change by this mount may keep a page locked until the lease has been returned.
    pub fn is_changing_here(&self) -> bool {
        self.is_resizing() || self.has_request(PageUse::Changing) || self.has_request(PageUse::WritingBack)
    }

    fn has_request(&self, usage: PageUse) -> bool {
        self.requests.values().any(|request| request.1 == usage)
    }

    pub fn is_resizing(&self) -> bool {
        self.resizes > 0
    }

    pub fn start_lowering(&mut self) {
        self.lowerings += 1;
        self.has_long_tail = true;
    }

    pub fn finish_lowering(&mut self) {
        self.lowerings = self.lowerings.saturating_sub(1);
    }

    pub fn is_lowering(&self) -> bool {
        self.lowerings > 0
    }

    /// Whether a read from `offset` has to wait in a file of `size` bytes. The kernel takes the offset of an empty reply
    /// as the size, and then ignores the short replies for lower offsets.
    pub fn has_lower_short_read(&self, offset: u64, size: u64) -> bool {
        offset > size && (self.is_lowering() || self.request_in(&(size..offset), PageUse::Filling).is_some())
    }

    /// Records the reply to a read of `range` that fills pages of a file with this size.
    pub fn note_filled(&mut self, range: &Range<u64>, size: u64) {
        self.note_pages(range.end > size);
        if range.end > size {
            self.zeros_from = Some(self.zeros_from.unwrap_or(u64::MAX).min(size.max(range.start)));
            self.has_long_tail |= range.start > size;
        }
    }

    /// Records that a read has failed that reaches the end of a file with this size.
    pub fn note_failed_tail(&mut self, size: u64) {
        self.failed_tail = Some(self.failed_tail.unwrap_or(u64::MAX).min(size));
    }

    pub fn take_failed_tail(&mut self) -> Option<u64> {
        self.failed_tail.take()
    }

    /// Whether a read from `offset` must fail instead of waiting for the next lease. Its thread may hold an earlier
    /// page with zeros, which it compares with the size only after the reply.
    pub fn aborts_fill(&self, offset: u64) -> bool {
        self.is_invalidating() && self.zeros_from.is_some_and(|zeros| offset > zeros)
    }

    /// Whether another client has changed the inode within the last second.
    pub fn is_changing_elsewhere(&self, now: Time) -> bool {
        self.recalled_at.is_some_and(|at| now.since(at) < VALIDITY)
    }

    /// Drops the names and the split append that have timed out. Returns whether one is left that will time out.
    pub fn expire(&mut self, now: Time) -> bool {
        self.names.retain(|_, (_, sent)| now < late_expiry(*sent));
        self.split_append_at.take_if(|at| now.since(*at) >= SPLIT_APPEND_FOR);
        !self.names.is_empty() || self.awaits_append()
    }

    pub fn note_recall(&mut self, now: Time) {
        self.recalled_at = Some(now);
    }

    pub fn may_cache(&self, now: Time) -> bool {
        !self.is_invalidating() && self.recalled_at.is_none_or(|at| now.since(at) >= CONTENDED_FOR)
    }

    pub fn note_attributes(&mut self, now: Time) {
        self.attributes_until = Some(late_expiry(now));
    }

    pub fn note_changed_attributes(&mut self, now: Time) {
        self.change_until = Some(now + CHANGE_VALIDITY + REPLY_DELAY);
        self.attributes_until = self.attributes_until.max(self.change_until);
    }

    pub fn note_name(&mut self, name: &[u8], ino: Ino, now: Time) {
        self.names.insert(name.to_vec(), (ino, now));
    }

    pub fn name(&self, name: &[u8]) -> Option<(Ino, Time)> {
        self.names.get(name).copied()
    }

    pub fn note_pages(&mut self, reaches_end: bool) {
        self.has_pages = true;
        self.has_tail |= reaches_end;
    }

    pub fn has_pages(&self) -> bool {
        self.has_pages
    }

    /// Includes the pages that an invalidation has not dropped yet.
    pub fn may_have_pages(&self) -> bool {
        self.has_pages || self.is_invalidating()
    }

    /// Whether a page that the kernel writes back now was filled under the present lease.
    pub fn expects_write_back(&self) -> bool {
        self.has_pages || self.recall.is_collecting() || self.has_request(PageUse::Changing)
    }

    pub fn returned_mtime(&self) -> Option<Timestamp> {
        self.returned_mtime
    }

    pub fn set_returned_mtime(&mut self, mtime: Option<Timestamp>) {
        self.returned_mtime = mtime;
        self.has_dropped_pages = false;
    }

    pub fn note_resize(&mut self) {
        self.has_tail = self.has_pages;
    }

    /// Whether the kernel may still use anything that needs the lease.
    pub fn needs_lease(&self, now: Time) -> bool {
        self.may_have_pages()
            || self.recall.fill_search() == FillSearch::Due
            || !self.names.is_empty()
            || self.attributes_until > Some(now)
    }

    pub fn is_empty(&self, now: Time) -> bool {
        !self.needs_lease(now) && self.requests.is_empty()
    }

    pub fn is_invalidating(&self) -> bool {
        self.recall.is_invalidating()
    }

    pub fn invalidations(&self) -> u32 {
        self.invalidations
    }

    pub fn has_stores(&self) -> bool {
        self.recall.stores().is_some_and(|stores| !stores.is_empty())
    }

    /// Records that the kernel may have pages that no lease covers. Their write-back fails.
    pub fn note_stale_pages(&mut self) {
        self.note_pages(true);
        self.is_stale = true;
        self.set_returned_mtime(None);
    }

    pub fn is_stale(&self) -> bool {
        self.is_stale
    }

    pub fn lose_session(&mut self) {
        self.is_stale = self.has_pages || self.is_invalidating();
        self.split_append_at = None;
        self.recall.handle(Event::LeaseEnded);
        self.set_returned_mtime(None);
    }

    /// Returns `None` if an invalidation is running or none is needed.
    pub fn start_invalidation(&mut self, now: Time) -> Option<Cached> {
        if self.is_invalidating() || !self.needs_lease(now) {
            return None;
        }
        let may_have_fills = self.recall.fill_search() == FillSearch::Due;
        self.recall.handle(Event::InvalidationStarted);
        // The modification time of a later lease says nothing about stale pages.
        self.has_dropped_pages |= self.has_pages && !self.is_stale;
        Some(Cached {
            attributes_until: self.attributes_until.take(),
            change_until: self.change_until.take(),
            names: self.names.keys().cloned().collect(),
            named_at: self.names.values().map(|&(_, sent)| sent).max(),
            has_pages: mem::take(&mut self.has_pages),
            has_tail: self.has_tail,
            may_have_fills,
        })
    }

    /// Whether an invalidation has overtaken a request that arrived at this time. The kernel then ignores its reply.
    pub fn has_overtaken(&self, arrived: Time) -> bool {
        self.invalidated_at >= Some(arrived)
    }

    pub fn finish_invalidation(&mut self, now: Time) {
        self.recall.handle(Event::StoresMerged);
        self.invalidations = self.invalidations.wrapping_add(1);
        self.invalidated_at = Some(now);
        self.names.clear();
        self.sizes.note_invalidation();
        self.zeros_from = None;
        self.is_stale &= self.has_pages;
        self.has_tail &= self.has_pages;
    }

    pub fn add_request(&mut self, id: u64, pages: Range<u64>, usage: PageUse) {
        self.write_backs += u64::from(usage == PageUse::WritingBack);
        self.requests.insert(id, (pages, usage));
    }

    /// Returns whether pages may hold a write that has not happened.
    pub fn remove_request(&mut self, id: u64) -> bool {
        self.requests.remove(&id);
        self.waiting_writes.remove(&id).is_some()
    }

    pub fn add_waiting_write(&mut self, id: u64, offset: u64, data: Bytes) {
        self.waiting_writes.insert(id, (offset, data));
    }

    pub fn note_buffered(&mut self, id: u64) {
        self.waiting_writes.remove(&id);
    }

    /// The kernel copies a write into its pages only once, so a page that is read again meanwhile needs these bytes.
    pub fn waiting_writes_in(&self, range: &Range<u64>) -> Extents {
        let parts = self.waiting_writes.values().filter_map(|(offset, data)| overlap(*offset, data, range));
        parts.map(|(offset, data)| (offset, Bytes::copy_from_slice(data))).collect()
    }

    /// The pages of a request of this kind that overlaps the range. An aborted read is about to unlock its pages.
    pub fn request_in(&self, range: &Range<u64>, usage: PageUse) -> Option<Range<u64>> {
        let mut found = self.requests.values().filter(|request| request.1 == usage).map(|request| &request.0);
        let is_aborted = |pages: &Range<u64>| usage == PageUse::Filling && self.aborts_fill(pages.start);
        found.find(|pages| pages.start < range.end && range.start < pages.end && !is_aborted(pages)).cloned()
    }

    /// The number of write-backs so far, or `None` while one is unfinished.
    pub fn finished_write_backs(&self) -> Option<u64> {
        self.request_in(&(0..u64::MAX), PageUse::WritingBack).is_none().then_some(self.write_backs)
    }

    pub fn awaits_append(&self) -> bool {
        self.split_append_at.is_some()
    }

    pub fn set_split_append(&mut self, at: Option<Time>) {
        self.split_append_at = at;
    }

    /// Records that the file grows. Returns the bytes whose pages must be dropped, because they may show zeros.
    pub fn start_tail_drop(&mut self, old_size: u64) -> Option<Range<u64>> {
        self.zeros_from = None;
        if !mem::take(&mut self.has_tail) {
            return None;
        }
        self.tail_drops.0 += 1;
        self.dropped_tail_end = Some(self.limit_size(old_size));
        Some(old_size..if mem::take(&mut self.has_long_tail) { FILE_BYTES_MAX } else { old_size })
    }

    pub fn finish_tail_drop(&mut self) {
        self.tail_drops.1 = self.tail_drops.0.min(self.tail_drops.1 + 1);
        self.dropped_tail_end.take_if(|_| self.tail_drops.1 == self.tail_drops.0);
    }

    pub fn tail_drops_started(&self) -> u64 {
        self.tail_drops.0
    }

    /// Whether the pages agree with attributes that were read when `tail_drops` had started.
    pub fn has_settled(&self, tail_drops: u64) -> bool {
        !self.is_stale && !self.has_stores() && self.tail_drops.1 >= tail_drops.min(self.tail_drops.0)
    }
}
