//! PutObject, and the steps that every write of object data shares.

use client::classes::s3_index::{Change, Content, KEY_BYTES_MAX, Outcome};
use s3s::{
    S3Error, S3ErrorCode, S3Result,
    dto::{ChecksumType, ETag, PutObjectInput, PutObjectOutput},
};
use telemetry::clock::wall_clock_milliseconds;

use super::{Service, conditions::write_condition};
use crate::{
    attributes::Attributes,
    blobs::{Owner, Place, Written},
    body::{Body, Digests},
    buckets::Bucket,
    checksum::{Checksum, Claim, Scope, show_checksum},
    errors::{
        condition_failed, invalid_request, may_have_been_applied, no_such_key, no_such_upload, of_body, of_cluster,
        refuse,
    },
    gateway::busy,
    parameters::check_acl,
    request::Request,
};

impl Service {
    pub(super) async fn write(&self, request: &Request, input: PutObjectInput) -> S3Result<PutObjectOutput> {
        let head = &request.head;
        check_key(&input.key)?;
        check_acl(head)?;
        check_checksum_type(request, Some(Scope::Whole))?;
        let claim = Claim::of(head)?;
        let body = Body::of_request(request.take_payload()?, claim.algorithm)?;
        let mut attributes = Attributes::of_request(head, input.metadata)?;
        let condition = write_condition(head)?;
        let bucket = self.gateway.bucket(&input.bucket, &request.user.name).await?;
        let key = input.key.into_bytes();
        let (written, digests) =
            self.receive(&self.owner(&bucket, &key, Place::Entry(key.clone())), body, &claim).await?;
        attributes.checksum.clone_from(&digests.checksum);
        let entry = content(&written, &digests, attributes.to_bytes());
        let mut output = PutObjectOutput {
            e_tag: Some(ETag::Strong(entry.etag.clone())),
            checksum_type: shown_scope(digests.checksum.as_ref()),
            ..PutObjectOutput::default()
        };
        self.commit(&bucket, &key, &Change::Put { key: key.clone(), entry, condition }, written).await?;
        show_checksum!(output, &digests.checksum);
        Ok(output)
    }

    /// Where the index will reference new data of `key`.
    pub(super) fn owner(&self, bucket: &Bucket, key: &[u8], place: Place) -> Owner {
        let index = self.gateway.buckets.index(bucket);
        Owner { shard: index.shard_name(index.shard_of(key)), place }
    }

    /// Stores an upload and verifies it against `claim`. Nothing remains of a body that is refused.
    pub(super) async fn receive(&self, owner: &Owner, mut body: Body, claim: &Claim) -> S3Result<(Written, Digests)> {
        let written = self.gateway.blobs.write(owner, &mut body).await.map_err(of_body)?;
        match body.finish(claim) {
            Ok(digests) => {
                self.gateway.metrics.received.add(digests.size);
                Ok((written, digests))
            }
            Err(refusal) => {
                self.gateway.blobs.undo(written).await.map_err(of_cluster)?;
                Err(refusal)
            }
        }
    }

    /// Enters written data into the index, or removes the data if the index refuses. If the outcome is unknown, the
    /// data stays and its tag remains in the ledger for an orphan scan.
    pub(super) async fn commit(&self, bucket: &Bucket, key: &[u8], change: &Change, written: Written) -> S3Result<()> {
        let refusal = match self.gateway.change(bucket, key, change).await {
            Ok(Outcome::Done) => {
                written.committed();
                return Ok(());
            }
            Ok(outcome) => refusal_of(&outcome),
            Err(error) if may_have_been_applied(&error) => return Err(error),
            Err(error) => error,
        };
        self.gateway.blobs.undo(written).await.map_err(of_cluster)?;
        Err(refusal)
    }
}

/// The error for an outcome other than `Done`.
pub(super) fn refusal_of(outcome: &Outcome) -> S3Error {
    match outcome {
        Outcome::Missing => no_such_key(),
        Outcome::ConditionFailed => condition_failed(),
        Outcome::NoUpload => no_such_upload(),
        Outcome::Done | Outcome::Changed | Outcome::Closed(_) | Outcome::NotEmpty => busy(),
    }
}

/// The index entry of an object or part that has just been written.
pub(super) fn content(written: &Written, digests: &Digests, attributes: Vec<u8>) -> Content {
    let (etag, modified_ms) = (hex::encode(digests.md5), wall_clock_milliseconds());
    Content { data: written.data, size: digests.size, etag, modified_ms, attributes }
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
