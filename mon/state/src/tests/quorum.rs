//! A quorum that changes while its members die, lose their disks and come back: the real leader, state and membership
//! over a model of consensus.
//!
//! The model promises what Raft does, and breaks it where Raft would: an entry is agreed on when a majority of the voters
//! has it on disk; whoever is elected has a log at least as long as that of each voter of a majority. So when votes or
//! entries are forgotten by somebody who counts as having them, agreed entries are lost, and the simulation says so.

use std::collections::{BTreeMap, BTreeSet};

use tests_kit::{count, for_each_seed};
use types::{EntityKind, EntityName, Error, MonId, Seed, SeededRandom, Time};
use wire::{CommandId, CommandRequest, ControlReply, ControlRequest};

use super::rig::{address, admin, founding, monitor_uuid};
use crate::{
    Action, Checks, Event, Leader, Learner, Members, MembershipStep, Quorum, State, Token, decode_entry, encode_entry,
};

/// Places where a monitor may run.
const PLACES: usize = 7;
const STEPS: u64 = 1500;
/// Rounds within which everything must be well once faults have stopped.
const ROUNDS_TO_SETTLE: usize = 300;

/// Whether a monitor that lost its disk comes back under the number whose promises it forgot.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Number {
    New,
    Kept,
}

/// What was agreed on.
enum Record {
    Entry(bytes::Bytes),
    /// Who votes, by the old and the new list during a change, and who listens.
    Members(Vec<BTreeSet<MonId>>, BTreeSet<MonId>),
}

struct Monitor {
    is_up: bool,
    /// Counts its folders.
    life: u64,
    id: Option<MonId>,
    /// How much of the agreed log it has on disk.
    stored: usize,
    applied: usize,
    state: State,
}

struct Leading {
    place: usize,
    machine: Leader,
    proposal: Option<bytes::Bytes>,
    step: Option<MembershipStep>,
    asked: BTreeMap<Token, Asked>,
}

enum Asked {
    Key(String),
    Joining(usize, u64),
    Other,
}

struct World {
    random: SeededRandom,
    number: Number,
    now_ms: u64,
    monitors: Vec<Monitor>,
    log: Vec<Record>,
    leading: Option<Leading>,
    term: u64,
    tokens: u64,
    acknowledged: BTreeSet<String>,
    /// The state's checksum after each record, by whoever came there first.
    checksums: BTreeMap<usize, u32>,
}

fn name(place: usize) -> String {
    char::from(b'a' + u8::try_from(place).unwrap()).to_string()
}

impl World {
    fn new(seed: Seed, number: Number) -> Self {
        let monitor = |place| Monitor {
            is_up: true,
            life: 0,
            id: (place == 0).then_some(MonId(1)),
            stored: 0,
            applied: 0,
            state: State::new(),
        };
        Self {
            random: SeededRandom::new(seed),
            number,
            now_ms: 1000,
            monitors: (0..PLACES).map(monitor).collect(),
            log: vec![Record::Members(vec![BTreeSet::from([MonId(1)])], BTreeSet::new())],
            leading: None,
            term: 0,
            tokens: 0,
            acknowledged: BTreeSet::new(),
            checksums: BTreeMap::new(),
        }
    }

    fn uuid(&self, place: usize) -> types::MonUuid {
        monitor_uuid(place as u64 + 1 + 100 * self.monitors[place].life)
    }

    fn voters(&self) -> (Vec<BTreeSet<MonId>>, BTreeSet<MonId>) {
        let members = self.log.iter().rev().find_map(|record| match record {
            Record::Members(voters, learners) => Some((voters.clone(), learners.clone())),
            Record::Entry(_) => None,
        });
        members.expect("the log begins with the founder")
    }

    fn place_of(&self, id: MonId) -> Option<usize> {
        self.monitors.iter().position(|monitor| monitor.id == Some(id))
    }

    fn is_majority(voters: &[BTreeSet<MonId>], of: &BTreeSet<MonId>) -> bool {
        voters.iter().all(|voters| voters.intersection(of).count() * 2 > voters.len())
    }

    fn up(&self) -> BTreeSet<MonId> {
        self.monitors.iter().filter(|monitor| monitor.is_up).filter_map(|monitor| monitor.id).collect()
    }

    /// Some of those who are up, as many as it takes.
    fn draw_majority(&mut self, first: MonId) -> Option<BTreeSet<MonId>> {
        let (voters, _) = self.voters();
        let up = self.up();
        if !Self::is_majority(&voters, &up) {
            return None;
        }
        let mut chosen = BTreeSet::from([first]);
        let mut left: Vec<MonId> = up.into_iter().collect();
        while !Self::is_majority(&voters, &chosen) {
            let at = usize::try_from(self.random.below(left.len() as u64)).unwrap();
            chosen.insert(left.swap_remove(at));
        }
        Some(chosen)
    }

    fn elect(&mut self, place: usize) {
        let Some(id) = self.monitors[place].id.filter(|_| self.monitors[place].is_up) else { return };
        let (voters, _) = self.voters();
        if self.leading.is_some() || !voters.iter().any(|voters| voters.contains(&id)) {
            return;
        }
        let Some(votes) = self.draw_majority(id) else { return };
        let longest = votes.iter().filter_map(|id| self.place_of(*id)).map(|place| self.monitors[place].stored).max();
        if longest > Some(self.monitors[place].stored) {
            return;
        }
        let stored = self.monitors[place].stored;
        assert_eq!(stored, self.log.len(), "mon.{} leads without agreed entries", name(place));
        self.term += 1;
        self.apply(place);
        let first = (place == 0).then(|| founding(&[1, 2, 3], &[1]));
        let machine = Leader::new(Time::from_milliseconds(self.now_ms), first, super::rig::secrets(), Checks::On);
        self.leading = Some(Leading { place, machine, proposal: None, step: None, asked: BTreeMap::new() });
        self.tick();
    }

    fn members(&self, leader: usize) -> Members {
        let (voters, learners) = self.voters();
        let answering = self.up();
        let learner = |id: &MonId| match self.place_of(*id).filter(|_| answering.contains(id)) {
            None => Learner::Silent,
            Some(place) if self.monitors[place].stored + 3 < self.monitors[leader].stored => Learner::Behind,
            Some(_) => Learner::CaughtUp,
        };
        let all: BTreeSet<MonId> = voters.iter().flatten().copied().collect();
        Members {
            learners: learners.iter().filter(|id| !all.contains(id)).map(|id| (*id, learner(id))).collect(),
            voters: all,
            answering,
            is_changing: voters.len() > 1,
        }
    }

    /// Time passes for the leader, and it sees who answers.
    fn tick(&mut self) {
        self.now_ms += 500;
        let Some(leading) = &self.leading else { return };
        let place = leading.place;
        let members = self.members(place);
        let quorum = Quorum {
            leader: self.monitors[place].id,
            members: members.voters.intersection(&members.answering).copied().collect(),
            term: self.term,
        };
        self.hear(Event::Quorum(quorum));
        self.hear(Event::Tick);
        let step = self.monitors[place].state.membership_step(&members);
        if let Some(leading) = self.leading.as_mut().filter(|leading| leading.step.is_none()) {
            leading.step = step;
        }
    }

    fn hear(&mut self, event: Event) {
        let Some(leading) = &mut self.leading else { return };
        let (mut actions, state) = (Vec::new(), &self.monitors[leading.place].state);
        leading.machine.handle(Time::from_milliseconds(self.now_ms), self.now_ms, state, event, &mut actions);
        let mut answered = Vec::new();
        for action in actions {
            match action {
                Action::Propose(entry) => leading.proposal = Some(encode_entry(&entry)),
                Action::Answer { token, reply } | Action::AnswerIfLeading { token, reply } => {
                    answered.extend(leading.asked.remove(&token).map(|asked| (asked, reply)));
                }
            }
        }
        for (asked, reply) in answered {
            self.answered(asked, reply);
        }
    }

    fn answered(&mut self, asked: Asked, reply: ControlReply) {
        match (asked, reply) {
            (Asked::Key(key), ControlReply::Answer(_)) => drop(self.acknowledged.insert(key)),
            (Asked::Joining(place, life), ControlReply::Answer(answer)) => {
                let joined: serde_json::Value = serde_json::from_slice(&answer.output).unwrap();
                let monitor = &mut self.monitors[place];
                // The answer may come to a process that has lost its folder once more.
                if monitor.life == life && monitor.is_up && monitor.id.is_none() {
                    monitor.id = Some(MonId(joined["id"].as_u64().unwrap()));
                }
            }
            (_, ControlReply::Failed(Error { kind, message })) => {
                assert!(kind != types::ErrorKind::Internal, "{message}");
            }
            _ => {}
        }
    }

    fn ask(&mut self, asker: EntityName, line: &str, asked: Asked) {
        self.tokens += 1;
        let token = Token(self.tokens);
        let Some(leading) = &mut self.leading else { return };
        leading.asked.insert(token, asked);
        let request = CommandRequest {
            id: CommandId { asker: self.tokens, sequence: 1 },
            prefix: line.to_owned(),
            arguments: BTreeMap::new(),
            input: bytes::Bytes::new(),
        };
        self.hear(Event::Request {
            token,
            asker,
            release: Some(types::Release::CURRENT),
            request: ControlRequest::Command(request),
        });
    }

    /// Has what the leader wants agreed on, if enough voters are up.
    fn agree(&mut self) {
        let Some(leading) = &mut self.leading else { return };
        let place = leading.place;
        let (proposal, step) = (leading.proposal.take(), leading.step.take());
        if let Some(entry) = proposal {
            if !self.record(place, Record::Entry(entry.clone())) {
                if let Some(leading) = &mut self.leading {
                    leading.proposal = Some(entry);
                }
                return;
            }
            let applied = self.apply(place).expect("the entry was just agreed on");
            self.hear(Event::Applied(applied));
        }
        let Some(step) = step else { return };
        let (voters, mut learners) = self.voters();
        match step {
            MembershipStep::Admit(id, at) => {
                assert!(at.port() > 3300, "a newcomer has an address");
                learners.insert(id);
                self.record(place, Record::Members(voters, learners));
            }
            MembershipStep::Dismiss(id) => {
                learners.remove(&id);
                self.record(place, Record::Members(voters, learners));
            }
            MembershipStep::Vote(next) => {
                let before = voters.last().expect("somebody votes").clone();
                let both = if before == next { vec![next.clone()] } else { vec![before, next.clone()] };
                // A crash may come between the two.
                if self.record(place, Record::Members(both, learners.clone())) && self.random.chance(9, 10) {
                    self.record(place, Record::Members(vec![next], learners));
                }
            }
        }
        let id = self.monitors[place].id.expect("a leader has a number");
        if !self.voters().0.iter().any(|voters| voters.contains(&id)) {
            self.leading = None;
        }
    }

    /// Whether a majority, by the members that the record itself brings too, has taken it.
    fn record(&mut self, place: usize, record: Record) -> bool {
        let id = self.monitors[place].id.expect("a leader has a number");
        self.log.push(record);
        let Some(majority) = self.draw_majority(id) else {
            self.log.pop();
            return false;
        };
        for id in majority {
            if let Some(place) = self.place_of(id) {
                self.monitors[place].stored = self.log.len();
            }
        }
        self.monitors[place].stored = self.log.len();
        true
    }

    /// A monitor applies what it has; gives what the last entry did.
    fn apply(&mut self, place: usize) -> Option<crate::Applied> {
        let mut last = None;
        while self.monitors[place].applied < self.monitors[place].stored {
            let monitor = &mut self.monitors[place];
            if let Record::Entry(entry) = &self.log[monitor.applied] {
                last = Some(monitor.state.apply(&decode_entry(entry).unwrap()).unwrap());
            }
            monitor.applied += 1;
        }
        let monitor = &self.monitors[place];
        let checksum = monitor.state.checksum();
        let known = *self.checksums.entry(monitor.applied).or_insert(checksum);
        assert_eq!(known, checksum, "mon.{} holds other bytes after record {}", name(place), monitor.applied);
        last
    }

    /// Replication brings a member what it lacks; a snapshot does it for one whose log was forgotten.
    fn catch_up(&mut self, place: usize) {
        let (voters, learners) = self.voters();
        let id = self.monitors[place].id.filter(|_| self.monitors[place].is_up);
        let is_member = id.is_some_and(|id| learners.contains(&id) || voters.iter().any(|voters| voters.contains(&id)));
        let Some(leading) = self.leading.as_ref().filter(|_| is_member) else { return };
        let (leader, target) = (leading.place, self.log.len());
        if leader != place && self.monitors[place].applied + 50 < target {
            let (state, applied) = (self.monitors[leader].state.snapshot(), self.monitors[leader].applied);
            self.monitors[place].state = State::restore(&state).unwrap();
            self.monitors[place].applied = applied;
        }
        self.monitors[place].stored = target;
        self.apply(place);
    }

    fn crash(&mut self, place: usize) {
        self.monitors[place].is_up = false;
        if self.leading.as_ref().is_some_and(|leading| leading.place == place) {
            let proposal = self.leading.take().and_then(|leading| leading.proposal);
            // What was on its way is agreed on, or never was; only its leader knew.
            if let Some(entry) = proposal.filter(|_| self.random.chance(1, 2)) {
                self.monitors[place].is_up = true;
                self.record(place, Record::Entry(entry));
                self.monitors[place].is_up = false;
            }
        }
    }

    /// Only as long as a majority of the voters keeps its disks; beyond that nothing could help.
    fn lose_disk(&mut self, place: usize) {
        let intact: BTreeSet<MonId> =
            (0..PLACES).filter(|other| *other != place).filter_map(|other| self.monitors[other].id).collect();
        if !Self::is_majority(&self.voters().0, &intact) {
            return;
        }
        self.crash(place);
        let monitor = &mut self.monitors[place];
        monitor.life += 1;
        (monitor.stored, monitor.applied, monitor.state) = (0, 0, State::new());
        if self.number == Number::New {
            monitor.id = None;
        }
    }

    fn join(&mut self, place: usize) {
        if self.monitors[place].is_up && self.monitors[place].id.is_none() {
            let port = 3301 + u16::try_from(place).unwrap();
            let line = format!("mon join {} {} {}", name(place), address(port), self.uuid(place));
            let asker = EntityName::new(EntityKind::Mon, name(place));
            self.ask(asker, &line, Asked::Joining(place, self.monitors[place].life));
        }
    }

    /// A monitor that finds out that it was taken out is made anew, as an operator would.
    fn notice_dismissal(&mut self, place: usize) {
        let (voters, learners) = self.voters();
        let map = self.leading.as_ref().and_then(|leading| self.monitors[leading.place].state.map());
        let Some(listed) = map.map(|map| &map.map().monitors) else { return };
        let monitor = &self.monitors[place];
        let is_gone = |id: MonId| !learners.contains(&id) && !voters.iter().any(|voters| voters.contains(&id));
        if monitor.id.is_some_and(|id| is_gone(id) && !listed.contains_key(&id)) {
            let life = monitor.life + 1;
            self.monitors[place] =
                Monitor { is_up: monitor.is_up, life, id: None, stored: 0, applied: 0, state: State::new() };
        }
    }

    fn step(&mut self) {
        let place = usize::try_from(self.random.below(PLACES as u64)).unwrap();
        match self.random.below(40) {
            0 => self.crash(place),
            1..4 => self.monitors[place].is_up = true,
            4 => self.lose_disk(place),
            5 => self.ask(admin(), &format!("mon rm {}", name(place)), Asked::Other),
            6 | 7 => {
                let port = 3301 + u16::try_from(place).unwrap();
                self.ask(admin(), &format!("mon add {} {}", name(place), address(port)), Asked::Other);
            }
            8..12 => self.join(place),
            12..15 => self.elect(place),
            15..20 => self.catch_up(place),
            20..24 => self.tick(),
            24 => self.notice_dismissal(place),
            25..32 => {
                let key = format!("key{}", self.tokens);
                self.ask(admin(), &format!("config-key set {key} x"), Asked::Key(key));
            }
            _ => self.agree(),
        }
    }

    fn round(&mut self) {
        for place in 0..PLACES {
            self.monitors[place].is_up = true;
            self.notice_dismissal(place);
            self.elect(place);
            self.join(place);
            self.catch_up(place);
        }
        self.agree();
        self.tick();
        self.agree();
    }

    fn is_settled(&self) -> bool {
        let map = self.leading.as_ref().and_then(|leading| self.monitors[leading.place].state.map());
        let Some(listed) = map.map(|map| &map.map().monitors) else { return false };
        let (voters, learners) = self.voters();
        let [voters] = voters.as_slice() else { return false };
        let all_have_all = voters
            .iter()
            .all(|id| self.place_of(*id).is_some_and(|place| self.monitors[place].applied == self.log.len()));
        voters.iter().eq(listed.keys()) && learners.iter().all(|id| voters.contains(id)) && all_have_all
    }
}

fn run(seed: Seed, number: Number) {
    let mut world = World::new(seed, number);
    world.monitors[0].stored = 1;
    for _ in 0..STEPS {
        world.step();
    }
    let settled = (0..ROUNDS_TO_SETTLE).any(|_| {
        world.round();
        world.is_settled()
    });
    assert!(settled, "the quorum is what the map wants: {:?}", world.voters());
    let leader = world.leading.as_ref().expect("a settled quorum has a leader").place;
    let keys = world.monitors[leader].state.keys();
    let lost: Vec<&String> = world.acknowledged.iter().filter(|key| !keys.contains_key(*key)).collect();
    assert!(lost.is_empty(), "acknowledged commands are lost: {lost:?}");
}

#[test]
fn no_acknowledged_command_is_lost_while_monitors_come_go_die_and_lose_their_disks() {
    for_each_seed(0..count(60, 5000), |seed| run(seed, Number::New));
}

/// The same with monitors that come back under their old number with an empty disk: the simulation must notice.
#[test]
fn a_number_that_outlives_its_disk_loses_agreed_entries() {
    let loses = |seed| std::panic::catch_unwind(|| run(Seed(seed), Number::Kept)).is_err();
    assert!((0..200).any(loses), "200 seeds did not show it");
}
