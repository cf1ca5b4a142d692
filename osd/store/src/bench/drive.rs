//! Keeping so many operations in flight, and their latencies.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Condvar, Mutex, MutexGuard,
        mpsc::{SyncSender, sync_channel},
    },
    time::Duration,
};

use types::{Result, StoreRead, Transaction};

use crate::{
    clock::now,
    disk::DiskStore,
    object_store::{ObjectStore, ReadCallback, TryRead},
    turn::{Then, Wake, submit_turn},
};

/// What a drive found.
pub(super) struct Driven {
    /// Time until the last operation had ended.
    pub time: Duration,
    /// Of each operation, in nanoseconds, ascending.
    pub latencies: Vec<u64>,
}

impl Driven {
    fn new(time: Duration, mut latencies: Vec<u64>) -> Self {
        latencies.sort_unstable();
        Self { time, latencies }
    }

    /// The latency in microseconds that so many thousandths of the operations kept below.
    pub fn percentile(&self, thousandths: usize) -> f64 {
        let rank = (self.latencies.len() * thousandths).div_ceil(1000).max(1);
        self.latencies.get(rank - 1).copied().unwrap_or(0) as f64 / 1e3
    }

    pub fn mean(&self) -> f64 {
        let sum: u64 = self.latencies.iter().sum();
        sum as f64 / 1e3 / self.latencies.len().max(1) as f64
    }
}

/// How long operations took that have ended and whose result nobody has looked at.
#[derive(Default)]
struct Ended {
    queue: Mutex<VecDeque<Result<Duration>>>,
    arrived: Condvar,
}

impl Ended {
    fn queue(&self) -> MutexGuard<'_, VecDeque<Result<Duration>>> {
        self.queue.lock().expect("no holder of this lock panics")
    }

    /// The operation ends now; until its driver wakes up is not the store's time.
    fn push(&self, begun: Duration, result: Result<()>, wake: Wake) {
        let took = result.map(|()| now() - begun);
        self.queue().push_back(took);
        if wake == Wake::Now {
            self.arrived.notify_one();
        }
    }

    fn take(&self) -> VecDeque<Result<Duration>> {
        let waited = self.arrived.wait_while(self.queue(), |queue| queue.is_empty());
        std::mem::take(&mut *waited.expect("no holder of this lock panics"))
    }
}

/// Submits transactions from this thread, `depth` in flight, for so long or as long as there are any. The way an OSD does: in turns,
/// each with as many as have ended.
pub(super) fn write(
    store: &dyn ObjectStore,
    depth: usize,
    time: Duration,
    mut next: impl FnMut() -> Option<Transaction>,
) -> Result<Driven> {
    let ended = Arc::new(Ended::default());
    let start = now();
    let (mut latencies, mut turn) = (Vec::new(), Vec::new());
    let (mut in_flight, mut last) = (0, start);
    loop {
        let room = if last - start < time { depth - in_flight } else { 0 };
        let (begun, hears) = (now(), Arc::clone(&ended));
        turn.extend(std::iter::from_fn(&mut next).take(room).map(|transaction| (begun, transaction)));
        in_flight += turn.len();
        submit_turn(store, &mut turn, Then::Wait, move |begun, result, wake| hears.push(begun, result, wake));
        if in_flight == 0 {
            return Ok(Driven::new(last - start, latencies));
        }
        let done = ended.take();
        last = now();
        for took in done {
            latencies.push(nanoseconds(took?));
            in_flight -= 1;
        }
    }
}

/// Reads, `depth` in flight, for so long, the way an OSD does: what is in memory at once, what only the device has without a
/// thread that waits for it, and the rest on other threads. Where one read ends the next begins. `next` gets a number that
/// counts up.
pub(super) fn read(
    store: &Arc<DiskStore>,
    depth: usize,
    time: Duration,
    next: impl Fn(u64) -> StoreRead + Send + Sync + 'static,
) -> Result<Driven> {
    let (waiting, waits) = sync_channel(depth);
    let (store, next, begin) = (Arc::clone(store), Box::new(next), now());
    let reading =
        Arc::new(Reading { store, next, begin, time, waiting, found: Mutex::default(), ended: Condvar::new() });
    let waits = Mutex::new(waits);
    std::thread::scope(|scope| {
        for _ in 0..depth {
            scope.spawn(|| {
                loop {
                    let taken = waits.lock().expect("no holder of this lock panics").recv();
                    let Ok((store, read, done)) = taken else { return };
                    done(store.read(&read));
                }
            });
        }
        (0..depth).for_each(|_| reading.go_on());
        let ended = reading.ended.wait_while(reading.found(), |found| found.readers_ended < depth);
        let found = std::mem::take(&mut *ended.expect("no holder of this lock panics"));
        drop(reading);
        found.result.map(|()| Driven::new(now() - begin, found.latencies))
    })
}

/// A read for a thread that waits, and who is told.
type Waiting = (Arc<DiskStore>, StoreRead, ReadCallback);

/// What all readers of a drive share.
struct Reading {
    store: Arc<DiskStore>,
    next: Box<dyn Fn(u64) -> StoreRead + Send + Sync>,
    begin: Duration,
    time: Duration,
    waiting: SyncSender<Waiting>,
    found: Mutex<Found>,
    ended: Condvar,
}

struct Found {
    /// Reads begun.
    number: u64,
    latencies: Vec<u64>,
    readers_ended: usize,
    result: Result<()>,
}

impl Default for Found {
    fn default() -> Self {
        Self { number: 0, latencies: Vec::new(), readers_ended: 0, result: Ok(()) }
    }
}

impl Reading {
    fn found(&self) -> MutexGuard<'_, Found> {
        self.found.lock().expect("no holder of this lock panics")
    }

    /// One reader: reads until it has to wait for the store, whose answer lets it go on, or the time is over.
    fn go_on(self: &Arc<Self>) {
        loop {
            let begun = now();
            let number = {
                let mut found = self.found();
                if found.result.is_err() || begun - self.begin >= self.time {
                    found.readers_ended += 1;
                    return self.ended.notify_one();
                }
                found.number += 1;
                found.number
            };
            let read = (self.next)(number);
            let way = self.store.try_read(&read);
            if let TryRead::Answer(result) = way {
                self.note(begun, result.map(drop));
                continue;
            }
            let reader = Arc::clone(self);
            let done: ReadCallback = Box::new(move |result| {
                reader.note(begun, result.map(drop));
                reader.go_on();
            });
            if let TryRead::OnDevice(begin) = way {
                return begin(None, done);
            }
            let sent = self.waiting.send((Arc::clone(&self.store), read, done));
            return sent.expect("the threads listen until the last reader is gone");
        }
    }

    fn note(&self, begun: Duration, result: Result<()>) {
        let mut found = self.found();
        found.latencies.push(nanoseconds(now() - begun));
        if result.is_err() {
            found.result = result;
        }
    }
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_those_of_all_operations() {
        let driven = Driven::new(Duration::from_secs(1), (1..=1000).rev().map(|us| us * 1000).collect());
        assert_eq!(driven.percentile(500), 500.0);
        assert_eq!(driven.percentile(999), 999.0);
        assert_eq!(driven.mean(), 500.5);
        let one = Driven::new(Duration::from_secs(1), vec![5000]);
        assert_eq!((one.percentile(500), one.percentile(999)), (5.0, 5.0));
    }
}
