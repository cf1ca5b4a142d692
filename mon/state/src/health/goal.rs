//! The health check that compares what the cluster survives with the protection goal.

use protection::{Goal, Level, Stage, Verdict};
use types::{Release, Result};

use super::Problem;
use crate::planning::{
    planner::{self, is_default_size_reduced},
    protection::{Record, pool_shortfalls},
    topology::{Hardware, MONITORS, hardware},
    view::View,
};

/// Everything that keeps the cluster from its goal.
pub(crate) fn shortfalls(view: &View<'_>, record: &Record, hardware: &Hardware) -> Vec<String> {
    unfinished_move(view, record).into_iter().chain(missing_copies(view, record, hardware)).collect()
}

fn unfinished_move(view: &View<'_>, record: &Record) -> Option<String> {
    planner::moving_pools(view.map).next()?;
    let goal = if record.stated { record.goal.to_string() } else { "auto".to_owned() };
    let has_target = view.map.pools.values().any(|pool| Stage::of(pool).is_some_and(Stage::is_target));
    let option = if has_target { " --erasure" } else { "" };
    Some(format!(
        "the S3 data has not finished moving; unless `ika job ls` shows that move, repeat `ika protection set {goal}{option}`"
    ))
}

fn missing_copies(view: &View<'_>, record: &Record, hardware: &Hardware) -> Vec<String> {
    let topology = &hardware.topology;
    let Some(level) = record.goal.level() else { return Vec::new() };
    if !topology.levels().contains(&level) {
        return vec![format!("no OSD is in a {level}; `ika osd crush move HOST {level}=NAME` places a host")];
    }
    let (mut shortfalls, _) = pool_shortfalls(view, record, view.memory.assessor.pools(view, topology));
    if shortfalls.is_empty() && !record.reached {
        shortfalls.push("waiting for PG statistics that confirm the copies".to_owned());
    }
    // A single host has one monitor, so only its keys must outlast a disk.
    let required = |name: &str, holds_data: bool| holds_data || (name == MONITORS && level > Level::Disk);
    for service in topology.services.iter().filter(|service| required(&service.name, service.holds_data)) {
        let finding = service.worst(level);
        if finding.verdict < Verdict::KeepsServing {
            let lost = finding.domain.map(|domain| format!("without {level} {domain}, ")).unwrap_or_default();
            let remedy = match level {
                Level::Disk => "three monitors must run, or a server needs directories on two disks".to_owned(),
                _ if !hardware.absent_monitors.is_empty() => {
                    format!("start or reconnect {}", hardware.absent_monitors.join(", "))
                }
                _ => format!("three monitors must run in different {level}s"),
            };
            shortfalls.push(format!("{lost}{}; {remedy}", finding.cause));
        }
    }
    shortfalls
}

pub(super) fn check(view: &View<'_>) -> Option<Problem> {
    let find = || -> Result<(String, Vec<String>)> {
        let record = Record::of(view.state)?;
        let summary = format!("the protection goal `{}` is not met", record.goal);
        if record.goal == Goal::None {
            return Ok((summary, unfinished_move(view, &record).into_iter().collect()));
        }
        Ok((summary, shortfalls(view, &record, &*hardware(view)?)))
    };
    let (summary, detail) =
        find().unwrap_or_else(|error| ("the protection goal cannot be checked".to_owned(), vec![error.message]));
    Problem::of(summary, detail)
}

/// Whether fewer than three replicas are no cause for a warning: the operator wants no protection, or ika has chosen
/// the default size and the cluster has no disk for a further replica.
pub(crate) fn accepts_default_size(view: &View<'_>) -> bool {
    let size = view.settings.pool_default_size();
    let is_reduced = is_default_size_reduced(view);
    let has_no_spare_disk = || hardware(view).is_ok_and(|hardware| hardware.disks <= size as usize);
    Record::of(view.state).is_ok_and(|record| record.stated && record.goal == Goal::None)
        || (view.map.daemons_support(Release::FIFTH) && is_reduced && has_no_spare_disk())
}
