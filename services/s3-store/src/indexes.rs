//! The ordered indexes that this gateway has open.

use std::{
    collections::HashMap,
    ops::Deref,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU8, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use client::{Pool, Result};
use index::{Counters, ExtendedIndex, Grouping, Index, Request, Settings, Transport, Update, Updated};
use telemetry::{CounterBy, clock::boot_clock_now};
use types::Time;

use crate::outbox::{Outbox, Outboxes};

/// How long an index stays open without being used.
const IDLE_TIME: Duration = Duration::from_secs(120);
/// Consecutive overwrites after which the next PUT is expected to be one too.
const OVERWRITES_MIN: u8 = 4;

/// The index pool, with a count of its calls.
#[derive(Debug, Clone)]
pub struct Calls {
    pool: Pool,
    counts: CounterBy,
}

impl Transport for Calls {
    fn call(&self, request: Request) -> impl Future<Output = Result<Bytes>> {
        self.counts.with(request.method).increment();
        self.pool.call(request)
    }
}

#[derive(Debug)]
pub struct OpenIndex {
    pub name: String,
    index: ExtendedIndex<Calls>,
    pub outbox: Outbox,
    outboxes: Arc<Outboxes>,
    usage: Mutex<Option<(Time, Counters)>>,
    /// PUTs of existing keys since the last PUT of a new key.
    overwrites: AtomicU8,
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
        let deltas = update.deltas;
        let updated = if update.messages.is_empty() {
            self.index.update(update).await?
        } else {
            self.outboxes.send(self, update).await?
        };
        if let (Updated::Applied(_), Some((_, usage))) = (updated, &mut *self.cached_usage()) {
            *usage = [usage[0] + deltas[0], usage[1] + deltas[1]];
        }
        Ok(updated)
    }

    /// Whether a PUT should try its update without reading the key. A wrong guess costs a replicated write.
    pub fn expects_new_keys(&self) -> bool {
        self.overwrites.load(Relaxed) < OVERWRITES_MIN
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
    /// With the time of the last use.
    open: Mutex<HashMap<String, (Arc<OpenIndex>, Time)>>,
}

impl Indexes {
    pub fn new(pool: Pool, counts: CounterBy, outboxes: Outboxes) -> Self {
        Self { calls: Calls { pool, counts }, outboxes: Arc::new(outboxes), open: Mutex::default() }
    }

    /// The calls so far, by method.
    pub fn calls(&self) -> &CounterBy {
        &self.calls.counts
    }

    fn table(&self) -> MutexGuard<'_, HashMap<String, (Arc<OpenIndex>, Time)>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn insert(&self, name: &str, index: Index<Calls>) -> Arc<OpenIndex> {
        let index = OpenIndex {
            name: name.to_owned(),
            index: ExtendedIndex::new(index),
            outbox: Outbox::default(),
            outboxes: Arc::clone(&self.outboxes),
            usage: Mutex::default(),
            overwrites: AtomicU8::new(0),
        };
        Arc::clone(&self.table().entry(name.to_owned()).or_insert((Arc::new(index), boot_clock_now())).0)
    }

    /// `name` has never been used.
    pub async fn create(&self, name: &str, leaf_keys: u64) -> Result<Arc<OpenIndex>> {
        let settings = Settings { leaf_keys, grouping: Grouping::Terminator(0), ..Settings::default() };
        Ok(self.insert(name, Index::create_instance(self.calls.clone(), name, settings, 0).await?))
    }

    /// Fails with `NotFound` if the index has been destroyed.
    pub async fn open(&self, name: &str) -> Result<Arc<OpenIndex>> {
        if let Some((index, used)) = self.table().get_mut(name) {
            *used = boot_clock_now();
            return Ok(Arc::clone(index));
        }
        Ok(self.insert(name, Index::open(self.calls.clone(), name).await?))
    }

    pub fn all(&self) -> Vec<Arc<OpenIndex>> {
        self.table().values().map(|(index, _)| Arc::clone(index)).collect()
    }

    /// Closes the indexes that are not in use and have nothing to forward.
    pub fn close_idle(&self) {
        let now = boot_clock_now();
        self.table().retain(|_, (index, used)| {
            now.since(*used) < IDLE_TIME || Arc::strong_count(index) > 1 || index.outbox.is_announced()
        });
    }
}

/// Turns `NotFound` into `None`. A missing pool has an error code, and stays an error.
pub fn unless_missing<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind == client::ErrorKind::NotFound && error.code().is_none() => Ok(None),
        result => result.map(Some),
    }
}
