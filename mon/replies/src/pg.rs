//! Placement groups (PGs) and the progress of their recovery.

use serde::{Deserialize, Serialize};

use crate::Decimal;

/// `pg ls` and its variants.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PgList {
    /// False while no manager is reporting.
    pub pg_ready: bool,
    pub pg_stats: Vec<Pg>,
}

/// `pg dump_stuck`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StuckPgs {
    pub pg_ready: bool,
    pub stuck_pg_stats: Vec<Pg>,
}

/// `pg dump`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PgDump {
    #[serde(default)]
    pub pg_ready: bool,
    pub pg_map: PgMap,
    pub digest_age_ms: Option<u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PgMap {
    #[serde(default)]
    pub version: u32,
    #[serde(default)]
    pub last_osdmap_epoch: u32,
    pub pg_stats: Vec<Pg>,
}

/// The optional keys are absent unless the manager has reported them.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Pg {
    pub pgid: String,
    pub state: String,
    /// A hole is 2147483647, also in `acting`.
    pub up: Vec<u32>,
    /// -1 if there is none, also in `acting_primary`.
    pub up_primary: i64,
    pub acting: Vec<u32>,
    pub acting_primary: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reported_epoch: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_epoch_clean: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stat_sum: Option<PgSums>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_scrub: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_scrub_stamp_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_deep_scrub: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_deep_scrub_stamp_ms: Option<u64>,
}

impl Pg {
    /// Whether `flag`, such as `clean`, is part of the state.
    pub fn has_state(&self, flag: &str) -> bool {
        self.state.split('+').any(|part| part == flag)
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PgSums {
    pub num_bytes: u64,
    pub num_objects: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub num_objects_degraded: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub num_objects_misplaced: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub num_objects_unfound: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub num_scrub_errors: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub num_objects_repaired: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_used: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub omap_bytes_used: Option<u64>,
}

/// `progress`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Progress {
    pub events: Vec<ProgressEvent>,
    #[serde(default)]
    pub completed: Vec<ProgressEvent>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ProgressEvent {
    pub message: String,
    /// From 0 to 1.
    #[serde(default)]
    pub progress: Decimal,
    #[serde(default)]
    pub add_to_ceph_s: bool,
    /// Since the event began.
    pub seconds: u64,
    pub copied_bytes: u64,
    pub left_bytes: u64,
    #[serde(default)]
    pub bytes_per_second: u64,
    /// `None` if nothing was copied recently.
    pub seconds_left: Option<u64>,
    /// Absent within `status`, like `pgs`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pgs: Option<Vec<PgProgress>>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PgProgress {
    pub pgid: String,
    pub state: String,
    pub left_bytes: u64,
}
