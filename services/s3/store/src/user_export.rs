//! The stored records of all users and IAM accounts, for a backup and for its restore into another cluster.

use std::collections::BTreeMap;

use bytes::Bytes;
use client::{Error, Result, classes::s3_index::decode};
use futures::future::BoxFuture;
use s3_policy::CLUSTER_ACCOUNT;

use crate::{
    directory::record_key,
    table::{Change, name_in},
    users::{UserKey, Users},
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
}

/// The record that an account has exactly if it exists.
fn presence_key(name: &str) -> Vec<u8> {
    record_key(if name == CLUSTER_ACCOUNT { b'v' } else { b'u' }, name)
}
