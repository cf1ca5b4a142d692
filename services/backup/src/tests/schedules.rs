//! The runs of a schedule, on a worker.

use std::{fs, future::pending, path::Path, time::Duration};

use block::OpenOptions;
use jobs::{Definition, Event, Jobs, Outcome, Worker, WorkerSettings};
use serde_json::json;

use super::{
    MIB,
    all::{create_image, images_in_new_pool},
    flip_a_bit, noise, packs,
    s3_site::S3Site,
};
use crate::{
    BackupJob, Catalog, Remote, Remotes, SnapshotJob, Status, base_snapshots, publish_coverage, remove_base_snapshots,
};

const DAY_MS: u64 = 86_400_000;

async fn add_remote(site: &S3Site, location: &Path) {
    Remotes(&site.cluster).add("safe", Remote::new(location.to_str().unwrap(), "secret"), true).await.unwrap();
}

/// Each run verifies all data.
async fn scheduled_site(source: &str) -> S3Site {
    let site = S3Site::start().await;
    site.ada.0.create_bucket("photos").await.unwrap();
    site.ada.put("photos/a", &[], noise(1, 3 * MIB)).await;
    add_remote(&site, site.directory.path()).await;
    let jobs = Jobs::new(&site.cluster);
    let spec = json!({ "remote": "safe", "sources": [source], "keep": "7n", "verify_within_ms": DAY_MS });
    let mut definition = Definition::new("backup", spec, jobs.now_ms().await.unwrap());
    definition.interval_ms = Some(DAY_MS);
    jobs.create("nightly", definition, false).await.unwrap();
    site
}

async fn next_attempt(site: &S3Site) -> Outcome {
    let jobs = Jobs::new(&site.cluster);
    let before = jobs.get("nightly").await.unwrap().last_outcome().cloned();
    let worker = Worker::new(&site.cluster, WorkerSettings::new("a"), vec![Box::new(BackupJob), Box::new(SnapshotJob)]);
    let ended = async {
        let mut polls = tokio::time::interval(Duration::from_millis(50));
        loop {
            polls.tick().await;
            let last = jobs.get("nightly").await.unwrap().last_outcome().cloned();
            if last != before {
                return last.unwrap();
            }
        }
    };
    tokio::select! {
        outcome = Box::pin(worker.run(pending())) => panic!("the worker has ended: {outcome:?}"),
        outcome = Box::pin(ended) => outcome,
    }
}

async fn night(site: &S3Site, succeeds: bool) -> String {
    Jobs::new(&site.cluster).control("nightly", Event::Trigger).await.unwrap();
    let Outcome { is_success, message, .. } = next_attempt(site).await;
    assert_eq!(is_success, succeeds, "{message}");
    message
}

#[tokio::test]
async fn a_schedule_heals_the_damage_that_it_finds_at_its_next_attempt() {
    let site = scheduled_site("bucket:photos").await;
    night(&site, true).await;
    flip_a_bit(packs(site.directory.path()).last().unwrap(), 1000);
    assert!(night(&site, false).await.contains("the next attempt stores that data again"));
    let retried = next_attempt(&site).await;
    assert!(retried.is_success, "{retried:?}");
    let backups = Catalog::read(&site.repository).await.unwrap().backups;
    site.repository.load_index().await.unwrap();
    let objects = site.repository.tree(backups[0].manifest.tree).await.unwrap().find(b"objects").unwrap().subtree;
    let file = site.repository.tree(objects.unwrap()).await.unwrap().into_nodes().remove(0);
    let damaged = site.repository.chunk_lengths(file.blobs()).unwrap().unwrap()[0];
    assert!((damaged..damaged + MIB / 10).contains(&backups[2].summary.bytes_sent));
    site.restore(&backups[0], "bucket:copy", false).await.unwrap();
    assert!(site.ada.get("copy/a").await.unwrap() == noise(1, 3 * MIB));
}

#[tokio::test]
async fn a_first_backup_that_fails_keeps_its_uploads_through_the_prunes() {
    let site = scheduled_site("bucket:photos").await;
    let at = |name| site.directory.path().join(name);
    // No manifest can be written.
    fs::remove_dir(at("snapshots")).and_then(|()| std::os::unix::fs::symlink("later", at("snapshots"))).unwrap();
    night(&site, false).await;
    fs::create_dir(at("later")).unwrap();
    night(&site, true).await;
    assert!(Catalog::read(&site.repository).await.unwrap().backups[0].summary.bytes_sent < MIB / 10);
}

#[tokio::test]
async fn accepted_disks_take_turns_and_former_ones_lose_their_snapshots() {
    let site = scheduled_site("image:vms/disk").await;
    let images = images_in_new_pool(&site).await;
    create_image(&images, "disk").await;
    let image = images.open("disk", &OpenOptions::default()).await.unwrap();
    let (mounted, shelf) = (site.directory.path(), tempfile::tempdir().unwrap());
    let old_name = base_snapshots::prefix(site.repository.id()) + "0";
    let is_abandoned =
        async |days| base_snapshots::is_abandoned(&site.cluster, &old_name, days * DAY_MS).await.unwrap();
    for name in ["ika-backup-0123abcd-17", "ika-backup-by-hand-17"] {
        image.snapshot_create(name).await.unwrap();
    }
    night(&site, true).await;
    assert!(!is_abandoned(1000).await);
    fs::rename(mounted, shelf.path().join("first")).unwrap();
    add_remote(&site, mounted).await;
    assert!(!is_abandoned(60).await && is_abandoned(61).await);
    night(&site, true).await;
    fs::rename(mounted, shelf.path().join("second")).unwrap();
    fs::rename(shelf.path().join("first"), mounted).unwrap();
    assert!(night(&site, true).await.contains("read 0 bytes"));
    publish_coverage(&site.cluster).await.unwrap();
    let newest = Catalog::read(&site.repository).await.unwrap().backups[1].manifest.time.milliseconds();
    assert_eq!(Status::read(&site.cluster).await.unwrap().unwrap().oldest_ms, Some(newest));
    assert_eq!(image.snapshots().await.unwrap().len(), 3);

    remove_base_snapshots(&site.cluster, &Remotes(&site.cluster).repositories().await.unwrap()).await.unwrap();
    let names: Vec<_> = image.snapshots().await.unwrap().into_iter().map(|snapshot| snapshot.name).collect();
    assert_eq!(names, ["ika-backup-by-hand-17"]);
    image.close().await.unwrap();
}

#[tokio::test]
async fn a_replaced_schedule_backs_up_all_its_new_sources() {
    let site = scheduled_site("bucket:photos").await;
    let jobs = Jobs::new(&site.cluster);
    let mut definition = jobs.get("nightly").await.unwrap().definition().clone();
    definition.spec["sources"] = json!(["bucket:photos", "bucket:missing"]);
    jobs.create("nightly", definition.clone(), true).await.unwrap();
    night(&site, false).await;
    definition.spec["sources"] = json!(["cluster", "bucket:photos"]);
    jobs.create("nightly", definition, true).await.unwrap();
    assert!(next_attempt(&site).await.is_success);
    Catalog::read(&site.repository).await.unwrap().select("cluster").unwrap();
}

#[tokio::test]
async fn a_protected_snapshot_of_a_group_does_not_stop_the_expiry_of_the_others() {
    let site = S3Site::start().await;
    let images = images_in_new_pool(&site).await;
    create_image(&images, "disk").await;
    let (image, group) = (images.open("disk", &OpenOptions::default()).await.unwrap(), images.group("vm").unwrap());
    group.create().await.unwrap();
    group.add_image(&images, image.id()).await.unwrap();
    let jobs = Jobs::new(&site.cluster);
    let definition = Definition::new("snapshot", json!({ "sources": ["group:vms/vm"], "keep": "1n" }), 0);
    jobs.create("nightly", definition, false).await.unwrap();
    night(&site, true).await;
    let first = group.snapshots().await.unwrap().remove(0);
    image.snapshot_protect(&first.image_snapshot()).await.unwrap();
    for _ in 0..2 {
        // A job takes one snapshot in a second.
        while !night(&site, true).await.contains("expired 1") {}
    }
    let left = group.snapshots().await.unwrap();
    assert_eq!((left.len(), &left[0]), (2, &first));
    image.close().await.unwrap();
}

#[tokio::test]
async fn a_snapshot_that_cannot_be_removed_neither_stops_the_expiry_nor_causes_more_snapshots() {
    let site = S3Site::start().await;
    let images = images_in_new_pool(&site).await;
    let group = images.group("vm").unwrap();
    group.create().await.unwrap();
    for name in ["disk", "former"] {
        create_image(&images, name).await;
        group.add_image(&images, &images.id_of(name).await.unwrap()).await.unwrap();
    }
    let definition = Definition::new("snapshot", json!({ "sources": ["group:vms/vm"], "keep": "1n" }), 0);
    Jobs::new(&site.cluster).create("nightly", definition, false).await.unwrap();
    night(&site, true).await;
    let former = images.open("former", &OpenOptions::default()).await.unwrap();
    group.remove_image(&images, former.id()).await.unwrap();
    former.set_write_protected(true).await.unwrap();
    // A job takes one snapshot in a second.
    let next_second = async || {
        let period = Duration::from_millis(1100);
        tokio::time::interval_at(tokio::time::Instant::now() + period, period).tick().await;
    };
    next_second().await;
    assert!(night(&site, false).await.contains("write-protected"));
    let before = group.snapshots().await.unwrap();
    assert!(!next_attempt(&site).await.is_success);
    assert_eq!(group.snapshots().await.unwrap(), before);
    night(&site, false).await;
    let after = group.snapshots().await.unwrap();
    assert!(after.len() == 2 && after[0] == before[0] && after[1] != before[1], "{after:?}");
    former.close().await.unwrap();
}
