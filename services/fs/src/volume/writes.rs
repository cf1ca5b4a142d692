//! Buffered writes, their flushes, and the errors of flushes that have failed.

use std::{collections::BTreeSet, mem, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, future::join_all, stream};
use mds_state::{
    Credentials, Errno, FILE_BYTES_MAX, Flag, Ino, Inode, OBJECT_BYTES,
    deferred::FIRST_GRANT,
    format::object_extents,
    protocol::{Context, Level, Operation, WriteIntent, Written},
};
use tokio::task::JoinHandle;
use types::ErrorKind;

use super::{
    State, Volume,
    cache::{Grant, Open},
    data_cache::Origin,
    io::{Need, PARALLEL_OBJECTS},
    mirror::{Mirror, PageUse},
    session_state::Access,
    stored::StoredData,
};
use crate::{
    Handle, Result,
    backend::DataOperation,
    buffer::{Buffer, Extents},
    kernel::{Route, SentSize, WRITE_BYTES_MAX},
};

/// Buffered bytes of one file at which a flush starts.
const FLUSH_BYTES: usize = 4 << 20;
/// The pause before data of a closed file is sent again that a full pool has refused.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);

fn is_within(inner: &Range<u64>, outer: &Range<u64>) -> bool {
    outer.start <= inner.start && inner.end <= outer.end
}

impl Grant {
    /// The bytes that no other client may write.
    fn range(&self) -> Range<u64> {
        self.part.as_ref().map_or(0..FILE_BYTES_MAX, |(range, _)| range.clone())
    }

    pub(super) fn covers(&self, inode: &Inode, range: &Range<u64>) -> bool {
        let is_overwrite = range.end <= self.data_end && !inode.holes.overlap(range);
        // A write that skips a whole object gets a new grant, so that the MDS records the hole.
        let next_object = self.window.start.max(inode.data_end).next_multiple_of(OBJECT_BYTES);
        let starts = self.window.start..next_object + OBJECT_BYTES;
        is_within(range, &self.range())
            && (is_overwrite || (starts.contains(&range.start) && range.end <= self.window.end))
    }
}

impl State {
    /// Records that written data of a file is lost, for each of its handles and for the next sync without a handle.
    pub(super) fn fail_writes(&mut self, ino: Ino, errno: Errno) {
        let opens = self.leases.get_mut(ino).into_iter().flat_map(|node| node.opens.values_mut());
        opens.for_each(|open| (open.error, open.fails_write, open.fails_close) = (Some(errno), true, true));
        self.write_errors.add(ino, errno);
    }

    /// Caches the data of a flush that has just started, without a copy. If the flush fails, the lease ends, and with
    /// it the file's cached data.
    fn cache_flush(&mut self, ino: Ino, cache_bytes: u64) {
        if self.keeps_shared(ino) && self.leases[ino].writes_pages {
            for (offset, data) in self.leases[ino].buffer.flushing() {
                self.data.add(ino, *offset, data, Origin::Flush);
            }
            self.trim_data(cache_bytes);
        }
    }

    fn open(&mut self, ino: Ino, handle: Handle) -> Result<&mut Open> {
        self.open_node(ino, handle)?.opens.get_mut(&handle).ok_or(Errno::EBADF)
    }

    /// Fails the first write after a failed flush. The error stays for `fsync` and `close`.
    fn check_write(&mut self, ino: Ino, handle: Handle) -> Result<()> {
        let open = self.open(ino, handle)?;
        let is_first = mem::take(&mut open.fails_write);
        open.error.filter(|_| is_first).map_or(Ok(()), Err)
    }

    /// Reports a failed flush to a sync, and clears it.
    pub(super) fn take_error(&mut self, ino: Ino, handle: Option<Handle>) -> Result<()> {
        let Some(handle) = handle else {
            return self.write_errors.take(ino).map_or_else(|| self.session.check_usable(), Err);
        };
        let unseen = self.write_errors.take_unseen(ino);
        self.open(ino, handle)?.error.take().or(unseen).map_or(Ok(()), Err)
    }
}

impl Volume {
    pub(super) async fn await_buffer_space(self: &Arc<Self>) {
        self.until(|state| {
            if state.write_back.is_full() {
                self.flush_all(state);
            }
            (!state.write_back.is_full()).then_some(())
        })
        .await;
    }

    /// Buffers `data` if the write grant covers the intent, which may be longer than the data. Every write passes here
    /// with a leased inode, so this is where the flag `Immutable` stops the handles that were open before it.
    pub(super) fn try_buffer(
        self: &Arc<Self>,
        state: &mut State,
        (ino, inode): (Ino, &Inode),
        intent: WriteIntent,
        data: &[u8],
        caller: &Credentials,
    ) -> Result<Option<Range<u64>>> {
        inode.check_flags(&[Flag::Immutable], caller)?;
        let node = state.leases.get_mut(ino).ok_or(Errno::EBADF)?;
        let start = intent.offset.unwrap_or(inode.size);
        let reserved = start.checked_add(intent.length).filter(|&end| end <= FILE_BYTES_MAX).ok_or(Errno::EFBIG)?;
        let Some(grant) = node.grant.as_mut().filter(|grant| grant.covers(inode, &(start..reserved))) else {
            return Ok(None);
        };
        grant.created = inode.btime;
        // The first part of a split append has paid for the second.
        let is_paid = state.mirrors.get(ino).is_some_and(Mirror::awaits_append);
        if grant.id == FIRST_GRANT && !is_paid && !state.log.spend(reserved.saturating_sub(inode.size)) {
            return Ok(None);
        }
        let (end, before) = (start + data.len() as u64, node.buffer.bytes());
        node.written =
            Some(Written { data_end: inode.data_end.max(end), mtime: self.backend.wall().after(inode.ctime) });
        node.buffer.write(start, data);
        state.data.write(ino, start, data);
        node.assert_invariants();
        state.write_back.note_buffer(before, node.buffer.bytes());
        if node.buffer.dirty_bytes() >= FLUSH_BYTES {
            self.start_flush(state, ino);
        }
        Ok(Some(start..end))
    }

    /// Buffers a write, at the end of the file if there is no offset.
    pub async fn write(
        self: &Arc<Self>,
        ino: Ino,
        handle: Handle,
        offset: Option<u64>,
        data: &[u8],
        caller: &Credentials,
    ) -> Result<()> {
        self.await_buffer_space().await;
        let intent = WriteIntent { offset, length: data.len() as u64 };
        let attempt = |state: &mut State, inode: Inode| {
            state.check_write(ino, handle)?;
            self.try_buffer(state, (ino, &inode), intent, data, caller)
        };
        self.with_lease(ino, Some(handle), Need::of_write(intent), attempt).await.map(drop)
    }

    pub async fn write_for_kernel(
        self: &Arc<Self>,
        ino: Ino,
        handle: Handle,
        (offset, appends): (u64, bool),
        data: &Bytes,
        route: Route,
        prepare: impl Future<Output = Result<()>>,
    ) -> Result<SentSize> {
        let (length, page, most) = (data.len() as u64, self.page_bytes(), u64::from(WRITE_BYTES_MAX));
        let request = match route {
            Route::WriteBack => return self.write_back(ino, handle, offset, data).await,
            Route::Cached => Some(self.register(ino, &(offset..offset.saturating_add(length)), PageUse::Changing)),
            Route::Direct => None,
        };
        if let Some(request) = request.as_ref().filter(|_| !appends) {
            self.lock().mirrors.get_or_add(ino).add_waiting_write(request.id, offset, data.clone());
        }
        prepare.await?;
        // A request holds a limited number of pages, so a long append from an unaligned buffer arrives in two parts.
        let is_first_part = appends && (most - page + 1..most).contains(&length);
        let is_second_part = appends && length < page && self.lock().kernel(ino, Mirror::awaits_append);
        if !is_second_part {
            self.end_split_append(&mut self.lock(), ino);
            self.await_buffer_space().await;
            if route == Route::Direct {
                self.settle_for_write(ino).await;
            }
        }
        let intent =
            WriteIntent { offset: (!appends).then_some(offset), length: if is_first_part { most } else { length } };
        let attempt = |state: &mut State, inode: Inode| {
            state.check_write(ino, handle)?;
            state.open_node(ino, handle)?.writes_pages = route == Route::Cached;
            let written = self.try_buffer(state, (ino, &inode), intent, data, &Credentials::root())?;
            self.end_split_append(state, ino);
            let Some(written) = written else { return Ok(None) };
            if is_first_part {
                state.timed_mirror(ino).set_split_append(Some(self.backend.now()));
            }
            let fills_pages = route == Route::Cached && length >= page;
            let lease = (fills_pages && state.leases[ino].has_range_grant()).then(|| self.hold(state, ino));
            let mirror = state.mirrors.get_or_add(ino);
            request.iter().for_each(|request| mirror.note_buffered(request.id));
            if fills_pages && lease.is_none() {
                mirror.note_pages(false);
            }
            let sent = mirror.sizes.note_write(written.end.max(offset.saturating_add(length)));
            let tail = if written.end > inode.size { mirror.start_tail_drop(inode.size) } else { None };
            // A cached write updates the page that a reader holds. After a direct one, the kernel caches no attributes,
            // so that each `read` makes a request and only the first write has to search for readers.
            let misses_page = tail.is_some() && route == Route::Direct;
            let is_thorough = misses_page && mirror.may_cache(self.backend.now());
            if misses_page {
                mirror.note_recall(self.backend.now());
            }
            if fills_pages && written.start != offset {
                // The kernel has copied an append into the pages at an outdated end.
                self.give_up(state, ino, Level::Pin);
            }
            let tail = tail.map(|tail| self.runtime.spawn(Arc::clone(self).drop_tail(ino, tail, is_thorough)));
            // A reader may have filled pages since the kernel dropped them for this write. Not every kernel drops them
            // again when an asynchronous write completes.
            let is_bypassed = route == Route::Direct && !appends && state.kernel(ino, Mirror::has_pages);
            let bypassed =
                is_bypassed.then(|| self.runtime.spawn(Arc::clone(self).drop_bypassed(ino, written.clone())));
            let filled = lease.map(|lease| self.runtime.spawn(Arc::clone(self).drop_filled(ino, written, lease)));
            Ok(Some((sent, [tail, bypassed, filled])))
        };
        let (sent, drops) = self.with_lease(ino, Some(handle), Need::of_write(intent), attempt).await?;
        for dropping in drops.into_iter().flatten() {
            dropping.await.map_err(|_| Errno::EIO)?;
        }
        Ok(sent)
    }

    fn end_split_append(self: &Arc<Self>, state: &mut State, ino: Ino) {
        if let Some(mirror) = state.mirrors.get_mut(ino).filter(|mirror| mirror.awaits_append()) {
            mirror.set_split_append(None);
            self.advance(state, ino);
        }
    }

    /// Zeroes a range without changing the size. Dropping the future does not stop it.
    pub async fn punch(self: &Arc<Self>, ino: Ino, handle: Handle, range: Range<u64>) -> Result<()> {
        let start = |state: &mut State, inode: Inode| {
            let node = state.open_node(ino, handle)?;
            let Some(context) = node.grant.as_ref().map(|grant| Arc::clone(&grant.context)) else { return Ok(None) };
            node.written = Some(Written { data_end: inode.data_end, mtime: self.backend.wall().after(inode.ctime) });
            let ranges = inode.holes.outside(range.start..range.end.min(inode.data_end));
            Ok(Some((state.session.access()?, context, ranges, self.hold(state, ino))))
        };
        let intent = WriteIntent { offset: Some(0), length: 0 };
        let (access, context, ranges, lease) = self.with_lease(ino, Some(handle), Need::Write(intent), start).await?;
        let volume = Arc::clone(self);
        let work = async move {
            volume.await_flush(ino).await?;
            volume.lock().check_write(ino, handle)?;
            let zero = |(index, range)| (index, DataOperation::Zero(range, Arc::clone(&context)));
            let mut result = Ok(());
            for range in ranges {
                let operations = object_extents(range).map(zero);
                result = result.and(change_objects(&access, ino, &StoredData::default(), operations, drop).await);
            }
            volume.lock().data.discard(ino, &range);
            drop(lease);
            result.map_err(|error| volume.errno_of(access.generation, ino, &error))
        };
        self.runtime.spawn(work).await.map_err(|_| Errno::EIO)?
    }

    /// Waits until everything that was written before the call is on the OSDs or has failed. Returns an error
    /// only if a full pool refuses the data of a closed file, which then stays in the buffer.
    pub(super) async fn await_flush(self: &Arc<Self>, ino: Ino) -> Result<()> {
        let started = self.backend.now();
        let (generation, target) = {
            let mut state = self.lock();
            let node = state.leases.get(ino);
            let target = node.map_or(0, |node| node.flushes_started + u64::from(node.buffer.dirty_bytes() > 0));
            if node.is_some_and(|node| node.logged.is_new && node.buffer.bytes() > 0) {
                state.require_log();
            }
            self.start_flush(&mut state, ino);
            (state.session.generation(), target)
        };
        self.until(|state| {
            let is_done =
                state.leases.get(ino).is_none_or(|node| node.flushes_finished >= target || node.buffer.bytes() == 0);
            if state.session.generation() != generation || is_done {
                return Some(Ok(()));
            }
            state.deferring.refusal_since(ino, started).map(Err)
        })
        .await
    }

    /// Delays an error until the kernel no longer shows the data that was lost.
    async fn report(&self, ino: Ino, mut error: impl FnMut(&mut State) -> Result<()>) -> Result<()> {
        self.until(|state| {
            let is_dropping = |mirror: &Mirror| mirror.is_settling() || mirror.is_invalidating();
            let is_shown = state.write_errors.contains(ino) && state.kernel(ino, is_dropping);
            (!is_shown).then(|| error(state))
        })
        .await
    }

    /// Flushes for a `close`. An error stays, because child processes and duplicates close the same handle.
    pub async fn flush(self: &Arc<Self>, ino: Ino, handle: Handle) -> Result<()> {
        self.await_stores(ino).await;
        if !self.defer_flush(ino) {
            self.await_flush(ino).await?;
        }
        self.report(ino, |state| {
            state.open(ino, handle).and_then(|open| open.error.filter(|_| open.fails_close).map_or(Ok(()), Err))
        })
        .await
    }

    /// Flushes the data, and then makes the size and the modification time durable. Reports a failed write once per
    /// handle, and once without a handle.
    pub async fn sync(self: &Arc<Self>, ino: Ino, handle: Option<Handle>) -> Result<()> {
        self.sync_stored(ino, handle).await?;
        self.sync_size(ino).await?;
        handle.map_or(Ok(()), |handle| self.check_handle(ino, handle))
    }

    /// Like [`Self::sync`], but leaves the modification time to a later request if the size is durable already. If this
    /// client dies first, the MDS sets a new time when it ends the grant, so backups still see the change.
    pub async fn sync_data(self: &Arc<Self>, ino: Ino, handle: Handle) -> Result<()> {
        self.sync_stored(ino, Some(handle)).await?;
        if !self.lock().leases.get(ino).is_some_and(|node| node.is_size_synced()) {
            self.sync_size(ino).await?;
        }
        self.check_handle(ino, handle)
    }

    /// Waits for the file's data and for deferred changes, and reports a failed write.
    async fn sync_stored(self: &Arc<Self>, ino: Ino, handle: Option<Handle>) -> Result<()> {
        self.await_stores(ino).await;
        self.await_flush(ino).await?;
        self.await_log().await;
        self.report(ino, |state| state.take_error(ino, handle)).await
    }

    async fn sync_size(&self, ino: Ino) -> Result<()> {
        let (flush, resizes) = {
            let mut state = self.lock();
            state.write_back.note_report(ino);
            state.leases.get(ino).map_or((None, 0), |node| (node.flush_report(), node.resizes))
        };
        self.ask(0, Operation::Sync { ino, flush }).await?;
        if let Some((id, written)) = flush.and_then(|flush| Some((flush.grant, flush.written?)))
            && let Some(grant) = self.lock().leases.get_mut(ino).and_then(|node| node.grant.as_mut())
            && grant.id == id
        {
            grant.synced = Some((written.data_end, resizes));
        }
        Ok(())
    }

    /// Starts to report the files with flushed data to the MDS. Only a report advances the journal, so without it a
    /// return to an earlier state could lose the writes of an open file unnoticed.
    pub(super) fn report_flushes(self: &Arc<Self>, state: &State) -> Option<JoinHandle<()>> {
        let (volume, files) = (Arc::clone(self), state.write_back.unreported());
        if files.is_empty() || !state.session.has_position() {
            return None;
        }
        Some(self.runtime.spawn(async move {
            let volume = &volume;
            let report = |ino| async move {
                if let Err(errno) = volume.sync_size(ino).await {
                    // The next sync or the end of the grant reports the same.
                    tracing::debug!(volume = volume.id, ino, %errno, "cannot report the size of a file");
                }
            };
            stream::iter(files).for_each_concurrent(PARALLEL_OBJECTS, report).await;
        }))
    }

    /// Makes everything durable for `syncfs`. Reports once that data was lost, and leaves that error to `fsync` too.
    pub async fn sync_for_kernel(self: &Arc<Self>) -> Result<()> {
        self.await_all_stores().await;
        let files = self.lock().write_back.writers();
        let flushed = join_all(files.iter().map(|&ino| self.await_flush(ino))).await;
        let synced: Vec<_> =
            stream::iter(files).map(|ino| self.sync_size(ino)).buffered(PARALLEL_OBJECTS).collect().await;
        self.await_log().await;
        let lost = self.lock().write_errors.take_of_volume().map_or(Ok(()), Err);
        flushed.into_iter().chain(synced).chain([lost]).collect()
    }

    /// Whether the OSDs have all data that was written through the handle, and a new MDS would find the file.
    pub fn is_stored(&self, ino: Ino, handle: Handle) -> bool {
        let mut state = self.lock();
        state.open(ino, handle).is_ok_and(|open| open.error.is_none())
            && !state.kernel(ino, Mirror::has_stores)
            && state.leases.get(ino).is_some_and(|node| node.buffer.bytes() == 0 && !node.logged.is_new)
    }

    /// Records that a sync without a handle has reported the file's last failure.
    pub fn note_reported(&self, ino: Ino) {
        let mut state = self.lock();
        if !state.write_errors.contains(ino) {
            let opens = state.leases.get_mut(ino).into_iter().flat_map(|node| node.opens.values_mut());
            opens.for_each(|open| open.fails_close = false);
        }
    }

    pub fn note_lost_writes(&self, ino: Ino) {
        self.lock().fail_writes(ino, Errno::EIO);
    }

    pub fn has_write_errors(&self) -> bool {
        self.lock().write_errors.files().next().is_some()
    }

    /// Takes over the unreported losses of the failed client that this one replaces.
    pub fn inherit_errors(&self, failed: &Self) {
        let (mut new, mut old) = (self.lock(), failed.lock());
        new.write_errors = mem::take(&mut old.write_errors);
        new.deferring.error = old.deferring.error.take();
        new.deferring.untraced = mem::take(&mut old.deferring.untraced);
    }

    /// Records that a file was emptied, so that its earlier losses do not concern handles that are opened later.
    pub fn note_emptied(&self, ino: Ino) {
        self.lock().write_errors.take_unseen(ino);
    }

    pub async fn sync_all(self: &Arc<Self>) -> Result<()> {
        self.await_all_stores().await;
        let deferred = self.sync_deferred(None).await;
        let files: BTreeSet<Ino> = {
            let state = self.lock();
            state.write_back.writers().into_iter().chain(state.write_errors.files()).collect()
        };
        let results: Vec<_> =
            stream::iter(files).map(|ino| self.sync(ino, None)).buffered(PARALLEL_OBJECTS).collect().await;
        results.into_iter().chain([deferred]).collect()
    }

    pub(super) fn flush_all(self: &Arc<Self>, state: &mut State) {
        if state.write_back.has_data() {
            state.write_back.writers().into_iter().for_each(|ino| self.start_flush(state, ino));
        }
    }

    /// Sends a file's buffered data to the OSDs. One flush per file runs at a time, so writes keep their order.
    pub(super) fn start_flush(self: &Arc<Self>, state: &mut State, ino: Ino) {
        let Some(node) = state.leases.get_mut(ino).filter(|node| node.buffer.dirty_bytes() > 0) else { return };
        node.is_flush_wanted = node.buffer.is_flushing() || node.logged.is_new;
        let (false, Some(grant)) = (node.is_flush_wanted, &node.grant) else { return };
        let earlier = StoredData::dense(grant.stored_end, grant.created);
        let (context, range, operations) = (Arc::clone(&grant.context), grant.range(), node.buffer.start_flush());
        node.flushes_started += 1;
        state.cache_flush(ino, self.front_end.cache_bytes());
        let (volume, generation, access) = (Arc::clone(self), state.session.generation(), state.session.access());
        self.runtime.spawn(async move {
            let (stored_end, result) = match access {
                Ok(access) => loop {
                    let stored = store(&access, ino, &operations, &context, &range, &earlier).await;
                    match &stored.1 {
                        Err(error) if error.kind == ErrorKind::Full && volume.keep_refused(generation, ino, error) => {
                            platform::pause(REFUSED_PAUSE).await;
                        }
                        _ => break stored,
                    }
                },
                Err(errno) => (earlier.end, Err(errno.into())),
            };
            let error = result.err().map(|error| volume.errno_of(generation, ino, &error));
            volume.finish_flush(generation, ino, stored_end, error);
        });
    }

    fn finish_flush(self: &Arc<Self>, generation: u64, ino: Ino, stored_end: u64, error: Option<Errno>) {
        let state = &mut *self.lock();
        let Some(node) = state.leases.get_mut(ino).filter(|_| state.session.generation() == generation) else { return };
        let (before, is_flush_wanted) = (node.buffer.bytes(), node.is_flush_wanted);
        node.buffer.finish_flush();
        node.flushes_finished += 1;
        node.grant.as_mut().expect("a write grant outlives its flushes").stored_end = stored_end;
        if error.is_some() {
            // Later writes would follow a gap of zeros, so they fail too.
            node.buffer = Buffer::default();
            node.written = node.written.map(|written| Written { data_end: stored_end, ..written });
        }
        node.assert_invariants();
        state.write_back.note_buffer(before, node.buffer.bytes());
        state.write_back.note_flush(ino);
        state.deferring.room.stored_at = error.is_none().then(|| self.backend.now());
        if node.buffer.bytes() == 0 {
            state.note_flushed(ino, error);
        }
        if let Some(errno) = error {
            state.fail_writes(ino, errno);
            self.give_up(state, ino, Level::Pin);
        } else if is_flush_wanted {
            self.start_flush(state, ino);
        }
        self.advance(state, ino);
        self.changed.notify_waiters();
    }
}

/// Writes the operations of a flush, which are in the order of their offsets. Returns the new end of the stored data.
/// Objects that extend the file beyond a failed operation are removed again, unless another writer may share them.
async fn store(
    access: &Access,
    ino: Ino,
    operations: &[(u64, Extents)],
    context: &Arc<Context>,
    granted: &Range<u64>,
    earlier: &StoredData,
) -> (u64, types::Result<()>) {
    let (mut ends, mut writes, mut succeeded) = (Vec::new(), Vec::new(), BTreeSet::new());
    for (index, parts) in operations.iter().cloned() {
        ends.push((index, index * OBJECT_BYTES + parts.last().map_or(0, |(at, data)| at + data.len() as u64)));
        writes.push((index, DataOperation::Write(parts, Arc::clone(context))));
    }
    let result = change_objects(access, ino, earlier, writes.into_iter(), |number| succeeded.extend([number])).await;
    let mut stored_end = earlier.end;
    for (rank, number) in succeeded.into_iter().enumerate() {
        let (index, end) = ends[number];
        let object = index * OBJECT_BYTES..(index + 1) * OBJECT_BYTES;
        let is_beyond_gap = number > rank && object.start >= stored_end && is_within(&object, granted);
        let removal = DataOperation::Zero(0..OBJECT_BYTES, Arc::clone(context));
        if !is_beyond_gap || access.attachment.data(access.barrier, ino, index, removal).await.is_err() {
            stored_end = stored_end.max(end);
        }
    }
    (stored_end, result)
}

/// Waits for every operation even after a failure, so that none is in flight when the write grant ends. `succeeded`
/// receives the numbers of the operations that took effect.
async fn change_objects(
    access: &Access,
    ino: Ino,
    earlier: &StoredData,
    operations: impl Iterator<Item = (u64, DataOperation)> + Send,
    mut succeeded: impl FnMut(usize) + Send,
) -> types::Result<()> {
    let (mut operations, mut running, mut result) =
        (operations.enumerate().fuse(), stream::FuturesUnordered::new(), Ok(()));
    loop {
        while result.is_ok()
            && running.len() < PARALLEL_OBJECTS
            && let Some((number, (index, operation))) = operations.next()
        {
            let changing = earlier.run(access, ino, index, operation);
            running.push(changing.map(move |outcome| outcome.map(|_| number)).boxed());
        }
        match running.next().await {
            Some(outcome) => result = result.and(outcome.map(&mut succeeded)),
            None => return result,
        }
    }
}
