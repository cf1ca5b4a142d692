//! Open files: their leases and their reads.

use std::{ops::Range, sync::Arc};

use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use mds_state::{
    Errno, Ino, Inode, OBJECT_BYTES,
    format::object_extents,
    protocol::{Operation, WriteIntent},
};
use types::{Error, ErrorCode};

use super::{
    Lease, State, Volume,
    cache::{Node, Open},
    data_cache::Fill,
    mirror::{Mirror, PageUse},
    session_state::Access,
    sizes::Lowering,
    stored::StoredData,
};
use crate::{
    Handle, Result,
    backend::DataOperation,
    buffer::{Extents, length},
    kernel::Route,
};

/// Operations on objects that one read, flush or hole has in flight.
pub(super) const PARALLEL_OBJECTS: usize = 16;

/// Where a handle reads.
pub(crate) enum Source {
    Live(Handle),
    /// The inode in a snapshot, and the snapshot's id in the data pool.
    Snapshot(Box<Inode>, u64),
}

/// The lease that an operation needs.
#[derive(Clone, Copy)]
pub(super) enum Need {
    Read,
    /// A read that has locked pages.
    Fill,
    Write(WriteIntent),
    /// A write for which a range grant is enough.
    WriteRange {
        offset: u64,
        length: u64,
    },
    /// A write of dirty pages that a recall waits for.
    WriteBack(WriteIntent),
}

impl Need {
    /// An append needs the size, and therefore the whole file.
    pub fn of_write(intent @ WriteIntent { offset, length }: WriteIntent) -> Self {
        offset.map_or(Self::Write(intent), |offset| Self::WriteRange { offset, length })
    }

    /// Whether the operation has to wait although it has its lease. It must not overtake the mapped stores that an
    /// invalidation collects, and a write must not overtake a short read.
    fn is_held_back(self, mirror: &Mirror) -> bool {
        match self {
            Self::Read | Self::Fill => mirror.is_invalidating(),
            Self::Write(_) | Self::WriteRange { .. } => mirror.is_invalidating() || mirror.is_lowering(),
            Self::WriteBack(_) => false,
        }
    }
}

/// Where the bytes of a range within a file are.
pub(super) struct Content {
    access: Access,
    range: Range<u64>,
    data_end: u64,
    stored: StoredData,
    /// Later parts override earlier ones, and all override the stored data.
    buffered: Extents,
    /// The snapshot's id in the data pool, or zero.
    snapshot: u64,
}

impl Content {
    /// The stored part of `range` that lies within the file.
    fn stored(access: Access, inode: &Inode, range: &Range<u64>, snapshot: u64) -> Self {
        let range = range.start.min(inode.size)..range.end.min(inode.size);
        let stored = StoredData::of(inode);
        Self { access, range, data_end: inode.data_end, stored, buffered: Vec::new(), snapshot }
    }

    pub fn generation(&self) -> u64 {
        self.access.generation
    }
}

/// A read of a live file that has its lease.
struct Started {
    content: Content,
    lease: Lease,
    reaches_end: bool,
    caching: Caching,
}

/// How a read uses the data cache.
enum Caching {
    Bypass,
    Hit(Bytes),
    Miss(Arc<Fill>),
}

/// The right to request a write grant on a file. A second request of the same client would recall the first one's
/// grant, and parallel writers would go on taking it from each other.
struct Acquiring<'a>(&'a Volume, (Ino, bool));

impl Drop for Acquiring<'_> {
    fn drop(&mut self) {
        self.0.lock().write_back.finish_acquiring(self.1);
        self.0.changed.notify_waiters();
    }
}

impl State {
    /// The part of `range` that lies within a live file, with this client's own writes.
    pub(super) fn content(&self, ino: Ino, inode: &Inode, range: &Range<u64>) -> Result<Content> {
        let mut content = Content::stored(self.session.access()?, inode, range, 0);
        let node = self.leases.get(ino).ok_or(Errno::EBADF)?;
        content.buffered = node.buffer.read(&content.range);
        content.stored.end = node.grant.as_ref().map_or(inode.data_end, |grant| grant.stored_end);
        Ok(content)
    }

    /// Looks up a read that fills pages. The kernel keeps the pages of a file that this mount does not write.
    fn plan_caching(&mut self, ino: Ino, range: &Range<u64>) -> Caching {
        if !self.keeps_shared(ino) || !self.leases[ino].was_writable {
            return Caching::Bypass;
        }
        self.data.read(ino, range).map_or_else(|| Caching::Miss(self.data.start_fill(ino, range.clone())), Caching::Hit)
    }

    /// The number of finished `Resize` requests for a file, or `None` during one. They do not wait for reads.
    pub(super) fn resizes(&self, file: Ino) -> Option<u32> {
        let mut operations = self.session.operations();
        let is_resizing =
            operations.any(|operation| matches!(operation, &Operation::Resize { ino, .. } if ino == file));
        (!is_resizing).then(|| self.leases.get(file).map_or(0, |node| node.resizes))
    }

    pub(super) fn open_node(&mut self, ino: Ino, handle: Handle) -> Result<&mut Node> {
        self.session.check_usable()?;
        let node = self.leases.get_mut(ino).ok_or(Errno::EBADF)?;
        if node.opens.get(&handle).ok_or(Errno::EBADF)?.is_lost { Err(Errno::EIO) } else { Ok(node) }
    }
}

impl Volume {
    /// Runs `attempt` under a shared lease until it returns a value, and requests a lease whenever it does not. After a
    /// grant, the attempt runs even if the lease is being recalled, so that every grant makes progress.
    pub(super) async fn with_lease<T>(
        self: &Arc<Self>,
        ino: Ino,
        handle: Option<Handle>,
        need: Need,
        mut attempt: impl FnMut(&mut State, Inode) -> Result<Option<T>>,
    ) -> Result<T> {
        let (mut granted, mut acquiring): (Option<Lease>, _) = (None, None);
        loop {
            let generation = granted.as_ref().map(|lease| lease.generation);
            let must_wait = |state: &State| state.kernel(ino, |mirror| need.is_held_back(mirror));
            let mut is_held_back = false;
            let step = |state: &mut State| {
                handle.map(|handle| state.open_node(ino, handle)).transpose()?;
                let is_recalled = state.leases.get(ino).is_some_and(|node| node.lowering_to.is_some());
                let precedes_recall = generation == Some(state.session.generation())
                    || match need {
                        Need::Read | Need::WriteRange { .. } => false,
                        Need::Fill => state.serves_fills(ino),
                        Need::Write(_) => state.kernel(ino, Mirror::awaits_append),
                        Need::WriteBack(_) => true,
                    };
                let accepts_range = matches!(need, Need::WriteRange { .. } | Need::WriteBack(_));
                let inode = state.cached(ino).or_else(|| state.range_view(ino).filter(|_| accepts_range));
                match inode.filter(|_| !is_recalled || precedes_recall) {
                    Some(_) if must_wait(state) => {
                        is_held_back = true;
                        Ok(None)
                    }
                    Some(inode) => attempt(state, inode),
                    None => Ok(None),
                }
            };
            if let Some(value) = self.when_valid(step).await? {
                return Ok(value);
            }
            drop(granted.take());
            if is_held_back {
                self.until(|state| (!must_wait(state)).then_some(())).await;
                continue;
            }
            if !matches!(need, Need::Read | Need::Fill) && acquiring.is_none() {
                let key = (ino, matches!(need, Need::WriteBack(_)));
                self.until(|state| state.write_back.start_acquiring(key).then_some(())).await;
                // The task that had the right before may have got a grant that serves this write too.
                acquiring = Some(Acquiring(self, key));
                continue;
            }
            let operation = match need {
                Need::Read | Need::Fill => Operation::Acquire { ino, write: None },
                Need::Write(write) => Operation::Acquire { ino, write: Some(write) },
                Need::WriteRange { offset, length } => {
                    let state = self.lock();
                    let lowest = state.leases.get(ino).and_then(|node| node.range_start).unwrap_or(offset);
                    match state.session.has_extensions() && !state.write_back.avoids_ranges() {
                        true => Operation::AcquireRange { ino, write: offset..offset.saturating_add(length), lowest },
                        false => Operation::Acquire { ino, write: Some(WriteIntent { offset: Some(offset), length }) },
                    }
                }
                Need::WriteBack(write) => {
                    let mut state = self.lock();
                    state.leases.get_mut(ino).ok_or(Errno::EBADF)?.needs_other_grant = true;
                    self.advance(&mut state, ino);
                    Operation::WriteBack { ino, write }
                }
            };
            let is_extension = operation.is_extension();
            let response = tokio::select! {
                biased;
                response = self.ask(0, operation) => response,
                // The MDS may have granted the lease to another request, and queued this one behind the recall.
                () = self.until(|state| state.serves_fills(ino).then_some(())), if matches!(need, Need::Fill) => continue,
            };
            granted = match response {
                Err(Errno::EOPNOTSUPP) if is_extension => None,
                response => response?.lease,
            };
        }
    }

    /// Registers a handle if `check` accepts the inode. `created` is the lease from the file's creation.
    pub async fn open(
        self: &Arc<Self>,
        ino: Ino,
        handle: Handle,
        (is_readable, is_writable): (bool, bool),
        created: Option<Lease>,
        check: impl Fn(&Inode) -> Result<()>,
    ) -> Result<()> {
        let register = |state: &mut State| {
            let node = state.leases.get_or_add(ino);
            node.opens.insert(
                handle,
                Open { is_readable, is_writable, is_lost: false, error: None, fails_write: false, fails_close: false },
            );
            node.was_opened = true;
            node.was_writable |= is_writable;
            // This restores a dormant mirror, which the reads of the file need.
            state.mirrors.get_mut(ino);
            state.mappable.extend((is_readable && is_writable).then_some(ino));
        };
        if let Some(lease) = created {
            let mut state = self.lock();
            if state.session.generation() == lease.generation {
                register(&mut state);
                return Ok(());
            }
        }
        // The kernel has requested the size before the open, so only an unbroken lease shows that it is current.
        let was_leased = self.lock().keeps_shared(ino);
        // An open does not delay the end of a write grant, so it need not wait for that end either.
        let open_cached = |state: &mut State| {
            let inode = state.cached(ino).filter(|_| state.keeps_shared(ino));
            inode.map(|inode| check(&inode).map(|()| register(state))).transpose()
        };
        if was_leased && self.when_valid(open_cached).await?.is_some() {
            return Ok(());
        }
        self.with_lease(ino, None, Need::Read, |state, inode| {
            check(&inode)?;
            register(state);
            if !was_leased {
                self.note_outdated_size(state, ino);
            }
            Ok(Some(()))
        })
        .await
    }

    /// Fails with `EIO` if the handle was lost with a session.
    pub fn check_handle(&self, ino: Ino, handle: Handle) -> Result<()> {
        self.lock().open_node(ino, handle).map(drop)
    }

    pub fn forget_handle(self: &Arc<Self>, ino: Ino, handle: Handle) {
        let mut state = self.lock();
        if state.leases.get_mut(ino).and_then(|node| node.opens.remove(&handle)).is_some() {
            self.relax(&mut state, ino);
        }
        let is_mappable = |node: &Node| node.opens.values().any(|open| open.is_readable && open.is_writable);
        if !state.leases.get(ino).is_some_and(is_mappable) {
            state.mappable.remove(&ino);
        }
        if state.locks.contains(ino) {
            drop(state);
            self.runtime.spawn(Arc::clone(self).release_closed(ino, handle));
        }
    }

    pub async fn read(self: &Arc<Self>, ino: Ino, source: &Source, range: Range<u64>, route: Route) -> Result<Bytes> {
        let (inode, snapshot) = match source {
            &Source::Live(handle) => {
                let offset = range.start;
                let is_aborted =
                    |state: &mut State| state.kernel(ino, |mirror| mirror.aborts_fill(offset)).then_some(());
                return tokio::select! {
                    biased;
                    data = self.read_live(ino, handle, range, route) => data,
                    () = self.until(is_aborted), if route == Route::Cached => Err(Errno::EINTR),
                };
            }
            Source::Snapshot(inode, snapshot) => (inode, *snapshot),
        };
        loop {
            let access = self.when_valid(|state| state.session.access()).await?;
            let generation = access.generation;
            let data = self.fetch(ino, Content::stored(access, inode, &range, snapshot)).await;
            if self.when_valid(|state| Ok(state.session.generation() == generation)).await? {
                return data;
            }
        }
    }

    async fn read_live(self: &Arc<Self>, ino: Ino, handle: Handle, range: Range<u64>, route: Route) -> Result<Bytes> {
        let fills_pages = route == Route::Cached;
        let on_arrival =
            self.lock().mirrors.get(ino).map(|mirror| (mirror.sizes.size_events(), mirror.sizes.unapplied_size()));
        let is_held_back = |state: &State| fills_pages && state.kernel(ino, Mirror::is_resizing);
        let is_too_early = |state: &State, size: u64| {
            fills_pages && state.kernel(ino, |mirror| mirror.has_lower_short_read(range.start, size))
        };
        let mut size = u64::MAX;
        loop {
            let request = fills_pages.then(|| self.register(ino, &range, PageUse::Filling));
            let may_start = |state: &State| !is_held_back(state) && !is_too_early(state, size);
            let resizes = self.until(|state| state.resizes(ino).filter(|_| may_start(state))).await;
            let mut lowering = None;
            let start = |state: &mut State, inode: Inode| {
                size = inode.size;
                if is_held_back(state) || is_too_early(state, size) {
                    return Ok(Some(None));
                }
                let mut content = state.content(ino, &inode, &range)?;
                let mut caching = Caching::Bypass;
                if let Some(request) = &request {
                    let mirror = state.mirrors.get_or_add(ino);
                    if range.end > inode.size && mirror.sizes.may_exceed(inode.size) {
                        let lowering = lowering.insert(Lowering::start(self, ino, mirror, inode.size));
                        // The kernel would ignore the short reply, and show zeros up to its own size. It repeats a
                        // readahead that fails.
                        if on_arrival.is_none_or(|(events, sent)| events != mirror.sizes.size_events() || sent > size) {
                            mirror.note_failed_tail(size);
                            return Err(Errno::EINTR);
                        }
                        lowering.accept(mirror, range.start);
                    }
                    mirror.remove_request(request.id);
                    let waiting = mirror.waiting_writes_in(&content.range);
                    mirror.note_filled(&range, inode.size);
                    if waiting.is_empty() {
                        caching = state.plan_caching(ino, &content.range);
                    }
                    content.buffered.extend(waiting);
                }
                Ok(Some(Some(Started {
                    content,
                    lease: self.hold(state, ino),
                    reaches_end: range.end >= inode.size,
                    caching,
                })))
            };
            let need = if fills_pages { Need::Fill } else { Need::Read };
            let started = self.with_lease(ino, Some(handle), need, start).await;
            if let Some(lowering) = lowering.take_if(|_| started.is_err()) {
                lowering.prepare_repetition().await;
            }
            let Some(Started { content, lease, reaches_end, caching }) = started? else { continue };
            drop(request);
            self.send_size(ino, &lease, fills_pages && reaches_end).await;
            let data = match &caching {
                Caching::Hit(data) => Ok(data.clone()),
                Caching::Bypass | Caching::Miss(_) => self.fetch(ino, content).await,
            };
            let is_intact = |state: &mut State| {
                let is_ignored = lowering.is_some() && is_held_back(state);
                Ok(state.session.generation() == lease.generation && state.resizes(ino) == Some(resizes) && !is_ignored)
            };
            if self.when_valid(is_intact).await? {
                if let (Caching::Miss(fill), Ok(data)) = (&caching, &data) {
                    let mut state = self.lock();
                    state.data.finish_fill(fill, data);
                    self.trim(&mut state);
                }
                let Some(lowering) = lowering else { return data };
                return Ok(lowering.finish(range.start, data?, lease));
            }
        }
    }

    /// Reads the stored bytes, and overlays them with the buffered ones.
    pub(super) async fn fetch(self: &Arc<Self>, ino: Ino, content: Content) -> Result<Bytes> {
        let Content { access, range, data_end, stored, buffered, snapshot } = content;
        let is_buffered = buffered.last().is_some_and(|(_, data)| data.len() as u64 == range.end - range.start);
        let wanted = range.start..if is_buffered { range.start } else { range.end.min(data_end) };
        let parts = read_objects(&access, ino, &stored, wanted, snapshot).await;
        let parts = parts.map_err(|error| self.errno_of(access.generation, ino, &error))?;
        Ok(assemble(&range, parts.into_iter().chain(buffered).collect()))
    }

    pub fn is_unnamed(&self, ino: Ino) -> bool {
        self.lock().leases.get(ino).is_some_and(|node| node.is_unnamed)
    }

    pub fn set_unnamed(&self, ino: Ino, is_unnamed: bool) {
        if let Some(node) = self.lock().leases.get_mut(ino) {
            node.is_unnamed = is_unnamed;
        }
    }

    /// Logs the error of a data object. A blocklisted client starts a new session.
    pub(super) fn errno_of(self: &Arc<Self>, generation: u64, ino: Ino, error: &Error) -> Errno {
        tracing::warn!(volume = self.id, ino, %error, "cannot access file data");
        let mut state = self.lock();
        if error.code() == Some(ErrorCode::Blocklisted) && state.session.generation() == generation {
            self.lose_session(&mut state);
        }
        error.into()
    }
}

async fn read_objects(
    access: &Access,
    ino: Ino,
    stored: &StoredData,
    range: Range<u64>,
    snapshot: u64,
) -> types::Result<Extents> {
    let read = |(index, range): (u64, Range<u64>)| async move {
        let offset = index * OBJECT_BYTES + range.start;
        Ok((offset, stored.run(access, ino, index, DataOperation::Read(range, snapshot)).await?))
    };
    stream::iter(object_extents(range)).map(read).buffered(PARALLEL_OBJECTS).try_collect().await
}

/// The bytes of a range: zeros, overlaid with the parts in order.
fn assemble(range: &Range<u64>, mut parts: Extents) -> Bytes {
    let size = length(range.end - range.start);
    if let Some((_, whole)) = parts.pop_if(|(_, data)| data.len() == size) {
        return whole;
    }
    let mut bytes = BytesMut::zeroed(size);
    for (offset, data) in parts {
        bytes[length(offset - range.start)..][..data.len()].copy_from_slice(&data);
    }
    bytes.freeze()
}
