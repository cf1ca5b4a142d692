//! CephFS's read-only attributes of directories. The MDS keeps no totals per directory, so each read walks the tree.

use std::collections::HashSet;

use client::mds::FsMap;
use filesystem::{Credentials, FileKind, InodeId};

use super::{layout::is_volume_root, session::Session};
use crate::errno::{Errno, Result};

#[derive(Default)]
struct Totals {
    files: u64,
    directories: u64,
    bytes: u64,
}

/// `None` if another client has removed the inode during the walk.
fn unless_removed<T>(outcome: Result<T>) -> Result<Option<T>> {
    match outcome {
        Err(Errno(libc::ESTALE | libc::ENOENT)) => Ok(None),
        outcome => outcome.map(Some),
    }
}

impl Session {
    /// `None` if the inode has no virtual attribute of that name.
    pub(super) fn virtual_xattr(&self, id: InodeId, name: &[u8], user: &Credentials) -> Result<Option<u64>> {
        if !name.starts_with(b"ceph.") || self.run(self.fs.getattr(id))?.kind != FileKind::Directory {
            return Ok(None);
        }
        Ok(match name {
            b"ceph.dir.rbytes" => Some(self.totals(id, user)?.bytes),
            b"ceph.dir.rfiles" => Some(self.totals(id, user)?.files),
            b"ceph.dir.rsubdirs" => Some(self.totals(id, user)?.directories),
            b"ceph.dir.rentries" => Some(self.totals(id, user).map(|totals| totals.files + totals.directories)?),
            b"ceph.quota.max_bytes" if is_volume_root(id) => {
                let fs_map = FsMap::of(&*self.connection.latest_map()?)?;
                fs_map.volumes.get(&self.volume_of(id)).map(|volume| volume.quota_bytes).filter(|quota| *quota > 0)
            }
            _ => None,
        })
    }

    /// As in Ceph, the directory counts itself, and a file with several links counts once.
    fn totals(&self, top: InodeId, user: &Credentials) -> Result<Totals> {
        let (mut totals, mut linked) = (Totals { directories: 1, ..Totals::default() }, HashSet::new());
        let mut pending = vec![(top, 0)];
        while let Some((directory, position)) = pending.pop() {
            let page = unless_removed(self.run(self.fs.read_dir(directory, position, user)))?.unwrap_or_default();
            pending.extend(page.last().map(|last| (directory, last.next)));
            for entry in page.iter().filter(|entry| entry.name != b"." && entry.name != b"..") {
                if entry.kind == FileKind::Directory {
                    totals.directories += 1;
                    pending.push((entry.id, 0));
                } else if let Some(file) = unless_removed(self.run(self.fs.getattr(entry.id)))?
                    && (file.nlink == 1 || linked.insert(file.id))
                {
                    totals.files += 1;
                    totals.bytes = totals.bytes.saturating_add(file.size);
                }
            }
        }
        Ok(totals)
    }
}
