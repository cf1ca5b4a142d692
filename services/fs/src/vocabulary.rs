//! The values that the library's calls take and return.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mds_state::{Errno, FileKind, INO_BITS, Ino, Inode, Timestamp};

/// The result of a file system call.
pub type Result<T> = std::result::Result<T, Errno>;

/// Identifies an inode, live or in a snapshot. It is stable across restarts and never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InodeId {
    /// The inode number. Its upper 24 bits are the id of the subvolume, or zero in the root volume.
    pub ino: u64,
    /// [`Self::LIVE`], [`Self::SNAPSHOT_DIRECTORY`] or the number of a snapshot.
    pub snapshot: u64,
}

impl InodeId {
    /// The inode as it is now.
    pub const LIVE: u64 = 0;
    /// The `.snap` directory of the inode.
    pub const SNAPSHOT_DIRECTORY: u64 = u64::MAX;

    /// The live inode with this number.
    pub const fn live(ino: u64) -> Self {
        Self { ino, snapshot: Self::LIVE }
    }

    pub(crate) fn prefix(self) -> u64 {
        self.ino >> INO_BITS
    }

    /// The inode number within the volume.
    pub(crate) fn number(self) -> Ino {
        self.ino & ((1 << INO_BITS) - 1)
    }

    /// Another inode of the same volume and snapshot.
    pub(crate) fn sibling(self, number: Ino) -> Self {
        Self { ino: self.prefix() << INO_BITS | number, ..self }
    }
}

/// The attributes of an inode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attr {
    /// The inode.
    pub id: InodeId,
    /// The file type.
    pub kind: FileKind,
    /// The permission, set-id and sticky bits.
    pub mode: u32,
    /// The link count.
    pub nlink: u32,
    /// The owner.
    pub uid: u32,
    /// The group.
    pub gid: u32,
    /// The device number of a device file.
    pub rdev: u64,
    /// Bytes of a file or a symbolic link; entries of a directory.
    pub size: u64,
    /// Units of 512 bytes up to the end of the written data. Small and punched holes count as data.
    pub blocks: u64,
    /// The access time. Reads do not change it.
    pub atime: Timestamp,
    /// The modification time.
    pub mtime: Timestamp,
    /// The change time.
    pub ctime: Timestamp,
    /// The creation time.
    pub btime: Timestamp,
    /// Increases with every change of the inode or its data.
    pub version: u64,
}

impl Attr {
    pub(crate) fn of(id: InodeId, inode: &Inode) -> Self {
        let &Inode { kind, mode, nlink, uid, gid, rdev, size, atime, mtime, ctime, btime, .. } = inode;
        let version = ctime.seconds.cast_unsigned().wrapping_mul(1_000_000_000).wrapping_add(ctime.nanoseconds.into());
        let blocks = inode.holes.data_bytes(inode.data_end).div_ceil(512);
        Self { id, kind, mode, nlink, uid, gid, rdev, size, blocks, atime, mtime, ctime, btime, version }
    }
}

/// An entry of a directory listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirEntry {
    /// The entry's name.
    pub name: Vec<u8>,
    /// The inode that the entry names.
    pub id: InodeId,
    /// The type of that inode.
    pub kind: FileKind,
    /// The position after this entry. It is below 2^63 and stays valid whatever changes in the directory.
    pub next: u64,
}

/// An open file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Handle(pub u64);

/// The capacity of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StatFs {
    /// The quota, or else the used and the available bytes of the data pool.
    pub total_bytes: u64,
    /// The bytes that can still be written.
    pub free_bytes: u64,
    /// The inodes in use plus `free_files`.
    pub files: u64,
    /// A nominal number of inodes that can still be created.
    pub free_files: u64,
}

/// Converts a time of the standard library.
pub fn timestamp(time: SystemTime) -> Timestamp {
    let seconds = |span: Duration| i64::try_from(span.as_secs()).unwrap_or(i64::MAX);
    match time.duration_since(UNIX_EPOCH).map_err(|error| error.duration()) {
        Ok(span) => Timestamp { seconds: seconds(span), nanoseconds: span.subsec_nanos() },
        Err(span) if span.subsec_nanos() == 0 => Timestamp { seconds: -seconds(span), nanoseconds: 0 },
        Err(span) => Timestamp { seconds: -seconds(span) - 1, nanoseconds: 1_000_000_000 - span.subsec_nanos() },
    }
}

/// Converts to a time of the standard library. A time outside its range becomes the Unix epoch.
pub fn system_time(time: Timestamp) -> SystemTime {
    let span = Duration::from_secs(time.seconds.unsigned_abs());
    let whole = if time.seconds < 0 { UNIX_EPOCH.checked_sub(span) } else { UNIX_EPOCH.checked_add(span) };
    whole.and_then(|whole| whole.checked_add(Duration::from_nanos(time.nanoseconds.into()))).unwrap_or(UNIX_EPOCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_before_and_after_the_epoch_survive_conversion() {
        for (seconds, nanoseconds) in [(0, 0), (-1, 0), (-1, 1), (-5, 999_999_999), (1 << 33, 7)] {
            let time = Timestamp { seconds, nanoseconds };
            assert_eq!(timestamp(system_time(time)), time);
        }
    }
}
