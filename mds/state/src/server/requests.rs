//! The dispatch of requests: access rights, detection of resent requests, the reads, and replies.

use std::mem;

use super::{
    Server,
    jobs::{Job, Step, Stop},
};
use crate::{
    Action, Errno, Ino, Inode,
    control::CONTROL_INO,
    format::{self, Completed, Entry, Key},
    protocol::{
        InodeUpdate, Name, Operation, Outcome, Reply, Request, ServerMessage, SessionInfo, VolumeStatus, WriteGrant,
    },
};

/// Entries in one reply to `ReadDir`.
pub(super) const PAGE_ENTRIES: u32 = 256;
/// Holes of all inodes in one reply to `ReadDir`, in about 450 KiB. The client looks up the files that exceed them.
const PAGE_HOLES_MAX: usize = 32_768;

/// What a reply carries besides its result.
#[derive(Debug, Default)]
pub(super) struct Updates {
    pub inodes: Vec<InodeUpdate>,
    pub entries: Vec<(Name, Ino)>,
    pub write: Option<WriteGrant>,
}

impl Server {
    pub(super) fn serve(&mut self, job: &mut Job, client: u64, request: &Request) -> Step<()> {
        let completed = self.session(client).completed.get(&request.slot).copied();
        let outcome = match completed.filter(|completed| completed.sequence == request.sequence) {
            Some(completed) => Outcome::Done(completed.result),
            None => self.execute(job, client, request)?,
        };
        self.reply(client, request, Ok(outcome));
        Ok(())
    }

    pub(super) fn reply(&mut self, client: u64, request: &Request, result: Result<Outcome, Errno>) {
        let Updates { inodes, entries, write } = mem::take(&mut self.updates);
        let (slot, sequence, barrier) = (request.slot, request.sequence, self.volume.barrier);
        self.session(client).requests.remove(&slot);
        let Some(connection) = self.session(client).connection() else { return };
        if !matches!(request.operation, Operation::Lookup(_) | Operation::GetAttr(_)) {
            self.store.require_all();
        }
        let shown: Vec<Ino> = inodes.iter().map(|update| update.ino).collect();
        let reply = Reply { slot, sequence, barrier, result, inodes, entries, write };
        self.emit_about(shown, Action::Send(connection, ServerMessage::Reply(Box::new(reply))));
    }

    fn execute(&mut self, job: &mut Job, client: u64, request: &Request) -> Step<Outcome> {
        let access = self.session(client).access();
        if request.snapshot != 0 {
            let snapshot = self.snapshots.get(&request.snapshot).filter(|snapshot| !snapshot.is_removed);
            job.snapshot = snapshot.ok_or(Errno::ESTALE)?.ids.metadata;
        }
        if matches!(request.operation, Operation::Lookup(_) | Operation::GetAttr(_)) {
            self.session(client).attribute_requests += 1;
        }
        let done = |()| Outcome::Done(0);
        match &request.operation {
            Operation::Lookup(name) => self.lookup(job, name).map(Outcome::Done),
            &Operation::Peek(ino) if self.grants.contains(ino) => {
                Ok(Outcome::Value(format::encode(&self.inode(job, ino)?)))
            }
            &(Operation::GetAttr(ino) | Operation::Peek(ino)) => {
                self.settle(job, ino, job.client)?;
                let inode = self.inode(job, ino)?;
                self.offer(job, ino, inode);
                Ok(Outcome::Done(ino))
            }
            &Operation::ReadDir { directory, position } => self.read_dir(job, client, directory, position),
            Operation::GetXattr { ino: CONTROL_INO, name } => self.control(job, client, request, name),
            Operation::GetXattr { ino, name } => self.get_xattr(job, *ino, name).map(Outcome::Value),
            Operation::Check { .. } | Operation::Evict(_) if !access.administer => Err(Errno::EACCES.into()),
            &Operation::Check { repair } if !repair || request.snapshot == 0 => {
                self.check(job, repair).map(Outcome::Report)
            }
            _ if request.snapshot != 0 => Err(Errno::EROFS.into()),
            Operation::Acquire { write: Some(_), .. }
            | Operation::WriteBack { .. }
            | Operation::AcquireRange { .. }
            | Operation::Delegate { .. }
                if !self.may_write(client) =>
            {
                Err(Errno::EROFS.into())
            }
            // In a read-only volume, a log has no exclusive lease for a change, but it may be resent.
            Operation::Apply(_) if !access.write => Err(Errno::EROFS.into()),
            &Operation::Acquire { ino, write } => self.acquire(job, client, ino, write).map(|()| Outcome::Done(ino)),
            &Operation::WriteBack { ino, write } => {
                self.write_back(job, client, ino, write).map(|()| Outcome::Done(ino))
            }
            Operation::AcquireRange { ino, write, lowest } => self.acquire_range(job, client, *ino, write, *lowest),
            Operation::Delegate { inos, needs_numbers } => {
                self.await_thaw(job)?;
                let inos = self.without_flagged(job, client, inos)?;
                Ok(Outcome::Value(format::encode(&self.delegate(client, &inos, *needs_numbers))))
            }
            Operation::Apply(entries) => self.apply_log(job, client, entries, request.sequence).map(done),
            &Operation::Sync { ino, flush } => self.sync(job, client, ino, flush).map(done),
            &Operation::TestLock { ino, lock } => self.test_lock(job, client, ino, &lock).map(Outcome::Lock),
            Operation::ListSnapshots => Ok(Outcome::Snapshots(self.list_snapshots())),
            Operation::Status => Ok(Outcome::Status(self.status(access.administer))),
            &Operation::Evict(other) => self.evict(job, other).map(done),
            _ => {
                let completed = Completed { sequence: request.sequence, result: self.change(job, client, request)? };
                self.put_completed(client, request.slot, completed);
                Ok(Outcome::Done(completed.result))
            }
        }
    }

    pub(super) fn put_completed(&mut self, client: u64, slot: u8, completed: Completed) {
        self.put(&Key::Completed(client, slot), &completed);
        self.session(client).completed.insert(slot, completed);
    }

    /// Runs a request that must not be applied twice.
    fn change(&mut self, job: &mut Job, client: u64, request: &Request) -> Step<u64> {
        let (access, caller) = (self.session(client).access(), &request.caller);
        if let &Operation::SetLock { ino, lock, is_flock } = &request.operation {
            return self.set_lock(job, client, ino, lock, is_flock).map(|()| ino);
        }
        let is_about_snapshot =
            matches!(request.operation, Operation::CreateSnapshot(_) | Operation::RemoveSnapshot(_));
        if !access.write || (self.is_read_only_for(client) && !is_about_snapshot) {
            return Err(Errno::EROFS.into());
        }
        if let &Operation::Resize { ino, .. } = &request.operation {
            // Either of these may wait for the lease that the requester keeps.
            if self.jobs.has_resize(ino) || self.frozen_by.is_some_and(|freezer| self.jobs.is_repairing(freezer)) {
                return Err(Errno::EOPNOTSUPP.into());
            }
            job.keeps_lease = true;
        }
        self.await_thaw(job)?;
        match &request.operation {
            Operation::Create { name, inode, open, write } => {
                let ino = self.create(job, name, inode, caller, *open)?;
                if *open && *write {
                    self.grant_first_write(client, ino);
                }
                Ok(ino)
            }
            Operation::Link { ino, name } => self.link(job, *ino, name, false, caller).map(|()| *ino),
            &Operation::CreateUnnamed { directory, mode, umask } => {
                self.create_unnamed(job, directory, (mode, umask), caller)
            }
            Operation::LinkUnnamed { ino, name } => self.link(job, *ino, name, true, caller).map(|()| *ino),
            Operation::Remove { name, is_directory } => self.remove(job, name, *is_directory, caller),
            Operation::Rename { from, to, flags } => self.rename(job, from, to, *flags, caller),
            Operation::SetAttr { ino, changes, is_open } | Operation::Resize { ino, changes, is_open } => {
                self.set_attr(job, *ino, changes, *is_open, caller).map(|()| *ino)
            }
            &Operation::Extend { ino, size } => self.extend(job, ino, size).map(|()| ino),
            Operation::SetXattr { ino, name, value, flags } => {
                self.set_xattr(job, *ino, (name, value.as_deref()), *flags, caller).map(|()| *ino)
            }
            Operation::CreateSnapshot(name) => self.create_snapshot(job, client, name, caller),
            Operation::RemoveSnapshot(name) => self.remove_snapshot(job, client, name, caller),
            _ => Err(Errno::EPERM.into()),
        }
    }

    fn lookup(&mut self, job: &mut Job, name: &Name) -> Step<Ino> {
        let directory = self.directory(job, name.directory)?;
        let ino = self.entry(job, name)?.map_or(0, |entry| entry.ino);
        if ino != 0 {
            self.settle(job, ino, job.client)?;
            let inode = self.target(job, ino)?;
            self.offer(job, ino, inode);
        }
        self.offer(job, name.directory, directory);
        self.updates.entries.push((name.clone(), ino));
        Ok(ino)
    }

    /// Lists a page, with the attributes of its inodes and leases on them. If some inodes have to be loaded, the page
    /// is read again afterwards.
    fn read_dir(&mut self, job: &mut Job, client: u64, directory: Ino, position: u64) -> Step<Outcome> {
        self.check_not_leased(job, directory)?;
        if !self.sessions.is_identified(client) {
            return self.read_page(job, directory, position);
        }
        let Some(parent) = self.get::<Inode>(job, &Key::Inode(directory))?.filter(Inode::is_directory) else {
            return self.read_page(job, directory, position);
        };
        while let Some(&ino) = job.loading.last() {
            if let Err(Stop::Wait) = self.get::<Inode>(job, &Key::Inode(ino)) {
                return Err(Stop::Wait);
            }
            job.loading.pop();
        }
        let (page, mut inodes) = (self.read_page(job, directory, position)?, Vec::new());
        if let Outcome::Entries { entries, .. } = &page
            && self.lists_attributes(client, parent.size, position)
        {
            self.prefetch(job.snapshot, entries.iter().map(|(_, entry)| entry.ino), parent.size);
            for &(_, Entry { ino, .. }) in entries {
                match self.get::<Inode>(job, &Key::Inode(ino)) {
                    Ok(Some(inode)) if job.snapshot != 0 || !self.grants.contains(ino) => inodes.push((ino, inode)),
                    Err(Stop::Wait) => job.loading.push(ino),
                    // The client looks the name up, which recalls the writer or reports the damage.
                    Ok(_) | Err(Stop::Failed(_) | Stop::Leased(_)) => {}
                }
            }
        }
        if !job.loading.is_empty() && !mem::replace(&mut job.has_begun, true) {
            return Err(Stop::Wait);
        }
        let mut room = PAGE_HOLES_MAX;
        inodes.retain(|(_, inode)| room.checked_sub(inode.holes.count()).inspect(|&left| room = left).is_some());
        inodes.into_iter().chain([(directory, parent)]).for_each(|(ino, inode)| self.offer(job, ino, inode));
        self.updates.inodes.retain(|update| job.snapshot != 0 || update.lease.is_some());
        Ok(page)
    }

    fn read_page(&mut self, job: &mut Job, directory: Ino, position: u64) -> Step<Outcome> {
        let from = Key::Entry(directory, position).encode();
        let prefix = format::directory_prefix(&from).expect("the key is an entry's");
        let (page, next) = self.scan(job, prefix, &from, PAGE_ENTRIES)?;
        let mut entries = Vec::new();
        for (key, value) in page {
            let (Some(Key::Entry(_, position)), Ok(entry)) = (Key::decode(&key), format::decode::<Entry>(&value))
            else {
                tracing::error!(directory, "skipping a damaged directory entry; run `ika fs check`");
                continue;
            };
            if entries.len() == PAGE_ENTRIES as usize {
                return Ok(Outcome::Entries { entries, next: Some(position) });
            }
            entries.push((position, entry));
        }
        // The next page starts at a leaf's bound, which is a key, or just after a key, which adds a zero byte.
        let next = next.and_then(|key| match Key::decode(key.get(..from.len())?)? {
            Key::Entry(_, position) => position.checked_add((key.len() > from.len()).into()),
            _ => None,
        });
        Ok(Outcome::Entries { entries, next })
    }

    fn status(&self, with_sessions: bool) -> VolumeStatus {
        let statistics = self.statistics();
        let sessions = self.sessions.iter().filter(|_| with_sessions).map(|(client, session)| SessionInfo {
            client,
            entity: session.stored().entity.clone(),
            is_connected: session.connection().is_some(),
            leases: self.leases.count_of(client) as u64,
            write_grants: self.grants.files_of(client).len() as u64,
        });
        VolumeStatus {
            bytes: statistics.bytes,
            files: statistics.files,
            quota_bytes: self.config.quota_bytes,
            snapshots: statistics.snapshots,
            sessions: sessions.collect(),
            cache_bytes: statistics.cache_bytes,
            journal_bytes: statistics.journal_bytes,
            leases: statistics.leases,
        }
    }
}
