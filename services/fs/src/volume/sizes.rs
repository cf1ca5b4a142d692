//! Keeps the kernel's size of a file in agreement with its pages (decisions 0320 and 0531).
//!
//! The kernel requests the size for `read` and `stat`, but not for a page fault, `splice` or `copy_file_range`. The
//! mount therefore sends the size whenever it has the lease again. It sends no size without the lease: the kernel
//! would discard a reply with a newer size that is on its way.

use std::{collections::BTreeMap, num::NonZeroU64, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::OptionFuture;
use mds_state::Ino;
use tokio::{task::JoinHandle, time::timeout};

use super::{
    Lease, State, Volume, cache::Node, coherence::PATIENCE, io::Need, mirror::Mirror, settling::await_dropped,
};
use crate::{Result, kernel::SentSize};

/// How often the mount requests the size of an open file that another client may have extended.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a notice may delay a recall. A request that waits for the lease may have locked the last page.
const NOTICE_MAX: Duration = Duration::from_secs(1);
/// How often the mount checks whether the front end has sent a reply.
pub(super) const UNSENT_POLL: Duration = Duration::from_millis(1);

/// Holds back the reads that fill pages of a file. The kernel ignores a short reply until it has applied its own
/// truncation. Dropping this takes the volume's lock.
pub(crate) struct Resizing {
    volume: Arc<Volume>,
    ino: Ino,
    is_truncation: bool,
}

impl Resizing {
    /// Ends when the kernel has applied this reply, which sets its size.
    pub fn finish(self, reply: Bytes, size: u64) -> Bytes {
        self.volume.lock().mirrors.get_mut(self.ino).into_iter().for_each(|mirror| mirror.sizes.lower_size(size));
        Arc::clone(&self.volume).keep_until_applied(self.ino, reply, self)
    }
}

impl Drop for Resizing {
    fn drop(&mut self) {
        if let Some(mirror) = self.volume.lock().mirrors.get_mut(self.ino) {
            mirror.finish_resize(self.is_truncation);
        }
        self.volume.changed.notify_waiters();
    }
}

/// Holds back the writes to a file while a short read lowers the kernel's size. The kernel ignores that read after the
/// reply to a write. Dropping this takes the volume's lock.
pub(super) struct Lowering {
    volume: Arc<Volume>,
    ino: Ino,
    size: u64,
    /// The size that the kernel takes from a reply beyond the end of the file.
    sent: SentSize,
}

impl Lowering {
    pub fn start(volume: &Arc<Volume>, ino: Ino, mirror: &mut Mirror, size: u64) -> Self {
        mirror.start_lowering();
        Self { volume: Arc::clone(volume), ino, size, sent: SentSize::default() }
    }

    /// Records that the read from `offset` gets a short reply. Beyond the end, that reply overtakes the other reads.
    pub fn accept(&mut self, mirror: &mut Mirror, offset: u64) {
        if offset > self.size {
            self.sent = mirror.sizes.note_sent_size(offset);
        }
    }

    /// Returns the short reply to a read from `offset`. The lease keeps an invalidation from overtaking it.
    pub fn finish(self, offset: u64, reply: Bytes, lease: Lease) -> Bytes {
        let size = self.size.max(offset);
        self.volume.lock().mirrors.get_mut(self.ino).into_iter().for_each(|mirror| mirror.sizes.lower_size(size));
        Arc::clone(&self.volume).keep_until_applied(self.ino, reply, (self, lease))
    }

    /// Follows a read that was overtaken. Keeps earlier replies and later writes from overtaking its repetition too.
    pub async fn prepare_repetition(self) {
        let volume = Arc::clone(&self.volume);
        while volume.lock().kernel(self.ino, |mirror| mirror.sizes.unsent_size() > self.size) {
            platform::pause(UNSENT_POLL).await;
        }
        let applied = volume.await_sent_sizes(&mut volume.lock(), self.ino, true);
        OptionFuture::from(applied).await;
        volume.runtime.spawn(async move {
            platform::pause(PATIENCE).await;
            drop(self);
        });
    }
}

impl Drop for Lowering {
    fn drop(&mut self) {
        self.volume.lock().mirrors.get_mut(self.ino).into_iter().for_each(Mirror::finish_lowering);
        self.volume.changed.notify_waiters();
    }
}

/// The body of a reply, which the front end drops after it has sent it.
struct Reply<T: Send + 'static> {
    body: Bytes,
    volume: Arc<Volume>,
    ino: Ino,
    kept: Option<T>,
}

impl<T: Send> AsRef<[u8]> for Reply<T> {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl<T: Send> Drop for Reply<T> {
    fn drop(&mut self) {
        let applied = self.volume.kernel().await_replies(self.volume.root.sibling(self.ino));
        let kept = self.kept.take();
        self.volume.runtime.spawn(async move {
            applied.await;
            drop(kept);
        });
    }
}

impl State {
    pub(super) fn has_readers(&self, ino: Ino) -> bool {
        self.leases.get(ino).is_some_and(|node| node.opens.values().any(|open| open.is_readable))
    }

    /// Records that a reply carries a size.
    pub(super) fn note_replied_size(&mut self, ino: Ino, size: u64) {
        if self.outdated_sizes.contains(&ino) && self.keeps_shared(ino) && self.settled_size(ino) == Some(size) {
            self.outdated_sizes.remove(&ino);
        }
    }

    /// The size under the lease, unless the kernel has a page that contradicts it or is about to set the size itself.
    fn settled_size(&mut self, ino: Ino) -> Option<u64> {
        self.resizes(ino).filter(|_| self.kernel(ino, |mirror| mirror.has_settled(mirror.tail_drops_started())))?;
        self.cached(ino).map(|inode| inode.size)
    }
}

impl Volume {
    /// Keeps a value until the front end has dropped the returned reply, and the kernel has applied it.
    fn keep_until_applied(self: &Arc<Self>, ino: Ino, body: Bytes, kept: impl Send + 'static) -> Bytes {
        Bytes::from_owner(Reply { body, volume: Arc::clone(self), ino, kept: Some(kept) })
    }

    pub fn start_resize(self: &Arc<Self>, ino: Ino, is_truncation: bool) -> Resizing {
        self.lock().mirrors.get_mut(ino).into_iter().for_each(|mirror| mirror.start_resize(is_truncation));
        self.changed.notify_waiters();
        Resizing { volume: Arc::clone(self), ino, is_truncation }
    }

    /// Returns the size that a reply has to carry instead of `size`, and records it. The file may have changed since
    /// `size` was read, and the kernel may have received pages of the new version.
    pub fn choose_sent_size(&self, ino: Ino, size: u64) -> (u64, SentSize) {
        let mut state = self.lock();
        let size = state.leases.get(ino).and_then(Node::view).map_or(size, |inode| inode.size);
        let is_leased = state.keeps_shared(ino);
        let Some(mirror) = state.mirrors.get_mut(ino) else { return (size, SentSize::default()) };
        let size = mirror.limit_size(size);
        // During a recall, `keep_size` counts its reply. The replies to this mount's changes must not prolong that.
        if is_leased {
            mirror.note_attribute_reply();
        }
        (size, mirror.sizes.note_sent_size(size))
    }

    /// Records that the kernel raises its size to `size` when it receives a reply.
    pub fn note_growth(&self, ino: Ino, size: u64) -> SentSize {
        self.lock().mirrors.get_mut(ino).map(|mirror| mirror.sizes.note_write(size)).unwrap_or_default()
    }

    /// Records that another client may change the size of a file, or may have changed it.
    pub(super) fn note_outdated_size(&self, state: &mut State, ino: Ino) {
        if self.front_end.kernel.get().is_some() && state.has_readers(ino) {
            state.outdated_sizes.insert(ino);
        }
        // A range grant ends without an invalidation, so a read that its writes have overtaken may not have arrived.
        let is_returned = !state.keeps_shared(ino);
        let has_missed =
            |mirror: &mut Mirror| mirror.sizes.take_late_size() | (is_returned && mirror.sizes.take_new_size());
        let is_thorough = state.has_readers(ino) && state.mirrors.get_mut(ino).is_some_and(has_missed);
        if let Some(applied) = self.await_sent_sizes(state, ino, is_thorough) {
            self.runtime.spawn(applied);
        }
    }

    /// Waits until the kernel has applied the sizes that were sent so far. `None` if it has already. With
    /// `is_thorough`, the reads that those sizes have overtaken have also arrived.
    fn await_sent_sizes(
        &self,
        state: &mut State,
        ino: Ino,
        is_thorough: bool,
    ) -> Option<impl Future<Output = ()> + use<>> {
        let mirror = state.mirrors.get_mut(ino).filter(|mirror| mirror.sizes.unapplied_size() > 0)?;
        self.front_end.kernel.get()?;
        // A reply that counts as sent has its thread in the kernel's list by now.
        let awaited = mirror.sizes.start_awaiting_sizes();
        let applied = self.await_threads(ino, is_thorough);
        Some(async move {
            applied.await;
            drop(awaited);
        })
    }

    /// Sends the size if the kernel's may be too small. A caller that has locked the last page sets `locks_end`.
    pub(super) async fn send_size(self: &Arc<Self>, ino: Ino, lease: &Lease, locks_end: bool) {
        if self.lock().outdated_sizes.contains(&ino) {
            self.raise_size(ino, lease, locks_end).await;
        }
    }

    /// Sends the size in a notice, which the kernel applies unless its own size is larger.
    pub(super) async fn raise_size(self: &Arc<Self>, ino: Ino, lease: &Lease, locks_end: bool) {
        let (size, kept) = {
            let mut state = self.lock();
            let Some(size) = state.settled_size(ino) else { return };
            let sent = state.mirrors.get_mut(ino).filter(|_| size > 0).map(|mirror| mirror.sizes.note_sent_size(size));
            (size, (sent, self.hold(&mut state, ino)))
        };
        let mut is_raised = false;
        if let Some(size) = NonZeroU64::new(size) {
            let notice = timeout(NOTICE_MAX, self.kernel().raise_size(self.root.sibling(ino), size));
            // The notice keeps the lease, because it may only be late. It must not raise the size after a truncation.
            let sending = self.runtime.spawn(async move {
                let is_finished = notice.await.is_ok();
                drop(kept);
                is_finished
            });
            is_raised = matches!(timeout(if locks_end { PATIENCE } else { NOTICE_MAX }, sending).await, Ok(Ok(true)));
            if !is_raised {
                tracing::debug!(ino, "the notice of a size waits for the last page");
            }
        } else {
            drop(kept);
        }
        let mut state = self.lock();
        if state.session.generation() == lease.generation {
            state.outdated_sizes.remove(&ino);
            if is_raised && state.settled_size(ino) == Some(size) {
                state.mirrors.get_mut(ino).into_iter().for_each(|mirror| mirror.sizes.note_raised_size(size));
            }
        }
    }

    /// Sends the size if the kernel's may be too small, and recalls the writers for that.
    pub async fn update_size(self: &Arc<Self>, ino: Ino) -> Result<()> {
        // A recall does not wait for the threads that have received the size of a closed file.
        let awaited = self.lock().mirrors.get(ino).map(|mirror| mirror.sizes.awaited_sizes()).unwrap_or_default();
        await_dropped(awaited).await;
        if self.lock().outdated_sizes.contains(&ino) {
            self.await_pages(ino).await;
            let lease = self.with_lease(ino, None, Need::Read, |state, _| Ok(Some(self.hold(state, ino)))).await?;
            self.send_size(ino, &lease, false).await;
        }
        Ok(())
    }

    /// Serves the programs that start beyond the old end of a file, which causes no request.
    pub(super) async fn poll_sizes(self: Arc<Self>) {
        // A file whose writer is frozen must not delay the others.
        let mut running = BTreeMap::<Ino, JoinHandle<()>>::new();
        while self.failure().is_none() {
            platform::pause(POLL_INTERVAL).await;
            let files = {
                let mut state = self.lock();
                let files: Vec<Ino> =
                    state.outdated_sizes.iter().copied().filter(|&ino| state.has_readers(ino)).collect();
                state.outdated_sizes = files.iter().copied().collect();
                // Parallel writers must keep their range grants.
                files.into_iter().filter(|ino| !state.leases[*ino].has_range_grant()).collect::<Vec<_>>()
            };
            running.retain(|_, task| !task.is_finished());
            for ino in files {
                running.entry(ino).or_insert_with(|| self.runtime.spawn(Arc::clone(&self).poll_size(ino)));
            }
        }
    }

    async fn poll_size(self: Arc<Self>, ino: Ino) {
        if let Err(errno) = self.update_size(ino).await {
            tracing::debug!(ino, %errno, "cannot read the size of an open file");
        }
    }
}
