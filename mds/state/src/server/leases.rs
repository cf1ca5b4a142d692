//! Leases: which clients may cache an inode, and how a job takes that right away.
//!
//! No lease is granted to a client while a recall of the same inode is outstanding. The client's reply to a recall
//! therefore always carries the newest serial.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    mem,
};

use super::{
    Server,
    data::Ending,
    jobs::{Job, Step, Stop},
};
use crate::{
    Ino, Inode, PlantedBug,
    protocol::{Claim, InodeUpdate, Level, Release, ServerMessage},
};

/// The memory of one lease.
const LEASE_BYTES: u64 = 128;
/// A session with this many leases gets only those that it needs for open files.
const OPTIONAL_LEASES_MAX: usize = 65_536;

#[derive(Debug, Clone, Copy)]
struct Lease {
    level: Level,
    serial: u64,
}

#[derive(Debug, Default)]
pub(super) struct Leases {
    /// By inode and client.
    table: BTreeMap<(Ino, u64), Lease>,
    serial: u64,
}

impl Leases {
    pub fn count(&self) -> u64 {
        self.table.len() as u64
    }

    pub fn bytes(&self) -> u64 {
        self.count() * LEASE_BYTES
    }

    pub fn is_held(&self, ino: Ino) -> bool {
        self.holders(ino).next().is_some()
    }

    fn holders(&self, ino: Ino) -> impl Iterator<Item = (u64, Level)> {
        self.table.range((ino, 0)..=(ino, u64::MAX)).map(|(&(_, client), lease)| (client, lease.level))
    }
}

impl Server {
    /// The client that may write the file now.
    pub(super) fn writer_of(&self, ino: Ino) -> Option<u64> {
        self.writers.get(&ino).filter(|writer| writer.ending.is_none()).map(|writer| writer.stored.client)
    }

    pub(super) fn recall(&mut self, client: u64, ino: Ino, keep: Level) {
        let now = self.now.time;
        let recall = self.session(client).recalls.entry(ino);
        if matches!(&recall, Entry::Occupied(sent) if sent.get().0 <= keep) {
            return;
        }
        recall.or_insert((keep, now)).0 = keep;
        self.counts.recalls += 1;
        let serial = self.leases.table.get(&(ino, client)).map_or(0, |lease| lease.serial);
        self.send(client, ServerMessage::Recall { ino, serial, keep });
    }

    /// Waits until the stored inode is current, apart from the writes of `except`.
    pub(super) fn settle(&mut self, job: &mut Job, ino: Ino, except: Option<u64>) -> Step<()> {
        match self.writer_of(ino) {
            _ if job.snapshot != 0 || !self.writers.contains_key(&ino) => return Ok(()),
            Some(writer) if Some(writer) == except => return Ok(()),
            Some(_) if except.is_some() && self.is_planted(PlantedBug::WriterNotRecalled) => return Ok(()),
            Some(writer) => self.recall(writer, ino, Level::Shared),
            None => {}
        }
        Err(self.jobs.wait_for(job, ino))
    }

    /// Waits until no client but `except` caches or writes the inodes.
    pub(super) fn exclude(&mut self, job: &mut Job, inos: &[Ino], except: Option<u64>) -> Step<()> {
        let mut is_blocked = false;
        for &ino in inos {
            let caches = |&(client, level): &(u64, Level)| level == Level::Shared && Some(client) != except;
            for (client, _) in self.leases.holders(ino).filter(caches).collect::<Vec<_>>() {
                if !self.is_planted(PlantedBug::SharedLeaseNotRecalled) {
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

    /// Waits until the requester may be given a lease that it needs.
    pub(super) fn await_turn(&mut self, job: &mut Job, client: u64, ino: Ino) -> Step<()> {
        if self.session(client).recalls.contains_key(&ino) || self.jobs.queue(ino).any(|other| other < job.id) {
            return Err(self.jobs.wait_for(job, ino));
        }
        Ok(())
    }

    /// Adds an inode to the reply, with a lease if that delays no other job and the memory budget allows it.
    pub(super) fn offer(&mut self, job: &Job, ino: Ino, inode: Inode) {
        let Some(client) = job.client else { return };
        let is_affordable = self.leases.bytes() < self.config.cache_bytes / 2;
        let is_free = job.snapshot == 0
            && inode.nlink > 0
            && self.jobs.queue(ino).all(|other| other == job.id)
            && (!self.writers.contains_key(&ino) || self.writer_of(ino) == Some(client));
        let session = self.session(client);
        let is_granted = is_free
            && !session.recalls.contains_key(&ino)
            && (session.held.contains(&ino) || (is_affordable && session.held.len() < OPTIONAL_LEASES_MAX));
        self.describe(job, ino, inode, is_granted);
    }

    /// Adds an inode to the reply, with or without a shared lease.
    pub(super) fn describe(&mut self, job: &Job, ino: Ino, inode: Inode, is_granted: bool) {
        let Some(client) = job.client else { return };
        let lease = is_granted.then(|| {
            self.leases.serial += 1;
            self.leases.table.insert((ino, client), Lease { level: Level::Shared, serial: self.leases.serial });
            self.session(client).held.insert(ino);
            self.leases.serial
        });
        let is_writer = job.snapshot == 0 && self.writer_of(ino) == Some(client);
        self.updates.inodes.retain(|update| update.ino != ino);
        self.updates.inodes.push(InodeUpdate { ino, inode, lease, is_writer });
    }

    pub(super) fn release(&mut self, client: u64, release: &Release) {
        let ino = release.ino;
        if let Some(flush) = release.flush
            && self.is_current_grant(ino, client, flush.grant)
        {
            self.end_grant(ino, Ending::Flushed(flush.written));
        }
        let is_writer = self.writer_of(ino) == Some(client);
        let mut level = Level::None;
        if let Some(lease) = self.leases.table.get_mut(&(ino, client)) {
            if lease.serial == release.serial && !is_writer {
                lease.level = lease.level.min(release.level);
            }
            level = lease.level;
        }
        let session = self.session(client);
        if !is_writer && session.recalls.get(&ino).is_some_and(|&(keep, _)| level <= keep) {
            session.recalls.remove(&ino);
        }
        if level == Level::None {
            session.held.remove(&ino);
            self.leases.table.remove(&(ino, client));
            self.reconsider_orphan(ino);
        }
        self.jobs.wake(ino);
    }

    /// Replaces the leases of a session. A write grant that the client does not claim was lost in transit, or its
    /// release was.
    pub(super) fn reclaim(&mut self, client: u64, claims: &[Claim]) {
        let session = self.session(client);
        session.recalls.clear();
        let claimed = claims.iter().filter(|claim| claim.level > Level::None);
        let previous = mem::replace(&mut session.held, claimed.clone().map(|claim| claim.ino).collect());
        for &ino in &previous {
            self.leases.table.remove(&(ino, client));
        }
        let mut grants = BTreeMap::new();
        for claim in claimed {
            self.leases.table.insert((claim.ino, client), Lease { level: claim.level, serial: 0 });
            grants.extend(claim.grant.map(|grant| (claim.ino, grant)));
        }
        for ino in self.grants_of(client) {
            if !grants.get(&ino).is_some_and(|&grant| self.is_current_grant(ino, client, grant)) {
                self.end_grant(ino, Ending::Probe);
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
