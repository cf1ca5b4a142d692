//! Keeps data where it is when the hierarchy or a rule changes, with upmaps that are called pins here (decision 0812).
//!
//! Invariants
//! 1. A pin is in the epoch of the change, so no OSD starts to move the PG.
//! 2. A pin obeys the pool's rule. The epoch that turns any upmap against the rule removes that upmap.

mod shares;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crush::CrushMap;
use map::{Change, ClusterMap, Mapping, OsdState, Pool, Remapper};
use types::{OsdId, PgId, Release, Result};

use self::shares::Target;
use super::movement::GROUPS_MAX;
use crate::model::{
    draft::{Draft, preview},
    entry::LogLevel,
    hierarchy::{contains_osd, device_of, from_crush},
    spread::Spread,
};

/// Pins the PGs that the draft's map places elsewhere than `before` does, as far as their rules allow. The `arriving`
/// OSDs receive their shares. Returns false, and pins nothing, if a monitor cannot map so many PGs.
pub(crate) fn keep_placement(draft: &mut Draft, before: &ClusterMap, arriving: &BTreeSet<OsdId>) -> Result<bool> {
    if before.pools.values().map(|pool| u64::from(pool.pg_num)).sum::<u64>() > GROUPS_MAX {
        return Ok(false);
    }
    let old = Mapping::of(&preview(before)?);
    let mut new = old.clone();
    new.follow(&preview(draft.map())?);
    let (mut moved, mut spreads) = (Vec::new(), BTreeMap::new());
    for pool in new.map().pools.values() {
        let (Some(was), Some(spread)) = (before.pools.get(&pool.id), Spread::of(new.map(), pool)) else { continue };
        let former = Spread::of(before, was);
        let unmoved = |pg| Target::new(before, pool, &spread, pg, before.upmapped(was, pg, old.raw(pg)));
        let mut targets: Vec<Target> = was.pgs().filter(|pg| pg.seed < pool.pg_num).map(unmoved).collect();
        shares::hand_over(&new, pool, &spread, arriving, &mut targets);
        for Target { pg, osds: held, is_settled } in targets {
            // An earlier pin may hold a set that the rule no longer allows.
            let is_broken = || !spread.allows(&held) && former.as_ref().is_some_and(|former| former.allows(&held));
            if held != new.map().upmapped(pool, pg, new.raw(pg)) || is_broken() {
                remove_upmaps(draft, pg)?;
                moved.push((pg, held, is_settled));
            }
        }
        spreads.insert(pool.id, spread);
    }
    new.follow(&preview(draft.map())?);
    let (mut remapper, mut whole_sets) = (Remapper::new(&new), Vec::new());
    for (pg, held, is_settled) in moved {
        let (pool, raw) = (&new.map().pools[&pg.pool], new.raw(pg));
        // An OSD that still serves the PG has its data, so a move that is under way may as well be cancelled.
        let serving = before.pg_temp_of(pg).unwrap_or_default();
        let stays = |position: usize, osd: &Option<OsdId>| {
            let serves =
                |osd| if pool.kind.shifts() { serving.contains(&osd) } else { serving.get(position) == Some(&osd) };
            osd.is_some_and(|osd| (!is_settled && arriving.contains(&osd)) || serves(osd))
        };
        let is_replaceable = |position, from: &Option<OsdId>, wanted| {
            !stays(position, from) && if pool.kind.shifts() { !held.contains(from) } else { position == wanted }
        };
        // One replacement can make room for another.
        while bring_one_back(&mut remapper, pg, &held, is_replaceable) {}
        // Replacements cannot exchange two shards, so such a set is named as a whole.
        let choose = |(position, (new, old))| *if stays(position, new) { new } else { old };
        let set: Vec<Option<OsdId>> = raw.iter().zip(&held).enumerate().map(choose).collect();
        let usable = set.iter().flatten().filter(|osd| new.map().osds.get(osd).is_some_and(OsdState::is_in));
        let is_valid = usable.collect::<BTreeSet<_>>().len() == pool.size as usize && spreads[&pg.pool].allows(&set);
        if !pool.kind.shifts() && is_valid && set != raw && set != remapper.place(pg).up {
            whole_sets.push((pg, set.into_iter().flatten().collect()));
        }
    }
    remapper.into_changes().into_iter().try_for_each(|change| draft.change(change))?;
    for (pg, set) in whole_sets {
        remove_upmaps(draft, pg)?;
        draft.change(Change::PgUpmap(pg, Some(set)))?;
    }
    Ok(true)
}

/// Replaces an OSD that lacks the data by one that holds it. `is_replaceable` gets the position and the OSD to replace,
/// and the position that the other OSD has held. Returns whether the rule allowed any such replacement.
fn bring_one_back(
    remapper: &mut Remapper<'_>,
    pg: PgId,
    held: &[Option<OsdId>],
    is_replaceable: impl Fn(usize, &Option<OsdId>, usize) -> bool,
) -> bool {
    let up = remapper.place(pg).up;
    let mut absent = held.iter().enumerate().filter(|(_, osd)| !up.contains(osd));
    absent.any(|(wanted, to)| {
        let candidates = up.iter().enumerate().filter(|(position, from)| is_replaceable(*position, from, wanted));
        candidates.filter_map(|(_, from)| from.zip(*to)).any(|(from, to)| remapper.replace(pg, from, to))
    })
}

/// Lets only the new OSDs get data, if the draft boots OSDs for the first time in a cluster of several hosts.
/// CRUSH alone would also move data between the old ones.
pub(crate) fn plan_new_osds(draft: &mut Draft) -> Result<()> {
    let (base, map) = (Arc::clone(draft.base()), draft.map());
    if Arc::ptr_eq(&base.crush, &map.crush) || !base.daemons_support(Release::SEVENTH) {
        return Ok(());
    }
    let booted = map.osds.iter().filter(|(osd, state)| state.up && !base.is_up(**osd)).map(|(osd, _)| *osd);
    let arriving: BTreeSet<OsdId> = booted.filter(|osd| !contains_osd(&base.crush, *osd)).collect();
    let has_other_host =
        |osd: &OsdId| map.osds.values().any(|other| !other.host.is_empty() && other.host != map.osds[osd].host);
    if map.pools.is_empty() || !arriving.iter().any(has_other_host) {
        return Ok(());
    }
    // All other changes of the round keep their effect.
    let mut before = map.clone();
    let mut crush = CrushMap::clone(&before.crush);
    for osd in arriving.iter().filter(|osd| contains_osd(&before.crush, **osd)) {
        crush.reweight(device_of(*osd), 0).map_err(from_crush)?;
    }
    before.crush = Arc::new(crush);
    keep_placement(draft, &before, &arriving).map(drop)
}

fn remove_upmaps(draft: &mut Draft, pg: PgId) -> Result<()> {
    if draft.map().pg_upmap.contains_key(&pg) {
        draft.change(Change::PgUpmap(pg, None))?;
    }
    if draft.map().pg_upmap_items.contains_key(&pg) {
        draft.change(Change::PgUpmapItems(pg, None))?;
    }
    Ok(())
}

/// Whether CRUSH gives every PG the same OSDs in both maps.
fn has_same_inputs(old: &ClusterMap, new: &ClusterMap) -> bool {
    let weight = |(id, osd): (&OsdId, &OsdState)| (*id, osd.weight);
    let pool = |pool: &Arc<Pool>| (pool.id, [pool.size, pool.crush_rule, pool.pgp_num]);
    (Arc::ptr_eq(&old.crush, &new.crush) || old.crush == new.crush)
        && old.osds.iter().map(weight).eq(new.osds.iter().map(weight))
        && old.pools.values().map(pool).eq(new.pools.values().map(pool))
}

/// Removes the upmaps that obey their pool's rule in `before`, and no longer do in the draft. An upmap that the
/// operator set against the rule stays.
///
/// Each round ends with this step. Code that predicts where its change puts the data must take it first, because a PG
/// that loses its upmap moves to other OSDs. Such code passes the map from just before its own change:
/// [`plan_new_osds`] still needs the pins that a first boot has broken earlier in the round.
pub(crate) fn plan_broken_upmaps(draft: &mut Draft, before: &ClusterMap) -> Result<()> {
    if (before.pg_upmap.is_empty() && before.pg_upmap_items.is_empty()) || has_same_inputs(before, draft.map()) {
        return Ok(());
    }
    let (old, new) = (preview(before)?, preview(draft.map())?);
    let (mut old_placer, mut new_placer, mut spreads) = (old.placer(), new.placer(), BTreeMap::new());
    let mut broken: Vec<PgId> = new.pg_upmap.keys().chain(new.pg_upmap_items.keys()).copied().collect();
    broken.sort_unstable();
    broken.dedup();
    broken.retain(|pg| {
        let is_unchanged =
            old.pg_upmap.get(pg) == new.pg_upmap.get(pg) && old.pg_upmap_items.get(pg) == new.pg_upmap_items.get(pg);
        let Some((was, pool)) = old.pools.get(&pg.pool).zip(new.pools.get(&pg.pool)) else { return false };
        let spreads = spreads.entry(pg.pool).or_insert_with(|| Spread::of(&old, was).zip(Spread::of(&new, pool)));
        spreads.as_ref().filter(|_| is_unchanged).is_some_and(|(former, present)| {
            !present.allows(&new.upmapped(pool, *pg, new_placer.place(*pg).raw))
                && former.allows(&old.upmapped(was, *pg, old_placer.place(*pg).raw))
        })
    });
    if !broken.is_empty() {
        let line = format!("removed the upmaps of {} PGs, because they would violate their CRUSH rule", broken.len());
        draft.log(LogLevel::Info, line);
    }
    broken.into_iter().try_for_each(|pg| remove_upmaps(draft, pg))
}
