//! The threads that a reply has woken, and that may not have acted on it yet (decision 0531).
//!
//! A thread applies a size, or compares its page with the size, between its wakeup and its next sleep. The kernel does
//! not report that moment, so the mount watches the thread in `/proc`.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use filesystem::InodeId;
use futures::future::join_all;
use nix::unistd::gettid;
use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::{Instant, sleep_until},
};

use crate::callers::Caller;

/// How long after a reply the mount waits at most for a thread that is ready to run.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(2);
/// How long after a reply the mount waits for a thread that it cannot see.
const WAIT_UNSEEN: Duration = Duration::from_millis(20);
/// The CPU time in which a thread has certainly acted on a reply.
const RUN_TIME: Duration = Duration::from_millis(1);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Entries below which old ones are not removed.
const SWEPT_MIN: usize = 1024;

/// What a thread has to do before it counts as finished, unless it uses the CPU for long enough.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Until {
    Asleep,
    /// It sleeps for another reason than the lock of a page.
    PastPages,
}

#[derive(Debug, Default)]
struct Table {
    /// By inode and thread.
    replied_at: BTreeMap<(InodeId, u32), Instant>,
    /// The number of entries at which old ones are removed next.
    sweep_at: usize,
    /// The number of notices that wait for a thread.
    unstarted: BTreeMap<InodeId, usize>,
}

#[derive(Debug, Default, Clone)]
pub(crate) struct Wakeups(Arc<Mutex<Table>>);

impl Wakeups {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Must precede the reply.
    pub fn note(&self, id: InodeId, thread: u32) {
        let mut table = self.table();
        table.replied_at.insert((id, thread), Instant::now());
        if table.replied_at.len() >= table.sweep_at {
            table.replied_at.retain(|_, at| at.elapsed() < WAIT_MAX);
            table.sweep_at = SWEPT_MIN.max(2 * table.replied_at.len());
        }
    }

    /// Sends a notice from another thread, which then counts as woken.
    pub fn spawn<T: Send + 'static>(&self, id: InodeId, notify: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
        *self.table().unstarted.entry(id).or_default() += 1;
        let wakeups = self.clone();
        spawn_blocking(move || {
            wakeups.note(id, gettid().as_raw().cast_unsigned());
            if let Entry::Occupied(mut count) = wakeups.table().unstarted.entry(id) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
            notify()
        })
    }

    /// Resolves when each thread that has received a reply about the inode so far has slept or run.
    pub fn await_threads(&self, id: InodeId, until: Until) -> impl Future<Output = ()> + use<> {
        let wakeups = self.clone();
        async move {
            let called = Instant::now();
            while wakeups.table().unstarted.contains_key(&id) && called.elapsed() < WAIT_MAX {
                platform::pause(POLL_INTERVAL).await;
            }
            let threads: Vec<_> = wakeups
                .table()
                .replied_at
                .range((id, 0)..=(id, u32::MAX))
                .map(|(&(_, thread), &at)| (thread, at))
                .collect();
            join_all(threads.into_iter().map(|(thread, at)| await_thread(thread, at, until))).await;
        }
    }
}

pub(crate) async fn await_thread(thread: u32, replied_at: Instant, until: Until) {
    let mut first_run_time = None;
    while replied_at.elapsed() < WAIT_MAX {
        let Some(caller) = Caller::find(thread) else { return sleep_until(replied_at + WAIT_UNSEEN).await };
        let may_wait =
            || replied_at.elapsed() < WAIT_UNSEEN || Caller::find(thread).is_some_and(|now| now.is_runnable());
        if !(caller.is_runnable()
            || (until == Until::PastPages && caller.waits_for_page(thread).unwrap_or_else(may_wait)))
        {
            return;
        }
        let Some(run_time) = Caller::run_time(thread) else { return sleep_until(replied_at + WAIT_UNSEEN).await };
        if run_time >= *first_run_time.get_or_insert(run_time) + RUN_TIME {
            return;
        }
        platform::pause(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_thread_in_another_pid_namespace_gets_a_fixed_time_after_its_reply() {
        let wakeups = Wakeups::default();
        let replied_at = Instant::now();
        wakeups.note(InodeId::live(7), 0);
        wakeups.await_threads(InodeId::live(8), Until::Asleep).await;
        assert_eq!(replied_at.elapsed(), Duration::ZERO);
        for _ in 0..2 {
            wakeups.await_threads(InodeId::live(7), Until::Asleep).await;
            assert_eq!(replied_at.elapsed(), WAIT_UNSEEN);
        }
    }
}
