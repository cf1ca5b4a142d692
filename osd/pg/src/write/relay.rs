//! A large write crosses to a far room once (decision 0824). The primary sends it to one replica there, the *relay*,
//! which forwards it to its *neighbours*: the other acting replicas of that room. [`PgMessage::RELAY`] lists the messages.
//!
//! Invariants
//! 1. Every replica acknowledges to the primary, after its own commit. A relay speaks for no other replica.
//! 2. A replica commits writes in the order of their versions, by whichever path they arrive.
//! 3. Only the first sending of a write uses a relay. Every repeat is direct.
//! 4. A replica accepts a write only from the primary or from a neighbour, and only within the current interval.
//!
//! Nothing here is stored, and nothing outlives the interval.

use std::{collections::BTreeMap, sync::Arc};

use map::PublishedMap;
use types::{LogVersion, OsdId, Release, Time, simulation::SituationBug};
use wire::{PgBody, PgMessage, Replicate};

use super::{InFlight, WriteHandler};
use crate::{Action, PeerId, interval::Interval, outbox::Outbox, peer::Peers, view::View};

/// A relay and one neighbour to which it forwards a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Hop {
    pub relay: PeerId,
    pub to: PeerId,
}

#[derive(Debug, Default)]
pub(super) struct Relay {
    /// As primary: writes are sent directly until this time.
    paused_until: Time,
    /// As primary: the relayed writes up to this version have been repeated directly.
    repeated_to: LogVersion,
    /// As replica: the writes that arrived before their predecessors, by version. All of them are in flight at the
    /// primary, so its admission control bounds them, as it bounds the writes that wait for this replica's disk.
    early: BTreeMap<LogVersion, Replicate>,
}

impl Relay {
    /// The early write that follows a log with this head, if it has arrived.
    #[inline]
    pub fn take_next(&mut self, head: LogVersion) -> Option<Replicate> {
        loop {
            let write = self.early.first_entry().filter(|first| first.get().previous <= head)?.remove();
            if write.previous == head {
                return Some(write);
            }
        }
    }

    /// The hops on which the commit of a write still depends.
    pub fn open_hops<'a>(&self, write: &'a InFlight, peers: &'a Peers) -> impl Iterator<Item = Hop> + use<'a> {
        let version = write.replicate.version;
        let is_repeated = version <= self.repeated_to;
        let lacks = move |hop: &Hop| peers.get(&hop.to).is_some_and(|peer| peer.committed < version);
        write.hops.iter().copied().filter(move |hop| !is_repeated && lacks(hop))
    }
}

/// The room of an acting replica, if it is far from the primary and the PG may use relays.
fn far_room(map: &PublishedMap, interval: &Interval, replica: PeerId) -> Option<i32> {
    let may_relay = interval.shards.is_none() && map.daemons_support(Release::SEVENTH) && interval.is_acting(replica);
    map.far_room(interval.primary.filter(|_| may_relay)?.osd, replica.osd)
}

/// The other acting replicas in the far room of `replica`. A backfill target is no neighbour, because it gets some
/// writes without their data.
pub(crate) fn neighbours<'a>(
    map: &'a PublishedMap,
    interval: &'a Interval,
    replica: PeerId,
) -> impl Iterator<Item = PeerId> + 'a {
    let room = far_room(map, interval, replica);
    interval
        .acting_peers()
        .filter(move |other| room.is_some() && *other != replica && far_room(map, interval, *other) == room)
}

/// The first replica of each far room is its relay. CRUSH orders each PG differently, which spreads that work.
fn hops(map: &PublishedMap, interval: &Interval) -> Vec<Hop> {
    let mut hops: Vec<Hop> = Vec::new();
    for relay in interval.acting_peers() {
        if hops.iter().all(|hop| hop.to != relay) {
            hops.extend(neighbours(map, interval, relay).map(|to| Hop { relay, to }));
        }
    }
    hops
}

fn send_marked(view: &View, to: PeerId, body: PgBody, out: &mut Outbox) {
    let mut message = view.message(to, body);
    message.from_shard = PgMessage::RELAY;
    out.act(Action::Send { to: to.osd, message });
}

impl InFlight {
    pub(super) fn send_through_relays(&self, view: &View, out: &mut Outbox) {
        for member in view.members() {
            if self.hops.iter().any(|hop| hop.relay == member) {
                send_marked(view, member, PgBody::Replicate(Arc::clone(&self.replicate)), out);
            } else if self.hops.iter().all(|hop| hop.to != member) {
                self.send(view, member, out);
            }
        }
    }
}

impl WriteHandler<'_> {
    /// The hops for a large write that the primary sends now.
    pub(super) fn plan_hops(&self) -> Vec<Hop> {
        let is_paused = self.out.now < self.writes.relay.paused_until;
        if is_paused || !self.view.map.has_rooms() { Vec::new() } else { hops(&self.view.map, &self.view.interval) }
    }

    fn is_neighbour(&self, other: PeerId) -> bool {
        neighbours(&self.view.map, &self.view.interval, self.view.me).any(|neighbour| neighbour == other)
    }

    /// Handles a message of the current interval that has the mark [`PgMessage::RELAY`].
    pub(crate) fn handle_relay_message(&mut self, from: PeerId, body: PgBody) {
        let view = self.view;
        let Some(primary) = view.interval.primary else { return };
        match body {
            PgBody::ReplicateGap { .. } if view.is_primary() && view.interval.is_acting(from) => self.stop_relaying(),
            PgBody::Replicate(write) if self.peering.is_activated_replica() && from == primary => {
                // The neighbours need not wait for this disk, or for a write that only this replica lacks.
                for neighbour in neighbours(&view.map, &view.interval, view.me) {
                    send_marked(view, neighbour, PgBody::Replicate(Arc::clone(&write)), self.out);
                }
                self.handle_replicate(primary, Arc::unwrap_or_clone(write));
            }
            PgBody::Replicate(write) if self.peering.is_activated_replica() && self.is_neighbour(from) => {
                let write = Arc::unwrap_or_clone(write);
                // A write that has overtaken a direct one is no sign of a loss, so the primary is not told of the gap.
                if write.previous > self.meta.log().head() {
                    self.hold_early_write(write);
                } else {
                    self.handle_replicate(primary, write);
                }
            }
            _ => {}
        }
    }

    /// Does nothing unless [`SituationBug::RelayAcknowledgesForRoom`] is planted.
    #[inline]
    pub(super) fn plant_commits_of_room(&mut self, relay: PeerId, version: LogVersion) {
        if !SituationBug::RelayAcknowledgesForRoom.is_planted() {
            return;
        }
        for write in self.writes.in_flight.iter().filter(|write| write.replicate.version <= version) {
            for hop in write.hops.iter().filter(|hop| hop.relay == relay) {
                if let Some(peer) = self.peers.get_mut(&hop.to) {
                    peer.committed = peer.committed.max(write.replicate.version);
                }
            }
        }
    }

    /// Keeps a write until its predecessor arrives, if that may be on its way through a relay.
    pub(super) fn hold_early_write(&mut self, write: Replicate) {
        if neighbours(&self.view.map, &self.view.interval, self.view.me).next().is_some() {
            self.writes.relay.early.insert(write.version, write);
        }
    }

    /// Whether the write after `have` went to this replica through a relay. A later, direct write may then overtake it.
    pub(super) fn is_behind_relay(&self, replica: PeerId, have: LogVersion) -> bool {
        let next = self.writes.in_flight.iter().find(|write| write.replicate.previous == have);
        next.is_some_and(|write| write.hops.iter().any(|hop| hop.to == replica))
    }

    /// This replica may have lost messages to or from an OSD. If that is a neighbour, the primary must stop relaying.
    /// It is told also while no write is in flight, so that no later write waits for a broken link.
    pub(crate) fn report_broken_link(&mut self, osd: OsdId) {
        if let Some(primary) = self.view.interval.primary
            && self.peering.is_activated_replica()
            && self.is_neighbour(osd.into())
        {
            send_marked(self.view, primary, PgBody::ReplicateGap { have: self.meta.log().head() }, self.out);
        }
    }

    /// This replica has missed messages of the primary. If it should have forwarded some, its neighbours lack them too.
    pub(crate) fn bypass_relay(&mut self, replica: PeerId) {
        let Self { writes, peers, .. } = &*self;
        let depends = |write| writes.relay.open_hops(write, peers).any(|hop| hop.relay == replica);
        if writes.in_flight.iter().any(depends) {
            self.stop_relaying();
        }
    }

    /// Repeats directly what the neighbours of relays have not acknowledged, and uses no relay for a while.
    pub(super) fn stop_relaying(&mut self) {
        let mut has_repeated = false;
        for write in &mut self.writes.in_flight {
            for hop in self.writes.relay.open_hops(write, self.peers) {
                write.send(self.view, hop.to, self.out);
                has_repeated = true;
            }
            // The later writes wait for a repeated one.
            if has_repeated {
                write.sent_at = self.out.now;
            }
        }
        self.writes.relay.repeated_to = self.meta.log().head();
        self.writes.relay.paused_until = self.out.now + self.view.config.relay_pause;
    }
}

#[cfg(test)]
mod tests;
