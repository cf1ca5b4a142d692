//! A volume comes back after it has lost its journal or an object of its index.

use std::collections::BTreeSet;

use client::{ErrorKind, Pool, SnapshotId};
use filesystem::{CheckReport, FileKind, FileSystem, VolumeAdmin};
use futures::TryStreamExt;
use index::{Batch, Index, Outcome, Settings};
use mds_state::format::{INDEX_NAME, JOURNAL_NAME, Key, READ_ONLY_KEY, SALVAGE_NAME};

use crate::harness::{Harness, ROOT, create, eventually, get, list, mkdir, mount, put, stat};

const FILES: [&str; 5] = ["/a", "/b", "/d/c", "/d/d", "/d/e"];

/// A volume whose index has several small leaves. Each file holds its path.
async fn with_files() -> (Harness, Pool, FileSystem) {
    let mut harness = Harness::without_mds(testing::Settings { osds: 1, pg_num: 1, ..Default::default() }).await;
    let metadata = harness.pools(&harness.admin, "/").await.0;
    Index::create(metadata.clone(), INDEX_NAME, Settings { leaf_keys: 12, ..Settings::default() }).await.unwrap();
    harness.start_mds("a");
    let fs = harness.mount().await;
    mkdir(&fs, "/d").await.unwrap();
    for path in FILES {
        put(&fs, path, path).await.unwrap();
    }
    (harness, metadata, fs)
}

/// That volume with a snapshot, and with all changes in its index.
async fn populated() -> (Harness, Pool) {
    let (harness, metadata, fs) = with_files().await;
    mkdir(&fs, "/.snap/s").await.unwrap();
    // A snapshot waits for a checkpoint.
    mkdir(&fs, "/.snap/t").await.unwrap();
    fs.unmount().await.unwrap();
    (harness, metadata)
}

async fn check(harness: &Harness, repair: bool) -> CheckReport {
    VolumeAdmin::check_volume(&harness.admin, "home", None, repair).await.unwrap()
}

async fn repair(harness: &Harness) -> (FileSystem, String) {
    let (found, repaired) = (check(harness, false).await, check(harness, true).await);
    assert!(found.problem_count > 0 && !found.is_repaired && repaired.is_repaired, "{found:#?} {repaired:#?}");
    assert_eq!(check(harness, false).await.problems, [""; 0], "after {repaired:#?}");
    (harness.mount().await, repaired.problems.join("\n"))
}

async fn kill_mds(harness: &mut Harness, name: &str) {
    harness.daemons.clear();
    harness.command(&format!("mds fail {name}")).await;
}

/// The contents of all files, wherever they are.
pub async fn contents(fs: &FileSystem) -> BTreeSet<String> {
    let (mut paths, mut found) = (vec!["/".to_owned()], BTreeSet::new());
    while let Some(path) = paths.pop() {
        match stat(fs, &path).await.unwrap().kind {
            FileKind::Directory => {
                paths.extend(list(fs, &path).await.unwrap().iter().map(|name| format!("{path}/{name}")))
            }
            _ => found.extend(String::from_utf8(get(fs, &path).await.unwrap())),
        }
    }
    found
}

#[tokio::test]
async fn a_running_mds_restores_its_journal_and_a_repair_replaces_it() {
    let (mut harness, metadata) = populated().await;
    let fs = harness.mount().await;
    put(&fs, "/before", "before").await.unwrap();
    metadata.object(JOURNAL_NAME).remove().await.unwrap();
    put(&fs, "/after", "after").await.unwrap();
    kill_mds(&mut harness, "a").await;
    harness.start_mds("b");
    assert_eq!(
        (check(&harness, false).await.problem_count, get(&fs, "/before").await.unwrap()),
        (0, b"before".to_vec())
    );

    put(&fs, "/latest", "latest").await.unwrap();
    let all = contents(&fs).await;
    kill_mds(&mut harness, "b").await;
    metadata.object(JOURNAL_NAME).remove().await.unwrap();
    harness.start_mds("c");
    eventually("health shows the damage", async || {
        harness.command("health detail").await.to_string().contains("MDS_DAMAGE")
    })
    .await;
    let (other, lost) = repair(&harness).await;
    assert!(lost.contains("the journal is lost"), "{lost}");
    put(&other, "/new", "latest").await.unwrap();
    assert_eq!((contents(&other).await, get(&other, "/.snap/s/d/c").await.unwrap()), (all, b"/d/c".to_vec()));
    eventually("the old mount goes on", async || get(&fs, "/new").await.is_ok()).await;
}

#[tokio::test]
async fn all_file_data_survives_the_loss_of_any_index_object() {
    for number in 0.. {
        let (harness, metadata) = populated().await;
        let mut objects: Vec<_> = metadata.objects().map_ok(|object| object.name).try_collect().await.unwrap();
        objects.retain(|name| name.starts_with(INDEX_NAME.as_bytes()));
        objects.sort();
        metadata.object(&objects[number]).remove().await.unwrap();
        let (fs, lost) = repair(&harness).await;
        assert_eq!(contents(&fs).await, FILES.map(String::from).into(), "{lost}");
        put(&fs, "/later", "").await.unwrap();
        assert_eq!(list(&fs, "/.snap").await.unwrap(), ["s", "t"], "{lost}");
        // A snapshot shares the leaves that have not changed since.
        let is_damaged = lost.contains("snapshot `s` stays damaged");
        let named = harness.volume_admin().await.check_snapshots().await.unwrap().unwrap();
        assert_eq!(named.iter().any(|problem| problem.contains("`s`")), is_damaged, "{named:?} after {lost}");
        if !is_damaged {
            assert_eq!(get(&fs, "/.snap/s/d/c").await.unwrap(), b"/d/c", "{lost}");
        }
        if objects[number].ends_with(b"root") {
            assert!(!is_damaged, "{lost}");
            assert!(number >= 2, "the index has several leaves");
            return assert_eq!(list(&fs, "/d").await.unwrap(), ["c", "d", "e"]);
        }
    }
}

#[tokio::test]
async fn all_file_data_survives_the_loss_of_some_entries_of_each_index_object() {
    for first in 0..3 {
        let (mut harness, metadata) = populated().await;
        kill_mds(&mut harness, "a").await;
        for name in metadata.objects().try_collect::<Vec<_>>().await.unwrap() {
            let object = metadata.object_named(name);
            let entries = object.omap_page("", "", 1000).await.unwrap().entries;
            let lost: Vec<_> = entries.into_iter().skip(first).step_by(3).map(|(key, _)| key).collect();
            if !lost.is_empty() {
                object.omap_remove(lost).await.unwrap();
                object.set_xattr(client::LOST_OMAP_XATTR, "salvage").await.unwrap();
            }
        }
        harness.start_mds("b");
        let (fs, lost) = repair(&harness).await;
        assert_eq!(contents(&fs).await, FILES.map(String::from).into(), "{lost}");
        assert!(lost.contains("lost omap entries") && lost.contains("stays damaged"), "{lost}");
        put(&fs, "/later", "").await.unwrap();
    }
}

#[tokio::test]
async fn a_secondary_stays_read_only_after_the_loss_of_the_leaf_that_says_so() {
    let (harness, metadata, fs) = with_files().await;
    fs.unmount().await.unwrap();
    let mirror = VolumeAdmin::open_for_mirror(&harness.admin, "home", None).await.unwrap();
    mirror.set_read_only(true).await.unwrap();
    for name in [".mirror.1", ".mirror.2"] {
        mirror.create_snapshot(name).await.unwrap();
    }
    mirror.close().await;
    let index = Index::open(metadata.clone(), INDEX_NAME).await.unwrap();
    assert!(index.get(READ_ONLY_KEY).await.unwrap().is_some());
    let suffix = format!(".{:x}", index.leaf_of(READ_ONLY_KEY).await.unwrap());
    let objects: Vec<_> = metadata.objects().map_ok(|object| object.name).try_collect().await.unwrap();
    let leaf = objects.iter().find(|name| name.starts_with(INDEX_NAME.as_bytes()) && name.ends_with(suffix.as_bytes()));
    metadata.object(leaf.unwrap()).remove().await.unwrap();
    let (_fs, lost) = repair(&harness).await;
    assert!(!harness.volume_admin().await.is_writable().await.unwrap(), "{lost}");
}

#[tokio::test]
async fn an_interrupted_repair_keeps_the_volume_offline_and_can_be_repeated() {
    let (mut harness, metadata) = populated().await;
    kill_mds(&mut harness, "a").await;
    metadata.object(SALVAGE_NAME).operate(client::OpBuilder::new().create()).await.unwrap();
    metadata.object("index.root").remove().await.unwrap();
    Index::create(metadata, INDEX_NAME, Settings::default()).await.unwrap();
    harness.start_mds("b");
    let (fs, lost) = repair(&harness).await;
    assert_eq!(get(&fs, "/d/e").await.unwrap(), b"/d/e", "{lost}");
}

#[tokio::test]
async fn a_rebuilt_inode_covers_all_data_of_a_sparse_file() {
    let mut harness = Harness::start().await;
    let (fs, last) = (harness.mount().await, 900 << 30);
    let file = create(&fs, "/large", 0).await.unwrap();
    for offset in [2 << 30, last] {
        fs.write(file, offset, b"x").await.unwrap();
    }
    let id = stat(&fs, "/large").await.unwrap().id;
    fs.unmount().await.unwrap();
    let admin = harness.volume_admin().await;
    eventually("the journal is written back", async || admin.status().await.unwrap().journal_bytes == 0).await;
    admin.close().await;
    kill_mds(&mut harness, "a").await;
    let index = Index::open(harness.pools(&harness.admin, "/").await.0, INDEX_NAME).await.unwrap();
    let removal = Batch { changes: vec![(Key::Inode(id.ino).encode(), None)], ..Batch::default() };
    assert_eq!(index.apply(&removal).await.unwrap(), Outcome::Applied);
    harness.start_mds("b");

    let (fs, lost) = repair(&harness).await;
    assert_eq!(fs.getattr(id).await.unwrap().size, last + 1, "{lost}");
    assert_eq!(fs.read(fs.open(id, 0, ROOT).await.unwrap(), last, 9).await.unwrap(), "x");
}

/// Removes a subvolume with a snapshot after it has lost its index, and checks that all its space returns.
async fn remove_damaged_subvolume(is_mds_replaced: bool) {
    let mut harness = Harness::start().await;
    harness.command("fs subvolume create home broken").await;
    let fs = mount(&harness.admin, "/volumes/broken").await.unwrap();
    put(&fs, "/f", "old").await.unwrap();
    let admin = VolumeAdmin::open(&harness.admin, "home", Some("broken")).await.unwrap();
    admin.create_snapshot("s").await.unwrap();
    put(&fs, "/f", "new").await.unwrap();
    fs.unmount().await.unwrap();
    eventually("the journal is written back", async || admin.status().await.unwrap().journal_bytes == 0).await;
    admin.close().await;
    let (metadata, data) = harness.pools(&harness.admin, "/volumes/broken").await;
    if is_mds_replaced {
        kill_mds(&mut harness, "a").await;
    }
    let objects: Vec<_> = metadata.objects().map_ok(|object| object.name).try_collect().await.unwrap();
    for name in objects.iter().filter(|name| name.starts_with(INDEX_NAME.as_bytes())) {
        metadata.object(name).remove().await.unwrap();
    }
    if is_mds_replaced {
        harness.start_mds("b");
    }

    harness.command("fs subvolume rm home broken --yes-i-really-mean-it").await;
    eventually("the subvolume is purged", async || harness.map().await.volumes.len() == 1).await;
    for pool in [metadata, data] {
        assert_eq!(pool.objects().try_collect::<Vec<_>>().await.unwrap(), []);
        assert_eq!(harness.admin.map().map().pools[&pool.id()].removed_snapshots.count(), 1, "{}", pool.name());
    }
}

#[tokio::test]
async fn a_subvolume_whose_index_cannot_be_written_is_purged() {
    remove_damaged_subvolume(false).await;
}

#[tokio::test]
async fn a_subvolume_that_does_not_open_is_purged_with_its_snapshots() {
    remove_damaged_subvolume(true).await;
}

#[tokio::test]
async fn only_an_administrator_trims_the_data_of_a_snapshot_and_the_check_reports_it() {
    let harness = Harness::start().await;
    harness.command("fs subvolume create home alice").await;
    let admin = harness.volume_admin().await;
    let id = SnapshotId(admin.create_snapshot("keep").await.unwrap().data_snapshot);
    for (name, grant) in [("client.alice", "/volumes/alice rw"), ("client.all", "/ rw")] {
        let create = ["auth", "get-or-create", name, "mon", "profile rbd"];
        harness.admin.command_line(&create, "").await.unwrap();
        let data = harness.pools(&harness.authorize(name, grant).await, "/").await.1;
        assert_eq!(data.self_managed_snapshots().remove(id).await.unwrap_err().kind, ErrorKind::Denied, "{name}");
    }
    assert_eq!(admin.check_snapshots().await, Ok(Some(Vec::new())));

    harness.pools(&harness.admin, "/").await.1.self_managed_snapshots().remove(id).await.unwrap();
    let problems = admin.check_snapshots().await.unwrap().unwrap();
    assert!(matches!(&problems[..], [one] if one.contains("`keep` has lost its file data")), "{problems:?}");
    admin.remove_snapshot("keep").await.unwrap();
    assert_eq!(admin.check_snapshots().await, Ok(Some(Vec::new())));
}
