//! How full things are: the cluster, its OSDs, its pools. Figures come from beacons and from the manager's digest.

use std::{collections::BTreeMap, sync::Arc};

use replies::{
    Decimal,
    osd::{OsdDf, OsdUsage, TotalUsage},
    pool::{Df, PoolStats, PoolUsage, RawUsage},
};
use serde_json::{Value, json};
use types::{OsdId, Result, StoreUsage};
use wire::{CommandAnswer, OsdStatistics};

use super::{
    Arguments,
    output::{add_keys, answer_json, items},
};
use crate::{
    model::hierarchy,
    planning::{
        usage::{pool_sums, usages},
        view::View,
    },
};

/// The most PGs that `status` maps in one epoch, in about 30 ms. The usable space of a larger cluster follows the weights.
const MAPPED_PGS_MAX: u64 = 4096;

/// Sums over the cluster.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Usage {
    pub total_bytes: u64,
    pub used_bytes: u64,
    pub objects: u64,
    pub stored_bytes: u64,
    compressed_bytes: u64,
    compressed_from_bytes: u64,
}

impl Usage {
    pub fn of(view: &View<'_>) -> Self {
        let mut sum = Self::default();
        for usage in usages(view).values() {
            sum.total_bytes += usage.total_bytes;
            sum.used_bytes += usage.used_bytes;
            sum.compressed_bytes += usage.compressed_bytes;
            sum.compressed_from_bytes += usage.compressed_from_bytes;
        }
        for (_, objects, bytes) in view.digest().iter().flat_map(|digest| &digest.pools) {
            sum.objects += objects;
            sum.stored_bytes += bytes;
        }
        sum
    }

    pub fn available_bytes(&self) -> u64 {
        self.total_bytes.saturating_sub(self.used_bytes)
    }
}

/// The raw bytes that a pool uses, and the bytes of user data that it can still take.
///
/// Until the pool is measured, its use is its logical size, limited to what all OSDs have allocated.
pub(super) fn pool_space(
    view: &View<'_>,
    pool: &map::Pool,
    stored: u64,
    usages: &BTreeMap<OsdId, StoreUsage>,
) -> (u64, u64) {
    let allocated = usages.values().map(|usage| usage.used_bytes + usage.metadata_bytes).sum();
    let used =
        view.memory.space.pool_bytes(pool.id, pool.pg_num).unwrap_or_else(|| pool.raw_bytes(stored).min(allocated));
    (used, view.map.available_bytes(pool, usages))
}

/// Adds `usable` to a reply: how much more data clients can store, once the OSDs have reported (decision 0830).
///
/// Pools share the OSDs, so the figure is that of the main pool: the one with the most GiB, or else with the most PGs.
pub(super) fn add_usable_space(view: &View<'_>, reply: &mut Value) {
    let (sums, usages) = (pool_sums(view), usages(view));
    let importance = |pool: &&Arc<map::Pool>| {
        let stored = sums.get(&pool.id).map_or(0, |(_, bytes)| *bytes);
        (stored >> 30, pool.pg_num, pool.id)
    };
    let is_known = usages.values().any(|usage| usage.total_bytes > 0);
    let Some(pool) = view.map.pools.values().max_by_key(importance).filter(|_| is_known) else { return };
    let bytes = if view.pg_count() <= MAPPED_PGS_MAX {
        view.map.available_bytes(pool, &usages)
    } else {
        map::available_bytes(view.map, pool, &usages)
    };
    reply["usable"] = json!({ "avail_bytes": bytes, "pool": pool.name });
}

pub(super) fn df(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let usage = Usage::of(view);
    let (sums, usages) = (pool_sums(view), usages(view));
    let map = view.map.map();
    let pools = map
        .pools
        .iter()
        .map(|(id, pool)| {
            let (objects, stored) = sums.get(id).copied().unwrap_or_default();
            let (raw, max_avail) = pool_space(view, pool, stored, &usages);
            PoolUsage {
                name: pool.name.clone(),
                id: id.0,
                stats: PoolStats {
                    stored,
                    objects,
                    kb_used: raw.div_ceil(1024),
                    bytes_used: raw,
                    percent_used: Decimal::ratio(raw, raw.saturating_add(pool.raw_bytes(max_avail))),
                    max_avail,
                    quota_objects: pool.quota_objects,
                    quota_bytes: pool.quota_bytes,
                },
            }
        })
        .collect();
    let is_detail = arguments.text_if("detail").is_some();
    let stats = RawUsage {
        total_bytes: usage.total_bytes,
        total_avail_bytes: usage.available_bytes(),
        total_used_bytes: usage.used_bytes,
        total_used_raw_bytes: usage.used_bytes,
        total_used_raw_ratio: Decimal::ratio(usage.used_bytes, usage.total_bytes),
        num_osds: map.osds.len(),
        // Unlike Ceph: of all pools together. A store does not know pools.
        compress_bytes_used: is_detail.then_some(usage.compressed_bytes),
        compress_under_bytes: is_detail.then_some(usage.compressed_from_bytes),
    };
    let mut reply = json!(Df { stats, stats_by_class: BTreeMap::new(), pools, digest_age_ms: view.digest_age_ms() });
    reply["stats_by_class"] = by_class(view, &usages);
    add_usable_space(view, &mut reply);
    for (row, pool) in items(&mut reply["pools"]).zip(map.pools.values()).filter(|_| is_detail) {
        let raw = |key: &str| row["stats"][key].as_u64().map(|bytes| pool.raw_bytes(bytes));
        let sizes = json!({ "stored_raw": raw("stored"), "avail_raw": raw("max_avail") });
        add_keys(&mut row["stats"], sizes);
        add_keys(&mut row["stats"], super::pool_activity::totals(view, pool.id));
    }
    Ok(answer_json(&reply))
}

fn by_class(view: &View<'_>, usages: &BTreeMap<OsdId, StoreUsage>) -> Value {
    let mut sums: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for (osd, usage) in usages {
        if let Some(class) = view.map.crush.class_of(hierarchy::device_of(*osd)) {
            let (total, used) = sums.entry(class).or_default();
            (*total, *used) = (*total + usage.total_bytes, *used + usage.used_bytes);
        }
    }
    let describe = |(total, used): (u64, u64)| {
        json!({
            "total_bytes": total,
            "total_avail_bytes": total.saturating_sub(used),
            "total_used_bytes": used,
            "total_used_raw_bytes": used,
            "total_used_raw_ratio": Decimal::ratio(used, total),
        })
    };
    sums.into_iter().map(|(class, sum)| (class, describe(sum))).collect()
}

pub(super) fn osd_usage(view: &View<'_>) -> OsdDf {
    let map = view.map.map();
    let usages = usages(view);
    let reported: BTreeMap<OsdId, &OsdStatistics> =
        view.digest().iter().flat_map(|digest| &digest.osds).map(|row| (row.osd, row)).collect();
    let total = Usage::of(view);
    let rows = map.crush.tree(false);
    let mut weights = super::crush_tree::pool_weights(map);
    let nodes = map
        .osds
        .iter()
        .map(|(id, state)| {
            let usage = usages.get(id).copied().unwrap_or_default();
            let row = rows.iter().find(|row| row.item == hierarchy::device_of(*id));
            OsdUsage {
                id: id.0,
                device_class: map.crush.class_of(hierarchy::device_of(*id)).unwrap_or_default().to_owned(),
                name: format!("osd.{id}"),
                kind: "osd".to_owned(),
                type_id: 0,
                crush_weight: Decimal::fixed(row.map_or(0, |row| row.weight)),
                depth: row.map_or(0, |row| row.depth),
                pool_weights: weights.remove(&hierarchy::device_of(*id)).map_or_else(BTreeMap::new, |sets| {
                    serde_json::from_value(sets).expect("a weight set is a list of numbers")
                }),
                reweight: Decimal::fixed(state.weight.0),
                kb: usage.total_bytes / 1024,
                kb_used: usage.used_bytes / 1024,
                kb_used_meta: usage.metadata_bytes / 1024,
                compress_bytes_used: usage.compressed_bytes,
                compress_under_bytes: usage.compressed_from_bytes,
                kb_avail: usage.total_bytes.saturating_sub(usage.used_bytes) / 1024,
                utilization: Decimal::ratio(usage.used_bytes.saturating_mul(100), usage.total_bytes),
                var: super::osd_df::variation(
                    (usage.used_bytes, usage.total_bytes),
                    (total.used_bytes, total.total_bytes),
                ),
                pgs: reported.get(id).map_or(0, |row| row.pgs),
                recovered_bytes: reported.get(id).map_or(0, |row| row.recovered_bytes),
                status: if state.up { "up" } else { "down" }.to_owned(),
            }
        })
        .collect();
    OsdDf {
        nodes,
        stray: Vec::new(),
        summary: TotalUsage {
            total_kb: total.total_bytes / 1024,
            total_kb_used: total.used_bytes / 1024,
            total_kb_avail: total.available_bytes() / 1024,
            average_utilization: Decimal::ratio(total.used_bytes.saturating_mul(100), total.total_bytes),
        },
    }
}
