//! The three pools that the gateway keeps everything in.

use bytes::Bytes;
use client::{Cluster, Error, ErrorKind, Object, OpBuilder, Pool, Result};
use futures::future::BoxFuture;

/// Users, buckets, gateways that write.
const META: &str = ".s3.meta";
/// Bucket indexes.
const INDEX: &str = ".s3.index";
/// Bytes of objects.
const DATA: &str = ".s3.data";

/// Placement groups of the meta pool: it holds about 70 objects.
const META_PG_NUM: u32 = 4;
/// Placement groups of the index pool: a few for each OSD of a small cluster, so that the shards of one bucket are
/// spread.
const INDEX_PG_NUM: u32 = 16;
/// Placement groups of the data pool, as many as a pool has that nobody thought about.
const DATA_PG_NUM: u32 = 32;

/// The pools.
#[derive(Debug, Clone)]
pub struct Pools {
    pub meta: Pool,
    pub index: Pool,
    pub data: Pool,
}

impl Pools {
    /// Opens them and makes those that are missing.
    pub async fn open(cluster: &Cluster) -> Result<Self> {
        Ok(Self {
            meta: provide(cluster, META, META_PG_NUM).await?,
            index: provide(cluster, INDEX, INDEX_PG_NUM).await?,
            data: provide(cluster, DATA, DATA_PG_NUM).await?,
        })
    }
}

/// Creates an object of the meta pool unless it exists. Works on a full cluster.
pub async fn provide_object(object: &Object) -> Result<()> {
    match object.stat().await {
        Err(error) if error.kind == ErrorKind::NotFound => {
            object.operate(OpBuilder::new().create().use_reserve().full_try()).await?;
            Ok(())
        }
        found => found.map(drop),
    }
}

/// The error for a missing object, if its PG was recreated and the operator has not accepted that loss.
pub(crate) fn loss_of(object: &Object) -> Option<Error> {
    let loss = object.pool().cluster().map().loss_of(object.pool().id(), object.name())?;
    Some(loss.error(object.name()).context("run `ika s3 repair`"))
}

/// All omap entries whose keys begin with `prefix`.
pub async fn all_entries(object: &Object, prefix: &[u8]) -> Result<Vec<(Vec<u8>, Bytes)>> {
    let mut found: Vec<(Vec<u8>, Bytes)> = Vec::new();
    loop {
        let after = found.last().map(|(key, _)| key.clone()).unwrap_or_default();
        let page = object.omap_page(after, prefix, 1000).await?;
        let is_last = !page.more || page.entries.is_empty();
        found.extend(page.entries);
        if is_last {
            return Ok(found);
        }
    }
}

/// Gives a pool the tag by which the keys of gateways may use it.
pub fn open_to_gateways(pool: &Pool) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        for (command, more) in [
            ("osd pool application enable", [("yes_i_really_mean_it", "true")].as_slice()),
            ("osd pool application set", &[("key", "use"), ("value", "storage-class")]),
        ] {
            pool.cluster().run_command(command, &[&[("pool", pool.name()), ("app", "rgw")], more].concat()).await?;
        }
        Ok(())
    })
}

/// Whether all three are there.
pub fn exist(cluster: &Cluster) -> bool {
    let map = cluster.map();
    [META, INDEX, DATA].iter().all(|name| map.pools.values().any(|pool| pool.name == *name))
}

async fn provide(cluster: &Cluster, name: &str, pg_num: u32) -> Result<Pool> {
    if !cluster.map().pools.values().any(|pool| pool.name == name) {
        cluster.run_command("osd pool create", &[("pool", name), ("pg_num", &pg_num.to_string())]).await?;
        cluster.run_command("osd pool application enable", &[("pool", name), ("app", "rgw")]).await?;
        // The monitor that is asked next may not have heard of it yet.
        cluster.wait_for(|map| map.pools.values().any(|pool| pool.name == name)).await?;
    }
    cluster.pool(name).await
}
