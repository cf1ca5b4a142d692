//! This machine's own addresses.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
};

use nix::sys::socket::{getsockopt, sockopt};

/// A socket for which the kernel has chosen the route to `peer`.
fn route_to(peer: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr = if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(peer)?;
    Ok(socket)
}

/// The source address of packets to `peer`. Nothing is sent.
#[doc(hidden)]
pub fn local_address_towards(peer: SocketAddr) -> io::Result<IpAddr> {
    Ok(route_to(peer)?.local_addr()?.ip())
}

/// The size of the largest packet that this machine sends to `peer`. Nothing is sent.
#[doc(hidden)]
pub fn mtu_towards(peer: SocketAddr) -> io::Result<usize> {
    usize::try_from(getsockopt(&route_to(peer)?, sockopt::IpMtu)?).map_err(io::Error::other)
}

/// Whether no interface has this address. A socket that listens on it stays open, and receives nothing.
#[doc(hidden)]
pub fn lacks_address(mut address: SocketAddr) -> bool {
    address.set_port(0);
    UdpSocket::bind(address).is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loopback_interface_takes_packets_above_any_jumbo_frame() {
        assert!(mtu_towards((Ipv4Addr::LOCALHOST, 9).into()).unwrap() > 10_000);
    }
}
