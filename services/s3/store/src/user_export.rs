//! The stored records of all users and IAM accounts, for a backup and for its restore into another cluster.

use std::collections::BTreeMap;

use bytes::Bytes;
use client::{
    Error, Result,
    classes::s3_index::{decode, encode},
};
use futures::future::BoxFuture;
use s3_policy::CLUSTER_ACCOUNT;

use crate::{
    accounts::Accounts,
    directory::{ATTEMPTS_MAX, contended, record_key},
    table::{Change, name_in},
    users::{UserKey, UserState, Users},
};

/// The first bytes of the records' keys. The indexes and claims follow from the records.
const LETTERS: &[u8] = b"aiknpruvx";

/// The stored keys and values of one user. They include its secret keys.
pub type UserRecords = BTreeMap<Vec<u8>, Bytes>;

#[doc(hidden)]
impl Users {
    /// The records of each user, and under the empty name those of the cluster-wide account.
    pub fn export(&self) -> BoxFuture<'_, Result<BTreeMap<String, UserRecords>>> {
        Box::pin(async move {
            let mut users = BTreeMap::<String, UserRecords>::new();
            for letter in LETTERS {
                for (key, value) in self.directory.all(&[*letter]).await? {
                    let name = match letter {
                        b'k' | b'x' => decode::<UserKey>(&value)?.user,
                        b'i' | b'n' => decode(&value)?,
                        _ => String::from_utf8_lossy(name_in(&key)).into_owned(),
                    };
                    users.entry(name).or_default().insert(key, value);
                }
            }
            users.retain(|name, records| records.contains_key(&presence_key(name)));
            Ok(users)
        })
    }

    /// Stores the exported records of one user atomically. Returns `false`, and changes nothing, if the user exists.
    pub fn import<'a>(&'a self, name: &'a str, records: &'a UserRecords) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            if !self.directory.table.refresh().await? {
                return Err(Error::retry("no gateway of release 4 has prepared the table of users yet; start one"));
            }
            if !self.directory.values(name, vec![presence_key(name)]).await?.is_empty() {
                return Ok(false);
            }
            let change = Change::default().if_equal(presence_key(name), None);
            self.directory.commit(name, change, &UserRecords::new(), records).await
        })
    }

    /// Whether the existing account is not the exported one, has no predecessor and has no IAM entities.
    pub fn is_blank_namesake<'a>(&'a self, name: &'a str, records: &'a UserRecords) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let user = self.directory.record(b'u', name).await?;
            let is_same = user.is_some() && user.as_ref() == records.get(&record_key(b'u', name));
            let stored = Accounts::new(self.directory.clone()).load(name).await?;
            let is_entity = |record: &String| !matches!(record.as_str(), "settings/" | "number/");
            let has_entities = stored.account.records().keys().any(is_entity);
            Ok(!is_same && !has_entities && self.state(name).await? == UserState::default())
        })
    }

    /// Adds the exported records to an existing user atomically. They replace the profile, the account id, the limits
    /// and IAM entities with the same names. The user's own access keys stay as they are.
    pub fn merge<'a>(&'a self, name: &'a str, records: &'a UserRecords) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let accounts = Accounts::new(self.directory.clone());
            for _ in 0..ATTEMPTS_MAX {
                let names = b"pru".map(|letter| record_key(letter, name));
                let mut old = self.directory.values(name, names.to_vec()).await?;
                let unchanged = |change: Change, key: &Vec<u8>| change.if_equal(key.clone(), old.get(key).cloned());
                let change = names.iter().fold(Change::default(), unchanged);
                let own_keys = self.keys(name).await?;
                let mut new = old.clone();
                for (key, value) in records {
                    let value = match key.split_first() {
                        Some((b'p' | b'u', _)) => value.clone(),
                        Some((b'k' | b'x', access)) if own_keys.iter().all(|own| own.access.as_bytes() != access) => {
                            value.clone()
                        }
                        // An earlier incarnation would inherit the grants of a removed user.
                        Some((b'r', _)) => {
                            let exported: UserState = decode(value)?;
                            let incarnation = exported.incarnation.max(self.state(name).await?.incarnation);
                            encode(&UserState { incarnation, ..exported })
                        }
                        _ => continue,
                    };
                    new.insert(key.clone(), value);
                }
                let change = accounts.load(name).await?.add_to_merge(name, records, change, [&mut old, &mut new])?;
                if self.directory.commit(name, change, &old, &new).await? {
                    return Ok(());
                }
            }
            Err(contended(name))
        })
    }
}

/// The record that an account has exactly if it exists.
fn presence_key(name: &str) -> Vec<u8> {
    record_key(if name == CLUSTER_ACCOUNT { b'v' } else { b'u' }, name)
}
