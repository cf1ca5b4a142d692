//! Advisory locks across clients. `fcntl` locks and `flock` locks are independent of each other.
//!
//! The kernel releases a `flock` or an open file description lock shortly after `close` has returned, whereas an
//! explicit unlock is immediate.

use std::{future::pending, pin::pin, time::Duration};

use mds_state::{Errno, Lock, LockKind};
use tokio::time::timeout;
use types::Backoff;

use crate::{
    FileSystem, Handle, Result,
    mount::OpenFile,
    volume::{END, LockChange, whole_file},
};

/// The first and the longest pause before a blocked lock is requested again.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(100));

impl FileSystem {
    /// Returns an `fcntl` lock that prevents `lock`. The lock of another client has process id zero.
    pub async fn get_lock(&self, handle: Handle, lock: Lock) -> Result<Option<Lock>> {
        let file = self.file(handle)?;
        if file.live().is_none() {
            return Ok(None);
        }
        file.volume.test_lock(file.id.number(), lock).await
    }

    /// Takes or releases an `fcntl` lock. Without `wait`, a conflict fails with `EAGAIN`. A wait fails with `EDEADLK`
    /// if owners on this mount and volume would wait for each other.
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
        self.lock(&file, Lock { end: lock.end.min(END), ..lock }, wait.then(pending)).await
    }

    /// Takes or releases a `flock` lock. Without `wait`, a conflict fails with `EAGAIN`.
    pub async fn flock(&self, handle: Handle, kind: LockKind, owner: u64, wait: bool) -> Result<()> {
        self.convert(&*self.file(handle)?, whole_file(kind, (owner, true)), wait.then(pending)).await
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
            self.convert(&file, whole_file(lock.kind, (lock.owner, is_identified)), interrupted).await?;
        } else {
            self.lock(&file, lock, interrupted).await?;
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
        change: LockChange,
        wait_until: Option<impl Future<Output = ()>>,
    ) -> Result<()> {
        let result = self.try_lock(file, change).await;
        let Some(interrupted) = wait_until.filter(|_| result == Err(Errno::EAGAIN)) else { return result };
        self.try_lock(file, whole_file(LockKind::Unlock, change.owner())).await?;
        self.await_lock(file, change, interrupted).await
    }

    async fn lock(&self, file: &OpenFile, lock: Lock, wait_until: Option<impl Future<Output = ()>>) -> Result<()> {
        let change = LockChange { lock, is_flock: false };
        let result = self.try_lock(file, change).await;
        let Some(interrupted) = wait_until.filter(|_| result == Err(Errno::EAGAIN)) else { return result };
        let _wait = file.volume.start_lock_wait(file.id.number(), lock)?;
        self.await_lock(file, change, interrupted).await
    }

    async fn await_lock(
        &self,
        file: &OpenFile,
        change: LockChange,
        interrupted: impl Future<Output = ()>,
    ) -> Result<()> {
        let (mut interrupted, mut backoff) = (pin!(interrupted), BACKOFF);
        loop {
            if timeout(backoff.next_pause(), &mut interrupted).await.is_ok() {
                return Err(Errno::EINTR);
            }
            match self.try_lock(file, change).await {
                Err(Errno::EAGAIN) => {}
                result => return result,
            }
        }
    }

    async fn try_lock(&self, file: &OpenFile, change: LockChange) -> Result<()> {
        // A file in a snapshot has no writer, so every lock on it succeeds.
        let Some(handle) = file.live() else { return Ok(()) };
        file.volume.set_lock(file.id.number(), handle, change).await
    }
}
