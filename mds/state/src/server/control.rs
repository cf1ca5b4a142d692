//! Control requests: the read-only state of a mirror's secondary, pauses, and scans of snapshots.
//!
//! The read-only state is durable. A pause is not: it ends with its connection, and so with this MDS.

use types::Time;

use super::{
    Server,
    jobs::{Job, Step, Work},
};
use crate::{
    Credentials, Errno,
    control::{Control, MIRROR_SESSION, PAUSE_MAX},
    format::{self, Completed, ENTRY_PREFIX, INODE_PREFIX, READ_ONLY_KEY, ReadOnly},
    protocol::{Outcome, Request},
};

/// Keys in one reply to a scan.
const SCANNED_KEYS: u32 = 1000;

impl Server {
    pub(super) fn is_mirror(&self, client: u64) -> bool {
        self.sessions.get(client).is_some_and(|it| it.name() == Some(MIRROR_SESSION) && it.access().administer)
    }

    /// Whether the volume refuses the client's changes although its capabilities may allow them.
    pub(super) fn is_read_only_for(&self, client: u64) -> bool {
        self.read_only.is_some() && !self.is_mirror(client)
    }

    pub(super) fn may_write(&self, client: u64) -> bool {
        self.sessions.get(client).is_some_and(|session| session.access().write) && !self.is_read_only_for(client)
    }

    pub(super) fn control(&mut self, job: &mut Job, client: u64, request: &Request, encoded: &[u8]) -> Step<Outcome> {
        let done = |()| Outcome::Done(0);
        let result = match (format::decode(encoded).map_err(|_| Errno::EOPNOTSUPP)?, request.snapshot) {
            (Control::ScanInodes(from), 1..) => return self.scan_snapshot(job, INODE_PREFIX, &from),
            (Control::ScanEntries(from), 1..) => return self.scan_snapshot(job, ENTRY_PREFIX, &from),
            (Control::ScanInodes(_) | Control::ScanEntries(_), _) | (_, 1..) => return Err(Errno::EINVAL.into()),
            (Control::Resume, _) => {
                self.end_pause(client);
                return Ok(Outcome::Done(0));
            }
            (Control::DelegateLocks(ino), _) => self.delegate_locks(job, client, ino).map(|()| ino)?,
            _ if !self.may_write(client) => return Err(Errno::EROFS.into()),
            (Control::CheckWritable, _) => return Ok(Outcome::Done(0)),
            (Control::Pause, _) => return self.pause(job, client, &request.caller).map(done),
            (Control::SetReadOnly(is_read_only), _) => self.set_read_only(job, client, is_read_only).map(|()| 0)?,
            (Control::SnapshotPaused(name), _) => self.snapshot_paused(job, client, &name, &request.caller)?,
        };
        self.put_completed(client, request.slot, Completed { sequence: request.sequence, result });
        Ok(Outcome::Done(result))
    }

    fn scan_snapshot(&mut self, job: &mut Job, prefix: &[u8], from: &[u8]) -> Step<Outcome> {
        if !from.is_empty() && (!from.starts_with(prefix) || from.len() > format::SCAN_KEY_BYTES_MAX) {
            return Err(Errno::EINVAL.into());
        }
        Ok(Outcome::Value(format::encode(&self.scan(job, prefix, from, SCANNED_KEYS)?)))
    }

    /// The freeze makes every write that has returned durable. The requests that wait for it are then refused.
    fn set_read_only(&mut self, job: &mut Job, client: u64, is_read_only: bool) -> Step<()> {
        if !self.is_mirror(client) {
            return Err(Errno::EPERM.into());
        }
        if self.read_only.is_some() == is_read_only {
            return Ok(());
        }
        if is_read_only {
            self.freeze(job)?;
        } else {
            self.await_thaw(job)?;
        }
        self.read_only = is_read_only.then_some(ReadOnly { after_snapshot: self.volume.newest_snapshot });
        self.store.change(READ_ONLY_KEY.to_vec(), self.read_only.as_ref().map(format::encode));
        // The next `Welcome` tells each client whether it may open files for writing.
        let others: Vec<u64> = self.sessions.iter().map(|(other, _)| other).filter(|&it| !self.is_mirror(it)).collect();
        others.into_iter().for_each(|other| self.close_connection(other));
        Ok(())
    }

    fn pause(&mut self, job: &mut Job, client: u64, caller: &Credentials) -> Step<()> {
        let until = *job.deadline.get_or_insert(self.now.time + PAUSE_MAX);
        if self.now.time >= until {
            return Err(Errno::ETIMEDOUT.into());
        }
        self.jobs.wake_at_tick(job);
        self.check_snapshot_permission(job, client, caller)?;
        self.end_pause(client);
        self.freeze(job)?;
        self.frozen_by = Some(self.jobs.spawn(Work::Pause { client, until }));
        Ok(())
    }

    /// The volume stays frozen as long as this job waits.
    pub(super) fn hold_pause(&mut self, job: &Job, until: Time) -> Step<()> {
        if self.now.time < until { Err(self.jobs.wake_at_tick(job)) } else { Ok(()) }
    }

    pub(super) fn end_pause(&mut self, client: u64) {
        if let Some(holder) = self.frozen_by.filter(|&holder| self.jobs.is_pause_of(holder, client)) {
            self.cancel(holder);
        }
    }

    /// The request takes the freeze over from the pause, so nothing changes between the two.
    fn snapshot_paused(&mut self, job: &mut Job, client: u64, name: &str, caller: &Credentials) -> Step<u64> {
        if let Some(holder) = self.frozen_by.filter(|&holder| self.jobs.is_pause_of(holder, client)) {
            self.frozen_by = Some(job.id);
            self.cancel(holder);
        }
        if self.frozen_by != Some(job.id) {
            return Err(Errno::ETIMEDOUT.into());
        }
        self.create_snapshot(job, client, name, caller)
    }
}
