//! One run: monitors, clients and an operator, faults for a while, then peace, and what must hold in the end.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use map::MonitorEntry;
use openraft::{EntryPayload, RaftLogReader};
use tokio::{
    runtime::Builder,
    time::{Instant, sleep_until},
};
use types::{ClusterId, MonGroup, MonId, Seed, SeededRandom, Uuid};

use super::{
    clients::{Accounts, Client},
    faults,
    host::SimulatedHost,
    lines::Lines,
    panics,
    place::Place,
    story::Story,
    witness::Book,
};
use crate::{
    Member,
    consensus::{LogStore, SharedState},
};

/// Places where a monitor may run.
pub(super) const PLACES: usize = 7;
/// Clients, each at a place of its own behind those of the monitors.
pub(super) const CLIENTS: usize = 3;
/// For so long things go wrong.
const FAULTS_FOR: Duration = Duration::from_secs(90);
/// Once everything works again, a command is taken within this time: two elections, and monitors that do not know yet that
/// they were taken out, each of which holds a client for five seconds. The longest of 5,000 seeds was 40 s.
const ANSWER_WITHIN: Duration = Duration::from_secs(60);
/// And the monitors that the map lists agree, and hold the same, within this.
const SETTLE_WITHIN: Duration = Duration::from_secs(120);
/// How often somebody looks after monitors that ended.
const TEND_EVERY: Duration = Duration::from_secs(2);

/// Everything that a run is made of.
pub(super) struct World {
    pub story: Arc<Story>,
    pub lines: Arc<Lines>,
    pub book: Arc<Book>,
    pub places: Vec<Arc<Place>>,
    pub accounts: Accounts,
    pub cluster: ClusterId,
    pub group: MonGroup,
    pub entries_per_snapshot: u64,
    clients: AtomicUsize,
    /// Clients begin nothing any more.
    pub is_closing: AtomicBool,
}

/// What a run came to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Figures {
    pub acknowledged: u64,
    pub compared: u64,
    pub snapshots: u64,
    pub faults: BTreeMap<&'static str, u64>,
    /// From the end of the faults to the first answer.
    pub answered_after: Duration,
    pub digest: String,
}

/// Runs a seed; panics with its story when something is wrong.
pub(super) fn run(seed: Seed) -> Figures {
    let mut random = SeededRandom::new(Seed(seed.0 ^ 0x5eed));
    let first = [1, 3, 3, 5][usize::try_from(random.below(4)).unwrap()];
    play(seed, first, async |world| world.live(random).await)
}

/// Founds a cluster of so many monitors and lets `act` do what it likes with it.
pub(super) fn play<T>(seed: Seed, first: usize, act: impl AsyncFnOnce(&Arc<World>) -> Result<T, String>) -> T {
    panics::listen();
    let runtime =
        Builder::new_current_thread().enable_time().start_paused(true).max_blocking_threads(1).build().unwrap();
    let (story, outcome) = runtime.block_on(async {
        let world = World::found(seed, first);
        let _heard = world.story.listen();
        let outcome = act(&world).await;
        // Doors hold on to services, and those to the lines.
        world.places.iter().for_each(|place| place.crash(&world));
        (Arc::clone(&world.story), outcome)
    });
    // What is left of dead processes ends here.
    drop(runtime);
    let panicked = panics::heard().into_iter().next().map(|panic| format!("something panicked: {panic}"));
    match (outcome, panicked) {
        (Ok(outcome), None) => outcome,
        (outcome, panicked) => {
            story.print();
            let why = panicked.or(outcome.err()).unwrap_or_default();
            panic!("seed {seed}: {why}");
        }
    }
}

impl World {
    fn found(seed: Seed, first: usize) -> Arc<Self> {
        let mut random = SeededRandom::new(seed);
        let story = Arc::new(Story::new());
        let mut places = Vec::new();
        for (index, letter) in (0..PLACES).zip('a'..='z') {
            let address = SocketAddr::from(([10, 0, 0, 1 + u8::try_from(index).unwrap()], 3300));
            let own = Member { name: letter.to_string(), address };
            let host = SimulatedHost::new(Arc::clone(&story), &mut random);
            places.push(Arc::new(Place::new(index, own, host, &mut random)));
        }
        let world = Arc::new(Self {
            lines: Arc::new(Lines::new(Seed(random.draw()), Arc::clone(&story))),
            book: Arc::new(Book::new(Arc::clone(&story))),
            accounts: Accounts::default(),
            cluster: ClusterId(Uuid::from_random([7; 16])),
            group: MonGroup(Uuid::from_random([8; 16])),
            entries_per_snapshot: [10, 30, 100, 5000][usize::try_from(random.below(4)).unwrap()],
            clients: AtomicUsize::new(CLIENTS),
            is_closing: AtomicBool::new(false),
            story,
            places,
        });
        let members: Vec<Member> = world.places[..first].iter().map(|place| place.own.clone()).collect();
        world.story.tell(format_args!("{first} monitors, a snapshot every {} entries", world.entries_per_snapshot));
        for place in &world.places[..first] {
            place.make_folder(&world, if place.index == 0 { &members } else { &[] });
            place.start(&world);
        }
        world
    }

    async fn live(self: &Arc<Self>, mut random: SeededRandom) -> Result<Figures, String> {
        let clients: Vec<_> = (0..CLIENTS).map(|number| Client::new(self, number, random.fork())).collect();
        let clients: Vec<_> = clients.into_iter().map(|client| tokio::spawn(client.work())).collect();
        let mut figures = Figures::default();
        let until = Instant::now() + FAULTS_FOR;
        let mut tend_at = Instant::now();
        let mut fault_at = Instant::now() + Duration::from_secs(3);
        while Instant::now() < until {
            sleep_until(tend_at.min(fault_at)).await;
            self.check()?;
            if Instant::now() >= tend_at {
                tend_at += TEND_EVERY;
                self.tend().await;
            }
            if Instant::now() >= fault_at {
                fault_at = Instant::now() + Duration::from_millis(200 + random.below(6000));
                let fault = faults::draw(self, &mut random).await;
                *figures.faults.entry(fault).or_default() += 1;
            }
        }
        self.heal();
        let healed = Instant::now();
        Client::new(self, self.next_client(), random.fork()).write_line().await;
        figures.answered_after = healed.elapsed();
        if figures.answered_after > ANSWER_WITHIN {
            return Err(format!("the first answer took {:?}", figures.answered_after));
        }
        self.is_closing.store(true, Ordering::Relaxed);
        for client in clients {
            client.await.map_err(|error| format!("a client ended badly: {error}"))?;
        }
        self.settle().await?;
        let newest = self.newest().ok_or("no monitor takes part")?;
        figures.acknowledged = self.accounts.check(&newest.read())?;
        self.check()?;
        (figures.compared, figures.snapshots) = self.book.figures();
        figures.digest = self.story.digest().to_string();
        Ok(figures)
    }

    /// Waits until the quorum is what the map wants.
    pub async fn settle(self: &Arc<Self>) -> Result<(), String> {
        let until = Instant::now() + SETTLE_WITHIN;
        while let Err(why) = self.check_settled() {
            self.check()?;
            if Instant::now() > until {
                return Err(format!("the monitors do not come to rest: {why}"));
            }
            platform::pause(Duration::from_millis(500)).await;
            self.tend().await;
        }
        self.check()
    }

    /// A number for one more client.
    pub fn next_client(&self) -> usize {
        self.clients.fetch_add(1, Ordering::Relaxed)
    }

    fn check(&self) -> Result<(), String> {
        self.story.failure().map_or(Ok(()), Err)
    }

    /// The monitor that has applied most.
    fn newest(&self) -> Option<Arc<SharedState>> {
        self.places.iter().filter_map(|place| place.shared()).max_by_key(|shared| shared.read().sequence())
    }

    /// The monitors that the map lists.
    pub fn listed(&self) -> BTreeMap<MonId, MonitorEntry> {
        let map = self.newest().and_then(|shared| shared.read().map().cloned());
        map.map(|map| map.map().monitors.clone()).unwrap_or_default()
    }

    /// Whether a majority of those who vote keeps its disk when this one loses its own. Whatever may still come to be in
    /// force counts: the newest membership that took effect, all behind it that anybody has in his log, and what the map
    /// wants. Where it has no vote, nothing depends on its disk.
    pub async fn may_lose_disk(&self, index: usize) -> bool {
        let Some((newest, voters)) = self.book.members() else { return false };
        let mut all = vec![voters, vec![self.listed().keys().map(|id| id.0).collect()]];
        for place in &self.places {
            let mut log = LogStore::new(Arc::new(place.disk.mount()));
            let entries = log.try_get_log_entries(newest + 1..).await.unwrap();
            all.extend(entries.into_iter().filter_map(|entry| match entry.payload {
                EntryPayload::Membership(membership) => Some(membership.get_joint_config().clone()),
                _ => None,
            }));
        }
        let own = self.places[index].seat();
        let others = self.places.iter().filter(|place| place.index != index);
        let intact: BTreeSet<u64> = others.filter_map(|place| place.seat()).map(|id| id.0).collect();
        let holds = |voters: &BTreeSet<u64>| voters.intersection(&intact).count() * 2 > voters.len();
        all.iter().flatten().filter(|voters| own.is_some_and(|own| voters.contains(&own.0))).all(holds)
    }

    /// What an operator does about monitors that ended or never came: the map lists them, so they are started; on a new
    /// folder when theirs belongs to a number that is gone.
    async fn tend(self: &Arc<Self>) {
        let listed = self.listed();
        for place in &self.places {
            if place.is_running() || !listed.values().any(|monitor| monitor.name == place.own.name) {
                continue;
            }
            if !place.has_folder() {
                place.make_folder(self, &[]);
                place.start(self);
            } else if place.was_taken_out()
                && place.seat().is_some_and(|seat| !listed.contains_key(&seat))
                && self.may_lose_disk(place.index).await
            {
                self.story.tell(format_args!("mon.{} gets a new folder", place.own.name));
                place.make_folder(self, &[]);
                place.start(self);
            } else if place.was_taken_out() {
                place.start(self);
            }
        }
    }

    /// Faults end, and whoever is down comes back.
    fn heal(self: &Arc<Self>) {
        self.story.tell("all faults end");
        self.lines.mend_all();
        for place in &self.places {
            place.disk.slow_down(4);
            if !place.was_taken_out() {
                place.start(self);
            }
        }
    }

    /// Whether exactly the monitors that the map lists vote, and all hold the same.
    fn check_settled(&self) -> Result<(), String> {
        let listed = self.listed();
        let wanted: BTreeSet<u64> = listed.keys().map(|id| id.0).collect();
        let members = self.book.members().map(|(_, members)| members).unwrap_or_default();
        if members != [wanted.clone()] {
            return Err(format!("{wanted:?} shall vote, and {members:?} do"));
        }
        let mut checksums = BTreeMap::new();
        for (id, monitor) in &listed {
            let place = self.places.iter().find(|place| place.own.name == monitor.name && place.seat() == Some(*id));
            let shared = place.and_then(|place| place.shared());
            let shared = shared.ok_or_else(|| format!("mon.{} does not take part", monitor.name))?;
            checksums.insert(&monitor.name, shared.read().checksum());
        }
        if checksums.values().collect::<BTreeSet<_>>().len() > 1 {
            return Err(format!("the monitors hold different states: {checksums:08x?}"));
        }
        Ok(())
    }
}
