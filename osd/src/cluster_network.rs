//! Listens on this host's address in `cluster_network`, runs the probes that `osd/state` plans, and reports the result.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use anyhow::{Context, Result};
use map::Subnets;
use net::data::ListenerTemplate;
use osd_state::ClusterProbe;
use tokio::{
    net::TcpSocket,
    task::JoinSet,
    time::{MissedTickBehavior, interval, timeout},
};
use types::{BootNonce, OsdId};
use wire::ControlRequest;

use crate::{monitors::Monitors, ports::bind_first_free, sessions::Sessions};

/// The time between two checks of the interfaces, and the timeout of a probe.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The OSD's second listener.
pub(crate) struct ClusterPort {
    template: ListenerTemplate,
    ports: Vec<u16>,
    sessions: Sessions,
    address: Option<SocketAddr>,
    accepting: JoinSet<()>,
}

impl ClusterPort {
    pub fn new(template: ListenerTemplate, ports: Vec<u16>, sessions: Sessions) -> Self {
        Self { template, ports, sessions, address: None, accepting: JoinSet::new() }
    }

    /// Follows the map and the host's interfaces until the task is aborted.
    pub async fn run(mut self, osd: OsdId, nonce: BootNonce, monitors: Monitors) {
        let (mut maps, mut ticks, mut last_error) = (monitors.maps(), interval(CHECK_INTERVAL), None);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let newest = maps.borrow_and_update().clone();
            let Some((subnets, map)) = newest.and_then(|map| Some((map.cluster_network()?, map))) else {
                self.close().await;
                if maps.changed().await.is_err() {
                    return;
                }
                continue;
            };
            let error = self.listen(&subnets).await.err().map(|error| format!("{error:#}"));
            if let Some(error) = error.as_ref().filter(|_| error != last_error) {
                tracing::warn!("cannot listen on the cluster network: {error}; retrying");
            }
            last_error = error;
            if let Some(probe) = ClusterProbe::plan(&map, osd, nonce, self.address) {
                let accepted = self.count_accepting(probe.targets()).await;
                monitors.ask(ControlRequest::ClusterListener(probe.report(accepted)));
            }
        }
    }

    async fn close(&mut self) {
        self.address = None;
        self.accepting.shutdown().await;
    }

    async fn listen(&mut self, subnets: &Subnets) -> Result<()> {
        let candidates: Vec<IpAddr> = local_addresses()?.filter(|ip| subnets.contains(*ip)).collect();
        if self.address.is_some_and(|address| candidates.contains(&address.ip())) {
            return Ok(());
        }
        self.close().await;
        let ip = candidates.first().with_context(|| format!("this host has no address in {subnets}"))?;
        let listener = bind_first_free(*ip, &self.ports, |address| self.template.bind(address))?;
        tracing::info!(address = %listener.local_address(), "listening on the cluster network");
        self.address = Some(listener.local_address());
        self.accepting.spawn_local(self.sessions.clone().accept(listener));
        Ok(())
    }

    async fn count_accepting(&self, targets: &[SocketAddr]) -> usize {
        let Some(own) = self.address else { return 0 };
        let probes: JoinSet<_> = targets.iter().map(|target| probe(own.ip(), *target)).collect();
        let outcomes = probes.join_all().await;
        tracing::debug!(?targets, ?outcomes, "probed the cluster network");
        outcomes.iter().flatten().count()
    }
}

/// Opens and closes a TCP connection. A full session would replace the one that the two OSDs are using.
async fn probe(source: IpAddr, target: SocketAddr) -> io::Result<()> {
    let socket = if source.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.bind(SocketAddr::new(source, 0))?;
    timeout(CHECK_INTERVAL, socket.connect(target)).await?.map(drop)
}

fn local_addresses() -> Result<impl Iterator<Item = IpAddr>> {
    let interfaces = nix::ifaddrs::getifaddrs().context("list the network interfaces")?;
    Ok(interfaces.filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
    }))
}
