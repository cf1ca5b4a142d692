//! Who is out: OSDs that stay down, so that their data is copied elsewhere.
//!
//! Ceph: `mon_osd_down_out_interval`, `mon_osd_down_out_subtree_limit`, `mon_osd_min_in_ratio`, flag `noout`.

use std::collections::BTreeMap;

use map::{Change, ClusterFlags, ClusterMap, Weight};
use types::{OsdId, Result, Time};

use super::memory::Memory;
use crate::model::{draft::Draft, entry::LogLevel, hierarchy, settings::Settings};

/// The smallest kind of bucket that is not marked out as a whole. Ceph's default.
const DOWN_OUT_SUBTREE_LIMIT: &str = "rack";

pub(crate) fn plan_out(now: Time, settings: &Settings, memory: &mut Memory, draft: &mut Draft) -> Result<()> {
    note_down(now, memory, draft.map());
    if settings.osd_down_out_interval().is_zero() || draft.map().flags.contains(ClusterFlags::NOOUT) {
        return Ok(());
    }
    let due: Vec<OsdId> = memory
        .down_since
        .iter()
        .filter(|(osd, since)| {
            now.since(**since) + memory.flapping.earlier_down_time(draft.map(), **osd)
                >= settings.osd_down_out_interval()
        })
        .map(|(osd, _)| *osd)
        .collect();
    let mut is_down = BTreeMap::new();
    for osd in due {
        let map = draft.map();
        let Some(state) = map.osds.get(&osd) else { continue };
        if state.flags.contains(ClusterFlags::NOOUT)
            || is_large_subtree_down(map, osd, &mut is_down)
            || !leaves_enough_in(settings, map)
        {
            continue;
        }
        let weight_before_out = Some(state.weight);
        draft.change(Change::OsdWeight { osd, weight: Weight::ZERO, weight_before_out })?;
        let seconds = settings.osd_down_out_interval().as_secs();
        draft.log(LogLevel::Warning, format!("osd.{osd} is out: it was down for {seconds} s"));
        memory.down_since.remove(&osd);
    }
    Ok(())
}

/// Whether `mon_osd_min_in_ratio` allows one more OSD to be marked out automatically.
pub(super) fn leaves_enough_in(settings: &Settings, map: &ClusterMap) -> bool {
    let stay_in = map.osds.values().filter(|state| state.is_in()).count().saturating_sub(1);
    let permille_min = usize::try_from(settings.osd_in_permille_min()).unwrap_or(usize::MAX);
    stay_in.saturating_mul(1000) >= map.osds.len().saturating_mul(permille_min)
}

fn note_down(now: Time, memory: &mut Memory, map: &ClusterMap) {
    for (id, state) in &map.osds {
        if !state.up && state.is_in() {
            memory.down_since.entry(*id).or_insert(now);
        }
    }
    memory.down_since.retain(|id, _| map.osds.get(id).is_some_and(|state| !state.up && state.is_in()));
}

/// Whether a whole rack, or something larger than a rack, lies down around this OSD: then a power feed or a switch is at
/// fault, and copying everything elsewhere would be the wrong answer. The root itself does not count.
///
/// `is_down` keeps the result for each bucket, because every OSD of a failed rack asks again in each round.
fn is_large_subtree_down(map: &ClusterMap, osd: OsdId, is_down: &mut BTreeMap<i32, bool>) -> bool {
    let Some(rack) = map.crush.type_by_name(DOWN_OUT_SUBTREE_LIMIT) else { return false };
    hierarchy::ancestors(&map.crush, osd)
        .into_iter()
        .filter(|bucket| map.crush.item_type(*bucket).is_some_and(|kind| kind >= rack))
        .filter(|bucket| map.crush.parent_of(*bucket).is_some())
        .any(|bucket| {
            let all_down = || !hierarchy::osds_below(&map.crush, bucket).into_iter().any(|member| map.is_up(member));
            *is_down.entry(bucket).or_insert_with(all_down)
        })
}
