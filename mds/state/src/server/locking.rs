//! The table of `fcntl` and `flock` locks. Locks are journaled, so a failover keeps them without any reclaim.

use super::Server;
use crate::{Errno, Ino, Lock, LockKind, format::Key};

/// Locks of one kind that one client holds on one file.
const RANGES_MAX: usize = 1024;
/// Pairs of a file and a client that have locks.
const LISTS_MAX: usize = 65_536;

impl Server {
    /// Returns a lock that prevents `lock`. If its holder stays silent, the holder is evicted.
    pub(super) fn conflicting_lock(&mut self, client: u64, ino: Ino, lock: &Lock, is_flock: bool) -> Option<Lock> {
        // A mount of release 3 sends `flock` as an `fcntl` lock of the whole file.
        let is_flock_pair = |flock_client, fcntl_client, fcntl: &Lock| {
            fcntl.is_whole_file()
                && self.sessions.is_identified(flock_client)
                && !self.sessions.is_identified(fcntl_client)
        };
        let conflicts = |&(is_held_flock, holder, held): &(bool, u64, Lock)| {
            let is_comparable = match (is_flock, is_held_flock) {
                (true, false) => is_flock_pair(client, holder, &held),
                (false, true) => is_flock_pair(holder, client, lock),
                _ => (holder, held.owner) != (client, lock.owner),
            };
            is_comparable && held.conflicts_with(lock) && !self.sessions.succeeds(client, holder)
        };
        let lists = self.locks.range((ino, false, 0)..=(ino, true, u64::MAX));
        let (_, holder, held) = lists
            .flat_map(|(&(_, kind, holder), list)| list.iter().map(move |&held| (kind, holder, held)))
            .find(conflicts)?;
        self.session(holder).note_lock_wanted();
        // A process id means nothing on another host.
        Some(if holder == client { held } else { Lock { pid: 0, owner: 0, ..held } })
    }

    pub(super) fn set_lock(&mut self, client: u64, ino: Ino, lock: Lock, is_flock: bool) -> Result<(), Errno> {
        if lock.start > lock.end {
            return Err(Errno::EINVAL);
        }
        if self.conflicting_lock(client, ino, &lock, is_flock).is_some() {
            return Err(Errno::EAGAIN);
        }
        let held = self.locks.get(&(ino, is_flock, client));
        let list = lock.applied_to(held.map_or(&[], Vec::as_slice));
        if list.len() > RANGES_MAX || (!list.is_empty() && held.is_none() && self.locks.len() >= LISTS_MAX) {
            return Err(Errno::ENOLCK);
        }
        self.put_locks((ino, is_flock, client), list);
        // A lock that the successor has taken again is no longer kept for it.
        let lists = self.locks.range((ino, is_flock, 0)..=(ino, is_flock, u64::MAX));
        let reclaimed = lists.filter(|(key, _)| self.sessions.succeeds(client, key.2)).find_map(|(&key, list)| {
            let old =
                list.iter().find(|old| old.kind == lock.kind && old.start <= lock.start && lock.end <= old.end)?;
            Some((key, Lock { kind: LockKind::Unlock, owner: old.owner, ..lock }.applied_to(list)))
        });
        if let Some((key, list)) = reclaimed.filter(|(_, list)| list.len() <= RANGES_MAX) {
            self.put_locks(key, list);
        }
        Ok(())
    }

    fn put_locks(&mut self, (ino, is_flock, client): (Ino, bool, u64), list: Vec<Lock>) {
        let key = Key::Locks(ino, client, is_flock);
        if !list.is_empty() {
            self.put(&key, &list);
            self.locks.insert((ino, is_flock, client), list);
        } else if self.locks.remove(&(ino, is_flock, client)).is_some() {
            self.delete(&key);
        }
    }

    pub(super) fn has_locks(&self, client: u64) -> bool {
        self.locks.keys().any(|key| key.2 == client)
    }

    pub(super) fn remove_locks(&mut self, client: u64) {
        for ((ino, is_flock, _), _) in self.locks.extract_if(.., |key, _| key.2 == client).collect::<Vec<_>>() {
            self.delete(&Key::Locks(ino, client, is_flock));
            self.store.end_record();
        }
    }
}
