//! The health checks of managed hosts. The planner, which runs beside the leader, derives them from the agents' reports.

use std::collections::BTreeMap;

use protection::records::hosts::{HostChecks, SUMMARY_KEY};

use super::{Problem, jobs::unreadable};
use crate::{
    model::{hierarchy::ROOT, location},
    planning::view::View,
};

/// The lines of detail, by code.
type Details = BTreeMap<String, Vec<String>>;

pub(super) fn published(view: &View<'_>) -> serde_json::Result<Details> {
    let Some(stored) = view.state.keys().get(SUMMARY_KEY) else { return Ok(Details::new()) };
    serde_json::from_slice(stored).map(|HostChecks { checks, .. }| checks)
}

pub(super) fn problem(details: &Details, code: &str, summary: &str) -> Option<Problem> {
    let detail = details.get(code)?.iter().map(|line| line.replace(char::is_control, " ")).collect();
    Some(Problem::new(summary.to_owned(), detail))
}

/// This check applies to every managed host, so it also stands for all of them if their record cannot be read.
pub(super) fn device_health(view: &View<'_>) -> Option<Problem> {
    match published(view) {
        Ok(details) => problem(&details, "DEVICE_HEALTH", "disks report SMART problems"),
        Err(error) => Some(unreadable(SUMMARY_KEY, &error)),
    }
}

pub(super) fn unlocated(view: &View<'_>) -> Option<Problem> {
    let (crush, hosts) = (&view.map.crush, location::unlocated(&view.map.crush));
    let root = crush.item_by_name(ROOT).filter(|_| !hosts.is_empty());
    let lacking = root.and_then(|root| location::lacking_level(view.map, crush, root));
    let wanted = lacking.map_or_else(|| format!("root={ROOT}"), |(_, kind)| format!("{kind}=NAME"));
    let advise = |host| format!("host {host} gets no data; run `ika osd crush move-hosts {wanted} {host}`");
    let detail = hosts.iter().filter_map(|host| crush.name(*host)).map(advise).collect();
    Problem::of(format!("{} host(s) have no location", hosts.len()), detail)
}
