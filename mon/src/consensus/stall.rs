//! Notices that a follower's disk hangs. The leader's calls still arrive then, but the follower's map gets old.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

/// Several syncs of a very slow disk.
const STALLED_AFTER: Duration = Duration::from_secs(5);
/// Longer, because a leader without a majority resigns, and all disks may be slow together.
const HUNG_AFTER: Duration = Duration::from_secs(20);

/// Since when appends have arrived while none has ended, with the last log index of that time.
#[derive(Debug, Default)]
pub(super) struct Stall(Mutex<Option<(Instant, Option<u64>)>>);

impl Stall {
    fn waiting(&self) -> MutexGuard<'_, Option<(Instant, Option<u64>)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The leader may cancel every call to a slow disk, so a log that grows also counts as progress.
    pub fn begin_append(&self, now: Instant, last_index: Option<u64>) {
        let mut waiting = self.waiting();
        if waiting.is_none_or(|(_, index)| index != last_index) {
            *waiting = Some((now, last_index));
        }
    }

    pub fn end_append(&self) {
        *self.waiting() = None;
    }

    pub fn is_hung(&self, now: Instant) -> bool {
        self.waiting().is_some_and(|(since, _)| now >= since + HUNG_AFTER)
    }

    pub fn is_stalled(&self, now: Instant) -> bool {
        self.waiting().is_some_and(|(since, _)| now >= since + STALLED_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_is_stalled_until_its_log_grows_or_an_append_ends() {
        let (stall, start) = (Stall::default(), Instant::now());
        let stalled = [(0, 7), (4, 7), (5, 7), (6, 8), (11, 8)].map(|(second, index)| {
            let now = start + Duration::from_secs(second);
            stall.begin_append(now, Some(index));
            stall.is_stalled(now)
        });
        assert_eq!(stalled, [false, false, true, false, true]);
        stall.end_append();
        assert!(!stall.is_stalled(start + 9 * STALLED_AFTER));
    }
}
