//! The errno values that Ceph returns for each error.

use std::ffi::c_int;

use client::{Error, ErrorCode, ErrorKind};

/// A positive errno value. Functions return it negated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Errno(pub c_int);

pub(crate) type Result<T, E = Errno> = std::result::Result<T, E>;

impl Errno {
    pub const CANCELED: Self = Self(libc::ECANCELED);
    pub const EXISTS: Self = Self(libc::EEXIST);
    pub const INVALID: Self = Self(libc::EINVAL);
    pub const IO: Self = Self(libc::EIO);
    pub const NOT_CONNECTED: Self = Self(libc::ENOTCONN);
    pub const NOT_FOUND: Self = Self(libc::ENOENT);
    pub const RANGE: Self = Self(libc::ERANGE);
    pub const SHUTDOWN: Self = Self(libc::ESHUTDOWN);
    pub const TIMED_OUT: Self = Self(libc::ETIMEDOUT);
    pub const TOO_BIG: Self = Self(libc::E2BIG);
    pub const UNSUPPORTED: Self = Self(libc::EOPNOTSUPP);

    /// The errno for an error from a monitor. Ceph's monitors deny with `EACCES`, and its OSDs with `EPERM`.
    pub fn from_monitor(error: &Error) -> Self {
        match Self::from(error) {
            Self(libc::EPERM) => Self(libc::EACCES),
            other => other,
        }
    }
}

impl From<&Error> for Errno {
    fn from(error: &Error) -> Self {
        Self(match (error.code(), error.kind) {
            (Some(ErrorCode::CompareFailed | ErrorCode::ExtentMismatch), _) => libc::ECANCELED,
            (Some(ErrorCode::VersionTooOld), _) => libc::ERANGE,
            (Some(ErrorCode::VersionTooNew), _) => libc::EOVERFLOW,
            (Some(ErrorCode::LockBusy | ErrorCode::Busy), _) => libc::EBUSY,
            (Some(ErrorCode::NotEmpty), _) => libc::ENOTEMPTY,
            (Some(ErrorCode::QuotaExceeded), _) => libc::EDQUOT,
            (Some(ErrorCode::NoAttribute), _) => libc::ENODATA,
            (Some(ErrorCode::Unsupported), _) => libc::EOPNOTSUPP,
            (Some(ErrorCode::TooLarge), _) => libc::EFBIG,
            (Some(ErrorCode::NameTooLong), _) => libc::ENAMETOOLONG,
            (Some(ErrorCode::ReadOnly), _) => libc::EROFS,
            (Some(ErrorCode::Blocklisted), _) | (_, ErrorKind::Closed) => libc::ESHUTDOWN,
            // The client library retries by itself, so this kind means that a deadline has passed.
            (_, ErrorKind::Retry) => libc::ETIMEDOUT,
            (_, ErrorKind::RefreshMap) => libc::EAGAIN,
            (_, ErrorKind::Invalid) => libc::EINVAL,
            (_, ErrorKind::Denied) => libc::EPERM,
            (_, ErrorKind::NotFound) => libc::ENOENT,
            (_, ErrorKind::Exists) => libc::EEXIST,
            (_, ErrorKind::Full) => libc::ENOSPC,
            (_, ErrorKind::Damaged | ErrorKind::Internal) => libc::EIO,
        })
    }
}

impl From<Error> for Errno {
    fn from(error: Error) -> Self {
        Self::from(&error)
    }
}

/// Converts between integer types. Fails with `EINVAL` if the value does not fit, such as a negative length.
pub(crate) fn fit<T>(value: impl TryInto<T>) -> Result<T> {
    value.try_into().map_err(|_| Errno::INVALID)
}
