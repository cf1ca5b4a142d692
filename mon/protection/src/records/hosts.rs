//! The parts of the managed hosts' records that the monitors read. The host crate has the complete records, and tests
//! them against these types. Roles and states are text here, so that a value of a later release invalidates no record.

use std::{collections::BTreeMap, net::SocketAddr};

use serde::Deserialize;

use crate::DiskUse;

/// A record with the fields of [`HostChecks`].
pub const SUMMARY_KEY: &str = "host-planner/summary";
/// The keys of a host's records are this prefix, the host's name, a slash and the record's name.
pub const HOST_PREFIX: &str = "host/";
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

/// Where a host's daemons run, and which daemons the host may run.
#[derive(Debug, Deserialize)]
pub struct HostReport {
    /// The host's IP address, with the port that a monitor on it uses.
    pub address: SocketAddr,
    roles: Option<Vec<String>>,
    has_cluster_key: bool,
    /// The daemons by name, without the agent.
    pub daemons: BTreeMap<String, DaemonReport>,
    /// The name of the host's monitor.
    pub monitor: Option<String>,
    /// On the host's clock, in milliseconds since 1970.
    pub reported_ms: u64,
    /// The disks that the daemons depend on.
    #[serde(default)]
    pub disks: Vec<DiskUse>,
}

impl HostReport {
    /// A monitor needs the cluster key as well as the role.
    pub fn may_run_monitor(&self) -> bool {
        self.has_cluster_key && self.may_run("mon")
    }

    /// The number of the host's monitors, running or not.
    pub fn monitors(&self) -> usize {
        self.daemons.keys().filter(|name| name.starts_with("mon.")).count()
    }

    /// Whether the operator has given the host this role, or has left the choice to the planner.
    pub fn may_run(&self, role: &str) -> bool {
        self.roles.as_ref().is_none_or(|roles| roles.iter().any(|own| own == role))
    }
}

/// A daemon in a [`HostReport`].
#[derive(Debug, Deserialize)]
#[non_exhaustive]
pub struct DaemonReport {
    /// `None` if the daemon is not running.
    pub pid: Option<i32>,
}

/// The state that the operator has requested for a host.
#[derive(Debug, Deserialize)]
pub struct HostRequest {
    #[serde(default)]
    state: String,
}

impl HostRequest {
    /// Whether the host's roles and data are to move to other hosts.
    pub fn is_draining(&self) -> bool {
        self.state == "draining"
    }
}
