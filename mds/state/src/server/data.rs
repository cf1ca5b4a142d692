//! The MDS's part in file data: write grants, size recovery, truncation and the purge of orphans.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    ops::Range,
};

use super::{
    Server,
    check::REBUILD_CLIENT,
    jobs::{Job, Step, Work},
};
use crate::{
    Errno, FILE_BYTES_MAX, FileKind, Ino, Inode, Io, IoResult, OBJECT_BYTES, PlantedBug,
    format::{self, Key, ORPHAN_PREFIX},
    grants::Ending,
    protocol::{Flush, IO_BYTES_MAX, InodeUpdate, LEASES_MAX, Level, Outcome, WriteGrant, WriteIntent, Written},
};

/// How far a write window reaches beyond the write that asked for it. Recovery probes every object of the window.
const GROWTH_BYTES_MAX: u64 = 256 << 20;
/// Orphans that are purged concurrently.
const PURGES_MAX: usize = 16;
/// Orphans that wait in memory. A scan of the index finds the others.
const PURGE_QUEUE_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct Orphans {
    /// Orphans on which a client holds a lease.
    held: BTreeSet<Ino>,
    /// The bytes by which held orphans have grown without a name. They count toward the quota.
    growth: BTreeMap<Ino, u64>,
    queued: BTreeSet<Ino>,
    purging: BTreeSet<Ino>,
    /// The queue is being emptied. Until then orphans accumulate, so that their removals share commits on the OSDs.
    pub is_due: bool,
    /// The index may have orphans that are in none of these sets.
    needs_scan: bool,
    /// Where the current scan continues.
    cursor: Option<Vec<u8>>,
    is_scanning: bool,
}

impl Orphans {
    pub fn new() -> Self {
        Self { needs_scan: true, ..Self::default() }
    }

    pub fn note_resize(&mut self, ino: Ino, before: u64, after: u64) {
        if self.held.contains(&ino) && before != after {
            let growth = self.growth.entry(ino).or_default();
            *growth = growth.saturating_add(after).saturating_sub(before);
        }
    }

    pub fn is_purging(&self, ino: Ino) -> bool {
        self.purging.contains(&ino)
    }

    pub fn grown_bytes(&self) -> u64 {
        self.growth.values().copied().fold(0, u64::saturating_add)
    }

    /// Returns whether the inode was a held orphan.
    pub fn forget(&mut self, ino: Ino) -> bool {
        self.growth.remove(&ino);
        self.held.remove(&ino)
    }
}

impl Server {
    fn acquirable(&mut self, job: &Job, client: u64, ino: Ino, write: Option<WriteIntent>) -> Step<Inode> {
        let inode = self.inode(job, ino)?;
        if self.leases.count_of(client) >= LEASES_MAX {
            return Err(Errno::ENFILE.into());
        }
        if write.is_some_and(|write| inode.kind != FileKind::File || write.length > IO_BYTES_MAX) {
            return Err(Errno::EINVAL.into());
        }
        Ok(inode)
    }

    pub(super) fn acquire(&mut self, job: &mut Job, client: u64, ino: Ino, write: Option<WriteIntent>) -> Step<()> {
        let inode = self.acquirable(job, client, ino, write)?;
        self.await_turn(job, client, ino)?;
        if let Some(write) = write {
            self.await_thaw(job)?;
            self.exclude(job, &[ino], job.client)?;
            return self.grant_whole(job, client, (ino, inode), write);
        }
        self.settle(job, ino, job.client)?;
        self.describe(job, ino, inode, true);
        Ok(())
    }

    /// Grants the whole file, or a range of it if another client writes it too.
    pub(super) fn acquire_range(
        &mut self,
        job: &mut Job,
        client: u64,
        ino: Ino,
        write: &Range<u64>,
        lowest: u64,
    ) -> Step<Outcome> {
        let intent = WriteIntent { offset: Some(write.start), length: write.end.saturating_sub(write.start) };
        let is_shared = job.range.is_some() || self.grants.writers(ino).iter().any(|&writer| writer != client);
        if !is_shared || write.is_empty() || write.end > FILE_BYTES_MAX {
            return self.acquire(job, client, ino, Some(intent)).map(|()| Outcome::Done(ino));
        }
        let wanted = job.range.take().unwrap_or(lowest.min(write.start)..FILE_BYTES_MAX);
        let range = job.range.insert(self.grants.plan_range(ino, client, write, wanted)).clone();
        let inode = self.acquirable(job, client, ino, Some(intent))?;
        self.await_turn(job, client, ino)?;
        self.await_thaw(job)?;
        let (sharers, mut writers) = (self.leases.sharers(ino, None), self.grants.conflicts(ino, client, &range));
        if !sharers.is_empty() || !writers.is_empty() {
            writers.retain(|&writer| self.grants.may_write(ino, writer));
            sharers.into_iter().chain(writers).for_each(|holder| self.recall(holder, ino, Level::Pin));
            return Err(self.jobs.wait_for(job, ino));
        }
        let inode = self.open_window(job, client, (ino, inode), intent, Some(range.clone()))?;
        let lease = Some(self.leases.grant(client, ino, Level::Pin));
        self.updates.inodes.push(InodeUpdate { ino, inode, lease, is_writer: true });
        Ok(Outcome::Value(format::encode(&range)))
    }

    /// Grants a write ahead of the jobs that wait for the requester's lease. Each other sharer first has to return
    /// its lease or to request a write-back too: it finds its mapped stores by comparing its pages with the stored data.
    pub(super) fn write_back(&mut self, job: &mut Job, client: u64, ino: Ino, write: WriteIntent) -> Step<()> {
        if self.leases.level(client, ino) < Level::Shared {
            return self.acquire(job, client, ino, Some(write));
        }
        let inode = self.acquirable(job, client, ino, Some(write))?;
        self.leases.note_write_back(client, ino);
        let sharers = self.leases.sharers(ino, None);
        sharers.iter().for_each(|&sharer| self.recall(sharer, ino, Level::Pin));
        if !sharers.iter().all(|&sharer| self.leases.is_writing_back(sharer, ino)) {
            return Err(self.jobs.wait_for(job, ino));
        }
        // A repair may wait for this lease while the volume is frozen. A snapshot never waits for a shared lease.
        if !self.frozen_by.is_some_and(|freezer| self.jobs.is_repairing(freezer)) {
            self.await_thaw(job)?;
        }
        self.grant_whole(job, client, (ino, inode), write)
    }

    fn grant_whole(&mut self, job: &mut Job, client: u64, (ino, stored): (Ino, Inode), write: WriteIntent) -> Step<()> {
        self.settle(job, ino, None)?;
        let inode = self.open_window(job, client, (ino, stored), write, None)?;
        self.describe(job, ino, inode, true);
        Ok(())
    }

    /// Makes a grant that conflicts with no other. Returns the inode with its new holes.
    fn open_window(
        &mut self,
        job: &mut Job,
        client: u64,
        (ino, stored): (Ino, Inode),
        write: WriteIntent,
        range: Option<Range<u64>>,
    ) -> Step<Inode> {
        if self.trims.contains_key(&ino) {
            return Err(self.jobs.wait_for(job, ino));
        }
        let start = write.offset.unwrap_or(stored.size);
        let needed = start.saturating_add(write.length);
        self.await_quota(job, ino, stored.size, needed)?;
        let end = (needed + stored.data_end.min(GROWTH_BYTES_MAX)).next_multiple_of(OBJECT_BYTES);
        let end = range.as_ref().map_or(end, |range| range.end.min(end));
        let data_end = stored.data_end.max(self.grants.windows_end(ino));
        let end = end.min(stored.holes.window_limit(data_end, &(start..needed), self.config.hole_bytes));
        let window = start - start % OBJECT_BYTES..end.min(self.window_limit(ino, stored.size, needed));
        let mut inode = stored.clone();
        // An older client would write into a packed hole without a grant.
        let unpacks = |writer: u64| self.sessions.get(writer).is_some_and(|session| session.reads_packed_holes);
        let may_pack = (self.may_pack_holes || stored.holes.is_packed())
            && self.grants.writers(ino).into_iter().chain([client]).all(unpacks);
        inode.holes.open_window(data_end, &window, self.config.hole_bytes, may_pack);
        // The writer stamps its writes later than the change time.
        if inode.ctime.is_far_ahead_of(self.now.wall) {
            inode.ctime = self.now.wall;
        }
        if inode != stored {
            self.put_inode(ino, Some(&stored), &inode);
        }
        self.grant(client, ino, (inode.size, inode.data_end), window, range);
        Ok(inode)
    }

    /// Grants the first write of the file that the running request has created and leased.
    pub(super) fn grant_first_write(&mut self, client: u64, ino: Ino) {
        let Some(at) = self.updates.inodes.iter().position(|update| update.ino == ino) else { return };
        self.updates.inodes[at].is_writer = true;
        self.grant(client, ino, (0, 0), 0..OBJECT_BYTES.min(self.window_limit(ino, 0, 0)), None);
    }

    fn grant(
        &mut self,
        client: u64,
        ino: Ino,
        (size, data_end): (u64, u64),
        window: Range<u64>,
        range: Option<Range<u64>>,
    ) {
        // A grant is durable before it can be returned, so two grants of one inode and client never share a batch.
        let stored = format::Writer { client, grant: self.store.open_sequence(), window: window.clone() };
        let context = self.context(|ids| ids.data);
        self.updates.write = Some(WriteGrant { ino, grant: stored.grant, data_end, window, context });
        self.put_grant(ino, stored, range, size);
    }

    pub(super) fn put_grant(&mut self, ino: Ino, stored: format::Writer, range: Option<Range<u64>>, size: u64) {
        match &range {
            Some(range) => self.put(&Key::RangeWriter(ino, stored.client), &(&stored, range)),
            None => self.put(&Key::Writer(ino), &stored),
        }
        self.grants.insert(ino, stored, range, size);
    }

    pub(super) fn sync(&mut self, job: &mut Job, client: u64, ino: Ino, flush: Option<Flush>) -> Step<()> {
        // After a write-back, other clients cache the old data until their recalls have finished. A reconnect or
        // a failover loses such a recall, because no job waits to repeat it.
        let sharers = self.leases.sharers(ino, job.client);
        for &sharer in &sharers {
            if self.leases.is_reclaimed_sharer(sharer, ino) {
                self.recall(sharer, ino, Level::Pin);
            }
        }
        let is_recalled = |&sharer: &u64| self.leases.is_recalled(sharer, ino);
        if self.grants.is_any_ending(ino) || sharers.iter().any(is_recalled) {
            return Err(self.jobs.wait_for(job, ino));
        }
        if let Some(Flush { grant, written: Some(written) }) = flush
            && self.grants.is_current(ino, client, grant)
        {
            self.record_writes(job, ino, client, written)?;
        }
        Ok(())
    }

    /// The bytes in which the holder of a grant may have extended the data.
    fn reach(&self, ino: Ino, client: u64) -> Range<u64> {
        if client == REBUILD_CLIENT { 0..FILE_BYTES_MAX } else { self.grants.window(ino, client) }
    }

    pub(super) fn record_writes(&mut self, job: &Job, ino: Ino, client: u64, mut written: Written) -> Step<()> {
        let stored: Inode = self.get(job, &Key::Inode(ino))?.ok_or(Errno::EIO)?;
        written.data_end = written.data_end.min(self.reach(ino, client).end.max(stored.data_end));
        if !written.mtime.is_valid() || written.mtime.is_far_ahead_of(self.now.wall) {
            written.mtime = self.now.wall.succeeding(stored.ctime);
        }
        if self.grants.has_ranges(ino) {
            // The writer of another range may have reported a later write.
            written.mtime = written.mtime.max(stored.ctime);
        }
        let mut inode = stored.clone();
        written.apply(&mut inode);
        if inode != stored {
            self.put_inode(ino, Some(&stored), &inode);
        }
        Ok(())
    }

    pub(super) fn end_grant(&mut self, ino: Ino, client: u64, ending: Ending) {
        self.grants.start_ending(ino, client, ending);
        self.jobs.spawn(Work::EndGrant(ino, client));
    }

    pub(super) fn finish_grant(&mut self, job: &mut Job, ino: Ino, client: u64) -> Step<()> {
        match (self.grants.ending(ino, client), self.reach(ino, client)) {
            (Some(Ending::Flushed(Some(written))), _) => self.record_writes(job, ino, client, written)?,
            (Some(Ending::Probe), range) if !self.is_planted(PlantedBug::SizeNotProbed) => {
                let IoResult::DataEnd(data_end) = self.perform(job, |_| Io::Probe { ino, range })? else {
                    return Err(Errno::EIO.into());
                };
                // Only the writer can hold a shared lease, and it fetches the inode again after a reconnect.
                let stored: Inode = self.get(job, &Key::Inode(ino))?.ok_or(Errno::EIO)?;
                let mtime = self.now.wall.succeeding(stored.ctime);
                self.record_writes(job, ino, client, Written { data_end, mtime })?;
            }
            (Some(Ending::Discard), window) => {
                let stored: Inode = self.get(job, &Key::Inode(ino))?.ok_or(Errno::EIO)?;
                let unreported = window.start.max(stored.data_end)..window.end.next_multiple_of(OBJECT_BYTES);
                let ranges = Vec::from_iter(Some(unreported).filter(|range| !range.is_empty()));
                self.perform(job, |server| Io::Trim { ino, ranges, context: server.context(|ids| ids.data) })?;
                let mtime = self.now.wall.succeeding(stored.ctime);
                self.record_writes(job, ino, client, Written { data_end: stored.data_end, mtime })?;
            }
            _ => {}
        }
        self.drop_grant(ino, client);
        Ok(())
    }

    pub(super) fn drop_grant(&mut self, ino: Ino, client: u64) {
        let key = self.grants.remove(ino, client);
        self.delete(&key);
        self.jobs.wake(ino);
        if self.grants.is_empty() || self.config.quota_bytes > 0 {
            self.jobs.wake_stalled();
        }
    }

    pub(super) fn trim(&mut self, job: &mut Job, ino: Ino) -> Step<()> {
        let ranges = self.trims[&ino].clone();
        self.perform(job, |server| Io::Trim { ino, ranges, context: server.context(|ids| ids.data) })?;
        self.delete(&Key::Trim(ino));
        self.trims.remove(&ino);
        self.jobs.wake(ino);
        Ok(())
    }

    /// Remembers an inode that has no name.
    pub(super) fn note_orphan(&mut self, ino: Ino) {
        if self.leases.is_held(ino) {
            self.orphans.held.insert(ino);
        } else if self.orphans.queued.len() < PURGE_QUEUE_MAX {
            self.orphans.queued.insert(ino);
        } else {
            self.orphans.needs_scan = true;
        }
    }

    /// Queues the inode for its purge if it is an orphan whose last lease has ended.
    pub(super) fn reconsider_orphan(&mut self, ino: Ino) {
        if !self.leases.is_held(ino) && self.orphans.forget(ino) {
            self.note_orphan(ino);
        }
    }

    pub(super) fn start_purges(&mut self) {
        let orphans = &mut self.orphans;
        while !self.is_draining
            && orphans.is_due
            && orphans.purging.len() < PURGES_MAX
            && let Some(ino) = orphans.queued.pop_first()
        {
            if orphans.purging.insert(ino) {
                self.jobs.spawn(Work::Purge(ino));
            }
        }
        orphans.is_due &= !orphans.queued.is_empty();
        if orphans.queued.is_empty() && !orphans.is_scanning {
            if orphans.cursor.is_none() && mem::take(&mut orphans.needs_scan) {
                orphans.cursor = Some(Vec::new());
            }
            if orphans.cursor.is_some() {
                orphans.is_scanning = true;
                self.jobs.spawn(Work::ScanOrphans);
            }
        }
    }

    pub(super) fn scan_orphans(&mut self, job: &mut Job) -> Step<()> {
        let from = self.orphans.cursor.clone().unwrap_or_default();
        let (entries, next) = self.scan(job, ORPHAN_PREFIX, &from, 1000)?;
        (self.orphans.cursor, self.orphans.is_scanning) = (next, false);
        for (key, _) in entries {
            if let Some(Key::Orphan(ino)) = Key::decode(&key) {
                self.note_orphan(ino);
            }
        }
        Ok(())
    }

    pub(super) fn purge(&mut self, job: &mut Job, ino: Ino) -> Step<()> {
        if self.grants.contains(ino) || self.trims.contains_key(&ino) {
            return Err(self.jobs.wait_for(job, ino));
        }
        let inode = self.get::<Inode>(job, &Key::Inode(ino))?.filter(|inode| inode.nlink == 0);
        let ranges = inode.as_ref().map_or_else(Vec::new, |inode| inode.holes.outside(0..inode.data_end));
        if !ranges.is_empty() {
            self.perform(job, |server| Io::Trim { ino, ranges, context: server.context(|ids| ids.data) })?;
        }
        self.await_thaw(job)?;
        if let Some(inode) = inode {
            inode.xattrs.into_iter().for_each(|name| self.delete(&Key::Xattr(ino, name)));
            self.delete(&Key::Inode(ino));
        }
        self.delete(&Key::Orphan(ino));
        self.orphans.purging.remove(&ino);
        Ok(())
    }

    /// Gives up background work whose metadata is unreadable, so that the damage affects only that file.
    pub(super) fn abandon(&mut self, work: &Work, errno: Errno) {
        tracing::error!(?work, %errno, "background work failed; run `ika fs check`");
        match *work {
            Work::EndGrant(ino, client) => self.drop_grant(ino, client),
            Work::Purge(ino) => drop(self.orphans.purging.remove(&ino)),
            Work::ScanOrphans => (self.orphans.cursor, self.orphans.is_scanning) = (None, false),
            Work::Request { .. } | Work::Trim(_) | Work::RemoveSnapshot(_) | Work::Pause { .. } => {}
        }
    }
}
