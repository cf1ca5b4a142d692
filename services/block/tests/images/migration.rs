//! Migrations keep every write and snapshot, whether they are committed, aborted or interrupted.

use std::{collections::BTreeMap, future::poll_fn, task::Poll, time::Duration};

use block::{CreateOptions, Image, Images};
use block_transfer::migration::{self, State};
use bytes::Bytes;
use client::{ErrorCode, ErrorKind, Result};
use futures::{FutureExt, future::LocalBoxFuture};
use tokio::{runtime, time::Instant};
use types::SeededRandom;

use crate::rig::{OBJECT, QUIET, Rig, assert_code, content, filled, index, options};

/// The content, the snapshots with their protection and content, and the metadata.
async fn everything(image: &Image) -> (Bytes, Vec<(String, bool, Bytes)>, BTreeMap<String, String>) {
    let mut snapshots = Vec::new();
    for snapshot in image.snapshots().await.unwrap() {
        snapshots.push((
            snapshot.name,
            snapshot.protected,
            content(&image.at_snapshot_id(snapshot.id).await.unwrap()).await,
        ));
    }
    (content(image).await, snapshots, image.metadata_list().await.unwrap())
}

async fn change(image: &Image, random: &mut SeededRandom) {
    for _ in 0..14 {
        let (offset, name) = (random.below(image.size()), random.draw().to_string());
        let (length, snapshots) = (random.below(image.size() - offset), image.snapshots().await.unwrap());
        let outcome = match (random.below(14), snapshots.get(index(random.below(2)))) {
            (0..3, _) => image.snapshot_create(&name).await,
            (3, _) => image.resize(1 + random.below(6 * OBJECT), true, QUIET).await,
            (4, _) => image.discard(offset, length).await,
            (5, _) => image.metadata_set(&name[..1], &name).await,
            (6 | 7, Some(old)) if old.protected => image.snapshot_unprotect(&old.name).await,
            (6, Some(old)) => image.snapshot_protect(&old.name).await,
            (7, Some(old)) => image.snapshot_remove(&old.name).await,
            (8, Some(old)) => image.snapshot_rename(&old.name, &name).await,
            (9, Some(old)) => image.snapshot_rollback(&old.name, QUIET).await,
            _ => image.write(offset, filled(random.draw().to_le_bytes()[0], length)).await,
        };
        outcome.unwrap();
    }
}

/// Drops a step after so many polls, and repeats it until the image's migration is in the state `goal`.
async fn interrupted<'a>(
    mut polls: u64,
    (images, goal): (&Images, Option<State>),
    step: impl Fn() -> LocalBoxFuture<'a, Result<()>>,
) {
    let mut first = step();
    let cut = poll_fn(move |context| match polls.checked_sub(1) {
        Some(left) => {
            polls = left;
            first.poll_unpin(context)
        }
        None => Poll::Ready(Ok(())),
    });
    cut.await.unwrap();
    let deadline = Instant::now() + Duration::from_secs(120);
    while migration::status(images, "a").await.map(|status| status.map(|status| status.state)) != Ok(goal) {
        // The dropped step closes its images in the background.
        if let Err(error) = step().await {
            assert!(Instant::now() < deadline, "{error}");
            platform::pause(Duration::from_millis(50)).await;
        }
    }
}

async fn migrate(rig: &Rig, mut random: SeededRandom, is_aborted: bool) {
    let (from, to) =
        (&rig.images, &Images::new(&rig.cluster, if random.chance(1, 3) { "rbd" } else { "data" }, "").await.unwrap());
    let layout = &CreateOptions { object_size: Some(4096 << random.below(4)), data_pool: None };
    let source = rig.filled("a", 4, 1).await;
    change(&source, &mut random).await;
    let before = everything(&source).await;
    source.close().await.unwrap();
    let prepare = || migration::prepare((from, "a"), (to, "a"), layout, QUIET).boxed_local();
    interrupted(random.below(200), (from, Some(State::Prepared)), prepare).await;

    let guest = to.open("a", &options()).await.unwrap();
    assert!(everything(&guest).await == before);
    change(&guest, &mut random).await;
    let after = everything(&guest).await;
    if !is_aborted || random.chance(1, 2) {
        interrupted(random.below(60), (to, Some(State::Executed)), || migration::execute(to, "a", QUIET).boxed_local())
            .await;
    }
    let (home, image) = if is_aborted {
        guest.close().await.unwrap();
        interrupted(random.below(300), (from, None), || migration::abort(from, "a", QUIET).boxed_local()).await;
        (from, rig.open("a").await)
    } else {
        interrupted(random.below(150), (to, None), || migration::commit(to, "a", QUIET).boxed_local()).await;
        (to, guest)
    };
    assert!(everything(&image).await == after && !image.is_read_only());
    for (name, ..) in &after.1 {
        image.snapshot_unprotect(name).await.unwrap();
        image.snapshot_remove(name).await.unwrap();
    }
    image.close().await.unwrap();
    home.remove("a", QUIET).await.unwrap();
    assert_eq!((rig.objects("rbd").await, rig.objects("data").await), (vec![], vec![]));
}

#[test]
fn interrupted_migrations_lose_and_leak_nothing() {
    let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let rig = runtime.block_on(Rig::start());
    tests_kit::for_each_seed(0..tests_kit::count(2, 300), |seed| {
        runtime.block_on(Box::pin(migrate(&rig, SeededRandom::new(seed), seed.0 % 2 == 0)));
    });
}

#[tokio::test]
async fn a_migration_refuses_what_would_lose_data() {
    let (rig, layout) = (Rig::start().await, CreateOptions::default());
    let images = &rig.images;
    let prepare = |name| Box::pin(migration::prepare((images, "a"), (images, name), &layout, QUIET));
    let source = rig.filled("a", 2, 1).await;
    assert_code(prepare("b").await, ErrorCode::Busy);
    source.snapshot_create("s").await.unwrap();
    source.snapshot_protect("s").await.unwrap();
    source.close().await.unwrap();
    let clone = rig.clone_of("a@s", "clone").await;
    assert_eq!(prepare("clone").await.unwrap_err().kind, ErrorKind::Exists);
    assert_code(prepare("b").await, ErrorCode::Busy);
    rig.remove(clone).await;

    prepare("b").await.unwrap();
    assert_eq!(migration::commit(images, "b", QUIET).await.unwrap_err().kind, ErrorKind::Invalid);
    assert_code(images.remove("b", QUIET).await, ErrorCode::Busy);
    assert_code(images.trash_restore(source.id(), None).await, ErrorCode::Busy);
    assert_code(images.trash_remove(source.id(), true, QUIET).await, ErrorCode::Busy);
    let guest = rig.open("b").await;
    assert_code(migration::abort(images, "b", QUIET).await, ErrorCode::Busy);
    guest.write(0, filled(2, OBJECT)).await.unwrap();
    guest.snapshot_unprotect("s").await.unwrap();
    guest.snapshot_remove("s").await.unwrap();
    let expected = everything(&guest).await;
    guest.close().await.unwrap();
    migration::abort(images, "b", QUIET).await.unwrap();
    assert!(everything(&rig.open("a").await).await == expected);
}
