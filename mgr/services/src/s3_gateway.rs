//! Endpoints of S3 users and buckets. All requests for a bucket go through a [`Requester`], so its policy applies.

mod batches;
mod bucket_keys;
mod keys;
mod objects;
mod public;
mod requester;
mod safeguards;
mod settings;
#[cfg(test)]
mod tests;

use async_trait::async_trait;
use client::{Cluster, Error, Result};
use mgr::{
    BucketList, BucketRow, BucketSource,
    api::{
        Access::{Audited, View},
        Call, Endpoint, Reply,
        Verb::{Delete, Get, Post},
    },
};
use s3::{Administration, RawRequest, UsageReport};
use serde_json::json;

use self::requester::{Requester, administration, on_bucket, own_key, time_ms};
use crate::{
    api::{Services, data, done, flag, function},
    deployment::s3_user_of,
};

/// Buckets in one page of the REST API.
const BUCKETS_MAX: usize = 500;

const USERS: &[Endpoint] = &[
    Endpoint::new((Get, "/s3/usage"), &[], View, "Show the usage of all users' buckets together", function!(usage)),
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
];

const BUCKETS: &[Endpoint] = &[
    Endpoint::new(
        (Get, "/s3/buckets"),
        &["after?"],
        View,
        "List up to 500 buckets by name; an S3 user gets its own",
        function!(buckets),
    ),
    Endpoint::new(
        (Post, "/s3/buckets"),
        &["bucket", "owner?"],
        Audited,
        "Create a bucket; the default owner is your own S3 user",
        function!(create_bucket),
    ),
    Endpoint::new((Delete, "/s3/buckets/{bucket}"), &[], Audited, "Remove an empty bucket", function!(remove_bucket)),
];

pub(crate) fn endpoints() -> Vec<Endpoint> {
    let shared = [
        BUCKETS,
        objects::ENDPOINTS,
        batches::ENDPOINTS,
        public::ENDPOINTS,
        settings::ENDPOINTS,
        safeguards::ENDPOINTS,
        keys::ENDPOINTS,
        bucket_keys::ENDPOINTS,
    ]
    .concat();
    USERS
        .iter()
        .chain(safeguards::ADMIN_ENDPOINTS)
        .copied()
        .chain(shared.into_iter().map(Endpoint::for_s3_users))
        .collect()
}

async fn usage_report(cluster: &Cluster, rows_max: usize) -> Result<UsageReport> {
    let Some(s3) = Administration::open_existing(cluster.clone()).await? else { return Ok(UsageReport::default()) };
    s3.largest_buckets(rows_max).await
}

fn row_of(s3::BucketUsage { bucket, objects, bytes }: s3::BucketUsage) -> BucketRow {
    BucketRow { name: bucket.name, owner: bucket.owner, objects, bytes, created_ms: bucket.created_ms }
}

fn list_of(report: UsageReport) -> BucketList {
    BucketList::new(
        report.rows.into_iter().map(|(usage, figures)| (row_of(usage), figures)),
        report.buckets,
        report.totals,
    )
}

#[async_trait]
impl BucketSource for Services {
    async fn buckets(&self, cluster: &Cluster, count_max: usize) -> Result<Vec<BucketRow>> {
        let Some(s3) = Administration::open_existing(cluster.clone()).await? else { return Ok(Vec::new()) };
        Ok(s3.usage_page("", count_max).await?.rows.into_iter().map(|(usage, _)| row_of(usage)).collect())
    }

    async fn list(&self, cluster: &Cluster, rows_max: usize) -> Result<BucketList> {
        usage_report(cluster, rows_max).await.map(list_of)
    }

    async fn count(&self, cluster: &Cluster) -> Result<usize> {
        let Some(s3) = Administration::open_existing(cluster.clone()).await? else { return Ok(0) };
        s3.bucket_count().await
    }
}

/// The S3 user that an administrator names in a parameter. `None` for an S3 user, who acts only as itself.
fn named_user<'a>(call: &'a Call, parameter: &str) -> Result<Option<&'a str>> {
    match (own_key(call), call.given(parameter)) {
        (Some(_), Some(_)) => Err(Error::denied(format!("only an administrator may give the parameter `{parameter}`"))),
        (None, None) => Err(Error::invalid(format!("missing parameter `{parameter}`"))),
        (_, user) => Ok(user),
    }
}

async fn users(call: Call) -> Result<Reply> {
    let own = s3_user_of(&call).await?;
    let Some(s3) = Administration::open_existing(call.cluster).await? else { return data(json!([])) };
    data(
        s3.users()
            .list()
            .await?
            .into_iter()
            .map(|user| {
                let is_own = own.as_ref() == Some(&user.name);
                json!({ "name": user.name, "created_ms": user.created_ms, "is_own": is_own })
            })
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

async fn usage(call: Call) -> Result<Reply> {
    let report = usage_report(&call.cluster, 0).await?;
    let mut totals = json!(report.totals);
    totals["buckets"] = report.buckets.into();
    data(totals)
}

async fn buckets(call: Call) -> Result<Reply> {
    let after = call.text("after");
    let (is_cut, rows) = if own_key(&call).is_none() {
        let Some(s3) = Administration::open_existing(call.cluster.clone()).await? else { return data(json!([])) };
        let report = s3.usage_page(after, BUCKETS_MAX).await?;
        (report.is_cut, json!(list_of(report)))
    } else {
        let list = Requester::open(&call).await?.element(RawRequest { method: "GET", ..RawRequest::default() }).await?;
        let mut rows = (list.all("Buckets").flat_map(|buckets| buckets.all("Bucket")))
            .filter(|bucket| bucket.text("Name") > Some(after))
            .map(|bucket| json!({ "name": bucket.text("Name"), "created_ms": time_ms(bucket, "CreationDate") }));
        let page = rows.by_ref().take(BUCKETS_MAX).collect();
        (rows.next().is_some(), page)
    };
    let message = if is_cut { "the list is cut; pass the last name as `after` for more" } else { "" };
    Ok(Reply::Json(message.to_owned(), rows))
}

async fn create_bucket(mut call: Call) -> Result<Reply> {
    if own_key(&call).is_none()
        && call.given("owner").is_none()
        && let Some(user) = s3_user_of(&call).await?
    {
        call.parameters.insert("owner".to_owned(), user);
    }
    match named_user(&call, "owner")? {
        Some(owner) => {
            let client = administration(&call).await?.as_user(owner).await?.on_behalf_of(call.origin);
            client.create_bucket(call.text("bucket")).await?;
        }
        None => drop(Requester::open(&call).await?.document(on_bucket(&call, "PUT", &[])?, "").await?),
    }
    done(format!("bucket {} created", call.text("bucket")))
}

async fn remove_bucket(call: Call) -> Result<Reply> {
    Requester::open(&call).await?.document(on_bucket(&call, "DELETE", &[])?, "").await?;
    done(format!("bucket {} removed", call.text("bucket")))
}
