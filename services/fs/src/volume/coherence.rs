//! Keeps the kernel's caches within the leases (decision 0320).
//!
//! An invalidation never waits for a request that waits for the lease: it skips that request's pages, and it lets names
//! expire. Only write-backs are served meanwhile.

use std::{mem, ops::Range, sync::Arc, time::Duration};

use mds_state::{
    CAPABILITIES_XATTR, Credentials, Errno, FILE_BYTES_MAX, FileKind, Ino, Inode,
    protocol::{Level, Operation, SetAttr},
};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use types::Time;

use super::{
    Lease, Response, State, Volume,
    mirror::{CHANGE_VALIDITY, Cached, Mirror, PageUse, REPLY_DELAY, VALIDITY, expiry, late_expiry},
    recall::Event,
};
use crate::{Attr, Result, kernel::KernelCache};

/// How long an invalidation runs before it counts as blocked by an unfinished request on its pages.
pub(super) const PATIENCE: Duration = Duration::from_millis(20);
/// How long a write under a range grant waits for the kernel to drop the pages that it has filled.
const FILLED_DROP_MAX: Duration = Duration::from_secs(5);
/// The pause before an inode is invalidated again that the kernel has not created yet.
const RETRY_PAUSE: Duration = Duration::from_millis(1);

/// Registers an unfinished request of the kernel. Dropping it takes the volume's lock.
pub(crate) struct PageRequest<'a> {
    volume: &'a Arc<Volume>,
    ino: Ino,
    pub(super) id: u64,
}

impl Drop for PageRequest<'_> {
    fn drop(&mut self) {
        let mut state = self.volume.lock();
        if state.mirrors.get_mut(self.ino).is_some_and(|mirror| mirror.remove_request(self.id) && mirror.has_pages()) {
            self.volume.give_up(&mut state, self.ino, Level::Pin);
        }
        // A read beyond the end may be waiting for this request.
        let has_fills = |mirror: &Mirror| mirror.request_in(&(0..u64::MAX), PageUse::Filling).is_some();
        if state.kernel(self.ino, |mirror| mirror.is_invalidating() || has_fills(mirror)) {
            self.volume.changed.notify_waiters();
        }
    }
}

/// A truncation that lets the lease go although the kernel holds back dirty pages. Dropping it takes the volume's lock.
struct Unleased<'a> {
    request: PageRequest<'a>,
    invalidations: Option<u32>,
}

impl<'a> Unleased<'a> {
    fn start(volume: &'a Arc<Volume>, ino: Ino) -> Self {
        let invalidations = volume.lock().mirrors.get(ino).map(Mirror::invalidations);
        Self { request: volume.register(ino, &(0..FILE_BYTES_MAX), PageUse::Changing), invalidations }
    }
}

/// Pages that an invalidation has skipped could overwrite what other clients have written since, so their write-back
/// fails. An MDS without `Resize` makes every truncation skip them, and they are written as they are.
impl Drop for Unleased<'_> {
    fn drop(&mut self) {
        let (volume, ino) = (self.request.volume, self.request.ino);
        let state = &mut *volume.lock();
        let Some(mirror) = state.mirrors.get_mut(ino) else { return };
        mirror.remove_request(self.request.id);
        if state.session.has_extensions() && self.invalidations != Some(mirror.invalidations()) {
            mirror.note_stale_pages();
            volume.invalidate(state, ino);
        }
    }
}

impl State {
    /// Whether the kernel has the inode, and the condition holds.
    pub(super) fn kernel(&self, ino: Ino, condition: impl FnOnce(&Mirror) -> bool) -> bool {
        self.mirrors.get(ino).is_some_and(condition)
    }

    /// The mirror of an inode, for recording something that times out.
    pub(super) fn timed_mirror(&mut self, ino: Ino) -> &mut Mirror {
        self.expiring.insert(ino);
        self.mirrors.get_or_add(ino)
    }

    /// Whether the lease on the inode is certain to outlast a reply that the kernel caches now.
    fn covers_reply(&self, ino: Ino, now: Time) -> bool {
        self.session.is_valid_at(expiry(now)) && self.keeps_shared(ino) && !self.kernel(ino, Mirror::is_invalidating)
    }

    fn may_cache(&self, ino: Ino, now: Time) -> bool {
        self.covers_reply(ino, now) && self.mirrors.get(ino).is_none_or(|mirror| mirror.may_cache(now))
    }

    /// Describes the first inode whose recall contradicts its lease or the kernel's caches.
    pub(super) fn find_violation(&self, now: Time) -> Option<String> {
        self.mirrors.iter().filter(|(_, mirror)| !mirror.is_invalidating()).find_map(|(ino, mirror)| {
            let node = self.leases.get(ino);
            let is_shared = node.is_some_and(|node| node.level == Level::Shared);
            let is_returning = node.is_some_and(|node| node.lowering_to.is_some());
            let rules = [
                (!mirror.is_stale(), "stale pages are not being dropped"),
                (mirror.recall.is_idle() || is_returning, "a recall has outlived its lease"),
                (mirror.recall.is_idle() || !self.data.has_file(ino), "data is cached during a recall"),
                (!mirror.is_settling() || is_shared, "reads are served without a shared lease"),
                (!mirror.needs_lease(now) || is_shared || is_returning, "the kernel caches without a lease"),
                (is_shared || !self.data.has_file(ino), "data is cached without a lease"),
            ];
            let (_, violation) = rules.into_iter().find(|(holds, _)| !holds)?;
            Some(format!("inode {ino}: {violation}: {mirror:?}"))
        })
    }

    fn has_entry(&self, directory: Ino, name: &[u8], ino: Ino) -> bool {
        self.leases.get(directory).and_then(|node| node.entry(name)) == Some(ino)
    }
}

impl Volume {
    pub(super) fn kernel(&self) -> &dyn KernelCache {
        &**self.front_end.kernel.get().expect("only a front end with a kernel makes these calls")
    }

    pub(super) fn can_prune(&self) -> bool {
        self.front_end.kernel.get().is_some_and(|kernel| kernel.can_prune())
    }

    pub(super) fn page_bytes(&self) -> u64 {
        self.kernel().page_bytes()
    }

    fn instant(&self, time: Time) -> Instant {
        Instant::now() + time.since(self.backend.now().min(time))
    }

    pub fn remember(&self, ino: Ino, kind: FileKind) {
        self.lock().timed_mirror(ino).remember(kind, self.backend.now());
    }

    pub fn inherit_pages(self: &Arc<Self>, ino: Ino) {
        let mut state = self.lock();
        let mirror = state.timed_mirror(ino);
        mirror.remember(FileKind::File, self.backend.now());
        mirror.note_stale_pages();
        mirror.sizes.raise_size(FILE_BYTES_MAX);
        self.invalidate(&mut state, ino);
    }

    pub fn is_referenced(&self, ino: Ino) -> bool {
        self.lock().mirrors.is_referenced(ino)
    }

    pub fn is_changing_elsewhere(&self, ino: Ino) -> bool {
        self.lock().kernel(ino, |mirror| mirror.is_changing_elsewhere(self.backend.now()))
    }

    pub fn note_wal_index(&self, ino: Ino) {
        self.lock().mirrors.get_mut(ino).into_iter().for_each(Mirror::note_wal_index);
    }

    pub fn has_cached_pages(&self, ino: Ino) -> bool {
        self.lock().kernel(ino, Mirror::has_pages)
    }

    /// Counts a reference while a lease keeps the file from being purged. A path walk never waits for a directory.
    pub async fn pin(&self, ino: Ino, kind: FileKind) -> Result<()> {
        let mut _lease = None;
        loop {
            {
                let mut state = self.lock();
                if kind == FileKind::Directory || state.leases.get(ino).is_some_and(|node| node.level > Level::None) {
                    state.timed_mirror(ino).remember(kind, self.backend.now());
                    return Ok(());
                }
            }
            _lease = self.ask(0, Operation::Acquire { ino, write: None }).await?.lease;
        }
    }

    pub fn remember_listed(&self, directory: Ino, name: &[u8], ino: Ino) -> Option<Inode> {
        let (mut state, now) = (self.lock(), self.backend.now());
        let is_current = state.may_cache(ino, now) && state.has_entry(directory, name, ino);
        let inode = state.cached(ino).filter(|_| is_current && state.leases[ino].grant.is_none())?;
        state.timed_mirror(ino).remember(inode.kind, now);
        Some(inode)
    }

    pub fn forget(self: &Arc<Self>, ino: Ino, count: u64) {
        let mut state = self.lock();
        let Some(mirror) = state.mirrors.get_mut(ino) else { return };
        mirror.forget(count);
        if !mirror.is_referenced() && !mirror.is_invalidating() {
            state.mirrors.remove(ino);
            self.relax(&mut state, ino);
        }
    }

    pub fn cache_attributes(&self, attr: &Attr) -> Duration {
        let (mut state, now, ino) = (self.lock(), self.backend.now(), attr.id.number());
        state.note_replied_size(ino, attr.size);
        // A walk can outrun the notices that evict its inodes. Attributes that the kernel does not cache need none.
        let may_cache = state.may_cache(ino, now) && !state.leases.has_backlog(self.front_end.cache_bytes());
        if !may_cache || state.cached(ino).is_none_or(|inode| Attr::of(attr.id, &inode) != *attr) {
            return Duration::ZERO;
        }
        state.mirrors.get_or_add(ino).note_attributes(now);
        VALIDITY
    }

    /// A recall waits for such attributes, so the files of a directory that another client uses get none.
    pub fn cache_changed_attributes(&self, attr: &Attr) -> Duration {
        let mut state = self.lock();
        let now = self.backend.now();
        let ino = attr.id.number();
        let directory = state.leases.get(ino).map_or(0, |node| node.logged.directory);
        let is_unshared = state.may_cache(ino, now) && state.may_cache(directory, now);
        if !is_unshared || state.cached(ino).is_none_or(|inode| Attr::of(attr.id, &inode) != *attr) {
            return Duration::ZERO;
        }
        state.mirrors.get_or_add(ino).note_changed_attributes(now);
        CHANGE_VALIDITY
    }

    pub fn cache_name(&self, directory: Ino, name: &[u8], ino: Ino) -> Duration {
        let (mut state, now) = (self.lock(), self.backend.now());
        if !state.may_cache(directory, now) || !state.has_entry(directory, name, ino) {
            return Duration::ZERO;
        }
        state.timed_mirror(directory).note_name(name, ino, now);
        VALIDITY
    }

    /// Records the new names of a rename, or waits until an old name has expired if no lease covers the new one.
    pub async fn move_cached_names(&self, from: (Ino, &[u8]), to: (Ino, &[u8]), is_exchange: bool) {
        let mut uncovered = None;
        {
            let (mut state, now) = (self.lock(), self.backend.now());
            let moves =
                [(from, to), (to, from)].map(|(old, new)| Some((old.0, new, state.mirrors.get(old.0)?.name(old.1)?)));
            for (source, (directory, name), (ino, sent)) in
                moves.into_iter().take(1 + usize::from(is_exchange)).flatten()
            {
                if state.covers_reply(directory, now) && state.has_entry(directory, name, ino) {
                    state.timed_mirror(directory).note_name(name, ino, now);
                } else if ino != 0 {
                    state.timed_mirror(source).note_recall(now);
                    uncovered = uncovered.max(Some(sent));
                }
            }
        }
        if let Some(sent) = uncovered {
            sleep_until(self.instant(expiry(sent))).await;
        }
    }

    /// Waits until the kernel has no pages that are older than the attributes that the caller has read.
    pub async fn await_pages(&self, ino: Ino) {
        let mut started = None;
        self.until(|state| {
            let Some(mirror) = state.mirrors.get(ino) else { return Some(()) };
            mirror.has_settled(*started.get_or_insert(mirror.tail_drops_started())).then_some(())
        })
        .await;
    }

    pub(super) fn register<'a>(self: &'a Arc<Self>, ino: Ino, bytes: &Range<u64>, usage: PageUse) -> PageRequest<'a> {
        let (mut state, page) = (self.lock(), self.page_bytes());
        state.page_requests += 1;
        let (id, pages) =
            (state.page_requests, bytes.start - bytes.start % page..bytes.end.div_ceil(page).saturating_mul(page));
        state.mirrors.get_or_add(ino).add_request(id, pages, usage);
        if usage != PageUse::Filling && state.kernel(ino, |mirror| mirror.is_settling() || mirror.is_invalidating()) {
            self.changed.notify_waiters();
        }
        PageRequest { volume: self, ino, id }
    }

    pub async fn remove_capabilities(self: &Arc<Self>, ino: Ino) -> Result<()> {
        if !self.peek(ino).await?.has_capabilities() {
            return Ok(());
        }
        let removal = Operation::SetXattr { ino, name: CAPABILITIES_XATTR.to_vec(), value: None, flags: 0 };
        match self.change(&Credentials::root(), removal).await {
            Ok(_) | Err(Errno::ENODATA) => Ok(()),
            Err(errno) => Err(errno),
        }
    }

    /// Changes the size, and removes the capabilities for a kernel. That holds back the file's dirty pages meanwhile, so
    /// a recall has to wait for the reply, and any other change could deadlock unless it is [`Unleased`].
    pub async fn resize(
        self: &Arc<Self>,
        ino: Ino,
        changes: SetAttr,
        is_open: bool,
        caller: &Credentials,
    ) -> Result<Response> {
        if self.front_end.kernel.get().is_none() {
            return self.call(0, caller, Operation::SetAttr { ino, changes, is_open }).await;
        }
        let end_grant_early = |is_early: bool| {
            let mut state = self.lock();
            let is_needed = is_early || state.kernel(ino, Mirror::has_stores);
            state.leases.get_mut(ino).into_iter().for_each(|node| node.needs_other_grant = is_needed);
            state.mirrors.get_or_add(ino).note_resize();
            self.advance(&mut state, ino);
        };
        end_grant_early(true);
        let resized = self.call(0, caller, Operation::Resize { ino, changes, is_open }).await;
        end_grant_early(false);
        let response = match resized {
            Err(Errno::EOPNOTSUPP) => {
                let _unleased = Unleased::start(self, ino);
                self.remove_capabilities(ino).await?;
                self.call(0, caller, Operation::SetAttr { ino, changes, is_open }).await?
            }
            resized => resized?,
        };
        if let Some(size) = changes.size {
            self.lock().stores_mut(ino).into_iter().for_each(|stores| stores.truncate(size));
        }
        // The `Resize` of release 4 keeps the capabilities.
        if self.peek(ino).await?.has_capabilities() {
            let _unleased = Unleased::start(self, ino);
            self.remove_capabilities(ino).await?;
        }
        Ok(response)
    }

    /// Returns the leases that were kept for something that has timed out. A file that another client may have removed
    /// stays pinned only if the kernel does not forget it on request.
    pub(super) fn expire_mirrors(self: &Arc<Self>, state: &mut State, now: Time) {
        let can_prune = self.can_prune();
        let mut pruned = Vec::new();
        for ino in mem::take(&mut state.expiring) {
            let Some(mirror) = state.mirrors.get_mut(ino) else { continue };
            let before = (mirror.is_pinned(), mirror.awaits_append());
            let is_linked = state.leases.get(ino).is_some_and(|node| node.is_linked());
            if !is_linked && mirror.expire_pin(now, can_prune) && can_prune {
                pruned.push(self.root.sibling(ino));
            }
            state.expiring.extend((mirror.expire(now) || (!is_linked && mirror.has_timed_pin())).then_some(ino));
            if before != (mirror.is_pinned(), mirror.awaits_append()) {
                state.mirrors.note_unleased(ino);
                self.relax(state, ino);
            }
        }
        if !pruned.is_empty() {
            self.kernel().prune(pruned);
        }
    }

    /// Frees the records of the inodes that have left the cache, and asks the kernel to forget those inodes.
    pub(super) fn compact_mirrors(&self, state: &mut State) {
        let compacted = state.mirrors.compact(self.backend.now(), |ino| state.leases.contains(ino));
        for ino in &compacted {
            state.expiring.remove(ino);
        }
        if !compacted.is_empty() && self.can_prune() {
            self.kernel().prune(compacted.into_iter().map(|ino| self.root.sibling(ino)).collect());
        }
    }

    /// Starts to drop what the kernel caches of an inode. Returns whether the lease has to wait for that.
    pub(super) fn invalidate(self: &Arc<Self>, state: &mut State, ino: Ino) -> bool {
        let Some(mirror) = state.mirrors.get_mut(ino) else { return false };
        if let Some(cached) = mirror.start_invalidation(self.backend.now()) {
            state.leases.start_invalidation();
            self.runtime.spawn(Arc::clone(self).run_invalidation(ino, state.session.generation(), cached));
            self.changed.notify_waiters();
        }
        mirror.is_invalidating()
    }

    async fn run_invalidation(self: Arc<Self>, ino: Ino, generation: u64, cached: Cached) {
        let id = self.root.sibling(ino);
        if let Some(until) = cached.change_until.filter(|&until| until > self.backend.now()) {
            sleep_until(self.instant(until)).await;
        }
        // The kernel may be about to create the inode from a reply, or its FORGET may be on its way.
        while cached.attributes_until > Some(self.backend.now())
            && !self.kernel().drop_attributes(id).await
            && self.lock().kernel(ino, Mirror::is_referenced)
        {
            platform::pause(RETRY_PAUSE).await;
        }
        if let Some(sent) = cached.named_at.filter(|&sent| late_expiry(sent) > self.backend.now()) {
            // The kernel stores a revalidated name without the directory's lock.
            sleep_until(self.instant(sent + REPLY_DELAY)).await;
            self.await_unsent(ino).await;
            self.kernel().await_replies(id).await;
            let expired = late_expiry(sent).min(self.backend.now() + VALIDITY);
            if timeout_at(self.instant(expired), self.kernel().expire_names(id, cached.names)).await.is_err() {
                tracing::debug!(ino, "the names of a locked directory have expired");
            }
        }
        if cached.may_have_fills {
            // The notice finds only the reads that a size has overtaken by then.
            self.lock().mirrors.get_mut(ino).into_iter().for_each(|mirror| mirror.sizes.note_late_sizes());
            self.kernel().await_replies(id).await;
        }
        let drops_pages = cached.has_pages || cached.may_have_fills;
        let has_skipped = drops_pages && self.drop_pages(ino, 0..FILE_BYTES_MAX).await;
        self.lock().mirrors.get_or_add(ino).recall.handle(Event::PagesDropped);
        if drops_pages {
            // A reader compares the size with its page only after it has found the page. A notice that has skipped
            // pages may have overtaken a read that has not arrived yet.
            self.await_readers(ino, cached.has_tail || has_skipped).await;
            if cached.has_pages && self.kernel().copies_dirty_pages() && self.lock().mappable.contains(&ino) {
                self.await_copied_pages(ino).await;
            }
        }
        if self.lock().has_readers(ino) {
            // A request for the size that the notices have overtaken must arrive before the invalidation ends.
            self.kernel().await_requests(id).await;
        }
        let finish = |state: &mut State| {
            let mirror = state.mirrors.get_mut(ino).expect("a mirror outlives its invalidation");
            mirror.finished_write_backs()?;
            mirror.recall.handle(Event::ReadersFinished);
            if mirror.has_stores() {
                // Other clients may write under this lease now, so its modification time would not reveal them.
                mirror.set_returned_mtime(None);
                return Some(false);
            }
            mirror.finish_invalidation(self.backend.now());
            state.leases.finish_invalidation();
            if mirror.is_stale() {
                self.invalidate(state, ino);
            } else if !mirror.is_referenced() && mirror.is_empty(self.backend.now()) {
                state.mirrors.remove(ino);
            }
            self.advance(state, ino);
            Some(true)
        };
        while !self.until(finish).await {
            self.apply_stores(ino, generation).await;
        }
        self.changed.notify_waiters();
    }

    /// Waits for the kernel's threads, but thoroughly only if the file is open for reading.
    async fn await_readers(&self, ino: Ino, is_thorough: bool) {
        let is_thorough = is_thorough && self.lock().has_readers(ino);
        self.await_threads(ino, is_thorough).await;
    }

    /// Drops the pages at the old end of a file that has grown. The kernel would otherwise show the zeros in them
    /// as soon as it learns the new size.
    pub(super) async fn drop_tail(self: Arc<Self>, ino: Ino, tail: Range<u64>, is_thorough: bool) {
        let page = self.page_bytes();
        self.drop_pages(ino, tail.start - tail.start % page..tail.end.next_multiple_of(page)).await;
        self.await_readers(ino, is_thorough).await;
        if let Some(mirror) = self.lock().mirrors.get_mut(ino) {
            mirror.finish_tail_drop();
        }
        self.changed.notify_waiters();
    }

    /// Drops the empty pages that a failed readahead has left at the end of a file, before an allocation returns.
    ///
    /// The allocation overtakes the next read of the end, so that read may fail too. The kernel repeats it only if it
    /// finds no page. After a write, the new modification time makes the kernel drop the pages by itself.
    pub async fn drop_failed_tail(&self, ino: Ino) {
        let failed = self.lock().mirrors.get_mut(ino).and_then(Mirror::take_failed_tail);
        if let Some(size) = failed {
            self.drop_pages(ino, size - size % self.page_bytes()..FILE_BYTES_MAX).await;
        }
    }

    /// Drops the pages that a direct write has outdated, before that write returns.
    pub(super) async fn drop_bypassed(self: Arc<Self>, ino: Ino, written: Range<u64>) {
        let page = self.page_bytes();
        self.drop_pages(ino, written.start - written.start % page..written.end.next_multiple_of(page)).await;
    }

    /// Drops the pages that a write under a range grant has filled, before that write returns. Otherwise a request for
    /// the size would end the grant with an invalidation, and the kernel discards a reply that one has overtaken.
    pub(super) async fn drop_filled(self: Arc<Self>, ino: Ino, written: Range<u64>, _lease: Lease) {
        let page = self.page_bytes();
        let filled = written.start.next_multiple_of(page)..written.end - written.end % page;
        if filled.is_empty()
            || timeout(FILLED_DROP_MAX, self.kernel().drop_pages(self.root.sibling(ino), filled)).await.is_ok()
        {
            return;
        }
        tracing::warn!(ino, "the kernel keeps written pages locked; writers will take whole files from now on");
        let mut state = self.lock();
        state.write_back.avoid_ranges();
        state.mirrors.get_or_add(ino).note_pages(false);
        self.give_up(&mut state, ino, Level::Pin);
    }

    /// Returns whether locked pages were skipped.
    async fn drop_pages(&self, ino: Ino, range: Range<u64>) -> bool {
        let mut ranges = vec![range];
        let mut has_skipped = false;
        while let Some(range) = ranges.pop() {
            if !range.is_empty()
                && let Err(locked) = self.try_drop_pages(ino, &range).await
            {
                // The invalidation may have been slow for another reason, so the pages get one of their own.
                let locked = locked.start.max(range.start)..locked.end.min(range.end);
                ranges.extend((locked != range).then(|| locked.clone()));
                ranges.extend([range.start..locked.start, locked.end..range.end]);
                has_skipped = true;
            }
        }
        has_skipped
    }

    /// Fails with pages that an unfinished request has locked. Such pages have no content that could become stale.
    async fn try_drop_pages(&self, ino: Ino, range: &Range<u64>) -> std::result::Result<(), Range<u64>> {
        let check =
            |usage| self.lock().mirrors.get(ino).and_then(|mirror| mirror.request_in(range, usage)).map_or(Ok(()), Err);
        let progress = || self.lock().mirrors.get(ino).and_then(Mirror::finished_write_backs);
        check(PageUse::Filling)?;
        let (mut before, mut dropping) = (progress(), self.kernel().drop_pages(self.root.sibling(ino), range.clone()));
        while timeout(PATIENCE, &mut dropping).await.is_err() {
            check(PageUse::Filling)?;
            if mem::replace(&mut before, progress()) == before && before.is_some() {
                check(PageUse::Changing)?;
            }
        }
        Ok(())
    }
}
