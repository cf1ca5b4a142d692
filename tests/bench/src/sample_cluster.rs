//! Cluster maps to measure on: OSDs in hosts, all up and in, with pools of three copies.

use std::sync::Arc;

use map::PublishedMap;
use tests_maps::{MapBuilder, replicated_pool};
use types::{PoolId, Result};

/// Copies of placement groups that an OSD has on average: what operators are advised to aim at.
pub(crate) const COPIES_PER_OSD: u32 = 100;
/// Copies of a placement group.
pub(crate) const SIZE: u32 = 3;
/// The first pool.
pub(crate) const POOL: PoolId = PoolId(1);

/// Adds an OSD to the next host in turn.
pub(crate) fn add_osd(map: &mut MapBuilder, osd: u32, hosts: u32) -> Result<()> {
    map.add_osd(osd, &format!("host{}", osd % hosts), 1)
}

/// A cluster with pools of so many placement groups.
pub(crate) fn cluster(osds: u32, hosts: u32, pools: &[u32]) -> Result<Arc<PublishedMap>> {
    let mut map = MapBuilder::new(&[])?;
    (0..osds).try_for_each(|osd| add_osd(&mut map, osd, hosts))?;
    for (id, pg_num) in (1..).map(PoolId).zip(pools) {
        map.add_pool(replicated_pool(id, &format!("data{id}"), *pg_num));
    }
    map.build()
}
