//! Pools: `df`, `osd pool ls detail`, `osd pool get`, `osd pool autoscale-status`.

use serde_json::Value;

use super::{number, scalar};
use crate::figures::{
    Side::{Left, Right},
    bytes, count, table,
};

pub(super) fn df(value: &Value) -> String {
    let stats = &value["stats"];
    let ratio = stats["total_used_raw_ratio"].as_f64().unwrap_or_default() * 100.0;
    let mut head = vec![("SIZE", Right), ("AVAIL", Right), ("USED", Right), ("%USED", Right)];
    let mut sums = vec![
        bytes(number(&stats["total_bytes"])),
        bytes(number(&stats["total_avail_bytes"])),
        bytes(number(&stats["total_used_raw_bytes"])),
        format!("{ratio:.2}"),
    ];
    // Only `df detail` tells them.
    for (name, title) in [("compress_bytes_used", "USED COMPR"), ("compress_under_bytes", "UNDER COMPR")] {
        if let Some(found) = stats.get(name) {
            head.push((title, Right));
            sums.push(bytes(number(found)));
        }
    }
    let raw = table(&head, [sums]);
    let row = |pool: &Value| {
        let stats = &pool["stats"];
        vec![
            scalar(&pool["name"]),
            scalar(&pool["id"]),
            bytes(number(&stats["stored"])),
            count(number(&stats["objects"])),
            bytes(number(&stats["bytes_used"])),
            format!("{:.2}", stats["percent_used"].as_f64().unwrap_or_default() * 100.0),
            bytes(number(&stats["max_avail"])),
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
    let pools = table(&head, value["pools"].as_array().into_iter().flatten().map(row));
    format!("--- RAW STORAGE ---\n{raw}\n--- POOLS ---\n{pools}")
}

pub(super) fn detail(value: &Value) -> String {
    let line = |pool: &Value| {
        let kind = match number(&pool["type"]) {
            3 => format!("erasure profile {}", scalar(&pool["erasure_code_profile"])),
            _ => "replicated".to_owned(),
        };
        format!(
            "pool {} '{}' {kind} size {} min_size {} crush_rule {} pg_num {} pgp_num {} flags {} last_change {}\n",
            scalar(&pool["pool_id"]),
            scalar(&pool["pool_name"]),
            scalar(&pool["size"]),
            scalar(&pool["min_size"]),
            scalar(&pool["crush_rule"]),
            scalar(&pool["pg_num"]),
            scalar(&pool["pg_placement_num"]),
            scalar(&pool["flags_names"]),
            scalar(&pool["last_change"]),
        )
    };
    value.as_array().into_iter().flatten().map(line).collect()
}

/// Every setting that is not the pool's own name or number.
pub(super) fn settings(value: &Value) -> String {
    let is_setting = |(name, _): &(&String, &Value)| !matches!(name.as_str(), "pool" | "pool_id");
    let settings = value.as_object().into_iter().flatten().filter(is_setting);
    settings.map(|(name, value)| format!("{name}: {}\n", scalar(value))).collect()
}

/// An erasure code profile, as `KEY=VALUE` lines.
pub(super) fn profile(value: &Value) -> String {
    value.as_object().into_iter().flatten().map(|(key, value)| format!("{key}={}\n", scalar(value))).collect()
}

/// Ceph's columns. What is not wished for, and what would not change, is left out.
pub(super) fn autoscale(value: &Value) -> String {
    let decimal = |value: &Value, digits: usize| format!("{:.digits$}", value.as_f64().unwrap_or_default());
    let wished = |value: &Value, text: String| if value.as_f64() == Some(0.0) { String::new() } else { text };
    let row = |pool: &Value| {
        let would_adjust = pool["would_adjust"].as_bool().unwrap_or_default();
        vec![
            scalar(&pool["pool_name"]),
            bytes(number(&pool["logical_used"])),
            wished(&pool["target_bytes"], bytes(number(&pool["target_bytes"]))),
            decimal(&pool["raw_used_rate"], 1),
            bytes(number(&pool["subtree_capacity"])),
            decimal(&pool["capacity_ratio"], 4),
            wished(&pool["target_ratio"], decimal(&pool["target_ratio"], 4)),
            wished(&pool["effective_target_ratio"], decimal(&pool["effective_target_ratio"], 4)),
            decimal(&pool["bias"], 1),
            scalar(&pool["pg_num_target"]),
            if would_adjust { scalar(&pool["pg_num_final"]) } else { String::new() },
            scalar(&pool["pg_autoscale_mode"]),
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
    table(&head, value.as_array().into_iter().flatten().map(row))
}
