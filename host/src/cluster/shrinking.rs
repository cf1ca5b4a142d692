//! Lowers the replica count of managed pools when a drain leaves fewer OSDs than replicas, if the goal allows it.
//!
//! Each step is one monitor command. After any of them, the planner raises the count again when OSDs are added, or when
//! the drain is cancelled.

use std::{collections::BTreeSet, sync::Arc};

use anyhow::Result;
use client::{Cluster, PublishedMap};
use protection::{Goal, REDUCED_SIZE_KEY, Topology};
use serde::Deserialize;
use types::{OsdId, Release};

use super::redundancy::{FULL_SIZE, configured_size};
use crate::{
    daemons::launch::Progress,
    system::monitor_commands::{command, query},
};

/// The part of the reply to `protection` that matters here.
#[derive(Deserialize)]
struct Protection {
    goal: Goal,
    goal_stated: bool,
}

/// A change of the managed pools' size.
pub(crate) struct Shrink {
    size: u32,
    former_size: u32,
}

impl Shrink {
    /// `None` if enough OSDs remain without `drained`, if the goal needs more disks than remain, or if the operator has
    /// chosen the default size.
    pub async fn plan(cluster: &Cluster, map: &PublishedMap, drained: &[OsdId]) -> Result<Option<Self>> {
        // An OSD that is only down counts, so that a short failure costs no replica.
        let remaining = || map.osds.iter().filter(|(osd, state)| state.is_in() && !drained.contains(osd));
        let size = u32::try_from(remaining().count()).unwrap_or(u32::MAX);
        let configured = configured_size(map);
        let former_size = configured.unwrap_or(FULL_SIZE);
        if size >= former_size.min(FULL_SIZE) || !map.daemons_support(Release::FIFTH) {
            return Ok(None);
        }
        if configured.is_some() && cluster.key_value(REDUCED_SIZE_KEY).await? != Some(former_size.to_string()) {
            return Ok(None);
        }
        let Protection { goal, goal_stated } = query(cluster, "protection", &[]).await?;
        let topology: Topology = query(cluster, "protection topology", &[]).await?;
        let disks = remaining().map(|(osd, _)| topology.disk_of(*osd)).collect::<BTreeSet<_>>().len();
        let is_allowed = goal_stated && matches!((goal, disks), (Goal::None, 1..) | (Goal::Disk, 2..));
        Ok(is_allowed.then_some(Self { size, former_size }))
    }

    /// The share of the space in use that remains, in thousandths.
    pub fn remaining_permille(&self) -> u64 {
        u64::from(self.size * 1000 / self.former_size)
    }

    /// The map with the new size for the pools that `protection set` has prepared.
    pub fn preview(&self, map: &PublishedMap) -> Result<Arc<PublishedMap>> {
        let mut next = map.map().clone();
        // These may name more OSDs than the new size.
        next.pg_temp.clear();
        next.pg_upmap.clear();
        let managed = next.pools.values_mut().filter(|pool| {
            pool.size == self.former_size && pool.options.get("failure_domain").is_some_and(|choice| choice == "auto")
        });
        for pool in managed.map(Arc::make_mut) {
            pool.size = self.size;
            pool.min_size = pool.min_size.min(self.size);
        }
        Ok(PublishedMap::new(next)?)
    }

    /// Keeps the PGs at or above `min_size` once the OSDs are out. Call it before the drain begins.
    pub async fn prepare(&self, cluster: &Cluster, say: Progress<'_>) -> Result<()> {
        if self.size + 1 < self.former_size { resize(cluster, self.size + 1, say).await } else { Ok(()) }
    }

    /// Call it when the OSDs are out. Only their replicas are then dropped.
    pub async fn finish(&self, cluster: &Cluster, say: Progress<'_>) -> Result<()> {
        resize(cluster, self.size, say).await
    }
}

async fn resize(cluster: &Cluster, size: u32, say: Progress<'_>) -> Result<()> {
    say(&format!("lowering the managed pools to {size} replica(s), as the protection goal allows"));
    command(cluster, "protection shrink", &[("size", &size.to_string())]).await.map(drop)
}
