//! Finds the disk, the host and the location of each OSD and service, from the map and the reports of the host agents.
//!
//! Without an agent's report, a daemon is assumed to have a disk of its own, and a monitor's host follows from its IP
//! address.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use map::{ClusterMap, MonitorEntry, fs::FsMap};
use protection::{
    DiskUse, Goal, Level, Place, Service, Topology, disk_names,
    records::hosts::{HOST_PREFIX, STATUS_RECORD},
};
use records::hosts::HostStatus;
use types::{OsdId, Release, Result};

use super::{shared_devices, view::View};
use crate::model::roster::Roster;

/// The hosts that a quorum needs to outlast one of them.
const QUORUM_HOSTS: usize = 3;
/// An agent reports every minute.
const REPORT_AGE_MAX_MS: u64 = 180_000;
/// The name of the service that is the monitors' quorum.
pub(crate) const MONITORS: &str = "monitors";
const GATEWAY: &str = "S3 gateway";
const METADATA_SERVER: &str = "metadata server";

/// The cluster's hardware.
#[derive(Debug)]
pub(crate) struct Hardware {
    pub topology: Topology,
    /// The topology once the monitors and gateways have spread to three hosts, if that is under way.
    pub expected: Option<Topology>,
    /// The highest goal that the hardware is known to allow.
    pub allowed: Goal,
    /// The disks with an OSD that is in.
    pub disks: usize,
    /// Whether one of those disks has several such OSDs.
    pub has_shared_disk: bool,
    /// Whether exactly two hosts have OSDs, in or out, and a third has chosen to run a monitor.
    pub has_two_hosts_and_tie_breaker: bool,
    /// The monitors that are out of the quorum, each as `mon.NAME on host HOST`.
    pub absent_monitors: Vec<String>,
    /// The racks, rooms and hosts whose OSDs and monitors are all down, and then such daemons of other hosts.
    pub down: Vec<String>,
}

/// Collects the places of daemons.
struct Survey<'m> {
    map: &'m ClusterMap,
    hosts: BTreeMap<&'m str, HostStatus>,
    /// By host and daemon.
    disks: BTreeMap<String, BTreeMap<String, String>>,
    /// By host.
    buckets: BTreeMap<String, BTreeMap<Level, String>>,
    unknown_disks: BTreeSet<String>,
}

impl<'m> Survey<'m> {
    fn new(view: &View<'m>) -> Result<Self> {
        let map = view.map.map();
        let stored = view.state.keys().range(HOST_PREFIX.to_owned()..);
        let stored = stored.map_while(|(key, value)| Some((key.strip_prefix(HOST_PREFIX)?, value)));
        // An agent replaces an invalid record within a minute. Until then, its disks are unknown.
        let hosts: BTreeMap<&str, HostStatus> = stored
            .filter_map(|(key, value)| Some((key.strip_suffix(STATUS_RECORD)?.strip_suffix('/')?, value)))
            .filter_map(|(host, value)| Some((host, serde_json::from_slice(value).ok()?)))
            .collect();
        let mut uses: BTreeMap<String, Vec<DiskUse>> =
            hosts.iter().map(|(host, status)| ((*host).to_owned(), status.disks.clone())).collect();
        for (host, osds) in shared_devices::groups(view)? {
            let daemons: BTreeSet<String> = osds.iter().map(|osd| format!("osd.{osd}")).collect();
            let disks = uses.entry(host).or_default();
            if !disks.iter().any(|disk| disk.daemons.is_superset(&daemons)) {
                disks.push(DiskUse {
                    path: daemons.first().cloned().unwrap_or_default(),
                    daemons,
                    ..DiskUse::default()
                });
            }
        }
        let name_disks = |(host, disks): (String, Vec<DiskUse>)| {
            let names = disk_names(&disks).into_iter();
            let names = names.map(|(daemon, path)| (daemon.to_owned(), format!("{host}:{}", path.escape_debug())));
            (host.clone(), names.collect())
        };
        let disks = uses.into_iter().map(name_disks).collect();
        Ok(Self { map, hosts, disks, buckets: buckets_above(map), unknown_disks: BTreeSet::new() })
    }

    fn place(&self, host: &str, daemon: &str) -> Place {
        Place {
            disk: self.disk(host, daemon).unwrap_or(daemon).to_owned(),
            host: host.to_owned(),
            buckets: self.buckets.get(host).cloned().unwrap_or_default(),
        }
    }

    fn disk(&self, host: &str, daemon: &str) -> Option<&str> {
        Some(self.disks.get(host)?.get(daemon)?)
    }

    /// The place of an OSD or a monitor.
    fn locate(&mut self, host: &str, daemon: String) -> Place {
        let place = self.place(host, &daemon);
        if self.disk(host, &daemon).is_none() {
            self.unknown_disks.insert(daemon);
        }
        place
    }

    fn host_of(&self, monitor: &MonitorEntry) -> String {
        let by_name = self.hosts.iter().find(|(_, status)| {
            status.monitor.as_ref() == Some(&monitor.name)
                || status.daemons.contains_key(&format!("mon.{}", monitor.name))
        });
        if let Some((host, _)) =
            by_name.or_else(|| self.hosts.iter().find(|(_, status)| status.address == monitor.address))
        {
            return (*host).to_owned();
        }
        let ip = monitor.address.ip();
        let beside = self.map.osds.values().filter(|osd| osd.address.is_some_and(|address| address.ip() == ip));
        let beside: BTreeSet<&String> = beside.map(|osd| &osd.host).collect();
        beside.first().filter(|_| beside.len() == 1).map_or_else(|| ip.to_string(), |host| (*host).clone())
    }

    /// The backups that a host's monitor keeps current. A disk whose OSDs are down may have failed.
    fn backups(&self, host: &str) -> Vec<Place> {
        let is_up = |daemon: &&String| {
            let osd = daemon.strip_prefix("osd.").and_then(|id| id.parse().ok());
            osd.is_some_and(|osd| self.map.osds.get(&OsdId(osd)).is_some_and(|state| state.up))
        };
        let disks = self.hosts.get(host).into_iter().flat_map(|status| &status.disks).filter(|disk| disk.has_backup);
        disks.filter_map(|disk| disk.daemons.iter().find(is_up)).map(|osd| self.place(host, osd)).collect()
    }

    /// The services after the agents have given three hosts a monitor each. `None` if they have, or cannot.
    fn expected_services(
        &self,
        present: &[Service],
        voters: &[(Place, bool)],
        silent: &BTreeSet<&str>,
    ) -> Option<Vec<Service>> {
        let live = || self.hosts.iter().filter(|(host, _)| !silent.contains(**host));
        let eligible = live().filter(|(_, status)| status.may_run_monitor());
        let monitors: Vec<Place> = eligible.map(|(host, _)| self.place(host, &format!("mon.{host}"))).collect();
        let is_spread = count_domains(voters.iter().map(|(place, _)| place), Level::Host) >= QUORUM_HOSTS
            && live().all(|(_, status)| status.monitors() <= 1);
        // With more hosts, it is not known which of them get the monitors.
        if is_spread || monitors.len() != QUORUM_HOSTS {
            return None;
        }
        let with_role = |role: &str| -> Vec<Place> {
            let hosts = live().filter(|(_, status)| status.may_run(role));
            hosts.map(|(host, _)| self.place(host, &format!("{role}.{host}"))).take(2).collect()
        };
        let expect = |service: &Service| match service.name.as_str() {
            GATEWAY => Service { places: with_role("s3"), ..service.clone() },
            METADATA_SERVER => Service { places: with_role("mds"), ..service.clone() },
            MONITORS => Service { places: monitors.clone(), needed: QUORUM_HOSTS / 2 + 1, ..service.clone() },
            _ => Service { places: monitors.clone(), ..service.clone() },
        };
        Some(present.iter().map(expect).collect())
    }

    /// The running daemons of one role, if a managed host has that role. The report of a silent host is outdated.
    fn service(&self, prefix: &str, name: &str, silent: &BTreeSet<&str>) -> Option<Service> {
        let mut places = Vec::new();
        for (host, status) in self.hosts.iter().filter(|(host, _)| !silent.contains(**host)) {
            let running = status.daemons.iter().filter(|(name, own)| name.starts_with(prefix) && own.pid.is_some());
            places.extend(running.map(|(daemon, _)| match self.disk(host, daemon) {
                // The agent of a server with monitors on several disks reports no disk for its services.
                None if status.monitors() > 1 => Place { disk: String::new(), ..self.place(host, daemon) },
                _ => self.place(host, daemon),
            }));
        }
        let exists = self.hosts.values().flat_map(|status| status.daemons.keys()).any(|name| name.starts_with(prefix));
        exists.then(|| Service { name: name.to_owned(), places, needed: 1, holds_data: false })
    }
}

/// The levels above the host that the map has, and that all daemons know.
pub(crate) fn upper_levels(map: &ClusterMap) -> impl Iterator<Item = (Level, i32)> {
    let is_known = |level: &Level| level.release() < Release::SEVENTH || map.daemons_support(level.release());
    Level::ABOVE_HOST
        .into_iter()
        .filter(is_known)
        .filter_map(|level| Some((level, map.crush.type_by_name(level.name())?)))
}

/// For the name of each CRUSH bucket, the buckets above it.
fn buckets_above(map: &ClusterMap) -> BTreeMap<String, BTreeMap<Level, String>> {
    let crush = &map.crush;
    let name = |item| crush.name(item).unwrap_or_default().to_owned();
    let mut found: BTreeMap<String, BTreeMap<Level, String>> = BTreeMap::new();
    for (level, type_id) in upper_levels(map) {
        for top in crush.buckets().filter(|bucket| i32::from(bucket.type_id()) == type_id) {
            let mut pending = top.items().to_vec();
            while let Some(item) = pending.pop() {
                let Some(bucket) = crush.bucket(item) else { continue };
                if found.entry(name(item)).or_default().insert(level, name(top.id())).is_none() {
                    pending.extend(bucket.items());
                }
            }
        }
    }
    found
}

fn count_domains<'p>(places: impl IntoIterator<Item = &'p Place>, level: Level) -> usize {
    places.into_iter().map(|place| place.domain(level)).collect::<BTreeSet<_>>().len()
}

fn on_host((daemon, host): &(String, String)) -> String {
    format!("{daemon} on host {host}")
}

/// For each host, the largest domain above it in which no OSD is up, such as `rack r1`.
pub(crate) fn down_domains(map: &ClusterMap) -> BTreeMap<String, String> {
    if map.osds.values().all(|osd| osd.up) {
        return BTreeMap::new();
    }
    let above = buckets_above(map);
    let with_osd_up = map.osds.values().filter(|osd| osd.up).filter_map(|osd| above.get(&osd.host));
    let serving: BTreeSet<&String> = with_osd_up.flat_map(BTreeMap::values).collect();
    let largest = |host: &String| {
        let (level, name) = above.get(host)?.iter().rfind(|(_, name)| !serving.contains(name))?;
        Some((host.clone(), format!("{level} {name}")))
    };
    map.osds.values().filter(|osd| !osd.up).filter_map(|osd| largest(&osd.host)).collect()
}

/// Computes [`Hardware::down`]. An OSD that the operator has marked out is not expected to run.
fn list_down(map: &ClusterMap, absent_monitors: &[(String, String)], silent: &BTreeSet<&str>) -> Vec<String> {
    let mut daemons = absent_monitors.to_vec();
    for (osd, state) in &map.osds {
        if !state.up && !state.host.is_empty() && (state.is_in() || state.weight_before_out.is_some()) {
            daemons.push((format!("osd.{osd}"), state.host.clone()));
        }
    }
    let (on_silent, others): (Vec<_>, Vec<_>) =
        daemons.into_iter().partition(|(_, host)| silent.contains(host.as_str()));
    let domains = down_domains(map);
    let name = |host: &String| domains.get(host).cloned().unwrap_or_else(|| format!("host {host}"));
    let hosts: BTreeSet<String> = on_silent.iter().map(|(_, host)| name(host)).collect();
    hosts.into_iter().chain(others.iter().map(on_host)).collect()
}

/// The hardware as the monitors know it now.
pub(crate) fn hardware(view: &View<'_>) -> Result<Arc<Hardware>> {
    view.memory.assessor.hardware(view)
}

/// Computes [`hardware`].
pub(crate) fn survey(view: &View<'_>) -> Result<Hardware> {
    let map = view.map.map();
    let mut survey = Survey::new(view)?;
    let booted = map.osds.iter().filter(|(_, state)| !state.host.is_empty());
    let osds: BTreeMap<OsdId, Place> =
        booted.map(|(osd, state)| (*osd, survey.locate(&state.host, format!("osd.{osd}")))).collect();

    let roster = Roster::of(view.state)?;
    let mut voters = Vec::new();
    let mut absent: Vec<(String, String)> = Vec::new();
    for (id, monitor) in map.monitors.iter().filter(|(id, _)| roster.folder(**id).is_some()) {
        let host = survey.host_of(monitor);
        voters.push((survey.locate(&host, format!("mon.{}", monitor.name)), view.memory.quorum.members.contains(id)));
        if !view.memory.quorum.members.contains(id) {
            absent.push((format!("mon.{}", monitor.name), host));
        }
    }
    let quorum: Vec<Place> = voters.iter().filter(|(_, is_up)| *is_up).map(|(place, _)| place.clone()).collect();
    let backups = quorum.iter().flat_map(|monitor| survey.backups(&monitor.host));
    let keys: Vec<Place> = quorum.iter().cloned().chain(backups).collect();

    let states = map.osds.values().map(|osd| (osd.host.as_str(), osd.up));
    let states = states.chain(voters.iter().map(|(place, is_up)| (place.host.as_str(), *is_up)));
    // A host's clock may be wrong, so the age of its report matters only if it has neither an OSD nor a monitor.
    let now_ms = view.memory.clock.at(view.now).now_ms();
    let late = survey.hosts.iter().filter(|(_, status)| now_ms.saturating_sub(status.reported_ms) > REPORT_AGE_MAX_MS);
    let mut silent: BTreeSet<&str> = states.clone().map(|(host, _)| host).chain(late.map(|(host, _)| *host)).collect();
    for (host, _) in states.filter(|(_, is_up)| *is_up) {
        silent.remove(host);
    }
    let down = list_down(map, &absent, &silent);
    let has_file_systems = FsMap::of(map).is_ok_and(|fs_map| !fs_map.file_systems.is_empty());
    let gateways = survey.service("s3.", GATEWAY, &silent);
    let metadata_servers = survey.service("mds.", METADATA_SERVER, &silent).filter(|_| has_file_systems);

    let in_use = || osds.iter().filter(|(osd, _)| map.osds[*osd].is_in());
    let known = || in_use().filter(|(osd, _)| !survey.unknown_disks.contains(&format!("osd.{osd}")));
    let known_domains = |level| count_domains(known().map(|(_, place)| place), level);
    let monitor_hosts = survey.hosts.values().filter(|status| status.may_run_monitor()).count();
    let allowed = if known_domains(Level::Host).min(monitor_hosts) >= QUORUM_HOSTS {
        Goal::Host
    } else if known_domains(Level::Disk).min(count_domains(&keys, Level::Disk)) >= 2 {
        Goal::Disk
    } else {
        Goal::None
    };
    let disks = count_domains(in_use().map(|(_, place)| place), Level::Disk);
    let has_shared_disk = in_use().count() > disks;
    let storage_hosts: BTreeSet<&str> = osds.values().map(|place| place.host.as_str()).collect();
    let is_tie_breaker = |(host, status): (&&str, &HostStatus)| {
        status.roles.is_some() && status.may_run_monitor() && !storage_hosts.contains(host)
    };
    let has_two_hosts_and_tie_breaker = storage_hosts.len() == 2 && survey.hosts.iter().any(is_tie_breaker);

    // Such a file system counts as a disk, and the verdict states that assumption.
    let reported = survey.hosts.values().flat_map(|status| &status.disks);
    let assumed = reported.filter(|disk| disk.is_unidentified).flat_map(|disk| &disk.daemons);
    survey.unknown_disks.extend(assumed.filter(|name| name.starts_with("osd.") || name.starts_with("mon.")).cloned());

    // A removed monitor votes until the others have committed the new membership, so it still raises the majority.
    let leaving = view.memory.quorum.members.iter().filter(|id| !map.monitors.contains_key(id)).count();
    let majority = (voters.len() + leaving) / 2 + 1;
    let monitors = [
        Service { name: "current copy of the cluster's keys".to_owned(), places: keys, needed: 1, holds_data: true },
        Service { name: MONITORS.to_owned(), places: quorum, needed: majority, holds_data: false },
    ];
    let services: Vec<Service> = monitors.into_iter().chain(gateways).chain(metadata_servers).collect();
    let expected = survey.expected_services(&services, &voters, &silent);
    let topology = Topology { osds, services, unknown_disks: survey.unknown_disks };
    Ok(Hardware {
        expected: expected.map(|services| Topology { services, ..topology.clone() }),
        topology,
        allowed,
        disks,
        has_shared_disk,
        has_two_hosts_and_tie_breaker,
        absent_monitors: absent.iter().map(on_host).collect(),
        down,
    })
}
