//! Buckets and accounts as backups see them: below the permission layer, one version record at a time (decision 0420).
//!
//! Owns: the portable form of a version, and how it is read and stored. Does not know: where backups keep it.
//!
//! Invariants
//! 1. A [`Record`] and the bytes that go with it come from one version.
//! 2. A restored ACL grants nothing to an account that the original did not grant anything to.
//! 3. A restore removes no version, except a null version that a client's write would replace too.

mod read;
mod record;
mod write;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Mutex, PoisonError},
};

use bytes::Bytes;
use client::{
    Result,
    classes::s3_index::{decode, encode},
};
use futures::{future::BoxFuture, stream::BoxStream};
pub use read::Listed;
pub use record::Record;
use s3_store::{objects::Store, users::UserState};
pub use write::{Need, Slot};

use crate::{Administration, UserClient};

/// The first byte of the key of an exported [`UserState`].
const USER_STATE: u8 = b'r';

/// The bytes of a version.
pub type Chunks = BoxStream<'static, Result<Bytes>>;

impl Administration {
    /// A client of this user to which no policy, ACL, rate limit or suspension applies.
    pub async fn as_privileged_user(&self, user: &str) -> Result<UserClient> {
        self.as_user(user).await.map(UserClient::privileged)
    }

    /// Whether the user owns a bucket.
    pub fn owns_buckets<'a>(&'a self, user: &'a str) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move { Ok(!self.gateway.storage.buckets.list(Some(user)).await?.is_empty()) })
    }

    /// Adds a user's exported records to the existing user with that name. A suspended user stays suspended.
    pub fn merge_user<'a>(&'a self, user: &'a str, mut records: BTreeMap<Vec<u8>, Bytes>) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            if let Some((_, state)) = records.iter_mut().find(|(key, _)| key.first() == Some(&USER_STATE))
                && self.is_suspended(user).await?
            {
                let saved: UserState = decode(state)?;
                *state = encode(&UserState { is_suspended: true, ..saved });
            }
            self.users().merge(user, &records).await
        })
    }
}

/// The versions of one bucket.
#[derive(Debug)]
pub struct Versions<'a> {
    client: &'a UserClient,
    store: Store,
    /// The unique ids of the accounts that ACLs have named. `None` for a name without an account.
    accounts: Mutex<HashMap<String, Option<String>>>,
    /// The names in restored ACLs that now belong to a later account.
    replaced: Mutex<BTreeSet<String>>,
    keeps_existing: bool,
}

impl<'a> Versions<'a> {
    /// Opens a bucket for a backup.
    pub fn open(client: &'a UserClient, bucket: &'a str) -> BoxFuture<'a, Result<Self>> {
        Box::pin(async move {
            Ok(Self {
                client,
                store: client.store(bucket).await?,
                accounts: Mutex::default(),
                replaced: Mutex::default(),
                keeps_existing: false,
            })
        })
    }

    /// Opens a bucket for a restore, which needs an ordered index.
    pub fn open_for_writing(client: &'a UserClient, bucket: &'a str) -> BoxFuture<'a, Result<Self>> {
        Box::pin(async move {
            client.keep_alive();
            let found = client.store(bucket).await?;
            let store = found.storage.store(&found.storage.converted(&found.bucket).await?).await?;
            Ok(Self { client, store, accounts: Mutex::default(), replaced: Mutex::default(), keeps_existing: false })
        })
    }

    /// Changes and replaces no version that the bucket has. [`Slot::Newest`] is then never free.
    #[must_use]
    pub fn keeping_existing(self) -> Self {
        Self { keeps_existing: true, ..self }
    }

    /// The names in the ACLs so far that have no account in this cluster, in order.
    pub fn unknown_accounts(&self) -> Vec<String> {
        let accounts = self.accounts.lock().unwrap_or_else(PoisonError::into_inner);
        let mut names: Vec<_> = accounts.iter().filter(|(_, id)| id.is_none()).map(|(name, _)| name.clone()).collect();
        names.sort();
        names
    }

    /// The names in the ACLs so far whose account was removed and created again after the backup, in order.
    pub fn replaced_accounts(&self) -> Vec<String> {
        self.replaced.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }

    async fn account_id(&self, name: &str) -> Result<Option<String>> {
        let accounts = || self.accounts.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = accounts().get(name) {
            return Ok(known.clone());
        }
        let id = self.store.storage.users.account_id(name).await?;
        accounts().insert(name.to_owned(), id.clone());
        Ok(id)
    }
}
