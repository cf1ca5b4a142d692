//! GetObjectTagging, PutObjectTagging and DeleteObjectTagging.

use client::classes::s3_index::{Condition, Content, Outcome};
use s3s::{
    S3Result,
    dto::{
        DeleteObjectTaggingInput, DeleteObjectTaggingOutput, GetObjectTaggingInput, GetObjectTaggingOutput,
        PutObjectTaggingInput, PutObjectTaggingOutput, Tag,
    },
};

use super::{Service, reads::Found};
use crate::{
    errors::of_cluster,
    gateway::{BEGINNINGS_MAX, busy},
    parameters::check_version,
    request::Request,
    tags::{self, Tags},
};

impl Service {
    pub(super) async fn read_tags(
        &self,
        request: &Request,
        input: GetObjectTaggingInput,
    ) -> S3Result<GetObjectTaggingOutput> {
        check_version(input.version_id.as_deref())?;
        let tags = self.find(request, &input.bucket, &input.key).await?.attributes.extension.tags;
        let tag_set = tags.into_iter().map(|(key, value)| Tag { key: Some(key), value: Some(value) }).collect();
        Ok(GetObjectTaggingOutput { tag_set, version_id: None })
    }

    pub(super) async fn write_tags(
        &self,
        request: &Request,
        input: PutObjectTaggingInput,
    ) -> S3Result<PutObjectTaggingOutput> {
        check_version(input.version_id.as_deref())?;
        self.replace_tags(request, &input.bucket, &input.key, &tags::of_document(input.tagging)?).await?;
        Ok(PutObjectTaggingOutput::default())
    }

    pub(super) async fn remove_tags(
        &self,
        request: &Request,
        input: DeleteObjectTaggingInput,
    ) -> S3Result<DeleteObjectTaggingOutput> {
        check_version(input.version_id.as_deref())?;
        self.replace_tags(request, &input.bucket, &input.key, &Tags::new()).await?;
        Ok(DeleteObjectTaggingOutput::default())
    }

    /// Keeps the object's ETag and modification time, and never undoes a concurrent change of the object.
    async fn replace_tags(&self, request: &Request, bucket: &str, key: &str, tags: &Tags) -> S3Result<()> {
        for _ in 0..BEGINNINGS_MAX {
            let Found { bucket, entry, mut attributes } = self.find(request, bucket, key).await?;
            attributes.extension.tags.clone_from(tags);
            let tagged = Content { attributes: attributes.to_bytes(), ..entry.clone() };
            let index = self.gateway.buckets.index(&bucket);
            if index.update(key.as_bytes(), &entry, tagged, Condition::default()).await.map_err(of_cluster)?
                == Outcome::Done
            {
                return Ok(());
            }
        }
        Err(busy())
    }
}
