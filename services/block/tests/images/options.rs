//! The options of images and pools.

use block::{CreateOptions, OptionSource};
use client::{ErrorCode, ErrorKind};
use futures::FutureExt;

use crate::rig::{OBJECT, Rig, assert_code, filled};

#[tokio::test]
async fn a_pools_options_apply_unless_the_image_or_its_creator_overrides_them() {
    let (rig, limit) = (Rig::start().await, "rbd_qos_write_bps_limit");
    assert!(rig.images.pool_option_set(limit, "1").await.unwrap_err().message.contains("pool init"));
    rig.images.init().await.unwrap();
    for (name, value) in
        [("rbd_default_order", "11"), ("rbd_default_data_pool", "none"), (limit, "x"), ("color", "red")]
    {
        assert!(rig.images.pool_option_set(name, value).await.is_err(), "{name}");
    }
    for (name, value) in
        [("rbd_default_order", "13"), ("rbd_default_data_pool", "data"), ("rbd_default_features", "1"), (limit, "1")]
    {
        rig.images.pool_option_set(name, value).await.unwrap();
    }
    rig.images.create("a", OBJECT, &CreateOptions::default()).await.unwrap();
    let (limited, free) = (rig.open("a").await, rig.create("b", 1).await);
    assert_eq!((limited.object_size(), free.object_size()), (8192, OBJECT));
    assert_eq!(limited.features(), ["layering", "data-pool"]);
    free.option_set(limit, "0").await.unwrap();
    let mut waiting = limited.write(0, filled(1, OBJECT)).boxed();
    for _ in 0..20 {
        assert!((&mut waiting).now_or_never().is_none());
        free.write(0, filled(1, OBJECT)).await.unwrap();
    }
    assert!(limited.options().await.unwrap().iter().any(|it| it.name == limit && it.source == OptionSource::Pool));
    rig.images.pool_option_remove(limit).await.unwrap();
    assert_eq!(rig.images.pool_option_remove(limit).await.unwrap_err().kind, ErrorKind::NotFound);
    futures::try_join!(waiting, limited.info()).unwrap();
}

#[tokio::test]
async fn an_unsupported_option_is_refused_as_metadata_but_survives_a_copy() {
    let (rig, key) = (Rig::start().await, "conf_rbd_move_to_trash_on_remove");
    let (image, copy) = (rig.create("a", 1).await, rig.create("b", 1).await);
    assert_code(image.metadata_set(key, "true").await, ErrorCode::Unsupported);
    image.metadata_restore(key, "true").await.unwrap();
    block_transfer::copy(&image, &copy, &|_, _| {}).await.unwrap();
    assert!(copy.metadata_get(key).await.unwrap().is_some());
}
