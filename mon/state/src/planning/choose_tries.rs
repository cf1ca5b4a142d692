//! Gives the pools' CRUSH rules enough tries for uneven weights (decision 0127).
//!
//! CRUSH draws failure domains by weight until it has enough distinct ones, and gives up after 51 tries by default. If
//! every PG needs a domain that is light, some PGs then lack a replica for good.
//!
//! By calculation, the highest number of tries suffices for a host with a hundredth of the others' size.
//!
//! Invariants
//! 1. The tries of a rule only rise. That changes no PG whose OSDs CRUSH had all found.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use crush::{Rule, Step};
use map::{ClusterMap, OsdState};
use types::{Release, Result};

use crate::model::{
    draft::Draft,
    entry::LogLevel,
    hierarchy::{edit, from_crush, osd_of},
};

/// The rules whose tries rise below gate 7. From that gate on, every rule that chooses one type is covered.
const RULES: [&str; 6] =
    ["replicated_osd", "replicated_rule", "replicated_room", "erasure_osd", "erasure_host", "erasure_room"];
/// With this many times the expected number of draws, about one PG in 20,000 lacks a replica.
const MARGIN: u64 = 10;
/// A PG that cannot be placed uses all tries, each time it is mapped.
const TRIES_MAX: u64 = 4096;

#[derive(Debug, Clone, Copy)]
struct Leaf {
    domain: i32,
    host: Option<i32>,
    weight: u64,
    is_in: bool,
}

fn leaves(map: &ClusterMap, root: i32, domain_type: i32) -> Vec<Leaf> {
    let host_type = map.crush.type_by_name("host");
    let mut found = Vec::new();
    let mut pending = vec![(root, 0, None, None)];
    while let Some((item, weight, domain, host)) = pending.pop() {
        let own_type = map.crush.item_type(item);
        let domain = if own_type == Some(domain_type) { Some(item) } else { domain };
        let host = if own_type == host_type { Some(item) } else { host };
        if let Some(bucket) = map.crush.bucket(item) {
            pending.extend(bucket.weighted_items().into_iter().map(|(child, weight)| (child, weight, domain, host)));
        } else if let Some((osd, domain)) = osd_of(item).zip(domain) {
            let is_in = map.osds.get(&osd).is_some_and(OsdState::is_in);
            found.push(Leaf { domain, host, weight: weight.into(), is_in });
        }
    }
    found
}

/// The expected draws for the last of `size` domains, once the heaviest are taken. `None` if there are too few.
fn expected_draws(leaves: &[Leaf], size: usize) -> Option<u64> {
    let mut domains: BTreeMap<i32, u64> = BTreeMap::new();
    for leaf in leaves.iter().filter(|leaf| leaf.is_in && leaf.weight > 0) {
        *domains.entry(leaf.domain).or_default() += leaf.weight;
    }
    let mut weights: Vec<u64> = domains.into_values().collect();
    weights.sort_unstable_by_key(|weight| Reverse(*weight));
    let left: u64 = weights.iter().skip(size.saturating_sub(1)).sum();
    // CRUSH also draws the OSDs that are out.
    let all: u64 = leaves.iter().map(|leaf| leaf.weight).sum();
    (left > 0).then(|| all.div_ceil(left))
}

/// Also covers a drain of the heaviest host, whose check maps the PGs before any weight changes.
fn needed_tries(leaves: &[Leaf], size: usize) -> u64 {
    let mut hosts: BTreeMap<Option<i32>, u64> = BTreeMap::new();
    leaves.iter().for_each(|leaf| *hosts.entry(leaf.host).or_default() += leaf.weight);
    let heaviest = hosts.into_iter().max_by_key(|(_, weight)| *weight).map(|(host, _)| host);
    let others: Vec<Leaf> = leaves.iter().filter(|leaf| Some(leaf.host) != heaviest).copied().collect();
    expected_draws(leaves, size).max(expected_draws(&others, size)).unwrap_or(0).saturating_mul(MARGIN)
}

/// Whether a step sets the tries. The monitors change only that step of a rule.
pub(crate) fn is_tries(step: &Step) -> bool {
    matches!(step, Step::SetChooseTries(_))
}

/// The tries that a rule should get for pools of this size, if it has too few.
fn raised_tries(map: &ClusterMap, rule: &Rule, size: u32) -> Option<i32> {
    let [settings @ .., Step::Take { item }, choice, Step::Emit] = &rule.steps[..] else { return None };
    let mut tries = u64::from(map.crush.tunables().choose_total_tries) + 1;
    for step in settings {
        match step {
            Step::SetChooseTries(own @ 1..) => tries = own.unsigned_abs().into(),
            Step::SetChooseTries(_) | Step::SetChooseLeafTries(_) => {}
            _ => return None,
        }
    }
    let needed = needed_tries(&leaves(map, *item, choice.choice()?.1), size as usize).min(TRIES_MAX);
    i32::try_from(needed.next_power_of_two()).ok().filter(|_| needed > tries)
}

/// Raises the tries of each rule that has too few for its pools.
pub(crate) fn plan(draft: &mut Draft) -> Result<()> {
    // With the oldest tunables, the tries also apply within each domain, so more of them would move PGs.
    if !draft.map().daemons_support(Release::FIFTH) || draft.map().crush.tunables().chooseleaf_descend_once == 0 {
        return Ok(());
    }
    let mut sizes: BTreeMap<u32, BTreeSet<u32>> = BTreeMap::new();
    for pool in draft.map().pools.values() {
        sizes.entry(pool.crush_rule).or_default().insert(pool.size);
    }
    for (id, sizes) in sizes {
        let map = draft.map();
        let name = map.crush.rule_name(id).unwrap_or_default().to_owned();
        let is_covered = map.daemons_support(Release::SEVENTH) || RULES.contains(&name.as_str());
        let Some(rule) = map.crush.rule(id).filter(|rule| is_covered && !rule.rule_type.is_msr()) else { continue };
        let Some(tries) = sizes.into_iter().filter_map(|size| raised_tries(map, rule, size)).max() else { continue };
        let mut rule = rule.clone();
        rule.steps.retain(|step| !is_tries(step));
        rule.steps.insert(0, Step::SetChooseTries(tries));
        edit(draft, |crush| crush.replace_rule(id, rule).map_err(from_crush))?;
        draft
            .log(LogLevel::Info, format!("CRUSH rule `{name}` now has {tries} tries, to find enough OSDs for all PGs"));
    }
    Ok(())
}
