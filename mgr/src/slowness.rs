//! Which devices are far slower than their like: pure, from what OSDs report of themselves.
//!
//! A device is held against the others of its class, by what a unit of work costs it (`device_cost_microseconds`); the cost
//! in the middle of all is the usual one, so that a few bad ones cannot make themselves the measure. One bad report is
//! nothing: the time in which a device was far slower is added up, twice the time in which it was not is taken off.
//!
//! A busy device shares one flush among many commits, so its cost falls while its latency rises. A lightly loaded device
//! is therefore slow only if it also takes longer than a commit on the others.
//!
//! Time that a hypervisor takes from a virtual machine is not a wait for a CPU, and can count against its disks.
//!
//! Invariants
//! 1. Nobody is judged without [`LIKE_MIN`] others of its class at work.
//! 2. At most the OSDs of the map are remembered.

use std::{collections::BTreeMap, time::Duration};

use map::ClusterMap;
use types::{OsdId, Time};
use wire::{OsdStatistics, SlowOsd};

/// Others of a class that must work for a comparison.
const LIKE_MIN: usize = 2;
/// How many times the usual cost is far slower: more than the spread of good devices of one class.
const TIMES: u64 = 8;
/// How many times the usual commit latency a slow device needs for a unit of work or for a commit.
const LATENCY_TIMES: u64 = 2;
/// A device that costs less than this is not slow, whatever others cost.
const COST_MIN_MICROSECONDS: u64 = 5_000;
/// No healthy hard disk costs this much. A median that does is no measure, so the fastest device takes its place.
const HEALTHY_MICROSECONDS_MAX: u64 = 50_000;
/// So long a device must have been far slower. With the delays of the reports, health names it within a minute.
const SLOW_AFTER: Duration = Duration::from_secs(40);
/// More is not added up, so that a device that has become good again is called so within half of it.
const SLOW_MAX: Duration = Duration::from_secs(120);

/// What is counted of the time between two looks: whoever stood still himself has seen nothing.
const LOOK_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, Default)]
struct Watched {
    slow_for: Duration,
    is_slow: bool,
    /// The last comparison.
    cost: u64,
    usual: u64,
}

/// How each OSD compares with its like.
#[derive(Debug, Default)]
pub(crate) struct Slowness {
    osds: BTreeMap<OsdId, Watched>,
    looked_at: Time,
}

impl Slowness {
    /// Compares what OSDs reported last, and says who is slow. Who is down is forgotten: a restart may be what it needed.
    pub fn look(&mut self, now: Time, map: &ClusterMap, reports: &[&OsdStatistics]) -> Vec<SlowOsd> {
        let passed = now.since(std::mem::replace(&mut self.looked_at, now)).min(LOOK_MAX);
        let is_up = |osd: OsdId| map.osds.get(&osd).is_some_and(|state| state.up);
        self.osds.retain(|osd, _| is_up(*osd));
        let class_of = |osd: OsdId| i32::try_from(osd.0).ok().and_then(|item| map.crush.class_of(item));
        let mut classes: BTreeMap<Option<&str>, Vec<&OsdStatistics>> = BTreeMap::new();
        // Who does nothing is neither better nor worse than before.
        for report in reports.iter().filter(|report| report.device_cost_microseconds > 0 && is_up(report.osd)) {
            classes.entry(class_of(report.osd)).or_default().push(report);
        }
        for mut class in classes.into_values().filter(|class| class.len() > LIKE_MIN) {
            class.sort_by_key(|report| report.device_cost_microseconds);
            let median = (class.len() - 1) / 2;
            let reference = if class[median].device_cost_microseconds < HEALTHY_MICROSECONDS_MAX { median } else { 0 };
            let usual = class[reference].device_cost_microseconds;
            let mut latencies: Vec<u64> = class.iter().map(|report| report.commit_latency_microseconds).collect();
            latencies.sort_unstable();
            let usual_latency = latencies[reference];
            for report in class {
                let latency = report.commit_latency_microseconds.max(report.device_cost_microseconds);
                let watched = self.osds.entry(report.osd).or_default();
                watched.compare(
                    passed,
                    report.device_cost_microseconds,
                    usual,
                    latency / LATENCY_TIMES >= usual_latency,
                );
            }
        }
        let slow = self.osds.iter().filter(|(_, watched)| watched.is_slow);
        let row = |(osd, watched): (&OsdId, &Watched)| SlowOsd {
            osd: *osd,
            cost_microseconds: watched.cost,
            usual_microseconds: watched.usual,
        };
        slow.map(row).collect()
    }
}

impl Watched {
    fn compare(&mut self, passed: Duration, cost: u64, usual: u64, is_late: bool) {
        (self.cost, self.usual) = (cost, usual);
        if cost >= COST_MIN_MICROSECONDS && cost / TIMES >= usual && is_late {
            self.slow_for = (self.slow_for + passed).min(SLOW_MAX);
            self.is_slow |= self.slow_for >= SLOW_AFTER;
        } else {
            self.slow_for = self.slow_for.saturating_sub(passed * 2);
            self.is_slow &= !self.slow_for.is_zero();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;

    /// Three OSDs that cost the same for some seconds; says who is slow afterwards.
    fn pass(slowness: &mut Slowness, seconds: u64, costs: [u64; 3]) -> Vec<OsdId> {
        let map = sample::map_with_all_up();
        let report =
            |(osd, cost)| OsdStatistics { device_cost_microseconds: cost, ..sample::report(OsdId(osd), &map, 0).osd };
        let reports: Vec<OsdStatistics> = (0..3).zip(costs).map(report).collect();
        let reports: Vec<&OsdStatistics> = reports.iter().collect();
        let mut slow = Vec::new();
        for _ in 0..seconds {
            slow = slowness.look(slowness.looked_at + Duration::from_secs(1), map.map(), &reports);
        }
        slow.into_iter().map(|slow| slow.osd).collect()
    }

    #[test]
    fn who_is_far_slower_for_a_while_is_called_so_until_it_is_not_for_a_while() {
        let mut slowness = Slowness::default();
        assert_eq!(pass(&mut slowness, 39, [900, 60_000, 1_200]), []);
        assert_eq!(pass(&mut slowness, 11, [900, 60_000, 1_200]), [OsdId(1)]);
        assert_eq!(pass(&mut slowness, 100, [900, 0, 1_200]), [OsdId(1)], "it does nothing, and that proves nothing");
        assert_eq!(pass(&mut slowness, 10, [900, 1_000, 1_200]), [OsdId(1)]);
        assert_eq!(pass(&mut slowness, 60, [900, 1_000, 1_200]), []);
    }

    #[test]
    fn a_lightly_loaded_device_is_not_slow_beside_equal_ones_that_batch_their_commits() {
        let map = sample::map_with_all_up();
        // Every flush takes 10 ms, except in the second case.
        for (flush, expected) in [(10_000, 0), (50_000, 1)] {
            let report = |(osd, (device_cost_microseconds, commit_latency_microseconds))| OsdStatistics {
                device_cost_microseconds,
                commit_latency_microseconds,
                ..sample::report(OsdId(osd), &map, 0).osd
            };
            let reports: Vec<OsdStatistics> =
                (0..3).zip([(400, 15_000), (flush, flush), (500, 16_000)]).map(report).collect();
            let reports: Vec<&OsdStatistics> = reports.iter().collect();
            let mut slowness = Slowness::default();
            let slow =
                (1..120).map(|second| slowness.look(Time::from_milliseconds(second * 1000), map.map(), &reports).len());
            assert_eq!(slow.max(), Some(expected));
        }
    }

    #[test]
    fn a_bad_minute_now_and_then_and_a_spread_among_good_ones_are_nothing() {
        let mut slowness = Slowness::default();
        for _ in 0..10 {
            assert_eq!(pass(&mut slowness, 30, [900, 60_000, 1_200]), []);
            assert_eq!(pass(&mut slowness, 30, [900, 1_000, 1_200]), []);
        }
        assert_eq!(pass(&mut slowness, 300, [6_000, 40_000, 5_100]), [], "not eight times");
        assert_eq!(pass(&mut slowness, 300, [100, 4_900, 100]), [], "fast enough for anybody");
        assert_eq!(pass(&mut slowness, 300, [0, 60_000, 1_200]), [], "one other is no comparison");
    }

    #[test]
    fn a_slow_majority_is_compared_with_the_fastest_device() {
        let mut slowness = Slowness::default();
        assert_eq!(pass(&mut slowness, 300, [900, 49_999, 49_999]), [], "hard disks beside one with a write cache");
        assert_eq!(pass(&mut slowness, 40, [900, 50_000, 200_000]), [OsdId(1), OsdId(2)]);
    }
}
