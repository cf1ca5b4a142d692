//! The reconciler against a model of Kubernetes and of the storage cluster.

mod access;
mod failures;
mod world;

use serde_json::{Value, json};

use self::world::{NOW, World};
use crate::{Action, BOOTSTRAP_FILE, Kind, Object, Outcome, changed_status, event, object::digest, record::Record};

fn record(world: &World) -> Record {
    Record::decode(world.get(Kind::Secret, "c-cluster").unwrap()).unwrap()
}

fn monitors(world: &World) -> Vec<String> {
    record(world).monitors.iter().map(|monitor| format!("{} {}", monitor.name, monitor.address)).collect()
}

fn images(world: &World, kind: Kind, prefix: &str) -> Vec<String> {
    let pointer = if kind == Kind::Pod { "/spec/containers/0/image" } else { "/spec/template/spec/containers/0/image" };
    let objects = world.all(kind);
    objects.iter().filter(|object| object.name().starts_with(prefix)).map(|found| found.text(pointer).into()).collect()
}

/// `maxUnavailable` of the OSDs' budget, and the OSDs that it exempts.
fn osd_budget(world: &World) -> Value {
    let spec = &world.get(Kind::PodDisruptionBudget, "c-osd").unwrap().0["spec"];
    json!([spec["maxUnavailable"], spec["selector"]["matchExpressions"][0]["values"]])
}

/// The OSDs that the second budget protects while the first is open.
fn held_osds(world: &World) -> Option<&Value> {
    let spec = &world.get(Kind::PodDisruptionBudget, "c-osd-held")?.0["spec"];
    let expression = &spec["selector"]["matchExpressions"][0];
    assert_eq!((&spec["maxUnavailable"], &expression["operator"]), (&json!(0), &json!("In")));
    Some(&expression["values"])
}

fn add_volume_set(world: &mut World) {
    let claim = json!({ "storageClassName": "fast", "size": "1Ti" });
    world.spec()["osds"]["volumeSets"] = json!([{ "name": "v", "count": 1, "data": claim, "metadata": claim }]);
    world.settle();
}

fn add_pool(world: &mut World, policy: &str) {
    let spec = json!({ "cluster": "c", "replicas": 3, "application": "rbd", "deletionPolicy": policy });
    world.put(Kind::IkaPool, json!({ "metadata": { "name": "p" }, "spec": spec }));
    world.pools.push(json!({
        "pool_name": "p", "size": 3, "pg_num": 8, "crush_rule": 1, "quota_max_bytes": 0, "options": {},
        "application_metadata": { "rbd": {} },
    }));
    world.settle();
    assert_eq!(world.reason(Kind::IkaPool, "p"), "Reconciled");
}

#[test]
fn a_new_cluster_has_monitors_in_different_zones_and_then_needs_no_action() {
    let mut world = World::running();
    assert_eq!(monitors(&world), ["a 192.0.2.0:3300", "b 192.0.2.2:3300", "c 192.0.2.3:3300"]);
    assert_eq!(world.osds.len(), 6);
    let plans = world.plans();
    assert_eq!(plans[0].steps, []);
    assert_eq!(changed_status(&plans[0], &[], "later"), None);
    assert!(!world.get(Kind::Secret, "c-csi").unwrap().secret_text("ika.toml").unwrap().contains("key"));
}

#[test]
fn creation_converges_when_the_operator_is_killed_after_every_action() {
    let mut world = World { actions_per_pass: 1, ..World::new() };
    world.settle();
    assert_eq!(world.reason(Kind::IkaCluster, "c"), "Reconciled");
    assert_eq!((world.osds.len(), world.all(Kind::StatefulSet).len()), (6, 9));
    assert!(world.log.contains(&"osd crush add-bucket n2 host zone=zone_y root=default".to_owned()), "{:?}", world.log);
}

#[test]
fn no_osd_exists_while_the_first_monitor_may_bootstrap() {
    let mut world = World::new();
    let may_bootstrap =
        |world: &World| world.get(Kind::Secret, "c-cluster").unwrap().secret_text(BOOTSTRAP_FILE).is_some();
    world.pass();
    assert!(may_bootstrap(&world));
    for _ in 0..10 {
        world.pass();
        world.start_pods();
        assert!(world.osds.is_empty() || !may_bootstrap(&world));
    }
    assert!(!world.osds.is_empty());
}

#[test]
fn monitors_wait_for_enough_nodes_whose_taints_are_tolerated() {
    let mut world = World::new();
    world.edit(Kind::Node, "n0")["spec"]["unschedulable"] = true.into();
    world.edit(Kind::Node, "n1")["spec"]["taints"] = json!([{ "key": "k", "value": "v", "effect": "NoSchedule" }]);
    world.spec()["tolerations"] = json!([{ "key": "k", "value": "other" }]);
    world.settle();
    assert_eq!(world.reason(Kind::IkaCluster, "c"), "TooFewNodes");
    assert_eq!(world.all(Kind::Secret), []);
    world.spec()["tolerations"] = json!([{ "key": "k", "operator": "Exists" }]);
    world.settle();
    assert_eq!(monitors(&world)[0], "a 192.0.2.1:3300");
}

#[test]
fn a_lost_or_unreadable_record_is_not_replaced() {
    let mut world = World::running();
    world.edit(Kind::Secret, "c-cluster")["data"]["record.json"] = "e30=".into();
    assert_eq!(world.plans()[0].steps, []);
    world.remove(Kind::Secret, "c-cluster");
    world.settle();
    assert_eq!(world.reason(Kind::IkaCluster, "c"), "InvalidRecord");
    assert_eq!(world.get(Kind::Secret, "c-cluster"), None);
}

#[test]
fn the_stored_formats_are_fixed() {
    let text = concat!(
        r#"{"version":1,"fsid":"f","key":"k","is_bootstrapped":true,"#,
        r#""monitors":[{"name":"a","node":"n","address":"[::1]:3300"}],"monitors_added":1,"osds":["#,
        r#"{"uuid":"u","source":{"device":{"node":"n","path":"/d"}},"id":0,"node":"n"},"#,
        r#"{"uuid":"v","source":{"volume_set":{"name":"s","index":2}},"id":null,"node":null}],"config":{"mon":{"o":"1"}}}"#,
    );
    let secret = |text: &str| Object(json!({ "data": crate::object::secret_data([("record.json", text.to_owned())]) }));
    assert_eq!(serde_json::to_string(&Record::decode(&secret(text)).unwrap()).unwrap(), text);
    assert!(Record::decode(&secret(&text.replacen(":1,", ":3,", 1))).unwrap_err().contains("version 3"));
    let extended = text
        .replacen(":1,", ":2,", 1)
        .replace(r#"3300""#, r#"3300","rebuilds":1"#)
        .replace(
            "null}",
            r#"null,"is_encrypted":true,"replaces":"w","is_updating":true,"has_noout":true,"is_draining":true}"#,
        )
        .replace("}}}", r#"}},"is_hardened":true,"csi_pools":["p"],"recovery":{"survivor":"a","osd":"u"}}"#);
    assert_eq!(serde_json::to_string(&Record::decode(&secret(&extended)).unwrap()).unwrap(), extended);
    assert_eq!(digest(&json!(1)), "af63ac4c86019afc");
}

#[test]
fn an_update_restarts_monitors_one_by_one_and_osds_host_by_host() {
    let mut world = World::running();
    world.spec()["image"] = "new".into();
    world.settle();
    let monitors = ["a", "b", "c"].map(|name| format!("mon ok-to-stop {name}; delete c-mon-{name}-0"));
    let osds = [(0, 1), (2, 3), (4, 5)]
        .map(|(one, two)| format!("osd ok-to-stop {one} {two}; delete c-osd-{one}-0; delete c-osd-{two}-0"));
    // While a host is down, the disruption budget repeats the check.
    assert_eq!(world.log.iter().filter(|line| !line.starts_with("osd ok-to-stop")).count(), 12);
    let text = world.log.join("; ");
    let positions: Vec<usize> = monitors.iter().chain(&osds).map(|part| text.find(part).expect(&text)).collect();
    assert!(positions.is_sorted(), "{text}");
    assert_eq!(world.get(Kind::IkaCluster, "c").unwrap().text("/status/image"), "new");
}

#[test]
fn an_interrupted_update_never_has_two_failure_domains_restarting() {
    for actions_per_pass in [1, 2, usize::MAX] {
        let mut world = World { actions_per_pass, ..World::running() };
        let pods = world.all(Kind::Pod);
        world.spec()["image"] = "new".into();
        for turn in 0..120 {
            if images(&world, Kind::Pod, "c-") == ["new"; 9] {
                break;
            }
            world.pass();
            let is_restarting = |old: &&Object| {
                world
                    .get(Kind::Pod, old.name())
                    .is_none_or(|pod| pod.text("/status/conditions/0/lastTransitionTime") == NOW)
            };
            let domain = |pod: &Object| format!("{} {}", pod.label("ika.io/role"), pod.text("/spec/nodeName"));
            let mut domains: Vec<String> = pods.iter().filter(is_restarting).map(domain).collect();
            domains.dedup();
            assert!(domains.len() <= 1, "{domains:?}");
            assert!(domains.iter().all(|domain| domain.starts_with("mon")) || osd_budget(&world)[0] == 0);
            if turn % 2 == 0 {
                world.start_pods();
            }
        }
        assert_eq!(images(&world, Kind::Pod, "c-"), ["new"; 9], "{actions_per_pass}");
    }
}

#[test]
fn a_broken_image_reaches_one_monitor_and_a_corrected_spec_repairs_it() {
    let mut world = World::running();
    world.spec()["image"] = "broken".into();
    world.settle();
    assert_eq!(images(&world, Kind::Pod, "c-mon"), ["broken", "old", "old"]);
    assert_eq!(images(&world, Kind::StatefulSet, "c-osd"), ["old"; 6]);
    assert_eq!(images(&world, Kind::Deployment, "c-mgr"), ["old"]);
    world.spec()["image"] = "old".into();
    world.settle();
    assert_eq!(world.log, ["mon ok-to-stop a", "delete c-mon-a-0", "delete c-mon-a-0"]);
    assert_eq!(world.reason(Kind::IkaCluster, "c"), "Reconciled");
}

#[test]
fn osds_restart_only_when_the_cluster_is_clean_and_says_yes() {
    let mut world = World { is_clean: false, ..World::running() };
    world.spec()["osds"]["memory"] = "2Gi".into();
    world.settle();
    (world.is_clean, world.is_safe) = (true, false);
    world.settle();
    assert_eq!(world.log, [""; 0]);
    assert!(world.get(Kind::IkaCluster, "c").unwrap().text("/status/conditions/0/message").contains("not safe"));
    world.spec()["allowDowntime"] = true.into();
    world.settle();
    assert_eq!(world.log.len(), 6);
}

#[test]
fn an_updated_osd_that_failed_stops_the_update_even_after_it_is_out() {
    let mut world = World::running();
    world.spec()["osds"]["memory"] = "2Gi".into();
    while world.get(Kind::Pod, "c-osd-0-0").is_some() {
        world.pass();
    }
    world.start_pods();
    world.edit(Kind::Pod, "c-osd-0-0")["status"]["conditions"][0]["status"] = "False".into();
    world.out.push(0);
    world.log.clear();
    world.settle();
    assert_eq!(world.log, [""; 0]);
}

#[test]
fn the_budget_lets_one_host_be_drained() {
    let mut world = World::running();
    assert_eq!(osd_budget(&world), json!([0, null]));
    world.edit(Kind::Node, "n2")["spec"]["unschedulable"] = true.into();
    world.pass();
    assert_eq!(world.log, ["osd ok-to-stop 2 3"]);
    let others = json!(["0", "1", "4", "5"]);
    assert_eq!((osd_budget(&world), held_osds(&world)), (json!([1, others]), Some(&others)));
    world.remove(Kind::Pod, "c-osd-2-0");
    world.pass();
    assert_eq!((osd_budget(&world), held_osds(&world)), (json!([0, ["2", "3"]]), None));
    for change in [|world: &mut World| world.is_safe = false, |world: &mut World| world.remove(Kind::Pod, "c-osd-4-0")]
    {
        let mut world = world.clone();
        change(&mut world);
        world.pass();
        assert_eq!(osd_budget(&world), json!([0, null]));
    }
    world.is_clean = false;
    world.settle();
    assert_eq!(osd_budget(&world), json!([0, null]));
}

#[test]
fn an_osd_of_an_uncordoned_node_is_never_evictable_although_the_operator_is_killed() {
    let mut world = World { actions_per_pass: 1, ..World::running() };
    let mut protected = vec!["0", "1", "2", "3", "4", "5"];
    for (cordoned, osds) in
        [(&["n2"][..], &["2", "3"][..]), (&["n2", "n3"], &["2", "3", "4", "5"]), (&["n1"], &["0", "1"])]
    {
        for node in ["n1", "n2", "n3"] {
            world.edit(Kind::Node, node)["spec"]["unschedulable"] = cordoned.contains(&node).into();
        }
        protected.retain(|id| !osds.contains(id));
        for _ in 0..6 {
            world.pass();
            let budget = osd_budget(&world);
            let has = |list: &Value, id: &str| list.as_array().is_some_and(|list| list.contains(&json!(id)));
            for id in &protected {
                let is_held = held_osds(&world).is_some_and(|held| has(held, id));
                assert!(if has(&budget[1], id) { is_held } else { budget[0] == 0 }, "osd.{id}: {budget}");
            }
        }
        protected = ["0", "1", "2", "3", "4", "5"].into_iter().filter(|id| !osds.contains(id)).collect();
        assert_eq!((osd_budget(&world), held_osds(&world)), (json!([1, protected]), Some(&json!(protected))));
    }
}

#[test]
fn the_monitor_of_a_deleted_node_is_replaced_under_a_new_name() {
    let mut world = World::running();
    world.remove(Kind::Node, "n0");
    world.settle();
    assert_eq!(world.log, [""; 0], "a monitor in the quorum stays");
    world.remove(Kind::Pod, "c-mon-a-0");
    world.settle();
    assert_eq!(monitors(&world), ["b 192.0.2.2:3300", "c 192.0.2.3:3300", "d 192.0.2.1:3300"]);
    assert_eq!(world.log, ["mon rm a", "delete c-mon-a", "mon add d 192.0.2.1:3300"]);
}

#[test]
fn lowering_the_count_removes_the_last_monitors() {
    let mut world = World::running();
    world.spec()["monitors"]["count"] = 1.into();
    world.settle();
    assert_eq!(world.log, ["mon rm c", "delete c-mon-c", "mon rm b", "delete c-mon-b"]);
}

#[test]
fn only_retirement_removes_an_osd_and_only_when_that_is_safe() {
    let mut world = World { is_safe: false, ..World::running() };
    world.spec()["osds"]["nodes"] = json!([]);
    world.settle();
    assert_eq!(world.log, [""; 0]);
    world.spec()["retire"] = json!([world.osds[&5]]);
    world.settle();
    assert_eq!(world.log, ["osd out 5"]);
    world.is_safe = true;
    world.settle();
    assert_eq!(world.log, ["osd out 5", "delete c-osd-5", "osd purge 5 --yes-i-really-mean-it"]);
    assert_eq!((record(&world).osds.len(), world.reason(Kind::IkaCluster, "c")), (5, "Reconciled"));
}

#[test]
fn an_osd_that_was_purged_by_hand_is_not_created_again() {
    let mut world = World::running();
    world.osds.remove(&1);
    world.settle();
    assert_eq!((world.osds.len(), world.reason(Kind::IkaCluster, "c")), (5, "OsdMissing"));
}

#[test]
fn claims_and_the_record_have_no_owner_and_a_used_claim_is_not_recreated() {
    let mut world = World::running();
    add_volume_set(&mut world);
    let claims = world.all(Kind::PersistentVolumeClaim);
    assert_eq!(claims.iter().map(|claim| claim.text("/spec/volumeMode")).collect::<Vec<_>>(), ["Block", "Filesystem"]);
    for object in claims.iter().chain(world.get(Kind::Secret, "c-cluster")) {
        assert!(object.list("/metadata/ownerReferences").is_empty());
    }
    assert!(!world.log.iter().any(|line| line.starts_with("delete")), "pinning an OSD does not restart it");
    world.remove(Kind::PersistentVolumeClaim, claims[0].name());
    world.settle();
    assert_eq!(world.all(Kind::PersistentVolumeClaim).len(), 1);
}

#[test]
fn an_osd_on_claims_follows_its_volumes_when_its_node_is_deleted() {
    let mut world = World::running();
    add_volume_set(&mut world);
    assert_eq!(record(&world).osds[6].node.as_deref(), Some("n0"));
    world.remove(Kind::Node, "n0");
    world.remove(Kind::Pod, "c-osd-6-0");
    world.settle();
    assert_eq!(world.log.last().unwrap(), "osd crush move osd.6 host=n1");
    assert_eq!(record(&world).osds[6].node.as_deref(), Some("n1"));
}

#[test]
fn options_are_set_once_and_removed_with_their_entry() {
    let mut world = World::running();
    world.spec()["config"] = json!({ "osd": { "a": "-1 x" } });
    world.settle();
    world.spec()["config"] = json!({});
    world.settle();
    world.log.retain(|line| !line.ends_with("_mode secure"));
    assert_eq!(world.log, ["config set -- osd a -1 x", "config rm -- osd a"]);
}

#[test]
fn a_pool_is_destroyed_only_by_the_policy_delete() {
    let delete = |policy: &str, change: fn(&mut World)| {
        let mut world = World::running();
        add_pool(&mut world, policy);
        world.edit(Kind::IkaPool, "p")["metadata"]["deletionTimestamp"] = NOW.into();
        change(&mut world);
        world.settle();
        assert!(world.get(Kind::IkaPool, "p").unwrap().list("/metadata/finalizers").is_empty());
        world.log
    };
    assert_eq!(delete("Delete", |_| {}), ["osd pool rm p p --yes-i-really-really-mean-it"]);
    let mut used = World::running();
    add_pool(&mut used, "Delete");
    (used.is_safe, used.edit(Kind::IkaPool, "p")["metadata"]["deletionTimestamp"]) = (false, NOW.into());
    used.settle();
    assert_eq!(used.log, [""; 0]);
    assert_eq!(delete("Retain", |_| {}), [""; 0]);
    assert_eq!(
        delete("Delete", |world| world.edit(Kind::IkaPool, "p")["spec"]["deletionPolicy"] = "Retain".into()),
        [""; 0]
    );
    assert_eq!(delete("Delete", |world| world.remove(Kind::IkaCluster, "c")), [""; 0]);
}

#[test]
fn an_existing_pool_gets_the_settings_but_keeps_its_kind() {
    let mut world = World::running();
    add_pool(&mut world, "Retain");
    let spec = &mut world.edit(Kind::IkaPool, "p")["spec"];
    (spec["replicas"], spec["failureDomain"], spec["quotaBytes"]) = (2.into(), "zone".into(), 9.into());
    world.pass();
    let commands = [
        "osd crush rule create-replicated ika-zone default zone",
        "osd pool set p crush_rule ika-zone",
        "osd pool set p size 2",
        "osd pool set-quota p max_bytes 9",
    ];
    assert_eq!(world.log, commands);
    world.edit(Kind::IkaPool, "p")["spec"]["erasureCode"] = json!({ "k": 2, "m": 1 });
    world.settle();
    assert_eq!((world.log.len(), world.reason(Kind::IkaPool, "p")), (4, "PoolMismatch"));
}

#[test]
fn gateways_wait_for_their_pools_and_a_second_object_store_is_refused() {
    let mut world = World::running();
    for (name, created) in [("second", "2"), ("store", "1")] {
        let pool = json!({ "replicas": 3 });
        let spec = json!({ "cluster": "c", "metadataPool": pool, "dataPool": pool, "gateways": { "count": 1 } });
        world.put(
            Kind::IkaObjectStore,
            json!({ "metadata": { "name": name, "creationTimestamp": created }, "spec": spec }),
        );
    }
    world.pass();
    assert_eq!(world.log.len(), 3);
    assert_eq!(world.log[2], "osd pool create .s3.data --rule=ika-host --size=3");
    assert_eq!(world.get(Kind::Deployment, "store-s3"), None);
    assert_eq!(world.reason(Kind::IkaObjectStore, "second"), "Duplicate");
}

#[test]
fn a_bucket_is_created_and_removed_as_its_user() {
    let mut world = World::running();
    world.put(Kind::IkaObjectStore, json!({ "metadata": { "name": "store" } }));
    let metadata = json!({ "name": "gateway", "labels": { crate::pods::WORKLOAD_LABEL: "store-s3" } });
    let status = json!({ "conditions": [{ "type": "Ready", "status": "True" }] });
    world.put(Kind::Pod, json!({ "metadata": metadata, "status": status }));
    let data = json!({ "AWS_ACCESS_KEY_ID": "a2V5", "AWS_SECRET_ACCESS_KEY": "a2V5" });
    world.put(Kind::Secret, json!({ "metadata": { "name": "b-bucket" }, "data": data }));
    let spec = json!({ "cluster": "c", "bucketName": "photos", "deletionPolicy": "Delete" });
    world.put(Kind::IkaBucket, json!({ "metadata": { "name": "b" }, "spec": spec }));
    world.settle();
    assert_eq!(world.log, ["s3 bucket create -- photos k8s.b"]);
    world.edit(Kind::IkaBucket, "b")["metadata"]["deletionTimestamp"] = NOW.into();
    world.pass();
    assert_eq!(world.log[1..], ["s3 bucket rm --if-exists -- photos k8s.b", "s3 user rm k8s.b"]);
}

#[test]
fn a_failure_is_a_condition_and_one_event() {
    let mut world = World::running();
    let mut plan = world.plans().remove(0);
    plan.add([Action::run(&["status"])]);
    let outcomes = [Outcome::Failed("no space".to_owned())];
    assert_eq!(event(&plan, 0, &outcomes[0], NOW).unwrap()["type"], "Warning");
    plan.resource = Object(changed_status(&plan, &outcomes, "later").unwrap());
    let ready = plan.resource.condition("Ready").unwrap();
    assert_eq!([&ready["status"], &ready["message"], &ready["lastTransitionTime"]], ["False", "no space", "later"]);
    assert_eq!(event(&plan, 0, &outcomes[0], NOW), None);
    assert_eq!(changed_status(&plan, &outcomes, "even later"), None);
}
