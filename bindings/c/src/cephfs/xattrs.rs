//! Extended attributes. POSIX ACLs are the attributes `system.posix_acl_access` and `system.posix_acl_default`.

use std::ffi::c_int;

use super::{attributes::Target, mount::CephMount};
use crate::{
    errno::{Result, fit},
    pointers::{Buffer, Input, Text, string_list},
};

/// Returns the size of `bytes`, and copies them unless `capacity` is 0.
pub(super) fn give_sized(buffer: Buffer, capacity: usize, bytes: &[u8]) -> Result<c_int> {
    if capacity > 0 {
        buffer.fill(capacity, bytes)?;
    }
    fit(bytes.len())
}

fn get(mount: CephMount, target: Target, name: Text, value: Buffer, size: usize) -> Result<c_int> {
    let session = mount.session()?;
    let (id, user) = (target.inode(&session)?, session.process_user());
    give_sized(value, size, &session.run(session.fs.get_xattr(id, name.bytes()?, &user))?)
}

fn list(mount: CephMount, target: Target, names: Buffer, size: usize) -> Result<c_int> {
    let session = mount.session()?;
    let (id, user) = (target.inode(&session)?, session.process_user());
    give_sized(names, size, &string_list(session.run(session.fs.list_xattrs(id, &user))?))
}

fn set(mount: CephMount, target: Target, name: Text, value: &[u8], flags: c_int) -> Result<c_int> {
    let session = mount.session()?;
    session.done(session.fs.set_xattr(target.inode(&session)?, name.bytes()?, value, flags, &session.process_user()))
}

fn remove(mount: CephMount, target: Target, name: Text) -> Result<c_int> {
    let session = mount.session()?;
    session.done(session.fs.remove_xattr(target.inode(&session)?, name.bytes()?, &session.process_user()))
}

export!(
    /// Copies an attribute's value and returns its size. With a `size` of 0, only returns the size.
    fn ceph_getxattr(mount: CephMount, path: Text, name: Text, value: Buffer, size: usize) -> c_int {
        get(mount, Target::path(path), name, value, size)
    }

    /// Copies an attribute's value without following a symbolic link.
    fn ceph_lgetxattr(mount: CephMount, path: Text, name: Text, value: Buffer, size: usize) -> c_int {
        get(mount, Target::link(path), name, value, size)
    }

    /// Copies the value of an attribute of an open file.
    fn ceph_fgetxattr(mount: CephMount, file: c_int, name: Text, value: Buffer, size: usize) -> c_int {
        get(mount, Target::Descriptor(file), name, value, size)
    }

    /// Copies the names, each with a NUL byte, and returns their size. With a `size` of 0, only returns the size.
    fn ceph_listxattr(mount: CephMount, path: Text, names: Buffer, size: usize) -> c_int {
        list(mount, Target::path(path), names, size)
    }

    /// Copies the attribute names without following a symbolic link.
    fn ceph_llistxattr(mount: CephMount, path: Text, names: Buffer, size: usize) -> c_int {
        list(mount, Target::link(path), names, size)
    }

    /// Copies the attribute names of an open file.
    fn ceph_flistxattr(mount: CephMount, file: c_int, names: Buffer, size: usize) -> c_int {
        list(mount, Target::Descriptor(file), names, size)
    }

    /// Sets an attribute. `flags` may be `XATTR_CREATE` or `XATTR_REPLACE`.
    fn ceph_setxattr(mount: CephMount, path: Text, name: Text, value: Input, size: usize, flags: c_int) -> c_int {
        set(mount, Target::path(path), name, value.slice(size)?, flags)
    }

    /// Sets an attribute without following a symbolic link.
    fn ceph_lsetxattr(mount: CephMount, path: Text, name: Text, value: Input, size: usize, flags: c_int) -> c_int {
        set(mount, Target::link(path), name, value.slice(size)?, flags)
    }

    /// Sets an attribute of an open file.
    fn ceph_fsetxattr(mount: CephMount, file: c_int, name: Text, value: Input, size: usize, flags: c_int) -> c_int {
        set(mount, Target::Descriptor(file), name, value.slice(size)?, flags)
    }

    /// Removes an attribute. Returns -ENODATA if it does not exist.
    fn ceph_removexattr(mount: CephMount, path: Text, name: Text) -> c_int {
        remove(mount, Target::path(path), name)
    }

    /// Removes an attribute without following a symbolic link.
    fn ceph_lremovexattr(mount: CephMount, path: Text, name: Text) -> c_int {
        remove(mount, Target::link(path), name)
    }

    /// Removes an attribute of an open file.
    fn ceph_fremovexattr(mount: CephMount, file: c_int, name: Text) -> c_int {
        remove(mount, Target::Descriptor(file), name)
    }
);
