//! Translates between the library's inodes and the kernel's node ids, which are also the inode numbers of `stat`.
//!
//! The root of a mount is node 1, and any other live inode keeps its number. An inode of a snapshot has the same number
//! as the live one, so its upper bits are replaced by an index into a table of the snapshots seen by this mount.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
    time::{SystemTime, UNIX_EPOCH},
};

use filesystem::{Attr, FileKind, InodeId, SetTime, Timestamp, system_time, timestamp};
use fuser::{FileAttr, FileType, INodeNo, TimeOrNow};

/// The bits of an inode number that count within a volume.
const NUMBER_BITS: u32 = 40;
const NUMBER_MASK: u64 = (1 << NUMBER_BITS) - 1;
const SNAPSHOT_BIT: u64 = 1 << 63;
/// The I/O size that `stat` recommends.
const BLOCK_BYTES: u32 = 1 << 20;

/// Pairs of the volume bits of an inode number and a snapshot.
#[derive(Debug, Default)]
struct Snapshots {
    list: Vec<(u64, u64)>,
    indexes: HashMap<(u64, u64), u64>,
}

#[derive(Debug)]
pub(crate) struct Nodes {
    root: InodeId,
    snapshots: Mutex<Snapshots>,
}

impl Nodes {
    pub fn new(root: InodeId) -> Self {
        Self { root, snapshots: Mutex::default() }
    }

    pub fn node(&self, id: InodeId) -> INodeNo {
        if id == self.root {
            return INodeNo::ROOT;
        }
        if id.snapshot == InodeId::LIVE {
            return INodeNo(id.ino);
        }
        let mut snapshots = self.snapshots.lock().unwrap_or_else(PoisonError::into_inner);
        let Snapshots { list, indexes } = &mut *snapshots;
        let index = *indexes.entry((id.ino & !NUMBER_MASK, id.snapshot)).or_insert_with_key(|key| {
            list.push(*key);
            list.len() as u64 - 1
        });
        INodeNo(SNAPSHOT_BIT | index << NUMBER_BITS | id.ino & NUMBER_MASK)
    }

    pub fn inode(&self, node: INodeNo) -> InodeId {
        if node == INodeNo::ROOT {
            return self.root;
        }
        if node.0 & SNAPSHOT_BIT == 0 {
            return InodeId::live(node.0);
        }
        let index = ((node.0 & !SNAPSHOT_BIT) >> NUMBER_BITS) as usize;
        let (volume, snapshot) = self.snapshots.lock().unwrap_or_else(PoisonError::into_inner).list[index];
        InodeId { ino: volume | node.0 & NUMBER_MASK, snapshot }
    }

    pub fn attributes(&self, attr: &Attr) -> FileAttr {
        FileAttr {
            ino: self.node(attr.id),
            size: attr.size,
            blocks: attr.blocks,
            atime: system_time(attr.atime),
            mtime: system_time(attr.mtime),
            ctime: system_time(attr.ctime),
            crtime: system_time(attr.btime),
            kind: file_type(attr.kind),
            perm: (attr.mode & 0o7777) as u16,
            nlink: attr.nlink,
            uid: attr.uid,
            gid: attr.gid,
            // The kernel has no larger device numbers.
            rdev: attr.rdev.try_into().unwrap_or(0),
            blksize: BLOCK_BYTES,
            flags: 0,
        }
    }
}

pub(crate) fn file_type(kind: FileKind) -> FileType {
    match kind {
        FileKind::File => FileType::RegularFile,
        FileKind::Directory => FileType::Directory,
        FileKind::Symlink => FileType::Symlink,
        FileKind::Fifo => FileType::NamedPipe,
        FileKind::Socket => FileType::Socket,
        FileKind::CharDevice => FileType::CharDevice,
        FileKind::BlockDevice => FileType::BlockDevice,
    }
}

pub(crate) fn set_time(time: TimeOrNow) -> SetTime {
    match time {
        TimeOrNow::Now => SetTime::Now,
        TimeOrNow::SpecificTime(time) => SetTime::At(kernel_time(time)),
    }
}

/// The time that the kernel sent. Before 1970, fuser 0.18 subtracts the nanoseconds instead of adding them.
fn kernel_time(time: SystemTime) -> Timestamp {
    match UNIX_EPOCH.duration_since(time) {
        Ok(before) => {
            Timestamp { seconds: 0i64.saturating_sub_unsigned(before.as_secs()), nanoseconds: before.subsec_nanos() }
        }
        Err(_) => timestamp(time),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_inode_has_a_node_of_its_own() {
        let root = InodeId::live(2 << NUMBER_BITS | 1);
        let nodes = Nodes::new(root);
        let numbers = [root.ino, root.ino + 1, 3 << NUMBER_BITS | 1];
        let snapshots = [InodeId::LIVE, 1, 2, InodeId::SNAPSHOT_DIRECTORY];
        let ids: Vec<InodeId> =
            numbers.iter().flat_map(|&ino| snapshots.map(|snapshot| InodeId { ino, snapshot })).collect();
        assert_eq!(nodes.node(root), INodeNo::ROOT);
        assert_eq!(ids.iter().map(|id| nodes.node(*id).0).collect::<BTreeSet<_>>().len(), ids.len());
        assert!(ids.iter().all(|id| nodes.inode(nodes.node(*id)) == *id));
    }
}
