//! Data that a removal, a move or the loss of an index leaf could leave behind.

use s3_store::{
    buckets::{VERSIONING, Versioning},
    repair::{UnreferencedData, UnreferencedScan},
};
use tokio::sync::Notify;

use super::*;
use crate::relocation::{begin_upload, follow_storage_class, gather_in_pool, relocate};

async fn start(rig: &Rig) -> Store {
    let storage = rig.gateway("a").await;
    assert!(storage.partition().await.unwrap());
    storage.store(&create(&storage, "bucket", false).await).await.unwrap()
}

/// The object of the leaf that has this record.
async fn leaf_of(store: &Store, record: &[u8]) -> client::Object {
    let index = store.storage.indexes.open(&store.bucket.index_name().unwrap()).await.unwrap();
    index.scan(b"", b"", 1000).await.unwrap();
    store.storage.pools.index.object(index.leaf_object(index.leaf_of(record).await.unwrap()))
}

async fn create_pool(storage: &Storage, name: &str) -> client::Pool {
    let arguments = [("pool".to_owned(), name.to_owned()), ("pg_num".to_owned(), "1".to_owned())];
    storage.cluster.command("osd pool create", arguments.into(), Vec::new()).await.unwrap();
    storage.cluster.refresh_map().await.unwrap();
    storage.cluster.pool(name).await.unwrap()
}

async fn set_class(storage: &Storage, class: &str, pool: Option<u64>) {
    storage.options.change(|options| Ok(options.storage_classes.insert(class.to_owned(), pool))).await.unwrap();
}

async fn repair(storage: &Storage) {
    let report = storage.repair("ada").await.unwrap();
    assert!(report.failed.is_empty() && !report.repaired.is_empty(), "{report:?}");
}

#[tokio::test]
async fn an_interrupted_removal_of_an_orphan_can_be_repeated() {
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    let (pool, tag) = (&storage.pools.data, Tag { writer: 1, sequence: 1 });
    // A gateway may die with a gap in what it has written.
    let names = (1..80).filter(|number| !(60..75).contains(number)).map(|number| format!("{tag}.{number}"));
    for name in names.chain([tag.to_string()]) {
        pool.object(name).write_full("data").await.unwrap();
    }
    let mut removal = Box::pin(storage.blobs.remove_half(None, tag));
    while object_count(pool).await > 40 {
        assert!(futures::poll!(&mut removal).is_pending());
    }
    drop(removal);
    storage.blobs.remove_half(None, tag).await.unwrap();
    assert_eq!(object_count(pool).await, 0);
}

#[tokio::test]
async fn a_move_does_not_miss_an_upload_that_is_completed_behind_it() {
    let rig = Rig::start().await;
    let store = start(&rig).await;
    let storage = &store.storage;
    let pending = upload(&store, "a", 2).await;
    put(storage, &store.bucket, "z", "").await.unwrap();
    let pool = Some(create_pool(storage, "wide").await.id().0);
    set_class(storage, "STANDARD", pool).await;

    let has_passed = Notify::new();
    let progress = |_: &crate::Relocated| has_passed.notify_one();
    let mut pass = gather_in_pool(storage, &Silent, pool, &progress);
    tokio::select! {
        biased;
        () = has_passed.notified() => complete(&store, "a", &pending, 2, &[]).await,
        _ = &mut pass => panic!("the pass has reported no progress"),
    }
    let first = pass.await.unwrap();
    assert_eq!((first.versions, first.uploads), (0, 1), "the data of `a` is still in the old pool");
    let second = gather_in_pool(storage, &Silent, pool, &|_| ()).await.unwrap();
    assert_eq!((second.versions, second.uploads), (1, 0));
}

#[tokio::test]
async fn a_transition_that_outlasts_a_change_of_the_pool_ends_in_the_new_pool() {
    let rig = Rig::start().await;
    let store = start(&rig).await;
    let storage = &store.storage;
    let (former, wide) = (create_pool(storage, "former").await, Some(create_pool(storage, "wide").await.id().0));
    set_class(storage, "COLD", wide).await;
    // With the default pool as the former one, the transition copies nothing before its commit.
    for (key, chosen) in [("copied", Some(former.id().0)), ("in place", None)] {
        complete(&store, key, &upload(&store, key, 2).await, 2, &[]).await;
        let old = store.version(key, None).await.unwrap().unwrap();
        let mut new = old.clone();
        new.attributes.storage_class = Some("COLD".to_owned());
        assert!(relocate(&store, key, (&old, new), chosen, (&Silent, None)).await.unwrap());
        let parts = store.parts_of(key, &old).await.unwrap().unwrap();
        assert!(parts.iter().all(|part| part.placement.pool == wide), "{key}: {parts:?}");
        assert_eq!(read(&store, key).await.unwrap(), "partpart");
    }
    assert_eq!(object_count(&former).await, 0, "no record has pointed to the former pool");
}

#[tokio::test]
async fn a_multipart_upload_that_begins_behind_a_move_gets_the_new_pool() {
    let rig = Rig::start().await;
    let store = start(&rig).await;
    let wide = Some(create_pool(&store.storage, "wide").await.id().0);
    let id = store.storage.unique_id().await.unwrap();
    let late = Upload { id, started_ms: 1, size: 0, checksum: None, object: Version::default(), guard: Vec::new() };
    set_class(&store.storage, "STANDARD", wide).await;
    let begun = begin_upload(&store, "key", late, &Silent).await.unwrap();
    assert_eq!(store.upload("key", begun.id).await.unwrap().unwrap().object.placement.pool, wide);
    assert!(store.upload("key", id).await.unwrap().is_none());
}

#[tokio::test]
async fn a_write_that_cannot_follow_its_class_is_neither_acknowledged_nor_refused() {
    let rig = Rig::start().await;
    let store = start(&rig).await;
    complete(&store, "key", &upload(&store, "key", 1).await, 1, &[]).await;
    let stored = store.version("key", None).await.unwrap().unwrap();
    set_class(&store.storage, "STANDARD", Some(999)).await;
    let error = Error::from(follow_storage_class(&store, "key", &stored, None, &Silent).await.unwrap_err());
    assert!(error.kind == ErrorKind::Retry && error.message.contains("is stored"), "{error}");
    assert_eq!(read(&store, "key").await.unwrap(), "part");
}

#[tokio::test]
async fn a_repair_lists_the_uploads_whose_entries_were_lost() {
    let rig = Rig::start().await;
    let store = start(&rig).await;
    for number in 0..20 {
        upload(&store, &format!("k{number:02}"), 1).await;
    }
    leaf_of(&store, &[records::UPLOADS, 0xff]).await.remove().await.unwrap();
    repair(&store.storage).await;
    let listed = store.uploads(&Query { items_max: 100, ..Query::default() }, None).await.unwrap();
    assert_eq!(listed.items.len(), 20);
}

#[tokio::test]
async fn a_repeated_repair_finishes_the_recount_of_an_interrupted_one() {
    let rig = Rig::start().await;
    let store = start(&rig).await;
    let mut uploads = Vec::new();
    for key in (0..20).map(|number| format!("k{number:02}")) {
        uploads.push((upload(&store, &key, 1).await.id, key));
    }
    let lost = leaf_of(&store, &[records::UPLOADS, 0xff]).await;
    rig.0.lose_pgs_of(std::slice::from_ref(&lost)).await.unwrap();
    let storage = rig.gateway("b").await;
    let leaf = storage.pools.index.object_named(lost.name().clone());
    let mut interrupted = Box::pin(storage.repair("ada"));
    while leaf.stat().await.is_err() && futures::poll!(&mut interrupted).is_pending() {}
    drop(interrupted);

    let storage = rig.gateway("c").await;
    assert!(storage.repair("ada").await.unwrap().failed.is_empty());
    let (store, mut kept) = (storage.store(&store.bucket).await.unwrap(), 0);
    for (id, key) in uploads {
        kept += u64::from(store.upload(&key, id).await.unwrap().is_some());
    }
    let listed = store.uploads(&Query { items_max: 100, ..Query::default() }, None).await.unwrap();
    assert_eq!(listed.items.len() as u64, kept);
    assert_eq!(storage.usage(&store.bucket).await.unwrap(), (0, 4 * kept));
}

#[tokio::test]
async fn an_orphan_scan_keeps_the_data_of_keys_whose_loss_is_not_accepted() {
    let rig = Rig::start().await;
    let store = start(&rig).await;
    put(&store.storage, &store.bucket, "key", "text").await.unwrap();
    rig.0.lose_pgs_of(&[leaf_of(&store, &records::version_key("key", 0)).await]).await.unwrap();
    let successor = rig.gateway("a").await;
    repair(&successor).await;
    let swept = OrphanScan::new(successor).round().await.unwrap();
    assert_eq!((swept.gateways, swept.removed, swept.kept), (1, 0, 1));
}

/// What a complete scan finds, by key and part.
async fn unreferenced(storage: &Arc<Storage>) -> (UnreferencedScan, Vec<UnreferencedData>) {
    let (scan, mut found) = (storage.scan_unreferenced().await.unwrap(), Vec::new());
    while let Some(batch) = scan.next_batch().await.unwrap() {
        found.extend(batch);
    }
    found.sort_by_key(|data| (data.key.clone(), data.part.clone()));
    (scan, found)
}

async fn stored_bytes(scan: &UnreferencedScan, data: &UnreferencedData) -> Vec<u8> {
    scan.read(data).unwrap().try_collect::<Vec<_>>().await.unwrap().concat()
}

#[tokio::test]
async fn the_data_of_lost_keys_is_found_and_is_removed_only_after_the_loss_is_accepted() {
    let rig = Rig::start().await;
    let store = start(&rig).await;
    let (storage, bucket, large) = (&store.storage, &store.bucket, "0123456789".repeat(900_000));
    put(storage, bucket, "a", &large).await.unwrap();
    complete(&store, "b", &upload(&store, "b", 2).await, 2, &[]).await;
    for number in 0..80 {
        put(storage, bucket, &format!("k{number:02}"), &format!("text of k{number:02}")).await.unwrap();
    }
    let before = contents(&store).await;
    storage.intents.close().await.unwrap();
    let leaves =
        [leaf_of(&store, &records::version_key("a", 0)).await, leaf_of(&store, &records::version_key("b", 0)).await];
    rig.0.lose_pgs_of(&leaves).await.unwrap();

    let storage = rig.gateway("b").await;
    let (scan, found) = unreferenced(&storage).await;
    assert!(found.is_empty() && scan.undecided().failed >= 3, "a missing leaf decides nothing: {found:?}");
    repair(&storage).await;
    let store = storage.store(bucket).await.unwrap();
    let (kept, (scan, found)) = (contents(&store).await, unreferenced(&storage).await);
    assert_eq!((scan.undecided().failed, scan.undecided().skipped), (0, 0));
    let mut saved = kept.clone();
    for data in &found {
        assert!(data.bucket.as_deref() == Some("bucket") && !kept.contains_key(&data.key), "{data:?}");
        saved.entry(data.key.clone()).or_default().push_str(str::from_utf8(&stored_bytes(&scan, data).await).unwrap());
    }
    assert!(saved == before && !kept.is_empty());

    assert!(scan.remove(&found).await.unwrap_err().message.contains("--forget-lost"));
    let lost: Vec<_> = storage.cluster.map().lost_pgs().map(|lost| lost.pg.to_string()).collect();
    for pg in lost {
        storage.cluster.command_line(&["pg", "accept-loss", &pg, "--yes-i-really-mean-it"], "").await.unwrap();
    }
    scan.remove(&found).await.unwrap();
    collect(&storage).await;
    assert_eq!(object_count(&storage.pools.data).await, kept.len());
    assert_eq!(contents(&store).await, kept);
}

#[tokio::test]
async fn data_in_use_is_not_unreferenced() {
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    let sharded = create(&storage, "converted", true).await;
    put(&storage, &sharded, "key", "text").await.unwrap();
    upload(&storage.store(&sharded).await.unwrap(), "unfinished", 1).await;
    assert_eq!(unreferenced(&storage).await.1, []);
    storage.converted(&sharded).await.unwrap();

    let bucket = create(&storage, "bucket", false).await;
    let store = storage.store(&bucket).await.unwrap();
    put(&storage, &bucket, "copied", "text").await.unwrap();
    let same = store.version("copied", None).await.unwrap().unwrap();
    let in_place = Precondition { unchanged: Some(same.guard.clone()), ..Precondition::default() };
    store.put("copied", same, &in_place, None, (&Silent, "")).await.unwrap().unwrap();
    storage.set_setting(&bucket, VERSIONING, Some(encode(&Versioning::Enabled)), &Silent).await.unwrap();
    for _ in 0..600 {
        put(&storage, &bucket, "versions", "text").await.unwrap();
    }
    upload(&store, "unfinished", 2).await;
    complete(&store, "finished", &upload(&store, "finished", 2).await, 2, &[]).await;
    storage.pools.data.object("a-b").write_full("of another application").await.unwrap();
    storage.intents.close().await.unwrap();
    let (_uncommitted, _) = write_data(&store, "in flight", None).await;

    let scanner = rig.gateway("b").await;
    let mut calls = call_counter(&scanner);
    let (scan, found) = unreferenced(&scanner).await;
    assert_eq!((found, scan.undecided().skipped, scan.undecided().failed), (Vec::new(), 1, 0));
    let calls = calls();
    assert!(calls < 300, "{calls} calls: only the first batch reads the versions of the key");
}

#[tokio::test]
async fn a_missing_index_makes_data_unreferenced_only_if_its_bucket_was_removed() {
    let rig = Rig::start().await;
    let store = start(&rig).await;
    let (storage, name) = (&store.storage, store.bucket.index_name().unwrap());
    put(storage, &store.bucket, "key", "text").await.unwrap();
    storage.intents.close().await.unwrap();
    let leaf = leaf_of(&store, &records::version_key("key", 0)).await;
    let scan_anew = async || {
        let (scan, found) = unreferenced(&rig.gateway("b").await).await;
        (found.into_iter().map(|data| (data.bucket, data.key)).collect::<Vec<_>>(), scan.undecided().failed)
    };
    storage.pools.index.object(format!("{name}.root")).remove().await.unwrap();
    assert_eq!(scan_anew().await, (Vec::new(), 1), "the catalog has the bucket");
    for number in 0..32 {
        let id = [b"i", &store.bucket.id.to_bytes()[..]].concat();
        storage.pools.meta.object(format!("buckets.{number}")).omap_remove([b"bbucket".to_vec(), id]).await.unwrap();
    }
    assert_eq!(scan_anew().await, (Vec::new(), 1), "a repair would adopt the leaf");
    leaf.remove().await.unwrap();
    assert_eq!(scan_anew().await, (vec![(None, "key".to_owned())], 0));
}

#[tokio::test]
async fn data_is_not_removed_while_the_metadata_pools_are_renamed_or_replaced() {
    let rig = Rig::start().await;
    let store = start(&rig).await;
    put(&store.storage, &store.bucket, "key", &"text".repeat(10_000)).await.unwrap();
    store.storage.intents.close().await.unwrap();
    let cluster = &store.storage.cluster;
    for (name, aside) in [(".s3.meta", "meta"), (".s3.index", "index")] {
        cluster.command_line(&["osd", "pool", "rename", name, aside, "--force"], "").await.unwrap();
    }
    cluster.refresh_map().await.unwrap();
    let storage = rig.gateway("b").await;
    let (scan, found) = unreferenced(&storage).await;
    assert_eq!(found.len(), 1, "the data can still be listed and saved");
    for aside in ["meta", "index"] {
        let refusal = scan.remove(&found).await.unwrap_err();
        assert!(refusal.message.contains(&format!("pool `{aside}`")), "{refusal}");
        let pool = cluster.pool(aside).await.unwrap();
        for name in pool.objects().try_collect::<Vec<_>>().await.unwrap() {
            pool.object_named(name).remove().await.unwrap();
        }
    }
    let refusal = scan.check_removal_without_copy(&found[0]).unwrap_err();
    assert!(refusal.message.contains("newer than"), "{refusal}");
    scan.remove(&found).await.unwrap();
}
