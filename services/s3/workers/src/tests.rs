//! Gateways on a cluster in memory: costs, conversion, bucket removal, and the cleanup after a dead gateway.

mod cost_laws;
mod deletions;
mod disk_writes;
mod guesses;
mod histories;
mod inline;
mod late_changes;
mod leftovers;
mod missing_data;
mod partitions;
mod ranges;
mod replication;
mod usage;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use client::{
    Error, ErrorKind,
    classes::s3_index::{Conversion, Data, Tag, decode, encode},
};
use futures::{StreamExt, TryStreamExt, future::join_all, stream};
use s3_store::{
    Storage, StoreError, StoreResult,
    body::Body,
    buckets::{Bucket, BucketInfo, Layout, Made, NewBucket, Removed},
    objects::{Actor, Completion, Deletion, Event, Item, Part, Precondition, Query, Store, Upload, Version, records},
    queue::Next,
    timers::pause,
};
use telemetry::{MetricRegistry, clock::wall_clock_milliseconds};

use crate::{
    Background, Statuses, Supervisor, Worker, garbage::Collection, orphan_scan::OrphanScan, queue_worker::QueueWorker,
};

struct Silent;

impl Actor for Silent {
    fn events(&self, _: &BucketInfo, _: &Event<'_>) -> Vec<Vec<u8>> {
        Vec::new()
    }
}

async fn collect(storage: &Arc<Storage>) {
    Background::new(Arc::clone(storage), &Silent, &MetricRegistry::new("test")).collect().await.unwrap();
}

struct Rig(testing::Cluster);

impl Rig {
    async fn start() -> Self {
        Self(testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap())
    }

    /// A gateway that does no background work. Leaves of new indexes have eight entries.
    async fn gateway(&self, name: &str) -> Arc<Storage> {
        let registry = MetricRegistry::new("test");
        let storage = Storage::open(self.0.connect().await.unwrap(), name, "http://s3.test", &crate::Vault, &registry)
            .await
            .unwrap();
        storage.options.change(|options| Ok(std::mem::replace(&mut options.leaf_keys, 8))).await.unwrap();
        storage
    }
}

async fn create(storage: &Arc<Storage>, name: &str, is_sharded: bool) -> Arc<BucketInfo> {
    let id = storage.unique_id().await.unwrap();
    let new = NewBucket { name, id, owner: "ada", region: Some("there"), settings: Vec::new() };
    let made = if is_sharded {
        storage.buckets.create_sharded(new).await
    } else {
        assert!(storage.upgrade().await.unwrap());
        storage.buckets.create(new, &storage.indexes, 8, &Silent).await
    };
    assert!(matches!(made, Ok(Made::Now)), "{made:?}");
    storage.buckets.look(name).await.unwrap().unwrap()
}

/// A bucket for counting calls, to which a split would add its own.
async fn create_with_large_leaves(storage: &Arc<Storage>) -> Arc<BucketInfo> {
    assert!(storage.upgrade().await.unwrap());
    let id = storage.unique_id().await.unwrap();
    let new = NewBucket { name: "bucket", id, owner: "ada", region: None, settings: Vec::new() };
    storage.buckets.create(new, &storage.indexes, 100, &Silent).await.unwrap();
    storage.buckets.look("bucket").await.unwrap().unwrap()
}

async fn put(storage: &Arc<Storage>, bucket: &Arc<BucketInfo>, key: &str, text: &str) -> StoreResult<()> {
    let store = storage.store(bucket).await?;
    let (size, bytes) = (text.len() as u64, Bytes::from(text.to_owned()));
    let mut body = Body::of_object(stream::iter([Ok(bytes)]).boxed(), size, None);
    let inline_bytes_max = store.inline_bytes_max(&Version::default());
    let written = storage.blobs.write_above(inline_bytes_max, None, &store.data_owner(key, None), &mut body).await?;
    let version = Version { data: written.data, inline: written.inline.clone(), size, ..Version::default() };
    let outcome = store.put(key, version, &Precondition::default(), None, (&Silent, "")).await;
    storage.settle(Some(written), outcome.is_ok(), outcome).await?.map(drop).ok_or(StoreError::Busy)
}

async fn read(store: &Store, key: &str) -> Option<String> {
    let version = store.version(key, None).await.unwrap()?;
    let parts = store.parts_of(key, &version).await.unwrap().unwrap();
    let bytes = store.storage.blobs.read(version.data, parts, 0..version.size, None).unwrap();
    Some(String::from_utf8(bytes.try_collect::<Vec<_>>().await.unwrap().concat()).unwrap())
}

async fn contents(store: &Store) -> BTreeMap<String, String> {
    let (mut found, mut query) = (BTreeMap::new(), Query { items_max: 7, ..Query::default() });
    loop {
        let page = store.list(&query, None).await.unwrap();
        for key in page.items.iter().map(Item::name) {
            assert!(found.insert(key.to_owned(), read(store, key).await.unwrap()).is_none(), "{key} is listed twice");
            query.after = key.into();
        }
        if !page.more {
            return found;
        }
    }
}

/// Writes data that no index references yet.
async fn write_data(store: &Store, key: &str, part: Option<(Tag, u16)>) -> (s3_store::blobs::Written, Part) {
    let mut body = Body::of_object(stream::iter([Ok(Bytes::from("part"))]).boxed(), 4, None);
    let written = store.storage.blobs.write(None, &store.data_owner(key, part), &mut body).await.unwrap();
    let part = Part { number: part.map_or(0, |(_, number)| number), data: written.data, size: 4, ..Part::default() };
    (written, part)
}

async fn upload(store: &Store, key: &str, parts: u16) -> Upload {
    let id = store.storage.unique_id().await.unwrap();
    let upload = Upload { id, started_ms: 1, size: 0, checksum: None, object: Version::default(), guard: Vec::new() };
    store.begin(key, &upload).await.unwrap();
    for number in 1..=parts {
        let (written, part) = write_data(store, key, Some((id, number))).await;
        store.put_part(key, id, &part, &Silent).await.unwrap();
        written.committed();
    }
    store.upload(key, id).await.unwrap().unwrap()
}

/// Completes an upload of `parts` parts.
async fn complete(store: &Store, key: &str, upload: &Upload, parts: u16, unused: &[u16]) {
    let count = parts - u16::try_from(unused.len()).unwrap();
    let (data, size) = (Data::Parts { upload: upload.id, count }, u64::from(count) * 4);
    let version = Version { data, size, unused_parts: unused.to_vec(), ..Version::default() };
    let completion = Some(Completion { upload, unused });
    store.put(key, version, &Precondition::default(), completion, (&Silent, "")).await.unwrap().unwrap();
}

async fn object_count(pool: &client::Pool) -> usize {
    pool.objects().try_collect::<Vec<_>>().await.unwrap().len()
}

/// Returns the number of index calls since it was last called.
fn call_counter(storage: &Storage) -> impl FnMut() -> u64 {
    let methods = [
        "leaf_read",
        "leaf_write",
        "root_read",
        "root_write",
        "extended_read",
        "extended_write",
        "attached_read",
        "attached_write",
        "guessed_write",
    ];
    let total = move || methods.map(|method| storage.indexes.calls().with(method).value()).iter().sum::<u64>();
    let mut before = total();
    move || total() - std::mem::replace(&mut before, total())
}

#[tokio::test]
async fn requests_cost_the_same_in_few_and_many_leaves() {
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    for count in [24, 480] {
        let bucket = create(&storage, &format!("keys-{count}"), false).await;
        for number in 0..count {
            put(&storage, &bucket, &format!("{}/{number:04}", number * 3 / count), "").await.unwrap();
        }
        let store = storage.store(&bucket).await.unwrap();
        assert_eq!(contents(&store).await.len(), count);
        let mut calls = call_counter(&storage);
        let key = format!("1/{:04}", count / 3 + 1);
        put(&storage, &bucket, "9/new", "").await.unwrap();
        assert_eq!(calls(), 1, "PUT of a new key among {count}");
        put(&storage, &bucket, &key, "").await.unwrap();
        assert_eq!(calls(), 1, "PUT of a listed key among {count}");
        store.version(&key, None).await.unwrap().unwrap();
        assert_eq!(calls(), 1, "GET among {count}");
        let page = store.list(&Query { after: key.into(), items_max: 10, ..Query::default() }, None).await.unwrap();
        assert_eq!((page.items.len(), calls()), (10, 2), "a page among {count}");
        let page = store.list(&Query { delimiter: "/".into(), items_max: 10, ..Query::default() }, None).await.unwrap();
        assert_eq!(page.items.iter().map(Item::name).collect::<Vec<_>>(), ["0/", "1/", "2/", "9/"]);
        assert_eq!(calls(), 4, "common prefixes among {count}");
    }
}

#[tokio::test]
async fn a_further_part_takes_one_index_call_unless_another_gateway_adds_parts() {
    let rig = Rig::start().await;
    let (storage, other) = (rig.gateway("a").await, rig.gateway("b").await);
    let bucket = create_with_large_leaves(&storage).await;
    let stores = [storage.store(&bucket).await.unwrap(), other.store(&bucket).await.unwrap()];
    let id = upload(&stores[0], "key", 0).await.id;
    let (mut calls, mut costs) = (call_counter(&storage), Vec::new());
    // The last part replaces one that the guess of gateway `b` does not know.
    for (gateway, number) in [(0, 1), (0, 2), (0, 3), (1, 4), (0, 5), (0, 6), (1, 1)] {
        let (written, part) = write_data(&stores[gateway], "key", Some((id, number))).await;
        stores[gateway].put_part("key", id, &Part { modified_ms: 1, ..part }, &Silent).await.unwrap();
        written.committed();
        costs.push(calls());
    }
    assert_eq!(costs[..6], [1, 1, 1, 0, 4, 3]);
    assert_eq!(stores[0].upload("key", id).await.unwrap().unwrap().size, 6 * 4);
    assert_eq!(stores[0].parts("key", id, 0, 100).await.unwrap().0.len(), 6);
}

#[tokio::test]
async fn an_unseen_key_takes_two_calls_and_a_new_one_only_one_even_after_overwrites() {
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    let (bucket, other) = (create_with_large_leaves(&storage).await, rig.gateway("b").await);
    for key in ["1", "2", "3", "4", "5", "6"] {
        put(&other, &bucket, key, "").await.unwrap();
    }
    put(&storage, &bucket, "a", "").await.unwrap();
    let (mut calls, mut costs) = (call_counter(&storage), Vec::new());
    for key in ["1", "2", "3", "4", "5", "6", "b", "c"] {
        put(&storage, &bucket, key, "").await.unwrap();
        costs.push(calls());
    }
    assert_eq!(costs, [2, 2, 2, 2, 2, 2, 1, 1]);
}

#[tokio::test]
#[ignore = "fills an index with five million keys"]
async fn requests_cost_the_same_with_ten_thousand_and_five_million_keys() {
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    assert!(storage.upgrade().await.unwrap());
    for count in [10_000, 5_000_000] {
        let (name, id) = (format!("keys-{count}"), storage.unique_id().await.unwrap());
        let new = NewBucket { name: &name, id, owner: "ada", region: None, settings: Vec::new() };
        storage.buckets.create(new, &storage.indexes, index::Settings::default().leaf_keys, &Silent).await.unwrap();
        let bucket = storage.buckets.look(&name).await.unwrap().unwrap();
        let index = storage.indexes.open(&bucket.index_name().unwrap()).await.unwrap();
        let value = Version::default().to_value().unwrap();
        for first in (0..count).step_by(250) {
            let keys = (first..first + 250).map(|number| records::version_key(&format!("{number:07}"), 0));
            let batch = keys.fold(index::Batch::default(), |batch, key| batch.put(key, value.clone()));
            assert_eq!(index.apply(&batch).await.unwrap(), index::Outcome::Applied);
        }
        let (store, key) = (storage.store(&bucket).await.unwrap(), format!("{:07}", count / 2));
        // An ascending fill leaves full leaves behind, so the first write may split one. It also warms the route.
        let (filled, mut calls) = (index.leaves().await.unwrap().len(), call_counter(&storage));
        put(&storage, &bucket, &key, "").await.unwrap();
        println!("{count} keys in {filled} leaves: first write {} calls", calls());
        store.version(&key, None).await.unwrap().unwrap();
        calls();
        put(&storage, &bucket, &key, "").await.unwrap();
        let overwrite = calls();
        store.version(&key, None).await.unwrap().unwrap();
        let get = calls();
        let page = store.list(&Query { after: key.into(), items_max: 1000, ..Query::default() }, None).await.unwrap();
        let listing = calls();
        put(&storage, &bucket, &format!("{:07}-new", count / 2), "").await.unwrap();
        let new = calls();
        let leaves = index.leaves().await.unwrap().len();
        println!("{count} keys in {leaves} leaves: PUT {new}, overwrite {overwrite}, GET {get}, page {listing} calls");
        assert_eq!((new, overwrite, get, page.items.len(), listing), (1, 1, 1, 1000, 2), "{count} keys");
    }
}

#[tokio::test]
async fn a_bucket_is_converted_while_two_gateways_change_it() {
    let rig = Rig::start().await;
    let (first, second) = (rig.gateway("a").await, rig.gateway("b").await);
    let bucket = create(&first, "released", true).await;
    let store = first.store(&bucket).await.unwrap();
    let mut model = BTreeMap::new();
    for key in (0..60).map(|number| format!("old/{number}")).chain(["nul".into(), "nul\0".into()]) {
        put(&first, &bucket, &key, &key).await.unwrap();
        model.insert(key.clone(), key);
    }
    complete(&store, "parts", &upload(&store, "parts", 2).await, 2, &[]).await;
    let unfinished = upload(&store, "nul\0", 3).await;
    let rules = vec![s3_store::cors::Rule { origins: vec!["*".into()], ..Default::default() }];
    first.set_cors_rules(&bucket, &rules, &Silent).await.unwrap();

    let is_converted = AtomicBool::new(false);
    let writer = async |number: usize| {
        let (storage, mut own, mut left) = ([&first, &second][number % 2], BTreeMap::new(), 5);
        for step in 0.. {
            let key = format!("new/{number}/{}", step * 7 % 11);
            if step % 3 == 2 {
                storage.store(&bucket).await.unwrap().delete(&key, &Deletion::default(), &Silent).await.unwrap();
                own.remove(&key);
            } else {
                put(storage, &bucket, &key, &step.to_string()).await.unwrap();
                own.insert(key, step.to_string());
            }
            left -= usize::from(is_converted.load(Ordering::Relaxed));
            if left == 0 {
                break;
            }
        }
        own
    };
    let conversion = async {
        assert!(second.convert_all().await.unwrap());
        is_converted.store(true, Ordering::Relaxed);
    };
    let (written, ()) = tokio::join!(join_all((0..4).map(writer)), conversion);
    model.extend(written.into_iter().flatten());

    let converted = first.bucket_now(&bucket).await.unwrap();
    assert_eq!((converted.shards, first.buckets.region(&converted).await.unwrap().as_deref()), (0, Some("there")));
    assert_eq!(first.cors_rules("released").await.unwrap(), rules);
    assert_eq!(first.buckets.list(Some("ada")).await.unwrap(), [Bucket::clone(&converted)]);
    let uploads = store.uploads(&Query { items_max: 9, ..Query::default() }, None).await.unwrap();
    assert_eq!(uploads.items.iter().map(Item::name).collect::<Vec<_>>(), ["nul\0"]);
    complete(&store, "nul\0", &store.upload("nul\0", unfinished.id).await.unwrap().unwrap(), 3, &[1]).await;
    model.extend(["parts", "nul\0"].map(|key| (key.to_owned(), "partpart".to_owned())));
    collect(&first).await;
    assert_eq!(contents(&store).await, model);
    let bytes = model.values().map(|text| text.len() as u64).sum();
    assert_eq!(first.usage(&converted).await.unwrap(), (model.len() as u64, bytes));
    assert_eq!(object_count(&first.pools.data).await, model.len() + 2, "the garbage of both formats is gone");

    // A released gateway reads these records, and must fail on each.
    let catalog = first.pools.meta.object("buckets").omap_values(["breleased", "b", "n"]).await.unwrap();
    assert!(catalog.len() == 3 && catalog.values().all(|value| decode::<Bucket>(value).is_err()));
    assert_eq!(first.buckets.shards(&bucket).entry(b"parts").await.unwrap_err().kind, ErrorKind::Invalid);
}

#[tokio::test]
async fn late_steps_of_a_conversion_have_no_effect() {
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    let shards = storage.buckets.shards(&*create(&storage, "released", true).await);
    for (step, is_accepted, is_frozen) in [
        (Conversion::Freeze(1), false, false),
        (Conversion::Track(1), true, false),
        (Conversion::Freeze(1), true, true),
        (Conversion::Cancel(1), true, false),
        (Conversion::Freeze(1), false, false),
        (Conversion::Track(1), false, false),
        (Conversion::Track(2), true, false),
        (Conversion::Freeze(2), true, true),
        (Conversion::Cancel(1), false, true),
        (Conversion::Track(2), false, true),
    ] {
        assert_eq!(
            (shards.convert(step).await, shards.is_frozen().await),
            (Ok(is_accepted), Ok(is_frozen)),
            "{step:?}"
        );
    }
}

#[tokio::test]
async fn a_request_cancels_the_conversion_of_a_dead_gateway() {
    use s3_store::legacy::conversion::{Attempt, Progress};
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    let bucket = create(&storage, "released", true).await;
    let attempt = encode(&Attempt { number: 1, progress: Progress::Running(wall_clock_milliseconds()) });
    let record = BTreeMap::from([([b"v", &bucket.id.to_bytes()[..]].concat(), attempt)]);
    storage.pools.meta.object("buckets").operate(client::OpBuilder::new().omap_set(record)).await.unwrap();
    for step in [Conversion::Track(1), Conversion::Freeze(1)] {
        assert!(storage.buckets.shards(&bucket).convert(step).await.unwrap());
    }
    put(&storage, &bucket, "key", "kept").await.unwrap();
    let converted = storage.converted(&bucket).await.unwrap();
    assert_eq!(read(&storage.store(&converted).await.unwrap(), "key").await.as_deref(), Some("kept"));
}

#[tokio::test]
async fn a_removal_never_takes_an_acknowledged_object_and_leaves_nothing() {
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    for round in 0..12 {
        let name = format!("bucket-{round}");
        let bucket = create(&storage, &name, false).await;
        let store = storage.store(&bucket).await.unwrap();
        upload(&store, "unfinished", 2).await;
        let remove = async || {
            let now = storage.bucket_now(&bucket).await.unwrap();
            let Layout::Indexed(record) = &now.layout else { panic!("the bucket has shards") };
            storage.buckets.remove(&name, record, &storage.indexes, &Silent).await.unwrap()
        };
        // Each round starts the write a few calls later.
        let write = async {
            for _ in 0..round {
                storage.buckets.format().await.unwrap();
            }
            put(&storage, &bucket, "key", "text").await
        };
        let (removed, written) = tokio::join!(remove(), write);
        assert_eq!(removed == Removed::Done, written.is_err(), "{removed:?}, {written:?}");
        if written.is_ok() {
            assert_eq!(remove().await, Removed::NotEmpty);
            assert_eq!(read(&store, "key").await.as_deref(), Some("text"));
            store.delete("key", &Deletion::default(), &Silent).await.unwrap();
            assert_eq!(remove().await, Removed::Done);
        }
        assert!(matches!(put(&storage, &bucket, "key", "late").await, Err(StoreError::NoSuchBucket)));
    }
    collect(&storage).await;
    assert_eq!([object_count(&storage.pools.data).await, object_count(&storage.pools.index).await], [0, 0]);
}

#[tokio::test]
async fn a_successor_removes_only_what_a_dead_gateway_left_unreferenced() {
    let rig = Rig::start().await;
    let dead = rig.gateway("a").await;
    let released = create(&dead, "released", true).await;
    put(&dead, &released, "before", "kept").await.unwrap();
    let sharded = dead.store(&released).await.unwrap();
    let _orphan = write_data(&sharded, "before", None).await;
    // This data names a shard as its owner, and enters the ordered index.
    let (_unsettled, Part { data, size, .. }) = write_data(&sharded, "across", None).await;
    let bucket = dead.converted(&released).await.unwrap();
    let version = Version { data, size, ..Version::default() };
    sharded.put("across", version, &Precondition::default(), None, (&Silent, "")).await.unwrap().unwrap();
    for step in 0..40 {
        put(&dead, &bucket, &format!("key-{}", step % 20), "text").await.unwrap();
    }
    let _orphan = write_data(&sharded, "key-1", None).await;
    let unfinished = upload(&sharded, "parts", 1).await;
    let _orphan = write_data(&sharded, "parts", Some((unfinished.id, 1))).await;
    let expected = contents(&sharded).await;

    let successor = rig.gateway("a").await;
    let swept = OrphanScan::new(Arc::clone(&successor)).round().await.unwrap();
    assert_eq!((swept.gateways, swept.kept), (1, 23));
    assert_eq!(successor.indexes.outboxes.announcements().await.unwrap(), []);
    collect(&successor).await;
    assert_eq!(contents(&successor.store(&bucket).await.unwrap()).await, expected);
    assert_eq!(object_count(&successor.pools.data).await, 23);
}

#[tokio::test]
async fn a_long_download_keeps_its_data() {
    let rig = Rig::start().await;
    let (reader, collector) = (rig.gateway("a").await, rig.gateway("b").await);
    let bucket = create(&collector, "bucket", false).await;
    put(&collector, &bucket, "key", "old").await.unwrap();
    let store = reader.store(&bucket).await.unwrap();
    let version = store.version("key", None).await.unwrap().unwrap();
    let parts = store.parts_of("key", &version).await.unwrap().unwrap();
    let download = reader.blobs.read(version.data, parts, 0..3, None).unwrap();
    put(&collector, &bucket, "key", "new").await.unwrap();
    let index = collector.indexes.open(&bucket.index_name().unwrap()).await.unwrap();
    collector.indexes.outboxes.drain(&index).await.unwrap();
    let is_pinned = async {
        while collector.intents.writers().await.unwrap().iter().all(|writer| writer.pins.is_empty()) {
            pause(Duration::from_millis(200)).await;
        }
    };
    tokio::select! {
        () = is_pinned => {}
        error = reader.keep_alive() => panic!("{error}"),
    }
    let task = collector.garbage.due(u64::MAX, b"", 1).await.unwrap().remove(0);
    let removed = MetricRegistry::new("test").counter("removed", "", "Removed.");
    let next = Collection::new(&collector, &removed, false).garbage(task.payload().unwrap()).await.unwrap();
    assert!(matches!(next, Next::Again { .. }));
    assert_eq!(download.try_collect::<Vec<_>>().await.unwrap().concat(), b"old");
}

#[tokio::test]
async fn gateways_share_due_tasks_and_keep_failed_ones() {
    let rig = Rig::start().await;
    assert!(rig.gateway("c").await.partition().await.unwrap());
    let queues = [rig.gateway("a").await.events.clone(), rig.gateway("b").await.events.clone()];
    queues[0].push_on_reserve(0, (0..20).map(|number| vec![number].into()).collect()).await.unwrap();
    queues[0].push_on_reserve(wall_clock_milliseconds() + 3_600_000, vec![vec![20].into()]).await.unwrap();
    let runs: Arc<[AtomicUsize; 21]> = Arc::default();
    let worker = |queue| -> Box<dyn Worker> {
        Box::new(QueueWorker::new("test", queue, 3, Arc::clone(&runs), |runs, payload| {
            runs[usize::from(payload[0])].fetch_add(1, Ordering::Relaxed);
            Box::pin(std::future::ready(if payload[0] == 0 { Err(Error::internal("planted")) } else { Ok(Next::Done) }))
        }))
    };
    let supervisor = Supervisor::start(queues.clone().map(worker).into(), &Statuses::new(&MetricRegistry::new("test")));
    while queues[0].due(u64::MAX, b"", 100).await.unwrap().len() > 2 {
        pause(Duration::from_millis(20)).await;
    }
    supervisor.shutdown().await;
    assert!(runs[1..20].iter().all(|count| count.load(Ordering::Relaxed) == 1), "{runs:?}");
    let left = queues[1].due(u64::MAX, b"", 100).await.unwrap();
    assert_eq!(left.iter().map(|task| task.payload().unwrap()[0]).collect::<Vec<_>>(), [0, 20]);
}

#[tokio::test]
async fn a_check_finds_lost_data_and_wrong_counters_and_repairs_only_on_request() {
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    let bucket = create(&storage, "bucket", false).await;
    let store = storage.store(&bucket).await.unwrap();
    put(&storage, &bucket, "intact", "text").await.unwrap();
    upload(&store, "unfinished", 1).await;
    for key in ["held", "lost"] {
        complete(&store, key, &upload(&store, key, 2).await, 2, &[]).await;
        let old = store.version(key, None).await.unwrap().unwrap();
        storage.blobs.remove(None, &store.parts_of(key, &old).await.unwrap().unwrap()[1].data).await.unwrap();
        let mut new = old.clone();
        new.lock.legal_hold = Some(key == "held");
        assert!(store.replace(key, &old, &new, (&Silent, None)).await.unwrap());
    }
    let wrong = index::Update { batch: index::Batch::default().delete("x"), deltas: [2, -3], ..Default::default() };
    let index = storage.indexes.open(&bucket.index_name().unwrap()).await.unwrap();
    assert!(matches!(index.update(wrong).await, Ok(index::Updated::Applied(_))));
    for (repairs, expected) in [(false, (3, 2, [2, -3])), (true, (3, 1, [2, -3])), (false, (2, 1, [0, 0]))] {
        let repairs = crate::Repairs { counters: repairs, remove_damaged: repairs };
        let report = crate::check_bucket(&store, &Silent, repairs).await.unwrap();
        assert_eq!((report.versions, report.damaged_left, report.counter_excess.unwrap()), expected);
        assert_eq!(report.damaged[0].key, "held");
    }
    assert_eq!(read(&store, "intact").await.as_deref(), Some("text"));
}
