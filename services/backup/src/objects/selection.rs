//! Tells the objects of applications from those of images, volumes and buckets, which have sources of their own.
//!
//! The objects of images are left out in every pool. So are the namespaces `fs.NUMBER` and `csi` in a pool tagged
//! `cephfs`, `csi` in one tagged `rbd`, and the data of S3 in one tagged `rgw` or used by a storage class. The pools
//! `.s3.*`, `.jobs` and `.nfs` are left out as a whole.
//!
//! The status lists only 10,000 objects of each pool, so it may miss a few objects among those of large images. A run
//! of `all` lists every object.

use std::{future::ready, sync::Arc};

use client::{Cluster, Error, ObjectName, Pool, PublishedMap, Result};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use s3::Administration;
use types::{Cursor, limits};

use crate::all::is_internal;

/// Images need no tag on their pool, so these count in every pool.
const IMAGE_NAMES: [&str; 4] = ["rbd_directory", "rbd_groups", "rbd_info", "rbd_namespace"];
const IMAGE_PREFIXES: [&str; 3] = ["rbd_data.", "rbd_header.", "rbd_object_map."];

/// Whether the pool holds only the state of a service.
pub(crate) fn is_reserved(pool: &str) -> bool {
    is_internal(pool) || pool == ".nfs"
}

/// The applications' objects in one pool.
pub(crate) struct Selection {
    pub pool: Pool,
    map: Arc<PublishedMap>,
    /// Release 3 did not tag the pool of a storage class.
    is_untagged_class: bool,
}

impl Selection {
    pub async fn of(cluster: &Cluster, name: &str) -> Result<Self> {
        if is_reserved(name) {
            return Err(Error::invalid(format!("the pool `{name}` belongs to a service of ika")));
        }
        let pool = cluster.pool(name).await?;
        let map = cluster.map();
        let Some(entry) = map.pools.get(&pool.id()) else {
            return Err(Error::not_found(format!("the pool `{name}` has been removed")));
        };
        let is_untagged_class = entry.applications.is_empty() && Box::pin(has_storage_class(cluster, name)).await?;
        Ok(Self { pool, map, is_untagged_class })
    }

    pub fn includes(&self, name: &ObjectName) -> bool {
        let applications = &self.map.pools[&self.pool.id()].applications;
        !belongs_to_service(name, |tag| applications.contains_key(tag) || (tag == "rgw" && self.is_untagged_class))
    }

    /// Whether there is one among the first `listed_max` objects of the pool.
    pub async fn has_any(&self, listed_max: usize) -> Result<bool> {
        self.pool.objects_of_all_namespaces().take(listed_max).try_any(|name| ready(self.includes(&name))).await
    }

    /// The objects, each with the first byte of its position. Those bytes ascend.
    pub fn list(&self) -> impl Stream<Item = Result<(u8, ObjectName)>> {
        let page_names = u32::try_from(limits::PAGE_KEYS_MAX).unwrap_or(u32::MAX);
        let pages = stream::try_unfold(Some(Cursor::Start), move |next| async move {
            let Some(begin) = next else { return Ok(None) };
            self.pool.list_from(begin, None, page_names).await.map(Some)
        });
        let with_position = move |name: ObjectName| {
            let hash = self.map.pools[&self.pool.id()].object_hash_of(&name);
            self.includes(&name).then(|| Ok::<_, Error>((hash.reverse_bits().to_be_bytes()[0], name)))
        };
        pages
            .map_ok(move |names: Vec<ObjectName>| stream::iter(names.into_iter().filter_map(with_position)))
            .try_flatten()
    }
}

async fn has_storage_class(cluster: &Cluster, pool: &str) -> Result<bool> {
    let Some(s3) = Administration::open_existing(cluster.clone()).await? else { return Ok(false) };
    Ok(s3.storage_classes().await?.iter().any(|(_, name)| name == pool))
}

fn belongs_to_service(object: &ObjectName, is_tagged: impl Fn(&str) -> bool) -> bool {
    let name = String::from_utf8_lossy(&object.name);
    let namespace = String::from_utf8_lossy(&object.namespace);
    let is_of_image = IMAGE_NAMES.contains(&&*name) || IMAGE_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    let is_of_volume = namespace.strip_prefix("fs.").is_some_and(|id| is_number(id, 10));
    // The catalog of a CSI driver names snapshots and attachments, which a restore does not bring back.
    let is_of_csi = namespace == "csi";
    is_of_image
        || (is_tagged("cephfs") && (is_of_volume || is_of_csi))
        || (is_tagged("rbd") && is_of_csi)
        || (is_tagged("rgw") && namespace.is_empty() && is_s3_data(&name))
}

/// A gateway names the data in the pool of a storage class `HEX-HEX` or `HEX-HEX.NUMBER`.
fn is_s3_data(name: &str) -> bool {
    let (tag, number) = name.split_once('.').unwrap_or((name, "0"));
    is_number(number, 10) && tag.split_once('-').is_some_and(|(one, other)| is_number(one, 16) && is_number(other, 16))
}

fn is_number(text: &str, radix: u32) -> bool {
    !text.is_empty() && text.chars().all(|digit| digit.is_digit(radix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_belongs_to_a_service_only_in_the_pools_of_that_service() {
        for (namespace, name, tags) in [
            ("tenant", "rbd_data.1.0", "own rbd cephfs rgw"),
            ("", "rbd_notes", ""),
            ("fs.12", "journal", "cephfs"),
            ("fs.old", "journal", ""),
            ("csi", "block", "rbd cephfs"),
            ("", "1f-2a", "rgw"),
            ("", "1f-2a.3", "rgw"),
            ("", "1f-2a.jpg", ""),
            ("tenant", "1f-2a", ""),
        ] {
            let object = ObjectName { namespace: namespace.into(), key: Vec::new(), name: name.into() };
            let mut found = vec!["own", "rbd", "cephfs", "rgw"];
            found.retain(|tag| belongs_to_service(&object, |application| application == *tag));
            assert_eq!(found.join(" "), tags, "{object}");
        }
    }
}
