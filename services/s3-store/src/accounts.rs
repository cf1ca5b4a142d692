//! IAM accounts as they are stored, in the same object as the users.
//!
//! ```text
//! a<account>00<record>   one entity of `Account::records`: a version byte, then JSON
//! v<account>             the account's revision: random bytes that every change replaces
//! i<access>              the account that has an IAM user with this access key
//! s                      the key that seals session tokens
//! ```
//! Released gateways do not read these keys, so they refuse IAM users and session tokens as unknown.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use client::{
    Comparison, Error, Object, OpBuilder, Result,
    classes::s3_index::{decode, encode},
};
use futures::future::BoxFuture;
use s3_policy::{Account, CLUSTER_ACCOUNT};
use telemetry::clock::boot_clock_now;
use types::Time;

use crate::{
    pools::all_entries,
    users::{random_bytes, user_key},
};

/// The version of an entity's record.
const RECORD_VERSION: u8 = 1;
/// Bytes of all records of an account.
const ACCOUNT_BYTES_MAX: usize = 8 << 20;
const ACCESS_KEY_BYTES_MAX: usize = 128;
/// Cached accounts. The cache is cleared when it is full.
const CACHED_MAX: usize = 10_000;
/// Attempts to read or change an account that other gateways keep changing.
const ATTEMPTS_MAX: usize = 32;
/// A change that adds fewer bytes, such as deactivating a key, may use the reserve of a full cluster.
const RESERVE_GROWTH_MAX: usize = 16;
/// Bytes of a change that uses the reserve.
const RESERVE_BYTES_MAX: usize = 128 << 10;

/// An account at one revision.
#[derive(Debug)]
pub struct Stored {
    /// Empty when the account has never been changed.
    revision: Bytes,
    pub account: Account,
}

#[derive(Debug)]
pub struct Accounts {
    object: Object,
    cache: Mutex<HashMap<String, (Time, Arc<Stored>)>>,
    /// Counts this gateway's changes, so that caches of derived data can show them at once.
    generation: AtomicU64,
}

fn record_prefix(account: &str) -> Vec<u8> {
    [b"a", account.as_bytes(), b"\0"].concat()
}

fn revision_key(account: &str) -> Vec<u8> {
    [b"v", account.as_bytes()].concat()
}

pub(crate) fn index_key(access: &str) -> Vec<u8> {
    [b"i", access.as_bytes()].concat()
}

/// Everything that is stored for an account, except its revision.
fn entries(name: &str, account: &Account) -> BTreeMap<Vec<u8>, Bytes> {
    let prefix = record_prefix(name);
    let record = |(key, json): (String, Vec<u8>)| {
        ([&prefix, key.as_bytes()].concat(), Bytes::from([&[RECORD_VERSION], json.as_slice()].concat()))
    };
    let keys = account.keys().map(|(_, key)| (index_key(&key.access), encode(&name)));
    account.records().into_iter().map(record).chain(keys).collect()
}

fn size_of(entries: &BTreeMap<Vec<u8>, Bytes>) -> usize {
    entries.iter().map(|(key, value)| key.len() + value.len()).sum()
}

fn new_revision() -> Result<Bytes> {
    Ok(Bytes::copy_from_slice(&random_bytes::<16>()?))
}

impl Accounts {
    /// `object` holds the users.
    pub fn new(object: Object) -> Self {
        Self { object, cache: Mutex::default(), generation: AtomicU64::new(0) }
    }

    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Invalidates everything that was derived from accounts or keys.
    pub fn note_change(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
    }

    async fn value(&self, key: Vec<u8>) -> Result<Bytes> {
        Ok(self.object.omap_values([key]).await?.into_values().next().unwrap_or_default())
    }

    /// The account that has an IAM user with this key.
    pub async fn owner_of_key(&self, access: &str) -> Result<Option<String>> {
        if access.len() > ACCESS_KEY_BYTES_MAX {
            return Ok(None);
        }
        Some(self.value(index_key(access)).await?)
            .filter(|bytes| !bytes.is_empty())
            .map(|bytes| decode(&bytes))
            .transpose()
    }

    /// An account as it is now. One that does not exist is empty.
    pub async fn load(&self, name: &str) -> Result<Arc<Stored>> {
        self.recent(name, Duration::ZERO).await
    }

    /// An account as it was at most `age` ago.
    pub async fn recent(&self, name: &str, age: Duration) -> Result<Arc<Stored>> {
        if name.len() > crate::users::NAME_BYTES_MAX {
            return Err(Error::invalid("invalid account: expected at most 64 characters"));
        }
        let (now, lock) = (boot_clock_now(), || self.cache.lock().unwrap_or_else(PoisonError::into_inner));
        let cached = lock().get(name).cloned();
        let stored = match cached {
            Some((at, stored)) if now.since(at) < age => return Ok(stored),
            cached => self.read(name, cached.map(|(_, stored)| stored)).await?,
        };
        let mut cache = lock();
        if cache.len() >= CACHED_MAX {
            cache.clear();
        }
        cache.insert(name.to_owned(), (now, Arc::clone(&stored)));
        Ok(stored)
    }

    fn read<'a>(&'a self, name: &'a str, cached: Option<Arc<Stored>>) -> BoxFuture<'a, Result<Arc<Stored>>> {
        Box::pin(async move {
            let mut revision = self.value(revision_key(name)).await?;
            if let Some(stored) = cached.filter(|stored| stored.revision == revision) {
                return Ok(stored);
            }
            let prefix = record_prefix(name);
            let damaged = |cause: String| Error::damaged(format!("read the IAM account `{name}`: {cause}"));
            for _ in 0..ATTEMPTS_MAX {
                let mut entries = Vec::new();
                if !revision.is_empty() {
                    entries = all_entries(&self.object, &prefix).await?;
                    let before = std::mem::replace(&mut revision, self.value(revision_key(name)).await?);
                    if before != revision {
                        continue;
                    }
                }
                let mut records = Vec::new();
                for (key, value) in &entries {
                    match (std::str::from_utf8(&key[prefix.len()..]), value.split_first()) {
                        (Ok(key), Some((&RECORD_VERSION, json))) => records.push((key, json)),
                        _ => return Err(damaged("a record has an unknown version".to_owned())),
                    }
                }
                let account = Account::from_records(name, records.into_iter()).map_err(damaged)?;
                return Ok(Arc::new(Stored { revision, account }));
            }
            Err(Error::retry(format!("the IAM account `{name}` is being changed concurrently")))
        })
    }

    /// Applies `change` atomically. It may be called several times. `gate` is awaited before anything is written.
    pub async fn change<T, E>(
        &self,
        name: &str,
        gate: impl Future<Output = Result<()>>,
        change: impl Fn(&mut Account) -> std::result::Result<T, E>,
    ) -> Result<std::result::Result<T, E>> {
        let mut gate = Some(gate);
        for _ in 0..ATTEMPTS_MAX {
            let stored = self.load(name).await?;
            let mut account = stored.account.clone();
            let outcome = change(&mut account);
            if outcome.is_err() || account == stored.account {
                return Ok(outcome);
            }
            if let Some(gate) = gate.take() {
                gate.await?;
            }
            let committed = self.commit(name, &stored, &account).await;
            self.cache.lock().unwrap_or_else(PoisonError::into_inner).remove(name);
            self.note_change();
            if committed? {
                return Ok(outcome);
            }
        }
        Err(Error::retry(format!("the IAM account `{name}` is being changed concurrently")))
    }

    /// False when the account has changed since `stored`.
    fn commit<'a>(&'a self, name: &'a str, stored: &'a Stored, account: &'a Account) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let (old, mut new) = (entries(name, &stored.account), entries(name, account));
            let (old_size, new_size) = (size_of(&old), size_of(&new));
            if new_size > old_size + RESERVE_GROWTH_MAX && new_size > ACCOUNT_BYTES_MAX {
                return Err(Error::invalid("the IAM entities of an account may have at most 8 MiB"));
            }
            let removed: Vec<Vec<u8>> = old.keys().filter(|key| !new.contains_key(*key)).cloned().collect();
            new.retain(|key, value| old.get(key) != Some(value));
            new.insert(revision_key(name), new_revision()?);
            let mut operation =
                OpBuilder::new().compare_omap(revision_key(name), Comparison::Equal, stored.revision.clone());
            if name != CLUSTER_ACCOUNT {
                operation = operation.compare_omap(user_key(name), Comparison::NotEqual, Bytes::new());
            }
            // A quota, or a policy of an existing entity, can stop the writes that fill the cluster.
            let is_remedy = name == CLUSTER_ACCOUNT
                || account.settings != stored.account.settings
                || new.keys().all(|key| old.contains_key(key) || *key == revision_key(name));
            if (is_remedy || new_size <= old_size + RESERVE_GROWTH_MAX) && size_of(&new) <= RESERVE_BYTES_MAX {
                operation = operation.use_reserve();
            }
            match self.object.operate(operation.omap_set(new).omap_remove(removed).full_try()).await {
                Ok(_) => Ok(true),
                Err(failure) if failure.step == Some(0) => Ok(false),
                Err(failure) if failure.step == Some(1) && name != CLUSTER_ACCOUNT => {
                    Err(Error::not_found(format!("user `{name}` does not exist")))
                }
                Err(failure) => Err(failure.error),
            }
        })
    }

    /// Removes everything that IAM has for an account, and the omap keys `also`. The same transaction stores `set`.
    pub fn remove<'a>(
        &'a self,
        name: &'a str,
        also: Vec<Vec<u8>>,
        set: BTreeMap<Vec<u8>, Bytes>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            for _ in 0..ATTEMPTS_MAX {
                let (stored, cluster) = (self.load(name).await?, self.load(CLUSTER_ACCOUNT).await?);
                let mut removed: BTreeSet<Vec<u8>> = entries(name, &stored.account).into_keys().collect();
                removed.extend(also.iter().cloned().chain([revision_key(name)]));
                let mut operation = OpBuilder::new()
                    .compare_omap(revision_key(name), Comparison::Equal, stored.revision.clone())
                    .compare_omap(revision_key(CLUSTER_ACCOUNT), Comparison::Equal, cluster.revision.clone());
                if !set.is_empty() {
                    operation = operation.omap_set(set.clone());
                }
                if cluster.account.has_user(name) {
                    removed.insert(
                        [record_prefix(CLUSTER_ACCOUNT), Account::enrollment_record(name).into_bytes()].concat(),
                    );
                    operation = operation.omap_set(BTreeMap::from([(revision_key(CLUSTER_ACCOUNT), new_revision()?)]));
                }
                if removed.iter().map(Vec::len).sum::<usize>() <= RESERVE_BYTES_MAX {
                    operation = operation.use_reserve();
                }
                match self.object.operate(operation.omap_remove(removed).full_try()).await {
                    Err(failure) if matches!(failure.step, Some(0 | 1)) => {}
                    outcome => return outcome.map(drop).map_err(|failure| failure.error),
                }
            }
            Err(Error::retry(format!("the IAM account `{name}` is being changed concurrently")))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_keys_are_fixed() {
        let mut account = Account::default();
        account.settings.is_admin = true;
        let (key, value) = entries("ada", &account).pop_first().unwrap();
        assert_eq!(key, b"aada\0settings/");
        assert!(value.starts_with(b"\x01{\"is_admin\":true,"));
        assert_eq!((revision_key("ada"), index_key("AK")), (b"vada".to_vec(), b"iAK".to_vec()));
    }
}
