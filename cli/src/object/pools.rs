//! Commands about pools as wholes, with the words of Ceph's `rados`.

use client::{Cluster, CommandArguments, Error, ErrorKind, Pool, Result};
use futures::TryStreamExt;
use replies::pool::{Df, PoolStats, PoolUsage, RawUsage};
use serde_json::{Value, json};

use super::OPERATIONS_AT_ONCE;
use crate::{
    console::Console,
    figures,
    monitor::describe_commands,
    progress::{Progress, Unit},
};

/// What says that a pool shall be emptied.
pub(crate) const REALLY: &str = "yes-i-really-really-mean-it";

/// Names of all pools.
pub(super) fn list(cluster: &Cluster, console: Console) -> Result<()> {
    let map = cluster.map();
    let names: Vec<&str> = map.map().pools.values().map(|pool| pool.name.as_str()).collect();
    console.show(|| names.iter().map(|name| format!("{name}\n")).collect(), || json!(names))
}

/// Refuses the removal of many objects from a pool that a service uses.
pub(super) async fn check_unused(cluster: &Cluster, pool: &Pool, console: Console) -> Result<()> {
    let name = pool.name();
    let mut user = block::announced_user(cluster, &describe_commands(cluster).await?, name).await?;
    if user.is_none() {
        let search = block::find_dependent(cluster, name).await;
        search.warnings.iter().for_each(|warning| console.remark(&format!("warning: {warning}")));
        user = search.image;
    }
    let Some(user) = user else { return Ok(()) };
    let message = format!("pool '{name}' is in use by {user}; add --force to remove its objects anyway");
    Err(Error::coded(types::ErrorCode::Busy, message))
}

/// What each pool, or this one, holds.
pub(super) async fn df(cluster: &Cluster, only: Option<&str>, console: Console) -> Result<()> {
    let usage: Df = cluster.command_as("df", CommandArguments::new()).await?;
    let shown = |pool: &&PoolUsage| only.is_none_or(|name| pool.name == name);
    let pools: Vec<&PoolUsage> = usage.pools.iter().filter(shown).collect();
    let objects: u64 = usage.pools.iter().map(|pool| pool.stats.objects).sum();
    let RawUsage { total_bytes, total_avail_bytes, total_used_bytes, .. } = usage.stats;
    console.show(
        || {
            let mut lines = vec![format!("{:<24} {:>10} {:>10} {:>10}", "POOL_NAME", "USED", "STORED", "OBJECTS")];
            lines.extend(pools.iter().map(|pool| {
                let PoolStats { stored, objects, bytes_used, .. } = pool.stats;
                let (used, stored) = (figures::bytes(bytes_used), figures::bytes(stored));
                format!("{:<24} {used:>10} {stored:>10} {objects:>10}", pool.name)
            }));
            lines.push(String::new());
            lines.push(format!("total_objects    {objects}"));
            lines.push(format!("total_used       {}", figures::bytes(total_used_bytes)));
            lines.push(format!("total_avail      {}", figures::bytes(total_avail_bytes)));
            lines.push(format!("total_space      {}", figures::bytes(total_bytes)));
            lines.join("\n")
        },
        || {
            let pool = |pool: &&PoolUsage| {
                json!({
                    "name": pool.name,
                    "id": pool.id,
                    "size_bytes": pool.stats.bytes_used,
                    "stored_bytes": pool.stats.stored,
                    "num_objects": pool.stats.objects,
                })
            };
            json!({
                "pools": pools.iter().map(pool).collect::<Vec<Value>>(),
                "total_objects": objects,
                "total_used": total_used_bytes,
                "total_avail": total_avail_bytes,
                "total_space": total_bytes,
            })
        },
    )
}

/// Removes all objects of a pool, in all namespaces; or those of this pool's namespace whose names begin so.
pub(super) async fn remove_all(pool: &Pool, prefix: Option<&str>, console: Console) -> Result<()> {
    let names = match prefix {
        None => pool.objects_of_all_namespaces(),
        Some(_) => pool.objects(),
    };
    let mut progress = Progress::new(Unit::Things("objects"), None);
    let prefix = prefix.unwrap_or_default().as_bytes();
    let mut removals = names
        .try_filter(|name| std::future::ready(name.name.starts_with(prefix)))
        .map_ok(|name| async move {
            match pool.object_named(name).remove().await {
                Ok(()) => Ok(1_u64),
                // Somebody was as quick.
                Err(error) if error.kind == ErrorKind::NotFound => Ok(0),
                Err(error) => Err(error),
            }
        })
        .try_buffer_unordered(OPERATIONS_AT_ONCE);
    let mut removed = 0;
    while let Some(count) = removals.try_next().await? {
        removed += count;
        progress.add(1);
    }
    drop(progress);
    console.show(|| format!("Removed {removed} objects"), || json!({ "objects": removed }))
}
