//! Chooses the replicas and shards that new OSDs receive: they come from the fullest OSDs, and no others move.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use map::{ClusterMap, Mapping, Pool, rule_weights};
use types::{OsdId, PgId};

use crate::model::spread::Spread;

/// The OSDs that a PG is to have.
pub(super) struct Target {
    pub pg: PgId,
    pub osds: Vec<Option<OsdId>>,
    /// Whether nothing else makes the PG move. Otherwise it keeps the new OSDs that CRUSH gives it.
    pub is_settled: bool,
}

impl Target {
    /// The PG stays on `osds`, which it has in the map `before`.
    pub fn new(before: &ClusterMap, pool: &Pool, spread: &Spread, pg: PgId, osds: Vec<Option<OsdId>>) -> Self {
        let is_complete = osds.len() == pool.size as usize && osds.iter().all(Option::is_some);
        Self { pg, is_settled: is_complete && spread.allows(&osds) && before.pg_temp_of(pg).is_none(), osds }
    }

    /// Returns false, and changes nothing, if the PG may not move from one OSD to the other.
    fn replace(&mut self, spread: &Spread, from: OsdId, to: OsdId) -> bool {
        let osds = Vec::from_iter(self.osds.iter().map(|osd| if *osd == Some(from) { Some(to) } else { *osd }));
        let is_allowed = self.is_settled && !self.osds.contains(&Some(to)) && spread.allows(&osds);
        if is_allowed {
            self.osds = osds;
        }
        is_allowed
    }
}

/// Gives each `arriving` OSD its share of a pool by weight. That is at most what CRUSH gives it in the mapping `new`,
/// so an OSD that has already received its part of the unsettled PGs takes no more.
pub(super) fn hand_over(
    new: &Mapping,
    pool: &Pool,
    spread: &Spread,
    arriving: &BTreeSet<OsdId>,
    targets: &mut [Target],
) {
    if arriving.is_empty() {
        return;
    }
    // Both hold indices of `targets`, by OSD.
    let (mut held, mut drawn) = (BTreeMap::<OsdId, BTreeSet<usize>>::new(), BTreeMap::<_, BTreeSet<_>>::new());
    for (index, target) in targets.iter().enumerate() {
        let newcomers = Vec::from_iter(new.raw(target.pg).into_iter().flatten().filter(|osd| arriving.contains(osd)));
        for osd in target.osds.iter().flatten().chain(newcomers.iter().filter(|_| !target.is_settled)) {
            held.entry(*osd).or_default().insert(index);
        }
        for osd in newcomers {
            drawn.entry(osd).or_default().insert(index);
        }
    }
    let weights = rule_weights(new.map(), pool.crush_rule);
    // PGs per weight, halfway through giving or taking one. A move must leave the two OSDs more even.
    let fill = |osd: OsdId, halves: usize| ((halves as u64) << 40) / weights.get(&osd).map_or(1, |it| (*it).max(1));
    let as_giver = |osd: OsdId, pgs: &BTreeSet<usize>| (fill(osd, (2 * pgs.len()).saturating_sub(1)), osd);
    for (taker, drawn) in drawn {
        let mut taken = held.remove(&taker).unwrap_or_default();
        let mut givers: BinaryHeap<_> = held.iter().map(|(osd, pgs)| as_giver(*osd, pgs)).collect();
        while taken.len() < drawn.len()
            && let Some((_, giver)) = givers.pop().filter(|(level, _)| *level > fill(taker, 2 * taken.len() + 1))
        {
            let pgs = held.entry(giver).or_default();
            // A PG that CRUSH gives to the taker may need no upmap.
            let mut candidates = pgs.intersection(&drawn).chain(pgs.iter()).copied();
            if let Some(index) = candidates.find(|index| targets[*index].replace(spread, giver, taker)) {
                pgs.remove(&index);
                taken.insert(index);
                givers.push(as_giver(giver, pgs));
            }
        }
        held.insert(taker, taken);
    }
}
