//! Endpoints of S3 users, buckets and objects. Requests for a bucket act as its owner, so the bucket's policy applies.

use async_trait::async_trait;
use client::{Cluster, Error, Result};
use futures::StreamExt;
use mgr::{
    BucketRow, BucketSource,
    api::{
        Access::{Audited, Inspect, View},
        Call, Endpoint, Reply,
        Verb::{Delete, Get, Post, Upload},
    },
};
use s3::{Administration, UserClient};
use serde_json::{Value, json};

use crate::api::{Services, data, done, function};

const BUCKETS_MAX: usize = 500;
const OBJECTS_PER_PAGE: usize = 200;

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
    Endpoint::new((Post, "/s3/buckets"), &["bucket", "owner"], Audited, "Create a bucket", function!(create_bucket)),
    Endpoint::new((Delete, "/s3/buckets/{bucket}"), &[], Audited, "Remove an empty bucket", function!(remove_bucket)),
    Endpoint::new(
        (Get, "/s3/buckets/{bucket}/objects"),
        &["prefix?", "token?"],
        Inspect,
        "List one page of objects and common prefixes",
        function!(objects),
    ),
    Endpoint::new((Get, "/s3/buckets/{bucket}/object"), &["key"], Audited, "Download an object", function!(download)),
    Endpoint::new((Upload, "/s3/buckets/{bucket}/object"), &["key"], Audited, "Upload up to 64 MiB", function!(upload)),
    Endpoint::new((Delete, "/s3/buckets/{bucket}/object"), &["key"], Audited, "Delete an object", function!(delete)),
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

async fn as_owner(call: &Call) -> Result<UserClient> {
    let s3 = administration(call).await?;
    s3.as_user(&s3.bucket_owner(call.text("bucket")).await?).await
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

async fn create_bucket(call: Call) -> Result<Reply> {
    administration(&call).await?.as_user(call.text("owner")).await?.create_bucket(call.text("bucket")).await?;
    done(format!("bucket {} created", call.text("bucket")))
}

async fn remove_bucket(call: Call) -> Result<Reply> {
    as_owner(&call).await?.remove_bucket(call.text("bucket")).await?;
    done(format!("bucket {} removed", call.text("bucket")))
}

async fn objects(call: Call) -> Result<Reply> {
    let token = Some(call.text("token")).filter(|token| !token.is_empty());
    let page = as_owner(&call).await?.list(call.text("bucket"), call.text("prefix"), token, OBJECTS_PER_PAGE).await?;
    let objects = page
        .objects
        .iter()
        .map(|object| json!({ "key": object.key, "size": object.size, "modified_ms": object.modified_ms }));
    data(json!({ "objects": objects.collect::<Value>(), "prefixes": page.prefixes, "next_token": page.next_token }))
}

async fn download(call: Call) -> Result<Reply> {
    let client = as_owner(&call).await?;
    let (size, content) = client.get(call.text("bucket"), call.text("key")).await?;
    // The client's connection must outlive the download.
    let content = content.inspect(move |_| {
        let _client = &client;
    });
    Ok(Reply::Download(size, content.boxed()))
}

async fn upload(call: Call) -> Result<Reply> {
    as_owner(&call).await?.put(call.text("bucket"), call.text("key"), call.body.clone()).await?;
    done(format!("{} uploaded", call.text("key")))
}

async fn delete(call: Call) -> Result<Reply> {
    as_owner(&call).await?.delete(call.text("bucket"), call.text("key")).await?;
    done(format!("{} deleted", call.text("key")))
}
