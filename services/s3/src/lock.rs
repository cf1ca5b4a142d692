//! Object lock: the retention and legal hold of a version, and a bucket's default retention.

use s3s::{
    S3Result,
    dto::{Timestamp, TimestampFormat},
};
use serde::{Deserialize, Serialize};
use telemetry::clock::wall_clock_milliseconds;
use time::OffsetDateTime;

use crate::{
    buckets::BucketInfo,
    errors::{access_denied, invalid_argument, invalid_request, of_cluster},
    head::Head,
    options::DAY_MS,
    request::Request,
    times::timestamp,
};

/// The name of the setting that holds a bucket's [`Configuration`]. It exists if object lock is enabled.
pub(crate) const SETTING: &str = "object-lock";

const MODE: &str = "x-amz-object-lock-mode";
const RETAIN_UNTIL: &str = "x-amz-object-lock-retain-until-date";
const LEGAL_HOLD: &str = "x-amz-object-lock-legal-hold";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Mode {
    /// A user with the right to bypass it can shorten or remove the retention.
    Governance,
    /// No user can.
    Compliance,
}

impl Mode {
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Governance, Self::Compliance].into_iter().find(|mode| mode.name() == text)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Governance => "GOVERNANCE",
            Self::Compliance => "COMPLIANCE",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Retention {
    pub mode: Mode,
    pub until_ms: u64,
}

impl Retention {
    /// Refuses a date that is not in the future.
    pub fn new(mode: Mode, until: Timestamp) -> S3Result<Self> {
        // S3's date formats end with the year 9999.
        let until_ms = u64::try_from(OffsetDateTime::from(until).unix_timestamp_nanos() / 1_000_000).ok();
        match until_ms.filter(|until_ms| (wall_clock_milliseconds()..253_402_300_800_000).contains(until_ms)) {
            Some(until_ms) => Ok(Self { mode, until_ms }),
            None => Err(invalid_argument("The retain-until date must be in the future, and before the year 10000.")),
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lock {
    pub retention: Option<Retention>,
    /// `None` if it has never been set.
    pub legal_hold: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Period {
    Days(u16),
    Years(u16),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Configuration {
    pub default: Option<(Mode, Period)>,
}

impl Configuration {
    /// Fails unless the bucket has object lock enabled.
    pub fn of(bucket: &BucketInfo) -> S3Result<Self> {
        let configuration = bucket.decoded(SETTING).map_err(of_cluster)?;
        configuration.ok_or_else(|| invalid_request("The bucket does not have object lock enabled."))
    }
}

pub(crate) fn parse_hold(text: &str) -> Option<bool> {
    [true, false].into_iter().find(|is_on| hold_name(*is_on) == text)
}

pub(crate) fn hold_name(is_on: bool) -> &'static str {
    if is_on { "ON" } else { "OFF" }
}

impl Lock {
    /// The lock that a request's headers give to a new object.
    pub fn of_request(head: &Head, bucket: &BucketInfo) -> S3Result<Self> {
        let retention = match (head.header(MODE), head.header(RETAIN_UNTIL)) {
            (None, None) => None,
            (Some(mode), Some(until)) => {
                let invalid_mode =
                    || invalid_argument(format!("Invalid {MODE} `{mode}`: expected GOVERNANCE or COMPLIANCE."));
                let until = Timestamp::parse(TimestampFormat::DateTime, &until)
                    .map_err(|_| invalid_argument(format!("Invalid {RETAIN_UNTIL} `{until}`: expected ISO 8601.")))?;
                Some(Retention::new(Mode::parse(&mode).ok_or_else(invalid_mode)?, until)?)
            }
            _ => return Err(invalid_argument(format!("{MODE} and {RETAIN_UNTIL} must be given together."))),
        };
        let hold = |text: String| {
            parse_hold(&text)
                .ok_or_else(|| invalid_argument(format!("Invalid {LEGAL_HOLD} `{text}`: expected ON or OFF.")))
        };
        let lock = Self { retention, legal_hold: head.header(LEGAL_HOLD).map(hold).transpose()? };
        if lock != Self::default() {
            Configuration::of(bucket)?;
        }
        Ok(lock)
    }

    /// Adds the bucket's default retention to a version that is created at `now_ms` without one.
    pub fn with_default(self, bucket: &BucketInfo, now_ms: u64) -> S3Result<Self> {
        let default = bucket.decoded::<Configuration>(SETTING).map_err(of_cluster)?.and_then(|lock| lock.default);
        let default = default.map(|(mode, period)| {
            let days = match period {
                Period::Days(days) => u64::from(days),
                // Never less than that many calendar years.
                Period::Years(years) => u64::from(years) * 365 + u64::from(years).div_ceil(4),
            };
            Retention { mode, until_ms: now_ms + days * DAY_MS }
        });
        Ok(Self { retention: self.retention.or(default), ..self })
    }

    fn retention_at(&self, now_ms: u64, bypasses_governance: bool) -> Option<Retention> {
        self.retention.filter(|kept| now_ms < kept.until_ms && !(bypasses_governance && kept.mode == Mode::Governance))
    }

    /// Fails if the version must not be deleted or replaced now.
    pub fn check_removal(&self, bypasses_governance: bool) -> S3Result<()> {
        if self.legal_hold == Some(true) || self.retention_at(wall_clock_milliseconds(), bypasses_governance).is_some()
        {
            return Err(access_denied("Access Denied because the object is protected by object lock."));
        }
        Ok(())
    }

    /// While a retention is in force, it can only be extended.
    pub fn set_retention(&mut self, new: Option<Retention>, bypasses_governance: bool, now_ms: u64) -> S3Result<()> {
        if let Some(old) = self.retention_at(now_ms, bypasses_governance)
            && new.is_none_or(|new| new.mode != old.mode || new.until_ms < old.until_ms)
        {
            return Err(access_denied("Access Denied because the retention can only be extended, in the same mode."));
        }
        self.retention = new;
        Ok(())
    }

    /// Sets the reply headers that the caller may see.
    pub fn show(&self, request: &Request) -> S3Result<()> {
        if let Some(Retention { mode, until_ms }) = self.retention.filter(|_| request.may("s3:GetObjectRetention")) {
            let mut until = Vec::new();
            timestamp(until_ms).format(TimestampFormat::DateTime, &mut until).map_err(s3s::S3Error::internal_error)?;
            request.set_reply_header(MODE, mode.name())?;
            request.set_reply_header(RETAIN_UNTIL, &String::from_utf8_lossy(&until))?;
        }
        match self.legal_hold.filter(|_| request.may("s3:GetObjectLegalHold")) {
            Some(is_on) => request.set_reply_header(LEGAL_HOLD, hold_name(is_on)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Mode::*, *};

    #[test]
    fn only_expiry_or_a_bypass_of_governance_weakens_a_retention() {
        let kept = |mode, until_ms| Some(Retention { mode, until_ms });
        for (old, new, without_bypass, with_bypass) in [
            (None, kept(Compliance, 20), true, true),
            (kept(Compliance, 20), kept(Compliance, 21), true, true),
            (kept(Compliance, 20), kept(Compliance, 19), false, false),
            (kept(Compliance, 20), kept(Governance, 21), false, false),
            (kept(Compliance, 20), None, false, false),
            (kept(Compliance, 10), None, true, true),
            (kept(Governance, 20), kept(Governance, 20), true, true),
            (kept(Governance, 20), kept(Compliance, 21), false, true),
            (kept(Governance, 20), None, false, true),
        ] {
            let allowed = |bypass| Lock { retention: old, legal_hold: None }.set_retention(new, bypass, 10).is_ok();
            assert_eq!([allowed(false), allowed(true)], [without_bypass, with_bypass], "{old:?} to {new:?}");
        }
        assert!(Lock { retention: None, legal_hold: Some(true) }.check_removal(true).is_err());
        assert!(Lock { retention: kept(Compliance, u64::MAX), legal_hold: Some(false) }.check_removal(true).is_err());
    }
}
