//! Reads, writes, discards, diffs and limits through one open image.

use std::time::Duration;

use block::{CreateOptions, OpenOptions};
use client::{ErrorCode, ErrorKind};
use futures::{FutureExt, future::try_join_all};
use tokio::time::timeout;

use crate::rig::{OBJECT, QUIET, Rig, assert_code, assert_same, content, extents, filled, index};

#[tokio::test]
async fn a_steady_state_request_is_one_operation() {
    let rig = Rig::start().await;
    let plain = rig.filled("plain", 2, 1).await;
    plain.snapshot_create("s").await.unwrap();
    let clone = rig.clone_of("plain@s", "clone").await;
    for image in [plain, clone] {
        image.write(0, filled(2, 4096)).await.unwrap();
        // Background operations, such as the watch's first ping, can only add to a round.
        let mut least = u64::MAX;
        for _ in 0..5 {
            let before = image.operation_count();
            for block in 0..4 {
                image.write(block * 4096, filled(3, 4096)).await.unwrap();
                assert_eq!(image.read(block * 4096, 4096).await.unwrap(), filled(3, 4096));
                image.flush().await.unwrap();
            }
            least = least.min(image.operation_count() - before);
        }
        assert_eq!(least, 8, "{}", image.spec());
    }
}

#[tokio::test]
async fn the_largest_thin_image_is_cheap_to_diff_discard_clone_and_remove() {
    let rig = Rig::start().await;
    let size = 1 << 60;
    assert_code(rig.images.create("huge", size + 1, &CreateOptions::default()).await, ErrorCode::TooLarge);
    rig.images.create("huge", size, &CreateOptions::default()).await.unwrap();
    let image = rig.open("huge").await;
    image.write(size - 4096, filled(1, 4096)).await.unwrap();
    assert_eq!(extents(&image, None, false).await, [(size - 4096, 4096, true)]);
    assert_eq!(extents(&image, None, true).await, [(size - (4 << 20), 4 << 20, true)]);
    image.snapshot_create("s").await.unwrap();
    let clone = rig.clone_of("huge@s", "clone").await;
    clone.flatten(QUIET).await.unwrap();
    image.discard(0, size).await.unwrap();
    assert_eq!(extents(&image, Some("s"), true).await, [(size - (4 << 20), 4 << 20, false)]);
    assert_eq!(clone.read(size - 1, 1).await.unwrap(), filled(1, 1));
    image.snapshot_remove("s").await.unwrap();
    rig.remove(image).await;
    rig.remove(clone).await;
    assert_eq!(rig.objects("rbd").await, [""; 0]);
}

#[tokio::test]
async fn an_object_map_of_many_pages_is_read_and_compacted_completely() {
    let rig = Rig::start().await;
    let (pages, page) = (1010, 256 * OBJECT);
    let image = rig.create("a", pages * 256).await;
    image.snapshot_create("empty").await.unwrap();
    try_join_all((0..pages).map(|number| image.write(number * page, filled(1, 1)))).await.unwrap();
    image.snapshot_remove("empty").await.unwrap();
    assert_eq!(extents(&image, None, true).await.len(), index(pages));
    let map = rig.cluster.pool("rbd").await.unwrap().object(format!("rbd_object_map.{}", image.id()));
    let last = map.omap_values([(pages - 1).to_be_bytes()]).await.unwrap().into_values().next().unwrap();
    assert_eq!(last[1..9], [0; 8], "the last page has been merged into generation 0");
}

#[tokio::test]
async fn the_largest_object_can_be_written_read_and_copied_up() {
    let rig = Rig::start().await;
    let size = 32 << 20;
    rig.images.create("a", size, &CreateOptions { object_size: Some(size), data_pool: None }).await.unwrap();
    let image = rig.open("a").await;
    image.write(0, filled(1, size)).await.unwrap();
    image.snapshot_create("s").await.unwrap();
    let clone = rig.clone_of("a@s", "clone").await;
    clone.write(0, filled(1, 1)).await.unwrap();
    assert_same(&content(&clone).await, &filled(1, size), "the clone");
}

#[tokio::test]
async fn a_diff_is_exact_to_the_byte_range() {
    let rig = Rig::start().await;
    let image = rig.filled("a", 4, 1).await;
    image.snapshot_create("one").await.unwrap();
    image.write(4096, filled(2, 4096)).await.unwrap();
    image.snapshot_create("two").await.unwrap();
    image.write(3 * 4096, filled(3, 4096)).await.unwrap();
    image.discard(2 * OBJECT, OBJECT).await.unwrap();
    let two = image.at_snapshot("two").await.unwrap();
    assert_eq!(extents(&two, Some("one"), false).await, [(4096, 4096, true)]);
    assert_eq!(extents(&two, Some("two"), false).await, []);
    let changes = [(4096, 4096, true), (3 * 4096, 4096, true), (2 * OBJECT, OBJECT, false)];
    assert_eq!(extents(&image, Some("one"), false).await, changes);
    assert_eq!(extents(&image, Some("one"), true).await, [(0, OBJECT, true), (2 * OBJECT, OBJECT, false)]);
    let backwards = block::DiffOptions { from_snapshot: Some("two".into()), ..Default::default() };
    let one = image.at_snapshot("one").await.unwrap();
    assert_eq!(one.diff(0..OBJECT, &backwards).await.unwrap_err().kind, ErrorKind::Invalid);
}

#[tokio::test]
async fn sparsify_frees_written_zeroes() {
    let rig = Rig::start().await;
    let image = rig.create("a", 3).await;
    image.write_zeroes(0, 3 * OBJECT, false).await.unwrap();
    image.write(OBJECT + 4096, filled(1, 1)).await.unwrap();
    assert_eq!(extents(&image, None, false).await, [(0, 3 * OBJECT, true)]);
    assert_eq!(image.sparsify(5000, QUIET).await.unwrap_err().kind, ErrorKind::Invalid);
    image.sparsify(4096, QUIET).await.unwrap();
    assert_eq!(extents(&image, None, false).await, [(OBJECT + 4096, 4096, true)]);
    assert_eq!(rig.objects("rbd").await.len(), 3, "the header, the map and one data object");
}

#[tokio::test]
async fn concurrent_first_writes_to_an_object_of_a_clone_all_survive() {
    let rig = Rig::start().await;
    rig.filled("parent", 2, 1).await.snapshot_create("s").await.unwrap();
    let clone = rig.clone_of("parent@s", "clone").await;
    try_join_all((0..2 * OBJECT).step_by(512).map(|offset| clone.write(offset, filled(2, 256)))).await.unwrap();
    assert_same(&content(&clone).await, &[filled(2, 256), filled(1, 256)].concat().repeat(64), "the clone");
}

#[tokio::test]
async fn compare_and_write_lets_exactly_one_of_many_win() {
    let rig = Rig::start().await;
    let image = rig.create("a", 2).await;
    let attempts = (1..=8).map(|byte| image.compare_and_write(OBJECT, filled(0, 512), filled(byte, 512)));
    let outcomes = try_join_all(attempts).await.unwrap();
    assert_eq!(outcomes.iter().filter(|outcome| outcome.is_none()).count(), 1);
    assert!(outcomes.iter().flatten().all(|mismatch| *mismatch == OBJECT));
    let across = image.compare_and_write(OBJECT - 1, filled(0, 2), filled(1, 2)).await;
    assert_eq!(across.unwrap_err().kind, ErrorKind::Invalid);
}

#[tokio::test]
async fn a_dropped_write_completes_before_a_flush_and_a_snapshot() {
    let rig = Rig::start().await;
    let image = rig.filled("a", 40, 1).await;
    assert!(image.write(0, filled(2, 40 * OBJECT)).now_or_never().is_none());
    image.snapshot_create("s").await.unwrap();
    assert!(image.write(0, filled(3, 40 * OBJECT)).now_or_never().is_none());
    image.flush().await.unwrap();
    assert_same(&content(&image).await, &filled(3, 40 * OBJECT), "the image");
    assert_same(&content(&image.at_snapshot("s").await.unwrap()).await, &filled(2, 40 * OBJECT), "the snapshot");
}

#[tokio::test]
async fn invalid_requests_are_refused_with_their_cause() {
    let rig = Rig::start().await;
    let image = rig.filled("a", 1, 1).await;
    assert_code(image.read(OBJECT, 1).await, ErrorCode::TooLarge);
    assert_code(image.write(OBJECT - 1, filled(2, 2)).await, ErrorCode::TooLarge);
    assert_code(image.discard(1, u64::MAX).await, ErrorCode::TooLarge);
    assert_code(image.resize(u64::MAX, false, QUIET).await, ErrorCode::TooLarge);
    assert_eq!(image.read(OBJECT, 0).await.unwrap(), "");
    assert_eq!(image.resize(1, false, QUIET).await.unwrap_err().kind, ErrorKind::Invalid);
    assert_eq!(image.flatten(QUIET).await.unwrap_err().kind, ErrorKind::Invalid);
    let reader = rig.images.open("a", &OpenOptions::read_only()).await.unwrap();
    assert_code(reader.discard(0, 1).await, ErrorCode::ReadOnly);
    assert_code(reader.snapshot_create("s").await, ErrorCode::ReadOnly);
    assert_eq!(content(&reader).await, filled(1, OBJECT));
    image.close().await.unwrap();
    image.close().await.unwrap();
    assert_eq!(image.read(0, 1).await.unwrap_err().kind, ErrorKind::Closed);
    assert_eq!(image.write(0, filled(2, 1)).await.unwrap_err().kind, ErrorKind::Closed);
}

#[tokio::test]
async fn a_limit_set_by_another_client_holds_requests_until_it_is_lifted() {
    let rig = Rig::start().await;
    let (image, admin) = (rig.create("a", 1).await, rig.open("a").await);
    let key = "conf_rbd_qos_write_bps_limit";
    assert_eq!(admin.metadata_set(key, "fast").await.unwrap_err().kind, ErrorKind::Invalid);
    admin.metadata_set(key, "1").await.unwrap();
    image.changed(admin.revision() - 1).await.unwrap();
    let mut write = Box::pin(image.write(0, filled(1, OBJECT)));
    assert!(timeout(Duration::from_millis(200), &mut write).await.is_err(), "the write must wait for hours");
    assert_eq!(image.read(0, 1).await.unwrap(), filled(0, 1));
    admin.metadata_remove(key).await.unwrap();
    write.await.unwrap();
}

#[tokio::test]
async fn acknowledged_writes_survive_the_loss_of_an_osd() {
    let rig = Rig::with(testing::Settings { pg_num: 4, ..Default::default() }).await;
    let image = rig.filled("a", 32, 1).await;
    image.snapshot_create("s").await.unwrap();
    let (written, killed) = tokio::join!(image.write(0, filled(2, 32 * OBJECT)), rig.memory.kill_osd(0));
    written.and(killed).unwrap();
    let other = rig.open("a").await;
    assert_same(&content(&other).await, &filled(2, 32 * OBJECT), "the image");
    assert_eq!(extents(&other, Some("s"), true).await, [(0, 32 * OBJECT, true)]);
}
