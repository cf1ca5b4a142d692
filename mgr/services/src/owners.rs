//! Finds the image or bucket behind an object name prefix.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use block::Images;
use client::{Cluster, ErrorKind, Result};
use mgr::{ObjectPrefix, Owner, Owners};
use s3::Administration;

use crate::{Services, images};

const IMAGE_DATA: &str = "rbd_data.";
const BUCKET_INDEX: &str = "b.";

#[async_trait]
impl Owners for Services {
    async fn owners(&self, cluster: &Cluster, prefixes: &[ObjectPrefix]) -> Result<Vec<Option<Owner>>> {
        let of_images = prefixes.iter().filter(|objects| objects.prefix.starts_with(IMAGE_DATA));
        let images = image_names(cluster, of_images.map(|objects| objects.namespace.as_str()).collect()).await?;
        let s3 = Administration::open_existing(cluster.clone()).await?;
        let mut owners = Vec::new();
        for ObjectPrefix { prefix, .. } in prefixes {
            owners.push(match (prefix.strip_prefix(IMAGE_DATA), prefix.strip_prefix(BUCKET_INDEX).zip(s3.as_ref())) {
                (Some(id), _) => images.get(id).cloned().map(Owner::Image),
                (_, Some((id, s3))) => s3.bucket_name(id).await?.map(Owner::Bucket),
                _ => None,
            });
        }
        Ok(owners)
    }
}

/// Image names by id. An image's data can be in another pool than its header, so all pools of images are searched.
async fn image_names(cluster: &Cluster, namespaces: BTreeSet<&str>) -> Result<BTreeMap<String, String>> {
    let mut names = BTreeMap::new();
    for pool in images::pools(cluster) {
        for namespace in &namespaces {
            let entries = match Images::new(cluster, &pool, namespace).await {
                Err(error) if error.kind == ErrorKind::NotFound => continue,
                images => images?.list().await?,
            };
            let path = if namespace.is_empty() { pool.clone() } else { format!("{pool}/{namespace}") };
            names.extend(entries.into_iter().map(|entry| (entry.id, format!("{path}/{}", entry.name))));
        }
    }
    Ok(names)
}
