//! A store that may have lost a synced write never opens, and snapshots only move forward.

use std::{
    fs,
    path::{Path, PathBuf},
};

use futures::StreamExt;
use openraft::{
    RaftLogReader, RaftSnapshotBuilder, Vote,
    storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine},
    testing::blank_ent,
};
use tempfile::TempDir;
use types::ErrorKind;

use super::{LogStore, SYNC_MARK_FILE, StateMachine, Types, create_store, salvage};

const ENTRIES: u64 = 4;

/// A closed store whose writes are all in RocksDB's write-ahead log.
struct Written {
    folder: TempDir,
}

impl Written {
    async fn new() -> Self {
        let this = Self { folder: tempfile::tempdir().unwrap() };
        create_store(&this.store()).unwrap();
        let mut store = LogStore::open(&this.store()).unwrap();
        for index in 0..ENTRIES {
            store.blocking_append([blank_ent::<Types>(1, 1, index)]).await.unwrap();
        }
        store.save_vote(&Vote::new(7, 2)).await.unwrap();
        this
    }

    fn store(&self) -> PathBuf {
        self.folder.path().join("store")
    }

    fn wal(&self) -> PathBuf {
        let files = fs::read_dir(self.store()).unwrap().map(|entry| entry.unwrap().path());
        files.filter(|path| path.extension().is_some_and(|extension| extension == "log")).max().unwrap()
    }

    fn assert_refused(&self, what: &str) {
        let error = LogStore::open(&self.store()).err().unwrap_or_else(|| panic!("opened after {what}"));
        assert_eq!(error.kind, ErrorKind::Damaged, "{what}: {error}");
    }

    async fn assert_complete(&self) {
        let mut store = LogStore::open(&self.store()).unwrap();
        assert_eq!(store.read_vote().await.unwrap(), Some(Vote::new(7, 2)));
        assert_eq!(store.get_log_state().await.unwrap().last_log_id.map(|id| id.index), Some(ENTRIES - 1));
    }
}

fn write_flipped(path: &Path, bytes: &[u8], at: usize) {
    let mut flipped = bytes.to_vec();
    flipped[at] ^= 1 << (at % 8);
    fs::write(path, flipped).unwrap();
}

#[tokio::test]
async fn a_flipped_bit_in_any_byte_of_the_log_is_refused_and_nothing_is_discarded() {
    let written = Written::new().await;
    let (wal, bytes) = (written.wal(), fs::read(written.wal()).unwrap());
    assert!(bytes.len() > 100, "the writes are in this file");
    for at in 0..bytes.len() {
        write_flipped(&wal, &bytes, at);
        written.assert_refused(&format!("a flipped bit in byte {at}"));
    }
    fs::write(&wal, bytes).unwrap();
    written.assert_complete().await;
}

#[tokio::test]
async fn a_shortened_or_missing_log_and_a_missing_store_are_refused() {
    let written = Written::new().await;
    let (wal, bytes) = (written.wal(), fs::read(written.wal()).unwrap());
    fs::write(&wal, &bytes[..bytes.len() - 1]).unwrap();
    written.assert_refused("losing the last byte");
    let salvaged = salvage(&written.store()).unwrap();
    assert!(salvaged.is_damaged);
    assert_eq!(salvaged.last.map(|id| id.index), Some(ENTRIES - 1), "uncommitted entries are salvaged too");
    fs::remove_file(&wal).unwrap();
    written.assert_refused("losing the log file");
    fs::remove_dir_all(written.store()).unwrap();
    written.assert_refused("losing the store");
    assert!(!written.store().exists());
    fs::create_dir(written.store()).unwrap();
    written.assert_refused("emptying the store");
}

#[tokio::test]
async fn a_write_torn_by_a_power_failure_is_not_damage() {
    // A record that ends early, and a complete record with a wrong checksum.
    for tail in [&[9, 9, 9, 9, 200, 0, 1, 5][..], &[9, 9, 9, 9, 1, 0, 1, 5]] {
        let written = Written::new().await;
        fs::write(written.wal(), [&fs::read(written.wal()).unwrap(), tail].concat()).unwrap();
        written.assert_complete().await;
        written.assert_complete().await;
    }
}

#[tokio::test]
async fn a_store_without_a_mark_opens_unless_a_checksum_fails() {
    let written = Written::new().await;
    fs::remove_file(written.folder.path().join(SYNC_MARK_FILE)).unwrap();
    let (wal, bytes) = (written.wal(), fs::read(written.wal()).unwrap());
    write_flipped(&wal, &bytes, bytes.len() - 2);
    written.assert_refused("a flipped bit");
    fs::write(&wal, bytes).unwrap();
    written.assert_complete().await;
}

#[tokio::test]
async fn a_slow_local_snapshot_does_not_replace_a_newer_one_from_the_leader() {
    let (leader, follower) = (Written::new().await, Written::new().await);
    let machine = |written: &Written| StateMachine::load(LogStore::open(&written.store()).unwrap()).unwrap();
    let entries = |count| futures::stream::iter(0..count).map(|index| Ok((blank_ent::<Types>(1, 1, index), None)));
    let mut ahead = machine(&leader);
    ahead.apply(entries(9)).await.unwrap();
    let newer = ahead.get_snapshot_builder().await.build_snapshot().await.unwrap();

    let mut behind = machine(&follower);
    behind.apply(entries(3)).await.unwrap();
    let mut slow_builder = behind.get_snapshot_builder().await;
    behind.install_snapshot(&newer.meta, newer.snapshot).await.unwrap();
    slow_builder.build_snapshot().await.unwrap();
    drop((behind, slow_builder));
    assert_eq!(machine(&follower).applied_state().await.unwrap().0, newer.meta.last_log_id);
}
