//! The state of volumes and metadata servers, from the map and the latest beacons.

use std::collections::BTreeMap;

use map::fs::{FsMap, MdsEntry, Volume, VolumeId};
use types::Result;
use wire::{VolumeReport, VolumeState};

use super::view::View;

/// The file system map together with what the MDS report.
pub(crate) struct Overview<'v> {
    pub view: &'v View<'v>,
    pub fs_map: FsMap,
    pub reports: BTreeMap<VolumeId, &'v VolumeReport>,
    pub standbys: Vec<&'v str>,
}

impl<'v> Overview<'v> {
    pub fn of(view: &'v View<'v>) -> Result<Self> {
        let fs_map = FsMap::of(view.map.map())?;
        let alive = view.memory.mds.alive(view.now, view.map.map()).map(|beacon| beacon.name.as_str());
        let standbys = alive.filter(|name| !fs_map.daemons.contains_key(*name)).collect();
        Ok(Self { view, reports: view.memory.mds.reports(&fs_map), fs_map, standbys })
    }

    /// `failed` without an owner, `laggy` with a silent one, `unknown` just after a monitor election.
    pub fn state(&self, volume: &Volume) -> &'static str {
        let beacons = &self.view.memory.mds;
        match (&volume.owner, self.reports.get(&volume.id)) {
            (None, _) => "failed",
            (Some(owner), _) if beacons.is_silent(self.view.now, owner) => "laggy",
            (Some(owner), _) if beacons.is_awaited(owner) => "unknown",
            (_, Some(report)) => report.state.name(),
            (_, None) => VolumeState::Replay.name(),
        }
    }

    /// The active MDS of a file system in order of names, each with its volumes. The position is its rank.
    pub fn ranks(&self, file_system: &str) -> Vec<(&MdsEntry, Vec<&Volume>)> {
        let of_daemon = |daemon| {
            let volumes = self.fs_map.volumes_of(file_system);
            (daemon, volumes.filter(|volume| self.fs_map.owner(volume) == Some(daemon)).collect::<Vec<_>>())
        };
        self.fs_map.daemons.values().map(of_daemon).filter(|(_, volumes)| !volumes.is_empty()).collect()
    }

    pub fn rank_state(&self, volumes: &[&Volume]) -> &'static str {
        let states = volumes.iter().filter(|volume| !volume.is_removed).map(|volume| self.state(volume));
        states.into_iter().find(|state| *state != "active").unwrap_or("active")
    }

    pub fn sum(&self, volumes: &[&Volume], of: impl Fn(&VolumeReport) -> u64) -> u64 {
        let reports = volumes.iter().filter_map(|volume| self.reports.get(&volume.id));
        reports.fold(0, |sum, report| sum.saturating_add(of(report)))
    }
}
