//! A bucket on another S3 server, read with path-style requests that are signed with SigV4.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use client::{Error, ErrorKind, Result};
use futures::{StreamExt, future::BoxFuture, stream::BoxStream};
use http_body_util::BodyExt;
use hyper::{HeaderMap, Method, Request, StatusCode, body::Incoming};
use s3_http::{
    head::{encode_component, encode_path},
    outbound::{Client, Url, in_time},
    signature::sigv4,
    times::{format_amz_date, seconds},
    xml::Element,
};
use telemetry::clock::wall_clock_milliseconds;

use super::ImportSource;
use crate::user_client::{Listing, error_of};

/// How long the server may be silent.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const DOCUMENT_BYTES_MAX: usize = 8 << 20;

pub(super) struct Remote {
    source: ImportSource,
    url: Url,
    client: Client,
}

/// A successful reply whose body has not been read.
struct Reply {
    status: StatusCode,
    headers: HeaderMap,
    body: Incoming,
}

impl Remote {
    pub fn new(source: ImportSource) -> Result<Arc<Self>> {
        let url = Url::parse(&source.endpoint)?;
        if url.query.is_some() || source.bucket.is_empty() || source.bucket.contains('/') {
            return Err(Error::invalid("invalid source: expected an endpoint without a query, and a bucket name"));
        }
        Ok(Arc::new(Self { client: Client::new(&url, source.authorities.as_deref())?, source, url }))
    }

    /// `headers` have lower-case names.
    async fn send(&self, method: Method, key: &str, query: &[(&str, &str)], headers: &[(&str, &str)]) -> Result<Reply> {
        let ImportSource { bucket, region, credentials, session_token, .. } = &self.source;
        let separator = if key.is_empty() { "" } else { "/" };
        let path =
            format!("{}/{}{separator}{}", self.url.path.trim_end_matches('/'), encode_path(bucket), encode_path(key));
        let mut pairs: Vec<_> =
            query.iter().map(|(name, value)| format!("{name}={}", encode_component(value))).collect();
        pairs.sort();
        let query = pairs.join("&");
        let (host, date) =
            (self.url.authority(), format_amz_date(seconds(wall_clock_milliseconds())).unwrap_or_default());
        let mut signed = vec![("host", &*host), ("x-amz-content-sha256", sigv4::EMPTY_SHA256), ("x-amz-date", &date)];
        signed.extend(session_token.as_deref().map(|token| ("x-amz-security-token", token)));
        let uri = if query.is_empty() { path.clone() } else { format!("{path}?{query}") };
        let mut request = Request::builder().method(&method).uri(uri);
        for (name, value) in headers.iter().chain(&signed[1..]) {
            request = request.header(*name, *value);
        }
        if let Some((access, secret)) = credentials {
            let line = format!("{method}\n{path}\n{query}");
            request = request.header("authorization", sigv4::sign(access, secret, region, &date, &line, &signed));
        }
        let exchange = async {
            let (parts, body) = self.client.send(request, Bytes::new()).await?.into_parts();
            if parts.status.is_success() {
                return Ok(Reply { status: parts.status, headers: parts.headers, body });
            }
            let document = self.client.collect(body, DOCUMENT_BYTES_MAX).await?;
            Err(match error_of(parts.status, &document) {
                error if error.kind == ErrorKind::Exists => {
                    Error::retry("the source object changed while it was copied")
                }
                error => error.context(format!("read from {}", self.url.origin())),
            })
        };
        in_time(&self.url, IDLE_TIMEOUT, exchange).await
    }

    pub async fn document(&self, key: &str, query: &[(&str, &str)]) -> Result<Bytes> {
        let body = self.send(Method::GET, key, query, &[]).await?.body;
        in_time(&self.url, IDLE_TIMEOUT, self.client.collect(body, DOCUMENT_BYTES_MAX)).await
    }

    pub fn list<'a>(&'a self, prefix: &'a str, token: Option<&'a str>) -> BoxFuture<'a, Result<Listing>> {
        Box::pin(async move {
            let mut query = vec![("list-type", "2"), ("encoding-type", "url"), ("prefix", prefix)];
            query.extend(token.map(|token| ("continuation-token", token)));
            Listing::parse(&self.document("", &query).await?)
        })
    }

    pub async fn head(&self, key: &str, query: &[(&str, &str)]) -> Result<HeaderMap> {
        Ok(self.send(Method::HEAD, key, query, &[]).await?.headers)
    }

    /// The object's tags, as the value of `x-amz-tagging`.
    pub async fn tags(&self, key: &str) -> Result<String> {
        let root = Element::parse(&self.document(key, &[("tagging", "")]).await?).filter(|root| root.name == "Tagging");
        let root = root.ok_or_else(|| Error::invalid("the reply to GetObjectTagging is not a Tagging document"))?;
        let pair =
            |tag: &Element| ["Key", "Value"].map(|name| encode_component(tag.text(name).unwrap_or_default())).join("=");
        Ok(root.all("TagSet").flat_map(|set| set.all("Tag")).map(pair).collect::<Vec<_>>().join("&"))
    }

    /// The whole object with this ETag, or `length` bytes of it from `start`.
    pub async fn read(
        self: &Arc<Self>,
        key: &str,
        etag: &str,
        range: Option<(u64, u64)>,
    ) -> Result<BoxStream<'static, Result<Bytes>>> {
        let (etag, bytes) =
            (format!("\"{etag}\""), range.map(|(start, length)| format!("bytes={start}-{}", start + length - 1)));
        let mut headers = vec![("if-match", &*etag), ("accept-encoding", "identity")];
        headers.extend(bytes.as_deref().map(|bytes| ("range", bytes)));
        let Reply { status, body, .. } = self.send(Method::GET, key, &[], &headers).await?;
        if range.is_some() && status != StatusCode::PARTIAL_CONTENT {
            return Err(Error::invalid(format!("{} does not support ranges", self.url.origin())));
        }
        let next = |(remote, mut body): (Arc<Self>, Incoming)| async move {
            let frame = async {
                body.frame().await.transpose().map_err(|error| Error::retry(format!("read the source: {error}")))
            };
            let Some(frame) = in_time(&remote.url, IDLE_TIMEOUT, frame).await? else {
                return Ok(None);
            };
            Ok(Some((frame.into_data().unwrap_or_default(), (remote, body))))
        };
        Ok(futures::stream::try_unfold((Arc::clone(self), body), next).boxed())
    }
}
