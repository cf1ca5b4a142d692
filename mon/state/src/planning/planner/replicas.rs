//! Adds replicas to the pools of a cluster that started with fewer than three OSDs, one at a time.
//!
//! No replica is added that would make an OSD nearly full, or that would let the replicas share a host under the goal
//! `host` or `room`. Without a goal of the operator, none is added that would more than halve the usable space.

use std::collections::BTreeSet;

use map::{ClusterMap, ConfigTarget, Pool};
use protection::{FULL_SIZE, Goal, Growth, REDUCED_SIZE_KEY, SIZE_OPTION, configured_size};
use records::{HOST_REQUEST, hosts::Request};
use types::{Error, OsdId, Result, StoreUsage, format_size};

use super::{Projection, fits};
use crate::{
    model::{availability, draft::Draft, entry::LogLevel},
    planning::{
        choose_tries,
        failure_domain::{self, Domain, Wish},
        pools,
        protection::Record,
        shared_devices, usage,
        view::View,
    },
};

/// An OSD with less than this share of the largest OSD's capacity limits what the pools can take.
const SMALL_PERMILLE: u32 = 750;
/// How full a new replica may make such an OSD, unless the operator has set a goal.
const SMALL_FILL_PERMILLE: u32 = 600;

/// Raises the size that is recorded for managed hosts. Returns the obstacle, if the operator must remove one.
pub(super) fn plan(view: &View<'_>, draft: &mut Draft) -> Result<Option<String>> {
    // A new cluster gets the record before its default size, and its pools after both.
    let Some(stored) = view.state.keys().get(REDUCED_SIZE_KEY).filter(|_| !view.map.pools.is_empty()) else {
        return Ok(None);
    };
    let Some(size) = (1..FULL_SIZE).find(|size| *stored == size.to_string()) else {
        return Ok(Some(format!("the config-key {REDUCED_SIZE_KEY} is invalid: expected 1 or 2")));
    };
    match grow(view, draft, size)? {
        Growth::Blocked(obstacle) => return Ok(Some(obstacle)),
        Growth::Raised(_) | Growth::Overridden => {
            // An agent of release 5 changes the default size before the record.
            let next = configured_size(draft.map()).filter(|next| *next == size + 1 && *next < FULL_SIZE);
            draft.set_key(REDUCED_SIZE_KEY.to_owned(), next.map(|next| next.to_string().into()));
        }
        _ => {}
    }
    Ok(None)
}

/// Adds one replica to the default size and to the pools that have `size` replicas, or changes nothing.
pub(super) fn grow(view: &View<'_>, draft: &mut Draft, size: u32) -> Result<Growth> {
    if configured_size(draft.map()) != Some(size) {
        return Ok(Growth::Overridden);
    }
    let usable = || draft.map().osds.iter().filter(|(_, state)| state.up && state.is_in());
    let hosts: BTreeSet<&str> = usable().map(|(_, state)| state.host.as_str()).collect();
    let lacks_hosts = hosts.len() <= size as usize;
    if usable().count() <= size as usize
        || (lacks_hosts && !shared_devices::groups(view)?.is_empty())
        || hosts.iter().any(|host| is_draining(view, host))
    {
        return Ok(Growth::LacksOsds);
    }
    let pools = draft.map().pools.values().filter(|pool| pool.size == size && pool.erasure().is_none());
    let pools: Vec<Pool> = pools.map(|pool| Pool::clone(pool)).collect();
    let usages = usage::usages(view);
    let has_statistics =
        view.knows_pool_sizes() && usable().all(|(osd, _)| usages.get(osd).is_some_and(|usage| usage.total_bytes > 0));
    // The third replica raises min_size to 2, which would block every PG that has only one complete replica.
    if !has_statistics || (size > 1 && !pools.iter().all(|pool| view.memory.assessor.has_all_copies(view, pool))) {
        return Ok(Growth::Waiting);
    }
    let checkpoint = draft.checkpoint();
    Ok(raise(view, draft, pools, size + 1, lacks_hosts).map_or_else(
        |error| {
            draft.roll_back(checkpoint);
            Growth::Blocked(error.message)
        },
        Growth::Raised,
    ))
}

/// A drain records its request before it marks the host's OSDs out.
fn is_draining(view: &View<'_>, host: &str) -> bool {
    let stored = view.state.keys().get(&*HOST_REQUEST.of(host));
    stored.is_some_and(|stored| serde_json::from_slice::<Request>(stored).is_ok_and(|it| it.is_draining()))
}

/// Returns one line for each pool.
fn raise(view: &View<'_>, draft: &mut Draft, pools: Vec<Pool>, size: u32, lacks_hosts: bool) -> Result<Vec<String>> {
    let (checkpoint, before, record) = (draft.checkpoint(), draft.map().clone(), Record::of(view.state)?);
    let mut lines = Vec::new();
    for mut pool in pools {
        if pools::check_size_may_change(&pool).is_err() {
            lines.push(format!("pool {} keeps its size: it has nosizechange set", pool.name));
            continue;
        }
        if lacks_hosts && before.crush.rule_name(pool.crush_rule) == Some(Domain::Host.rule_name()) {
            if Wish::of(&pool.options).is_some_and(|wish| wish != Wish::Auto) {
                lines.push(format!("pool {} keeps its size: its failure domain needs more hosts", pool.name));
                continue;
            }
            if pool.size > 1 && record.goal >= Goal::Host {
                return Err(Error::invalid(format!("the goal `{}` needs another host for it", record.goal)));
            }
            pool.crush_rule = failure_domain::provide_rule(draft, Domain::Osd)?;
            pool.options.insert(failure_domain::OPTION.to_owned(), Wish::Auto.name().to_owned());
        }
        lines.push(format!("raising pool {} to {size} replicas", pool.name));
        pools::resize(view, draft, pool, size)?;
    }
    choose_tries::plan(draft)?;
    let receivers = Projection::of_draft(view, draft, &before)?.receivers(&Projection::of(view, &before)?);
    shared_devices::check_changes(view, draft, &checkpoint)?;
    let outages = availability::outages(&before, draft.map(), draft.changes_since(&checkpoint), size)?;
    if !outages.is_empty() {
        return Err(Error::invalid(availability::describe(&outages)));
    }
    let is_requested = record.stated && record.goal > Goal::None;
    check_room(view, &receivers, is_requested)?;
    if !is_requested {
        check_usable_space(view, &before, draft.map())?;
    }
    let default = (size < FULL_SIZE).then(|| size.to_string());
    crate::planning::config::change(view, draft, None, vec![(SIZE_OPTION.to_owned(), ConfigTarget::GLOBAL, default)])?;
    lines.iter().for_each(|line| draft.log(LogLevel::Info, line));
    Ok(lines)
}

/// Refuses a replica that leaves a pool less than half of the capacity that it has with one replica on each of its
/// largest OSDs. That is what the pool had before the smaller OSDs were added (decision 0830).
fn check_usable_space(view: &View<'_>, before: &ClusterMap, after: &ClusterMap) -> Result<()> {
    let mut empty = usage::usages(view);
    empty.values_mut().for_each(|usage| *usage = StoreUsage { used_bytes: 0, ..*usage });
    for pool in after.pools.values() {
        let Some(former) = before.pools.get(&pool.id).filter(|former| former.size < pool.size) else { continue };
        let osds = map::rule_weights(before, former.crush_rule).into_iter().filter(|(_, weight)| *weight > 0);
        let mut capacities: Vec<u64> = osds.filter_map(|(osd, _)| Some(empty.get(&osd)?.total_bytes)).collect();
        capacities.sort_by(|left, right| right.cmp(left));
        let Some(capacity) = capacities.get(former.size as usize - 1) else { continue };
        let had = capacity / 1000 * u64::from(before.full_ratios.full_permille);
        let remains = map::available_bytes(after, pool, &empty);
        if protection::halves_usable_space(had, remains) {
            let [had, remains] = [had, remains].map(format_size);
            return Err(Error::full(format!(
                "the usable space would fall from {had} to {remains}; add a larger disk, remove the small one with \
                 `ika disk retire`, or accept that by setting a goal with `ika protection set`"
            )));
        }
    }
    Ok(())
}

pub(super) fn check_room(view: &View<'_>, receivers: &[(OsdId, u64)], is_requested: bool) -> Result<()> {
    let usages = usage::usages(view);
    let largest = usages.values().map(|usage| usage.total_bytes).max().unwrap_or(0);
    for &(osd, bytes) in receivers {
        let capacity = usages.get(&osd).map_or(0, |usage| usage.total_bytes);
        let remedy = if !fits(bytes, capacity, view.map.full_ratios.nearfull_permille) {
            "add a larger disk, or delete data"
        } else if !is_requested
            && fits(capacity, largest, SMALL_PERMILLE)
            && !fits(bytes, capacity, SMALL_FILL_PERMILLE)
        {
            "add a larger disk, or accept the little room that remains by setting a goal with `ika protection set`"
        } else {
            continue;
        };
        let [bytes, capacity] = [bytes, capacity].map(format_size);
        return Err(Error::full(format!("osd.{osd} would hold {bytes} of its {capacity}; {remedy}")));
    }
    Ok(())
}
