//! Endpoints of keys for one bucket, as `ika s3 key create --bucket` makes them.
//!
//! An administrator manages all of them. The root user of an account manages those of its own buckets, as it could through
//! IAM. An IAM user manages none, because a new key could have more permissions than its own.

use client::{Error, Result};
use mgr::api::{
    Access::{Audited, Inspect},
    Call, Endpoint, Reply,
    Verb::{Delete, Get, Post},
};
use s3::{Administration, GivenKey, KeyScope, ListedKey, REGION_DEFAULT};
use serde_json::{Value, json};

use super::{
    flag,
    requester::{administration, own_key},
};
use crate::api::{data, done, function};

pub(super) const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(
        (Get, "/s3/bucket-keys"),
        &["bucket?", "limit?"],
        Inspect,
        "List the keys that are limited to a bucket, or the first `limit` of them",
        function!(list),
    ),
    Endpoint::new(
        (Post, "/s3/bucket-keys"),
        &["bucket", "prefix?", "read_only?", "label?"],
        Audited,
        "Create a key that is limited to a bucket, and return its secret",
        function!(create),
    ),
    Endpoint::new(
        (Delete, "/s3/bucket-keys/{access_key}"),
        &[],
        Audited,
        "Revoke a key that is limited to a bucket",
        function!(revoke),
    ),
];

/// The only account whose keys the caller may manage. `None` for an administrator.
async fn own_account(call: &Call, s3: &Administration) -> Result<Option<String>> {
    let Some(key) = own_key(call) else { return Ok(None) };
    match s3.users().key(&key.id).await? {
        Some(key) => Ok(Some(key.user)),
        None => Err(Error::denied("an IAM user cannot manage limited keys; sign in as the bucket's owner")),
    }
}

fn row(key: ListedKey) -> Option<Value> {
    let scope = key.scope?;
    Some(json!({
        "access_key": key.access_key,
        "user": key.account,
        "label": key.iam_user,
        "bucket": scope.bucket,
        "prefix": scope.prefix,
        "read_only": scope.is_read_only,
        "is_active": key.is_active,
        "created_ms": key.created_ms,
        "last_used_ms": key.last_used_ms,
    }))
}

async fn list(call: Call) -> Result<Reply> {
    let invalid = |_| Error::invalid(format!("invalid limit `{}`: expected a number", call.text("limit")));
    let limit = call.given("limit").map_or(Ok(usize::MAX), str::parse).map_err(invalid)?;
    let s3 = administration(&call).await?;
    let account = own_account(&call, &s3).await?;
    data(s3.bucket_keys(account.as_deref(), call.given("bucket"), limit).await?.into_iter().filter_map(row).collect())
}

async fn create(call: Call) -> Result<Reply> {
    let mut scope = KeyScope::default();
    scope.bucket = call.text("bucket").to_owned();
    scope.prefix = call.text("prefix").to_owned();
    scope.is_read_only = flag(&call, "read_only")?;
    s3::check_bucket_name(&scope.bucket)?;
    let s3 = administration(&call).await?;
    if let Some(account) = own_account(&call, &s3).await?
        && account != s3.bucket_owner(&scope.bucket).await?
    {
        return Err(Error::denied(format!("only the owner of bucket {} can create its keys", scope.bucket)));
    }
    let key = s3.create_bucket_key(&scope, call.given("label"), GivenKey::default()).await?;
    let result =
        json!({ "access_key": key.access, "secret_key": key.secret, "label": key.user, "region": REGION_DEFAULT });
    Ok(Reply::Json("key created".to_owned(), result))
}

async fn revoke(call: Call) -> Result<Reply> {
    let s3 = administration(&call).await?;
    let access = call.text("access_key");
    let (own, holder) = (own_account(&call, &s3).await?, s3.account_of_bucket_key(access).await?);
    if holder.is_none() || (own.is_some() && own != holder) {
        return Err(Error::not_found(format!("limited key `{access}` does not exist")));
    }
    s3.remove_access_key(access).await?;
    done(format!("key {access} revoked"))
}
