//! Intervals: spans of epochs in which a placement group's sets did not change, and what past ones may have left.
//!
//! Owns: the present interval as a map gives it, the list of past ones, and the question which of their members a new
//! primary must hear before it may lead. Does not know: messages, logs.
//!
//! Invariants
//! 1. The list of past intervals is in epoch order and reaches, without a gap in what this member saw, to the epoch
//!    before the present interval began.
//! 2. An interval without `maybe_wrote` accepted no write: the map proves it.

use std::collections::{BTreeMap, BTreeSet};

use map::{ClusterMap, PublishedMap};
use types::{Epoch, OsdId, PgId, PgRange, ShardId};
use wire::{PastInterval, PgInfo};

use crate::PeerId;

/// Past intervals that are kept even when they cannot matter for writes any more; more are dropped from the oldest on.
const PAST_INTERVALS_MAX: usize = 1000;

/// The present interval.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interval {
    /// Its first epoch, as far as this member knows.
    pub since: Epoch,
    /// The up set.
    pub up: Vec<Option<OsdId>>,
    /// The acting set.
    pub acting: Vec<Option<OsdId>>,
    /// The acting set without holes, then the rest of the up set. Kept, since every write goes through it many times.
    pub members: Vec<PeerId>,
    /// The acting primary.
    pub primary: Option<PeerId>,
    /// The up primary.
    pub up_primary: Option<PeerId>,
    /// Copies that the pool wants.
    pub size: u32,
    /// Copies without which no write is taken.
    pub min_size: u32,
    /// What an erasure-coded pool needs instead; `None` in replicated pools.
    pub shards: Option<ShardQuorum>,
    /// Which objects belong to the group.
    pub range: PgRange,
    /// Placement groups of the pool, by its last map. More or fewer of them concern only those that split or merge.
    pub pg_num: u32,
    /// Since when each member has been up without a break.
    pub lives: BTreeMap<OsdId, Epoch>,
}

/// How many shards of an erasure-coded PG must be in the acting set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShardQuorum {
    /// To serve reads and to recover: k.
    pub read: usize,
    /// To accept writes.
    pub write: usize,
}

/// The peers of an up or acting set. Where `sharded`, each position is a shard.
pub fn peers_of(set: &[Option<OsdId>], sharded: bool) -> impl Iterator<Item = PeerId> + '_ {
    set.iter().enumerate().filter_map(move |(position, osd)| {
        Some(PeerId { osd: (*osd)?, shard: if sharded { ShardId::at(position) } else { ShardId::WHOLE } })
    })
}

/// Whether two maps certainly give a PG the same interval, as after a snapshot. This spares CRUSH, which exhausts its
/// retries for every map while too few OSDs are in.
pub(crate) fn is_placed_alike(one: &ClusterMap, other: &ClusterMap, pg: PgId) -> bool {
    /// Comparing more OSDs costs more than CRUSH usually does.
    const OSDS_MAX: usize = 64;
    let [before, after] = [one, other].map(|map| {
        let pool = map.pools.get(&pg.pool).map(|pool| {
            (
                &pool.kind,
                pool.size,
                pool.min_size,
                pool.crush_rule,
                pool.pg_num,
                pool.pgp_num,
                pool.flags,
                &pool.options,
            )
        });
        let upmaps = (map.pg_upmap.get(&pg), map.pg_upmap_items.get(&pg), map.pg_upmap_primary.get(&pg));
        (pool, upmaps, map.pg_temp_of(pg), map.primary_temp.get(&pg), map.require_osd_release, &map.osds)
    });
    one.osds.len() <= OSDS_MAX && std::sync::Arc::ptr_eq(&one.crush, &other.crush) && before == after
}

impl Interval {
    /// The interval that begins with this map; `None` when the map has no such PG.
    pub fn of(map: &PublishedMap, pg: PgId) -> Option<Self> {
        let pool = map.pools.get(&pg.pool).filter(|pool| pg.seed < pool.pg_num)?;
        let placement = map.place(pg);
        let count = |count: u32| usize::try_from(count).unwrap_or(usize::MAX);
        let shards = (!pool.kind.shifts())
            .then(|| ShardQuorum { read: count(pool.read_min_size()), write: count(pool.write_min_size()) });
        let peers = |set| peers_of(set, shards.is_some());
        let not_acting = peers(&placement.up).filter(|peer| peers(&placement.acting).all(|acting| acting != *peer));
        let members: Vec<PeerId> = peers(&placement.acting).chain(not_acting).collect();
        let lives = members.iter().filter_map(|peer| Some((peer.osd, map.osds.get(&peer.osd)?.up_from))).collect();
        // An OSD that holds two shards is primary with the first. A replicated PG's primary may be outside its set.
        let peer_of = |set, osd: Option<OsdId>| match shards {
            Some(_) => peers(set).find(|peer| Some(peer.osd) == osd),
            None => osd.map(PeerId::from),
        };
        let primary = peer_of(&placement.acting, placement.acting_primary);
        let up_primary = peer_of(&placement.up, placement.up_primary);
        Some(Self {
            shards,
            members,
            lives,
            since: map.epoch(),
            up: placement.up,
            acting: placement.acting,
            primary,
            up_primary,
            size: pool.size,
            min_size: pool.min_size,
            range: PgRange::of(pg, pool.pg_num),
            pg_num: pool.pg_num,
        })
    }

    /// Whether nothing that makes a new interval differs.
    ///
    /// Ceph: a new interval begins when the up set, the acting set, one of their primaries, the pool's size or min_size
    /// changes, or when the group is split or merged.
    ///
    /// Unlike Ceph: also when a member was restarted so fast that no map showed it down. It has forgotten that it serves.
    pub fn same_as(&self, other: &Self) -> bool {
        Self { since: other.since, pg_num: other.pg_num, ..self.clone() } == *other
    }

    /// Whether a client sees no difference. As in Ceph, a client compares the sets and ignores restarts.
    pub fn same_for_clients(&self, other: &Self) -> bool {
        Self { lives: other.lives.clone(), shards: other.shards, ..self.clone() }.same_as(other)
    }

    /// The acting set without holes.
    pub fn acting_peers(&self) -> impl Iterator<Item = PeerId> + '_ {
        peers_of(&self.acting, self.shards.is_some())
    }

    /// The up set without holes.
    pub fn up_peers(&self) -> impl Iterator<Item = PeerId> + '_ {
        peers_of(&self.up, self.shards.is_some())
    }

    /// The acting set of a past interval of the same PG, without holes.
    pub fn acting_in<'p>(&self, past: &'p PastInterval) -> impl Iterator<Item = PeerId> + use<'p> {
        peers_of(&past.acting, self.shards.is_some())
    }

    /// Whether a pg_temp that is in force has no purpose, because the up set would serve just as well.
    pub fn acts_as_up(&self) -> bool {
        if self.shards.is_some() {
            return self.up_peers().eq(self.acting_peers());
        }
        self.up_primary == self.primary
            && self.up.len() == self.acting.len()
            && self.up_peers().all(|peer| self.is_acting(peer))
    }

    /// Whether the acting set is large enough to serve reads.
    pub fn may_serve(&self) -> bool {
        let needed = self.shards.map_or(usize::try_from(self.min_size).unwrap_or(usize::MAX), |shards| shards.read);
        self.acting_peers().count() >= needed
    }

    /// Whether an erasure-coded PG has too few shards to accept writes.
    pub fn is_read_only(&self) -> bool {
        self.shards.is_some_and(|shards| self.acting_peers().count() < shards.write)
    }

    /// Whether the acting set is large enough for writes.
    pub fn accepts_writes(&self) -> bool {
        self.may_serve() && !self.is_read_only()
    }

    /// Whether the OSD serves.
    pub fn is_acting(&self, peer: PeerId) -> bool {
        self.acting_peers().any(|acting| acting == peer)
    }

    /// Whether the OSD serves or should.
    pub fn is_member(&self, peer: PeerId) -> bool {
        self.members.contains(&peer)
    }

    /// The past interval that this one becomes when `last_map` was its last map.
    ///
    /// Ceph: an interval may have gone read-write when enough OSDs acted, a primary led, and the primary's `up_thru`
    /// reached its first epoch while it lasted.
    pub fn into_past(self, last_map: &ClusterMap, proof: UpThru) -> PastInterval {
        let up_thru = self.primary.and_then(|peer| last_map.osds.get(&peer.osd)).map(|state| state.up_thru);
        let enough = self.may_serve();
        let proven = up_thru.is_some_and(|epoch| epoch >= self.since);
        PastInterval {
            first: self.since,
            last: last_map.epoch,
            maybe_wrote: enough && proven && proof == UpThru::Believed,
            read_only: self.is_read_only(),
            up: self.up,
            acting: self.acting,
            primary: self.primary.map(|peer| peer.osd),
        }
    }
}

/// Whether `up_thru` counts; only a planted bug says otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpThru {
    /// It does.
    Believed,
    /// A test wants to see what happens when it does not.
    Ignored,
}

/// The past intervals that a member knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PastIntervals {
    list: Vec<PastInterval>,
}

impl PastIntervals {
    /// From what was stored or sent.
    pub fn new(list: Vec<PastInterval>) -> Self {
        Self { list }
    }

    /// In epoch order.
    pub fn list(&self) -> &[PastInterval] {
        &self.list
    }

    /// An interval ended.
    pub fn push(&mut self, interval: PastInterval, last_epoch_started: Epoch) {
        self.list.push(interval);
        if self.list.len() > PAST_INTERVALS_MAX {
            let oldest_needed = self.list.iter().position(|past| past.last >= last_epoch_started);
            let surplus = self.list.len() - PAST_INTERVALS_MAX;
            self.list.drain(..surplus.min(oldest_needed.unwrap_or(surplus)));
        }
    }

    /// The epoch since which every interval before `present` is known.
    pub fn known_since(&self, present: Epoch) -> Epoch {
        self.list.first().map_or(present, |past| past.first.min(present))
    }

    /// Takes over another member's list when it reaches further back. Says whether it did.
    pub fn adopt(&mut self, other: &[PastInterval], present: Epoch) -> bool {
        let reaches_back = other.first().is_some_and(|past| past.first < self.known_since(present));
        if reaches_back {
            self.list = other.iter().filter(|past| past.first < present).cloned().collect();
        }
        reaches_back
    }

    /// Those that may have accepted writes and ended after the PG was last active on all its members.
    ///
    /// Ceph: whatever was written before `last_epoch_started` is in the log of every member of that interval.
    pub fn that_matter(&self, last_epoch_started: Epoch) -> impl DoubleEndedIterator<Item = &PastInterval> {
        self.list.iter().filter(move |past| past.maybe_wrote && past.last >= last_epoch_started)
    }
}

/// What a member of a past interval proves about that interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Evidence {
    /// Its copy existed in the interval: what was acknowledged then is in its log.
    Witness,
    /// A witness whose log ends before the interval. It proves that the interval acknowledged no write.
    NoWrites,
    /// It is there but its copy is younger than the interval, or it has none.
    Absent,
    /// It has not answered yet.
    Awaited,
}

/// What a member's PG info proves about an interval.
///
/// A copy that was ever activated holds everything up to then, and has existed since. One that never was counts only
/// since the epoch it was made in, which is in `epoch_created` until the first activation replaces it by the PG's own.
/// docs/internals/invariants.md#device-identity: the copy of a wiped device counts as absent, not as empty.
pub fn evidence(info: &PgInfo, interval: &PastInterval) -> Evidence {
    let made = info.history.epoch_created;
    let existed = made > Epoch::ZERO && made <= interval.last;
    if info.last_epoch_started == Epoch::ZERO && !existed {
        Evidence::Absent
    } else if info.last_update.epoch < interval.first {
        Evidence::NoWrites
    } else {
        Evidence::Witness
    }
}

/// The peers that a new primary must query, and whether enough of them are up.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Prior {
    /// Members of the present and of past intervals that are up.
    pub probe: BTreeSet<PeerId>,
    /// OSDs of which at least one must come back, or be declared lost, before the PG can be led.
    pub blocked_by: BTreeSet<OsdId>,
}

impl Prior {
    /// Asks for every interval that matters whether one of its members is there to give evidence.
    ///
    /// Ceph: an OSD that no longer exists is not waited for, and one declared lost after the interval began counts as heard.
    ///
    /// Unlike Ceph: peering does not wait for an interval that ended before a reachable, complete replica was
    /// `activated`. That replica's log has all that was acknowledged before (decision 0152). The OSDs that are up are
    /// still queried for missing objects.
    pub fn build(
        past: &PastIntervals,
        present: &Interval,
        map: &ClusterMap,
        last_epoch_started: Epoch,
        activated: Epoch,
        evidence: impl Fn(PeerId, &PastInterval) -> Evidence,
    ) -> Self {
        let mut prior = Self::default();
        prior.probe.extend(present.members.iter().copied());
        for interval in past.that_matter(last_epoch_started) {
            // Any one member has every acknowledged write. An erasure-coded PG must also be able to decode the writes
            // that it keeps, so it needs k members of an interval that may have written.
            let needed = present.shards.filter(|_| !interval.read_only).map_or(1, |shards| shards.read);
            let (mut heard, mut silent, mut has_no_writes) = (0, BTreeSet::new(), false);
            for peer in present.acting_in(interval) {
                let Some(state) = map.osds.get(&peer.osd) else { continue };
                if state.up {
                    prior.probe.insert(peer);
                }
                let given = if state.up { evidence(peer, interval) } else { Evidence::Absent };
                has_no_writes |= given == Evidence::NoWrites;
                if given != Evidence::Absent || state.lost_at > interval.first {
                    heard += 1;
                } else {
                    silent.insert(peer.osd);
                }
            }
            // An OSD that died as the map named it never created its shard, so k witnesses may not exist. Once every
            // member has responded, one log without writes of the interval suffices: no such write will be kept.
            let is_settled = has_no_writes && silent.iter().all(|osd| map.is_up(*osd));
            if heard < needed && !is_settled && interval.last >= activated {
                prior.blocked_by.extend(silent);
            }
        }
        prior
    }
}

#[cfg(test)]
mod tests;
