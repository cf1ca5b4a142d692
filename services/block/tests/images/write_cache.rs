//! The write cache. These tests have one thread, so write-back starts only when a test waits.

use block::Image;
use client::ErrorCode;

use crate::rig::{OBJECT, QUIET, Rig, assert_code, content, extents, filled, share};

/// The OSD operations of 64 sequential writes and a flush.
async fn operations(image: &Image, byte: u8) -> u64 {
    let before = image.operation_count();
    for number in 0..64 {
        image.write_cached(number * OBJECT / 64, filled(byte, OBJECT / 64)).await.unwrap();
    }
    image.flush().await.unwrap();
    let count = image.operation_count() - before;
    assert_eq!(content(image).await, filled(byte, OBJECT));
    count
}

/// Leaves one write in flight, and the write of `byte` behind it.
async fn fill_cache(image: &Image, byte: u8) {
    image.flush().await.unwrap();
    for byte in [u8::MAX, byte] {
        image.write_cached(0, filled(byte, image.size())).await.unwrap();
    }
}

#[tokio::test]
async fn writes_merge_only_with_permission_request_and_a_first_flush() {
    let rig = Rig::start().await;
    rig.enable_cache().await;
    let image = rig.filled("a", 1, 1).await;
    assert!(operations(&image, 2).await >= 64);
    assert!(operations(&image, 3).await <= 6);
    image.option_set("rbd_cache", "false").await.unwrap();
    assert!(operations(&image, 4).await >= 64);
    image.option_remove("rbd_cache").await.unwrap();
    share(&image).await;
    assert!(operations(&image, 5).await >= 64);

    assert!(rig.images.pool_option_set("rbd_allow_cache", "maybe").await.is_err());
    rig.images.pool_option_remove("rbd_allow_cache").await.unwrap();
    let image = rig.filled("b", 1, 1).await;
    assert_code(image.option_set("rbd_allow_cache", "true").await, ErrorCode::Unsupported);
    image.flush().await.unwrap();
    assert!(operations(&image, 6).await >= 64);
}

#[tokio::test]
async fn every_other_operation_follows_the_cached_writes() {
    let rig = Rig::start().await;
    rig.enable_cache().await;
    let (image, other, size) = (rig.create("a", 2).await, rig.open("a").await, 2 * OBJECT);
    fill_cache(&image, 1).await;
    assert_eq!(extents(&image, None, true).await.iter().map(|extent| extent.1).sum::<u64>(), size);
    fill_cache(&image, 2).await;
    assert_eq!(content(&image).await, filled(2, size));
    fill_cache(&image, 3).await;
    image.discard(0, size).await.unwrap();
    assert_eq!(content(&image).await, filled(0, size));
    for writer in [&image, &other] {
        fill_cache(&image, 4).await;
        writer.write(0, filled(5, size)).await.unwrap();
        assert_eq!(content(&image).await, filled(5, size));
    }
    fill_cache(&image, 6).await;
    other.snapshot_create("s").await.unwrap();
    assert_eq!(content(&other.at_snapshot("s").await.unwrap()).await, filled(6, size));
    fill_cache(&image, 7).await;
    assert_eq!(image.compare_and_write(0, filled(7, 1), filled(8, 1)).await.unwrap(), None);
    fill_cache(&image, 9).await;
    for size in [0, size] {
        image.resize(size, true, QUIET).await.unwrap();
    }
    assert_eq!(content(&image).await, filled(0, size));
    fill_cache(&image, 10).await;
    image.close().await.unwrap();
    assert_eq!(content(&other).await, filled(10, size));
}

#[tokio::test]
async fn a_failed_write_fails_every_later_flush() {
    let rig = Rig::start().await;
    rig.enable_cache().await;
    let image = rig.filled("a", 1, 1).await;
    rig.command("osd set pause").await;
    image.cluster().refresh_map().await.unwrap();
    fill_cache(&image, 2).await;
    rig.cluster.blocklist(image.client_id()).await.unwrap();
    rig.command("osd unset pause").await;
    for _ in 0..2 {
        assert_code(image.flush_cache().await, ErrorCode::Blocklisted);
        assert_code(image.flush().await, ErrorCode::Blocklisted);
    }
    assert!(image.read(0, 1).await.is_err() && image.close().await.is_err());
}
