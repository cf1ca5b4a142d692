//! The objects that have lost omap entries in a salvage (decision 0720). Only PGs with a recorded loss are searched.

use std::collections::BTreeSet;

use client::{Cluster, Error, Object, Result, mds::FsMap};
use futures::TryStreamExt;
use map::PublishedMap;
use types::{PgId, stable_modulo};

use super::REQUESTS_AT_ONCE;

/// The current PGs that may have such objects.
pub(super) fn suspect_pgs(map: &PublishedMap) -> BTreeSet<PgId> {
    let mut pgs = BTreeSet::new();
    for lost in map.lost_pgs() {
        let Some(pool) = map.pools.get(&lost.pg.pool).filter(|pool| pool.erasure().is_none()) else { continue };
        // The PG may have been split or merged since.
        let split = (0..pool.pg_num).filter(|seed| stable_modulo(*seed, lost.pg_num) == lost.pg.seed);
        let seeds = split.chain([stable_modulo(lost.pg.seed, pool.pg_num)]);
        pgs.extend(seeds.map(|seed| PgId { pool: pool.id, seed }));
    }
    pgs
}

pub(super) async fn find(cluster: &Cluster, map: &PublishedMap, pg: PgId) -> Result<Vec<Object>> {
    let pool = cluster.pool(&map.pools[&pg.pool].name).await?;
    let probe = |name| {
        let object = pool.object_named(name);
        async move { Ok(object.has_lost_omap().await?.then_some(object)) }
    };
    let found = pool.objects_in_pg(pg).map_ok(probe).try_buffered(REQUESTS_AT_ONCE);
    found.try_filter_map(async |object| Ok(object)).try_collect().await
}

/// The command that must rebuild an object of a service. Without it, intact data would read as zeros or as absent.
fn repair_command(map: &PublishedMap, object: &Object) -> Result<Option<String>> {
    let (pool, name, file_systems) = (object.pool(), &object.name().name, FsMap::of(map)?);
    let file_system = file_systems.user_of(pool.id()).filter(|entry| entry.metadata_pool == pool.id());
    Ok(if [".s3.meta", ".s3.index"].contains(&pool.name()) {
        Some("ika s3 repair".to_owned())
    } else if name.starts_with(b"rbd_") {
        Some(format!("ika image pool repair {}", pool.name()))
    } else {
        let is_of_volume = name.starts_with(b"index.") || name[..] == *b"journal";
        file_system.filter(|_| is_of_volume).map(|entry| format!("ika fs check {} --repair", entry.name))
    })
}

/// Finds the objects whose loss can be accepted. Fails while a service needs its repair.
pub(super) async fn acceptable(cluster: &Cluster, map: &PublishedMap) -> Result<Vec<Object>> {
    let (mut objects, mut commands) = (Vec::new(), BTreeSet::new());
    for pg in suspect_pgs(map) {
        let found = find(cluster, map, pg).await;
        objects
            .extend(found.map_err(|error| error.context(format!("search pg {pg}, which `ika pg accept-loss` omits")))?);
    }
    for object in &objects {
        commands.extend(repair_command(map, object)?.map(|command| format!("`{command}`")));
    }
    if commands.is_empty() {
        return Ok(objects);
    }
    let commands = Vec::from_iter(commands).join(" and ");
    Err(Error::invalid(format!("metadata of services has lost omap entries; run {commands} first")))
}
