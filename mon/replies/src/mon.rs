//! The monitors, their quorum and the managers.

use std::net::SocketAddr;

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

/// `mon join`
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Joined {
    pub id: u64,
    /// The UUID of the monitor cluster generation.
    pub group: String,
}

impl Joined {
    pub fn new(id: u64, group: String) -> Self {
        Self { id, group }
    }
}

/// `mgr dump`
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MgrMap {
    pub epoch: u32,
    pub available: bool,
    pub active_name: String,
    pub active_addr: Option<SocketAddr>,
    pub active: Option<Manager>,
    pub standbys: Vec<Manager>,
}

impl MgrMap {
    pub fn new(epoch: u32, active: Option<Manager>, standbys: Vec<Manager>) -> Self {
        let (name, active_addr) = active.as_ref().map(|active| (active.name.clone(), active.addr)).unzip();
        Self {
            epoch,
            available: active.is_some(),
            active_name: name.unwrap_or_default(),
            active_addr,
            active,
            standbys,
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Manager {
    pub name: String,
    pub addr: SocketAddr,
    pub nonce: u64,
}

impl Manager {
    pub fn new(name: String, addr: SocketAddr, nonce: u64) -> Self {
        Self { name, addr, nonce }
    }
}
