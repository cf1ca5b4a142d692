//! The losses of written data that no sync has reported yet. They outlive handles and sessions.

use std::{collections::BTreeMap, mem};

use mds_state::{Errno, Ino};

/// Files whose error is kept. The errors of the oldest inodes are dropped first.
const FILES_MAX: usize = 65_536;

#[derive(Debug)]
struct WriteError {
    errno: Errno,
    /// No `fsync` has reported the error. As in Linux, a handle that is opened later then reports it.
    is_unseen: bool,
}

#[derive(Debug, Default)]
pub(super) struct WriteErrors {
    /// The files that have lost written data since they were last synced without a handle. An NFS server commits that
    /// way, possibly after it has closed the handle that wrote.
    files: BTreeMap<Ino, WriteError>,
    /// The newest loss since the last `syncfs`.
    of_volume: Option<Errno>,
    count: u64,
}

impl WriteErrors {
    pub fn add(&mut self, ino: Ino, errno: Errno) {
        self.extend_to(ino, errno);
        self.of_volume = Some(errno);
        self.count += 1;
    }

    /// Records for one more inode a loss that was added before.
    pub fn extend_to(&mut self, ino: Ino, errno: Errno) {
        if self.files.len() >= FILES_MAX {
            self.files.pop_first();
        }
        self.files.insert(ino, WriteError { errno, is_unseen: true });
    }

    /// The number of losses so far, reported or not.
    pub fn count(&self) -> u64 {
        self.count
    }

    pub fn files(&self) -> impl Iterator<Item = Ino> {
        self.files.keys().copied()
    }

    pub fn contains(&self, ino: Ino) -> bool {
        self.files.contains_key(&ino)
    }

    pub fn unseen(&self, ino: Ino) -> Option<Errno> {
        self.files.get(&ino).filter(|error| error.is_unseen).map(|error| error.errno)
    }

    /// Returns the error if no handle has reported it. It stays for a sync without a handle.
    pub fn take_unseen(&mut self, ino: Ino) -> Option<Errno> {
        self.files.get_mut(&ino).and_then(|error| mem::take(&mut error.is_unseen).then_some(error.errno))
    }

    pub fn take(&mut self, ino: Ino) -> Option<Errno> {
        self.files.remove(&ino).map(|error| error.errno)
    }

    /// Leaves the errors of the files, because any program may call `sync` and ignore its result.
    pub fn take_of_volume(&mut self) -> Option<Errno> {
        self.of_volume.take()
    }
}
