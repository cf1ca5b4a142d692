//! The partitioned catalog, users and queues: costs, and the conversion under changes, crashes and older programs.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use client::{
    ErrorKind, OpBuilder,
    classes::s3_index::{Tag, decode, encode},
};
use futures::FutureExt;
use s3_store::{
    Storage,
    buckets::{Layout, Record, Removed},
    pools::all_entries,
    users::{GivenKey, Profile, User, UserKey},
};

use super::{Rig, Silent, create, late_changes::run_calls, put};
use crate::{Worker, partitioning::PartitioningWorker};

fn given(access: &str) -> GivenKey {
    GivenKey { access: Some(access.to_owned()), secret: None }
}

/// Writes without a check of the layout, as an older program does.
async fn store(storage: &Storage, object: &str, entries: Vec<(Vec<u8>, Bytes)>) {
    for batch in entries.chunks(10_000) {
        let operation = OpBuilder::new().omap_set(batch.iter().cloned().collect());
        storage.pools.meta.object(object).operate(operation).await.unwrap();
    }
}

fn released_user(name: &str) -> Vec<(Vec<u8>, Bytes)> {
    let key = UserKey { user: name.into(), access: format!("KEY-{name}"), secret: "of a test".into(), created_ms: 1 };
    vec![
        (format!("u{name}").into(), encode(&User { name: name.into(), created_ms: 1 })),
        (format!("p{name}").into(), encode(&Profile { display_name: None, email: Some(format!("{name}@Test")) })),
        (format!("k{}", key.access).into(), encode(&key)),
    ]
}

/// A copy of `record` under another name. It has no index.
fn released_bucket(record: &Record, number: u64, owner: &str) -> [(Vec<u8>, Bytes); 3] {
    let (name, id) = (format!("bucket-{number}"), Tag { writer: 0, sequence: number });
    let record = encode(&Record { id, owner: owner.into(), ..record.clone() });
    [
        (format!("b{name}").into(), [&[2], &record[1..]].concat().into()),
        (format!("o{owner}\0{name}").into(), Bytes::new()),
        ([b"i", &id.to_bytes()[..]].concat(), name.into()),
    ]
}

async fn remove(storage: &Storage, name: &str) {
    let bucket = storage.buckets.look(name).await.unwrap().unwrap();
    let Layout::Indexed(record) = &bucket.layout else { panic!("the bucket has shards") };
    assert_eq!(storage.buckets.remove(name, record, &storage.indexes, &Silent).await.unwrap(), Removed::Done);
}

/// The cluster calls of each kind of request, after the conversion of so many buckets and users.
async fn costs(buckets: u64, users: u64) -> BTreeMap<&'static str, u64> {
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    let Layout::Indexed(record) = create(&storage, "first", false).await.layout.clone() else { panic!("has shards") };
    let names = (0..users).map(|number| format!("user{number}")).chain(["ada".into()]);
    store(&storage, "users", names.flat_map(|name| released_user(&name)).collect()).await;
    let entries = (0..buckets).flat_map(|number| released_bucket(&record, number, &format!("user{}", number % users)));
    store(&storage, "buckets", entries.collect()).await;
    assert!(storage.partition().await.unwrap());
    assert_eq!(storage.buckets.list(None).await.unwrap().len() as u64, buckets + 1);
    assert_eq!(storage.users.list().await.unwrap().len() as u64, users + 1);
    for object in ["buckets", "users"] {
        assert!(all_entries(&storage.pools.meta.object(object), b"").await.unwrap().len() < 10);
    }

    let (mut costs, mut before) = (BTreeMap::new(), storage.cluster.operation_count());
    let mut note = |request| {
        let now = storage.cluster.operation_count();
        costs.insert(request, now - std::mem::replace(&mut before, now));
    };
    assert_eq!(storage.users.key("KEY-ada").await.unwrap().unwrap().user, "ada");
    note("find a key");
    assert_eq!(storage.users.with_email("ADA@test").await.unwrap(), ["ada"]);
    note("find an address");
    storage.users.add_key("ada", given("SECOND")).await.unwrap();
    note("add a key");
    assert_eq!(storage.users.keys("ada").await.unwrap().len(), 2);
    note("list keys");
    storage.users.create_with_key("bob", &Profile::default(), given("THIRD")).await.unwrap();
    note("create a user");
    storage.users.remove("bob").await.unwrap();
    note("remove a user");
    let bucket = storage.buckets.look("first").await.unwrap().unwrap();
    note("find a bucket");
    storage.set_setting(&bucket, "tags", Some("t".into()), &Silent).await.unwrap();
    note("change a setting");
    put(&storage, &bucket, "key", "text").await.unwrap();
    note("put an object");
    create(&storage, "second", false).await;
    note("create a bucket");
    assert_eq!(storage.buckets.list(Some("ada")).await.unwrap().len(), 2);
    note("list buckets");
    remove(&storage, "second").await;
    note("remove a bucket");
    costs
}

#[tokio::test]
async fn requests_cost_the_same_with_few_and_many_buckets_and_users() {
    let many = costs(tests_kit::count(1500, 100_000), tests_kit::count(1100, 10_000)).await;
    println!("{many:?}");
    assert_eq!(costs(10, 10).await, many);
}

/// Replaces the bucket and the user of the previous round, and adds a task.
async fn change_everything(storage: &Arc<Storage>, round: usize) {
    let name = format!("round-{round}");
    let bucket = create(storage, &name, false).await;
    storage.set_setting(&bucket, "tags", Some(name.clone().into()), &Silent).await.unwrap();
    if let Some(previous) = round.checked_sub(1).map(|round| format!("round-{round}")) {
        remove(storage, &previous).await;
        storage.users.remove(&previous).await.unwrap();
    }
    storage.users.create_with_key(&name, &Profile::default(), given("KEY")).await.unwrap();
    storage.events.push_on_reserve(0, vec![name.into()]).await.unwrap();
}

async fn check_everything(storage: &Storage, round: usize) {
    let name = format!("round-{round}");
    for owner in [None, Some("ada")] {
        let buckets = storage.buckets.list(owner).await.unwrap();
        assert_eq!(buckets.iter().map(|bucket| &bucket.name).collect::<Vec<_>>(), [&name]);
    }
    let bucket = storage.buckets.look(&name).await.unwrap().unwrap();
    assert_eq!(bucket.setting("tags").unwrap(), &name);
    assert_eq!(storage.buckets.name_of(bucket.id).await.unwrap().as_ref(), Some(&name));
    assert_eq!(storage.users.list().await.unwrap().len(), 1);
    assert_eq!(storage.users.keys(&name).await.unwrap(), [storage.users.key("KEY").await.unwrap().unwrap()]);
    assert_eq!(storage.events.due(u64::MAX, b"", 1000).await.unwrap().len(), round + 1);
    assert_eq!(storage.buckets.cleanup.due(u64::MAX, b"", 1000).await.unwrap().len(), round);
}

#[tokio::test]
async fn conversions_that_stop_anywhere_and_resume_late_lose_nothing() {
    let rig = Rig::start().await;
    let (converter, storage, idle) = (rig.gateway("a").await, rig.gateway("b").await, rig.gateway("c").await);
    let (mut stopped, mut round, mut calls) = (Vec::new(), 0, 0);
    change_everything(&storage, round).await;
    loop {
        calls += tests_kit::count(7, 1);
        let mut conversion = converter.partition().boxed();
        let outcome = run_calls(&converter, calls, &mut conversion).await;
        round += 1;
        change_everything(&storage, round).await;
        check_everything(&storage, round).await;
        match outcome {
            Some(outcome) => break assert!(outcome.unwrap()),
            None => stopped.push(conversion),
        }
    }
    for conversion in stopped {
        assert!(conversion.await.unwrap());
    }
    check_everything(&idle, round).await;
}

#[tokio::test]
async fn a_conversion_ends_under_constant_changes() {
    let rig = Rig::start().await;
    let (converter, storage) = (rig.gateway("a").await, rig.gateway("b").await);
    change_everything(&storage, 0).await;
    let changes = async {
        let mut round = 0;
        while !storage.is_partitioned().await.unwrap() {
            round += 1;
            change_everything(&storage, round).await;
        }
        round
    };
    let users = async {
        while !storage.is_partitioned().await.unwrap() {
            storage.users.create_with_key("brief", &Profile::default(), given("BRIEF")).await.unwrap();
            storage.users.remove("brief").await.unwrap();
        }
    };
    let (round, (), converted) = tokio::join!(changes, users, converter.partition());
    assert!(converted.unwrap());
    check_everything(&converter, round).await;
}

#[tokio::test]
#[ignore = "waits for the time limit of a freeze"]
async fn a_change_ends_the_freeze_of_a_dead_gateway() {
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    store(&storage, "users", vec![("~state".into(), "frozen".into())]).await;
    assert_eq!(storage.users.list().await.unwrap(), []);
    storage.users.create("ada").await.unwrap();
}

#[tokio::test]
async fn older_programs_delay_the_conversion_and_fail_after_it() {
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    store(&storage, "users", released_user("ada")).await;
    let older = Bytes::from_static(b"\x01\x01n\x01e\x03\x00\x01\x04\x00");
    store(&storage, "writers", vec![(1_u64.to_be_bytes().into(), older.clone())]).await;
    assert!(!storage.partition().await.unwrap());
    storage.intents.forget(1).await.unwrap();
    assert!(!storage.partition_if_unused().await.unwrap() && storage.partition().await.unwrap());
    for (object, prefix) in [("buckets", "b"), ("users", "u"), ("users", "k"), ("users", "a"), ("writers", "")] {
        let entries = all_entries(&storage.pools.meta.object(object), prefix.as_bytes()).await.unwrap();
        assert_eq!(decode::<()>(&entries[0].1).unwrap_err().kind, ErrorKind::Invalid, "{object} {prefix}");
    }

    store(&storage, "users", [released_user("ada"), released_user("late")].concat()).await;
    storage.intents.register().await.unwrap();
    store(&storage, "writers", vec![(u64::MAX.to_be_bytes().into(), older)]).await;
    PartitioningWorker::new(Arc::clone(&storage)).work().await.unwrap();
    assert_eq!(storage.users.key("KEY-late").await.unwrap().unwrap().user, "late");
    storage.users.remove("late").await.unwrap();
    storage.users.adopt_strays().await.unwrap();
    assert_eq!(storage.users.list().await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_lost_object_never_empties_a_table() {
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    assert!(storage.partition_if_unused().await.unwrap());
    change_everything(&storage, 0).await;
    storage.pools.meta.object("users").remove().await.unwrap();
    let next = rig.gateway("b").await;
    for _ in 0..2 {
        assert!(next.partition().await.unwrap());
        check_everything(&next, 0).await;
    }
    check_everything(&storage, 0).await;
    storage.pools.meta.object("buckets.3").remove().await.unwrap();
    assert_eq!(storage.buckets.list(None).await.unwrap_err().kind, ErrorKind::Damaged);
}

#[tokio::test]
async fn an_access_key_gets_one_owner_wherever_its_creation_stops() {
    let rig = Rig::start().await;
    let (slow, storage) = (rig.gateway("a").await, rig.gateway("b").await);
    assert!(slow.partition().await.unwrap());
    for name in ["ada", "bob"] {
        storage.users.create(name).await.unwrap();
    }
    for calls in 1.. {
        let mut creation = slow.users.add_key("ada", given("KEY"));
        if run_calls(&slow, calls, &mut creation).await.is_some() {
            break;
        }
        let outcomes = [storage.users.add_key("bob", given("KEY")).await, creation.await];
        let created: Vec<UserKey> = outcomes.into_iter().flatten().collect();
        assert_eq!(created, [storage.users.key("KEY").await.unwrap().unwrap()], "after {calls} calls");
        storage.users.remove_key("KEY").await.unwrap();
    }
}
