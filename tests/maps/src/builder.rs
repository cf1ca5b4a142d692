//! Collects OSDs, pools and other changes into one increment of a cluster map.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use crush::CrushMap;
use map::{Change, ClusterMap, Increment, MonitorEntry, Pool, PoolFlags, PoolKind, PublishedMap, Weight};
use types::{BootNonce, ClusterId, Epoch, Error, MonId, OsdId, OsdUuid, PoolId, Result, Uuid};

/// The address of a daemon in a sample map.
pub fn address(port: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], port))
}

/// A pool of three replicas under the default rule.
pub fn replicated_pool(id: PoolId, name: &str, pg_num: u32) -> Pool {
    Pool {
        id,
        name: name.to_owned(),
        kind: PoolKind::Replicated,
        size: 3,
        min_size: 2,
        crush_rule: 0,
        object_hash: 2,
        pg_num,
        pgp_num: pg_num,
        resizing: map::Resizing::default(),
        flags: PoolFlags::HASHPSPOOL,
        quota_bytes: 0,
        quota_objects: 0,
        applications: BTreeMap::new(),
        snapshot_sequence: 0,
        snapshots: BTreeMap::new(),
        removed_snapshots: types::SnapshotRanges::default(),
        options: BTreeMap::new(),
        created: Epoch::ZERO,
        changed: Epoch::ZERO,
    }
}

/// The next epoch of a cluster map.
#[derive(Debug)]
pub struct MapBuilder {
    base: ClusterMap,
    crush: CrushMap,
    changes: Vec<Change>,
}

impl MapBuilder {
    /// Starts from the first map of a cluster with these monitors.
    pub fn new(monitors: &[&str]) -> Result<Self> {
        let entry = |(name, port): (&&str, u16)| MonitorEntry { name: (*name).to_owned(), address: address(port) };
        let monitors = (0..).map(MonId).zip(monitors.iter().zip(3300..).map(entry)).collect();
        Ok(Self::after(ClusterMap::first(ClusterId(Uuid([0xab; 16])), monitors, 1_700_000_000_000)?))
    }

    /// Starts from an existing map.
    pub fn after(base: ClusterMap) -> Self {
        Self { crush: CrushMap::clone(&base.crush), base, changes: Vec::new() }
    }

    /// Adds an OSD that is up and in. `weight` is in units of [`crush::WEIGHT_ONE`].
    pub fn add_osd(&mut self, number: u32, host: &str, weight: u32) -> Result<()> {
        let port = u16::try_from(6800 + number).map_err(|_| Error::invalid(format!("osd.{number} has no port")))?;
        let location = [("host", host), ("root", "default")];
        let placed = self.crush.add_osd(number.cast_signed(), weight * crush::WEIGHT_ONE, &location);
        placed.map_err(|error| Error::invalid(error.to_string()))?;
        let (osd, serial) = (OsdId(number), u64::from(number) + 1);
        let uuid = OsdUuid(Uuid(u128::from(serial).to_le_bytes()));
        self.changes.extend([
            Change::OsdCreate { osd, uuid },
            Change::OsdUp { osd, uuid, address: address(port), nonce: BootNonce(serial), host: host.to_owned() },
            Change::OsdWeight { osd, weight: Weight::ONE, weight_before_out: None },
        ]);
        Ok(())
    }

    /// Adds a pool.
    pub fn add_pool(&mut self, pool: Pool) {
        self.add(Change::PoolSet(Arc::new(pool)));
    }

    /// Adds any other change.
    pub fn add(&mut self, change: Change) {
        self.changes.push(change);
    }

    /// The CRUSH map of the new epoch, for rules and removals.
    pub fn crush(&mut self) -> &mut CrushMap {
        &mut self.crush
    }

    /// Applies and checks all changes.
    pub fn build(self) -> Result<Arc<PublishedMap>> {
        let changes = std::iter::once(Change::Crush(Arc::new(self.crush))).chain(self.changes).collect();
        PublishedMap::new(self.base.apply(&Increment::new(&self.base, self.base.modified_ms + 1, changes)?)?)
    }
}
