//! Snapshots of the whole volume: one self-managed snapshot in each pool, taken while nothing changes.

use std::time::Duration;

use super::{
    Server,
    jobs::{Job, Step, Work},
};
use crate::{
    Credentials, Errno, Io, IoResult, ROOT, check_name,
    control::MIRROR_SNAPSHOT_PREFIX,
    deferred::ALL_EXCLUSIVE,
    format::{self, Key, Snapshot, SnapshotIds},
    protocol::{Context, SnapshotInfo},
};

/// Snapshots of one volume. Every write carries their ids.
const SNAPSHOTS_MAX: usize = 512;
/// How long a job's first freeze waits for a client. Each further freeze waits twice as long, so slow writers succeed.
const FREEZE_PATIENCE: Duration = Duration::from_secs(1);

impl Server {
    /// The snapshot context of the pool that `id` selects.
    pub(super) fn context(&self, id: impl Fn(SnapshotIds) -> u64) -> Context {
        let existing = self.snapshots.values().filter(|snapshot| !snapshot.is_removed);
        let snapshots = format::distinct_ids(existing.map(|snapshot| id(snapshot.ids)));
        Context { newest: id(self.volume.newest_ids), snapshots }
    }

    /// The snapshot context of the metadata pool.
    #[doc(hidden)]
    pub fn metadata_context(&self) -> Context {
        self.context(|ids| ids.metadata)
    }

    pub(super) fn list_snapshots(&self) -> Vec<SnapshotInfo> {
        let existing = self.snapshots.iter().filter(|(_, snapshot)| !snapshot.is_removed);
        existing
            .map(|(&number, Snapshot { name, created, ids, .. })| SnapshotInfo {
                number,
                name: name.clone(),
                created: *created,
                data_snapshot: ids.data,
            })
            .collect()
    }

    fn find_snapshot(&self, name: &str) -> Option<u64> {
        self.snapshots
            .iter()
            .find(|(_, snapshot)| !snapshot.is_removed && snapshot.name == name)
            .map(|(&number, _)| number)
    }

    /// Stops all changes until the job has finished, and waits until every write grant and exclusive lease has ended.
    /// While a client is late with that, the other clients go on.
    pub(super) fn freeze(&mut self, job: &mut Job) -> Step<()> {
        self.await_thaw(job)?;
        let patience = FREEZE_PATIENCE.saturating_mul(2u32.saturating_pow(job.freezes.saturating_sub(1)));
        let is_awaited = |(client, ino)| ino == ALL_EXCLUSIVE || self.grants.may_write(ino, client);
        if job.flush_through.is_none() && self.leases.late_recalls(self.now.time, patience).any(is_awaited) {
            if self.frozen_by.take().is_some() {
                self.jobs.wake_stalled();
            }
        } else {
            job.freezes += u32::from(self.frozen_by.replace(job.id).is_none());
            self.recall_grants(self.grants.files());
            if !self.recall_all_exclusive() && self.grants.is_empty() {
                return Ok(());
            }
        }
        self.jobs.wake_at_tick(job);
        Err(self.jobs.stall(job))
    }

    pub(super) fn create_snapshot(
        &mut self,
        job: &mut Job,
        client: u64,
        name: &str,
        caller: &Credentials,
    ) -> Step<u64> {
        self.check_snapshot_permission(job, client, caller)?;
        check_name(name.as_bytes())?;
        self.check_not_reserved(client, name)?;
        if matches!(name, "." | "..") || self.find_snapshot(name).is_some() {
            return Err(Errno::EEXIST.into());
        }
        if self.snapshots.len() >= SNAPSHOTS_MAX {
            return Err(Errno::EMLINK.into());
        }
        if self.config.is_full {
            return Err(Errno::ENOSPC.into());
        }
        if self.is_read_only_for(client) {
            // A sync may be half done, so the snapshot shows the last complete one.
            let Snapshot { created, ids, .. } = *self.last_complete_sync().ok_or(Errno::EBUSY)?;
            return Ok(self.add_snapshot(Snapshot { name: name.to_owned(), created, ids, is_removed: false }));
        }
        self.freeze(job)?;
        if self.store.checkpoint < *job.flush_through.get_or_insert(self.store.newest) {
            return Err(self.jobs.stall(job));
        }
        let IoResult::Snapshot(ids) = self.perform(job, |_| Io::AllocateSnapshot)? else {
            return Err(Errno::EIO.into());
        };
        self.volume.newest_ids = ids;
        Ok(self.add_snapshot(Snapshot { name: name.to_owned(), created: self.now.wall, ids, is_removed: false }))
    }

    /// The newest mirror snapshot that was taken while the volume was read-only.
    fn last_complete_sync(&self) -> Option<&Snapshot> {
        let later = self.snapshots.range(self.read_only?.after_snapshot.saturating_add(1)..).map(|(_, later)| later);
        later.rev().find(|snapshot| !snapshot.is_removed && snapshot.name.starts_with(MIRROR_SNAPSHOT_PREFIX))
    }

    fn add_snapshot(&mut self, snapshot: Snapshot) -> u64 {
        let number = self.unused_snapshot_number();
        self.volume.newest_snapshot = number;
        self.put_volume();
        self.put(&Key::Snapshot(number), &snapshot);
        self.snapshots.insert(number, snapshot);
        number
    }

    pub(super) fn remove_snapshot(&mut self, job: &Job, client: u64, name: &str, caller: &Credentials) -> Step<u64> {
        self.check_snapshot_permission(job, client, caller)?;
        self.check_not_reserved(client, name)?;
        let number = self.find_snapshot(name).ok_or(Errno::ENOENT)?;
        self.mark_snapshot_removed(number);
        Ok(number)
    }

    /// Only the superuser and the owner of the root directory manage snapshots. The kernel cannot check that.
    pub(super) fn check_snapshot_permission(&mut self, job: &Job, client: u64, caller: &Credentials) -> Step<()> {
        let is_allowed =
            self.session(client).access().snapshots && (caller.uid == 0 || caller.uid == self.inode(job, ROOT)?.uid);
        if is_allowed { Ok(()) } else { Err(Errno::EPERM.into()) }
    }

    fn check_not_reserved(&self, client: u64, name: &str) -> Result<(), Errno> {
        if name.starts_with(MIRROR_SNAPSHOT_PREFIX) && !self.is_mirror(client) { Err(Errno::EPERM) } else { Ok(()) }
    }

    pub(super) fn mark_snapshot_removed(&mut self, number: u64) {
        if let Some(snapshot) = self.snapshots.get_mut(&number).filter(|snapshot| !snapshot.is_removed) {
            snapshot.is_removed = true;
            let snapshot = snapshot.clone();
            self.put(&Key::Snapshot(number), &snapshot);
            self.jobs.spawn(Work::RemoveSnapshot(number));
        }
    }

    pub(super) fn remove_pool_snapshots(&mut self, job: &mut Job, number: u64) -> Step<()> {
        let ids = self.snapshots[&number].ids;
        // The last of the snapshots that share the ids removes them.
        if self.snapshots.iter().all(|(&other, snapshot)| other == number || snapshot.ids != ids) {
            self.perform(job, |_| Io::RemoveSnapshot(ids))?;
        }
        self.delete(&Key::Snapshot(number));
        self.snapshots.remove(&number);
        Ok(())
    }
}
