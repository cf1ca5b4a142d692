//! GetObject, HeadObject and GetObjectAttributes.

use std::ops::Range;

use client::classes::s3_index::Data;
use hyper::StatusCode;
use s3_http::{
    errors::{busy, custom, internal_error, invalid_argument, refuse},
    times::{format_http_date, seconds, timestamp},
};
use s3_store::{attributes::Attributes, blobs::Freshness, checksum::Checksum, storage::BEGINNINGS_MAX};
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
    lookup::Found,
    objects::{show_expiry, shown_scope},
    outgoing::outgoing,
};
use crate::{
    access::Subject,
    attributes::{STORED_HEADERS, headers_of, metadata_of},
    checksum::show_checksum,
    encryption::{self, Headers},
    errors::{of_cluster, of_store},
    lock::show_lock,
    request::Request,
};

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
    /// Finds the version that a read names, and checks that the request has its key if that is the customer's.
    async fn find_readable(&self, request: &Request, key: &str, id: Option<&str>, with_data: bool) -> S3Result<Found> {
        let found = self.find_version(request, Subject::Target, key, id, with_data).await?;
        encryption::check_read(&request.head)?;
        encryption::check_customer(found.version.encryption.as_ref(), &request.head, Headers::Target)?;
        Ok(found)
    }

    pub(super) async fn read(&self, request: &Request, input: GetObjectInput) -> S3Result<GetObjectOutput> {
        let mut missed = None;
        for _ in 0..BEGINNINGS_MAX {
            let found = self.find_readable(request, &input.key, input.version_id.as_deref(), true).await?;
            let section = select(request, &found, Wanted { range: input.range, part: input.part_number })?;
            let envelope = found.version.encryption.as_ref();
            let key = encryption::open(envelope, &self.gateway.storage.keys, &request.head, Headers::Target).await?;
            let Some(bytes) = self.open(&found, section.range.clone(), key.as_ref(), Freshness::Cached).await? else {
                if missed.replace(found.version.data) == Some(found.version.data) {
                    tracing::error!(bucket = input.bucket, key = input.key, "a listed object has no data");
                    return Err(internal_error());
                }
                continue;
            };
            let length = section.range.end - section.range.start;
            let checksum = self.shown_checksum(request, &found, &section).await?;
            set_headers(request, &found, &section)?;
            self.gateway.metrics.sent.add(length);
            let mut output = GetObjectOutput {
                body: Some(outgoing(bytes, length)),
                content_length: i64::try_from(length).ok(),
                content_range: section.content_range,
                metadata: metadata_of(&found.version.attributes),
                checksum_type: shown_scope(checksum.as_ref()),
                ..GetObjectOutput::default()
            };
            show_checksum!(output, checksum);
            return Ok(output);
        }
        Err(busy())
    }

    pub(super) async fn stat(&self, request: &Request, input: HeadObjectInput) -> S3Result<HeadObjectOutput> {
        let found = self.find_readable(request, &input.key, input.version_id.as_deref(), false).await?;
        let section = select(request, &found, Wanted { range: input.range, part: input.part_number })?;
        let checksum = self.shown_checksum(request, &found, &section).await?;
        set_headers(request, &found, &section)?;
        let mut output = HeadObjectOutput {
            content_length: i64::try_from(section.range.end - section.range.start).ok(),
            content_range: section.content_range,
            metadata: metadata_of(&found.version.attributes),
            checksum_type: shown_scope(checksum.as_ref()),
            ..HeadObjectOutput::default()
        };
        show_checksum!(output, checksum);
        Ok(output)
    }

    /// The checksum of the reply's bytes, if the client asks for it and they are the whole object or one part.
    async fn shown_checksum(&self, request: &Request, found: &Found, section: &Section) -> S3Result<Option<Checksum>> {
        let Some(mode) = request.head.header("x-amz-checksum-mode") else { return Ok(None) };
        if !mode.eq_ignore_ascii_case("ENABLED") {
            return Err(invalid_argument(format!("Invalid x-amz-checksum-mode `{mode}`: expected ENABLED.")));
        }
        let Some(object) = &found.version.attributes.checksum else { return Ok(None) };
        let (Data::Parts { .. }, Some(position)) = (found.version.data, section.part) else {
            return Ok((section.range == (0..found.version.size)).then(|| object.clone()));
        };
        // Parts are missing if the object has been replaced and collected meanwhile.
        let parts = found.store.parts_of(&found.key, &found.version).await.map_err(of_store)?;
        let checksum = parts.and_then(|parts| parts.into_iter().nth(position)).ok_or_else(busy)?.checksum;
        // The checksum type describes the object, also in a reply for one part.
        Ok(checksum.map(|checksum| Checksum { scope: object.scope, ..checksum }))
    }

    pub(super) async fn read_attributes(
        &self,
        request: &Request,
        input: GetObjectAttributesInput,
    ) -> S3Result<GetObjectAttributesOutput> {
        let found = self.find_readable(request, &input.key, input.version_id.as_deref(), false).await?;
        let mut output = GetObjectAttributesOutput {
            last_modified: Some(timestamp(found.version.modified_ms)),
            version_id: found.shown_version(),
            ..GetObjectAttributesOutput::default()
        };
        let names = request.head.header("x-amz-object-attributes").unwrap_or_default();
        for name in names.split(',').map(str::trim).collect::<std::collections::BTreeSet<_>>() {
            match name {
                "ETag" => output.e_tag = Some(ETag::Strong(found.version.etag.clone())),
                "ObjectSize" => output.object_size = i64::try_from(found.version.size).ok(),
                "StorageClass" => output.storage_class = Some(found.version.attributes.storage_class_name().into()),
                "ObjectParts" => output.object_parts = self.object_parts(&found, &input).await?,
                "Checksum" => {
                    let Some(stored) = &found.version.attributes.checksum else { continue };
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
        let Data::Parts { count, .. } = found.version.data else { return Ok(None) };
        let limit = page_size(input.max_parts)?;
        let marker = input.part_number_marker.unwrap_or(0);
        let skipped = usize::try_from(marker).map_err(|_| invalid_argument("The part number marker is negative."))?;
        let stored = found.store.parts_of(&found.key, &found.version).await.map_err(of_store)?.ok_or_else(busy)?;
        let mut parts = Vec::new();
        for (number, part) in (1..).zip(stored).skip(skipped).take(limit as usize) {
            let size = i64::try_from(part.size).ok();
            let mut shown = ObjectPart { part_number: Some(number), size, ..ObjectPart::default() };
            show_checksum!(shown, &part.checksum);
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
    if !is_modified(&request.head, "", &found.version)? {
        set_cache_headers(request, found)?;
        return Err(S3Error::new(S3ErrorCode::NotModified));
    }
    wanted.range = wanted.range.filter(|_| range_applies(&request.head, &found.version));
    let section = wanted.section(found.version.size, &found.version.attributes);
    if section.as_ref().is_err_and(|error| *error.code() == S3ErrorCode::InvalidRange) {
        request.set_reply_header("content-range", &format!("bytes */{}", found.version.size))?;
    }
    section
}

/// The object's stored headers, each replaced by its `response-*` query parameter if there is one.
fn stored_headers(request: &Request, found: &Found) -> Vec<(&'static str, String)> {
    let replaced = |name: &'static str| Some((name, request.head.parameter(&format!("response-{name}"))?.to_owned()));
    headers_of(&found.version.attributes).chain(STORED_HEADERS.into_iter().filter_map(replaced)).collect()
}

/// The headers that a reply has even when it is `304 Not Modified`.
fn set_cache_headers(request: &Request, found: &Found) -> S3Result<()> {
    let modified = format_http_date(seconds(found.version.modified_ms)).map(|date| ("last-modified", date));
    let mut headers = stored_headers(request, found);
    headers.retain(|(name, _)| matches!(*name, "cache-control" | "expires"));
    headers.extend([("etag", format!("\"{}\"", found.version.etag))].into_iter().chain(modified));
    headers.extend(found.shown_version().map(|id| ("x-amz-version-id", id)));
    headers.iter().try_for_each(|(name, value)| request.set_reply_header(name, value))
}

fn set_headers(request: &Request, found: &Found, section: &Section) -> S3Result<()> {
    let tags = &found.version.attributes.extension.tags;
    let mut headers = stored_headers(request, found);
    headers.push(("accept-ranges", "bytes".to_owned()));
    headers.extend(found.version.attributes.storage_class.clone().map(|class| ("x-amz-storage-class", class)));
    headers.extend(section.parts.map(|count| ("x-amz-mp-parts-count", count.to_string())));
    if !tags.is_empty() && request.may("s3:GetObjectTagging") {
        headers.push(("x-amz-tagging-count", tags.len().to_string()));
        // MinIO's client asks for the tags in order to copy them.
        let is_asked_for = request.head.headers.contains_key("x-amz-tagging-directive");
        headers.extend(is_asked_for.then(|| ("x-amz-tagging", s3_http::tags::to_header(tags))));
    }
    let status = found.version.replication_status(&found.key, found.bucket.replication().map_err(of_cluster)?);
    headers.extend(status.map(|status| ("x-amz-replication-status", status.to_owned())));
    // The stored headers would also describe the error document if a `response-*` value were invalid.
    let outcome = headers.iter().try_for_each(|(name, value)| request.set_reply_header(name, value));
    outcome.and_then(|()| set_cache_headers(request, found)).inspect_err(|_| drop(request.take_reply_headers()))?;
    if request.head.parameter("versionId").is_none_or(str::is_empty) {
        show_expiry(request, &found.bucket, &found.key, &found.version)?;
    }
    show_lock(&found.version.lock, request)?;
    encryption::show(found.version.encryption.as_ref(), request)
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
