//! The health check of jobs. Their records are in a pool; the monitors only compare published deadlines with the
//! cluster time, so the check also works when no worker runs (decision 0421).

use serde::Deserialize;

use super::{
    health::{Check, Severity},
    view::View,
};

/// Workers and commands write this key.
const DEADLINES_KEY: &str = "jobs/deadlines";

#[derive(Deserialize)]
struct Deadline {
    job: String,
    overdue_ms: u64,
    cause: String,
}

pub(super) fn overdue(view: &View<'_>) -> Option<Check> {
    const CODE: &str = "JOB_OVERDUE";
    let now_ms = view.memory.clock.at(view.now).confirmed_ms();
    let detail: Vec<String> = match serde_json::from_slice::<Vec<Deadline>>(view.state.keys().get(DEADLINES_KEY)?) {
        Ok(deadlines) => (deadlines.iter().filter(|deadline| deadline.overdue_ms <= now_ms))
            .map(|Deadline { job, cause, .. }| format!("job {job} {cause}").replace(char::is_control, " "))
            .collect(),
        Err(error) => vec![format!("the config-key {DEADLINES_KEY} is invalid until a worker rewrites it: {error}")],
    };
    let summary = match detail.len() {
        0 => return None,
        1 => "1 job is overdue".to_owned(),
        count => format!("{count} jobs are overdue"),
    };
    Some(Check::new(CODE, Severity::Warning, summary, detail))
}
