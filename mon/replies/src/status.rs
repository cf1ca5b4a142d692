//! The summary of the whole cluster.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Decimal, fs::FsSummary, health::Health, mon::Monitor, osd::OsdStat, pg::ProgressEvent};

/// `status`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Status {
    pub fsid: String,
    pub health: Health,
    #[serde(default)]
    pub election_epoch: u64,
    #[serde(default)]
    pub quorum: Vec<u64>,
    pub quorum_names: Vec<String>,
    pub quorum_leader_name: Option<String>,
    pub monmap: MonSummary,
    pub osdmap: OsdStat,
    pub pgmap: PgSummary,
    #[serde(default)]
    pub fsmap: FsSummary,
    pub mgrmap: MgrSummary,
    #[serde(default)]
    pub servicemap: ServiceMap,
    #[serde(default)]
    pub progress_events: BTreeMap<String, ProgressEvent>,
    /// The age of the statistics; `None` until a manager has reported.
    pub digest_age_ms: Option<u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MonSummary {
    #[serde(default)]
    pub epoch: u32,
    pub num_mons: usize,
    pub mons: Vec<Monitor>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MgrSummary {
    pub available: bool,
    pub active_name: Option<String>,
    pub num_standbys: usize,
    pub modules: Vec<String>,
    pub services: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ServiceMap {
    pub epoch: u32,
    pub modified: String,
    pub services: BTreeMap<String, Service>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Service {
    pub daemons: ServiceDaemons,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ServiceDaemons {
    pub summary: String,
}

/// The optional keys are absent while the statistics are stale. Those of objects are also absent when there are none.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PgSummary {
    pub pgs_by_state: Vec<StateCount>,
    pub num_pgs: u64,
    pub num_pools: usize,
    pub num_objects: u64,
    pub data_bytes: u64,
    pub bytes_used: u64,
    pub bytes_avail: u64,
    pub bytes_total: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub degraded_objects: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub degraded_total: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub degraded_ratio: Option<Decimal>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub misplaced_objects: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub misplaced_total: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub misplaced_ratio: Option<Decimal>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unfound_objects: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_bytes_sec: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub write_bytes_sec: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_op_per_sec: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub write_op_per_sec: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovering_objects_per_sec: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovering_bytes_per_sec: Option<u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StateCount {
    pub state_name: String,
    pub count: u64,
}
