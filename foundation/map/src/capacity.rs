//! How much more a pool can store: MAX AVAIL of `df`.

use std::{cmp::Reverse, collections::BTreeMap};

use crush::Step;
use types::{OsdId, PoolId, StoreUsage};

use crate::{ClusterMap, Pool, PublishedMap, rule_weights};

/// One replica or shard, in the fixed-point unit of shares.
const SHARD: u128 = 1 << 32;

/// The most PGs that are mapped for one epoch, which takes about a quarter of a second.
const MAPPED_PGS_MAX: u64 = 1 << 15;

/// For each mapped pool, the share of each OSD by the PGs that it has.
pub(crate) type PlacedShares = BTreeMap<PoolId, Vec<(OsdId, u128)>>;

impl PublishedMap {
    /// The bytes of user data that a pool can take before the first of its OSDs reaches the full ratio.
    ///
    /// This is [`available_bytes`], limited by where the PGs are: an OSD can have a fifth more than its weight's share.
    /// The first call maps the PGs of the smallest pools, up to 32,768 in all. Any other pool counts by weight.
    pub fn available_bytes(&self, pool: &Pool, usage: &BTreeMap<OsdId, StoreUsage>) -> u64 {
        let placed = self.placed_shares.get_or_init(|| placed_shares(self)).get(&pool.id);
        room(self, pool, usage, shares(self, pool).into_iter().chain(placed.into_iter().flatten().copied()))
    }
}

fn placed_shares(map: &PublishedMap) -> PlacedShares {
    let mut pools: Vec<_> = map.pools.values().collect();
    pools.sort_by_key(|pool| pool.pg_num);
    let (mut placer, mut mapped, mut all) = (map.placer(), 0, PlacedShares::new());
    for pool in pools {
        mapped += u64::from(pool.pg_num);
        if mapped > MAPPED_PGS_MAX {
            break;
        }
        let mut shards = BTreeMap::<OsdId, u128>::new();
        for pg in pool.pgs() {
            placer.place(pg).up_osds().for_each(|osd| *shards.entry(osd).or_default() += SHARD);
        }
        all.insert(pool.id, shards.into_iter().map(|(osd, sum)| (osd, sum / u128::from(pool.pg_num))).collect());
    }
    all
}

/// Estimates [`PublishedMap::available_bytes`] without mapping any PG.
///
/// New data spreads by CRUSH weight, but no failure domain gets more of an object than the rule allows. OSDs that are
/// missing from `usage` set no limit.
pub fn available_bytes(map: &ClusterMap, pool: &Pool, usage: &BTreeMap<OsdId, StoreUsage>) -> u64 {
    room(map, pool, usage, shares(map, pool).into_iter())
}

fn room(
    map: &ClusterMap,
    pool: &Pool,
    usage: &BTreeMap<OsdId, StoreUsage>,
    shares: impl Iterator<Item = (OsdId, u128)>,
) -> u64 {
    let limit = |(osd, share): (OsdId, u128)| {
        let usage = usage.get(&osd).filter(|usage| usage.total_bytes > 0)?;
        let full = u128::from(usage.total_bytes) * u128::from(map.full_ratios.full_permille) / 1000;
        (full.saturating_sub(usage.used_bytes.into()) * u128::from(pool.data_shards()) * SHARD).checked_div(share)
    };
    shares.filter_map(limit).min().map_or(0, |bytes| u64::try_from(bytes).unwrap_or(u64::MAX))
}

/// How much of a replica or shard of the average object each OSD receives.
fn shares(map: &ClusterMap, pool: &Pool) -> Vec<(OsdId, u128)> {
    let (mut domains, shards_max) = failure_domains(map, pool);
    let weight_of = |osds: &[(OsdId, u128)]| osds.iter().map(|(_, weight)| weight).sum::<u128>();
    domains.sort_by_cached_key(|osds| Reverse(weight_of(osds)));
    let mut weight_left: u128 = domains.iter().map(|osds| weight_of(osds)).sum();
    let (mut shards_left, mut shares) = (u128::from(pool.size) * SHARD, Vec::new());
    for osds in domains {
        let weight = weight_of(&osds);
        let share = (shards_left * weight / weight_left).min(u128::from(shards_max) * SHARD);
        (shards_left, weight_left) = (shards_left - share, weight_left - weight);
        shares.extend(osds.into_iter().map(|(osd, own)| (osd, share * own / weight)));
    }
    shares
}

/// The weighted OSDs, grouped by the first choice of the rule, and how many shards of an object one group can hold.
fn failure_domains(map: &ClusterMap, pool: &Pool) -> (Vec<Vec<(OsdId, u128)>>, u32) {
    let (mut roots, mut choices) = (Vec::new(), Vec::new());
    for step in map.crush.rule(pool.crush_rule).into_iter().flat_map(|rule| &rule.steps) {
        match *step {
            Step::Take { item } => roots.push(item),
            _ => choices.extend(step.choice()),
        }
    }
    let (domain_type, shards_max) = match (&roots[..], &choices[..]) {
        ([_], [(_, type_id)]) => (*type_id, 1),
        ([_], [(_, type_id), (count @ 1.., _)]) => (*type_id, count.unsigned_abs()),
        // For any other rule, only an OSD is known to hold at most one shard.
        _ => (0, 1),
    };
    let (mut weights, mut domains) = (rule_weights(map, pool.crush_rule), BTreeMap::<i32, Vec<_>>::new());
    let mut pending: Vec<(i32, Option<i32>)> = roots.into_iter().map(|root| (root, None)).collect();
    while let Some((item, domain)) = pending.pop() {
        if let Ok(osd) = u32::try_from(item).map(OsdId) {
            let Some(weight) = weights.remove(&osd).filter(|weight| *weight > 0) else { continue };
            domains.entry(domain.unwrap_or(item)).or_default().push((osd, u128::from(weight)));
        } else if let Some(bucket) = map.crush.bucket(item) {
            let domain = domain.or((i32::from(bucket.type_id()) == domain_type).then_some(item));
            pending.extend(bucket.items().iter().map(|child| (*child, domain)));
        }
    }
    (domains.into_values().collect(), shards_max)
}
