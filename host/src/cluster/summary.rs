//! What the agents' reports say about the whole cluster. The planner publishes it, and the monitors raise its checks.

use std::{collections::BTreeMap, time::Duration};

use anyhow::Result;
use client::{Cluster, mds::FsMap, records::HOSTS_SUMMARY};
use serde::{Deserialize, Serialize};

use super::{floating_address::floating_address, placement::unplaced_roles, records::Host};
use crate::{
    directory::mode::{FloatingAddress, HostRole},
    system::smart::SmartState,
};

/// A host that has the floating address or serves NFS reports every ten seconds.
const SERVING_SILENCE_MAX: Duration = Duration::from_secs(25);
/// Lines of one check. Keeps the value below the monitors' limit of 64 KiB.
const DETAIL_MAX: usize = 40;

/// The planner's conclusions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Summary {
    /// The setting to which `address_holders` refers.
    pub floating_address: Option<FloatingAddress>,
    /// The hosts that have the floating address: one, unless something is wrong.
    pub address_holders: Vec<String>,
    /// The host of the active NFS server.
    pub nfs_host: Option<String>,
    /// The details of the failing health checks, by code.
    pub checks: BTreeMap<String, Vec<String>>,
}

impl Summary {
    /// `silences` says for how long each host has not reported.
    fn of(hosts: &[Host], silences: &[Duration], floating_address: Option<FloatingAddress>, has_volumes: bool) -> Self {
        let mut current: Vec<(&Host, &Duration)> = hosts.iter().zip(silences).collect();
        current.retain(|(_, silence)| **silence <= SERVING_SILENCE_MAX);
        current.sort_by_key(|(_, silence)| **silence);
        let current = || current.iter().map(|(host, _)| *host);
        let nfs_host = current().find(|host| host.status.failover.serves_nfs);
        let address = floating_address.map(|floating| floating.address);
        let mut holders: Vec<&Host> =
            current().filter(|host| address.is_some() && host.status.failover.holds == address).collect();
        holders.sort_by_key(|host| &host.name);
        let standbys = hosts.iter().filter(|host| nfs_host.is_none() && host.assignment.roles.contains(&HostRole::Nfs));
        let checks = [
            ("DEVICE_HEALTH", hosts.iter().flat_map(disk_problems).collect()),
            ("FLOATING_ADDRESS", address.map_or_else(Vec::new, |_| address_problems(hosts, &holders, nfs_host))),
            ("HOST_ROLES_UNPLACED", unplaced_roles(hosts, has_volumes)),
            ("MON_BACKUP_BEHIND", hosts.iter().flat_map(backup_problems).collect()),
            ("NFS_SERVER_DOWN", standbys.map(|host| format!("nfs.{} is not active", host.name)).collect()),
            ("TLS_CERTIFICATE", hosts.iter().flat_map(certificate_problems).collect()),
        ];
        let checks = checks.into_iter().filter(|(_, detail)| !detail.is_empty());
        let shorten = |detail: Vec<String>| detail.iter().take(DETAIL_MAX).map(|line| format!("{line:.300}")).collect();
        Self {
            floating_address,
            address_holders: holders.iter().map(|host| host.name.clone()).collect(),
            nfs_host: nfs_host.map(|host| host.name.clone()),
            checks: checks.map(|(code, detail)| (code.to_owned(), shorten(detail))).collect(),
        }
    }

    /// The last published summary.
    pub async fn load(cluster: &Cluster) -> Result<Self> {
        Ok(cluster.record(HOSTS_SUMMARY).get().await?.unwrap_or_default())
    }
}

fn disk_problems(host: &Host) -> impl Iterator<Item = String> {
    host.status.devices.iter().filter_map(|device| {
        let smart = device.smart.as_ref().filter(|smart| smart.state != SmartState::Good)?;
        let user = device.osd.map_or_else(|| "a DB device".to_owned(), |osd| format!("osd.{osd}"));
        Some(format!("{} on host {} ({user}): {smart}", device.path.display(), host.name))
    })
}

fn backup_problems(host: &Host) -> impl Iterator<Item = String> {
    host.status.backups_behind.iter().map(|directory| format!("{directory} on host {} fails or hangs", host.name))
}

fn certificate_problems(host: &Host) -> impl Iterator<Item = String> {
    host.status.certificate_problems.iter().map(|problem| format!("host {}: {problem}", host.name))
}

fn address_problems(hosts: &[Host], holders: &[&Host], nfs_host: Option<&Host>) -> Vec<String> {
    let runs_gateway =
        |host: &Host| host.status.daemons.iter().any(|(name, daemon)| name.starts_with("s3.") && daemon.pid.is_some());
    let placement = match (holders, nfs_host) {
        ([], _) => Some("no host has the address".to_owned()),
        ([holder], Some(nfs)) if holder.name != nfs.name => {
            Some(format!("host {} has the address, but host {} serves NFS", holder.name, nfs.name))
        }
        ([holder], _) => (!runs_gateway(holder) && hosts.iter().any(runs_gateway))
            .then(|| format!("host {} has the address, but runs no S3 gateway", holder.name)),
        ([first, second, ..], _) => Some(format!(
            "hosts {} and {} both report the address; if that lasts, check that VRRP passes between them",
            first.name, second.name
        )),
    };
    let problem = |host: &Host| Some(format!("host {}: {}", host.name, host.status.failover.problem.as_ref()?));
    placement.into_iter().chain(hosts.iter().filter_map(problem)).collect()
}

/// Stores the summary if it has changed.
pub(crate) async fn publish_summary(cluster: &Cluster, hosts: &[Host], silences: &[Duration]) -> Result<()> {
    let has_volumes = FsMap::of(cluster.map().map()).is_ok_and(|file_systems| !file_systems.volumes.is_empty());
    let summary = Summary::of(hosts, silences, floating_address(cluster).await?, has_volumes);
    let (text, is_empty) = (serde_json::to_string(&summary)?, summary == Summary::default());
    cluster.record(HOSTS_SUMMARY).update_text(|old| Ok((old.is_some() || !is_empty).then(|| text.clone()))).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use protection::records::hosts::HostChecks;

    use super::*;
    use crate::cluster::records::tests::host;

    #[test]
    fn a_backup_that_is_behind_is_named() {
        let mut hosts = [host("a")];
        hosts[0].status.backups_behind = vec!["/disk3".to_owned()];
        let checks = Summary::of(&hosts, &[Duration::ZERO], None, false).checks;
        assert_eq!(checks["MON_BACKUP_BEHIND"], ["/disk3 on host a fails or hangs"]);
    }

    #[test]
    fn the_monitors_read_the_checks() {
        let checks = BTreeMap::from([("DEVICE_HEALTH".to_owned(), vec!["worn".to_owned()])]);
        let summary = Summary { checks, ..Summary::default() };
        let read: HostChecks = serde_json::from_str(&serde_json::to_string(&summary).unwrap()).unwrap();
        assert_eq!(read.checks, summary.checks);
    }

    #[test]
    fn the_claims_of_a_silent_host_do_not_count() {
        let floating = FloatingAddress { address: [192, 0, 2, 100].into(), router_id: 100 };
        let mut hosts = [host("a"), host("b")];
        for host in &mut hosts {
            host.assignment.roles.insert(HostRole::Nfs);
            host.status.failover.holds = Some(floating.address);
        }
        hosts[0].status.failover.serves_nfs = true;
        let checks = |seconds: [u64; 2]| {
            let summary = Summary::of(&hosts, &seconds.map(Duration::from_secs), Some(floating), false);
            summary.checks.into_values().flatten().collect::<Vec<_>>()
        };
        assert!(checks([25, 26]).is_empty());
        assert!(checks([0, 0])[0].starts_with("hosts a and b both report the address"));
        assert_eq!(checks([26, 0]), ["nfs.a is not active", "nfs.b is not active"]);
        assert_eq!(checks([26, 26])[0], "no host has the address");
    }
}
