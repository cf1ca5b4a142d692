//! Request signatures of versions 2 and 4. The caller looks up the secret and supplies the time.
//!
//! Version 2 does not record the time of signing, so its URL or form is refused while the expiry is more than 7 days
//! away.

pub mod sigv2;
pub mod sigv4;
#[cfg(test)]
mod tests;

use s3s::{S3Error, S3ErrorCode, S3Result};

use crate::{
    errors::{access_denied, refuse},
    head::Head,
};

/// The largest accepted difference between a client's clock and the gateway's.
pub const SKEW_SECONDS_MAX: i64 = 15 * 60;

/// The longest lifetime of a presigned URL or form: seven days, as on AWS.
pub const LIFETIME_SECONDS_MAX: i64 = 7 * 24 * 3600;

/// Refuses a request whose time differs too much from the gateway's. This bounds how long it can be replayed.
fn check_skew(signed_at: i64, now: i64) -> S3Result<()> {
    if signed_at < 0 {
        return Err(missing_date());
    }
    let skew = signed_at.abs_diff(now);
    if skew > SKEW_SECONDS_MAX.unsigned_abs() {
        let message = format!("The request time differs from the gateway's by {skew} seconds; the limit is 900.");
        return Err(refuse(S3ErrorCode::RequestTimeTooSkewed, message));
    }
    Ok(())
}

/// Refuses `x-amz-*` headers for which `is_signed` is false.
pub fn check_signed_headers(head: &Head, is_signed: impl Fn(&str) -> bool) -> S3Result<()> {
    // These cannot change what the request does. CloudFront adds the first two.
    const EXEMPT: [&str; 5] = ["x-amz-cf-id", "x-amz-cf-pop", "x-amz-content-sha256", "x-amz-date", "x-amz-user-agent"];
    let names = head.headers.keys().map(hyper::header::HeaderName::as_str);
    let unsigned = |name: &&str| name.starts_with("x-amz-") && !EXEMPT.contains(name) && !is_signed(name);
    let unsigned: Vec<&str> = names.filter(unsigned).collect();
    if unsigned.is_empty() {
        return Ok(());
    }
    Err(access_denied(format!("The request has headers that are not signed: {}.", unsigned.join(", "))))
}

pub fn expired() -> S3Error {
    access_denied("Request has expired")
}

fn missing_date() -> S3Error {
    access_denied("A signed request needs a valid Date or x-amz-date header.")
}

pub(crate) fn signature_mismatch() -> S3Error {
    let message = "The signature does not match the request. Check the secret key, and that no proxy changes the \
                   Host header or the path.";
    refuse(S3ErrorCode::SignatureDoesNotMatch, message)
}
