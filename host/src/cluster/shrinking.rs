//! Asks the monitors' planner to lower the replica count when a drain leaves fewer OSDs than replicas.
//!
//! To check that the data fits, such a drain waits for the manager's statistics, unless the drained host is down.

use std::sync::Arc;

use anyhow::{Context, Result};
use client::{Cluster, ErrorKind, PublishedMap};
use protection::Reduction;
use types::{OsdId, Release};

/// What the planner would do without these OSDs. `None` if the pools keep their size.
pub(crate) async fn preview(cluster: &Cluster, drained: &[OsdId]) -> Result<Option<Reduction>> {
    match request(cluster, drained, &["--preview"]).await {
        // Monitors before release 6 do not know the command.
        Err(error) if error.kind == ErrorKind::Invalid && !cluster.map().daemons_support(Release::SIXTH) => Ok(None),
        reply => serde_json::from_slice(&reply?.output).context("parse the reply to `protection drain`"),
    }
}

/// Has the planner make the change. `None` if the goal or the OSDs have changed since the preview.
pub(crate) async fn apply(cluster: &Cluster, drained: &[OsdId]) -> Result<Option<Reduction>> {
    serde_json::from_slice(&request(cluster, drained, &[]).await?.output)
        .context("parse the reply to `protection drain`")
}

async fn request(cluster: &Cluster, drained: &[OsdId], options: &[&str]) -> client::Result<client::CommandReply> {
    let ids: Vec<String> = drained.iter().map(OsdId::to_string).collect();
    let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
    cluster.command_line(&[&["protection", "drain"][..], &ids[..], options].concat(), Vec::new()).await
}

/// The map with the sizes of a reduction.
pub(crate) fn reduced_map(map: &PublishedMap, reduction: &Reduction) -> Result<Arc<PublishedMap>> {
    let mut next = map.map().clone();
    // These may name more OSDs than the new size.
    next.pg_temp.clear();
    next.pg_upmap.clear();
    for pool in next.pools.values_mut().filter(|pool| reduction.pools.contains(&pool.id)).map(Arc::make_mut) {
        pool.size = reduction.size;
        pool.min_size = pool.min_size.min(reduction.size);
    }
    Ok(PublishedMap::new(next)?)
}
