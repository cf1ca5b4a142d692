//! Moves managed pools between the failure domains `osd` and `host` (decision 0127).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use map::{Change, Pool};
use types::{PoolId, Result, Time};

use crate::{
    model::{draft::Draft, entry::LogLevel},
    planning::{
        failure_domain::{Domain, OPTION, Wish, is_managed, proposals, propose, provide_rule},
        usage,
        view::View,
    },
};

/// Gives pools a failure domain that the monitors may change again. Returns the names of those that had another.
pub(super) fn assign(
    draft: &mut Draft,
    pools: impl IntoIterator<Item = PoolId>,
    domain: Domain,
) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for id in pools {
        let rule = provide_rule(draft, domain)?;
        let Some(pool) = draft.map().pools.get(&id).filter(|pool| pool.crush_rule != rule) else { continue };
        let mut next = Pool { crush_rule: rule, ..Pool::clone(pool) };
        next.options.insert(OPTION.to_owned(), Wish::Auto.name().to_owned());
        names.push(next.name.clone());
        draft.change(Change::PoolSet(Arc::new(next)))?;
    }
    Ok(names)
}

/// Spreads the waiting pools over hosts without the usual delay, as far as the hosts can hold them.
pub(super) fn widen_now(view: &View<'_>, draft: &mut Draft) -> Result<Vec<String>> {
    // Without statistics, every pool would look empty.
    let pools = view.knows_pool_sizes().then(|| propose(draft.map(), &usage::pool_sums(view), &usage::usages(view)));
    assign(draft, pools.unwrap_or_default(), Domain::Host)
}

/// Lets the copies of managed pools share hosts, so that hosts can be removed. A pool whose size the operator has
/// raised keeps its rule.
pub(super) fn narrow_managed(view: &View<'_>, draft: &mut Draft) -> Result<Vec<String>> {
    let size = view.settings.pool_default_size();
    let pools = draft.map().pools.values().filter(|pool| size > 1 && pool.size == size && is_managed(view, pool));
    let pools: Vec<PoolId> = pools.map(|pool| pool.id).collect();
    assign(draft, pools, Domain::Osd)
}

/// Since when each pool's copies could be on different hosts.
pub(super) type PossibleSince = BTreeMap<PoolId, Time>;

/// Spreads copies over hosts where that was possible for long enough.
pub(super) fn plan_widening(now: Time, since: &mut PossibleSince, view: &View<'_>, draft: &mut Draft) -> Result<()> {
    let possible = proposals(view);
    since.retain(|pool, _| possible.contains(pool));
    let wait = view.settings.failure_domain_widens_after();
    for id in possible {
        let begun = *since.entry(id).or_insert(now);
        let Some(pool) = draft.map().pools.get(&id).filter(|_| wait > Duration::ZERO && now.since(begun) >= wait)
        else {
            continue;
        };
        let mut next = Pool::clone(pool);
        next.crush_rule = provide_rule(draft, Domain::Host)?;
        let name = &next.name;
        let undo = format!("`osd pool set {name} {OPTION} osd` reverts this");
        draft.log(LogLevel::Info, format!("pool '{name}' now places its replicas on different hosts; {undo}"));
        draft.change(Change::PoolSet(Arc::new(next)))?;
    }
    Ok(())
}
