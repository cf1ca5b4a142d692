//! Golden bytes of what replication stores and sends, since release 4.

use client::classes::s3_index::Tag;

use super::{
    Configuration, Destination, Rule,
    backlog::{Entry, Failure, Lag, Record, Scan, Stream},
    continuity::{Continuity, Succession},
    replica::{Message, Receipt, Replica, SentPart, Step, Tombstone},
    state::{Origin, Phase, Progress, State},
};
use crate::{
    garbage::Garbage,
    objects::{
        Version,
        golden::{bytes, check},
        records,
    },
    outbox,
};

const TAG: Tag = Tag { writer: 300, sequence: 2 };

#[test]
fn records_of_a_bucket_index() {
    let progress =
        Progress { destination: 4, phase: Phase::Data, since_ms: 5, queued_ms: 6, remote_id: Some("r".into()) };
    let (origin, progress) = (Origin::Replica(1), vec![progress]);
    let replication = State { origin, tags_ms: 2, hold_ms: 3, is_retention_changed: true, is_matched: false, progress };
    let plain = Version::default().to_value().unwrap();
    let version = Version { foreign_id: Some("f".into()), replication, ..Version::default() };
    let value = version.to_value().unwrap();
    assert_eq!((plain[0], value[0]), (1, 17));
    assert_eq!(value[9..], [&plain[9..], &bytes("02 010166 0201 02 03 01 00 01 04010506010172")].concat());
    let read = Version::of_record(&records::version_key("k", 0), &value).unwrap();
    assert_eq!(read, Version { guard: value[..9].to_vec(), ..version });
    check([Phase::Done, Phase::Data, Phase::Metadata, Phase::Failed], "00 01 02 03");
    check([Origin::Client, Origin::Lifecycle], "00 01");
    assert_eq!(records::tombstone_key("k", "abc"), bytes("6f6c00 64 ba7816bf8f01cfea414140de5dae2223"));
    check(Tombstone { modified_ms: 7, etag: "e".into() }, "07 0165");
    check(Garbage::Tombstone { index: "i".into(), record: vec![1], guard: vec![2] }, "03 0169 0101 0102");
}

#[test]
fn rules_and_backlogs() {
    let destination = Destination { remote: "r".into(), bucket: "b".into() };
    assert_eq!(destination.id(), 0xd443_6606_b40c_60fe);
    let rule = Rule {
        id: "i".into(),
        prefix: "p".into(),
        tags: [("a".into(), "b".into())].into(),
        destination,
        sends_markers: true,
        sends_existing: false,
        sends_kms_objects: true,
        sends_replica_changes: false,
        storage_class: Some("s".into()),
        kms_key: Some("k".into()),
        account: Some("o".into()),
        lag_minutes: 15,
    };
    let rules = Configuration { generation: 1, resync_ms: 2, rules: vec![rule], document: "d".into() };
    check(rules, "01 02 01 0169 0170 0101610162 01720162 01000100 010173 01016b 01016f 0f 0164");
    let stream = Stream { bucket: "b".into(), bucket_id: TAG, destination: 4 };
    assert_eq!(stream.key(b'w'), bytes("77 000000000000012c0000000000000002 0000000000000004"));
    let entry = Entry { since_ms: 5, position: 6, key: "abc".into(), rule: "i".into() };
    assert_eq!(entry.id(), bytes("65 0000000000000005 0000000000000006 ba7816bf8f01cfea"));
    check(outbox::Message::Replicate(stream.clone(), entry), "02 0162ac020204 05 06 03616263 0169");
    let failure = Some(Failure { since_ms: 8, message: "m".into(), is_transient: true });
    let record = Record { stream, due_ms: 5, nonce: 6, cursor: vec![7], failure, failed: 9 };
    check(record, "0162ac020204 05 06 0107 0108016d01 09");
    let (cursor, dropped) = (Some(vec![3]), [("i".into(), Lag { changes: 4, oldest_ms: 5 })].into());
    let scan = Scan { generation: 1, resync_ms: 2, is_full: true, cursor, repeats: false, dropped, failed: 6 };
    check(scan, "01 02 01 010103 00 0101690405 06");
}

#[test]
fn messages_between_clusters() {
    let (id, etag) = ("i".into(), "e".into());
    let mut replica = Replica {
        id,
        position: 1,
        nonce: 2,
        size: 3,
        etag,
        modified_ms: 4,
        tags_ms: 5,
        hold_ms: 6,
        ..Replica::default()
    };
    replica.extension.tags.insert("a".into(), "b".into());
    let sent = "0169 01 02 00 03 0165 04 0000 00 0000000000000000000000 00 0101610162 05 06";
    check(Message { replica, step: Step::Update }, &format!("{sent} 00"));
    let part = SentPart { number: 1, size: 2, etag: "e".into(), checksum: None, salt: None };
    check([Step::Store { salt: None }, Step::Begin, Step::Part { upload: TAG, part }], "0100 02 03ac0202 010201650000");
    check(Step::Complete { upload: TAG, numbers: vec![1] }, "04 ac0202 0101");
    check(Step::Succeed(Succession { source: 1, old: Some(2), new: 3 }), "05 01 0102 03");
    check(Continuity { resync_ms: 1, confirmed: Some(2), offered: None, has_diverged: true }, "01 0102 00 01");
    check(vec![(1_u64, 2_u64)], "01 01 02");
    check([Receipt::Done, Receipt::Missing, Receipt::Upload { upload: TAG, numbers: vec![1] }], "00 01 02ac02020101");
}
