//! S3 errors.

use std::borrow::Cow;

use hyper::StatusCode;
use s3s::{S3Error, S3ErrorCode};

/// Characters of a message, which may quote a client's input.
const MESSAGE_CHARACTERS_MAX: usize = 1000;

/// An error with a message. Characters that XML cannot carry are replaced.
pub fn refuse(code: S3ErrorCode, message: impl Into<Cow<'static, str>>) -> S3Error {
    let printable = |character: char| match character {
        '\0'..='\x1f' | '\u{fffe}' | '\u{ffff}' => char::REPLACEMENT_CHARACTER,
        character => character,
    };
    S3Error::with_message(code, message.into().chars().take(MESSAGE_CHARACTERS_MAX).map(printable).collect::<String>())
}

/// An error whose code the protocol library does not define.
pub fn custom(code: &'static str, status: StatusCode, message: impl Into<Cow<'static, str>>) -> S3Error {
    let mut error = refuse(S3ErrorCode::Custom(code.into()), message);
    error.set_status_code(status);
    error
}

pub fn access_denied(message: impl Into<Cow<'static, str>>) -> S3Error {
    refuse(S3ErrorCode::AccessDenied, message)
}

pub fn invalid_argument(message: impl Into<Cow<'static, str>>) -> S3Error {
    refuse(S3ErrorCode::InvalidArgument, message)
}

pub fn invalid_request(message: impl Into<Cow<'static, str>>) -> S3Error {
    refuse(S3ErrorCode::InvalidRequest, message)
}

pub fn not_implemented(message: impl Into<Cow<'static, str>>) -> S3Error {
    refuse(S3ErrorCode::NotImplemented, message)
}

/// The caller logs the cause.
pub fn internal_error() -> S3Error {
    refuse(S3ErrorCode::InternalError, "The request failed. The gateway's log has the cause.")
}

pub fn no_such_key() -> S3Error {
    refuse(S3ErrorCode::NoSuchKey, "The specified key does not exist.")
}

pub fn no_such_bucket() -> S3Error {
    refuse(S3ErrorCode::NoSuchBucket, "The specified bucket does not exist")
}

pub fn no_such_upload() -> S3Error {
    let message = "The specified multipart upload does not exist. The upload ID may be invalid, \
                   or the upload may have been aborted or completed.";
    refuse(S3ErrorCode::NoSuchUpload, message)
}

pub fn condition_failed() -> S3Error {
    refuse(S3ErrorCode::PreconditionFailed, "At least one of the pre-conditions you specified did not hold")
}

/// The bucket or the object changes faster than the request can follow.
pub fn busy() -> S3Error {
    refuse(S3ErrorCode::SlowDown, "The bucket or object is being changed concurrently. Try again.")
}

pub fn too_large() -> S3Error {
    refuse(S3ErrorCode::EntityTooLarge, "One request may store at most 5 GiB. Use a multipart upload.")
}
