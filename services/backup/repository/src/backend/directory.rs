//! A repository in a directory. A file is written below `tmp`, synced, and then renamed.
//!
//! What root creates gets the owner of its directory, so that the owner's scheduled backups can read it.

use std::{
    fmt,
    fs::{self, DirBuilder, File},
    io::{self, Read, Seek, SeekFrom},
    ops::Range,
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
};

use async_trait::async_trait;
use bytes::Bytes;
use nix::{
    errno::Errno,
    fcntl::AtFlags,
    unistd::{fchownat, geteuid},
};
use platform::{
    durable::{Replacement, sync_directory},
    random_bytes,
};
use types::{Error, ErrorKind, Result};

use super::{Backend, READ_BYTES_MAX};
use crate::repository::blocking;

const TEMPORARY: &str = "tmp";

/// A directory of this host. Only [`Backend::prepare`] creates it, so a disk that is not mounted causes an error.
#[derive(Debug, Clone)]
pub struct Directory(PathBuf);

impl Directory {
    /// Does no I/O.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self(root.into())
    }

    async fn run<T: Send + 'static>(
        &self,
        verb: &'static str,
        path: &str,
        work: impl FnOnce(&Path, &Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let (root, path) = (self.0.clone(), self.0.join(path));
        blocking(move || {
            work(&root, &path).map_err(|error| {
                let kind = match error.kind() {
                    io::ErrorKind::NotFound => ErrorKind::NotFound,
                    io::ErrorKind::AlreadyExists => ErrorKind::Exists,
                    io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorKind::Full,
                    io::ErrorKind::FileTooLarge if verb == "read" => ErrorKind::Damaged,
                    io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => ErrorKind::Denied,
                    _ if verb == "read" && error.raw_os_error() == Some(nix::libc::EIO) => ErrorKind::Damaged,
                    _ => ErrorKind::Closed,
                };
                Error { kind, message: format!("{verb} {}: {error}", path.display()) }
            })
        })
        .await
    }

    async fn write(&self, path: &str, bytes: Bytes, replaces: bool) -> Result<()> {
        let name = hex::encode(random_bytes::<16>()?);
        self.run("write", path, move |root, path| {
            let (temporary, parent) = (root.join(TEMPORARY).join(name), path.parent().unwrap_or(root));
            provide(root, &root.join(TEMPORARY))?;
            provide(root, parent)?;
            let file = Replacement::of(path).through(temporary).private();
            if replaces { file.write(bytes) } else { file.write_if_absent(bytes) }?;
            pass_to_owner(path)?;
            // Another writer may have created a directory without having synced its parent yet.
            parent.ancestors().skip(1).take_while(|directory| directory.starts_with(root)).try_for_each(sync_directory)
        })
        .await
    }
}

/// Creates a directory below `root`, but not `root` itself.
fn provide(root: &Path, directory: &Path) -> io::Result<()> {
    let Some(parent) = directory.parent().filter(|_| directory != root && !directory.is_dir()) else { return Ok(()) };
    provide(root, parent)?;
    match DirBuilder::new().mode(0o700).create(directory) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        outcome => outcome.and_then(|()| pass_to_owner(directory)),
    }
}

/// Gives an entry that root has created to the owner of its directory.
///
/// The owner and the entry are found through one descriptor, so a link gains its maker nothing in another's directory.
fn pass_to_owner(path: &Path) -> io::Result<()> {
    let Some((parent, name)) = path.parent().zip(path.file_name()).filter(|_| geteuid().is_root()) else {
        return Ok(());
    };
    let directory = File::open(parent)?;
    let owner = directory.metadata()?;
    if owner.uid() == 0 {
        return Ok(());
    }
    match fchownat(&directory, name, Some(owner.uid().into()), Some(owner.gid().into()), AtFlags::AT_SYMLINK_NOFOLLOW) {
        // NFS and containers may deny root this right.
        Ok(()) | Err(Errno::EPERM | Errno::EINVAL) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

fn unless_missing<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some),
    }
}

impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.display().fmt(f)
    }
}

#[async_trait]
impl Backend for Directory {
    async fn prepare(&self) -> Result<()> {
        self.run("create", "", |root, _| {
            DirBuilder::new().recursive(true).mode(0o700).create(root)?;
            // restic expects these.
            for name in ["data", "index", "keys", "locks", "snapshots"] {
                provide(root, &root.join(name))?;
            }
            root.parent().map_or(Ok(()), sync_directory)
        })
        .await
    }

    async fn put(&self, path: &str, bytes: Bytes) -> Result<()> {
        self.write(path, bytes, true).await
    }

    async fn put_new(&self, path: &str, bytes: Bytes) -> Result<()> {
        self.write(path, bytes, false).await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        self.run("read", path, |_, path| {
            let mut file = File::open(path)?;
            let (size, range) = (file.metadata()?.len(), range.unwrap_or(0..u64::MAX));
            let length = usize::try_from(range.end.min(size).saturating_sub(range.start)).ok();
            let length = length.filter(|length| *length <= READ_BYTES_MAX).ok_or(io::ErrorKind::FileTooLarge)?;
            let mut bytes = vec![0; length];
            file.seek(SeekFrom::Start(range.start))?;
            file.read_exact(&mut bytes).map(|()| bytes.into())
        })
        .await
    }

    async fn list(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        let mut waiting = vec![directory.to_owned()];
        self.run("list", directory, move |root, _| {
            let mut files = Vec::new();
            while let Some(directory) = waiting.pop() {
                for entry in unless_missing(fs::read_dir(root.join(&directory)))?.into_iter().flatten() {
                    let entry = entry?;
                    let path = format!("{directory}/{}", entry.file_name().to_string_lossy());
                    match unless_missing(fs::metadata(entry.path()))? {
                        Some(found) if found.is_dir() => waiting.extend((!directory.contains('/')).then_some(path)),
                        Some(found) => files.push((path, found.len())),
                        None => {}
                    }
                }
            }
            // A disk that is not mounted must not look like an empty repository.
            fs::metadata(root).map(|_| files)
        })
        .await
    }

    async fn remove(&self, path: &str) -> Result<()> {
        self.run("remove", path, |root, path| {
            unless_missing(fs::remove_file(path))?.map_or(Ok(()), |()| sync_directory(path.parent().unwrap_or(root)))
        })
        .await
    }

    async fn remove_unfinished(&self) -> Result<()> {
        for (path, _) in self.list(TEMPORARY).await? {
            self.remove(&path).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_root_writes_belongs_to_the_owner_of_the_repository() {
        if !geteuid().is_root() {
            return tests_kit::skip("only root can write for another user");
        }
        let scratch = tempfile::tempdir().unwrap();
        std::os::unix::fs::chown(scratch.path(), Some(1500), Some(1501)).unwrap();
        Directory::new(scratch.path()).put("data/ab/file", "x".into()).await.unwrap();
        for path in ["tmp", "data", "data/ab", "data/ab/file"] {
            let found = fs::metadata(scratch.path().join(path)).unwrap();
            assert_eq!((found.uid(), found.gid()), (1500, 1501), "{path}");
        }

        let of_root = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(of_root.path(), scratch.path().join("index")).unwrap();
        Directory::new(scratch.path()).put("index/file", "x".into()).await.unwrap();
        assert_eq!(fs::metadata(of_root.path().join("file")).unwrap().uid(), 0);
    }
}
