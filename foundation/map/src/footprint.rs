//! The entries of a map that an increment can change or invalidate.
//!
//! Invariant: outside the footprint, the next map equals its base and still passes `check`.

use std::collections::{BTreeMap, BTreeSet};

use types::{OsdId, PgId, PoolId};

use crate::{
    Change, ClusterMap,
    encoding::{Chunk, record},
};

/// The entries to check again, and the chunks to encode again.
#[derive(Debug, Default)]
pub(crate) struct Footprint {
    pub osds: BTreeSet<OsdId>,
    pub pools: BTreeSet<PoolId>,
    pub pgs: BTreeSet<PgId>,
    /// By record number.
    pub chunks: BTreeMap<u32, BTreeSet<Chunk>>,
}

impl Footprint {
    /// `None` if a change can affect entries that it does not name.
    pub(crate) fn of(base: &ClusterMap, changes: &[Change]) -> Option<Self> {
        let mut footprint = Self::default();
        footprint.add(record::GENERAL, Chunk::Whole);
        for change in changes {
            // No wildcard: a new variant must state its footprint.
            match change {
                Change::Flags(_) | Change::FullRatios(_) | Change::ClientNext(_) | Change::Gates { .. } => {}
                Change::OsdCreate { osd, .. }
                | Change::OsdUp { osd, .. }
                | Change::OsdDown { osd, .. }
                | Change::OsdWeight { osd, .. }
                | Change::OsdPrimaryAffinity { osd, .. }
                | Change::OsdUpThru { osd, .. }
                | Change::OsdLastClean { osd, .. }
                | Change::OsdFlags { osd, .. }
                | Change::OsdLost { osd } => {
                    footprint.osds.insert(*osd);
                    footprint.add(record::OSD, Chunk::of_osd(osd));
                }
                Change::PoolSet(pool) if base.pools.get(&pool.id).is_some_and(|before| before.has_same_pgs(pool)) => {
                    footprint.pools.insert(pool.id);
                    footprint.add(record::POOL, Chunk::Pool(pool.id));
                }
                Change::PoolSet(_) | Change::PoolRemove(_) | Change::OsdRemove { .. } | Change::PgRenewed(_) => {
                    return None;
                }
                Change::PgUpmap(pg, _) => footprint.add_pg(record::PG_UPMAP, pg),
                Change::PgUpmapItems(pg, _) => footprint.add_pg(record::PG_UPMAP_ITEMS, pg),
                Change::PgUpmapPrimary(pg, _) => footprint.add_pg(record::PG_UPMAP_PRIMARY, pg),
                Change::PgTemp(pg, _) => footprint.add_pg(record::PG_TEMP, pg),
                Change::PrimaryTemp(pg, _) => footprint.add_pg(record::PRIMARY_TEMP, pg),
                Change::PgCreated(pg) => footprint.add(record::CREATING_PGS, Chunk::Pool(pg.pool)),
                Change::Crush(_) | Change::CrushDifference(_) => footprint.add(record::CRUSH, Chunk::Whole),
                Change::Monitor(..) => footprint.add(record::MONITOR, Chunk::Whole),
                Change::Managers(_) => footprint.add(record::MANAGERS, Chunk::Whole),
                Change::Blocklist(..) => footprint.add(record::BLOCKLISTED, Chunk::Whole),
                Change::Configuration { .. } => footprint.add(record::CONFIGURATION, Chunk::Whole),
                Change::Extension { .. } => footprint.add(record::EXTENSION, Chunk::Whole),
            }
        }
        Some(footprint)
    }

    pub(crate) fn has_crush(&self) -> bool {
        self.chunks.contains_key(&record::CRUSH)
    }

    fn add(&mut self, number: u32, chunk: Chunk) {
        self.chunks.entry(number).or_default().insert(chunk);
    }

    fn add_pg(&mut self, number: u32, pg: &PgId) {
        self.pgs.insert(*pg);
        self.add(number, Chunk::of_pg(pg));
    }
}
