//! Assigns volumes to metadata servers (MDS), and replaces an MDS that stops sending beacons.
//!
//! An MDS counts as silent after 2.5 s. A standby takes its volumes, or else another active MDS.
//!
//! Invariants
//! 1. A volume leaves its owner only in the epoch that blocklists the owner permanently.
//! 2. A silent MDS keeps its volumes while no other MDS could take them, so that it can resume without a failover.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use map::{
    BlocklistEntry, Change, ClusterMap,
    fs::{FsMap, MdsEntry, Volume, VolumeId},
};
use types::{ClientId, Error, ErrorCode, Release, Result, Time};
use wire::{MdsBeacon, VolumeReport, VolumeState};

use crate::model::{clock::PERMANENT_UNTIL_MS, draft::Draft, entry::LogLevel};

/// The silence after which an MDS is replaced: five beacons. With replay, a failover then takes less than 5 s.
const BEACON_GRACE: Duration = Duration::from_millis(2500);
/// Metadata servers of a cluster.
pub(crate) const DAEMONS_MAX: usize = 256;

#[derive(Debug, Clone)]
struct Received {
    at: Time,
    beacon: Arc<MdsBeacon>,
    /// The map names this MDS, but this leader has not received a beacon from it yet.
    is_assumed: bool,
}

/// The latest beacon of each MDS, by name.
#[derive(Debug, Clone, Default)]
pub(crate) struct Beacons(BTreeMap<String, Received>);

fn is_fenced(map: &ClusterMap, client: ClientId) -> bool {
    map.blocklist.contains_key(&BlocklistEntry::Client(client))
}

impl Received {
    fn is_alive(&self, now: Time, map: &ClusterMap) -> bool {
        now.since(self.at) < BEACON_GRACE && !self.beacon.is_stopping && !is_fenced(map, self.beacon.client)
    }
}

impl Beacons {
    /// Records a beacon. Returns whether the leader should plan before its next tick.
    pub fn note(&mut self, now: Time, map: &ClusterMap, beacon: &MdsBeacon) -> Result<bool> {
        let name = &beacon.name;
        if is_fenced(map, beacon.client) {
            return Err(Error::coded(ErrorCode::Blocklisted, format!("this instance of mds.{name} is blocklisted")));
        }
        let known = self.0.get(name);
        if known.is_none() && self.0.len() >= DAEMONS_MAX {
            return Err(Error::full(format!("the limit of {DAEMONS_MAX} metadata servers is reached")));
        }
        let is_new = known.is_none_or(|known| known.beacon.client != beacon.client);
        // Two processes with one name would otherwise fence each other in turn.
        if let Some(other) = known.filter(|known| is_new && known.is_alive(now, map))
            && other.beacon.address != beacon.address
        {
            return Err(Error::exists(format!("another mds.{name} is running at {}", other.beacon.address)));
        }
        self.0.insert(name.clone(), Received { at: now, beacon: Arc::new(beacon.clone()), is_assumed: false });
        Ok(is_new || beacon.is_stopping)
    }

    /// The names of the active and standby daemons.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Restarts every grace period, because the leader itself was not running.
    pub fn forgive_silence(&mut self, now: Time) {
        self.0.values_mut().for_each(|received| received.at = now);
    }

    /// The MDS that could serve volumes.
    pub fn alive<'b>(&'b self, now: Time, map: &'b ClusterMap) -> impl Iterator<Item = &'b MdsBeacon> {
        self.0.values().filter(move |received| received.is_alive(now, map)).map(|received| &*received.beacon)
    }

    /// Whether an MDS has sent no beacon for the grace period.
    pub fn is_silent(&self, now: Time, name: &str) -> bool {
        self.0.get(name).is_some_and(|received| now.since(received.at) >= BEACON_GRACE)
    }

    /// Whether this leader is still waiting for the first beacon of an MDS in the map.
    pub fn is_awaited(&self, name: &str) -> bool {
        self.0.get(name).is_none_or(|received| received.is_assumed)
    }

    /// The latest report on each volume from its present owner.
    pub fn reports<'b>(&'b self, fs_map: &FsMap) -> BTreeMap<VolumeId, &'b VolumeReport> {
        let of_beacon = |received: &'b Received| {
            let client = received.beacon.client;
            received.beacon.volumes.iter().filter(move |report| {
                let owner = fs_map.volumes.get(&report.volume).and_then(|volume| fs_map.owner(volume));
                owner.is_some_and(|owner| owner.client == client)
            })
        };
        self.0.values().flat_map(of_beacon).map(|report| (report.volume, report)).collect()
    }
}

/// Writes the file system map into the draft. MDS that own no volume leave the map.
pub(crate) fn store(mut fs_map: FsMap, draft: &mut Draft) -> Result<()> {
    let owners: BTreeSet<&String> = fs_map.volumes.values().filter_map(|volume| volume.owner.as_ref()).collect();
    fs_map.daemons.retain(|name, _| owners.contains(name));
    fs_map.changes(draft.map())?.into_iter().try_for_each(|change| draft.change(change))
}

/// Blocklists an MDS and leaves its volumes without an owner. The same round assigns them again.
pub(crate) fn fence(fs_map: &mut FsMap, draft: &mut Draft, name: &str) -> Result<()> {
    let Some(daemon) = fs_map.daemons.remove(name) else { return Ok(()) };
    for volume in fs_map.volumes.values_mut() {
        volume.owner.take_if(|owner| owner == name);
    }
    draft.change(Change::Blocklist(BlocklistEntry::Client(daemon.client), Some(PERMANENT_UNTIL_MS)))
}

pub(crate) fn plan_mds(now: Time, beacons: &mut Beacons, draft: &mut Draft) -> Result<()> {
    let before = FsMap::of(draft.map())?;
    for MdsEntry { name, address, client } in before.daemons.values().cloned() {
        let beacon = MdsBeacon { name: name.clone(), address, client, is_stopping: false, volumes: Vec::new() };
        beacons.0.entry(name).or_insert_with(|| Received { at: now, beacon: Arc::new(beacon), is_assumed: true });
    }
    beacons.0.retain(|name, received| before.daemons.contains_key(name) || received.is_alive(now, draft.map()));
    if before.volumes.is_empty() {
        return Ok(());
    }
    let mut fs_map = before.clone();
    let reports = beacons.reports(&before);
    let is_purged = |volume: &Volume| reports.get(&volume.id).is_some_and(|report| report.state == VolumeState::Purged);
    fs_map.volumes.retain(|_, volume| !(volume.is_removed && is_purged(volume)));
    let is_served = |id| {
        reports.get(&id).is_some_and(|report| matches!(report.state, VolumeState::Reconnect | VolumeState::Active))
    };
    if draft.map().daemons_support(Release::SIXTH)
        && let Some(change) = fs_map.mark_formatted(draft.map(), is_served)?
    {
        draft.change(change)?;
    }

    let has_successor = beacons.0.values().any(|received| received.is_alive(now, draft.map()) && !received.is_assumed);
    for (name, daemon) in &before.daemons {
        let latest = &beacons.0[name].beacon;
        let (level, reason) = if latest.client != daemon.client {
            (LogLevel::Info, "restarted")
        } else if latest.is_stopping {
            (LogLevel::Info, "stopped")
        } else if is_fenced(draft.map(), daemon.client) {
            (LogLevel::Warning, "is blocklisted")
        } else if has_successor && beacons.is_silent(now, name) {
            (LogLevel::Warning, "stopped sending beacons")
        } else {
            continue;
        };
        draft.log(level, format!("mds.{name} {reason}; its volumes are reassigned"));
        fence(&mut fs_map, draft, name)?;
    }
    let alive: Vec<MdsEntry> = beacons
        .alive(now, draft.map())
        .map(|beacon| MdsEntry { name: beacon.name.clone(), address: beacon.address, client: beacon.client })
        .collect();
    assign(&mut fs_map, &alive, draft);
    if fs_map == before { Ok(()) } else { store(fs_map, draft) }
}

/// Gives each volume without an owner to the MDS with the fewest volumes: to a new one while its file system has fewer
/// than `max_mds`, and otherwise to one that already serves the file system.
fn assign(fs_map: &mut FsMap, alive: &[MdsEntry], draft: &mut Draft) {
    let mut load: BTreeMap<String, usize> = BTreeMap::new();
    let mut serving: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for volume in fs_map.volumes.values() {
        let Some(owner) = &volume.owner else { continue };
        *load.entry(owner.clone()).or_default() += 1;
        serving.entry(volume.file_system.clone()).or_default().insert(owner.clone());
    }
    for volume in fs_map.volumes.values_mut().filter(|volume| volume.owner.is_none()) {
        let active = serving.entry(volume.file_system.clone()).or_default();
        let max_mds = fs_map.file_systems.get(&volume.file_system).map_or(1, |entry| entry.max_mds);
        let wants_more = active.len() < max_mds as usize;
        let preference =
            |daemon: &&MdsEntry| (active.contains(&daemon.name) == wants_more, load.get(&daemon.name).copied());
        let Some(daemon) = alive.iter().min_by_key(preference) else { return };
        volume.owner = Some(daemon.name.clone());
        volume.barrier = draft.map().epoch;
        *load.entry(daemon.name.clone()).or_default() += 1;
        if active.insert(daemon.name.clone()) {
            draft.log(LogLevel::Info, format!("mds.{} is active in file system {}", daemon.name, volume.file_system));
        }
        fs_map.daemons.insert(daemon.name.clone(), daemon.clone());
    }
}
