//! `cluster apply`: makes the cluster match a description, through the planner and the single commands (decision 0814).
//!
//! Owns: the order of the steps, and the report. Does not know: TOML, or how a host sets itself up.
//!
//! Invariants
//! 1. All changes and their pins are one entry. A description with a refusal changes nothing.
//! 2. A description that the cluster matches leaves the map and the records as they are.
//! 3. No host that has joined, no pool and no bucket above a host is removed.
//! 4. A dry run takes the same steps as the real one.

mod awaited;
mod effect;
mod export;
mod goal;
mod hosts;
mod pools;

use records::{MANAGED_CLUSTER, cluster_file::Description};
use serde::Serialize;
use types::{Error, Release, Result};

use self::{awaited::Awaited, effect::Effect};
use super::{
    Arguments, CommandAnswer, Draft, View,
    output::short_list,
    reply,
    table::{CONFIRM, DRY_RUN},
};
use crate::{
    model::{availability, draft::preview},
    planning::{choose_tries, movement::GROUPS_MAX, pins},
};

pub(crate) use self::awaited::plan_awaited;
pub(super) use self::export::export;

/// Hosts of a cluster file.
///
/// The limits of such a file bound the time for which the leader plans nothing else.
const HOSTS_MAX: usize = 2000;
const LOCATIONS_MAX: usize = 1000;
/// Pools of a cluster file.
const POOLS_MAX: usize = 100;
/// The bytes in each list of a report, which is stored as the command's reply.
const LIST_BYTES_MAX: usize = 4096;
/// The names in one line of a report.
const NAMED_MAX: usize = 12;

#[derive(Default, Serialize)]
struct Report {
    dry_run: bool,
    /// The differences that the command removes.
    changes: Vec<String>,
    /// The differences that remain until a host has joined, or the operator has acted.
    waiting: Vec<String>,
    /// What the description omits, and the command does not destroy.
    kept: Vec<String>,
    /// Why the description cannot be applied.
    refused: Vec<String>,
    /// `None` without changes, and in a cluster with too many PGs to map.
    effect: Option<Effect>,
    #[serde(skip)]
    is_confirmed: bool,
    /// Whether listed hosts have yet to join. The effect omits them, because their disks are unknown.
    #[serde(skip)]
    awaits_hosts: bool,
}

impl Report {
    /// Refuses a change unless the operator has confirmed it.
    fn warn(&mut self, risk: &str) {
        if !self.is_confirmed {
            self.refused.push(format!("{risk}; --yes-i-really-mean-it accepts that"));
        }
    }

    fn shorten(&mut self) {
        for list in [&mut self.changes, &mut self.waiting, &mut self.kept, &mut self.refused] {
            let mut bytes = 0;
            let is_within = |line: &&String| {
                bytes += line.len();
                bytes <= LIST_BYTES_MAX
            };
            let omitted = list.len() - list.iter().take_while(is_within).count();
            list.truncate(list.len() - omitted);
            list.extend((omitted > 0).then(|| format!("and {omitted} more")));
        }
    }

    fn text(&self) -> String {
        let lists = [("change", &self.changes), ("waiting", &self.waiting), ("kept", &self.kept)];
        let mut rows: Vec<(&str, String)> =
            lists.into_iter().flat_map(|(label, list)| list.iter().map(move |line| (label, line.clone()))).collect();
        rows.extend(self.effect.iter().flat_map(|effect| effect.rows(self.awaits_hosts)));
        rows.extend(self.refused.iter().map(|line| ("REFUSED", line.clone())));
        let mut text = match (self.changes.is_empty() && self.refused.is_empty(), self.dry_run) {
            (true, _) => "nothing to change",
            (false, true) => "dry run, nothing was changed",
            (false, false) => "applied the cluster file",
        }
        .to_owned();
        text.extend(rows.into_iter().map(|(label, line)| format!("\n{:10}{line}", format!("{label}:"))));
        text
    }
}

fn names<T: ToString>(all: impl IntoIterator<Item = T>) -> Option<String> {
    short_list(&all.into_iter().map(|name| name.to_string()).collect::<Vec<_>>(), NAMED_MAX)
}

fn is_managed_cluster(view: &View<'_>) -> bool {
    view.state.keys().contains_key(MANAGED_CLUSTER.pattern)
}

fn decode_description(input: &[u8]) -> Result<Description> {
    let description: Description = serde_json::from_slice(input).map_err(|error| {
        Error::invalid(format!("invalid input: expected the JSON of `cluster export --format json`: {error}"))
    })?;
    let Description { hosts, locations, pools, .. } = &description;
    for (what, count, most) in [
        ("hosts", hosts.len(), HOSTS_MAX),
        ("locations", locations.len(), LOCATIONS_MAX),
        ("pools", pools.len(), POOLS_MAX),
    ] {
        if count > most {
            return Err(Error::invalid(format!("the cluster file has {count} {what}; the limit is {most}")));
        }
    }
    Ok(description)
}

pub(super) fn apply(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    if !draft.map().daemons_support(Release::SEVENTH) {
        return Err(Error::invalid("a cluster file needs `require_osd_release` 7; finish the upgrade first"));
    }
    let wanted = decode_description(&arguments.input)?;
    let (checkpoint, before) = (draft.checkpoint(), draft.map().clone());
    let mut report = Report {
        dry_run: arguments.is_confirmed(DRY_RUN.name),
        is_confirmed: arguments.is_confirmed(CONFIRM.name),
        ..Report::default()
    };

    let moved = hosts::plan(view, draft, &wanted, &mut report)?;
    // The goal is judged without the pins that the moves break.
    pins::plan_broken_upmaps(draft, &before)?;
    goal::plan(view, draft, wanted.goal.as_deref(), &mut report)?;
    let pools = pools::plan(view, draft, &wanted.pools, &mut report)?;
    hosts::check_parents(draft.map(), &moved, &mut report);
    Awaited::store_remainder(view, draft, &wanted, pools, &mut report)?;

    if !draft.changes_since(&checkpoint).is_empty() {
        choose_tries::plan(draft)?;
        let arriving = hosts::arriving(&before, draft.map(), &moved);
        pins::keep_placement(draft, &before, &arriving)?;
        pins::plan_broken_upmaps(draft, &before)?;
        let changes = draft.changes_since(&checkpoint);
        let outages = availability::outages(&before, draft.map(), changes, view.settings.pool_default_size())?;
        if !outages.is_empty() {
            report.warn(&format!("client I/O would block: {}", availability::describe(&outages)));
        }
        if draft.map().pools.values().map(|pool| u64::from(pool.pg_num)).sum::<u64>() > GROUPS_MAX {
            let unknown = "the monitors neither pin PGs nor predict the data movement";
            report.warn(&format!("the cluster has more than {GROUPS_MAX} PGs, so {unknown}"));
        } else {
            let effect = Effect::of(view, &preview(&before)?, &preview(draft.map())?)?;
            effect.risk().into_iter().for_each(|risk| report.warn(&risk));
            report.effect = Some(effect);
        }
    }
    report.awaits_hosts = !hosts::pending(view, draft).is_empty();
    report.shorten();
    if !report.dry_run && !report.refused.is_empty() {
        return Err(Error::invalid(format!("nothing was changed: {}", report.refused.join("; "))));
    }
    reply(report.text(), &report)
}
