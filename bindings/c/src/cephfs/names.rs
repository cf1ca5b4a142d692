//! Creating, removing and renaming by path.

use std::ffi::c_int;

use filesystem::InodeId;

use super::{
    mount::CephMount,
    session::{Session, WORKING_DIRECTORY},
    values::snapshot_id,
};
use crate::{
    errno::{Errno, Result, fit},
    pointers::{Buffer, Opaque, Out, Text},
};

/// `const struct snap_metadata *`.
type SnapMetadata = Opaque;

/// `struct snap_info`.
#[repr(C)]
pub(super) struct FsSnapInfo {
    id: u64,
    metadata_count: usize,
    metadata: SnapMetadata,
}

impl Session {
    fn mkdir(&self, directory: c_int, path: &[u8], mode: u32) -> Result<c_int> {
        let (parent, name) = self.parent(directory, path)?;
        self.done(self.fs.mkdir(parent, name, mode & 0o7777, self.umask.get(), &self.process_user()))
    }

    fn remove(&self, directory: c_int, path: Text, flags: c_int) -> Result<c_int> {
        let ((parent, name), user) = (self.parent(directory, path.bytes()?)?, self.process_user());
        self.run(self.fs.check_slash(path.bytes()?, parent, name, &user))?;
        match flags & libc::AT_REMOVEDIR {
            0 => self.done(self.fs.unlink(parent, name, &user)),
            _ => self.done(self.fs.rmdir(parent, name, &user)),
        }
    }

    fn symlink(&self, target: Text, directory: c_int, path: Text) -> Result<c_int> {
        let (parent, name) = self.parent(directory, path.bytes()?)?;
        self.done(self.fs.symlink(parent, name, target.bytes()?, &self.process_user()))
    }

    /// As `readlink` does, cuts the target to the buffer and adds no NUL byte.
    pub(super) fn read_link(&self, id: InodeId, buffer: Buffer, capacity: usize) -> Result<c_int> {
        let mut target = self.run(self.fs.readlink(id))?;
        target.truncate(capacity);
        buffer.fill(capacity, &target)?;
        fit(target.len())
    }

    fn snapshots_of(&self, path: Text) -> Result<InodeId> {
        let directory = self.resolve(WORKING_DIRECTORY, path, 0)?.id;
        Ok(self.run(self.fs.lookup(directory, b".snap", &self.process_user()))?.id)
    }
}

export!(
    /// Creates a directory.
    fn ceph_mkdir(mount: CephMount, path: Text, mode: u32) -> c_int {
        mount.session()?.mkdir(WORKING_DIRECTORY, path.bytes()?, mode)
    }

    /// Creates a directory, with a path that is relative to an open directory.
    fn ceph_mkdirat(mount: CephMount, directory: c_int, path: Text, mode: u32) -> c_int {
        mount.session()?.mkdir(directory, path.bytes()?, mode)
    }

    /// Creates a directory and its missing parents. Returns -EEXIST if the directory itself exists.
    fn ceph_mkdirs(mount: CephMount, path: Text, mode: u32) -> c_int {
        let (session, path) = (mount.session()?, path.bytes()?);
        match session.mkdir(WORKING_DIRECTORY, path, mode) {
            Err(Errno::NOT_FOUND) => {}
            outcome => return outcome,
        }
        let has_more = |end: &usize| path[*end] == b'/' && path[*end..].iter().any(|byte| *byte != b'/');
        for parent in (1..path.len()).filter(has_more).map(|end| &path[..end]) {
            if session.resolve_bytes(WORKING_DIRECTORY, parent, 0).is_ok() {
                continue;
            }
            match session.mkdir(WORKING_DIRECTORY, parent, mode) {
                Ok(_) | Err(Errno::EXISTS) => {}
                Err(errno) => return Err(errno),
            }
        }
        session.mkdir(WORKING_DIRECTORY, path, mode)
    }

    /// Removes an empty directory.
    fn ceph_rmdir(mount: CephMount, path: Text) -> c_int {
        mount.session()?.remove(WORKING_DIRECTORY, path, libc::AT_REMOVEDIR)
    }

    /// Removes a name that is not a directory.
    fn ceph_unlink(mount: CephMount, path: Text) -> c_int {
        mount.session()?.remove(WORKING_DIRECTORY, path, 0)
    }

    /// Removes a name, or with `AT_REMOVEDIR` a directory, relative to an open directory.
    fn ceph_unlinkat(mount: CephMount, directory: c_int, path: Text, flags: c_int) -> c_int {
        mount.session()?.remove(directory, path, flags)
    }

    /// Renames atomically. Returns -EXDEV between volumes.
    fn ceph_rename(mount: CephMount, from: Text, to: Text) -> c_int {
        let session = mount.session()?;
        let (parent, name) = session.parent(WORKING_DIRECTORY, from.bytes()?)?;
        let (new_parent, new_name) = session.parent(WORKING_DIRECTORY, to.bytes()?)?;
        let user = session.process_user();
        for path in [from, to] {
            session.run(session.fs.check_slash(path.bytes()?, parent, name, &user))?;
        }
        session.done(session.fs.rename(parent, name, new_parent, new_name, 0, &user))
    }

    /// Creates a hard link. Follows a symbolic link at `existing`.
    fn ceph_link(mount: CephMount, existing: Text, path: Text) -> c_int {
        let session = mount.session()?;
        let id = session.resolve(WORKING_DIRECTORY, existing, 0)?.id;
        let (parent, name) = session.parent(WORKING_DIRECTORY, path.bytes()?)?;
        session.done(session.fs.link(id, parent, name, &session.process_user()))
    }

    /// Creates a symbolic link at `path`.
    fn ceph_symlink(mount: CephMount, target: Text, path: Text) -> c_int {
        mount.session()?.symlink(target, WORKING_DIRECTORY, path)
    }

    /// Creates a symbolic link, with a path that is relative to an open directory.
    fn ceph_symlinkat(mount: CephMount, target: Text, directory: c_int, path: Text) -> c_int {
        mount.session()?.symlink(target, directory, path)
    }

    /// Copies the target of a symbolic link without a NUL byte, and returns the number of bytes copied.
    fn ceph_readlink(mount: CephMount, path: Text, buffer: Buffer, size: i64) -> c_int {
        let session = mount.session()?;
        session.read_link(session.resolve(WORKING_DIRECTORY, path, libc::AT_SYMLINK_NOFOLLOW)?.id, buffer, fit(size)?)
    }

    /// Copies the target of a symbolic link, with a path that is relative to an open directory.
    fn ceph_readlinkat(mount: CephMount, directory: c_int, path: Text, buffer: Buffer, size: i64) -> c_int {
        let session = mount.session()?;
        session.read_link(session.resolve(directory, path, libc::AT_SYMLINK_NOFOLLOW)?.id, buffer, fit(size)?)
    }

    /// Creates a regular file, a device, a FIFO or a socket.
    fn ceph_mknod(mount: CephMount, path: Text, mode: u32, device: u64) -> c_int {
        let session = mount.session()?;
        let (parent, name) = session.parent(WORKING_DIRECTORY, path.bytes()?)?;
        let mode = if mode & libc::S_IFMT == 0 { mode | libc::S_IFREG } else { mode };
        session.done(session.fs.mknod(parent, name, mode, session.umask.get(), device, &session.process_user()))
    }

    /// Takes a snapshot of the volume whose root is at `path`. Returns -EOPNOTSUPP if there is any metadata.
    fn ceph_mksnap(
        mount: CephMount,
        path: Text,
        name: Text,
        mode: u32,
        _metadata: SnapMetadata,
        count: usize,
    ) -> c_int {
        let session = mount.session()?;
        if count > 0 {
            return Err(Errno::UNSUPPORTED);
        }
        session.done(session.fs.mkdir(session.snapshots_of(path)?, name.bytes()?, mode, 0, &session.process_user()))
    }

    /// Removes a snapshot of the volume whose root is at `path`.
    fn ceph_rmsnap(mount: CephMount, path: Text, name: Text) -> c_int {
        let session = mount.session()?;
        session.done(session.fs.rmdir(session.snapshots_of(path)?, name.bytes()?, &session.process_user()))
    }

    /// Returns the id of the snapshot that holds `path`. Returns -EINVAL outside a snapshot.
    fn ceph_get_snap_info(mount: CephMount, path: Text, info: Out<FsSnapInfo>) -> c_int {
        let id = mount.session()?.resolve(WORKING_DIRECTORY, path, 0)?.id;
        if id.snapshot == InodeId::LIVE {
            return Err(Errno::INVALID);
        }
        info.store(FsSnapInfo { id: snapshot_id(id), metadata_count: 0, metadata: Opaque::NULL })
    }

    /// Does nothing, because a `snap_info` holds no memory.
    fn ceph_free_snap_info_buffer(_info: Out<FsSnapInfo>) {
        Ok(())
    }
);
