//! The fewest failures that would lose data now, and the yearly probability of a loss.
//!
//! The estimate assumes that disks fail independently at rate λ, and that each failure is repaired within time T. A given
//! set of f disks then fails together at the rate f·λ·(λ·T)^(f-1). That rate is multiplied by the number of such sets that
//! would lose a placement group (PG). Correlated failures, such as a fire, are not modelled.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use map::Pool;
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
    /// The fewest OSD failures that lose data. Zero if a PG already depends on OSDs that are down.
    pub osd_failures: usize,
    /// Such a set. While `recovering`, it can be larger than `osd_failures`, and a subset may suffice.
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
    let holders: BTreeMap<PgId, Vec<OsdId>> =
        pgs.map(|pg| (pg, situation.mapping.place(pg).acting_osds().collect())).collect();
    let fatal_count = |osds: &[OsdId]| (osds.len() + 1).saturating_sub(pool.data_shards() as usize);
    let incomplete = |pg: PgId, osds: &[OsdId]| situation.incomplete(pg, osds.len());
    let failures = |pg: PgId, osds: &[OsdId]| fatal_count(osds).saturating_sub(incomplete(pg, osds));
    // While a PG is remapped, one OSD can hold several of its shards.
    let osd_failures = |pg: PgId, osds: &[OsdId]| fewest(osds.iter().copied(), failures(pg, osds)).len();
    let (pg, weakest) = holders.iter().min_by_key(|(pg, osds)| osd_failures(**pg, osds))?;
    let hosts =
        holders.iter().map(|(pg, osds)| fewest_hosts(situation, osds, failures(*pg, osds))).min_by_key(Vec::len)?;
    let (repair_seconds, annual_loss_probability) = annual_loss(situation, pool, &holders, assumptions);
    Some(PoolDurability {
        pool_id: pool.id,
        name: pool.name.clone(),
        osd_failures: osd_failures(*pg, weakest),
        osds: fewest(weakest.iter().copied(), fatal_count(weakest)),
        pg: *pg,
        recovering: incomplete(*pg, weakest) > 0,
        hosts,
        repair_seconds: whole(repair_seconds),
        annual_loss_probability,
    })
}

/// The fewest hosts that have `count` of these OSDs.
fn fewest_hosts(situation: &Situation, osds: &[OsdId], count: usize) -> Vec<String> {
    let states = osds.iter().filter_map(|osd| situation.map().osds.get(osd));
    let mut hosts: Vec<&str> = states.map(|state| state.host.as_str()).collect();
    hosts.sort_unstable();
    fewest(hosts, count).into_iter().map(str::to_owned).collect()
}

/// The fewest distinct values that fill `count` of the positions. Among equally frequent values, the first wins.
fn fewest<T: PartialEq>(positions: impl IntoIterator<Item = T>, mut count: usize) -> Vec<T> {
    let mut frequencies: Vec<(T, usize)> = Vec::new();
    for value in positions {
        match frequencies.iter_mut().find(|(known, _)| *known == value) {
            Some((_, frequency)) => *frequency += 1,
            None => frequencies.push((value, 1)),
        }
    }
    frequencies.sort_by_key(|(_, frequency)| std::cmp::Reverse(*frequency));
    let needed = frequencies.into_iter().take_while(|(_, frequency)| {
        let is_needed = count > 0;
        count = count.saturating_sub(*frequency);
        is_needed
    });
    needed.map(|(value, _)| value).collect()
}

/// The repair time in seconds, and the yearly probability of a loss.
fn annual_loss(
    situation: &Situation,
    pool: &Pool,
    holders: &BTreeMap<PgId, Vec<OsdId>>,
    assumptions: Assumptions,
) -> (f64, f64) {
    let sets: BTreeSet<BTreeSet<OsdId>> = holders.values().map(|osds| osds.iter().copied().collect()).collect();
    let osds: BTreeSet<OsdId> = sets.iter().flatten().copied().collect();
    let fullest = osds.iter().filter_map(|osd| situation.usage.get(osd)).map(|usage| usage.used_bytes).max();
    // Only OSDs that share a PG with the failed one take part in its recovery.
    let size = pool.size as usize;
    let peers = (pool.pg_num as usize * size * size / osds.len().max(1)).min(osds.len().saturating_sub(1));
    let copying = assumptions.recovery_speed.seconds_for(fullest.unwrap_or(0), peers);
    let repair_seconds = assumptions.down_out_interval.as_secs_f64() + copying;
    let fatal = size + 1 - pool.data_shards() as usize;
    let fatal_sets = (sets.len() as f64 * combinations(size, fatal)).min(combinations(osds.len().max(size), fatal));
    let rate = assumptions.annual_failure_rate;
    let overlap = (rate * repair_seconds / YEAR_SECONDS).min(1.0);
    let losses_per_year = fatal_sets * fatal as f64 * rate * overlap.powf((fatal - 1) as f64);
    (repair_seconds, -(-losses_per_year).exp_m1())
}

fn combinations(all: usize, chosen: usize) -> f64 {
    (0..chosen).map(|index| (all - index) as f64 / (index + 1) as f64).product()
}
