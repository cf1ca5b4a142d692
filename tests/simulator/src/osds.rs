//! OSDs: the real machine over a store that loses what was not flushed.
//!
//! This is the shell of `osd` once more, for a world without sockets and disks: it carries out the same actions and
//! decides nothing either.

mod actions;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    time::Duration,
};

use osd_pg::{Checks, Pg, PgConfig, ScrubConfig, SessionId, StoredPg, Ticket};
use osd_state::{Event, Osd, OsdConfig, Owner, PG_KEY_PREFIX, Peer, StoredOsd, map_key_range};
use store::{FaultyStore, MemoryStore, ObjectStore};
use tests_kit::EventKey;
use types::{
    BootNonce, ClientId, Cursor, EntityKind, EntityName, Epoch, Extent, LogVersion, ObjectId, OsdId, OsdUuid, PgId,
    PgRange, RequestId, ShardId, ShardedPgId, StoreRead, StoreReadResult, Time, Uuid,
};
use wire::{ControlReply, Message, NetworkStack, OpTarget, PgBody, PgInfo, PgStatistics, StatisticsReport, SubOp};

use crate::{
    Crossing, Profile, Scenario,
    device::Space,
    gray::{DeviceFault, SickDevice},
    promises::{self, Promise},
    unchecked, workload,
    world::{Happening, Letter, Node, Stage},
};

/// Bytes of each device, for CRUSH weights: all OSDs are alike.
const DEVICE_BYTES: u64 = 1 << 40;

struct OsdNode {
    id: OsdId,
    life: u64,
    machine: Option<Osd>,
    store: FaultyStore,
    /// Whose commit a pending transaction is; the OSD's own values have no owner.
    commits: BTreeMap<u64, Option<(Owner, Ticket)>>,
    flush_scheduled: bool,
    /// Whether the host died with the process, so that nobody even refuses connections.
    host_is_dead: bool,
    sessions: BTreeMap<Node, SessionId>,
    /// What clients have asked this life for, and what of it somebody judges.
    asked: BTreeMap<RequestId, (PgId, Asked)>,
    /// The interval of the last answer, by placement group.
    served: BTreeMap<PgId, Epoch>,
    session_next: u64,
    subscribed_to: Option<usize>,
    wake: Option<EventKey>,
    /// How often the device was replaced by an empty one.
    devices: u8,
    /// Until when the process stands still, and the disk is slow.
    frozen_until: Time,
    slow_until: Time,
    space: Space,
    sick: SickDevice,
    maps_kept_max: usize,
}

/// What a client wants, as far as its answer is a promise.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Asked {
    /// To change this object.
    Write(ObjectId),
    /// To see what an object holds.
    Read,
    Other,
}

/// What an OSD did that concerns others.
#[derive(Default)]
struct Done {
    /// To which lives of which OSDs something was sent.
    sent_to: Vec<(OsdId, BootNonce)>,
    promises: Vec<Promise>,
    /// Groups in which clients had answers.
    answered: BTreeSet<PgId>,
}

/// All OSDs.
pub(crate) struct Osds {
    nodes: BTreeMap<OsdId, OsdNode>,
    /// Writes that have been acknowledged, and in which interval, as long as their clients may ask again.
    acknowledged: BTreeMap<RequestId, (ObjectId, Epoch)>,
    /// Of each client, the sequence below which it has all answers and never asks again.
    lowest_open: BTreeMap<ClientId, u64>,
    /// The newest acknowledged version of each object that is never removed.
    written: BTreeMap<ObjectId, LogVersion>,
    scenario: Scenario,
}

impl Osds {
    pub fn new(scenario: &Scenario, stage: &mut Stage) -> Self {
        let mut osds = Self {
            nodes: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            lowest_open: BTreeMap::new(),
            written: BTreeMap::new(),
            scenario: scenario.clone(),
        };
        for id in scenario.osds.keys().copied() {
            let node = OsdNode {
                id,
                life: 0,
                machine: None,
                store: FaultyStore::new(),
                commits: BTreeMap::new(),
                flush_scheduled: false,
                host_is_dead: false,
                sessions: BTreeMap::new(),
                asked: BTreeMap::new(),
                served: BTreeMap::new(),
                session_next: 0,
                subscribed_to: None,
                wake: None,
                devices: 0,
                frozen_until: Time::ZERO,
                slow_until: Time::ZERO,
                space: Space::default(),
                sick: SickDevice::default(),
                maps_kept_max: scenario.maps_kept.1,
            };
            osds.nodes.insert(id, node);
            osds.restart(stage, id);
        }
        osds
    }

    pub fn ids(&self) -> Vec<OsdId> {
        self.nodes.keys().copied().collect()
    }

    /// What is stored and would survive a crash.
    pub fn content(&self, osd: OsdId) -> MemoryStore {
        self.nodes[&osd].store.applied()
    }

    pub fn store(&self, osd: OsdId) -> &FaultyStore {
        &self.nodes[&osd].store
    }

    /// The operator has given up data, so earlier writes may be gone.
    pub fn accept_loss(&mut self) {
        self.acknowledged.clear();
        self.written.clear();
    }

    /// Gives an OSD a full map, as the monitors do when they have trimmed the increments that it lacks.
    pub fn skip_to_map(&mut self, stage: &mut Stage, osd: OsdId, map: &map::PublishedMap) {
        let node = self.node(osd);
        let machine = node.machine.as_mut().expect("the OSD is running");
        assert!(map.epoch() > epoch_of(machine).next(), "there is no epoch to skip");
        let full = Some((map.epoch(), map::encode_map(map.map())));
        let share = wire::MapShare { newest: map.epoch(), full, increments: Vec::new() };
        let reply = Event::RequestedMaps { have: epoch_of(machine), share };
        let mut actions = Vec::new();
        machine.handle(stage.now(), reply, &mut actions);
        assert_eq!(epoch_of(machine), map.epoch());
        stage.count(Crossing::MapsSkipped);
        let done = node.carry_out(stage, actions, VecDeque::new());
        self.follow(stage, osd, done);
    }

    /// What every OSD that lives would tell the manager.
    pub fn statistics(&self) -> impl Iterator<Item = StatisticsReport> {
        self.nodes.values().filter_map(|node| Some(node.machine.as_ref()?.statistics()))
    }

    /// What is stored and would survive a crash whatever is under way.
    pub fn committed(&self, osd: OsdId) -> MemoryStore {
        self.nodes[&osd].store.committed()
    }

    /// The account that a placement group's copy would give after a crash.
    pub fn committed_info(&self, osd: OsdId, pg: ShardedPgId) -> Option<PgInfo> {
        let object = ObjectId::pg_meta(pg.stored());
        let read = StoreRead::Omap { object, after: vec![], prefix: vec![], keys_max: usize::MAX };
        let Ok(StoreReadResult::Omap(page)) = self.committed(osd).read(&read) else {
            panic!("an omap is read as an omap")
        };
        StoredPg::decode(page.entries).expect("what the group wrote can be read").info().cloned()
    }

    /// A placement group's copy on an OSD, if the OSD lives and has one.
    pub fn group(&self, osd: OsdId, pg: ShardedPgId) -> Option<&Pg> {
        self.groups(osd).find(|group| group.sharded_id() == pg)
    }

    /// The part of a PG that replies to clients on an OSD: its replica, or the shard that is primary.
    pub fn serving(&self, osd: OsdId, pg: PgId) -> Option<&Pg> {
        self.groups(osd).find(|group| group.id() == pg && (group.shard() == ShardId::WHOLE || group.is_primary()))
    }

    /// The groups of an OSD that lives.
    pub fn groups(&self, osd: OsdId) -> impl Iterator<Item = &Pg> {
        self.nodes.get(&osd).and_then(|node| node.machine.as_ref()).into_iter().flat_map(Osd::pgs)
    }

    /// The interval by which this life of an OSD last answered a client of the group.
    pub fn served(&self, osd: OsdId, pg: PgId) -> Option<Epoch> {
        self.nodes.get(&osd)?.served.get(&pg).copied()
    }

    /// Whether the OSD's own map shows another life of it as up: then nobody knows of this one yet.
    pub fn is_taken_for_earlier_life(&self, osd: OsdId) -> bool {
        let node = &self.nodes[&osd];
        let state = node.machine.as_ref().and_then(Osd::map).and_then(|map| map.osds.get(&osd).cloned());
        state.is_some_and(|state| state.up && state.nonce != nonce_of(osd, node.life))
    }

    /// Writes whose clients may still ask for the answer that was given in this interval or before.
    pub fn acknowledged(&self, until: Epoch) -> impl Iterator<Item = (RequestId, &ObjectId)> {
        let known = self.acknowledged.iter().filter(move |(_, (_, interval))| *interval <= until);
        known.map(|(request, (object, _))| (*request, object))
    }

    /// The newest acknowledged version of each object that is never removed.
    pub fn written(&self) -> impl Iterator<Item = (&ObjectId, LogVersion)> {
        self.written.iter().map(|(object, version)| (object, *version))
    }

    /// Which objects a placement group has by the map of an OSD.
    pub fn range_of(&self, osd: OsdId, pg: PgId) -> Option<PgRange> {
        let map = self.nodes.get(&osd)?.machine.as_ref()?.map()?;
        let pg_num = map.pools.get(&pg.pool)?.pg_num;
        (pg.seed < pg_num).then(|| PgRange::of(pg, pg_num))
    }

    /// A placement group's statistics on an OSD that has this map.
    pub fn pg_statistics(&self, osd: OsdId, epoch: Epoch, pg: PgId) -> Option<PgStatistics> {
        let machine = self.nodes.get(&osd)?.machine.as_ref()?;
        let current = machine.map().is_some_and(|map| map.epoch() == epoch);
        let group = self.serving(osd, pg)?;
        (current && group.is_primary()).then(|| group.statistics())
    }

    /// The process dies; of what was not flushed a prefix survives, by the seed.
    pub fn crash(&mut self, stage: &mut Stage, osd: OsdId) {
        let node = self.nodes.get_mut(&osd).expect("the OSD is one of this world's");
        let pending = node.store.pending_count() as u64;
        let survivors = stage.random.below(pending + 1);
        node.store.crash(usize::try_from(survivors).expect("few transactions"));
        node.machine = None;
        node.host_is_dead = stage.random.chance(1, 3);
        if !node.host_is_dead && stage.random.chance(1, 2) {
            let nonce = nonce_of(osd, node.life);
            let delay = stage.delay(1_000, 2_000_000);
            stage.queue.schedule_after(delay, Happening::Witnessed { osd, nonce });
        }
        node.life += 1;
        node.commits.clear();
        node.flush_scheduled = false;
        node.sessions.clear();
        node.asked.clear();
        node.served.clear();
        node.subscribed_to = None;
        if let Some(wake) = node.wake.take() {
            stage.queue.cancel(wake);
        }
        stage.note(format_args!("osd.{osd} dies, {survivors} of {pending} transactions survive"));
    }

    /// The process is paused for so long, unless it does already; its clock, its disk and its sockets do not.
    pub fn freeze(&mut self, stage: &mut Stage, osd: OsdId, duration: Duration) {
        // With another end, earlier or later, what comes from now on would overtake what waits for the first one.
        if self.frozen_until(osd, stage.now()).is_none() {
            stage.note(format_args!("osd.{osd} is paused for {duration:?}"));
            self.node(osd).frozen_until = stage.now() + duration;
        }
    }

    /// Until when the process stands still, if it does now.
    pub fn frozen_until(&self, osd: OsdId, now: Time) -> Option<Time> {
        let node = &self.nodes[&osd];
        (node.machine.is_some() && node.frozen_until > now).then_some(node.frozen_until)
    }

    /// The disk takes long for everything.
    pub fn slow_down(&mut self, stage: &mut Stage, osd: OsdId, duration: Duration) {
        stage.note(format_args!("the disk of osd.{osd} is slow for {duration:?}"));
        self.node(osd).slow_until = stage.now() + duration;
    }

    pub fn spoil(&mut self, stage: &mut Stage, osd: OsdId, fault: DeviceFault, duration: Duration) {
        stage.note(format_args!("the disk of osd.{osd} has {fault:?} for {duration:?}"));
        self.node(osd).sick = SickDevice::new(fault, stage.now() + duration);
    }

    pub fn is_hung(&self, osd: OsdId) -> bool {
        self.nodes[&osd].sick.is_hung
    }

    /// Whether a PG waits for a commit.
    pub fn has_pg_commit(&self, osd: OsdId) -> bool {
        self.nodes[&osd].commits.values().any(Option::is_some)
    }

    /// The disk says that it is full.
    pub fn fill(&mut self, stage: &mut Stage, osd: OsdId, duration: Duration) {
        stage.note(format_args!("the disk of osd.{osd} is full for {duration:?}"));
        self.node(osd).space.full_until = stage.now() + duration;
    }

    /// Leaves a stopped OSD between 0.9 and 7 % of its device, which spans the full ratio and the end of the reserve.
    pub fn limit_space(&mut self, stage: &mut Stage, osd: OsdId, duration: Duration) {
        let spread = if stage.random.chance(1, 2) { 3 } else { 60 };
        let free_permille = 9 + stage.random.below(spread);
        stage.note(format_args!("the disk of osd.{osd} has {free_permille} thousandths free for {duration:?}"));
        let node = self.node(osd);
        node.space.limit(&node.store, free_permille, stage.now() + duration);
    }

    /// Tells an OSD how full its device is.
    pub fn measure(&mut self, stage: &mut Stage, osd: OsdId) {
        let node = &self.nodes[&osd];
        self.tell(stage, osd, node.life, Event::Usage(node.space.usage(&node.store, stage.now())));
    }

    /// The disk is replaced by an empty one while the process is dead.
    pub fn wipe(&mut self, stage: &mut Stage, osd: OsdId) {
        stage.note(format_args!("the disk of osd.{osd} is replaced"));
        let node = self.node(osd);
        assert!(node.machine.is_none(), "a disk is replaced while nobody uses it");
        node.store = FaultyStore::new();
        node.devices += 1;
    }

    /// Replaces the store of a stopped OSD with a copy. The OSD keeps its UUID, unlike after [`Self::wipe`].
    pub fn restore(&mut self, stage: &mut Stage, osd: OsdId, copy: &MemoryStore) {
        stage.note(format_args!("the disk of osd.{osd} is restored from a copy"));
        let node = self.node(osd);
        assert!(node.machine.is_none(), "a running OSD cannot be restored");
        node.store = FaultyStore::with_content(copy);
    }

    /// A unit of some object on this disk no longer has its checksum.
    pub fn rot(&mut self, stage: &mut Stage, osd: OsdId) {
        let store = self.content(osd);
        let everything = StoreRead::List { begin: Cursor::Start, end: Cursor::End, objects_max: usize::MAX };
        let Ok(StoreReadResult::List { objects, .. }) = store.read(&everything) else { return };
        // Each object rots on one OSD only: another copy is intact.
        let count = u32::try_from(self.nodes.len()).expect("few OSDs");
        let is_victim = |object: &ObjectId| !object.is_pg_meta() && object.hash % count == osd.0;
        let objects: Vec<ObjectId> = objects.into_iter().filter(is_victim).collect();
        if objects.is_empty() {
            return;
        }
        let chosen = &objects[usize::try_from(stage.random.below(objects.len() as u64)).expect("few objects")];
        if self.nodes[&osd].store.damage(chosen, 0) {
            stage.note(format_args!("{chosen} is corrupted on osd.{osd}"));
        }
    }

    /// Whether a unit of some object on some disk does not have its checksum.
    pub fn are_rotten(&self) -> bool {
        let everything = Extent { offset: 0, length: u64::MAX };
        self.ids().into_iter().any(|osd| {
            let store = self.content(osd);
            let listing = StoreRead::List { begin: Cursor::Start, end: Cursor::End, objects_max: usize::MAX };
            let Ok(StoreReadResult::List { objects, .. }) = store.read(&listing) else { return false };
            let is_rotten = |object| store.read(&StoreRead::Data { object, extent: everything }).is_err();
            objects.into_iter().any(is_rotten)
        })
    }

    /// An OSD that lives and has a part of some group.
    pub fn filled(&self) -> Option<OsdId> {
        self.ids().into_iter().find(|osd| self.groups(*osd).any(|group| !group.info().is_whole()))
    }

    /// How many OSD processes have died so far.
    pub fn deaths(&self) -> u64 {
        self.nodes.values().map(|node| node.life / 2).sum()
    }

    /// Whether this life of the process is still the present one.
    pub fn is_life(&self, osd: OsdId, life: u64) -> bool {
        self.nodes[&osd].life == life
    }

    /// Whether every OSD lives, has the map of this epoch, and is up in it as this process on this device. A replaced one
    /// is not while the map still shows the one before it, and then groups count as clean that are not.
    pub fn all_have(&self, epoch: Epoch) -> bool {
        let has = |node: &OsdNode| {
            let has_map = |machine: &Osd| epoch_of(machine) == epoch;
            node.machine.as_ref().is_some_and(|machine| machine.is_booted() && has_map(machine))
        };
        self.nodes.values().all(has)
    }

    /// Where each copy of a placement group stands, for the reader of a story.
    pub fn describe_pg(&self, pg: PgId) -> Vec<String> {
        let groups = self.nodes.keys().flat_map(|osd| self.groups(*osd).map(move |group| (osd, group)));
        let groups = groups.filter(|(_, group)| group.id() == pg).map(|(osd, group)| {
            let info = group.info();
            format!(
                "osd.{osd} {} {}: interval e{}, log ({}, {}], complete to {}, backfilled to {:?}, {}",
                group.state_name(),
                group.sharded_id(),
                group.interval(),
                info.log_tail,
                info.last_update,
                info.last_complete,
                info.backfill,
                group.statistics().state,
            )
        });
        let all = self.nodes.keys().flat_map(|osd| self.groups(*osd));
        let primaries = all.filter(|group| group.id() == pg && group.is_primary());
        groups.chain(primaries.map(|primary| primary.dump())).collect()
    }

    fn node(&mut self, osd: OsdId) -> &mut OsdNode {
        self.nodes.get_mut(&osd).expect("the OSD is one of this world's")
    }

    pub fn restart(&mut self, stage: &mut Stage, osd: OsdId) {
        self.nodes.keys().for_each(|other| stage.mtu.end_session(osd, *other));
        let scenario = &self.scenario;
        let node = self.nodes.get_mut(&osd).expect("the OSD is one of this world's");
        node.life += 1;
        node.frozen_until = Time::ZERO;
        let pg = PgConfig {
            checks: Checks::EveryEvent,
            log_entries_max: scenario.log_entries_max,
            log_entries_min: scenario.log_entries_max / 2,
            log_bytes_max: scenario.log_bytes_max,
            requests_remembered_max: scenario.requests_remembered_max,
            scan_page_objects: scenario.scan_page_objects,
            recovery_chunk_bytes: scenario.recovery_chunk_bytes,
            direct_read_bytes_min: scenario.direct_read_bytes_min.unwrap_or(1),
            relay_bytes_min: scenario.relay_bytes_min,
            relay_pause: scenario.relay_pause,
            lease_kept_for: scenario.lease_kept_for,
            scrub: scrub_of(scenario.profile),
            ..PgConfig::new(osd)
        };
        let mut uuid = [0; 16];
        uuid[0] = u8::try_from(osd.0).expect("few OSDs");
        uuid[1] = node.devices;
        let uuid = OsdUuid(Uuid::from_random(uuid));
        let host = scenario.osds[&osd].host;
        let (name, nonce) = (format!("host{host}"), nonce_of(osd, node.life));
        let mut config = OsdConfig::new(osd, uuid, nonce, name, address_of(osd), DEVICE_BYTES, pg);
        // A death is proven by whoever is on the same machine; zero would be unknown.
        config.network_stack = NetworkStack(u64::from(host) + 1);
        if scenario.profile.has_placement_jobs {
            config.inline_pgs_max = 0;
        }
        config.pacing = scenario.pacing;
        let stored = read_stored(&node.store);
        let mut actions = Vec::new();
        let now = stage.clock_of(Node::Osd(osd)).local(stage.now());
        let machine = Osd::open(config, stored, now, &mut actions).expect("what the store holds can be opened");
        node.machine = Some(machine);
        let (name, life) = (Node::Osd(osd), node.life);
        stage.note(format_args!("{name} starts"));
        let delay = stage.delay(1_000, 50_000);
        stage.queue.schedule_after(delay, Happening::Subscribe { node: name, life });
        let done = node.carry_out(stage, actions, VecDeque::new());
        self.follow(stage, osd, done);
    }

    /// What concerns others in what an OSD did.
    fn follow(&mut self, stage: &mut Stage, osd: OsdId, done: Done) {
        for (other, nonce) in done.sent_to {
            self.refuse_if_dead(stage, osd, other, nonce);
        }
        for pg in done.answered {
            let Some(interval) = self.serving(osd, pg).map(Pg::interval) else { continue };
            if self.node(osd).served.insert(pg, interval) != Some(interval) {
                promises::judge(self, stage, osd, &Promise::Begun { pg });
                if self.serving(osd, pg).is_some_and(Pg::has_peered_across_map_gap) {
                    stage.count(Crossing::PeeredAcrossMapGap);
                }
            }
        }
        for promise in done.promises {
            promises::judge(self, stage, osd, &promise);
            if let Promise::Written { pg, request, object, version } = promise {
                if workload::is_never_removed(&object.name) {
                    let newest = self.written.entry(object.clone()).or_default();
                    *newest = version.max(*newest);
                }
                // An OSD that stood still may answer what another one has answered long since.
                let may_ask = self.lowest_open.get(&request.client).is_none_or(|lowest| request.sequence >= *lowest);
                if may_ask {
                    let interval = self.serving(osd, pg).map_or(Epoch::ZERO, Pg::interval);
                    self.acknowledged.insert(request, (object, interval));
                }
            }
        }
    }

    pub fn subscribe(&mut self, stage: &mut Stage, node: Node, life: u64) {
        let Node::Osd(osd) = node else { return };
        let node = self.nodes.get_mut(&osd).expect("the OSD is one of this world's");
        let Some(machine) = node.machine.as_ref().filter(|_| node.life == life) else { return };
        let have = epoch_of(machine);
        let mon = stage.some_monitor();
        node.subscribed_to = Some(mon);
        stage.send(Node::Osd(osd), Node::Mon(mon), Letter::Subscribe { have });
    }

    /// Another wake may be planned still: this one waited while the process stood still. Whoever hears something plans the next.
    pub fn wake(&mut self, stage: &mut Stage, osd: OsdId, life: u64) {
        self.tell(stage, osd, life, Event::Tick);
    }

    /// The flush that was under way ends: everything submitted before it began and now is durable.
    pub fn flush(&mut self, stage: &mut Stage, osd: OsdId, life: u64) {
        let node = self.nodes.get_mut(&osd).expect("the OSD is one of this world's");
        if node.life != life {
            return;
        }
        node.flush_scheduled = false;
        // Now and then the device has written a part of it: the rest is not durable before the next time.
        let pending = node.store.pending_count();
        let is_partial = pending > 1 && stage.random.chance(1, 8);
        let count = if is_partial { 1 + stage.random.below(pending as u64 - 1) } else { pending as u64 };
        let numbers = node.store.flush(usize::try_from(count).expect("few transactions"));
        if is_partial {
            node.schedule_flush(stage);
        }
        let commits: Vec<_> = numbers.into_iter().filter_map(|number| node.commits.remove(&number)?).collect();
        if !commits.is_empty() {
            self.tell(stage, osd, life, Event::Committed(commits));
        }
    }

    pub fn receive(&mut self, stage: &mut Stage, osd: OsdId, from: Node, letter: Letter) {
        let node = self.nodes.get_mut(&osd).expect("the OSD is one of this world's");
        if node.machine.is_none() {
            return;
        }
        let life = node.life;
        match letter {
            Letter::Maps(share) => self.tell(stage, osd, life, Event::Maps(share)),
            Letter::RequestedMaps { have, share } => self.tell(stage, osd, life, Event::RequestedMaps { have, share }),
            Letter::Answer { reply, .. } => {
                if let ControlReply::Failed(error) = *reply {
                    stage.note(format_args!("osd.{osd} was refused: {error}"));
                } else {
                    self.tell(stage, osd, life, Event::MonitorsAnswered(reply));
                }
            }
            Letter::Data { nonce, message } => {
                if nonce.is_some_and(|nonce| nonce != nonce_of(osd, life)) {
                    // The greeting expects another life of this process: no session comes about.
                    let packets = stage.network.reset(stage.now(), &from, &Node::Osd(osd));
                    stage.put_on_the_way(packets);
                    return;
                }
                if !node.sessions.contains_key(&from) {
                    node.session_next += 1;
                    let session = SessionId(node.session_next);
                    node.sessions.insert(from, session);
                    let nonce = match from {
                        Node::Osd(other) => nonce_of(other, self.nodes[&other].life),
                        _ => BootNonce(0),
                    };
                    let peer = peer_of(from, nonce);
                    self.tell(stage, osd, life, Event::SessionOpened { session, peer });
                }
                let session = self.nodes[&osd].sessions[&from];
                stage.note_message(from, Node::Osd(osd), &message);
                if let Message::ClientOp(op) = &message {
                    let asked = match &op.target {
                        OpTarget::Object { name, hash } if op.is_write() => {
                            Asked::Write(ObjectId::head(op.pg.pool, *hash, name.clone()))
                        }
                        OpTarget::Object { .. } if matches!(op.ops[..], [SubOp::Read(_)]) => Asked::Read,
                        _ => Asked::Other,
                    };
                    // Orders to the group, and questions about it, are answered before it serves.
                    let is_order = |step: &SubOp| {
                        step.is_of_pg() && !matches!(step, SubOp::ListObjects { .. } | SubOp::MarkUnfoundLost(_))
                    };
                    // A shard's reply to a direct read guarantees nothing by itself.
                    if !op.ops.iter().any(is_order) && op.flags.shard().is_none() {
                        self.node(osd).asked.insert(op.request, (op.pg, asked));
                    }
                    let lowest = self.lowest_open.entry(op.request.client).or_default();
                    *lowest = op.lowest_open.max(*lowest);
                    let (client, lowest) = (op.request.client, *lowest);
                    self.acknowledged.retain(|request, _| request.client != client || request.sequence >= lowest);
                }
                if let Message::Pg(message) = &message
                    && let Some(crossing) = Crossing::of_message(&message.body, self.scenario.scan_page_objects)
                {
                    stage.count(crossing);
                }
                stage.relays.count(&message);
                let old = self.group_of_old(osd, &message);
                let is_push =
                    matches!(&message, Message::Pg(pg) if matches!(pg.body, PgBody::Push(_) | PgBody::PushChanges(_)));
                let (node, now) = (&self.nodes[&osd], stage.now());
                let used_max = (is_push && node.space.is_past_reserve(&node.store, now))
                    .then(|| self.content(osd).allocated_bytes());
                self.tell(stage, osd, life, Event::Message { session, message });
                assert!(
                    used_max.is_none_or(|max| self.content(osd).allocated_bytes() <= max),
                    "recovery fills osd.{osd} past its reserve"
                );
                if let Some((pg, before)) = old
                    && let Some(group) = self.group(osd, pg)
                {
                    promises::judge_hearsay(osd, pg, &before, &group.hearsay());
                }
            }
            Letter::Ask { .. } | Letter::Subscribe { .. } => {}
        }
    }

    /// The group that a message is for and what it believes, when the message is of an interval that has ended for it.
    fn group_of_old(&self, osd: OsdId, message: &Message) -> Option<(ShardedPgId, String)> {
        let Message::Pg(message) = message else { return None };
        let pg = ShardedPgId { pg: message.pg, shard: message.to_shard };
        let group = self.group(osd, pg).filter(|group| message.epoch < group.interval())?;
        Some((pg, group.hearsay()))
    }

    pub fn reset(&mut self, stage: &mut Stage, osd: OsdId, from: Node) {
        let node = self.nodes.get_mut(&osd).expect("the OSD is one of this world's");
        if node.machine.is_none() {
            return;
        }
        let life = node.life;
        if let Some(session) = node.sessions.remove(&from) {
            self.tell(stage, osd, life, Event::SessionClosed(session));
        }
        match from {
            Node::Osd(other) => self.tell(stage, osd, life, Event::PeerReset(other)),
            Node::Mon(mon) if self.nodes[&osd].subscribed_to == Some(mon) => {
                let delay = stage.delay(200_000, 400_000);
                stage.queue.schedule_after(delay, Happening::Subscribe { node: Node::Osd(osd), life });
            }
            Node::Mon(_) | Node::Client(_) | Node::Operator | Node::Manager => {}
        }
    }

    /// Gives the machine an event, in the life for which it was meant.
    pub fn tell(&mut self, stage: &mut Stage, osd: OsdId, life: u64, event: Event) {
        let node = self.nodes.get_mut(&osd).expect("the OSD is one of this world's");
        if node.life != life || node.machine.is_none() {
            return;
        }
        let done = node.carry_out(stage, Vec::new(), VecDeque::from([event]));
        self.follow(stage, osd, done);
    }

    /// The answers to all parts of a read; those that have none yet are asked now.
    pub fn finish_read(
        &self,
        osd: OsdId,
        parts: Vec<(StoreRead, Option<types::Result<StoreReadResult>>)>,
    ) -> Vec<types::Result<StoreReadResult>> {
        let store = &self.nodes[&osd].store;
        parts.into_iter().map(|(read, early)| early.unwrap_or_else(|| unchecked::read(store, &read))).collect()
    }

    /// A host whose process is dead refuses connections; a host that is dead itself says nothing.
    fn refuse_if_dead(&self, stage: &mut Stage, osd: OsdId, other: OsdId, nonce: BootNonce) {
        let peer = &self.nodes[&other];
        if peer.machine.is_some() || peer.host_is_dead {
            return;
        }
        let life = self.nodes[&osd].life;
        let delay = stage.delay(100, 5_000);
        let event = Box::new(Event::PeerRefused { osd: other, nonce });
        stage.queue.schedule_after(delay, Happening::Told { osd, life, event });
    }
}

fn epoch_of(machine: &Osd) -> Epoch {
    machine.map().map_or(Epoch::ZERO, |map| map.epoch())
}

pub(crate) fn address_of(osd: OsdId) -> SocketAddr {
    let number = u16::try_from(osd.0).expect("few OSDs");
    SocketAddr::from((std::net::Ipv4Addr::from_bits(0x7f00_0001 + osd.0), 6800 + number))
}

fn nonce_of(osd: OsdId, life: u64) -> BootNonce {
    BootNonce(u64::from(osd.0) << 32 | life)
}

fn peer_of(node: Node, nonce: BootNonce) -> Peer {
    let entity = match node {
        Node::Osd(osd) => EntityName::osd(osd),
        other => EntityName::new(EntityKind::Client, other.to_string()),
    };
    Peer { entity, nonce, capabilities: None, client: None, release: types::Release::CURRENT }
}

fn read_stored(store: &FaultyStore) -> StoredOsd {
    let maps = store.list_config(map_key_range()).expect("a reopened store answers");
    let keys = store.list_config(PG_KEY_PREFIX).expect("a reopened store answers");
    let pgs = keys.into_iter().map(|(key, _)| {
        let pg = StoredOsd::pg_of_key(&key).expect("the OSD wrote this key");
        let read = StoreRead::Omap {
            object: ObjectId::pg_meta(pg.stored()),
            after: vec![],
            prefix: vec![],
            keys_max: usize::MAX,
        };
        let Ok(StoreReadResult::Omap(page)) = store.read(&read) else { panic!("an omap is read as an omap") };
        (pg, StoredPg::decode(page.entries).expect("what the group wrote can be read"))
    });
    StoredOsd::new(maps, pgs.collect()).expect("the OSD wrote these maps")
}

/// Where blocks rot, scrubs follow each other within seconds; elsewhere they come as they do in production.
fn scrub_of(profile: Profile) -> ScrubConfig {
    if !profile.rots() {
        return ScrubConfig::default();
    }
    ScrubConfig {
        metadata_every: Duration::from_secs(5),
        data_every: Duration::from_secs(9),
        metadata_chunk_objects: 3,
        data_chunk_objects: 2,
        long_chunk_objects: 3,
        auto_repair_objects_max: 1000,
        cursor_saved_every: Duration::from_millis(50),
        ..ScrubConfig::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lives_of_one_osd_and_different_osds_have_different_nonces() {
        assert_ne!(nonce_of(OsdId(1), 1), nonce_of(OsdId(1), 2));
        assert_ne!(nonce_of(OsdId(1), 1), nonce_of(OsdId(2), 1));
    }
}
