//! Changes of one inode: mode, owner, times, size, xattrs and ACLs.

use super::{
    Server,
    edit::Edit,
    jobs::{Job, Step, Work},
};
use crate::{
    ACCESS_ACL, Acl, CAPABILITIES_XATTR, Credentials, DEFAULT_ACL, Errno, FILE_BYTES_MAX, FileKind, Flag, Ino, Inode,
    NAME_BYTES_MAX, SET_GID, Timestamp, WRITE,
    format::Key,
    inode::STICKY,
    protocol::{SetAttr, SetTime, XATTR_BYTES_MAX, XATTR_CREATE, XATTR_REPLACE},
};

/// Bytes in the xattr names of one inode, each counted with a terminator.
const XATTR_NAMES_BYTES_MAX: usize = 8 << 10;

pub(super) fn check_set_attr(
    inode: &Inode,
    changes: &SetAttr,
    is_open: bool,
    caller: &Credentials,
) -> Result<(), Errno> {
    inode.check_flags_for(changes, caller)?;
    if changes.size.is_some() {
        match inode.kind {
            FileKind::File if is_open => {}
            FileKind::File => inode.check_access(caller, WRITE)?,
            FileKind::Directory => return Err(Errno::EISDIR),
            _ => return Err(Errno::EINVAL),
        }
    }
    let times = [changes.atime, changes.mtime];
    if times.iter().any(|time| matches!(time, Some(SetTime::At(time)) if !time.is_valid())) {
        return Err(Errno::EINVAL);
    }
    if changes.mode.is_some() && inode.kind == FileKind::Symlink {
        return Err(Errno::EOPNOTSUPP);
    }
    if changes.mode.is_some() || changes.uid.is_some() || changes.gid.is_some() {
        inode.check_owner(caller)?;
    }
    let gives_away = changes.uid.is_some_and(|uid| uid != inode.uid)
        || changes.gid.is_some_and(|gid| gid != inode.gid && !caller.is_in_group(gid));
    if gives_away && !caller.is_privileged() {
        return Err(Errno::EPERM);
    }
    match times {
        [None, None] => Ok(()),
        [None, Some(SetTime::Now)] if changes.size.is_some() => Ok(()),
        [Some(SetTime::Now), Some(SetTime::Now)] => inode.check_owner(caller).or(inode.check_access(caller, WRITE)),
        _ => inode.check_owner(caller),
    }
}

/// Applies everything but the size.
pub(super) fn apply_set_attr(inode: &mut Inode, changes: &SetAttr, caller: &Credentials, now: Timestamp) {
    let changes_owner = changes.uid.is_some() || changes.gid.is_some();
    if (changes_owner && !caller.is_checked) || (changes.size.is_some() && !caller.is_privileged()) {
        inode.mode &= !inode.set_id_bits_for(caller);
    }
    (inode.uid, inode.gid) = (changes.uid.unwrap_or(inode.uid), changes.gid.unwrap_or(inode.gid));
    if let Some(mode) = changes.mode {
        inode.mode = mode & if caller.may_keep_set_gid(inode.gid) { 0o7777 } else { 0o7777 & !SET_GID };
        if let Some(acl) = &mut inode.access_acl {
            acl.set_mode(mode);
        }
    }
    for (time, change) in [(&mut inode.atime, changes.atime), (&mut inode.mtime, changes.mtime)] {
        match change {
            Some(SetTime::Now) => *time = now,
            Some(SetTime::At(at)) => *time = at,
            None => {}
        }
    }
}

fn check_xattr_change(inode: &Inode, name: &[u8], caller: &Credentials) -> Result<(), Errno> {
    if name.starts_with(b"user.") {
        if !matches!(inode.kind, FileKind::File | FileKind::Directory) {
            return Err(Errno::EPERM);
        }
        if inode.is_directory() && inode.mode & STICKY != 0 {
            inode.check_owner(caller)?;
        }
        inode.check_access(caller, WRITE)
    } else if name.starts_with(b"trusted.") || name.starts_with(b"security.") {
        if caller.is_privileged() { Ok(()) } else { Err(Errno::EPERM) }
    } else {
        Err(Errno::EOPNOTSUPP)
    }
}

fn set_acl(inode: &mut Inode, is_default: bool, acl: Option<Acl>, caller: &Credentials) -> Result<(), Errno> {
    if inode.kind == FileKind::Symlink {
        return Err(Errno::EOPNOTSUPP);
    }
    inode.check_owner(caller)?;
    if is_default {
        if acl.is_some() && !inode.is_directory() {
            return Err(Errno::EACCES);
        }
        inode.default_acl = acl;
        return Ok(());
    }
    if let Some(acl) = &acl {
        inode.mode = (inode.mode & !0o777) | acl.mode();
        if !caller.may_keep_set_gid(inode.gid) {
            inode.mode &= !SET_GID;
        }
    }
    inode.access_acl = acl.filter(|acl| !acl.is_minimal());
    Ok(())
}

/// The checks of an xattr change that do not depend on the inode.
pub(super) fn check_xattr((name, value): (&[u8], Option<&[u8]>), flags: i32) -> Result<(), Errno> {
    match value {
        _ if name.is_empty() || name.len() > NAME_BYTES_MAX => Err(Errno::ERANGE),
        _ if name.contains(&0) || flags & !(XATTR_CREATE | XATTR_REPLACE) != 0 => Err(Errno::EINVAL),
        Some(value) if value.len() > XATTR_BYTES_MAX => Err(Errno::E2BIG),
        _ => Ok(()),
    }
}

/// Sets an xattr or an ACL, or removes it if there is no value.
pub(super) fn plan_xattr(
    (ino, stored): (Ino, &Inode),
    (name, value): (&[u8], Option<&[u8]>),
    flags: i32,
    caller: &Credentials,
) -> Result<Edit, Errno> {
    if !Flag::is_xattr(name) {
        stored.check_flags(Flag::ALL, caller)?;
    }
    let mut edit = Edit::default();
    let inode = edit.inode(ino, stored);
    if name == ACCESS_ACL || name == DEFAULT_ACL {
        set_acl(inode, name == DEFAULT_ACL, Acl::parse(value.unwrap_or_default())?, caller)?;
        return Ok(edit);
    }
    check_xattr_change(stored, name, caller)?;
    match (stored.xattrs.iter().position(|known| known == name), value) {
        (Some(_), Some(_)) if flags & XATTR_CREATE != 0 => return Err(Errno::EEXIST),
        (None, Some(_)) if flags & XATTR_REPLACE == 0 => inode.xattrs.push(name.to_vec()),
        (None, _) => return Err(Errno::ENODATA),
        (Some(at), None) => drop(inode.xattrs.remove(at)),
        (Some(_), Some(_)) => {}
    }
    if inode.xattrs.iter().map(|name| name.len() + 1).sum::<usize>() > XATTR_NAMES_BYTES_MAX {
        return Err(Errno::ENOSPC);
    }
    edit.set_xattr(ino, name, value);
    Ok(edit)
}

impl Server {
    pub(super) fn set_attr(
        &mut self,
        job: &mut Job,
        ino: Ino,
        changes: &SetAttr,
        is_open: bool,
        caller: &Credentials,
    ) -> Step<()> {
        let stored = self.inode(job, ino)?;
        check_set_attr(&stored, changes, is_open, caller)?;
        if changes.size.is_some() || changes.mtime.is_some() {
            // The requester's own writes must not override the new values later.
            self.settle(job, ino, None)?;
        }
        let mut edit = Edit::default();
        let inode = edit.inode(ino, &stored);
        let now = self.now.wall.succeeding(stored.ctime);
        if let Some(size) = changes.size {
            self.await_quota(job, ino, stored.size, size)?;
            if size < stored.data_end {
                if self.trims.contains_key(&ino) {
                    return Err(self.jobs.wait_for(job, ino));
                }
                // The requester's own reads must finish before their data goes, unless it repeats them.
                self.exclude(job, &[ino], job.client.filter(|_| job.keeps_lease))?;
            }
            (inode.size, inode.data_end, inode.mtime) = (size, stored.data_end.min(size), now);
        }
        apply_set_attr(inode, changes, caller, now);
        let removed = inode.data_end..stored.data_end;
        let cut = stored.holes.outside(removed.clone());
        if job.keeps_lease && stored.has_capabilities() {
            inode.xattrs.retain(|name| name != CAPABILITIES_XATTR);
            edit.set_xattr(ino, CAPABILITIES_XATTR, None);
        }
        self.commit(job, edit)?;
        if job.keeps_lease && changes.size.is_some_and(|size| size < stored.size) {
            self.leases.note_cut(ino, job.client);
        }
        if !cut.is_empty() {
            // The record has no packed form, so a new MDS also removes the absent objects of small holes.
            self.put(&Key::Trim(ino), &stored.holes.largest().outside(removed));
            self.trims.insert(ino, cut);
            self.jobs.spawn(Work::Trim(ino));
        }
        Ok(())
    }

    /// Grows a file for `fallocate`. The result does not depend on the requester's unreported writes.
    pub(super) fn extend(&mut self, job: &mut Job, ino: Ino, size: u64) -> Step<()> {
        self.settle(job, ino, job.client)?;
        let stored = self.inode(job, ino)?;
        if stored.kind != FileKind::File {
            return Err(Errno::EINVAL.into());
        }
        if size <= stored.size {
            return Ok(());
        }
        self.await_quota(job, ino, stored.size, size)?;
        let mut edit = Edit::default();
        let inode = edit.inode(ino, &stored);
        (inode.size, inode.mtime) = (size, self.now.wall.succeeding(stored.ctime));
        self.commit(job, edit)
    }

    /// The unused bytes of the quota, and the part of them that is not reserved for other files.
    pub(super) fn free_quota(&self, ino: Ino) -> (u64, u64) {
        if self.config.quota_bytes == 0 {
            return (u64::MAX, u64::MAX);
        }
        let unused =
            self.config.quota_bytes.saturating_sub(self.volume.bytes).saturating_sub(self.orphans.grown_bytes());
        let undelegated = unused.saturating_sub(self.exclusive.reserved_bytes());
        (unused, self.grants.reservations(ino).fold(undelegated, |free, (_, bytes)| free.saturating_sub(bytes)))
    }

    /// Waits until the quota lets a file grow from `size` to `wanted`. Recalls the reservations that are in the way.
    pub(super) fn await_quota(&mut self, job: &Job, ino: Ino, size: u64, wanted: u64) -> Step<()> {
        let (unused, unreserved) = self.free_quota(ino);
        match wanted.saturating_sub(size) {
            _ if wanted > FILE_BYTES_MAX => Err(Errno::EFBIG.into()),
            growth if growth > unused => Err(Errno::EDQUOT.into()),
            growth if growth > unreserved => {
                self.recall_grants(self.grants.reservations(ino).map(|(other, _)| other).collect());
                self.recall_all_exclusive();
                Err(self.jobs.stall(job))
            }
            _ => Ok(()),
        }
    }

    /// The highest end of a write window that must reach `needed`. It leaves most of the quota to other files.
    pub(super) fn window_limit(&self, ino: Ino, size: u64, needed: u64) -> u64 {
        let spare = self.free_quota(ino).1.saturating_sub(needed.saturating_sub(size));
        size.max(needed).saturating_add(spare / 8).min(FILE_BYTES_MAX)
    }

    pub(super) fn get_xattr(&mut self, job: &Job, ino: Ino, name: &[u8]) -> Step<Vec<u8>> {
        if !self.inode(job, ino)?.xattrs.iter().any(|known| known == name) {
            return Err(Errno::ENODATA.into());
        }
        Ok(self.get(job, &Key::Xattr(ino, name.to_vec()))?.ok_or(Errno::EIO)?)
    }

    pub(super) fn set_xattr(
        &mut self,
        job: &mut Job,
        ino: Ino,
        (name, value): (&[u8], Option<&[u8]>),
        flags: i32,
        caller: &Credentials,
    ) -> Step<()> {
        check_xattr((name, value), flags)?;
        if value.is_some() && self.config.is_full {
            return Err(Errno::ENOSPC.into());
        }
        let stored = self.inode(job, ino)?;
        self.commit(job, plan_xattr((ino, &stored), (name, value), flags, caller)?)
    }
}
