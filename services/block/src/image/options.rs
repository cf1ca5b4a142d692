//! Configuration options that are stored in an image, as metadata with the prefix `conf_`.

use client::{Result, ceph::check_ignorable_image_option};

use crate::{Image, ImageOption, throttle::QOS_PREFIX};

const PREFIX: &str = "conf_";

impl Image {
    /// Lists the I/O limits and the stored options, by name.
    pub async fn options(&self) -> Result<Vec<ImageOption>> {
        let stored = self.metadata_list().await?;
        let mut all = stored.clone();
        for (key, value) in self.session.default_limits.entries() {
            all.entry(key).or_insert_with(|| value.to_string());
        }
        let describe = |(key, value): (String, String)| {
            Some(ImageOption {
                name: key.strip_prefix(PREFIX)?.to_owned(),
                value,
                is_stored: stored.contains_key(&key),
            })
        };
        Ok(all.into_iter().filter_map(describe).collect())
    }

    /// Stores an I/O limit, or an option that only tunes Ceph's librbd. Other options fail as unsupported.
    pub async fn option_set(&self, name: &str, value: &str) -> Result<()> {
        let key = format!("{PREFIX}{name}");
        if !key.starts_with(QOS_PREFIX) {
            check_ignorable_image_option(name, value)?;
        }
        self.metadata_set(&key, value).await
    }

    /// Removes a stored option.
    pub async fn option_remove(&self, name: &str) -> Result<()> {
        self.metadata_remove(&format!("{PREFIX}{name}")).await
    }
}
