//! Translates each FUSE request into calls of the library. `files` has the requests that open and use regular files.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use filesystem::{Attr, Credentials, Errno, FileSystem, InodeId, Result, SetAttr};
use nix::unistd::{SysconfVar, sysconf};
use tokio_util::sync::CancellationToken;

use crate::{
    directories::Directories,
    handles::Handles,
    nodes::Nodes,
    notices::Notices,
    protocol::{Call, Header, feature},
    replies::{self, Body, Described},
    standby::Connection,
};

pub(crate) struct Requests {
    pub fs: FileSystem,
    pub notices: Arc<Notices>,
    pub features: u64,
    pub handles: Handles,
    nodes: Arc<Nodes>,
    directories: Directories,
}

pub(crate) fn empty((): ()) -> Bytes {
    Bytes::new()
}

impl Requests {
    pub fn new(fs: &FileSystem, connection: &Connection) -> io::Result<Self> {
        let Connection { device, records, features, takeovers, root } = connection.clone();
        let page_bytes = sysconf(SysconfVar::PAGE_SIZE)?.ok_or(io::ErrorKind::Unsupported)?.unsigned_abs();
        let nodes = Arc::new(Nodes::new(root, Arc::clone(&records))?);
        let notices = Arc::new(Notices { device, nodes: Arc::clone(&nodes), page_bytes });
        fs.attach_kernel(notices.clone())?;
        // Each process of a mount has its own range of handle numbers.
        let (handles, directories) = (Handles::new(records, takeovers << 44), Directories::new(takeovers << 44));
        Ok(Self { fs: fs.clone(), notices, features, handles, nodes, directories })
    }

    pub fn forget(&self, node: u64, count: u64) {
        self.nodes.inode(node).into_iter().for_each(|id| self.fs.forget(id, count));
    }

    pub async fn serve(&self, header: Header, call: Call, interrupt: &CancellationToken) -> Result<Bytes> {
        let (fs, node, caller) = (&self.fs, header.node, &Credentials::checked(header.uid, header.gid));
        let id = self.nodes.inode(node)?;
        let created = |attr: Attr| self.created(node, attr).map(Bytes::from);
        match call {
            Call::Lookup(name) => {
                let found = match fs.lookup_for_kernel(id, &name, caller).await {
                    Err(Errno::ENOENT) => None,
                    found => Some(found?),
                };
                self.found(Body::default(), (node, id), &name, found).map(Bytes::from)
            }
            Call::GetAttr => {
                let attr = fs.getattr_for_kernel(id).await?;
                Ok(replies::attributes(&self.describe(node, attr, fs.cache_attributes(&attr))?))
            }
            Call::SetAttr(changes, handle) => {
                let handle = handle.map(|file| self.handles.get((id, file))).transpose()?;
                let attr = Box::pin(fs.setattr(id, &changes, handle, caller)).await?;
                Ok(replies::attributes(&self.describe(node, attr, Duration::ZERO)?))
            }
            Call::ReadLink => fs.readlink(id).await.map(Bytes::from),
            Call::Symlink { name, target } => created(fs.symlink(id, &name, &target, caller).await?),
            Call::MakeNode { mode, device, umask, name } => {
                created(fs.mknod(id, &name, mode, umask, device.into(), caller).await?)
            }
            Call::MakeDirectory { mode, umask, name } => created(fs.mkdir(id, &name, mode, umask, caller).await?),
            Call::Link { target, name } => created(fs.link(self.nodes.inode(target)?, id, &name, caller).await?),
            Call::Unlink(name) => fs.unlink(id, &name, caller).await.map(empty),
            Call::RemoveDirectory(name) => fs.rmdir(id, &name, caller).await.map(empty),
            Call::Rename { new_parent, flags, name, new_name } => {
                let new_parent = self.nodes.inode(new_parent)?;
                fs.rename(id, &name, new_parent, &new_name, flags, caller).await?;
                fs.move_cached_names((id, &name), (new_parent, &new_name), flags & libc::RENAME_EXCHANGE != 0).await;
                Ok(Bytes::new())
            }
            Call::Open { flags } => self.opened(Body::default(), id, fs.open(id, flags, caller).await?, flags),
            Call::Create { flags, mode, umask, name } => {
                let (attr, handle) = match name {
                    Some(name) => Box::pin(self.create(&header, (id, &name), (mode, umask), flags)).await?,
                    None => fs.create_unnamed(id, mode, umask, flags, caller).await?,
                };
                self.opened(self.created(node, attr)?, attr.id, handle, flags)
            }
            Call::File(file, call) => self.serve_file((id, file), call, interrupt).await,
            Call::StatFs => fs.statfs_with_unused(id).await.map(|(space, unused)| replies::space(&space, unused)),
            Call::SyncFs => fs.sync().await.map(empty),
            Call::SetXattr { flags, clears_set_gid, name, value } => {
                if clears_set_gid && name == "system.posix_acl_access" {
                    self.clear_mode_bits(id, |_| libc::S_ISGID).await?;
                }
                fs.set_xattr(id, &name, &value, flags, caller).await.map(empty)
            }
            Call::GetXattr { capacity, name } => replies::sized(capacity, fs.get_xattr(id, &name, caller).await?),
            Call::ListXattrs { capacity } => {
                let names = fs.list_xattrs(id, caller).await?;
                replies::sized(capacity, names.into_iter().flat_map(|name| name.into_iter().chain([0])).collect())
            }
            Call::RemoveXattr(name) => fs.remove_xattr(id, &name, caller).await.map(empty),
            Call::OpenDirectory => Ok(Body::default().opened(self.directories.open(), 0).into()),
            Call::ReadDirectory { handle, position, capacity } => {
                self.list((node, id), handle, position, capacity).await
            }
            Call::ReleaseDirectory(handle) => {
                self.directories.close(handle);
                Ok(Bytes::new())
            }
            Call::SyncDirectory => fs.sync_directory(id).await.map(empty),
            Call::Ioctl => Err(Errno(libc::ENOTTY)),
        }
    }

    fn describe(&self, node: u64, attr: Attr, validity: Duration) -> Result<Described> {
        Ok(Described { node, number: self.nodes.number(attr.id)?, attr, validity })
    }

    /// The reply to a change is never cached: the kernel does not check whether an invalidation has overtaken it.
    fn created(&self, parent: u64, attr: Attr) -> Result<Body> {
        let inode = self.describe(self.nodes.child(parent, attr.id, attr.kind)?, attr, Duration::ZERO)?;
        self.fs.remember(attr.id, attr.kind);
        Ok(Body::default().entry(Some(&inode), Duration::ZERO))
    }

    /// Adds the result of a lookup, whose reference the library has counted.
    fn found(&self, body: Body, (node, id): (u64, InodeId), name: &[u8], attr: Option<Attr>) -> Result<Body> {
        let describe = |attr: Attr| {
            self.describe(self.nodes.child(node, attr.id, attr.kind)?, attr, self.fs.cache_attributes(&attr))
        };
        let inode = attr.map(describe).transpose()?;
        let can_expire = self.features & feature::EXPIRE_ONLY != 0;
        let validity = if can_expire { self.fs.cache_name(id, name, attr.map(|attr| attr.id)) } else { Duration::ZERO };
        Ok(body.entry(inode.as_ref(), validity))
    }

    async fn list(&self, (node, id): (u64, InodeId), handle: u64, position: u64, capacity: u32) -> Result<Bytes> {
        let ((entries, first), mut body) =
            (self.directories.read(&self.fs, handle, id, position).await?, Body::default());
        for entry in &entries[first..] {
            if !body.has_room(entry, capacity) {
                break;
            }
            body = match self.fs.listed_attributes(id, &entry.name, entry.id) {
                Some(attr) => self.found(body, (node, id), &entry.name, Some(attr))?,
                None => body.entry(None, Duration::ZERO),
            };
            body = body.listed(self.nodes.number(entry.id)?, entry);
        }
        Ok(body.into())
    }

    /// Clears the bits that `select` picks from the mode. Returns whether any was set.
    pub async fn clear_mode_bits(&self, id: InodeId, select: fn(u32) -> u32) -> Result<bool> {
        let before = self.fs.mode(id).await?;
        let mode = before & !select(before);
        if mode != before {
            self.fs
                .setattr(id, &SetAttr { mode: Some(mode), ..SetAttr::default() }, None, &Credentials::root())
                .await?;
        }
        Ok(mode != before)
    }
}
