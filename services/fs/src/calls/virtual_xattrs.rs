//! CephFS's read-only attributes of directories. The MDS keeps no totals per directory, so each read walks the tree.

use std::collections::HashSet;

use mds_state::{
    Credentials, Errno, FileKind, ROOT, Timestamp,
    protocol::{Operation, Outcome},
};

use crate::{FileSystem, InodeId, Result};

struct Totals {
    files: u64,
    directories: u64,
    bytes: u64,
    /// The latest change time in the tree.
    changed: Timestamp,
}

/// `None` if another client has removed the inode during the walk.
fn unless_removed<T>(outcome: Result<T>) -> Result<Option<T>> {
    match outcome {
        Err(Errno::ESTALE | Errno::ENOENT) => Ok(None),
        outcome => outcome.map(Some),
    }
}

impl FileSystem {
    /// The value of an xattr in the namespace `ceph.`, which no inode stores.
    pub(super) async fn virtual_xattr(&self, id: InodeId, name: &[u8], user: &Credentials) -> Result<String> {
        if self.peek(id).await?.kind != FileKind::Directory {
            return Err(Errno::ENODATA);
        }
        let select: fn(Totals) -> String = match name {
            b"ceph.dir.rbytes" => |totals| totals.bytes.to_string(),
            b"ceph.dir.rfiles" => |totals| totals.files.to_string(),
            b"ceph.dir.rsubdirs" => |totals| totals.directories.to_string(),
            b"ceph.dir.rentries" => |totals| (totals.files + totals.directories).to_string(),
            b"ceph.dir.rctime" => |totals| format!("{}.{:09}", totals.changed.seconds, totals.changed.nanoseconds),
            b"ceph.quota.max_bytes" if id.number() == ROOT && id.snapshot == InodeId::LIVE => {
                return self.quota(id).await.map(|bytes| bytes.to_string());
            }
            _ => return Err(Errno::ENODATA),
        };
        self.totals(id, user).await.map(select)
    }

    async fn quota(&self, id: InodeId) -> Result<u64> {
        match self.volume(id)?.ask(0, Operation::Status).await?.outcome {
            Outcome::Status(status) if status.quota_bytes > 0 => Ok(status.quota_bytes),
            Outcome::Status(_) => Err(Errno::ENODATA),
            _ => Err(Errno::EIO),
        }
    }

    /// As in Ceph, the directory counts itself, and a file with several links counts once.
    async fn totals(&self, top: InodeId, user: &Credentials) -> Result<Totals> {
        let mut totals = Totals { files: 0, directories: 1, bytes: 0, changed: self.getattr(top).await?.ctime };
        let (mut pending, mut linked) = (vec![(top, 0)], HashSet::new());
        while let Some((directory, position)) = pending.pop() {
            let page = unless_removed(self.read_dir(directory, position, user).await)?.unwrap_or_default();
            pending.extend(page.last().map(|last| (directory, last.next)));
            for entry in page.iter().filter(|entry| entry.name != b"." && entry.name != b"..") {
                let Some(attr) = unless_removed(self.getattr(entry.id).await)? else { continue };
                totals.changed = totals.changed.max(attr.ctime);
                if attr.kind == FileKind::Directory {
                    totals.directories += 1;
                    pending.push((entry.id, 0));
                } else if attr.nlink == 1 || linked.insert(attr.id) {
                    totals.files += 1;
                    totals.bytes = totals.bytes.saturating_add(attr.size);
                }
            }
        }
        Ok(totals)
    }
}
