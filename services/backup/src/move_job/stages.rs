//! Follows the [`Stage`]s in which the monitors record where `ika protection set` wants the S3 data.

use client::{Cluster, Error, PublishedMap, Result};
use protection::{S3_DATA_POOL, Stage};
use s3::Administration;

use super::STANDARD;

fn managed_pools(map: &PublishedMap) -> impl Iterator<Item = (&str, Stage)> {
    map.pools.values().filter_map(|pool| Some((pool.name.as_str(), Stage::of(pool)?)))
}

/// The pool of the class STANDARD, if the operator has chosen it.
pub(super) async fn operators_pool(map: &PublishedMap, s3: &Administration) -> Result<Option<String>> {
    let is_managed = |name: &str| name == S3_DATA_POOL || managed_pools(map).any(|(pool, _)| pool == name);
    let standard = s3.storage_classes().await?.into_iter().find(|(class, _)| class == STANDARD);
    Ok(standard.map(|(_, pool)| pool).filter(|pool| !is_managed(pool)))
}

/// The pool that must get the S3 data, if a move is unfinished.
pub(super) fn target(map: &PublishedMap) -> Option<&str> {
    managed_pools(map).find(|(_, stage)| stage.is_moving())?;
    Some(managed_pools(map).find(|(_, stage)| stage.is_target()).map_or(S3_DATA_POOL, |(pool, _)| pool))
}

/// Records the end of the move that `map` describes.
pub(super) async fn finish(
    cluster: &Cluster,
    s3: &Administration,
    map: &PublishedMap,
    remarks: &mut Vec<String>,
) -> Result<()> {
    let classes = s3.storage_classes().await?;
    // Another command may have chosen another target meanwhile.
    let latest = cluster.confirmed_map().await?;
    let stages = |map: &PublishedMap| {
        managed_pools(map).map(|(pool, stage)| (pool.to_owned(), stage.is_target())).collect::<Vec<_>>()
    };
    if stages(&latest).iter().any(|stage| !stages(map).contains(stage)) {
        return Err(Error::retry("the protection goal has changed during the move; `ika protection` shows it"));
    }
    for (name, stage) in managed_pools(&latest).filter(|(_, stage)| stage.is_moving()) {
        let next = match classes.iter().find(|(_, used)| used == name) {
            _ if stage.is_target() => Some(Stage::Active),
            Some((class, _)) => {
                remarks.push(format!("pool {name} stays, because the storage class {class} uses it"));
                None
            }
            None => {
                remarks.push(format!("the monitors remove pool {name} once it is empty, in about ten minutes"));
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
