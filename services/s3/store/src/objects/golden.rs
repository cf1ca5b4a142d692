//! Golden bytes of the records of release 3. A change here needs a new version of the record.

use std::fmt::Debug;

use client::classes::s3_index::{Blob, Conversion, Data, Tag, decode, encode};
use serde::{Serialize, de::DeserializeOwned};

use super::records::{self, IndexOwner, Part, Placement, Upload, Version, VersionId};
use crate::{
    buckets::{self, Record, Versioning},
    directory,
    encryption::{BlocksCustomerKeys, BucketDefault, Envelope, KeySource, Keyring, NamedKey},
    garbage::{Cleanup, Garbage},
    legacy::conversion::{Attempt, Progress},
    lifecycle::{
        self, Pass,
        rules::{Filter, Form, Noncurrent, Rule, When},
    },
    lock::{self, Lock, Mode, Period, Retention},
    options::Options,
    outbox::Message,
    queue,
    table::Schema,
    write_intents::WriterExtension,
};

const TAG: Tag = Tag { writer: 300, sequence: 2 };
const BLOB: Blob = Blob { tag: TAG, size: 5, piece_bytes: 6 };
const SALT: &str = "01 09090909090909090909090909090909";

pub(crate) fn bytes(hexadecimal: &str) -> Vec<u8> {
    hex::decode(hexadecimal.replace(' ', "")).unwrap()
}

/// `hexadecimal` is the encoding after the version byte.
#[track_caller]
pub(crate) fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T, hexadecimal: &str) {
    let expected = bytes(&format!("01{hexadecimal}"));
    assert_eq!(hex::encode(encode(&value)), hex::encode(&expected), "{value:?}");
    assert_eq!(decode::<T>(&expected).unwrap(), value);
}

#[test]
fn records_of_a_bucket_index() {
    let placement = Placement { pool: Some(4), salt: Some([9; 16]) };
    let mut version = Version {
        id: VersionId::Unique { position: 1, nonce: 2 },
        data: Data::Blob(BLOB),
        placement,
        unused_parts: vec![3],
        size: 5,
        etag: "e".into(),
        modified_ms: 7,
        access: vec![8],
        lock: Lock { retention: Some(Retention { mode: Mode::Compliance, until_ms: 9 }), legal_hold: Some(true) },
        encryption: Some(Envelope { source: KeySource::Server { version: 1 }, wrapped: vec![6] }),
        ..Version::default()
    };
    version.attributes.extension.tags.insert("a".into(), "b".into());
    let stored = format!(
        "010102 00 01ac02020506 0104 {SALT} 0103 05 0165 07 0108 010109 0101 0101010106 0000000000000000000000 00 0101610162"
    );
    check(version.clone(), &stored);
    let read = Version::of_record(&records::version_key("k", 1), &bytes(&format!("01 0102030405060708 01{stored}")));
    assert_eq!(read.unwrap(), Version { position: 1, guard: bytes("010102030405060708"), ..version.clone() });
    assert_eq!(Version { is_marker: true, ..Version::default() }.to_value().unwrap()[0], 3);
    assert_eq!(Version { is_marker: true, is_counted: true, ..Version::default() }.to_value().unwrap()[0], 35);
    let upload = Upload { id: TAG, started_ms: 7, size: 5, checksum: None, object: version, guard: Vec::new() };
    check(upload, &format!("ac0202 07 05 00 {stored}"));
    let part = Part { number: 3, placement, size: 5, etag: "e".into(), modified_ms: 7, ..Part::default() };
    check(part, &format!("03 00 0104 {SALT} 05 0165 07 00"));
    let named = KeySource::Named { key_id: "k".into(), version: 2, context: Some("c".into()) };
    check((VersionId::Null, Mode::Governance, KeySource::Customer, named), "00 00 00 02016b02010163");
    const ID: &str = "000000000000012c 0000000000000002";
    assert_eq!(records::version_key("k", 1), bytes("6f6c00 61 fffffffffffffffe"));
    assert_eq!(records::null_key("k"), bytes("6f6c00 6e"));
    assert_eq!(records::part_key("k", TAG, 3), bytes(&format!("6f6c00 70 {ID} 0003")));
    assert_eq!(records::upload_key("k", TAG), bytes(&format!("6f6c00 75 {ID}")));
    assert_eq!(records::listed_upload_key(b"k", TAG), bytes(&format!("756c00 {ID}")));
    assert_eq!(records::index_name(TAG, 1), "b.12c-2.1");
    let owner = IndexOwner { index: "i".into(), key: "k".into(), part: Some((TAG, 3)) };
    assert_eq!(records::encode_second(&owner), bytes("02 0169 016b 01ac020203"));
}

#[test]
fn records_of_a_migration_in_release_4() {
    let version = Version { foreign_id: Some("id".into()), ..Version::default() };
    let value = version.to_value().unwrap();
    assert_eq!(value[9..], [&encode(&Version::default())[..], &bytes("01 026964")].concat());
    let read = Version::of_record(&records::version_key("k", 0), &value).unwrap();
    assert_eq!(read, Version { guard: value[..9].to_vec(), ..version });
    assert_eq!(records::foreign_key("k", "id"), bytes("6f6c00 66 a56145270ce6b3bebd1dd012b7394867"));
    check(super::migrated::Migration { source: "s".into(), is_finished: true }, "0173 01");
    check(super::migrated::Retained { first_ms: 1, last_ms: 2 }, "01 02");
    check(BlocksCustomerKeys(true), "01");
}

#[test]
fn records_of_inline_data_in_release_4() {
    let data = Data::Blob(Blob { tag: Tag { writer: 0, sequence: 2 }, size: 5, piece_bytes: 0 });
    let version = Version { data, size: 5, foreign_id: Some("id".into()), ..Version::default() };
    let value = Version { inline: Some("bytes".into()), ..version.clone() }.to_value().unwrap();
    let expected = "02 00 00 0100020500 0000 00 05 00 00 00 0000 00 0000000000000000000000 0000 01026964";
    assert_eq!(hex::encode(&value[9..]), hex::encode(bytes(expected)));
    let read = Version::of_record(&records::version_key("k", 0), &value).unwrap();
    assert_eq!(read, Version { guard: value[..9].to_vec(), ..version });
    assert!(records::record::<Version>(&value).is_err(), "an older gateway must refuse the record");
    check(crate::inline::InlineOptions { object_bytes: 2, pool_bytes: Some(3) }, "02 0103");
}

#[test]
fn records_of_the_meta_pool() {
    let (owner, region) = ("u".into(), Some("r".into()));
    let record =
        Record { id: TAG, owner, created_ms: 7, region, attempt: 1, former_shards: 11, removals: 2, is_removing: true };
    assert_eq!(records::encode_second(&record), bytes("02 ac0202 0175 07 010172 01 0b 02 01"));
    check([Versioning::Never, Versioning::Enabled, Versioning::Suspended], "00 01 02");
    check(
        (Attempt { number: 1, progress: Progress::Running(7) }, Progress::Cancelled, Progress::Done),
        "01 0007 01 02",
    );
    check([Conversion::Track(1), Conversion::Freeze(1), Conversion::Cancel(1)], "0001 0101 0201");
    check(
        (lock::Configuration { default: Some((Mode::Compliance, Period::Days(2))) }, Period::Years(3)),
        "01010002 0103",
    );
    check(BucketDefault { uses_kms: true, key_id: Some("k".into()), bucket_key: Some(false) }, "01 01016b 0100");
    check(WriterExtension { release: types::Release::THIRD, pins: vec![TAG] }, "03 01ac0202");
    let storage_classes = [("C".into(), Some(4))].into();
    check(Options { leaf_keys: 2, lifecycle_day_ms: 3, storage_classes, pools: vec![4] }, "02 03 0101430104 0104");
    let keys = [("k".into(), NamedKey { created_ms: 7, is_enabled: true, versions: vec![vec![9]] })].into();
    check(Keyring { master: Some(5), keys }, "0105 01016b 07 01 010109");
}

#[test]
fn records_of_release_4() {
    check(crate::users::UserState { incarnation: 2, is_suspended: true }, "02 01");
    assert_eq!([crate::encryption::BLOCKS_CUSTOMER_KEYS, buckets::REVISION], ["blocks-sse-c", "revision"]);
    check(BlocksCustomerKeys(true), "01");
    check(BlocksCustomerKeys(false), "00");
}

#[test]
fn entries_of_partitions() {
    let placed = |schema: &Schema, key: &[u8], value: &[u8]| -> Vec<String> {
        let placed = (schema.place)(key, &value.to_vec().into()).unwrap();
        placed
            .iter()
            .map(|(at, key, value)| format!("{} {} {}", at.0, key.escape_ascii(), hex::encode(value)))
            .collect()
    };
    for key in [b"bphotos".as_slice(), b"i\0\x01", b"oada\0photos", b"sphotos\0acl"] {
        assert_eq!(placed(&buckets::SCHEMA, key, b"photos"), [format!("4 {} 70686f746f73", key.escape_ascii())]);
    }
    assert_eq!(placed(&buckets::SCHEMA, b"y9", b""), ["25 y9 "]);
    assert_eq!(placed(&queue::SCHEMA, b"t9", b""), ["1 t9 "]);
    assert_eq!(
        placed(&directory::SCHEMA, b"kAK", b"\x01\x03ada\x02AK\x00\x07"),
        ["13 kAK 010361646102414b0007", r"13 oada\x00AK ", "5 cAK 010d00"]
    );
    assert_eq!(placed(&directory::SCHEMA, b"pada", b"\x01\x00\x01\x02A@")[1], r"13 ea@\x00ada ");
    assert_eq!(placed(&directory::SCHEMA, b"u123456789012", b"")[1], "11 m123456789012 010a00");
}

#[test]
fn tasks_and_messages() {
    let parts = Garbage::Parts { index: "i".into(), key: "k".into(), upload: TAG, only: Some(vec![3]) };
    check([Message::Garbage(parts), Message::Event(vec![9])], "00 01 0169 016b ac0202 010103 01 0109");
    check(Garbage::Blob { pool: Some(4), blob: BLOB, pin: TAG }, "00 0104 ac02020506 ac0202");
    check(Garbage::Orphan { pool: None, tag: TAG, pin: TAG }, "02 00 ac0202 ac0202");
    let purge = Cleanup::Purge { index: "i".into(), bucket: TAG, shards: 11 };
    let tasks = [Cleanup::Destroy("i".into()), purge, Cleanup::RetireShards { bucket: TAG, shards: 11 }];
    check(tasks, "000169 010169ac02020b 02ac02020b");
    check(Pass { bucket: "b".into(), id: TAG, generation: 5, after: "k".into() }, "0162 ac0202 05 016b");
}

#[test]
fn lifecycle_rules() {
    let tags = [("a".into(), "b".into())].into();
    let noncurrent = Noncurrent { days: Some(5), newer_versions: Some(6) };
    let rule = Rule {
        id: "i".into(),
        is_enabled: true,
        filter: Filter { form: Form::And, prefix: Some("p".into()), tags, larger_than: Some(1), smaller_than: Some(2) },
        expiration: Some(When::Days(3)),
        removes_markers: Some(false),
        transitions: vec![(When::Date(4), "C".into())],
        noncurrent_expiration: Some(noncurrent),
        noncurrent_transitions: vec![(noncurrent, "D".into())],
        abort_after_days: Some(7),
    };
    check(
        lifecycle::Configuration { generation: 9, rules: vec![rule], skips_small_objects: true },
        "09 01 0169 01 01 010170 0101610162 0101 0102 010003 0100 0101040143 0101050106 01010501060144 0107 01",
    );
    check([Form::Filter, Form::Prefix], "00 02");
}
