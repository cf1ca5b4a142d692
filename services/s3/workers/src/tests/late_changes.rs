//! A request that was answered with 503 continues at any point, and does not overwrite a later request.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    task::Poll,
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use s3_policy::Account;
use s3_store::{
    Storage, StoreError, StoreResult,
    buckets::{BucketInfo, VERSIONING, Versioning},
    objects::{Actor, Deletion, Event, Part, Precondition, Version},
};

use super::{Rig, Silent, create, put, read, upload};

/// Runs `work` until it ends or has submitted `calls` operations, as if its gateway were then frozen or killed.
pub(super) async fn run_calls<T>(storage: &Storage, calls: u64, work: &mut BoxFuture<'_, T>) -> Option<T> {
    let end = storage.cluster.operation_count() + calls;
    std::future::poll_fn(|context| match work.poll_unpin(context) {
        Poll::Pending if storage.cluster.operation_count() >= end => Poll::Ready(None),
        poll => poll.map(Some),
    })
    .await
}

#[derive(Default)]
struct Impatient(AtomicBool);

impl Actor for Impatient {
    fn events(&self, _: &BucketInfo, _: &Event<'_>) -> Vec<Vec<u8>> {
        Vec::new()
    }

    fn check_waiting(&self) -> StoreResult<()> {
        if self.0.load(Ordering::Relaxed) { Err(StoreError::Busy) } else { Ok(()) }
    }
}

#[tokio::test]
async fn late_settings_and_parts_do_not_overwrite_later_ones() {
    let rig = Rig::start().await;
    let (slow, storage) = (rig.gateway("a").await, rig.gateway("b").await);
    let bucket = create(&storage, "bucket", false).await;
    let (stalled, store) = (slow.store(&bucket).await.unwrap(), storage.store(&bucket).await.unwrap());
    let id = upload(&store, "key", 0).await.id;
    // Without a registered gateway, no change waits for caches.
    storage.intents.close().await.unwrap();
    let [late, later] = ["late", "later"].map(|etag| Part { number: 1, etag: etag.into(), ..Part::default() });
    // The later request also wins if it repeats the stored value.
    for (calls, value) in (1..=3).flat_map(|calls| [None, None, Some(Bytes::from("later"))].map(|value| (calls, value)))
    {
        let client = Impatient::default();
        let mut running = Vec::new();
        for mut work in [
            slow.set_setting(&bucket, "policy", Some("late".into()), &client),
            stalled.put_part("key", id, &late, &client),
        ] {
            if run_calls(&slow, calls, &mut work).await.is_none() {
                running.push(work);
            }
        }
        client.0.store(true, Ordering::Relaxed);
        storage.set_setting(&bucket, "policy", value.clone(), &Silent).await.unwrap();
        store.put_part("key", id, &later, &Silent).await.unwrap();
        futures::future::join_all(running).await;
        assert_eq!(storage.bucket_now(&bucket).await.unwrap().setting("policy"), value.as_ref(), "{calls} calls");
        assert_eq!(store.parts("key", id, 0, 1).await.unwrap().0[0].etag, "later", "{calls} calls");
    }
}

#[tokio::test]
async fn the_correction_of_a_guess_does_not_let_a_late_change_overwrite_a_later_one() {
    let rig = Rig::start().await;
    let (slow, storage) = (rig.gateway("a").await, rig.gateway("b").await);
    let bucket = create(&storage, "bucket", false).await;
    let (stalled, store) = (slow.store(&bucket).await.unwrap(), storage.store(&bucket).await.unwrap());
    let (condition, deletion) = (Precondition::default(), Deletion::default());
    for (calls, is_deletion) in (1..=4).flat_map(|calls| [(calls, false), (calls, true)]) {
        put(&slow, &bucket, "key", "remembered").await.unwrap();
        put(&storage, &bucket, "key", "unseen").await.unwrap();
        let client = Impatient::default();
        let mut late = match is_deletion {
            true => stalled.delete("key", &deletion, &client),
            false => stalled.put("key", Version::default(), &condition, None, (&client, "")),
        };
        let has_ended = run_calls(&slow, calls, &mut late).await.is_some();
        client.0.store(true, Ordering::Relaxed);
        put(&storage, &bucket, "key", "later").await.unwrap();
        if !has_ended {
            let outcome = late.await;
            assert!(matches!(outcome, Ok(_) | Err(StoreError::Busy)), "{outcome:?}");
        }
        assert_eq!(read(&store, "key").await.as_deref(), Some("later"), "{calls} calls, deletion: {is_deletion}");
    }
}

#[tokio::test]
async fn a_late_change_of_an_account_does_not_overwrite_one_that_repeats_the_stored_value() {
    async fn set_admin(storage: &Storage, is_admin: bool, client: &dyn Actor) -> StoreResult<()> {
        let change = |account: &mut Account| client.check_waiting().map(|()| account.settings.is_admin = is_admin);
        storage.accounts.change("ada", async { Ok(()) }, change).await.unwrap()
    }
    let rig = Rig::start().await;
    let (slow, storage) = (rig.gateway("a").await, rig.gateway("b").await);
    storage.users.create("ada").await.unwrap();
    for calls in 1.. {
        for is_admin in [true, false] {
            set_admin(&storage, is_admin, &Silent).await.unwrap();
        }
        let client = Impatient::default();
        let mut late = set_admin(&slow, true, &client).boxed();
        if run_calls(&slow, calls, &mut late).await.is_some() {
            assert!(calls > 2);
            break;
        }
        client.0.store(true, Ordering::Relaxed);
        set_admin(&storage, false, &Silent).await.unwrap();
        let outcome = late.await;
        let stored = storage.accounts.load("ada").await.unwrap();
        assert!(!stored.account.settings.is_admin, "{calls} calls: {outcome:?}");
    }
}

#[tokio::test]
async fn an_announced_version_is_not_stored_below_a_newer_one() {
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    let bucket = create(&storage, "bucket", false).await;
    let enabled = client::classes::s3_index::encode(&Versioning::Enabled);
    storage.set_setting(&bucket, VERSIONING, Some(enabled), &Silent).await.unwrap();
    let store = storage.store(&bucket).await.unwrap();
    let condition =
        Precondition { announced_id: Some(store.next_version_id("key").await.unwrap()), ..Default::default() };
    put(&storage, &bucket, "key", "newer").await.unwrap();
    assert_eq!(store.put("key", Version::default(), &condition, None, (&Silent, "")).await.unwrap(), None);
}
