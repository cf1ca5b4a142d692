//! What the leader alone remembers: reports that whoever sent them sends again
//! (docs/internals/invariants.md#volatile-reports).
//!
//! Owns: when each OSD and manager was last heard, who reported whom, the newest digest, the block of client ids in
//! hand. Does not know: what follows from that; the services beside it decide. All of it is lost with leadership.
//!
//! Invariants
//! 1. Failure reports are of OSDs that exist, one for each (target, reporter); so their number is bounded by the map.
//! 2. Managers that were silent for ten graces are forgotten; at most [`MANAGERS_MAX`] are known at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use map::{ClusterMap, ManagerEntry};
use types::{BootNonce, ClientId, Epoch, LogVersion, MonId, OsdId, PgId, PoolId, StoreUsage, Time};
use wire::{ClusterDigest, DigestScope, FailureEvidence};

use super::{
    cluster_network::ClusterNetwork, drain::Drains, failure::Patience, flapping::Flapping, managers::CutOff,
    mds::Beacons, planner::Planner, protection::Assessor, separation::KeptDown, slow::GoodSince,
};
use crate::{
    model::{
        clock::{Clock, Vitals},
        state::State,
    },
    reports::{
        announcements::Announcements, conditions::Reports, lineage::Lineage, releases::Releases, rollbacks::Rollbacks,
        service_map::ServiceMap, symptoms::Symptoms,
    },
};

/// Managers known at a time. Real clusters run two or three.
pub(crate) const MANAGERS_MAX: usize = 64;
/// Nonces of replaced processes remembered for each OSD: enough to recognise a cloned device that tries again.
pub(crate) const REPLACED_NONCES_MAX: usize = 8;
/// Client ids reserved by one increment. Large enough that clients that come and go do not make epochs; small beside
/// 2^64, from which each change of leader loses a block.
pub(crate) const CLIENT_BLOCK: u64 = 4096;

/// An OSD's last beacon.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Heard {
    pub at: Time,
    pub nonce: BootNonce,
    /// What it said, unless it only booted so far.
    pub said: Option<Said>,
}

/// What an OSD says in a beacon.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Said {
    pub lowest_needed: Epoch,
    pub usage: StoreUsage,
}

/// One OSD's report on another.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Report {
    pub at: Time,
    /// Since when it stands.
    pub since: Time,
    pub evidence: FailureEvidence,
}

/// A manager's last beacon.
#[derive(Debug, Clone)]
pub(crate) struct ManagerHeard {
    pub at: Time,
    pub entry: ManagerEntry,
}

/// Which monitors agree at present, as the consensus library knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Quorum {
    /// Who leads.
    pub leader: Option<MonId>,
    /// Who follows closely, the leader included.
    pub members: BTreeSet<MonId>,
    /// The library's term: Ceph calls it the election epoch.
    pub term: u64,
}

/// Client ids that are reserved and not yet given.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ClientBlock {
    pub next: u64,
    pub end: u64,
}

impl ClientBlock {
    pub fn take(&mut self) -> Option<ClientId> {
        if self.next >= self.end {
            return None;
        }
        let id = ClientId(self.next);
        self.next += 1;
        Some(id)
    }
}

/// The leader's memory.
#[derive(Debug, Clone, Default)]
pub(crate) struct Memory {
    pub osds: BTreeMap<OsdId, Heard>,
    pub failures: BTreeMap<OsdId, BTreeMap<OsdId, Report>>,
    /// When the first and the newest of the reports arrived that a large cluster publishes together.
    pub failure_wave: Option<(Time, Time)>,
    /// OSDs that stay down although they live.
    pub kept_down: BTreeMap<OsdId, KeptDown>,
    /// When the boot of each OSD of the map was last refused, and which process asked.
    pub refused_boots: BTreeMap<OsdId, (Time, BootNonce)>,
    /// How much longer than others an OSD may be silent, since when.
    pub patience: BTreeMap<OsdId, Patience>,
    pub flapping: Flapping,
    pub symptoms: Symptoms,
    pub rollbacks: Rollbacks,
    /// When OSDs that had been down booted, if that was recently.
    pub rejoined: BTreeMap<OsdId, Time>,
    /// Since when an OSD is seen down and in.
    pub down_since: BTreeMap<OsdId, Time>,
    /// Processes that another process of the same OSD replaced, oldest first.
    pub replaced: BTreeMap<OsdId, Vec<BootNonce>>,
    pub managers: BTreeMap<String, ManagerHeard>,
    pub cut_off: CutOff,
    pub mds: Beacons,
    pub cluster_network: ClusterNetwork,
    pub digest: Option<(Time, Arc<ClusterDigest>)>,
    /// The placement that the digest describes. A digest from a beacon does not say that.
    pub digest_scope: Option<Arc<DigestScope>>,
    /// The manager's process, the number of its last update, and the digest so far, which may lack rows.
    pub digest_updates: Option<(BootNonce, u64, Arc<ClusterDigest>)>,
    /// The map that was published when the digest arrived.
    pub digest_map: Option<Arc<map::PublishedMap>>,
    /// The active manager's last report of allocated space.
    pub space: Arc<wire::SpaceReport>,
    pub clients: ClientBlock,
    pub quorum: Quorum,
    pub releases: Releases,
    /// What members last said of their hosts.
    pub vitals: BTreeMap<MonId, Vitals>,
    pub announcements: Announcements,
    pub service_map: ServiceMap,
    pub clock: Clock,
    /// How far each monitor's clock was ahead of the cluster time when `vitals` arrived.
    pub mon_skews_ms: BTreeMap<MonId, i64>,
    /// What daemons have reported for health checks.
    pub reports: Reports,
    pub lineage: Lineage,
    /// The epoch of the published map, and since when this leader knows it.
    pub epoch_since: Option<(Epoch, Time)>,
    /// The OSDs of the published map, and the epoch since which this leader has seen exactly these.
    pub osds_since: Option<(Vec<OsdId>, Epoch)>,
    /// Since when this leader leads.
    pub begun: Option<Time>,
    /// Since when slow OSDs were not called slow.
    pub good_since: GoodSince,
    pub drains: Drains,
    /// The timers of the planner, and its obstacle.
    pub planner: Planner,
    pub assessor: Assessor,
    /// When health is looked at again.
    pub health_next: Option<Time>,
    /// When the pools' numbers of placement groups are looked at again.
    pub autoscale_next: Option<Time>,
    /// The epoch whose exceptions to placement were last looked through.
    pub exceptions_seen_in: Option<Epoch>,
    /// When pools last got another number of placement groups, of those that are to get more such steps.
    pub resized: BTreeMap<PoolId, Time>,
    /// Of groups that are about to be merged: by which map they said that they have come to rest, and where.
    pub merge_ready: BTreeMap<PgId, (Epoch, LogVersion)>,
}

impl Memory {
    /// Notes the monitors' reports, and follows their clocks.
    pub fn note_vitals(&mut self, now: Time, wall_ms: u64, state: &State, vitals: BTreeMap<MonId, Vitals>) {
        self.clock.advance(now, wall_ms, state, &vitals);
        let cluster_ms = self.clock.at(now).wall_ms();
        let skews = vitals.iter().map(|(id, host)| (*id, host.clock.skew_ms(now, cluster_ms).saturating_neg()));
        self.mon_skews_ms = skews.collect();
        self.vitals = vitals;
    }

    /// Notes the published epoch and its OSDs.
    pub fn note_epoch(&mut self, now: Time, state: &State) {
        self.begun.get_or_insert(now);
        let epoch = state.epoch();
        if self.epoch_since.is_none_or(|(known, _)| known != epoch) {
            self.epoch_since = Some((epoch, now));
            if let Some(map) = state.map().filter(|map| self.osds_unchanged_since(map).is_none()) {
                self.osds_since = Some((map.osds.keys().copied().collect(), epoch));
            }
        }
    }

    /// An epoch since which no OSD was added or removed. `None` if `map` has such a change that is not published yet.
    pub fn osds_unchanged_since(&self, map: &ClusterMap) -> Option<Epoch> {
        self.osds_since.as_ref().filter(|(known, _)| known.iter().eq(map.osds.keys())).map(|(_, epoch)| *epoch)
    }

    /// Remembers that another process took this OSD's place.
    pub fn remember_replaced(&mut self, osd: OsdId, nonce: BootNonce) {
        let replaced = self.replaced.entry(osd).or_default();
        if !replaced.contains(&nonce) {
            replaced.push(nonce);
        }
        if replaced.len() > REPLACED_NONCES_MAX {
            replaced.remove(0);
        }
    }

    pub fn is_replaced(&self, osd: OsdId, nonce: BootNonce) -> bool {
        self.replaced.get(&osd).is_some_and(|nonces| nonces.contains(&nonce))
    }

    /// Gives everybody a fresh grace: this process itself was not running, so silence proves nothing.
    pub fn forgive_silence(&mut self, now: Time) {
        for heard in self.osds.values_mut() {
            heard.at = now;
        }
        for manager in self.managers.values_mut() {
            manager.at = now;
        }
        self.cut_off = CutOff::default();
        self.mds.forgive_silence(now);
        self.announcements.forgive_silence(now);
        self.failures.clear();
    }
}
