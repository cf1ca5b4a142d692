//! `osd df tree`, `osd status`, `osd lspools`, `osd blocked-by`, and Ceph's text of `osd dump`.

use std::collections::BTreeMap;

use serde_json::Value;
use types::Result;

use crate::{
    figures::{
        Side::{Left, Right},
        bytes, table,
    },
    pool,
    reply::{parse, scalar},
};

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn joined(list: &Value) -> String {
    items(list).map(scalar).collect::<Vec<_>>().join(",")
}

fn size(count: &Value, unit: u64) -> String {
    bytes(count.as_u64().unwrap_or_default().saturating_mul(unit))
}

pub(super) fn pools(rows: &Value) -> String {
    items(rows).map(|row| format!("{} {}\n", row["poolnum"], scalar(&row["poolname"]))).collect()
}

pub(super) fn status(reply: &Value) -> String {
    let row = |osd: &Value| {
        let (used, available) = (size(&osd["kb used"], 1), size(&osd["kb available"], 1));
        vec![scalar(&osd["id"]), scalar(&osd["host name"]), used, available, joined(&osd["state"])]
    };
    let head = [("ID", Right), ("HOST", Left), ("USED", Right), ("AVAIL", Right), ("STATE", Left)];
    table(&head, items(&reply["OSDs"]).map(row))
}

pub(super) fn blocked_by(reply: &Value) -> String {
    if reply["pg_ready"] != true {
        return "unknown: this needs an active manager, and require_osd_release 6 or later".to_owned();
    }
    let rows = items(&reply["osd_blocked_by"]["osd_blocked_by_infos"]);
    table(
        &[("osd", Right), ("num_blocked", Right)],
        rows.map(|row| vec![scalar(&row["id"]), scalar(&row["num_blocked"])]),
    )
}

/// A parent precedes its children in the reply.
pub(super) fn df_tree(reply: &Value) -> String {
    let mut depths = BTreeMap::new();
    let row = |node: &Value| {
        let depth = depths.get(&node["id"].as_i64()).copied().unwrap_or(0);
        depths.extend(items(&node["children"]).map(|child| (child.as_i64(), depth + 1)));
        let number = |key: &str, decimals: usize| format!("{:.decimals$}", node[key].as_f64().unwrap_or_default());
        let is_osd = node["type"] == "osd";
        let of_osd = |text: String| if is_osd { text } else { "-".to_owned() };
        let kind = if is_osd { String::new() } else { scalar(&node["type"]) + " " };
        vec![
            scalar(&node["id"]),
            of_osd(scalar(&node["device_class"])),
            of_osd(number("crush_weight", 5)),
            of_osd(number("reweight", 5)),
            size(&node["kb"], 1024),
            size(&node["kb_used"], 1024),
            size(&node["kb_used_meta"], 1024),
            size(&node["kb_avail"], 1024),
            number("utilization", 2),
            number("var", 2),
            of_osd(scalar(&node["pgs"])),
            of_osd(scalar(&node["status"])),
            format!("{}{kind}{}", "    ".repeat(depth), scalar(&node["name"])),
        ]
    };
    let numbers =
        ["WEIGHT", "REWEIGHT", "SIZE", "RAW USE", "META", "AVAIL", "%USE", "VAR", "PGS"].map(|name| (name, Right));
    let head = [&[("ID", Right), ("CLASS", Left)], &numbers[..], &[("STATUS", Left), ("TYPE NAME", Left)]].concat();
    table(&head, items(&reply["nodes"]).chain(items(&reply["stray"])).map(row))
}

/// The lines that monitoring plugins and upmap scripts search.
pub(super) fn dump(map: &Value) -> Result<String> {
    let keys = "epoch fsid modified flags full_ratio backfillfull_ratio nearfull_ratio require_min_compat_client \
        require_osd_release";
    let mut text: String = keys.split(' ').map(|key| format!("{key} {}\n", scalar(&map[key]))).collect();
    text += &pool::detail(&parse::<Vec<_>>(&map["pools"])?);
    text += &format!("max_osd {}\n", map["max_osd"]);
    for osd in items(&map["osds"]) {
        let up = if osd["up"] == 1 { "up  " } else { "down" };
        text += &format!("osd.{} {up} {}", osd["osd"], if osd["in"] == 1 { "in " } else { "out" });
        text.extend(["weight", "up_from", "up_thru", "down_at"].map(|key| format!(" {key} {}", osd[key])));
        text += &format!(" last_clean_interval [{},{})", osd["last_clean_begin"], osd["last_clean_end"]);
        text.extend(["public_addr", "cluster_addr"].map(|key| format!(" v2:{}", scalar(&osd[key]))));
        text += &format!(" {} {}\n", joined(&osd["state"]), scalar(&osd["uuid"]));
    }
    for key in ["pg_upmap", "pg_upmap_items", "pg_temp"] {
        for row in items(&map[key]) {
            let pairs = items(&row["mappings"]).flat_map(|pair| [&pair["from"], &pair["to"]]);
            let osds = items(&row["osds"]).chain(pairs).cloned().collect();
            text += &format!("{key} {} [{}]\n", scalar(&row["pgid"]), joined(&osds));
        }
    }
    for row in items(&map["pg_upmap_primaries"]) {
        text += &format!("pg_upmap_primary {} {}\n", scalar(&row["pgid"]), row["primary_osd"]);
    }
    for (client, until) in map["blocklist"].as_object().into_iter().flatten() {
        text += &format!("blocklist {client} expires {}\n", scalar(until));
    }
    Ok(text)
}
