//! The planner's replica counts and weights, on the 2 GiB of data that a fleet reports.

use tests_kit::{count, for_each_seed};
use types::SeededRandom;

use super::*;

impl Fleet {
    /// The bytes that the map puts on an OSD.
    pub(super) fn held(&self, osd: OsdId) -> u64 {
        let map = self.rig.states[0].map().unwrap();
        let pgs = map.pools[&PoolId(1)].pgs().filter(|pg| map.place(*pg).up_osds().any(|other| other == osd)).count();
        pgs as u64 * 2 * GIB / u64::from(map.pools[&PoolId(1)].pg_num)
    }

    fn after_two_steps(&mut self) -> String {
        (0..3).for_each(|_| self.settle());
        self.layout("p")
    }

    fn eighths(&mut self, osd: u32) -> u32 {
        self.after_two_steps();
        self.rig.map().osds[&OsdId(osd)].weight.0 >> 13
    }

    fn set_key(&mut self, key: &str, value: &Value) {
        let mut request = self.rig.command_request(&format!("config-key set {key}"));
        request.input = value.to_string().into();
        assert!(matches!(self.rig.ask(admin(), ControlRequest::Command(request)), ControlReply::Answer(_)));
    }
}

#[test]
fn the_third_replica_waits_until_the_second_is_complete() {
    let mut fleet = Fleet::server(&[1], &[1]);
    fleet.add_host("b", &[1, 1], 100 * GIB);
    fleet.report(PgStateFlags::DEGRADED, &[0], 10);
    assert_eq!(fleet.after_two_steps(), "2 1 replicated_rule");
    assert!(fleet.refusal("protection grow 3").contains("try again later"));
    fleet.unclean.clear();
    assert_eq!(fleet.after_two_steps(), "3 2 replicated_osd");
    assert!(!fleet.rig.states[0].keys().contains_key(protection::REDUCED_SIZE_KEY));
    assert_eq!(fleet.json("protection grow 3"), json!({ "outcome": "overridden" }));
}

#[test]
fn replicas_that_are_still_to_come_split_no_pg() {
    let mut fleet = Fleet::server(&[1], &[1]);
    fleet.run("osd pool create .s3.data 32");
    fleet.add_host("b", &[1, 1, 1], 100 * GIB);
    assert_eq!(fleet.after_two_steps(), "3 2 replicated_osd");
    assert_eq!(fleet.rig.map().pools[&PoolId(2)].pg_num_target(), 32);
}

#[test]
fn pgs_that_keep_moving_delay_no_replica() {
    let mut fleet = Fleet::server(&[1], &[1]);
    fleet.add_host("b", &[1, 1, 1], 100 * GIB);
    for step in 0..8 {
        let pg = PgId { pool: PoolId(1), seed: step };
        let up: Vec<OsdId> = fleet.rig.states[0].map().unwrap().place(pg).up_osds().collect();
        let other = (0..4).map(OsdId).find(|osd| !up.contains(osd)).unwrap();
        let from = up.iter().max().unwrap();
        fleet.run(&format!("osd pg-upmap-items {pg} {from} {other}"));
        (0..5).for_each(|_| fleet.tick());
    }
    assert_eq!(fleet.layout("p"), "3 2 replicated_osd");
}

#[test]
fn a_further_replica_does_not_undo_the_goal_host() {
    let mut fleet = Fleet::server(&[1], &[1]);
    fleet.run("protection set host");
    fleet.add_host("b", &[1, 1], 100 * GIB);
    assert_eq!(fleet.after_two_steps(), "2 1 replicated_rule");
    fleet.assert_detail("POOL_LOW_REDUNDANCY", "needs another host");
    fleet.add_host("c", &[1], 100 * GIB);
    assert_eq!(fleet.after_two_steps(), "3 2 replicated_rule");
}

#[test]
fn a_small_disk_gets_no_replica_that_would_stop_writes() {
    for (bytes, remedy, size) in [(2 * GIB, "or delete data", "1"), (3 * GIB, "accept the little room", "2")] {
        let mut fleet = Fleet::server(&[1], &[1]);
        fleet.add_host("b", &[1], bytes);
        assert_eq!(fleet.after_two_steps(), "1 1 replicated_rule");
        fleet.assert_detail("POOL_LOW_REDUNDANCY", remedy);
        fleet.run("protection set disk");
        assert!(fleet.after_two_steps().starts_with(size));
    }
}

/// Two replicas on four hosts. The last host has joined with pins, of which a third replica breaks some.
fn with_pins() -> Fleet {
    let mut fleet = Fleet { reports_use: true, ..Fleet::server(&[1], &[1]) };
    fleet.run("osd pool set p pg_autoscale_mode off");
    fleet.run("protection set disk");
    fleet.add_host("b", &[1, 1], 100 * GIB);
    fleet.add_host("c", &[1, 1], 50 * GIB);
    fleet.settle();
    fleet.add_host("d", &[1, 1], 100 * GIB);
    assert_eq!(fleet.layout("p"), "2 1 replicated_rule");
    fleet
}

#[test]
fn a_replica_must_fit_without_the_pins_that_it_breaks() {
    let mut fleet = with_pins();
    fleet.capacities[1] = GIB;
    assert_eq!(fleet.after_two_steps(), "2 1 replicated_rule");
    fleet.assert_detail("POOL_LOW_REDUNDANCY", "osd.1 would hold 1 GiB of its 1 GiB");
}

#[test]
fn a_dry_run_counts_the_data_that_broken_pins_release() {
    let mut fleet = with_pins();
    let replicas = |fleet: &Fleet, osd| fleet.held(OsdId(osd)) / (2 * GIB / u64::from(PGS));
    let mut predicted: Vec<u64> = (0..7).map(|osd| replicas(&fleet, osd)).collect();
    for row in fleet.json("osd pool set p size 3 --dry-run")["osds"].as_array().unwrap() {
        let count = &mut predicted[usize::try_from(row["osd"].as_u64().unwrap()).unwrap()];
        *count = *count + row["arriving"]["copies"].as_u64().unwrap() - row["leaving"]["copies"].as_u64().unwrap();
    }
    fleet.run("osd pool set p size 3");
    assert!(fleet.json("log last 20").to_string().contains("removed the upmaps"));
    assert_eq!((0..7).map(|osd| replicas(&fleet, osd)).collect::<Vec<_>>(), predicted);
}

#[test]
fn a_command_in_the_round_of_a_first_boot_moves_no_data_between_the_old_osds() {
    for line in ["osd crush add-bucket spare rack", "protection shrink 2"] {
        let mut fleet = with_pins();
        fleet.run("osd pool create many 128");
        fleet.add_host("e", &[1, 1], 100 * GIB);
        let before = Arc::clone(fleet.rig.states[0].map().unwrap());

        // The two later requests wait for the entry of the first, and so share a round.
        let [first, last] = ["config-key set first 1", line].map(|line| fleet.rig.command_request(line));
        fleet.rig.held = true;
        fleet.rig.send(admin(), ControlRequest::Command(first));
        fleet.rig.send(EntityName::osd(OsdId(9)), boot(9, "e", 1, 9, 200 * GIB));
        let token = fleet.rig.send(admin(), ControlRequest::Command(last));
        fleet.rig.agree();
        assert!(matches!(fleet.rig.answer(token), Some(ControlReply::Answer(_))), "{line}");

        let after = fleet.rig.states[0].map().unwrap();
        assert!(after.is_up(OsdId(9)));
        for pg in before.pgs() {
            let (old, new) = (before.place(pg), after.place(pg));
            assert!(new.up_osds().all(|osd| osd == OsdId(9) || old.up.contains(&Some(osd))), "{line}: {pg}");
        }
    }
}

#[test]
fn a_replica_that_more_than_halves_the_usable_space_needs_a_goal() {
    let mut fleet = Fleet::server(&[1], &[1]);
    fleet.add_host("b", &[1], 49 * GIB);
    assert_eq!(fleet.after_two_steps(), "1 1 replicated_rule");
    fleet.assert_detail("POOL_LOW_REDUNDANCY", "the usable space would fall from 94 GiB to 46 GiB");
    fleet.run("protection set disk");
    assert!(fleet.after_two_steps().starts_with('2'));

    for (disks, bytes, size) in [(1, 50 * GIB, '2'), (2, 30 * GIB, '3'), (2, 20 * GIB, '1')] {
        let mut fleet = Fleet::server(&[1], &[1]);
        fleet.add_host("b", &vec![1; disks], bytes);
        assert!(fleet.after_two_steps().starts_with(size), "{disks} of {bytes}");
    }

    let mut fleet = Fleet::server(&[1], &[1, 1]);
    fleet.add_host("b", &[1], 10 * GIB);
    assert!(fleet.after_two_steps().starts_with('2'));
}

#[test]
fn status_and_df_show_the_usable_space_of_the_pool_with_the_data() {
    let mut fleet = Fleet::server(&[1], &[1]);
    fleet.add_host("b", &[1], 60 * GIB);
    assert_eq!(fleet.after_two_steps(), "2 1 replicated_rule");
    fleet.run("osd pool create empty 32");
    let df = fleet.json("df");
    assert_eq!(df["usable"], json!({ "avail_bytes": df["pools"][0]["stats"]["max_avail"], "pool": "p" }));
    assert!((55 * GIB..=57 * GIB).contains(&df["usable"]["avail_bytes"].as_u64().unwrap()), "{df}");
    assert_eq!(fleet.json("status")["usable"], df["usable"]);
}

#[test]
fn no_replica_is_added_while_a_pg_is_unreported() {
    let mut fleet = Fleet::server(&[1], &[1]);
    fleet.lose_report();
    fleet.add_host("b", &[1], 100 * GIB);
    assert_eq!(fleet.after_two_steps(), "1 1 replicated_rule");
    fleet.unclean.clear();
    assert_eq!(fleet.after_two_steps(), "2 1 replicated_rule");
}

#[test]
fn a_goal_moves_no_data_while_a_pg_is_unreported() {
    let mut fleet = grown(100 * GIB);
    fleet.lose_report();
    fleet.run("protection set host");
    assert_eq!(fleet.rule(), "replicated_osd");
    fleet.unclean.clear();
    fleet.send_beacons();
    fleet.run("protection set host");
    assert_eq!(fleet.rule(), "replicated_rule");

    let mut fleet = with_s3_data();
    fleet.lose_report();
    assert!(fleet.refusal("protection set host --erasure").contains("until a manager reports all PGs"));
    for (host, room) in [("a", "east"), ("b", "north"), ("c", "west")] {
        fleet.run(&format!("osd crush move {host} room={room} root=default"));
    }
    let outlook = fleet.run("protection set room");
    assert!(outlook.contains("the sizes of the pools are not known yet"), "{outlook}");
}

#[test]
fn a_draining_host_gets_no_replica() {
    let mut fleet = Fleet::server(&[1], &[1]);
    fleet.add_host("b", &[1], 100 * GIB);
    fleet.set_key("host/b/request", &json!({ "state": "draining" }));
    assert_eq!(fleet.after_two_steps(), "1 1 replicated_rule");
    fleet.set_key("host/b/request", &json!({ "state": "active" }));
    assert_eq!(fleet.after_two_steps(), "2 1 replicated_rule");
}

#[test]
fn a_drain_lowers_the_size_in_one_step_if_the_goal_allows_it_and_the_data_fits() {
    let mut fleet = three_hosts();
    let drain = "protection drain 0 1 2 3";
    for goal in ["host", "disk"] {
        fleet.run(&format!("protection set {goal}"));
        assert_eq!(fleet.json(drain), Value::Null, "{goal}");
    }
    fleet.run("protection set none");
    fleet.capacities[4] = 2 * GIB;
    fleet.send_beacons();
    assert!(fleet.refusal(drain).contains("osd.4 would hold"));
    fleet.capacities[4] = 100 * GIB;
    fleet.send_beacons();
    let (epoch, expected) = (fleet.rig.map().epoch.0, json!({ "former_size": 3, "size": 1, "pools": [1] }));
    assert_eq!(fleet.json(&format!("{drain} --preview")), expected);
    fleet.rig.maps = Some(Vec::new());
    assert_eq!(fleet.json(drain), expected);
    // A later epoch drops the pins that have become needless.
    let first = fleet.rig.maps.take().unwrap().into_iter().find(|map| map.epoch.0 == epoch + 1).unwrap();
    assert!(first.pgs().all(|pg| first.place(pg).up == [Some(OsdId(4))]));
    assert_eq!(fleet.held(OsdId(4)), 2 * GIB);
    assert_eq!(fleet.after_two_steps(), "1 1 replicated_osd");
}

#[test]
fn osd_in_restores_the_weight_from_before_a_drain_that_lowers_the_size() {
    let mut fleet = three_hosts();
    fleet.run("protection set none");
    fleet.run("osd reweight 0 0.875");
    assert_eq!(fleet.json("protection drain 0 1 2 3")["size"], 1);
    assert!(!fleet.rig.map().osds[&OsdId(0)].is_in());
    fleet.run("osd in 0");
    assert_eq!(fleet.eighths(0), 7);
}

#[test]
fn a_drain_waits_for_unreported_pgs_but_not_for_a_dead_host() {
    let mut fleet = three_hosts();
    let drain = "protection drain 0 1 2 3 --preview";
    fleet.run("protection set none");
    fleet.lose_report();
    assert!(fleet.refusal(drain).contains("until a manager reports all PGs"));
    fleet.unclean[0].acting.clear();
    fleet.send_beacons();
    assert_eq!(fleet.json(drain)["size"], 1, "a PG without a primary never reports");

    fleet.rig.elect();
    assert!(fleet.refusal(drain).contains("until a manager reports all PGs"));
    for osd in (0..4).map(OsdId) {
        fleet.rig.ask(EntityName::osd(osd), ControlRequest::Farewell { osd, nonce: BootNonce(1) });
    }
    assert_eq!(fleet.json(drain)["size"], 1, "the manager may have run on a dead host");
}

#[test]
fn the_forecast_and_health_expect_the_monitors_of_new_hosts() {
    let mut fleet = Fleet::server(&[1], &[1, 1, 1]);
    ["b", "c"].into_iter().for_each(|host| fleet.add_host(host, &[1], 100 * GIB));
    fleet.run("mon add b 192.0.2.2:3300");
    fleet.run("mon add c 192.0.2.3:3300");
    fleet.settle();
    fleet.assert_detail("MON_DOWN", "2/3 mons are new and have yet to join");
    let outlook = fleet.run("protection set host");
    assert!(outlook.contains("the new hosts' daemons running, it survives any 1 disk or host"), "{outlook}");
    assert_eq!(fleet.json("protection")["goal_met"], false);
}

#[test]
fn what_df_promises_fits_on_unequal_disks() {
    let mut fleet = Fleet::server(&[1], &[1, 1, 1]);
    fleet.add_host("b", &[1, 1], 30 * GIB);
    fleet.run("config set global mon_max_pg_per_osd 1000");
    fleet.run("osd pool create many 1024");
    fleet.settle();
    let promised = u128::from(fleet.json("df")["pools"][0]["stats"]["max_avail"].as_u64().unwrap());
    let percent = |(osd, capacity): (u32, &u64)| {
        100 * promised * u128::from(fleet.held(OsdId(osd))) / u128::from(2 * GIB) / u128::from(*capacity)
    };
    let fullest = (0..).zip(&fleet.capacities).map(percent).max().unwrap();
    assert!((94..=95).contains(&fullest), "{fullest} %");
}

fn with_a_filled_disk(disks: &[u32]) -> Fleet {
    let mut fleet = Fleet { reports_use: true, ..Fleet::server(&[1], disks) };
    fleet.capacities[1] = fleet.held(OsdId(1));
    fleet
}

#[test]
fn a_disk_that_another_program_fills_loses_its_weight_until_it_has_room() {
    let mut fleet = with_a_filled_disk(&[1; 4]);
    assert_eq!(fleet.eighths(1), 0);
    assert_eq!(fleet.rig.states[0].keys()["health/shrunken-osds"], r#"{"1":0}"#);
    fleet.assert_detail("OSD_CAPACITY_LOST", "osd.1 has 0/8");
    fleet.rig.elect();
    for (capacity, eighths) in [(10, 0), (50, 4), (60, 4), (100, 8)] {
        fleet.capacities[1] = capacity * GIB;
        assert_eq!(fleet.eighths(1), eighths, "{capacity} GiB");
    }
    assert!(!fleet.warnings().contains(&"OSD_CAPACITY_LOST".to_owned()));
}

#[test]
fn a_restart_does_not_mark_a_filled_disk_in() {
    let mut fleet = with_a_filled_disk(&[1; 4]);
    assert_eq!(fleet.eighths(1), 0);
    fleet.rig.ask(EntityName::osd(OsdId(1)), ControlRequest::Farewell { osd: OsdId(1), nonce: BootNonce(1) });
    fleet.rig.ask(EntityName::osd(OsdId(1)), boot(1, "a", 2, 1, GIB));
    let state = &fleet.rig.map().osds[&OsdId(1)];
    assert!(state.up && !state.is_in(), "{state:?}");
}

#[test]
fn a_filled_disk_keeps_a_weight_that_is_needed_or_the_operators() {
    assert_eq!(with_a_filled_disk(&[1; 3]).eighths(1), 8, "the third replica has no other disk");
    for (command, eighths) in [("osd reweight 1 0.99", 7), ("osd set noout", 8)] {
        let mut fleet = with_a_filled_disk(&[1; 4]);
        fleet.run(command);
        assert_eq!(fleet.eighths(1), eighths);
    }
    let mut fleet = with_a_filled_disk(&[1; 4]);
    assert_eq!(fleet.eighths(1), 0);
    fleet.run("osd out 1");
    fleet.capacities[1] = 100 * GIB;
    assert_eq!(fleet.eighths(1), 0);
}

#[test]
fn osd_in_does_not_restore_a_weight_of_the_planner() {
    let mut fleet = with_a_filled_disk(&[1; 4]);
    assert_eq!(fleet.eighths(1), 0);
    fleet.capacities[1] = 50 * GIB;
    assert_eq!(fleet.eighths(1), 4);
    fleet.run("osd out 1");
    fleet.capacities[1] = 100 * GIB;
    fleet.run("osd in 1");
    assert_eq!(fleet.eighths(1), 8);
}

#[test]
fn the_verdict_states_that_an_unidentified_file_system_is_taken_for_a_disk() {
    let mut fleet = Fleet::server(&[1], &[1, 1]);
    fleet.settle();
    let certain = fleet.survives();
    let mut status: Value = serde_json::from_slice(&fleet.rig.states[0].keys()["host/a/status"]).unwrap();
    status["disks"][1]["is_unidentified"] = json!(true);
    fleet.set_key("host/a/status", &status);
    assert_eq!(fleet.survives(), format!("{certain}; this assumes that no daemons share a disk"));
}

#[test]
fn no_goal_is_undone_every_move_fits_and_the_map_settles() {
    for_each_seed(0..count(6, 500), |seed| {
        let mut random = SeededRandom::new(seed);
        let mut fleet = Fleet { reports_use: true, ..Fleet::server(&[1], &[1]) };
        fleet.run("osd pool set p pg_autoscale_mode off");
        for step in 0..14 {
            let mut pick = |count: usize| usize::try_from(random.below(count as u64)).unwrap();
            let (osd, bytes) = (pick(fleet.capacities.len()), [GIB, 3 * GIB, 50 * GIB, 100 * GIB][pick(4)]);
            match pick(8) {
                0 | 1 => fleet.add_host(&format!("h{step}"), &[1, 1][pick(2)..], bytes),
                2 => _ = fleet.rig.command(&format!("protection set {}", ["host", "host", "disk", "none"][pick(4)])),
                3 => {
                    check_step(&mut fleet, |fleet| _ = fleet.rig.command(&format!("protection drain {osd}")));
                    fleet.rig.command(&format!("osd out {osd}"));
                }
                5 => _ = fleet.rig.command("protection shrink 2"),
                4 => fleet.rig.elect(),
                _ => fleet.capacities[osd] = bytes,
            }
            (0..pick(20)).for_each(|_| tick_and_check(&mut fleet));
        }
        (0..120).for_each(|_| tick_and_check(&mut fleet));
        let epoch = fleet.rig.map().epoch;
        fleet.after_two_steps();
        assert_eq!(fleet.rig.map().epoch, epoch, "the map does not settle");
    });
}

#[test]
fn two_hosts_and_a_tie_breaker_get_one_replica_each_in_any_order_and_only_if_it_fits() {
    for_each_seed(0..count(6, 500), |seed| {
        let mut random = SeededRandom::new(seed);
        let mut pick = |count: usize| usize::try_from(random.below(count as u64)).unwrap();
        let mut fleet = Fleet { reports_use: true, ..Fleet::server(&[1, 2, 3], &[1, 1, 1][pick(3)..]) };
        fleet.run("osd pool set p pg_autoscale_mode off");
        let mut steps = vec!["host", "tie-breaker", "goal", "election", "lost report", "capacity"];
        while !steps.is_empty() {
            let bytes = [GIB, 3 * GIB, 100 * GIB, 100 * GIB][pick(4)];
            match steps.swap_remove(pick(steps.len())) {
                "host" => fleet.add_host("b", &[1, 1, 1][pick(3)..], bytes),
                "tie-breaker" => fleet.add_diskless_host(&json!(["mon"])),
                "goal" => check_step(&mut fleet, |fleet| _ = fleet.run("protection set host")),
                "election" => fleet.rig.elect(),
                "lost report" => {
                    fleet.lose_report();
                    let size = fleet.rig.map().pools[&PoolId(1)].size;
                    (0..pick(20)).for_each(|_| tick_and_check(&mut fleet));
                    assert_eq!(fleet.rig.map().pools[&PoolId(1)].size, size, "the size changes without statistics");
                    fleet.unclean.clear();
                }
                _ => fleet.capacities[0] = bytes,
            }
            (0..pick(20)).for_each(|_| tick_and_check(&mut fleet));
        }
        (0..60).for_each(|_| tick_and_check(&mut fleet));
        let epoch = fleet.rig.map().epoch;
        let layout = fleet.after_two_steps();
        assert_eq!(fleet.rig.map().epoch, epoch, "the map does not settle");
        if fleet.capacities.iter().all(|bytes| *bytes > GIB) {
            assert_eq!(layout, "2 1 replicated_rule");
            fleet.add_host("d", &[1], 100 * GIB);
            (0..60).for_each(|_| tick_and_check(&mut fleet));
            assert_eq!(fleet.layout("p"), "3 2 replicated_rule");
        }
    });
}

fn tick_and_check(fleet: &mut Fleet) {
    check_step(fleet, Fleet::tick);
}

/// Lets the planner act on the present capacities, and checks what it has changed.
fn check_step(fleet: &mut Fleet, step: impl FnOnce(&mut Fleet)) {
    let held = |fleet: &Fleet| fleet.rig.map().osds.keys().map(|osd| fleet.held(*osd)).collect::<Vec<_>>();
    let is_spread = |fleet: &Fleet| fleet.rig.map().pools.values().all(|pool| pool.size > 1 && pool.crush_rule == 0);
    let plan = |fleet: &Fleet| {
        let map = fleet.rig.map();
        (map.pools[&PoolId(1)].size, map.osds.values().map(|osd| osd.weight).collect::<Vec<_>>())
    };
    fleet.send_beacons();
    let (before, was_spread, planned) = (held(fleet), is_spread(fleet), plan(fleet));
    step(fleet);
    assert!(!was_spread || is_spread(fleet) || fleet.json("protection")["goal"] != "host", "the goal is undone");
    if plan(fleet) != planned {
        for ((before, after), capacity) in before.iter().zip(held(fleet)).zip(&fleet.capacities) {
            assert!(after <= *before || after * 100 <= capacity * 85, "{after} bytes go to a disk of {capacity}");
        }
    }
}

#[test]
fn a_pool_with_nosizechange_gets_no_replica_and_delays_no_other_pool() {
    let mut fleet = Fleet::server(&[1], &[1]);
    fleet.run("osd pool create fixed 8");
    fleet.run("osd pool set fixed nosizechange true");
    fleet.add_host("b", &[1], 100 * GIB);
    assert_eq!(fleet.after_two_steps(), "2 1 replicated_rule");
    assert_eq!(fleet.layout("fixed"), "1 1 replicated_rule");
}

#[test]
fn a_pool_from_before_the_first_osds_becomes_like_a_later_one() {
    for disks in [&[1][..], &[1, 1], &[1, 1, 1]] {
        let mut fleet = Fleet::new(&[1]);
        fleet.run("osd pool create early 8");
        fleet.run("osd pool create by_host 8");
        fleet.run("osd pool set by_host failure_domain host");
        if disks.len() < 3 {
            fleet.run(&format!("config set global osd_pool_default_size {}", disks.len()));
            fleet.run(&format!("config-key set host-planner/reduced_pool_size {}", disks.len()));
        }
        fleet.rig.store(records::MANAGED_CLUSTER.pattern, "1");
        fleet.add_host("a", disks, 100 * GIB);
        fleet.run("osd pool create late 8");
        assert_eq!(fleet.layout("early"), fleet.layout("late"), "{disks:?}");
        assert_eq!(fleet.layout("by_host"), "3 2 replicated_rule", "{disks:?}");
    }
}
