//! Configuration options that are stored in an image or a pool, as metadata with the prefix `conf_`.

use std::collections::BTreeMap;

use client::{Error, ErrorCode, Pool, Result, ceph::check_ignorable_image_option};

use crate::{
    Image, ImageOption, OptionSource, cache_options, pool_settings,
    throttle::{Limits, QOS_PREFIX},
};

pub(crate) const PREFIX: &str = "conf_";

/// Accepts an I/O limit, or an option that only tunes Ceph's librbd.
pub(crate) fn check(name: &str, value: &str) -> Result<()> {
    let key = format!("{PREFIX}{name}");
    if key.starts_with(QOS_PREFIX) {
        Limits::default().set(&key, value)
    } else if name == cache_options::ALLOW {
        Err(Error::coded(ErrorCode::Unsupported, format!("`{name}` is an option of pools, not of images")))
    } else {
        check_ignorable_image_option(name, value)
    }
}

/// Refuses a metadata entry that sets an option of librbd that images do not apply.
pub(crate) fn check_metadata(key: &str, value: &str) -> Result<()> {
    key.strip_prefix(PREFIX).filter(|name| name.starts_with("rbd_")).map_or(Ok(()), |name| check(name, value))
}

/// The options in effect, by name.
pub(crate) fn merge(configured: &Limits, pool: &Pool, image_metadata: BTreeMap<String, String>) -> Vec<ImageOption> {
    let mut all = BTreeMap::new();
    all.extend(configured.entries().map(|(key, value)| (key, (value.to_string(), OptionSource::Config))));
    all.extend(pool_settings::options(pool).into_iter().map(|(key, value)| (key, (value, OptionSource::Pool))));
    all.extend(image_metadata.into_iter().map(|(key, value)| (key, (value, OptionSource::Image))));
    let describe = |(key, (value, source)): (String, _)| {
        Some(ImageOption {
            name: key.strip_prefix(PREFIX)?.to_owned(),
            value,
            is_stored: source == OptionSource::Image,
            source,
        })
    };
    all.into_iter().filter_map(describe).collect()
}

impl Image {
    /// Lists the I/O limits and the options that the image or its pool stores, by name.
    pub async fn options(&self) -> Result<Vec<ImageOption>> {
        Ok(merge(&self.session.defaults.limits, &self.session.location.pool, self.metadata_list().await?))
    }

    /// Stores an I/O limit, a cache option, or one that only tunes Ceph's librbd. Others fail as unsupported.
    pub async fn option_set(&self, name: &str, value: &str) -> Result<()> {
        check(name, value)?;
        self.metadata_set(&format!("{PREFIX}{name}"), value).await
    }

    /// Removes a stored option.
    pub async fn option_remove(&self, name: &str) -> Result<()> {
        self.metadata_remove(&format!("{PREFIX}{name}")).await
    }
}
