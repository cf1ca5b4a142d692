//! Long operations whose client crashes or gives up after a given number of objects.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use block::{Image, Images, OpenOptions, Progress};
use client::{
    Cluster, ErrorKind, Result,
    classes::{
        encode_json,
        rbd::{DirectoryChange, Header},
    },
};
use tokio::{runtime, sync::Notify};

use crate::rig::{OBJECT, QUIET, Rig, assert_same, content, extents, filled, options};

const OBJECTS: u64 = 200;
const SIZE: u64 = OBJECTS * OBJECT;

/// Drops an operation when it first reports progress.
async fn interrupt(operation: impl AsyncFnOnce(Progress<'_>) -> Result<()>) {
    let started = Notify::new();
    let progress = |done, _| {
        if done > 0 {
            started.notify_one();
        }
    };
    tokio::select! {
        biased;
        () = started.notified() => {}
        outcome = operation(&progress) => panic!("the operation was not interrupted: {outcome:?}"),
    }
}

/// Like [`interrupt`], in another client that then disappears without closing the image.
async fn crash(
    rig: &Rig,
    name: &'static str,
    operation: impl AsyncFnOnce(&Image, Progress<'_>) -> Result<()> + Send + 'static,
) {
    let config = rig.memory.config().clone();
    let client = move || {
        runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            let images = Images::new(&Cluster::connect(&config).await.unwrap(), "rbd", "").await.unwrap();
            let options = OpenOptions { watch_timeout: Duration::from_secs(3), ..OpenOptions::default() };
            let image = images.open(name, &options).await.unwrap();
            interrupt(async |progress| operation(&image, progress).await).await;
            image
        })
    };
    // The runtime is gone before the image is dropped, so nothing is released.
    tokio::task::spawn_blocking(move || drop(std::thread::spawn(client).join().unwrap())).await.unwrap();
}

async fn header(rig: &Rig, id: &str) -> Header {
    let pool = rig.cluster.pool("rbd").await.unwrap();
    Header::decode(&pool.object(format!("rbd_header.{id}")).read_all().await.unwrap()).unwrap()
}

#[tokio::test]
async fn a_crashed_rollback_is_atomic_and_the_next_write_finishes_it() {
    let rig = Rig::start().await;
    let image = rig.filled("a", OBJECTS, 1).await;
    image.snapshot_create("s").await.unwrap();
    image.write(0, filled(2, SIZE)).await.unwrap();
    image.close().await.unwrap();
    crash(&rig, "a", async |image, progress| image.snapshot_rollback("s", progress).await).await;
    let image = rig.open("a").await;
    assert!(header(&rig, image.id()).await.pending.is_some());
    assert_same(&content(&rig.open("a").await).await, &filled(1, SIZE), "during the rollback");
    assert_eq!(image.snapshot_remove("s").await.unwrap_err().code(), Some(client::ErrorCode::Busy));
    image.write(0, filled(3, 1)).await.unwrap();
    image.snapshot_remove("s").await.unwrap();
    assert_same(&content(&image).await, &[filled(3, 1), filled(1, SIZE - 1)].concat(), "after the rollback");
}

#[tokio::test]
async fn data_beyond_a_crashed_shrink_never_reappears() {
    let rig = Rig::start().await;
    let parent = rig.filled("parent", OBJECTS, 1).await;
    parent.snapshot_create("s").await.unwrap();
    let image = rig.clone_of("parent@s", "a").await;
    image.snapshot_create("t").await.unwrap();
    // Otherwise this handle would run the resize for the client that crashes.
    image.lock_release().await.unwrap();
    crash(&rig, "a", async |image, progress| image.resize(100, true, progress).await).await;
    assert!(header(&rig, image.id()).await.pending.is_some());
    image.resize(SIZE, false, QUIET).await.unwrap();
    image.flatten(QUIET).await.unwrap();
    parent.snapshot_remove("s").await.unwrap();
    assert_same(&content(&image).await, &[filled(1, 100), filled(0, SIZE - 100)].concat(), "the image");
    assert_eq!(extents(&image, None, true).await, [(0, OBJECT, true)]);
    assert_same(&content(&image.at_snapshot("t").await.unwrap()).await, &filled(1, SIZE), "the snapshot");
}

#[tokio::test]
async fn a_flatten_resumes_after_a_cancellation_and_a_crash() {
    let rig = Rig::start().await;
    let parent = rig.filled("parent", OBJECTS, 1).await;
    parent.snapshot_create("s").await.unwrap();
    let image = rig.clone_of("parent@s", "a").await;
    interrupt(async |progress| image.flatten(progress).await).await;
    image.close().await.unwrap();
    crash(&rig, "a", async |image, progress| image.flatten(progress).await).await;
    let image = rig.open("a").await;
    assert!(image.info().await.unwrap().parent.is_some());
    assert_same(&content(&image).await, &filled(1, SIZE), "during the flatten");
    let finished = Arc::new(AtomicBool::new(false));
    image.flatten(&|done, total| finished.store((done, total) == (OBJECTS, OBJECTS), Ordering::Relaxed)).await.unwrap();
    assert!(finished.load(Ordering::Relaxed));
    assert_eq!(parent.children().await.unwrap(), []);
    parent.snapshot_remove("s").await.unwrap();
    assert_same(&content(&image).await, &filled(1, SIZE), "after the flatten");
}

#[tokio::test]
async fn an_interrupted_removal_hides_the_data_and_resumes() {
    let rig = Rig::start().await;
    rig.filled("a", OBJECTS, 1).await.close().await.unwrap();
    interrupt(async |progress| rig.images.remove("a", progress).await).await;
    assert!(rig.objects("rbd").await.len() > 2);
    let error = rig.images.open("a", &options()).await.unwrap_err();
    assert!(error.kind == ErrorKind::NotFound && error.message.contains("remove it again"), "{error}");
    rig.images.remove("a", QUIET).await.unwrap();
    assert_eq!(rig.objects("rbd").await, [""; 0]);
}

#[tokio::test]
async fn what_a_crashed_creation_leaves_can_be_removed() {
    let rig = Rig::start().await;
    rig.images.init().await.unwrap();
    let pool = rig.cluster.pool("rbd").await.unwrap();
    for has_header in [false, true] {
        let entry = DirectoryChange::Add { name: "a".into(), id: "1".into() };
        pool.object("rbd_directory").call("rbd", "directory_change", encode_json(&entry)).await.unwrap();
        if has_header {
            pool.object("rbd_header.1")
                .call("rbd", "header_create", encode_json(&Header::new(1, 12, 0)))
                .await
                .unwrap();
        }
        let error = rig.images.open("a", &options()).await.unwrap_err();
        assert!(error.message.contains("interrupted"), "{error}");
        rig.images.remove("a", QUIET).await.unwrap();
        assert_eq!((rig.images.list().await.unwrap(), rig.objects("rbd").await), (vec![], vec![]));
    }
}
