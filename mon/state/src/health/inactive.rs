//! What inactive PGs mean for clients: the pools whose requests wait, and the hosts that they wait for.

use std::collections::{BTreeMap, BTreeSet};

use map::Pool;
use types::PoolId;
use wire::{PgStateFlags, PgStatistics};

use crate::planning::view::View;

/// Pools that get a line each. One more line counts the rest.
const POOLS_NAMED_MAX: usize = 10;
/// Hosts that one line names.
const HOSTS_NAMED_MAX: usize = 3;
/// Inactive PGs that are placed. Placing all PGs of a large cluster would stall the leader for seconds.
const PGS_PLACED_MAX: usize = 4096;
/// The service behind each application tag of a pool.
const SERVICES: [(&str, &str); 3] = [("rgw", "S3"), ("rbd", "block images"), ("cephfs", "file system")];

/// The PGs of one pool that have fewer acting OSDs than `min_size`.
#[derive(Default)]
struct Shortfall<'a> {
    pgs: usize,
    blocks_reads: bool,
    /// The hosts of the down OSDs that CRUSH maps these PGs to.
    hosts: BTreeSet<&'a str>,
}

/// One line for each pool in which some of the `inactive` PGs are below `min_size`.
///
/// `is_partial` says that the manager has counted more inactive PGs than it lists.
pub(crate) fn waiting_pools(view: &View<'_>, inactive: &[&PgStatistics], is_partial: bool) -> Vec<String> {
    let map = view.map.map();
    let mut placer = view.map.placer();
    let mut pools: BTreeMap<PoolId, Shortfall<'_>> = BTreeMap::new();
    let stride = inactive.len().div_ceil(PGS_PLACED_MAX).max(1);
    let is_partial = is_partial || stride > 1;
    for row in inactive.iter().step_by(stride) {
        let Some(pool) = map.pools.get(&row.pg.pool).filter(|pool| row.pg.seed < pool.pg_num) else { continue };
        // The acting set in the statistics of a stale PG is out of date, so the map decides.
        let placement = placer.place(row.pg);
        let acting = placement.acting_osds().count();
        if acting >= pool.write_min_size() as usize {
            continue;
        }
        let can_decode = pool.erasure().is_some() && acting >= pool.data_shards() as usize;
        let is_stuck = row.state.contains(PgStateFlags::DOWN) || row.state.contains(PgStateFlags::INCOMPLETE);
        let shortfall = pools.entry(pool.id).or_default();
        shortfall.pgs += 1;
        shortfall.blocks_reads |= is_stuck || !can_decode;
        let osds = placement.raw.iter().flatten().filter_map(|osd| map.osds.get(osd));
        shortfall.hosts.extend(osds.filter(|osd| !osd.up && !osd.host.is_empty()).map(|osd| osd.host.as_str()));
    }
    let named = pools.iter().take(POOLS_NAMED_MAX);
    let mut lines: Vec<String> =
        named.filter_map(|(id, shortfall)| Some(describe(map.pools.get(id)?, shortfall, is_partial))).collect();
    if pools.len() > POOLS_NAMED_MAX {
        lines.push(format!("{} more pool(s) have PGs with fewer OSDs than min_size", pools.len() - POOLS_NAMED_MAX));
    }
    lines
}

fn describe(pool: &Pool, shortfall: &Shortfall<'_>, is_partial: bool) -> String {
    let subject = match SERVICES.iter().find(|(tag, _)| pool.applications.contains_key(*tag)) {
        Some((_, service)) => format!("pool '{}' ({service})", pool.name),
        None => format!("pool '{}'", pool.name),
    };
    let effect = if shortfall.blocks_reads {
        format!("I/O to {subject} waits")
    } else {
        format!("writes to {subject} wait, but reads continue")
    };
    let hosts: Vec<&str> = shortfall.hosts.iter().copied().take(HOSTS_NAMED_MAX).collect();
    let remedy = match shortfall.hosts.len() {
        0 => format!("see `ika why pool {}`", pool.name),
        1..=HOSTS_NAMED_MAX => format!("start the OSDs that are down on {}", hosts.join(", ")),
        count => format!("start the OSDs that are down on {count} hosts"),
    };
    let bound = if is_partial { "at least " } else { "" };
    let (pgs, pg_num, min_size) = (shortfall.pgs, pool.pg_num, pool.write_min_size());
    format!("{effect}: {bound}{pgs} of {pg_num} PGs have fewer OSDs than min_size {min_size}; {remedy}")
}
