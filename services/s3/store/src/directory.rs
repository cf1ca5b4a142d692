//! The table `users`, which holds users and IAM accounts, and its indexes.
//!
//! All records of a user are in the partition of its name, and change atomically. Partitions also have:
//!
//! ```text
//! o USER 00 ACCESS     empty              lists a key of the user
//! e ADDRESS 00 USER    empty              lists the user under its e-mail address in lower case
//! c ACCESS             partition, nonce   claims an access key; stored in the partition of this key
//! m NUMBER             partition, nonce   claims an account number, likewise
//! ```
//!
//! Invariants
//! 1. A record with an access key or an account number exists only while the claim names the record's partition.
//! 2. A claim without its record means nothing. A crash may leave one behind.
//! 3. A writer reads its partition's fence, claims, and commits if the fence is unchanged. A claim is revoked only
//!    after that fence has been replaced while the record was missing.

use std::collections::HashSet;

use bytes::Bytes;
use client::{
    Error, Pool, Result,
    classes::s3_index::{decode, encode},
};
use futures::future::BoxFuture;
use s3_policy::is_account_number;

use crate::{
    buckets::pair_key,
    objects::records::random,
    table::{Change, Entries, FENCE, Partition, Placed, Schema, Table, name_in, with_prefix},
    users::{Profile, UserKey},
};

/// Attempts of a change that meets concurrent changes.
pub(crate) const ATTEMPTS_MAX: usize = 32;

/// New claims whose records a commit compares, with up to three of its 64 sub-operations each. A restore or migration
/// with more reads them just before the commit.
const COMPARED_CLAIMS_MAX: usize = 16;

/// The last two barriers are the cluster-wide account, which a gateway loads for every signed request.
pub(crate) static SCHEMA: Schema =
    Schema { partitions: 16, letters: b"aikpruvx", place, barriers: &[b"u", b"k", b"v", b"a\0"] };

fn place(key: &[u8], value: &Bytes) -> Result<Placed> {
    let home = match key[0] {
        b'k' | b'x' => SCHEMA.partition_of(decode::<UserKey>(value)?.user),
        b'i' => SCHEMA.partition_of(decode::<String>(value)?),
        _ => SCHEMA.partition_of(name_in(key)),
    };
    let mut placed = vec![(home, key.to_vec(), value.clone())];
    placed.extend(index_key(key, value)?.map(|key| (home, key, Bytes::new())));
    placed.extend(Claim::of_record(key).map(|claim| (claim.partition(), claim.key(), encode(&(home.0, 0_u64)))));
    Ok(placed)
}

/// The key that lists a record.
fn index_key(key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>> {
    let name = String::from_utf8_lossy(&key[1..]);
    Ok(match key[0] {
        b'k' | b'x' => Some(pair_key(b'o', &decode::<UserKey>(value)?.user, &name)),
        b'p' => decode::<Profile>(value)?.email.map(|address| pair_key(b'e', &address.to_ascii_lowercase(), &name)),
        _ => None,
    })
}

fn with_indexes(records: &Entries) -> Result<Entries> {
    let mut entries = records.clone();
    for (key, value) in records {
        entries.extend(index_key(key, value)?.map(|key| (key, Bytes::new())));
    }
    Ok(entries)
}

pub(crate) fn record_key(letter: u8, name: &str) -> Vec<u8> {
    [&[letter], name.as_bytes()].concat()
}

pub(crate) fn contended(user: &str) -> Error {
    Error::retry(format!("the account `{user}` is being changed concurrently"))
}

/// A name that is unique across partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Claim<'a> {
    AccessKey(&'a str),
    /// A user name of 12 digits counts as a number.
    Number(&'a str),
}

impl<'a> Claim<'a> {
    fn of_record(key: &'a [u8]) -> Option<Self> {
        match (key[0], std::str::from_utf8(&key[1..])) {
            (b'i' | b'k' | b'x', Ok(access)) => Some(Self::AccessKey(access)),
            (b'n' | b'u', Ok(number)) if is_account_number(number) => Some(Self::Number(number)),
            _ => None,
        }
    }

    fn key(self) -> Vec<u8> {
        match self {
            Self::AccessKey(access) => record_key(b'c', access),
            Self::Number(number) => record_key(b'm', number),
        }
    }

    fn partition(self) -> Partition {
        SCHEMA.partition_of(self.key())
    }

    /// The keys of the records that may use the name.
    fn records(self) -> Vec<Vec<u8>> {
        match self {
            Self::AccessKey(access) => b"ikx".map(|letter| record_key(letter, access)).into(),
            Self::Number(number) => b"nu".map(|letter| record_key(letter, number)).into(),
        }
    }

    fn if_unused(self, change: Change) -> Change {
        self.records().into_iter().fold(change, |change, key| change.if_equal(key, None))
    }

    fn in_use(self) -> Error {
        Error::exists(match self {
            Self::AccessKey(access) => format!("access key `{access}` already exists"),
            Self::Number(number) => format!("account id `{number}` already exists"),
        })
    }
}

fn claims(records: &Entries) -> HashSet<Claim<'_>> {
    records.keys().filter_map(|key| Claim::of_record(key)).collect()
}

fn holder(claim: &[u8]) -> Result<Partition> {
    decode::<(u8, u64)>(claim).map(|(partition, _)| Partition(partition))
}

#[derive(Debug, Clone)]
pub(crate) struct Directory {
    pub table: Table,
}

impl Directory {
    pub fn new(pool: &Pool) -> Self {
        Self { table: Table::new(pool, "users", &SCHEMA) }
    }

    pub fn values(&self, user: &str, keys: Vec<Vec<u8>>) -> BoxFuture<'_, Result<Entries>> {
        self.table.values(SCHEMA.partition_of(user), keys)
    }

    /// The record whose key is `letter` and the user's name.
    pub async fn record(&self, letter: u8, user: &str) -> Result<Option<Bytes>> {
        self.table.value(SCHEMA.partition_of(user), record_key(letter, user)).await
    }

    /// The entries whose keys begin with `letter`, the user's name and a zero byte.
    pub fn section(&self, letter: u8, user: &str) -> BoxFuture<'_, Result<Entries>> {
        self.table.scan(SCHEMA.partition_of(user), with_prefix(&pair_key(letter, user, "")), usize::MAX)
    }

    /// The entries of one user within a range.
    pub fn range(&self, user: &str, keys: std::ops::Range<Vec<u8>>) -> BoxFuture<'_, Result<Entries>> {
        self.table.scan(SCHEMA.partition_of(user), keys, usize::MAX)
    }

    /// The entries of all users that begin with `prefix`.
    pub fn all(&self, prefix: &[u8]) -> BoxFuture<'_, Result<Entries>> {
        self.table.scan_all(with_prefix(prefix), usize::MAX)
    }

    /// The records that use a name.
    pub fn find<'a>(&'a self, claim: Claim<'a>) -> BoxFuture<'a, Result<Entries>> {
        Box::pin(async move {
            // The single object has the records and no claims.
            let mut found = self.table.values(claim.partition(), [claim.records(), vec![claim.key()]].concat()).await?;
            match found.remove(&claim.key()) {
                Some(stored) => self.table.values(holder(&stored)?, claim.records()).await,
                None => Ok(found),
            }
        })
    }

    /// Replaces a user's records `old` with `new`. Returns `false` if a condition of `change` does not hold.
    ///
    /// # Errors
    /// `Exists` if a new access key or account number is in use.
    pub fn commit<'a>(
        &'a self,
        user: &'a str,
        change: Change,
        old: &'a Entries,
        new: &'a Entries,
    ) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let (home, before, after) = (SCHEMA.partition_of(user), claims(old), claims(new));
            let (added, dropped) = (&after - &before, &before - &after);
            let outcome = self.commit_in(home, change, [old, new], &added).await;
            let unused = if matches!(outcome, Ok(Some(true))) { dropped } else { added };
            for claim in unused {
                if let Err(error) = self.move_claim(claim, None).await {
                    tracing::warn!(%error, user, "cannot remove the claim of an unused access key or account id");
                    break;
                }
            }
            outcome?.ok_or_else(|| contended(user))
        })
    }

    /// Stores the claims that lost partitions held for the records of other partitions.
    pub async fn restore_claims(&self) -> Result<()> {
        if !self.table.is_partitioned() {
            return Ok(());
        }
        for home in self.table.partitions() {
            for claim in claims(&self.table.scan(home, b"i".to_vec()..b"y".to_vec(), usize::MAX).await?) {
                if self.table.value(claim.partition(), claim.key()).await?.is_none() {
                    self.move_claim(claim, Some(home)).await?;
                }
            }
        }
        Ok(())
    }

    /// `None` if the fence keeps changing.
    async fn commit_in(
        &self,
        home: Partition,
        change: Change,
        records: [&Entries; 2],
        added: &HashSet<Claim<'_>>,
    ) -> Result<Option<bool>> {
        let mut refused_at = None;
        for _ in 0..ATTEMPTS_MAX {
            // Only partitions have a fence, so a conversion also makes the change start over.
            let fence = self.table.value(home, FENCE.to_vec()).await?;
            if refused_at.replace(fence.clone()).as_ref() == Some(&fence) {
                return Ok(Some(false));
            }
            let mut change = change.clone().if_equal(FENCE, fence.clone());
            for claim in added {
                if !self.table.values(home, claim.records()).await?.is_empty()
                    || (fence.is_some() && !self.move_claim(*claim, Some(home)).await?)
                {
                    return Err(claim.in_use());
                }
            }
            if added.len() <= COMPARED_CLAIMS_MAX {
                change = added.iter().fold(change, |change, claim| claim.if_unused(change));
            } else {
                let records = added.iter().flat_map(|claim| claim.records()).collect();
                if let Some(claim) = claims(&self.table.values(home, records).await?).into_iter().next() {
                    return Err(claim.in_use());
                }
            }
            let [old, new] = records.map(|all| if fence.is_some() { with_indexes(all) } else { Ok(all.clone()) });
            let (old, mut new) = (old?, new?);
            change = change.remove(old.keys().filter(|key| !new.contains_key(*key)).cloned());
            new.retain(|key, value| old.get(key) != Some(value));
            if self.table.apply(home, change.set(new)).await? {
                return Ok(Some(true));
            }
        }
        Ok(None)
    }

    /// Gives a claim to a partition, or removes it. Returns `false` if a record of another partition uses it.
    fn move_claim<'a>(&'a self, claim: Claim<'a>, to: Option<Partition>) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            for _ in 0..ATTEMPTS_MAX {
                let stored = self.table.value(claim.partition(), claim.key()).await?;
                let from = stored.as_deref().map(holder).transpose()?;
                if let Some(from) = from.filter(|_| from != to) {
                    let fence = claim.if_unused(Change::default()).set([(FENCE.to_vec(), encode(&random()?))]);
                    if !self.table.apply(from, fence.use_reserve()).await? {
                        return Ok(false);
                    }
                }
                let change = Change::default().if_equal(claim.key(), stored).use_reserve();
                let change = match (from, to) {
                    (None, None) => return Ok(true),
                    (Some(_), None) => change.remove([claim.key()]),
                    (_, Some(to)) => change.set([(claim.key(), encode(&(to.0, random()?)))]),
                };
                if self.table.apply(claim.partition(), change).await? {
                    return Ok(true);
                }
            }
            Err(Error::retry("an access key or account id is being changed concurrently"))
        })
    }
}
