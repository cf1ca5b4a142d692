//! File systems, their volumes and their metadata servers (MDS).

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// A row of `fs ls`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FileSystem {
    pub name: String,
    pub metadata_pool: String,
    pub metadata_pool_id: u64,
    pub data_pools: Vec<String>,
    pub data_pool_ids: Vec<u64>,
}

/// `mds stat`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MdsStat {
    pub fsmap: FsSummary,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct FsSummary {
    pub epoch: u32,
    pub by_rank: Vec<Rank>,
    #[serde(rename = "up:standby")]
    pub standbys: usize,
    /// Absent if there is no volume, like `num_active_volumes`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub num_volumes: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub num_active_volumes: Option<usize>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Rank {
    pub filesystem_id: u64,
    pub rank: usize,
    pub name: String,
    pub status: String,
    pub gid: u64,
}

/// `fs status`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FsStatus {
    pub clients: Vec<Clients>,
    pub mdsmap: Vec<Mds>,
    pub pools: Vec<FsPool>,
    pub volumes: Vec<VolumeStatus>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clients {
    pub fs: String,
    pub clients: u64,
}

/// An MDS within one file system. A standby has only a name and a state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mds {
    pub name: String,
    pub state: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fs: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rank: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub addr: Option<SocketAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volumes: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inos: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FsPool {
    pub fs: String,
    pub id: u64,
    pub name: String,
    /// `metadata` or `data`.
    #[serde(rename = "type")]
    pub kind: String,
    pub used: u64,
    pub avail: u64,
}

/// The statistics are `None` until the volume's MDS has reported them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeStatus {
    pub fs: String,
    pub id: u64,
    pub path: String,
    pub removed: bool,
    pub state: String,
    pub mds: Option<String>,
    /// Zero means no quota.
    pub bytes_quota: u64,
    pub bytes_used: Option<u64>,
    pub inodes: Option<u64>,
    pub clients: Option<u64>,
    pub snapshots: Option<u64>,
    pub requests: Option<u64>,
}

/// `nfs export info`, and a row of `nfs export ls --detailed`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NfsExport {
    pub export_id: u16,
    pub cluster_id: String,
    pub pseudo: String,
    pub path: String,
    pub access_type: String,
    pub squash: String,
    pub protocols: Vec<u8>,
    pub transports: Vec<String>,
    pub fsal: NfsBackend,
    pub clients: Vec<NfsClients>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NfsBackend {
    pub name: String,
    pub user_id: String,
    pub fs_name: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NfsClients {
    pub addresses: Vec<String>,
    pub access_type: String,
    pub squash: String,
}
