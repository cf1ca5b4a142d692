//! The table of `fcntl` and `flock` locks. Locks are journaled, so a failover keeps them without any reclaim.
//!
//! A file's locks can be delegated to a sole client, and a lock passes on the mapped stores of its previous holder
//! (decision 0530).

use super::{
    Server,
    jobs::{Job, Step},
};
use crate::{
    Errno, Ino, Lock, LockKind,
    control::LOCKS_RECALL,
    format::Key,
    protocol::{Level, ServerMessage},
    sessions::Phase,
};

/// Locked ranges of one kind that one client holds on one file.
const RANGES_MAX: usize = 1024;
/// Pairs of a file and a client that have locks.
const LISTS_MAX: usize = 65_536;

impl Server {
    pub(super) fn test_lock(&mut self, job: &mut Job, client: u64, ino: Ino, lock: &Lock) -> Step<Option<Lock>> {
        self.await_delegation(job, client, ino)?;
        Ok(self.conflicting_lock(client, ino, lock, false))
    }

    /// A session whose locks outlive it gets no delegation, because its successor could not return it.
    pub(super) fn delegate_locks(&mut self, job: &mut Job, client: u64, ino: Ino) -> Step<()> {
        let is_locked = self.locks.range((ino, false, 0)..=(ino, true, u64::MAX)).next().is_some();
        let is_wanted = self.jobs.queue(ino).any(|other| other < job.id);
        if is_locked || is_wanted || self.session(client).retains_locks() {
            return Err(Errno::EAGAIN.into());
        }
        self.set_lock(job, client, ino, Lock::DELEGATION, false)
    }

    /// Waits until no other client has the delegation. A client that reconnects returns it without a recall.
    fn await_delegation(&mut self, job: &mut Job, client: u64, ino: Ino) -> Step<()> {
        let mut lists = self.locks.range((ino, false, 0)..=(ino, false, u64::MAX));
        let delegated = lists.find(|(key, list)| key.2 != client && list.contains(&Lock::DELEGATION));
        let Some((&(_, _, holder), _)) = delegated else { return Ok(()) };
        if matches!(self.session(holder).phase(), Phase::Retired(_)) {
            return Ok(());
        }
        self.session(holder).note_lock_wanted();
        if job.recalled.replace(holder) != Some(holder) {
            self.send(holder, ServerMessage::Recall { ino, serial: LOCKS_RECALL, keep: Level::Shared });
        }
        self.jobs.wake_at_tick(job);
        Err(self.jobs.wait_for(job, ino))
    }

    /// Waits until earlier holders of write locks have written their dirty pages back, and the requester has dropped
    /// the pages that those replace.
    fn await_mapped_stores(&mut self, job: &mut Job, client: u64, ino: Ino) -> Step<()> {
        let mut awaited = self.leases.sharers(ino, None);
        // A reconnect loses both the mark of an unlock and the recall that follows a write-back.
        awaited.retain(|&sharer| {
            self.leases.is_reclaimed_sharer(sharer, ino) || (sharer != client && self.leases.has_unlocked(sharer, ino))
        });
        awaited.iter().for_each(|&sharer| self.recall(sharer, ino, Level::Pin));
        if awaited.is_empty() && !self.leases.is_recalled(client, ino) {
            return Ok(());
        }
        Err(self.jobs.wait_for(job, ino))
    }

    /// Returns a lock that prevents `lock`. If its holder stays silent, the holder is evicted.
    fn conflicting_lock(&mut self, client: u64, ino: Ino, lock: &Lock, is_flock: bool) -> Option<Lock> {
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
            let is_returning = (holder, held) == (client, Lock::DELEGATION);
            is_comparable && !is_returning && held.conflicts_with(lock) && !self.sessions.succeeds(client, holder)
        };
        let lists = self.locks.range((ino, false, 0)..=(ino, true, u64::MAX));
        let (_, holder, held) = lists
            .flat_map(|(&(_, kind, holder), list)| list.iter().map(move |&held| (kind, holder, held)))
            .find(conflicts)?;
        self.session(holder).note_lock_wanted();
        // A process id means nothing on another host.
        Some(if holder == client { held } else { Lock { pid: 0, owner: 0, ..held } })
    }

    pub(super) fn set_lock(&mut self, job: &mut Job, client: u64, ino: Ino, lock: Lock, is_flock: bool) -> Step<()> {
        self.await_journal(job)?;
        if lock.start > lock.end {
            return Err(Errno::EINVAL.into());
        }
        // A client of release 4 sends the unlock of a killed program without waiting for the reply to its lock.
        if self.jobs.has_earlier_lock(job, ino) {
            return Err(self.jobs.wait_for(job, ino));
        }
        if lock.kind != LockKind::Unlock {
            self.await_delegation(job, client, ino)?;
            if self.conflicting_lock(client, ino, &lock, is_flock).is_some() {
                return Err(Errno::EAGAIN.into());
            }
            self.await_mapped_stores(job, client, ino)?;
        }
        let held = self.locks.get(&(ino, is_flock, client)).map_or(&[][..], Vec::as_slice);
        let list = lock.applied_to(held);
        if list.len() > RANGES_MAX || (!list.is_empty() && held.is_empty() && self.locks.len() >= LISTS_MAX) {
            return Err(Errno::ENOLCK.into());
        }
        if lock.kind != LockKind::Write && held.iter().any(|old| old.kind == LockKind::Write && !list.contains(old)) {
            self.leases.note_unlock(client, ino);
        }
        if lock.owner == Lock::DELEGATION.owner {
            self.jobs.wake(ino);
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
