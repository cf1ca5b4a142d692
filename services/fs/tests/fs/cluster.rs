//! Data, coherence, failover, fencing, repair and scale, with real monitors, OSDs and MDS daemons.

use std::{sync::mpsc, time::Duration};

use filesystem::{Errno, FileSystem, LockKind, OBJECT_BYTES, SetAttr};
use futures::{StreamExt, TryStreamExt, stream};
use index::{Batch, Index, Outcome};
use mds_state::format::{INDEX_NAME, Key};
use tokio::sync::oneshot;

use crate::harness::{
    APPEND, EXCLUSIVE, Harness, Process, READ_ONLY, READ_WRITE, ROOT, create, eventually, get, list, mkdir, mount, put,
    stat, unlink,
};

async fn count(pool: &client::Pool) -> usize {
    pool.objects().try_collect::<Vec<_>>().await.unwrap().len()
}

#[tokio::test]
async fn two_mounts_share_sparse_data_across_objects() {
    let harness = Harness::start().await;
    let (a, b) = (harness.mount().await, harness.mount().await);
    let (sender, invalidated) = mpsc::sync_channel(64);
    b.set_invalidator(move |id| sender.try_send(id).unwrap_or_default());
    let writer = create(&a, "/f", EXCLUSIVE).await.unwrap();
    let id = stat(&b, "/f").await.unwrap().id;
    let reader = b.open(id, READ_ONLY, ROOT).await.unwrap();
    let read = async |offset, length| b.read(reader, offset, length).await.unwrap();

    // Neither write is flushed, and the second one is far outside the first write window.
    a.write(writer, OBJECT_BYTES - 2, b"abcd").await.unwrap();
    a.write(writer, 1 << 40, b"tail").await.unwrap();
    assert_eq!(invalidated.recv().unwrap(), id);
    assert_eq!(b.getattr(id).await.unwrap().size, (1 << 40) + 4);
    assert_eq!((read(OBJECT_BYTES - 3, 6).await, read((1 << 40) - 1, 99).await), ("\0abcd\0".into(), "\0tail".into()));

    a.fallocate(writer, 3, OBJECT_BYTES - 1, 2).await.unwrap();
    assert_eq!(read(OBJECT_BYTES - 2, 4).await, "a\0\0d");
    for size in [OBJECT_BYTES + 1, 2 << 40] {
        b.setattr(id, &SetAttr { size: Some(size), ..SetAttr::default() }, None, ROOT).await.unwrap();
    }
    a.write(writer, (1 << 40) + 3, b"!").await.unwrap();
    assert_eq!((read(OBJECT_BYTES - 2, 4).await, read(1 << 40, 5).await), ("a\0\0\0".into(), "\0\0\0!\0".into()));

    let data = harness.pools(&harness.admin, "/").await.1;
    unlink(&a, "/f").await.unwrap();
    a.close(writer).await.unwrap();
    assert_eq!((b.getattr(id).await.unwrap().nlink, read(OBJECT_BYTES - 2, 1).await), (0, "a".into()));
    b.close(reader).await.unwrap();
    eventually("the orphan is purged", async || count(&data).await == 0).await;
    assert_eq!(b.getattr(id).await, Err(Errno::ESTALE));

    let append = async |fs: &FileSystem, line: &[u8]| {
        let file = create(fs, "/log", APPEND).await.unwrap();
        for _ in 0..20 {
            fs.write(file, 0, line).await.unwrap();
        }
        fs.close(file).await.unwrap();
    };
    tokio::join!(append(&a, b"aa"), append(&b, b"bb"));
    let log = get(&a, "/log").await.unwrap();
    assert_eq!([b"aa", b"bb"].map(|line| log.chunks(2).filter(|found| found == line).count()), [20, 20]);
    a.unmount().await.unwrap();
    assert_eq!(stat(&a, "/").await, Err(Errno::ENOTCONN));
    harness.assert_consistent().await;
}

#[tokio::test]
async fn a_failover_keeps_changes_open_files_buffers_and_locks() {
    let mut harness = Harness::start().await;
    let (a, b) = (harness.mount().await, harness.mount().await);
    let (buffered, orphan) = (create(&a, "/buffered", 0).await.unwrap(), create(&a, "/orphan", 0).await.unwrap());
    a.write(orphan, 0, b"still here").await.unwrap();
    unlink(&b, "/orphan").await.unwrap();
    a.flock(buffered, LockKind::Write, 1, false).await.unwrap();
    a.write(buffered, 0, b"not flushed").await.unwrap();

    let names: Vec<String> = (0..60).map(|number| format!("{number:02}")).collect();
    let directory = mkdir(&b, "/d").await.unwrap();
    let (begun, has_begun) = oneshot::channel();
    let load = async {
        let mut begun = Some(begun);
        for name in &names {
            b.mkdir(directory, name.as_bytes(), 0o755, 0, ROOT).await.unwrap();
            begun.take_if(|_| name == "09").map(|begun| begun.send(()));
        }
    };
    tokio::join!(load, async {
        has_begun.await.unwrap();
        harness.fail_over("b").await;
    });

    assert_eq!(list(&a, "/d").await.unwrap(), names);
    assert_eq!(a.read(orphan, 0, 99).await.unwrap(), "still here");
    assert_eq!(get(&b, "/buffered").await.unwrap(), b"not flushed");
    let other = create(&b, "/buffered", 0).await.unwrap();
    assert_eq!(b.flock(other, LockKind::Read, 1, false).await, Err(Errno::EAGAIN));
    let (locked, closed) = tokio::join!(b.flock(other, LockKind::Read, 1, true), a.close(buffered));
    assert_eq!((locked, closed), (Ok(()), Ok(())));
    harness.assert_consistent().await;
}

#[tokio::test]
async fn a_frozen_writer_is_fenced_and_its_flushed_data_counts() {
    let mut harness = Harness::without_mds(testing::Settings { osds: 1, pg_num: 2, ..Default::default() }).await;
    harness.session_timeout = Duration::from_secs(5);
    harness.start_mds("a");
    let (config, (frozen, is_frozen), (finished, outcome)) =
        (harness.memory.config().clone(), oneshot::channel(), oneshot::channel());
    let (thaw, thawed) = mpsc::sync_channel(1);
    let _writer = Process::start(async move {
        let fs = mount(&client::Cluster::connect(&config).await.unwrap(), "/").await.unwrap();
        let file = create(&fs, "/f", 0).await.unwrap();
        fs.write(file, 0, b"flushed").await.unwrap();
        fs.flush(file, None).await.unwrap();
        fs.write(file, 0, b"buffered and lost").await.unwrap();
        frozen.send(()).unwrap();
        // Blocks the whole runtime of this client.
        if thawed.recv().is_ok() {
            let (synced, content) = (fs.fsync(file).await, get(&fs, "/f").await);
            assert_eq!(fs.sync_inode(stat(&fs, "/f").await.unwrap().id).await, Err(Errno::EIO));
            finished.send((synced, content)).unwrap();
        }
    });
    let thaw = thaw;
    is_frozen.await.unwrap();
    let fs = harness.mount().await;
    assert_eq!(get(&fs, "/f").await.unwrap(), b"flushed");
    assert!(!harness.admin.refresh_map().await.unwrap().map().blocklist.is_empty());
    put(&fs, "/f", "newer").await.unwrap();
    thaw.send(()).unwrap();
    assert_eq!(outcome.await.unwrap(), (Err(Errno::EIO), Ok(b"newer".to_vec())));
}

#[tokio::test]
async fn damage_affects_one_file_and_check_repairs_it() {
    let mut harness = Harness::start().await;
    let fs = harness.mount().await;
    let (directory, lost) = (mkdir(&fs, "/d").await.unwrap(), mkdir(&fs, "/lost").await.unwrap());
    for path in ["/d/damaged", "/d/sound", "/lost/child"] {
        put(&fs, path, path).await.unwrap();
    }
    let damaged = stat(&fs, "/d/damaged").await.unwrap().id;
    let position =
        fs.read_dir(fs.root(), 0, ROOT).await.unwrap().iter().find(|entry| entry.id == lost).unwrap().next - 1;
    fs.unmount().await.unwrap();
    let admin = harness.volume_admin().await;
    eventually("the journal is written back", async || admin.status().await.unwrap().journal_bytes == 0).await;
    let index = Index::open(harness.pools(&harness.admin, "/").await.0, INDEX_NAME).await.unwrap();
    let batch =
        Batch::default().put(Key::Inode(damaged.ino).encode(), "garbage").delete(Key::Entry(1, position).encode());
    assert_eq!(index.apply(&batch).await.unwrap(), Outcome::Applied);
    harness.fail_over("b").await;

    let fs = harness.mount().await;
    assert_eq!((get(&fs, "/d/damaged").await, get(&fs, "/d/sound").await), (Err(Errno::EIO), Ok(b"/d/sound".to_vec())));
    assert_eq!(fs.read_dir(directory, 0, ROOT).await.unwrap().len(), 4);
    let (found, repaired) = (admin.check(false).await.unwrap(), admin.check(true).await.unwrap());
    assert_eq!((found.problem_count, found.is_repaired), (4, false), "{found:#?}");
    assert_eq!((&repaired.problems, repaired.is_repaired), (&found.problems, true));
    assert_eq!(get(&fs, "/d/damaged").await.unwrap(), b"/d/damaged");
    assert_eq!(get(&fs, &format!("/lost+found/#{}/child", lost.ino)).await.unwrap(), b"/lost/child");
    harness.assert_consistent().await;
}

#[tokio::test]
async fn a_full_cluster_reports_no_space_and_still_deletes() {
    let mut harness = Harness::without_mds(testing::Settings { osds: 1, osd_bytes: 32 << 20, pg_num: 1 }).await;
    harness.start_mds("a");
    let fs = harness.mount().await;
    let (block, mut files) = (vec![7; 256 << 10], 0);
    let refusal = loop {
        match put(&fs, &format!("/{files}"), &block).await {
            Ok(()) => files += 1,
            Err(errno) => break errno,
        }
    };
    assert_eq!(refusal, Errno::ENOSPC);
    assert_eq!(get(&fs, &format!("/{}", files - 1)).await.unwrap(), block);
    for name in list(&fs, "/").await.unwrap() {
        unlink(&fs, &format!("/{name}")).await.unwrap();
    }
    eventually("there is room again", async || put(&fs, "/again", &block).await.is_ok()).await;
    harness.assert_consistent().await;
}

/// An NFS server writes through a handle that it closes at any time, and commits without a handle.
#[tokio::test]
async fn a_write_that_failed_in_the_background_is_reported_by_every_kind_of_sync() {
    let mut harness = Harness::without_mds(testing::Settings { osds: 1, osd_bytes: 32 << 20, pg_num: 1 }).await;
    harness.start_mds("a");
    let (fs, other) = (harness.mount().await, harness.mount().await);
    let mut files = Vec::new();
    for path in ["/committed", "/synced", "/open", "/sound", "/inherited", "/reopened"] {
        let handle = create(&fs, path, 0).await.unwrap();
        files.push((stat(&fs, path).await.unwrap().id, handle));
    }
    let [committed, synced, open, sound, inherited, reopened] = files[..] else { unreachable!() };
    let reader = fs.open(committed.0, READ_ONLY, ROOT).await.unwrap();
    let block = vec![7; 256 << 10];
    for number in 0.. {
        if put(&other, &format!("/{number}"), &block).await.is_err() {
            break;
        }
    }
    for (id, handle) in [committed, synced, open, inherited, reopened] {
        fs.write(handle, 0, &block).await.unwrap();
        // The recall makes the writer flush.
        assert_eq!((other.getattr(id).await.unwrap().size, fs.getattr(id).await.unwrap().size), (0, 0));
    }
    // Neither the `close` of a child process nor a write takes the error from `fsync`.
    let full = Err(Errno::ENOSPC);
    assert_eq!((fs.flush(inherited.1, None).await, fs.write(inherited.1, 0, b"x").await.map(drop)), (full, full));
    assert_eq!((fs.fsync(inherited.1).await, fs.close(inherited.1).await), (full, Ok(())));
    assert_eq!(fs.close(reopened.1).await, full);
    let later = fs.open(reopened.0, READ_ONLY, ROOT).await.unwrap();
    assert_eq!((fs.fsync(later).await, fs.fsync(later).await), (full, Ok(())));
    assert_eq!((fs.close(committed.1).await, fs.close(synced.1).await), (Err(Errno::ENOSPC), Err(Errno::ENOSPC)));
    assert_eq!((fs.sync_inode(sound.0).await, fs.fsync(reader).await), (Ok(()), Err(Errno::ENOSPC)));
    assert_eq!((fs.sync_inode(committed.0).await, fs.sync_inode(committed.0).await), (Err(Errno::ENOSPC), Ok(())));
    assert_eq!((fs.sync_inode(open.0).await, fs.flush(open.1, None).await), (full, Ok(())));
    assert_eq!((fs.sync().await, fs.sync().await), (Err(Errno::ENOSPC), Ok(())));
    assert_eq!(fs.unmount().await, Err(Errno::ENOSPC));
}

/// Creates, lists and removes one directory, with a failover in between, under a cache that is far too small for it.
#[tokio::test]
async fn a_directory_that_spans_leaves_stays_within_the_memory_budget() {
    let (entries, cache_bytes) = (4200, 1 << 20);
    let mut harness = Harness::without_mds(testing::Settings { osds: 1, pg_num: 2, ..Default::default() }).await;
    harness.cache_bytes = cache_bytes;
    harness.start_mds("a");
    let (fs, admin) = (harness.mount().await, harness.volume_admin().await);
    let directory = mkdir(&fs, "/d").await.unwrap();
    let within_budget = async |number: u64| {
        if number.is_multiple_of(100) {
            // The replay after a failover reads only the journal, whatever the size of the volume.
            let status = admin.status().await.unwrap();
            assert!(status.cache_bytes <= cache_bytes && status.journal_bytes <= cache_bytes / 2, "{status:?}");
        }
    };
    let name = |number: u64| format!("entry-{number:09}");
    let add = async |number| {
        fs.mknod(directory, name(number).as_bytes(), 0o644, 0, 0, ROOT).await.unwrap();
        within_budget(number).await;
    };
    stream::iter(0..entries).for_each_concurrent(48, add).await;
    harness.fail_over("b").await;
    assert!(list(&fs, "/d").await.unwrap().into_iter().eq((0..entries).map(name)));
    let remove = async |number| {
        fs.unlink(directory, name(number).as_bytes(), ROOT).await.unwrap();
        within_budget(number).await;
    };
    stream::iter(0..entries).for_each_concurrent(48, remove).await;
    fs.rmdir(fs.root(), b"d", ROOT).await.unwrap();
    eventually("every inode is purged", async || admin.check(false).await.unwrap().inodes == 1).await;
    harness.assert_consistent().await;
    let file = fs.create(fs.root(), b"after", 0o644, 0, READ_WRITE, ROOT).await.unwrap().0;
    assert!(file.id.ino > entries, "inode numbers are not reused");
}

#[tokio::test]
async fn writes_whose_results_the_pg_has_forgotten_do_not_fail() {
    const FILES: usize = 20;
    let settings = testing::Settings { osds: 1, pg_num: 1, ..Default::default() };
    let mut harness = Harness::on(testing::Cluster::start_forgetful(settings, 4).await.unwrap()).await;
    harness.start_mds("a");
    let (client, data) = (harness.memory.connect().await.unwrap(), harness.pools(&harness.admin, "/").await.1);
    let fs = &mount(&client, "/").await.unwrap();
    put(fs, "/first", "the PG is active").await.unwrap();
    client.set_cut_off(true);
    let paths: Vec<String> = (0..FILES).map(|number| format!("/{number}")).collect();
    let writes = futures::future::try_join_all(paths.iter().map(|path| put(fs, path, path)));
    let reconnect = async {
        eventually("the writes have run", async || count(&data).await > FILES).await;
        for _ in 0..8 {
            data.object("other").write_full("trims the log").await.unwrap();
        }
        client.set_cut_off(false);
    };
    futures::join!(writes, reconnect).0.unwrap();
    fs.sync().await.unwrap();
    let other = harness.mount().await;
    for path in &paths {
        assert_eq!(get(&other, path).await.unwrap(), path.as_bytes());
    }
}
