//! What operators set for users and buckets: quotas, rate limits, administrators and allowed destinations.

use std::sync::Arc;

use client::{Error, Result};
use futures::future::BoxFuture;
use s3_http::s3_client::error_of;
use s3_policy::{AccountSettings, Quota, RateLimit};
use s3_store::buckets::BucketInfo;

use crate::{
    Administration, Destinations, UserClient,
    access::settings::{self, AccessSettings, encode},
    notifications::Internal,
    pipeline::error_response,
};

/// Whose quota or rate limit is meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder<'a> {
    /// A user, with all of its buckets, IAM users and roles.
    User(&'a str),
    /// A bucket.
    Bucket(&'a str),
}

pub(crate) fn of_s3(error: s3s::S3Error) -> Error {
    let response = error_response(error);
    error_of(response.status(), &response.body().bytes().unwrap_or_default())
}

impl Administration {
    /// A client that makes S3 requests as this user. It has a [child id](client::Cluster::child), so a fence of this
    /// connection covers it.
    ///
    /// # Errors
    /// `NotFound` when the user does not exist.
    pub async fn as_user(&self, user: &str) -> Result<UserClient> {
        UserClient::open(&self.gateway.storage.cluster, Some(user)).await
    }

    /// The URLs that gateways may send requests to.
    pub fn destinations(&self) -> &Destinations {
        &self.gateway.background.destinations
    }

    pub(crate) async fn existing_bucket(&self, name: &str) -> Result<Arc<BucketInfo>> {
        self.gateway
            .storage
            .buckets
            .look(name)
            .await?
            .ok_or_else(|| Error::not_found(format!("bucket `{name}` does not exist")))
    }

    /// The user that owns a bucket.
    ///
    /// # Errors
    /// `NotFound` when the bucket does not exist.
    pub async fn bucket_owner(&self, bucket: &str) -> Result<String> {
        Ok(self.existing_bucket(bucket).await?.owner.clone())
    }

    /// Removes a bucket's policy, which may have locked its owner out.
    pub async fn remove_bucket_policy(&self, bucket: &str) -> Result<()> {
        let found = self.existing_bucket(bucket).await?;
        if found.setting(settings::POLICY).is_none() {
            return Err(Error::not_found(format!("bucket `{bucket}` has no policy")));
        }
        self.gateway.storage.set_setting(&found, settings::POLICY, None, &Internal).await.map_err(Error::from)
    }

    async fn user_settings(&self, user: &str) -> Result<AccountSettings> {
        self.users().user(user).await?;
        Ok(self.gateway.storage.accounts.without_users(user, std::time::Duration::ZERO).await?.account.settings)
    }

    async fn change_user(&self, user: &str, change: impl Fn(&mut AccountSettings)) -> Result<()> {
        self.users().user(user).await?;
        let change = |account: &mut s3_policy::Account| {
            change(&mut account.settings);
            Ok(())
        };
        self.gateway.storage.accounts.change(user, self.gateway.storage.require_upgrade(), change).await?
    }

    /// Whether the user's IAM calls address the cluster-wide account.
    pub async fn is_admin(&self, user: &str) -> Result<bool> {
        Ok(self.user_settings(user).await?.is_admin)
    }

    /// Makes a user an administrator of the cluster-wide account, who can grant any access to any bucket.
    pub fn set_admin<'a>(&'a self, user: &'a str, is_admin: bool) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { self.change_user(user, |settings| settings.is_admin = is_admin).await })
    }

    /// The 12-digit id in the user's ARNs. `None` for a user from an earlier version, whose ARNs have its name.
    pub fn account_id<'a>(&'a self, user: &'a str) -> BoxFuture<'a, Result<Option<String>>> {
        Box::pin(async move {
            let number = self
                .gateway
                .storage
                .accounts
                .without_users(user, std::time::Duration::ZERO)
                .await?
                .account
                .number
                .clone();
            Ok(number.or_else(|| s3_policy::is_account_number(user).then(|| user.to_owned())))
        })
    }

    /// Gives a user a 12-digit account id unless it has one, and returns the id. ARNs with the name stay valid.
    pub fn assign_account_id<'a>(&'a self, user: &'a str) -> BoxFuture<'a, Result<String>> {
        Box::pin(async move {
            self.users().user(user).await?;
            if !self.gateway.storage.is_partitioned().await? {
                return Err(Error::invalid(
                    "account ids need a finished upgrade: upgrade all gateways, run `ika osd require-osd-release 4`, \
                     and let a gateway run for a minute",
                ));
            }
            self.gateway.storage.accounts.assign_number(user).await?;
            self.account_id(user).await?.ok_or_else(|| Error::not_found(format!("user `{user}` does not exist")))
        })
    }

    /// Whether the user is suspended.
    pub async fn is_suspended(&self, user: &str) -> Result<bool> {
        Ok(self.users().state(user).await?.is_suspended)
    }

    /// Within 5 seconds, gateways refuse all requests of a suspended user and of its IAM users and sessions.
    pub fn set_suspended<'a>(&'a self, user: &'a str, is_suspended: bool) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.gateway.storage.require_release_4().await?;
            self.users().set_suspended(user, is_suspended).await
        })
    }

    /// Fails unless the cluster is ready for IAM, quotas and rate limits.
    pub async fn require_upgrade(&self) -> Result<()> {
        self.gateway.storage.require_upgrade().await
    }

    /// The quota and the rate limit.
    pub async fn limits(&self, holder: Holder<'_>) -> Result<(Quota, RateLimit)> {
        match holder {
            Holder::User(user) => self.user_settings(user).await.map(|found| (found.quota, found.rate_limit)),
            Holder::Bucket(bucket) => {
                let found = self.existing_bucket(bucket).await?.access_settings().map_err(of_s3)?;
                Ok((found.quota, found.rate_limit))
            }
        }
    }

    /// The objects and bytes that count against the quota.
    pub async fn usage(&self, holder: Holder<'_>) -> Result<(u64, u64)> {
        match holder {
            Holder::User(user) => self.gateway.storage.account_usage(user).await,
            Holder::Bucket(bucket) => self.gateway.storage.usage(&*self.existing_bucket(bucket).await?).await,
        }
    }

    /// Replaces a quota. Gateways apply it within 5 seconds.
    pub fn set_quota<'a>(&'a self, holder: Holder<'a>, quota: Quota) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            match holder {
                Holder::User(user) => self.change_user(user, |settings| settings.quota = quota).await,
                Holder::Bucket(bucket) => self.set_limit(bucket, settings::QUOTA, quota).await,
            }
        })
    }

    /// Replaces a rate limit. Gateways apply it within 5 seconds.
    pub fn set_rate_limit<'a>(&'a self, holder: Holder<'a>, limit: RateLimit) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            match holder {
                Holder::User(user) => self.change_user(user, |settings| settings.rate_limit = limit).await,
                Holder::Bucket(bucket) => self.set_limit(bucket, settings::RATE_LIMIT, limit).await,
            }
        })
    }

    async fn set_limit<T: Default + PartialEq + serde::Serialize>(
        &self,
        bucket: &str,
        name: &str,
        limit: T,
    ) -> Result<()> {
        let value = (limit != T::default()).then(|| encode(&limit));
        self.gateway
            .storage
            .set_setting(&*self.existing_bucket(bucket).await?, name, value, &Internal)
            .await
            .map_err(Error::from)
    }
}
