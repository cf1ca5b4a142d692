//! Inodes, callers' credentials and the permission check that clients and the MDS share.

use serde::{Deserialize, Serialize};
use types::ClusterTime;

use crate::{Acl, Errno, Holes};

/// An inode number within one volume. Numbers are never reused.
pub type Ino = u64;

/// The root directory of a volume.
pub const ROOT: Ino = 1;
/// The width of an inode number. Clients put the volume id into the remaining bits.
pub const INO_BITS: u32 = 40;
/// Bytes in the name of a directory entry, an xattr or a snapshot.
pub const NAME_BYTES_MAX: usize = 255;
/// Bytes in a file.
pub const FILE_BYTES_MAX: u64 = 16 << 40;
/// Bytes of file data in one object.
pub const OBJECT_BYTES: u64 = 4 << 20;
/// The hidden directory of snapshots. The name is reserved in every directory.
pub const SNAPSHOT_DIRECTORY_NAME: &[u8] = b".snap";
/// The directory of subvolumes. The name is reserved in the root directory of a file system.
pub const SUBVOLUMES_NAME: &[u8] = b"volumes";
/// The xattr with the capabilities of a program. A change of the file's data removes it.
pub const CAPABILITIES_XATTR: &[u8] = b"security.capability";

/// `R_OK`.
pub const READ: u32 = 4;
/// `W_OK`.
pub const WRITE: u32 = 2;
/// `X_OK`.
pub const EXECUTE: u32 = 1;
/// `S_ISUID`.
pub const SET_UID: u32 = 0o4000;
/// `S_ISGID`.
pub const SET_GID: u32 = 0o2000;
pub(crate) const STICKY: u32 = 0o1000;

const NANOSECONDS: u32 = 1_000_000_000;
/// How far a wall clock may be from the cluster time and still be used for stamps.
const SKEW_SECONDS_MAX: i64 = 5;

/// A wall-clock time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Timestamp {
    /// Seconds since the Unix epoch; negative before it.
    pub seconds: i64,
    /// Nanoseconds after `seconds`, less than one billion.
    pub nanoseconds: u32,
}

impl Timestamp {
    /// Milliseconds since 1970, or zero for an earlier time.
    pub fn milliseconds(self) -> u64 {
        let fraction = u64::from(self.nanoseconds / 1_000_000);
        u64::try_from(self.seconds).map_or(0, |seconds| seconds.saturating_mul(1000).saturating_add(fraction))
    }

    /// Returns this time if it is later than `earlier`, and else one nanosecond after `earlier`.
    #[must_use]
    pub fn after(self, earlier: Self) -> Self {
        self.max(match earlier.nanoseconds.saturating_add(1) {
            nanoseconds if nanoseconds < NANOSECONDS => Self { seconds: earlier.seconds, nanoseconds },
            _ => Self { seconds: earlier.seconds.saturating_add(1), nanoseconds: 0 },
        })
    }

    /// Returns this reading of a wall clock, or the cluster time if the clock is wrong by more than five seconds.
    #[doc(hidden)]
    #[must_use]
    pub fn corrected(self, cluster: ClusterTime) -> Self {
        let seconds = |milliseconds: u64| (milliseconds / 1000).cast_signed();
        let is_near = |milliseconds| self.seconds.abs_diff(seconds(milliseconds)) <= SKEW_SECONDS_MAX.unsigned_abs();
        if is_near(cluster.confirmed_ms()) || is_near(cluster.wall_ms()) {
            return self;
        }
        Self { seconds: seconds(cluster.now_ms()), nanoseconds: (cluster.now_ms() % 1000) as u32 * 1_000_000 }
    }

    /// Whether only a wrong clock can have made this stamp. Two usable clocks may err in opposite directions.
    #[doc(hidden)]
    pub fn is_far_ahead_of(self, now: Self) -> bool {
        self.seconds > now.seconds.saturating_add(2 * SKEW_SECONDS_MAX + 2)
    }

    /// The stamp of a change at this time: later than the `previous` stamp, unless a wrong clock has made that one.
    pub(crate) fn succeeding(self, previous: Self) -> Self {
        if previous.is_far_ahead_of(self) { self } else { self.after(previous) }
    }

    pub(crate) fn is_valid(self) -> bool {
        self.nanoseconds < NANOSECONDS
    }
}

/// The type of a file. The order of the variants is part of the stored format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileKind {
    /// A regular file.
    File,
    /// A directory.
    Directory,
    /// A symbolic link.
    Symlink,
    /// A named pipe.
    Fifo,
    /// A Unix socket.
    Socket,
    /// A character device.
    CharDevice,
    /// A block device.
    BlockDevice,
}

impl FileKind {
    /// The `S_IFMT` bits of this type.
    pub fn mode_bits(self) -> u32 {
        match self {
            Self::File => 0o100_000,
            Self::Directory => 0o040_000,
            Self::Symlink => 0o120_000,
            Self::Fifo => 0o010_000,
            Self::Socket => 0o140_000,
            Self::CharDevice => 0o020_000,
            Self::BlockDevice => 0o060_000,
        }
    }

    /// The type that the `S_IFMT` bits of a mode name.
    pub fn from_mode(mode: u32) -> Option<Self> {
        [Self::File, Self::Directory, Self::Symlink, Self::Fifo, Self::Socket, Self::CharDevice, Self::BlockDevice]
            .into_iter()
            .find(|kind| kind.mode_bits() == mode & 0o170_000)
    }
}

/// The user on whose behalf an operation runs. The MDS trusts the client host to report it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// The user id. Zero has every privilege.
    pub uid: u32,
    /// The primary group.
    pub gid: u32,
    /// The supplementary groups.
    pub groups: Vec<u32>,
    /// The kernel has checked permissions and cleared set-id bits, so neither is done again.
    pub is_checked: bool,
}

impl Credentials {
    /// A caller whose permissions the file system checks.
    pub fn new(uid: u32, gid: u32, groups: Vec<u32>) -> Self {
        Self { uid, gid, groups, is_checked: false }
    }

    /// A caller whose permissions the kernel has checked.
    pub fn checked(uid: u32, gid: u32) -> Self {
        Self { uid, gid, groups: Vec::new(), is_checked: true }
    }

    /// The superuser.
    pub fn root() -> Self {
        Self::default()
    }

    /// Whether permission checks do not apply.
    pub fn is_privileged(&self) -> bool {
        self.is_checked || self.uid == 0
    }

    pub(crate) fn is_in_group(&self, gid: u32) -> bool {
        self.gid == gid || self.groups.contains(&gid)
    }

    pub(crate) fn may_keep_set_gid(&self, gid: u32) -> bool {
        self.is_privileged() || self.is_in_group(gid)
    }
}

/// An inode as it is stored and as it is sent to clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inode {
    /// The file type.
    pub kind: FileKind,
    /// The permission, set-id and sticky bits.
    pub mode: u32,
    /// The owner.
    pub uid: u32,
    /// The group.
    pub gid: u32,
    /// The link count. An inode with zero is an orphan, which is purged when no client has it open.
    pub nlink: u32,
    /// The device number of a device file.
    pub rdev: u64,
    /// Bytes of a file or a symbolic link; entries of a directory.
    pub size: u64,
    /// The offset from which a file has no data in its objects. At most `size`.
    pub data_end: u64,
    /// The access time. Reads do not change it.
    pub atime: Timestamp,
    /// The modification time.
    pub mtime: Timestamp,
    /// The change time. It increases strictly.
    pub ctime: Timestamp,
    /// The creation time.
    pub btime: Timestamp,
    /// The parent of a directory; zero for other types.
    pub parent: Ino,
    /// The target of a symbolic link.
    pub target: Vec<u8>,
    /// The access ACL, if it says more than `mode`.
    pub access_acl: Option<Acl>,
    /// The ACL that new entries of a directory inherit.
    pub default_acl: Option<Acl>,
    /// The names of the xattrs other than ACLs. The values have keys of their own.
    pub xattrs: Vec<Vec<u8>>,
    /// The large ranges of a file that have never been written.
    pub holes: Holes,
}

impl Inode {
    /// The replacement of a lost inode. Its creation time is zero, so any lost PG may have held its data.
    pub(crate) fn rebuilt(kind: FileKind, mode: u32, now: Timestamp) -> Self {
        Self { btime: Timestamp::default(), ..Self::new(kind, mode, (0, 0), now) }
    }

    /// An empty inode with one name.
    pub fn new(kind: FileKind, mode: u32, (uid, gid): (u32, u32), now: Timestamp) -> Self {
        Self {
            kind,
            mode: mode & 0o7777,
            uid,
            gid,
            nlink: if kind == FileKind::Directory { 2 } else { 1 },
            rdev: 0,
            size: 0,
            data_end: 0,
            atime: now,
            mtime: now,
            ctime: now,
            btime: now,
            parent: 0,
            target: Vec::new(),
            access_acl: None,
            default_acl: None,
            xattrs: Vec::new(),
            holes: Holes::default(),
        }
    }

    /// Whether the inode is a directory.
    pub fn is_directory(&self) -> bool {
        self.kind == FileKind::Directory
    }

    /// Checks a combination of [`READ`], [`WRITE`] and [`EXECUTE`] against the mode and the access ACL.
    pub fn check_access(&self, caller: &Credentials, wanted: u32) -> Result<(), Errno> {
        if wanted & WRITE != 0 {
            self.check_flags(&[crate::Flag::Immutable], caller)?;
        }
        let has = |bits: u32| bits & wanted == wanted;
        let is_allowed = match &self.access_acl {
            _ if caller.is_checked => true,
            _ if caller.uid == 0 => wanted & EXECUTE == 0 || self.is_directory() || self.mode & 0o111 != 0,
            _ if caller.uid == self.uid => has(self.mode >> 6),
            Some(acl) => acl.permits(caller, self.gid, wanted),
            None if caller.is_in_group(self.gid) => has(self.mode >> 3),
            None => has(self.mode),
        };
        if is_allowed { Ok(()) } else { Err(Errno::EACCES) }
    }

    /// The set-id bits that a write, a truncation or a change of owner clears.
    pub fn set_id_bits(&self) -> u32 {
        match self.kind {
            FileKind::Directory => 0,
            _ if self.mode & 0o010 != 0 => self.mode & (SET_UID | SET_GID),
            _ => self.mode & SET_UID,
        }
    }

    /// The set-id bits that such a change by this caller clears. As on Linux, a caller outside the file's group also
    /// clears the set-group-ID bit of a file that the group cannot execute.
    pub fn set_id_bits_for(&self, caller: &Credentials) -> u32 {
        let is_stranger = self.kind != FileKind::Directory && !caller.may_keep_set_gid(self.gid);
        self.set_id_bits() | if is_stranger { self.mode & SET_GID } else { 0 }
    }

    /// Whether the inode has the xattr [`CAPABILITIES_XATTR`].
    pub fn has_capabilities(&self) -> bool {
        self.xattrs.iter().any(|name| name == CAPABILITIES_XATTR)
    }

    pub(crate) fn check_owner(&self, caller: &Credentials) -> Result<(), Errno> {
        if caller.is_privileged() || caller.uid == self.uid { Ok(()) } else { Err(Errno::EPERM) }
    }

    /// The inodes and bytes that count toward the volume's usage.
    pub(crate) fn usage(&self) -> (u64, u64) {
        match (self.nlink, self.kind) {
            (0, _) => (0, 0),
            (_, FileKind::File) => (1, self.size),
            _ => (1, 0),
        }
    }
}

/// Checks that the bytes can be the name of a directory entry.
pub fn check_name(name: &[u8]) -> Result<(), Errno> {
    match name {
        [] => Err(Errno::ENOENT),
        _ if name.len() > NAME_BYTES_MAX => Err(Errno::ENAMETOOLONG),
        _ if name.contains(&b'/') || name.contains(&0) => Err(Errno::EINVAL),
        _ => Ok(()),
    }
}
