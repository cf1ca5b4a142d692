//! Images after `osd force-create-pg`.

use block::{CreateOptions, DiffOptions, Image, Images, OpenOptions};
use client::{ErrorCode, ErrorKind, Result};

use crate::rig::{OBJECT, QUIET, Rig, content, extents, filled, index, options, share, small_objects};

#[track_caller]
fn assert_lost<T: std::fmt::Debug>(outcome: Result<T>) {
    let error = outcome.unwrap_err();
    assert!(error.kind == ErrorKind::Damaged && error.message.contains("was lost with pg"), "{error}");
}

/// Creates an image of four objects, and fills the first two. Its data is in the pool `data`.
async fn half_filled(rig: &Rig, name: &str) -> Image {
    let options = CreateOptions { data_pool: Some("data".to_owned()), ..small_objects() };
    rig.images.create(name, 4 * OBJECT, &options).await.unwrap();
    let image = rig.open(name).await;
    image.write(0, filled(1, 2 * OBJECT)).await.unwrap();
    image
}

#[tokio::test]
async fn lost_data_fails_until_it_is_replaced_or_its_loss_is_accepted() {
    let rig = Rig::with(testing::Settings { osds: 1, pg_num: 1, ..Default::default() }).await;
    let (plain, shared) = (half_filled(&rig, "plain").await, half_filled(&rig, "shared").await);
    let snapshotted = half_filled(&rig, "snapshotted").await;
    share(&shared).await;
    snapshotted.snapshot_create("s").await.unwrap();
    rig.filled("base", 2, 7).await.snapshot_create("s").await.unwrap();
    let options = CreateOptions { data_pool: Some("data".to_owned()), object_size: None };
    rig.images.create_clone(&"base@s".parse().unwrap(), "clone", &options).await.unwrap();
    let clone = rig.open("clone").await;
    clone.write(0, filled(1, 1)).await.unwrap();
    clone.snapshot_create("s").await.unwrap();

    rig.cluster.wait_for(|map| map.creating_pgs.is_empty()).await.unwrap();
    // This write waits for the PG, and must not create the object again.
    let any = [rig.cluster.pool("data").await.unwrap().object("any")];
    rig.memory.kill_osd(0).await.unwrap();
    let (written, lost) = tokio::join!(plain.write(1, filled(2, 1)), rig.memory.lose_pgs_of(&any));
    lost.unwrap();
    assert_lost(written);

    assert_eq!(clone.read(OBJECT, 1).await.unwrap(), filled(7, 1));
    assert_lost(clone.flatten(QUIET).await);
    for image in [&plain, &shared, &snapshotted, &clone] {
        assert_lost(image.write(1, filled(2, 1)).await);
        assert_lost(image.read(0, 1).await);
        assert_lost(image.diff(0..OBJECT, &DiffOptions::default()).await);
        image.write(0, filled(3, OBJECT)).await.unwrap();
        assert_eq!(image.read(0, 1).await.unwrap(), filled(3, 1));
    }
    for image in [&plain, &shared, &snapshotted] {
        image.write(2 * OBJECT + 1, filled(0, 1)).await.unwrap();
        assert_eq!(image.read(2 * OBJECT, index(2 * OBJECT)).await.unwrap(), filled(0, 2 * OBJECT));
    }
    for name in ["snapshotted", "clone"] {
        assert_lost(rig.images.open(name, &OpenOptions::at_snapshot("s")).await.unwrap().read(0, 1).await);
    }

    rig.command(&format!("pg accept-loss {}.0 --yes-i-really-mean-it", any[0].pool().id())).await;
    assert_eq!(rig.open("plain").await.read(OBJECT, 1).await.unwrap(), filled(0, 1));
}

#[tokio::test]
async fn a_lost_directory_is_not_an_empty_one() {
    let rig = Rig::start().await;
    half_filled(&rig, "disk").await.close().await.unwrap();
    rig.memory.lose_pgs_of(&[rig.images.pool().object("rbd_directory")]).await.unwrap();
    assert_lost(rig.images.list().await);
    assert_lost(rig.images.open("disk", &OpenOptions::read_only()).await);
    assert_lost(rig.images.create("disk", OBJECT, &small_objects()).await);
    assert_lost(rig.images.init().await);
    rig.images.repair_pool().await.unwrap();
    rig.create("disk", 1).await;
}

#[tokio::test]
async fn a_repair_brings_back_an_image_without_a_name_and_an_object_map() {
    let rig = Rig::start().await;
    let image = half_filled(&rig, "disk").await;
    image.snapshot_create("s").await.unwrap();
    let before = content(&image).await;
    image.discard(0, OBJECT).await.unwrap();
    image.write(2 * OBJECT, filled(2, OBJECT)).await.unwrap();
    let (after, changes) = (content(&image).await, extents(&image, Some("s"), false).await);
    image.close().await.unwrap();
    rig.images.namespace_create("tenant").await.unwrap();
    let id = rig.images.list().await.unwrap().remove(0).id;
    for name in ["rbd_directory", "rbd_namespace", &format!("rbd_object_map.{id}")] {
        rig.images.pool().object(name).remove().await.unwrap();
    }
    for repairs in [2, 0] {
        let report = rig.images.repair_pool().await.unwrap();
        assert_eq!((report.repaired.len(), report.failed.len()), (repairs, 0), "{report:?}");
    }
    assert_eq!(rig.images.namespace_list().await.unwrap(), ["tenant"]);
    let image = rig.open(&format!("recovered-{id}")).await;
    assert_eq!(content(&image).await, after);
    let found = extents(&image, Some("s"), false).await;
    for (offset, length, exists) in changes {
        assert!(
            found.iter().any(|other| other.0 <= offset && offset + length <= other.0 + other.1 && other.2 == exists)
        );
    }
    image.snapshot_rollback("s", QUIET).await.unwrap();
    assert_eq!(content(&image).await, before);

    image.close().await.unwrap();
    rig.images.pool().object(format!("rbd_header.{id}")).remove().await.unwrap();
    assert!(rig.images.repair_pool().await.unwrap().failed[0].contains("has no header"));
}

/// Leaves an object as a salvage does that has lost the omap entries with this prefix.
async fn lose_entries(rig: &Rig, name: &str, prefix: &str) {
    let object = rig.images.pool().object(name);
    let keys: Vec<_> =
        object.omap_page("", prefix, 100).await.unwrap().entries.into_iter().map(|(key, _)| key).collect();
    assert!(!keys.is_empty(), "{name} has no {prefix}");
    object.omap_remove(keys).await.unwrap();
    object.set_xattr(client::LOST_OMAP_XATTR, "salvage").await.unwrap();
}

#[tokio::test]
async fn lost_omap_entries_fail_until_a_repair_brings_back_the_image() {
    let rig = Rig::start().await;
    let image = half_filled(&rig, "disk").await;
    image.snapshot_create("s").await.unwrap();
    let before = content(&image).await;
    image.close().await.unwrap();
    let id = rig.images.list().await.unwrap().remove(0).id;
    rig.images.create_clone(&"disk@s".parse().unwrap(), "clone", &small_objects()).await.unwrap();
    rig.images.namespace_create("tenant").await.unwrap();
    let (map, header) = (format!("rbd_object_map.{id}"), format!("rbd_header.{id}"));
    for (name, prefix) in
        [(&*map, ""), (&*header, "child/"), ("rbd_directory", "name/"), ("rbd_directory", "id/"), ("rbd_namespace", "")]
    {
        lose_entries(&rig, name, prefix).await;
        let walk = async {
            rig.images.namespace_list().await?;
            let image = rig.images.open("disk", &OpenOptions::read_only()).await?;
            image.diff(0..OBJECT, &DiffOptions::default()).await
        };
        let error = walk.await.unwrap_err();
        assert!(error.kind == ErrorKind::Damaged && error.message.contains("ika image pool repair"), "{error}");
        let report = rig.images.repair_pool().await.unwrap();
        assert!(!report.repaired.is_empty() && report.failed.is_empty(), "{report:?}");
        assert_eq!(rig.images.repair_pool().await.unwrap(), Default::default());
        let image = rig.open("disk").await;
        assert_eq!((content(&image).await, image.children().await.unwrap().len()), (before.clone(), 1), "{name}");
        assert_eq!(extents(&image, None, false).await.iter().map(|extent| extent.1).sum::<u64>(), 2 * OBJECT);
        assert_eq!(rig.images.namespace_list().await.unwrap(), ["tenant"]);
        image.close().await.unwrap();
    }
}

#[tokio::test]
async fn the_removal_of_an_image_without_a_header_frees_its_data_and_snapshots() {
    let rig = Rig::start().await;
    let data = rig.cluster.pool("data").await.unwrap();
    let mut images = Vec::new();
    for name in ["kept", "lost"] {
        let image = half_filled(&rig, name).await;
        image.snapshot_create("s").await.unwrap();
        image.write(0, filled(2, OBJECT)).await.unwrap();
        image.discard(OBJECT, OBJECT).await.unwrap();
        images.push(image);
    }
    images.pop().unwrap().close().await.unwrap();
    rig.filled("plain", 3, 7).await.close().await.unwrap();
    let ids: Vec<String> = rig.images.list().await.unwrap().into_iter().map(|entry| entry.id).collect();
    let discarded = data.object(format!("rbd_data.{}.{:016x}", ids[1], 1));
    let snapshot = discarded.clones().await.unwrap()[0].snapshots[0];

    for (name, id) in [("lost", &ids[1]), ("plain", &ids[2])] {
        rig.images.pool().object(format!("rbd_header.{id}")).remove().await.unwrap();
        rig.images.remove(name, QUIET).await.unwrap();
    }

    let left = [rig.objects("rbd").await, rig.objects("data").await].concat();
    assert!(left.iter().all(|name| name.contains(&ids[0])), "{left:?}");
    assert_eq!(discarded.at(snapshot).read_all().await.unwrap_err().kind, ErrorKind::NotFound);
    assert_eq!(images[0].read(0, 1).await.unwrap(), filled(2, 1));
    assert_eq!(
        images[0].at_snapshot("s").await.unwrap().read(0, index(2 * OBJECT)).await.unwrap(),
        filled(1, 2 * OBJECT)
    );
}

#[tokio::test]
async fn an_image_without_a_header_keeps_its_data_until_its_clones_are_removed() {
    let rig = Rig::start().await;
    let base = rig.filled("base", 2, 7).await;
    base.snapshot_create("s").await.unwrap();
    base.close().await.unwrap();
    let id = rig.images.list().await.unwrap().remove(0).id;
    let elsewhere = Images::new(&rig.cluster, "data", "").await.unwrap();
    elsewhere.create_clone(&"base@s".parse().unwrap(), "clone", &small_objects()).await.unwrap();
    let clone = elsewhere.open("clone", &options()).await.unwrap();
    clone.snapshot_create("own").await.unwrap();
    rig.images.pool().object(format!("rbd_header.{id}")).remove().await.unwrap();

    let error = rig.images.remove("base", QUIET).await.unwrap_err();
    assert!(error.code() == Some(ErrorCode::NotEmpty) && error.message.contains("'data/clone'"), "{error}");
    assert_eq!(content(&clone).await, filled(7, 2 * OBJECT));

    clone.close().await.unwrap();
    elsewhere.remove("clone", QUIET).await.unwrap();
    rig.images.remove("base", QUIET).await.unwrap();
    assert_eq!([rig.objects("rbd").await, rig.objects("data").await].concat(), [""; 0]);
}

#[tokio::test]
async fn a_removal_finds_the_data_of_an_image_that_has_lost_all_its_metadata() {
    let rig = Rig::with(testing::Settings { osds: 1, pg_num: 1, ..Default::default() }).await;
    half_filled(&rig, "disk").await.close().await.unwrap();
    let id = rig.images.list().await.unwrap().remove(0).id;
    for name in [format!("rbd_header.{id}"), format!("rbd_object_map.{id}")] {
        rig.images.pool().object(name).remove().await.unwrap();
    }
    rig.command(&format!("pg record-loss {}.0", rig.images.pool().id())).await;
    rig.cluster.refresh_map().await.unwrap();
    rig.images.remove("disk", QUIET).await.unwrap();
    assert_eq!(rig.objects("data").await, [""; 0]);
}

#[tokio::test]
async fn a_recorded_loss_affects_only_older_images() {
    let rig = Rig::with(testing::Settings { osds: 1, pg_num: 1, ..Default::default() }).await;
    let (older, data) = (half_filled(&rig, "older").await, rig.cluster.pool("data").await.unwrap());
    rig.command(&format!("pg record-loss {}.0", data.id())).await;
    let loss = rig.cluster.refresh_map().await.unwrap().lost_pgs().next().unwrap();
    while rig.cluster.time().await.unwrap().now_ms().min(telemetry::clock::wall_clock_milliseconds())
        <= loss.recreated_ms
    {
        tokio::task::yield_now().await;
    }
    let newer = half_filled(&rig, "newer").await;
    // An object whose first write has failed is likewise marked and absent.
    for image in rig.images.list().await.unwrap() {
        data.object(format!("rbd_data.{}.{:016x}", image.id, 0)).remove().await.unwrap();
    }
    assert_lost(older.read(0, 1).await);
    assert_eq!(newer.read(0, 1).await.unwrap(), filled(0, 1));
    newer.write(1, filled(2, 1)).await.unwrap();
}
