//! `protection`: what the cluster survives, and the goal.

use std::{collections::BTreeMap, sync::Arc};

use map::{ClusterMap, Pool, PublishedMap};
use protection::{
    Copies, Goal, Growth, Level, Stage, Summary, Survival, Tally, Topology, Verdict, assess, describe, describe_briefly,
};
use serde::Serialize;
use types::{Error, PoolId, Release, Result};

use super::{
    Arguments, CommandAnswer, Draft, View, answer_status, answer_value, output::short_list, reply, table::DRY_RUN,
};
use crate::{
    health::goal::{Shortfalls, shortfalls},
    model::draft::preview,
    planning::{
        movement,
        planner::{self, Request},
        protection::{Record, conclude},
        topology::{Hardware, hardware, survey},
        usage,
    },
};

pub(super) const GOALS: &[&str] =
    &["auto", "none", "disk", "host", "chassis", "rack", "row", "pdu", "pod", "room", "datacenter", "zone", "region"];
/// The most hosts and daemons that the line `down` names.
const DOWN_NAMED_MAX: usize = 5;

#[derive(Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    summary: Summary,
    /// Whether the operator has set the goal.
    goal_stated: bool,
    /// Why the goal is not met.
    missing: Vec<String>,
    /// With only two failure domains of the goal's level: the replicas that a write has while one domain is down.
    #[serde(skip_serializing_if = "Option::is_none")]
    replicas_during_outage: Option<u32>,
    /// Whether nothing is missing but a higher goal.
    #[serde(skip)]
    is_reached: bool,
    #[serde(skip)]
    down: &'a [String],
    pools: BTreeMap<&'a str, PoolReport<'a>>,
}

#[derive(Serialize)]
struct PoolReport<'a> {
    /// Whether the goal applies to the pool.
    covered: bool,
    /// Whether the S3 data has left the pool. It counts until it is empty, because late uploads may have reached it.
    #[serde(skip)]
    is_retired: bool,
    /// `None` while the PGs have not reported on their present placement.
    levels: Option<&'a Survival>,
}

/// Whether the S3 data has left a pool, and current statistics show that nothing remains in it.
fn is_emptied(view: &View<'_>, id: PoolId) -> bool {
    view.map.pools.get(&id).is_some_and(|pool| {
        Stage::of(pool) == Some(Stage::Retired)
            && view.memory.assessor.has_all_copies(view, pool)
            && usage::pool_sums(view).get(&id).is_none_or(|sums| *sums == (0, 0))
    })
}

fn summarize(view: &View<'_>, record: &Record, hardware: &Hardware, shortfalls: &Shortfalls) -> Summary {
    let topology = &hardware.topology;
    let assessed = view.memory.assessor.pools(view, topology);
    let in_use = assessed.map(|pools| pools.iter().filter(|(id, _)| !is_emptied(view, **id)).map(|(_, pool)| pool));
    let levels = assess(in_use.map(Iterator::collect), topology);
    let goal_met = shortfalls.lines.is_empty();
    Summary { survives: describe_briefly(&levels, topology), levels, goal: record.goal, goal_met }
}

/// The key `protection` of `status`.
pub(crate) fn summary(view: &View<'_>) -> Result<Summary> {
    let (record, hardware) = (Record::of(view.state)?, hardware(view)?);
    Ok(summarize(view, &record, &hardware, &shortfalls(view, &record, &hardware)))
}

fn words(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::MayLoseData => "may lose data",
        Verdict::Unknown => "unknown",
        Verdict::LosesNothing => "loses nothing, but service stops",
        Verdict::KeepsServing => "keeps serving",
    }
}

impl Report<'_> {
    fn text(&self) -> String {
        let Summary { survives, levels, goal, goal_met } = &self.summary;
        let origin = if self.goal_stated { "set by the operator" } else { "automatic" };
        let is_unknown =
            goal.level().and_then(|level| levels.get(&level)).is_some_and(|at| at.verdict == Verdict::Unknown);
        let mut above = levels.iter().filter(|(level, _)| **level > Level::Host && Some(**level) > goal.level());
        let state = match (goal_met, above.find(|(_, finding)| finding.verdict == Verdict::MayLoseData)) {
            (true, _) if is_unknown => "being assessed".to_owned(),
            (true, Some((level, _))) => format!("met, but it does not cover the loss of a {level}"),
            (true, None) => "met".to_owned(),
            (false, _) if self.is_reached => "TOO LOW".to_owned(),
            (false, _) => "NOT MET".to_owned(),
        };
        let mut lines = vec![format!("survives: {survives}"), format!("goal:     {goal} ({origin}), {state}")];
        lines.extend(self.replicas_during_outage.map(|replicas| {
            format!("outage:   while one {goal} is down, new writes have {replicas} replica(s), all in the other")
        }));
        lines.extend(short_list(self.down, DOWN_NAMED_MAX).map(|down| format!("down:     {down}")));
        lines.extend(self.missing.iter().map(|line| format!("missing:  {line}")));
        lines.push(String::new());
        for (level, finding) in levels {
            let lost = finding.describe_domain(*level).map(|domain| format!("without {domain}, ")).unwrap_or_default();
            let cause = if finding.cause.is_empty() { String::new() } else { format!(" ({lost}{})", finding.cause) };
            lines.push(format!("loss of 1 {level}: {}{cause}", words(finding.verdict)));
        }
        for (name, pool) in &self.pools {
            let Some(levels) = pool.levels else { continue };
            let verdicts = levels.iter().map(|(level, finding)| format!("{level}: {}", words(finding.verdict)));
            let remark = if pool.is_retired {
                " (the S3 data has left it; ika removes it once it has been empty for five minutes)"
            } else if pool.covered {
                ""
            } else {
                " (has its own settings; the automatic goal does not apply)"
            };
            lines.push(format!("pool '{name}'{remark}: {}", verdicts.collect::<Vec<_>>().join("; ")));
        }
        lines.join("\n")
    }
}

fn replicas_during_outage(view: &View<'_>, record: &Record) -> Result<Option<u32>> {
    let (map, size) = (view.map.map(), view.settings.pool_default_size());
    let has_two_domains = |pool: &&Arc<Pool>| pool.size == 4 && planner::has_layout(map, pool);
    let stretched = map.pools.values().find(has_two_domains).map(|pool| pool.size / 2);
    Ok(stretched.or((size == 2 && planner::two_hosts::is_wanted(view, record)?).then_some(1)))
}

pub(super) fn show(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let record = Record::of(view.state)?;
    let hardware = hardware(view)?;
    let topology = &hardware.topology;
    let assessed = view.memory.assessor.pools(view, topology);
    let pools = view.map.pools.values().map(|pool| {
        let levels = assessed.and_then(|pools| pools.get(&pool.id)).map(|survival| &survival.levels);
        let is_retired = Stage::of(pool) == Some(Stage::Retired);
        (pool.name.as_str(), PoolReport { covered: record.covers(view, pool), is_retired, levels })
    });
    let shortfalls = shortfalls(view, &record, &hardware);
    let report = Report {
        summary: summarize(view, &record, &hardware, &shortfalls),
        goal_stated: record.stated,
        missing: shortfalls.lines,
        replicas_during_outage: replicas_during_outage(view, &record)?,
        is_reached: shortfalls.is_reached,
        down: &hardware.down,
        pools: pools.collect(),
    };
    reply(report.text(), &report)
}

pub(crate) fn topology(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    // An upgrade decides by this reply, so it is never that of an earlier survey.
    answer_value(&survey(view)?.topology)
}

/// What the cluster will survive once all PGs are where a map puts them, and the S3 data has moved. The second
/// result counts every pool that blocks writes, as `ok-to-stop` does.
pub(super) fn outlook(map: &PublishedMap, topology: &Topology) -> [Survival; 2] {
    let mut placer = map.placer();
    let (mut for_clients, mut strict) = (Vec::new(), Vec::new());
    let levels = topology.levels();
    for pool in map.pools.values().filter(|pool| Stage::of(pool).is_none_or(Stage::is_target)) {
        let mut tally = Tally::default();
        for planned in pool.pgs().map(|pg| Copies::complete(pool, placer.place(pg).up_osds())) {
            tally.add(&planned, &planned, topology, &levels);
        }
        for_clients.push(conclude(map, pool, &tally, &levels));
        strict.push(tally.finish(pool, &levels));
    }
    [for_clients, strict].map(|pools| assess(Some(pools.iter().collect()), topology))
}

fn describe_maintenance(survival: &Survival) -> String {
    let serving = survival.iter().take_while(|(_, finding)| finding.verdict == Verdict::KeepsServing);
    match serving.last() {
        Some((level, _)) => format!("maintenance: one {level} at a time can stop while clients continue"),
        None => "maintenance: stopping a disk or a host can interrupt clients".to_owned(),
    }
}

/// `None` for the automatic goal.
pub(super) fn parse_goal(map: &ClusterMap, name: &str) -> Result<Option<Goal>> {
    let level = match name {
        "auto" => return Ok(None),
        "none" => return Ok(Some(Goal::None)),
        _ => Level::by_name(name)
            .ok_or_else(|| Error::invalid(format!("invalid goal `{name}`: expected one of {}", GOALS.join(", "))))?,
    };
    if !map.daemons_support(level.release()) {
        return Err(Error::invalid(format!(
            "the goal `{level}` needs require_osd_release {}; finish the upgrade first",
            level.release()
        )));
    }
    Ok(Some(level.into()))
}

pub(super) fn set(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    if !draft.map().daemons_support(Release::FIFTH) {
        return Err(Error::invalid(
            "a protection goal needs require_osd_release 5; upgrade all daemons and run `ika osd require-osd-release`",
        ));
    }
    let hardware = hardware(view)?;
    let stated = parse_goal(draft.map(), arguments.text("goal"))?;
    let request = Request::Goal { stated, is_erasure: arguments.is_confirmed("erasure") };
    let mut lines = planner::plan(view, draft, request)?.lines;
    // Mapping all PGs takes as long as a dry run, which refuses larger clusters.
    if view.pg_count() <= movement::GROUPS_MAX {
        let topology = hardware.expected.as_ref().unwrap_or(&hardware.topology);
        let [survival, strict] = outlook(&*preview(draft.map())?, topology);
        let daemons = if hardware.expected.is_some() { " and with the new hosts' daemons running" } else { "" };
        let when = if Record::planned(view.state, draft)?.awaits_move {
            "without that move"
        } else {
            "with all data in place"
        };
        lines.push(format!("{when}{daemons}, {}", describe(&survival, topology)));
        lines.push(describe_maintenance(&strict));
    }
    if !arguments.is_confirmed(DRY_RUN.name) && stated.unwrap_or(hardware.allowed) > Goal::None {
        lines.push("`ika protection` shows what is still missing".to_owned());
    }
    Ok(answer_status(lines.join("\n")))
}

pub(super) fn grow(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let size = arguments.small_integer_if("size").ok_or_else(|| Error::internal("`size` is declared as required"))?;
    let growth = planner::plan(view, draft, Request::Grow { size: size - 1 })?.growth.unwrap_or(Growth::Waiting);
    let status = match &growth {
        Growth::Raised(_) => format!("raised the default size and its pools to {size} replicas"),
        Growth::Overridden => format!("nothing changed: osd_pool_default_size is not {}", size - 1),
        Growth::LacksOsds => format!("nothing changed: there are too few OSDs for {size} replicas"),
        Growth::Blocked(obstacle) => format!("nothing changed: {obstacle}"),
        _ => return Err(Error::exists("no current statistics show that the replicas are complete; try again later")),
    };
    reply(status, &growth)
}

pub(super) fn shrink(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let size = arguments.small_integer_if("size").ok_or_else(|| Error::internal("`size` is declared as required"))?;
    Ok(answer_status(match planner::plan(view, draft, Request::Shrink { size })?.reduction {
        Some(reduction) => format!("lowered {} managed pool(s) to {size} replica(s)", reduction.pools.len()),
        None => format!("the managed pools have {} replica(s) already", view.settings.pool_default_size()),
    }))
}

pub(super) fn drain(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let checkpoint = draft.checkpoint();
    let reduction = planner::plan(view, draft, Request::Drain(arguments.osds("ids")))?.reduction;
    let status = match &reduction {
        Some(reduction) if arguments.is_confirmed("preview") => {
            draft.roll_back(checkpoint);
            format!("the managed pools would get {} replica(s)", reduction.size)
        }
        Some(reduction) => format!("the OSDs are out, and the managed pools have {} replica(s)", reduction.size),
        None => "nothing changed: the managed pools keep their size".to_owned(),
    };
    reply(status, &reduction)
}
