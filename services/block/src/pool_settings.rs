//! The metadata of a pool, which includes the options for its images (decision 0381).
//!
//! Options are in the cluster map, as metadata of the pool's application `rbd`. The other keys are in the omap of the
//! object `rbd_info`.

use std::collections::BTreeMap;

use client::{
    Error, ErrorCode, Object, OpBuilder, Pool, Result,
    classes::rbd::{METADATA_PREFIX, NAME_BYTES_MAX},
};

use crate::{
    Defaults, ImageOption, Images, cache_options,
    features::require_fourth_release,
    location::{list_omap, reserved},
    options::{self, PREFIX},
    outcomes::repeat,
};

const APPLICATION: &str = "rbd";
/// Keys other than options. Clients that add keys at the same time can each exceed this by one.
const KEYS_MAX: usize = 1000;
const VALUE_BYTES_MAX: usize = 64 << 10;

fn application(pool: &Pool) -> Option<BTreeMap<String, String>> {
    pool.cluster().map().pools.get(&pool.id())?.applications.get(APPLICATION).cloned()
}

/// The metadata entries that set options, as of the client's map.
pub(crate) fn options(pool: &Pool) -> Vec<(String, String)> {
    application(pool).into_iter().flatten().filter(|(key, _)| key.starts_with(PREFIX)).collect()
}

impl Images {
    /// Lists the I/O limits and the options that the pool stores, by name.
    pub async fn pool_options(&self) -> Result<Vec<ImageOption>> {
        self.pool.cluster().refresh_map().await?;
        Ok(options::merge(&self.defaults.limits, &self.pool, BTreeMap::new()))
    }

    /// Sets an option for the images in all namespaces of the pool. This needs the permission to change pools.
    ///
    /// A pool takes the options of an image, `rbd_allow_cache`, `rbd_default_data_pool`, `rbd_default_order` and
    /// `rbd_default_features`. Open images apply a changed limit within their watch timeout.
    pub async fn pool_option_set(&self, name: &str, value: &str) -> Result<()> {
        let (cluster, mut defaults) = (self.pool.cluster(), Defaults::default());
        if name == cache_options::ALLOW {
            cache_options::parse_switch(name, value)?;
        } else if !defaults.set(name, value)? {
            options::check(name, value)?;
        }
        if let Some(data_pool) = &defaults.data_pool {
            cluster.pool(data_pool).await?;
        }
        require_fourth_release(cluster, "a pool's image option").await?;
        cluster.refresh_map().await?;
        if application(&self.pool).is_none() {
            let pool = self.pool.name();
            return Err(Error::invalid(format!(
                "pool `{pool}` is not tagged for images; run `ika image pool init {pool}` first"
            )));
        }
        self.change_option("set", name, Some(value)).await
    }

    /// Removes an option of the pool. Fails with `NotFound` if it is not set.
    pub async fn pool_option_remove(&self, name: &str) -> Result<()> {
        self.pool.cluster().refresh_map().await?;
        if options(&self.pool).iter().all(|(key, _)| key.strip_prefix(PREFIX) != Some(name)) {
            return Err(Error::not_found(format!("`{name}` is not set in pool `{}`", self.pool.name())));
        }
        self.change_option("rm", name, None).await
    }

    /// Reads all metadata of the pool. Options have the prefix `conf_`.
    pub async fn pool_metadata(&self) -> Result<BTreeMap<String, String>> {
        self.pool.cluster().refresh_map().await?;
        let entries = list_omap(&self.info(), METADATA_PREFIX).await?.into_iter();
        Ok(entries
            .map(|(key, value)| (key, String::from_utf8_lossy(&value).into_owned()))
            .chain(options(&self.pool))
            .collect())
    }

    /// Sets a key of up to 255 bytes to a value of up to 64 KiB. A pool has at most 1,000 keys.
    pub async fn pool_metadata_set(&self, key: &str, value: &str) -> Result<()> {
        if let Some(name) = key.strip_prefix(PREFIX) {
            return self.pool_option_set(name, value).await;
        }
        if key.is_empty() || key.len() > NAME_BYTES_MAX {
            return Err(Error::invalid(format!(
                "invalid metadata key of {} bytes: expected 1 to {NAME_BYTES_MAX}",
                key.len()
            )));
        }
        require_fourth_release(self.pool.cluster(), "a pool's image metadata").await?;
        let stored = list_omap(&self.info(), METADATA_PREFIX).await?;
        if value.len() > VALUE_BYTES_MAX || (stored.len() >= KEYS_MAX && !stored.contains_key(key)) {
            let message =
                format!("a pool has at most {KEYS_MAX} metadata keys, with values of {VALUE_BYTES_MAX} bytes");
            return Err(Error::coded(ErrorCode::TooLarge, message));
        }
        let entry = (format!("{METADATA_PREFIX}{key}").into_bytes(), value.to_owned().into());
        repeat(&self.info(), OpBuilder::new().omap_set([entry].into()).full_try()).await?;
        Ok(())
    }

    /// Removes a key of the pool. Fails with `NotFound` if it does not exist.
    pub async fn pool_metadata_remove(&self, key: &str) -> Result<()> {
        if let Some(name) = key.strip_prefix(PREFIX) {
            return self.pool_option_remove(name).await;
        }
        let stored_key = format!("{METADATA_PREFIX}{key}");
        if !list_omap(&self.info(), &stored_key).await?.contains_key("") {
            return Err(Error::not_found(format!("metadata key `{key}` does not exist")));
        }
        repeat(&self.info(), reserved().omap_remove([stored_key])).await?;
        Ok(())
    }

    async fn change_option(&self, verb: &str, name: &str, value: Option<&str>) -> Result<()> {
        let key = format!("{PREFIX}{name}");
        let arguments = [("pool", self.pool.name()), ("app", APPLICATION), ("key", &key)].into_iter();
        let arguments = Vec::from_iter(arguments.chain(value.map(|value| ("value", value))));
        self.pool.cluster().run_command(&format!("osd pool application {verb}"), &arguments).await?;
        self.pool.cluster().refresh_map().await.map(drop)
    }

    fn info(&self) -> Object {
        self.pool.namespace("").object("rbd_info")
    }
}
