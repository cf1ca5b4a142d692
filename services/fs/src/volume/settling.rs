//! Waits for the kernel's threads, so that nothing that began under one lease takes effect under the next (decisions
//! 0531 and 0533).

use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use mds_state::{Ino, Inode, protocol::Level};
use types::Time;

use super::{Lease, State, Volume, cache::Node, io::Need, mirror::Mirror, recall::Event, sizes::UNSENT_POLL};
use crate::{Result, kernel::SentSize};

pub(super) async fn await_dropped(values: Vec<Weak<u64>>) {
    for value in values {
        while value.strong_count() > 0 {
            platform::pause(UNSENT_POLL).await;
        }
    }
}

impl State {
    /// Whether a read that fills pages is served although its lease is being recalled.
    pub(super) fn serves_fills(&mut self, ino: Ino) -> bool {
        self.kernel(ino, Mirror::is_settling) && self.cached(ino).is_some()
    }
}

impl Volume {
    pub fn now(&self) -> Time {
        self.backend.now()
    }

    /// Returns the inode with its lease for the reply to a request, if the file is open for reading.
    pub async fn keep_size(self: &Arc<Self>, ino: Ino, arrived: Time) -> Result<Option<(Inode, Lease)>> {
        let Some((inode, lease)) = self.lease_for_readers(ino).await? else { return Ok(None) };
        // The kernel ignores an overtaken reply. A needless notice would overtake the reads that lower its size.
        if self.lock().kernel(ino, |mirror| mirror.has_overtaken(arrived) && mirror.sizes.may_lack(inode.size)) {
            Box::pin(self.raise_size(ino, &lease, false)).await;
        }
        Ok(Some((inode, lease)))
    }

    async fn lease_for_readers(self: &Arc<Self>, ino: Ino) -> Result<Option<(Inode, Lease)>> {
        let keep = |state: &mut State, inode| {
            state.mirrors.get_mut(ino).into_iter().for_each(Mirror::note_attribute_reply);
            Ok(Some((inode, self.hold(state, ino))))
        };
        {
            let mut state = self.lock();
            if !state.has_readers(ino) {
                return Ok(None);
            }
            // The end of a write grant does not concern the size.
            let is_kept = state.keeps_shared(ino) && !state.kernel(ino, Mirror::is_invalidating);
            if let Some(inode) = state.cached(ino).filter(|_| is_kept) {
                return keep(&mut state, inode);
            }
        }
        // The MDS would renew a lease that it has not recalled, and each reply would prolong the settling.
        let is_returning = |node: &Node| node.lowering_to.is_some_and(|keep| keep < Level::Shared);
        self.until(|state| (!state.has_readers(ino) || !is_returning(&state.leases[ino])).then_some(())).await;
        Box::pin(self.with_lease(ino, None, Need::Read, keep)).await.map(Some)
    }

    pub fn note_cached_reader(&self, ino: Ino) {
        self.lock().mirrors.get_mut(ino).into_iter().for_each(Mirror::note_cached_reader);
    }

    /// Records a reply without a size, for [`Self::await_unsent`].
    pub fn note_unsent(&self, ino: Ino) -> SentSize {
        self.lock().mirrors.get_mut(ino).map(|mirror| mirror.sizes.note_unapplied(0)).unwrap_or_default()
    }

    /// Waits until the front end has sent the replies that it has now. Until then, their threads seem to be idle.
    pub(super) async fn await_unsent(&self, ino: Ino) {
        let unsent = self.lock().mirrors.get(ino).map(|mirror| mirror.sizes.unsent_replies()).unwrap_or_default();
        await_dropped(unsent).await;
    }

    /// Waits for the threads that replies have woken. With `is_thorough`, also for those that have made no request.
    pub(super) fn await_threads(&self, ino: Ino, is_thorough: bool) -> BoxFuture<'static, ()> {
        let id = self.root.sibling(ino);
        if is_thorough { self.kernel().await_all_threads(id) } else { self.kernel().await_replies(id) }
    }

    /// The second step of returning a shared lease. Returns whether the invalidation has to wait.
    ///
    /// A thread that receives a new size zeroes the rest of the last page, and first waits for that page's lock. The
    /// reads that hold such locks are therefore served under the recalled lease: the next lease may have data there.
    pub(super) fn settle(self: &Arc<Self>, state: &mut State, ino: Ino) -> bool {
        let is_read = state.has_readers(ino) && state.leases[ino].level == Level::Shared;
        let Some(mirror) = state.mirrors.get_mut(ino) else { return false };
        if mirror.is_settling() || mirror.is_invalidating() || !is_read {
            return mirror.is_settling();
        }
        mirror.expect_fills();
        let Some(replies) = mirror.unapplied_replies() else { return false };
        mirror.recall.handle(Event::SettlingStarted { replies });
        self.runtime.spawn(Arc::clone(self).run_settling(ino, replies));
        self.changed.notify_waiters();
        true
    }

    async fn run_settling(self: Arc<Self>, ino: Ino, replies: u64) {
        tokio::select! {
            biased;
            () = self.until(|state| state.kernel(ino, Mirror::is_changing_here).then_some(())) => {}
            () = self.await_attributes(ino) => {}
        }
        let mut state = self.lock();
        if let Some(mirror) = state.mirrors.get_mut(ino) {
            mirror.note_applied_replies(replies);
            mirror.recall.handle(Event::Settled { replies });
        }
        self.advance(&mut state, ino);
        self.changed.notify_waiters();
    }

    async fn await_attributes(&self, ino: Ino) {
        self.await_unsent(ino).await;
        self.kernel().await_attributes(self.root.sibling(ino)).await;
    }

    /// Precedes a write that bypasses the page cache. The kernel may have learned the end of the previous write from
    /// attributes, and their thread would zero the new bytes in the last page.
    pub(super) async fn settle_for_write(&self, ino: Ino) {
        let replies = {
            let state = self.lock();
            let mirror = state.mirrors.get(ino).filter(|mirror| mirror.uses_pages() && state.has_readers(ino));
            mirror.and_then(Mirror::unapplied_replies)
        };
        if let Some(replies) = replies {
            self.await_attributes(ino).await;
            self.lock().mirrors.get_mut(ino).into_iter().for_each(|mirror| mirror.note_applied_replies(replies));
        }
    }

    /// Waits for the copies of dirty pages, which the kernel may still be collecting or holding back. The reply to
    /// one write-back can release the next.
    pub(super) async fn await_copied_pages(&self, ino: Ino) {
        let count = |state: &State, truncations| match state.mirrors.get(ino) {
            Some(mirror) => mirror.finished_write_backs().filter(|_| !mirror.holds_back_pages(truncations)),
            None => Some(0),
        };
        let started = || self.lock().mirrors.get(ino).map_or(0, Mirror::truncations_started);
        let mut truncations = started();
        for round in 0.. {
            let before = self.until(|state| count(state, truncations)).await;
            self.await_unsent(ino).await;
            self.kernel().await_all_threads(self.root.sibling(ino)).await;
            // A truncation holds pages back before its request arrives. Later truncations find no copies.
            if round == 0 {
                truncations = started();
            }
            if count(&self.lock(), truncations) == Some(before) {
                return;
            }
        }
    }
}
