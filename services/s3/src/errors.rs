//! S3 errors, and the translation of the cluster's errors into them.

use std::borrow::Cow;

use client::{Error, ErrorKind};
use hyper::StatusCode;
use s3s::{S3Error, S3ErrorCode};

use crate::body::BodyError;

/// Characters of a message, which may quote a client's input.
const MESSAGE_CHARACTERS_MAX: usize = 1000;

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

/// Whether a change that failed with this error may have been applied all the same.
pub(crate) fn may_have_been_applied(error: &S3Error) -> bool {
    let cause = error.source().and_then(|source| source.downcast_ref::<Error>());
    cause.is_some_and(|cause| cause.kind != ErrorKind::Full)
}

pub(crate) fn of_body(error: BodyError) -> S3Error {
    match error {
        BodyError::Refused(refusal) => refusal,
        BodyError::Cluster(error) => of_cluster(error),
    }
}

/// An error with a message. Characters that XML cannot carry are replaced.
pub(crate) fn refuse(code: S3ErrorCode, message: impl Into<Cow<'static, str>>) -> S3Error {
    let printable = |character: char| match character {
        '\0'..='\x1f' | '\u{fffe}' | '\u{ffff}' => char::REPLACEMENT_CHARACTER,
        character => character,
    };
    S3Error::with_message(code, message.into().chars().take(MESSAGE_CHARACTERS_MAX).map(printable).collect::<String>())
}

/// An error whose code the protocol library does not define.
pub(crate) fn custom(code: &'static str, status: StatusCode, message: impl Into<Cow<'static, str>>) -> S3Error {
    let mut error = refuse(S3ErrorCode::Custom(code.into()), message);
    error.set_status_code(status);
    error
}

pub(crate) fn access_denied(message: impl Into<Cow<'static, str>>) -> S3Error {
    refuse(S3ErrorCode::AccessDenied, message)
}

pub(crate) fn invalid_argument(message: impl Into<Cow<'static, str>>) -> S3Error {
    refuse(S3ErrorCode::InvalidArgument, message)
}

pub(crate) fn invalid_request(message: impl Into<Cow<'static, str>>) -> S3Error {
    refuse(S3ErrorCode::InvalidRequest, message)
}

pub(crate) fn not_implemented(message: impl Into<Cow<'static, str>>) -> S3Error {
    refuse(S3ErrorCode::NotImplemented, message)
}

/// The caller logs the cause.
pub(crate) fn internal_error() -> S3Error {
    refuse(S3ErrorCode::InternalError, "The request failed. The gateway's log has the cause.")
}

pub(crate) fn no_such_key() -> S3Error {
    refuse(S3ErrorCode::NoSuchKey, "The specified key does not exist.")
}

pub(crate) fn no_such_bucket() -> S3Error {
    refuse(S3ErrorCode::NoSuchBucket, "The specified bucket does not exist")
}

pub(crate) fn no_such_upload() -> S3Error {
    let message = "The specified multipart upload does not exist. The upload ID may be invalid, \
                   or the upload may have been aborted or completed.";
    refuse(S3ErrorCode::NoSuchUpload, message)
}

pub(crate) fn condition_failed() -> S3Error {
    refuse(S3ErrorCode::PreconditionFailed, "At least one of the pre-conditions you specified did not hold")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_definite_refusal_permits_removing_uploaded_data() {
        assert!(may_have_been_applied(&of_cluster(Error::retry("timed out"))));
        assert!(may_have_been_applied(&of_cluster(Error::closed("shutting down"))));
        assert!(!may_have_been_applied(&of_cluster(Error::full("no space"))));
        assert!(!may_have_been_applied(&no_such_bucket()));
    }
}
