//! Swaps, lists and watches of records.

use bytes::Bytes;
use types::{EntityName, OsdId};
use wire::{ControlMessage, ControlReply, ControlRequest, MessageReply, RecordRequest};

use super::{
    host_roles::allowed,
    rig::{Rig, admin, boot},
};
use crate::RecordWatch;

fn swap(rig: &mut Rig, expected: Option<&'static str>, value: Option<&'static str>) -> ControlMessage {
    let (expected, value) = (expected.map(Bytes::from), value.map(Bytes::from));
    let request = RecordRequest::Swap { key: "k".to_owned(), expected, value };
    ControlMessage::Record { id: rig.command_request("").id, request }
}

fn reply(rig: &mut Rig, call: ControlMessage) -> MessageReply {
    rig.message(&admin(), call).try_into().unwrap()
}

#[test]
fn of_two_swaps_in_one_entry_the_first_wins() {
    let mut rig = Rig::new();
    rig.held = true;
    let busy = ControlRequest::Command(rig.command_request("config-key set other 1"));
    rig.send(admin(), busy);
    let tokens = ["a", "b"].map(|value| {
        let call = swap(&mut rig, None, Some(value));
        rig.send_message(&admin(), call)
    });
    rig.held = false;
    rig.agree();
    let replies = tokens.map(|token| MessageReply::try_from(rig.answer(token).unwrap()).unwrap());
    assert_eq!(replies, [MessageReply::Swapped, MessageReply::Differs]);
    assert_eq!(rig.states[0].keys()["k"], "a");
    let removal = swap(&mut rig, Some("a"), None);
    assert_eq!(reply(&mut rig, removal), MessageReply::Swapped);
    assert!(!rig.states[0].keys().contains_key("k"));
}

/// The command is what the accessor sends if the repetition reaches an older monitor.
#[test]
fn a_swap_whose_reply_was_lost_takes_effect_once() {
    let mut rig = Rig::new();
    let first = swap(&mut rig, None, Some("a"));
    let ControlMessage::Record { id, .. } = first else { unreachable!() };
    assert_eq!(reply(&mut rig, first.clone()), MessageReply::Swapped);
    rig.command("config-key set k later");
    rig.elect();
    assert_eq!(reply(&mut rig, first), MessageReply::Swapped);
    let command = wire::CommandRequest { id, ..rig.command_request("config-key set k a") };
    assert!(matches!(rig.ask(admin(), ControlRequest::Command(command)), ControlReply::Answer(_)));
    assert_eq!(rig.states[0].keys()["k"], "later");
}

#[test]
fn a_digest_changes_with_the_watched_records_the_map_and_the_pending_key() {
    let mut rig = Rig::new();
    allowed(&mut rig, &admin(), "auth enroll client.host.a a");
    for osd in 0..3 {
        rig.ask(EntityName::osd(OsdId(osd)), boot(osd, "a", 1, osd.into(), 1 << 40));
    }
    allowed(&mut rig, &admin(), "osd pool create watched 1");
    let (host, patterns): (EntityName, _) = ("client.host.a".parse().unwrap(), ["host/a/request".to_owned()]);
    let mut watch = RecordWatch::default();
    for (line, changes) in [
        ("config-key set host/b/request 1", false),
        ("config-key set host/a/status {}", false),
        ("config-key set host/a/request 1", true),
        ("config-key rm host/a/request", true),
        ("osd set noout", true),
        ("osd pg-temp 1.0 2 1 0", false),
        ("osd unset noout", true),
        ("auth get-or-create-pending client.host.a", true),
    ] {
        let before = watch.digest(&rig.states[0], &host, &patterns).unwrap();
        allowed(&mut rig, &admin(), line);
        assert_eq!(watch.digest(&rig.states[0], &host, &patterns).unwrap() != before, changes, "{line}");
    }
}

#[test]
fn a_request_has_at_most_16_patterns() {
    let rig = Rig::new();
    let digest = |count| RecordWatch::default().digest(&rig.states[0], &admin(), &vec!["**".to_owned(); count]);
    assert!(digest(16).is_ok() && digest(17).is_err());
}

#[test]
fn each_osd_makes_room_for_its_own_records() {
    let mut rig = Rig::new();
    let missing = crate::KEYS_MAX - rig.states[0].keys().len();
    rig.store_all((0..missing).map(|number| format!("filler/{number}")), "");
    let refusal = rig.command("config-key set one 1");
    assert!(matches!(refusal, ControlReply::Failed(error) if error.message.contains("limit of 10000 keys")));
    rig.ask(EntityName::osd(OsdId(0)), boot(0, "a", 1, 0, 1 << 40));
    allowed(&mut rig, &admin(), "auth enroll osd.0 a");
}
