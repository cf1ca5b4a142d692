//! Asks the monitors who is in the quorum.

use anyhow::Result;
use client::Cluster;
use replies::mon::QuorumStatus;

use crate::system::monitor_commands::query;

pub(crate) async fn quorum_names(cluster: &Cluster) -> Result<Vec<String>> {
    Ok(query::<QuorumStatus>(cluster, "quorum_status", &[]).await?.quorum_names)
}

/// Whether the quorum works without the monitors that the map has dropped. Raft removes a voter only afterwards, and the
/// step from two voters to one needs both, so a removed monitor must not be stopped earlier.
pub(crate) async fn quorum_is_in_map(cluster: &Cluster) -> Result<bool> {
    let status = query::<QuorumStatus>(cluster, "quorum_status", &[]).await?;
    let is_in_map = |rank: &u64| status.monmap.mons.iter().any(|monitor| monitor.rank == *rank);
    Ok(!status.quorum.is_empty() && status.quorum.iter().all(is_in_map))
}
