//! Authorization of S3 requests: a bucket and its objects belong to one user.

#![allow(clippy::unused_async, clippy::unused_self, dead_code, reason = "only a bucket's owner has access")]

use std::sync::Arc;

use s3s::{
    S3Result,
    dto::{CopySource, Owner},
};

use crate::{
    buckets::BucketInfo,
    errors::{access_denied, invalid_argument, no_such_bucket, not_implemented, of_cluster},
    request::Request,
    service::Service,
    store::Event,
    tags::Tags,
};

/// Which of a request's objects is meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Subject {
    Target,
    /// The source of a copy.
    Source,
}

/// What authorization needs to know of an object version.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ObjectFacts<'a> {
    pub access: &'a [u8],
    pub tags: &'a Tags,
}

/// The records that notify subscribers of a change.
pub(crate) fn events(_: Option<&Request>, _: &BucketInfo, _: &Event<'_>) -> Vec<Vec<u8>> {
    Vec::new()
}

impl Service {
    async fn owned_bucket(&self, request: &Request, name: &str) -> S3Result<Arc<BucketInfo>> {
        crate::parameters::check_acl(&request.head)?;
        let bucket = self.gateway.buckets.find(name).await.map_err(of_cluster)?.ok_or_else(no_such_bucket)?;
        if bucket.owner == request.account() { Ok(bucket) } else { Err(access_denied("Access Denied")) }
    }

    /// The authorized target bucket.
    pub(crate) async fn bucket(&self, request: &Request) -> S3Result<Arc<BucketInfo>> {
        self.owned_bucket(request, request.head.target()?.get_bucket_name().unwrap_or_default()).await
    }

    /// The bucket of a copy's source.
    pub(crate) async fn source_bucket(&self, request: &Request) -> S3Result<Arc<BucketInfo>> {
        let header = request.head.header("x-amz-copy-source").unwrap_or_default();
        match CopySource::parse(&percent_encoding::utf8_percent_encode(&header, percent_encoding::CONTROLS).to_string())
        {
            Ok(CopySource::Bucket { bucket, .. }) => self.owned_bucket(request, &bucket).await,
            Ok(_) => Err(not_implemented("Access points are not supported.")),
            Err(_) => Err(invalid_argument("Invalid x-amz-copy-source: expected BUCKET/KEY.")),
        }
    }

    pub(crate) async fn check_quota(&self, _: &Request, _: &Arc<BucketInfo>, _: u64) -> S3Result<()> {
        Ok(())
    }

    /// The owner of an object or upload.
    pub(crate) async fn owner_of(&self, bucket: &BucketInfo, _: &[u8]) -> S3Result<Owner> {
        let name = self.gateway.users.profile(&bucket.owner).await.map_err(of_cluster)?.display_name;
        Ok(Owner { display_name: name.or_else(|| Some(bucket.owner.clone())), id: Some(bucket.owner.clone()) })
    }
}

impl Request {
    pub fn account(&self) -> &str {
        &self.user.name
    }

    pub fn permit(&self, _: Subject, _: Option<ObjectFacts<'_>>) -> S3Result<()> {
        Ok(())
    }

    pub fn permit_deletion(&self, _: &str, _: Option<&str>) -> S3Result<()> {
        Ok(())
    }

    pub fn bypasses_governance(&self, _: &str) -> bool {
        self.head.header("x-amz-bypass-governance-retention").is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub fn may(&self, _: &str) -> bool {
        true
    }

    pub fn new_object_access(&self) -> Vec<u8> {
        Vec::new()
    }

    pub fn new_bucket_settings(&self) -> Vec<(&'static str, Vec<u8>)> {
        Vec::new()
    }
}
