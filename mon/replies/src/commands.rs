//! The monitors' command table, and the binder that assigns the words of a command line to a command's arguments.

mod binder;

use serde::{Deserialize, Serialize};

pub use binder::{ARGV, BindError, Syntax, find, list_item};

/// A row of `get_command_descriptions`. Release 1 lacks `module`, `perm` and `dry_run`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Description {
    pub prefix: String,
    pub usage: String,
    pub help: String,
    pub changes: bool,
    pub arguments: Vec<Argument>,
    pub module: String,
    /// The required permissions, such as `rw`.
    pub perm: String,
    pub dry_run: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Argument {
    pub name: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub required: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repeated: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub choices: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_max: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<u64>,
}

/// What a command may do. A command that only reads or creates may use a server that the user has not named.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    Reads,
    Creates,
    Changes,
}
