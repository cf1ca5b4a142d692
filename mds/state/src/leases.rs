//! The lease table: what each client holds on each inode, and the recalls that it has not replied to.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    time::Duration,
};

use types::Time;

use crate::{
    Ino,
    protocol::{Claim, Level, Release},
};

/// The memory of one lease.
pub(crate) const LEASE_BYTES: u64 = 128;

#[derive(Debug, Clone, Copy, Default)]
struct Lease {
    level: Level,
    serial: u64,
    /// The client has held this level since before its connection, so it may have missed a recall.
    is_reclaimed: bool,
    /// The client has released a write lock under this shared lease, so it may have dirty pages from that time.
    has_unlocked: bool,
    /// The client has requested a write-back under this shared lease, so it has collected all of its dirty pages.
    is_writing_back: bool,
    /// A `Resize` has shortened the file ahead of that write-back, which learns of it only from the size.
    is_cut: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Leases {
    /// By inode and client.
    table: BTreeMap<(Ino, u64), Lease>,
    by_client: BTreeMap<u64, BTreeSet<Ino>>,
    /// By client and inode: the level that the client may keep, and the time of the recall.
    recalls: BTreeMap<(u64, Ino), (Level, Time)>,
    serial: u64,
}

impl Leases {
    pub fn count(&self) -> u64 {
        self.table.len() as u64
    }

    pub fn count_of(&self, client: u64) -> usize {
        self.by_client.get(&client).map_or(0, BTreeSet::len)
    }

    pub fn bytes(&self) -> u64 {
        self.count() * LEASE_BYTES
    }

    pub fn is_held(&self, ino: Ino) -> bool {
        self.table.range((ino, 0)..=(ino, u64::MAX)).next().is_some()
    }

    pub fn level(&self, client: u64, ino: Ino) -> Level {
        self.table.get(&(ino, client)).map_or(Level::None, |lease| lease.level)
    }

    /// The clients other than `except` that may cache the inode.
    pub fn sharers(&self, ino: Ino, except: Option<u64>) -> Vec<u64> {
        let shared = self.table.range((ino, 0)..=(ino, u64::MAX)).filter(|(_, lease)| lease.level == Level::Shared);
        shared.map(|(&(_, client), _)| client).filter(|&client| Some(client) != except).collect()
    }

    /// Whether the client may still cache what it read on an earlier connection.
    pub fn is_reclaimed_sharer(&self, client: u64, ino: Ino) -> bool {
        self.table.get(&(ino, client)).is_some_and(|lease| lease.level == Level::Shared && lease.is_reclaimed)
    }

    /// Records that the client has released or downgraded a write lock.
    pub fn note_unlock(&mut self, client: u64, ino: Ino) {
        if let Some(lease) = self.table.get_mut(&(ino, client)) {
            lease.has_unlocked = true;
        }
    }

    pub fn has_unlocked(&self, client: u64, ino: Ino) -> bool {
        self.table.get(&(ino, client)).is_some_and(|lease| lease.level == Level::Shared && lease.has_unlocked)
    }

    pub fn note_write_back(&mut self, client: u64, ino: Ino) {
        if let Some(lease) = self.table.get_mut(&(ino, client)) {
            lease.is_writing_back = true;
        }
    }

    pub fn is_writing_back(&self, client: u64, ino: Ino) -> bool {
        self.table.get(&(ino, client)).is_some_and(|lease| lease.level == Level::Shared && lease.is_writing_back)
    }

    /// Records that the file has been shortened although clients other than `except` still share it.
    pub fn note_cut(&mut self, ino: Ino, except: Option<u64>) {
        let others = self.table.range_mut((ino, 0)..=(ino, u64::MAX)).filter(|(key, _)| Some(key.1) != except);
        others.for_each(|(_, lease)| lease.is_cut = true);
    }

    pub fn is_cut(&self, client: u64, ino: Ino) -> bool {
        self.table.get(&(ino, client)).is_some_and(|lease| lease.level == Level::Shared && lease.is_cut)
    }

    /// Grants a lease and returns its serial.
    pub fn grant(&mut self, client: u64, ino: Ino, level: Level) -> u64 {
        self.serial += 1;
        let is_reclaimed = self.is_reclaimed_sharer(client, ino);
        let has_unlocked = self.has_unlocked(client, ino);
        let is_writing_back = self.is_writing_back(client, ino);
        let is_cut = self.is_cut(client, ino);
        let lease = Lease { level, serial: self.serial, is_reclaimed, has_unlocked, is_writing_back, is_cut };
        self.insert(client, ino, lease);
        self.serial
    }

    /// Records the shared lease that a client has assumed for a deferred creation.
    pub fn adopt(&mut self, client: u64, ino: Ino) {
        self.insert(client, ino, Lease { level: Level::Shared, ..Lease::default() });
    }

    fn insert(&mut self, client: u64, ino: Ino, lease: Lease) {
        self.table.insert((ino, client), lease);
        self.by_client.entry(client).or_default().insert(ino);
    }

    /// Records a recall. Returns the serial to send, or `None` if an outstanding recall covers this one.
    pub fn start_recall(&mut self, client: u64, ino: Ino, keep: Level, now: Time) -> Option<u64> {
        let recall = self.recalls.entry((client, ino));
        if matches!(&recall, Entry::Occupied(sent) if sent.get().0 <= keep) {
            return None;
        }
        recall.or_insert((keep, now)).0 = keep;
        Some(self.table.get(&(ino, client)).map_or(0, |lease| lease.serial))
    }

    pub fn is_recalled(&self, client: u64, ino: Ino) -> bool {
        self.recalls.contains_key(&(client, ino))
    }

    pub fn has_recalls(&self, client: u64) -> bool {
        self.recalls.range((client, 0)..=(client, Ino::MAX)).next().is_some()
    }

    /// The client and the inode of each recall that has been outstanding for `age`.
    pub fn late_recalls(&self, now: Time, age: Duration) -> impl Iterator<Item = (u64, Ino)> {
        self.recalls.iter().filter(move |(_, (_, sent))| now.since(*sent) >= age).map(|(&key, _)| key)
    }

    /// Lowers the lease of a client that has no write grant, unless a newer lease is on its way to the client.
    pub fn release(&mut self, client: u64, &Release { ino, serial, level, .. }: &Release) {
        if let Some(lease) = self.table.get_mut(&(ino, client)).filter(|lease| lease.serial == serial) {
            lease.level = lease.level.min(level);
        }
        let level = self.level(client, ino);
        if self.recalls.get(&(client, ino)).is_some_and(|&(keep, _)| level <= keep) {
            self.recalls.remove(&(client, ino));
        }
        if level == Level::None && self.table.remove(&(ino, client)).is_some() {
            self.by_client.entry(client).or_default().remove(&ino);
        }
    }

    /// Replaces all leases of a client and drops its recalls. Returns the inodes that it held before.
    pub fn replace(&mut self, client: u64, claims: &[Claim]) -> BTreeSet<Ino> {
        self.recalls.retain(|&(holder, _), _| holder != client);
        let previous = self.by_client.remove(&client).unwrap_or_default();
        for &ino in &previous {
            self.table.remove(&(ino, client));
        }
        for claim in claims.iter().filter(|claim| claim.level > Level::None) {
            self.insert(client, claim.ino, Lease { level: claim.level, is_reclaimed: true, ..Lease::default() });
        }
        previous
    }
}
