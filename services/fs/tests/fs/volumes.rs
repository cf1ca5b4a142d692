//! Snapshots, subvolumes, quotas and access rights, with real daemons.

use client::ErrorKind;
use filesystem::{Errno, LockKind, SetAttr, VolumeAdmin};
use futures::TryStreamExt;
use mds_state::format::object_name;

use crate::harness::{
    Harness, READ_ONLY, ROOT, create, eventually, get, list, mkdir, mount, put, rename, stat, unlink,
};

#[tokio::test]
async fn snapshots_keep_buffered_writes_and_deleted_files_across_a_failover() {
    let mut harness = Harness::start().await;
    let (a, b) = (harness.mount().await, harness.mount().await);
    let directory = mkdir(&a, "/d").await.unwrap();
    put(&a, "/d/deleted", "old").await.unwrap();
    a.set_xattr(directory, b"user.a", b"old", 0, ROOT).await.unwrap();
    let file = create(&a, "/d/open", 0).await.unwrap();
    a.write(file, 0, b"one").await.unwrap();
    mkdir(&b, "/.snap/first").await.unwrap();
    a.write(file, 0, b"two").await.unwrap();
    a.set_xattr(directory, b"user.a", b"new", 0, ROOT).await.unwrap();
    unlink(&a, "/d/deleted").await.unwrap();
    mkdir(&a, "/young").await.unwrap();

    harness.fail_over("b").await;
    let admin = harness.volume_admin().await;
    assert_eq!(admin.create_snapshot("second").await.unwrap().number, 2);
    assert_eq!(admin.create_snapshot("second").await.unwrap_err().kind, ErrorKind::Exists);
    put(&b, "/d/open", "three").await.unwrap();
    eventually("the journal is written back", async || admin.status().await.unwrap().journal_bytes == 0).await;
    for (path, content) in [
        ("/.snap/first/d/open", "one"),
        ("/d/.snap/first/deleted", "old"),
        ("/d/.snap/second/open", "two"),
        ("/d/open", "three"),
    ] {
        assert_eq!(get(&b, path).await.unwrap(), content.as_bytes(), "{path}");
    }
    let frozen = stat(&b, "/.snap/first/d").await.unwrap().id;
    assert_eq!(b.get_xattr(frozen, b"user.a", ROOT).await.unwrap(), b"old");
    assert_eq!(list(&b, "/.snap/second/d").await.unwrap(), ["open"]);
    assert_eq!(list(&b, "/young/.snap").await.unwrap(), ["second"]);
    assert_eq!(put(&b, "/.snap/first/d/open", "x").await, Err(Errno::EROFS));
    assert_eq!(mkdir(&b, "/d/.snap/third").await, Err(Errno::EPERM));

    let old = b.open(stat(&b, "/.snap/first/d/open").await.unwrap().id, READ_ONLY, ROOT).await.unwrap();
    b.rmdir(stat(&b, "/.snap").await.unwrap().id, b"first", ROOT).await.unwrap();
    assert_eq!(
        (list(&a, "/.snap").await.unwrap(), b.getattr(frozen).await),
        (vec!["second".into()], Err(Errno::ESTALE))
    );
    eventually("the pool snapshot is gone", async || match b.read(old, 0, 9).await {
        Ok(data) => data != "one" && panic!("a removed snapshot reads as {data:?}"),
        Err(errno) => errno == Errno::ESTALE,
    })
    .await;
    assert_eq!(get(&b, "/.snap/second/d/open").await.unwrap(), b"two");
    harness.assert_consistent().await;
}

#[tokio::test]
async fn subvolumes_have_their_own_mds_quota_and_access_rights() {
    let mut harness = Harness::start().await;
    harness.start_mds("b");
    harness.command("fs set home max_mds 2").await;
    eventually("both MDS are known", async || harness.command("fs status home").await.to_string().contains("\"b\""))
        .await;
    harness.command("fs subvolume create home alice 1M --uid 1000 --mode 700").await;
    harness.command("fs subvolume create home bob").await;
    let whole = harness.mount().await;
    assert_eq!(
        (list(&whole, "/").await.unwrap(), list(&whole, "/volumes").await.unwrap().len()),
        (vec!["volumes".into()], 2)
    );
    put(&whole, "/volumes/bob/secret", "of bob").await.unwrap();
    let root = stat(&whole, "/volumes/bob/../alice").await.unwrap();
    assert_eq!((root.uid, root.mode), (1000, 0o700));
    assert_eq!(rename(&whole, "/volumes/bob/secret", "/volumes/alice/secret", 0).await, Err(Errno::EXDEV));
    assert_eq!(mkdir(&whole, "/volumes/new").await, Err(Errno::EROFS));
    assert_eq!(harness.map().await.daemons.len(), 2);

    let alice = harness.authorize("client.alice", "/volumes/alice rw").await;
    for path in ["/", "/volumes/bob"] {
        assert_eq!(mount(&alice, path).await.unwrap_err().kind, ErrorKind::Denied, "{path}");
    }
    let (metadata, data) = harness.pools(&alice, "/volumes/bob").await;
    let secret = stat(&whole, "/volumes/bob/secret").await.unwrap().id;
    for object in [metadata.object("journal"), data.object(object_name(secret.ino & 0xffff, 0))] {
        assert_eq!(object.read_all().await.unwrap_err().kind, ErrorKind::Denied);
    }
    let fs = mount(&alice, "/volumes/alice").await.unwrap();
    assert_eq!((fs.getattr(secret).await, stat(&fs, "/..").await.unwrap().id), (Err(Errno::ESTALE), root.id));
    assert_eq!(mkdir(&fs, "/.snap/s").await, Err(Errno::EPERM));
    let tenant = VolumeAdmin::open(&alice, "home", Some("alice")).await.unwrap();
    assert_eq!(tenant.check(true).await.unwrap_err().kind, ErrorKind::Denied);

    put(&fs, "/big", vec![1; 900 << 10]).await.unwrap();
    assert_eq!(put(&fs, "/more", vec![1; 200 << 10]).await, Err(Errno::EDQUOT));
    let grow = SetAttr { size: Some(2 << 20), ..SetAttr::default() };
    assert_eq!(fs.setattr(stat(&fs, "/big").await.unwrap().id, &grow, None, ROOT).await, Err(Errno::EDQUOT));
    assert_eq!(fs.statfs(fs.root()).await.unwrap().total_bytes, 1 << 20);
    harness.command("fs subvolume resize home alice 2M").await;
    eventually("the quota is raised", async || put(&fs, "/more", vec![1; 200 << 10]).await.is_ok()).await;

    let reader = mount(&harness.authorize("client.reader", "/volumes/bob r").await, "/volumes/bob").await.unwrap();
    assert_eq!(
        (get(&reader, "/secret").await.unwrap(), put(&reader, "/new", "").await),
        (b"of bob".to_vec(), Err(Errno::EROFS))
    );

    let pools = harness.pools(&harness.admin, "/volumes/alice").await;
    // The monitors refuse until a beacon has reported that the subvolume has no snapshots.
    let remove = ["fs", "subvolume", "rm", "home", "alice"];
    eventually("the removal is accepted", async || harness.admin.command_line(&remove, "").await.is_ok()).await;
    eventually("the subvolume is purged", async || harness.map().await.volumes.len() == 2).await;
    for pool in [pools.0, pools.1] {
        assert_eq!(pool.objects().try_collect::<Vec<_>>().await.unwrap(), []);
    }
    eventually("the mount is stale", async || stat(&fs, "/").await == Err(Errno::ESTALE)).await;
}

#[tokio::test]
async fn an_evicted_client_loses_its_locks_and_goes_on_in_a_new_session() {
    let harness = Harness::start().await;
    let (fs, admin) = (harness.mount().await, harness.volume_admin().await);
    put(&fs, "/read", "kept").await.unwrap();
    let reader = fs.open(stat(&fs, "/read").await.unwrap().id, READ_ONLY, ROOT).await.unwrap();
    let writer = create(&fs, "/written", 0).await.unwrap();
    fs.write(writer, 0, b"synced").await.unwrap();
    fs.fsync(writer).await.unwrap();
    admin.evict(admin.status().await.unwrap().sessions[0].client).await.unwrap();
    // Nothing was lost, so the handle goes on.
    fs.append(writer, b"!").await.unwrap();
    assert_eq!(fs.read(writer, 0, 9).await.unwrap(), "synced!");
    fs.flock(writer, LockKind::Write, 1, false).await.unwrap();
    let sessions = admin.status().await.unwrap().sessions;
    assert_eq!((sessions.len(), sessions[0].write_grants), (1, 1));
    admin.evict(sessions[0].client).await.unwrap();
    assert_eq!(admin.evict(sessions[0].client).await.unwrap_err().kind, ErrorKind::NotFound);
    assert_eq!(fs.write(writer, 0, b"x").await, Err(Errno::EIO));
    assert_eq!(fs.read(reader, 0, 9).await.unwrap(), "kept");
    put(&fs, "/written", "anew").await.unwrap();
}

#[tokio::test]
async fn open_files_with_and_without_names_share_the_quota_exactly() {
    let harness = Harness::start().await;
    harness.command("fs subvolume create home small 64K").await;
    let (fs, mut accepted) = (mount(&harness.admin, "/volumes/small").await.unwrap(), 0);
    for number in 0..16 {
        let file = create(&fs, &format!("/{number}"), 0).await.unwrap();
        if number % 2 == 0 {
            unlink(&fs, &format!("/{number}")).await.unwrap();
        }
        for _ in 0..6 {
            accepted +=
                fs.append(file, &[1; 1024]).await.inspect_err(|errno| assert_eq!(*errno, Errno::EDQUOT)).unwrap_or(0);
        }
    }
    assert_eq!(accepted, 64 << 10);
}

#[tokio::test]
async fn a_fence_of_the_program_covers_its_volumes() {
    let harness = Harness::start().await;
    let program = harness.memory.connect().await.unwrap();
    let (one, two) = (mount(&program, "/").await.unwrap(), mount(&program, "/").await.unwrap());
    put(&one, "/f", "old").await.unwrap();
    let file = create(&two, "/f", 0).await.unwrap();
    harness.admin.blocklist(program.client_id()).await.unwrap();
    eventually("the write is refused", async || two.write(file, 0, b"old").await.and(two.fsync(file).await).is_err())
        .await;
    assert_eq!(put(&two, "/g", "new").await, Err(Errno::EACCES));
}

#[tokio::test]
async fn an_empty_volume_uses_nothing_of_a_quota_that_exceeds_the_pool() {
    let harness = Harness::start().await;
    harness.command("fs subvolume create home large 1024T").await;
    let fs = mount(&harness.admin, "/volumes/large").await.unwrap();
    let (space, unused) = fs.statfs_with_unused(fs.root()).await.unwrap();
    assert!(space.total_bytes == 1 << 50 && unused == 1 << 50 && space.free_bytes < unused, "{space:?}");
}

#[tokio::test]
async fn deferred_files_fill_a_quota_exactly() {
    let harness = Harness::start().await;
    harness.command("fs subvolume create home small 40K").await;
    let mut options = filesystem::MountOptions::default();
    (options.path, options.defers_metadata) = ("/volumes/small".to_owned(), true);
    let fs = filesystem::FileSystem::mount(&harness.admin, "home", options).await.unwrap();
    for number in 0..40 {
        put(&fs, &format!("/{number}"), [1; 1024]).await.unwrap();
    }
    assert_eq!((put(&fs, "/more", "x").await, fs.unmount().await), (Err(Errno::EDQUOT), Ok(())));
}

#[tokio::test]
async fn the_open_files_of_a_mount_fail_when_the_cluster_returns_to_an_earlier_state() {
    let mut harness = Harness::start().await;
    let fs = harness.mount().await;
    put(&fs, "/f", "old").await.unwrap();
    let machine = harness.memory.machine_snapshot().await;
    for verb in ["set", "unset"].into_iter().cycle().take(40) {
        harness.command(&format!("osd {verb} noout")).await;
    }
    harness.command("fs subvolume create home lost").await;
    harness.admin.set_epoch_barrier(harness.admin.refresh_map().await.unwrap().epoch()).await.unwrap();
    put(&fs, "/volumes/lost/f", "lost").await.unwrap();
    let lost = stat(&fs, "/volumes/lost").await.unwrap().id;
    let file = create(&fs, "/f", 0).await.unwrap();
    fs.write(file, 0, b"new").await.unwrap();
    fs.fsync(file).await.unwrap();

    harness.daemons.clear();
    harness.memory.revert(&machine).await.unwrap();
    harness.start_mds("a");
    assert_eq!(mkdir(&fs, "/waiting").await.map_err(|errno| [Errno::EIO, Errno::ESTALE].contains(&errno)), Err(true));
    assert_eq!(get(&fs, "/f").await.unwrap(), b"old");
    assert_eq!((fs.read(file, 0, 3).await, fs.write(file, 0, b"x").await), (Err(Errno::ESTALE), Err(Errno::ESTALE)));
    assert_eq!(list(&fs, "/volumes").await.unwrap_or_default(), [""; 0]);
    put(&fs, "/g", "later").await.unwrap();
    assert_eq!(get(&fs, "/g").await.unwrap(), b"later");

    harness.admin = harness.memory.connect().await.unwrap();
    // The first of these gets the id of the lost subvolume.
    for name in ["heir", "other"] {
        harness.command(&format!("fs subvolume create home {name}")).await;
        put(&fs, &format!("/volumes/{name}/f"), name).await.unwrap();
        assert_eq!(get(&harness.mount().await, &format!("/volumes/{name}/f")).await.unwrap(), name.as_bytes());
    }
    assert_eq!(list(&fs, "/volumes").await.unwrap().len(), 2);
    assert_eq!(fs.getattr(lost).await.err(), Some(Errno::ESTALE));
}
