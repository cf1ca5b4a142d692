//! The operations that the gateway serves. The protocol library replies `NotImplemented` to all others.

mod buckets;
mod conditions;
pub(crate) mod control;
mod copies;
mod deletions;
mod encryption;
mod integration;
mod lifecycle;
mod listings;
mod lookup;
pub(crate) mod objects;
mod outgoing;
mod reads;
pub(crate) mod replicas;
mod replication;
mod sharing;
mod tagging;
mod upload_listings;
mod uploads;
mod versioning;

use std::{
    any::Any,
    sync::Arc,
    task::{Poll, ready},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use hyper::StatusCode;
use s3_http::{
    errors::{access_denied, internal_error, refuse},
    parameters::{self, Accepted},
};
use s3_store::{StoreError, timers::pause};
use s3s::{S3, S3Error, S3ErrorCode, S3Request, S3Response, S3Result, dto};
use telemetry::clock::boot_clock_now;

use crate::{errors::of_store, gateway::Gateway, request::Request, waiting::unless_commit_is_late};

/// Spreads the three attempts of an SDK over the half minute in which the space of deleted data returns.
const SPACE_WAIT: Duration = Duration::from_secs(18);

#[derive(Debug, Clone)]
pub(crate) struct Service {
    pub gateway: Arc<Gateway>,
}

type Output = Box<dyn Any + Send>;

impl Service {
    /// Authorizes and admits an operation, and runs it in its own task. If the client disconnects, the task sees the
    /// body end early and removes what it wrote, instead of being cancelled halfway.
    ///
    /// The output's type is erased, so that this code is compiled once and not for each operation.
    fn run<'a>(
        &'a self,
        operation: &'static str,
        accepted: &'a Accepted,
        request: Arc<Request>,
        execution: BoxFuture<'static, S3Result<Output>>,
    ) -> BoxFuture<'a, S3Result<Output>> {
        Box::pin(async move {
            let started = boot_clock_now();
            let outcome = async {
                accepted.check(operation, &request.head)?;
                // A restore within this process may meet an archive that an earlier release has stored.
                if request.exchange.address.is_some() {
                    parameters::check_batch_upload(&request.head)?;
                }
                self.authorize(&request, operation).await?;
                let ticket = self.gateway.storage.admission.admit(request.user.flow()).await.map_err(of_store)?;
                let (gateway, running) = (Arc::clone(&self.gateway), Arc::clone(&request));
                let task = tokio::spawn(ticket.run(async move {
                    let is_cut_off = || !gateway.storage.intents.reaches_cluster();
                    let outcome = unless_commit_is_late(&running.exchange, is_cut_off, execution).await;
                    outcome.unwrap_or_else(|| Err(of_store(StoreError::Busy)))
                }));
                request.conclude(task.await.unwrap_or_else(|error| {
                    tracing::error!(%error, operation, "a request's task failed");
                    Err(internal_error())
                }))
            };
            let outcome = match outcome.await {
                Err(error) => Err(self.await_space(&request, error).await),
                outcome => outcome,
            };
            let code = outcome.as_ref().err().map(|error| error.code().as_str());
            self.gateway.metrics.note(operation, boot_clock_now().since(started), code);
            outcome
        })
    }

    /// Turns the error of a full cluster into one that clients retry, while deleted data is about to be freed.
    async fn await_space(&self, request: &Request, error: S3Error) -> S3Error {
        let is_full = error.status_code() == Some(StatusCode::INSUFFICIENT_STORAGE);
        // Callers within this process do not retry.
        if !is_full
            || request.exchange.address.is_none()
            || self.gateway.storage.intents.expects_space().await != Ok(true)
        {
            return error;
        }
        pause(SPACE_WAIT).await;
        refuse(S3ErrorCode::SlowDown, "The cluster is full until recently deleted data has been freed. Try again.")
    }
}

/// Converts the erased output back to the operation's own type.
fn typed<O: 'static>(mut running: BoxFuture<'_, S3Result<Output>>) -> BoxFuture<'_, S3Result<S3Response<O>>> {
    Box::pin(std::future::poll_fn(move |context| {
        let output = ready!(running.poll_unpin(context))?;
        Poll::Ready(Ok(S3Response::new(*output.downcast().expect("an operation returns its own output type"))))
    }))
}

/// Each row: the library's method and types, the operation's name, its accepted parameters, and the method that runs
/// it. The methods are not `async`, which would compile a state machine around each large input type.
macro_rules! operations {
    ($($name:ident($input:ident) -> $output:ident: $title:literal, $accepted:ident, $method:ident;)*) => {
        #[cfg(test)]
        const OPERATIONS: &[&str] = &[$($title),*];

        /// What each operation accepts.
        pub(crate) const IMPLEMENTED: &[&Accepted] = &[$(&parameters::$accepted),*];

        impl S3 for Service {
            $(fn $name<'a: 'future, 'future>(
                &'a self,
                parsed: S3Request<dto::$input>,
            ) -> BoxFuture<'future, S3Result<S3Response<dto::$output>>> {
                let Some(request) = parsed.extensions.get::<Arc<Request>>().cloned() else {
                    return typed(Box::pin(std::future::ready(Err(access_denied("Access Denied")))));
                };
                let (service, own, input) = (self.clone(), Arc::clone(&request), parsed.input);
                let execution = Box::pin(async move {
                    Ok(Box::<dto::$output>::new(service.$method(&own, input).await?) as Output)
                });
                typed(self.run($title, &parameters::$accepted, request, execution))
            })*
        }
    };
}

operations! {
    list_buckets(ListBucketsInput) -> ListBucketsOutput: "ListBuckets", LIST_BUCKETS, all_buckets;
    create_bucket(CreateBucketInput) -> CreateBucketOutput: "CreateBucket", CREATE_BUCKET, add_bucket;
    head_bucket(HeadBucketInput) -> HeadBucketOutput: "HeadBucket", BUCKET, stat_bucket;
    delete_bucket(DeleteBucketInput) -> DeleteBucketOutput: "DeleteBucket", BUCKET, remove_bucket;
    get_bucket_location(GetBucketLocationInput) -> GetBucketLocationOutput:
        "GetBucketLocation", BUCKET_LOCATION, bucket_location;
    get_bucket_versioning(GetBucketVersioningInput) -> GetBucketVersioningOutput:
        "GetBucketVersioning", BUCKET_VERSIONING, read_versioning;
    put_bucket_versioning(PutBucketVersioningInput) -> PutBucketVersioningOutput:
        "PutBucketVersioning", BUCKET_VERSIONING, write_versioning;
    get_object_lock_configuration(GetObjectLockConfigurationInput) -> GetObjectLockConfigurationOutput:
        "GetObjectLockConfiguration", BUCKET_LOCK, read_lock;
    put_object_lock_configuration(PutObjectLockConfigurationInput) -> PutObjectLockConfigurationOutput:
        "PutObjectLockConfiguration", BUCKET_LOCK, write_lock;
    get_object_retention(GetObjectRetentionInput) -> GetObjectRetentionOutput:
        "GetObjectRetention", RETENTION, read_retention;
    put_object_retention(PutObjectRetentionInput) -> PutObjectRetentionOutput:
        "PutObjectRetention", RETENTION, write_retention;
    get_object_legal_hold(GetObjectLegalHoldInput) -> GetObjectLegalHoldOutput:
        "GetObjectLegalHold", LEGAL_HOLD, read_legal_hold;
    put_object_legal_hold(PutObjectLegalHoldInput) -> PutObjectLegalHoldOutput:
        "PutObjectLegalHold", LEGAL_HOLD, write_legal_hold;
    get_bucket_lifecycle_configuration(GetBucketLifecycleConfigurationInput) -> GetBucketLifecycleConfigurationOutput:
        "GetBucketLifecycleConfiguration", BUCKET_LIFECYCLE, read_lifecycle;
    put_bucket_lifecycle_configuration(PutBucketLifecycleConfigurationInput) -> PutBucketLifecycleConfigurationOutput:
        "PutBucketLifecycleConfiguration", BUCKET_LIFECYCLE, write_lifecycle;
    delete_bucket_lifecycle(DeleteBucketLifecycleInput) -> DeleteBucketLifecycleOutput:
        "DeleteBucketLifecycle", BUCKET_LIFECYCLE, remove_lifecycle;
    get_bucket_encryption(GetBucketEncryptionInput) -> GetBucketEncryptionOutput:
        "GetBucketEncryption", BUCKET_ENCRYPTION, read_encryption;
    put_bucket_encryption(PutBucketEncryptionInput) -> PutBucketEncryptionOutput:
        "PutBucketEncryption", BUCKET_ENCRYPTION, write_encryption;
    delete_bucket_encryption(DeleteBucketEncryptionInput) -> DeleteBucketEncryptionOutput:
        "DeleteBucketEncryption", BUCKET_ENCRYPTION, remove_encryption;
    get_bucket_tagging(GetBucketTaggingInput) -> GetBucketTaggingOutput:
        "GetBucketTagging", BUCKET_TAGGING, read_bucket_tags;
    put_bucket_tagging(PutBucketTaggingInput) -> PutBucketTaggingOutput:
        "PutBucketTagging", BUCKET_TAGGING, write_bucket_tags;
    delete_bucket_tagging(DeleteBucketTaggingInput) -> DeleteBucketTaggingOutput:
        "DeleteBucketTagging", BUCKET_TAGGING, remove_bucket_tags;
    get_bucket_cors(GetBucketCorsInput) -> GetBucketCorsOutput: "GetBucketCors", BUCKET_CORS, read_cors;
    put_bucket_cors(PutBucketCorsInput) -> PutBucketCorsOutput: "PutBucketCors", BUCKET_CORS, write_cors;
    delete_bucket_cors(DeleteBucketCorsInput) -> DeleteBucketCorsOutput: "DeleteBucketCors", BUCKET_CORS, remove_cors;
    list_objects(ListObjectsInput) -> ListObjectsOutput: "ListObjects", LIST_OBJECTS, list_v1;
    list_objects_v2(ListObjectsV2Input) -> ListObjectsV2Output: "ListObjectsV2", LIST_OBJECTS_V2, list_v2;
    list_object_versions(ListObjectVersionsInput) -> ListObjectVersionsOutput:
        "ListObjectVersions", LIST_VERSIONS, list_versions;
    put_object(PutObjectInput) -> PutObjectOutput: "PutObject", PUT_OBJECT, write;
    get_object(GetObjectInput) -> GetObjectOutput: "GetObject", READ_OBJECT, read;
    head_object(HeadObjectInput) -> HeadObjectOutput: "HeadObject", READ_OBJECT, stat;
    get_object_attributes(GetObjectAttributesInput) -> GetObjectAttributesOutput:
        "GetObjectAttributes", OBJECT_ATTRIBUTES, read_attributes;
    copy_object(CopyObjectInput) -> CopyObjectOutput: "CopyObject", COPY_OBJECT, copy;
    delete_object(DeleteObjectInput) -> DeleteObjectOutput: "DeleteObject", DELETE_OBJECT, remove_one;
    delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput: "DeleteObjects", DELETE_OBJECTS, remove_many;
    get_object_tagging(GetObjectTaggingInput) -> GetObjectTaggingOutput: "GetObjectTagging", OBJECT_TAGGING, read_tags;
    put_object_tagging(PutObjectTaggingInput) -> PutObjectTaggingOutput: "PutObjectTagging", OBJECT_TAGGING, write_tags;
    delete_object_tagging(DeleteObjectTaggingInput) -> DeleteObjectTaggingOutput:
        "DeleteObjectTagging", OBJECT_TAGGING, remove_tags;
    create_multipart_upload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput:
        "CreateMultipartUpload", CREATE_UPLOAD, begin_upload;
    upload_part(UploadPartInput) -> UploadPartOutput: "UploadPart", UPLOAD_PART, write_part;
    upload_part_copy(UploadPartCopyInput) -> UploadPartCopyOutput: "UploadPartCopy", COPY_PART, copy_part;
    complete_multipart_upload(CompleteMultipartUploadInput) -> CompleteMultipartUploadOutput:
        "CompleteMultipartUpload", COMPLETE_UPLOAD, complete_upload;
    abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput:
        "AbortMultipartUpload", ABORT_UPLOAD, abort_upload;
    list_parts(ListPartsInput) -> ListPartsOutput: "ListParts", LIST_PARTS, show_parts;
    list_multipart_uploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput:
        "ListMultipartUploads", LIST_UPLOADS, show_uploads;
    get_bucket_policy(GetBucketPolicyInput) -> GetBucketPolicyOutput: "GetBucketPolicy", BUCKET_POLICY, read_policy;
    put_bucket_policy(PutBucketPolicyInput) -> PutBucketPolicyOutput: "PutBucketPolicy", BUCKET_POLICY, write_policy;
    delete_bucket_policy(DeleteBucketPolicyInput) -> DeleteBucketPolicyOutput:
        "DeleteBucketPolicy", BUCKET_POLICY, remove_policy;
    get_bucket_acl(GetBucketAclInput) -> GetBucketAclOutput: "GetBucketAcl", BUCKET_ACL, read_bucket_acl;
    put_bucket_acl(PutBucketAclInput) -> PutBucketAclOutput: "PutBucketAcl", BUCKET_ACL, write_bucket_acl;
    get_object_acl(GetObjectAclInput) -> GetObjectAclOutput: "GetObjectAcl", OBJECT_ACL, read_object_acl;
    put_object_acl(PutObjectAclInput) -> PutObjectAclOutput: "PutObjectAcl", OBJECT_ACL, write_object_acl;
    get_bucket_ownership_controls(GetBucketOwnershipControlsInput) -> GetBucketOwnershipControlsOutput:
        "GetBucketOwnershipControls", OWNERSHIP, read_ownership;
    put_bucket_ownership_controls(PutBucketOwnershipControlsInput) -> PutBucketOwnershipControlsOutput:
        "PutBucketOwnershipControls", OWNERSHIP, write_ownership;
    delete_bucket_ownership_controls(DeleteBucketOwnershipControlsInput) -> DeleteBucketOwnershipControlsOutput:
        "DeleteBucketOwnershipControls", OWNERSHIP, remove_ownership;
    get_public_access_block(GetPublicAccessBlockInput) -> GetPublicAccessBlockOutput:
        "GetPublicAccessBlock", ACCESS_BLOCK, read_access_block;
    put_public_access_block(PutPublicAccessBlockInput) -> PutPublicAccessBlockOutput:
        "PutPublicAccessBlock", ACCESS_BLOCK, write_access_block;
    delete_public_access_block(DeletePublicAccessBlockInput) -> DeletePublicAccessBlockOutput:
        "DeletePublicAccessBlock", ACCESS_BLOCK, remove_access_block;
    get_bucket_request_payment(GetBucketRequestPaymentInput) -> GetBucketRequestPaymentOutput:
        "GetBucketRequestPayment", PAYER, read_payer;
    put_bucket_request_payment(PutBucketRequestPaymentInput) -> PutBucketRequestPaymentOutput:
        "PutBucketRequestPayment", PAYER, write_payer;
    get_bucket_website(GetBucketWebsiteInput) -> GetBucketWebsiteOutput: "GetBucketWebsite", WEBSITE, read_website;
    put_bucket_website(PutBucketWebsiteInput) -> PutBucketWebsiteOutput: "PutBucketWebsite", WEBSITE, write_website;
    delete_bucket_website(DeleteBucketWebsiteInput) -> DeleteBucketWebsiteOutput:
        "DeleteBucketWebsite", WEBSITE, remove_website;
    get_bucket_notification_configuration(GetBucketNotificationConfigurationInput)
        -> GetBucketNotificationConfigurationOutput:
        "GetBucketNotificationConfiguration", NOTIFICATION, read_notifications;
    put_bucket_notification_configuration(PutBucketNotificationConfigurationInput)
        -> PutBucketNotificationConfigurationOutput:
        "PutBucketNotificationConfiguration", NOTIFICATION, write_notifications;
    get_bucket_logging(GetBucketLoggingInput) -> GetBucketLoggingOutput: "GetBucketLogging", LOGGING, read_logging;
    put_bucket_logging(PutBucketLoggingInput) -> PutBucketLoggingOutput: "PutBucketLogging", LOGGING, write_logging;
    get_bucket_replication(GetBucketReplicationInput) -> GetBucketReplicationOutput:
        "GetBucketReplication", REPLICATION, read_replication;
    put_bucket_replication(PutBucketReplicationInput) -> PutBucketReplicationOutput:
        "PutBucketReplication", REPLICATION, write_replication;
    delete_bucket_replication(DeleteBucketReplicationInput) -> DeleteBucketReplicationOutput:
        "DeleteBucketReplication", REPLICATION, remove_replication;
    get_bucket_policy_status(GetBucketPolicyStatusInput) -> GetBucketPolicyStatusOutput:
        "GetBucketPolicyStatus", POLICY_STATUS, policy_status;
}

#[cfg(test)]
#[test]
fn every_operation_has_an_action() {
    for name in OPERATIONS {
        assert!(s3_policy::Operation::named(name).is_some(), "{name} would always be denied");
    }
}
