//! Finds the images that need another pool (decision 0341), or an image without a header.
//!
//! The monitors guard the pools of open images. They cannot read objects, so the front ends read the images' headers.

use std::{pin::pin, time::Duration};

use client::{Cluster, Error, ErrorKind, PublishedMap, Result, classes::rbd::Header};
use futures::{StreamExt, TryStreamExt, future::BoxFuture, stream};
use types::PoolId;

use crate::Images;

/// The deadline of one read. An inactive PG of another pool must not prevent a removal.
const READ_DEADLINE: Duration = Duration::from_secs(10);
/// Pools that are searched at a time, and headers that are read at a time in each.
const READS_AT_ONCE: usize = 16;

/// The result of [`find_dependent`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DependentSearch {
    /// Describes the first image that needs the pool.
    pub image: Option<String>,
    /// One for each pool that could not be searched.
    pub warnings: Vec<String>,
}

/// Whether the pool exists and may hold images or their data. A pool need not be initialized for them.
pub fn may_have_images(map: &PublishedMap, pool: PoolId) -> bool {
    map.pools.get(&pool).is_some_and(|pool| {
        pool.applications.contains_key("rbd")
            || !["rgw", "cephfs"].iter().any(|other| pool.applications.contains_key(*other))
    })
}

/// The pools other than `pool` that may hold images or their data.
pub(super) fn other_pools(map: &PublishedMap, pool: PoolId) -> Vec<PoolId> {
    map.pools.keys().copied().filter(|other| *other != pool && may_have_images(map, *other)).collect()
}

/// Searches the other pools for an image that has its data, its parent or its migration source in the pool `name`.
pub fn find_dependent<'a>(cluster: &'a Cluster, name: &'a str) -> BoxFuture<'a, DependentSearch> {
    Box::pin(async move {
        let map = cluster.map();
        let Some(needed) = map.pool_by_name(name).map(|pool| pool.id) else { return DependentSearch::default() };
        search(cluster, &map, &other_pools(&map, needed), name, &move |header| describe_need(header, needed)).await
    })
}

/// Says why the image with this header needs the subject of a search, if it does.
type Need<'a> = &'a (dyn Fn(&Header) -> Option<&'static str> + Sync);

/// Searches `pools` for an image that needs `subject`.
pub(super) async fn search(
    cluster: &Cluster,
    map: &PublishedMap,
    pools: &[PoolId],
    subject: &str,
    need: Need<'_>,
) -> DependentSearch {
    let names: Vec<String> = pools.iter().filter_map(|id| Some(map.pools.get(id)?.name.clone())).collect();
    let searches = names.into_iter().map(|pool| async move {
        let outcome = search_pool(cluster, &pool, need).await;
        outcome.map_err(|error| format!("cannot check whether images of pool '{pool}' need '{subject}': {error}"))
    });
    let mut outcomes = pin!(stream::iter(searches).buffered(READS_AT_ONCE));
    let mut search = DependentSearch::default();
    while search.image.is_none()
        && let Some(outcome) = outcomes.next().await
    {
        match outcome {
            Ok(image) => search.image = image,
            Err(warning) => search.warnings.push(warning),
        }
    }
    search
}

async fn search_pool(cluster: &Cluster, pool: &str, need: Need<'_>) -> Result<Option<String>> {
    let default = in_time(Images::new(cluster, pool, "")).await?;
    let mut namespaces = in_time(default.namespace_list()).await?;
    namespaces.insert(0, String::new());
    for namespace in namespaces {
        let images = &in_time(default.in_pool(default.pool().id(), &namespace)).await?;
        let path = &if namespace.is_empty() { pool.to_owned() } else { format!("{pool}/{namespace}") };
        let (listed, trashed) = (in_time(images.list()).await?, in_time(images.trash_list()).await?);
        let listed = listed.into_iter().map(|entry| (entry.id, format!("'{path}/{}'", entry.name)));
        let trashed = trashed.into_iter().map(|entry| (entry.id, format!("'{path}/{}' in the trash", entry.name)));
        let entries: Vec<(String, String)> = listed.chain(trashed).collect();
        let reads = entries.into_iter().map(|(id, image)| async move {
            let reason = read_header(images, &id).await?.as_ref().and_then(need);
            Ok::<_, Error>(reason.map(|reason| format!("image {image}, {reason}")))
        });
        let mut reads = pin!(stream::iter(reads).buffered(READS_AT_ONCE));
        while let Some(image) = reads.try_next().await? {
            if image.is_some() {
                return Ok(image);
            }
        }
    }
    Ok(None)
}

/// `None` for an image that is being created or removed. Unlike an open image, a read announces no pool.
async fn read_header(images: &Images, id: &str) -> Result<Option<Header>> {
    match in_time(images.location(id).header().read_all()).await {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
        bytes => Header::decode(&bytes?).map(Some),
    }
}

/// The destination of a migration is a clone of its source until `migration execute` has finished.
fn describe_need(header: &Header, pool: PoolId) -> Option<&'static str> {
    if header.data_pool == Some(pool) {
        return Some("whose data is there");
    }
    let parent = header.live_parent().filter(|parent| parent.image.pool == pool);
    parent.map(|_| "whose parent or migration source is there")
}

pub(super) async fn in_time<T>(read: impl Future<Output = Result<T>>) -> Result<T> {
    let late = |_| Err(Error::retry(format!("no reply within {} s", READ_DEADLINE.as_secs())));
    tokio::time::timeout(READ_DEADLINE, read).await.unwrap_or_else(late)
}
