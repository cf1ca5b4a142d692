//! `ika protection set`: the monitors prepare the pools, and this command then moves the S3 data between them.
//!
//! The pools' [`Stage`] says what is left to do, so repeating an interrupted command continues it.

use std::sync::Arc;

use client::{Cluster, CommandArguments, Error, PublishedMap, Result};
use map::Pool;
use protection::{S3_DATA_POOL, Stage};
use replies::osd::OsdStat;
use s3::Administration;

use crate::{console::Console, s3_storage::move_class};

const STANDARD: &str = "STANDARD";

fn managed_pools(map: &PublishedMap) -> impl Iterator<Item = (&Arc<Pool>, Stage)> {
    map.pools.values().filter_map(|pool| Some((pool, Stage::of(pool)?)))
}

/// A map with all acknowledged changes. Unlike `refresh_map`, this waits for a leader, which runs `osd stat`.
async fn leaders_map(cluster: &Cluster) -> Result<Arc<PublishedMap>> {
    let stat: OsdStat = cluster.command_as("osd stat", CommandArguments::new()).await?;
    cluster.refresh_map().await?;
    cluster.wait_for(|map| map.epoch.0 >= stat.epoch).await
}

/// The pool of the class STANDARD, if the operator has chosen it.
async fn operators_pool(map: &PublishedMap, s3: &Administration) -> Result<Option<String>> {
    let is_managed = |name: &str| name == S3_DATA_POOL || managed_pools(map).any(|(pool, _)| pool.name == name);
    let standard = s3.storage_classes().await?.into_iter().find(|(class, _)| class == STANDARD);
    Ok(standard.map(|(_, pool)| pool).filter(|pool| !is_managed(pool)))
}

/// Refuses `--erasure` for S3 data that the operator has placed, before the monitors change anything.
pub(crate) async fn check(cluster: &Cluster, words: &[&str]) -> Result<()> {
    if !words.iter().any(|word| word.starts_with("--erasure")) {
        return Ok(());
    }
    let Some(s3) = Administration::open_existing(cluster.clone()).await? else { return Ok(()) };
    let Some(pool) = operators_pool(&*leaders_map(cluster).await?, &s3).await? else { return Ok(()) };
    Err(Error::invalid(format!(
        "the operator has put the S3 data in pool {pool}, which ika does not change; see `ika s3 storage-class move`"
    )))
}

/// Completes the move that the monitors have recorded, if there is one.
pub(crate) async fn move_data(cluster: &Cluster, console: Console) -> Result<()> {
    let map = leaders_map(cluster).await?;
    if !managed_pools(&map).any(|(_, stage)| stage.is_moving()) {
        return Ok(());
    }
    let s3 = Administration::open(cluster.clone()).await?;
    let target = managed_pools(&map).find(|(_, stage)| stage.is_target());
    match operators_pool(&map, &s3).await? {
        Some(pool) => console.remark(&format!("the S3 data stays in pool {pool}, which the operator has chosen")),
        None => {
            console.remark("moving the S3 data while the gateways serve; after an interruption, repeat the command");
            move_class(&s3, STANDARD, target.map_or(S3_DATA_POOL, |(pool, _)| pool.name.as_str()), console).await?;
        }
    }
    let classes = s3.storage_classes().await?;
    // Another command may have chosen another target meanwhile.
    let latest = leaders_map(cluster).await?;
    let stages =
        |map: &PublishedMap| managed_pools(map).map(|(pool, stage)| (pool.id, stage.is_target())).collect::<Vec<_>>();
    if stages(&latest).iter().any(|stage| !stages(&map).contains(stage)) {
        return Err(Error::retry("the protection goal has changed during the move; `ika protection` shows it"));
    }
    for (pool, stage) in managed_pools(&latest).filter(|(_, stage)| stage.is_moving()) {
        let name = pool.name.as_str();
        let next = match classes.iter().find(|(_, used)| used == name) {
            _ if stage.is_target() => Some(Stage::Active),
            Some((class, _)) => {
                console.remark(&format!("pool {name} stays, because the storage class {class} uses it"));
                None
            }
            None => {
                console.remark(&format!("the monitors remove pool {name} once it is empty, in about ten minutes"));
                Some(Stage::Retired)
            }
        };
        let verb = if next.is_some() { "set" } else { "rm" };
        let mut words = vec!["osd", "pool", "application", verb, name, Stage::APPLICATION, Stage::KEY];
        words.extend(next.map(Stage::name));
        cluster.command_line(&words, Vec::new()).await?;
    }
    Ok(())
}
