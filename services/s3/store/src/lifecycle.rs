//! A bucket's stored lifecycle configuration, and the task that applies it.

pub mod rules;

use client::{Result, classes::s3_index::Tag};
use serde::{Deserialize, Serialize};

use crate::buckets::BucketInfo;

pub use rules::Configuration;

/// The name of the setting that holds a bucket's [`Configuration`].
pub const SETTING: &str = "lifecycle";

/// The progress of a pass over one bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pass {
    pub bucket: String,
    pub id: Tag,
    pub generation: u64,
    /// All versions of the keys up to this one have been examined.
    pub after: String,
}

impl BucketInfo {
    pub fn lifecycle(&self) -> Result<Option<&Configuration>> {
        if self.lifecycle.get().is_none() {
            let decoded = self.decoded(SETTING)?;
            return Ok(self.lifecycle.get_or_init(|| decoded).as_ref());
        }
        Ok(self.lifecycle.get().and_then(Option::as_ref))
    }
}
