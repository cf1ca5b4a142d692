//! Free ports of this host.

use std::{
    io::ErrorKind,
    net::{IpAddr, SocketAddr, TcpListener},
    sync::{Mutex, PoisonError},
};

use anyhow::{Context, Result, bail};

/// Where ports that are kept from start to start come from: below 32768, where Linux begins to take ports for outgoing
/// connections. One of those would hold a daemon's port just when the daemon comes back.
const PORTS: std::ops::Range<u16> = 20_000..32_000;
/// Ports that are tried before the machine is said to have none.
const TRIES_MAX: usize = 1_000;

/// The port that this process has tried last.
static LAST_TRIED: Mutex<Option<u16>> = Mutex::new(None);

/// So many ports of this address that nobody listens on now. They differ from each other and from those of earlier calls, on which
/// nobody may listen yet.
pub(crate) fn choose_free(listen: IpAddr, count: usize) -> Result<Vec<SocketAddr>> {
    let mut free = Vec::with_capacity(count);
    for _ in 0..TRIES_MAX {
        if free.len() == count {
            break;
        }
        let address = SocketAddr::from((listen, next_port()?));
        match TcpListener::bind(address) {
            Ok(_) => free.push(address),
            Err(error) if error.kind() == ErrorKind::AddrInUse => {}
            Err(error) => return Err(error).with_context(|| format!("find a free port on {listen}")),
        }
    }
    if free.len() < count {
        bail!("{listen} has fewer than {count} free ports between {} and {}", PORTS.start, PORTS.end - 1);
    }
    Ok(free)
}

/// One after the other, from a place at which other processes are unlikely to be.
fn next_port() -> Result<u16> {
    let mut last = LAST_TRIED.lock().unwrap_or_else(PoisonError::into_inner);
    let offset = match *last {
        Some(port) => port + 1 - PORTS.start,
        None => u16::from_le_bytes(platform::random_bytes()?),
    };
    Ok(*last.insert(PORTS.start + offset % (PORTS.end - PORTS.start)))
}

/// The addresses of the [`KeptPort`]s.
static KEPT: Mutex<Vec<SocketAddr>> = Mutex::new(Vec::new());

/// Says that this process listens on an address only until a daemon takes the socket over, so the address counts as free.
#[derive(Debug)]
#[doc(hidden)]
pub struct KeptPort(SocketAddr);

impl KeptPort {
    pub fn new(address: SocketAddr) -> Self {
        KEPT.lock().unwrap_or_else(PoisonError::into_inner).push(address);
        Self(address)
    }
}

impl Drop for KeptPort {
    fn drop(&mut self) {
        KEPT.lock().unwrap_or_else(PoisonError::into_inner).retain(|address| *address != self.0);
    }
}

/// Refuses an address that cannot be bound.
pub(crate) fn check_free(address: SocketAddr) -> Result<()> {
    let covers = |kept: &SocketAddr| *kept == address || (kept.ip().is_unspecified() && kept.port() == address.port());
    if KEPT.lock().unwrap_or_else(PoisonError::into_inner).iter().any(covers) {
        return Ok(());
    }
    match TcpListener::bind(address) {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == ErrorKind::AddrInUse => {
            bail!("cannot listen on {address}: another process uses the port; `ss -tlnp` shows which")
        }
        Err(error) => bail!("cannot listen on {address}: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Monitors, gateway and dashboard get theirs by calls of their own. Drawn by chance, two of them could be the same.
    #[test]
    fn chosen_ports_differ_and_are_not_those_of_outgoing_connections() {
        let three = |_| choose_free(std::net::Ipv4Addr::LOCALHOST.into(), 3).expect("ports");
        let mut ports: Vec<u16> = (0..200).flat_map(three).map(|address| address.port()).collect();
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 600);
        assert!(ports.iter().all(|port| PORTS.contains(port)), "{ports:?}");
    }
}
