//! Redirects backfill that waits for a backfillfull OSD.

use std::collections::BTreeMap;

use map::Remapper;
use types::OsdId;

use crate::{Plan, Situation, sizes::Sizes};

/// Gives up to `changes` PGs another target for each backfill to a backfillfull OSD. An OSD that still has the data is
/// preferred, and then the one with the most room. No more data becomes misplaced.
pub fn relieve_backfill(situation: &Situation, changes: usize) -> Plan {
    let (map, sizes) = (situation.map(), Sizes::of(situation));
    let usable = map.in_osds().filter(|(_, state)| state.up);
    let mut room: BTreeMap<OsdId, f64> = usable
        .filter_map(|(osd, _)| Some((osd, situation.room(osd, map.full_ratios.backfillfull_permille)?)))
        .collect();
    let mut blocked = Vec::new();
    let measured = room.clone();
    for (pg, place) in situation.mapping.places() {
        for target in place.up_osds().filter(|osd| !place.acting.contains(&Some(*osd))) {
            if measured.get(&target).is_some_and(|room| *room <= 0.0) {
                blocked.push((pg, target));
            }
            room.entry(target).and_modify(|room| *room -= sizes.shard_bytes(pg) as f64);
        }
    }
    let (mut remapper, mut bytes) = (Remapper::new(&situation.mapping), 0);
    for (pg, full) in blocked {
        if remapper.changed_count() >= changes {
            break;
        }
        let (place, is_replicated) = (situation.mapping.place(pg), map.pools[&pg.pool].erasure().is_none());
        let has_data = |osd: OsdId| {
            let mut positions = place.up.iter().zip(&place.acting);
            positions.any(|(up, acting)| *acting == Some(osd) && (is_replicated || *up == Some(full)))
        };
        let size = sizes.shard_bytes(pg);
        let mut targets: Vec<OsdId> =
            room.keys().copied().filter(|osd| has_data(*osd) || room[osd] > size as f64).collect();
        targets.sort_by(|one, other| has_data(*other).cmp(&has_data(*one)).then(room[other].total_cmp(&room[one])));
        let target = targets.into_iter().find(|target| remapper.replace(pg, full, *target));
        if let Some(target) = target.filter(|target| !has_data(*target)) {
            *room.entry(target).or_default() -= size as f64;
            bytes += size;
        }
    }
    Plan { changes: remapper.into_changes(), bytes }
}
