//! Earlier backups survive every failure.

use types::ErrorKind;

use super::{Memory, PASSPHRASE, back_up, chunks, create, prune, restore, store, verify};
use crate::{BlobKind, Id, LockKind, Repository, Timestamp, Writer, lock::LockFile, repository::path_of};

pub(super) fn flip_a_bit(memory: &Memory, path: &str) {
    memory.with(|contents| {
        let mut bytes = contents.files[path].to_vec();
        bytes[40] ^= 1;
        contents.files.insert(path.to_owned(), bytes.into());
    });
}

#[tokio::test]
async fn a_wrong_passphrase_opens_and_replaces_nothing() {
    let (memory, _) = create().await;
    let error = Repository::open(memory.clone(), "wrong").await.unwrap_err();
    assert_eq!((error.kind, error.code()), (ErrorKind::Denied, Some(types::ErrorCode::WrongPassphrase)));
    assert_eq!(error.message, "wrong passphrase for the repository memory [wrong_passphrase]");
    assert_eq!(Repository::create(memory.clone(), "wrong").await.unwrap_err().kind, ErrorKind::Exists);
    Repository::open(memory, PASSPHRASE).await.unwrap();
}

#[tokio::test]
async fn a_kill_after_any_write_of_a_backup_leaves_only_complete_backups() {
    let (base, repository) = create().await;
    let (old, new) = (chunks(0..30), chunks(20..90));
    let first = back_up(&repository, &old).await.unwrap();
    let mut sent = Vec::new();
    for changes in 0.. {
        let memory = base.after_restart();
        memory.with(|contents| contents.changes_left = Some(changes));
        if back_up(&memory.open().await, &new).await.is_ok() {
            break;
        }
        let repository = memory.after_restart().open().await;
        assert_eq!(repository.manifests().await.unwrap().readable.len(), 1);
        let second = back_up(&repository, &new).await.unwrap();
        sent.push(repository.bytes_sent());
        prune(&repository).await.unwrap();
        assert_eq!(restore(&repository, first).await.unwrap(), old.concat());
        assert_eq!(restore(&repository, second).await.unwrap(), new.concat());
        assert_eq!(verify(&repository).await, (vec![], 0));
    }
    assert!(sent.len() > 10 && sent[sent.len() - 1] * 10 < sent[0], "indexed packs are not sent again: {sent:?}");
}

#[tokio::test]
async fn a_kill_after_any_write_of_a_prune_loses_nothing_and_later_prunes_free_the_space() {
    let (base, repository) = create().await;
    let kept = chunks((0..120).step_by(5));
    let removed = back_up(&repository, &chunks(0..200)).await.unwrap();
    let id = back_up(&repository, &kept).await.unwrap();
    repository.remove_manifest(removed).await.unwrap();
    for changes in 0.. {
        let memory = base.after_restart();
        memory.with(|contents| contents.changes_left = Some(changes));
        let repository = memory.open().await;
        let is_done = prune(&repository).await.is_ok() && prune(&repository).await.is_ok();
        let memory = memory.after_restart();
        let repository = memory.open().await;
        assert_eq!(verify(&repository).await, (vec![], 0), "after {changes} changes");
        prune(&repository).await.unwrap();
        prune(&repository).await.unwrap();
        assert_eq!(restore(&repository, id).await.unwrap(), kept.concat());
        assert!(memory.data_bytes() < kept.concat().len() * 2, "after {changes} changes");
        if is_done {
            assert!(changes > 30);
            break;
        }
    }
}

#[tokio::test]
async fn a_pack_is_deleted_only_by_the_prune_after_the_one_that_retired_it() {
    let (memory, repository) = create().await;
    repository.remove_manifest(back_up(&repository, &chunks(0..20)).await.unwrap()).await.unwrap();
    let (retired, first) = (memory.paths("data/"), prune(&repository).await.unwrap());
    assert_eq!((first.deleted_bytes, first.retired_bytes), (0, memory.data_bytes() as u64));
    // The same data does not revive the retired packs.
    let id = back_up(&repository, &chunks(0..20)).await.unwrap();
    assert_eq!(prune(&repository).await.unwrap().deleted_bytes, first.retired_bytes);
    assert!(memory.paths("data/").iter().all(|path| !retired.contains(path)));
    assert_eq!(restore(&repository, id).await.unwrap(), chunks(0..20).concat());
}

#[tokio::test]
async fn a_damaged_pack_is_named_and_the_next_backup_replaces_it_once_it_is_removed() {
    let (memory, repository) = create().await;
    let (first, second) = (chunks(0..20), chunks(20..40));
    let (intact, hit) = (back_up(&repository, &first).await.unwrap(), back_up(&repository, &second).await.unwrap());
    let pack = path_of("data", repository.index().require(BlobKind::Data, Id::of(&second[0])).unwrap().pack);
    flip_a_bit(&memory, &pack);
    let error = restore(&repository, hit).await.unwrap_err();
    assert!(error.kind == ErrorKind::Damaged && error.message.contains(&pack), "{error}");
    assert_eq!(verify(&repository).await, (vec![hit], 1));
    assert_eq!(restore(&repository, intact).await.unwrap(), first.concat());

    memory.change(&pack, None).unwrap();
    assert_eq!(prune(&repository).await.unwrap_err().kind, ErrorKind::Damaged);
    back_up(&repository, &second).await.unwrap();
    prune(&repository).await.unwrap();
    assert_eq!(verify(&repository).await, (vec![], 0));
    assert_eq!(restore(&repository, hit).await.unwrap(), second.concat());
}

#[tokio::test]
async fn a_damaged_or_lost_index_stops_a_prune_but_not_a_restore() {
    let (base, repository) = create().await;
    let id = back_up(&repository, &chunks(0..50)).await.unwrap();
    for path in base.paths("index/") {
        let (damaged, lost) = (base.after_restart(), base.after_restart());
        flip_a_bit(&damaged, &path);
        lost.change(&path, None).unwrap();
        for memory in [damaged, lost] {
            let repository = memory.open().await;
            assert_eq!(prune(&repository).await.unwrap_err().kind, ErrorKind::Damaged);
            assert_eq!(verify(&repository).await.0, [id]);
            assert_eq!(restore(&repository, id).await.unwrap(), chunks(0..50).concat());
        }
    }
}

#[tokio::test]
async fn a_full_remote_fails_a_backup_and_can_still_be_pruned() {
    let (memory, repository) = create().await;
    let removed = back_up(&repository, &chunks(0..60)).await.unwrap();
    let kept = back_up(&repository, &chunks([0, 9])).await.unwrap();
    memory.with(|contents| contents.is_full = true);
    assert_eq!(back_up(&repository, &chunks(60..90)).await.unwrap_err().kind, ErrorKind::Full);
    repository.remove_manifest(removed).await.unwrap();
    assert!(prune(&repository).await.unwrap().is_short_of_space);
    assert!(prune(&repository).await.unwrap().deleted_bytes > 200_000);
    assert_eq!(restore(&repository, kept).await.unwrap(), chunks([0, 9]).concat());
}

#[tokio::test]
async fn locks_exclude_each_other_until_they_are_stale() {
    let (memory, repository) = create().await;
    let shared = [repository.lock(LockKind::Shared).await.unwrap(), repository.lock(LockKind::Shared).await.unwrap()];
    assert_eq!(prune(&repository).await.unwrap_err().kind, ErrorKind::Exists);
    drop(shared);
    crate::finish_unlocking().await;
    assert_eq!(memory.paths("locks/"), [""; 0]);

    let own = || LockFile::own(LockKind::Exclusive);
    let ended = i32::MAX.cast_unsigned();
    for (other, is_stale) in [
        (own(), false),
        (LockFile { time: Timestamp::default(), ..own() }, true),
        (LockFile { pid: ended, ..own() }, true),
        (LockFile { pid: ended, hostname: "elsewhere".to_owned(), ..own() }, false),
        (LockFile { pid: ended, pid_namespace: Some("another".to_owned()), ..own() }, false),
    ] {
        repository.write_file("locks", &other).await.unwrap();
        assert_eq!(back_up(&repository, &chunks(0..1)).await.is_ok(), is_stale);
        assert_eq!(repository.break_locks().await.unwrap(), usize::from(!is_stale));
    }
}

#[tokio::test]
async fn a_backup_whose_lock_was_broken_writes_no_manifest() {
    let (memory, repository) = create().await;
    let old = back_up(&repository, &chunks(0..20)).await.unwrap();
    let lock = repository.lock(LockKind::Shared).await.unwrap();
    let writer = Writer::new(&lock);
    let manifest = store(&writer, &chunks(0..20)).await.unwrap();

    let other = memory.open().await;
    other.break_locks().await.unwrap();
    other.remove_manifest(old).await.unwrap();
    prune(&other).await.unwrap();
    assert!(writer.commit(&manifest).await.unwrap_err().message.contains("removed this program's lock"));
    assert_eq!(memory.paths("snapshots/"), [""; 0]);
}

#[tokio::test]
async fn an_empty_lock_and_a_key_that_cannot_delete_stop_no_backup() {
    let (memory, repository) = create().await;
    memory.change(&path_of("locks", Id::of(b"interrupted")), Some("".into())).unwrap();
    let stale = |kind| LockFile { time: Timestamp::default(), ..LockFile::own(kind) };
    repository.write_file("locks", &stale(LockKind::Shared)).await.unwrap();
    memory.with(|contents| contents.is_append_only = true);
    for _ in 0..2 {
        assert_eq!(prune(&repository).await.unwrap_err().kind, ErrorKind::Denied);
        let id = back_up(&repository, &chunks(0..3)).await.unwrap();
        assert_eq!(restore(&repository, id).await.unwrap(), chunks(0..3).concat());
    }
    // The holder of an exclusive lock would go on removing data for as long as its file exists.
    repository.write_file("locks", &stale(LockKind::Exclusive)).await.unwrap();
    assert_eq!(back_up(&repository, &chunks(0..3)).await.unwrap_err().kind, ErrorKind::Denied);
}

#[tokio::test]
async fn an_index_file_beyond_the_limit_is_damaged_without_being_read() {
    let (memory, repository) = create().await;
    let id = back_up(&repository, &chunks(0..3)).await.unwrap();
    memory.change(&path_of("index", Id::of(b"stray")), Some(vec![0; (128 << 20) + 1].into())).unwrap();
    assert_eq!(restore(&repository, id).await.unwrap(), chunks(0..3).concat());
    assert!(prune(&repository).await.unwrap_err().message.contains("the limit is"));
}
