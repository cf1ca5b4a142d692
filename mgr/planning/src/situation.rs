//! The input of every calculation.

use std::collections::BTreeMap;

use map::{Change, Increment, Mapping, PublishedMap};
use types::{OsdId, PgId, Result, StoreUsage};

/// What the primary of a placement group (PG) last reported.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PgLoad {
    /// Objects in the PG.
    pub objects: u64,
    /// Bytes of user data, without redundancy.
    pub bytes: u64,
    /// Missing or damaged replicas or shards, summed over all objects.
    pub degraded_copies: u64,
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

    /// How many of a PG's `acting` OSDs lack a good copy of some object, at least. The reports do not say which.
    pub(crate) fn incomplete(&self, pg: PgId, acting: usize) -> usize {
        let (load, size) = (self.load(pg), self.map().pools.get(&pg.pool).map_or(0, |pool| pool.size as usize));
        let positions = usize::try_from(load.degraded_copies.div_ceil(load.objects.max(1))).unwrap_or(usize::MAX);
        positions.saturating_sub(size.saturating_sub(acting))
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
