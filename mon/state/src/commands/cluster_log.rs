//! The cluster log and its two channels (decision 0741).
//!
//! The channel `audit` has the entries of the dashboard and the records of commands. They name users, keys and objects,
//! so only administrators read them. An entry's channel follows from its text, and so also covers the entries that
//! older monitors and managers have written.

use auth::{CommandAccess, Permissions, Service};
use replies::cluster::AUDIT_PREFIX;
use serde::Serialize;
use types::{EntityKind, EntityName, Error, Result};

use super::{Arguments, CommandAnswer, Draft, View, all, answer_json, answer_status};
use crate::model::{
    entry::{LogLevel, LogLine},
    state::LOG_LINE_BYTES_MAX,
};

/// Lines of the log shown unless another number is asked for. Ceph's default.
const LOG_LINES_DEFAULT: u64 = 20;

/// A [`replies::cluster::LogLine`] with its channel.
#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    line: replies::cluster::LogLine,
    channel: &'static str,
}

/// Whether the text is an entry of the dashboard, or has the form `SENDER: COMMAND: STATUS`.
fn is_audit(text: &str) -> bool {
    let is_record = |(sender, rest): (&str, &str)| {
        let command = rest.split_once(':').map(|(command, _)| command);
        sender.parse::<EntityName>().is_ok() && all().any(|spec| Some(spec.prefix) == command)
    };
    text.starts_with(AUDIT_PREFIX) || text.split_once(": ").is_some_and(is_record)
}

/// A grant of the command `log last` alone does not pass this check.
fn check_administrator(view: &View<'_>) -> Result<()> {
    let needs = Permissions::READ.with(Permissions::EXECUTE);
    let access =
        CommandAccess { service: Service::Mon, family: "log", prefix: "log audit", argument: &|_| None, needs };
    view.state.check_access(view.asker, &access)
}

/// A manager writes the audit log, and shows it to the dashboard's administrators.
fn check_audit_access(view: &View<'_>) -> Result<()> {
    if view.asker.kind == EntityKind::Mgr { Ok(()) } else { check_administrator(view) }
}

/// The entries that another reply may quote, oldest first. A manager passes such replies on to read-only users.
pub(super) fn quotable<'a>(view: &View<'a>) -> impl DoubleEndedIterator<Item = &'a LogLine> {
    let has_audit = view.asker.kind == EntityKind::Client && check_administrator(view).is_ok();
    view.state.log().filter(move |line| has_audit || !is_audit(&line.text))
}

fn newest(view: &View<'_>, count: u64, is_wanted: impl Fn(&LogLine) -> bool) -> CommandAnswer {
    let row = |line: &LogLine| Row {
        line: replies::cluster::LogLine {
            stamp_ms: line.time_ms,
            priority: format!("[{}]", line.level.name()),
            message: line.text.clone(),
        },
        channel: if is_audit(&line.text) { "audit" } else { "cluster" },
    };
    let lines = view.state.log().rev().filter(|line| is_wanted(line));
    let mut rows: Vec<Row> = lines.take(usize::try_from(count).unwrap_or(usize::MAX)).map(row).collect();
    rows.reverse();
    answer_json(&rows)
}

/// A report is meant to be passed on, so it has no audit entries.
pub(super) fn for_report(view: &View<'_>) -> CommandAnswer {
    newest(view, LOG_LINES_DEFAULT, |line| !is_audit(&line.text))
}

/// Unlike Ceph: the default is every channel that the sender may read, and `audit` requires `x`.
pub(super) fn last(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let (has_cluster, has_audit) = match arguments.text_if("channel") {
        Some("cluster") => (true, false),
        Some("audit") => check_audit_access(view).map(|()| (false, true))?,
        _ => (true, check_audit_access(view).is_ok()),
    };
    let is_severe = |level: LogLevel| match arguments.text_if("level") {
        Some("error") => level == LogLevel::Error,
        Some("sec" | "warn") => level != LogLevel::Info,
        _ => true,
    };
    let is_wanted =
        |line: &LogLine| is_severe(line.level) && if is_audit(&line.text) { has_audit } else { has_cluster };
    Ok(newest(view, arguments.integer_if("num").unwrap_or(LOG_LINES_DEFAULT), is_wanted))
}

pub(super) fn write(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let text = arguments.text("logtext");
    if text.len() > LOG_LINE_BYTES_MAX {
        return Err(Error::invalid(format!("the message has {} bytes; the limit is {LOG_LINE_BYTES_MAX}", text.len())));
    }
    // The draft replaces control characters in the same way.
    if is_audit(&text.replace(char::is_control, " ")) {
        check_audit_access(view).map_err(|error| error.context("the message has the form of an audit entry"))?;
    }
    draft.log(LogLevel::Info, text);
    Ok(answer_status("written"))
}
