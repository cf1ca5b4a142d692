//! The cluster operations that an operator's requests cost at n and at 10 n.

use s3_http::xml::Element;
use s3_policy::{Account, IamKey, Quota};
use s3_store::usage::Usage;

use crate::{Administration, GivenKey, Holder, KeyScope, RawRequest, UserClient, quotas::Quotas};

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

#[tokio::test]
async fn a_short_list_keeps_the_largest_buckets_whether_or_not_they_are_measured() {
    let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
    let s3 = Administration::open(cluster.connect().await.unwrap()).await.unwrap();
    s3.provide_user("ada").await.unwrap();
    let client = s3.as_user("ada").await.unwrap();
    for (name, size) in [("aaa", 1), ("bbb", 2), ("ccc", 30), ("ddd", 3), ("eee", 40)] {
        client.create_bucket(name).await.unwrap();
        client.put(name, "key", vec![7; size].into()).await.unwrap();
    }
    client.close().await.unwrap();
    let all = s3.usage_report("", usize::MAX).await.unwrap().rows;
    for measured in [0, 4, 5] {
        let record = |bytes| Usage { all: (1, bytes), ..Usage::default() };
        let records = Vec::from_iter(all[..measured].iter().map(|(usage, _)| (usage.bucket.id, record(usage.bytes))));
        if !records.is_empty() {
            s3.gateway.storage.store_usage(&records).await.unwrap();
        }
        let report = s3.largest_buckets(2).await.unwrap();
        assert!(report.rows.iter().map(|(usage, _)| &usage.bucket.name).eq(["ccc", "eee"]), "{measured} measured");
        assert_eq!((report.is_cut, report.buckets, report.totals["bytes"]), (true, 5, 76));
    }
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

async fn start() -> (testing::Cluster, Administration, UserClient) {
    let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
    let s3 = Administration::open(cluster.connect().await.unwrap()).await.unwrap();
    s3.prepare_unused_tables().await.unwrap();
    s3.provide_user("ada").await.unwrap();
    let client = s3.as_user("ada").await.unwrap();
    (cluster, s3, client)
}

#[tokio::test]
async fn the_first_bucket_keys_are_listed_without_the_others() {
    let mut costs = Vec::new();
    for count in [60, 600] {
        let (_cluster, s3, _client) = start().await;
        let storage = &s3.gateway.storage;
        let add_all = |account: &mut Account| {
            (0..count).try_for_each(|number| {
                let mut scope = KeyScope::default();
                scope.bucket = format!("bucket{number}");
                let key =
                    IamKey { access: format!("KEY{number}"), secret: "s".repeat(40), is_active: true, created_ms: 0 };
                account.add_bucket_key(&format!("app{number}"), format!("AIDA{number}"), &scope, key)
            })
        };
        storage.accounts.change("ada", async { Ok(()) }, add_all).await.unwrap().unwrap();
        let before = storage.cluster.operation_count();
        let first = s3.bucket_keys(Some("ada"), None, 10).await.unwrap();
        costs.push(storage.cluster.operation_count() - before);
        let mut all = s3.access_keys().await.unwrap();
        all.retain(|key| key.scope.is_some());
        assert_eq!(first, all[..10]);
        assert_eq!(s3.bucket_keys(None, None, usize::MAX).await.unwrap(), all);
        let found = s3.bucket_keys(None, Some("bucket9"), 10).await.unwrap();
        assert!(found.iter().map(|key| &key.access_key).eq(["KEY9"]));
        assert_eq!(s3.bucket_keys(Some("bob"), None, 10).await.unwrap(), []);
    }
    assert_eq!(costs, [2, 2]);
}

#[tokio::test]
async fn the_keys_of_one_bucket_are_listed_without_a_read_for_each_account() {
    let mut costs = Vec::new();
    for (is_partitioned, count) in [(false, 10), (false, 100), (true, 10), (true, 100)] {
        let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
        let s3 = Administration::open(cluster.connect().await.unwrap()).await.unwrap();
        if is_partitioned {
            s3.prepare_unused_tables().await.unwrap();
        }
        let storage = &s3.gateway.storage;
        for number in 0..count {
            let (name, mut scope) = (format!("user{number}"), KeyScope::default());
            storage.users.create(&name).await.unwrap();
            // Three accounts have a key for one bucket, as after changes of its owner.
            scope.bucket = format!("bucket{}", number.max(2));
            let key = IamKey { access: format!("KEY{number}"), secret: "s".repeat(40), is_active: true, created_ms: 0 };
            let add =
                |account: &mut Account| account.add_bucket_key("app", format!("AIDA{number}"), &scope, key.clone());
            storage.accounts.change(&name, async { Ok(()) }, add).await.unwrap().unwrap();
        }
        let before = storage.cluster.operation_count();
        let found = s3.bucket_keys(None, Some("bucket2"), 10).await.unwrap();
        costs.push(storage.cluster.operation_count() - before);
        assert!(found.iter().map(|key| &key.access_key).eq(["KEY0", "KEY1", "KEY2"]));
        let mut all = s3.access_keys().await.unwrap();
        all.retain(|key| key.scope.is_some());
        assert_eq!((all.len(), &s3.bucket_keys(None, None, usize::MAX).await.unwrap()), (count, &all));
        assert_eq!(s3.bucket_keys(None, None, 4).await.unwrap(), all[..4]);
    }
    // One read for each object of the table, and one for the last uses.
    assert_eq!(costs, [2, 2, 17, 17]);
}

#[tokio::test]
async fn delete_objects_removes_exactly_its_keys_with_one_update() {
    let (_cluster, _s3, client) = start().await;
    let storage = &client.gateway().storage;
    assert_eq!(storage.review_inlining().await, Ok(4096));
    client.create_bucket("bucket").await.unwrap();
    let keys = [" a ", "a\r\n", "a\r", "a\u{1}", "a\u{85}", "a\u{2028}", "a&<b>", " "];
    for key in keys.iter().chain(&["a", "a\n"]) {
        client.put("bucket", key, "x".into()).await.unwrap();
    }
    let object = |key: &str| {
        format!("<Object>{}</Object>", Element { name: "Key".into(), text: key.into(), ..Element::default() })
    };
    let body = format!("<Delete>{}{}</Delete>", object(&"k".repeat(1025)), keys.map(object).concat());
    let request = RawRequest { method: "POST", bucket: "bucket", query: &[("delete", "")], ..RawRequest::default() };
    let updates = || storage.indexes.calls().with("extended_write").value();
    let before = updates();
    let reply = Element::parse(&client.raw_document(request, body.into()).await.unwrap()).unwrap();
    assert_eq!((updates() - before, reply.all("Error").count()), (1, 1));
    assert_eq!(reply.all("Deleted").filter_map(|object| object.text("Key")).collect::<Vec<_>>(), keys);
    let left = client.raw_versions("bucket", None).await.unwrap();
    assert!(left.iter().map(|version| &version.object.key).eq(["a", "a\n"]));
}
