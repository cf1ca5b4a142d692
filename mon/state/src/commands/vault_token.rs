//! The health check of the gateways' Vault tokens. Each gateway stores its problem, and removes it again.

use serde::Deserialize;

use super::{
    health::{Check, Severity},
    view::View,
};

/// The gateway's name follows.
const PREFIX: &str = "s3/vault-token/";
/// A gateway repeats its report every five minutes. An older one is from a gateway that has stopped.
const REPORT_AGE_MAX_MS: u64 = 15 * 60_000;

#[derive(Deserialize)]
struct Report {
    problem: String,
    checked_ms: u64,
}

pub(super) fn check(view: &View<'_>) -> Option<Check> {
    let now_ms = view.memory.clock.at(view.now).now_ms();
    let stored = view.state.keys().range(PREFIX.to_owned()..);
    let reports = stored.map_while(|(key, value)| Some((key.strip_prefix(PREFIX)?, value)));
    let detail: Vec<String> = reports
        .filter_map(|(gateway, value)| Some((gateway, serde_json::from_slice::<Report>(value).ok()?)))
        .filter(|(_, report)| now_ms.saturating_sub(report.checked_ms) <= REPORT_AGE_MAX_MS)
        .map(|(gateway, report)| format!("the token of {gateway} {}", report.problem).replace(char::is_control, " "))
        .collect();
    let summary = "the Vault token of an S3 gateway is invalid or expires soon".to_owned();
    (!detail.is_empty()).then(|| Check::new("S3_VAULT_TOKEN", Severity::Warning, summary, detail))
}
