//! When the journal's thread wakes and how long it waits, from the measured times of the commits. Nothing here affects
//! what is durable.

use std::time::Duration;

use crate::{
    clock::now,
    disk::{group::Record, pace::Pace},
};

/// The device's time for a commit batch up to which a caller that waits writes the batch itself. Handing it to the
/// journal's thread and back wakes a thread twice, which takes 10 to 40 microseconds, and the caller is idle meanwhile.
const COMMIT_HERE_MAX: Duration = Duration::from_micros(500);
/// A longer commit counts as this long, so that a single stall does not make a device slow.
const COMMIT_SAMPLE_MAX: Duration = Duration::from_millis(8);
/// A device is slow if a small commit takes this long on average. A hard disk needs 4 ms or more.
const SLOW_COMMIT: Duration = Duration::from_millis(2);

pub(crate) struct Pacing {
    /// What the next commit batch waits for.
    pace: Pace,
    /// The number of queued records that wakes the journal's thread; zero while it is awake.
    wakes_at: usize,
    /// Whether that thread sleeps because the journal's end is certain. The next commit batch then wakes it.
    rests: bool,
    /// With this many records, a turn has all that are likely to come, so its caller should write it. `None` if the
    /// last commit batch kept the device busy for too long for that.
    commits_here_from: Option<usize>,
    /// When object data was last made durable.
    written_at: Duration,
    /// The moving average of the device's time for a small commit batch.
    small_commit_time: Duration,
    is_slow: bool,
}

impl Pacing {
    pub fn new() -> Self {
        Self {
            pace: Pace::AT_ONCE,
            wakes_at: 0,
            rests: false,
            commits_here_from: None,
            written_at: now(),
            small_commit_time: Duration::ZERO,
            is_slow: false,
        }
    }

    /// Learns from a commit batch, during whose write `queued` further records arrived.
    pub fn note_commit(&mut self, records: &[Record], queued: usize, device_time: Duration, is_small: bool) {
        if records.iter().any(Record::has_data) {
            self.written_at = now();
        }
        self.pace = Pace::after(records, queued, device_time);
        self.commits_here_from = (device_time <= COMMIT_HERE_MAX).then_some(self.pace.records);
        if is_small {
            self.small_commit_time = (self.small_commit_time * 15 + device_time.min(COMMIT_SAMPLE_MAX)) / 16;
        }
    }

    /// The pace counts for one commit batch.
    pub fn take_pace(&mut self) -> Pace {
        std::mem::replace(&mut self.pace, Pace::AT_ONCE)
    }

    /// Whether a caller should write a turn of so many records itself.
    pub fn commits_here(&self, records: usize) -> bool {
        self.commits_here_from.is_some_and(|count| records >= count)
    }

    /// The time since object data was last made durable.
    pub fn quiet_time(&self) -> Duration {
        now().saturating_sub(self.written_at)
    }

    /// A store with an external journal commits quickly, but its data device is a hard disk as a rule.
    pub fn classify_device(&mut self, has_external_journal: bool) {
        self.is_slow = has_external_journal || self.small_commit_time >= SLOW_COMMIT;
    }

    /// Whether the data device behaves like a hard disk.
    pub fn is_slow(&self) -> bool {
        self.is_slow
    }

    /// The journal's thread is about to sleep until so many records are ready.
    pub fn sleep_until(&mut self, records: usize) {
        self.wakes_at = records;
    }

    /// Whether the caller must wake the journal's thread for so many ready records. One caller is told so.
    pub fn take_wake_up(&mut self, ready: usize) -> bool {
        let wakes = self.wakes_at > 0 && ready >= self.wakes_at;
        if wakes {
            self.wakes_at = 0;
        }
        wakes
    }

    pub fn begin_rest(&mut self) {
        self.rests = true;
    }

    pub fn rests(&self) -> bool {
        self.rests
    }

    /// Returns whether the journal's thread was resting, so that the caller must wake it.
    pub fn end_rest(&mut self) -> bool {
        std::mem::take(&mut self.rests)
    }

    pub fn note_awake(&mut self) {
        (self.wakes_at, self.rests) = (0, false);
    }
}

/// Tests choose what the commits of a real device would have shown.
#[cfg(test)]
impl Pacing {
    pub fn set_slow(&mut self, is_slow: bool) {
        self.is_slow = is_slow;
    }

    pub fn set_small_commit_time(&mut self, time: Duration) {
        self.small_commit_time = time;
    }

    pub fn commit_here_from(&mut self, records: usize) {
        self.commits_here_from = Some(records);
    }

    pub fn is_asleep(&self) -> bool {
        self.wakes_at > 0
    }
}
