//! The metadata of an open image.

use std::ffi::c_int;

use block::ImageOption;

use super::{
    lists::{self, Record, fill_string},
    open::Rbd,
};
use crate::{
    errno::{Errno, fit},
    pointers::{Buffer, Out, Text, fill_sized, string_list},
};

/// `RBD_CONFIG_SOURCE_IMAGE`. The client's configuration is source 0.
const SOURCE_IMAGE: c_int = 2;

/// `rbd_config_option_t`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct ConfigOption {
    name: Buffer,
    value: Buffer,
    source: c_int,
}

impl Record for ConfigOption {
    fn strings(self) -> impl IntoIterator<Item = Buffer> {
        [self.name, self.value]
    }
}

export!(
    /// Lists the I/O limits, and the options that are stored as metadata with the prefix `conf_`.
    fn rbd_config_image_list(image: Rbd, options: Out<ConfigOption>, count: Out<c_int>) -> c_int {
        let record = |option: &ImageOption| ConfigOption {
            name: Buffer::duplicate(&option.name),
            value: Buffer::duplicate(&option.value),
            source: if option.is_stored { SOURCE_IMAGE } else { 0 },
        };
        lists::fill(options, count, || image.run(async |image| image.live.options().await), record).map(|_| 0)
    }

    /// Frees the strings of the results of `rbd_config_image_list`.
    fn rbd_config_image_list_cleanup(options: Out<ConfigOption>, count: c_int) {
        lists::free(options, fit(count)?)
    }

    /// Copies a value in the form of `rbd_get_name`.
    fn rbd_metadata_get(image: Rbd, key: Text, value: Buffer, size: Out<usize>) -> c_int {
        let key = key.text()?;
        fill_string(value, size, &image.run(async |image| image.live.metadata_get(key).await)?.ok_or(Errno::NOT_FOUND)?)
    }

    /// Sets a key of up to 255 bytes to a value of up to 64 KiB.
    fn rbd_metadata_set(image: Rbd, key: Text, value: Text) -> c_int {
        let (key, value) = (key.text()?, value.text()?);
        image.change(async |image| match key.strip_prefix("conf_").filter(|name| name.starts_with("rbd_")) {
            Some(name) => image.live.option_set(name, value).await,
            None => image.live.metadata_set(key, value).await,
        })
    }

    /// Removes a key.
    fn rbd_metadata_remove(image: Rbd, key: Text) -> c_int {
        let key = key.text()?;
        image.change(async |image| image.live.metadata_remove(key).await)
    }

    /// Stores up to `limit` keys after `start`, and their values, in the form of `rbd_list`. A limit of 0 means all.
    fn rbd_metadata_list(
        image: Rbd,
        start: Text,
        limit: u64,
        keys: Buffer,
        keys_size: Out<usize>,
        values: Buffer,
        values_size: Out<usize>,
    ) -> c_int {
        let all = image.run(async |image| image.live.metadata_list().await)?;
        let limit = usize::try_from(limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let page = all.iter().filter(|(key, _)| key.as_bytes() > start.bytes_or_empty()).take(limit);
        fill_sized(&[
            (keys, keys_size, string_list(page.clone().map(|(key, _)| key))),
            (values, values_size, string_list(page.map(|(_, value)| value))),
        ])?;
        Ok(0)
    }
);
