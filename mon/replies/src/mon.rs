//! The monitors and their quorum.

use serde::{Deserialize, Serialize};

/// `quorum_status`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct QuorumStatus {
    pub election_epoch: u64,
    pub quorum: Vec<u64>,
    pub quorum_names: Vec<String>,
    pub quorum_leader_name: Option<String>,
    pub monmap: MonMap,
}

/// `mon dump`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MonMap {
    pub epoch: u32,
    pub fsid: String,
    pub mons: Vec<Monitor>,
    /// Absent within [`QuorumStatus`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quorum: Option<Vec<u64>>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Monitor {
    pub rank: u64,
    pub name: String,
    pub addr: String,
    pub public_addr: String,
    pub public_addrs: Addresses,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Addresses {
    pub addrvec: Vec<Address>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Address {
    #[serde(rename = "type")]
    pub kind: String,
    pub addr: String,
    pub nonce: u64,
}
