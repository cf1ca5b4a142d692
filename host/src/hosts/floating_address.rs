//! The floating address: the operator's setting, and the host on which it belongs (decision 0460).
//!
//! Each agent runs keepalived with a VRRP priority that says what its host can serve. The address follows the active NFS
//! server, which the cluster chooses; VRRP never decides who may write.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use client::{Cluster, Error};
use platform::Repeating;
use serde::{Deserialize, Serialize};
use telemetry::{
    admin::{SOCKET_SUFFIX, ask},
    clock::boot_clock_now,
};
use tokio::sync::watch;
use types::{Release, Time};

use super::{
    HostRole, Managed,
    agent::{SYNC_INTERVAL, managed},
    keepalived::{Keepalived, LocalUse, is_local, local_use},
    list_hosts,
};
use crate::{
    Folder, RunningProcess,
    monitor_commands::command,
    plan::{Role, daemons, service},
    stop::stop_selected,
};

/// Every host may read the keys below `hosts/`.
const KEY: &str = "hosts/floating-address";
/// Longer than an election of the monitors.
const ISOLATED_AFTER: Duration = Duration::from_secs(15);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const DISCARD_PORT: u16 = 9;
const ADMIN_TIMEOUT: Duration = Duration::from_secs(3);

/// An IP address that moves between the hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FloatingAddress {
    /// The address.
    pub address: IpAddr,
    /// The VRRP router id, from 1 to 255. No other VRRP group on the network may use it.
    pub router_id: u8,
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
    pub(super) fn is_idle(&self) -> bool {
        *self == Self::default()
    }

    /// Whether clients depend on this host alone.
    pub(super) fn is_serving(&self) -> bool {
        self.holds.is_some() || self.serves_nfs
    }
}

/// The cluster's floating address, if it has one.
pub async fn floating_address(cluster: &Cluster) -> Result<Option<FloatingAddress>> {
    let text = cluster.key_value(KEY).await.with_context(|| format!("get {KEY}"))?;
    text.map(|text| serde_json::from_str(&text)).transpose().with_context(|| format!("invalid config-key {KEY}"))
}

/// Sets the floating address. The router id defaults to the last byte of the address.
pub async fn set_floating_address(
    cluster: &Cluster,
    address: IpAddr,
    router_id: Option<u8>,
) -> Result<FloatingAddress> {
    let (hosts, address) = (list_hosts(cluster).await?, address.to_canonical());
    if hosts.is_empty() {
        bail!(Error::not_found("the cluster has no managed hosts; `ika init` and `ika server` create them"));
    }
    if !cluster.refresh_map().await?.daemons_support(Release::FOURTH) {
        bail!(Error::invalid("a floating address needs `require_osd_release` 4; finish the upgrade first"));
    }
    let (is_special, last_byte) = match address {
        IpAddr::V4(address) => (address.is_broadcast(), address.octets()[3]),
        IpAddr::V6(address) => (address.is_unicast_link_local(), address.octets()[15]),
    };
    let is_usable = !(is_special || address.is_unspecified() || address.is_loopback() || address.is_multicast());
    if !is_usable || hosts.iter().all(|host| host.status.address.is_ipv4() != address.is_ipv4()) {
        bail!(Error::invalid(format!("invalid address {address}: expected an unused address in the hosts' subnet")));
    }
    if let Some(host) = hosts.iter().find(|host| host.status.address.ip() == address) {
        bail!(Error::invalid(format!("invalid address {address}: it belongs to host {}", host.name)));
    }
    let current = floating_address(cluster).await?.map(|floating| floating.address);
    if current != Some(address) {
        check_new_address(address, current).await?;
    }
    let floating = FloatingAddress { address, router_id: router_id.unwrap_or(last_byte).max(1) };
    cluster.set_key_value(KEY, serde_json::to_string(&floating)?).await.with_context(|| format!("set {KEY}"))?;
    Ok(floating)
}

/// Refuses an address that is unusable as far as the host of the command can tell.
async fn check_new_address(address: IpAddr, current: Option<IpAddr>) -> Result<()> {
    let cause = match (local_use(address)?, current) {
        (LocalUse::NetworkOrBroadcast, _) => "it is the network or broadcast address of its subnet".to_owned(),
        (LocalUse::Host, _) if is_in_use(address).await => "a machine already has it".to_owned(),
        (LocalUse::OutsideSubnets, Some(current)) => {
            format!("it is in no subnet of this host; to replace {current} anyway, remove that first")
        }
        _ => return Ok(()),
    };
    bail!(Error::invalid(format!("invalid address {address}: {cause}")))
}

/// Whether a machine accepts or refuses a connection. A firewall can hide the machine.
async fn is_in_use(address: IpAddr) -> bool {
    let reply = tokio::time::timeout(PROBE_TIMEOUT, tokio::net::TcpStream::connect((address, DISCARD_PORT))).await;
    reply.is_ok_and(|reply| reply.err().is_none_or(|error| error.kind() == std::io::ErrorKind::ConnectionRefused))
}

/// Makes the hosts give up the floating address.
pub async fn remove_floating_address(cluster: &Cluster) -> Result<()> {
    command(cluster, "config-key rm", &[("key", KEY)]).await.map(drop)
}

/// Records the setting in `ika.toml`. The gateway and the dashboard listen on all addresses while there is one.
pub(super) async fn apply_floating_address(seen: &Folder, cluster: &Cluster) -> Result<()> {
    let (before, floating_address) = (managed(seen)?.floating_address, floating_address(cluster).await?);
    if floating_address == before {
        return Ok(());
    }
    let mut folder = Folder::open(seen.path())?;
    if floating_address.is_some() != before.is_some() {
        let mut affected = daemons(&folder);
        affected.retain(|daemon| matches!(daemon.role, Role::S3 | Role::Mgr));
        stop_selected(&folder, |name| affected.iter().any(|daemon| daemon.name == name)).await?;
    }
    folder.set_managed(Managed { floating_address, ..managed(&folder)? })
}

/// What a host can serve, in the order of importance.
#[derive(Debug, Clone, Copy, Default)]
struct Fitness {
    serves_nfs: bool,
    reaches_monitors: bool,
    runs_gateway: bool,
    runs_dashboard: bool,
    /// A standby is where the address will belong next.
    runs_nfs: bool,
}

impl Fitness {
    /// Only a higher VRRP priority takes the address from a running host, so it stays where it is among equals.
    fn priority(self) -> u8 {
        let ranked = [self.serves_nfs, self.reaches_monitors, self.runs_gateway, self.runs_dashboard, self.runs_nfs];
        100 + ranked.into_iter().fold(0, |priority, holds| 2 * priority + u8::from(holds))
    }
}

/// Runs keepalived while the host has a role that clients reach. `synchronized` is the time of the monitors' last reply.
/// It never returns.
pub(super) async fn hold_floating_address(
    data: &Path,
    synchronized: watch::Receiver<Time>,
    status: &watch::Sender<FailoverStatus>,
) {
    let (mut repeating, mut keepalived) =
        (Repeating::new("hold the floating address", SYNC_INTERVAL), Keepalived::new(data));
    loop {
        repeating.tick().await;
        let mut found = FailoverStatus::default();
        let once = async {
            let folder = Folder::snapshot(data)?;
            let (managed, host) = (managed(&folder)?, folder.joined_as().unwrap_or_default());
            let runs = |role| {
                let process = service(role, host).map(|daemon| RunningProcess::find(&folder.run_path(&daemon.name)));
                anyhow::Ok(process.transpose()?.flatten().is_some())
            };
            let socket = folder.config().sockets_directory().join(format!("nfs.{host}.{SOCKET_SUFFIX}"));
            found.serves_nfs = runs(HostRole::Nfs)? && is_active(socket).await;
            let has_clients =
                [HostRole::S3, HostRole::Mgr, HostRole::Nfs].iter().any(|role| managed.services.contains(role));
            let Some(floating) = managed.floating_address.filter(|_| has_clients && managed.state.runs_daemons())
            else {
                return keepalived.stop().await;
            };
            found.holds = is_local(floating.address)?.then_some(floating.address);
            let fitness = Fitness {
                serves_nfs: found.serves_nfs,
                reaches_monitors: boot_clock_now().since(*synchronized.borrow()) < ISOLATED_AFTER,
                runs_gateway: runs(HostRole::S3)?,
                runs_dashboard: runs(HostRole::Mgr)?,
                runs_nfs: runs(HostRole::Nfs)?,
            };
            keepalived.run(floating, fitness.priority()).await
        };
        let outcome = once.await;
        found.problem = outcome.as_ref().err().map(|error| format!("{error:#}"));
        repeating.finish(outcome);
        status.send_replace(found);
    }
}

/// Asks an NFS server. One that does not reply is not active.
async fn is_active(socket: PathBuf) -> bool {
    let reply = tokio::time::timeout(ADMIN_TIMEOUT, tokio::task::spawn_blocking(move || ask(&socket, "status"))).await;
    matches!(reply, Ok(Ok(Ok(status))) if status["active"] == true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_active_nfs_server_outranks_all_and_an_isolated_host_none() {
        let all = Fitness {
            serves_nfs: false,
            reaches_monitors: true,
            runs_gateway: true,
            runs_dashboard: true,
            runs_nfs: true,
        };
        assert!(Fitness { serves_nfs: true, ..Fitness::default() }.priority() > all.priority());
        let (isolated, bare) =
            (Fitness { reaches_monitors: false, ..all }, Fitness { reaches_monitors: true, ..Fitness::default() });
        assert!(isolated.priority() < bare.priority());
    }

    #[test]
    fn the_setting_keeps_its_text() {
        let text = r#"{"address":"192.0.2.100","router_id":100}"#;
        assert_eq!(serde_json::to_string(&serde_json::from_str::<FloatingAddress>(text).unwrap()).unwrap(), text);
    }
}
