//! Tells the kernel that an open file has grown on another host (decision 0320).
//!
//! The kernel requests the size for `read` and `stat`, but not for a page fault, `splice` or `copy_file_range`. The
//! mount therefore sends the size whenever it has the lease again. It sends no size without the lease: the kernel
//! would discard a reply with a newer size that is on its way.

use std::{num::NonZeroU64, sync::Arc, time::Duration};

use mds_state::Ino;
use tokio::time::{Instant, sleep_until, timeout};

use super::{Lease, State, Volume, coherence::PATIENCE, io::Need};
use crate::Result;

/// How often the mount checks whether the writers of such a file have closed it.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a notice may delay a recall. A request that waits for the lease may have locked the last page.
const NOTICE_MAX: Duration = Duration::from_secs(1);

impl State {
    fn has_readers(&self, ino: Ino) -> bool {
        self.nodes.get(&ino).is_some_and(|node| node.opens.values().any(|open| open.is_readable))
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
    /// Records that another client may change the size of a file, or may have changed it.
    pub(super) fn note_outdated_size(&self, state: &mut State, ino: Ino) {
        if self.front_end.kernel.get().is_some() && state.has_readers(ino) {
            state.outdated_sizes.insert(ino);
        }
    }

    /// Sends the size if the kernel's may be too small. A caller that has locked the last page sets `locks_end`.
    pub(super) async fn send_size(&self, ino: Ino, lease: &Lease, locks_end: bool) {
        let size = {
            let mut state = self.lock();
            state.outdated_sizes.contains(&ino).then(|| state.settled_size(ino)).flatten()
        };
        let Some(size) = size else { return };
        if let Some(size) = NonZeroU64::new(size) {
            let patience = if locks_end { PATIENCE } else { NOTICE_MAX };
            if timeout(patience, self.kernel().raise_size(self.root.sibling(ino), size)).await.is_err() {
                tracing::debug!(ino, "the notice of a size waits for the last page");
            }
        }
        let mut state = self.lock();
        if state.generation == lease.generation {
            state.outdated_sizes.remove(&ino);
        }
    }

    /// Sends the size if the kernel's may be too small, and recalls the writers for that.
    pub async fn update_size(self: &Arc<Self>, ino: Ino) -> Result<()> {
        if self.lock().outdated_sizes.contains(&ino) {
            self.await_pages(ino).await;
            let lease = self.with_lease(ino, None, Need::Read, |state, _| Ok(Some(self.hold(state, ino)))).await?;
            self.send_size(ino, &lease, false).await;
        }
        Ok(())
    }

    /// Sends the size if no other client writes the file. A reader that is idle must not make writers flush.
    async fn poll_size(self: &Arc<Self>, ino: Ino) -> Result<()> {
        self.peek(ino).await?;
        let hold = |state: &mut State| Ok(state.keeps_shared(ino).then(|| self.hold(state, ino)));
        if let Some(lease) = self.when_valid(hold).await? {
            self.send_size(ino, &lease, false).await;
        }
        Ok(())
    }

    /// Serves the programs that start beyond the old end of a file, which causes no request.
    pub(super) async fn poll_sizes(self: Arc<Self>) {
        while self.failure().is_none() {
            sleep_until(Instant::now() + POLL_INTERVAL).await;
            let files = {
                let mut state = self.lock();
                let files: Vec<Ino> =
                    state.outdated_sizes.iter().copied().filter(|&ino| state.has_readers(ino)).collect();
                state.outdated_sizes = files.iter().copied().collect();
                files
            };
            for ino in files {
                if let Err(errno) = self.poll_size(ino).await {
                    tracing::debug!(ino, %errno, "cannot read the size of an open file");
                }
            }
        }
    }
}
