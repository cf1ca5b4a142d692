//! Translates between the library's inodes and the kernel's node ids.
//!
//! The root of a mount is node 1, and any other live inode keeps its number. An inode of a snapshot has the same number
//! as the live one, so its upper bits are replaced by an index into a table of views. The kernel allows a directory
//! only one parent, so each `.snap` through which a snapshot is entered has its own view.

use std::{
    collections::{HashMap, hash_map::Entry},
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use filesystem::{Errno, FileKind, InodeId, Result};

use crate::records::{Records, Table};

pub(crate) const ROOT: u64 = 1;
/// The bits of an inode number that count within a volume.
const NUMBER_BITS: u32 = 40;
const NUMBER_MASK: u64 = (1 << NUMBER_BITS) - 1;
const SNAPSHOT_BIT: u64 = 1 << 63;
/// Views that the bits of a node id can tell apart.
const VIEWS_MAX: usize = 1 << 23;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct View {
    /// The upper bits of the inode numbers.
    volume: u64,
    snapshot: u64,
    /// The directory whose `.snap` leads into the view; zero in the view that has the files and the inode numbers.
    entrance: u64,
}

#[derive(Debug, Default)]
struct Views {
    list: Vec<View>,
    indexes: HashMap<View, u64>,
}

#[derive(Debug)]
pub(crate) struct Nodes {
    root: InodeId,
    records: Arc<Records>,
    views: Mutex<Views>,
}

impl Nodes {
    pub fn new(root: InodeId, records: Arc<Records>) -> io::Result<Self> {
        let recorded = records.read(Table::Views)?.into_iter();
        let list: Vec<_> =
            recorded.map(|[volume, snapshot, entrance, _]| View { volume, snapshot, entrance }).collect();
        Ok(Self { root, records, views: Mutex::new(Views { indexes: list.iter().copied().zip(0..).collect(), list }) })
    }

    fn views(&self) -> MutexGuard<'_, Views> {
        self.views.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn view_of(&self, node: u64) -> Option<View> {
        self.views().list.get((node.checked_sub(SNAPSHOT_BIT)? >> NUMBER_BITS) as usize).copied()
    }

    /// The node of a live inode.
    pub fn live(&self, id: InodeId) -> u64 {
        if id == self.root { ROOT } else { id.ino }
    }

    /// The inode number of `stat`, which does not depend on the path.
    pub fn number(&self, id: InodeId) -> Result<u64> {
        self.node(id, 0)
    }

    /// The node of an entry of the directory `parent`.
    pub fn child(&self, parent: u64, id: InodeId, kind: FileKind) -> Result<u64> {
        match self.view_of(parent).filter(|_| kind == FileKind::Directory) {
            Some(view) if view.snapshot == InodeId::SNAPSHOT_DIRECTORY => self.node(id, id.ino),
            view => self.node(id, view.map_or(0, |view| view.entrance)),
        }
    }

    /// The node of the parent of the directory `node`, given the parent that the library names.
    pub fn parent(&self, node: u64, parent: InodeId) -> Result<u64> {
        let entrance = self.view_of(node).map_or(0, |view| view.entrance);
        if self.inode(node)?.ino == entrance {
            return self.node(InodeId { ino: entrance, snapshot: InodeId::SNAPSHOT_DIRECTORY }, 0);
        }
        self.node(parent, if parent.snapshot == InodeId::SNAPSHOT_DIRECTORY { 0 } else { entrance })
    }

    fn node(&self, id: InodeId, entrance: u64) -> Result<u64> {
        if id == self.root || id.snapshot == InodeId::LIVE {
            return Ok(self.live(id));
        }
        let (Views { list, indexes }, volume) = (&mut *self.views(), id.ino & !NUMBER_MASK);
        let view = View { volume, snapshot: id.snapshot, entrance };
        if let Entry::Vacant(vacant) = indexes.entry(view) {
            if list.len() == VIEWS_MAX {
                return Err(Errno::ENFILE);
            }
            self.records.write(Table::Views, list.len(), [volume, id.snapshot, entrance, 0])?;
            vacant.insert(list.len() as u64);
            list.push(view);
        }
        Ok(SNAPSHOT_BIT | indexes[&view] << NUMBER_BITS | id.ino & NUMBER_MASK)
    }

    pub fn inode(&self, node: u64) -> Result<InodeId> {
        if node < SNAPSHOT_BIT {
            return Ok(if node == ROOT { self.root } else { InodeId::live(node) });
        }
        let View { volume, snapshot, .. } = self.view_of(node).ok_or(Errno::ESTALE)?;
        Ok(InodeId { ino: volume | node & NUMBER_MASK, snapshot })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_inode_has_a_node_of_its_own() {
        let root = InodeId::live(2 << NUMBER_BITS | 1);
        let nodes = Nodes::new(root, Arc::new(Records::create().unwrap())).unwrap();
        let numbers = [root.ino, root.ino + 1, 3 << NUMBER_BITS | 1];
        let snapshots = [InodeId::LIVE, 1, 2, InodeId::SNAPSHOT_DIRECTORY];
        let ids: Vec<InodeId> =
            numbers.iter().flat_map(|&ino| snapshots.map(|snapshot| InodeId { ino, snapshot })).collect();
        assert_eq!(nodes.number(root), Ok(ROOT));
        assert_eq!(ids.iter().map(|id| nodes.number(*id)).collect::<BTreeSet<_>>().len(), ids.len());
        let successor = Nodes::new(root, Arc::clone(&nodes.records)).unwrap();
        assert!(ids.iter().all(|id| successor.inode(nodes.number(*id).unwrap()) == Ok(*id)));
    }
}
