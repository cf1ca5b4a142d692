//! Exclusive leases, and the logs of the changes that clients have made under them (decision 0371).
//!
//! Client and MDS compute each change with the same function, so the reply to a batch carries no metadata.

use std::{collections::BTreeMap, mem};

use super::{
    FIRST_INO, Server,
    attributes::{apply_set_attr, check_set_attr, check_xattr, plan_xattr},
    edit::Edit,
    jobs::{Job, Step, Stop},
    names::{check_removal, check_type, is_reserved, new_inode},
};
use crate::{
    EXECUTE, Errno, FileKind, Flag, INO_BITS, Ino, Inode, WRITE,
    deferred::{ALL_EXCLUSIVE, BATCH_ENTRIES_MAX, Change, ChangeKind, Delegation, FIRST_GRANT, FIRST_WINDOW, LogEntry},
    format::{Completed, Entry, Key, Writer},
    protocol::{Claim, Level, Name, Position, RENAME_NO_REPLACE, Release, SLOTS},
};

/// Inode numbers in one delegation.
const DELEGATED_NUMBERS: u64 = 4096;
/// Bytes in one delegation. A client can exceed a quota that is set later by this much.
const DELEGATED_BYTES_MAX: u64 = 256 << 20;

impl Change {
    /// `stored` has the existing ones of [`Self::inos`].
    fn plan(&self, stored: &BTreeMap<Ino, Inode>) -> Result<Edit, Errno> {
        let &Self { ino, time, ref caller, ref kind } = self;
        if !time.is_valid() || kind.names().iter().any(|name| is_reserved(name, true)) {
            return Err(Errno::EINVAL);
        }
        let existing = |ino: Ino| stored.get(&ino).ok_or(Errno::EINVAL);
        let directory_of = |name: &Name| {
            stored.get(&name.directory).filter(|inode| inode.is_directory() && inode.nlink > 0).ok_or(Errno::EINVAL)
        };
        let mut edit = Edit::default();
        match kind {
            ChangeKind::Create { name, inode, write } if !write || inode.kind == FileKind::File => {
                let directory = directory_of(name)?;
                directory.check_access(caller, WRITE | EXECUTE)?;
                edit.create(ino, new_inode((name.directory, directory), inode, caller, time)?);
                edit.add_entry(name, directory, ino, inode.kind);
            }
            ChangeKind::Remove { name, is_directory } => {
                let directory = directory_of(name)?;
                let target = existing(ino)?;
                check_removal(directory, target, caller)?;
                check_type(target, *is_directory)?;
                edit.unlink(ino, target);
                edit.remove_entry(name, directory, target.kind);
            }
            ChangeKind::SetAttr(changes) if changes.size.is_none() => {
                let target = existing(ino)?;
                check_set_attr(target, changes, false, caller)?;
                apply_set_attr(edit.inode(ino, target), changes, caller, time);
            }
            &ChangeKind::Rename { ref from, ref to, flags, replaced }
                if replaced != ino && matches!((flags, replaced), (0, _) | (RENAME_NO_REPLACE, 0)) =>
            {
                let source = directory_of(from)?;
                let destination = directory_of(to)?;
                let target = existing(ino)?;
                check_removal(source, target, caller)?;
                check_type(target, false)?;
                destination.check_access(caller, WRITE | EXECUTE)?;
                edit.remove_entry(from, source, target.kind);
                if replaced != 0 {
                    let old = existing(replaced)?;
                    check_removal(destination, old, caller)?;
                    check_type(old, false)?;
                    edit.unlink(replaced, old);
                    edit.remove_entry(to, destination, old.kind);
                }
                // The file gets a new change time too.
                edit.inode(ino, target);
                edit.add_entry(to, destination, ino, target.kind);
            }
            ChangeKind::SetXattr { name, value, flags } => {
                let xattr = (name.as_slice(), value.as_deref());
                check_xattr(xattr, *flags)?;
                edit = plan_xattr((ino, existing(ino)?), xattr, *flags, caller)?;
            }
            ChangeKind::Create { .. } | ChangeKind::SetAttr(_) | ChangeKind::Rename { .. } => {
                return Err(Errno::EINVAL);
            }
        }
        edit.stamp(time);
        Ok(edit)
    }

    /// The inodes as the MDS will store them, or `None` if it would refuse the change. The caller checks the entries.
    pub fn predict(&self, stored: &BTreeMap<Ino, Inode>) -> Option<Vec<(Ino, Inode)>> {
        Some(self.plan(stored).ok()?.into_inodes().collect())
    }
}

impl Server {
    /// Stops a request for an inode that another client may have changed.
    pub(super) fn check_not_leased(&self, job: &Job, ino: Ino) -> Step<()> {
        match (job.client, self.exclusive.holder(ino)) {
            (Some(client), Some(holder)) if client != holder && job.snapshot == 0 => Err(Stop::Leased(holder)),
            _ => Ok(()),
        }
    }

    /// Returns whether any client has exclusive leases. Their return wakes the stalled jobs.
    pub(super) fn recall_all_exclusive(&mut self) -> bool {
        let clients: Vec<u64> = self.exclusive.clients().collect();
        clients.iter().for_each(|&client| self.recall(client, ALL_EXCLUSIVE, Level::None));
        !clients.is_empty()
    }

    fn applied_entries(&mut self, client: u64) -> u64 {
        self.session(client).completed.get(&SLOTS).map_or(0, |completed| completed.sequence)
    }

    pub(super) fn reclaim_exclusive(&mut self, client: u64, claims: &[Claim]) {
        self.exclusive.remove_all(client);
        self.exclusive.forget_numbers(client);
        let applied = self.applied_entries(client);
        for claim in claims.iter().filter(|claim| claim.level == Level::None && claim.grant > Some(applied)) {
            if !Position::INOS.contains(&claim.ino) && self.exclusive.holder(claim.ino).is_none() {
                self.exclusive.insert(client, claim.ino);
            }
        }
        self.jobs.wake(ALL_EXCLUSIVE);
    }

    /// The inodes that only this client caches and that have no flag. A client before release 7 ignores flags, and would
    /// defer a change that the MDS then refuses.
    pub(super) fn without_flagged(&mut self, job: &Job, client: u64, wanted: &[Ino]) -> Step<Vec<Ino>> {
        let mut inos = Vec::new();
        for &ino in wanted {
            let is_cached =
                self.leases.sharers(ino, None) == [client] && self.exclusive.holder(ino).is_none_or(|it| it == client);
            let has_flag = |inode: Inode| inode.xattrs.iter().any(|name| Flag::is_xattr(name));
            if is_cached && !self.get::<Inode>(job, &Key::Inode(ino))?.is_some_and(has_flag) {
                inos.push(ino);
            }
        }
        Ok(inos)
    }

    /// Recalls nothing: a client that gets no lease sends an ordinary request, which recalls the other clients.
    pub(super) fn delegate(&mut self, client: u64, wanted: &[Ino], needs_numbers: bool) -> Delegation {
        let is_welcome = !self.config.is_full && !self.leases.is_recalled(client, ALL_EXCLUSIVE);
        let is_free = |&ino: &Ino| {
            is_welcome
                && self.leases.sharers(ino, None) == [client]
                && self.jobs.queue(ino).next().is_none()
                && (!self.grants.contains(ino) || self.grants.writer(ino) == Some(client))
        };
        let inos: Vec<Ino> = wanted.iter().copied().filter(is_free).collect();
        inos.iter().for_each(|&ino| self.exclusive.insert(client, ino));
        let mut numbers = self.unused_ino()..self.unused_ino().saturating_add(DELEGATED_NUMBERS);
        if needs_numbers && !inos.is_empty() && numbers.end >> INO_BITS == 0 && self.can_afford_lease(client) {
            self.use_inos_below(numbers.end);
            self.put_volume();
            self.exclusive.reserve_numbers(client, numbers.clone());
        } else {
            numbers.end = numbers.start;
        }
        self.exclusive.reserve_bytes(client, 0);
        let share = DELEGATED_BYTES_MAX.min(self.free_quota(ALL_EXCLUSIVE).1 / 8);
        let (bytes, context) = (self.exclusive.reserve_bytes(client, share), self.context(|ids| ids.data));
        Delegation { applied: self.applied_entries(client), inos, numbers, bytes, context }
    }

    /// Each entry is a journal record of its own. A frozen volume waits for the entries, so they ignore the freeze.
    pub(super) fn apply_log(&mut self, job: &mut Job, client: u64, entries: &[LogEntry], last: u64) -> Step<()> {
        let applied = self.applied_entries(client);
        let remaining = last.checked_sub(applied).and_then(|remaining| usize::try_from(remaining).ok());
        let first = remaining.and_then(|remaining| entries.len().checked_sub(remaining));
        let entries = &entries[first.filter(|_| entries.len() <= BATCH_ENTRIES_MAX).ok_or(Errno::EINVAL)?..];
        if !mem::replace(&mut job.has_begun, true) {
            self.prefetch_entries(job, entries);
        }
        for (entry, before) in entries.iter().zip(applied..last) {
            self.await_journal(job)?;
            self.apply_entry(job, client, entry)?;
            self.put_completed(client, SLOTS, Completed { sequence: before + 1, result: 0 });
            self.store.end_record();
        }
        Ok(())
    }

    /// Starts the reads of all directory entries at once. Each change reads its entry again, and meets any error then.
    fn prefetch_entries(&mut self, job: &Job, entries: &[LogEntry]) {
        for entry in entries {
            let LogEntry::Change(change) = entry else { continue };
            for name in change.kind.names() {
                if !job.client.is_some_and(|client| self.exclusive.is_unused(client, name.directory)) {
                    drop(self.get::<Entry>(job, &self.entry_key(name)));
                }
            }
        }
    }

    fn apply_entry(&mut self, job: &mut Job, client: u64, entry: &LogEntry) -> Step<()> {
        let ino = match entry {
            LogEntry::Change(change) => return self.apply_change(job, client, change),
            &LogEntry::EndGrant(ino, flush) => {
                if self.grants.is_current(ino, client, flush.grant) {
                    if let Some(written) = flush.written {
                        self.record_writes(job, ino, client, written)?;
                    }
                    self.drop_grant(ino, client);
                }
                ino
            }
            LogEntry::ReturnLeases => {
                self.exclusive.remove_all(client);
                self.jobs.wake_stalled();
                ALL_EXCLUSIVE
            }
        };
        // This ends the recall, if there is one, and lowers no shared lease.
        self.release(client, &Release { ino, serial: 0, level: Level::Shared, flush: None });
        Ok(())
    }

    /// Returns the directory and the target of a name that must belong to this inode.
    fn named(&mut self, job: &Job, name: &Name, ino: Ino) -> Step<[(Ino, Inode); 2]> {
        self.entry(job, name)?.filter(|entry| entry.ino == ino).ok_or(Errno::ENOENT)?;
        Ok([(name.directory, self.directory(job, name.directory)?), (ino, self.target(job, ino)?)])
    }

    fn apply_change(&mut self, job: &mut Job, client: u64, change: &Change) -> Step<()> {
        let ino = change.ino;
        let inos = Vec::from_iter(change.inos());
        if inos.iter().any(|&ino| self.exclusive.holder(ino) != Some(client)) {
            return Err(Errno::EPERM.into());
        }
        let mut stored = BTreeMap::new();
        match &change.kind {
            ChangeKind::Create { name, .. } => {
                // After a reconnect, only the index can show that the number is unused.
                let is_unused = self.exclusive.is_unused(client, ino)
                    || ((FIRST_INO..self.volume.next_ino).contains(&ino)
                        && self.get::<Inode>(job, &Key::Inode(ino))?.is_none());
                is_unused.then_some(()).ok_or(Errno::EINVAL)?;
                stored.insert(name.directory, self.vacancy(job, name, &change.caller)?);
            }
            ChangeKind::Remove { name, .. } => stored.extend(self.named(job, name, ino)?),
            &ChangeKind::Rename { ref from, ref to, replaced, .. } => {
                stored.extend(self.named(job, from, ino)?);
                if replaced == 0 {
                    stored.insert(to.directory, self.vacancy(job, to, &change.caller)?);
                } else {
                    stored.extend(self.named(job, to, replaced)?);
                }
            }
            ChangeKind::SetAttr(_) | ChangeKind::SetXattr { .. } => {
                stored.insert(ino, self.inode(job, ino)?);
            }
        }
        self.exclude(job, &inos, job.client)?;
        self.put_edit(&change.plan(&stored)?);
        if let ChangeKind::Create { write, .. } = change.kind {
            self.leases.adopt(client, ino);
            self.exclusive.note_created(client, ino);
            if write {
                self.put_grant(ino, Writer { client, grant: FIRST_GRANT, window: FIRST_WINDOW }, None, 0);
            }
        }
        Ok(())
    }
}
