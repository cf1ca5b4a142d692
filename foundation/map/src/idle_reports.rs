//! How rarely the daemons of a large cluster repeat a report that has not changed (decision 0816).
//!
//! Senders and receivers compute the interval from the map, so no message has to carry it.

use std::time::Duration;

use types::{EntityKind, EntityName, Release, Time};

use crate::{ClusterMap, ConfigOption, ConfigSubject};

/// A cluster with fewer OSDs repeats its reports at their usual intervals.
const OSDS_MIN: usize = 300;
/// The reports of one kind that all idle OSDs together send in a second. One takes about 0.2 ms of CPU time.
const REPORTS_PER_SECOND: usize = 30;
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// Half of the default `mon_osd_report_timeout`.
const BEACON_INTERVAL_MAX: Duration = Duration::from_secs(15);
/// The manager keeps a space report until the next one, so even a small cluster rarely repeats it.
const SPACE_INTERVAL_MIN: Duration = Duration::from_secs(30);
/// Limits how late a periodic scan of all OSDs or PGs notices what no event announces.
const SCAN_INTERVAL_MAX: Duration = Duration::from_secs(10);

impl ClusterMap {
    /// Whether the cluster is large enough for the idle intervals, and all its daemons know them.
    #[doc(hidden)]
    pub fn paces_reports(&self) -> bool {
        self.osds.len() >= OSDS_MIN && self.daemons_support(Release::SEVENTH)
    }

    /// The time after which an OSD repeats an unchanged report or a poll. Zero in a small cluster, and before gate 7.
    #[doc(hidden)]
    pub fn idle_interval(&self) -> Duration {
        if !self.paces_reports() {
            return Duration::ZERO;
        }
        Duration::from_secs((self.osds.len() / REPORTS_PER_SECOND) as u64).min(INTERVAL_MAX)
    }

    /// The time between two beacons of an OSD that sees no trouble. It leaves half of the monitors' timeout for retries.
    #[doc(hidden)]
    pub fn idle_beacon_interval(&self) -> Duration {
        let interval = self.idle_interval().min(BEACON_INTERVAL_MAX);
        let timeouts = self.monitors.values().filter(|_| self.paces_reports()).map(|monitor| {
            let subject = ConfigSubject::new(EntityName::new(EntityKind::Mon, monitor.name.clone()));
            self.configuration.effective(&subject).duration(ConfigOption::OsdReportTimeout)
        });
        timeouts.fold(interval, |interval, timeout| interval.min(timeout / 2))
    }

    /// The time after which an OSD repeats an unchanged report of the space of its PGs.
    #[doc(hidden)]
    pub fn idle_space_interval(&self) -> Duration {
        self.idle_interval().max(SPACE_INTERVAL_MIN)
    }

    /// The time for which the leader and the manager of an idle cluster reuse the result of a scan.
    #[doc(hidden)]
    pub fn idle_scan_interval(&self) -> Duration {
        self.idle_interval().min(SCAN_INTERVAL_MAX)
    }
}

/// Decides whether a periodic report must be sent: after a change, after a failure, and once in each interval.
#[doc(hidden)]
#[derive(Debug)]
pub struct ReportPacer<T> {
    /// Shifts the intervals, so that senders that have all reported one change do not stay in step.
    offset: Duration,
    /// What the receiver is known to have, and when it was sent.
    delivered: Option<(Time, T)>,
}

impl<T: PartialEq> ReportPacer<T> {
    /// A pacer for the sender with this number, such as an OSD's id.
    pub fn new(sender: u32) -> Self {
        // A prime number of milliseconds spreads consecutive numbers over any interval.
        Self { offset: Duration::from_millis(7919) * sender, delivered: None }
    }

    /// Whether to send `report` now. If so, every report is due until one is [delivered](Self::note_delivered).
    pub fn take_due(&mut self, now: Time, interval: Duration, report: &T) -> bool {
        let period = |time: Time| (time.since(Time::ZERO) + self.offset).as_millis().checked_div(interval.as_millis());
        let is_known =
            |(sent, known): &(Time, T)| !interval.is_zero() && period(*sent) == period(now) && known == report;
        let is_due = !self.delivered.as_ref().is_some_and(is_known);
        if is_due {
            self.delivered = None;
        }
        is_due
    }

    /// The time from `now` to the start of this sender's next interval, in which an unchanged report is due again.
    pub fn time_to_repeat(&self, now: Time, interval: Duration) -> Duration {
        let elapsed = (now.since(Time::ZERO) + self.offset).as_millis().checked_rem(interval.as_millis());
        interval.saturating_sub(Duration::from_millis(elapsed.and_then(|elapsed| elapsed.try_into().ok()).unwrap_or(0)))
    }

    /// The receiver has accepted the report that was sent at this time.
    pub fn note_delivered(&mut self, sent: Time, report: T) {
        self.delivered = Some((sent, report));
    }
}

#[cfg(test)]
mod tests {
    use types::OsdId;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn at(seconds: u64) -> Time {
        Time::from_milliseconds(seconds * 1000)
    }

    #[test]
    fn the_intervals_grow_with_the_osds_once_all_daemons_know_them() {
        let mut map = crate::sample::with_osds(1);
        let osd = map.osds.values().next().unwrap().clone();
        for (osds, gate, expected) in [
            (299, 7, [0, 0, 0, 30]),
            (300, 7, [10, 10, 10, 30]),
            (1200, 7, [40, 15, 10, 40]),
            (20_000, 7, [60, 15, 10, 60]),
            (3000, 6, [0, 0, 0, 30]),
        ] {
            map.osds = (0..osds).map(|id| (OsdId(id), osd.clone())).collect();
            map.require_osd_release = gate;
            let intervals =
                [map.idle_interval(), map.idle_beacon_interval(), map.idle_scan_interval(), map.idle_space_interval()];
            assert_eq!(intervals.map(|interval| interval.as_secs()), expected, "{osds} OSDs, gate {gate}");
            assert_eq!(map.paces_reports(), expected[0] > 0, "{osds} OSDs, gate {gate}");
        }
    }

    #[test]
    fn a_report_is_due_after_a_change_a_failure_and_each_interval() {
        let mut pacer = ReportPacer::new(0);
        assert!(pacer.take_due(at(1), MINUTE, &'a'));
        pacer.note_delivered(at(1), 'a');
        assert!(!pacer.take_due(at(59), MINUTE, &'a'));
        assert!(pacer.take_due(at(59), MINUTE, &'b'));
        assert!(pacer.take_due(at(59), MINUTE, &'a'), "the receiver may have the report whose reply was lost");
        pacer.note_delivered(at(59), 'a');
        assert!(pacer.take_due(at(60), MINUTE, &'a'));
        pacer.note_delivered(at(60), 'a');
        assert!(pacer.take_due(at(60), Duration::ZERO, &'a'));
    }

    #[test]
    fn senders_that_have_reported_together_repeat_at_different_times() {
        let mut repeats = [0; 60];
        for sender in 0..6000 {
            let mut pacer = ReportPacer::new(sender);
            pacer.note_delivered(at(0), ());
            let next = at(0) + pacer.time_to_repeat(at(0), MINUTE);
            assert_eq!(pacer.time_to_repeat(next, MINUTE), MINUTE);
            repeats[(0..60_u8).position(|second| pacer.take_due(at(u64::from(second) + 1), MINUTE, &())).unwrap()] += 1;
        }
        assert!(repeats.iter().all(|count| (80..120).contains(count)), "{repeats:?}");
    }
}
