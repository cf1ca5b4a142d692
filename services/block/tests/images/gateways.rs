//! Gateways that are cut off from the cluster while they have a pending write.

use std::time::Duration;

use block::{Image, OpenOptions};
use client::ErrorCode;
use futures::future::join;

use crate::rig::{OBJECT, Rig, assert_code, assert_same, content, filled, options, share};

async fn gateway(rig: &Rig, name: &str, watch_timeout: Duration) -> Image {
    let (cluster, spec) = (rig.memory.connect().await.unwrap(), format!("rbd/{name}").parse().unwrap());
    let image = Image::open(&cluster, &spec, &OpenOptions { watch_timeout, ..options() }).await.unwrap();
    image.register_gateway().await.unwrap();
    image
}

async fn wait_until_silent(observer: &Image, gateway: &Image) {
    let header = observer.header_object();
    while header.watchers().await.unwrap().iter().any(|watcher| watcher.client == gateway.client_id()) {
        platform::pause(Duration::from_millis(50)).await;
    }
}

async fn registrations(image: &Image) -> usize {
    image.header_object().omap_page([], "gateway/", 10).await.unwrap().entries.len()
}

#[tokio::test]
async fn the_pending_write_of_a_gateway_that_was_cut_off_does_not_follow_that_of_another_client() {
    let rig = Rig::start().await;
    for (name, is_shared) in [("shared", true), ("exclusive", false)] {
        let other = rig.filled(name, 1, 1).await;
        if is_shared {
            share(&other).await;
            other.write(0, filled(1, OBJECT)).await.unwrap();
        }
        let cut = gateway(&rig, name, Duration::from_secs(1)).await;
        cut.cluster().set_cut_off(true);
        let failover = async {
            wait_until_silent(&other, &cut).await;
            // This reads the header, as the announcement of the gateway does in the background.
            other.lock_owner().await.unwrap();
            other.write(0, filled(3, OBJECT)).await.unwrap();
            cut.cluster().set_cut_off(false);
        };
        let (late, ()) = join(cut.write(0, filled(2, OBJECT)), failover).await;
        assert_same(&content(&other).await, &filled(3, OBJECT), name);
        assert_code(late, ErrorCode::Blocklisted);
        assert!(!cut.has_lost_lock());
        assert_eq!(registrations(&other).await, 0);
    }
}

#[tokio::test]
async fn gateways_that_were_all_cut_off_continue() {
    let rig = Rig::start().await;
    let observer = rig.filled("disk", 1, 1).await;
    share(&observer).await;
    let second = gateway(&rig, "disk", Duration::from_secs(1)).await;
    let first = gateway(&rig, "disk", Duration::from_secs(1)).await;
    for image in [&first, &second] {
        image.cluster().set_cut_off(true);
    }
    for image in [&first, &second] {
        wait_until_silent(&observer, image).await;
    }
    first.cluster().set_cut_off(false);
    let returns_later = async {
        platform::pause(Duration::from_secs(1)).await;
        second.cluster().set_cut_off(false);
    };
    join(first.write(0, filled(2, OBJECT)), returns_later).await.0.unwrap();
    second.write(0, filled(3, OBJECT)).await.unwrap();
    assert_same(&content(&first).await, &filled(3, OBJECT), "after the outage");
}

#[tokio::test]
async fn a_gateway_that_has_closed_the_image_is_not_fenced() {
    let rig = Rig::start().await;
    let other = rig.filled("disk", 1, 1).await;
    let closed = gateway(&rig, "disk", options().watch_timeout).await;
    other.lock_owner().await.unwrap();
    assert_eq!(registrations(&other).await, 1);
    closed.close().await.unwrap();
    other.write(0, filled(2, OBJECT)).await.unwrap();
    assert_eq!(registrations(&other).await, 0);
    assert!(!rig.cluster.refresh_map().await.unwrap().is_blocklisted(closed.client_id()));
}
