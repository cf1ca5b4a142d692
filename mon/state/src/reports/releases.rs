//! The releases that daemons and clients run, and their admission by the upgrade gate.
//!
//! Every peer states its release in the greeting of its control session. The leader keeps these reports in memory, so a
//! new leader learns them again from beacons and from a census of the monitors.
//!
//! Invariants
//! 1. A report belongs to one process: it counts only while the map names the boot nonce that it came with.
//! 2. A daemon older than `require_osd_release` and a client older than `require_min_compat_client` are refused.

use std::{collections::BTreeMap, time::Duration};

use map::ClusterMap;
use serde::{Deserialize, Serialize};
use types::{BootNonce, EntityKind, EntityName, Epoch, Error, MonId, OsdId, Release, Result, Time};
use wire::MapShare;

use crate::model::state::State;

/// Maximum number of refused daemons that the leader remembers for the health report.
const REFUSED_MAX: usize = 256;
/// How long a refusal is reported. A refused daemon retries every few seconds while it runs.
const REFUSED_FOR: Duration = Duration::from_secs(30);
/// Daemons outside the map whose releases are remembered: four for each of 1,024 hosts.
const SERVICES_MAX: usize = 4096;
/// How long a report counts: several times the interval at which each kind of daemon reports.
const MDS_LISTED_FOR: Duration = Duration::from_secs(3);
const OTHERS_LISTED_FOR: Duration = Duration::from_secs(25);

/// What one monitor reports in a census. Monitors exchange it as JSON, so later releases can add fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MonitorReport {
    /// The release of the monitor itself.
    pub release: Release,
    /// The number of clients that receive maps from this monitor, by release.
    pub clients: BTreeMap<Release, u64>,
    /// The fingerprint of the newest cluster key that the monitor has stored.
    #[serde(default)]
    pub cluster_key: Option<String>,
}

/// The reports of all monitors that replied.
pub type Census = BTreeMap<MonId, MonitorReport>;

/// The leader's knowledge of releases.
#[derive(Debug, Clone, Default)]
pub(crate) struct Releases {
    pub census: Census,
    osds: BTreeMap<OsdId, (BootNonce, Release)>,
    managers: BTreeMap<String, (BootNonce, Release)>,
    refused: BTreeMap<String, (Time, Release)>,
    /// The daemons that the map does not list, by kind and name, each with the time at which its report ends.
    services: BTreeMap<(ServiceKind, String), (Time, Option<Release>)>,
}

/// A kind of daemon that only `versions` counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ServiceKind {
    Mds,
    Gateway,
    JobWorker,
    Agent,
}

/// A daemon that the map lists as running.
#[derive(Debug, Clone)]
pub(crate) struct RunningDaemon {
    pub name: EntityName,
    /// `None` until the daemon has reported to this leader.
    pub release: Option<Release>,
}

impl Releases {
    pub fn note_osd(&mut self, osd: OsdId, nonce: BootNonce, release: Option<Release>) {
        self.osds.extend(release.map(|release| (osd, (nonce, release))));
    }

    /// `is_known` selects the managers whose reports are still needed.
    pub fn note_manager(
        &mut self,
        name: &str,
        nonce: BootNonce,
        release: Option<Release>,
        is_known: impl Fn(&str) -> bool,
    ) {
        self.managers.extend(release.map(|release| (name.to_owned(), (nonce, release))));
        self.managers.retain(|name, _| is_known(name));
    }

    /// Notes the periodic report of a daemon, or its last one.
    pub fn note_service(&mut self, now: Time, daemon: (ServiceKind, String), release: Option<Release>, is_last: bool) {
        let lifetime = if daemon.0 == ServiceKind::Mds { MDS_LISTED_FOR } else { OTHERS_LISTED_FOR };
        // Every agent reports often, so only a new daemon pays for a scan of the others.
        if self.services.remove(&daemon).is_none() {
            self.services.retain(|_, (end, _)| now < *end);
        }
        if !is_last && self.services.len() < SERVICES_MAX {
            self.services.insert(daemon, (now + lifetime, release));
        }
    }

    /// The release of each running daemon of a kind.
    pub fn services(&self, now: Time, kind: ServiceKind) -> impl Iterator<Item = Option<Release>> {
        let running = self.services.iter().filter(move |((own, _), (end, _))| *own == kind && now < *end);
        running.map(|(_, (_, release))| *release)
    }

    pub fn note_refused(&mut self, now: Time, daemon: &EntityName, release: Release) {
        self.refused.retain(|_, (at, _)| now.since(*at) < REFUSED_FOR);
        if self.refused.len() < REFUSED_MAX {
            self.refused.insert(daemon.to_string(), (now, release));
        }
    }

    /// Ends the report of a refusal once the daemon returns with an accepted release.
    pub fn note_admitted(&mut self, daemon: &EntityName) {
        if !self.refused.is_empty() {
            self.refused.remove(&daemon.to_string());
        }
    }

    /// The daemons that the gate refused recently.
    pub fn refused(&self, now: Time) -> impl Iterator<Item = (&str, Release)> {
        let recent = self.refused.iter().filter(move |(_, (at, _))| now.since(*at) < REFUSED_FOR);
        recent.map(|(name, (_, release))| (name.as_str(), *release))
    }

    /// All monitors, all managers and the OSDs that are up.
    pub fn running(&self, map: &ClusterMap) -> Vec<RunningDaemon> {
        let of_process = |report: Option<&(BootNonce, Release)>, nonce: BootNonce| {
            report.filter(|(reporter, _)| *reporter == nonce).map(|(_, release)| *release)
        };
        let monitors = map.monitors.iter().map(|(id, monitor)| RunningDaemon {
            name: EntityName::new(EntityKind::Mon, monitor.name.clone()),
            release: self.census.get(id).map(|report| report.release),
        });
        let managers = map.managers.active.iter().chain(map.managers.standbys.values()).map(|manager| RunningDaemon {
            name: EntityName::new(EntityKind::Mgr, manager.name.clone()),
            release: of_process(self.managers.get(&manager.name), manager.nonce),
        });
        let osds = map.up_osds().map(|(id, osd)| RunningDaemon {
            name: EntityName::osd(id),
            release: of_process(self.osds.get(&id), osd.nonce),
        });
        monitors.chain(managers).chain(osds).collect()
    }

    /// The number of connected clients, by release.
    pub fn clients(&self) -> BTreeMap<Release, u64> {
        let mut clients = BTreeMap::<Release, u64>::new();
        for (release, count) in self.census.values().flat_map(|report| &report.clients) {
            let total = clients.entry(*release).or_default();
            *total = total.saturating_add(*count);
        }
        clients
    }
}

/// Refuses a peer that is older than the map requires. `release` is `None` for a request that a monitor of the first
/// release forwarded.
pub(crate) fn check_release(map: &ClusterMap, peer: &EntityName, release: Option<Release>) -> Result<()> {
    let (setting, required) = match peer.kind {
        EntityKind::Client => ("require_min_compat_client", map.require_min_compat_client()),
        _ => ("require_osd_release", Release(map.require_osd_release)),
    };
    match release {
        _ if required <= Release::FIRST => Ok(()),
        Some(release) if release >= required => Ok(()),
        Some(release) => Err(Error::denied(format!(
            "{peer} runs release {release}, but this cluster requires release {required} or later ({setting}); upgrade it"
        ))),
        None => Err(Error::closed(format!(
            "the monitor that received this request is older than release {required}; use another monitor"
        ))),
    }
}

impl State {
    /// Checks a peer's release against the published map.
    ///
    /// # Errors
    /// `Denied` if the peer is older than the cluster requires.
    pub fn check_release(&self, peer: &EntityName, release: Release) -> Result<()> {
        self.map().map_or(Ok(()), |map| check_release(map, peer, Some(release)))
    }

    /// [`State::share`] for a reader of the given release. The share stops before an increment that the reader cannot
    /// apply; when that increment is next, the reader gets the newest full map.
    pub fn share_for(&self, have: Epoch, reader: Release) -> MapShare {
        let mut share = self.share(have);
        match share.increments.iter().position(|(_, bytes)| map::increment_release(bytes) > reader) {
            Some(0) => return self.share(Epoch::ZERO),
            Some(readable) => share.increments.truncate(readable),
            None => {}
        }
        share
    }
}
