//! A full cluster with real OSDs: the deletion reserve works on every replica, and it ends before the stores do.

use std::time::Duration;

use client::{Cluster, ErrorKind, OpBuilder, Options, Pool, SubOp, SubOpResult, classes::lock::LockRequest};
use futures::FutureExt;

/// Writes objects until one is refused, and returns how many were written.
async fn fill(pool: &Pool, prefix: &str) -> usize {
    for number in 0.. {
        let write = OpBuilder::new().write_full(vec![7; 32 << 10]).full_try();
        if let Err(failure) = pool.object(format!("{prefix}{number}")).operate(write).await {
            assert_eq!((failure.error.kind, failure.error.code()), (ErrorKind::Full, None), "{failure}");
            return number;
        }
    }
    unreachable!("the cluster is finite")
}

#[tokio::test]
async fn a_full_cluster_locks_watches_and_deletes() {
    let settings = testing::Settings { osds: 2, osd_bytes: 16 << 20, pg_num: 1 };
    let memory = testing::Cluster::start(settings).await.unwrap();
    memory.create_pool("data").await.unwrap();
    let pool = memory.connect().await.unwrap().pool("data").await.unwrap();
    let stored = fill(&pool, "object").await;

    let header = pool.object("object0");
    header.lock(&LockRequest::exclusive("owner")).await.unwrap();
    let _watch = header.watch().await.unwrap();
    let in_reserve = fill(&pool.using_reserve(), "record").await;
    assert!((10..=22).contains(&in_reserve), "4 % of 16 MiB is about 20 objects, not {in_reserve}");

    for number in 1..stored {
        pool.object(format!("object{number}")).remove().await.unwrap();
    }
    pool.object("again").write_full("there is room").await.unwrap();
}

#[tokio::test]
async fn a_watch_lives_while_writes_to_its_object_wait_for_space() {
    let memory = testing::Cluster::start(testing::Settings { osds: 1, osd_bytes: 16 << 20, pg_num: 1 }).await.unwrap();
    memory.create_pool("data").await.unwrap();
    let pool = memory.connect().await.unwrap().pool("data").await.unwrap();
    fill(&pool, "object").await;
    // The writes exceed the client's limit, which exceeds the OSD's limit for one session.
    let cluster =
        Cluster::connect_with(memory.config(), Options { operations_max: 1050, ..Options::default() }).await.unwrap();
    let object = cluster.pool("data").await.unwrap().object("object0");
    let mut watch = object.watch_with_timeout(Duration::from_secs(3600)).await.unwrap();
    let mut writes: Vec<_> = (0..1100).map(|_| object.write_full("waits").boxed()).collect();
    assert!(writes.iter_mut().all(|write| write.now_or_never().is_none()));

    // A round trip lets the first writes reach the object's queue.
    pool.object("object0").watchers().await.unwrap();
    object.operate(OpBuilder::new().sub_op(SubOp::WatchPing { cookie: watch.cookie() })).await.unwrap();
    let (reply, same) = (async { watch.next().await.unwrap().acknowledge("alive").await }, pool.object("object0"));
    let (outcome, ()) = futures::try_join!(same.notify("", Duration::from_secs(60)), reply).unwrap();
    assert_eq!(outcome.answers[0].payload, "alive");
}

#[tokio::test]
async fn only_an_ordered_read_waits_for_a_write_that_waits_for_space() {
    let memory = testing::Cluster::start(testing::Settings { osds: 1, osd_bytes: 16 << 20, pg_num: 1 }).await.unwrap();
    memory.create_pool("data").await.unwrap();
    let writer = memory.connect().await.unwrap().pool("data").await.unwrap();
    let reader = memory.connect().await.unwrap().pool("data").await.unwrap();
    let stored = fill(&writer, "object").await;
    let (written, read) = (writer.object("object0"), reader.object("object0"));

    // Each round trip lets the operation before it reach the object's queue.
    let mut write = written.write_full(vec![8; 64 << 10]).boxed();
    assert!((&mut write).now_or_never().is_none());
    writer.object("object1").watchers().await.unwrap();
    assert_eq!(read.read_all().await.unwrap()[0], 7);
    let mut ordered = read.operate(OpBuilder::new().read(0..1).order_with_writes()).boxed();
    assert!((&mut ordered).now_or_never().is_none());
    reader.object("object1").watchers().await.unwrap();

    for number in 1..stored {
        reader.object(format!("object{number}")).remove().await.unwrap();
    }
    write.await.unwrap();
    assert_eq!(ordered.await.unwrap().results, [SubOpResult::Data(vec![8].into())]);
}
