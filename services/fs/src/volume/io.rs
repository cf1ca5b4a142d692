//! Open files: reading, buffered writing, flushing, and the record of their locks.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use mds_state::{
    Errno, FILE_BYTES_MAX, Ino, Inode, OBJECT_BYTES,
    format::object_extents,
    protocol::{Operation, WriteIntent, Written},
};
use types::{Error, ErrorCode};

use super::{
    Lease, State, Volume,
    cache::{Node, Open},
};
use crate::{
    Handle, Result,
    backend::{Attachment, DataOperation},
    buffer::{Extents, length},
};

/// Buffered bytes of one file at which a flush starts.
const FLUSH_BYTES: usize = 4 << 20;
/// Buffered bytes of one volume at which writers wait.
const BUFFER_BYTES_MAX: usize = 64 << 20;
/// Operations on objects that one read, flush or hole has in flight.
const PARALLEL_OBJECTS: usize = 16;

/// Where a handle reads.
pub(crate) enum Source {
    Live(Handle),
    /// The inode in a snapshot, and the snapshot's id in the data pool.
    Snapshot(Box<Inode>, u64),
}

/// What an operation on data objects needs from the session.
struct Access {
    attachment: Arc<dyn Attachment>,
    barrier: u32,
    generation: u64,
}

/// The right to request a write grant on a file. A second request of the same client would recall the first one's
/// grant, and parallel writers would go on taking it from each other.
struct Acquiring<'a>(&'a Volume, Ino);

impl Drop for Acquiring<'_> {
    fn drop(&mut self) {
        self.0.lock().acquiring.remove(&self.1);
        self.0.changed.notify_waiters();
    }
}

impl State {
    fn access(&self) -> Result<Access> {
        let attachment = self.attachment.clone().ok_or(Errno::EIO)?;
        Ok(Access { attachment, barrier: self.barrier, generation: self.generation })
    }

    fn open_node(&mut self, ino: Ino, handle: Handle) -> Result<&mut Node> {
        self.check_usable()?;
        let node = self.nodes.get_mut(&ino).ok_or(Errno::EBADF)?;
        if node.opens.get(&handle).ok_or(Errno::EBADF)?.is_lost { Err(Errno::EIO) } else { Ok(node) }
    }

    /// Reports a failed background write, once.
    fn take_error(&mut self, ino: Ino, handle: Handle) -> Result<()> {
        let error = self.open_node(ino, handle)?.opens.get_mut(&handle).and_then(|open| open.error.take());
        error.map_or(Ok(()), Err)
    }
}

impl Volume {
    /// Runs `attempt` under a shared lease until it returns a value, and requests a lease whenever it does not. After a
    /// grant, the attempt runs even if the lease is being recalled, so that every grant makes progress.
    async fn with_lease<T>(
        &self,
        ino: Ino,
        handle: Option<Handle>,
        write: Option<WriteIntent>,
        mut attempt: impl FnMut(&mut State, Inode) -> Result<Option<T>>,
    ) -> Result<T> {
        let (mut granted, mut acquiring): (Option<Lease>, _) = (None, None);
        loop {
            let generation = granted.as_ref().map(|lease| lease.generation);
            let step = |state: &mut State| {
                handle.map(|handle| state.open_node(ino, handle)).transpose()?;
                let is_recalled = state.nodes.get(&ino).is_some_and(|node| node.lowering_to.is_some());
                match state.cached(ino).filter(|_| !is_recalled || generation == Some(state.generation)) {
                    Some(inode) => attempt(state, inode),
                    None => Ok(None),
                }
            };
            if let Some(value) = self.when_valid(step).await? {
                return Ok(value);
            }
            drop(granted.take());
            if write.is_some() && acquiring.is_none() {
                self.until(|state| state.acquiring.insert(ino).then_some(())).await;
                // The task that had the right before may have got a grant that serves this write too.
                acquiring = Some(Acquiring(self, ino));
                continue;
            }
            granted = self.ask(0, Operation::Acquire { ino, write }).await?.lease;
        }
    }

    /// Registers a handle if `check` accepts the inode. `created` is the lease from the file's creation.
    pub async fn open(
        &self,
        ino: Ino,
        (handle, is_writable): (Handle, bool),
        created: Option<Lease>,
        check: impl Fn(&Inode) -> Result<()>,
    ) -> Result<()> {
        let register = |state: &mut State| {
            let node = state.nodes.entry(ino).or_default();
            node.opens.insert(handle, Open { is_writable, is_lost: false, error: None });
            node.was_opened = true;
        };
        if let Some(lease) = created {
            let mut state = self.lock();
            if state.generation == lease.generation {
                register(&mut state);
                return Ok(());
            }
        }
        self.with_lease(ino, None, None, |state, inode| {
            check(&inode)?;
            register(state);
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
        if state.nodes.get_mut(&ino).and_then(|node| node.opens.remove(&handle)).is_some() {
            self.relax(&mut state, ino);
        }
    }

    pub async fn read(self: &Arc<Self>, ino: Ino, source: &Source, range: Range<u64>) -> Result<Bytes> {
        loop {
            let bounds = |inode: &Inode| (range.start.min(inode.size)..range.end.min(inode.size), inode.data_end);
            let (access, (range, data_end), buffered, snapshot, _lease) = match source {
                Source::Snapshot(inode, snapshot) => {
                    (self.when_valid(|state| state.access()).await?, bounds(inode), Vec::new(), *snapshot, None)
                }
                &Source::Live(handle) => {
                    let start = |state: &mut State, inode: Inode| {
                        let buffered = state.open_node(ino, handle)?.buffer.read(&bounds(&inode).0);
                        Ok(Some((state.access()?, bounds(&inode), buffered, 0, Some(self.hold(state, ino)))))
                    };
                    self.with_lease(ino, Some(handle), None, start).await?
                }
            };
            let is_buffered = buffered.last().is_some_and(|(_, data)| data.len() as u64 == range.end - range.start);
            let stored = range.start..if is_buffered { range.start } else { range.end.min(data_end) };
            let parts = read_objects(&access, ino, stored, snapshot).await;
            let parts = parts.map_err(|error| self.errno_of(access.generation, ino, &error));
            if self.when_valid(|state| Ok(state.generation == access.generation)).await? {
                return Ok(assemble(&range, parts?.into_iter().chain(buffered).collect()));
            }
        }
    }

    /// Buffers a write, at the end of the file if there is no offset.
    pub async fn write(self: &Arc<Self>, ino: Ino, handle: Handle, offset: Option<u64>, data: &[u8]) -> Result<()> {
        self.until(|state| {
            if state.buffered_bytes >= BUFFER_BYTES_MAX {
                self.flush_all(state);
            }
            (state.buffered_bytes < BUFFER_BYTES_MAX).then_some(())
        })
        .await;
        let intent = WriteIntent { offset, length: data.len() as u64 };
        self.with_lease(ino, Some(handle), Some(intent), |state, inode| {
            state.take_error(ino, handle)?;
            let node = state.open_node(ino, handle)?;
            let start = offset.unwrap_or(inode.size);
            let end = start.checked_add(intent.length).filter(|&end| end <= FILE_BYTES_MAX).ok_or(Errno::EFBIG)?;
            let Some(grant) = &node.grant else { return Ok(None) };
            let is_overwrite = end <= grant.data_end && !inode.holes.overlap(&(start..end));
            if !is_overwrite && (start < grant.window.start || end > grant.window.end) {
                return Ok(None);
            }
            node.written =
                Some(Written { data_end: inode.data_end.max(end), mtime: self.backend.wall().after(inode.ctime) });
            let before = node.buffer.bytes();
            node.buffer.write(start, data);
            let (after, is_due) = (node.buffer.bytes(), node.buffer.dirty_bytes() >= FLUSH_BYTES);
            state.buffered_bytes = state.buffered_bytes + after - before;
            if is_due {
                self.start_flush(state, ino);
            }
            Ok(Some(()))
        })
        .await
    }

    /// Zeroes a range without changing the size. Dropping the future does not stop it.
    pub async fn punch(self: &Arc<Self>, ino: Ino, handle: Handle, range: Range<u64>) -> Result<()> {
        let start = |state: &mut State, inode: Inode| {
            let node = state.open_node(ino, handle)?;
            let Some(context) = node.grant.as_ref().map(|grant| Arc::clone(&grant.context)) else { return Ok(None) };
            node.written = Some(Written { data_end: inode.data_end, mtime: self.backend.wall().after(inode.ctime) });
            let ranges = inode.holes.outside(range.start..range.end.min(inode.data_end));
            Ok(Some((state.access()?, context, ranges, self.hold(state, ino))))
        };
        let intent = WriteIntent { offset: Some(0), length: 0 };
        let (access, context, ranges, lease) = self.with_lease(ino, Some(handle), Some(intent), start).await?;
        let volume = Arc::clone(self);
        let work = async move {
            volume.flush(ino, Some(handle)).await?;
            let zero = |(index, range)| (index, DataOperation::Zero(range, Arc::clone(&context)));
            let mut result = Ok(());
            for range in ranges {
                result = result.and(change_objects(&access, ino, object_extents(range).map(zero)).await);
            }
            drop(lease);
            result.map_err(|error| volume.errno_of(access.generation, ino, &error))
        };
        self.runtime.spawn(work).await.map_err(|_| Errno::EIO)?
    }

    /// Waits until the OSDs have everything that was written before the call. Reports a failed write once per handle,
    /// and once without a handle.
    pub async fn flush(self: &Arc<Self>, ino: Ino, handle: Option<Handle>) -> Result<()> {
        let (generation, target) = {
            let mut state = self.lock();
            let awaited = |node: &Node| node.flushes_started + u64::from(node.buffer.dirty_bytes() > 0);
            let target = state.nodes.get(&ino).map_or(0, awaited);
            self.start_flush(&mut state, ino);
            (state.generation, target)
        };
        self.until(|state| {
            let is_done = |node: &Node| node.flushes_finished >= target || node.buffer.bytes() == 0;
            (state.generation != generation || state.nodes.get(&ino).is_none_or(is_done)).then(|| match handle {
                Some(handle) => state.take_error(ino, handle),
                None => state.write_errors.remove(&ino).map_or_else(|| state.check_usable(), Err),
            })
        })
        .await
    }

    /// Flushes the data, and then makes the size and the modification time durable.
    pub async fn sync(self: &Arc<Self>, ino: Ino, handle: Option<Handle>) -> Result<()> {
        let flush = self.lock().nodes.get(&ino).and_then(Node::flush_report);
        self.flush(ino, handle).await?;
        self.ask(0, Operation::Sync { ino, flush }).await.map(drop)
    }

    pub async fn sync_all(self: &Arc<Self>) -> Result<()> {
        let files: BTreeSet<Ino> = {
            let state = self.lock();
            state.writers().into_iter().chain(state.write_errors.keys().copied()).collect()
        };
        let results: Vec<_> =
            stream::iter(files).map(|ino| self.sync(ino, None)).buffered(PARALLEL_OBJECTS).collect().await;
        results.into_iter().collect()
    }

    pub(super) fn flush_all(self: &Arc<Self>, state: &mut State) {
        if state.buffered_bytes > 0 {
            state.writers().into_iter().for_each(|ino| self.start_flush(state, ino));
        }
    }

    /// Sends a file's buffered data to the OSDs. One flush per file runs at a time, so writes keep their order.
    pub(super) fn start_flush(self: &Arc<Self>, state: &mut State, ino: Ino) {
        let Some(node) = state.nodes.get_mut(&ino).filter(|node| node.buffer.dirty_bytes() > 0) else { return };
        node.is_flush_wanted = node.buffer.is_flushing();
        let (false, Some(grant)) = (node.is_flush_wanted, &node.grant) else { return };
        let (context, operations) = (Arc::clone(&grant.context), node.buffer.start_flush());
        node.flushes_started += 1;
        let (volume, generation, access) = (Arc::clone(self), state.generation, state.access());
        self.runtime.spawn(async move {
            let write = |(index, parts)| (index, DataOperation::Write(parts, Arc::clone(&context)));
            let result = match access {
                Ok(access) => change_objects(&access, ino, operations.into_iter().map(write)).await,
                Err(errno) => Err(errno.into()),
            };
            volume.finish_flush(generation, ino, result.err().map(|error| volume.errno_of(generation, ino, &error)));
        });
    }

    fn finish_flush(self: &Arc<Self>, generation: u64, ino: Ino, error: Option<Errno>) {
        let state = &mut *self.lock();
        let Some(node) = state.nodes.get_mut(&ino).filter(|_| state.generation == generation) else { return };
        state.buffered_bytes -= node.buffer.bytes() - node.buffer.dirty_bytes();
        node.buffer.finish_flush();
        node.flushes_finished += 1;
        let (lowering_to, is_flush_wanted) = (node.lowering_to, node.is_flush_wanted);
        if let Some(errno) = error {
            state.fail_writes(ino, errno);
        }
        match lowering_to {
            Some(keep) => self.give_up(state, ino, keep),
            None if is_flush_wanted => self.start_flush(state, ino),
            None => {}
        }
        self.changed.notify_waiters();
    }

    /// Logs the error of a data object. A blocklisted client starts a new session.
    fn errno_of(&self, generation: u64, ino: Ino, error: &Error) -> Errno {
        tracing::warn!(volume = self.id, ino, %error, "cannot access file data");
        let mut state = self.lock();
        if error.code() == Some(ErrorCode::Blocklisted) && state.generation == generation {
            self.lose_session(&mut state);
        }
        error.into()
    }

    /// Records that a lock owner may hold locks on the file, or that it holds none.
    pub fn note_lock_owner(&self, ino: Ino, handle: Handle, owner: (u64, bool), may_hold: bool) -> Result<()> {
        let mut state = self.lock();
        let owners = &mut state.open_node(ino, handle)?.lock_owners;
        if may_hold {
            owners.insert(owner, handle)
        } else {
            owners.remove(&owner)
        };
        Ok(())
    }

    /// The owners that may hold locks on the file, each with the handle that it used last.
    pub fn lock_owners(&self, ino: Ino) -> Vec<((u64, bool), Handle)> {
        self.lock().nodes.get(&ino).into_iter().flat_map(|node| node.lock_owners.clone()).collect()
    }
}

async fn read_objects(access: &Access, ino: Ino, range: Range<u64>, snapshot: u64) -> types::Result<Extents> {
    let read = |(index, range): (u64, Range<u64>)| async move {
        let offset = index * OBJECT_BYTES + range.start;
        Ok((offset, access.attachment.data(access.barrier, ino, index, DataOperation::Read(range, snapshot)).await?))
    };
    stream::iter(object_extents(range)).map(read).buffered(PARALLEL_OBJECTS).try_collect().await
}

/// Waits for every operation even after a failure, so that none is in flight when the write grant ends.
async fn change_objects(
    access: &Access,
    ino: Ino,
    operations: impl Iterator<Item = (u64, DataOperation)> + Send,
) -> types::Result<()> {
    let (mut operations, mut running, mut result) = (operations.fuse(), stream::FuturesUnordered::new(), Ok(()));
    loop {
        while result.is_ok()
            && running.len() < PARALLEL_OBJECTS
            && let Some((index, operation)) = operations.next()
        {
            running.push(access.attachment.data(access.barrier, ino, index, operation));
        }
        match running.next().await {
            Some(outcome) => result = result.and(outcome.map(drop)),
            None => return result,
        }
    }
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
