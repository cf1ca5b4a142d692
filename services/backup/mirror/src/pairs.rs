//! A pool's record of the peer's images that are copies of its own (decision 0710).
//!
//! The record outlasts the local image, and returns to an earlier state with the pool. So it tells a removed image from
//! one that the pool has lost. It is in the omap of the pool's object `rbd_info`:
//!
//! ```text
//! ika_mirror_pair CLUSTER POOL_ID NAMESPACE/IMAGE_ID    the mirror id; the key names the peer's image
//! ```

use std::collections::BTreeMap;

use block::Images;
use client::{ErrorKind, Object, Result};

use crate::pool::site;

const PAGE_KEYS: u32 = 1000;

/// The records that one namespace has of its peer.
pub(crate) struct Pairs {
    object: Object,
    prefix: String,
}

impl Pairs {
    pub fn new(local: &Images, peer: &Images) -> Self {
        let object = local.pool().namespace("").using_reserve().object("rbd_info");
        Self { object, prefix: format!("ika_mirror_pair {}{}/", site(peer), peer.namespace()) }
    }

    /// The mirror id of each of the peer's images, by its id.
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

    /// Records a copy, or forgets it if `mirror_id` is `None`.
    pub async fn set(&self, image_id: &str, mirror_id: Option<&str>) -> Result<()> {
        let key = format!("{}{image_id}", self.prefix).into_bytes();
        let stored = match self.object.omap_values([key.clone()]).await {
            Err(error) if error.kind == ErrorKind::NotFound && error.code().is_none() => None,
            found => found?.into_values().next(),
        };
        if stored.as_deref() == mirror_id.map(str::as_bytes) {
            return Ok(());
        }
        let update = self.object.update().full_try();
        let update = match mirror_id {
            Some(id) => update.omap_set([(key, id.to_owned().into())].into()),
            None => update.omap_remove([key]),
        };
        update.run().await.map(drop).map_err(|failure| failure.error)
    }
}
