//! CopyObject and UploadPartCopy.

use std::ops::Range;

use s3_http::{
    errors::{busy, condition_failed, invalid_argument, invalid_request, not_implemented, refuse, too_large},
    times::timestamp,
};
use s3_store::{
    StoreError,
    attributes::Attributes,
    blobs::{Freshness, Written},
    body::{Body, SINGLE_BYTES_MAX},
    buckets::Versioning,
    checksum::Algorithm,
    objects::{Actor, Part, Version, VersionId},
    storage::BEGINNINGS_MAX,
    timers::pause,
};
use s3s::{
    S3ErrorCode, S3Result,
    dto::{
        CopyObjectInput, CopyObjectOutput, CopyObjectResult, CopyPartResult, CopySource, ETag, UploadPartCopyInput,
        UploadPartCopyOutput,
    },
};

use super::{
    Service,
    conditions::{is_modified, write_condition},
    lookup::Found,
    objects::{Target, show_written, shown_scope},
};
use crate::{
    access::Subject,
    attributes::requested_attributes,
    checksum::{parse_algorithm, show_checksum},
    encryption::{self, Headers},
    errors::of_store,
    request::{EarlyReply, Request},
};

/// The key and version of a copy's source.
fn source_of(source: &CopySource) -> S3Result<(&str, Option<&str>)> {
    match source {
        CopySource::Bucket { key, version_id, .. } => Ok((key, version_id.as_deref().filter(|id| !id.is_empty()))),
        CopySource::AccessPoint { .. } | CopySource::Outpost { .. } => {
            Err(not_implemented("Access points are not supported."))
        }
    }
}

/// Whether a directive header says `REPLACE` rather than `COPY`.
fn replaces(request: &Request, directive: &str) -> S3Result<bool> {
    match request.head.header(directive).as_deref() {
        None | Some("COPY") => Ok(false),
        Some("REPLACE") => Ok(true),
        Some(other) => Err(invalid_argument(format!("Invalid {directive} `{other}`: expected COPY or REPLACE."))),
    }
}

/// Begins the reply when the client has waited too long. The headers must already describe the result.
async fn reply_early(request: &Request, source: &Found, target: &Target) -> S3Result<()> {
    let Some(silence) = request.exchange.silence_max else { return Ok(()) };
    pause(silence).await;
    let mut id = VersionId::Null;
    if target.part.is_none() {
        id = target.store.next_version_id(&target.key).await.map_err(of_store)?;
        let (size, modified_ms) = (source.version.size, target.store.storage.clock.now().now_ms());
        let version = Version { id, size, modified_ms, ..target.object.clone() };
        show_written(request, &target.store.bucket, &target.key, &version)?;
    } else {
        encryption::show(target.object.encryption.as_ref(), request)?;
    }
    if let Some(id) = source.shown_version() {
        request.set_reply_header("x-amz-copy-source-version-id", &id)?;
    }
    request
        .exchange
        .early_reply
        .set(EarlyReply { headers: request.take_reply_headers(), version: id })
        .map_err(|_| busy())
}

impl Service {
    /// Looks up the source and evaluates the `x-amz-copy-source-if-*` conditions.
    async fn find_source(&self, request: &Request, (key, id): (&str, Option<&str>)) -> S3Result<Found> {
        let found = self.find_version(request, Subject::Source, key, id, true).await?;
        encryption::check_customer(found.version.encryption.as_ref(), &request.head, Headers::CopySource)?;
        if is_modified(&request.head, "x-amz-copy-source-", &found.version)? {
            Ok(found)
        } else {
            Err(condition_failed())
        }
    }

    /// Copies a range of an object into new data. `None` when the source was replaced meanwhile.
    async fn copy_bytes(
        &self,
        request: &Request,
        (found, range): (&Found, Range<u64>),
        target: &Target,
        checksum: Option<Algorithm>,
    ) -> S3Result<Option<(Written, Part)>> {
        // An early reply describes the previous attempt, so the client must start the next one.
        if request.exchange.early_reply.initialized() {
            return Err(busy());
        }
        let length = range.end - range.start;
        self.reserve(request, length).await?;
        let envelope = found.version.encryption.as_ref();
        let key = encryption::open(envelope, &self.gateway.storage.keys, &request.head, Headers::CopySource).await?;
        let Some(bytes) = self.open(found, range, key.as_ref(), Freshness::Stored).await? else { return Ok(None) };
        let mut writing = std::pin::pin!(self.write_data(target, Body::of_object(bytes, length, checksum)));
        let written = tokio::select! {
            written = &mut writing => written,
            replied = reply_early(request, found, target) => {
                if let Err(error) = replied {
                    tracing::warn!(error = error.message(), "a long copy cannot begin its reply");
                }
                writing.await
            }
        };
        match written {
            Err(StoreError::Cluster(error)) if error.kind == client::ErrorKind::NotFound => Ok(None),
            written => written.map(Some).map_err(of_store),
        }
    }

    /// Whether a copy of an object onto itself can keep the stored data.
    async fn can_keep_data(&self, source: &Version, target: &Target) -> S3Result<bool> {
        let class = source.attributes.storage_class.as_deref();
        Ok(self.gateway.storage.bucket_again(&target.store.bucket).await.map_err(of_store)?.versioning()
            == Versioning::Never
            && !source.is_inline()
            && source.encryption.is_none()
            && target.object.encryption.is_none()
            && source.placement.pool == target.object.placement.pool
            && self.gateway.storage.pool_of(class).await.is_ok_and(|pool| pool == source.placement.pool))
    }

    pub(super) async fn copy(&self, request: &Request, input: CopyObjectInput) -> S3Result<CopyObjectOutput> {
        let head = &request.head;
        let source = source_of(&input.copy_source)?;
        let requested = requested_attributes(head, input.metadata)?;
        let replaces_metadata = replaces(request, "x-amz-metadata-directive")?;
        let replaces_tags = replaces(request, "x-amz-tagging-directive")?;
        let algorithm = head.header("x-amz-checksum-algorithm").as_deref().map(parse_algorithm).transpose()?;
        let mut condition = write_condition(head)?;
        let mut target =
            self.new_object(Some(request), &self.bucket(request).await?, &input.key, requested.clone()).await?;
        let changes_attributes = replaces_metadata
            || replaces_tags
            || algorithm.is_some()
            || requested.website_redirect.is_some()
            || head.header("x-amz-storage-class").is_some()
            || encryption::is_requested(head)
            || target.object.encryption.is_some();
        for _ in 0..BEGINNINGS_MAX {
            let found = self.find_source(request, source).await?;
            let old = &found.version;
            let is_onto_itself = found.bucket.id == target.store.bucket.id && source == (input.key.as_str(), None);
            if old.size > SINGLE_BYTES_MAX {
                return Err(invalid_request("The source is larger than 5 GiB. Copy it in parts, with UploadPartCopy."));
            }
            if is_onto_itself && !changes_attributes && old.encryption.is_none() {
                return Err(invalid_request(
                    "A copy of an object onto itself must change its metadata, storage class or encryption.",
                ));
            }
            let mut attributes = Attributes {
                // These two are never inherited from the source.
                storage_class: requested.storage_class.clone(),
                website_redirect: requested.website_redirect.clone(),
                checksum: old.attributes.checksum.clone(),
                part_sizes: old.attributes.part_sizes.clone(),
                ..if replaces_metadata { &requested } else { &old.attributes }.clone()
            };
            attributes
                .extension
                .tags
                .clone_from(&if replaces_tags { &requested } else { &old.attributes }.extension.tags);
            target.object.attributes = attributes;
            let inherited = old.attributes.checksum.as_ref().map(|checksum| checksum.algorithm);
            let algorithm = algorithm.or(inherited);
            // A copy onto itself must not bring back data that a concurrent request replaced or deleted.
            condition.unchanged = is_onto_itself.then(|| old.guard.clone());
            let (written, version) =
                if is_onto_itself && algorithm == inherited && self.can_keep_data(old, &target).await? {
                    let Version { access, lock, attributes, .. } = target.object.clone();
                    (None, Version { access, lock, attributes, ..old.clone() })
                } else {
                    // The copy is not a multipart object even if the source is.
                    let Some((written, part)) =
                        self.copy_bytes(request, (&found, 0..old.size), &target, algorithm).await?
                    else {
                        continue;
                    };
                    (Some(written), target.object_of(part))
                };
            condition.announced_id = request.exchange.early_reply.get().map(|early| early.version);
            let cause: (&dyn Actor, _) = (request, "ObjectCreated:Copy");
            let Some(version) = self.commit(&target, version, &condition, written, cause).await? else { continue };
            show_written(request, &target.store.bucket, &target.key, &version)?;
            let mut result = CopyObjectResult {
                e_tag: Some(ETag::Strong(version.etag)),
                last_modified: Some(timestamp(version.modified_ms)),
                checksum_type: shown_scope(version.attributes.checksum.as_ref()),
                ..CopyObjectResult::default()
            };
            show_checksum!(result, &version.attributes.checksum);
            let (copy_object_result, copy_source_version_id) = (Some(result), found.shown_version());
            return Ok(CopyObjectOutput { copy_object_result, copy_source_version_id, ..CopyObjectOutput::default() });
        }
        Err(busy())
    }

    pub(super) async fn copy_part(
        &self,
        request: &Request,
        input: UploadPartCopyInput,
    ) -> S3Result<UploadPartCopyOutput> {
        let source = source_of(&input.copy_source)?;
        let (target, checksum) = self.part_target(request, &input.key, &input.upload_id, input.part_number).await?;
        for _ in 0..BEGINNINGS_MAX {
            let found = self.find_source(request, source).await?;
            let range = copy_range(input.copy_source_range.as_deref(), found.version.size)?;
            if range.end - range.start > SINGLE_BYTES_MAX {
                return Err(too_large());
            }
            let algorithm = checksum.map(|(algorithm, _)| algorithm);
            let Some((written, part)) = self.copy_bytes(request, (&found, range), &target, algorithm).await? else {
                continue;
            };
            self.commit_part(request, &target, written, &part).await?;
            let mut result = CopyPartResult {
                e_tag: Some(ETag::Strong(part.etag)),
                last_modified: Some(timestamp(part.modified_ms)),
                ..CopyPartResult::default()
            };
            show_checksum!(result, &part.checksum);
            let (copy_part_result, copy_source_version_id) = (Some(result), found.shown_version());
            return Ok(UploadPartCopyOutput { copy_part_result, copy_source_version_id, ..Default::default() });
        }
        Err(busy())
    }
}

/// `bytes=FIRST-LAST`, both within the source.
fn copy_range(text: Option<&str>, size: u64) -> S3Result<Range<u64>> {
    let Some(text) = text else { return Ok(0..size) };
    let wrong = || invalid_argument("The x-amz-copy-source-range value must be of the form bytes=first-last.");
    let (first, last) = text.strip_prefix("bytes=").and_then(|range| range.split_once('-')).ok_or_else(wrong)?;
    let number = |digits: &str| digits.parse::<u64>().map_err(|_| wrong());
    let (first, last) = (number(first)?, number(last)?);
    if first > last || last >= size {
        let sentence = "The specified copy range is not within the source object.";
        return Err(refuse(S3ErrorCode::InvalidRange, sentence));
    }
    Ok(first..last + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_ranges_are_whole_and_within() {
        assert_eq!(copy_range(None, 5).unwrap(), 0..5);
        assert_eq!(copy_range(Some("bytes=1-4"), 5).unwrap(), 1..5);
        for wrong in ["bytes=1-5", "bytes=3-2", "bytes=-3", "bytes=1-", "1-2", "bytes=a-b"] {
            assert!(copy_range(Some(wrong), 5).is_err(), "{wrong}");
        }
    }
}
