//! A PG member's identity, settings and place in the cluster map.
//!
//! Only [`crate::Pg`] changes the view. Its parts read it.

use std::sync::Arc;

use map::{PoolCompression, PublishedMap};
use types::{
    Compression, Epoch, PgId, PgRange, ShardedPgId, Time,
    simulation::{Bug, planted},
};
use wire::{ObjectInfo, PgBody, PgMessage};

use crate::{AfterCommit, Fullness, PeerId, PgConfig, interval::Interval};

#[derive(Debug)]
pub(crate) struct View {
    pub config: PgConfig,
    pub pg: PgId,
    /// This OSD, with the shard that this member holds.
    pub me: PeerId,
    pub map: Arc<PublishedMap>,
    pub interval: Interval,
    pub interval_began: Time,
    /// The oldest epoch in which a client would have chosen the same primary.
    pub clients_since: Epoch,
    /// Whether the local replica is being removed.
    pub is_removing: bool,
    /// How full this OSD is.
    pub fullness: Fullness,
    /// Whether the OSD has been short of space since the PG was opened. Only then does it report its fullness.
    pub is_space_told: bool,
}

impl View {
    /// Whether this member leads by the newest map.
    pub(crate) fn is_primary(&self) -> bool {
        !self.is_removing && self.interval.primary == Some(self.me) && self.is_booted()
    }

    /// Whether the map shows this life of the process as up; before that others count on the life before.
    pub(crate) fn is_booted(&self) -> bool {
        let state = self.map.osds.get(&self.me.osd);
        let is_this_life = |nonce| self.config.nonce.is_none_or(|own| own == nonce) || planted(Bug::UnbootedTakesPart);
        state.is_some_and(|state| state.up && is_this_life(state.nonce))
    }

    /// The PG together with this member's shard.
    pub(crate) fn sharded_id(&self) -> ShardedPgId {
        ShardedPgId { pg: self.pg, shard: self.me.shard }
    }

    /// The range of objects that belong to the PG.
    pub(crate) fn range(&self) -> PgRange {
        self.interval.range
    }

    /// When the PG was created: with its pool, or later by `osd force-create-pg`.
    pub(crate) fn made_in(&self) -> Epoch {
        let made = self.map.pools.get(&self.pg.pool).map_or(Epoch::ZERO, |pool| pool.created);
        made.max(self.map.renewed_pgs.get(&self.pg).copied().unwrap_or(Epoch::ZERO))
    }

    /// Whether the map shows that the PG has never served, so that it may be created empty.
    ///
    /// The primary serves only under a map that no longer says so. Hence while any map says so, no earlier primary had
    /// served, and nothing of the past matters.
    pub(crate) fn is_creating(&self) -> bool {
        self.map.creating_pgs.contains(&self.pg)
    }

    /// Whether the group is about to be merged with another one by the newest map. Then its log stays as it is.
    pub(crate) fn is_merging(&self) -> bool {
        let pair = self.map.pools.get(&self.pg.pool).and_then(|pool| pool.merging_groups());
        pair.is_some_and(|(source, target)| self.pg == source || self.pg == target)
            && !planted(Bug::MergingGroupWritten)
    }

    pub(crate) fn is_proven(&self) -> bool {
        let state = self.map.osds.get(&self.me.osd);
        state.is_some_and(|state| state.up_thru >= self.interval.since || planted(Bug::ProofIgnored))
    }

    pub(crate) fn others_acting(&self) -> impl Iterator<Item = PeerId> + '_ {
        self.interval.acting_peers().filter(|osd| *osd != self.me)
    }

    /// Those of the up set that do not act: they are filled by scanning.
    pub(crate) fn backfill_targets(&self) -> impl Iterator<Item = PeerId> + '_ {
        self.interval.up_peers().filter(|osd| *osd != self.me && !self.interval.is_acting(*osd))
    }

    /// The peers that must commit a write besides the primary.
    pub(crate) fn members(&self) -> impl Iterator<Item = PeerId> + '_ {
        self.interval.members.iter().copied().filter(|osd| *osd != self.me)
    }

    /// [`Self::members`] as a list.
    pub(crate) fn write_members(&self) -> Vec<PeerId> {
        self.members().collect()
    }

    pub(crate) fn message(&self, to: PeerId, body: PgBody) -> Box<PgMessage> {
        let (epoch, interval) = (self.map.epoch(), self.interval.since);
        Box::new(PgMessage { pg: self.pg, epoch, interval, body, from_shard: self.me.shard, to_shard: to.shard })
    }

    /// A message that leaves once the commit that carries it is durable.
    pub(crate) fn after_commit(&self, to: PeerId, body: PgBody) -> AfterCommit {
        AfterCommit::Send { to: to.osd, message: self.message(to, body) }
    }

    /// Whether and how the data of an object is compressed. The primary decides it for all members.
    pub(crate) fn compression_of(&self, info: &ObjectInfo) -> Option<Compression> {
        let pool = self.map.pools.get(&self.pg.pool)?;
        PoolCompression::of(&pool.options).of_object(info.allocation_hint.map_or(0, |hint| hint.flags))
    }

    pub(crate) fn is_over_quota(&self) -> bool {
        self.map.pools.get(&self.pg.pool).is_some_and(|pool| pool.flags.contains(map::PoolFlags::FULL_QUOTA))
    }
}
