//! The hours and weekdays in which scheduled scrubs may start.
//!
//! Unlike Ceph: the times are in UTC, so that all OSDs agree on them.

use crate::{ClusterMap, ConfigTarget};

pub(crate) const HOURS: [&str; 2] = ["osd_scrub_begin_hour", "osd_scrub_end_hour"];
pub(crate) const WEEKDAYS: [&str; 2] = ["osd_scrub_begin_week_day", "osd_scrub_end_week_day"];

impl ClusterMap {
    /// Whether a scheduled scrub may start at this time, in milliseconds since 1970.
    pub fn allows_scrubs_at(&self, wall_ms: u64) -> bool {
        let value = |name: &str| self.configuration.get(name, &ConfigTarget::GLOBAL)?.parse::<u64>().ok();
        let contains = |bounds: [&str; 2], now: u64| {
            let [begin, end] = bounds.map(|name| value(name).unwrap_or(0));
            if begin < end { (begin..end).contains(&now) } else { now >= begin || now < end }
        };
        let hours = wall_ms / 3_600_000;
        // The first day of 1970 was a Thursday.
        contains(HOURS, hours % 24) && contains(WEEKDAYS, (hours / 24 + 4) % 7)
    }
}
