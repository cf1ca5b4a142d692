//! The lock that a process holds while it changes a cluster directory.
//!
//! The lock is on the file `lock`, and ends with its process. Other commands that change the directory, and
//! `ika disk ls`, wait for it and then fail.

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

use crate::system::process::POLL_INTERVAL;

/// How long the lock of a folder is waited for: longer than a killed process takes to end, shorter than patience.
pub(crate) const LOCK_WAIT_MAX: Duration = Duration::from_secs(3);
/// How long an operator's command waits for a step of the host agent, which holds the lock while it stops a daemon.
const STEP_WAIT_MAX: Duration = Duration::from_secs(60);

/// The error of opening a cluster directory that another process has locked.
#[derive(Debug)]
pub(crate) struct Locked(PathBuf);

impl fmt::Display for Locked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} is being started, stopped or changed by another process; try again when it has finished",
            self.0.display()
        )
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

/// Calls `open` once no other process holds the lock of the cluster directory `path`, and again if `open` then loses
/// the race for that lock. Fails after a minute. Dropping the future ends the wait.
pub async fn when_unlocked<T>(path: &Path, mut open: impl FnMut() -> Result<T>) -> Result<T> {
    let mut wait = Wait::new(path, boot_clock_now());
    loop {
        if !is_locked(path) {
            match open() {
                Err(error) if error.is::<Locked>() => {}
                opened => return opened,
            }
        }
        wait.check(boot_clock_now())?;
        platform::pause(POLL_INTERVAL).await;
    }
}

/// Repeats `open` for up to a minute while another process holds the lock of the cluster directory `path`. The thread
/// is blocked meanwhile, so a caller that handles signals must first wait with [`when_unlocked`].
pub(crate) fn block_until_unlocked<T>(path: &Path, mut open: impl FnMut() -> Result<T>) -> Result<T> {
    let mut wait = Wait::new(path, boot_clock_now());
    loop {
        match open() {
            Err(error) if error.is::<Locked>() => wait.check(boot_clock_now())?,
            opened => return opened,
        }
    }
}

struct Wait<'p> {
    path: &'p Path,
    begun: Time,
    is_announced: bool,
}

impl<'p> Wait<'p> {
    fn new(path: &'p Path, begun: Time) -> Self {
        Self { path, begun, is_announced: false }
    }

    /// Fails when the wait has lasted too long.
    fn check(&mut self, now: Time) -> Result<(), Locked> {
        if now >= self.begun + STEP_WAIT_MAX {
            return Err(Locked(self.path.to_owned()));
        }
        if now >= self.begun + LOCK_WAIT_MAX && !std::mem::replace(&mut self.is_announced, true) {
            let (lock, seconds) = (self.path.join("lock"), STEP_WAIT_MAX.as_secs());
            tracing::warn!("waiting up to {seconds} s for the process that has locked {}", lock.display());
        }
        Ok(())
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
    fn a_wait_is_announced_and_ends_after_a_minute() {
        let begun = boot_clock_now();
        let mut wait = Wait::new(Path::new("data"), begun);
        for (seconds, is_announced) in [(2, false), (59, true)] {
            wait.check(begun + Duration::from_secs(seconds)).unwrap();
            assert_eq!(wait.is_announced, is_announced);
        }
        assert!(wait.check(begun + Duration::from_secs(60)).unwrap_err().to_string().starts_with("data is being "));
    }

    #[tokio::test]
    async fn a_waiting_command_blocks_no_thread_and_changes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let _held = lock(directory.path()).unwrap();
        let waiting = when_unlocked::<()>(directory.path(), || panic!("the directory is locked"));
        assert!(tokio::time::timeout(2 * POLL_INTERVAL, waiting).await.is_err());
    }

    #[tokio::test]
    async fn a_command_that_loses_the_race_for_the_lock_tries_again() {
        let path = Path::new("/nonexistent");
        let attempts = || {
            let mut outcomes = vec![Ok(7), Err(Locked(path.to_owned()).into())];
            move || outcomes.pop().unwrap()
        };
        assert_eq!(when_unlocked(path, attempts()).await.unwrap(), 7);
        assert_eq!(block_until_unlocked(path, attempts()).unwrap(), 7);
    }
}
