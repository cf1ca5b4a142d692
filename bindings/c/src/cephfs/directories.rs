//! The working directory, and directory streams.

use std::{
    collections::VecDeque,
    ffi::{c_char, c_int, c_uint},
    sync::Mutex,
};

use filesystem::{Attr, Credentials, DirEntry, FileKind, InodeId};
use libc::dirent;

use super::{
    low_level::InodeHandle,
    mount::CephMount,
    session::{Session, WORKING_DIRECTORY},
    values::Statx,
};
use crate::{
    callbacks::lock,
    errno::{Errno, Result, fit},
    pointers::{Handle, Out, Text, terminated},
};

/// As in Linux.
const SYMLINKS_MAX: usize = 40;

/// `struct ceph_dir_result *`.
pub(super) type DirHandle = Handle<Mutex<Stream>>;
type DirentPointer = Out<dirent>;

pub(super) struct Stream {
    id: InodeId,
    position: u64,
    /// The entries after `position` that have been fetched.
    ahead: VecDeque<DirEntry>,
    /// What `ceph_readdir` points to.
    current: Option<dirent>,
}

impl Stream {
    fn next(&mut self, session: &Session) -> Result<Option<DirEntry>> {
        if self.ahead.is_empty() {
            // The permission was checked when the directory was opened.
            self.ahead = session.run(session.fs.read_dir(self.id, self.position, &Credentials::root()))?.into();
        }
        Ok(self.ahead.pop_front().inspect(|entry| self.position = entry.next))
    }

    /// Skips entries whose inode has been removed since they were fetched.
    fn next_with_attributes(&mut self, session: &Session) -> Result<Option<(DirEntry, Attr)>> {
        while let Some(entry) = self.next(session)? {
            match session.run(session.fs.getattr(entry.id)) {
                Err(Errno(libc::ESTALE | libc::ENOENT)) => {}
                attr => return Ok(Some((entry, attr?))),
            }
        }
        Ok(None)
    }

    fn seek(&mut self, position: u64) {
        self.position = position;
        self.ahead.clear();
    }
}

fn dirent_of(entry: &DirEntry) -> Result<dirent> {
    let mut name = [0; 256];
    name.iter_mut().zip(&entry.name).for_each(|(slot, byte)| *slot = c_char::from_ne_bytes([*byte]));
    Ok(dirent {
        d_ino: entry.id.ino,
        d_off: fit(entry.next)?,
        d_reclen: fit(size_of::<dirent>())?,
        d_type: fit(entry.kind.mode_bits() >> 12)?,
        d_name: name,
    })
}

impl Session {
    pub(super) fn open_directory(&self, attr: &Attr, user: &Credentials, out: Out<DirHandle>) -> Result<c_int> {
        self.open(attr, libc::O_RDONLY | libc::O_DIRECTORY, user)?;
        out.required()?.store(Handle::new(Mutex::new(Stream {
            id: attr.id,
            position: 0,
            ahead: [].into(),
            current: None,
        })))
    }

    /// The absolute form of a path, without symbolic links, `.` and `..`.
    fn real_path(&self, path: &[u8]) -> Result<Vec<u8>> {
        let names = |path: &[u8]| path.split(|byte| *byte == b'/').map(<[u8]>::to_vec).rev().collect::<Vec<_>>();
        let mut real = if path.starts_with(b"/") { Vec::new() } else { lock(&self.directory).1.clone() };
        real.truncate(real.iter().rposition(|byte| !b"/\0".contains(byte)).map_or(0, |last| last + 1));
        let (mut pending, mut links) = (names(path), 0);
        while let Some(name) = pending.pop() {
            match &name[..] {
                b"" | b"." => continue,
                b".." => {
                    real.truncate(real.iter().rposition(|byte| *byte == b'/').unwrap_or(0));
                    continue;
                }
                _ => {}
            }
            let longer = [&real[..], b"/", &name].concat();
            let attr = self.resolve_bytes(WORKING_DIRECTORY, &longer, libc::AT_SYMLINK_NOFOLLOW)?;
            if attr.kind != FileKind::Symlink {
                real = longer;
                continue;
            }
            links += 1;
            if links > SYMLINKS_MAX {
                return Err(Errno(libc::ELOOP));
            }
            let target = self.run(self.fs.readlink(attr.id))?;
            if target.starts_with(b"/") {
                real.clear();
            }
            pending.extend(names(&target));
        }
        Ok(if real.is_empty() { b"/".to_vec() } else { real })
    }
}

export!(
    /// Changes the working directory of the mount.
    fn ceph_chdir(mount: CephMount, path: Text) -> c_int {
        let session = mount.session()?;
        let attr = session.resolve(WORKING_DIRECTORY, path, 0)?;
        if attr.kind != FileKind::Directory {
            return Err(Errno(libc::ENOTDIR));
        }
        session.run(session.fs.access(attr.id, fit(libc::X_OK)?, &session.process_user()))?;
        let real = terminated(&session.real_path(path.bytes()?)?);
        *lock(&session.directory) = (attr.id, real);
        Ok(0)
    }

    /// Returns the path that the working directory had at `ceph_chdir`. It is valid until the next `ceph_chdir`.
    fn ceph_getcwd(mount: CephMount) -> Text {
        Ok(Text::lend(&lock(&mount.session()?.directory).1))
    }

    /// Opens a directory stream.
    fn ceph_opendir(mount: CephMount, path: Text, stream: Out<DirHandle>) -> c_int {
        let session = mount.session()?;
        session.open_directory(&session.resolve(WORKING_DIRECTORY, path, 0)?, &session.process_user(), stream)
    }

    /// Opens a stream of an open directory. The descriptor stays open and must be closed separately.
    fn ceph_fdopendir(mount: CephMount, directory: c_int, stream: Out<DirHandle>) -> c_int {
        let session = mount.session()?;
        session.open_directory(&session.resolve_bytes(directory, b"", 0)?, &session.process_user(), stream)
    }

    /// Releases a directory stream.
    fn ceph_closedir(_mount: CephMount, stream: DirHandle) -> c_int {
        stream.release().map(|_| 0)
    }

    /// Returns the next entry, which is valid until the next call. Returns NULL at the end, and on an error, which also
    /// sets `errno`.
    fn ceph_readdir(mount: CephMount, stream: DirHandle) -> DirentPointer {
        let next = || -> Result<DirentPointer> {
            let (session, stream) = (mount.session()?, stream.get()?);
            let mut stream = lock(&stream);
            stream.current = stream.next(&session)?.as_ref().map(dirent_of).transpose()?;
            Ok(stream.current.as_ref().map_or(Out::NULL, |entry| Out::lend(std::slice::from_ref(entry))))
        };
        // Waiting for a reply may change `errno`, by which the caller tells the end from an error.
        let before = nix::errno::Errno::last_raw();
        let outcome = next();
        nix::errno::Errno::set_raw(outcome.as_ref().err().map_or(before, |errno| errno.0));
        outcome
    }

    /// Copies the next entry and returns 1, or returns 0 at the end.
    fn ceph_readdir_r(mount: CephMount, stream: DirHandle, entry: Out<dirent>) -> c_int {
        let (session, entry) = (mount.session()?, entry.required()?);
        let Some(next) = lock(&*stream.get()?).next(&session)? else { return Ok(0) };
        entry.store(dirent_of(&next)?).map(|_| 1)
    }

    /// Copies the next entry with its attributes and returns 1, or returns 0 at the end. Unless `inode` is NULL, it
    /// receives a reference that `ceph_ll_put` releases.
    fn ceph_readdirplus_r(
        mount: CephMount,
        stream: DirHandle,
        entry: Out<dirent>,
        attributes: Out<Statx>,
        _want: c_uint,
        _flags: c_uint,
        inode: Out<InodeHandle>,
    ) -> c_int {
        let (session, entry) = (mount.session()?, entry.required()?);
        let Some((next, attr)) = lock(&*stream.get()?).next_with_attributes(&session)? else { return Ok(0) };
        entry.set(dirent_of(&next)?);
        session.give(&attr, inode, attributes).map(|_| 1)
    }

    /// Returns to the start of the directory, and reads it again.
    fn ceph_rewinddir(_mount: CephMount, stream: DirHandle) {
        lock(&*stream.get()?).seek(0);
        Ok(())
    }

    /// Returns the position of the stream. A position stays valid in other streams and after restarts.
    fn ceph_telldir(_mount: CephMount, stream: DirHandle) -> i64 {
        fit(lock(&*stream.get()?).position)
    }

    /// Moves to a position from `ceph_telldir` or from the `d_off` of an entry.
    fn ceph_seekdir(_mount: CephMount, stream: DirHandle, position: i64) {
        lock(&*stream.get()?).seek(fit(position)?);
        Ok(())
    }
);
