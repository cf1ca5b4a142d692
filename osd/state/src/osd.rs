//! The OSD as a whole: one way in, one way out.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use map::{Mapping, PublishedMap};
use osd_pg::{Action as PgAction, AfterCommit, Event as PgEvent, Pg, SessionId, Ticket};
use types::{
    BootNonce, ClientId, Epoch, Error, OsdId, PgId, Result, ShardedPgId, StoreOp, StoreUsage, Time, Transaction,
    simulation::{Bug, SituationBug, planted},
};
use wire::{
    ControlReply, ControlRequest, FailureEvidence, FaultReport, MapShare, Message, OsdFailure, OsdStatistics,
    PgMessage, Ping, Pong, StatisticsReport,
};

use crate::{
    Action, Event, OsdConfig, Owner, StoredOsd,
    admission::Session,
    answered::AnsweredOperations,
    boot::{Boot, Obstacle, is_needed},
    cluster_network::Routes,
    copies::Copies,
    device_time::{DeviceTime, SHARE_FULL},
    device_work::{CommitFor, DeviceWork},
    groups::{Group, primary_shard},
    heartbeat::{Heartbeats, select_peers},
    lineage::Lineage,
    map_gate::MapGate,
    monitor_requests::{MonitorRequests, is_booted},
    reservations::Reservations,
    scrub_places::ScrubPlaces,
    settings::SettingsFollowed,
    space::Space,
    verify::{Step, Verifies},
};

/// When an operation without an answer is called slow. Ceph's `osd_op_complaint_time`.
const SLOW_AFTER: Duration = Duration::from_secs(30);

/// One OSD daemon.
#[derive(Debug)]
pub struct Osd {
    pub(crate) config: OsdConfig,
    pub(crate) gate: MapGate,
    pub(crate) lineage: Lineage,
    pub(crate) groups: BTreeMap<ShardedPgId, Group>,
    pub(crate) timers: BTreeSet<(Time, ShardedPgId)>,
    pub(crate) sessions: BTreeMap<SessionId, Session>,
    pub(crate) heartbeats: Heartbeats,
    pub(crate) requests: MonitorRequests,
    pub(crate) reservations: Reservations,
    pub(crate) scrub_places: ScrubPlaces,
    pub(crate) verifies: Verifies,
    pub(crate) settings: SettingsFollowed,
    pub(crate) copies: Copies,
    pub(crate) answered: AnsweredOperations,
    slow_operations: u32,
    /// Groups that removed themselves during this event.
    pub(crate) removed: Vec<ShardedPgId>,
    /// Bytes recovered by PGs that have since left this OSD or were merged.
    pub(crate) recovered_by_removed_pgs: u64,
    /// Messages between two shards of one PG that are both on this OSD.
    pub(crate) local_messages: VecDeque<PgMessage>,
    /// Reused between events.
    pub(crate) pg_actions: Vec<PgAction>,
    /// The newest epoch that a peer was asked for.
    pub(crate) map_wanted: Epoch,
    /// Messages against the protocol, dropped.
    pub(crate) refused_messages: u64,
    /// Messages for which there was no room to wait for a map.
    pub(crate) refused_waiting: u64,
    /// Where every placement group lives by the newest map; brought along from map to map.
    pub(crate) places: Option<Mapping>,
    peers: BTreeMap<OsdId, (SocketAddr, BootNonce)>,
    routes: Routes,
    boot: Boot,
    /// The manager that the newest map names.
    manager: Option<BootNonce>,
    /// Groups that this OSD leads and that do not serve yet.
    pub(crate) peering: BTreeSet<ShardedPgId>,
    pub(crate) device_work: DeviceWork,
    pub(crate) device_time: DeviceTime,
    pub(crate) space: Space,
    commit_latency: Duration,
    device_cost: Duration,
    beacon_next: Time,
    pub(crate) statistics_next: Time,
}

impl Osd {
    /// The OSD as its store has it. What it wants at once is in `actions`.
    pub fn open(config: OsdConfig, mut stored: StoredOsd, now: Time, actions: &mut Vec<Action>) -> Result<Self> {
        let (gate, maps) = MapGate::open(&stored)?;
        let mut osd = Self {
            boot: Boot::new(now, &config, gate.newest().map(|map| map.map())),
            gate,
            lineage: Lineage::default(),
            groups: BTreeMap::new(),
            timers: BTreeSet::new(),
            sessions: BTreeMap::new(),
            heartbeats: Heartbeats::new(now, config.ping_interval, config.grace),
            requests: MonitorRequests::new(now, config.beacon_interval),
            reservations: Reservations::new(config.reservations_max),
            scrub_places: ScrubPlaces::new(config.scrubs_max),
            verifies: Verifies::default(),
            removed: Vec::new(),
            recovered_by_removed_pgs: 0,
            local_messages: VecDeque::new(),
            pg_actions: Vec::new(),
            map_wanted: Epoch::ZERO,
            refused_messages: 0,
            refused_waiting: 0,
            places: None,
            peers: BTreeMap::new(),
            routes: Routes::default(),
            manager: None,
            peering: BTreeSet::new(),
            device_work: DeviceWork::new(now),
            device_time: DeviceTime::new(now, config.recovery),
            settings: SettingsFollowed::default(),
            copies: Copies::new(ClientId::of_osd(config.whoami, config.nonce)),
            answered: AnsweredOperations::default(),
            slow_operations: 0,
            space: Space::new(),
            commit_latency: Duration::ZERO,
            device_cost: Duration::ZERO,
            beacon_next: now,
            statistics_next: now,
            config,
        };
        osd.open_groups(now, &mut stored, &maps, actions)?;
        if let Some(map) = osd.gate.newest().cloned() {
            osd.note_map(now, &map, actions);
        }
        osd.settle_groups(now, actions);
        // A restarted OSD may be full: it looks before its groups can serve.
        osd.measure(actions);
        Ok(osd)
    }

    /// Opens each group by the map it had seen last, and brings all through every later one.
    fn open_groups(
        &mut self,
        now: Time,
        stored: &mut StoredOsd,
        maps: &[Arc<PublishedMap>],
        actions: &mut Vec<Action>,
    ) -> Result<()> {
        let Some(oldest) = maps.first() else { return Ok(()) };
        for (pg, stored_pg) in std::mem::take(&mut stored.pgs) {
            // A group that was registered but never committed anything has nothing to say: it is made anew below.
            let Some(seen) = stored_pg.epoch() else { continue };
            let at = maps.iter().rposition(|map| map.epoch() <= seen).unwrap_or(0);
            let map = maps.get(at).unwrap_or(oldest).clone();
            let mut wanted = Vec::new();
            let group = Pg::open(self.config.pg.clone(), pg, stored_pg, map, now, &mut wanted)
                .map_err(|error| error.context(format!("open placement group {pg}")))?;
            self.groups.insert(pg, Group::new(group));
            self.carry_out(now, pg, &mut wanted, actions);
        }
        for map in maps {
            self.split_groups(now, map, actions);
            self.merge_groups(now, map, actions);
            self.tell_groups(now, map, actions);
        }
        if let Some(newest) = maps.last() {
            self.advance_groups_made_since(now, newest, actions);
        }
        Ok(())
    }

    fn advance_groups_made_since(&mut self, now: Time, newest: &Arc<PublishedMap>, actions: &mut Vec<Action>) {
        self.set_peers(newest, actions);
        self.make_groups(now, newest, actions);
    }

    /// Hears one event and says what shall be done.
    pub fn handle(&mut self, now: Time, event: Event, actions: &mut Vec<Action>) {
        match event {
            Event::Maps(share) => {
                let failure = self.take_shared_maps(now, share, actions);
                self.note_broken_chain(failure, actions);
            }
            Event::SessionOpened { session, peer } => {
                self.sessions.insert(session, Session::new(peer));
            }
            Event::SessionClosed(session) => self.close_session(now, session, actions),
            Event::Message { session, message } => self.receive(now, session, message, actions),
            Event::PeerReset(osd) => {
                self.copies.forget_answers_of(now, osd);
                let pgs: Vec<ShardedPgId> = self.groups.keys().copied().collect();
                for pg in pgs {
                    self.deliver(now, pg, PgEvent::PeerReset(osd), actions);
                }
            }
            Event::PeerRefused { osd, nonce } => self.report_refused(osd, nonce, actions),
            Event::Committed { owner, ticket } => self.committed(now, owner, ticket, actions),
            Event::ReadDone { owner: Owner::Pg(pg), ticket, results } => {
                self.device_work.end_read(now, pg, ticket);
                self.deliver(now, pg, PgEvent::ReadDone { ticket, results }, actions);
            }
            Event::Called { pg, ticket, results, outcomes } => {
                self.device_work.end_call(pg, ticket);
                self.deliver(now, pg, PgEvent::Called { ticket, results, outcomes }, actions);
            }
            Event::CallAborted { pg, ticket } => self.device_work.end_call(pg, ticket),
            Event::ReadDone { owner: Owner::Osd, ticket, results } => match self.verifies.answered(ticket, results) {
                Some(Step::Read(reads)) => actions.push(Action::Read { owner: Owner::Osd, ticket, reads }),
                Some(Step::Finished(session, page)) => {
                    actions.push(Action::Reply { session, message: Message::VerifyPage(Box::new(page)) });
                }
                None => {}
            },
            Event::MonitorsAnswered(reply) => match *reply {
                ControlReply::Maps(share) => {
                    let failure = self.take_maps(now, &share, actions);
                    self.note_broken_chain(failure, actions);
                }
                // The only command that the machine sends presents a map whose successor it has refused.
                ControlReply::Answer(_) if self.lineage.has_refused() => {
                    self.lineage.note_confirmed();
                    self.ask_for_next_maps(actions);
                }
                _ => {}
            },
            Event::Usage(usage) => self.note_usage(now, usage, actions),
            Event::Tick => self.tick(now, actions),
        }
        self.settle(now, actions);
    }

    fn settle(&mut self, now: Time, actions: &mut Vec<Action>) {
        self.settle_groups(now, actions);
        while self.settle_copies(now, actions) {
            self.settle_groups(now, actions);
        }
    }

    /// When the OSD wants `Event::Tick`.
    pub fn deadline(&self) -> Option<Time> {
        let groups = self.timers.first().map_or(Time::FAR_FUTURE, |(at, _)| *at);
        let own = self.heartbeats.deadline().min(self.requests.deadline()).min(self.beacon_next);
        let own = own.min(self.copies.deadline()).min(self.device_time.deadline());
        Some(groups.min(own).min(self.statistics_next))
    }

    /// The newest map.
    pub fn map(&self) -> Option<&Arc<PublishedMap>> {
        self.gate.newest()
    }

    /// Whether the newest map shows this life of this OSD as up.
    pub fn is_booted(&self) -> bool {
        is_booted(&self.config, self.gate.newest().map(|map| map.map()))
    }

    /// Where another OSD is registered, while it is up.
    pub fn peer_address(&self, osd: OsdId) -> Option<(SocketAddr, BootNonce)> {
        self.peers.get(&osd).copied()
    }

    /// The placement groups here.
    pub fn pgs(&self) -> impl Iterator<Item = &Pg> {
        self.groups.values().map(|group| &group.pg)
    }

    /// Bytes recovered since the process started. The count never decreases, because rates are derived from it.
    fn recovered_bytes(&self) -> u64 {
        self.recovered_by_removed_pgs + self.pgs().map(Pg::recovered_bytes).sum::<u64>()
    }

    /// What the OSD would tell the manager now.
    pub fn statistics(&self) -> StatisticsReport {
        let microseconds = u64::try_from(self.commit_latency.as_micros()).unwrap_or(u64::MAX);
        StatisticsReport {
            osd: OsdStatistics {
                osd: self.config.whoami,
                usage: self.space.usage(),
                pgs: u32::try_from(self.groups.len()).unwrap_or(u32::MAX),
                commit_latency_microseconds: microseconds,
                device_cost_microseconds: u64::try_from(self.device_cost.as_micros()).unwrap_or(u64::MAX),
                slow_ops: self.slow_operations,
                recovered_bytes: self.recovered_bytes(),
                // The shell counts them.
                refused_connections: 0,
            },
            pgs: self.pgs().filter(|pg| pg.is_primary()).map(Pg::statistics).collect(),
            // So does the store.
            store: None,
        }
    }

    /// The operations that were answered of late, and those of the last minutes that took longest.
    pub fn answered_operations(&self) -> &AnsweredOperations {
        &self.answered
    }

    /// Clients' operations here that have waited for an answer for longer than [`SLOW_AFTER`].
    fn count_slow_operations(&self, now: Time) -> u32 {
        let slow = self.pgs().map(|pg| pg.count_waiting(now, SLOW_AFTER)).sum::<usize>();
        u32::try_from(slow).unwrap_or(u32::MAX)
    }

    /// What must hold between events; asserted by whoever checks. Groups assert their own after each of their events,
    /// when they are told to ([`osd_pg::Checks`]).
    pub fn assert_invariants(&self) {
        for (pg, group) in &self.groups {
            assert_eq!(*pg, group.pg.sharded_id(), "a group is kept under its own id");
            if let Some(at) = group.deadline {
                assert!(self.timers.contains(&(at, *pg)), "a group that wants to be woken has a timer");
            }
        }
    }

    pub(crate) fn send(&mut self, to: OsdId, message: Message, actions: &mut Vec<Action>) {
        let message = match message {
            Message::Pg(message) if to == self.config.whoami => return self.local_messages.push_back(*message),
            message => message,
        };
        // To an OSD that is down nothing is sent: the map that says so has told every group, or will.
        let Some((address, nonce)) = self.route_to(to) else { return };
        actions.push(Action::Send { to, address, nonce, message });
    }

    fn route_to(&self, osd: OsdId) -> Option<(SocketAddr, BootNonce)> {
        let (address, nonce) = self.peer_address(osd)?;
        Some((self.routes.address_of(osd).unwrap_or(address), nonce))
    }

    /// How long the device has been busy without finishing anything. The thread that answers pings is the worker
    /// itself, so a stuck worker needs no figure: it does not answer.
    ///
    /// A read that hangs for longer than the grace counts too, so that other OSDs take over and serve it.
    pub(crate) fn progress_age(&self, now: Time) -> Duration {
        let commit_age = self.device_work.progress_age(now);
        if self.boot.fails_over() { commit_age.max(self.device_work.read_age(now)) } else { commit_age }
    }

    /// Decides whether a hung read takes this OSD out of service. The other OSDs must have all of its data, and of two
    /// OSDs with hung reads one goes first, so that the other can see whether it is needed then.
    fn watch_reads(&mut self, now: Time) {
        self.device_work.watch_reads(now);
        let is_clean = |pg: &Pg| pg.is_being_removed() || pg.info().history.last_epoch_clean >= pg.interval();
        let fails_over = self.device_work.read_age(now) >= self.config.grace
            && self.pgs().all(is_clean)
            && !self.heartbeats.has_hung_peer_before(self.config.whoami)
            && !self.is_needed();
        self.boot.set_fails_over(fails_over && !SituationBug::HungReadIgnored.is_planted());
    }

    /// Whether a PG is inactive without this OSD. It then serves what it can, although a read hangs.
    fn is_needed(&self) -> bool {
        let pgs = self.groups.keys().map(|id| id.pg);
        self.gate.newest().is_some_and(|map| is_needed(map, self.config.whoami, pgs))
    }

    /// Asks the store for a commit.
    pub(crate) fn commit(
        &mut self,
        now: Time,
        pg: ShardedPgId,
        ticket: Ticket,
        change: Transaction,
        whose: CommitFor,
        actions: &mut Vec<Action>,
    ) {
        self.device_work.begin_commit(now, whose, data_bytes(&change));
        self.space.note_commit(&change);
        actions.push(Action::Commit { owner: Owner::Pg(pg), ticket, transaction: change });
        // A device may fill between two beacons: as soon as it could have, it is looked at, before the next write is taken.
        if self.space.needs_measurement(self.gate.newest().map(|map| map.map())) {
            self.measure(actions);
        }
    }

    /// A restarted OSD does not know what leases it granted: it assumes one full lease from its start, with the margin that two
    /// clocks need.
    pub(crate) fn restart_lease(&self, now: Time) -> Duration {
        self.config.pg.prior_lease.saturating_sub(self.boot.uptime(now))
    }

    fn lowest_needed(&self) -> Epoch {
        let newest = self.gate.epoch();
        self.groups.values().map(|group| group.pg.lowest_needed_epoch()).min().unwrap_or(newest)
    }

    /// Maps that were not asked for, or of a peer. A whole one among them is for who has none: a peer may not have the
    /// increments that are lacked here, and monitors may have been told that there was no map here yet. To jump over epochs is to
    /// know nothing of the intervals in them, so the monitors are asked for the steps; they keep what is needed (decision 0064).
    fn take_shared_maps(&mut self, now: Time, mut share: MapShare, actions: &mut Vec<Action>) -> Option<Error> {
        if self.gate.epoch() > Epoch::ZERO && share.full.is_some() && !planted(Bug::MapsJumped) {
            share.full = None;
            // Perhaps a peer was asked for this very epoch, and could not help.
            self.map_wanted = self.map_wanted.min(self.gate.epoch());
        }
        self.take_maps(now, &share, actions)
    }

    /// An increment of a peer that does not apply proves nothing about this OSD, because the peer may have diverged.
    pub(crate) fn take_maps_of_peer(&mut self, now: Time, share: MapShare, actions: &mut Vec<Action>) {
        if let Some(error) = self.take_shared_maps(now, share, actions) {
            tracing::debug!(%error, "cannot apply a peer's map; requesting it from the monitors");
            self.ask_for_next_maps(actions);
        }
        self.settle(now, actions);
    }

    fn ask_for_next_maps(&self, actions: &mut Vec<Action>) {
        actions.push(Action::AskMonitors(Box::new(ControlRequest::GetMaps { have: self.gate.epoch() })));
    }

    /// The monitors' full map shows whether they were rebuilt, or have another history.
    fn note_broken_chain(&mut self, failure: Option<Error>, actions: &mut Vec<Action>) {
        if let Some(error) = failure {
            actions.push(Action::AskMonitors(Box::new(self.lineage.note_broken(&error))));
        }
    }

    /// Returns the error of a map that could not be applied. The maps before it have taken effect.
    fn take_maps(&mut self, now: Time, share: &MapShare, actions: &mut Vec<Action>) -> Option<Error> {
        let lowest_needed = self.lowest_needed();
        let taken = self.gate.take(share, lowest_needed, &mut self.lineage);
        if !taken.maps.is_empty() {
            self.lineage = Lineage::default();
        } else if taken.failure.is_none() && share.newest > self.gate.epoch() && self.map_wanted < share.newest {
            self.map_wanted = share.newest;
            self.ask_for_next_maps(actions);
        }
        if !taken.changes.is_empty() && !planted(Bug::MapsNotStored) {
            actions.push(Action::StoreConfig(taken.changes));
        }
        let skipped = if planted(Bug::MapsSkipped) { taken.maps.len().saturating_sub(1) } else { 0 };
        for map in &taken.maps[skipped..] {
            self.set_peers(map, actions);
            self.advance_groups(now, map, actions);
        }
        if let Some(newest) = taken.maps.last() {
            self.note_map(now, newest, actions);
            self.stop_if_replaced(newest, actions);
            for (session, message) in self.gate.release() {
                self.receive(now, session, message, actions);
            }
        }
        taken.failure
    }

    /// Who is up, and where, by this map. Sessions to those that are gone, or that are another process now, end.
    fn set_peers(&mut self, map: &PublishedMap, actions: &mut Vec<Action>) {
        self.routes.follow(map, self.config.whoami, self.config.nonce);
        let before = std::mem::replace(&mut self.peers, up_addresses(map, self.config.whoami));
        let gone = before.iter().filter(|(osd, place)| self.peers.get(osd) != Some(place));
        actions.extend(gone.map(|(osd, _)| Action::Disconnect(*osd)));
    }

    fn note_map(&mut self, now: Time, map: &Arc<PublishedMap>, actions: &mut Vec<Action>) {
        self.copies.note_map(now, map);
        let whoami = self.config.whoami;
        let groups = &self.groups;
        let leads = |pg: PgId| primary_shard(groups, pg).is_some();
        self.requests.note_map(map.map(), whoami, leads);
        let watch = select_peers(whoami, self.partners(map), &self.peers, map.osds.len());
        self.heartbeats.watch(now, &watch);
        self.follow_settings(now, map, actions);
        // An OSD that went down tests its links at once. Before release 4, peers reply only once it is up again.
        if self.boot.note_map(now, &self.config, map) {
            self.heartbeats.hasten(now);
        }
        // A new manager knows nothing.
        let manager = map.managers.active.as_ref().map(|manager| manager.nonce);
        if manager != std::mem::replace(&mut self.manager, manager) {
            self.statistics_next = now;
        }
        self.note_fullness(now, actions);
    }

    /// Only by a map that has just come: an old one from the store says who was up then, and an OSD on a new device that
    /// believed it would stop at every start, before it could hear that the old device is down.
    fn stop_if_replaced(&self, map: &PublishedMap, actions: &mut Vec<Action>) {
        let whoami = self.config.whoami;
        if let Some(state) = map.osds.get(&whoami)
            && state.up
            && state.uuid != self.config.uuid
        {
            let reason = format!(
                "osd.{whoami} is up on another device (uuid {}); this one has {}",
                state.uuid, self.config.uuid
            );
            actions.push(Action::Stop { reason });
        }
    }

    fn close_session(&mut self, now: Time, session: SessionId, actions: &mut Vec<Action>) {
        self.sessions.remove(&session);
        self.gate.forget_session(session);
        self.verifies.forget_session(session);
        let pgs: Vec<ShardedPgId> = self.groups.keys().copied().collect();
        for pg in pgs {
            self.deliver(now, pg, PgEvent::SessionClosed(session), actions);
        }
    }

    fn committed(&mut self, now: Time, owner: Owner, ticket: Ticket, actions: &mut Vec<Action>) {
        if let Some((CommitFor::Client, took)) = self.device_work.end_commit(now) {
            self.device_time.note_client(now, took);
        }
        let Owner::Pg(pg) = owner else { return };
        let Some(group) = self.groups.get_mut(&pg) else { return };
        let then = group.after_commit.remove(&ticket).unwrap_or_default();
        self.requests.note_made(pg);
        self.deliver(now, pg, PgEvent::Committed(ticket), actions);
        for after in then {
            let AfterCommit::Send { to, message } = after;
            self.send(to, Message::Pg(message), actions);
        }
    }

    fn tick(&mut self, now: Time, actions: &mut Vec<Action>) {
        self.wake_groups(now, actions);
        self.ping_round(now, actions);
        let map = self.gate.newest().cloned();
        let mut requests = self.requests.round(now, &self.config, map.as_ref().map(|map| map.map()));
        requests.retain(|request| !matches!(request, ControlRequest::Boot(_)) || self.boot_obstacle(now).is_none());
        requests.retain(|_| !self.lineage.is_in_doubt());
        actions.extend(requests.into_iter().map(|request| Action::AskMonitors(Box::new(request))));
        if now >= self.beacon_next {
            self.beacon_next = now.next_beat(self.config.beacon_interval);
            self.beacon(actions);
        }
        if now >= self.statistics_next {
            self.statistics_next = now.next_beat(self.config.statistics_interval);
            self.device_cost = self.device_work.take_cost(now);
            self.report_faults(now, actions);
            self.answered.forget_old(now);
            self.slow_operations = self.count_slow_operations(now);
            let (left, moved) = (self.pgs().map(Pg::left_bytes).sum(), self.recovered_bytes());
            self.device_time.note_copying(now, left, moved);
            if self.is_booted()
                && let Some(manager) = map.as_ref().and_then(|map| map.managers.active.as_ref())
            {
                let report = Box::new(self.statistics());
                actions.push(Action::Report { manager: manager.address, report });
            }
        }
    }

    /// The answer tells of everything that was committed before.
    fn measure(&mut self, actions: &mut Vec<Action>) {
        self.space.begin_measurement();
        actions.push(Action::MeasureUsage);
    }

    fn beacon(&mut self, actions: &mut Vec<Action>) {
        self.measure(actions);
        if self.gate.is_waited_for() {
            self.ask_for_next_maps(actions);
        }
        if let Some(map) = self.gate.newest().filter(|_| self.lineage.is_in_doubt()) {
            actions.extend(self.lineage.requests(map).map(|request| Action::AskMonitors(Box::new(request))));
        } else if self.is_booted() {
            actions.push(Action::AskMonitors(Box::new(ControlRequest::Beacon {
                osd: self.config.whoami,
                nonce: self.config.nonce,
                epoch: self.gate.epoch(),
                lowest_needed: self.lowest_needed(),
                usage: self.space.usage(),
            })));
        }
    }

    fn ping_round(&mut self, now: Time, actions: &mut Vec<Action>) {
        let Some(round) = self.heartbeats.round(now) else { return };
        let shares = self.background_members().into_iter().filter_map(|osd| self.heartbeats.background_share(osd));
        let least = shares.min().unwrap_or(SHARE_FULL);
        self.device_time.set_share_of_others(least);
        let ping = Ping { epoch: self.gate.epoch(), sent_nanoseconds: now.as_nanoseconds() };
        self.watch_reads(now);
        let is_padded = round.is_padded || !self.is_booted();
        for to in round.ping {
            if !is_padded {
                self.send(to, Message::Ping(ping), actions);
            } else if let Some((address, nonce)) = self.route_to(to) {
                actions.push(Action::PaddedPing { to, address, nonce, ping });
            }
        }
        for (osd, silence) in round.silent {
            self.report(osd, FailureEvidence::Silent(silence), actions);
        }
    }

    fn boot_obstacle(&self, now: Time) -> Option<Obstacle> {
        let read = self.device_work.oldest_read().filter(|_| self.boot.fails_over() && !self.is_needed());
        let oldest_request = read.into_iter().chain(self.device_work.oldest_commit()).min();
        self.boot.obstacle(now, self.gate.newest()?, &self.heartbeats, oldest_request)
    }

    /// Tells the monitors of stalls, slow links and a hung device, and of what has kept this OSD down for longer than the grace.
    fn report_faults(&mut self, now: Time, actions: &mut Vec<Action>) {
        let mut report = FaultReport::default();
        report.slow_links = self.heartbeats.slow_links(now);
        if let Some(stalls) = self.device_work.stalls(now) {
            report.stalls = stalls.count;
            report.stalled = stalls.total;
            report.longest_stall = stalls.longest;
            report.since_stall = stalls.since_last;
        }
        let progress_age = self.progress_age(now);
        if progress_age > self.config.grace {
            report.device_wait = progress_age;
        }
        if self.boot.down_time(now).is_some_and(|time| time > self.config.grace)
            && let Some(obstacle) = self.boot_obstacle(now)
        {
            self.boot.log(&obstacle);
            match obstacle {
                Obstacle::Device(wait) => report.device_wait = wait,
                Obstacle::Links(peers) => report.unreachable.extend(peers.into_iter().take(FaultReport::PEERS_MAX)),
            }
        }
        let is_supported = self.gate.newest().is_some_and(|map| map.daemons_support(types::Release::FIFTH));
        if is_supported && !self.lineage.is_in_doubt() && report != FaultReport::default() {
            actions.push(Action::AskMonitors(Box::new(report.to_request())));
        }
    }

    /// An OSD that is down gets its reply on its own session, and so learns when it may boot again.
    pub(crate) fn send_pong(&mut self, session: SessionId, to: OsdId, pong: Pong, actions: &mut Vec<Action>) {
        if self.peers.contains_key(&to) {
            self.send(to, Message::Pong(pong), actions);
        } else if self.gate.newest().is_some_and(|map| map.daemons_support(types::Release::FOURTH)) {
            actions.push(Action::PaddedPong { session, pong });
        }
    }

    pub(crate) fn hear_pong(
        &mut self,
        now: Time,
        from: OsdId,
        nonce: BootNonce,
        pong: &Pong,
        actions: &mut Vec<Action>,
    ) {
        self.heartbeats.note_network_stack(from, nonce, pong.network_stack);
        self.heartbeats.note_background_share(from, pong.background_share);
        let sent = Time::from_nanoseconds(pong.sent_nanoseconds);
        self.boot.note_pong(from, sent);
        if !pong.network_stack.is_same_as(self.config.network_stack) {
            self.heartbeats.note_round_trip(now, from, sent);
        }
        // An OSD that answers but does nothing is missing all the same (docs/internals/invariants.md#heartbeats).
        let is_hung = pong.progress_age > self.config.grace;
        self.heartbeats.note_hung(from, is_hung);
        if is_hung {
            return;
        }
        if self.heartbeats.heard(now, from, sent) {
            self.report(from, FailureEvidence::Recovered, actions);
        }
    }

    fn report_refused(&mut self, osd: OsdId, nonce: BootNonce, actions: &mut Vec<Action>) {
        // What an earlier life of the process left behind says nothing about the life that the map knows now.
        if self.peer_address(osd).is_none_or(|(_, known)| known != nonce) {
            return;
        }
        // Only whoever lives in the same network stack can tell a closed port from a network that answers in its place
        // (docs/internals/invariants.md#read-lease); this life of the process said itself where it lives.
        let lived_here = self.heartbeats.network_stack(osd, nonce).is_same_as(self.config.network_stack)
            && !self.routes.has_used(osd, nonce);
        self.heartbeats.note_reported(osd);
        self.report(osd, if lived_here { FailureEvidence::Refused } else { FailureEvidence::Closed }, actions);
    }

    fn report(&mut self, target: OsdId, evidence: FailureEvidence, actions: &mut Vec<Action>) {
        let Some((_, nonce)) = self.peer_address(target) else { return };
        let failure = OsdFailure { reporter: self.config.whoami, target, nonce, evidence };
        actions.push(Action::AskMonitors(Box::new(ControlRequest::Failure(failure))));
    }

    fn note_usage(&mut self, now: Time, usage: StoreUsage, actions: &mut Vec<Action>) {
        self.space.end_measurement(usage);
        self.commit_latency = self.device_work.take_commit_latency();
        self.note_fullness(now, actions);
    }

    fn note_fullness(&mut self, now: Time, actions: &mut Vec<Action>) {
        let Some(fullness) = self.space.update_fullness(self.gate.newest().map(|map| map.map())) else { return };
        let pgs: Vec<ShardedPgId> = self.groups.keys().copied().collect();
        for pg in pgs {
            self.deliver(now, pg, PgEvent::Fullness(fullness), actions);
        }
    }
}

/// Bytes of data in a transaction.
fn data_bytes(change: &Transaction) -> u64 {
    let bytes = |op: &StoreOp| if let StoreOp::Write { data, .. } = op { data.len() as u64 } else { 0 };
    change.ops.iter().map(bytes).sum()
}

fn up_addresses(map: &PublishedMap, whoami: OsdId) -> BTreeMap<OsdId, (SocketAddr, BootNonce)> {
    let up = map.osds.iter().filter(|(osd, state)| state.up && **osd != whoami);
    up.filter_map(|(osd, state)| Some((*osd, (state.address?, state.nonce)))).collect()
}

#[cfg(test)]
pub(crate) mod tests;
