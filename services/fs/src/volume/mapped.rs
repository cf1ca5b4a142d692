//! Writes dirty mapped pages back (decision 0533).
//!
//! Under a write grant no other client has pages, so a page is buffered whole. During a recall, other clients may have
//! stored into the same page. The mount then collects its dirty pages together with their stored content, and
//! afterwards writes only the bytes that differ. The MDS grants that write once all clients have collected theirs.
//!
//! Atomic instructions are atomic only within one host. If two hosts truncate a file at once, the second loses its
//! unwritten stores, and its `msync` fails with `EIO`. Before Linux 6.6, a shared mapping of a file that was opened
//! with `O_APPEND` fails with `ENODEV`.

use std::{ops::Range, sync::Arc};

use futures::FutureExt;
use mds_state::{
    Credentials, Errno, Ino, Inode,
    protocol::{Level, WriteIntent},
};

use super::{
    State, Volume,
    io::Need,
    mirror::{Mirror, PageUse},
    stores::Stores,
};
use crate::{Handle, Result, buffer::length, kernel::SentSize};

fn intent_of(range: &Range<u64>) -> WriteIntent {
    WriteIntent { offset: Some(range.start), length: range.end - range.start }
}

/// The part of `data`, which starts at `offset`, that lies within a file of `size` bytes.
fn clip_to_size(offset: u64, data: &[u8], size: u64) -> &[u8] {
    &data[..data.len().min(length(size.saturating_sub(offset)))]
}

impl State {
    fn is_granted(&self, ino: Ino, inode: &Inode, range: &Range<u64>) -> bool {
        self.leases.get(ino).and_then(|node| node.grant.as_ref()).is_some_and(|grant| grant.covers(inode, range))
    }

    /// The files that have collected stores.
    pub(super) fn files_with_stores(&self) -> impl Iterator<Item = Ino> {
        self.mirrors.iter().filter(|(_, mirror)| mirror.has_stores()).map(|(ino, _)| ino)
    }

    /// The selected files of which the kernel may have dirty pages.
    pub(super) fn files_with_dirty_pages(&self, is_selected: impl Fn(Ino) -> bool) -> impl Iterator<Item = Ino> {
        self.mappable.iter().copied().filter(move |&ino| is_selected(ino) && self.kernel(ino, Mirror::may_have_pages))
    }

    fn has_collected(&self, ino: Ino, range: &Range<u64>) -> bool {
        self.kernel(ino, |mirror| mirror.recall.stores().is_some_and(|stores| stores.has_page_in(range.clone())))
    }

    /// Returns `None` outside an invalidation.
    pub(super) fn stores_mut(&mut self, ino: Ino) -> Option<&mut Stores> {
        self.mirrors.get_mut(ino)?.recall.stores_mut()
    }
}

impl Volume {
    /// Buffers dirty mapped pages. If their lease is being recalled, they go ahead of the request that recalls it.
    pub(super) async fn write_back(
        self: &Arc<Self>,
        ino: Ino,
        handle: Handle,
        offset: u64,
        data: &[u8],
    ) -> Result<SentSize> {
        let (can_go_ahead, generation) = {
            let state = self.lock();
            (state.session.has_release_4(), (!state.kernel(ino, Mirror::is_stale)).then(|| state.session.generation()))
        };
        let range = offset..offset.saturating_add(data.len() as u64);
        let intent = intent_of(&range);
        let usage = if can_go_ahead { PageUse::WritingBack } else { PageUse::Changing };
        let _request = self.register(ino, &range, usage);
        let attempt = |state: &mut State, inode: Inode| match clip_to_size(offset, data, inode.size) {
            _ if generation != Some(state.session.generation()) => Err(Errno::EIO),
            // Under a range grant, the file may be longer than this client knows.
            inside if inside.len() < length(intent.length) && state.leases[ino].has_range_grant() => Ok(None),
            [] => Ok(Some(offset..offset)),
            inside => self.try_buffer(state, (ino, &inode), intent, inside, &Credentials::root()),
        };
        let write = async {
            self.await_buffer_space().await;
            let is_awaited =
                |state: &mut State| (can_go_ahead && state.kernel(ino, Mirror::is_invalidating)).then_some(());
            tokio::select! {
                biased;
                () = self.until(is_awaited) => {}
                written = self.with_lease(ino, Some(handle), Need::Write(intent), attempt) => return written.map(drop),
            }
            let buffer = |state: &mut State| {
                state.open_node(ino, handle)?;
                match state.cached(ino) {
                    Some(inode) if !state.has_collected(ino, &range) => Ok(attempt(state, inode)?.is_some()),
                    _ => Ok(false),
                }
            };
            if self.when_valid(buffer).await? {
                return Ok(());
            }
            let is_leased = self.lock().leases.get(ino).is_some_and(|node| node.level == Level::Shared);
            if is_leased {
                return self.collect_stores(ino, offset, data).await;
            }
            self.with_lease(ino, Some(handle), Need::WriteBack(intent), attempt).await.map(drop)
        };
        let is_late = {
            let state = self.lock();
            // With an MDS that lacks the extensions, each truncation delays pages beyond their lease.
            state.session.has_extensions() && !state.kernel(ino, Mirror::expects_write_back)
        };
        let written = if is_late {
            Box::pin(self.write_late_pages(ino, handle, offset, data)).await
        } else {
            tokio::select! {
                biased;
                // Pages of a lost session could overwrite what other clients have written since.
                () = self.await_loss(generation) => Err(Errno::EIO),
                written = write => written,
            }
        };
        if let Err(errno) = written {
            let mut state = self.lock();
            state.fail_writes(ino, errno);
            if errno == Errno::EPERM {
                // The kernel keeps the refused pages of an immutable file, and would show them to readers.
                self.give_up(&mut state, ino, Level::Pin);
            }
        }
        written.map(|()| self.note_unsent(ino))
    }

    /// Buffers pages that the invalidation of their lease has missed, unless another client has written the file since.
    async fn write_late_pages(self: &Arc<Self>, ino: Ino, handle: Handle, offset: u64, data: &[u8]) -> Result<()> {
        let intent = WriteIntent { offset: Some(offset), length: data.len() as u64 };
        let attempt = |state: &mut State, inode: Inode| {
            if !state.kernel(ino, |mirror| mirror.returned_mtime() == Some(inode.mtime)) {
                return Err(Errno::EIO);
            }
            let inside = clip_to_size(offset, data, inode.size);
            if inside.is_empty() {
                return Ok(Some(offset..offset));
            }
            let written = self.try_buffer(state, (ino, &inode), intent, inside, &Credentials::root())?;
            let mtime = state.cached(ino).map(|inode| inode.mtime);
            state.mirrors.get_or_add(ino).set_returned_mtime(mtime);
            Ok(written)
        };
        let written = tokio::select! {
            biased;
            // An invalidation waits for this request, and could not tell the stores from another client's writes.
            () = self.until(|state| state.kernel(ino, Mirror::is_invalidating).then_some(())) => Err(Errno::EIO),
            written = self.await_buffer_space().then(|()| self.with_lease(ino, Some(handle), Need::Write(intent), attempt)) => written,
        };
        written
            .map(drop)
            .inspect_err(|errno| tracing::warn!(ino, %errno, "mapped pages have arrived after their lease"))
    }

    /// Resolves when the session no longer has this generation.
    async fn await_loss(&self, generation: Option<u64>) {
        self.until(|state| (generation != Some(state.session.generation())).then_some(())).await;
    }

    /// Keeps dirty pages with the content from which they were filled. The shared lease guarantees that content.
    async fn collect_stores(self: &Arc<Self>, ino: Ino, offset: u64, data: &[u8]) -> Result<()> {
        let page_bytes = self.page_bytes();
        let pages = offset..offset + (data.len() as u64).next_multiple_of(page_bytes);
        let inode = self.inode(0, ino).await?;
        let content = self.when_valid(|state| state.content(ino, &inode, &pages)).await?;
        let generation = content.generation();
        let before = self.fetch(ino, content).await?;
        self.when_valid(|state| {
            state.session.check_generation(generation)?;
            state.stores_mut(ino).ok_or(Errno::EIO)?.add(offset, page_bytes, &before, data);
            Ok(())
        })
        .await
    }

    /// Buffers the collected stores. The kernel must have no dirty pages left. A failure counts as a failed write.
    pub(super) async fn apply_stores(self: &Arc<Self>, ino: Ino, generation: u64) {
        loop {
            let run = self.lock().mirrors.get(ino).and_then(|mirror| mirror.recall.stores()?.next_run());
            let Some(run) = run else { break };
            let applied = tokio::select! {
                biased;
                () = self.await_loss(Some(generation)) => Err(Errno::EIO),
                applied = self.apply_run(ino, generation, run) => applied,
            };
            if let Err(errno) = applied {
                tracing::warn!(volume = self.id, ino, %errno, "cannot write mapped stores");
                let mut state = self.lock();
                state.stores_mut(ino).into_iter().for_each(|stores| stores.truncate(0));
                state.fail_writes(ino, errno);
            }
            self.changed.notify_waiters();
        }
    }

    async fn apply_run(self: &Arc<Self>, ino: Ino, generation: u64, run: Range<u64>) -> Result<()> {
        self.await_buffer_space().await;
        let start = |state: &mut State, inode: Inode| {
            state.session.check_generation(generation)?;
            if run.start < inode.size && !state.is_granted(ino, &inode, &run) {
                return Ok(None);
            }
            Ok(Some((state.content(ino, &inode, &run)?, inode, self.hold(state, ino))))
        };
        let (content, inode, _lease) = self.with_lease(ino, None, Need::WriteBack(intent_of(&run)), start).await?;
        let mut current = self.fetch(ino, content).await?.to_vec();
        self.when_valid(|state| {
            state.session.check_generation(generation)?;
            state.stores_mut(ino).ok_or(Errno::EIO)?.merge(run.clone(), &mut current);
            if !current.is_empty() {
                let inode = state.cached(ino).unwrap_or_else(|| inode.clone());
                let intent = intent_of(&(run.start..run.start + current.len() as u64));
                self.try_buffer(state, (ino, &inode), intent, &current, &Credentials::root())?.ok_or(Errno::EIO)?;
            }
            Ok(())
        })
        .await
    }

    /// Writes the dirty pages of all files but `locked` back, which also makes the other clients drop their copies. The
    /// MDS recalls the locked file itself (decision 0530).
    pub(super) async fn pass_on_stores(self: &Arc<Self>, locked: Ino) {
        self.take_dirty_pages(|ino| ino != locked).await;
    }

    /// Buffers what programs have stored into the mapped pages of one file.
    pub async fn buffer_stores(self: &Arc<Self>, ino: Ino) {
        self.take_dirty_pages(|file| file == ino).await;
        self.await_stores(ino).await;
    }

    async fn take_dirty_pages(self: &Arc<Self>, is_selected: impl Fn(Ino) -> bool) {
        let mut awaited = Vec::new();
        {
            let mut state = self.lock();
            for ino in state.files_with_dirty_pages(is_selected).collect::<Vec<_>>() {
                awaited.push((ino, state.mirrors.get_or_add(ino).invalidations()));
                self.give_up(&mut state, ino, Level::Pin);
            }
        }
        self.until(|state| {
            awaited.retain(|&(ino, before)| {
                state.kernel(ino, |mirror| mirror.may_have_pages() && mirror.invalidations() == before)
            });
            awaited.is_empty().then_some(())
        })
        .await;
    }

    /// Waits until the stores that the kernel has written back are in the buffer or have failed.
    pub(super) async fn await_stores(&self, ino: Ino) {
        self.until(|state| (!state.kernel(ino, Mirror::has_stores)).then_some(())).await;
    }

    /// Waits for the stores of all files that have some now.
    pub(super) async fn await_all_stores(&self) {
        let files: Vec<Ino> = self.lock().files_with_stores().collect();
        for ino in files {
            self.await_stores(ino).await;
        }
    }
}
