//! Pools: `df`, `osd pool ls detail`, `osd pool get`, `osd pool autoscale-status`.

use std::collections::BTreeMap;

use replies::{
    Decimal,
    pool::{Autoscale, Df, PoolDetail, PoolUsage},
};
use serde_json::Value;

use crate::figures::{
    Side::{Left, Right},
    bytes, count, table,
};
use crate::reply::scalar;

/// Describes `usable` of `status` and `df`, which monitors before release 7 do not send.
pub(super) fn usable_space(reply: &Value) -> Option<String> {
    let (free, pool) = (reply["usable"]["avail_bytes"].as_u64()?, reply["usable"]["pool"].as_str()?);
    Some(format!("{} free for data in pool {}", bytes(free), pool.escape_debug()))
}

pub(super) fn df(Df { stats, pools, .. }: Df, usable: Option<&str>) -> String {
    let ratio = stats.total_used_raw_ratio.get() * 100.0;
    let mut head = vec![("SIZE", Right), ("AVAIL", Right), ("USED", Right), ("%USED", Right)];
    let mut sums = vec![
        bytes(stats.total_bytes),
        bytes(stats.total_avail_bytes),
        bytes(stats.total_used_raw_bytes),
        format!("{ratio:.2}"),
    ];
    // Only `df detail` tells them.
    for (found, title) in [(stats.compress_bytes_used, "USED COMPR"), (stats.compress_under_bytes, "UNDER COMPR")] {
        if let Some(found) = found {
            head.push((title, Right));
            sums.push(bytes(found));
        }
    }
    let raw = table(&head, [sums]);
    let row = |PoolUsage { name, id, stats }| {
        vec![
            name,
            id.to_string(),
            bytes(stats.stored),
            count(stats.objects),
            bytes(stats.bytes_used),
            format!("{:.2}", stats.percent_used.get() * 100.0),
            bytes(stats.max_avail),
        ]
    };
    let head = [
        ("POOL", Left),
        ("ID", Right),
        ("STORED", Right),
        ("OBJECTS", Right),
        ("USED", Right),
        ("%USED", Right),
        ("MAX AVAIL", Right),
    ];
    let pools = table(&head, pools.into_iter().map(row));
    let usable = usable.map(|usable| format!("--- USABLE ---\n{usable}\n\n")).unwrap_or_default();
    format!("{usable}--- RAW STORAGE ---\n{raw}\n--- POOLS ---\n{pools}")
}

pub(super) fn detail(pools: &[PoolDetail]) -> String {
    let line = |pool: &PoolDetail| {
        let PoolDetail { pool_id, pool_name, size, min_size, crush_rule, pg_num, pg_placement_num, .. } = pool;
        let kind = match pool.kind {
            3 => format!("erasure profile {}", pool.erasure_code_profile),
            _ => "replicated".to_owned(),
        };
        format!(
            "pool {pool_id} '{pool_name}' {kind} size {size} min_size {min_size} crush_rule {crush_rule} pg_num {pg_num} \
             pgp_num {pg_placement_num} flags {} last_change {}\n",
            pool.flags_names, pool.last_change,
        )
    };
    pools.iter().map(line).collect()
}

/// Every setting that is not the pool's own name or number.
pub(super) fn settings(settings: &BTreeMap<String, Value>) -> String {
    let settings = settings.iter().filter(|(name, _)| !matches!(name.as_str(), "pool" | "pool_id"));
    settings.map(|(name, value)| format!("{name}: {}\n", scalar(value))).collect()
}

/// An erasure code profile, as `KEY=VALUE` lines.
pub(super) fn profile(profile: &BTreeMap<String, Value>) -> String {
    profile.iter().map(|(key, value)| format!("{key}={}\n", scalar(value))).collect()
}

/// Ceph's columns. What is not wished for, and what would not change, is left out.
pub(super) fn autoscale(pools: Vec<Autoscale>) -> String {
    let target = |ratio: &Decimal| if ratio.get() == 0.0 { String::new() } else { format!("{:.4}", ratio.get()) };
    let row = |pool: Autoscale| {
        vec![
            pool.pool_name,
            bytes(pool.logical_used),
            if pool.target_bytes == 0 { String::new() } else { bytes(pool.target_bytes) },
            format!("{:.1}", pool.raw_used_rate.get()),
            bytes(pool.subtree_capacity),
            format!("{:.4}", pool.capacity_ratio.get()),
            target(&pool.target_ratio),
            target(&pool.effective_target_ratio),
            format!("{:.1}", pool.bias.get()),
            pool.pg_num_target.to_string(),
            if pool.would_adjust { pool.pg_num_final.to_string() } else { String::new() },
            pool.pg_autoscale_mode,
        ]
    };
    let head = [
        ("POOL", Left),
        ("SIZE", Right),
        ("TARGET SIZE", Right),
        ("RATE", Right),
        ("RAW CAPACITY", Right),
        ("RATIO", Right),
        ("TARGET RATIO", Right),
        ("EFFECTIVE RATIO", Right),
        ("BIAS", Right),
        ("PG_NUM", Right),
        ("NEW PG_NUM", Right),
        ("AUTOSCALE", Left),
    ];
    table(&head, pools.into_iter().map(row))
}
