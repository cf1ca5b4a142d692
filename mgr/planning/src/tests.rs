//! The calculations on simulated maps.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use map::{Change, Mapping, Pool, Remapper, Weight};
use protection::{Copies, Place, Service, Topology};
use tests_maps::{MapBuilder, replicated_pool};
use types::{OsdId, PgId, PoolId, SeededRandom, StoreUsage};

use crate::{situation::changed, *};

const TIB: u64 = 1 << 40;
const SPEED: RecoverySpeed = RecoverySpeed { bytes_per_osd_second: 100 << 20, measured: true };
const LIMITS: Limits = Limits { misplaced_ratio: 0.05, changes: 10_000 };

/// A half-full cluster of 4, 8 and 12 TiB devices with a replicated pool and a 2+2 pool, and PGs of uneven sizes.
fn cluster(hosts: u32, osds_per_host: u32, pgs_per_osd: u32) -> Situation {
    let (mut map, mut usage) = (MapBuilder::new(&["a"]).unwrap(), BTreeMap::new());
    let count = hosts * osds_per_host;
    for number in 0..count {
        let size = 4 + 4 * (number % 3);
        map.add_osd(number, &format!("host{}", number / osds_per_host), size).unwrap();
        usage.insert(OsdId(number), StoreUsage { total_bytes: u64::from(size) * TIB, ..StoreUsage::default() });
    }
    let pg_num = (count * pgs_per_osd / 7).max(4);
    let crush_rule = map.crush().create_simple_rule("erasure", "default", "host", crush::Mode::Indep, None).unwrap();
    let erasure = Pool { crush_rule, ..replicated_pool(PoolId(2), "erasure", pg_num) };
    let erasure =
        erasure.with_erasure(map::ErasureLayout { data_shards: 2, parity_shards: 2, stripe_unit: 16 << 10 }, "default");
    map.add_pool(replicated_pool(PoolId(1), "replicated", pg_num));
    map.add_pool(erasure);
    let mapping = Mapping::of(&map.build().unwrap());
    let (mut random, mean) =
        (SeededRandom::new(types::Seed(count.into())), u64::from(count) * 4 * TIB / 5 / u64::from(pg_num));
    let mut load = |pg| (pg, PgLoad { objects: 1000, bytes: mean * 3 / 4 + random.below(mean / 2) });
    let pgs = mapping.map().pgs().map(&mut load).collect();
    let topology = Topology::default();
    with_usage(Situation { pgs, allocated: [].into(), copies: [].into(), topology, mapping, usage })
}

fn with_usage(mut situation: Situation) -> Situation {
    situation.usage.values_mut().for_each(|usage| usage.used_bytes = 0);
    for (pg, place) in situation.mapping.places().collect::<Vec<_>>() {
        let bytes = situation.shard_bytes(pg);
        place.up_osds().for_each(|osd| situation.usage.get_mut(&osd).unwrap().used_bytes += bytes);
    }
    situation
}

fn apply(situation: &Situation, changes: Vec<Change>) -> Situation {
    with_usage(Situation { mapping: changed(&situation.mapping, changes).unwrap(), ..situation.clone() })
}

fn has_distinct_hosts(mapping: &Mapping) -> bool {
    mapping.places().all(|(_, place)| {
        let hosts: BTreeSet<_> = place.up_osds().map(|osd| &mapping.map().osds[&osd].host).collect();
        hosts.len() == place.up_osds().count()
    })
}

/// The fullest device's use divided by the cluster's, from the usage alone.
fn fullest_over_mean(situation: &Situation) -> f64 {
    let sum = |of: fn(&StoreUsage) -> u64| situation.usage.values().map(of).sum::<u64>() as f64;
    let fullest = situation.usage.values().map(|usage| usage.used_bytes as f64 / usage.total_bytes as f64);
    fullest.fold(0.0, f64::max) * sum(|usage| usage.total_bytes) / sum(|usage| usage.used_bytes)
}

fn balanced(mut situation: Situation) -> Situation {
    let raw: u64 = situation.usage.values().map(|usage| usage.used_bytes).sum();
    for _ in 0..50 {
        let round = plan(&situation, LIMITS);
        if round.changes.is_empty() {
            return situation;
        }
        let next = apply(&situation, round.changes);
        let moved = map::movement(&situation.mapping, &next.mapping, |pg| situation.shard_bytes(pg)).moved.bytes;
        assert!(
            moved <= round.bytes && round.bytes <= raw / 20,
            "{moved} of {raw} bytes move, {} planned",
            round.bytes
        );
        situation = next;
    }
    panic!("the balancer does not come to rest");
}

fn check_balance(hosts: u32, osds_per_host: u32) {
    let start = cluster(hosts, osds_per_host, 100);
    assert!(fullest_over_mean(&start) > 1.05, "CRUSH alone is uneven");
    let end = balanced(start);
    assert!(fullest_over_mean(&end) <= 1.02, "{hosts} hosts: {}", fullest_over_mean(&end));
    assert!((distribution(&end).excess + 1.0 - fullest_over_mean(&end)).abs() < 1e-6);
    assert!(has_distinct_hosts(&end.mapping));
    let mut excess: BTreeMap<OsdId, f64> = BTreeMap::new();
    for (_, place) in end.mapping.places().filter(|(pg, _)| pg.pool == PoolId(1)) {
        place.up_osds().for_each(|osd| *excess.entry(osd).or_default() -= 1.0 / 3.0);
        *excess.entry(place.up_primary.unwrap()).or_default() += 1.0;
    }
    assert!(excess.values().all(|excess| excess.abs() < 3.0), "primaries: {excess:?}");
}

#[test]
fn the_fullest_of_10_to_100_osds_ends_within_two_percent() {
    for (hosts, osds_per_host) in [(10, 1), (8, 4), (10, 10)] {
        check_balance(hosts, osds_per_host);
    }
}

#[test]
fn the_fullest_of_1000_osds_ends_within_two_percent() {
    check_balance(100, 10);
}

#[test]
fn nothing_moves_to_a_backfillfull_osd() {
    let mut situation = cluster(10, 1, 100);
    situation.usage.values_mut().for_each(|usage| usage.used_bytes = usage.total_bytes / 100 * 91);
    assert!(plan(&situation, LIMITS).changes.iter().all(|change| matches!(change, Change::PgUpmapPrimary(..))));
}

#[test]
fn upmaps_that_break_the_rule_after_a_failure_are_dropped() {
    let start = balanced(cluster(8, 4, 100));
    let mut kept = Remapper::new(&start.mapping);
    kept.drop_violations();
    assert_eq!(kept.changed_count(), 0);
    let out = |osd| Change::OsdWeight { osd: OsdId(osd), weight: Weight::ZERO, weight_before_out: None };
    let after = apply(&start, (0..8).map(out).collect());
    assert!(!has_distinct_hosts(&after.mapping), "CRUSH chose hosts that replacements already use");
    let mut remapper = Remapper::new(&after.mapping);
    remapper.drop_violations();
    assert!(has_distinct_hosts(&apply(&after, remapper.into_changes()).mapping));
}

/// Whether a PG of the pool has fewer than k holders outside `failed`.
fn loses_data(situation: &Situation, pool: PoolId, failed: impl Fn(OsdId) -> bool) -> bool {
    let needed = if pool == PoolId(1) { 1 } else { 2 };
    let mut places = situation.mapping.places().filter(|(pg, _)| pg.pool == pool);
    places.any(|(_, place)| place.acting_osds().filter(|osd| !failed(*osd)).count() < needed)
}

fn assumptions() -> Assumptions {
    Assumptions { annual_failure_rate: 0.02, down_out_interval: Duration::from_secs(600), recovery_speed: SPEED }
}

#[test]
fn failure_sets_agree_with_brute_force() {
    let down = |osd| Change::OsdDown { osd: OsdId(osd), dead: map::Death::Possible };
    let healthy = cluster(4, 2, 10);
    // This upmap puts two replicas on one host.
    let first = healthy.mapping.map().pgs().next().unwrap();
    let doubled = Change::PgUpmap(first, Some(vec![OsdId(0), OsdId(1), OsdId(2)]));
    // One OSD holds two shards of this PG.
    let coded = healthy.map().pools[&PoolId(2)].pgs().next().unwrap();
    let repeated = healthy.map().pg_temp_changes(coded, &[0, 2, 4, 2].map(OsdId));
    for changes in
        [vec![], vec![doubled], repeated, vec![down(0)], vec![down(1), down(4)], vec![down(0), down(2), down(5)]]
    {
        let situation = apply(&healthy, changes);
        for pool in durability(&situation, assumptions()).pools {
            let smallest = |bits: u32, of: fn(OsdId) -> u32| {
                let is_fatal = |set: &u32| loses_data(&situation, pool.pool_id, |osd| set >> of(osd) & 1 == 1);
                (0..1u32 << bits).filter(is_fatal).map(u32::count_ones).min().unwrap() as usize
            };
            assert_eq!((pool.osd_failures, pool.osds.len()), (smallest(8, |osd| osd.0), smallest(8, |osd| osd.0)));
            assert_eq!(pool.hosts.len(), smallest(4, |osd| osd.0 / 2));
            assert!(loses_data(&situation, pool.pool_id, |osd| pool.osds.contains(&osd)));
            assert!(loses_data(&situation, pool.pool_id, |osd| pool.hosts.contains(&format!("host{}", osd.0 / 2))));
        }
    }
}

/// Lets recovery still owe a PG of the first pool this many replicas of objects.
fn set_missing(situation: &mut Situation, seed: u32, missing: u64) {
    let pg = PgId { pool: PoolId(1), seed };
    let copies = Copies::complete(&situation.map().pools[&pg.pool], situation.mapping.place(pg).acting_osds());
    situation.copies.insert(pg, copies.lacking(missing));
}

#[test]
fn a_recovering_replica_does_not_count() {
    let mut situation = cluster(4, 2, 10);
    // Two missing replicas can be those of one object.
    for (missing, failures) in [(1, 2), (2, 1), (10, 1)] {
        set_missing(&mut situation, 2, missing);
        let pool = durability(&situation, assumptions()).pools.remove(0);
        assert_eq!((pool.osd_failures, pool.recovering, pool.pg.seed), (failures, true, 2));
    }
}

fn place(host: &str, disk: &str) -> Place {
    Place { disk: disk.to_owned(), host: host.to_owned(), buckets: [].into() }
}

#[test]
fn osds_of_one_disk_count_once() {
    let healthy = cluster(4, 2, 10);
    let first = healthy.mapping.map().pgs().next().unwrap();
    let mut situation = apply(&healthy, vec![Change::PgUpmap(first, Some([0, 1, 2].map(OsdId).into()))]);
    let apart = durability(&situation, assumptions()).pools.remove(0);
    situation.topology.osds = [0, 1].map(|osd| (OsdId(osd), place("host0", "sda"))).into();
    let shared = durability(&situation, assumptions()).pools.remove(0);
    assert_eq!((apart.osd_failures, shared.osd_failures, shared.osds.len()), (3, 2, 3));
    assert!(shared.annual_loss_probability > 100.0 * apart.annual_loss_probability);

    let effect = |event, targets: &[&str]| what_if(&situation, event, targets, SPEED).unwrap();
    assert_eq!((effect(Event::Fail, &["0"]).osds.len(), effect(Event::Remove, &["0"]).osds.len()), (2, 1));
    assert_eq!(effect(Event::Fail, &["2"]).pools[0].pgs_unavailable, 1);
    assert_eq!(effect(Event::Fail, &["0", "2"]).pools[0].pgs_lost, 1);
}

#[test]
fn what_if_includes_the_monitors() {
    let mut situation = cluster(4, 1, 10);
    let places = vec![place("host0", "a"), place("host0", "b"), place("host1", "c")];
    situation.topology.services = vec![Service { name: "monitors".to_owned(), places, needed: 2, holds_data: false }];
    let failing = |target| what_if(&situation, Event::Fail, &[target], SPEED).unwrap().services;
    assert_eq!(["osd.0", "host1", "host0", "default"].map(|target| failing(target).len()), [0, 0, 1, 1]);
    assert_eq!(failing("host0")[0].cause, "1 of 2 required monitors would remain");
}

#[test]
fn the_yearly_loss_follows_the_model() {
    let situation = cluster(4, 1, 100);
    let pool = durability(&situation, assumptions()).pools.remove(0);
    // Any three of the four disks lose a PG.
    let overlap = 0.02 * pool.repair_seconds as f64 / (365.25 * 86_400.0);
    assert!((pool.annual_loss_probability / (4.0 * 3.0 * 0.02 * overlap * overlap) - 1.0).abs() < 1e-3, "{pool:?}");
}

#[test]
fn what_if_counts_lost_unavailable_and_moving_data() {
    let situation = cluster(6, 2, 50);
    let one = what_if(&situation, Event::Fail, &["osd.3"], SPEED).unwrap();
    assert!(one.fits && one.bytes_to_move >= situation.usage[&OsdId(3)].used_bytes && one.seconds > 0);
    assert!(one.pools.iter().all(|pool| pool.pgs_degraded > 0 && pool.pgs_unavailable + pool.pgs_lost == 0));
    let two = what_if(&situation, Event::Fail, &["host0", "host1"], SPEED).unwrap();
    assert!(two.pools.iter().all(|pool| pool.pgs_unavailable > 0 && pool.pgs_lost == 0));
    let three = what_if(&situation, Event::Fail, &["host0", "host1", "4", "5"], SPEED).unwrap();
    assert!(!three.fits && three.pools.iter().all(|pool| pool.bytes_lost > 0));
    let drained = what_if(&situation, Event::Remove, &["host0", "host1", "host2"], SPEED).unwrap();
    assert!(drained.pools.iter().all(|pool| pool.pgs_unavailable + pool.pgs_lost == 0));
    assert_eq!(drained.pools[1].pgs_unplaceable, u64::from(situation.map().pools[&PoolId(2)].pg_num));
    assert!(what_if(&situation, Event::Fail, &["rack9"], SPEED).unwrap_err().message.contains("`rack9`"));
}

fn observation(second: u64, stored: u64) -> Observation {
    let pools = [(PoolId(1), Some(stored)), (PoolId(2), Some(5))].into();
    Observation { at_ms: second * 1000, pools, ..Observation::default() }
}

#[test]
fn a_growing_pool_also_fills_the_pool_that_shares_its_osds() {
    let (situation, mut history) = (cluster(4, 1, 100), History::default());
    assert!(forecast(&situation, &history).iter().all(|pool| pool.days_until_full.is_none()));
    (0..=48).for_each(|hour| history.observe(&observation(hour * 3600, hour * (TIB / 2400))));
    let pools = forecast(&situation, &history);
    let (days, growth) = (pools[0].days_until_full.unwrap(), pools[0].growth_per_day.unwrap());
    assert!((growth / (TIB / 100) as f64 - 1.0).abs() < 1e-6);
    assert_eq!((pools[1].growth_per_day, pools[1].days_until_full), (Some(0.0), Some(days)));
    // After that many days of growth, the fullest OSD is at the full ratio.
    let mut later = situation.clone();
    let per_pg = situation::whole(growth * days / f64::from(situation.map().pools[&PoolId(1)].pg_num));
    later.pgs.iter_mut().filter(|(pg, _)| pg.pool == PoolId(1)).for_each(|(_, load)| load.bytes += per_pg);
    let fills = with_usage(later).usage.into_values().map(|usage| usage.used_bytes as f64 / usage.total_bytes as f64);
    assert!(days > 0.0 && (fills.fold(0.0, f64::max) - 0.95).abs() < 1e-4);
}

#[test]
fn the_history_measures_recovery_and_keeps_its_stored_form() {
    const STORED: &str = r#"{"version":1,"at_ms":3000,"pools":{"1":{"at_ms":3000,"stored":7,"rate":{"bytes":0.0,"seconds":0.0}},"2":{"at_ms":3000,"stored":5,"rate":{"bytes":0.0,"seconds":0.0}}},"recovery":{"bytes":6000.0,"seconds":12.0}}"#;
    let mut history = History::default();
    assert!(!history.recovery_speed().measured);
    history.observe(&Observation { recovered_bytes: 6000, recovering_osds: 4, ..observation(3, 7) });
    assert_eq!(history.recovery_speed(), RecoverySpeed { bytes_per_osd_second: 500, measured: true });
    assert_eq!(history.encode(), STORED);
    assert_eq!(History::decode(STORED).unwrap(), history);
    assert!(History::decode(&STORED.replace("\"version\":1", "\"version\":2")).is_err());
}

/// The same devices, but the PGs of the first pool report sizes that are wrong by this factor.
fn misreported(situation: &Situation, factor: f64) -> Situation {
    let mut reported = situation.clone();
    for (_, load) in reported.pgs.iter_mut().filter(|(pg, _)| pg.pool == PoolId(1)) {
        load.bytes = situation::whole(load.bytes as f64 * factor);
    }
    reported
}

#[test]
fn thin_compressed_and_snapshotted_data_counts_as_allocated() {
    for factor in [1000.0, 3.0, 0.2] {
        let mut real = cluster(10, 1, 100);
        let moved = |situation: &_| what_if(situation, Event::Fail, &["osd.3"], SPEED).unwrap().bytes_to_move as f64;
        assert!((moved(&misreported(&real, factor)) / moved(&real) - 1.0).abs() < 0.1, "{factor}");
        for _ in 0..10 {
            real = apply(&real, plan(&misreported(&real, factor), LIMITS).changes);
        }
        assert!(fullest_over_mean(&real) <= 1.03, "{factor}: {}", fullest_over_mean(&real));
    }
}

#[test]
fn what_if_does_not_count_on_an_incomplete_replica() {
    let mut situation = cluster(3, 1, 10);
    set_missing(&mut situation, 0, 1);
    let lost = |osds: &[&str]| what_if(&situation, Event::Fail, osds, SPEED).unwrap().pools[0].pgs_lost;
    assert_eq!((lost(&["0"]), lost(&["0", "1"])), (0, 1));
    assert_eq!(durability(&situation, assumptions()).pools[0].hosts.len(), 2);
}

#[test]
fn backfill_to_a_backfillfull_osd_is_redirected() {
    let start = cluster(8, 1, 50);
    let out = apply(&start, vec![Change::OsdWeight { osd: OsdId(0), weight: Weight::ZERO, weight_before_out: None }]);
    let moving = start.mapping.places().filter(|(pg, place)| out.mapping.place(*pg).up != place.up);
    let held = moving.map(|(pg, place)| Change::PgTemp(pg, Some(place.up_osds().collect()))).collect();
    let mut waiting = Situation { usage: start.usage.clone(), ..apply(&out, held) };
    assert_eq!(relieve_backfill(&waiting, 256), Plan::default());
    let full = OsdId(2);
    waiting.usage.entry(full).and_modify(|usage| usage.used_bytes = usage.total_bytes / 100 * 91);
    let is_blocked = |situation: &Situation| {
        situation
            .mapping
            .places()
            .any(|(_, place)| place.up.contains(&Some(full)) && !place.acting.contains(&Some(full)))
    };
    let after = apply(&waiting, relieve_backfill(&waiting, 256).changes);
    assert!(is_blocked(&waiting) && !is_blocked(&after) && has_distinct_hosts(&after.mapping));
}
