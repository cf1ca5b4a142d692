//! The switch and the counters of direct reads (decision 0490).
//!
//! `IKA_NO_DIRECT_READS=true` in a client's environment turns off the reads from shards and from the nearest replica.

use std::env;

use client_ops::DirectReadCounts;
use types::{Error, Result};

use crate::Cluster;

/// The environment variable that turns direct reads off for a process.
const DISABLE_VARIABLE: &str = "IKA_NO_DIRECT_READS";

/// Whether the environment allows direct reads.
pub(crate) fn are_allowed() -> Result<bool> {
    let value = env::var_os(DISABLE_VARIABLE).unwrap_or_default();
    match value.to_string_lossy().trim().to_ascii_lowercase().as_str() {
        "" | "0" | "false" | "no" | "off" => Ok(true),
        "1" | "true" | "yes" | "on" => Ok(false),
        _ => Err(Error::invalid(format!("invalid {DISABLE_VARIABLE} `{}`: expected true or false", value.display()))),
    }
}

impl Cluster {
    /// Sets whether this connection reads large ranges of erasure-coded objects directly from the data shards, and
    /// those of replicated objects from the nearest replica. The results are the same either way. Direct reads are on
    /// unless the environment has `IKA_NO_DIRECT_READS=true`.
    ///
    /// ```
    /// # testing::run(async |pool| {
    /// # let cluster = pool.cluster();
    /// cluster.set_direct_reads(false);
    /// assert_eq!(cluster.direct_read_counts().completed, 0);
    /// # Ok(())
    /// # });
    /// ```
    pub fn set_direct_reads(&self, is_enabled: bool) {
        self.submitter().driver.set_direct_reads(is_enabled);
    }

    /// How the direct reads of this connection have ended.
    pub fn direct_read_counts(&self) -> DirectReadCounts {
        self.submitter().driver.direct_read_counts()
    }
}
