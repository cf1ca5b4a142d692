//! Three states and a leader, in one thread.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use auth::{EntityKey, SecretSource};
use map::{ClusterMap, MonitorEntry, PublishedMap};
use types::{
    BootNonce, ClusterId, ClusterTime, EntityKind, EntityName, Epoch, MonGroup, MonId, MonUuid, OsdId, OsdUuid,
    Release, Time, TimeReading, Uuid,
};
use wire::{CommandId, CommandRequest, ControlReply, ControlRequest, OsdBoot};

use crate::{
    Action, Applied, Checks, Event, Founding, Leader, MonitorReport, Outcome, Quorum, Roster, Secrets, State, Token,
    decode_entry, encode_entry,
};

pub(super) struct Rig {
    pub states: [State; 3],
    pub leader: Leader,
    pub now: Time,
    pub wall_ms: u64,
    token: u64,
    sequence: u64,
    /// Proposals are held back until `agree`.
    pub held: bool,
    /// The release that requests are sent with.
    pub release: Option<Release>,
    pub proposals: Vec<crate::Entry>,
    pub answers: Vec<(Token, ControlReply)>,
    /// If set, it collects the map after each entry that changes the map.
    pub maps: Option<Vec<Arc<PublishedMap>>>,
}

/// The uuid of a monitor's folder.
pub(crate) fn monitor_uuid(number: u64) -> MonUuid {
    MonUuid(uuid(1000 + number).0)
}

/// A cluster that was founded with these monitors, of which some have come.
pub(crate) fn founded(monitors: &[u64], arrived: &[u64]) -> State {
    let mut rig = Rig::with(founding(monitors, arrived));
    rig.hear(Event::Tick);
    let [state, ..] = rig.states;
    state
}

/// The state of a cluster that was used a little.
pub(crate) fn used() -> State {
    let mut rig = Rig::new();
    for osd in 0..3 {
        rig.ask(EntityName::osd(OsdId(osd)), boot(osd, "a", 1, u64::from(osd), 1 << 40));
    }
    rig.command("osd pool create demo 8");
    rig.command("config-key set a/b hello");
    let [state, ..] = rig.states;
    state
}

pub(super) fn founding(monitors: &[u64], arrived: &[u64]) -> Founding {
    let monitors: BTreeMap<MonId, MonitorEntry> = monitors
        .iter()
        .map(|id| {
            let name = char::from(b'a' + u8::try_from(id - 1).unwrap()).to_string();
            (MonId(*id), MonitorEntry { name, address: address(3300 + u16::try_from(*id).unwrap()) })
        })
        .collect();
    let map = ClusterMap::first(ClusterId(Uuid::from_random([7; 16])), monitors, 1_000_000).unwrap();
    let folders = arrived.iter().map(|id| (MonId(*id), monitor_uuid(*id))).collect();
    let roster = Roster::new(MonGroup(Uuid::from_random([8; 16])), &map, folders);
    Founding { map, roster }
}

/// Secrets that every run has.
pub(super) fn secrets() -> Secrets {
    Secrets { cluster: EntityKey::new([8; 32]), admin: EntityKey::new([7; 32]), source: SecretSource::new([9; 32]) }
}

pub(super) fn address(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

pub(super) fn uuid(number: u64) -> OsdUuid {
    let mut bits = [1; 16];
    bits[8..].copy_from_slice(&number.to_be_bytes());
    OsdUuid(Uuid::from_random(bits))
}

pub(super) fn boot(osd: u32, host: &str, nonce: u64, uuid_number: u64, total_bytes: u64) -> ControlRequest {
    ControlRequest::Boot(OsdBoot {
        osd: OsdId(osd),
        uuid: uuid(uuid_number),
        nonce: BootNonce(nonce),
        address: address(6800 + u16::try_from(osd % 1000 * 10 + u32::try_from(nonce % 10).unwrap()).unwrap()),
        host: host.to_owned(),
        total_bytes,
        newest_map: Epoch::ZERO,
    })
}

impl Rig {
    pub fn new() -> Self {
        Self::with(founding(&[1, 2, 3], &[1, 2, 3]))
    }

    /// A cluster as the first release bootstrapped it.
    pub fn of_first_release() -> Self {
        let mut founding = founding(&[1, 2, 3], &[1, 2, 3]);
        founding.map.require_osd_release = Release::FIRST.0;
        Self::with(founding)
    }

    /// The first monitors report these releases, and each of them so many clients of the first release.
    pub fn census(&mut self, releases: &[u32], old_clients: u64) {
        let clients: BTreeMap<_, _> = (old_clients > 0).then_some((Release::FIRST, old_clients)).into_iter().collect();
        let report =
            |release: &u32| MonitorReport { release: Release(*release), clients: clients.clone(), cluster_key: None };
        self.hear(Event::Census((1..).map(MonId).zip(releases.iter().map(report)).collect()));
    }

    pub fn with(founding: Founding) -> Self {
        let now = Time::from_milliseconds(1000);
        let mut rig = Self {
            states: std::array::from_fn(|_| State::new()),
            leader: Leader::new(now, Some(founding), secrets(), Checks::On),
            now,
            wall_ms: 1_000_000,
            token: 0,
            sequence: 0,
            held: false,
            release: Some(Release::CURRENT),
            proposals: Vec::new(),
            answers: Vec::new(),
            maps: None,
        };
        rig.hear(Event::Quorum(quorum(&[1, 2, 3])));
        rig
    }

    /// Another monitor takes over, with an empty memory.
    pub fn elect(&mut self) {
        let next = Leader::new(self.now, None, secrets(), Checks::On);
        let mut actions = Vec::new();
        std::mem::replace(&mut self.leader, next).resign(&mut actions);
        self.proposals.clear();
        self.take(actions);
        self.hear(Event::Quorum(quorum(&[1, 2, 3])));
    }

    /// A monitor's wall clock, read without delay.
    pub fn reading(&self, wall_ms: u64) -> TimeReading {
        TimeReading::new(ClusterTime::exact(wall_ms), self.now, self.now)
    }

    pub fn hear(&mut self, event: Event) {
        let mut actions = Vec::new();
        self.leader.handle(self.now, self.wall_ms, &self.states[0], event, &mut actions);
        self.take(actions);
        if !self.held {
            self.agree();
        }
    }

    fn take(&mut self, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Propose(entry) => self.proposals.push(*entry),
                Action::Answer { token, reply } | Action::AnswerIfLeading { token, reply } => {
                    self.answers.push((token, reply));
                }
            }
        }
        assert!(self.proposals.len() <= 1, "one proposal in flight");
    }

    /// Applies what is proposed, on every monitor, until nothing is proposed any more.
    pub fn agree(&mut self) {
        while let Some(entry) = self.proposals.pop() {
            let applied = self.apply(&entry);
            assert_eq!(applied.outcome, Outcome::Done, "the leader plans on the newest state");
            let mut actions = Vec::new();
            self.leader.handle(self.now, self.wall_ms, &self.states[0], Event::Applied(applied), &mut actions);
            self.take(actions);
        }
    }

    pub fn apply(&mut self, entry: &crate::Entry) -> Applied {
        let bytes = encode_entry(entry);
        let mut outcomes = Vec::new();
        for state in &mut self.states {
            let decoded = decode_entry(&bytes).unwrap();
            assert_eq!(decoded, *entry);
            outcomes.push(state.apply(&decoded).unwrap());
            state.assert_invariants();
        }
        let snapshot = self.states[0].snapshot();
        for state in &self.states[1..] {
            assert_eq!(state.snapshot(), snapshot, "all monitors hold the same bytes");
        }
        assert_eq!(State::restore(&snapshot).unwrap().snapshot(), snapshot, "a snapshot restores to the same bytes");
        assert!(outcomes.iter().all(|outcome| *outcome == outcomes[0]));
        if let Some(maps) = &mut self.maps {
            maps.extend(self.states[0].map().cloned());
            maps.dedup_by_key(|map| map.epoch);
        }
        outcomes[0].clone()
    }

    pub fn wait(&mut self, duration: Duration) {
        self.now = self.now + duration;
        self.wall_ms += u64::try_from(duration.as_millis()).unwrap();
        self.hear(Event::Tick);
    }

    pub fn send(&mut self, asker: EntityName, request: ControlRequest) -> Token {
        self.token += 1;
        let token = Token(self.token);
        self.hear(Event::Request { token, asker, release: self.release, request });
        token
    }

    /// The answer, if it is there.
    pub fn answer(&mut self, token: Token) -> Option<ControlReply> {
        let found = self.answers.iter().position(|(answered, _)| *answered == token)?;
        Some(self.answers.remove(found).1)
    }

    pub fn ask(&mut self, asker: EntityName, request: ControlRequest) -> ControlReply {
        let token = self.send(asker, request);
        let reply = self.answer(token).expect("an answer");
        assert!(self.answer(token).is_none(), "one answer");
        reply
    }

    pub fn report(&mut self, asker: &EntityName, report: wire::ConditionReport) -> ControlReply {
        self.message(asker, wire::ControlMessage::Report(report))
    }

    /// Like [`Self::ask`], for a typed message.
    pub fn message(&mut self, asker: &EntityName, message: wire::ControlMessage) -> ControlReply {
        let token = self.send_message(asker, message);
        self.agree();
        self.answer(token).expect("an answer")
    }

    pub fn send_message(&mut self, asker: &EntityName, message: wire::ControlMessage) -> Token {
        self.token += 1;
        let (token, mut actions) = (Token(self.token), Vec::new());
        let sender = crate::Sender { token, asker: asker.clone(), release: self.release };
        self.leader.handle_message(self.now, self.wall_ms, &self.states[0], sender, message, &mut actions);
        self.take(actions);
        token
    }

    /// Stores a record past all checks.
    pub fn store(&mut self, key: &str, value: &'static str) {
        self.store_all([key.to_owned()], value);
    }

    pub fn store_all(&mut self, keys: impl IntoIterator<Item = String>, value: &'static str) {
        let state = &self.states[0];
        let entry = crate::Entry {
            sequence: state.sequence() + 1,
            base: state.epoch(),
            time_ms: state.time_ms(),
            map: crate::MapStep::Keep,
            answers: Vec::new(),
            keys: keys.into_iter().map(|key| (key, Some(value.into()))).collect(),
            log: Vec::new(),
            forget_through: None,
        };
        self.apply(&entry);
    }

    pub fn command_request(&mut self, line: &str) -> CommandRequest {
        self.sequence += 1;
        CommandRequest {
            id: CommandId { asker: 1, sequence: self.sequence },
            prefix: line.to_owned(),
            arguments: BTreeMap::new(),
            input: bytes::Bytes::new(),
        }
    }

    pub fn command(&mut self, line: &str) -> ControlReply {
        let request = self.command_request(line);
        self.ask(admin(), ControlRequest::Command(request))
    }

    pub fn map(&self) -> &ClusterMap {
        self.states[0].map().unwrap().map()
    }
}

pub(super) fn admin() -> EntityName {
    EntityName::new(EntityKind::Client, "admin")
}

pub(super) fn quorum(members: &[u64]) -> Quorum {
    Quorum {
        leader: members.first().map(|id| MonId(*id)),
        members: members.iter().map(|id| MonId(*id)).collect(),
        term: 4,
    }
}
