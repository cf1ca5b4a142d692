//! Read leases (docs/internals/invariants.md#read-lease): what this member granted, and what it was granted as primary.
//!
//! Durations only. The primary counts from when it sent the request, the giver from when it received it and ten per cent
//! longer; so the giver never thinks that a grant has ended while the primary still believes in it.
//!
//! Invariant: a primary serves a read only while the grant of every other acting member reaches past that moment.

use std::time::Duration;

use types::{
    LogVersion, Time,
    simulation::{Bug, planted},
};
use wire::PgBody;

use crate::{
    PeerId,
    config::with_margin,
    outbox::Outbox,
    peer::{Peer, Peers},
    peering::{Peering, Stage},
    view::View,
};

/// Grants.
#[derive(Debug)]
pub struct Leases {
    /// When the last lease that this member granted ends.
    granted_until: Time,
    /// As primary: when the next requests are due; `None` while nothing is served.
    renew_at: Option<Time>,
    /// As primary: the grants are renewed until all of them reach this far.
    wanted_until: Time,
    /// As primary: the version that the last requests have reported as committed.
    announced: LogVersion,
    /// As primary: whether the last renewal was left out.
    is_expiring: bool,
}

impl Leases {
    /// Of a member whose earlier grants end then.
    pub fn new(granted_until: Time) -> Self {
        Self {
            granted_until,
            renew_at: None,
            wanted_until: Time::ZERO,
            announced: LogVersion::ZERO,
            is_expiring: false,
        }
    }

    /// What was granted outlives the interval; what was received does not.
    pub fn end_interval(&mut self) {
        (self.renew_at, self.is_expiring) = (None, false);
    }

    pub fn granted_until(&self) -> Time {
        self.granted_until
    }

    pub fn renew_at(&self) -> Time {
        self.renew_at.unwrap_or(Time::FAR_FUTURE)
    }

    /// Takes over the grants of a PG that merges into this one.
    pub fn merge(&mut self, source: &Self) {
        self.granted_until = self.granted_until.max(source.granted_until);
    }

    /// The primary notes a client's operation. If it has stopped renewing, it does not wait for the next renewal.
    pub fn note_use(&mut self, view: &View, out: &mut Outbox) {
        self.wanted_until = self.wanted_until.max(out.now + view.config.lease_kept_for);
        if self.is_expiring {
            self.request_all(view, out);
        }
    }

    /// The primary's renewal. `held_until` is the end of its lease, and `is_needed` asks for a new one in any case.
    ///
    /// The requests also carry the commit floor, so they are repeated until every member has granted one with its
    /// current value.
    pub fn renew(
        &mut self,
        view: &View,
        committed_to: LogVersion,
        held_until: Time,
        is_needed: bool,
        out: &mut Outbox,
    ) {
        let is_first = self.renew_at.replace(out.now.next_beat(view.config.lease_renewal)).is_none();
        let has_news = std::mem::replace(&mut self.announced, committed_to) != committed_to;
        if is_first || has_news || is_needed {
            self.wanted_until = self.wanted_until.max(out.now + view.config.lease);
        }
        self.is_expiring = held_until >= self.wanted_until;
        if !self.is_expiring {
            self.request_all(view, out);
        }
    }

    fn request_all(&mut self, view: &View, out: &mut Outbox) {
        self.is_expiring = false;
        view.others_acting().for_each(|peer| Self::request(view, peer, self.announced, out));
    }

    pub fn request(view: &View, peer: PeerId, committed_to: LogVersion, out: &mut Outbox) {
        let (sent_nanoseconds, duration) = (out.now.as_nanoseconds(), view.config.lease);
        out.send(view, peer, PgBody::LeaseRequest { sent_nanoseconds, duration, committed_to });
    }

    /// A replica grants the primary's request.
    pub fn grant(&mut self, view: &View, to: PeerId, sent_nanoseconds: u64, duration: Duration, out: &mut Outbox) {
        let duration = duration.min(view.config.lease);
        if !planted(Bug::LeaseForgottenByGiver) {
            self.granted_until = self.granted_until.max(out.now + with_margin(duration));
        }
        out.send(view, to, PgBody::LeaseGrant { sent_nanoseconds, duration });
        // The report of a change may have been lost.
        if view.is_space_told {
            out.send(view, to, view.fullness.report());
        }
    }

    /// The primary records a peer's grant for the request that it sent at `sent`.
    pub fn receive(peer: &mut Peer, sent: Time, duration: Duration, now: Time) {
        let sent = if planted(Bug::LeaseCountedFromReceipt) { now } else { sent };
        peer.granted_until = peer.granted_until.max(sent + duration);
    }
}

/// The primary's permission to serve reads.
pub(crate) struct ReadLease<'a> {
    view: &'a View,
    peers: &'a Peers,
    is_active: bool,
}

impl<'a> ReadLease<'a> {
    pub fn new(view: &'a View, peers: &'a Peers, peering: &Peering) -> Self {
        Self { view, peers, is_active: peering.stage() == Stage::Active }
    }

    /// When the first grant of the acting set expires.
    pub fn until(&self) -> Time {
        let granted_until = |id| self.peers.get(&id).map_or(Time::ZERO, |peer| peer.granted_until);
        self.view.others_acting().map(granted_until).min().unwrap_or(Time::FAR_FUTURE)
    }

    pub fn is_valid(&self, now: Time) -> bool {
        self.is_active && (now < self.until() || planted(Bug::LeaseIgnored))
    }
}
