//! Changes of the namespace, with Linux's rules and its order of errors: create, link, remove and rename.

use super::{
    Server,
    edit::Edit,
    jobs::{Job, Step},
};
use crate::{
    Credentials, EXECUTE, Errno, FileKind, Flag, INO_BITS, Ino, Inode, ROOT, SET_GID, SNAPSHOT_DIRECTORY_NAME,
    SUBVOLUMES_NAME, Timestamp, WRITE,
    format::{Entry, Key},
    inode::STICKY,
    protocol::{Name, NewInode, RENAME_EXCHANGE, RENAME_NO_REPLACE, RENAME_WHITEOUT, TARGET_BYTES_MAX},
};

/// Hard links of one file.
const LINKS_MAX: u32 = 65_000;
/// Ancestors that a rename visits. Only a damaged volume has a cycle.
const DEPTH_MAX: usize = 1 << 16;

/// The check for removing `inode` from `directory`.
pub(super) fn check_removal(directory: &Inode, inode: &Inode, caller: &Credentials) -> Result<(), Errno> {
    directory.check_access(caller, WRITE | EXECUTE)?;
    directory.check_flags(Flag::ALL, caller)?;
    inode.check_flags(Flag::ALL, caller)?;
    if directory.mode & STICKY != 0 { directory.check_owner(caller).or(inode.check_owner(caller)) } else { Ok(()) }
}

/// The check for removing or replacing `inode` in an operation that expects a directory, or expects none.
pub(super) fn check_type(inode: &Inode, expects_directory: bool) -> Result<(), Errno> {
    match (expects_directory, inode.is_directory()) {
        (true, false) => Err(Errno::ENOTDIR),
        (false, true) => Err(Errno::EISDIR),
        (true, true) if inode.size > 0 => Err(Errno::ENOTEMPTY),
        _ => Ok(()),
    }
}

/// The attributes of an inode that is created in this directory.
pub(super) fn new_inode(
    (parent, directory): (Ino, &Inode),
    new: &NewInode,
    caller: &Credentials,
    now: Timestamp,
) -> Result<Inode, Errno> {
    let is_device = matches!(new.kind, FileKind::CharDevice | FileKind::BlockDevice);
    let refusal = match new.kind {
        _ if is_device && !caller.is_privileged() => Some(Errno::EPERM),
        FileKind::Symlink if new.target.is_empty() => Some(Errno::ENOENT),
        FileKind::Symlink if new.target.len() > TARGET_BYTES_MAX => Some(Errno::ENAMETOOLONG),
        FileKind::Symlink if new.target.contains(&0) => Some(Errno::EINVAL),
        _ => None,
    };
    refusal.map_or(Ok(()), Err)?;

    let inherits_group = directory.mode & SET_GID != 0;
    let gid = if inherits_group { directory.gid } else { caller.gid };
    let mut inode = Inode::new(new.kind, new.mode, (caller.uid, gid), now);
    if inode.is_directory() {
        inode.mode = (inode.mode & 0o1777) | (directory.mode & SET_GID);
        (inode.parent, inode.default_acl) = (parent, directory.default_acl.clone());
    } else if !caller.may_keep_set_gid(gid) {
        inode.mode &= !(inode.set_id_bits() & SET_GID);
    }
    match directory.default_acl.clone() {
        _ if new.kind == FileKind::Symlink => {
            (inode.mode, inode.size, inode.target) = (0o777, new.target.len() as u64, new.target.clone());
        }
        Some(mut acl) => {
            inode.mode &= acl.mode() | !0o777;
            acl.set_mode(inode.mode);
            inode.access_acl = (!acl.is_minimal()).then_some(acl);
        }
        None => inode.mode &= !(new.umask & 0o777),
    }
    inode.rdev = if is_device { new.rdev } else { 0 };
    Ok(inode)
}

pub(super) fn is_reserved(name: &Name, is_root_volume: bool) -> bool {
    matches!(&name.name[..], b"." | b".." | SNAPSHOT_DIRECTORY_NAME)
        || (is_root_volume && name.directory == ROOT && name.name == SUBVOLUMES_NAME)
}

impl Server {
    fn is_reserved(&self, name: &Name) -> bool {
        is_reserved(name, self.config.is_root_volume)
    }

    /// Returns the directory of a name, if the caller may search it.
    fn searchable(&mut self, job: &Job, name: &Name, caller: &Credentials) -> Step<Inode> {
        let directory = self.directory(job, name.directory)?;
        directory.check_access(caller, EXECUTE)?;
        Ok(directory)
    }

    /// Returns the directory of a name that does not exist, if the caller may add the name.
    pub(super) fn vacancy(&mut self, job: &Job, name: &Name, caller: &Credentials) -> Step<Inode> {
        let directory = self.searchable(job, name, caller)?;
        if self.is_reserved(name) || self.entry(job, name)?.is_some() {
            return Err(Errno::EEXIST.into());
        }
        directory.check_access(caller, WRITE | EXECUTE)?;
        // An entry at this position has another name with the same hash.
        if self.get::<Entry>(job, &self.entry_key(name))?.is_some() {
            return Err(Errno::ENOSPC.into());
        }
        Ok(directory)
    }

    /// The number and the attributes of the next inode, if it is created in this directory.
    fn plan_inode(
        &self,
        (parent, directory): (Ino, &Inode),
        new: &NewInode,
        caller: &Credentials,
    ) -> Result<(Ino, Inode), Errno> {
        let ino = self.unused_ino();
        let inode = new_inode((parent, directory), new, caller, self.now.wall)?;
        if self.config.is_full || ino >> INO_BITS != 0 { Err(Errno::ENOSPC) } else { Ok((ino, inode)) }
    }

    /// Creates and leases an orphan, for `O_TMPFILE`.
    pub(super) fn create_unnamed(
        &mut self,
        job: &Job,
        parent: Ino,
        (mode, umask): (u32, u32),
        caller: &Credentials,
    ) -> Step<Ino> {
        let directory = self.directory(job, parent)?;
        directory.check_access(caller, WRITE | EXECUTE)?;
        let new = NewInode { kind: FileKind::File, mode, umask, rdev: 0, target: Vec::new() };
        let (ino, mut inode) = self.plan_inode((parent, &directory), &new, caller)?;
        inode.nlink = 0;
        self.use_inos_below(ino + 1);
        self.put_volume();
        self.put_inode(ino, None, &inode);
        self.put(&Key::Orphan(ino), &());
        self.describe(job, ino, inode, true);
        self.note_orphan(ino);
        Ok(ino)
    }

    pub(super) fn create(
        &mut self,
        job: &mut Job,
        name: &Name,
        new: &NewInode,
        caller: &Credentials,
        open: bool,
    ) -> Step<Ino> {
        let directory = self.vacancy(job, name, caller)?;
        if open && new.kind != FileKind::File {
            return Err(Errno::EINVAL.into());
        }
        let (ino, inode) = self.plan_inode((name.directory, &directory), new, caller)?;
        let mut edit = Edit::default();
        edit.create(ino, inode.clone());
        edit.add_entry(name, &directory, ino, new.kind);
        self.commit(job, edit)?;
        if open {
            self.describe(job, ino, inode, true);
        }
        Ok(ino)
    }

    pub(super) fn link(
        &mut self,
        job: &mut Job,
        ino: Ino,
        name: &Name,
        is_unnamed: bool,
        caller: &Credentials,
    ) -> Step<()> {
        let inode = self.inode(job, ino)?;
        let directory = self.vacancy(job, name, caller)?;
        inode.check_flags(Flag::ALL, caller)?;
        match inode.nlink {
            _ if inode.is_directory() => return Err(Errno::EPERM.into()),
            0 if !is_unnamed || self.orphans.is_purging(ino) => return Err(Errno::ENOENT.into()),
            LINKS_MAX.. => return Err(Errno::EMLINK.into()),
            _ if self.config.is_full => return Err(Errno::ENOSPC.into()),
            _ => {}
        }
        let mut edit = Edit::default();
        edit.inode(ino, &inode).nlink += 1;
        edit.add_entry(name, &directory, ino, inode.kind);
        self.commit(job, edit)?;
        if inode.nlink == 0 {
            self.orphans.forget(ino);
            self.delete(&Key::Orphan(ino));
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, job: &mut Job, name: &Name, is_directory: bool, caller: &Credentials) -> Step<Ino> {
        let directory = self.searchable(job, name, caller)?;
        if self.is_reserved(name) {
            return Err(Errno::into(match &name.name[..] {
                _ if !is_directory => Errno::EISDIR,
                b"." => Errno::EINVAL,
                b".." => Errno::ENOTEMPTY,
                _ => Errno::EBUSY,
            }));
        }
        let ino = self.entry(job, name)?.ok_or(Errno::ENOENT)?.ino;
        let inode = self.target(job, ino)?;
        check_removal(&directory, &inode, caller)?;
        check_type(&inode, is_directory)?;
        let mut edit = Edit::default();
        edit.unlink(ino, &inode);
        edit.remove_entry(name, &directory, inode.kind);
        self.commit(job, edit).map(|()| ino)
    }

    pub(super) fn rename(
        &mut self,
        job: &mut Job,
        from: &Name,
        to: &Name,
        flags: u32,
        caller: &Credentials,
    ) -> Step<Ino> {
        let (leaves_whiteout, flags) = (flags & RENAME_WHITEOUT != 0, flags & !RENAME_WHITEOUT);
        if !matches!((flags, leaves_whiteout), (0 | RENAME_NO_REPLACE, _) | (RENAME_EXCHANGE, false)) {
            return Err(Errno::EINVAL.into());
        }
        let (source, destination) = (self.searchable(job, from, caller)?, self.searchable(job, to, caller)?);
        if self.is_reserved(from) || self.is_reserved(to) {
            return Err(Errno::EBUSY.into());
        }
        let ino = self.entry(job, from)?.ok_or(Errno::ENOENT)?.ino;
        let inode = self.target(job, ino)?;
        let replaced = match self.entry(job, to)? {
            Some(_) if flags == RENAME_NO_REPLACE => return Err(Errno::EEXIST.into()),
            None if flags == RENAME_EXCHANGE => return Err(Errno::ENOENT.into()),
            Some(entry) => Some((entry.ino, self.target(job, entry.ino)?)),
            None => None,
        };
        let is_move = from.directory != to.directory;
        if is_move && inode.is_directory() && self.is_within(job, to.directory, ino)? {
            return Err(Errno::EINVAL.into());
        }
        if let Some((other, replaced)) = &replaced {
            if is_move && replaced.is_directory() && self.is_within(job, from.directory, *other)? {
                return Err(if flags == RENAME_EXCHANGE { Errno::EINVAL } else { Errno::ENOTEMPTY }.into());
            }
            if *other == ino {
                return Ok(ino);
            }
        }
        check_removal(&source, &inode, caller)?;

        let mut edit = Edit::default();
        edit.remove_entry(from, &source, inode.kind);
        if leaves_whiteout {
            let new = NewInode { kind: FileKind::CharDevice, mode: 0, umask: 0, rdev: 0, target: Vec::new() };
            let (number, whiteout) = self.plan_inode((from.directory, &source), &new, caller)?;
            edit.create(number, whiteout);
            edit.add_entry(from, &source, number, new.kind);
        }
        let mut moves = vec![(ino, inode.clone(), to, &destination)];
        match replaced {
            None => drop(self.vacancy(job, to, caller)?),
            Some((other, replaced)) => {
                check_removal(&destination, &replaced, caller)?;
                edit.remove_entry(to, &destination, replaced.kind);
                if flags == RENAME_EXCHANGE {
                    moves.push((other, replaced, from, &source));
                } else {
                    check_type(&replaced, inode.is_directory())?;
                    edit.unlink(other, &replaced);
                }
            }
        }
        for (ino, inode, name, directory) in moves {
            let moved = edit.inode(ino, &inode);
            if is_move && inode.is_directory() {
                // The entry `..` changes.
                inode.check_access(caller, WRITE)?;
                moved.parent = name.directory;
            }
            edit.add_entry(name, directory, ino, inode.kind);
        }
        self.commit(job, edit).map(|()| ino)
    }

    /// Whether `directory` is `ancestor` or lies below it.
    fn is_within(&mut self, job: &Job, mut directory: Ino, ancestor: Ino) -> Step<bool> {
        for _ in 0..DEPTH_MAX {
            if directory == ancestor || directory == ROOT {
                return Ok(directory == ancestor);
            }
            directory = self.target(job, directory)?.parent;
        }
        Err(Errno::ELOOP.into())
    }
}
