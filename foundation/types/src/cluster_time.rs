//! Cluster time as a value, and how a daemon or client derives it from a reading of the monitors (decision 0340).

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use crate::Time;

/// A local wall clock this close to a reading is used directly, so that network jitter does not reorder stamps.
const JITTER_MS: u64 = 50;

/// The cluster's time of day. All values are milliseconds since 1970.
///
/// The values are equal, except after a step of a monitor's clock that neither a second host nor the operator has
/// confirmed. Each method then errs on the side that is safe for its purpose. The values decrease when a step is undone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterTime {
    confirmed_ms: u64,
    wall_ms: u64,
}

impl ClusterTime {
    /// A time without an unconfirmed step.
    pub const fn exact(now_ms: u64) -> Self {
        Self::new(now_ms, now_ms)
    }

    /// A time from its [`confirmed_ms`](Self::confirmed_ms) and [`wall_ms`](Self::wall_ms).
    pub const fn new(confirmed_ms: u64, wall_ms: u64) -> Self {
        Self { confirmed_ms, wall_ms }
    }

    /// The time for stamps. An unconfirmed step never makes new data look old.
    pub fn now_ms(self) -> u64 {
        self.latest_ms()
    }

    /// The lower bound, for deleting and unlocking.
    pub fn earliest_ms(self) -> u64 {
        self.confirmed_ms.min(self.wall_ms)
    }

    /// The upper bound, for expiring credentials. Also refuse a credential that was issued well after this time: it
    /// stems from a step that has been undone.
    pub fn latest_ms(self) -> u64 {
        self.confirmed_ms.max(self.wall_ms)
    }

    /// The time without the unconfirmed step, for both the start and the end of a lease or grace period.
    pub const fn confirmed_ms(self) -> u64 {
        self.confirmed_ms
    }

    /// The time with the unconfirmed step, as the monitors' wall clocks show it.
    pub const fn wall_ms(self) -> u64 {
        self.wall_ms
    }

    /// The time after `elapsed` has passed.
    #[must_use]
    pub fn after(self, elapsed: Duration) -> Self {
        let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        Self::new(self.confirmed_ms.saturating_add(elapsed_ms), self.wall_ms.saturating_add(elapsed_ms))
    }
}

/// The time that another host reported, at an unknown moment between a request and its reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeReading {
    time: ClusterTime,
    sent: Time,
    received: Time,
}

impl TimeReading {
    /// The monitor command that replies with a [`ClusterTime`] in JSON.
    pub const COMMAND: &str = "mon time";
    /// How often daemons and clients take a reading.
    pub const INTERVAL: Duration = Duration::from_secs(10);
    /// The deadline of one request, which bounds the error of a reading.
    pub const ROUND_TRIP_MAX: Duration = Duration::from_secs(5);
    /// A host reports its wall clock to the monitors if the clock is wrong by more than this.
    const SKEW_MS_MAX: u64 = 5000;

    /// `sent` and `received` are on the local monotonic clock.
    pub const fn new(time: ClusterTime, sent: Time, received: Time) -> Self {
        Self { time, sent, received }
    }

    /// The reported time, advanced by the local monotonic clock. It is behind by at most the round trip.
    pub fn at(self, now: Time) -> ClusterTime {
        self.time.after(now.since(self.received))
    }

    /// How far `clock_ms` is ahead of the reading at `now`, beyond what the round trip and an unconfirmed step explain.
    pub fn skew_ms(self, now: Time, clock_ms: u64) -> i64 {
        let (earliest, latest) = (self.at(now).earliest_ms(), self.time.after(now.since(self.sent)).latest_ms());
        let skew = i128::from(clock_ms) - i128::from(clock_ms.max(earliest).min(latest));
        i64::try_from(skew).unwrap_or(i64::MAX)
    }

    /// The cluster time on a host whose clocks show `now` and `wall_ms`.
    pub fn estimate(self, now: Time, wall_ms: u64) -> ClusterTime {
        let is_exact = self.time.confirmed_ms == self.time.wall_ms;
        let agrees = is_exact && self.skew_ms(now, wall_ms).unsigned_abs() <= JITTER_MS;
        if agrees { ClusterTime::exact(wall_ms) } else { self.at(now) }
    }

    /// The skew of the local wall clock, if it is large enough to be reported.
    #[doc(hidden)]
    pub fn excessive_skew_ms(self, now: Time, wall_ms: u64) -> Option<i64> {
        Some(self.skew_ms(now, wall_ms)).filter(|skew_ms| skew_ms.unsigned_abs() > Self::SKEW_MS_MAX)
    }

    /// The arguments with which [`COMMAND`](Self::COMMAND) reports the local wall clock, if it is wrong.
    pub fn report(self, now: Time, wall_ms: u64, host: &str) -> BTreeMap<String, String> {
        let Some(skew_ms) = self.excessive_skew_ms(now, wall_ms) else { return BTreeMap::new() };
        BTreeMap::from([("host".to_owned(), host.to_owned()), ("skew_ms".to_owned(), skew_ms.to_string())])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(milliseconds: u64) -> Time {
        Time::from_milliseconds(milliseconds)
    }

    const READING: TimeReading = TimeReading::new(ClusterTime::exact(100_000), at(0), at(40));

    #[test]
    fn the_round_trip_is_not_counted_as_skew() {
        let skews = [99_999, 100_000, 100_040, 100_041].map(|clock_ms| READING.skew_ms(at(40), clock_ms));
        assert_eq!(skews, [-1, 0, 0, 1]);
    }

    #[test]
    fn a_wrong_local_clock_is_reported_and_not_used() {
        assert_eq!(READING.estimate(at(1040), 101_020), ClusterTime::exact(101_020));
        assert!(READING.report(at(1040), 96_000, "a").is_empty());
        for (wall_ms, skew) in [(95_999, "-5001"), (901_040, "800000")] {
            assert_eq!(READING.estimate(at(1040), wall_ms), ClusterTime::exact(101_000));
            assert_eq!(READING.report(at(1040), wall_ms, "a")["skew_ms"], skew);
        }
    }

    #[test]
    fn a_local_clock_does_not_confirm_a_step() {
        let time = TimeReading::new(ClusterTime::new(1000, 900_000), at(0), at(0)).estimate(at(5), 900_005);
        assert_eq!([time.earliest_ms(), time.now_ms(), time.latest_ms()], [1005, 900_005, 900_005]);
    }
}
