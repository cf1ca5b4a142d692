//! `ika s3 bucket public`: a bucket policy that lets anyone download objects. It never replaces another policy.

use bytes::Bytes;
use client::{Error, Result};
use s3::{Administration, RawRequest, UserClient};
use serde_json::{Value, json};

use crate::console::Console;

/// Marks the only statement of this command's policy.
const STATEMENT_ID: &str = "IkaBucketPublic";

/// `None` makes the bucket private.
pub(super) async fn set(s3: &Administration, bucket: &str, prefix: Option<String>, console: Console) -> Result<()> {
    if let Some(prefix) = prefix.as_ref().filter(|prefix| prefix.contains(['*', '?', '$'])) {
        return Err(Error::invalid(format!("invalid --prefix `{prefix}`: expected text without *, ? and $")));
    }
    let client = s3.as_user(&s3.bucket_owner(bucket).await?).await?;
    let outcome = change(&client, bucket, prefix.as_deref()).await;
    outcome.and(client.close().await)?;
    if prefix.as_ref().is_some_and(|prefix| prefix.starts_with('/')) {
        console.remark("warning: the names of objects rarely begin with `/`; to publish a directory, omit the slash");
    }
    console.remark(&match prefix {
        Some(prefix) => format!("anyone can now download {bucket}/{prefix}*; --off makes the bucket private again"),
        None => format!("{bucket} is private"),
    });
    Ok(())
}

async fn change(client: &UserClient, bucket: &str, prefix: Option<&str>) -> Result<()> {
    let request = |method| RawRequest { method, bucket, query: &[("policy", "")], ..RawRequest::default() };
    let former = match client.raw_document_or_failure(request("GET"), Bytes::new()).await {
        Err(failure) if failure.code.as_deref() == Some("NoSuchBucketPolicy") => None,
        former => Some(former?),
    };
    let is_own = |former: &Bytes| {
        let policy: Value = serde_json::from_slice(former).unwrap_or_default();
        matches!(policy["Statement"].as_array().map(Vec::as_slice), Some([only]) if only["Sid"] == STATEMENT_ID)
    };
    if !former.iter().all(is_own) {
        return Err(Error::exists(format!(
            "bucket `{bucket}` has another policy; edit it with an S3 client, or run `ika s3 bucket rm-policy {bucket}`"
        )));
    }
    if let Some(prefix) = prefix {
        let resource = format!("arn:aws:s3:::{bucket}/{prefix}*");
        let statement = json!({ "Sid": STATEMENT_ID, "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": resource });
        let policy = json!({ "Version": "2012-10-17", "Statement": [statement] });
        return client.raw_document(request("PUT"), policy.to_string().into()).await.map(drop);
    }
    client.raw_document(request("DELETE"), Bytes::new()).await?;
    let status =
        client.raw_document(RawRequest { query: &[("policyStatus", "")], ..request("GET") }, Bytes::new()).await?;
    if s3::is_public_status(&status)? {
        return Err(Error::invalid(format!(
            "the ACL of bucket `{bucket}` is still public; change it with an S3 client"
        )));
    }
    Ok(())
}
