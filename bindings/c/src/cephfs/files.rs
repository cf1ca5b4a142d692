//! Opening, reading and writing files.

use std::{ffi::c_int, sync::Arc};

use filesystem::{LockKind, SetAttr};
use libc::iovec;

use super::{
    mount::CephMount,
    session::{OpenFile, Session, WORKING_DIRECTORY},
};
use crate::{
    callbacks::lock,
    errno::{Errno, Result, fit},
    pointers::{Array, Buffer, Input, Text},
};

/// The most that one call transfers, as in Linux.
const TRANSFER_BYTES_MAX: usize = 0x7fff_f000;

impl Session {
    fn open_path(&self, directory: c_int, path: Text, flags: c_int, mode: u32) -> Result<Arc<OpenFile>> {
        let creates = flags & libc::O_CREAT != 0 && flags & libc::O_PATH == 0;
        let user = self.process_user();
        if !creates || flags & libc::O_EXCL == 0 {
            let walk = if flags & libc::O_NOFOLLOW == 0 { 0 } else { libc::AT_SYMLINK_NOFOLLOW };
            match self.resolve(directory, path, walk) {
                Err(Errno::NOT_FOUND) if creates => {}
                found => return self.open(&found?, flags, &user),
            }
        }
        let (parent, name) = self.parent(directory, path.bytes()?)?;
        let (attr, handle) = self.run(self.fs.create(parent, name, mode & 0o7777, self.umask.get(), flags, &user))?;
        Ok(OpenFile::new(attr.id, Some(handle), flags))
    }

    /// Runs a transfer at `offset`, or at the file position if `offset` is negative.
    fn at(&self, file: &OpenFile, offset: i64, transfer: impl FnOnce(u64) -> Result<usize>) -> Result<c_int> {
        if offset >= 0 {
            return fit(transfer(offset.unsigned_abs())?);
        }
        let mut position = lock(&file.position);
        let count = transfer(*position)?;
        *position += count as u64;
        fit(count)
    }

    /// Reads into the buffers in turn, with one request where possible.
    pub(super) fn read(&self, file: &OpenFile, buffers: &[(Buffer, usize)], offset: i64) -> Result<c_int> {
        let (handle, wanted) = (file.handle()?, total(buffers)?);
        self.at(file, offset, |offset| {
            let (mut done, mut rooms) = (0, buffers.iter().copied());
            let mut room = (Buffer::NULL, 0);
            while done < wanted {
                let mut data = self.run(self.fs.read(handle, offset + done as u64, wanted - done))?;
                if data.is_empty() {
                    break;
                }
                done += data.len();
                while !data.is_empty() {
                    if room.1 == 0 {
                        room = rooms.next().ok_or(Errno::IO)?;
                    }
                    let part = data.split_to(room.1.min(data.len()));
                    room.0.fill(room.1, &part)?;
                    room = (room.0.at(part.len()), room.1 - part.len());
                }
            }
            Ok(done)
        })
    }

    pub(super) fn write(&self, file: &OpenFile, buffers: &[(Input, usize)], offset: i64) -> Result<c_int> {
        let (handle, wanted) = (file.handle()?, total(buffers)?);
        let joined;
        let data = match buffers {
            [(only, _)] => only.slice(wanted)?,
            _ => {
                joined = buffers.iter().map(|(part, size)| part.slice(*size)).collect::<Result<Vec<_>>>()?.concat();
                &joined[..wanted]
            }
        };
        let written = self.at(file, offset, |offset| {
            let mut done = 0;
            while done < wanted {
                match self.run(self.fs.write(handle, offset + done as u64, &data[done..])) {
                    Err(errno) if done == 0 => return Err(errno),
                    Ok(0) | Err(_) => break,
                    Ok(count) => done += count,
                }
            }
            Ok(done)
        })?;
        if offset < 0 && file.flags & libc::O_APPEND != 0 {
            self.seek(file, 0, libc::SEEK_END)?;
        }
        Ok(written)
    }

    pub(super) fn seek(&self, file: &OpenFile, offset: i64, whence: c_int) -> Result<i64> {
        let size = || self.run(self.fs.getattr(file.id)).map(|attr| attr.size);
        let mut position = lock(&file.position);
        let target = match whence {
            libc::SEEK_SET => 0u64.checked_add_signed(offset),
            libc::SEEK_CUR => position.checked_add_signed(offset),
            libc::SEEK_END => size()?.checked_add_signed(offset),
            libc::SEEK_DATA | libc::SEEK_HOLE => {
                let offset = u64::try_from(offset).map_err(|_| Errno(libc::ENXIO))?;
                let data = self.run(self.fs.next_data(file.id, offset))?;
                Some(match whence {
                    libc::SEEK_DATA => data.ok_or(Errno(libc::ENXIO))?.start,
                    _ => data.filter(|data| data.start == offset).map_or(offset, |data| data.end),
                })
            }
            _ => None,
        };
        let target: i64 = fit(target.ok_or(Errno::INVALID)?)?;
        *position = target.unsigned_abs();
        Ok(target)
    }

    pub(super) fn allocate(&self, file: &OpenFile, mode: c_int, offset: i64, length: i64) -> Result<c_int> {
        self.done(self.fs.fallocate(file.handle()?, mode, fit(offset)?, fit(length)?))
    }
}

fn total(buffers: &[(Buffer, usize)]) -> Result<usize> {
    let add =
        |sum: usize, (buffer, size): &(Buffer, usize)| buffer.required_for(*size).map(|_| sum.saturating_add(*size));
    Ok(buffers.iter().try_fold(0, add)?.min(TRANSFER_BYTES_MAX))
}

fn buffers(vector: Array<iovec>, count: c_int) -> Result<Vec<(Buffer, usize)>> {
    Ok(vector.slice(fit(count)?)?.iter().map(Buffer::of_iovec).collect())
}

export!(
    /// Opens or creates a file, or opens a directory, and returns a descriptor of this mount.
    fn ceph_open(mount: CephMount, path: Text, flags: c_int, mode: u32) -> c_int {
        let session = mount.session()?;
        Ok(session.add_descriptor(session.open_path(WORKING_DIRECTORY, path, flags, mode)?))
    }

    /// Opens a path that is relative to an open directory.
    fn ceph_openat(mount: CephMount, directory: c_int, path: Text, flags: c_int, mode: u32) -> c_int {
        let session = mount.session()?;
        Ok(session.add_descriptor(session.open_path(directory, path, flags, mode)?))
    }

    /// Writes the file's buffered data and closes the descriptor, also if it returns a write error.
    fn ceph_close(mount: CephMount, file: c_int) -> c_int {
        let session = mount.session()?;
        session.close(&*session.remove_descriptor(file)?)
    }

    /// Sets and returns the file position.
    fn ceph_lseek(mount: CephMount, file: c_int, offset: i64, whence: c_int) -> i64 {
        let session = mount.session()?;
        session.seek(&*session.file(file)?, offset, whence)
    }

    /// Reads at `offset`, or at the file position if `offset` is negative. Returns the number of bytes read.
    fn ceph_read(mount: CephMount, file: c_int, buffer: Buffer, size: i64, offset: i64) -> c_int {
        let session = mount.session()?;
        session.read(&*session.file(file)?, &[(buffer, fit(size)?)], offset)
    }

    /// Reads into several buffers. A negative `offset` means the file position.
    fn ceph_preadv(mount: CephMount, file: c_int, vector: Array<iovec>, count: c_int, offset: i64) -> c_int {
        let session = mount.session()?;
        session.read(&*session.file(file)?, &buffers(vector, count)?, offset)
    }

    /// Writes at `offset`, or at the file position if `offset` is negative. Returns the number of bytes written.
    fn ceph_write(mount: CephMount, file: c_int, data: Input, size: i64, offset: i64) -> c_int {
        let session = mount.session()?;
        session.write(&*session.file(file)?, &[(data, fit(size)?)], offset)
    }

    /// Writes several buffers. A negative `offset` means the file position.
    fn ceph_pwritev(mount: CephMount, file: c_int, vector: Array<iovec>, count: c_int, offset: i64) -> c_int {
        let session = mount.session()?;
        session.write(&*session.file(file)?, &buffers(vector, count)?, offset)
    }

    /// Sets the size of a file that is open for writing.
    fn ceph_ftruncate(mount: CephMount, file: c_int, size: i64) -> c_int {
        let session = mount.session()?;
        let (file, changes) = (session.file(file)?, SetAttr { size: Some(fit(size)?), ..SetAttr::default() });
        if file.flags & libc::O_ACCMODE == libc::O_RDONLY {
            return Err(Errno(libc::EBADF));
        }
        session.done(session.fs.setattr(file.id, &changes, Some(file.handle()?), &session.process_user()))
    }

    /// Makes the file's data and attributes durable.
    fn ceph_fsync(mount: CephMount, file: c_int, _data_only: c_int) -> c_int {
        let session = mount.session()?;
        session.sync(&*session.file(file)?)
    }

    /// Extends a file, or zeroes a range with `FALLOC_FL_PUNCH_HOLE` or `FALLOC_FL_ZERO_RANGE`. No space is reserved.
    fn ceph_fallocate(mount: CephMount, file: c_int, mode: c_int, offset: i64, length: i64) -> c_int {
        let session = mount.session()?;
        session.allocate(&*session.file(file)?, mode, offset, length)
    }

    /// Takes or releases a lock of a whole regular file for `owner`, as `flock` does.
    fn ceph_flock(mount: CephMount, file: c_int, operation: c_int, owner: u64) -> c_int {
        let session = mount.session()?;
        let kind = match operation & !libc::LOCK_NB {
            libc::LOCK_SH => LockKind::Read,
            libc::LOCK_EX => LockKind::Write,
            libc::LOCK_UN => LockKind::Unlock,
            _ => return Err(Errno::INVALID),
        };
        session.done(session.fs.flock(session.file(file)?.handle()?, kind, owner, operation & libc::LOCK_NB == 0))
    }
);
