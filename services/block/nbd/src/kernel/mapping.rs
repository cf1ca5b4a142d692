//! The devices that are mapped on this host, and their removal.

use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, ErrorKind},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use block::{Image, ImageSpec};
use client::{Error, ErrorCode, Result};
use nix::libc;
use serde::{Deserialize, Serialize};

use super::netlink::Driver;

/// Holds the lock files of the serving processes.
pub const RUN_DIRECTORY: &str = "/run/ika";
/// Begins the kernel's backend identifier of our devices. The rest is a [`Description`] in JSON.
const BACKEND_PREFIX: &str = "ika-image-1 ";

/// What a device shows. A later release must be able to take over a device with this description.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Description {
    /// Identifies the content, whatever its name: the cluster, the image id and the snapshot id.
    pub key: String,
    pub read_only: bool,
    pool: String,
    namespace: String,
    image: String,
    snapshot: Option<String>,
}

impl Description {
    pub async fn of(image: &Image) -> Result<Self> {
        let ImageSpec { pool, namespace, image: name, snapshot } = image.spec().clone();
        let mut key = format!("{}.{}", image.header_object().pool().cluster().map().cluster, image.id());
        if let Some(name) = &snapshot {
            let found = image.snapshots().await?.into_iter().find(|found| found.name == *name);
            key += &format!(".{}", found.ok_or_else(|| Error::not_found(format!("snapshot `{name}` is gone")))?.id);
        }
        Ok(Self { key, read_only: image.is_read_only(), pool, namespace, image: name, snapshot })
    }

    pub fn to_backend(&self) -> String {
        format!("{BACKEND_PREFIX}{}", serde_json::to_string(self).expect("strings can be encoded"))
    }

    fn from_backend(backend: &str) -> Option<Self> {
        let description: Self = serde_json::from_str(backend.strip_prefix(BACKEND_PREFIX)?).ok()?;
        (!description.key.contains('/')).then_some(description)
    }

    /// The serving process locks this file and writes its process id into it.
    pub fn lock_path(&self) -> PathBuf {
        Path::new(RUN_DIRECTORY).join(format!("image.{}.lock", self.key))
    }
}

/// A device that shows an image.
#[derive(Debug, Clone)]
pub struct Mapping {
    pub(super) index: u32,
    pub(super) description: Description,
}

impl Mapping {
    /// Lists the mapped images by device number.
    ///
    /// # Errors
    /// When sysfs cannot be read.
    pub fn list() -> Result<Vec<Self>> {
        let mut mappings = Vec::new();
        for entry in fs::read_dir("/sys/block").map_err(failed("list /sys/block"))? {
            let entry = entry.map_err(failed("list /sys/block"))?;
            let name = entry.file_name();
            let Some(index) = name.to_str().and_then(|name| name.strip_prefix("nbd")?.parse().ok()) else { continue };
            match fs::read(entry.path().join("backend")) {
                Ok(backend) => {
                    let description = Description::from_backend(&String::from_utf8_lossy(&backend));
                    mappings.extend(description.map(|description| Self { index, description }));
                }
                // The device is free, or is being freed.
                Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENODEV)) => {}
                Err(error) => return Err(failed("read the backend of an NBD device")(error)),
            }
        }
        mappings.sort_by_key(|mapping| mapping.index);
        Ok(mappings)
    }

    /// The N of `/dev/nbdN`.
    pub fn index(&self) -> u32 {
        self.index
    }

    /// The device file.
    pub fn device(&self) -> String {
        format!("/dev/nbd{}", self.index)
    }

    /// The name that the image had when it was mapped.
    pub fn spec(&self) -> ImageSpec {
        let Description { pool, namespace, image, snapshot, .. } = self.description.clone();
        ImageSpec { pool, namespace, image, snapshot }
    }

    /// Whether the device refuses writes.
    pub fn is_read_only(&self) -> bool {
        self.description.read_only
    }

    /// The id of the serving process, or `None` while the device waits for one.
    ///
    /// # Errors
    /// When the lock file cannot be read.
    pub fn server(&self) -> Result<Option<u32>> {
        let read = || {
            let file = File::open(self.description.lock_path())?;
            match file.try_lock_shared() {
                Ok(()) => Ok(None),
                Err(TryLockError::WouldBlock) => Ok(io::read_to_string(file)?.trim().parse().ok()),
                Err(TryLockError::Error(error)) => Err(error),
            }
        };
        match read() {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            found => found.map_err(failed("read the device's lock file")),
        }
    }

    /// Writes back the device's cached data, removes the device, and waits until its server has closed the image.
    ///
    /// # Errors
    /// Without `force`: [`ErrorCode::Busy`] if the device is mounted or has no server, or the failure of the write-back.
    pub fn unmap(&self, force: bool) -> Result<()> {
        let (device, driver) = (self.device(), Driver::find().map_err(failed("unmap"))?);
        let claim = if force { None } else { Some(self.claim()?) };
        driver.disconnect(self.index).map_err(failed(&format!("unmap {device}")))?;
        drop(claim);
        if force {
            return Ok(());
        }
        File::open(self.description.lock_path())
            .and_then(|file| file.lock_shared())
            .map_err(failed("wait for the server"))
    }

    /// Opens the device so that it cannot be mounted, and writes back its cached data.
    fn claim(&self) -> Result<File> {
        let device = self.device();
        let busy = |problem: String| Error::coded(ErrorCode::Busy, format!("{device} {problem}, or add --force"));
        if self.server()?.is_none() {
            return Err(busy(format!("has no server and may hold unwritten data; map `{}` again first", self.spec())));
        }
        let claim = match OpenOptions::new().read(true).custom_flags(libc::O_EXCL).open(&device) {
            Err(error) if error.kind() == ErrorKind::ResourceBusy => return Err(busy("is in use; unmount it".into())),
            claim => claim.map_err(failed(&format!("open {device}")))?,
        };
        claim.sync_all().map_err(failed(&format!("write back the cached data of {device}")))?;
        Ok(claim)
    }
}

/// Describes the failure of a system call.
pub(super) fn failed(action: &str) -> impl FnOnce(io::Error) -> Error {
    move |error| match error.kind() {
        ErrorKind::PermissionDenied => Error::denied(format!("cannot {action}: {error}; run the command as root")),
        _ => Error::internal(format!("cannot {action}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backend_identifier_is_stable() {
        let backend =
            r#"ika-image-1 {"key":"c.1f.4","read_only":true,"pool":"p","namespace":"","image":"é \"","snapshot":"s"}"#;
        let description = Description::from_backend(&format!("{backend}\n")).unwrap();
        assert_eq!(description.to_backend(), backend);
        assert_eq!(Mapping { index: 0, description }.spec().to_string(), "p/é \"@s");
        for foreign in ["", "another program", &backend[..40], &backend.replace("c.1f", "../c")] {
            assert_eq!(Description::from_backend(foreign), None);
        }
    }
}
