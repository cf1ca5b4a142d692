//! The health checks of jobs and of bucket replication. Their records are in pools; the monitors only compare published
//! deadlines with the cluster time, so the check of jobs also works when no worker runs (decision 0421).

use serde::Deserialize;

use super::{
    health::{Check, Severity},
    view::View,
};

/// Workers and commands write this key.
const DEADLINES_KEY: &str = "jobs/deadlines";
/// S3 gateways write this key, in the same format.
const REPLICATION_KEY: &str = "s3/replication-problems";
/// Workers and commands write this key while a cluster with a backup schedule has sources outside all schedules.
const MISSING_KEY: &str = "backup/missing";
/// A restore of all sources writes this key.
const RESTORE_KEY: &str = "backup/restore";

#[derive(Deserialize)]
struct Findings {
    count: u64,
    first: Vec<String>,
}

#[derive(Deserialize)]
struct Restore {
    stage: String,
    problems: Findings,
}

#[derive(Deserialize)]
struct Deadline {
    job: String,
    overdue_ms: u64,
    cause: String,
}

/// One line for each `thing` whose deadline under `key` has passed.
fn missed(view: &View<'_>, key: &str, thing: &str) -> Option<Vec<String>> {
    let now_ms = view.memory.clock.at(view.now).confirmed_ms();
    let detail: Vec<String> = match serde_json::from_slice::<Vec<Deadline>>(view.state.keys().get(key)?) {
        Ok(deadlines) => (deadlines.iter().filter(|deadline| deadline.overdue_ms <= now_ms))
            .map(|Deadline { job, cause, .. }| format!("{thing} {job} {cause}").replace(char::is_control, " "))
            .collect(),
        Err(error) => vec![format!("the config-key {key} is invalid until a worker rewrites it: {error}")],
    };
    Some(detail).filter(|detail| !detail.is_empty())
}

pub(super) fn overdue(view: &View<'_>) -> Option<Check> {
    let detail = missed(view, DEADLINES_KEY, "job")?;
    let summary = match detail.len() {
        1 => "1 job is overdue".to_owned(),
        count => format!("{count} jobs are overdue"),
    };
    Some(Check::new("JOB_OVERDUE", Severity::Warning, summary, detail))
}

/// The warning of a check that cannot be computed.
fn unreadable(code: &'static str, key: &str, error: &serde_json::Error) -> Check {
    let detail = format!("{error}; correct it, or run `ika config-key rm {key}`").replace(char::is_control, " ");
    Check::new(code, Severity::Warning, format!("the config-key {key} is invalid"), vec![detail])
}

pub(super) fn backup_missing(view: &View<'_>) -> Option<Check> {
    let Findings { count, first } = match serde_json::from_slice(view.state.keys().get(MISSING_KEY)?) {
        Ok(findings) => findings,
        Err(error) => return Some(unreadable("BACKUP_MISSING", MISSING_KEY, &error)),
    };
    let summary = match count {
        1 => "1 source is in no backup schedule".to_owned(),
        count => format!("{count} sources are in no backup schedule"),
    };
    let detail = first.iter().map(|source| format!("{source} is in no schedule").replace(char::is_control, " "));
    Some(Check { count, ..Check::new("BACKUP_MISSING", Severity::Warning, summary, detail.collect()) })
}

pub(super) fn restore_pending(view: &View<'_>) -> Option<Check> {
    let Restore { stage, problems } = match serde_json::from_slice(view.state.keys().get(RESTORE_KEY)?) {
        Ok(restore) => restore,
        Err(error) => return Some(unreadable("RESTORE_PENDING", RESTORE_KEY, &error)),
    };
    let state = match stage.as_str() {
        "restoring" => "a restore of all sources is unfinished; if it has stopped, repeat its command",
        "paused" => "jobs, lifecycle rules, notifications and access logs are paused until `ika backup resume`",
        _ => return None,
    };
    let summary = match problems.count {
        0 => state.to_owned(),
        count => format!("{state}; problems of the restore: {count}"),
    };
    let detail = problems.first.iter().map(|problem| problem.replace(char::is_control, " "));
    Some(Check::new(
        "RESTORE_PENDING",
        Severity::Warning,
        summary,
        [state.to_owned()].into_iter().chain(detail).collect(),
    ))
}

pub(super) fn replication_behind(view: &View<'_>) -> Option<Check> {
    let detail = missed(view, REPLICATION_KEY, "rule")?;
    let summary = match detail.len() {
        1 => "1 bucket replication rule fails or is late".to_owned(),
        count => format!("{count} bucket replication rules fail or are late"),
    };
    Some(Check::new("S3_REPLICATION_BEHIND", Severity::Warning, summary, detail))
}
