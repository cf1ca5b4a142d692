//! Where the files of a repository are stored.

mod directory;
mod s3;

use std::{fmt, ops::Range};

use async_trait::async_trait;
use bytes::Bytes;
pub use directory::Directory;
pub use s3::{S3, S3Settings};
use types::{Error, Result};

use crate::ObjectLock;

/// The bytes of one read: the largest blob, in a pack that was almost full.
const READ_BYTES_MAX: usize = crate::pack::PLAIN_BYTES_MAX + (128 << 20);

/// A store of immutable files, whose paths are relative and have `/` as the separator. It displays as its location.
#[async_trait]
pub trait Backend: fmt::Display + Send + Sync {
    /// Creates the directory or bucket if it is missing.
    async fn prepare(&self) -> Result<()>;

    /// Stores a file atomically and durably. Fails with `Full` if there is no space.
    async fn put(&self, path: &str, bytes: Bytes) -> Result<()>;

    /// Stores a file like [`Self::put`], but fails with `Exists` instead of replacing one.
    async fn put_new(&self, path: &str, bytes: Bytes) -> Result<()>;

    /// Reads a file or a range of it. The result is short if the file ends within the range.
    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes>;

    /// The paths and sizes of all files below a directory, which need not exist.
    async fn list(&self, directory: &str) -> Result<Vec<(String, u64)>>;

    /// Removes a file durably, if it exists.
    async fn remove(&self, path: &str) -> Result<()>;

    /// Removes what interrupted writes have left behind. Concurrent writes may fail.
    async fn remove_unfinished(&self) -> Result<()> {
        Ok(())
    }

    /// How the store locks new files, if it does.
    async fn object_lock(&self) -> Result<Option<ObjectLock>> {
        Ok(None)
    }

    /// Makes sure that a file cannot be deleted before `until_ms`. A lock never becomes shorter or weaker.
    async fn extend_lock(&self, path: &str, _mode: &str, _until_ms: u64) -> Result<()> {
        Err(Error::invalid(format!("{self} cannot lock `{path}`")))
    }
}
