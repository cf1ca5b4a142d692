//! After `osd force-create-pg`, a volume is not formatted again, and lost data does not read as zeros.

use filesystem::{Errno, FileSystem, OBJECT_BYTES, VolumeAdmin};
use futures::TryStreamExt;
use mds_state::format::{JOURNAL_NAME, object_name};

use crate::harness::{Harness, ROOT, create, eventually, get, list, mkdir, put, stat};

/// Each pool has one PG.
async fn start() -> (Harness, FileSystem) {
    let mut harness = Harness::without_mds(testing::Settings { osds: 1, pg_num: 1, ..Default::default() }).await;
    harness.start_mds("a");
    let fs = harness.mount().await;
    (harness, fs)
}

async fn has_check(harness: &Harness, code: &str) -> bool {
    harness.command("health detail").await["checks"].get(code).is_some()
}

async fn write_at(fs: &FileSystem, path: &str, offset: u64) -> filesystem::Result<()> {
    let file = create(fs, path, 0).await?;
    fs.write(file, offset, b"x").await?;
    fs.close(file).await
}

#[tokio::test]
async fn a_volume_without_any_metadata_is_damaged_and_a_repair_finds_its_files() {
    for is_pg_recreated in [false, true] {
        let (mut harness, fs) = start().await;
        put(&fs, "/thesis", "text").await.unwrap();
        let ino = stat(&fs, "/thesis").await.unwrap().id.ino;
        fs.unmount().await.unwrap();
        let volume = harness.map().await.volumes.into_values().next().unwrap();
        harness.admin.wait_for(|map| volume.is_formatted(map).unwrap()).await.unwrap();
        harness.daemons.clear();
        harness.command("mds fail a").await;
        let metadata = harness.pools(&harness.admin, "/").await.0;
        if is_pg_recreated {
            harness.memory.lose_pgs_of(&[metadata.object(JOURNAL_NAME)]).await.unwrap();
        }
        for name in metadata.objects().try_collect::<Vec<_>>().await.unwrap() {
            metadata.object_named(name).remove().await.unwrap();
        }
        harness.start_mds("b");
        eventually("health shows the damage", async || has_check(&harness, "MDS_DAMAGE").await).await;
        let check = async |repair| VolumeAdmin::check_volume(&harness.admin, "home", None, repair).await.unwrap();
        assert!(check(false).await.problems[0].contains("has lost its journal and the root of its index"));
        assert!(check(true).await.is_repaired);

        let fs = harness.mount().await;
        assert!(mkdir(&fs, "/new").await.unwrap().ino > ino);
        assert_eq!(get(&fs, &format!("/lost+found/#{ino}")).await.unwrap(), b"text");
        harness.command("fs subvolume create home later").await;
        assert_eq!(list(&fs, "/volumes/later").await.unwrap(), [""; 0]);
    }
}

#[tokio::test]
async fn a_volume_with_lost_omap_entries_is_damaged_and_a_repair_keeps_the_other_entries() {
    let (mut harness, fs) = start().await;
    put(&fs, "/thesis", "text").await.unwrap();
    fs.unmount().await.unwrap();
    harness.daemons.clear();
    harness.command("mds fail a").await;
    let metadata = harness.pools(&harness.admin, "/").await.0;
    let names = metadata.objects().try_collect::<Vec<_>>().await.unwrap();
    let objects: Vec<_> = names.into_iter().map(|name| metadata.object_named(name)).collect();
    for object in &objects {
        if !object.omap_header().await.unwrap().is_empty() {
            object.set_xattr(client::LOST_OMAP_XATTR, "salvage").await.unwrap();
        }
    }
    harness.start_mds("b");
    eventually("health shows the damage", async || has_check(&harness, "MDS_DAMAGE").await).await;
    assert!(VolumeAdmin::check_volume(&harness.admin, "home", None, true).await.unwrap().is_repaired);
    assert_eq!(get(&harness.mount().await, "/thesis").await.unwrap(), b"text");
    for object in &objects {
        assert!(!object.has_lost_omap().await.unwrap(), "{}", object.name());
    }

    // A running MDS has the whole journal in memory.
    let journal = metadata.object(JOURNAL_NAME);
    journal.set_xattr(client::LOST_OMAP_XATTR, "salvage").await.unwrap();
    let report = VolumeAdmin::check_volume(&harness.admin, "home", None, false).await.unwrap();
    assert!(report.problems.is_empty() && !journal.has_lost_omap().await.unwrap(), "{report:?}");
}

#[tokio::test]
async fn lost_data_fails_until_it_is_replaced_or_its_loss_is_accepted() {
    let (harness, fs) = start().await;
    for path in ["/film", "/restored"] {
        put(&fs, path, "data").await.unwrap();
    }
    write_at(&fs, "/sparse", 100 * OBJECT_BYTES).await.unwrap();
    mkdir(&fs, "/.snap/s").await.unwrap();
    let data = harness.pools(&harness.admin, "/").await.1;
    let object = [data.object(object_name(stat(&fs, "/film").await.unwrap().id.ino, 0))];

    harness.admin.wait_for(|map| map.creating_pgs.is_empty()).await.unwrap();
    // This write waits for the PG, and must not create the object again.
    let file = create(&fs, "/film", 0).await.unwrap();
    fs.write(file, 1, b"x").await.unwrap();
    harness.memory.kill_osd(0).await.unwrap();
    fs.write(file, 2, b"x").await.unwrap();
    let (closed, lost) = tokio::join!(fs.close(file), harness.memory.lose_pgs_of(&object));
    assert_eq!((closed, lost), (Err(Errno::EIO), Ok(())));

    put(&fs, "/restored", "again").await.unwrap();
    assert_eq!(get(&fs, "/restored").await.unwrap(), b"again");
    assert_eq!(write_at(&fs, "/film", 4).await, Err(Errno::EIO));
    for path in ["/film", "/.snap/s/film", "/.snap/s/restored"] {
        assert_eq!(get(&fs, path).await, Err(Errno::EIO), "{path}");
    }
    // A recorded hole and any hole of a new file stay usable.
    for offset in [3 * OBJECT_BYTES, 1] {
        write_at(&fs, "/new", offset).await.unwrap();
    }
    for path in ["/sparse", "/new"] {
        let file = fs.open(stat(&fs, path).await.unwrap().id, 0, ROOT).await.unwrap();
        assert_eq!(fs.read(file, 2 * OBJECT_BYTES, 1).await.unwrap()[..], [0], "{path}");
    }

    assert!(has_check(&harness, "PG_DATA_LOST").await);
    harness.command(&format!("pg accept-loss {}.0 --yes-i-really-mean-it", data.id())).await;
    eventually("the loss reads as zeros", async || get(&fs, "/film").await == Ok(vec![0; 4])).await;
    assert!(!has_check(&harness, "PG_DATA_LOST").await);
}
