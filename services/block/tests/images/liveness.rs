//! A running client keeps its image, and the writes of one that has gone do not follow its successor's.

use std::{pin::pin, time::Duration};

use block::{CreateOptions, Images, OpenOptions};
use client::{Cluster, ErrorCode, OpBuilder, Options};
use futures::{
    FutureExt,
    future::{join_all, try_join_all},
    poll,
};

use crate::rig::{OBJECT, QUIET, Rig, assert_code, content, filled, options};

#[tokio::test]
async fn a_writer_that_waits_for_space_replies_and_holds_up_no_other_image() {
    let rig = Rig::with(testing::Settings { osds: 1, pg_num: 1, osd_bytes: 16 << 20 }).await;
    // The writes exceed the client's limit, which exceeds the OSD's limit for one session.
    let cluster = Cluster::connect_with(rig.memory.config(), Options { operations_max: 1050, ..Options::default() })
        .await
        .unwrap();
    let (admin, images) = (rig.filled("a", 1, 1).await, Images::new(&cluster, "rbd", "").await.unwrap());
    admin.snapshot_create("s").await.unwrap();
    rig.filled("b", 1, 1).await.close().await.unwrap();
    let (guest, neighbour) = (images.open("a", &options()).await.unwrap(), images.open("b", &options()).await.unwrap());
    guest.write(0, filled(2, 1)).await.unwrap();
    let pool = rig.cluster.pool("data").await.unwrap();
    while pool.object("ballast").operate(OpBuilder::new().append(filled(7, 256 << 10)).full_try()).await.is_ok() {}

    let mut writes: Vec<_> =
        (0..1100).map(|_| tokio::task::unconstrained(guest.write(0, filled(3, 1))).boxed()).collect();
    assert!(writes.iter_mut().all(|write| write.now_or_never().is_none()));
    assert_code(admin.snapshot_rollback("s", QUIET).await, ErrorCode::LockBusy);
    assert_eq!(content(&neighbour).await, filled(1, OBJECT));
    neighbour.discard(0, OBJECT).await.unwrap();

    guest.abort().await.unwrap();
    admin.snapshot_remove("s").await.unwrap();
    rig.remove(admin).await;
    assert!(join_all(writes).await.iter().all(Result::is_err));
}

#[tokio::test]
async fn a_short_silence_survives_a_snapshot_and_a_removal() {
    let rig = Rig::start().await;
    rig.create("a", 1).await.close().await.unwrap();
    let resumed = rig.frozen_writer("a", Duration::from_secs(3)).await;
    let header =
        rig.cluster.pool("rbd").await.unwrap().object(format!("rbd_header.{}", rig.images.id_of("a").await.unwrap()));
    while !header.notify("", Duration::from_secs(60)).await.unwrap().missed.is_empty() {}
    assert_code(rig.images.remove("a", QUIET).await, ErrorCode::Busy);
    let admin = rig.open("a").await;
    let mut snapshot = pin!(admin.snapshot_create("s"));
    tokio::time::timeout(Duration::from_millis(500), &mut snapshot).await.unwrap_err();
    futures::try_join!(resumed, snapshot).unwrap();
}

#[tokio::test]
async fn a_guest_that_never_wrote_prevents_a_rollback_and_has_30_seconds() {
    let rig = Rig::start().await;
    let admin = rig.filled("a", 1, 1).await;
    admin.snapshot_create("s").await.unwrap();
    for options in [OpenOptions::default(), OpenOptions::read_only(), OpenOptions::at_snapshot("s")] {
        let guest = rig.images.open("a", &options).await.unwrap();
        assert!(admin.check_unused().await.unwrap_err().message.contains("retry in 30 s"));
        let refusal = admin.snapshot_rollback("s", QUIET).await.err().and_then(|error| error.code());
        assert_eq!(refusal, (!options.read_only).then_some(ErrorCode::LockBusy));
        guest.close().await.unwrap();
    }
}

#[tokio::test]
async fn a_throttled_write_precedes_the_writes_of_the_next_owner() {
    let rig = Rig::start().await;
    let (old, new) = (rig.filled("a", 1, 1).await, rig.open("a").await);
    old.option_set("rbd_qos_write_iops_limit", "10").await.unwrap();
    let mut queued = pin!(try_join_all((0..20).map(|_| old.write(0, filled(2, OBJECT)))));
    assert!(poll!(tokio::task::unconstrained(&mut queued)).is_pending());
    futures::try_join!(queued, new.write(0, filled(3, OBJECT))).unwrap();
    assert_eq!(content(&new).await, filled(3, OBJECT));
}

#[tokio::test]
async fn ordered_changes_wait_for_a_dropped_write() {
    let rig = Rig::start().await;
    let image = rig.filled("a", 64, 1).await;
    assert!(image.write(0, filled(2, 64 * OBJECT)).now_or_never().is_none());
    image.order_changes();
    image.write(63 * OBJECT, filled(3, 1)).await.unwrap();
    image.flush().await.unwrap();
    assert_eq!(image.read(63 * OBJECT, 2).await.unwrap()[..], [3, 2]);
}

#[tokio::test]
async fn a_fence_covers_one_image_or_the_whole_program() {
    let rig = Rig::start().await;
    let (one, two, admin) =
        (rig.filled("a", 1, 1).await, rig.filled("b", 1, 1).await, rig.memory.connect().await.unwrap());
    admin.blocklist(one.client_id()).await.unwrap();
    rig.cluster.refresh_map().await.unwrap();
    assert!(!one.is_usable() && two.is_usable());
    two.write(0, filled(2, 1)).await.unwrap();
    admin.blocklist(rig.cluster.client_id()).await.unwrap();
    rig.cluster.refresh_map().await.unwrap();
    assert_code(two.write(0, filled(3, 1)).await, ErrorCode::Blocklisted);
    assert_code(
        rig.cluster.child().await.unwrap().pool("rbd").await.unwrap().object("x").write_full("").await,
        ErrorCode::Blocklisted,
    );
}

#[tokio::test]
async fn an_image_obeys_the_timeouts_of_its_handle() {
    let rig = Rig::start().await;
    rig.images.create("a", 1, &CreateOptions::default()).await.unwrap();
    rig.command("osd pause").await;
    let images =
        Images::new(&rig.cluster.with_timeouts(Some(Duration::from_millis(50)), None), "rbd", "").await.unwrap();
    assert_code(images.open("a", &options()).await, ErrorCode::TimedOut);
}
