//! The protection goal of a description.

use map::ClusterMap;
use protection::{Goal, Level, Stage};
use types::{Error, Result};

use super::{Draft, Report, View, hosts::buckets_of_type};
use crate::{
    commands::protection::parse_goal,
    model::{draft::preview, state::reserved::PROTECTION_KEY},
    planning::{
        failure_domain::domains,
        planner::{self, Request},
        protection::Record,
    },
};

/// Whether the domains with OSDs decide the layout as all domains with hosts will. While only two of three have OSDs,
/// `protection set` would give each of them two replicas.
pub(super) fn has_final_layout(map: &ClusterMap, level: Level) -> bool {
    let hosts: Vec<i32> = buckets_of_type(&map.crush, "host").collect();
    let has_host = |bucket: &i32| hosts.iter().any(|host| map.crush.subtree_contains(*bucket, *host));
    domains(map, level.name()).len() >= buckets_of_type(&map.crush, level.name()).filter(has_host).take(3).count()
}

/// Whether `protection set --erasure` has placed the S3 data. Only that command can move the data again.
pub(super) fn has_erasure(map: &ClusterMap) -> bool {
    map.pools.values().any(|pool| Stage::of(pool).is_some_and(Stage::is_target))
}

/// Lets the planner set a goal for the draft's hierarchy. Returns its lines about the pools.
pub(super) fn set(view: &View<'_>, draft: &mut Draft, stated: Option<Goal>) -> Result<Vec<String>> {
    let map = preview(draft.map())?;
    let step = planner::plan(&View { map: &map, ..*view }, draft, Request::Goal { stated, is_erasure: false })?;
    Ok(step.lines.into_iter().filter(|line| line.starts_with("failure domain")).collect())
}

pub(super) fn plan(view: &View<'_>, draft: &mut Draft, name: Option<&str>, report: &mut Report) -> Result<()> {
    let Some(name) = name else { return Ok(()) };
    if draft.planned_keys().contains_key(PROTECTION_KEY) {
        return Err(Error::retry("the protection is being changed; repeat the command"));
    }
    let (stated, before) = (parse_goal(draft.map(), name)?, Record::of(view.state)?);
    let is_same = stated == before.stated.then_some(before.goal);
    let upper = if let Some(Goal::Above(level)) = stated { Some(level) } else { None };
    if has_erasure(draft.map()) {
        let remedy = format!("run `ika protection set {name}`, with --erasure to keep a code");
        report.refused.extend((!is_same).then(|| format!("a new goal would convert the S3 data; {remedy}")));
        return Ok(());
    }
    report.changes.extend((!is_same).then(|| format!("set the goal {name}")));
    match upper {
        None if is_same => {}
        Some(level) if !has_final_layout(draft.map(), level) => {
            if !is_same {
                Record { goal: level.into(), stated: true, reached: false, awaits_move: true }.store(draft);
            }
        }
        _ => {
            let checkpoint = draft.checkpoint();
            let lines = set(view, draft, stated)?;
            if is_same && lines.is_empty() {
                draft.roll_back(checkpoint);
            }
            report.changes.extend(lines);
        }
    }
    if let Some(level) = upper
        && Record::planned(view.state, draft)?.awaits_move
    {
        let map = preview(draft.map())?;
        let cause = planner::obstacle_to_layout(&View { map: &map, ..*view }, level)
            .filter(|_| has_final_layout(&map, level))
            .unwrap_or_else(|| format!("some {level}s have no OSDs yet"));
        report.waiting.push(format!("the move of the pools to separate {level}s: {cause}"));
    }
    Ok(())
}
