//! The permissions that commands declare are the permissions that the monitors enforce.

use auth::Permissions;
use serde_json::Value;
use types::{EntityName, ErrorKind};
use wire::{ControlReply, ControlRequest};

use super::rig::Rig;
use crate::commands::all;

fn client(rig: &mut Rig, id: &str, capabilities: &str) -> EntityName {
    let reply = rig.command(&format!("auth get-or-create client.{id} mon '{capabilities}'"));
    assert!(matches!(reply, ControlReply::Answer(_)), "{reply:?}");
    format!("client.{id}").parse().unwrap()
}

fn ask(rig: &mut Rig, client: &EntityName, line: &str) -> ControlReply {
    let request = ControlRequest::Command(rig.command_request(line));
    rig.ask(client.clone(), request)
}

#[test]
fn each_kind_of_permission_is_enforced() {
    let mut rig = Rig::new();
    let lines = [
        "osd tree",
        "osd set noout",
        "mon backup",
        "auth join-token",
        "config-key get mgr/dashboard/password",
        "config-key set mgr/dashboard/role/ada admin",
    ];
    for (id, capabilities, expected) in [
        ("r", "allow r", [true, false, false, false, false, false]),
        ("rw", "allow rw", [true, true, false, false, false, false]),
        ("rx", "allow rx", [true, false, true, false, true, false]),
        ("rwx", "allow rwx", [true, true, true, true, true, true]),
        ("osd", "allow service osd rwx", [true, true, false, false, false, false]),
        ("auth", "allow service auth rwx", [false, false, false, true, false, false]),
    ] {
        let client = client(&mut rig, id, capabilities);
        let is_allowed = |line| !matches!(ask(&mut rig, &client, line), ControlReply::Failed(error) if error.kind == ErrorKind::Denied);
        assert_eq!(lines.map(is_allowed), expected, "{capabilities}");
    }
}

#[test]
fn an_ordinary_client_guards_no_foreign_pool_and_poses_as_no_daemon() {
    let mut rig = Rig::new();
    rig.command("osd pool create own 1");
    rig.command("osd pool create foreign 1");
    rig.command("auth get-or-create client.tenant mon 'allow r' osd 'allow r pool=own namespace=a'");
    let tenant = "client.tenant".parse().unwrap();
    for line in ["mon announce image 1 disk 1 2", "mon watch job one"] {
        assert!(matches!(ask(&mut rig, &tenant, line), ControlReply::Answer(_)), "{line}");
    }
    let mut output = |line| match rig.command(line) {
        ControlReply::Answer(reply) => serde_json::from_slice::<Value>(&reply.output).unwrap(),
        other => panic!("{other:?}"),
    };
    assert_eq!(
        ["osd pool in-use own", "osd pool in-use foreign"].map(|line| output(line)["in_use"] == true),
        [true, false]
    );
    assert_eq!(output("versions").get("job"), None);
}

#[test]
fn no_command_reveals_a_key_without_the_x_permission() {
    let mut rig = Rig::new();
    let client = client(&mut rig, "rw", "allow rw");
    let ControlReply::Answer(reply) = rig.command("auth get-key client.rw") else { panic!("the client has a key") };
    let reply: Value = serde_json::from_slice(&reply.output).unwrap();
    let text = reply["key"].as_str().unwrap();
    let key = rig.states[0].entity(&client).unwrap().unwrap().key;
    let mut revealing = Vec::new();
    for spec in all() {
        for line in [spec.prefix.to_owned(), format!("{} client.rw", spec.prefix)] {
            // `auth rm` and `auth rotate` would end the test's key.
            let is_destructive = ["auth rm", "auth del", "auth rotate"].contains(&spec.prefix);
            let Some(ControlReply::Answer(reply)) = (!is_destructive).then(|| rig.command(&line)) else { continue };
            let holds = |secret: &[u8]| reply.output.windows(secret.len()).any(|window| window == secret);
            if holds(text.as_bytes()) || holds(key.expose()) {
                assert!(spec.permission.needs.contains(Permissions::EXECUTE), "`{line}` reveals a key");
                revealing.push(spec.prefix);
            }
        }
    }
    assert!(revealing.contains(&"auth ls") && revealing.contains(&"mon backup"), "{revealing:?}");
}

#[test]
fn the_keys_of_a_host_are_for_that_host_and_not_for_ordinary_clients() {
    let mut rig = Rig::new();
    let [own, other] = ["a", "b"].map(|host| {
        assert!(matches!(rig.command(&format!("auth enroll client.host.{host} {host}")), ControlReply::Answer(_)));
        format!("client.host.{host}").parse::<EntityName>().unwrap()
    });
    let clients = [own, other, client(&mut rig, "rw", "allow rw")];
    let reads = ["nbd-key", "nfs-key"].map(|key| {
        rig.command(&format!("config-key set host/a/{key} secret"));
        format!("get host/a/{key}")
    });
    let key = "host/a/dm-crypt/00000000-0000-4000-8000-000000000001";
    for line in [format!("set {key} secret"), format!("get {key}"), format!("rm {key}")].into_iter().chain(reads) {
        let is_allowed =
            |client| matches!(ask(&mut rig, client, &format!("config-key {line}")), ControlReply::Answer(_));
        assert_eq!(clients.each_ref().map(is_allowed), [true, false, false], "{line}");
    }
}
