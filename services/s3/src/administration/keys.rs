//! The access keys of all accounts and IAM users, and keys for one bucket.

use std::{sync::Arc, time::Duration};

use client::{Error, ErrorKind, Result};
use futures::future::BoxFuture;
use hyper::Method;
use platform::origin::Origin;
use s3_http::head::Head;
use s3_policy::{Account, Caller, CallerKind, Context, Fault, IamKey, KeyScope, KeyTask};
use s3_store::{
    Storage,
    users::{GivenKey, UserKey, random_bytes},
};

use super::Administration;
use crate::{access::context::of_caller, key_usage::add_last_uses, request::Exchange};

/// IAM users in one read.
const PAGE_USERS: usize = 512;

/// An access key without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct ListedKey {
    /// The key's id.
    pub access_key: String,
    /// The user of `ika s3 user` whose account has the key.
    pub account: String,
    /// `None` for a key of the account's root user.
    pub iam_user: Option<String>,
    /// `None` for a key of the root user, and for an IAM user with other policies than a generated one.
    pub scope: Option<KeyScope>,
    /// Whether requests may use the key.
    pub is_active: bool,
    /// In milliseconds since 1970.
    pub created_ms: u64,
    /// In milliseconds since 1970. A later use appears within 10 minutes.
    pub last_used_ms: Option<u64>,
}

/// The root user of an account, who manages the keys for its buckets as far as its policies allow that through IAM.
#[derive(Debug)]
pub struct KeyOwner<'a> {
    s3: &'a Administration,
    caller: Arc<Caller>,
    context: Context,
}

impl KeyOwner<'_> {
    fn permit(&self, account: &Account, task: KeyTask<'_>) -> Result<(), Fault> {
        account.permit_key_task(&self.caller, &self.context, task)
    }

    /// [`Administration::bucket_keys`], without those that the user may not see.
    pub async fn list(&self, bucket: Option<&str>, limit: usize) -> Result<Vec<ListedKey>> {
        let name = &self.caller.account;
        let stored = self.s3.gateway.storage.accounts.without_users(name, Duration::ZERO).await?;
        self.permit(&stored.account, KeyTask::Search).map_err(of_fault)?;
        self.s3.find_bucket_keys(Some(name), bucket, limit, Some(self)).await
    }

    /// [`Administration::create_bucket_key`] for one of the user's buckets.
    pub async fn create(&self, scope: &KeyScope, name: Option<&str>) -> Result<UserKey> {
        self.s3.add_bucket_key(scope, name, GivenKey::default(), Some(self)).await
    }

    /// Removes a key that is limited to a bucket. The key of another account does not exist for the user.
    pub async fn revoke(&self, access_key: &str) -> Result<()> {
        if self.s3.account_of_bucket_key(access_key).await?.as_ref() != Some(&self.caller.account) {
            return Err(no_limited_key(access_key));
        }
        self.s3.remove_iam_key(access_key, no_limited_key(access_key), Some(self)).await
    }
}

fn no_limited_key(access_key: &str) -> Error {
    Error::not_found(format!("limited key `{access_key}` does not exist"))
}

/// An administrator, for whom `asker` is `None`, needs no permission.
fn permit(asker: Option<&KeyOwner<'_>>, account: &Account, task: KeyTask<'_>) -> Result<(), Fault> {
    asker.map_or(Ok(()), |asker| asker.permit(account, task))
}

fn of_fault(fault: Fault) -> Error {
    match fault.code {
        "AccessDenied" => Error::denied(fault.message),
        "NoSuchEntity" => Error::not_found(fault.message),
        "EntityAlreadyExists" => Error::exists(fault.message),
        _ => Error::invalid(fault.message),
    }
}

fn iam_keys(name: &str, account: &Account) -> impl Iterator<Item = ListedKey> {
    account.keys_with_scopes().map(move |(user, key, scope)| ListedKey {
        access_key: key.access.clone(),
        account: name.to_owned(),
        iam_user: Some(user.to_owned()),
        scope,
        is_active: key.is_active,
        created_ms: key.created_ms,
        last_used_ms: None,
    })
}

/// The keys lack their last use.
pub(crate) async fn all_keys(storage: &Storage) -> Result<Vec<ListedKey>> {
    let mut keys = Vec::new();
    for user in storage.users.list().await? {
        for (key, is_active) in storage.users.keys_with_status(&user.name).await? {
            let (access_key, account, created_ms) = (key.access, user.name.clone(), key.created_ms);
            keys.push(ListedKey { access_key, account, is_active, created_ms, ..ListedKey::default() });
        }
        let stored = storage.accounts.load(&user.name).await?;
        keys.extend(iam_keys(&user.name, &stored.account));
    }
    Ok(keys)
}

impl Administration {
    /// The holder of a permanent key, who has proved its secret to a front end from `origin`.
    ///
    /// # Errors
    /// `Denied` for an IAM user, because a new key could have more permissions than that user.
    pub fn key_owner<'a>(&'a self, access_key: &'a str, origin: Origin) -> BoxFuture<'a, Result<KeyOwner<'a>>> {
        Box::pin(async move {
            let credentials = self.usable_credentials(access_key).await?;
            let credentials = credentials.ok_or_else(|| Error::denied("the access key can no longer be used"))?;
            let caller = Arc::clone(&credentials.holder().caller);
            if caller.kind != CallerKind::Root {
                return Err(Error::denied("an IAM user cannot manage limited keys; sign in as the bucket's owner"));
            }
            let exchange = Exchange::new(String::new(), self.gateway.storage.clock.now().latest_ms(), origin);
            Ok(KeyOwner { s3: self, context: of_caller(&caller, &Head::internal(Method::POST), &exchange), caller })
        })
    }

    /// Creates a key in the account of the bucket's owner. Its IAM user has the `name`, or else one made of the bucket's
    /// name and random digits. [`UserKey::user`] is that name.
    ///
    /// # Errors
    /// `NotFound` when the bucket does not exist, `Exists` when the name or the access key is in use.
    pub fn create_bucket_key<'a>(
        &'a self,
        scope: &'a KeyScope,
        name: Option<&'a str>,
        given: GivenKey,
    ) -> BoxFuture<'a, Result<UserKey>> {
        self.add_bucket_key(scope, name, given, None)
    }

    fn add_bucket_key<'a>(
        &'a self,
        scope: &'a KeyScope,
        name: Option<&'a str>,
        given: GivenKey,
        asker: Option<&'a KeyOwner<'a>>,
    ) -> BoxFuture<'a, Result<UserKey>> {
        Box::pin(async move {
            let storage = &self.gateway.storage;
            let owner = self.bucket_owner(&scope.bucket).await?;
            if asker.is_some_and(|asker| !asker.caller.belongs_to(&owner)) {
                return Err(Error::denied(format!("only the owner of bucket {} can create its keys", scope.bucket)));
            }
            let digits = hex::encode_upper(random_bytes::<8>()?);
            let name = name.map_or_else(|| format!("{:.55}-{}", scope.bucket, &digits[..8]), str::to_owned);
            if self.is_admin(&owner).await? && self.users().find(&name).await?.is_some() {
                return Err(Error::exists(format!("invalid name `{name}`: a user of `ika s3 user` has it")));
            }
            let key = given.complete(&name, storage.clock.now().now_ms())?;
            let stored = IamKey {
                access: key.access.clone(),
                secret: key.secret.clone(),
                is_active: true,
                created_ms: key.created_ms,
            };
            let add = |account: &mut Account| {
                permit(asker, account, KeyTask::Create(&name))?;
                account.add_bucket_key(&name, format!("AIDA{digits}"), scope, stored.clone())
            };
            storage
                .accounts
                .change_part(&owner, Some(&name), storage.require_upgrade(), add)
                .await?
                .map_err(of_fault)?;
            Ok(key)
        })
    }

    /// The keys of all accounts and of their IAM users, by account.
    pub fn access_keys(&self) -> BoxFuture<'_, Result<Vec<ListedKey>>> {
        Box::pin(async move {
            let mut keys = all_keys(&self.gateway.storage).await?;
            add_last_uses(&self.gateway.storage, &mut keys).await?;
            Ok(keys)
        })
    }

    /// The first `limit` keys that are limited to a bucket, by account and IAM user. `account` and `bucket` select among
    /// them. The search reads IAM users until it has found that many keys.
    pub fn bucket_keys<'a>(
        &'a self,
        account: Option<&'a str>,
        bucket: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<ListedKey>>> {
        self.find_bucket_keys(account, bucket, limit, None)
    }

    fn find_bucket_keys<'a>(
        &'a self,
        account: Option<&'a str>,
        bucket: Option<&'a str>,
        limit: usize,
        asker: Option<&'a KeyOwner<'a>>,
    ) -> BoxFuture<'a, Result<Vec<ListedKey>>> {
        Box::pin(async move {
            let (storage, mut keys) = (&self.gateway.storage, Vec::new());
            let text = bucket.unwrap_or("");
            let is_selected = |scope: &KeyScope| bucket.is_none_or(|bucket| scope.bucket == bucket);
            let select = |name: &str, users: &Account| -> Vec<ListedKey> {
                let is_shown = |user: &str| permit(asker, users, KeyTask::Show(user)).is_ok();
                iam_keys(name, users)
                    .filter(|key| key.scope.as_ref().is_some_and(is_selected))
                    .filter(|key| key.iam_user.as_deref().is_some_and(is_shown))
                    .collect()
            };
            if let Some(name) = account {
                let mut next = Some(Vec::new());
                while let Some(from) = next.filter(|_| keys.len() < limit) {
                    let page;
                    (page, next) = storage.accounts.users_page(name, from, PAGE_USERS, text).await?;
                    keys.extend(select(name, &page));
                }
                keys.truncate(limit);
            } else {
                // A key stays in its account when the bucket gets another owner.
                keys = storage.accounts.search_users(text, limit, select).await?;
            }
            add_last_uses(storage, &mut keys).await?;
            Ok(keys)
        })
    }

    /// The account that has this key. `None` unless the key exists and is limited to a bucket.
    pub fn account_of_bucket_key<'a>(&'a self, access_key: &'a str) -> BoxFuture<'a, Result<Option<String>>> {
        Box::pin(async move {
            let holder = self.gateway.storage.accounts.holder_of_key(access_key).await?;
            let Some((owner, stored)) = holder else { return Ok(None) };
            let is_limited =
                stored.account.keys_with_scopes().any(|(_, key, scope)| key.access == access_key && scope.is_some());
            Ok(is_limited.then_some(owner))
        })
    }

    /// Removes a key of an account or of an IAM user. Gateways refuse it within 5 seconds.
    ///
    /// # Errors
    /// `NotFound` when the key does not exist.
    pub fn remove_access_key<'a>(&'a self, access_key: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            match self.users().remove_key(access_key).await {
                Err(error) if error.kind == ErrorKind::NotFound => self.remove_iam_key(access_key, error, None).await,
                outcome => outcome,
            }
        })
    }

    /// Removes a key that is limited to a bucket.
    ///
    /// # Errors
    /// `NotFound` for any other key.
    pub async fn revoke_bucket_key(&self, access_key: &str) -> Result<()> {
        self.account_of_bucket_key(access_key).await?.ok_or_else(|| no_limited_key(access_key))?;
        self.remove_access_key(access_key).await
    }

    async fn remove_iam_key(&self, access_key: &str, missing: Error, asker: Option<&KeyOwner<'_>>) -> Result<()> {
        let accounts = &self.gateway.storage.accounts;
        let (owner, stored) = accounts.holder_of_key(access_key).await?.ok_or(missing)?;
        let holder = stored.account.keys_by_user().find(|(_, keys)| keys.iter().any(|key| key.access == access_key));
        let user = holder.map(|(user, _)| user);
        let remove = |account: &mut Account| {
            permit(asker, account, KeyTask::Revoke(user.unwrap_or_default()))?;
            account.remove_key(access_key)
        };
        accounts.change_part(&owner, user, async { Ok(()) }, remove).await?.map_err(of_fault)
    }
}
