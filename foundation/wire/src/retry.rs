//! What a client and a primary tell each other about a write that is sent again (decision 0700).
//!
//! A PG keeps a bounded number of results. If it may have dropped that of a retry, it refuses the retry with
//! [`OpFailure::forgotten`]. Daemons before release 7 ignore the flags of this module.
//!
//! A first attempt that changes nothing may get an [unlogged](OpSuccess::unlogged) result, which the PG does not keep.

use types::{Epoch, Error, ErrorCode, ErrorKind, LogVersion};

use crate::{ClientOp, OpFailure, OpFlags, OpSuccess, SubOpResult};

/// Bits 16 to 31 of the flags are 0 in a first attempt. In a retry they are one more than the number of epochs since
/// the first attempt; all ones mean at least that many.
const AGE_SHIFT: u32 = 16;
const AGE_MAX: u32 = 0xffff;

impl OpFlags {
    /// If the PG has forgotten the result of this write, the client submits the write again. OSDs ignore this flag.
    pub const REPEAT_FORGOTTEN: Self = Self(1 << 14);
    /// If the operation consists of class calls without effects, its first attempt needs no log entry (decision 0825).
    /// In a read of a shard, this bit is part of the shard's position.
    pub const SKIP_LOG_IF_UNCHANGED: Self = Self(1 << 8);

    /// The flags of a retry in the epoch `now`, whose first attempt was sent in the epoch `first`.
    pub fn for_retry(first: Epoch, now: Epoch) -> Self {
        Self(now.0.saturating_sub(first.0).saturating_add(1).min(AGE_MAX) << AGE_SHIFT)
    }
}

impl ClientOp {
    /// No attempt of this write was sent before the returned epoch. `None` for a first attempt, and for every attempt
    /// of a client before release 7.
    pub fn retried_since(&self) -> Option<Epoch> {
        match self.flags.0 >> AGE_SHIFT {
            0 => None,
            AGE_MAX => Some(Epoch::ZERO),
            age => Some(Epoch(self.epoch.0.saturating_sub(age - 1))),
        }
    }
}

impl OpSuccess {
    /// The result of a write that has changed nothing and has no log entry. A retry of that write would run again.
    pub fn unlogged(results: Vec<SubOpResult>) -> Self {
        Self { version: LogVersion::ZERO, user_version: u64::MAX, results }
    }

    /// Whether this is a result of [`Self::unlogged`].
    pub fn is_unlogged(&self) -> bool {
        (self.version, self.user_version) == (LogVersion::ZERO, u64::MAX)
    }
}

impl OpFailure {
    /// The refusal of a retry whose result may have been dropped.
    ///
    /// Its kind on the wire is `Internal`. Clients before release 7 would resend the write for ever after `Retry`, and
    /// take every other kind for proof that the write had no effect.
    pub fn forgotten() -> Self {
        let message = "the write was sent again after an outage, and its placement group no longer has the result; \
                       outcome unknown: the write may have taken effect";
        let error = Error { kind: ErrorKind::Internal, ..Error::coded(ErrorCode::OutcomeUnknown, message) };
        Self { error, step: None }
    }

    /// The failure for the caller, with the code `OutcomeUnknown`, if this is [`Self::forgotten`].
    pub fn as_unknown_outcome(&self) -> Option<Self> {
        let restored = || Error { kind: ErrorKind::Retry, message: self.error.message.clone() };
        let error = (self.error.kind == ErrorKind::Internal).then(restored)?;
        (error.code() == Some(ErrorCode::OutcomeUnknown)).then_some(Self { error, step: None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_age_of_a_retry_has_fixed_bits() {
        let flags = |first, now| OpFlags::for_retry(Epoch(first), Epoch(now)).0;
        assert_eq!([flags(7, 7), flags(7, 9), flags(1, 65_534)], [0x1_0000, 0x3_0000, 0xfffe_0000]);
        assert_eq!([flags(1, 65_535), flags(0, u32::MAX)], [0xffff_0000; 2]);
    }

    #[test]
    fn only_the_refusal_of_a_forgotten_write_is_an_unknown_outcome() {
        let sent = OpFailure::forgotten();
        assert!(sent.error.kind == ErrorKind::Internal && sent.error.message.ends_with(" [outcome_unknown]"));
        let received = sent.as_unknown_outcome().unwrap().error;
        assert_eq!((received.kind, received.code()), (ErrorKind::Retry, Some(ErrorCode::OutcomeUnknown)));
        assert_eq!(OpFailure { error: Error::internal("a bug"), step: None }.as_unknown_outcome(), None);
    }
}
