//! Evens out primaries, which serve all reads, within each replicated pool. No data moves.
//!
//! The primary of an erasure-coded PG follows from the positions of its shards, so those pools are left alone.
//!
//! OSDs with a lowered primary affinity are left out.

use std::collections::BTreeMap;

use map::{Change, Mapping, Weight};
use types::{OsdId, PgId};

/// At most `changes_max` changes that bring each OSD nearer to being primary of `1 / size` of its PGs.
pub(crate) fn plan(mapping: &Mapping, changes_max: usize) -> Vec<Change> {
    let map = mapping.map();
    // A lowered affinity is a decision of the operator, or of the monitors about a slow device.
    let is_willing = |osd: &OsdId| map.osds.get(osd).is_some_and(|state| state.primary_affinity == Weight::ONE);
    let mut chosen: BTreeMap<PgId, OsdId> = BTreeMap::new();
    for pool in map.pools.values().filter(|pool| pool.kind.shifts()) {
        let size = i64::from(pool.size);
        let sets = pool.pgs().map(|pg| (pg, mapping.place(pg).up_osds().collect::<Vec<_>>()));
        let mut sets: Vec<_> =
            sets.filter(|(_, up)| up.len() == pool.size as usize && up.iter().all(is_willing)).collect();
        // Primaries above the OSD's share, in units of 1 / size.
        let mut excess: BTreeMap<OsdId, i64> = BTreeMap::new();
        for (index, osd) in sets.iter().flat_map(|(_, up)| up.iter().enumerate()) {
            *excess.entry(*osd).or_default() += if index == 0 { size - 1 } else { -1 };
        }
        let mut has_changed = true;
        while std::mem::take(&mut has_changed) {
            for (pg, up) in &mut sets {
                let Some(best) = (0..up.len()).min_by_key(|index| excess[&up[*index]]) else { continue };
                if excess[&up[0]] - excess[&up[best]] > size && chosen.len() < changes_max {
                    *excess.entry(up[0]).or_default() -= size;
                    *excess.entry(up[best]).or_default() += size;
                    up.swap(0, best);
                    chosen.insert(*pg, up[0]);
                    has_changed = true;
                }
            }
        }
    }
    chosen.retain(|pg, osd| mapping.place(*pg).up_primary != Some(*osd));
    chosen.into_iter().map(|(pg, osd)| Change::PgUpmapPrimary(pg, Some(osd))).collect()
}
