//! The durable log and vote.
//!
//! Keys: of entries the index as eight bytes, big endian; of the rest the names below. Values are versioned bytes of the
//! library's own types.
//!
//! Invariants
//! 1. Appended entries and votes are synced before anybody hears of them: every write that is promised is a synced one.
//! 2. Writes follow one another in the order in which the library asked; each is awaited.
//! 3. The log has no hole: what is truncated or purged goes in one batch.
//! 4. An entry is purged only when a snapshot that covers it is synced.
//! 5. A snapshot never replaces a newer one, and is read together with its own description.
//! 6. An append returns only after its sync. The library applies and replicates entries as soon as it returns, so the
//!    stored commit position never passes the end of the synced log.
//!
//! After a crash: what was synced is there, perhaps with more entries behind it; the library sorts out which count.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, ControlFlow, RangeBounds},
    path::Path,
    sync::Arc,
};

use bytes::Bytes;
use openraft::{
    LogIdOptionExt, LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    sync::{Mutex, watch},
    time::Instant,
};
use types::{Error, Result};

use super::{
    database::Database,
    encoding::{decode, encode},
    handover::SyncTimes,
    key_values::{Change, Durability, Family, KeyValues},
    raft::{LogEntry, LogId, Types, Vote},
    state_machine::Meta,
};

const VOTE: &[u8] = b"vote";
const COMMITTED: &[u8] = b"committed";
const PURGED: &[u8] = b"purged";
/// The newest snapshot's description and its bytes.
const SNAPSHOT_META: &[u8] = b"snapshot_meta";
const SNAPSHOT: &[u8] = b"snapshot";
/// Limits of one batch for a follower. The entry that crosses the byte limit is included; `mon-state` bounds it to 20 MiB,
/// so a call fits `CONTROL_MESSAGE_BYTES_MAX`. A failed call repeats the whole batch, so the limit is small.
const ENTRIES_READ_MAX: u64 = 32;
const ENTRIES_READ_BYTES: usize = 256 << 10;

/// Log, vote and snapshot in a key/value store.
#[derive(Debug, Clone)]
pub(crate) struct LogStore {
    disk: Arc<dyn KeyValues>,
    covered: Arc<watch::Sender<Covered>>,
    /// Held while the snapshot is written or read. The library builds a snapshot in a separate task, which can finish
    /// after a newer snapshot from the leader was installed.
    snapshot_lock: Arc<Mutex<()>>,
    sync_times: Arc<SyncTimes>,
}

/// The last index that a synced snapshot covers, or why there will be no more snapshots.
type Covered = Result<Option<u64>>;

fn put_meta(key: &'static [u8], value: impl Into<Bytes>) -> Change {
    Change::Put(Family::Meta, Bytes::from_static(key), value.into())
}

fn entry_key(index: u64) -> Bytes {
    Bytes::copy_from_slice(&index.to_be_bytes())
}

fn put_snapshot(meta: Vec<u8>, snapshot: Bytes) -> Vec<Change> {
    vec![put_meta(SNAPSHOT_META, meta), put_meta(SNAPSHOT, snapshot)]
}

/// Makes a store at this path that holds nothing but a snapshot.
pub(super) fn plant_snapshot(path: &Path, meta: Vec<u8>, snapshot: Bytes) -> Result<()> {
    Database::create(path)?.write_now(&put_snapshot(meta, snapshot), Durability::Synced)
}

/// Creates an empty store.
pub(crate) fn create_store(path: &Path) -> Result<()> {
    Database::create(path).map(drop)
}

impl LogStore {
    /// Opens an existing store. Fails with `Damaged` if it may have lost a vote or an entry.
    pub fn open(path: &Path) -> Result<Self> {
        Ok(Self::new(Arc::new(Database::open(path)?)))
    }

    /// A store on this disk.
    pub fn new(disk: Arc<dyn KeyValues>) -> Self {
        Self {
            disk,
            covered: Arc::new(watch::Sender::new(Ok(None))),
            snapshot_lock: Arc::default(),
            sync_times: Arc::default(),
        }
    }

    /// How long the last appends took.
    pub(super) fn sync_times(&self) -> Arc<SyncTimes> {
        Arc::clone(&self.sync_times)
    }

    /// Whether this monitor has never voted or received anything.
    pub fn is_empty(&self) -> Result<bool> {
        Ok(self.disk.last(Family::Meta)?.is_none() && self.disk.last(Family::Log)?.is_none())
    }

    /// Replaces the snapshot atomically, unless the stored one is newer.
    pub(super) async fn save_snapshot(&self, meta: &Meta, snapshot: Bytes) -> Result<()> {
        let _exclusive = self.snapshot_lock.lock().await;
        let stored: Option<Meta> = self.get_value(SNAPSHOT_META, "snapshot description")?;
        if stored.is_some_and(|stored| stored.last_log_id > meta.last_log_id) {
            return Ok(());
        }
        self.disk.write(put_snapshot(encode(meta)?, snapshot), Durability::Synced).await?;
        self.cover(Ok(meta.last_log_id.map(|id| id.index)));
        Ok(())
    }

    /// Tells up to where the synced snapshot reaches, or that nobody will make one any more.
    pub(crate) fn cover(&self, covered: Covered) {
        self.covered.send_modify(|known| {
            *known = match (&*known, covered) {
                (Ok(before), Ok(now)) => Ok(now.max(*before)),
                (_, next) => next,
            }
        });
    }

    /// The newest snapshot, while snapshots may be written concurrently.
    pub(super) async fn current_snapshot(&self) -> Result<Option<(Meta, Vec<u8>)>> {
        let _exclusive = self.snapshot_lock.lock().await;
        self.snapshot()
    }

    /// The newest snapshot. Only for use before the consensus starts.
    pub(super) fn snapshot(&self) -> Result<Option<(Meta, Vec<u8>)>> {
        let Some(meta) = self.get_value(SNAPSHOT_META, "snapshot description")? else { return Ok(None) };
        let bytes = self.disk.get(Family::Meta, SNAPSHOT)?;
        Ok(Some((meta, bytes.ok_or_else(|| Error::damaged("the store has snapshot metadata but no snapshot"))?)))
    }

    fn get_value<T: DeserializeOwned>(&self, key: &[u8], what: &str) -> Result<Option<T>> {
        self.disk.get(Family::Meta, key)?.map(|bytes| decode(&bytes, what)).transpose()
    }

    async fn set_value<T: Serialize>(&self, key: &'static [u8], value: &T, durability: Durability) -> Result<()> {
        self.disk.write(vec![put_meta(key, encode(value)?)], durability).await
    }

    /// Removes the entry at `index` and all later ones.
    pub(super) async fn truncate_from(&self, index: u64) -> Result<()> {
        let cut = Change::DeleteRange(Family::Log, entry_key(index), entry_key(u64::MAX));
        self.disk.write(vec![cut], Durability::Synced).await
    }

    /// Entries from `begin` up to before `end`; ends earlier when they have more than so many bytes.
    pub(super) fn entries(&self, begin: u64, end: Option<u64>, bytes_max: usize) -> Result<Vec<LogEntry>> {
        let mut bytes = 0;
        let mut entries = Vec::new();
        self.disk.scan(Family::Log, &begin.to_be_bytes(), &mut |key, value| {
            let key: [u8; 8] =
                key.try_into().map_err(|_| Error::damaged("invalid key in the Raft log: expected 8 bytes"))?;
            if end.is_some_and(|end| u64::from_be_bytes(key) >= end) {
                return Ok(ControlFlow::Break(()));
            }
            entries.push(decode(value, "log entry")?);
            bytes += value.len();
            Ok(if bytes >= bytes_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(entries)
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<LogEntry>> {
        let begin = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => Some(index + 1),
            Bound::Excluded(index) => Some(*index),
            Bound::Unbounded => None,
        };
        self.entries(begin, end, usize::MAX).map_err(io::Error::other)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.get_value(VOTE, "vote").map_err(io::Error::other)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<LogEntry>> {
        let end = end.min(start.saturating_add(ENTRIES_READ_MAX));
        self.entries(start, Some(end), ENTRIES_READ_BYTES).map_err(io::Error::other)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let read = || -> Result<LogState<Types>> {
            let purged: Option<LogId> = self.get_value(PURGED, "purged position")?;
            let last: Option<LogEntry> =
                self.disk.last(Family::Log)?.map(|bytes| decode(&bytes, "log entry")).transpose()?;
            let last = last.map(|entry| entry.log_id);
            Ok(LogState { last_purged_log_id: purged, last_log_id: last.or(purged) })
        };
        read().map_err(io::Error::other)
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.set_value(VOTE, vote, Durability::Synced).await.map_err(io::Error::other)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        // Not synced: an older position after a crash only means that fewer entries are applied at once on start.
        let written = self.set_value(COMMITTED, &committed, Durability::Buffered).await;
        written.map_err(io::Error::other)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let committed: Result<Option<Option<LogId>>> = self.get_value(COMMITTED, "committed position");
        committed.map(Option::flatten).map_err(io::Error::other)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut changes = Vec::new();
        for entry in entries {
            let bytes = encode(&entry).map_err(io::Error::other)?;
            changes.push(Change::Put(Family::Log, entry_key(entry.log_id.index), bytes.into()));
        }
        let began = Instant::now();
        let written = self.disk.write(changes, Durability::Synced).await;
        if written.is_ok() {
            self.sync_times.note(began.elapsed());
        }
        callback.io_completed(written.clone().map_err(io::Error::other));
        written.map_err(io::Error::other)
    }

    async fn truncate_after(&mut self, last_kept: Option<LogId>) -> io::Result<()> {
        self.truncate_from(last_kept.next_index()).await.map_err(io::Error::other)
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        // The snapshot from the leader that replaces the log may not be synced yet.
        let is_decided = |covered: &Covered| covered.as_ref().map_or(true, |through| *through >= Some(log_id.index));
        let covered = self.covered.subscribe().wait_for(is_decided).await.map(|covered| covered.clone());
        if let Ok(Err(error)) = covered {
            return Err(io::Error::other(error));
        }
        let purged = encode(&log_id).map_err(io::Error::other)?;
        let cut = Change::DeleteRange(Family::Log, entry_key(0), entry_key(log_id.index + 1));
        self.disk.write(vec![put_meta(PURGED, purged), cut], Durability::Synced).await.map_err(io::Error::other)
    }
}
