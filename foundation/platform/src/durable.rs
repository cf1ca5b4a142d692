//! Atomic and durable replacement of files and symbolic links. All functions block.
//!
//! Invariants
//! 1. A reader sees the old or the new content. A crash leaves one of them, and possibly the temporary file.
//! 2. A link at the path or at the temporary path is replaced, not followed.
//! 3. A file has its owner and mode before it has content.

use std::{
    fs::{self, File, OpenOptions, Permissions},
    io::{self, ErrorKind, Write},
    os::unix::fs::{OpenOptionsExt, fchown, symlink},
    path::{Path, PathBuf},
};

/// The options for replacing one path.
#[derive(Debug)]
#[must_use]
#[non_exhaustive]
pub struct Replacement<'a> {
    path: &'a Path,
    temporary: PathBuf,
    creation_mode: u32,
    permissions: Option<Permissions>,
    owner: Option<(u32, u32)>,
    syncs: bool,
}

impl<'a> Replacement<'a> {
    /// Replaces `path` through the temporary file `PATH.new`.
    pub fn of(path: &'a Path) -> Self {
        let temporary = path.with_added_extension("new");
        Self { path, temporary, creation_mode: 0o666, permissions: None, owner: None, syncs: true }
    }

    /// Uses another temporary path on the same file system. Concurrent writers need one each.
    pub fn through(self, temporary: PathBuf) -> Self {
        Self { temporary, ..self }
    }

    /// Creates the file with mode 0600.
    pub fn private(self) -> Self {
        Self { creation_mode: 0o600, ..self }
    }

    /// Sets the file's permissions, regardless of the umask.
    pub fn permissions(self, permissions: Option<Permissions>) -> Self {
        Self { permissions, ..self }
    }

    /// Sets the file's user and group ids.
    pub fn owner(self, owner: Option<(u32, u32)>) -> Self {
        Self { owner, ..self }
    }

    /// Does not wait for the disk, so a power loss can leave an empty file.
    pub fn without_sync(self) -> Self {
        Self { syncs: false, ..self }
    }

    /// Makes the path a file with this content.
    pub fn write(self, content: impl AsRef<[u8]>) -> io::Result<()> {
        self.install(content.as_ref(), || fs::rename(&self.temporary, self.path))
    }

    /// Creates the file, or fails with `AlreadyExists`. The check is atomic on file systems that have hard links.
    pub fn write_if_absent(self, content: impl AsRef<[u8]>) -> io::Result<()> {
        self.install(content.as_ref(), || rename_if_absent(&self.temporary, self.path))
    }

    /// Makes the path a symbolic link to `target`.
    pub fn link(self, target: &Path) -> io::Result<()> {
        self.remove_temporary()?;
        symlink(target, &self.temporary)?;
        fs::rename(&self.temporary, self.path)?;
        self.sync_parent()
    }

    fn install(&self, content: &[u8], publish: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.remove_temporary()?;
        let file = OpenOptions::new().write(true).create_new(true).mode(self.creation_mode).open(&self.temporary)?;
        match self.fill(file, content).and_then(|()| publish()) {
            Ok(()) => self.sync_parent(),
            failed => failed.and(self.remove_temporary()),
        }
    }

    fn fill(&self, mut file: File, content: &[u8]) -> io::Result<()> {
        if let Some((user, group)) = self.owner {
            fchown(&file, Some(user), Some(group))?;
        }
        if let Some(permissions) = &self.permissions {
            file.set_permissions(permissions.clone())?;
        }
        file.write_all(content)?;
        if self.syncs { file.sync_all() } else { Ok(()) }
    }

    fn remove_temporary(&self) -> io::Result<()> {
        remove_if_present(&self.temporary)
    }

    fn sync_parent(&self) -> io::Result<()> {
        if self.syncs { sync_directory(&self.path.with_file_name(".")) } else { Ok(()) }
    }
}

/// Renames a file, or fails with `AlreadyExists`. The check is atomic on file systems that have hard links.
/// [`sync_directory`] makes the new name durable.
pub fn rename_if_absent(from: &Path, to: &Path) -> io::Result<()> {
    match fs::hard_link(from, to) {
        Ok(()) => remove_if_present(from),
        Err(_) if to.try_exists()? => Err(ErrorKind::AlreadyExists.into()),
        Err(_) => fs::rename(from, to),
    }
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        outcome => outcome,
    }
}

/// Makes the creation, removal and renaming of a directory's entries durable.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    use super::*;

    #[test]
    fn links_are_replaced_and_never_followed() {
        let directory = tempfile::tempdir().unwrap();
        let [path, stale, other] = ["a.toml", "a.toml.new", "other"].map(|name| directory.path().join(name));
        fs::write(&other, "other").unwrap();
        fs::write(&stale, "half").unwrap();
        Replacement::of(&path).link(&other).unwrap();
        assert_eq!(fs::read_link(&path).unwrap(), other);
        symlink(&other, &stale).unwrap();
        Replacement::of(&path).write("new").unwrap();
        assert_eq!([path, other].map(|file| fs::read_to_string(file).unwrap()), ["new", "other"]);
        assert!(!stale.exists());
    }

    #[test]
    fn a_file_gets_the_requested_mode() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        for mode in [None, Some(0o664)] {
            Replacement::of(&path).private().permissions(mode.map(Permissions::from_mode)).write("").unwrap();
            assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, mode.unwrap_or(0o600));
        }
    }

    #[test]
    fn a_failure_leaves_only_the_old_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        Replacement::of(&path).write_if_absent("old").unwrap();
        assert_eq!(Replacement::of(&path).write_if_absent("new").unwrap_err().kind(), ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
    }
}
