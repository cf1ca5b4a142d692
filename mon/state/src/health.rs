//! What is wrong, as functions of the replicated state and the leader's memory, under Ceph's codes.
//!
//! Owns: the list of checks. Each check is one function that finds nothing or one [`Check`]. Does not know: what was
//! wrong before (`services/health.rs`), or how mutes come and go (`health_mute.rs`).

pub(crate) mod changes;
pub(crate) mod fs;
pub(crate) mod goal;
pub(crate) mod hosts;
pub(crate) mod inactive;
pub(crate) mod jobs;
pub(crate) mod monitors;
pub(crate) mod osds;
pub(crate) mod pgs;
pub(crate) mod pools;
pub(crate) mod s3;
pub(crate) mod space;
pub(crate) mod symptoms;
pub(crate) mod table;
pub(crate) mod time;

use serde::{Deserialize, Serialize};

use self::{
    monitors::{mgr_down, mon_down, mon_too_few, recent_crash},
    osds::{osd_down, osd_flags, osd_host_down, osd_slow_device, osdmap_flags, slow_ops, too_few_osds},
    pgs::{
        object_unfound, osd_scrub_errors, pg_availability, pg_damaged, pg_degraded, pg_diverged, pg_statistics_stale,
    },
    pools::{pool_app_not_enabled, pool_failure_domain, pool_full, pool_low_redundancy, pool_pg_num, pool_unplaceable},
    space::osd_full,
};
use crate::planning::view::View;

/// Lines of detail of one check; the count says how many there are in all.
const DETAIL_MAX: usize = 50;

/// How bad it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Severity {
    Warning,
    Error,
}

impl Severity {
    pub fn name(self) -> &'static str {
        match self {
            Self::Warning => "HEALTH_WARN",
            Self::Error => "HEALTH_ERR",
        }
    }
}

/// Something that is wrong.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Check {
    pub code: &'static str,
    pub severity: Severity,
    pub summary: String,
    pub count: u64,
    pub detail: Vec<String>,
}

impl Check {
    pub(crate) fn new(code: &'static str, severity: Severity, summary: String, detail: Vec<String>) -> Self {
        let count = u64::try_from(detail.len()).unwrap_or(u64::MAX);
        Self { code, severity, summary, count, detail: detail.into_iter().take(DETAIL_MAX).collect() }
    }
}

/// The codes of all checks.
pub(crate) const CODES: &[&str] = &[
    "ALERT_DELIVERY_FAILING",
    "BACKUP_DAMAGED",
    "BACKUP_MISSING",
    "DAEMON_OLD_VERSION",
    "DEVICE_HEALTH",
    "FLOATING_ADDRESS",
    "FS_DEGRADED",
    "FS_VOLUME_FULL",
    "HOST_CLOCK_SKEW",
    "HOST_DISK_FULL",
    "HOST_ROLES_UNPLACED",
    "JOB_OVERDUE",
    "MDS_ALL_DOWN",
    "MDS_CLIENT_LATE_RELEASE",
    "MDS_DAMAGE",
    "MDS_INSUFFICIENT_STANDBY",
    "MDS_SLOW_REQUEST",
    "MGR_DIGEST_STALE",
    "MGR_DOWN",
    "MON_BACKUP_BEHIND",
    "MON_BEHIND",
    "MON_CLOCK_SKEW",
    "MON_DISK_CRIT",
    "MON_DISK_LOW",
    "MON_DOWN",
    "MON_TIME_UNCONFIRMED",
    "MON_TOO_FEW",
    "NBD_REQUESTS_FAILING",
    "NFS_EXPORT_DOWN",
    "NFS_SERVER_DOWN",
    "OBJECT_UNFOUND",
    "OSDMAP_FLAGS",
    "OSD_BACKFILLFULL",
    "OSD_CAPACITY_LOST",
    "OSD_CLUSTER_NETWORK",
    "OSD_DOWN",
    "OSD_FLAGS",
    "OSD_FULL",
    "OSD_HOST_DOWN",
    "OSD_METADATA_DAMAGED",
    "OSD_NEARFULL",
    "OSD_OTHER_HISTORY",
    "OSD_ROLLED_BACK",
    "OSD_SCRUB_ERRORS",
    "OSD_SLOW_DEVICE",
    "OSD_SLOW_PING_TIME_BACK",
    "OSD_TOO_MANY_REPAIRS",
    "OSD_UPGRADE_FINISHED",
    "OSD_VERY_SLOW",
    "PG_AVAILABILITY",
    "PG_BACKFILL_FULL",
    "PG_DAMAGED",
    "PG_DATA_LOST",
    "PG_DEGRADED",
    "PG_DIVERGED",
    "PG_NOT_DEEP_SCRUBBED",
    "PG_NOT_SCRUBBED",
    "PG_RECOVERY_FULL",
    "PG_SHARED_DEVICE",
    "POOL_APP_NOT_ENABLED",
    "POOL_BACKFILLFULL",
    "POOL_FAILURE_DOMAIN",
    "POOL_FULL",
    "POOL_LOW_REDUNDANCY",
    "POOL_NEAR_FULL",
    "POOL_TOO_FEW_PGS",
    "POOL_TOO_MANY_PGS",
    "POOL_UNPLACEABLE",
    "PROTECTION_UNMET",
    "RECENT_CRASH",
    "RESTORE_PENDING",
    "S3_DATA_MISSING",
    "S3_GATEWAY_DOWN",
    "S3_INLINE_LIMIT",
    "S3_REPLICATION_BEHIND",
    "S3_REQUESTS_FAILING",
    "S3_VAULT_TOKEN",
    "SLOW_OPS",
    "TLS_CERTIFICATE",
    "TOO_FEW_OSDS",
    "TOO_MANY_PGS",
];

/// Everything that is wrong, in order of codes.
pub(crate) fn checks(view: &View<'_>) -> Vec<Check> {
    let mut checks: Vec<Check> = [
        mon_down(view),
        mon_too_few(view),
        s3::gateway_down(view),
        s3::inline_limit(view),
        s3::missing_data(view),
        jobs::overdue(view),
        jobs::backup_missing(view),
        jobs::backup_damaged(view),
        jobs::alerts_failing(view),
        jobs::restore_pending(view),
        jobs::replication_behind(view),
        crate::reports::failing_requests::check(view),
        crate::reports::failing_requests::check_nbd(view),
        osds::very_slow(view),
        crate::commands::vault_token::check(view),
        crate::commands::system_disk::check(view),
        monitors::other_history(view),
        mgr_down(view),
        osds::cluster_network(view),
        osd_down(view),
        osd_host_down(view),
        osdmap_flags(view),
        osd_flags(view),
        too_few_osds(view),
        osds::capacity_lost(view),
        osd_full(view, "OSD_FULL", Severity::Error),
        osd_full(view, "OSD_BACKFILLFULL", Severity::Warning),
        osd_full(view, "OSD_NEARFULL", Severity::Warning),
        slow_ops(view),
        osd_slow_device(view),
        symptoms::check_links(view),
        pg_statistics_stale(view),
        pg_availability(view),
        pg_degraded(view),
        pg_damaged(view),
        pg_diverged(view),
        pgs::shared_device(view),
        osd_scrub_errors(view),
        object_unfound(view),
        pool_app_not_enabled(view),
        pool_failure_domain(view),
        pool_full(view),
        pool_low_redundancy(view),
        pool_pg_num(view, "POOL_TOO_FEW_PGS"),
        pool_pg_num(view, "POOL_TOO_MANY_PGS"),
        pool_unplaceable(view),
        goal::check(view),
        recent_crash(view),
        monitors::upgrade_finished(view),
        monitors::old_daemons(view),
    ]
    .into_iter()
    .chain(space::checks(view))
    .chain(time::checks(view))
    .flatten()
    .chain(pgs::data_lost(view))
    .chain(osds::rolled_back(view))
    .chain(fs::checks(view))
    .chain(hosts::checks(view))
    .collect();
    checks.sort_by_key(|check| check.code);
    checks
}

fn plural(count: usize, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}
