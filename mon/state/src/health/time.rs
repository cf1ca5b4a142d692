//! Health checks of clocks.

use std::time::Duration;

use map::views::timestamp;

use super::Problem;
use crate::planning::view::{self, View};

/// Ceph's `mon_clock_drift_allowed`.
pub(crate) const MON_SKEW_MS_MAX: u64 = 50;

pub(crate) fn unconfirmed_step(view: &View<'_>) -> Option<String> {
    let time = view.memory.clock.at(view.now);
    if time.wall_ms() == time.confirmed_ms() {
        return None;
    }
    let vitals = view.memory.vitals.iter();
    let nearest = vitals.min_by_key(|(_, vitals)| vitals.clock.skew_ms(view.now, time.wall_ms()).unsigned_abs());
    let monitor = nearest.map(|(id, _)| *id).or(view.memory.quorum.leader).and_then(|id| view.map.monitors.get(&id));
    let name = monitor
        .map_or_else(|| "the leader".to_owned(), |entry| format!("mon.{} on {}", entry.name, entry.address.ip()));
    let (shown, confirmed) = (timestamp(time.wall_ms()), timestamp(time.confirmed_ms()));
    Some(format!("the clock of {name} shows {shown}, but the confirmed cluster time is {confirmed}"))
}

pub(super) fn unconfirmed(view: &View<'_>) -> Option<Problem> {
    let detail =
        format!("{}; correct the clock, or run `ika mon confirm-time` if it is right", unconfirmed_step(view)?);
    let summary = "a clock step or a long downtime is unconfirmed and does not count toward deletions".to_owned();
    Problem::of(summary, vec![detail])
}

pub(super) fn describe_skew(skew_ms: i64) -> String {
    let direction = if skew_ms > 0 { "ahead of" } else { "behind" };
    format!("{:?} {direction} the cluster time", Duration::from_millis(skew_ms.unsigned_abs()))
}

pub(super) fn mon_clock_skew(view: &View<'_>) -> Option<Problem> {
    let skewed = view.memory.mon_skews_ms.iter().filter(|(_, skew_ms)| skew_ms.unsigned_abs() > MON_SKEW_MS_MAX);
    let lines = skewed.filter_map(|(id, skew_ms)| {
        let (name, host) = (format!("mon.{}", view::monitor_name(view, *id)), view.map.monitors.get(id)?.address.ip());
        let line =
            format!("{name} clock on {host} is {}; the allowed skew is {MON_SKEW_MS_MAX}ms", describe_skew(*skew_ms));
        Some((name, line))
    });
    let (names, detail): (Vec<String>, Vec<String>) = lines.unzip();
    Problem::of(format!("clock skew detected on {}", names.join(", ")), detail)
}
