//! Places the replicas of managed pools for a goal above the host, such as `rack`: one in each of three domains, or two
//! in each of two (decision 0813).

use std::{collections::BTreeSet, sync::Arc};

use crush::{Mode, RuleType, Step};
use map::{Change, ClusterMap, Pool};
use protection::{FULL_SIZE, Goal, Level};
use types::{OsdId, Release, Result};

use super::is_default_size_reduced;
use crate::{
    model::{
        draft::Draft,
        entry::LogLevel,
        hierarchy::{self, from_crush},
    },
    planning::{
        choose_tries,
        failure_domain::{
            Domain, OPTION, Wish, can_hold, capacities, domains, hosts, is_managed, is_whole, provide_named_rule,
            provide_rule,
        },
        pins, pools,
        protection::Record,
        usage,
        view::View,
    },
};

/// How replicas are spread over the domains of a level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Layout {
    level: Level,
    /// Two replicas in each of two domains, so that either domain alone has `min_size`. Otherwise one in each of three.
    is_stretch: bool,
}

impl Layout {
    /// The layout that the hierarchy allows, or why there is none.
    fn of_hierarchy(map: &ClusterMap, level: Level) -> Result<Self, String> {
        let found = domains(map, level.name());
        let count_osds = |domains: &[Vec<OsdId>]| domains.iter().map(Vec::len).sum::<usize>();
        let has_two_hosts =
            |osds: &Vec<OsdId>| osds.iter().map(|osd| &map.osds[osd].host).collect::<BTreeSet<_>>().len() >= 2;
        if count_osds(&found) < count_osds(&hosts(map)) {
            return Err(format!("some hosts are in no {level}; {}", advise_location(map, level)));
        }
        match found.len() {
            3.. => Ok(Self { level, is_stretch: false }),
            2 if found.iter().all(has_two_hosts) => Ok(Self { level, is_stretch: true }),
            _ => Err(format!("that needs three {level}s with OSDs, or two {level}s with two hosts each")),
        }
    }

    /// The layout that the hardware allows for the present data, or why there is none.
    pub fn choose(view: &View<'_>, level: Level) -> Result<Self, String> {
        let map = view.map.map();
        let layout = Self::of_hierarchy(map, level)?;
        if view.settings.pool_default_size() != FULL_SIZE {
            return Err(match is_default_size_reduced(view) {
                true => "the cluster began with fewer OSDs, and ika has not added the third replica yet".to_owned(),
                false => format!("that needs osd_pool_default_size {FULL_SIZE}"),
            });
        }
        if !view.knows_pool_sizes() {
            return Err("the sizes of the pools are not known yet".to_owned());
        }
        let data: u64 = usage::pool_sums(view).values().map(|(_, bytes)| *bytes).sum();
        let space = capacities(map, &domains(map, level.name()), &usage::usages(view));
        let fits = match layout.is_stretch {
            false => can_hold(&space, FULL_SIZE, data),
            true => can_hold(&space, 2, data.saturating_mul(2)),
        };
        fits.then_some(layout).ok_or_else(|| format!("some {level}s are down or too small for their share of the data"))
    }

    /// What happens once the obstacle that [`Self::choose`] has named is gone. See [`plan_awaited_move`].
    pub fn describe_awaited_move(map: &ClusterMap, level: Level) -> String {
        if Self::of_hierarchy(map, level).is_ok_and(|layout| layout.is_stretch) {
            format!("they do not move to two {level}s by themselves; `ika protection` says when to repeat this command")
        } else {
            format!("they move to three {level}s as soon as they can; for two {level}s, repeat this command then")
        }
    }

    pub fn size(self) -> u32 {
        if self.is_stretch { 4 } else { FULL_SIZE }
    }

    fn rule_name(self) -> String {
        let level = self.level;
        if self.is_stretch { format!("replicated_two_{level}s") } else { format!("replicated_{level}") }
    }

    /// The layout that ika has given a pool, unless the operator has changed the pool since.
    fn of(map: &ClusterMap, pool: &Pool) -> Option<Self> {
        let name = map.crush.rule_name(pool.crush_rule).filter(|_| Wish::of(&pool.options) == Some(Wish::Auto))?;
        let all = Level::ABOVE_HOST.map(|level| [false, true].map(|is_stretch| Self { level, is_stretch }));
        all.into_iter().flatten().find(|layout| pool.size == layout.size() && name == layout.rule_name())
    }

    fn provide_rule(self, draft: &mut Draft) -> Result<u32> {
        let kind = self.level.name();
        provide_named_rule(draft, &self.rule_name(), |crush, name| {
            if !self.is_stretch {
                return crush.create_simple_rule(name, hierarchy::ROOT, kind, Mode::FirstN, None).map_err(from_crush);
            }
            let choices = [
                Step::ChooseFirstN { count: 0, type_id: hierarchy::type_by_name(crush, kind)? },
                Step::ChooseLeafFirstN { count: 2, type_id: hierarchy::type_by_name(crush, "host")? },
            ];
            hierarchy::add_rule(crush, name, (hierarchy::ROOT, None), RuleType::REPLICATED, choices)
        })
    }

    /// Gives the managed pools this layout. Returns the names of those that had another.
    pub fn apply(self, view: &View<'_>, draft: &mut Draft) -> Result<Vec<String>> {
        let is_due = |map: &ClusterMap, pool: &Pool| match Self::of(map, pool) {
            Some(layout) => layout != self,
            None => pool.size == FULL_SIZE && is_managed(view, pool),
        };
        place_all(view, draft, is_due, |draft| self.provide_rule(draft), self.size())
    }
}

/// Why the pools cannot get a layout for a level, if they cannot.
pub(crate) fn obstacle_to_layout(view: &View<'_>, level: Level) -> Option<String> {
    Layout::choose(view, level).err()
}

/// Whether a pool has the size and the rule of a goal above the host.
pub(crate) fn has_layout(map: &ClusterMap, pool: &Pool) -> bool {
    Layout::of(map, pool).is_some()
}

/// Names the command that gives a host a location.
pub(crate) fn advise_location(map: &ClusterMap, level: Level) -> String {
    match map.daemons_support(Release::SEVENTH) {
        true => format!("`ika osd crush move-hosts {level}=NAME HOST` places a host"),
        false => format!("`ika osd crush move HOST {level}=NAME` places a host"),
    }
}

/// Gives a new replicated pool the layout of a goal above the host. Returns whether there is one for it. Two domains
/// need a fourth replica, which a pool with a stated size does not get.
pub(crate) fn place_new_pool(
    view: &View<'_>,
    draft: &mut Draft,
    pool: &mut Pool,
    has_stated_size: bool,
) -> Result<bool> {
    let (record, map) = (Record::planned(view.state, draft)?, draft.map());
    let Goal::Above(level) = record.goal else { return Ok(false) };
    // A domain that is out for now changes nothing, and two domains may be a passing state of three.
    let present = map.pools.values().filter_map(|pool| Layout::of(map, pool)).find(|layout| layout.level == level);
    let possible = || Layout::of_hierarchy(map, level).ok().filter(|layout| !layout.is_stretch || !record.awaits_move);
    let Some(layout) = present.or_else(possible) else { return Ok(false) };
    if pool.size == FULL_SIZE && !has_stated_size {
        (pool.size, pool.min_size) = (layout.size(), pools::min_size_of(layout.size()));
    }
    let fits = match layout.is_stretch {
        true => pool.size == layout.size(),
        false => pool.size == FULL_SIZE || (2..=domains(map, level.name()).len()).contains(&(pool.size as usize)),
    };
    if fits {
        pool.crush_rule = layout.provide_rule(draft)?;
        pool.options.insert(OPTION.to_owned(), Wish::Auto.name().to_owned());
    }
    Ok(fits)
}

/// Makes, once, the move that `protection set` could not make yet. Only that command changes a replica count, because
/// two usable domains may be a passing state of three.
pub(super) fn plan_awaited_move(view: &View<'_>, draft: &mut Draft) -> Result<()> {
    let (record, map) = (Record::of(view.state)?, draft.map());
    let Goal::Above(level) = record.goal else { return Ok(()) };
    let layout = Layout { level, is_stretch: false };
    let is_due = record.awaits_move
        && is_whole(view)
        && Layout::choose(view, level) == Ok(layout)
        && map.pools.values().all(|pool| Layout::of(map, pool).is_none_or(|layout| !layout.is_stretch));
    if is_due {
        for name in layout.apply(view, draft)? {
            draft.log(LogLevel::Info, format!("pool '{name}' now places its replicas in different {level}s"));
        }
        Record { awaits_move: false, reached: false, ..record }.store(draft);
    }
    Ok(())
}

/// Gives the pools that have a layout three replicas on separate hosts again. Returns their names.
pub(super) fn leave(view: &View<'_>, draft: &mut Draft) -> Result<Vec<String>> {
    place_all(view, draft, has_layout, |draft| provide_rule(draft, Domain::Host), FULL_SIZE)
}

/// Gives the pools that are due a rule and a size, and moves only the replicas that the rule forbids.
pub(super) fn place_all(
    view: &View<'_>,
    draft: &mut Draft,
    is_due: impl Fn(&ClusterMap, &Pool) -> bool,
    rule: impl Fn(&mut Draft) -> Result<u32>,
    size: u32,
) -> Result<Vec<String>> {
    let before = draft.map().clone();
    let pools: Vec<&Arc<Pool>> = before.pools.values().filter(|pool| is_due(&before, pool)).collect();
    for pool in &pools {
        let rule = rule(draft)?;
        place(view, draft, pool, rule, size)?;
    }
    if !pools.is_empty() && before.daemons_support(Release::SEVENTH) {
        choose_tries::plan(draft)?;
        pins::keep_placement(draft, &before, &BTreeSet::new())?;
    }
    Ok(pools.iter().map(|pool| pool.name.clone()).collect())
}

fn place(view: &View<'_>, draft: &mut Draft, before: &Pool, crush_rule: u32, size: u32) -> Result<()> {
    let mut next = Pool { crush_rule, ..before.clone() };
    next.options.insert(OPTION.to_owned(), Wish::Auto.name().to_owned());
    if size == next.size {
        draft.change(Change::PoolSet(Arc::new(next)))
    } else {
        pools::resize(view, draft, next, size)
    }
}
