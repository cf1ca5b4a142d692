//! Requests about a volume as a whole (decision 0480). Since release 4.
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

/// A request about the whole volume.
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
}

impl From<&Control> for Operation {
    fn from(control: &Control) -> Self {
        Self::GetXattr { ino: CONTROL_INO, name: format::encode(control) }
    }
}
