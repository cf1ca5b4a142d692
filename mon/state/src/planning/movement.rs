//! What a change of placement would move.
//!
//! For a cluster that is too large for `--dry-run`, `ika osd getmap` and `ika osdmaptool` compute the same.

use std::collections::BTreeMap;

use map::{ClusterMap, Mapping, Movement, copies_by_osd, movement};
use types::{PoolId, Result};

use super::view::View;
use crate::model::draft::preview;

/// Placement groups of a cluster for which `--dry-run` computes the movement. That takes a monitor a quarter of a
/// second.
pub(crate) const GROUPS_MAX: u64 = 1 << 15;

/// What would move, and how many replicas or shards would lose their OSD without getting another.
pub(crate) fn compare(view: &View<'_>, before: &ClusterMap, after: &ClusterMap) -> Result<(Movement, u64)> {
    let before = Mapping::of(&preview(before)?);
    let mut followed = before.clone();
    followed.follow(&preview(after)?);
    let bytes = bytes_per_group(view);
    let found = movement(&before, &followed, |pg| bytes.get(&pg.pool).copied().unwrap_or(0));
    Ok((found, copies(&before).saturating_sub(copies(&followed))))
}

fn copies(mapping: &Mapping) -> u64 {
    copies_by_osd(mapping).values().flat_map(BTreeMap::values).sum()
}

/// The bytes in one replica or shard of a PG. The PGs of a pool have about the same size; the digest knows the sum.
pub(crate) fn bytes_per_group(view: &View<'_>) -> BTreeMap<PoolId, u64> {
    let pools = super::usage::allocated_sums(view);
    let parts = |pool: &map::Pool| u64::from(pool.pg_num).max(1) * u64::from(pool.data_shards());
    let groups = |pool: &PoolId| view.map.map().pools.get(pool).map_or(1, |pool| parts(pool));
    pools.iter().map(|(pool, (_, bytes))| (*pool, bytes / groups(pool))).collect()
}
