//! Multipart uploads: create, upload a part, complete, abort.

use client::classes::s3_index::{Change, Content, Data, Outcome, Tag, Upload, decode, encode};
use md5::{Digest, Md5};
use s3s::{
    S3ErrorCode, S3Result,
    dto::{
        AbortMultipartUploadInput, AbortMultipartUploadOutput, ChecksumAlgorithm, ChecksumType,
        CompleteMultipartUploadInput, CompleteMultipartUploadOutput, CompletedPart, CreateMultipartUploadInput,
        CreateMultipartUploadOutput, ETag, UploadPartInput, UploadPartOutput,
    },
};
use telemetry::clock::wall_clock_milliseconds;

use super::{
    Service,
    conditions::write_condition,
    objects::{check_checksum_type, check_key, content, shown_scope},
};
use crate::{
    attributes::{Attributes, PartAttributes, UploadAttributes},
    blobs::{Owner, Place, Written},
    body::{Body, Digests},
    buckets::Bucket,
    checksum::{Algorithm, Checksum, Claim, Scope, of_parts, show_checksum},
    errors::{condition_failed, invalid_argument, invalid_request, no_such_key, no_such_upload, of_cluster, refuse},
    gateway::{BEGINNINGS_MAX, busy},
    head::encode_path,
    parameters::check_acl,
    request::Request,
    times::{milliseconds, seconds},
};

/// Parts of an upload: S3's own bound.
const PARTS_MAX: i32 = 10_000;
/// Bytes of every part but the last: S3's own bound.
const PART_BYTES_MIN: u64 = 5 << 20;
/// Where a part goes.
pub(super) struct PartTarget {
    pub bucket: Bucket,
    pub key: Vec<u8>,
    pub upload: Tag,
    pub number: u16,
    pub owner: Owner,
    pub attributes: UploadAttributes,
}

/// An upload's id as the client knows it.
pub(super) fn upload_id(text: &str) -> S3Result<Tag> {
    text.parse().map_err(|_| no_such_upload())
}

impl Service {
    /// An upload that is in progress, with its bucket.
    pub(super) async fn upload(
        &self,
        request: &Request,
        bucket: &str,
        key: &str,
        id: Tag,
    ) -> S3Result<(Bucket, Option<Upload>)> {
        self.gateway.upload(bucket, &request.user.name, key.as_bytes(), id).await
    }

    pub(super) async fn begin_upload(
        &self,
        request: &Request,
        mut input: CreateMultipartUploadInput,
    ) -> S3Result<CreateMultipartUploadOutput> {
        check_key(&input.key)?;
        check_acl(&request.head)?;
        let object = Attributes::of_request(&request.head, input.metadata.take())?;
        let algorithm = input.checksum_algorithm.as_ref().map(|name| Algorithm::parse(name.as_str())).transpose()?;
        let kind = input.checksum_type.as_ref().map(ChecksumType::as_str);
        let checksum =
            algorithm.map(|algorithm| scope_of(algorithm, kind).map(|scope| (algorithm, scope))).transpose()?;
        check_checksum_type(request, checksum.map(|(_, scope)| scope))?;
        let bucket = self.gateway.bucket(&input.bucket, &request.user.name).await?;
        let lease = self.gateway.ledger.take().await.map_err(of_cluster)?;
        let id = lease.tag();
        // An upload's id names no data of its own.
        lease.settle();
        let key = input.key.clone().into_bytes();
        let upload = Upload {
            key: key.clone(),
            id,
            started_ms: wall_clock_milliseconds(),
            revision: 0,
            attributes: UploadAttributes { object, checksum }.to_bytes(),
        };
        self.gateway.change(&bucket, &key, &Change::Begin(upload)).await?;
        Ok(CreateMultipartUploadOutput {
            bucket: Some(input.bucket),
            key: Some(input.key),
            upload_id: Some(id.to_string()),
            checksum_algorithm: algorithm.map(shown_algorithm),
            checksum_type: checksum.map(|(_, scope)| shown_kind(scope)),
            ..CreateMultipartUploadOutput::default()
        })
    }

    pub(super) async fn part_target(
        &self,
        request: &Request,
        bucket: &str,
        key: &str,
        id: &str,
        number: i32,
    ) -> S3Result<PartTarget> {
        if !(1..=PARTS_MAX).contains(&number) {
            return Err(invalid_argument("Part number must be an integer between 1 and 10000, inclusive"));
        }
        let number = u16::try_from(number)
            .map_err(|_| invalid_argument("Part number must be an integer between 1 and 10000"))?;
        let upload = upload_id(id)?;
        let (bucket, found) = self.upload(request, bucket, key, upload).await?;
        let found = found.ok_or_else(no_such_upload)?;
        let key = key.as_bytes().to_vec();
        let owner = self.owner(&bucket, &key, Place::Part(upload, number));
        let attributes = UploadAttributes::from_bytes(&found.attributes)?;
        Ok(PartTarget { bucket, key, upload, number, owner, attributes })
    }

    pub(super) async fn write_part(&self, request: &Request, input: UploadPartInput) -> S3Result<UploadPartOutput> {
        let target = self.part_target(request, &input.bucket, &input.key, &input.upload_id, input.part_number).await?;
        check_checksum_type(request, target.attributes.checksum.map(|(_, scope)| scope).or(Some(Scope::Whole)))?;
        let mut claim = Claim::of(&request.head)?;
        // The object's checksum is computed from those of the parts, whether or not the client sends them.
        if let Some((algorithm, _)) = target.attributes.checksum
            && *claim.algorithm.get_or_insert(algorithm) != algorithm
        {
            return Err(invalid_request(format!("The parts of this upload need {} checksums.", algorithm.name())));
        }
        let body = Body::of_request(request.take_payload()?, claim.algorithm)?;
        let (written, digests) = self.receive(&target.owner, body, &claim).await?;
        let part = self.commit_part(&target, written, &digests).await?;
        let mut output = UploadPartOutput { e_tag: Some(ETag::Strong(part.etag)), ..UploadPartOutput::default() };
        show_checksum!(output, &digests.checksum);
        Ok(output)
    }

    pub(super) async fn commit_part(
        &self,
        target: &PartTarget,
        written: Written,
        digests: &Digests,
    ) -> S3Result<Content> {
        let part = content(&written, digests, encode(&PartAttributes { checksum: digests.checksum.clone() }).into());
        let PartTarget { bucket, key, upload, number, .. } = target;
        let change = Change::PutPart { key: key.clone(), upload: *upload, number: *number, part: part.clone() };
        self.commit(bucket, key, &change, written).await?;
        Ok(part)
    }

    pub(super) async fn complete_upload(
        &self,
        request: &Request,
        mut input: CompleteMultipartUploadInput,
    ) -> S3Result<CompleteMultipartUploadOutput> {
        let id = upload_id(&input.upload_id)?;
        let condition = write_condition(&request.head)?;
        let algorithm = Claim::of(&request.head)?.algorithm;
        let kind = input.checksum_type.as_ref().map(ChecksumType::as_str);
        let stated = algorithm.and_then(|algorithm| Some((algorithm, scope_of(algorithm, kind).ok()?)));
        let wanted = input.multipart_upload.take().and_then(|upload| upload.parts).unwrap_or_default();
        if wanted.is_empty() {
            return Err(refuse(S3ErrorCode::MalformedXML, "You must specify at least one part"));
        }
        let key = input.key.clone().into_bytes();
        for _ in 0..BEGINNINGS_MAX {
            let (bucket, upload) = self.upload(request, &input.bucket, &input.key, id).await?;
            let Some(upload) = upload else { return self.completed_before(request, &input, &wanted, id).await };
            let index = self.gateway.buckets.index(&bucket);
            let parts = index.all_parts(&key, id).await.map_err(of_cluster)?;
            let assembled = assemble(&upload, &parts, &wanted, stated)?;
            check_object(request, input.mpu_object_size, &assembled.entry, assembled.checksum.as_ref())?;
            let change = Change::Complete {
                key: key.clone(),
                upload: id,
                revision: upload.revision,
                unused: assembled.unused,
                entry: assembled.entry.clone(),
                condition: condition.clone(),
            };
            match self.gateway.change(&bucket, &key, &change).await? {
                Outcome::Done => {
                    return Ok(completed(&input, &assembled.entry.etag, assembled.checksum.as_ref()));
                }
                Outcome::NoUpload => return self.completed_before(request, &input, &wanted, id).await,
                Outcome::Missing => return Err(no_such_key()),
                Outcome::ConditionFailed => return Err(condition_failed()),
                Outcome::Changed | Outcome::Closed(_) | Outcome::NotEmpty => {}
            }
        }
        Err(busy())
    }

    /// A retry succeeds if the upload has become the object, with the same parts.
    async fn completed_before(
        &self,
        request: &Request,
        input: &CompleteMultipartUploadInput,
        wanted: &[CompletedPart],
        id: Tag,
    ) -> S3Result<CompleteMultipartUploadOutput> {
        let (_, entry) = self.gateway.entry(&input.bucket, &request.user.name, input.key.as_bytes()).await?;
        let entry = entry.filter(|entry| matches!(entry.data, Data::Parts { upload, .. } if upload == id));
        let etags: Option<Vec<&str>> = wanted.iter().map(|part| part.e_tag.as_ref().map(ETag::value)).collect();
        let etag = etags.map(|etags| etag_of_parts(etags.into_iter()).unwrap_or_default());
        let entry = entry.filter(|entry| etag.is_none_or(|etag| etag == entry.etag)).ok_or_else(no_such_upload)?;
        let attributes = Attributes::from_bytes(&entry.attributes)?;
        check_object(request, input.mpu_object_size, &entry, attributes.checksum.as_ref())?;
        Ok(completed(input, &entry.etag, attributes.checksum.as_ref()))
    }

    pub(super) async fn abort_upload(
        &self,
        request: &Request,
        input: AbortMultipartUploadInput,
    ) -> S3Result<AbortMultipartUploadOutput> {
        let id = upload_id(&input.upload_id)?;
        let bucket = self.gateway.bucket(&input.bucket, &request.user.name).await?;
        if let Some(initiated) = input.if_match_initiated_time {
            let upload = self.upload(request, &input.bucket, &input.key, id).await?.1.ok_or_else(no_such_upload)?;
            if milliseconds(initiated).div_euclid(1000) != seconds(upload.started_ms) {
                return Err(condition_failed());
            }
        }
        let key = input.key.into_bytes();
        let change = Change::Abort { key: key.clone(), upload: id };
        match self.gateway.change(&bucket, &key, &change).await? {
            Outcome::Done => Ok(AbortMultipartUploadOutput::default()),
            _ => Err(no_such_upload()),
        }
    }
}

/// An object made of parts.
struct Assembled {
    entry: Content,
    checksum: Option<Checksum>,
    unused: Vec<u16>,
}

/// Builds an object from the stored parts that the client lists. `stated` is the kind of checksum to compute if the
/// upload was created without one.
fn assemble(
    upload: &Upload,
    parts: &[(u16, Content)],
    wanted: &[CompletedPart],
    stated: Option<(Algorithm, Scope)>,
) -> S3Result<Assembled> {
    let missing = || {
        let sentence = "One or more of the specified parts could not be found. The part may not have been uploaded, \
                        or the specified entity tag may not match the part's entity tag.";
        refuse(S3ErrorCode::InvalidPart, sentence)
    };
    let mut chosen: Vec<(u16, &Content, PartAttributes)> = Vec::with_capacity(wanted.len());
    for wish in wanted {
        let number = wish.part_number.and_then(|number| u16::try_from(number).ok()).ok_or_else(missing)?;
        if chosen.last().is_some_and(|(before, ..)| *before >= number) {
            let sentence = "The list of parts was not in ascending order. Parts must be ordered by part number.";
            return Err(refuse(S3ErrorCode::InvalidPartOrder, sentence));
        }
        let at = parts.binary_search_by_key(&number, |(number, _)| *number).map_err(|_| missing())?;
        let part = &parts[at].1;
        let kept: PartAttributes = decode(&part.attributes).map_err(of_cluster)?;
        if !describes(wish, part, &kept) {
            return Err(missing());
        }
        chosen.push((number, part, kept));
    }
    let too_small = |(_, part, _): &&(u16, &Content, PartAttributes)| part.size < PART_BYTES_MIN;
    if chosen.split_last().is_some_and(|(_, before)| before.iter().any(|part| too_small(&part))) {
        let sentence = "Your proposed upload is smaller than the minimum allowed size";
        return Err(refuse(S3ErrorCode::EntityTooSmall, sentence));
    }
    let etag = etag_of_parts(chosen.iter().map(|(_, part, _)| part.etag.as_str())).ok_or_else(missing)?;
    let attributes = UploadAttributes::from_bytes(&upload.attributes)?;
    let sums: Vec<_> = chosen.iter().map(|(_, part, kept)| (kept.checksum.as_ref(), part.size)).collect();
    let checksum = attributes.checksum.or(stated).and_then(|(algorithm, scope)| of_parts(algorithm, scope, &sums));
    let mut object = attributes.object;
    object.checksum.clone_from(&checksum);
    object.part_sizes = chosen.iter().map(|(_, part, _)| part.size).collect();
    let count = u16::try_from(chosen.len()).map_err(|_| missing())?;
    let used = |number: &u16| chosen.binary_search_by_key(number, |(number, ..)| *number).is_ok();
    let unused = parts.iter().map(|(number, _)| *number).filter(|number| !used(number)).collect();
    let entry = Content {
        data: Data::Parts { upload: upload.id, count },
        size: object.part_sizes.iter().sum(),
        etag,
        modified_ms: wall_clock_milliseconds(),
        attributes: object.to_bytes(),
    };
    Ok(Assembled { entry, checksum, unused })
}

/// Whether the ETag and every checksum that the client lists for a part are those of the stored part.
fn describes(listed: &CompletedPart, part: &Content, stored: &PartAttributes) -> bool {
    let CompletedPart {
        part_number: _,
        e_tag,
        checksum_crc32,
        checksum_crc32c,
        checksum_crc64nvme,
        checksum_sha1,
        checksum_sha256,
    } = listed;
    let checksums = [
        (Algorithm::Crc32, checksum_crc32),
        (Algorithm::Crc32c, checksum_crc32c),
        (Algorithm::Crc64Nvme, checksum_crc64nvme),
        (Algorithm::Sha1, checksum_sha1),
        (Algorithm::Sha256, checksum_sha256),
    ];
    let is_stored = |algorithm, value: &String| {
        stored.checksum.as_ref().is_some_and(|stored| stored.algorithm == algorithm && stored.value == *value)
    };
    e_tag.as_ref().is_none_or(|etag| etag.value() == part.etag)
        && checksums.iter().all(|(algorithm, value)| {
            value.as_ref().is_none_or(|value| value.is_empty() || is_stored(*algorithm, value))
        })
}

/// The ETag of an object whose parts have these ETags.
fn etag_of_parts<'a>(etags: impl ExactSizeIterator<Item = &'a str>) -> Option<String> {
    let (count, mut md5) = (etags.len(), Md5::new());
    for etag in etags {
        md5.update(hex::decode(etag).ok()?);
    }
    Some(format!("{}-{count}", hex::encode(md5.finalize())))
}

/// Verifies what CompleteMultipartUpload states about the whole object.
fn check_object(request: &Request, size: Option<i64>, entry: &Content, checksum: Option<&Checksum>) -> S3Result<()> {
    if size.is_some_and(|size| u64::try_from(size).ok() != Some(entry.size)) {
        return Err(invalid_request(format!(
            "The parts have {} bytes, which differs from x-amz-mp-object-size.",
            entry.size
        )));
    }
    let claim = Claim::of(&request.head)?;
    match (checksum, claim.algorithm) {
        (Some(checksum), algorithm) if algorithm.is_none_or(|algorithm| algorithm == checksum.algorithm) => {
            check_checksum_type(request, Some(checksum.scope))?;
            claim.value.map_or(Ok(()), |value| checksum.verify(&value))
        }
        (_, Some(algorithm)) => Err(invalid_request(format!("The upload has no {} checksum.", algorithm.name()))),
        (_, None) => check_checksum_type(request, None),
    }
}

fn completed(
    input: &CompleteMultipartUploadInput,
    etag: &str,
    checksum: Option<&Checksum>,
) -> CompleteMultipartUploadOutput {
    let mut output = CompleteMultipartUploadOutput {
        bucket: Some(input.bucket.clone()),
        key: Some(input.key.clone()),
        location: Some(format!("/{}/{}", input.bucket, encode_path(&input.key))),
        e_tag: Some(ETag::Strong(etag.to_owned())),
        checksum_type: shown_scope(checksum),
        ..CompleteMultipartUploadOutput::default()
    };
    show_checksum!(output, checksum);
    output
}

fn scope_of(algorithm: Algorithm, kind: Option<&str>) -> S3Result<Scope> {
    let is_crc = !matches!(algorithm, Algorithm::Sha1 | Algorithm::Sha256);
    match kind {
        None if algorithm == Algorithm::Crc64Nvme => Ok(Scope::Whole),
        Some(ChecksumType::FULL_OBJECT) if is_crc => Ok(Scope::Whole),
        None => Ok(Scope::Composite),
        Some(ChecksumType::COMPOSITE) if algorithm != Algorithm::Crc64Nvme => Ok(Scope::Composite),
        Some(_) => Err(refuse(
            S3ErrorCode::InvalidRequest,
            "The checksum type cannot be used with the specified checksum algorithm.",
        )),
    }
}

pub(super) fn shown_algorithm(algorithm: Algorithm) -> ChecksumAlgorithm {
    ChecksumAlgorithm::from_static(algorithm.name())
}

pub(super) fn shown_kind(scope: Scope) -> ChecksumType {
    ChecksumType::from_static(scope.name())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(size: u64, etag: &str) -> Content {
        let attributes = encode(&PartAttributes::default()).into();
        Content { data: Data::Nothing, size, etag: etag.to_owned(), modified_ms: 0, attributes }
    }

    fn wish(number: i32, etag: &str) -> CompletedPart {
        CompletedPart {
            part_number: Some(number),
            e_tag: Some(ETag::Strong(etag.to_owned())),
            ..CompletedPart::default()
        }
    }

    #[test]
    fn parts_are_assembled_as_s3_does() {
        let id = Tag { writer: 1, sequence: 2 };
        let attributes = encode(&UploadAttributes::default()).into();
        let upload = Upload { key: b"k".to_vec(), id, started_ms: 0, revision: 3, attributes };
        let (one, two) = ("d41d8cd98f00b204e9800998ecf8427e", "25f9e794323b453885f5181f1b624d0b");
        let parts = [(1, part(PART_BYTES_MIN, one)), (4, part(7, two)), (9, part(1, one))];
        let done = assemble(&upload, &parts, &[wish(1, one), wish(4, two)], None).unwrap();
        assert_eq!(done.entry.size, PART_BYTES_MIN + 7);
        // md5 of the two digests, as `cat one.bin two.bin | md5sum` says.
        assert_eq!(done.entry.etag.len(), 34);
        assert!(done.entry.etag.ends_with("-2"));
        assert_eq!(done.unused, [9]);
        let code = |wanted: &[CompletedPart]| match assemble(&upload, &parts, wanted, None) {
            Err(error) => error.code().clone(),
            Ok(_) => panic!("assembled"),
        };
        assert_eq!(code(&[wish(4, two), wish(1, one)]), S3ErrorCode::InvalidPartOrder);
        assert_eq!(code(&[wish(1, two)]), S3ErrorCode::InvalidPart);
        assert_eq!(code(&[wish(2, one)]), S3ErrorCode::InvalidPart);
        assert_eq!(code(&[wish(4, two), wish(9, one)]), S3ErrorCode::EntityTooSmall);
    }

    #[test]
    fn checksum_kinds_are_those_that_s3_knows() {
        assert_eq!(scope_of(Algorithm::Crc64Nvme, None).unwrap(), Scope::Whole);
        assert_eq!(scope_of(Algorithm::Crc32, None).unwrap(), Scope::Composite);
        assert_eq!(scope_of(Algorithm::Crc32, Some(ChecksumType::FULL_OBJECT)).unwrap(), Scope::Whole);
        assert!(scope_of(Algorithm::Sha256, Some(ChecksumType::FULL_OBJECT)).is_err());
        assert!(scope_of(Algorithm::Crc64Nvme, Some(ChecksumType::COMPOSITE)).is_err());
    }
}
