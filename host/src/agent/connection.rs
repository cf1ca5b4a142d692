//! The agent's connection, for tasks of other crates that run in its process.

use std::path::Path;

use anyhow::Result;
use client::Cluster;

use crate::{
    daemons::keys::connect_as_host,
    directory::{folder::Folder, plan::uses_systemd},
    system::monitor_commands::REPLY_TIMEOUT,
};

/// A connection with the key of a host's agent.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct AgentConnection {
    /// Its commands time out without a quorum.
    pub cluster: Cluster,
    /// The host's name.
    pub host: String,
    /// Whether the agent and the daemons are systemd units.
    pub uses_systemd: bool,
}

impl AgentConnection {
    /// Connects for the host whose cluster directory is `data`.
    pub async fn open(data: &Path) -> Result<Self> {
        let folder = Folder::snapshot(data)?;
        let (cluster, host) = (connect_as_host(&folder, REPLY_TIMEOUT).await?, folder.host_name());
        Ok(Self { cluster, host: host.to_owned(), uses_systemd: uses_systemd(&folder) })
    }
}
