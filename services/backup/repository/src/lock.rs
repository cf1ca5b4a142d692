//! restic's locks: any number of shared ones, or one exclusive one.
//!
//! A lock is a file. Its holder writes it first and then looks for conflicting ones, so two programs never both
//! succeed. Whether a lock is stale depends on wall clocks, but safety does not: a program removes a stale lock before
//! it proceeds, and a holder checks that its file still exists after each step that depends on it.

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use nix::{errno::Errno, sys::signal::kill, unistd::Pid};
use serde::{Deserialize, Serialize};
use telemetry::clock::wall_clock_milliseconds;
use tokio::{
    sync::{Mutex, RwLock},
    task::AbortHandle,
};
use types::{Error, ErrorKind, Result};

use crate::{
    Id, Repository, Timestamp,
    repository::{LOCKS, path_of},
};

/// restic's limit.
const STALE_AFTER_MS: u64 = 30 * 60 * 1000;
const REFRESH_INTERVAL: Duration = Duration::from_secs(120);
/// Listings in a row in which a lock was replaced before it could be read.
const LISTINGS_MAX: usize = 8;

/// The background removal of a dropped lock holds this for reading.
static UNLOCKING: LazyLock<Arc<RwLock<()>>> = LazyLock::new(Arc::default);

/// Waits until the files of all dropped locks are removed. A program calls this before it exits.
pub async fn finish_unlocking() {
    drop(UNLOCKING.write().await);
}

/// What a lock excludes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockKind {
    /// Excludes only an exclusive lock. For backups and reads.
    Shared,
    /// Excludes every other lock. For removing data.
    Exclusive,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct LockFile {
    pub time: Timestamp,
    pub exclusive: bool,
    #[serde(default)]
    pub hostname: String,
    #[serde(default)]
    pub pid: u32,
    /// Unlike restic: containers may share a host name, but cannot see each other's processes.
    #[serde(default)]
    pub pid_namespace: Option<String>,
}

impl LockFile {
    pub fn own(kind: LockKind) -> Self {
        Self {
            time: Timestamp::from_milliseconds(wall_clock_milliseconds()),
            exclusive: kind == LockKind::Exclusive,
            hostname: nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned(),
            pid: std::process::id(),
            pid_namespace: std::fs::read_link("/proc/self/ns/pid").ok().map(|link| link.display().to_string()),
        }
    }

    fn is_stale(&self, own: &Self) -> bool {
        let is_local =
            self.hostname == own.hostname && (self.pid_namespace.is_none() || self.pid_namespace == own.pid_namespace);
        let has_ended = || i32::try_from(self.pid).is_ok_and(|pid| kill(Pid::from_raw(pid), None) == Err(Errno::ESRCH));
        own.time.milliseconds().saturating_sub(self.time.milliseconds()) > STALE_AFTER_MS || (is_local && has_ended())
    }
}

/// A held lock, which is refreshed in the background. Dropping it removes the file in the background.
#[derive(Debug)]
pub struct Lock {
    repository: Arc<Repository>,
    kind: LockKind,
    /// The current file. `None` once the lock is lost or released.
    file: Arc<Mutex<Option<Id>>>,
    refresher: AbortHandle,
}

impl Repository {
    /// Takes a lock, and removes stale ones. Fails with `Exists` if another program holds a conflicting lock,
    /// and with `Denied` if the lock is exclusive and the key cannot delete.
    pub async fn lock(self: &Arc<Self>, kind: LockKind) -> Result<Lock> {
        if kind == LockKind::Exclusive {
            // A lock that its holder cannot remove would block every later backup. No file has this name.
            let removed = self.remove_file(LOCKS, Id::of(b"")).await;
            removed.map_err(|error| error.context("check that the key can delete"))?;
        }
        let own = LockFile::own(kind);
        let id = self.write_file(LOCKS, &own).await.map_err(|error| error.context("lock the repository"))?;
        let file = Arc::new(Mutex::new(Some(id)));
        let refresher = tokio::spawn(refresh(Arc::clone(self), kind, Arc::clone(&file))).abort_handle();
        let lock = Lock { repository: Arc::clone(self), kind, file, refresher };
        match self.check_other_locks(id, &own).await {
            Ok(()) => Ok(lock),
            Err(error) => lock.release_after(Err(error)).await,
        }
    }

    /// Removes all locks and returns their number. A program that held one then fails without doing harm.
    pub async fn break_locks(&self) -> Result<usize> {
        let locks = self.list(LOCKS).await?;
        for id in locks.keys() {
            self.remove_file(LOCKS, *id).await?;
        }
        Ok(locks.len())
    }

    async fn check_other_locks(&self, own_id: Id, own: &LockFile) -> Result<()> {
        for _ in 0..LISTINGS_MAX {
            let mut is_complete = true;
            // An interrupted upload of restic can leave an empty file, whose writer holds no lock.
            for (id, _) in self.list(LOCKS).await?.into_iter().filter(|(id, size)| *id != own_id && *size > 0) {
                match self.read_file::<LockFile>(LOCKS, id).await {
                    // Shared locks do not conflict, so a key that cannot delete may leave this one.
                    Ok(other) if other.is_stale(own) && !other.exclusive && !own.exclusive => {
                        if let Err(error) = self.remove_file(LOCKS, id).await {
                            tracing::debug!(%error, "cannot remove a stale shared lock");
                        }
                    }
                    Ok(other) if other.is_stale(own) => {
                        // The holder may have refreshed the lock meanwhile; the next listing then shows its new file.
                        self.remove_file(LOCKS, id).await?;
                        is_complete = false;
                    }
                    Ok(LockFile { time, exclusive, hostname, pid, .. }) if exclusive || own.exclusive => {
                        return Err(Error::exists(format!(
                            "the repository is locked by process {pid} on host {} (renewed at {time}); wait, or run \
                             `ika backup unlock` if that process has ended",
                            hostname.escape_debug()
                        )));
                    }
                    Ok(_) => {}
                    Err(error) if error.kind == ErrorKind::NotFound => is_complete = false,
                    Err(error) => return Err(error.context("read a lock, which `ika backup unlock` can remove")),
                }
            }
            if is_complete {
                return Ok(());
            }
        }
        Err(Error::retry("the repository's locks keep changing"))
    }

    async fn has_lock(&self, id: Id) -> Result<bool> {
        Ok(self.list(LOCKS).await?.contains_key(&id))
    }
}

async fn refresh(repository: Arc<Repository>, kind: LockKind, file: Arc<Mutex<Option<Id>>>) {
    loop {
        platform::pause(REFRESH_INTERVAL).await;
        let mut file = file.lock().await;
        let Some(old) = *file else { return };
        let replace = async {
            let new = repository.write_file(LOCKS, &LockFile::own(kind)).await?;
            let is_held = repository.has_lock(old).await?;
            *file = is_held.then_some(new);
            repository.remove_file(LOCKS, if is_held { old } else { new }).await
        };
        if let Err(error) = replace.await {
            tracing::warn!(%error, "cannot refresh the repository's lock");
        }
    }
}

impl Lock {
    pub(crate) fn repository(&self) -> &Arc<Repository> {
        &self.repository
    }

    pub(crate) fn kind(&self) -> LockKind {
        self.kind
    }

    /// The path of the lock's current file within the repository. `None` if the lock is lost.
    pub async fn path(&self) -> Option<String> {
        self.file.lock().await.map(|id| path_of(LOCKS, id))
    }

    /// Fails unless the lock has been held without interruption until now.
    pub async fn check(&self) -> Result<()> {
        let file = self.file.lock().await;
        match *file {
            Some(id) if self.repository.has_lock(id).await? => Ok(()),
            _ => Err(Error::retry("another program has removed this program's lock on the repository")),
        }
    }

    /// Releases the lock and returns `outcome`. A lock that cannot be removed becomes stale, so that is only logged.
    pub async fn release_after<T>(self, outcome: Result<T>) -> Result<T> {
        remove(&self.repository, &self.file).await;
        outcome
    }
}

async fn remove(repository: &Repository, file: &Mutex<Option<Id>>) {
    let mut file = file.lock().await;
    if let Some(id) = *file
        && let Err(error) = repository.remove_file(LOCKS, id).await
    {
        tracing::warn!(%error, "cannot remove the repository's lock");
    }
    *file = None;
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.refresher.abort();
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let (repository, file) = (Arc::clone(&self.repository), Arc::clone(&self.file));
        let pending = Arc::clone(&UNLOCKING).try_read_owned();
        runtime.spawn(async move {
            remove(&repository, &file).await;
            drop(pending);
        });
    }
}
