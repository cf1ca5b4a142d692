//! Requests whose results the PGs forget during an outage, and a cluster that returns to an earlier state.

use std::time::Duration;

use block::{Image, OpenOptions};
use client::{Cluster, OpBuilder, Result};
use futures::future::join;
use types::Release;

use crate::rig::{OBJECT, QUIET, Rig, assert_same, content, extents, filled, options, share, small_objects};

async fn forgetful() -> Rig {
    let settings = testing::Settings { osds: 1, pg_num: 1, ..Default::default() };
    Rig::on(testing::Cluster::start_forgetful(settings, 4).await.unwrap()).await
}

/// Runs `work` with an outage after its first `requests`. Returns false if the work has ended before the outage.
async fn with_outage(rig: &Rig, client: &Cluster, requests: u64, work: impl Future<Output = Result<()>>) -> bool {
    rig.memory.with_outage(&client.pool("rbd").await.unwrap(), requests, work).await.unwrap()
}

#[tokio::test]
async fn a_repeated_write_to_a_shared_disk_changes_only_its_own_bytes_and_ends_with_a_fence() {
    let rig = forgetful().await;
    let other = rig.filled("disk", 1, 1).await;
    share(&other).await;
    for is_fenced in [false, true] {
        let cluster = rig.memory.connect().await.unwrap();
        let image = Image::open(&cluster, &"rbd/disk".parse().unwrap(), &options()).await.unwrap();
        for writer in [&image, &other] {
            writer.write(0, filled(1, OBJECT)).await.unwrap();
        }
        let (pool, start) = (image.cluster().pool("rbd").await.unwrap(), if is_fenced { 0 } else { 512 });
        let meanwhile = async {
            while other.read(0, 512).await.unwrap() != filled(2, 512) {}
            if is_fenced {
                rig.cluster.blocklist(image.client_id()).await.unwrap();
            }
            other.write(start, filled(3, OBJECT - start)).await.unwrap();
        };
        let (outage, written) = join(rig.memory.outage(&pool, meanwhile), image.write(0, filled(2, 512))).await;
        assert_eq!([outage.is_err(), written.is_err()], [is_fenced; 2], "{outage:?} {written:?}");
        let expected = [filled(2, start), filled(3, OBJECT - start)].concat();
        assert_same(&content(&other).await, &expected, &format!("fenced: {is_fenced}"));
    }
}

#[tokio::test]
async fn an_open_image_resolves_every_forgotten_write() {
    let rig = forgetful().await;
    rig.filled("parent", 3, 1).await.snapshot_create("base").await.unwrap();
    for requests in 1.. {
        let image = rig.clone_of("parent@base", "disk").await;
        let work = async {
            // Takes the lock, marks an object and copies it up.
            image.write(512, filled(2, 512)).await?;
            image.snapshot_create("one").await?;
            image.write(0, filled(3, OBJECT)).await?;
            image.discard(OBJECT, OBJECT).await?;
            image.resize(OBJECT, true, QUIET).await?;
            image.snapshot_rollback("one", QUIET).await?;
            image.snapshot_rename("one", "two").await?;
            image.snapshot_remove("two").await?;
            image.metadata_set("key", "value").await?;
            image.metadata_remove("key").await?;
            image.lock_release().await
        };
        let was_interrupted = with_outage(&rig, image.cluster(), requests, work).await;
        let expected = [filled(1, 512), filled(2, 512), filled(1, 3 * OBJECT - 1024)].concat();
        assert_same(&content(&image).await, &expected, &format!("outage after {requests} requests"));
        rig.remove(image).await;
        if !was_interrupted {
            return;
        }
    }
}

#[tokio::test]
async fn an_owner_recognizes_its_change_that_an_earlier_release_has_run_twice() {
    let settings = testing::Settings { osds: 1, pg_num: 1, ..Default::default() };
    let rig = Rig::on(testing::Cluster::start_forgetful_at_gate(settings, 4, Release::SIXTH).await.unwrap()).await;
    for requests in 1.. {
        let image = rig.filled(&format!("disk{requests}"), 2, 1).await;
        let work = async {
            image.snapshot_create("one").await?;
            image.write(0, filled(2, OBJECT)).await?;
            image.resize(OBJECT, true, QUIET).await?;
            image.snapshot_rollback("one", QUIET).await
        };
        let was_interrupted = with_outage(&rig, image.cluster(), requests, work).await;
        assert_same(&content(&image).await, &filled(1, 2 * OBJECT), &format!("outage after {requests} requests"));
        if !was_interrupted {
            return;
        }
    }
}

#[tokio::test]
async fn changes_of_the_catalog_resolve_every_forgotten_write() {
    let rig = forgetful().await;
    let (images, locked) = (&rig.images, rig.create("locked", 1).await);
    for requests in 1.. {
        let work = async {
            images.namespace_create("team").await?;
            images.namespace_remove("team").await?;
            images.create("one", OBJECT, &small_objects()).await?;
            images.rename("one", "two").await?;
            let id = images.trash_move("two", Duration::ZERO).await?;
            images.trash_restore(&id, None).await?;
            let group = images.group("group")?;
            group.create().await?;
            group.add_image(images, &id).await?;
            group.remove_image(images, &id).await?;
            group.remove().await?;
            images.remove("two", QUIET).await?;
            locked.advisory_lock("cookie", None).await?;
            locked.advisory_unlock("cookie").await
        };
        if !with_outage(&rig, &rig.cluster, requests, work).await {
            return;
        }
        assert_eq!(images.list().await.unwrap().len(), 1);
    }
}

/// Opens an image that checks its stored state every second.
async fn checking(rig: &Rig) -> Image {
    rig.images.create("disk", 4 * OBJECT, &small_objects()).await.unwrap();
    let image = rig.images.open("disk", &OpenOptions { watch_timeout: Duration::from_secs(1), ..options() }).await;
    image.unwrap()
}

#[tokio::test]
async fn an_owner_restores_the_marks_that_the_cluster_has_lost() {
    let rig = Rig::start().await;
    let image = checking(&rig).await;
    image.write(OBJECT, filled(1, OBJECT)).await.unwrap();
    let [_, map] = rig.images.metadata_objects(image.id());
    map.operate(OpBuilder::new().omap_clear()).await.unwrap();
    image.write(OBJECT, filled(2, OBJECT)).await.unwrap();
    let restored = async {
        while map.omap_page([], "", 1).await.unwrap().entries.is_empty() {
            platform::pause(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), restored).await.unwrap();
    image.close().await.unwrap();
    assert_eq!(extents(&rig.open("disk").await, None, true).await, [(OBJECT, OBJECT, true)]);
}

#[tokio::test]
async fn an_image_ends_when_its_header_returns_to_an_earlier_state() {
    let rig = Rig::start().await;
    let image = checking(&rig).await;
    image.write(0, filled(1, OBJECT)).await.unwrap();
    let earlier = image.header_object().read_all().await.unwrap();
    image.snapshot_create("lost").await.unwrap();
    image.header_object().write_full(earlier).await.unwrap();
    let error = tokio::time::timeout(Duration::from_secs(60), image.changed(u64::MAX - 1)).await.unwrap().unwrap_err();
    assert!(error.message.contains("earlier state"), "{error}");
    image.write(0, filled(2, OBJECT)).await.unwrap_err();
}

#[tokio::test]
async fn an_image_ends_when_a_cluster_with_the_same_map_has_lost_its_writes() {
    let mut rig = Rig::start().await;
    rig.cluster.wait_for(|map| map.creating_pgs.is_empty()).await.unwrap();
    let mut images = Vec::new();
    for name in ["overwritten", "extended", "shared", "intact"] {
        let image = rig.create(name, 3).await;
        if name == "shared" {
            share(&image).await;
        }
        image.write(0, filled(1, OBJECT)).await.unwrap();
        images.push(image);
    }
    let intact = images.pop().unwrap();
    intact.write(OBJECT, filled(1, OBJECT)).await.unwrap();
    intact.discard(OBJECT, OBJECT).await.unwrap();
    let machine = rig.memory.machine_snapshot().await;
    for (image, offset) in images.iter().zip([0, OBJECT, 0]) {
        image.write(offset, filled(2, OBJECT)).await.unwrap();
    }

    rig.memory.revert(&machine).await.unwrap();
    intact.write(2 * OBJECT, filled(3, OBJECT)).await.unwrap();
    let cluster = rig.memory.connect().await.unwrap();
    for image in images {
        let error = image.write(0, filled(3, OBJECT)).await.unwrap_err();
        assert!(error.message.contains("lost acknowledged writes"), "{}: {error}", image.spec());
        assert!(!image.is_usable());
        let stored = Image::open(&cluster, image.spec(), &OpenOptions::read_only()).await.unwrap();
        assert_same(&content(&stored).await, &[filled(1, OBJECT), filled(0, 2 * OBJECT)].concat(), &image.spec().image);
    }
}
