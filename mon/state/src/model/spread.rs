//! What a CRUSH rule guarantees: how many replicas or shards of a PG each failure domain gets at most.

use std::collections::{BTreeMap, BTreeSet};

use crush::Step;
use map::{ClusterMap, Pool};
use types::OsdId;

use super::hierarchy::osd_of;

/// The limits of one pool.
pub(crate) struct Spread {
    /// For each step that chooses buckets, their type and the most members that one of them holds.
    limits: Vec<(i32, usize)>,
    /// For each OSD that the rule can choose, its bucket for each limit.
    domains: BTreeMap<OsdId, Vec<Option<i32>>>,
}

impl Spread {
    /// `None` for a rule with several `take` steps, whose parts may overlap.
    pub fn of(map: &ClusterMap, pool: &Pool) -> Option<Self> {
        let steps = &map.crush.rule(pool.crush_rule)?.steps;
        let mut takes = steps.iter().filter_map(|step| if let Step::Take { item } = step { Some(*item) } else { None });
        let root = takes.next().filter(|_| takes.next().is_none())?;
        let (mut limits, mut below) = (Vec::new(), 1usize);
        for (count, type_id) in steps.iter().rev().filter_map(Step::choice) {
            limits.extend((type_id != 0).then_some((type_id, below)));
            let count = i64::from(count) + if count > 0 { 0 } else { i64::from(pool.size) };
            below = below.saturating_mul(usize::try_from(count).unwrap_or(0));
        }
        let (mut domains, mut seen) = (BTreeMap::new(), BTreeSet::new());
        let mut pending = vec![(root, vec![None; limits.len()])];
        while let Some((item, mut above)) = pending.pop() {
            if let Some(osd) = osd_of(item) {
                domains.insert(osd, above);
            } else if let Some(bucket) = map.crush.bucket(item).filter(|_| seen.insert(item)) {
                for (_, own) in
                    limits.iter().zip(&mut above).filter(|((kind, _), _)| *kind == i32::from(bucket.type_id()))
                {
                    *own = Some(item);
                }
                let weighted = bucket.weighted_items().into_iter().filter(|(_, weight)| *weight > 0);
                pending.extend(weighted.map(|(child, _)| (child, above.clone())));
            }
        }
        Some(Self { limits, domains })
    }

    /// A bucket that holds more of these members than the rule allows, and how many it holds.
    pub fn crowded(&self, members: &[Option<OsdId>]) -> Option<(i32, usize)> {
        self.limits.iter().enumerate().find_map(|(index, (_, most))| {
            let buckets = || members.iter().flatten().filter_map(|osd| self.domains.get(osd)?[index]);
            let counted = |bucket| (bucket, buckets().filter(|other| *other == bucket).count());
            buckets().map(counted).find(|(_, count)| count > most)
        })
    }

    /// Whether the rule could have chosen these members.
    pub fn allows(&self, members: &[Option<OsdId>]) -> bool {
        let is_located = |osd| self.domains.get(osd).is_some_and(|above| above.iter().all(Option::is_some));
        members.iter().flatten().all(is_located) && self.crowded(members).is_none()
    }

    /// The most members of one PG that can be on these OSDs.
    pub fn most_on(&self, osds: &[OsdId]) -> usize {
        let reached: Vec<_> = osds.iter().filter_map(|osd| self.domains.get(osd)).collect();
        let within = |(index, (_, most)): (usize, &(i32, usize))| {
            reached.iter().map(|above| above[index]).collect::<BTreeSet<_>>().len().saturating_mul(*most)
        };
        self.limits.iter().enumerate().map(within).fold(reached.len(), usize::min)
    }
}
