//! The table of `fcntl` and `flock` locks. Locks are journaled, so a failover keeps them without any reclaim.

use super::Server;
use crate::{Errno, Ino, Lock, format::Key};

/// Locks of one kind that one client holds on one file.
const RANGES_MAX: usize = 1024;
/// Pairs of a file and a client that have locks.
const LISTS_MAX: usize = 65_536;

impl Server {
    /// Returns a lock that prevents `lock`. If its holder stays silent, the holder is evicted.
    pub(super) fn conflicting_lock(&mut self, client: u64, ino: Ino, lock: &Lock, is_flock: bool) -> Option<Lock> {
        let lists = self.locks.range((ino, is_flock, 0)..=(ino, is_flock, u64::MAX));
        let (holder, held) = lists
            .flat_map(|(&(_, _, holder), list)| list.iter().map(move |&held| (holder, held)))
            .find(|(holder, held)| (*holder, held.owner) != (client, lock.owner) && held.conflicts_with(lock))?;
        self.session(holder).is_lock_wanted = true;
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
        let key = Key::Locks(ino, client, is_flock);
        if list.is_empty() {
            if self.locks.remove(&(ino, is_flock, client)).is_some() {
                self.delete(&key);
            }
        } else if list.len() > RANGES_MAX || (held.is_none() && self.locks.len() >= LISTS_MAX) {
            return Err(Errno::ENOLCK);
        } else {
            self.put(&key, &list);
            self.locks.insert((ino, is_flock, client), list);
        }
        Ok(())
    }

    pub(super) fn remove_locks(&mut self, client: u64) {
        for ((ino, is_flock, _), _) in self.locks.extract_if(.., |key, _| key.2 == client).collect::<Vec<_>>() {
            self.delete(&Key::Locks(ino, client, is_flock));
            self.store.end_record();
        }
    }
}
