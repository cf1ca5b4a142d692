//! Where a request comes from. Every front end derives this in the same way, because policies depend on it.

use std::net::{IpAddr, SocketAddr};

/// The address and the transport of a client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Origin {
    /// `None` if it is unknown.
    pub address: Option<IpAddr>,
    /// Whether the client uses TLS, to this process or to a trusted proxy.
    pub is_secure: bool,
    /// `1.2` or `1.3`, if this process terminates the client's TLS.
    pub tls_version: Option<&'static str>,
}

impl Origin {
    /// The peer of a connection.
    #[must_use]
    pub fn of_peer(address: Option<IpAddr>, tls_version: Option<&'static str>) -> Self {
        Self { address: address.map(|address| address.to_canonical()), is_secure: tls_version.is_some(), tls_version }
    }

    /// The client of this peer, which is a trusted proxy. `header` returns the last header with a lower-case name.
    #[must_use]
    pub fn behind_proxy<'a>(mut self, header: impl Fn(&str) -> Option<&'a str>) -> Self {
        // The proxy appends its own entry. Earlier entries come from the client and prove nothing.
        let last = |name| Some(header(name)?.rsplit(',').next()?.trim());
        if let Some(address) = last("x-forwarded-for") {
            let with_port = || address.parse().ok().map(|address: SocketAddr| address.ip());
            self.address = address.parse().ok().or_else(with_port).map(|address: IpAddr| address.to_canonical());
        }
        if let Some(protocol) = last("x-forwarded-proto") {
            (self.is_secure, self.tls_version) = (protocol.eq_ignore_ascii_case("https"), None);
        }
        self
    }
}
