//! The usage records of buckets, the expiry of idle uploads, and the space that deletions are about to free.

use std::time::Duration;

use client::classes::s3_index::encode;
use s3_store::{
    buckets::{VERSIONING, Versioning},
    lifecycle::rules::Clock,
    objects::{Deletion, Part, Upload, Version},
    options::DAY_MS,
    usage::Usage,
};
use types::Time;

use super::{Rig, Silent, create, put, upload, write_data};
use crate::usage::UsageWorker;

pub(super) async fn run_round(worker: &mut UsageWorker, minute: u64) {
    let clock = Clock { now_ms: minute * 60_000, day_ms: DAY_MS };
    while worker.step(Time::ZERO + Duration::from_mins(minute), clock).await.unwrap() {}
}

#[tokio::test]
async fn a_record_has_the_noncurrent_versions_and_follows_other_writers() {
    let rig = Rig::start().await;
    let (other, storage) = (rig.gateway("a").await, rig.gateway("b").await);
    let bucket = create(&storage, "bucket", false).await;
    storage.set_setting(&bucket, VERSIONING, Some(encode(&Versioning::Enabled)), &Silent).await.unwrap();
    let (bucket, mut worker) = (storage.bucket_now(&bucket).await.unwrap(), UsageWorker::new(storage.clone()));
    for (key, text) in [("a", "1"), ("a", "22"), ("b", "4444"), ("c", "88888888")] {
        put(&storage, &bucket, key, text).await.unwrap();
    }
    storage.store(&bucket).await.unwrap().delete("b", &Deletion::default(), &Silent).await.unwrap();
    storage.store_usage(&[(storage.unique_id().await.unwrap(), Usage::default())]).await.unwrap();
    for (minute, all, noncurrent) in [(0, (4, 15), (2, 5)), (60, (5, 16), (3, 13))] {
        run_round(&mut worker, minute).await;
        let expected = Usage { all, noncurrent, examined_ms: Some(minute * 60_000), ..Usage::default() };
        assert_eq!(storage.usage_records().await.unwrap(), [(bucket.id, expected)].into());
        put(&other, &bucket, "c", "1").await.unwrap();
    }
    other.finish_writing().await.unwrap();
    let stored = s3_store::pools::all_entries(&storage.pools.meta.object("outdated-usage"), b"").await.unwrap();
    assert_eq!(stored, [(b"bucket".to_vec(), bytes::Bytes::new())]);
    worker.add_outdated().await.unwrap();
    run_round(&mut worker, 90).await;
    assert_eq!(storage.usage_records().await.unwrap()[&bucket.id].noncurrent, (4, 14));
    assert!(storage.take_outdated_usage().await.unwrap().is_empty());
}

#[tokio::test]
async fn an_upload_is_idle_from_its_last_part_and_expires_only_if_that_is_set() {
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    let store = storage.store(&create(&storage, "bucket", false).await).await.unwrap();
    upload(&store, "abandoned", 1).await;
    let slow = upload(&store, "slow", 1).await.id;
    let (written, part) = write_data(&store, "slow", Some((slow, 2))).await;
    store.put_part("slow", slow, &Part { modified_ms: 30 * DAY_MS, ..part }, &Silent).await.unwrap();
    written.committed();
    let mut worker = UsageWorker::new(storage.clone());
    for (day, expiry_days, uploads, idle) in [
        (14, 0, (2, 12), (0, 0)),
        (15, 0, (2, 12), (1, 4)),
        (40, 0, (2, 12), (1, 4)),
        (41, 30, (1, 8), (0, 0)),
        (60, 30, (1, 8), (1, 8)),
        (61, 30, (0, 0), (0, 0)),
    ] {
        storage.upload_expiry().change(|days| Ok(std::mem::replace(days, expiry_days))).await.unwrap();
        run_round(&mut worker, day * 24 * 60).await;
        let usage = storage.usage_records().await.unwrap()[&store.bucket.id];
        assert_eq!((usage.all.1, usage.uploads, usage.idle_uploads), (uploads.1, uploads, idle), "day {day}");
    }
}

#[tokio::test]
async fn the_upload_of_a_replica_is_idle_from_its_last_part() {
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    let store = storage.store(&create(&storage, "bucket", false).await).await.unwrap();
    let (id, object) =
        (storage.unique_id().await.unwrap(), Version { etag: "etag-2".to_owned(), ..Version::default() });
    store
        .begin("key", &Upload { id, started_ms: 1, size: 0, checksum: None, object, guard: Vec::new() })
        .await
        .unwrap();
    let (written, part) = write_data(&store, "key", Some((id, 1))).await;
    store.put_part("key", id, &part, &Silent).await.unwrap();
    written.committed();
    for (days, uploads) in [(1, 1), (3, 0)] {
        let clock = Clock { now_ms: storage.clock.now().now_ms() + days * DAY_MS, day_ms: DAY_MS };
        assert_eq!(storage.measure(&store.bucket, clock, 2).await.unwrap().unwrap().uploads.0, uploads);
    }
}

#[tokio::test]
async fn every_gateway_expects_the_space_that_one_has_freed() {
    let rig = Rig::start().await;
    let (deleting, other) = (rig.gateway("a").await, rig.gateway("b").await);
    deleting.intents.register().await.unwrap();
    assert_eq!(other.intents.expects_space().await, Ok(false));
    deleting.intents.note_bytes(-100 << 20);
    tokio::select! {
        error = deleting.intents.run() => panic!("{error}"),
        () = async { while !other.intents.expects_space().await.unwrap() {} } => {}
    }
}
