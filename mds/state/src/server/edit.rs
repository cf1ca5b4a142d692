//! One atomic change of inodes, directory entries and xattrs.

use std::collections::BTreeMap;

use super::{
    Server,
    jobs::{Job, Step},
};
use crate::{
    Errno, FileKind, Ino, Inode, Timestamp, check_name,
    format::{self, Entry, Key},
    protocol::Name,
};

/// Changes that take effect when [`Server::commit`] succeeds.
#[derive(Debug, Default)]
pub(super) struct Edit {
    /// The stored state, if there is one, and the new state.
    inodes: BTreeMap<Ino, (Option<Inode>, Inode)>,
    entries: Vec<(Name, Option<(Ino, FileKind)>)>,
    xattr: Option<(Key, Option<Vec<u8>>)>,
}

impl Edit {
    /// Returns the new state of an inode, which starts as `stored`.
    pub fn inode(&mut self, ino: Ino, stored: &Inode) -> &mut Inode {
        &mut self.inodes.entry(ino).or_insert_with(|| (Some(stored.clone()), stored.clone())).1
    }

    pub fn create(&mut self, ino: Ino, inode: Inode) {
        self.inodes.insert(ino, (None, inode));
    }

    /// Adds an entry and counts it in its directory. The link count of the target is the caller's concern.
    pub fn add_entry(&mut self, name: &Name, directory: &Inode, ino: Ino, kind: FileKind) {
        let directory = self.inode(name.directory, directory);
        directory.size += 1;
        directory.nlink = directory.nlink.saturating_add((kind == FileKind::Directory).into());
        self.entries.push((name.clone(), Some((ino, kind))));
    }

    pub fn remove_entry(&mut self, name: &Name, directory: &Inode, kind: FileKind) {
        let directory = self.inode(name.directory, directory);
        directory.size = directory.size.saturating_sub(1);
        directory.nlink = directory.nlink.saturating_sub((kind == FileKind::Directory).into()).max(2);
        self.entries.push((name.clone(), None));
    }

    /// Sets or removes the value of an xattr. The inode's list of names is the caller's concern.
    pub fn set_xattr(&mut self, ino: Ino, name: &[u8], value: Option<&[u8]>) {
        self.xattr = Some((Key::Xattr(ino, name.to_vec()), value.map(<[u8]>::to_vec)));
    }

    /// Sets the change times, and the modification times of the directories.
    pub fn stamp(&mut self, now: Timestamp) {
        for (&ino, (old, inode)) in &mut self.inodes {
            if let Some(old) = old {
                inode.ctime = now.succeeding(old.ctime);
            }
            if self.entries.iter().any(|(name, _)| name.directory == ino) {
                inode.mtime = inode.ctime;
            }
        }
    }

    pub fn into_inodes(self) -> impl Iterator<Item = (Ino, Inode)> {
        self.inodes.into_iter().map(|(ino, (_, inode))| (ino, inode))
    }

    /// Takes one name from an inode.
    pub fn unlink(&mut self, ino: Ino, stored: &Inode) {
        let inode = self.inode(ino, stored);
        inode.nlink = if inode.is_directory() { 0 } else { inode.nlink.saturating_sub(1) };
    }
}

impl Server {
    /// Returns an inode that has a name or that a client has open.
    pub(super) fn inode(&mut self, job: &Job, ino: Ino) -> Step<Inode> {
        let inode = self.get::<Inode>(job, &Key::Inode(ino))?;
        let is_open = job.snapshot == 0 && self.leases.is_held(ino);
        Ok(inode.filter(|inode| inode.nlink > 0 || is_open).ok_or(Errno::ESTALE)?)
    }

    /// Returns the inode that an entry names. Its absence is damage.
    pub(super) fn target(&mut self, job: &Job, ino: Ino) -> Step<Inode> {
        let inode = self.get::<Inode>(job, &Key::Inode(ino))?.filter(|inode| inode.nlink > 0);
        Ok(inode.ok_or_else(|| {
            tracing::error!(ino, "a directory entry names a missing inode; run `ika fs check`");
            Errno::EIO
        })?)
    }

    pub(super) fn directory(&mut self, job: &Job, ino: Ino) -> Step<Inode> {
        match self.get::<Inode>(job, &Key::Inode(ino))? {
            Some(inode) if !inode.is_directory() => Err(Errno::ENOTDIR.into()),
            Some(inode) if inode.nlink > 0 => Ok(inode),
            _ => Err(Errno::ENOENT.into()),
        }
    }

    pub(super) fn entry(&mut self, job: &Job, name: &Name) -> Step<Option<Entry>> {
        check_name(&name.name)?;
        Ok(self.get::<Entry>(job, &self.entry_key(name))?.filter(|entry| entry.name == name.name))
    }

    pub(super) fn entry_key(&self, name: &Name) -> Key {
        Key::Entry(name.directory, format::position(self.volume.seed, &name.name))
    }

    /// Recalls the leases of other clients, and then applies the edit. The requester gets the new state in its reply.
    pub(super) fn commit(&mut self, job: &mut Job, mut edit: Edit) -> Step<()> {
        let stored = edit.inodes.iter().filter(|(_, (old, _))| old.is_some());
        self.exclude(job, &stored.map(|(&ino, _)| ino).collect::<Vec<_>>(), job.client)?;
        edit.stamp(self.now.wall);
        self.put_edit(&edit);
        let entries = edit.entries.drain(..).map(|(name, target)| (name, target.map_or(0, |(ino, _)| ino)));
        self.updates.entries.extend(entries);
        edit.into_inodes().for_each(|(ino, inode)| self.offer(job, ino, inode));
        Ok(())
    }

    /// Stores a stamped edit of inodes that no other client caches.
    pub(super) fn put_edit(&mut self, edit: &Edit) {
        for (&ino, (old, inode)) in &edit.inodes {
            if old.is_none() && inode.is_directory() {
                self.store.note_new_directory(ino);
            }
            self.use_inos_below(ino + 1);
            self.put_inode(ino, old.as_ref(), inode);
            if inode.nlink == 0 && old.as_ref().is_some_and(|old| old.nlink > 0) {
                self.put(&Key::Orphan(ino), &());
                self.note_orphan(ino);
            }
        }
        for (name, target) in &edit.entries {
            let key = self.entry_key(name);
            match *target {
                Some((ino, kind)) => self.put(&key, &Entry { name: name.name.clone(), ino, kind }),
                None => self.delete(&key),
            }
        }
        match &edit.xattr {
            Some((key, Some(value))) => self.put(key, value),
            Some((key, None)) => self.delete(key),
            None => {}
        }
    }

    /// Stores an inode and adjusts the volume's usage.
    pub(super) fn put_inode(&mut self, ino: Ino, old: Option<&Inode>, inode: &Inode) {
        self.put(&Key::Inode(ino), inode);
        self.grants.note_size(ino, inode.size);
        self.orphans.note_resize(ino, old.map_or(0, |old| old.size), inode.size);
        let (before, after) = (old.map_or((0, 0), Inode::usage), inode.usage());
        if before != after {
            self.volume.files = self.volume.files.saturating_sub(before.0).saturating_add(after.0);
            self.volume.bytes = self.volume.bytes.saturating_sub(before.1).saturating_add(after.1);
            self.put_volume();
        }
    }
}
