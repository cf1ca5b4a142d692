//! Evens out bytes across OSDs by moving single replicas or shards.
//!
//! An OSD's share is its part, by CRUSH weight, of every pool that can use it. Its fill is its bytes divided by that
//! share. A move is made only if it leaves both OSDs below the fill that the source had, so the search terminates and
//! never undoes a move.
//!
//! Moves respect the pool's failure domains and device class, and never fill an OSD to the backfillfull ratio. Pools
//! whose rule has several `take` steps are not moved.

use std::collections::{BTreeMap, BTreeSet};

use map::{Change, Remapper, rule_weights};
use serde::{Deserialize, Serialize};
use types::{OsdId, PgId};

use crate::{
    Situation, primaries,
    situation::whole,
    sizes::{FILL_MIN, Sizes},
};

/// OSDs that are less than this above their share are left alone.
const TOLERANCE: f64 = 0.01;
/// The least by which a move must lower the fill. Smaller gains are not worth the peering.
const GAIN_MIN: f64 = 0.001;

/// Bounds of one round.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Limits {
    /// The fraction of all raw bytes that the round may misplace. A single move is always allowed.
    pub misplaced_ratio: f64,
    /// The number of PGs that the round may change.
    pub changes: usize,
}

/// What one round changes.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    /// `PgUpmapItems` changes, or, once bytes are balanced, `PgUpmapPrimary` changes.
    pub changes: Vec<Change>,
    /// Raw bytes that the changes move.
    pub bytes: u64,
}

/// How evenly the data is spread.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Distribution {
    /// How far the fullest OSD is above its share: 0.02 is 2 %.
    pub excess: f64,
    /// Every OSD that has a share.
    pub osds: Vec<OsdShare>,
}

/// The reply to `balancer eval`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Evaluation {
    /// The present distribution.
    #[serde(flatten)]
    pub distribution: Distribution,
    /// PGs that the next round would change.
    pub next_round_pgs: usize,
    /// Bytes that the next round would move.
    pub next_round_bytes: u64,
}

/// One OSD in a [`Distribution`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct OsdShare {
    /// The OSD.
    pub osd: OsdId,
    /// Bytes of its PGs.
    pub bytes: u64,
    /// Its bytes divided by its share: 1 is even.
    pub fill: f64,
    /// PGs that it should hold.
    pub pgs: usize,
    /// PGs that it should be primary of.
    pub primaries: usize,
}

#[derive(Debug, Default)]
struct Osd {
    load: f64,
    share: f64,
    pgs: Vec<PgId>,
    primaries: usize,
}

impl Osd {
    fn fill_with(&self, change: f64) -> f64 {
        (self.load + change).max(0.0) / self.share
    }

    /// Orders OSDs by fill. The bits of floats that are not negative sort as their values do.
    fn rank(&self) -> u64 {
        self.fill_with(0.0).to_bits()
    }
}

struct Pg {
    weight: f64,
    up: Vec<Option<OsdId>>,
}

struct Loads {
    osds: BTreeMap<OsdId, Osd>,
    pgs: BTreeMap<PgId, Pg>,
}

impl Loads {
    fn of(situation: &Situation, sizes: &Sizes<'_>) -> Self {
        let map = situation.map();
        let capacity: f64 = situation.usage.values().map(|usage| usage.total_bytes as f64).sum();
        let shards: f64 = map.pools.values().map(|pool| f64::from(pool.pg_num) * f64::from(pool.size)).sum();
        // Every PG has a least weight, so that empty pools are balanced by their PG counts.
        let weight_min = (capacity * FILL_MIN / shards).max(1.0);
        let (mut osds, mut pgs) = (BTreeMap::<OsdId, Osd>::new(), BTreeMap::new());
        for pool in map.pools.values() {
            let mut pool_load = 0.0;
            for pg in pool.pgs() {
                let (weight, place) = (weight_min.max(sizes.shard_bytes(pg) as f64), situation.mapping.place(pg));
                for id in place.up_osds() {
                    let osd = osds.entry(id).or_default();
                    osd.load += weight;
                    osd.pgs.push(pg);
                    osd.primaries += usize::from(place.up_primary == Some(id));
                    pool_load += weight;
                }
                pgs.insert(pg, Pg { weight, up: place.up });
            }
            let mut weights = rule_weights(map, pool.crush_rule);
            weights.retain(|osd, weight| *weight > 0 && map.is_up(*osd));
            let sum: f64 = weights.values().map(|weight| *weight as f64).sum();
            for (osd, weight) in weights {
                osds.entry(osd).or_default().share += pool_load * weight as f64 / sum;
            }
        }
        osds.retain(|_, osd| osd.share > 0.0);
        Self { osds, pgs }
    }
}

/// Measures how evenly the up sets spread the data.
pub fn distribution(situation: &Situation) -> Distribution {
    let sizes = Sizes::of(situation);
    let row = |(id, osd): (OsdId, Osd)| OsdShare {
        osd: id,
        bytes: osd.pgs.iter().map(|pg| sizes.shard_bytes(*pg)).sum(),
        fill: osd.fill_with(0.0),
        pgs: osd.pgs.len(),
        primaries: osd.primaries,
    };
    let osds: Vec<OsdShare> = Loads::of(situation, &sizes).osds.into_iter().map(row).collect();
    Distribution { excess: osds.iter().map(|osd| osd.fill - 1.0).fold(0.0, f64::max), osds }
}

/// Plans one round. The plan is empty when no allowed change helps.
pub fn plan(situation: &Situation, limits: Limits) -> Plan {
    let sizes = Sizes::of(situation);
    let loads = Loads::of(situation, &sizes);
    let permille = situation.map().full_ratios.backfillfull_permille;
    let total: f64 = loads.osds.values().map(|osd| osd.load).sum();
    let mut search = Search {
        sizes,
        remapper: Remapper::new(&situation.mapping),
        ranking: loads.osds.iter().map(|(id, osd)| (osd.rank(), *id)).collect(),
        room: loads.osds.keys().map(|id| (*id, situation.room(*id, permille).unwrap_or(0.0))).collect(),
        loads,
        budget: total * limits.misplaced_ratio,
        moved: 0.0,
    };
    // An OSD that cannot give anything away is not tried again in this round.
    let mut stuck = BTreeSet::new();
    while search.remapper.changed_count() < limits.changes {
        let fullest = search.ranking.iter().rev().find(|(_, osd)| !stuck.contains(osd));
        let Some(&(_, source)) = fullest.filter(|(rank, _)| f64::from_bits(*rank) > 1.0 + TOLERANCE) else { break };
        if !search.relieve(source) {
            stuck.insert(source);
        }
    }
    let (bytes, changes) = (whole(search.moved), search.remapper.into_changes());
    if changes.is_empty() {
        return Plan { changes: primaries::plan(&situation.mapping, limits.changes), bytes: 0 };
    }
    Plan { changes, bytes }
}

struct Search<'a> {
    sizes: Sizes<'a>,
    remapper: Remapper<'a>,
    loads: Loads,
    /// OSDs from the emptiest to the fullest.
    ranking: BTreeSet<(u64, OsdId)>,
    /// Bytes that each OSD can still receive before it is backfillfull.
    room: BTreeMap<OsdId, f64>,
    budget: f64,
    moved: f64,
}

impl Search<'_> {
    /// Moves the best PG of `source` to the emptiest OSD that can take one. Returns false if there is no such move.
    fn relieve(&mut self, source: OsdId) -> bool {
        let from = &self.loads.osds[&source];
        let ceiling = from.fill_with(0.0) - GAIN_MIN;
        let is_first = self.remapper.changed_count() == 0;
        let weight_min = from.pgs.iter().map(|pg| self.loads.pgs[pg].weight).fold(f64::INFINITY, f64::min);
        if !is_first && weight_min > self.budget {
            return false;
        }
        let mut targets = self.ranking.iter().take_while(|(rank, _)| f64::from_bits(*rank) < ceiling);
        let found = targets.find_map(|&(_, target)| {
            let to = &self.loads.osds[&target];
            if to.fill_with(weight_min) >= ceiling {
                return None;
            }
            // Where the estimates miss what the devices report, a move must also help by the reports.
            let (reported_ceiling, unexplained) =
                (from.fill_with(self.sizes.unexplained_bytes(source)), self.sizes.unexplained_bytes(target));
            let candidates = from.pgs.iter().filter_map(|id| {
                let pg = &self.loads.pgs[id];
                let fill = from.fill_with(-pg.weight).max(to.fill_with(pg.weight));
                let is_possible = fill < ceiling
                    && to.fill_with(pg.weight + unexplained) < reported_ceiling
                    && (is_first || pg.weight <= self.budget)
                    && pg.weight < self.room[&target]
                    && self.remapper.allows(id.pool, &pg.up, source, target);
                is_possible.then_some((fill.to_bits(), *id))
            });
            let candidates: BTreeSet<(u64, PgId)> = candidates.collect();
            let (_, pg) = candidates.into_iter().find(|(_, pg)| self.remapper.replace(*pg, source, target))?;
            Some((pg, target))
        });
        found.map(|(pg, target)| self.record(pg, source, target)).is_some()
    }

    fn record(&mut self, id: PgId, source: OsdId, target: OsdId) {
        let pg = self.loads.pgs.get_mut(&id).expect("the PG was a candidate");
        pg.up = self.remapper.place(id).up;
        for (osd_id, change) in [(source, -pg.weight), (target, pg.weight)] {
            let osd = self.loads.osds.get_mut(&osd_id).expect("ranked OSDs have a share");
            self.ranking.remove(&(osd.rank(), osd_id));
            osd.load += change;
            osd.pgs.retain(|other| *other != id);
            osd.pgs.extend((osd_id == target).then_some(id));
            self.ranking.insert((osd.rank(), osd_id));
        }
        *self.room.entry(target).or_default() -= pg.weight;
        self.budget -= pg.weight;
        self.moved += self.sizes.shard_bytes(id) as f64;
    }
}
