//! Advisory locks across clients. `fcntl` locks and `flock` locks are independent of each other.

use std::{future::pending, pin::pin, time::Duration};

use mds_state::{
    Errno, Lock, LockKind,
    protocol::{Operation, Outcome},
};
use tokio::time::timeout;
use types::Backoff;

use crate::{FileSystem, Handle, Result, mount::OpenFile};

/// The first and the longest pause before a blocked lock is requested again.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(100));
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
        self.lock(&file, Lock { end: lock.end.min(END), ..lock }, false, wait.then(pending)).await
    }

    /// Takes or releases a `flock` lock. Without `wait`, a conflict fails with `EAGAIN`.
    pub async fn flock(&self, handle: Handle, kind: LockKind, owner: u64, wait: bool) -> Result<()> {
        self.convert(&*self.file(handle)?, whole_file(kind, owner), true, wait.then(pending)).await
    }

    /// Takes or releases a lock for the kernel. With `interrupted`, it waits for a conflicting lock until that future
    /// resolves, and then fails with `EINTR` without having taken the lock. Under the lock, the kernel knows the size
    /// that the previous holder has left, unless this is a write lock on a part of the file.
    #[doc(hidden)]
    pub async fn lock_for_kernel(
        &self,
        handle: Handle,
        lock: Lock,
        is_flock: bool,
        interrupted: Option<impl Future<Output = ()>>,
    ) -> Result<()> {
        let (file, lock) = (self.file(handle)?, Lock { end: lock.end.min(END), ..lock });
        if is_flock {
            // Mounts of release 3 send `flock` as an `fcntl` lock, and only a newer MDS relates the two forms.
            let is_identified = file.volume.is_identified().await?;
            self.convert(&file, whole_file(lock.kind, lock.owner), is_identified, interrupted).await?;
        } else {
            self.lock(&file, lock, false, interrupted).await?;
        }
        // Writers that lock their own ranges must keep their range grants.
        let needs_size = match lock.kind {
            LockKind::Read => true,
            LockKind::Write => is_flock || (lock.start, lock.end) == (0, END),
            LockKind::Unlock => false,
        };
        if needs_size && file.live().is_some() { file.volume.update_size(file.id.number()).await } else { Ok(()) }
    }

    /// As on Linux, a `flock` conversion that has to wait gives up the old lock, so that two of them cannot deadlock.
    async fn convert(
        &self,
        file: &OpenFile,
        lock: Lock,
        is_flock: bool,
        wait_until: Option<impl Future<Output = ()>>,
    ) -> Result<()> {
        let result = self.try_lock(file, lock, is_flock).await;
        if wait_until.is_none() || result != Err(Errno::EAGAIN) {
            return result;
        }
        self.unlock_all(file, (lock.owner, is_flock)).await?;
        self.lock(file, lock, is_flock, wait_until).await
    }

    pub(super) async fn unlock_all(&self, file: &OpenFile, (owner, is_flock): (u64, bool)) -> Result<()> {
        self.try_lock(file, whole_file(LockKind::Unlock, owner), is_flock).await
    }

    async fn lock(
        &self,
        file: &OpenFile,
        lock: Lock,
        is_flock: bool,
        wait_until: Option<impl Future<Output = ()>>,
    ) -> Result<()> {
        let Some(interrupted) = wait_until else { return self.try_lock(file, lock, is_flock).await };
        let (mut interrupted, mut backoff) = (pin!(interrupted), BACKOFF);
        loop {
            match self.try_lock(file, lock, is_flock).await {
                Err(Errno::EAGAIN) => {}
                result => return result,
            }
            if timeout(backoff.next_pause(), &mut interrupted).await.is_ok() {
                return Err(Errno::EINTR);
            }
        }
    }

    async fn try_lock(&self, file: &OpenFile, lock: Lock, is_flock: bool) -> Result<()> {
        // A file in a snapshot has no writer, so every lock on it succeeds.
        let (Some(handle), ino) = (file.live(), file.id.number()) else { return Ok(()) };
        let owner = (lock.owner, is_flock);
        // Noted first, so that closing the file releases a lock whose caller gave up before the reply.
        file.volume.note_lock_owner(ino, handle, owner, true)?;
        file.volume.call(0, &file.caller, Operation::SetLock { ino, lock, is_flock }).await?;
        let is_cleared = (lock.kind, lock.start, lock.end) == (LockKind::Unlock, 0, END);
        file.volume.note_lock_owner(ino, handle, owner, !is_cleared)
    }
}
