//! The client for other S3 servers: addresses, SigV4 signatures and error replies. Callers decide on retries.
//!
//! The client uses the proxy that the environment names, and signs for the region that the server names. It puts the
//! bucket into the path until the server refuses that, and then into the host name.
//!
//! Alibaba OSS, Tencent COS and Huawei OBS refuse the bucket in the path.

#[cfg(test)]
mod tests;

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, future::BoxFuture, stream::BoxStream};
use http_body_util::{BodyExt, Full, combinators::BoxBody};
use hyper::{
    HeaderMap, Method, Request, StatusCode,
    body::{Body as _, Incoming},
};
use telemetry::clock::wall_clock_milliseconds;
use types::{Error, ErrorKind, Result};

use crate::{
    credential_chain::Chain,
    head::{encode_component, encode_path, header_text},
    outbound::{Client, Url, collect, in_time},
    signature::sigv4,
    times::{format_amz_date, seconds},
    xml::Element,
};

pub const REGION_DEFAULT: &str = "us-east-1";
const ERROR_BYTES_MAX: usize = 1 << 20;
const REGION_BYTES_MAX: usize = 64;
const CONTENT_SHA256: &str = "x-amz-content-sha256";
/// The error codes with which Alibaba OSS, Tencent COS and Huawei OBS refuse a bucket in the path.
const PATH_REFUSALS: [&str; 3] =
    ["SecondLevelDomainForbidden", "PathStyleDomainForbidden", "VirtualHostDomainRequired"];

pub type Chunks = BoxStream<'static, Result<Bytes>>;

#[derive(Clone)]
pub struct Credentials {
    pub access_key: String,
    pub secret_key: String,
    pub session_token: Option<String>,
}

#[derive(Clone)]
enum Key {
    Anonymous,
    Fixed(Credentials),
    Chain(Arc<Chain>),
}

/// What the server's refusals have corrected so far.
#[derive(Clone, PartialEq, Eq)]
struct Addressing {
    region: String,
    is_virtual_host: bool,
}

/// One server. Clones share their connections.
#[derive(Clone)]
pub struct S3Client {
    /// Its path precedes the bucket.
    pub url: Url,
    addressing: Arc<Mutex<Addressing>>,
    key: Key,
    http: Arc<Client>,
}

/// A request without its body.
#[derive(Debug, Clone, Default)]
pub struct Call<'a> {
    pub method: Method,
    /// If this is empty, `key` is the whole path.
    pub bucket: &'a str,
    /// Empty for a request to the bucket.
    pub key: &'a str,
    pub query: &'a [(&'a str, &'a str)],
    /// With lower-case names. A caller that knows the body's hash may add `x-amz-content-sha256`.
    pub headers: &'a [(&'a str, &'a str)],
}

/// A reply of any status, whose body has not been read.
pub struct Reply {
    pub status: StatusCode,
    pub headers: HeaderMap,
    body: BoxBody<Bytes, hyper::Error>,
    url: Url,
}

/// A failed request.
#[derive(Debug)]
pub struct Failure {
    /// S3's error code, such as `NoSuchKey`. `None` if the server has sent none.
    pub code: Option<String>,
    pub error: Error,
}

impl S3Client {
    /// Does no I/O. `authorities` are PEM certificates that replace those of the operating system.
    pub fn new(url: Url, region: &str, credentials: Option<Credentials>, authorities: Option<&str>) -> Result<Self> {
        let http = Arc::new(Client::with_proxy(&url, authorities)?);
        let addressing = Arc::new(Mutex::new(Addressing { region: region.to_owned(), is_virtual_host: false }));
        Ok(Self { http, url, addressing, key: credentials.map_or(Key::Anonymous, Key::Fixed) })
    }

    /// The region that requests are signed for.
    pub fn region(&self) -> String {
        self.addressing().region
    }

    fn addressing(&self) -> Addressing {
        self.addressing.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn with_credentials(&self, credentials: Credentials) -> Self {
        Self { key: Key::Fixed(credentials), ..self.clone() }
    }

    /// Signs with the key that this process finds in [its environment](crate::credential_chain).
    pub fn with_credential_chain(self) -> Self {
        Self { key: Key::Chain(Arc::new(Chain::of_process())), ..self }
    }

    async fn credentials(&self) -> Result<Option<Credentials>> {
        match &self.key {
            Key::Anonymous => Ok(None),
            Key::Fixed(credentials) => Ok(Some(credentials.clone())),
            Key::Chain(chain) => Box::pin(chain.key()).await.map(Some),
        }
    }

    /// The server with the bucket in its name. `None` if that is not a host name.
    fn virtual_host(&self, bucket: &str) -> Option<Url> {
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let is_name = bucket.split('.').all(|label| !label.is_empty() && label.bytes().all(is_allowed));
        let is_address = self.url.host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok();
        (is_name && !is_address).then(|| Url { host: format!("{bucket}.{}", self.url.host), ..self.url.clone() })
    }

    /// The server's name for this request, and the request.
    fn request(
        &self,
        call: &Call<'_>,
        (addressing, credentials): (&Addressing, Option<&Credentials>),
        length: u64,
        hash: impl FnOnce() -> String,
    ) -> (Url, hyper::http::request::Builder) {
        let Call { method, bucket, key, query, headers } = call;
        let (server, bucket) = match addressing.is_virtual_host.then(|| self.virtual_host(bucket)).flatten() {
            Some(server) => (server, ""),
            None => (self.url.clone(), *bucket),
        };
        let separator = if key.is_empty() || bucket.is_empty() { "" } else { "/" };
        let path =
            format!("{}/{}{separator}{}", self.url.path.trim_end_matches('/'), encode_path(bucket), encode_path(key));
        let mut pairs: Vec<_> = query.iter().map(|(name, value)| (*name, encode_component(value))).collect();
        pairs.sort();
        let query = pairs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("&");
        let date = format_amz_date(seconds(wall_clock_milliseconds())).unwrap_or_default();
        let hash = headers.iter().all(|(name, _)| *name != CONTENT_SHA256).then(hash);
        let token = credentials.and_then(|credentials| credentials.session_token.as_deref());
        let mut headers = headers.to_vec();
        headers.push(("x-amz-date", &date));
        headers.extend(hash.as_deref().map(|hash| (CONTENT_SHA256, hash)));
        headers.extend(token.map(|token| ("x-amz-security-token", token)));
        let uri = if query.is_empty() { path.clone() } else { format!("{path}?{query}") };
        let mut request = Request::builder().method(method).uri(uri);
        if matches!(*method, Method::PUT | Method::POST) {
            request = request.header("content-length", length);
        }
        if let Some(Credentials { access_key, secret_key, .. }) = credentials {
            // Proxies may change other headers.
            let signed = headers.iter().filter(|(name, _)| name.starts_with("x-amz-") || *name == "content-md5");
            let fold = |value: &str| value.split_ascii_whitespace().collect::<Vec<_>>().join(" ");
            let mut signed: Vec<_> = signed.map(|(name, value)| (*name, fold(value))).collect();
            signed.push(("host", server.authority()));
            signed.sort();
            let signed: Vec<_> = signed.iter().map(|(name, value)| (*name, value.as_str())).collect();
            let line = format!("{method}\n{path}\n{query}");
            let authorization = sigv4::sign(access_key, secret_key, &addressing.region, &date, &line, &signed);
            request = request.header("authorization", authorization);
        }
        (server, headers.into_iter().fold(request, |request, (name, value)| request.header(name, value.as_bytes())))
    }

    fn reply(&self, response: hyper::Response<Incoming>) -> Reply {
        let (head, body) = response.into_parts();
        Reply { status: head.status, headers: head.headers, body: body.boxed(), url: self.url.clone() }
    }

    /// Fails with `Retry` if the reply has not begun within `limit`. Repeats a request that the server has refused for
    /// its region or for the form of its address.
    pub fn send<'a>(&'a self, call: Call<'a>, body: Bytes, limit: Duration) -> BoxFuture<'a, Result<Reply>> {
        Box::pin(async move {
            let mut used = self.addressing();
            // One correction each for the region and for the address.
            for _ in 0..2 {
                let reply = self.send_once(&call, &used, &body, limit).await?;
                if !matches!(reply.status, StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN) {
                    return Ok(reply);
                }
                let document = in_time(&self.url, limit, collect(&self.url, reply.body, ERROR_BYTES_MAX)).await?;
                let region = named_region(&reply.headers, &document).filter(|_| reply.status != StatusCode::FORBIDDEN);
                let needs_host = Failure::of(reply.status, &document).is_any_of(&PATH_REFUSALS)
                    && self.virtual_host(call.bucket).is_some();
                let corrected = Addressing {
                    region: region.unwrap_or_else(|| used.region.clone()),
                    is_virtual_host: used.is_virtual_host || needs_host,
                };
                if corrected == used {
                    return Ok(Reply { body: Full::new(document).map_err(|never| match never {}).boxed(), ..reply });
                }
                self.addressing.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&corrected);
                used = corrected;
            }
            self.send_once(&call, &used, &body, limit).await
        })
    }

    async fn send_once(
        &self,
        call: &Call<'_>,
        addressing: &Addressing,
        body: &Bytes,
        limit: Duration,
    ) -> Result<Reply> {
        let credentials = self.credentials().await?;
        let (server, request) =
            self.request(call, (addressing, credentials.as_ref()), body.len() as u64, || sigv4::sha256_hex(body));
        Ok(self.reply(in_time(&server, limit, self.http.send_to(&server, request, body.clone())).await?))
    }

    /// Sends `length` bytes that the signature does not cover. Fails with `Retry` after `idle` without progress.
    pub fn upload<'a>(
        &'a self,
        call: Call<'a>,
        (length, body): (u64, Chunks),
        idle: Duration,
    ) -> BoxFuture<'a, Result<Reply>> {
        Box::pin(async move {
            let credentials = self.credentials().await?;
            let (server, request) = self
                .request(&call, (&self.addressing(), credentials.as_ref()), length, || "UNSIGNED-PAYLOAD".to_owned());
            let has_progress = Arc::new(AtomicBool::new(false));
            let flag = Arc::clone(&has_progress);
            let body = body.inspect(move |_| flag.store(true, Ordering::Relaxed)).boxed();
            let mut sending = self.http.stream_to(&server, request, body);
            loop {
                match in_time(&self.url, idle, async { Ok((&mut sending).await) }).await {
                    Err(_) if has_progress.swap(false, Ordering::Relaxed) => {}
                    response => return Ok(self.reply(response??)),
                }
            }
        })
    }
}

/// The bucket's region according to a refusal.
fn named_region(headers: &HeaderMap, document: &[u8]) -> Option<String> {
    let in_document = || Some(Element::parse(document)?.text("Region")?.to_owned());
    let region =
        headers.get("x-amz-bucket-region").map(|value| header_text(value).into_owned()).or_else(in_document)?;
    let is_name = region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    (is_name && (1..=REGION_BYTES_MAX).contains(&region.len())).then_some(region)
}

impl Reply {
    pub fn header(&self, name: &str) -> Option<String> {
        self.headers.get(name).map(|value| header_text(value).into_owned())
    }

    /// The announced bytes of the body.
    pub fn length(&self) -> Option<u64> {
        self.body.size_hint().exact()
    }

    /// The body, whatever the status is. Fails with `Invalid` if it exceeds `bytes_max`, or 1 MiB for a refusal.
    pub async fn body(self, bytes_max: usize, limit: Duration) -> Result<Bytes> {
        let bytes_max = if self.status.is_success() { bytes_max } else { bytes_max.min(ERROR_BYTES_MAX) };
        in_time(&self.url, limit, collect(&self.url, self.body, bytes_max)).await
    }

    /// The body of a successful reply. Any other reply becomes its error.
    pub async fn document(self, bytes_max: usize, limit: Duration) -> Result<Bytes> {
        Ok(self.document_or_failure(bytes_max, limit).await?)
    }

    /// The body of a successful reply. Any other reply becomes its error, with S3's error code.
    pub async fn document_or_failure(self, bytes_max: usize, limit: Duration) -> Result<Bytes, Failure> {
        let status = self.status;
        let region = named_region(&self.headers, b"").filter(|_| status.is_redirection());
        let document = self.body(bytes_max, limit).await?;
        if status.is_success() {
            return Ok(document);
        }
        let mut failure = Failure::of(status, &document);
        if let Some(region) = region {
            failure.error.message = format!("{}; its region is {region}", failure.error.message);
        }
        // The network has cut the request short.
        if failure.is_any_of(&["IncompleteBody"]) {
            failure.error.kind = ErrorKind::Retry;
        }
        Err(failure)
    }

    /// The body as it arrives. It fails with `Retry` if the server is silent for `idle`.
    pub fn chunks(self, idle: Duration) -> Chunks {
        let next = move |mut reply: Self| async move {
            let broken = |error| Error::retry(format!("read from {}: {error}", reply.url.origin()));
            let frame = async { reply.body.frame().await.transpose().map_err(broken) };
            let frame = in_time(&reply.url, idle, frame).await?;
            Ok(frame.map(|frame| (frame.into_data().unwrap_or_default(), reply)))
        };
        futures::stream::try_unfold(self, next).boxed()
    }
}

impl Failure {
    /// Parses a reply with this status and error document.
    pub fn of(status: StatusCode, document: &[u8]) -> Self {
        let root = Element::parse(document);
        let field = |name| root.as_ref().and_then(|root| root.text(name));
        let code = field("Code").unwrap_or(status.as_str());
        let kind = match (status.as_u16(), code) {
            (507, _) => ErrorKind::Full,
            _ if code.ends_with("QuotaExceeded") => ErrorKind::Full,
            (412, _) | (_, "BucketAlreadyExists" | "BucketAlreadyOwnedByYou" | "BucketNotEmpty") => ErrorKind::Exists,
            (408 | 429 | 500 | 502..=504 | 520..=524, _) | (_, "OperationAborted" | "RequestTimeout" | "SlowDown") => {
                ErrorKind::Retry
            }
            (401 | 403, _) => ErrorKind::Denied,
            (404, _) => ErrorKind::NotFound,
            _ => ErrorKind::Invalid,
        };
        let message = field("Message").or(status.canonical_reason()).unwrap_or_default();
        let endpoint = field("Endpoint").map(|endpoint| format!("; the bucket is at {endpoint:.300}"));
        let message =
            format!("{code:.100}: {message:.300}{}", endpoint.unwrap_or_default()).replace(char::is_control, " ");
        Self { code: field("Code").map(str::to_owned), error: Error { kind, message } }
    }

    pub fn is_any_of(&self, codes: &[&str]) -> bool {
        self.code.as_deref().is_some_and(|code| codes.contains(&code))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { code: None, error }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        failure.error
    }
}

/// The error for a reply with this status and error document. Its message begins with S3's error code and a colon.
pub fn error_of(status: StatusCode, document: &[u8]) -> Error {
    Failure::of(status, document).error
}

/// Whether [`error_of`] made `error` from one of these S3 error codes, and no context has been added since.
#[deprecated(note = "use `Failure::is_any_of`")]
pub fn has_code(error: &Error, codes: &[&str]) -> bool {
    error.message.split_once(':').is_some_and(|(code, _)| codes.contains(&code))
}

#[cfg(test)]
#[test]
#[expect(deprecated, reason = "`has_code` must keep working")]
fn only_the_code_element_is_the_code() {
    let document = b"<Error><Code>NoSuchBucketPolicy</Code><Message>NoSuchKey: no</Message></Error>";
    let failure = Failure::of(StatusCode::NOT_FOUND, document);
    for (code, is_it) in [("NoSuchBucketPolicy", true), ("NoSuchBucket", false), ("NoSuchKey", false)] {
        assert_eq!((failure.is_any_of(&[code]), has_code(&failure.error, &[code])), (is_it, is_it), "{code}");
    }
    assert_eq!(Failure::of(StatusCode::NOT_FOUND, b"").code, None);
}
