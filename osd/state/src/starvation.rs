//! The OSD's own scheduling delays, which must not count against its device or its links (decision 0560).
//!
//! Owns: the heartbeat rounds within [`FaultReport::WINDOW`] in which the worker was delayed. Does not know: which
//! symptoms they caused. The monitors subtract them from the symptoms of this OSD and of its peers.

use std::{collections::VecDeque, time::Duration};

use types::Time;
use wire::{FaultReport, SlowLink};

/// A heartbeat waits for three wake-ups, so a round that begins this late shows that scheduling can make it slow.
const LATE_MIN: Duration = SlowLink::SLOW_PING.checked_div(3).expect("the divisor is not zero");
/// The manager calls no device slow that costs less.
const COST_DOUBTED_FROM: Duration = Duration::from_millis(5);
/// The store's threads wait for a CPU too, so a request can be delayed for this multiple of the worker's wait.
const WAITS_PER_REQUEST: u32 = 4;

#[derive(Debug, Default)]
pub(crate) struct Starvation {
    /// The wait for a CPU since the last round.
    round_wait: Duration,
    /// The wait for a CPU since the device's cost was last measured.
    cost_wait: Duration,
    /// Oldest first.
    delayed: VecDeque<Round>,
}

#[derive(Debug)]
struct Round {
    end: Time,
    is_late: bool,
    /// The wait for a CPU beyond [`SlowLink::SLOW_PING`]. A busy worker has many short waits, which delay nothing much.
    long_wait: Duration,
}

impl Starvation {
    pub fn note_cpu_wait(&mut self, wait: Duration) {
        self.round_wait += wait;
        self.cost_wait += wait;
    }

    /// A round also begins `late` if the worker was stopped or blocked. That delays heartbeats, but does not excuse
    /// the device, which may be the cause.
    pub fn end_round(&mut self, now: Time, late: Duration) {
        while self.delayed.pop_front_if(|round| now.since(round.end) >= FaultReport::WINDOW).is_some() {}
        let long_wait = std::mem::take(&mut self.round_wait).saturating_sub(SlowLink::SLOW_PING);
        let is_late = late >= LATE_MIN;
        if is_late || !long_wait.is_zero() {
            self.delayed.push_back(Round { end: now, is_late, long_wait });
        }
    }

    pub fn describe(&self, report: &mut FaultReport) {
        report.delayed_rounds = self.delayed.iter().map(|round| u32::from(round.is_late)).sum();
        report.cpu_wait = self.delayed.iter().map(|round| round.long_wait).sum();
    }

    /// Returns the device's cost, or zero for "unknown" if it is high and the wait for a CPU can explain the time for
    /// which the device seemed `busy`. A lowered cost would make the other devices look slow.
    pub fn vet_cost(&mut self, cost: Duration, busy: Duration) -> Duration {
        let wait = std::mem::take(&mut self.cost_wait);
        if cost >= COST_DOUBTED_FROM && wait * WAITS_PER_REQUEST >= busy { Duration::ZERO } else { cost }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    #[test]
    fn delayed_rounds_are_reported_for_a_minute() {
        let mut starvation = Starvation::default();
        let mut round = |second: u64, wait: u32, late: u32| {
            starvation.note_cpu_wait(wait * MILLISECOND);
            starvation.end_round(Time::from_milliseconds(second * 1000), late * MILLISECOND);
            let mut report = FaultReport::default();
            starvation.describe(&mut report);
            (report.delayed_rounds, report.cpu_wait.as_millis())
        };
        assert_eq!(round(1, 200, 66), (0, 0));
        assert_eq!(round(2, 300, 67), (1, 100));
        assert_eq!(round(3, 0, 3_000), (2, 100), "a blocked worker has not waited for a CPU");
        assert_eq!(round(62, 0, 0), (1, 0));
        assert_eq!(round(63, 0, 0), (0, 0));
    }

    #[test]
    fn a_high_cost_is_unknown_if_the_wait_for_a_cpu_explains_it() {
        let mut starvation = Starvation::default();
        let mut vet = |wait: u32, cost: u32| {
            starvation.note_cpu_wait(wait * MILLISECOND);
            starvation.vet_cost(cost * MILLISECOND, 1_000 * MILLISECOND).as_millis()
        };
        assert_eq!([vet(250, 50), vet(249, 50), vet(900, 4), vet(0, 50)], [0, 50, 4, 50]);
    }
}
