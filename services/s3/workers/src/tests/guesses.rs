//! Changes that guess a key's records instead of reading them: their costs, and what a wrong guess does.

use s3_store::{
    buckets::{VERSIONING, Versioning},
    lock::Lock,
    objects::VersionId,
};

use super::*;

/// The stores of two gateways.
async fn start(rig: &Rig) -> [Store; 2] {
    let (first, second) = (rig.gateway("a").await, rig.gateway("b").await);
    let bucket = create_with_large_leaves(&first).await;
    let stores = [first.store(&bucket).await.unwrap(), second.store(&bucket).await.unwrap()];
    for store in &stores {
        // This caches the route.
        assert_eq!(read(store, "missing").await, None);
    }
    stores
}

async fn write(store: &Store, key: &str, text: &str) {
    put(&store.storage, &store.bucket, key, text).await.unwrap();
}

async fn delete(store: &Store, key: &str) -> Option<Version> {
    store.delete(key, &Deletion::default(), &Silent).await.unwrap()
}

#[tokio::test]
async fn a_key_that_was_stored_read_or_listed_is_changed_with_one_call() {
    let rig = Rig::start().await;
    let [store, other] = start(&rig).await;
    for key in ["listed", "read", "unknown"] {
        write(&other, key, "").await;
    }
    write(&store, "stored", "").await;
    store.version("read", None).await.unwrap().unwrap();
    store.list(&Query { prefix: "listed".into(), items_max: 9, ..Query::default() }, None).await.unwrap();
    let mut calls = call_counter(&store.storage);
    for key in ["listed", "read", "stored"] {
        write(&store, key, "").await;
        assert_eq!(calls(), 1, "overwrite of {key}");
        assert_eq!((delete(&store, key).await.is_some(), calls()), (true, 1), "deletion of {key}");
    }
    assert_eq!((delete(&store, "unknown").await.is_some(), calls()), (true, 2));
    assert_eq!(store.storage.usage(&store.bucket).await.unwrap(), (0, 0));
}

/// The number of the last commit of the bucket's only leaf.
async fn commits(store: &Store) -> u64 {
    let index = store.storage.indexes.open(&store.bucket.index_name().unwrap()).await.unwrap();
    store.storage.pools.index.object(index.leaf_object(1)).stat().await.unwrap().user_version
}

#[tokio::test]
async fn a_wrong_guess_costs_one_call_and_no_commit() {
    let rig = Rig::start().await;
    let [store, other] = start(&rig).await;
    for is_versioned in [false, true] {
        if is_versioned {
            let enabled = Some(encode(&Versioning::Enabled));
            store.storage.set_setting(&store.bucket, VERSIONING, enabled, &Silent).await.unwrap();
        }
        let key = &format!("key-{is_versioned}");
        // The first guess is that the key is new. The others are versions that have been replaced or deleted.
        for (is_deleted_first, is_deletion) in [(false, false), (false, false), (true, false), (false, true)] {
            match is_deleted_first {
                true => drop(delete(&other, key).await.unwrap()),
                false => write(&other, key, "").await,
            }
            let (before, mut calls) = (commits(&store).await, call_counter(&store.storage));
            match is_deletion {
                true => drop(delete(&store, key).await.unwrap()),
                false => write(&store, key, "").await,
            }
            assert_eq!((calls(), commits(&store).await - before), (2, 1), "{key}: {is_deleted_first}, {is_deletion}");
        }
    }
}

#[tokio::test]
async fn below_gate_7_a_gateway_guesses_only_new_keys() {
    let settings = testing::Settings { osds: 1, ..Default::default() };
    let rig = Rig(testing::Cluster::start_forgetful_at_gate(settings, 100, types::Release::SIXTH).await.unwrap());
    let [store, _] = start(&rig).await;
    let (mut calls, mut costs) = (call_counter(&store.storage), Vec::new());
    for key in ["key"; 6].into_iter().chain(["new", "newer"]) {
        write(&store, key, "").await;
        costs.push(calls());
    }
    // A conflict also takes a search for the update's token. A series of overwrites reads first, until a key is new.
    assert_eq!(costs, [1, 4, 4, 4, 4, 2, 2, 1]);
}

#[tokio::test]
async fn an_outdated_guess_neither_takes_effect_nor_refuses_a_change() {
    let rig = Rig::start().await;
    let [first, other] = start(&rig).await;
    let remembering = async |key: &str| {
        let store = rig.gateway(key).await.store(&first.bucket).await.unwrap();
        store.version(key, None).await.unwrap().unwrap();
        store
    };
    let held = Version { lock: Lock { legal_hold: Some(true), ..Lock::default() }, ..Version::default() };
    let set_lock = async |key: &str, lock: Lock| {
        let old = other.version(key, None).await.unwrap().unwrap();
        assert!(other.replace(key, &old, &Version { lock, ..old.clone() }, (&Silent, None)).await.unwrap());
    };
    for (is_deletion, is_locked_later) in [(false, false), (false, true), (true, false), (true, true)] {
        let key = &format!("lock-{is_deletion}-{is_locked_later}");
        write(&other, key, "").await;
        let [earlier, later] =
            if is_locked_later { [Lock::default(), held.lock] } else { [held.lock, Lock::default()] };
        set_lock(key, earlier).await;
        let store = remembering(key).await;
        set_lock(key, later).await;
        let outcome = match is_deletion {
            true => store.delete(key, &Deletion::default(), &Silent).await.map(drop),
            false => put(&store.storage, &store.bucket, key, "").await,
        };
        assert_eq!(outcome.is_err(), is_locked_later, "{key}: {outcome:?}");
    }

    write(&other, "replaced", "old").await;
    let store = remembering("replaced").await;
    write(&other, "replaced", "newer").await;
    assert_eq!(delete(&store, "replaced").await.unwrap().size, 5);

    write(&other, "deleted", "old").await;
    let store = remembering("deleted").await;
    delete(&other, "deleted").await.unwrap();
    assert_eq!(delete(&store, "deleted").await, None);
    assert_eq!(other.storage.usage(&other.bucket).await.unwrap(), (3, 0));
}

#[tokio::test]
async fn a_guess_does_not_hide_a_newer_version() {
    let rig = Rig::start().await;
    let [store, other] = start(&rig).await;
    write(&store, "key", "null").await;
    other.storage.set_setting(&other.bucket, VERSIONING, Some(encode(&Versioning::Enabled)), &Silent).await.unwrap();
    write(&other, "key", "newer").await;
    let newer = other.version("key", None).await.unwrap().unwrap();
    let marker = delete(&store, "key").await.unwrap();
    assert!(marker.is_marker && marker.position > newer.position);
    assert_eq!(other.version("key", None).await.unwrap().unwrap().id, marker.id);
    assert!(other.version("key", Some(VersionId::Null)).await.unwrap().is_some());
}

#[tokio::test]
async fn a_completion_takes_no_further_read_and_notices_a_later_part() {
    let rig = Rig::start().await;
    let [store, other] = start(&rig).await;
    let outdated = upload(&store, "key", 1).await;
    let (written, part) = write_data(&other, "key", Some((outdated.id, 1))).await;
    other.put_part("key", outdated.id, &part, &Silent).await.unwrap();
    written.committed();
    let complete = async |upload: &Upload| {
        let version = Version { data: Data::Parts { upload: upload.id, count: 1 }, size: 4, ..Version::default() };
        let completion = Some(Completion { upload, unused: &[] });
        store.put_over("key", Some(None), version, &Precondition::default(), completion, (&Silent, "")).await.unwrap()
    };
    assert_eq!(complete(&outdated).await, None);
    let current = store.upload("key", outdated.id).await.unwrap().unwrap();
    let mut calls = call_counter(&store.storage);
    assert_eq!((complete(&current).await.is_some(), calls()), (true, 2));
}

#[tokio::test]
async fn a_remembered_upload_belongs_to_its_key_and_takes_no_part_after_its_end() {
    let rig = Rig::start().await;
    let [store, other] = start(&rig).await;
    let id = upload(&store, "key", 0).await.id;
    assert_eq!(store.recent_upload("another", id).await.unwrap(), None);
    let mut calls = call_counter(&store.storage);
    assert_eq!((store.recent_upload("key", id).await.unwrap().unwrap().id, calls()), (id, 0));
    other.abort("key", id, &Silent).await.unwrap();
    let outcome = store.put_part("key", id, &Part { number: 1, modified_ms: 1, ..Part::default() }, &Silent).await;
    assert!(matches!(outcome, Err(StoreError::NoSuchUpload)), "{outcome:?}");
    assert_eq!(store.recent_upload("key", id).await.unwrap(), None);
}

/// A gateway removes the entries of an upload from the list after its reply, and may die before.
#[tokio::test]
async fn a_listing_of_uploads_shows_no_prefix_whose_uploads_have_ended() {
    let rig = Rig::start().await;
    let [store, _] = start(&rig).await;
    let index = store.storage.indexes.open(&store.bucket.index_name().unwrap()).await.unwrap();
    let mut ids = Vec::new();
    for key in ["ended/1", "ended/2", "mixed/1", "mixed/2", "open/1"] {
        ids.push(upload(&store, key, 0).await.id);
    }
    let listed = index.scan(&[records::UPLOADS], b"", 9).await.unwrap().entries;
    for (key, id) in ["ended/1", "ended/2", "mixed/1"].into_iter().zip(ids) {
        store.abort(key, id, &Silent).await.unwrap();
    }
    let batch = listed.into_iter().fold(index::Batch::default(), |batch, (key, value)| batch.put(key, value));
    let restored = index.update(index::Update { batch, ..Default::default() }).await.unwrap();
    assert!(matches!(restored, index::Updated::Applied(_)));
    let page = store.uploads(&Query { delimiter: "/".into(), items_max: 9, ..Query::default() }, None).await.unwrap();
    assert_eq!(page.items.iter().map(Item::name).collect::<Vec<_>>(), ["mixed/", "open/"]);
}
