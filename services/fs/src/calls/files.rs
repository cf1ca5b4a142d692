//! Opening, reading, writing and closing regular files.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use mds_state::{
    Credentials, Errno, FILE_BYTES_MAX, FileKind, Flag, Inode, READ, WRITE,
    protocol::{IO_BYTES_MAX, NewInode, Operation, SetAttr},
};

use crate::{
    Attr, FileSystem, Handle, InodeId, Result,
    buffer::length,
    kernel::Route,
    mount::{OpenFile, SUBVOLUMES},
    volume::{Lease, Owner, Source},
};

/// Shared by all mounts of the process, so that a handle of an earlier mount never names another file.
static NEXT_HANDLE: AtomicU64 = AtomicU64::new(1);

// The flags of `open` and `fallocate` on Linux.
const ACCESS_MODE: i32 = 3;
const READ_ONLY: i32 = 0;
const WRITE_ONLY: i32 = 1;
const EXCLUSIVE: i32 = 0o200;
const TRUNCATE: i32 = 0o1000;
const APPEND: i32 = 0o2000;
/// `O_DSYNC`, which `O_SYNC` includes.
const SYNCHRONOUS: i32 = 0o10000;
const KEEP_SIZE: i32 = 0x01;
const PUNCH_HOLE: i32 = 0x02;
const ZERO_RANGE: i32 = 0x10;

/// `fallocate` asks the monitors for the free space only if it lacks more than this, because that costs a round trip.
const UNCHECKED_BYTES_MAX: u64 = 16 << 20;

/// A hole starts at a multiple of this. Programs that copy disk images require aligned holes.
const BLOCK_BYTES: u64 = 4096;

impl OpenFile {
    pub fn is_readable(&self) -> bool {
        self.flags & ACCESS_MODE != WRITE_ONLY
    }

    pub fn is_writable(&self) -> bool {
        self.flags & ACCESS_MODE != READ_ONLY
    }

    /// The handle within the volume's client; `None` for a file in a snapshot.
    pub fn live(&self) -> Option<Handle> {
        if let Source::Live(handle) = self.source { Some(handle) } else { None }
    }
}

/// An `open` or `close` that is dropped halfway must not keep the file pinned.
impl Drop for OpenFile {
    fn drop(&mut self) {
        if let Some(handle) = self.live() {
            self.volume.forget_handle(self.id.number(), handle);
        }
    }
}

fn check_open(inode: &Inode, flags: i32, caller: &Credentials) -> Result<()> {
    let read = if flags & ACCESS_MODE == WRITE_ONLY { 0 } else { READ };
    let write = if flags & (ACCESS_MODE | TRUNCATE) == READ_ONLY { 0 } else { WRITE };
    // Unlike Linux: `O_RDWR` is refused too, because the mount cannot refuse a shared mapping later.
    if write != 0 && inode.kind == FileKind::File && flags & (ACCESS_MODE | TRUNCATE | APPEND) != WRITE_ONLY | APPEND {
        inode.check_flags(&[Flag::AppendOnly], caller)?;
    }
    match inode.kind {
        FileKind::File => inode.check_access(caller, read | write),
        FileKind::Directory => Err(Errno::EISDIR),
        FileKind::Symlink => Err(Errno::ELOOP),
        _ => Err(Errno::ENXIO),
    }
}

impl FileSystem {
    /// Opens a regular file. `flags` holds the access mode, and any of `O_APPEND`, `O_TRUNC`, `O_SYNC` and `O_DSYNC`.
    pub async fn open(&self, id: InodeId, flags: i32, caller: &Credentials) -> Result<Handle> {
        self.open_file(id, flags, caller, None).await
    }

    /// `created` is set for a file that the caller has just created, with the lease if the reply had one.
    async fn open_file(
        &self,
        id: InodeId,
        flags: i32,
        caller: &Credentials,
        created: Option<Option<Lease>>,
    ) -> Result<Handle> {
        if id == SUBVOLUMES || id.snapshot == InodeId::SNAPSHOT_DIRECTORY {
            return Err(Errno::EISDIR);
        }
        if flags & (ACCESS_MODE | TRUNCATE) != READ_ONLY {
            self.writable(id)?.check_writable().await?;
        }
        let (volume, handle) = (self.volume(id)?, Handle(NEXT_HANDLE.fetch_add(1, Ordering::Relaxed)));
        let is_new = created.is_some();
        let source = if id.snapshot == InodeId::LIVE {
            let check = |inode: &Inode| if is_new { Ok(()) } else { check_open(inode, flags, caller) };
            let access = (flags & ACCESS_MODE != WRITE_ONLY, flags & ACCESS_MODE != READ_ONLY);
            volume.open(id.number(), handle, access, created.flatten(), check).await?;
            Source::Live(handle)
        } else {
            let inode = self.inode(id).await?;
            check_open(&inode, flags, caller)?;
            Source::Snapshot(Box::new(inode), self.data_snapshot(id).await?)
        };
        let file = Arc::new(OpenFile { volume, id, source, flags, caller: caller.clone() });
        if file.live().is_some() && file.is_readable() {
            file.volume.update_size(id.number()).await?;
        }
        if flags & TRUNCATE != 0 && !is_new {
            let changes = SetAttr { size: Some(0), ..SetAttr::default() };
            file.volume.call(0, caller, Operation::SetAttr { ino: id.number(), changes, is_open: true }).await?;
            file.volume.note_emptied(id.number());
        }
        self.mount.tables().files.insert(handle, file);
        Ok(handle)
    }

    /// Creates and opens a regular file. Without `O_EXCL` in `flags`, it opens a file that already has the name.
    pub async fn create(
        &self,
        parent: InodeId,
        name: &[u8],
        mode: u32,
        umask: u32,
        flags: i32,
        caller: &Credentials,
    ) -> Result<(Attr, Handle)> {
        let inode = NewInode { kind: FileKind::File, mode, umask, rdev: 0, target: Vec::new() };
        let write = flags & ACCESS_MODE != READ_ONLY;
        let operation = Operation::Create { name: self.name_in(parent, name)?, inode, open: true, write };
        // An attempt is repeated only after another client has removed the name.
        loop {
            let created = match self.writable(parent) {
                Ok(volume) => volume.change(caller, operation.clone()).await,
                Err(errno) => Err(errno),
            };
            let (id, attr, created) = match created {
                Ok(mut response) => {
                    let id = parent.sibling(response.number());
                    (id, response.take_inode(id.number()).map(|inode| Attr::of(id, &inode)), Some(response.lease))
                }
                Err(errno @ (Errno::EEXIST | Errno::EROFS)) if flags & EXCLUSIVE == 0 => {
                    match self.lookup(parent, name, caller).await {
                        Ok(attr) => (attr.id, None, None),
                        Err(Errno::ENOENT) if errno == Errno::EEXIST => continue,
                        Err(Errno::ENOENT) => return Err(errno),
                        Err(other) => return Err(other),
                    }
                }
                Err(errno) => return Err(errno),
            };
            let handle = match self.open_file(id, flags, caller, created).await {
                Err(Errno::ESTALE) => continue,
                handle => handle?,
            };
            if let Some(attr) = attr {
                return Ok((attr, handle));
            }
            return self.describe_opened(id, handle).await;
        }
    }

    /// Adds the attributes to a new handle. A failure or a dropped future closes the handle.
    #[doc(hidden)]
    pub async fn describe_opened(&self, id: InodeId, handle: Handle) -> Result<(Attr, Handle)> {
        let file = self.mount.tables().files.remove(&handle);
        let attr = self.getattr_for_kernel(id).await?;
        self.mount.tables().files.extend(file.map(|file| (handle, file)));
        Ok((attr, handle))
    }

    /// Creates and opens a regular file without a name, as `O_TMPFILE` does. Unless `flags` has `O_EXCL`,
    /// [`link`](Self::link) can give it one. Fails with `EOPNOTSUPP` before release 4.
    pub async fn create_unnamed(
        &self,
        parent: InodeId,
        mode: u32,
        umask: u32,
        flags: i32,
        caller: &Credentials,
    ) -> Result<(Attr, Handle)> {
        let volume = self.writable(parent)?;
        if !volume.attachment().await?.has_release_4() {
            return Err(Errno::EOPNOTSUPP);
        }
        loop {
            let response =
                volume.call(0, caller, Operation::CreateUnnamed { directory: parent.number(), mode, umask }).await?;
            let id = parent.sibling(response.number());
            // The file is purged if its lease was lost with a connection.
            if response.lease.is_some() {
                let handle = self.open_file(id, flags, caller, Some(response.lease)).await?;
                volume.set_unnamed(id.number(), flags & EXCLUSIVE == 0);
                return self.describe_opened(id, handle).await;
            }
        }
    }

    /// Reads up to `length` bytes. The result is shorter only at the end of the file, or if `length` exceeds 64 MiB.
    pub async fn read(&self, handle: Handle, offset: u64, length: usize) -> Result<Bytes> {
        let file = self.file(handle)?;
        // With a write-only handle, the kernel still reads the rest of a page that it writes in part.
        if !file.is_readable() && !file.caller.is_checked {
            return Err(Errno::EBADF);
        }
        let end = offset.saturating_add(IO_BYTES_MAX.min(length as u64));
        file.volume.read(file.id.number(), &file.source, offset..end, Route::Direct).await
    }

    /// The first range at or after `offset` that may hold data, for `SEEK_DATA` and `SEEK_HOLE`; `None` if only a hole
    /// follows. Fails with `ENXIO` at the end of the file. Small and punched holes count as data.
    pub async fn next_data(&self, id: InodeId, offset: u64) -> Result<Option<Range<u64>>> {
        let inode = self.inode(id).await?;
        if offset >= inode.size {
            return Err(Errno::ENXIO);
        }
        let end = inode.data_end.next_multiple_of(BLOCK_BYTES).min(inode.size);
        Ok(inode.holes.first_outside(offset..end))
    }

    /// Writes at an offset, or at the end of the file if the handle has `O_APPEND`. A write is atomic with respect to
    /// other clients. It is short only if `data` exceeds 64 MiB.
    pub async fn write(&self, handle: Handle, offset: u64, data: &[u8]) -> Result<usize> {
        let is_append = self.file(handle)?.flags & APPEND != 0;
        self.write_data(handle, (!is_append).then_some(offset), data).await
    }

    /// Writes at an offset even if the handle has `O_APPEND`.
    pub async fn write_at(&self, handle: Handle, offset: u64, data: &[u8]) -> Result<usize> {
        self.write_data(handle, Some(offset), data).await
    }

    /// Writes at the end of the file even if the handle was opened without `O_APPEND`.
    pub async fn append(&self, handle: Handle, data: &[u8]) -> Result<usize> {
        self.write_data(handle, None, data).await
    }

    async fn write_data(&self, handle: Handle, offset: Option<u64>, data: &[u8]) -> Result<usize> {
        let file = self.writable_file(handle)?;
        let (ino, data) = (file.id.number(), &data[..data.len().min(length(IO_BYTES_MAX))]);
        if data.is_empty() {
            return Ok(0);
        }
        if offset.is_some_and(|offset| offset.saturating_add(data.len() as u64) > FILE_BYTES_MAX) {
            return Err(Errno::EFBIG);
        }
        if offset.is_some() {
            self.check_overwrite(&file).await?;
        }
        self.clear_set_id(&file).await?;
        file.volume.write(ino, handle, offset, data, &file.caller).await?;
        if file.flags & SYNCHRONOUS != 0 {
            file.volume.sync(ino, Some(handle)).await?;
        }
        Ok(data.len())
    }

    pub(crate) fn writable_file(&self, handle: Handle) -> Result<Arc<OpenFile>> {
        self.file(handle).and_then(|file| if file.is_writable() { Ok(file) } else { Err(Errno::EBADF) })
    }

    /// A handle with `O_APPEND` may belong to an append-only file, and `fcntl` can clear that flag.
    pub(crate) async fn check_overwrite(&self, file: &OpenFile) -> Result<()> {
        if file.flags & APPEND == 0 {
            return Ok(());
        }
        self.peek(file.id).await?.check_flags(&[Flag::AppendOnly], &file.caller)
    }

    /// A write by an ordinary user takes away the file's set-id bits.
    async fn clear_set_id(&self, file: &OpenFile) -> Result<()> {
        if file.caller.is_privileged() {
            return Ok(());
        }
        let inode = self.peek(file.id).await?;
        let cleared = inode.set_id_bits_for(&file.caller);
        if cleared != 0 {
            let changes = SetAttr { mode: Some(inode.mode & !cleared), ..SetAttr::default() };
            self.setattr(file.id, &changes, None, &Credentials::root()).await?;
        }
        Ok(())
    }

    /// Extends the file, punches a hole or zeroes a range, by the flags of Linux. It reserves no space in the pool,
    /// but fails with `ENOSPC` if the holes of the range exceed the pool's free space.
    pub async fn fallocate(&self, handle: Handle, mode: i32, offset: u64, length: u64) -> Result<()> {
        let file = self.writable_file(handle)?;
        let (ino, keeps_size) = (file.id.number(), mode & KEEP_SIZE != 0);
        let is_zeroing = match mode & !KEEP_SIZE {
            0 => false,
            PUNCH_HOLE if keeps_size => true,
            ZERO_RANGE => true,
            _ => return Err(Errno::EOPNOTSUPP),
        };
        let end = match offset.checked_add(length) {
            _ if length == 0 => return Err(Errno::EINVAL),
            Some(end) if end <= FILE_BYTES_MAX => end,
            _ => return Err(Errno::EFBIG),
        };
        file.volume.check_handle(ino, handle)?;
        self.peek(file.id).await?.check_flags(if is_zeroing { Flag::ALL } else { &[Flag::Immutable] }, &file.caller)?;
        if mode & PUNCH_HOLE == 0 && length > UNCHECKED_BYTES_MAX {
            self.check_space(&file, offset..end).await?;
        }
        self.clear_set_id(&file).await?;
        if !keeps_size {
            file.volume.call(0, &file.caller, Operation::Extend { ino, size: end }).await?;
            file.volume.drop_failed_tail(ino).await;
        }
        if is_zeroing { file.volume.punch(ino, handle, offset..end).await } else { Ok(()) }
    }

    async fn check_space(&self, file: &OpenFile, range: Range<u64>) -> Result<()> {
        let inode = self.peek(file.id).await?;
        let data_below = |offset: u64| inode.holes.data_bytes(offset.min(inode.data_end));
        let missing = (range.end - range.start).saturating_sub(data_below(range.end) - data_below(range.start));
        if missing <= UNCHECKED_BYTES_MAX {
            return Ok(());
        }
        let (_, available) = file.volume.attachment().await?.space().await.map_err(|error| Errno::from(&error))?;
        if missing > available { Err(Errno::ENOSPC) } else { Ok(()) }
    }

    /// Does what closing one descriptor requires: makes the written data durable, reports failed writes, and releases
    /// the `fcntl` locks of `lock_owner`. An error stays with the handle until [`fsync`](Self::fsync) has reported it.
    pub async fn flush(&self, handle: Handle, lock_owner: Option<u64>) -> Result<()> {
        let file = self.file(handle)?;
        self.finish(&file, |(owner, is_flock), _| !is_flock && Some(owner) == lock_owner).await
    }

    /// Flushes, releases the locks that were taken through the handle, and closes it. The handle is gone even if the
    /// result is an error.
    pub async fn close(&self, handle: Handle) -> Result<()> {
        let file = self.mount.tables().files.remove(&handle).ok_or(Errno::EBADF)?;
        self.finish(&file, |_, used| used == handle).await
    }

    async fn finish(&self, file: &OpenFile, is_released: impl Fn(Owner, Handle) -> bool) -> Result<()> {
        let (Some(handle), ino) = (file.live(), file.id.number()) else { return Ok(()) };
        let flush = async { if file.is_writable() { file.volume.flush(ino, handle).await } else { Ok(()) } };
        file.volume.release_locks_after(ino, flush, is_released).await
    }

    /// Makes the file's data, size and modification time durable, and reports failed writes.
    pub async fn fsync(&self, handle: Handle) -> Result<()> {
        let file = self.file(handle)?;
        if file.live().is_some() { file.volume.sync(file.id.number(), Some(handle)).await } else { Ok(()) }
    }

    /// Makes the file's data and size durable, and reports failed writes. After an overwrite, this saves the request to
    /// the MDS that [`Self::fsync`] needs for the modification time.
    pub async fn fdatasync(&self, handle: Handle) -> Result<()> {
        let file = self.file(handle)?;
        if file.live().is_some() { file.volume.sync_data(file.id.number(), handle).await } else { Ok(()) }
    }

    /// Makes everything durable that this mount has written to an inode. Reports a failed write once, even if the handle
    /// that wrote has been closed. Closing a handle does not report that failure again, because an NFS server would pass
    /// it on to the read for which it reopens the file.
    pub async fn sync_inode(&self, id: InodeId) -> Result<()> {
        if id.snapshot != InodeId::LIVE || id == SUBVOLUMES {
            return Ok(());
        }
        let volume = self.volume(id)?;
        volume.sync(id.number(), None).await.inspect_err(|_| volume.note_reported(id.number()))
    }
}
