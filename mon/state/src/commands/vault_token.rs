//! The health check of the gateways' Vault tokens. Each gateway stores its problem, and removes it again.

use protection::records::{TokenReport, VAULT_TOKEN_PREFIX};

use crate::{
    health::{Check, Severity, jobs::unreadable},
    planning::view::{View, below},
};

/// A gateway repeats its report every five minutes. An older one is from a gateway that has stopped.
const REPORT_AGE_MAX_MS: u64 = 15 * 60_000;

pub(crate) fn check(view: &View<'_>) -> Option<Check> {
    let now_ms = view.memory.clock.at(view.now).now_ms();
    let (mut detail, mut invalid) = (Vec::new(), None);
    for (key, value) in below(view, VAULT_TOKEN_PREFIX) {
        match serde_json::from_slice::<TokenReport>(value) {
            Ok(report) if now_ms.saturating_sub(report.checked_ms) > REPORT_AGE_MAX_MS => {}
            Ok(TokenReport { problem, .. }) => {
                let gateway = &key[VAULT_TOKEN_PREFIX.len()..];
                detail.push(format!("the token of {gateway} {problem}").replace(char::is_control, " "));
            }
            Err(error) => invalid = Some(unreadable("S3_VAULT_TOKEN", key, &error)),
        }
    }
    let summary = "the Vault token of an S3 gateway is invalid or expires soon".to_owned();
    // An invalid report must not hide the problem of another gateway.
    (!detail.is_empty()).then(|| Check::new("S3_VAULT_TOKEN", Severity::Warning, summary, detail)).or(invalid)
}
