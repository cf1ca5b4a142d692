//! A repository in a bucket of any S3 service, with retries.
//!
//! Extending object lock costs one request for each 16 MiB of a backup, and its failure fails the backup. Without the
//! right to read the lock configuration, no lock is extended, and the backup warns. If the bucket later loses its
//! default retention, backups fail until `ika remote add --replace`.

use std::{
    fmt,
    ops::Range,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use async_trait::async_trait;
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use hyper::{Method, StatusCode};
use md5::{Digest, Md5};
use platform::random_number;
use s3_http::{
    head::encode_path,
    outbound::Url,
    s3_client::{self, Credentials, Failure, REGION_DEFAULT, S3Client},
    times::{format_iso_time, parse_iso_time},
    xml::{Element, NAMESPACE},
};
use types::{Backoff, Error, ErrorCode, ErrorKind, Result, Seed};

use super::{Backend, READ_BYTES_MAX};
use crate::{
    Id, ObjectLock,
    repository::{DATA, blocking},
};

/// Attempts of one request: over two minutes of pauses. A server that has never replied gets fewer.
const ATTEMPTS_MAX: u32 = 14;
const FIRST_ATTEMPTS_MAX: u32 = 4;
/// Attempts of a refused read of a pack, with a key that has read packs before: about ten seconds of pauses.
const REFUSED_ATTEMPTS_MAX: u32 = 6;
/// A pause doubles this many times.
const DOUBLINGS_MAX: u32 = 6;
/// The slowest transfer that does not time out, in bytes per second.
const RATE_MIN: u64 = 32 << 10;

/// A page of a listing has about 1 MiB.
const DOCUMENT_BYTES_MAX: usize = 8 << 20;
/// Files in one directory of an S3 remote, which thus holds about 160 TiB.
const FILES_MAX: usize = 10_000_000;

const RETENTION: &[(&str, &str)] = &[("retention", "")];
const OBJECT_LOCK: &[(&str, &str)] = &[("object-lock", "")];
/// The error codes with which services refuse a request that they do not know.
const UNKNOWN_REQUEST: [&str; 4] =
    ["MethodNotAllowed", "InvalidArgument", "InvalidRequest", "ObjectLockConfigurationNotFound"];
const COMPLIANCE: &str = "COMPLIANCE";

/// How to reach a bucket.
#[derive(Clone)]
#[non_exhaustive]
pub struct S3Settings {
    /// `http[s]://HOST[:PORT]/BUCKET[/PREFIX]`
    pub url: String,
    /// The region that requests are signed for.
    pub region: String,
    /// The access key. If it is empty, the process finds a key in its environment, and renews it.
    pub access_key: String,
    /// The secret key.
    pub secret_key: String,
    /// For temporary credentials.
    pub session_token: Option<String>,
    /// PEM certificates that replace the operating system's certificate authorities.
    pub authorities: Option<String>,
    /// How long a reply may take, beyond the time for the transfer.
    pub timeout: Duration,
    /// The pause before the first retry.
    pub first_pause: Duration,
}

impl S3Settings {
    /// With the region `us-east-1` and the default time limits.
    pub fn new(url: &str, access_key: &str, secret_key: &str) -> Self {
        Self {
            url: url.to_owned(),
            region: REGION_DEFAULT.to_owned(),
            access_key: access_key.to_owned(),
            secret_key: secret_key.to_owned(),
            session_token: None,
            authorities: None,
            timeout: Duration::from_secs(30),
            first_pause: Duration::from_millis(250),
        }
    }
}

/// A prefix in a bucket.
pub struct S3 {
    settings: S3Settings,
    url: Url,
    bucket: String,
    /// Empty, or ends with a slash.
    prefix: String,
    client: S3Client,
    has_replied: AtomicBool,
    has_read_packs: AtomicBool,
}

#[derive(Default)]
struct Call<'a> {
    method: Method,
    /// `None` addresses the bucket.
    path: Option<&'a str>,
    query: &'a [(&'a str, &'a str)],
    headers: Vec<(&'a str, String)>,
    body: Bytes,
}

impl S3 {
    /// Does no I/O.
    pub fn new(settings: S3Settings) -> Result<Self> {
        let url = Url::parse(&settings.url)?;
        let path = url.path.trim_matches('/');
        let is_plain = |part: &str| !matches!(part, "" | "." | "..") && encode_path(part) == part;
        if url.query.is_some() || !path.split('/').all(is_plain) {
            return Err(Error::invalid(
                "invalid S3 location: expected s3:http[s]://HOST[:PORT]/BUCKET[/PREFIX], with only letters, digits and \
                 characters of -_.~/ in the prefix",
            ));
        }
        let (bucket, prefix) =
            path.split_once('/').map_or((path, String::new()), |(one, rest)| (one, format!("{rest}/")));
        let S3Settings { region, access_key, secret_key, session_token, authorities, .. } = settings.clone();
        let client = S3Client::new(Url { path: "/".to_owned(), ..url.clone() }, &region, None, authorities.as_deref())?;
        let client = if access_key.is_empty() {
            client.with_credential_chain()
        } else {
            client.with_credentials(Credentials { access_key, secret_key, session_token })
        };
        let bucket = bucket.to_owned();
        Ok(Self {
            settings,
            url,
            bucket,
            prefix,
            client,
            has_replied: AtomicBool::new(false),
            has_read_packs: AtomicBool::new(false),
        })
    }

    /// Sends a request until it succeeds or fails for good. Every request is idempotent.
    async fn send(&self, mut call: Call<'_>) -> Result<(StatusCode, Bytes)> {
        // The name of a file is its SHA-256, except for `config`.
        let is_upload = call.method == Method::PUT && call.query.is_empty();
        let id = call.path.filter(|_| is_upload).and_then(|path| path.rsplit('/').next()?.parse().ok());
        let hash = id.unwrap_or_else(|| Id::of(&call.body)).to_string();
        // A bucket with object lock refuses a write without this.
        let body = call.body.clone();
        let md5 = blocking(move || Ok((!body.is_empty()).then(|| STANDARD.encode(Md5::digest(&body))))).await?;
        call.headers.extend(md5.map(|md5| ("content-md5", md5)));
        call.headers.push(("x-amz-content-sha256", hash));
        let reads_pack =
            call.method == Method::GET && call.query.is_empty() && call.path.is_some_and(|it| it.starts_with(DATA));
        let was_allowed = reads_pack && self.has_read_packs.load(Ordering::Relaxed);
        let mut attempts = 0;
        let error = loop {
            attempts += 1;
            let error = match self.attempt(&call).await {
                Ok(reply) => {
                    self.has_read_packs.fetch_or(reads_pack, Ordering::Relaxed);
                    return Ok(reply);
                }
                Err(error) if error.kind == ErrorKind::Denied && was_allowed && attempts < REFUSED_ATTEMPTS_MAX => {
                    error
                }
                Err(error) if error.kind == ErrorKind::Retry => error,
                Err(error) => break error,
            };
            if attempts >= if self.has_replied.load(Ordering::Relaxed) { ATTEMPTS_MAX } else { FIRST_ATTEMPTS_MAX } {
                break error.context(format!("gave up after {attempts} attempts"));
            }
            // Jitter takes off up to a quarter, which leaves at least `first_pause`.
            let (first, seed) = (self.settings.first_pause * 4 / 3, Seed(random_number()?));
            let pause = Backoff::new(first, first * (1 << DOUBLINGS_MAX)).with_jitter(seed).pause(attempts - 1);
            tracing::info!(%error, attempts, "repeating a request to the remote");
            platform::pause(pause).await;
        };
        Err(error.context(format!("{} {self}/{}", call.method, call.path.unwrap_or_default())))
    }

    async fn put_retention(&self, path: &str, mode: &str, until_ms: u64) -> Result<()> {
        let until =
            format_iso_time(until_ms).ok_or_else(|| Error::invalid("the retention ends after the year 9999"))?;
        let body = format!(
            "<Retention xmlns=\"{NAMESPACE}\"><Mode>{mode}</Mode><RetainUntilDate>{until}</RetainUntilDate></Retention>"
        );
        let call = Call { method: Method::PUT, path: Some(path), query: RETENTION, ..Call::default() };
        self.send(Call { body: body.into(), ..call }).await.map(drop)
    }

    /// Whether the file's lock is in compliance mode, and its end. `None` if the server does not tell.
    async fn retention(&self, path: &str) -> Option<(bool, u64)> {
        let (_, document) = self.send(Call { path: Some(path), query: RETENTION, ..Call::default() }).await.ok()?;
        let root = Element::parse(&document)?;
        Some((root.text("Mode")? == COMPLIANCE, parse_iso_time(root.text("RetainUntilDate")?)?))
    }

    async fn attempt(&self, call: &Call<'_>) -> Result<(StatusCode, Bytes)> {
        let key = &call.path.map_or(String::new(), |path| format!("{}{path}", self.prefix));
        let headers: &Vec<_> = &call.headers.iter().map(|(name, value)| (*name, &**value)).collect();
        let request =
            s3_client::Call { method: call.method.clone(), bucket: &self.bucket, key, query: call.query, headers };
        let limit = |bytes: u64| self.settings.timeout + Duration::from_secs(bytes / RATE_MIN);
        let reply = self.client.send(request, call.body.clone(), limit(call.body.len() as u64)).await?;
        self.has_replied.store(true, Ordering::Relaxed);
        let is_file = call.method == Method::GET && call.path.is_some() && call.query.is_empty();
        let bytes_max = if is_file { READ_BYTES_MAX } else { DOCUMENT_BYTES_MAX };
        let (status, length) = (reply.status, reply.length().unwrap_or(1 << 20).min(bytes_max as u64));
        // An expired key is not such a refusal.
        let lacks_object_lock = |failure: &Failure| {
            call.query == OBJECT_LOCK && (matches!(status.as_u16(), 405 | 501) || failure.is_any_of(&UNKNOWN_REQUEST))
        };
        match reply.document_or_failure(bytes_max, limit(length)).await {
            Ok(body) => Ok((status, body)),
            Err(failure) if failure.is_any_of(&["NotImplemented"]) || lacks_object_lock(&failure) => {
                Err(Error::coded(ErrorCode::Unsupported, failure.error))
            }
            Err(Failure { error, .. }) if error.kind == ErrorKind::Full => Err(error.context("the remote is full")),
            // The file is shorter than the index says.
            Err(failure) if status == StatusCode::RANGE_NOT_SATISFIABLE => Err(Error::damaged(failure.error.message)),
            Err(failure) => Err(failure.error),
        }
    }
}

impl fmt::Display for S3 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s3:{}{}", self.url.origin(), self.url.path.trim_end_matches('/'))
    }
}

#[async_trait]
impl Backend for S3 {
    async fn prepare(&self) -> Result<()> {
        match self.list("keys").await {
            Err(error) if error.kind == ErrorKind::NotFound => {}
            outcome => return outcome.map(drop),
        }
        let body = match &*self.client.region() {
            REGION_DEFAULT => String::new(),
            region => format!(
                "<CreateBucketConfiguration><LocationConstraint>{region}</LocationConstraint></CreateBucketConfiguration>"
            ),
        };
        self.send(Call { method: Method::PUT, body: body.into(), ..Call::default() }).await.map(drop)
    }

    async fn put(&self, path: &str, body: Bytes) -> Result<()> {
        self.send(Call { method: Method::PUT, path: Some(path), body, ..Call::default() }).await.map(drop)
    }

    async fn put_new(&self, path: &str, body: Bytes) -> Result<()> {
        let headers = vec![("if-none-match", "*".to_owned())];
        match self.send(Call { method: Method::PUT, path: Some(path), headers, body: body.clone(), query: &[] }).await {
            // An attempt whose reply was lost may have stored the file.
            Err(error) if error.kind == ErrorKind::Exists && self.get(path, None).await? == body => Ok(()),
            // Some services have no conditional writes.
            Err(error) if error.code() == Some(ErrorCode::Unsupported) => self.put(path, body).await,
            outcome => outcome.map(drop),
        }
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        let header = range.as_ref().map(|range| ("range", format!("bytes={}-{}", range.start, range.end.max(1) - 1)));
        let (status, body) =
            self.send(Call { path: Some(path), headers: header.into_iter().collect(), ..Call::default() }).await?;
        if range.is_some() && status != StatusCode::PARTIAL_CONTENT {
            return Err(Error::invalid(format!("{self} does not support reads of ranges")));
        }
        Ok(body)
    }

    async fn list(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        let invalid = || Error::invalid(format!("{self} replied with an invalid listing"));
        let (prefix, mut files, mut token) = (format!("{}{directory}/", self.prefix), Vec::new(), None::<String>);
        loop {
            let mut query = Vec::from_iter(token.as_deref().map(|token| ("continuation-token", token)));
            query.extend([("list-type", "2"), ("prefix", &prefix)]);
            let (_, document) = self.send(Call { query: &query, ..Call::default() }).await?;
            let page = Element::parse(&document).filter(|root| root.name == "ListBucketResult").ok_or_else(invalid)?;
            for entry in page.all("Contents") {
                let path = entry.text("Key").and_then(|key| key.strip_prefix(&self.prefix)).ok_or_else(invalid)?;
                files.push((
                    path.to_owned(),
                    entry.text("Size").and_then(|size| size.parse().ok()).ok_or_else(invalid)?,
                ));
            }
            if page.text("IsTruncated") != Some("true") {
                return Ok(files);
            }
            if files.len() > FILES_MAX {
                return Err(Error::invalid(format!("{self} has more than {FILES_MAX} files in `{directory}`")));
            }
            let next = page.text("NextContinuationToken").filter(|next| Some(*next) != token.as_deref());
            token = Some(next.ok_or_else(invalid)?.to_owned());
        }
    }

    async fn remove(&self, path: &str) -> Result<()> {
        match self.send(Call { method: Method::DELETE, path: Some(path), ..Call::default() }).await {
            Err(error) if error.kind == ErrorKind::NotFound => Ok(()),
            outcome => outcome.map(drop),
        }
    }

    async fn object_lock(&self) -> Result<Option<ObjectLock>> {
        let document = match self.send(Call { query: OBJECT_LOCK, ..Call::default() }).await {
            // The bucket or the service has no object lock.
            Err(error) if error.kind == ErrorKind::NotFound || error.code() == Some(ErrorCode::Unsupported) => {
                return Ok(None);
            }
            reply => reply?.1,
        };
        let root = Element::parse(&document);
        if root.is_none() && !document.is_empty() {
            return Err(Error::invalid(format!("{self} replied with an invalid object lock configuration")));
        }
        let rules = root.iter().flat_map(|root| root.all("Rule"));
        let Some(default) = rules.flat_map(|rule| rule.all("DefaultRetention")).next() else { return Ok(None) };
        let number = |name| default.text(name).and_then(|text| text.parse::<u32>().ok()).map_or(0, u64::from);
        let days = number("Days") + 366 * number("Years");
        match default.text("Mode") {
            Some(mode @ (COMPLIANCE | "GOVERNANCE")) if days > 0 => {
                Ok(Some(ObjectLock { mode: mode.to_owned(), period: Duration::from_hours(24 * days) }))
            }
            _ => Err(Error::invalid(format!("{self} has an invalid default retention: expected a mode and a period"))),
        }
    }

    async fn extend_lock(&self, path: &str, mode: &str, until_ms: u64) -> Result<()> {
        let refusal = match self.put_retention(path, mode, until_ms).await {
            Err(error) if matches!(error.kind, ErrorKind::Denied | ErrorKind::Invalid) => error,
            outcome => return outcome,
        };
        // The bucket's default may have been longer or stricter when the file was written.
        match self.retention(path).await {
            Some((_, end_ms)) if end_ms >= until_ms => Ok(()),
            Some((true, _)) if mode != COMPLIANCE => self.put_retention(path, COMPLIANCE, until_ms).await,
            _ => Err(refusal),
        }
    }
}
