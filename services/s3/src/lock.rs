//! Object lock in requests and replies.

use s3_http::{
    errors::{internal_error, invalid_argument, invalid_request},
    head::Head,
    times::{TIME_MS_END, format_iso_time},
};
use s3_store::{
    buckets::BucketInfo,
    lock::{Configuration, Lock, Mode, Retention, SETTING, hold_name},
};
use s3s::{
    S3Result,
    dto::{Timestamp, TimestampFormat},
};
use time::OffsetDateTime;

use crate::{errors::of_cluster, request::Request};

const MODE: &str = "x-amz-object-lock-mode";
const RETAIN_UNTIL: &str = "x-amz-object-lock-retain-until-date";
const LEGAL_HOLD: &str = "x-amz-object-lock-legal-hold";

/// Refuses a date that is not in the future.
pub(crate) fn new_retention(mode: Mode, until: Timestamp, now_ms: u64) -> S3Result<Retention> {
    let until_ms = u64::try_from(OffsetDateTime::from(until).unix_timestamp_nanos() / 1_000_000).ok();
    match until_ms.filter(|until_ms| (now_ms..TIME_MS_END).contains(until_ms)) {
        Some(until_ms) => Ok(Retention { mode, until_ms }),
        None => Err(invalid_argument("The retain-until date must be in the future, and before the year 10000.")),
    }
}

/// Fails unless the bucket has object lock enabled.
pub(crate) fn lock_configuration(bucket: &BucketInfo) -> S3Result<Configuration> {
    let configuration = bucket.decoded(SETTING).map_err(of_cluster)?;
    configuration.ok_or_else(|| invalid_request("The bucket does not have object lock enabled."))
}

pub(crate) fn parse_hold(text: &str) -> Option<bool> {
    [true, false].into_iter().find(|is_on| hold_name(*is_on) == text)
}

/// The lock that a request's headers give to a new object.
pub(crate) fn requested_lock(head: &Head, bucket: &BucketInfo, now_ms: u64) -> S3Result<Lock> {
    let retention = match (head.header(MODE), head.header(RETAIN_UNTIL)) {
        (None, None) => None,
        (Some(mode), Some(until)) => {
            let invalid_mode =
                || invalid_argument(format!("Invalid {MODE} `{mode}`: expected GOVERNANCE or COMPLIANCE."));
            let until = Timestamp::parse(TimestampFormat::DateTime, &until)
                .map_err(|_| invalid_argument(format!("Invalid {RETAIN_UNTIL} `{until}`: expected ISO 8601.")))?;
            Some(new_retention(Mode::parse(&mode).ok_or_else(invalid_mode)?, until, now_ms)?)
        }
        _ => return Err(invalid_argument(format!("{MODE} and {RETAIN_UNTIL} must be given together."))),
    };
    let hold = |text: String| {
        parse_hold(&text).ok_or_else(|| invalid_argument(format!("Invalid {LEGAL_HOLD} `{text}`: expected ON or OFF.")))
    };
    let lock = Lock { retention, legal_hold: head.header(LEGAL_HOLD).map(hold).transpose()? };
    if lock != Lock::default() {
        lock_configuration(bucket)?;
    }
    Ok(lock)
}

/// Sets the reply headers that the caller may see.
pub(crate) fn show_lock(lock: &Lock, request: &Request) -> S3Result<()> {
    if let Some(Retention { mode, until_ms }) = lock.retention.filter(|_| request.may("s3:GetObjectRetention")) {
        request.set_reply_header(MODE, mode.name())?;
        request.set_reply_header(RETAIN_UNTIL, &format_iso_time(until_ms).ok_or_else(internal_error)?)?;
    }
    match lock.legal_hold.filter(|_| request.may("s3:GetObjectLegalHold")) {
        Some(is_on) => request.set_reply_header(LEGAL_HOLD, hold_name(is_on)),
        None => Ok(()),
    }
}
