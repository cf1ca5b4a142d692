//! File operations with a deadline, for disks that may hang.
//!
//! The kernel cannot cancel such an operation, so it keeps its thread and may complete later. Until then, further
//! operations on the same disk fail at once: a process waits once for a disk, and its threads do not accumulate.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError, Weak,
        mpsc::{Receiver, RecvTimeoutError, sync_channel},
    },
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use telemetry::clock::boot_clock_now;
use types::Time;

/// How long an operation in a directory may take.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(10);

/// The disk and the deadline of each operation. Its thread holds the strong reference.
static RUNNING: Mutex<Vec<Weak<(PathBuf, Time)>>> = Mutex::new(Vec::new());

/// An operation that runs in a thread of its own.
pub(crate) struct Operation<T> {
    disk: PathBuf,
    deadline: Time,
    outcome: Receiver<T>,
}

impl<T: Send + 'static> Operation<T> {
    /// `disk` is the directory or the device that `work` depends on.
    pub fn begin(disk: &Path, limit: Duration, work: impl FnOnce() -> T + Send + 'static) -> Result<Self> {
        let now = boot_clock_now();
        let mut running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
        running.retain(|entry| entry.strong_count() > 0);
        let is_hung = running.iter().filter_map(Weak::upgrade).any(|entry| entry.0 == disk && entry.1 <= now);
        ensure!(!is_hung, "{} does not respond", disk.display());
        let entry = Arc::new((disk.to_owned(), now + limit));
        running.push(Arc::downgrade(&entry));
        let (done, outcome) = sync_channel(1);
        let run = move || {
            let result = work();
            drop(entry);
            // A failed send means that the caller has given up.
            drop(done.send(result));
        };
        std::thread::Builder::new().spawn(run).context("start a thread")?;
        Ok(Self { disk: disk.to_owned(), deadline: now + limit, outcome })
    }

    /// Blocks until the operation has ended, or until its deadline.
    pub fn finish(self) -> Result<T> {
        match self.outcome.recv_timeout(self.deadline.since(boot_clock_now())) {
            Ok(result) => Ok(result),
            Err(RecvTimeoutError::Timeout) => bail!("{} does not respond", self.disk.display()),
            Err(RecvTimeoutError::Disconnected) => bail!("the thread that uses {} failed", self.disk.display()),
        }
    }
}

/// Runs `work`, which depends on a directory, with the usual deadline.
pub(crate) fn in_directory<T: Send + 'static>(
    directory: &Path,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    Operation::begin(directory, DIRECTORY_TIMEOUT, work)?.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_hangs_is_awaited_once_and_used_again_when_it_responds() {
        let (disk, (release, released)) = (Path::new("hung disk"), sync_channel(1));
        let hung = Operation::begin(disk, Duration::ZERO, move || released.recv()).unwrap();
        let refusal = in_directory(disk, || ()).unwrap_err();
        assert_eq!(refusal.to_string(), "hung disk does not respond");
        assert_eq!(in_directory(Path::new("other disk"), || 1).unwrap(), 1);
        release.send(()).unwrap();
        hung.outcome.recv().unwrap().unwrap();
        assert_eq!(in_directory(disk, || 2).unwrap(), 2);

        let (_keep, never) = sync_channel::<()>(1);
        assert!(Operation::begin(disk, Duration::from_millis(10), move || never.recv()).unwrap().finish().is_err());
    }
}
