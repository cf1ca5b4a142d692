//! S3 after the loss of objects of its meta and index pools.

use std::collections::BTreeSet;

use client::{
    ErrorKind, Pool,
    classes::index::{LeafRead, LeafWrite, Reply, RootWrite, decode, encode},
};
use futures::TryStreamExt;
use index::{Request, Transport};
use s3_policy::Quota;
use s3_store::options::Options;

use crate::{Administration, Holder, UserClient, quotas::Quotas};

async fn open(cluster: &testing::Cluster) -> Administration {
    Administration::open(cluster.connect().await.unwrap()).await.unwrap()
}

async fn start() -> (testing::Cluster, Administration, UserClient) {
    let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
    let s3 = open(&cluster).await;
    s3.prepare_unused_tables().await.unwrap();
    s3.provide_user("ada").await.unwrap();
    let shrink = |options: &mut Options| {
        options.leaf_keys = 6;
        Ok(())
    };
    s3.gateway.storage.options.change(shrink).await.unwrap();
    let client = s3.as_user("ada").await.unwrap();
    (cluster, s3, client)
}

/// Stores keys that hold their names.
async fn fill(client: &UserClient, bucket: &str, count: u32) -> BTreeSet<String> {
    let keys: BTreeSet<String> = (0..count).map(|number| format!("k{number:02}")).collect();
    for key in &keys {
        client.put(bucket, key, key.clone().into()).await.unwrap();
    }
    keys
}

/// The keys of a bucket, after a check of their data and of the bucket's usage.
async fn contents(s3: &Administration, client: &UserClient, bucket: &str) -> BTreeSet<String> {
    let listed = client.list(bucket, "", None, 1000).await.unwrap().objects;
    let keys: BTreeSet<String> = listed.into_iter().map(|object| object.key).collect();
    for key in &keys {
        let data: Vec<_> = client.get(bucket, key).await.unwrap().1.try_collect().await.unwrap();
        assert_eq!(data.concat(), key.as_bytes());
    }
    let (storage, count) = (&s3.gateway.storage, keys.len() as u64);
    assert_eq!(storage.usage(&storage.buckets.look(bucket).await.unwrap().unwrap()).await.unwrap(), (count, 3 * count));
    keys
}

async fn repair(s3: &Administration) -> String {
    let report = s3.repair("ada").await.unwrap();
    assert_eq!(report.failed, [""; 0]);
    assert_eq!(s3.repair("ada").await.unwrap(), Default::default());
    report.repaired.join("\n")
}

async fn index_of(s3: &Administration, bucket: &str) -> String {
    s3.gateway.storage.buckets.look(bucket).await.unwrap().unwrap().index_name().unwrap()
}

#[tokio::test]
async fn a_lost_catalog_is_not_an_empty_one_and_a_repair_serves_every_bucket() {
    let (cluster, s3, client) = start().await;
    let mut keys = Vec::new();
    for number in 0..12 {
        client.create_bucket(&format!("bucket{number}")).await.unwrap();
        fill(&client, &format!("bucket{number}"), 2).await;
        keys.push(s3.provide_user(&format!("user{number}")).await.unwrap().1);
    }
    client.close().await.unwrap();
    let meta = &s3.gateway.storage.pools.meta;
    let mut lost = vec![meta.object("buckets"), meta.object("users")];
    for partition in (0..32).map(|number| meta.object(format!("buckets.{number}"))) {
        if !partition.omap_values(["bbucket11"]).await.unwrap().is_empty() {
            lost.push(partition);
        }
    }
    assert_eq!(lost.len(), 3, "one partition has the record of bucket11");
    cluster.lose_pgs_of(&lost).await.unwrap();

    let s3 = open(&cluster).await;
    for error in [s3.all_bucket_names().await.unwrap_err(), s3.users().list().await.unwrap_err()] {
        assert!(error.kind == ErrorKind::Damaged && error.message.contains("ika s3 repair"), "{error}");
    }
    assert!(s3.repair("absent").await.unwrap().failed[0].contains("--owner"));
    s3.provide_user("ada").await.unwrap();
    assert!(repair(&s3).await.contains("recovered-"));
    let (buckets, client) = (s3.all_bucket_names().await.unwrap(), s3.as_user("ada").await.unwrap());
    assert!(buckets.len() == 12 && buckets[0].starts_with("bucket"), "{buckets:?}");
    for bucket in buckets {
        assert_eq!(contents(&s3, &client, &bucket).await.len(), 2);
    }
    for key in keys {
        let has_user = s3.users().find(&key.user).await.unwrap().is_some();
        assert_eq!(s3.users().key(&key.access).await.unwrap().is_some(), has_user);
    }
}

#[tokio::test]
async fn a_bucket_that_has_lost_the_root_of_its_index_is_not_empty() {
    let (cluster, s3, client) = start().await;
    client.create_bucket("bucket").await.unwrap();
    fill(&client, "bucket", 2).await;
    let index = index_of(&s3, "bucket").await;
    cluster.lose_pgs_of(&[s3.gateway.storage.pools.index.object(format!("{index}.root"))]).await.unwrap();
    let s3 = open(&cluster).await;
    assert_eq!(s3.gateway.storage.indexes.open(&index).await.unwrap_err().kind, ErrorKind::Damaged);
    assert!(repair(&s3).await.contains("bucket bucket: rebuilt the root"));
}

#[tokio::test]
async fn a_repair_keeps_the_keys_of_all_surviving_leaves() {
    let (cluster, s3, client) = start().await;
    let storage = &s3.gateway.storage;
    // Each bit stands for one lost object: the three leaves and the root.
    for lost in 1..16 {
        let bucket = format!("bucket{lost}");
        client.create_bucket(&bucket).await.unwrap();
        let mut kept = fill(&client, &bucket, 15).await;
        let index = storage.indexes.open(&index_of(&s3, &bucket).await).await.unwrap();
        let leaves = index.leaves().await.unwrap();
        let leaves = [leaves[0], leaves[1], leaves[leaves.len() - 1]];
        index.scan(b"", b"", 1000).await.unwrap();
        for key in kept.clone() {
            let leaf = index.leaf_of(&s3_store::objects::records::version_key(&key, 0)).await.unwrap();
            if leaves.iter().position(|other| *other == leaf).is_some_and(|bit| lost >> bit & 1 == 1) {
                kept.remove(&key);
            }
        }
        let objects = leaves.map(|leaf| index.leaf_object(leaf)).into_iter().chain([format!("{}.root", index.name)]);
        for (_, object) in objects.enumerate().filter(|(bit, _)| lost >> bit & 1 == 1) {
            storage.pools.index.object(object).remove().await.unwrap();
        }
        if lost == 8 {
            open(&cluster).await.as_user("ada").await.unwrap().remove_bucket(&bucket).await.unwrap_err();
        }
        let report = repair(&s3).await;
        assert!(report.contains(&bucket) && (lost != 2 || report.contains("the keys between `k0")), "{report}");
        assert_eq!(contents(&s3, &client, &bucket).await, kept, "{report}");
        assert_eq!(fill(&client, &bucket, 25).await, contents(&s3, &client, &bucket).await);
    }
}

/// Leaves every object of a pool as a salvage does that has lost the selected omap entries.
async fn lose_entries(pool: &Pool, is_lost: impl Fn(&[u8]) -> bool) {
    for name in pool.objects().try_collect::<Vec<_>>().await.unwrap() {
        let object = pool.object_named(name);
        let keys = object.omap_page("", "", 1000).await.unwrap().entries.into_iter().map(|(key, _)| key);
        object.omap_remove(keys.filter(|key| is_lost(key)).collect::<Vec<_>>()).await.unwrap();
        object.set_xattr(client::LOST_OMAP_XATTR, "salvage").await.unwrap();
    }
}

#[tokio::test]
async fn lost_entries_of_an_index_are_not_absent_keys_and_a_repair_keeps_the_others() {
    let (_cluster, s3, client) = start().await;
    client.create_bucket("bucket").await.unwrap();
    let mut kept = fill(&client, "bucket", 15).await;
    let lost = ["k03", "k04", "k14"].map(|key| {
        kept.remove(key);
        [b"e".to_vec(), s3_store::objects::records::version_key(key, 0)].concat()
    });
    // A key's records differ only in their last eight bytes. The routes and the counters are lost too.
    let is_lost =
        |key: &[u8]| lost.iter().any(|lost| key.starts_with(&lost[..lost.len() - 8])) || b"rx".contains(&key[0]);
    lose_entries(&s3.gateway.storage.pools.index, is_lost).await;
    let Err(error) = client.get("bucket", "k03").await else { panic!("a lost key is served") };
    assert_ne!(error.kind, ErrorKind::NotFound, "{error}");
    let report = repair(&s3).await;
    assert!(report.contains("the leaf for the keys between `k0") && report.contains("rebuilt the root"), "{report}");
    assert_eq!(contents(&s3, &client, "bucket").await, kept);
    assert_eq!(fill(&client, "bucket", 25).await, contents(&s3, &client, "bucket").await);
}

#[tokio::test]
async fn lost_entries_of_the_catalog_cost_no_bucket_its_objects() {
    let (cluster, s3, client) = start().await;
    for bucket in ["kept", "lost"] {
        client.create_bucket(bucket).await.unwrap();
        fill(&client, bucket, 2).await;
    }
    client.close().await.unwrap();
    let is_lost = |key: &[u8]| key == b"blost" || key.ends_with(b"\0kept") || key[0] == b'~';
    lose_entries(&s3.gateway.storage.pools.meta, is_lost).await;
    let Err(error) = Administration::open(cluster.connect().await.unwrap()).await else { panic!("S3 has opened") };
    assert!(error.message.contains("ika s3 repair"), "{error}");
    let report = Administration::open_and_repair(cluster.connect().await.unwrap(), "ada").await.unwrap();
    assert!(report.failed.is_empty() && report.repaired[0].contains("[kept, lost]"), "{report:?}");
    let s3 = open(&cluster).await;
    let (buckets, client) = (s3.all_bucket_names().await.unwrap(), s3.as_user("ada").await.unwrap());
    assert!(matches!(&buckets[..], [kept, lost] if kept == "kept" && lost.starts_with("recovered-")), "{buckets:?}");
    for bucket in buckets {
        assert_eq!(contents(&s3, &client, &bucket).await.len(), 2);
    }
    assert_eq!(repair(&s3).await, "");
}

/// Takes the first leaf of an index into a split. Returns the name of the target.
async fn interrupt_split(pool: &Pool, index: &str, is_committed: bool) -> String {
    let call = async |object: &str, method, input| -> Reply {
        decode(&pool.call(Request { object: object.to_owned(), method, input, use_reserve: false }).await.unwrap())
            .unwrap()
    };
    let write = async |object: &str, request: LeafWrite| call(object, "leaf_write", encode(&request)).await;
    let source = format!("{index}.{:016x}.1", 0);
    let Reply::Leaf(leaf) = call(&source, "leaf_read", encode(&LeafRead::Stat)).await else { panic!("no header") };
    let allocate = encode(&(0u64, RootWrite::Allocate { source: 1, epoch: leaf.epoch }));
    let Reply::Allocated(target) = call(&format!("{index}.root"), "root_write", allocate).await else {
        panic!("no id")
    };
    let name = format!("{index}.{:016x}.{target:x}", 0);
    write(&name, LeafWrite::Create { settings: leaf.settings, source: Some(1) }).await;
    assert_eq!(write(&source, LeafWrite::Begin { target, epoch: leaf.epoch, hint: None }).await, Reply::Done);
    while let Reply::Transfer(transfer) = call(&source, "leaf_read", encode(&LeafRead::Export(target))).await {
        write(&name, LeafWrite::Import(transfer.clone())).await;
        if !is_committed {
            break;
        }
        let records = transfer.records.into_iter().map(|(record, _)| record).collect();
        write(&source, LeafWrite::Acknowledge { target, version: transfer.version, records, cursor: transfer.cursor })
            .await;
    }
    name
}

#[tokio::test]
async fn a_repair_ends_a_split_that_has_lost_its_root_or_its_target() {
    let (_cluster, s3, client) = start().await;
    let pool = &s3.gateway.storage.pools.index;
    for (is_committed, loses_root) in [(false, false), (false, true), (true, false), (true, true)] {
        let bucket = format!("{is_committed}-{loses_root}");
        client.create_bucket(&bucket).await.unwrap();
        fill(&client, &bucket, 8).await;
        let index = index_of(&s3, &bucket).await;
        let target = interrupt_split(pool, &index, is_committed).await;
        pool.object(if loses_root { format!("{index}.root") } else { target }).remove().await.unwrap();
        let report = repair(&s3).await;
        let is_complete = contents(&s3, &client, &bucket).await.len() == 8;
        assert_eq!(is_complete, !is_committed || loses_root, "{report}");
        assert_eq!(fill(&client, &bucket, 20).await, contents(&s3, &client, &bucket).await);
    }
}

#[tokio::test]
async fn a_damaged_index_leaves_the_usage_and_the_quota_of_other_buckets_working() {
    let (cluster, s3, client) = start().await;
    for bucket in ["damaged", "intact"] {
        client.create_bucket(bucket).await.unwrap();
        fill(&client, bucket, 2).await;
    }
    s3.set_quota(Holder::User("ada"), Quota { bytes: Some(20), objects: None }).await.unwrap();
    let index = s3.gateway.storage.indexes.open(&index_of(&s3, "damaged").await).await.unwrap();
    let leaf = index.leaf_object(index.leaves().await.unwrap()[0]);
    s3.gateway.storage.pools.index.object(leaf).remove().await.unwrap();

    let s3 = open(&cluster).await;
    let report = s3.usage_report("", 2).await.unwrap();
    let rows = report.rows.iter().map(|(usage, figures)| (usage.bytes, figures.contains_key("damaged_indexes")));
    assert!(rows.eq([(0, true), (6, false)]) && report.totals["damaged_indexes"] == 1, "{report:?}");
    let storage = &s3.gateway.storage;
    let intact = storage.buckets.look("intact").await.unwrap().unwrap();
    for (bytes, fits) in [(14, true), (15, false)] {
        assert_eq!(Quotas::default().reserve(storage, &intact, (1, bytes)).await.is_ok(), fits);
    }
}
