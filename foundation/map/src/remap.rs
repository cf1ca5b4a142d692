//! Moves single replicas or shards of placement groups (PGs) with `pg_upmap_items`, within the limits of the pool's rule.
//!
//! Invariants
//! 1. Each replacement takes effect exactly: the PG's up set afterwards is the one before with one OSD replaced.
//! 2. Where a rule spreads replicas over buckets of a type, they are still in different buckets of that type, and in the
//!    same bucket of each type that an earlier step of the rule chose.

use std::collections::{BTreeMap, BTreeSet};

use crush::Step;
use types::{OsdId, PgId, PoolId};

use crate::{Change, ClusterMap, Mapping, Placement, Pool};

/// A copy of a map that collects replacements.
#[derive(Debug)]
pub struct Remapper<'a> {
    mapping: &'a Mapping,
    map: ClusterMap,
    domains: BTreeMap<PoolId, Domains>,
    changed: BTreeSet<PgId>,
}

impl<'a> Remapper<'a> {
    /// Starts from the mapping's map. Pools whose rules have several `take` or `emit` steps are not covered.
    pub fn new(mapping: &'a Mapping) -> Self {
        let map = mapping.map().map().clone();
        let domains = map.pools.values().filter_map(|pool| Some((pool.id, Domains::of(&map, pool)?))).collect();
        Self { mapping, map, domains, changed: BTreeSet::new() }
    }

    /// Whether PGs of this pool can be remapped.
    pub fn covers(&self, pool: PoolId) -> bool {
        self.domains.contains_key(&pool)
    }

    /// Whether the pool's rule lets `to` take the position of `from` in the set `members`.
    pub fn allows(&self, pool: PoolId, members: &[Option<OsdId>], from: OsdId, to: OsdId) -> bool {
        !members.contains(&Some(to)) && self.domains.get(&pool).is_some_and(|domains| domains.allow(members, from, to))
    }

    /// Where a PG is with the replacements made so far.
    pub fn place(&self, pg: PgId) -> Placement {
        let pool = self.map.pools.get(&pg.pool);
        pool.map_or_else(Placement::default, |pool| self.map.finish_placement(pool, pg, self.mapping.raw(pg)))
    }

    /// Replaces one OSD of a PG. Returns false, and changes nothing, if the rule forbids it or it would not take effect.
    pub fn replace(&mut self, pg: PgId, from: OsdId, to: OsdId) -> bool {
        let Some(pool) = self.map.pools.get(&pg.pool).cloned() else { return false };
        let before = self.place(pg);
        if !self.allows(pg.pool, &before.up, from, to) {
            return false;
        }
        let old = self.map.pg_upmap_items.get(&pg).cloned();
        let mut pairs = old.clone().unwrap_or_default();
        // A copy that was replaced before is replaced anew; one that comes home needs no replacement.
        match pairs.iter_mut().find(|(_, target)| *target == from) {
            Some(pair) => pair.1 = to,
            None => pairs.push((from, to)),
        }
        pairs.retain(|(source, target)| source != target);
        set_pairs(&mut self.map, pg, &pairs);
        let after = self.place(pg);
        let mut expected: Vec<_> =
            before.up.iter().map(|osd| if *osd == Some(from) { Some(to) } else { *osd }).collect();
        let mut found = after.up.clone();
        if pool.kind.shifts() {
            // Affinity may let another member lead.
            expected.sort_unstable();
            found.sort_unstable();
        }
        if expected != found || pairs.len() > crate::UPMAP_ITEMS_PER_PG_MAX {
            set_pairs(&mut self.map, pg, &old.unwrap_or_default());
            return false;
        }
        self.changed.insert(pg);
        true
    }

    /// Removes the replacements of every PG that they place against its rule. This happens when CRUSH later moves
    /// another replica into the failure domain of a replacement, when the rule or the hierarchy changes, or when the
    /// CRUSH weight of a replacement becomes zero.
    pub fn drop_violations(&mut self) {
        let violates = |pg: PgId, pairs: &[(OsdId, OsdId)]| {
            let Some(domains) = self.domains.get(&pg.pool) else { return false };
            let Placement { up, raw, .. } = self.place(pg);
            pairs.iter().filter(|(_, to)| up.contains(&Some(*to)) && !raw.contains(&Some(*to))).any(|(from, to)| {
                let others: Vec<_> = up.iter().copied().filter(|member| *member != Some(*to)).collect();
                !domains.allow(&others, *from, *to)
            })
        };
        let items = self.map.pg_upmap_items.iter();
        let violating: Vec<PgId> = items.filter(|(pg, pairs)| violates(**pg, pairs)).map(|(pg, _)| *pg).collect();
        for pg in violating {
            set_pairs(&mut self.map, pg, &[]);
            self.changed.insert(pg);
        }
    }

    /// The number of PGs changed so far.
    pub fn changed_count(&self) -> usize {
        self.changed.len()
    }

    /// One [`Change::PgUpmapItems`] for each changed PG.
    pub fn into_changes(self) -> Vec<Change> {
        self.changed.iter().map(|pg| Change::PgUpmapItems(*pg, self.map.pg_upmap_items.get(pg).cloned())).collect()
    }
}

/// Which buckets the rule of a pool tells apart, and where every OSD stands in them.
#[derive(Debug)]
struct Domains {
    /// Per OSD that the rule can reach the bucket of each type that the rule chooses, in the rule's order.
    buckets: BTreeMap<OsdId, Vec<Option<i32>>>,
    /// Whether copies must be in different buckets of the last type: it is not the device itself.
    last_is_bucket: bool,
}

impl Domains {
    fn of(map: &ClusterMap, pool: &Pool) -> Option<Self> {
        let rule = map.crush.rule(pool.crush_rule)?;
        let (mut takes, mut emits, mut types) = (Vec::new(), 0, Vec::new());
        for step in &rule.steps {
            match *step {
                Step::Take { item } => takes.push(item),
                Step::Emit => emits += 1,
                _ => types.extend(step.choice().map(|(_, type_id)| type_id)),
            }
        }
        let [root] = takes.as_slice() else { return None };
        if emits != 1 {
            return None;
        }
        let last_is_bucket = *types.last()? != 0;
        let mut buckets = BTreeMap::new();
        let mut pending = vec![(*root, vec![None; types.len()])];
        while let Some((item, mut above)) = pending.pop() {
            if let Ok(osd) = u32::try_from(item).map(OsdId) {
                buckets.insert(osd, above);
                continue;
            }
            let Some(bucket) = map.crush.bucket(item) else { continue };
            for (type_id, place) in types.iter().zip(&mut above) {
                if *type_id == i32::from(bucket.type_id()) {
                    *place = Some(item);
                }
            }
            let weighted = bucket.weighted_items().into_iter().filter(|(_, weight)| *weight > 0);
            pending.extend(weighted.map(|(item, _)| (item, above.clone())));
        }
        Some(Self { buckets, last_is_bucket })
    }

    /// Whether `to` may stand where `from` stands among the members.
    fn allow(&self, members: &[Option<OsdId>], from: OsdId, to: OsdId) -> bool {
        let (Some(old), Some(new)) = (self.buckets.get(&from), self.buckets.get(&to)) else { return false };
        let (Some((old_last, old_outer)), Some((new_last, new_outer))) = (old.split_last(), new.split_last()) else {
            return false;
        };
        let others = members.iter().flatten().filter(|osd| **osd != from);
        let mut taken = others.filter_map(|osd| self.buckets.get(osd)?.last());
        old_outer == new_outer
            && (!self.last_is_bucket
                || new_last == old_last
                || new_last.is_some() && taken.all(|last| last != new_last))
    }
}

fn set_pairs(map: &mut ClusterMap, pg: PgId, pairs: &[(OsdId, OsdId)]) {
    if pairs.is_empty() {
        map.pg_upmap_items.remove(&pg);
    } else {
        map.pg_upmap_items.insert(pg, pairs.to_vec());
    }
}
