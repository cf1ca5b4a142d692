//! The fewest failures that would lose data now, and the yearly probability of a loss.
//!
//! The estimate assumes that disks fail independently at rate λ, and that each failure is repaired within time T. A given
//! set of f disks then fails together at the rate f·λ·(λ·T)^(f-1). That rate is multiplied by the number of such sets that
//! would lose a placement group (PG). Correlated failures, such as a fire, are not modelled.
//!
//! For the fatal failures of `ika durability`, OSDs of one disk count once. OSDs that are down, may lack objects or
//! have scrub errors do not count as holding a PG.
//!
//! T is `mon_osd_down_out_interval` plus the time to recover the pool's fullest OSD.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use map::Pool;
use protection::Copies;
use serde::{Deserialize, Serialize};
use types::{OsdId, PgId, PoolId};

use crate::{RecoverySpeed, Situation, situation::whole};

const YEAR_SECONDS: f64 = 365.25 * 86_400.0;

/// The inputs of the yearly estimate.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Assumptions {
    /// The fraction of disks that fail in a year.
    pub annual_failure_rate: f64,
    /// The time from a failure until recovery starts.
    pub down_out_interval: Duration,
    /// How fast recovery then is.
    pub recovery_speed: RecoverySpeed,
}

/// The report.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Durability {
    /// The assumed fraction of disks that fail in a year.
    pub annual_failure_rate: f64,
    /// The speed behind `repair_seconds`.
    pub recovery_speed: RecoverySpeed,
    /// Every pool.
    pub pools: Vec<PoolDurability>,
}

/// The durability of one pool. A pool without objects is judged as if every PG had some.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PoolDurability {
    /// The pool's id.
    pub pool_id: PoolId,
    /// The pool's name.
    pub name: String,
    /// The fewest disk failures that may lose data. Zero if a PG already depends on OSDs that are down.
    pub osd_failures: usize,
    /// The OSDs of the PG on such a set of disks. While `recovering`, a subset may suffice.
    pub osds: Vec<OsdId>,
    /// The PG that those failures would lose.
    pub pg: PgId,
    /// Whether some OSDs of that PG are still missing objects.
    pub recovering: bool,
    /// The smallest set of hosts whose failure loses data. While `recovering`, only its size is certain.
    pub hosts: Vec<String>,
    /// The time from a failure until redundancy is restored.
    pub repair_seconds: u64,
    /// The probability of losing any data of the pool within a year, starting from full redundancy.
    pub annual_loss_probability: f64,
}

/// Computes the durability of every pool.
pub fn durability(situation: &Situation, assumptions: Assumptions) -> Durability {
    let pools = situation.map().pools.values().filter_map(|pool| of_pool(situation, pool, assumptions)).collect();
    Durability {
        annual_failure_rate: assumptions.annual_failure_rate,
        recovery_speed: assumptions.recovery_speed,
        pools,
    }
}

fn of_pool(situation: &Situation, pool: &Pool, assumptions: Assumptions) -> Option<PoolDurability> {
    let is_empty = pool.pgs().all(|pg| situation.load(pg).objects == 0);
    let pgs = pool.pgs().filter(|pg| is_empty || situation.load(*pg).objects > 0);
    let holders: BTreeMap<PgId, Copies> = pgs.map(|pg| (pg, situation.copies(pool, pg))).collect();
    let disk_of = |osd| situation.topology.disk_of(osd);
    let host_of = |osd| situation.map().osds.get(&osd).map_or("", |state| state.host.as_str());
    let (pg, weakest) = holders.iter().min_by_key(|(_, copies)| copies.fewest_fatal(disk_of).len())?;
    let mut hosts = holders.values().map(|copies| copies.fewest_fatal(host_of)).min_by_key(Vec::len)?;
    hosts.sort_unstable();
    let repaired = weakest.repaired();
    let on_disk = |disk| weakest.osds().iter().copied().filter(|osd| disk_of(*osd) == disk).collect::<BTreeSet<_>>();
    let (repair_seconds, annual_loss_probability) = annual_loss(situation, pool, &holders, assumptions);
    Some(PoolDurability {
        pool_id: pool.id,
        name: pool.name.clone(),
        osd_failures: weakest.fewest_fatal(disk_of).len(),
        osds: repaired.fewest_fatal(disk_of).into_iter().flat_map(on_disk).collect(),
        pg: *pg,
        recovering: repaired != *weakest,
        hosts: hosts.into_iter().map(str::to_owned).collect(),
        repair_seconds: whole(repair_seconds),
        annual_loss_probability,
    })
}

/// The repair time in seconds, and the yearly probability of a loss.
fn annual_loss(
    situation: &Situation,
    pool: &Pool,
    holders: &BTreeMap<PgId, Copies>,
    assumptions: Assumptions,
) -> (f64, f64) {
    let sets: BTreeSet<BTreeSet<OsdId>> =
        holders.values().map(|copies| copies.osds().iter().copied().collect()).collect();
    let osds: BTreeSet<OsdId> = sets.iter().flatten().copied().collect();
    let fullest = osds.iter().filter_map(|osd| situation.usage.get(osd)).map(|usage| usage.used_bytes).max();
    // Only OSDs that share a PG with the failed one take part in its recovery.
    let size = pool.size as usize;
    let peers = (pool.pg_num as usize * size * size / osds.len().max(1)).min(osds.len().saturating_sub(1));
    let copying = assumptions.recovery_speed.seconds_for(fullest.unwrap_or(0), peers);
    let repair_seconds = assumptions.down_out_interval.as_secs_f64() + copying;
    // The PGs with the most copies on shared disks dominate the estimate.
    let disks = |set: &BTreeSet<OsdId>| set.iter().map(|osd| situation.topology.disk_of(*osd)).collect::<BTreeSet<_>>();
    let doubled = |set: &BTreeSet<OsdId>| set.len() - disks(set).len();
    let most_doubled = sets.iter().map(doubled).max().unwrap_or(0);
    let weakest: BTreeSet<_> = sets.iter().filter(|set| doubled(set) == most_doubled).map(disks).collect();
    let width = size.saturating_sub(most_doubled).max(1);
    let fatal = (width + 1).saturating_sub(pool.data_shards() as usize).max(1);
    let all_sets = combinations(disks(&osds).len().max(width), fatal);
    let fatal_sets = (weakest.len() as f64 * combinations(width, fatal)).min(all_sets);
    let rate = assumptions.annual_failure_rate;
    let overlap = (rate * repair_seconds / YEAR_SECONDS).min(1.0);
    let losses_per_year = fatal_sets * fatal as f64 * rate * overlap.powf((fatal - 1) as f64);
    (repair_seconds, -(-losses_per_year).exp_m1())
}

fn combinations(all: usize, chosen: usize) -> f64 {
    (0..chosen).map(|index| (all - index) as f64 / (index + 1) as f64).product()
}
