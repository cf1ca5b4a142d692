//! Attributes, access checks, symbolic links and extended attributes (xattrs).

use mds_state::{
    ACCESS_ACL, Acl, Credentials, DEFAULT_ACL, Errno, FileKind, Flag, NAME_BYTES_MAX, READ, WRITE,
    protocol::{Operation, Outcome, SetAttr, XATTR_BYTES_MAX},
};

use crate::{Attr, FileSystem, Handle, InodeId, Result};

fn is_visible(name: &[u8], caller: &Credentials) -> bool {
    caller.uid == 0 || !name.starts_with(b"trusted.")
}

impl FileSystem {
    /// Returns the current attributes, including the writes of other clients.
    pub async fn getattr(&self, id: InodeId) -> Result<Attr> {
        self.inode(id).await.map(|inode| Attr::of(id, &inode))
    }

    /// Changes attributes atomically. With a handle that is open for writing, a truncation needs no permission.
    pub async fn setattr(
        &self,
        id: InodeId,
        changes: &SetAttr,
        handle: Option<Handle>,
        caller: &Credentials,
    ) -> Result<Attr> {
        let file = handle.and_then(|handle| self.file(handle).ok());
        let is_open = file.as_ref().is_some_and(|file| file.id == id && file.is_writable());
        if let (Some(file), Some(handle), true) = (&file, handle, is_open) {
            file.volume.check_handle(id.number(), handle)?;
        }
        self.change_attributes(id, changes, is_open, caller).await
    }

    /// Changes attributes for an NFS server. The owner may set the size whatever the mode, because the NFS client may
    /// have opened the file when it created it.
    pub async fn setattr_as_server(&self, id: InodeId, changes: &SetAttr, caller: &Credentials) -> Result<Attr> {
        let is_open = changes.size.is_some() && self.inode(id).await?.uid == caller.uid;
        self.change_attributes(id, changes, is_open, caller).await
    }

    async fn change_attributes(
        &self,
        id: InodeId,
        changes: &SetAttr,
        is_open: bool,
        caller: &Credentials,
    ) -> Result<Attr> {
        let attr = self.change(id, caller, Operation::SetAttr { ino: id.number(), changes: *changes, is_open }).await?;
        if changes.size == Some(0) {
            self.volume(id)?.note_emptied(id.number());
        }
        Ok(attr)
    }

    /// Checks a combination of `R_OK`, `W_OK` and `X_OK`.
    pub async fn access(&self, id: InodeId, mask: u32, caller: &Credentials) -> Result<()> {
        let inode = self.inode(id).await?;
        if mask & WRITE != 0 && matches!(inode.kind, FileKind::File | FileKind::Directory | FileKind::Symlink) {
            self.writable(id)?.check_writable().await?;
        }
        inode.check_access(caller, mask & 7)
    }

    /// Returns the target of a symbolic link.
    pub async fn readlink(&self, id: InodeId) -> Result<Vec<u8>> {
        let inode = self.inode(id).await?;
        if inode.kind == FileKind::Symlink { Ok(inode.target) } else { Err(Errno::EINVAL) }
    }

    /// Returns the value of an xattr, or fails with `ENODATA`. ACLs have the kernel's binary format.
    pub async fn get_xattr(&self, id: InodeId, name: &[u8], caller: &Credentials) -> Result<Vec<u8>> {
        if name.starts_with(b"ceph.") {
            return Box::pin(self.virtual_xattr(id, name, caller)).await.map(String::into_bytes);
        }
        let inode = self.peek(id).await?;
        match name {
            ACCESS_ACL => return inode.access_acl.as_ref().map(Acl::to_bytes).ok_or(Errno::ENODATA),
            DEFAULT_ACL => return inode.default_acl.as_ref().map(Acl::to_bytes).ok_or(Errno::ENODATA),
            _ if name.starts_with(b"user.") => inode.check_access(caller, READ)?,
            _ => {}
        }
        if !(caller.is_checked || is_visible(name, caller)) || !inode.xattrs.iter().any(|known| known == name) {
            return Err(Errno::ENODATA);
        }
        match self
            .volume(id)?
            .ask(id.snapshot, Operation::GetXattr { ino: id.number(), name: name.to_vec() })
            .await?
            .outcome
        {
            Outcome::Value(value) => Ok(value),
            _ => Err(Errno::EIO),
        }
    }

    /// Lists the names of the xattrs. Only the superuser sees those in the `trusted` namespace.
    pub async fn list_xattrs(&self, id: InodeId, caller: &Credentials) -> Result<Vec<Vec<u8>>> {
        let inode = self.inode(id).await?;
        let acls = [inode.access_acl.map(|_| ACCESS_ACL.to_vec()), inode.default_acl.map(|_| DEFAULT_ACL.to_vec())];
        let is_listed = |name: &Vec<u8>| is_visible(name, caller) && (caller.is_copier() || !Flag::is_xattr(name));
        Ok(inode.xattrs.into_iter().filter(is_listed).chain(acls.into_iter().flatten()).collect())
    }

    /// Whether a flag of `chattr` is set.
    pub async fn has_flag(&self, id: InodeId, flag: Flag) -> Result<bool> {
        Ok(self.peek(id).await?.has_flag(flag))
    }

    /// Sets or clears a flag of `chattr`. Only the superuser may. Setting fails with `EOPNOTSUPP` before release 7.
    pub async fn set_flag(&self, id: InodeId, flag: Flag, is_set: bool, caller: &Credentials) -> Result<()> {
        if self.has_flag(id, flag).await? == is_set {
            return Ok(());
        }
        if is_set && !self.writable(id)?.attachment().await?.has_release_7() {
            return Err(Errno::EOPNOTSUPP);
        }
        if is_set && flag == Flag::Immutable {
            // The flag would refuse the pages that are dirty now. The MDS recalls those of the other clients.
            self.writable(id)?.buffer_stores(id.number()).await;
        }
        match self.change_xattr(id, flag.xattr(), is_set.then_some(&[][..]), 0, caller).await {
            // Another client has cleared it meanwhile.
            Err(Errno::ENODATA) => Ok(()),
            outcome => outcome,
        }
    }

    /// Sets an xattr of at most 64 KiB. `flags` is zero, `XATTR_CREATE` or `XATTR_REPLACE`.
    pub async fn set_xattr(
        &self,
        id: InodeId,
        name: &[u8],
        value: &[u8],
        flags: i32,
        caller: &Credentials,
    ) -> Result<()> {
        self.change_xattr(id, name, Some(value), flags, caller).await
    }

    /// Removes an xattr, or fails with `ENODATA`.
    pub async fn remove_xattr(&self, id: InodeId, name: &[u8], caller: &Credentials) -> Result<()> {
        self.change_xattr(id, name, None, 0, caller).await
    }

    async fn change_xattr(
        &self,
        id: InodeId,
        name: &[u8],
        value: Option<&[u8]>,
        flags: i32,
        caller: &Credentials,
    ) -> Result<()> {
        if name.len() > NAME_BYTES_MAX {
            return Err(Errno::ERANGE);
        }
        if value.is_some_and(|value| value.len() > XATTR_BYTES_MAX) {
            return Err(Errno::E2BIG);
        }
        let operation =
            Operation::SetXattr { ino: id.number(), name: name.to_vec(), value: value.map(<[u8]>::to_vec), flags };
        self.writable(id)?.change(caller, operation).await.map(drop)
    }
}
