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
                lines.extend(check.detail.iter().map(|line| format!("  {line}")));
                lines.extend([format!("Cause: {}", check.cause), format!("Remedy: {}", check.remedy)]);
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
