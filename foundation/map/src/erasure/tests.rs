//! Erasure-coded pools: their options, their primaries and their temporary acting sets.

use std::sync::Arc;

use types::{OsdId, PoolId};

use crate::{
    Change, ClusterMap, ErasureLayout, HOLE, Pool, PublishedMap, Weight, breaches, decode_map, encode_map,
    sample::{self, changed, pg},
    stale_exceptions,
};

const LAYOUT: ErasureLayout = ErasureLayout { data_shards: 4, parity_shards: 2, stripe_unit: 8192 };

fn pool() -> Pool {
    Pool { crush_rule: 1, ..sample::replicated_pool(1, 32) }.with_erasure(LAYOUT, "fast")
}

fn cluster() -> ClusterMap {
    let map = sample::with_osds(8);
    let mut crush = crush::CrushMap::clone(&map.crush);
    crush.create_simple_rule("erasure", "default", "osd", crush::Mode::Indep, None).unwrap();
    let gates = Change::Gates { protocol_min: 1, require_osd_release: 3 };
    changed(&map, vec![gates, Change::Crush(Arc::new(crush)), Change::PoolSet(Arc::new(pool()))])
}

#[test]
fn the_stored_options_never_change() {
    let mut pool = pool();
    pool.set_write_min_size(4);
    let options: Vec<_> = pool.options.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let stored = "erasure_code_profile=fast erasure_matrix=systematic_vandermonde erasure_min_size_k=true \
                  erasure_stripe_unit=8192";
    assert_eq!(options.join(" "), stored);
    assert_eq!((pool.erasure(), pool.raw_bytes(400), pool.stored_bytes(600)), (Some(LAYOUT), 600, 400));
}

#[test]
fn a_min_size_of_k_leaves_the_record_valid_for_older_readers() {
    let mut pool = pool();
    for (set, recorded) in [(4, 5), (6, 6), (5, 5)] {
        pool.set_write_min_size(set);
        assert_eq!((pool.write_min_size(), pool.min_size, pool.read_min_size()), (set, recorded, 4));
    }
}

#[test]
fn a_layout_that_osds_cannot_serve_is_never_published() {
    for unit in ["5000", "0", "many"] {
        let (mut map, mut pool) = (cluster(), pool());
        pool.options.insert("erasure_stripe_unit".to_owned(), unit.to_owned());
        map.pools.insert(PoolId(1), Arc::new(pool));
        assert_eq!(breaches(&map)[0].invariant, "pool-erasure-layout-valid");
    }
}

#[test]
fn the_primary_holds_the_omap_whatever_the_exceptions_say() {
    let affinity = |osd| Change::OsdPrimaryAffinity { osd: OsdId(osd), affinity: Weight::ZERO };
    let mut changes: Vec<Change> = (0..6).map(affinity).collect();
    let before = PublishedMap::new(cluster()).unwrap();
    changes.push(Change::PrimaryTemp(pg("1.0"), before.place(pg("1.0")).acting[5]));
    changes.push(Change::PgUpmapPrimary(pg("1.1"), before.place(pg("1.1")).acting[5]));
    let after = PublishedMap::new(changed(&cluster(), changes)).unwrap();
    let mut moved = 0;
    for pg in pool().pgs() {
        let place = after.place(pg);
        assert_eq!(place.acting, before.place(pg).acting, "no shard moves");
        assert!(place.acting[..3].contains(&place.acting_primary), "{pg}: {place:?}");
        moved += usize::from(place.acting_primary != place.acting[0]);
    }
    assert!(moved > 0, "primary affinity still works");
}

#[test]
fn a_temporary_set_can_name_an_osd_twice() {
    let (id, map) = (pg("1.3"), cluster());
    let wanted = [OsdId(7), OsdId(1), OsdId(7), HOLE, OsdId(2), OsdId(1)];
    let map = decode_map(&encode_map(&changed(&map, map.pg_temp_changes(id, &wanted)))).unwrap();
    assert_eq!(map.pg_temp[&id], [OsdId(7), OsdId(1), HOLE, HOLE, OsdId(2), HOLE], "older readers see no repeat");
    let stored = b"\x01\0\0\0\0\0\0\0\x03\0\0\0\x02\x07\0\0\0\x01\0\0\0\0\0\0\0\x03\0\0\0\x05\x01\0\0\0";
    assert_eq!(map.extensions["pg_temp_repeats.1"], stored[..]);
    assert_eq!(map.pg_temp_changes(id, &wanted), []);
    let published = PublishedMap::new(map.clone()).unwrap();
    assert_eq!(published.place(id).acting, wanted.map(|osd| (osd != HOLE).then_some(osd)));
    assert_eq!(stale_exceptions(&published), []);

    assert!(changed(&map, map.pg_temp_changes(id, &[])).extensions.is_empty());
    let dropped = changed(&map, vec![Change::PgTemp(id, None)]);
    let stale = stale_exceptions(&PublishedMap::new(dropped.clone()).unwrap());
    assert!(changed(&dropped, stale).extensions.is_empty());
}

#[test]
fn a_temporary_set_without_a_running_osd_counts_as_none() {
    let down = Change::OsdDown { osd: OsdId(7), dead: crate::Death::Possible };
    let temporary = Change::PgTemp(pg("1.3"), Some(vec![HOLE, OsdId(7), HOLE, HOLE, HOLE, HOLE]));
    let place = PublishedMap::new(changed(&cluster(), vec![temporary, down])).unwrap().place(pg("1.3"));
    assert_eq!((&place.acting, place.acting_primary), (&place.up, place.up_primary));
}
