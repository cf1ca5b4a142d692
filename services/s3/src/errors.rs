//! The translation of errors of the cluster and of the storage layer into S3 errors.

use client::{Error, ErrorKind};
use hyper::StatusCode;
use s3_http::{
    errors::{
        access_denied, busy, condition_failed, custom, internal_error, no_such_bucket, no_such_key, no_such_upload,
        not_implemented, refuse, too_large,
    },
    payload::incomplete,
};
use s3_store::StoreError;
use s3s::{S3Error, S3ErrorCode};

/// Translates a cluster error, and logs it if it needs an operator's attention. The cause is kept as the source.
pub(crate) fn of_cluster(error: Error) -> S3Error {
    let mut translated = match error.kind {
        ErrorKind::Retry | ErrorKind::RefreshMap => refuse(S3ErrorCode::SlowDown, "The cluster is busy. Try again."),
        ErrorKind::Closed | ErrorKind::Denied => {
            tracing::warn!(%error, "the cluster refused a request of this gateway");
            refuse(S3ErrorCode::ServiceUnavailable, "The gateway cannot access the cluster. Try again.")
        }
        ErrorKind::Full => custom(
            "InsufficientStorage",
            StatusCode::INSUFFICIENT_STORAGE,
            "The cluster is full, or a pool has reached its quota. Objects can still be read and deleted.",
        ),
        ErrorKind::Invalid => refuse(S3ErrorCode::InvalidRequest, error.message.clone()),
        ErrorKind::NotFound | ErrorKind::Exists | ErrorKind::Damaged | ErrorKind::Internal => {
            tracing::error!(kind = error.kind.name(), %error, "a request failed");
            internal_error()
        }
    };
    translated.set_source(Box::new(error));
    translated
}

pub(crate) fn not_upgraded() -> S3Error {
    not_implemented(
        "This feature needs a finished upgrade: upgrade all gateways, and run `ika osd require-osd-release 3`.",
    )
}

pub(crate) fn of_store(error: StoreError) -> S3Error {
    match error {
        StoreError::Cluster(error) => of_cluster(error),
        StoreError::Source(error) => match error.downcast::<S3Error>() {
            Ok(refusal) => *refusal,
            Err(other) => of_cluster(Error::internal(other.to_string())),
        },
        StoreError::NoSuchBucket => no_such_bucket(),
        StoreError::NoSuchKey => no_such_key(),
        StoreError::NoSuchUpload => no_such_upload(),
        StoreError::ConditionFailed => condition_failed(),
        StoreError::Busy => busy(),
        StoreError::Overloaded => {
            refuse(S3ErrorCode::SlowDown, "The gateway has too many requests. Send fewer at once, and try again.")
        }
        StoreError::Converting => refuse(S3ErrorCode::SlowDown, "The bucket's index is being converted. Try again."),
        StoreError::NotUpgraded => not_upgraded(),
        StoreError::WrongLength => incomplete(),
        StoreError::OverQuota => {
            custom("QuotaExceeded", StatusCode::FORBIDDEN, "The upload exceeds the quota of the user or bucket.")
        }
        StoreError::TooLarge => too_large(),
        StoreError::Locked | StoreError::RetentionWeakened => access_denied(format!("Access Denied because {error}.")),
        StoreError::UnknownStorageClass { class, known } => {
            refuse(S3ErrorCode::InvalidStorageClass, format!("Invalid storage class `{class}`: expected {known}."))
        }
        StoreError::KeyDisabled(name) => {
            custom("KMS.DisabledException", StatusCode::BAD_REQUEST, format!("The key `{name}` is disabled."))
        }
        StoreError::KeyNotFound(name) => custom(
            "KMS.NotFoundException",
            StatusCode::BAD_REQUEST,
            format!("The key `{name}` does not exist. An operator creates it with `ika s3 kms create`."),
        ),
    }
}
