//! The records of managed hosts: JSON values in the monitors' key-value store.
//!
//! | Key | Writer | Value |
//! | --- | --- | --- |
//! | `host/HOST/status` | the host's agent | [`HostStatus`] |
//! | `host/HOST/request` | the operator's commands | [`Request`] |
//! | `host/HOST/assignment` | the planner | [`Assignment`] |
//! | `host/HOST/allowed-roles` | the monitors | [`AllowedRoles`] |
//! | `host/HOST/nbd-key`, `nfs-key` | the planner | the key of the host's NBD or NFS server |
//! | `hosts/floating-address` | the operator's commands | [`FloatingAddress`](crate::directory::mode::FloatingAddress) |
//! | `host-planner/summary` | the planner | [`Summary`](super::summary::Summary) |
//! | `host-planner/cluster` | `ika init` | the format version |
//!
//! Readers ignore unknown fields, so a later version may add fields with defaults.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

use anyhow::{Context, Result, bail};
use client::{Cluster, Error, ErrorKind};
use protection::{
    DiskUse,
    records::hosts::{HOST_PREFIX, REQUEST_RECORD, STATUS_RECORD},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use types::OsdId;

use super::allowed_roles::AllowedRoles;
use crate::{
    directory::mode::{HostRole, HostState},
    system::{monitor_commands::command, smart::Smart},
};

/// Exists in clusters that `ika init` created.
pub(crate) const CLUSTER_KEY: &str = "host-planner/cluster";
pub(crate) const FORMAT_VERSION: &str = "1";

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
    /// Records the state of an OSD that is about to be drained. A repeated drain keeps the record of an OSD whose CRUSH
    /// weight is already 0, because the drain itself may have marked that OSD out.
    pub(crate) fn record_before_drain(&mut self, osd: OsdId, crush_weight: f64, reweight: f64, is_marked_out: bool) {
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
    /// The roles that the host may run, whatever it reports.
    pub allowed_roles: BTreeSet<HostRole>,
    /// The record behind `allowed_roles`, if the monitors have one.
    #[serde(skip)]
    pub(crate) limits: Option<AllowedRoles>,
}

impl Host {
    /// The host's OSDs in the cluster map.
    pub(crate) fn osds(&self, cluster: &Cluster) -> Vec<OsdId> {
        cluster.map().osds.iter().filter(|(_, state)| state.host == self.name).map(|(osd, _)| *osd).collect()
    }

    /// The names of all monitors of the host in the cluster map. A server may have one on each of three disks.
    pub(crate) fn monitors(&self, cluster: &Cluster) -> Vec<String> {
        let (map, first) = (cluster.map(), self.monitor(cluster));
        let is_own =
            |name: &&String| first.as_ref() == Some(*name) || self.status.daemons.contains_key(&format!("mon.{name}"));
        let names = map.monitors.values().map(|monitor| &monitor.name);
        names.filter(is_own).filter(|name| self.may_have_monitor(name)).cloned().collect()
    }

    fn may_have_monitor(&self, name: &str) -> bool {
        self.limits.as_ref().is_none_or(|limits| limits.may_have_monitor(name))
    }

    /// The name of the host's monitor in the cluster map.
    pub(crate) fn monitor(&self, cluster: &Cluster) -> Option<String> {
        let is_in_map = |name: &String| cluster.map().monitors.values().any(|monitor| monitor.name == *name);
        let claimed = self.status.monitor.clone().filter(is_in_map);
        claimed.or_else(|| monitor_at(cluster, self.status.address)).filter(|name| self.may_have_monitor(name))
    }
}

pub(crate) fn monitor_at(cluster: &Cluster, address: SocketAddr) -> Option<String> {
    cluster.map().monitors.values().find(|monitor| monitor.address == address).map(|monitor| monitor.name.clone())
}

/// A value below `host/HOST/`.
pub(crate) trait Record: Serialize + DeserializeOwned {
    const NAME: &'static str;

    fn key(host: &str) -> String {
        format!("{HOST_PREFIX}{host}/{}", Self::NAME)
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
    const NAME: &'static str = STATUS_RECORD;
}

impl Record for Request {
    const NAME: &'static str = REQUEST_RECORD;
}

impl Record for Assignment {
    const NAME: &'static str = "assignment";
}

/// Reads the records of a host that has reported at least once.
pub(crate) async fn load_host(cluster: &Cluster, name: &str) -> Result<Host> {
    let Some(status) = HostStatus::load(cluster, name).await? else {
        bail!(Error::not_found(format!("host {name} does not exist; `ika host ls` lists the hosts")));
    };
    let request = Request::load(cluster, name).await?.unwrap_or_default();
    let assignment = Assignment::load(cluster, name).await?.unwrap_or_default();
    let limits = AllowedRoles::load(cluster, name).await?;
    let allowed_roles =
        limits.as_ref().map_or_else(|| AllowedRoles::unlimited(status.has_cluster_key), |limits| limits.roles.clone());
    Ok(Host { name: name.to_owned(), status, request, assignment, allowed_roles, limits })
}

pub(crate) async fn list_keys(cluster: &Cluster) -> Result<Vec<String>> {
    Ok(serde_json::from_value(command(cluster, "config-key ls", &[]).await?)?)
}

/// Whether a record is not JSON of its type, or not even text.
fn is_invalid_record(error: &anyhow::Error) -> bool {
    error.is::<serde_json::Error>() || error.downcast_ref::<Error>().is_some_and(|it| it.kind == ErrorKind::Damaged)
}

/// The managed hosts, by name. A host with an invalid record is logged and omitted, so that it cannot block the others.
pub async fn list_hosts(cluster: &Cluster) -> Result<Vec<Host>> {
    let keys = list_keys(cluster).await?;
    let mut hosts = Vec::new();
    let records = keys.iter().filter_map(|key| key.strip_prefix(HOST_PREFIX)?.split_once('/'));
    for (name, _) in records.filter(|(_, record)| *record == STATUS_RECORD) {
        match load_host(cluster, name).await {
            Ok(host) => hosts.push(host),
            Err(error) if is_invalid_record(&error) => tracing::warn!("ignoring host {name}: {error:#}"),
            Err(error) => return Err(error),
        }
    }
    Ok(hosts)
}

/// Changes a host's request, and returns the number of the new request.
pub(crate) async fn send_request(cluster: &Cluster, host: &str, change: impl FnOnce(&mut Request)) -> Result<u64> {
    let mut request = Request::load(cluster, host).await?.unwrap_or_default();
    change(&mut request);
    request.number += 1;
    request.store(cluster, host).await.map(|()| request.number)
}

/// A disk, or another device or file that an OSD uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
    #[serde(default, skip_serializing_if = "Option::is_none")]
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
    pub(crate) fn is_idle(&self) -> bool {
        *self == Self::default()
    }

    /// Whether clients depend on this host alone.
    pub(crate) fn is_serving(&self) -> bool {
        self.holds.is_some() || self.serves_nfs
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use protection::records::hosts::{HostReport, HostRequest};

    use super::*;

    const STATUS: &str = r#"{"address":"192.0.2.1:3300","roles":["mon","s3"],"has_cluster_key":true,"state":"active","version":"0.1.0","reported_ms":5,"request":2,"daemons":{"osd.0":{"pid":7,"outdated":false}},"devices":[{"path":"/dev/sdb","size_bytes":8,"class":"hdd","model":"M","osd":0,"in_use":"osd.0"}]}"#;

    /// An active host without daemons that leaves its roles to the planner.
    pub fn host(name: &str) -> Host {
        let status = HostStatus { roles: None, daemons: BTreeMap::new(), ..serde_json::from_str(STATUS).unwrap() };
        let (request, assignment, limits) = Default::default();
        Host { name: name.to_owned(), status, request, assignment, allowed_roles: HostRole::ALL.into(), limits }
    }

    #[test]
    fn the_monitors_read_the_status_and_the_request() {
        let first: HostStatus = serde_json::from_str(STATUS).unwrap();
        let later = HostStatus { monitor: Some("a".to_owned()), disks: vec![DiskUse::default()], ..first.clone() };
        for status in [first, later] {
            let read: HostReport = serde_json::from_str(&serde_json::to_string(&status).unwrap()).unwrap();
            assert!(read.may_run_monitor() && read.may_run("s3") && !read.may_run("mds"));
            assert_eq!((read.address, read.reported_ms, read.daemons["osd.0"].pid), (status.address, 5, Some(7)));
            assert_eq!((read.monitor, read.disks), (status.monitor, status.disks));
        }
        for state in [HostState::Active, HostState::Draining] {
            let text = serde_json::to_string(&Request { state, ..Request::default() }).unwrap();
            let read: HostRequest = serde_json::from_str(&text).unwrap();
            assert_eq!(read.is_draining(), state == HostState::Draining);
        }
    }

    #[test]
    fn a_repeated_drain_remembers_which_osds_were_out_before_it() {
        let mut request = Request::default();
        request.record_before_drain(OsdId(0), 1.5, 1.0, false);
        request.record_before_drain(OsdId(1), 2.0, 0.0, true);
        let mut repeated: Request = serde_json::from_str(&serde_json::to_string(&request).unwrap()).unwrap();
        repeated.record_before_drain(OsdId(0), 0.0, 0.0, true);
        repeated.record_before_drain(OsdId(1), 0.0, 0.0, true);
        assert_eq!(repeated, request);
        assert_eq!(Vec::from_iter(repeated.marked_out), ["osd.1"]);
        assert_eq!(Vec::from_iter(repeated.weights.into_values()), ["1.50000", "2.00000"]);
    }

    #[test]
    fn a_repeated_drain_remembers_only_partial_reweights() {
        let mut request = Request::default();
        for (osd, reweight) in [(0, 0.25), (1, 0.5), (1, 1.0), (2, 0.0)] {
            request.record_before_drain(OsdId(osd), 1.5, reweight, false);
        }
        request.record_before_drain(OsdId(0), 0.0, 0.0, true);
        assert_eq!(Vec::from_iter(request.reweights), [("osd.0".to_owned(), "0.25000".to_owned())]);
    }

    const RELEASE_5_REQUEST: &str =
        r#"{"number":2,"state":"draining","restart":{"osd.0":7},"weights":{"osd.0":"1.50000"},"unset_noout":true}"#;

    fn draining() -> Request {
        Request {
            number: 2,
            state: HostState::Draining,
            restart: [("osd.0".to_owned(), 7)].into(),
            weights: [("osd.0".to_owned(), "1.50000".to_owned())].into(),
            unset_noout: true,
            ..Request::default()
        }
    }

    #[test]
    fn a_request_without_later_fields_has_the_bytes_of_release_5() {
        assert_eq!(serde_json::from_str::<Request>(RELEASE_5_REQUEST).unwrap(), draining());
        assert_eq!(serde_json::to_string(&draining()).unwrap(), RELEASE_5_REQUEST);
    }

    #[test]
    fn a_request_of_release_6_keeps_its_bytes() {
        let text = r#"{"number":2,"state":"draining","restart":{"osd.0":7},"weights":{"osd.0":"1.50000"},"marked_out":["osd.0"],"reweights":{"osd.1":"0.25000"},"unset_noout":true}"#;
        let mut request = draining();
        request.marked_out.insert("osd.0".to_owned());
        request.reweights.insert("osd.1".to_owned(), "0.25000".to_owned());
        assert_eq!(serde_json::to_string(&request).unwrap(), text);
        assert_eq!(serde_json::from_str::<Request>(text).unwrap(), request);
        assert!(serde_json::from_str::<HostRequest>(text).unwrap().is_draining());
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
