//! The cluster operations that an operator's requests cost at n and at 10 n.

use s3_policy::Quota;
use s3_store::usage::Usage;

use crate::{Administration, GivenKey, Holder, KeyScope, quotas::Quotas};

#[tokio::test]
async fn each_bucket_has_a_key_and_the_totals_read_no_index_beyond_the_page() {
    let (mut costs, mut page_costs) = (Vec::new(), Vec::new());
    for count in [4, tests_kit::count(40, 10_000)] {
        let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
        let s3 = Administration::open(cluster.connect().await.unwrap()).await.unwrap();
        s3.prepare_unused_tables().await.unwrap();
        s3.provide_user("ada").await.unwrap();
        let (client, storage) = (s3.as_user("ada").await.unwrap(), &s3.gateway.storage);
        for name in (0..count).map(|number| format!("bucket{number:04}")) {
            client.create_bucket(&name).await.unwrap();
            client.put(&name, "key", "12345".into()).await.unwrap();
            let mut scope = KeyScope::default();
            scope.bucket = name;
            let key = s3.create_bucket_key(&scope, None, GivenKey::default()).await.unwrap();
            assert_eq!(client.gateway().access.keys.credentials(&key.access, None).await.unwrap().secret, key.secret);
            assert_eq!(s3.account_of_bucket_key(&key.access).await.unwrap().unwrap(), "ada");
        }
        assert!(count < 10_000 || client.create_bucket("one-too-many").await.is_err());
        client.close().await.unwrap();
        let all = s3.usage_report("", usize::MAX).await.unwrap();
        assert!(!all.is_cut && all.rows.iter().all(|(_, figures)| figures.is_empty()));
        let totals = s3.usage_report("", 0).await.unwrap().totals;
        assert_eq!([totals["bytes"], totals["unmeasured_buckets"]], [5 * count, count]);
        let before = storage.cluster.operation_count();
        let page = s3.usage_page("bucket0000", 2).await.unwrap();
        page_costs.push(storage.cluster.operation_count() - before);
        assert!(page.is_cut && page.rows.iter().map(|(usage, _)| &usage.bucket.name).eq(["bucket0001", "bucket0002"]));

        let record = Usage { all: (1, 5), uploads: (1, 2), ..Usage::default() };
        for rows in all.rows.chunks(1000) {
            storage
                .store_usage(&rows.iter().map(|(usage, _)| (usage.bucket.id, record)).collect::<Vec<_>>())
                .await
                .unwrap();
        }
        let before = storage.cluster.operation_count();
        let page = s3.usage_report("bucket0000", 2).await.unwrap();
        costs.push(storage.cluster.operation_count() - before);
        assert!(page.is_cut && page.rows.iter().map(|(usage, _)| &usage.bucket.name).eq(["bucket0001", "bucket0002"]));
        let totals = ["objects", "bytes", "current_bytes", "unmeasured_buckets"].map(|key| page.totals[key]);
        assert_eq!((page.buckets as u64, totals), (count, [count, 5 * count, 3 * count, 0]));
        let last = s3.usage_page(&format!("bucket{:04}", count - 3), 2).await.unwrap();
        assert_eq!((last.is_cut, last.totals["current_bytes"]), (false, 6));
    }
    assert_eq!(page_costs[0], page_costs[1]);
    // One read returns 1,000 records.
    assert!(costs[1] <= costs[0] + tests_kit::count(0, 10), "{costs:?}");
}

/// A write to a new bucket would read the usage of all buckets again.
#[tokio::test]
async fn a_write_within_the_quota_of_a_large_account_reads_no_other_bucket() {
    let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
    let s3 = Administration::open(cluster.connect().await.unwrap()).await.unwrap();
    s3.prepare_unused_tables().await.unwrap();
    s3.provide_user("ada").await.unwrap();
    s3.set_quota(Holder::User("ada"), Quota { bytes: Some(1_000_000), objects: None }).await.unwrap();
    let (client, storage, quotas) = (s3.as_user("ada").await.unwrap(), &s3.gateway.storage, Quotas::default());
    let last = tests_kit::count(110, 1000);
    for count in 1..=last {
        let name = format!("bucket{count}");
        client.create_bucket(&name).await.unwrap();
        if count < 100 {
            continue;
        }
        let bucket = storage.buckets.look(&name).await.unwrap().unwrap();
        let before = storage.cluster.operation_count();
        assert!(quotas.reserve(storage, &bucket, (1, 10)).await.is_ok());
        let cost = storage.cluster.operation_count() - before;
        assert!(if count <= 101 { cost >= count } else { cost <= 4 }, "{cost} operations with {count} buckets");
        if count == last {
            let _held = quotas.reserve(storage, &bucket, (1, 999_999)).await.unwrap();
            assert!(quotas.reserve(storage, &bucket, (1, 2)).await.is_err());
            assert!(quotas.reserve(storage, &bucket, (1, 1)).await.is_ok());
        }
    }
}
