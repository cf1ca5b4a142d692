//! The MDS's part in file data: write grants, size recovery, truncation and the purge of orphans.

use std::{collections::BTreeSet, mem, ops::Range};

use super::{
    Server,
    jobs::{Job, Step, Work},
};
use crate::{
    Errno, FileKind, Ino, Inode, Io, IoResult, OBJECT_BYTES, PlantedBug,
    format::{self, Key, ORPHAN_PREFIX},
    protocol::{Flush, IO_BYTES_MAX, LEASES_MAX, WriteGrant, WriteIntent, Written},
};

/// How far a write window reaches beyond the write that asked for it. Recovery probes every object of the window.
const GROWTH_BYTES_MAX: u64 = 256 << 20;
/// Orphans that are purged concurrently.
const PURGES_MAX: usize = 16;
/// Orphans that wait in memory. A scan of the index finds the others.
const PURGE_QUEUE_MAX: usize = 4096;

/// How a write grant ends.
#[derive(Debug, Clone, Copy)]
pub(super) enum Ending {
    /// The writer has reported what it wrote.
    Flushed(Option<Written>),
    /// The writer has stopped without a report, so the data objects tell the size.
    Probe,
}

#[derive(Debug)]
pub(super) struct Writer {
    pub stored: format::Writer,
    /// Set once the client can no longer write. Jobs on the inode wait until the grant is gone.
    pub ending: Option<Ending>,
}

#[derive(Debug, Default)]
pub(super) struct Orphans {
    /// Orphans on which a client holds a lease.
    held: BTreeSet<Ino>,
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
}

impl Server {
    /// The files that a client may write.
    pub(super) fn grants_of(&self, client: u64) -> Vec<Ino> {
        let own = self.writers.iter().filter(|(_, writer)| writer.stored.client == client && writer.ending.is_none());
        own.map(|(&ino, _)| ino).collect()
    }

    pub(super) fn is_current_grant(&self, ino: Ino, client: u64, grant: u64) -> bool {
        self.writer_of(ino) == Some(client) && self.writers[&ino].stored.grant == grant
    }

    pub(super) fn acquire(&mut self, job: &mut Job, client: u64, ino: Ino, write: Option<WriteIntent>) -> Step<()> {
        let mut inode = self.inode(job, ino)?;
        if self.session(client).held.len() >= LEASES_MAX {
            return Err(Errno::ENFILE.into());
        }
        if write.is_some_and(|write| inode.kind != FileKind::File || write.length > IO_BYTES_MAX) {
            return Err(Errno::EINVAL.into());
        }
        self.await_turn(job, client, ino)?;
        if let Some(WriteIntent { offset, length }) = write {
            self.await_thaw(job)?;
            self.exclude(job, &[ino], job.client)?;
            self.settle(job, ino, None)?;
            if self.trims.contains_key(&ino) {
                return Err(self.jobs.wait_for(job, ino));
            }
            let start = offset.unwrap_or(inode.size);
            self.check_size(&inode, start.saturating_add(length))?;
            let end = (start + length + inode.data_end.min(GROWTH_BYTES_MAX)).next_multiple_of(OBJECT_BYTES);
            let (stored, window) = (inode.clone(), start - start % OBJECT_BYTES..end.min(self.size_limit(&inode)));
            inode.holes.open_window(inode.data_end, &window, self.config.hole_bytes);
            if inode != stored {
                self.put_inode(ino, Some(&stored), &inode);
            }
            self.grant(client, ino, inode.data_end, window);
        } else {
            self.settle(job, ino, job.client)?;
        }
        self.describe(job, ino, inode, true);
        Ok(())
    }

    /// Grants the first write of the file that the running request has created and leased.
    pub(super) fn grant_first_write(&mut self, client: u64, ino: Ino) {
        let Some(at) = self.updates.inodes.iter().position(|update| update.ino == ino) else { return };
        self.updates.inodes[at].is_writer = true;
        let limit = self.size_limit(&self.updates.inodes[at].inode);
        self.grant(client, ino, 0, 0..OBJECT_BYTES.min(limit));
    }

    fn grant(&mut self, client: u64, ino: Ino, data_end: u64, window: Range<u64>) {
        // A grant is durable before it can be returned, so two grants of one inode never share a batch.
        let stored = format::Writer { client, grant: self.store.open_sequence(), window: window.clone() };
        self.put(&Key::Writer(ino), &stored);
        let context = self.context(|ids| ids.data);
        self.updates.write = Some(WriteGrant { ino, grant: stored.grant, data_end, window, context });
        self.writers.insert(ino, Writer { stored, ending: None });
    }

    pub(super) fn sync(&mut self, job: &mut Job, client: u64, ino: Ino, flush: Option<Flush>) -> Step<()> {
        if self.writers.get(&ino).is_some_and(|writer| writer.ending.is_some()) {
            return Err(self.jobs.wait_for(job, ino));
        }
        if let Some(Flush { grant, written: Some(written) }) = flush
            && self.is_current_grant(ino, client, grant)
        {
            self.record_writes(job, ino, written)?;
        }
        Ok(())
    }

    fn record_writes(&mut self, job: &Job, ino: Ino, mut written: Written) -> Step<()> {
        let stored: Inode = self.get(job, &Key::Inode(ino))?.ok_or(Errno::EIO)?;
        written.data_end = written.data_end.min(self.writers[&ino].stored.window.end.max(stored.data_end));
        if !written.mtime.is_valid() {
            written.mtime = self.now.wall;
        }
        let mut inode = stored.clone();
        written.apply(&mut inode);
        if inode != stored {
            self.put_inode(ino, Some(&stored), &inode);
        }
        Ok(())
    }

    pub(super) fn end_grant(&mut self, ino: Ino, ending: Ending) {
        if let Some(writer) = self.writers.get_mut(&ino) {
            writer.ending = Some(ending);
            self.jobs.spawn(Work::EndGrant(ino));
        }
    }

    pub(super) fn finish_grant(&mut self, job: &mut Job, ino: Ino) -> Step<()> {
        let writer = &self.writers[&ino];
        match (writer.ending, writer.stored.window.clone()) {
            (Some(Ending::Flushed(Some(written))), _) => self.record_writes(job, ino, written)?,
            (Some(Ending::Probe), range) if !self.is_planted(PlantedBug::SizeNotProbed) => {
                let IoResult::DataEnd(data_end) = self.perform(job, |_| Io::Probe { ino, range })? else {
                    return Err(Errno::EIO.into());
                };
                // Only the writer can hold a shared lease, and it fetches the inode again after a reconnect.
                let stored: Inode = self.get(job, &Key::Inode(ino))?.ok_or(Errno::EIO)?;
                self.record_writes(job, ino, Written { data_end, mtime: self.now.wall.after(stored.ctime) })?;
            }
            _ => {}
        }
        self.drop_grant(ino);
        Ok(())
    }

    fn drop_grant(&mut self, ino: Ino) {
        self.delete(&Key::Writer(ino));
        self.writers.remove(&ino);
        self.jobs.wake(ino);
        if self.writers.is_empty() {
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
        if self.orphans.held.remove(&ino) {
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
        if self.writers.contains_key(&ino) || self.trims.contains_key(&ino) {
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
            Work::EndGrant(ino) => self.drop_grant(ino),
            Work::Purge(ino) => drop(self.orphans.purging.remove(&ino)),
            Work::ScanOrphans => (self.orphans.cursor, self.orphans.is_scanning) = (None, false),
            Work::Request { .. } | Work::Trim(_) | Work::RemoveSnapshot(_) => {}
        }
    }
}
