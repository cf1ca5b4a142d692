//! Which OSDs are near to this client (decision 0820).
//!
//! The client knows only its own IP address. An OSD with that address gives it a place in the CRUSH hierarchy.
//! Nearness decides only where data is read, and never what a read returns.

use std::{iter, net::IpAddr};

use map::{PublishedMap, Weight};
use rustc_hash::FxHashMap;
use types::{Epoch, OsdId};

/// The distances of OSDs by one map. They are computed when a read first needs them.
#[derive(Debug, Default)]
pub(crate) struct Nearness {
    own_address: Option<IpAddr>,
    epoch: Epoch,
    /// A smaller number is nearer. An OSD without an entry is the farthest.
    distances: FxHashMap<OsdId, usize>,
}

impl Nearness {
    pub fn of(own_address: IpAddr) -> Self {
        Self { own_address: Some(own_address), ..Self::default() }
    }

    pub fn follow(&mut self, map: &PublishedMap) {
        if let Some(own_address) = self.own_address.filter(|_| self.epoch != map.epoch()) {
            (self.epoch, self.distances) = (map.epoch(), distances(map, own_address));
        }
    }

    /// The first of the nearest replicas, unless the primary is as near.
    ///
    /// A replica on a slower device does not count: the monitors give a failing disk the primary affinity zero, and a
    /// pool may keep its primaries on SSDs and its other replicas on hard disks.
    pub fn nearer_than(
        &self,
        map: &PublishedMap,
        primary: OsdId,
        replicas: impl Iterator<Item = OsdId>,
    ) -> Option<OsdId> {
        let distance = |osd: &OsdId| self.distances.get(osd).copied().unwrap_or(usize::MAX);
        let class = |osd: OsdId| map.crush.class_of(osd.0.cast_signed());
        let is_as_fast = |osd: &OsdId| {
            map.osds.get(osd).is_some_and(|state| state.primary_affinity > Weight::ZERO)
                && class(*osd) == class(primary)
        };
        replicas.filter(|osd| distance(osd) < distance(&primary)).filter(is_as_fast).min_by_key(distance)
    }
}

fn distances(map: &PublishedMap, own_address: IpAddr) -> FxHashMap<OsdId, usize> {
    let addresses = || map.osds.iter().filter_map(|(osd, state)| Some((*osd, state.address?.ip())));
    let mut distances: FxHashMap<_, _> =
        addresses().filter(|(_, address)| *address == own_address).map(|(osd, _)| (osd, 0)).collect();
    let Some(home) = distances.keys().min().and_then(|osd| i32::try_from(osd.0).ok()) else {
        return addresses()
            .filter(|(_, address)| shares_subnet(*address, own_address))
            .map(|(osd, _)| (osd, 0))
            .collect();
    };
    // A published map has no cycle.
    for (distance, top) in iter::successors(Some(home), |item| map.crush.parent_of(*item)).enumerate() {
        let mut pending = vec![top];
        while let Some(item) = pending.pop() {
            match u32::try_from(item) {
                Ok(osd) => _ = distances.entry(OsdId(osd)).or_insert(distance),
                Err(_) => pending.extend(map.crush.bucket(item).into_iter().flat_map(|bucket| bucket.items())),
            }
        }
    }
    distances
}

/// Whether both addresses are in one /24 network, or in one /64 network with IPv6.
fn shares_subnet(one: IpAddr, other: IpAddr) -> bool {
    match (one, other) {
        (IpAddr::V4(one), IpAddr::V4(other)) => one.octets()[..3] == other.octets()[..3],
        (IpAddr::V6(one), IpAddr::V6(other)) => one.octets()[..8] == other.octets()[..8],
        _ => false,
    }
}
