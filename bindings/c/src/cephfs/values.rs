//! The structures of the C API, and their conversion.

use std::ffi::c_int;

use filesystem::{Attr, InodeId, Lock, LockKind, NAME_BYTES_MAX, OBJECT_BYTES, SetAttr, SetTime, StatFs, Timestamp};
use libc::{flock, statvfs, timespec};

use crate::errno::{Errno, Result, fit};

/// Ceph's snapshot id of a live inode.
const NO_SNAPSHOT: u64 = u64::MAX - 1;
/// `CEPH_STATX_ALL_STATS`.
const ALL_FIELDS: u32 = 0x1fff;
/// The unit of `statvfs`.
const FRAGMENT_BYTES: u64 = 4096;

/// The `CEPH_SETATTR_` bits.
mod set {
    pub const MODE: i32 = 1;
    pub const UID: i32 = 1 << 1;
    pub const GID: i32 = 1 << 2;
    pub const MTIME: i32 = 1 << 3;
    pub const ATIME: i32 = 1 << 4;
    pub const SIZE: i32 = 1 << 5;
    pub const MTIME_NOW: i32 = 1 << 7;
    pub const ATIME_NOW: i32 = 1 << 8;
    /// These bits, `CEPH_SETATTR_CTIME` and `CEPH_SETATTR_BTIME`.
    pub const KNOWN: i32 = (1 << 10) - 1;
}

impl From<filesystem::Errno> for Errno {
    fn from(errno: filesystem::Errno) -> Self {
        Self(errno.0)
    }
}

/// `vinodeno_t`.
#[repr(C)]
#[derive(Clone, Copy)]
pub(super) struct Vino {
    ino: u64,
    snapshot: u64,
}

impl From<Vino> for InodeId {
    fn from(Vino { ino, snapshot }: Vino) -> Self {
        if snapshot == NO_SNAPSHOT { Self::live(ino) } else { Self { ino, snapshot } }
    }
}

pub(super) fn snapshot_id(id: InodeId) -> u64 {
    if id.snapshot == InodeId::LIVE { NO_SNAPSHOT } else { id.snapshot }
}

/// `struct ceph_statx`.
#[repr(C)]
#[derive(Clone, Copy)]
pub(super) struct Statx {
    mask: u32,
    blksize: u32,
    nlink: u32,
    uid: u32,
    gid: u32,
    mode: u16,
    ino: u64,
    size: u64,
    blocks: u64,
    dev: u64,
    rdev: u64,
    atime: timespec,
    ctime: timespec,
    mtime: timespec,
    btime: timespec,
    version: u64,
}

impl From<&Attr> for Statx {
    #[expect(clippy::cast_possible_truncation, reason = "a mode has 16 bits, and an object 4 MiB")]
    fn from(attr: &Attr) -> Self {
        let time = |time: Timestamp| timespec { tv_sec: time.seconds, tv_nsec: time.nanoseconds.into() };
        Self {
            mask: ALL_FIELDS,
            blksize: OBJECT_BYTES as u32,
            nlink: attr.nlink,
            uid: attr.uid,
            gid: attr.gid,
            mode: (attr.kind.mode_bits() | attr.mode) as u16,
            ino: attr.id.ino,
            size: attr.size,
            blocks: attr.blocks,
            dev: snapshot_id(attr.id),
            rdev: attr.rdev,
            atime: time(attr.atime),
            ctime: time(attr.ctime),
            mtime: time(attr.mtime),
            btime: time(attr.btime),
            version: attr.version,
        }
    }
}

impl Statx {
    /// The fields that `mask` selects, without the change and birth times. Samba and NFS servers send those together
    /// with the other times, so a refusal would fail their copies of files. The birth time must stay true, because it
    /// tells a hole from data that was lost with a PG.
    pub fn changes(&self, mask: c_int) -> Result<SetAttr> {
        if mask & !set::KNOWN != 0 {
            return Err(Errno::UNSUPPORTED);
        }
        let has = |bit: i32| mask & bit != 0;
        let time = |now: i32, given: i32, value: timespec| match (has(now), has(given)) {
            (true, _) => Ok(Some(SetTime::Now)),
            (_, true) => time_change(value),
            _ => Ok(None),
        };
        Ok(SetAttr {
            mode: has(set::MODE).then(|| u32::from(self.mode) & 0o7777),
            uid: has(set::UID).then_some(self.uid),
            gid: has(set::GID).then_some(self.gid),
            size: has(set::SIZE).then_some(self.size),
            atime: time(set::ATIME_NOW, set::ATIME, self.atime)?,
            mtime: time(set::MTIME_NOW, set::MTIME, self.mtime)?,
        })
    }
}

/// One of the two times of `utimensat`.
pub(super) fn time_change(time: timespec) -> Result<Option<SetTime>> {
    match time.tv_nsec {
        libc::UTIME_OMIT => Ok(None),
        libc::UTIME_NOW => Ok(Some(SetTime::Now)),
        0..1_000_000_000 => Ok(Some(SetTime::At(Timestamp { seconds: time.tv_sec, nanoseconds: fit(time.tv_nsec)? }))),
        _ => Err(Errno::INVALID),
    }
}

pub(super) fn space(statistics: &StatFs, file_system: u64) -> statvfs {
    // SAFETY: the structure holds only integers.
    let mut space: statvfs = unsafe { std::mem::zeroed() };
    (space.f_bsize, space.f_frsize) = (FRAGMENT_BYTES, FRAGMENT_BYTES);
    space.f_blocks = statistics.total_bytes / FRAGMENT_BYTES;
    space.f_bfree = statistics.free_bytes / FRAGMENT_BYTES;
    space.f_bavail = space.f_bfree;
    (space.f_files, space.f_ffree, space.f_favail) = (statistics.files, statistics.free_files, statistics.free_files);
    (space.f_fsid, space.f_namemax) = (file_system, NAME_BYTES_MAX as u64);
    space
}

pub(super) fn lock_of(given: &flock, owner: u64) -> Result<Lock> {
    let kind = match c_int::from(given.l_type) {
        libc::F_RDLCK => LockKind::Read,
        libc::F_WRLCK => LockKind::Write,
        libc::F_UNLCK => LockKind::Unlock,
        _ => return Err(Errno::INVALID),
    };
    if c_int::from(given.l_whence) != libc::SEEK_SET {
        return Err(Errno::INVALID);
    }
    let (from, length) = (i128::from(given.l_start), i128::from(given.l_len));
    let (start, end) = match length {
        0 => (from, i64::MAX.into()),
        ..0 => (from + length, from - 1),
        _ => (from, (from + length - 1).min(i64::MAX.into())),
    };
    Ok(Lock { kind, start: fit(start)?, end: fit(end)?, owner, pid: given.l_pid.cast_unsigned() })
}

/// The reply of `F_GETLK` to `wanted`.
pub(super) fn describe_lock(wanted: flock, held: Option<Lock>) -> Result<flock> {
    let Some(held) = held else { return Ok(flock { l_type: fit(libc::F_UNLCK)?, ..wanted }) };
    Ok(flock {
        l_type: fit(if held.kind == LockKind::Read { libc::F_RDLCK } else { libc::F_WRLCK })?,
        l_start: fit(held.start)?,
        l_len: if held.end >= i64::MAX.unsigned_abs() { 0 } else { fit(held.end - held.start + 1)? },
        l_pid: held.pid.cast_signed(),
        ..wanted
    })
}
