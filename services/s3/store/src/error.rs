//! Why the storage layer did not serve a call.

use std::fmt;

use client::{Error, ErrorKind};

pub type StoreResult<T> = Result<T, StoreError>;

/// Every variant but `Cluster` guarantees that the requested change was not applied.
#[derive(Debug)]
pub enum StoreError {
    Cluster(Error),
    /// The source of a body failed or refused its digests. The source defines the type of the error.
    Source(Box<dyn std::error::Error + Send + Sync>),
    NoSuchBucket,
    NoSuchKey,
    NoSuchUpload,
    ConditionFailed,
    /// The bucket or the object changes faster than the call can follow.
    Busy,
    /// The request has waited too long for its admission.
    Overloaded,
    Converting,
    NotUpgraded,
    WrongLength,
    TooLarge,
    OverQuota,
    Locked,
    RetentionWeakened,
    UnknownStorageClass {
        class: String,
        known: String,
    },
    KeyDisabled(String),
    KeyNotFound(String),
}

impl StoreError {
    /// Whether a change that failed with this error may have been applied all the same.
    pub fn may_have_been_applied(&self) -> bool {
        matches!(self, Self::Cluster(cause) if cause.kind != ErrorKind::Full)
    }
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster(error) => write!(f, "{error}"),
            Self::Source(error) => write!(f, "{error}"),
            Self::NoSuchBucket => f.write_str("the bucket does not exist"),
            Self::NoSuchKey => f.write_str("the object does not exist"),
            Self::NoSuchUpload => f.write_str("the upload does not exist"),
            Self::ConditionFailed => f.write_str("a precondition does not hold"),
            Self::Busy => f.write_str("the bucket or object is being changed concurrently"),
            Self::Overloaded => f.write_str("the gateway has too many requests"),
            Self::Converting => f.write_str("the bucket's index is being converted"),
            Self::NotUpgraded => f.write_str(
                "this feature needs a finished upgrade: upgrade all gateways, and run `ika osd require-osd-release 3`",
            ),
            Self::WrongLength => f.write_str("the body does not have the announced length"),
            Self::TooLarge => f.write_str("the body has more than 5 GiB"),
            Self::OverQuota => f.write_str("the body exceeds a quota"),
            Self::Locked => f.write_str("the object is protected by object lock"),
            Self::RetentionWeakened => f.write_str("the retention can only be extended, in the same mode"),
            Self::UnknownStorageClass { class, known } => {
                write!(f, "invalid storage class `{class}`: expected {known}")
            }
            Self::KeyDisabled(name) => write!(f, "encryption key `{name}` is disabled"),
            Self::KeyNotFound(name) => write!(f, "encryption key `{name}` does not exist"),
        }
    }
}

impl From<Error> for StoreError {
    fn from(error: Error) -> Self {
        Self::Cluster(error)
    }
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Cluster(error) => error,
            StoreError::NoSuchBucket | StoreError::NoSuchKey | StoreError::NoSuchUpload => {
                Self::not_found(error.to_string())
            }
            StoreError::Busy | StoreError::Overloaded | StoreError::Converting => Self::retry(error.to_string()),
            _ => Self::invalid(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_definite_refusal_permits_removing_uploaded_data() {
        assert!(StoreError::from(Error::retry("timed out")).may_have_been_applied());
        assert!(StoreError::from(Error::closed("shutting down")).may_have_been_applied());
        assert!(!StoreError::from(Error::full("no space")).may_have_been_applied());
        assert!(!StoreError::NoSuchBucket.may_have_been_applied());
    }
}
