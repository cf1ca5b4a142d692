//! POSIX error numbers, with the values of Linux on every platform.

use std::{fmt, io};

use serde::{Deserialize, Serialize};
use types::{Error, ErrorCode, ErrorKind};

/// A positive Linux error number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Errno(pub i32);

macro_rules! numbers {
    ($($name:ident = $number:literal, $text:literal;)*) => {
        impl Errno {
            $(#[doc = $text] pub const $name: Self = Self($number);)*

            fn name_and_text(self) -> Option<(&'static str, &'static str)> {
                match self.0 {
                    $($number => Some((stringify!($name), $text)),)*
                    _ => None,
                }
            }
        }
    };
}

numbers! {
    EPERM = 1, "operation not permitted";
    ENOENT = 2, "no such file or directory";
    EINTR = 4, "interrupted";
    EIO = 5, "input/output error";
    ENXIO = 6, "no such device or address";
    E2BIG = 7, "argument too long";
    EBADF = 9, "bad file handle";
    EAGAIN = 11, "resource temporarily unavailable";
    EACCES = 13, "permission denied";
    EBUSY = 16, "resource busy";
    EEXIST = 17, "file exists";
    EXDEV = 18, "link or rename across volumes";
    ENOTDIR = 20, "not a directory";
    EISDIR = 21, "is a directory";
    EINVAL = 22, "invalid argument";
    ENFILE = 23, "too many open files";
    EFBIG = 27, "file too large";
    ENOSPC = 28, "no space left";
    EROFS = 30, "read-only file system";
    EMLINK = 31, "too many links";
    ERANGE = 34, "out of range";
    EDEADLK = 35, "waiting for the lock would deadlock";
    ENAMETOOLONG = 36, "name too long";
    ENOLCK = 37, "no locks available";
    ENOTEMPTY = 39, "directory not empty";
    ELOOP = 40, "too many levels of symbolic links";
    ENODATA = 61, "no such attribute";
    EOPNOTSUPP = 95, "operation not supported";
    ENOTCONN = 107, "the file system is not mounted";
    ETIMEDOUT = 110, "timed out";
    ESTALE = 116, "stale file handle";
    EDQUOT = 122, "quota exceeded";
}

impl fmt::Debug for Errno {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name_and_text() {
            Some((name, _)) => f.write_str(name),
            None => write!(f, "Errno({})", self.0),
        }
    }
}

impl fmt::Display for Errno {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name_and_text() {
            Some((_, text)) => f.write_str(text),
            None => write!(f, "error number {}", self.0),
        }
    }
}

impl std::error::Error for Errno {}

impl From<Errno> for io::Error {
    fn from(errno: Errno) -> Self {
        Self::from_raw_os_error(errno.0)
    }
}

impl From<Errno> for Error {
    fn from(errno: Errno) -> Self {
        let kind = match errno {
            Errno::EPERM | Errno::EACCES | Errno::EROFS => ErrorKind::Denied,
            Errno::ENOENT | Errno::ESTALE | Errno::ENODATA => ErrorKind::NotFound,
            Errno::EEXIST | Errno::ENOTEMPTY | Errno::EBUSY => ErrorKind::Exists,
            Errno::ENOSPC | Errno::EDQUOT => ErrorKind::Full,
            Errno::EAGAIN | Errno::EINTR | Errno::ETIMEDOUT => ErrorKind::Retry,
            Errno::ENOTCONN => ErrorKind::Closed,
            Errno::EIO => ErrorKind::Damaged,
            _ => ErrorKind::Invalid,
        };
        Self { kind, message: errno.to_string() }
    }
}

impl From<&Error> for Errno {
    fn from(error: &Error) -> Self {
        match (error.kind, error.code()) {
            (_, Some(ErrorCode::QuotaExceeded)) => Self::EDQUOT,
            (_, Some(ErrorCode::NoSnapshot | ErrorCode::NoPool)) => Self::ESTALE,
            (ErrorKind::Full, _) => Self::ENOSPC,
            (ErrorKind::Denied, None) => Self::EACCES,
            _ => Self::EIO,
        }
    }
}
