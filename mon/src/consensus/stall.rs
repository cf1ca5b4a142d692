//! Notices that a follower's disk hangs. The leader's calls still arrive then, but the follower's map gets old.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{task::JoinHandle, time::Instant};

/// Several syncs of a very slow disk.
const STALLED_AFTER: Duration = Duration::from_secs(5);
/// Longer, because a leader without a majority resigns, and all disks may be slow together.
const HUNG_AFTER: Duration = Duration::from_secs(20);

/// Since when appends have arrived while none has succeeded.
#[derive(Debug, Default)]
pub(super) struct Stall(Mutex<Option<Instant>>);

impl Stall {
    fn waiting(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs an append in a task of its own, because the leader may cancel every call to a slow disk.
    pub fn watch<T: Send + 'static, E: Send + 'static>(
        self: &Arc<Self>,
        append: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> JoinHandle<Result<T, E>> {
        self.waiting().get_or_insert_with(Instant::now);
        let stall = Arc::clone(self);
        tokio::spawn(async move { append.await.inspect(|_| *stall.waiting() = None) })
    }

    pub fn is_hung(&self, now: Instant) -> bool {
        self.waiting().is_some_and(|since| now >= since + HUNG_AFTER)
    }

    pub fn is_stalled(&self, now: Instant) -> bool {
        self.waiting().is_some_and(|since| now >= since + STALLED_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use tokio::{sync::oneshot, time::sleep_until};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_follower_is_stalled_until_an_append_ends_even_if_its_call_was_cancelled() {
        let (stall, start, (disk, append)) = (Arc::new(Stall::default()), Instant::now(), oneshot::channel());
        drop(stall.watch(append));
        let times = [4, 5, 19, 20].map(|second| start + Duration::from_secs(second));
        assert_eq!(times.map(|now| stall.is_stalled(now)), [false, true, true, true]);
        assert_eq!(times.map(|now| stall.is_hung(now)), [false, false, false, true]);
        disk.send(()).unwrap();
        sleep_until(start + HUNG_AFTER).await;
        assert!(!stall.is_stalled(Instant::now()));
    }
}
