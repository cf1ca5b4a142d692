//! The leader's cluster time (decision 0340).
//!
//! Owns: which wall clock to follow, and which of its steps count. Does not know: what expires.
//!
//! Data that is written while an unconfirmed clock is ahead keeps its late timestamp, and so expires late. A single
//! host whose clock was ahead at the start returns with a correction within an hour; a later correction is an
//! unconfirmed step. Such a host stores its time only hourly while it is idle, so a clock that is behind at the next
//! start can prolong credentials by as much. A confirmed step forward also ends blocklist entries, mutes and locks.
//!
//! Invariants
//! 1. The confirmed time advances with the leader's monotonic clock.
//! 2. It steps by more than [`TOLERANCE_MS`] only for a majority of two or more hosts, for the operator, or for the
//!    downtime before this leader began.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use types::{ClusterTime, MonId, Time, TimeReading, simulation::SituationBug};

use super::state::{State, reserved::TIME_KEY};

/// Clocks this close agree, and a step this small needs no confirmation. NTP makes such steps after a boot.
const TOLERANCE_MS: u64 = 60_000;
/// The longest downtime that the cluster time accepts from a single clock.
const DOWNTIME_MS_MAX: u64 = 7 * 24 * 3_600_000;
/// How long that clock can take the downtime back. NTP corrects a clock within minutes of a boot.
const DOWNTIME_REVOCABLE_FOR: Duration = Duration::from_secs(3600);

/// A time that advances with the monotonic clock.
#[derive(Debug, Clone, Copy)]
struct Running {
    time: ClusterTime,
    since: Time,
}

impl Running {
    fn at(self, now: Time) -> ClusterTime {
        self.time.after(now.since(self.since))
    }
}

/// The wall clocks of the monitors' hosts at one moment.
struct WallClocks {
    /// One value for each host that replied, in ascending order. Never empty.
    values: Vec<u64>,
    /// The number of hosts that have a monitor.
    hosts: usize,
}

impl WallClocks {
    /// Monitors with the same IP address share a clock, so they have one vote.
    fn new(now: Time, own_ms: u64, state: &State, vitals: &BTreeMap<MonId, Vitals>) -> Self {
        let monitors = || state.map().into_iter().flat_map(|map| &map.monitors);
        let hosts = monitors().map(|(_, monitor)| monitor.address.ip()).collect::<BTreeSet<_>>().len();
        let by_host: BTreeMap<_, _> = monitors()
            .filter_map(|(id, monitor)| {
                Some((monitor.address.ip(), vitals.get(id)?.clock.estimate(now, own_ms).wall_ms()))
            })
            .collect();
        let mut values = if hosts > 1 && !by_host.is_empty() { by_host.into_values().collect() } else { vec![own_ms] };
        values.sort_unstable();
        Self { values, hosts }
    }

    /// The median of the clocks that agree with a majority. Between two medians, the value nearest to `current_ms`.
    fn majority(&self, current_ms: u64) -> Option<u64> {
        let votes = |clock: u64| self.values.iter().filter(|other| other.abs_diff(clock) <= TOLERANCE_MS).count();
        let needed = (self.hosts / 2 + 1).max(2);
        let agreed: Vec<u64> = self.values.iter().copied().filter(|clock| votes(*clock) >= needed).collect();
        let upper = *agreed.get(agreed.len() / 2)?;
        Some(current_ms.clamp(agreed[(agreed.len() - 1) / 2], upper))
    }

    fn nearest(&self, current_ms: u64) -> u64 {
        self.values.iter().copied().min_by_key(|clock| clock.abs_diff(current_ms)).unwrap_or(current_ms)
    }
}

/// The cluster time of one leader.
#[derive(Debug, Clone, Default)]
pub(crate) struct Clock {
    /// `None` before the first event.
    current: Option<Running>,
    /// The time in the replicated state, running since this leader first saw it there.
    stored: Option<Running>,
    /// The entry after which `stored` was last read.
    sequence: u64,
    /// The previous leader's time, until the downtime since then is known.
    inherited: Option<Running>,
    /// Downtime that only one clock vouches for. That clock may take it back until `revocable_until`.
    assumed_ms: u64,
    revocable_until: Time,
}

impl Clock {
    /// The cluster time.
    pub fn at(&self, now: Time) -> ClusterTime {
        self.current.expect("the leader advances its clock before it handles an event").at(now)
    }

    /// The stored time, and what it would be now if no clock had stepped.
    pub fn stored(&self, now: Time) -> Option<(ClusterTime, ClusterTime)> {
        self.stored.map(|stored| (stored.time, stored.at(now)))
    }

    /// Follows the wall clocks. `own_ms` is the leader's.
    pub fn advance(&mut self, now: Time, own_ms: u64, state: &State, vitals: &BTreeMap<MonId, Vitals>) {
        if std::mem::replace(&mut self.sequence, state.sequence()) != state.sequence() {
            self.stored = stored_time(state).map(|time| Running { time, since: now });
        }
        let clocks = WallClocks::new(now, own_ms, state, vitals);
        if self.current.is_none() {
            self.inherited = self.stored;
            let first = ClusterTime::exact(clocks.nearest(state.time_ms()));
            self.current = self.stored.or(Some(Running { time: first, since: now }));
        }
        let confirmed_ms = self.at(now).confirmed_ms();
        match clocks.majority(confirmed_ms) {
            Some(agreed_ms) => self.confirm(now, agreed_ms),
            None => self.follow_one(now, clocks.nearest(confirmed_ms), &clocks),
        }
    }

    /// Sets the time, on the word of a majority or of the operator.
    pub fn confirm(&mut self, now: Time, time_ms: u64) {
        (self.inherited, self.assumed_ms) = (None, 0);
        self.set(now, ClusterTime::exact(time_ms));
    }

    fn follow_one(&mut self, now: Time, wall_ms: u64, clocks: &WallClocks) {
        let mut confirmed_ms = self.at(now).confirmed_ms();
        // While most hosts have not replied, their clocks may still contradict this one.
        let inherited = self.inherited.filter(|_| clocks.values.len() * 2 > clocks.hosts);
        if let Some(downtime_ms) = inherited.and_then(|inherited| downtime_ms(inherited.at(now), wall_ms)) {
            (self.inherited, self.assumed_ms) = (None, downtime_ms);
            self.revocable_until = now + DOWNTIME_REVOCABLE_FOR;
            confirmed_ms = confirmed_ms.saturating_add(downtime_ms);
        }
        if SituationBug::WrongClockFollowed.is_planted() {
            confirmed_ms = confirmed_ms.max(wall_ms);
        }
        let back_ms = confirmed_ms.saturating_sub(wall_ms);
        if wall_ms.abs_diff(confirmed_ms) <= TOLERANCE_MS {
            (self.inherited, confirmed_ms) = (None, wall_ms);
        } else if now < self.revocable_until && (1..=self.assumed_ms + TOLERANCE_MS).contains(&back_ms) {
            (self.assumed_ms, confirmed_ms) = (self.assumed_ms.saturating_sub(back_ms), wall_ms);
        }
        self.set(now, ClusterTime::new(confirmed_ms, wall_ms));
    }

    fn set(&mut self, now: Time, time: ClusterTime) {
        // Starting at a whole millisecond keeps the rounding of frequent calls from slowing the clock.
        self.current = Some(Running { time, since: Time::from_milliseconds(now.as_nanoseconds() / 1_000_000) });
    }
}

/// The shortest acceptable downtime that explains `wall_ms`. An unconfirmed step in `last` may persist or be undone.
fn downtime_ms(last: ClusterTime, wall_ms: u64) -> Option<u64> {
    let starts = [last.confirmed_ms(), last.wall_ms()].into_iter();
    let past = starts.filter(|start| *start <= wall_ms.saturating_add(TOLERANCE_MS));
    past.map(|start| wall_ms.saturating_sub(start)).min().filter(|gap| *gap <= DOWNTIME_MS_MAX)
}

fn stored_time(state: &State) -> Option<ClusterTime> {
    let time = serde_json::from_slice(state.keys().get(TIME_KEY)?);
    time.inspect_err(|error| tracing::error!(%error, "cannot read the stored cluster time; replacing it")).ok()
}

/// What a monitor reports about its host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vitals {
    /// Its wall clock, with the request and the reply timed on the leader's monotonic clock.
    pub clock: TimeReading,
    /// Free bytes on its disk.
    pub free_bytes: u64,
}

/// The expiry of a permanent entry: the last second of the year 9999. Every release can store and print it.
pub(crate) const PERMANENT_UNTIL_MS: u64 = 253_402_300_799_000;
