//! The applications of a pool and their metadata.

use std::{collections::BTreeMap, ffi::c_int};

use super::ioctx::Io;
use crate::{
    errno::{Errno, Result},
    pointers::{Buffer, Out, Text, fill_sized, string_list, terminated},
};

type Metadata = BTreeMap<String, String>;

fn applications(io: Io) -> Result<BTreeMap<String, Metadata>> {
    let io = io.get()?;
    let map = io.connection.latest_map()?;
    Ok(map.map().pools.get(&io.pool().id()).ok_or(Errno::NOT_FOUND)?.applications.clone())
}

fn metadata(io: Io, application: Text) -> Result<Metadata> {
    applications(io)?.remove(application.text()?).ok_or(Errno::NOT_FOUND)
}

fn change(io: Io, verb: &str, application: &str, arguments: &[(&str, &str)]) -> Result<c_int> {
    let (io, prefix) = (io.get()?, format!("osd pool application {verb}"));
    io.connection.change(&prefix, &[&[("pool", io.pool_name()?.as_str()), ("app", application)], arguments].concat())
}

impl Io {
    pub fn enable_application(self, name: &str, force: bool) -> Result<c_int> {
        let enabled = applications(self)?;
        if enabled.contains_key(name) {
            return Ok(0);
        }
        if !force && !enabled.is_empty() {
            return Err(Errno(libc::EPERM));
        }
        change(self, "enable", name, &[("yes_i_really_mean_it", &force.to_string())])
    }
}

/// The caller gets an empty string after the last one, but the returned length does not include it.
fn fill_lists(lists: &[(Buffer, Out<usize>, Vec<u8>)]) -> Result<c_int> {
    let capacities: Vec<_> = lists.iter().map(|(_, length, _)| length.get().unwrap_or(0)).collect();
    fill_sized(lists)?;
    for ((buffer, _, bytes), capacity) in lists.iter().zip(capacities) {
        if capacity > bytes.len() {
            buffer.fill_text(capacity, bytes)?;
        }
    }
    Ok(0)
}

export!(
    /// Tags the pool for an application. Without `force`, returns -EPERM if the pool has another application.
    fn rados_application_enable(io: Io, application: Text, force: c_int) -> c_int {
        io.enable_application(application.text()?, force != 0)
    }

    /// Lists the pool's applications as NUL-terminated names. `length` is the buffer's size on entry and the list's
    /// size on return. Returns -ERANGE if the buffer is too small.
    fn rados_application_list(io: Io, names: Buffer, length: Out<usize>) -> c_int {
        fill_lists(&[(names, length, string_list(applications(io)?.keys()))])
    }

    /// Copies one metadata value. `length` is the buffer's size on entry and the value's size on return.
    fn rados_application_metadata_get(
        io: Io,
        application: Text,
        key: Text,
        value: Buffer,
        length: Out<usize>,
    ) -> c_int {
        let found = metadata(io, application)?.remove(key.text()?).ok_or(Errno::NOT_FOUND)?;
        fill_sized(&[(value, length, terminated(found.as_bytes()))]).map(|()| 0)
    }

    /// Sets one metadata value.
    fn rados_application_metadata_set(io: Io, application: Text, key: Text, value: Text) -> c_int {
        change(io, "set", application.text()?, &[("key", key.text()?), ("value", value.text()?)])
    }

    /// Removes one metadata value.
    fn rados_application_metadata_remove(io: Io, application: Text, key: Text) -> c_int {
        change(io, "rm", application.text()?, &[("key", key.text()?)])
    }

    /// Lists an application's metadata keys and values, each in the format of `rados_application_list`.
    fn rados_application_metadata_list(
        io: Io,
        application: Text,
        keys: Buffer,
        keys_length: Out<usize>,
        values: Buffer,
        values_length: Out<usize>,
    ) -> c_int {
        let all = metadata(io, application)?;
        fill_lists(&[(keys, keys_length, string_list(all.keys())), (values, values_length, string_list(all.values()))])
    }
);
