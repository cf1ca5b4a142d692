//! Directories that another mount has moved while a program here uses them.
//!
//! The kernel detaches such a directory when it finds its old name gone, and `getcwd` fails from then on. No notice
//! can move a name, but a lookup of the new path does. The mount therefore finds that path and looks it up. It also does
//! so before the kernel resolves `..`, which causes no request other than that for the directory's attributes.
//!
//! After another mount has moved a working directory, `getcwd` returns the old path until a program uses the old or the
//! new path, or a relative path if the directory has a new parent. After a use of the old path, `getcwd` fails for
//! about 0.1 s. Relative paths are not affected, and `..` leads to the new parent at once, if the mount process can run
//! `stat`.

use std::{
    collections::{BTreeSet, HashMap},
    ffi::OsStr,
    io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    process::Stdio,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use filesystem::{Credentials, Errno, FileSystem, InodeId, Result};
use tokio::{process::Command, task::yield_now, time::timeout};

/// Components of a path of `PATH_MAX` bytes.
const DEPTH_MAX: usize = 2048;
/// How long a request waits for the lookup of a new path. Its caller may have locked a directory on that path.
const FOLLOW_MAX: Duration = Duration::from_secs(5);

type Name = (InodeId, Vec<u8>);

#[derive(Debug, Default)]
struct Table {
    /// The directories that the kernel references, by their names, and the reverse.
    directories: HashMap<Name, InodeId>,
    names: HashMap<InodeId, Name>,
    detached: BTreeSet<InodeId>,
}

impl Table {
    fn remove_name(&mut self, name: &Name) -> Option<InodeId> {
        let id = self.directories.remove(name)?;
        self.names.remove(&id);
        Some(id)
    }

    fn remove(&mut self, id: InodeId) {
        if let Some(name) = self.names.remove(&id) {
            self.directories.remove(&name);
        }
        self.detached.remove(&id);
    }

    fn insert(&mut self, name: Name, id: InodeId) {
        self.remove(id);
        self.directories.insert(name.clone(), id);
        self.names.insert(id, name);
    }
}

#[derive(Debug, Default)]
pub(crate) struct Moves {
    table: Mutex<Table>,
    mount_point: PathBuf,
}

impl Moves {
    pub fn new(mount_point: PathBuf) -> Self {
        Self { table: Mutex::default(), mount_point }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the directory that the kernel finds under a name, or that it finds none.
    pub fn note_found(&self, parent: InodeId, name: &[u8], directory: Option<InodeId>) {
        let mut table = self.table();
        let name = (parent, name.to_vec());
        if table.directories.get(&name).copied() == directory {
            return;
        }
        let replaced = table.remove_name(&name);
        table.detached.extend(replaced);
        if let Some(id) = directory {
            table.insert(name, id);
        }
    }

    /// Records a rename of this mount, which the kernel applies itself.
    pub fn note_renamed(&self, from: (InodeId, &[u8]), to: (InodeId, &[u8]), is_exchange: bool) {
        let mut table = self.table();
        let [from, to] = [from, to].map(|(parent, name)| (parent, name.to_vec()));
        let [moved, replaced] = [&from, &to].map(|name| table.remove_name(name));
        for (name, id) in [(to, moved), (from, replaced.filter(|_| is_exchange))] {
            if let Some(id) = id {
                table.insert(name, id);
            }
        }
    }

    pub fn forget(&self, id: InodeId) {
        self.table().remove(id);
    }

    /// The kernel forgets a detached directory at once unless a program uses it.
    fn take_detached(&self) -> BTreeSet<InodeId> {
        std::mem::take(&mut self.table().detached)
    }

    /// Attaches each detached directory under its new name.
    pub async fn follow(&self, fs: &FileSystem) {
        for id in self.take_detached().into_iter().filter(|&id| fs.is_referenced(id)) {
            if let Err(error) = self.attach(fs, id).await {
                tracing::debug!(ino = id.ino, %error, "cannot find the new path of a directory");
            }
        }
    }

    /// Attaches a directory under its new name if the kernel has it under another parent. Returns whether it has tried.
    pub async fn follow_parent(&self, fs: &FileSystem, id: InodeId) -> Result<bool> {
        let known = self.table().names.get(&id).map(|&(parent, _)| parent);
        if known.is_none() || known == Some(fs.parent(id).await?) {
            return Ok(false);
        }
        // The thread that reads the requests must not start a process.
        yield_now().await;
        if !matches!(timeout(FOLLOW_MAX, Box::pin(self.attach(fs, id))).await, Ok(Ok(()))) {
            let mut table = self.table();
            table.remove(id);
            table.detached.insert(id);
        }
        Ok(true)
    }

    async fn attach(&self, fs: &FileSystem, id: InodeId) -> io::Result<()> {
        look_up(&self.mount_point.join(find_path(fs, id).await?)).await
    }
}

/// The path of a directory from the root of the mount. Fails with `ENOENT` if it was removed or has left the mount.
async fn find_path(fs: &FileSystem, mut id: InodeId) -> Result<PathBuf> {
    let mut names = Vec::new();
    while id != fs.root() {
        let parent = fs.lookup(id, b"..", &Credentials::root()).await?.id;
        names.push(find_name(fs, parent, id).await?);
        if names.len() > DEPTH_MAX {
            return Err(Errno::ENAMETOOLONG);
        }
        id = parent;
    }
    Ok(names.iter().rev().map(|name| OsStr::from_bytes(name)).collect())
}

async fn find_name(fs: &FileSystem, parent: InodeId, id: InodeId) -> Result<Vec<u8>> {
    // The first two entries are `.` and `..`.
    let mut position = 2;
    loop {
        let entries = fs.read_dir(parent, position, &Credentials::root()).await?;
        position = entries.last().ok_or(Errno::ENOENT)?.next;
        if let Some(entry) = entries.into_iter().find(|entry| entry.id == id) {
            return Ok(entry.name);
        }
    }
}

/// Uses another process: a thread of this one that waits for its own mount could not be killed.
async fn look_up(path: &Path) -> io::Result<()> {
    let mut command = Command::new("stat");
    command.arg("--").arg(path).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let status = command.kill_on_drop(true).status().await?;
    if status.success() { Ok(()) } else { Err(io::Error::other(format!("stat has ended with {status}"))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_directory_whose_name_another_mount_has_changed_is_detached() {
        let moves = Moves::default();
        let [parent, renamed, moved, forgotten] = [1, 20, 21, 22].map(InodeId::live);
        for (name, id) in [(b"a", renamed), (b"b", moved), (b"c", forgotten), (b"b", moved)] {
            moves.note_found(parent, name, Some(id));
        }
        moves.note_renamed((parent, b"a"), (parent, b"d"), false);
        for name in [b"a", b"b", b"c"] {
            moves.note_found(parent, name, None);
        }
        moves.forget(forgotten);
        assert_eq!(moves.take_detached(), [moved].into());
        moves.note_found(parent, b"d", Some(moved));
        assert_eq!(moves.take_detached(), [renamed].into());
    }
}
