//! The path of every request: address, CORS, authentication, body, operation, reply headers.
//!
//! The protocol library sees only authenticated requests, in path style and without signatures. It selects the
//! operation and converts XML.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::BytesMut;
use hyper::{
    HeaderMap, Method, StatusCode,
    body::Incoming,
    header::{CACHE_CONTROL, CONNECTION, CONTENT_RANGE, CONTENT_TYPE, EXPECT, HOST, HeaderValue},
    http::request::Parts,
};
use s3s::{
    HttpResponse, S3Error, S3ErrorCode, S3Result,
    path::S3Path,
    service::{S3Service, S3ServiceBuilder},
};
use telemetry::clock::wall_clock_milliseconds;
use tokio::sync::OwnedSemaphorePermit;

use crate::{
    auth::Keys,
    body::Body,
    checksum::Claim,
    cors,
    errors::{internal_error, invalid_argument, of_body, of_cluster, refuse},
    form::{self, Form},
    gateway::Gateway,
    head::{Head, encode_component, encode_path, host_name},
    memory::{Budget, PRIVATE_BYTES},
    payload::{Payload, RawBody, raw_body},
    request::{Content, Request},
    server::HttpOptions,
    service::Service,
    times::{seconds, within},
};

/// Bytes of a request's XML: enough for a thousand escaped keys of 1,024 bytes.
const DOCUMENT_BYTES_MAX: usize = 8 << 20;
/// Bytes of all XML bodies in memory, beyond the first [`PRIVATE_BYTES`] of each.
const DOCUMENT_MEMORY_BYTES: usize = 128 << 20;
/// For load balancers. `-` is not a valid bucket name.
const HEALTH_PATH: &str = "/-/health";

/// What the requests of one connection share.
#[derive(Debug, Clone)]
pub(crate) struct Connection {
    pub slot: Arc<OwnedSemaphorePermit>,
    /// Whether the client may still be sending the body of the current request.
    pub unread: Arc<AtomicBool>,
}

pub(crate) struct Pipeline {
    gateway: Arc<Gateway>,
    keys: Keys,
    operations: S3Service,
    domains: Vec<String>,
    behind_proxy: bool,
    idle_timeout: Duration,
    documents: Budget,
    requests: AtomicU64,
}

impl Pipeline {
    pub fn new(gateway: Arc<Gateway>, options: &HttpOptions) -> Self {
        let endpoint = gateway.settings.endpoint.parse::<hyper::Uri>().ok();
        let own = ["localhost"].into_iter().chain(endpoint.as_ref().and_then(hyper::Uri::host));
        Self {
            keys: Keys::new(gateway.users.clone()),
            operations: S3ServiceBuilder::new(Service { gateway: Arc::clone(&gateway) }).build(),
            domains: own.chain(options.domains.iter().map(String::as_str)).map(host_name).collect(),
            behind_proxy: options.behind_proxy,
            idle_timeout: options.idle_timeout,
            documents: Budget::new(DOCUMENT_MEMORY_BYTES),
            requests: AtomicU64::new(1),
            gateway,
        }
    }

    pub async fn serve(&self, request: hyper::Request<Incoming>, connection: Connection) -> HttpResponse {
        let id = format!("{:X}-{:X}", self.gateway.client_id(), self.requests.fetch_add(1, Ordering::Relaxed));
        let (parts, incoming) = request.into_parts();
        // The HTTP library sends no `100 Continue` for an empty body. botocore then misreads the next reply on the same
        // connection and waits until it times out.
        let skips_continue = parts.headers.contains_key(EXPECT) && hyper::body::Body::is_end_stream(&incoming);
        let raw = raw_body(incoming, self.idle_timeout, Arc::clone(&connection.unread));
        let (method, uri) = (parts.method.clone(), parts.uri.clone());
        let mut cors = HeaderMap::new();
        let mut response = self.handle(parts, raw, &connection, &mut cors).await.unwrap_or_else(error_response);
        complete_error(&mut response, &id);
        // The query is left out of the log, because it may hold a signature.
        match response.status() {
            StatusCode::INTERNAL_SERVER_ERROR => {
                tracing::warn!(id, %method, path = uri.path(), "replied with an internal error")
            }
            status => tracing::debug!(id, %method, path = uri.path(), status = status.as_u16(), "replied"),
        }
        self.gateway.metrics.responses.with(response.status().as_u16()).increment();
        let headers = response.headers_mut();
        headers.extend(cors);
        headers.insert("x-amz-request-id", id.try_into().expect("hexadecimal digits are a valid header value"));
        if skips_continue || connection.unread.load(Ordering::Relaxed) {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    async fn handle(
        &self,
        mut parts: Parts,
        raw: RawBody,
        connection: &Connection,
        cors: &mut HeaderMap,
    ) -> S3Result<HttpResponse> {
        if self.behind_proxy
            && let Some(hosts) = parts.headers.get("x-forwarded-host")
        {
            // Each proxy may append to the list. The client signed the first entry.
            let first = hosts.as_bytes().split(|byte| *byte == b',').next().unwrap_or_default().trim_ascii();
            let host = HeaderValue::from_bytes(first).map_err(S3Error::internal_error)?;
            parts.headers.insert(HOST, host);
        }
        let mut head = Head::parse(parts, &self.domains)?;
        if head.path == HEALTH_PATH && head.host_bucket().is_none() && matches!(head.method, Method::GET | Method::HEAD)
        {
            return Ok(self.health());
        }
        let target = head.target()?;
        if let Some(bucket) = target.get_bucket_name().filter(|_| head.headers.contains_key("origin")) {
            *cors = cors::reply_headers(&self.gateway.cors_rules(bucket).await.map_err(of_cluster)?, &head)?;
        }
        if head.method == Method::OPTIONS {
            return if cors.is_empty() { Err(cors::not_a_preflight()) } else { Ok(HttpResponse::default()) };
        }
        let now = seconds(wall_clock_milliseconds());
        let slot = Arc::clone(&connection.slot);
        if let Some(bucket) = target.as_bucket().filter(|_| form::is_form(&head)) {
            let form = self.in_time("The fields of the form", Form::read(&head, raw)).await?;
            let upload = form.authenticate(&self.keys, &mut head, bucket, now).await?;
            let content = Content::Data(Mutex::new(Some(upload.payload)));
            let mut response = self.execute(Request::new(head, upload.user, content, slot), &upload.target).await?;
            if response.status().is_success() {
                upload.success.apply(&mut response, &self.gateway.settings.endpoint)?;
            }
            return Ok(response);
        }
        let (user, verifier) = self.keys.authenticate(&mut head, now).await?;
        let payload = Payload::new(raw, &head, verifier)?;
        let content = if has_object_data(&head, &target) {
            Content::Data(Mutex::new(Some(payload)))
        } else {
            self.in_time("The XML body", self.read_document(&head, payload)).await?
        };
        self.execute(Request::new(head, user, content, slot), &target).await
    }

    /// Bounds the total time for input that is held in memory until it is complete.
    async fn in_time<T>(&self, what: &str, reading: impl Future<Output = S3Result<T>>) -> S3Result<T> {
        let limit = self.idle_timeout;
        let timeout = || refuse(S3ErrorCode::RequestTimeout, format!("{what} did not arrive within {limit:?}."));
        within(limit, reading).await.ok_or_else(timeout)?
    }

    async fn read_document(&self, head: &Head, payload: Payload) -> S3Result<Content> {
        // The checksum headers of CompleteMultipartUpload describe the object.
        let claim = if head.query.contains_key("uploadId") { Claim::md5_of(head)? } else { Claim::of(head)? };
        let mut body = Body::of_request(payload, claim.algorithm)?;
        let (mut bytes, mut memory) = (BytesMut::new(), Vec::new());
        while let Some(extent) = body.extent(PRIVATE_BYTES, &self.documents).await.map_err(of_body)? {
            if bytes.len() + extent.bytes.len() > DOCUMENT_BYTES_MAX {
                return Err(refuse(S3ErrorCode::MaxMessageLengthExceeded, "An XML body may have at most 8 MiB."));
            }
            if !bytes.is_empty() {
                let busy = || refuse(S3ErrorCode::SlowDown, "Too many large XML bodies are in progress. Try again.");
                memory.push(self.documents.try_take(extent.bytes.len()).ok_or_else(busy)?);
            }
            bytes.extend_from_slice(&extent.bytes);
        }
        body.finish(&claim)?;
        Ok(Content::Document { bytes: bytes.freeze(), _memory: memory })
    }

    async fn execute(&self, request: Request, target: &S3Path) -> S3Result<HttpResponse> {
        let request = Arc::new(request);
        let mut response = self.operations.call(library_request(&request, target)?).await.map_err(|error| {
            tracing::error!(?error, "the reply could not be encoded");
            internal_error()
        })?;
        response.headers_mut().extend(request.take_reply_headers());
        if response.status() == StatusCode::OK && response.headers().contains_key(CONTENT_RANGE) {
            // The library sets this status for GET only.
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        }
        if let Some(document) = response.body().bytes().filter(|_| request.head.query.contains_key("attributes")) {
            // GetObjectAttributes is the only operation whose ETag has no quotes, but the library always adds them.
            let document =
                String::from_utf8_lossy(&document).replace("<ETag>\"", "<ETag>").replace("\"</ETag>", "</ETag>");
            *response.body_mut() = document.into();
        }
        Ok(response)
    }

    fn health(&self) -> HttpResponse {
        let (status, text) = if self.gateway.ledger.reaches_cluster() {
            (StatusCode::OK, "ok\n")
        } else {
            (StatusCode::SERVICE_UNAVAILABLE, "the gateway cannot reach the cluster\n")
        };
        let mut response = HttpResponse::new(text.to_owned().into());
        *response.status_mut() = status;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        response
    }
}

/// Whether the body is that of PutObject or UploadPart.
fn has_object_data(head: &Head, target: &S3Path) -> bool {
    head.method == Method::PUT
        && target.as_object().is_some()
        && !head.headers.contains_key("x-amz-copy-source")
        && !["acl", "legal-hold", "retention", "tagging"].iter().any(|name| head.query.contains_key(*name))
}

/// The request for the protocol library. It lacks the headers and parameters that the library parses more strictly than
/// S3 does; the operations read those from [`Request::head`].
fn library_request(request: &Arc<Request>, target: &S3Path) -> S3Result<s3s::HttpRequest> {
    let head = &request.head;
    let mut uri = match target {
        S3Path::Root => "/".to_owned(),
        S3Path::Bucket { bucket } => format!("/{bucket}"),
        S3Path::Object { bucket, key } => format!("/{bucket}/{}", encode_path(key)),
    };
    for (at, (name, value)) in head.query.iter().filter(|(name, _)| !name.starts_with("response-")).enumerate() {
        uri += &format!("{}{}={}", if at == 0 { '?' } else { '&' }, encode_component(name), encode_component(value));
    }
    let mut builder = hyper::Request::builder().method(head.method.clone()).uri(uri).extension(Arc::clone(request));
    for name in head.headers.keys() {
        let value = || head.header(name.as_str()).unwrap_or_default();
        match name.as_str() {
            "x-amz-tagging" | "x-amz-website-redirect-location" => {}
            "x-amz-copy-source" => {
                let source = percent_encoding::utf8_percent_encode(&value(), percent_encoding::CONTROLS).to_string();
                builder = builder.header(name, source);
            }
            text if text.starts_with("x-amz-copy-source-if-") => {}
            text if text == "range" || text.starts_with("x-amz-") => builder = builder.header(name, value().as_bytes()),
            _ => {}
        }
    }
    builder
        .body(request.document().into())
        .map_err(|error| invalid_argument(format!("The request is not valid: {error}.")))
}

fn error_response(error: S3Error) -> HttpResponse {
    error.to_http_response().unwrap_or_else(|error| {
        tracing::error!(%error, "an error reply could not be encoded");
        let mut response = HttpResponse::default();
        *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
        response
    })
}

/// Adds the request id to an error document, and a message if the library gave none.
fn complete_error(response: &mut HttpResponse, id: &str) {
    if response.status() == StatusCode::NOT_MODIFIED {
        // A cache would store the error document's type as that of the object.
        response.headers_mut().remove(CONTENT_TYPE);
        *response.body_mut() = s3s::Body::empty();
    }
    let Some(document) = response.body().bytes().filter(|_| response.status().as_u16() >= 400) else { return };
    let Some(start) = std::str::from_utf8(&document).ok().and_then(|text| text.strip_suffix("</Error>")) else {
        return;
    };
    let reason = response.status().canonical_reason().filter(|_| !start.contains("<Message>"));
    let message = reason.map(|reason| format!("<Message>{reason}</Message>")).unwrap_or_default();
    *response.body_mut() = format!("{start}{message}<RequestId>{id}</RequestId></Error>").into();
}
