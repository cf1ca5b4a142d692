//! The specs of the custom resources. The CRDs in the chart validate them, fill in the defaults and document them.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClusterSpec {
    pub image: Option<String>,
    #[serde(default)]
    pub image_pull_secrets: Vec<Value>,
    pub data_dir_host_path: String,
    pub host_network: bool,
    pub failure_domain: String,
    pub allow_downtime: bool,
    pub priority_class_name: Option<String>,
    #[serde(default)]
    pub tolerations: Vec<Value>,
    #[serde(default)]
    pub remote_access: RemoteAccess,
    pub monitors: MonitorsSpec,
    pub managers: DaemonSpec,
    pub osds: OsdsSpec,
    #[serde(default)]
    pub retire: Vec<String>,
    pub recovery: Option<RecoverySpec>,
    /// Options by section and name.
    #[serde(default)]
    pub config: BTreeMap<String, BTreeMap<String, String>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DaemonSpec {
    pub count: usize,
    #[serde(default)]
    pub node_selector: BTreeMap<String, String>,
    #[serde(default)]
    pub resources: Value,
}

/// The role and the proxy with which pods reach remotes.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RemoteAccess {
    pub service_account_name: Option<String>,
    #[serde(default)]
    pub env: Vec<Value>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct MonitorsSpec {
    #[serde(flatten)]
    pub daemon: DaemonSpec,
    pub port: u16,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OsdsSpec {
    pub memory: String,
    #[serde(default)]
    pub resources: Value,
    #[serde(default)]
    pub nodes: Vec<NodeDevices>,
    #[serde(default)]
    pub volume_sets: Vec<VolumeSet>,
}

impl OsdsSpec {
    /// The CRD allows only a number with `Mi` or `Gi`.
    pub fn memory_mib(&self) -> u64 {
        let number: u64 = self.memory.trim_end_matches(char::is_alphabetic).parse().unwrap_or(0);
        if self.memory.ends_with("Gi") { number << 10 } else { number }
    }
}

#[derive(Debug, Deserialize)]
pub(crate) struct NodeDevices {
    pub name: String,
    pub devices: Vec<String>,
    #[serde(default)]
    pub encrypted: bool,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct VolumeSet {
    pub name: String,
    pub count: usize,
    pub data: ClaimSpec,
    pub metadata: ClaimSpec,
    #[serde(default)]
    pub node_selector: BTreeMap<String, String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClaimSpec {
    pub storage_class_name: String,
    pub size: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(crate) enum DeletionPolicy {
    Retain,
    Delete,
}

/// How a pool stores its objects.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Layout {
    pub replicas: u32,
    pub erasure_code: Option<ErasureCode>,
    pub failure_domain: Option<String>,
    pub device_class: Option<String>,
    pub compression: Option<String>,
    pub quota_bytes: Option<u64>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) struct ErasureCode {
    pub k: u32,
    pub m: u32,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PoolSpec {
    #[serde(flatten)]
    pub layout: Layout,
    pub application: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FileSystemSpec {
    pub metadata_pool: Layout,
    pub data_pool: Layout,
    pub metadata_servers: DaemonSpec,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ObjectStoreSpec {
    pub metadata_pool: Layout,
    pub data_pool: Layout,
    pub gateways: DaemonSpec,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RecoverySpec {
    pub survivor: String,
    pub lost: Vec<String>,
    #[serde(default)]
    pub accept_unconfirmed_map: bool,
}
