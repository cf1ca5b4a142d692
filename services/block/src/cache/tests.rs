//! A seeded simulation of the cache on a cluster that applies extents in any order, and sometimes fails one.
//!
//! Each write fills its range with its own number. The stored bytes are checked after every step, which covers a crash
//! of the client at any instant.

use std::sync::Arc;

use types::{Seed, SeededRandom};

use super::*;

const LAYOUT: Layout = Layout { order: 4 };
const SIZE: u64 = 64;
const WRITES_MAX: u64 = 6;

/// A mistake of the shell that the simulation must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    FailureIgnored,
    CompletedEarly,
    SentUnmerged,
    WaitSkipsNewestWrite,
    LimitIgnored,
}

/// A read or a flush, with the content at its start.
struct Wait {
    position: Position,
    range: Range<u64>,
    expected: Vec<u8>,
}

struct World {
    random: SeededRandom,
    bug: Option<Bug>,
    cache: WriteCache<Arc<()>>,
    /// The guard of each write, and whether the write was acknowledged early.
    guards: Vec<(Arc<()>, bool)>,
    in_flight: Vec<(u64, Extent)>,
    outcomes: BTreeMap<u64, Result<()>>,
    waits: Vec<Wait>,
    written: Vec<u8>,
    flushed: Vec<u8>,
    stored: Vec<u8>,
    has_failed: bool,
}

fn indexes(range: &Range<u64>) -> Range<usize> {
    in_memory(range.start)..in_memory(range.end)
}

impl World {
    fn new(seed: Seed, bug: Option<Bug>) -> Self {
        let (random, cache) = (SeededRandom::new(seed), WriteCache::new(LAYOUT));
        let [written, flushed, stored] = [(); 3].map(|()| vec![0; in_memory(SIZE)]);
        let (guards, in_flight, outcomes, waits, has_failed) = Default::default();
        Self { random, bug, cache, guards, in_flight, outcomes, waits, written, flushed, stored, has_failed }
    }

    fn range(&mut self) -> Range<u64> {
        let start = self.random.below(SIZE);
        start..SIZE.min(start + self.random.below(20))
    }

    fn send(&mut self, batches: impl IntoIterator<Item = Batch<Arc<()>>>) {
        for batch in batches {
            assert!(self.outcomes.insert(batch.object, Ok(())).is_none(), "an object has two batches");
            let extents = if self.bug == Some(Bug::SentUnmerged) { batch.writes.clone() } else { batch.extents() };
            self.in_flight.extend(extents.into_iter().map(|extent| (batch.object, extent)));
        }
    }

    fn write(&mut self, number: u8) {
        let (range, guard) = (self.range(), Arc::new(()));
        self.written[indexes(&range)].fill(number);
        let batches = self.cache.write(range.start, &vec![number; indexes(&range).len()].into(), &guard);
        self.send(batches);
        let is_early = self.cache.may_acknowledge(WRITES_MAX * WRITE_BYTES_MIN) || self.bug == Some(Bug::LimitIgnored);
        self.guards.push((guard, is_early));
    }

    fn begin_wait(&mut self) {
        let range = if self.random.chance(1, 2) { 0..SIZE } else { self.range() };
        let position = Position(self.cache.position().0 - u64::from(self.bug == Some(Bug::WaitSkipsNewestWrite)));
        self.waits.push(Wait { position, range, expected: self.written.clone() });
    }

    fn deliver(&mut self) {
        let (object, extent) = self.in_flight.swap_remove(in_memory(self.random.below(self.in_flight.len() as u64)));
        if self.random.chance(1, 1000) {
            self.has_failed = true;
            if self.bug != Some(Bug::FailureIgnored) {
                self.outcomes.entry(object).and_modify(|outcome| *outcome = Err(Error::damaged("planted")));
            }
        } else {
            self.stored[indexes(&extent.range())].copy_from_slice(&extent.data);
        }
        if (self.bug == Some(Bug::CompletedEarly) || self.in_flight.iter().all(|(other, _)| *other != object))
            && let Some(outcome) = self.outcomes.remove(&object)
        {
            let (_released, next) = self.cache.complete(object, outcome);
            self.send(next);
        }
    }

    fn check(&mut self) -> Result<(), &'static str> {
        for wait in take(&mut self.waits) {
            match self.cache.outcome(wait.position, &wait.range) {
                None => self.waits.push(wait),
                Some(Err(_)) => assert!(self.has_failed),
                Some(Ok(())) => {
                    indexes(&wait.range).for_each(|at| self.flushed[at] = self.flushed[at].max(wait.expected[at]))
                }
            }
        }
        let held = || self.guards.iter().filter(|(guard, _)| Arc::strong_count(guard) > 1);
        if self.stored.iter().zip(&self.flushed).any(|(stored, flushed)| stored < flushed) {
            Err("a flushed write is lost")
        } else if held().filter(|(_, is_early)| *is_early).count() as u64 > WRITES_MAX {
            Err("the limit is exceeded")
        } else if held().next().is_none() && !self.has_failed && self.stored != self.written {
            Err("a snapshot or the next owner would miss a write")
        } else {
            Ok(())
        }
    }

    fn run(mut self) -> Result<(), &'static str> {
        let speed = 2 + self.random.below(4);
        for number in 1..=u8::MAX {
            self.write(number);
            if self.random.chance(1, 4) {
                self.begin_wait();
            }
            self.check()?;
            while !self.in_flight.is_empty() && (number == u8::MAX || !self.random.chance(1, speed)) {
                self.deliver();
                self.check()?;
            }
        }
        assert!(self.waits.is_empty() && self.cache.queues.is_empty() && self.cache.bytes == 0);
        Ok(())
    }
}

#[test]
fn no_flushed_write_is_lost() {
    tests_kit::for_each_seed(0..tests_kit::count(100, 50_000), |seed| World::new(seed, None).run().unwrap());
}

#[test]
fn the_simulation_finds_planted_bugs() {
    for bug in
        [Bug::FailureIgnored, Bug::CompletedEarly, Bug::SentUnmerged, Bug::WaitSkipsNewestWrite, Bug::LimitIgnored]
    {
        assert!((0..200).any(|seed| World::new(Seed(seed), Some(bug)).run().is_err()), "{bug:?}");
    }
}
