//! The maps for [`super::single`]: a pool with one PG on one OSD.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use map::{Change, ClusterMap, Increment, MonitorEntry, Pool, PoolFlags, PoolKind, PublishedMap, Weight};
use types::{BootNonce, ClusterId, Epoch, MonId, OsdId, OsdUuid, PgId, PoolId, Uuid};

pub const PG: PgId = PgId { pool: PoolId(1), seed: 0 };

pub struct Monitor {
    pub maps: Vec<Arc<PublishedMap>>,
    pub up_thru: BTreeMap<OsdId, Epoch>,

    pub created: bool,
}

impl Monitor {
    pub fn new() -> Self {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 3300));
        let monitors = BTreeMap::from([(MonId(0), MonitorEntry { name: "a".to_owned(), address })]);
        let mut map = ClusterMap::first(ClusterId(Uuid([7; 16])), monitors, 0).expect("first map");
        let mut crush = crush::CrushMap::clone(&map.crush);
        crush.add_osd(0, 0x10000, &[("host", "host0"), ("root", "default")]).expect("place an OSD");
        let (osd, uuid) = (OsdId(0), OsdUuid(Uuid([1; 16])));
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 6800));
        let changes = vec![
            Change::OsdCreate { osd, uuid },
            Change::OsdUp { osd, uuid, address, nonce: BootNonce(1), host: "host0".to_owned() },
            Change::OsdWeight { osd, weight: Weight::ONE, weight_before_out: None },
            Change::Crush(Arc::new(crush)),
        ];
        let increment = Increment::new(&map, 1, changes).expect("second map");
        map = map.apply(&increment).expect("second map");
        let pool = Pool {
            id: PG.pool,
            name: "pool".to_owned(),
            kind: PoolKind::Replicated,
            size: 1,
            min_size: 1,
            crush_rule: 0,
            object_hash: 2,
            pg_num: 1,
            pgp_num: 1,
            resizing: map::Resizing::default(),
            flags: PoolFlags::HASHPSPOOL.with(PoolFlags::SELF_MANAGED_SNAPSHOTS),
            quota_bytes: 0,
            quota_objects: 0,
            applications: BTreeMap::new(),
            // Clients of these tests number their snapshots themselves.
            snapshot_sequence: 1_000_000,
            snapshots: BTreeMap::new(),
            removed_snapshots: types::SnapshotRanges::default(),
            options: BTreeMap::new(),
            created: Epoch::ZERO,
            changed: Epoch::ZERO,
        };
        let first = PublishedMap::new(map).expect("publish");
        let mut this = Self { maps: vec![first], up_thru: BTreeMap::new(), created: false };
        this.publish(vec![Change::PoolSet(Arc::new(pool))]);
        this
    }

    pub fn newest(&self) -> &Arc<PublishedMap> {
        self.maps.last().expect("there is a first map")
    }

    pub fn map_of(&self, epoch: Epoch) -> Arc<PublishedMap> {
        let first = self.maps[0].epoch().0;
        self.maps[usize::try_from(epoch.0 - first).expect("small")].clone()
    }

    pub fn publish(&mut self, changes: Vec<Change>) {
        let newest = self.newest().clone();
        let increment = Increment::new(&newest, u64::from(newest.epoch().0), changes).expect("a change of the map");
        self.maps.push(newest.apply(&increment).expect("the next map"));
    }

    /// The pool as it is, changed.
    pub fn change_pool(&mut self, change: impl FnOnce(&mut Pool)) {
        let mut pool = Pool::clone(&self.newest().pools[&PG.pool]);
        change(&mut pool);
        self.publish(vec![Change::PoolSet(Arc::new(pool))]);
    }

    /// A snapshot is removed from the pool.
    pub fn remove_snapshot(&mut self, snapshot: types::SnapshotId) {
        self.change_pool(|pool| {
            pool.snapshots.remove(&snapshot.0);
            pool.removed_snapshots.insert(snapshot);
        });
    }

    /// Publishes what is wished for. Says whether there was anything.
    pub fn grant_wishes(&mut self) -> bool {
        let newest = self.newest().clone();
        let mut changes = Vec::new();
        for (osd, epoch) in std::mem::take(&mut self.up_thru) {
            if newest.is_up(osd) && newest.osds[&osd].up_thru < epoch {
                changes.push(Change::OsdUpThru { osd, epoch: newest.epoch() });
            }
        }

        if std::mem::take(&mut self.created) && newest.creating_pgs.contains(&PG) {
            changes.push(Change::PgCreated(PG));
        }
        let any = !changes.is_empty();
        if any {
            self.publish(changes);
        }
        any
    }
}
