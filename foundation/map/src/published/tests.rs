//! Verifying an increment by its footprint agrees with encoding and checking the whole map.

use bytes::Bytes;
use types::{ErrorKind, SeededRandom};

use super::*;
use crate::{Change, MapFollower, PoolKind, Weight, encode_map, sample};

/// Changes of every kind, including some that invalidate entries which they do not name.
fn random_change(map: &ClusterMap, random: &mut SeededRandom) -> Change {
    let mut below = |bound: u32| u32::try_from(random.below(bound.into())).unwrap();
    let osd = OsdId(below(12));
    let pool = map.pools.values().nth(below(2) as usize);
    let pool = pool.map_or_else(|| sample::replicated_pool(map.pool_next.0, 12), |pool| Pool::clone(pool));
    let set = |pool| Change::PoolSet(Arc::new(pool));
    match below(40) {
        0 => set(Pool { name: format!("pool{}", below(4)), ..pool }),
        1 => set(Pool { min_size: below(5), quota_bytes: below(1000).into(), ..pool }),
        2 => set(Pool { size: 1 + below(3), min_size: 1, ..pool }),
        3 => set(Pool { kind: PoolKind::Replicated, ..pool }),
        4 => set(Pool { pgp_num: 1 + below(pool.pg_num), ..pool }),
        5 => set(Pool { flags: crate::PoolFlags(pool.flags.0 ^ crate::PoolFlags::HASHPSPOOL.0), ..pool }),
        6 => Change::OsdCreate { osd, uuid: sample::uuid_of(OsdId(below(12)), 1) },
        7 => Change::OsdCreate { osd: OsdId(u32::MAX), uuid: sample::uuid_of(osd, 9) },
        8 => Change::OsdPrimaryAffinity { osd, affinity: Weight(below(0x20000)) },
        9 => Change::Crush(sample::with_osds(6 + below(4)).crush),
        10 => Change::Crush(Arc::new(CrushMap::new())),
        11 => Change::Gates { protocol_min: 1, require_osd_release: 2 },
        12 => Change::Extension { name: "test".to_owned(), value: (below(2) == 0).then(|| Bytes::from("value")) },
        13 => Change::Monitor(types::MonId(below(4).into()), map.monitors.values().nth(below(6) as usize).cloned()),
        14 => Change::Managers(crate::Managers::default()),
        15..20 => {
            let mut changes = sample::every_change();
            changes.swap_remove(below(u32::try_from(changes.len()).unwrap()) as usize)
        }
        _ => sample::random_change(map, random),
    }
}

#[test]
fn the_footprint_gives_the_checksum_and_the_verdict_of_the_whole_map() {
    let (mut accepted, mut refused) = (0, 0);
    tests_kit::for_each_seed(0..tests_kit::count(100, 5000), |seed| {
        let mut random = SeededRandom::new(seed);
        let mut current = PublishedMap::new(sample::full()).unwrap();
        let mut follower = MapFollower::default();
        for _ in 0..150 {
            let changes = (0..=random.below(3)).map(|_| random_change(&current, &mut random)).collect();
            let Ok(increment) = Increment::new(&current, current.modified_ms + 1, changes) else { continue };
            let whole = current.map().apply(&increment).unwrap();
            // `apply` falls back to the whole map, which would hide a footprint that is too small.
            if let Some(footprint) = Footprint::of(&current, &increment.changes) {
                let checksums = current.checksums.updated(&whole, &footprint.chunks);
                let expected = (whole.checksum(), encode_map(&whole).len());
                assert_eq!((checksums.of_map(), checksums.map_bytes()), expected, "{increment:?}");
                let is_valid = is_still_valid(&current, &whole, &footprint);
                assert_eq!(is_valid, check(&whole).is_ok(), "{increment:?}");
                *(if is_valid { &mut accepted } else { &mut refused }) += 1;
            }
            match (follower.apply(&current, increment), PublishedMap::new(whole)) {
                (Ok(next), Ok(whole)) => {
                    assert_eq!(next.map, whole.map);
                    assert_eq!((&next.checksums, &next.weights), (&whole.checksums, &whole.weights));
                    // A discarded result leaves the follower with a step that did not lead to the current map.
                    if random.chance(9, 10) {
                        current = next;
                    }
                }
                (next, whole) => assert_eq!(next.unwrap_err().message, whole.unwrap_err().message),
            }
        }
    });
    assert!(accepted > 0 && refused > 0, "{accepted} accepted, {refused} refused");
}

#[test]
fn a_map_with_another_history_is_refused_at_the_next_increment() {
    let base = PublishedMap::new(sample::full()).unwrap();
    let agreed = base.apply(&Increment::new(&base, 0, Vec::new()).unwrap()).unwrap();
    let increment = up_thru(&agreed);
    tests_kit::for_each_seed(0..20, |seed| {
        let mut random = SeededRandom::new(seed);
        let others = std::iter::repeat_with(|| random_change(&base, &mut random))
            .filter_map(|change| base.apply(&Increment::new(&base, 0, vec![change]).ok()?).ok());
        for other in others.take(20) {
            let whole = other.map().apply(&increment).map(drop).map_err(|error| error.message);
            assert_eq!(other.apply(&increment).map(drop).map_err(|error| error.message), whole);
        }
    });
}

fn up_thru(map: &ClusterMap) -> Increment {
    Increment::new(map, 0, vec![Change::OsdUpThru { osd: OsdId(0), epoch: map.epoch }]).unwrap()
}

#[test]
fn the_periodic_full_check_finds_corruption_in_memory() {
    let mut agreed = sample::full();
    let mut current = PublishedMap::new(agreed.clone()).unwrap();
    let mut follower = MapFollower::default();
    while agreed.epoch.0 < FULL_CHECK_EVERY {
        if agreed.epoch.0 == 10 {
            let mut corrupted = Arc::into_inner(current).unwrap();
            corrupted.map.osds.get_mut(&OsdId(6)).unwrap().nonce.0 ^= 1;
            current = Arc::new(corrupted);
        }
        let increment = up_thru(&agreed);
        agreed = agreed.apply(&increment).unwrap();
        match follower.apply(&current, increment) {
            Ok(next) => current = next,
            Err(error) => assert_eq!(error.kind, ErrorKind::Damaged),
        }
    }
    assert_eq!(current.epoch(), Epoch(FULL_CHECK_EVERY - 1));
}

#[test]
fn a_follower_reuses_the_previous_map_only_when_it_is_unused() {
    let mut follower = MapFollower::default();
    let mut step = |map: &Arc<PublishedMap>| follower.apply(map, up_thru(map)).unwrap();
    // A copy of a string does not keep its spare capacity.
    let is_first_buffer = |map: &PublishedMap| map.osds[&OsdId(6)].host.capacity() >= 1000;
    let mut first = sample::full();
    first.osds.get_mut(&OsdId(6)).unwrap().host.reserve(1000);
    let second = step(&PublishedMap::new(first).unwrap());
    let third = step(&second);
    assert!(!is_first_buffer(&second) && is_first_buffer(&third));
    let fourth = step(&third);
    assert!(!is_first_buffer(&step(&fourth)), "the third map is still in use");
    assert_eq!(third.map().checksum(), third.checksum());
}
