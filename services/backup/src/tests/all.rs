//! The source `all`: its runs, their retention, and the restore into another cluster.

use std::cell::RefCell;

use backup_repository::Id;
use block::{CreateOptions, Images, OpenOptions};
use client::{Cluster, ErrorKind, Result};
use jobs::{Definition, Jobs, Meter, State};
use serde_json::{Value, json};
use tokio::sync::Notify;

use super::{content, s3_site::S3Site};
use crate::{
    Catalog, Plan, Remote, Remotes, Restored, Saved, Session, Source, Status, last_sync::SYNCED_KEY, publish_coverage,
    record_newest, restore_all, resume,
};

const LIFECYCLE: &str = "<LifecycleConfiguration><Rule><ID>old</ID><Filter/><Status>Enabled</Status>\
                         <Expiration><Days>9</Days></Expiration></Rule></LifecycleConfiguration>";

pub(super) async fn command(cluster: &Cluster, line: &str) -> Value {
    let reply = cluster.command_line(&line.split(' ').collect::<Vec<_>>(), "").await.expect(line);
    cluster.refresh_map().await.unwrap();
    serde_json::from_slice(&reply.output).unwrap_or_default()
}

pub(super) async fn health(cluster: &Cluster, code: &str) -> Value {
    command(cluster, "health detail").await["checks"][code]["detail"][0]["message"].clone()
}

pub(super) async fn create_image(images: &Images, name: &str) {
    images.create(name, 4096, &CreateOptions::default()).await.unwrap();
    let image = images.open(name, &OpenOptions::default()).await.unwrap();
    image.write(0, name.to_owned().into()).await.unwrap();
    image.close().await.unwrap();
}

pub(super) async fn images_in_new_pool(site: &S3Site) -> Images {
    command(&site.cluster, "osd pool create vms 1").await;
    Images::new(&site.cluster, "vms", "").await.unwrap()
}

async fn schedule(cluster: &Cluster, source: &str) {
    let mut definition = Definition::new("backup", json!({ "remote": "safe", "sources": [source], "keep": null }), 0);
    definition.interval_ms = Some(86_400_000);
    Jobs::new(cluster).create("nightly", definition, true).await.unwrap();
}

pub(super) async fn back_up_all(site: &S3Site, into: &S3Site, run: u64) -> Saved {
    let session = Session::begin(&into.repository).await.unwrap();
    let saved = Box::pin(session.back_up_all(&site.cluster, run, None, &Meter::new(None))).await;
    session.end(Ok(saved)).await.unwrap()
}

pub(super) fn sources(saved: &Saved) -> Vec<String> {
    saved.made.iter().map(|backup| backup.source.to_string()).collect()
}

pub(super) async fn restore(new: &S3Site, old: &S3Site, say: &dyn Fn(&str)) -> Result<Restored> {
    let remote = Remote::new("/elsewhere", "secret");
    Box::pin(restore_all(&new.cluster, &remote, &old.repository, "all", &Meter::new(None), say)).await
}

/// Begins or continues a restore, and drops it when it reaches `source`.
async fn interrupt_at(new: &S3Site, old: &S3Site, source: &str) {
    let reached = Notify::new();
    let say = |line: &str| {
        if line.contains(source) {
            reached.notify_one();
        }
    };
    tokio::select! {
        biased;
        () = reached.notified() => {}
        outcome = restore(new, old, &say) => panic!("not interrupted: {outcome:?}"),
    }
}

#[tokio::test]
async fn a_continued_restore_spares_another_image_with_the_staged_name() {
    let (old, new) = (S3Site::start().await, S3Site::start().await);
    create_image(&images_in_new_pool(&old).await, "disk").await;
    assert_eq!(back_up_all(&old, &old, 1).await.failure, None);
    interrupt_at(&new, &old, "image:vms/disk").await;
    let images = Images::new(&new.cluster, "vms", "").await.unwrap();
    create_image(&images, "disk.incomplete").await;
    let problems = restore(&new, &old, &|_| {}).await.unwrap().problems;
    assert!(problems.iter().any(|problem| problem.contains("vms/disk.incomplete")), "{problems:?}");
    let image = images.open("disk.incomplete", &OpenOptions::read_only()).await.unwrap();
    assert!(content(&image).await.unwrap().starts_with(b"disk.incomplete"));
    image.close().await.unwrap();
}

#[tokio::test]
async fn a_staged_image_that_cannot_be_opened_does_not_hide_the_images_of_its_pool() {
    let site = S3Site::start().await;
    let images = images_in_new_pool(&site).await;
    for name in ["a.incomplete", "disk"] {
        create_image(&images, name).await;
    }
    let [header, _] = images.metadata_objects(&images.id_of("a.incomplete").await.unwrap());
    header.operate(client::OpBuilder::new().remove()).await.unwrap();
    let saved = back_up_all(&site, &site, 1).await;
    assert_eq!(sources(&saved), ["image:vms/disk", "cluster", "all"]);
    assert!(saved.failure.unwrap().message.contains("image:vms/a.incomplete"));
}

#[tokio::test]
async fn a_plan_names_the_backups_that_its_run_needs() {
    let site = S3Site::start().await;
    site.ada.0.create_bucket("photos").await.unwrap();
    let ids = |saved: Saved| Vec::from_iter(saved.made.iter().map(|backup| backup.id));
    let (first, second) = (ids(back_up_all(&site, &site, 1).await), ids(back_up_all(&site, &site, 2).await));
    let needed = async || {
        let plan = Plan::read(&site.repository, "all").await.unwrap();
        (Vec::from_iter(plan.backups().map(|backup| backup.id)), plan.is_whole())
    };
    assert_eq!(needed().await, (vec![second[0], second[1]], true));
    site.repository.remove_manifest(second[0]).await.unwrap();
    assert_eq!(needed().await, (vec![first[0], second[1]], false));
}

#[tokio::test]
async fn an_interrupted_restore_continues_and_stays_paused_until_it_is_resumed() {
    let old = S3Site::start().await;
    let images = images_in_new_pool(&old).await;
    images.namespace_create("tenant").await.unwrap();
    create_image(&Images::new(&old.cluster, "vms", "tenant").await.unwrap(), "disk").await;
    create_image(&images, "deleted").await;
    for line in ["osd pool create cold 1", "config set osd osd_max_scrubs 7", "osd pool set-quota vms max_objects 99"] {
        command(&old.cluster, line).await;
    }
    old.cluster.command_line(&["auth", "add", "client.app", "mon", "allow command \"df\""], "").await.unwrap();
    old.s3.set_storage_class("COLD", "cold").await.unwrap();
    old.s3.let_new_buckets_own_uploads().await.unwrap();
    for bucket in ["photos", "replaced"] {
        old.ada.0.create_bucket(bucket).await.unwrap();
        old.ada.set(bucket, "lifecycle", LIFECYCLE).await;
    }
    old.ada.put("photos/a", &[("x-amz-storage-class", "COLD")], "first").await;
    schedule(&old.cluster, "all").await;
    assert_eq!(back_up_all(&old, &old, 1).await.failure, None);
    images.remove_with_snapshots("deleted", &|_, _| {}).await.unwrap();
    let saved = back_up_all(&old, &old, 2).await;
    assert_eq!(sources(&saved), ["image:vms/tenant/disk", "bucket:photos", "bucket:replaced", "cluster", "all"]);

    let new = S3Site::start().await;
    new.ada.0.create_bucket("other").await.unwrap();
    assert!(restore(&new, &old, &|_| {}).await.unwrap_err().message.contains("already has bucket:other"));
    assert_eq!(resume(&new.cluster).await.unwrap_err().kind, ErrorKind::NotFound);
    new.ada.document("DELETE", "other", &[], &[], "").await;

    interrupt_at(&new, &old, "image:vms/tenant/disk").await;
    // As if the interrupted call had created the image.
    let tenant = Images::new(&new.cluster, "vms", "tenant").await.unwrap();
    tenant.create_incomplete("disk.incomplete", "disk", 4096, &CreateOptions::default()).await.unwrap();
    interrupt_at(&new, &old, "bucket:photos").await;
    // A remote that disappears ends the restore, instead of failing each source.
    let away = old.directory.path().with_extension("away");
    let unmount = |line: &str| {
        if line.contains("bucket:photos") {
            std::fs::rename(old.directory.path(), &away).unwrap();
        }
    };
    assert_eq!(restore(&new, &old, &unmount).await.unwrap_err().kind, ErrorKind::NotFound);
    std::fs::rename(&away, old.directory.path()).unwrap();
    assert_eq!(resume(&new.cluster).await.unwrap_err().kind, ErrorKind::Exists);
    // As if the interrupted call had created it.
    new.s3.as_privileged_user("ada").await.unwrap().create_bucket("photos").await.unwrap();
    let lines = RefCell::new(Vec::new());
    let restored = restore(&new, &old, &|line| lines.borrow_mut().push(line.to_owned())).await.unwrap();
    assert_eq!((restored.was_finished, restored.problems), (false, Vec::new()));
    assert_eq!(lines.take(), ["restoring bucket:photos (2 of 3)", "restoring bucket:replaced (3 of 3)"]);
    assert!(restore(&new, &old, &|line| panic!("{line}")).await.unwrap().was_finished);

    let images = Images::new(&new.cluster, "vms", "tenant").await.unwrap();
    let image = images.open("disk", &OpenOptions::read_only()).await.unwrap();
    assert!(content(&image).await.unwrap().starts_with(b"disk"));
    image.close().await.unwrap();
    assert_eq!(Images::new(&new.cluster, "vms", "").await.unwrap().list().await.unwrap(), []);
    let ada = super::s3_site::User::provide(&new.s3, "ada").await;
    assert_eq!(ada.get("photos/a").await.unwrap(), "first");
    assert_eq!(new.s3.storage_classes().await, old.s3.storage_classes().await);
    for line in ["auth get client.app", "config get osd"] {
        assert_eq!(command(&new.cluster, line).await, command(&old.cluster, line).await, "{line}");
    }
    assert!(new.cluster.map().pools.values().any(|pool| pool.name == "vms" && pool.quota_objects == 99));

    let state = async || Jobs::new(&new.cluster).get("nightly").await.unwrap().state(0);
    let has_rules = async |bucket| {
        let request = s3::RawRequest { method: "GET", bucket, query: &[("lifecycle", "")], ..Default::default() };
        ada.0.raw_document(request, "".into()).await.is_ok()
    };
    assert!(state().await == State::Paused && !has_rules("photos").await);
    ada.document("DELETE", "replaced", &[], &[], "").await;
    ada.0.create_bucket("replaced").await.unwrap();
    assert_eq!(new.s3.owns_uploads("replaced").await, Ok(true));
    assert!(health(&new.cluster, "RESTORE_PENDING").await.to_string().contains("ika backup resume"));
    assert!(back_up_all(&new, &old, 3).await.failure.unwrap().message.contains("ika backup resume"));
    assert_eq!(resume(&new.cluster).await.unwrap().len(), 3);
    assert_eq!(health(&new.cluster, "RESTORE_PENDING").await, Value::Null);
    assert!(state().await != State::Paused && has_rules("photos").await && !has_rules("replaced").await);

    // The successor's runs come before those of the cluster that it has replaced, unless that one is alive.
    let newest = back_up_all(&new, &old, 3).await.made.pop().unwrap();
    assert_eq!(Plan::read(&old.repository, "all").await.unwrap().run().id, newest.id);
    back_up_all(&old, &old, 4).await;
    assert!(Plan::read(&old.repository, "all").await.unwrap_err().message.contains("several clusters"));
}

#[tokio::test]
async fn a_failing_source_costs_no_other_its_backup_and_keeps_its_last_one() {
    let site = S3Site::start().await;
    let images = images_in_new_pool(&site).await;
    for name in ["bad", "deleted", "good"] {
        create_image(&images, name).await;
    }
    let first = back_up_all(&site, &site, 1).await;
    images.remove_with_snapshots("deleted", &|_, _| {}).await.unwrap();
    let bad = images.open("bad", &OpenOptions::default()).await.unwrap();
    bad.set_write_protected(true).await.unwrap();
    let second = back_up_all(&site, &site, 2).await;
    assert_eq!(sources(&second), ["image:vms/good", "cluster", "all"]);
    assert!(second.failure.unwrap().message.contains("image:vms/bad") && second.made[2].is_incomplete());
    let repeated = back_up_all(&site, &site, 2).await;
    assert!(repeated.made.is_empty() && repeated.failure.is_some());
    let expired = async || {
        let catalog = Catalog::read(&site.repository).await.unwrap();
        catalog.expired(&"1n".parse().unwrap(), |_| true).iter().map(|backup| backup.id).collect::<Vec<Id>>()
    };
    assert_eq!(expired().await, [], "the last complete run stays whole");

    let new = S3Site::start().await;
    let problems = restore(&new, &site, &|_| {}).await.unwrap().problems.join("\n");
    assert!(problems.contains("image:vms/bad has the state of an earlier backup"), "{problems}");
    let restored = Images::new(&new.cluster, "vms", "").await.unwrap().list().await.unwrap();
    assert_eq!(restored.into_iter().map(|entry| entry.name).collect::<Vec<_>>(), ["bad", "good"]);

    bad.set_write_protected(false).await.unwrap();
    let completed = back_up_all(&site, &site, 2).await;
    assert_eq!(sources(&completed), ["image:vms/bad", "cluster", "all"]);
    let expired = expired().await;
    assert!(completed.failure.is_none() && first.made.iter().all(|backup| expired.contains(&backup.id)));
    assert!(completed.made.iter().chain(&second.made[..1]).all(|backup| !expired.contains(&backup.id)));
    bad.close().await.unwrap();
}

#[tokio::test]
async fn sources_outside_the_schedules_are_named_once_there_is_a_schedule() {
    let site = S3Site::start().await;
    let missing = async || {
        publish_coverage(&site.cluster).await.unwrap();
        health(&site.cluster, "BACKUP_MISSING").await
    };
    for bucket in ["logs", "photos"] {
        site.ada.0.create_bucket(bucket).await.unwrap();
    }
    assert_eq!(missing().await, Value::Null);
    schedule(&site.cluster, "bucket:photos").await;
    assert_eq!(missing().await, "bucket:logs is in no schedule");
    schedule(&site.cluster, &Source::All.to_string()).await;
    assert_eq!(missing().await, Value::Null);
}

#[tokio::test]
async fn the_status_counts_the_backups_that_the_repository_has() {
    let site = S3Site::start().await;
    let status = async || {
        publish_coverage(&site.cluster).await.unwrap();
        Status::read(&site.cluster).await.unwrap()
    };
    let record = async || record_newest(&site.cluster, &site.repository).await.unwrap();
    let remote = Remote::new(site.directory.path().to_str().unwrap(), "secret");
    Remotes(&site.cluster).add("safe", remote, false).await.unwrap();
    site.ada.0.create_bucket("photos").await.unwrap();
    assert_eq!(status().await, None);
    schedule(&site.cluster, "all").await;
    assert_eq!(status().await.unwrap().summary, "unknown until a schedule has run");

    let saved = back_up_all(&site, &site, 1).await;
    record().await;
    let whole = status().await.unwrap();
    assert!(whole.is_whole && whole.summary.starts_with("2 of 2 sources, "), "{whole:?}");
    assert_eq!(whole.oldest_ms, Some(saved.made[0].manifest.time.milliseconds()));
    site.ada.0.create_bucket("logs").await.unwrap();
    site.repository.remove_manifest(saved.made[0].id).await.unwrap();
    record().await;
    let partial = status().await.unwrap();
    assert!(!partial.is_whole && partial.summary.ends_with("missing: bucket:logs, bucket:photos"), "{partial:?}");
    Jobs::new(&site.cluster).cancel("nightly").await.unwrap();
    assert_eq!(status().await, None);
}

#[tokio::test]
async fn the_first_backup_of_a_secondary_image_is_as_old_as_its_last_sync() -> Result<()> {
    const SYNC: &str = ".mirror.0000000000000007-1234-00000009";
    let site = S3Site::start().await;
    let remote = Remote::new(site.directory.path().to_str().unwrap(), "secret");
    Remotes(&site.cluster).add("safe", remote, false).await?;
    schedule(&site.cluster, "all").await;
    let images = images_in_new_pool(&site).await;
    create_image(&images, "disk").await;
    let image = images.open("disk", &OpenOptions::default()).await?;
    image.snapshot_create_any(SYNC, None).await?;
    image.metadata_set(SYNCED_KEY, SYNC).await?;
    for is_secondary in [true, false] {
        image.set_write_protected(is_secondary).await?;
        let backup_ms = site.back_up("image:vms/disk").await.manifest.time.milliseconds();
        record_newest(&site.cluster, &site.repository).await?;
        publish_coverage(&site.cluster).await?;
        let oldest_ms = Status::read(&site.cluster).await?.unwrap().oldest_ms;
        assert_eq!(oldest_ms, Some(if is_secondary { 1234 } else { backup_ms }));
    }
    image.close().await
}

#[tokio::test]
async fn a_restore_keeps_what_clients_write_meanwhile_and_holds_back_replication_and_mirrors() {
    const RULES: &str = "<ReplicationConfiguration><Role>west</Role><Rule><Status>Enabled</Status><Filter/>\
        <DeleteMarkerReplication><Status>Disabled</Status></DeleteMarkerReplication>\
        <ExistingObjectReplication><Status>Enabled</Status></ExistingObjectReplication>\
        <Destination><Bucket>arn:aws:s3:::copy</Bucket></Destination></Rule></ReplicationConfiguration>";
    let old = S3Site::start().await;
    // No gateway serves in this test, so no request goes there.
    let mut west = Remote::new("s3:http://west.test/copy", "");
    west.access_key = Some("a".to_owned());
    west.secret_key = Some("s".to_owned());
    Remotes(&old.cluster).add("west", west, false).await.unwrap();
    old.s3.allow_replication("west", "ada").await.unwrap();
    command(&old.cluster, "osd pool create .s3.data.k2m1 1").await;
    old.s3.set_storage_class("COLD", ".s3.data.k2m1").await.unwrap();
    for bucket in ["flat", "versioned", "waiting"] {
        old.ada.0.create_bucket(bucket).await.unwrap();
    }
    old.ada.set_versioning("versioned", "Enabled").await;
    old.ada.set("versioned", "replication", RULES).await;
    for path in ["flat/changed", "flat/kept", "versioned/changed", "versioned/kept", "waiting/kept"] {
        old.ada.put(path, &[("x-amz-storage-class", "COLD")], "saved").await;
    }
    let mut mirror = Definition::new("mirror", json!({ "source": "pool:vms" }), 0);
    mirror.interval_ms = Some(60_000);
    Jobs::new(&old.cluster).create("to-west", mirror, false).await.unwrap();
    assert_eq!(back_up_all(&old, &old, 1).await.failure, None);

    let new = S3Site::start().await;
    for bucket in ["flat", "versioned"] {
        let reached = Notify::new();
        let say = |line: &str| {
            if line.starts_with(&format!("restoring bucket:{bucket}")) {
                reached.notify_one();
            }
        };
        tokio::select! {
            biased;
            () = reached.notified() => {}
            outcome = restore(&new, &old, &say) => panic!("not interrupted: {outcome:?}"),
        }
        // As if the interrupted call had created the bucket.
        let ada = super::s3_site::User::provide(&new.s3, "ada").await;
        ada.0.create_bucket(bucket).await.unwrap();
        if bucket == "versioned" {
            ada.set_versioning(bucket, "Enabled").await;
        }
        ada.put(&format!("{bucket}/changed"), &[], "newer").await;
    }
    // The restore has not reached this one.
    let early = super::s3_site::User::provide(&new.s3, "ada").await;
    early.0.create_bucket("waiting").await.unwrap();
    let problems = restore(&new, &old, &|_| {}).await.unwrap().problems;
    assert_eq!(early.get("waiting/kept").await.unwrap(), "saved");
    assert!(problems.len() == 2 && problems.iter().all(|it| it.contains("changed `changed`")), "{problems:?}");
    let ada = super::s3_site::User::provide(&new.s3, "ada").await;
    for (path, content) in [("flat/changed", "newer"), ("flat/kept", "saved"), ("versioned/changed", "newer")] {
        assert_eq!(ada.get(path).await.unwrap(), content);
    }
    assert_eq!(ada.versions("versioned").await.matches("<Version>").count(), 3);

    assert!(new.s3.replication_status().await.unwrap().is_empty());
    assert!(new.s3.replication_permissions().await.unwrap().is_empty());
    ada.put("versioned/early", &[], "before the resumption").await;
    let lines = resume(&new.cluster).await.unwrap().join("\n");
    for (key, expected) in [("changed", Some("PENDING")), ("early", Some("PENDING")), ("kept", None)] {
        let (headers, _) = ada.get_with(&format!("versioned/{key}"), &[], &[]).await.unwrap();
        assert_eq!(headers.get("x-amz-replication-status").map(String::as_str), expected, "{key}");
    }
    assert!(lines.contains("the mirror to-west stays paused"), "{lines}");
    assert_eq!(Jobs::new(&new.cluster).get("to-west").await.unwrap().state(0), State::Paused);
    let rules = ada.setting("versioned", "replication").await;
    assert!(rules.contains("<ExistingObjectReplication><Status>Disabled<"), "{rules}");
    assert_eq!(new.s3.replication_status().await.unwrap().len(), 1);
}

#[tokio::test]
async fn erasure_coded_pools_come_back_with_the_widest_code_that_the_cluster_can_place() {
    let old = S3Site::with_osds(4).await;
    command(&old.cluster, "osd erasure-code-profile set wide k=3 m=1").await;
    for pool in [".s3.data.k3m1", "archive"] {
        command(&old.cluster, &format!("osd pool create {pool} 1 1 erasure wide")).await;
    }
    old.s3.set_storage_class("STANDARD", ".s3.data.k3m1").await.unwrap();
    old.ada.0.create_bucket("photos").await.unwrap();
    old.ada.put("photos/a", &[], vec![7; 100_000]).await;
    assert_eq!(back_up_all(&old, &old, 1).await.failure, None);
    for (osds, standard, k, notes) in [(4, ".s3.data.k3m1", 3, 0), (3, ".s3.data.k2m1", 2, 2), (1, ".s3.data", 1, 2)] {
        let new = S3Site::with_osds(osds).await;
        let lines = RefCell::new(String::new());
        assert_eq!(restore(&new, &old, &|line| lines.borrow_mut().push_str(line)).await.unwrap().problems, [""; 0]);
        assert_eq!(lines.take().matches("had the erasure code 3+1").count(), notes);
        let s3 = s3::Administration::open(new.cluster.clone()).await.unwrap();
        assert_eq!(s3.storage_classes().await.unwrap()[0].1, standard);
        let map = new.cluster.refresh_map().await.unwrap();
        let pools = [standard, "archive"].map(|name| map.pools.values().find(|pool| pool.name == name).unwrap());
        assert_eq!(pools.map(|pool| pool.data_shards()), [k; 2]);
        assert_eq!(protection::Stage::of(pools[0]), (k > 1).then_some(protection::Stage::Active));
        assert_eq!(super::s3_site::User::provide(&s3, "ada").await.get("photos/a").await.unwrap(), vec![7; 100_000]);
    }
}

#[tokio::test]
async fn an_image_whose_removal_was_interrupted_fails_no_backup() {
    use client::classes::{
        encode_json,
        rbd::{CLASS, Change, HeaderChange},
    };
    let site = S3Site::start().await;
    let images = images_in_new_pool(&site).await;
    create_image(&images, "whole").await;
    for name in ["half", "import.incomplete"] {
        create_image(&images, name).await;
        let [header, _] = images.metadata_objects(&images.id_of(name).await.unwrap());
        let change = encode_json(&HeaderChange { change: Change::BeginRemoval, overrides_protection: true });
        header.operate(client::OpBuilder::new().call(CLASS, "header_change", change)).await.unwrap();
    }
    let saved = back_up_all(&site, &site, 1).await;
    assert_eq!(saved.failure, None);
    assert_eq!(sources(&saved), ["image:vms/whole", "cluster", "all"]);
}
