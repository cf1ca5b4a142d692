//! The client of one volume: its shared state, and requests to the MDS.
//!
//! `session` keeps the connection, `cache` holds the leases, and `io` reads and writes file data. The state's mutex is
//! never held across an await, and no task holds a lease while it waits for the MDS, so a recall can always finish.

mod cache;
mod io;
mod session;

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mds_state::{
    Credentials, Errno, Ino, Inode,
    protocol::{ClientMessage, Name, Operation, Outcome, Request, SLOTS},
};
use tokio::{
    runtime,
    sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot},
};
use types::{Error, Time};

use self::cache::Node;
pub(crate) use self::{cache::Lease, io::Source};
use crate::{
    Result,
    backend::{Attachment, Backend, Sender},
};

/// Files whose write error is kept for a sync without a handle. The errors of the oldest inodes are dropped first.
const WRITE_ERRORS_MAX: usize = 65_536;

pub(crate) struct Volume {
    id: u64,
    backend: Arc<dyn Backend>,
    /// Receives the regular files whose data the kernel must no longer cache. It must not block.
    invalidate: Box<dyn Fn(Ino) + Send + Sync>,
    state: Mutex<State>,
    /// Signals a change of the session or the end of a flush.
    changed: Notify,
    slots: Arc<Semaphore>,
    runtime: runtime::Handle,
}

#[derive(Default)]
struct State {
    /// Counts the sessions that were lost. Leases of an earlier generation are void.
    generation: u64,
    attachment: Option<Arc<dyn Attachment>>,
    /// The connection, from its `Hello` on.
    sender: Option<Sender>,
    is_welcomed: bool,
    session: Option<u64>,
    timeout: Duration,
    may_write: bool,
    valid_until: Option<Time>,
    /// Why the volume can no longer be used.
    failure: Option<(Errno, Error)>,
    barrier: u32,
    sequence: u64,
    pending: BTreeMap<u8, Pending>,
    nodes: BTreeMap<Ino, Node>,
    /// The files for which a task is requesting a write grant.
    acquiring: BTreeSet<Ino>,
    /// The number of nodes at which the cache is trimmed next.
    trim_at: usize,
    entries_added: usize,
    uses: u64,
    buffered_bytes: usize,
    failed_flushes: u64,
    /// The files that have lost written data since they were last synced without a handle. An NFS server commits that
    /// way, possibly after it has closed the handle that wrote.
    write_errors: BTreeMap<Ino, Errno>,
}

struct Pending {
    request: Box<Request>,
    reply: oneshot::Sender<Result<Response>>,
    _slot: OwnedSemaphorePermit,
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

impl State {
    fn send(&self, message: &ClientMessage) {
        if let Some(sender) = &self.sender {
            sender(message);
        }
    }

    /// Records that written data of a file is lost, for each of its handles and for the next sync without a handle.
    fn fail_writes(&mut self, ino: Ino, errno: Errno) {
        self.failed_flushes += 1;
        let opens = self.nodes.get_mut(&ino).into_iter().flat_map(|node| node.opens.values_mut());
        opens.for_each(|open| open.error = Some(errno));
        if self.write_errors.len() >= WRITE_ERRORS_MAX {
            self.write_errors.pop_first();
        }
        self.write_errors.insert(ino, errno);
    }

    fn check_usable(&self) -> Result<()> {
        self.failure.as_ref().map_or(Ok(()), |(errno, _)| Err(*errno))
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
            | Operation::TestLock { .. }
            | Operation::ListSnapshots
            | Operation::Status
    )
}

impl Volume {
    /// Starts the tasks that keep a session. They end with [`Self::close`] or [`Self::fail`].
    pub fn start(backend: Arc<dyn Backend>, id: u64, invalidate: Box<dyn Fn(Ino) + Send + Sync>) -> Arc<Self> {
        let (changed, slots) = (Notify::new(), Arc::new(Semaphore::new(SLOTS.into())));
        let (state, runtime) = (Mutex::default(), runtime::Handle::current());
        let volume = Arc::new(Self { id, backend, invalidate, state, changed, slots, runtime });
        tokio::spawn(Arc::clone(&volume).keep_session());
        tokio::spawn(Arc::clone(&volume).tick());
        volume
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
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
        self.until(|state| match state.check_usable() {
            Err(errno) => Some(Err(errno)),
            Ok(()) => state.valid_until.is_some_and(|until| self.backend.now() < until).then(|| action(state)),
        })
        .await
    }

    /// Waits for the session. Returns why the volume cannot be used, if that is so.
    pub async fn await_session(&self) -> types::Result<()> {
        self.when_valid(|_| Ok(())).await.map_err(|errno| self.failure().unwrap_or_else(|| errno.into()))
    }

    pub fn failure(&self) -> Option<Error> {
        self.lock().failure.as_ref().map(|(_, error)| error.clone())
    }

    pub async fn check_writable(&self) -> Result<()> {
        self.when_valid(|state| if state.may_write { Ok(()) } else { Err(Errno::EROFS) }).await
    }

    pub async fn attachment(&self) -> Result<Arc<dyn Attachment>> {
        self.when_valid(|state| state.attachment.clone().ok_or(Errno::EIO)).await
    }

    /// Sends a request and waits for its reply, across reconnects and failovers. A change whose session is lost
    /// meanwhile fails with `EIO`, and may have been applied.
    pub async fn call(&self, snapshot: u64, caller: &Credentials, operation: Operation) -> Result<Response> {
        let is_change = is_change(&operation);
        loop {
            let mut permit = Some(Arc::clone(&self.slots).acquire_owned().await.map_err(|_| Errno::ENOTCONN)?);
            let (generation, reply) = self
                .when_valid(|state| {
                    let slot = (0..SLOTS).find(|slot| !state.pending.contains_key(slot)).ok_or(Errno::EIO)?;
                    state.sequence += 1;
                    let (caller, operation) = (caller.clone(), operation.clone());
                    let request = Box::new(Request { slot, sequence: state.sequence, snapshot, caller, operation });
                    if state.is_welcomed {
                        state.send(&ClientMessage::Request(request.clone()));
                    }
                    let (reply, receiver) = oneshot::channel();
                    state.pending.insert(slot, Pending { request, reply, _slot: permit.take().ok_or(Errno::EIO)? });
                    Ok((state.generation, receiver))
                })
                .await?;
            match reply.await {
                Ok(Ok(response)) if is_change => return Ok(response),
                // An MDS that has been replaced may reply from stale state. The session's lease rules that out.
                Ok(result) if self.when_valid(|state| Ok(state.generation == generation)).await? => return result,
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

    pub async fn lookup(&self, snapshot: u64, directory: Ino, name: &[u8]) -> Result<(Ino, Inode)> {
        loop {
            let cached = |state: &mut State| match state.nodes.get(&directory).and_then(|node| node.entry(name)) {
                _ if snapshot != 0 => Ok(None),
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
