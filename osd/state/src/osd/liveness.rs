//! Heartbeats, failure reports, and what an OSD reports about its own device and links.

use std::{sync::Arc, time::Duration};

use map::PublishedMap;
use osd_pg::{Event as PgEvent, OpenOp, Pg, SessionId};
use types::{BootNonce, OsdId, ShardedPgId, Time, simulation::SituationBug};
use wire::{CommandId, ControlRequest, FailureEvidence, FaultReport, Message, OsdFailure, Ping, Pong, SubOp};

use crate::{
    Action, Osd,
    boot::{Obstacle, is_needed},
    device_time::SHARE_FULL,
};

/// A shorter round trip hardly changes the throttle, and is not worth a look at the acting set for each operation.
const DISTANCE_MIN: Duration = Duration::from_millis(2);

impl Osd {
    /// Bytes to or from this peer last moved over a slow link at `moved`. Call this before each
    /// [`Event::Tick`](crate::Event::Tick), or at least twice a second.
    #[doc(hidden)]
    pub fn note_slow_link(&mut self, osd: OsdId, moved: Time) {
        if !SituationBug::SlowLinkCountsAsSilence.is_planted() {
            self.heartbeats.excuse_until(osd, moved);
        }
        self.pgs.note_slow_link(osd, moved);
        self.copies.note_slow_link(osd, moved);
    }

    /// How long the shell may omit beacons after one has arrived (decision 0816).
    ///
    /// It is zero while a peer is silent, because the monitors then tell a partition from a crash by the beacons. With a
    /// cluster network, only the beacons show that the public network works.
    #[doc(hidden)]
    pub fn idle_beacon_interval(&self, now: Time) -> Duration {
        let is_calm = |map: &&Arc<PublishedMap>| {
            map.cluster_address(self.config.whoami).is_none() && !self.heartbeats.has_silent_peer(now)
        };
        self.gate.newest().filter(is_calm).map(|map| map.idle_beacon_interval()).unwrap_or_default()
    }

    /// How long an operation has taken beyond its round trip to the other OSDs, which no throttle can shorten.
    pub(super) fn latency_beyond_distance(&self, now: Time, id: ShardedPgId, open: &OpenOp) -> Duration {
        let took = now.since(open.since);
        let has_round_trip = || id.shard.position().is_some() || open.op.ops.iter().any(SubOp::is_write);
        if took < DISTANCE_MIN || !has_round_trip() {
            return took;
        }
        let peers = self.pgs.get(id).into_iter().flat_map(Pg::other_osds);
        took.saturating_sub(peers.map(|osd| self.heartbeats.distance(osd)).max().unwrap_or_default())
    }

    /// How long the device has been busy without finishing anything. The thread that answers pings is the worker
    /// itself, so a stuck worker needs no figure: it does not answer.
    ///
    /// A read that hangs for longer than the grace counts too, so that other OSDs take over and serve it.
    pub(super) fn progress_age(&self, now: Time) -> Duration {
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
        let pgs = self.pgs.ids().map(|id| id.pg);
        self.gate.newest().is_some_and(|map| is_needed(map, self.config.whoami, pgs))
    }

    pub(super) fn ping_round(&mut self, now: Time, actions: &mut Vec<Action>) {
        let Some(round) = self.heartbeats.round(now) else { return };
        self.starvation.end_round(now, round.late);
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
            let relaying: Vec<_> = self.pgs().filter(|pg| pg.relays_with(osd)).map(Pg::sharded_id).collect();
            for pg in relaying {
                self.deliver(now, pg, PgEvent::PeerSilent(osd), actions);
            }
        }
    }

    pub(super) fn boot_obstacle(&self, now: Time) -> Option<Obstacle> {
        let read = self.device_work.oldest_read().filter(|_| self.boot.fails_over() && !self.is_needed());
        let oldest_request = read.into_iter().chain(self.device_work.oldest_commit()).min();
        self.boot.obstacle(now, self.gate.newest()?, &self.heartbeats, oldest_request)
    }

    /// Tells the monitors of stalls, slow links and a hung device, and of what has kept this OSD down for longer than the grace.
    pub(super) fn report_faults(&mut self, now: Time, actions: &mut Vec<Action>) {
        let mut report = FaultReport::default();
        report.slow_links = self.heartbeats.slow_links(now);
        self.starvation.describe(&mut report);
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

    /// Sends the monitors what peering has found out about rolled-back disks.
    pub(super) fn report_rollbacks(&self, now: Time, actions: &mut Vec<Action>) {
        let lines: String = self.pgs().flat_map(|pg| pg.rollback_evidence(now)).collect();
        let is_supported = self.gate.newest().is_some_and(|map| map.daemons_support(types::Release::SIXTH));
        if is_supported && !self.lineage.is_in_doubt() && !lines.is_empty() {
            let report = CommandId::UNRECORDED.request("osd report-rollbacks", &[], lines);
            actions.push(Action::AskMonitors(Box::new(report)));
        }
    }

    /// An OSD that is down gets its reply on its own session, and so learns when it may boot again.
    pub(super) fn send_pong(&mut self, session: SessionId, to: OsdId, pong: Pong, actions: &mut Vec<Action>) {
        if self.peers.contains_key(&to) {
            self.send(to, Message::Pong(pong), actions);
        } else if self.gate.newest().is_some_and(|map| map.daemons_support(types::Release::FOURTH)) {
            actions.push(Action::PaddedPong { session, pong });
        }
    }

    pub(super) fn handle_pong(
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
            self.heartbeats.note_distance(now, from, sent, self.device_time.groups().next().is_some());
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

    pub(super) fn report_refused(&mut self, osd: OsdId, nonce: BootNonce, actions: &mut Vec<Action>) {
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
}
