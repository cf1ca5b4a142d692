//! Translates each FUSE request into calls of the library. `files` has the requests that open and use regular files.
//!
//! `chown(-1, -1)` clears the set-id bits only if the caller is the file's owner and not root.

use std::{
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use filesystem::{Attr, Credentials, Errno, FileKind, FileSystem, InodeId, Result, SetAttr, kernel::Inode};
use nix::unistd::{SysconfVar, sysconf};
use tokio_util::sync::CancellationToken;

use crate::{
    directories::Directories,
    exports,
    files::set_id_bits,
    flags,
    handles::Handles,
    moves::Moves,
    nodes::Nodes,
    notices::Notices,
    permissions,
    protocol::{Call, Header, feature},
    replies::{self, Body, Described},
    standby::Connection,
};

/// Returns how long the kernel may cache attributes, and records that it does.
type Cache = fn(&FileSystem, &Attr) -> Duration;

pub(crate) struct Requests {
    pub fs: FileSystem,
    pub notices: Arc<Notices>,
    pub features: u64,
    pub handles: Handles,
    pub moves: Moves,
    /// The kernel has passed on a `syncfs`.
    pub has_synced: Arc<AtomicBool>,
    nodes: Arc<Nodes>,
    directories: Directories,
}

pub(crate) fn empty((): ()) -> Bytes {
    Bytes::new()
}

impl Requests {
    pub fn new(fs: &FileSystem, connection: &Connection, mount_point: &Path) -> io::Result<Self> {
        let Connection { device, records, features, takeovers, root } = connection.clone();
        let page_bytes = sysconf(SysconfVar::PAGE_SIZE)?.ok_or(io::ErrorKind::Unsupported)?.unsigned_abs();
        let nodes = Arc::new(Nodes::new(root, Arc::clone(&records))?);
        let notices = Arc::new(Notices::new(device, Arc::clone(&nodes), page_bytes));
        fs.attach_kernel(notices.clone())?;
        // Each process of a mount has its own range of handle numbers.
        let (handles, directories) = (Handles::new(records, takeovers << 44), Directories::new(takeovers << 44));
        Ok(Self {
            fs: fs.clone(),
            notices,
            features,
            handles,
            moves: Moves::new(mount_point.to_owned()),
            has_synced: Arc::default(),
            nodes,
            directories,
        })
    }

    pub fn forget(&self, node: u64, count: u64) {
        let Ok(id) = self.nodes.inode(node) else { return };
        self.fs.forget(id, count);
        if !self.fs.is_referenced(id) {
            self.moves.forget(id);
        }
    }

    pub async fn serve(&self, header: Header, call: Call, interrupt: &CancellationToken) -> Result<Bytes> {
        let (fs, node, caller) = (&self.fs, header.node, &Credentials::checked(header.uid, header.gid));
        let id = self.nodes.inode(node)?;
        permissions::recheck(fs, id, &header, &call).await?;
        let created =
            |name: &[u8], attr: Attr| self.created((node, id), Some(name), attr, header.thread).map(Bytes::from);
        match call {
            Call::Lookup(name) if name == "." || name == ".." => {
                let node = Box::pin(exports::resolve(fs, &self.nodes, node, name == "..")).await?;
                let (attr, kept) = Box::pin(fs.find_and_keep_size(self.nodes.inode(node)?)).await?;
                self.note_wakeup(&attr, header.thread);
                let inode = self.describe_entry(node, attr, FileSystem::cache_attributes)?;
                Ok(Body::default().entry(Some(&inode), Duration::ZERO).with_size(kept).into())
            }
            Call::Lookup(name) => {
                let (found, kept) = match fs.lookup_and_keep_size(id, &name, caller).await {
                    Err(Errno::ENOENT) => None,
                    found => Some(found?),
                }
                .unzip();
                found.iter().for_each(|attr| self.note_wakeup(attr, header.thread));
                let body = self.found(self.start_names(id, header.thread), (node, id), &name, found)?;
                Ok(body.with_size(kept.unwrap_or_default()).into())
            }
            Call::GetAttr => {
                let (mut attr, kept) = fs.getattr_and_keep_size(id).await?;
                if attr.kind == FileKind::Directory && self.moves.follow_parent(fs, id).await? {
                    attr = fs.getattr(id).await?;
                }
                self.note_wakeup(&attr, header.thread);
                let inode = self.describe(node, attr, Some(FileSystem::cache_attributes))?;
                Ok(replies::attributes(&inode).with_size(kept).into())
            }
            Call::SetAttr { mut changes, handle, clears_set_id } => {
                let is_empty = changes == SetAttr::default();
                let clears_set_id = clears_set_id || (is_empty && self.is_unprivileged_owner(id, header.uid).await?);
                if clears_set_id && changes.mode.is_none() {
                    let inode = fs.peek_for_kernel(id).await?;
                    changes.mode = Some(inode.mode & !set_id_bits(&inode, &header)).filter(|&mode| mode != inode.mode);
                }
                let handle = handle.map(|file| self.handles.get((id, file))).transpose()?;
                let truncation = changes.size.map(|_| fs.start_truncation(id));
                let attr = Box::pin(fs.setattr(id, &changes, handle, caller)).await?;
                self.note_wakeup(&attr, header.thread);
                let cache = truncation.is_none().then_some::<Cache>(FileSystem::cache_changed_attributes);
                let inode = self.describe(node, attr, cache)?;
                let reply = replies::attributes(&inode).into();
                let Some(truncation) = truncation else { return Ok(reply) };
                Ok(truncation.finish(reply, inode.attr.size))
            }
            Call::ReadLink => fs.readlink(id).await.map(Bytes::from),
            Call::Symlink { name, target } => created(&name, fs.symlink(id, &name, &target, caller).await?),
            Call::MakeNode { mode, device, umask, name } => {
                created(&name, fs.mknod(id, &name, mode, umask, device.into(), caller).await?)
            }
            Call::MakeDirectory { mode, umask, name } => {
                created(&name, fs.mkdir(id, &name, mode, umask, caller).await?)
            }
            Call::Link { target, name } => created(&name, fs.link(self.nodes.inode(target)?, id, &name, caller).await?),
            Call::Unlink(name) => fs.unlink(id, &name, caller).await.map(empty),
            Call::RemoveDirectory(name) => fs.rmdir(id, &name, caller).await.map(empty),
            Call::Rename { new_parent, flags, name, new_name } => {
                let new_parent = self.nodes.inode(new_parent)?;
                fs.rename(id, &name, new_parent, &new_name, flags, caller).await?;
                let is_exchange = flags & libc::RENAME_EXCHANGE != 0;
                self.moves.note_renamed((id, &name), (new_parent, &new_name), is_exchange);
                fs.move_cached_names((id, &name), (new_parent, &new_name), is_exchange).await;
                Ok(Bytes::new())
            }
            Call::Open { flags } => self.opened(Body::default(), id, fs.open(id, flags, caller).await?, flags),
            Call::Create { flags, mode, umask, name } => {
                let (attr, handle) = match &name {
                    Some(name) => Box::pin(self.create(&header, (id, name), (mode, umask), flags)).await?,
                    None => fs.create_unnamed(id, mode, umask, flags, caller).await?,
                };
                self.opened(self.created((node, id), name.as_deref(), attr, header.thread)?, attr.id, handle, flags)
            }
            Call::File(file, call) => self.serve_file((id, file), call, header, interrupt).await,
            Call::StatFs => fs.statfs_with_unused(id).await.map(|(space, unused)| replies::space(&space, unused)),
            Call::SyncFs => {
                self.has_synced.store(true, Ordering::Relaxed);
                fs.sync_for_kernel().await.map(empty)
            }
            Call::SetXattr { flags, clears_set_gid, name, value } => {
                if clears_set_gid && name == "system.posix_acl_access" {
                    self.clear_mode_bits(id, |_| libc::S_ISGID).await?;
                }
                fs.set_xattr(id, &name, &value, flags, caller).await.map(empty)
            }
            // The walk of a large tree takes long, so a signal ends it.
            Call::GetXattr { capacity, name } if name.starts_with(b"ceph.") => {
                let value = Box::pin(interrupt.run_until_cancelled(fs.get_xattr(id, &name, caller))).await;
                replies::sized(capacity, value.ok_or(Errno::EINTR)??)
            }
            Call::GetXattr { capacity, name } => replies::sized(capacity, fs.get_xattr(id, &name, caller).await?),
            Call::ListXattrs { capacity } => {
                let names = fs.list_xattrs(id, caller).await?;
                replies::sized(capacity, names.into_iter().flat_map(|name| name.into_iter().chain([0])).collect())
            }
            Call::RemoveXattr(name) => fs.remove_xattr(id, &name, caller).await.map(empty),
            Call::OpenDirectory { flags } => {
                Ok(Body::default().opened(self.directories.open(exports::is_name_search(flags)), 0).into())
            }
            Call::ReadDirectory { handle, position, capacity } => {
                self.list((node, id), (handle, position), capacity, header.thread).await
            }
            Call::ReleaseDirectory(handle) => {
                self.directories.close(handle);
                Ok(Bytes::new())
            }
            Call::SyncDirectory => fs.sync_directory(id).await.map(empty),
            Call::Destroy => fs.sync_for_unmount().await.map(empty),
            Call::Ioctl(ioctl) => Box::pin(flags::serve(fs, id, ioctl, header.uid)).await,
        }
    }

    /// Whether the kernel may cache names, attributes and data.
    pub fn may_cache(&self) -> bool {
        self.features & feature::NO_CACHE == 0
    }

    /// Whether a SETATTR without changes clears the set-id bits, as POSIX requires of `chown(-1, -1)`. With
    /// `HANDLE_KILLPRIV_V2`, the kernel sends one without any check of permissions, and also before a write by root.
    async fn is_unprivileged_owner(&self, id: InodeId, uid: u32) -> Result<bool> {
        let attr = self.fs.getattr(id).await?;
        Ok(uid != 0 && uid == attr.uid && attr.kind == FileKind::File)
    }

    /// Records the thread that will apply the size in these attributes.
    fn note_wakeup(&self, attr: &Attr, thread: u32) {
        if attr.kind == FileKind::File {
            self.notices.wakeups.note(attr.id, thread);
        }
    }

    /// Starts a reply with names of a directory, and records the thread that will store them.
    fn start_names(&self, directory: InodeId, thread: u32) -> Body {
        self.notices.wakeups.note(directory, thread);
        Body::default().with_size(self.fs.note_names(directory))
    }

    fn describe(&self, node: u64, attr: Attr, cache: Option<Cache>) -> Result<Described> {
        let validity = cache.filter(|_| self.may_cache()).map_or(Duration::ZERO, |cache| cache(&self.fs, &attr));
        let (attr, sent) = self.fs.sent_attributes(attr);
        Ok(Described { node, number: self.nodes.number(attr.id)?, attr, validity, sent })
    }

    fn describe_entry(&self, node: u64, attr: Attr, cache: Cache) -> Result<(Described, u32)> {
        Ok((self.describe(node, attr, Some(cache))?, exports::generation(&self.fs, attr.id)))
    }

    fn created(&self, (node, id): (u64, InodeId), name: Option<&[u8]>, attr: Attr, thread: u32) -> Result<Body> {
        self.note_wakeup(&attr, thread);
        let body = self.start_names(id, thread);
        let child = self.nodes.child(node, attr.id, attr.kind)?;
        self.fs.remember(attr.id, attr.kind);
        name.into_iter().for_each(|name| self.note_name(id, name, Some(attr)));
        let inode = self.describe_entry(child, attr, FileSystem::cache_changed_attributes)?;
        let validity = name.map_or(Duration::ZERO, |name| self.cache_name(id, name, Some(attr)));
        Ok(body.entry(Some(&inode), validity))
    }

    fn cache_name(&self, parent: InodeId, name: &[u8], attr: Option<Attr>) -> Duration {
        let is_cached = self.may_cache() && self.features & feature::EXPIRE_ONLY != 0;
        if is_cached { self.fs.cache_name(parent, name, attr.map(|attr| attr.id)) } else { Duration::ZERO }
    }

    fn note_name(&self, parent: InodeId, name: &[u8], attr: Option<Attr>) {
        attr.into_iter().for_each(|attr| self.fs.note_name(attr.id, name));
        let directory = attr.filter(|attr| attr.kind == FileKind::Directory && attr.id.snapshot == InodeId::LIVE);
        self.moves.note_found(parent, name, directory.map(|attr| attr.id));
    }

    /// Adds the result of a lookup, whose reference the library has counted.
    fn found(&self, body: Body, (node, id): (u64, InodeId), name: &[u8], attr: Option<Attr>) -> Result<Body> {
        let describe = |attr: Attr| {
            self.describe_entry(self.nodes.child(node, attr.id, attr.kind)?, attr, FileSystem::cache_attributes)
        };
        let inode = attr.map(describe).transpose()?;
        self.note_name(id, name, attr);
        Ok(body.entry(inode.as_ref(), self.cache_name(id, name, attr)))
    }

    async fn list(
        &self,
        (node, id): (u64, InodeId),
        (handle, position): (u64, u64),
        capacity: u32,
        thread: u32,
    ) -> Result<Bytes> {
        let (entries, first) = self.directories.read(&self.fs, handle, id, position).await?;
        let mut body = self.start_names(id, thread);
        let hidden = (position == 0 && self.directories.is_search(handle)).then(|| exports::hidden_entry(id)).flatten();
        for entry in hidden.iter().chain(&entries[first..]) {
            if !body.has_room(entry, capacity) {
                break;
            }
            body = match self.fs.listed_attributes(id, &entry.name, entry.id) {
                Some(attr) => {
                    self.note_wakeup(&attr, thread);
                    self.found(body, (node, id), &entry.name, Some(attr))?
                }
                None => body.entry(None, Duration::ZERO),
            };
            body = body.listed(self.nodes.number(entry.id)?, entry);
        }
        Ok(body.into())
    }

    /// Clears the bits that `select` picks from the mode. Returns whether any was set.
    pub async fn clear_mode_bits(&self, id: InodeId, select: impl FnOnce(&Inode) -> u32) -> Result<bool> {
        let inode = self.fs.peek_for_kernel(id).await?;
        let (before, mode) = (inode.mode, inode.mode & !select(&inode));
        if mode != before {
            self.fs
                .setattr(id, &SetAttr { mode: Some(mode), ..SetAttr::default() }, None, &Credentials::root())
                .await?;
        }
        Ok(mode != before)
    }
}
