//! Groups and their snapshots.

use std::cell::Cell;

use block::Image;
use client::{ErrorCode, ErrorKind};

use crate::rig::{QUIET, Rig, assert_code};

async fn counter(image: &Image) -> u64 {
    u64::from_le_bytes(image.read(0, 8).await.unwrap()[..].try_into().unwrap())
}

#[tokio::test]
async fn a_group_snapshot_keeps_the_order_of_writes_across_images() {
    let rig = Rig::start().await;
    let (log, data, group) = (rig.create("log", 1).await, rig.create("data", 1).await, rig.images.group("g").unwrap());
    group.create().await.unwrap();
    for image in [&log, &data] {
        group.add_image(&rig.images, image.id()).await.unwrap();
    }
    assert_eq!(group.add_image(&rig.images, log.id()).await.unwrap_err().kind, ErrorKind::Exists);
    assert_eq!(log.operation_features().await.unwrap(), ["group"]);
    let is_done = Cell::new(false);
    let database = async {
        for number in (1..u64::MAX).take_while(|_| !is_done.get()) {
            for image in [&log, &data] {
                image.write(0, number.to_le_bytes().to_vec().into()).await.unwrap();
            }
        }
    };
    let backup = async {
        for name in ["0", "1", "2", "3"] {
            group.snapshot_create(name).await.unwrap();
        }
        is_done.set(true);
    };
    tokio::join!(database, backup);
    let mut logged = 0;
    for snapshot in group.snapshots().await.unwrap() {
        logged = counter(&log.at_snapshot(&snapshot.image_snapshot()).await.unwrap()).await;
        let applied = counter(&data.at_snapshot(&snapshot.image_snapshot()).await.unwrap()).await;
        assert!((applied..=applied + 1).contains(&logged), "logged {logged}, applied {applied}");
    }
    assert_eq!(log.snapshots().await.unwrap(), []);

    data.lock_acquire().await.unwrap();
    assert_code(group.snapshot_create("refused").await, ErrorCode::LockBusy);
    assert_eq!(group.snapshots().await.unwrap().len(), 4);
    assert_code(group.snapshot_rollback("3", QUIET).await, ErrorCode::Busy);
    log.discard(0, 8).await.unwrap();
    futures::try_join!(log.close(), data.close()).unwrap();
    group.snapshot_rollback("3", QUIET).await.unwrap();
    assert_code(rig.images.remove("log", QUIET).await, ErrorCode::Busy);
    group.remove_image(&rig.images, log.id()).await.unwrap();
    assert_eq!(group.snapshot_rollback("3", QUIET).await.unwrap_err().kind, ErrorKind::Invalid);
    group.remove().await.unwrap();
    let log = rig.open("log").await;
    assert_eq!(counter(&log).await, logged);
    rig.remove(log).await;
    rig.remove(data).await;
}

#[tokio::test]
async fn a_refused_removal_leaves_a_group_snapshot_whole() {
    let rig = Rig::start().await;
    let (log, data, group) = (rig.create("log", 1).await, rig.create("data", 1).await, rig.images.group("g").unwrap());
    group.create().await.unwrap();
    for image in [&log, &data] {
        group.add_image(&rig.images, image.id()).await.unwrap();
    }
    group.snapshot_create("s").await.unwrap();
    let part = group.snapshots().await.unwrap()[0].image_snapshot();
    data.snapshot_protect(&part).await.unwrap();
    assert_code(group.snapshot_remove("s").await, ErrorCode::Busy);
    data.snapshot_unprotect(&part).await.unwrap();
    data.set_write_protected(true).await.unwrap();
    assert_code(group.snapshot_remove("s").await, ErrorCode::ReadOnly);
    data.set_write_protected(false).await.unwrap();
    futures::try_join!(log.close(), data.close()).unwrap();
    group.snapshot_rollback("s", QUIET).await.unwrap();
    group.snapshot_remove("s").await.unwrap();
}

#[tokio::test]
async fn a_write_protected_image_without_a_part_does_not_keep_a_group_snapshot() {
    let rig = Rig::start().await;
    let (log, data, group) = (rig.create("log", 1).await, rig.create("data", 1).await, rig.images.group("g").unwrap());
    group.create().await.unwrap();
    for image in [&log, &data] {
        group.add_image(&rig.images, image.id()).await.unwrap();
    }
    group.remove_image(&rig.images, data.id()).await.unwrap();
    data.set_write_protected(true).await.unwrap();
    group.snapshot_create("s").await.unwrap();
    group.snapshot_remove("s").await.unwrap();
    assert!(group.snapshots().await.unwrap().is_empty());
}
