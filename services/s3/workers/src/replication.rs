//! Sends the changes of buckets to their destinations (decision 0450).
//!
//! One gateway at a time holds the lease of a stream, which is a bucket with one destination. A crash leaves the
//! versions pending, and another gateway continues when the lease has ended.

mod keys;
pub mod remotes;
mod run;
pub mod status;
mod to_ika;
mod to_s3;

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use client::{Error, Result};
use futures::future::BoxFuture;
use s3_store::{Storage, objects::Actor, replication::backlog::Stream};
use telemetry::{Counter, CounterBy, MetricRegistry, clock::boot_clock_now};
use tokio::task::{Id, JoinSet};
use types::Time;

use crate::{Progress, Worker};

const STREAMS_AT_ONCE: usize = 32;
/// How soon a gateway notices its own changes.
const TICK: Duration = Duration::from_millis(500);
/// How often a gateway looks for the work of other processes while no stream is awake.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const AWAKE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How soon a stream without new versions notices that a site has returned to an earlier state.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(600);

/// What the streams of one gateway share.
pub(crate) struct Replicator {
    storage: Arc<Storage>,
    actor: &'static dyn Actor,
    attempts: CounterBy,
    sent: Counter,
    /// Whether a stream is due that this gateway has no room for.
    is_crowded: AtomicBool,
}

impl Replicator {
    pub fn new(storage: Arc<Storage>, actor: &'static dyn Actor, registry: &MetricRegistry) -> Arc<Self> {
        let help = "Attempts to replicate a version or a change of it, by outcome.";
        Arc::new(Self {
            storage,
            actor,
            attempts: registry.counter_by("replication_attempts", "", "outcome", help),
            sent: registry.counter("replication_sent", "bytes", "Bytes of object data that destinations have stored."),
            is_crowded: AtomicBool::new(false),
        })
    }
}

/// Starts the streams that are due.
pub(crate) struct ReplicationWorker {
    replicator: Arc<Replicator>,
    running: JoinSet<Result<()>>,
    streams: HashMap<Id, Stream>,
    next_poll: Time,
    next_comparison: Time,
}

impl ReplicationWorker {
    pub fn new(replicator: Arc<Replicator>) -> Self {
        let now = boot_clock_now();
        Self { replicator, running: JoinSet::new(), streams: HashMap::new(), next_poll: now, next_comparison: now }
    }

    async fn poll(&mut self) -> Result<()> {
        let storage = &self.replicator.storage;
        let mut awake = storage.backlogs.awake().await?;
        self.next_poll = boot_clock_now() + if awake.is_empty() { POLL_INTERVAL } else { AWAKE_POLL_INTERVAL };
        awake.retain(|(stream, _)| self.streams.values().all(|running| running != stream));
        let records = if awake.is_empty() { Vec::new() } else { storage.backlogs.records().await? };
        let mut records: BTreeMap<_, _> = records.into_iter().map(|record| (record.stream.clone(), record)).collect();
        let mut due: Vec<_> = awake.into_iter().map(|(stream, _)| (records.remove(&stream), stream)).collect();
        let now_ms = storage.clock.now().confirmed_ms();
        due.retain(|(record, _)| record.as_ref().is_none_or(|record| run::is_due(record, now_ms)));
        due.sort_by_key(|(record, _)| record.as_ref().map(|record| record.due_ms));
        let room = STREAMS_AT_ONCE - self.streams.len();
        self.replicator.is_crowded.store(due.len() > room, Relaxed);
        for (record, stream) in due.into_iter().take(room) {
            let task = self.running.spawn(run::run(Arc::clone(&self.replicator), stream.clone(), record));
            self.streams.insert(task.id(), stream);
        }
        Ok(())
    }
}

impl Worker for ReplicationWorker {
    fn name(&self) -> &'static str {
        "replication"
    }

    fn work(&mut self) -> BoxFuture<'_, Result<Progress>> {
        Box::pin(async move {
            if self.replicator.storage.backlogs.take_wakeup() || boot_clock_now() >= self.next_poll {
                self.poll().await?;
            }
            let is_comparing = self.running.len() > self.streams.len();
            if boot_clock_now() >= self.next_comparison && !is_comparing {
                self.next_comparison = boot_clock_now() + COMPARISON_INTERVAL;
                self.running.spawn(run::compare_tokens(Arc::clone(&self.replicator)));
            }
            while let Some(ended) = self.running.try_join_next_with_id() {
                let (id, outcome) = ended.unwrap_or_else(|error| (error.id(), Err(Error::internal(error.to_string()))));
                self.streams.remove(&id);
                if let Err(error) = outcome {
                    return Ok(Progress::TaskFailed(error));
                }
            }
            Ok(Progress::Idle(TICK))
        })
    }

    fn finish(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(self.running.shutdown())
    }
}
