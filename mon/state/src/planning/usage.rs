//! How full the OSDs and the pools are, by the beacons and the manager's digest.

use std::collections::BTreeMap;

use types::{OsdId, PoolId, StoreUsage};

use super::view::View;

/// How full each OSD is, by its last beacon or else by the digest.
pub(crate) fn usages(view: &View<'_>) -> BTreeMap<OsdId, StoreUsage> {
    let exists = |osd: &OsdId| view.map.map().osds.contains_key(osd);
    let mut usages: BTreeMap<OsdId, StoreUsage> = view
        .digest()
        .iter()
        .flat_map(|digest| &digest.osds)
        .filter(|row| exists(&row.osd))
        .map(|row| (row.osd, row.usage))
        .collect();
    for (osd, heard) in &view.memory.osds {
        if let Some(said) = heard.said.filter(|_| exists(osd)) {
            usages.insert(*osd, said.usage);
        }
    }
    usages
}

pub(crate) fn pool_sums(view: &View<'_>) -> BTreeMap<PoolId, (u64, u64)> {
    view.digest()
        .iter()
        .flat_map(|digest| &digest.pools)
        .map(|(id, objects, bytes)| (*id, (*objects, *bytes)))
        .collect()
}

/// Each pool's objects and allocated bytes, without redundancy. Until a pool is measured, its logical size stands in.
pub(crate) fn allocated_sums(view: &View<'_>) -> BTreeMap<PoolId, (u64, u64)> {
    let mut sums = pool_sums(view);
    for pool in view.map.pools.values() {
        if let Some(raw) = view.memory.space.pool_bytes(pool.id, pool.pg_num) {
            sums.entry(pool.id).or_default().1 = pool.stored_bytes(raw);
        }
    }
    sums
}
