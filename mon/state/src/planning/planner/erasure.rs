//! `protection set --erasure`: chooses the code, and prepares the pools between which the S3 data then moves.
//!
//! The monitors move no objects. They record in [`Stage`] where the data belongs, and a job moves it.
//!
//! The pool of `STANDARD` is converted only if the operator has chosen neither that pool nor the rule of `.s3.data`.
//! Storage classes with a pool of their own are left alone.

use std::sync::Arc;

use crush::Mode;
use map::{Change, ClusterMap, Pool};
use protection::{Goal, S3_DATA_POOL, Stage};
use types::{Error, PoolId, Result, format_size};

use crate::{
    model::{
        availability,
        draft::{Draft, preview},
        hierarchy::{self, from_crush},
    },
    planning::{
        choose_tries,
        erasure_profiles::{self, Profile},
        failure_domain, pools, shared_devices,
        topology::Hardware,
        usage,
        view::View,
    },
};

/// The code for this many failure domains. From four on, writes continue while one of them is down.
fn code_for(domains: usize) -> Option<[u32; 2]> {
    match domains {
        ..3 => None,
        3 => Some([2, 1]),
        4 => Some([2, 2]),
        5 => Some([3, 2]),
        _ => Some([4, 2]),
    }
}

/// The CRUSH type that keeps the shards apart, and how many there are of it.
fn domains_for(view: &View<'_>, hardware: &Hardware, goal: Goal) -> Result<(&'static str, usize)> {
    let count = |kind| (kind, failure_domain::domains(view.map, kind).len());
    match goal {
        Goal::None => Err(Error::invalid("--erasure needs a goal such as disk, host or rack")),
        Goal::Disk if hardware.has_shared_disk || !shared_devices::groups(view)?.is_empty() => {
            Err(Error::invalid("some OSDs share a disk, which could then get several shards of an object"))
        }
        Goal::Disk => Ok(("osd", hardware.disks)),
        Goal::Host => Ok(count("host")),
        Goal::Above(level) => Ok(count(level.name())),
    }
}

fn provide_rule(draft: &mut Draft, domain: &str) -> Result<u32> {
    failure_domain::provide_named_rule(draft, &format!("erasure_{domain}"), |crush, name| {
        crush.create_simple_rule(name, hierarchy::ROOT, domain, Mode::Indep, None).map_err(from_crush)
    })
}

fn store(draft: &mut Draft, before: &Pool, crush_rule: u32, stage: Stage) -> Result<()> {
    if (before.crush_rule, Stage::of(before)) == (crush_rule, Some(stage)) {
        return Ok(());
    }
    let mut pool = Pool { crush_rule, ..before.clone() };
    let settings = pool.applications.entry(Stage::APPLICATION.to_owned()).or_default();
    settings.insert(Stage::KEY.to_owned(), stage.name().to_owned());
    draft.change(Change::PoolSet(Arc::new(pool)))
}

fn by_name(map: &ClusterMap, name: &str) -> Option<Arc<Pool>> {
    map.pools.values().find(|pool| pool.name == name).cloned()
}

fn new_pool(view: &View<'_>, draft: &mut Draft, name: &str, [k, m]: [u32; 2], domain: &str) -> Result<Pool> {
    let pg_num = view.settings.pool_default_pg_num();
    pools::check_pgs_per_osd(view.settings, draft.map(), u64::from(pg_num) * u64::from(k + m))?;
    let profile_name = format!("s3-data-k{k}m{m}");
    let profile = Profile::of_code(draft.map(), [k, m], domain)?;
    let pool = pools::blank(draft.map(), name, k + m, pg_num).with_erasure(profile.layout()?, &profile_name);
    erasure_profiles::store(draft, &profile_name, Some(profile)).map(|()| pool)
}

/// Provides the erasure-coded pool for a goal. Returns its id, and the line that says what the operator gives up.
pub(super) fn provide_pool(
    view: &View<'_>,
    draft: &mut Draft,
    hardware: &Hardware,
    goal: Goal,
) -> Result<(PoolId, String)> {
    let (domain, count) = domains_for(view, hardware, goal)?;
    let too_few =
        || Error::invalid(format!("an erasure code needs at least 3 {goal}s with OSDs, and there are {count}"));
    let [k, m] = code_for(count).ok_or_else(too_few)?;
    let replicated = by_name(draft.map(), S3_DATA_POOL)
        .ok_or_else(|| Error::not_found("--erasure converts S3 data, but no S3 gateway has run in this cluster"))?;
    if !failure_domain::is_managed(view, &replicated) {
        return Err(Error::invalid(format!(
            "pool '{S3_DATA_POOL}' has the operator's settings; create a pool, and run `ika s3 storage-class move`"
        )));
    }
    let name = format!("{S3_DATA_POOL}.k{k}m{m}");
    let pool = match by_name(draft.map(), &name) {
        Some(pool) if Stage::of(&pool).is_none() => {
            return Err(Error::exists(format!("pool '{name}' has the operator's settings; rename it first")));
        }
        Some(pool) => Pool::clone(&pool),
        None => new_pool(view, draft, &name, [k, m], domain)?,
    };
    let stage = Stage::of(&pool).filter(|stage| stage.is_target()).unwrap_or(Stage::Filling);
    if let Some((osd, _)) = view.map.osds.iter().find(|(_, osd)| stage == Stage::Filling && osd.is_in() && !osd.up) {
        return Err(Error::retry(format!("osd.{osd} is down; start it or mark it out before the data moves")));
    }
    let rule = provide_rule(draft, domain)?;
    store(draft, &pool, rule, stage)?;
    choose_tries::plan(draft)?;
    let placed = preview(draft.map())?;
    if let Some(cause) = availability::shortage(&placed, &placed.pools[&pool.id], k + m, pool.pgs()) {
        return Err(Error::invalid(format!("the cluster cannot place the shards of a {k}+{m} pool: {cause}")));
    }
    let cost = match m {
        1 if placed.has_s3_fallback(&placed.pools[&pool.id]) => {
            format!("survives 1 failure instead of 2, and uploads are stored as replicas while a {goal} is down")
        }
        1 => format!("survives 1 failure instead of 2, and S3 uploads wait while any one {goal} is down"),
        _ => "survives 2 failures, and reads and writes cost more CPU time".to_owned(),
    };
    Ok((pool.id, format!("erasure code {k}+{m} across {goal}s: the S3 data {cost}")))
}

/// Marks the managed pools other than `target` as draining. With `may_share_hosts`, they no longer keep hosts from
/// being removed.
pub(super) fn release_others(draft: &mut Draft, target: Option<PoolId>, may_share_hosts: bool) -> Result<()> {
    let others: Vec<Arc<Pool>> = draft.map().pools.values().filter(|pool| Some(pool.id) != target).cloned().collect();
    for pool in others {
        let Some(stage) = Stage::of(&pool) else { continue };
        let rule = if may_share_hosts { provide_rule(draft, "osd")? } else { pool.crush_rule };
        store(draft, &pool, rule, if stage.is_target() { Stage::Draining } else { stage })?;
    }
    Ok(())
}

/// The pools that give or receive data in an unfinished move.
pub(crate) fn moving_pools(map: &ClusterMap) -> impl Iterator<Item = &Arc<Pool>> {
    map.pools.values().filter(|pool| Stage::of(pool).is_some_and(Stage::is_moving))
}

/// Describes the unfinished move, and refuses one whose data would not fit.
pub(super) fn review_move(view: &View<'_>, map: &ClusterMap, target: Option<PoolId>) -> Result<Vec<String>> {
    let target = target.map_or_else(|| by_name(map, S3_DATA_POOL), |id| map.pools.get(&id).cloned());
    let Some(target) = target.filter(|_| moving_pools(map).next().is_some()) else { return Ok(Vec::new()) };
    if !view.knows_pool_sizes() {
        return Err(Error::retry("the size of the S3 data is not known until a manager reports all PGs"));
    }
    let sums = usage::allocated_sums(view);
    let is_source = |pool: &&Arc<Pool>| {
        pool.id != target.id && (pool.name == S3_DATA_POOL || Stage::of(pool) == Some(Stage::Draining))
    };
    let mut stored: u64 = 0;
    let mut freed: u64 = 0;
    for pool in map.pools.values().filter(is_source) {
        let bytes = sums.get(&pool.id).map_or(0, |(_, bytes)| *bytes);
        stored = stored.saturating_add(bytes);
        freed = freed.saturating_add(pool.raw_bytes(bytes));
    }
    let room = preview(map)?.available_bytes(&target, &usage::usages(view)).saturating_add(target.stored_bytes(freed));
    let name = &target.name;
    if stored > room {
        return Err(Error::full(format!(
            "pool '{name}' has room for {} of the {} of S3 data; add disks or delete data first",
            format_size(room),
            format_size(stored)
        )));
    }
    let [stored, written, freed] = [stored, target.raw_bytes(stored), freed].map(format_size);
    Ok(vec![
        format!("{stored} of S3 data moves to pool '{name}', which writes {written} and then frees {freed}"),
        "bucket indexes, small objects, block images and file systems stay replicated".to_owned(),
    ])
}
