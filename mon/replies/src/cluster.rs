//! The cluster's id, log, crash reports, findings and load.

use serde::{Deserialize, Serialize};

/// `fsid`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Fsid {
    pub fsid: String,
}

/// A row of `log last`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LogLine {
    pub stamp_ms: u64,
    /// `[INF]`, `[WRN]` or `[ERR]`.
    pub priority: String,
    pub message: String,
}

/// A row of `crash ls`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Crash {
    pub crash_id: String,
    pub entity_name: String,
    pub timestamp: String,
    /// The time at which the report was archived.
    pub archived: Option<String>,
}

/// A row of `why`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub says: String,
    pub evidence: Vec<String>,
    /// The command to try next; empty when there is nothing to do.
    pub next: String,
}

/// `top`, which the manager executes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Top {
    pub pools: Vec<Load>,
    pub clients: Vec<Load>,
    pub images: Vec<Load>,
    pub buckets: Vec<Load>,
    /// What is missing from the tables, and why.
    pub warnings: Vec<String>,
}

/// Rates per second.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Load {
    pub name: String,
    pub read_ops: u64,
    pub write_ops: u64,
    pub write_bytes: u64,
}

/// Begins each entry of the dashboard in the cluster log.
#[doc(hidden)]
pub const AUDIT_PREFIX: &str = "audit: ";
