//! Moves messages from the outboxes of index leaves to the queues.
//!
//! A change stores its garbage, its events and its need for replication in its leaf's outbox, atomically. Before a
//! gateway first does that in an index, it *announces* the index in the object `outboxes`. It forwards its messages at
//! once, and withdraws the announcement when the index is idle. The announcements of a gateway that has ended name
//! every index that may have messages, so no other index is ever searched. A message may be forwarded twice.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use client::{
    Error, Object, OpBuilder, Result,
    classes::s3_index::{decode, encode},
};
use futures::{StreamExt, stream};
use index::{FullLeaf, LeafId, Update, Updated};
use serde::{Deserialize, Serialize};
use telemetry::clock::boot_clock_now;
use tokio::sync::{Notify, RwLock};
use types::Time;

use crate::{
    garbage::{GRACE_MS, Garbage},
    indexes::{Indexes, OpenIndex, unless_missing},
    pools::all_entries,
    queue::Queue,
    replication::{
        TOMBSTONE_MS,
        backlog::{Backlogs, Entry, Stream},
    },
    timers::{pause, within},
    write_intents::WriteIntents,
};

/// How long messages gather before they are forwarded together.
const BATCH_TIME: Duration = Duration::from_millis(200);
/// How long an index stays announced after its last message.
const ANNOUNCED_TIME: Duration = Duration::from_secs(60);
/// How long one index may delay the next round.
const ROUND_TIME_MAX: Duration = Duration::from_secs(10);
const INDEXES_AT_ONCE: usize = 32;
/// Bytes of garbage records in one task.
const TASK_BYTES: usize = 16 << 10;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    Garbage(Garbage),
    /// A payload for the queue `events`.
    Event(Vec<u8>),
    /// Since release 4.
    Replicate(Stream, Entry),
}

/// Garbage, grouped into tasks.
#[derive(Default)]
struct Tasks {
    tasks: Vec<Vec<Garbage>>,
    /// Of the last task.
    bytes: usize,
}

impl Tasks {
    fn add(&mut self, garbage: Garbage, bytes: usize) {
        match self.tasks.last_mut().filter(|_| self.bytes < TASK_BYTES) {
            Some(task) => {
                task.push(garbage);
                self.bytes += bytes;
            }
            None => {
                self.tasks.push(vec![garbage]);
                self.bytes = bytes;
            }
        }
    }
}

/// What this gateway still has to forward from one index.
#[derive(Debug, Default)]
pub struct Outbox {
    /// Updates hold the read lock, so that the announcement outlasts them.
    is_announced: RwLock<bool>,
    pending: Mutex<Pending>,
}

#[derive(Debug, Default)]
struct Pending {
    /// Each leaf with the number of the last update that gave it a message.
    leaves: BTreeMap<LeafId, u64>,
    updates: u64,
    /// An update failed, and may have left a message in any leaf.
    is_uncertain: bool,
    last_update: Option<Time>,
}

impl Outbox {
    fn pending(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn is_announced(&self) -> bool {
        self.is_announced.try_read().map_or(true, |is_announced| *is_announced)
    }
}

/// An update in flight. Dropping it records the outcome, so a cancelled update counts like one that has failed.
struct Attempt<'a> {
    outbox: &'a Outbox,
    sent: &'a Notify,
    /// Once there is a reply: the leaf that has the messages, if the update was applied.
    reply: Option<Option<LeafId>>,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let mut pending = self.outbox.pending();
        pending.last_update = Some(boot_clock_now());
        pending.updates += 1;
        let number = pending.updates;
        match self.reply {
            Some(leaf) => pending.leaves.extend(leaf.map(|leaf| (leaf, number))),
            None => pending.is_uncertain = true,
        }
        self.sent.notify_one();
    }
}

#[derive(Debug)]
pub struct Outboxes {
    /// Has the key `WRITER INDEX` for each announcement.
    object: Object,
    pub(crate) intents: Arc<WriteIntents>,
    garbage: Queue,
    events: Queue,
    backlogs: Arc<Backlogs>,
    sent: Notify,
}

impl Outboxes {
    pub fn new(
        object: Object,
        intents: Arc<WriteIntents>,
        garbage: Queue,
        events: Queue,
        backlogs: Arc<Backlogs>,
    ) -> Self {
        Self { object, intents, garbage, events, backlogs, sent: Notify::new() }
    }

    fn key(&self, index: &OpenIndex) -> Vec<u8> {
        [&self.intents.writer().to_be_bytes(), index.name.as_bytes()].concat()
    }

    /// Applies an update that has messages.
    pub async fn send(
        &self,
        index: &OpenIndex,
        update: Update,
        attachment: Option<(Vec<u8>, Bytes)>,
    ) -> Result<(Updated, Option<FullLeaf>)> {
        self.while_announced(index, index.submit(update, attachment)).await
    }

    /// Announces the index, and then runs the submission of an update that has messages.
    pub(crate) async fn while_announced(
        &self,
        index: &OpenIndex,
        submission: impl Future<Output = Result<(Updated, Option<FullLeaf>)>>,
    ) -> Result<(Updated, Option<FullLeaf>)> {
        let _announced = loop {
            let is_announced = index.outbox.is_announced.read().await;
            if *is_announced {
                break is_announced;
            }
            drop(is_announced);
            let mut is_announced = index.outbox.is_announced.write().await;
            if !*is_announced {
                // Announcements of a writer without a record are taken over at once.
                self.intents.register().await?;
                let entry = BTreeMap::from([(self.key(index), Bytes::new())]);
                self.object.operate(OpBuilder::new().omap_set(entry).use_reserve().full_try()).await?;
                *is_announced = true;
            }
        };
        let mut attempt = Attempt { outbox: &index.outbox, sent: &self.sent, reply: None };
        let (updated, full) = submission.await?;
        attempt.reply = Some(if let Updated::Applied(leaf) = &updated { Some(*leaf) } else { None });
        Ok((updated, full))
    }

    async fn drain_leaf(&self, index: &OpenIndex, leaf: LeafId) -> Result<()> {
        loop {
            let messages = index.messages(leaf).await?;
            let Some(&(last, _)) = messages.last() else { return Ok(()) };
            let (mut garbage, mut tombstones, mut events) = (Tasks::default(), Tasks::default(), Vec::new());
            let mut changes = BTreeMap::<Stream, Vec<Entry>>::new();
            for (_, message) in &messages {
                match decode(message)? {
                    Message::Event(event) => events.push(event.into()),
                    Message::Garbage(tombstone @ Garbage::Tombstone { .. }) => tombstones.add(tombstone, message.len()),
                    Message::Garbage(data) => garbage.add(data, message.len()),
                    Message::Replicate(stream, entry) => changes.entry(stream).or_default().push(entry),
                }
            }
            let now = self.garbage.now_ms();
            for (Tasks { tasks, .. }, delay_ms) in [(garbage, GRACE_MS), (tombstones, TOMBSTONE_MS)] {
                self.garbage.push_on_reserve(now + delay_ms, tasks.iter().map(encode).collect()).await?;
            }
            self.events.push_on_reserve(now, events).await?;
            for (stream, entries) in changes {
                self.backlogs.append(&stream, &entries).await?;
                self.backlogs.wake(&stream).await?;
            }
            index.trim(leaf, last).await?;
        }
    }

    /// Forwards the messages of every leaf.
    pub async fn drain(&self, index: &OpenIndex) -> Result<()> {
        for leaf in index.leaves().await? {
            self.drain_leaf(index, leaf).await?;
        }
        Ok(())
    }

    /// Forwards this gateway's messages. It may be cancelled at any point.
    async fn forward(&self, index: &OpenIndex) -> Result<()> {
        let leaves = index.outbox.pending().leaves.clone();
        for (leaf, number) in leaves {
            unless_missing(self.drain_leaf(index, leaf).await)?;
            index.outbox.pending().leaves.retain(|other, newest| (*other, *newest) != (leaf, number));
        }
        let is_idle = |pending: &Pending| {
            pending.leaves.is_empty()
                && pending.last_update.is_none_or(|last| boot_clock_now().since(last) >= ANNOUNCED_TIME)
        };
        if !index.outbox.is_announced() || !is_idle(&index.outbox.pending()) {
            return Ok(());
        }
        if index.outbox.pending().is_uncertain {
            unless_missing(self.drain(index).await)?;
        }
        let Ok(mut is_announced) = index.outbox.is_announced.try_write() else { return Ok(()) };
        if is_idle(&index.outbox.pending()) {
            (*is_announced, index.outbox.pending().is_uncertain) = (false, false);
            self.object.omap_remove([self.key(index)]).await?;
        }
        Ok(())
    }

    /// Forwards this gateway's messages as they are sent.
    pub async fn run(&self, indexes: &Indexes) {
        loop {
            within(ROUND_TIME_MAX, self.sent.notified()).await;
            pause(BATCH_TIME).await;
            let forward = |index: Arc<OpenIndex>| async move {
                if let Some(Err(error)) = within(ROUND_TIME_MAX, self.forward(&index)).await {
                    tracing::warn!(%error, index = index.name, "cannot forward garbage and events");
                }
            };
            stream::iter(indexes.all()).for_each_concurrent(INDEXES_AT_ONCE, forward).await;
            indexes.close_idle();
        }
    }

    /// All announcements, as the writer and the name of the index.
    pub async fn announcements(&self) -> Result<Vec<(u64, String)>> {
        let entries = unless_missing(all_entries(&self.object, b"").await)?.unwrap_or_default();
        let parse = |key: &[u8]| {
            let (writer, name) = key.split_first_chunk()?;
            Some((u64::from_be_bytes(*writer), String::from_utf8(name.to_vec()).ok()?))
        };
        let parsed: Option<_> = entries.iter().map(|(key, _)| parse(key)).collect();
        parsed.ok_or_else(|| Error::damaged("a key of the object `outboxes` is not a client id and an index name"))
    }

    /// Forwards the messages that writers other than `alive` have left, and finishes their splits.
    pub async fn take_over(
        &self,
        indexes: &Indexes,
        announced: Vec<(u64, String)>,
        alive: &BTreeSet<u64>,
    ) -> Result<()> {
        for (writer, name) in announced.into_iter().filter(|(writer, _)| !alive.contains(writer)) {
            if let Some(index) = unless_missing(indexes.open(&name).await)? {
                unless_missing(self.drain(&index).await)?;
                unless_missing(index.maintain().await)?;
            }
            self.object.omap_remove([[&writer.to_be_bytes(), name.as_bytes()].concat()]).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_update_without_a_reply_makes_every_leaf_suspect() {
        for reply in [None, Some(None)] {
            let (outbox, sent) = (Outbox::default(), Notify::new());
            drop(Attempt { outbox: &outbox, sent: &sent, reply });
            let pending = outbox.pending();
            assert_eq!((pending.is_uncertain, pending.last_update.is_some()), (reply.is_none(), true));
        }
    }
}
