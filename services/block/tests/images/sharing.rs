//! Several clients on one image: lock handover, fencing, and operations that the lock owner runs for its peers.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use block::{Image, OpenOptions};
use client::{ErrorCode, ErrorKind};

use crate::rig::{OBJECT, QUIET, Rig, assert_code, assert_same, content, extents, filled, options};

#[tokio::test]
async fn two_busy_writers_hand_the_lock_back_and_forth() {
    let rig = Rig::start().await;
    let (one, two) = (rig.create("a", 20).await, rig.open("a").await);
    let write = async |image: &Image, first: u64| {
        for object in (first..20).step_by(2) {
            image.write(object * OBJECT, filled(1, OBJECT)).await.unwrap();
        }
    };
    tokio::join!(write(&one, 0), write(&two, 1));
    // Each owner must see what the other did to the object map.
    for _ in 0..3 {
        one.discard(0, OBJECT).await.unwrap();
        two.write(0, filled(1, OBJECT)).await.unwrap();
        assert_eq!(extents(&one, None, true).await, [(0, 20 * OBJECT, true)]);
    }
    assert_same(&content(&one).await, &filled(1, 20 * OBJECT), "the image");
    assert!(two.is_lock_owner() && !one.is_lock_owner());
    assert!(rig.cluster.refresh_map().await.unwrap().blocklist.is_empty());
}

#[tokio::test]
async fn the_owner_runs_snapshots_resizes_and_flattens_for_its_peers() {
    let rig = Rig::start().await;
    rig.filled("parent", 8, 1).await.snapshot_create("s").await.unwrap();
    let (server, admin) = (rig.clone_of("parent@s", "a").await, rig.open("a").await);
    server.lock_acquire().await.unwrap();
    assert_code(admin.write(0, filled(9, 1)).await, ErrorCode::LockBusy);

    let (acknowledged, stop) = (AtomicU64::new(0), AtomicBool::new(false));
    let count = async {
        while !stop.load(Ordering::Relaxed) {
            let next = acknowledged.load(Ordering::Relaxed) + 1;
            server.write(0, next.to_le_bytes().to_vec().into()).await.unwrap();
            acknowledged.store(next, Ordering::Relaxed);
        }
    };
    let counter = async |image: &Image| u64::from_le_bytes(image.read(0, 8).await.unwrap()[..].try_into().unwrap());
    let administer = async {
        while acknowledged.load(Ordering::Relaxed) == 0 {
            admin.lock_owner().await.unwrap();
        }
        let before = acknowledged.load(Ordering::Relaxed);
        admin.snapshot_create("t").await.unwrap();
        let (after, snapshot) = (acknowledged.load(Ordering::Relaxed), admin.at_snapshot("t").await.unwrap());
        let frozen = counter(&snapshot).await;
        assert!((before..=after).contains(&frozen), "{before} <= {frozen} <= {after}");
        assert_eq!(admin.snapshot_create("t").await.unwrap_err().kind, ErrorKind::Exists);
        admin.resize(9 * OBJECT, false, QUIET).await.unwrap();
        assert_eq!((server.size(), admin.size()), (9 * OBJECT, 9 * OBJECT));
        admin.flatten(QUIET).await.unwrap();
        assert_eq!(counter(&snapshot).await, frozen);
        stop.store(true, Ordering::Relaxed);
    };
    tokio::join!(count, administer);
    assert_eq!(admin.info().await.unwrap().parent, None);
    assert_eq!(admin.lock_owner().await.unwrap().unwrap().client, server.client_id());
    assert_code(admin.snapshot_rollback("t", QUIET).await, ErrorCode::LockBusy);
    server.lock_release().await.unwrap();
    assert_eq!(admin.lock_owner().await.unwrap(), None);
    admin.write(0, filled(9, 1)).await.unwrap();
}

#[tokio::test]
async fn concurrent_snapshots_all_succeed() {
    let rig = Rig::start().await;
    let (one, two) = (rig.filled("a", 1, 1).await, rig.open("a").await);
    let names = ["0", "1", "2", "3", "4", "5"];
    let creations = names.iter().zip([&one, &two].into_iter().cycle()).map(|(name, image)| image.snapshot_create(name));
    futures::future::try_join_all(creations).await.unwrap();
    assert_eq!(two.snapshots().await.unwrap().len(), names.len());
}

#[tokio::test]
async fn a_reader_learns_of_a_resize() {
    let rig = Rig::start().await;
    let image = rig.create("a", 1).await;
    let reader = rig.images.open("a", &OpenOptions { read_only: true, ..options() }).await.unwrap();
    assert_eq!(image.watchers().await.unwrap()[0].client, reader.client_id());
    let mut seen = reader.revision();
    image.resize(2 * OBJECT, false, QUIET).await.unwrap();
    while reader.size() != 2 * OBJECT {
        seen = reader.changed(seen).await.unwrap();
    }
    reader.close().await.unwrap();
    assert_eq!(reader.changed(u64::MAX).await.unwrap_err().kind, ErrorKind::Closed);
}

#[tokio::test]
async fn write_protection_stops_the_current_owner() {
    let rig = Rig::start().await;
    let server = rig.filled("a", 1, 1).await;
    server.snapshot_create("s").await.unwrap();
    let mirror = rig.images.open("a", &OpenOptions { override_write_protection: true, ..options() }).await.unwrap();
    mirror.set_write_protected(true).await.unwrap();
    assert!(server.is_read_only() && !mirror.is_read_only());
    assert_code(server.write(0, filled(2, 1)).await, ErrorCode::ReadOnly);
    assert_code(server.resize(0, true, QUIET).await, ErrorCode::ReadOnly);
    assert_code(server.snapshot_remove("s").await, ErrorCode::ReadOnly);
    assert_code(server.snapshot_rollback("s", QUIET).await, ErrorCode::ReadOnly);
    server.metadata_set("role", "secondary").await.unwrap();
    mirror.snapshot_create("run-by-the-server").await.unwrap();
    mirror.write(0, filled(3, 1)).await.unwrap();
    assert_code(server.snapshot_create("run-by-the-mirror").await, ErrorCode::ReadOnly);
    server.set_write_protected(false).await.unwrap();
    server.write(0, filled(2, 1)).await.unwrap();
}

#[tokio::test]
async fn a_broken_lock_fences_its_owner() {
    let rig = Rig::start().await;
    let (old, new) = (rig.filled("a", 1, 1).await, rig.open("a").await);
    old.lock_acquire().await.unwrap();
    assert_eq!(new.lock_break(rig.cluster.client_id()).await.unwrap_err().kind, ErrorKind::NotFound);
    new.lock_break(old.client_id()).await.unwrap();
    new.write(0, filled(2, OBJECT)).await.unwrap();
    assert_code(old.write(0, filled(3, OBJECT)).await, ErrorCode::Blocklisted);
    assert_code(old.changed(u64::MAX).await, ErrorCode::Blocklisted);
    assert_code(old.close().await, ErrorCode::Blocklisted);
    assert_eq!(content(&new).await, filled(2, OBJECT));
}

#[tokio::test]
async fn a_paused_owner_is_fenced_and_its_late_write_is_refused() {
    let rig = Rig::start().await;
    rig.images.create("a", OBJECT, &crate::rig::small_objects()).await.unwrap();
    let resumed = rig.frozen_writer("a", Duration::from_secs(1)).await;
    let image = rig.open("a").await;
    image.snapshot_create("s").await.unwrap();
    image.write(0, filled(2, OBJECT)).await.unwrap();
    assert_code(resumed.await, ErrorCode::Blocklisted);
    assert_eq!(content(&image).await, filled(2, OBJECT));
    assert_eq!(content(&image.at_snapshot("s").await.unwrap()).await, filled(1, OBJECT));
}
