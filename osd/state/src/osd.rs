//! The OSD as a whole: its parts, its events and its periodic work. Each part owns private state (decision 0300).

mod admission;
mod liveness;
mod maps;
mod pgs;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use map::PublishedMap;
use osd_pg::{Action as PgAction, AfterCommit, Event as PgEvent, Pg, SessionId, Ticket};
use types::{BootNonce, ClientId, Epoch, OsdId, Result, ShardedPgId, StoreOp, StoreUsage, Time, Transaction};
use wire::{ControlReply, ControlRequest, Message, OsdStatistics, PgMessage, StatisticsReport};

use self::admission::Session;
use crate::{
    Action, Event, OsdConfig, Owner, StoredOsd,
    answered::AnsweredOperations,
    boot::Boot,
    cluster_network::Routes,
    copies::Copies,
    device_time::DeviceTime,
    device_work::{CommitFor, DeviceWork},
    heartbeat::Heartbeats,
    lineage::Lineage,
    map_gate::MapGate,
    monitor_requests::{MonitorRequests, is_booted},
    pacing::Pacing,
    pg_table::PgTable,
    placement::{MapSource, Placements},
    reservations::Reservations,
    scrub_places::ScrubPlaces,
    settings::SettingsFollowed,
    space::Space,
    starvation::Starvation,
    verify::{Step, Verifies},
};

/// When an operation without an answer is called slow. Ceph's `osd_op_complaint_time`.
const SLOW_AFTER: Duration = Duration::from_secs(30);

/// One OSD daemon.
#[derive(Debug)]
pub struct Osd {
    config: OsdConfig,
    gate: MapGate,
    lineage: Lineage,
    pgs: PgTable,
    sessions: BTreeMap<SessionId, Session>,
    pacing: Pacing,
    heartbeats: Heartbeats,
    requests: MonitorRequests,
    reservations: Reservations,
    scrub_places: ScrubPlaces,
    verifies: Verifies,
    settings: SettingsFollowed,
    copies: Copies,
    answered: AnsweredOperations,
    slow_operations: u32,
    /// Groups that removed themselves during this event.
    removed: Vec<ShardedPgId>,
    /// Messages between two shards of one PG that are both on this OSD.
    local_messages: VecDeque<PgMessage>,
    /// Reused between events.
    pg_actions: Vec<PgAction>,
    /// The newest epoch that a peer was asked for.
    map_wanted: Epoch,
    /// Messages against the protocol, dropped.
    refused_messages: u64,
    /// Messages for which there was no room to wait for a map.
    refused_waiting: u64,
    placements: Placements,
    peers: BTreeMap<OsdId, (SocketAddr, BootNonce)>,
    /// The OSDs that are up, out and without primary affinity: their devices are slow, and their PGs are moving away.
    draining: BTreeSet<OsdId>,
    routes: Routes,
    boot: Boot,
    /// The manager that the newest map names.
    manager: Option<BootNonce>,
    device_work: DeviceWork,
    device_time: DeviceTime,
    starvation: Starvation,
    space: Space,
    commit_latency: Duration,
    device_cost: Duration,
    beacon_next: Time,
    statistics_next: Time,
}

impl Osd {
    /// The OSD as its store has it. What it wants at once is in `actions`.
    pub fn open(config: OsdConfig, mut stored: StoredOsd, now: Time, actions: &mut Vec<Action>) -> Result<Self> {
        let (gate, maps) = MapGate::open(&stored)?;
        let mut osd = Self {
            boot: Boot::new(now, &config, gate.newest().map(|map| map.map())),
            gate,
            lineage: Lineage::default(),
            pgs: PgTable::default(),
            sessions: BTreeMap::new(),
            pacing: Pacing::new(config.pacing),
            heartbeats: Heartbeats::new(now, config.ping_interval, config.grace),
            requests: MonitorRequests::new(now, config.beacon_interval),
            reservations: Reservations::new(config.reservations_max),
            scrub_places: ScrubPlaces::new(config.scrubs_max),
            verifies: Verifies::default(),
            removed: Vec::new(),
            local_messages: VecDeque::new(),
            pg_actions: Vec::new(),
            map_wanted: Epoch::ZERO,
            refused_messages: 0,
            refused_waiting: 0,
            placements: Placements::new(config.whoami, config.inline_pgs_max),
            peers: BTreeMap::new(),
            draining: BTreeSet::new(),
            routes: Routes::default(),
            manager: None,
            device_work: DeviceWork::new(now),
            device_time: DeviceTime::new(now, config.recovery),
            starvation: Starvation::default(),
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
        let Some(newest) = maps.last() else { return Ok(()) };
        for (pg, stored_pg) in std::mem::take(&mut stored.pgs) {
            // A group that was registered but never committed anything has nothing to say: it is made anew below.
            let Some(seen) = stored_pg.epoch() else { continue };
            // An imported replica can be older than all maps. Its range was checked against the newest.
            let map = maps.iter().rfind(|map| map.epoch() <= seen).unwrap_or(newest).clone();
            let mut wanted = Vec::new();
            let group = Pg::open(self.config.pg.clone(), pg, stored_pg, map, now, &mut wanted)
                .map_err(|error| error.context(format!("open placement group {pg}")))?;
            self.pgs.insert(group);
            self.carry_out(now, pg, &mut wanted, actions);
        }
        for map in maps {
            self.split_groups(now, map, actions);
            self.merge_groups(now, map, actions);
            self.tell_groups(now, map, actions);
        }
        self.advance_groups_made_since(now, newest, actions);
        Ok(())
    }

    fn advance_groups_made_since(&mut self, now: Time, newest: &Arc<PublishedMap>, actions: &mut Vec<Action>) {
        self.set_peers(newest, actions);
        self.make_groups(now, newest, actions);
    }

    /// Hears one event and says what shall be done.
    pub fn handle(&mut self, now: Time, event: Event, actions: &mut Vec<Action>) {
        match event {
            Event::Maps(share) => self.receive_maps(now, MapSource::Subscription, share, actions),
            Event::RequestedMaps { have, share } => self.receive_maps(now, MapSource::Reply { have }, share, actions),
            Event::Placed(placed) => self.handle_placed(now, *placed, actions),
            Event::SessionOpened { session, peer } => {
                self.sessions.insert(session, Session::new(peer));
            }
            Event::SessionClosed(session) => self.close_session(now, session, actions),
            Event::Message { session, message } => self.receive(now, session, message, actions),
            Event::PeerReset(osd) => {
                self.copies.forget_answers_of(now, osd);
                self.broadcast(now, || PgEvent::PeerReset(osd), actions);
            }
            Event::PeerRefused { osd, nonce } => self.report_refused(osd, nonce, actions),
            Event::Committed(commits) => {
                for (index, &commit) in commits.iter().enumerate() {
                    self.committed(now, commit, &commits[index + 1..], actions);
                }
            }
            Event::ReadDone { owner: Owner::Pg(pg), ticket, results } => {
                self.device_work.end_read(now, pg, ticket);
                let earlier = actions.len();
                self.deliver(now, pg, PgEvent::ReadDone { ticket, results }, actions);
                self.pacing.note_read(now, pg, ticket, &actions[earlier..]);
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
            Event::MonitorsAnswered(reply) => {
                // The only command that the machine sends presents a map whose successor it has refused.
                if matches!(*reply, ControlReply::Answer(_)) && self.lineage.has_refused() {
                    self.lineage.note_confirmed();
                    self.ask_for_next_maps(actions);
                }
            }
            Event::Usage(usage) => self.note_usage(now, usage, actions),
            Event::CpuWait(wait) => self.starvation.note_cpu_wait(wait),
            Event::Tick => self.tick(now, actions),
        }
        while let Some((session, admitted)) = self.pacing.next_admitted(now) {
            self.admit_paced_op(now, session, admitted, actions);
        }
        self.settle(now, actions);
    }

    fn settle(&mut self, now: Time, actions: &mut Vec<Action>) {
        self.settle_groups(now, actions);
        while !self.copies.is_idle() && self.settle_copies(now, actions) {
            self.settle_groups(now, actions);
        }
    }

    /// When the OSD wants `Event::Tick`.
    pub fn deadline(&self) -> Option<Time> {
        let own = self.heartbeats.deadline().min(self.requests.deadline()).min(self.beacon_next);
        let own = own.min(self.copies.deadline()).min(self.device_time.deadline());
        Some(self.pgs.deadline().min(own).min(self.statistics_next))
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
        self.pgs.iter()
    }

    /// What the OSD would tell the manager now.
    pub fn statistics(&self) -> StatisticsReport {
        let microseconds = u64::try_from(self.commit_latency.as_micros()).unwrap_or(u64::MAX);
        StatisticsReport {
            osd: OsdStatistics {
                osd: self.config.whoami,
                usage: self.space.usage(),
                pgs: u32::try_from(self.pgs.count()).unwrap_or(u32::MAX),
                commit_latency_microseconds: microseconds,
                device_cost_microseconds: u64::try_from(self.device_cost.as_micros()).unwrap_or(u64::MAX),
                slow_ops: self.slow_operations,
                recovered_bytes: self.pgs.recovered_bytes(),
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

    /// The number of client operations that wait for their sessions' windows.
    pub fn paced_operations(&self) -> usize {
        self.pacing.waiting_count()
    }

    /// Clients' operations here that have waited for an answer for longer than [`SLOW_AFTER`].
    fn count_slow_operations(&self, now: Time) -> u32 {
        let slow = self.pgs().map(|pg| pg.count_waiting(now, SLOW_AFTER)).sum::<usize>();
        u32::try_from(slow).unwrap_or(u32::MAX)
    }

    /// What must hold between events; asserted by whoever checks. Groups assert their own after each of their events,
    /// when they are told to ([`osd_pg::Checks`]).
    pub fn assert_invariants(&self) {
        self.pgs.assert_invariants();
    }

    fn send(&mut self, to: OsdId, message: Message, actions: &mut Vec<Action>) {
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

    /// Asks the store for a commit.
    fn commit(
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
    fn restart_lease(&self, now: Time) -> Duration {
        self.config.pg.prior_lease.saturating_sub(self.boot.uptime(now))
    }

    fn lowest_needed(&self) -> Epoch {
        let newest = self.gate.epoch();
        self.pgs.iter().map(Pg::lowest_needed_epoch).min().unwrap_or(newest)
    }

    fn close_session(&mut self, now: Time, session: SessionId, actions: &mut Vec<Action>) {
        self.sessions.remove(&session);
        self.gate.forget_session(session);
        self.pacing.forget_session(session);
        self.verifies.forget_session(session);
        self.broadcast(now, || PgEvent::SessionClosed(session), actions);
    }

    /// `following` are the later commits of the same event.
    fn committed(
        &mut self,
        now: Time,
        commit: (Owner, Ticket),
        following: &[(Owner, Ticket)],
        actions: &mut Vec<Action>,
    ) {
        let (owner, ticket) = commit;
        if let Some((CommitFor::Client, took)) = self.device_work.end_commit(now) {
            self.device_time.note_client(now, took);
        }
        let Owner::Pg(pg) = owner else { return };
        self.pacing.note_commit(now, pg, ticket);
        let Some(then) = self.pgs.take_deferred(pg, ticket, |next| following.contains(&(owner, next))) else { return };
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
            let busy = self.device_work.busy_time(now);
            self.device_cost = self.starvation.vet_cost(self.device_work.take_cost(now), busy);
            self.report_faults(now, actions);
            self.report_rollbacks(now, actions);
            self.answered.forget_old(now);
            self.pacing.expire_charges(now);
            self.slow_operations = self.count_slow_operations(now);
            let (left, moved) = (self.pgs().map(Pg::left_bytes).sum(), self.pgs.recovered_bytes());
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

    fn note_usage(&mut self, now: Time, usage: StoreUsage, actions: &mut Vec<Action>) {
        self.space.end_measurement(usage);
        self.commit_latency = self.device_work.take_commit_latency();
        self.note_fullness(now, actions);
    }

    fn note_fullness(&mut self, now: Time, actions: &mut Vec<Action>) {
        let Some(fullness) = self.space.update_fullness(self.gate.newest().map(|map| map.map())) else { return };
        self.broadcast(now, || PgEvent::Fullness(fullness), actions);
    }
}

/// Bytes of data in a transaction.
fn data_bytes(change: &Transaction) -> u64 {
    let bytes = |op: &StoreOp| if let StoreOp::Write { data, .. } = op { data.len() as u64 } else { 0 };
    change.ops.iter().map(bytes).sum()
}

#[cfg(test)]
pub(crate) mod tests;
