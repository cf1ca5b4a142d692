//! The round-trip time to a peer without any queue, which the throttle of background work must not count as latency.

use std::time::Duration;

use types::Time;

/// While background work runs, the estimate rises only to the least round trip of a period of this length.
const PERIOD: Duration = Duration::from_secs(120);

/// An estimate from the round trips of heartbeats.
#[derive(Debug, Default)]
pub(crate) struct Distance {
    estimate: Duration,
    previous: Option<Duration>,
    /// The start of the current period, and its least round trip.
    period: Option<(Time, Duration)>,
}

impl Distance {
    pub fn estimate(&self) -> Duration {
        self.estimate
    }

    /// Background work fills the link's queue. If that raised the estimate, the throttle would admit ever more work.
    pub fn note(&mut self, now: Time, round_trip: Duration, has_background_work: bool) {
        let previous = self.previous.replace(round_trip);
        let (began, least) = self.period.get_or_insert((now, round_trip));
        *least = round_trip.min(*least);
        if !has_background_work || previous.is_none() {
            (self.estimate, self.period) = (round_trip.min(previous.unwrap_or(round_trip)), None);
        } else if now.since(*began) >= PERIOD {
            (self.estimate, self.period) = (*least, None);
        } else {
            self.estimate = self.estimate.min(round_trip);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_that_stands_during_background_work_is_not_distance() {
        let (mut distance, mut now) = (Distance::default(), Time::ZERO);
        let mut after = |seconds: u32, round_trip_ms: u64, has_work: bool| {
            for _ in 0..seconds {
                now = now + Duration::from_secs(1);
                distance.note(now, Duration::from_millis(round_trip_ms), has_work);
            }
            distance.estimate().as_millis()
        };
        assert_eq!(after(5, 1, false), 1);
        assert_eq!(after(1, 500, false), 1, "one late reply");
        assert_eq!(after(2, 40, false), 40, "a new route");
        assert_eq!(after(100, 90, true), 40);
        assert_eq!(after(1, 41, true), 40);
        assert_eq!(after(100, 90, true), 41);
        assert_eq!(after(1, 20, true), 20);
    }
}
