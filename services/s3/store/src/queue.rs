//! Durable queues of background work, ordered by due time and shared by all gateways.
//!
//! A task is the omap key `PREFIX DUE ID`. A gateway leases a task by moving it into the future, on the condition that
//! the key still exists. If the gateway dies, the task becomes due again. A task therefore runs at least once, and
//! handlers must tolerate a second, concurrent run. Due times are in cluster time.
//!
//! The last byte of the key selects the partition. A gateway reads a partition when a task that it knows of is due, and
//! looks up the first task of every partition to find the tasks of other processes. A single gateway does that in each
//! [`POLL_MS`]. Several gateways take turns of [`TURN_MS`].

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use client::{ClusterClock, Error, OpBuilder, Pool, Result};
use futures::future::{BoxFuture, join_all};

use crate::{
    objects::records::random,
    table::{Change, Partition, Schema, Table},
    timers::within,
};

const POLL_MS: u64 = 15_000;
/// Longer than [`POLL_MS`], because several gateways run on several hosts, and their reads cross the network.
const TURN_MS: u64 = 30_000;
/// More gateways than this share turns, so that each looks within two minutes even if all others are stuck.
const TURNS_MAX: u64 = 4;
/// How long a partition in an inactive PG may delay the others.
const POLL_TIME_MAX: Duration = Duration::from_secs(3);
pub const LEASE_MS: u64 = 60_000;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(20);
/// When a task runs again after its handler failed.
const RETRY_MS: u64 = 30_000;
/// Bytes that one operation adds. An operation on the reserve of a full cluster is limited in size.
const PUSH_BYTES: usize = 128 << 10;
/// Precedes each payload, so that no value is empty like that of a missing key.
const FORMAT: u8 = 1;

/// The tables of the queues of garbage and of events.
pub(crate) const NAMES: [&str; 2] = ["queue.garbage", "queue.events"];

/// A table that holds only a queue.
pub(crate) static SCHEMA: Schema = Schema {
    partitions: 8,
    letters: b"t",
    place: |key, value| Ok(vec![(partition_of_task(&SCHEMA, key), key.to_vec(), value.clone())]),
    barriers: &[],
};

pub(crate) fn partition_of_task(schema: &Schema, key: &[u8]) -> Partition {
    Partition(key.last().map_or(0, |last| last % schema.partitions))
}

fn due_time(key: &[u8]) -> u64 {
    key[1..].first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

/// What becomes of a task after a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    Done,
    Again { due_ms: u64, payload: Bytes },
}

#[derive(Debug, Clone)]
pub struct Task {
    pub key: Vec<u8>,
    pub value: Bytes,
}

impl Task {
    pub fn payload(&self) -> Result<Bytes> {
        match self.value.first() {
            Some(&FORMAT) => Ok(self.value.slice(1..)),
            _ => Err(Error::invalid("a queued task has a format that this release does not support")),
        }
    }
}

/// A gateway's place in the order in which the gateways look for tasks.
#[derive(Debug, Clone, Copy, Default)]
struct Turn {
    earlier: u64,
    later: u64,
}

impl Turn {
    /// The start of this gateway's first turn after `now_ms`.
    fn next_ms(self, now_ms: u64) -> u64 {
        let turns = (self.earlier + 1 + self.later).min(TURNS_MAX);
        let length_ms = if turns == 1 { POLL_MS } else { TURN_MS };
        let period = now_ms / length_ms + 1;
        (period + (self.earlier % turns + turns - period % turns) % turns) * length_ms
    }
}

#[derive(Debug, Clone)]
pub struct Queue {
    pub(crate) table: Table,
    prefix: u8,
    clock: ClusterClock,
    /// When the first known task of each partition is due; `u64::MAX` if none is known.
    polls: Arc<[AtomicU64]>,
    next_discovery_ms: Arc<AtomicU64>,
    turn: Arc<Mutex<Turn>>,
}

impl Queue {
    /// The queue owns the keys of `table` that begin with `prefix`.
    pub(crate) fn new(table: Table, prefix: u8, clock: ClusterClock) -> Self {
        let polls = table.partitions().map(|_| AtomicU64::new(u64::MAX)).collect();
        Self { table, prefix, clock, polls, next_discovery_ms: Arc::default(), turn: Arc::default() }
    }

    /// A queue with a table of its own.
    pub(crate) fn named(pool: &Pool, name: &'static str, clock: ClusterClock) -> Self {
        Self::new(Table::new(pool, name, &SCHEMA), b't', clock)
    }

    /// The time against which tasks become due.
    pub fn now_ms(&self) -> u64 {
        self.clock.now().confirmed_ms()
    }

    /// The key below all tasks that are due at `due_ms` or later.
    pub fn position(&self, due_ms: u64) -> Vec<u8> {
        [&[self.prefix], &due_ms.to_be_bytes()[..]].concat()
    }

    /// A task that the caller stores, with another change of this partition.
    pub(crate) fn task(&self, partition: Partition, due_ms: u64, payload: &[u8]) -> Result<Task> {
        let id = random()? << 8 | u64::from(partition.0);
        let key = [&self.position(due_ms)[..], &id.to_be_bytes()].concat();
        Ok(Task { key, value: [&[FORMAT], payload].concat().into() })
    }

    /// Makes [`Self::poll`] read a partition at `due_ms` at the latest.
    pub(crate) fn wake(&self, partition: Partition, due_ms: u64) {
        self.polls[usize::from(partition.0)].fetch_min(due_ms, Relaxed);
    }

    /// Shares the search for tasks with the other live gateways, of which `earlier` have started before this one.
    pub fn take_turns(&self, earlier: u64, later: u64) {
        *self.turn.lock().unwrap_or_else(PoisonError::into_inner) = Turn { earlier, later };
    }

    /// Whether a task may be due at `due_ms`, by what [`Self::poll`] knows. It reads nothing.
    pub fn may_have_due(&self, due_ms: u64) -> bool {
        !self.table.is_partitioned() || self.polls.iter().any(|first| first.load(Relaxed) <= due_ms)
    }

    /// Adds tasks of at most 120 KiB each. After an error, some of them may have been added.
    ///
    /// Works on a full cluster, because deletions need their tasks.
    pub fn push_on_reserve(&self, due_ms: u64, payloads: Vec<Bytes>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let partition = partition_of_task(self.table.schema, &random()?.to_be_bytes());
            let (mut entries, mut bytes) = (Vec::new(), 0);
            for (at, payload) in payloads.iter().enumerate() {
                let Task { mut key, value } = self.task(partition, due_ms, payload)?;
                // Keeps the order of the payloads.
                key.splice(9..9, (at as u64).to_be_bytes()[5..].iter().copied());
                bytes += key.len() + value.len() + types::limits::OMAP_ENTRY_FRAMING_BYTES;
                entries.push((key, value));
                if bytes >= PUSH_BYTES || at + 1 == payloads.len() {
                    let change = Change::default().set(std::mem::take(&mut entries)).use_reserve();
                    self.table.apply(partition, change).await?;
                    self.wake(partition, due_ms);
                    bytes = 0;
                }
            }
            Ok(())
        })
    }

    /// Up to `limit` tasks that are due at `now_ms` and follow the key `after`, the earliest first. Reads all partitions.
    pub async fn due(&self, now_ms: u64, after: &[u8], limit: usize) -> Result<Vec<Task>> {
        let keys = [after.max(&[self.prefix]), &[0]].concat()..self.position(now_ms.saturating_add(1));
        Ok(self.table.scan_all(keys, limit).await?.into_iter().map(|(key, value)| Task { key, value }).collect())
    }

    /// Up to `limit` due tasks, from the partitions that have waited longest.
    pub async fn poll(&self, limit: usize) -> Result<Vec<Task>> {
        let (now, mut tasks) = (self.now_ms(), Vec::new());
        if !self.table.is_partitioned() {
            return self.due(now, b"", limit).await;
        }
        let next_ms = self.turn.lock().unwrap_or_else(PoisonError::into_inner).next_ms(now);
        // A later time was set before the clock stepped back, or for another order.
        if !(now + 1..=next_ms).contains(&self.next_discovery_ms.load(Relaxed)) {
            self.next_discovery_ms.store(next_ms, Relaxed);
            self.discover(now).await?;
        }
        let mut waiting: Vec<_> = self.polls.iter().map(|at| at.load(Relaxed)).zip(self.table.partitions()).collect();
        waiting.retain(|(at, _)| *at <= now);
        waiting.sort_unstable();
        for (_, partition) in waiting {
            if tasks.len() == limit {
                break;
            }
            self.polls[usize::from(partition.0)].store(u64::MAX, Relaxed);
            let room = u32::try_from(limit - tasks.len()).unwrap_or(u32::MAX);
            let build = |guard: OpBuilder| {
                let due = guard.omap_get_range([self.prefix], self.position(now + 1), room);
                due.omap_get_names(self.position(now + 1), [self.prefix], 1)
            };
            let Some(pages) = within(POLL_TIME_MAX, self.table.read(partition, &build)).await else { break };
            let [due, later] = pages?;
            if let Some((first, _)) = due.entries.first().or(later.entries.first()) {
                self.wake(partition, due_time(first).max(now));
            }
            tasks.extend(due.entries.into_iter().map(|(key, value)| Task { key, value }));
        }
        Ok(tasks)
    }

    /// Learns when the first task of each partition is due. The reads are concurrent, so that they share wake-ups. A
    /// partition that fails does not hide the others.
    async fn discover(&self, now_ms: u64) -> Result<()> {
        let build = |guard: OpBuilder| guard.omap_get_names([self.prefix], [self.prefix], 1);
        let build = &build;
        let reads = self.table.partitions().map(|partition| async move {
            let Some(pages) = within(POLL_TIME_MAX, self.table.read(partition, build)).await else { return Ok(()) };
            let [page] = pages?;
            if let Some((first, _)) = page.entries.first() {
                self.wake(partition, due_time(first).max(now_ms));
            }
            Ok(())
        });
        join_all(reads.collect::<Vec<_>>()).await.into_iter().collect()
    }

    /// Replaces a task. Returns `None` if another gateway has taken it.
    async fn reschedule(&self, task: &Task, due_ms: u64, payload: &[u8]) -> Result<Option<Task>> {
        let partition = partition_of_task(self.table.schema, &task.key);
        let moved = self.task(partition, due_ms, payload)?;
        let change = Change::default().if_present(task.key.clone()).remove([task.key.clone()]).use_reserve();
        let is_moved = self.table.apply(partition, change.set([(moved.key.clone(), moved.value.clone())])).await?;
        self.wake(partition, due_ms);
        Ok(is_moved.then_some(moved))
    }

    /// Leases a task and runs it. Returns the handler's error after scheduling the retry.
    pub async fn run<F>(&self, task: Task, handler: impl FnOnce(Bytes) -> F) -> Result<()>
    where
        F: Future<Output = Result<Next>>,
    {
        let payload = task.payload()?;
        let lease_end = || self.now_ms() + LEASE_MS;
        let Some(mut task) = self.reschedule(&task, lease_end(), &payload).await? else { return Ok(()) };
        let mut running = std::pin::pin!(handler(payload.clone()));
        let outcome = loop {
            if let Some(outcome) = within(RENEWAL_INTERVAL, &mut running).await {
                break outcome;
            }
            // The handler is never cancelled halfway. After a lost lease, its outcome is discarded.
            match self.reschedule(&task, lease_end(), &payload).await {
                Ok(Some(renewed)) => task = renewed,
                Ok(None) => {}
                Err(error) => tracing::warn!(%error, "cannot renew the lease of a task"),
            }
        };
        self.finish(&task, &payload, outcome).await
    }

    async fn finish(&self, task: &Task, payload: &[u8], outcome: Result<Next>) -> Result<()> {
        match outcome {
            Ok(Next::Done) => {
                let partition = partition_of_task(self.table.schema, &task.key);
                self.table.apply(partition, Change::default().remove([task.key.clone()])).await.map(drop)
            }
            Ok(Next::Again { due_ms, payload }) => self.reschedule(task, due_ms, &payload).await.map(drop),
            Err(error) => self.reschedule(task, self.now_ms() + RETRY_MS, payload).await.and(Err(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_gateway_looks_in_each_period_and_each_one_within_four() {
        for (gateways, now_ms) in (1..10).flat_map(|gateways| [0, 14_999, 15_000, 77_777].map(|now| (gateways, now))) {
            let next = |earlier| Turn { earlier, later: gateways - 1 - earlier }.next_ms(now_ms);
            let length_ms = if gateways == 1 { POLL_MS } else { TURN_MS };
            let periods: std::collections::BTreeSet<u64> = (0..gateways).map(|rank| next(rank) / length_ms).collect();
            let expected = (1..=gateways.min(TURNS_MAX)).map(|ahead| now_ms / length_ms + ahead);
            assert_eq!(periods, expected.collect(), "{gateways} gateways at {now_ms}");
        }
    }
}
