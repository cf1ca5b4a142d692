//! Translates each FUSE request into a call of the library.

use std::{
    convert::Infallible,
    ffi::OsStr,
    io,
    os::unix::ffi::OsStrExt,
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime},
};

use filesystem::{Attr, Credentials, Errno, FileSystem, Handle, Lock, LockKind, NAME_BYTES_MAX, Result, SetAttr};
use fuser::{
    BsdFileFlags, FileHandle, Filesystem, FopenFlags, Generation, INodeNo, InitFlags, IoctlFlags, KernelConfig,
    LockOwner, OpenFlags, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry,
    ReplyIoctl, ReplyLock, ReplyOpen, ReplyStatfs, ReplyWrite, ReplyXattr, Request, TimeOrNow, WriteFlags,
};
use futures::FutureExt;
use tokio::{runtime, sync::oneshot};

use crate::{
    directories::Directories,
    nodes::{Nodes, file_type, set_time},
    signals,
};

/// How long the kernel may keep a name or attributes.
const TTL: Duration = Duration::ZERO;
/// Inode numbers are never reused.
const GENERATION: Generation = Generation(0);
/// The unit of `statfs`.
const FRAGMENT_BYTES: u32 = 4096;
/// Readahead and write-back requests that the kernel may have outstanding.
const BACKGROUND_REQUESTS_MAX: u16 = 64;

/// Without these, permissions, locks or cached data would be wrong.
const REQUIRED: InitFlags = InitFlags::FUSE_POSIX_ACL
    .union(InitFlags::FUSE_DONT_MASK)
    .union(InitFlags::FUSE_AUTO_INVAL_DATA)
    .union(InitFlags::FUSE_POSIX_LOCKS)
    .union(InitFlags::FUSE_FLOCK_LOCKS);
const WANTED: InitFlags =
    InitFlags::FUSE_PARALLEL_DIROPS.union(InitFlags::FUSE_ASYNC_DIO).union(InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP);

struct Shared {
    fs: FileSystem,
    nodes: Arc<Nodes>,
    directories: Directories,
}

pub(crate) struct Requests {
    shared: Arc<Shared>,
    runtime: runtime::Handle,
    /// Dropped when the session ends.
    _end: oneshot::Sender<Infallible>,
}

/// Evaluates `$call`, which may await and use `?`, and replies with its error or else by evaluating `$send`.
macro_rules! serve {
    ($self:ident, $reply:ident, |$shared:ident| $call:expr, |$value:pat_param| $send:expr) => {{
        let $shared = Arc::clone(&$self.shared);
        $self.start(async move {
            let outcome: Result<_> = async { $call }.await;
            match outcome {
                Ok($value) => $send,
                Err(errno) => $reply.error(fuser::Errno::from_i32(errno.0)),
            }
        })
    }};
}

impl Requests {
    pub fn new(fs: FileSystem, end: oneshot::Sender<Infallible>) -> Self {
        let shared = Shared { nodes: Arc::new(Nodes::new(fs.root())), fs, directories: Directories::default() };
        Self { shared: Arc::new(shared), runtime: runtime::Handle::current(), _end: end }
    }

    pub fn nodes(&self) -> Arc<Nodes> {
        Arc::clone(&self.shared.nodes)
    }

    /// Most requests are served from the library's cache, so the first poll happens on this thread.
    fn start(&self, request: impl Future<Output = ()> + Send + 'static) {
        let (_runtime, mut request) = (self.runtime.enter(), request.boxed());
        if (&mut request).now_or_never().is_none() {
            self.runtime.spawn(request);
        }
    }
}

impl Shared {
    fn entry(&self, reply: ReplyEntry, attr: &Attr) {
        reply.entry(&TTL, &self.nodes.attributes(attr), GENERATION);
    }

    /// The kernel leaves this to the file system when a write bypasses the page cache.
    async fn clear_set_id(&self, node: INodeNo) -> Result<()> {
        let attr = self.fs.getattr(self.nodes.inode(node)).await?;
        let set_gid = if attr.mode & libc::S_IXGRP == 0 { 0 } else { libc::S_ISGID };
        let mode = attr.mode & !(libc::S_ISUID | set_gid);
        if mode != attr.mode {
            let changes = SetAttr { mode: Some(mode), ..SetAttr::default() };
            self.fs.setattr(attr.id, &changes, None, &Credentials::root()).await?;
        }
        Ok(())
    }
}

fn caller(request: &Request) -> Credentials {
    Credentials::checked(request.uid(), request.gid())
}

fn owned(name: &OsStr) -> Vec<u8> {
    name.as_bytes().to_vec()
}

/// The page cache would split an append at page boundaries, and another host could append between the parts.
fn open_flags(flags: i32) -> FopenFlags {
    if flags & libc::O_APPEND == 0 { FopenFlags::empty() } else { FopenFlags::FOPEN_DIRECT_IO }
}

fn lock_of(owner: LockOwner, start: u64, end: u64, kind: i32, pid: u32) -> Result<Lock> {
    let kind = match kind {
        libc::F_RDLCK => LockKind::Read,
        libc::F_WRLCK => LockKind::Write,
        libc::F_UNLCK => LockKind::Unlock,
        _ => return Err(Errno(libc::EINVAL)),
    };
    Ok(Lock { kind, start, end, owner: owner.0, pid })
}

/// A `capacity` of zero requests the size alone.
fn send_sized(reply: ReplyXattr, capacity: u32, bytes: &[u8]) {
    match u32::try_from(bytes.len()) {
        Ok(size) if capacity == 0 => reply.size(size),
        Ok(size) if size <= capacity => reply.data(bytes),
        _ => reply.error(fuser::Errno::ERANGE),
    }
}

impl Filesystem for Requests {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let lacks =
            |missing| io::Error::other(format!("the kernel's FUSE lacks {missing:?}; Linux 4.9 or later is required"));
        config.add_capabilities(REQUIRED | (WANTED & config.capabilities())).map_err(lacks)?;
        config.set_max_background(BACKGROUND_REQUESTS_MAX).map(drop).map_err(|_| io::ErrorKind::InvalidInput.into())
    }

    fn lookup(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let (caller, name) = (caller(request), owned(name));
        serve!(self, reply, |on| on.fs.lookup(on.nodes.inode(parent), &name, &caller).await, |attr| on
            .entry(reply, &attr));
    }

    fn getattr(&self, _: &Request, node: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        serve!(self, reply, |on| on.fs.getattr(on.nodes.inode(node)).await, |attr| reply
            .attr(&TTL, &on.nodes.attributes(&attr)));
    }

    fn setattr(
        &self,
        request: &Request,
        node: INodeNo,
        mode: Option<u32>,
        uid: Option<u32>,
        gid: Option<u32>,
        size: Option<u64>,
        atime: Option<TimeOrNow>,
        mtime: Option<TimeOrNow>,
        _ctime: Option<SystemTime>,
        file: Option<FileHandle>,
        _crtime: Option<SystemTime>,
        _chgtime: Option<SystemTime>,
        _bkuptime: Option<SystemTime>,
        _flags: Option<BsdFileFlags>,
        reply: ReplyAttr,
    ) {
        let mode = mode.map(|mode| mode & 0o7777);
        let changes = SetAttr { mode, uid, gid, size, atime: atime.map(set_time), mtime: mtime.map(set_time) };
        // Only ftruncate passes a handle with a size. The handle of a directory is not the library's.
        let (caller, handle) = (caller(request), file.filter(|_| size.is_some()).map(|file| Handle(file.0)));
        serve!(self, reply, |on| on.fs.setattr(on.nodes.inode(node), &changes, handle, &caller).await, |attr| reply
            .attr(&TTL, &on.nodes.attributes(&attr)));
    }

    fn readlink(&self, _: &Request, node: INodeNo, reply: ReplyData) {
        serve!(self, reply, |on| on.fs.readlink(on.nodes.inode(node)).await, |target| reply.data(&target));
    }

    fn mknod(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        umask: u32,
        rdev: u32,
        reply: ReplyEntry,
    ) {
        let (caller, name) = (caller(request), owned(name));
        serve!(
            self,
            reply,
            |on| on.fs.mknod(on.nodes.inode(parent), &name, mode, umask, rdev.into(), &caller).await,
            |attr| on.entry(reply, &attr)
        );
    }

    fn mkdir(&self, request: &Request, parent: INodeNo, name: &OsStr, mode: u32, umask: u32, reply: ReplyEntry) {
        let (caller, name) = (caller(request), owned(name));
        serve!(
            self,
            reply,
            |on| on.fs.mkdir(on.nodes.inode(parent), &name, mode & 0o7777, umask, &caller).await,
            |attr| on.entry(reply, &attr)
        );
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let (caller, name) = (caller(request), owned(name));
        serve!(self, reply, |on| on.fs.unlink(on.nodes.inode(parent), &name, &caller).await, |()| reply.ok());
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let (caller, name) = (caller(request), owned(name));
        serve!(self, reply, |on| on.fs.rmdir(on.nodes.inode(parent), &name, &caller).await, |()| reply.ok());
    }

    fn symlink(&self, request: &Request, parent: INodeNo, name: &OsStr, target: &Path, reply: ReplyEntry) {
        let (caller, name, target) = (caller(request), owned(name), owned(target.as_os_str()));
        serve!(self, reply, |on| on.fs.symlink(on.nodes.inode(parent), &name, &target, &caller).await, |attr| on
            .entry(reply, &attr));
    }

    fn rename(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        reply: ReplyEmpty,
    ) {
        let (caller, name, new_name) = (caller(request), owned(name), owned(new_name));
        let (from, to) = (self.shared.nodes.inode(parent), self.shared.nodes.inode(new_parent));
        serve!(self, reply, |on| on.fs.rename(from, &name, to, &new_name, flags.bits(), &caller).await, |()| reply
            .ok());
    }

    fn link(&self, request: &Request, node: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let (caller, name) = (caller(request), owned(name));
        serve!(
            self,
            reply,
            |on| on.fs.link(on.nodes.inode(node), on.nodes.inode(parent), &name, &caller).await,
            |attr| on.entry(reply, &attr)
        );
    }

    fn open(&self, request: &Request, node: INodeNo, flags: OpenFlags, reply: ReplyOpen) {
        let caller = caller(request);
        serve!(self, reply, |on| on.fs.open(on.nodes.inode(node), flags.0, &caller).await, |handle| reply
            .opened(FileHandle(handle.0), open_flags(flags.0)));
    }

    fn create(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        umask: u32,
        flags: i32,
        reply: ReplyCreate,
    ) {
        let (caller, name, parent) = (caller(request), owned(name), self.shared.nodes.inode(parent));
        // If another host has just created the file, the kernel has not checked that file's permissions. ESTALE makes
        // the kernel look the name up again.
        let retry = move |errno: Errno| match errno.0 {
            libc::EEXIST if flags & libc::O_EXCL == 0 => Errno(libc::ESTALE),
            _ => errno,
        };
        serve!(
            self,
            reply,
            |on| on.fs.create(parent, &name, mode & 0o7777, umask, flags | libc::O_EXCL, &caller).await.map_err(retry),
            |(attr, handle)| {
                reply.created(&TTL, &on.nodes.attributes(&attr), GENERATION, FileHandle(handle.0), open_flags(flags));
            }
        );
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        file: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        serve!(self, reply, |on| on.fs.read(Handle(file.0), offset, size as usize).await, |data| reply.data(&data));
    }

    fn write(
        &self,
        _: &Request,
        node: INodeNo,
        file: FileHandle,
        offset: u64,
        data: &[u8],
        write_flags: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let (handle, data) = (Handle(file.0), data.to_vec());
        // The flags are the current ones: `fcntl` may have set O_APPEND after the open, as `fdopen` does.
        // A dirty mapped page goes back to its own offset, whatever the mode of the handle that the kernel picks.
        let appends = flags.0 & libc::O_APPEND != 0 && !write_flags.contains(WriteFlags::FUSE_WRITE_CACHE);
        serve!(
            self,
            reply,
            |on| {
                if write_flags.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID) {
                    on.clear_set_id(node).await?;
                }
                let written = match appends {
                    true => on.fs.append(handle, &data).await?,
                    false => on.fs.write_at(handle, offset, &data).await?,
                };
                u32::try_from(written).map_err(|_| Errno(libc::EIO))
            },
            |written| reply.written(written)
        );
    }

    fn fallocate(
        &self,
        _: &Request,
        _: INodeNo,
        file: FileHandle,
        offset: u64,
        length: u64,
        mode: i32,
        reply: ReplyEmpty,
    ) {
        serve!(self, reply, |on| on.fs.fallocate(Handle(file.0), mode, offset, length).await, |()| reply.ok());
    }

    fn flush(&self, _: &Request, _: INodeNo, file: FileHandle, owner: LockOwner, reply: ReplyEmpty) {
        serve!(self, reply, |on| on.fs.flush(Handle(file.0), Some(owner.0)).await, |()| reply.ok());
    }

    fn release(
        &self,
        _: &Request,
        node: INodeNo,
        file: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        // The kernel discards this error, so the log is the only place for it.
        let log = move |errno: &Errno| tracing::warn!(%errno, node = node.0, "cannot close a file");
        serve!(self, reply, |on| on.fs.close(Handle(file.0)).await.inspect_err(log), |()| reply.ok());
    }

    fn fsync(&self, _: &Request, _: INodeNo, file: FileHandle, _: bool, reply: ReplyEmpty) {
        serve!(self, reply, |on| on.fs.fsync(Handle(file.0)).await, |()| reply.ok());
    }

    /// Programs call `isatty` on every file that they open, and fuser's default logs a warning each time.
    fn ioctl(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: IoctlFlags,
        _: u32,
        _: &[u8],
        _: u32,
        reply: ReplyIoctl,
    ) {
        reply.error(fuser::Errno::ENOTTY);
    }

    fn opendir(&self, _: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        reply.opened(FileHandle(self.shared.directories.open()), FopenFlags::empty());
    }

    fn readdir(&self, _: &Request, node: INodeNo, directory: FileHandle, position: u64, mut reply: ReplyDirectory) {
        serve!(
            self,
            reply,
            |on| on.directories.read(&on.fs, directory.0, on.nodes.inode(node), position).await,
            |(entries, first)| {
                for entry in &entries[first..] {
                    let name = OsStr::from_bytes(&entry.name);
                    if reply.add(on.nodes.node(entry.id), entry.next, file_type(entry.kind), name) {
                        break;
                    }
                }
                reply.ok();
            }
        );
    }

    fn releasedir(&self, _: &Request, _: INodeNo, directory: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        self.shared.directories.close(directory.0);
        reply.ok();
    }

    /// A change of a directory is durable when it returns.
    fn fsyncdir(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        reply.ok();
    }

    fn statfs(&self, _: &Request, node: INodeNo, reply: ReplyStatfs) {
        serve!(self, reply, |on| on.fs.statfs(on.nodes.inode(node)).await, |space| {
            let [total, free] = [space.total_bytes, space.free_bytes].map(|bytes| bytes / u64::from(FRAGMENT_BYTES));
            let name_max = u32::try_from(NAME_BYTES_MAX).unwrap_or(u32::MAX);
            reply.statfs(total, free, free, space.files, space.free_files, FRAGMENT_BYTES, name_max, FRAGMENT_BYTES);
        });
    }

    fn setxattr(
        &self,
        request: &Request,
        node: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: i32,
        _: u32,
        reply: ReplyEmpty,
    ) {
        let (caller, name, value) = (caller(request), owned(name), value.to_vec());
        serve!(self, reply, |on| on.fs.set_xattr(on.nodes.inode(node), &name, &value, flags, &caller).await, |()| {
            reply.ok()
        });
    }

    fn getxattr(&self, request: &Request, node: INodeNo, name: &OsStr, capacity: u32, reply: ReplyXattr) {
        let (caller, name) = (caller(request), owned(name));
        serve!(self, reply, |on| on.fs.get_xattr(on.nodes.inode(node), &name, &caller).await, |value| send_sized(
            reply, capacity, &value
        ));
    }

    fn listxattr(&self, request: &Request, node: INodeNo, capacity: u32, reply: ReplyXattr) {
        let caller = caller(request);
        serve!(self, reply, |on| on.fs.list_xattrs(on.nodes.inode(node), &caller).await, |names| {
            send_sized(
                reply,
                capacity,
                &names.into_iter().flat_map(|name| name.into_iter().chain([0])).collect::<Vec<u8>>(),
            );
        });
    }

    fn removexattr(&self, request: &Request, node: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let (caller, name) = (caller(request), owned(name));
        serve!(self, reply, |on| on.fs.remove_xattr(on.nodes.inode(node), &name, &caller).await, |()| reply.ok());
    }

    fn getlk(
        &self,
        _: &Request,
        _: INodeNo,
        file: FileHandle,
        owner: LockOwner,
        start: u64,
        end: u64,
        kind: i32,
        pid: u32,
        reply: ReplyLock,
    ) {
        serve!(
            self,
            reply,
            |on| on.fs.get_lock(Handle(file.0), lock_of(owner, start, end, kind, pid)?).await,
            |held| {
                let Some(held) = held else { return reply.locked(start, end, libc::F_UNLCK, 0) };
                let kind = if held.kind == LockKind::Read { libc::F_RDLCK } else { libc::F_WRLCK };
                reply.locked(held.start, held.end.min(i64::MAX.unsigned_abs()), kind, held.pid);
            }
        );
    }

    /// Also receives `flock`, as a lock of the whole file: fuser does not pass on the flag that marks it.
    fn setlk(
        &self,
        request: &Request,
        _: INodeNo,
        file: FileHandle,
        owner: LockOwner,
        start: u64,
        end: u64,
        kind: i32,
        pid: u32,
        waits: bool,
        reply: ReplyEmpty,
    ) {
        let thread = request.pid();
        serve!(
            self,
            reply,
            |on| {
                let lock = lock_of(owner, start, end, kind, pid)?;
                tokio::select! {
                    biased;
                    outcome = on.fs.set_lock(Handle(file.0), lock, waits) => outcome,
                    () = signals::interrupted(thread), if waits && lock.kind != LockKind::Unlock => Err(Errno(libc::EINTR)),
                }
            },
            |()| reply.ok()
        );
    }
}
