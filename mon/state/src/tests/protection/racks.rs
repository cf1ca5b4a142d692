//! Locations of hosts, goals above the host, and the pins that keep data in place.

use std::collections::BTreeSet;

use types::{ErrorKind, Release};

use super::*;
use crate::tests::host_roles::{allowed, cluster, refused, token};

/// Hosts h0 and up with two OSDs each, and the pool `p` with 128 PGs.
pub(super) fn hosts(count: usize) -> Fleet {
    let mut fleet = Fleet::new(&[1, 2, 3]);
    (0..count).for_each(|host| fleet.add_host(&format!("h{host}"), &[1, 1], 100 * GIB));
    fleet.run("osd pool create p 128 --autoscale-mode off");
    fleet.run("osd pool application enable p test");
    fleet.settle();
    fleet
}

/// Puts three hosts in each of the racks r0 and up.
fn name_racks(fleet: &mut Fleet, racks: usize) {
    for rack in 0..racks {
        let [a, b, c] = [0, 1, 2].map(|host| 3 * rack + host);
        fleet.run(&format!("osd crush move-hosts rack=r{rack} h{a} h{b} h{c} --create-location"));
    }
}

fn three_racks() -> Fleet {
    let mut fleet = hosts(9);
    name_racks(&mut fleet, 3);
    fleet.run("protection set rack");
    assert_eq!(fleet.layout("p"), "3 2 replicated_rack");
    fleet
}

/// The up sets of a pool, with `None` for a hole.
fn up_sets(fleet: &Fleet, pool: &str) -> Vec<Vec<Option<OsdId>>> {
    let map = fleet.rig.states[0].map().unwrap();
    map.pools.values().find(|own| own.name == pool).unwrap().pgs().map(|pg| map.place(pg).up).collect()
}

pub(super) fn members(fleet: &Fleet, pool: &str) -> Vec<BTreeSet<OsdId>> {
    up_sets(fleet, pool).into_iter().map(|up| up.into_iter().flatten().collect()).collect()
}

pub(super) fn racks_of(fleet: &Fleet, osds: &BTreeSet<OsdId>) -> usize {
    let rack = |osd: &OsdId| fleet.rig.map().crush.location_of(osd.0.cast_signed()).swap_remove(1);
    osds.iter().map(rack).collect::<BTreeSet<_>>().len()
}

#[track_caller]
pub(super) fn assert_one_replica_in_each_rack(fleet: &Fleet, pool: &str) {
    members(fleet, pool).iter().for_each(|osds| assert_eq!((osds.len(), racks_of(fleet, osds)), (3, 3), "{osds:?}"));
}

#[test]
fn a_host_without_a_location_gets_no_data_until_it_has_one() {
    let mut fleet = three_racks();
    let before = members(&fleet, "p");
    assert!(fleet.run("osd crush add-host h9").starts_with("warning: pool 'p' is placed by rack"));
    fleet.add_host("h9", &[1, 1], 100 * GIB);
    assert_eq!(members(&fleet, "p"), before);
    fleet.assert_detail("HOST_UNLOCATED", "run `ika osd crush move-hosts rack=NAME h9`");
    assert!(fleet.refusal("osd crush move-hosts root=default h9").contains("pool 'p' is placed by rack"));

    fleet.run("osd crush move-hosts rack=r3 h9 --create-location");
    assert!(members(&fleet, "p").iter().any(|osds| osds.contains(&OsdId(18))));
    assert_one_replica_in_each_rack(&fleet, "p");
    assert!(!fleet.warnings().contains(&"HOST_UNLOCATED".to_owned()));
    assert_eq!(fleet.rig.map().crush.item_by_name("unlocated"), None);
}

#[test]
fn a_bad_location_creates_nothing() {
    let mut fleet = hosts(3);
    fleet.run("osd crush move-hosts room=east,rack=rack1 h0 --create-location");
    fleet.run("osd crush add-bucket loose rack");
    fleet.run("osd crush add-bucket west room root=default");
    let before = Arc::clone(&fleet.rig.map().crush);
    for (line, cause) in [
        ("add-host new rack=rakc1", "rack `rakc1` does not exist"),
        ("add-host new rack=rack2", "(did you mean `rack1`?); --create-location creates it"),
        ("add-host new rack1", "expected TYPE=NAME pairs"),
        ("add-host new shelf=a", "instead of `shelf`"),
        ("add-host new host=h1", "instead of `host`"),
        ("add-host new rack=a,rack=b --create-location", "expected only one rack"),
        ("add-host new rack=east", "`east` has the type room"),
        ("add-host new room=west,rack=rack1", "rack `rack1` is not in room=west"),
        ("add-host new rack=loose", "rack `loose` is below no root"),
        ("add-host new --create-location", "needs --location"),
        ("add-host rack1 room=east", "is not a host"),
        ("add-host h1 rack=rack9 --create-location", "host h1 is already in root=default"),
        ("move-hosts rack=rack1 h1 h7", "`h7` is not in the CRUSH hierarchy"),
        ("move h1 rack=rack2", "h1 would leave the root `default`"),
    ] {
        let refusal = fleet.refusal(&format!("osd crush {line}"));
        assert!(refusal.contains(cause), "{line}: {refusal}");
    }
    fleet.run("osd crush add-host new rack=rack2 --create-location --preview");
    fleet.run("osd crush add-host h0 room=east");
    assert_eq!(fleet.rig.map().crush, before);
}

#[test]
fn a_token_places_new_hosts_and_moves_none() {
    let mut rig = cluster(Release::SEVENTH);
    let rack_of =
        |rig: &Rig, host| rig.map().crush.location_of(rig.map().crush.item_by_name(host).unwrap()).remove(0).1;
    refused(&mut rig, &admin(), "auth join-token --location rack=r1", ErrorKind::NotFound);
    let (plain, located) = (token(&mut rig, ""), token(&mut rig, "--location rack=r1 --create-location"));
    allowed(&mut rig, &located, "osd crush add-host a");
    allowed(&mut rig, &plain, "osd crush add-host b rack=r2 --create-location");
    assert_eq!([rack_of(&rig, "a"), rack_of(&rig, "b")], ["r1", "r2"]);
    refused(&mut rig, &located, "osd crush add-host c rack=r2", ErrorKind::Denied);
    refused(&mut rig, &plain, "osd crush add-host a rack=r2", ErrorKind::Exists);
    refused(&mut rig, &plain, "osd crush move-hosts rack=r2 a", ErrorKind::Denied);
    allowed(&mut rig, &admin(), "osd crush rename-bucket r1 other");
    assert!(refused(&mut rig, &located, "osd crush add-host c", ErrorKind::NotFound).contains("no longer exists"));
}

#[test]
fn older_daemons_see_no_new_level_and_no_new_rule() {
    let mut rig = cluster(Release::SIXTH);
    rig.ask(EntityName::osd(OsdId(0)), boot(0, "a", 1, 0, GIB));
    for line in [
        "osd crush move a rack=r1 root=default",
        "osd erasure-code-profile set wide k=4 m=2 crush-failure-domain=host crush-num-failure-domains=3 crush-osds-per-failure-domain=2",
        "osd crush rule create-erasure wide wide",
    ] {
        allowed(&mut rig, &admin(), line);
    }
    for line in ["protection set rack", "osd crush add-host b rack=r1", "osd crush rule set-msr-version wide 2"] {
        assert!(refused(&mut rig, &admin(), line, ErrorKind::Invalid).contains("finish the upgrade"), "{line}");
    }
    for line in ["protection", "osd crush rule dump wide"] {
        let output = String::from_utf8(allowed(&mut rig, &admin(), line).output.to_vec()).unwrap();
        assert!(!output.contains("rack") && !output.contains("set_msr_version"), "{output}");
    }
}

#[test]
fn naming_racks_moves_nothing_and_the_goal_moves_only_surplus_replicas() {
    let mut fleet = hosts(9);
    let before = members(&fleet, "p");
    name_racks(&mut fleet, 3);
    fleet.settle();
    assert_eq!(members(&fleet, "p"), before);

    let least: usize = before.iter().map(|osds| 3 - racks_of(&fleet, osds)).sum();
    fleet.run("protection set rack");
    let after = members(&fleet, "p");
    assert_eq!(after.iter().zip(&before).map(|(new, old)| new.difference(old).count()).sum::<usize>(), least);
    assert_one_replica_in_each_rack(&fleet, "p");

    fleet.run("protection set host");
    assert_eq!(members(&fleet, "p"), after);
}

#[test]
fn new_hosts_receive_their_share_from_all_and_nothing_else_moves() {
    let mut fleet = three_racks();
    fleet.run("osd erasure-code-profile set wide k=4 m=2");
    fleet.run("osd pool create e 128 128 erasure wide --autoscale-mode off");
    fleet.run("osd pool create by_host 128 128 replicated replicated_rule --autoscale-mode off");
    let pools = ["p", "e", "by_host"];
    // While there are three racks, a host shares the one replica of `p` in its rack.
    for (rack, new_hosts, parts_of_p) in [("r0", 9..10, 12), ("r3", 10..13, 13), ("r1", 13..14, 14)] {
        let (before, first_new) = (pools.map(|pool| up_sets(&fleet, pool)), OsdId(2 * new_hosts.start));
        for host in new_hosts.clone() {
            fleet.run(&format!("osd crush add-host h{host} rack={rack} --create-location"));
            fleet.add_host(&format!("h{host}"), &[1, 1], 100 * GIB);
        }
        for (pool, before) in pools.into_iter().zip(before) {
            let after = up_sets(&fleet, pool);
            let has_data = |old: &[Option<OsdId>], position: usize, osd: &Option<OsdId>| {
                if pool == "e" { old[position] == *osd } else { old.contains(osd) }
            };
            let mut receivers = Vec::new();
            for (new, old) in after.iter().zip(&before) {
                let moved = new.iter().enumerate().filter(|(position, osd)| !has_data(old, *position, osd));
                receivers.extend(moved.map(|(_, osd)| osd.unwrap()));
            }
            assert!(receivers.iter().all(|osd| *osd >= first_new), "{pool} in {rack}: {receivers:?}");
            let parts = if pool == "p" { parts_of_p } else { new_hosts.end as usize };
            let minimum = before.concat().len() * new_hosts.len() / parts;
            let percent = 100 * receivers.len() / minimum;
            assert!((60..=115).contains(&percent), "{pool} in {rack}: {} for {minimum}", receivers.len());

            let count = |sets: &[Vec<Option<OsdId>>], osd| sets.iter().filter(|set| set.contains(&Some(osd))).count();
            let emptiest = |sets: &[Vec<Option<OsdId>>]| (0..first_new.0).map(|osd| count(sets, OsdId(osd))).min();
            let even = before.concat().len() / (2 * parts);
            assert!(emptiest(&after) >= emptiest(&before).min(Some(even - 1)), "{pool} in {rack}: an OSD is too empty");
        }
        assert_one_replica_in_each_rack(&fleet, "p");
    }
}

#[test]
fn without_racks_only_a_new_host_receives_data_too() {
    let mut fleet = hosts(3);
    for host in 3..9 {
        let before = members(&fleet, "p");
        fleet.add_host(&format!("h{host}"), &[1, 1], 100 * GIB);
        let after = members(&fleet, "p");
        let receivers: Vec<&OsdId> = after.iter().zip(&before).flat_map(|(new, old)| new.difference(old)).collect();
        assert!(receivers.iter().all(|osd| osd.0 / 2 == host), "h{host}: {receivers:?}");
        let percent = 100 * receivers.len() / (3 * before.len() / (host as usize + 1));
        assert!((60..=115).contains(&percent), "h{host}: {percent} % of the minimum");
    }
}

#[test]
fn a_replacement_osd_cancels_the_moves_that_the_removal_has_begun() {
    let mut fleet = hosts(6);
    (0..6).for_each(|host| drop(fleet.run(&format!("osd crush move h{host} rack=r{} root=default", host / 2))));
    let before = members(&fleet, "p");
    fleet.run("osd down 0");
    fleet.run("osd crush rm osd.0");
    for (seed, (old, new)) in before.iter().zip(members(&fleet, "p")).enumerate() {
        let serving: Vec<String> = old.iter().filter(|osd| osd.0 != 0).map(OsdId::to_string).collect();
        if *old != new {
            fleet.run(&format!("osd pg-temp 1.{seed:x} {}", serving.join(" ")));
        }
    }
    fleet.rig.ask(EntityName::osd(OsdId(0)), boot(0, "h0", 2, 0, 100 * GIB));
    assert_eq!(members(&fleet, "p"), before);
}

#[test]
fn naming_racks_keeps_each_shard_on_its_osd() {
    let mut fleet = hosts(6);
    fleet.run("osd erasure-code-profile set wide k=4 m=2");
    fleet.run("osd pool create e 32 32 erasure wide");
    let before = up_sets(&fleet, "e");
    name_racks(&mut fleet, 2);
    fleet.settle();
    assert_eq!(up_sets(&fleet, "e"), before);
}

#[test]
fn the_epoch_that_invalidates_a_pin_removes_it() {
    let mut fleet = three_racks();
    assert!(!fleet.rig.map().pg_upmap_items.is_empty());
    for line in ["osd crush move h0 rack=r1", "osd out 8", "osd crush reweight osd.12 0"] {
        fleet.run(line);
        assert_one_replica_in_each_rack(&fleet, "p");
    }
    assert!(members(&fleet, "p").iter().all(|osds| !osds.contains(&OsdId(12))));
}

#[test]
fn an_upmap_onto_one_host_has_a_warning_and_stays() {
    let mut fleet = hosts(4);
    assert!(!fleet.run("osd pg-upmap 1.0 0 2 4").contains("warning"));
    assert!(fleet.run("osd pg-upmap-items 1.0 2 1").contains("warning: 2 OSDs of the PG are in host=h0"));
    assert!(fleet.run("osd pg-upmap 1.1 0 1 4").contains("warning: 2 OSDs of the PG are in host=h0"));
    fleet.run("osd out 7");
    assert_eq!(members(&fleet, "p")[1], [0, 1, 4].map(OsdId).into());
}

#[test]
fn the_automatic_goal_is_not_met_while_one_rack_can_hold_all_replicas() {
    let mut fleet = hosts(4);
    fleet.run("osd crush move-hosts rack=r0 h0 h1 h2 h3 --create-location");
    assert!(!fleet.missing().contains("rack"), "the loss of the only rack is the loss of the cluster");
    fleet.run("osd crush move-hosts rack=r1 h3 --create-location");
    assert_eq!(fleet.json("status")["protection"]["goal_met"], false);
    fleet.assert_detail("PROTECTION_UNMET", "pool 'p' can have all replicas of an object in one rack");
    fleet.settle();
    assert_eq!(fleet.json("protection")["levels"]["rack"]["verdict"], "may_lose_data");
    assert_eq!(fleet.layout("p"), "3 2 replicated_rule");
    let report = fleet.run("protection");
    assert!(report.contains("(automatic), NOT MET"), "the monitors share a host: {report}");

    fleet.run("osd crush move-hosts rack=r1 h2");
    assert!(!fleet.missing().contains("rack"), "two hosts cannot hold three replicas");
    fleet.run("osd crush move-hosts rack=r0 h2");
    fleet.run("protection set none");
    fleet.settle();
    assert!(fleet.run("protection").contains("met, but it does not cover the loss of a rack"));
}

#[test]
fn new_pools_follow_a_goal_of_any_level() {
    for level in protection::Level::ABOVE_HOST {
        let mut fleet = hosts(4);
        fleet.run(&format!("osd crush move-hosts {level}=east h0 h1 --create-location"));
        fleet.run(&format!("osd crush move-hosts {level}=west h2 h3 --create-location"));
        fleet.run(&format!("protection set {level}"));
        fleet.run("osd pool create two 8");
        assert_eq!([fleet.layout("p"), fleet.layout("two")], [0; 2].map(|_| format!("4 2 replicated_two_{level}s")));

        fleet.run(&format!("osd crush move-hosts {level}=north h3 --create-location"));
        fleet.settle();
        fleet.run(&format!("protection set {level}"));
        fleet.run("osd pool create three 8");
        assert_eq!([fleet.layout("two"), fleet.layout("three")], [0; 2].map(|_| format!("3 2 replicated_{level}")));
        fleet.run("osd pool create own 8 8 replicated replicated_rule");
        assert_eq!(fleet.layout("own"), "3 2 replicated_rule");
        assert_eq!(fleet.json("protection")["goal"], level.name());
    }
}

#[test]
fn a_light_rack_gets_its_replica_under_an_operators_rule() {
    let mut fleet = hosts(9);
    name_racks(&mut fleet, 3);
    fleet.run("osd crush reweight-subtree r2 0.003");
    fleet.run("osd crush rule create-replicated by_rack default rack");
    fleet.run("osd pool create own 64 64 replicated by_rack");
    fleet.settle();
    assert_one_replica_in_each_rack(&fleet, "own");
}

#[test]
fn a_pool_changes_its_msr_version_only_on_request_and_keeps_its_data() {
    let mut fleet = Fleet::new(&[1, 2, 3]);
    ["a", "b", "c"].into_iter().for_each(|host| fleet.add_host(host, &[1, 1, 1], 100 * GIB));
    let layout = "crush-failure-domain=host crush-num-failure-domains=3 crush-osds-per-failure-domain=2";
    fleet.run(&format!("osd erasure-code-profile set wide k=4 m=2 {layout}"));
    fleet.run("osd pool create e 32 32 erasure wide");
    let is_ceph = |fleet: &Fleet| fleet.rig.map().uses_ceph_msr(&fleet.rig.map().pools[&PoolId(1)]);
    let is_short = |fleet: &Fleet| members(fleet, "e").iter().any(|osds| osds.len() < 6);
    fleet.run("osd out 0");
    assert!(is_ceph(&fleet) && !is_short(&fleet));

    let before = up_sets(&fleet, "e");
    for version in [1, 2, 1] {
        fleet.run(&format!("osd crush rule set-msr-version e {version}"));
        let ControlReply::Answer(exported) = fleet.rig.command("osd getcrushmap") else { panic!("no export") };
        let request = wire::CommandRequest { input: exported.output, ..fleet.rig.command_request("osd setcrushmap") };
        assert!(matches!(fleet.rig.ask(admin(), ControlRequest::Command(request)), ControlReply::Answer(_)));
        assert_eq!((is_ceph(&fleet), up_sets(&fleet, "e")), (version == 2, before.clone()));
    }
    assert!(fleet.refusal("osd out 3").contains("`ika osd crush rule set-msr-version e 2`"));
    fleet.run("osd out 3 --yes-i-really-mean-it");
    assert!(is_short(&fleet));
    fleet.run("osd crush rule set-msr-version e 2");
    assert!(!is_short(&fleet));
    assert!(fleet.refusal("osd crush rule set-msr-version replicated_rule 2").contains("expected the type msr"));
}

#[test]
fn health_and_the_verdict_name_a_rack_that_is_down() {
    let mut fleet = hosts(6);
    for rack in 0..3 {
        fleet.run(&format!("osd crush move-hosts rack=r{rack} h{} h{} --create-location", 2 * rack, 2 * rack + 1));
    }
    fleet.run("osd down 8 9");
    fleet.assert_detail("OSD_HOST_DOWN", "host h4 (2 osds) is down\"");
    fleet.run("osd down 10 11");
    fleet.assert_detail("OSD_HOST_DOWN", "host h4 (2 osds) is down, with all of rack r2");
    assert_eq!(fleet.down().as_deref(), Some("rack r2"));
}
