//! Health checks of file systems.

use map::fs::Volume;

use super::Problem;
use crate::planning::{fs_overview::Overview, view::View};

/// Counts the volumes for which `describe` gives the rest of a line of detail.
fn counted(overview: &Overview<'_>, what: &str, describe: impl Fn(&Volume) -> Option<String>) -> Option<Problem> {
    let present = overview.fs_map.volumes.values().filter(|volume| !volume.is_removed);
    let line = |volume: &Volume| describe(volume).map(|rest| format!("{}:{}{rest}", volume.file_system, volume.path()));
    let (volumes, detail): (Vec<&Volume>, _) = present.filter_map(|volume| Some((volume, line(volume)?))).unzip();
    let first = volumes.first()?;
    Some(Problem::counted(what, detail)?.with("FS", &first.file_system).with_first("SUBVOLUME", &first.subvolume))
}

fn in_state(overview: &Overview<'_>, what: &str, states: &[&str]) -> Option<Problem> {
    counted(overview, what, |volume| {
        let state = Some(overview.state(volume)).filter(|state| states.contains(state))?;
        let cause = overview.reports.get(&volume.id).filter(|report| !report.message.is_empty());
        let cause = cause.map(|report| format!(": {}", report.message)).unwrap_or_default();
        Some(match &volume.owner {
            Some(owner) => format!(" is in state {state} on mds.{owner}{cause}"),
            None => " has no metadata server".to_owned(),
        })
    })
}

/// This line of the message in the beacon of each active volume.
fn in_message(overview: &Overview<'_>, what: &str, line: usize) -> Option<Problem> {
    counted(overview, what, |volume| {
        let text = overview.reports.get(&volume.id)?.message.lines().nth(line).filter(|text| !text.is_empty())?;
        (overview.state(volume) == "active").then(|| format!(": {text}"))
    })
}

pub(super) fn damaged(view: &View<'_>) -> Option<Problem> {
    match Overview::of(view) {
        Ok(overview) => in_state(&overview, "volume(s) with damaged metadata", &["damaged"]),
        Err(error) => Problem::of("the file system map cannot be read".to_owned(), vec![error.message]),
    }
}

pub(super) fn degraded(overview: &Overview<'_>) -> Option<Problem> {
    in_state(overview, "volume(s) recovering", &["replay", "reconnect"])
}

pub(super) fn offline(overview: &Overview<'_>) -> Option<Problem> {
    in_state(overview, "volume(s) offline", &["failed", "laggy"])
}

pub(super) fn late_release(overview: &Overview<'_>) -> Option<Problem> {
    in_message(overview, "volume(s) waiting for a client", 0)
}

pub(super) fn slow_requests(overview: &Overview<'_>) -> Option<Problem> {
    in_message(overview, "volume(s) with blocked writes or requests", 1)
}

pub(super) fn full(overview: &Overview<'_>) -> Option<Problem> {
    counted(overview, "volume(s) at their quota", |volume| {
        let (used, quota) = (overview.reports.get(&volume.id)?.used_bytes, volume.quota_bytes);
        (quota > 0 && used >= quota).then(|| format!(" uses {used} of {quota} bytes"))
    })
}

pub(super) fn too_few_standbys(overview: &Overview<'_>) -> Option<Problem> {
    let standbys = overview.standbys.len();
    let short = overview.fs_map.file_systems.values().filter(|entry| standbys < entry.standby_count_wanted as usize);
    let short = short.map(|entry| format!("{} wants {} and has {standbys}", entry.name, entry.standby_count_wanted));
    Problem::counted("file system(s) with too few standby MDS", short.collect())
}
