//! Reading and changing attributes, by path and by descriptor.

use std::ffi::{c_int, c_uint};

use filesystem::{InodeId, SetAttr, SetTime};
use libc::{AT_SYMLINK_NOFOLLOW, statvfs, timespec, timeval, utimbuf};

use super::{
    mount::CephMount,
    session::{Session, WORKING_DIRECTORY},
    values::{Statx, space, time_change},
};
use crate::{
    errno::{Errno, Result, fit},
    pointers::{Array, Out, Text},
};

/// What a call acts on.
#[derive(Clone, Copy)]
pub(super) enum Target {
    /// A directory descriptor, a path, and flags that may hold `AT_SYMLINK_NOFOLLOW`.
    At(c_int, Text, c_int),
    Descriptor(c_int),
}

impl Target {
    pub fn path(path: Text) -> Self {
        Self::At(WORKING_DIRECTORY, path, 0)
    }

    pub fn link(path: Text) -> Self {
        Self::At(WORKING_DIRECTORY, path, AT_SYMLINK_NOFOLLOW)
    }

    pub fn inode(self, session: &Session) -> Result<InodeId> {
        match self {
            Self::At(directory, path, flags) => Ok(session.resolve(directory, path, flags)?.id),
            Self::Descriptor(file) => Ok(session.file(file)?.id),
        }
    }

    fn stat(self, mount: CephMount, out: Out<Statx>) -> Result<c_int> {
        let session = mount.session()?;
        out.store(Statx::from(&session.run(session.fs.getattr(self.inode(&session)?))?))
    }

    fn change(self, mount: CephMount, changes: &SetAttr) -> Result<c_int> {
        let session = mount.session()?;
        let handle = match self {
            Self::Descriptor(file) if changes.size.is_some() => Some(session.file(file)?.handle()?),
            _ => None,
        };
        session.done(session.fs.setattr(self.inode(&session)?, changes, handle, &session.process_user()))
    }

    fn chmod(self, mount: CephMount, mode: u32) -> Result<c_int> {
        self.change(mount, &SetAttr { mode: Some(mode & 0o7777), ..SetAttr::default() })
    }

    /// An id of -1 stays as it is.
    fn chown(self, mount: CephMount, uid: u32, gid: u32) -> Result<c_int> {
        let [uid, gid] = [uid, gid].map(|id| (id != u32::MAX).then_some(id));
        self.change(mount, &SetAttr { uid, gid, ..SetAttr::default() })
    }

    /// `None` sets both times to the present.
    fn set_times(self, mount: CephMount, times: Option<[timespec; 2]>) -> Result<c_int> {
        let [atime, mtime] = times.map_or([Ok(Some(SetTime::Now)); 2], |times| times.map(time_change));
        self.change(mount, &SetAttr { atime: atime?, mtime: mtime?, ..SetAttr::default() })
    }
}

fn pair<T: Copy>(times: Array<T>) -> Option<[T; 2]> {
    Some([times.get()?, times.at(1).get()?])
}

fn of_seconds(times: Array<utimbuf>) -> Option<[timespec; 2]> {
    times.get().map(|times| [times.actime, times.modtime].map(|tv_sec| timespec { tv_sec, tv_nsec: 0 }))
}

fn of_microseconds(times: Array<timeval>) -> Option<[timespec; 2]> {
    let precise = |time: timeval| timespec { tv_sec: time.tv_sec, tv_nsec: time.tv_usec.saturating_mul(1000) };
    pair(times).map(|times| times.map(precise))
}

pub(super) fn changes(values: Array<Statx>, mask: c_int) -> Result<SetAttr> {
    values.get().ok_or(Errno::INVALID)?.changes(mask)
}

pub(super) fn report_space(session: &Session, id: InodeId, out: Out<statvfs>) -> Result<c_int> {
    let (reported, unused_bytes) = session.run(session.fs.statfs_with_unused(id))?;
    let mut report = space(&reported, session.file_system_id);
    report.f_bfree = unused_bytes / report.f_frsize;
    out.store(report)
}

export!(
    /// Returns the attributes of a path. `flags` may hold `AT_SYMLINK_NOFOLLOW`.
    fn ceph_statx(mount: CephMount, path: Text, attributes: Out<Statx>, _want: c_uint, flags: c_uint) -> c_int {
        Target::At(WORKING_DIRECTORY, path, flags.cast_signed()).stat(mount, attributes)
    }

    /// Returns the attributes of a path that is relative to an open directory.
    fn ceph_statxat(
        mount: CephMount,
        directory: c_int,
        path: Text,
        attributes: Out<Statx>,
        _want: c_uint,
        flags: c_uint,
    ) -> c_int {
        Target::At(directory, path, flags.cast_signed()).stat(mount, attributes)
    }

    /// Returns the attributes of an open file.
    fn ceph_fstatx(mount: CephMount, file: c_int, attributes: Out<Statx>, _want: c_uint, _flags: c_uint) -> c_int {
        Target::Descriptor(file).stat(mount, attributes)
    }

    /// Returns the quota of the volume that holds the path, or else the space of its data pool.
    fn ceph_statfs(mount: CephMount, path: Text, space: Out<statvfs>) -> c_int {
        let session = mount.session()?;
        report_space(&session, Target::path(path).inode(&session)?, space)
    }

    /// Changes the attributes that the `CEPH_SETATTR_` bits of `mask` select.
    fn ceph_setattrx(mount: CephMount, path: Text, values: Array<Statx>, mask: c_int, flags: c_int) -> c_int {
        Target::At(WORKING_DIRECTORY, path, flags).change(mount, &changes(values, mask)?)
    }

    /// Changes the selected attributes of an open file.
    fn ceph_fsetattrx(mount: CephMount, file: c_int, values: Array<Statx>, mask: c_int) -> c_int {
        Target::Descriptor(file).change(mount, &changes(values, mask)?)
    }

    /// Sets the size of a file.
    fn ceph_truncate(mount: CephMount, path: Text, size: i64) -> c_int {
        Target::path(path).change(mount, &SetAttr { size: Some(fit(size)?), ..SetAttr::default() })
    }

    /// Sets the permission bits.
    fn ceph_chmod(mount: CephMount, path: Text, mode: u32) -> c_int {
        Target::path(path).chmod(mount, mode)
    }

    /// Sets the permission bits without following a symbolic link.
    fn ceph_lchmod(mount: CephMount, path: Text, mode: u32) -> c_int {
        Target::link(path).chmod(mount, mode)
    }

    /// Sets the permission bits of an open file.
    fn ceph_fchmod(mount: CephMount, file: c_int, mode: u32) -> c_int {
        Target::Descriptor(file).chmod(mount, mode)
    }

    /// Sets the permission bits of a path that is relative to an open directory.
    fn ceph_chmodat(mount: CephMount, directory: c_int, path: Text, mode: u32, flags: c_int) -> c_int {
        Target::At(directory, path, flags).chmod(mount, mode)
    }

    /// Sets the owner and the group. An id of -1 stays as it is.
    fn ceph_chown(mount: CephMount, path: Text, uid: u32, gid: u32) -> c_int {
        Target::path(path).chown(mount, uid, gid)
    }

    /// Sets the owner and the group without following a symbolic link.
    fn ceph_lchown(mount: CephMount, path: Text, uid: u32, gid: u32) -> c_int {
        Target::link(path).chown(mount, uid, gid)
    }

    /// Sets the owner and the group of an open file.
    fn ceph_fchown(mount: CephMount, file: c_int, uid: u32, gid: u32) -> c_int {
        Target::Descriptor(file).chown(mount, uid, gid)
    }

    /// Sets the owner and the group of a path that is relative to an open directory.
    fn ceph_chownat(mount: CephMount, directory: c_int, path: Text, uid: u32, gid: u32, flags: c_int) -> c_int {
        Target::At(directory, path, flags).chown(mount, uid, gid)
    }

    /// Sets the access and modification times in seconds. NULL means the present.
    fn ceph_utime(mount: CephMount, path: Text, times: Array<utimbuf>) -> c_int {
        Target::path(path).set_times(mount, of_seconds(times))
    }

    /// Sets the times of an open file in seconds.
    fn ceph_futime(mount: CephMount, file: c_int, times: Array<utimbuf>) -> c_int {
        Target::Descriptor(file).set_times(mount, of_seconds(times))
    }

    /// Sets the access and modification times in microseconds.
    fn ceph_utimes(mount: CephMount, path: Text, times: Array<timeval>) -> c_int {
        Target::path(path).set_times(mount, of_microseconds(times))
    }

    /// Sets the times in microseconds without following a symbolic link.
    fn ceph_lutimes(mount: CephMount, path: Text, times: Array<timeval>) -> c_int {
        Target::link(path).set_times(mount, of_microseconds(times))
    }

    /// Sets the times of an open file in microseconds.
    fn ceph_futimes(mount: CephMount, file: c_int, times: Array<timeval>) -> c_int {
        Target::Descriptor(file).set_times(mount, of_microseconds(times))
    }

    /// Sets the times of an open file in nanoseconds. Accepts `UTIME_NOW` and `UTIME_OMIT`.
    fn ceph_futimens(mount: CephMount, file: c_int, times: Array<timespec>) -> c_int {
        Target::Descriptor(file).set_times(mount, pair(times))
    }

    /// Sets the times of a path that is relative to an open directory, in nanoseconds.
    fn ceph_utimensat(mount: CephMount, directory: c_int, path: Text, times: Array<timespec>, flags: c_int) -> c_int {
        Target::At(directory, path, flags).set_times(mount, pair(times))
    }
);
