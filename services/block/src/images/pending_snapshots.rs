//! Carries out the removals of snapshots that the monitors have only noted (decision 0750).
//!
//! The sender of such a request may not own the snapshot, so the snapshot stays while any image has it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Mutex,
};

use client::{Cluster, CommandArguments, Error, PublishedMap, Result, SnapshotId, classes::rbd::Header};
use futures::future::BoxFuture;
use types::{PoolId, Release};

use super::dependents::{may_have_images, search};
use crate::{Images, location::pool_by_id, tasks::locked};

type Snapshots = BTreeSet<(PoolId, SnapshotId)>;

/// Frees the snapshots that a key with limited namespaces has removed from an image, but did not create. The managers
/// run this. It needs a key that reads all images and may remove every snapshot.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct PendingSnapshots {
    /// The pending snapshots that no image had in the previous round.
    unused: Snapshots,
}

impl PendingSnapshots {
    /// Frees the pending snapshots that no image has in this round and had in the previous one. Rounds must be minutes
    /// apart: an image records a new snapshot only after it has allocated the ID.
    pub fn run_round<'a>(&'a mut self, cluster: &'a Cluster) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let earlier = std::mem::take(&mut self.unused);
            let map = cluster.confirmed_map().await?;
            if !map.daemons_support(Release::SEVENTH) {
                return Ok(());
            }
            let pending = list_pending(cluster, &map).await?;
            self.unused = without_used(cluster, &map, pending).await?;
            for &(pool, snapshot) in self.unused.intersection(&earlier) {
                pool_by_id(cluster, pool).await?.self_managed_snapshots().remove(snapshot).await?;
            }
            Ok(())
        })
    }
}

/// Omits the pools that may have the snapshots of other programs, which no header shows.
async fn list_pending(cluster: &Cluster, map: &PublishedMap) -> Result<Snapshots> {
    let listed: BTreeMap<String, Vec<u64>> =
        cluster.command_as("osd pool self-managed-snap pending", CommandArguments::new()).await?;
    let mut pending = Snapshots::new();
    for (name, ids) in listed {
        let Some(pool) = map.pool_by_name(&name) else { continue };
        if pool.applications.contains_key("rbd")
            || !Images::new(cluster, &name, "").await?.namespace_list().await?.is_empty()
        {
            pending.extend(ids.into_iter().map(|id| (pool.id, SnapshotId(id))));
        } else {
            tracing::warn!(
                pool = name,
                ?ids,
                "cannot free removed snapshots; if the pool holds only images or their data, run `ika image pool init`"
            );
        }
    }
    Ok(pending)
}

/// Reads the headers of all pools, because an image can have its data in another pool.
async fn without_used(cluster: &Cluster, map: &PublishedMap, snapshots: Snapshots) -> Result<Snapshots> {
    let unused = Mutex::new(snapshots);
    let pools: Vec<PoolId> = map.pools.keys().copied().filter(|pool| may_have_images(map, *pool)).collect();
    for pool in pools {
        if locked(&unused).is_empty() {
            break;
        }
        let note = |header: &Header| {
            for snapshot in header.snapshots.iter().filter(|snapshot| !snapshot.is_garbage()) {
                locked(&unused).remove(&(header.data_pool.unwrap_or(pool), snapshot.id));
            }
            None
        };
        if let Some(warning) = search(cluster, map, &[pool], "removed snapshots", &note).await.warnings.pop() {
            return Err(Error::retry(warning));
        }
    }
    Ok(std::mem::take(&mut *locked(&unused)))
}
