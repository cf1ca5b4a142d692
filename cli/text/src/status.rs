//! `status`, in the shape of Ceph's.

use replies::status::{PgSummary, Status};

use super::progress;
use crate::figures::{bytes, count};

/// Monitors before release 5 do not say what the cluster `survives`. A cluster without a schedule has no `backup`.
pub(super) fn text(status: &Status, survives: Option<&str>, backup: Option<&str>, usable: Option<&str>) -> String {
    let mut text = String::new();
    let mut line = |line: String| {
        text.push_str(&line);
        text.push('\n');
    };

    line("  cluster:".into());
    line(format!("    id:     {}", status.fsid));
    line(format!("    health: {}", status.health.status));
    for check in status.health.checks.values() {
        line(format!("            {}", check.summary.message));
    }
    if let Some(usable) = usable {
        line(format!("    usable: {usable}"));
    }
    if let Some(survives) = survives {
        line(format!("    survives: {survives}"));
    }
    if let Some(backup) = backup {
        line(format!("    backup: {backup}"));
    }
    line(String::new());
    line("  services:".into());
    for service in services(status) {
        line(format!("    {service}"));
    }
    line(String::new());
    line("  data:".into());
    let map = &status.pgmap;
    line(format!("    pools:   {} pools, {} pgs", map.num_pools, map.num_pgs));
    line(format!("    objects: {} objects, {}", count(map.num_objects), bytes(map.data_bytes)));
    line(format!(
        "    usage:   {} used, {} / {} avail (raw)",
        bytes(map.bytes_used),
        bytes(map.bytes_avail),
        bytes(map.bytes_total)
    ));
    for (index, pgs) in placement_groups(map).iter().enumerate() {
        line(format!("    {} {pgs}", if index == 0 { "pgs:    " } else { "        " }));
    }
    let io = io(map);
    if !io.is_empty() {
        line(String::new());
        line("  io:".into());
        for io in io {
            line(format!("    {io}"));
        }
    }
    for (place, event) in status.progress_events.values().enumerate() {
        if place == 0 {
            line(String::new());
            line("  progress:".into());
        }
        for text in progress::lines(event) {
            line(format!("    {text}"));
        }
    }
    line(String::new());
    line(match status.digest_age_ms {
        Some(age) => format!("  data and io statistics are {}.{} s old", age / 1000, age / 100 % 10),
        None => "  no manager has reported data and io statistics yet".into(),
    });
    text
}

fn services(status: &Status) -> Vec<String> {
    let quorum = &status.quorum_names;
    let missing = status.monmap.mons.iter().filter(|mon| !quorum.contains(&mon.name));
    let missing: Vec<&str> = missing.map(|mon| mon.name.as_str()).collect();
    let mut mon = format!("mon: {} daemons, quorum {}", status.monmap.num_mons, quorum.join(","));
    if let Some(leader) = &status.quorum_leader_name {
        mon += &format!(" (leader {leader})");
    }
    if !missing.is_empty() {
        mon += &format!(", out of quorum: {}", missing.join(", "));
    }
    let mgr = match (&status.mgrmap.active_name, status.mgrmap.num_standbys) {
        (None, _) => "mgr: no daemons active".to_owned(),
        (Some(active), 0) => format!("mgr: {active}(active)"),
        (Some(active), standbys) => format!("mgr: {active}(active), {standbys} standbys"),
    };
    let map = &status.osdmap;
    let mut osd = format!("osd: {} osds: {} up, {} in", map.num_osds, map.num_up_osds, map.num_in_osds);
    if map.num_remapped_pgs > 0 {
        osd += &format!("; {} remapped pgs", map.num_remapped_pgs);
    }
    let mds = super::fs::summary(&status.fsmap).map(|summary| format!("mds: {summary}"));
    let registered = status.servicemap.services.iter();
    let registered =
        registered.map(|(name, service)| format!("{name}: {}", service.daemons.summary).escape_debug().to_string());
    [Some(mon), Some(mgr), mds, Some(osd)].into_iter().flatten().chain(registered).collect()
}

fn placement_groups(map: &PgSummary) -> Vec<String> {
    let mut lines = Vec::new();
    for share in [
        ("degraded", map.degraded_objects, map.degraded_total, &map.degraded_ratio),
        ("misplaced", map.misplaced_objects, map.misplaced_total, &map.misplaced_ratio),
    ] {
        if let (name, Some(objects), Some(total), Some(ratio)) = share {
            lines.push(format!("{objects}/{total} objects {name} ({:.3}%)", ratio.get() * 100.0));
        }
    }
    lines.extend(map.unfound_objects.map(|objects| format!("{objects} objects unfound")));
    lines.extend(map.pgs_by_state.iter().map(|state| format!("{} {}", state.count, state.state_name)));
    lines
}

fn io(map: &PgSummary) -> Vec<String> {
    let mut client = Vec::new();
    for (rate, word) in [(map.read_bytes_sec, "rd"), (map.write_bytes_sec, "wr")] {
        client.extend(rate.filter(|rate| *rate > 0).map(|rate| format!("{}/s {word}", bytes(rate))));
    }
    for (rate, word) in [(map.read_op_per_sec, "rd"), (map.write_op_per_sec, "wr")] {
        client.extend(rate.filter(|rate| *rate > 0).map(|rate| format!("{} op/s {word}", count(rate))));
    }
    let mut lines = Vec::new();
    if !client.is_empty() {
        lines.push(format!("client:   {}", client.join(", ")));
    }
    let (objects, recovered) = (map.recovering_objects_per_sec.unwrap_or(0), map.recovering_bytes_per_sec.unwrap_or(0));
    if objects > 0 || recovered > 0 {
        lines.push(format!("recovery: {}/s, {} objects/s", bytes(recovered), count(objects)));
    }
    lines
}
