//! A host obtains only the keys of its roles, and only a token or an administrator gives it more.

use serde_json::{Value, json};
use types::{BootNonce, EntityKind, EntityName, ErrorKind, OsdId, Release};
use wire::{CommandAnswer, ControlReply, ControlRequest};

use super::rig::{Rig, address, admin, boot, founding, uuid};

fn ask(rig: &mut Rig, sender: &EntityName, line: &str) -> ControlReply {
    let request = ControlRequest::Command(rig.command_request(line));
    rig.ask(sender.clone(), request)
}

#[track_caller]
pub(super) fn allowed(rig: &mut Rig, sender: &EntityName, line: &str) -> CommandAnswer {
    match ask(rig, sender, line) {
        ControlReply::Answer(answer) => answer,
        other => panic!("`{line}` of {sender}: {other:?}"),
    }
}

#[track_caller]
pub(super) fn refused(rig: &mut Rig, sender: &EntityName, line: &str, kind: ErrorKind) -> String {
    match ask(rig, sender, line) {
        ControlReply::Failed(error) if error.kind == kind => error.message,
        other => panic!("`{line}` of {sender}: {other:?}"),
    }
}

pub(super) fn token(rig: &mut Rig, options: &str) -> EntityName {
    let answer = allowed(rig, &admin(), &format!("auth join-token {options}"));
    serde_json::from_slice::<Value>(&answer.output).unwrap()["entity"].as_str().unwrap().parse().unwrap()
}

pub(super) fn cluster(gate: Release) -> Rig {
    let mut founding = founding(&[1, 2, 3], &[1, 2, 3]);
    founding.map.require_osd_release = gate.0;
    let mut rig = Rig::with(founding);
    allowed(&mut rig, &admin(), "auth require-daemon-keys");
    rig
}

fn join(rig: &mut Rig, token: &EntityName, host: &str, roles: &str) -> EntityName {
    allowed(rig, token, &format!("auth enroll client.host.{host} {host} {roles}"));
    format!("client.host.{host}").parse().unwrap()
}

fn report(rig: &mut Rig, host: &EntityName, status: &Value) {
    allowed(rig, host, &format!("config-key set {}/status {status}", host.id.replace('.', "/")));
}

fn record(rig: &Rig, host: &str) -> Value {
    let stored = rig.states[0].keys().get(&format!("host/{host}/allowed-roles"));
    stored.map_or(Value::Null, |stored| serde_json::from_slice(stored).unwrap())
}

fn has_key(rig: &Rig, name: &str) -> bool {
    rig.states[0].entity(&name.parse().unwrap()).unwrap().is_some()
}

fn raise_gate(rig: &mut Rig) {
    rig.census(&[7, 7, 7], 0);
    allowed(rig, &admin(), "osd require-osd-release 7");
}

#[test]
fn a_host_with_only_osds_cannot_read_the_backup_passphrase() {
    let mut rig = cluster(Release::SEVENTH);
    allowed(&mut rig, &admin(), "config-key set remote/safe passphrase");
    let plain = token(&mut rig, "");
    let host = join(&mut rig, &plain, "a", "osd");
    report(&mut rig, &host, &json!({ "roles": ["mgr", "nbd"], "has_cluster_key": true }));
    for line in [
        "config-key get remote/safe",
        "auth enroll mgr.a a",
        "auth enroll client.s3.a a",
        "auth enroll mds.a a",
        "auth enroll client.host.a a mgr",
        "auth set-host-roles a mgr",
        "config-key rm host/a/allowed-roles",
        "config-key get host/a/nbd-key",
        &format!("osd new {} --device {} --host b", uuid(1), uuid(2)),
    ] {
        refused(&mut rig, &host, line, ErrorKind::Denied);
    }
    allowed(&mut rig, &host, "auth set-host-roles a auto");
    assert_eq!(rig.states[0].keys()["host/a/allowed-roles"], r#"{"roles":[],"revocations":0}"#);

    allowed(&mut rig, &plain, "auth set-host-roles a mgr");
    allowed(&mut rig, &host, "auth enroll mgr.a a");
    refused(&mut rig, &"mgr.a".parse().unwrap(), "config-key get remote/safe", ErrorKind::Denied);
}

#[test]
fn the_first_report_narrows_the_join_of_an_earlier_program() {
    let mut rig = cluster(Release::SEVENTH);
    let (plain, narrow, monitor) = (token(&mut rig, ""), token(&mut rig, "--role s3"), token(&mut rig, "--monitor"));
    for (name, token, status, roles) in [
        ("a", &plain, json!({ "roles": [] }), json!([])),
        ("b", &plain, json!({}), json!(["mds", "mgr", "s3"])),
        ("c", &narrow, json!({ "has_cluster_key": true }), json!(["s3"])),
        ("d", &monitor, json!({ "roles": ["nbd"] }), json!(["nbd"])),
        ("e", &monitor, json!({ "has_cluster_key": true }), json!(["mds", "mgr", "mon", "nbd", "nfs", "s3"])),
    ] {
        let host = join(&mut rig, token, name, "");
        assert_eq!(record(&rig, name)["awaits_report"], true);
        for status in [status, json!({ "roles": ["nfs"] })] {
            report(&mut rig, &host, &status);
            assert_eq!(record(&rig, name), json!({ "roles": roles, "revocations": 0 }), "{name}");
        }
    }
}

#[test]
fn a_narrowed_token_gives_only_its_roles() {
    let mut rig = cluster(Release::SEVENTH);
    let narrow = token(&mut rig, "--role s3,nbd");
    assert_eq!(allowed(&mut rig, &narrow, "auth own-roles").output.iter().filter(|it| **it == b'"').count(), 4);
    let cause = refused(&mut rig, &narrow, "auth enroll client.host.a a mgr,s3", ErrorKind::Denied);
    assert!(cause.contains("lacks the role mgr: it allows only osd,s3,nbd") && !has_key(&rig, "client.host.a"));
    join(&mut rig, &narrow, "a", "auto");
    join(&mut rig, &narrow, "b", "");
    assert_eq!([&record(&rig, "a")["roles"], &record(&rig, "b")["roles"]], [&json!(["s3"]), &json!(["nbd", "s3"])]);
    allowed(&mut rig, &narrow, "auth set-host-roles b osd");
    assert_eq!(record(&rig, "b")["roles"], json!(["nbd", "s3"]), "a token takes no role away");
    for options in ["--role mon", "--role osd --monitor", "--role rgw"] {
        refused(&mut rig, &admin(), &format!("auth join-token {options}"), ErrorKind::Invalid);
    }
    refused(&mut Rig::new(), &admin(), "auth join-token --role osd", ErrorKind::Invalid);
}

#[test]
fn a_shared_token_does_not_get_the_key_of_a_host_that_has_joined() {
    let mut rig = cluster(Release::SEVENTH);
    let shared = token(&mut rig, "");
    join(&mut rig, &shared, "a", "osd");
    let host = join(&mut rig, &shared, "a", "osd");
    report(&mut rig, &host, &json!({ "roles": [] }));
    refused(&mut rig, &shared, "auth enroll client.host.a a", ErrorKind::Denied);

    rig.ask(EntityName::osd(OsdId(0)), boot(0, "b", 1, 0, 1 << 40));
    allowed(&mut rig, &admin(), &format!("config-key set host/b/dm-crypt/{} secret", uuid(0)));
    refused(&mut rig, &shared, "auth enroll client.host.b b", ErrorKind::Denied);
    let rejoin = token(&mut rig, "--rejoin b");
    join(&mut rig, &rejoin, "b", "osd");
}

#[test]
fn a_host_loses_the_keys_of_a_role_with_the_role() {
    let mut rig = cluster(Release::SEVENTH);
    let monitor = token(&mut rig, "--monitor");
    let host = join(&mut rig, &monitor, "a", "mon");
    report(&mut rig, &host, &json!({ "has_cluster_key": true, "monitor": "b" }));
    for line in ["auth enroll mgr.a a", "auth enroll client.s3.a a"] {
        allowed(&mut rig, &host, line);
    }
    for line in ["auth enroll mds.manual a", "auth add client.nbd.a", "config-key set host/a/nbd-key secret"] {
        allowed(&mut rig, &admin(), line);
    }
    let beacon = |rig: &mut Rig, name: &str| {
        let beacon = ControlRequest::ManagerBeacon {
            name: name.to_owned(),
            address: address(7000),
            nonce: BootNonce(1),
            digest: None,
        };
        rig.ask(EntityName::new(EntityKind::Mgr, name), beacon);
        rig.wait(std::time::Duration::from_secs(1));
    };
    beacon(&mut rig, "a");
    refused(&mut rig, &admin(), "auth set-host-roles a s3", ErrorKind::Exists);
    allowed(&mut rig, &admin(), "auth enroll mgr.b b");
    beacon(&mut rig, "b");
    let status = allowed(&mut rig, &admin(), "auth set-host-roles a s3").status;
    assert!(status.contains("revoked the keys of client.nbd.a, mgr.a; it stays an administrator"), "{status}");
    assert!(has_key(&rig, "client.s3.a") && has_key(&rig, "mds.manual") && !has_key(&rig, "mgr.a"));
    refused(&mut rig, &host, "auth enroll mds.manual a", ErrorKind::Denied);
    assert_eq!(rig.states[0].keys()["host/a/allowed-roles"], r#"{"roles":["s3"],"monitors":["b"],"revocations":1}"#);

    report(&mut rig, &host, &json!({ "monitor": "c" }));
    allowed(&mut rig, &host, "auth set-host-roles a osd");
    assert_eq!(record(&rig, "a"), json!({ "roles": [], "monitors": ["b"], "revocations": 2 }));
}

#[test]
fn the_gate_narrows_hosts_to_their_chosen_or_automatic_roles() {
    let mut rig = cluster(Release::SIXTH);
    allowed(&mut rig, &admin(), "config-key set host-planner/cluster 1");
    refused(&mut rig, &admin(), "auth join-token --role osd", ErrorKind::Invalid);
    let plain = token(&mut rig, "");
    let statuses = [
        ("plain", json!({ "roles": [] })),
        ("chosen", json!({ "roles": ["s3", "nfs"] })),
        ("leaving", json!({ "roles": [] })),
        ("automatic", json!({ "roles": null })),
        ("monitor", json!({ "roles": ["mon"], "has_cluster_key": true })),
    ];
    for (name, status) in &statuses {
        let host = join(&mut rig, &plain, name, "");
        report(&mut rig, &host, status);
        allowed(&mut rig, &host, &format!("auth enroll mgr.{name} {name}"));
        assert_eq!(record(&rig, name), Value::Null);
    }
    let late = join(&mut rig, &plain, "late", "");
    allowed(&mut rig, &admin(), r#"config-key set host/leaving/assignment {"roles":["mgr"]}"#);
    allowed(&mut rig, &admin(), r#"config-key set host/plain/allowed-roles {"roles":["mgr"],"monitors":["a"]}"#);
    raise_gate(&mut rig);
    assert_eq!(record(&rig, "plain"), json!({ "roles": [], "revocations": 1 }));
    let roles = ["chosen", "leaving", "automatic"].map(|name| record(&rig, name)["roles"].take());
    assert_eq!(roles, [json!(["nfs", "s3"]), json!(["mgr"]), json!(["mds", "mgr", "s3"])]);
    assert_eq!(record(&rig, "monitor")["roles"].as_array().unwrap().len(), 6);
    assert_eq!(statuses.map(|(name, _)| has_key(&rig, &format!("mgr.{name}"))), [false, false, true, true, true]);

    report(&mut rig, &late, &json!({ "roles": ["mds"] }));
    assert_eq!(record(&rig, "late")["roles"], json!(["mds"]));
    let host = join(&mut rig, &plain, "released-token", "mgr");
    allowed(&mut rig, &host, "auth enroll mgr.new released-token");
}

#[test]
fn without_a_planner_the_gate_narrows_only_hosts_that_joined_with_a_token() {
    let mut rig = cluster(Release::SIXTH);
    let plain = token(&mut rig, "");
    let (joined, workload) = (join(&mut rig, &plain, "joined", ""), join(&mut rig, &admin(), "workload", ""));
    raise_gate(&mut rig);
    refused(&mut rig, &joined, "auth enroll mgr.a joined", ErrorKind::Denied);
    allowed(&mut rig, &workload, "auth enroll mds.pod workload");
}
