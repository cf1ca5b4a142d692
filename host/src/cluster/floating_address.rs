//! The operator's setting of the floating address (decision 0460).
//!
//! The address follows the active NFS server. Otherwise it prefers a host that reaches the monitors and runs a gateway
//! and a manager.

use std::{net::IpAddr, time::Duration};

use anyhow::{Result, bail};
use client::{Cluster, Error, records::FLOATING_ADDRESS};
use types::Release;

use super::records::list_hosts;
use crate::{
    daemons::keepalived::{LocalUse, local_use},
    directory::mode::FloatingAddress,
};

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const DISCARD_PORT: u16 = 9;

/// The cluster's floating address, if it has one.
pub async fn floating_address(cluster: &Cluster) -> Result<Option<FloatingAddress>> {
    Ok(cluster.record(FLOATING_ADDRESS).get().await?)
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
    cluster.record(FLOATING_ADDRESS).set(&floating).await?;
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
    Ok(cluster.record(FLOATING_ADDRESS).remove().await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_setting_keeps_its_text() {
        let text = r#"{"address":"192.0.2.100","router_id":100}"#;
        assert_eq!(serde_json::to_string(&serde_json::from_str::<FloatingAddress>(text).unwrap()).unwrap(), text);
    }
}
