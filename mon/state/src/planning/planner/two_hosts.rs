//! Gives the managed pools one replica on each of two storage hosts that have a tie-breaker (decision 0815).
//!
//! Invariants
//! 1. It needs the operator's goal `host`, and a pool whose replicas can share a host. The loss of a third storage host
//!    therefore never costs a replica.
//! 2. It records the lower size as [`reduction`] does, so the third replica returns with a third storage host.

use map::{ClusterMap, Pool};
use protection::Goal;
use types::{Release, Result};

use super::{layout::place_all, reduction};
use crate::{
    model::{draft::Draft, entry::LogLevel},
    planning::{
        failure_domain::{Domain, can_hold, capacities, hosts, is_managed, is_whole, provide_rule, waiting},
        protection::Record,
        topology::hardware,
        usage,
        view::View,
    },
};

const SIZE: u32 = 2;

/// Whether the operator wants to survive the loss of a host, and the cluster has two storage hosts and a tie-breaker.
pub(crate) fn is_wanted(view: &View<'_>, record: &Record) -> Result<bool> {
    Ok(record.stated
        && record.goal == Goal::Host
        && view.map.daemons_support(Release::SEVENTH)
        && hardware(view)?.has_two_hosts_and_tie_breaker)
}

/// Moves the pools if that is due and the data fits. Returns their names.
pub(super) fn apply(view: &View<'_>, draft: &mut Draft, record: &Record) -> Result<Vec<String>> {
    let (map, size) = (view.map.map(), view.settings.pool_default_size());
    if size < SIZE || waiting(map).iter().all(|pool| pool.size != size) || !is_wanted(view, record)? {
        return Ok(Vec::new());
    }
    let data = usage::pool_sums(view).values().map(|(_, bytes)| *bytes).sum();
    let fits = view.knows_pool_sizes() && can_hold(&capacities(map, &hosts(map), &usage::usages(view)), SIZE, data);
    if !fits || !is_whole(view) || reduction::has_operators_size(view) {
        return Ok(Vec::new());
    }
    let is_due = |_: &ClusterMap, pool: &Pool| {
        pool.size == size && is_managed(view, pool) && crate::planning::pools::check_size_may_change(pool).is_ok()
    };
    let names = place_all(view, draft, is_due, |draft| provide_rule(draft, Domain::Host), SIZE)?;
    if size > SIZE {
        reduction::store_size(view, draft, SIZE)?;
    }
    Ok(names)
}

/// Makes the move that had to wait for a host or for statistics.
pub(super) fn plan(view: &View<'_>, draft: &mut Draft) -> Result<()> {
    let record = Record::of(view.state)?;
    for name in apply(view, draft, &record)? {
        draft.log(LogLevel::Info, format!("pool '{name}' now has one replica on each of the two storage hosts"));
        Record { reached: false, ..record }.store(draft);
    }
    Ok(())
}
