//! Durable queues of background work, ordered by due time and shared by all gateways.
//!
//! A task is the omap key `PREFIX DUE ID`. A gateway leases a task by moving it into the future, on the condition that
//! the key still exists. If the gateway dies, the task becomes due again. A task therefore runs at least once, and
//! handlers must tolerate a second, concurrent run. Due times are in cluster time.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use client::{ClusterClock, Comparison, Error, Object, OpBuilder, Result};

use crate::{indexes::unless_missing, objects::records::random, timers::within};

pub const LEASE_MS: u64 = 60_000;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(20);
/// When a task runs again after its handler failed.
const RETRY_MS: u64 = 30_000;
/// Bytes that one operation adds. An operation on the reserve of a full cluster is limited in size.
const PUSH_BYTES: usize = 128 << 10;
/// Precedes each payload, so that no value is empty like that of a missing key.
const FORMAT: u8 = 1;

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

#[derive(Debug, Clone)]
pub struct Queue {
    object: Object,
    prefix: u8,
    clock: ClusterClock,
}

impl Queue {
    /// The queue owns the omap keys of `object` that begin with `prefix`.
    pub fn new(object: Object, prefix: u8, clock: ClusterClock) -> Self {
        Self { object, prefix, clock }
    }

    /// The time against which tasks become due.
    pub fn now_ms(&self) -> u64 {
        self.clock.now().confirmed_ms()
    }

    /// A task that the caller stores, with another change of the queue's object.
    pub fn task(&self, due_ms: u64, payload: &[u8]) -> Result<Task> {
        let key = [&[self.prefix], &due_ms.to_be_bytes()[..], &random()?.to_be_bytes()].concat();
        Ok(Task { key, value: [&[FORMAT], payload].concat().into() })
    }

    /// Adds tasks of at most 120 KiB each. After an error, some of them may have been added.
    ///
    /// Works on a full cluster, because deletions need their tasks.
    pub async fn push_on_reserve(&self, due_ms: u64, payloads: Vec<Bytes>) -> Result<()> {
        let (mut entries, mut bytes) = (BTreeMap::new(), 0);
        for (at, payload) in payloads.iter().enumerate() {
            let Task { mut key, value } = self.task(due_ms, payload)?;
            // Keeps the order of the payloads.
            key.splice(9..9, (at as u64).to_be_bytes()[5..].iter().copied());
            bytes += key.len() + value.len() + types::limits::OMAP_ENTRY_FRAMING_BYTES;
            entries.insert(key, value);
            if bytes >= PUSH_BYTES || at + 1 == payloads.len() {
                let operation = OpBuilder::new().omap_set(std::mem::take(&mut entries));
                self.object.operate(operation.use_reserve().full_try()).await?;
                bytes = 0;
            }
        }
        Ok(())
    }

    /// Up to `limit` tasks that are due at `now_ms` and follow the key `after`, the earliest first.
    pub async fn due(&self, now_ms: u64, after: &[u8], limit: usize) -> Result<Vec<Task>> {
        let begin = [after.max(&[self.prefix]), &[0]].concat();
        let end = [&[self.prefix], &now_ms.to_be_bytes()[..], &[0xff; 16]].concat();
        let operation = OpBuilder::new().omap_get_range(begin, end, u32::try_from(limit).unwrap_or(u32::MAX));
        let Some(mut reply) = unless_missing(self.object.operate(operation).await.map_err(Error::from))? else {
            return Ok(Vec::new());
        };
        match reply.results.pop() {
            Some(client::SubOpResult::Omap(page)) => {
                Ok(page.entries.into_iter().map(|(key, value)| Task { key, value }).collect())
            }
            _ => Err(Error::internal("the OSD's reply does not match the request")),
        }
    }

    /// Replaces a task. Returns `None` if another gateway has taken it.
    async fn reschedule(&self, task: &Task, due_ms: u64, payload: &[u8]) -> Result<Option<Task>> {
        let moved = self.task(due_ms, payload)?;
        let operation = OpBuilder::new()
            .compare_omap(task.key.clone(), Comparison::NotEqual, Bytes::new())
            .omap_remove([task.key.clone()])
            .omap_set(BTreeMap::from([(moved.key.clone(), moved.value.clone())]));
        match self.object.operate(operation.use_reserve().full_try()).await {
            Ok(_) => Ok(Some(moved)),
            Err(failure) if failure.step == Some(0) => Ok(None),
            Err(failure) => Err(failure.error),
        }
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
            Ok(Next::Done) => self.object.omap_remove([task.key.clone()]).await,
            Ok(Next::Again { due_ms, payload }) => self.reschedule(task, due_ms, &payload).await.map(drop),
            Err(error) => self.reschedule(task, self.now_ms() + RETRY_MS, payload).await.and(Err(error)),
        }
    }
}
