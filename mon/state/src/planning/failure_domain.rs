//! What keeps the copies of an object apart, in pools that leave it to the monitors (decision 0127).
//!
//! Owns: an operator's wish about it, the two rules that it stands for, the proposal as a pure function of the map and
//! figures. Does not know: when the planner carries it out, or pools with a rule that somebody chose.
//!
//! On one host copies can only be on different OSDs. When hosts come, they can be on different hosts, and should.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crush::{Mode, Step};
use map::{Change, ClusterMap, OsdState, Pool, PoolOptions};
use types::{Error, OsdId, PoolId, Release, Result, StoreUsage};
use wire::PgStateFlags;

use super::{choose_tries::is_tries, protection::Record, topology::hardware, usage, view::View};
use crate::model::{
    draft::Draft,
    hierarchy::{self, from_crush},
};

/// The pool's option with the operator's wish.
pub(crate) const OPTION: &str = "failure_domain";

/// What keeps copies apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Domain {
    /// Each copy is on another OSD.
    Osd,
    /// Each copy is on another host.
    Host,
}

impl Domain {
    pub fn name(self) -> &'static str {
        match self {
            Self::Osd => "osd",
            Self::Host => "host",
        }
    }

    /// The rule that it stands for. That of hosts is the first one of every cluster, by Ceph's name.
    pub fn rule_name(self) -> &'static str {
        match self {
            Self::Osd => "replicated_osd",
            Self::Host => "replicated_rule",
        }
    }
}

/// What an operator wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wish {
    /// What the monitors find right.
    Auto,
    /// This one, whatever comes.
    Always(Domain),
}

impl Wish {
    /// The wish in a pool's options; none where somebody chose a rule.
    pub fn of(options: &PoolOptions) -> Option<Self> {
        options.get(OPTION).and_then(|text| Self::parse(text).ok())
    }

    /// The wish as operators write it.
    pub fn parse(text: &str) -> Result<Self> {
        match text {
            "auto" => Ok(Self::Auto),
            "osd" => Ok(Self::Always(Domain::Osd)),
            "host" => Ok(Self::Always(Domain::Host)),
            _ => Err(Error::invalid(format!("invalid {OPTION} `{text}`: expected auto, osd or host"))),
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Always(domain) => domain.name(),
        }
    }
}

/// What the pool's rule keeps copies apart by: the type that it chooses different ones of.
pub(crate) fn of_rule<'m>(map: &'m ClusterMap, pool: &Pool) -> Option<&'m str> {
    let rule = map.crush.rule(pool.crush_rule)?;
    let (_, type_id) = rule.steps.iter().find_map(Step::choice)?;
    map.crush.type_name(type_id)
}

pub(super) fn hosts(map: &ClusterMap) -> Vec<Vec<OsdId>> {
    domains(map, "host")
}

/// For each bucket of a type below the root of all pools, its OSDs that get data. Buckets without any do not count.
pub(crate) fn domains(map: &ClusterMap, kind: &str) -> Vec<Vec<OsdId>> {
    let wanted = map.crush.type_by_name(kind);
    let mut pending: Vec<i32> = map.crush.item_by_name(hierarchy::ROOT).into_iter().collect();
    let mut found = Vec::new();
    while let Some(bucket) = pending.pop() {
        if map.crush.item_type(bucket) != wanted {
            pending.extend(map.crush.bucket(bucket).into_iter().flat_map(|bucket| bucket.items()));
            continue;
        }
        let is_in = |osd: &OsdId| map.osds.get(osd).is_some_and(OsdState::is_in);
        found.push(hierarchy::osds_below(&map.crush, bucket).into_iter().filter(is_in).collect());
    }
    found.retain(|osds: &Vec<OsdId>| !osds.is_empty());
    found
}

/// Whether all OSDs that receive data are on one host.
pub(crate) fn is_single_host(map: &ClusterMap) -> bool {
    hosts(map).len() == 1
}

/// What a new pool begins with: hosts, unless there are too few for its copies and more OSDs than hosts.
pub(crate) fn of_new_pool(map: &ClusterMap, size: u32) -> Domain {
    let hosts = hosts(map);
    let osds: usize = hosts.iter().map(Vec::len).sum();
    let is_short = !hosts.is_empty() && hosts.len() < size as usize;
    if is_short && osds > hosts.len() { Domain::Osd } else { Domain::Host }
}

/// The number of the rule, which is made if it is not there.
pub(crate) fn provide_rule(draft: &mut Draft, domain: Domain) -> Result<u32> {
    let name = domain.rule_name();
    if let Some(rule) = draft.map().crush.rule_by_name(name) {
        return Ok(rule);
    }
    let mut changed = crush::CrushMap::clone(&draft.map().crush);
    let rule =
        changed.create_simple_rule(name, hierarchy::ROOT, domain.name(), Mode::FirstN, None).map_err(from_crush)?;
    draft.change(Change::Crush(Arc::new(changed)))?;
    Ok(rule)
}

/// The rule of this name, which `create` adds if it is missing. Refuses an operator's rule that has other steps.
pub(crate) fn provide_named_rule(
    draft: &mut Draft,
    name: &str,
    create: impl Fn(&mut crush::CrushMap, &str) -> Result<u32>,
) -> Result<u32> {
    let mut changed = crush::CrushMap::clone(&draft.map().crush);
    let Some(existing) = changed.rule_by_name(name) else {
        let rule = create(&mut changed, name)?;
        return draft.change(Change::Crush(Arc::new(changed))).map(|()| rule);
    };
    let expected = create(&mut changed, &format!("{name}.expected"))?;
    let steps = |id: u32| changed.rule(id).into_iter().flat_map(|rule| &rule.steps).filter(|step| !is_tries(step));
    if steps(existing).eq(steps(expected)) {
        return Ok(existing);
    }
    Err(Error::exists(format!(
        "CRUSH rule `{name}` has other steps than ika needs; rename it with `osd crush rule rename`"
    )))
}

/// Whether hosts of these sizes can hold so many copies of the data, each host one copy at most.
pub(super) fn can_hold(capacities: &[u64], copies: u32, data: u64) -> bool {
    let held: u128 = capacities.iter().map(|capacity| u128::from(*capacity.min(&data))).sum();
    capacities.len() >= copies as usize && held >= u128::from(data) * u128::from(copies)
}

/// Pools whose copies are on different OSDs, and that leave it to the monitors whether they stay there.
pub(super) fn waiting(map: &ClusterMap) -> Vec<&Pool> {
    let Some(rule) = map.crush.rule_by_name(Domain::Osd.rule_name()) else { return Vec::new() };
    let waits = |pool: &&Pool| pool.crush_rule == rule && Wish::of(&pool.options) == Some(Wish::Auto);
    map.pools.values().map(Arc::as_ref).filter(waits).collect()
}

/// The usable bytes of each of these failure domains that has some.
pub(super) fn capacities(map: &ClusterMap, domains: &[Vec<OsdId>], usages: &BTreeMap<OsdId, StoreUsage>) -> Vec<u64> {
    // Up to where health warns. An OSD of unknown size holds nothing for sure.
    let usable = |osd: &OsdId| {
        let total = usages.get(osd).map_or(0, |usage| usage.total_bytes);
        total / 1000 * u64::from(map.full_ratios.nearfull_permille)
    };
    let is_up = |osd: &&OsdId| map.osds.get(osd).is_some_and(|state| state.up);
    domains.iter().map(|osds| osds.iter().filter(is_up).map(usable).sum::<u64>()).filter(|bytes| *bytes > 0).collect()
}

/// The waiting pools whose copies could be on different hosts.
pub(crate) fn propose(
    map: &ClusterMap,
    stored: &BTreeMap<PoolId, (u64, u64)>,
    usages: &BTreeMap<OsdId, StoreUsage>,
) -> BTreeSet<PoolId> {
    let capacities = capacities(map, &hosts(map), usages);
    // As if all pools were to be spread like this one: those that are not take their part of the hosts, too.
    let data = stored.values().map(|(_, bytes)| *bytes).sum();
    waiting(map).into_iter().filter(|pool| can_hold(&capacities, pool.size, data)).map(|pool| pool.id).collect()
}

/// The proposals of this moment; none while figures are old or copies are missing: those come first.
pub(crate) fn proposals(view: &View<'_>) -> BTreeSet<PoolId> {
    // Asked at every tick; in most clusters that is all.
    if wanting_hosts(view).is_empty() || !is_whole(view) {
        return BTreeSet::new();
    }
    propose(view.map.map(), &usage::pool_sums(view), &usage::usages(view))
}

/// Whether current statistics show all PGs active, and no replica missing.
pub(crate) fn is_whole(view: &View<'_>) -> bool {
    view.fresh_digest().is_some_and(|digest| {
        digest.degraded_copies == 0 && digest.pg_states.iter().all(|(state, _)| state.contains(PgStateFlags::ACTIVE))
    })
}

/// The waiting pools, unless the operator has set a goal that does not include hosts.
fn wanting_hosts<'v>(view: &View<'v>) -> Vec<&'v Pool> {
    let mut pools = waiting(view.map.map());
    if !pools.is_empty() && Record::of(view.state).is_ok_and(|record| record.declines_hosts()) {
        pools.clear();
    }
    pools
}

/// The waiting pools that have enough hosts, but too little space on some of them.
pub(crate) fn lacking_space<'v>(view: &View<'v>) -> Vec<&'v Pool> {
    let mut pools = wanting_hosts(view);
    if !pools.is_empty() {
        let hosts = hosts(view.map.map()).len();
        let fitting = propose(view.map.map(), &usage::pool_sums(view), &usage::usages(view));
        pools.retain(|pool| hosts >= pool.size as usize && !fitting.contains(&pool.id));
    }
    pools
}

/// Whether `protection set host` is available and would replace no goal that the operator has set.
pub(crate) fn may_advise_host_goal(view: &View<'_>) -> bool {
    view.map.daemons_support(Release::FIFTH) && Record::of(view.state).is_ok_and(|record| !record.stated)
}

/// What keeps a pool with the failure domain `osd` from using hosts, with the remedy.
pub(crate) fn obstacle(view: &View<'_>, pool: &Pool) -> String {
    let hosts = hosts(view.map.map()).len();
    if Wish::of(&pool.options) != Some(Wish::Auto) {
        "its failure domain is `osd`, and ika does not change a rule that the operator chose".to_owned()
    } else if hosts == 2 && pool.size == 3 && hardware(view).is_ok_and(|it| it.has_two_hosts_and_tie_breaker) {
        "with the goal `host`, it gets one replica on each host once no replica is missing, unless a host is too small \
         for the data or you have set osd_pool_default_size"
            .to_owned()
    } else if hosts == 2 && pool.size == 3 {
        "its 3 replicas need 3 hosts with OSDs, and there are 2; for two replicas on two hosts, add a small third \
         machine with `ika join --tie-breaker`"
            .to_owned()
    } else if hosts < pool.size as usize {
        format!("its {0} replicas need {0} hosts with OSDs, and there are {hosts}", pool.size)
    } else if lacking_space(view).iter().any(|other| other.id == pool.id) {
        "some hosts are down or too small for their share of the data; add disks to the smaller hosts".to_owned()
    } else if may_advise_host_goal(view) {
        "`ika protection set host` moves its data now".to_owned()
    } else {
        format!("`ika osd pool set {} {OPTION} host` moves its data now", pool.name)
    }
}

/// Whether a pool has the replica count and the rule that ika gives to new pools, and so follows the protection goal.
pub(crate) fn is_managed(view: &View<'_>, pool: &Pool) -> bool {
    let has_default_rule = || view.map.crush.rule_name(pool.crush_rule) == Some(Domain::Host.rule_name());
    pool.erasure().is_none()
        && pool.size >= view.settings.pool_default_size()
        && Wish::of(&pool.options).map_or_else(has_default_rule, |wish| wish == Wish::Auto)
}

#[cfg(test)]
mod tests;
