//! Health checks about running out of space, of PG capacity, or of time for scrubs.

use std::collections::BTreeSet;

use map::{Pool, PoolFlags, rule_weights, views::timestamp};
use types::OsdId;
use wire::{OverduePgs, PgStateFlags, PgStatistics};

use super::{
    Problem,
    pgs::{describe, pg_check},
};
use crate::planning::{
    usage,
    view::{self, View},
};

/// Free bytes on a monitor's disk below which health warns: four times what the monitor needs to stay in the quorum.
const MON_FREE_BYTES_LOW: u64 = 512 << 20;
/// Free bytes on a monitor's disk below which health is an error.
const MON_FREE_BYTES_CRITICAL: u64 = 192 << 20;

pub(super) fn mon_disk_low(view: &View<'_>) -> Option<Problem> {
    mon_disk(view, "low", MON_FREE_BYTES_LOW)
}

pub(super) fn mon_disk_critical(view: &View<'_>) -> Option<Problem> {
    mon_disk(view, "very low", MON_FREE_BYTES_CRITICAL)
}

pub(super) fn pg_backfill_full(view: &View<'_>) -> Option<Problem> {
    pg_check(view, "Low space is blocking backfill", |state| state.contains(PgStateFlags::BACKFILL_TOOFULL))
}

pub(super) fn not_scrubbed(view: &View<'_>) -> Option<Problem> {
    overdue("scrubbed", &view.fresh_digest()?.not_scrubbed)
}

pub(super) fn not_deep_scrubbed(view: &View<'_>) -> Option<Problem> {
    overdue("deep-scrubbed", &view.fresh_digest()?.not_deep_scrubbed)
}

fn mon_disk(view: &View<'_>, degree: &str, free_min: u64) -> Option<Problem> {
    let low = view.memory.vitals.iter().filter(|(_, vitals)| vitals.free_bytes < free_min);
    let (names, detail): (Vec<String>, Vec<String>) = low
        .map(|(id, vitals)| {
            let (name, mebibytes) = (view::monitor_name(view, *id), vitals.free_bytes >> 20);
            let line = format!("mon.{name} has {mebibytes} MiB free; it leaves the quorum below 128 MiB");
            (name, line)
        })
        .unzip();
    let verb = if names.len() == 1 { "is" } else { "are" };
    let summary = format!("mon {} {verb} {degree} on available space", names.join(","));
    Problem::of(summary, detail)
}

/// Pool creation enforces the same limit, so this appears after OSDs were removed or the limit was lowered.
pub(super) fn too_many_pgs(view: &View<'_>) -> Option<Problem> {
    let replicas: u64 = view.map.pools.values().map(|pool| u64::from(pool.pg_num) * u64::from(pool.size)).sum();
    let per_osd = replicas / (view.map.in_osds().count() as u64).max(view.settings.pool_default_size().into());
    let limit = u64::from(view.settings.pgs_per_osd_max());
    let summary = format!("too many PGs per OSD ({per_osd} > max {limit})");
    let advice = "add OSDs, lower pg_num of large pools, or raise mon_max_pg_per_osd".to_owned();
    (per_osd > limit).then(|| Problem::new(summary, vec![advice]))
}

/// The OSDs that are in and at least this full.
fn osds_filled_to(view: &View<'_>, permille: u32) -> BTreeSet<OsdId> {
    let usages = usage::usages(view).into_iter();
    let filled = usages.filter(|(_, usage)| reaches(usage.used_bytes, usage.total_bytes, permille));
    filled.map(|(osd, _)| osd).filter(|osd| view.map.osds.get(osd).is_some_and(map::OsdState::is_in)).collect()
}

/// A `limit` of zero is no limit.
fn reaches(used: u64, limit: u64, permille: u32) -> bool {
    limit > 0 && u128::from(used) * 1000 >= u128::from(limit) * u128::from(permille)
}

pub(super) fn pg_recovery_full(view: &View<'_>) -> Option<Problem> {
    let full = osds_filled_to(view, view.map.full_ratios.full_permille);
    let is_affected = |row: &&PgStatistics| {
        (row.state.contains(PgStateFlags::RECOVERING) || row.state.contains(PgStateFlags::RECOVERY_WAIT))
            && row.acting.iter().any(|osd| full.contains(osd))
    };
    let rows = view.fresh_digest()?.pgs_not_clean.iter().filter(is_affected);
    let detail: Vec<String> = rows.map(|row| describe(view, row)).collect();
    Problem::counted("pgs need recovery on full OSDs", detail)
}

fn first_used_by(view: &View<'_>, pool: &Pool, osds: &BTreeSet<OsdId>) -> Option<OsdId> {
    if osds.is_empty() {
        return None;
    }
    rule_weights(view.map, pool.crush_rule).into_keys().find(|osd| osds.contains(osd))
}

pub(super) fn pool_near_full(view: &View<'_>) -> Option<Problem> {
    let permille = view.map.full_ratios.nearfull_permille;
    let (near_full, sums) = (osds_filled_to(view, permille), usage::pool_sums(view));
    let line = |pool: &Pool| {
        let (objects, bytes) = sums.get(&pool.id).copied().unwrap_or_default();
        let cause = if pool.flags.contains(PoolFlags::FULL_QUOTA) {
            return None;
        } else if reaches(bytes, pool.quota_bytes, permille) {
            format!("it has {bytes} bytes, and its quota is {}", pool.quota_bytes)
        } else if reaches(objects, pool.quota_objects, permille) {
            format!("it has {objects} objects, and its quota is {}", pool.quota_objects)
        } else {
            format!("osd.{} is above the nearfull ratio", first_used_by(view, pool, &near_full)?)
        };
        Some(format!("pool '{}' is near full: {cause}", pool.name))
    };
    let detail: Vec<String> = view.map.pools.values().filter_map(|pool| line(pool)).collect();
    Problem::counted("pool(s) near full", detail)
}

pub(super) fn pool_backfillfull(view: &View<'_>) -> Option<Problem> {
    let filled = osds_filled_to(view, view.map.full_ratios.backfillfull_permille);
    let line = |pool: &Pool| {
        let osd = first_used_by(view, pool, &filled)?;
        Some(format!("pool '{}' is backfillfull: osd.{osd} is above the backfillfull ratio", pool.name))
    };
    let detail: Vec<String> = view.map.pools.values().filter_map(|pool| line(pool)).collect();
    Problem::counted("pool(s) backfillfull", detail)
}

fn overdue(verb: &str, pgs: &OverduePgs) -> Option<Problem> {
    let detail = pgs.listed.iter().map(|(pg, last_ms)| match last_ms {
        0 => format!("pg {pg} was never {verb}"),
        _ => format!("pg {pg} not {verb} since {}", timestamp(*last_ms)),
    });
    let summary = format!("{} pgs not {verb} in time", pgs.count);
    let problem = Problem { count: pgs.count, ..Problem::new(summary, detail.collect()) };
    (pgs.count > 0).then(|| problem.with_first("PGID", pgs.listed.iter().map(|(pg, _)| pg)))
}

pub(super) fn osd_full(view: &View<'_>) -> Option<Problem> {
    osds_between(view, view.map.full_ratios.full_permille, u32::MAX, "full")
}

pub(super) fn osd_backfillfull(view: &View<'_>) -> Option<Problem> {
    let ratios = view.map.full_ratios;
    osds_between(view, ratios.backfillfull_permille, ratios.full_permille, "backfillfull")
}

pub(super) fn osd_nearfull(view: &View<'_>) -> Option<Problem> {
    let ratios = view.map.full_ratios;
    osds_between(view, ratios.nearfull_permille, ratios.backfillfull_permille, "near full")
}

fn osds_between(view: &View<'_>, from: u32, below: u32, word: &str) -> Option<Problem> {
    let permille = |usage: &types::StoreUsage| match usage.total_bytes {
        0 => 0,
        total => u128::from(usage.used_bytes) * 1000 / u128::from(total),
    };
    let detail: Vec<String> = usage::usages(view)
        .iter()
        .filter(|(_, usage)| (u128::from(from)..u128::from(below)).contains(&permille(usage)) && usage.total_bytes > 0)
        .map(|(id, usage)| format!("osd.{id} is {word}: {}.{}% used", permille(usage) / 10, permille(usage) % 10))
        .collect();
    let summary = format!("{} osd(s) {word}", detail.len());
    Problem::of(summary, detail)
}
