//! OSDs that die, callers who leave, wrong keys.

use std::time::Duration;

use bytes::Bytes;
use client::{Cluster, ClusterKey, Config, ErrorKind, Options};
use futures::{StreamExt, TryStreamExt, stream};
use testing::Settings;
use types::OsdId;

#[tokio::test]
async fn osds_that_die_lose_repeat_and_reorder_nothing() {
    const APPENDS: u32 = 3000;
    let memory = testing::Cluster::start(Settings::default()).await.unwrap();
    memory.create_pool("demo").await.unwrap();
    let options = Options { operations_max: 16, ..Options::default() };
    let cluster = Cluster::connect_with(memory.config(), options).await.unwrap();
    let object = cluster.pool("demo").await.unwrap().object("log");
    let append = |number: u32| {
        let object = object.clone();
        async move { object.append(Bytes::copy_from_slice(&number.to_be_bytes())).await }
    };
    // Begun in order, many in flight.
    let write = stream::iter(0..APPENDS).map(append).buffered(16).try_collect::<()>();
    let kill = async {
        for osd in [0, 1, 2] {
            memory.kill_osd(osd).await.unwrap();
            cluster.wait_for(|map| !map.osds[&OsdId(osd)].up).await.unwrap();
            memory.start_osd(osd).await.unwrap();
        }
    };
    let (written, ()) = futures::join!(write, kill);
    written.unwrap();
    let data = object.read_all().await.unwrap();
    let numbers: Vec<u32> = data.chunks(4).map(|four| u32::from_be_bytes(four.try_into().unwrap())).collect();
    assert_eq!(numbers, (0..APPENDS).collect::<Vec<u32>>());
}

#[tokio::test]
async fn callers_who_leave_give_back_their_place_and_deadlines_say_what_is_unknown() {
    let memory = testing::Cluster::start(Settings::default()).await.unwrap();
    memory.create_pool("demo").await.unwrap();
    let options = Options { operations_max: 1, ..Options::default() };
    let cluster = Cluster::connect_with(memory.config(), options).await.unwrap();
    let object = cluster.pool("demo").await.unwrap().object("x");
    object.write_full("kept").await.unwrap();
    // One copy alone takes no writes.
    for osd in [0, 1] {
        memory.kill_osd(osd).await.unwrap();
        cluster.wait_for(|map| !map.osds[&OsdId(osd)].up).await.unwrap();
    }
    let short = Duration::from_millis(50);
    for _ in 0..3 {
        assert!(tokio::time::timeout(short, object.append(", given up")).await.is_err(), "nobody may write");
    }
    let failure = object.update().append(", late").timeout(short).run().await.unwrap_err();
    assert_eq!(failure.error.kind, ErrorKind::Retry);
    assert!(failure.error.message.contains("no reply") || failure.error.message.contains("nothing was written"));
    for osd in [0, 1] {
        memory.start_osd(osd).await.unwrap();
    }
    // There is one place, and it is free. What was given up took effect at most once each, and in order.
    object.append(".").await.unwrap();
    let text = String::from_utf8(object.read_all().await.unwrap().to_vec()).unwrap();
    let rest = text.strip_prefix("kept").and_then(|rest| rest.strip_suffix(".")).unwrap();
    let given_up = rest.strip_suffix(", late").unwrap_or(rest);
    assert!(given_up.len() <= 3 * ", given up".len() && given_up.replace(", given up", "").is_empty(), "{text}");
}

/// Whoever found no room waited beyond his time-out, for as long as the operations before him took.
#[tokio::test]
async fn callers_who_find_no_room_keep_their_order_and_their_deadlines() {
    let memory = testing::Cluster::start(Settings::default()).await.unwrap();
    memory.create_pool("demo").await.unwrap();
    let options = Options { operations_max: 4, bytes_max: 4, ..Options::default() };
    let cluster = Cluster::connect_with(memory.config(), options).await.unwrap();
    let object = cluster.pool("demo").await.unwrap().object("x");
    for osd in [0, 1] {
        memory.kill_osd(osd).await.unwrap();
        cluster.wait_for(|map| !map.osds[&OsdId(osd)].up).await.unwrap();
    }
    let short = Duration::from_millis(50);
    let others = async {
        let failure = object.update().append("late").timeout(short).run().await.unwrap_err();
        assert_eq!(failure.error.kind, ErrorKind::Retry);
        assert!(failure.error.message.contains("was not sent"), "{}", failure.error);
        assert!(tokio::time::timeout(short, object.append("given up")).await.is_err());
        for osd in [0, 1] {
            memory.start_osd(osd).await.unwrap();
        }
        Ok(())
    };
    // The third would fit beside the first; the second only alone.
    futures::try_join!(object.append("a"), object.append(" large "), object.append("b"), others).unwrap();
    assert_eq!(object.read_all().await.unwrap(), "a large b");
}

#[tokio::test]
async fn a_wrong_key_is_refused_with_the_reason() {
    let memory = testing::Cluster::start(Settings { osds: 1, ..Settings::default() }).await.unwrap();
    let wrong = Config { key: Some(ClusterKey([8; 32])), ..memory.config().clone() };
    let error = Cluster::connect(&wrong).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Denied);
    assert!(error.message.contains("key"), "{error}");
}

#[tokio::test]
async fn who_waits_hears_that_the_runtime_of_the_connection_ended() {
    let memory = testing::Cluster::start(Settings::default()).await.unwrap();
    memory.create_pool("demo").await.unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let config = memory.config().clone();
    let cluster = runtime.spawn(async move { Cluster::connect(&config).await }).await.unwrap().unwrap();
    let object = cluster.pool("demo").await.unwrap().object("x");
    object.write_full("kept").await.unwrap();
    let (waited, ()) = futures::join!(cluster.wait_for(|_| false), async { runtime.shutdown_background() });
    assert_eq!(waited.unwrap_err().kind, ErrorKind::Closed);
    assert_eq!(object.read_all().await.unwrap_err().kind, ErrorKind::Closed);
}
