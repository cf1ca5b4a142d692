//! The lock that a process holds while it changes a cluster directory.

use std::{
    fmt,
    fs::{self, File, OpenOptions},
    path::{Path, PathBuf},
    sync::mpsc::sync_channel,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use telemetry::clock::boot_clock_now;
use types::Time;

/// How long the lock of a folder is waited for: longer than a killed process takes to end, shorter than patience.
pub(crate) const LOCK_WAIT_MAX: Duration = Duration::from_secs(3);
/// How long an operator's command waits for a step of the host agent, which holds the lock while it stops a daemon.
const STEP_WAIT_MAX: Duration = Duration::from_secs(60);

/// The error of opening a cluster directory that another process has locked.
#[derive(Debug)]
pub(crate) struct Locked(PathBuf);

impl fmt::Display for Locked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is being started or stopped by another process; try again when it has finished", self.0.display())
    }
}

impl std::error::Error for Locked {}

/// Waits for the lock a little: a process that was killed may still be ending, and so may a child that it was starting.
pub(super) fn lock(path: &Path) -> Result<File> {
    let name = path.join("lock");
    let file = OpenOptions::new().create(true).truncate(false).write(true).open(&name);
    let file = file.with_context(|| format!("open {}; is the directory writable?", name.display()))?;
    let (locked, waiting) = sync_channel(1);
    std::thread::spawn(move || {
        // A failed send is a waiter that has given up; the file is dropped, and with it the lock.
        drop(locked.send(file.lock().map(|()| file)));
    });
    match waiting.recv_timeout(LOCK_WAIT_MAX) {
        Ok(file) => file.with_context(|| format!("lock {}", name.display())),
        Err(_) => bail!(Locked(path.to_owned())),
    }
}

/// Repeats `open` while it fails with [`Locked`], for up to a minute. Every command of an operator opens through this.
pub(crate) async fn when_unlocked<T>(mut open: impl FnMut() -> Result<T>) -> Result<T> {
    let mut wait = Wait::begin(STEP_WAIT_MAX);
    loop {
        if let Some(opened) = wait.outcome(open()) {
            return opened;
        }
        // Each attempt has waited. This only lets the caller handle a signal.
        tokio::task::yield_now().await;
    }
}

/// [`when_unlocked`] for a command that is not asynchronous.
pub(crate) fn block_until_unlocked<T>(mut open: impl FnMut() -> Result<T>) -> Result<T> {
    let mut wait = Wait::begin(STEP_WAIT_MAX);
    loop {
        if let Some(opened) = wait.outcome(open()) {
            return opened;
        }
    }
}

struct Wait {
    deadline: Time,
    is_announced: bool,
}

impl Wait {
    fn begin(limit: Duration) -> Self {
        Self { deadline: boot_clock_now() + limit, is_announced: false }
    }

    /// `None` if the caller must try again.
    fn outcome<T>(&mut self, attempt: Result<T>) -> Option<Result<T>> {
        let locked = attempt.as_ref().err().and_then(|error| error.downcast_ref::<Locked>());
        let Some(Locked(path)) = locked.filter(|_| boot_clock_now() < self.deadline) else { return Some(attempt) };
        if !std::mem::replace(&mut self.is_announced, true) {
            tracing::warn!("waiting for another process that is changing {}", path.display());
        }
        None
    }
}

/// Whether a command is changing the cluster directory. It does not wait, and causes no event for the agent.
pub(crate) fn is_locked(path: &Path) -> bool {
    File::open(path.join("lock")).is_ok_and(|file| matches!(file.try_lock_shared(), Err(fs::TryLockError::WouldBlock)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lock_is_waited_for_and_only_until_the_limit() {
        let locked = || Err::<(), _>(Locked("data".into()).into());
        let mut wait = Wait::begin(STEP_WAIT_MAX);
        assert!(wait.outcome(locked()).is_none());
        assert!(wait.outcome::<()>(Err(anyhow::anyhow!("no ika.toml"))).unwrap().is_err());
        let error = Wait::begin(Duration::ZERO).outcome(locked()).unwrap().unwrap_err();
        assert!(error.to_string().ends_with("try again when it has finished"), "{error}");
    }
}
