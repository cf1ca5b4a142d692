//! A full cluster with real OSDs: the deletion reserve works on every replica, and it ends before the stores do.

use client::{ErrorKind, OpBuilder, Pool, classes::lock::LockRequest};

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
