//! Failures of calls, with the gRPC codes that the CSI specification prescribes.

use std::{fmt, io};

use client::{Error, ErrorCode, ErrorKind};
use tonic::Code;

pub(crate) type Result<T, E = Fault> = std::result::Result<T, E>;

/// The failure of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// Tells the caller whether to retry.
    pub code: Code,
    /// The cause, which Kubernetes shows in an event.
    pub message: String,
}

impl Fault {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(Code::InvalidArgument, message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(Code::NotFound, message)
    }

    pub(crate) fn exists(message: impl Into<String>) -> Self {
        Self::new(Code::AlreadyExists, message)
    }

    pub(crate) fn precondition(message: impl Into<String>) -> Self {
        Self::new(Code::FailedPrecondition, message)
    }

    /// Describes the failure of a system call.
    pub(crate) fn io(action: impl fmt::Display) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::new(Code::Internal, format!("cannot {action}: {error}"))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Fault {}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        let code = match (error.kind, error.code()) {
            (_, Some(ErrorCode::Busy | ErrorCode::LockBusy | ErrorCode::NotEmpty)) => Code::FailedPrecondition,
            (ErrorKind::Exists, _) | (_, Some(ErrorCode::Blocklisted)) => Code::Aborted,
            (ErrorKind::Retry | ErrorKind::RefreshMap | ErrorKind::Closed, _) => Code::Unavailable,
            (ErrorKind::Invalid, _) => Code::InvalidArgument,
            (ErrorKind::Denied, _) => Code::PermissionDenied,
            (ErrorKind::NotFound, _) => Code::NotFound,
            (ErrorKind::Full, _) => Code::ResourceExhausted,
            (ErrorKind::Damaged | ErrorKind::Internal, _) => Code::Internal,
        };
        Self::new(code, error.message)
    }
}

impl From<tokio::task::JoinError> for Fault {
    fn from(error: tokio::task::JoinError) -> Self {
        Self::new(Code::Internal, format!("the operation ended abnormally: {error}"))
    }
}

/// Turns `NotFound` into `None`.
pub(crate) fn if_found<T>(result: Result<T, impl Into<Fault>>) -> Result<Option<T>> {
    match result.map_err(Into::into) {
        Err(fault) if fault.code == Code::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Refuses an empty field.
pub(crate) fn require<'v>(field: &str, value: &'v str) -> Result<&'v str> {
    if value.is_empty() { Err(missing(field)) } else { Ok(value) }
}

pub(crate) fn missing(field: &str) -> Fault {
    Fault::invalid(format!("`{field}` is required"))
}
