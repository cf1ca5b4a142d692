//! Decides which changes of health one destination is told. It is a pure state machine.
//!
//! The wait between the reports of a growing count doubles each time. Each return of a flapping check makes the wait
//! for its end four times as long.
//!
//! A muted check sends only `cleared`, and only if it was reported before.
//!
//! Invariants
//! 1. An event stays due until it is delivered, or until a later event of the same check replaces it.
//! 2. A check that was reported is also reported when it has cleared.
//! 3. The messages about a check that flaps or grows become rarer, but a higher severity is due at once.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};
use types::Time;

/// A check that never lasts for the delay is reported at this appearance.
const FLAPPING_APPEARANCES: u32 = 4;
/// A check that returns within this time is flapping. It is also the longest wait for the end of such a check.
const MEMORY: Duration = Duration::from_hours(1);
/// A lower level counts once it has lasted this long.
const RECOVERY: Duration = Duration::from_mins(5);
/// The longest wait between the reports of a growing count.
const GROWTH_WAIT_MAX: Duration = Duration::from_hours(6);
/// The waits that grow begin with the delay, but at least with this.
const WAIT_MIN: Duration = Duration::from_secs(5);

/// How bad a check is. The severity counts first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Level {
    pub is_error: bool,
    pub count: u64,
}

/// A raised health check.
#[derive(Debug, Clone, Default)]
pub(crate) struct Check {
    pub level: Level,
    pub is_muted: bool,
    pub summary: String,
    pub detail: Vec<String>,
    pub cause: String,
    pub remedy: String,
}

/// By code.
pub(crate) type Checks = BTreeMap<String, Check>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Change {
    Raised,
    Worsened,
    Cleared,
}

#[derive(Debug, Clone)]
pub(crate) struct Event {
    pub code: String,
    pub change: Change,
    /// As it was seen last.
    pub check: Check,
    /// How often the check has appeared without a quiet hour.
    pub appearances: u32,
}

#[derive(Debug, Default)]
struct Entry {
    check: Check,
    is_present: bool,
    /// When `is_present` last changed.
    since: Time,
    appearances: u32,
    /// Whether the check deserves a report, and its end has not been delivered.
    is_open: bool,
    /// The last delivered level, and its time.
    told: Option<(Level, Time)>,
    /// Since when the check has been below that level.
    better_since: Option<Time>,
    growth_reports: u32,
}

#[derive(Debug)]
pub(crate) struct Tracker {
    delay: Duration,
    /// Of the last observation. While the checks are unknown, no time passes.
    now: Time,
    entries: BTreeMap<String, Entry>,
    /// The events of the last message that has begun.
    sent: Vec<Event>,
}

impl Tracker {
    /// `told` is the result of [`Self::told`] in an earlier manager.
    pub fn new(delay: Duration, now: Time, told: &BTreeMap<String, Level>) -> Self {
        let entry = |level| {
            let (check, told) = (Check { level, ..Check::default() }, Some((level, now)));
            Entry { check, is_present: true, since: now, appearances: 1, is_open: true, told, ..Entry::default() }
        };
        let entries = told.iter().map(|(code, level)| (code.clone(), entry(*level))).collect();
        Self { delay, now, entries, sent: Vec::new() }
    }

    pub fn with_delay(self, delay: Duration) -> Self {
        Self { delay, sent: Vec::new(), ..self }
    }

    /// The checks that the destination takes to be raised.
    pub fn told(&self) -> BTreeMap<String, Level> {
        self.entries.iter().filter_map(|(code, entry)| Some((code.clone(), entry.told?.0))).collect()
    }

    pub fn handle_checks(&mut self, now: Time, checks: &Checks) {
        self.now = now;
        self.entries.retain(|_, entry| entry.is_present || entry.is_open || now.since(entry.since) < MEMORY);
        for (code, check) in checks {
            self.entries.entry(code.clone()).or_default().check = check.clone();
        }
        for (code, entry) in &mut self.entries {
            if entry.is_present != checks.contains_key(code) {
                (entry.is_present, entry.since) = (!entry.is_present, now);
                entry.appearances = entry.appearances.saturating_add(entry.is_present.into());
            }
            if entry.check.is_muted {
                entry.is_open = entry.told.is_some();
            } else if entry.is_present {
                entry.is_open |= now.since(entry.since) >= self.delay || entry.appearances >= FLAPPING_APPEARANCES;
            }
            // After a partial recovery, the next failure is news again.
            match &mut entry.told {
                Some((level, _)) if entry.check.level < *level => {
                    if now.since(*entry.better_since.get_or_insert(now)) >= RECOVERY {
                        *level = entry.check.level;
                    }
                }
                _ => entry.better_since = None,
            }
        }
    }

    /// The delay, doubled this many times.
    fn wait(&self, doublings: u32, longest: Duration) -> Duration {
        match doublings {
            0 => self.delay,
            _ => (self.delay.max(WAIT_MIN) * (1 << doublings.min(16))).min(longest).max(self.delay),
        }
    }

    fn change_of(&self, entry: &Entry) -> Option<Change> {
        let (level, returns) = (entry.check.level, entry.appearances.saturating_sub(1));
        let has_ended =
            !entry.is_present && self.now.since(entry.since) >= self.wait(returns.saturating_mul(2), MEMORY);
        match entry.told {
            _ if !entry.is_open => None,
            _ if has_ended => Some(Change::Cleared),
            None => Some(Change::Raised),
            Some((told, at)) if level > told && entry.is_present && !entry.check.is_muted => {
                let has_waited = self.now.since(at) >= self.wait(entry.growth_reports, GROWTH_WAIT_MAX);
                (level.is_error != told.is_error || has_waited).then_some(Change::Worsened)
            }
            Some(_) => None,
        }
    }

    /// Returns the events that the destination has not received.
    pub fn begin_delivery(&mut self) -> Vec<Event> {
        let event = |(code, entry): (&String, &Entry)| {
            let change = self.change_of(entry)?;
            Some(Event { code: code.clone(), change, check: entry.check.clone(), appearances: entry.appearances })
        };
        self.sent = self.entries.iter().filter_map(event).collect();
        self.sent.clone()
    }

    /// Records that the destination has received the events of [`Self::begin_delivery`]. Later changes stay due.
    pub fn handle_delivery(&mut self) {
        for Event { code, change, check, .. } in std::mem::take(&mut self.sent) {
            let entry = self.entries.entry(code).or_default();
            entry.is_open = change != Change::Cleared;
            entry.told = entry.is_open.then_some((check.level, self.now));
            entry.growth_reports = if change == Change::Worsened { entry.growth_reports + 1 } else { 0 };
        }
    }
}
