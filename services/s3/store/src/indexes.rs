//! The ordered indexes that this gateway has open.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    ops::Deref,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU8, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use client::{Cluster, Pool, Result};
use futures::future::BoxFuture;
use index::{
    Counters, ExtendedIndex, FullLeaf, Grouping, Guessed, Index, LeafId, Request, Settings, Transport, Update, Updated,
};
use telemetry::{CounterBy, clock::boot_clock_now};
use tokio::sync::Semaphore;
use types::{Release, Time};

use crate::{
    fills::{Fills, Lookup},
    objects::recent_versions::{RecentVersions, VersionTable},
    outbox::{Outbox, Outboxes},
    pools::loss_of,
    usage::Changes,
};

/// How long an index stays open without being used.
const IDLE_TIME: Duration = Duration::from_secs(120);
/// Below gate 7: consecutive overwrites after which the next PUT is expected to be one too.
const OVERWRITES_MIN: u8 = 4;
/// Splits of one index that run in the background. A request that fills another leaf splits it itself.
const BACKGROUND_SPLITS_MAX: usize = 8;
/// Removals from one index that run in the background. A request waits for any further one.
const BACKGROUND_REMOVALS_MAX: usize = 64;

/// The index pool, with a count of its calls.
#[derive(Debug, Clone)]
pub struct Calls {
    pool: Pool,
    counts: CounterBy,
    is_counted: bool,
}

impl Transport for Calls {
    async fn call(&self, request: Request) -> Result<Bytes> {
        if self.is_counted {
            self.counts.with(request.method).increment();
        }
        // Callers take a missing root for a removed bucket. The index itself notices a missing leaf.
        let root = request.object.ends_with(".root").then(|| request.object.clone());
        self.pool.call(request).await.map_err(|error| {
            let missing = root.filter(|_| error.kind == client::ErrorKind::NotFound && error.code().is_none());
            missing.and_then(|root| loss_of(&self.pool.object(root))).unwrap_or(error)
        })
    }

    fn back_off(&self, duration: Duration) -> impl Future<Output = bool> {
        self.pool.back_off(duration)
    }
}

#[derive(Debug)]
struct BackgroundRemovals(Arc<Semaphore>);

impl BackgroundRemovals {
    fn new() -> Self {
        Self(Arc::new(Semaphore::new(BACKGROUND_REMOVALS_MAX)))
    }

    /// Starts the removal in a task, or at the limit runs it to its end.
    async fn run(&self, removal: BoxFuture<'static, ()>) {
        let Ok(permit) = Arc::clone(&self.0).try_acquire_owned() else { return removal.await };
        tokio::spawn(async move {
            removal.await;
            drop(permit);
        });
    }
}

#[derive(Debug)]
pub struct OpenIndex {
    pub name: String,
    cluster: Cluster,
    index: Arc<ExtendedIndex<Calls>>,
    maintains_in_background: Arc<AtomicBool>,
    /// The leaves that are being split in the background.
    splitting: Arc<Mutex<BTreeSet<LeafId>>>,
    background_removals: BackgroundRemovals,
    pub outbox: Outbox,
    outboxes: Arc<Outboxes>,
    pub changes: Changes,
    usage: Mutex<Option<(Time, Counters)>>,
    /// PUTs of existing keys since the last PUT of a new key.
    overwrites: AtomicU8,
    pub(crate) last_uploads: crate::objects::last_uploads::LastUploads,
    pub(crate) recent_versions: RecentVersions,
}

impl Deref for OpenIndex {
    type Target = ExtendedIndex<Calls>;

    fn deref(&self) -> &Self::Target {
        &self.index
    }
}

fn unsigned([objects, bytes]: Counters) -> (u64, u64) {
    (objects.try_into().unwrap_or(0), bytes.try_into().unwrap_or(0))
}

impl OpenIndex {
    /// Applies an update, and ensures that its messages are forwarded even if this gateway dies.
    pub async fn update(&self, update: Update) -> Result<Updated> {
        self.update_attaching(update, None).await
    }

    /// Applies an update as [`Self::update`] does, and replaces the attachment of one of its keys.
    pub async fn update_attaching(&self, update: Update, attachment: Option<(Vec<u8>, Bytes)>) -> Result<Updated> {
        self.update_guessing(update, attachment, None).await
    }

    /// Applies an update as [`Self::update_attaching`] does. If the update's first expectation is a guess of an object's
    /// current version, `guessed` is the object's key, under which a correction is remembered.
    pub(crate) async fn update_guessing(
        &self,
        mut update: Update,
        attachment: Option<(Vec<u8>, Bytes)>,
        guessed: Option<&str>,
    ) -> Result<Updated> {
        // Below the gate, an OSD runs a retry again once it has dropped the result (decision 0700).
        if !self.cluster.map().daemons_support(Release::SEVENTH) {
            update.batch.token = Some(platform::random_bytes()?);
        }
        let (deltas, has_messages) = (update.deltas, !update.messages.is_empty());
        let submission = Box::pin(async move {
            let Some(key) = guessed.filter(|_| self.corrects_guesses()) else {
                return self.index.submit(update, attachment).await;
            };
            let Guessed { updated, full, correction, .. } = self.index.submit_guess(update, attachment).await?;
            if let Some(record) = correction {
                self.recent_versions.remember(key, record);
            }
            Ok((updated, full))
        });
        let (updated, full) =
            if has_messages { self.outboxes.while_announced(self, submission).await? } else { submission.await? };
        if let (Updated::Applied(_), Some((_, usage))) = (updated, &mut *self.cached_usage()) {
            *usage = [usage[0] + deltas[0], usage[1] + deltas[1]];
        }
        if matches!(updated, Updated::Applied(_)) {
            self.outboxes.intents.note_bytes(deltas[1]);
            self.changes.note();
        }
        if let Some(full) = full.and_then(|full| self.start_split(full)) {
            self.index.split(&full).await;
        }
        Ok(updated)
    }

    /// Returns the leaf if the caller must split it.
    fn start_split(&self, full: FullLeaf) -> Option<FullLeaf> {
        let mut splitting = self.splitting.lock().unwrap_or_else(PoisonError::into_inner);
        if splitting.contains(&full.leaf) {
            return None;
        }
        if !self.maintains_in_background.load(Relaxed) || splitting.len() >= BACKGROUND_SPLITS_MAX {
            return Some(full);
        }
        splitting.insert(full.leaf);
        let (index, splitting) = (Arc::clone(&self.index), Arc::clone(&self.splitting));
        tokio::spawn(async move {
            index.split(&full).await;
            splitting.lock().unwrap_or_else(PoisonError::into_inner).remove(&full.leaf);
        });
        None
    }

    /// Runs the removal of a record that readers skip. A gateway's request does not wait for it.
    pub(crate) async fn remove_obsolete(&self, removal: BoxFuture<'static, ()>) {
        if self.maintains_in_background.load(Relaxed) {
            self.background_removals.run(removal).await
        } else {
            removal.await
        }
    }

    /// Whether a leaf corrects a wrong guess in the time of a read. Below gate 7, it costs a replicated write and a read.
    pub(crate) fn corrects_guesses(&self) -> bool {
        self.cluster.map().daemons_support(Release::SEVENTH)
    }

    /// Whether a PUT of a key that is not remembered should try its update without reading the key.
    pub fn expects_new_keys(&self) -> bool {
        self.corrects_guesses() || self.overwrites.load(Relaxed) < OVERWRITES_MIN
    }

    pub fn note_put(&self, is_overwrite: bool) {
        self.overwrites.update(Relaxed, Relaxed, |count| if is_overwrite { count.saturating_add(1) } else { 0 });
    }

    fn cached_usage(&self) -> MutexGuard<'_, Option<(Time, Counters)>> {
        self.usage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Object versions, and bytes of versions and parts.
    pub async fn usage(&self) -> Result<(u64, u64)> {
        let counters = self.counters().await?;
        *self.cached_usage() = Some((boot_clock_now(), counters));
        Ok(unsigned(counters))
    }

    pub async fn recent_usage(&self, age_max: Duration) -> Result<(u64, u64)> {
        if let Some((read, counters)) = &mut *self.cached_usage() {
            if boot_clock_now().since(*read) < age_max {
                return Ok(unsigned(*counters));
            }
            // Concurrent requests use the old value while this one reads the leaves.
            *read = boot_clock_now();
        }
        self.usage().await
    }
}

#[derive(Debug)]
pub struct Indexes {
    calls: Calls,
    pub outboxes: Arc<Outboxes>,
    maintains_in_background: Arc<AtomicBool>,
    fills: Fills,
    versions: Arc<Mutex<VersionTable>>,
    /// With the time of the last use.
    open: Mutex<HashMap<String, (Arc<OpenIndex>, Time)>>,
    /// The changed buckets whose indexes were closed before their measurement.
    closed_changes: Mutex<HashSet<String>>,
}

impl Indexes {
    pub fn new(pool: Pool, counts: CounterBy, outboxes: Outboxes) -> Self {
        let (calls, outboxes) = (Calls { pool, counts, is_counted: true }, Arc::new(outboxes));
        Self {
            calls,
            outboxes,
            maintains_in_background: Arc::default(),
            fills: Fills::default(),
            versions: Arc::default(),
            open: Mutex::default(),
            closed_changes: Mutex::default(),
        }
    }

    /// From now on, a write does not wait for the split of a leaf that it fills. A split that the end of the process
    /// interrupts is finished by a later writer. The end of an upload does not wait for the list of uploads either.
    pub fn maintain_in_background(&self) {
        self.maintains_in_background.store(true, Relaxed);
    }

    #[deprecated(note = "use `maintain_in_background`")]
    pub fn split_in_background(&self) {
        self.maintain_in_background();
    }

    /// The calls so far, by method.
    pub fn calls(&self) -> &CounterBy {
        &self.calls.counts
    }

    fn table(&self) -> MutexGuard<'_, HashMap<String, (Arc<OpenIndex>, Time)>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wrap(&self, name: &str, index: Index<Calls>) -> Arc<OpenIndex> {
        Arc::new(OpenIndex {
            name: name.to_owned(),
            cluster: self.calls.pool.cluster().clone(),
            index: Arc::new(ExtendedIndex::new(index)),
            maintains_in_background: Arc::clone(&self.maintains_in_background),
            splitting: Arc::default(),
            background_removals: BackgroundRemovals::new(),
            outbox: Outbox::default(),
            outboxes: Arc::clone(&self.outboxes),
            changes: Changes::default(),
            usage: Mutex::default(),
            overwrites: AtomicU8::new(0),
            last_uploads: Default::default(),
            recent_versions: RecentVersions::new(Arc::clone(&self.versions)),
        })
    }

    /// Opens an index only for reading. It does not stay open, and its calls are not counted with those of requests.
    pub(crate) async fn open_once(&self, name: &str) -> Result<Arc<OpenIndex>> {
        Ok(self.wrap(name, Index::open(Calls { is_counted: false, ..self.calls.clone() }, name).await?))
    }

    fn insert(&self, name: &str, index: Index<Calls>) -> Arc<OpenIndex> {
        Arc::clone(&self.table().entry(name.to_owned()).or_insert((self.wrap(name, index), boot_clock_now())).0)
    }

    /// `name` has never been used.
    pub async fn create(&self, name: &str, leaf_keys: u64) -> Result<Arc<OpenIndex>> {
        let settings = settings_with(leaf_keys);
        Ok(self.insert(name, Index::create_instance(self.calls.clone(), name, settings, 0).await?))
    }

    /// Fails with `NotFound` if the index has been destroyed.
    pub async fn open(&self, name: &str) -> Result<Arc<OpenIndex>> {
        let cached = || {
            self.table().get_mut(name).map(|(index, used)| {
                *used = boot_clock_now();
                Arc::clone(index)
            })
        };
        match self.fills.look_up(name, cached).await {
            Lookup::Hit(index) => Ok(index),
            Lookup::Miss(_fill) => Ok(self.insert(name, Index::open(self.calls.clone(), name).await?)),
        }
    }

    pub fn all(&self) -> Vec<Arc<OpenIndex>> {
        self.table().values().map(|(index, _)| Arc::clone(index)).collect()
    }

    fn closed_changes(&self) -> MutexGuard<'_, HashSet<String>> {
        self.closed_changes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The buckets that this process has changed since the last call.
    pub fn take_changes(&self) -> Vec<String> {
        let open = self.all();
        self.closed_changes().drain().chain(open.iter().filter_map(|index| index.changes.take())).collect()
    }

    /// Closes the indexes that are not in use and have nothing to forward.
    pub fn close_idle(&self) {
        let now = boot_clock_now();
        self.table().retain(|_, (index, used)| {
            let is_kept = now.since(*used) < IDLE_TIME || Arc::strong_count(index) > 1 || index.outbox.is_announced();
            if !is_kept {
                self.closed_changes().extend(index.changes.take());
            }
            is_kept
        });
    }
}

pub(crate) fn settings_with(leaf_keys: u64) -> Settings {
    Settings { leaf_keys, grouping: Grouping::Terminator(0), ..Settings::default() }
}

/// Turns `NotFound` into `None`. A missing pool has an error code, and stays an error.
pub fn unless_missing<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind == client::ErrorKind::NotFound && error.code().is_none() => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, future::pending};

    use super::*;

    #[tokio::test]
    async fn a_request_waits_for_its_removal_only_while_the_background_is_at_its_limit() {
        let removals = BackgroundRemovals::new();
        let waits = || removals.run(pending().boxed()).now_or_never().is_none();
        assert!((1..BACKGROUND_REMOVALS_MAX).all(|_| !waits()));
        removals.run(async {}.boxed()).await;
        assert!(waits());
        // The last removal ends, which makes room for one more.
        drop(removals.0.acquire().await);
        assert_eq!([waits(), waits()], [false, true]);
    }
}
