//! Object lock: the retention and legal hold of a version, and a bucket's default retention.

use serde::{Deserialize, Serialize};

use crate::{StoreError, StoreResult, buckets::BucketInfo, options::DAY_MS};

/// The name of the setting that holds a bucket's [`Configuration`]. It exists if object lock is enabled.
pub const SETTING: &str = "object-lock";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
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
pub struct Retention {
    pub mode: Mode,
    pub until_ms: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    pub retention: Option<Retention>,
    /// `None` if it has never been set.
    pub legal_hold: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Period {
    Days(u16),
    Years(u16),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    pub default: Option<(Mode, Period)>,
}

pub fn hold_name(is_on: bool) -> &'static str {
    if is_on { "ON" } else { "OFF" }
}

impl Lock {
    /// Adds the bucket's default retention to a version that is created at `now_ms` without one.
    pub fn with_default(self, bucket: &BucketInfo, now_ms: u64) -> StoreResult<Self> {
        let default = bucket.decoded::<Configuration>(SETTING)?.and_then(|lock| lock.default);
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
    pub fn check_removal(&self, bypasses_governance: bool, now_ms: u64) -> StoreResult<()> {
        if self.legal_hold == Some(true) || self.retention_at(now_ms, bypasses_governance).is_some() {
            return Err(StoreError::Locked);
        }
        Ok(())
    }

    /// While a retention is in force, it can only be extended.
    pub fn set_retention(&mut self, new: Option<Retention>, bypasses_governance: bool, now_ms: u64) -> StoreResult<()> {
        if let Some(old) = self.retention_at(now_ms, bypasses_governance)
            && new.is_none_or(|new| new.mode != old.mode || new.until_ms < old.until_ms)
        {
            return Err(StoreError::RetentionWeakened);
        }
        self.retention = new;
        Ok(())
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
        assert!(Lock { retention: None, legal_hold: Some(true) }.check_removal(true, 10).is_err());
        assert!(
            Lock { retention: kept(Compliance, u64::MAX), legal_hold: Some(false) }.check_removal(true, 10).is_err()
        );
    }
}
