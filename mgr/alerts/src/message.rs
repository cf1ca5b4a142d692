//! The title, the text and the JSON of one message.

use serde_json::{Value, json};

use crate::tracker::{Change, Check, Event};

const TITLE_CHARACTERS_MAX: usize = 200;

/// The manager that sends.
#[derive(Debug, Clone)]
pub(crate) struct Origin {
    pub cluster: String,
    pub host: String,
}

/// A message without events is a test.
pub(crate) struct Message<'a> {
    origin: &'a Origin,
    /// The most urgent first.
    events: Vec<Event>,
}

/// How much a text says about each check.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Depth {
    Summaries,
    Advice,
    Details,
}

fn verb(change: Change) -> &'static str {
    match change {
        Change::Raised => "raised",
        Change::Worsened => "worsened",
        Change::Cleared => "cleared",
    }
}

fn severity(check: &Check) -> &'static str {
    if check.level.is_error { "HEALTH_ERR" } else { "HEALTH_WARN" }
}

impl<'a> Message<'a> {
    pub fn new(origin: &'a Origin, mut events: Vec<Event>) -> Self {
        events.sort_by_key(|event| (event.change == Change::Cleared, !event.check.level.is_error));
        Self { origin, events }
    }

    pub fn is_urgent(&self) -> bool {
        self.events.iter().any(|event| event.change != Change::Cleared && event.check.level.is_error)
    }

    /// Has only characters without a meaning in the headers of HTTP and mail.
    pub fn title(&self) -> String {
        let changes: Vec<String> = self.events.iter().map(|it| format!("{} {}", it.code, verb(it.change))).collect();
        let changes = if changes.is_empty() { "test".to_owned() } else { changes.join(", ") };
        let plain = |it: char| if it.is_ascii_alphanumeric() || " .,:-".contains(it) { it } else { '_' };
        format!("ika on {}: {changes}", self.origin.host).chars().take(TITLE_CHARACTERS_MAX).map(plain).collect()
    }

    /// The names that users have chosen cannot begin a line.
    pub fn text(&self) -> String {
        self.text_with(Depth::Details)
    }

    /// The text in at most `limit` bytes after `escape`. The details go first, then the advice, and then the last checks.
    pub fn short_text(&self, limit: usize, escape: impl Fn(&str) -> String) -> String {
        const REST: &str = "`ika health detail` shows the rest.\n";
        let whole = escape(&self.text());
        if whole.len() <= limit {
            return whole;
        }
        let room = limit.saturating_sub(REST.len() + 1);
        let advised = Some(escape(&self.text_with(Depth::Advice))).filter(|text| text.len() <= room);
        let mut text = advised.unwrap_or_else(|| escape(&self.text_with(Depth::Summaries)));
        text.truncate(text.floor_char_boundary(room));
        format!("{text}\n{REST}")
    }

    fn text_with(&self, depth: Depth) -> String {
        let mut lines = Vec::new();
        if self.events.is_empty() {
            lines.extend([
                "This is a test. Changes of the cluster's health will arrive here.".to_owned(),
                String::new(),
            ]);
        }
        for Event { code, change, check, appearances } in &self.events {
            let summary = if check.summary.is_empty() { String::new() } else { format!(": {}", check.summary) };
            if *change == Change::Cleared {
                lines.push(format!("{code} cleared (was {}{summary})", severity(check)));
            } else {
                lines.push(format!("{code} {} ({}){summary}", verb(*change), severity(check)));
                if depth >= Depth::Details {
                    lines.extend(check.detail.iter().map(|line| format!("  {line}")));
                }
                if depth >= Depth::Advice {
                    lines.extend([format!("Cause: {}", check.cause), format!("Remedy: {}", check.remedy)]);
                }
            }
            lines.extend(
                (*appearances > 1).then(|| format!("It has appeared {appearances} times without a quiet hour.")),
            );
            lines.push(String::new());
        }
        lines.push(format!("Sent from {} for the cluster {}.", self.origin.host, self.origin.cluster));
        lines.iter().map(|line| line.replace(char::is_control, " ") + "\n").collect()
    }

    pub fn to_json(&self) -> Value {
        let event = |Event { code, change, check, appearances }: &Event| {
            json!({
                "code": code, "change": verb(*change), "severity": severity(check), "count": check.level.count,
                "summary": check.summary, "detail": check.detail, "cause": check.cause, "remedy": check.remedy,
                "appearances": appearances,
            })
        };
        json!({
            "cluster": self.origin.cluster, "host": self.origin.host, "title": self.title(), "text": self.text(),
            "test": self.events.is_empty(), "events": self.events.iter().map(event).collect::<Value>(),
        })
    }
}
