//! The tags of objects and buckets.

use client::classes::s3_index::encode;
use s3_http::{
    errors::refuse,
    tags::{self, Tags},
};
use s3s::{S3ErrorCode, S3Result, dto};

use super::Service;
use crate::{
    access::Subject,
    errors::{of_cluster, of_store},
    request::Request,
};

/// The name of the setting that holds a bucket's tags.
pub(super) const SETTING: &str = "tags";

impl Service {
    pub(super) async fn read_tags(
        &self,
        request: &Request,
        input: dto::GetObjectTaggingInput,
    ) -> S3Result<dto::GetObjectTaggingOutput> {
        let found = self.find(request, Subject::Target, &input.key, input.version_id.as_deref()).await?;
        let version_id = found.shown_version();
        Ok(dto::GetObjectTaggingOutput {
            tag_set: tags::to_document(found.version.attributes.extension.tags),
            version_id,
        })
    }

    pub(super) async fn write_tags(
        &self,
        request: &Request,
        input: dto::PutObjectTaggingInput,
    ) -> S3Result<dto::PutObjectTaggingOutput> {
        let tags = tags::of_document(input.tagging)?;
        let version_id = self.replace_tags(request, &input.key, input.version_id, tags, "ObjectTagging:Put").await?;
        Ok(dto::PutObjectTaggingOutput { version_id })
    }

    pub(super) async fn remove_tags(
        &self,
        request: &Request,
        input: dto::DeleteObjectTaggingInput,
    ) -> S3Result<dto::DeleteObjectTaggingOutput> {
        let version_id =
            self.replace_tags(request, &input.key, input.version_id, Tags::new(), "ObjectTagging:Delete").await?;
        Ok(dto::DeleteObjectTaggingOutput { version_id })
    }

    /// Returns the version id for the reply.
    async fn replace_tags(
        &self,
        request: &Request,
        key: &str,
        id: Option<String>,
        tags: Tags,
        event: &'static str,
    ) -> S3Result<Option<String>> {
        let updated = self.update_object(request, key, id.as_deref(), Some(event), |version| {
            version.attributes.extension.tags.clone_from(&tags);
            Ok(())
        });
        Ok(updated.await?.shown_version())
    }

    pub(super) async fn read_bucket_tags(
        &self,
        request: &Request,
        _: dto::GetBucketTaggingInput,
    ) -> S3Result<dto::GetBucketTaggingOutput> {
        let tags: Option<Tags> = self.bucket(request).await?.decoded(SETTING).map_err(of_cluster)?;
        let tags = tags.ok_or_else(|| refuse(S3ErrorCode::NoSuchTagSet, "The bucket has no tags."))?;
        Ok(dto::GetBucketTaggingOutput { tag_set: tags::to_document(tags) })
    }

    pub(super) async fn write_bucket_tags(
        &self,
        request: &Request,
        input: dto::PutBucketTaggingInput,
    ) -> S3Result<dto::PutBucketTaggingOutput> {
        let tags = Some(tags::of_bucket_document(input.tagging)?).filter(|tags| !tags.is_empty());
        self.gateway
            .storage
            .set_setting(&*self.bucket(request).await?, SETTING, tags.as_ref().map(encode), request)
            .await
            .map_err(of_store)?;
        Ok(dto::PutBucketTaggingOutput {})
    }

    pub(super) async fn remove_bucket_tags(
        &self,
        request: &Request,
        _: dto::DeleteBucketTaggingInput,
    ) -> S3Result<dto::DeleteBucketTaggingOutput> {
        self.gateway
            .storage
            .set_setting(&*self.bucket(request).await?, SETTING, None, request)
            .await
            .map_err(of_store)?;
        Ok(dto::DeleteBucketTaggingOutput {})
    }
}
