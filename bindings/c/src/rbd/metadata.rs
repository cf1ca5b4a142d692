//! The metadata and the options of an open image and of a pool.

use std::{collections::BTreeMap, ffi::c_int};

use block::{ImageOption, OptionSource};

use super::{
    lists::{self, Record, fill_string, keeping_size},
    open::Rbd,
    pools::in_pool,
};
use crate::{
    errno::{Errno, Result, fit},
    pointers::{Buffer, Out, Text, fill_sized, string_list},
    rados::ioctx::Io,
};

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

impl ConfigOption {
    fn of(option: &ImageOption) -> Self {
        let source = match option.source {
            OptionSource::Image => 2,
            OptionSource::Pool => 1,
            _ => 0,
        };
        Self { name: Buffer::duplicate(&option.name), value: Buffer::duplicate(&option.value), source }
    }
}

fn fill_value(buffer: Buffer, size: Out<usize>, value: Option<String>) -> Result<c_int> {
    keeping_size(size, || fill_string(buffer, size, &value.ok_or(Errno::NOT_FOUND)?))
}

fn fill_page(
    all: &BTreeMap<String, String>,
    start: Text,
    limit: u64,
    [keys, values]: [(Buffer, Out<usize>); 2],
) -> Result<c_int> {
    let limit = usize::try_from(limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
    let page = all.iter().filter(|(key, _)| key.as_bytes() > start.bytes_or_empty()).take(limit);
    fill_sized(&[
        (keys.0, keys.1, string_list(page.clone().map(|(key, _)| key))),
        (values.0, values.1, string_list(page.map(|(_, value)| value))),
    ])?;
    Ok(0)
}

fn pool_metadata(io: Io) -> Result<BTreeMap<String, String>> {
    in_pool(io, async |images| images.pool_metadata().await)
}

export!(
    /// Lists the I/O limits, and the options that the image or its pool stores as metadata with the prefix `conf_`.
    fn rbd_config_image_list(image: Rbd, options: Out<ConfigOption>, count: Out<c_int>) -> c_int {
        lists::fill(options, count, || image.run(async |image| image.live.options().await), ConfigOption::of).map(|_| 0)
    }

    /// Frees the strings of the results of `rbd_config_image_list`.
    fn rbd_config_image_list_cleanup(options: Out<ConfigOption>, count: c_int) {
        lists::free(options, fit(count)?)
    }

    /// Copies a value. If `size` is too small, sets it to what is needed and returns -ERANGE.
    fn rbd_metadata_get(image: Rbd, key: Text, value: Buffer, size: Out<usize>) -> c_int {
        let key = key.text()?;
        fill_value(value, size, image.run(async |image| image.live.metadata_get(key).await)?)
    }

    /// Sets a key of up to 255 bytes to a value of up to 64 KiB.
    fn rbd_metadata_set(image: Rbd, key: Text, value: Text) -> c_int {
        let (key, value) = (key.text()?, value.text()?);
        image.change(async |image| image.live.metadata_set(key, value).await)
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
        fill_page(&all, start, limit, [(keys, keys_size), (values, values_size)])
    }

    /// Lists the I/O limits and the options that the pool stores.
    fn rbd_config_pool_list(io: Io, options: Out<ConfigOption>, count: Out<c_int>) -> c_int {
        lists::fill(options, count, || in_pool(io, async |images| images.pool_options().await), ConfigOption::of)
            .map(|_| 0)
    }

    /// Frees the strings of the results of `rbd_config_pool_list`.
    fn rbd_config_pool_list_cleanup(options: Out<ConfigOption>, count: c_int) {
        lists::free(options, fit(count)?)
    }

    /// Copies a value of the pool in the form of `rbd_metadata_get`.
    fn rbd_pool_metadata_get(io: Io, key: Text, value: Buffer, size: Out<usize>) -> c_int {
        fill_value(value, size, pool_metadata(io)?.remove(key.text()?))
    }

    /// Sets a key of the pool. The key `conf_NAME` sets an option, which needs the permission to change pools.
    fn rbd_pool_metadata_set(io: Io, key: Text, value: Text) -> c_int {
        let (key, value) = (key.text()?, value.text()?);
        in_pool(io, async |images| images.pool_metadata_set(key, value).await).map(|()| 0)
    }

    /// Removes a key of the pool.
    fn rbd_pool_metadata_remove(io: Io, key: Text) -> c_int {
        let key = key.text()?;
        in_pool(io, async |images| images.pool_metadata_remove(key).await).map(|()| 0)
    }

    /// Lists the keys and values of the pool in the form of `rbd_metadata_list`.
    fn rbd_pool_metadata_list(
        io: Io,
        start: Text,
        limit: u64,
        keys: Buffer,
        keys_size: Out<usize>,
        values: Buffer,
        values_size: Out<usize>,
    ) -> c_int {
        fill_page(&pool_metadata(io)?, start, limit, [(keys, keys_size), (values, values_size)])
    }
);
