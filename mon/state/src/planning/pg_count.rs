//! Counts the PGs that the loss of each failure domain would harm, and follows changes PG by PG (decision 0761).
//!
//! Invariants
//! 1. A pool's tally is the sum of its counted PGs.
//! 2. A PG that is not pending is counted as the last map and the last reports describe it.
//! 3. One step does about [`WORK_PER_ROUND`] at most.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use map::{ClusterMap, Pool, PublishedMap};
use protection::{Copies, Place, Tally, Topology};
use types::{OsdId, PgId, PoolId};

/// Some tens of milliseconds. Visiting a PG is one unit of work, and so is adding it to a tally or removing it.
const WORK_PER_ROUND: usize = 24_576;
/// The work of placing a PG.
const WORK_PER_PLACEMENT: usize = 2;
/// Each round copies the leader's memory, and then those chunks in which a PG changes.
const PGS_PER_CHUNK: usize = 256;

/// The present and the planned copies of a PG. `None` if it is not counted, because its report is not conclusive.
type Counted = Option<[Copies; 2]>;

/// The copies that each unhealthy PG has reported. `None` for a report that is not conclusive.
pub(crate) type Reported = BTreeMap<PgId, Option<Copies>>;

#[derive(Debug, Clone)]
struct PoolCount {
    tally: Tally,
    chunks: Vec<Arc<Vec<Counted>>>,
    /// The PGs that are `None`.
    uncounted: u32,
}

#[derive(Debug, Clone)]
pub(crate) struct PgCount {
    map: Arc<PublishedMap>,
    places: Arc<BTreeMap<OsdId, Place>>,
    reported: Arc<Reported>,
    pools: BTreeMap<PoolId, PoolCount>,
    pending: Vec<PgId>,
}

/// The keys whose values differ.
fn changed<V: PartialEq>(old: &BTreeMap<PgId, V>, new: &BTreeMap<PgId, V>) -> impl Iterator<Item = PgId> {
    let (mut old, mut pgs) = (old.iter().peekable(), Vec::new());
    for (pg, value) in new {
        while let Some((gone, _)) = old.next_if(|(known, _)| *known < pg) {
            pgs.push(*gone);
        }
        if old.next_if(|(known, _)| *known == pg).is_none_or(|(_, before)| before != value) {
            pgs.push(*pg);
        }
    }
    pgs.into_iter().chain(old.map(|(gone, _)| *gone))
}

/// Whether two maps have the same OSDs, weights, rules and pool sizes, and no OSD has restarted in between.
pub(crate) fn has_same_layout(old: &ClusterMap, new: &ClusterMap) -> bool {
    let osd = |(id, state): (&OsdId, &map::OsdState)| (*id, state.up, state.up_from, state.weight);
    let pool = |pool: &Arc<Pool>| (pool.id, [pool.size, pool.write_min_size(), pool.crush_rule]);
    old.epoch == new.epoch
        || (old.osds.iter().map(osd).eq(new.osds.iter().map(osd))
            && old.pools.values().map(pool).eq(new.pools.values().map(pool))
            && (Arc::ptr_eq(&old.crush, &new.crush) || old.crush == new.crush))
}

/// The PGs that two maps may place differently. `None` if that can be any PG.
pub(crate) fn remapped<'m>(old: &'m ClusterMap, new: &'m ClusterMap) -> Option<impl Iterator<Item = PgId>> {
    (has_same_layout(old, new) && has_same_pgs(old, new)).then(|| changed_exceptions(old, new))
}

fn has_same_pgs(old: &ClusterMap, new: &ClusterMap) -> bool {
    let pgs = |pool: &Arc<Pool>| [pool.pg_num, pool.pgp_num];
    old.pools.values().map(pgs).eq(new.pools.values().map(pgs))
}

fn changed_exceptions<'m>(old: &'m ClusterMap, new: &'m ClusterMap) -> impl Iterator<Item = PgId> {
    changed(&old.pg_temp, &new.pg_temp)
        .chain(changed(&old.pg_upmap, &new.pg_upmap))
        .chain(changed(&old.pg_upmap_items, &new.pg_upmap_items))
}

/// The OSDs that went down, if nothing else has changed the layout or the number of PGs.
fn only_failures(old: &ClusterMap, new: &ClusterMap) -> Option<BTreeSet<OsdId>> {
    let failed: BTreeSet<OsdId> = old.up_osds().map(|(osd, _)| osd).filter(|osd| !new.is_up(*osd)).collect();
    let mut expected = old.clone();
    expected.osds.iter_mut().for_each(|(osd, state)| state.up &= !failed.contains(osd));
    (has_same_layout(&expected, new) && has_same_pgs(old, new)).then_some(failed)
}

impl PgCount {
    /// A count in which all PGs are pending.
    pub fn new(map: &Arc<PublishedMap>, topology: &Topology) -> Self {
        let (places, pending) = (Arc::new(topology.osds.clone()), map.pgs().collect());
        Self { map: Arc::clone(map), places, reported: Arc::default(), pools: BTreeMap::new(), pending }
    }

    /// Whether the OSDs are in the same failure domains as when the count began.
    pub fn fits(&self, topology: &Topology) -> bool {
        *self.places == topology.osds
    }

    /// Marks the PGs whose placement or report may have changed. Returns whether any PG is pending.
    pub fn follow(&mut self, map: &Arc<PublishedMap>, reported: Reported) -> bool {
        let (old, pending_before) = (std::mem::replace(&mut self.map, Arc::clone(map)), self.pending.len());
        if old.epoch != map.epoch {
            let pg_num = |map: &ClusterMap, pool| map.pools.get(&pool).map(|pool| pool.pg_num);
            self.pools.retain(|pool, _| pg_num(&old, *pool) == pg_num(map, *pool));
            match only_failures(&old, map) {
                Some(failed) => {
                    self.mark_pgs_on(&failed);
                    self.pending.extend(changed_exceptions(&old, map));
                }
                None => self.pending.extend(map.pgs()),
            }
        }
        self.pending.extend(changed(&self.reported, &reported));
        self.reported = Arc::new(reported);
        if self.pending.len() > pending_before {
            self.pending.sort();
            self.pending.dedup();
        }
        !self.pending.is_empty()
    }

    /// Marks the counted PGs that have or await a copy on one of these OSDs. That is much cheaper than placing all PGs.
    fn mark_pgs_on(&mut self, osds: &BTreeSet<OsdId>) {
        let is_affected = |copies: &Copies| copies.without(|osd| osds.contains(&osd)) != *copies;
        for (pool, count) in self.pools.iter().filter(|_| !osds.is_empty()) {
            let all = count.chunks.iter().flat_map(|chunk| chunk.iter()).zip(0..);
            let affected = all.filter(|(counted, _)| counted.iter().flatten().any(is_affected));
            self.pending.extend(affected.map(|(_, seed)| PgId { pool: *pool, seed }));
        }
    }

    /// Counts some pending PGs, and returns whether none is left.
    pub fn step(&mut self, topology: &Topology) -> bool {
        let (levels, mut placer, mut work) = (topology.levels(), self.map.placer(), 0);
        while let Some(pg) = self.pending.pop_if(|_| work < WORK_PER_ROUND) {
            let Some(pool) = self.map.pools.get(&pg.pool).filter(|pool| pg.seed < pool.pg_num) else { continue };
            let reported = self.reported.get(&pg);
            // After a start or a failure, very many PGs have no conclusive report, and so need no placement yet.
            let new = (reported != Some(&None)).then(|| {
                work += WORK_PER_PLACEMENT;
                let placement = placer.place(pg);
                let present = reported.cloned().flatten();
                let present = present.unwrap_or_else(|| Copies::complete(pool, placement.acting_osds()));
                [present, Copies::complete(pool, placement.up_osds())]
            });
            let count = self.pools.entry(pool.id).or_insert_with(|| {
                let (empty, chunks) = (Arc::new(vec![None; PGS_PER_CHUNK]), pool.pg_num as usize / PGS_PER_CHUNK + 1);
                PoolCount { tally: Tally::default(), chunks: vec![empty; chunks], uncounted: pool.pg_num }
            });
            let (chunk, index) =
                (&mut count.chunks[pg.seed as usize / PGS_PER_CHUNK], pg.seed as usize % PGS_PER_CHUNK);
            work += 1;
            if chunk[index] == new {
                continue;
            }
            if let Some([present, planned]) = &chunk[index] {
                count.tally.remove(present, planned, topology, &levels);
                (count.uncounted, work) = (count.uncounted + 1, work + 1);
            }
            if let Some([present, planned]) = &new {
                count.tally.add(present, planned, topology, &levels);
                (count.uncounted, work) = (count.uncounted - 1, work + 1);
            }
            Arc::make_mut(chunk)[index] = new;
        }
        self.pending.is_empty()
    }

    /// A pool's tally. `is_complete` says that all PGs without a report are healthy.
    pub fn tally(&self, pool: &Pool, is_complete: bool) -> Tally {
        let count = self.pools.get(&pool.id);
        let mut tally = count.map(|count| count.tally.clone()).unwrap_or_default();
        tally.doubt(count.map_or(pool.pg_num, |count| count.uncounted));
        if !is_complete {
            let listed =
                self.reported.range(PgId { pool: pool.id, seed: 0 }..PgId { pool: pool.id, seed: pool.pg_num });
            tally.doubt(pool.pg_num.saturating_sub(u32::try_from(listed.count()).unwrap_or(u32::MAX)));
        }
        tally
    }

    /// Whether a pool has an unhealthy PG.
    pub fn has_unhealthy(&self, pool: PoolId) -> bool {
        self.reported.range(PgId { pool, seed: 0 }..).next().is_some_and(|(pg, _)| pg.pool == pool)
    }
}
