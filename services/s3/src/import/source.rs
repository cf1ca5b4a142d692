//! Reads a bucket on another S3 server.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use client::{Error, ErrorKind, Result};
use futures::future::BoxFuture;
use hyper::{HeaderMap, Method, StatusCode};
use s3_http::{
    head::encode_component,
    outbound::Url,
    s3_client::{Call, Chunks, Credentials, Reply, S3Client, error_of},
    xml::Element,
};

use super::{ImportSource, PARTS_MAX, length, md5_in};
use crate::user_client::Listing;

/// How long the server may be silent.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const DOCUMENT_BYTES_MAX: usize = 8 << 20;
pub(crate) const SOURCE_CHANGED: &str = "the source object changed while it was copied";

pub(crate) struct Remote {
    client: S3Client,
    bucket: String,
}

async fn collect(reply: Reply) -> Result<Bytes> {
    reply.body(DOCUMENT_BYTES_MAX, IDLE_TIMEOUT).await
}

/// A `Tagging` document as the value of `x-amz-tagging`.
fn encode_tags(root: &Element) -> String {
    let pair =
        |tag: &Element| ["Key", "Value"].map(|name| encode_component(tag.text(name).unwrap_or_default())).join("=");
    root.all("TagSet").flat_map(|set| set.all("Tag")).map(pair).collect::<Vec<_>>().join("&")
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
        let ImportSource { region, credentials, session_token, authorities, .. } = source;
        let credentials =
            credentials.map(|(access_key, secret_key)| Credentials { access_key, secret_key, session_token });
        let client = S3Client::new(url, &region, credentials, authorities.as_deref())?;
        Ok(Self { client, bucket: String::new() })
    }

    /// A bucket of the same server, optionally read with another key.
    pub fn of_bucket(&self, bucket: &str, credentials: Option<(String, String)>) -> Arc<Self> {
        let client = credentials.map_or_else(
            || self.client.clone(),
            |(access_key, secret_key)| {
                self.client.with_credentials(Credentials { access_key, secret_key, session_token: None })
            },
        );
        Arc::new(Self { client, bucket: bucket.to_owned() })
    }

    /// Returns a reply of any status. `headers` have lower-case names.
    async fn exchange(
        &self,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
        headers: &[(&str, &str)],
    ) -> Result<Reply> {
        self.client.send(Call { method, bucket: &self.bucket, key, query, headers }, Bytes::new(), IDLE_TIMEOUT).await
    }

    fn refusal(&self, status: StatusCode, document: &[u8]) -> Error {
        match error_of(status, document) {
            error if error.kind == ErrorKind::Exists => Error::retry(SOURCE_CHANGED),
            error => error.context(format!("read from {}", self.client.url.origin())),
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
                reply => Err(self.refusal(reply.status, &collect(reply).await?)),
            }
        })
    }

    pub async fn document(&self, key: &str, query: &[(&str, &str)]) -> Result<Bytes> {
        collect(self.send(Method::GET, key, query, &[]).await?).await
    }

    /// Whether the server's CORS rules let a page of `origin` read the bucket's replies.
    pub async fn permits_origin(&self, origin: &str) -> Result<bool> {
        let reply = self.send(Method::HEAD, "", &[], &[("origin", origin)]).await?;
        Ok(reply.headers.contains_key("access-control-allow-origin"))
    }

    /// A subresource. `None` if it is not set, or if the server does not implement it.
    pub fn optional<'a>(&'a self, key: &'a str, query: &'a [(&str, &str)]) -> BoxFuture<'a, Result<Option<Bytes>>> {
        Box::pin(async move {
            let reply = self.exchange(Method::GET, key, query, &[]).await?;
            let (status, document) = (reply.status, collect(reply).await?);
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
        Ok(encode_tags(&root))
    }

    /// [`Self::tags`] of an object whose HEAD has no count of tags. Empty if the server refuses or ignores the request.
    pub async fn unannounced_tags(&self, key: &str) -> Result<String> {
        let reply = self.exchange(Method::GET, key, &[("tagging", "")], &[]).await?;
        let status = reply.status;
        // A server that does not know the subresource may send the object, which has an ETag.
        if status.is_success() && reply.headers.contains_key("etag") {
            return Ok(String::new());
        }
        let document = collect(reply).await?;
        match status.as_u16() {
            200..300 | 400 | 403..=405 | 501 => Ok(Element::parse(&document)
                .filter(|root| root.name == "Tagging")
                .map(|root| encode_tags(&root))
                .unwrap_or_default()),
            _ => Err(self.refusal(status, &document)),
        }
    }

    /// The whole object with this ETag, or `length` bytes of it from `start`.
    pub async fn read(
        &self,
        key: &str,
        version: Option<&str>,
        etag: &str,
        range: Option<(u64, u64)>,
    ) -> Result<Chunks> {
        let (etag, bytes) =
            (format!("\"{etag}\""), range.map(|(start, length)| format!("bytes={start}-{}", start + length - 1)));
        let mut headers = vec![("if-match", &*etag), ("accept-encoding", "identity")];
        headers.extend(bytes.as_deref().map(|bytes| ("range", bytes)));
        let query: Vec<_> = version.map(|id| ("versionId", id)).into_iter().collect();
        let reply = self.send(Method::GET, key, &query, &headers).await?;
        if range.is_some() && reply.status != StatusCode::PARTIAL_CONTENT {
            return Err(Error::invalid(format!("{} does not support ranges", self.client.url.origin())));
        }
        Ok(reply.chunks(IDLE_TIMEOUT))
    }
}
