//! Format 1 as stored bytes. These samples must stay readable for ever.

use client::{
    ErrorCode, ErrorKind,
    classes::{
        encode_json,
        rbd::{Change, Entry, HEADER_BYTES_MAX, Header, Mark, Page, SNAPSHOTS_MAX, Stage},
    },
};
use types::{ClientId, SeededRandom, SnapshotId};

use crate::rig::{QUIET, Rig, assert_code, content, extents, filled, options};

/// A header with every optional part.
const FULL_HEADER: &str = r#"{"format":1,"revision":9,"stage":"ready","order":22,"size":100,"data_pool":2,"created_ms":5,"modified_ms":6,"parent":{"image":{"pool":1,"namespace":"n","id":"p"},"snapshot":3,"flattened":false},"overlap":100,"sequence":7,"snapshots":[{"id":7,"name":"s","size":300,"overlap":200,"created_ms":6,"token":1,"protected":true,"removed":false,"children":2}],"lock":{"client":4,"since_ms":6},"barrier":8,"pending":{"trim":{"size":300,"overlap":200}},"write_protected":true,"metadata_keys":1}"#;
const TRASH_ENTRY: &str =
    r#"{"format":1,"id":"1","name":"a","trash":{"deleted_ms":1,"expires_ms":2,"removing":false}}"#;

/// An image of two 4 KiB objects. Object 0 was written before snapshot 1, and object 1 after it.
const HEADER: &str = r#"{"format":1,"revision":5,"stage":"ready","order":12,"size":8192,"data_pool":null,"created_ms":5,"modified_ms":6,"parent":null,"overlap":0,"sequence":1,"snapshots":[{"id":1,"name":"s","size":8192,"overlap":0,"created_ms":6,"token":1,"protected":false,"removed":false,"children":0}],"lock":null,"barrier":0,"pending":null,"write_protected":false,"metadata_keys":1}"#;
const ENTRY: &str = r#"{"format":1,"id":"1","name":"a","trash":null}"#;
const PAGE: &str = "01\
    0000000000000000\
    0100000000000000000000000000000000000000000000000000000000000000\
    0100000000000000000000000000000000000000000000000000000000000000\
    0100000000000000\
    0200000000000000000000000000000000000000000000000000000000000000\
    0200000000000000000000000000000000000000000000000000000000000000";

#[test]
fn records_encode_to_their_golden_bytes() {
    for golden in [FULL_HEADER, HEADER] {
        assert_eq!(encode_json(&Header::decode(golden.as_bytes()).unwrap()), golden);
    }
    for golden in [TRASH_ENTRY, ENTRY] {
        assert_eq!(encode_json(&Entry::decode(golden.as_bytes()).unwrap()), golden);
    }
    let mut page = Page::default();
    page.mark(0, Mark::Changed(0));
    page.mark(1, Mark::Changed(1));
    assert_eq!(hex::encode(page.encode()), PAGE);
}

#[tokio::test]
async fn a_stored_image_opens() {
    let rig = Rig::start().await;
    let pool = rig.cluster.pool("rbd").await.unwrap();
    let snapshot = pool.self_managed_snapshots().create().await.unwrap();
    assert_eq!(snapshot, SnapshotId(1));
    let entries = ["name/a", "id/1"].map(|key| (key.into(), ENTRY.into()));
    pool.object("rbd_directory").omap_set(entries.into()).await.unwrap();
    let header = pool.object("rbd_header.1");
    header.update().write_full(HEADER).omap_set([("meta/k".into(), "v".into())].into()).run().await.unwrap();
    pool.object("rbd_object_map.1").omap_set([(vec![0; 8], hex::decode(PAGE).unwrap().into())].into()).await.unwrap();
    pool.object("rbd_data.1.0000000000000000").write_full(filled(1, 4096)).await.unwrap();
    let later = pool.with_snapshot_context(&client::SnapshotContext::new(snapshot, [snapshot]).unwrap());
    later.object("rbd_data.1.0000000000000001").write_full(filled(2, 4096)).await.unwrap();

    let image = rig.open("a").await;
    assert_eq!(content(&image).await, [filled(1, 4096), filled(2, 4096)].concat());
    assert_eq!(extents(&image, Some("s"), true).await, [(4096, 4096, true)]);
    assert_eq!(image.metadata_get("k").await.unwrap().as_deref(), Some("v"));
    image.snapshot_rollback("s", QUIET).await.unwrap();
    assert_eq!(content(&image).await, [filled(1, 4096), filled(0, 4096)].concat());
    image.close().await.unwrap();

    header.write_full(r#"{"format":2}"#).await.unwrap();
    assert_code(rig.images.open("a", &options()).await, ErrorCode::Unsupported);
    assert_code(rig.images.remove("a", QUIET).await, ErrorCode::Unsupported);
    header.write_full(&HEADER[..100]).await.unwrap();
    assert_eq!(rig.images.open("a", &options()).await.unwrap_err().kind, ErrorKind::Damaged);
}

#[test]
fn the_most_snapshots_with_the_longest_names_fit_a_header() {
    let (mut header, owner) = (Header { stage: Stage::Ready, ..Header::new(1 << 60, 22, 0) }, ClientId(1));
    let add = |number: u64| Change::AddSnapshot {
        id: SnapshotId(1 << 60 | number),
        name: format!("{number:\"<255}"),
        token: u64::MAX,
    };
    assert_code(header.apply(add(0), owner, 0), ErrorCode::LockBusy);
    header.apply(Change::Lock, owner, 0).unwrap();
    for number in 0..SNAPSHOTS_MAX as u64 {
        header.apply(add(number), owner, u64::MAX).unwrap();
    }
    assert!((encode_json(&header).len() as u64) < HEADER_BYTES_MAX);
    assert_code(header.apply(add(5000), owner, 0), ErrorCode::TooLarge);
}

#[test]
fn mutated_records_are_refused_or_round_trip() {
    tests_kit::for_each_seed(0..tests_kit::count(2, 200), |seed| {
        let mut random = SeededRandom::new(seed);
        let mut mutate = |golden: &[u8]| {
            let mut bytes = golden.to_vec();
            let at = crate::rig::index(random.below(bytes.len() as u64));
            match random.below(3) {
                0 => bytes.truncate(at),
                1 => bytes[at] = random.draw().to_le_bytes()[0],
                _ => drop(bytes.splice(at..at, random.draw().to_string().into_bytes())),
            }
            bytes
        };
        for _ in 0..1000 {
            if let Ok(header) = Header::decode(&mutate(FULL_HEADER.as_bytes())) {
                assert_eq!(Header::decode(&encode_json(&header)), Ok(header));
            }
            let bytes = mutate(&hex::decode(PAGE).unwrap());
            if let Ok(page) = Page::decode(&bytes) {
                assert_eq!(page.encode(), bytes);
            }
        }
    });
}
