//! Gives a pod's `fsGroup` access to a file volume, as the kubelet does with `fsGroupChangePolicy: OnRootMismatch`.
//!
//! The root changes last, so an interrupted pass is repeated. Other pods may change the tree meanwhile, so every file
//! is reached through a descriptor and no link is followed.

use std::{
    fs::{self, File, Metadata, Permissions},
    io::{self, ErrorKind},
    os::{
        fd::AsRawFd,
        unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown},
    },
    path::{Path, PathBuf},
};

use bytes::Bytes;
use nix::libc;

use crate::{
    fault::{Fault, Result},
    rpc::decode,
};

/// The path to `volume_mount_group` in a NodePublishVolumeRequest. The public messages cannot gain fields.
#[derive(prost::Message)]
struct Request {
    #[prost(message, required, tag = "5")]
    capability: Capability,
}

#[derive(prost::Message)]
struct Capability {
    #[prost(message, required, tag = "2")]
    mount: Mount,
}

#[derive(prost::Message)]
struct Mount {
    #[prost(string, tag = "3")]
    group: String,
}

/// The group that a NodePublishVolumeRequest names.
pub(crate) fn requested(request: Bytes) -> Result<Option<u32>> {
    let text = decode::<Request>(request)?.capability.mount.group;
    match text.parse() {
        _ if text.is_empty() => Ok(None),
        Ok(group) if group != u32::MAX => Ok(Some(group)),
        _ => Err(Fault::invalid(format!("invalid volume_mount_group `{text:.64}`: expected a numeric group id"))),
    }
}

struct Inode {
    file: File,
    metadata: Metadata,
}

impl Inode {
    fn open(path: &Path) -> io::Result<Self> {
        let file = File::options().read(true).custom_flags(libc::O_PATH | libc::O_NOFOLLOW).open(path)?;
        Ok(Self { metadata: file.metadata()?, file })
    }

    fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.file.as_raw_fd()).into()
    }

    fn wanted_mode(&self) -> u32 {
        self.metadata.mode() | if self.metadata.is_dir() { 0o2770 } else { 0o660 }
    }

    fn belongs_to(&self, group: u32) -> bool {
        (self.metadata.gid(), self.metadata.mode()) == (group, self.wanted_mode())
    }

    fn give_to(&self, group: u32) -> io::Result<()> {
        if self.metadata.is_symlink() || self.belongs_to(group) {
            return Ok(());
        }
        chown(self.path(), None, Some(group))?;
        fs::set_permissions(self.path(), Permissions::from_mode(self.wanted_mode()))
    }
}

pub(crate) fn apply(root: &Path, group: u32) -> io::Result<()> {
    let root = Inode::open(root)?;
    if root.belongs_to(group) {
        return Ok(());
    }
    let mut directories = vec![(fs::read_dir(root.path())?, root)];
    while let Some((entries, directory)) = directories.last_mut() {
        let outcome = match entries.next() {
            Some(entry) => entry.and_then(|entry| Inode::open(&entry.path())).and_then(|inode| {
                if !inode.metadata.is_dir() {
                    return inode.give_to(group);
                }
                directories.push((fs::read_dir(inode.path())?, inode));
                Ok(())
            }),
            None => {
                let given = directory.give_to(group);
                directories.pop();
                given
            }
        };
        match outcome {
            // Another pod has removed the file.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::StaleNetworkFileHandle) => {}
            outcome => outcome?,
        }
    }
    Ok(())
}
