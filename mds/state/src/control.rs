//! Requests about a volume as a whole (decision 0480), and for the delegation of locks. Since release 4.
//!
//! Each travels as the name in a `GetXattr` of inode zero, to which an older MDS replies with `ESTALE`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Ino, format, protocol::Operation};

/// No file has this number.
pub(crate) const CONTROL_INO: Ino = 0;
/// The name of the sessions of a mirror. It counts only with the right to administer the file system.
pub const MIRROR_SESSION: &str = "ika.mirror";
/// Begins the names of the snapshots that only a mirror may create and remove.
pub const MIRROR_SNAPSHOT_PREFIX: &str = ".mirror.";
/// How long a pause lasts at most, from the arrival of its request.
pub const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The serial of a `Recall` that concerns the delegation of a file's locks, and no lease.
pub const LOCKS_RECALL: u64 = u64::MAX;

/// A request that `Operation` has no variant for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Control {
    /// Fails with `EROFS` if the session may not write now.
    CheckWritable,
    /// Refuses or allows the changes of all sessions but a mirror's. Only a mirror may request it.
    SetReadOnly(bool),
    /// Replies when no client can change the volume. Fails with `ETIMEDOUT` after [`PAUSE_MAX`].
    Pause,
    /// Takes a snapshot and ends the session's pause. Fails with `ETIMEDOUT` if the pause has already ended.
    SnapshotPaused(String),
    /// Ends the session's pause, if it has one.
    Resume,
    /// Reads a snapshot's inodes from this key on. `Outcome::Value` has the encoded entries and the next key.
    ScanInodes(Vec<u8>),
    /// Reads a snapshot's directory entries as `ScanInodes` reads its inodes.
    ScanEntries(Vec<u8>),
    /// Takes `Lock::DELEGATION` on a file. Fails with `EAGAIN` if the file has any lock. Since release 5.
    DelegateLocks(Ino),
}

impl From<&Control> for Operation {
    fn from(control: &Control) -> Self {
        Self::GetXattr { ino: CONTROL_INO, name: format::encode(control) }
    }
}
