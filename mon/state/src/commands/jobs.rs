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

pub(super) fn replication_behind(view: &View<'_>) -> Option<Check> {
    let detail = missed(view, REPLICATION_KEY, "rule")?;
    let summary = match detail.len() {
        1 => "1 bucket replication rule fails or is late".to_owned(),
        count => format!("{count} bucket replication rules fail or are late"),
    };
    Some(Check::new("S3_REPLICATION_BEHIND", Severity::Warning, summary, detail))
}
