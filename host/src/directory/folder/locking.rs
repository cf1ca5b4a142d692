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

/// Repeats `open` while it fails with [`Locked`], for up to a minute.
pub(crate) async fn when_unlocked<T>(mut open: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = boot_clock_now() + STEP_WAIT_MAX;
    loop {
        match open() {
            Err(error) if error.is::<Locked>() && boot_clock_now() < deadline => {}
            opened => return opened,
        }
        // Each attempt has waited. This only lets the caller handle a signal.
        tokio::task::yield_now().await;
    }
}

/// Whether a command is changing the cluster directory. It does not wait, and causes no event for the agent.
pub(crate) fn is_locked(path: &Path) -> bool {
    File::open(path.join("lock")).is_ok_and(|file| matches!(file.try_lock_shared(), Err(fs::TryLockError::WouldBlock)))
}
