//! A record, outside RocksDB, of how far the database was synced.
//!
//! RocksDB cannot tell a write that a power failure cut short from a synced write that was damaged or deleted later: both
//! end the replay of its write-ahead log. The mark tells them apart. It is synced after the database and before the write
//! is acknowledged, so a database that recovers to a lower sequence number has lost acknowledged data.
//!
//! The file holds the sequence number and its bitwise complement, as two little-endian `u64`. It is overwritten in place
//! within one sector. Its lock is held for as long as the database is open.

use std::{
    fs::File,
    io::{self, ErrorKind},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use nix::fcntl::{Flock, FlockArg};
use types::{Error, Result};

/// The name of the file, which lies beside the database's directory so that it outlives the loss of that directory.
pub(crate) const SYNC_MARK_FILE: &str = "synced";

#[derive(Debug)]
pub(super) struct SyncMark {
    file: Flock<File>,
    path: PathBuf,
}

fn failed(doing: &str, path: &Path, error: &io::Error) -> Error {
    Error::internal(format!("cannot {doing} {}: {error}", path.display()))
}

impl SyncMark {
    /// Opens or creates the mark of the database at `store`. Fails with `Retry` while the database is open elsewhere.
    pub fn lock(store: &Path) -> Result<Self> {
        let path = store.with_file_name(SYNC_MARK_FILE);
        let open = || {
            let file = File::options().read(true).write(true).create(true).truncate(false).open(&path)?;
            if file.metadata()?.len() == 0 {
                File::open(path.with_file_name("."))?.sync_all()?;
            }
            Ok(file)
        };
        let file = open().map_err(|error| failed("open", &path, &error))?;
        let file = Flock::lock(file, FlockArg::LockExclusiveNonblock)
            .map_err(|_| Error::retry(format!("the monitor store {} is in use", store.display())))?;
        Ok(Self { file, path })
    }

    /// The recorded sequence number. `None` if there is none, as in a directory of the first release, or if the mark
    /// itself is damaged or unreadable.
    pub fn read(&self) -> Result<Option<u64>> {
        let mut halves = [[0; 8]; 2];
        match self.file.read_exact_at(halves.as_flattened_mut(), 0) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(None),
            // A bad sector. Zeros are no valid mark.
            Err(error) if platform::is_bad_sector(&error) => halves = [[0; 8]; 2],
            Err(error) => return Err(failed("read", &self.path, &error)),
        }
        let [sequence, complement] = halves.map(u64::from_le_bytes);
        if sequence != !complement {
            tracing::warn!(path = %self.path.display(), "the sync mark is damaged; relying on the store's checksums");
            return Ok(None);
        }
        Ok(Some(sequence))
    }

    /// Durably records that the database is synced through `sequence`.
    pub fn write(&self, sequence: u64) -> Result<()> {
        let halves = [sequence, !sequence].map(u64::to_le_bytes);
        let write = || self.file.write_all_at(halves.as_flattened(), 0);
        // The kernel cannot change a part of an unreadable block. An emptied file gets a new one.
        let written = write().or_else(|_| self.file.set_len(0).and_then(|()| write()));
        written.and_then(|()| self.file.sync_data()).map_err(|error| failed("write", &self.path, &error))
    }
}
