//! The input of every calculation.

use std::collections::BTreeMap;

use map::{Change, Increment, Mapping, Pool, PublishedMap};
use protection::{Copies, Topology};
use types::{OsdId, PgId, Result, StoreUsage};

/// What the primary of a placement group (PG) last reported.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PgLoad {
    /// Objects in the PG.
    pub objects: u64,
    /// Bytes of user data, without redundancy.
    pub bytes: u64,
}

/// The cluster at one moment.
#[derive(Debug, Clone)]
pub struct Situation {
    /// The cluster map, and where it places every PG.
    pub mapping: Mapping,
    /// PGs that are not listed count as empty.
    pub pgs: BTreeMap<PgId, PgLoad>,
    /// The bytes that one replica or shard has allocated, for the PGs that the OSDs have measured.
    pub allocated: BTreeMap<PgId, u64>,
    /// The copies of the PGs that have reported. The others count as complete on their acting set.
    pub copies: BTreeMap<PgId, Copies>,
    /// The OSDs that share a disk, and the places of the services. Only durability and what-if read it.
    pub topology: Topology,
    /// Capacity and use of the OSDs that have reported.
    pub usage: BTreeMap<OsdId, StoreUsage>,
}

impl Situation {
    pub(crate) fn map(&self) -> &PublishedMap {
        self.mapping.map()
    }

    pub(crate) fn load(&self, pg: PgId) -> PgLoad {
        self.pgs.get(&pg).copied().unwrap_or_default()
    }

    /// The copies of a PG on the OSDs that are up.
    pub(crate) fn copies(&self, pool: &Pool, pg: PgId) -> Copies {
        match self.copies.get(&pg) {
            Some(reported) => reported.without(|osd| !self.map().is_up(osd)),
            None => Copies::complete(pool, self.mapping.place(pg).acting_osds()),
        }
    }

    /// Logical bytes of one replica or shard of a PG.
    pub(crate) fn shard_bytes(&self, pg: PgId) -> u64 {
        self.map().pools.get(&pg.pool).map_or(0, |pool| self.load(pg).bytes / u64::from(pool.data_shards()))
    }

    /// Bytes that an OSD can take before it is this full. Negative if it is fuller; `None` if it has not reported.
    pub(crate) fn room(&self, osd: OsdId, permille: u32) -> Option<f64> {
        let usage = self.usage.get(&osd)?;
        Some(usage.total_bytes as f64 * f64::from(permille) / 1000.0 - usage.used_bytes as f64)
    }
}

/// The mapping after these changes.
pub(crate) fn changed(mapping: &Mapping, changes: Vec<Change>) -> Result<Mapping> {
    let mut next = mapping.clone();
    if !changes.is_empty() {
        let map = mapping.map();
        next.follow(&map.apply(&Increment::new(map, map.modified_ms + 1, changes)?)?);
    }
    Ok(next)
}

/// Rounds to the nearest whole number; negative values become zero.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
pub(crate) fn whole(value: f64) -> u64 {
    value.round() as u64
}
