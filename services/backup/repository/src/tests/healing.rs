//! Damage that was found once is never used again.

use bytes::Bytes;
use types::ErrorKind;

use super::{back_up, chunks, create, failures::flip_a_bit, prune, restore, verify};
use crate::{
    BlobKind, Id, LockKind, Repository,
    damage::DamageFile,
    index::IndexFile,
    repository::{from_json, path_of, to_json},
};

fn pack_of(repository: &Repository, chunk: &Bytes) -> String {
    path_of("data", repository.index().require(BlobKind::Data, Id::of(chunk)).unwrap().pack)
}

#[test]
fn the_records_of_damage_and_the_labels_of_uploads_are_fixed() {
    let record = format!(r#"{{"pack":"{}","intact":[0,70]}}"#, "ab".repeat(32));
    assert_eq!(to_json(&from_json::<DamageFile>(record.as_bytes()).unwrap()), record.as_bytes());
    for index in [r#"{"packs":[]}"#, r#"{"packs":[],"ika":{"hostname":"a","path":"/b","began_ms":1,"written_ms":2}}"#] {
        assert_eq!(to_json(&from_json::<IndexFile>(index.as_bytes()).unwrap()), index.as_bytes());
    }
}

#[tokio::test]
async fn the_next_backup_sends_only_the_damaged_blob_and_heals_the_earlier_backup() {
    let (base, repository) = create().await;
    let data = chunks(0..30);
    let first = back_up(&repository, &data).await.unwrap();
    for pack in base.paths("data/") {
        for (is_sector, is_found_by_restore) in [(false, false), (false, true), (true, false), (true, true)] {
            let memory = base.after_restart();
            if is_sector {
                memory.with(|contents| contents.bad_sector = Some((pack.clone(), 40)));
            } else {
                flip_a_bit(&memory, &pack);
            }
            let finder = memory.open().await;
            if is_found_by_restore {
                assert_eq!(restore(&finder, first).await.unwrap_err().kind, ErrorKind::Damaged);
                finder.record_damage().await.unwrap();
            } else {
                assert_eq!(verify(&finder).await, (vec![first], 1));
            }
            let repository = memory.open().await;
            assert!(prune(&repository).await.unwrap_err().message.contains(&pack));
            back_up(&repository, &data).await.unwrap();
            assert!(repository.bytes_sent() < 12_000, "{}", repository.bytes_sent());
            assert_eq!(restore(&repository, first).await.unwrap(), data.concat());
            prune(&repository).await.unwrap();
            assert_eq!(verify(&repository).await, (vec![], 0));
            prune(&repository).await.unwrap();
            assert!(memory.paths(&pack).is_empty() && memory.paths("damage/").is_empty());
            assert_eq!(restore(&repository, first).await.unwrap(), data.concat());
        }
    }
}

#[tokio::test]
async fn known_damage_hides_no_further_damage_and_a_repaired_pack_counts_again() {
    let (memory, repository) = create().await;
    let data = chunks(0..30);
    let id = back_up(&repository, &data).await.unwrap();
    let packs = [&data[0], &data[29]].map(|chunk| pack_of(&repository, chunk));
    for (pack, count) in packs.iter().chain(&packs).zip([1, 2, 1, 0]) {
        flip_a_bit(&memory, pack);
        assert_eq!(verify(&repository).await, (Vec::from_iter((count > 0).then_some(id)), count));
        assert_eq!(memory.paths("damage/").len(), count);
    }
}

#[tokio::test]
async fn a_damaged_header_costs_no_blob_and_a_read_only_remote_says_that_it_records_nothing() {
    let (memory, repository) = create().await;
    let data = chunks(0..30);
    let id = back_up(&repository, &data).await.unwrap();
    let pack = pack_of(&repository, &data[0]);
    let mut bytes = memory.with(|contents| contents.files[&pack].to_vec());
    *bytes.last_mut().unwrap() ^= 1;
    memory.change(&pack, Some(bytes.into())).unwrap();
    memory.with(|contents| contents.changes_left = Some(0));
    let report = repository.verify(&repository.manifests().await.unwrap().readable, true, &|_, _| {}).await.unwrap();
    assert!(report.unrecorded.is_some() && !report.has_new_damage);
    memory.with(|contents| contents.changes_left = None);
    assert_eq!(verify(&repository).await, (vec![], 1));
    prune(&repository).await.unwrap();
    assert_eq!(verify(&repository).await, (vec![], 0));
    assert_eq!(restore(&repository, id).await.unwrap(), data.concat());
}

#[tokio::test]
async fn a_prune_never_drops_the_only_intact_copy_of_a_blob_without_a_record() {
    let (base, repository) = create().await;
    let data = chunks([0]);
    let id = back_up(&repository, &data).await.unwrap();
    let first = pack_of(&repository, &data[0]);
    flip_a_bit(&base, &first);
    verify(&repository).await;
    back_up(&repository, &data).await.unwrap();
    flip_a_bit(&base, &first);
    base.change(&base.paths("damage/")[0], None).unwrap();
    let mut refusals = 0;
    for pack in [first, pack_of(&repository, &data[0])] {
        let memory = base.after_restart();
        flip_a_bit(&memory, &pack);
        let repository = memory.open().await;
        for _ in 0..3 {
            refusals += usize::from(prune(&repository).await.is_err());
        }
        assert!(memory.paths(&pack).is_empty());
        assert_eq!(restore(&repository, id).await.unwrap(), data.concat());
    }
    assert_eq!(refusals, 1);
}

#[tokio::test]
async fn a_healed_pack_leaves_the_index_and_a_kill_meanwhile_loses_nothing() {
    let (base, repository) = create().await;
    let data = chunks(0..12);
    let id = back_up(&repository, &data).await.unwrap();
    let pack = pack_of(&repository, &data[0]);
    flip_a_bit(&base, &pack);
    verify(&repository).await;
    repository.retire_healed_packs().await.unwrap();
    assert_eq!(verify(&repository).await, (vec![id], 1), "the pack stays until it is healed");
    back_up(&repository, &data).await.unwrap();
    for changes in 0.. {
        let memory = base.after_restart();
        memory.with(|contents| contents.changes_left = Some(changes));
        let repository = memory.open().await;
        repository.load_index().await.unwrap();
        let is_done = repository.retire_healed_packs().await.is_ok();
        assert_eq!(restore(&repository, id).await.unwrap(), data.concat());
        if is_done {
            assert!(changes > 4 && repository.index().packs().iter().all(|id| path_of("data", *id) != pack));
            assert_eq!(verify(&repository).await, (vec![], 0));
            break;
        }
    }
}

#[tokio::test]
async fn before_release_6_damage_is_reported_but_neither_recorded_nor_stored_twice() {
    let (memory, repository) = create().await;
    let data = chunks([0]);
    let id = back_up(&repository, &data).await.unwrap();
    flip_a_bit(&memory, &pack_of(&repository, &data[0]));
    repository.withhold_damage_records();
    assert_eq!(verify(&repository).await, (vec![id], 1));
    restore(&repository, id).await.unwrap_err();
    assert!(repository.record_damage().await.unwrap_err().message.contains("finish the upgrade"));
    assert!(memory.paths("damage/").is_empty() && repository.has_all(BlobKind::Data, &[Id::of(&data[0])]));
}

#[tokio::test]
async fn no_backup_expires_while_one_that_stays_is_damaged() {
    let (memory, repository) = create().await;
    let (old, new) = (chunks(0..3), chunks(3..6));
    let (intact, hit) = (back_up(&repository, &old).await.unwrap(), back_up(&repository, &new).await.unwrap());
    flip_a_bit(&memory, &pack_of(&repository, &new[0]));
    assert_eq!(verify(&repository).await.0, [hit]);
    let lock = repository.lock(LockKind::Exclusive).await.unwrap();
    let expiring = |backup| crate::PruneSettings::default().expiring(&[backup]);
    assert_eq!(lock.prune_with(&expiring(intact)).await.unwrap_err().kind, ErrorKind::Damaged);
    assert!(lock.prune_with(&expiring(hit)).await.unwrap().retired_bytes > 0);
    assert_eq!(memory.paths("snapshots/"), [path_of("snapshots", intact)]);
    assert_eq!(restore(&repository, intact).await.unwrap(), old.concat());
}
