//! Sends a version to any S3 service, with ordinary requests. The service chooses the version's id and time.
//!
//! An object that a client has stored with one PUT is sent with one request, and a failure repeats all of it.

use std::{ops::Range, sync::atomic::Ordering::Relaxed, time::Duration};

use bytes::Bytes;
use client::{Error, ErrorKind, Result, classes::s3_index::Data};
use futures::TryStreamExt;
use hyper::Method;
use md5::{Digest, Md5};
use s3_http::{
    head::encode_component,
    s3_client::{Call, Failure, Reply},
    times::{format_http_date, format_iso_time, parse_iso_time},
    xml::{Element, NAMESPACE},
};
use s3_policy::{element, root_element, text_element};
use s3_store::{
    StoreError, StoreResult,
    body::SINGLE_BYTES_MAX,
    checksum::base64,
    encryption::{DEFAULT_KEY, KeySource},
    lock::{Mode, Retention, hold_name},
    objects::Part,
    replication::{
        replica::{HEADER, merged_retention},
        state::Outcome,
    },
    timers::pause,
};
use types::Backoff;

use super::keys::{IDLE_TIMEOUT, REPLY_BYTES_MAX, Transfer};

/// S3's limits for the parts of an upload.
const PART_BYTES: Range<u64> = 5 << 20..SINGLE_BYTES_MAX + 1;
const PARTS_MAX: u64 = 10_000;
/// The parts of a large object whose own parts are unknown.
const DEFAULT_PART_BYTES: u64 = 512 << 20;
/// AWS may take minutes to complete an upload, after it has begun its reply.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(900);
/// The repetitions of one request of a multipart upload: about five minutes of pauses. Then the upload begins again.
const REPETITIONS_MAX: u32 = 16;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));
/// The error codes with which a service refuses a version's own key, size or metadata. No retry changes those.
const FINAL_REFUSALS: [&str; 5] =
    ["EntityTooLarge", "InvalidObjectName", "KeyTooLongError", "MetadataTooLarge", "XMinioInvalidObjectName"];

type Headers = Vec<(String, String)>;

struct Requests<'a>(&'a Transfer<'a>);

/// Why a version was not sent.
enum SendError {
    Destination(Failure),
    Source(StoreError),
}

impl From<Failure> for SendError {
    fn from(failure: Failure) -> Self {
        Self::Destination(failure)
    }
}

impl From<StoreError> for SendError {
    fn from(error: StoreError) -> Self {
        Self::Source(error)
    }
}

/// The sizes of the parts to upload. Empty for a single PUT. An object keeps its parts, and so its ETag.
fn part_sizes(own: &[u64], size: u64) -> Vec<u64> {
    match own.split_last() {
        Some((last, others)) if *last < PART_BYTES.end && others.iter().all(|size| PART_BYTES.contains(size)) => {
            own.into()
        }
        _ if size <= SINGLE_BYTES_MAX => Vec::new(),
        _ => equal_parts(size),
    }
}

/// Parts of one size, except for a smaller last one. Empty if a single PUT does.
fn equal_parts(size: u64) -> Vec<u64> {
    let part = DEFAULT_PART_BYTES.max(size.div_ceil(PARTS_MAX));
    let count = if size > part { size.div_ceil(part) } else { 0 };
    (0..count).map(|before| part.min(size - before * part)).collect()
}

/// Whether Cloudflare R2 takes these parts: all but the last have one size, and the last is not larger.
fn are_equal(sizes: &[u64]) -> bool {
    sizes.split_last().is_none_or(|(last, others)| others.iter().all(|size| *size == sizes[0] && size >= last))
}

/// CompleteMultipartUpload sends its status first. Only a whole document that is no error confirms the object.
fn check_result(document: &[u8], is_completion: bool) -> Result<(), Failure> {
    match Element::parse(document) {
        Some(root) if root.name == "Error" => Err(Failure::of(hyper::StatusCode::INTERNAL_SERVER_ERROR, document)),
        None if is_completion => Err(Error::retry("the reply to CompleteMultipartUpload has no result").into()),
        _ => Ok(()),
    }
}

/// Returns the new version's id, which is empty in a bucket without versioning.
async fn version_id(reply: Reply, is_completion: bool) -> Result<String, Failure> {
    let id = reply.header("x-amz-version-id").filter(|id| id != "null").unwrap_or_default();
    let limit = if is_completion { COMPLETION_TIMEOUT } else { IDLE_TIMEOUT };
    check_result(&reply.document_or_failure(REPLY_BYTES_MAX, limit).await?, is_completion)?;
    if id.len() > s3_store::objects::migrated::ID_BYTES_MAX {
        return Err(Error::invalid("the destination's version id has more than 1024 bytes").into());
    }
    Ok(id)
}

/// Repeats a request after a temporary failure of the destination, because the parts that have arrived depend on it.
async fn repeat<T, F: Future<Output = Result<T, SendError>>>(request: impl Fn() -> F) -> Result<T, SendError> {
    for failures in 0..REPETITIONS_MAX {
        match request().await {
            Err(SendError::Destination(Failure { error, .. })) if error.kind == ErrorKind::Retry => {
                tracing::info!(%error, "repeating a request of a multipart upload");
            }
            outcome => return outcome,
        }
        pause(BACKOFF.pause(failures)).await;
    }
    request().await
}

impl Requests<'_> {
    fn headers<'a>(&'a self, more: &'a Headers) -> Vec<(&'a str, &'a str)> {
        let more = more.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        more.chain([(HEADER, "1")]).chain(self.0.owner_header()).collect()
    }

    async fn send(
        &self,
        method: Method,
        query: &[(&str, &str)],
        mut headers: Headers,
        body: String,
    ) -> Result<Reply, Failure> {
        headers.extend((!body.is_empty()).then(|| ("content-md5".to_owned(), base64(Md5::digest(&body)))));
        let call = Call { headers: &self.headers(&headers), ..self.0.call(method, query) };
        Ok(self.0.client.send(call, body.into(), IDLE_TIMEOUT).await?)
    }

    async fn document(
        &self,
        method: Method,
        query: &[(&str, &str)],
        headers: Headers,
        body: String,
    ) -> Result<Bytes, Failure> {
        self.send(method, query, headers, body).await?.document_or_failure(REPLY_BYTES_MAX, IDLE_TIMEOUT).await
    }

    fn now_ms(&self) -> u64 {
        self.0.store.storage.clock.now().earliest_ms()
    }

    /// The version's retention, unless it has ended.
    fn retention(&self) -> Option<Retention> {
        self.0.version.lock.retention.filter(|kept| kept.until_ms > self.now_ms())
    }

    fn object_headers(&self) -> Headers {
        let (Transfer { version, rule, .. }, mut headers) = (self.0, Headers::new());
        let mut add = |name: &str, value: Option<String>| headers.extend(value.map(|value| (name.to_owned(), value)));
        version.attributes.headers(format_http_date).for_each(|(name, value)| add(name, Some(value)));
        for (name, value) in &version.attributes.metadata {
            add(&format!("x-amz-meta-{name}"), Some(value.clone()));
        }
        let tags = version.attributes.extension.tags.iter();
        let tags: Vec<_> =
            tags.map(|(name, value)| [name, value].map(|text| encode_component(text)).join("=")).collect();
        add("x-amz-tagging", (!tags.is_empty() && !self.0.lacks_tags.load(Relaxed)).then(|| tags.join("&")));
        add("x-amz-storage-class", self.0.storage_class().cloned());
        add("x-amz-object-lock-mode", self.retention().map(|kept| kept.mode.name().to_owned()));
        add("x-amz-object-lock-retain-until-date", self.retention().and_then(|kept| format_iso_time(kept.until_ms)));
        add("x-amz-object-lock-legal-hold", version.lock.legal_hold.filter(|is_on| *is_on).map(|_| "ON".to_owned()));
        match version.encryption.as_ref().map(|envelope| &envelope.source) {
            Some(KeySource::Named { key_id, context, .. }) => {
                let key_id = rule.kms_key.as_ref().or(Some(key_id).filter(|id| *id != DEFAULT_KEY));
                add("x-amz-server-side-encryption", Some("aws:kms".to_owned()));
                add("x-amz-server-side-encryption-aws-kms-key-id", key_id.cloned());
                add("x-amz-server-side-encryption-context", context.clone());
            }
            source => add("x-amz-server-side-encryption", source.map(|_| "AES256".to_owned())),
        }
        headers
    }

    /// The digest that the client's upload had, or else one from a first read.
    async fn md5(&self, parts: &[Part], range: Range<u64>) -> StoreResult<Vec<u8>> {
        let (version, mut start) = (self.0.version, 0);
        let is_digest =
            version.foreign_id.is_none() && version.encryption.is_none() && !version.replication.is_replica();
        for part in parts.iter().filter(|_| is_digest) {
            let etag = if matches!(version.data, Data::Parts { .. }) { &part.etag } else { &version.etag };
            if let Some(md5) = hex::decode(etag).ok().filter(|_| range == (start..start + part.size)) {
                return Ok(md5);
            }
            start += part.size;
        }
        let (mut chunks, mut md5) = (self.0.read(parts.to_vec(), range).await?, Md5::new());
        while let Some(chunk) = chunks.try_next().await? {
            md5.update(&chunk);
        }
        Ok(md5.finalize().to_vec())
    }

    async fn put(
        &self,
        query: &[(&str, &str)],
        mut headers: Headers,
        parts: &[Part],
        range: Range<u64>,
    ) -> Result<Reply, SendError> {
        headers.push(("content-md5".to_owned(), base64(self.md5(parts, range.clone()).await?)));
        let body = (range.end - range.start, self.0.read(parts.to_vec(), range).await?);
        let call = Call { headers: &self.headers(&headers), ..self.0.call(Method::PUT, query) };
        Ok(self.0.client.upload(call, body, IDLE_TIMEOUT).await.map_err(Failure::from)?)
    }

    async fn put_parts(&self, upload: &str, parts: &[Part], sizes: &[u64]) -> Result<String, SendError> {
        let (mut listed, mut start) = (String::new(), 0);
        for (number, size) in (1..).zip(sizes) {
            let (number, range) = (u32::to_string(&number), start..start + size);
            let send = || async {
                let query = [("partNumber", number.as_str()), ("uploadId", upload)];
                let reply = self.put(&query, Vec::new(), parts, range.clone()).await?;
                let etag = reply.header("etag").unwrap_or_default();
                reply.document_or_failure(REPLY_BYTES_MAX, IDLE_TIMEOUT).await?;
                Ok(etag)
            };
            // A failure of the first part loses nothing, and is reported at once.
            let etag = if start == 0 { send().await } else { repeat(send).await }?;
            listed += &element("Part", text_element("PartNumber", number) + &text_element("ETag", etag));
            start += size;
        }
        let document = root_element("CompleteMultipartUpload", NAMESPACE, &listed);
        let complete = || async {
            let reply = self.send(Method::POST, &[("uploadId", upload)], Vec::new(), document.clone()).await?;
            Ok(version_id(reply, true).await?)
        };
        repeat(complete).await
    }

    /// Returns whether the failure says that the service has no tags, as Backblaze B2, R2 and Garage do.
    fn note_missing_tags(&self, failure: &Failure, request_has_only_tags: bool) -> bool {
        // A service with tags also names the header when it refuses the tags of one object.
        let message = failure.error.message.to_ascii_lowercase();
        let names_header = message.contains("x-amz-tagging")
            && ["unsupported", "not supported", "notimplemented"].iter().any(|words| message.contains(words));
        let is_missing = names_header || (request_has_only_tags && failure.is_any_of(&["NotImplemented"]));
        if is_missing && !self.0.lacks_tags.swap(true, Relaxed) {
            let destination = &self.0.rule.destination;
            tracing::warn!(%destination, "the destination has no object tags, so objects are replicated without them");
        }
        is_missing
    }

    /// An object without its tags is of more use at the destination than none.
    async fn put_object(&self) -> Result<String, SendError> {
        match Box::pin(self.put_object_once()).await {
            Err(SendError::Destination(failure)) if self.note_missing_tags(&failure, false) => {
                Box::pin(self.put_object_once()).await
            }
            outcome => outcome,
        }
    }

    async fn put_object_once(&self) -> Result<String, SendError> {
        let version = self.0.version;
        let own = part_sizes(&version.attributes.part_sizes, version.size);
        if are_equal(&own) {
            return Box::pin(self.put_in(&own)).await;
        }
        if !self.0.needs_equal_parts.load(Relaxed) {
            match Box::pin(self.put_in(&own)).await {
                Err(SendError::Destination(failure)) if failure.is_any_of(&["InvalidPart"]) => {}
                outcome => return outcome,
            }
        }
        let id = Box::pin(self.put_in(&equal_parts(version.size))).await?;
        if !self.0.needs_equal_parts.swap(true, Relaxed) {
            let destination = &self.0.rule.destination;
            tracing::info!(%destination, "the destination refuses unequal parts, so such objects get another ETag there");
        }
        Ok(id)
    }

    /// Uploads the version in parts of these sizes, or with one request.
    async fn put_in(&self, sizes: &[u64]) -> Result<String, SendError> {
        let (version, parts) = (self.0.version, self.0.parts().await?);
        if sizes.is_empty() {
            let reply = self.put(&[], self.object_headers(), &parts, 0..version.size).await?;
            return Ok(version_id(reply, false).await?);
        }
        let created = self.document(Method::POST, &[("uploads", "")], self.object_headers(), String::new()).await?;
        let upload = Element::parse(&created).and_then(|root| root.text("UploadId").map(str::to_owned));
        let upload = upload
            .ok_or_else(|| Failure::from(Error::invalid("the reply to CreateMultipartUpload has no UploadId")))?;
        let outcome = self.put_parts(&upload, &parts, sizes).await;
        if outcome.is_err()
            && let Err(Failure { error, .. }) =
                self.document(Method::DELETE, &[("uploadId", &upload)], Vec::new(), String::new()).await
        {
            tracing::warn!(%error, key = self.0.key, "cannot abort an upload to the destination");
        }
        outcome
    }

    async fn subresource(&self, method: Method, id: &str, name: &str, body: String) -> Result<Bytes, Failure> {
        let query: Vec<_> = [(name, "")].into_iter().chain((!id.is_empty()).then_some(("versionId", id))).collect();
        self.document(method, &query, Vec::new(), body).await
    }

    async fn extend_retention(&self, id: &str) -> Result<(), Failure> {
        let theirs = match self.subresource(Method::GET, id, "retention", String::new()).await {
            // Services differ in how they say that a version has none. The PUT reports a real obstacle.
            Err(failure) if matches!(failure.error.kind, ErrorKind::NotFound | ErrorKind::Invalid) => None,
            document => Element::parse(&document?).and_then(|root| {
                let (mode, until_ms) =
                    (Mode::parse(root.text("Mode")?)?, parse_iso_time(root.text("RetainUntilDate")?)?);
                Some(Retention { mode, until_ms })
            }),
        };
        let merged = merged_retention(theirs, self.retention(), self.now_ms());
        let Some(Retention { mode, until_ms }) = merged.filter(|_| merged != theirs) else { return Ok(()) };
        let until = text_element("RetainUntilDate", format_iso_time(until_ms).unwrap_or_default());
        let document = root_element("Retention", NAMESPACE, &(text_element("Mode", mode.name()) + &until));
        self.subresource(Method::PUT, id, "retention", document).await.map(drop)
    }

    async fn put_changes(&self, id: &str) -> Result<(), Failure> {
        let (version, state) = (self.0.version, &self.0.version.replication);
        if state.is_retention_changed {
            self.extend_retention(id).await?;
        }
        if let Some(is_on) = version.lock.legal_hold.filter(|_| state.hold_ms > 0) {
            let document = root_element("LegalHold", NAMESPACE, &text_element("Status", hold_name(is_on)));
            self.subresource(Method::PUT, id, "legal-hold", document).await?;
        }
        if state.tags_ms > 0 {
            let tags = version.attributes.extension.tags.iter();
            let tags =
                tags.map(|(name, value)| element("Tag", text_element("Key", name) + &text_element("Value", value)));
            let document = root_element("Tagging", NAMESPACE, &element("TagSet", tags.collect::<String>()));
            match self.subresource(Method::PUT, id, "tagging", document).await {
                Err(failure) if !self.note_missing_tags(&failure, true) => return Err(failure),
                _ => {}
            }
        }
        Ok(())
    }
}

pub(super) async fn send_version(transfer: &Transfer<'_>) -> StoreResult<Outcome> {
    let (requests, version) = (Requests(transfer), transfer.version);
    if version.encryption.as_ref().is_some_and(|envelope| envelope.source == KeySource::Customer) {
        return Ok(Outcome::Impossible);
    }
    let sent = if version.is_marker {
        requests.document(Method::DELETE, &[], Vec::new(), String::new()).await.map(|_| None).map_err(Into::into)
    } else {
        requests.put_object().await.map(Some)
    };
    match sent {
        Ok(id) => Ok(Outcome::Sent(id)),
        Err(SendError::Destination(failure)) if failure.is_any_of(&FINAL_REFUSALS) => Ok(Outcome::Impossible),
        Err(SendError::Destination(failure)) => Err(failure.error.into()),
        Err(SendError::Source(error)) => Err(error),
    }
}

/// `remote_id` is `None` if the version was never sent there.
pub(super) async fn send_change(transfer: &Transfer<'_>, remote_id: Option<&str>) -> StoreResult<()> {
    let Some(id) = remote_id else { return Ok(()) };
    // A bucket without versioning has only the newest version.
    if id.is_empty() && !transfer.store.newer_versions(transfer.key, transfer.version.position).await?.is_empty() {
        return Ok(());
    }
    match Requests(transfer).put_changes(id).await {
        Err(failure) if !failure.is_any_of(&["NoSuchVersion", "NoSuchKey"]) => Err(failure.error.into()),
        _ => Ok(()),
    }
}

#[cfg(test)]
#[test]
fn an_object_keeps_its_parts_unless_s3_would_refuse_them() {
    assert_eq!(part_sizes(&[5 << 20, 1], (5 << 20) + 1), [5 << 20, 1]);
    assert!(part_sizes(&[1, 1], 2).is_empty() && part_sizes(&[], SINGLE_BYTES_MAX).is_empty());
    for size in [SINGLE_BYTES_MAX + 1, 5 << 40] {
        let sizes = part_sizes(&[], size);
        assert!(sizes.iter().sum::<u64>() == size && (2..=PARTS_MAX).contains(&(sizes.len() as u64)));
    }
}

#[cfg(test)]
#[test]
fn equal_parts_cover_an_object_of_any_size() {
    assert_eq!([&[][..], &[7], &[7, 7, 1], &[7, 8, 1], &[7, 7, 8]].map(are_equal), [true, true, true, false, false]);
    assert!(equal_parts(DEFAULT_PART_BYTES).is_empty());
    for size in [DEFAULT_PART_BYTES + 1, 5 << 40] {
        assert!(are_equal(&equal_parts(size)) && equal_parts(size).iter().sum::<u64>() == size);
    }
}

#[cfg(test)]
#[test]
fn only_a_whole_result_confirms_a_completion() {
    for cut in
        ["", " \n ", "<?xml version=\"1.0\"?> ", "<Error><Code>Inter", "<Error><Code>InternalError</Code></Error>"]
    {
        assert!(check_result(cut.as_bytes(), true).is_err_and(|it| it.error.kind == ErrorKind::Retry), "{cut}");
    }
    assert!(check_result(b" \n<CompleteMultipartUploadResult/>", true).is_ok() && check_result(b"", false).is_ok());
}
