//! Lowers the replica count of managed pools when a drain leaves fewer OSDs than replicas, if the goal allows it.
//!
//! The planner raises the count again when OSDs are added, or when the drain is cancelled.

use std::{collections::BTreeSet, sync::Arc};

use anyhow::Result;
use client::{Cluster, PublishedMap};
use protection::Goal;
use serde::Deserialize;
use types::{OsdId, PoolId, Release};

use super::planner::REDUCED_SIZE_KEY;
use crate::{
    launch::Progress,
    monitor_commands::{command, query},
    redundancy::{FULL_SIZE, configured_size, set_default_size},
};

/// The rule that `protection set` gives to managed pools for the goals `none` and `disk`.
const OSD_RULE: &str = "replicated_osd";

/// The part of the reply to `protection` that matters here.
#[derive(Deserialize)]
struct Protection {
    goal: Goal,
    goal_stated: bool,
}

/// The pools that get fewer replicas.
pub(super) struct Shrink {
    pools: BTreeSet<PoolId>,
    size: u32,
    former_size: u32,
}

impl Shrink {
    /// `None` if enough OSDs remain without `drained`, or if the goal needs more than remain.
    pub async fn plan(cluster: &Cluster, map: &PublishedMap, drained: &[OsdId]) -> Result<Option<Self>> {
        // An OSD that is only down counts, so that a short failure costs no replica.
        let remaining = map.osds.iter().filter(|(osd, state)| state.is_in() && !drained.contains(osd)).count();
        let size = u32::try_from(remaining).unwrap_or(u32::MAX);
        let default = configured_size(map).unwrap_or(FULL_SIZE);
        if size >= FULL_SIZE || size >= default || !map.daemons_support(Release::FIFTH) {
            return Ok(None);
        }
        let Protection { goal, goal_stated } = query(cluster, "protection", &[]).await?;
        let is_allowed = goal_stated && matches!((goal, size), (Goal::None, 1..) | (Goal::Disk, 2..));
        // The default changes last, so an interrupted call has left only sizes up to it.
        let pools = map.pools.values().filter(|pool| {
            map.crush.rule_name(pool.crush_rule) == Some(OSD_RULE)
                && pool.options.get("failure_domain").is_some_and(|choice| choice == "auto")
                && (size + 1..=default).contains(&pool.size)
        });
        Ok(is_allowed.then(|| Self { pools: pools.map(|pool| pool.id).collect(), size, former_size: default }))
    }

    /// The share of the space in use that remains, in thousandths.
    pub fn remaining_permille(&self) -> u64 {
        u64::from(self.size * 1000 / self.former_size)
    }

    /// The map with the new sizes.
    pub fn preview(&self, map: &PublishedMap) -> Result<Arc<PublishedMap>> {
        let mut next = map.map().clone();
        // These may name more OSDs than the new size.
        next.pg_temp.clear();
        next.pg_upmap.clear();
        for pool in next.pools.values_mut().filter(|pool| self.pools.contains(&pool.id)).map(Arc::make_mut) {
            pool.size = self.size;
            pool.min_size = pool.min_size.min(self.size);
        }
        Ok(PublishedMap::new(next)?)
    }

    /// Keeps the PGs at or above `min_size` once the OSDs are out. Call it before the drain begins.
    pub async fn prepare(&self, cluster: &Cluster, say: Progress<'_>) -> Result<()> {
        if self.size == 1 { self.resize(cluster, 2, say).await } else { Ok(()) }
    }

    /// Call it when the OSDs are out. Only their replicas are then dropped.
    pub async fn finish(&self, cluster: &Cluster, say: Progress<'_>) -> Result<()> {
        self.resize(cluster, self.size, say).await?;
        // The planner takes a default that differs from this key for the operator's.
        command(cluster, "config-key rm", &[("key", REDUCED_SIZE_KEY)]).await?;
        set_default_size(cluster, self.size).await?;
        Ok(cluster.set_key_value(REDUCED_SIZE_KEY, self.size.to_string()).await?)
    }

    async fn resize(&self, cluster: &Cluster, size: u32, say: Progress<'_>) -> Result<()> {
        let map = cluster.refresh_map().await?;
        for pool in map.pools.values().filter(|pool| self.pools.contains(&pool.id) && pool.size > size) {
            say(&format!("lowering pool {} to {size} replica(s), as the protection goal allows", pool.name));
            let text = size.to_string();
            let mut arguments = vec![("pool", pool.name.as_str()), ("var", "size"), ("val", text.as_str())];
            arguments.extend((size == 1).then_some(("yes_i_really_mean_it", "true")));
            command(cluster, "osd pool set", &arguments).await?;
        }
        Ok(())
    }
}
