//! What `status`, `protection`, health and `ok-to-stop` say about managed hosts, from one directory to three hosts.

mod cluster_file;
mod large;
mod planner;
mod racks;
mod two_hosts;
mod updates;

use std::{sync::Arc, time::Duration};

use map::{ClusterMap, PublishedMap};
use serde_json::{Value, json};
use types::{BootNonce, EntityKind, EntityName, LogVersion, OsdId, PgId, PoolId, StoreUsage};
use wire::{ClusterDigest, ControlReply, ControlRequest, IoCounters, OsdStatistics, PgStateFlags, PgStatistics};

use super::rig::{Rig, address, admin, boot, founding, quorum};
use crate::Event;

const GIB: u64 = 1 << 30;
const PGS: u32 = 8;
const CLEAN: PgStateFlags = PgStateFlags(PgStateFlags::ACTIVE.0 | PgStateFlags::CLEAN.0);
/// Enough for the statistics to count as current.
const SETTLING_SECONDS: u32 = 13;

/// A cluster whose hosts a, b and c run the monitors of the same names.
struct Fleet {
    rig: Rig,
    capacities: Vec<u64>,
    /// The manager reports all other PGs as clean.
    unclean: Vec<PgStatistics>,
    /// The OSDs' own reports to the manager.
    osd_reports: Vec<OsdStatistics>,
    /// The pool that has the data.
    filled: PoolId,
    /// Whether the OSDs report their part of the data as used.
    reports_use: bool,
}

impl Fleet {
    fn new(monitors: &[u64]) -> Self {
        let mut rig = Rig::with(founding(monitors, monitors));
        rig.hear(Event::Quorum(quorum(monitors)));
        Self {
            rig,
            capacities: Vec::new(),
            unclean: Vec::new(),
            osd_reports: Vec::new(),
            filled: PoolId(1),
            reports_use: false,
        }
    }

    /// A server with one pool. Each of its disks has this many directories.
    fn server(monitors: &[u64], directories: &[u32]) -> Self {
        let mut fleet = Self::new(monitors);
        fleet.add_host("a", directories, 100 * GIB);
        let osds: u32 = directories.iter().sum();
        if osds < 3 {
            fleet.run(&format!("config set global osd_pool_default_size {osds}"));
            fleet.run(&format!("config-key set host-planner/reduced_pool_size {osds}"));
        }
        fleet.run(&format!("osd pool create p {PGS}"));
        fleet.run("osd pool application enable p test");
        fleet
    }

    /// Boots the OSDs and stores the agent's report. The first disk has the monitor, and the others its backups.
    fn add_host(&mut self, host: &str, osds_per_disk: &[u32], bytes: u64) {
        let mut disks = Vec::new();
        for (index, count) in osds_per_disk.iter().enumerate() {
            let mut daemons = if index == 0 { vec![format!("mon.{host}"), format!("s3.{host}")] } else { Vec::new() };
            for _ in 0..*count {
                let osd = u32::try_from(self.capacities.len()).unwrap();
                self.rig.ask(EntityName::osd(OsdId(osd)), boot(osd, host, 1, osd.into(), bytes));
                self.capacities.push(bytes);
                daemons.push(format!("osd.{osd}"));
            }
            disks.push(json!({ "path": format!("/d{}", index + 1), "daemons": daemons, "has_backup": index > 0 }));
        }
        let status = json!({
            "address": "192.0.2.1:3300", "has_cluster_key": true, "monitor": host, "reported_ms": self.rig.wall_ms,
            "daemons": { format!("s3.{host}"): { "pid": 7 } }, "disks": disks,
        });
        let mut request = self.rig.command_request(&format!("config-key set host/{host}/status"));
        request.input = status.to_string().into();
        assert!(matches!(self.rig.ask(admin(), ControlRequest::Command(request)), ControlReply::Answer(_)));
    }

    fn run(&mut self, line: &str) -> String {
        match self.rig.command(line) {
            ControlReply::Answer(answer) => answer.status,
            reply => panic!("{line}: {reply:?}"),
        }
    }

    fn refusal(&mut self, line: &str) -> String {
        let ControlReply::Failed(error) = self.rig.command(line) else { panic!("`{line}` succeeded") };
        error.message
    }

    /// The size, `min_size` and the rule of a pool.
    fn layout(&mut self, pool: &str) -> String {
        let settings = self.json(&format!("osd pool get {pool} all"));
        format!("{} {} {}", settings["size"], settings["min_size"], settings["crush_rule"].as_str().unwrap())
    }

    fn json(&mut self, line: &str) -> Value {
        let ControlReply::Answer(answer) = self.rig.command(line) else { panic!("`{line}` failed") };
        serde_json::from_slice(&answer.output).unwrap()
    }

    fn survives(&mut self) -> String {
        self.json("status")["protection"]["survives"].as_str().unwrap().to_owned()
    }

    fn warnings(&mut self) -> Vec<String> {
        self.json("health")["checks"].as_object().unwrap().keys().cloned().collect()
    }

    fn missing(&mut self) -> String {
        self.json("protection")["missing"].to_string()
    }

    /// Why the verdict on a level is not better.
    fn cause(&mut self, level: &str) -> String {
        self.json("protection")["levels"][level]["cause"].as_str().unwrap().to_owned()
    }

    /// Asserts that the detail of a health check contains a text.
    #[track_caller]
    fn assert_detail(&mut self, code: &str, expected: &str) {
        let check = self.json("health")["checks"][code].to_string();
        assert!(check.contains(expected), "{code}: {check}");
    }

    /// The line `down` of `protection`.
    fn down(&mut self) -> Option<String> {
        self.run("protection").lines().find_map(|line| line.strip_prefix("down:     ")).map(str::to_owned)
    }

    /// One second, with the beacons of the OSDs that are up and a digest of 2 GiB of data.
    fn tick(&mut self) {
        self.rig.wait(Duration::from_secs(1));
        self.send_beacons();
    }

    fn tick_osds(&mut self) {
        self.rig.wait(Duration::from_secs(1));
        self.send_osd_beacons();
    }

    fn send_osd_beacons(&mut self) {
        for (osd, total_bytes) in (0..).map(OsdId).zip(self.capacities.clone()) {
            if self.rig.map().osds[&osd].up {
                let epoch = self.rig.map().epoch;
                let used_bytes = if self.reports_use { self.held(osd).min(total_bytes) } else { 0 };
                let usage = StoreUsage { total_bytes, used_bytes, ..StoreUsage::default() };
                let beacon = ControlRequest::Beacon { osd, nonce: BootNonce(1), epoch, lowest_needed: epoch, usage };
                self.rig.ask(EntityName::osd(osd), beacon);
            }
        }
    }

    fn send_beacons(&mut self) {
        self.send_osd_beacons();
        let pgs: u32 = self.rig.map().pools.values().map(|pool| pool.pg_num).sum();
        let clean = (CLEAN, pgs - u32::try_from(self.unclean.len()).unwrap());
        let digest = ClusterDigest {
            pools: vec![(self.filled, 100, 2 * GIB)],
            pg_states: self.unclean.iter().map(|row| (row.state, 1)).chain([clean]).collect(),
            pgs_not_clean: self.unclean.clone(),
            osds: self.osd_reports.clone(),
            ..ClusterDigest::default()
        };
        let digest = Some(Box::new(digest));
        let beacon =
            ControlRequest::ManagerBeacon { name: "x".to_owned(), address: address(7000), nonce: BootNonce(1), digest };
        self.rig.ask(EntityName::new(EntityKind::Mgr, "x"), beacon);
    }

    fn settle(&mut self) {
        (0..SETTLING_SECONDS).for_each(|_| self.tick());
    }

    /// Reports the first PG as active on these OSDs, which lack this many replicas of objects.
    fn report(&mut self, state: PgStateFlags, acting: &[u32], degraded_copies: u64) {
        let acting: Vec<OsdId> = acting.iter().copied().map(OsdId).collect();
        self.unclean = vec![PgStatistics {
            pg: PgId { pool: PoolId(1), seed: 0 },
            state: PgStateFlags::ACTIVE.with(state),
            epoch: self.rig.map().epoch,
            last_update: LogVersion::ZERO,
            up: acting.clone(),
            acting,
            objects: 10,
            bytes: 10,
            degraded_copies,
            misplaced_copies: 0,
            unfound_objects: 0,
            last_epoch_clean: self.rig.map().epoch,
            io: IoCounters::default(),
            left_bytes: 0,
            scrub: None,
        }];
    }

    /// Sends a digest in which no OSD has reported the first PG. Returns that PG's acting set.
    fn lose_report(&mut self) -> Vec<u32> {
        let placement = self.rig.states[0].map().unwrap().place(PgId { pool: PoolId(1), seed: 0 });
        let acting: Vec<u32> = placement.acting_osds().map(|osd| osd.0).collect();
        self.report(CLEAN, &acting, 0);
        let row = &mut self.unclean[0];
        (row.state, row.objects, row.bytes) = (PgStateFlags::default(), 0, 0);
        self.send_beacons();
        acting
    }

    fn rule(&mut self) -> Value {
        self.json("osd pool get p crush_rule")["crush_rule"].take()
    }
}

/// A server on three disks, which two hosts with a disk of this size have joined.
fn grown(bytes: u64) -> Fleet {
    let mut fleet = Fleet::server(&[1, 2, 3], &[1, 1, 1]);
    fleet.add_host("b", &[1], bytes);
    fleet.add_host("c", &[1], bytes);
    fleet.settle();
    fleet
}

fn three_hosts() -> Fleet {
    let mut fleet = grown(100 * GIB);
    fleet.run("osd pool set p failure_domain host");
    fleet.run("osd pool set p failure_domain auto");
    fleet.settle();
    assert_eq!((fleet.survives().as_str(), fleet.warnings().len()), ("any 1 disk or host", 0));
    fleet
}

/// Three hosts whose data is in the replicated pool of S3.
fn with_s3_data() -> Fleet {
    let mut fleet = three_hosts();
    fleet.run("osd pool rename p .s3.data");
    fleet
}

/// The PGs that CRUSH leaves without all their OSDs, if these OSDs have the weight 0.
fn short_pgs(fleet: &Fleet, drained: &[i32]) -> usize {
    let mut map = ClusterMap::clone(fleet.rig.map());
    drained.iter().for_each(|osd| Arc::make_mut(&mut map.crush).reweight(*osd, 0).unwrap());
    let map = PublishedMap::new(map).unwrap();
    let mut placer = map.placer();
    map.pgs().filter(|pg| placer.place(*pg).up_osds().count() < map.pools[&pg.pool].size as usize).count()
}

#[test]
fn every_pg_gets_its_osds_when_one_host_is_much_smaller() {
    for times in [3, 16, 100] {
        let mut fleet = grown(times * 300 * GIB);
        fleet.run("osd pool create .s3.data 128");
        fleet.run("osd pool set .s3.data failure_domain auto");
        fleet.settle();
        for (goal, drained) in [("host", &[][..]), ("host --erasure", &[]), ("host --erasure", &[]), ("disk", &[3])] {
            fleet.run(&format!("protection set {goal}"));
            assert_eq!(short_pgs(&fleet, drained), 0, "{goal}, with hosts of {times} times the size");
            let settled = Arc::clone(&fleet.rig.map().crush);
            fleet.settle();
            assert_eq!(fleet.rig.map().crush, settled);
        }
    }
}

#[test]
fn rules_get_more_tries_only_once_the_weights_are_uneven() {
    let mut fleet = three_hosts();
    fleet.run("osd crush reweight-subtree a 0.04");
    fleet.run("osd pool create q 128");
    fleet.run("osd crush rule create-replicated own default host");
    fleet.settle();
    let first_step =
        |fleet: &mut Fleet, rule: &str| fleet.json(&format!("osd crush rule dump {rule}"))["steps"][0].take();
    assert_eq!(first_step(&mut fleet, "replicated_rule")["op"], "take");
    fleet.run("osd pool set p crush_rule own");
    fleet.run("osd crush reweight-subtree a 0.002");
    fleet.settle();
    assert_eq!(first_step(&mut fleet, "replicated_rule"), json!({ "op": "set_choose_tries", "num": 512 }));
    assert_eq!(first_step(&mut fleet, "own"), json!({ "op": "set_choose_tries", "num": 512 }));
    fleet.run("osd pool set p crush_rule replicated_rule");
    assert_eq!(short_pgs(&fleet, &[]), 0);
}

const CODED: &str = ".s3.data.k2m1";

#[test]
fn an_erasure_code_follows_from_the_hosts_and_says_what_it_gives_up() {
    let mut fleet = with_s3_data();
    let outlook = fleet.run("protection set host --erasure --dry-run");
    for expected in [
        "erasure code 2+1 across hosts: the S3 data survives 1 failure instead of 2, and uploads are stored as",
        "2 GiB of S3 data moves to pool '.s3.data.k2m1', which writes 3 GiB and then frees 6 GiB",
        "block images and file systems stay replicated",
        "maintenance: stopping a disk or a host can interrupt clients",
    ] {
        assert!(outlook.contains(expected), "{outlook}");
    }
    assert_eq!(fleet.rig.map().pools.len(), 1);

    for _ in 0..2 {
        fleet.run("protection set host --erasure");
    }
    fleet.settle();
    assert_eq!(fleet.layout(CODED), "3 3 erasure_host");
    assert!(fleet.missing().contains("repeat `ika protection set host --erasure`"), "{}", fleet.missing());
    fleet.run(&format!("osd pool application set {CODED} rgw protection active"));
    assert_eq!(fleet.missing(), "[]");
    assert_eq!(fleet.survives(), "any 1 disk or host");

    fleet.add_host("d", &[1], 100 * GIB);
    let outlook = fleet.run("protection set host --erasure");
    assert!(outlook.contains("maintenance: one host at a time"), "{outlook}");
    assert_eq!(fleet.layout(".s3.data.k2m2"), "4 3 erasure_host");
    assert_eq!(fleet.json(&format!("osd pool application get {CODED} rgw protection")), "draining");
}

#[test]
fn a_conversion_that_cannot_work_changes_nothing() {
    assert!(three_hosts().refusal("protection set host --erasure").contains("no S3 gateway"));
    let mut fleet = with_s3_data();
    for (preparation, goal, cause) in [
        ("status", "none", "needs a goal such as disk, host or rack"),
        ("status", "auto", "needs a goal such as disk, host or rack"),
        ("status", "room", "at least 3 rooms"),
        ("osd down 0", "host", "osd.0 is down"),
        ("osd pool set .s3.data failure_domain host", "disk", "has the operator's settings"),
    ] {
        fleet.run(preparation);
        let refusal = fleet.refusal(&format!("protection set {goal} --erasure"));
        assert!(refusal.contains(cause), "{refusal}");
    }
    assert_eq!((fleet.rig.map().pools.len(), fleet.json("protection")["goal_stated"].take()), (1, json!(false)));
}

#[test]
fn the_data_returns_to_replicas_only_if_they_fit() {
    let mut fleet = with_s3_data();
    fleet.run("protection set host --erasure");
    fleet.filled = PoolId(2);
    fleet.capacities.fill(GIB / 2);
    fleet.settle();
    assert!(fleet.refusal("protection set host").contains("has room for"));
}

#[test]
fn a_pool_that_the_data_has_left_is_removed_only_when_it_is_retired_and_empty() {
    let mut fleet = with_s3_data();
    let remains = |fleet: &mut Fleet| {
        (0..320).for_each(|_| fleet.tick());
        fleet.rig.map().pools.len() == 2
    };
    let mark = |fleet: &mut Fleet, setting: &str| fleet.run(&format!("osd pool application set {CODED} rgw {setting}"));
    fleet.run("protection set host --erasure");
    fleet.run("protection set disk");
    assert_eq!([fleet.layout(CODED), fleet.layout(".s3.data")], ["3 3 erasure_osd", "3 2 replicated_osd"]);
    assert!(fleet.missing().contains("repeat `ika protection set disk`"), "{}", fleet.missing());
    assert!(remains(&mut fleet), "the move is unfinished");

    mark(&mut fleet, "protection retired");
    mark(&mut fleet, "use storage-class");
    assert!(remains(&mut fleet), "the operator uses the pool");

    mark(&mut fleet, "protection retired");
    fleet.filled = PoolId(2);
    assert!(remains(&mut fleet), "it has objects");
    fleet.filled = PoolId(1);
    fleet.report(PgStateFlags::STALE, &[0, 1, 2], 0);
    fleet.unclean[0].pg.pool = PoolId(2);
    assert!(remains(&mut fleet), "a PG has no report");
    fleet.unclean.clear();
    assert!(!remains(&mut fleet));
}

#[test]
fn shrinking_follows_the_goal_and_leaves_the_operators_sizes() {
    let mut fleet = three_hosts();
    fleet.run("osd pool create own 4");
    fleet.run("protection set disk");
    fleet.run("osd pool set own size 2");
    assert!(fleet.refusal("protection shrink 1").contains("does not allow"));
    fleet.run("protection set none");
    fleet.run("config set global osd_pool_default_size 3");
    assert!(fleet.refusal("protection shrink 1").contains("the operator has set"));
    fleet.run("config rm global osd_pool_default_size");
    fleet.run("protection shrink 1");
    assert_eq!([fleet.layout("p"), fleet.layout("own")], ["1 1 replicated_osd", "2 1 replicated_osd"]);
    assert_eq!(fleet.json("config get mon osd_pool_default_size"), "1");
    assert_eq!(fleet.rig.states[0].keys()["host-planner/reduced_pool_size"], "1");
}

#[test]
fn an_operators_rule_of_the_same_name_is_not_used() {
    let mut fleet = with_s3_data();
    fleet.run("osd crush rule create-replicated erasure_host default osd");
    assert!(fleet.refusal("protection set host --erasure").contains("has other steps"));
}

#[test]
fn the_goal_room_spreads_the_replicas_over_two_or_three_rooms() {
    let mut fleet = three_hosts();
    fleet.add_host("d", &[1], 100 * GIB);
    fleet.tick();
    let reply = fleet.run("protection set room");
    assert!(reply.contains("some hosts are in no room") && reply.contains("they move to three rooms"), "{reply}");
    for (host, room) in [("a", "east"), ("b", "east"), ("c", "west"), ("d", "west")] {
        fleet.run(&format!("osd crush move {host} room={room} root=default"));
    }
    fleet.run("config set global osd_pool_default_size 2");
    let reply = fleet.run("protection set room");
    assert!(reply.contains("they do not move to two rooms by themselves"), "{reply}");
    assert!(reply.contains("\nwithout that move") && !reply.contains("with all data in place"), "{reply}");
    fleet.assert_detail("PROTECTION_UNMET", "have not moved to separate rooms; that needs osd_pool_default_size 3");
    fleet.run("config-key set host-planner/reduced_pool_size 2");
    assert!(fleet.run("protection set room").contains("ika has not added the third replica yet"));
    fleet.run("config set global osd_pool_default_size 3");
    fleet.run("protection set room");
    assert_eq!(fleet.layout("p"), "4 2 replicated_two_rooms");
    fleet.settle();
    assert_eq!(fleet.json("protection")["pools"]["p"]["levels"]["room"]["verdict"], "keeps_serving");
    fleet.run("protection set disk");
    assert_eq!(fleet.layout("p"), "3 2 replicated_osd");

    fleet.run("osd crush move b room=north root=default");
    fleet.run("protection set room");
    assert_eq!(fleet.layout("p"), "3 2 replicated_room");
    fleet.run("protection set host");
    assert_eq!(fleet.layout("p"), "3 2 replicated_rule");
}

#[test]
fn a_goal_that_is_reached_but_leaves_a_level_exposed_is_too_low() {
    let mut fleet = three_hosts();
    fleet.add_host("d", &[1], 100 * GIB);
    fleet.run("osd crush move-hosts rack=r0 a b c --create-location");
    fleet.run("osd crush move-hosts rack=r1 d --create-location");
    (0..2).for_each(|_| fleet.settle());
    let report = fleet.run("protection");
    assert!(report.contains("host (automatic), TOO LOW"), "{report}");
}

#[test]
fn the_goal_room_is_not_met_until_the_pools_have_moved_to_two_rooms() {
    let mut fleet = three_hosts();
    fleet.add_host("d", &[1], 100 * GIB);
    fleet.run("osd pool set p pg_autoscale_mode off");
    fleet.run("protection set room");
    fleet.run("osd crush move-hosts room=east a b --create-location");
    fleet.run("osd crush move-hosts room=west c d --create-location");
    (0..6).for_each(|_| fleet.settle());
    assert_eq!(fleet.json("protection")["pools"]["p"]["levels"]["room"]["verdict"], "loses_nothing");
    fleet.assert_detail("PROTECTION_UNMET", "unless a third room is to come, repeat `ika protection set room`");

    fleet.run("protection set room");
    fleet.settle();
    assert_eq!(fleet.layout("p"), "4 2 replicated_two_rooms");
    assert!(!fleet.missing().contains("have not moved"), "{}", fleet.missing());
}

#[test]
fn the_goal_room_is_carried_out_once_three_rooms_are_whole_and_then_left_to_the_operator() {
    let after = |fleet: &mut Fleet, commands: &[&str]| {
        commands.iter().for_each(|command| drop(fleet.run(command)));
        (0..6).for_each(|_| fleet.settle());
        fleet.layout("p")
    };
    let mut fleet = three_hosts();
    fleet.add_host("d", &[1], 100 * GIB);
    fleet.run("osd pool set p pg_autoscale_mode off");
    assert_eq!(after(&mut fleet, &["protection set room"]), "3 2 replicated_rule");
    for (host, room) in [("a", "east"), ("b", "east"), ("c", "west"), ("d", "west")] {
        fleet.run(&format!("osd crush move {host} room={room} root=default"));
    }
    assert_eq!(after(&mut fleet, &[]), "3 2 replicated_rule", "two rooms need a fourth replica");
    fleet.report(PgStateFlags::DEGRADED, &[0, 1], 1);
    fleet.unclean[0].state = PgStateFlags::PEERING;
    assert_eq!(after(&mut fleet, &["osd crush move b room=north root=default"]), "3 2 replicated_rule");
    fleet.assert_detail("PROTECTION_UNMET", "have not moved to separate rooms; they move once");
    fleet.unclean.clear();
    assert_eq!(after(&mut fleet, &[]), "3 2 replicated_room");
    assert_eq!(after(&mut fleet, &["osd pool set p crush_rule replicated_rule"]), "3 2 replicated_rule");
}

#[test]
fn the_stored_goal_keeps_its_bytes() {
    for stored in [
        r#"{"goal":"room","stated":true,"reached":false}"#,
        r#"{"goal":"room","stated":true,"reached":false,"awaits_rooms":true}"#,
    ] {
        let record: crate::planning::protection::Record = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), stored);
    }
}

#[test]
fn a_gateways_report_of_its_vault_token_is_a_warning_until_it_is_outdated() {
    let mut fleet = three_hosts();
    for (age_minutes, expected) in [(14, &["S3_VAULT_TOKEN"][..]), (16, &[])] {
        let report = json!({ "problem": "expires", "checked_ms": fleet.rig.wall_ms - age_minutes * 60_000 });
        fleet.run(&format!("config-key set s3/vault-token/s3.a {report}"));
        assert_eq!(fleet.warnings(), expected);
    }
}

#[test]
fn an_unreadable_record_of_a_gateway_or_the_planner_is_a_warning() {
    let mut fleet = three_hosts();
    for (key, code) in [("s3/vault-token/s3.a", "S3_VAULT_TOKEN"), ("host-planner/summary", "DEVICE_HEALTH")] {
        fleet.run(&format!("config-key set {key} nonsense"));
        assert_eq!(fleet.warnings(), [code]);
        assert!(fleet.json("health detail").to_string().contains(&format!("ika config-key rm {key}")));
        fleet.run(&format!("config-key rm {key}"));
    }
    fleet.run(r#"config-key set host-planner/summary {"later":1}"#);
    assert!(fleet.warnings().is_empty());
}

#[test]
fn an_unreadable_record_does_not_hide_the_vault_token_of_another_gateway() {
    let mut fleet = three_hosts();
    let report = json!({ "problem": "expires", "checked_ms": fleet.rig.wall_ms });
    fleet.run("config-key set s3/vault-token/s3.a nonsense");
    fleet.run(&format!("config-key set s3/vault-token/s3.b {report}"));
    assert!(fleet.json("health detail").to_string().contains("the token of s3.b expires"));
}

#[test]
fn a_server_on_one_disk_is_healthy_and_survives_nothing() {
    for directories in 1..=3 {
        let mut fleet = Fleet::server(&[1], &[directories]);
        (0..2).for_each(|_| fleet.tick());
        assert_eq!(fleet.survives(), "nothing: all data is on one disk");
        assert_eq!(fleet.warnings(), [""; 0]);
        assert_eq!(fleet.json("protection")["goal"], "none");
    }
}

#[test]
fn a_server_on_several_disks_loses_nothing_but_stops_without_the_first() {
    for disks in [&[1, 1][..], &[1, 1, 1]] {
        let mut fleet = Fleet::server(&[1], disks);
        (0..2).for_each(|_| fleet.tick());
        assert_eq!(fleet.survives(), "unknown (waiting for current PG statistics)");
        assert_eq!(fleet.warnings(), ["PROTECTION_UNMET"]);
        fleet.settle();
        assert_eq!(
            fleet.survives(),
            "any 1 disk without data loss, but service stops without disk a:/d1; not the loss of host a"
        );
        assert_eq!(fleet.cause("disk"), "no monitors would remain");
        assert_eq!(fleet.cause("host"), "8 of 8 PGs of pool 'p' may lose data");
        assert_eq!(fleet.warnings(), [""; 0]);
        let record = &fleet.rig.states[0].keys()["monitors/protection"];
        assert_eq!(record, r#"{"goal":"disk","stated":false,"reached":true}"#);
    }
}

#[test]
fn directories_of_one_file_system_miss_the_goal_if_they_have_all_copies() {
    let mut fleet = Fleet::server(&[1], &[1, 3]);
    fleet.run("osd pg-upmap 1.0 1 2 3");
    fleet.settle();
    assert!(fleet.survives().starts_with("not the loss of disk a:/d2"), "{}", fleet.survives());
    assert!(fleet.missing().contains("without disk a:/d2, "), "{}", fleet.missing());
}

#[test]
fn a_forecast_without_any_protection_says_what_the_cluster_does_not_survive() {
    let mut fleet = Fleet::server(&[1], &[1, 3]);
    fleet.run("osd pg-upmap 1.0 1 2 3");
    fleet.settle();
    let forecast = fleet.run("protection set none");
    assert!(forecast.contains("with all data in place, it does not survive the loss of disk a:/d"), "{forecast}");
}

#[test]
fn health_says_that_new_hosts_are_too_small() {
    let mut fleet = grown(GIB);
    fleet.run("protection set host");
    fleet.settle();
    assert_eq!(fleet.rule(), "replicated_osd");
    assert_eq!(fleet.warnings(), ["POOL_FAILURE_DOMAIN", "PROTECTION_UNMET"]);
    assert!(fleet.missing().contains("too small"), "{}", fleet.missing());
    assert!(fleet.survives().contains("not the loss of host a"), "{}", fleet.survives());

    fleet.run("protection set disk");
    fleet.settle();
    assert_eq!(fleet.warnings(), [""; 0]);
}

#[test]
fn health_is_not_ok_until_the_new_hosts_have_their_copies() {
    let mut fleet = grown(100 * GIB);
    assert_eq!(fleet.json("protection")["goal"], "host");
    fleet.run("config set mon mon_failure_domain_widens_after 1s");
    // The statistics call every PG clean for a few seconds after the rule has changed.
    for second in 0..2 * SETTLING_SECONDS {
        if second == 6 {
            fleet.report(PgStateFlags::BACKFILLING, &[0, 1, 3], 0);
        }
        fleet.tick();
        assert!(fleet.warnings().contains(&"PROTECTION_UNMET".to_owned()), "second {second}");
    }
    assert_eq!(fleet.rule(), "replicated_rule");
    assert_eq!(fleet.missing(), r#"["1 PGs of pool 'p' are still being copied"]"#);
    assert_eq!(fleet.json("protection")["levels"]["host"]["verdict"], "loses_nothing");

    fleet.rig.elect();
    fleet.tick();
    assert_eq!(fleet.warnings(), ["PROTECTION_UNMET"]);
    fleet.unclean.clear();
    fleet.settle();
    assert_eq!((fleet.survives().as_str(), fleet.warnings().len()), ("any 1 disk or host", 0));
}

#[test]
fn an_assurance_ends_with_its_placement_its_statistics_and_its_quorum() {
    let mut fleet = three_hosts();
    fleet.run("osd set noscrub");
    assert_eq!(fleet.survives(), "any 1 disk or host");

    fleet.rig.hear(Event::Quorum(quorum(&[1, 2])));
    assert!(fleet.survives().contains("but service stops"), "{}", fleet.survives());
    assert_eq!(fleet.cause("host"), "1 of 2 required monitors would remain");
    assert!(fleet.missing().contains("would remain; start or reconnect mon.c on host c"), "{}", fleet.missing());
    fleet.rig.hear(Event::Quorum(quorum(&[1, 2, 3])));

    fleet.report(PgStateFlags::DEGRADED, &[0, 3, 4], 2);
    (0..2).for_each(|_| fleet.tick());
    assert!(fleet.survives().starts_with("not the loss of disk"), "{}", fleet.survives());
    fleet.report(PgStateFlags::STALE, &[0, 3, 4], 0);
    (0..2).for_each(|_| fleet.tick());
    assert_eq!(fleet.survives(), "unknown (1 of 8 PGs of pool 'p' have no current report)");
    assert_eq!(fleet.json("osd ok-to-stop 3")["ok_to_stop"], false);

    fleet.unclean.clear();
    (0..2).for_each(|_| fleet.tick());
    assert_eq!(fleet.survives(), "any 1 disk or host");
    fleet.run("osd down 3");
    assert!(fleet.survives().starts_with("unknown"), "{}", fleet.survives());
}

#[test]
fn the_report_names_what_is_down() {
    let mut fleet = three_hosts();
    assert_eq!(fleet.down(), None);
    fleet.run("osd down 4");
    assert_eq!(fleet.down().unwrap(), "osd.4 on host c");
    fleet.rig.hear(Event::Quorum(quorum(&[1, 2])));
    assert_eq!(fleet.down().unwrap(), "host c");
    fleet.run("osd down 0");
    assert_eq!(fleet.down().unwrap(), "host c, osd.0 on host a");
    fleet.run("osd out 0");
    assert_eq!(fleet.down().unwrap(), "host c");
}

#[test]
fn a_removed_monitor_raises_the_majority_for_as_long_as_it_votes() {
    let mut fleet = three_hosts();
    fleet.rig.hear(Event::Quorum(quorum(&[1, 2, 3, 4])));
    assert!(fleet.survives().contains("service stops"), "{}", fleet.survives());
    fleet.rig.hear(Event::Quorum(quorum(&[1, 2, 3])));
    assert_eq!(fleet.survives(), "any 1 disk or host");
}

#[test]
fn the_list_of_what_is_down_is_bounded() {
    let mut fleet = Fleet::server(&[1], &[8]);
    fleet.run("osd down 0 1 2 3 4 5 6");
    let down = fleet.down().unwrap();
    assert!(down.ends_with("osd.4 on host a, and 2 more"), "{down}");
}

#[test]
fn a_retired_pool_counts_until_it_is_empty() {
    let mut fleet = with_s3_data();
    fleet.run("protection set host --erasure");
    fleet.run("protection set host");
    fleet.run(&format!("osd pool application set {CODED} rgw protection retired"));
    // With another user, the pool's blocked writes count.
    fleet.run(&format!("osd pool application enable {CODED} test --yes-i-really-mean-it"));
    fleet.settle();
    assert_eq!(fleet.survives(), "any 1 disk or host");
    fleet.filled = PoolId(2);
    fleet.settle();
    assert!(fleet.cause("host").contains(CODED), "{}", fleet.cause("host"));
    let report = fleet.run("protection");
    assert!(report.contains(&format!("pool '{CODED}' (the S3 data has left it; ika removes it")), "{report}");
}

#[test]
fn the_host_goal_is_advised_while_the_goal_is_automatic() {
    let mut fleet = grown(100 * GIB);
    fleet.assert_detail("PROTECTION_UNMET", "`ika protection set host` moves its data now");
    fleet.assert_detail("POOL_FAILURE_DOMAIN", "`ika protection set host` separates them now, or ika does so");
    fleet.run("config set mon mon_failure_domain_widens_after 0s");
    fleet.assert_detail("POOL_FAILURE_DOMAIN", "`ika protection set host` separates them now\"");
}

#[test]
fn the_advice_does_not_replace_a_goal_of_the_operator() {
    let mut fleet = Fleet::server(&[1, 2, 3], &[1, 1, 1]);
    fleet.run("protection set host");
    fleet.add_host("b", &[1], 100 * GIB);
    fleet.add_host("c", &[1], 100 * GIB);
    fleet.settle();
    fleet.assert_detail("PROTECTION_UNMET", "`ika osd pool set p failure_domain host` moves its data now");
    fleet.assert_detail("POOL_FAILURE_DOMAIN", "run `osd pool set p failure_domain host`");
}

#[test]
fn health_says_whether_ika_adds_the_replicas_itself() {
    let mut fleet = Fleet::server(&[1], &[1, 1]);
    fleet.add_host("b", &[1], 100 * GIB);
    fleet.assert_detail("POOL_LOW_REDUNDANCY", "ika adds copies automatically");
    fleet.run("config-key rm host-planner/reduced_pool_size");
    fleet.assert_detail("POOL_LOW_REDUNDANCY", "`ika osd pool set p size 3`");
}

#[test]
fn only_the_operator_lowers_the_goal() {
    let mut fleet = three_hosts();
    fleet.run("osd out 4");
    fleet.settle();
    assert_eq!(fleet.json("protection")["goal"], "host");

    let outlook = fleet.run("protection set disk --dry-run");
    assert!(outlook.contains("would move") && outlook.contains("failure domain osd for p"), "{outlook}");
    assert_eq!((fleet.json("protection")["goal"].take(), fleet.rule()), (json!("host"), json!("replicated_rule")));

    fleet.run("osd in 4");
    fleet.run("config set mon mon_failure_domain_widens_after 1s");
    fleet.run("protection set disk");
    fleet.settle();
    assert_eq!((fleet.json("protection")["goal"].take(), fleet.rule()), (json!("disk"), json!("replicated_osd")));
    assert_eq!(fleet.warnings(), [""; 0]);

    assert!(fleet.run("protection set auto").contains("it survives any 1 disk or host"));
    assert_eq!((fleet.json("protection")["goal"].take(), fleet.rule()), (json!("host"), json!("replicated_rule")));
    assert_eq!(fleet.warnings(), ["PROTECTION_UNMET"]);
}

#[test]
fn an_operators_pool_is_reported_and_never_changed() {
    let mut fleet = three_hosts();
    fleet.run("osd pool create scratch 4 --size 1");
    fleet.settle();
    assert!(fleet.survives().starts_with("not the loss of disk"), "{}", fleet.survives());
    assert!(fleet.cause("disk").contains("of pool 'scratch' may lose data"), "{}", fleet.cause("disk"));
    assert_eq!(fleet.warnings(), [""; 0]);
    let before = fleet.rig.map().pools[&PoolId(2)].clone();
    for goal in ["disk", "host"] {
        fleet.run(&format!("protection set {goal}"));
        assert!(fleet.missing().contains("pool 'scratch' has no redundancy"), "{}", fleet.missing());
        assert_eq!(fleet.rig.map().pools[&PoolId(2)], before);
    }
}

#[test]
fn a_lower_goal_does_not_put_copies_on_one_disk() {
    let mut fleet = three_hosts();
    fleet.add_host("d", &[2], 100 * GIB);
    assert!(fleet.run("protection set disk").contains("some OSDs share a disk"));
    assert_eq!(fleet.rule(), "replicated_rule");
}

#[test]
fn the_gateway_of_a_silent_host_does_not_count() {
    let mut fleet = Fleet::server(&[1], &[1, 1]);
    fleet.add_host("g", &[0], 0);
    let gateways =
        |fleet: &mut Fleet| fleet.json("protection topology")["services"][2]["places"].as_array().unwrap().len();
    assert_eq!(gateways(&mut fleet), 2);
    (0..200).for_each(|_| fleet.tick());
    assert_eq!(gateways(&mut fleet), 1);
    fleet.run("osd down 0 1");
    fleet.rig.hear(Event::Quorum(quorum(&[])));
    assert_eq!(gateways(&mut fleet), 0);
}

#[test]
fn a_large_pool_is_assessed_over_several_rounds() {
    let mut fleet = three_hosts();
    fleet.run("config set global mon_max_pg_per_osd 1000");
    fleet.run("osd pool create large 2048 --size 1 --autoscale_mode off");
    fleet.run("osd pool create last 4 --size 1");
    fleet.settle();
    fleet.settle();
    let report = fleet.json("protection");
    assert_eq!(report["pools"]["large"]["levels"]["disk"]["verdict"], "may_lose_data");
    assert_eq!(report["pools"]["last"]["levels"]["host"]["verdict"], "may_lose_data");
}

#[test]
fn rooms_count_with_their_monitors() {
    let mut fleet = three_hosts();
    fleet.run("protection set room");
    assert!(fleet.missing().contains("no OSD is in a room"), "{}", fleet.missing());
    for (host, room) in [("a", "east"), ("b", "east"), ("c", "west")] {
        fleet.run(&format!("osd crush move {host} room={room} root=default"));
    }
    fleet.settle();
    let expected = "any 1 disk or host; any 1 room without data loss, but service stops without room east";
    assert!(fleet.survives().starts_with(expected), "{}", fleet.survives());
    assert!(fleet.missing().contains("without room east, 1 of 2 required monitors"), "{}", fleet.missing());
}

#[test]
fn no_stop_may_leave_the_writes_on_one_disk() {
    let mut fleet = Fleet::server(&[1], &[1, 2]);
    fleet.settle();
    assert!(fleet.run("osd ok-to-stop 0").ends_with("copies on one disk count once"));
    assert_eq!([0, 1].map(|osd| fleet.json(&format!("osd ok-to-stop {osd}"))["ok_to_stop"].take()), [false, true]);

    let mut fleet = Fleet::server(&[1], &[3]);
    fleet.settle();
    assert_eq!(fleet.json("osd ok-to-stop 0")["ok_to_stop"], true, "the writes are on one disk already");
}

#[test]
fn the_primary_of_a_recovering_pg_may_lack_objects_too() {
    let mut fleet = Fleet::server(&[1], &[1, 1]);
    fleet.report(PgStateFlags::DEGRADED, &[0, 1], 1);
    fleet.settle();
    assert_eq!([0, 1].map(|osd| fleet.json(&format!("osd ok-to-stop {osd}"))["ok_to_stop"].take()), [false, false]);
}

#[test]
fn an_unreported_pg_delays_only_the_stop_of_osds_that_may_store_it() {
    let check = |fleet: &mut Fleet, osd: u32| {
        fleet.send_beacons();
        let report = fleet.json(&format!("osd ok-to-stop {osd}"));
        json!([report["ok_to_stop"], report["unknown"], report["bad_already_inactive"]])
    };
    let (yes, unknown) = (json!([true, [], []]), json!([false, ["1.0"], []]));
    let mut fleet = Fleet::server(&[1], &[1; 4]);
    fleet.run("osd pool set p pg_autoscale_mode off");
    fleet.settle();
    let acting = fleet.lose_report();
    let other = (0..4).find(|osd| !acting.contains(osd)).unwrap();
    assert_eq!(check(&mut fleet, acting[0]), unknown);
    assert_eq!(check(&mut fleet, other), unknown, "the OSD has not reported how many PGs it stores");
    let report = fleet.json(&format!("osd ok-to-stop {} {}", acting[0], acting[1]));
    assert_eq!(report["unknown"], json!([]), "the map alone says no");

    let map = fleet.rig.states[0].map().unwrap();
    let served = map.pgs().filter(|pg| map.place(*pg).acting_osds().any(|osd| osd.0 == other)).count();
    for (strays, expected) in [(0, &yes), (1, &unknown)] {
        fleet.osd_reports = vec![OsdStatistics {
            osd: OsdId(other),
            usage: StoreUsage::default(),
            pgs: u32::try_from(served + strays).unwrap(),
            commit_latency_microseconds: 0,
            device_cost_microseconds: 0,
            slow_ops: 0,
            recovered_bytes: 0,
            refused_connections: 0,
        }];
        assert_eq!(check(&mut fleet, other), *expected, "{strays} strays");
    }

    fleet.unclean[0].acting.clear();
    assert_eq!(check(&mut fleet, other), yes, "a PG without a primary never reports");
    fleet.lose_report();
    fleet.run(&format!("osd down {other}"));
    fleet.settle();
    assert_eq!(check(&mut fleet, other), yes, "the OSD is down already");
}

#[test]
fn a_backup_record_that_cannot_be_read_is_a_warning() {
    let mut fleet = Fleet::server(&[1], &[1]);
    for (key, code) in [("backup/missing", "BACKUP_MISSING"), ("backup/restore", "RESTORE_PENDING")] {
        fleet.run(&format!("config-key set {key} nonsense"));
        fleet.assert_detail(code, "is invalid");
    }
}
