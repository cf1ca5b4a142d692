//! Divides the large tables of a map into key ranges that are encoded separately. Chunks are not visible in the bytes.

use std::ops::RangeInclusive;

use types::{OsdId, PgId, PoolId};

/// A change encodes its own chunk and combines the CRCs of all chunks of the table. These sizes balance the two costs at
/// 10,000 OSDs. Tests use small chunks, so that their small maps have many.
const OSDS_PER_CHUNK: u32 = if cfg!(test) { 4 } else { 64 };
const PGS_PER_CHUNK: u32 = if cfg!(test) { 4 } else { 256 };

/// A range of keys. The chunks of one table are of one variant, and sort like their keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Chunk {
    Whole,
    OsdsFrom(OsdId),
    /// A pool, or all its PGs.
    Pool(PoolId),
    PgsFrom(PgId),
}

impl Chunk {
    pub(crate) fn of_osd(osd: &OsdId) -> Self {
        Self::OsdsFrom(OsdId(osd.0 - osd.0 % OSDS_PER_CHUNK))
    }

    pub(crate) fn of_pg(pg: &PgId) -> Self {
        Self::PgsFrom(PgId { pool: pg.pool, seed: pg.seed - pg.seed % PGS_PER_CHUNK })
    }

    pub(super) fn osds(self) -> RangeInclusive<OsdId> {
        match self {
            Self::OsdsFrom(first) => first..=OsdId(first.0.saturating_add(OSDS_PER_CHUNK - 1)),
            _ => OsdId(0)..=OsdId(u32::MAX),
        }
    }

    pub(super) fn pools(self) -> RangeInclusive<PoolId> {
        match self {
            Self::Pool(pool) => pool..=pool,
            _ => PoolId(0)..=PoolId(u64::MAX),
        }
    }

    pub(crate) fn pgs(self) -> RangeInclusive<PgId> {
        if let Self::PgsFrom(first) = self {
            return first..=PgId { seed: first.seed.saturating_add(PGS_PER_CHUNK - 1), ..first };
        }
        let (first, last) = self.pools().into_inner();
        PgId { pool: first, seed: 0 }..=PgId { pool: last, seed: u32::MAX }
    }
}
