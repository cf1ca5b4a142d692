//! Decides which OSDs use the cluster network (decision 0270).
//!
//! Two OSDs use it only while both of their addresses are active. When either network fails, the leader deactivates
//! the address. The OSD's traffic and heartbeats then cross the public network, where the usual failure detection applies.
//!
//! A host that loses the public network is marked down 7 s later than with a single network. The probe only opens a TCP
//! connection, so it does not notice a wrong MTU.
//!
//! Invariants
//! 1. An address is activated only after the OSD's probe has succeeded.
//! 2. A failure report is set aside only if its target still sends beacons, and for at most [`SWITCH_TIME`] after a
//!    deactivation. Deactivations that reports cause are at least [`HOLD_FIRST`] apart.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use map::{ClusterAddress, ClusterMap};
use types::{OsdId, Release, Result, Time};
use wire::{ClusterListener, FailureEvidence, OsdFailure};

use super::memory::Memory;
use crate::model::{draft::Draft, entry::LogLevel};

/// An OSD whose last beacon is younger than this was alive during the silence that a peer reports.
const ALIVE_WITHIN: Duration = Duration::from_secs(3);
/// Without a beacon for this long, the public network may have failed. Longer than an OSD takes to change monitors.
const BEACON_TIMEOUT: Duration = Duration::from_secs(7);
/// The time that OSDs get to receive the map, reconnect and exchange a heartbeat.
const SWITCH_TIME: Duration = Duration::from_secs(5);
/// How long an address stays inactive after a failure. It doubles with each failure, because a probe can pass on a
/// network that loses large packets.
const HOLD_FIRST: Duration = Duration::from_secs(10);
/// The longest wait of an OSD before it returns to a cluster network that keeps failing.
const HOLD_MAX: Duration = Duration::from_secs(600);

/// The leader's memory of the cluster network.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterNetwork {
    /// The changes that OSDs have reported since the last round.
    listeners: BTreeMap<OsdId, Option<ClusterAddress>>,
    /// The OSDs whose heartbeats on the cluster network have failed since the last round.
    failed: BTreeSet<OsdId>,
    /// The time of each OSD's last deactivation.
    deactivated: BTreeMap<OsdId, Time>,
    /// The start and the length of each OSD's last hold.
    holds: BTreeMap<OsdId, (Time, Duration)>,
}

impl ClusterNetwork {
    /// Returns whether the report changes the map.
    pub fn note_listener(&mut self, now: Time, map: &ClusterMap, listener: &ClusterListener) -> bool {
        let ClusterListener { osd, nonce, address, is_connected } = *listener;
        let is_held = self.holds.get(&osd).is_some_and(|(since, hold)| now.since(*since) < *hold);
        let entry = address.map(|address| ClusterAddress { nonce, address, is_active: is_connected && !is_held });
        let is_new = entry != map.cluster_address(osd)
            && map.osds.get(&osd).is_some_and(|state| state.up && state.nonce == nonce);
        if is_new {
            self.listeners.insert(osd, entry);
        }
        is_new
    }
}

/// Attributes a failure report to the cluster network if that can explain it. Such a report does not count against its
/// target. The reporter repeats it if the public network does not help.
pub(crate) fn absorb_report(now: Time, memory: &mut Memory, map: &ClusterMap, failure: &OsdFailure) -> bool {
    let is_alive = memory.osds.get(&failure.target).is_some_and(|heard| now.since(heard.at) < ALIVE_WITHIN);
    if !is_alive || !matches!(failure.evidence, FailureEvidence::Silent(_) | FailureEvidence::Closed) {
        return false;
    }
    let (network, pair) = (&mut memory.cluster_network, [failure.reporter, failure.target]);
    if pair.iter().all(|osd| map.cluster_address(*osd).is_some_and(|entry| entry.is_active)) {
        // Silence may be either side's fault, and the probes tell them apart after the hold. A closed port usually means
        // a crash, which must not take every reporter off the cluster network.
        network.failed.insert(failure.target);
        if matches!(failure.evidence, FailureEvidence::Silent(_)) {
            network.failed.insert(failure.reporter);
        }
        return true;
    }
    pair.iter().any(|osd| network.deactivated.get(osd).is_some_and(|at| now.since(*at) < SWITCH_TIME))
}

pub(crate) fn plan_addresses(now: Time, memory: &mut Memory, draft: &mut Draft) -> Result<()> {
    let network = &mut memory.cluster_network;
    let (listeners, failed) = (std::mem::take(&mut network.listeners), std::mem::take(&mut network.failed));
    network.deactivated.retain(|_, at| now.since(*at) < SWITCH_TIME);
    network.holds.retain(|_, (since, _)| now.since(*since) < 2 * HOLD_MAX);
    let before = draft.map().cluster_addresses();
    let mut wanted = before.clone();
    for (osd, entry) in listeners {
        match entry {
            Some(entry) => wanted.insert(osd, entry),
            None => wanted.remove(&osd),
        };
    }
    let subnets = draft.map().cluster_network().filter(|_| draft.map().daemons_support(Release::SECOND));
    wanted.retain(|_, entry| subnets.as_ref().is_some_and(|subnets| subnets.contains(entry.address.ip())));
    for (osd, entry) in wanted.iter_mut().filter(|(_, entry)| entry.is_active) {
        let cause = if failed.contains(osd) {
            let hold = network.holds.get(osd).map_or(HOLD_FIRST, |(_, last)| (2 * *last).min(HOLD_MAX));
            network.holds.insert(*osd, (now, hold));
            "heartbeats failed on the cluster network"
        } else if memory.osds.get(osd).is_some_and(|heard| now.since(heard.at) >= BEACON_TIMEOUT) {
            "its beacons have stopped"
        } else {
            if before.get(osd) != Some(&*entry) {
                draft.log(LogLevel::Info, format!("osd.{osd} uses the cluster network at {}", entry.address));
            }
            continue;
        };
        entry.is_active = false;
        draft.log(LogLevel::Warning, format!("osd.{osd} falls back to the public network: {cause}"));
    }
    let ended = before.iter().filter(|(osd, entry)| entry.is_active && wanted.get(osd) != Some(entry));
    network.deactivated.extend(ended.map(|(osd, _)| (*osd, now)));
    draft.map().cluster_address_changes(&wanted).into_iter().try_for_each(|change| draft.change(change))
}
