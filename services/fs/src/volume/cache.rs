//! What the client holds and caches for each inode, and how it returns leases.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use mds_state::{
    Errno, Ino, Inode, Timestamp,
    deferred::{ALL_EXCLUSIVE, LogEntry},
    format::{self, Entry},
    protocol::{
        Claim, ClientMessage, Context, Flush, InodeUpdate, Level, Name, Operation, Outcome, Release, Reply, Request,
        WriteGrant, Written,
    },
};
use types::Time;

use super::{
    Response, State, Volume, data_cache::DataCache, deferring::Logged, is_change, mirror::Mirror, recall::Event,
};
use crate::{Handle, Result, buffer::Buffer};

/// A page of a listing is requested again once it has lost this many inodes. One request brings them all back.
const RELIST_INODES: usize = 4;

#[derive(Debug)]
pub(super) struct Grant {
    pub id: u64,
    pub data_end: u64,
    /// The end of the data that the OSDs have.
    pub stored_end: u64,
    /// The file's creation time, from the first write on. A reconnect drops the cached inode.
    pub created: Timestamp,
    pub window: Range<u64>,
    pub context: Arc<Context>,
    /// For a range grant: the range, and the inode without the writes of the present writers.
    pub part: Option<(Range<u64>, Inode)>,
    /// The inode had a deferred change under this grant.
    pub ends_in_log: bool,
    /// The `stored_end` that a `Sync` has made durable under this grant, and the node's `resizes` at that time.
    pub synced: Option<(u64, u32)>,
}

impl Grant {
    pub fn new(WriteGrant { grant: id, data_end, window, context, .. }: WriteGrant) -> Self {
        Self {
            id,
            data_end,
            stored_end: data_end,
            created: Timestamp::default(),
            window,
            context: Arc::new(context),
            part: None,
            ends_in_log: false,
            synced: None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Open {
    pub is_readable: bool,
    pub is_writable: bool,
    /// Buffered data or locks were lost with a session, so every later call fails.
    pub is_lost: bool,
    /// A failed write that no `fsync` of the handle has reported yet.
    pub error: Option<Errno>,
    /// The next write also reports `error`.
    pub fails_write: bool,
    /// A `close` also reports `error`.
    pub fails_close: bool,
}

/// A part of a listing.
#[derive(Debug)]
struct Page {
    entries: Vec<(u64, Entry)>,
    next: Option<u64>,
    /// The entries whose inodes were cached when the page arrived.
    described: usize,
}

/// The cached names of a directory.
#[derive(Debug, Default)]
struct Entries {
    /// Zero stands for a name that does not exist.
    names: BTreeMap<Vec<u8>, Ino>,
    existing: u64,
    /// By the position at which each starts.
    pages: BTreeMap<u64, Page>,
}

impl Entries {
    fn insert(&mut self, name: Vec<u8>, ino: Ino) {
        self.existing += u64::from(ino != 0);
        self.existing -= u64::from(self.names.insert(name, ino).is_some_and(|old| old != 0));
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}

#[derive(Debug, Default)]
pub(super) struct Node {
    pub level: Level,
    serial: u64,
    /// The inode as the MDS last reported it. Cached only under a shared lease, as are `entries`.
    inode: Option<Inode>,
    entries: Entries,
    pub grant: Option<Box<Grant>>,
    /// The start of the last range grant.
    pub range_start: Option<u64>,
    /// Counts the replies to `Resize`.
    pub resizes: u32,
    /// When the MDS's reply to this client's last `Create` or `SetAttr` of the inode arrived.
    pub changed_at: Option<Time>,
    pub logged: Logged,
    /// This client's writes that `inode` does not reflect.
    pub written: Option<Written>,
    pub buffer: Buffer,
    pub flushes_started: u64,
    pub flushes_finished: u64,
    /// Another flush follows the one in flight.
    pub is_flush_wanted: bool,
    /// The number of [`Lease`] values.
    users: u32,
    /// The level to which the lease is lowered once it has no users and no buffered data.
    pub lowering_to: Option<Level>,
    /// A write-back or a resize waits for the end of the grant, so it ends although the kernel still has pages.
    pub needs_other_grant: bool,
    /// The file was created without a name, and may get one.
    pub is_unnamed: bool,
    pub opens: BTreeMap<Handle, Open>,
    /// The kernel may have cached the file's data.
    pub was_opened: bool,
    /// The file was opened for writing, so the pages that the kernel reads are cached here too.
    pub was_writable: bool,
    /// The last write came through the kernel's page cache, so flushed data is cached here too.
    pub writes_pages: bool,
    pub last_use: u64,
}

impl Node {
    /// The inode with this client's own writes.
    pub fn view(&self) -> Option<Inode> {
        let mut inode = self.inode.clone()?;
        if let Some(written) = self.written {
            written.apply(&mut inode);
        }
        Some(inode)
    }

    /// The inode of a name in this directory, or zero if the name does not exist. `None` if only the MDS knows.
    pub fn entry(&self, name: &[u8]) -> Option<Ino> {
        self.entries.names.get(name).copied().or(self.has_all_entries().then_some(0))
    }

    pub fn has_all_entries(&self) -> bool {
        // The size of a directory is the number of its entries.
        self.inode.as_ref().is_some_and(|inode| inode.size == self.entries.existing)
    }

    /// The inodes of the cached names.
    pub fn children(&self) -> impl Iterator<Item = Ino> {
        self.entries.names.values().copied().filter(|&ino| ino != 0)
    }

    /// Takes in the result of a deferred change of [`Self::view`].
    pub fn apply_deferred(&mut self, mut inode: Inode) {
        if let (Some(written), Some(stored)) = (&mut self.written, &self.inode) {
            // A failed flush must still be able to take its growth back.
            (written.mtime, inode.size, inode.data_end) = (inode.mtime, stored.size, stored.data_end);
        }
        if let Some(grant) = &mut self.grant {
            grant.ends_in_log = true;
        }
        (self.level, self.inode) = (Level::Shared, Some(inode));
    }

    /// Whether the inode is known to have a name. Another client cannot remove it without a recall.
    pub fn is_linked(&self) -> bool {
        self.inode.as_ref().is_some_and(|inode| inode.nlink > 0)
    }

    pub fn has_range_grant(&self) -> bool {
        self.grant.as_ref().is_some_and(|grant| grant.part.is_some())
    }

    /// Whether a `Sync` would store only new times. The first one under a grant also waits for the recalls of other
    /// clients' caches, and no client caches the file afterwards.
    pub fn is_size_synced(&self) -> bool {
        let grant = self.grant.as_ref().filter(|grant| grant.part.is_none());
        grant.is_some_and(|grant| grant.synced == Some((grant.stored_end, self.resizes)))
    }

    /// The writes that the OSDs have.
    pub fn flush_report(&self) -> Option<Flush> {
        let grant = self.grant.as_ref()?;
        Some(Flush {
            grant: grant.id,
            written: self.written.map(|written| Written { data_end: grant.stored_end, ..written }),
        })
    }

    pub fn assert_invariants(&self) {
        let is_cached = self.inode.is_some() || !self.entries.names.is_empty() || !self.entries.pages.is_empty();
        assert!(!is_cached || self.level == Level::Shared, "metadata is cached without a lease");
        assert!(self.buffer.bytes() == 0 || self.grant.is_some(), "data is buffered without a write grant");
        let running = self.flushes_started - self.flushes_finished;
        assert_eq!(running, u64::from(self.buffer.is_flushing()), "one flush of a file runs at a time");
        if let Some(grant) = &self.grant {
            assert_eq!(self.level == Level::Shared, grant.part.is_none(), "only a whole grant includes a shared lease");
            let end = self.written.map_or(grant.stored_end, |written| written.data_end);
            assert!(end <= grant.window.end.max(grant.data_end), "a write is outside its grant");
            assert!(end <= grant.stored_end || self.buffer.bytes() > 0, "the size covers data that was dropped");
        }
    }

    pub fn is_idle(&self) -> bool {
        self.users == 0
            && self.opens.is_empty()
            && self.grant.is_none()
            && self.lowering_to.is_none()
            && self.logged.entries == 0
    }

    /// The cached names and pages of a directory.
    pub fn entry_count(&self) -> usize {
        self.entries.names.len() + self.entries.pages.len()
    }

    /// Drops the pages of a listing, and the names whose inodes are not wanted.
    pub fn retain_names(&mut self, is_wanted: impl Fn(Ino) -> bool) {
        let names = std::mem::take(&mut self.entries).names;
        names.into_iter().filter(|&(_, ino)| is_wanted(ino)).for_each(|(name, ino)| self.entries.insert(name, ino));
    }

    pub fn forget_entries(&mut self) {
        self.entries.clear();
    }

    fn forget_metadata(&mut self) {
        self.inode = None;
        self.entries.clear();
        if self.grant.is_none() {
            self.written = None;
        }
    }
}

/// Keeps a lease from being returned. Dropping it takes the volume's lock.
pub(crate) struct Lease {
    volume: Arc<Volume>,
    ino: Ino,
    pub(super) generation: u64,
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut state = self.volume.lock();
        if state.session.generation() == self.generation
            && let Some(node) = state.leases.get_mut(self.ino)
        {
            node.users -= 1;
            self.volume.advance(&mut state, self.ino);
        }
    }
}

impl State {
    pub(super) fn cached(&mut self, ino: Ino) -> Option<Inode> {
        let node = self.leases.touch(ino)?;
        node.assert_invariants();
        node.view()
    }

    fn metadata_budget(&self, cache_bytes: u64) -> u64 {
        cache_bytes - self.data.read_bytes().min(cache_bytes / 2)
    }

    pub(super) fn trim_data(&mut self, cache_bytes: u64) {
        self.data.shrink_to(cache_bytes - self.leases.bytes().min(self.metadata_budget(cache_bytes)));
    }

    fn count_cached(&self, entries: &[(u64, Entry)]) -> usize {
        entries.iter().filter(|(_, entry)| self.keeps_shared(entry.ino)).count()
    }

    /// The cached entries of a directory from a position on. Their inodes count as used, because lookups often follow.
    pub(super) fn listing(&mut self, directory: Ino, position: u64) -> Option<Outcome> {
        let (&start, page) = self.leases.get(directory)?.entries.pages.range(..=position).next_back()?;
        let (first, next) = (page.entries.partition_point(|entry| entry.0 < position), page.next);
        if next.is_some_and(|next| position >= next) {
            return None;
        }
        if first == 0 && self.count_cached(&page.entries) + RELIST_INODES <= page.described {
            self.leases.get_mut(directory)?.entries.pages.remove(&start);
            return None;
        }
        let entries = page.entries[first..].to_vec();
        for (_, entry) in &entries {
            self.leases.touch(entry.ino);
        }
        Some(Outcome::Entries { entries, next })
    }

    /// Whether the inode has a shared lease that is not being returned.
    pub(super) fn keeps_shared(&self, ino: Ino) -> bool {
        self.leases.get(ino).is_some_and(|node| node.level.min(node.lowering_to.unwrap_or(node.level)) == Level::Shared)
    }

    /// The inode as the holder of a range grant knows it. Its size is a lower bound.
    pub(super) fn range_view(&self, ino: Ino) -> Option<Inode> {
        let node = self.leases.get(ino)?;
        let mut inode = node.grant.as_ref()?.part.as_ref()?.1.clone();
        if let Some(written) = node.written {
            written.apply(&mut inode);
        }
        Some(inode)
    }

    pub(super) fn set_grant(&mut self, ino: Ino, grant: Grant) -> &mut Node {
        self.write_back.add_writer(ino);
        let node = self.leases.get_or_add(ino);
        assert_eq!(node.buffer.bytes(), 0, "a write grant arrives only after the previous one was flushed");
        (node.grant, node.written) = (Some(Box::new(grant)), None);
        node
    }

    /// Whether the entries of a directory that a reply shows may be cached.
    fn accepts_entries(&self, directory: Ino) -> bool {
        self.leases.get(directory).is_some_and(|node| node.level == Level::Shared && node.logged.changes == 0)
    }

    /// Caches a name of a leased directory.
    pub(super) fn note_entry(&mut self, name: Name, ino: Ino, is_changed: bool) {
        let entries = &mut self.leases.get_mut(name.directory).expect("the directory is leased").entries;
        entries.insert(name.name, ino);
        if is_changed {
            entries.pages.clear();
        }
        self.leases.note_entry();
        if let Some(child) = self.leases.get_mut(ino) {
            child.logged.directory = name.directory;
        }
    }

    /// Sends the releases of `work` together, because a full send queue would end the connection.
    pub(super) fn with_one_release_message(&mut self, work: impl FnOnce(&mut Self)) {
        self.leases.start_collecting();
        work(self);
        if let Some(releases) = self.leases.finish_collecting() {
            self.session.send(&ClientMessage::Release(releases));
        }
    }

    fn send_release(&mut self, release: Release) {
        if release.level < Level::Shared {
            self.log.forget_lease(release.ino);
        }
        if let Some(release) = self.leases.collect(release) {
            self.session.send(&ClientMessage::Release(vec![release]));
        }
    }

    /// Takes in an inode from a reply, and returns it with this client's own writes.
    fn update(&mut self, InodeUpdate { ino, inode, lease, is_writer }: InodeUpdate) -> Option<Inode> {
        if let Some(serial) = lease {
            let node = self.leases.get_or_add(ino);
            (node.level, node.serial) = (Level::Shared, serial);
        }
        let Some(node) = self.leases.get_mut(ino).filter(|node| node.level == Level::Shared) else {
            return (!is_writer).then_some(inode);
        };
        if node.logged.changes > 0 {
            return self.cached(ino);
        }
        // A loss must reach the parent of a directory that was not looked up by name, such as a working directory.
        if inode.is_directory() && inode.parent != ino {
            node.logged.directory = inode.parent;
        }
        if !is_writer {
            node.written = None;
        }
        // The MDS had not received the end of the write grant, and what was written under it is no longer known here.
        let is_outdated = is_writer && node.grant.is_none() && node.written.is_none();
        node.inode = (!is_outdated).then_some(inode);
        self.cached(ino)
    }
}

impl Volume {
    pub(super) fn hold(self: &Arc<Self>, state: &mut State, ino: Ino) -> Lease {
        state.leases.get_or_add(ino).users += 1;
        Lease { volume: Arc::clone(self), ino, generation: state.session.generation() }
    }

    /// Applies a reply to the cache. Replies and recalls are applied in the order of their arrival.
    pub(super) fn absorb(self: &Arc<Self>, state: &mut State, request: &Request, reply: Reply) -> Result<Response> {
        let Reply { barrier, result, inodes, entries, write, .. } = reply;
        state.session.raise_barrier(barrier);
        let outcome = result?;
        if request.snapshot != 0 {
            let inodes: Vec<_> = inodes.into_iter().map(|update| (update.ino, update.inode)).collect();
            // Other front ends notice the removal of a snapshot at once.
            if self.front_end.kernel.get().is_some() {
                let mut names = entries;
                if let (&Operation::ReadDir { directory, .. }, Outcome::Entries { entries, .. }) =
                    (&request.operation, &outcome)
                {
                    names.extend(
                        entries.iter().map(|(_, entry)| (Name { directory, name: entry.name.clone() }, entry.ino)),
                    );
                }
                state.snapshots.make_room(self.front_end.cache_bytes());
                state.snapshots.absorb(request.snapshot, &inodes, names, self.backend.now());
            }
            return Ok(Response { outcome, inodes, lease: None });
        }
        match (write, &outcome, &inodes[..]) {
            (Some(write), Outcome::Value(range), &[InodeUpdate { ino, ref inode, lease: Some(serial), .. }]) => {
                let range: Range<u64> = format::decode(range).map_err(|error| Errno::from(&error))?;
                let node =
                    state.set_grant(ino, Grant { part: Some((range.clone(), inode.clone())), ..Grant::new(write) });
                (node.level, node.serial, node.range_start) = (Level::Pin, serial, Some(range.start));
                node.assert_invariants();
                return Ok(Response { outcome, inodes: Vec::new(), lease: Some(self.hold(state, ino)) });
            }
            (Some(write), ..) => {
                state.set_grant(write.ino, Grant::new(write));
            }
            (None, ..) => {}
        }
        let leased = match (&request.operation, &outcome) {
            (
                Operation::Acquire { .. }
                | Operation::AcquireRange { .. }
                | Operation::WriteBack { .. }
                | Operation::Create { open: true, .. }
                | Operation::CreateUnnamed { .. },
                &Outcome::Done(ino),
            ) => Some(ino),
            _ => None,
        };
        let leased = leased.filter(|&ino| inodes.iter().any(|update| update.ino == ino && update.lease.is_some()));
        let lease = leased.map(|ino| self.hold(state, ino));
        let mut views = Vec::new();
        for update in inodes {
            let (ino, is_unlinked) = (update.ino, update.inode.nlink == 0);
            views.extend(state.update(update).map(|inode| (ino, inode)));
            if is_unlinked {
                let is_own = matches!(request.operation, Operation::Remove { .. } | Operation::Rename { .. });
                self.note_unlinked(state, ino, is_own);
            }
        }
        for (name, ino) in entries {
            if state.accepts_entries(name.directory) {
                state.note_entry(name, ino, is_change(&request.operation));
            }
        }
        match (&request.operation, &outcome) {
            (&Operation::ReadDir { directory, position }, Outcome::Entries { entries, next })
                if state.accepts_entries(directory) =>
            {
                for (_, entry) in entries {
                    state.note_entry(Name { directory, name: entry.name.clone() }, entry.ino, false);
                }
                let page = Page { entries: entries.clone(), next: *next, described: state.count_cached(entries) };
                state.leases.get_or_add(directory).entries.pages.insert(position, page);
                state.leases.note_entry();
            }
            (Operation::Create { .. } | Operation::SetAttr { .. }, &Outcome::Done(ino)) => {
                state.leases.get_mut(ino).into_iter().for_each(|node| node.changed_at = Some(self.backend.now()));
            }
            (Operation::RemoveSnapshot(_), _) => state.snapshots.forget_seen(),
            (Operation::Delegate { .. }, Outcome::Value(encoded)) => {
                state.accept_delegation(encoded, self.backend.now())?
            }
            (Operation::Resize { ino, changes, .. }, _) => {
                state.data.discard(*ino, &(changes.size.unwrap_or(0)..u64::MAX));
                state.leases.get_mut(*ino).into_iter().for_each(|node| node.resizes = node.resizes.wrapping_add(1));
                self.changed.notify_waiters();
            }
            // Other clients may still cache the file, so this grant must serve no other write.
            (&Operation::WriteBack { ino, .. }, _) => {
                state.leases.get_or_add(ino).needs_other_grant = false;
                self.give_up(state, ino, Level::Pin);
            }
            _ => {}
        }
        self.trim(state);
        Ok(Response { outcome, inodes: views, lease })
    }

    /// `is_own` says that this client has removed the last name.
    pub(super) fn note_unlinked(self: &Arc<Self>, state: &mut State, ino: Ino, is_own: bool) {
        if state.kernel(ino, Mirror::is_pinned) {
            let mirror = state.timed_mirror(ino);
            if is_own && !self.can_prune() {
                mirror.note_own_removal();
            }
        }
        if state.leases.get(ino).is_some_and(|node| node.opens.is_empty()) && !state.kernel(ino, Mirror::is_pinned) {
            self.give_up(state, ino, Level::Pin);
        }
    }

    pub(super) fn recall(self: &Arc<Self>, state: &mut State, ino: Ino, serial: u64, keep: Level) {
        state.log.note_recall();
        if ino == ALL_EXCLUSIVE {
            state.log.return_leases();
            return state.send_log();
        }
        state.send_log();
        if let Some(mirror) = state.mirrors.get_mut(ino).filter(|_| keep < Level::Shared) {
            mirror.note_recall(self.backend.now());
        }
        if state.leases.contains(ino) {
            self.give_up(state, ino, keep);
        } else {
            state.session.send(&ClientMessage::Release(vec![Release { ino, serial, level: Level::None, flush: None }]));
        }
    }

    /// Ends the write grant and lowers the lease to `keep`, as soon as the inode's I/O has finished.
    pub(super) fn give_up(self: &Arc<Self>, state: &mut State, ino: Ino, keep: Level) {
        if let Some(node) = state.leases.get_mut(ino) {
            node.lowering_to = Some(node.lowering_to.map_or(keep, |earlier| earlier.min(keep)));
            self.advance(state, ino);
        }
    }

    /// Returns what the open files and the kernel no longer need.
    pub(super) fn relax(self: &Arc<Self>, state: &mut State, ino: Ino) {
        let Some(node) = state.leases.get(ino) else { return };
        if node.opens.is_empty() && node.inode.as_ref().is_none_or(|inode| inode.nlink == 0) {
            self.give_up(state, ino, Level::Pin);
        } else if node.grant.is_some() && !node.opens.values().any(|open| open.is_writable) {
            self.give_up(state, ino, Level::Shared);
        } else {
            self.advance(state, ino);
        }
    }

    /// Takes the next step of lowering a lease.
    pub(super) fn advance(self: &Arc<Self>, state: &mut State, ino: Ino) {
        let Some(node) = state.leases.get(ino) else { return };
        let Some(keep) = node.lowering_to else { return };
        // Pages that were written under a range grant are valid only as long as the grant.
        let keep = if node.has_range_grant() { keep.min(Level::Pin) } else { keep };
        if keep < Level::Shared {
            // Other clients may write their mapped stores before this lease ends.
            state.data.discard_file(ino);
            state.mirrors.get_mut(ino).into_iter().for_each(|mirror| mirror.recall.handle(Event::Requested));
        }
        if node.buffer.bytes() > 0 || node.users > 0 || state.kernel(ino, Mirror::awaits_append) {
            return self.start_flush(state, ino);
        }
        let must_end_grant = node.needs_other_grant && node.grant.is_some();
        if keep < Level::Shared && self.settle(state, ino) {
            return;
        }
        if keep == Level::Shared || !self.invalidate(state, ino) {
            self.release(state, ino, keep, None);
        } else if must_end_grant {
            self.release(state, ino, Level::Shared, Some(keep));
        }
    }

    /// Ends the write grant and lowers the lease, unless that would overtake the log. `later` is the level to which
    /// the lease still has to be lowered.
    fn release(&self, state: &mut State, ino: Ino, keep: Level, later: Option<Level>) {
        let is_pinned = state.kernel(ino, Mirror::is_pinned);
        let is_in_kernel = state.kernel(ino, |mirror| mirror.needs_lease(self.backend.now()));
        let node = state.leases.get_mut(ino).expect("the caller has found the node");
        node.assert_invariants();
        assert!(node.users == 0 && node.buffer.bytes() == 0, "a lease is returned during its I/O");
        assert!(keep == Level::Shared || !is_in_kernel, "a lease is returned while the kernel uses it");
        if node.logged.entries > 0 && !node.grant.as_ref().is_some_and(|grant| grant.ends_in_log) {
            return;
        }
        let flush = node.flush_report();
        let level = node.level.min(keep);
        let level = if level == Level::Pin && node.opens.is_empty() && !is_pinned { Level::None } else { level };
        let ends_in_log = node.grant.take().is_some_and(|grant| grant.ends_in_log);
        node.lowering_to = later;
        state.write_back.remove_writer(ino);
        if let Some(flush) = flush.filter(|_| ends_in_log) {
            node.lowering_to = later.or((keep < Level::Shared).then_some(keep));
            node.logged.entries += 1;
            state.log.push(LogEntry::EndGrant(ino, flush));
            return state.send_log();
        }
        if level < Level::Shared {
            if let Some(mirror) = state.mirrors.get_mut(ino) {
                mirror.note_returned_lease(
                    node.inode.as_ref().map(|inode| node.written.map_or(inode.mtime, |written| written.mtime)),
                );
            }
            self.lose_shared(ino, node);
        }
        node.level = level;
        let release = Release { ino, serial: node.serial, level, flush };
        if level == Level::None && node.is_idle() {
            state.leases.remove(ino);
            state.mirrors.note_unleased(ino);
        }
        if level < Level::Shared {
            self.note_outdated_size(state, ino);
            state.expiring.extend(is_pinned.then_some(ino));
            if state.has_readers(ino) {
                self.changed.notify_waiters();
            }
        }
        state.send_release(release);
    }

    fn lose_shared(&self, ino: Ino, node: &mut Node) {
        let is_deleted = node.opens.is_empty() && node.inode.as_ref().is_some_and(|inode| inode.nlink == 0);
        if node.level == Level::Shared && node.was_opened && !is_deleted {
            self.front_end.report_lost_lease(self.root.sibling(ino));
        }
        node.forget_metadata();
        // Another client may now move the inode.
        node.logged.directory = 0;
    }

    /// Keeps the cache within its limits. Metadata and the data of reads may each use half of it, and what the other
    /// leaves. The data of flushes displaces no metadata.
    pub(super) fn trim(self: &Arc<Self>, state: &mut State) {
        let total = self.front_end.cache_bytes();
        state.trim_data(total);
        let budget = state.metadata_budget(total);
        if let Some(kept) = state.leases.start_trim(budget) {
            self.shrink(state, kept);
            state.leases.finish_trim(budget);
        }
    }

    /// Returns the leases of all but the `kept` most recently used idle inodes.
    pub(super) fn shrink(self: &Arc<Self>, state: &mut State, kept: usize) {
        let idle = state.leases.least_used(kept);
        state.with_one_release_message(|state| {
            for ino in idle {
                state.mirrors.get_mut(ino).into_iter().for_each(Mirror::unpin);
                if state.kernel(ino, |mirror| mirror.needs_lease(self.backend.now())) {
                    self.give_up(state, ino, Level::Pin);
                } else if !state.kernel(ino, Mirror::is_pinned)
                    && let Some(mut node) = state.leases.remove(ino)
                {
                    self.lose_shared(ino, &mut node);
                    state.data.discard_file(ino);
                    state.mirrors.note_unleased(ino);
                    state.send_release(Release { ino, serial: node.serial, level: Level::None, flush: None });
                }
            }
        });
    }

    /// Prepares a reconnect, after which lost replies may have made any cached metadata stale. Returns the leases that
    /// open files, running I/O and the kernel still need.
    pub(super) fn drop_cache(self: &Arc<Self>, state: &mut State) -> Vec<Claim> {
        assert!(!state.session.is_connected(), "the claims replace the releases");
        state.data = DataCache::default();
        for ino in state.leases.iter().map(|(ino, _)| ino).collect::<Vec<_>>() {
            if state.leases[ino].is_idle() || state.kernel(ino, |mirror| mirror.needs_lease(self.backend.now())) {
                self.give_up(state, ino, Level::Pin);
            }
        }
        for node in state.leases.nodes_mut() {
            node.forget_metadata();
            node.serial = 0;
        }
        let claim =
            |ino: Ino, node: &Node| Claim { ino, level: node.level, grant: node.grant.as_ref().map(|grant| grant.id) };
        let mut claims = state.leases.iter().map(|(ino, node)| claim(ino, node)).collect();
        state.log.reclaim(&mut claims);
        claims
    }

    /// Drops the leases of a lost session. A handle survives unless data or a lock that it may rely on is lost.
    pub(super) fn lose_leases(self: &Arc<Self>, state: &mut State) {
        let locked = state.locks.lose_session();
        let had_locks = !locked.is_empty();
        for ino in state.write_back.writers() {
            if state.leases[ino].buffer.bytes() > 0 {
                state.fail_writes(ino, Errno::EIO);
            }
        }
        state.lose_log();
        state.data = DataCache::default();
        state.write_back.lose_session(state.leases.iter().map(|(_, node)| node.buffer.bytes()).sum());
        state.leases.retain(|ino, node| {
            self.lose_shared(ino, node);
            let (had_data, was_locked) = (node.buffer.bytes() > 0, locked.contains(&ino));
            let mut opens = std::mem::take(&mut node.opens);
            for open in opens.values_mut() {
                assert!(!had_data || open.error.is_some(), "buffered data is dropped silently");
                open.is_lost |= was_locked || node.logged.is_new || (open.is_writable && (had_data || had_locks));
            }
            *node = Node { opens, was_opened: true, was_writable: node.was_writable, ..Node::default() };
            !node.opens.is_empty()
        });
        for ino in state.mirrors.iter().map(|(ino, _)| ino).collect::<Vec<_>>() {
            state.mirrors.get_or_add(ino).lose_session();
            state.mirrors.note_unleased(ino);
            self.invalidate(state, ino);
            self.note_outdated_size(state, ino);
        }
    }
}
