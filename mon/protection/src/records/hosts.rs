//! Names for the managed hosts' records, whose values are in the crate `ika-records`.

use std::collections::BTreeMap;

pub use records::hosts::{DaemonStatus as DaemonReport, HostStatus as HostReport, Request as HostRequest};
use serde::Deserialize;

/// A record with the fields of [`HostChecks`].
pub const SUMMARY_KEY: &str = records::HOSTS_SUMMARY.pattern;
/// The keys of a host's records are this prefix, the host's name, a slash and the record's name.
pub const HOST_PREFIX: &str = records::HOST_STATUS.prefix();
/// The name of the record with the fields of [`HostReport`].
pub const STATUS_RECORD: &str = "status";
/// The name of the record with the fields of [`HostRequest`].
pub const REQUEST_RECORD: &str = "request";

/// The health checks that the planner derives from the agents' reports.
#[derive(Debug, Deserialize)]
#[non_exhaustive]
pub struct HostChecks {
    /// The lines of detail, by code.
    #[serde(default)]
    pub checks: BTreeMap<String, Vec<String>>,
}
