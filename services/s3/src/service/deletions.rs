//! DeleteObject and DeleteObjects.

use client::classes::s3_index::{Condition, Outcome};
use s3s::{
    S3ErrorCode, S3Result,
    dto::{
        self, Delete, DeleteObjectInput, DeleteObjectOutput, DeleteObjectsInput, DeleteObjectsOutput, DeletedObject,
        ObjectIdentifier,
    },
};

use super::{
    Service,
    conditions::{index_etag, write_condition},
    objects::{check_key, refusal_of},
};
use crate::{
    errors::{not_implemented, refuse},
    parameters::check_version,
    request::Request,
};

/// Objects in one DeleteObjects, as on AWS.
const DELETIONS_MAX: usize = 1000;

impl Service {
    pub(super) async fn remove_one(&self, request: &Request, input: DeleteObjectInput) -> S3Result<DeleteObjectOutput> {
        check_version(input.version_id.as_deref())?;
        let condition = write_condition(&request.head)?;
        let bucket = self.gateway.bucket(&input.bucket, &request.user.name).await?;
        let outcomes = self.gateway.delete(&bucket, vec![(input.key.into_bytes(), condition)]).await?;
        match outcomes.iter().find(|outcome| **outcome != Outcome::Done) {
            Some(outcome) => Err(refusal_of(outcome)),
            None => Ok(DeleteObjectOutput::default()),
        }
    }

    pub(super) async fn remove_many(
        &self,
        request: &Request,
        input: DeleteObjectsInput,
    ) -> S3Result<DeleteObjectsOutput> {
        let Delete { objects, quiet } = input.delete;
        if objects.is_empty() || objects.len() > DELETIONS_MAX {
            return Err(refuse(
                S3ErrorCode::MalformedXML,
                format!("One request deletes 1 to {DELETIONS_MAX} objects."),
            ));
        }
        let bucket = self.gateway.bucket(&input.bucket, &request.user.name).await?;
        let deletions: Vec<_> = objects.iter().map(deletion).collect();
        let mut outcomes =
            self.gateway.delete(&bucket, deletions.iter().flatten().cloned().collect()).await?.into_iter();
        let mut output = DeleteObjectsOutput::default();
        for (object, deletion) in objects.into_iter().zip(deletions) {
            let (key, version_id) = (Some(object.key), object.version_id);
            let failed = || outcomes.next().filter(|outcome| *outcome != Outcome::Done).as_ref().map(refusal_of);
            match deletion.err().or_else(failed) {
                Some(refusal) => {
                    let (code, message) =
                        (Some(refusal.code().as_str().to_owned()), refusal.message().map(str::to_owned));
                    output.errors.get_or_insert_default().push(dto::Error { code, key, message, version_id });
                }
                None if quiet == Some(true) => {}
                None => {
                    output.deleted.get_or_insert_default().push(DeletedObject { key, version_id, ..Default::default() })
                }
            }
        }
        Ok(output)
    }
}

fn deletion(object: &ObjectIdentifier) -> S3Result<(Vec<u8>, Condition)> {
    let ObjectIdentifier { key, version_id, e_tag, last_modified_time, size } = object;
    check_key(key)?;
    check_version(version_id.as_deref())?;
    if last_modified_time.is_some() || size.is_some() {
        return Err(not_implemented("A deletion supports only ETag as a condition, not LastModifiedTime or Size."));
    }
    let matches = e_tag.as_ref().map(|etag| index_etag(etag.value()));
    Ok((key.clone().into_bytes(), Condition { matches, ..Condition::default() }))
}
