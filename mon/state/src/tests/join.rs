//! A host that joins: what a token allows, and until when.

use std::time::Duration;

use auth::JoinToken;
use serde_json::Value;
use types::{EntityName, ErrorKind};
use wire::{CommandAnswer, ControlReply, ControlRequest};

use super::rig::Rig;

const UUID: &str = "00000000-0000-4000-8000-000000000001";

fn answer(reply: ControlReply) -> CommandAnswer {
    match reply {
        ControlReply::Answer(answer) => answer,
        other => panic!("no answer: {other:?}"),
    }
}

fn output(reply: ControlReply) -> Value {
    serde_json::from_slice(&answer(reply).output).expect("JSON")
}

fn kind(reply: &ControlReply) -> Option<ErrorKind> {
    match reply {
        ControlReply::Failed(error) => Some(error.kind),
        _ => None,
    }
}

/// A cluster that works, and a token's holder.
fn rig_with_token(command: &str) -> (Rig, EntityName) {
    let mut rig = Rig::new();
    rig.wait(Duration::from_secs(1));
    let made = answer(rig.command(command));
    let value: Value = serde_json::from_slice(&made.output).expect("JSON");
    let text = value["token"].as_str().expect("a token");
    assert!(!made.status.contains(text), "what goes into the log has no secret");
    let token: JoinToken = text.parse().expect("a whole token");
    assert_eq!(token.cluster, rig.map().cluster);
    (rig, token.entity())
}

#[test]
fn a_token_allows_what_a_host_needs_and_nothing_else() {
    let (mut rig, host) = rig_with_token("auth join-token");
    let ControlReply::ClusterKey(key) = rig.ask(host.clone(), ControlRequest::GetClusterKey) else {
        panic!("a host gets the key");
    };
    assert_eq!(key.bytes[..], [8; 32]);
    let mut ask = |line: &str| {
        let request = ControlRequest::Command(rig.command_request(line));
        rig.ask(host.clone(), request)
    };
    let first = output(ask(&format!("osd new {UUID}")));
    assert_eq!(first["osdid"], 0);
    assert_eq!(output(ask(&format!("osd new {UUID}"))), first, "one uuid has one number");
    for refused in ["osd tree", "auth ls", "osd out 0", "auth join-token"] {
        assert_eq!(kind(&ask(refused)), Some(ErrorKind::Denied), "{refused}");
    }
}

#[test]
fn who_has_no_right_to_join_gets_no_key() {
    let (mut rig, _) = rig_with_token("auth join-token");
    assert!(answer(rig.command("auth get-or-create client.reader mon 'allow rw'")).output.len() > 2);
    let reply = rig.ask("client.reader".parse().expect("a name"), ControlRequest::GetClusterKey);
    assert_eq!(kind(&reply), Some(ErrorKind::Denied));
}

#[test]
fn a_token_ends_by_itself_or_is_taken_back() {
    let (mut rig, host) = rig_with_token("auth join-token --ttl 10min");
    rig.wait(Duration::from_secs(599));
    assert!(matches!(rig.ask(host.clone(), ControlRequest::GetClusterKey), ControlReply::ClusterKey(_)), "just inside");
    rig.wait(Duration::from_secs(1));
    assert_eq!(kind(&rig.ask(host, ControlRequest::GetClusterKey)), Some(ErrorKind::Denied), "just outside");

    let (mut rig, host) = rig_with_token("auth join-token");
    answer(rig.command(&format!("auth rm {host}")));
    assert_eq!(kind(&rig.ask(host, ControlRequest::GetClusterKey)), Some(ErrorKind::Denied));
}

#[test]
fn a_new_osd_is_told_from_those_that_exist() {
    let mut rig = Rig::new();
    rig.wait(Duration::from_secs(1));
    for (osd, host) in [(0, "a"), (1, "a")] {
        rig.ask(EntityName::osd(types::OsdId(osd)), super::rig::boot(osd, host, 1, u64::from(osd), 1 << 40));
    }
    assert_eq!(output(rig.command(&format!("osd new {UUID}")))["osdid"], 2);
    assert_eq!(kind(&rig.command("osd new nonsense")), Some(ErrorKind::Invalid));
}

#[test]
fn only_a_token_for_that_host_gets_the_key_of_a_reinstalled_host() {
    let (mut rig, plain) = rig_with_token("auth join-token");
    let key = output(rig.command("auth enroll client.host.a a"));
    answer(rig.command("auth enroll client.host.b b"));
    assert_eq!(kind(&rig.command("auth join-token --rejoin c")), Some(ErrorKind::NotFound));
    let made = output(rig.command("auth join-token --rejoin a"));
    let token: EntityName = made["entity"].as_str().unwrap().parse().unwrap();
    let mut enroll = |asker: &EntityName, arguments: &str| {
        let request = ControlRequest::Command(rig.command_request(&format!("auth enroll {arguments}")));
        rig.ask(asker.clone(), request)
    };
    assert_eq!(kind(&enroll(&plain, "client.host.a a")), Some(ErrorKind::Denied));
    assert_eq!(kind(&enroll(&token, "client.host.b b")), Some(ErrorKind::Denied));
    assert_eq!(output(enroll(&token, "client.host.a a")), key);
    assert!(output(rig.command("auth rm-host a"))["removed"].as_array().unwrap().contains(&made["entity"]));
}
