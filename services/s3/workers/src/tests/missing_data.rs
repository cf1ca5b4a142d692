//! Data is freed only if no version references it, and versions without data raise a health check.

use s3_store::options::DAY_MS;

use super::*;
use crate::{Repairs, check_bucket, data_check::DataCheckWorker};

#[tokio::test]
async fn a_refusal_does_not_free_data_that_the_index_references() {
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    for (name, is_sharded) in [("sharded", true), ("indexed", false)] {
        let store = storage.store(&create(&storage, name, is_sharded).await).await.unwrap();
        let before = object_count(&storage.pools.data).await;
        let [(taken, part), (refused, _)] =
            [write_data(&store, "key", None).await, write_data(&store, "key", None).await];
        let version = Version { data: part.data, size: part.size, ..Version::default() };
        store.put("key", version, &Precondition::default(), None, (&Silent, "")).await.unwrap();
        for written in [taken, refused] {
            storage.settle::<()>(Some(written), false, Err(StoreError::Busy)).await.unwrap_err();
        }
        assert_eq!(read(&store, "key").await.as_deref(), Some("part"));
        assert_eq!(object_count(&storage.pools.data).await, before + 1);
    }
}

async fn health(storage: &Storage) -> String {
    String::from_utf8_lossy(&storage.cluster.command_line(&["health", "detail"], "").await.unwrap().output).into()
}

#[tokio::test]
async fn the_periodic_check_raises_health_for_versions_without_data() {
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    let mut stores = Vec::new();
    for name in ["first", "second", "third"] {
        stores.push(storage.store(&create(&storage, name, false).await).await.unwrap());
        for key in ["a", "b"] {
            put(&storage, &stores[stores.len() - 1].bucket, key, key).await.unwrap();
        }
    }
    // Each step has a new worker, as after a restart.
    let round =
        async |day: u64| while DataCheckWorker::new(storage.clone(), &Silent).step(day * DAY_MS).await.unwrap() {};
    round(1).await;
    for (store, key) in [(&stores[0], "b"), (&stores[2], "a"), (&stores[2], "b")] {
        storage.blobs.remove(None, &store.version(key, None).await.unwrap().unwrap().data).await.unwrap();
    }
    round(7).await;
    assert!(!health(&storage).await.contains("S3_DATA_MISSING"), "the next round is not due");
    round(8).await;
    assert!(health(&storage).await.contains("the data of 3 listed S3 object version(s) is missing"));

    let removal = Repairs { remove_damaged: true, ..Repairs::default() };
    assert_eq!(check_bucket(&stores[2], &Silent, removal).await.unwrap().damaged.len(), 2);
    assert!(health(&storage).await.contains("the data of 1 listed"));
    put(&storage, &stores[0].bucket, "b", "again").await.unwrap();
    round(9).await;
    assert!(!health(&storage).await.contains("S3_DATA_MISSING"));
}
