//! What is wrong with the cluster, under Ceph's codes (decision 0760).
//!
//! Owns: the table of health checks, the function behind each row, and who may report what. Does not know: commands,
//! or how a report arrives.

pub(crate) mod changes;
mod fs;
pub(crate) mod goal;
mod hosts;
mod inactive;
mod jobs;
mod monitors;
pub(crate) mod old_routes;
mod osds;
pub(crate) mod pgs;
mod pools;
mod reported;
mod s3;
mod senders;
mod space;
pub(crate) mod symptoms;
mod table;
pub(crate) mod time;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use types::{EntityName, Result, Time};
use wire::ConditionReport;

use self::table::CONDITIONS;
use crate::{
    model::state::State,
    planning::{fs_overview::Overview, view::View},
    reports::conditions::{Report, Reports},
};

/// Lines of detail of one check; the count says how many there are in all.
const DETAIL_MAX: usize = 50;

/// How bad it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Severity {
    Warning,
    Error,
}

impl Severity {
    pub fn name(self) -> &'static str {
        match self {
            Self::Warning => "HEALTH_WARN",
            Self::Error => "HEALTH_ERR",
        }
    }
}

/// The declaration of a health check.
pub(crate) struct Condition {
    pub code: &'static str,
    pub severity: Severity,
    source: Source,
    /// When the check is raised, in whole sentences.
    pub cause: &'static str,
    /// A clause that follows the check's summary.
    pub effect: &'static str,
    /// What clears the check, in whole sentences.
    pub remedy: &'static str,
    /// The first command to run. `ika why` replaces the words in capitals that the check's [`Problem`] has values for.
    pub next: &'static str,
    /// The guide, as a path from the top of the repository.
    pub guide: &'static str,
}

/// What raises a health check.
enum Source {
    /// A function of the replicated state and the leader's memory.
    Computed(fn(&View<'_>) -> Option<Problem>),
    /// A function of the file system volumes, whose map is decoded once for all checks.
    Volumes(fn(&Overview<'_>) -> Option<Problem>),
    /// The host planner stores the detail. This is the summary.
    Hosts(&'static str),
    /// Daemons report it: who may, for how long one report counts, and how the current reports are shown.
    Reported(senders::Admit, Duration, fn(&View<'_>, &[Report<'_>]) -> Option<Problem>),
    /// A manager raises it in its own output. The monitors only explain it.
    Manager,
}

/// What a raised check says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    pub summary: String,
    pub count: u64,
    pub detail: Vec<String>,
    /// The placeholders of the row's texts, such as `POOL`, with their values for the first line of detail.
    values: Vec<(&'static str, String)>,
}

impl Problem {
    fn new(summary: String, detail: Vec<String>) -> Self {
        let count = u64::try_from(detail.len()).unwrap_or(u64::MAX);
        Self { summary, count, detail: detail.into_iter().take(DETAIL_MAX).collect(), values: Vec::new() }
    }

    /// `None` without any detail.
    fn of(summary: String, detail: Vec<String>) -> Option<Self> {
        (!detail.is_empty()).then(|| Self::new(summary, detail))
    }

    /// Like [`Self::of`]. The summary is the number of lines, followed by `what`.
    fn counted(what: &str, detail: Vec<String>) -> Option<Self> {
        Self::of(format!("{} {what}", detail.len()), detail)
    }

    /// Gives a placeholder its value. Operators paste the commands into a shell, so a name that a shell or the command
    /// would interpret keeps its placeholder.
    fn with(mut self, placeholder: &'static str, value: impl ToString) -> Self {
        let value = value.to_string();
        let is_plain = value.chars().all(|letter| letter.is_alphanumeric() || "-_.,+".contains(letter));
        if is_plain && value.starts_with(|letter| letter != '-') {
            self.values.push((placeholder, value));
        }
        self
    }

    /// Like [`Self::with`], for a check that can be raised without a line of detail.
    fn with_first(self, placeholder: &'static str, values: impl IntoIterator<Item: ToString>) -> Self {
        match values.into_iter().next() {
            Some(value) => self.with(placeholder, value),
            None => self,
        }
    }

    /// A text of the check's row, with the known values in the place of their placeholders.
    pub fn fill(&self, text: &str) -> String {
        let is_separator = |letter: char| !letter.is_ascii_alphanumeric() && letter != '_';
        let mut filled = String::new();
        for part in text.split_inclusive(is_separator) {
            let word = part.trim_end_matches(is_separator);
            let known = self.values.iter().find(|(placeholder, _)| *placeholder == word);
            filled.push_str(known.map_or(word, |(_, value)| value.as_str()));
            filled.push_str(&part[word.len()..]);
        }
        filled
    }
}

/// The check with this code, in any case.
pub(crate) fn find(code: &str) -> Option<&'static Condition> {
    CONDITIONS.iter().find(|condition| condition.code.eq_ignore_ascii_case(code))
}

/// The codes of the checks that the monitors can raise.
pub(crate) fn codes() -> Vec<&'static str> {
    CONDITIONS.iter().filter(|row| !matches!(row.source, Source::Manager)).map(|row| row.code).collect()
}

/// Everything that is wrong, in order of codes.
pub(crate) fn checks(view: &View<'_>) -> Vec<(&'static Condition, Problem)> {
    // `MDS_DAMAGE` and `DEVICE_HEALTH` report that these cannot be read.
    let (volumes, of_hosts) = (Overview::of(view).ok(), hosts::published(view).unwrap_or_default());
    let problem = |row: &Condition| match row.source {
        Source::Computed(compute) => compute(view),
        Source::Volumes(compute) => compute(volumes.as_ref()?),
        Source::Hosts(summary) => hosts::problem(&of_hosts, row.code, summary),
        Source::Reported(_, _, show) => show(view, &view.memory.reports.current(view.now, row.code)),
        Source::Manager => None,
    };
    CONDITIONS.iter().filter_map(|row| Some((row, problem(row)?))).collect()
}

/// Stores a daemon's report, if the check's row admits the sender.
pub(crate) fn note_report(
    reports: &mut Reports,
    now: Time,
    state: &State,
    sender: &EntityName,
    report: &ConditionReport,
) -> Result<()> {
    let Some(Condition { code, source: Source::Reported(admit, lifetime, _), .. }) = find(&report.code) else {
        // The daemon may be newer than this monitor.
        return Err(wire::unknown_message().context(format!("report {:.64}", report.code.escape_debug().to_string())));
    };
    let subject = admit(state, sender, report)?;
    reports.note(now, code, *lifetime, Report { sender, subject: &subject, detail: &report.detail })
}

fn plural(count: usize, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

#[cfg(test)]
mod tests {
    use super::Problem;

    #[test]
    fn only_whole_placeholders_are_filled_and_only_with_plain_names() {
        let filled =
            |name| Problem::new(String::new(), Vec::new()).with("POOL", name).fill("POOL_FULL: `ika POOL` APP");
        assert_eq!(filled(".s3.data"), "POOL_FULL: `ika .s3.data` APP");
        for name in ["a;reboot", "$(id)", "it's", "--help", ""] {
            assert_eq!(filled(name), "POOL_FULL: `ika POOL` APP");
        }
    }
}
