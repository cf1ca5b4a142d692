//! Objects that become copies of others, and steps that may fail, with one member driven by hand.

use std::time::Duration;

use bytes::Bytes;
use osd_pg::{CopiedObject, Event};
use types::{BootNonce, ClientId, Error, ErrorKind, ObjectName, OsdId, SnapshotId, limits};
use wire::{OpSuccess, StepSet, SubOp, SubOpResult};

use super::single::Single;

fn copy() -> SubOp {
    SubOp::CopyFrom { source: ObjectName::new("source"), snapshot: SnapshotId::HEAD, version: Some(7) }
}

fn text(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

fn source() -> CopiedObject {
    CopiedObject {
        size: 9,
        data: vec![(2, text("bytes"))],
        xattrs: [(b"x".to_vec(), text("attribute"))].into(),
        omap_header: text("header"),
        omap: vec![[(b"a".to_vec(), text("1"))].into(), [(b"b".to_vec(), text("2"))].into()],
    }
}

fn give(single: &mut Single, copied: Result<CopiedObject, Error>) {
    let (ticket, wanted) = single.copies.pop_front().expect("the group asked for it");
    assert_eq!((wanted.name, wanted.version), (ObjectName::new("source"), Some(7)));
    single.hear(Event::Copied { ticket, copied: copied.map(Box::new) });
}

fn look() -> Vec<SubOp> {
    let all = types::Extent { offset: 0, length: 100 };
    let keys = SubOp::OmapGet { after: Vec::new(), prefix: Vec::new(), keys_max: 10 };
    vec![SubOp::Read(all), SubOp::GetXattrs, SubOp::OmapGetHeader, keys]
}

fn results(success: OpSuccess) -> Vec<SubOpResult> {
    success.results
}

#[test]
fn a_copy_replaces_everything_and_keeps_its_place_in_the_order() {
    let mut single = Single::new();
    let old: Vec<SubOp> = vec![
        SubOp::WriteFull(text("something longer than the source")),
        SubOp::SetXattr { name: b"old".to_vec(), value: text("x") },
        SubOp::OmapSet([(b"old".to_vec(), text("x"))].into()),
    ];
    single.ask(1, old).expect("is made");
    let copying = single.send(1, vec![SubOp::AssertExists, copy()]);
    let behind = single.send(1, vec![SubOp::Append(text("!"))]);
    assert!(single.outcome(copying).is_none() && single.outcome(behind).is_none(), "the source is not here yet");
    let states: Vec<String> = single.pg.operations().into_iter().map(|operation| operation.state).collect();
    assert_eq!(states, ["waiting for the copy source", "waiting for earlier operations on the object"]);
    let long = Duration::from_secs(30);
    assert_eq!((single.pg.count_waiting(single.now, long), single.pg.count_waiting(single.now + long, long)), (0, 2));
    give(&mut single, Ok(source()));
    single.outcome(copying).expect("is answered").expect("is copied");
    single.outcome(behind).expect("is answered").expect("comes behind the copy");
    let seen = results(single.ask(1, look()).expect("is there"));
    assert_eq!(seen[0], SubOpResult::Data(text("\0\0bytes\0\0!")));
    assert_eq!(seen[1], SubOpResult::Xattrs(source().xattrs));
    assert_eq!(seen[2], SubOpResult::Data(text("header")));
    let SubOpResult::Omap(page) = &seen[3] else { panic!("{:?} is no omap", seen[3]) };
    assert_eq!(page.entries, [(b"a".to_vec(), text("1")), (b"b".to_vec(), text("2"))]);
}

#[test]
fn a_copy_that_cannot_be_changes_nothing_and_a_repeat_is_told_the_same() {
    let mut single = Single::new();
    single.one(1, SubOp::WriteFull(text("kept"))).expect("is made");
    let copying = single.send(1, vec![SubOp::Truncate(0), copy()]);
    give(&mut single, Err(Error::exists("it has another version")));
    let failure = single.outcome(copying).expect("is answered").expect_err("is refused");
    assert_eq!((failure.error.kind, failure.step), (ErrorKind::Exists, Some(1)));
    single.sequence -= 1;
    let again = single.send(1, vec![SubOp::Truncate(0), copy()]);
    assert_eq!(single.outcome(again).expect("is answered from memory").expect_err("as before"), failure);
    assert!(single.copies.is_empty(), "nothing was asked again");
    assert_eq!(single.one(1, look().remove(0)), Ok(SubOpResult::Data(text("kept"))));
}

/// Two objects that are made copies of each other at the same time must not wait for ever.
#[test]
fn a_read_for_a_copy_does_not_wait_for_a_write_that_waits_for_its_source() {
    let mut single = Single::new();
    single.one(1, SubOp::WriteFull(text("before"))).expect("is made");
    let copying = single.send(1, vec![copy()]);
    let other = ClientId::of_osd(OsdId(1), BootNonce(4)).0;
    assert_eq!(single.one(other, look().remove(0)), Ok(SubOpResult::Data(text("before"))));
    let client = single.send(2, vec![look().remove(0)]);
    assert!(single.outcome(client).is_none(), "a client's read keeps its place");
    give(&mut single, Ok(source()));
    single.outcome(copying).expect("is answered").expect("is copied");
    single.outcome(client).expect("is answered").expect("sees the copy");
}

#[test]
fn an_operation_copies_one_object_within_its_payload_and_calls_nothing_beside() {
    let mut single = Single::new();
    let call = SubOp::Call { class: "hello".into(), method: "say_hello".into(), input: Bytes::new() };
    for refused in [vec![copy(), copy()], vec![copy(), call], vec![copy(), SubOp::Rollback(SnapshotId(1))]] {
        let failure = single.ask(1, refused).expect_err("is refused");
        assert_eq!(failure.error.kind, ErrorKind::Invalid);
    }
    let largest = limits::OPERATION_PAYLOAD_BYTES_MAX;
    for (own, fits) in [(10, true), (11, false)] {
        let data = vec![(0, Bytes::from(vec![7; largest - 10]))];
        let copied = CopiedObject { size: largest as u64 - 10, data, ..CopiedObject::default() };
        let copying = single.send(1, vec![copy(), SubOp::Append(Bytes::from(vec![7; own]))]);
        give(&mut single, Ok(copied));
        assert_eq!(single.outcome(copying).expect("is answered").is_ok(), fits, "{own} bytes beside");
    }
}

#[test]
fn a_step_that_may_fail_changes_nothing_when_it_does_and_the_others_take_effect() {
    let mut single = Single::new();
    single.may_fail = StepSet(0b0111);
    let missing = SubOp::GetXattr(b"missing".to_vec());
    // Fails only after it has begun to change the object.
    let too_long = SubOp::Write { offset: limits::OBJECT_BYTES_MAX - 1, data: text("xx") };
    let exclusive = SubOp::Create { exclusive: true };
    let steps = vec![exclusive.clone(), missing, too_long, SubOp::Append(text("end"))];
    let first = single.ask(1, steps.clone()).expect("succeeds");
    let kind = |result: &SubOpResult| match result {
        SubOpResult::Failed(error) => Some(error.kind),
        _ => None,
    };
    let kinds = |success: &OpSuccess| success.results.iter().map(kind).collect::<Vec<_>>();
    let expected = [None, Some(ErrorKind::NotFound), Some(ErrorKind::Invalid), None];
    assert_eq!(kinds(&first), expected);
    single.sequence -= 1;
    assert_eq!(kinds(&single.ask(1, steps).expect("is answered from memory")), expected, "a repeat is told the same");
    single.may_fail = StepSet::default();
    assert_eq!(single.one(1, look().remove(0)), Ok(SubOpResult::Data(text("end"))));
    single.may_fail = StepSet(1);
    let call = SubOp::Call { class: "hello".into(), method: "say_hello".into(), input: Bytes::new() };
    let failure = single.ask(1, vec![exclusive, call]).expect_err("a class behind such a step");
    assert_eq!(failure.error.kind, ErrorKind::Invalid);
}
