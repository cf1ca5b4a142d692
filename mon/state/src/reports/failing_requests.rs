//! The S3 gateways and NBD exports that report failed or overdue requests. The reports live in the leader's memory.

use std::{collections::BTreeMap, time::Duration};

use auth::{OsdCapabilities, Permissions, Service};
use types::{EntityName, Error, Result, Time};

use crate::{
    commands::Arguments,
    health::{Check, Severity},
    model::{gateways::is_gateway, state::State},
    planning::view::View,
};

pub(crate) const REPORT: &str = "mon report-s3-requests";
pub(crate) const NBD_REPORT: &str = "mon report-nbd-requests";
/// A server repeats its report every 2 s, or later if it is overloaded.
const LIFETIME: Duration = Duration::from_secs(15);
/// Gateways or exports that a check names.
const REPORTS_MAX: usize = 1000;

/// The time of the last report and the problem, by the name of the gateway or export.
#[derive(Debug, Clone, Default)]
struct Reports(BTreeMap<String, (Time, String)>);

impl Reports {
    /// A report without a problem withdraws the last one.
    fn note(&mut self, now: Time, name: String, problem: String) -> Result<()> {
        self.0.retain(|other, (at, _)| *other != name && now.since(*at) < LIFETIME);
        if problem.is_empty() {
            return Ok(());
        }
        if self.0.len() >= REPORTS_MAX {
            return Err(Error::full(format!("{REPORTS_MAX} servers already report failing requests")));
        }
        self.0.insert(name, (now, problem));
        Ok(())
    }

    fn check(&self, now: Time, code: &'static str, noun: &str) -> Option<Check> {
        let recent = self.0.iter().filter(|(_, (at, _))| now.since(*at) < LIFETIME);
        let detail: Vec<String> = recent.map(|(name, (_, problem))| format!("{name}: {problem}")).collect();
        let summary = format!("requests fail or are overdue on {} {noun}(s)", detail.len());
        (!detail.is_empty()).then(|| Check::new(code, Severity::Warning, summary, detail))
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct FailingRequests {
    s3: Reports,
    nbd: Reports,
}

fn text(arguments: &Arguments, name: &'static str) -> String {
    arguments.text_if(name).unwrap_or_default().replace(char::is_control, " ")
}

impl FailingRequests {
    /// Notes the report of an S3 gateway.
    pub fn note(&mut self, now: Time, state: &State, sender: &EntityName, arguments: &Arguments) -> Result<()> {
        if !is_gateway(state, sender)? {
            return Err(Error::denied(format!("{sender} is not a gateway: it cannot write pool '.s3.meta'")));
        }
        self.s3.note(now, text(arguments, "name"), text(arguments, "problem"))
    }

    /// Notes the report about an export. Any user of the pool can run an NBD server, so the check names the sender.
    pub fn note_nbd(&mut self, now: Time, state: &State, sender: &EntityName, arguments: &Arguments) -> Result<()> {
        let on_osds: OsdCapabilities = state.capabilities(sender, Service::Osd)?.parse()?;
        let name = text(arguments, "pool");
        let pool = state.map().and_then(|map| map.pools.values().find(|pool| pool.name == name));
        let rights = pool.map(|pool| on_osds.in_pool(&pool.name, &pool.applications));
        if !rights.is_some_and(|rights| {
            rights.may(b"", b"", Permissions::READ).is_ok() || rights.may_write_a_namespace().is_ok()
        }) {
            return Err(Error::denied(format!("{sender} cannot serve the images of pool '{name}'")));
        }
        self.nbd.note(now, format!("{}, served by {sender}", text(arguments, "name")), text(arguments, "problem"))
    }
}

pub(crate) fn check(view: &View<'_>) -> Option<Check> {
    view.memory.failing_requests.s3.check(view.now, "S3_REQUESTS_FAILING", "S3 gateway")
}

pub(crate) fn check_nbd(view: &View<'_>) -> Option<Check> {
    view.memory.failing_requests.nbd.check(view.now, "NBD_REQUESTS_FAILING", "NBD export")
}
