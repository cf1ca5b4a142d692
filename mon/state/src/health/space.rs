//! Health checks about running out of space, of PG capacity, or of time for scrubs, and about failing devices.

use std::collections::BTreeSet;

use map::{Pool, PoolFlags, rule_weights, views::timestamp};
use types::OsdId;
use wire::{OverduePgs, PgStateFlags, PgStatistics};

use super::{
    Check, Severity,
    pgs::{describe, pg_check},
    plural,
};
use crate::planning::{
    usage,
    view::{self, View},
};

/// Free bytes on a monitor's disk below which health warns: four times what the monitor needs to stay in the quorum.
const MON_FREE_BYTES_LOW: u64 = 512 << 20;
/// Free bytes on a monitor's disk below which health is an error.
const MON_FREE_BYTES_CRITICAL: u64 = 192 << 20;

/// Ceph's `mon_osd_warn_num_repaired`.
const DAMAGED_OBJECTS_MAX: u64 = 10;

pub(crate) fn checks(view: &View<'_>) -> impl Iterator<Item = Option<Check>> {
    let digest = view.fresh_digest();
    [
        mon_disk(view, "MON_DISK_LOW", Severity::Warning, MON_FREE_BYTES_LOW),
        mon_disk(view, "MON_DISK_CRIT", Severity::Error, MON_FREE_BYTES_CRITICAL),
        too_many_pgs(view),
        too_many_repairs(view),
        damaged_metadata(view),
        pg_check(view, "PG_BACKFILL_FULL", Severity::Warning, "Low space is blocking backfill", |state| {
            state.contains(PgStateFlags::BACKFILL_TOOFULL)
        }),
        pg_recovery_full(view),
        pool_near_full(view),
        pool_backfillfull(view),
        digest.and_then(|digest| overdue("PG_NOT_SCRUBBED", "scrubbed", &digest.not_scrubbed)),
        digest.and_then(|digest| overdue("PG_NOT_DEEP_SCRUBBED", "deep-scrubbed", &digest.not_deep_scrubbed)),
    ]
    .into_iter()
}

fn mon_disk(view: &View<'_>, code: &'static str, severity: Severity, free_min: u64) -> Option<Check> {
    let low = view.memory.vitals.iter().filter(|(_, vitals)| vitals.free_bytes < free_min);
    let (names, detail): (Vec<String>, Vec<String>) = low
        .map(|(id, vitals)| {
            let (name, mebibytes) = (view::monitor_name(view, *id), vitals.free_bytes >> 20);
            let line = format!("mon.{name} has {mebibytes} MiB free; it leaves the quorum below 128 MiB");
            (name, line)
        })
        .unzip();
    let verb = if names.len() == 1 { "is" } else { "are" };
    let degree = if severity == Severity::Error { "very low" } else { "low" };
    let summary = format!("mon {} {verb} {degree} on available space", names.join(","));
    (!names.is_empty()).then(|| Check::new(code, severity, summary, detail))
}

/// Pool creation enforces the same limit, so this appears after OSDs were removed or the limit was lowered.
fn too_many_pgs(view: &View<'_>) -> Option<Check> {
    let replicas: u64 = view.map.pools.values().map(|pool| u64::from(pool.pg_num) * u64::from(pool.size)).sum();
    let per_osd = replicas / (view.map.in_osds().count() as u64).max(view.settings.pool_default_size().into());
    let limit = u64::from(view.settings.pgs_per_osd_max());
    let summary = format!("too many PGs per OSD ({per_osd} > max {limit})");
    let advice = "add OSDs, lower pg_num of large pools, or raise mon_max_pg_per_osd".to_owned();
    (per_osd > limit).then(|| Check::new("TOO_MANY_PGS", Severity::Warning, summary, vec![advice]))
}

fn too_many_repairs(view: &View<'_>) -> Option<Check> {
    let failing = view
        .memory
        .space
        .damaged_objects
        .iter()
        .filter(|(osd, count)| *count > DAMAGED_OBJECTS_MAX && view.map.is_up(*osd));
    let detail: Vec<String> = failing
        .map(|(osd, count)| {
            format!(
                "osd.{osd} had damaged blocks in {count} objects; replace its device, or reset the count with \
                 `ika tell osd.{osd} clear_shards_repaired`"
            )
        })
        .collect();
    let summary = format!("too many repaired reads on {} OSDs", detail.len());
    (!detail.is_empty()).then(|| Check::new("OSD_TOO_MANY_REPAIRS", Severity::Warning, summary, detail))
}

fn damaged_metadata(view: &View<'_>) -> Option<Check> {
    let damaged = view.memory.space.damaged_databases.iter().filter(|(osd, _)| view.map.is_up(*osd));
    let remedy = "stop the OSD and run `ika store fsck DIR --repair` on its directory";
    let detail: Vec<String> =
        damaged.map(|(osd, file)| format!("osd.{osd} cannot repair {file} of its database; {remedy}")).collect();
    let summary = format!("{} OSDs have damaged metadata", detail.len());
    (!detail.is_empty()).then(|| Check::new("OSD_METADATA_DAMAGED", Severity::Error, summary, detail))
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

fn pg_recovery_full(view: &View<'_>) -> Option<Check> {
    let full = osds_filled_to(view, view.map.full_ratios.full_permille);
    let is_affected = |row: &&PgStatistics| {
        (row.state.contains(PgStateFlags::RECOVERING) || row.state.contains(PgStateFlags::RECOVERY_WAIT))
            && row.acting.iter().any(|osd| full.contains(osd))
    };
    let rows = view.fresh_digest()?.pgs_not_clean.iter().filter(is_affected);
    let detail: Vec<String> = rows.map(|row| describe(view, row)).collect();
    let summary = format!("{} pgs need recovery on full OSDs", detail.len());
    (!detail.is_empty()).then(|| Check::new("PG_RECOVERY_FULL", Severity::Error, summary, detail))
}

fn first_used_by(view: &View<'_>, pool: &Pool, osds: &BTreeSet<OsdId>) -> Option<OsdId> {
    if osds.is_empty() {
        return None;
    }
    rule_weights(view.map, pool.crush_rule).into_keys().find(|osd| osds.contains(osd))
}

fn pool_near_full(view: &View<'_>) -> Option<Check> {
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
    let summary = format!("{} pool(s) near full", detail.len());
    (!detail.is_empty()).then(|| Check::new("POOL_NEAR_FULL", Severity::Warning, summary, detail))
}

fn pool_backfillfull(view: &View<'_>) -> Option<Check> {
    let filled = osds_filled_to(view, view.map.full_ratios.backfillfull_permille);
    let line = |pool: &Pool| {
        let osd = first_used_by(view, pool, &filled)?;
        Some(format!("pool '{}' is backfillfull: osd.{osd} is above the backfillfull ratio", pool.name))
    };
    let detail: Vec<String> = view.map.pools.values().filter_map(|pool| line(pool)).collect();
    let summary = format!("{} pool(s) backfillfull", detail.len());
    (!detail.is_empty()).then(|| Check::new("POOL_BACKFILLFULL", Severity::Warning, summary, detail))
}

fn overdue(code: &'static str, verb: &str, pgs: &OverduePgs) -> Option<Check> {
    let detail = pgs.listed.iter().map(|(pg, last_ms)| match last_ms {
        0 => format!("pg {pg} was never {verb}"),
        _ => format!("pg {pg} not {verb} since {}", timestamp(*last_ms)),
    });
    let summary = format!("{} pgs not {verb} in time", pgs.count);
    (pgs.count > 0)
        .then(|| Check { count: pgs.count, ..Check::new(code, Severity::Warning, summary, detail.collect()) })
}

pub(super) fn osd_full(view: &View<'_>, code: &'static str, severity: Severity) -> Option<Check> {
    let ratios = view.map.map().full_ratios;
    let (from, below, word) = match code {
        "OSD_FULL" => (ratios.full_permille, u32::MAX, "full"),
        "OSD_BACKFILLFULL" => (ratios.backfillfull_permille, ratios.full_permille, "backfillfull"),
        _ => (ratios.nearfull_permille, ratios.backfillfull_permille, "near full"),
    };
    let permille = |usage: &types::StoreUsage| match usage.total_bytes {
        0 => 0,
        total => u128::from(usage.used_bytes) * 1000 / u128::from(total),
    };
    let detail: Vec<String> = usage::usages(view)
        .iter()
        .filter(|(_, usage)| (u128::from(from)..u128::from(below)).contains(&permille(usage)) && usage.total_bytes > 0)
        .map(|(id, usage)| format!("osd.{id} is {word}: {}.{}% used", permille(usage) / 10, permille(usage) % 10))
        .collect();
    let summary = format!("{} {word}", plural(detail.len(), "osd(s)", "osd(s)"));
    (!detail.is_empty()).then(|| Check::new(code, severity, summary, detail))
}
