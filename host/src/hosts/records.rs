//! The records of managed hosts: JSON values in the monitors' key-value store, and a table in `ika.toml`.
//!
//! | Key | Writer | Value |
//! | --- | --- | --- |
//! | `host/HOST/status` | the host's agent | [`HostStatus`] |
//! | `host/HOST/request` | the operator's commands | [`Request`] |
//! | `host/HOST/assignment` | the planner | [`Assignment`] |
//! | `host/HOST/nbd-key`, `nfs-key` | the planner | the key of the host's NBD or NFS server |
//! | `hosts/floating-address` | the operator's commands | [`FloatingAddress`] |
//! | `host-planner/summary` | the planner | [`Summary`](super::Summary) |
//! | `host-planner/cluster` | `ika init` | the format version |
//!
//! Readers ignore unknown fields, so a later version may add fields with defaults.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::SocketAddr,
    str::FromStr,
};

use anyhow::{Context, Result, bail};
use client::{Cluster, Error};
use protection::DiskUse;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use types::OsdId;

use super::{Device, FailoverStatus, FloatingAddress};
use crate::monitor_commands::command;

/// Exists in clusters that `ika init` created.
pub(super) const CLUSTER_KEY: &str = "host-planner/cluster";
pub(super) const FORMAT_VERSION: &str = "1";

/// A daemon, other than an OSD, that a host may run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum HostRole {
    /// A monitor.
    Mon,
    /// A manager with the dashboard.
    Mgr,
    /// An S3 gateway.
    S3,
    /// A metadata server.
    Mds,
    /// An NBD server. Only `--role` assigns it.
    Nbd,
    /// An NFS server, active or a standby. Only `--role` assigns it.
    Nfs,
}

impl HostRole {
    pub(super) const ALL: [Self; 6] = [Self::Mon, Self::Mgr, Self::S3, Self::Mds, Self::Nbd, Self::Nfs];

    /// Whether only `--role` assigns the role. The planner creates the key of such a daemon.
    pub(super) fn is_explicit(self) -> bool {
        matches!(self, Self::Nbd | Self::Nfs)
    }
}

impl fmt::Display for HostRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Mon => "mon",
            Self::Mgr => "mgr",
            Self::S3 => "s3",
            Self::Mds => "mds",
            Self::Nbd => "nbd",
            Self::Nfs => "nfs",
        })
    }
}

impl FromStr for HostRole {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let role = Self::ALL.into_iter().find(|role| role.to_string() == text);
        role.ok_or_else(|| Error::invalid(format!("invalid role `{text}`: expected mon, mgr, s3, mds, nbd or nfs")))
    }
}

/// The state that the operator has requested for a host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum HostState {
    /// The host runs its daemons.
    #[default]
    Active,
    /// The daemons are stopped, and the host keeps its roles and data.
    Maintenance,
    /// Roles and data move to other hosts.
    Draining,
    /// The daemons are stopped for good.
    Removed,
}

impl HostState {
    pub(super) fn runs_daemons(self) -> bool {
        matches!(self, Self::Active | Self::Draining)
    }
}

impl fmt::Display for HostState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Active => "active",
            Self::Maintenance => "maintenance",
            Self::Draining => "draining",
            Self::Removed => "removed",
        })
    }
}

/// The table `[local.managed]` of `ika.toml`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Managed {
    /// Whether the daemons are systemd units rather than children of the agent.
    pub systemd: bool,
    pub monitor_port: u16,
    /// The roles from `--role`; `None` leaves the choice to the planner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roles: Option<BTreeSet<HostRole>>,
    /// The assigned roles, other than the monitor's, whose daemons have their keys.
    #[serde(default)]
    pub services: BTreeSet<HostRole>,
    #[serde(default)]
    pub state: HostState,
    /// Whether the host runs a job worker, which then has its key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub job_worker: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub floating_address: Option<FloatingAddress>,
}

impl Managed {
    /// An active host whose daemons have no keys yet.
    pub(super) fn new(systemd: bool, monitor_port: u16, roles: Option<BTreeSet<HostRole>>) -> Self {
        let (services, state) = (BTreeSet::new(), HostState::Active);
        Self { systemd, monitor_port, roles, services, state, job_worker: false, floating_address: None }
    }
}

/// A daemon in a [`HostStatus`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DaemonStatus {
    /// The process id; `None` if the daemon is not running.
    pub pid: Option<i32>,
    /// Whether another program has been installed since the process started.
    pub outdated: bool,
}

/// What a host's agent reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HostStatus {
    /// The host's IP address, with the port that a monitor on it uses.
    pub address: SocketAddr,
    /// The roles from `--role`; `None` leaves the choice to the planner.
    pub roles: Option<BTreeSet<HostRole>>,
    /// Whether the host has the cluster key, which a monitor needs.
    pub has_cluster_key: bool,
    /// The state that the agent has applied.
    pub state: HostState,
    /// The version of the agent's program.
    pub version: String,
    /// The time of the report on the host's clock, in milliseconds since 1970. Only for display.
    pub reported_ms: u64,
    /// The number of the last request that the agent has read.
    pub request: u64,
    /// The daemons by name, without the agent.
    pub daemons: BTreeMap<String, DaemonStatus>,
    /// The host's disks, and the other devices of its OSDs.
    pub devices: Vec<Device>,
    /// The name of the host's monitor. It identifies the monitor while the map still has an earlier address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub monitor: Option<String>,
    /// The host's part in the floating address and in NFS.
    #[serde(default, skip_serializing_if = "FailoverStatus::is_idle")]
    pub failover: FailoverStatus,
    /// The disks that the daemons depend on. The monitors count the daemons of one disk as failing together.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disks: Vec<DiskUse>,
    /// What is wrong with the TLS certificates of the daemons.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certificate_problems: Vec<String>,
}

/// What the operator's commands request from a host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Request {
    /// Increases with each request.
    pub number: u64,
    /// The requested state.
    pub state: HostState,
    /// Daemons to restart if they are outdated, each with the process id that the request applies to.
    pub restart: BTreeMap<String, i32>,
    /// The CRUSH weights that the OSDs had before the drain, as text.
    pub weights: BTreeMap<String, String>,
    /// Whether the planner must still unset the host's `noout` flag after a maintenance.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unset_noout: bool,
}

/// The roles that the planner has given a host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Assignment {
    /// The roles. A monitor runs only once the monitor map has the host's address.
    pub roles: BTreeSet<HostRole>,
}

/// The records of one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Host {
    /// The name, which is also the host's CRUSH bucket.
    pub name: String,
    /// The agent's last report.
    pub status: HostStatus,
    /// The operator's last request.
    pub request: Request,
    /// The planner's choice.
    pub assignment: Assignment,
}

impl Host {
    /// The host's OSDs in the cluster map.
    pub(super) fn osds(&self, cluster: &Cluster) -> Vec<OsdId> {
        cluster.map().osds.iter().filter(|(_, state)| state.host == self.name).map(|(osd, _)| *osd).collect()
    }

    /// The name of the host's monitor in the cluster map.
    pub(super) fn monitor(&self, cluster: &Cluster) -> Option<String> {
        let is_in_map = |name: &String| cluster.map().monitors.values().any(|monitor| monitor.name == *name);
        self.status.monitor.clone().filter(is_in_map).or_else(|| monitor_at(cluster, self.status.address))
    }
}

pub(super) fn monitor_at(cluster: &Cluster, address: SocketAddr) -> Option<String> {
    cluster.map().monitors.values().find(|monitor| monitor.address == address).map(|monitor| monitor.name.clone())
}

/// A value below `host/HOST/`.
pub(super) trait Record: Serialize + DeserializeOwned {
    const NAME: &'static str;

    fn key(host: &str) -> String {
        format!("host/{host}/{}", Self::NAME)
    }

    async fn load(cluster: &Cluster, host: &str) -> Result<Option<Self>> {
        let key = Self::key(host);
        let text = cluster.key_value(&key).await.with_context(|| format!("get {key}"))?;
        text.map(|text| serde_json::from_str(&text)).transpose().with_context(|| format!("invalid config-key {key}"))
    }

    async fn store(&self, cluster: &Cluster, host: &str) -> Result<()> {
        let key = Self::key(host);
        cluster.set_key_value(&key, serde_json::to_string(self)?).await.with_context(|| format!("set {key}"))
    }
}

impl Record for HostStatus {
    const NAME: &'static str = "status";
}

impl Record for Request {
    const NAME: &'static str = "request";
}

impl Record for Assignment {
    const NAME: &'static str = "assignment";
}

/// Reads the records of a host that has reported at least once.
pub(super) async fn load_host(cluster: &Cluster, name: &str) -> Result<Host> {
    let Some(status) = HostStatus::load(cluster, name).await? else {
        bail!(Error::not_found(format!("host {name} does not exist; `ika host ls` lists the hosts")));
    };
    let request = Request::load(cluster, name).await?.unwrap_or_default();
    let assignment = Assignment::load(cluster, name).await?.unwrap_or_default();
    Ok(Host { name: name.to_owned(), status, request, assignment })
}

pub(super) async fn list_keys(cluster: &Cluster) -> Result<Vec<String>> {
    Ok(serde_json::from_value(command(cluster, "config-key ls", &[]).await?)?)
}

/// The managed hosts, by name. A host with an invalid record is logged and omitted, so that it cannot block the others.
pub async fn list_hosts(cluster: &Cluster) -> Result<Vec<Host>> {
    let keys = list_keys(cluster).await?;
    let mut hosts = Vec::new();
    for name in keys.iter().filter_map(|key| key.strip_prefix("host/")?.strip_suffix("/status")) {
        match load_host(cluster, name).await {
            Ok(host) => hosts.push(host),
            Err(error) if error.is::<serde_json::Error>() => tracing::warn!("ignoring host {name}: {error:#}"),
            Err(error) => return Err(error),
        }
    }
    Ok(hosts)
}

/// Changes a host's request, and returns the number of the new request.
pub(super) async fn send_request(cluster: &Cluster, host: &str, change: impl FnOnce(&mut Request)) -> Result<u64> {
    let mut request = Request::load(cluster, host).await?.unwrap_or_default();
    change(&mut request);
    request.number += 1;
    request.store(cluster, host).await.map(|()| request.number)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const STATUS: &str = r#"{"address":"192.0.2.1:3300","roles":["mon","s3"],"has_cluster_key":true,"state":"active","version":"0.1.0","reported_ms":5,"request":2,"daemons":{"osd.0":{"pid":7,"outdated":false}},"devices":[{"path":"/dev/sdb","size_bytes":8,"class":"hdd","model":"M","osd":0,"in_use":"osd.0"}]}"#;

    /// An active host without daemons that leaves its roles to the planner.
    pub fn host(name: &str) -> Host {
        let status = HostStatus { roles: None, daemons: BTreeMap::new(), ..serde_json::from_str(STATUS).unwrap() };
        Host { name: name.to_owned(), status, request: Request::default(), assignment: Assignment::default() }
    }

    #[test]
    fn version_1_keeps_its_text() {
        fn rewritten<T: Record>(text: &str) -> String {
            serde_json::to_string(&serde_json::from_str::<T>(text).unwrap()).unwrap()
        }
        let request = r#"{"number":2,"state":"draining","restart":{"osd.0":7},"weights":{"osd.0":"1.5"}}"#;
        assert_eq!(rewritten::<HostStatus>(STATUS), STATUS);
        let with_monitor = STATUS.replace("}]}", r#"}],"monitor":"a"}"#);
        assert_eq!(rewritten::<HostStatus>(&with_monitor), with_monitor);
        let failover = r#"}}],"failover":{"holds":"192.0.2.100","problem":null,"serves_nfs":true}}"#;
        let with_failover = STATUS.replace("}]}", &format!(r#","smart":{{"state":"warning","cause":"c"{failover}"#));
        assert_eq!(rewritten::<HostStatus>(&with_failover), with_failover);
        let disks = r#"}],"disks":[{"path":"/dev/sdb","daemons":["osd.0"],"has_backup":true}]}"#;
        let with_disks = STATUS.replace("}]}", disks);
        assert_eq!(rewritten::<HostStatus>(&with_disks), with_disks);
        assert_eq!(rewritten::<Request>(request), request);
        assert_eq!(rewritten::<Assignment>(r#"{"roles":["mgr"],"later":1}"#), r#"{"roles":["mgr"]}"#);
    }
}
