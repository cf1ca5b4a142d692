//! The settings of a running OSD.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use net::Credential;
use telemetry::admin::AdminDesk;
use types::{BootNonce, ClusterId, OsdId};

use crate::OsdSettings;

/// Which OSD this is, and how it reaches the cluster.
pub struct RunSettings {
    pub(crate) cluster: ClusterId,
    pub(crate) id: OsdId,
    pub(crate) nonce: BootNonce,
    pub(crate) host: String,
    pub(crate) credential: Credential,
    pub(crate) monitors: Vec<SocketAddr>,
    pub(crate) listen: IpAddr,
    pub(crate) ports: Vec<u16>,
    pub(crate) local_socket: bool,
    pub(crate) admin: AdminDesk,
    pub(crate) results_max: Option<usize>,
}

impl RunSettings {
    /// `nonce` comes from [`draw_nonce`](crate::draw_nonce), and `host` is the OSD's failure domain.
    pub fn new(
        cluster: ClusterId,
        id: OsdId,
        nonce: BootNonce,
        host: String,
        credential: Credential,
        monitors: Vec<SocketAddr>,
    ) -> Self {
        let (listen, ports, admin) = (Ipv4Addr::LOCALHOST.into(), Vec::new(), AdminDesk::default());
        Self {
            cluster,
            id,
            nonce,
            host,
            credential,
            monitors,
            listen,
            ports,
            local_socket: true,
            admin,
            results_max: None,
        }
    }

    /// For tests: limits each PG's log, and the results that it keeps beyond the log, to `results_max` entries.
    #[doc(hidden)]
    #[must_use]
    pub fn results_max(self, results_max: Option<usize>) -> Self {
        Self { results_max, ..self }
    }

    /// Sets the address to listen on. Default: 127.0.0.1.
    #[must_use]
    pub fn listen(self, listen: IpAddr) -> Self {
        Self { listen, ..self }
    }

    /// Makes each listener take the first free one of `ports`. By default the kernel chooses.
    #[must_use]
    pub fn ports(self, ports: Vec<u16>) -> Self {
        Self { ports, ..self }
    }

    /// Sets whether peers and clients on the same host may connect by a local socket. Default: they may.
    #[must_use]
    pub fn local_socket(self, local_socket: bool) -> Self {
        Self { local_socket, ..self }
    }

    /// Sets where the OSD registers its admin commands.
    #[must_use]
    pub fn admin(self, admin: AdminDesk) -> Self {
        Self { admin, ..self }
    }
}

impl From<OsdSettings> for RunSettings {
    fn from(settings: OsdSettings) -> Self {
        let OsdSettings { cluster, key, monitors, id, nonce, host, listen, local_socket, admin } = settings;
        Self::new(cluster, id, nonce, host, key.into(), monitors).listen(listen).local_socket(local_socket).admin(admin)
    }
}
