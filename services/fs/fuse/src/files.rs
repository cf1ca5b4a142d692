//! The requests that open and use regular files.

use bytes::Bytes;
use filesystem::{
    Attr, Credentials, Errno, FILE_BYTES_MAX, FileKind, Handle, InodeId, Lock, LockKind, Result,
    kernel::{Inode, KernelCache, Route},
};
use tokio_util::sync::CancellationToken;

use crate::{
    callers::Caller,
    handles::FileKey,
    protocol::{FileCall, Header, feature},
    replies::{self, Body},
    requests::{Requests, empty},
};

const OPEN_DIRECT_IO: u32 = 1;
const OPEN_KEEP_CACHE: u32 = 1 << 1;

/// The set-id bits that a change by the sender of a request clears.
pub(crate) fn set_id_bits(inode: &Inode, header: &Header) -> u32 {
    let mut caller = Credentials::new(header.uid, header.gid, Vec::new());
    // Only a rare mode depends on the supplementary groups. A caller that `/proc` does not show has none.
    if inode.set_id_bits_for(&caller) != inode.set_id_bits() {
        caller = Caller::find(header.thread).and_then(|found| found.credentials(header)).unwrap_or(caller);
    }
    inode.set_id_bits_for(&caller)
}

impl Requests {
    /// Appends bypass the page cache, which would split them at page boundaries. So do the readers of a log that this
    /// mount appends to: each append would invalidate their page. So do the readers of a file that another host is
    /// changing, and all files of a mount with `nocache`.
    pub fn opened(&self, body: Body, id: InodeId, handle: Handle, flags: i32) -> Result<Bytes> {
        let is_reader = flags & libc::O_ACCMODE == libc::O_RDONLY;
        let is_direct = match is_reader {
            _ if !self.may_cache() => true,
            true => {
                self.features & feature::DIRECT_IO_ALLOW_MMAP != 0
                    && (self.handles.any_has(id, libc::O_APPEND) || self.fs.is_changing_elsewhere(id))
            }
            false => flags & libc::O_APPEND != 0,
        };
        if !is_direct && flags & libc::O_DIRECT == 0 && flags & libc::O_ACCMODE != libc::O_WRONLY {
            self.fs.note_cached_reader(id);
        }
        // Pages that the library does not know of are from an earlier process of the mount.
        let keep = if self.fs.has_cached_pages(id) { OPEN_KEEP_CACHE } else { 0 };
        Ok(body.opened(self.handles.add(id, handle, flags)?, keep | if is_direct { OPEN_DIRECT_IO } else { 0 }).into())
    }

    /// Creates a file, or opens the one that another host has created since the kernel looked the name up.
    pub async fn create(
        &self,
        header: &Header,
        (parent, name): (InodeId, &[u8]),
        (mode, umask): (u32, u32),
        flags: i32,
    ) -> Result<(Attr, Handle)> {
        let (fs, checked) = (&self.fs, &Credentials::checked(header.uid, header.gid));
        loop {
            match fs.create(parent, name, mode, umask, flags | libc::O_EXCL, checked).await {
                Err(Errno::EEXIST) if flags & libc::O_EXCL == 0 => {}
                created => return created,
            }
            let attr = match fs.lookup(parent, name, checked).await {
                Err(Errno::ENOENT) => continue,
                found => found?,
            };
            // The kernel has not checked this file. If the library cannot do so, ESTALE makes the kernel start over.
            let is_owner = attr.uid == header.uid;
            let is_protected = !is_owner && fs.getattr(parent).await?.mode & libc::S_ISVTX != 0;
            let caller = Caller::find(header.thread).and_then(|caller| caller.credentials(header));
            let caller = caller.or_else(|| is_owner.then(|| Credentials::new(header.uid, header.gid, Vec::new())));
            let caller = caller.filter(|_| attr.kind == FileKind::File && !is_protected).ok_or(Errno::ESTALE)?;
            match fs.open(attr.id, flags, &caller).await {
                Err(Errno::ESTALE) => {}
                handle => return fs.describe_opened(attr.id, handle?).await,
            }
        }
    }

    pub async fn serve_file(
        &self,
        file: FileKey,
        call: FileCall,
        header @ Header { thread, uid, .. }: Header,
        interrupt: &CancellationToken,
    ) -> Result<Bytes> {
        let (fs, handles, id) = (&self.fs, &self.handles, file.0);
        let handle = match handles.get(file) {
            Err(Errno::EIO) if matches!(call, FileCall::Release) => return handles.remove(file).map(empty),
            handle => handle?,
        };
        match call {
            FileCall::Read { offset, length, route } => {
                let data = fs.read_for_kernel(handle, offset, length, route).await;
                // After a failure, the thread still compares the pages before these with the size.
                if route == Route::Cached {
                    self.notices.wakeups.note(id, thread);
                }
                data
            }
            FileCall::Write { offset, data, route, flags, clears_set_id } => {
                let _counted = (route == Route::WriteBack).then(|| self.notices.queue.start_write_back());
                // When a write bypasses the page cache, the kernel neither removes privileges nor syncs. With
                // `HANDLE_KILLPRIV_V2`, it leaves the set-id bits of every write to the mount.
                let prepare = async {
                    if clears_set_id && self.clear_mode_bits(id, |inode| set_id_bits(inode, &header)).await? {
                        self.notices.drop_attributes(id).await;
                    }
                    if route == Route::Direct || self.removes_privileges() {
                        fs.remove_capabilities(id).await?;
                    }
                    Ok(())
                };
                // The flags are the current ones: `fcntl` may have set O_APPEND after the open, as `fdopen` does.
                let sent =
                    fs.prepare_and_write(handle, (offset, flags & libc::O_APPEND != 0), &data, route, prepare).await?;
                handles.note_write(file)?;
                if route == Route::Direct && flags & libc::O_DSYNC != 0 {
                    handles.flush(file, fs.fsync(handle)).await?;
                }
                if route != Route::WriteBack {
                    self.notices.wakeups.note(id, thread);
                }
                Ok(replies::written(data.len(), sent))
            }
            FileCall::Allocate { offset, length, mode } => {
                // This request has no flag that tells whether the caller may keep the set-id bits.
                let clears_set_id = self.removes_privileges() && uid != 0;
                if clears_set_id && self.clear_mode_bits(id, |inode| set_id_bits(inode, &header)).await? {
                    self.notices.drop_attributes(id).await;
                }
                if self.removes_privileges() {
                    fs.remove_capabilities(id).await?;
                }
                let growth = (mode & libc::FALLOC_FL_KEEP_SIZE == 0).then(|| fs.start_allocation(id));
                fs.fallocate(handle, mode, offset, length).await?;
                let Some(growth) = growth else { return Ok(Bytes::new()) };
                self.notices.wakeups.note(id, thread);
                let reply = Body::default().with_size(fs.note_growth(id, offset.saturating_add(length)));
                Ok(growth.finish(reply.into(), FILE_BYTES_MAX))
            }
            FileCall::Seek { offset, whence } => {
                Ok(Body::default().u64s(&[self.seek(id, offset, whence).await?]).into())
            }
            FileCall::Flush { owner } => handles.flush(file, fs.flush(handle, Some(owner))).await.map(empty),
            FileCall::Sync => handles.flush(file, fs.fsync(handle)).await.map(empty),
            FileCall::SyncData => handles.flush(file, fs.fdatasync(handle)).await.map(empty),
            FileCall::Release => {
                // The kernel discards this error, so the log is the only place for it.
                let log = |errno: &Errno| tracing::warn!(%errno, ino = id.ino, "cannot close a file");
                fs.close(handle).await.inspect_err(log).and(handles.remove(file)).map(empty)
            }
            FileCall::GetLock(lock) => {
                Ok(replies::lock(&fs.get_lock(handle, lock).await?.unwrap_or(Lock { kind: LockKind::Unlock, ..lock })))
            }
            FileCall::SetLock { lock, is_flock, waits } => {
                handles.note_lock(file)?;
                fs.lock_for_kernel(handle, lock, is_flock, waits.then(|| interrupt.cancelled())).await.map(empty)
            }
        }
    }

    /// Whether the kernel leaves the privileges of a changed file to the mount. It does not notice a capability that
    /// another host has set since its last check.
    fn removes_privileges(&self) -> bool {
        self.features & feature::HANDLE_KILLPRIV_V2 != 0
    }

    async fn seek(&self, id: InodeId, offset: u64, whence: i32) -> Result<u64> {
        let attr = self.fs.getattr(id).await?;
        // A dirty mapped page may lie in a hole.
        if attr.blocks * 512 < attr.size && self.handles.any_has(id, libc::O_RDWR) {
            self.notices.drop_pages(id, 0..FILE_BYTES_MAX).await;
        }
        let data = self.fs.next_data(id, offset).await?;
        match whence {
            libc::SEEK_DATA => Ok(data.ok_or(Errno::ENXIO)?.start),
            libc::SEEK_HOLE => Ok(data.filter(|data| data.start == offset).map_or(offset, |data| data.end)),
            _ => Err(Errno::EINVAL),
        }
    }
}
