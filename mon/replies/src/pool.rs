//! Pools and their usage.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Decimal;

/// `df`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Df {
    pub stats: RawUsage,
    #[serde(default)]
    pub stats_by_class: BTreeMap<String, RawUsage>,
    pub pools: Vec<PoolUsage>,
    pub digest_age_ms: Option<u64>,
}

impl Df {
    pub fn pool(&self, id: u64) -> Option<&PoolStats> {
        self.pools.iter().find(|pool| pool.id == id).map(|pool| &pool.stats)
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RawUsage {
    pub total_bytes: u64,
    pub total_avail_bytes: u64,
    #[serde(default)]
    pub total_used_bytes: u64,
    pub total_used_raw_bytes: u64,
    pub total_used_raw_ratio: Decimal,
    #[serde(default)]
    pub num_osds: usize,
    /// Only in `df detail`, like `compress_under_bytes`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compress_bytes_used: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compress_under_bytes: Option<u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PoolUsage {
    pub name: String,
    pub id: u64,
    pub stats: PoolStats,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PoolStats {
    pub stored: u64,
    pub objects: u64,
    #[serde(default)]
    pub kb_used: u64,
    pub bytes_used: u64,
    /// From 0 to 1, as in Ceph.
    pub percent_used: Decimal,
    pub max_avail: u64,
    #[serde(default)]
    pub quota_objects: u64,
    #[serde(default)]
    pub quota_bytes: u64,
}

impl PoolStats {
    /// The bytes that clients can still store, within the free space and the quota.
    pub fn writable_bytes(&self) -> u64 {
        match self.quota_bytes {
            0 => self.max_avail,
            quota => self.max_avail.min(quota.saturating_sub(self.stored)),
        }
    }
}

/// The commands that create or remove a snapshot.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SnapshotChange {
    pub pool: String,
    pub pool_id: u64,
    pub snapid: u64,
    /// The epoch of a map that shows the change.
    pub epoch: u32,
}

impl SnapshotChange {
    pub fn new(pool: String, pool_id: u64, snapid: u64, epoch: u32) -> Self {
        Self { pool, pool_id, snapid, epoch }
    }
}

/// A row of `osd pool ls detail`, as far as ika reads it. The monitors write `map::views::PoolView`.
#[derive(Debug, Clone, Deserialize)]
pub struct PoolDetail {
    pub pool_id: u64,
    pub pool_name: String,
    /// 1 for a replicated pool, 3 for an erasure-coded one.
    #[serde(rename = "type")]
    pub kind: u32,
    pub erasure_code_profile: String,
    pub size: u32,
    pub min_size: u32,
    pub crush_rule: u32,
    pub pg_num: u32,
    pub pg_placement_num: u32,
    pub flags_names: String,
    pub last_change: String,
}

/// A row of `osd pool lssnap`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PoolSnapshot {
    pub snapid: u64,
    pub name: String,
    /// Unknown for a snapshot from before release 4.
    pub created_ms: Option<u64>,
}

impl PoolSnapshot {
    pub fn new(snapid: u64, name: String, created_ms: Option<u64>) -> Self {
        Self { snapid, name, created_ms }
    }
}

/// `osd pool in-use`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PoolUse {
    pub in_use: bool,
    /// The service or client that uses the pool, as a phrase.
    pub user: Option<String>,
}

/// A row of `osd pool autoscale-status`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Autoscale {
    pub pool_id: u64,
    pub pool_name: String,
    pub crush_root_id: i32,
    pub pg_autoscale_mode: String,
    pub bias: Decimal,
    pub logical_used: u64,
    pub target_bytes: u64,
    pub raw_used_rate: Decimal,
    pub subtree_capacity: u64,
    pub actual_raw_used: u64,
    pub raw_used: u64,
    pub actual_capacity_ratio: Decimal,
    pub capacity_ratio: Decimal,
    pub target_ratio: Decimal,
    pub effective_target_ratio: Decimal,
    pub pg_num_target: u32,
    pub pg_num_ideal: u64,
    pub pg_num_final: u32,
    pub would_adjust: bool,
}

#[cfg(test)]
#[test]
fn a_quota_limits_the_writable_bytes() {
    for (quota, writable) in [(0, 100), (500, 100), (50, 20), (10, 0)] {
        let stats = serde_json::json!({
            "stored": 30, "objects": 1, "bytes_used": 90, "percent_used": 0, "max_avail": 100, "quota_bytes": quota,
        });
        assert_eq!(PoolStats::deserialize(stats).unwrap().writable_bytes(), writable, "quota {quota}");
    }
}
