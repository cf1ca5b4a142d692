//! The metadata of an open image.

use std::ffi::c_int;

use super::{lists::fill_string, open::Rbd};
use crate::{
    errno::Errno,
    pointers::{Buffer, Out, Text, fill_sized, string_list},
};

export!(
    /// Copies a value in the form of `rbd_get_name`.
    fn rbd_metadata_get(image: Rbd, key: Text, value: Buffer, size: Out<usize>) -> c_int {
        let key = key.text()?;
        fill_string(value, size, &image.run(async |image| image.live.metadata_get(key).await)?.ok_or(Errno::NOT_FOUND)?)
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
        let limit = usize::try_from(limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let page = all.iter().filter(|(key, _)| key.as_bytes() > start.bytes_or_empty()).take(limit);
        fill_sized(&[
            (keys, keys_size, string_list(page.clone().map(|(key, _)| key))),
            (values, values_size, string_list(page.map(|(_, value)| value))),
        ])?;
        Ok(0)
    }
);
