//! The health checks of managed hosts. The planner, which runs beside the leader, derives them from the agents' reports.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{
    health::{Check, Severity},
    view::View,
};

const SUMMARY_KEY: &str = "host-planner/summary";
const CHECKS: [(&str, &str); 5] = [
    ("DEVICE_HEALTH", "disks report SMART problems"),
    ("FLOATING_ADDRESS", "the floating address is not fully available"),
    ("MON_BACKUP_BEHIND", "a directory lacks a current backup of the monitor"),
    ("NFS_SERVER_DOWN", "no NFS server is active"),
    ("TLS_CERTIFICATE", "TLS certificates are invalid or expire soon"),
];

#[derive(Deserialize)]
struct Summary {
    /// The lines of detail, by code.
    checks: BTreeMap<String, Vec<String>>,
}

pub(super) fn checks(view: &View<'_>) -> Vec<Check> {
    // The planner replaces an invalid value within a second.
    let stored = view.state.keys().get(SUMMARY_KEY).map(|stored| serde_json::from_slice(stored));
    let Some(Ok(Summary { checks })) = stored else { return Vec::new() };
    let check = |(code, summary): (&'static str, &str)| {
        let detail = checks.get(code)?.iter().map(|line| line.replace(char::is_control, " ")).collect();
        Some(Check::new(code, Severity::Warning, summary.to_owned(), detail))
    };
    CHECKS.into_iter().filter_map(check).collect()
}
