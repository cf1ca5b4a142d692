//! Chooses the authoritative log and the acting set.

use crush::Step;
use types::{
    Epoch, LogVersion, OsdId, Release,
    simulation::{Bug, planted},
};
use wire::PgInfo;

use super::{PeeringHandler, Stage};
use crate::{PeerId, backend::Backend};

/// What one choice came to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Choice {
    /// No peer has a complete replica of the newest history.
    Nobody,
    /// This OSD's log rules.
    Authority(PeerId),
}

/// What the primary wants of the acting set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wish {
    /// The acting set can serve.
    Keep,
    /// Request this pg_temp; an empty one returns to the up set.
    Change(Vec<OsdId>),
    /// No set of the known peers can serve.
    Impossible,
}

/// The epoch of the newest activation that a complete replica reports, or that is known to have reached all members.
pub fn newest_activation<'a>(infos: impl IntoIterator<Item = &'a PgInfo>) -> Epoch {
    let started = |info: &PgInfo| {
        let own_start = if info.is_whole() { info.last_epoch_started } else { Epoch::ZERO };
        info.history.last_epoch_started.max(own_start)
    };
    infos.into_iter().map(started).max().unwrap_or(Epoch::ZERO)
}

/// Ceph (`find_best_info`): the newest activation bounds from below what may have been acknowledged; a peer that has a
/// complete copy and took part in it has at least that. Of those: the newest update, then the longer log, then oneself.
pub fn choose(infos: &[(PeerId, &PgInfo)], own: PeerId) -> Choice {
    let started = newest_activation(infos.iter().map(|(_, info)| *info));
    let is_any_good = planted(Bug::LongestLogRules) || planted(Bug::OwnLogRules);
    let took_part = |info: &PgInfo| info.last_epoch_started >= started || is_any_good;
    let Some(acceptable) = infos.iter().filter(|(_, info)| took_part(info)).map(|(_, info)| info.last_update).min()
    else {
        return Choice::Nobody;
    };
    infos
        .iter()
        .filter(|(_, info)| took_part(info) && (info.is_whole() || planted(Bug::PartialCopyRules)))
        .filter(|(_, info)| info.last_update >= acceptable)
        .max_by_key(|(osd, info)| {
            let newest = if planted(Bug::LongestLogRules) { LogVersion::ZERO } else { info.last_update };
            let rank = (planted(Bug::OwnLogRules) && *osd == own, newest);
            (rank, std::cmp::Reverse(info.log_tail), *osd == own, std::cmp::Reverse(*osd))
        })
        .map_or(Choice::Nobody, |(osd, _)| Choice::Authority(*osd))
}

/// The replicas that an acting set should have.
pub struct Replicas<F> {
    pub size: usize,
    pub min_size: usize,
    /// Whether two peers are on one host although the pool's rule separates hosts.
    pub fail_together: F,
}

/// The acting set that the tail of the authoritative log allows.
///
/// Ceph (`calc_replicated_acting`): the up primary when the log reaches it, otherwise `fallback`; then those of the up
/// set that the log reaches; then, up to the pool's size, others that it reaches. The rest of the up set is filled by
/// scanning while these serve.
///
/// Unlike Ceph: those others count towards `min_size` only on hosts of their own, because OSDs of one host may share a
/// disk (decision 0510).
pub fn acting_for(
    up_primary: Option<PeerId>,
    up: &[PeerId],
    acting: &[PeerId],
    others: &[PeerId],
    Replicas { size, min_size, fail_together }: Replicas<impl Fn(PeerId, PeerId) -> bool>,
    fallback: PeerId,
    reaches: impl Fn(PeerId) -> bool,
) -> Vec<PeerId> {
    let primary = up_primary.filter(|osd| reaches(*osd)).unwrap_or(fallback);
    let mut wanted = vec![primary];
    for osd in up.iter().copied().filter(|osd| reaches(*osd)) {
        if !wanted.contains(&osd) {
            wanted.push(osd);
        }
    }
    let former = || acting.iter().chain(others).copied().filter(|osd| reaches(*osd));
    for osd in former() {
        if wanted.len() < size && !wanted.iter().any(|member| *member == osd || fail_together(*member, osd)) {
            wanted.push(osd);
        }
    }
    for osd in former() {
        if (min_size..size).contains(&wanted.len()) && !wanted.contains(&osd) {
            wanted.push(osd);
        }
    }
    wanted
}

/// Whether a copy comes up to date by the log between these versions. Where nothing is yet, the log would name every object
/// as missing, and a write waits for its object to arrive; backfill leaves such a replica behind until it is complete.
pub fn is_reached(info: &PgInfo, tail: LogVersion, head: LogVersion) -> bool {
    let is_empty = info.last_update == LogVersion::ZERO && head > LogVersion::ZERO;
    info.last_update >= tail && !is_empty
}

impl PeeringHandler<'_> {
    /// The PG info of a member that has answered, or of this one.
    fn info_of(&self, osd: PeerId) -> Option<&PgInfo> {
        if osd == self.view.me { Some(self.meta.info()) } else { self.peers.get(&osd).map(|peer| &peer.info) }
    }

    /// Tells whether a peer is complete and can be brought up to date by the authority's log.
    pub(super) fn reached_by(&self, authority: PeerId) -> impl Fn(PeerId) -> bool + '_ {
        let ruling = self.info_of(authority);
        let (tail, head) =
            ruling.map_or((LogVersion::ZERO, LogVersion::ZERO), |info| (info.log_tail, info.last_update));
        move |peer: PeerId| {
            let reached = |info: &PgInfo| info.is_whole() && is_reached(info, tail, head);
            peer == authority || self.view.map.is_up(peer.osd) && self.info_of(peer).is_some_and(reached)
        }
    }

    fn share_host_against_rule(&self, one: PeerId, other: PeerId) -> bool {
        let map = &self.view.map;
        let chooses_osds = |step: &Step| step.choice().is_some_and(|(count, type_id)| type_id == 0 && count != 1);
        let rule = map.pools.get(&self.view.pg.pool).and_then(|pool| map.crush.rule(pool.crush_rule));
        let host = |peer: PeerId| map.crush.parent_of(peer.osd.0.cast_signed());
        rule.is_some_and(|rule| !rule.steps.iter().any(chooses_osds))
            && host(one).is_some_and(|shared| host(other) == Some(shared))
    }

    /// Whether the peer's primary affinity is 0, as that of an OSD with a slow device. Before release 5 a temporary
    /// set ignores the affinity.
    pub(super) fn is_avoided(&self, osd: OsdId) -> bool {
        let map = &self.view.map;
        map.osds.get(&osd).is_some_and(|state| state.primary_affinity == map::Weight::ZERO)
            && map.daemons_support(Release::FIFTH)
    }

    /// The primary while the up primary is backfilled: the authority, unless it is avoided and another member has the
    /// same log and no missing object. That member then chooses itself as the authority, so the primary stays.
    ///
    /// Unlike Ceph: a draining OSD would otherwise serve the reads and the backfill.
    fn temporary_primary(&self, authority: PeerId) -> PeerId {
        if !self.is_avoided(authority.osd) {
            return authority;
        }
        let reaches = self.reached_by(authority);
        let log = |peer| self.info_of(peer).map(|info| (info.log_tail, info.last_update, info.last_epoch_started));
        let is_equal = |peer| {
            log(peer) == log(authority) && self.info_of(peer).is_some_and(|info| info.last_complete >= info.last_update)
        };
        let interval = &self.view.interval;
        let mut members = std::iter::once(self.view.me).chain(interval.up_peers()).chain(interval.acting_peers());
        members.find(|peer| !self.is_avoided(peer.osd) && reaches(*peer) && is_equal(*peer)).unwrap_or(authority)
    }

    /// The acting set of a replicated PG when that log rules.
    fn wanted_replicas(&self, authority: PeerId) -> Wish {
        let reaches = self.reached_by(authority);
        let up: Vec<PeerId> = self.view.interval.up_peers().collect();
        let acting: Vec<PeerId> = self.view.interval.acting_peers().collect();
        let others: Vec<PeerId> = self.peers.keys().copied().collect();
        let replicas = Replicas {
            size: self.view.interval.size as usize,
            min_size: self.view.interval.min_size as usize,
            fail_together: |one, other| self.share_host_against_rule(one, other),
        };
        // After `hand_over`, the new primary stays until recovery has ended.
        let is_recovering =
            |id: &PeerId| self.peers.get(id).is_some_and(|peer| peer.info.last_complete < peer.info.last_update);
        let stays = !self.peering.stage.is_serving() && reaches(self.view.me) && acting.iter().any(is_recovering);
        // The monitors refuse a set that is larger than the pool's size, so a complete up set takes over.
        let fits = up.iter().filter(|id| **id != self.view.me && reaches(**id)).count() < replicas.size;
        let preferred = if stays && fits { Some(self.view.me) } else { self.view.interval.up_primary };
        let wanted = acting_for(preferred, &up, &acting, &others, replicas, self.temporary_primary(authority), reaches);
        if is_same_set(&wanted, &acting, self.view.interval.primary) {
            return Wish::Keep;
        }
        Wish::Change(if is_same_set(&wanted, &up, self.view.interval.up_primary) {
            Vec::new()
        } else {
            wanted.iter().map(|peer| peer.osd).collect()
        })
    }

    /// Decides whose log rules and whether the acting set can serve; asks for another one when it cannot.
    pub(super) fn choose_authority(&mut self) {
        self.meta.refresh_log_bounds();
        let infos: Vec<(PeerId, &PgInfo)> = std::iter::once((self.view.me, self.meta.info()))
            .chain(self.peers.iter().map(|(osd, peer)| (*osd, &peer.info)))
            .collect();
        let authority = match self.choose_log(infos) {
            Choice::Authority(osd) => osd,
            Choice::Nobody => {
                self.peering.stage = Stage::Incomplete;
                return;
            }
        };
        let wish = self.wanted_acting(authority);
        if wish == Wish::Impossible {
            self.peering.stage = Stage::Incomplete;
            return;
        }
        if let Wish::Change(wish) = wish {
            self.request_pg_temp(wish);
            self.peering.stage = Stage::WaitActing;
            return;
        }
        self.peering.acting_wanted = None;
        let (head, tail) = self
            .info_of(authority)
            .map_or((LogVersion::ZERO, LogVersion::ZERO), |info| (info.last_update, info.log_tail));
        if authority != self.view.me && (head, tail) != (self.meta.log().head(), self.meta.log().tail()) {
            self.peering.log_from = Some((authority, self.out.now));
            self.ask_log(authority);
            self.peering.stage = Stage::GetLog;
            return;
        }
        self.collect_rollback_evidence(None);
        self.begin_proof();
    }

    /// The acting set that can serve with the authority's log.
    fn wanted_acting(&self, authority: PeerId) -> Wish {
        match &*self.backend {
            Backend::Replicated => self.wanted_replicas(authority),
            Backend::Erasure(erasure) => self.wanted_shards(erasure.layout(), authority),
        }
    }

    /// The pg_temp that `Wish` asks for, if any.
    pub(super) fn acting_wish(&self, authority: PeerId) -> Option<Vec<OsdId>> {
        match self.wanted_acting(authority) {
            Wish::Change(osds) => Some(osds),
            Wish::Keep | Wish::Impossible => None,
        }
    }
}

/// Whether these are the same OSDs under the same primary; the order of the others means nothing in a replicated pool.
fn is_same_set(wanted: &[PeerId], set: &[PeerId], primary: Option<PeerId>) -> bool {
    wanted.first().copied() == primary && wanted.len() == set.len() && wanted.iter().all(|osd| set.contains(osd))
}

#[cfg(test)]
mod tests;
