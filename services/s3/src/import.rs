//! Copies the current objects of a bucket on another S3 server.
//!
//! An object becomes visible only after its bytes have been verified: against the source's ETag where that is made of
//! MD5 sums, and otherwise against a second read of the source. A copy has the ETag of its source, or records it in its
//! metadata. A repeated import therefore skips what is complete, and needs no state of its own.
//!
//! An object is complete if its ETag and size match. An interrupted object starts over.
//!
//! The source must support SigV4, path-style URLs and ListObjectsV2. The destination's policy, quota, default
//! encryption and notifications apply. A copy keeps its parts, and an encrypted object stays encrypted. It keeps its
//! retention and legal hold if the destination has object lock and the source's key may read them. A killed import
//! leaves its multipart upload.

mod protection;
pub(crate) mod source;

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use client::{Error, ErrorKind, Result};
use futures::{StreamExt, TryStreamExt, future::BoxFuture};
use hyper::{HeaderMap, Method};
use md5::{Digest, Md5};
use s3_http::{head::header_text, payload::incomplete, xml::Element};
use s3_policy::{element, text_element};
use s3_store::{body::SINGLE_BYTES_MAX, timers::pause};
use types::Backoff;

use crate::{
    attributes::STORED_HEADERS,
    request::Content,
    user_client::{Call, ListedObject, UserClient},
};
use protection::Destination;
use source::Remote;

/// Holds the source's ETag when the copy has another.
const SOURCE_ETAG: &str = "x-amz-meta-ika-source-etag";
/// The size of parts when the source's own parts are unknown.
const PART_BYTES: u64 = 1 << 30;
const PARTS_MAX: u64 = 10_000;
const ATTEMPTS_MAX: u32 = 5;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_millis(3200));

/// The bucket to copy from.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct ImportSource {
    /// The server's URL, without the bucket.
    pub endpoint: String,
    /// The bucket's name.
    pub bucket: String,
    /// The region that requests are signed for.
    pub region: String,
    /// The access key and the secret key. Without them, requests are anonymous.
    pub credentials: Option<(String, String)>,
    /// For temporary credentials.
    pub session_token: Option<String>,
    /// PEM certificates that replace the operating system's certificate authorities.
    pub authorities: Option<String>,
}

/// What to copy, and how.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ImportOptions {
    /// Only keys that begin with this.
    pub prefix: String,
    /// Objects that are copied at once. At least one is.
    pub concurrency: usize,
    /// Whether an existing object with other content is replaced. Otherwise it counts as a failure.
    pub overwrite: bool,
}

/// What became of one object.
#[derive(Debug)]
#[non_exhaustive]
pub enum Imported {
    /// It was copied and verified.
    Copied,
    /// The destination already has it.
    Skipped,
    /// The destination is unchanged.
    Failed(Error),
}

/// The bytes of one upload, with the MD5 that they must have if it is known.
type Piece = (u64, Option<[u8; 16]>);

struct Import<'a> {
    client: &'a UserClient,
    remote: Arc<Remote>,
    bucket: &'a str,
    overwrite: bool,
    destination: Destination,
}

/// One version of a source object.
struct Original<'a> {
    key: &'a str,
    size: u64,
    etag: String,
    headers: HeaderMap,
}

fn header(headers: &HeaderMap, name: &str) -> Option<String> {
    headers.get(name).map(|value| header_text(value).trim_matches('"').to_owned())
}

fn length(headers: &HeaderMap) -> Result<u64> {
    let length = header(headers, "content-length").and_then(|length| length.parse().ok());
    length.ok_or_else(|| Error::invalid("the reply to HeadObject has no length"))
}

pub(crate) fn md5_in(text: &str) -> Option<[u8; 16]> {
    hex::decode(text).ok()?.try_into().ok()
}

pub(crate) async fn with_retries<T, F: Future<Output = Result<T>>>(attempt: impl Fn() -> F) -> Result<T> {
    for number in 1..ATTEMPTS_MAX {
        match attempt().await {
            Err(error) if error.kind == ErrorKind::Retry => pause(BACKOFF.pause(number - 1)).await,
            outcome => return outcome,
        }
    }
    attempt().await
}

impl UserClient {
    /// Copies objects into `bucket`, which is created if it does not exist. Calls `report` once for each object.
    ///
    /// # Errors
    /// When the source cannot be listed or the bucket cannot be created. The failure of an object is only reported.
    pub async fn import(
        &self,
        source: ImportSource,
        bucket: &str,
        options: &ImportOptions,
        mut report: impl FnMut(&ListedObject, Imported),
    ) -> Result<()> {
        let remote = &Remote::new(source)?;
        let first = with_retries(|| remote.list(&options.prefix, None)).await?;
        let destination = Destination::provide(self, bucket, remote).await?;
        let import =
            &Import { client: self, remote: Arc::clone(remote), bucket, overwrite: options.overwrite, destination };
        let mut page = first;
        loop {
            let copy = |listed| async move {
                (listed, with_retries(|| import.object(listed)).await.unwrap_or_else(Imported::Failed))
            };
            let mut outcomes =
                futures::stream::iter(&page.objects).map(copy).buffer_unordered(options.concurrency.max(1));
            while let Some((listed, outcome)) = outcomes.next().await {
                report(listed, outcome);
            }
            drop(outcomes);
            let Some(token) = page.next_token else { return Ok(()) };
            page = with_retries(|| remote.list(&options.prefix, Some(&token))).await?;
            if page.next_token.as_ref() == Some(&token) {
                return Err(Error::invalid("the source's listing does not advance"));
            }
        }
    }
}

impl Import<'_> {
    fn object<'a>(&'a self, listed: &'a ListedObject) -> BoxFuture<'a, Result<Imported>> {
        Box::pin(async move {
            let key = listed.key.as_str();
            if key.is_empty() {
                return Err(Error::invalid("the source lists an empty key"));
            }
            let existing =
                match self.client.send(Call::new(Method::HEAD, self.bucket, key, &[]), Content::empty()).await {
                    Err(error) if error.kind == ErrorKind::NotFound => None,
                    found => Some(found?.into_parts().0.headers),
                };
            if let Some(existing) = &existing {
                let is_copy =
                    ["etag", SOURCE_ETAG].iter().any(|name| header(existing, name).as_ref() == Some(&listed.etag));
                if is_copy && length(existing)? == listed.size {
                    return Ok(Imported::Skipped);
                }
                if !self.overwrite {
                    return Err(Error::exists(
                        "the destination has another object with this key; --overwrite replaces it",
                    ));
                }
            }
            let headers = self.remote.head(key, &[]).await?;
            let etag = header(&headers, "etag").ok_or_else(|| Error::invalid("the source object has no ETag"))?;
            let original = Original { key, size: length(&headers)?, etag, headers };
            if let Some(pieces) = self.pieces_of_etag(&original).await? {
                match self.copy(&original, &pieces, true).await {
                    // The ETag of an encrypted object may only look like an MD5 sum.
                    Err(error) if error.kind == ErrorKind::Damaged && original.may_be_encrypted() => {}
                    outcome => return outcome.map(|()| Imported::Copied),
                }
            }
            let mut pieces = Vec::new();
            let step = if original.size <= SINGLE_BYTES_MAX {
                SINGLE_BYTES_MAX
            } else {
                PART_BYTES.max(original.size.div_ceil(PARTS_MAX))
            };
            for start in (0..original.size.div_ceil(step).max(1)).map(|number| number * step) {
                let length = step.min(original.size - start);
                let bytes = self.remote.read(key, None, &original.etag, original.range(start, length)).await?;
                let md5 = bytes.try_fold(Md5::new(), async |md5, bytes| Ok(md5.chain_update(&bytes))).await?;
                pieces.push((length, Some(md5.finalize().into())));
            }
            self.copy(&original, &pieces, false).await.map(|()| Imported::Copied)
        })
    }

    /// The pieces whose upload should reproduce the source's ETag. `None` when they cannot be known.
    async fn pieces_of_etag(&self, original: &Original<'_>) -> Result<Option<Vec<Piece>>> {
        if !original.etag.contains('-') {
            return Ok(md5_in(&original.etag)
                .filter(|_| original.size <= SINGLE_BYTES_MAX)
                .map(|md5| vec![(original.size, Some(md5))]));
        }
        let Some(sizes) = self.remote.part_sizes(original.key, None, &original.etag, original.size).await? else {
            return Ok(None);
        };
        let pieces: Vec<Piece> = sizes.into_iter().map(|length| (length, None)).collect();
        let is_valid = |(at, (length, _)): (usize, &Piece)| {
            *length <= SINGLE_BYTES_MAX && (*length >= 5 << 20 || at + 1 == pieces.len())
        };
        Ok(pieces.iter().enumerate().all(is_valid).then_some(pieces))
    }

    /// Uploads the pieces. With `keeps_etag`, the result must have the source's ETag.
    async fn copy(&self, original: &Original<'_>, pieces: &[Piece], keeps_etag: bool) -> Result<()> {
        let call = |method, query: &[(&str, &str)]| Call::new(method, self.bucket, original.key, query);
        let guard = |call: Call| if self.overwrite { Ok(call) } else { call.with("if-none-match", "*") };
        if let [piece @ (_, Some(_))] = pieces {
            let put = guard(self.describe(call(Method::PUT, &[]), original, keeps_etag).await?)?;
            return self.upload(put, original, 0, *piece).await.map(drop);
        }
        let create = self.describe(call(Method::POST, &[("uploads", "")]), original, keeps_etag).await?;
        let created = Element::parse(&self.client.document(create, Bytes::new()).await?);
        let id = created
            .as_ref()
            .and_then(|root| root.text("UploadId"))
            .ok_or_else(|| Error::internal("the new upload has no id"))?;
        let parts = async {
            let (mut start, mut list, mut sums) = (0, String::new(), Md5::new());
            for (number, piece) in (1_u32..).zip(pieces) {
                let number = number.to_string();
                let query = [("uploadId", id), ("partNumber", &number)];
                let (etag, md5) =
                    with_retries(|| self.upload(call(Method::PUT, &query), original, start, *piece)).await?;
                sums.update(md5);
                list += &element(
                    "Part",
                    text_element("PartNumber", &number) + &text_element("ETag", format!("\"{etag}\"")),
                );
                start += piece.0;
            }
            if keeps_etag && format!("{}-{}", hex::encode(sums.finalize()), pieces.len()) != original.etag {
                return Err(mismatch());
            }
            let complete = guard(call(Method::POST, &[("uploadId", id)]))?;
            self.client.document(complete, element("CompleteMultipartUpload", list).into()).await.map(drop)
        };
        let outcome = parts.await;
        if outcome.is_err()
            && let Err(error) = self.client.document(call(Method::DELETE, &[("uploadId", id)]), Bytes::new()).await
        {
            tracing::warn!(key = original.key, %error, "the upload of a failed import was not aborted");
        }
        outcome
    }

    /// Adds the source's headers, metadata, tags and protection.
    async fn describe(&self, mut call: Call, original: &Original<'_>, keeps_etag: bool) -> Result<Call> {
        for (name, value) in &original.headers {
            if STORED_HEADERS.contains(&name.as_str())
                || (name.as_str().starts_with("x-amz-meta-") && name != SOURCE_ETAG)
            {
                call.head.headers.append(name, value.clone());
            }
        }
        let tags = match header(&original.headers, "x-amz-tagging-count") {
            Some(count) if count == "0" => String::new(),
            Some(_) => self.remote.tags(original.key).await?,
            // Some servers send the count only with a GET.
            None => self.remote.unannounced_tags(original.key).await?,
        };
        if !tags.is_empty() {
            call = call.with("x-amz-tagging", &tags)?;
        }
        let call = self.destination.protect(call, &original.headers, self.client.time().earliest_ms())?;
        if keeps_etag && !self.destination.hides_etags { Ok(call) } else { call.with(SOURCE_ETAG, &original.etag) }
    }

    /// Streams one piece. Returns its ETag and the MD5 of the bytes.
    async fn upload(
        &self,
        mut call: Call,
        original: &Original<'_>,
        start: u64,
        (length, md5): Piece,
    ) -> Result<(String, [u8; 16])> {
        if let Some(md5) = md5 {
            call = call.with("content-md5", &STANDARD.encode(md5))?;
        }
        let bytes = match length {
            0 => futures::stream::empty().boxed(),
            _ => self.remote.read(original.key, None, &original.etag, original.range(start, length)).await?,
        };
        let seen = Arc::new(Mutex::new((Md5::new(), 0, None)));
        let state = Arc::clone(&seen);
        let observe = move |item: Result<Bytes>| {
            let (md5, count, failure) = &mut *state.lock().unwrap_or_else(PoisonError::into_inner);
            *count += item.as_ref().map_or(0, |bytes| bytes.len() as u64);
            item.inspect(|bytes| md5.update(bytes)).map_err(|error| {
                *failure = Some(error);
                incomplete()
            })
        };
        let outcome = self.client.upload(call, length, bytes.map(observe).boxed()).await;
        let (read, count, failure) = std::mem::take(&mut *seen.lock().unwrap_or_else(PoisonError::into_inner));
        let read: [u8; 16] = read.finalize().into();
        match outcome {
            Ok(etag) => Ok((etag, read)),
            Err(_) if count == length && md5.is_some_and(|expected| expected != read) => Err(mismatch()),
            Err(error) => Err(failure.unwrap_or(error)),
        }
    }
}

fn mismatch() -> Error {
    Error::damaged("the bytes from the source do not match its ETag or an earlier read")
}

impl Original<'_> {
    /// `None` for the whole object.
    fn range(&self, start: u64, length: u64) -> Option<(u64, u64)> {
        (length != self.size).then_some((start, length))
    }

    fn may_be_encrypted(&self) -> bool {
        self.headers.contains_key("x-amz-server-side-encryption")
    }
}
