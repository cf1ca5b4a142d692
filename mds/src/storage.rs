//! A volume's objects in the cluster: the journal, the ordered index, and the file data that the MDS removes.
//!
//! Every operation here is idempotent, and is repeated until it succeeds or the daemon drops the volume.

use std::{
    ops::Range,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use client::{Cluster, OpBuilder, Pool, SnapshotContext, SnapshotId, mds::Volume};
use futures::{StreamExt, TryStreamExt, stream};
use index::{BATCH_BYTES_MAX, BATCH_ITEMS_MAX, Batch, Index, Outcome, Request, Settings, Transport};
use mds_state::{
    Config, Errno, FILE_BYTES_MAX, Ino, Io, IoResult, OBJECT_BYTES, Stored, change_log,
    format::{
        self, Change, INDEX_NAME, JOURNAL_NAME, Key, RESIDENT_PREFIX, SALVAGE_NAME, Snapshot, SnapshotIds,
        object_extents, object_name,
    },
    protocol::Context,
    startup::Found,
};
use platform::random_number;
use tokio::{sync::OnceCell, time::Instant};
use types::{ClientId, Error, ErrorCode, ErrorKind, Result};

use crate::{
    daemon::is_fenced,
    journal::Journal,
    logged_index::LoggedIndex,
    salvage::{Files, list_files},
    snapshot_indexes::SnapshotIndexes,
    snapshot_records::{self, SnapshotRecords},
};

/// Operations that one write-back, probe or trim has in flight.
pub(crate) const PARALLEL: usize = 8;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long after a write was refused for lack of space the pool counts as full.
const FULL_FOR: Duration = Duration::from_secs(2);
/// How long an error is shown as the cause of a delay.
const REFUSAL_FOR: Duration = Duration::from_secs(30);
pub(crate) const PAGE_KEYS: u32 = 1000;

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn unless_missing<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind == ErrorKind::NotFound && error.code().is_none() => Ok(None),
        result => result.map(Some),
    }
}

pub(crate) fn preserving(pool: &Pool, context: &Context) -> Result<Pool> {
    let snapshots = context.snapshots.iter().map(|&id| SnapshotId(id));
    Ok(pool.with_snapshot_context(&SnapshotContext::new(SnapshotId(context.newest), snapshots)?))
}

async fn pause_after(what: &str, error: &Error) {
    // A fenced daemon is about to drop the volume.
    if !is_fenced(error) {
        tracing::warn!(%error, "cannot {what}; trying again");
    }
    platform::pause(RETRY_PAUSE).await;
}

/// A volume's namespace in both of its pools.
#[derive(Debug, Clone)]
pub(crate) struct Pools {
    pub metadata: Pool,
    pub data: Pool,
}

impl Pools {
    /// Sets the epoch barrier, so that the previous owner cannot change an object after this daemon has accessed it.
    pub async fn open(cluster: &Cluster, volume: &Volume) -> Result<Self> {
        cluster.set_epoch_barrier(volume.barrier).await?;
        let map = cluster.map();
        let name = |id| {
            let pool = map.map().pools.get(&id).map(|pool| pool.name.clone());
            pool.ok_or_else(|| Error::coded(ErrorCode::NoPool, format!("pool {id} does not exist")))
        };
        let (metadata, data) = (name(volume.metadata_pool)?, name(volume.data_pool)?);
        Ok(Self {
            metadata: cluster.pool(&metadata).await?.namespace(volume.namespace()),
            data: cluster.pool(&data).await?.namespace(volume.namespace()),
        })
    }

    /// For a sequence of idempotent writes that cannot start over.
    pub fn repeating_forgotten_writes(&self) -> Self {
        Self { metadata: self.metadata.repeating_forgotten_writes(), data: self.data.repeating_forgotten_writes() }
    }

    /// Whether a volume without a journal has been served before.
    async fn was_formatted(&self, volume: &Volume, has_index: bool) -> Result<bool> {
        let map = self.metadata.cluster().refresh_map().await?;
        if volume.is_formatted(&map)? {
            return Ok(true);
        }
        // The monitors' record lags, and needs release 6. Listings are slow, so only a recreated PG is a reason for them.
        // An index needs no listing: it has a volume record unless the formatting was interrupted.
        let (pg, _) = map.object_pg(volume.metadata_pool, self.metadata.object(JOURNAL_NAME).name())?;
        let is_after_loss = !has_index && map.renewed_pgs.contains_key(&pg);
        Ok(is_after_loss
            && (self.metadata.objects().try_next().await?.is_some() || self.data.objects().try_next().await?.is_some()))
    }

    async fn remove_snapshot(&self, ids: SnapshotIds) -> Result<()> {
        self.data.self_managed_snapshots().remove(SnapshotId(ids.data)).await?;
        self.metadata.self_managed_snapshots().remove(SnapshotId(ids.metadata)).await
    }

    /// Removes the snapshots that a damaged volume has left. Their clones would keep their space for ever.
    async fn remove_remaining_snapshots(&self) -> Result<()> {
        for (key, value) in snapshot_records::read(&self.metadata).await? {
            if let Some(Key::Snapshot(_)) = Key::decode(&key) {
                self.remove_snapshot(format::decode::<Snapshot>(&value)?.ids).await?;
            }
        }
        Ok(())
    }

    /// Removes every snapshot and object of the volume.
    pub async fn purge(&self) {
        while let Err(error) = self.remove_remaining_snapshots().await {
            if error.kind != ErrorKind::Retry && !is_fenced(&error) {
                tracing::error!(%error, "cannot remove the snapshots of a removed volume; they keep their space");
                break;
            }
            pause_after("remove the snapshots of a removed volume", &error).await;
        }
        for pool in [&self.data, &self.metadata] {
            let remove =
                |name| async move { unless_missing(pool.using_reserve().object_named(name).remove().await).map(drop) };
            while let Err(error) = pool.objects().try_for_each_concurrent(PARALLEL, remove).await {
                pause_after("purge a removed volume", &error).await;
            }
        }
    }
}

/// The index's transport: a pool handle whose snapshot context can be replaced.
#[derive(Debug, Clone)]
pub(crate) struct Leaves(Arc<Mutex<Pool>>);

impl Leaves {
    pub fn new(pool: Pool) -> Self {
        Self(Arc::new(Mutex::new(pool)))
    }

    pub fn replace(&self, pool: Pool) {
        *lock(&self.0) = pool;
    }
}

impl Transport for Leaves {
    async fn call(&self, request: Request) -> Result<Bytes> {
        let pool = lock(&self.0).clone();
        // The journal already holds these changes, and only their write-back makes room in it.
        pool.call(Request { use_reserve: true, ..request }).await
    }
}

#[derive(Debug)]
pub(crate) struct Storage {
    pools: Pools,
    journal: Journal,
    snapshot_records: SnapshotRecords,
    index: Arc<LoggedIndex>,
    log_bytes_max: AtomicU64,
    snapshot_indexes: SnapshotIndexes,
    full_until: Mutex<Option<Instant>>,
    /// The last error that showed a lost object of the live index.
    damage: Mutex<Option<String>>,
    /// The last error after which an operation was repeated, and its time.
    refusal: Mutex<Option<(String, Instant)>>,
    /// The listing of the data pool that the running searches share. No client can write a file that is searched.
    listing: Mutex<Weak<OnceCell<Files>>>,
}

impl Storage {
    /// Reads the journal and the resident keys. Creates the objects of a new volume.
    pub async fn open(pools: Pools, volume: &Volume, config: &Config) -> Result<(Self, Stored)> {
        loop {
            match Self::try_open(pools.clone(), volume, config).await {
                // The creation of an object conflicts with its own first attempt if a PG runs it again.
                Err(error)
                    if matches!(error.kind, ErrorKind::Retry | ErrorKind::Full | ErrorKind::Exists)
                        || is_fenced(&error) =>
                {
                    pause_after("open a volume", &error).await;
                }
                result => return result,
            }
        }
    }

    async fn try_open(pools: Pools, volume: &Volume, config: &Config) -> Result<(Self, Stored)> {
        let (journal, leaves) = (Journal::read(&pools.metadata).await?, Leaves::new(pools.metadata.clone()));
        if unless_missing(pools.metadata.object(SALVAGE_NAME).stat().await)?.is_some() {
            return Err(Error::damaged("a repair of the volume was interrupted"));
        }
        let checkpoint = journal.checkpoint()?;
        let index = unless_missing(Index::open(leaves.clone(), INDEX_NAME).await)?;
        let was_formatted = checkpoint.is_some() || pools.was_formatted(volume, index.is_some()).await?;
        Found { has_journal: checkpoint.is_some(), has_index: index.is_some(), was_formatted }.check(config)?;
        let index = match index {
            Some(index) => index,
            None => create_index(leaves.clone()).await?,
        };
        let index = LoggedIndex::new(&pools.metadata, index, leaves).await?;
        let mut stored =
            Stored { checkpoint: checkpoint.unwrap_or(0), batches: journal.batches(), resident: Vec::new() };
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            let (entries, after) = index.scan(RESIDENT_PREFIX, &from, PAGE_KEYS).await?;
            stored.resident.extend(entries);
            next = after;
        }
        if checkpoint.is_none() && stored.resident.is_empty() {
            journal.reset(0).await?;
        }
        let snapshot_records = SnapshotRecords::open(&pools.metadata, &stored.resident).await?;
        let (snapshot_indexes, full_until, damage, refusal, listing) = Default::default();
        Ok((
            Self {
                pools,
                journal,
                snapshot_records,
                index: Arc::new(index),
                log_bytes_max: AtomicU64::new(change_log::BYTES_MAX),
                snapshot_indexes,
                full_until,
                damage,
                refusal,
                listing,
            },
            stored,
        ))
    }

    /// Sets the snapshot context of the metadata pool, until a checkpoint brings a newer one.
    pub async fn set_context(&self, context: &Context) -> Result<()> {
        self.index.set_context(context).await
    }

    /// Closes unused snapshots, and limits the change log to half of the journal.
    pub fn tick(&self, config: &Config) {
        self.snapshot_indexes.trim();
        self.log_bytes_max.store(config.journal_bytes_max / 2, Ordering::Relaxed);
    }

    /// The memory of the change log.
    pub fn memory_bytes(&self) -> u64 {
        self.index.memory_bytes()
    }

    pub fn damage(&self) -> Option<String> {
        lock(&self.damage).clone()
    }

    /// The error of an operation that keeps failing.
    pub fn refusal(&self) -> Option<String> {
        lock(&self.refusal).as_ref().filter(|(_, at)| at.elapsed() < REFUSAL_FOR).map(|(error, _)| error.clone())
    }

    /// Reads the whole index, and returns the error that shows a lost object.
    pub async fn inspect(&self) -> Result<Option<String>> {
        loop {
            match self.try_inspect().await {
                Err(error) if client::is_outcome_unknown(&error) => {}
                outcome => return outcome,
            }
        }
    }

    async fn try_inspect(&self) -> Result<Option<String>> {
        // An open index would hide the loss of its root from the check of the snapshots.
        self.snapshot_indexes.clear();
        self.journal.confirm().await?;
        // The scan finds the lost object that has stopped this.
        self.index.restore_copies().await.or_else(|error| if is_loss(&error) { Ok(()) } else { Err(error) })?;
        let damage = find_damage(self.pools.metadata.clone()).await?;
        lock(&self.damage).clone_from(&damage);
        Ok(damage)
    }

    pub fn is_full(&self) -> bool {
        lock(&self.full_until).is_some_and(|until| Instant::now() < until)
    }

    pub async fn perform(&self, io: &Io) -> IoResult {
        loop {
            let error = match self.attempt(io).await {
                Ok(result) => return result,
                Err(error) => error,
            };
            if is_loss(&error)
                && matches!(io, Io::Get { snapshot: 0, .. } | Io::Scan { snapshot: 0, .. } | Io::Checkpoint { .. })
            {
                *lock(&self.damage) = Some(error.message.clone());
            }
            let is_read = matches!(io, Io::Get { .. } | Io::Scan { .. });
            if (is_read || matches!(io, Io::AllocateSnapshot)) && error.kind != ErrorKind::Retry && !is_fenced(&error) {
                tracing::error!(%error, ?io, "an operation on the volume's metadata has failed");
                return IoResult::Failed(Errno::from(&error));
            }
            *lock(&self.refusal) = Some((error.message.clone(), Instant::now()));
            pause_after("access the objects of a volume", &error).await;
        }
    }

    async fn attempt(&self, io: &Io) -> Result<IoResult> {
        let Pools { metadata, data } = &self.pools;
        match io {
            Io::Get { snapshot, key } => return Ok(IoResult::Value(self.index_at(*snapshot).await?.get(key).await?)),
            Io::Scan { snapshot, prefix, from, limit } => {
                let (entries, next) = self.index_at(*snapshot).await?.scan(prefix, from, *limit).await?;
                return Ok(IoResult::Page { entries, next });
            }
            Io::Append { sequence, batch } => self.append(*sequence, batch).await?,
            Io::Checkpoint { through, changes, context } => {
                self.snapshot_records.update(metadata, changes, context).await?;
                self.checkpoint(*through, changes, context).await?;
            }
            Io::Confirm => self.journal.confirm().await?,
            &Io::Blocklist(client) => {
                return Ok(IoResult::Barrier(metadata.cluster().blocklist(ClientId(client)).await?.0));
            }
            Io::Probe { ino, range } if *range == (0..FILE_BYTES_MAX) => {
                return self.search(*ino).await.map(IoResult::DataEnd);
            }
            Io::Probe { ino, range } => return self.probe(*ino, range.clone()).await.map(IoResult::DataEnd),
            Io::Trim { ino, ranges, context } => {
                trim(&preserving(data, context)?.using_reserve(), *ino, ranges.clone()).await?;
            }
            Io::AllocateSnapshot => {
                self.index.prepare_snapshot().await?;
                let data = data.self_managed_snapshots().create().await?.0;
                return Ok(IoResult::Snapshot(SnapshotIds {
                    metadata: metadata.self_managed_snapshots().create().await?.0,
                    data,
                }));
            }
            &Io::RemoveSnapshot(ids) => self.pools.remove_snapshot(ids).await?,
        }
        Ok(IoResult::Done)
    }

    async fn index_at(&self, snapshot: u64) -> Result<Arc<LoggedIndex>> {
        if snapshot == 0 {
            return Ok(Arc::clone(&self.index));
        }
        self.snapshot_indexes.open(&self.pools.metadata, snapshot).await
    }

    /// On a full pool the batch uses the deletion reserve, and the state machine refuses requests that need space.
    async fn append(&self, sequence: u64, batch: &[u8]) -> Result<()> {
        match self.journal.append(OpBuilder::new().full_try(), sequence, batch).await {
            Err(error) if error.kind == ErrorKind::Full => {
                *lock(&self.full_until) = Some(Instant::now() + FULL_FOR);
                self.journal.append(OpBuilder::new().use_reserve(), sequence, batch).await
            }
            result => result,
        }
    }

    async fn checkpoint(&self, through: u64, changes: &[Change], context: &Context) -> Result<()> {
        self.index.store(changes, context, self.log_bytes_max.load(Ordering::Relaxed)).await?;
        self.journal.trim(through).await
    }

    /// Finds the end of a file's data, however large its holes are.
    async fn search(&self, ino: Ino) -> Result<u64> {
        let listing = {
            let mut shared = lock(&self.listing);
            let listing = shared.upgrade().unwrap_or_default();
            *shared = Arc::downgrade(&listing);
            listing
        };
        let files = listing.get_or_try_init(|| list_files(&self.pools.data)).await?;
        let mut indexes = files.get(&ino).cloned().unwrap_or_default();
        indexes.sort_unstable();
        while let Some(index) = indexes.pop() {
            let end = self.probe(ino, index * OBJECT_BYTES..(index + 1) * OBJECT_BYTES).await?;
            if end > 0 {
                return Ok(end);
            }
        }
        Ok(0)
    }

    /// Reads every object of the range, which also fences the lost writer there.
    async fn probe(&self, ino: Ino, range: Range<u64>) -> Result<u64> {
        let end_of = |(index, _)| async move {
            let stat = unless_missing(self.pools.data.object(object_name(ino, index)).stat().await)?;
            Ok(stat.filter(|stat| stat.size > 0).map_or(0, |stat| index * OBJECT_BYTES + stat.size))
        };
        let ends = stream::iter(object_extents(range)).map(end_of).buffer_unordered(PARALLEL);
        ends.try_fold(0, |highest, end| async move { Ok(end.max(highest)) }).await
    }
}

pub(crate) async fn create_index(leaves: Leaves) -> Result<Index<Leaves>> {
    // A snapshot clones a whole leaf on its next change, so the leaves are small.
    let settings = Settings { leaf_keys: 8000, leaf_bytes: 1 << 20, ..Settings::default() };
    Index::create_instance(leaves, INDEX_NAME, settings, random_number()?).await
}

/// Whether an error of the index means that one of its objects is lost.
pub(crate) fn is_loss(error: &Error) -> bool {
    error.kind == ErrorKind::Damaged || (error.kind == ErrorKind::NotFound && error.code().is_none())
}

/// Reads the whole index in a pool or a snapshot, and returns the error that shows a lost object.
pub(crate) async fn find_damage(pool: Pool) -> Result<Option<String>> {
    let scan = async {
        let (index, mut next) = (LoggedIndex::open(pool).await?, Some(Vec::new()));
        while let Some(from) = next {
            next = index.scan(&[], &from, PAGE_KEYS).await?.1;
        }
        Ok(None)
    };
    scan.await.or_else(|error: Error| if is_loss(&error) { Ok(Some(error.message)) } else { Err(error) })
}

/// Applies changes that are sorted by key.
pub(crate) async fn write_back(index: &Index<Leaves>, changes: &[Change]) -> Result<()> {
    if changes.is_empty() {
        return Ok(());
    }
    let (mut batches, mut bytes) = (vec![Vec::new()], 0);
    for change in changes {
        let size = change.0.len() + change.1.as_ref().map_or(0, Vec::len);
        bytes += size;
        if bytes > BATCH_BYTES_MAX || batches.last().is_some_and(|batch| batch.len() == BATCH_ITEMS_MAX) {
            batches.push(Vec::new());
            bytes = size;
        }
        batches.last_mut().into_iter().for_each(|batch| batch.push(change.clone()));
    }
    // Neighbouring batches go to the same leaf. In order, they split it once instead of contending for it.
    let mut lanes = Vec::new();
    let lane_length = batches.len().div_ceil(PARALLEL).max(4);
    while !batches.is_empty() {
        let lane = batches.split_off(batches.len().saturating_sub(lane_length));
        lanes.push(apply_in_order(index, lane));
    }
    // Every write must have finished before a retry or the next checkpoint starts.
    futures::future::join_all(lanes).await.into_iter().collect()
}

/// Applies the batches in order. A batch whose keys are in several leaves is halved.
async fn apply_in_order(index: &Index<Leaves>, mut batches: Vec<Vec<Change>>) -> Result<()> {
    batches.reverse();
    while let Some(changes) = batches.pop() {
        let mut batch = Batch { changes, use_reserve: true, ..Batch::default() };
        if index.apply(&batch).await? != Outcome::Applied {
            batches.push(batch.changes.split_off(batch.changes.len() / 2));
            batches.push(batch.changes);
        }
    }
    Ok(())
}

async fn trim(pool: &Pool, ino: Ino, ranges: Vec<Range<u64>>) -> Result<()> {
    let cut = |(index, part): (u64, Range<u64>)| async move {
        let operation = if part.start == 0 {
            OpBuilder::new().remove()
        } else {
            OpBuilder::new().assert_exists().truncate(part.start)
        };
        let result = pool.object(object_name(ino, index)).operate(operation).await;
        unless_missing(result.map_err(|failure| failure.error)).map(drop)
    };
    // No removal may be in flight when the file is written again, so a failure does not cancel the others.
    let results = stream::iter(ranges.into_iter().flat_map(object_extents)).map(cut).buffer_unordered(PARALLEL);
    results.fold(Ok(()), |all: Result<()>, one| async move { all.and(one) }).await
}
