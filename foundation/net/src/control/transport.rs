//! The TCP and HTTP/2 settings of control connections, and with them the detection of failures.
//!
//! TCP keepalives detect a cut link or a dead host on every connection, and wake no process. Only an HTTP/2 ping detects
//! a frozen process, but each ping wakes both ends. So frequent pings go only from a client that waits for its server
//! and has another server to turn to.

use std::{net::SocketAddr, time::Duration};

use hyper_util::client::legacy::connect::HttpConnector;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};
use types::{Error, Result};

use super::gathering::Connector;

/// The silence before a TCP keepalive, for a client that waits without frequent pings. It leaves time for two of them.
const WAITING_IDLE_SECONDS: u32 = 3;
/// The same at any other end of a connection, where a keepalive only closes what a dead host has left behind.
const UNUSED_IDLE_SECONDS: u32 = 15;
/// The time between two unanswered TCP keepalives.
const PROBE_SECONDS: u32 = 1;
/// The kernel closes a connection whose data or keepalives stay unacknowledged for this long.
const DEAD_AFTER_SECONDS: u32 = 5;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes in flight on one stream and on one connection before the receiver has taken them.
pub(super) const STREAM_WINDOW_BYTES: u32 = 1 << 20;
pub(super) const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;

/// How often one end of a connection sends an HTTP/2 ping.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pings {
    /// Enough to close the connection of a frozen process, or one that a proxy keeps open.
    Rare,
    /// Detects a frozen peer within five seconds.
    Frequent,
}

impl Pings {
    /// The silence before a ping.
    pub(super) fn interval(self) -> Duration {
        Duration::from_secs(match self {
            Self::Rare => 30,
            Self::Frequent => 2,
        })
    }

    /// How long the reply to a ping may take.
    pub(super) fn timeout(self) -> Duration {
        Duration::from_secs(match self {
            Self::Rare => 4,
            Self::Frequent => 3,
        })
    }

    /// The silence before a client's TCP keepalive. Frequent pings already detect a dead host while a call is open.
    fn keepalive_after(self) -> Duration {
        Duration::from_secs(u64::from(match self {
            Self::Rare => WAITING_IDLE_SECONDS,
            Self::Frequent => UNUSED_IDLE_SECONDS,
        }))
    }
}

/// A channel that connects on first use, and again after a failure. It pings only while a call or a subscription is open.
pub(super) fn open_channel(address: SocketAddr, pings: Pings) -> Result<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| Error::invalid(format!("the address {address} cannot be used: {error}")))?
        .http2_keep_alive_interval(pings.interval())
        .keep_alive_timeout(pings.timeout())
        .keep_alive_while_idle(false)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    // The endpoint's own connector has no user timeout, and the kernel sends no keepalive while data is unacknowledged.
    let mut connector = HttpConnector::new();
    connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
    connector.set_nodelay(true);
    connector.set_keepalive(Some(pings.keepalive_after()));
    connector.set_keepalive_interval(Some(Duration::from_secs(PROBE_SECONDS.into())));
    connector.set_tcp_user_timeout(Some(Duration::from_secs(DEAD_AFTER_SECONDS.into())));
    Ok(endpoint.connect_with_connector_lazy(Connector(connector)))
}

/// Makes the kernel close an accepted connection whose client's host is dead.
pub(super) fn enable_keepalives(stream: &TcpStream) -> nix::Result<()> {
    setsockopt(stream, sockopt::TcpKeepIdle, &UNUSED_IDLE_SECONDS)?;
    setsockopt(stream, sockopt::TcpKeepInterval, &PROBE_SECONDS)?;
    setsockopt(stream, sockopt::KeepAlive, &true)?;
    setsockopt(stream, sockopt::TcpUserTimeout, &(DEAD_AFTER_SECONDS * 1000))
}
