//! File operations with a deadline, for disks that may hang.
//!
//! The kernel cannot cancel such an operation, so it keeps its thread and may complete later. Until then, further
//! operations on the same disk fail at once: a process waits once for a disk, and its threads do not accumulate.

use std::{
    io::{Error, ErrorKind, Result},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError, Weak,
        mpsc::{Receiver, RecvTimeoutError, sync_channel},
    },
    time::Duration,
};

use tokio::{sync::oneshot, time::Instant};

/// How long an operation in a directory may take.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(10);

/// The disk and the deadline of each operation. Its thread holds the strong reference.
static RUNNING: Mutex<Vec<Weak<(PathBuf, Instant)>>> = Mutex::new(Vec::new());

/// An operation that runs in a thread of its own, because a runtime would await it at shutdown.
#[derive(Debug)]
#[non_exhaustive]
pub struct Operation<T> {
    disk: PathBuf,
    deadline: Instant,
    outcome: Receiver<T>,
    /// The thread holds the receiver.
    running: oneshot::Sender<()>,
}

impl<T: Send + 'static> Operation<T> {
    /// `disk` is the directory, the file or the device that `work` depends on.
    pub fn begin(disk: &Path, limit: Duration, work: impl FnOnce() -> T + Send + 'static) -> Result<Self> {
        let now = Instant::now();
        let mut all = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|entry| entry.strong_count() > 0);
        if all.iter().filter_map(Weak::upgrade).any(|entry| entry.0 == disk && entry.1 <= now) {
            return Err(hung(disk));
        }
        let entry = Arc::new((disk.to_owned(), now + limit));
        all.push(Arc::downgrade(&entry));
        let (done, outcome) = sync_channel(1);
        let (running, held) = oneshot::channel();
        std::thread::Builder::new().spawn(move || {
            let result = work();
            drop(entry);
            // A failed send means that the caller has given up.
            drop(done.send(result));
            drop(held);
        })?;
        Ok(Self { disk: disk.to_owned(), deadline: now + limit, outcome, running })
    }

    /// Completes when the operation has ended, regardless of its deadline. [`Self::finish`] then does not block.
    pub async fn ended(&mut self) {
        self.running.closed().await;
    }

    /// Blocks until the operation has ended, or until its deadline.
    pub fn finish(self) -> Result<T> {
        self.outcome.recv_timeout(self.deadline.duration_since(Instant::now())).map_err(|error| match error {
            RecvTimeoutError::Timeout => hung(&self.disk),
            RecvTimeoutError::Disconnected => Error::other(format!("the thread of {} failed", self.disk.display())),
        })
    }
}

fn hung(disk: &Path) -> Error {
    Error::new(ErrorKind::TimedOut, format!("{} does not respond", disk.display()))
}

/// Runs `work`, which depends on a directory, with the usual deadline.
pub fn in_directory<T: Send + 'static>(directory: &Path, work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    Operation::begin(directory, DIRECTORY_TIMEOUT, work)?.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_disk_that_hangs_is_awaited_once_and_used_again_when_it_responds() {
        let (disk, (release, released)) = (Path::new("hung disk"), sync_channel(1));
        let mut hung = Operation::begin(disk, Duration::ZERO, move || released.recv()).unwrap();
        let refusal = in_directory(disk, || ()).unwrap_err();
        assert_eq!(refusal.to_string(), "hung disk does not respond");
        assert_eq!(in_directory(Path::new("other disk"), || 1).unwrap(), 1);
        release.send(7).unwrap();
        hung.ended().await;
        assert_eq!(hung.finish().unwrap(), Ok(7), "a late result is not lost");
        assert_eq!(in_directory(disk, || 2).unwrap(), 2);

        let (_keep, never) = sync_channel::<()>(1);
        assert!(Operation::begin(disk, Duration::from_millis(10), move || never.recv()).unwrap().finish().is_err());
    }
}
