//! Endpoints of S3 users, buckets and objects. Requests for a bucket act as its owner, so the bucket's policy applies.

use async_trait::async_trait;
use client::{Cluster, Error, Result};
use mgr::{
    BucketRow, BucketSource,
    api::{
        Access::{Audited, View},
        Call, Endpoint, Reply,
        Verb::{Delete, Get, Post},
    },
};
use s3::Administration;
use serde_json::json;

use crate::{Services, data, done, function};

const BUCKETS_MAX: usize = 500;

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new((Get, "/s3/users"), &[], View, "List the S3 users", function!(users)),
    Endpoint::new(
        (Post, "/s3/users"),
        &["name"],
        Audited,
        "Create an S3 user and return its key",
        function!(create_user),
    ),
    Endpoint::new(
        (Delete, "/s3/users/{name}"),
        &[],
        Audited,
        "Remove an S3 user without buckets",
        function!(remove_user),
    ),
    Endpoint::new((Get, "/s3/buckets"), &[], View, "List the first 500 buckets", function!(buckets)),
];

#[async_trait]
impl BucketSource for Services {
    async fn buckets(&self, cluster: &Cluster, count_max: usize) -> Result<Vec<BucketRow>> {
        let Some(s3) = Administration::open_existing(cluster.clone()).await? else { return Ok(Vec::new()) };
        let row = |usage: s3::BucketUsage| BucketRow {
            name: usage.bucket.name,
            owner: usage.bucket.owner,
            objects: usage.objects,
            bytes: usage.bytes,
            created_ms: usage.bucket.created_ms,
        };
        Ok(s3.buckets(count_max).await?.into_iter().map(row).collect())
    }
}

async fn administration(call: &Call) -> Result<Administration> {
    let s3 = Administration::open_existing(call.cluster.clone()).await?;
    s3.ok_or_else(|| Error::not_found("no S3 gateway has run in this cluster; start one with `ika s3 run`"))
}

async fn users(call: Call) -> Result<Reply> {
    let Some(s3) = Administration::open_existing(call.cluster).await? else { return data(json!([])) };
    data(
        s3.users()
            .list()
            .await?
            .into_iter()
            .map(|user| json!({ "name": user.name, "created_ms": user.created_ms }))
            .collect(),
    )
}

async fn create_user(call: Call) -> Result<Reply> {
    let (s3, name) = (administration(&call).await?, call.text("name"));
    let key = s3.users().create_with_key(name, &s3::Profile::default(), s3::GivenKey::default()).await?;
    Ok(Reply::Json(format!("user {name} created"), json!({ "access_key": key.access, "secret_key": key.secret })))
}

async fn remove_user(call: Call) -> Result<Reply> {
    administration(&call).await?.remove_user(call.text("name")).await?;
    done(format!("user {} removed", call.text("name")))
}

async fn buckets(call: Call) -> Result<Reply> {
    data(json!(Services.buckets(&call.cluster, BUCKETS_MAX).await?))
}
