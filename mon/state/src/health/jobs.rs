//! The health checks of jobs, backups, alerts and bucket replication. The monitors only read published records, and
//! compare their deadlines with the cluster time, so the check of jobs also works when no worker runs (decision 0421).

use protection::records::{
    DAMAGED_PREFIX, DEADLINES_KEY, DELIVERY_PREFIX, DESTINATION_PREFIX, DamagedBackups, Deadline, Delivery, Findings,
    MISSING_KEY, REPLICATION_KEY, RESTORE_KEY, RestoreProgress, RestoreStage, without_names,
};

use super::Problem;
use crate::planning::view::{View, below};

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

pub(super) fn overdue(view: &View<'_>) -> Option<Problem> {
    let detail = missed(view, DEADLINES_KEY, "job")?;
    let summary = match detail.len() {
        1 => "1 job is overdue".to_owned(),
        count => format!("{count} jobs are overdue"),
    };
    Some(Problem::new(summary, detail))
}

/// The warning of a check that cannot be computed.
pub(crate) fn unreadable(key: &str, error: &serde_json::Error) -> Problem {
    let detail = format!("{error}; correct it, or run `ika config-key rm {key}`").replace(char::is_control, " ");
    Problem::new(format!("the config-key {key} is invalid"), vec![detail])
}

pub(super) fn backup_missing(view: &View<'_>) -> Option<Problem> {
    let findings: Findings = match serde_json::from_slice(view.state.keys().get(MISSING_KEY)?) {
        Ok(findings) => findings,
        Err(error) => return Some(unreadable(MISSING_KEY, &error)),
    };
    let (count, first) = (findings.count(), findings.named());
    let summary = match count {
        1 => "1 source is in no backup schedule".to_owned(),
        count => format!("{count} sources are in no backup schedule"),
    };
    let detail = first.iter().map(|source| format!("{source} is in no schedule").replace(char::is_control, " "));
    Some(Problem { count, ..Problem::new(summary, detail.collect()) })
}

pub(super) fn backup_damaged(view: &View<'_>) -> Option<Problem> {
    let (mut count, mut detail) = (0_u64, Vec::new());
    for (key, value) in below(view, DAMAGED_PREFIX) {
        let DamagedBackups { backups, .. } = match serde_json::from_slice(value) {
            Ok(damaged) => damaged,
            Err(error) => return Some(unreadable(key, &error)),
        };
        count = count.saturating_add(backups.count());
        detail.extend(backups.named().iter().map(|line| line.replace(char::is_control, " ")));
    }
    let summary = match count {
        0 => return None,
        1 => "1 backup is damaged".to_owned(),
        count => format!("{count} backups are damaged"),
    };
    Some(Problem { count, ..Problem::new(summary, detail) })
}

pub(super) fn alerts_failing(view: &View<'_>) -> Option<Problem> {
    let mut detail = Vec::new();
    for (key, _) in below(view, DESTINATION_PREFIX) {
        let name = &key[DESTINATION_PREFIX.len()..];
        let key = format!("{DELIVERY_PREFIX}{name}");
        let Some(value) = view.state.keys().get(&key) else { continue };
        let Delivery { error, .. } = match serde_json::from_slice(value) {
            Ok(delivery) => delivery,
            Err(error) => return Some(unreadable(&key, &error)),
        };
        detail.extend(error.map(|error| format!("destination {name}: {error}").replace(char::is_control, " ")));
    }
    let summary = match detail.len() {
        0 => return None,
        1 => "1 destination of alerts fails".to_owned(),
        count => format!("{count} destinations of alerts fail"),
    };
    Some(Problem::new(summary, detail))
}

pub(super) fn restore_pending(view: &View<'_>) -> Option<Problem> {
    let RestoreProgress { stage, problems, .. } = match serde_json::from_slice(view.state.keys().get(RESTORE_KEY)?) {
        Ok(restore) => restore,
        Err(error) => return Some(unreadable(RESTORE_KEY, &error)),
    };
    let state = match stage {
        RestoreStage::Restoring => "a restore of all sources is unfinished; if it has stopped, repeat its command",
        RestoreStage::Paused => {
            "jobs, lifecycle rules, notifications and access logs are paused until `ika backup resume`"
        }
        _ => return None,
    };
    let summary = match problems.count() {
        0 => state.to_owned(),
        count => format!("{state}; problems of the restore: {count}"),
    };
    let detail = problems.named().iter().map(|problem| without_names(problem).replace(char::is_control, " "));
    Some(Problem::new(summary, [state.to_owned()].into_iter().chain(detail).collect()))
}

pub(super) fn replication_behind(view: &View<'_>) -> Option<Problem> {
    let detail = missed(view, REPLICATION_KEY, "rule")?;
    let summary = match detail.len() {
        1 => "1 bucket replication rule fails or is late".to_owned(),
        count => format!("{count} bucket replication rules fail or are late"),
    };
    Some(Problem::new(summary, detail))
}
