//! The buckets, images and volumes of a cluster: their names for completions, and their sizes for `ika du`.

use std::cmp::Reverse;

use block::{Images, may_have_images};
use client::{Cluster, CommandArguments, Result, mds::FsMap};
use map::PoolKind;
use replies::fs::FsStatus;
use s3::Administration;
use serde::Serialize;
use serde_json::json;

use crate::{
    call::Call,
    figures::{
        Side::{Left, Right},
        bytes, table,
    },
    image,
};

pub async fn bucket_names(cluster: &Cluster) -> Result<Vec<String>> {
    let Some(s3) = Administration::open_existing(cluster.clone()).await? else { return Ok(Vec::new()) };
    s3.all_bucket_names().await
}

/// Each pool and namespace that may have images.
async fn image_places(cluster: &Cluster) -> Result<Vec<(String, Images)>> {
    let (map, mut places) = (cluster.map(), Vec::new());
    // An erasure-coded pool has only the data of images.
    for pool in map.pools.values().filter(|pool| pool.kind == PoolKind::Replicated && may_have_images(&map, pool.id)) {
        let images = Images::new(cluster, &pool.name, "").await?;
        for namespace in images.namespace_list().await? {
            places.push((format!("{}/{namespace}", pool.name), Images::new(cluster, &pool.name, &namespace).await?));
        }
        places.push((pool.name.clone(), images));
    }
    Ok(places)
}

/// An image outside `default_pool` has its pool in its name.
pub async fn image_names(cluster: &Cluster, default_pool: &str) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for (place, images) in image_places(cluster).await? {
        let prefix = if place == default_pool { String::new() } else { format!("{place}/") };
        names.extend(images.list().await?.into_iter().map(|entry| format!("{prefix}{}", entry.name)));
    }
    Ok(names)
}

pub fn file_system_names(cluster: &Cluster) -> Result<Vec<String>> {
    Ok(FsMap::of(&cluster.map())?.file_systems.values().map(|entry| entry.name.clone()).collect())
}

#[derive(Serialize)]
struct Usage {
    kind: &'static str,
    name: String,
    /// Before replication. `None` for a volume whose MDS has not reported.
    bytes_used: Option<u64>,
}

/// `ika du`
pub(crate) async fn show_usage(call: &Call<'_>) -> Result<()> {
    let [] = call.arguments()?;
    let (cluster, mut rows) = (call.cluster().await?, Vec::new());
    if let Some(s3) = Administration::open_existing(cluster.clone()).await? {
        for (usage, _) in s3.usage_report("", usize::MAX).await?.rows {
            rows.push(Usage { kind: "bucket", name: usage.bucket.name, bytes_used: Some(usage.bytes) });
        }
    }
    for (place, images) in image_places(cluster).await? {
        for (name, used) in image::used_bytes(&images, call.console).await? {
            rows.push(Usage { kind: "image", name: format!("{place}/{name}"), bytes_used: Some(used) });
        }
    }
    if !file_system_names(cluster)?.is_empty() {
        let FsStatus { volumes, .. } = cluster.command_as("fs status", CommandArguments::new()).await?;
        for volume in volumes.into_iter().filter(|volume| !volume.removed) {
            let name = if volume.path == "/" { volume.fs } else { format!("{}:{}", volume.fs, volume.path) };
            rows.push(Usage { kind: "volume", name, bytes_used: volume.bytes_used });
        }
    }
    rows.sort_by_key(|row| Reverse(row.bytes_used));
    let cells = |Usage { kind, name, bytes_used }: &Usage| {
        vec![(*kind).to_owned(), name.replace(char::is_control, "?"), bytes_used.map_or_else(|| "-".to_owned(), bytes)]
    };
    let head = [("KIND", Left), ("NAME", Left), ("USED", Right)];
    call.console.show(|| table(&head, rows.iter().map(cells)), || json!(rows))
}
