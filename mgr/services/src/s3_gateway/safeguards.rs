//! Endpoints of a bucket's quota, default encryption, object lock and replication.

use client::{Error, Result};
use mgr::api::{
    Access::{Audited, Inspect},
    Call, Endpoint, Reply,
    Verb::{Get, Post},
};
use s3::{Administration, Holder, Quota};
use s3_http::xml::Element;
use serde_json::{Value, json};

use super::{
    requester::{Requester, administration, on_bucket, own_key, parse, unless},
    settings::to_json,
};
use crate::api::{data, done, function};

pub(super) const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new((Get, "/s3/buckets/{bucket}/quota"), &[], Inspect, "Show the quota and its use", function!(quota)),
    Endpoint::new(
        (Get, "/s3/buckets/{bucket}/encryption"),
        &[],
        Inspect,
        "Show the default encryption, with the element names of S3",
        function!(encryption),
    ),
    Endpoint::new(
        (Get, "/s3/buckets/{bucket}/lock"),
        &[],
        Inspect,
        "Show the object lock configuration, with the element names of S3",
        function!(lock),
    ),
    Endpoint::new(
        (Get, "/s3/buckets/{bucket}/replication"),
        &[],
        Inspect,
        "List the replication rules; an administrator also gets their progress",
        function!(replication),
    ),
];

/// S3 users must not raise their own quotas.
pub(super) const ADMIN_ENDPOINTS: &[Endpoint] = &[Endpoint::new(
    (Post, "/s3/buckets/{bucket}/quota"),
    &["max_size?", "max_objects?"],
    Audited,
    "Change the quota; `none` removes a limit, and an omitted limit stays",
    function!(set_quota),
)];

/// `None` if S3 replies with the error code `absent`.
async fn configuration(call: &Call, name: &str, absent: &str) -> Result<Option<Element>> {
    let read = Requester::open(call).await?.document(on_bucket(call, "GET", &[(name, "")])?, "").await;
    unless(absent, read)?.as_deref().map(parse).transpose()
}

async fn quota_of(s3: &Administration, holder: Holder<'_>) -> Result<Value> {
    let (quota, _) = s3.limits(holder).await?;
    let (objects, bytes) = s3.usage(holder).await?;
    Ok(json!({ "max_size": quota.bytes, "size": bytes, "max_objects": quota.objects, "num_objects": objects }))
}

async fn quota(call: Call) -> Result<Reply> {
    let (s3, bucket) = (administration(&call).await?, call.text("bucket"));
    let mut of_owner = None;
    if own_key(&call).is_some() {
        // S3 has no action for quotas. A user that may list the whole bucket can already add up its size.
        let query = [("list-type", "2"), ("max-keys", "1")];
        Requester::open(&call).await?.document(on_bucket(&call, "GET", &query)?, "").await?;
    } else {
        let owner = s3.bucket_owner(bucket).await?;
        if s3.limits(Holder::User(&owner)).await?.0 != Quota::default() {
            of_owner = Some(quota_of(&s3, Holder::User(&owner)).await?);
        }
    }
    let of_bucket = quota_of(&s3, Holder::Bucket(bucket)).await?;
    data(json!({ "bucket": of_bucket, "owner": of_owner }))
}

async fn set_quota(call: Call) -> Result<Reply> {
    let (s3, holder) = (administration(&call).await?, Holder::Bucket(call.text("bucket")));
    s3.require_upgrade().await?;
    let (mut quota, _) = s3.limits(holder).await?;
    let limit = |name| call.given(name).map(|text| Some(text.trim()).filter(|text| *text != "none"));
    if let Some(size) = limit("max_size") {
        quota.bytes = size.map(types::parse_size).transpose()?;
    }
    if let Some(count) = limit("max_objects") {
        let invalid = |text| Error::invalid(format!("invalid max_objects `{text}`: expected a number or none"));
        quota.objects = count.map(|text| text.parse().map_err(|_| invalid(text))).transpose()?;
    }
    s3.set_quota(holder, quota).await?;
    done("quota saved; gateways apply it within 5 seconds".to_owned())
}

async fn encryption(call: Call) -> Result<Reply> {
    let document = configuration(&call, "encryption", "ServerSideEncryptionConfigurationNotFoundError").await?;
    data(document.as_ref().map(to_json).into())
}

async fn lock(call: Call) -> Result<Reply> {
    let document = configuration(&call, "object-lock", "ObjectLockConfigurationNotFoundError").await?;
    data(document.as_ref().map(to_json).into())
}

async fn replication(call: Call) -> Result<Reply> {
    let Some(document) = configuration(&call, "replication", "ReplicationConfigurationNotFoundError").await? else {
        return data(json!([]));
    };
    // An error may name the address of a remote, which S3 users must not learn.
    let statuses = match own_key(&call) {
        Some(_) => Vec::new(),
        None => administration(&call).await?.replication_status().await?,
    };
    let describe = |rule: &Element| {
        let mut own = statuses.iter().filter(|status| status.bucket == call.text("bucket"));
        let progress = own.find(|status| rule.text("ID") == Some(&status.rule)).map(|status| {
            json!({
                "pending": status.pending,
                "lag_seconds": status.oldest_pending.map(|age| age.as_secs()),
                "failed": status.failed,
                "is_scanning": status.is_scanning,
                "problem": status.problem,
                "last_error": status.last_error,
            })
        });
        json!({ "role": document.text("Role"), "rule": to_json(rule), "progress": progress })
    };
    data(document.all("Rule").map(describe).collect())
}
