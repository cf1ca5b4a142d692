//! What spares slow disks: the window of an upload, and the silence of an idle gateway.

use super::*;

/// How many of three heartbeats write the record.
async fn writes(storage: &Storage) -> u64 {
    let beat = async || storage.intents.writers().await.unwrap()[0].record.beat;
    let before = beat().await;
    for _ in 0..3 {
        storage.intents.heartbeat().await.unwrap();
    }
    beat().await - before
}

#[tokio::test]
async fn an_idle_gateway_writes_only_while_it_is_observed() {
    let rig = Rig::start().await;
    let (idle, other) = (rig.gateway("a").await, rig.gateway("b").await);
    idle.intents.register().await.unwrap();
    assert_eq!(writes(&idle).await, 3);
    idle.cluster.command_line(&["osd", "set-require-min-compat-client", "6"], "").await.unwrap();
    for storage in [&idle, &other] {
        storage.cluster.refresh_map().await.unwrap();
    }
    assert_eq!(writes(&idle).await, 0);
    let tag = idle.unique_id().await.unwrap();
    assert_eq!(writes(&idle).await, 1);
    let download = idle.intents.pin(tag);
    assert_eq!(writes(&idle).await, 3);
    drop(download);
    for _ in 0..2 {
        OrphanScan::new(Arc::clone(&other)).round().await.unwrap();
        assert_eq!(writes(&idle).await, 1);
    }
    other.intents.register().await.unwrap();
    assert_eq!(writes(&idle).await, 3);
    other.intents.close().await.unwrap();
    assert_eq!(writes(&idle).await, 1);
    other.cluster.blocklist(idle.cluster.client_id()).await.unwrap();
    idle.cluster.refresh_map().await.unwrap();
    assert_eq!(idle.intents.heartbeat().await.unwrap_err().kind, ErrorKind::Denied);
}

#[tokio::test]
async fn an_idle_gateway_writes_for_a_new_client_that_requests_nothing() {
    let rig = Rig::start().await;
    let idle = rig.gateway("a").await;
    idle.intents.register().await.unwrap();
    idle.cluster.command_line(&["config", "set", "global", "idle_disk_sleep", "true"], "").await.unwrap();
    idle.cluster.refresh_map().await.unwrap();
    while writes(&idle).await > 0 {}
    let _scanner = rig.gateway("b").await;
    assert_eq!(writes(&idle).await, 3);
}

#[tokio::test]
async fn an_upload_fills_its_window_and_an_orphan_is_found_beyond_it() {
    const STRIPE: usize = 4 << 20;
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    let pool = storage.cluster.pool(".s3.data").await.unwrap();
    let tag = storage.unique_id().await.unwrap();
    let beyond = pool.object(format!("{tag}.16"));
    beyond.write_full("orphan").await.unwrap();
    storage.blobs.remove_half(None, tag).await.unwrap();
    assert_eq!(beyond.stat().await.unwrap_err().kind, ErrorKind::NotFound);

    // The cluster stops after two stripes, so at most two writes complete.
    let (cluster, (sender, mut read)) = (storage.cluster.clone(), tokio::sync::watch::channel(0));
    let source = stream::iter(1..=20).then(move |number| {
        let (cluster, sender) = (cluster.clone(), sender.clone());
        async move {
            if number == 3 {
                cluster.command_line(&["osd", "set", "pause"], "").await?;
                cluster.refresh_map().await?;
            }
            sender.send_replace(number);
            Ok(Bytes::from(vec![7; STRIPE]))
        }
    });
    let (mut body, owner) = (Body::of_object(source.boxed(), 20 * STRIPE as u64, None), Bytes::from("owner"));
    tokio::select! {
        written = storage.blobs.write(None, &owner, &mut body) => panic!("{written:?}"),
        read = read.wait_for(|stripes| *stripes > 16) => assert!(*read.unwrap() <= 18),
    }
}
