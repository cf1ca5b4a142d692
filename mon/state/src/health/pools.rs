//! Health checks of pools.

use std::cmp::Ordering;

use map::PoolFlags;
use types::PoolId;

use super::{Problem, pgs::inactive_pgs, plural};
use crate::{
    model::availability,
    planning::{
        autoscale::{self, Mode, Proposal, Wishes},
        failure_domain, quotas, usage,
        view::{View, pool_name},
    },
};

/// Warns while the default pool size is below three, as `ika up` sets it for one or two OSDs. A small size that the
/// operator chose for a single pool is not reported.
pub(super) fn pool_low_redundancy(view: &View<'_>) -> Option<Problem> {
    const SAFE_SIZE: u32 = 3;
    let map = view.map.map();
    if view.settings.pool_default_size() >= SAFE_SIZE || super::goal::accepts_default_size(view) {
        return None;
    }
    let has_osds = map.osds.values().filter(|osd| osd.is_in()).count() >= SAFE_SIZE as usize;
    let is_reduced = crate::planning::planner::is_default_size_reduced(view);
    let line = |(name, size): (&str, u32)| {
        let is_planned = is_reduced && size == view.settings.pool_default_size();
        let advice = if let Some(obstacle) = view.memory.planner.obstacle().filter(|_| is_planned) {
            format!("ika adds no further replica, because {obstacle}")
        } else if has_osds && is_planned {
            "ika adds copies automatically while the disks are up; `ika protection` shows the result".to_owned()
        } else if has_osds {
            format!(
                "run `ika up` again on the first host, or `ika osd pool set {name} size 3` and \
                 `ika config rm global osd_pool_default_size`"
            )
        } else {
            "add OSDs with `ika up --osds 3` or more directories of `ika server`, which also adds replicas, \
             or with `ika join`"
                .to_owned()
        };
        let risk = if size == 1 { "one failed disk loses" } else { "two failed disks lose" };
        format!("pool '{name}' has size {size}, so {risk} data; {advice}")
    };
    let pools = map.pools.values().filter(|pool| pool.size < SAFE_SIZE);
    let detail: Vec<String> = pools.map(|pool| line((&pool.name, pool.size))).collect();
    let summary = format!("{} fewer than 3 replicas", plural(detail.len(), "pool has", "pools have"));
    Problem::of(summary, detail)
}

/// Ceph: a pool that holds objects says what it is for, so that nobody takes it for another use or for a forgotten one.
pub(super) fn pool_app_not_enabled(view: &View<'_>) -> Option<Problem> {
    let objects = usage::pool_sums(view);
    let is_used = |id: &PoolId| objects.get(id).is_some_and(|(objects, _)| *objects > 0);
    let mut untold = view.map.map().pools.iter().filter(|(id, pool)| pool.applications.is_empty() && is_used(id));
    let detail: Vec<String> = untold
        .clone()
        .map(|(_, pool)| {
            format!("application not enabled on pool '{0}'; run `osd pool application enable {0} APP`", pool.name)
        })
        .collect();
    let summary = format!("application not enabled on {}", plural(detail.len(), "pool(s)", "pool(s)"));
    Some(Problem::new(summary, detail).with("POOL", &untold.next()?.1.name))
}

/// Pools whose CRUSH rule yields fewer OSDs than `min_size`. A cluster without OSDs has `TOO_FEW_OSDS` instead.
pub(super) fn pool_unplaceable(view: &View<'_>) -> Option<Problem> {
    let map = view.map.map();
    if map.osds.is_empty() {
        return None;
    }
    let line = |pool: &map::Pool| {
        let cause = availability::shortage(view.map, pool, pool.write_min_size(), inactive_pgs(view))?;
        Some(format!("pool '{}' has PGs with fewer OSDs than min_size {}: {cause}", pool.name, pool.write_min_size()))
    };
    let detail: Vec<String> = map.pools.values().filter_map(|pool| line(pool)).collect();
    Problem::counted("pool(s) cannot be placed by CRUSH", detail)
}

pub(super) fn pool_full(view: &View<'_>) -> Option<Problem> {
    let mut full = view.map.map().pools.values().filter(|pool| pool.flags.contains(PoolFlags::FULL_QUOTA));
    let detail: Vec<String> = full
        .clone()
        .map(|pool| format!("pool '{}' is full (reached its quota{})", pool.name, quotas::bounds(pool)))
        .collect();
    Some(Problem::counted("pool(s) full", detail)?.with("POOL", &full.next()?.name))
}

/// Pools that are far from the number of placement groups that fits them, where only the operator can change that.
pub(super) fn pool_pg_num(view: &View<'_>, side: Ordering) -> Option<Problem> {
    let map = view.map.map();
    let is_watched = |pool: &map::Pool| matches!(Wishes::of_pool(pool).mode, Mode::Warn | Mode::Auto);
    if map.osds.len() < autoscale::WARNING_OSDS_MIN && !map.pools.values().any(|pool| is_watched(pool)) {
        return None;
    }
    let line = |proposal: &Proposal| {
        let pool = map.pools.get(&proposal.pool).filter(|pool| autoscale::needs_operator(view, proposal, pool))?;
        ((pool.pg_num_target() < proposal.pg_num) == side.is_lt()).then(|| {
            let (name, now, then) = (&pool.name, pool.pg_num_target(), proposal.pg_num);
            format!(
                "pool '{name}' has {now} placement groups, should have {then}; run `osd pool set {name} pg_num {then}`"
            )
        })
    };
    let detail: Vec<String> = autoscale::proposals(view)?.iter().filter_map(line).collect();
    let word = if side.is_lt() { "few" } else { "many" };
    let summary = format!("{} pool(s) with too {word} placement groups", detail.len());
    Problem::of(summary, detail)
}

/// Shown for as long as somebody can still decide otherwise, or has to decide.
pub(super) fn pool_failure_domain(view: &View<'_>) -> Option<Problem> {
    let wait = view.settings.failure_domain_widens_after();
    let then = match wait.as_secs() {
        0 => String::new(),
        seconds => {
            format!("; the monitors do this automatically after {seconds} s unless `failure_domain` is set to `osd`")
        }
    };
    let line = |pool: PoolId| {
        let name = pool_name(view.map.map(), pool);
        if failure_domain::may_advise_host_goal(view) {
            let otherwise = match wait.as_secs() {
                0 => String::new(),
                seconds => format!(", or ika does so automatically after {seconds} s"),
            };
            return format!(
                "pool '{name}' may have several copies on one host; `ika protection set host` separates them \
                 now{otherwise}"
            );
        }
        format!(
            "pool '{name}' has failure domain osd, but the cluster has enough hosts for failure domain host: run \
             `osd pool set {name} failure_domain host`{then}"
        )
    };
    let too_large = failure_domain::lacking_space(view).into_iter().map(|pool| {
        let obstacle = failure_domain::obstacle(view, pool);
        format!("pool '{}' has failure domain osd, although there are enough hosts: {obstacle}", pool.name)
    });
    let detail: Vec<String> = failure_domain::proposals(view).into_iter().map(line).chain(too_large).collect();
    Problem::counted("pool(s) could use host as the failure domain", detail)
}
