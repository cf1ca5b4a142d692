//! The inode interface, which file servers use. Each call names the user that it acts as.

use std::{
    ffi::{c_int, c_uint},
    sync::Arc,
};

use filesystem::{Attr, Credentials, InodeId};
use libc::{flock, statvfs};

use super::{
    attributes::{changes, report_space},
    directories::DirHandle,
    mount::CephMount,
    session::{OpenFile, Session},
    values::{Statx, Vino, describe_lock, lock_of},
    xattrs::give_sized,
};
use crate::{
    callbacks::lock,
    errno::{Errno, Result, fit},
    pointers::{Array, Buffer, Handle, Input, Out, Text, string_list},
};

/// `Inode *`. The session owns the memory, so one inode always has one address.
pub(super) type InodeHandle = Handle<InodeId>;
/// `Fh *`.
pub(super) type Fh = Handle<OpenFile>;
/// `UserPerm *`.
type UserPerm = Handle<Credentials>;
/// `inodeno_t`, a structure that is passed like its only member.
type InodeNumber = u64;

impl Session {
    /// Returns attributes and a new reference to their inode. Either pointer may be null.
    pub(super) fn give(&self, attr: &Attr, inode: Out<InodeHandle>, attributes: Out<Statx>) -> Result<c_int> {
        attributes.set(attr.into());
        if !inode.is_null() {
            let mut inodes = lock(&self.inodes);
            let (id, references) = inodes.entry(attr.id).or_insert_with(|| (Arc::new(attr.id), 0));
            *references += 1;
            inode.set(Handle::existing(id));
        }
        Ok(0)
    }

    fn find(&self, id: InodeId, inode: Out<InodeHandle>) -> Result<c_int> {
        self.give(&self.run(self.fs.getattr(id))?, inode.required()?, Out::NULL)
    }

    /// Returns 1 if this released the last reference.
    fn forget(&self, inode: InodeHandle, count: u64) -> Result<c_int> {
        let (id, mut inodes) = (*inode.get()?, lock(&self.inodes));
        let (_, references) = inodes.get_mut(&id).ok_or(Errno::INVALID)?;
        *references = references.saturating_sub(count);
        Ok((*references == 0 && inodes.remove(&id).is_some()).into())
    }
}

/// The arguments that most calls begin with.
fn context(mount: CephMount, inode: InodeHandle, user: UserPerm) -> Result<(Arc<Session>, InodeId, Credentials)> {
    let session = mount.session()?;
    let user = session.acting_as(&*user.get()?);
    Ok((session, *inode.get()?, user))
}

export!(
    /// Describes a user with its supplementary groups, which are copied.
    fn ceph_userperm_new(uid: u32, gid: u32, group_count: c_int, groups: Array<u32>) -> UserPerm {
        Ok(Handle::new(Credentials::new(uid, gid, groups.slice(fit(group_count)?)?.to_vec())))
    }

    /// Releases the result of `ceph_userperm_new`.
    fn ceph_userperm_destroy(user: UserPerm) {
        user.release().map(drop)
    }

    /// Makes the functions that take no user act as this one, which is copied. Returns -EISCONN while mounted.
    fn ceph_mount_perms_set(mount: CephMount, user: UserPerm) -> c_int {
        if mount.session().is_ok() {
            return Err(Errno(libc::EISCONN));
        }
        *lock(&mount.get()?.default_user) = Some(Credentials::clone(&*user.get()?));
        Ok(0)
    }

    /// Returns a reference to the root of the mount. Every reference is released with `ceph_ll_put`.
    fn ceph_ll_lookup_root(mount: CephMount, inode: Out<InodeHandle>) -> c_int {
        let session = mount.session()?;
        session.find(session.fs.root(), inode)
    }

    /// Returns a reference to an inode by number and snapshot. Numbers survive restarts and are never reused. Returns
    /// -ESTALE for an inode that no longer exists.
    fn ceph_ll_lookup_vino(mount: CephMount, id: Vino, inode: Out<InodeHandle>) -> c_int {
        mount.session()?.find(id.into(), inode)
    }

    /// Returns a reference to a live inode by number.
    fn ceph_ll_lookup_inode(mount: CephMount, number: InodeNumber, inode: Out<InodeHandle>) -> c_int {
        mount.session()?.find(InodeId::live(number), inode)
    }

    /// Looks up one name in a directory.
    fn ceph_ll_lookup(
        mount: CephMount,
        parent: InodeHandle,
        name: Text,
        inode: Out<InodeHandle>,
        attributes: Out<Statx>,
        _want: c_uint,
        _flags: c_uint,
        user: UserPerm,
    ) -> c_int {
        let (session, parent, user) = context(mount, parent, user)?;
        session.give(&session.run(session.fs.lookup(parent, name.bytes()?, &user))?, inode, attributes)
    }

    /// Resolves a path. `flags` may hold `AT_SYMLINK_NOFOLLOW`.
    fn ceph_ll_walk(
        mount: CephMount,
        path: Text,
        inode: Out<InodeHandle>,
        attributes: Out<Statx>,
        _want: c_uint,
        flags: c_uint,
        user: UserPerm,
    ) -> c_int {
        let session = mount.session()?;
        let (start, user) = (lock(&session.directory).0, session.acting_as(&*user.get()?));
        session.give(&session.walk(start, path.bytes()?, flags.cast_signed(), &user)?, inode, attributes)
    }

    /// Releases one reference to an inode. Returns 1 if it was the last.
    fn ceph_ll_put(mount: CephMount, inode: InodeHandle) -> c_int {
        mount.session()?.forget(inode, 1)
    }

    /// Releases `count` references to an inode. Returns 1 if none remains.
    fn ceph_ll_forget(mount: CephMount, inode: InodeHandle, count: c_int) -> c_int {
        mount.session()?.forget(inode, fit(count)?)
    }

    /// Returns the attributes of an inode.
    fn ceph_ll_getattr(
        mount: CephMount,
        inode: InodeHandle,
        attributes: Out<Statx>,
        _want: c_uint,
        _flags: c_uint,
        _user: UserPerm,
    ) -> c_int {
        let session = mount.session()?;
        attributes.store(Statx::from(&session.run(session.fs.getattr(*inode.get()?))?))
    }

    /// Changes the attributes that the `CEPH_SETATTR_` bits of `mask` select. The owner may always set the size.
    fn ceph_ll_setattr(
        mount: CephMount,
        inode: InodeHandle,
        values: Array<Statx>,
        mask: c_int,
        user: UserPerm,
    ) -> c_int {
        let (session, id, user) = context(mount, inode, user)?;
        session.done(session.fs.setattr_as_server(id, &changes(values, mask)?, &user))
    }

    /// Returns the quota of the inode's volume, or else the space of its data pool.
    fn ceph_ll_statfs(mount: CephMount, inode: InodeHandle, space: Out<statvfs>) -> c_int {
        report_space(&*mount.session()?, *inode.get()?, space)
    }

    /// Copies the target of a symbolic link without a NUL byte, and returns the number of bytes copied.
    fn ceph_ll_readlink(mount: CephMount, inode: InodeHandle, buffer: Buffer, size: usize, _user: UserPerm) -> c_int {
        mount.session()?.read_link(*inode.get()?, buffer, size)
    }

    /// Creates and opens a regular file. Opens an existing one unless `flags` holds `O_EXCL`.
    fn ceph_ll_create(
        mount: CephMount,
        parent: InodeHandle,
        name: Text,
        mode: u32,
        flags: c_int,
        inode: Out<InodeHandle>,
        file: Out<Fh>,
        attributes: Out<Statx>,
        _want: c_uint,
        _lookup_flags: c_uint,
        user: UserPerm,
    ) -> c_int {
        let ((session, parent, user), file) = (context(mount, parent, user)?, file.required()?);
        let creating = session.fs.create(parent, name.bytes()?, mode & 0o7777, session.umask.get(), flags, &user);
        let (attr, handle) = session.run(creating)?;
        file.set(Handle::new(OpenFile::new(attr.id, Some(handle), flags)));
        session.give(&attr, inode, attributes)
    }

    /// Creates a regular file, a device, a FIFO or a socket.
    fn ceph_ll_mknod(
        mount: CephMount,
        parent: InodeHandle,
        name: Text,
        mode: u32,
        device: u64,
        inode: Out<InodeHandle>,
        attributes: Out<Statx>,
        _want: c_uint,
        _flags: c_uint,
        user: UserPerm,
    ) -> c_int {
        let (session, parent, user) = context(mount, parent, user)?;
        let attr = session.run(session.fs.mknod(parent, name.bytes()?, mode, session.umask.get(), device, &user))?;
        session.give(&attr, inode, attributes)
    }

    /// Creates a directory.
    fn ceph_ll_mkdir(
        mount: CephMount,
        parent: InodeHandle,
        name: Text,
        mode: u32,
        inode: Out<InodeHandle>,
        attributes: Out<Statx>,
        _want: c_uint,
        _flags: c_uint,
        user: UserPerm,
    ) -> c_int {
        let (session, parent, user) = context(mount, parent, user)?;
        let attr = session.run(session.fs.mkdir(parent, name.bytes()?, mode & 0o7777, session.umask.get(), &user))?;
        session.give(&attr, inode, attributes)
    }

    /// Creates a symbolic link.
    fn ceph_ll_symlink(
        mount: CephMount,
        parent: InodeHandle,
        name: Text,
        target: Text,
        inode: Out<InodeHandle>,
        attributes: Out<Statx>,
        _want: c_uint,
        _flags: c_uint,
        user: UserPerm,
    ) -> c_int {
        let (session, parent, user) = context(mount, parent, user)?;
        session.give(
            &session.run(session.fs.symlink(parent, name.bytes()?, target.bytes()?, &user))?,
            inode,
            attributes,
        )
    }

    /// Creates a hard link.
    fn ceph_ll_link(mount: CephMount, inode: InodeHandle, parent: InodeHandle, name: Text, user: UserPerm) -> c_int {
        let (session, id, user) = context(mount, inode, user)?;
        session.done(session.fs.link(id, *parent.get()?, name.bytes()?, &user))
    }

    /// Removes a name that is not a directory.
    fn ceph_ll_unlink(mount: CephMount, parent: InodeHandle, name: Text, user: UserPerm) -> c_int {
        let (session, parent, user) = context(mount, parent, user)?;
        session.done(session.fs.unlink(parent, name.bytes()?, &user))
    }

    /// Removes an empty directory.
    fn ceph_ll_rmdir(mount: CephMount, parent: InodeHandle, name: Text, user: UserPerm) -> c_int {
        let (session, parent, user) = context(mount, parent, user)?;
        session.done(session.fs.rmdir(parent, name.bytes()?, &user))
    }

    /// Renames atomically.
    fn ceph_ll_rename(
        mount: CephMount,
        parent: InodeHandle,
        name: Text,
        new_parent: InodeHandle,
        new_name: Text,
        user: UserPerm,
    ) -> c_int {
        let (session, parent, user) = context(mount, parent, user)?;
        session.done(session.fs.rename(parent, name.bytes()?, *new_parent.get()?, new_name.bytes()?, 0, &user))
    }

    /// Opens a directory stream.
    fn ceph_ll_opendir(mount: CephMount, inode: InodeHandle, stream: Out<DirHandle>, user: UserPerm) -> c_int {
        let (session, id, user) = context(mount, inode, user)?;
        session.open_directory(&session.run(session.fs.getattr(id))?, &user, stream)
    }

    /// Releases a directory stream.
    fn ceph_ll_releasedir(_mount: CephMount, stream: DirHandle) -> c_int {
        stream.release().map(|_| 0)
    }

    /// Opens an inode. The owner may open a file whatever its mode, because an NFS server reopens files that a client
    /// created without write permission.
    fn ceph_ll_open(mount: CephMount, inode: InodeHandle, flags: c_int, file: Out<Fh>, user: UserPerm) -> c_int {
        let (session, id, mut user) = context(mount, inode, user)?;
        let attr = session.run(session.fs.getattr(id))?;
        user.is_checked |= user.uid == attr.uid;
        file.required()?.store(Handle::new(session.open(&attr, flags, &user)?))
    }

    /// Writes the file's buffered data and releases the handle, also if it returns a write error.
    fn ceph_ll_close(mount: CephMount, file: Fh) -> c_int {
        let file = file.release()?;
        mount.session()?.close(&file)
    }

    /// Sets and returns the file position.
    fn ceph_ll_lseek(mount: CephMount, file: Fh, offset: i64, whence: c_int) -> i64 {
        mount.session()?.seek(&*file.get()?, offset, whence)
    }

    /// Reads at `offset`, or at the file position if `offset` is negative. Returns the number of bytes read.
    fn ceph_ll_read(mount: CephMount, file: Fh, offset: i64, size: u64, buffer: Buffer) -> c_int {
        mount.session()?.read(&*file.get()?, &[(buffer, fit(size)?)], offset)
    }

    /// Writes at `offset`, or at the file position if `offset` is negative. Returns the number of bytes written.
    fn ceph_ll_write(mount: CephMount, file: Fh, offset: i64, size: u64, data: Input) -> c_int {
        mount.session()?.write(&*file.get()?, &[(data, fit(size)?)], offset)
    }

    /// Makes the file's data and attributes durable.
    fn ceph_ll_fsync(mount: CephMount, file: Fh, _data_only: c_int) -> c_int {
        mount.session()?.sync(&*file.get()?)
    }

    /// Makes the data and attributes of an inode durable, whichever handles wrote them.
    fn ceph_ll_sync_inode(mount: CephMount, inode: InodeHandle, _data_only: c_int) -> c_int {
        let session = mount.session()?;
        session.done(session.fs.sync_inode(*inode.get()?))
    }

    /// Extends a file or zeroes a range. No space is reserved.
    fn ceph_ll_fallocate(mount: CephMount, file: Fh, mode: c_int, offset: i64, length: i64) -> c_int {
        mount.session()?.allocate(&*file.get()?, mode, offset, length)
    }

    /// Replaces `range` with a lock of another owner that conflicts with it, or sets its type to `F_UNLCK`.
    fn ceph_ll_getlk(mount: CephMount, file: Fh, range: Out<flock>, owner: u64) -> c_int {
        let (session, wanted) = (mount.session()?, range.get().ok_or(Errno::INVALID)?);
        let held = session.run(session.fs.get_lock(file.get()?.handle()?, lock_of(&wanted, owner)?))?;
        range.store(describe_lock(wanted, held)?)
    }

    /// Takes or releases a byte-range lock. Returns -EAGAIN on a conflict unless `wait` is set.
    fn ceph_ll_setlk(mount: CephMount, file: Fh, range: Array<flock>, owner: u64, wait: c_int) -> c_int {
        let (session, wanted) = (mount.session()?, lock_of(&range.get().ok_or(Errno::INVALID)?, owner)?);
        session.done(session.fs.set_lock(file.get()?.handle()?, wanted, wait != 0))
    }

    /// Copies an extended attribute's value and returns its size. With a `size` of 0, only returns the size.
    fn ceph_ll_getxattr(
        mount: CephMount,
        inode: InodeHandle,
        name: Text,
        value: Buffer,
        size: usize,
        user: UserPerm,
    ) -> c_int {
        let (session, id, user) = context(mount, inode, user)?;
        give_sized(value, size, &session.run(session.fs.get_xattr(id, name.bytes()?, &user))?)
    }

    /// Copies the names of the extended attributes unless `size` is 0, and stores their size in `needed`.
    fn ceph_ll_listxattr(
        mount: CephMount,
        inode: InodeHandle,
        names: Buffer,
        size: usize,
        needed: Out<usize>,
        user: UserPerm,
    ) -> c_int {
        let (session, id, user) = context(mount, inode, user)?;
        let list = string_list(session.run(session.fs.list_xattrs(id, &user))?);
        needed.set(list.len());
        give_sized(names, size, &list).map(|_| 0)
    }

    /// Sets an extended attribute.
    fn ceph_ll_setxattr(
        mount: CephMount,
        inode: InodeHandle,
        name: Text,
        value: Input,
        size: usize,
        flags: c_int,
        user: UserPerm,
    ) -> c_int {
        let (session, id, user) = context(mount, inode, user)?;
        session.done(session.fs.set_xattr(id, name.bytes()?, value.slice(size)?, flags, &user))
    }

    /// Removes an extended attribute.
    fn ceph_ll_removexattr(mount: CephMount, inode: InodeHandle, name: Text, user: UserPerm) -> c_int {
        let (session, id, user) = context(mount, inode, user)?;
        session.done(session.fs.remove_xattr(id, name.bytes()?, &user))
    }
);
