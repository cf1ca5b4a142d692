//! Server access logs in AWS's format. Records wait in memory for a few seconds, so delivery is best effort.
//!
//! The time and the bytes sent are those at the start of the reply, also if the client then disconnects.
//!
//! Turn-around time, host id, cipher suite and access point are always `-`. Signatures and session tokens are masked. A
//! copy is logged for its destination only, and DeleteObjects as one record. Records that the target refuses are
//! dropped.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures::{StreamExt, future::BoxFuture};
use hyper::{
    HeaderMap, Method,
    header::{CONTENT_RANGE, HOST, REFERER, USER_AGENT},
};
use s3_http::{
    errors::{access_denied, refuse},
    head::{encode_path, header_text},
    times::seconds,
};
use s3_policy::{Caller, Context, Resource, authorize};
use s3_store::{buckets::BucketInfo, users::random_bytes};
use s3_workers::{Progress, Worker};
use s3s::{S3ErrorCode, S3Result, dto::LoggingEnabled};
use telemetry::clock::boot_clock_now;
use time::{OffsetDateTime, macros::format_description};
use types::Time;

use crate::{
    access::{acls::log_object_access, settings::AccessSettings},
    errors::of_cluster,
    gateway::Gateway,
    request::{Exchange, Notes},
    service::Service,
};

/// How long a bucket's first record waits for others.
const BATCH_AGE: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Bytes after which a batch is written early.
const BATCH_BYTES: usize = 4 << 20;
/// Bytes of the access log records that wait in a gateway. Further records are dropped.
const PENDING_BYTES_MAX: usize = 64 << 20;
/// Bytes of one field.
const FIELD_BYTES_MAX: usize = 4096;
const WRITES_AT_ONCE: usize = 8;

/// Query parameters that name a subresource, with its name in the field Operation.
const SUBRESOURCES: [(&str, &str); 21] = [
    ("acl", "ACL"),
    ("attributes", "OBJECT_ATTRIBUTES"),
    ("cors", "CORS"),
    ("delete", "MULTI_OBJECT_DELETE"),
    ("encryption", "ENCRYPTION"),
    ("legal-hold", "LEGAL_HOLD"),
    ("lifecycle", "LIFECYCLE"),
    ("location", "LOCATION"),
    ("logging", "LOGGING_STATUS"),
    ("notification", "NOTIFICATION"),
    ("object-lock", "OBJECT_LOCK_CONFIGURATION"),
    ("ownershipControls", "OWNERSHIP_CONTROLS"),
    ("policy", "BUCKETPOLICY"),
    ("publicAccessBlock", "PUBLIC_ACCESS_BLOCK"),
    ("retention", "RETENTION"),
    ("tagging", "TAGGING"),
    ("uploadId", "UPLOAD"),
    ("uploads", "UPLOADS"),
    ("versioning", "VERSIONING"),
    ("versions", "BUCKETVERSIONS"),
    ("website", "WEBSITE"),
];

struct Batch {
    source: Arc<BucketInfo>,
    target: LoggingEnabled,
    began: (Time, u64),
    text: String,
}

/// The records that have not been written yet: their total size, and the batches by source bucket.
#[derive(Default)]
pub(crate) struct AccessLog(Mutex<(usize, HashMap<String, Batch>)>);

/// What a record needs of the HTTP request and its reply.
pub(crate) struct Summary<'a> {
    pub method: &'a Method,
    pub uri: &'a hyper::Uri,
    pub headers: &'a HeaderMap,
    pub status: u16,
    pub error: Option<&'a str>,
    pub reply_headers: &'a HeaderMap,
    pub sent: u64,
    pub elapsed: Duration,
}

/// Percent-encodes what could end a field or a line. `-` stands for nothing.
fn field(text: &str, is_quoted: bool) -> String {
    const IN_QUOTES: &percent_encoding::AsciiSet = &percent_encoding::CONTROLS.add(b'"').add(b'\\').add(b'[').add(b']');
    const BARE: &percent_encoding::AsciiSet = &IN_QUOTES.add(b' ').add(b'\'');
    let text = if text.is_empty() { "-" } else { &text[..text.floor_char_boundary(FIELD_BYTES_MAX)] };
    let encoded = percent_encoding::utf8_percent_encode(text, if is_quoted { IN_QUOTES } else { BARE });
    if is_quoted { format!("\"{encoded}\"") } else { encoded.to_string() }
}

/// The path and query without the parameters that would let a reader of the log repeat the request.
fn redact(url: &str) -> String {
    let hide = |pair: &str| {
        let name = pair.split('=').next().unwrap_or_default();
        let lower = percent_encoding::percent_decode_str(name).decode_utf8_lossy().to_ascii_lowercase();
        let is_secret = ["signature", "security-token", "customer-key"].iter().any(|secret| lower.ends_with(secret));
        if is_secret { format!("{name}=XXXX") } else { pair.to_owned() }
    };
    match url.split_once('?') {
        Some((path, query)) => format!("{path}?{}", query.split('&').map(hide).collect::<Vec<_>>().join("&")),
        None => url.to_owned(),
    }
}

fn time_of(milliseconds: u64) -> OffsetDateTime {
    OffsetDateTime::from_unix_timestamp(seconds(milliseconds)).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

fn record(bucket: &BucketInfo, key: &str, exchange: &Exchange, notes: &Notes, summary: &Summary<'_>) -> String {
    let text = |headers: &HeaderMap, name: &str| headers.get(name).map(header_text).unwrap_or_default().into_owned();
    let has = |name: &str| {
        summary.uri.query().unwrap_or_default().split('&').any(|pair| pair.split('=').next() == Some(name))
    };
    let (verb, resource) = match notes.operation.unwrap_or_default() {
        "CopyObject" => ("COPY", "OBJECT"),
        "UploadPartCopy" => ("COPY", "PART"),
        "UploadPart" => ("PUT", "PART"),
        _ => {
            let named = SUBRESOURCES.iter().find(|(parameter, _)| has(parameter)).map(|(_, name)| *name);
            (summary.method.as_str(), named.unwrap_or(if key.is_empty() { "BUCKET" } else { "OBJECT" }))
        }
    };
    let size = match notes.operation.filter(|_| summary.status < 300) {
        Some("GetObject" | "HeadObject") => {
            match text(summary.reply_headers, CONTENT_RANGE.as_str()).rsplit_once('/') {
                Some((_, size)) => size.to_owned(),
                None => text(summary.reply_headers, "content-length"),
            }
        }
        Some("PutObject" | "UploadPart") => {
            let sizes = ["x-amz-decoded-content-length", "content-length"].map(|name| text(summary.headers, name));
            sizes.into_iter().find(|size| !size.is_empty() && summary.method == Method::PUT).unwrap_or_default()
        }
        _ => String::new(),
    };
    let caller = notes.user.as_ref().map(|user| &user.caller);
    let requester = caller.map_or("", |caller| if caller.id == caller.account { &caller.id } else { &caller.arn });
    let signature = notes.user.as_ref().and_then(|user| user.signature);
    let format = format_description!("[day]/[month repr:short]/[year]:[hour]:[minute]:[second] +0000");
    let bare = |text: &str| field(text, false);
    let target = summary.uri.path_and_query().map_or("", |target| target.as_str());
    let fields = [
        bare(&bucket.owner),
        bare(&bucket.name),
        format!("[{}]", time_of(exchange.now_ms).format(format).unwrap_or_default()),
        bare(&exchange.address.map(|address| address.to_string()).unwrap_or_default()),
        bare(requester),
        bare(&exchange.id),
        bare(&format!("{}.{verb}.{resource}", if notes.is_website { "WEBSITE" } else { "REST" })),
        bare(&encode_path(key)),
        field(&format!("{} {} HTTP/1.1", summary.method, redact(target)), true),
        summary.status.to_string(),
        bare(summary.error.unwrap_or_default()),
        bare(&if summary.sent == 0 { String::new() } else { summary.sent.to_string() }),
        bare(&size),
        summary.elapsed.as_millis().to_string(),
        bare(""),
        field(&redact(&text(summary.headers, REFERER.as_str())), true),
        field(&text(summary.headers, USER_AGENT.as_str()), true),
        bare(&text(summary.reply_headers, "x-amz-version-id")),
        bare(""),
        bare(signature.map_or("", |signature| if signature.is_v4 { "SigV4" } else { "SigV2" })),
        bare(""),
        bare(match signature.map(|signature| signature.place) {
            Some("REST-HEADER") => "AuthHeader",
            Some("REST-QUERY-STRING") => "QueryString",
            _ => "",
        }),
        bare(&text(summary.headers, HOST.as_str())),
        bare(&exchange.tls_version.map(|version| format!("TLSv{version}")).unwrap_or_default()),
        bare(""),
        bare(if notes.needed_acl { "Yes" } else { "" }),
    ];
    fields.join(" ") + "\n"
}

impl Gateway {
    /// Adds a finished request to its bucket's log, if the bucket has one.
    pub fn log_access(&self, exchange: &Exchange, notes: &Notes, summary: &Summary<'_>) {
        let Some((bucket, key)) = &notes.bucket else { return };
        let Ok(settings) = bucket.access_settings() else { return };
        let Some(target) = &settings.logging else { return };
        let line = record(bucket, key, exchange, notes, summary);
        let (size, batches) = &mut *self.access.log.0.lock().unwrap_or_else(PoisonError::into_inner);
        if *size + line.len() > PENDING_BYTES_MAX {
            return self.metrics.log_records.with("dropped").increment();
        }
        *size += line.len();
        let began = (boot_clock_now(), exchange.now_ms);
        let new = || Batch { source: Arc::clone(bucket), target: target.clone(), began, text: String::new() };
        let name = format!("{} {} {}", bucket.id, target.target_bucket, target.target_prefix);
        batches.entry(name).or_insert_with(new).text.push_str(&line);
    }

    /// The bucket that receives the logs of `source`, if log delivery may write to it.
    pub async fn log_target(&self, source: &BucketInfo, target: &LoggingEnabled) -> S3Result<Arc<BucketInfo>> {
        let missing =
            || refuse(S3ErrorCode::InvalidTargetBucketForLogging, "The target bucket for logging does not exist.");
        let bucket = self.storage.buckets.find(&target.target_bucket).await.map_err(of_cluster)?.ok_or_else(missing)?;
        let (service, mut context) = (Caller::service("logging.s3.amazonaws.com"), Context::default());
        service.describe(&mut context);
        context.add("aws:SourceArn", format!("arn:aws:s3:::{}", source.name));
        context.add("aws:SourceAccount", &source.owner);
        self.storage
            .accounts
            .without_users(&source.owner, Duration::ZERO)
            .await
            .map_err(of_cluster)?
            .account
            .add_number_to(&mut context);
        context.add("aws:SecureTransport", "true");
        let settings = bucket.access_settings()?;
        let decision =
            authorize(&service, "s3:PutObject", Resource::Key(&settings.access, &target.target_prefix), &context);
        if bucket.owner != source.owner || !decision.is_allowed() {
            return Err(access_denied(
                "The target bucket must have the same owner, and must allow s3:PutObject under the prefix to the \
                 service logging.s3.amazonaws.com.",
            ));
        }
        Ok(bucket)
    }

    /// Writes the batches that are at least `age` old, or large.
    pub async fn flush_access_logs(self: &Arc<Self>, age: Duration) {
        let lock = || self.access.log.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = |batch: &Batch| boot_clock_now().since(batch.began.0) >= age || batch.text.len() >= BATCH_BYTES;
        let due: Vec<Batch> = lock().1.extract_if(|_, batch| is_due(batch)).map(|(_, batch)| batch).collect();
        let write = |batch: Batch| async move {
            let (name, size, lines) = (batch.source.name.clone(), batch.text.len(), batch.text.lines().count() as u64);
            let outcome = self.write_log(batch).await;
            if let Err(error) = &outcome {
                tracing::warn!(bucket = name, error = error.message(), lines, "access log records were dropped");
            }
            self.metrics.log_records.with(if outcome.is_ok() { "written" } else { "dropped" }).add(lines);
            lock().0 -= size;
        };
        futures::stream::iter(due).for_each_concurrent(WRITES_AT_ONCE, write).await;
    }

    async fn write_log(self: &Arc<Self>, Batch { source, target, began, text }: Batch) -> S3Result<()> {
        let bucket = self.log_target(&source, &target).await?;
        let format = target.target_object_key_format.and_then(|format| format.partitioned_prefix);
        let by_event = format
            .as_ref()
            .and_then(|format| format.partition_date_source.as_ref())
            .is_some_and(|source| source.as_str() == "EventTime");
        let time = time_of(if by_event { began.1 } else { self.storage.clock.now().now_ms() });
        let mut key = target.target_prefix;
        if format.is_some() {
            let day = time.format(format_description!("[year]/[month]/[day]")).unwrap_or_default();
            key += &format!("{}/{}/{}/{day}/", source.owner, self.settings.region, source.name);
        }
        key += &time.format(format_description!("[year]-[month]-[day]-[hour]-[minute]-[second]-")).unwrap_or_default();
        key += &hex::encode_upper(random_bytes::<8>().map_err(of_cluster)?);
        let _reservation = self.access.quotas.reserve(&self.storage, &bucket, (1, text.len() as u64)).await?;
        let access = log_object_access(&target.target_grants.unwrap_or_default(), &bucket.access_settings()?.access)?;
        Service { gateway: Arc::clone(self) }.put_bytes(&bucket, &key, access, text.into()).await
    }
}

/// Writes batches as they become due, and all of them at shutdown.
pub(crate) struct LogWriter(pub Arc<Gateway>);

impl Worker for LogWriter {
    fn name(&self) -> &'static str {
        "access-log"
    }

    fn work(&mut self) -> BoxFuture<'_, client::Result<Progress>> {
        Box::pin(async move {
            self.0.flush_access_logs(BATCH_AGE).await;
            Ok(Progress::Idle(POLL_INTERVAL))
        })
    }

    fn finish(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(self.0.flush_access_logs(Duration::ZERO))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_holds_no_secret_and_cannot_be_split() {
        let uri = "/b/k?X-Amz-%53ignature=1&x-amz-security-token=2&Signature=3&prefix=p";
        assert_eq!(redact(uri), "/b/k?X-Amz-%53ignature=XXXX&x-amz-security-token=XXXX&Signature=XXXX&prefix=p");
        assert_eq!(redact("https://host/b/page?X-Amz-Signature=1"), "https://host/b/page?X-Amz-Signature=XXXX");
        assert_eq!(field("a \"b\"\n", true), "\"a %22b%22%0A\"");
        assert_eq!([field("a b", false), field("", false)], ["a%20b", "-"]);
    }
}
