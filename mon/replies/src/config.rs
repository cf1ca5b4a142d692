//! Options, their values and the history of changes.

use serde::{Deserialize, Serialize};

/// A row of `config dump` and `config get WHO`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Setting {
    pub section: String,
    pub mask: String,
    pub name: String,
    pub value: String,
    #[serde(default)]
    pub can_update_at_runtime: bool,
}

/// A row of `config show`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EffectiveSetting {
    pub name: String,
    pub value: String,
    pub source: String,
}

/// `config help`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OptionHelp {
    pub name: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub accepts: String,
    pub default: String,
    pub desc: String,
    pub can_update_at_runtime: bool,
    pub since: String,
}

/// A row of `config log`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Revision {
    pub version: u64,
    pub stamp_ms: u64,
    pub by: String,
    /// Empty, or `reset to VERSION`.
    pub name: String,
    pub changes: Vec<SettingChange>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SettingChange {
    /// `WHO/OPTION`.
    pub name: String,
    pub previous_value: Option<String>,
    pub new_value: Option<String>,
}
