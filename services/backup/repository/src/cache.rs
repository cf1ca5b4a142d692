//! Local copies of manifests and index files (decision 0641).
//!
//! A copy has the encrypted bytes that the remote once returned, under their SHA-256, so a torn or rotten copy is a
//! miss. It is used only while the remote lists the file with that size. A failure of the cache fails nothing.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::atomic::Ordering,
    time::Duration,
};

use bytes::Bytes;
use telemetry::clock::wall_clock_now;
use types::{ErrorKind, Result};

use crate::{
    Id, Repository,
    repository::{INDEX, SNAPSHOTS, blocking, guard, path_of},
    scratch,
};

/// The cache of a repository is removed when it has not been used for this long.
const IDLE_MAX: Duration = Duration::from_hours(60 * 24);

fn unless_missing(outcome: io::Result<()>) -> io::Result<()> {
    outcome.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

fn id_of(entry: &fs::DirEntry) -> Option<Id> {
    entry.file_name().to_str()?.parse().ok()
}

fn provide(repository: Id) -> io::Result<PathBuf> {
    let (parent, now) = (scratch::directory()?, wall_clock_now());
    let own = parent.join(repository.to_string());
    [INDEX, SNAPSHOTS].iter().try_for_each(|directory| fs::create_dir_all(own.join(directory)))?;
    File::open(&own)?.set_modified(now)?;
    for entry in fs::read_dir(&parent)? {
        let entry = entry?;
        if id_of(&entry).is_some() && entry.metadata()?.modified()? + IDLE_MAX < now {
            unless_missing(fs::remove_dir_all(entry.path()))?;
        }
    }
    Ok(own)
}

fn remove_unlisted(directory: &Path, listed: &BTreeMap<Id, u64>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let size = id_of(&entry).and_then(|id| listed.get(&id));
        if !entry.metadata().is_ok_and(|found| size == Some(&found.len())) {
            unless_missing(fs::remove_file(entry.path()))?;
        }
    }
    Ok(())
}

fn note_failure(error: &io::Error) {
    tracing::info!(%error, "continuing without a cache of the repository; TMPDIR names another directory");
}

impl Repository {
    /// Reads each manifest and index file from the remote only once, for all of this user's processes on this host.
    /// A verification still reads what it verifies from the remote.
    pub async fn enable_cache(&self) -> Result<()> {
        let id = self.id();
        let directory = blocking(move || Ok(provide(id).inspect_err(note_failure).ok())).await?;
        *guard(&self.cache) = directory;
        Ok(())
    }

    /// Reads everything from the remote again.
    pub fn disable_cache(&self) {
        *guard(&self.cache) = None;
    }

    /// Removes this user's cache on this host, which may hide a damaged file from the next backup.
    pub async fn discard_cache(&self) -> Result<()> {
        self.enable_cache().await?;
        self.in_cache(|cache: &Path| unless_missing(fs::remove_dir_all(cache))).await?;
        self.disable_cache();
        Ok(())
    }

    /// `None` without a cache, and if `work` fails.
    async fn in_cache<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<Option<T>> {
        let Some(directory) = guard(&self.cache).clone() else { return Ok(None) };
        let outcome = blocking(move || Ok(work(&directory))).await?;
        Ok(outcome.inspect_err(note_failure).inspect_err(|_| self.disable_cache()).ok())
    }

    /// Lists a directory of the remote, and removes the copies of all other files.
    pub(crate) async fn list_for_cache(&self, directory: &'static str) -> Result<BTreeMap<Id, u64>> {
        let listed = self.list(directory).await?;
        let kept = listed.clone();
        self.in_cache(move |cache| remove_unlisted(&cache.join(directory), &kept)).await?;
        Ok(listed)
    }

    /// Reads a file that [`Self::list_for_cache`] has listed. With `verifies`, only the remote's file counts.
    pub(crate) async fn read_cached<T>(
        &self,
        (directory, id): (&'static str, Id),
        verifies: bool,
        decode: fn(&[u8]) -> Result<T>,
    ) -> Result<T> {
        let path = move |cache: &Path| cache.join(path_of(directory, id));
        let read = move |cache: &Path| Ok(fs::read(path(cache)).ok().filter(|bytes| Id::of(bytes) == id));
        if !verifies && let Some(sealed) = self.in_cache(read).await?.flatten() {
            self.has_used_cache.store(true, Ordering::Relaxed);
            return self.decode_file((directory, id), &sealed, decode);
        }
        let sealed: Bytes = match self.fetch_file(directory, id).await {
            // Later runs must see this damage too.
            Err(error) if error.kind == ErrorKind::Damaged => {
                return self.in_cache(move |cache| unless_missing(fs::remove_file(path(cache)))).await.and(Err(error));
            }
            sealed => sealed?,
        };
        let value = self.decode_file((directory, id), &sealed, decode)?;
        self.in_cache(move |cache| {
            scratch::check_room(cache, sealed.len()).and_then(|()| fs::write(path(cache), sealed))
        })
        .await?;
        Ok(value)
    }
}
