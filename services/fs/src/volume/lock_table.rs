//! The locks that this client holds on the files of one volume, and the owners that wait. It does no I/O.
//!
//! Invariants
//! 1. The MDS has exactly the locks of this table, except for a file that is delegated or has a change in flight.
//! 2. An owner is recorded before its first request leaves, so a close releases a lock whose caller has given up.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use mds_state::{Ino, Lock, LockKind};
use tokio::sync::Mutex;
use types::Time;

use crate::Handle;

/// How long after a refusal or a recall the delegation of a file's locks is not requested.
const CONTENDED_FOR: Duration = Duration::from_secs(10);
/// Locks of one kind on a delegated file. A recall costs one request for each.
const DELEGATED_RANGES_MAX: usize = 64;

/// The number of a lock owner, and whether its locks are `flock` locks.
pub(crate) type Owner = (u64, bool);

/// A lock or an unlock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LockChange {
    pub lock: Lock,
    pub is_flock: bool,
}

impl LockChange {
    pub fn owner(self) -> Owner {
        (self.lock.owner, self.is_flock)
    }
}

/// What a change needs before it can take effect.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Plan {
    /// Nothing: it has taken effect.
    Done,
    /// Another owner of this client has a conflicting lock.
    Conflict,
    RequestDelegation,
    ReturnDelegation,
    Send,
}

#[derive(Debug, Default)]
struct File {
    /// Orders the changes of the file's locks. The kernel reuses an owner's number as soon as it has queued a close.
    queue: Arc<Mutex<()>>,
    /// The owners that may hold locks, with the handle that each used last.
    owners: BTreeMap<Owner, Handle>,
    /// The `fcntl` locks and the `flock` locks.
    held: [Vec<Lock>; 2],
    is_delegated: bool,
    /// An owner has had a write lock under the delegation.
    was_write_locked: bool,
    contended_at: Option<Time>,
}

impl File {
    fn held(&self, is_flock: bool) -> &[Lock] {
        &self.held[usize::from(is_flock)]
    }

    fn conflicts(&self, LockChange { lock, is_flock }: LockChange) -> impl Iterator<Item = Lock> {
        self.held(is_flock).iter().copied().filter(move |held| held.owner != lock.owner && held.conflicts_with(&lock))
    }
}

#[derive(Debug, Default)]
pub(super) struct LockTable {
    files: BTreeMap<Ino, File>,
    /// The `fcntl` locks that owners wait for, by owner and a number of the wait.
    waits: BTreeMap<(u64, u64), (Ino, Lock)>,
    newest_wait: u64,
}

impl LockTable {
    pub fn files(&self) -> Vec<Ino> {
        self.files.keys().copied().collect()
    }

    pub fn contains(&self, ino: Ino) -> bool {
        self.files.contains_key(&ino)
    }

    pub fn queue(&mut self, ino: Ino) -> Arc<Mutex<()>> {
        Arc::clone(&self.files.entry(ino).or_default().queue)
    }

    /// Forgets a closed file, unless it has locks or a task uses its queue.
    pub fn remove_unused(&mut self, ino: Ino) {
        let is_unused =
            |file: &File| file.owners.is_empty() && !file.is_delegated && Arc::strong_count(&file.queue) == 1;
        if self.files.get(&ino).is_some_and(is_unused) {
            self.files.remove(&ino);
        }
    }

    pub fn add_owner(&mut self, ino: Ino, owner: Owner, handle: Handle) {
        self.files.entry(ino).or_default().owners.insert(owner, handle);
    }

    /// Forgets the owners that hold no lock. No change may be in flight.
    pub fn remove_idle_owners(&mut self, ino: Ino) {
        if let Some(File { owners, held, .. }) = self.files.get_mut(&ino) {
            owners.retain(|&(owner, is_flock), _| held[usize::from(is_flock)].iter().any(|lock| lock.owner == owner));
        }
    }

    /// The owners that may hold locks on the file, each with the handle that it used last.
    pub fn owners(&self, ino: Ino) -> impl Iterator<Item = (Owner, Handle)> {
        self.files.get(&ino).into_iter().flat_map(|file| &file.owners).map(|(&owner, &handle)| (owner, handle))
    }

    /// Applies a change if the MDS need not know of it, and otherwise says what it needs.
    pub fn plan(&mut self, ino: Ino, change: LockChange, may_delegate: bool, now: Time) -> Plan {
        let file = self.files.entry(ino).or_default();
        if file.conflicts(change).next().is_some() {
            return Plan::Conflict;
        }
        let changed = change.lock.applied_to(file.held(change.is_flock));
        let is_calm = file.contended_at.is_none_or(|at| now.since(at) >= CONTENDED_FOR);
        let is_first = change.lock.kind != LockKind::Unlock && file.held.iter().all(Vec::is_empty);
        // At the MDS, a lock of this owner would merge with the delegation.
        let is_delegable = changed.len() <= DELEGATED_RANGES_MAX && change.owner() != (Lock::DELEGATION.owner, false);
        if changed == file.held(change.is_flock) || (file.is_delegated && is_delegable) {
            file.held[usize::from(change.is_flock)] = changed;
            file.was_write_locked |= file.is_delegated && change.lock.kind == LockKind::Write;
            Plan::Done
        } else if file.is_delegated {
            Plan::ReturnDelegation
        } else if may_delegate && is_delegable && is_calm && is_first {
            Plan::RequestDelegation
        } else {
            Plan::Send
        }
    }

    /// Whether a change releases or downgrades a write lock.
    pub fn ends_write_lock(&self, ino: Ino, LockChange { lock, is_flock }: LockChange) -> bool {
        let held = self.files.get(&ino).map_or(&[][..], |file| file.held(is_flock));
        let changed = lock.applied_to(held);
        lock.kind != LockKind::Write && held.iter().any(|old| old.kind == LockKind::Write && !changed.contains(old))
    }

    /// Whether the file is delegated, and has had a write lock under this delegation.
    pub fn was_write_locked(&self, ino: Ino) -> bool {
        self.files.get(&ino).is_some_and(|file| file.is_delegated && file.was_write_locked)
    }

    /// Records a change that the MDS has applied.
    pub fn apply(&mut self, ino: Ino, LockChange { lock, is_flock }: LockChange) {
        let held = &mut self.files.entry(ino).or_default().held[usize::from(is_flock)];
        *held = lock.applied_to(held);
    }

    /// The `fcntl` lock that prevents `lock`, if this table has all locks of the file.
    pub fn test(&self, ino: Ino, lock: Lock) -> Option<Option<Lock>> {
        let file = self.files.get(&ino).filter(|file| file.is_delegated)?;
        Some(file.conflicts(LockChange { lock, is_flock: false }).next())
    }

    /// Records the reply to a request for the delegation.
    pub fn note_delegation(&mut self, ino: Ino, is_granted: bool, now: Time) {
        let file = self.files.entry(ino).or_default();
        file.is_delegated = is_granted;
        file.was_write_locked = false;
        file.contended_at = (!is_granted).then_some(now);
    }

    /// Ends the delegation, if there is one, and returns the locks that the MDS lacks.
    pub fn end_delegation(&mut self, ino: Ino, contended_at: Option<Time>) -> Option<Vec<LockChange>> {
        let file = self.files.get_mut(&ino).filter(|file| file.is_delegated)?;
        file.is_delegated = false;
        file.contended_at = contended_at;
        let file = &*file;
        let changes = |is_flock| file.held(is_flock).iter().map(move |&lock| LockChange { lock, is_flock });
        Some(changes(false).chain(changes(true)).collect())
    }

    /// Drops the locks of a lost session. Returns the files on which an owner may have relied on a lock.
    pub fn lose_session(&mut self) -> BTreeSet<Ino> {
        let locked = self.files.iter().filter(|(_, file)| !file.owners.is_empty()).map(|(&ino, _)| ino).collect();
        for file in self.files.values_mut() {
            *file = File { queue: Arc::clone(&file.queue), ..File::default() };
        }
        locked
    }

    /// Records that an owner waits for an `fcntl` lock, and returns the key of that wait. Returns `None` instead if
    /// the holders of the lock wait for this owner, directly or through other owners of this client.
    pub fn start_wait(&mut self, ino: Ino, lock: Lock) -> Option<(u64, u64)> {
        let mut wanted = vec![(ino, lock)];
        let mut visited = BTreeSet::new();
        while let Some((ino, next)) = wanted.pop() {
            let change = LockChange { lock: next, is_flock: false };
            for Lock { owner, .. } in self.files.get(&ino).into_iter().flat_map(|file| file.conflicts(change)) {
                if owner == lock.owner {
                    return None;
                }
                if visited.insert(owner) {
                    wanted.extend(self.waits.range((owner, 0)..=(owner, u64::MAX)).map(|(_, &wait)| wait));
                }
            }
        }
        self.newest_wait += 1;
        let key = (lock.owner, self.newest_wait);
        self.waits.insert(key, (ino, lock));
        Some(key)
    }

    pub fn end_wait(&mut self, key: (u64, u64)) {
        self.waits.remove(&key);
    }
}
