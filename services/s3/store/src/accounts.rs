//! IAM accounts as they are stored, in the same table as the users.
//!
//! ```text
//! a<account>00<record>   one entity of `Account::records`: a version byte, then JSON
//! v<account>             the account's revision: random bytes that every change replaces
//! i<access>              the account that has an IAM user with this access key
//! n<number>              the account that has this number; only in partitions
//! ```
//! Released gateways do not read these keys, so they refuse IAM users and session tokens as unknown.

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use client::{
    Error, Result,
    classes::s3_index::{decode, encode},
};
use futures::future::BoxFuture;
use s3_policy::{Account, CLUSTER_ACCOUNT, account_in, is_account_number, with_account};
use telemetry::clock::boot_clock_now;
use types::Time;

use crate::{
    directory::{ATTEMPTS_MAX, Claim, Directory, contended, record_key},
    objects::records::random,
    table::{Change, Entries},
    users::{random_bytes, user_key},
};

/// The version of an entity's record.
const RECORD_VERSION: u8 = 1;
/// Bytes of all records of an account.
const ACCOUNT_BYTES_MAX: usize = 8 << 20;
const ACCESS_KEY_BYTES_MAX: usize = 128;
/// Cached accounts. The cache is cleared when it is full.
const CACHED_MAX: usize = 10_000;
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

impl Stored {
    /// Adds the account's entries to the `removed` ones, and requires that they are unchanged.
    pub(crate) fn add_to_removal(&self, name: &str, change: Change, removed: &mut Entries) -> Change {
        removed.extend(entries(name, &self.account));
        change.if_equal(revision_key(name), self.revision.clone()).remove([revision_key(name)])
    }

    /// Adds the account's entries to `old`, and to `new` those of the account after it has taken over the `exported`
    /// entities. An exported entity replaces one with its name. An administrator stays one.
    pub(crate) fn add_to_merge(
        &self,
        name: &str,
        exported: &Entries,
        change: Change,
        [old, new]: [&mut Entries; 2],
    ) -> Result<Change> {
        let own = entries(name, &self.account);
        let mut both = own.clone();
        both.extend(exported.clone());
        both.retain(|key, _| key.starts_with(&record_prefix(name)));
        let mut account = decode_account(name, &both)?;
        account.settings.is_admin |= self.account.settings.is_admin;
        let mut seen = HashSet::new();
        if let Some((_, key)) = account.keys().find(|(_, key)| !seen.insert(&key.access)) {
            return Err(Error::exists(format!("another IAM user has the access key `{}`", key.access)));
        }
        old.extend(own);
        new.extend(entries(name, &account));
        new.insert(revision_key(name), new_revision()?);
        Ok(change.if_equal(revision_key(name), self.revision.clone()))
    }
}

#[derive(Debug)]
pub struct Accounts {
    directory: Directory,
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
fn entries(name: &str, account: &Account) -> Entries {
    let prefix = record_prefix(name);
    let record = |(key, json): (String, Vec<u8>)| {
        ([&prefix, key.as_bytes()].concat(), Bytes::from([&[RECORD_VERSION], json.as_slice()].concat()))
    };
    let keys = account.keys().map(|(_, key)| (index_key(&key.access), encode(&name)));
    let number = account.number.as_ref().map(|number| (record_key(b'n', number), encode(&name)));
    account.records().into_iter().map(record).chain(keys).chain(number).collect()
}

/// Every key of `entries` begins with the account's [`record_prefix`].
fn decode_account(name: &str, entries: &Entries) -> Result<Account> {
    let damaged = |cause: String| Error::damaged(format!("read the IAM account `{name}`: {cause}"));
    let prefix = record_prefix(name);
    let mut records = Vec::new();
    for (key, value) in entries {
        match (std::str::from_utf8(&key[prefix.len()..]), value.split_first()) {
            (Ok(key), Some((&RECORD_VERSION, json))) => records.push((key, json)),
            _ => return Err(damaged("a record has an unknown version".to_owned())),
        }
    }
    Account::from_records(name, records.into_iter()).map_err(damaged)
}

/// A random number without a leading zero. `None` for an account whose name serves as its number.
fn new_number(name: &str) -> Result<Option<String>> {
    const LOWEST: u64 = 100_000_000_000;
    Ok((!is_account_number(name)).then_some((LOWEST + random()? % (9 * LOWEST)).to_string()))
}

/// What a partition stores for the account of a new user.
pub(crate) fn first_entries(name: &str) -> Result<Entries> {
    let mut account = Account::default();
    account.number = new_number(name)?;
    let mut entries = entries(name, &account);
    entries.insert(revision_key(name), new_revision()?);
    Ok(entries)
}

fn size_of(entries: &Entries) -> usize {
    entries.iter().map(|(key, value)| key.len() + value.len()).sum()
}

fn new_revision() -> Result<Bytes> {
    Ok(Bytes::copy_from_slice(&random_bytes::<16>()?))
}

impl Accounts {
    pub(crate) fn new(directory: Directory) -> Self {
        Self { directory, cache: Mutex::default(), generation: AtomicU64::new(0) }
    }

    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Invalidates everything that was derived from accounts or keys.
    pub fn note_change(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
    }

    async fn revision(&self, name: &str) -> Result<Bytes> {
        Ok(self.directory.record(b'v', name).await?.unwrap_or_default())
    }

    /// Replaces an account number, alone or in an ARN, with the account's name. Other text stays as it is.
    pub fn by_name<'a>(&'a self, text: &'a str) -> BoxFuture<'a, Result<String>> {
        Box::pin(async move {
            let number = account_in(text);
            if is_account_number(number)
                && let Some(name) = self.directory.find(Claim::Number(number)).await?.get(&record_key(b'n', number))
            {
                return Ok(with_account(text, &decode::<String>(name)?));
            }
            Ok(text.to_owned())
        })
    }

    /// Gives an account a number unless it has one. The table must be partitioned.
    pub fn assign_number<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            assert!(self.directory.table.is_partitioned(), "older gateways cannot read an account with a number");
            let number = new_number(name)?;
            let assign = |account: &mut Account| {
                account.number = account.number.take().or_else(|| number.clone());
                Ok(())
            };
            self.change(name, async { Ok(()) }, assign).await?
        })
    }

    /// The account that has an IAM user with this key.
    pub async fn owner_of_key(&self, access: &str) -> Result<Option<String>> {
        if access.len() > ACCESS_KEY_BYTES_MAX {
            return Ok(None);
        }
        self.directory
            .find(Claim::AccessKey(access))
            .await?
            .remove(&index_key(access))
            .as_deref()
            .map(decode)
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
            let mut revision = self.revision(name).await?;
            if let Some(stored) = cached.filter(|stored| stored.revision == revision) {
                return Ok(stored);
            }
            for _ in 0..ATTEMPTS_MAX {
                let mut entries = Entries::new();
                if !revision.is_empty() {
                    entries = self.directory.section(b'a', name).await?;
                    let before = std::mem::replace(&mut revision, self.revision(name).await?);
                    if before != revision {
                        continue;
                    }
                }
                let account = decode_account(name, &entries)?;
                return Ok(Arc::new(Stored { revision, account }));
            }
            Err(contended(name))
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
        Err(contended(name))
    }

    /// False when the account has changed since `stored`.
    fn commit<'a>(&'a self, name: &'a str, stored: &'a Stored, account: &'a Account) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let (old, mut new) = (entries(name, &stored.account), entries(name, account));
            let (old_size, new_size) = (size_of(&old), size_of(&new));
            if new_size > old_size + RESERVE_GROWTH_MAX && new_size > ACCOUNT_BYTES_MAX {
                return Err(Error::invalid("the IAM entities of an account may have at most 8 MiB"));
            }
            let mut change = Change::default().if_equal(revision_key(name), stored.revision.clone());
            if name != CLUSTER_ACCOUNT {
                change = change.if_present(user_key(name));
            }
            // A quota, or a policy of an existing entity, can stop the writes that fill the cluster.
            let is_remedy = name == CLUSTER_ACCOUNT
                || account.settings != stored.account.settings
                || new.keys().all(|key| old.contains_key(key));
            let mut written = new.clone();
            written.retain(|key, value| old.get(key) != Some(value));
            if (is_remedy || new_size <= old_size + RESERVE_GROWTH_MAX) && size_of(&written) <= RESERVE_BYTES_MAX {
                change = change.use_reserve();
            }
            new.insert(revision_key(name), new_revision()?);
            let is_committed = self.directory.commit(name, change, &old, &new).await?;
            if !is_committed && name != CLUSTER_ACCOUNT && self.directory.record(b'u', name).await?.is_none() {
                return Err(Error::not_found(format!("user `{name}` does not exist")));
            }
            Ok(is_committed)
        })
    }

    /// Removes the cluster-wide policies of the user `name`, unless that user exists.
    pub(crate) fn unenroll<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let record = [record_prefix(CLUSTER_ACCOUNT), Account::enrollment_record(name).into_bytes()].concat();
            let revision = revision_key(CLUSTER_ACCOUNT);
            for _ in 0..ATTEMPTS_MAX {
                let old = self.directory.values(CLUSTER_ACCOUNT, vec![record.clone(), revision.clone()]).await?;
                if !old.contains_key(&record) || self.directory.record(b'u', name).await?.is_some() {
                    return Ok(());
                }
                let change = Change::default().if_equal(revision.clone(), old.get(&revision).cloned()).use_reserve();
                let new = Entries::from([(revision.clone(), new_revision()?)]);
                if self.directory.commit(CLUSTER_ACCOUNT, change, &old, &new).await? {
                    return Ok(());
                }
            }
            Err(contended(name))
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
        account.number = Some("123456789012".to_owned());
        let stored = entries("ada", &account);
        assert_eq!(stored[b"aada\0number/".as_slice()], b"\x01\"123456789012\""[..]);
        assert_eq!(stored[b"n123456789012".as_slice()], b"\x01\x03ada"[..]);
    }
}
