//! The table of the inodes that the kernel holds. It does no I/O.
//!
//! The kernel keeps an inode for as long as it has memory. The record of one that has left the lease table therefore
//! becomes *dormant*: it keeps a few numbers, and is restored by its next change.

use std::collections::{BTreeMap, BTreeSet};

use mds_state::Ino;
use types::Time;

use super::mirror::{Dormant, Mirror};

#[derive(Default)]
pub(super) struct MirrorTable {
    active: BTreeMap<Ino, Box<Mirror>>,
    dormant: BTreeMap<Ino, Dormant>,
    /// The inodes that may have an active record and no lease.
    unleased: BTreeSet<Ino>,
}

impl MirrorTable {
    /// Returns `None` for a dormant inode, of which the kernel caches nothing.
    pub fn get(&self, ino: Ino) -> Option<&Mirror> {
        self.active.get(&ino).map(Box::as_ref)
    }

    pub fn get_mut(&mut self, ino: Ino) -> Option<&mut Mirror> {
        if self.dormant.contains_key(&ino) {
            Some(self.get_or_add(ino))
        } else {
            self.active.get_mut(&ino).map(Box::as_mut)
        }
    }

    pub fn get_or_add(&mut self, ino: Ino) -> &mut Mirror {
        self.active.entry(ino).or_insert_with(|| {
            self.unleased.insert(ino);
            Box::new(self.dormant.remove(&ino).map(Mirror::from).unwrap_or_default())
        })
    }

    /// Removes an active record.
    pub fn remove(&mut self, ino: Ino) {
        self.active.remove(&ino);
        self.unleased.remove(&ino);
    }

    pub fn is_referenced(&self, ino: Ino) -> bool {
        self.dormant.contains_key(&ino) || self.get(ino).is_some_and(Mirror::is_referenced)
    }

    /// The active records.
    pub fn iter(&self) -> impl Iterator<Item = (Ino, &Mirror)> {
        self.active.iter().map(|(&ino, mirror)| (ino, mirror.as_ref()))
    }

    /// Records that an inode has left the lease table.
    pub fn note_unleased(&mut self, ino: Ino) {
        self.unleased.extend(self.active.contains_key(&ino).then_some(ino));
    }

    /// Makes the unused records without a lease dormant, and returns their inodes.
    pub fn compact(&mut self, now: Time, is_leased: impl Fn(Ino) -> bool) -> Vec<Ino> {
        let mut compacted = Vec::new();
        self.unleased.retain(|&ino| {
            let Some(mirror) = self.active.get(&ino).filter(|_| !is_leased(ino)) else { return false };
            let Some(dormant) = mirror.to_dormant(now) else { return !mirror.is_pinned() };
            self.active.remove(&ino);
            self.dormant.insert(ino, dormant);
            compacted.push(ino);
            false
        });
        compacted
    }
}
