//! Deletions in batches: their index calls, their garbage, and changes between their reads and their writes.

use s3_store::{
    buckets::{VERSIONING, Versioning},
    lifecycle::{
        Configuration, Pass, SETTING,
        rules::{Rule, When},
    },
    objects::Scope,
};

use super::{late_changes::run_calls, *};

async fn start(rig: &Rig, leaf_keys: u64) -> Store {
    let storage = rig.gateway("a").await;
    assert!(storage.upgrade().await.unwrap());
    let id = storage.unique_id().await.unwrap();
    let new = NewBucket { name: "bucket", id, owner: "ada", region: None, settings: Vec::new() };
    storage.buckets.create(new, &storage.indexes, leaf_keys, &Silent).await.unwrap();
    storage.store(&storage.buckets.look("bucket").await.unwrap().unwrap()).await.unwrap()
}

async fn fill(store: &Store, prefix: &str, count: usize) -> Vec<String> {
    let keys: Vec<_> = (0..count).map(|number| format!("{prefix}{number:04}")).collect();
    for key in &keys {
        put(&store.storage, &store.bucket, key, "x").await.unwrap();
    }
    keys
}

fn plain(keys: &[String]) -> Vec<(&str, Deletion)> {
    keys.iter().map(|key| (key.as_str(), Deletion::default())).collect()
}

/// Returns the number of deletions that had an effect, and of index calls.
async fn delete(store: &Store, deletions: &[(&str, Deletion)]) -> (usize, u64) {
    let mut calls = call_counter(&store.storage);
    (store.delete_many(deletions, &Silent).await.into_iter().filter_map(Result::unwrap).count(), calls())
}

/// Checks the counters and the data pool of a bucket whose objects have one byte.
async fn assert_holds(store: &Store, objects: usize) {
    collect(&store.storage).await;
    assert_eq!(store.storage.counters(&store.bucket).await, Ok(Some((objects as u64, objects as u64))));
    assert_eq!(object_count(&store.storage.pools.data).await, objects);
}

#[tokio::test]
async fn adjacent_deletions_share_their_calls() {
    let rig = Rig::start().await;
    let store = start(&rig, 32_000).await;
    // Long keys reach the limit of bytes first.
    for (prefix, count, calls) in [("k".to_owned(), 100, 2), ("k".to_owned(), 1000, 12), ("k".repeat(1020), 200, 8)] {
        let keys = fill(&store, &prefix, count).await;
        assert_eq!(delete(&store, &plain(&keys)).await, (count, calls));
        let before = store.storage.cluster.operation_count();
        collect(&store.storage).await;
        let cost = store.storage.cluster.operation_count() - before;
        assert!(cost <= count as u64 + 30, "{cost} operations collect {count} blobs");
        assert_holds(&store, 0).await;
    }
}

#[tokio::test]
async fn scattered_repeated_and_refused_deletions_affect_only_their_keys() {
    let rig = Rig::start().await;
    let store = start(&rig, 8).await;
    let keys = fill(&store, "k", 200).await;
    let scattered: Vec<_> = plain(&keys).into_iter().step_by(20).rev().collect();
    assert_eq!(delete(&store, &scattered).await.0, 10);
    assert_holds(&store, 190).await;
    let mut deletions = [plain(&keys), plain(&keys[..50])].concat();
    deletions[199].1.condition.size = Some(2);
    for (at, outcome) in store.delete_many(&deletions, &Silent).await.into_iter().enumerate() {
        assert_eq!(outcome.ok().map(|old| old.is_some()), (at != 199).then_some(at < 200 && at % 20 != 0), "{at}");
    }
    assert!(contents(&store).await.into_keys().eq(["k0199"]));
    assert_holds(&store, 1).await;
    assert!(object_count(&store.storage.pools.index).await <= 3, "empty leaves are removed");
}

#[tokio::test]
async fn versions_share_their_updates_and_markers_their_reads() {
    let rig = Rig::start().await;
    let store = start(&rig, 32_000).await;
    fill(&store, "k", 40).await;
    store.storage.set_setting(&store.bucket, VERSIONING, Some(encode(&Versioning::Enabled)), &Silent).await.unwrap();
    let keys = fill(&store, "k", 40).await;
    assert_eq!(delete(&store, &plain(&keys)).await, (40, 42));
    let versions = store.versions_after(None).await.unwrap();
    for (scope, expected) in [(Scope::Noncurrent, (80, 2)), (Scope::Sole, (40, 41))] {
        let by_id = |version: &Version| Deletion { id: Some(version.id), scope, ..Deletion::default() };
        let deletions: Vec<_> = versions.iter().map(|(key, version)| (key.as_str(), by_id(version))).collect();
        assert_eq!(delete(&store, &deletions).await, expected);
    }
    assert_holds(&store, 0).await;
}

#[tokio::test]
async fn a_batch_starts_over_after_an_overwrite_or_a_split() {
    for (prefix, written) in [("k", 1), ("k0002/", 20)] {
        let rig = Rig::start().await;
        let store = start(&rig, 8).await;
        let keys = fill(&store, "k", 6).await;
        let mut deletions = plain(&keys);
        deletions[0].1.condition.unchanged = store.version(&keys[0], None).await.unwrap().map(|old| old.guard);
        let mut work = store.delete_many(&deletions, &Silent);
        assert!(run_calls(&store.storage, 1, &mut work).await.is_none());
        let other = rig.gateway("b").await.store(&store.bucket).await.unwrap();
        let kept = fill(&other, prefix, written).await;
        assert!(work.await.iter().all(Result::is_ok));
        assert!(contents(&store).await.into_keys().eq(kept));
        assert_holds(&store, written).await;
    }
}

#[tokio::test]
async fn expirations_share_their_calls() {
    let rig = Rig::start().await;
    let store = start(&rig, 32_000).await;
    let rule = Rule { is_enabled: true, expiration: Some(When::Date(0)), ..Rule::default() };
    let rules = Configuration { generation: 1, rules: vec![rule], skips_small_objects: false };
    store.storage.set_setting(&store.bucket, SETTING, Some(encode(&rules)), &Silent).await.unwrap();
    let pass = Pass { bucket: "bucket".into(), id: store.bucket.id, generation: 1, after: String::new() };
    for (count, expected) in [(50, 3), (500, 7)] {
        fill(&store, "k", count).await;
        let actions = MetricRegistry::new("test").counter_by("actions", "", "action", "Actions.");
        let mut calls = call_counter(&store.storage);
        crate::lifecycle::run(&store.storage, &Silent, &actions, encode(&pass)).await.unwrap();
        assert_eq!((actions.with("expire").value(), calls()), (count as u64, expected));
        assert_holds(&store, 0).await;
    }
}
