//! CopyObject and UploadPartCopy.

use std::ops::Range;

use client::classes::s3_index::{Change, Condition, Content, Outcome};
use s3s::{
    S3ErrorCode, S3Result,
    dto::{
        CopyObjectInput, CopyObjectOutput, CopyObjectResult, CopyPartResult, CopySource, ETag, UploadPartCopyInput,
        UploadPartCopyOutput,
    },
};
use telemetry::clock::wall_clock_milliseconds;

use super::{
    Service,
    conditions::{is_modified, write_condition},
    objects::{check_key, content, refusal_of, shown_scope},
    reads::Found,
};
use crate::{
    attributes::Attributes,
    blobs::{Owner, Place, Written},
    body::{Body, BodyError, Digests, SINGLE_BYTES_MAX, too_large},
    buckets::Bucket,
    checksum::{Algorithm, Claim, show_checksum},
    errors::{condition_failed, invalid_argument, invalid_request, not_implemented, of_body, of_cluster, refuse},
    gateway::{BEGINNINGS_MAX, busy},
    parameters::{check_acl, check_version},
    request::Request,
    times::timestamp,
};

/// The bucket and key of a copy's source.
fn source_of(source: &CopySource) -> S3Result<(&str, &str)> {
    match source {
        CopySource::Bucket { bucket, key, version_id } => {
            check_version(version_id.as_deref()).map(|()| (&**bucket, &**key))
        }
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

/// The destination of CopyObject.
struct Destination<'a> {
    bucket: Bucket,
    key: &'a [u8],
    condition: Condition,
}

impl Service {
    /// Looks up the source and evaluates the `x-amz-copy-source-if-*` conditions.
    async fn find_source(&self, request: &Request, (bucket, key): (&str, &str)) -> S3Result<Found> {
        let found = self.find(request, bucket, key).await?;
        if is_modified(&request.head, "x-amz-copy-source-", &found.entry)? {
            Ok(found)
        } else {
            Err(condition_failed())
        }
    }

    /// Copies a range of an object into new data. `None` when the source was replaced meanwhile.
    async fn copy_bytes(
        &self,
        found: &Found,
        key: &str,
        range: Range<u64>,
        owner: &Owner,
        checksum: Option<Algorithm>,
    ) -> S3Result<Option<(Written, Digests)>> {
        let length = range.end - range.start;
        let Some(bytes) = self.open(found, key, range).await? else { return Ok(None) };
        let mut body = Body::of_object(bytes, length, checksum);
        match self.gateway.blobs.write(owner, &mut body).await {
            Ok(written) => Ok(Some((written, body.finish(&Claim::default())?))),
            Err(BodyError::Cluster(error)) if error.kind == client::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(of_body(error)),
        }
    }

    pub(super) async fn copy(&self, request: &Request, input: CopyObjectInput) -> S3Result<CopyObjectOutput> {
        let head = &request.head;
        check_key(&input.key)?;
        check_acl(head)?;
        let source = source_of(&input.copy_source)?;
        let requested = Attributes::of_request(head, input.metadata)?;
        let replaces_metadata = replaces(request, "x-amz-metadata-directive")?;
        let replaces_tags = replaces(request, "x-amz-tagging-directive")?;
        let algorithm = head.header("x-amz-checksum-algorithm").as_deref().map(Algorithm::parse).transpose()?;
        let is_onto_itself = source == (input.bucket.as_str(), input.key.as_str());
        let changes_attributes = replaces_metadata
            || replaces_tags
            || algorithm.is_some()
            || requested.website_redirect.is_some()
            || head.header("x-amz-storage-class").is_some();
        let condition = write_condition(head)?;
        let bucket = self.gateway.bucket(&input.bucket, &request.user.name).await?;
        let mut destination = Destination { bucket, key: input.key.as_bytes(), condition };
        for _ in 0..BEGINNINGS_MAX {
            let found = self.find_source(request, source).await?;
            if found.entry.size > SINGLE_BYTES_MAX {
                return Err(invalid_request("The source is larger than 5 GiB. Copy it in parts, with UploadPartCopy."));
            }
            if is_onto_itself && !changes_attributes {
                return Err(invalid_request(
                    "A copy of an object onto itself must change its metadata or storage class.",
                ));
            }
            let mut attributes = Attributes {
                // These two are never inherited from the source.
                storage_class: requested.storage_class.clone(),
                website_redirect: requested.website_redirect.clone(),
                checksum: found.attributes.checksum.clone(),
                part_sizes: found.attributes.part_sizes.clone(),
                ..if replaces_metadata { &requested } else { &found.attributes }.clone()
            };
            attributes
                .extension
                .tags
                .clone_from(&if replaces_tags { &requested } else { &found.attributes }.extension.tags);
            let inherited = found.attributes.checksum.as_ref().map(|checksum| checksum.algorithm);
            let algorithm = algorithm.or(inherited);
            // A copy onto itself must not bring back data that a concurrent request replaced or deleted.
            destination.condition.same_data = is_onto_itself.then_some(found.entry.data);
            let copied = if is_onto_itself && algorithm == inherited {
                self.copy_in_place(&found, &destination, &attributes).await?
            } else {
                self.copy_data(&found, source.1, &destination, &mut attributes, algorithm).await?
            };
            let Some(entry) = copied else { continue };
            let mut result = CopyObjectResult {
                e_tag: Some(ETag::Strong(entry.etag)),
                last_modified: Some(timestamp(entry.modified_ms)),
                checksum_type: shown_scope(attributes.checksum.as_ref()),
                ..CopyObjectResult::default()
            };
            show_checksum!(result, &attributes.checksum);
            return Ok(CopyObjectOutput { copy_object_result: Some(result), ..CopyObjectOutput::default() });
        }
        Err(busy())
    }

    /// Changes only the attributes. `None` when the object was changed meanwhile.
    async fn copy_in_place(
        &self,
        found: &Found,
        to: &Destination<'_>,
        attributes: &Attributes,
    ) -> S3Result<Option<Content>> {
        let entry = Content {
            modified_ms: wall_clock_milliseconds(),
            attributes: attributes.to_bytes(),
            ..found.entry.clone()
        };
        let index = self.gateway.buckets.index(&found.bucket);
        match index.update(to.key, &found.entry, entry.clone(), to.condition.clone()).await.map_err(of_cluster)? {
            Outcome::Done => Ok(Some(entry)),
            Outcome::Changed => Ok(None),
            outcome => Err(refusal_of(&outcome)),
        }
    }

    /// Writes a new object, which is not a multipart object even if the source is. Updates `attributes` accordingly.
    async fn copy_data(
        &self,
        found: &Found,
        source_key: &str,
        to: &Destination<'_>,
        attributes: &mut Attributes,
        algorithm: Option<Algorithm>,
    ) -> S3Result<Option<Content>> {
        let owner = self.owner(&to.bucket, to.key, Place::Entry(to.key.to_vec()));
        let copied = self.copy_bytes(found, source_key, 0..found.entry.size, &owner, algorithm).await?;
        let Some((written, digests)) = copied else { return Ok(None) };
        attributes.checksum.clone_from(&digests.checksum);
        attributes.part_sizes.clear();
        let entry = content(&written, &digests, attributes.to_bytes());
        let change = Change::Put { key: to.key.to_vec(), entry: entry.clone(), condition: to.condition.clone() };
        self.commit(&to.bucket, to.key, &change, written).await?;
        Ok(Some(entry))
    }

    pub(super) async fn copy_part(
        &self,
        request: &Request,
        input: UploadPartCopyInput,
    ) -> S3Result<UploadPartCopyOutput> {
        let source = source_of(&input.copy_source)?;
        let target = self.part_target(request, &input.bucket, &input.key, &input.upload_id, input.part_number).await?;
        for _ in 0..BEGINNINGS_MAX {
            let found = self.find_source(request, source).await?;
            let range = copy_range(input.copy_source_range.as_deref(), found.entry.size)?;
            if range.end - range.start > SINGLE_BYTES_MAX {
                return Err(too_large());
            }
            let algorithm = target.attributes.checksum.map(|(algorithm, _)| algorithm);
            let copied = self.copy_bytes(&found, source.1, range, &target.owner, algorithm).await?;
            let Some((written, digests)) = copied else { continue };
            let part = self.commit_part(&target, written, &digests).await?;
            let mut result = CopyPartResult {
                e_tag: Some(ETag::Strong(part.etag)),
                last_modified: Some(timestamp(part.modified_ms)),
                ..CopyPartResult::default()
            };
            show_checksum!(result, &digests.checksum);
            return Ok(UploadPartCopyOutput { copy_part_result: Some(result), ..UploadPartCopyOutput::default() });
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
