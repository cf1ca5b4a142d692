//! Chooses the addresses of a server.
//!
//! A server whose gateway listens on all addresses follows the host's main address. Any other has a fixed address.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use nix::{ifaddrs::getifaddrs, net::if_::InterfaceFlags};

use super::{ServerOptions, is_only_monitor};
use crate::{
    agent::duties::Agent,
    commands::setup::{DASHBOARD_PORT, MONITOR_PORT, S3_PORT},
    directory::{
        folder::{Folder, Listeners},
        mode::HostRole,
    },
    system::port::{check_free, choose_free},
};

/// How long a change of the addresses must last. A DHCP client may remove an address and add it again.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The ports of MinIO's S3 API and of its console.
const MINIO_PORTS: [u16; 2] = [9000, 9001];

impl Listeners {
    pub(super) fn choose(folder: Option<&Folder>, options: &ServerOptions) -> Result<Self> {
        let stored = folder.map(Folder::topology);
        let before = stored.as_ref().map(|stored| stored.listen);
        let fixed = match options.listen {
            Some(listen) => Some(listen).filter(|listen| !listen.is_unspecified()),
            None => before.filter(|_| !folder.is_some_and(follows_host)),
        };
        let listen = fixed.unwrap_or_else(|| main_address(before));
        ensure!(
            !listen.is_loopback() || before == Some(listen) || folder.is_none_or(is_only_monitor),
            "this host belongs to a cluster, and needs an address that other hosts can reach, not {listen}"
        );
        // An existing server does not open IPv6 by itself, because its firewall may cover only IPv4.
        let wanted = options.listen.or(stored.as_ref().and_then(|stored| stored.s3).map(|address| address.ip()));
        let has_ipv6 = listen.is_ipv6() || (wanted.is_none_or(|wanted| wanted.is_ipv6()) && has_dual_stack());
        let any = if has_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
        let [s3_default, dashboard_default] = if options.minio_ports { MINIO_PORTS } else { [S3_PORT, DASHBOARD_PORT] };
        let service = |given: Option<u16>, stored: Option<SocketAddr>, default| {
            SocketAddr::new(fixed.unwrap_or(any), given.or(stored.map(|address| address.port())).unwrap_or(default))
        };
        let s3 = service(options.s3_port, stored.as_ref().and_then(|stored| stored.s3), s3_default);
        let dashboard = service(options.dashboard_port, stored.and_then(|stored| stored.dashboard), dashboard_default);
        let monitor = match options.monitor_port.or(folder.and_then(Folder::managed).map(|host| host.monitor_port)) {
            Some(port) => SocketAddr::new(listen, port),
            None if s3.port() == S3_PORT => SocketAddr::new(listen, MONITOR_PORT),
            // Several servers on one machine then need no third option.
            None => choose_free(listen, 1)?[0],
        };
        let ports = [s3.port(), dashboard.port(), monitor.port()];
        ensure!(
            (0..3).all(|index| ports[index] != ports[(index + 1) % 3]),
            "invalid ports {ports:?}: expected different ports for S3, the dashboard and the monitor"
        );
        Ok(Self { monitor, s3, dashboard })
    }

    pub(super) fn check_free(&self, may_run: impl Fn(HostRole) -> bool) -> Result<()> {
        let all = [
            (HostRole::S3, self.s3, "--s3-port"),
            (HostRole::Mgr, self.dashboard, "--dashboard-port"),
            (HostRole::Mon, self.monitor, "--mon-port"),
        ];
        ensure!(is_own(self.monitor.ip()), "{} is not an address of this host; see --listen", self.monitor.ip());
        let mut used = all.into_iter().filter(|(role, ..)| may_run(*role));
        used.try_for_each(|(_, address, option)| check_free(address).with_context(|| format!("use another {option}")))
    }
}

fn follows_host(folder: &Folder) -> bool {
    folder.topology().s3.is_some_and(|address| address.ip().is_unspecified())
}

/// Whether a socket on `::` can be opened, and also accepts IPv4.
fn has_dual_stack() -> bool {
    let setting = fs::read_to_string("/proc/sys/net/ipv6/bindv6only");
    setting.is_ok_and(|setting| setting.trim() == "0") && is_own(Ipv6Addr::UNSPECIFIED.into())
}

fn is_own(address: IpAddr) -> bool {
    TcpListener::bind((address, 0)).is_ok()
}

/// The address used before, if the host still has it. Otherwise one on the default route's interface, IPv4 first.
fn main_address(before: Option<IpAddr>) -> IpAddr {
    if let Some(address) = before.filter(|address| !address.is_loopback() && is_own(*address)) {
        return address;
    }
    let routes = fs::read_to_string("/proc/net/route").unwrap_or_default();
    let interfaces = getifaddrs().into_iter().flatten().filter(|entry| entry.flags.contains(InterfaceFlags::IFF_UP));
    let addresses = interfaces.filter_map(|entry| {
        let address = entry.address?;
        let v4 = address.as_sockaddr_in().map(|address| address.ip()).filter(|address| !address.is_link_local());
        let v6 = address.as_sockaddr_in6().map(|address| address.ip()).filter(|ip| !ip.is_unicast_link_local());
        Some((entry.interface_name, v4.map(IpAddr::from).or(v6.map(IpAddr::from))?))
    });
    let best = addresses
        .filter(|(_, address)| !address.is_loopback() && is_own(*address))
        .min_by_key(|(interface, address)| (default_interface(&routes) != Some(interface), address.is_ipv6()));
    best.map_or(Ipv4Addr::LOCALHOST.into(), |(_, address)| address)
}

/// The columns of `/proc/net/route` are the interface, the destination, five others and the mask.
fn default_interface(routes: &str) -> Option<&str> {
    routes.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [interface, "00000000", _, _, _, _, _, "00000000", ..] => Some(interface),
        _ => None,
    })
}

/// Returns when a server that follows its host has lost its address and can use another, or has got its first.
pub(super) async fn wait_for_other_address(agent: &Agent) {
    let mut duty = agent.duty("check the host's address", CHECK_INTERVAL);
    let mut was_changed = false;
    loop {
        duty.tick().await;
        let Some(folder) = duty.finish(Folder::snapshot(agent.directory())) else { continue };
        let is_lost = follows_host(&folder) && !is_own(folder.topology().listen);
        let has_none = is_lost || (follows_host(&folder) && folder.topology().listen.is_loopback());
        let is_changed = (is_lost && is_only_monitor(&folder)) || (has_none && !main_address(None).is_loopback());
        match is_changed {
            true if was_changed => return,
            true => duty.repeat_within(CHECK_INTERVAL),
            false => {}
        }
        was_changed = is_changed;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_route_has_neither_a_destination_nor_a_mask() {
        let routes = "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\tMTU\tWindow\tIRTT\n\
                      tun0\t00000000\t0100080A\t0003\t0\t0\t0\t00000080\t0\t0\t0\n\
                      eth1\t00000000\t010200C0\t0003\t0\t0\t100\t00000000\t0\t0\t0\n";
        assert_eq!((default_interface(routes), default_interface("")), (Some("eth1"), None));
    }
}
