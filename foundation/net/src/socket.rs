//! Sockets that listen.

use std::{io, net::SocketAddr};

use tokio::net::{TcpListener, TcpSocket};
use types::{Error, Result};

/// Connections that the kernel keeps until they are accepted.
const BACKLOG: u32 = 1024;

/// Listens at the address; port zero lets the kernel choose. Says where. Must be called within the runtime.
///
/// Also raises the process's soft open-file limit to its hard limit, because every connection takes a descriptor.
///
/// # Errors
/// `Exists` when another process listens there, `Invalid` when the address is not this machine's.
pub fn listen(address: SocketAddr) -> Result<(TcpListener, SocketAddr)> {
    crate::limits::raise_open_file_limit();
    let bound = || {
        let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        // A restarted daemon takes its port again although old connections linger.
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        let socket = socket.listen(BACKLOG)?;
        let local_address = socket.local_addr()?;
        Ok((socket, local_address))
    };
    bound().map_err(|error: io::Error| match error.kind() {
        io::ErrorKind::AddrInUse => Error::exists(format!("the address {address} is in use by another process")),
        _ => Error::invalid(format!("listen at {address}: {error}")),
    })
}
