//! What the store is asked for, and how long it takes.
//!
//! Commits become durable in the order in which they were asked for, so nothing but that order is kept. Besides their
//! latency the *cost* of work is measured, by which devices are compared: the time in which the device had anything to do,
//! divided by what it did. Latency grows with the load, cost does not; so a device that is being filled is not called slow.
//!
//! The shell bounds how much is asked for by taking no more events than its queue holds.

use std::{collections::VecDeque, time::Duration};

use osd_pg::Ticket;
use rustc_hash::FxHashMap;
use types::{ShardedPgId, StoreRead, Time};

use crate::symptoms::{Episodes, Summary};

/// Bytes that count as much as asking at all.
const BYTES_PER_UNIT: u64 = 64 << 10;
/// A device with requests that completes none for this long has stalled. A busy hard disk needs a tenth of it.
const STALL_MIN: Duration = Duration::from_secs(1);

type ReadId = (ShardedPgId, Ticket);

/// For whom a commit is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommitFor {
    /// A primary, and behind it a client, waits for this member's part of a write.
    Client,
    /// Nobody waits, or the answer to the client tells how long it took.
    Other,
}

#[derive(Debug, Clone, Copy)]
struct Commit {
    began: Time,
    whose: CommitFor,
    bytes: u64,
}

/// Commits and reads on their way.
#[derive(Debug)]
pub(crate) struct DeviceWork {
    commits: VecDeque<Commit>,
    reads: FxHashMap<ReadId, (Time, u64)>,
    /// The start of each class call. Calls read the store, but their time says little about the device's cost.
    calls: FxHashMap<ReadId, Time>,
    /// The oldest read or call, and since when it has been the oldest.
    oldest_read: Option<(ReadId, Time)>,
    /// When the device last completed a read.
    read_progress: Time,
    stalls: Episodes,
    /// When a commit last became durable, or the first was asked for.
    progress: Time,
    latencies: Duration,
    count: u32,
    /// Time in which there was something to do, up to `counted_to`, and what was done in it.
    busy: Duration,
    counted_to: Time,
    units: u64,
}

impl DeviceWork {
    /// Nothing.
    pub fn new(now: Time) -> Self {
        Self {
            commits: VecDeque::new(),
            reads: FxHashMap::default(),
            calls: FxHashMap::default(),
            oldest_read: None,
            read_progress: now,
            stalls: Episodes::new(STALL_MIN),
            progress: now,
            latencies: Duration::ZERO,
            count: 0,
            busy: Duration::ZERO,
            counted_to: now,
            units: 0,
        }
    }

    /// One more commit is asked for.
    pub fn begin_commit(&mut self, now: Time, whose: CommitFor, bytes: u64) {
        self.pass(now);
        if self.commits.is_empty() {
            self.progress = now;
        }
        self.commits.push_back(Commit { began: now, whose, bytes });
    }

    /// The oldest is durable. Says for whom it was and how long it took.
    pub fn end_commit(&mut self, now: Time) -> Option<(CommitFor, Duration)> {
        self.pass(now);
        let waiting_since = std::mem::replace(&mut self.progress, now);
        let Commit { began, whose, bytes } = self.commits.pop_front()?;
        self.stalls.note_wait(now, waiting_since);
        let took = now.since(began);
        self.latencies += took;
        self.count += 1;
        self.units += 1 + bytes / BYTES_PER_UNIT;
        Some((whose, took))
    }

    /// A group asks for something.
    pub fn begin_read(&mut self, now: Time, pg: ShardedPgId, ticket: Ticket, reads: &[StoreRead]) {
        self.pass(now);
        let bytes = |read: &StoreRead| match read {
            StoreRead::Data { extent, .. } | StoreRead::Stored { extent, .. } | StoreRead::Unchecked { extent, .. } => {
                extent.length
            }
            _ => 0,
        };
        // A scrub reads many objects with one request, and each costs the device as much as a request of its own.
        let further = reads.iter().filter(|read| matches!(read, StoreRead::Stored { .. })).skip(1).count() as u64;
        self.reads.insert((pg, ticket), (now, reads.iter().map(bytes).sum::<u64>() + further * BYTES_PER_UNIT));
    }

    /// It was answered. What was answered at once came from memory, and says nothing of the device.
    pub fn end_read(&mut self, now: Time, pg: ShardedPgId, ticket: Ticket) {
        self.pass(now);
        self.oldest_read.take_if(|(oldest, _)| *oldest == (pg, ticket));
        if let Some((began, bytes)) = self.reads.remove(&(pg, ticket)).filter(|(began, _)| *began < now) {
            self.units += 1 + bytes / BYTES_PER_UNIT;
            self.stalls.note_wait(now, began.max(self.read_progress).max(self.progress));
            self.read_progress = now;
        }
    }

    pub fn begin_call(&mut self, now: Time, pg: ShardedPgId, ticket: Ticket) {
        self.calls.insert((pg, ticket), now);
    }

    pub fn end_call(&mut self, pg: ShardedPgId, ticket: Ticket) {
        self.oldest_read.take_if(|(oldest, _)| *oldest == (pg, ticket));
        self.calls.remove(&(pg, ticket));
    }

    /// Finds the oldest read, if the previous one has completed. The OSD calls this once per heartbeat interval, so
    /// that the data path keeps no order of reads.
    pub fn watch_reads(&mut self, now: Time) {
        if self.oldest_read.is_none() {
            self.oldest_read = self.pending_reads().min().map(|(_, read)| (read, now));
        }
    }

    /// For how long the same read has been the oldest. This stays short on an overloaded device, however long its
    /// queue is, and grows if a single read hangs while others complete.
    pub fn read_age(&self, now: Time) -> Duration {
        self.oldest_read.map_or(Duration::ZERO, |(_, since)| now.since(since))
    }

    /// The start of the oldest incomplete commit.
    pub fn oldest_commit(&self) -> Option<Time> {
        self.commits.front().map(|commit| commit.began)
    }

    /// The start of the oldest incomplete read or call.
    pub fn oldest_read(&self) -> Option<Time> {
        self.pending_reads().min().map(|(began, _)| began)
    }

    fn pending_reads(&self) -> impl Iterator<Item = (Time, ReadId)> {
        let reads = self.reads.iter().map(|(read, (began, _))| (*began, *read));
        reads.chain(self.calls.iter().map(|(call, began)| (*began, *call)))
    }

    /// The recent stalls, if there were any.
    pub fn stalls(&self, now: Time) -> Option<Summary> {
        self.stalls.summary(now)
    }

    /// For how long the device has been busy without finishing a commit.
    pub fn progress_age(&self, now: Time) -> Duration {
        if self.commits.is_empty() { Duration::ZERO } else { now.since(self.progress) }
    }

    /// The mean latency of commits since the last question; nothing when there were none.
    pub fn take_commit_latency(&mut self) -> Duration {
        let mean = self.latencies.checked_div(self.count).unwrap_or_default();
        (self.latencies, self.count) = (Duration::ZERO, 0);
        mean
    }

    /// For how long the device has had requests since its cost was last taken.
    pub fn busy_time(&mut self, now: Time) -> Duration {
        self.pass(now);
        self.busy
    }

    /// What a unit of work has cost since the last question; nothing when none was done.
    pub fn take_cost(&mut self, now: Time) -> Duration {
        self.pass(now);
        if self.units == 0 {
            // What has not ended yet counts with what ends with it.
            return Duration::ZERO;
        }
        let nanoseconds = self.busy.as_nanos() / u128::from(self.units);
        (self.busy, self.units) = (Duration::ZERO, 0);
        Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(u64::MAX))
    }

    fn pass(&mut self, now: Time) {
        if !self.commits.is_empty() || !self.reads.is_empty() {
            self.busy += now.since(self.counted_to);
        }
        self.counted_to = self.counted_to.max(now);
    }
}

#[cfg(test)]
mod tests {
    use types::{Extent, ObjectId, PoolId};

    use super::*;

    fn at(milliseconds: u64) -> Time {
        Time::from_milliseconds(milliseconds)
    }

    #[test]
    fn commits_end_in_their_order_and_a_stuck_device_shows() {
        let mut work = DeviceWork::new(at(0));
        assert_eq!(work.progress_age(at(1_000)), Duration::ZERO);
        work.begin_commit(at(1_000), CommitFor::Client, 0);
        work.begin_commit(at(1_010), CommitFor::Other, 0);
        assert_eq!(work.progress_age(at(1_500)), Duration::from_millis(500));
        assert_eq!(work.end_commit(at(1_500)), Some((CommitFor::Client, Duration::from_millis(500))));
        assert_eq!(work.progress_age(at(1_510)), Duration::from_millis(10));
        assert_eq!(work.end_commit(at(1_510)), Some((CommitFor::Other, Duration::from_millis(500))));
        assert_eq!(work.take_commit_latency(), Duration::from_millis(500));
        assert_eq!(work.take_commit_latency(), Duration::ZERO);
        assert_eq!(work.end_commit(at(2_000)), None);
    }

    #[test]
    fn a_device_under_load_costs_no_more_than_an_idle_one() {
        let mut work = DeviceWork::new(at(0));
        // One small commit every 100 ms, which takes 8.
        for round in 0..10 {
            work.begin_commit(at(round * 100), CommitFor::Other, 100);
            work.end_commit(at(round * 100 + 8));
        }
        assert_eq!(work.take_cost(at(1_000)), Duration::from_millis(8));
        // Eight at a time of 4 MiB, which take 320 ms together: a latency forty times as long.
        for round in 0..10 {
            (0..8).for_each(|_| work.begin_commit(at(1_000 + round * 320), CommitFor::Other, 4 << 20));
            (0..8).for_each(|_| assert!(work.end_commit(at(1_320 + round * 320)).is_some()));
        }
        assert!(work.take_commit_latency() > Duration::from_millis(100));
        assert!(work.take_cost(at(4_200)) < Duration::from_millis(1));
        assert_eq!(work.take_cost(at(5_000)), Duration::ZERO);
    }

    #[test]
    fn a_long_queue_is_no_hang_and_no_stall_but_one_hung_read_shows() {
        let pg = ShardedPgId::from(types::PgId { pool: PoolId(1), seed: 0 });
        let mut work = DeviceWork::new(at(0));
        // Each request takes 20 s, and one completes every half second.
        let serve = |work: &mut DeviceWork, steps: std::ops::Range<u64>, hung: u64| {
            let mut longest = Duration::ZERO;
            for step in steps {
                let now = at(step * 500);
                work.begin_read(now, pg, Ticket(step + 40), &[]);
                work.begin_commit(now, CommitFor::Other, 0);
                longest = longest.max(work.read_age(now));
                if step != hung {
                    work.end_read(now, pg, Ticket(step));
                }
                work.end_commit(now);
                work.watch_reads(now);
            }
            longest
        };
        (0..40).for_each(|ticket| work.begin_read(at(0), pg, Ticket(ticket), &[]));
        (0..40).for_each(|_| work.begin_commit(at(0), CommitFor::Other, 0));
        assert_eq!(serve(&mut work, 0..100, 100), Duration::from_millis(500));
        assert_eq!(work.stalls(at(50_000)), None);
        assert_eq!(serve(&mut work, 100..120, 100), Duration::from_secs(10));
        work.end_read(at(60_000), pg, Ticket(100));
        assert_eq!(work.read_age(at(60_000)), Duration::ZERO);
    }

    #[test]
    fn reads_and_commits_that_wait_together_are_one_stall() {
        let pg = ShardedPgId::from(types::PgId { pool: PoolId(1), seed: 0 });
        let mut work = DeviceWork::new(at(0));
        work.begin_commit(at(5_000), CommitFor::Client, 0);
        work.begin_read(at(5_000), pg, Ticket(1), &[]);
        work.end_read(at(8_000), pg, Ticket(1));
        work.end_commit(at(8_001));
        let stalls = work.stalls(at(9_000)).unwrap();
        assert_eq!((stalls.count, stalls.total), (1, Duration::from_secs(3)));
    }

    #[test]
    fn what_is_answered_from_memory_tells_nothing() {
        let pg = ShardedPgId::from(types::PgId { pool: PoolId(1), seed: 0 });
        let read = |offset| StoreRead::Data {
            object: ObjectId::pg_meta(pg.stored()),
            extent: Extent { offset, length: 4096 },
        };
        let mut work = DeviceWork::new(at(0));
        work.begin_read(at(10), pg, Ticket(1), &[read(0)]);
        work.end_read(at(10), pg, Ticket(1));
        assert_eq!(work.take_cost(at(20)), Duration::ZERO);
        work.begin_read(at(30), pg, Ticket(2), &[read(0), read(4096)]);
        work.end_read(at(45), pg, Ticket(2));
        assert_eq!(work.take_cost(at(50)), Duration::from_millis(15));
    }
}
