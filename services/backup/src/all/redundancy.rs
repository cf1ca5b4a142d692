//! The protection goal and the replica counts that the operator has chosen. They return if the new hardware allows
//! them. What ika has chosen by itself follows the new hardware instead.

use std::collections::{BTreeMap, BTreeSet};

use client::{Cluster, CommandArguments, Result};
use protection::{Goal, Level, Topology};
use replies::config::Setting;
use serde::{Deserialize, Serialize};
use types::Release;

use super::{erasure::topology, rebuild::Rebuild};
use crate::findings::concerns_one_item;

/// Unless the option `osd_pool_default_size` is set.
const SIZE_DEFAULT: u32 = 3;
/// A goal above the host gives this size to the pools of a cluster with two such domains.
const SIZE_IN_TWO_DOMAINS: u32 = 4;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Redundancy {
    goal: Option<Goal>,
    /// Of the replicated pools that do not have the default size.
    replicas: BTreeMap<String, u32>,
}

async fn stated_goal(cluster: &Cluster) -> Result<Option<Goal>> {
    #[derive(Deserialize)]
    struct Report {
        goal: Goal,
        goal_stated: bool,
    }
    let Report { goal, goal_stated } = cluster.command_as("protection", CommandArguments::new()).await?;
    Ok(goal_stated.then_some(goal))
}

async fn default_size(cluster: &Cluster) -> Result<u32> {
    let settings: Vec<Setting> = cluster.command_as("config dump", CommandArguments::new()).await?;
    let setting = settings.into_iter().rfind(|setting| setting.name == "osd_pool_default_size");
    Ok(setting.and_then(|setting| setting.value.parse().ok()).unwrap_or(SIZE_DEFAULT))
}

fn count_domains(topology: &Topology, level: Level) -> usize {
    topology.osds.values().map(|place| place.domain(level)).collect::<BTreeSet<_>>().len()
}

impl Redundancy {
    pub async fn read(cluster: &Cluster) -> Result<Self> {
        if !cluster.map().daemons_support(Release::SIXTH) {
            return Ok(Self::default());
        }
        // The planner may add a replica meanwhile, and the former size is then no choice of the operator.
        let (goal, before) = (stated_goal(cluster).await?, default_size(cluster).await?);
        let (map, after) = (cluster.refresh_map().await?, default_size(cluster).await?);
        let is_chosen =
            |size| size != before && size != after && !(goal > Some(Goal::Host) && size == SIZE_IN_TWO_DOMAINS);
        let pools = map.pools.values().filter(|pool| pool.erasure().is_none() && is_chosen(pool.size));
        Ok(Self { goal, replicas: pools.map(|pool| (pool.name.clone(), pool.size)).collect() })
    }

    pub fn is_automatic(&self) -> bool {
        self.goal.is_none() && self.replicas.is_empty()
    }
}

impl Rebuild<'_> {
    /// Must precede the erasure code of S3, which a later goal would undo. A goal of the new cluster's operator stays.
    pub(super) async fn restore_goal(&self) -> Result<()> {
        let Some(goal) = self.setup.redundancy.goal else { return Ok(()) };
        if stated_goal(self.cluster).await?.is_some() {
            return Ok(());
        }
        let former = format!("the protection goal was `{goal}`");
        let (topology, needed) = (topology(self.cluster).await?, if goal == Goal::Host { 3 } else { 2 });
        if goal.level().is_some_and(|level| count_domains(&topology, level) < needed) {
            self.log.note(&format!("{former}; with {needed} {goal}s, `ika protection set {goal}` states it again"));
            return Ok(());
        }
        self.conclude(&former, self.command("protection set", &[("goal", &goal.to_string())]).await)
    }

    /// A pool that does not have the default size keeps its own.
    pub(super) async fn restore_replicas(&self, name: &str) -> Result<()> {
        let Some(&size) = self.setup.redundancy.replicas.get(name) else { return Ok(()) };
        let (map, default) = (self.cluster.refresh_map().await?, default_size(self.cluster).await?);
        if size == default || !map.pools.values().any(|pool| pool.name == name && pool.size == default) {
            return Ok(());
        }
        let (topology, former) = (topology(self.cluster).await?, format!("the pool `{name}` had the size {size}"));
        let level = if count_domains(&topology, Level::Host) > 1 { Level::Host } else { Level::Disk };
        if size > default && count_domains(&topology, level) < size as usize {
            self.log.note(&format!("{former}, and has {default} because the cluster has too few {level}s"));
            return Ok(());
        }
        let text = size.to_string();
        let mut arguments = vec![("pool", name), ("var", "size"), ("val", &text)];
        arguments.extend((size == 1).then_some(("yes_i_really_mean_it", "true")));
        self.conclude(&former, self.command("osd pool set", &arguments).await)
    }

    fn conclude(&self, former: &str, outcome: Result<()>) -> Result<()> {
        match outcome {
            Ok(()) => self.log.note(&format!("{former}, which applies again")),
            Err(error) if concerns_one_item(&error) => self.log.note(&format!("{former}, which is refused: {error}")),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
