//! Endpoints of keys for one bucket, as `ika s3 key create --bucket` makes them.
//!
//! An administrator manages all of them. The root user of an account manages those of its own buckets, as a
//! [`KeyOwner`].
//!
//! To create a key, an S3 user needs `iam:CreateUser`, `iam:PutUserPolicy` and `iam:CreateAccessKey` on
//! `user/keys/LABEL`. Revoking one needs the three matching `Delete` actions, and listing them needs `iam:ListUsers`,
//! `iam:ListAccessKeys` and `iam:GetUserPolicy`.

use client::{Error, Result};
use mgr::api::{
    Access::{Audited, Inspect},
    Call, Endpoint, Reply,
    Verb::{Delete, Get, Post},
};
use s3::{Administration, GivenKey, KeyOwner, KeyScope, ListedKey, REGION_DEFAULT};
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

/// `None` for an administrator.
async fn key_owner<'a>(call: &'a Call, s3: &'a Administration) -> Result<Option<KeyOwner<'a>>> {
    let Some(key) = own_key(call) else { return Ok(None) };
    s3.key_owner(&key.id, call.origin).await.map(Some)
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
    let keys = match key_owner(&call, &s3).await? {
        Some(owner) => owner.list(call.given("bucket"), limit).await?,
        None => s3.bucket_keys(None, call.given("bucket"), limit).await?,
    };
    data(keys.into_iter().filter_map(row).collect())
}

async fn create(call: Call) -> Result<Reply> {
    let mut scope = KeyScope::default();
    scope.bucket = call.text("bucket").to_owned();
    scope.prefix = call.text("prefix").to_owned();
    scope.is_read_only = flag(&call, "read_only")?;
    s3::check_bucket_name(&scope.bucket)?;
    let s3 = administration(&call).await?;
    let key = match key_owner(&call, &s3).await? {
        Some(owner) => owner.create(&scope, call.given("label")).await?,
        None => s3.create_bucket_key(&scope, call.given("label"), GivenKey::default()).await?,
    };
    let result =
        json!({ "access_key": key.access, "secret_key": key.secret, "label": key.user, "region": REGION_DEFAULT });
    Ok(Reply::Json("key created".to_owned(), result))
}

async fn revoke(call: Call) -> Result<Reply> {
    let s3 = administration(&call).await?;
    let access = call.text("access_key");
    match key_owner(&call, &s3).await? {
        Some(owner) => owner.revoke(access).await?,
        None => s3.revoke_bucket_key(access).await?,
    }
    done(format!("key {access} revoked"))
}
