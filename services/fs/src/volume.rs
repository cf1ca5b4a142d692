//! The client of one volume: its shared state, and requests to the MDS.
//!
//! `session` keeps the connection, `cache` holds the leases, `io` and `writes` move file data, and `coherence`, `mirror`
//! and `sizes` follow the kernel's caches. The state's mutex is never held across an await, and no task holds a lease
//! while it waits for another client's, so a recall can always finish. `deferring` and `log` hold the changes that
//! the MDS does not have yet, and `room` limits deferred data to pools with space. `snapshots` and `preloaded` hold
//! the metadata of snapshots. `locking` changes the locks that `lock_table` records, and `write_errors` holds unreported
//! losses. `session_state`, `lease_table` and `write_back` own the parts of the shared state that they name.
//! `mapped` writes dirty mapped pages back, and `stores` holds them during a recall. `settling` waits for the
//! kernel's threads, and `kernel_sizes` records the sizes that they may apply. `recall` orders the steps of
//! returning a lease, `mirror_table` holds the mirrors, and `data_cache` keeps data that the kernel drops needlessly.
//! `unchanged` finds the changes of attributes that need no request.

mod cache;
mod coherence;
mod data_cache;
mod deferring;
mod io;
mod kernel_sizes;
mod lease_table;
mod lock_table;
mod locking;
mod log;
mod mapped;
mod mirror;
mod mirror_table;
mod preloaded;
mod recall;
mod room;
mod session;
mod session_state;
mod settling;
mod sizes;
mod snapshots;
mod stored;
mod stores;
mod unchanged;
mod write_back;
mod write_errors;
mod writes;

use std::{
    collections::BTreeSet,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mds_state::{
    Credentials, Errno, Ino, Inode,
    control::Control,
    format,
    protocol::{Name, Operation, Outcome, SLOTS, TRY_LATER},
};
use tokio::{
    runtime,
    sync::{Notify, Semaphore},
};
use types::{Backoff, Error};

pub use self::preloaded::PreloadedSnapshot;
pub(crate) use self::{
    cache::Lease,
    io::Source,
    lock_table::{LockChange, Owner},
    locking::{END, whole_file},
    mirror::VALIDITY,
    sizes::Resizing,
};
use self::{
    data_cache::DataCache, deferring::Deferring, lease_table::LeaseTable, lock_table::LockTable, log::Log,
    mirror_table::MirrorTable, session_state::Session, snapshots::Snapshots, write_back::WriteBack,
    write_errors::WriteErrors,
};
use crate::{
    InodeId, Result,
    backend::{Attachment, Backend},
    kernel::CacheUsage,
    mount::FrontEnd,
};

/// The first and the longest pause before a request is repeated for which the MDS had no slot.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(500));

pub(crate) struct Volume {
    id: u64,
    backend: Arc<dyn Backend>,
    /// The root directory as the front end names it.
    root: InodeId,
    front_end: Arc<FrontEnd>,
    state: Mutex<State>,
    /// Signals a change of the session or the end of a flush.
    changed: Notify,
    slots: Arc<Semaphore>,
    /// Held during a request for exclusive leases.
    delegating: tokio::sync::Mutex<()>,
    runtime: runtime::Handle,
    /// [`Backend::reverts`] at the start.
    reverts: u64,
}

#[derive(Default)]
struct State {
    session: Session,
    leases: LeaseTable,
    write_back: WriteBack,
    log: Log,
    deferring: Deferring,
    data: DataCache,
    mirrors: MirrorTable,
    /// The mirrors that hold something that times out.
    expiring: BTreeSet<Ino>,
    /// The files that are open for reading, and may be longer than the kernel knows.
    outdated_sizes: BTreeSet<Ino>,
    /// The files that are open for reading and writing, as a shared mapping with stores requires.
    mappable: BTreeSet<Ino>,
    /// Counts the kernel's requests on pages.
    page_requests: u64,
    snapshots: Snapshots,
    write_errors: WriteErrors,
    locks: LockTable,
}

/// A successful reply.
pub(crate) struct Response {
    pub outcome: Outcome,
    inodes: Vec<(Ino, Inode)>,
    /// The lease that `Acquire` or an opening `Create` was granted.
    pub lease: Option<Lease>,
}

impl Response {
    /// The inode or snapshot number of the outcome.
    pub fn number(&self) -> u64 {
        if let Outcome::Done(number) = self.outcome { number } else { 0 }
    }

    /// An inode as the reply reports it, with this client's own writes.
    pub fn take_inode(&mut self, ino: Ino) -> Option<Inode> {
        let at = self.inodes.iter().position(|(found, _)| *found == ino)?;
        Some(self.inodes.swap_remove(at).1)
    }
}

/// Whether repeating the operation in another session could apply it twice.
fn is_change(operation: &Operation) -> bool {
    !matches!(
        operation,
        Operation::Lookup(_)
            | Operation::GetAttr(_)
            | Operation::ReadDir { .. }
            | Operation::GetXattr { .. }
            | Operation::Acquire { .. }
            | Operation::WriteBack { .. }
            | Operation::AcquireRange { .. }
            | Operation::Peek(_)
            | Operation::Delegate { .. }
            | Operation::Sync { .. }
            | Operation::TestLock { .. }
            | Operation::ListSnapshots
            | Operation::Status
            | Operation::Check { repair: false }
    )
}

impl Volume {
    /// Starts the tasks that keep a session. They end with [`Self::close`] or [`Self::fail`].
    pub fn start(backend: Arc<dyn Backend>, id: u64, root: InodeId, front_end: Arc<FrontEnd>) -> Arc<Self> {
        let (changed, slots) = (Notify::new(), Arc::new(Semaphore::new(SLOTS.into())));
        let (state, delegating, runtime) = (Mutex::default(), Default::default(), runtime::Handle::current());
        let reverts = backend.reverts();
        let volume =
            Arc::new(Self { id, backend, reverts, root, front_end, state, changed, slots, delegating, runtime });
        tokio::spawn(Arc::clone(&volume).keep_session());
        tokio::spawn(Arc::clone(&volume).tick());
        tokio::spawn(Arc::clone(&volume).poll_sizes());
        volume
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if self.backend.checks_invariants()
            && let Some(violation) = state.find_violation(self.backend.now())
        {
            self.backend.report_violation(violation);
        }
        state
    }

    pub fn cache_usage(&self) -> CacheUsage {
        let state = self.lock();
        CacheUsage {
            inodes: state.leases.iter().count(),
            mirrors: state.mirrors.iter().count(),
            data_bytes: state.data.bytes(),
        }
    }

    /// Waits until `probe` returns a value.
    async fn until<T>(&self, mut probe: impl FnMut(&mut State) -> Option<T>) -> T {
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            let value = probe(&mut self.lock());
            match value {
                Some(value) => return value,
                None => changed.await,
            }
        }
    }

    /// Runs `action` on the state at a moment when the session's lease is valid.
    async fn when_valid<T>(&self, mut action: impl FnMut(&mut State) -> Result<T>) -> Result<T> {
        self.until(|state| match state.session.check_usable() {
            Err(errno) => Some(Err(errno)),
            Ok(()) => state.session.is_valid_at(self.backend.now()).then(|| action(state)),
        })
        .await
    }

    /// Waits for the session. Returns why the volume cannot be used, if that is so.
    pub async fn await_session(&self) -> types::Result<()> {
        self.when_valid(|_| Ok(())).await.map_err(|errno| self.failure().unwrap_or_else(|| errno.into()))
    }

    pub fn failure(&self) -> Option<Error> {
        self.lock().session.failure().cloned()
    }

    pub async fn check_writable(&self) -> Result<()> {
        if self.when_valid(|state| Ok(state.session.may_write())).await? {
            return Ok(());
        }
        // A mirror's secondary may have been promoted since the `Welcome`.
        match self.ask(0, (&Control::CheckWritable).into()).await {
            Err(Errno::ESTALE) => Err(Errno::EROFS),
            response => response.map(|_| self.lock().session.allow_writes()),
        }
    }

    pub async fn is_identified(&self) -> Result<bool> {
        self.when_valid(|state| Ok(state.session.is_identified())).await
    }

    pub async fn attachment(&self) -> Result<Arc<dyn Attachment>> {
        self.when_valid(|state| state.session.attachment().ok_or(Errno::EIO)).await
    }

    /// Sends a request and waits for its reply, across reconnects and failovers. A change whose session is lost
    /// meanwhile fails with `EIO`, and may have been applied. An extension that the MDS lacks fails with `EOPNOTSUPP`.
    pub async fn call(&self, snapshot: u64, caller: &Credentials, operation: Operation) -> Result<Response> {
        self.call_in(None, snapshot, caller, operation).await
    }

    /// With a generation, the request fails with `EIO` instead of leaving in a later session.
    async fn call_in(
        &self,
        generation: Option<u64>,
        snapshot: u64,
        caller: &Credentials,
        operation: Operation,
    ) -> Result<Response> {
        let (is_change, mut backoff) = (is_change(&operation), BACKOFF);
        let _changing = self.follow_log(&operation).await?;
        loop {
            let mut permit = Some(Arc::clone(&self.slots).acquire_owned().await.map_err(|_| Errno::ENOTCONN)?);
            let (generation, reply) = self
                .when_valid(|state| {
                    generation.map_or(Ok(()), |generation| state.session.check_generation(generation))?;
                    let permit = permit.take().ok_or(Errno::EIO)?;
                    let receiver = state.session.start_request(permit, snapshot, caller.clone(), operation.clone())?;
                    Ok((state.session.generation(), receiver))
                })
                .await?;
            match reply.await {
                Ok(Ok(response)) if is_change => return Ok(response),
                Ok(Err(TRY_LATER)) => {
                    platform::pause(backoff.next_pause()).await;
                    // The change may rely on a lock of the session.
                    if is_change && self.when_valid(|state| Ok(state.session.generation() != generation)).await? {
                        return Err(Errno::EIO);
                    }
                }
                // An MDS that has been replaced may reply from stale state. The session's lease rules that out.
                Ok(result) if self.when_valid(|state| Ok(state.session.generation() == generation)).await? => {
                    return result;
                }
                Err(_) if is_change => return Err(Errno::EIO),
                Ok(_) | Err(_) => {}
            }
        }
    }

    /// Sends a request that needs no permission.
    pub async fn ask(&self, snapshot: u64, operation: Operation) -> Result<Response> {
        self.call(snapshot, &Credentials::root(), operation).await
    }

    pub async fn inode(&self, snapshot: u64, ino: Ino) -> Result<Inode> {
        if snapshot != 0
            && let Some(inode) = self.preloaded(snapshot).and_then(|preloaded| preloaded.inode(ino))
        {
            return Ok(inode);
        }
        if snapshot != 0
            && let Some(inode) = self.lock().snapshots.inode(snapshot, ino, self.backend.now())
        {
            return Ok(inode);
        }
        loop {
            if snapshot == 0
                && let Some(inode) = self.when_valid(|state| Ok(state.cached(ino))).await?
            {
                return Ok(inode);
            }
            if let Some(inode) = self.ask(snapshot, Operation::GetAttr(ino)).await?.take_inode(ino) {
                return Ok(inode);
            }
        }
    }

    /// Returns a live inode without disturbing its writers. Its size, holes and times may be outdated.
    pub async fn peek(&self, ino: Ino) -> Result<Inode> {
        if let Some(inode) = self.when_valid(|state| Ok(state.cached(ino).or_else(|| state.range_view(ino)))).await? {
            return Ok(inode);
        }
        let found = match self.ask(0, Operation::Peek(ino)).await {
            Ok(Response { outcome: Outcome::Value(inode), .. }) => {
                Some(format::decode(&inode).map_err(|error| Errno::from(&error))?)
            }
            Err(Errno::EOPNOTSUPP) => None,
            response => response?.take_inode(ino),
        };
        match found {
            Some(inode) => Ok(inode),
            None => self.inode(0, ino).await,
        }
    }

    /// Returns `Outcome::Entries`.
    pub async fn list(&self, snapshot: u64, directory: Ino, position: u64) -> Result<Outcome> {
        let cached = |state: &mut State| Ok(state.listing(directory, position));
        if snapshot == 0
            && let Some(page) = self.when_valid(cached).await?
        {
            return Ok(page);
        }
        if let Some(page) = self.preloaded(snapshot).and_then(|preloaded| preloaded.listing(directory, position)) {
            return page;
        }
        Ok(self.ask(snapshot, Operation::ReadDir { directory, position }).await?.outcome)
    }

    pub async fn lookup(&self, snapshot: u64, directory: Ino, name: &[u8]) -> Result<(Ino, Inode)> {
        loop {
            let cached = |state: &mut State| match state.leases.get(directory).and_then(|node| node.entry(name)) {
                _ if snapshot != 0 => Ok(state.snapshots.lookup(snapshot, directory, name, self.backend.now())),
                Some(0) => Err(Errno::ENOENT),
                Some(ino) => Ok(state.cached(ino).map(|inode| (ino, inode))),
                None => Ok(None),
            };
            if let Some(found) = self.when_valid(cached).await? {
                return Ok(found);
            }
            let mut response = self.ask(snapshot, Operation::Lookup(Name { directory, name: name.to_vec() })).await?;
            let ino = response.number();
            if ino == 0 {
                return Err(Errno::ENOENT);
            }
            if let Some(inode) = response.take_inode(ino) {
                return Ok((ino, inode));
            }
        }
    }
}
