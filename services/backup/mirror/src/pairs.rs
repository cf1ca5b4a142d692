//! The record of the peer's images and volumes that are copies of local ones (decision 0710).
//!
//! The record outlasts the original, and returns to an earlier state with the cluster. So it tells a removed original
//! from a lost one. Each key names a copy, and its value is the mirror id:
//!
//! ```text
//! ika_mirror_pair CLUSTER POOL_ID NAMESPACE/IMAGE_ID    in the omap of the pool's object `rbd_info`
//! ika_mirror_pair CLUSTER FILE_SYSTEM/VOLUME_ID         in that of `mirror-pairs`, beside the root volume's `mirror`
//! ```

use std::collections::BTreeMap;

use block::Images;
use client::{Cluster, ErrorKind, Object, Result};

use crate::{pool::site, volume::Record};

const PAGE_KEYS: u32 = 1000;

/// The records that one namespace or file system has of its peer.
pub(crate) struct Pairs {
    object: Object,
    prefix: String,
}

impl Pairs {
    pub fn new(local: &Images, peer: &Images) -> Self {
        let object = local.pool().namespace("").using_reserve().object("rbd_info");
        Self { object, prefix: format!("ika_mirror_pair {}{}/", site(peer), peer.namespace()) }
    }

    pub fn of_volumes(root: &Record, peer: &Cluster, peer_file_system: &str) -> Self {
        let prefix = format!("ika_mirror_pair {} {peer_file_system}/", peer.map().cluster);
        Self { object: root.metadata_pool().object("mirror-pairs"), prefix }
    }

    /// The mirror id of each copy, by the copy's id.
    pub async fn list(&self) -> Result<BTreeMap<String, String>> {
        let (mut all, mut after) = (BTreeMap::new(), Vec::new());
        loop {
            let page = match self.object.omap_page(after, self.prefix.clone(), PAGE_KEYS).await {
                Err(error) if error.kind == ErrorKind::NotFound && error.code().is_none() => return Ok(all),
                page => page?,
            };
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            all.extend(page.entries.iter().map(|(key, value)| (text(&key[self.prefix.len()..]), text(value))));
            let Some((last, _)) = page.entries.last().filter(|_| page.more) else { return Ok(all) };
            after = last.clone();
        }
    }

    fn key(&self, copy_id: &str) -> Vec<u8> {
        format!("{}{copy_id}", self.prefix).into_bytes()
    }

    /// The mirror id of one copy.
    pub async fn get(&self, copy_id: &str) -> Result<Option<String>> {
        match self.object.omap_values([self.key(copy_id)]).await {
            Err(error) if error.kind == ErrorKind::NotFound && error.code().is_none() => Ok(None),
            found => Ok(found?.into_values().next().map(|id| String::from_utf8_lossy(&id).into_owned())),
        }
    }

    /// Records a copy, or forgets it if `mirror_id` is `None`.
    pub async fn set(&self, copy_id: &str, mirror_id: Option<&str>) -> Result<()> {
        if self.get(copy_id).await?.as_deref() == mirror_id {
            return Ok(());
        }
        let (key, update) = (self.key(copy_id), self.object.update().full_try());
        let update = match mirror_id {
            Some(id) => update.omap_set([(key, id.to_owned().into())].into()),
            None => update.omap_remove([key]),
        };
        update.run().await.map(drop).map_err(|failure| failure.error)
    }
}
