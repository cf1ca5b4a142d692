//! Plain text for the manager's commands: `what-if`, `durability`, `forecast`, `balancer eval` and `top`.

use std::fmt::Display;

use mgr_planning::{
    Durability, Evaluation, Event, OsdShare, PoolDurability, PoolForecast, PoolImpact, RecoverySpeed, WhatIf,
};
use protection::Verdict;
use replies::cluster::{Load, Top};

use super::{progress::duration, reply::or_dash};
use crate::figures::{
    Side::{Left, Right},
    bytes, count, table,
};

fn percent(fraction: f64) -> String {
    format!("{:.1} %", fraction * 100.0)
}

fn list(items: impl IntoIterator<Item: Display>, prefix: &str) -> String {
    items.into_iter().map(|item| format!("{prefix}{item}")).collect::<Vec<_>>().join(" ")
}

fn speed(speed: RecoverySpeed) -> String {
    let origin = if speed.measured { "measured" } else { "assumed" };
    format!("{}/s per OSD, {origin}", bytes(speed.bytes_per_osd_second))
}

pub(super) fn what_if(effect: &WhatIf) -> String {
    let sum = |of: fn(&PoolImpact) -> u64| effect.pools.iter().map(of).sum::<u64>();
    let (lost, unavailable, unplaceable) =
        (sum(|pool| pool.pgs_lost), sum(|pool| pool.pgs_unavailable), sum(|pool| pool.pgs_unplaceable));
    let verdict = if lost > 0 {
        format!("DATA IS LOST: {} in {lost} PGs", bytes(sum(|pool| pool.bytes_lost)))
    } else if effect.services.iter().any(|finding| finding.verdict == Verdict::MayLoseData) {
        "KEYS ARE LOST, and with them all encrypted data".to_owned()
    } else if !effect.services.is_empty() && unavailable == 0 {
        "no data is lost, but service stops".to_owned()
    } else if unavailable > 0 {
        format!("no data is lost, but {unavailable} PGs stop serving")
    } else {
        "no data is lost, and all data stays available".to_owned()
    };
    let event = if effect.event == Event::Fail { "failure" } else { "removal" };
    let mut text = format!("{event} of {}: {verdict}\n", list(&effect.osds, "osd."));
    text.extend(effect.services.iter().map(|finding| format!("{}\n", finding.cause)));
    let (moved, time) = (bytes(effect.bytes_to_move), duration(effect.seconds));
    text += &format!("{moved} moves in about {time} ({})\n", speed(effect.recovery_speed));
    if let Some(fullest) = effect.fullest {
        let fits = if effect.fits { "the data fits" } else { "THE DATA DOES NOT FIT" };
        text += &format!("{fits}: the fullest OSD, osd.{}, ends at {}\n", fullest.osd, percent(fullest.ratio));
    }
    if unplaceable > 0 {
        text += &format!("{unplaceable} PGs stay undersized, because too few failure domains remain\n");
    }
    let head =
        [("POOL", Left), ("DEGRADED PGS", Right), ("UNAVAILABLE", Right), ("LOST", Right), ("UNDERSIZED PGS", Right)];
    let row = |pool: &PoolImpact| {
        vec![
            pool.name.clone(),
            pool.pgs_degraded.to_string(),
            format!("{} PGs, {}", pool.pgs_unavailable, bytes(pool.bytes_unavailable)),
            format!("{} PGs, {}", pool.pgs_lost, bytes(pool.bytes_lost)),
            pool.pgs_unplaceable.to_string(),
        ]
    };
    text + "\n" + &table(&head, effect.pools.iter().map(row))
}

pub(super) fn durability(report: &Durability) -> String {
    let head = [
        ("POOL", Left),
        ("FATAL OSD FAILURES", Left),
        ("FATAL HOST FAILURES", Left),
        ("REPAIR", Right),
        ("YEARLY LOSS", Right),
    ];
    let row = |pool: &PoolDurability| {
        let osds = format!("{}{}", if pool.recovering { "among " } else { "" }, list(&pool.osds, "osd."));
        vec![
            pool.name.clone(),
            format!("{} ({osds})", pool.osd_failures),
            format!("{} ({})", pool.hosts.len(), list(&pool.hosts, "")),
            duration(pool.repair_seconds),
            format!("{:.1e}", pool.annual_loss_probability),
        ]
    };
    format!(
        "{}\nThe yearly loss is a probability for independent disk failures at {} a year.\nRecovery speed: {}.",
        table(&head, report.pools.iter().map(row)),
        percent(report.annual_failure_rate),
        speed(report.recovery_speed),
    )
}

pub(super) fn forecast(pools: Vec<PoolForecast>) -> String {
    let head = [
        ("POOL", Left),
        ("STORED", Right),
        ("GROWTH PER DAY", Right),
        ("DAYS UNTIL FULL", Right),
        ("LIMITED BY", Left),
    ];
    let row = |pool: PoolForecast| {
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a whole number of bytes")]
        let growth = |growth: f64| format!("{}{}", if growth < 0.0 { "-" } else { "" }, bytes(growth.abs() as u64));
        vec![
            pool.name,
            bytes(pool.stored),
            pool.growth_per_day.map_or("not known yet".to_owned(), growth),
            or_dash(pool.days_until_full.map(|days| format!("{days:.1}"))),
            or_dash(pool.limited_by),
        ]
    };
    table(&head, pools.into_iter().map(row))
}

pub(super) fn balance(evaluation: &Evaluation) -> String {
    let head = [("OSD", Right), ("DATA", Right), ("OF SHARE", Right), ("PGS", Right), ("PRIMARIES", Right)];
    let row = |osd: &OsdShare| {
        let (data, fill) = (bytes(osd.bytes), percent(osd.fill));
        vec![osd.osd.to_string(), data, fill, osd.pgs.to_string(), osd.primaries.to_string()]
    };
    format!(
        "{}\nThe fullest OSD is {} above its share. The next round would change {} PGs and move {}.",
        table(&head, evaluation.distribution.osds.iter().map(row)),
        percent(evaluation.distribution.excess),
        evaluation.next_round_pgs,
        bytes(evaluation.next_round_bytes),
    )
}

pub(super) fn top(top: Top) -> String {
    let row = |load: Load| vec![load.name, count(load.read_ops), count(load.write_ops), bytes(load.write_bytes)];
    let sections = [(top.pools, "POOL"), (top.clients, "CLIENT"), (top.images, "IMAGE"), (top.buckets, "BUCKET INDEX")];
    let tables = sections.into_iter().filter(|(loads, _)| !loads.is_empty()).map(|(loads, title)| {
        let head = [(title, Left), ("READS/S", Right), ("WRITES/S", Right), ("WRITTEN/S", Right)];
        table(&head, loads.into_iter().map(row))
    });
    let warnings = top.warnings.iter().map(|warning| format!("warning: {warning}\n"));
    let text = tables.chain(warnings).collect::<Vec<_>>().join("\n");
    if text.is_empty() { "no client operations".to_owned() } else { text }
}
