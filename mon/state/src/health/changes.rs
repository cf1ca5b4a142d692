//! What becomes of health over time: what is wrong anew or no longer is written to the cluster log, and mutes end.
//!
//! What was wrong last is part of the replicated state, so that a new leader neither repeats nor misses a line.

use std::{collections::BTreeMap, time::Duration};

use types::{Error, Result};

use super::Severity;
use crate::{
    health,
    model::{
        draft::Draft,
        entry::{LogLevel, encode_json},
        mutes::{self, Mute},
        state::reserved,
    },
    planning::view::View,
};

/// How often the leader looks. Each look goes through all OSDs.
const INTERVAL: Duration = Duration::from_secs(1);
/// A new leader's memory is empty: for so long it calls wrong what it only has not heard of yet.
const SETTLED_AFTER: Duration = Duration::from_secs(10);

/// Looks, when it is time to.
pub(crate) fn plan_health(view: &View<'_>, draft: &mut Draft) -> Result<()> {
    let begun = view.memory.begun.unwrap_or(view.now);
    if view.now < begun + SETTLED_AFTER {
        return Ok(());
    }
    let checks = health::checks(view);
    let now: BTreeMap<&str, Severity> = checks.iter().map(|(check, _)| (check.code, check.severity)).collect();
    let before = known(view)?;
    for (check, problem) in &checks {
        if before.get(check.code) != Some(&check.severity) {
            let level = match check.severity {
                Severity::Warning => LogLevel::Warning,
                Severity::Error => LogLevel::Error,
            };
            draft.log(level, format!("Health check failed: {} ({})", problem.summary, check.code));
        }
    }
    for gone in before.keys().filter(|code| !now.contains_key(code.as_str())) {
        draft.log(LogLevel::Info, format!("Health check cleared: {gone}"));
    }
    if now.is_empty() && !before.is_empty() {
        draft.log(LogLevel::Info, "Cluster is now healthy");
    }
    let unchanged = now.len() == before.len() && now.iter().all(|(code, severity)| before.get(*code) == Some(severity));
    if !unchanged {
        draft.set_key(reserved::HEALTH_KEY.to_owned(), Some(encode_json(&now)));
    }
    for (code, mute) in mutes::mutes(view.state)? {
        let count = checks.iter().find(|(check, _)| check.code == code).map(|(_, problem)| problem.count);
        if let Some(why) = why_over(&mute, count, draft.time.confirmed_ms()) {
            draft.set_key(mutes::key(&code), None);
            draft.log(LogLevel::Info, format!("{code} is no longer muted: {why}"));
        }
    }
    Ok(())
}

/// When the next look is due after one at `now`.
pub(crate) fn next_look(now: types::Time) -> types::Time {
    now + INTERVAL
}

/// Whether the last stored health report, possibly of an earlier leader, had this check.
pub(crate) fn was_raised(view: &View<'_>, code: &str) -> bool {
    known(view).is_ok_and(|checks| checks.contains_key(code))
}

fn known(view: &View<'_>) -> Result<BTreeMap<String, Severity>> {
    let Some(stored) = view.state.keys().get(reserved::HEALTH_KEY) else { return Ok(BTreeMap::new()) };
    serde_json::from_slice(stored)
        .map_err(|error| Error::damaged(format!("cannot read the previous health checks: {error}")))
}

fn why_over(mute: &Mute, count: Option<u64>, now_ms: u64) -> Option<&'static str> {
    match count {
        _ if mute.until_ms.is_some_and(|until| until <= now_ms) => Some("the mute expired"),
        None if !mute.sticky => Some("the check cleared"),
        Some(count) if count > mute.count && !mute.sticky => Some("the check got worse"),
        _ => None,
    }
}
