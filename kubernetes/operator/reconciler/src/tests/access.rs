//! Keys, Secrets and the dashboard.

use serde_json::json;

use super::{add_pool, record, world::World};
use crate::{Action, Kind, Object, SecretCopy, stores};

#[test]
fn only_monitors_get_the_cluster_key_and_every_daemon_has_requests_and_a_probe() {
    let mut world = World::new();
    world.settle();
    assert_eq!(world.log[..2], ["auth require-daemon-keys", "config set -- global ms_cluster_mode secure"]);
    for workload in [Kind::StatefulSet, Kind::Deployment].into_iter().flat_map(|kind| world.all(kind)) {
        let pod = &workload.0["spec"]["template"]["spec"];
        assert_eq!(pod["volumes"].to_string().contains(r#""c-cluster""#), workload.name().starts_with("c-mon"));
        if !workload.name().starts_with("c-mon") {
            let (security, mode) = (&pod["securityContext"], &pod["volumes"][1]["secret"]["defaultMode"]);
            assert!(*mode == 0o440 && (security["runAsUser"] == 0 || security["fsGroup"] == security["runAsGroup"]));
        }
        let daemon = &pod["containers"][0];
        assert!(daemon["livenessProbe"].is_object() && daemon["resources"]["requests"].is_object());
        for probe in ["livenessProbe", "startupProbe"].iter().filter_map(|name| daemon.get(name)) {
            let number = |field: &str| probe[field].as_u64().unwrap();
            let patience = number("periodSeconds") * number("failureThreshold");
            assert!(number("timeoutSeconds") >= 60 && patience >= 900, "a slow daemon must not be killed: {probe}");
        }
    }
}

#[test]
fn an_unrestricted_csi_key_keeps_only_the_pools_that_may_hold_volumes() {
    let mut world = World::running();
    add_pool(&mut world, "Retain");
    world.entities.insert("client.csi".into(), json!({ "osd": "profile rbd" }));
    for (name, application, is_granted) in
        [("before", "own", true), (".s3.meta", "rgw", false), ("after", "own", false), ("disks", "rbd", true)]
    {
        let mut pool = world.pools[0].clone();
        (pool["pool_name"], pool["application_metadata"]) = (name.into(), json!({ application: {} }));
        world.pools.push(pool);
        world.settle();
        for entity in ["client.csi", "client.csi-controller"] {
            assert_eq!(world.entities[entity]["osd"].to_string().contains(&format!("pool={name} ")), is_granted);
        }
    }
}

#[test]
fn the_service_selects_the_active_manager_and_a_secret_has_the_password() {
    let mut world = World::running();
    assert_eq!(world.get(Kind::Secret, "c-dashboard").unwrap().secret_text("password"), world.dashboard_password);
    let selector = world.get(Kind::Service, "c-mgr").unwrap().0["spec"]["selector"].clone();
    world.entities.extend(["mgr.c-mgr-0", "mgr.c-mgr-1"].map(|name| (name.to_owned(), json!({}))));
    for name in ["c-mgr-1", "c-mgr-2"] {
        world.put(Kind::Pod, json!({ "metadata": { "name": name, "labels": selector } }));
        world.pass();
        assert_eq!(world.get(Kind::Pod, name).unwrap().0["metadata"]["labels"] == selector, name == "c-mgr-1");
    }
    assert!(!world.entities.contains_key("mgr.c-mgr-0") && world.entities.contains_key("mgr.c-mgr-1"));
}

#[test]
fn a_copy_never_changes_another_secret() {
    let copy = |data| SecretCopy { namespace: "app".into(), name: "b".into(), source: "ika".into(), data };
    let Ok(Some(Action::Create(_, own))) = copy(Some(json!(1))).plan(None) else { panic!("no copy is created") };
    let (own, other) = (Some(Object(own)), Some(Object(json!({}))));
    assert_eq!([copy(Some(json!(1))).plan(own.clone()), copy(None).plan(other.clone())], [Ok(None), Ok(None)]);
    assert!(copy(Some(json!(1))).plan(other).is_err());
    assert!(matches!(copy(Some(json!(2))).plan(own.clone()), Ok(Some(Action::Replace(..)))));
    assert!(matches!(copy(None).plan(own), Ok(Some(Action::Delete { .. }))));
}

#[test]
fn the_host_key_of_an_osd_has_a_valid_name_in_every_cluster() {
    let entry = &record(&World::running()).osds[0];
    for length in 1..=30 {
        let host = stores::key_host(&"c".repeat(length), entry);
        assert!(format!("host.{host}").len() <= 64 && host.starts_with('c') == (length <= 18), "{host}");
    }
}

#[test]
fn a_worker_with_its_own_key_starts_with_the_first_job() {
    let mut world = World::running();
    add_pool(&mut world, "Retain");
    assert_eq!(world.get(Kind::Deployment, "c-job"), None);
    let mut pool = world.pools[0].clone();
    pool["pool_name"] = ".jobs".into();
    pool["application_metadata"] = json!({ "jobs": {} });
    world.pools.push(pool);
    world.settle();
    assert_eq!(world.reason(Kind::IkaCluster, "c"), "Reconciled");
    assert_eq!(world.entities["client.job.c-job"]["osd"], "allow *");
    let pod = &world.get(Kind::Deployment, "c-job").unwrap().0["spec"]["template"]["spec"];
    assert_eq!(pod["containers"][0]["command"], json!(["ika", "job", "worker"]));
    assert_eq!(pod["containers"][0]["args"], json!(["--id", "$(POD_NAME)"]));
    assert_eq!(pod["volumes"][1]["secret"]["items"][0]["key"], "client.job.c-job.keyring");
    assert_eq!(pod["serviceAccountName"], json!(null));
    let mounts = pod["containers"][0]["volumeMounts"].as_array().unwrap();
    assert!(mounts.contains(&json!({ "name": "scratch", "mountPath": "/var/tmp" })));

    let proxy = json!({ "name": "HTTPS_PROXY", "value": "http://proxy.test" });
    world.spec()["remoteAccess"] = json!({ "serviceAccountName": "backups", "env": [proxy] });
    world.settle();
    for (kind, name, has_access) in
        [(Kind::Deployment, "c-job", true), (Kind::Deployment, "c-mgr", true), (Kind::StatefulSet, "c-mon-a", false)]
    {
        let pod = &world.get(kind, name).unwrap().0["spec"]["template"]["spec"];
        let has_proxy = pod["containers"][0]["env"].as_array().unwrap().contains(&proxy);
        assert_eq!([has_proxy, pod["serviceAccountName"] == "backups"], [has_access; 2], "{name}");
    }
}
