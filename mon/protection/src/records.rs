//! The JSON values that jobs, backups, alerts, gateways and host agents store under config-keys, and that the monitors
//! read. A new field needs a default.

pub mod hosts;

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};
use types::OsdId;

/// A list of [`Deadline`].
pub const DEADLINES_KEY: &str = records::JOB_DEADLINES.pattern;
/// [`Findings`]: the sources outside all schedules, while the cluster has a backup schedule.
pub const MISSING_KEY: &str = records::BACKUP_MISSING.pattern;
/// A record with the fields of [`RestoreProgress`].
pub const RESTORE_KEY: &str = records::RESTORE.pattern;
/// With a repository's id: [`DamagedBackups`]. Since release 6.
pub const DAMAGED_PREFIX: &str = records::BACKUP_DAMAGED.prefix();
/// With a name: a destination of alerts, with its secrets. Since release 6.
pub const DESTINATION_PREFIX: &str = records::ALERT_DESTINATION.prefix();
/// With a destination's name: a record with the fields of [`Delivery`]. Since release 6.
pub const DELIVERY_PREFIX: &str = records::ALERT_DELIVERY.prefix();
/// A list of [`Deadline`], one for each bucket replication rule that fails or is late.
pub const REPLICATION_KEY: &str = records::S3_REPLICATION.pattern;
/// With a gateway's name: [`TokenReport`], while its Vault token has a problem.
pub const VAULT_TOKEN_PREFIX: &str = records::S3_VAULT_TOKEN.prefix();
/// [`LoweredWeights`], which the monitors write and a host's drain reads. Since release 6.
pub const SHRUNK_KEY: &str = records::SHRUNKEN_OSDS.pattern;

/// The override weights that the monitors have given to OSDs that lost capacity, in 16.16 fixed point.
pub type LoweredWeights = BTreeMap<OsdId, u32>;

/// Further findings are only counted.
const NAMED_MAX: usize = 100;

/// When a job becomes overdue.
#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Deadline {
    /// The job's name.
    pub job: String,
    /// In cluster time.
    pub overdue_ms: u64,
    /// A clause that follows the name.
    pub cause: String,
}

impl Deadline {
    /// Takes the fields in their order. Every client reads health, so the cause loses the names that it quotes.
    pub fn new(job: String, overdue_ms: u64, mut cause: String) -> Self {
        cause = without_names(&cause);
        Self { job, overdue_ms, cause }
    }
}

/// Errors quote the names of users' files, objects and keys. A quoted command of ika stays. If a quote is inside a word,
/// a name contains it, and all text from the first quote on is hidden.
pub fn without_names(whole: &str) -> String {
    const QUOTES: [char; 2] = ['`', '"'];
    let (mut shown, mut text) = (String::new(), whole);
    while let Some(start) = text.find(QUOTES) {
        let (before, (quote, rest)) = (&text[..start], text[start..].split_at(1));
        let mut is_escaped = false;
        let is_end = |letter: char| {
            let was_escaped = std::mem::take(&mut is_escaped);
            is_escaped = !was_escaped && letter == '\\';
            !was_escaped && quote.starts_with(letter)
        };
        let (quoted, after) = rest.split_once(is_end).unwrap_or((rest, ""));
        let opens = before.ends_with([' ', '(', '[', '=']) || (before.is_empty() && shown.is_empty());
        let closes = after.trim_start_matches([':', ';', ',', '.', ')', ']']).chars().next().is_none_or(|it| it == ' ');
        if !opens || !closes {
            return format!("{}…", whole.split(QUOTES).next().unwrap_or_default());
        }
        shown.extend([before, quote, if quoted.starts_with("ika ") { quoted } else { "…" }, quote]);
        text = after;
    }
    shown + text
}

/// How far a restore of all sources has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RestoreStage {
    /// Some data is not restored yet.
    Restoring,
    /// The cluster deletes and sends nothing by itself.
    Paused,
    /// The operator has run `ika backup resume`.
    Resumed,
}

/// What the monitors and the managers read of a restore's record.
#[derive(Debug, Deserialize)]
#[non_exhaustive]
pub struct RestoreProgress {
    /// Only advances.
    pub stage: RestoreStage,
    /// What could not be restored.
    pub problems: Findings,
}

/// What a verification has found in one repository.
#[derive(Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DamagedBackups {
    /// A sentence for each backup.
    pub backups: Findings,
    /// Whether the repository lacks a record of the damage, so that only a read of all data shows its end.
    pub is_unrecorded: bool,
}

/// Whether a destination receives its alerts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Delivery {
    /// Why it does not. The text has no secrets.
    pub error: Option<String>,
}

/// What is wrong with a gateway's Vault token.
#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TokenReport {
    /// Completes the sentence "The token …".
    pub problem: String,
    /// In cluster time.
    pub checked_ms: u64,
}

impl TokenReport {
    /// Takes the fields in their order.
    pub fn new(problem: String, checked_ms: u64) -> Self {
        Self { problem, checked_ms }
    }
}

/// A bounded list of problems.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    count: u64,
    first: Vec<String>,
}

impl Findings {
    /// Counts a finding, and names it if there is room.
    pub fn add(&mut self, finding: impl fmt::Display) {
        self.count += 1;
        if self.first.len() < NAMED_MAX {
            self.first.push(finding.to_string());
        }
    }

    /// The findings that are only counted stay.
    pub fn retain(&mut self, is_kept: impl Fn(&String) -> bool) {
        let before = self.first.len();
        self.first.retain(is_kept);
        self.count = self.count.saturating_sub((before - self.first.len()) as u64);
    }

    /// The number of all findings.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// The first findings.
    pub fn named(&self) -> &[String] {
        &self.first
    }

    /// Names at most `named_max` findings, and still counts the others.
    pub fn shorten(&mut self, named_max: usize) {
        self.first.truncate(named_max);
    }

    /// Whether nothing was found.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The named findings, and the number of the others.
    pub fn lines(&self) -> Vec<String> {
        let others = self.count.saturating_sub(self.first.len() as u64);
        self.first.iter().cloned().chain((others > 0).then(|| format!("{others} more are not listed"))).collect()
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.lines().join("; "))
    }
}

#[cfg(test)]
#[test]
fn the_cause_of_a_deadline_names_no_object() {
    let cause = r#"fails: `jane.pdf`: "a \" jane": lost; run `ika job show x`; `cut jane"#;
    let shown = Deadline::new(String::new(), 0, cause.to_owned()).cause;
    assert_eq!(shown, r#"fails: `…`: "…": lost; run `ika job show x`; `…`"#);
    for name in ["o`jane.pdf", "a` jane.pdf", "run `ls` jane", "`jane`", "a`.jane", "a`` jane"] {
        assert_eq!(without_names(&format!("fails: `{name}`: lost")), "fails: …", "{name}");
    }
}
