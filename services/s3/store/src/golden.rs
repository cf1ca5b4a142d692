//! Golden bytes of every stored record and of every index call. Gateways and OSDs of different releases read them, so a
//! change here needs a new version.

use std::{collections::BTreeMap, fmt::Debug};

use client::classes::s3_index::{
    self as index, Blob, Change, Condition, Content, Data, Garbage, ListPage, ListQuery, Listed, Outcome, Shard, Tag,
    Upload, decode, encode,
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    attributes::{Attributes, Extension, PartAttributes, UploadAttributes},
    blobs::{Owner, Place},
    buckets::Bucket,
    checksum::{Algorithm, Checksum, Scope},
    cors::Rule,
    users::{Profile, User, UserKey},
    write_intents::{WriterRecord, record_key},
};

const TAG: Tag = Tag { writer: 300, sequence: 2 };
const BLOB: Data = Data::Blob(Blob { tag: TAG, size: 5, piece_bytes: 4 << 20 });
const CONTENT: &str = "01ac02020580808002 05 0165 07 0109";
const ATTRIBUTES: &str = "010174 010165 01016c 010164 010163 01d00f 010172 010173 01016b0176 0104010178 020503";
const EXTENSION: &str = "01 010130 0101610162";

fn bytes(hexadecimal: &str) -> Vec<u8> {
    hex::decode(hexadecimal.replace(' ', "")).unwrap()
}

/// `hexadecimal` is the encoding after the version byte.
#[track_caller]
fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T, hexadecimal: &str) {
    let expected = bytes(&format!("01{hexadecimal}"));
    assert_eq!(hex::encode(encode(&value)), hex::encode(&expected), "{value:?}");
    assert_eq!(decode::<T>(&expected).unwrap(), value);
}

fn content() -> Content {
    Content { data: BLOB, size: 5, etag: "e".into(), modified_ms: 7, attributes: vec![9] }
}

fn attributes() -> Attributes {
    Attributes {
        content_type: Some("t".into()),
        content_encoding: Some("e".into()),
        content_language: Some("l".into()),
        content_disposition: Some("d".into()),
        cache_control: Some("c".into()),
        expires_ms: Some(1000),
        website_redirect: Some("r".into()),
        storage_class: Some("s".into()),
        metadata: BTreeMap::from([("k".into(), "v".into())]),
        checksum: Some(Checksum { algorithm: Algorithm::Sha256, scope: Scope::Composite, value: "x".into() }),
        part_sizes: vec![5, 3],
        extension: Extension::default(),
    }
}

#[test]
fn records_of_the_meta_and_data_pools() {
    check(User { name: "u".into(), created_ms: 7 }, "0175 07");
    check(UserKey { user: "u".into(), access: "a".into(), secret: "s".into(), created_ms: 7 }, "0175 0161 0173 07");
    check(Profile { display_name: Some("n".into()), email: Some("e".into()) }, "01016e 010165");
    let bucket = Bucket { name: "b".into(), id: TAG, owner: "u".into(), created_ms: 7, shards: 11, removal: Some(TAG) };
    check(bucket, "0162 ac0202 0175 07 0b 01ac0202");
    check(
        WriterRecord { name: "n".into(), endpoint: "e".into(), beat: 3, ranges: vec![(1, 9)] },
        "016e 0165 03 010109",
    );
    check(Owner { shard: "s".into(), place: Place::Entry(b"k".into()) }, "0173 00016b");
    check(Owner { shard: "s".into(), place: Place::Part(TAG, 3) }, "0173 01ac020203");
    assert_eq!(record_key(300), bytes("000000000000012c"));
    assert_eq!(TAG.to_string(), "12c-2");
}

#[test]
fn records_of_the_index_pool() {
    check(content(), CONTENT);
    check(
        Upload { key: b"k".into(), id: TAG, started_ms: 7, revision: 3, attributes: vec![9] },
        "016b ac0202 07 03 0109",
    );
    check(Shard { closed: Some(TAG), garbage_next: 3, objects: 4, bytes: 5 }, "01ac0202 03 04 05");
    let garbage = Garbage { data: vec![Data::Nothing, BLOB, Data::Parts { upload: TAG, count: 3 }] };
    check(garbage, "03 00 01ac02020580808002 02ac020203");
    check(attributes(), ATTRIBUTES);
    check(PartAttributes { checksum: attributes().checksum }, "0104010178");
    check([Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme, Algorithm::Sha1], "00 01 02 03");
    let list = |text: &str| vec![text.to_owned()];
    let (id, max_age_seconds) = (Some("i".into()), Some(3));
    let rule =
        Rule { id, origins: list("o"), methods: list("m"), headers: list("h"), exposed: list("e"), max_age_seconds };
    check(vec![rule], "01 010169 01016f 01016d 010168 010165 0106");
    assert_eq!(index::entry_key(b"k"), b"ok");
    assert_eq!(index::upload_key(b"k", TAG), bytes("756b00 000000000000012c 0000000000000002"));
    assert_eq!(index::part_key(TAG, 3), bytes("70 000000000000012c 0000000000000002 0003"));
}

#[test]
fn extended_attributes_stay_readable_by_the_first_release() {
    let extension = Extension { expires: Some("0".into()), tags: BTreeMap::from([("a".into(), "b".into())]) };
    let extended = Attributes { extension, ..attributes() };
    for (object, suffix) in [(attributes(), ""), (extended, EXTENSION)] {
        let stored = bytes(&format!("01{ATTRIBUTES}{suffix}"));
        assert_eq!(object.to_bytes(), stored);
        assert_eq!(Attributes::from_bytes(&stored).unwrap(), object);
        assert_eq!(decode::<Attributes>(&stored).unwrap(), attributes());
        assert_eq!(index::storage_class(&stored), Some("s"));
        let upload = UploadAttributes { object, checksum: Some((Algorithm::Crc32c, Scope::Whole)) };
        let stored = bytes(&format!("01{ATTRIBUTES}010100{suffix}"));
        assert_eq!(upload.to_bytes(), stored);
        assert_eq!(UploadAttributes::from_bytes(&stored).unwrap(), upload);
        assert_eq!(decode::<UploadAttributes>(&stored).unwrap().checksum, upload.checksum);
    }
    assert_eq!(index::storage_class(&Attributes::default().to_bytes()), None);
}

#[test]
fn calls_of_the_index_class() {
    let key = || b"k".to_vec();
    let condition =
        Condition { matches: Some("m".into()), none_matches: Some(String::new()), same_data: Some(Data::Nothing) };
    check(Change::Make, "00");
    check(Change::Put { key: key(), entry: content(), condition }, &format!("01 016b {CONTENT} 01016d 0100 0100"));
    check(Change::Delete { keys: vec![(key(), Condition::default())] }, "02 01 016b 000000");
    let upload = Upload { key: key(), id: TAG, started_ms: 7, revision: 0, attributes: Vec::new() };
    check(Change::Begin(upload), "03 016b ac0202 07 00 00");
    check(
        Change::PutPart { key: key(), upload: TAG, number: 3, part: content() },
        &format!("04 016b ac0202 03 {CONTENT}"),
    );
    let (entry, condition) = (content(), Condition::default());
    let complete = Change::Complete { key: key(), upload: TAG, revision: 3, unused: vec![4], entry, condition };
    check(complete, &format!("05 016b ac0202 03 0104 {CONTENT} 000000"));
    check(Change::Abort { key: key(), upload: TAG }, "06 016b ac0202");
    check([Change::Close(TAG), Change::Open(TAG)], "07ac0202 08ac0202");
    let refusals = [Outcome::Missing, Outcome::ConditionFailed, Outcome::NoUpload, Outcome::Changed];
    check((Outcome::Done, refusals, Outcome::Closed(TAG), Outcome::NotEmpty), "00 01020304 05ac0202 06");
    check(
        ListQuery { prefix: b"p".into(), delimiter: b"/".into(), after: b"a".into(), items_max: 3 },
        "0170 012f 0161 03",
    );
    let object = Listed::Object { key: key(), size: 5, etag: "e".into(), modified_ms: 7 };
    let page = ListPage { items: vec![Listed::Prefix(b"a".into()), object], more: true, closed: None };
    const PAGE: &str = "02 010161 00016b05016507 01 00";
    check(page.clone(), PAGE);
    assert_eq!(index::decode_list_reply(&bytes(&format!("01{PAGE}"))).unwrap(), (page.clone(), BTreeMap::new()));
    let with_classes = index::decode_list_reply(&bytes(&format!("01{PAGE} 01 01 010173"))).unwrap();
    assert_eq!(with_classes, (page, BTreeMap::from([(key(), "s".into())])));
}
