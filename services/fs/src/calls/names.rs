//! Creating, linking, removing and renaming. The MDS checks the permissions, atomically with the change.

use mds_state::{
    Credentials, Errno, FileKind, ROOT, SNAPSHOT_DIRECTORY_NAME, check_name,
    protocol::{Name, NewInode, Operation, TARGET_BYTES_MAX},
};

use crate::{Attr, FileSystem, InodeId, Result};

fn check_same_volume(one: InodeId, other: InodeId) -> Result<()> {
    if (one.prefix(), one.snapshot) == (other.prefix(), other.snapshot) { Ok(()) } else { Err(Errno::EXDEV) }
}

impl FileSystem {
    /// The MDS knows the snapshot directory only as `.snap`, and refuses to create, move or remove that name.
    pub(super) fn name_in(&self, parent: InodeId, name: &[u8]) -> Result<Name> {
        let name = if self.mount.names_snapshots(name) { SNAPSHOT_DIRECTORY_NAME } else { name };
        check_name(name).map(|()| Name { directory: parent.number(), name: name.to_vec() })
    }

    /// Sends a change to the volume of `id`, and returns the attributes of the inode that the reply names.
    pub(super) async fn change(&self, id: InodeId, caller: &Credentials, operation: Operation) -> Result<Attr> {
        let volume = self.writable(id)?;
        let mut response = match operation {
            Operation::SetAttr { ino, changes, is_open } if changes.size.is_some() => {
                Box::pin(volume.resize(ino, changes, is_open, caller)).await?
            }
            operation => volume.change(caller, operation).await?,
        };
        let id = id.sibling(response.number());
        match response.take_inode(id.number()) {
            Some(inode) => Ok(Attr::of(id, &inode)),
            None => self.getattr(id).await,
        }
    }

    async fn make(&self, parent: InodeId, name: &[u8], inode: NewInode, caller: &Credentials) -> Result<Attr> {
        let operation = Operation::Create { name: self.name_in(parent, name)?, inode, open: false, write: false };
        self.change(parent, caller, operation).await
    }

    /// Creates a regular or special file. `mode` includes the file type; none means a regular file.
    pub async fn mknod(
        &self,
        parent: InodeId,
        name: &[u8],
        mode: u32,
        umask: u32,
        rdev: u64,
        caller: &Credentials,
    ) -> Result<Attr> {
        let kind = match FileKind::from_mode(mode) {
            None if mode & !0o7777 == 0 => FileKind::File,
            None | Some(FileKind::Symlink) => return Err(Errno::EINVAL),
            Some(FileKind::Directory) => return Err(Errno::EPERM),
            Some(kind) => kind,
        };
        self.make(parent, name, NewInode { kind, mode, umask, rdev, target: Vec::new() }, caller).await
    }

    /// Creates a directory. In the `.snap` of a volume's root directory, it takes a snapshot of the volume.
    pub async fn mkdir(
        &self,
        parent: InodeId,
        name: &[u8],
        mode: u32,
        umask: u32,
        caller: &Credentials,
    ) -> Result<Attr> {
        if parent.snapshot == InodeId::SNAPSHOT_DIRECTORY {
            let snapshot = self.change_snapshots(parent, name, caller, Operation::CreateSnapshot).await?;
            return self.getattr(InodeId { snapshot, ..parent }).await;
        }
        let inode = NewInode { kind: FileKind::Directory, mode, umask, rdev: 0, target: Vec::new() };
        self.make(parent, name, inode, caller).await
    }

    /// Creates a symbolic link.
    pub async fn symlink(&self, parent: InodeId, name: &[u8], target: &[u8], caller: &Credentials) -> Result<Attr> {
        if target.len() > TARGET_BYTES_MAX {
            return Err(Errno::ENAMETOOLONG);
        }
        let inode = NewInode { kind: FileKind::Symlink, mode: 0o777, umask: 0, rdev: 0, target: target.to_vec() };
        self.make(parent, name, inode, caller).await
    }

    /// Gives a file another name in the same volume.
    pub async fn link(&self, id: InodeId, parent: InodeId, name: &[u8], caller: &Credentials) -> Result<Attr> {
        check_same_volume(id, parent)?;
        let (ino, name, volume) = (id.number(), self.name_in(parent, name)?, self.writable(parent)?);
        let operation =
            if volume.is_unnamed(ino) { Operation::LinkUnnamed { ino, name } } else { Operation::Link { ino, name } };
        self.change(parent, caller, operation).await.inspect(|_| volume.set_unnamed(ino, false))
    }

    /// Fails with `ENOTDIR` if `path` ends with a slash and the entry is not a directory. Does not follow a symbolic
    /// link. A caller that takes paths checks them before a removal or a rename.
    pub async fn check_slash(&self, path: &[u8], parent: InodeId, name: &[u8], caller: &Credentials) -> Result<()> {
        let is_refused = path.ends_with(b"/") && self.lookup(parent, name, caller).await?.kind != FileKind::Directory;
        if is_refused { Err(Errno::ENOTDIR) } else { Ok(()) }
    }

    /// Removes a name of a file. The file lives on while any client has it open.
    pub async fn unlink(&self, parent: InodeId, name: &[u8], caller: &Credentials) -> Result<()> {
        let operation = Operation::Remove { name: self.name_in(parent, name)?, is_directory: false };
        self.writable(parent)?.change(caller, operation).await.map(drop)
    }

    /// Removes an empty directory. In the `.snap` of a volume's root directory, it removes a snapshot.
    pub async fn rmdir(&self, parent: InodeId, name: &[u8], caller: &Credentials) -> Result<()> {
        if parent.snapshot == InodeId::SNAPSHOT_DIRECTORY {
            return self.change_snapshots(parent, name, caller, Operation::RemoveSnapshot).await.map(drop);
        }
        let operation = Operation::Remove { name: self.name_in(parent, name)?, is_directory: true };
        self.writable(parent)?.change(caller, operation).await.map(drop)
    }

    /// Renames atomically within one volume. `flags` are those of `renameat2`.
    pub async fn rename(
        &self,
        parent: InodeId,
        name: &[u8],
        new_parent: InodeId,
        new_name: &[u8],
        flags: u32,
        caller: &Credentials,
    ) -> Result<()> {
        check_same_volume(parent, new_parent)?;
        self.writable(new_parent)?;
        let operation =
            Operation::Rename { from: self.name_in(parent, name)?, to: self.name_in(new_parent, new_name)?, flags };
        self.writable(parent)?.change(caller, operation).await.map(drop)
    }

    async fn change_snapshots(
        &self,
        parent: InodeId,
        name: &[u8],
        caller: &Credentials,
        operation: fn(String) -> Operation,
    ) -> Result<u64> {
        check_name(name)?;
        self.check_mounted_writable()?;
        if parent.number() != ROOT {
            // The error number cannot carry this advice.
            tracing::warn!("only a volume's root directory has snapshots; make the directory a subvolume instead");
            return Err(Errno::EPERM);
        }
        let name = String::from_utf8(name.to_vec()).map_err(|_| Errno::EINVAL)?;
        Ok(self.volume(parent)?.call(0, caller, operation(name)).await?.number())
    }
}
