//! What primaries ask for: a raised `up_thru`, temporary acting sets, and that a new placement group is made.
//!
//! Owns: which of these still make sense on the map as it is. A request that came too late changes nothing; the
//! asker has the newer map soon and asks anew.

use std::{collections::BTreeSet, sync::Arc};

use map::{Change, ClusterMap, HOLE};
use types::{
    BootNonce, Epoch, Error, OsdId, PgId, Result,
    simulation::{Bug, planted},
};

use super::memory::Memory;
use crate::model::draft::Draft;

/// Placement groups in one request; an OSD that leads more sends several.
const SETS_MAX: usize = 10_000;

pub(crate) fn plan_up_thru(draft: &mut Draft, osd: OsdId, nonce: BootNonce, epoch: Epoch) -> Result<()> {
    let state = draft.map().osds.get(&osd).filter(|state| state.up && state.nonce == nonce);
    let Some(state) = state else {
        return Err(Error::refresh_map(format!("this instance of osd.{osd} is not up")));
    };
    let epoch = epoch.min(draft.base().epoch());
    if state.up_thru >= epoch || planted(Bug::UpThruNotRecorded) {
        Ok(())
    } else {
        draft.change(Change::OsdUpThru { osd, epoch })
    }
}

pub(crate) fn plan_pg_temp(draft: &mut Draft, osd: OsdId, sets: &[(PgId, Vec<OsdId>)]) -> Result<()> {
    if sets.len() > SETS_MAX {
        return Err(Error::invalid(format!(
            "the request has {} pg_temp mappings; the limit is {SETS_MAX}",
            sets.len()
        )));
    }
    if !draft.map().osds.get(&osd).is_some_and(|state| state.up) {
        return Err(Error::refresh_map(format!("osd.{osd} is not up")));
    }
    let base = draft.base().clone();
    for (pg, set) in sets {
        let exists = draft.map().pools.get(&pg.pool).is_some_and(|pool| pg.seed < pool.pg_num);
        if !exists {
            continue;
        }
        let place = base.place(*pg);
        if place.acting_primary != Some(osd) && place.up_primary != Some(osd) {
            continue;
        }
        let pool = &draft.map().pools[&pg.pool];
        let is_erasure_coded = pool.erasure().is_some();
        let (set, primary) = match set.split_last() {
            Some((primary, shards))
                if is_erasure_coded
                    && shards.len() == pool.size as usize
                    && shards.contains(primary)
                    && draft.map().is_up(*primary) =>
            {
                (shards, Some(*primary))
            }
            _ => (&set[..], None),
        };
        let up: Vec<OsdId> = place.up.iter().map(|osd| osd.unwrap_or(HOLE)).collect();
        if !is_usable(draft.map(), *pg, set) || set.is_empty() && planted(Bug::TemporarySetsStay) {
            continue;
        }
        // Ceph: a pg_temp request ends a primary_temp.
        if is_erasure_coded && draft.map().primary_temp.get(pg).copied() != primary {
            draft.change(Change::PrimaryTemp(*pg, primary))?;
        }
        let wanted = if set == up { &[] } else { set };
        draft.map().pg_temp_changes(*pg, wanted).into_iter().try_for_each(|change| draft.change(change))?;
    }
    Ok(())
}

/// Whether a temporary set may be published: it fits the pool's size and all its OSDs are up. Only erasure-coded pools
/// can have holes and repeated OSDs.
fn is_usable(map: &ClusterMap, pg: PgId, set: &[OsdId]) -> bool {
    let Some(pool) = map.pools.get(&pg.pool) else { return false };
    let members: BTreeSet<&OsdId> = set.iter().filter(|osd| **osd != HOLE).collect();
    let alive = members.iter().all(|member| map.osds.get(member).is_some_and(|state| state.up));
    set.len() <= pool.size as usize
        && (members.len() == set.len() || !pool.kind.shifts())
        && (set.is_empty() || !members.is_empty())
        && alive
}

pub(crate) fn plan_pgs_created(draft: &mut Draft, pgs: &[PgId]) -> Result<()> {
    for pg in pgs {
        if draft.map().creating_pgs.contains(pg) {
            draft.change(Change::PgCreated(*pg))?;
        }
    }
    Ok(())
}

/// Removes exceptions that outlived their reason. Looked for once in each epoch, before anything else is planned.
pub(crate) fn plan_stale_exceptions(memory: &mut Memory, draft: &mut Draft) -> Result<()> {
    let base = Arc::clone(draft.base());
    if memory.exceptions_seen_in == Some(base.epoch()) {
        return Ok(());
    }
    memory.exceptions_seen_in = Some(base.epoch());
    map::stale_exceptions(&base).into_iter().try_for_each(|change| draft.change(change))
}
