//! Diffs and mirrors.

use std::pin::pin;

use block::{DiffOptions, Image};
use block_transfer::{
    BaseCheck, changes, export_diff, import_diff, merge_diffs,
    mirror::{self, Divergence},
};
use bytes::Bytes;
use futures::{FutureExt, TryStreamExt};
use tokio::sync::Notify;
use types::{Seed, SeededRandom};

use crate::rig::{OBJECT, QUIET, Rig, assert_code, content, filled};

fn since(snapshot: Option<&str>) -> DiffOptions {
    DiffOptions { from_snapshot: snapshot.map(Into::into), ..DiffOptions::default() }
}

#[tokio::test]
async fn a_diff_follows_the_data_and_keeps_its_base_across_renames() {
    let rig = Rig::start().await;
    let image = rig.create("a", 1 << 40).await;
    image.snapshot_create("last").await.unwrap();
    for part in 0..20 {
        image.write(part << 48, filled(1, 1)).await.unwrap();
    }
    image.snapshot_create("now").await.unwrap();
    let (now, options) = (image.at_snapshot("now").await.unwrap(), since(Some("last")));
    let mut diff = pin!(changes(&now, 0, &options));
    diff.try_next().await.unwrap();
    image.snapshot_rename("last", "older").await.unwrap();
    image.snapshot_rename("now", "last").await.unwrap();
    assert_eq!(diff.try_collect::<Vec<_>>().await.unwrap().len(), 19);
    let clone = rig.clone_of("a@last", "b").await;
    assert_eq!(changes(&clone, 0, &since(None)).try_collect::<Vec<_>>().await.unwrap().len(), 20);
}

async fn scribble(image: &Image, random: &mut SeededRandom) {
    image.resize(OBJECT + random.below(4 * OBJECT), true, QUIET).await.unwrap();
    for byte in [1 + random.draw().to_le_bytes()[0] / 2, 0, 200] {
        let offset = random.below(image.size());
        let length = random.below(image.size() - offset);
        match byte {
            0 => image.discard(offset, length).await.unwrap(),
            _ => image.write(offset, filled(byte, length)).await.unwrap(),
        }
    }
}

#[test]
fn a_merged_diff_has_the_effect_of_its_parts() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    tests_kit::for_each_seed(0..tests_kit::count(8, 200), |Seed(seed)| {
        runtime.block_on(async {
            let rig = Rig::start().await;
            let (source, target) = (rig.create(&format!("a{seed}"), 0).await, rig.create(&format!("b{seed}"), 0).await);
            let (mut random, mut diffs, mut merged) = (SeededRandom::new(Seed(seed)), [vec![], vec![], vec![]], vec![]);
            for (diff, (from, to)) in diffs.iter_mut().zip([(None, "0"), (Some("0"), "1"), (Some("1"), "2")]) {
                scribble(&source, &mut random).await;
                source.snapshot_create(to).await.unwrap();
                export_diff(&source.at_snapshot(to).await.unwrap(), &since(from), diff, QUIET).await.unwrap();
            }
            merge_diffs(&diffs[0][..], &diffs[2][..], vec![]).await.unwrap_err();
            merge_diffs(&diffs[1][..], &diffs[2][..], &mut merged).await.unwrap();
            for diff in [&diffs[0], &merged] {
                import_diff(&target, &diff[..], BaseCheck::Strict, QUIET).await.unwrap();
            }
            assert!(content(&target).await == content(&source).await, "seed {seed}");
        });
    });
}

async fn pair(rig: &Rig) -> (Image, Image) {
    rig.filled("east", 4, 1).await.close().await.unwrap();
    let east = mirror::open(&rig.images, "east").await.unwrap();
    let west = mirror::prepare_secondary(&east, &rig.images, "west", None).await.unwrap();
    sync(&east, &west).await;
    (east, west)
}

async fn sync(from: &Image, to: &Image) {
    mirror::sync(from, to, Divergence::Refuse, QUIET).await.unwrap();
}

/// Stops a sync once it has begun to write.
async fn interrupt_sync(from: &Image, to: &Image, divergence: Divergence) {
    let begun = Notify::new();
    let progress = |_, _| begun.notify_one();
    tokio::select! {
        biased;
        () = begun.notified() => {}
        synced = mirror::sync(from, to, divergence, &progress) => drop(synced.unwrap()),
    }
    to.flush().await.unwrap();
}

/// A sync that returns with its memory has the snapshot context of an earlier time, and no fence stops it.
#[tokio::test]
async fn a_sync_that_returns_with_its_memory_does_not_overwrite_a_promoted_peer() {
    let rig = Rig::start().await;
    let (east, stale) = pair(&rig).await;
    east.write(0, filled(2, 4 * OBJECT)).await.unwrap();
    let (begun, resume) = (Notify::new(), tokio::sync::Semaphore::new(0));
    let throttle = |_| {
        begun.notify_one();
        resume.acquire().map(drop).boxed()
    };
    let meanwhile = async {
        begun.notified().await;
        // The writes of the promoted peer, which knows the snapshot with which the sync had ended.
        let pool = rig.images.pool();
        let snapshot = pool.self_managed_snapshots().create().await.unwrap();
        let later = pool.with_snapshot_context(&client::SnapshotContext::new(snapshot, [snapshot]).unwrap());
        for index in 0..4 {
            let object = later.object(format!("rbd_data.{}.{index:016x}", stale.id()));
            object.write_full(filled(3, OBJECT)).await.unwrap();
        }
        resume.add_permits(1);
    };
    let returned = mirror::sync_throttled(&east, &stale, Divergence::Refuse, QUIET, &throttle);
    assert_code(futures::join!(returned, meanwhile).0, client::ErrorCode::CompareFailed);
    stale.flush().await.unwrap();
    assert_eq!(content(&stale).await, filled(3, 4 * OBJECT));

    // That sync has failed and released the lock, so the promotion fences it.
    let west = mirror::open(&rig.images, "west").await.unwrap();
    west.snapshot_create_any("newer context", None).await.unwrap();
    mirror::promote(&west, true).await.unwrap();
    assert!(rig.cluster.refresh_map().await.unwrap().is_blocklisted(stale.client_id()));
    assert_eq!(west.metadata_get("ika_mirror_failed_syncs").await.unwrap(), None);
}

/// The name, protection and content of each of the user's snapshots, and of the image.
async fn history(image: &Image) -> Vec<(String, bool, Bytes)> {
    let mut history = vec![(String::new(), false, content(image).await)];
    for snapshot in image.snapshots().await.unwrap() {
        history.push((
            snapshot.name,
            snapshot.protected,
            content(&image.at_snapshot_id(snapshot.id).await.unwrap()).await,
        ));
    }
    history
}

#[test]
fn a_mirror_follows_the_users_snapshots_through_interruptions_and_failovers() {
    tests_kit::for_each_seed(1..2, |seed| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(Box::pin(mirror_random_changes(seed)));
    });
}

async fn mirror_random_changes(seed: Seed) {
    let rig = Rig::start().await;
    let ((mut primary, mut secondary), mut random) = (pair(&rig).await, SeededRandom::new(seed));
    for step in 0..tests_kit::count(30, 3000) {
        scribble(&primary, &mut random).await;
        let (snapshots, [name, other]) =
            (primary.snapshots().await.unwrap(), [(); 2].map(|()| random.below(4).to_string()));
        match (snapshots.iter().find(|snapshot| snapshot.name == name), random.below(3)) {
            (None, _) => primary.snapshot_create(&name).await.unwrap(),
            (Some(snapshot), _) if snapshot.protected => primary.snapshot_unprotect(&name).await.unwrap(),
            (_, 0) => primary.snapshot_protect(&name).await.unwrap(),
            _ if snapshots.iter().all(|snapshot| snapshot.name != other) => {
                primary.snapshot_rename(&name, &other).await.unwrap()
            }
            _ => primary.snapshot_remove(&name).await.unwrap(),
        }
        match random.below(8) {
            0 => sync(&primary, &secondary).await,
            1 => {
                mirror::demote(&primary).await.unwrap();
                sync(&primary, &secondary).await;
                mirror::promote(&secondary, false).await.unwrap();
                std::mem::swap(&mut primary, &mut secondary);
            }
            2 | 3 => {
                interrupt_sync(&primary, &secondary, Divergence::Refuse).await;
                continue;
            }
            _ => continue,
        }
        assert!(history(&primary).await == history(&secondary).await, "step {step}");
    }
}

#[tokio::test]
async fn a_demotion_is_handed_over_once() {
    let rig = Rig::start().await;
    let (east, west) = pair(&rig).await;
    mirror::demote(&east).await.unwrap();
    mirror::promote(&east, false).await.unwrap();
    mirror::demote(&east).await.unwrap();
    sync(&east, &west).await;
    sync(&west, &east).await;
    let third = mirror::prepare_secondary(&east, &rig.images, "third", None).await.unwrap();
    mirror::sync(&east, &third, Divergence::Refuse, QUIET).await.unwrap_err();
    mirror::promote(&west, false).await.unwrap();
    mirror::demote(&west).await.unwrap();
    assert!(mirror::promote(&east, false).await.unwrap_err().message.contains("handed its role over"));
    sync(&west, &east).await;
    mirror::promote(&east, false).await.unwrap();

    east.snapshot_remove(&east.all_snapshots().await.unwrap()[0].info.name).await.unwrap_err();
    rig.remove(east).await;
    assert!(rig.images.remove("west", QUIET).await.unwrap_err().message.contains("secondary"));
    mirror::disable(&west, true).await.unwrap();
    rig.remove(west).await;
}

#[tokio::test]
async fn an_unfinished_resync_keeps_the_last_complete_state() {
    let rig = Rig::start().await;
    let (east, west) = pair(&rig).await;
    mirror::promote(&west, true).await.unwrap();
    east.write(0, filled(2, 4 * OBJECT)).await.unwrap();
    east.snapshot_create("s").await.unwrap();
    // Without a common snapshot, the resync starts from an empty image.
    west.snapshot_remove_any(&west.all_snapshots().await.unwrap()[0].info.name).await.unwrap();
    west.snapshot_create("s").await.unwrap();
    mirror::demote(&east).await.unwrap();
    interrupt_sync(&west, &east, Divergence::Resync).await;
    mirror::promote(&east, true).await.unwrap();
    assert_eq!(content(&east).await, filled(2, 4 * OBJECT));

    mirror::demote(&east).await.unwrap();
    mirror::sync(&west, &east, Divergence::Resync, QUIET).await.unwrap();
    let mut resynced = history(&east).await;
    assert!(resynced.remove(1).0.starts_with("s.local-") && resynced == history(&west).await);
}
