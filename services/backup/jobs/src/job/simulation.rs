//! Workers that crash, freeze and disagree about the time, and an operator, on one job. Every step of a worker is
//! separate, and its writes to the cluster arrive late.

use std::collections::BTreeSet;

use serde_json::json;
use tests_kit::{count, for_each_seed};
use types::{Seed, SeededRandom};

use super::{Definition, Event, Job, Progress, State};

const LEASE_MS: u64 = 3000;
const INTERVAL_MS: u64 = 20_000;
/// The checkpoint counts steps. A run succeeds when it reaches a multiple of this.
const STEPS: u64 = 10;

#[derive(Clone, Copy)]
enum Phase {
    Idle,
    Fencing(Option<u64>),
    Acquiring(Option<u64>),
    Working { step: u64 },
    Finishing,
}

struct Worker {
    phase: Phase,
    client: u64,
    skew_ms: u64,
    frozen_until_ms: u64,
}

struct World {
    random: SeededRandom,
    now_ms: u64,
    job: Job,
    workers: Vec<Worker>,
    clients: u64,
    /// False plants a bug.
    fences: bool,
    fenced: BTreeSet<u64>,
    /// The clients in the order in which they got the lease.
    holders: Vec<u64>,
    in_flight: Vec<u64>,
    /// Writes that arrived after a successor had begun.
    late_writes: u64,
}

impl World {
    fn new(seed: Seed, fences: bool) -> Self {
        let mut random = SeededRandom::new(seed);
        let worker = |_| Worker { phase: Phase::Idle, client: 0, skew_ms: random.below(500), frozen_until_ms: 0 };
        let workers = (0..3).map(worker).collect();
        let job = Job::new(Definition { interval_ms: Some(INTERVAL_MS), ..Definition::new("test", json!(0), 1000) });
        let (fenced, holders, in_flight) = Default::default();
        Self { random, now_ms: 1, job, workers, clients: 0, fences, fenced, holders, in_flight, late_writes: 0 }
    }

    fn saved_step(&self) -> u64 {
        self.job.checkpoint().as_u64().unwrap_or(0)
    }

    fn apply(&mut self, event: Event, now_ms: u64) -> bool {
        let (before, step) = (self.job.clone(), self.saved_step());
        let is_applied = self.job.handle(event, now_ms).is_ok();
        assert!(is_applied || self.job == before, "a refused event has changed the job");
        assert!(self.saved_step() >= step, "the checkpoint has gone back");
        assert_eq!(Job::decode(&self.job.encode()).unwrap(), self.job);
        is_applied
    }

    fn deliver(&mut self, client: u64) {
        self.late_writes += u64::from(!self.fenced.contains(&client) && self.holders.last() != Some(&client));
    }

    fn step(&mut self, at: usize) -> Phase {
        let Worker { phase, client, skew_ms, .. } = self.workers[at];
        let now_ms = self.now_ms + skew_ms;
        match phase {
            Phase::Idle if self.job.is_claimable(now_ms) => {
                self.clients += 1;
                self.workers[at].client = self.clients;
                Phase::Fencing(self.job.lease().map(|lease| lease.client))
            }
            Phase::Idle => Phase::Idle,
            Phase::Fencing(previous) => {
                self.fenced.extend(previous.filter(|_| self.fences));
                Phase::Acquiring(previous)
            }
            Phase::Acquiring(fenced) => {
                if !self.apply(Event::Acquire { client, worker: at.to_string(), lease_ms: LEASE_MS, fenced }, now_ms) {
                    return Phase::Idle;
                }
                assert_eq!(self.job.state(now_ms), State::Running);
                self.holders.push(client);
                Phase::Working { step: self.saved_step() }
            }
            Phase::Working { step } => {
                self.in_flight.push(client);
                let renewal = Event::Renew { client, lease_ms: LEASE_MS, progress: Progress::default() };
                if !self.apply(renewal, now_ms) || self.job.state(now_ms) == State::Paused {
                    self.apply(Event::Abandon { client }, now_ms);
                    return Phase::Idle;
                }
                assert_eq!(self.holders.last(), Some(&client), "two runs hold the lease");
                assert!(self.apply(Event::Checkpoint { client, checkpoint: json!(step + 1) }, now_ms));
                if (step + 1) % STEPS == 0 { Phase::Finishing } else { Phase::Working { step: step + 1 } }
            }
            Phase::Finishing => {
                // A run that ends by itself has awaited its writes.
                for _ in 0..self.in_flight.extract_if(.., |other| *other == client).count() {
                    self.deliver(client);
                }
                let fails = self.fenced.contains(&client) || self.random.chance(1, 20);
                let result = if fails { Err("failed".to_owned()) } else { Ok(String::new()) };
                if self.apply(Event::Finish { client, result }, now_ms) && !fails {
                    assert!(
                        self.job.next_run_ms().is_some_and(|next| next > now_ms && next - now_ms <= 2 * INTERVAL_MS)
                    );
                }
                Phase::Idle
            }
        }
    }

    fn run(&mut self, duration_ms: u64, has_faults: bool) {
        let end_ms = self.now_ms + duration_ms;
        while self.now_ms < end_ms {
            self.now_ms += self.random.below(200);
            let at = usize::try_from(self.random.below(3)).unwrap();
            match if has_faults { self.random.below(200) } else { u64::MAX } {
                0..4 => self.workers[at].phase = Phase::Idle,
                4..8 => self.workers[at].frozen_until_ms = self.now_ms + self.random.below(4 * LEASE_MS),
                8 => assert!(self.apply(Event::Pause, self.now_ms) && self.job.deadline().is_none()),
                9..14 => assert!(self.apply(Event::Resume, self.now_ms)),
                14..17 => _ = self.apply(Event::Trigger, self.now_ms),
                17 => assert!(self.apply(Event::Redefine(self.job.definition().clone()), self.now_ms)),
                _ if self.workers[at].frozen_until_ms > self.now_ms => {}
                _ => self.workers[at].phase = self.step(at),
            }
            if self.random.chance(1, 10)
                && let Some(client) = self.in_flight.pop()
            {
                self.deliver(client);
            }
        }
    }

    fn is_overdue(&self) -> bool {
        self.job.is_overdue(self.now_ms)
    }
}

#[test]
fn no_write_of_a_run_follows_its_successor_and_the_job_recovers() {
    for_each_seed(0..count(40, 5000), |seed| {
        let mut world = World::new(seed, true);
        world.run(200_000, true);
        world.apply(Event::Resume, world.now_ms);
        let successes = world.job.successes();
        world.run(10 * INTERVAL_MS, false);
        assert_eq!(world.late_writes, 0);
        assert!(world.job.successes() >= successes + 4);
        assert!(!world.is_overdue() || world.job.failures() > 0);
        // All workers are lost.
        world.now_ms += 6 * INTERVAL_MS;
        assert!(world.is_overdue());
    });
}

#[test]
fn the_simulation_finds_a_missing_fence() {
    let late_writes = |seed| {
        let mut world = World::new(Seed(seed), false);
        world.run(200_000, true);
        world.late_writes
    };
    assert!((0..20).any(|seed| late_writes(seed) > 0));
}

#[test]
fn a_record_has_fixed_bytes() {
    let mut job = Job::new(Definition { interval_ms: Some(60_000), ..Definition::new("kind", json!({"a": 1}), 1000) });
    let acquire = |client| Event::Acquire { client, worker: "a".to_owned(), lease_ms: 30, fenced: None };
    job.handle(acquire(7), 2000).unwrap();
    job.handle(Event::Finish { client: 7, result: Ok("done".to_owned()) }, 130_000).unwrap();
    assert!(job.handle(acquire(8), 180_999).is_err());
    job.handle(acquire(8), 181_000).unwrap();
    let expected = concat!(
        r#"{"version":1,"definition":{"kind":"kind","spec":{"a":1},"start_ms":1000,"interval_ms":60000,"#,
        r#""bytes_per_second":null},"due_ms":181000,"is_paused":false,"lease":{"client":8,"worker":"a","#,
        r#""until_ms":181030},"checkpoint":null,"progress":{"done":0,"total":0},"last":{"finished_ms":130000,"#,
        r#""is_success":true,"message":"done"},"last_success_ms":130000,"successes":1,"failures":0,"retry_ms":0}"#
    );
    assert_eq!(String::from_utf8(job.encode()).unwrap(), expected);
    assert!(Job::decode(expected.replace(r#""version":1"#, r#""version":2"#).as_bytes()).is_err());
}
