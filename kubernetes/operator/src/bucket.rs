//! Creates and deletes buckets with S3 requests, signed with AWS Signature Version 4.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use http::{Method, Request};
use http_body_util::{BodyExt, Limited};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use k8s_openapi::jiff::Timestamp;
use reconciler::BucketRequest;
use ring::{digest, hmac};

const TIMEOUT: Duration = Duration::from_secs(30);
/// An S3 error document is far smaller.
const REPLY_BYTES_MAX: usize = 64 << 10;
const SIGNED_HEADERS: &str = "host;x-amz-content-sha256;x-amz-date";

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn sha256(text: &str) -> String {
    hex(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
}

fn signed(method: Method, request: &BucketRequest) -> Result<Request<String>> {
    let BucketRequest { address, bucket, access_key, secret_key } = request;
    let (time, payload) = (Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string(), sha256(""));
    let scope = format!("{}/us-east-1/s3/aws4_request", &time[..8]);
    let headers = format!("host:{address}\nx-amz-content-sha256:{payload}\nx-amz-date:{time}\n");
    let canonical = format!("{method}\n/{bucket}\n\n{headers}\n{SIGNED_HEADERS}\n{payload}");
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", sha256(&canonical));
    let sign = |key: Vec<u8>, part: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec()
    };
    let signature = hex(&scope.split('/').chain([text.as_str()]).fold(format!("AWS4{secret_key}").into_bytes(), sign));
    let credential = format!("Credential={access_key}/{scope}, SignedHeaders={SIGNED_HEADERS}, Signature={signature}");
    Ok(Request::builder()
        .method(method)
        .uri(format!("http://{address}/{bucket}"))
        .header("host", address.to_string())
        .header("content-length", "0")
        .header("x-amz-content-sha256", payload)
        .header("x-amz-date", time)
        .header("authorization", format!("AWS4-HMAC-SHA256 {credential}"))
        .body(String::new())?)
}

/// Sends the request. The error code `harmless` counts as success.
async fn send(method: Method, request: &BucketRequest, harmless: &str) -> Result<()> {
    let exchange = async {
        let reply = Client::builder(TokioExecutor::new()).build_http().request(signed(method, request)?).await?;
        let status = reply.status();
        let body = Limited::new(reply.into_body(), REPLY_BYTES_MAX).collect().await;
        let body = String::from_utf8_lossy(&body.map_err(anyhow::Error::from_boxed)?.to_bytes()).into_owned();
        let field = |name: &str| Some(body.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
        let code = field("Code").unwrap_or(status.as_str());
        ensure!(status.is_success() || code == harmless, "{code}: {}", field("Message").unwrap_or_default());
        Ok(())
    };
    tokio::time::timeout(TIMEOUT, exchange).await.context("the gateway did not reply")?
}

pub async fn create(request: &BucketRequest) -> Result<()> {
    send(Method::PUT, request, "BucketAlreadyOwnedByYou")
        .await
        .with_context(|| format!("create bucket {}", request.bucket))
}

pub async fn delete(request: &BucketRequest) -> Result<()> {
    send(Method::DELETE, request, "NoSuchBucket").await.with_context(|| format!("delete bucket {}", request.bucket))
}
