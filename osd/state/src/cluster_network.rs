//! An OSD's decisions about the cluster network: the route to each peer, and what to probe and report (decision 0270).

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use map::ClusterMap;
use types::{BootNonce, OsdId};
use wire::ClusterListener;

/// The number of hosts that one probe tries. A few failed hosts then do not decide the result.
const PROBED_HOSTS_MAX: usize = 8;

/// The peers that this OSD reaches over the cluster network.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    current: BTreeMap<OsdId, SocketAddr>,
    /// The last process of each peer that has had a route.
    used: BTreeMap<OsdId, BootNonce>,
}

impl Routes {
    pub fn follow(&mut self, map: &ClusterMap, whoami: OsdId, nonce: BootNonce) {
        self.current.clear();
        let Some(own) = map.cluster_address(whoami).filter(|own| own.is_active && own.nonce == nonce) else { return };
        for (osd, peer) in map.cluster_addresses() {
            // Within a host, the public address leads to the Unix socket.
            if peer.is_active && peer.address.ip() != own.address.ip() {
                self.current.insert(osd, peer.address);
                self.used.insert(osd, peer.nonce);
            }
        }
    }

    pub fn address_of(&self, osd: OsdId) -> Option<SocketAddr> {
        self.current.get(&osd).copied()
    }

    /// Whether a connection to this process may have gone to its cluster address. A live OSD can close that port, so a
    /// refusal does not prove its death.
    pub fn has_used(&self, osd: OsdId, nonce: BootNonce) -> bool {
        self.used.get(&osd) == Some(&nonce)
    }
}

/// A test of an OSD's connectivity on the cluster network.
#[derive(Debug)]
pub struct ClusterProbe {
    listener: ClusterListener,
    targets: Vec<SocketAddr>,
}

impl ClusterProbe {
    /// The probe for an OSD that listens on `address`. Returns `None` if the monitors need no report.
    pub fn plan(map: &ClusterMap, osd: OsdId, nonce: BootNonce, address: Option<SocketAddr>) -> Option<Self> {
        let is_up = map.osds.get(&osd).is_some_and(|state| state.up && state.nonce == nonce);
        let published = map.cluster_address(osd).map(|own| (own.address, own.is_active));
        if !is_up || published == address.map(|address| (address, true)) {
            return None;
        }
        // Active peers come first, because the OSD is about to connect to them.
        let mut peers: Vec<_> = map.cluster_addresses().into_iter().filter(|(peer, _)| *peer != osd).collect();
        peers.sort_by_key(|(peer, entry)| (!entry.is_active, peer.0.wrapping_sub(osd.0)));
        let mut hosts: BTreeSet<_> = address.iter().map(SocketAddr::ip).collect();
        let targets = peers.iter().map(|(_, entry)| entry.address).filter(|peer| hosts.insert(peer.ip()));
        let listener = ClusterListener { osd, nonce, address, is_connected: false };
        Some(Self { listener, targets: targets.take(PROBED_HOSTS_MAX).collect() })
    }

    /// The addresses to connect to, one per host.
    pub fn targets(&self) -> &[SocketAddr] {
        &self.targets
    }

    /// The report for the monitors after `accepted` of the targets have accepted a connection.
    pub fn report(&self, accepted: usize) -> ClusterListener {
        ClusterListener { is_connected: 2 * accepted >= self.targets.len(), ..self.listener }
    }
}

#[cfg(test)]
mod tests {
    use map::ClusterAddress;

    use super::*;

    const NONCE: BootNonce = BootNonce(1);

    fn address(host: u8) -> SocketAddr {
        ([10, 1, 0, host], 7000).into()
    }

    /// OSDs from 0 on, each with its host and whether its address is active.
    fn map(osds: &[(u8, bool)]) -> ClusterMap {
        let (mut map, mut wanted) = (crate::copies::tests::map().map().clone(), BTreeMap::new());
        for (osd, &(host, is_active)) in (0..).map(OsdId).zip(osds) {
            let state = map.osds[&OsdId(0)].clone();
            map.osds.insert(osd, state);
            wanted.insert(osd, ClusterAddress { nonce: NONCE, address: address(host), is_active });
        }
        map.cluster_address_changes(&wanted).iter().for_each(|change| map.apply_change(change).unwrap());
        map
    }

    #[test]
    fn a_route_needs_two_active_addresses_on_different_hosts() {
        let mut routes = Routes::default();
        routes.follow(&map(&[(1, true), (1, true), (2, true), (3, false)]), OsdId(0), NONCE);
        assert_eq!([1, 2, 3].map(|osd| routes.address_of(OsdId(osd))), [None, Some(address(2)), None]);
        routes.follow(&map(&[(1, false), (1, true), (2, true)]), OsdId(0), NONCE);
        assert_eq!(routes.address_of(OsdId(2)), None);
        assert!(routes.has_used(OsdId(2), NONCE) && !routes.has_used(OsdId(1), NONCE));
    }

    #[test]
    fn an_inactive_osd_must_reach_half_of_the_other_hosts() {
        let map = map(&[(1, false), (1, true), (2, false), (3, true), (3, true)]);
        let probe = ClusterProbe::plan(&map, OsdId(0), NONCE, Some(address(1))).unwrap();
        assert_eq!(probe.targets(), [address(3), address(2)]);
        assert!(probe.report(1).is_connected && !probe.report(0).is_connected);
        assert!(ClusterProbe::plan(&map, OsdId(1), NONCE, Some(address(1))).is_none());
        assert_eq!(ClusterProbe::plan(&map, OsdId(1), NONCE, None).unwrap().report(0).address, None);
    }
}
