//! OSDs and the CRUSH hierarchy.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Decimal;

/// `osd stat`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OsdStat {
    #[serde(default)]
    pub epoch: u32,
    pub num_osds: usize,
    pub num_up_osds: usize,
    pub num_in_osds: usize,
    pub num_remapped_pgs: usize,
    #[serde(default)]
    pub osd_up_since: u64,
    #[serde(default)]
    pub osd_in_since: u64,
}

/// `osd new`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NewOsd {
    pub osdid: u32,
}

/// A row of `osd blocklist ls`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Blocklisted {
    pub addr: String,
    pub until_ms: u64,
}

/// `osd blocklist add --permanent`
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Fence {
    pub addr: String,
    /// The epoch of a map that has the entry.
    pub epoch: u32,
}

impl Fence {
    pub fn new(addr: String, epoch: u32) -> Self {
        Self { addr, epoch }
    }
}

/// A row of `osd metadata`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
#[serde(default)]
pub struct OsdMetadata {
    pub id: u32,
    /// Empty until the OSD has booted.
    pub hostname: String,
    pub front_addr: String,
    pub back_addr: String,
    pub osd_fsid: String,
    pub osd_objectstore: String,
    pub default_device_class: Option<String>,
}

/// `osd df`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OsdDf {
    pub nodes: Vec<OsdUsage>,
    pub stray: Vec<OsdUsage>,
    pub summary: TotalUsage,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OsdUsage {
    pub id: u32,
    pub device_class: String,
    pub name: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub type_id: i32,
    pub crush_weight: Decimal,
    pub depth: usize,
    pub pool_weights: BTreeMap<String, Vec<Decimal>>,
    pub reweight: Decimal,
    pub kb: u64,
    pub kb_used: u64,
    pub kb_used_meta: u64,
    pub compress_bytes_used: u64,
    pub compress_under_bytes: u64,
    pub kb_avail: u64,
    /// In percent.
    pub utilization: Decimal,
    /// The utilization divided by the mean.
    pub var: Decimal,
    pub pgs: u32,
    pub recovered_bytes: u64,
    pub status: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TotalUsage {
    pub total_kb: u64,
    pub total_kb_used: u64,
    pub total_kb_avail: u64,
    pub average_utilization: Decimal,
}

/// `osd perf`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OsdPerf {
    pub osdstats: PerfInfos,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PerfInfos {
    pub osd_perf_infos: Vec<PerfInfo>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PerfInfo {
    pub id: u32,
    pub perf_stats: Latencies,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Latencies {
    pub commit_latency_ms: u64,
    pub apply_latency_ms: u64,
    pub commit_latency_ns: u64,
    pub apply_latency_ns: u64,
}

/// `osd dump`, as far as ika reads it. The monitors write `map::views::OsdDump`.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct OsdDump {
    pub osds: Vec<Osd>,
    pub pools: Vec<Pool>,
    pub backfillfull_ratio: f64,
}

#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct Osd {
    #[serde(rename = "osd")]
    pub id: u32,
    pub uuid: String,
    pub up: u8,
    #[serde(rename = "in")]
    pub inside: u8,
    pub up_from: u64,
    #[serde(default)]
    pub state: Vec<String>,
}

impl Osd {
    pub fn has_run(&self) -> bool {
        self.up_from != 0
    }

    /// Whether the OSD serves no data and is expected to serve none.
    pub fn is_unused(&self) -> bool {
        !(self.is_up() || (self.is_in() && self.has_run()))
    }

    pub fn is_up(&self) -> bool {
        self.up != 0
    }

    pub fn is_in(&self) -> bool {
        self.inside != 0
    }
}

#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct Pool {
    pub pool_name: String,
    pub size: u32,
    pub pg_num: usize,
    pub crush_rule: u32,
    pub quota_max_bytes: u64,
    pub ec_data_shard_count: Option<u32>,
    pub ec_coding_shard_count: Option<u32>,
    pub options: BTreeMap<String, String>,
    pub application_metadata: BTreeMap<String, serde::de::IgnoredAny>,
}

/// `osd tree`, as far as ika reads it. The monitors write `map::views::OsdTree`.
#[derive(Debug, Clone, Deserialize)]
pub struct OsdTree {
    pub nodes: Vec<TreeNode>,
    pub stray: Vec<TreeNode>,
}

/// A bucket, which has `children`, or an OSD, which has the other optional keys.
#[derive(Debug, Clone, Deserialize)]
pub struct TreeNode {
    pub id: i32,
    pub name: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub children: Option<Vec<i32>>,
    pub device_class: Option<String>,
    pub crush_weight: Option<f64>,
    pub status: Option<String>,
    pub reweight: Option<f64>,
    pub primary_affinity: Option<f64>,
}

/// `osd ok-to-stop`, as far as ika reads it. The monitors write `map::StopReport`. The lists hold PG ids.
#[derive(Debug, Clone, Deserialize)]
pub struct StopReport {
    pub ok_to_stop: bool,
    #[serde(default)]
    pub unknown: Vec<String>,
    #[serde(default)]
    pub bad_already_inactive: Vec<String>,
    #[serde(default)]
    pub bad_become_inactive: Vec<String>,
}

impl StopReport {
    /// Whether some PGs are or would become inactive, whatever the state of the unknown ones is.
    pub fn has_inactive_pgs(&self) -> bool {
        !self.bad_already_inactive.is_empty() || !self.bad_become_inactive.is_empty()
    }
}

/// `osd safe-to-destroy`, as far as ika reads it. The monitors write `map::DestroyReport`. The lists hold OSD ids.
#[derive(Debug, Clone, Deserialize)]
pub struct DestroyReport {
    pub is_safe: bool,
    #[serde(default)]
    pub active: Vec<u32>,
    #[serde(default)]
    pub missing_stats: Vec<u32>,
}

/// A rule of `osd crush rule dump`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CrushRule {
    pub rule_id: u32,
    pub rule_name: Option<String>,
    #[serde(rename = "type")]
    pub kind: u8,
    pub steps: Vec<RuleStep>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub enum RuleStep {
    Take {
        op: String,
        item: i32,
        item_name: Option<String>,
    },
    Choose {
        op: String,
        num: i32,
        /// May be null, but not absent: the key distinguishes this step from `Set`.
        #[serde(rename = "type", deserialize_with = "Option::deserialize")]
        kind: Option<String>,
    },
    Set {
        op: String,
        num: i32,
    },
    Plain {
        op: String,
    },
    Unknown {
        op: i64,
        arg1: i64,
        arg2: i64,
    },
}
