//! GetObject, HeadObject and GetObjectAttributes.

use std::ops::Range;

use bytes::Bytes;
use client::{
    ErrorKind, Result,
    classes::s3_index::{Content, Data, decode},
};
use futures::{StreamExt, stream, stream::BoxStream};
use hyper::StatusCode;
use s3s::{
    S3Error, S3ErrorCode, S3Result,
    dto::{
        self, ETag, GetObjectAttributesInput, GetObjectAttributesOutput, GetObjectAttributesParts, GetObjectInput,
        GetObjectOutput, HeadObjectInput, HeadObjectOutput, ObjectPart,
    },
};

use super::{
    Service,
    conditions::{is_modified, range_applies},
    listings::page_size,
    objects::shown_scope,
    outgoing::outgoing,
};
use crate::{
    attributes::{Attributes, PartAttributes, STORED_HEADERS},
    buckets::Bucket,
    checksum::{Checksum, show_checksum},
    errors::{custom, internal_error, invalid_argument, no_such_key, of_cluster, refuse},
    gateway::{BEGINNINGS_MAX, busy},
    parameters::check_version,
    request::Request,
    times::{format_http_date, seconds, timestamp},
};

/// An object's index entry, with its attributes decoded.
pub(super) struct Found {
    pub bucket: Bucket,
    pub entry: Content,
    pub attributes: Attributes,
}

/// The range or part that a read asks for.
#[derive(Debug, Clone, Default)]
struct Wanted {
    range: Option<dto::Range>,
    part: Option<i32>,
}

/// The selected bytes, with the headers that describe them.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Section {
    range: Range<u64>,
    content_range: Option<String>,
    parts: Option<i32>,
    /// The selected part's position in the object, from 0.
    part: Option<usize>,
}

impl Wanted {
    fn section(&self, size: u64, attributes: &Attributes) -> S3Result<Section> {
        let shown = |range: &Range<u64>| format!("bytes {}-{}/{size}", range.start, range.end.saturating_sub(1));
        if let Some(number) = self.part {
            if self.range.is_some() {
                let sentence = "Cannot specify both Range header and partNumber query parameter";
                return Err(refuse(S3ErrorCode::InvalidRequest, sentence));
            }
            let sizes = if attributes.part_sizes.is_empty() { &[size][..] } else { &attributes.part_sizes };
            let wrong = || {
                custom(
                    "InvalidPartNumber",
                    StatusCode::RANGE_NOT_SATISFIABLE,
                    "The object has no part with this number.",
                )
            };
            let before = usize::try_from(number).ok().and_then(|number| number.checked_sub(1)).ok_or_else(wrong)?;
            let length = *sizes.get(before).ok_or_else(wrong)?;
            let start: u64 = sizes[..before].iter().sum();
            let range = start..start + length;
            let parts = (!attributes.part_sizes.is_empty()).then(|| i32::try_from(sizes.len()).unwrap_or(i32::MAX));
            let content_range = (length > 0).then(|| shown(&range));
            return Ok(Section { range, content_range, parts, part: Some(before) });
        }
        match &self.range {
            None => Ok(Section { range: 0..size, content_range: None, parts: None, part: None }),
            Some(range) => {
                let range = range.check(size).map_err(|error| {
                    let mut error = S3Error::from(error);
                    error.set_message("The requested range is not satisfiable");
                    error
                })?;
                if range.is_empty() {
                    return Err(refuse(S3ErrorCode::InvalidRange, "The requested range is not satisfiable"));
                }
                Ok(Section { content_range: Some(shown(&range)), range, parts: None, part: None })
            }
        }
    }
}

impl Service {
    pub(super) async fn find(&self, request: &Request, bucket: &str, key: &str) -> S3Result<Found> {
        let (bucket, entry) = self.gateway.entry(bucket, &request.user.name, key.as_bytes()).await?;
        let entry = entry.ok_or_else(no_such_key)?;
        let attributes = Attributes::from_bytes(&entry.attributes)?;
        Ok(Found { bucket, entry, attributes })
    }

    /// Starts reading an object. Returns `None` if its data has been removed since the lookup; the first bytes are read
    /// here, so that the caller can still look the key up again.
    pub(super) async fn open(
        &self,
        found: &Found,
        key: &str,
        range: Range<u64>,
    ) -> S3Result<Option<BoxStream<'static, Result<Bytes>>>> {
        let index = self.gateway.buckets.index(&found.bucket);
        let opened = self.gateway.blobs.read_object(&index, key.as_bytes(), found.entry.data, range.clone()).await;
        let mut bytes = match opened {
            Err(error) if error.kind == ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(of_cluster)?,
        };
        if range.is_empty() {
            return Ok(Some(stream::empty().boxed()));
        }
        match bytes.next().await {
            Some(Err(error)) if error.kind == ErrorKind::NotFound => Ok(None),
            Some(Err(error)) => Err(of_cluster(error)),
            Some(Ok(first)) if first.len() as u64 == range.end - range.start => {
                Ok(Some(stream::iter([Ok(first)]).boxed()))
            }
            Some(Ok(first)) => Ok(Some(stream::iter([Ok(first)]).chain(bytes).boxed())),
            None => Ok(None),
        }
    }

    pub(super) async fn read(&self, request: &Request, input: GetObjectInput) -> S3Result<GetObjectOutput> {
        check_version(input.version_id.as_deref())?;
        let mut missed = None;
        for _ in 0..BEGINNINGS_MAX {
            let found = self.find(request, &input.bucket, &input.key).await?;
            let section = select(request, &found, Wanted { range: input.range, part: input.part_number })?;
            let Some(bytes) = self.open(&found, &input.key, section.range.clone()).await? else {
                if missed.replace(found.entry.data) == Some(found.entry.data) {
                    tracing::error!(bucket = input.bucket, key = input.key, "a listed object has no data");
                    return Err(internal_error());
                }
                continue;
            };
            let length = section.range.end - section.range.start;
            let checksum = self.shown_checksum(request, &found, &input.key, &section).await?;
            set_headers(request, &found, &section)?;
            self.gateway.metrics.sent.add(length);
            let mut output = GetObjectOutput {
                body: Some(outgoing(bytes, length)),
                content_length: i64::try_from(length).ok(),
                content_range: section.content_range,
                metadata: found.attributes.metadata(),
                checksum_type: shown_scope(checksum.as_ref()),
                ..GetObjectOutput::default()
            };
            show_checksum!(output, checksum);
            return Ok(output);
        }
        Err(busy())
    }

    pub(super) async fn stat(&self, request: &Request, input: HeadObjectInput) -> S3Result<HeadObjectOutput> {
        check_version(input.version_id.as_deref())?;
        let found = self.find(request, &input.bucket, &input.key).await?;
        let section = select(request, &found, Wanted { range: input.range, part: input.part_number })?;
        let checksum = self.shown_checksum(request, &found, &input.key, &section).await?;
        set_headers(request, &found, &section)?;
        let mut output = HeadObjectOutput {
            content_length: i64::try_from(section.range.end - section.range.start).ok(),
            content_range: section.content_range,
            metadata: found.attributes.metadata(),
            checksum_type: shown_scope(checksum.as_ref()),
            ..HeadObjectOutput::default()
        };
        show_checksum!(output, checksum);
        Ok(output)
    }

    /// The checksum of the reply's bytes, if the client asks for it and they are the whole object or one part.
    async fn shown_checksum(
        &self,
        request: &Request,
        found: &Found,
        key: &str,
        section: &Section,
    ) -> S3Result<Option<Checksum>> {
        let Some(mode) = request.head.header("x-amz-checksum-mode") else { return Ok(None) };
        if !mode.eq_ignore_ascii_case("ENABLED") {
            return Err(invalid_argument(format!("Invalid x-amz-checksum-mode `{mode}`: expected ENABLED.")));
        }
        let Some(object) = &found.attributes.checksum else { return Ok(None) };
        let (Data::Parts { upload, count }, Some(position)) = (found.entry.data, section.part) else {
            return Ok((section.range == (0..found.entry.size)).then(|| object.clone()));
        };
        let parts =
            self.gateway.buckets.index(&found.bucket).all_parts(key.as_bytes(), upload).await.map_err(of_cluster)?;
        // Parts are missing if the object has been replaced and collected meanwhile.
        let (_, part) = parts.get(position).filter(|_| parts.len() == usize::from(count)).ok_or_else(busy)?;
        let PartAttributes { checksum } = decode(&part.attributes).map_err(of_cluster)?;
        // The checksum type describes the object, also in a reply for one part.
        Ok(checksum.map(|checksum| Checksum { scope: object.scope, ..checksum }))
    }

    pub(super) async fn read_attributes(
        &self,
        request: &Request,
        input: GetObjectAttributesInput,
    ) -> S3Result<GetObjectAttributesOutput> {
        check_version(input.version_id.as_deref())?;
        let found = self.find(request, &input.bucket, &input.key).await?;
        let mut output = GetObjectAttributesOutput {
            last_modified: Some(timestamp(found.entry.modified_ms)),
            ..GetObjectAttributesOutput::default()
        };
        let names = request.head.header("x-amz-object-attributes").unwrap_or_default();
        for name in names.split(',').map(str::trim).collect::<std::collections::BTreeSet<_>>() {
            match name {
                "ETag" => output.e_tag = Some(ETag::Strong(found.entry.etag.clone())),
                "ObjectSize" => output.object_size = i64::try_from(found.entry.size).ok(),
                "StorageClass" => output.storage_class = Some(found.attributes.storage_class_name().into()),
                "ObjectParts" => output.object_parts = self.object_parts(&found, &input).await?,
                "Checksum" => {
                    let Some(stored) = &found.attributes.checksum else { continue };
                    let mut shown = dto::Checksum { checksum_type: shown_scope(Some(stored)), ..Default::default() };
                    show_checksum!(shown, Some(Checksum { value: stored.digest().to_owned(), ..*stored }));
                    output.checksum = Some(shown);
                }
                _ => {
                    return Err(invalid_argument(format!(
                        "Invalid object attribute `{name}`: expected ETag, Checksum, ObjectParts, StorageClass or \
                         ObjectSize."
                    )));
                }
            }
        }
        Ok(output)
    }

    /// The parts of a completed multipart upload, numbered from 1 as for GetObject's `partNumber`.
    async fn object_parts(
        &self,
        found: &Found,
        input: &GetObjectAttributesInput,
    ) -> S3Result<Option<GetObjectAttributesParts>> {
        let Data::Parts { upload, count } = found.entry.data else { return Ok(None) };
        let limit = page_size(input.max_parts)?;
        let marker = input.part_number_marker.unwrap_or(0);
        let skipped = usize::try_from(marker).map_err(|_| invalid_argument("The part number marker is negative."))?;
        let index = self.gateway.buckets.index(&found.bucket);
        let stored = index.all_parts(input.key.as_bytes(), upload).await.map_err(of_cluster)?;
        if stored.len() != usize::from(count) {
            return Err(busy());
        }
        let mut parts = Vec::new();
        for (number, (_, part)) in (1..).zip(stored).skip(skipped).take(limit as usize) {
            let attributes: PartAttributes = decode(&part.attributes).map_err(of_cluster)?;
            let size = i64::try_from(part.size).ok();
            let mut shown = ObjectPart { part_number: Some(number), size, ..ObjectPart::default() };
            show_checksum!(shown, &attributes.checksum);
            parts.push(shown);
        }
        let last = parts.last().and_then(|part| part.part_number).unwrap_or(marker);
        Ok(Some(GetObjectAttributesParts {
            is_truncated: Some(last < i32::from(count)),
            max_parts: i32::try_from(limit).ok(),
            next_part_number_marker: Some(last),
            part_number_marker: Some(marker),
            parts: Some(parts),
            total_parts_count: Some(count.into()),
        }))
    }
}

/// Evaluates the request's conditions and its range.
fn select(request: &Request, found: &Found, mut wanted: Wanted) -> S3Result<Section> {
    if !is_modified(&request.head, "", &found.entry)? {
        set_cache_headers(request, found)?;
        return Err(S3Error::new(S3ErrorCode::NotModified));
    }
    wanted.range = wanted.range.filter(|_| range_applies(&request.head, &found.entry));
    let section = wanted.section(found.entry.size, &found.attributes);
    if section.as_ref().is_err_and(|error| *error.code() == S3ErrorCode::InvalidRange) {
        request.set_reply_header("content-range", &format!("bytes */{}", found.entry.size))?;
    }
    section
}

/// The object's stored headers, each replaced by its `response-*` query parameter if there is one.
fn stored_headers(request: &Request, found: &Found) -> Vec<(&'static str, String)> {
    let replaced = |name: &'static str| Some((name, request.head.parameter(&format!("response-{name}"))?.to_owned()));
    found.attributes.headers().chain(STORED_HEADERS.into_iter().filter_map(replaced)).collect()
}

/// The headers that a reply has even when it is `304 Not Modified`.
fn set_cache_headers(request: &Request, found: &Found) -> S3Result<()> {
    let modified = format_http_date(seconds(found.entry.modified_ms)).map(|date| ("last-modified", date));
    let mut headers = stored_headers(request, found);
    headers.retain(|(name, _)| matches!(*name, "cache-control" | "expires"));
    headers.extend([("etag", format!("\"{}\"", found.entry.etag))].into_iter().chain(modified));
    headers.iter().try_for_each(|(name, value)| request.set_reply_header(name, value))
}

fn set_headers(request: &Request, found: &Found, section: &Section) -> S3Result<()> {
    let tags = found.attributes.extension.tags.len();
    let mut headers = stored_headers(request, found);
    headers.push(("accept-ranges", "bytes".to_owned()));
    headers.extend(found.attributes.storage_class.clone().map(|class| ("x-amz-storage-class", class)));
    headers.extend(section.parts.map(|count| ("x-amz-mp-parts-count", count.to_string())));
    headers.extend((tags > 0).then(|| ("x-amz-tagging-count", tags.to_string())));
    // The stored headers would also describe the error document if a `response-*` value were invalid.
    let outcome = headers.iter().try_for_each(|(name, value)| request.set_reply_header(name, value));
    outcome.and_then(|()| set_cache_headers(request, found)).inspect_err(|_| drop(request.take_reply_headers()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sections_are_cut_as_asked() {
        let plain = Attributes::default();
        let parts = Attributes { part_sizes: vec![5, 3], ..Attributes::default() };
        let range = |text: &str| Wanted { range: Some(dto::Range::parse(text).unwrap()), part: None };
        let part = |number| Wanted { range: None, part: Some(number) };
        let section = |wanted: &Wanted, attributes: &Attributes| wanted.section(8, attributes);
        assert_eq!(section(&Wanted::default(), &plain).unwrap().range, 0..8);
        let some = section(&range("bytes=2-100"), &plain).unwrap();
        assert_eq!((some.range, some.content_range.as_deref()), (2..8, Some("bytes 2-7/8")));
        assert_eq!(section(&range("bytes=-3"), &plain).unwrap().range, 5..8);
        assert_eq!(*section(&range("bytes=8-"), &plain).unwrap_err().code(), S3ErrorCode::InvalidRange);
        let second = section(&part(2), &parts).unwrap();
        assert_eq!((second.range, second.parts), (5..8, Some(2)));
        assert_eq!(section(&part(1), &plain).unwrap().range, 0..8);
        assert!(section(&part(3), &parts).is_err() && section(&part(0), &parts).is_err());
    }
}
