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

use super::{ImportSource, PARTS_MAX, length, md5_in};
use crate::user_client::{Listing, error_of};

/// How long the server may be silent.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const DOCUMENT_BYTES_MAX: usize = 8 << 20;

pub(crate) struct Remote {
    source: ImportSource,
    url: Url,
    client: Arc<Client>,
}

/// A reply whose body has not been read.
struct Reply {
    status: StatusCode,
    headers: HeaderMap,
    body: Incoming,
}

impl Remote {
    pub fn new(source: ImportSource) -> Result<Arc<Self>> {
        if source.bucket.is_empty() || source.bucket.contains('/') {
            return Err(Error::invalid(format!("invalid source bucket `{}`: expected a name", source.bucket)));
        }
        Ok(Self::of_server(source.clone())?.of_bucket(&source.bucket, None))
    }

    /// For requests outside any bucket. Their "key" is the path.
    pub fn of_server(source: ImportSource) -> Result<Self> {
        let url = Url::parse(&source.endpoint)?;
        if url.query.is_some() {
            return Err(Error::invalid("invalid source: expected an endpoint without a query"));
        }
        let client = Arc::new(Client::new(&url, source.authorities.as_deref())?);
        Ok(Self { client, source: ImportSource { bucket: String::new(), ..source }, url })
    }

    /// A bucket of the same server, optionally read with another key.
    pub fn of_bucket(&self, bucket: &str, credentials: Option<(String, String)>) -> Arc<Self> {
        let credentials = credentials.or_else(|| self.source.credentials.clone());
        let source = ImportSource { bucket: bucket.to_owned(), credentials, ..self.source.clone() };
        Arc::new(Self { source, url: self.url.clone(), client: Arc::clone(&self.client) })
    }

    /// Returns a reply of any status. `headers` have lower-case names.
    async fn exchange(
        &self,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
        headers: &[(&str, &str)],
    ) -> Result<Reply> {
        let ImportSource { bucket, region, credentials, session_token, .. } = &self.source;
        let separator = if key.is_empty() || bucket.is_empty() { "" } else { "/" };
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
        signed.extend(headers.iter().filter(|(name, _)| name.starts_with("x-amz-")));
        signed.sort_unstable();
        let unsigned = headers.iter().filter(|(name, _)| !name.starts_with("x-amz-"));
        let uri = if query.is_empty() { path.clone() } else { format!("{path}?{query}") };
        let mut request = Request::builder().method(&method).uri(uri);
        for (name, value) in signed.iter().filter(|(name, _)| *name != "host").chain(unsigned) {
            request = request.header(*name, *value);
        }
        if let Some((access, secret)) = credentials {
            let line = format!("{method}\n{path}\n{query}");
            request = request.header("authorization", sigv4::sign(access, secret, region, &date, &line, &signed));
        }
        let (parts, body) =
            in_time(&self.url, IDLE_TIMEOUT, self.client.send(request, Bytes::new())).await?.into_parts();
        Ok(Reply { status: parts.status, headers: parts.headers, body })
    }

    async fn collect(&self, body: Incoming) -> Result<Bytes> {
        in_time(&self.url, IDLE_TIMEOUT, self.client.collect(body, DOCUMENT_BYTES_MAX)).await
    }

    fn refusal(&self, status: StatusCode, document: &[u8]) -> Error {
        match error_of(status, document) {
            error if error.kind == ErrorKind::Exists => Error::retry("the source object changed while it was copied"),
            error => error.context(format!("read from {}", self.url.origin())),
        }
    }

    fn send<'a>(
        &'a self,
        method: Method,
        key: &'a str,
        query: &'a [(&str, &str)],
        headers: &'a [(&str, &str)],
    ) -> BoxFuture<'a, Result<Reply>> {
        Box::pin(async move {
            match self.exchange(method, key, query, headers).await? {
                reply if reply.status.is_success() => Ok(reply),
                Reply { status, body, .. } => Err(self.refusal(status, &self.collect(body).await?)),
            }
        })
    }

    pub async fn document(&self, key: &str, query: &[(&str, &str)]) -> Result<Bytes> {
        self.collect(self.send(Method::GET, key, query, &[]).await?.body).await
    }

    /// A subresource. `None` if it is not set, or if the server does not implement it.
    pub fn optional<'a>(&'a self, key: &'a str, query: &'a [(&str, &str)]) -> BoxFuture<'a, Result<Option<Bytes>>> {
        Box::pin(async move {
            let Reply { status, body, .. } = self.exchange(Method::GET, key, query, &[]).await?;
            let document = self.collect(body).await?;
            let is_gone = |root: Element| matches!(root.text("Code"), Some("NoSuchBucket" | "NoSuchVersion"));
            match status.as_u16() {
                200..300 => Ok(Some(document)),
                404 | 405 | 501 if !Element::parse(&document).is_some_and(is_gone) => Ok(None),
                _ => Err(self.refusal(status, &document)),
            }
        })
    }

    /// The sizes of the parts of a multipart object. `None` for another object, or if the server does not report them.
    pub async fn part_sizes(
        &self,
        key: &str,
        version: Option<&str>,
        etag: &str,
        size: u64,
    ) -> Result<Option<Vec<u64>>> {
        let count = etag.split_once('-').and_then(|(digest, count)| md5_in(digest).and(count.parse().ok()));
        let Some(count) = count.filter(|count| (1..=PARTS_MAX).contains(count)) else { return Ok(None) };
        let (mut sizes, mut sum) = (Vec::new(), 0_u64);
        for number in (1..=count).map(|number| number.to_string()) {
            let query: Vec<_> =
                version.map(|id| ("versionId", id)).into_iter().chain([("partNumber", &*number)]).collect();
            let part = match self.head(key, &query).await {
                Err(error) if error.kind == ErrorKind::Invalid => return Ok(None),
                headers => length(&headers?)?,
            };
            // A server that ignores the parameter reports the whole size each time.
            sum = sum.saturating_add(part);
            if sum > size {
                return Ok(None);
            }
            sizes.push(part);
        }
        Ok((sum == size).then_some(sizes))
    }

    pub fn list<'a>(&'a self, prefix: &'a str, token: Option<&'a str>) -> BoxFuture<'a, Result<Listing>> {
        Box::pin(async move {
            let mut query = vec![("list-type", "2"), ("encoding-type", "url"), ("prefix", prefix)];
            query.extend(token.map(|token| ("continuation-token", token)));
            Listing::parse(&self.document("", &query).await?)
        })
    }

    pub async fn head(&self, key: &str, query: &[(&str, &str)]) -> Result<HeaderMap> {
        Ok(self.send(Method::HEAD, key, query, &[("x-amz-checksum-mode", "ENABLED")]).await?.headers)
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
        version: Option<&str>,
        etag: &str,
        range: Option<(u64, u64)>,
    ) -> Result<BoxStream<'static, Result<Bytes>>> {
        let (etag, bytes) =
            (format!("\"{etag}\""), range.map(|(start, length)| format!("bytes={start}-{}", start + length - 1)));
        let mut headers = vec![("if-match", &*etag), ("accept-encoding", "identity")];
        headers.extend(bytes.as_deref().map(|bytes| ("range", bytes)));
        let query: Vec<_> = version.map(|id| ("versionId", id)).into_iter().collect();
        let Reply { status, body, .. } = self.send(Method::GET, key, &query, &headers).await?;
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
