//! Protects acknowledged writes from a disk that has returned from an older copy (decision 0621).
//!
//! Such a disk looks like one that has only crashed. The evidence is on the other replicas: an entry at or below a
//! commit floor was on all members of an active interval, so every later history must contain it.
//!
//! Invariants
//! 1. A restarted replica that is alone makes its log final only when a client needs the PG.
//! 2. A complete replica whose commit floor is missing from the authoritative history is neither changed nor removed,
//!    unless the operator has marked its OSD lost.

use std::collections::BTreeSet;

use types::{LogVersion, OsdId, Release, Transaction, simulation::SituationBug};
use wire::{PgInfo, PgLogSlice};

use super::{Choice, PeeringHandler, Stage, authority::newest_activation};
use crate::{Fullness, PeerId, metadata::Metadata, missing::newest_common, outbox::Pending, peer::Peers, view::View};

/// Whether the operator has marked the OSD lost since this replica was last activated.
pub(super) fn is_given_up(view: &View, osd: OsdId, info: &PgInfo) -> bool {
    view.map.osds.get(&osd).is_some_and(|state| state.lost_at > info.last_epoch_started)
}

/// The entry of this replica that the authoritative history must contain.
pub(super) fn protected_floor(view: &View, osd: OsdId, info: &PgInfo) -> Option<LogVersion> {
    info.commit_floor.filter(|_| {
        info.is_whole()
            && !is_given_up(view, osd, info)
            && view.map.daemons_support(Release::SIXTH)
            && !SituationBug::CommitFloorIgnored.is_planted()
    })
}

impl Metadata {
    /// Whether a peer has acknowledged writes that this history lacks.
    pub(crate) fn has_diverged_from(&self, view: &View, peers: &Peers, peer: PeerId) -> bool {
        let floor = peers.get(&peer).and_then(|known| protected_floor(view, peer.osd, &known.info));
        floor.is_some_and(|floor| self.has_skipped(floor))
    }

    /// Whether this history is known to lack a version.
    pub(super) fn has_skipped(&self, version: LogVersion) -> bool {
        version > self.log().tail() && !self.log().knows(version)
            || self.resumptions().iter().any(|resumed| resumed.excludes(version))
    }
}

impl super::Peering {
    /// The OSDs with acknowledged writes that the authoritative history lacks. Members stop the PG, and strays do not.
    pub(crate) fn diverged_osds(&self, view: &View, meta: &Metadata, peers: &Peers) -> BTreeSet<OsdId> {
        if self.stage == Stage::Diverged {
            return self.blocked_by.clone();
        }
        let strays = peers.keys().filter(|peer| self.stage.is_serving() && !view.interval.is_member(**peer));
        strays.filter(|peer| meta.has_diverged_from(view, peers, **peer)).map(|peer| peer.osd).collect()
    }
}

impl PeeringHandler<'_> {
    /// Whether this OSD has restarted since its last activation, and an OSD that served with it is down.
    pub(super) fn is_log_unconfirmed(&self) -> bool {
        let (view, started) = (self.view, self.meta.info().last_epoch_started);
        let is_awaited =
            |peer: PeerId| view.map.osds.get(&peer.osd).is_some_and(|state| !state.up && state.lost_at < state.down_at);
        view.map.osds.get(&view.me.osd).is_some_and(|state| state.up_from > started)
            && self.meta.past().that_matter(started).flat_map(|past| view.interval.acting_in(past)).any(is_awaited)
    }

    /// Whether an OSD that may have a longer log has come up since the authoritative log was chosen.
    pub(super) fn has_past_member_returned(&self) -> bool {
        let view = self.view;
        let intervals = self.meta.past().that_matter(self.last_epoch_started());
        let mut members = intervals.flat_map(|past| view.interval.acting_in(past));
        members.any(|peer| peer != view.me && view.map.is_up(peer.osd) && !self.peers.contains_key(&peer))
    }

    /// Invariant 1. A PG with work of its own does not wait: it may become clean, find objects or free space.
    pub(super) fn may_defer_activation(&self) -> bool {
        self.view.interval.may_serve()
            && self.view.interval.size > 1
            && !self.has_waiting_clients
            && self.meta.missing().is_empty()
            && self.view.fullness == Fullness::Room
            && self.is_alone_and_current()
            && self.is_log_unconfirmed()
            && !SituationBug::LoneActivationNotDeferred.is_planted()
    }

    /// Chooses the authoritative log. If the usual choice ends below a commit floor, its disk was rolled back and has
    /// accepted no write since, so the replicas that reach the floor decide.
    pub(super) fn choose_log(&self, mut infos: Vec<(PeerId, &PgInfo)>) -> Choice {
        let usual = self.backend.choose_log(&self.preferring_running_shards(&infos), self.view.me);
        let floor = infos.iter().filter_map(|(peer, info)| protected_floor(self.view, peer.osd, info)).max();
        infos.retain(|(_, info)| Some(info.last_update) >= floor);
        match usual {
            Choice::Authority(behind) if infos.iter().all(|(peer, _)| *peer != behind) => {
                self.backend.choose_log(&infos, self.view.me)
            }
            usual => usual,
        }
    }

    /// Leaves out the shards of restarted OSDs if k others have kept running, as if those had peered before the restart.
    /// A restarted shard may lack the last acknowledged writes, which no commit floor covers yet.
    fn preferring_running_shards<'i>(&self, infos: &[(PeerId, &'i PgInfo)]) -> Vec<(PeerId, &'i PgInfo)> {
        let Some(erasure) = self.backend.erasure() else { return infos.to_vec() };
        let started = newest_activation(infos.iter().map(|(_, info)| *info));
        let has_kept_running = |(peer, info): &(PeerId, &PgInfo)| {
            let is_same_process = self.view.map.osds.get(&peer.osd).is_some_and(|state| state.up_from <= started);
            is_same_process && info.is_whole() && info.last_epoch_started >= started
        };
        let running = Vec::from_iter(infos.iter().copied().filter(has_kept_running));
        let shards = BTreeSet::from_iter(running.iter().map(|(peer, _)| peer.shard));
        if shards.len() >= erasure.layout().data_shards() { running } else { infos.to_vec() }
    }

    /// Stops peering if a member has diverged from the local log, which is authoritative. Returns whether it did.
    pub(super) fn stop_if_member_diverged(&mut self) -> bool {
        let diverged = self.view.members().filter(|peer| self.meta.has_diverged_from(self.view, self.peers, *peer));
        let osds = diverged.map(|peer| peer.osd).collect();
        self.stop_for(osds)
    }

    /// Stops peering if the primary has diverged from this authoritative log. Returns whether it did.
    pub(super) fn stop_if_diverged_from(&mut self, log: &PgLogSlice) -> bool {
        let is_lacking = |floor| floor > log.tail && log.entries.iter().all(|entry| entry.version != floor);
        let has_diverged =
            |osd, info: &PgInfo| protected_floor(self.view, osd, info).is_some_and(is_lacking).then_some(osd);
        let Some(own) = has_diverged(self.view.me.osd, self.meta.info()) else { return false };
        let peers = self.peers.iter().filter_map(|(peer, known)| has_diverged(peer.osd, &known.info));
        let osds = peers.chain([own]).collect();
        self.stop_for(osds)
    }

    fn stop_for(&mut self, osds: BTreeSet<OsdId>) -> bool {
        if osds.is_empty() {
            return false;
        }
        self.peering.blocked_by = osds;
        self.peering.log_from = None;
        self.peering.stage = Stage::Diverged;
        tracing::error!(pg = %self.view.pg, "{}", self.peering.stage_sentence(self.view));
        true
    }

    /// Forgets a commit floor that does not bind the authoritative log, before that log replaces the local one.
    pub(super) fn drop_unprotected_floor(&mut self) {
        let info = self.meta.info();
        if !info.is_whole() || is_given_up(self.view, self.view.me.osd, info) {
            self.meta.edit_info().commit_floor = None;
        }
    }

    /// Turns a given-up replica into a backfill target if the logs no longer reach back to where its history forked.
    /// Returns whether it did.
    pub(super) fn backfill_if_given_up(&mut self, log: &PgLogSlice) -> bool {
        if !is_given_up(self.view, self.view.me.osd, self.meta.info()) || newest_common(self.meta.log(), log).is_some()
        {
            return false;
        }
        self.restart_with_log(log);
        self.meta.commit(self.out, Transaction::new(), Pending::Logged(self.meta.log().head()), Vec::new());
        true
    }
}
