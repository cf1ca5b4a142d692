//! A cluster that returns to a snapshot of its machine while its map stays the same, so that only the MDS can notice.

use filesystem::Errno;

use crate::harness::{Harness, create, eventually, get, put, stat};

async fn append_across_a_revert(syncs: bool) {
    let mut harness = Harness::start().await;
    let (fs, admin) = (harness.mount().await, harness.volume_admin().await);
    harness.admin.wait_for(|map| map.creating_pgs.is_empty()).await.unwrap();
    let file = create(&fs, "/log", 0).await.unwrap();
    let append = async |offset: u64, data: &[u8]| {
        fs.write(file, offset, data).await.unwrap();
        if syncs {
            return fs.fsync(file).await.unwrap();
        }
        let end = offset + data.len() as u64;
        eventually("the MDS has the size", async || admin.status().await.unwrap().bytes == end).await;
        // This reply follows that of the report.
        assert_eq!(stat(&fs, &format!("/absent-{end}")).await.err(), Some(Errno::ENOENT));
    };
    append(0, b"kept ").await;
    let machine = harness.memory.machine_snapshot().await;
    append(5, b"lost ").await;

    harness.daemons.clear();
    harness.memory.revert(&machine).await.unwrap();
    // The OSDs are back before the MDS, and the write grant is still valid.
    fs.write(file, 10, b"late ").await.unwrap();
    fs.flush(file, None).await.unwrap();
    harness.start_mds("a");
    assert_eq!(fs.fsync(file).await, Err(Errno::ESTALE));
    assert_eq!(fs.write(file, 15, b"more").await, Err(Errno::ESTALE));
    assert_eq!(get(&fs, "/log").await.unwrap(), b"kept ");

    let file = create(&fs, "/log", 0).await.unwrap();
    fs.write(file, 15, b"!").await.unwrap();
    fs.close(file).await.unwrap();
    assert_eq!(get(&fs, "/log").await.unwrap(), b"kept \0\0\0\0\0\0\0\0\0\0!");
    put(&fs, "/later", "later").await.unwrap();
}

#[tokio::test]
async fn an_appender_that_has_lost_synced_writes_fails_and_leaves_no_zeros() {
    append_across_a_revert(true).await;
}

#[tokio::test]
async fn an_appender_that_never_syncs_fails_too() {
    append_across_a_revert(false).await;
}

#[tokio::test]
async fn an_open_file_outlasts_failovers_and_a_revert_that_loses_nothing() {
    let mut harness = Harness::start().await;
    let fs = harness.mount().await;
    let file = create(&fs, "/log", 0).await.unwrap();
    for (offset, successor) in (0..).zip(["a", "a"]) {
        fs.write(file, offset, b"x").await.unwrap();
        fs.fsync(file).await.unwrap();
        harness.fail_over(successor).await;
    }
    fs.fsync(file).await.unwrap();
    harness.daemons.clear();
    let machine = harness.memory.machine_snapshot().await;
    harness.memory.revert(&machine).await.unwrap();
    harness.start_mds("a");
    fs.write(file, 2, b"x").await.unwrap();
    fs.close(file).await.unwrap();
    assert_eq!(get(&fs, "/log").await.unwrap(), b"xxx");
}
