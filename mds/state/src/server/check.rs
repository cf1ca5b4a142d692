//! The online consistency check: scans the volume or a snapshot, and applies the repairs that the checker proposes.
//!
//! Clients go on during the scan. The checker also receives their changes, so it has the current state when the scan
//! ends. Only a repair then freezes the volume.
//!
//! Each repair is a journal record of its own. A check that is interrupted is simply run again.

use std::{collections::VecDeque, mem, time::Duration};

use types::Time;

use super::{
    Server,
    edit::Edit,
    jobs::{Job, Step},
};
use crate::{
    Errno, FileKind, Ino, Inode, OBJECT_BYTES, ROOT,
    change_log::SCAN_PREFIX,
    checker::{Checker, Repair, Shape},
    format::{self, Change, Key},
    grants::Ending,
    protocol::{CheckReport, Name, NewInode},
};

/// The stored window of the search for a rebuilt inode's data. Only an older MDS limits its search to the window.
const REBUILD_WINDOW_BYTES: u64 = 4096 * OBJECT_BYTES;
/// Holds the grant of that search. No session has this id, so a new MDS also finishes the probe.
pub(super) const REBUILD_CLIENT: u64 = 0;

/// How long the keys of a checked snapshot wait for the check of the next one.
const KEPT_FOR: Duration = Duration::from_secs(10);

/// The keys of the snapshot that was checked last. A later snapshot with the same generation of the change log has the
/// same leaves, so its check reads only that log. While no snapshot has problems, it also examines only those keys.
#[derive(Debug)]
pub(super) struct CheckedSnapshot {
    client: Option<u64>,
    snapshot: u64,
    generation: u64,
    checker: Box<Checker>,
    has_problems: bool,
    pub until: Time,
}

#[derive(Debug)]
pub(super) enum Check {
    /// `from` is `None` after the last page.
    Scanning {
        checker: Box<Checker>,
        from: Option<Vec<u8>>,
        /// The generation of a snapshot's change log.
        generation: Option<u64>,
    },
    Repairing {
        report: CheckReport,
        repairs: VecDeque<Repair>,
    },
}

impl Server {
    pub(super) fn check(&mut self, job: &mut Job, repair: bool) -> Step<CheckReport> {
        let mut check = match job.check.take() {
            Some(check) => check,
            None => Box::new(self.start_check(job)?),
        };
        let step = self.advance_check(job, &mut check, repair);
        job.check = Some(check);
        step
    }

    fn start_check(&mut self, job: &mut Job) -> Step<Check> {
        let (mut checker, mut from, mut generation) =
            (Box::new(Checker::new(self.volume.seed)), Some(Vec::new()), None);
        if job.snapshot != 0
            && let Some((_, described)) = self.scan(job, SCAN_PREFIX, &[], 1)?.0.pop()
        {
            let (found, changes): (u64, Vec<Change>) = format::decode(&described).map_err(|_| Errno::EIO)?;
            let precedes = |last: &CheckedSnapshot| {
                (last.client, last.generation) == (job.client, found) && last.snapshot < job.snapshot
            };
            if let Some(mut last) = self.checked_snapshot.take().filter(precedes) {
                if let Some(report) = last.checker.update(&changes).filter(|_| !last.has_problems) {
                    let (snapshot, until) = (job.snapshot, self.now.time + KEPT_FOR);
                    self.checked_snapshot = Some(CheckedSnapshot { snapshot, until, ..last });
                    return Ok(Check::Repairing { report, repairs: VecDeque::new() });
                }
                (checker, from) = (last.checker, None);
            }
            generation = Some(found);
        }
        Ok(Check::Scanning { checker, from, generation })
    }

    fn advance_check(&mut self, job: &mut Job, check: &mut Check, repair: bool) -> Step<CheckReport> {
        loop {
            match check {
                Check::Scanning { checker, from, generation } => {
                    let is_live = job.snapshot == 0;
                    if is_live {
                        self.store.follow(job.id).iter().for_each(|(key, value)| checker.set(key, value.as_deref()));
                    }
                    while let Some(start) = from {
                        let (entries, next) = self.scan(job, &[], start, 1000)?;
                        entries.iter().for_each(|(key, value)| checker.set(key, Some(value)));
                        *from = next;
                    }
                    if repair {
                        self.freeze(job)?;
                    }
                    self.store.stop_following(job.id);
                    let kept = generation.map(|generation| (generation, checker.clone()));
                    let (report, repairs) = mem::take(checker).finish(is_live.then_some(&self.volume));
                    if let Some((generation, checker)) = kept {
                        let has_problems = report.problem_count > 0;
                        let (client, snapshot, until) = (job.client, job.snapshot, self.now.time + KEPT_FOR);
                        self.checked_snapshot =
                            Some(CheckedSnapshot { client, snapshot, generation, checker, has_problems, until });
                    }
                    if !repair {
                        return Ok(report);
                    }
                    // Write-backs may run from now on.
                    self.jobs.wake_stalled();
                    *check = Check::Repairing { report, repairs: repairs.into() };
                }
                Check::Repairing { report, repairs } => {
                    let Some(next) = repairs.front() else {
                        self.is_salvaged &= !repair;
                        return Ok(CheckReport { is_repaired: report.problem_count > 0, ..mem::take(report) });
                    };
                    self.await_journal(job)?;
                    // The repair is not the requester's change: it recalls every lease and grants none.
                    let client = job.client.take();
                    let step = self.repair(job, next);
                    job.client = client;
                    self.updates.entries.clear();
                    step?;
                    self.store.end_record();
                    self.unpin(job);
                    repairs.pop_front();
                }
            }
        }
    }

    fn repair(&mut self, job: &mut Job, repair: &Repair) -> Step<()> {
        match repair {
            &Repair::Totals { files, bytes, next_ino } => {
                (self.volume.files, self.volume.bytes, self.volume.next_ino) = (files, bytes, next_ino);
                self.put_volume();
            }
            Repair::Delete(key) => {
                if let Some(Key::Entry(directory, _)) = Key::decode(key) {
                    self.exclude(job, &[directory], None)?;
                }
                self.store.change(key.clone(), None);
            }
            &Repair::Rebuild(ino, kind) => {
                self.exclude(job, &[ino], None)?;
                let mode = if kind == FileKind::Directory { 0o700 } else { 0o600 };
                self.put_inode(ino, None, &Inode::rebuilt(kind, mode, self.now.wall));
                if kind == FileKind::File && !self.is_salvaged && !self.trims.contains_key(&ino) {
                    self.search_data(ino);
                }
            }
            &Repair::Reshape(ino, Shape { nlink, entries, parent }) => self.amend(job, ino, |inode| {
                (inode.nlink, inode.parent) = (nlink, parent);
                if inode.is_directory() {
                    inode.size = entries;
                }
            })?,
            Repair::ForgetXattr(ino, name) => {
                self.amend(job, *ino, |inode| inode.xattrs.retain(|known| known != name))?
            }
            &Repair::Orphan(ino) => {
                self.put(&Key::Orphan(ino), &());
                self.note_orphan(ino);
            }
            &Repair::Attach(ino) => self.attach(job, ino)?,
        }
        Ok(())
    }

    /// Probes all of a rebuilt file, which gets its size from the result.
    fn search_data(&mut self, ino: Ino) {
        let writer = format::Writer { client: REBUILD_CLIENT, grant: 0, window: 0..REBUILD_WINDOW_BYTES };
        self.put_grant(ino, writer, None, 0);
        self.end_grant(ino, REBUILD_CLIENT, Ending::Probe);
    }

    fn amend(&mut self, job: &mut Job, ino: Ino, change: impl FnOnce(&mut Inode)) -> Step<()> {
        let stored: Inode = self.get(job, &Key::Inode(ino))?.ok_or(Errno::EIO)?;
        let mut edit = Edit::default();
        change(edit.inode(ino, &stored));
        self.commit(job, edit)
    }

    /// Gives an inode the name `/lost+found/#INO`. Either component gets a `+` while another file has its name.
    fn attach(&mut self, job: &mut Job, ino: Ino) -> Step<()> {
        let mut name = Name { directory: ROOT, name: b"lost+found".to_vec() };
        while self.entry(job, &name)?.is_some_and(|entry| entry.kind != FileKind::Directory) {
            name.name.push(b'+');
        }
        let directory = match self.entry(job, &name)? {
            Some(entry) => entry.ino,
            None => {
                let new = NewInode { kind: FileKind::Directory, mode: 0o700, umask: 0, rdev: 0, target: Vec::new() };
                self.create(job, &name, &new, &crate::COPIER, false)?
            }
        };
        let (parent, stored) = (self.directory(job, directory)?, self.target(job, ino)?);
        let mut name = Name { directory, name: format!("#{ino}").into_bytes() };
        while self.entry(job, &name)?.is_some() {
            name.name.push(b'+');
        }
        let mut edit = Edit::default();
        edit.inode(ino, &stored).parent = if stored.is_directory() { directory } else { 0 };
        edit.add_entry(&name, &parent, ino, stored.kind);
        self.commit(job, edit)
    }
}
