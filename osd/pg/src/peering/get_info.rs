//! The first step of peering: the primary collects the PG info of its peers.

use std::{collections::BTreeSet, time::Duration};

use types::{
    Epoch,
    simulation::{Bug, planted},
};
use wire::{PastInterval, PgBody, PgInfo};

use super::{PeeringHandler, Stage, authority::newest_activation};
use crate::{
    PeerId,
    interval::{Evidence, Prior, evidence},
    outbox::FollowUp,
    peer::Peer,
};

/// What is said of a copy that does not exist, or no longer.
pub(crate) fn absent_info(pg: types::PgId) -> PgBody {
    PgBody::Info { info: PgInfo::empty(pg), past_intervals: Vec::new(), lease_remaining: Duration::ZERO }
}

impl PeeringHandler<'_> {
    /// What this member says of itself.
    pub(crate) fn own_info(&mut self) -> PgBody {
        self.meta.refresh_info();
        PgBody::Info {
            info: self.meta.info().clone(),
            past_intervals: self.meta.past().list().to_vec(),
            lease_remaining: self.leases.granted_until().since(self.out.now),
        }
    }

    /// A stray, or a member that was not asked yet, tells the primary what it has.
    pub(crate) fn announce(&mut self) {
        if let Some(primary) = self.view.interval.primary
            && primary != self.view.me
            && self.peering.interval_stored
            && self.view.is_booted()
        {
            self.answer_info(primary);
        }
    }

    pub(crate) fn answer_info(&mut self, to: PeerId) {
        // Before that is durable, the PG info waits for it: it leaves with the commit of the interval.
        if self.peering.interval_stored {
            let body = self.own_info();
            self.out.send(self.view, to, body);
        }
    }

    /// The primary receives a peer's PG info.
    pub(crate) fn handle_info(
        &mut self,
        from: PeerId,
        info: PgInfo,
        past_intervals: &[PastInterval],
        lease_remaining: Duration,
    ) {
        let serving_together = self.peering.stage >= Stage::Activating && self.view.interval.is_member(from);
        if serving_together {
            let was_complete = self.view.interval.is_acting(from)
                && self.peers.get(&from).is_some_and(|peer| !peer.activated && peer.info.is_whole());
            if self.peering.stage != Stage::Activating || !was_complete || info.is_whole() {
                return;
            }
            // The member has refused its activation, and needs a backfill (`backfill_if_given_up`).
            self.peering.stage = Stage::GetInfo;
        }
        // A clean PG has no use for the past, and removes its strays.
        if !self.peering.clean && !planted(Bug::PastNotAdopted) {
            self.meta.adopt_past(past_intervals, self.view.interval.since);
        }
        let earlier_grants_end = self.out.now + lease_remaining;
        self.peers.insert(from, Peer::new(info, earlier_grants_end, self.out.now));
        self.peering.queried.remove(&from);
        // This peer may have unfound objects.
        self.out.follow_up(FollowUp::PeerChanged(from));
        if self.peering.stage >= Stage::WaitProof {
            self.collect_rollback_evidence(None);
        }
        self.rewind_stray(from);
    }

    /// Queries the past members that peering did not wait for. An OSD without a replica never announces itself.
    pub(crate) fn query_awaited_peers(&mut self) {
        for peer in self.meta.awaited_peers(self.view, self.peers) {
            if self.view.map.is_up(peer.osd) {
                self.out.send(self.view, peer, PgBody::QueryInfo);
            }
        }
    }

    /// The newest activation that is known to have reached all members.
    pub(super) fn last_epoch_started(&self) -> Epoch {
        let of_peers = self.peers.values().map(|peer| peer.info.history.last_epoch_started);
        of_peers.max().unwrap_or(Epoch::ZERO).max(self.meta.info().history.last_epoch_started)
    }

    /// The newest interval in which any peer was activated, even if the activation is not known to be complete.
    fn last_interval_activated(&self) -> Epoch {
        let of_peers = self.peers.values().map(|peer| peer.info.last_interval_started);
        of_peers.max().unwrap_or(Epoch::ZERO).max(self.meta.info().last_interval_started)
    }

    fn evidence_of(&self, osd: PeerId, interval: &PastInterval) -> Evidence {
        if osd == self.view.me {
            return evidence(self.meta.info(), interval);
        }
        self.peers.get(&osd).map_or(Evidence::Awaited, |peer| evidence(&peer.info, interval))
    }

    /// Whether the past intervals reach back to the last activation.
    fn is_past_known(&self, started: Epoch, activated: Epoch) -> bool {
        // A primary may die between the last member's activation and its announcement. No peer then knows that the
        // PG ever was active. Since no PG info bounds the past from below, every interval in the list is asked
        // about, and what must be shown is that nothing before the list could matter. By induction over
        // activations: the first one is that of a PG being created, whose order carries a list that begins with its
        // own interval, before which no client was served; or it reaches to the pool's creation. Each later order
        // carries the list of a primary that passed this check, and is on disk together with the activation it
        // names. So the list of the peer that was activated last reaches back far enough, it has been adopted here
        // with the PG info, and it begins no later than that activation.
        let known_from =
            if started > Epoch::ZERO { started } else { self.view.made_in().max(self.last_interval_activated()) };
        // A complete replica covers everything before its activation (decision 0152).
        self.view.is_creating() || self.meta.past().known_since(self.view.interval.since) <= known_from.max(activated)
    }

    pub(super) fn progress_get_info(&mut self) {
        let started = self.last_epoch_started();
        let activated = newest_activation(self.peers.values().map(|peer| &peer.info).chain([self.meta.info()]));
        let mut prior =
            Prior::build(self.meta.past(), &self.view.interval, &self.view.map, started, activated, |osd, interval| {
                self.evidence_of(osd, interval)
            });
        let is_awaited = |peer: &PeerId| *peer != self.view.me && !self.peers.contains_key(peer);
        let is_past_known = self.is_past_known(started, activated);
        // A peer that has yet to reply may know the missing intervals.
        let has_map_gap =
            !is_past_known && !prior.probe.iter().any(is_awaited) && self.cover_map_gap(&mut prior, activated);
        let unheard: BTreeSet<PeerId> = prior.probe.iter().copied().filter(is_awaited).collect();
        self.peering.has_map_gap = has_map_gap;
        for osd in &unheard {
            if !self.peering.queried.contains_key(osd) {
                self.peering.queried.insert(*osd, self.out.now);
                self.out.send(self.view, *osd, PgBody::QueryInfo);
            }
        }
        self.peering.blocked_by.clear();
        if !unheard.is_empty() || !self.peering.interval_stored {
            self.peering.stage = Stage::GetInfo;
            return;
        }
        let is_blocked = !prior.blocked_by.is_empty() || !(is_past_known || self.peering.has_map_gap);
        if is_blocked && !self.view.is_creating() && !planted(Bug::DownMembersIgnored) {
            self.peering.blocked_by = prior.blocked_by;
            self.peering.stage = Stage::Down;
            return;
        }
        self.want_up_thru();
        self.choose_authority();
    }
}
