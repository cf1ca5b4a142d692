//! A small cluster for tests: three OSDs on two hosts, one pool of four placement groups, and what they would report.

use std::{collections::BTreeMap, sync::Arc};

use map::{Change, Increment, ManagerEntry, Managers, Pool, PublishedMap};
use tests_maps::{MapBuilder, address, replicated_pool};
use types::{BootNonce, CacheCounts, Epoch, LogVersion, OsdId, PgId, PoolId, StoreCounts, StoreUsage};
use wire::{IoCounters, OsdStatistics, PgStateFlags, PgStatistics, StatisticsReport};

/// The map: `mgr.x` is active, `mgr.y` stands by, osd.2 is down.
pub(crate) fn map() -> Arc<PublishedMap> {
    let map = map_with_all_up();
    let down = Change::OsdDown { osd: OsdId(2), dead: map::Death::Possible };
    let increment = Increment::new(map.map(), map.modified_ms + 1, vec![down]).unwrap();
    map.apply(&increment).unwrap()
}

/// The same before osd.2 went down.
pub(crate) fn map_with_all_up() -> Arc<PublishedMap> {
    let mut map = MapBuilder::new(&["a", "b"]).unwrap();
    for osd in 0..3 {
        map.add_osd(osd, &format!("host{}", osd % 2), 1).unwrap();
    }
    map.add_pool(Pool { size: 2, min_size: 1, ..replicated_pool(PoolId(1), "a \"pool\"", 4) });
    let manager =
        |name: &str, port| ManagerEntry { name: name.to_owned(), address: address(port), nonce: BootNonce(9) };
    map.add(Change::Managers(Managers {
        active: Some(manager("x", 7001)),
        standbys: BTreeMap::from([("y".to_owned(), manager("y", 7002))]),
    }));
    map.build().unwrap()
}

/// A report of an OSD that leads every group and has written so many times to the first.
pub(crate) fn report(osd: OsdId, map: &PublishedMap, write_ops: u64) -> StatisticsReport {
    let pgs = map.pgs().map(|pg| PgStatistics {
        pg,
        state: PgStateFlags::ACTIVE.with(PgStateFlags::CLEAN),
        epoch: map.epoch(),
        last_update: LogVersion::ZERO,
        up: Vec::new(),
        acting: vec![osd],
        objects: 10,
        bytes: 4096,
        degraded_copies: 0,
        misplaced_copies: 0,
        unfound_objects: 0,
        last_epoch_clean: Epoch::ZERO,
        io: match pg {
            PgId { seed: 0, .. } => IoCounters { write_ops, write_bytes: write_ops * 10, ..IoCounters::default() },
            _ => IoCounters::default(),
        },
        left_bytes: 0,
        scrub: None,
    });
    let usage =
        StoreUsage { total_bytes: 1 << 30, used_bytes: 1 << 28, metadata_bytes: 1 << 20, ..StoreUsage::default() };
    let own = OsdStatistics {
        osd,
        usage,
        pgs: 4,
        commit_latency_microseconds: 1500,
        device_cost_microseconds: 900,
        slow_ops: 0,
        recovered_bytes: 7,
        refused_connections: 2,
    };
    let store = StoreCounts { data: CacheCounts { hits: 3, misses: 1 }, ..StoreCounts::default() };
    StatisticsReport { osd: own, pgs: pgs.collect(), store: Some(store) }
}
