//! The health checks of managed hosts. The planner, which runs beside the leader, derives them from the agents' reports.

use protection::records::hosts::{HostChecks, SUMMARY_KEY};

use super::{Check, Severity, jobs::unreadable};
use crate::planning::view::View;

const CHECKS: [(&str, &str); 6] = [
    ("DEVICE_HEALTH", "disks report SMART problems"),
    ("FLOATING_ADDRESS", "the floating address is not fully available"),
    ("HOST_ROLES_UNPLACED", "too few hosts may run some roles"),
    ("MON_BACKUP_BEHIND", "a directory lacks a current backup of the monitor"),
    ("NFS_SERVER_DOWN", "no NFS server is active"),
    ("TLS_CERTIFICATE", "TLS certificates are invalid or expire soon"),
];

pub(crate) fn checks(view: &View<'_>) -> Vec<Check> {
    let Some(stored) = view.state.keys().get(SUMMARY_KEY) else { return Vec::new() };
    let HostChecks { checks, .. } = match serde_json::from_slice(stored) {
        Ok(summary) => summary,
        // One warning stands for all checks. This code applies to every managed host.
        Err(error) => return vec![unreadable("DEVICE_HEALTH", SUMMARY_KEY, &error)],
    };
    let check = |(code, summary): (&'static str, &str)| {
        let detail = checks.get(code)?.iter().map(|line| line.replace(char::is_control, " ")).collect();
        Some(Check::new(code, Severity::Warning, summary.to_owned(), detail))
    };
    CHECKS.into_iter().filter_map(check).collect()
}
