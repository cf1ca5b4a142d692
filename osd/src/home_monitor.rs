//! The one monitor from which an OSD of a large cluster gets its maps, and to which it sends idle beacons.
//!
//! This spreads the OSDs over the monitors. A client with a single address also sends no frequent pings, of which a
//! monitor could not answer thousands each second. Heartbeats announce new maps too, so a frozen monitor may go unnoticed
//! until the next beacon.

use std::net::SocketAddr;

use map::ClusterMap;
use net::{Identity, control::ControlClient};
use tokio::sync::watch;

#[derive(Default)]
struct State {
    /// Empty in a small cluster.
    candidates: Vec<SocketAddr>,
    /// Counts through the candidates.
    turn: usize,
    client: Option<ControlClient>,
}

impl State {
    fn address(&self) -> Option<SocketAddr> {
        self.client.as_ref()?.addresses().first().copied()
    }

    /// Returns whether the monitor has changed.
    fn choose(&mut self, identity: &Identity) -> bool {
        let address = self.turn.checked_rem(self.candidates.len()).map(|index| self.candidates[index]);
        let has_changed = address != self.address();
        if has_changed {
            self.client = address.map(|address| ControlClient::new(identity.clone(), vec![address]));
        }
        has_changed
    }
}

/// The choice of one OSD.
pub(crate) struct HomeMonitor {
    identity: Identity,
    state: watch::Sender<State>,
}

impl HomeMonitor {
    pub fn new(identity: Identity) -> Self {
        let turn = identity.entity.osd_id().map_or(0, |osd| osd.0 as usize);
        Self { identity, state: watch::Sender::new(State { turn, ..State::default() }) }
    }

    pub fn follow(&self, map: &ClusterMap) {
        self.set_candidates(map.monitor_addresses().filter(|_| map.paces_reports()).collect());
    }

    fn set_candidates(&self, candidates: Vec<SocketAddr>) {
        self.state.send_if_modified(|state| {
            state.candidates = candidates;
            state.choose(&self.identity)
        });
    }

    /// The client of the chosen monitor, and a future that ends with this choice. There is none in a small cluster.
    pub fn client(&self) -> (Option<ControlClient>, impl Future<Output = ()> + use<>) {
        let mut changes = self.state.subscribe();
        let client = changes.borrow_and_update().client.clone();
        (client, async move { drop(changes.changed().await) })
    }

    /// Chooses the next monitor, unless another failure has already replaced that of `client`.
    pub fn note_failure(&self, client: &ControlClient) {
        self.state.send_if_modified(|state| {
            state.turn += usize::from(state.address() == client.addresses().first().copied());
            state.choose(&self.identity)
        });
    }
}

#[cfg(test)]
mod tests {
    use types::{BootNonce, ClusterId, Uuid};

    use super::*;

    #[tokio::test]
    async fn an_osd_leaves_a_monitor_once_for_all_its_failures() {
        let (entity, credential) = ("osd.4".parse().unwrap(), net::ClusterKey::new([3; 32]).into());
        let home =
            HomeMonitor::new(Identity { cluster: ClusterId(Uuid([1; 16])), entity, nonce: BootNonce(5), credential });
        let port = || home.client().0.map(|client| client.addresses()[0].port());
        assert_eq!(port(), None);
        home.set_candidates([10, 11, 12].map(|port| ([127, 0, 0, 1], port).into()).to_vec());
        assert_eq!(port(), Some(11));
        let (failed, replaced) = home.client();
        for _ in 0..2 {
            home.note_failure(failed.as_ref().unwrap());
            assert_eq!(port(), Some(12));
        }
        replaced.await;
    }
}
