//! Health checks and their mutes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// `health`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Health {
    /// `HEALTH_OK`, `HEALTH_WARN` or `HEALTH_ERR`.
    pub status: String,
    /// By code, such as `OSD_DOWN`.
    pub checks: BTreeMap<String, Check>,
    #[serde(default)]
    pub mutes: Vec<Mute>,
}

impl Health {
    /// The checks that are not muted, with their codes.
    pub fn active_checks(&self) -> impl Iterator<Item = (&str, &Check)> {
        self.checks.iter().filter(|(_, check)| !check.muted).map(|(code, check)| (code.as_str(), check))
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Check {
    pub severity: String,
    pub summary: Summary,
    pub detail: Vec<Detail>,
    #[serde(default)]
    pub muted: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Summary {
    pub message: String,
    pub count: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Detail {
    pub message: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Mute {
    pub code: String,
    pub sticky: bool,
    pub summary: String,
    pub count: u64,
    pub until_ms: Option<u64>,
}
