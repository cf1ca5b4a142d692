//! Spreading placement groups more evenly, by single replacements.
//!
//! Owns: the search for replacements. Does not know: how much data a
//! group holds, or when the cluster is calm enough for movement; whoever asks decides that.
//!
//! The search is greedy and deterministic: from the OSD that is furthest above its share one copy goes to the OSD that is
//! furthest below its own and may take it, until all are near enough or the changes are used up.
//!
//! Invariant: every change brings the two OSDs nearer to their shares, taken together.

use std::collections::{BTreeMap, BTreeSet};

use types::{OsdId, PgId, PoolId};

use crate::{Change, Mapping, Remapper, movement::rule_weights};

/// How far, and at what price.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpmapGoal {
    /// At most so many placement groups are changed.
    pub changes_max: u32,
    /// It is enough when no OSD has so many copies more or less than its share.
    pub deviation_max: u32,
    /// In these pools, all counted together.
    pub pools: Vec<PoolId>,
}

/// Copies in 2^16ths, so that shares need no floating point.
const COPY: i128 = 1 << 16;

/// Replacements that bring the map nearer to the goal; none when it is reached, or when nothing helps.
///
/// Pools whose rules choose in more than one go (several takes or emits) are left as they are: what may replace what in them
/// is not plain.
pub fn balance(mapping: &Mapping, goal: &UpmapGoal) -> Vec<Change> {
    let mut search = Search::new(mapping, &goal.pools.iter().copied().collect());
    let deviation_max = i128::from(goal.deviation_max) * COPY;
    while search.remapper.changed_count() < goal.changes_max as usize
        && search.furthest() > deviation_max
        && search.step()
    {}
    search.remapper.into_changes()
}

/// The state of the search: a map that is changed as it goes.
struct Search<'a> {
    remapper: Remapper<'a>,
    /// Copies above (or below) the share, in 2^16ths.
    deviations: BTreeMap<OsdId, i128>,
    /// Groups that an OSD should hold.
    groups: BTreeMap<OsdId, Vec<PgId>>,
}

impl<'a> Search<'a> {
    fn new(mapping: &'a Mapping, pools: &BTreeSet<PoolId>) -> Self {
        let (map, remapper) = (mapping.map(), Remapper::new(mapping));
        let mut deviations: BTreeMap<OsdId, i128> = BTreeMap::new();
        let mut groups: BTreeMap<OsdId, Vec<PgId>> = BTreeMap::new();
        for pool in pools.iter().filter(|pool| remapper.covers(**pool)).filter_map(|pool| map.pools.get(pool)) {
            let weights = rule_weights(map, pool.crush_rule);
            let weights: BTreeMap<_, _> = weights.into_iter().filter(|(osd, _)| map.is_up(*osd)).collect();
            let sum: i128 = weights.values().map(|weight| i128::from(*weight)).sum();
            let mut copies: i128 = 0;
            for pg in pool.pgs() {
                for osd in mapping.place(pg).up_osds() {
                    *deviations.entry(osd).or_default() += COPY;
                    groups.entry(osd).or_default().push(pg);
                    copies += 1;
                }
            }
            for (osd, weight) in weights.into_iter().filter(|(_, weight)| *weight > 0) {
                *deviations.entry(osd).or_default() -= copies * COPY * i128::from(weight) / sum;
            }
        }
        Self { remapper, deviations, groups }
    }

    /// How far the furthest OSD is from its share.
    fn furthest(&self) -> i128 {
        self.deviations.values().map(|deviation| deviation.abs()).max().unwrap_or(0)
    }

    /// Makes the best replacement. Returns false if there is none.
    fn step(&mut self) -> bool {
        let mut ranked: Vec<(i128, OsdId)> = self.deviations.iter().map(|(osd, above)| (*above, *osd)).collect();
        ranked.sort_unstable();
        for (above, from) in ranked.iter().rev().copied() {
            for (below, to) in ranked.iter().copied() {
                // One copy must bring both together nearer to their shares.
                if above - below <= COPY {
                    break;
                }
                let groups = self.groups.entry(from).or_default();
                if let Some(index) = groups.iter().position(|pg| self.remapper.replace(*pg, from, to)) {
                    let pg = groups.remove(index);
                    self.groups.entry(to).or_default().push(pg);
                    *self.deviations.entry(from).or_default() -= COPY;
                    *self.deviations.entry(to).or_default() += COPY;
                    return true;
                }
            }
        }
        false
    }
}

#[cfg(test)]
mod tests;
