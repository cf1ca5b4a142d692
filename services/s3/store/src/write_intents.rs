//! Write-intent records, by which an orphan scan finds the partly written data of a dead gateway (decision 0081).
//!
//! A gateway records a range of tags before it uses the first of them, so one write covers many objects. A tag is
//! *settled* when its data is referenced by a bucket index or has been removed. The record is also the gateway's
//! heartbeat, and lists the data that its long downloads need. An idle gateway with the only record stops writing, so
//! that the disks can sleep.
//!
//! Invariants
//! 1. A tag is issued only while its range is in the stored record.
//! 2. A range leaves the record only when each of its tags is settled or will never be issued.
//! 3. A gateway writes its record at every heartbeat while another record exists, and once after any other write to
//!    the object.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use client::{
    Error, ErrorKind, Object, OpBuilder, Result,
    classes::s3_index::{Tag, decode, decode_with_rest, encode},
};
use serde::{Deserialize, Serialize};
use telemetry::clock::boot_clock_now;
use tokio::sync::Notify;
use types::{Release, Time};

use crate::{
    freed_space::{FreedSpace, Notices},
    observers::Observers,
    pools::all_entries,
    table::{BARRIER, Change, apply_to},
};

/// Tags in a range. A larger range needs fewer writes of the record, and a longer orphan scan after a crash.
const RANGE_TAGS: u64 = 1024;
/// How often the record is renewed, as a heartbeat.
pub const BEAT_INTERVAL: Duration = Duration::from_secs(5);

/// A download that has run for this long pins its data. The grace period of garbage covers shorter ones.
const PIN_AFTER: Duration = Duration::from_secs(10);

/// After this long without a reply to a renewal, the gateway reports itself as unhealthy.
const RENEWAL_AGE_MAX: Duration = Duration::from_secs(20);

/// The stored write-intent record of one gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriterRecord {
    /// The gateway's name. Two gateways with the same name never run at once.
    pub name: String,
    /// The URL for clients. Empty if the writer is not a gateway.
    pub endpoint: String,
    /// Counts its renewals.
    pub beat: u64,
    /// Ranges of tags that may be in use, each with an exclusive end.
    pub ranges: Vec<(u64, u64)>,
}

/// What gateways of release 3 append to their record. Released gateways skip it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriterExtension {
    pub release: Release,
    /// Blobs and uploads that long downloads are reading.
    pub pins: Vec<Tag>,
}

/// A gateway or another client that has a record.
#[derive(Debug, Clone)]
pub struct Writer {
    pub writer: u64,
    pub record: WriterRecord,
    pub release: Release,
    pub pins: Vec<Tag>,
    /// Stored after the [`WriterExtension`]. The first programs of release 4 lack it.
    pub knows_partitions: bool,
    /// Stored after `knows_partitions`.
    pub knows_replication: bool,
    /// Stored after `knows_replication`.
    pub knows_inline: bool,
    /// Whether its deletions are about to free space. Stored after `knows_inline` while it is true, since release 6.
    expects_space: bool,
}

/// The omap key of a gateway's record.
pub fn record_key(writer: u64) -> Vec<u8> {
    writer.to_be_bytes().to_vec()
}

/// This gateway's tags.
#[derive(Debug)]
pub struct WriteIntents {
    name: String,
    endpoint: String,
    writer: u64,
    object: Object,
    state: Mutex<State>,
    /// Held while the record is written, so that an older one never replaces a newer one.
    writing: tokio::sync::Mutex<u64>,
    /// Signals that few tags are left.
    low: Notify,
    /// When the cluster last replied to a write of the record, and whether it had space for the record.
    last_reply: Mutex<(Time, bool)>,
    /// Whether the record has been stored.
    is_registered: AtomicBool,
    /// For each tag, the number of its downloads and the start of the first.
    downloads: Mutex<HashMap<Tag, (usize, Time)>>,
    /// With whether the stored record says that space is expected, or is about to.
    freed: Mutex<(FreedSpace, bool)>,
    notices: Mutex<Notices>,
    /// Signals that the record should be written before the next heartbeat.
    outdated: Notify,
    /// Whether this writer has changed a bucket since its last heartbeat.
    is_active: AtomicBool,
    /// The object's version after the last write. Zero if that write failed, or stored what must be withdrawn later.
    idle_version: AtomicU64,
    observers: tokio::sync::Mutex<Observers>,
}

#[derive(Debug, Default)]
struct State {
    next: u64,
    /// By exclusive end.
    ranges: BTreeMap<u64, Range>,
}

#[derive(Debug)]
struct Range {
    first: u64,
    open: u64,
}

impl State {
    /// The end of the tags that may be issued. The newest range may have been forgotten before an older one.
    fn end(&self) -> u64 {
        self.ranges.last_key_value().map_or(self.next, |(end, _)| self.next.max(*end))
    }

    fn take(&mut self) -> Option<u64> {
        if self.next >= self.end() {
            return None;
        }
        let sequence = self.next;
        self.next += 1;
        let range = self.range_of(sequence);
        assert!(range.first <= sequence, "a tag is issued only from a recorded range");
        range.open += 1;
        Some(sequence)
    }

    fn range_of(&mut self, sequence: u64) -> &mut Range {
        let found = self.ranges.range_mut(sequence + 1..).next();
        found.expect("a tag that is not settled has its range").1
    }

    fn settle(&mut self, sequence: u64) {
        let range = self.range_of(sequence);
        range.open = range.open.checked_sub(1).expect("a tag is settled once");
    }

    /// Whether the tag has been issued, and its range has an unsettled tag.
    fn is_open(&self, sequence: u64) -> bool {
        let range = self.ranges.range(sequence.saturating_add(1)..).next();
        sequence < self.next && range.is_some_and(|(_, range)| range.first <= sequence && range.open > 0)
    }

    fn assert_invariants(&self) {
        let mut previous_end = 0;
        for (end, range) in &self.ranges {
            assert!(previous_end <= range.first && range.first < *end, "ranges of tags do not overlap");
            let issued = self.next.min(*end).saturating_sub(range.first);
            assert!(range.open <= issued, "only an issued tag is unsettled");
            previous_end = *end;
        }
    }

    /// Forgets ranges whose tags are all handed out and settled.
    fn forget_settled(&mut self) {
        let next = self.next;
        self.ranges.retain(|end, range| range.open > 0 || next < *end);
    }
}

impl WriteIntents {
    pub fn new(object: Object, name: String, endpoint: String, writer: u64) -> Self {
        Self {
            name,
            endpoint,
            writer,
            object,
            state: Mutex::new(State { next: 1, ranges: BTreeMap::new() }),
            writing: tokio::sync::Mutex::new(0),
            low: Notify::new(),
            last_reply: Mutex::new((boot_clock_now(), true)),
            is_registered: AtomicBool::new(false),
            downloads: Mutex::default(),
            freed: Mutex::default(),
            notices: Mutex::default(),
            outdated: Notify::new(),
            is_active: AtomicBool::new(false),
            idle_version: AtomicU64::new(0),
            observers: tokio::sync::Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn writer(&self) -> u64 {
        self.writer
    }

    /// Whether this gateway has issued the tag, and an orphan scan would still check it.
    pub(crate) fn is_open(&self, tag: Tag) -> bool {
        tag.writer == self.writer && self.state().is_open(tag.sequence)
    }

    /// The records of all writers, the newest last.
    pub async fn writers(&self) -> Result<Vec<Writer>> {
        let entries = all_entries(&self.object, b"").await?;
        entries.iter().filter(|(_, value)| *value != BARRIER).map(|(key, value)| decode_record(key, value)).collect()
    }

    /// Stops the orphan scans and garbage collections of programs that know no partitions.
    pub(crate) async fn store_barrier(&self) -> Result<()> {
        apply_to(&self.object, &Change::default().set([(record_key(0), BARRIER)])).await.map(drop)
    }

    /// The writers that serve clients.
    pub async fn gateways(&self) -> Result<Vec<Writer>> {
        Ok(self.writers().await?.into_iter().filter(|writer| !writer.record.endpoint.is_empty()).collect())
    }

    /// Whether [`Self::gateways`] lists this writer.
    pub fn is_visible_gateway(&self) -> bool {
        !self.endpoint.is_empty() && self.is_registered.load(Ordering::Acquire)
    }

    /// Stores the record unless that has been done.
    pub async fn register(&self) -> Result<()> {
        if self.is_registered.load(Ordering::Acquire) {
            return Ok(());
        }
        self.write(&mut *self.writing.lock().await, None).await
    }

    fn may_be_silent(&self) -> bool {
        let map = self.object.pool().cluster().map();
        map.lets_idle_disks_sleep() || map.clients_support(Release::SIXTH)
    }

    /// Makes an idle gateway write its record within [`BEAT_INTERVAL`]. Call it after reading the records.
    pub async fn request_heartbeats(&self) -> Result<()> {
        if !self.may_be_silent() {
            return Ok(());
        }
        let touch = OpBuilder::new().set_xattr("probe", Bytes::from(self.writer.to_string()));
        let touched = self.object.operate(touch.use_reserve().full_try()).await;
        touched.map(drop).map_err(|failure| failure.error.context("request a heartbeat of an idle gateway"))
    }

    /// Removes the record of a dead writer.
    pub async fn forget(&self, writer: u64) -> Result<()> {
        self.object.omap_remove([record_key(writer)]).await
    }

    fn freed(&self) -> MutexGuard<'_, (FreedSpace, bool)> {
        self.freed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that the bytes in a bucket have changed by `delta`.
    pub fn note_bytes(&self, delta: i64) {
        let (now, mut freed) = (boot_clock_now(), self.freed());
        freed.0.note(now, delta);
        self.is_active.store(true, Ordering::Relaxed);
        if freed.0.is_expected(now) && !std::mem::replace(&mut freed.1, true) {
            self.outdated.notify_one();
        }
    }

    /// Whether any writer has deleted data whose space is about to return.
    pub async fn expects_space(&self) -> Result<bool> {
        if self.freed().0.is_expected(boot_clock_now()) {
            return Ok(true);
        }
        let writers = self.writers().await?;
        let others = writers.iter().filter(|other| other.expects_space && other.writer != self.writer);
        let stored = others.map(|other| (other.writer, other.record.beat));
        Ok(self.notices.lock().unwrap_or_else(PoisonError::into_inner).has_current(boot_clock_now(), stored))
    }

    fn downloads(&self) -> MutexGuard<'_, HashMap<Tag, (usize, Time)>> {
        self.downloads.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps a blob, or the parts of an upload, from being collected.
    pub fn pin(self: &Arc<Self>, tag: Tag) -> Pin {
        self.downloads().entry(tag).or_insert((0, boot_clock_now())).0 += 1;
        Pin { intents: Arc::clone(self), tag }
    }

    /// A unique tag. Waits for the record only when tags are used faster than it is written.
    pub async fn take(self: &Arc<Self>) -> Result<Lease> {
        self.is_active.store(true, Ordering::Relaxed);
        loop {
            {
                let mut state = self.state();
                let taken = state.take();
                if state.end() - state.next < RANGE_TAGS / 2 {
                    self.low.notify_one();
                }
                if let Some(sequence) = taken {
                    return Ok(Lease { intents: Arc::clone(self), tag: Tag { writer: self.writer, sequence } });
                }
            }
            self.extend().await?;
        }
    }

    /// Records another range, unless there are enough tags by now.
    async fn extend(&self) -> Result<()> {
        let mut beat = self.writing.lock().await;
        let (first, end) = {
            let state = self.state();
            (state.end(), state.end() + RANGE_TAGS)
        };
        if first - self.state().next >= RANGE_TAGS / 2 {
            return Ok(());
        }
        self.write(&mut beat, Some((first, end))).await?;
        self.state().ranges.insert(end, Range { first, open: 0 });
        Ok(())
    }

    async fn write(&self, beat: &mut u64, more: Option<(u64, u64)>) -> Result<()> {
        *beat += 1;
        let ranges = {
            let mut state = self.state();
            state.forget_settled();
            state.assert_invariants();
            state.ranges.iter().map(|(end, range)| (range.first, *end)).chain(more).collect()
        };
        let record = WriterRecord { name: self.name.clone(), endpoint: self.endpoint.clone(), beat: *beat, ranges };
        let now = boot_clock_now();
        let is_long = |(tag, (_, since)): (&Tag, &(usize, Time))| (now.since(*since) >= PIN_AFTER).then_some(*tag);
        let pins: Vec<_> = self.downloads().iter().filter_map(is_long).collect();
        let expects_space = {
            let mut freed = self.freed();
            freed.1 = freed.0.is_expected(now);
            freed.1 && self.object.pool().cluster().map().daemons_support(Release::SIXTH)
        };
        let is_lasting = pins.is_empty() && !expects_space;
        let value = [
            encode(&record),
            encode(&WriterExtension { release: Release::CURRENT, pins }),
            encode(&true),
            encode(&true),
            encode(&true),
            if expects_space { encode(&true) } else { Bytes::new() },
        ]
        .concat();
        let entries = BTreeMap::from([(record_key(self.writer), value.into())]);
        // A gateway must stay alive on a full cluster, and removing a bucket needs a tag.
        let written = self.object.operate(OpBuilder::new().omap_set(entries).use_reserve().full_try()).await;
        let version = written.as_ref().ok().filter(|_| is_lasting).map_or(0, |success| success.user_version);
        self.idle_version.store(version, Ordering::Relaxed);
        let written = written.map(drop).map_err(Error::from);
        self.is_registered.fetch_or(written.is_ok(), Ordering::Release);
        if written.as_ref().err().is_none_or(|error| error.kind == ErrorKind::Full) {
            *self.last_reply.lock().unwrap_or_else(PoisonError::into_inner) = (boot_clock_now(), written.is_ok());
        }
        written
    }

    /// Writes the record, unless nothing has happened and no other client may wait for it.
    pub async fn heartbeat(&self) -> Result<()> {
        let is_idle =
            !self.is_active.swap(false, Ordering::Relaxed) && self.downloads().is_empty() && self.may_be_silent();
        // After a failed read, the write reports what is wrong.
        let is_unchanged = is_idle && self.is_unobserved().await == Ok(true);
        let (cluster, mut observers) = (self.object.pool().cluster(), self.observers.lock().await);
        if !is_unchanged {
            *observers = Observers::default();
        } else if cluster.map().clients_support(Release::SIXTH) || observers.are_absent(cluster).await {
            *self.last_reply.lock().unwrap_or_else(PoisonError::into_inner) = (boot_clock_now(), true);
            return Ok(());
        }
        self.write(&mut *self.writing.lock().await, None).await
    }

    async fn is_unobserved(&self) -> Result<bool> {
        let version = self.idle_version.load(Ordering::Relaxed);
        Ok(version != 0 && self.object.stat().await?.user_version == version && self.writers().await?.len() == 1)
    }

    /// Whether the cluster has recently replied to this gateway.
    pub fn reaches_cluster(&self) -> bool {
        boot_clock_now().since(self.last_reply.lock().unwrap_or_else(PoisonError::into_inner).0) < RENEWAL_AGE_MAX
    }

    /// Whether this gateway can renew its record. If it cannot, other gateways probably cannot either.
    pub fn is_renewed(&self) -> bool {
        self.reaches_cluster() && self.last_reply.lock().unwrap_or_else(PoisonError::into_inner).1
    }

    /// Renews the record for as long as the gateway lives. Ends with an error when the cluster refuses this gateway:
    /// another gateway has fenced it.
    pub async fn run(&self) -> Error {
        let mut beats = tokio::time::interval(BEAT_INTERVAL);
        beats.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let written = tokio::select! {
                _ = beats.tick() => self.heartbeat().await,
                () = self.outdated.notified() => {
                    beats.reset_immediately();
                    Ok(())
                }
                () = self.low.notified() => self.extend().await,
            };
            match written {
                Err(error) if error.kind == ErrorKind::Denied => return error.context("renew the gateway's record"),
                Err(error) => tracing::warn!(%error, "cannot renew the gateway's record"),
                Ok(()) => {}
            }
        }
    }

    /// Removes the record if every tag is settled. What is left is found by another gateway.
    pub async fn close(&self) -> Result<()> {
        let _writing = self.writing.lock().await;
        let open = {
            let mut state = self.state();
            // No tag is handed out any more.
            state.next = state.end();
            state.forget_settled();
            state.ranges.len()
        };
        if open > 0 {
            return Ok(());
        }
        self.is_registered.store(false, Ordering::Release);
        self.forget(self.writer).await
    }
}

/// A tag in use. If the lease is dropped unsettled, the tag stays in the record for an orphan scan.
#[derive(Debug)]
#[must_use = "a tag is settled once its data is named by an index or removed"]
pub struct Lease {
    intents: Arc<WriteIntents>,
    tag: Tag,
}

impl Lease {
    pub fn tag(&self) -> Tag {
        self.tag
    }

    /// What was written under the tag is named by an index, or removed, or nothing was written.
    pub fn settle(self) {
        self.intents.state().settle(self.tag.sequence);
    }
}

/// A running download.
#[derive(Debug)]
pub struct Pin {
    intents: Arc<WriteIntents>,
    tag: Tag,
}

impl Drop for Pin {
    fn drop(&mut self) {
        let mut downloads = self.intents.downloads();
        match downloads.get_mut(&self.tag) {
            Some((count, _)) if *count > 1 => *count -= 1,
            _ => drop(downloads.remove(&self.tag)),
        }
    }
}

fn decode_record(key: &[u8], value: &Bytes) -> Result<Writer> {
    let writer = key.try_into().map_err(|_| Error::damaged("the key of a gateway record is not a client id"))?;
    let (record, rest) = decode_with_rest(value)?;
    let (WriterExtension { release, pins }, rest) = match rest {
        [] => (WriterExtension { release: Release::FIRST, pins: Vec::new() }, rest),
        _ => decode_with_rest(rest)?,
    };
    let (knows_partitions, rest) = if rest.is_empty() { (false, rest) } else { decode_with_rest(rest)? };
    let (knows_replication, rest) = if rest.is_empty() { (false, rest) } else { decode_with_rest(rest)? };
    let (knows_inline, rest) = if rest.is_empty() { (false, rest) } else { decode_with_rest(rest)? };
    let (writer, expects_space) = (u64::from_be_bytes(writer), !rest.is_empty() && decode(rest)?);
    Ok(Writer { writer, record, release, pins, knows_partitions, knows_replication, knows_inline, expects_space })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_extensions_announce_partitions_replication_and_inline_data() {
        let stored = Bytes::from_static(b"\x01\x01n\x00\x03\x00\x01\x04\x00\x01\x01\x01\x01\x01\x01\x01\x01");
        let read = |length| decode_record(&record_key(7), &stored.slice(..length)).unwrap();
        let found = [6, 9, 11].map(read).map(|writer| (writer.release, writer.knows_partitions));
        assert_eq!(found, [(Release::FIRST, false), (Release::FOURTH, false), (Release::FOURTH, true)]);
        assert_eq!([11, 13].map(|length| read(length).knows_replication), [false, true]);
        assert_eq!([13, 15].map(|length| read(length).knows_inline), [false, true]);
        assert_eq!([15, 17].map(|length| read(length).expects_space), [false, true]);
    }

    #[test]
    fn a_range_is_forgotten_when_its_last_tag_is_settled() {
        let mut state = State { next: 1, ranges: BTreeMap::new() };
        assert_eq!(state.take(), None);
        state.ranges.insert(3, Range { first: 1, open: 0 });
        state.ranges.insert(5, Range { first: 3, open: 0 });
        assert_eq!([state.take(), state.take(), state.take()], [Some(1), Some(2), Some(3)]);
        state.settle(2);
        state.settle(3);
        state.forget_settled();
        assert_eq!(state.ranges.keys().copied().collect::<Vec<_>>(), [3, 5], "tag 1 is open, tag 4 not handed out");
        state.settle(1);
        state.forget_settled();
        assert_eq!(state.ranges.keys().copied().collect::<Vec<_>>(), [5]);
        assert_eq!([state.take(), state.take()], [Some(4), None]);
        state.settle(4);
        state.forget_settled();
        assert!(state.ranges.is_empty());
        assert_eq!(state.end(), 5, "numbers are not used again");
    }

    #[test]
    fn the_next_range_follows_the_last_tag_while_an_older_range_is_open() {
        let ranges = [(2, Range { first: 1, open: 0 }), (3, Range { first: 2, open: 0 })].into();
        let mut state = State { next: 1, ranges };
        assert_eq!([state.take(), state.take()], [Some(1), Some(2)]);
        state.settle(2);
        state.forget_settled();
        state.assert_invariants();
        assert_eq!((state.end(), state.take()), (3, None));
        assert_eq!([0, 1, 2, 3].map(|sequence| state.is_open(sequence)), [false, true, false, false]);
    }
}
