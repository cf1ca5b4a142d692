//! The replicated state as the consensus library drives it, and its snapshots.
//!
//! Owns: applying agreed entries in order, and the newest snapshot on disk. Does not know: who proposed an entry.
//!
//! Invariants
//! 1. The state is the snapshot's plus exactly the applied entries behind it.
//! 2. A snapshot is synced, with its description, in one batch.
//!
//! After a crash: the state is the snapshot's; the library applies the entries behind it again.

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    path::Path,
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use mon_state::{Outcome, State, decode_entry};
use openraft::{
    BasicNode, EntryPayload, Membership, OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
    vote::leader_id_adv::LeaderId,
};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use types::{Epoch, MonId, Result};

use super::{
    database::Database,
    encoding::encode,
    log_store::{LogStore, plant_snapshot},
    raft::{LogEntry, LogId, Response, Snapshot, SnapshotMeta, StoredMembership, Types},
};

/// A snapshot's description, as it is stored and sent.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Meta {
    pub last_log_id: Option<LogId>,
    pub last_membership: StoredMembership,
    /// Tells the chunks of different snapshots apart.
    pub snapshot_id: String,
}

impl Meta {
    pub fn new(meta: &SnapshotMeta, snapshot: &[u8]) -> Self {
        let position = meta.last_log_id.map_or_else(|| "none".to_owned(), |id| id.to_string());
        let snapshot_id = format!("{position}-{:08x}", snapshot.len());
        Self { last_log_id: meta.last_log_id, last_membership: meta.last_membership.clone(), snapshot_id }
    }
}

impl From<Meta> for SnapshotMeta {
    fn from(meta: Meta) -> Self {
        Self { last_log_id: meta.last_log_id, last_membership: meta.last_membership }
    }
}

/// Lets the simulation check the state after each change.
#[cfg(test)]
pub(crate) trait Observer: Send + Sync {
    fn applied(&self, at: LogId, membership: &StoredMembership);
    fn installed(&self, at: LogId);
}

/// The applied state, for everybody in this process to read.
#[derive(Debug)]
pub(crate) struct SharedState {
    state: RwLock<State>,
    epoch: watch::Sender<Epoch>,
    sequence: watch::Sender<u64>,
}

impl SharedState {
    pub(super) fn new(state: State) -> Self {
        let epoch = watch::Sender::new(state.epoch());
        let sequence = watch::Sender::new(state.sequence());
        Self { state: RwLock::new(state), epoch, sequence }
    }

    /// The state. Held for as short as possible: agreed entries wait for it.
    pub fn read(&self) -> RwLockReadGuard<'_, State> {
        // A reader cannot leave the state half changed, and a writer that panics stops the process's log task.
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// The epoch of the applied map, now and later.
    pub fn epoch(&self) -> watch::Receiver<Epoch> {
        self.epoch.subscribe()
    }

    /// The sequence number of the applied state, now and later.
    pub fn sequence(&self) -> watch::Receiver<u64> {
        self.sequence.subscribe()
    }

    /// The addresses of the monitors in the applied map.
    pub fn monitor_addresses(&self) -> BTreeMap<MonId, SocketAddr> {
        let state = self.read();
        state.map().iter().flat_map(|map| &map.monitors).map(|(id, monitor)| (*id, monitor.address)).collect()
    }

    /// Tells who follows the epoch. Called after entries were applied.
    pub(super) fn publish(&self) {
        let sequence = self.read().sequence();
        self.sequence.send_replace(sequence);
        let epoch = self.read().epoch();
        self.epoch.send_if_modified(|published| {
            let changed = *published != epoch;
            *published = epoch;
            changed
        });
    }
}

/// Makes a store as that of a monitor that agreed with itself alone and has just compacted its log.
pub(crate) fn plant(path: &Path, state: &State, id: MonId, address: SocketAddr) -> Result<()> {
    let begun = LogId::new(LeaderId { term: 0, node_id: id.0 }, 1);
    let nodes = BTreeMap::from([(id.0, BasicNode { addr: address.to_string() })]);
    let membership = Membership::from(nodes);
    let meta = Meta {
        last_log_id: Some(begun),
        last_membership: StoredMembership::new(Some(begun), membership),
        snapshot_id: "rebuilt".to_owned(),
    };
    plant_snapshot(path, encode(&meta)?, state.snapshot())
}

/// What the store of a stopped monitor holds.
pub(crate) struct Salvaged {
    /// The state after the last entry of the log.
    pub state: State,
    /// The position of that entry. Among monitors of one generation, the greatest has every entry that they committed.
    pub last: Option<LogId>,
    /// Whether the store is known to have lost synced writes.
    pub is_damaged: bool,
}

/// Reads a stopped monitor's store without changing it. Entries past the commit index are applied too: the leader may have
/// committed and acknowledged them without having told this monitor yet.
pub(crate) fn salvage(path: &Path) -> Result<Salvaged> {
    let (database, is_damaged) = Database::open_for_salvage(path)?;
    let store = LogStore::new(Arc::new(database));
    let mut machine = StateMachine::load(store.clone())?;
    for entry in store.entries(machine.last_applied.map_or(0, |id| id.index + 1), None, usize::MAX)? {
        machine.apply_entry(entry)?;
    }
    let state = machine.shared.read().clone();
    Ok(Salvaged { state, last: machine.last_applied, is_damaged })
}

/// The state machine.
#[derive(Clone)]
pub(crate) struct StateMachine {
    store: LogStore,
    shared: Arc<SharedState>,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    #[cfg(test)]
    pub observer: Option<Arc<dyn Observer>>,
}

impl StateMachine {
    /// The state of the newest snapshot in the store.
    pub fn load(store: LogStore) -> Result<Self> {
        let Some((meta, bytes)) = store.snapshot()? else {
            return Ok(Self {
                store,
                shared: Arc::new(SharedState::new(State::new())),
                last_applied: None,
                membership: StoredMembership::default(),
                #[cfg(test)]
                observer: None,
            });
        };
        store.cover(Ok(meta.last_log_id.map(|id| id.index)));
        Ok(Self {
            store,
            shared: Arc::new(SharedState::new(State::restore(&bytes)?)),
            last_applied: meta.last_log_id,
            membership: meta.last_membership,
            #[cfg(test)]
            observer: None,
        })
    }

    pub fn shared(&self) -> Arc<SharedState> {
        Arc::clone(&self.shared)
    }

    fn apply_entry(&mut self, entry: LogEntry) -> Result<Response> {
        self.last_applied = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => Ok(Response::default()),
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                Ok(Response::default())
            }
            EntryPayload::Normal(payload) => {
                let applied = self.shared.write().apply(&decode_entry(&payload.0)?)?;
                Ok(Response {
                    sequence: applied.sequence,
                    is_done: applied.outcome == Outcome::Done,
                    epoch: applied.epoch,
                })
            }
        }
    }

    async fn take_over(&mut self, meta: &SnapshotMeta, bytes: Bytes) -> Result<()> {
        let state = State::restore(&bytes)?;
        self.store.save_snapshot(&Meta::new(meta, &bytes), bytes.clone()).await?;
        *self.shared.write() = state;
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.shared.publish();
        tracing::info!(%meta, bytes = bytes.len(), "installed a snapshot from the leader");
        #[cfg(test)]
        if let (Some(observer), Some(at)) = (&self.observer, meta.last_log_id) {
            observer.installed(at);
        }
        Ok(())
    }
}

impl RaftSnapshotBuilder<Types> for StateMachine {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        // This is the frozen copy that `get_snapshot_builder` made: its state is that of its `last_applied`.
        let state = self.shared.read().clone();
        let bytes = tokio::task::spawn_blocking(move || state.snapshot()).await?;
        let meta = SnapshotMeta { last_log_id: self.last_applied, last_membership: self.membership.clone() };
        self.store.save_snapshot(&Meta::new(&meta, &bytes), bytes.clone()).await.map_err(io::Error::other)?;
        let position = self.last_applied.map(tracing::field::display);
        tracing::info!(position, bytes = bytes.len(), "saved a snapshot");
        Ok(Snapshot { meta, snapshot: bytes })
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotBuilder = Self;
    type SnapshotData = Bytes;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut responses = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            let log_id = entry.log_id;
            let response = self.apply_entry(entry).map_err(|error| {
                tracing::error!(%log_id, %error, "cannot apply a committed entry; the monitor is stopping");
                self.store.cover(Err(error.clone()));
                io::Error::other(error)
            })?;
            #[cfg(test)]
            if let Some(observer) = &self.observer {
                observer.applied(log_id, &self.membership);
            }
            responses.extend(responder.map(|responder| (responder, response)));
        }
        // A proposer that has its response must find the new epoch published.
        self.shared.publish();
        for (responder, response) in responses {
            responder.send(response);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        // A frozen copy: what is applied while the snapshot is built must not be in it.
        let frozen = SharedState::new(self.shared.read().clone());
        Self { shared: Arc::new(frozen), ..self.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Bytes) -> io::Result<()> {
        self.take_over(meta, snapshot).await.map_err(|error| {
            self.store.cover(Err(error.clone()));
            io::Error::other(error)
        })
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let found = self.store.current_snapshot().await.map_err(io::Error::other)?;
        Ok(found.map(|(meta, bytes)| Snapshot { meta: meta.into(), snapshot: bytes.into() }))
    }
}
