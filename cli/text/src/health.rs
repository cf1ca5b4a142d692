//! `health` and `health detail`, in the shape of Ceph's.

use replies::health::Health;

pub(super) fn summary(health: &Health) -> String {
    let mut line = health.status.clone();
    let messages: Vec<&str> = health.active_checks().map(|(_, check)| check.summary.message.as_str()).collect();
    if !messages.is_empty() {
        line = format!("{line} {}", messages.join("; "));
    }
    let muted: Vec<&str> =
        health.checks.iter().filter(|(_, check)| check.muted).map(|(code, _)| code.as_str()).collect();
    if !muted.is_empty() {
        line = format!("{line} (muted: {})", muted.join(" "));
    }
    line
}

pub(super) fn detail(health: &Health) -> String {
    let mut text = summary(health) + "\n";
    for (code, check) in &health.checks {
        let severity = if check.severity == "HEALTH_ERR" { "ERR" } else { "WRN" };
        let muted = if check.muted { "(MUTED) " } else { "" };
        text += &format!("{muted}[{severity}] {code}: {}\n", check.summary.message);
        for detail in &check.detail {
            text += &format!("    {}\n", detail.message);
        }
    }
    text
}
