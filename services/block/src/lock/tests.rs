//! A seeded simulation of clients that compete for one image's lock while they pause, time out and crash.
//!
//! The real state machine and the real header logic run against a model of the cluster, in which messages take
//! arbitrarily long and an OSD enforces the blocklist only of the newest map that it has seen.

use std::collections::{BTreeMap, BTreeSet};

use client::classes::rbd::{Change, Header, Stage};
use types::{Seed, SeededRandom};

use super::*;

/// Data objects. One more object, with this index, is the header.
const OBJECTS: usize = 3;
const FAULTY_STEPS: usize = 3000;
const CALM_STEPS_MAX: usize = 100_000;

/// A mistake in the protocol that the simulation must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    OwnerNotBlocklisted,
    BarrierNotStored,
    BarrierNotApplied,
    BreakIgnoresOwner,
    DroppedWriteCountsAsFinished,
    UnlockAfterTimeout,
    PeerRequestIgnored,
}

#[derive(Debug, Clone)]
enum Message {
    Step(Step, Epoch),
    /// `tenure` numbers the acquisitions of the lock. `awaited` is false if the client has given up on the reply.
    Write {
        object: usize,
        tenure: u64,
        epoch: Epoch,
        awaited: bool,
    },
    Event(Event),
}

#[derive(Default)]
struct Client {
    lock: ExclusiveLock,
    epoch: Epoch,
    tenure: u64,
    /// Neither sends nor receives.
    paused: bool,
    crashed: bool,
    unanswered: BTreeSet<Ticket>,
}

struct World {
    random: SeededRandom,
    bug: Option<Bug>,
    header: Header,
    tenures: u64,
    epoch: Epoch,
    blocklist: BTreeMap<ClientId, Epoch>,
    watchers: BTreeSet<ClientId>,
    osd_epochs: [Epoch; OBJECTS + 1],
    last_tenures: [u64; OBJECTS],
    clients: BTreeMap<ClientId, Client>,
    messages: Vec<(ClientId, Message)>,
    tickets: Ticket,
    fenced_writes: u64,
    is_traced: bool,
}

fn fenced() -> Error {
    Error::coded(ErrorCode::Blocklisted, "fenced")
}

impl World {
    fn new(seed: Seed, bug: Option<Bug>) -> Self {
        let mut world = Self {
            random: SeededRandom::new(seed),
            bug,
            header: Header { stage: Stage::Ready, ..Header::new(0, 12, 0) },
            tenures: 0,
            epoch: Epoch(1),
            blocklist: BTreeMap::new(),
            watchers: BTreeSet::new(),
            osd_epochs: Default::default(),
            last_tenures: Default::default(),
            clients: BTreeMap::new(),
            messages: Vec::new(),
            tickets: 0,
            fenced_writes: 0,
            is_traced: std::env::var_os("IKA_SEED").is_some(),
        };
        (0..2 + seed.0 % 2).for_each(|_| world.open());
        world
    }

    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.random.below(bound as u64)).unwrap()
    }

    fn client(&mut self, id: ClientId) -> &mut Client {
        self.clients.get_mut(&id).unwrap()
    }

    fn open(&mut self) {
        let id = ClientId(self.clients.len() as u64 + 1);
        self.clients.insert(id, Client { epoch: self.epoch, ..Client::default() });
        self.watchers.insert(id);
    }

    fn live(&self) -> Vec<ClientId> {
        self.clients.iter().filter(|(_, client)| !client.crashed).map(|(id, _)| *id).collect()
    }

    fn request(&mut self, id: ClientId, event: fn(Ticket) -> Event) {
        self.tickets += 1;
        let ticket = self.tickets;
        self.client(id).unanswered.insert(ticket);
        self.handle(id, event(ticket));
    }

    fn trace(&self, id: ClientId, verb: &str, what: &dyn std::fmt::Debug) {
        if self.is_traced {
            println!("epoch {} tenure {}: client.{id} {verb} {what:?}", self.epoch, self.tenures);
        }
    }

    fn handle(&mut self, id: ClientId, event: Event) {
        self.trace(id, "handles", &event);
        if matches!(event, Event::Abandon(_)) {
            self.watchers.remove(&id);
        }
        for action in self.client(id).lock.handle(event) {
            let &mut Client { epoch, tenure, .. } = self.client(id);
            match action {
                Action::Start(step) => self.messages.push((id, Message::Step(step, epoch))),
                Action::Reply(ticket, _) => assert!(self.client(id).unanswered.remove(&ticket)),
                Action::Admit(ticket) => {
                    assert!(self.client(id).unanswered.remove(&ticket));
                    let object = self.below(OBJECTS);
                    self.messages.push((id, Message::Write { object, tenure, epoch, awaited: true }));
                }
            }
        }
    }

    /// An operation reaches an object's OSD, which first catches up with the operation's epoch.
    fn is_refused(&mut self, id: ClientId, object: usize, epoch: Epoch) -> bool {
        self.osd_epochs[object] = self.osd_epochs[object].max(epoch);
        self.blocklist.get(&id).is_some_and(|since| *since <= self.osd_epochs[object])
    }

    fn run_step(&mut self, id: ClientId, step: Step) -> Outcome {
        match step {
            Step::Lock if self.header.apply(Change::Lock, id, 0).is_err() => {
                return Outcome::OwnedBy(self.header.owner().unwrap());
            }
            Step::Lock => {
                self.tenures += 1;
                self.client(id).tenure = self.tenures;
            }
            Step::Prepare if self.bug == Some(Bug::BarrierNotApplied) => {}
            Step::Prepare => self.client(id).epoch = self.client(id).epoch.max(self.header.barrier),
            Step::Ask(owner) => {
                let peer = &self.clients[&owner];
                if peer.paused || peer.crashed || !self.watchers.contains(&owner) {
                    return Outcome::Silent;
                }
                if peer.lock.is_pinned() {
                    return Outcome::Refused;
                }
                if self.bug != Some(Bug::PeerRequestIgnored) {
                    self.messages.push((owner, Message::Event(Event::PeerRequest)));
                }
            }
            Step::CheckWatch(owner) if !self.watchers.contains(&owner) => return Outcome::Silent,
            Step::Fence(owner) => {
                self.epoch = self.epoch.next();
                if self.bug != Some(Bug::OwnerNotBlocklisted) {
                    self.blocklist.entry(owner).or_insert(self.epoch);
                }
                self.client(id).epoch = self.epoch;
                return Outcome::Fenced(self.epoch);
            }
            Step::Break(owner, barrier) => {
                let owner = self.header.owner().filter(|_| self.bug == Some(Bug::BreakIgnoresOwner)).unwrap_or(owner);
                let barrier = if self.bug == Some(Bug::BarrierNotStored) { Epoch::ZERO } else { barrier };
                if self.header.apply(Change::BreakLock { owner, barrier }, id, 0).is_err() {
                    return Outcome::Retry;
                }
            }
            Step::Unlock => self.header.apply(Change::Unlock, id, 0).unwrap(),
            Step::CheckWatch(_) | Step::AwaitRelease(_) | Step::Yield => {}
        }
        Outcome::Done
    }

    fn deliver(&mut self, position: usize) -> Result<(), String> {
        if self.clients[&self.messages[position].0].paused {
            return Ok(());
        }
        let (id, message) = self.messages.swap_remove(position);
        self.trace(id, "delivers", &message);
        let mut replies = Vec::new();
        match message {
            Message::Event(_) if self.clients[&id].crashed => {}
            Message::Event(event) => self.handle(id, event),
            Message::Step(_, epoch) if self.is_refused(id, OBJECTS, epoch) => replies.push(Event::Abandon(fenced())),
            Message::Step(step, _) => replies.push(Event::Completed(self.run_step(id, step))),
            Message::Write { object, tenure, epoch, awaited } => {
                if self.is_refused(id, object, epoch) {
                    self.fenced_writes += 1;
                    replies.push(Event::Abandon(fenced()));
                } else if tenure < self.last_tenures[object] {
                    return Err(format!("client.{id} wrote object {object} after a later owner"));
                } else {
                    self.last_tenures[object] = tenure;
                }
                replies.extend(awaited.then_some(Event::Finished));
            }
        }
        self.messages.extend(replies.into_iter().map(|event| (id, Message::Event(event))));
        Ok(())
    }

    /// The client stops waiting for one of its writes, which stays in the network.
    fn give_up_write(&mut self, id: ClientId, abandons: bool) {
        let found = self.messages.iter_mut().find_map(|(sender, message)| match message {
            Message::Write { awaited, .. } if *sender == id && *awaited => Some(awaited),
            _ => None,
        });
        let Some(awaited) = found else { return };
        *awaited = false;
        if abandons {
            self.handle(id, Event::Abandon(Error::coded(ErrorCode::TimedOut, "timed out")));
        }
        self.handle(id, Event::Finished);
    }

    fn act(&mut self) {
        let live = self.live();
        let id = live[self.below(live.len())];
        let is_paused = self.clients[&id].paused;
        match self.below(100) {
            0..5 if is_paused => self.client(id).paused = false,
            5..30 if is_paused => drop(self.watchers.remove(&id)),
            _ if is_paused => {}
            0..5 => self.client(id).paused = true,
            5..9 if self.clients[&id].lock.refusal.is_none() && !self.blocklist.contains_key(&id) => {
                self.watchers.insert(id);
            }
            // The process crashes, or opens the image again after it was fenced.
            choice @ 9..30 if choice == 9 || self.clients[&id].lock.refusal.is_some() => {
                self.client(id).crashed = true;
                self.watchers.remove(&id);
                self.open();
            }
            30..32 => self.give_up_write(id, self.bug != Some(Bug::UnlockAfterTimeout)),
            32..36 if self.bug == Some(Bug::DroppedWriteCountsAsFinished) => self.give_up_write(id, false),
            36..38 => self.handle(id, Event::Pin),
            38..44 => self.request(id, Event::Release),
            44 => self.request(id, Event::Close),
            45..47 => self.osd_epochs[self.below(OBJECTS + 1)] = self.epoch,
            _ => self.request(id, Event::Request),
        }
    }

    fn run(&mut self) -> Result<(), String> {
        for _ in 0..FAULTY_STEPS {
            if self.messages.is_empty() || self.random.chance(1, 4) {
                self.act();
                continue;
            }
            // Writes are slower than other messages, so that some are still in flight when the lock changes hands.
            let position = self.below(self.messages.len());
            if !matches!(self.messages[position].1, Message::Write { .. }) || self.random.chance(1, 3) {
                self.deliver(position)?;
            }
        }
        for id in self.live() {
            self.client(id).paused = false;
            self.request(id, Event::Request);
        }
        for _ in 0..CALM_STEPS_MAX {
            if self.messages.is_empty() {
                break;
            }
            let position = self.below(self.messages.len());
            self.deliver(position)?;
        }
        match self.live().into_iter().find(|id| !self.clients[id].unanswered.is_empty()) {
            Some(id) => Err(format!("a request of client.{id} is never answered")),
            None => Ok(()),
        }
    }
}

#[test]
fn a_former_owners_write_never_lands_after_a_later_owners() {
    let (mut seeds, mut tenures, mut fenced_writes) = (0, 0, 0);
    tests_kit::for_each_seed(0..tests_kit::count(300, 50_000), |seed| {
        let mut world = World::new(seed, None);
        world.run().unwrap();
        seeds += 1;
        tenures += world.tenures;
        fenced_writes += world.fenced_writes;
    });
    println!("{seeds} seeds: {tenures} acquisitions, {fenced_writes} writes refused by a fence");
    assert!(seeds < 100 || (tenures > 10 * seeds && fenced_writes > seeds), "the simulation exercises too little");
}

#[test]
fn the_simulation_finds_planted_bugs() {
    let stale_write = "after a later owner";
    for (bug, symptom) in [
        (Bug::OwnerNotBlocklisted, stale_write),
        (Bug::BarrierNotStored, stale_write),
        (Bug::BarrierNotApplied, stale_write),
        (Bug::BreakIgnoresOwner, stale_write),
        (Bug::DroppedWriteCountsAsFinished, stale_write),
        (Bug::UnlockAfterTimeout, stale_write),
        (Bug::PeerRequestIgnored, "never answered"),
    ] {
        let found = (0..2000).find_map(|seed| World::new(Seed(seed), Some(bug)).run().err().map(|error| (seed, error)));
        println!("{bug:?}: {found:?}");
        assert!(found.is_some_and(|(_, error)| error.contains(symptom)), "{bug:?}");
    }
}
