//! PutObject, and the steps that every write of object data shares.

use std::sync::Arc;

use bytes::Bytes;
use client::classes::s3_index::{KEY_BYTES_MAX, Tag};
use futures::{StreamExt, stream};
use s3_http::{
    errors::{busy, invalid_request, refuse},
    times::{format_http_date, seconds},
};
use s3_store::{
    StoreResult,
    attributes::Attributes,
    blobs::Written,
    body::Body,
    buckets::BucketInfo,
    checksum::{Checksum, Scope},
    encryption::{Envelope, ObjectKey},
    objects::{Actor, Part, Placement, Precondition, Store, Version, VersionId},
};
use s3s::{
    S3ErrorCode, S3Result,
    dto::{ChecksumType, ETag, PutObjectInput, PutObjectOutput},
};

use super::{Service, conditions::write_condition};
use crate::{
    attributes::requested_attributes,
    body::request_body,
    checksum::{Claim, show_checksum},
    encryption,
    errors::{of_cluster, of_store},
    lifecycle::calendar,
    lock::requested_lock,
    notifications::Internal,
    request::Request,
};

/// Where and how new data is stored.
pub(crate) struct Target {
    pub store: Store,
    pub key: String,
    /// The object without its data.
    pub object: Version,
    pub object_key: Option<ObjectKey>,
    /// The upload and the number, if the data is a part.
    pub part: Option<(Tag, u16)>,
}

impl Target {
    /// The object whose only data is `part`.
    pub fn object_of(&self, part: Part) -> Version {
        let Part { data, inline, placement, size, etag, checksum, .. } = part;
        let attributes = Attributes { checksum, part_sizes: Vec::new(), ..self.object.attributes.clone() };
        Version { data, inline, placement, size, etag, attributes, ..self.object.clone() }
    }

    /// Moves the data that has just been committed, if its storage class got another pool during the upload.
    pub async fn follow_storage_class(&self, stored: &Version) -> S3Result<()> {
        let chosen = self.object.placement.pool;
        s3_workers::follow_storage_class(&self.store, &self.key, stored, chosen, &Internal).await.map_err(of_store)
    }
}

impl Service {
    /// Describes a new object, from the request's headers and the bucket's defaults.
    pub(crate) async fn new_object(
        &self,
        request: Option<&Request>,
        bucket: &Arc<BucketInfo>,
        key: &str,
        attributes: Attributes,
    ) -> S3Result<Target> {
        check_key(key)?;
        let head = request.map(|request| &request.head);
        let mut object = Version {
            placement: Placement {
                pool: self.gateway.storage.pool_of(attributes.storage_class.as_deref()).await.map_err(of_store)?,
                salt: None,
            },
            access: request.map(Request::new_object_access).unwrap_or_default(),
            lock: head
                .map(|head| requested_lock(head, bucket, self.gateway.storage.clock.now().earliest_ms()))
                .transpose()?
                .unwrap_or_default(),
            attributes,
            ..Version::default()
        };
        let mut object_key = None;
        if let Some(choice) = encryption::choose(head, bucket)? {
            let (envelope, key) = choice.seal(&self.gateway.storage.keys).await.map_err(of_store)?;
            (object.encryption, object_key) = (Some(envelope), Some(key));
        }
        let store = self.gateway.storage.store(bucket).await.map_err(of_store)?;
        store.make_room_for(&object).await.map_err(of_store)?;
        Ok(Target { store, key: key.to_owned(), object, object_key, part: None })
    }

    pub(super) async fn write(&self, request: &Request, input: PutObjectInput) -> S3Result<PutObjectOutput> {
        let head = &request.head;
        check_checksum_type(request, Some(Scope::Whole))?;
        let claim = Claim::of(head)?;
        let body = request_body(request.take_payload()?, claim)?;
        let (attributes, condition) = (requested_attributes(head, input.metadata)?, write_condition(head)?);
        let target = self.new_object(Some(request), &self.bucket(request).await?, &input.key, attributes).await?;
        let (written, part) = self.receive(request, &target, body).await?;
        let cause: (&dyn Actor, _) = (request, "ObjectCreated:Put");
        let version = self.commit(&target, target.object_of(part), &condition, Some(written), cause).await?;
        let version = version.ok_or_else(busy)?;
        show_written(request, &target.store.bucket, &target.key, &version)?;
        let mut output = PutObjectOutput {
            e_tag: Some(ETag::Strong(version.etag)),
            checksum_type: shown_scope(version.attributes.checksum.as_ref()),
            ..PutObjectOutput::default()
        };
        show_checksum!(output, &version.attributes.checksum);
        Ok(output)
    }

    /// Stores an object on the gateway's own behalf. It belongs to the bucket's owner.
    pub(crate) async fn put_bytes(
        &self,
        bucket: &Arc<BucketInfo>,
        key: &str,
        access: Vec<u8>,
        bytes: Bytes,
    ) -> S3Result<()> {
        let mut target = self.new_object(None, bucket, key, Attributes::default()).await?;
        target.object.access = access;
        let length = bytes.len() as u64;
        let body = Body::of_object(stream::iter([Ok(bytes)]).boxed(), length, None);
        let (written, part) = self.write_data(&target, body).await.map_err(of_store)?;
        let (condition, cause) = (Precondition::default(), (&Internal as &dyn Actor, "ObjectCreated:Put"));
        self.commit(&target, target.object_of(part), &condition, Some(written), cause).await?.map(drop).ok_or_else(busy)
    }

    /// Stores a body and verifies it. Nothing remains of a body that is refused.
    pub(crate) async fn write_data(&self, target: &Target, mut body: Body) -> StoreResult<(Written, Part)> {
        let number = target.part.map_or(0, |(_, number)| number);
        let mut placement = Placement { salt: None, ..target.object.placement };
        if let Some(key) = &target.object_key {
            let (salt, encryptor) = key.encryptor(number)?;
            placement.salt = Some(salt);
            body.encrypt(encryptor);
        }
        let owner = target.store.data_owner(&target.key, target.part);
        let inline_bytes_max = if target.part.is_none() { target.store.inline_bytes_max(&target.object) } else { 0 };
        let (written, pool) =
            self.gateway.storage.write_or_divert(inline_bytes_max, placement.pool, &owner, &mut body).await?;
        let inline = written.inline.clone();
        placement.pool = pool.filter(|_| inline.is_none());
        let digests = match body.finish() {
            Ok(digests) => digests,
            Err(refusal) => {
                return self.gateway.storage.blobs.undo(written).await.map_err(Into::into).and(Err(refusal));
            }
        };
        let hiding = target.object_key.as_ref().filter(|_| target.object.encryption.iter().any(Envelope::hides_digest));
        let etag = hex::encode(hiding.map_or(digests.md5, |key| key.etag(&digests.md5)));
        let (data, size, checksum, modified_ms) =
            (written.data, digests.size, digests.checksum, self.gateway.storage.clock.now().now_ms());
        Ok((written, Part { number, data, placement, size, etag, modified_ms, checksum, inline, guard: Vec::new() }))
    }

    /// Stores a client's upload, within the quotas.
    pub(super) async fn receive(
        &self,
        request: &Request,
        target: &Target,
        mut body: Body,
    ) -> S3Result<(Written, Part)> {
        let length = body.length();
        body.limit(self.reserve(request, length.unwrap_or(0)).await?);
        let (written, part) = self.write_data(target, body).await.map_err(of_store)?;
        self.gateway.metrics.received.add(part.size);
        if length.is_none()
            && let Err(refusal) = self.reserve(request, part.size).await
        {
            return self.gateway.storage.blobs.undo(written).await.map_err(of_cluster).and(Err(refusal));
        }
        Ok((written, part))
    }

    /// Makes `version` the key's newest. `None` if the version that `condition` pins has changed.
    pub(crate) async fn commit(
        &self,
        target: &Target,
        version: Version,
        condition: &Precondition,
        written: Option<Written>,
        cause: (&dyn Actor, &'static str),
    ) -> S3Result<Option<Version>> {
        let outcome = target.store.put(&target.key, version, condition, None, cause).await;
        let is_taken = matches!(outcome, Ok(Some(_)));
        let stored = self.gateway.storage.settle(written, is_taken, outcome).await.map_err(of_store)?;
        if let Some(stored) = &stored {
            target.follow_storage_class(stored).await?;
        }
        Ok(stored)
    }
}

/// Sets the reply headers that describe a new version.
pub(super) fn show_written(request: &Request, bucket: &BucketInfo, key: &str, version: &Version) -> S3Result<()> {
    if version.id != VersionId::Null {
        request.set_reply_header("x-amz-version-id", &version.id.to_string())?;
    }
    show_expiry(request, bucket, key, version)?;
    encryption::show(version.encryption.as_ref(), request)
}

/// Sets `x-amz-expiration` if a lifecycle rule will expire a current version.
pub(super) fn show_expiry(request: &Request, bucket: &BucketInfo, key: &str, version: &Version) -> S3Result<()> {
    let expiry = bucket
        .lifecycle()
        .map_err(of_cluster)?
        .and_then(|rules| rules.expiry(key, version, calendar(request.exchange.now_ms)));
    let Some((date, rule)) = expiry.and_then(|(time, rule)| Some((format_http_date(seconds(time))?, rule))) else {
        return Ok(());
    };
    let rule = s3_http::head::encode_path(rule);
    request.set_reply_header("x-amz-expiration", &format!("expiry-date=\"{date}\", rule-id=\"{rule}\""))
}

pub(super) fn shown_scope(checksum: Option<&Checksum>) -> Option<ChecksumType> {
    checksum.map(|checksum| ChecksumType::from_static(checksum.scope.name()))
}

/// Refuses an `x-amz-checksum-type` other than `scope`.
pub(super) fn check_checksum_type(request: &Request, scope: Option<Scope>) -> S3Result<()> {
    match request.head.header("x-amz-checksum-type").filter(|named| scope.map(Scope::name) != Some(named)) {
        Some(named) => Err(invalid_request(format!("The checksum type `{named}` does not apply to this upload."))),
        None => Ok(()),
    }
}

pub(super) fn check_key(key: &str) -> S3Result<()> {
    if key.is_empty() || key.len() > KEY_BYTES_MAX {
        return Err(refuse(S3ErrorCode::KeyTooLongError, "A key has 1 to 1024 bytes."));
    }
    Ok(())
}
