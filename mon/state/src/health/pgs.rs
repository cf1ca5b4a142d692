//! Health checks of placement groups.

use map::{LostPg, fs::FsMap, views::timestamp};
use types::{OsdId, PgId};
use wire::{PgStateFlags, PgStatistics};

use super::{DETAIL_MAX, Problem, inactive};
use crate::planning::{
    shared_devices::{device_with_two, devices, records},
    view::{View, pool_name},
};

/// Inactive or degraded PGs that a check lists. One failed host affects most PGs alike, so a few examples suffice.
const PG_EXAMPLES_MAX: usize = 5;

/// Nobody knows how the placement groups are. Ceph shows them as `unknown` under PG_AVAILABILITY.
pub(super) fn pg_statistics_stale(view: &View<'_>) -> Option<Problem> {
    if view.fresh_digest().is_some() || view.pg_count() == 0 {
        return None;
    }
    let sentence = match view.digest_age_ms() {
        Some(age_ms) => format!("the manager's PG statistics are {} s old", age_ms / 1000),
        None => "no manager has sent PG statistics since the last monitor election or change of managers".to_owned(),
    };
    let summary = format!("state of {} pgs unknown", view.pg_count());
    Some(Problem::new(summary, vec![sentence]))
}

pub(crate) fn describe(view: &View<'_>, row: &PgStatistics) -> String {
    let acting: Vec<String> =
        row.acting.iter().map(|osd| if *osd == map::HOLE { "NONE".to_owned() } else { osd.to_string() }).collect();
    format!(
        "pg {} of pool '{}' is {}, acting [{}]",
        row.pg,
        pool_name(view.map.map(), row.pg.pool),
        row.state,
        acting.join(",")
    )
}

/// One check over the groups for whose state `is` holds; the states' counts decide, the listed groups are the detail.
pub(crate) fn pg_check(view: &View<'_>, what: &str, is: impl Fn(PgStateFlags) -> bool) -> Option<Problem> {
    let digest = view.fresh_digest()?;
    let count: u64 = digest.pg_states.iter().filter(|(state, _)| is(*state)).map(|(_, count)| u64::from(*count)).sum();
    if count == 0 {
        return None;
    }
    let rows = digest.pgs_not_clean.iter().filter(|row| is(row.state));
    let detail: Vec<String> = rows.clone().map(|row| describe(view, row)).take(DETAIL_MAX).collect();
    let problem = Problem::new(format!("{what}: {count} pgs {}", pg_words(view, &is)), detail);
    Some(Problem { count, ..problem.with_first("PGID", rows.map(|row| row.pg)) })
}

/// `undersized, degraded`: the words that occur among the groups for which `is` holds.
fn pg_words(view: &View<'_>, is: &impl Fn(PgStateFlags) -> bool) -> String {
    let mut all = PgStateFlags::default();
    for (state, _) in view.fresh_digest().iter().flat_map(|digest| &digest.pg_states).filter(|(state, _)| is(*state)) {
        all = all.with(*state);
    }
    let quiet = [PgStateFlags::ACTIVE, PgStateFlags::CLEAN];
    let names: Vec<&str> = PgStateFlags::names()
        .filter(|(_, flag)| all.contains(*flag) && !quiet.contains(flag))
        .map(|(name, _)| name)
        .collect();
    if names.is_empty() { "unknown".to_owned() } else { names.join(", ") }
}

/// Shortens the detail of a [`pg_check`] to [`PG_EXAMPLES_MAX`] PGs and the number of the others.
fn keep_examples(mut check: Problem) -> Problem {
    let more = check.count.saturating_sub(PG_EXAMPLES_MAX as u64);
    let rest = format!("{more} more {}; `ika pg ls` lists all PGs", if more == 1 { "PG" } else { "PGs" });
    shorten_pg_list(&mut check.detail, rest);
    check
}

/// Replaces the lines after the first [`PG_EXAMPLES_MAX`] with `rest`. A long list would scroll its cause off the screen.
pub(crate) fn shorten_pg_list(lines: &mut Vec<String>, rest: String) {
    if lines.len() > PG_EXAMPLES_MAX {
        lines.truncate(PG_EXAMPLES_MAX);
        lines.push(rest);
    }
}

pub(super) fn pg_availability(view: &View<'_>) -> Option<Problem> {
    let digest = view.fresh_digest()?;
    let reported: u64 = digest.pg_states.iter().map(|(_, count)| u64::from(*count)).sum();
    let unknown = view.pg_count().saturating_sub(reported);
    let is = |state: PgStateFlags| !state.contains(PgStateFlags::ACTIVE) || state.contains(PgStateFlags::STALE);
    let known = pg_check(view, "Reduced data availability", is);
    let known = known.map(keep_examples).map(|mut check| {
        let inactive: Vec<&PgStatistics> = digest.pgs_not_clean.iter().filter(|row| is(row.state)).collect();
        let is_partial = (inactive.len() as u64) < check.count;
        check.detail = [inactive::waiting_pools(view, &inactive, is_partial), check.detail].concat();
        check
    });
    match (known, unknown) {
        (known, 0) => known,
        (Some(mut check), unknown) => {
            check.count += unknown;
            check.summary += &format!(", {unknown} unknown");
            Some(check)
        }
        (None, unknown) => {
            let summary = format!("Reduced data availability: {unknown} pgs unknown");
            let detail = vec![format!("{unknown} pgs have not been reported by any OSD")];
            Some(Problem { count: unknown, ..Problem::new(summary, detail) })
        }
    }
}

pub(super) fn pg_degraded(view: &View<'_>) -> Option<Problem> {
    let digest = view.fresh_digest()?;
    let what = format!("Degraded data redundancy: {}/{} objects degraded", digest.degraded_copies, digest.copies);
    pg_check(view, &what, |state| state.contains(PgStateFlags::DEGRADED) || state.contains(PgStateFlags::UNDERSIZED))
        .map(keep_examples)
}

pub(super) fn pg_damaged(view: &View<'_>) -> Option<Problem> {
    pg_check(view, "Possible data damage", |state| state.contains(PgStateFlags::INCONSISTENT))
}

pub(super) fn pg_diverged(view: &View<'_>) -> Option<Problem> {
    let what = "Replicas have conflicting writes, as after a disk has returned from an older copy";
    pg_check(view, what, |state| state.contains(PgStateFlags::DIVERGED))
}

pub(super) fn osd_scrub_errors(view: &View<'_>) -> Option<Problem> {
    let digest = view.fresh_digest()?;
    if digest.scrub_errors == 0 {
        return None;
    }
    let errors = |row: &PgStatistics| row.scrub.as_ref().map_or(0, |scrub| scrub.errors);
    let rows = digest.pgs_not_clean.iter().filter(|row| errors(row) > 0);
    let detail = rows.clone().map(|row| format!("pg {} has {} inconsistent objects", row.pg, errors(row))).collect();
    let summary = format!("{} scrub errors", digest.scrub_errors);
    let mut check = Problem::new(summary, detail).with_first("PGID", rows.map(|row| row.pg));
    check.count = digest.scrub_errors;
    Some(check)
}

pub(super) fn object_unfound(view: &View<'_>) -> Option<Problem> {
    let digest = view.fresh_digest()?;
    if digest.unfound_objects == 0 {
        return None;
    }
    let rows = digest.pgs_not_clean.iter().filter(|row| row.unfound_objects > 0);
    let detail = rows.map(|row| format!("pg {} has {} unfound objects", row.pg, row.unfound_objects)).collect();
    let summary = format!("{} objects unfound", digest.unfound_objects);
    let mut check = Problem::new(summary, detail);
    check.count = digest.unfound_objects;
    Some(check)
}

/// The first of the PGs that the manager reports as inactive or stale.
pub(crate) fn inactive_pgs<'a>(view: &'a View<'_>) -> impl Iterator<Item = PgId> + 'a {
    let rows = view.fresh_digest().into_iter().flat_map(|digest| &digest.pgs_not_clean);
    let inactive =
        rows.filter(|row| !row.state.contains(PgStateFlags::ACTIVE) || row.state.contains(PgStateFlags::STALE));
    inactive.map(|row| row.pg).take(DETAIL_MAX)
}

/// Reports the PGs whose former OSDs still serve beside another OSD of their device.
pub(super) fn shared_device(view: &View<'_>) -> Option<Problem> {
    let map = view.map.map();
    let devices = match records(view.state, None) {
        Ok(records) if records.is_empty() => return None,
        Ok(records) => devices(map, records),
        Err(error) => {
            return Some(Problem::new("a record of a shared device is invalid".to_owned(), vec![error.message]));
        }
    };
    let line = |pg: &PgId| {
        let acting: Vec<OsdId> = view.map.place(*pg).acting.into_iter().flatten().collect();
        let device = device_with_two(&acting, &devices)?;
        Some(format!("pg {pg} has two copies on one device, which {} share", device.names()))
    };
    let detail: Vec<String> = map.pg_temp.keys().filter_map(line).collect();
    Problem::counted("pg(s) with two copies on one device", detail)
}

pub(super) fn data_lost(view: &View<'_>) -> Option<Problem> {
    let map = view.map.map();
    map.lost_pgs().next()?;
    // `MDS_DAMAGE` reports a file system map that cannot be read.
    let file_systems = FsMap::of(map).unwrap_or_default();
    let describe = |LostPg { pg, recreated_ms, .. }| {
        let user = file_systems.user_of(pg.pool).map(|user| format!(" of file system '{}'", user.name));
        let (pool, user) = (pool_name(map, pg.pool), user.unwrap_or_default());
        let event = if map.renewed_pgs.contains_key(&pg) { "was recreated empty" } else { "lost objects" };
        format!("pg {pg} in pool '{pool}'{user} {event} at {}", timestamp(recreated_ms))
    };
    let detail: Vec<String> = map.lost_pgs().map(describe).collect();
    Some(Problem::new(format!("{} pg(s) lost their data", detail.len()), detail))
}
