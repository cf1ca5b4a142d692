//! The values of the records that managed hosts and the monitors share.
//!
//! Readers ignore unknown fields, so a later release may add fields with defaults. A role or a state of a later release
//! does not invalidate a status, because the monitors depend on its disks.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    str::FromStr,
};

use serde::{Deserialize, Deserializer, Serialize, de::IgnoredAny};
use types::{Error, OsdId};

#[derive(Deserialize)]
#[serde(untagged)]
enum Lenient<T> {
    Known(T),
    Unknown(IgnoredAny),
}

fn known_or_default<'de, T: Deserialize<'de> + Default, D: Deserializer<'de>>(source: D) -> Result<T, D::Error> {
    Ok(if let Lenient::Known(value) = Lenient::deserialize(source)? { value } else { T::default() })
}

fn known_roles<'de, D: Deserializer<'de>>(source: D) -> Result<Option<BTreeSet<HostRole>>, D::Error> {
    Ok(Option::<Vec<String>>::deserialize(source)?.map(|names| names.iter().flat_map(|name| name.parse()).collect()))
}

/// A daemon in a [`HostStatus`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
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
    #[serde(default, deserialize_with = "known_roles")]
    pub roles: Option<BTreeSet<HostRole>>,
    /// Whether the host has the cluster key, which a monitor needs.
    pub has_cluster_key: bool,
    /// The state that the agent has applied.
    #[serde(default, deserialize_with = "known_or_default")]
    pub state: HostState,
    /// The version of the agent's program.
    #[serde(default)]
    pub version: String,
    /// The time of the report on the host's clock, in milliseconds since 1970. Only for display.
    pub reported_ms: u64,
    /// The number of the last request that the agent has read.
    #[serde(default)]
    pub request: u64,
    /// The daemons by name, without the agent.
    pub daemons: BTreeMap<String, DaemonStatus>,
    /// The host's disks, and the other devices of its OSDs.
    #[serde(default)]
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
    /// The further directories of a server in which the monitor cannot keep its backup current.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backups_behind: Vec<String>,
    /// The memory that the daemons divide, in bytes. Agents before release 6 do not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// Whether the host has all monitors and OSDs. Its agent then repeats a report only hourly, so that disks can sleep.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reports_hourly: bool,
}

impl HostStatus {
    /// The status of a host without daemons and disks.
    #[rustfmt::skip]
    pub fn new(address: SocketAddr) -> Self {
        let (roles, has_cluster_key, state, version, reported_ms, request, daemons, devices) = Default::default();
        let (monitor, failover, disks, certificate_problems, backups_behind, memory_bytes) = Default::default();
        Self {
            address, roles, has_cluster_key, state, version, reported_ms, request, daemons, devices, monitor, failover,
            disks, certificate_problems, backups_behind, memory_bytes, reports_hourly: false,
        }
    }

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
        self.roles.as_ref().is_none_or(|roles| role.parse().is_ok_and(|role| roles.contains(&role)))
    }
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
    /// The OSDs that the operator had marked out before the drain. They stay out when the drain is cancelled.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub marked_out: BTreeSet<String>,
    /// The override weights between 0 and 1 that the operator had set with `osd reweight` before the drain, as text.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub reweights: BTreeMap<String, String>,
    /// Whether the planner must still unset the host's `noout` flag after a maintenance.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unset_noout: bool,
}

impl Request {
    /// Whether the host's roles and data are to move to other hosts.
    pub fn is_draining(&self) -> bool {
        self.state == HostState::Draining
    }

    /// Records the state of an OSD that is about to be drained. A repeated drain keeps the record of an OSD whose CRUSH
    /// weight is already 0, because the drain itself may have marked that OSD out.
    pub fn record_before_drain(&mut self, osd: OsdId, crush_weight: f64, reweight: f64, is_marked_out: bool) {
        if crush_weight > 0.0 {
            let item = format!("osd.{osd}");
            self.marked_out.remove(&item);
            self.marked_out.extend(is_marked_out.then(|| item.clone()));
            self.reweights.remove(&item);
            if reweight > 0.0 && reweight < 1.0 {
                self.reweights.insert(item.clone(), format!("{reweight:.5}"));
            }
            self.weights.insert(item, format!("{crush_weight:.5}"));
        }
    }
}

/// A disk, or another device or file that an OSD uses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Device {
    /// The path on its host.
    pub path: PathBuf,
    /// The capacity.
    pub size_bytes: u64,
    /// The CRUSH device class: `hdd`, `ssd` or `nvme`; `None` for a file.
    pub class: Option<String>,
    /// The model that the disk reports.
    pub model: Option<String>,
    /// The OSD on the device.
    pub osd: Option<OsdId>,
    /// What uses the device. A device without a user may still hold data.
    pub in_use: Option<String>,
    /// What the SMART data says, for a disk of an OSD that has such data.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "known_or_default")]
    pub smart: Option<Smart>,
}

/// What a host reports about the floating address and its NFS server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct FailoverStatus {
    /// The floating address, if this host has it.
    pub holds: Option<IpAddr>,
    /// Why this host cannot take the address.
    pub problem: Option<String>,
    /// Whether this host's NFS server is the active one.
    pub serves_nfs: bool,
}

impl FailoverStatus {
    fn is_idle(&self) -> bool {
        *self == Self::default()
    }

    /// Whether clients depend on this host alone.
    pub fn is_serving(&self) -> bool {
        self.holds.is_some() || self.serves_nfs
    }
}

/// What a disk's SMART data says. Later states are worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SmartState {
    /// No sign of a problem.
    Good,
    /// The disk passes its own check, but has errors or is almost worn out.
    Warning,
    /// The disk predicts its own failure.
    Failing,
}

impl fmt::Display for SmartState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Good => "good",
            Self::Warning => "warning",
            Self::Failing => "failing",
        })
    }
}

/// The verdict on one disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Smart {
    /// How bad it is.
    pub state: SmartState,
    /// The most important finding, unless the disk is good.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

impl Smart {
    /// Takes the fields in their order.
    pub fn new(state: SmartState, cause: Option<String>) -> Self {
        Self { state, cause }
    }
}

impl fmt::Display for Smart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.state)?;
        self.cause.iter().try_for_each(|cause| write!(f, ": {cause}"))
    }
}

/// A disk of one host, as the host's agent reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskUse {
    /// The block device, or a directory if the file system has none.
    pub path: String,
    /// The daemons that keep data or metadata on the disk.
    pub daemons: BTreeSet<String>,
    /// Whether the host's monitor keeps a current backup on the disk.
    pub has_backup: bool,
    /// Whether this is a file system whose disk the agent cannot find.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unidentified: bool,
}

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
    /// Every role.
    pub const ALL: [Self; 6] = [Self::Mon, Self::Mgr, Self::S3, Self::Mds, Self::Nbd, Self::Nfs];

    /// A set of roles as `--role` takes it.
    pub fn list(roles: &BTreeSet<Self>) -> String {
        if roles.is_empty() {
            "osd".to_owned()
        } else {
            roles.iter().map(Self::to_string).collect::<Vec<_>>().join(",")
        }
    }

    /// Whether only `--role` assigns the role. The planner creates the key of such a daemon.
    pub fn is_explicit(self) -> bool {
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
    /// Whether the agent keeps the daemons running.
    pub fn runs_daemons(self) -> bool {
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
