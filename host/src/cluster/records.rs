//! The records of managed hosts: JSON values in the monitors' key-value store.
//!
//! | Key | Writer | Value |
//! | --- | --- | --- |
//! | `host/HOST/status` | the host's agent | [`HostStatus`] |
//! | `host/HOST/request` | the operator's commands | [`Request`] |
//! | `host/HOST/assignment` | the planner | [`Assignment`] |
//! | `host/HOST/allowed-roles` | the monitors | [`AllowedRoles`] |
//!
//! Readers ignore unknown fields, so a later version may add fields with defaults.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use anyhow::Result;
pub use client::records::hosts::{DaemonStatus, Device, FailoverStatus, HostStatus, Request};
use client::{
    Cluster, Error, decode_record,
    records::{ALLOWED_ROLES, HOST_ASSIGNMENT, HOST_REQUEST, HOST_STATUS, Key, Kind},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use types::OsdId;

use super::allowed_roles::AllowedRoles;
use crate::directory::mode::HostRole;

/// The value of `host-planner/cluster`, which exists in clusters that `ika init` created.
pub(crate) const FORMAT_VERSION: &str = "1";
/// The records that make up a [`Host`].
pub(crate) const HOST_KINDS: [Kind; 4] = [HOST_STATUS, HOST_REQUEST, HOST_ASSIGNMENT, ALLOWED_ROLES];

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

fn decode<T: DeserializeOwned>(records: &BTreeMap<String, impl AsRef<[u8]>>, key: &Key) -> client::Result<Option<T>> {
    records.get(&**key).map(|value| decode_record(key, value.as_ref())).transpose()
}

fn decode_host(records: &BTreeMap<String, impl AsRef<[u8]>>, name: &str) -> client::Result<Host> {
    let missing = || Error::not_found(format!("host {name} does not exist; `ika host ls` lists the hosts"));
    let status: HostStatus = decode(records, &HOST_STATUS.of(name))?.ok_or_else(missing)?;
    let request = decode(records, &HOST_REQUEST.of(name))?.unwrap_or_default();
    let assignment = decode(records, &HOST_ASSIGNMENT.of(name))?.unwrap_or_default();
    let limits: Option<AllowedRoles> = decode(records, &ALLOWED_ROLES.of(name))?;
    let allowed_roles =
        limits.as_ref().map_or_else(|| AllowedRoles::unlimited(status.has_cluster_key), |limits| limits.roles.clone());
    Ok(Host { name: name.to_owned(), status, request, assignment, allowed_roles, limits })
}

/// Reads the records of a host that has reported at least once. A list would need the permission to list keys, and would
/// omit a record that the caller may not read.
pub(crate) async fn load_host(cluster: &Cluster, name: &str) -> Result<Host> {
    let mut records = BTreeMap::new();
    for key in HOST_KINDS.map(|kind| kind.of(name)) {
        records.extend(cluster.record(key.clone()).bytes().await?.map(|value| (key.to_string(), value)));
    }
    Ok(decode_host(&records, name)?)
}

/// The host of this name, or else the managed hosts in the CRUSH bucket of this name, such as a rack.
pub(crate) async fn load_hosts(cluster: &Cluster, name: &str) -> Result<Vec<Host>> {
    let map = cluster.refresh_map().await?;
    let is_above_host = |item: &i32| map.crush.item_type(*item) > map.crush.type_by_name("host");
    let Some(bucket) = map.crush.item_by_name(name).filter(is_above_host) else {
        return Ok(vec![load_host(cluster, name).await?]);
    };
    let mut hosts = list_hosts(cluster).await?;
    // A host without OSDs has no bucket, so it may share its name with a rack.
    if let Some(namesake) = hosts.iter().position(|host| host.name == name) {
        return Ok(vec![hosts.swap_remove(namesake)]);
    }
    hosts.retain(|host| map.crush.item_by_name(&host.name).is_some_and(|own| map.crush.subtree_contains(bucket, own)));
    anyhow::ensure!(!hosts.is_empty(), Error::not_found(format!("`{name}` holds no managed host")));
    Ok(hosts)
}

/// A name that [`load_hosts`] takes, after its type: `host a` or `rack r1`.
pub fn describe_domain(cluster: &Cluster, name: &str) -> String {
    let map = cluster.map();
    let kind = map.crush.item_by_name(name).and_then(|item| map.crush.type_name(map.crush.item_type(item)?));
    format!("{} {name}", kind.unwrap_or("host"))
}

/// The managed hosts, by name. A host with an invalid record is logged and omitted, so that it cannot block the others.
pub async fn list_hosts(cluster: &Cluster) -> Result<Vec<Host>> {
    let records = cluster.list_records(&HOST_KINDS.map(|kind| kind.pattern)).await?;
    let valid = |name| decode_host(&records, name).inspect_err(|error| tracing::warn!("ignoring host {name}: {error}"));
    Ok(records.keys().filter_map(|key| HOST_STATUS.name_in(key)).flat_map(valid).collect())
}

/// Changes a host's request, and returns the number of the new request. `change` may run more than once.
pub(crate) async fn send_request(
    cluster: &Cluster,
    host: &str,
    mut change: impl FnMut(&mut Request) -> client::Result<()>,
) -> Result<u64> {
    let next = |request: Option<Request>| {
        let mut request = request.unwrap_or_default();
        let number = request.number + 1;
        change(&mut request)?;
        request.number = number;
        Ok(Some(request))
    };
    Ok(cluster.record(HOST_REQUEST.of(host)).update(next).await?.map_or(0, |request| request.number))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::directory::mode::HostState;

    const STATUS: &str = r#"{"address":"192.0.2.1:3300","roles":["mon","s3"],"has_cluster_key":true,"state":"active","version":"0.1.0","reported_ms":5,"request":2,"daemons":{"osd.0":{"pid":7,"outdated":false}},"devices":[{"path":"/dev/sdb","size_bytes":8,"class":"hdd","model":"M","osd":0,"in_use":"osd.0"}]}"#;

    /// An active host without daemons that leaves its roles to the planner.
    pub fn host(name: &str) -> Host {
        let mut status: HostStatus = serde_json::from_str(STATUS).unwrap();
        (status.roles, status.daemons) = Default::default();
        let (request, assignment, limits) = Default::default();
        Host { name: name.to_owned(), status, request, assignment, allowed_roles: HostRole::ALL.into(), limits }
    }

    #[test]
    fn a_role_or_state_of_a_later_release_does_not_invalidate_a_status() {
        let later = STATUS.replace(r#""s3""#, r#""s3","later""#).replace("active", "later");
        let later = later.replace("}]}", r#","smart":{"state":"later"}}]}"#);
        let read: HostStatus = serde_json::from_str(&later).unwrap();
        assert_eq!(read, serde_json::from_str(STATUS).unwrap());
        assert!(read.may_run_monitor() && read.may_run("s3") && !read.may_run("mds"));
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
        let mut request = Request::default();
        (request.number, request.state, request.unset_noout) = (2, HostState::Draining, true);
        request.restart.insert("osd.0".to_owned(), 7);
        request.weights.insert("osd.0".to_owned(), "1.50000".to_owned());
        request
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
        assert!(request.is_draining());
    }

    #[test]
    fn version_1_keeps_its_text() {
        fn rewritten<T: Serialize + DeserializeOwned>(text: &str) -> String {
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
