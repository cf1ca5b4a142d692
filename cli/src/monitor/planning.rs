//! Plain text for the manager's commands: `what-if`, `durability`, `forecast`, `balancer eval` and `top`.

use serde_json::Value;

use super::{number, progress::duration, scalar};
use crate::figures::{
    Side::{Left, Right},
    bytes, count, table,
};

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn real(value: &Value) -> f64 {
    value.as_f64().unwrap_or_default()
}

fn percent(fraction: f64) -> String {
    format!("{:.1} %", fraction * 100.0)
}

fn list(value: &Value, prefix: &str) -> String {
    items(value).map(|item| format!("{prefix}{}", scalar(item))).collect::<Vec<_>>().join(" ")
}

fn speed(value: &Value) -> String {
    let origin = if value["measured"] == true { "measured" } else { "assumed" };
    format!("{}/s per OSD, {origin}", bytes(number(&value["bytes_per_osd_second"])))
}

pub(super) fn what_if(value: &Value) -> String {
    let sum = |key: &str| items(&value["pools"]).map(|pool| number(&pool[key])).sum::<u64>();
    let verdict = if sum("pgs_lost") > 0 {
        format!("DATA IS LOST: {} in {} PGs", bytes(sum("bytes_lost")), sum("pgs_lost"))
    } else if sum("pgs_unavailable") > 0 {
        format!("no data is lost, but {} PGs stop serving", sum("pgs_unavailable"))
    } else {
        "no data is lost, and all data stays available".to_owned()
    };
    let event = if value["event"] == "fail" { "failure" } else { "removal" };
    let mut text = format!("{event} of {}: {verdict}\n", list(&value["osds"], "osd."));
    let (moved, time) = (bytes(number(&value["bytes_to_move"])), duration(number(&value["seconds"])));
    text += &format!("{moved} moves in about {time} ({})\n", speed(&value["recovery_speed"]));
    if let fullest @ Value::Object(_) = &value["fullest"] {
        let fits = if value["fits"] == true { "the data fits" } else { "THE DATA DOES NOT FIT" };
        text +=
            &format!("{fits}: the fullest OSD, osd.{}, ends at {}\n", fullest["osd"], percent(real(&fullest["ratio"])));
    }
    if sum("pgs_unplaceable") > 0 {
        text += &format!("{} PGs stay undersized, because too few failure domains remain\n", sum("pgs_unplaceable"));
    }
    let head =
        [("POOL", Left), ("DEGRADED PGS", Right), ("UNAVAILABLE", Right), ("LOST", Right), ("UNDERSIZED PGS", Right)];
    let row = |pool: &Value| {
        let part = |kind: &str| {
            format!("{} PGs, {}", pool[format!("pgs_{kind}")], bytes(number(&pool[format!("bytes_{kind}")])))
        };
        vec![
            scalar(&pool["name"]),
            scalar(&pool["pgs_degraded"]),
            part("unavailable"),
            part("lost"),
            scalar(&pool["pgs_unplaceable"]),
        ]
    };
    text + "\n" + &table(&head, items(&value["pools"]).map(row))
}

pub(super) fn durability(value: &Value) -> String {
    let head = [
        ("POOL", Left),
        ("FATAL OSD FAILURES", Left),
        ("FATAL HOST FAILURES", Left),
        ("REPAIR", Right),
        ("YEARLY LOSS", Right),
    ];
    let row = |pool: &Value| {
        let osds = format!("{}{}", if pool["recovering"] == true { "among " } else { "" }, list(&pool["osds"], "osd."));
        vec![
            scalar(&pool["name"]),
            format!("{} ({osds})", pool["osd_failures"]),
            format!("{} ({})", items(&pool["hosts"]).count(), list(&pool["hosts"], "")),
            duration(number(&pool["repair_seconds"])),
            format!("{:.1e}", real(&pool["annual_loss_probability"])),
        ]
    };
    format!(
        "{}\nThe yearly loss is a probability for independent disk failures at {} a year.\nRecovery speed: {}.",
        table(&head, items(&value["pools"]).map(row)),
        percent(real(&value["annual_failure_rate"])),
        speed(&value["recovery_speed"]),
    )
}

pub(super) fn forecast(value: &Value) -> String {
    let head = [
        ("POOL", Left),
        ("STORED", Right),
        ("GROWTH PER DAY", Right),
        ("DAYS UNTIL FULL", Right),
        ("LIMITED BY", Left),
    ];
    let row = |pool: &Value| {
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a whole number of bytes")]
        let growth = |growth: f64| format!("{}{}", if growth < 0.0 { "-" } else { "" }, bytes(growth.abs() as u64));
        vec![
            scalar(&pool["name"]),
            bytes(number(&pool["stored"])),
            pool["growth_per_day"].as_f64().map_or("not known yet".to_owned(), growth),
            pool["days_until_full"].as_f64().map_or("-".to_owned(), |days| format!("{days:.1}")),
            pool["limited_by"].as_str().unwrap_or("-").to_owned(),
        ]
    };
    table(&head, items(value).map(row))
}

pub(super) fn balance(value: &Value) -> String {
    let head = [("OSD", Right), ("DATA", Right), ("OF SHARE", Right), ("PGS", Right), ("PRIMARIES", Right)];
    let row = |osd: &Value| {
        let (data, fill) = (bytes(number(&osd["bytes"])), percent(real(&osd["fill"])));
        vec![scalar(&osd["osd"]), data, fill, scalar(&osd["pgs"]), scalar(&osd["primaries"])]
    };
    format!(
        "{}\nThe fullest OSD is {} above its share. The next round would change {} PGs and move {}.",
        table(&head, items(&value["osds"]).map(row)),
        percent(real(&value["excess"])),
        value["next_round_pgs"],
        bytes(number(&value["next_round_bytes"])),
    )
}

pub(super) fn top(value: &Value) -> String {
    let row = |row: &Value| {
        let (reads, writes) = (count(number(&row["read_ops"])), count(number(&row["write_ops"])));
        vec![scalar(&row["name"]), reads, writes, bytes(number(&row["write_bytes"]))]
    };
    let sections = [("pools", "POOL"), ("clients", "CLIENT"), ("images", "IMAGE"), ("buckets", "BUCKET INDEX")];
    let tables = sections.into_iter().filter(|(key, _)| items(&value[key]).next().is_some()).map(|(key, title)| {
        table(
            &[(title, Left), ("READS/S", Right), ("WRITES/S", Right), ("WRITTEN/S", Right)],
            items(&value[key]).map(row),
        )
    });
    let warnings = items(&value["warnings"]).map(|warning| format!("warning: {}\n", scalar(warning)));
    let text = tables.chain(warnings).collect::<Vec<_>>().join("\n");
    if text.is_empty() { "no client operations".to_owned() } else { text }
}
