//! What this client knows of snapshots. Their content never changes, so only a removal can outdate it. It does no I/O.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use mds_state::{Ino, Inode, protocol::Name};
use types::Time;

use super::{VALIDITY, preloaded::Preloaded};

/// Bytes of the cache size for each cached inode or name of a snapshot. They add about a twelfth to the cache.
const CACHE_BYTES_PER_RECORD: u64 = 4096;
/// Records that any cache holds: four pages of a listing.
const RECORDS_MIN: u64 = 2048;

/// What replies have shown of one snapshot.
#[derive(Default)]
struct Seen {
    /// When the MDS last showed that the snapshot exists.
    confirmed_at: Option<Time>,
    data_snapshot: Option<u64>,
    inodes: BTreeMap<Ino, Inode>,
    names: BTreeMap<(Ino, Vec<u8>), Ino>,
}

/// Both tables are by snapshot number.
#[derive(Default)]
pub(super) struct Snapshots {
    preloaded: BTreeMap<u64, Weak<Preloaded>>,
    seen: BTreeMap<u64, Seen>,
}

impl Snapshots {
    pub fn preloaded(&self, snapshot: u64) -> Option<Arc<Preloaded>> {
        self.preloaded.get(&snapshot)?.upgrade()
    }

    pub fn add_preloaded(&mut self, snapshot: u64, tables: &Arc<Preloaded>) {
        self.preloaded.retain(|_, other| other.strong_count() > 0);
        self.preloaded.insert(snapshot, Arc::downgrade(tables));
    }

    /// Drops all cached inodes and names if they have reached their share of the cache size.
    pub fn make_room(&mut self, cache_bytes: u64) {
        let records: usize = self.seen.values().map(|seen| 1 + seen.inodes.len() + seen.names.len()).sum();
        if records as u64 >= RECORDS_MIN.max(cache_bytes / CACHE_BYTES_PER_RECORD) {
            self.seen.clear();
        }
    }

    /// Takes in a reply about a snapshot.
    pub fn absorb(&mut self, snapshot: u64, inodes: &[(Ino, Inode)], names: Vec<(Name, Ino)>, now: Time) {
        let seen = self.seen.entry(snapshot).or_default();
        seen.confirmed_at = Some(now);
        seen.inodes.extend(inodes.iter().cloned());
        seen.names.extend(names.into_iter().map(|(Name { directory, name }, ino)| ((directory, name), ino)));
    }

    /// Must follow the removal of a snapshot.
    pub fn forget_seen(&mut self) {
        self.seen.clear();
    }

    /// A removal by another client is noticed as late as the kernel notices it.
    fn current(&self, snapshot: u64, now: Time) -> Option<&Seen> {
        self.seen.get(&snapshot).filter(|seen| seen.confirmed_at.is_some_and(|at| now.since(at) < VALIDITY))
    }

    pub fn inode(&self, snapshot: u64, ino: Ino, now: Time) -> Option<Inode> {
        self.current(snapshot, now)?.inodes.get(&ino).cloned()
    }

    pub fn lookup(&self, snapshot: u64, directory: Ino, name: &[u8], now: Time) -> Option<(Ino, Inode)> {
        let ino = *self.current(snapshot, now)?.names.get(&(directory, name.to_vec()))?;
        Some((ino, self.inode(snapshot, ino, now)?))
    }

    /// The snapshot's id in the data pool.
    pub fn data_snapshot(&self, snapshot: u64, now: Time) -> Option<u64> {
        let preloaded = self.preloaded(snapshot).map(|preloaded| preloaded.data_snapshot);
        preloaded.or_else(|| self.current(snapshot, now)?.data_snapshot)
    }

    pub fn note_data_snapshot(&mut self, snapshot: u64, id: u64) {
        self.seen.get_mut(&snapshot).into_iter().for_each(|seen| seen.data_snapshot = Some(id));
    }
}
