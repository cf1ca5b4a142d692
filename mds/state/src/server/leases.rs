//! Leases: which clients may cache an inode, and how a job takes that right away.
//!
//! No lease is granted to a client while a recall of the same inode is outstanding, except for a write-back, which the
//! client returns unasked. The client's last release therefore always carries the newest serial.

use std::{collections::BTreeMap, time::Duration};

use super::{
    Server,
    jobs::{Job, Step, Stop},
};
use crate::{
    Errno, Ino, Inode, PlantedBug,
    grants::Ending,
    leases::LEASE_BYTES,
    protocol::{Claim, InodeUpdate, LEASES_MAX, Level, Release, ServerMessage},
};

/// A session with this many leases gets only those that it needs for open files.
const OPTIONAL_LEASES_MAX: usize = LEASES_MAX / 2;
/// Leases that no client is asked to go below: one page of a listing.
const SHARE_MIN: u64 = 256;
/// The time in which the requester of a `Resize` returns a recalled lease if it has no dirty pages.
const RESIZE_PATIENCE: Duration = Duration::from_millis(100);

impl Server {
    pub(super) fn recall(&mut self, client: u64, ino: Ino, keep: Level) {
        if let Some(serial) = self.leases.start_recall(client, ino, keep, self.now.time) {
            self.counts.recalls += 1;
            self.send(client, ServerMessage::Recall { ino, serial, keep });
        }
    }

    /// Asks the writers of the files to end their grants.
    pub(super) fn recall_grants(&mut self, files: Vec<Ino>) {
        for ino in files {
            for writer in self.grants.writers(ino) {
                self.recall(writer, ino, Level::Shared);
            }
        }
    }

    /// Waits until the stored inode is current, apart from the writes of `except` under a whole grant.
    pub(super) fn settle(&mut self, job: &mut Job, ino: Ino, except: Option<u64>) -> Step<()> {
        match self.grants.writer(ino) {
            _ if job.snapshot != 0 || !self.grants.contains(ino) => return Ok(()),
            Some(writer) if Some(writer) == except => return Ok(()),
            Some(_) if except.is_some() && self.is_planted(PlantedBug::WriterNotRecalled) => return Ok(()),
            _ => self.recall_grants(vec![ino]),
        }
        Err(self.jobs.wait_for(job, ino))
    }

    /// Waits until no client but `except` caches or writes the inodes.
    pub(super) fn exclude(&mut self, job: &mut Job, inos: &[Ino], except: Option<u64>) -> Step<()> {
        let mut is_blocked = false;
        for &ino in inos {
            for client in self.leases.sharers(ino, except) {
                if !self.is_planted(PlantedBug::SharedLeaseNotRecalled)
                    && !self.overtakes_write_back(job, client, ino)?
                {
                    self.recall(client, ino, Level::Pin);
                    is_blocked = true;
                }
            }
            is_blocked |= self.settle(job, ino, except).is_err();
        }
        if !is_blocked {
            return Ok(());
        }
        for &ino in inos {
            self.jobs.wait_for(job, ino);
        }
        Err(Stop::Wait)
    }

    /// Whether a `Resize` goes ahead of a sharer's write-back. That write-back waits for the requester's dirty pages,
    /// which its kernel holds back until the reply. A second change of the size would hide a shortening from the sharer,
    /// so it fails, and the requester returns its lease instead.
    fn overtakes_write_back(&mut self, job: &mut Job, sharer: u64, ino: Ino) -> Step<bool> {
        let Some(requester) = job.client.filter(|_| job.keeps_lease) else { return Ok(false) };
        self.jobs.wake_at_tick(job);
        let is_cycle = self.leases.is_writing_back(sharer, ino)
            && self.leases.level(requester, ino) == Level::Shared
            && !self.leases.is_writing_back(requester, ino);
        let is_due = is_cycle && self.now.time >= *job.deadline.get_or_insert(self.now.time + RESIZE_PATIENCE);
        if is_due && self.leases.is_cut(sharer, ino) { Err(Errno::EOPNOTSUPP.into()) } else { Ok(is_due) }
    }

    /// Waits until the requester may be given a lease that it needs.
    pub(super) fn await_turn(&mut self, job: &mut Job, client: u64, ino: Ino) -> Step<()> {
        if self.leases.is_recalled(client, ino) || self.jobs.queue(ino).any(|other| other < job.id) {
            return Err(self.jobs.wait_for(job, ino));
        }
        Ok(())
    }

    /// Asks a client to keep to its share, before the leases use up their half of the cache.
    pub(super) fn limit_leases(&mut self, client: u64) {
        let most = self.config.cache_bytes / LEASE_BYTES * 3 / 8;
        let share = SHARE_MIN.max(most / self.sessions.count() as u64);
        if self.leases.count() > most
            && self.leases.count_of(client) as u64 > share
            && self.session(client).has_extensions
        {
            self.send(client, ServerMessage::Shrink(share));
        }
    }

    pub(super) fn can_afford_lease(&self, client: u64) -> bool {
        self.leases.bytes() < self.config.cache_bytes / 2 && self.leases.count_of(client) < OPTIONAL_LEASES_MAX
    }

    /// Adds an inode to the reply, with a lease if that delays no other job and the memory budget allows it.
    pub(super) fn offer(&mut self, job: &Job, ino: Ino, inode: Inode) {
        let Some(client) = job.client else { return };
        let is_free = job.snapshot == 0
            && inode.nlink > 0
            && self.jobs.queue(ino).all(|other| other == job.id)
            && (!self.grants.contains(ino) || self.grants.writer(ino) == Some(client));
        let is_granted = is_free
            && !self.leases.is_recalled(client, ino)
            && (self.leases.level(client, ino) > Level::None || self.can_afford_lease(client));
        self.describe(job, ino, inode, is_granted);
    }

    /// Adds an inode to the reply, with or without a shared lease.
    pub(super) fn describe(&mut self, job: &Job, ino: Ino, inode: Inode, is_granted: bool) {
        let Some(client) = job.client else { return };
        let lease = is_granted.then(|| self.leases.grant(client, ino, Level::Shared));
        let is_writer = job.snapshot == 0 && self.grants.writer(ino) == Some(client);
        self.updates.inodes.retain(|update| update.ino != ino);
        self.updates.inodes.push(InodeUpdate { ino, inode, lease, is_writer });
    }

    pub(super) fn release(&mut self, client: u64, release: &Release) {
        let ino = release.ino;
        if let Some(flush) = release.flush
            && self.grants.is_current(ino, client, flush.grant)
        {
            self.end_grant(ino, client, Ending::Flushed(flush.written));
        }
        if !self.grants.may_write(ino, client) {
            self.leases.release(client, release);
            if self.leases.level(client, ino) < Level::Shared {
                self.exclusive.remove(client, ino);
            }
            self.reconsider_orphan(ino);
        }
        self.jobs.wake(ino);
    }

    /// Replaces the leases of a session. A write grant that the client does not claim was lost in transit, or its
    /// release was.
    pub(super) fn reclaim(&mut self, client: u64, claims: &[Claim]) {
        let previous = self.leases.replace(client, claims);
        self.reclaim_exclusive(client, claims);
        let claimed = claims.iter().filter(|claim| claim.level > Level::None);
        let grants: BTreeMap<_, _> = claimed.filter_map(|claim| Some((claim.ino, claim.grant?))).collect();
        let ending = if self.session(client).has_lost_history { Ending::Discard } else { Ending::Probe };
        for ino in self.grants.files_of(client) {
            if !grants.get(&ino).is_some_and(|&grant| self.grants.is_current(ino, client, grant)) {
                // Beside a range, the data beyond the recorded end may be that of another writer.
                self.end_grant(ino, client, if self.grants.has_ranges(ino) { Ending::Probe } else { ending });
            }
        }
        for ino in previous {
            self.reconsider_orphan(ino);
            self.jobs.wake(ino);
        }
        // A snapshot or a check repeats its recalls.
        self.jobs.wake_stalled();
    }
}
