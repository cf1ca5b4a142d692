//! When a placement group is scrubbed: every byte within so many days, spread evenly over them.
//!
//! Each group has a time at which its next scrub is due. A new group's first one lies at a place of its own within the
//! interval, and each later one an interval after the one before began; so the scrubs of many groups stay spread, and the
//! device reads all the time a little. Times are milliseconds of the primary's wall clock: they outlive the process. A
//! due time further away than the interval is the trace of a clock that jumped, or of a longer interval, and is
//! planned again like the first.

use std::time::Duration;

use map::ClusterFlags;
use types::Time;
use wire::{InconsistentObject, ScrubDepth, ScrubOrder};

use super::ScrubHandler;

/// How often the schedule is looked at when nothing is due, so that changed flags and settings are met.
const LOOK_EVERY: Duration = Duration::from_secs(30);

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl ScrubHandler<'_> {
    /// The wall clock of this OSD, in milliseconds since 1970.
    pub(super) fn wall_ms(&self, now: Time) -> u64 {
        self.view.config.scrub.wall_ms_at_zero.saturating_add(now.as_nanoseconds() / 1_000_000)
    }

    fn interval_of(&self, depth: ScrubDepth) -> Duration {
        match depth {
            ScrubDepth::Metadata => self.view.config.scrub.metadata_every,
            ScrubDepth::Data => self.view.config.scrub.data_every,
        }
    }

    /// Fits the due times to the current intervals. Returns whether they have changed.
    pub(super) fn plan_scrubs(&mut self, now: Time) -> bool {
        let wall = self.wall_ms(now);
        // Fibonacci hashing spreads neighbours; 1/1024 of an interval is fine enough.
        let name = self.view.pg.pool.0.wrapping_shl(32) ^ u64::from(self.view.pg.seed);
        let place = name.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 54;
        let plan = |depth, due_ms: u64, stamp_ms: u64| {
            let interval = milliseconds(self.interval_of(depth));
            let is_planned = due_ms > 0 && due_ms <= wall.saturating_add(interval);
            let due_ms = if is_planned { due_ms } else { wall + interval.saturating_mul(place + 1) / 1024 };
            // A longer interval postpones the scrub.
            if (1..=wall).contains(&stamp_ms) { due_ms.max(self.due_after(depth, stamp_ms)) } else { due_ms }
        };
        let record = self.meta.scrub_record();
        let planned = (
            plan(ScrubDepth::Metadata, record.scrub_due_ms, record.scrub_stamp_ms),
            plan(ScrubDepth::Data, record.deep_due_ms, record.deep_stamp_ms),
        );
        let has_changed = planned != (record.scrub_due_ms, record.deep_due_ms);
        if has_changed {
            self.meta.edit_scrub_record(|record| (record.scrub_due_ms, record.deep_due_ms) = planned);
        }
        has_changed
    }

    /// Checks the schedule at once, because an interval may have changed.
    pub(crate) fn note_settings(&mut self) {
        self.scrub.look_at = self.out.now;
    }

    /// When the next scrub of this depth is due, in milliseconds since 1970.
    fn scrub_due_ms(&self, depth: ScrubDepth) -> u64 {
        match depth {
            ScrubDepth::Metadata => self.meta.scrub_record().scrub_due_ms,
            ScrubDepth::Data => self.meta.scrub_record().deep_due_ms,
        }
    }

    /// What shall be scrubbed now, if anything. An operator's word counts more than the cluster's flags.
    pub(super) fn scrub_wanted(&self, now: Time) -> Option<(ScrubDepth, Option<ScrubOrder>)> {
        if let Some(order) = self.scrub.ordered {
            // Only reading the data again tells whether known errors are still there.
            let blind = self.meta.scrub_record().errors > 0 && self.meta.inconsistent().is_empty();
            let depth = match order {
                ScrubOrder::Scrub if !blind => ScrubDepth::Metadata,
                ScrubOrder::Scrub | ScrubOrder::DeepScrub | ScrubOrder::Repair => ScrubDepth::Data,
            };
            return Some((depth, Some(order)));
        }
        let wall = self.wall_ms(now);
        if !self.view.map.allows_scrubs_at(wall) {
            return None;
        }
        let is_due = |depth, flag| !self.view.map.flags.contains(flag) && self.scrub_due_ms(depth) <= wall;
        if is_due(ScrubDepth::Data, ClusterFlags::NODEEP_SCRUB) {
            return Some((ScrubDepth::Data, None));
        }
        let blind = self.meta.scrub_record().errors > 0 && self.meta.inconsistent().is_empty();
        (!blind && is_due(ScrubDepth::Metadata, ClusterFlags::NOSCRUB)).then_some((ScrubDepth::Metadata, None))
    }

    /// Whether the log has a write or removal of the object that no run has seen.
    pub(super) fn has_changed(&self, found: &InconsistentObject) -> bool {
        let seen = found.version.max(self.scrub.checked_through);
        self.meta.log().newest_of(&found.object).is_some_and(|entry| entry.version > seen)
    }

    /// Whether a client may have replaced or removed an inconsistent object.
    pub(super) fn is_recheck_wanted(&self) -> bool {
        !self.view.map.flags.contains(ClusterFlags::NOSCRUB)
            && self.meta.inconsistent().iter().any(|found| self.has_changed(found))
    }

    /// When the schedule is worth another look.
    pub(super) fn next_look(&self, now: Time) -> Time {
        let wall = self.wall_ms(now);
        if !self.view.map.allows_scrubs_at(wall) {
            return now + LOOK_EVERY;
        }
        let due = self.scrub_due_ms(ScrubDepth::Data).min(self.scrub_due_ms(ScrubDepth::Metadata));
        let until = Duration::from_millis(due.saturating_sub(wall)).max(self.view.config.retry);
        now + until.min(LOOK_EVERY)
    }

    /// When the next scrub after one that began at this wall clock time is due.
    pub(super) fn due_after(&self, depth: ScrubDepth, began_ms: u64) -> u64 {
        began_ms.saturating_add(milliseconds(self.interval_of(depth)))
    }
}
