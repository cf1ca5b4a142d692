//! What the primary knows of another member.

use std::{collections::BTreeMap, fmt};

use types::{LogVersion, OsdId, ShardId, Time};
use wire::{MissingSet, PgInfo};

use crate::Fullness;

/// One replica or shard of a PG on one OSD. During a remap, one OSD can hold two shards. Ceph calls it `pg_shard_t`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerId {
    pub osd: OsdId,
    pub shard: ShardId,
}

impl PeerId {
    /// Sorts before every peer.
    pub const FIRST: Self = Self { osd: OsdId(0), shard: ShardId(i8::MIN) };
    /// Sorts after every peer.
    pub const LAST: Self = Self { osd: OsdId(u32::MAX), shard: ShardId(i8::MAX) };
}

/// A replica.
impl From<OsdId> for PeerId {
    fn from(osd: OsdId) -> Self {
        Self { osd, shard: ShardId::WHOLE }
    }
}

/// As Ceph prints it: `3` for a replica, `3(1)` for shard 1 on osd.3.
impl fmt::Display for PeerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.shard.position() {
            Some(position) => write!(f, "{}({position})", self.osd),
            None => self.osd.fmt(f),
        }
    }
}

/// A member, or a stray, that has answered in this interval.
#[derive(Debug, Clone)]
pub struct Peer {
    /// Its PG info.
    pub info: PgInfo,
    /// When what it granted to earlier primaries has ended, on this OSD's clock.
    pub earlier_grants_end: Time,
    /// What it is missing; known since it was activated.
    pub missing: MissingSet,
    /// Whether it serves in this interval.
    pub activated: bool,
    /// Everything up to here is on its disk.
    pub committed: LogVersion,
    /// Until when it lets this primary serve reads.
    pub granted_until: Time,
    /// When it was last sent something that it must answer.
    pub asked_at: Time,
    /// How full its device is, as it last said.
    pub fullness: Fullness,
}

impl Peer {
    /// From its first answer.
    pub fn new(info: PgInfo, earlier_grants_end: Time, now: Time) -> Self {
        Self {
            committed: LogVersion::ZERO,
            info,
            earlier_grants_end,
            missing: MissingSet::new(),
            activated: false,
            granted_until: Time::ZERO,
            asked_at: now,
            fullness: Fullness::Room,
        }
    }
}

/// The peers that have replied.
pub type Peers = BTreeMap<PeerId, Peer>;
