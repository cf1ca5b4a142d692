//! Places the replicas of managed pools for the goal `room`: one in each of three rooms, or two in each of two.

use std::{collections::BTreeSet, sync::Arc};

use crush::{Mode, RuleType, Step};
use map::{Change, ClusterMap, Pool};
use protection::FULL_SIZE;
use types::{OsdId, Result};

use crate::{
    model::{
        draft::Draft,
        entry::LogLevel,
        hierarchy::{self, from_crush},
    },
    planning::{
        failure_domain::{
            Domain, OPTION, Wish, can_hold, capacities, domains, hosts, is_managed, is_whole, provide_named_rule,
            provide_rule,
        },
        pools,
        protection::Record,
        usage,
        view::View,
    },
};

/// How replicas are spread over rooms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// One replica in each of three rooms.
    Separate,
    /// Two replicas in each of two rooms, so that either room alone has `min_size`.
    Stretch,
}

impl Layout {
    /// The layout that the hardware allows, or why there is none.
    pub fn choose(view: &View<'_>) -> Result<Self, String> {
        let map = view.map.map();
        let rooms = domains(map, "room");
        let count_osds = |domains: &[Vec<OsdId>]| domains.iter().map(Vec::len).sum::<usize>();
        let has_two_hosts =
            |osds: &Vec<OsdId>| osds.iter().map(|osd| &map.osds[osd].host).collect::<BTreeSet<_>>().len() >= 2;
        if count_osds(&rooms) < count_osds(&hosts(map)) {
            return Err("some hosts are in no room; `ika osd crush move HOST room=NAME` places a host".to_owned());
        }
        let layout = match rooms.len() {
            3.. => Self::Separate,
            2 if rooms.iter().all(has_two_hosts) => Self::Stretch,
            _ => return Err("that needs three rooms with OSDs, or two rooms with two hosts each".to_owned()),
        };
        if view.settings.pool_default_size() != FULL_SIZE {
            return Err(format!(
                "that needs osd_pool_default_size {FULL_SIZE}, which a cluster that began with fewer OSDs gets once \
                 the new replicas are complete"
            ));
        }
        if !view.knows_pool_sizes() {
            return Err("the sizes of the pools are not known yet".to_owned());
        }
        let data: u64 = usage::pool_sums(view).values().map(|(_, bytes)| *bytes).sum();
        let space = capacities(map, &rooms, &usage::usages(view));
        let fits = match layout {
            Self::Separate => can_hold(&space, FULL_SIZE, data),
            Self::Stretch => can_hold(&space, 2, data.saturating_mul(2)),
        };
        if fits { Ok(layout) } else { Err("some rooms are down or too small for their share of the data".to_owned()) }
    }

    pub fn size(self) -> u32 {
        match self {
            Self::Separate => FULL_SIZE,
            Self::Stretch => 4,
        }
    }

    fn rule_name(self) -> &'static str {
        match self {
            Self::Separate => "replicated_room",
            Self::Stretch => "replicated_two_rooms",
        }
    }

    /// The layout that ika has given a pool, unless the operator has changed the pool since.
    fn of(map: &ClusterMap, pool: &Pool) -> Option<Self> {
        let has = |layout: &Self| {
            map.crush.rule_name(pool.crush_rule) == Some(layout.rule_name()) && pool.size == layout.size()
        };
        [Self::Separate, Self::Stretch].into_iter().find(has).filter(|_| Wish::of(&pool.options) == Some(Wish::Auto))
    }

    fn provide_rule(self, draft: &mut Draft) -> Result<u32> {
        provide_named_rule(draft, self.rule_name(), |crush, name| match self {
            Self::Separate => {
                crush.create_simple_rule(name, hierarchy::ROOT, "room", Mode::FirstN, None).map_err(from_crush)
            }
            Self::Stretch => {
                let choices = [
                    Step::ChooseFirstN { count: 0, type_id: hierarchy::type_by_name(crush, "room")? },
                    Step::ChooseLeafFirstN { count: 2, type_id: hierarchy::type_by_name(crush, "host")? },
                ];
                hierarchy::add_rule(crush, name, (hierarchy::ROOT, None), RuleType::REPLICATED, choices)
            }
        })
    }

    /// Gives the managed pools this layout. Returns the names of those that had another.
    pub fn apply(self, view: &View<'_>, draft: &mut Draft) -> Result<Vec<String>> {
        let map = draft.map();
        let is_due = |pool: &&Arc<Pool>| match Self::of(map, pool) {
            Some(layout) => layout != self,
            None => pool.size == FULL_SIZE && is_managed(view, pool),
        };
        let pools: Vec<Arc<Pool>> = map.pools.values().filter(is_due).cloned().collect();
        for pool in &pools {
            let rule = self.provide_rule(draft)?;
            place(view, draft, pool, rule, self.size())?;
        }
        Ok(pools.iter().map(|pool| pool.name.clone()).collect())
    }
}

/// Makes, once, the move that `protection set room` could not make yet. Only that command changes a replica count,
/// because two usable rooms may be a passing state of three.
pub(super) fn plan_awaited_move(view: &View<'_>, draft: &mut Draft) -> Result<()> {
    let record = Record::of(view.state)?;
    let map = draft.map();
    let is_due = record.awaits_rooms
        && is_whole(view)
        && Layout::choose(view) == Ok(Layout::Separate)
        && map.pools.values().all(|pool| Layout::of(map, pool) != Some(Layout::Stretch));
    if is_due {
        for name in Layout::Separate.apply(view, draft)? {
            draft.log(LogLevel::Info, format!("pool '{name}' now places its replicas in different rooms"));
        }
        Record { awaits_rooms: false, reached: false, ..record }.store(draft);
    }
    Ok(())
}

/// Gives the pools that are spread over rooms three replicas on separate hosts again. Returns their names.
pub(super) fn leave(view: &View<'_>, draft: &mut Draft) -> Result<Vec<String>> {
    let map = draft.map();
    let pools: Vec<Arc<Pool>> = map.pools.values().filter(|pool| Layout::of(map, pool).is_some()).cloned().collect();
    for pool in &pools {
        let rule = provide_rule(draft, Domain::Host)?;
        place(view, draft, pool, rule, FULL_SIZE)?;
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
