//! Advisory locks across clients. `fcntl` locks and `flock` locks are independent of each other.

use std::time::Duration;

use mds_state::{
    Errno, Lock, LockKind,
    protocol::{Operation, Outcome},
};
use tokio::time::{Instant, sleep_until};

use crate::{FileSystem, Handle, Result, mount::OpenFile};

/// The first and the longest pause before a blocked lock is requested again.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// The end of a lock that reaches to the end of the file, as Linux reports it.
const END: u64 = i64::MAX.cast_unsigned();

fn whole_file(kind: LockKind, owner: u64) -> Lock {
    Lock { kind, start: 0, end: END, owner, pid: 0 }
}

impl FileSystem {
    /// Returns an `fcntl` lock that prevents `lock`. The lock of another client has process id zero.
    pub async fn get_lock(&self, handle: Handle, lock: Lock) -> Result<Option<Lock>> {
        let file = self.file(handle)?;
        if file.live().is_none() {
            return Ok(None);
        }
        match file.volume.ask(0, Operation::TestLock { ino: file.id.number(), lock }).await?.outcome {
            Outcome::Lock(conflict) => Ok(conflict),
            _ => Err(Errno::EIO),
        }
    }

    /// Takes or releases an `fcntl` lock. Without `wait`, a conflict fails with `EAGAIN`. Deadlocks are not detected.
    pub async fn set_lock(&self, handle: Handle, lock: Lock, wait: bool) -> Result<()> {
        let file = self.file(handle)?;
        let is_allowed = match lock.kind {
            LockKind::Read => file.is_readable(),
            LockKind::Write => file.is_writable(),
            LockKind::Unlock => true,
        };
        if !is_allowed && !file.caller.is_checked {
            return Err(Errno::EBADF);
        }
        self.lock(&file, Lock { end: lock.end.min(END), ..lock }, false, wait).await
    }

    /// Takes or releases a `flock` lock. Without `wait`, a conflict fails with `EAGAIN`.
    pub async fn flock(&self, handle: Handle, kind: LockKind, owner: u64, wait: bool) -> Result<()> {
        let file = self.file(handle)?;
        let result = self.lock(&file, whole_file(kind, owner), true, false).await;
        if !wait || result != Err(Errno::EAGAIN) {
            return result;
        }
        // As on Linux, a conversion that has to wait gives up the old lock, so that two of them cannot deadlock.
        self.unlock_all(&file, (owner, true)).await?;
        self.lock(&file, whole_file(kind, owner), true, true).await
    }

    pub(super) async fn unlock_all(&self, file: &OpenFile, (owner, is_flock): (u64, bool)) -> Result<()> {
        self.lock(file, whole_file(LockKind::Unlock, owner), is_flock, false).await
    }

    async fn lock(&self, file: &OpenFile, lock: Lock, is_flock: bool, wait: bool) -> Result<()> {
        // A file in a snapshot has no writer, so every lock on it succeeds.
        let (Some(handle), ino) = (file.live(), file.id.number()) else { return Ok(()) };
        let (owner, mut pause) = ((lock.owner, is_flock), PAUSE_MIN);
        loop {
            // Noted first, so that closing the file releases a lock whose caller gave up before the reply.
            file.volume.note_lock_owner(ino, handle, owner, true)?;
            match file.volume.call(0, &file.caller, Operation::SetLock { ino, lock, is_flock }).await.map(drop) {
                Err(Errno::EAGAIN) if wait => sleep_until(Instant::now() + pause).await,
                result => break result?,
            }
            pause = PAUSE_MAX.min(pause * 2);
        }
        let is_cleared = (lock.kind, lock.start, lock.end) == (LockKind::Unlock, 0, END);
        file.volume.note_lock_owner(ino, handle, owner, !is_cleared)
    }
}
