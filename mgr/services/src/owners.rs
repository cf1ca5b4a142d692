//! Finds the image or bucket behind an object name prefix.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use block::Images;
use client::{Cluster, ErrorKind, Result};
use mgr::{ObjectPrefix, Owner, Owners};

use crate::{Services, images};

const IMAGE_DATA: &str = "rbd_data.";

#[async_trait]
impl Owners for Services {
    async fn owners(&self, cluster: &Cluster, prefixes: &[ObjectPrefix]) -> Result<Vec<Option<Owner>>> {
        let of_images = prefixes.iter().filter(|objects| objects.prefix.starts_with(IMAGE_DATA));
        let images = image_names(cluster, of_images.map(|objects| objects.namespace.as_str()).collect()).await?;
        let owner =
            |objects: &ObjectPrefix| images.get(objects.prefix.strip_prefix(IMAGE_DATA)?).cloned().map(Owner::Image);
        Ok(prefixes.iter().map(owner).collect())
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
