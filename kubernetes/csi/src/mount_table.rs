//! Finds paths in the kernel's table of mounts, without waiting for a file system.

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
};

pub(crate) use platform::mount_table::MountEntry;

use crate::fault::{Fault, Result};

pub(crate) fn read() -> Result<Vec<MountEntry>> {
    platform::mount_table::read().map_err(Fault::io("read the mount table"))
}

/// The topmost mount on a path that [`resolve`] returned.
pub(crate) fn find(point: &Path) -> Result<Option<MountEntry>> {
    Ok(read()?.into_iter().rfind(|entry| entry.point == point))
}

/// The path as the table lists it. The last component is not accessed, because it may be a dead mount.
pub(crate) fn resolve(text: &str) -> Result<PathBuf> {
    let path = Path::new(text);
    let Some((parent, name)) = path.parent().zip(path.file_name()).filter(|_| path.is_absolute()) else {
        return Err(Fault::invalid(format!("invalid path `{text}`: expected an absolute path")));
    };
    match parent.canonicalize() {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(parent.join(name)),
        parent => Ok(parent.map_err(Fault::io(format!("resolve {text}")))?.join(name)),
    }
}
