//! Changes of locks: their order on each file, the requests to the MDS, and the delegation (decision 0530).
//!
//! A mount that passes a write lock to another mount drops its cached pages of the volume's other `O_RDWR` files. While
//! only one mount locks a file, its locks cost no request and drop no pages. Locks cost requests again beyond 64 locked
//! ranges, after a reconnect, and after another mount's lock request. That lasts until the file has no lock.

use std::sync::Arc;

use futures::{FutureExt, TryStreamExt, stream};
use mds_state::{
    Credentials, Errno, Ino, Lock, LockKind,
    control::Control,
    protocol::{Operation, Outcome},
};
use tokio::sync::OwnedMutexGuard;

use super::{
    State, Volume,
    lock_table::{LockChange, Owner, Plan},
    mirror::Mirror,
};
use crate::{Handle, Result};

/// The end of a lock that reaches to the end of the file, as Linux reports it.
pub(crate) const END: u64 = i64::MAX.cast_unsigned();
/// The byte of a WAL index that SQLite locks for as long as it has the index mapped.
const WAL_INDEX_USE: u64 = 128;
/// The owner of the `flock` lock that keeps other mounts from a WAL index. No handle has its number, so the lock lasts
/// until the last close.
const WAL_INDEX_GUARD: (u64, Handle) = (u64::MAX - 1, Handle(0));
/// Requests that the return of one delegation has in flight.
const PARALLEL_LOCKS: usize = 8;
/// Closed files that keep their delegation, because its return would drop the pages of other files.
const CLOSED_DELEGATIONS_MAX: usize = 128;

pub(crate) fn whole_file(kind: LockKind, (owner, is_flock): Owner) -> LockChange {
    LockChange { lock: Lock { kind, start: 0, end: END, owner, pid: 0 }, is_flock }
}

/// The right to change the locks of a file.
pub(crate) struct LockTurn {
    _guard: OwnedMutexGuard<()>,
    ino: Ino,
}

/// Records a wait for a lock. Dropping it takes the volume's lock.
pub(crate) struct LockWait<'a>(&'a Volume, (u64, u64));

impl Drop for LockWait<'_> {
    fn drop(&mut self) {
        self.0.lock().locks.end_wait(self.1);
    }
}

impl Volume {
    /// Waits for the changes that were requested earlier.
    async fn await_lock_turn(&self, ino: Ino) -> LockTurn {
        let queue = self.lock().locks.queue(ino);
        LockTurn { _guard: queue.lock_owned().await, ino }
    }

    /// Takes or releases a lock without waiting for its holder. Dropping the future does not stop a change that has begun.
    pub async fn set_lock(self: &Arc<Self>, ino: Ino, handle: Handle, change: LockChange) -> Result<()> {
        let LockChange { lock, is_flock } = change;
        if lock.start > lock.end {
            return Err(Errno::EINVAL);
        }
        let turn = self.await_lock_turn(ino).await;
        let mut changes = vec![change];
        let begin = |state: &mut State| {
            state.open_node(ino, handle)?;
            state.locks.add_owner(ino, change.owner(), handle);
            let starts_use = !is_flock && lock.kind != LockKind::Unlock && [lock.start, lock.end] == [WAL_INDEX_USE; 2];
            if starts_use && state.session.is_identified() && state.kernel(ino, Mirror::is_wal_index) {
                let guard = whole_file(LockKind::Write, (WAL_INDEX_GUARD.0, true));
                state.locks.add_owner(ino, guard.owner(), WAL_INDEX_GUARD.1);
                changes.insert(0, guard);
            }
            Ok(state.session.generation())
        };
        let generation = self.when_valid(begin).await?;
        self.change_locks(turn, generation, changes).await
    }

    /// Returns an `fcntl` lock that prevents `lock`.
    pub async fn test_lock(&self, ino: Ino, lock: Lock) -> Result<Option<Lock>> {
        let turn = self.await_lock_turn(ino).await;
        if let Some(conflict) = self.when_valid(|state| Ok(state.locks.test(ino, lock))).await? {
            return Ok(conflict);
        }
        drop(turn);
        match self.ask(0, Operation::TestLock { ino, lock }).await?.outcome {
            Outcome::Lock(conflict) => Ok(conflict),
            _ => Err(Errno::EIO),
        }
    }

    /// Fails with `EDEADLK` if owners of this client would wait for each other.
    pub fn start_lock_wait(&self, ino: Ino, lock: Lock) -> Result<LockWait<'_>> {
        let key = self.lock().locks.start_wait(ino, lock).ok_or(Errno::EDEADLK)?;
        Ok(LockWait(self, key))
    }

    /// Runs `flush`, and then releases the locks of some owners. Requests that arrive meanwhile wait for that.
    pub async fn release_locks_after(
        self: &Arc<Self>,
        ino: Ino,
        flush: impl Future<Output = Result<()>>,
        is_released: impl Fn(Owner, Handle) -> bool,
    ) -> Result<()> {
        if !self.lock().locks.owners(ino).any(|(owner, handle)| is_released(owner, handle)) {
            return flush.await;
        }
        let turn = self.await_lock_turn(ino).await;
        let flushed = flush.await;
        let (generation, unlocks) = self.lock().unlocks(ino, is_released);
        flushed.and(self.change_locks(turn, generation, unlocks).await)
    }

    /// Releases what a closed handle has left, and after the last handle of the file also the delegation.
    pub(super) async fn release_closed(self: Arc<Self>, ino: Ino, closed: Handle) {
        let turn = self.await_lock_turn(ino).await;
        let is_last = self.lock().leases.get(ino).is_none_or(|node| node.opens.is_empty());
        let (generation, unlocks) = self.lock().unlocks(ino, |_, handle| is_last || handle == closed);
        let mut result = self.apply_lock_changes(&turn, generation, unlocks).await;
        if is_last && !self.keep_delegation(ino) {
            result = result.and(self.return_delegation(&turn, false).await);
        }
        if let Err(errno) = result {
            tracing::debug!(ino, %errno, "the locks of a closed file have ended with their session");
        }
        drop(turn);
        let mut state = self.lock();
        if state.leases.get(ino).is_none_or(|node| node.opens.is_empty()) {
            state.locks.remove_unused(ino);
        }
    }

    /// Whether a closed file keeps its delegation. At the limit, starts to return those of all closed files together.
    fn keep_delegation(self: &Arc<Self>, ino: Ino) -> bool {
        let state = self.lock();
        if !state.locks.was_write_locked(ino) || state.files_with_dirty_pages(|file| file != ino).next().is_none() {
            return false;
        }
        let mut closed = state.locks.files();
        closed.retain(|&file| state.leases.get(file).is_none_or(|node| node.opens.is_empty()));
        if closed.len() > CLOSED_DELEGATIONS_MAX {
            closed.into_iter().for_each(|file| self.recall_delegation(&state, file, false));
        }
        true
    }

    /// Starts to return the delegation of a file's locks, after a request for it that is in flight.
    pub(super) fn recall_delegation(self: &Arc<Self>, state: &State, ino: Ino, is_contended: bool) {
        if !state.locks.contains(ino) {
            return;
        }
        let volume = Arc::clone(self);
        self.runtime.spawn(async move {
            let turn = volume.await_lock_turn(ino).await;
            if let Err(errno) = volume.return_delegation(&turn, is_contended).await {
                tracing::debug!(ino, %errno, "the delegation of locks has ended with its session");
            }
            drop(turn);
            let mut state = volume.lock();
            if state.leases.get(ino).is_none_or(|node| node.opens.is_empty()) {
                state.locks.remove_unused(ino);
            }
        });
    }

    /// Changes that have to wait continue as a task, so that no later change overtakes them at the MDS.
    async fn change_locks(self: &Arc<Self>, turn: LockTurn, generation: u64, changes: Vec<LockChange>) -> Result<()> {
        let volume = Arc::clone(self);
        let mut work = Box::pin(async move { volume.apply_lock_changes(&turn, generation, changes).await });
        match (&mut work).now_or_never() {
            Some(result) => result,
            None => self.runtime.spawn(work).await.map_err(|_| Errno::EIO)?,
        }
    }

    async fn apply_lock_changes(
        self: &Arc<Self>,
        turn: &LockTurn,
        generation: u64,
        changes: Vec<LockChange>,
    ) -> Result<()> {
        let mut result = Ok(());
        for change in changes {
            if result.is_ok() {
                result = self.apply_lock_change(turn, generation, change).await;
            }
        }
        self.lock().locks.remove_idle_owners(turn.ino);
        result
    }

    async fn apply_lock_change(self: &Arc<Self>, turn: &LockTurn, generation: u64, change: LockChange) -> Result<()> {
        let ino = turn.ino;
        loop {
            let plan = |state: &mut State| {
                state.session.check_generation(generation)?;
                let may_delegate = self.front_end.identity.retention_ms == 0 && state.session.has_release_5();
                Ok(state.locks.plan(ino, change, may_delegate, self.backend.now()))
            };
            match self.when_valid(plan).await? {
                Plan::Done => return Ok(()),
                Plan::Conflict => return Err(Errno::EAGAIN),
                Plan::ReturnDelegation => self.return_delegation(turn, true).await?,
                Plan::RequestDelegation => {
                    let request = Operation::from(&Control::DelegateLocks(ino));
                    // An MDS of release 4 does not know the request, and refuses it too.
                    let is_granted = self.call_in(Some(generation), 0, &Credentials::root(), request).await.is_ok();
                    let mut state = self.lock();
                    state.session.check_generation(generation)?;
                    state.locks.note_delegation(ino, is_granted, self.backend.now());
                }
                Plan::Send => {
                    if self.lock().must_pass_on_stores(ino, change) {
                        self.pass_on_stores(ino).await;
                    }
                    self.send_lock(generation, ino, change).await?;
                    let mut state = self.lock();
                    state.session.check_generation(generation)?;
                    state.locks.apply(ino, change);
                    return Ok(());
                }
            }
        }
    }

    async fn send_lock(&self, generation: u64, ino: Ino, LockChange { lock, is_flock }: LockChange) -> Result<()> {
        let operation = Operation::SetLock { ino, lock, is_flock };
        self.call_in(Some(generation), 0, &Credentials::root(), operation).await.map(drop)
    }

    /// Sends the locks that were taken under the delegation, and then releases it.
    async fn return_delegation(self: &Arc<Self>, turn: &LockTurn, is_contended: bool) -> Result<()> {
        let ino = turn.ino;
        if self.lock().locks.was_write_locked(ino) {
            self.pass_on_stores(ino).await;
        }
        let (generation, held) = {
            let mut state = self.lock();
            (state.session.generation(), state.locks.end_delegation(ino, is_contended.then(|| self.backend.now())))
        };
        let Some(held) = held else { return Ok(()) };
        let send = |change| self.send_lock(generation, ino, change);
        let mut result = stream::iter(held.into_iter().map(Ok)).try_for_each_concurrent(PARALLEL_LOCKS, send).await;
        if result.is_ok() {
            let lock = Lock { kind: LockKind::Unlock, ..Lock::DELEGATION };
            result = self.send_lock(generation, ino, LockChange { lock, is_flock: false }).await;
        }
        let mut state = self.lock();
        if let Err(errno) = result
            && state.session.generation() == generation
        {
            tracing::error!(volume = self.id, ino, %errno, "the MDS has refused a delegated lock; starting a new session");
            self.lose_session(&mut state);
        }
        result.map_err(|_| Errno::EIO)
    }
}

impl State {
    /// Whether a change that goes to the MDS may let another client take over a write lock. No other client can use a
    /// guarded WAL index. Before release 5 there are no delegations, so a sole client would pay at each unlock.
    fn must_pass_on_stores(&self, ino: Ino, change: LockChange) -> bool {
        let is_guarded = self.locks.owners(ino).any(|(owner, _)| owner == (WAL_INDEX_GUARD.0, true));
        self.session.has_release_5() && !is_guarded && self.locks.ends_write_lock(ino, change)
    }

    /// The current generation, and the changes that release all locks of some owners.
    fn unlocks(&self, ino: Ino, is_released: impl Fn(Owner, Handle) -> bool) -> (u64, Vec<LockChange>) {
        let released = self.locks.owners(ino).filter(|&(owner, handle)| is_released(owner, handle));
        (self.session.generation(), released.map(|(owner, _)| whole_file(LockKind::Unlock, owner)).collect())
    }
}
