//! A mounted file system with what a process would hold: a working directory, descriptors and open files.

use std::{
    collections::{BTreeMap, HashMap},
    ffi::c_int,
    sync::{Arc, Mutex},
};

use filesystem::{Attr, Credentials, FileKind, FileSystem, InodeId};
use nix::unistd::{getegid, geteuid, getgroups};

use super::mount::Umask;
use crate::{
    callbacks::lock,
    connection::Connection,
    errno::{Errno, Result, fit},
    pointers::Text,
};

/// As a directory descriptor: the working directory.
pub(super) const WORKING_DIRECTORY: c_int = -100;
/// Descriptors begin here, so that none is mistaken for a standard stream.
const FIRST_DESCRIPTOR: c_int = 10;

/// An open file description.
pub(super) struct OpenFile {
    pub id: InodeId,
    /// `None` for a directory and for `O_PATH`.
    handle: Option<filesystem::Handle>,
    pub flags: c_int,
    pub position: Mutex<u64>,
}

impl OpenFile {
    pub fn new(id: InodeId, handle: Option<filesystem::Handle>, flags: c_int) -> Arc<Self> {
        Arc::new(Self { id, handle, flags, position: Mutex::new(0) })
    }

    pub fn handle(&self) -> Result<filesystem::Handle> {
        self.handle.ok_or(Errno(if self.flags & libc::O_PATH == 0 { libc::EISDIR } else { libc::EBADF }))
    }
}

/// Descriptors are not reused until they have all been used, so a stale one fails instead of naming another file.
#[derive(Default)]
struct Descriptors {
    last: c_int,
    open: BTreeMap<c_int, Arc<OpenFile>>,
}

pub(super) struct Session {
    pub connection: Arc<Connection>,
    pub fs: FileSystem,
    pub name: String,
    /// The id of the root volume.
    pub file_system_id: u64,
    /// The working directory, and its path with a NUL byte.
    pub directory: Mutex<(InodeId, Vec<u8>)>,
    /// The inodes that the program holds, with the number of its references to each.
    pub inodes: Mutex<HashMap<InodeId, (Arc<InodeId>, u64)>>,
    pub umask: Arc<Umask>,
    /// The option `client_permissions`.
    pub checks_permissions: bool,
    /// Replaces the identity of the calling thread.
    pub default_user: Option<Credentials>,
    descriptors: Mutex<Descriptors>,
}

impl Session {
    pub fn new(connection: Arc<Connection>, fs: FileSystem, name: String, id: u64, umask: Arc<Umask>) -> Self {
        let (directory, (inodes, descriptors)) = (Mutex::new((fs.root(), b"/\0".to_vec())), Default::default());
        Self {
            connection,
            fs,
            name,
            file_system_id: id,
            directory,
            inodes,
            umask,
            checks_permissions: true,
            default_user: None,
            descriptors,
        }
    }

    pub fn run<T>(&self, call: impl Future<Output = filesystem::Result<T>>) -> Result<T> {
        Ok(self.connection.block_on(call)??)
    }

    /// Runs a call whose result the C function reports as 0.
    pub fn done<T>(&self, call: impl Future<Output = filesystem::Result<T>>) -> Result<c_int> {
        self.run(call).map(|_| 0)
    }

    /// The calling thread's present identity. Samba changes it between calls.
    pub fn process_user(&self) -> Credentials {
        if let Some(user) = &self.default_user {
            return self.acting_as(user);
        }
        let groups = getgroups().unwrap_or_default().into_iter().map(Into::into).collect();
        self.acting_as(&Credentials::new(geteuid().into(), getegid().into(), groups))
    }

    pub fn acting_as(&self, user: &Credentials) -> Credentials {
        if self.checks_permissions { user.clone() } else { Credentials::checked(user.uid, user.gid) }
    }

    pub fn add_descriptor(&self, file: Arc<OpenFile>) -> c_int {
        let mut descriptors = lock(&self.descriptors);
        loop {
            let next = descriptors.last.wrapping_add(1).max(FIRST_DESCRIPTOR);
            descriptors.last = next;
            if let std::collections::btree_map::Entry::Vacant(slot) = descriptors.open.entry(next) {
                slot.insert(file);
                return next;
            }
        }
    }

    pub fn file(&self, descriptor: c_int) -> Result<Arc<OpenFile>> {
        lock(&self.descriptors).open.get(&descriptor).cloned().ok_or(Errno(libc::EBADF))
    }

    pub fn remove_descriptor(&self, descriptor: c_int) -> Result<Arc<OpenFile>> {
        lock(&self.descriptors).open.remove(&descriptor).ok_or(Errno(libc::EBADF))
    }

    /// The directory in which a path begins.
    fn start(&self, directory: c_int, path: &[u8]) -> Result<InodeId> {
        match directory {
            _ if path.starts_with(b"/") => Ok(self.fs.root()),
            WORKING_DIRECTORY => Ok(lock(&self.directory).0),
            _ => Ok(self.file(directory)?.id),
        }
    }

    /// Resolves a path. As in Ceph, an empty path names the directory itself. `flags` may hold `AT_SYMLINK_NOFOLLOW`.
    pub fn resolve(&self, directory: c_int, path: Text, flags: c_int) -> Result<Attr> {
        self.resolve_bytes(directory, path.bytes()?, flags)
    }

    pub fn resolve_bytes(&self, directory: c_int, path: &[u8], flags: c_int) -> Result<Attr> {
        self.walk(self.start(directory, path)?, path, flags, &self.process_user())
    }

    pub fn walk(&self, start: InodeId, path: &[u8], flags: c_int, user: &Credentials) -> Result<Attr> {
        match path {
            b"" => self.run(self.fs.getattr(start)),
            _ => self.run(self.fs.walk(start, path, flags & libc::AT_SYMLINK_NOFOLLOW == 0, user)),
        }
    }

    /// Resolves all but the last name of a path.
    pub fn parent<'p>(&self, directory: c_int, path: &'p [u8]) -> Result<(InodeId, &'p [u8])> {
        let start = self.start(directory, path)?;
        let Some(last) = path.iter().rposition(|byte| *byte != b'/') else {
            return if path.is_empty() { Err(Errno::NOT_FOUND) } else { Ok((start, b".")) };
        };
        let (above, name) =
            path[..=last].split_at(path[..last].iter().rposition(|byte| *byte == b'/').map_or(0, |at| at + 1));
        Ok((self.walk(start, above, 0, &self.process_user())?.id, name))
    }

    /// Opens an inode that exists.
    pub fn open(&self, attr: &Attr, flags: c_int, user: &Credentials) -> Result<Arc<OpenFile>> {
        let is_directory = attr.kind == FileKind::Directory;
        let writes = flags & libc::O_ACCMODE != libc::O_RDONLY || flags & (libc::O_CREAT | libc::O_TRUNC) != 0;
        let handle = match flags {
            _ if flags & libc::O_DIRECTORY != 0 && !is_directory => return Err(Errno(libc::ENOTDIR)),
            _ if flags & libc::O_PATH != 0 => None,
            _ if is_directory && writes => return Err(Errno(libc::EISDIR)),
            _ if is_directory => self.run(self.fs.access(attr.id, fit(libc::R_OK)?, user)).map(|()| None)?,
            _ => Some(self.run(self.fs.open(attr.id, flags, user))?),
        };
        Ok(OpenFile::new(attr.id, handle, flags))
    }

    pub fn close(&self, file: &OpenFile) -> Result<c_int> {
        file.handle.map_or(Ok(0), |handle| self.done(self.fs.close(handle)))
    }

    pub fn sync(&self, file: &OpenFile) -> Result<c_int> {
        match file.handle {
            Some(handle) => self.done(self.fs.fsync(handle)),
            None => self.done(self.fs.sync_inode(file.id)),
        }
    }
}
