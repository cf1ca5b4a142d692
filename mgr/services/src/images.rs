//! Endpoints of block images, in the default namespace of each pool.

use block::{CreateOptions, Image, Images, OpenOptions};
use client::{Cluster, ErrorKind, Result};
use futures::{StreamExt, TryStreamExt, stream};
use mgr::api::{
    Access::{Audited, View},
    Call, Endpoint, Reply,
    Verb::{Delete, Get, Post},
};
use serde_json::{Value, json};

use crate::api::{data, done, function};

/// Images that the dashboard lists. It lists none in namespaces.
const LISTED_MAX: usize = 500;
/// Images that a listing opens at once.
const OPENED_AT_ONCE: usize = 8;

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new((Get, "/images"), &[], View, "List the first 500 block images", function!(list)),
    Endpoint::new(
        (Post, "/images"),
        &["pool", "name", "size", "data_pool?"],
        Audited,
        "Create an image",
        function!(create),
    ),
    Endpoint::new((Post, "/images/{pool}/{name}/size"), &["size"], Audited, "Grow an image", function!(grow)),
    Endpoint::new(
        (Post, "/images/{pool}/{name}/snapshots"),
        &["snapshot"],
        Audited,
        "Create a snapshot",
        function!(snapshot),
    ),
    Endpoint::new((Delete, "/images/{pool}/{name}"), &[], Audited, "Move an image to the trash", function!(trash)),
];

/// The pools that are tagged for block images.
pub(crate) fn pools(cluster: &Cluster) -> Vec<String> {
    let map = cluster.map();
    map.pools.values().filter(|pool| pool.applications.contains_key("rbd")).map(|pool| pool.name.clone()).collect()
}

async fn list(call: Call) -> Result<Reply> {
    let mut names = Vec::new();
    for pool in pools(&call.cluster) {
        let entries = Images::new(&call.cluster, &pool, "").await?.list().await?;
        names.extend(entries.into_iter().map(|entry| (pool.clone(), entry.name)));
    }
    let described = stream::iter(names).take(LISTED_MAX).map(|(pool, name)| describe(call.cluster.clone(), pool, name));
    let described: Vec<Option<Value>> = described.buffered(OPENED_AT_ONCE).try_collect().await?;
    data(described.into_iter().flatten().collect())
}

/// `None` if the image was removed meanwhile.
async fn describe(cluster: Cluster, pool: String, name: String) -> Result<Option<Value>> {
    let image = match Images::new(&cluster, &pool, "").await?.open(&name, &OpenOptions::read_only()).await {
        Err(error) if error.kind == ErrorKind::NotFound => return Ok(None),
        image => image?,
    };
    let info = image.info().await;
    image.close().await?;
    let info = info?;
    Ok(Some(json!({
        "pool": pool,
        "name": name,
        "size": info.size,
        "data_pool": info.data_pool,
        "snapshots": info.snapshot_count,
        "parent": info.parent.map(|parent| parent.spec.to_string()),
        "created_ms": info.created_ms,
    })))
}

async fn images(call: &Call) -> Result<Images> {
    Images::new(&call.cluster, call.text("pool"), "").await
}

async fn open(call: &Call) -> Result<Image> {
    images(call).await?.open(call.text("name"), &OpenOptions::default()).await
}

async fn create(call: Call) -> Result<Reply> {
    let (images, size) = (images(&call).await?, types::parse_size(call.text("size"))?);
    let data_pool = Some(call.text("data_pool").to_owned()).filter(|pool| !pool.is_empty());
    let options = CreateOptions { data_pool, ..CreateOptions::default() };
    images.init().await?;
    images.create(call.text("name"), size, &options).await?;
    done(format!("image {}/{} created", call.text("pool"), call.text("name")))
}

async fn grow(call: Call) -> Result<Reply> {
    let (size, image) = (types::parse_size(call.text("size"))?, open(&call).await?);
    image.resize(size, false, &|_, _| {}).await.and(image.close().await)?;
    done(format!("image {} resized", image.spec()))
}

async fn snapshot(call: Call) -> Result<Reply> {
    let image = open(&call).await?;
    image.snapshot_create(call.text("snapshot")).await.and(image.close().await)?;
    done(format!("snapshot {}@{} created", image.spec(), call.text("snapshot")))
}

async fn trash(call: Call) -> Result<Reply> {
    let id = images(&call).await?.trash_move(call.text("name"), std::time::Duration::ZERO).await?;
    done(format!("moved to the trash; `ika image trash restore {}/{id}` restores it", call.text("pool")))
}
