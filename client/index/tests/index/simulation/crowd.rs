//! Many writers in a few processes fill an index, in virtual time. The work per split must not grow with their number.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    rc::Rc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use client::classes::index::{LeafRead, LeafWrite, Reply, State, decode};
use index::{Batch, ExtendedIndex, Index, Request, Settings, Transport, Update};
use types::{Result, Seed, SeededRandom};

use crate::memory::{Direct, now, scan_all};

const KEYS_PER_WRITER: u64 = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// The writers of a process do not wait for each other.
    NoSingleFlight,
    /// A process does not wait for another one.
    NoBackoff,
    /// Both: each blocked writer performs the split.
    EveryWriterSplits,
}

struct World {
    store: Direct,
    bug: Option<Bug>,
    random: RefCell<SeededRandom>,
    latency_max_ms: u64,
    now: Cell<Duration>,
    timers: RefCell<BTreeSet<Duration>>,
    /// How often each step of each split was attempted.
    begins: RefCell<BTreeMap<String, u64>>,
    exports: RefCell<BTreeMap<String, u64>>,
    events: RefCell<BTreeSet<&'static str>>,
}

impl World {
    async fn wait(&self, duration: Duration) {
        let end = self.now.get() + duration;
        self.timers.borrow_mut().insert(end);
        poll_fn(|_| if self.now.get() >= end { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    async fn travel(&self) {
        let latency = 1 + self.random.borrow_mut().below(self.latency_max_ms);
        self.wait(Duration::from_millis(latency)).await;
    }

    fn deliver(&self, request: &Request) -> Result<Bytes> {
        let mut store = self.store.0.borrow_mut();
        let state = store.objects.get(&request.object).and_then(|object| Some(object.leaf()?.state));
        let output = store.run(request)?;
        if request.method == "leaf_write"
            && let LeafWrite::Begin { epoch, .. } = decode(&request.input)?
        {
            *self.begins.borrow_mut().entry(format!("{} epoch {epoch}", request.object)).or_default() += 1;
        }
        if request.method == "leaf_read"
            && let (LeafRead::Export(target), Some(State::Copying(split))) = (decode(&request.input)?, &state)
        {
            let page = format!("page {:?} of round {} to leaf {target}", split.cursor, split.rounds);
            *self.exports.borrow_mut().entry(page).or_default() += 1;
        }
        self.events.borrow_mut().extend(match (decode(&output), state) {
            (Ok(Reply::Blocked(Some(_))), _) => Some("blocked by a hidden leaf"),
            (Ok(Reply::Blocked(None)), Some(State::Copying(split))) if split.rounds >= 2 => {
                Some("blocked by a catch-up")
            }
            (Ok(Reply::Blocked(None)), _) => Some("blocked by the size limit"),
            _ => None,
        });
        Ok(output)
    }
}

struct Network(Rc<World>);

impl Transport for Network {
    async fn call(&self, request: Request) -> Result<Bytes> {
        // The handles are opened before time begins.
        if self.0.now.get().is_zero() {
            return self.0.deliver(&request);
        }
        self.0.travel().await;
        let output = self.0.deliver(&request);
        self.0.travel().await;
        output
    }

    async fn back_off(&self, duration: Duration) -> bool {
        if matches!(self.0.bug, Some(Bug::NoBackoff | Bug::EveryWriterSplits)) {
            return false;
        }
        self.0.events.borrow_mut().insert("back-off");
        self.0.wait(duration).await;
        true
    }
}

async fn write(index: Rc<ExtendedIndex<Network>>, keys: Vec<u64>, acknowledged: &RefCell<BTreeSet<Vec<u8>>>) {
    for key in keys {
        let batch = Batch::default().put(key.to_be_bytes(), "v");
        if key % 2 == 0 {
            assert_eq!(index.apply(&batch).await, Ok(index::Outcome::Applied));
        } else {
            assert!(matches!(
                index.update(Update { batch, ..Update::default() }).await,
                Ok(index::Updated::Applied(_))
            ));
        }
        acknowledged.borrow_mut().insert(key.to_be_bytes().to_vec());
    }
}

/// Returns the events that happened, or the step that was repeated too often.
fn run(seed: Seed, bug: Option<Bug>) -> Result<BTreeSet<&'static str>, String> {
    let mut random = SeededRandom::new(seed);
    let store = Direct::default();
    store.0.borrow_mut().page_max = Some(1 << random.below(6));
    store.create(Settings {
        leaf_keys: 4 + random.below(60),
        leaf_bytes: 64 + random.below(999),
        ..Settings::default()
    });
    let (processes, writers, ascends) = (1 + random.below(4), 8 + random.below(56), random.chance(1, 2));
    // The writer that requests this page is cancelled, so a task of its own or another process must take over.
    let mut cancelled_at = random.chance(1, 3).then(|| 1 + random.below(8));
    let exports_max = if cancelled_at.is_some() { processes + 1 } else { 1 };
    let world = Rc::new(World {
        store,
        bug,
        latency_max_ms: 1 + random.below(20),
        random: random.fork().into(),
        now: Cell::default(),
        timers: RefCell::default(),
        begins: RefCell::default(),
        exports: RefCell::default(),
        events: RefCell::default(),
    });
    let handles = if matches!(bug, Some(Bug::NoSingleFlight | Bug::EveryWriterSplits)) { writers } else { processes };
    let open = |_| Rc::new(ExtendedIndex::new(now(Index::open(Network(world.clone()), "i")).unwrap()));
    let handles: Vec<_> = (0..handles).map(open).collect();
    let acknowledged = RefCell::default();
    let mut tasks = Vec::new();
    for (writer, index) in (0..writers).zip(handles.iter().cycle()) {
        let keys = (0..KEYS_PER_WRITER).map(|round| if ascends { round * writers + writer } else { random.draw() });
        tasks.push(Box::pin(write(index.clone(), keys.collect(), &acknowledged)));
    }
    if random.chance(1, 2) {
        // Overwrites of the last key keep a copy from catching up, until the leaf blocks them.
        tasks.push(Box::pin(write(handles[0].clone(), vec![u64::MAX; 200], &acknowledged)));
    }

    world.now.set(Duration::from_millis(1));
    loop {
        // The second pass runs the tasks that the first has woken.
        for _ in 0..2 {
            tasks.retain_mut(|task| {
                let is_running = task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending();
                let is_cancelled = cancelled_at.take_if(|at| *at == world.exports.borrow().len() as u64).is_some();
                world.events.borrow_mut().extend(is_cancelled.then_some("cancelled split"));
                is_running && !is_cancelled
            });
        }
        let Some(next) = world.timers.borrow_mut().pop_first() else { break };
        world.now.set(next);
    }
    assert!(tasks.is_empty(), "seed {seed}: {} writers wait for ever", tasks.len());
    let stored = now(scan_all(&world.store.open(), b"", 1000)).unwrap().into_iter().map(|(key, _)| key).collect();
    assert!(acknowledged.borrow().is_subset(&stored), "seed {seed}: acknowledged keys are missing");
    for (steps, most) in [(world.exports.take(), exports_max), (world.begins.take(), processes)] {
        if let Some((step, count)) = steps.into_iter().find(|(_, count)| *count > most) {
            return Err(format!("seed {seed}: {writers} writers in {processes} processes ran {step} {count} times"));
        }
    }
    Ok(world.events.take())
}

pub(super) fn check_seeds() {
    let (mut events, mut runs) = (BTreeSet::new(), 0);
    tests_kit::for_each_seed(0..tests_kit::count(30, 3000), |seed| {
        events.extend(run(seed, None).unwrap_or_else(|failure| panic!("{failure}")));
        runs += 1;
    });
    assert!(runs < 30 || events.len() == 5, "some events never happened: {events:?}");
}

#[test]
fn planted_bugs_repeat_the_work_of_a_split() {
    for bug in [Bug::NoSingleFlight, Bug::NoBackoff, Bug::EveryWriterSplits] {
        let failure = (0..30).find_map(|seed| run(Seed(seed), Some(bug)).err());
        println!("{bug:?}: {}", failure.unwrap_or_else(|| panic!("{bug:?} was not found")));
    }
}
