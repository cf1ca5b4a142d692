//! What the OSD wants of the monitors, asked again until a map shows it.
//!
//! Reports are not log entries (docs/internals/invariants.md#volatile-reports): a new leader knows nothing of them, so
//! each wish stays here until the map that this OSD holds grants it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use map::{ClusterMap, OsdState};
use types::{
    Epoch, LogVersion, OsdId, PgId, ShardedPgId, Time,
    simulation::{Bug, planted},
};
use wire::{ControlRequest, FailureEvidence, OsdBoot, OsdFailure};

use crate::OsdConfig;

/// Wishes that no map has granted yet.
#[derive(Debug)]
pub(crate) struct MonitorRequests {
    interval: Duration,
    next: Time,
    up_thru: Epoch,
    /// The OSD wants to be marked down for as long as it has been up since this epoch.
    down: Option<Epoch>,
    pg_temp: BTreeMap<PgId, Vec<OsdId>>,
    created: BTreeSet<PgId>,
    /// Groups that were made here and are not on disk yet.
    making: BTreeSet<ShardedPgId>,
    merge_ready: BTreeMap<PgId, (Epoch, LogVersion)>,
}

/// Whether the map has the requested set. A request for shards may name their primary after the last position.
fn has_pg_temp(map: &ClusterMap, pg: PgId, wanted: &[OsdId]) -> bool {
    let members = map.pg_temp_of(pg).unwrap_or_default();
    match wanted.strip_prefix(members.as_slice()) {
        Some([]) => true,
        Some([primary]) => members.contains(primary) && map.primary_temp.get(&pg) == Some(primary),
        _ => false,
    }
}

impl MonitorRequests {
    /// No wishes; the first round is due at once.
    pub fn new(now: Time, interval: Duration) -> Self {
        Self {
            interval,
            next: now,
            up_thru: Epoch::ZERO,
            down: None,
            pg_temp: BTreeMap::new(),
            created: BTreeSet::new(),
            making: BTreeSet::new(),
            merge_ready: BTreeMap::new(),
        }
    }

    /// When the next round is due.
    pub fn deadline(&self) -> Time {
        self.next
    }

    /// The next round is due at once: a wish is new.
    fn hasten(&mut self) {
        self.next = Time::ZERO;
    }

    /// The OSD must be able to prove that it served since this epoch.
    pub fn want_up_thru(&mut self, epoch: Epoch) {
        if epoch > self.up_thru {
            self.up_thru = epoch;
            self.hasten();
        }
    }

    /// The OSD has skipped the maps after `last`, so its PGs have ended their intervals. If it was up, the other members
    /// may still serve in those intervals and wait for it. Only a map in which it is down ends them for all.
    pub fn note_skipped_maps(&mut self, config: &OsdConfig, last: &ClusterMap) {
        if is_booted(config, Some(last)) {
            self.down = Some(last.osds[&config.whoami].up_from);
            self.hasten();
        }
    }

    /// These should serve for now; an empty set ends it.
    pub fn want_pg_temp(&mut self, pg: PgId, osds: Vec<OsdId>) {
        if self.pg_temp.get(&pg) != Some(&osds) {
            self.pg_temp.insert(pg, osds);
            self.hasten();
        }
    }

    /// The placement group no longer exists here, or leads nothing: what it wanted is void.
    pub fn forget_pg(&mut self, pg: PgId) {
        self.pg_temp.remove(&pg);
        self.created.remove(&pg);
        self.merge_ready.remove(&pg);
    }

    /// A group is being made here. The monitors' proof that this OSD served since an epoch counts for every group that it leads
    /// then; so it is not asked for before each of them would be there after a crash, to testify.
    pub fn note_making(&mut self, pg: ShardedPgId) {
        self.making.insert(pg);
    }

    /// The group is on disk, or no more.
    pub fn note_made(&mut self, pg: ShardedPgId) {
        if self.making.remove(&pg) && self.making.is_empty() && self.up_thru > Epoch::ZERO {
            self.hasten();
        }
    }

    /// The placement group may be merged: by this map it has come to rest at this version.
    pub fn want_merge(&mut self, pg: PgId, epoch: Epoch, version: LogVersion) {
        self.merge_ready.insert(pg, (epoch, version));
        self.hasten();
    }

    /// The placement group has been peered for the first time.
    pub fn want_created(&mut self, pg: PgId) {
        if self.created.insert(pg) {
            self.hasten();
        }
    }

    /// Drops what a map grants, and what it makes void: wishes for groups that this OSD no longer leads.
    pub fn note_map(&mut self, map: &ClusterMap, whoami: OsdId, leads: impl Fn(PgId) -> bool) {
        if map.osds.get(&whoami).is_some_and(|state| state.up_thru >= self.up_thru) {
            self.up_thru = Epoch::ZERO;
        }
        self.down = self.down.filter(|since| map.osds.get(&whoami).is_some_and(|own| own.up && own.up_from == *since));
        self.pg_temp.retain(|pg, wanted| !has_pg_temp(map, *pg, wanted) && leads(*pg));
        self.created.retain(|pg| map.creating_pgs.contains(pg));
        self.merge_ready.retain(|pg, _| {
            let pair = map.pools.get(&pg.pool).and_then(|pool| pool.merging_groups());
            pair.is_some_and(|(source, target)| [source, target].contains(pg)) && leads(*pg)
        });
    }

    /// A round, when it is due: everything still wanted.
    pub fn round(&mut self, now: Time, config: &OsdConfig, map: Option<&ClusterMap>) -> Vec<ControlRequest> {
        if now < self.next {
            return Vec::new();
        }
        self.next = now.next_beat(self.interval);
        let epoch = map.map_or(Epoch::ZERO, |map| map.epoch);
        if !is_booted(config, map) {
            return vec![ControlRequest::Boot(OsdBoot {
                osd: config.whoami,
                uuid: config.uuid,
                nonce: config.nonce,
                address: config.address,
                host: config.host.clone(),
                total_bytes: config.total_bytes,
                newest_map: epoch,
            })];
        }
        let mut requests = Vec::new();
        if self.down.is_some() {
            let (osd, nonce, evidence) = (config.whoami, config.nonce, FailureEvidence::Closed);
            requests.push(ControlRequest::Failure(OsdFailure { reporter: osd, target: osd, nonce, evidence }));
        }
        if self.up_thru > Epoch::ZERO && (self.making.is_empty() || planted(Bug::ProofAskedTooEarly)) {
            let (osd, nonce) = (config.whoami, config.nonce);
            requests.push(ControlRequest::UpThru { osd, nonce, epoch: self.up_thru });
        }
        if !self.pg_temp.is_empty() && !planted(Bug::PgTempDropped) {
            let sets = self.pg_temp.iter().map(|(pg, osds)| (*pg, osds.clone())).collect();
            requests.push(ControlRequest::PgTemp { osd: config.whoami, epoch, sets });
        }
        if !self.created.is_empty() && !planted(Bug::CreationNotSaid) {
            requests.push(ControlRequest::PgCreated { pgs: self.created.iter().copied().collect() });
        }
        if !self.merge_ready.is_empty() {
            let pgs = self.merge_ready.iter().map(|(pg, (epoch, version))| (*pg, *epoch, *version)).collect();
            requests.push(ControlRequest::MergeReady { osd: config.whoami, pgs });
        }
        requests
    }
}

/// Whether the map shows this life of this OSD as up, where it listens.
pub(crate) fn is_booted(config: &OsdConfig, map: Option<&ClusterMap>) -> bool {
    let is_me = |state: &OsdState| {
        state.up && state.uuid == config.uuid && state.nonce == config.nonce && state.address == Some(config.address)
    };
    map.and_then(|map| map.osds.get(&config.whoami)).is_some_and(is_me)
}
