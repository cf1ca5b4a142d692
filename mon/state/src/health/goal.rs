//! The health check that compares what the cluster survives with the protection goal.

use std::{collections::BTreeSet, sync::Arc};

use map::{ClusterMap, Pool};
use protection::{Goal, Level, Stage, Verdict};
use types::{OsdId, Release, Result};

use super::Problem;
use crate::{
    model::spread::Spread,
    planning::{
        failure_domain,
        planner::{self, is_default_size_reduced, two_hosts},
        protection::{Record, pool_shortfalls},
        topology::{Hardware, MONITORS, hardware, upper_levels},
        view::View,
    },
};

/// Everything that keeps the cluster from its goal.
pub(crate) struct Shortfalls {
    pub lines: Vec<String>,
    /// Whether the cluster has reached its goal, even if that goal does not cover all failure domains.
    pub is_reached: bool,
}

pub(crate) fn shortfalls(view: &View<'_>, record: &Record, hardware: &Hardware) -> Shortfalls {
    let mut lines = Vec::from_iter(unfinished_move(view, record));
    lines.extend(missing_copies(view, record, hardware));
    let is_reached = lines.is_empty();
    lines.extend(exposed_levels(view, record));
    Shortfalls { lines, is_reached }
}

/// The first pool that can have more replicas of a PG in one of the `domains` than `allowed` returns for it.
fn crowded_pool<'a>(
    map: &ClusterMap,
    domains: &[Vec<OsdId>],
    mut pools: impl Iterator<Item = &'a Arc<Pool>>,
    allowed: impl Fn(&Pool) -> u32,
) -> Option<&'a Arc<Pool>> {
    let mut seen = BTreeSet::new();
    pools.find(|pool| {
        let allowed = allowed(pool) as usize;
        let is_crowded = |spread: Spread| domains.iter().any(|osds| spread.most_on(osds) > allowed);
        seen.insert((pool.crush_rule, pool.size, allowed)) && Spread::of(map, pool).is_some_and(is_crowded)
    })
}

/// The levels above the host at which one domain can hold all replicas of a PG. The automatic goal never moves data
/// for such a level, so the operator must choose. This follows from the rules, and needs no statistics.
fn exposed_levels(view: &View<'_>, record: &Record) -> Vec<String> {
    let map = view.map.map();
    if record.stated || !map.daemons_support(Release::SEVENTH) {
        return Vec::new();
    }
    let describe = |(level, type_id): (Level, i32)| {
        map.crush.buckets().find(|bucket| i32::from(bucket.type_id()) == type_id)?;
        let domains = failure_domain::domains(map, level.name());
        // The loss of the only domain is the loss of the cluster.
        let pools = map.pools.values().filter(|pool| domains.len() > 1 && pool.size > 1 && record.covers(view, pool));
        let pool = crowded_pool(map, &domains, pools, |pool| pool.size - 1)?;
        Some(format!(
            "pool '{}' can have all replicas of an object in one {level}; `ika protection set {level}` spreads them, \
             and `ika protection set host` accepts the risk",
            pool.name
        ))
    };
    upper_levels(map).filter_map(describe).collect()
}

fn unfinished_move(view: &View<'_>, record: &Record) -> Option<String> {
    planner::moving_pools(view.map).next()?;
    let command = setting_command(view, record);
    Some(format!("the S3 data has not finished moving; unless `ika job ls` shows that move, repeat `{command}`"))
}

/// The command that sets the present goal again. Without `--erasure`, it would move the S3 data back to replicas.
fn setting_command(view: &View<'_>, record: &Record) -> String {
    let goal = if record.stated { record.goal.to_string() } else { "auto".to_owned() };
    let has_target = view.map.pools.values().any(|pool| Stage::of(pool).is_some_and(Stage::is_target));
    format!("ika protection set {goal}{}", if has_target { " --erasure" } else { "" })
}

/// The move that `protection set` could not make yet, while a pool stops serving without it. Three replicas in two rooms
/// lose no data with either room, so the verdicts alone would count the goal as met.
fn awaited_move(view: &View<'_>, record: &Record, level: Level) -> Option<String> {
    if !record.awaits_move {
        return None;
    }
    let map = view.map.map();
    let domains = failure_domain::domains(map, level.name());
    let pools = map.pools.values().filter(|pool| failure_domain::is_managed(view, pool));
    crowded_pool(map, &domains, pools, |pool| pool.size.saturating_sub(pool.min_size))?;
    let command = setting_command(view, record);
    let next = match planner::obstacle_to_layout(view, level) {
        Some(obstacle) => obstacle,
        None if domains.len() > 2 => format!("they move once all PGs are active and complete, or now with `{command}`"),
        None => format!("unless a third {level} is to come, repeat `{command}`"),
    };
    Some(format!("the pools have not moved to separate {level}s; {next}"))
}

fn missing_copies(view: &View<'_>, record: &Record, hardware: &Hardware) -> Vec<String> {
    let topology = &hardware.topology;
    let Some(level) = record.goal.level() else { return Vec::new() };
    if !topology.levels().contains(&level) {
        return vec![format!("no OSD is in a {level}; {}", planner::advise_location(view.map, level))];
    }
    let (mut shortfalls, _) = pool_shortfalls(view, record, view.memory.assessor.pools(view, topology));
    shortfalls.extend(awaited_move(view, record, level));
    if shortfalls.is_empty() && !record.reached {
        shortfalls.push("waiting for PG statistics that confirm the copies".to_owned());
    }
    // A single host has one monitor, so only its keys must outlast a disk.
    let required = |name: &str, holds_data: bool| holds_data || (name == MONITORS && level > Level::Disk);
    for service in topology.services.iter().filter(|service| required(&service.name, service.holds_data)) {
        let finding = service.worst(level);
        if finding.verdict < Verdict::KeepsServing {
            let lost = finding.describe_domain(level).map(|domain| format!("without {domain}, ")).unwrap_or_default();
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
        let mut detail = Vec::from_iter(unfinished_move(view, &record));
        if record.goal != Goal::None {
            detail.extend(missing_copies(view, &record, &*hardware(view)?));
        }
        let summary = match detail.is_empty() {
            true => "the automatic protection goal does not cover all failure domains".to_owned(),
            false => format!("the protection goal `{}` is not met", record.goal),
        };
        detail.extend(exposed_levels(view, &record));
        Ok((summary, detail))
    };
    let (summary, detail) =
        find().unwrap_or_else(|error| ("the protection goal cannot be checked".to_owned(), vec![error.message]));
    Problem::of(summary, detail)
}

/// Whether fewer than three replicas are no cause for a warning: the operator wants no protection, or ika has chosen
/// the default size and the cluster has no disk, or no third storage host, for a further replica.
pub(crate) fn accepts_default_size(view: &View<'_>) -> bool {
    let size = view.settings.pool_default_size();
    let is_reduced = is_default_size_reduced(view);
    let has_no_spare_disk = || hardware(view).is_ok_and(|hardware| hardware.disks <= size as usize);
    let has_two_hosts = |record| size == 2 && is_reduced && matches!(two_hosts::is_wanted(view, &record), Ok(true));
    Record::of(view.state).is_ok_and(|record| (record.stated && record.goal == Goal::None) || has_two_hosts(record))
        || (view.map.daemons_support(Release::FIFTH) && is_reduced && has_no_spare_disk())
}
