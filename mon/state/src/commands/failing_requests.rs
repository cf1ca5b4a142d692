//! The S3 gateways that report failed or overdue requests. The reports live in the leader's memory.

use std::{collections::BTreeMap, time::Duration};

use types::{EntityName, Error, Result, Time};

use super::{
    Arguments,
    health::{Check, Severity},
    pool_users::is_gateway,
    view::View,
};
use crate::state::State;

pub(crate) const REPORT: &str = "mon report-s3-requests";
/// A gateway repeats its report every 2 s, or later if it is overloaded.
const LIFETIME: Duration = Duration::from_secs(15);
/// Gateways that the check names.
const GATEWAYS_MAX: usize = 1000;

/// The time of the last report and the problem, by gateway.
#[derive(Debug, Clone, Default)]
pub(crate) struct FailingRequests(BTreeMap<String, (Time, String)>);

impl FailingRequests {
    /// Notes a report. One without a problem withdraws the gateway's last report.
    pub fn note(&mut self, now: Time, state: &State, sender: &EntityName, arguments: &Arguments) -> Result<()> {
        if !is_gateway(state, sender)? {
            return Err(Error::denied(format!("{sender} is not a gateway: it cannot write pool '.s3.meta'")));
        }
        let text = |name| arguments.text_if(name).unwrap_or_default().replace(char::is_control, " ");
        let (name, problem) = (text("name"), text("problem"));
        self.0.retain(|other, (at, _)| *other != name && now.since(*at) < LIFETIME);
        if problem.is_empty() {
            return Ok(());
        }
        if self.0.len() >= GATEWAYS_MAX {
            return Err(Error::full(format!("{GATEWAYS_MAX} gateways already report failing requests")));
        }
        self.0.insert(name, (now, problem));
        Ok(())
    }
}

pub(super) fn check(view: &View<'_>) -> Option<Check> {
    let recent = view.memory.failing_requests.0.iter().filter(|(_, (at, _))| view.now.since(*at) < LIFETIME);
    let detail: Vec<String> = recent.map(|(name, (_, problem))| format!("{name}: {problem}")).collect();
    let summary = format!("requests fail or are overdue on {} S3 gateway(s)", detail.len());
    (!detail.is_empty()).then(|| Check::new("S3_REQUESTS_FAILING", Severity::Warning, summary, detail))
}
