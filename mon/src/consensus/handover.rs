//! A monitor whose disk is much slower than the others' gives up the leadership and does not seek it (decision 0561).
//!
//! Owns: the recent sync times, and the comparison with the other voters. Does not know: votes. Monitors of
//! earlier releases do not know the library's leadership transfer, so the leader stops sending appends and the others
//! elect a successor as after a partition. A mistake here therefore costs time and nothing else.
//!
//! Invariants
//! 1. A monitor gives way only while faster voters reply and form a majority without it.
//! 2. A leader is silent for at most [`SILENCE_MAX`] at a time. A monitor that has had no leader for that long stands
//!    for election however slow it is.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use openraft::async_runtime::WatchReceiver;
use tokio::{sync::watch, task::JoinSet, time::Instant};
use types::MonId;

use super::{
    Standing,
    elections::is_majority,
    network::Network,
    raft::{Raft, wait_while_alone},
};

/// The method that returns [`SyncTimes::longest_ms`]. The number is the version of the format.
pub(super) const SYNC_TIME: &str = "sync-time.1";

/// The appends that are remembered.
const SAMPLES: usize = 5;
/// A disk is slow if this many of them took [`SLOW_SYNC`] or more.
const SLOW_SAMPLES: usize = 3;
/// Two heartbeat intervals: the library sends no heartbeat and confirms no read during a sync.
const SLOW_SYNC: Duration = Duration::from_millis(500);
/// Another voter is faster if each of its recent appends took less than this part of the time.
const FASTER_BY: u32 = 4;
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// The followers start an election within 4 s; this leaves time for a few more rounds.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The time between two attempts to hand over.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(60);

/// The durations of the last synced appends to the log. All voters append the same entries.
#[derive(Debug, Default)]
pub(super) struct SyncTimes(Mutex<VecDeque<Duration>>);

impl SyncTimes {
    fn samples(&self) -> MutexGuard<'_, VecDeque<Duration>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn note(&self, took: Duration) {
        let mut samples = self.samples();
        samples.push_front(took);
        samples.truncate(SAMPLES);
    }

    /// The longest duration in milliseconds; `None` before the first append.
    pub fn longest_ms(&self) -> Option<u64> {
        self.samples().iter().max().map(|longest| u64::try_from(longest.as_millis()).unwrap_or(u64::MAX))
    }

    /// The median, if the disk is slow.
    fn slow_median(&self) -> Option<Duration> {
        let mut samples: Vec<Duration> = self.samples().iter().copied().collect();
        samples.sort_unstable();
        samples.into_iter().rev().nth(SLOW_SAMPLES - 1).filter(|median| *median >= SLOW_SYNC)
    }
}

/// The task that keeps a slow monitor out of the leadership.
pub(super) struct Handover {
    pub id: MonId,
    pub raft: Raft,
    pub network: Network,
    pub sync_times: Arc<SyncTimes>,
    pub standing: watch::Receiver<Standing>,
    pub abstains: watch::Sender<bool>,
}

impl Handover {
    /// Runs until it is aborted.
    pub async fn run(self) {
        let mut led_at = Instant::now();
        let mut next_attempt = Instant::now();
        loop {
            platform::pause(CHECK_INTERVAL).await;
            let slow_sync = self.sync_time_if_slowest().await;
            let standing = *self.standing.borrow();
            let now = Instant::now();
            if standing.leader.is_some() {
                led_at = now;
            }
            self.abstains.send_replace(slow_sync.is_some() && now < led_at + SILENCE_MAX);
            if let Some(sync_time) = slow_sync.filter(|_| standing.leader == Some(self.id) && now >= next_attempt) {
                tracing::warn!(?sync_time, "handing over the leadership: the disk is much slower than the others'");
                self.network.contacts.fall_silent(standing.term, now + SILENCE_MAX);
                next_attempt = now + ATTEMPT_INTERVAL;
            }
            if slow_sync.is_none() && wait_while_alone(&self.raft).await {
                led_at = Instant::now();
            }
        }
    }

    /// This monitor's sync time, if it is slow and faster voters form a majority. A monitor before release 5 does not
    /// know the method, and does not count as faster.
    async fn sync_time_if_slowest(&self) -> Option<Duration> {
        #[cfg(test)]
        if crate::simulation::SLOW_LEADER_STAYS.get() {
            return None;
        }
        let own = self.sync_times.slow_median()?;
        let stored = Arc::clone(&self.raft.metrics().borrow_watched().membership_config);
        let mut calls = JoinSet::new();
        for (id, node) in stored.membership().nodes().filter(|(id, _)| **id != self.id.0) {
            let connection = self.network.connect(*id, node);
            calls.spawn(async move {
                (connection.member(), connection.call::<_, Option<u64>>(SYNC_TIME, &(), REPLY_TIMEOUT).await)
            });
        }
        let mut faster = BTreeSet::new();
        while let Some(joined) = calls.join_next().await {
            if let Ok((id, Ok(Some(longest_ms)))) = joined
                && Duration::from_millis(longest_ms) < own / FASTER_BY
            {
                faster.insert(id);
            }
        }
        is_majority(&stored, &faster).then_some(own)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::encoding::encode, *};

    #[test]
    fn a_disk_is_slow_while_three_of_five_syncs_are() {
        let times = SyncTimes::default();
        assert_eq!((times.slow_median(), times.longest_ms()), (None, None));
        let verdicts = [9_000, 499, 500, 1, 700, 1, 1].map(|milliseconds| {
            times.note(Duration::from_millis(milliseconds));
            times.slow_median()
        });
        assert_eq!(verdicts, [None, None, None, None, Some(SLOW_SYNC), None, None]);
        assert_eq!(encode(&times.longest_ms()).unwrap(), [1, 1, 0xbc, 0x05], "the reply's bytes are fixed");
    }
}
