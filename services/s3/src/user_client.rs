//! S3 requests from within this process, on behalf of a user. They take the same path as those from the network after
//! authentication, so policies, quotas and notifications apply.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use client::{Cluster, Error, Result};
use futures::{StreamExt, TryStreamExt, future::BoxFuture, stream::BoxStream};
use http_body_util::BodyExt;
use hyper::{Method, StatusCode};
use platform::origin::Origin;
use s3_http::{
    head::Head,
    payload::{Payload, RawBody},
    s3_client::Failure,
    xml::Element,
};
use s3_policy::{Session, Subject};
use s3s::{HttpResponse, path::S3Path};
use tokio::task::AbortHandle;

use crate::{
    gateway::{Gateway, REGION_DEFAULT, Settings},
    pipeline::{Pipeline, error_response},
    request::{Content, Exchange, Request},
    server::HttpOptions,
};

/// An object in a [`Listing`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListedObject {
    /// The whole key.
    pub key: String,
    /// In bytes.
    pub size: u64,
    /// In milliseconds since 1970.
    pub modified_ms: u64,
    /// Without quotes.
    pub etag: String,
}

/// One page of a bucket's keys.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Listing {
    /// In the order of their keys.
    pub objects: Vec<ListedObject>,
    /// Common prefixes, each with its delimiter.
    pub prefixes: Vec<String>,
    /// Continues the listing. `None` on the last page.
    pub next_token: Option<String>,
}

impl Listing {
    /// Reads the reply to ListObjectsV2 with `encoding-type=url`.
    pub(crate) fn parse(document: &[u8]) -> Result<Self> {
        let invalid = || Error::invalid("the reply is not a listing of S3");
        let root = Element::parse(document).filter(|root| root.name == "ListBucketResult").ok_or_else(invalid)?;
        let decode = |text: &str| decode_key(&root, text);
        let object = |entry: &Element| {
            let modified = s3s::dto::Timestamp::parse(s3s::dto::TimestampFormat::DateTime, entry.text("LastModified")?);
            Some(ListedObject {
                key: decode(entry.text("Key")?)?,
                size: entry.text("Size")?.parse().ok()?,
                modified_ms: u64::try_from(s3_http::times::milliseconds(modified.ok()?)).unwrap_or(0),
                etag: entry.text("ETag").unwrap_or_default().trim_matches('"').to_owned(),
            })
        };
        let prefixes = root.all("CommonPrefixes").map(|entry| decode(entry.text("Prefix")?));
        let is_truncated = root.text("IsTruncated") == Some("true");
        let next_token =
            is_truncated.then(|| root.text("NextContinuationToken").map(str::to_owned).ok_or_else(invalid));
        Ok(Self {
            objects: root.all("Contents").map(object).collect::<Option<_>>().ok_or_else(invalid)?,
            prefixes: prefixes.collect::<Option<_>>().ok_or_else(invalid)?,
            next_token: next_token.transpose()?,
        })
    }
}

/// A key or prefix in a listing, which is encoded only if the listing says so.
pub(crate) fn decode_key(listing: &Element, text: &str) -> Option<String> {
    match listing.text("EncodingType") {
        Some("url") => {
            percent_encoding::percent_decode_str(&text.replace('+', " ")).decode_utf8().ok().map(String::from)
        }
        _ => Some(text.to_owned()),
    }
}

/// Checks a name against S3's rules for buckets.
///
/// # Errors
/// `Invalid` when no bucket can have this name.
pub fn check_bucket_name(name: &str) -> Result<()> {
    if s3s::path::check_bucket_name(name) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "invalid bucket name `{}`: expected 3 to 63 lower-case letters, digits, dots and hyphens, with a letter or \
         digit at each end, without `..` or the prefix `xn--`, and not an IP address",
        name.escape_debug()
    )))
}

/// Whether a reply to `GetBucketPolicyStatus` says that the bucket is public.
///
/// # Errors
/// `Internal` when the document is not such a reply.
pub fn is_public_status(document: &[u8]) -> Result<bool> {
    let verdict =
        Element::parse(document).and_then(|status| Some(status.text("IsPublic")?.eq_ignore_ascii_case("true")));
    verdict.ok_or_else(|| Error::internal("invalid policy status: expected an XML document with IsPublic"))
}

/// An S3 client for one user that needs no gateway and no key.
///
/// It has a connection of its own to the cluster. From its first write until it is closed or dropped, it renews a record
/// like a gateway's, so that the data of an interrupted upload is found and removed.
pub struct UserClient {
    pub(crate) pipeline: Pipeline,
    pub(crate) user: String,
    /// As in [`Exchange::is_privileged`].
    is_privileged: bool,
    pub(crate) origin: Origin,
    heartbeat: OnceLock<AbortHandle>,
}

impl std::fmt::Debug for UserClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "UserClient({})", self.user)
    }
}

impl Drop for UserClient {
    fn drop(&mut self) {
        let Some(heartbeat) = self.heartbeat.take() else { return };
        heartbeat.abort();
        // Otherwise a gateway removes the record after a minute.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let gateway = Arc::clone(self.gateway());
            runtime.spawn(async move { gateway.storage.finish_writing().await });
        }
    }
}

/// A request without its body.
pub(crate) struct Call {
    pub head: Head,
    pub target: S3Path,
}

impl Call {
    /// An empty `key` addresses the bucket.
    pub fn new(method: Method, bucket: &str, key: &str, query: &[(&str, &str)]) -> Self {
        let mut head = Head::internal(method);
        head.query.extend(query.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        Self { head, target: if key.is_empty() { S3Path::bucket(bucket) } else { S3Path::object(bucket, key) } }
    }

    fn on_object(method: Method, bucket: &str, key: &str) -> Result<Self> {
        if key.is_empty() {
            return Err(Error::invalid("invalid key: expected 1 to 1024 bytes"));
        }
        Ok(Self::new(method, bucket, key, &[]))
    }

    pub fn with(mut self, name: &str, value: &str) -> Result<Self> {
        let invalid = |_| Error::invalid(format!("invalid value of the header {name}"));
        self.head.add_header(name, value).map_err(invalid).map(|()| self)
    }
}

impl UserClient {
    /// Without a user, every request must name one.
    pub(crate) fn open<'a>(cluster: &'a Cluster, user: Option<&'a str>) -> BoxFuture<'a, Result<Self>> {
        Box::pin(async move {
            // Each writer needs its own id. With a child id, the fence of a job's run also stops this client.
            let cluster = cluster.child().await?;
            let name = format!("administration-{}", cluster.client_id());
            let gateway =
                Gateway::open(cluster, Settings { name, endpoint: String::new(), region: REGION_DEFAULT.to_owned() })
                    .await?;
            if let Some(user) = user {
                gateway.storage.users.user(user).await?;
            }
            // A command's requests cross no network before they are authorized.
            let mut origin = Origin::default();
            origin.is_secure = true;
            Ok(Self {
                origin,
                pipeline: Pipeline::new(gateway, &HttpOptions::default()),
                user: user.unwrap_or_default().to_owned(),
                is_privileged: false,
                heartbeat: OnceLock::new(),
            })
        })
    }

    /// Exempts the client from policies, ACLs, rate limits and its user's suspension.
    pub(crate) fn privileged(mut self) -> Self {
        self.is_privileged = true;
        self
    }

    /// Makes the requests those of a remote client, whose address and transport the conditions of policies then see.
    #[must_use]
    pub fn on_behalf_of(mut self, origin: Origin) -> Self {
        self.origin = origin;
        self
    }

    /// Removes the client's record. Dropping the client does this in the background.
    pub async fn close(mut self) -> Result<()> {
        let Some(heartbeat) = self.heartbeat.take() else { return Ok(()) };
        heartbeat.abort();
        self.pipeline.gateway.storage.finish_writing().await
    }

    pub(crate) fn time(&self) -> client::ClusterTime {
        self.pipeline.gateway.storage.clock.now()
    }

    pub(crate) fn gateway(&self) -> &Arc<Gateway> {
        &self.pipeline.gateway
    }

    /// Begins to renew the client's record, which it needs before it writes.
    pub(crate) fn keep_alive(&self) {
        let gateway = Arc::clone(self.gateway());
        self.heartbeat.get_or_init(|| tokio::spawn(async move { gateway.storage.keep_alive().await }).abort_handle());
    }

    /// Executes a request. A status of 400 or more is an error.
    pub(crate) fn send(&self, call: Call, content: Content) -> BoxFuture<'_, Result<HttpResponse>> {
        Box::pin(async move { Ok(self.send_as(&self.user, call, content).await?) })
    }

    pub(crate) fn send_as<'a>(
        &'a self,
        name: &'a str,
        call: Call,
        content: Content,
    ) -> BoxFuture<'a, Result<HttpResponse, Failure>> {
        let Call { head, target } = call;
        Box::pin(async move {
            let gateway = &self.pipeline.gateway;
            check_bucket_name(target.get_bucket_name().unwrap_or_default())?;
            if !matches!(head.method, Method::GET | Method::HEAD) {
                self.keep_alive();
            }
            let found = gateway.access.keys.identity(&Session::permanent(name, Subject::Root)).await?;
            let (user, _) = found.ok_or_else(|| Error::not_found(format!("user `{name}` does not exist")))?;
            let exchange = Arc::new(Exchange {
                is_privileged: self.is_privileged,
                ..Exchange::new(self.pipeline.next_id(), self.time().latest_ms(), self.origin)
            });
            let response = self.pipeline.execute(Request::new(head, target, user, content, &exchange)).await;
            let response = response.unwrap_or_else(error_response);
            if response.status().as_u16() < 400 {
                return Ok(response);
            }
            Err(Failure::of(response.status(), &response.body().bytes().unwrap_or_default()))
        })
    }

    /// Executes a request with a document or no body, and returns the reply's document.
    pub(crate) async fn document(&self, call: Call, body: Bytes) -> Result<Bytes> {
        Ok(self.document_as(&self.user, call, body).await?)
    }

    pub(crate) async fn document_as(&self, user: &str, call: Call, body: Bytes) -> Result<Bytes, Failure> {
        let response = self.send_as(user, call, Content::document(body)).await?;
        let collected =
            BodyExt::collect(response.into_body()).await.map_err(|error| Error::retry(error.to_string()))?;
        // CompleteMultipartUpload and copies may report an error after the status.
        match collected.to_bytes() {
            bytes if Element::parse(&bytes).is_some_and(|root| root.name == "Error") => {
                Err(Failure::of(StatusCode::BAD_REQUEST, &bytes))
            }
            bytes => Ok(bytes),
        }
    }

    /// Executes PutObject or UploadPart. Returns the ETag without quotes.
    pub(crate) async fn upload(&self, call: Call, size: u64, data: RawBody) -> Result<String> {
        let call = call.with("content-length", &size.to_string())?;
        let payload = Payload::new(data, &call.head, None).map_err(|error| Error::invalid(error.to_string()))?;
        let response = self.send(call, Content::data(payload)).await?;
        let etag = response.headers().get("etag").map(s3_http::head::header_text);
        Ok(etag.unwrap_or_default().trim_matches('"').to_owned())
    }

    /// Creates a bucket.
    ///
    /// # Errors
    /// `Exists` when another user has a bucket with this name.
    pub async fn create_bucket(&self, bucket: &str) -> Result<()> {
        self.document(Call::new(Method::PUT, bucket, "", &[]), Bytes::new()).await.map(drop)
    }

    /// Removes an empty bucket.
    ///
    /// # Errors
    /// `Exists` when the bucket is not empty.
    pub async fn remove_bucket(&self, bucket: &str) -> Result<()> {
        self.document(Call::new(Method::DELETE, bucket, "", &[]), Bytes::new()).await.map(drop)
    }

    /// Lists up to `count_max` objects and common prefixes below `prefix`, with the delimiter `/`.
    pub async fn list(&self, bucket: &str, prefix: &str, token: Option<&str>, count_max: usize) -> Result<Listing> {
        let count = count_max.min(1000).to_string();
        let mut query = vec![
            ("list-type", "2"),
            ("encoding-type", "url"),
            ("delimiter", "/"),
            ("prefix", prefix),
            ("max-keys", &count),
        ];
        query.extend(token.map(|token| ("continuation-token", token)));
        Listing::parse(&self.document(Call::new(Method::GET, bucket, "", &query), Bytes::new()).await?)
    }

    /// Stores an object.
    pub async fn put(&self, bucket: &str, key: &str, data: Bytes) -> Result<()> {
        let (call, size) = (Call::on_object(Method::PUT, bucket, key)?, data.len() as u64);
        self.upload(call, size, futures::stream::iter([Ok(data)]).boxed()).await.map(drop)
    }

    /// An object's size and its bytes. The stream may outlive the client.
    pub async fn get(&self, bucket: &str, key: &str) -> Result<(u64, BoxStream<'static, Result<Bytes>>)> {
        let response = self.send(Call::on_object(Method::GET, bucket, key)?, Content::empty()).await?;
        let size = response.headers().get("content-length").and_then(|size| size.to_str().ok()?.parse().ok());
        let size = size.ok_or_else(|| Error::internal("the reply to GetObject has no length"))?;
        Ok((
            size,
            TryStreamExt::map_err(response.into_body().into_data_stream(), |error| Error::retry(error.to_string()))
                .boxed(),
        ))
    }

    /// Deletes an object. In a versioned bucket, this adds a delete marker.
    pub async fn delete(&self, bucket: &str, key: &str) -> Result<()> {
        self.document(Call::on_object(Method::DELETE, bucket, key)?, Bytes::new()).await.map(drop)
    }
}
