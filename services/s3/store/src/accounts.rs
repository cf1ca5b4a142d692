//! IAM accounts as they are stored, in the same table as the users.
//!
//! ```text
//! a<account>00<record>   one entity of `Account::records`: a version byte, then JSON
//! v<account>             the account's revision: random bytes that every change replaces
//! i<access>              the account that has an IAM user with this access key
//! n<number>              the account that has this number; only in partitions
//! ```
//! Since release 6, the account's [`Size`] follows the revision, and the IAM user's name follows the account of a key.
//! With these, the use, creation and removal of one key load no other IAM user (decision 0603).
//!
//! Released gateways do not read these keys, so they refuse IAM users and session tokens as unknown.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use client::{
    Error, Result,
    classes::s3_index::{decode, decode_with_rest, encode},
};
use futures::future::BoxFuture;
use s3_policy::{Account, CLUSTER_ACCOUNT, account_in, is_account_number, with_account};
use telemetry::clock::boot_clock_now;
use types::{Backoff, Seed, Time};

use crate::{
    directory::{ATTEMPTS_MAX, Claim, Directory, SCHEMA, contended, record_key},
    fills::{Fills, Lookup},
    objects::records::{random, successor},
    table::{Change, Entries, name_in, with_prefix},
    users::{random_bytes, user_key},
};

/// The version of an entity's record.
const RECORD_VERSION: u8 = 1;
/// Bytes of all records of an account. A restore stores them in one operation.
const ACCOUNT_BYTES_MAX: usize = 16 << 20;
const REVISION_BYTES: usize = 16;
/// For a cached account whose revision the caller compares.
const ANY_AGE: Duration = Duration::from_secs(86_400);
const ACCESS_KEY_BYTES_MAX: usize = 128;
/// Cached accounts. The cache is cleared when it is full.
const CACHED_MAX: usize = 10_000;
/// A change that adds fewer bytes, such as deactivating a key, may use the reserve of a full cluster.
const RESERVE_GROWTH_MAX: usize = 16;
/// Bytes of a change that uses the reserve.
const RESERVE_BYTES_MAX: usize = 128 << 10;
/// Records in one read of a search through all accounts.
const SEARCH_PAGE_RECORDS: usize = 512;
/// Changes that retry at once collide again.
const RETRIES: Backoff = Backoff::new(Duration::from_millis(16), Duration::from_millis(256));

/// The number of an account's IAM users, and the bytes of its [`entries`].
type Size = (usize, usize);

#[derive(Debug, Clone, Copy)]
enum Part {
    Whole,
    WithoutUsers,
}

#[derive(Debug, Default)]
struct Cache {
    /// With the time before the read.
    entries: Mutex<HashMap<String, (Time, Arc<Stored>)>>,
    fills: Fills,
}

impl Cache {
    fn entries(&self) -> MutexGuard<'_, HashMap<String, (Time, Arc<Stored>)>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The name of an account, and the account.
pub type Holder = (String, Arc<Stored>);

/// An account at one revision.
#[derive(Debug)]
pub struct Stored {
    /// Empty when the account has never been changed.
    revision: Bytes,
    pub account: Account,
}

impl Stored {
    /// The size of the whole account, unless its last change has not recorded that.
    fn recorded_size(&self) -> Result<Option<Size>> {
        self.revision.get(REVISION_BYTES..).filter(|rest| !rest.is_empty()).map(decode).transpose()
    }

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
        let mut account = decode_into(None, name, &both)?;
        account.settings.is_admin |= self.account.settings.is_admin;
        let mut seen = HashSet::new();
        if let Some((_, key)) = account.keys().find(|(_, key)| !seen.insert(&key.access)) {
            return Err(Error::exists(format!("another IAM user has the access key `{}`", key.access)));
        }
        old.extend(own);
        new.extend(entries(name, &account));
        // The exported entries of keys may name their users.
        for (key, value) in new.iter_mut().filter(|(key, _)| key[0] == b'i') {
            *value = exported.get(key).filter(|longer| longer.starts_with(value)).unwrap_or(value).clone();
        }
        new.insert(revision_key(name), new_revision()?);
        Ok(change.if_equal(revision_key(name), self.revision.clone()))
    }
}

#[derive(Debug)]
pub struct Accounts {
    directory: Directory,
    /// By [`Part`].
    caches: [Cache; 2],
    /// Counts this gateway's changes, so that caches of derived data can show them at once.
    generation: AtomicU64,
}

fn record_prefix(account: &str) -> Vec<u8> {
    [b"a", account.as_bytes(), b"\0"].concat()
}

fn user_record(account: &str, user: &str) -> Vec<u8> {
    [&record_prefix(account), Account::USER_RECORDS.as_bytes(), user.as_bytes()].concat()
}

/// Appends the name of its IAM user to the entry of each key.
fn add_hints(name: &str, account: &Account, entries: &mut Entries) {
    for (user, keys) in account.keys_by_user() {
        entries.extend(keys.iter().map(|key| (index_key(&key.access), [encode(&name), encode(&user)].concat().into())));
    }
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
fn decode_into(account: Option<Account>, name: &str, entries: &Entries) -> Result<Account> {
    let damaged = |cause: String| Error::damaged(format!("read the IAM account `{name}`: {cause}"));
    let prefix = record_prefix(name);
    let mut records = Vec::new();
    for (key, value) in entries {
        match (std::str::from_utf8(&key[prefix.len()..]), value.split_first()) {
            (Ok(key), Some((&RECORD_VERSION, json))) => records.push((key, json)),
            _ => return Err(damaged("a record has an unknown version".to_owned())),
        }
    }
    match account {
        Some(account) => account.with_records(records.into_iter()),
        None => Account::from_records(name, records.into_iter()),
    }
    .map_err(damaged)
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
    Ok(Bytes::copy_from_slice(&random_bytes::<REVISION_BYTES>()?))
}

impl Accounts {
    pub(crate) fn new(directory: Directory) -> Self {
        Self { directory, caches: Default::default(), generation: AtomicU64::new(0) }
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

    /// The account that has an IAM user with this key, loaded with at least that user.
    pub fn holder_of_key<'a>(&'a self, access: &'a str) -> BoxFuture<'a, Result<Option<Holder>>> {
        Box::pin(async move {
            if access.len() > ACCESS_KEY_BYTES_MAX {
                return Ok(None);
            }
            let found = self.directory.find(Claim::AccessKey(access)).await?.remove(&index_key(access));
            let Some(entry) = found else { return Ok(None) };
            let (name, hint) = decode_with_rest::<String>(&entry)?;
            if !hint.is_empty() {
                let stored = self.load_with_user(&name, &decode::<String>(hint)?).await?;
                // An earlier program renames a user without changing the hint.
                if stored.account.keys().any(|(_, key)| key.access == access) {
                    return Ok(Some((name, stored)));
                }
            }
            self.load(&name).await.map(|stored| Some((name, stored)))
        })
    }

    /// An account as it is now. One that does not exist is empty.
    pub async fn load(&self, name: &str) -> Result<Arc<Stored>> {
        self.cached(name, Part::Whole, Duration::ZERO).await
    }

    /// An account without its IAM users, as it was at most `age` ago.
    pub async fn without_users(&self, name: &str, age: Duration) -> Result<Arc<Stored>> {
        self.cached(name, Part::WithoutUsers, age).await
    }

    /// Reads `limit` IAM users from the position `from`, which is empty at first. Returns an account of only those whose
    /// records contain `text`, and the next position.
    pub async fn users_page(
        &self,
        name: &str,
        from: Vec<u8>,
        limit: usize,
        text: &str,
    ) -> Result<(Account, Option<Vec<u8>>)> {
        let all = with_prefix(&user_record(name, ""));
        let mut found =
            self.directory.table.scan(SCHEMA.partition_of(name), all.start.max(from)..all.end, limit).await?;
        let next = found.last_key_value().filter(|_| found.len() == limit).map(|(last, _)| successor(last));
        found.retain(|_, record| String::from_utf8_lossy(record).contains(text));
        Ok((decode_into(None, name, &found)?, next))
    }

    /// Searches all accounts for IAM users whose records contain `text`. `select` gets each as an account of that one
    /// user, with the account's name. Returns the first `limit` selected items, by account and IAM user.
    pub async fn search_users<T>(
        &self,
        text: &str,
        limit: usize,
        select: impl Fn(&str, &Account) -> Vec<T>,
    ) -> Result<Vec<T>> {
        let table = &self.directory.table;
        loop {
            let (was_partitioned, mut found) = (table.is_partitioned(), BTreeMap::new());
            // The single object has the records of all partitions.
            for partition in table.partitions().take(if was_partitioned { usize::MAX } else { 1 }) {
                let (all, mut count) = (with_prefix(b"a"), 0);
                let mut next = Some(with_prefix(&record_prefix(CLUSTER_ACCOUNT)).end);
                while let Some(from) = next.filter(|_| count < limit) {
                    let page = table.scan(partition, from..all.end.clone(), SEARCH_PAGE_RECORDS).await?;
                    let last = page.last_key_value().filter(|_| page.len() == SEARCH_PAGE_RECORDS);
                    next = last.map(|(last, _)| successor(last));
                    for (key, record) in page {
                        let name = String::from_utf8_lossy(name_in(&key));
                        if key.starts_with(&user_record(&name, "")) && String::from_utf8_lossy(&record).contains(text) {
                            let items = select(&name, &decode_into(None, &name, &[(key.clone(), record)].into())?);
                            count += items.len();
                            found.insert(key, items);
                        }
                    }
                }
            }
            if was_partitioned == table.is_partitioned() {
                return Ok(found.into_values().flatten().take(limit).collect());
            }
        }
    }

    /// An account as it is now, with no other IAM user than the named one.
    fn load_with_user<'a>(&'a self, name: &'a str, user: &'a str) -> BoxFuture<'a, Result<Arc<Stored>>> {
        Box::pin(async move {
            let keys = vec![revision_key(name), user_record(name, &user.to_ascii_lowercase())];
            for attempt in 0..ATTEMPTS_MAX {
                let rest = self.without_users(name, if attempt == 0 { ANY_AGE } else { Duration::ZERO }).await?;
                let mut found = self.directory.values(name, keys.clone()).await?;
                let revision = found.remove(&revision_key(name)).unwrap_or_default();
                if revision == rest.revision {
                    let account = decode_into(Some(rest.account.clone()), name, &found)?;
                    return Ok(Arc::new(Stored { revision, account }));
                }
            }
            Err(contended(name))
        })
    }

    async fn cached(&self, name: &str, part: Part, age: Duration) -> Result<Arc<Stored>> {
        if name.len() > crate::users::NAME_BYTES_MAX {
            return Err(Error::invalid("invalid account: expected at most 64 characters"));
        }
        let (now, cache) = (boot_clock_now(), &self.caches[part as usize]);
        let entry = || cache.entries().get(name).cloned();
        let _fill = match cache.fills.look_up(name, || entry().filter(|(at, _)| now < *at + age)).await {
            Lookup::Hit((_, stored)) => return Ok(stored),
            Lookup::Miss(fill) => fill,
        };
        let began = boot_clock_now();
        let stored = self.read(name, part, entry().map(|(_, stored)| stored)).await?;
        let mut entries = cache.entries();
        if entries.len() >= CACHED_MAX {
            entries.clear();
        }
        entries.insert(name.to_owned(), (began, Arc::clone(&stored)));
        Ok(stored)
    }

    fn read<'a>(
        &'a self,
        name: &'a str,
        part: Part,
        cached: Option<Arc<Stored>>,
    ) -> BoxFuture<'a, Result<Arc<Stored>>> {
        Box::pin(async move {
            let mut revision = self.revision(name).await?;
            if let Some(stored) = cached.filter(|stored| stored.revision == revision) {
                return Ok(stored);
            }
            for _ in 0..ATTEMPTS_MAX {
                let mut entries = Entries::new();
                if !revision.is_empty() {
                    entries = match part {
                        Part::Whole => self.directory.section(b'a', name),
                        Part::WithoutUsers => self.directory.range(name, record_prefix(name)..user_record(name, "")),
                    }
                    .await?;
                    let before = std::mem::replace(&mut revision, self.revision(name).await?);
                    if before != revision {
                        continue;
                    }
                }
                let account = decode_into(None, name, &entries)?;
                return Ok(Arc::new(Stored { revision, account }));
            }
            Err(contended(name))
        })
    }

    /// Applies `change` atomically. It may be called several times. `gate` is awaited before the account changes.
    pub async fn change<T, E>(
        &self,
        name: &str,
        gate: impl Future<Output = Result<()>>,
        change: impl Fn(&mut Account) -> std::result::Result<T, E>,
    ) -> Result<std::result::Result<T, E>> {
        self.change_part(name, None, gate, change).await
    }

    /// Applies a change as [`Self::change`] does. If it concerns only the IAM user `user`, it may see no other user.
    pub async fn change_part<T, E>(
        &self,
        name: &str,
        user: Option<&str>,
        gate: impl Future<Output = Result<()>>,
        change: impl Fn(&mut Account) -> std::result::Result<T, E>,
    ) -> Result<std::result::Result<T, E>> {
        let (mut gate, mut retries) = (Some(gate), RETRIES.with_jitter(Seed(random()?)));
        for attempt in 0..ATTEMPTS_MAX {
            if attempt > 1 {
                platform::pause(retries.next_pause()).await;
            }
            let (stored, size) = self.load_for_change(name, user).await?;
            let mut account = stored.account.clone();
            let outcome = change(&mut account);
            let is_unchanged = account == stored.account;
            if outcome.is_err() || (is_unchanged && stored.revision.is_empty()) {
                return Ok(outcome);
            }
            // A change that repeats the stored value still replaces the revision, so that a late commit fails.
            if let Some(gate) = gate.take_if(|_| !is_unchanged) {
                gate.await?;
            }
            let committed = self.commit(name, &stored, size, &account).await;
            for cache in &self.caches {
                cache.entries().remove(name);
            }
            self.note_change();
            if committed? {
                return Ok(outcome);
            }
        }
        Err(contended(name))
    }

    /// Also returns the size of the whole account, if only a part was loaded.
    async fn load_for_change(&self, name: &str, user: Option<&str>) -> Result<(Arc<Stored>, Option<Size>)> {
        if let Some(user) = user.filter(|user| user.len() <= crate::users::NAME_BYTES_MAX) {
            let stored = self.load_with_user(name, user).await?;
            // The whole account refuses a user beyond the limit.
            if let Some(size) = stored.recorded_size()?.filter(|(users, _)| *users < Account::USERS_MAX) {
                return Ok((stored, Some(size)));
            }
        }
        Ok((self.load(name).await?, None))
    }

    /// False when the account has changed since `stored`.
    fn commit<'a>(
        &'a self,
        name: &'a str,
        stored: &'a Stored,
        size: Option<Size>,
        account: &'a Account,
    ) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let (mut old, mut new) = (entries(name, &stored.account), entries(name, account));
            let loaded = (stored.account.keys_by_user().len(), size_of(&old));
            let (old_users, old_size) = size.unwrap_or(loaded);
            let new_users = old_users.saturating_sub(loaded.0) + account.keys_by_user().len();
            let new_size = old_size.saturating_sub(loaded.1) + size_of(&new);
            if new_size > old_size + RESERVE_GROWTH_MAX && new_size > ACCOUNT_BYTES_MAX {
                return Err(Error::invalid("the IAM entities of an account may have at most 16 MiB"));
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
            let uses_reserve =
                (is_remedy || new_size <= old_size + RESERVE_GROWTH_MAX) && size_of(&written) <= RESERVE_BYTES_MAX;
            if uses_reserve {
                change = change.use_reserve();
            }
            let mut revision = new_revision()?;
            if self.directory.table.single.pool().cluster().map().daemons_support(types::Release::SIXTH) {
                revision = [revision, encode(&(new_users, new_size))].concat().into();
                add_hints(name, account, &mut new);
                // The first change also gives the earlier keys their hints, unless it must fit the reserve.
                if stored.recorded_size()?.is_some() || uses_reserve {
                    add_hints(name, &stored.account, &mut old);
                }
            }
            new.insert(revision_key(name), revision);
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
