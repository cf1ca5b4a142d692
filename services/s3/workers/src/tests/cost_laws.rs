//! The cluster operations that work costs at n and at 10 n.

use futures::future::{join_all, try_join_all};
use s3_policy::{Account, IamKey, KeyScope};
use s3_store::Storage;

use super::{Rig, create, put, usage::run_round};
use crate::usage::UsageWorker;

async fn cost<T>(storage: &Storage, work: impl Future<Output = T>) -> u64 {
    let before = storage.cluster.operation_count();
    work.await;
    storage.cluster.operation_count() - before
}

#[tokio::test]
async fn concurrent_requests_fill_each_cache_once() {
    let (rig, mut costs) = (Rig::start().await, Vec::new());
    let index = create(&rig.gateway("first").await, "bucket", false).await.index_name().unwrap();
    for requests in [20, 200] {
        let storage = rig.gateway("other").await;
        storage.intents.register().await.unwrap();
        let request = async |_| {
            let (buckets, accounts) = (&storage.buckets, &storage.accounts);
            tokio::try_join!(
                buckets.find("bucket"),
                storage.options.recent(),
                storage.indexes.open(&index),
                accounts.load("ada")
            )
        };
        costs.push(cost(&storage, async { try_join_all((0..requests).map(&request)).await.unwrap() }).await);
        assert!(
            join_all((0..requests).map(|_| storage.buckets.find("absent")))
                .await
                .iter()
                .all(|found| matches!(found, Ok(None)))
        );
    }
    // Requests that arrive during the read of an account need another.
    assert!(costs.iter().all(|cost| *cost <= 12), "{costs:?}");
}

#[tokio::test]
async fn neither_a_creation_nor_a_measurement_reads_the_other_buckets() {
    let mut costs = Vec::new();
    for buckets in [8, 80] {
        let rig = Rig::start().await;
        let storage = rig.gateway("a").await;
        let bucket = create(&storage, "first", false).await;
        assert!(storage.partition().await.unwrap());
        let mut creations = 0;
        for number in 1..buckets {
            creations += cost(&storage, create(&storage, &format!("bucket{number}"), false)).await;
        }
        assert!(buckets < 80 || creations < 16 * buckets, "{creations}: a count of the buckets reads 32 partitions");
        let mut worker = UsageWorker::new(storage.clone());
        run_round(&mut worker, 0).await;
        assert_eq!(storage.usage_records().await.unwrap().len() as u64, buckets);
        assert_eq!(cost(&storage, run_round(&mut worker, 20)).await, 0);
        put(&storage, &bucket, "key", "text").await.unwrap();
        costs.push(cost(&storage, run_round(&mut worker, 40)).await);
        assert_eq!(storage.usage_records().await.unwrap()[&bucket.id].all, (1, 4));
    }
    assert_eq!(costs[0], costs[1]);
}

fn add_key(account: &mut Account, number: u64) -> Result<(), s3_policy::Fault> {
    let mut scope = KeyScope::default();
    scope.bucket = format!("customer-{number}");
    let key = IamKey { access: format!("KEY{number}"), secret: "s".repeat(40), is_active: true, created_ms: 0 };
    account.add_bucket_key(&format!("App{number}"), format!("AIDA{number}"), &scope, key)
}

#[tokio::test]
async fn a_key_is_created_and_used_without_the_others_and_all_are_restored() {
    let mut costs = Vec::new();
    // A page has 1,000 records, and a commit compares 16 claims.
    for keys in [16, tests_kit::count(1050, 10_000)] {
        let rig = Rig::start().await;
        let storage = rig.gateway("a").await;
        create(&storage, "first", false).await;
        assert!(storage.partition().await.unwrap());
        storage.users.create("ada").await.unwrap();
        let add_all = |account: &mut Account| (1..=keys).try_for_each(|number| add_key(account, number));
        storage.accounts.change("ada", async { Ok(()) }, add_all).await.unwrap().unwrap();
        let exported = storage.users.export().await.unwrap();
        let rig = Rig::start().await;
        let storage = rig.gateway("b").await;
        create(&storage, "first", false).await;
        assert!(storage.partition().await.unwrap());
        assert!(storage.users.import("ada", &exported["ada"]).await.unwrap());

        let accounts = &storage.accounts;
        let add = async || {
            accounts.change_part("ada", Some("App0"), async { Ok(()) }, |account| add_key(account, 0)).await.unwrap()
        };
        let work = async {
            add().await.unwrap();
            assert_eq!(add().await.unwrap_err().code, "EntityAlreadyExists");
            let (_, stored) = accounts.holder_of_key("KEY7").await.unwrap().unwrap();
            assert!(stored.account.keys().map(|(id, _)| id).eq(["AIDA7"]));
        };
        costs.push(cost(&storage, work).await);
        assert_eq!(accounts.load("ada").await.unwrap().account.keys().count() as u64, keys + 1);
        let records = storage.users.export().await.unwrap().remove("ada").unwrap();
        assert_eq!(records[b"iKEY0".as_slice()], b"\x01\x03ada\x01\x04app0"[..]);
        assert!(keys > 16 || records[b"vada".as_slice()][16..18] == [1, 17]);
    }
    assert_eq!(costs[0], costs[1]);
}
