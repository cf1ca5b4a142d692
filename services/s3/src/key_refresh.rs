//! Reloads recently used access keys before their cache entries expire.
//!
//! A key's account, policies and state take three round trips to load. A client that sends a request every few seconds
//! would otherwise wait for them nearly every time. A revoked key works no longer than without the refresh, because an
//! entry's age counts from before its load.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use client::Result;
use futures::future::{BoxFuture, try_join_all};
use s3_workers::{Progress, Worker};
use telemetry::clock::boot_clock_now;
use types::Time;

use crate::gateway::Gateway;

/// A key is refreshed for this long after its last request. An idle gateway then sends nothing.
const REFRESHED_FOR: Duration = Duration::from_secs(120);
/// The number of keys that are refreshed. Further keys are loaded on demand.
const KEYS_MAX: usize = 32;
const INTERVAL: Duration = Duration::from_secs(2);

/// The permanent keys that have signed requests lately, with the time of the last one.
#[derive(Debug, Default)]
pub(crate) struct RecentKeys(Mutex<HashMap<Arc<str>, Time>>);

impl RecentKeys {
    fn lock(&self) -> MutexGuard<'_, HashMap<Arc<str>, Time>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn note(&self, key: &Arc<str>, now: Time) {
        let mut keys = self.lock();
        if keys.len() < KEYS_MAX || keys.contains_key(key) {
            keys.insert(Arc::clone(key), now);
        }
    }

    fn at(&self, now: Time) -> Vec<Arc<str>> {
        let mut keys = self.lock();
        keys.retain(|_, used| now.since(*used) < REFRESHED_FOR);
        keys.keys().cloned().collect()
    }
}

pub(crate) struct KeyRefresher(pub Arc<Gateway>);

impl Worker for KeyRefresher {
    fn name(&self) -> &'static str {
        "key-refresh"
    }

    fn work(&mut self) -> BoxFuture<'_, Result<Progress>> {
        Box::pin(async move {
            let keys = &self.0.access.keys;
            let recent = keys.recent.at(boot_clock_now());
            try_join_all(recent.iter().map(|key| keys.refresh(key, INTERVAL + INTERVAL / 4))).await?;
            Ok(Progress::Idle(INTERVAL))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_bounded_number_of_recent_keys_is_refreshed() {
        let recent = RecentKeys::default();
        (0..100).for_each(|number| recent.note(&number.to_string().into(), Time::ZERO));
        recent.note(&"0".into(), Time::ZERO + INTERVAL);
        assert_eq!(recent.at(Time::ZERO + INTERVAL).len(), KEYS_MAX);
        assert_eq!(recent.at(Time::ZERO + REFRESHED_FOR), ["0".into()]);
    }

    #[tokio::test]
    async fn a_refreshed_key_needs_no_read_and_a_refresh_drops_a_removed_key() {
        let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
        let s3 = crate::Administration::open(cluster.connect().await.unwrap()).await.unwrap();
        let other = crate::Administration::open(cluster.connect().await.unwrap()).await.unwrap();
        let (_, key) = other.provide_user("ada").await.unwrap();
        let (keys, connection) = (&s3.gateway.access.keys, &s3.gateway.storage.cluster);
        keys.refresh(&key.access, Duration::ZERO).await.unwrap();
        let before = connection.operation_count();
        assert_eq!(keys.credentials(&key.access, None).await.unwrap().secret, key.secret);
        assert_eq!(connection.operation_count(), before);

        other.gateway.storage.users.remove_key(&key.access).await.unwrap();
        keys.refresh(&key.access, Duration::ZERO).await.unwrap();
        assert!(keys.credentials(&key.access, None).await.is_err());
    }
}
