//! Multipart uploads: create, upload a part, complete, abort.

use client::classes::s3_index::{Data, Tag};
use futures::future::try_join;
use md5::{Digest, Md5};
use s3_http::{
    errors::{busy, condition_failed, invalid_argument, invalid_request, no_such_upload, refuse},
    head::{encode_component, encode_path},
    times::{format_http_date, milliseconds, seconds},
};
use s3_store::{
    StoreError,
    blobs::Written,
    buckets::BucketInfo,
    checksum::{Algorithm, Scope, of_parts},
    objects::{Actor, Completion, Item, Part, Query, Store, Upload, Version, VersionsAfter},
    storage::BEGINNINGS_MAX,
};
use s3s::{
    S3ErrorCode, S3Result,
    dto::{
        AbortMultipartUploadInput, AbortMultipartUploadOutput, ChecksumAlgorithm, ChecksumType,
        CompleteMultipartUploadInput, CompleteMultipartUploadOutput, CompletedPart, CreateMultipartUploadInput,
        CreateMultipartUploadOutput, ETag, UploadPartInput, UploadPartOutput,
    },
};

use super::{
    Service,
    conditions::write_condition,
    objects::{Target, check_checksum_type, check_key, show_written, shown_scope},
};
use crate::{
    attributes::requested_attributes,
    body::request_body,
    checksum::{Claim, parse_algorithm, show_checksum, verify_checksum},
    encryption::{self, Headers},
    errors::{of_cluster, of_store},
    lifecycle::calendar,
    quotas::counts_records,
    request::Request,
};

/// Parts of an upload, as on AWS.
const PARTS_MAX: i32 = 10_000;
/// The smallest size of every part but the last, as on AWS.
const PART_BYTES_MIN: u64 = 5 << 20;
/// Versions of a key among which a repeated completion looks for its object.
const RECENT_VERSIONS: u32 = 100;

/// An upload's id as the client knows it.
pub(super) fn upload_id(text: &str) -> S3Result<Tag> {
    text.parse().map_err(|_| no_such_upload())
}

/// Sets the reply headers that say when a lifecycle rule will abort an upload.
pub(super) fn show_abortion(request: &Request, bucket: &BucketInfo, key: &str, upload: &Upload) -> S3Result<()> {
    let rules = bucket.lifecycle().map_err(of_cluster)?;
    let abortion = rules.and_then(|rules| rules.abortion(key, upload.started_ms, calendar(request.exchange.now_ms)));
    let Some((date, rule)) = abortion.and_then(|(time, rule)| Some((format_http_date(seconds(time))?, rule))) else {
        return Ok(());
    };
    request.set_reply_header("x-amz-abort-date", &date)?;
    request.set_reply_header("x-amz-abort-rule-id", &encode_component(rule))
}

/// The encryption of an upload is fixed when it is created.
fn check_encryption(request: &Request, upload: &Upload) -> S3Result<()> {
    if encryption::is_requested(&request.head) && upload.object.encryption.is_none() {
        return Err(invalid_request("The upload was created without server-side encryption."));
    }
    Ok(())
}

impl Service {
    /// The bucket's store and an upload that is in progress.
    pub(super) async fn upload(&self, request: &Request, key: &str, id: &str) -> S3Result<(Store, Upload)> {
        check_key(key)?;
        let store = self.gateway.storage.store(&self.bucket(request).await?).await.map_err(of_store)?;
        let upload = store.upload(key, upload_id(id)?).await.map_err(of_store)?.ok_or_else(no_such_upload)?;
        Ok((store, upload))
    }

    pub(super) async fn begin_upload(
        &self,
        request: &Request,
        mut input: CreateMultipartUploadInput,
    ) -> S3Result<CreateMultipartUploadOutput> {
        let attributes = requested_attributes(&request.head, input.metadata.take())?;
        let algorithm = input.checksum_algorithm.as_ref().map(|name| parse_algorithm(name.as_str())).transpose()?;
        let kind = input.checksum_type.as_ref().map(ChecksumType::as_str);
        let checksum =
            algorithm.map(|algorithm| scope_of(algorithm, kind).map(|scope| (algorithm, scope))).transpose()?;
        check_checksum_type(request, checksum.map(|(_, scope)| scope))?;
        let Target { store, mut object, .. } =
            self.new_object(Some(request), &self.bucket(request).await?, &input.key, attributes).await?;
        object.is_counted = counts_records(&self.gateway.storage, &store.bucket).await?;
        let id = self.gateway.storage.unique_id().await.map_err(of_store)?;
        let upload = Upload {
            id,
            started_ms: self.gateway.storage.clock.now().now_ms(),
            size: 0,
            checksum,
            object,
            guard: Vec::new(),
        };
        let upload = s3_workers::begin_upload(&store, &input.key, upload, request).await.map_err(of_store)?;
        show_abortion(request, &store.bucket, &input.key, &upload)?;
        encryption::show(upload.object.encryption.as_ref(), request)?;
        Ok(CreateMultipartUploadOutput {
            bucket: Some(input.bucket),
            key: Some(input.key),
            upload_id: Some(upload.id.to_string()),
            checksum_algorithm: algorithm.map(shown_algorithm),
            checksum_type: checksum.map(|(_, scope)| shown_kind(scope)),
            ..CreateMultipartUploadOutput::default()
        })
    }

    /// Where a part goes, and the kind of checksum that its upload has.
    pub(super) async fn part_target(
        &self,
        request: &Request,
        key: &str,
        id: &str,
        number: i32,
    ) -> S3Result<(Target, Option<(Algorithm, Scope)>)> {
        let number = (u16::try_from(number).ok().filter(|_| (1..=PARTS_MAX).contains(&number)))
            .ok_or_else(|| invalid_argument("Part number must be an integer between 1 and 10000, inclusive"))?;
        check_key(key)?;
        let store = self.gateway.storage.store(&self.bucket(request).await?).await.map_err(of_store)?;
        let upload = store.recent_upload(key, upload_id(id)?).await.map_err(of_store)?.ok_or_else(no_such_upload)?;
        check_encryption(request, &upload)?;
        let Upload { id, object, checksum, .. } = upload;
        let object_key =
            encryption::open(object.encryption.as_ref(), &self.gateway.storage.keys, &request.head, Headers::Target)
                .await?;
        Ok((Target { store, key: key.to_owned(), object, object_key, part: Some((id, number)) }, checksum))
    }

    pub(super) async fn write_part(&self, request: &Request, input: UploadPartInput) -> S3Result<UploadPartOutput> {
        let (target, checksum) = self.part_target(request, &input.key, &input.upload_id, input.part_number).await?;
        check_checksum_type(request, checksum.map(|(_, scope)| scope).or(Some(Scope::Whole)))?;
        let mut claim = Claim::of(&request.head)?;
        // The object's checksum is computed from those of the parts, whether or not the client sends them.
        if let Some((algorithm, _)) = checksum
            && *claim.algorithm.get_or_insert(algorithm) != algorithm
        {
            return Err(invalid_request(format!("The parts of this upload need {} checksums.", algorithm.name())));
        }
        let body = request_body(request.take_payload()?, claim)?;
        let (written, part) = self.receive(request, &target, body).await?;
        self.commit_part(request, &target, written, &part).await?;
        let mut output = UploadPartOutput { e_tag: Some(ETag::Strong(part.etag)), ..UploadPartOutput::default() };
        show_checksum!(output, &part.checksum);
        Ok(output)
    }

    pub(super) async fn commit_part(
        &self,
        request: &Request,
        target: &Target,
        written: Written,
        part: &Part,
    ) -> S3Result<()> {
        let outcome = match target.part {
            Some((upload, _)) => target.store.put_part(&target.key, upload, part, request).await,
            None => Err(StoreError::NoSuchUpload),
        };
        self.gateway.storage.settle(Some(written), outcome.is_ok(), outcome).await.map_err(of_store)?;
        encryption::show(target.object.encryption.as_ref(), request)
    }

    pub(super) async fn complete_upload(
        &self,
        request: &Request,
        mut input: CompleteMultipartUploadInput,
    ) -> S3Result<CompleteMultipartUploadOutput> {
        check_key(&input.key)?;
        let id = upload_id(&input.upload_id)?;
        let condition = write_condition(&request.head)?;
        let algorithm = Claim::of(&request.head)?.algorithm;
        let kind = input.checksum_type.as_ref().map(ChecksumType::as_str);
        let stated = algorithm.and_then(|algorithm| Some((algorithm, scope_of(algorithm, kind).ok()?)));
        let wanted = input.multipart_upload.take().and_then(|upload| upload.parts).unwrap_or_default();
        if wanted.is_empty() {
            return Err(refuse(S3ErrorCode::MalformedXML, "You must specify at least one part"));
        }
        let (store, key) =
            (self.gateway.storage.store(&self.bucket(request).await?).await.map_err(of_store)?, input.key.as_str());
        for _ in 0..BEGINNINGS_MAX {
            let Some(upload) = store.upload(key, id).await.map_err(of_store)? else {
                let version = completed_before(&store, key, &wanted, id).await?;
                check_object(request, input.mpu_object_size, &version)?;
                return completed(request, &store, &input, &version);
            };
            check_encryption(request, &upload)?;
            if !upload.object.is_counted {
                self.reserve(request, 0).await?;
            }
            // The parts are read after the upload, whose guard thus covers them.
            let reads = try_join(store.parts(key, id, 0, usize::MAX), store.version(key, None));
            let ((parts, _), current) = reads.await.map_err(of_store)?;
            // As on AWS, the customer's key is needed only if checksums of the plaintext are involved.
            if encryption::is_requested(&request.head) || parts.iter().any(|part| part.checksum.is_some()) {
                encryption::check_customer(upload.object.encryption.as_ref(), &request.head, Headers::Target)?;
            }
            let version = assemble(&upload, &parts, &wanted, stated)?;
            check_object(request, input.mpu_object_size, &version)?;
            let unused = version.unused_parts.clone();
            let completion = Some(Completion { upload: &upload, unused: &unused });
            let cause: (&dyn Actor, _) = (request, "ObjectCreated:CompleteMultipartUpload");
            let stored = store.put_over(key, Some(current), version, &condition, completion, cause).await;
            if let Some(version) = stored.map_err(of_store)? {
                self.gateway.storage.note_completed(&upload, &parts).await;
                return completed(request, &store, &input, &version);
            }
        }
        Err(busy())
    }

    pub(super) async fn abort_upload(
        &self,
        request: &Request,
        input: AbortMultipartUploadInput,
    ) -> S3Result<AbortMultipartUploadOutput> {
        let (store, upload) = self.upload(request, &input.key, &input.upload_id).await?;
        let initiated = input.if_match_initiated_time.map(|time| milliseconds(time).div_euclid(1000));
        if initiated.is_some_and(|initiated| initiated != seconds(upload.started_ms)) {
            return Err(condition_failed());
        }
        store
            .abort(&input.key, upload.id, request)
            .await
            .map_err(of_store)
            .map(|()| AbortMultipartUploadOutput::default())
    }
}

/// A retry succeeds if the upload has become a version, with the same parts.
async fn completed_before(store: &Store, key: &str, wanted: &[CompletedPart], id: Tag) -> S3Result<Version> {
    let is_it = |version: &Version| matches!(version.data, Data::Parts { upload, .. } if upload == id);
    let mut found = store.version(key, None).await.map_err(of_store)?.filter(is_it);
    if found.is_none() {
        let query = Query { prefix: key.into(), items_max: RECENT_VERSIONS, ..Query::default() };
        let mut items = store.list(&query, Some(VersionsAfter::Key)).await.map_err(of_store)?.items.into_iter();
        found = items.find_map(|item| match item {
            Item::Entry { key: other, value, .. } if other == key && is_it(&value) => Some(value),
            _ => None,
        });
    }
    let etags: Option<Vec<&str>> = wanted.iter().map(|part| part.e_tag.as_ref().map(ETag::value)).collect();
    let etag = etags.map(|etags| etag_of_parts(etags.into_iter()).unwrap_or_default());
    found.filter(|version| etag.is_none_or(|etag| etag == version.etag)).ok_or_else(no_such_upload)
}

/// Builds an object from the stored parts that the client lists. `stated` is the kind of checksum to compute if the
/// upload was created without one.
fn assemble(
    upload: &Upload,
    parts: &[Part],
    wanted: &[CompletedPart],
    stated: Option<(Algorithm, Scope)>,
) -> S3Result<Version> {
    let missing = || {
        let sentence = "One or more of the specified parts could not be found. The part may not have been uploaded, \
                        or the specified entity tag may not match the part's entity tag.";
        refuse(S3ErrorCode::InvalidPart, sentence)
    };
    let mut chosen: Vec<&Part> = Vec::with_capacity(wanted.len());
    for listed in wanted {
        let number = listed.part_number.and_then(|number| u16::try_from(number).ok()).ok_or_else(missing)?;
        if chosen.last().is_some_and(|before| before.number >= number) {
            let sentence = "The list of parts was not in ascending order. Parts must be ordered by part number.";
            return Err(refuse(S3ErrorCode::InvalidPartOrder, sentence));
        }
        let part = &parts[parts.binary_search_by_key(&number, |part| part.number).map_err(|_| missing())?];
        if !describes(listed, part) {
            return Err(missing());
        }
        chosen.push(part);
    }
    if chosen.split_last().is_some_and(|(_, before)| before.iter().any(|part| part.size < PART_BYTES_MIN)) {
        let sentence = "Your proposed upload is smaller than the minimum allowed size";
        return Err(refuse(S3ErrorCode::EntityTooSmall, sentence));
    }
    let sums: Vec<_> = chosen.iter().map(|part| (part.checksum.as_ref(), part.size)).collect();
    let mut version = upload.object.clone();
    version.attributes.checksum =
        upload.checksum.or(stated).and_then(|(algorithm, scope)| of_parts(algorithm, scope, &sums));
    version.attributes.part_sizes = chosen.iter().map(|part| part.size).collect();
    let is_unused = |number: &u16| chosen.binary_search_by_key(number, |part| part.number).is_err();
    Ok(Version {
        data: Data::Parts { upload: upload.id, count: u16::try_from(chosen.len()).map_err(|_| missing())? },
        unused_parts: parts.iter().map(|part| part.number).filter(is_unused).collect(),
        size: chosen.iter().map(|part| part.size).sum(),
        etag: etag_of_parts(chosen.iter().map(|part| part.etag.as_str())).ok_or_else(missing)?,
        ..version
    })
}

/// Whether the ETag and every checksum that the client lists for a part are those of the stored part.
fn describes(listed: &CompletedPart, part: &Part) -> bool {
    let checksums = [
        (Algorithm::Crc32, &listed.checksum_crc32),
        (Algorithm::Crc32c, &listed.checksum_crc32c),
        (Algorithm::Crc64Nvme, &listed.checksum_crc64nvme),
        (Algorithm::Sha1, &listed.checksum_sha1),
        (Algorithm::Sha256, &listed.checksum_sha256),
    ];
    let is_stored = |algorithm, value: &String| {
        part.checksum.as_ref().is_some_and(|stored| stored.algorithm == algorithm && stored.value == *value)
    };
    listed.e_tag.as_ref().is_none_or(|etag| etag.value() == part.etag)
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
fn check_object(request: &Request, size: Option<i64>, entry: &Version) -> S3Result<()> {
    if size.is_some_and(|size| u64::try_from(size).ok() != Some(entry.size)) {
        return Err(invalid_request(format!(
            "The parts have {} bytes, which differs from x-amz-mp-object-size.",
            entry.size
        )));
    }
    let claim = Claim::of(&request.head)?;
    match (&entry.attributes.checksum, claim.algorithm) {
        (Some(checksum), algorithm) if algorithm.is_none_or(|algorithm| algorithm == checksum.algorithm) => {
            check_checksum_type(request, Some(checksum.scope))?;
            claim.value.map_or(Ok(()), |value| verify_checksum(checksum, &value))
        }
        (_, Some(algorithm)) => Err(invalid_request(format!("The upload has no {} checksum.", algorithm.name()))),
        (_, None) => check_checksum_type(request, None),
    }
}

fn completed(
    request: &Request,
    store: &Store,
    input: &CompleteMultipartUploadInput,
    version: &Version,
) -> S3Result<CompleteMultipartUploadOutput> {
    show_written(request, &store.bucket, &input.key, version)?;
    let mut output = CompleteMultipartUploadOutput {
        bucket: Some(input.bucket.clone()),
        key: Some(input.key.clone()),
        location: Some(format!("/{}/{}", input.bucket, encode_path(&input.key))),
        e_tag: Some(ETag::Strong(version.etag.clone())),
        checksum_type: shown_scope(version.attributes.checksum.as_ref()),
        ..CompleteMultipartUploadOutput::default()
    };
    show_checksum!(output, &version.attributes.checksum);
    Ok(output)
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

    fn part(number: u16, size: u64, etag: &str) -> Part {
        Part { number, size, etag: etag.to_owned(), ..Part::default() }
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
        let upload =
            Upload { id, started_ms: 0, size: 0, checksum: None, object: Version::default(), guard: Vec::new() };
        let (one, two) = ("d41d8cd98f00b204e9800998ecf8427e", "25f9e794323b453885f5181f1b624d0b");
        let parts = [part(1, PART_BYTES_MIN, one), part(4, 7, two), part(9, 1, one)];
        let done = assemble(&upload, &parts, &[wish(1, one), wish(4, two)], None).unwrap();
        assert_eq!(done.size, PART_BYTES_MIN + 7);
        // md5 of the two digests, as `cat one.bin two.bin | md5sum` says.
        assert_eq!(done.etag.len(), 34);
        assert!(done.etag.ends_with("-2"));
        assert_eq!(done.unused_parts, [9]);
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
