//! The problems that daemons report for health checks. A daemon repeats its report until the problem ends.
//!
//! Invariants
//! 1. A sender replaces and withdraws only its own reports.
//! 2. A check has at most [`REPORTS_MAX`] reports. Their texts are single lines of at most [`TEXT_BYTES_MAX`] bytes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use types::{EntityName, Error, Result, Time};

/// Reports for one check. Far fewer lines are shown.
pub(crate) const REPORTS_MAX: usize = 1000;
/// Longer subjects and details are cut.
pub(crate) const TEXT_BYTES_MAX: usize = 1024;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Report<'a> {
    pub sender: &'a EntityName,
    pub subject: &'a str,
    pub detail: &'a str,
}

/// The expiry and the detail, by subject and sender.
type OfCheck = BTreeMap<(String, EntityName), (Time, String)>;

/// By code. Shared, because each round copies the leader's memory.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reports(BTreeMap<&'static str, Arc<OfCheck>>);

fn clean(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].replace(char::is_control, " ")
}

impl Reports {
    /// An empty detail withdraws the report.
    pub fn note(&mut self, now: Time, code: &'static str, lifetime: Duration, report: Report<'_>) -> Result<()> {
        let key = (clean(report.subject), report.sender.clone());
        let reports = Arc::make_mut(self.0.entry(code).or_default());
        reports.retain(|other, (expiry, _)| *other != key && now < *expiry);
        if report.detail.is_empty() {
            return Ok(());
        }
        if reports.len() >= REPORTS_MAX {
            return Err(Error::full(format!("the health check {code} has reached its limit of {REPORTS_MAX} reports")));
        }
        reports.insert(key, (now + lifetime, clean(report.detail)));
        Ok(())
    }

    /// The reports that have not expired, in the order of their subjects.
    pub fn current(&self, now: Time, code: &str) -> Vec<Report<'_>> {
        let current = self.0.get(code).into_iter().flat_map(|all| all.iter()).filter(|(_, (expiry, _))| now < *expiry);
        current.map(|((subject, sender), (_, detail))| Report { sender, subject, detail }).collect()
    }
}
