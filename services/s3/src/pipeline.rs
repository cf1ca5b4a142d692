//! The path of every request: address, CORS, authentication, body, authorization, operation, reply headers.
//!
//! The protocol library sees only authenticated requests, in path style and without signatures. It selects the
//! operation and converts XML. [`Service`] then authorizes the operation before it runs.
//!
//! When the gateway refuses an upload early, it discards the rest of the body for up to 2 minutes, so that the client
//! can finish sending and read the error.
//!
//! The XML body of an anonymous request has at most 128 KiB.

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::BytesMut;
use futures::{StreamExt, TryStreamExt, future::BoxFuture};
use hyper::{
    HeaderMap, Method, StatusCode,
    body::Incoming,
    header::{CACHE_CONTROL, CONNECTION, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, EXPECT, HOST, HeaderValue},
    http::request::Parts,
};
use platform::origin::Origin;
use s3_http::{
    errors::{internal_error, invalid_argument, refuse},
    head::{Head, encode_component, encode_path, host_name},
    keep_alive::early_reply,
    payload::{Payload, RawBody, raw_body},
    times::seconds,
    xml,
};
use s3_policy::text_element;
use s3_store::{
    memory::PRIVATE_BYTES,
    replication::replica,
    timers::{pause, within},
};
use s3s::{
    HttpResponse, S3Error, S3ErrorCode, S3Result,
    path::S3Path,
    service::{S3Service, S3ServiceBuilder},
};
use telemetry::clock::boot_clock_now;
use tokio::sync::OwnedSemaphorePermit;
use types::Time;

use crate::{
    access::{encode_copy_source, settings::AccessSettings},
    access_log::Summary,
    body::request_body,
    checksum::Claim,
    cors,
    errors::{of_cluster, of_store},
    form::{self, Form},
    freezes::Freezes,
    gateway::Gateway,
    iam, minio_paths,
    request::{Content, Exchange, Request},
    request_health::is_failure,
    server::HttpOptions,
    service::{IMPLEMENTED, Service, control, replicas},
    waiting::while_client_waits,
    website::Visit,
};

/// Bytes of a request's XML: enough for a thousand escaped keys of 1,024 bytes.
const DOCUMENT_BYTES_MAX: usize = 8 << 20;
/// How long a request waits during an outage. SDKs give up after 60 s.
const STALL_MAX: Duration = Duration::from_secs(12);
/// How long a copy may run before its reply begins.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// For load balancers. `-` is not a valid bucket name.
const HEALTH_PATH: &str = "/-/health";
const LOCAL_WEBSITE_DOMAIN: &str = "s3-website.localhost";

/// What the requests of one connection share.
#[derive(Debug, Clone)]
pub(crate) struct Connection {
    pub slot: Arc<OwnedSemaphorePermit>,
    /// Whether the client may still be sending the body of the current request.
    pub unread: Arc<AtomicBool>,
    pub accepted: Time,
    pub peer: Option<IpAddr>,
    /// `None` without TLS.
    pub tls_version: Option<&'static str>,
}

pub(crate) struct Pipeline {
    pub gateway: Arc<Gateway>,
    pub freezes: Freezes,
    operations: S3Service,
    /// Including the website domains.
    domains: Vec<String>,
    website_domains: Vec<String>,
    behind_proxy: bool,
    idle_timeout: Duration,
    requests: AtomicU64,
}

impl Pipeline {
    pub fn new(gateway: Arc<Gateway>, options: &HttpOptions) -> Self {
        let endpoint = gateway.settings.endpoint.parse::<hyper::Uri>().ok();
        let own = ["localhost"].into_iter().chain(endpoint.as_ref().and_then(hyper::Uri::host));
        let websites = options.website_domains.iter().map(String::as_str).chain([LOCAL_WEBSITE_DOMAIN]);
        Self {
            website_domains: websites.clone().map(host_name).collect(),
            operations: S3ServiceBuilder::new(Service { gateway: Arc::clone(&gateway) }).build(),
            domains: own.chain(options.domains.iter().map(String::as_str)).chain(websites).map(host_name).collect(),
            behind_proxy: options.behind_proxy,
            idle_timeout: options.idle_timeout,
            requests: AtomicU64::new(1),
            freezes: Freezes::default(),
            gateway,
        }
    }

    pub fn next_id(&self) -> String {
        format!("{:X}-{:X}", self.gateway.storage.client_id(), self.requests.fetch_add(1, Ordering::Relaxed))
    }

    fn exchange(&self, headers: &HeaderMap, connection: &Connection) -> Exchange {
        let Connection { peer, tls_version, slot, .. } = connection;
        let mut origin = Origin::of_peer(*peer, *tls_version);
        if self.behind_proxy {
            origin = origin.behind_proxy(|name| headers.get_all(name).iter().next_back()?.to_str().ok());
        }
        Exchange {
            is_traced: self.gateway.tracer.is_followed(),
            silence_max: Some(SILENCE_MAX),
            _connection: Some(Arc::clone(slot)),
            ..Exchange::new(self.next_id(), self.gateway.storage.clock.now().latest_ms(), origin)
        }
    }

    pub async fn serve(&self, request: hyper::Request<Incoming>, connection: Connection) -> HttpResponse {
        let (started, (parts, incoming)) = (boot_clock_now(), request.into_parts());
        let exchange = Arc::new(self.exchange(&parts.headers, &connection));
        let id = exchange.id.clone();
        // The HTTP library sends no `100 Continue` for an empty body. botocore then misreads the next reply on the same
        // connection and waits until it times out.
        let skips_continue = parts.headers.contains_key(EXPECT) && hyper::body::Body::is_end_stream(&incoming);
        let raw = raw_body(incoming, self.idle_timeout, Arc::clone(&connection.unread));
        let received = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&received);
        let raw = raw.inspect_ok(move |bytes| _ = counter.fetch_add(bytes.len() as u64, Ordering::Relaxed)).boxed();
        let (method, uri, request_headers) = (parts.method.clone(), parts.uri.clone(), parts.headers.clone());
        let mut cors = HeaderMap::new();
        let is_late = !method.is_safe() && self.freezes.is_late(connection.accepted);
        let handling = Box::pin(async {
            if is_late {
                self.check_only_gateway().await?;
            }
            self.handle(parts, raw, &exchange, &mut cors).await
        });
        let outcome = tokio::select! {
            biased;
            outcome = while_client_waits(&exchange, handling) => outcome,
            error = self.stalled(&received) => Err(error),
        };
        let mut response = outcome.unwrap_or_else(error_response);
        complete_error(&mut response, &id, &request_headers);
        let stated = response.headers().get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        let length = stated.or_else(|| hyper::body::Body::size_hint(response.body()).exact()).unwrap_or(0);
        let error = error_code(&response);
        if error.as_deref().is_some_and(is_failure) {
            self.gateway.metrics.failures.increment();
        }
        let summary = Summary {
            method: &method,
            uri: &uri,
            headers: &request_headers,
            status: response.status().as_u16(),
            error: error.as_deref(),
            reply_headers: response.headers(),
            sent: if method == Method::HEAD { 0 } else { length },
            elapsed: boot_clock_now().since(started),
        };
        self.account_for(&exchange, &summary, received.load(Ordering::Relaxed));
        if exchange.is_traced {
            let document = response.body().bytes().filter(|_| summary.status >= 400).unwrap_or_default();
            let received = received.load(Ordering::Relaxed);
            exchange.note(|notes| self.gateway.tracer.record(&exchange, notes, &summary, &document, received));
        }
        // The query is left out of the log, because it may hold a signature.
        match response.status() {
            StatusCode::INTERNAL_SERVER_ERROR => {
                tracing::warn!(id, %method, path = uri.path(), "replied with an internal error")
            }
            status => tracing::debug!(id, %method, path = uri.path(), status = status.as_u16(), "replied"),
        }
        self.gateway.metrics.responses.with(response.status().as_u16()).increment();
        if exchange.note(|notes| notes.is_control) {
            control::wrap_error(&mut response);
        }
        let headers = response.headers_mut();
        headers.extend(cors);
        headers.insert("x-amz-request-id", id.try_into().expect("hexadecimal digits are a valid header value"));
        // Busy connections would otherwise keep their slots, and further clients would never be accepted.
        let is_slot_needed = connection.slot.semaphore().available_permits() == 0;
        if skips_continue || is_late || is_slot_needed || connection.unread.load(Ordering::Relaxed) {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    /// Refuses a change that has waited through a freeze, unless no other gateway can have made a later one.
    async fn check_only_gateway(&self) -> S3Result<()> {
        let intents = &self.gateway.storage.intents;
        match intents.gateways().await {
            Ok(gateways) if gateways.iter().all(|gateway| gateway.writer == intents.writer()) => return Ok(()),
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "cannot list the gateways after a freeze"),
        }
        Err(refuse(S3ErrorCode::SlowDown, "The gateway was frozen, so the request may be outdated. Try again."))
    }

    /// Returns when a request has received nothing for [`STALL_MAX`] and the cluster has an outage. A cluster that is
    /// only slow fails no request.
    async fn stalled(&self, received: &AtomicU64) -> S3Error {
        loop {
            let before = received.load(Ordering::Relaxed);
            pause(STALL_MAX).await;
            if received.load(Ordering::Relaxed) == before
                && let Some(cause) = self.gateway.storage.outage()
            {
                return refuse(
                    S3ErrorCode::ServiceUnavailable,
                    format!("The storage is unavailable: {cause}. Try again."),
                );
            }
        }
    }

    /// Charges a finished request to its rate limits and adds it to its bucket's access log.
    fn account_for(&self, exchange: &Exchange, summary: &Summary<'_>, received: u64) {
        exchange.note(|notes| {
            self.gateway.log_access(exchange, notes, summary);
            if let Some((bucket, _)) = &notes.bucket {
                self.gateway.metrics.note_bucket(&bucket.name, summary.status);
            }
            let Some(user) = notes.user.as_ref().filter(|_| notes.is_admitted) else { return };
            let bucket = notes.bucket.as_ref().map(|(bucket, _)| &**bucket);
            let limited = bucket.and_then(|bucket| Some((bucket, bucket.access_settings().ok()?.rate_limit)));
            let bytes = if matches!(*summary.method, Method::GET | Method::HEAD) {
                summary.sent
            } else {
                received.saturating_sub(notes.charged)
            };
            self.gateway.access.throttle.settle(user, limited, summary.method, notes.is_allowed.then_some(bytes));
        });
    }

    pub async fn handle(
        &self,
        mut parts: Parts,
        raw: RawBody,
        exchange: &Arc<Exchange>,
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
        if let Some(path) = minio_paths::Path::of(&head) {
            if !self.has_minio_bucket(path).await? {
                return Ok(path.reply(self));
            }
            if path.is_probe() {
                return Box::pin(self.object_or_probe(head, path, exchange, cors)).await;
            }
        }
        let is_control = control::is_call(&head);
        exchange.note(|notes| notes.is_control = is_control);
        let target = if is_control { control::target(&head) } else { head.target() }?;
        if exchange.is_traced {
            let [bucket, key] = [target.get_bucket_name(), target.get_object_key()].map(Option::unwrap_or_default);
            exchange.note(|notes| notes.target = Some((bucket.to_owned(), key.to_owned())));
        }
        *cors = self.cors_headers(&head, target.get_bucket_name()).await?;
        if head.method == Method::OPTIONS {
            return if cors.is_empty() { Err(cors::not_a_preflight()) } else { Ok(HttpResponse::default()) };
        }
        if let Some(bucket) = head.host_bucket().filter(|bucket| self.is_website(&head, bucket)) {
            return Ok(Visit { pipeline: self, head: &head, bucket, exchange }.serve().await);
        }
        if iam::is_call(&head) {
            let body = self.in_time("The form", read_form(raw)).await?;
            return Ok(iam::serve(&self.gateway, head, body, exchange).await);
        }
        let (now, keys) = (seconds(exchange.now_ms), &self.gateway.access.keys);
        if let Some(bucket) = target.as_bucket().filter(|_| form::is_form(&head)) {
            let form = self.in_time("The fields of the form", Form::read(&head, raw)).await?;
            let upload = form.authenticate(keys, &mut head, bucket, now).await?;
            let mut request = Request::new(head, upload.target, upload.user, Content::data(upload.payload), exchange);
            request.is_form = true;
            let mut response = self.execute(request).await?;
            if response.status().is_success() {
                upload.success.apply(&mut response, &self.gateway.settings.endpoint)?;
            }
            return Ok(response);
        }
        let (user, verifier) = keys.authenticate(&mut head, now).await?;
        let payload = Payload::new(raw, &head, verifier)?;
        if head.headers.contains_key(replica::HEADER) {
            return Err(invalid_argument(
                "The sender takes this ika cluster for another S3 service. A proxy must pass on the header x-ika-replica.",
            ));
        }
        if !is_control && replicas::is_call(&head) {
            let request = Request::new(head, target, user, Content::data(payload), exchange);
            return Service { gateway: Arc::clone(&self.gateway) }.replica(Arc::new(request)).await;
        }
        let content = if has_object_data(&head, &target) {
            Content::data(payload)
        } else {
            // The body is read before the request is authorized, so anonymous callers must not use shared memory.
            let limit = if user.signature.is_some() { DOCUMENT_BYTES_MAX } else { PRIVATE_BYTES };
            self.in_time("The XML body", self.read_document(&head, payload, limit)).await?
        };
        let request = Request::new(head, target, user, content, exchange);
        if is_control {
            return Service { gateway: Arc::clone(&self.gateway) }.control(Arc::new(request)).await;
        }
        self.execute_or_reply_early(request).await
    }

    /// Returns when the request has ended, or when a long copy has set the headers of its reply.
    pub async fn execute_or_reply_early(&self, request: Request) -> S3Result<HttpResponse> {
        let (exchange, mut running) = (Arc::clone(&request.exchange), self.execute(request));
        let early = tokio::select! {
            biased;
            early = exchange.early_reply.wait() => early,
            outcome = &mut running => return outcome,
        };
        let mut response = early_reply(Box::pin(async move { running.await.unwrap_or_else(error_response) }));
        response.headers_mut().extend(early.headers.clone());
        Ok(response)
    }

    /// The bucket's own rules decide, or else the default of the cluster.
    pub async fn cors_headers(&self, head: &Head, bucket: Option<&str>) -> S3Result<HeaderMap> {
        if !head.headers.contains_key("origin") {
            return Ok(HeaderMap::new());
        }
        let mut rules = match bucket {
            Some(bucket) => self.gateway.storage.cors_rules(bucket).await.map_err(of_cluster)?,
            None => Vec::new(),
        };
        if rules.is_empty() {
            rules = self.gateway.defaults.recent().await.map_err(of_cluster)?.cors_rules();
        }
        if rules.is_empty() && bucket.is_none() { Ok(HeaderMap::new()) } else { cors::reply_headers(&rules, head) }
    }

    fn is_website(&self, head: &Head, bucket: &str) -> bool {
        let host = host_name(&head.header(HOST.as_str()).unwrap_or_default());
        host.get(bucket.len() + 1..).is_some_and(|domain| self.website_domains.iter().any(|other| other == domain))
    }

    /// Bounds the total time for input that is held in memory until it is complete.
    async fn in_time<T>(&self, what: &str, reading: impl Future<Output = S3Result<T>>) -> S3Result<T> {
        let limit = self.idle_timeout;
        let timeout = || refuse(S3ErrorCode::RequestTimeout, format!("{what} did not arrive within {limit:?}."));
        within(limit, reading).await.ok_or_else(timeout)?
    }

    async fn read_document(&self, head: &Head, payload: Payload, limit: usize) -> S3Result<Content> {
        // The checksum headers of CompleteMultipartUpload describe the object.
        let claim = if head.query.contains_key("uploadId") { Claim::md5_of(head)? } else { Claim::of(head)? };
        let mut body = request_body(payload, claim)?;
        let (mut bytes, mut memory) = (BytesMut::new(), Vec::new());
        let buffers = &self.gateway.storage.admission.buffers;
        while let Some(extent) = body.extent(PRIVATE_BYTES, buffers).await.map_err(of_store)? {
            if bytes.len() + extent.bytes.len() > limit {
                let message = "An XML body may have at most 8 MiB, or 128 KiB in an anonymous request.";
                return Err(refuse(S3ErrorCode::MaxMessageLengthExceeded, message));
            }
            if !bytes.is_empty() {
                let busy = || refuse(S3ErrorCode::SlowDown, "Too many large XML bodies are in progress. Try again.");
                memory.push(buffers.try_take(extent.bytes.len()).ok_or_else(busy)?);
            }
            bytes.extend_from_slice(&extent.bytes);
        }
        body.finish().map_err(of_store)?;

        Ok(Content::Document { bytes: bytes.freeze(), _memory: memory })
    }

    /// Authorizes and runs an authenticated request.
    pub fn execute(&self, request: Request) -> BoxFuture<'static, S3Result<HttpResponse>> {
        let operations = self.operations.clone();
        Box::pin(async move {
            let request = Arc::new(request);
            let mut response = operations.call(library_request(&request)?).await.map_err(|error| {
                tracing::error!(?error, "the reply could not be encoded");
                internal_error()
            })?;
            response.headers_mut().extend(request.take_reply_headers());
            if let Some(document) = request.reply_document.get().filter(|_| response.status().is_success()) {
                *response.body_mut() = document.clone().into();
            }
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
        })
    }

    pub fn health(&self) -> HttpResponse {
        let is_cut_off = !self.gateway.storage.intents.reaches_cluster();
        health_response(is_cut_off.then(|| "the gateway cannot reach the cluster".to_owned()))
    }
}

/// The reply to a health probe.
pub(crate) fn health_response(problem: Option<String>) -> HttpResponse {
    let status = if problem.is_some() { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };
    let mut response = HttpResponse::new(format!("{}\n", problem.as_deref().unwrap_or("ok")).into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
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
fn library_request(request: &Arc<Request>) -> S3Result<s3s::HttpRequest> {
    let head = &request.head;
    s3_http::parameters::check_subresource(head, request.target.as_object().is_some(), IMPLEMENTED)?;
    let mut uri = match &request.target {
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
            "x-amz-copy-source" => builder = builder.header(name, encode_copy_source(&value())),
            text if text.starts_with("x-amz-copy-source-if-") => {}
            text if text == "range" || text.starts_with("x-amz-") => builder = builder.header(name, value().as_bytes()),
            _ => {}
        }
    }
    builder
        .body(library_document(request)?.into())
        .map_err(|error| invalid_argument(format!("The request is not valid: {error}.")))
}

/// The body of an IAM, STS or SNS call.
async fn read_form(mut raw: RawBody) -> S3Result<bytes::Bytes> {
    let mut body = BytesMut::new();
    while let Some(bytes) = raw.try_next().await? {
        if body.len() + bytes.len() > PRIVATE_BYTES {
            return Err(refuse(S3ErrorCode::MaxMessageLengthExceeded, "The form of a call may have at most 128 KiB."));
        }
        body.extend_from_slice(&bytes);
    }
    Ok(body.freeze())
}

/// The S3 error code of a failed request.
pub(crate) fn error_code(response: &HttpResponse) -> Option<String> {
    if response.status().as_u16() < 400 {
        return None;
    }
    let in_header =
        response.headers().get("x-amz-error-code").map(|code| s3_http::head::header_text(code).into_owned());
    in_header.or_else(|| Some(xml::Element::parse(&response.body().bytes()?)?.text("Code")?.to_owned()))
}

pub(crate) fn error_response(error: S3Error) -> HttpResponse {
    error.to_http_response().unwrap_or_else(|error| {
        tracing::error!(%error, "an error reply could not be encoded");
        let mut response = HttpResponse::default();
        *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
        response
    })
}

/// Adds the request id to an error document, a message if the library gave none, and the condition that has failed.
fn complete_error(response: &mut HttpResponse, id: &str, request_headers: &HeaderMap) {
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
    let message = reason.map(|reason| text_element("Message", reason)).unwrap_or_default();
    // s3fs recognizes a refused exclusive creation by this element. Of several conditions, any may have failed.
    let conditions: Vec<_> = request_headers.keys().filter(|name| name.as_str().contains("if-")).collect();
    let condition = match conditions[..] {
        _ if response.status() != StatusCode::PRECONDITION_FAILED => String::new(),
        [only] if only == "if-none-match" => text_element("Condition", "If-None-Match"),
        [only] if only == "if-match" => text_element("Condition", "If-Match"),
        _ => String::new(),
    };
    *response.body_mut() = format!("{start}{message}{condition}{}</Error>", text_element("RequestId", id)).into();
}

/// Validates the request's XML. Every document passes here before the protocol library reads it.
fn library_document(request: &Request) -> S3Result<bytes::Bytes> {
    let document = request.document();
    if document.trim_ascii().is_empty() || request.head.query.contains_key("policy") {
        return Ok(document);
    }
    let mut root = xml::validate(&document)?;
    if root.name != "ServerSideEncryptionConfiguration" {
        return Ok(document);
    }
    // The library does not know this element. The operation reads it from the original.
    for rule in &mut root.children {
        rule.children.retain(|child| child.name != "BlockedEncryptionTypes");
    }
    Ok(root.to_string().into())
}
