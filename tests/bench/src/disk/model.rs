//! The timing of a hard disk and of a consumer SSD, as a pure state machine. Times are in seconds.
//!
//! Both have a volatile write cache, and no request passes a flush. The hard disk serves the request that its head
//! reaches first. The model has no zones, no read cache and no FUA, and was not compared with a physical disk.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use crate::figures::number;

pub(super) const DISK_BYTES: u64 = 2 << 40;
/// With [`ROTATION`], 180 MiB/s.
const TRACK_BYTES: u64 = 3 << 19;
const ROTATION: f64 = 60.0 / 7200.0;
const SEEK_MIN: f64 = 0.001;
const SEEK_MAX: f64 = 0.015;
const SSD_BYTES_PER_SECOND: u64 = 500 << 20;
const SSD_FLUSH: f64 = 0.002;
const CACHE_BYTES: u64 = 64 << 20;
const CACHE_WRITES: usize = 256;
/// How long a hard disk leaves a few writes in its cache, if no flush follows.
const CACHE_DELAY: f64 = 0.1;
/// Reads that the disk reorders.
const QUEUE_DEPTH: usize = 32;
/// A request that has waited this long goes first.
const WAIT_MAX: f64 = 0.5;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Medium {
    Hdd,
    Ssd,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Read,
    Write,
    Flush,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Counters {
    /// Those that follow a write.
    pub flushes: u64,
    /// Waits of a millisecond or more for the head or the sector.
    pub seeks: u64,
    pub busy_seconds: f64,
}

pub(super) struct Job<R> {
    pub operation: Operation,
    pub offset: u64,
    pub bytes: u64,
    pub arrived: f64,
    /// `None` for a write that is in the cache.
    pub reply: Option<R>,
}

pub(super) struct Model<R> {
    pub counters: Counters,
    medium: Medium,
    queue: Vec<Job<R>>,
    /// The reply that is due at `free_at`.
    running: Option<R>,
    free_at: f64,
    head: u64,
    was_reading: bool,
    is_dirty: bool,
}

impl<R> Model<R> {
    pub fn new(medium: Medium) -> Self {
        let (counters, queue, running, free_at, head, was_reading, is_dirty) = Default::default();
        Self { counters, medium, queue, running, free_at, head, was_reading, is_dirty }
    }

    pub fn submit(&mut self, job: Job<R>) {
        self.queue.push(job);
    }

    /// Returns the replies that are due, and the time of the next call; infinity if the disk has no work.
    pub fn advance(&mut self, now: f64) -> (Vec<R>, f64) {
        let mut replies = Vec::new();
        loop {
            let write_back_at = self.fill_cache(&mut replies);
            if self.free_at > now {
                return (replies, self.free_at);
            }
            replies.extend(self.running.take());
            match self.choose(write_back_at, now) {
                Some((index, start)) => self.start(index, start),
                None => return (replies, write_back_at),
            }
        }
    }

    /// Acknowledges the writes that fit into the cache, and returns when its write-back begins.
    fn fill_cache(&mut self, replies: &mut Vec<R>) -> f64 {
        let (mut due, mut bytes) = (f64::INFINITY, 0);
        for (count, job) in self.queue.iter_mut().filter(|job| job.operation != Operation::Read).enumerate() {
            if job.operation == Operation::Flush {
                return due.min(job.arrived);
            }
            bytes += job.bytes;
            replies.extend(job.reply.take_if(|_| bytes <= CACHE_BYTES && count < CACHE_WRITES));
            let is_streaming = job.offset == self.head && job.arrived <= self.free_at;
            let waits =
                self.medium == Medium::Hdd && !is_streaming && bytes < CACHE_BYTES / 8 && count < CACHE_WRITES / 2;
            due = due.min(job.arrived + if waits { CACHE_DELAY } else { 0.0 });
        }
        due
    }

    /// The next job and its start, which can lie in the past: a late caller does not slow the disk.
    fn choose(&self, write_back_at: f64, now: f64) -> Option<(usize, f64)> {
        let first = self.queue.first()?;
        if first.operation == Operation::Flush
            || (first.operation == Operation::Read && self.free_at > first.arrived + WAIT_MAX)
        {
            return Some((0, self.free_at.max(first.arrived)));
        }
        let ahead = || self.queue.iter().enumerate().take_while(|(_, job)| job.operation != Operation::Flush);
        let reads = ahead().filter(|(_, job)| job.operation == Operation::Read).take(QUEUE_DEPTH);
        let cached = ahead().filter(|(_, job)| job.reply.is_none() && write_back_at <= now);
        let candidates = reads.chain(cached).map(|(index, job)| {
            let start = self.free_at.max(job.arrived).max(if job.reply.is_none() { write_back_at } else { 0.0 });
            (start + self.positioning(job, start), index, start)
        });
        let best = candidates.min_by(|one, other| one.0.total_cmp(&other.0).then(one.1.cmp(&other.1)));
        best.map(|(_, index, start)| (index, start))
    }

    /// The seek and the wait for the sector. Read-ahead spares a late sequential read the rotation.
    fn positioning(&self, job: &Job<R>, start: f64) -> f64 {
        let is_read_ahead = job.operation == Operation::Read && self.was_reading;
        if self.medium == Medium::Ssd || (job.offset == self.head && (is_read_ahead || start <= self.free_at)) {
            return 0.0;
        }
        let seek = match (job.offset / TRACK_BYTES).abs_diff(self.head / TRACK_BYTES) {
            0 => 0.0,
            tracks => SEEK_MIN + (SEEK_MAX - SEEK_MIN) * (number(tracks * TRACK_BYTES) / number(DISK_BYTES)).sqrt(),
        };
        let angle = (number(job.offset) - number(self.head)) / number(TRACK_BYTES);
        seek + (angle - (start - self.free_at + seek) / ROTATION).rem_euclid(1.0) * ROTATION
    }

    fn start(&mut self, index: usize, start: f64) {
        let job = self.queue.remove(index);
        let time = if job.operation == Operation::Flush {
            let is_dirty = std::mem::take(&mut self.is_dirty);
            self.counters.flushes += u64::from(is_dirty);
            if is_dirty && self.medium == Medium::Ssd { SSD_FLUSH } else { 0.0 }
        } else {
            let wait = self.positioning(&job, start);
            self.counters.seeks += u64::from(wait >= SEEK_MIN);
            (self.head, self.was_reading) = (job.offset + job.bytes, job.operation == Operation::Read);
            self.is_dirty |= job.operation == Operation::Write;
            let rate = match self.medium {
                Medium::Hdd => number(TRACK_BYTES) / ROTATION,
                Medium::Ssd => number(SSD_BYTES_PER_SECOND),
            };
            wait + number(job.bytes) / rate
        };
        self.running = job.reply;
        self.counters.busy_seconds += time;
        // The platter's angle follows from the end of the last transfer.
        if time > 0.0 {
            self.free_at = start + time;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Operation::{Flush, Read, Write},
        *,
    };
    use crate::load::pick;

    /// Repetitions of these operations per second. The client takes 50 µs for each request.
    fn rate(medium: Medium, operations: &[Operation], bytes: u64, depth: usize, offset: fn(u64) -> u64) -> f64 {
        let (mut model, mut now, mut in_flight) = (Model::new(medium), 0.0, 0);
        for number in 0..1000 {
            for &operation in operations {
                now += 50e-6;
                model.submit(Job { operation, offset: offset(number), bytes, arrived: now, reply: Some(()) });
                in_flight += 1;
                while in_flight == depth {
                    let (replies, next) = model.advance(now);
                    in_flight -= replies.len();
                    now = if replies.is_empty() { next } else { now };
                }
            }
        }
        1000.0 / now
    }

    #[test]
    fn the_models_have_the_rates_of_their_disks() {
        let random = |number| u64::from(pick(number, 1 << 29)) << 12;
        for (found, expected) in [
            (rate(Medium::Hdd, &[Read], 4096, 1, random), 70.0..90.0),
            (rate(Medium::Hdd, &[Read], 4096, 32, random), 150.0..250.0),
            (rate(Medium::Hdd, &[Write, Flush], 4096, 1, |number| number << 12), 115.0..121.0),
            (rate(Medium::Hdd, &[Read], 1 << 20, 1, |number| number << 20), 175.0..181.0),
            (rate(Medium::Hdd, &[Write], 1 << 20, 1, |number| number << 20), 180.0..195.0),
            (rate(Medium::Ssd, &[Write, Flush], 4096, 1, random), 450.0..500.0),
        ] {
            assert!(expected.contains(&found), "{found} is not in {expected:?}");
        }
    }
}
