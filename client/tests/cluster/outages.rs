//! Clients that stay up while their replies are lost, or while the cluster returns to a snapshot of its machine.

use std::task::Poll;

use client::{ErrorCode, Pool, StripeLayout, is_outcome_unknown};
use futures::future::{join, join_all};
use types::Release;

const WRITES: usize = 30;

/// The pool of a client that will be cut off, and that of another client.
async fn forgetful() -> (testing::Cluster, Pool, Pool) {
    let settings = testing::Settings { osds: 1, pg_num: 1, ..Default::default() };
    let memory = testing::Cluster::start_forgetful(settings, 4).await.unwrap();
    memory.create_pool("demo").await.unwrap();
    let pool = memory.connect().await.unwrap().pool("demo").await.unwrap();
    let other = memory.connect().await.unwrap().pool("demo").await.unwrap();
    pool.object("first").write_full("the PG is active").await.unwrap();
    (memory, pool, other)
}

/// Runs `writes` without replies until the object `last` has `size` bytes and the log has moved on.
async fn during_outage<T>(
    pool: &Pool,
    other: &Pool,
    (last, size): (&str, usize),
    writes: impl Future<Output = T>,
) -> T {
    pool.cluster().set_cut_off(true);
    let reconnect = async {
        while other.object(last).stat().await.map(|stat| stat.size).ok() != Some(size as u64) {}
        for _ in 0..8 {
            other.object("other").write_full("trims the log").await.unwrap();
        }
        pool.cluster().set_cut_off(false);
    };
    join(writes, reconnect).await.0
}

#[tokio::test]
async fn an_append_whose_result_is_forgotten_does_not_run_twice() {
    let (_memory, pool, other) = forgetful().await;
    let object = pool.object("log");
    let appends = join_all((0..WRITES).map(|_| object.append("x")));
    let outcomes = during_outage(&pool, &other, ("log", WRITES), appends).await;
    let errors: Vec<_> = outcomes.iter().filter_map(|outcome| outcome.as_ref().err()).collect();
    assert!(!errors.is_empty() && errors.iter().all(|error| is_outcome_unknown(error)), "{outcomes:?}");
    object.append("x").await.unwrap();
    assert_eq!(object.stat().await.unwrap().size, WRITES as u64 + 1);
}

#[tokio::test]
async fn repeated_writes_of_an_object_keep_their_order() {
    let (_memory, pool, other) = forgetful().await;
    let object = pool.repeating_forgotten_writes().object("object");
    let writes = join_all((1..=WRITES).map(|size| object.write_full(vec![b'x'; size])));
    let outcomes = during_outage(&pool, &other, ("object", WRITES), writes).await;
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    assert_eq!(object.stat().await.unwrap().size, WRITES as u64);
}

#[tokio::test]
async fn a_write_is_not_repeated_over_a_later_one_that_cannot_follow_it() {
    let (_memory, pool, other) = forgetful().await;
    let (repeating, plain) = (pool.repeating_forgotten_writes().object("object"), pool.object("object"));
    let writes = join(repeating.write_full("x"), join_all((1..WRITES).map(|_| plain.append("x"))));
    let (first, _) = during_outage(&pool, &other, ("object", WRITES), writes).await;
    assert!(is_outcome_unknown(&first.unwrap_err()));
    assert_eq!(plain.stat().await.unwrap().size, WRITES as u64);
}

#[tokio::test]
async fn a_client_is_fenced_when_the_cluster_returns_to_an_earlier_state() {
    let (mut memory, pool, _) = forgetful().await;
    let machine = memory.machine_snapshot().await;
    for name in ["one", "two", "three"] {
        memory.create_pool(name).await.unwrap();
    }
    pool.cluster().refresh_map().await.unwrap();
    memory.revert(&machine).await.unwrap();

    let new = memory.connect().await.unwrap();
    // The client notices the other history when the monitors pass its epoch.
    let make_epochs = async {
        for verb in ["set", "unset"].into_iter().cycle() {
            new.command_line(&["osd", verb, "noout"], "").await.unwrap();
        }
    };
    let object = pool.object("stale");
    let waiting = tokio::select! {
        outcome = object.write_full("x") => outcome,
        () = make_epochs => unreachable!("the cycle has no end"),
    };
    for outcome in [waiting, object.write_full("x").await] {
        assert_eq!(outcome.unwrap_err().code(), Some(ErrorCode::Blocklisted));
    }
    assert!(pool.cluster().is_blocklisted());
    let successor = pool.cluster().child().await.unwrap();
    let found = successor.pool("demo").await.unwrap().object("stale").stat().await;
    assert_eq!(found.unwrap_err().kind, client::ErrorKind::NotFound);
}

/// Below gate 7 the PG runs the retry again, and its comparison fails for the effect of the first attempt.
#[tokio::test]
async fn a_striped_object_survives_the_retry_of_each_of_its_writes() {
    for gate in [Release::SIXTH, Release::CURRENT] {
        let settings = testing::Settings { osds: 1, pg_num: 1, ..Default::default() };
        let memory = testing::Cluster::start_forgetful_at_gate(settings, 0, gate).await.unwrap();
        memory.create_pool("demo").await.unwrap();
        let pool = memory.connect().await.unwrap().pool("demo").await.unwrap();
        let other = memory.connect().await.unwrap().pool("demo").await.unwrap();
        let (striper, reader) = (pool.striper(StripeLayout::default()), other.striper(StripeLayout::default()));
        for lost in 1..=5 {
            reader.write_full("film", "old".into()).await.unwrap();
            let last = pool.cluster().operation_count() + lost;
            let mut writing = std::pin::pin!(striper.write_full("film", "new".into()));
            let until_sent = std::future::poll_fn(|context| {
                assert!(writing.as_mut().poll(context).is_pending(), "an upload has at least five operations");
                if pool.cluster().operation_count() >= last { Poll::Ready(()) } else { Poll::Pending }
            });
            until_sent.await;
            pool.cluster().set_cut_off(true);
            for _ in 0..8 {
                other.object("other").write_full("trims the log").await.unwrap();
            }
            pool.cluster().set_cut_off(false);
            let outcome = writing.await;
            let found = reader.read("film", 0..3).await.unwrap();
            assert_eq!(
                found,
                if outcome.is_ok() { "new" } else { "old" },
                "gate {gate}, operation {lost}: {outcome:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_client_does_not_wait_for_an_epoch_that_an_idle_cluster_has_lost() {
    let (mut memory, pool, _) = forgetful().await;
    let machine = memory.machine_snapshot().await;
    for verb in ["set", "unset"].into_iter().cycle().take(20) {
        pool.cluster().command_line(&["osd", verb, "noout"], "").await.unwrap();
    }
    let lost = pool.cluster().refresh_map().await.unwrap().epoch();
    pool.cluster().set_epoch_barrier(lost).await.unwrap();
    memory.revert(&machine).await.unwrap();
    let refusal = pool.object("stale").write_full("x").await.unwrap_err();
    assert!(refusal.code() == Some(ErrorCode::Blocklisted) && pool.cluster().has_other_history(), "{refusal}");
    assert!(pool.cluster().connect_again().await.unwrap().map().epoch() < lost);
}
