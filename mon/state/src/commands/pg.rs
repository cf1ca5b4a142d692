//! Placement groups: where they are by the map, and how they are by the manager's digest.

use std::collections::{BTreeMap, BTreeSet};

use map::{Change, ClusterMap, HOLE, PgCondition, Placement, Pool};
use replies::pg::{Pg, PgSums};
use serde_json::{Value, json};
use types::{Error, ObjectName, OsdId, PgId, Result, limits};
use wire::{PgStateFlags, PgStatistics};

use super::{Arguments, CommandAnswer, Draft, View, answer_json, answer_status};
use crate::planning::view::{is_unreported, pool_by_name};

/// What a set looks like in JSON: a hole is Ceph's 2147483647.
const NONE: u32 = 0x7fff_ffff;

fn set(osds: &[Option<OsdId>]) -> Vec<u32> {
    osds.iter().map(|osd| osd.map_or(NONE, |osd| osd.0)).collect()
}

fn primary(osd: Option<OsdId>) -> i64 {
    osd.map_or(-1, |osd| i64::from(osd.0))
}

pub(super) fn osd_map(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let map = view.map.map();
    let pool = pool_by_name(map, arguments.text("pool"))?;
    let mut name = ObjectName::new(arguments.text("object"));
    if let Some(namespace) = arguments.text_if("nspace") {
        name.namespace = namespace.as_bytes().to_vec();
    }
    name.check()?;
    let (pg, hash) = view.map.object_pg(pool.id, &name)?;
    let place = view.map.place(pg);
    let mut answer = answer_json(&json!({
        "epoch": map.epoch,
        "pool": pool.name,
        "pool_id": pool.id,
        "objname": arguments.text("object"),
        "raw_pgid": format!("{}.{hash:x}", pool.id),
        "pgid": pg,
        "up": set(&place.up),
        "up_primary": primary(place.up_primary),
        "acting": set(&place.acting),
        "acting_primary": primary(place.acting_primary),
    }));
    answer.status = format!(
        "osdmap e{} pool '{}' ({}) object '{}' -> pg {}.{hash:x} ({pg}) -> up ({}, p{}) acting ({}, p{})",
        map.epoch,
        pool.name,
        pool.id,
        arguments.text("object"),
        pool.id,
        brackets(&place.up),
        primary(place.up_primary),
        brackets(&place.acting),
        primary(place.acting_primary)
    );
    Ok(answer)
}

/// Ceph: `osd force-create-pg` asks for the confirmation alone. Unlike Ceph: it also refuses while the group serves, and while
/// an OSD that may have a copy could still come back.
pub(super) fn create_anew(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let pg = arguments.pg("pgid");
    let map = draft.map();
    if map.pools.get(&pg.pool).is_none_or(|pool| pg.seed >= pool.pg_num) {
        return Err(Error::not_found(format!("pg {pg} does not exist")));
    }
    if map.creating_pgs.contains(&pg) {
        return Ok(answer_status(format!("pg {pg} is being created")));
    }
    let digest = view.fresh_digest().ok_or_else(|| {
        Error::retry(format!("the state of pg {pg} is unknown because no manager is reporting; try again later"))
    })?;
    let known = digest.pgs_not_clean.iter().find(|known| known.pg == pg);
    if known.is_none() && !lists_all_unclean(view) {
        return Err(Error::invalid(format!(
            "the manager's list of unclean PGs is incomplete, and omits pg {pg}; first deal with the PGs that \
             `health detail` names"
        )));
    }
    if known.is_some_and(|known| known.state.contains(PgStateFlags::DIVERGED)) {
        return Err(Error::invalid(format!(
            "pg {pg} has diverged, so its data still exists; give up one side with `osd lost` instead"
        )));
    }
    let is_lost = |state: PgStateFlags| {
        is_unreported(state)
            || [PgStateFlags::DOWN, PgStateFlags::INCOMPLETE, PgStateFlags::STALE]
                .iter()
                .any(|flag| state.contains(*flag))
    };
    let Some(lost) = known.filter(|known| is_lost(known.state)) else {
        let state = known.map_or_else(|| "active+clean".to_owned(), |known| known.state.to_string());
        return Err(Error::invalid(format!(
            "pg {pg} is {state}, so its data still exists; only a PG that is down, incomplete or stale can be recreated"
        )));
    };
    let may_come_back = |osd: &map::OsdState| !osd.up && osd.lost_at < osd.down_at;
    let absent: Vec<String> =
        map.osds.iter().filter(|(_, osd)| may_come_back(osd)).map(|(id, _)| format!("osd.{id}")).collect();
    if !absent.is_empty() {
        return Err(Error::invalid(format!(
            "{} may still have the data of pg {pg}; start these OSDs, or first mark them lost with `osd lost`",
            absent.join(", ")
        )));
    }
    check_still_lost(view, map, lost)?;
    // A primary that never got the data reports no objects.
    let what = if lost.objects > 0 || lost.state.contains(PgStateFlags::ACTIVE) {
        format!("{} objects with {} bytes, as last reported", lost.objects, lost.bytes)
    } else {
        "an unknown number of objects".to_owned()
    };
    if !arguments.is_confirmed("yes_i_really_mean_it") {
        return Err(Error::invalid(format!(
            "pg {pg} would be recreated empty, and its contents ({what}) would be lost permanently; add --yes-i-really-mean-it"
        )));
    }
    draft.change(Change::PgRenewed(pg))?;
    super::lost_pgs::record(draft, pg)?;
    Ok(answer_status(format!("pg {pg} is being recreated empty; its contents are lost: {what}")))
}

/// Refuses a report from before an OSD's start, loss or removal, or from an OSD that is no longer the primary.
fn check_still_lost(view: &View<'_>, map: &ClusterMap, report: &PgStatistics) -> Result<()> {
    let pg = report.pg;
    if view.map.place(pg).acting_primary.is_none() {
        // Until a PG has all its replicas in place, its former OSDs keep theirs. An OSD that was down keeps it longer.
        let incomplete = [PgStateFlags::DEGRADED, PgStateFlags::UNDERSIZED, PgStateFlags::REMAPPED];
        let was_complete =
            report.state.contains(PgStateFlags::ACTIVE) && !incomplete.iter().any(|flag| report.state.contains(*flag));
        let may_hold = |(osd, state): &(OsdId, &map::OsdState)| {
            !was_complete || report.acting.contains(osd) || state.up_from > report.epoch
        };
        let Some((holder, _)) = map.up_osds().find(may_hold) else { return Ok(()) };
        return Err(Error::invalid(format!(
            "pg {pg} is mapped to no running OSD, but osd.{holder} is up and may have its data; mark the lost OSDs out \
             and the running ones in, and check the pool's CRUSH rule"
        )));
    }
    if is_unreported(report.state) || report.state.contains(PgStateFlags::STALE) {
        return Err(Error::retry(format!("the primary of pg {pg} has not reported yet; try again later")));
    }
    // Not `retry`: a client would repeat the command before that OSD has announced its replica.
    if let Some((osd, _)) = map.up_osds().find(|(_, state)| state.up_from > report.epoch) {
        return Err(Error::invalid(format!(
            "osd.{osd} has just started and may have the data of pg {pg}; check the PG's state again"
        )));
    }
    if let Some((osd, _)) = map.osds.iter().find(|(_, state)| state.lost_at > report.epoch) {
        return Err(Error::retry(format!(
            "pg {pg} has not reported since osd.{osd} was marked lost, and may recover without it; try again later"
        )));
    }
    if view.memory.osds_unchanged_since(map).is_none_or(|epoch| epoch > report.epoch) {
        return Err(Error::retry(format!(
            "pg {pg} has not reported since the last change of the OSDs, and may recover without one that was removed; \
             try again later"
        )));
    }
    Ok(())
}

fn brackets(osds: &[Option<OsdId>]) -> String {
    let names: Vec<String> = osds.iter().map(|osd| osd.map_or("NONE".to_owned(), |osd| osd.to_string())).collect();
    format!("[{}]", names.join(","))
}

pub(super) fn map_of(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let pg = arguments.pg("pgid");
    let exists = view.map.map().pools.get(&pg.pool).is_some_and(|pool| pg.seed < pool.pg_num);
    if !exists {
        return Err(Error::not_found(format!("pg {pg} does not exist")));
    }
    let place = view.map.place(pg);
    Ok(answer_json(&json!({
        "epoch": view.map.epoch(),
        "raw_pgid": pg,
        "pgid": pg,
        "up": set(&place.up),
        "acting": set(&place.acting),
    })))
}

/// How many placement groups are in which state. Those that nobody reported, or all when the digest is stale, are
/// `unknown`.
pub(super) fn states(view: &View<'_>) -> BTreeMap<String, u64> {
    let mut states: BTreeMap<String, u64> = BTreeMap::new();
    let total = view.pg_count();
    let mut reported = 0;
    if let Some(digest) = view.fresh_digest() {
        for (state, count) in &digest.pg_states {
            *states.entry(state.to_string()).or_default() += u64::from(*count);
            reported += u64::from(*count);
        }
    }
    if total > reported {
        *states.entry(PgStateFlags::default().to_string()).or_default() += total - reported;
    }
    states
}

pub(super) fn stat(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let states = states(view);
    let by_state: Vec<Value> = states.iter().map(|(name, count)| json!({ "name": name, "num": count })).collect();
    let usage = super::df::Usage::of(view);
    let words: Vec<String> = states.iter().map(|(name, count)| format!("{count} {name}")).collect();
    let mut answer = answer_json(&json!({
        "pg_ready": view.fresh_digest().is_some(),
        "pg_summary": {
            "num_pg_by_state": by_state,
            "num_pgs": view.pg_count(),
            "num_objects": usage.objects,
            "num_bytes": usage.stored_bytes,
            "total_bytes": usage.total_bytes,
            "total_avail_bytes": usage.available_bytes(),
            "total_used_bytes": usage.used_bytes,
            "total_used_raw_bytes": usage.used_bytes,
        },
        "digest_age_ms": view.digest_age_ms(),
    }));
    answer.status = format!("{} pgs: {}", view.pg_count(), words.join(", "));
    Ok(answer)
}

fn describe(pg: PgId, place: &Placement, reported: Option<&PgStatistics>, state: PgStateFlags) -> Pg {
    let scrub = reported.and_then(|reported| reported.scrub.as_ref());
    Pg {
        pgid: pg.to_string(),
        state: state.to_string(),
        up: set(&place.up),
        up_primary: primary(place.up_primary),
        acting: set(&place.acting),
        acting_primary: primary(place.acting_primary),
        version: reported.map(|reported| reported.last_update.to_string()),
        reported_epoch: reported.map(|reported| reported.epoch.0),
        last_epoch_clean: reported.map(|reported| reported.last_epoch_clean.0),
        stat_sum: reported.map(|reported| PgSums {
            num_bytes: reported.bytes,
            num_objects: reported.objects,
            num_objects_degraded: Some(reported.degraded_copies),
            num_objects_misplaced: Some(reported.misplaced_copies),
            num_objects_unfound: Some(reported.unfound_objects),
            left_bytes: Some(reported.left_bytes),
            num_scrub_errors: Some(scrub.map_or(0, |scrub| scrub.errors)),
            num_objects_repaired: Some(scrub.map_or(0, |scrub| scrub.repaired)),
            ..PgSums::default()
        }),
        last_scrub: scrub.map(|scrub| scrub.scrub_version.to_string()),
        last_scrub_stamp_ms: scrub.map(|scrub| scrub.scrub_stamp_ms),
        last_deep_scrub: scrub.map(|scrub| scrub.deep_version.to_string()),
        last_deep_scrub_stamp_ms: scrub.map(|scrub| scrub.deep_stamp_ms),
    }
}

/// Whether a group that the digest does not list is clean for sure: every group was reported, and all that are not clean are
/// listed.
fn lists_all_unclean(view: &View<'_>) -> bool {
    view.fresh_digest().is_some_and(|digest| {
        // Those that are scrubbed or inconsistent are clean, too, and listed all the same.
        let clean = PgStateFlags::ACTIVE.with(PgStateFlags::CLEAN);
        let unclean = digest.pg_states.iter().filter(|(state, _)| *state != clean);
        let unclean: u64 = unclean.map(|(_, count)| u64::from(*count)).sum();
        let reported: u64 = digest.pg_states.iter().map(|(_, count)| u64::from(*count)).sum();
        unclean == digest.pgs_not_clean.len() as u64 && reported == view.pg_count()
    })
}

pub(super) fn reported<'a>(view: &'a View<'_>) -> BTreeMap<PgId, &'a PgStatistics> {
    view.fresh_digest().into_iter().flat_map(|digest| &digest.pgs_not_clean).map(|row| (row.pg, row)).collect()
}

/// What is known of each group's condition on the published map; groups of which nothing is known are not there.
///
/// `whole` is the acting set. Whether enough of it is complete is for [`protection::Copies`] to say.
pub(super) fn conditions(view: &View<'_>) -> BTreeMap<PgId, PgCondition> {
    if view.current_digest().is_none() {
        return BTreeMap::new();
    }
    let (complete, reported) = (lists_all_unclean(view), reported(view));
    let mut placer = view.map.placer();
    let mut conditions = BTreeMap::new();
    for pg in view.map.map().pgs().filter(|pg| !view.is_outdated(*pg)) {
        if let Some(row) = reported.get(&pg) {
            let osds = |set: &[OsdId]| set.iter().copied().filter(|osd| *osd != HOLE).collect::<BTreeSet<_>>();
            let acting = osds(&row.acting);
            let condition = PgCondition {
                active: row.state.contains(PgStateFlags::ACTIVE),
                clean: row.state.contains(PgStateFlags::CLEAN),
                whole: acting.clone(),
                acting,
                up: osds(&row.up),
            };
            conditions.insert(pg, condition);
        } else if complete {
            let place = placer.place(pg);
            let acting: BTreeSet<OsdId> = place.acting_osds().collect();
            let up = place.up_osds().collect();
            conditions.insert(pg, PgCondition { active: true, clean: true, whole: acting.clone(), acting, up });
        }
    }
    conditions
}

fn rows<'m>(view: &View<'_>, pools: impl Iterator<Item = &'m Pool>) -> Vec<Pg> {
    let otherwise =
        if lists_all_unclean(view) { PgStateFlags::ACTIVE.with(PgStateFlags::CLEAN) } else { PgStateFlags::default() };
    let reported = reported(view);
    let mut placer = view.map.placer();
    let earlier = view.memory.digest_map.as_deref().filter(|earlier| earlier.epoch() != view.map.epoch());
    let mut earlier = earlier.map(map::PublishedMap::placer);
    let mut rows = Vec::new();
    for pool in pools {
        for seed in 0..pool.pg_num.min(limits::POOL_PG_NUM_MAX) {
            let pg = PgId { pool: pool.id, seed };
            let (place, report) = (placer.place(pg), reported.get(&pg).copied());
            let mut state = report.map_or(otherwise, |report| report.state);
            let before = earlier.as_mut().map(|earlier| earlier.place(pg));
            // The digest cannot know whether a later placement is clean.
            if before.is_some_and(|before| before.up != place.up || before.acting != place.acting) {
                state = state.without(PgStateFlags::CLEAN);
            }
            let mut row = describe(pg, &place, report.filter(|report| !is_unreported(report.state)), state);
            if let Some(space) = view.fresh_digest().and(view.memory.space.get(pg.into())) {
                let zero = row.has_state("clean").then_some(0);
                let measured = PgSums {
                    num_bytes: space.logical_bytes,
                    num_objects: space.objects,
                    num_objects_degraded: zero,
                    num_objects_misplaced: zero,
                    num_objects_unfound: zero,
                    ..PgSums::default()
                };
                let sums = row.stat_sum.get_or_insert(measured);
                sums.bytes_used = Some(space.data_bytes.saturating_add(space.omap_bytes));
                sums.omap_bytes_used = Some(space.omap_bytes);
            }
            rows.push(row);
        }
    }
    rows
}

/// Every placement group, with what is reported of it.
pub(super) fn all_rows(view: &View<'_>) -> Vec<Pg> {
    rows(view, view.map.map().pools.values().map(AsRef::as_ref))
}

/// The groups of a pool that are inconsistent; refused when that is not known of all of them.
pub(super) fn list_inconsistent(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let pool = pool_by_name(view.map.map(), arguments.text("pool"))?;
    if !lists_all_unclean(view) {
        return Err(Error::retry(
            "the manager's statistics do not cover all PGs yet; try again when `pg stat` shows no unknown PGs",
        ));
    }
    let listed = reported(view);
    let inconsistent = listed.values().filter(|row| row.pg.pool == pool.id);
    let inconsistent = inconsistent.filter(|row| row.state.contains(PgStateFlags::INCONSISTENT));
    Ok(answer_json(&inconsistent.map(|row| row.pg).collect::<Vec<PgId>>()))
}

pub(super) fn ls_by_pool(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let pool = pool_by_name(view.map.map(), arguments.text("poolstr"))?;
    Ok(super::pg_dump::list(view, rows(view, std::iter::once(pool.as_ref()))))
}
