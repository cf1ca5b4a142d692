//! A bounded list of problems with single files, objects or accounts.

use std::fmt;

use client::{Error, ErrorKind};
use serde::{Deserialize, Serialize};

/// Further findings are only counted.
const NAMED_MAX: usize = 100;

/// Whether the error concerns one item, so that work on the others can continue. An outage concerns all.
pub(crate) fn concerns_one_item(error: &Error) -> bool {
    use ErrorKind::{Damaged, Denied, Exists, Invalid, NotFound};
    matches!(error.kind, Damaged | Denied | Exists | Invalid | NotFound)
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Findings {
    count: u64,
    first: Vec<String>,
}

impl Findings {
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
