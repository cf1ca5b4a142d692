//! Places for recovery and backfill: one here, one at each member that gets copies, so that an OSD that takes part in
//! hundreds of placement groups heals a few at a time.
//!
//! Reservations cannot deadlock: an OSD has separate ones for its primaries and its replicas, and remote ones
//! are requested in the order of the OSD ids. So a PG that holds a reservation waits for OSDs with
//! greater numbers only.

use std::collections::BTreeMap;

use map::ClusterFlags;
use wire::{PgBody, PushSource, RecoveryOrder, Urgency};

use super::{Availability, RecoveryHandler};
use crate::{Action, Fullness, PeerId, RecoverySide};

/// A place at an OSD.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Place {
    /// Not wanted.
    #[default]
    None,
    /// Asked for.
    Asked,
    /// Given.
    Granted,
}

/// As primary.
#[derive(Debug, Default)]
pub struct Reservation {
    /// For which work.
    pub work: Option<PushSource>,
    urgency: Urgency,
    local: Place,
    remote: BTreeMap<PeerId, Place>,
}

/// As a member: what the primary asked for.
#[derive(Debug, Default)]
pub struct Given {
    to: Option<PeerId>,
    wish: Option<(PushSource, Urgency)>,
    place: Place,
}

/// What an operator wants to go before all else.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Forced {
    /// Copying by log.
    pub recovery: bool,
    /// Copying by scan.
    pub backfill: bool,
}

impl Forced {
    fn is_forced(self, work: PushSource) -> bool {
        match work {
            PushSource::Recovery => self.recovery,
            PushSource::Backfill => self.backfill,
        }
    }
}

impl Reservation {
    /// Two shards on one OSD share a reservation. Otherwise the second could wait for the one that the first holds.
    fn is_granted(&self, peer: PeerId) -> bool {
        self.remote.iter().any(|(holder, place)| holder.osd == peer.osd && *place == Place::Granted)
    }

    /// Whether the OSD's own place is held or asked for.
    pub fn holds_place(&self) -> bool {
        self.local != Place::None
    }
}

impl Given {
    /// The same for a member.
    pub fn holds_place(&self) -> bool {
        self.place != Place::None
    }
}

impl Availability<'_> {
    /// Those that get copies by this work now, by their numbers. A scan waits, without a place, for a device that is too
    /// full, and for objects that cannot be found when it has passed everything else.
    pub(super) fn receivers(&self, work: PushSource) -> Vec<PeerId> {
        match work {
            PushSource::Backfill => {
                let has_room = |osd: &PeerId| self.peers.get(osd).is_some_and(|peer| peer.fullness == Fullness::Room);
                let scans = self.recovery.backfills.iter();
                let at_work = scans
                    .filter(|(_, scan)| !scan.waits_for_unfound(|object| self.is_unavailable(object)))
                    .map(|(osd, _)| *osd);
                at_work.filter(has_room).collect()
            }
            PushSource::Recovery => {
                let lacks = |osd: &PeerId| {
                    self.peers.get(osd).is_some_and(|peer| !peer.missing.is_empty() && peer.fullness < Fullness::Full)
                };
                let mut lacking: Vec<PeerId> = self.view.write_members().into_iter().filter(lacks).collect();
                lacking.sort_unstable();
                lacking
            }
        }
    }

    /// The work that has all its places.
    pub(super) fn reserved_work(&self) -> Option<PushSource> {
        let reservation = &self.recovery.reservation;
        let work = reservation.work?;
        let has = |peer: &PeerId| reservation.is_granted(*peer);
        (reservation.local == Place::Granted && self.receivers(work).iter().all(has)).then_some(work)
    }
}

impl RecoveryHandler<'_> {
    /// What should be done now.
    fn work_wanted(&self) -> Option<PushSource> {
        let flags = self.view.map.flags;
        if self.availability().has_recoverable() {
            return (!flags.contains(ClusterFlags::NORECOVER)).then_some(PushSource::Recovery);
        }
        let acting = u32::try_from(self.view.interval.acting_peers().count()).unwrap_or(u32::MAX);
        let is_misplaced_only = acting >= self.view.interval.size;
        let held_back =
            flags.contains(ClusterFlags::NOBACKFILL) || flags.contains(ClusterFlags::NOREBALANCE) && is_misplaced_only;
        let is_wanted = !held_back && !self.availability().receivers(PushSource::Backfill).is_empty();
        is_wanted.then_some(PushSource::Backfill)
    }

    /// Forced work goes first, then the PGs with the fewest complete replicas. Among those, log-based recovery goes
    /// before backfill, so misplaced data comes last. Objects that clients wait for
    /// are not in this order: they need no place.
    fn urgency_of(&self, work: PushSource) -> Urgency {
        const FORCED: u32 = 1 << 16;
        let is_whole = |osd: &PeerId| self.peers.get(osd).is_some_and(|peer| peer.missing.is_empty());
        let whole = usize::from(self.meta.missing().is_empty()) + self.view.others_acting().filter(is_whole).count();
        let lacking = self.view.interval.size.saturating_sub(u32::try_from(whole).unwrap_or(u32::MAX));
        let forced = if self.recovery.forced.is_forced(work) { FORCED } else { 0 };
        Urgency(forced + lacking * 2 + u32::from(work == PushSource::Recovery))
    }

    /// An operator's word on what goes first. It counts until the group is clean, so of a clean one not at all.
    pub(crate) fn order_recovery(&mut self, order: RecoveryOrder) {
        let has_work = !self.peering.was_clean();
        match order {
            RecoveryOrder::ForceRecovery => self.recovery.forced.recovery = has_work,
            RecoveryOrder::ForceBackfill => self.recovery.forced.backfill = has_work,
            RecoveryOrder::CancelForceRecovery => self.recovery.forced.recovery = false,
            RecoveryOrder::CancelForceBackfill => self.recovery.forced.backfill = false,
        }
    }

    /// Asks for places, or gives them back when the work is done or another.
    pub(super) fn arrange_reservation(&mut self) {
        let work = self.work_wanted();
        if self.recovery.reservation.work != work {
            self.release_reservation();
            self.recovery.reservation.work = work;
        }
        let Some(work) = work else { return };
        let urgency = self.urgency_of(work);
        let reservation = &mut self.recovery.reservation;
        let has_changed = std::mem::replace(&mut reservation.urgency, urgency) != urgency;
        match reservation.local {
            Place::Asked if !has_changed => {}
            Place::None | Place::Asked => {
                reservation.local = Place::Asked;
                self.out.act(Action::RequestRecoveryPlace(RecoverySide::Leading, urgency));
            }
            Place::Granted => self.ask_next_receiver(work),
        }
    }

    /// Asks for the first place that is not there yet. Those of greater numbers, which can only be held when the work has grown
    /// meanwhile, are given back before.
    fn ask_next_receiver(&mut self, work: PushSource) {
        let receivers = self.availability().receivers(work);
        let reservation = &mut self.recovery.reservation;
        let Some(next) = receivers.iter().find(|peer| !reservation.is_granted(**peer)).copied() else { return };
        let behind: Vec<PeerId> =
            reservation.remote.extract_if(.., |peer, _| *peer > next).map(|(peer, _)| peer).collect();
        let is_asked = reservation.remote.insert(next, Place::Asked).is_some();
        let urgency = reservation.urgency;
        for osd in behind {
            self.out.send(self.view, osd, PgBody::ReservationRelease);
        }
        if !is_asked {
            self.out.send(self.view, next, PgBody::ReservationRequest { source: work, urgency });
        }
    }

    fn release_reservation(&mut self) {
        let old = std::mem::take(&mut self.recovery.reservation);
        if old.holds_place() {
            self.out.act(Action::ReleaseRecoveryPlace(RecoverySide::Leading));
        }
        for osd in old.remote.into_keys() {
            self.out.send(self.view, osd, PgBody::ReservationRelease);
        }
    }

    pub(crate) fn handle_recovery_place(&mut self, side: RecoverySide) {
        let place = match side {
            RecoverySide::Leading => &mut self.recovery.reservation.local,
            RecoverySide::Receiving => &mut self.recovery.given.place,
        };
        if *place == Place::None {
            // The reservation is no longer needed.
            self.out.act(Action::ReleaseRecoveryPlace(side));
            return;
        }
        *place = Place::Granted;
        if let (RecoverySide::Receiving, Some(to)) = (side, self.recovery.given.to) {
            self.out.send(self.view, to, PgBody::ReservationGrant);
        }
    }

    pub(crate) fn handle_reservation_grant(&mut self, from: PeerId) {
        match self.recovery.reservation.remote.get_mut(&from) {
            Some(place) => *place = Place::Granted,
            // It was given back, and that got lost.
            None => self.out.send(self.view, from, PgBody::ReservationRelease),
        }
    }

    /// On a member: a place that is given is offered again now and then, so that none stays with a primary that has
    /// given it back by a message that got lost. Without that it would be gone until the interval ends, and on an OSD with
    /// few places nothing would be recovered any more.
    pub(crate) fn resend_grant(&mut self) {
        if let (Some(to), Place::Granted) = (self.recovery.given.to, self.recovery.given.place) {
            self.out.send(self.view, to, PgBody::ReservationGrant);
        }
    }

    /// On a member.
    pub(crate) fn handle_reservation_request(&mut self, from: PeerId, wish: (PushSource, Urgency)) {
        if !self.peering.is_replica() {
            return;
        }
        let given = &mut self.recovery.given;
        given.to = Some(from);
        let has_changed = given.wish.replace(wish) != Some(wish);
        match given.place {
            Place::Granted => self.out.send(self.view, from, PgBody::ReservationGrant),
            Place::Asked if has_changed => self.out.act(Action::RequestRecoveryPlace(RecoverySide::Receiving, wish.1)),
            Place::Asked => {}
            Place::None => self.grant_reservation(),
        }
    }

    /// Asks for a place for the primary's work, unless the device is too full for it.
    pub(crate) fn grant_reservation(&mut self) {
        let fullness = self.view.fullness;
        let given = &mut self.recovery.given;
        let Some((source, urgency)) = given.wish else { return };
        let has_room = source == PushSource::Recovery || fullness == Fullness::Room;
        if given.place == Place::None && has_room {
            given.place = Place::Asked;
            self.out.act(Action::RequestRecoveryPlace(RecoverySide::Receiving, urgency));
        }
    }

    pub(crate) fn handle_reservation_release(&mut self) {
        let old = std::mem::take(&mut self.recovery.given);
        if old.holds_place() {
            self.out.act(Action::ReleaseRecoveryPlace(RecoverySide::Receiving));
        }
    }

    /// Asks again for the place that has not been given.
    pub(crate) fn resend_reservation(&mut self) {
        let Some(work) = self.recovery.reservation.work else { return };
        let urgency = self.recovery.reservation.urgency;
        let asked: Vec<PeerId> = self
            .recovery
            .reservation
            .remote
            .iter()
            .filter(|(_, place)| **place == Place::Asked)
            .map(|(osd, _)| *osd)
            .collect();
        for osd in asked {
            self.out.send(self.view, osd, PgBody::ReservationRequest { source: work, urgency });
        }
    }
}
