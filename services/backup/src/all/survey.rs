//! Finds the sources that a cluster has.

use std::time::Duration;

use block::{INCOMPLETE_KEY, INCOMPLETE_SUFFIX, ImageSpec, Images, OpenOptions};
use client::{Cluster, Error, Result, mds::FsMap};
use s3::Administration;

use crate::{
    Source,
    findings::concerns_one_item,
    objects::{self, Selection},
};

/// A listing in an inactive PG would otherwise wait for ever.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);
/// The objects of each pool that a quick survey lists. Workers repeat that survey every few minutes.
const SAMPLE_OBJECTS: usize = 10_000;

/// A handle for listings, whose operations fail during an outage.
pub(crate) fn impatient(cluster: &Cluster) -> Cluster {
    cluster.with_timeouts(Some(LIST_TIMEOUT), Some(LIST_TIMEOUT))
}

/// The sources of a cluster.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Survey {
    /// In order, without `cluster`.
    pub sources: Vec<Source>,
    /// What could not be listed: the text with which its sources begin, and the cause.
    pub unlisted: Vec<(String, Error)>,
}

impl Survey {
    /// A pool or a service that cannot be listed does not hide the others. The survey may miss a few objects of
    /// applications in a pool with many objects of services.
    pub async fn take(cluster: &Cluster) -> Result<Self> {
        Self::take_within(cluster, SAMPLE_OBJECTS).await
    }

    /// Misses no source. It lists each pool up to its first object of an application.
    pub(super) async fn take_fully(cluster: &Cluster) -> Result<Self> {
        Self::take_within(cluster, usize::MAX).await
    }

    async fn take_within(cluster: &Cluster, listed_max: usize) -> Result<Self> {
        let cluster = &impatient(cluster);
        let map = cluster.refresh_map().await?;
        let mut survey = Self::default();
        survey.add("bucket:", Box::pin(buckets(cluster)).await);
        for pool in map.pools.values().filter(|pool| may_hold_images(&pool.name, pool.data_shards())) {
            survey.add(&format!("image:{}/", pool.name), Box::pin(images(cluster, &pool.name)).await);
        }
        for pool in map.pools.values().filter(|pool| !objects::is_reserved(&pool.name)) {
            let source = Source::Objects(pool.name.clone());
            let has_any = Box::pin(async { Selection::of(cluster, &pool.name).await?.has_any(listed_max).await }).await;
            survey.add(&source.to_string(), has_any.map(|has_any| Vec::from_iter(has_any.then_some(source.clone()))));
        }
        let volumes = FsMap::of(map.map())?.volumes.into_values().filter(|volume| !volume.is_removed);
        survey.add("volume:", Ok(volumes.map(|volume| Source::Volume(volume.file_system, volume.subvolume)).collect()));
        survey.sources.sort();
        Ok(survey)
    }

    fn add(&mut self, prefix: &str, found: Result<Vec<Source>>) {
        let found = found.unwrap_or_else(|error| {
            self.unlisted.push((prefix.to_owned(), error.context(format!("list {prefix}*"))));
            Vec::new()
        });
        for source in found {
            let text = source.to_string();
            if text.parse::<Source>().is_ok_and(|parsed| parsed == source) {
                self.sources.push(source);
            } else {
                let error = Error::invalid(format!("cannot back up {text}: its name is ambiguous; rename its pool"));
                self.unlisted.push((text, error));
            }
        }
    }

    /// The sources. Fails if there may be others.
    pub fn complete(self) -> Result<Vec<Source>> {
        self.unlisted.into_iter().next().map_or(Ok(self.sources), |(_, error)| Err(error))
    }

    /// Drops the source if it is an image whose creation or removal was interrupted. Only a failed backup is worth this
    /// read, whose own failure adds nothing to that of the backup.
    pub(super) async fn drop_if_unfinished(&mut self, cluster: &Cluster, source: &Source) {
        let Source::Image(spec) = source else { return };
        let images = Images::new(&impatient(cluster), &spec.pool, &spec.namespace).await;
        if async { images?.is_unfinished(&spec.image).await }.await.is_ok_and(|is_unfinished| is_unfinished) {
            self.sources.retain(|other| other != source);
        }
    }

    /// Whether the survey proves that the source does not exist.
    pub(super) fn lacks(&self, source: &Source) -> bool {
        self.sources.binary_search(source).is_err() && !self.hides(source)
    }

    /// Whether the source would be in a part that could not be listed.
    pub(super) fn hides(&self, source: &Source) -> bool {
        self.unlisted.iter().any(|(prefix, _)| source.to_string().starts_with(prefix))
    }
}

/// Whether a service creates the pool by itself.
pub(crate) fn is_internal(pool: &str) -> bool {
    pool.starts_with(".s3.") || pool == types::JOBS_POOL
}

/// An image needs no tag on its pool, but its header needs the omap of a replicated pool.
pub(super) fn may_hold_images(pool: &str, data_shards: u32) -> bool {
    !is_internal(pool) && data_shards == 1
}

async fn buckets(cluster: &Cluster) -> Result<Vec<Source>> {
    let Some(administration) = Administration::open_existing(cluster.clone()).await? else { return Ok(Vec::new()) };
    Ok(administration.all_bucket_names().await?.into_iter().map(Source::Bucket).collect())
}

/// The pool's default namespace, and then its others.
pub(super) async fn namespaces(cluster: &Cluster, pool: &str) -> Result<Vec<Images>> {
    let mut all = vec![Images::new(cluster, pool, "").await?];
    for name in all[0].namespace_list().await? {
        all.push(Images::new(cluster, pool, &name).await?);
    }
    Ok(all)
}

async fn images(cluster: &Cluster, pool: &str) -> Result<Vec<Source>> {
    let mut sources = Vec::new();
    for images in namespaces(cluster, pool).await? {
        for entry in images.list().await? {
            let is_source = match is_staged(&images, &entry.name).await {
                // Its own backup reports the cause, and the other images of the pool get theirs.
                Err(error) if concerns_one_item(&error) => true,
                is_staged => !is_staged?,
            };
            if is_source {
                let namespace = images.namespace().to_owned();
                let spec = ImageSpec { pool: pool.to_owned(), namespace, image: entry.name, snapshot: None };
                sources.push(Source::Image(spec));
            }
        }
    }
    Ok(sources)
}

pub(crate) async fn is_staged(images: &Images, name: &str) -> Result<bool> {
    let Some(final_name) = name.strip_suffix(INCOMPLETE_SUFFIX) else { return Ok(false) };
    if images.is_unfinished(name).await? {
        return Ok(true);
    }
    let image = images.open(name, &OpenOptions::read_only()).await?;
    let mark = image.metadata_get(INCOMPLETE_KEY).await;
    image.close().await?;
    Ok(mark?.is_some_and(|mark| mark == final_name))
}
