//! Failed disks and nodes, drains, and ambiguous topology labels.

use serde_json::json;

use super::{
    add_pool, images, monitors, osd_budget, record,
    world::{NOW, PAST, World},
};
use crate::Kind;

fn template(world: &World, set: &str) -> String {
    world.get(Kind::StatefulSet, set).unwrap().0["spec"]["template"].to_string()
}

#[test]
fn equal_labels_give_different_buckets_and_earlier_buckets_stay_in_use() {
    let mut world = World::new();
    world.tree = vec![
        json!({ "id": -100, "name": "default", "type": "root", "children": [-101] }),
        json!({ "id": -101, "name": "x", "type": "zone" }),
    ];
    for node in ["n1", "n2", "n3"] {
        world.edit(Kind::Node, node)["metadata"]["labels"]["topology.ika.io/rack"] = "r1".into();
    }
    world.edit(Kind::Node, "n3")["metadata"]["labels"]["topology.kubernetes.io/region"] = "default".into();
    world.settle();
    let added: Vec<_> = world.log.iter().filter_map(|line| line.strip_prefix("osd crush add-bucket ")).collect();
    assert_eq!(
        added,
        [
            "n1 host rack=zone_x.rack_r1 zone=x root=default",
            "n2 host rack=zone_y.rack_r1 zone=zone_y root=default",
            "n3 host rack=region_default.zone_z.rack_r1 zone=region_default.zone_z region=region_default root=default"
        ]
    );
}

#[test]
fn an_osd_does_not_start_without_its_crush_host() {
    let mut world = World { tree: vec![json!({ "id": -100, "name": "n1", "type": "zone" })], ..World::new() };
    world.settle();
    assert_eq!((world.hosts.len(), world.reason(Kind::IkaCluster, "c")), (4, "InvalidLocation"));
}

#[test]
fn a_running_osd_is_replaced_in_place_only_after_it_is_drained() {
    let mut world = World { is_safe: false, failing: vec!["c-osd-6-0"], ..World::running() };
    let old = world.osds[&5].clone();
    world.spec()["retire"] = json!([old]);
    world.spec()["osds"]["nodes"][2]["encrypted"] = true.into();
    world.settle();
    assert_eq!(world.log, ["osd out 5"]);
    world.is_safe = true;
    world.settle();
    let new = record(&world).osds.pop().unwrap();
    let template = template(&world, &format!("c-osd-{}", new.id.unwrap()));
    assert!(template.contains(&old) && template.contains("--encrypt-for"));
    assert_eq!((world.osds.len(), world.reason(Kind::IkaCluster, "c")), (6, "OsdNotEncrypted"));
    assert!(!world.entities.keys().any(|name| name.contains(&old)));
}

#[test]
fn data_that_cannot_move_is_reported_and_a_swapped_disk_takes_it() {
    let mut world = World::running();
    add_pool(&mut world, "Retain");
    world.is_safe = false;
    world.spec()["retire"] = json!([world.osds[&4], world.osds[&5]]);
    world.settle();
    assert_eq!((world.log.len(), world.reason(Kind::IkaCluster, "c")), (0, "DataCannotMove"));
    let message = world.get(Kind::IkaCluster, "c").unwrap().text("/status/conditions/0/message");
    assert!(message.contains("cannot hold 3 replicas of 8 PGs in pool p, because they span 2 hosts"), "{message}");
    let mut cancelled = world.clone();
    cancelled.spec()["retire"] = json!([]);
    cancelled.settle();
    assert_eq!((record(&cancelled).osds.len(), cancelled.reason(Kind::IkaCluster, "c")), (6, "Reconciled"));
    world.fail("c-osd-5-0");
    world.settle();
    assert!(!template(&world, "c-osd-6").contains("IKA_OSD_REPLACES"));
    assert_eq!(world.out, [5, 4]);
}

#[test]
fn a_mistyped_device_and_a_dead_disk_do_not_stop_an_update() {
    let mut world = World { failing: vec!["c-osd-6-0"], out: vec![0], ..World::running() };
    world.fail("c-osd-0-0");
    world.spec()["osds"]["nodes"][0]["devices"] = json!(["/dev/a", "/dev/b", "/dev/typo"]);
    world.settle();
    world.spec()["image"] = "new".into();
    world.settle();
    assert_eq!(images(&world, Kind::Pod, "c-osd"), ["new"; 7]);
    assert_eq!(world.get(Kind::IkaCluster, "c").unwrap().text("/status/image"), "new");
    world.spec()["osds"]["nodes"][0]["devices"] = json!([]);
    world.settle();
    assert_eq!((world.osds.len(), record(&world).osds.len()), (6, 6));
}

#[test]
fn a_drain_that_stops_writes_needs_allow_downtime_and_sets_noout() {
    let mut world = World { is_safe: false, noout: vec!["osd.3".into()], ..World::running() };
    world.edit(Kind::Node, "n2")["spec"]["unschedulable"] = true.into();
    world.settle();
    assert_eq!((osd_budget(&world), world.reason(Kind::IkaCluster, "c")), (json!([0, null]), "Blocked"));
    world.spec()["allowDowntime"] = true.into();
    world.pass();
    assert_eq!(osd_budget(&world), json!([1, ["0", "1", "4", "5"]]));
    for pod in ["c-osd-2-0", "c-osd-3-0"] {
        world.remove(Kind::Pod, pod);
        world.pass();
        assert_eq!(osd_budget(&world), json!([0, ["2", "3"]]));
    }
    world.edit(Kind::Node, "n2")["spec"]["unschedulable"] = false.into();
    world.pass();
    assert_eq!(world.noout, ["osd.3", "osd.2"]);
    world.settle();
    assert_eq!(world.noout, ["osd.3"]);
}

#[test]
fn the_monitor_of_a_dead_node_moves_after_a_while_if_a_node_is_free() {
    let mut world = World::running();
    world.fail("c-mon-a-0");
    for (since, is_free, expected) in [(NOW, true, "c"), (PAST, false, "c"), (PAST, true, "d")] {
        world.edit(Kind::Node, "n0")["status"]["conditions"] =
            json!([{ "type": "Ready", "status": "Unknown", "lastTransitionTime": since }]);
        world.edit(Kind::Node, "n1")["spec"]["unschedulable"] = (!is_free).into();
        world.settle();
        assert!(monitors(&world)[2].starts_with(expected));
    }
}

#[test]
fn a_lost_quorum_is_rebuilt_once_and_only_on_a_complete_request() {
    let mut world = World::running();
    let request = json!({ "survivor": "mon.b", "lost": ["mon.a", "mon.c"] });
    world.spec()["recovery"] = request.clone();
    world.settle();
    world.fail("c-mon-a-0");
    world.fail("c-mon-c-0");
    world.spec()["recovery"]["lost"] = json!(["mon.a"]);
    world.settle();
    assert_eq!((world.log.len(), world.reason(Kind::IkaCluster, "c")), (0, "InvalidRecovery"));
    world.spec()["recovery"] = request;
    world.pass();
    world.pass();
    assert_eq!(world.log, ["delete c-mon-a", "delete c-mon-c", "delete c-osd-2"]);
    assert!(template(&world, "c-mon-b").contains("--from-osds"));
    world.settle();
    assert_eq!((monitors(&world).len(), world.reason(Kind::IkaCluster, "c")), (3, "Reconciled"));
    world.fail("c-mon-d-0");
    world.fail("c-mon-e-0");
    world.settle();
    assert!(template(&world, "c-mon-b").contains("/mon.b.1") && !template(&world, "c-mon-b").contains("rebuild"));
}

#[test]
fn a_retired_osd_is_marked_in_again_after_a_restart_or_a_cancellation() {
    let mut world = World { failing: vec!["c-osd-6-0"], ..World::running() };
    add_pool(&mut world, "Retain");
    world.is_safe = false;
    world.spec()["retire"] = json!([world.osds[&4], world.osds[&5]]);
    world.settle();
    world.remove(Kind::Pod, "c-osd-5-0");
    world.settle();
    assert!(world.out.is_empty() && world.log.contains(&"osd in 5".to_owned()), "{:?}", world.log);

    let mut world = World { is_safe: false, out: vec![0], ..World::running() };
    for (retired, out) in [(json!([world.osds[&5]]), vec![0, 5]), (json!([]), vec![0])] {
        world.spec()["retire"] = retired;
        world.settle();
        assert_eq!(world.out, out);
    }
}

#[test]
fn a_running_osd_stays_in_if_the_others_have_no_space_for_its_data() {
    let mut world = World { is_safe: false, ..World::running() };
    world.spec()["retire"] = json!([world.osds[&5]]);
    for (used_kib, reason, out) in [(750_001, "DataCannotMove", vec![]), (750_000, "RetiringOsd", vec![5])] {
        world.used_kib = used_kib;
        world.settle();
        assert_eq!((world.reason(Kind::IkaCluster, "c"), &world.out), (reason, &out));
    }
}
