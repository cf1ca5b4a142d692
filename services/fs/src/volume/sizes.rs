//! Tells the kernel that an open file has grown on another host (decision 0320).
//!
//! The kernel requests the size for `read` and `stat`, but not for a page fault, `splice` or `copy_file_range`. The
//! mount therefore sends the size whenever it has the lease again. It sends no size without the lease: the kernel
//! would discard a reply with a newer size that is on its way.

use std::{sync::Arc, time::Duration};

use mds_state::Ino;
use tokio::time::{Instant, sleep_until};

use super::{Lease, State, Volume, io::Need};
use crate::Result;

/// How often the mount checks whether the writers of such a file have closed it.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl State {
    fn has_readers(&self, ino: Ino) -> bool {
        self.nodes.get(&ino).is_some_and(|node| node.opens.values().any(|open| open.is_readable))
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

    /// Sends the size if the kernel's may be too small. Waits for no request and no page.
    pub(super) async fn send_size(&self, ino: Ino, lease: &Lease) {
        let size = {
            let mut state = self.lock();
            state.outdated_sizes.contains(&ino).then(|| state.settled_size(ino)).flatten()
        };
        let Some(size) = size else { return };
        self.kernel().raise_size(self.root.sibling(ino), size).await;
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
            self.send_size(ino, &lease).await;
        }
        Ok(())
    }

    /// Sends the size if no other client writes the file. A reader that is idle must not make writers flush.
    async fn poll_size(self: &Arc<Self>, ino: Ino) -> Result<()> {
        self.peek(ino).await?;
        let hold = |state: &mut State| {
            let is_leased = state.nodes.get(&ino).is_some_and(|node| node.keeps_shared());
            Ok(is_leased.then(|| self.hold(state, ino)))
        };
        if let Some(lease) = self.when_valid(hold).await? {
            self.send_size(ino, &lease).await;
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
