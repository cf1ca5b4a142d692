//! The leading monitor: hears requests and reports, plans entries, answers when they have taken effect.
//!
//! Owns: the queue of requests that change something, the one proposal in flight, and the memory of reports. Does not
//! know: how entries are agreed on, which monitors there are beyond what it is told, sockets, clocks.
//!
//! A leader is made when this monitor has begun to lead and has applied all entries of earlier leaders, and dropped
//! when it leads no more. There is at most one proposal in flight, and it takes along everything that waits; so each
//! plan is made on the state with all earlier entries applied, and many commands share one synced write.
//!
//! Invariants
//! 1. A request that changes something is answered after its entry took effect here, hence on a majority.
//! 2. An answer that only looks leaves after the shell has confirmed that this monitor still leads
//!    (docs/internals/invariants.md#monitor-consistency).
//! 3. Whoever was accepted into the queue is answered exactly once, also when leadership is lost.
//! 4. The queue is bounded; whoever does not fit is told to try again.
//!
//! After a crash: nothing of it survives, and nothing has to.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use types::{EntityName, Error, MonId, Release, Time};
use wire::{CommandId, ControlReply, ControlRequest};

use crate::{
    model::{
        clock::Vitals,
        credentials::{Secrets, first_credentials},
        entry::{Entry, MapStep},
        roster::Founding,
        settings::Settings,
        state::{Applied, Outcome, State},
    },
    planning::{
        memory::{ClientBlock, Memory, Quorum},
        time,
    },
    reports::releases::Census,
};

mod messages;
mod record_requests;
mod requests;
mod round;

pub use messages::Sender;
pub use record_requests::RecordWatch;

/// Requests that wait for a plan. At a thousand a second this is some seconds of a stalled disk.
pub const QUEUE_MAX: usize = 8192;
/// Requests planned into one entry: it stays well below a message's bound, and a plan below 100 ms.
pub const REQUESTS_PER_ENTRY_MAX: usize = 1024;
/// Bytes of requests planned into one entry, unless a single one has more. An entry must fit a message of the consensus.
pub const REQUEST_BYTES_PER_ENTRY_MAX: usize = 2 << 20;
/// How often the leader looks at what time alone changes.
const TICK: Duration = Duration::from_millis(500);
/// The tick while PGs wait to be counted for the verdict.
const COUNTING_TICK: Duration = Duration::from_millis(50);
/// A leader that was not asked for so long was suspended itself; then the silence of others proves nothing.
const SUSPENDED_AFTER: Duration = Duration::from_secs(3);

/// Names a request until it is answered; the shell's own number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// What the leader hears.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// Somebody asks.
    Request {
        /// The shell's name for it.
        token: Token,
        /// Who asks, as proven to the session.
        asker: EntityName,
        /// The asker's release; `None` if a monitor of the first release forwarded the request.
        release: Option<Release>,
        /// What.
        request: ControlRequest,
    },
    /// The proposal was agreed on, and the state that comes with this event has it applied.
    Applied(Applied),
    /// The proposal came to nothing, or nobody knows: leadership was lost.
    ProposalLost,
    /// Which monitors agree has changed.
    Quorum(Quorum),
    /// What members say of their hosts.
    Vitals(BTreeMap<MonId, Vitals>),
    /// The releases of the monitors and of their clients.
    Census(Census),
    /// The deadline has come.
    Tick,
}

/// What the leader wants done.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Have it agreed on; then comes `Applied` or `ProposalLost`.
    Propose(Box<Entry>),
    /// May leave at once.
    Answer {
        /// Whose request.
        token: Token,
        /// The answer.
        reply: ControlReply,
    },
    /// May leave only after a quorum has confirmed, after this action, that this monitor leads; otherwise the asker
    /// is told to try again.
    AnswerIfLeading {
        /// Whose request.
        token: Token,
        /// The answer.
        reply: ControlReply,
    },
}

/// A request that waits for a plan.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Work {
    token: Token,
    asker: EntityName,
    release: Option<Release>,
    request: ControlRequest,
    /// Makes a `config-key` command a swap: the value that the key must have.
    expected: Option<Option<bytes::Bytes>>,
}

impl Work {
    /// Whether this is a host's report in a large cluster, where the reports of one tick share a round and an entry.
    fn can_wait(&self, state: &State) -> bool {
        let ControlRequest::Command(command) = &self.request else { return false };
        state.map().is_some_and(|map| map.paces_reports())
            && command.prefix == "config-key set"
            && command.arguments.get("key").is_some_and(|key| records::matches(records::HOST_STATUS.pattern, key))
    }
}

/// What is owed to a token once the entry has taken effect.
#[derive(Debug, Clone, PartialEq)]
enum Owed {
    Reply(ControlReply),
    ClientNumber(EntityName),
}

#[derive(Debug)]
struct InFlight {
    sequence: u64,
    owed: Vec<(Token, Owed)>,
    clients: Option<ClientBlock>,
    /// Whether the entry holds only hosts' reports, which call for no further round.
    is_routine: bool,
}

/// Whether a machine checks its invariants after each event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Checks {
    /// In tests and simulation.
    On,
    /// In production.
    Off,
}

/// The leading monitor's machine.
#[derive(Debug)]
pub struct Leader {
    memory: Memory,
    queue: VecDeque<Work>,
    in_flight: Option<InFlight>,
    /// What the cluster begins with, proposed if it was not founded yet.
    first: Option<Box<Founding>>,
    secrets: Secrets,
    /// Something was noted that may call for a decision before the next tick.
    attention: bool,
    next_tick: Time,
    /// The last round has left PGs of a large cluster to be counted, and no event has shown yet when that round ended.
    owes_pause: bool,
    heard_at: Time,
    checks: Checks,
}

impl Leader {
    /// A leader that begins now. `first` founds the cluster if nobody has; `secrets` were never used before.
    pub fn new(now: Time, first: Option<Founding>, secrets: Secrets, checks: Checks) -> Self {
        Self {
            memory: Memory::default(),
            queue: VecDeque::new(),
            in_flight: None,
            first: first.map(Box::new),
            secrets,
            attention: true,
            next_tick: now,
            owes_pause: false,
            heard_at: now,
            checks,
        }
    }

    /// Adds the monitors' first reports, so that the cluster time does not start from this monitor's clock alone.
    #[must_use]
    pub fn with_vitals(mut self, vitals: BTreeMap<MonId, Vitals>) -> Self {
        self.memory.vitals = vitals;
        self
    }

    /// Hears one event. `state` is what this monitor has applied, including what the event speaks of; `wall_ms` is
    /// its wall clock in milliseconds since 1970.
    pub fn handle(&mut self, now: Time, wall_ms: u64, state: &State, event: Event, actions: &mut Vec<Action>) {
        self.advance(now, wall_ms, state);
        match event {
            Event::Request { token, asker, release, request } => {
                self.handle_request(now, state, Work { token, asker, release, request, expected: None }, actions);
            }
            Event::Applied(applied) => self.handle_applied(state, applied, actions),
            Event::ProposalLost => self.handle_lost(actions),
            Event::Quorum(quorum) => self.memory.quorum = quorum,
            Event::Vitals(vitals) => self.memory.note_vitals(now, wall_ms, state, vitals),
            Event::Census(census) => self.memory.releases.census = census,
            Event::Tick => {}
        }
        self.plan_if_due(now, state, actions);
    }

    /// Accounts for the time since the last event.
    fn advance(&mut self, now: Time, wall_ms: u64, state: &State) {
        if now.since(self.heard_at) >= SUSPENDED_AFTER {
            self.memory.forgive_silence(now);
        }
        self.heard_at = now;
        self.memory.note_epoch(now, state);
        self.memory.clock.advance(now, wall_ms, state, &self.memory.vitals);
        self.memory.announcements.expire(now, state);
    }

    fn plan_if_due(&mut self, now: Time, state: &State, actions: &mut Vec<Action>) {
        // Such a round can outlast the tick. Every waiting request would then start another, and stall the monitor.
        if std::mem::take(&mut self.owes_pause) {
            self.next_tick = now + COUNTING_TICK;
        }
        let tick = now >= self.next_tick;
        if self.in_flight.is_none() && (tick || self.attention || self.queue.iter().any(|work| !work.can_wait(state))) {
            self.attention = false;
            if tick {
                self.next_tick = now + TICK;
            }
            self.plan(now, state, actions);
            if self.memory.assessor.is_counting() {
                self.owes_pause = state.map().is_some_and(|map| map.paces_reports());
                self.next_tick = if self.owes_pause { now } else { self.next_tick.min(now + COUNTING_TICK) };
            }
        }
        if self.checks == Checks::On {
            self.assert_invariants(state);
        }
    }

    /// When the leader wants `Event::Tick`. Not while a proposal is in flight: nothing is planned before its end,
    /// which is an event of its own.
    pub fn deadline(&self) -> Time {
        if self.in_flight.is_some() { Time::FAR_FUTURE } else { self.next_tick }
    }

    /// Leadership is lost: everybody who waits is told to try again elsewhere.
    pub fn resign(mut self, actions: &mut Vec<Action>) {
        self.handle_lost(actions);
        for work in std::mem::take(&mut self.queue) {
            actions.push(Action::Answer { token: work.token, reply: ControlReply::Failed(leader_lost()) });
        }
    }

    fn handle_applied(&mut self, state: &State, applied: Applied, actions: &mut Vec<Action>) {
        let Some(in_flight) = self.in_flight.take() else { return };
        if in_flight.sequence != applied.sequence {
            self.in_flight = Some(in_flight);
            return;
        }
        if applied.outcome == Outcome::Retry {
            answer_lost(in_flight, actions);
            return;
        }
        if let Some(block) = in_flight.clients {
            self.memory.clients = block;
        }
        for (token, owed) in in_flight.owed {
            let reply = match owed {
                Owed::Reply(reply) => reply,
                Owed::ClientNumber(entity) => match self.memory.clients.take() {
                    Some(id) => self.secrets.issue_client(state, &entity, id),
                    None => ControlReply::Failed(Error::retry("client IDs are temporarily exhausted; try again")),
                },
            };
            actions.push(Action::Answer { token, reply });
        }
        self.attention |= !in_flight.is_routine;
    }

    fn handle_lost(&mut self, actions: &mut Vec<Action>) {
        if let Some(in_flight) = self.in_flight.take() {
            answer_lost(in_flight, actions);
        }
    }

    /// Plans entries until one is in flight or nothing is left to plan.
    fn plan(&mut self, now: Time, state: &State, actions: &mut Vec<Action>) {
        let Some(map) = state.map() else {
            self.plan_founding(now, state, actions);
            return;
        };
        let settings = Settings::of(map, self.memory.quorum.leader);
        loop {
            let batch_len = self.batch_len();
            let batch: Vec<Work> = self.queue.drain(..batch_len).collect();
            let has_only_reports = !batch.is_empty() && batch.iter().all(|work| work.can_wait(state));
            let planned = round::plan_round(round::Input {
                now,
                state,
                settings: &settings,
                memory: &self.memory,
                secrets: self.secrets.fork(),
                batch,
            });
            self.memory = planned.memory;
            for work in planned.again.into_iter().rev() {
                self.queue.push_front(work);
            }
            let Some(entry) = planned.entry else {
                for (token, owed) in planned.owed {
                    match owed {
                        Owed::Reply(reply) => actions.push(Action::AnswerIfLeading { token, reply }),
                        Owed::ClientNumber(_) => actions.push(Action::Answer {
                            token,
                            reply: ControlReply::Failed(Error::retry("no client ID could be reserved; try again")),
                        }),
                    }
                }
                if self.queue.is_empty() || batch_len == 0 {
                    return;
                }
                continue;
            };
            let is_routine = has_only_reports && matches!(entry.map, MapStep::Keep);
            self.in_flight =
                Some(InFlight { sequence: entry.sequence, owed: planned.owed, clients: planned.clients, is_routine });
            actions.push(Action::Propose(Box::new(entry)));
            return;
        }
    }

    /// How many requests the next entry takes: as many as the bounds allow, and one at least.
    fn batch_len(&self) -> usize {
        let mut bytes = 0;
        let fitting = self.queue.iter().take(REQUESTS_PER_ENTRY_MAX).take_while(|work| {
            bytes += request_bytes(&work.request);
            bytes <= REQUEST_BYTES_PER_ENTRY_MAX
        });
        fitting.count().max(1).min(self.queue.len())
    }

    fn plan_founding(&mut self, now: Time, state: &State, actions: &mut Vec<Action>) {
        let Some(first) = &self.first else { return };
        let time = self.memory.clock.at(now);
        let time_ms = time.confirmed_ms();
        let mut keys = first_credentials(&mut self.secrets, time_ms);
        keys.push(first.roster.encode());
        keys.extend(time::record(&first.map, time));
        let entry = Entry {
            sequence: state.sequence() + 1,
            base: state.epoch(),
            time_ms,
            map: MapStep::Found(Box::new(first.map.clone())),
            answers: Vec::new(),
            keys,
            log: Vec::new(),
            forget_through: None,
        };
        self.in_flight =
            Some(InFlight { sequence: entry.sequence, owed: Vec::new(), clients: None, is_routine: false });
        actions.push(Action::Propose(Box::new(entry)));
    }

    /// Panics when an invariant does not hold.
    pub fn assert_invariants(&self, state: &State) {
        assert!(self.queue.len() <= QUEUE_MAX + REQUESTS_PER_ENTRY_MAX, "the queue is bounded");
        let mut tokens = BTreeSet::new();
        for work in &self.queue {
            assert!(tokens.insert(work.token), "a request waits once");
        }
        if let Some(in_flight) = &self.in_flight {
            assert!(in_flight.sequence >= state.sequence(), "nothing overtakes the proposal in flight");
            for (token, _) in &in_flight.owed {
                assert!(tokens.insert(*token), "a request waits once");
            }
        }
        state.assert_invariants();
    }
}

fn answer_lost(in_flight: InFlight, actions: &mut Vec<Action>) {
    for (token, _) in in_flight.owed {
        actions.push(Action::Answer { token, reply: ControlReply::Failed(leader_lost()) });
    }
}

fn leader_lost() -> Error {
    Error::retry("the monitor leader changed, so the outcome is unknown; retry with the same command ID")
}

/// Bytes that a request may bring into an entry.
fn request_bytes(request: &ControlRequest) -> usize {
    match request {
        ControlRequest::Command(command) => {
            let arguments: usize = command.arguments.values().map(String::len).sum();
            command.prefix.len() + arguments + command.input.len()
        }
        ControlRequest::PgTemp { sets, .. } => sets.iter().map(|(_, set)| 16 + 4 * set.len()).sum(),
        ControlRequest::PgCreated { pgs } => 16 * pgs.len(),
        _ => 256,
    }
}

/// The command that a request carries.
fn command_id(request: &ControlRequest) -> Option<CommandId> {
    match request {
        ControlRequest::Command(command) => Some(command.id),
        _ => None,
    }
}
