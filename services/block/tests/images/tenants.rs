//! Teams whose keys are limited to one namespace of a shared pool.

use block::{CreateOptions, Image, Images, PendingSnapshots};
use client::{Cluster, CommandArguments, Config, ErrorKind, SnapshotId};

use crate::rig::{OBJECT, QUIET, Rig, filled, index, options, small_objects};

async fn team(rig: &Rig, name: &str) -> Images {
    rig.images.namespace_create(name).await.unwrap();
    let osd = format!("profile rbd pool=rbd namespace={name}, profile rbd pool=data namespace={name}");
    let arguments = CommandArguments::from([("caps".to_owned(), format!("mon \"profile rbd\" osd \"{osd}\""))]);
    let created: serde_json::Value =
        rig.cluster.command_as(&format!("auth get-or-create client.{name}"), arguments).await.unwrap();
    let (secret, entity) = (created[0]["key"].as_str().unwrap().parse().unwrap(), format!("client.{name}"));
    let config =
        Config { key: None, name: entity.parse().unwrap(), secret: Some(secret), ..rig.memory.config().clone() };
    Images::new(&Cluster::connect(&config).await.unwrap(), "rbd", name).await.unwrap()
}

/// Creates the image `disk`, whose snapshot `keep` holds ones that have been overwritten since.
async fn disk_with_snapshot(images: &Images, data_pool: &str) -> (Image, SnapshotId) {
    let layout = CreateOptions { data_pool: Some(data_pool.to_owned()), ..small_objects() };
    images.create("disk", OBJECT, &layout).await.unwrap();
    let image = images.open("disk", &options()).await.unwrap();
    image.write(0, filled(1, OBJECT)).await.unwrap();
    image.snapshot_create("keep").await.unwrap();
    image.write(0, filled(2, OBJECT)).await.unwrap();
    let id = SnapshotId(image.snapshots().await.unwrap()[0].id);
    (image, id)
}

async fn is_removed(rig: &Rig, pool: &str, id: SnapshotId) -> bool {
    let map = rig.cluster.refresh_map().await.unwrap();
    map.is_snapshot_removed(map.pool_by_name(pool).unwrap(), id).unwrap()
}

#[tokio::test]
async fn a_team_removes_its_own_snapshots_and_no_others() {
    let rig = Rig::start().await;
    let (alice, bob) = (team(&rig, "alice").await, team(&rig, "bob").await);
    let (image, id) = disk_with_snapshot(&bob, "rbd").await;
    assert_eq!(alice.pool().self_managed_snapshots().remove(id).await.unwrap_err().kind, ErrorKind::Denied);
    assert!(!is_removed(&rig, "rbd", id).await);
    image.snapshot_remove("keep").await.unwrap();
    assert!(is_removed(&rig, "rbd", id).await);
}

/// The monitors have no record of an administrator's snapshot, as of one from before they kept records.
#[tokio::test]
async fn a_snapshot_without_a_record_is_freed_only_after_it_has_left_its_image() {
    for pool in ["rbd", "data"] {
        let rig = Rig::start().await;
        rig.command("osd pool application enable data rbd").await;
        let (alice, bob) = (team(&rig, "alice").await, team(&rig, "bob").await);
        let (image, id) = disk_with_snapshot(&Images::new(&rig.cluster, "rbd", "bob").await.unwrap(), pool).await;
        let mut pending = PendingSnapshots::default();

        alice.pool().cluster().pool(pool).await.unwrap().self_managed_snapshots().remove(id).await.unwrap();
        for _ in 0..2 {
            pending.run_round(&rig.cluster).await.unwrap();
        }
        let kept = image.at_snapshot("keep").await.unwrap().read(0, index(OBJECT)).await.unwrap();
        assert_eq!(kept, filled(1, OBJECT));
        image.close().await.unwrap();

        bob.remove_with_snapshots("disk", QUIET).await.unwrap();
        for is_freed in [false, true] {
            pending.run_round(&rig.cluster).await.unwrap();
            assert_eq!(is_removed(&rig, pool, id).await, is_freed, "{pool}");
        }
        let listed = rig.cluster.command_line(&["osd", "pool", "self-managed-snap", "pending"], "").await.unwrap();
        assert_eq!(listed.output, "{}");
    }
}

#[tokio::test]
async fn a_snapshot_of_another_program_stays_in_a_pool_without_images() {
    let rig = Rig::start().await;
    let alice = team(&rig, "alice").await;
    let id = rig.cluster.pool("data").await.unwrap().self_managed_snapshots().create().await.unwrap();
    alice.pool().cluster().pool("data").await.unwrap().self_managed_snapshots().remove(id).await.unwrap();
    let mut pending = PendingSnapshots::default();
    for _ in 0..2 {
        pending.run_round(&rig.cluster).await.unwrap();
    }
    assert!(!is_removed(&rig, "data", id).await);
}
