//! Precise error codes: the exact cause of an error whose kind has several.
//!
//! The code is stored as a tag at the end of the message, such as `… [compare_failed]`. [`Error`] has only public
//! fields and the wire and the PG log carry only a kind and a message, so the tag passes unchanged through programs,
//! daemons and stores of every release.

use std::fmt;

use crate::{Error, ErrorKind, error_text};

macro_rules! codes {
    ($($(#[$doc:meta])* $code:ident = $name:literal, $kind:ident;)*) => {
        /// The exact cause of an error. Each code belongs to one [`ErrorKind`].
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum ErrorCode {
            $($(#[$doc])* $code,)*
        }

        impl ErrorCode {
            /// Every code.
            pub const ALL: &[Self] = &[$(Self::$code,)*];

            /// The stable name used in messages and JSON.
            pub fn name(self) -> &'static str {
                match self { $(Self::$code => $name,)* }
            }

            /// The kind of every error with this code.
            pub fn kind(self) -> ErrorKind {
                match self { $(Self::$code => ErrorKind::$kind,)* }
            }
        }
    };
}

codes! {
    /// A comparison of an xattr, an omap value or class state did not hold. Closest errno: `ECANCELED`.
    CompareFailed = "compare_failed", Exists;
    /// The object's bytes differ from the compared bytes. Closest errno: `EILSEQ`.
    ExtentMismatch = "extent_mismatch", Exists;
    /// The asserted version is lower than the object's version. Closest errno: `ERANGE`.
    VersionTooOld = "version_too_old", Exists;
    /// The asserted version is higher than the object's version. Closest errno: `EOVERFLOW`.
    VersionTooNew = "version_too_new", Exists;
    /// Another client holds a conflicting lock, or the caller does not hold the asserted lock. Closest errno: `EBUSY`.
    LockBusy = "lock_busy", Exists;
    /// The resource is in use. Closest errno: `EBUSY`.
    Busy = "busy", Exists;
    /// The container still has entries. Closest errno: `ENOTEMPTY`.
    NotEmpty = "not_empty", Exists;
    /// The client is fenced by the blocklist. Closest errno: `ESHUTDOWN`.
    Blocklisted = "blocklisted", Denied;
    /// The pool has reached its quota; the cluster itself has space. Closest errno: `EDQUOT`.
    QuotaExceeded = "quota_exceeded", Full;
    /// The object exists, but the xattr does not. Closest errno: `ENODATA`.
    NoAttribute = "no_attribute", NotFound;
    /// The pool does not exist. Closest errno: `ENOENT`.
    NoPool = "no_pool", NotFound;
    /// The snapshot was removed or never existed. Closest errno: `ENOENT`.
    NoSnapshot = "no_snapshot", NotFound;
    /// The class, method or feature is not implemented. Closest errno: `EOPNOTSUPP`.
    Unsupported = "unsupported", Invalid;
    /// A size or a count exceeds its limit. Closest errno: `EFBIG`.
    TooLarge = "too_large", Invalid;
    /// A name exceeds its limit. Closest errno: `ENAMETOOLONG`.
    NameTooLong = "name_too_long", Invalid;
    /// The target is a snapshot or was opened read-only. Closest errno: `EROFS`.
    ReadOnly = "read_only", Invalid;
    /// The deadline passed; the outcome of a write is unknown. Closest errno: `ETIMEDOUT`.
    TimedOut = "timed_out", Retry;
    /// The passphrase opens no key of the backup repository. Closest errno: `EACCES`.
    WrongPassphrase = "wrong_passphrase", Denied;
    /// A write was sent again after an outage, and its PG no longer has the result. The write has taken effect once or
    /// not at all, and will not take effect later. Closest errno: `ETIMEDOUT`.
    OutcomeUnknown = "outcome_unknown", Retry;
    /// The source of a mirror has returned to an earlier state than its peer has. Closest errno: `EEXIST`.
    Diverged = "diverged", Exists;
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Error {
    /// An error with a precise code, and the kind that the code belongs to.
    pub fn coded(code: ErrorCode, message: impl fmt::Display) -> Self {
        Self { kind: code.kind(), message: error_text::with_tag(message, code) }
    }

    /// The precise code. `None` if the kind is the whole cause, or if the error comes from an older daemon.
    pub fn code(&self) -> Option<ErrorCode> {
        error_text::tag(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_survives_added_context() {
        for &code in ErrorCode::ALL {
            let error = Error::coded(code, "it failed").context("write `a [busy]`");
            assert_eq!((error.kind, error.code()), (code.kind(), Some(code)));
        }
    }

    #[test]
    fn quoted_names_and_tags_of_another_kind_are_not_codes() {
        assert_eq!(Error::exists("object `a [lock_busy]`").code(), None);
        assert_eq!(Error::not_found("no object a [blocklisted]").code(), None);
        assert_eq!(Error::exists("it failed [unknown]").code(), None);
    }
}
