//! Chooses the port of a listener.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Result, bail};
use net::data::Listener;
use types::ErrorKind;

/// Listens on the first free one of `ports`. With no ports, the kernel chooses.
pub(crate) fn bind_first_free(
    ip: IpAddr,
    ports: &[u16],
    bind: impl Fn(SocketAddr) -> types::Result<Listener>,
) -> Result<Listener> {
    let Some((min, max)) = ports.iter().min().zip(ports.iter().max()) else { return Ok(bind((ip, 0).into())?) };
    for port in ports {
        match bind((ip, *port).into()) {
            Err(error) if error.kind == ErrorKind::Exists => {}
            bound => return Ok(bound?),
        }
    }
    bail!("no port from {min} to {max} is free on {ip}; change --ms-bind-port-min or --ms-bind-port-max")
}
