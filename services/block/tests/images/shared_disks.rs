//! Images without the feature `exclusive-lock`.

use std::time::Duration;

use client::ErrorCode;

use crate::rig::{OBJECT, QUIET, Rig, assert_code, content, filled, share};

#[tokio::test]
async fn two_clients_write_without_passing_a_lock() {
    let rig = Rig::start().await;
    let (one, two) = (rig.filled("a", 1, 1).await, rig.open("a").await);
    one.update_features(&["exclusive-lock"], false).await.unwrap_err();
    share(&two).await;
    assert_eq!(one.features(), ["layering", "deep-flatten"]);
    two.resize(2 * OBJECT, false, QUIET).await.unwrap();
    let header = one.header_object();
    let write_in_turn = async || {
        for image in [&two, &one, &two, &one] {
            image.write(0, filled(2, OBJECT)).await.unwrap();
        }
        header.read_all().await.unwrap()
    };
    let stored = write_in_turn().await;
    assert_eq!(write_in_turn().await, stored);
    assert!(stored.starts_with(br#"{"format":4,"#));
    let values =
        header.omap_values(["disabled_features".to_owned(), format!("sharer/{}", one.client_id())]).await.unwrap();
    assert_eq!(Vec::from_iter(values.into_values()), [r#"["exclusive-lock","fast-diff","object-map"]"#, ""]);

    // A discard covers what only the other client has marked, and leaves that client's cached mark valid.
    two.write(OBJECT, filled(3, OBJECT)).await.unwrap();
    one.discard(0, 2 * OBJECT).await.unwrap();
    assert_eq!(content(&two).await, filled(0, 2 * OBJECT));
    two.write(OBJECT, filled(3, OBJECT)).await.unwrap();
    let (first, second) = futures::try_join!(
        one.compare_and_write(0, filled(0, 1), filled(1, 1)),
        two.compare_and_write(0, filled(0, 1), filled(2, 1))
    )
    .unwrap();
    assert_ne!(first, second);
    one.snapshot_create("s").await.unwrap();
    assert_code(one.snapshot_rollback("s", QUIET).await, ErrorCode::LockBusy);
    one.snapshot_remove("s").await.unwrap();

    one.update_features(&["exclusive-lock", "object-map"], true).await.unwrap();
    assert!(header.read_all().await.unwrap().starts_with(br#"{"format":1,"#));
    two.close().await.unwrap();
    rig.remove(one).await;
    assert_eq!(rig.objects("rbd").await, [""; 0]);
}

#[tokio::test]
async fn a_snapshot_fences_a_silent_sharer() {
    let rig = Rig::start().await;
    let image = rig.create("a", 1).await;
    share(&image).await;
    let resumed = rig.frozen_writer("a", Duration::from_secs(1)).await;
    image.snapshot_create("s").await.unwrap();
    assert_eq!(content(&image.at_snapshot("s").await.unwrap()).await, filled(1, OBJECT));
    assert_code(resumed.await, ErrorCode::Blocklisted);
}
