//! The endpoint that says which buckets are public.

use std::collections::BTreeMap;

use client::{Error, ErrorKind, Result};
use futures::{StreamExt, TryStreamExt, stream};
use mgr::api::{Access::View, Call, Endpoint, Reply, Verb::Get};
use s3::{Administration, RawRequest};
use serde_json::json;

use super::requester::{Requester, administration};
use crate::api::{data, function};

/// The buckets of one call: a page of the dashboard's table.
const BUCKETS_MAX: usize = 50;
const READ_AT_ONCE: usize = 8;

pub(super) const ENDPOINTS: &[Endpoint] = &[Endpoint::new(
    (Get, "/s3/public"),
    &["buckets"],
    View,
    "Show whether the policy or ACL of up to 50 comma-separated buckets is public; null if S3 does not tell the caller",
    function!(public),
)];

async fn is_public(call: &Call, s3: &Administration, bucket: String) -> Result<(String, Option<bool>)> {
    s3::check_bucket_name(&bucket)?;
    let request = RawRequest { method: "GET", bucket: &bucket, query: &[("policyStatus", "")], ..Default::default() };
    let status = async { Ok::<_, Error>(Requester::for_bucket(call, s3, &bucket).await?.document(request, "").await?) };
    let verdict = match status.await {
        Err(error) if matches!(error.kind, ErrorKind::Denied | ErrorKind::NotFound) => None,
        status => Some(s3::is_public_status(&status?)?),
    };
    Ok((bucket, verdict))
}

async fn public(call: Call) -> Result<Reply> {
    let buckets: Vec<String> = call.text("buckets").split(',').map(str::to_owned).collect();
    if buckets.len() > BUCKETS_MAX {
        return Err(Error::invalid(format!("too many buckets ({}): expected at most {BUCKETS_MAX}", buckets.len())));
    }
    let s3 = administration(&call).await?;
    let verdicts = stream::iter(buckets).map(|bucket| is_public(&call, &s3, bucket));
    let verdicts: BTreeMap<_, _> = verdicts.buffered(READ_AT_ONCE).try_collect().await?;
    data(json!(verdicts))
}
