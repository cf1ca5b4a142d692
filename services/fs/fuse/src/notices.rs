//! Invalidates and updates the kernel's caches. Each notice gets a thread of its own, because the kernel may block it.
//!
//! The kernel caches names only if it offers `FUSE_HAS_EXPIRE_ONLY`, which came with Linux 6.5 and, in the 6.1 series,
//! with 6.1.110. Otherwise each lookup goes to the mount process.

use std::{
    num::NonZeroU64,
    ops::Range,
    sync::{Arc, OnceLock},
    time::Duration,
};

use filesystem::{InodeId, kernel::KernelCache};
use futures::{
    FutureExt,
    future::{BoxFuture, join_all},
};
use nix::unistd::gettid;
use tokio::{
    sync::Semaphore,
    task::spawn_blocking,
    time::{Instant, timeout},
};

use crate::{
    callers::Caller,
    device::Device,
    nodes::Nodes,
    queue::Queue,
    replies::{Body, count},
    runnable::Runnable,
    wakeups::{Until, Wakeups, await_thread},
};

const INVAL_INODE: i32 = 2;
const INVAL_ENTRY: i32 = 3;
const STORE: i32 = 4;
const PRUNE: i32 = 9;
/// Without this flag the kernel also detaches the mounts and working directories below the name.
const EXPIRE_ONLY: u32 = 1;
/// The offset -1.
const NO_PAGES: u64 = u64::MAX;
/// How often an unfinished notice is checked for having blocked.
const BLOCKED_POLL: Duration = Duration::from_millis(10);
/// The notices of attributes that start at once. A trim of the cache sends thousands, and each thread costs memory.
const ATTRIBUTE_NOTICES_AT_ONCE: usize = 2;

pub(crate) struct Notices {
    device: Arc<Device>,
    nodes: Arc<Nodes>,
    page_bytes: u64,
    can_prune: bool,
    attribute_turns: Arc<Semaphore>,
    pub wakeups: Wakeups,
    runnable: Runnable,
    pub queue: Arc<Queue>,
}

/// `fuse_notify_prune_out` with its nodes.
fn prune_notice(nodes: &[u64]) -> Body {
    Body::default().u32s(&[count(nodes.len()), 0]).u64s(&[0]).u64s(nodes)
}

impl Notices {
    pub fn new(device: Arc<Device>, nodes: Arc<Nodes>, page_bytes: u64) -> Self {
        let queue = Arc::new(Queue::new(Arc::clone(&device)));
        let can_prune = device.accepts_notice(PRUNE, prune_notice(&[]));
        let attribute_turns = Arc::new(Semaphore::new(ATTRIBUTE_NOTICES_AT_ONCE));
        let (wakeups, runnable) = Default::default();
        Self { device, nodes, page_bytes, can_prune, attribute_turns, wakeups, runnable, queue }
    }

    fn invalidation(&self, id: InodeId, offset: u64, length: u64) -> impl FnOnce() -> bool + Send + use<> {
        let (device, body) = (Arc::clone(&self.device), Body::default().u64s(&[self.nodes.live(id), offset, length]));
        move || device.notify(INVAL_INODE, body)
    }
}

/// Starts a notice when a turn is free. One that blocks returns its turn, so that it cannot stop the others.
async fn in_turn<F: Future + Unpin>(turns: Arc<Semaphore>, start: impl FnOnce() -> F) -> F::Output {
    let turn = turns.acquire().await.expect("the semaphore is never closed");
    let mut notice = start();
    if let Ok(output) = timeout(BLOCKED_POLL, &mut notice).await {
        return output;
    }
    drop(turn);
    notice.await
}

impl KernelCache for Notices {
    fn page_bytes(&self) -> u64 {
        self.page_bytes
    }

    fn drop_attributes(&self, id: InodeId) -> BoxFuture<'static, bool> {
        let (wakeups, notify) = (self.wakeups.clone(), self.invalidation(id, NO_PAGES, 0));
        let notice = in_turn(Arc::clone(&self.attribute_turns), move || wakeups.spawn(id, notify));
        notice.map(|found| found.unwrap_or(false)).boxed()
    }

    fn drop_pages(&self, id: InodeId, range: Range<u64>) -> BoxFuture<'static, ()> {
        self.wakeups.spawn(id, self.invalidation(id, range.start, range.end - range.start)).map(drop).boxed()
    }

    /// Only a store of at least one byte raises the size. A real byte could overwrite a mapped store, so the notice
    /// announces the last byte of the file and withholds it. The kernel sets the size before it locks the
    /// page, so a thread that sleeps has done so. That page's read may be waiting for the caller to return its lease.
    fn raise_size(&self, id: InodeId, size: NonZeroU64) -> BoxFuture<'static, ()> {
        let body = Body::default().u64s(&[self.nodes.live(id), size.get() - 1]).u32s(&[1, 0]);
        let device = Arc::clone(&self.device);
        let thread = Arc::new(OnceLock::new());
        let started = Arc::clone(&thread);
        let mut notice = self.wakeups.spawn(id, move || {
            started.get_or_init(|| gettid().as_raw().cast_unsigned());
            device.notify_with_unreadable_byte(STORE, body);
        });
        let is_asleep = |&thread: &u32| Caller::find(thread).is_none_or(|caller| !caller.is_runnable());
        async move {
            while timeout(BLOCKED_POLL, &mut notice).await.is_err() && !thread.get().is_some_and(is_asleep) {}
        }
        .boxed()
    }

    fn expire_names(&self, directory: InodeId, names: Vec<Vec<u8>>) -> BoxFuture<'static, ()> {
        let (device, node) = (Arc::clone(&self.device), self.nodes.live(directory));
        let expire = move || {
            for name in names {
                let body = Body::default().u64s(&[node]).u32s(&[count(name.len()), EXPIRE_ONLY]);
                device.notify(INVAL_ENTRY, body.bytes(&name).bytes(&[0]));
            }
        };
        spawn_blocking(expire).map(drop).boxed()
    }

    fn await_replies(&self, id: InodeId) -> BoxFuture<'static, ()> {
        self.wakeups.await_threads(id, Until::Asleep).boxed()
    }

    fn await_attributes(&self, id: InodeId) -> BoxFuture<'static, ()> {
        self.wakeups.await_threads(id, Until::PastPages).boxed()
    }

    fn await_all_threads(&self, id: InodeId) -> BoxFuture<'static, ()> {
        let woken = self.await_replies(id);
        let runnable = self.runnable.clone();
        let ino = self.nodes.live(id);
        let queue = Arc::clone(&self.queue);
        async move {
            woken.await;
            let users = runnable.users_of(ino).await;
            let found_at = Instant::now();
            join_all(users.into_iter().map(|thread| await_thread(thread, found_at, Until::Asleep))).await;
            queue.await_requests(ino).await;
        }
        .boxed()
    }

    fn await_requests(&self, id: InodeId) -> BoxFuture<'static, ()> {
        let queue = Arc::clone(&self.queue);
        let node = self.nodes.live(id);
        async move { queue.await_foreground_requests(node).await }.boxed()
    }

    /// Linux does so before 6.16. `NOTIFY_PRUNE` is the oldest sign of a later kernel that the mount uses.
    fn copies_dirty_pages(&self) -> bool {
        !self.can_prune
    }

    fn can_prune(&self) -> bool {
        self.can_prune
    }

    fn prune(&self, ids: Vec<InodeId>) {
        let nodes: Vec<u64> = ids.into_iter().map(|id| self.nodes.live(id)).collect();
        let device = Arc::clone(&self.device);
        spawn_blocking(move || device.notify(PRUNE, prune_notice(&nodes)));
    }
}

#[cfg(test)]
#[tokio::test(start_paused = true)]
async fn notices_take_turns_and_blocked_ones_stop_no_other() {
    let (turns, began) = (Arc::new(Semaphore::new(2)), Instant::now());
    let notice = |ms| in_turn(Arc::clone(&turns), move || Box::pin(platform::pause(Duration::from_millis(ms))));
    let ends = join_all([5, 5, 900, 900, 5].map(|ms| notice(ms).map(|()| began.elapsed().as_millis()))).await;
    assert_eq!(ends, [5, 5, 905, 905, 20]);
}
