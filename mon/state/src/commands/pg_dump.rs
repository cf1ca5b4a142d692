//! `pg dump` with its sections about PGs, pools and OSDs, and `osd blocked-by`.

use std::collections::BTreeMap;

use map::views::timestamp;
use replies::pg::Pg;
use serde_json::{Value, json};
use types::{OsdId, PoolId, Result};

use super::{Arguments, CommandAnswer, View, answer_json, output::add_keys, pg, pool_activity};
use crate::planning::usage;

pub(super) const SECTIONS: &[&str] = &["all", "pgs", "pgs_brief", "pools", "osds"];

pub(super) fn dump(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let pgs = || with_stamps(view, pg::all_rows(view));
    let mut reply = match arguments.text_if("dumpcontents") {
        Some("pgs") => json!({ "pg_stats": pgs() }),
        Some("pgs_brief") => json!({ "pg_stats": pg::all_rows(view).into_iter().map(brief).collect::<Vec<_>>() }),
        Some("pools") => json!({ "pool_stats": pools(view) }),
        Some("osds") => json!({ "osd_stats": osds(view) }),
        _ => json!({
            "pg_map": {
                "version": view.map.epoch(),
                "last_osdmap_epoch": view.map.epoch(),
                "pg_stats": pgs(),
                "pool_stats": pools(view),
                "osd_stats": osds(view),
            },
            "digest_age_ms": view.digest_age_ms(),
        }),
    };
    reply["pg_ready"] = view.fresh_digest().is_some().into();
    Ok(answer_json(&reply))
}

/// The reply of `pg ls` and its variants.
pub(super) fn list(view: &View<'_>, rows: Vec<Pg>) -> CommandAnswer {
    answer_json(&json!({ "pg_ready": view.fresh_digest().is_some(), "pg_stats": with_stamps(view, rows) }))
}

fn brief(Pg { pgid, state, up, up_primary, acting, acting_primary, .. }: Pg) -> Pg {
    Pg { pgid, state, up, up_primary, acting, acting_primary, ..Pg::default() }
}

/// Adds the times of the last scrubs in Ceph's form. A PG that was never scrubbed has the start of 1970.
fn with_stamps(view: &View<'_>, rows: Vec<Pg>) -> Value {
    let stamps = view.memory.space.scrub_stamps.iter().map(|(pg, scrub, deep)| (pg.to_string(), (*scrub, *deep)));
    let stamps: BTreeMap<String, (u64, u64)> = stamps.collect();
    let describe = |pg: Pg| {
        let mut row = json!(pg);
        if let Some((scrub, deep)) = stamps.get(&pg.pgid) {
            row["last_scrub_stamp"] = timestamp(*scrub).into();
            row["last_deep_scrub_stamp"] = timestamp(*deep).into();
        }
        row
    };
    rows.into_iter().map(describe).collect()
}

fn pools(view: &View<'_>) -> Value {
    let mut omap_bytes: BTreeMap<PoolId, u64> = BTreeMap::new();
    for space in &view.memory.space.pgs {
        *omap_bytes.entry(space.pg.pool).or_default() += space.omap_bytes;
    }
    let sums = usage::pool_sums(view);
    let rows = view.map.pools.values().map(|pool| {
        let (objects, bytes) = sums.get(&pool.id).copied().unwrap_or_default();
        let omap_copies = (0..pool.size as usize).filter(|position| pool.holds_omap(*position)).count().max(1) as u64;
        let mut sum = json!({
            "num_bytes": bytes,
            "num_objects": objects,
            "num_object_copies": objects.saturating_mul(pool.size.into()),
            "num_omap_bytes": omap_bytes.get(&pool.id).map_or(0, |raw| raw / omap_copies),
        });
        if let Some(activity) = pool_activity::activity(view, pool.id) {
            let counters = json!({
                "num_objects_degraded": activity.degraded_copies,
                "num_objects_misplaced": activity.misplaced_copies,
                "num_objects_unfound": activity.unfound_objects,
                "num_read": activity.totals.read_ops,
                "num_read_kb": activity.totals.read_bytes / 1024,
                "num_write": activity.totals.write_ops,
                "num_write_kb": activity.totals.write_bytes / 1024,
                "num_objects_recovered": activity.totals.recovered_objects,
                "num_bytes_recovered": activity.totals.recovered_bytes,
            });
            add_keys(&mut sum, counters);
        }
        json!({ "poolid": pool.id, "num_pg": pool.pg_num, "stat_sum": sum })
    });
    rows.collect()
}

fn osds(view: &View<'_>) -> Value {
    let reported = view.digest().into_iter().flat_map(|digest| &digest.osds);
    let pgs: BTreeMap<OsdId, u32> = reported.map(|row| (row.osd, row.pgs)).collect();
    let rows = usage::usages(view).into_iter().map(|(osd, usage)| {
        let available = usage.total_bytes.saturating_sub(usage.used_bytes);
        // One database holds the omaps and all other metadata, so the two parts add up to its size.
        let omap = view.memory.space.omap_bytes.get(&osd).map_or(0, |bytes| usage.metadata_bytes.min(*bytes));
        json!({
            "osd": osd,
            "num_pgs": pgs.get(&osd).unwrap_or(&0),
            "kb": usage.total_bytes / 1024,
            "kb_used": usage.used_bytes / 1024,
            "kb_avail": available / 1024,
            "statfs": {
                "total": usage.total_bytes,
                "available": available,
                "allocated": usage.used_bytes,
                "data_compressed_allocated": usage.compressed_bytes,
                "data_compressed_original": usage.compressed_from_bytes,
                "omap_allocated": omap,
                "internal_metadata": usage.metadata_bytes - omap,
            },
        })
    });
    rows.collect()
}

pub(super) fn blocked_by(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let mut counts: BTreeMap<OsdId, u64> = BTreeMap::new();
    for (_, osd) in &view.memory.space.blocked_pgs {
        *counts.entry(*osd).or_default() += 1;
    }
    let rows: Value = counts.iter().map(|(osd, count)| json!({ "id": osd, "num_blocked": count })).collect();
    let is_known = view.fresh_digest().is_some() && view.map.daemons_support(types::Release::SIXTH);
    Ok(answer_json(&json!({ "pg_ready": is_known, "osd_blocked_by": { "osd_blocked_by_infos": rows } })))
}
