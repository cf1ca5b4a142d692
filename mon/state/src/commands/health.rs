//! What is wrong, as functions of the replicated state and the leader's memory, under Ceph's codes.
//!
//! Owns: the list of checks. Each check is one function that finds nothing or one [`Check`]. Does not know: what was
//! wrong before (`services/health.rs`), or how mutes come and go (`health_mute.rs`).

use std::collections::{BTreeMap, BTreeSet};

use map::{ClusterFlags, PoolFlags};
use replies::health::{Detail, Health, Summary};
use serde::{Deserialize, Serialize};
use types::{MonId, PgId, PoolId, Result};
use wire::{CommandAnswer, PgStateFlags, PgStatistics, SlowOsd};

use super::{
    Arguments, cluster_network, crash, df, health_mute, health_pools, health_space, mon, osd_state, releases,
    view::{View, answer_json, pool_name},
};
use crate::{
    availability,
    roster::Roster,
    services::{
        autoscale::{self, Mode, Proposal, Wishes},
        failure_domain, quotas,
    },
};

/// Lines of detail of one check; the count says how many there are in all.
const DETAIL_MAX: usize = 50;
/// Inactive or degraded PGs that a check lists. One failed host affects most PGs alike, so a few examples suffice.
const PG_EXAMPLES_MAX: usize = 5;

/// How bad it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Severity {
    Warning,
    Error,
}

impl Severity {
    fn name(self) -> &'static str {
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
        super::pool_users::gateway_down(view),
        super::pool_users::inline_limit(view),
        super::pool_users::missing_data(view),
        super::jobs::overdue(view),
        super::jobs::backup_missing(view),
        super::jobs::backup_damaged(view),
        super::jobs::alerts_failing(view),
        super::jobs::restore_pending(view),
        super::jobs::replication_behind(view),
        super::failing_requests::check(view),
        super::failing_requests::check_nbd(view),
        super::very_slow::check(view),
        super::vault_token::check(view),
        super::system_disk::check(view),
        super::history::check(view),
        mgr_down(view),
        cluster_network::check(view),
        osd_down(view),
        osd_host_down(view),
        osdmap_flags(view),
        osd_flags(view),
        too_few_osds(view),
        crate::services::planner::weights::check(view),
        osd_full(view, "OSD_FULL", Severity::Error),
        osd_full(view, "OSD_BACKFILLFULL", Severity::Warning),
        osd_full(view, "OSD_NEARFULL", Severity::Warning),
        slow_ops(view),
        osd_slow_device(view),
        super::symptoms::check_links(view),
        pg_statistics_stale(view),
        pg_availability(view),
        pg_degraded(view),
        pg_damaged(view),
        pg_diverged(view),
        super::shared_devices::check(view),
        osd_scrub_errors(view),
        object_unfound(view),
        pool_app_not_enabled(view),
        pool_failure_domain(view),
        pool_full(view),
        pool_low_redundancy(view),
        pool_pg_num(view, "POOL_TOO_FEW_PGS"),
        pool_pg_num(view, "POOL_TOO_MANY_PGS"),
        pool_unplaceable(view),
        super::protection::check(view),
        recent_crash(view),
        releases::upgrade_finished(view),
        releases::old_daemons(view),
    ]
    .into_iter()
    .chain(health_space::checks(view))
    .chain(super::time::checks(view))
    .flatten()
    .chain(super::lost_pgs::check(view))
    .chain(super::rollbacks::check(view))
    .chain(super::fs::health::checks(view))
    .chain(super::hosts::checks(view))
    .collect();
    checks.sort_by_key(|check| check.code);
    checks
}

fn plural(count: usize, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

fn mon_down(view: &View<'_>) -> Option<Check> {
    let monitors = &view.map.map().monitors;
    let quorum = &view.memory.quorum.members;
    if quorum.is_empty() || monitors.iter().all(|(id, _)| quorum.contains(id)) {
        return None;
    }
    let roster = Roster::of(view.state);
    let is_new = |id: MonId| roster.as_ref().is_ok_and(|roster| roster.folder(id).is_none());
    let detail: Vec<String> = monitors
        .iter()
        .filter(|(id, _)| !quorum.contains(id))
        .map(|(id, monitor)| {
            let cause = if is_new(*id) { ": it is new and has not joined yet" } else { "" };
            format!("mon.{} (rank {id}) addr {} is down (out of quorum){cause}", monitor.name, monitor.address)
        })
        .collect();
    let are_new = monitors.keys().all(|id| quorum.contains(id) || is_new(*id));
    let state = if are_new { "are new and have yet to join" } else { "down" };
    let summary =
        format!("{}/{} mons {state}, quorum {}", detail.len(), monitors.len(), mon::quorum_names(view).join(","));
    Some(Check::new("MON_DOWN", Severity::Warning, summary, detail))
}

/// One monitor is a choice for a single host. Two lose their quorum twice as often.
fn mon_too_few(view: &View<'_>) -> Option<Check> {
    (view.map.monitors.len() == 2).then(|| {
        let summary = "the cluster has 2 monitors and loses its quorum if either one stops".to_owned();
        let detail =
            "add a third monitor; a managed host needs a token from `ika auth join-token --monitor` to run one";
        Check::new("MON_TOO_FEW", Severity::Warning, summary, vec![detail.to_owned()])
    })
}

fn mgr_down(view: &View<'_>) -> Option<Check> {
    let managers = &view.map.map().managers;
    // A cluster without any OSD has nothing to collect and is not blamed for having no manager.
    if managers.active.is_some() || view.map.map().osds.is_empty() {
        return None;
    }
    Some(Check::new(
        "MGR_DOWN",
        Severity::Warning,
        "no active mgr".to_owned(),
        vec!["no manager is sending beacons".to_owned()],
    ))
}

fn osd_down(view: &View<'_>) -> Option<Check> {
    let map = view.map.map();
    let detail: Vec<String> = map
        .osds
        .iter()
        .filter(|(_, osd)| !osd.up && osd.is_in())
        .map(|(id, osd)| match super::symptoms::down_cause(view, *id) {
            Some(cause) => format!("osd.{id} (host={}) is down: {cause}", osd.host),
            None => format!("osd.{id} (host={}) is down", osd.host),
        })
        .collect();
    let summary = format!("{} down", plural(detail.len(), "osds", "osds"));
    (!detail.is_empty()).then(|| Check::new("OSD_DOWN", Severity::Warning, summary, detail))
}

fn osd_host_down(view: &View<'_>) -> Option<Check> {
    let mut hosts: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    for osd in view.map.map().osds.values().filter(|osd| osd.is_in()) {
        let (count, up) = hosts.entry(osd.host.as_str()).or_default();
        *count += 1;
        *up += usize::from(osd.up);
    }
    let detail: Vec<String> = hosts
        .iter()
        .filter(|(_, (_, up))| *up == 0)
        .map(|(host, (count, _))| format!("host {host} ({}) is down", plural(*count, "osd", "osds")))
        .collect();
    let summary = format!("{} down", plural(detail.len(), "host", "hosts"));
    (!detail.is_empty()).then(|| Check::new("OSD_HOST_DOWN", Severity::Warning, summary, detail))
}

fn osdmap_flags(view: &View<'_>) -> Option<Check> {
    let flags = view.map.map().flags;
    if flags == ClusterFlags::default() {
        return None;
    }
    let names = osd_state::flag_names(flags);
    let detail = names.split(',').map(|name| format!("flag {name} is set")).collect();
    Some(Check::new("OSDMAP_FLAGS", Severity::Warning, format!("{names} flag(s) set"), detail))
}

fn osd_flags(view: &View<'_>) -> Option<Check> {
    let flagged = view.map.map().osds.iter().filter(|(_, osd)| osd.flags != ClusterFlags::default());
    let detail: Vec<String> = flagged.map(|(id, osd)| format!("osd.{id} has flags {}", osd.flags)).collect();
    let summary = format!("{} per-OSD flags set", plural(detail.len(), "OSD has", "OSDs have"));
    (!detail.is_empty()).then(|| Check::new("OSD_FLAGS", Severity::Warning, summary, detail))
}

fn too_few_osds(view: &View<'_>) -> Option<Check> {
    let map = view.map.map();
    let largest = map.pools.values().map(|pool| pool.size).max().unwrap_or(0);
    let wanted = usize::try_from(largest.max(view.settings.pool_default_size())).unwrap_or(usize::MAX);
    if map.osds.len() >= wanted {
        return None;
    }
    let summary = format!("OSD count {} < osd_pool_default_size {wanted}", map.osds.len());
    Some(Check::new("TOO_FEW_OSDS", Severity::Warning, summary.clone(), vec![summary]))
}

/// Warns while the default pool size is below three, as `ika up` sets it for one or two OSDs. A small size that the
/// operator chose for a single pool is not reported.
fn pool_low_redundancy(view: &View<'_>) -> Option<Check> {
    const SAFE_SIZE: u32 = 3;
    let map = view.map.map();
    if view.settings.pool_default_size() >= SAFE_SIZE || super::protection::accepts_default_size(view) {
        return None;
    }
    let has_osds = map.osds.values().filter(|osd| osd.is_in()).count() >= SAFE_SIZE as usize;
    let is_reduced = crate::services::planner::is_default_size_reduced(view);
    let line = |(name, size): (&str, u32)| {
        let is_planned = is_reduced && size == view.settings.pool_default_size();
        let advice = if let Some(obstacle) = view.memory.planner.obstacle().filter(|_| is_planned) {
            format!("ika adds no further replica, because {obstacle}")
        } else if has_osds && is_planned {
            "ika adds copies automatically while the disks are up; `ika protection` shows the result".to_owned()
        } else if has_osds {
            format!(
                "run `ika up` again on the first host, or `ika osd pool set {name} size 3` and \
                 `ika config rm global osd_pool_default_size`"
            )
        } else {
            "add OSDs with `ika up --osds 3` or more directories of `ika server`, which also adds replicas, \
             or with `ika join`"
                .to_owned()
        };
        let risk = if size == 1 { "one failed disk loses" } else { "two failed disks lose" };
        format!("pool '{name}' has size {size}, so {risk} data; {advice}")
    };
    let pools = map.pools.values().filter(|pool| pool.size < SAFE_SIZE);
    let detail: Vec<String> = pools.map(|pool| line((&pool.name, pool.size))).collect();
    let summary = format!("{} fewer than 3 replicas", plural(detail.len(), "pool has", "pools have"));
    (!detail.is_empty()).then(|| Check::new("POOL_LOW_REDUNDANCY", Severity::Warning, summary, detail))
}

fn osd_full(view: &View<'_>, code: &'static str, severity: Severity) -> Option<Check> {
    let ratios = view.map.map().full_ratios;
    let (from, below, word) = match code {
        "OSD_FULL" => (ratios.full_permille, u32::MAX, "full"),
        "OSD_BACKFILLFULL" => (ratios.backfillfull_permille, ratios.full_permille, "backfillfull"),
        _ => (ratios.nearfull_permille, ratios.backfillfull_permille, "near full"),
    };
    let permille = |usage: &types::StoreUsage| match usage.total_bytes {
        0 => 0,
        total => u128::from(usage.used_bytes) * 1000 / u128::from(total),
    };
    let detail: Vec<String> = df::usages(view)
        .iter()
        .filter(|(_, usage)| (u128::from(from)..u128::from(below)).contains(&permille(usage)) && usage.total_bytes > 0)
        .map(|(id, usage)| format!("osd.{id} is {word}: {}.{}% used", permille(usage) / 10, permille(usage) % 10))
        .collect();
    let summary = format!("{} {word}", plural(detail.len(), "osd(s)", "osd(s)"));
    (!detail.is_empty()).then(|| Check::new(code, severity, summary, detail))
}

fn recent_crash(view: &View<'_>) -> Option<Check> {
    let crashes: Vec<_> = crash::recent(view.state, view.memory.clock.at(view.now).earliest_ms()).collect();
    let daemons: BTreeSet<&str> = crashes.iter().map(|crash| crash.entity_name.as_str()).collect();
    let line = |crash: &crash::Crash| {
        let (entity, host, time) = (&crash.entity_name, &crash.utsname_hostname, &crash.timestamp);
        format!("{entity} crashed on host {host} at {time}; `ika crash info {}`", crash.crash_id)
    };
    let summary = format!("{} recently crashed", plural(daemons.len(), "daemon has", "daemons have"));
    let detail = crashes.iter().map(line).collect();
    (!crashes.is_empty()).then(|| Check::new("RECENT_CRASH", Severity::Warning, summary, detail))
}

fn slow_ops(view: &View<'_>) -> Option<Check> {
    let digest = view.fresh_digest()?;
    let slow: Vec<_> = digest.osds.iter().filter(|osd| osd.slow_ops > 0).collect();
    let total: u64 = slow.iter().map(|osd| u64::from(osd.slow_ops)).sum();
    let detail: Vec<String> = slow.iter().map(|osd| format!("osd.{} has {} slow ops", osd.osd, osd.slow_ops)).collect();
    let summary = format!("{total} slow ops, {} affected", plural(detail.len(), "osd", "osds"));
    (!detail.is_empty()).then(|| Check::new("SLOW_OPS", Severity::Warning, summary, detail))
}

/// Ceph knows no such check: a device that is not dead but far slower than its like slows down everybody who writes to it.
fn osd_slow_device(view: &View<'_>) -> Option<Check> {
    let map = view.map.map();
    let line = |slow: &SlowOsd| super::symptoms::describe_slow_device(map, slow);
    let slow_osds = view.fresh_digest().into_iter().flat_map(|digest| &digest.slow_osds);
    let mut lines: BTreeMap<_, _> = slow_osds.map(|slow| (slow.osd, line(slow))).collect();
    lines.extend(super::symptoms::stalling_devices(view));
    let steps = crate::services::drain::describe(view);
    for (osd, line) in &mut lines {
        if map.osds.get(osd).is_some_and(map::OsdState::is_in) {
            *line = format!("{line}; `ika osd out {osd}` moves its data to other OSDs");
        } else if !steps.contains_key(osd) {
            line.push_str("; it is already out");
        }
    }
    for (osd, step) in steps {
        lines.entry(osd).and_modify(|line| *line = format!("{line}; {step}")).or_insert(step);
    }
    let detail: Vec<String> = lines.into_values().collect();
    let summary = format!("{} have a much slower device than their peers", plural(detail.len(), "osd(s)", "osd(s)"));
    (!detail.is_empty()).then(|| Check::new("OSD_SLOW_DEVICE", Severity::Warning, summary, detail))
}

/// Nobody knows how the placement groups are. Ceph shows them as `unknown` under PG_AVAILABILITY.
fn pg_statistics_stale(view: &View<'_>) -> Option<Check> {
    if view.fresh_digest().is_some() || view.pg_count() == 0 {
        return None;
    }
    let sentence = match view.digest_age_ms() {
        Some(age_ms) => format!("the manager's PG statistics are {} s old", age_ms / 1000),
        None => "no manager has sent PG statistics since the last monitor election or change of managers".to_owned(),
    };
    let summary = format!("state of {} pgs unknown", view.pg_count());
    Some(Check::new("MGR_DIGEST_STALE", Severity::Warning, summary, vec![sentence]))
}

pub(super) fn describe(view: &View<'_>, row: &PgStatistics) -> String {
    let acting: Vec<String> =
        row.acting.iter().map(|osd| if *osd == map::HOLE { "NONE".to_owned() } else { osd.to_string() }).collect();
    format!(
        "pg {} of pool '{}' is {}, acting [{}]",
        row.pg,
        pool_name(view.map.map(), row.pg.pool),
        row.state,
        acting.join(",")
    )
}

/// One check over the groups for whose state `is` holds; the states' counts decide, the listed groups are the detail.
pub(super) fn pg_check(
    view: &View<'_>,
    code: &'static str,
    severity: Severity,
    what: &str,
    is: impl Fn(PgStateFlags) -> bool,
) -> Option<Check> {
    let digest = view.fresh_digest()?;
    let count: u64 = digest.pg_states.iter().filter(|(state, _)| is(*state)).map(|(_, count)| u64::from(*count)).sum();
    if count == 0 {
        return None;
    }
    let rows = digest.pgs_not_clean.iter().filter(|row| is(row.state));
    let detail: Vec<String> = rows.map(|row| describe(view, row)).take(DETAIL_MAX).collect();
    Some(Check { code, severity, summary: format!("{what}: {count} pgs {}", pg_words(view, &is)), count, detail })
}

/// `undersized, degraded`: the words that occur among the groups for which `is` holds.
fn pg_words(view: &View<'_>, is: &impl Fn(PgStateFlags) -> bool) -> String {
    let mut all = PgStateFlags::default();
    for (state, _) in view.fresh_digest().iter().flat_map(|digest| &digest.pg_states).filter(|(state, _)| is(*state)) {
        all = all.with(*state);
    }
    let quiet = [PgStateFlags::ACTIVE, PgStateFlags::CLEAN];
    let names: Vec<&str> = PgStateFlags::names()
        .filter(|(_, flag)| all.contains(*flag) && !quiet.contains(flag))
        .map(|(name, _)| name)
        .collect();
    if names.is_empty() { "unknown".to_owned() } else { names.join(", ") }
}

/// Shortens the detail of a [`pg_check`] to [`PG_EXAMPLES_MAX`] PGs and the number of the others.
fn keep_examples(mut check: Check) -> Check {
    let more = check.count.saturating_sub(PG_EXAMPLES_MAX as u64);
    let rest = format!("{more} more {}; `ika pg ls` lists all PGs", if more == 1 { "PG" } else { "PGs" });
    shorten_pg_list(&mut check.detail, rest);
    check
}

/// Replaces the lines after the first [`PG_EXAMPLES_MAX`] with `rest`. A long list would scroll its cause off the screen.
pub(super) fn shorten_pg_list(lines: &mut Vec<String>, rest: String) {
    if lines.len() > PG_EXAMPLES_MAX {
        lines.truncate(PG_EXAMPLES_MAX);
        lines.push(rest);
    }
}

fn pg_availability(view: &View<'_>) -> Option<Check> {
    let digest = view.fresh_digest()?;
    let reported: u64 = digest.pg_states.iter().map(|(_, count)| u64::from(*count)).sum();
    let unknown = view.pg_count().saturating_sub(reported);
    let is = |state: PgStateFlags| !state.contains(PgStateFlags::ACTIVE) || state.contains(PgStateFlags::STALE);
    let known = pg_check(view, "PG_AVAILABILITY", Severity::Warning, "Reduced data availability", is);
    let known = known.map(keep_examples).map(|mut check| {
        let inactive: Vec<&PgStatistics> = digest.pgs_not_clean.iter().filter(|row| is(row.state)).collect();
        let is_partial = (inactive.len() as u64) < check.count;
        check.detail = [health_pools::waiting_pools(view, &inactive, is_partial), check.detail].concat();
        check
    });
    match (known, unknown) {
        (known, 0) => known,
        (Some(mut check), unknown) => {
            check.count += unknown;
            check.summary += &format!(", {unknown} unknown");
            Some(check)
        }
        (None, unknown) => {
            let summary = format!("Reduced data availability: {unknown} pgs unknown");
            let detail = vec![format!("{unknown} pgs have not been reported by any OSD")];
            Some(Check { code: "PG_AVAILABILITY", severity: Severity::Warning, summary, count: unknown, detail })
        }
    }
}

fn pg_degraded(view: &View<'_>) -> Option<Check> {
    let digest = view.fresh_digest()?;
    let what = format!("Degraded data redundancy: {}/{} objects degraded", digest.degraded_copies, digest.copies);
    pg_check(view, "PG_DEGRADED", Severity::Warning, &what, |state| {
        state.contains(PgStateFlags::DEGRADED) || state.contains(PgStateFlags::UNDERSIZED)
    })
    .map(keep_examples)
}

fn pg_damaged(view: &View<'_>) -> Option<Check> {
    pg_check(view, "PG_DAMAGED", Severity::Error, "Possible data damage", |state| {
        state.contains(PgStateFlags::INCONSISTENT)
    })
}

fn pg_diverged(view: &View<'_>) -> Option<Check> {
    let what = "Replicas have conflicting writes, as after a disk has returned from an older copy";
    pg_check(view, "PG_DIVERGED", Severity::Error, what, |state| state.contains(PgStateFlags::DIVERGED))
}

fn osd_scrub_errors(view: &View<'_>) -> Option<Check> {
    let digest = view.fresh_digest()?;
    if digest.scrub_errors == 0 {
        return None;
    }
    let errors = |row: &PgStatistics| row.scrub.as_ref().map_or(0, |scrub| scrub.errors);
    let rows = digest.pgs_not_clean.iter().filter(|row| errors(row) > 0);
    let detail = rows.map(|row| format!("pg {} has {} inconsistent objects", row.pg, errors(row))).collect();
    let summary = format!("{} scrub errors", digest.scrub_errors);
    let mut check = Check::new("OSD_SCRUB_ERRORS", Severity::Error, summary, detail);
    check.count = digest.scrub_errors;
    Some(check)
}

fn object_unfound(view: &View<'_>) -> Option<Check> {
    let digest = view.fresh_digest()?;
    if digest.unfound_objects == 0 {
        return None;
    }
    let rows = digest.pgs_not_clean.iter().filter(|row| row.unfound_objects > 0);
    let detail = rows.map(|row| format!("pg {} has {} unfound objects", row.pg, row.unfound_objects)).collect();
    let summary = format!("{} objects unfound", digest.unfound_objects);
    let mut check = Check::new("OBJECT_UNFOUND", Severity::Error, summary, detail);
    check.count = digest.unfound_objects;
    Some(check)
}

/// Ceph: a pool that holds objects says what it is for, so that nobody takes it for another use or for a forgotten one.
fn pool_app_not_enabled(view: &View<'_>) -> Option<Check> {
    let objects = df::pool_sums(view);
    let is_used = |id: &PoolId| objects.get(id).is_some_and(|(objects, _)| *objects > 0);
    let untold = view.map.map().pools.iter().filter(|(id, pool)| pool.applications.is_empty() && is_used(id));
    let detail: Vec<String> = untold
        .map(|(_, pool)| {
            format!("application not enabled on pool '{0}'; run `osd pool application enable {0} APP`", pool.name)
        })
        .collect();
    let summary = format!("application not enabled on {}", plural(detail.len(), "pool(s)", "pool(s)"));
    (!detail.is_empty()).then(|| Check::new("POOL_APP_NOT_ENABLED", Severity::Warning, summary, detail))
}

/// Pools whose CRUSH rule yields fewer OSDs than `min_size`. A cluster without OSDs has `TOO_FEW_OSDS` instead.
fn pool_unplaceable(view: &View<'_>) -> Option<Check> {
    let map = view.map.map();
    if map.osds.is_empty() {
        return None;
    }
    let line = |pool: &map::Pool| {
        let cause = availability::shortage(view.map, pool, pool.write_min_size(), inactive_pgs(view))?;
        Some(format!("pool '{}' has PGs with fewer OSDs than min_size {}: {cause}", pool.name, pool.write_min_size()))
    };
    let detail: Vec<String> = map.pools.values().filter_map(|pool| line(pool)).collect();
    let summary = format!("{} pool(s) cannot be placed by CRUSH", detail.len());
    (!detail.is_empty()).then(|| Check::new("POOL_UNPLACEABLE", Severity::Warning, summary, detail))
}

/// The first of the PGs that the manager reports as inactive or stale.
pub(super) fn inactive_pgs<'a>(view: &'a View<'_>) -> impl Iterator<Item = PgId> + 'a {
    let rows = view.fresh_digest().into_iter().flat_map(|digest| &digest.pgs_not_clean);
    let inactive =
        rows.filter(|row| !row.state.contains(PgStateFlags::ACTIVE) || row.state.contains(PgStateFlags::STALE));
    inactive.map(|row| row.pg).take(DETAIL_MAX)
}

fn pool_full(view: &View<'_>) -> Option<Check> {
    let full = view.map.map().pools.values().filter(|pool| pool.flags.contains(PoolFlags::FULL_QUOTA));
    let detail: Vec<String> =
        full.map(|pool| format!("pool '{}' is full (reached its quota{})", pool.name, quotas::bounds(pool))).collect();
    let summary = format!("{} full", plural(detail.len(), "pool(s)", "pool(s)"));
    (!detail.is_empty()).then(|| Check::new("POOL_FULL", Severity::Warning, summary, detail))
}

/// Pools that are far from the number of placement groups that fits them, where only the operator can change that.
fn pool_pg_num(view: &View<'_>, code: &'static str) -> Option<Check> {
    let map = view.map.map();
    let is_watched = |pool: &map::Pool| matches!(Wishes::of_pool(pool).mode, Mode::Warn | Mode::Auto);
    if map.osds.len() < autoscale::WARNING_OSDS_MIN && !map.pools.values().any(|pool| is_watched(pool)) {
        return None;
    }
    let line = |proposal: &Proposal| {
        let pool = map.pools.get(&proposal.pool).filter(|pool| autoscale::needs_operator(view, proposal, pool))?;
        let is_few = pool.pg_num_target() < proposal.pg_num;
        (is_few == (code == "POOL_TOO_FEW_PGS")).then(|| {
            let (name, now, then) = (&pool.name, pool.pg_num_target(), proposal.pg_num);
            format!(
                "pool '{name}' has {now} placement groups, should have {then}; run `osd pool set {name} pg_num {then}`"
            )
        })
    };
    let detail: Vec<String> = autoscale::proposals(view)?.iter().filter_map(line).collect();
    let word = if code == "POOL_TOO_FEW_PGS" { "few" } else { "many" };
    let summary = format!("{} with too {word} placement groups", plural(detail.len(), "pool(s)", "pool(s)"));
    (!detail.is_empty()).then(|| Check::new(code, Severity::Warning, summary, detail))
}

/// Shown for as long as somebody can still decide otherwise, or has to decide.
fn pool_failure_domain(view: &View<'_>) -> Option<Check> {
    let wait = view.settings.failure_domain_widens_after();
    let then = match wait.as_secs() {
        0 => String::new(),
        seconds => {
            format!("; the monitors do this automatically after {seconds} s unless `failure_domain` is set to `osd`")
        }
    };
    let line = |pool: PoolId| {
        let name = pool_name(view.map.map(), pool);
        if failure_domain::may_advise_host_goal(view) {
            let otherwise = match wait.as_secs() {
                0 => String::new(),
                seconds => format!(", or ika does so automatically after {seconds} s"),
            };
            return format!(
                "pool '{name}' may have several copies on one host; `ika protection set host` separates them \
                 now{otherwise}"
            );
        }
        format!(
            "pool '{name}' has failure domain osd, but the cluster has enough hosts for failure domain host: run \
             `osd pool set {name} failure_domain host`{then}"
        )
    };
    let too_large = failure_domain::lacking_space(view).into_iter().map(|pool| {
        let obstacle = failure_domain::obstacle(view, pool);
        format!("pool '{}' has failure domain osd, although there are enough hosts: {obstacle}", pool.name)
    });
    let detail: Vec<String> = failure_domain::proposals(view).into_iter().map(line).chain(too_large).collect();
    let summary = format!("{} could use host as the failure domain", plural(detail.len(), "pool(s)", "pool(s)"));
    (!detail.is_empty()).then(|| Check::new("POOL_FAILURE_DOMAIN", Severity::Warning, summary, detail))
}

/// Ceph's `health` object.
pub(super) fn report(view: &View<'_>) -> Result<Health> {
    let mutes = health_mute::mutes(view.state)?;
    let checks = checks(view);
    let counting = checks.iter().filter(|check| !mutes.contains_key(check.code));
    let worst = counting.map(|check| check.severity).max();
    let checks = checks.into_iter().map(|check| {
        let shown = replies::health::Check {
            severity: check.severity.name().to_owned(),
            summary: Summary { message: check.summary, count: check.count },
            detail: check.detail.into_iter().map(|message| Detail { message }).collect(),
            muted: mutes.contains_key(check.code),
        };
        (check.code.to_owned(), shown)
    });
    let (status, checks) = (worst.map_or("HEALTH_OK", Severity::name).to_owned(), checks.collect());
    Ok(Health { status, checks, mutes: mutes.into_iter().map(health_mute::describe).collect() })
}

pub(super) fn health(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    Ok(answer_json(&report(view)?))
}
