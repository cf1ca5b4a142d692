//! Snapshots of the whole volume: one self-managed snapshot in each pool, taken while nothing changes.

use super::{
    Server,
    jobs::{Job, Step, Work},
};
use crate::{
    Credentials, Errno, Io, IoResult, ROOT, check_name,
    format::{Key, Snapshot, SnapshotIds},
    protocol::{Context, SnapshotInfo},
};

/// Snapshots of one volume. Every write carries their ids.
const SNAPSHOTS_MAX: usize = 512;

impl Server {
    /// The snapshot context of the pool that `id` selects.
    pub(super) fn context(&self, id: impl Fn(SnapshotIds) -> u64) -> Context {
        let existing = self.snapshots.values().filter(|snapshot| !snapshot.is_removed);
        Context { newest: id(self.volume.newest_ids), snapshots: existing.map(|snapshot| id(snapshot.ids)).collect() }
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
    pub(super) fn freeze(&mut self, job: &Job) -> Step<()> {
        self.await_thaw(job)?;
        self.frozen_by = Some(job.id);
        self.recall_grants(self.grants.files());
        if !self.recall_all_exclusive() && self.grants.is_empty() { Ok(()) } else { Err(self.jobs.stall(job)) }
    }

    pub(super) fn create_snapshot(&mut self, job: &mut Job, name: &str, caller: &Credentials) -> Step<u64> {
        check_name(name.as_bytes())?;
        self.check_snapshot_permission(job, caller)?;
        if matches!(name, "." | "..") || self.find_snapshot(name).is_some() {
            return Err(Errno::EEXIST.into());
        }
        if self.snapshots.len() >= SNAPSHOTS_MAX {
            return Err(Errno::EMLINK.into());
        }
        if self.config.is_full {
            return Err(Errno::ENOSPC.into());
        }
        self.freeze(job)?;
        if self.store.checkpoint < *job.flush_through.get_or_insert(self.store.newest) {
            return Err(self.jobs.stall(job));
        }
        let IoResult::Snapshot(ids) = self.perform(job, |_| Io::AllocateSnapshot)? else {
            return Err(Errno::EIO.into());
        };
        let number = self.volume.newest_snapshot + 1;
        (self.volume.newest_snapshot, self.volume.newest_ids) = (number, ids);
        self.put_volume();
        let snapshot = Snapshot { name: name.to_owned(), created: self.now.wall, ids, is_removed: false };
        self.put(&Key::Snapshot(number), &snapshot);
        self.snapshots.insert(number, snapshot);
        Ok(number)
    }

    pub(super) fn remove_snapshot(&mut self, job: &Job, name: &str, caller: &Credentials) -> Step<u64> {
        self.check_snapshot_permission(job, caller)?;
        let number = self.find_snapshot(name).ok_or(Errno::ENOENT)?;
        self.mark_snapshot_removed(number);
        Ok(number)
    }

    /// Only the superuser and the owner of the root directory manage snapshots. The kernel cannot check that.
    fn check_snapshot_permission(&mut self, job: &Job, caller: &Credentials) -> Step<()> {
        if caller.uid == 0 || caller.uid == self.inode(job, ROOT)?.uid { Ok(()) } else { Err(Errno::EPERM.into()) }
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
        self.perform(job, |server| Io::RemoveSnapshot(server.snapshots[&number].ids))?;
        self.delete(&Key::Snapshot(number));
        self.snapshots.remove(&number);
        Ok(())
    }
}
