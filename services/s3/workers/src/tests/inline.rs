//! Inline data: its gate and limits, its way out of the index, crashes, and splits in the background.

use client::{CommandArguments, OpBuilder};
use s3_store::{
    buckets::{VERSIONING, Versioning},
    inline::InlineOptions,
    pools::all_entries,
    write_intents::{WriterExtension, WriterRecord, record_key},
};

use super::*;
use crate::relocation::{follow_storage_class, gather_in_pool, relocate};

async fn start(rig: &Rig) -> Store {
    let storage = rig.gateway("a").await;
    assert!(storage.partition().await.unwrap());
    assert_eq!(storage.review_inlining().await, Ok(4096));
    storage.store(&create(&storage, "bucket", false).await).await.unwrap()
}

/// Stores an object whose text is its key, and returns whether it is inline.
async fn put_is_inline(store: &Store, key: &str) -> bool {
    put(&store.storage, &store.bucket, key, key).await.unwrap();
    assert_eq!(read(store, key).await.as_deref(), Some(key));
    store.version(key, None).await.unwrap().unwrap().is_inline()
}

async fn attachments(store: &Store) -> usize {
    let (index, mut count) = (store.storage.indexes.open(&store.bucket.index_name().unwrap()).await.unwrap(), 0);
    for leaf in index.leaves().await.unwrap() {
        count += all_entries(&store.storage.pools.index.object(index.leaf_object(leaf)), b"v").await.unwrap().len();
    }
    count
}

async fn set_options(storage: &Storage, new: InlineOptions) -> u64 {
    storage.inlining.options.change(|options| Ok(std::mem::replace(options, new))).await.unwrap();
    storage.review_inlining().await.unwrap()
}

async fn command(storage: &Storage, name: &str, arguments: &[(&str, &str)]) {
    let arguments: CommandArguments = arguments.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    storage.cluster.command(name, arguments, Vec::new()).await.unwrap();
    storage.cluster.refresh_map().await.unwrap();
}

#[tokio::test]
async fn objects_are_inline_only_behind_the_gate_and_within_the_limits() {
    let rig = Rig::start().await;
    assert_eq!(rig.gateway("a").await.review_inlining().await, Ok(0), "without partitions");
    let store = start(&rig).await;
    let storage = &store.storage;
    assert!(put_is_inline(&store, "first").await);

    let record = WriterRecord { name: "old".into(), endpoint: "http://old.test".into(), beat: 1, ranges: Vec::new() };
    let extension = WriterExtension { release: types::Release::FOURTH, pins: Vec::new() };
    let value = [encode(&record), encode(&extension), encode(&true), encode(&true)].concat();
    let older = OpBuilder::new().omap_set(BTreeMap::from([(record_key(1), value.into())]));
    storage.pools.meta.object("writers").operate(older).await.unwrap();
    assert_eq!(storage.review_inlining().await, Ok(0), "with an older gateway");
    assert!(!put_is_inline(&store, "second").await);
    storage.intents.forget(1).await.unwrap();

    assert_eq!(set_options(storage, InlineOptions { object_bytes: 5, pool_bytes: Some(0) }).await, 0);
    assert_eq!(storage.inlining.is_at_limit(), Some(false), "a limit of zero turns inline objects off");
    assert_eq!(set_options(storage, InlineOptions { object_bytes: 5, pool_bytes: None }).await, 5);
    assert_eq!([put_is_inline(&store, "third").await, put_is_inline(&store, "fourth").await], [true, false]);
    command(storage, "osd pool set-quota", &[("pool", ".s3.data"), ("field", "max_objects"), ("val", "99")]).await;
    assert!(!put_is_inline(&store, "first").await);
    assert_eq!(attachments(&store).await, 1);
}

#[tokio::test]
async fn the_versions_of_one_key_cannot_grow_its_leaf_with_their_data() {
    let rig = Rig::start().await;
    let store = start(&rig).await;
    store.storage.set_setting(&store.bucket, VERSIONING, Some(encode(&Versioning::Enabled)), &Silent).await.unwrap();
    for count in 0..20 {
        assert_eq!(put_is_inline(&store, "key").await, count < 16, "a leaf has 8 entries");
    }
    assert_eq!((attachments(&store).await, object_count(&store.storage.pools.data).await), (16, 4));
}

#[tokio::test]
async fn only_data_that_the_index_has_refused_follows_its_class_to_another_pool() {
    let rig = Rig::start().await;
    let store = start(&rig).await;
    let storage = &store.storage;
    storage.set_setting(&store.bucket, VERSIONING, Some(encode(&Versioning::Enabled)), &Silent).await.unwrap();
    while put_is_inline(&store, "key").await {}
    let history = store.history("key").await.unwrap();
    let inline = history.iter().find(|version| version.is_inline()).unwrap();
    let refused = Version { data: inline.data, ..store.version("key", None).await.unwrap().unwrap() };
    command(storage, "osd pool create", &[("pool", "wide"), ("pg_num", "1")]).await;
    let wide = storage.cluster.pool("wide").await.unwrap();
    storage.options.change(|it| Ok(it.storage_classes.insert("STANDARD".into(), Some(wide.id().0)))).await.unwrap();
    for (sent, moved) in [(inline, 0), (&refused, 1)] {
        follow_storage_class(&store, "key", sent, None, &Silent).await.unwrap();
        assert_eq!(object_count(&wide).await, moved);
    }
    assert_eq!(read(&store, "key").await.unwrap(), "key");
}

#[tokio::test]
async fn a_transition_and_a_move_take_data_out_of_the_index() {
    let rig = Rig::start().await;
    let store = start(&rig).await;
    let storage = &store.storage;
    for key in ["cold", "replaced", "s", "larger"] {
        assert!(put_is_inline(&store, key).await);
    }
    for key in ["cold", "replaced"] {
        let old = store.version(key, None).await.unwrap().unwrap();
        if key == "replaced" {
            put(storage, &store.bucket, key, "new").await.unwrap();
        }
        let is_moved = relocate(&store, key, (&old, old.clone()), None, (&Silent, None)).await.unwrap();
        assert_eq!(is_moved, key == "cold");
    }
    let expected = contents(&store).await;
    assert_eq!([&expected["cold"], &expected["replaced"]], ["cold", "new"]);
    for (object_bytes, moved, left) in [(4096, 0, 3), (3, 1, 2), (0, 2, 0)] {
        set_options(storage, InlineOptions { object_bytes, pool_bytes: None }).await;
        let result = gather_in_pool(storage, &Silent, None, &|_| {}).await.unwrap();
        assert_eq!((result.versions, result.failed, attachments(&store).await), (moved, 0, left));
    }
    collect(storage).await;
    assert_eq!((contents(&store).await, object_count(&storage.pools.data).await), (expected, 4));
}

#[tokio::test]
async fn a_check_finds_inline_data_that_is_missing_or_short() {
    let rig = Rig::start().await;
    let store = start(&rig).await;
    for key in ["intact", "missing", "short"] {
        assert!(put_is_inline(&store, key).await);
    }
    let index = store.storage.indexes.open(&store.bucket.index_name().unwrap()).await.unwrap();
    for (key, bytes) in [("missing", ""), ("short", "sh")] {
        let record = records::version_key(key, 0);
        let batch = index::Batch::default().put(record.clone(), index.get(&record).await.unwrap().unwrap());
        let update = index::Update { batch, ..Default::default() };
        let _applied = index.update_attaching(update, Some((record, bytes.into()))).await.unwrap();
        let version = store.version_with_data(key, None).await.unwrap().unwrap();
        let parts = store.parts_of(key, &version).await.unwrap().unwrap();
        assert_eq!(store.storage.blobs.read(version.data, parts, 0..1, None).err().unwrap().kind, ErrorKind::Damaged);
    }
    let report = crate::check_bucket(&store, &Silent, crate::Repairs { counters: false, remove_damaged: true }).await;
    assert_eq!(report.unwrap().damaged.iter().map(|found| &found.key).collect::<Vec<_>>(), ["missing", "short"]);
    assert_eq!((contents(&store).await.len(), attachments(&store).await), (1, 1));
}

#[tokio::test]
async fn a_gateway_that_dies_at_any_call_loses_no_inline_data() {
    let rig = Rig::start().await;
    let survivor = start(&rig).await.storage;
    // The eighth key fills the leaf.
    for calls in 1.. {
        let bucket = create(&survivor, &format!("bucket-{calls}"), false).await;
        let (store, dying) = (survivor.store(&bucket).await.unwrap(), rig.gateway("b").await);
        for key in ["a", "b", "c", "e", "f", "g", "h"] {
            assert!(put_is_inline(&store, key).await);
        }
        dying.review_inlining().await.unwrap();
        let mut work: futures::future::BoxFuture<'_, _> = Box::pin(put(&dying, &bucket, "d", "d"));
        let has_ended = late_changes::run_calls(&dying, calls, &mut work).await.is_some();
        drop(work);
        // The dead gateway's last call may still arrive, so the survivor writes that key too.
        assert!(put_is_inline(&store, "d").await);
        survivor.indexes.open(&bucket.index_name().unwrap()).await.unwrap().maintain().await.unwrap();
        let found = contents(&store).await;
        assert!(found.len() == 8 && found.iter().all(|(key, text)| key == text), "after {calls} calls: {found:?}");
        if has_ended {
            assert_eq!(attachments(&store).await, 8);
            return;
        }
    }
}

#[tokio::test]
async fn a_write_does_not_wait_for_a_split_in_the_background() {
    let rig = Rig::start().await;
    let store = start(&rig).await;
    store.storage.indexes.maintain_in_background();
    let index = store.storage.indexes.open(&store.bucket.index_name().unwrap()).await.unwrap();
    for key in ["a", "b", "c", "e", "f", "g", "h"] {
        assert!(put_is_inline(&store, key).await);
    }
    let mut calls = call_counter(&store.storage);
    put(&store.storage, &store.bucket, "d", "d").await.unwrap();
    assert_eq!(calls(), 1);
    while index.leaves().await.unwrap().len() < 2 {
        pause(Duration::from_millis(10)).await;
    }
    assert_eq!((contents(&store).await.len(), attachments(&store).await), (8, 8));
}
