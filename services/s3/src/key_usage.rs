//! When each permanent access key last signed a request: the omap of the meta pool's object `key-usage`.
//!
//! ```text
//! ACCESS_KEY   a version byte, then milliseconds since 1970 in postcard
//! ```
//! The object is new in release 5, and no decision depends on it. A gateway that stops loses its last uses.
//!
//! The time can lag by 10 minutes. Uses through the dashboard and of temporary credentials do not count.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use client::{
    ErrorKind, Object, OpBuilder, Result,
    classes::s3_index::{decode, encode},
};
use futures::future::BoxFuture;
use s3_store::{Storage, indexes::unless_missing, pools::all_entries};
use s3_workers::{Progress, Worker};
use telemetry::clock::boot_clock_now;
use types::Time;

use crate::{ListedKey, gateway::Gateway};

/// A gateway stores the use of one key at most this often.
const RESOLUTION_MS: u64 = 600_000;
const WRITE_INTERVAL: Duration = Duration::from_secs(5);
/// Keys in one read or write.
const BATCH_MAX: usize = 500;
/// Keys that a gateway remembers. It forgets them all beyond that.
const KEYS_MAX: usize = 100_000;
/// How often the entries of removed keys are removed.
const PRUNE_INTERVAL: Duration = Duration::from_secs(6 * 3600);

#[derive(Debug)]
struct Use {
    last_ms: u64,
    /// The last use that the cluster has, or 0.
    stored_ms: u64,
}

/// The uses that one gateway has seen.
#[derive(Debug, Default)]
pub(crate) struct KeyUsage(Mutex<HashMap<String, Use>>);

impl KeyUsage {
    fn uses(&self) -> MutexGuard<'_, HashMap<String, Use>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn note(&self, access_key: &str, now_ms: u64) {
        let mut uses = self.uses();
        if let Some(found) = uses.get_mut(access_key) {
            found.last_ms = now_ms;
            return;
        }
        if uses.len() >= KEYS_MAX {
            uses.clear();
        }
        uses.insert(access_key.to_owned(), Use { last_ms: now_ms, stored_ms: 0 });
    }

    fn due(&self, now_ms: u64) -> Vec<(String, u64)> {
        let uses = self.uses();
        let due = uses
            .iter()
            .filter(|(_, found)| found.last_ms > found.stored_ms && now_ms >= found.stored_ms + RESOLUTION_MS);
        due.take(BATCH_MAX).map(|(key, found)| (key.clone(), found.last_ms)).collect()
    }

    /// Stores the uses that are due. On a full cluster they stay due.
    pub async fn store(&self, storage: &Storage) -> Result<()> {
        let due = self.due(storage.clock.now().now_ms());
        if due.is_empty() {
            return Ok(());
        }
        let entries = due.iter().map(|(key, last_ms)| (key.clone().into_bytes(), encode(last_ms))).collect();
        match object(storage).operate(OpBuilder::new().omap_set(entries).full_try()).await {
            Err(failure) if failure.error.kind == ErrorKind::Full => return Ok(()),
            outcome => drop(outcome?),
        }
        let mut uses = self.uses();
        for (key, last_ms) in due {
            uses.entry(key).and_modify(|found| found.stored_ms = last_ms);
        }
        Ok(())
    }
}

fn object(storage: &Storage) -> Object {
    storage.pools.meta.object("key-usage")
}

/// The stored last use of each key, in milliseconds since 1970.
async fn last_uses(storage: &Storage) -> Result<BTreeMap<String, u64>> {
    let entries = unless_missing(all_entries(&object(storage), b"").await)?.unwrap_or_default();
    entries.iter().map(|(key, value)| Ok((String::from_utf8_lossy(key).into_owned(), decode(value)?))).collect()
}

/// Gives each key its stored last use.
pub(crate) async fn add_last_uses(storage: &Storage, keys: &mut [ListedKey]) -> Result<()> {
    for keys in keys.chunks_mut(BATCH_MAX) {
        let names: Vec<_> = keys.iter().map(|key| key.access_key.clone()).collect();
        let uses = unless_missing(object(storage).omap_values(names).await)?.unwrap_or_default();
        for key in keys {
            let used_ms = uses.get(key.access_key.as_bytes()).map(|value| decode::<u64>(value)).transpose()?;
            // An earlier key may have had the same id.
            key.last_used_ms = used_ms.filter(|used_ms| *used_ms >= key.created_ms);
        }
    }
    Ok(())
}

/// Removes the entries of keys that no longer exist.
pub(crate) async fn prune(storage: &Storage) -> Result<()> {
    let mut unused = last_uses(storage).await?;
    for key in crate::administration::keys::all_keys(storage).await? {
        unused.remove(&key.access_key);
    }
    let unused: Vec<String> = unused.into_keys().collect();
    for keys in unused.chunks(BATCH_MAX) {
        object(storage).omap_remove(keys.to_vec()).await?;
    }
    Ok(())
}

pub(crate) struct UsageWriter {
    gateway: Arc<Gateway>,
    pruned: Time,
}

impl UsageWriter {
    pub fn new(gateway: Arc<Gateway>) -> Self {
        Self { gateway, pruned: boot_clock_now() }
    }
}

impl Worker for UsageWriter {
    fn name(&self) -> &'static str {
        "key-usage"
    }

    fn work(&mut self) -> BoxFuture<'_, Result<Progress>> {
        Box::pin(async move {
            let storage = &self.gateway.storage;
            self.gateway.access.keys.usage.store(storage).await?;
            if boot_clock_now().since(self.pruned) >= PRUNE_INTERVAL {
                self.pruned = boot_clock_now();
                prune(storage).await?;
            }
            Ok(Progress::Idle(WRITE_INTERVAL))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_uses_of_removed_keys_are_pruned() {
        let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
        let s3 = crate::Administration::open(cluster.connect().await.unwrap()).await.unwrap();
        let (_, key) = s3.provide_user("ada").await.unwrap();
        let storage = &s3.gateway.storage;
        let usage = KeyUsage::default();
        for access_key in [key.access.as_str(), "removed"] {
            usage.note(access_key, key.created_ms);
        }
        usage.store(storage).await.unwrap();
        assert_eq!(last_uses(storage).await.unwrap().len(), 2);
        prune(storage).await.unwrap();
        assert_eq!(last_uses(storage).await.unwrap(), BTreeMap::from([(key.access, key.created_ms)]));
    }

    #[test]
    fn a_later_use_is_stored_once_the_resolution_has_passed() {
        let usage = KeyUsage::default();
        let first = 5 * RESOLUTION_MS;
        usage.note("AK", first);
        assert_eq!(usage.due(first), [("AK".to_owned(), first)]);
        usage.uses().get_mut("AK").unwrap().stored_ms = first;
        assert_eq!(usage.due(2 * first), []);
        usage.note("AK", first + 1);
        assert_eq!(usage.due(first + RESOLUTION_MS - 1), []);
        assert_eq!(usage.due(first + RESOLUTION_MS), [("AK".to_owned(), first + 1)]);
        assert_eq!(encode(&300_u64), b"\x01\xac\x02"[..]);
    }
}
