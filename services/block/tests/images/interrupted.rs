//! Long operations whose client crashes or gives up after a given number of objects.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};

use block::{Image, Images, OpenOptions, Progress};
use block_transfer::{StagedImage, mirror};
use client::{
    Cluster, ErrorCode, ErrorKind, Result,
    classes::{
        encode_json,
        rbd::{DirectoryChange, Header},
    },
};
use tokio::{runtime, sync::Notify};

use crate::rig::{OBJECT, QUIET, Rig, assert_code, assert_same, content, extents, filled, options, small_objects};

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
    assert_eq!(image.snapshot_remove("s").await.unwrap_err().code(), Some(ErrorCode::Busy));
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

#[tokio::test]
async fn a_staged_image_is_never_without_its_mark() {
    let rig = Rig::start().await;
    let layout = small_objects();
    let mut creation = Box::pin(StagedImage::create(&rig.images, "a", SIZE, &layout));
    while rig.images.list().await.unwrap().is_empty() {
        assert!(futures::poll!(&mut creation).is_pending());
    }
    drop(creation);
    let image = loop {
        if let Ok(image) = rig.images.open("a.incomplete", &options()).await {
            break image;
        }
    };
    assert_eq!(image.metadata_get("ika_incomplete").await.unwrap().as_deref(), Some("a"));
}

#[tokio::test]
async fn an_interrupted_commit_leaves_the_named_image_or_a_leftover_that_can_be_continued() {
    let rig = Rig::start().await;
    for polls in 0.. {
        let name = format!("a{polls}");
        let staged = StagedImage::create(&rig.images, &name, OBJECT, &small_objects()).await.unwrap();
        let image = staged.image().clone();
        image.write(0, filled(1, OBJECT)).await.unwrap();
        let mut commit = Box::pin(staged.commit());
        for _ in 0..polls {
            if let Poll::Ready(outcome) = futures::poll!(&mut commit) {
                outcome.unwrap();
                break;
            }
            rig.images.list().await.unwrap();
        }
        drop(commit);
        if rig.images.id_of(&name).await.is_err() {
            image.close().await.unwrap();
            if let Some(leftover) = StagedImage::reopen(&rig.images, &name).await.unwrap() {
                leftover.image().close().await.unwrap();
                continue;
            }
        }
        let named = rig.images.open(&name, &OpenOptions::read_only()).await.unwrap();
        assert_eq!(content(&named).await, filled(1, OBJECT));
        break;
    }
}

#[tokio::test]
async fn a_transfer_spares_a_complete_image_on_which_a_crash_has_left_the_mark() {
    let rig = Rig::start().await;
    for name in ["renamed", "restored", "named.incomplete"] {
        rig.images.create_incomplete(name, name, OBJECT, &small_objects()).await.unwrap();
    }
    rig.images.rename("renamed", "renamed.incomplete").await.unwrap();
    let id = rig.images.trash_move("restored", Duration::ZERO).await.unwrap();
    rig.images.trash_restore(&id, Some("restored.incomplete")).await.unwrap();
    for name in ["renamed", "restored", "named"] {
        let refused = StagedImage::create(&rig.images, name, OBJECT, &small_objects()).await.unwrap_err();
        assert_eq!(refused.kind, ErrorKind::Exists, "{name}");
        assert!(refused.message.contains("does not belong to a transfer"), "{refused}");
    }
}

#[tokio::test]
async fn a_transfer_advises_a_retry_while_the_staged_image_is_open() {
    let (rig, layout) = (Rig::start().await, small_objects());
    let first = StagedImage::create(&rig.images, "a", OBJECT, &layout).await.unwrap();
    rig.images.rename("a.incomplete", "a.incomplete").await.unwrap();
    let refused = StagedImage::create(&rig.images, "a", OBJECT, &layout).await.unwrap_err();
    assert!(refused.kind == ErrorKind::Exists && refused.message.contains("retry in 30 s"), "{refused}");
    first.image().close().await.unwrap();
    StagedImage::create(&rig.images, "a", OBJECT, &layout).await.unwrap().commit().await.unwrap();
}

#[tokio::test]
async fn a_commit_names_no_other_image_and_keeps_its_own_if_the_name_is_taken() {
    let rig = Rig::start().await;
    let layout = small_objects();
    let replaced = StagedImage::create(&rig.images, "a", OBJECT, &layout).await.unwrap();
    rig.images.rename("a.incomplete", "away").await.unwrap();
    let late = StagedImage::create(&rig.images, "a", OBJECT, &layout).await.unwrap();
    assert_eq!(replaced.commit().await.unwrap_err().kind, ErrorKind::NotFound);
    rig.images.create("a", OBJECT, &layout).await.unwrap();
    assert_eq!(late.commit().await.unwrap_err().kind, ErrorKind::Exists);
    assert!(StagedImage::reopen(&rig.images, "a").await.unwrap().is_none());
    rig.images.id_of("a.incomplete").await.unwrap();
}

#[tokio::test]
async fn a_mirror_replaces_whatever_a_crash_has_left_of_its_new_copy() {
    let rig = Rig::start().await;
    let primary = rig.filled("primary", 1, 1).await;
    let pool = rig.cluster.pool("rbd").await.unwrap();
    for (name, has_header) in [("claimed", false), ("creating", true)] {
        let entry = DirectoryChange::Add { name: format!("{name}.incomplete"), id: "1".repeat(name.len()) };
        pool.object("rbd_directory").call("rbd", "directory_change", encode_json(&entry)).await.unwrap();
        if has_header {
            let header = pool.object(format!("rbd_header.{}", "1".repeat(name.len())));
            header.call("rbd", "header_create", encode_json(&Header::new(1, 12, 0))).await.unwrap();
        }
    }
    rig.filled("removing.incomplete", OBJECTS, 1).await.close().await.unwrap();
    interrupt(async |progress| rig.images.remove("removing.incomplete", progress).await).await;
    mirror::prepare_secondary(&primary, &rig.images, "unnamed", None).await.unwrap().close().await.unwrap();
    rig.images.rename("unnamed", "unnamed.incomplete").await.unwrap();
    let mut failures = Vec::new();
    for name in ["claimed", "creating", "removing", "unnamed"] {
        failures.extend(mirror::prepare_secondary(&primary, &rig.images, name, None).await.err());
    }
    assert_eq!((failures, rig.images.list().await.unwrap().len()), (vec![], 5));

    let own = rig.filled("own.incomplete", 1, 2).await;
    own.set_write_protected(true).await.unwrap();
    own.close().await.unwrap();
    let refused = mirror::prepare_secondary(&primary, &rig.images, "own", None).await;
    assert_eq!(refused.unwrap_err().kind, ErrorKind::Exists);
}

#[tokio::test]
async fn a_purge_spares_an_image_that_has_been_protected_since_it_began() {
    let rig = Rig::start().await;
    for name in ["a", "b", "c"] {
        rig.create(name, 1).await.close().await.unwrap();
        rig.images.trash_move(name, Duration::ZERO).await.unwrap();
    }
    let last = rig.images.trash_list().await.unwrap().pop().unwrap();
    let started = Notify::new();
    let progress = |_, _| started.notify_one();
    let mut purge = Box::pin(rig.images.trash_purge(None, &progress));
    tokio::select! {
        biased;
        () = started.notified() => {}
        _ = &mut purge => panic!("the purge has not paused"),
    }
    rig.images.trash_restore(&last.id, None).await.unwrap();
    rig.images.trash_move(&last.name, Duration::from_secs(3600)).await.unwrap();
    assert_code(purge.await.unwrap().pop().unwrap().1, ErrorCode::Busy);
    assert_eq!(rig.images.trash_list().await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_transfer_spares_other_images_with_its_staged_name() {
    let rig = Rig::start().await;
    let damaged = rig.filled("damaged.incomplete", 1, 1).await;
    damaged.close().await.unwrap();
    let [header, _] = rig.images.metadata_objects(damaged.id());
    header.operate(client::OpBuilder::new().remove()).await.unwrap();
    let empty = rig.create("empty.incomplete", 0).await;
    empty.set_write_protected(true).await.unwrap();
    empty.close().await.unwrap();
    let before = rig.objects("rbd").await.len();
    StagedImage::create(&rig.images, "damaged", SIZE, &small_objects()).await.unwrap_err();
    let refused = StagedImage::create(&rig.images, "empty", SIZE, &small_objects()).await.unwrap_err();
    assert!(refused.message.contains("ika image rm"), "{refused}");
    assert_eq!(rig.images.id_of("damaged.incomplete").await.unwrap(), damaged.id());
    assert_eq!(rig.objects("rbd").await.len(), before);
}
