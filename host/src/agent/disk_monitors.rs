//! Keeps a monitor on each of three disks of a server, until two other hosts have monitors (decision 0651).
//!
//! Invariants
//! 1. One monitor is added or removed at a time, and only with a quorum.
//! 2. A monitor is in `ika.toml` before it is in the map, and stays there until it no longer votes.
//! 3. Each step follows from `ika.toml`, the map and the directories alone, so a crash only delays it.

use std::{
    collections::BTreeSet,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use client::Cluster;
use platform::{hangs::in_directory, storage::probe};
use replies::mon::QuorumStatus;
use serde::Deserialize;
use types::{Release, Uuid};

use super::{
    cluster_key,
    duties::{Agent, SYNC_INTERVAL},
};
use crate::{
    cluster::quorum::quorum_is_in_map,
    daemons::{
        keys::{monitor_config, monitor_keyring},
        launch::{Launcher, Spawned},
        stop::stop_or_kill,
    },
    directory::{
        folder::{Folder, managed, set_aside},
        labels::holds_osd,
        mode::HostState,
        plan::{Daemon, Role, create_mon_arguments},
    },
    system::monitor_commands::{REPLY_TIMEOUT, command, connect, query},
};

/// The part of a monitor's `monitor.json` that says whether it can vote.
#[derive(Deserialize)]
struct Identity {
    seat: Option<Seat>,
    retired: Option<String>,
}

#[derive(Deserialize)]
struct Seat {
    group: String,
}

/// The generation in which a monitor votes. `None` if it is missing, unreadable or retired, or has never joined.
pub(crate) fn generation_of(folder: &Folder, name: &str) -> Option<String> {
    let file = folder.data_path(&Daemon::new(Role::Mon, name).name).join("monitor.json");
    let bytes = in_directory(folder.monitor_directory(name)?, move || fs::read(file)).ok()?.ok()?;
    let Identity { seat, retired } = serde_json::from_slice(&bytes).ok()?;
    Some(seat.filter(|_| retired.is_none())?.group)
}

/// Whether the server has a further directory, and has not given it up.
fn is_kept(folder: &Folder, directory: Uuid) -> bool {
    let osd = folder.added_osds().iter().find(|osd| osd.uuid == directory).and_then(|osd| osd.id);
    folder.directories().contains_key(&directory) && osd.is_none_or(|osd| !folder.lost_osds().contains(&osd))
}

/// The directories that respond, and share a disk neither with a monitor nor with each other.
pub(crate) fn free_directories(folder: &Folder) -> Vec<Uuid> {
    let disks_of = |path: &Path, osd: Option<Uuid>| {
        let own = path.to_owned();
        let examine = move || probe(&own).ok().filter(|_| osd.is_none_or(|osd| holds_osd(&own, osd)));
        in_directory(path, examine).ok().flatten().map(|storage| storage.disks)
    };
    let used = folder.all_monitors().filter_map(|(name, _)| disks_of(folder.monitor_directory(name)?, None));
    let (mut used, mut free): (BTreeSet<_>, _) = (used.flatten().collect(), Vec::new());
    let mut directories: Vec<(&Uuid, &PathBuf)> = folder.attached_directories().collect();
    directories.sort_by_key(|(_, path)| *path);
    for (osd, path) in directories.into_iter().filter(|(osd, _)| is_kept(folder, **osd)) {
        if let Some(disks) = disks_of(path, Some(*osd)).filter(|disks| disks.is_disjoint(&used)) {
            used.extend(disks);
            free.push(*osd);
        }
    }
    free
}

/// What `ika.toml` and the directory say about a monitor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Home {
    None,
    GivenUp,
    /// The directory responds, and has no monitor.
    Empty,
    /// The directory has the monitor, or may return with it.
    Present,
}

/// What the monitors say about a monitor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Membership {
    None,
    Down,
    InQuorum,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Add(Uuid),
    Create,
    Remove,
    Forget,
}

#[derive(Debug)]
struct Facts {
    is_wanted: bool,
    is_first_in_quorum: bool,
    monitors: Vec<(Home, Membership)>,
    on_other_hosts: Vec<Membership>,
    free: Vec<Uuid>,
}

impl Facts {
    /// The next action, and the index of its monitor.
    fn plan(&self) -> Option<(usize, Action)> {
        let is_placed = |home: Home| matches!(home, Home::Empty | Home::Present);
        let placed = self.monitors.iter().filter(|(home, _)| is_placed(*home)).count();
        let free = if self.on_other_hosts.is_empty() { &self.free[..] } else { &[] };
        let elsewhere = self.on_other_hosts.iter().filter(|state| **state == Membership::InQuorum).count();
        // Two monitors would lose their quorum with either disk.
        let keeps = self.is_wanted && elsewhere < 2 && placed + free.len() >= 2;
        let is_settled = self.is_first_in_quorum && self.monitors.iter().all(|(_, state)| *state != Membership::Down);
        let action = |(home, state): (Home, Membership)| match (home, state) {
            (Home::None, Membership::None) => free.first().filter(|_| keeps && is_settled).copied().map(Action::Add),
            (_, Membership::None) => Some(Action::Forget),
            _ if !keeps || !is_placed(home) => Some(Action::Remove),
            (Home::Empty, Membership::Down) => Some(Action::Create),
            _ => None,
        };
        let due = self.monitors.iter().enumerate().filter_map(|(index, monitor)| Some((index, action(*monitor)?)));
        // A monitor that is down leaves first, so that the others remain a majority.
        due.min_by_key(|(index, action)| (matches!(action, Action::Add(_)), self.monitors[*index].1))
    }
}

/// A change that is due.
pub(crate) struct Step {
    monitor: Daemon,
    address: SocketAddr,
    action: Action,
}

fn home_of(folder: &Folder, name: &str) -> Home {
    let Some(&osd) = folder.disk_monitors().directories.get(name) else { return Home::None };
    let is_empty = |directory: &Path| {
        let (path, data) = (directory.to_owned(), folder.data_path(&Daemon::new(Role::Mon, name).name));
        let check = move || holds_osd(&path, osd) && matches!(data.join("monitor.json").try_exists(), Ok(false));
        in_directory(directory, check).unwrap_or(false)
    };
    match folder.monitor_directory(name) {
        _ if !is_kept(folder, osd) => Home::GivenUp,
        Some(directory) if is_empty(directory) => Home::Empty,
        _ => Home::Present,
    }
}

impl Step {
    pub async fn next(folder: &Folder, cluster: &Cluster) -> Result<Option<Self>> {
        let quorum = query::<QuorumStatus>(cluster, "quorum_status", &[]).await?.quorum_names;
        let (map, state) = (cluster.refresh_map().await?, managed(folder)?.state);
        if state == HostState::Maintenance || !map.daemons_support(Release::SIXTH) {
            return Ok(None);
        }
        let first = folder.monitors().next().map(|(name, _)| name);
        let own: Vec<(&str, SocketAddr)> = folder.disk_monitor_addresses().collect();
        let mut facts = Facts {
            is_wanted: folder.disk_monitors().wanted && first.is_some() && state == HostState::Active,
            is_first_in_quorum: quorum.iter().any(|name| first == Some(name.as_str())),
            monitors: own.iter().map(|(name, _)| (home_of(folder, name), Membership::None)).collect(),
            on_other_hosts: Vec::new(),
            free: Vec::new(),
        };
        for monitor in map.monitors.values().filter(|monitor| first != Some(monitor.name.as_str())) {
            let state = if quorum.contains(&monitor.name) { Membership::InQuorum } else { Membership::Down };
            // After a change of the host's address, the map has the former one for a while.
            let is_placed = folder.disk_monitors().directories.contains_key(&monitor.name);
            let is_it = |(name, address): &(&str, SocketAddr)| {
                *name == monitor.name
                    && (*address == monitor.address || (is_placed && address.port() == monitor.address.port()))
            };
            match own.iter().position(is_it) {
                Some(index) => facts.monitors[index].1 = state,
                None => facts.on_other_hosts.push(state),
            }
        }
        if facts.on_other_hosts.is_empty() && facts.monitors.iter().any(|(home, _)| *home != Home::Present) {
            facts.free = free_directories(folder);
        }
        let Some((index, action)) = facts.plan() else { return Ok(None) };
        Ok(Some(Self { monitor: Daemon::new(Role::Mon, own[index].0), address: own[index].1, action }))
    }

    /// `cluster` must be allowed to add and remove monitors.
    pub async fn take(self, folder: &mut Folder, launcher: &mut Launcher<'_>, cluster: &Cluster) -> Result<()> {
        let Self { monitor, address, action } = self;
        let name = monitor.id.as_str();
        if !quorum_is_in_map(cluster).await? {
            return Ok(());
        }
        match action {
            Action::Add(osd) => {
                let directory = folder.directories().get(&osd).context("the directory has been removed")?;
                let former = directory.join(&monitor.name);
                in_directory(directory, move || set_aside(&former))??;
                let group = folder.monitors().next().and_then(|(first, _)| generation_of(folder, first));
                ensure!(group.is_some(), "the first monitor has not joined the quorum");
                folder.change_disk_monitors(|record| {
                    record.group = group;
                    record.directories.insert(name.to_owned(), osd);
                })?;
                command(cluster, "mon add", &[("name", name), ("addr", &address.to_string())]).await?;
                create_and_start(folder, launcher, &monitor).await
            }
            Action::Create => create_and_start(folder, launcher, &monitor).await,
            Action::Remove => {
                launcher.say(&format!("removing {}", monitor.name));
                command(cluster, "mon rm", &[("name", name)]).await.map(drop)
            }
            Action::Forget => {
                for (_, stuck) in stop_or_kill(folder, |other| other == monitor.name).await? {
                    stuck.forget(&folder.run_path(&monitor.name))?;
                }
                // The data stays, because its disk may have failed. The next monitor there sets it aside.
                folder.change_disk_monitors(|record| _ = record.directories.remove(name))
            }
        }
    }
}

async fn create_and_start(folder: &Folder, launcher: &mut Launcher<'_>, monitor: &Daemon) -> Result<()> {
    let creation = launcher.create(monitor, create_mon_arguments(folder, monitor, false));
    tokio::time::timeout(3 * REPLY_TIMEOUT, creation).await.with_context(|| format!("create {}", monitor.name))??;
    if let Spawned::Child(child) = launcher.spawn_unless_running(folder, monitor).await? {
        child.detach(monitor.name.clone())?;
    }
    launcher.report.started.push(monitor.name.clone());
    Ok(())
}

/// Takes the steps that become due while the server runs. It never returns.
pub(super) async fn keep_disk_monitors(agent: &Agent) {
    let mut duty = agent.duty("keep monitors on three disks", SYNC_INTERVAL);
    loop {
        duty.tick().await;
        let once = async {
            let seen = Folder::snapshot(agent.directory())?;
            let Some(cluster) = agent.cluster().filter(|_| !seen.disk_monitors().ports.is_empty()) else {
                return Ok(false);
            };
            let Some(step) = Step::next(&seen, &cluster).await? else { return Ok(false) };
            let Some((monitor, _)) = seen.all_monitors().next() else { return Ok(false) };
            // That file exists from the first rotation of the cluster key on, and a new monitor needs the current key.
            if matches!(step.action, Action::Add(_) | Action::Create) && monitor_keyring(&seen, monitor).exists() {
                cluster_key::refresh(&seen).await?;
            }
            let cluster = connect(&monitor_config(&seen, monitor), REPLY_TIMEOUT).await?;
            let mut log = |line: &str| tracing::info!("{line}");
            step.take(&mut Folder::open(seen.path())?, &mut Launcher::new(agent.program(), &mut log), &cluster).await?;
            anyhow::Ok(true)
        };
        let outcome = once.await;
        if duty.finish(outcome) == Some(true) {
            duty.repeat_within(SYNC_INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Membership::{Down, InQuorum},
        *,
    };

    const DISK: Uuid = Uuid([7; 16]);
    const ABSENT: (Home, Membership) = (Home::None, Membership::None);
    const VOTING: (Home, Membership) = (Home::Present, InQuorum);

    fn plan(monitors: [(Home, Membership); 2], others: &[Membership], free: usize) -> Option<(usize, Action)> {
        let (monitors, on_other_hosts) = (monitors.into(), others.into());
        Facts { is_wanted: true, is_first_in_quorum: true, monitors, on_other_hosts, free: vec![DISK; free] }.plan()
    }

    #[test]
    fn monitors_are_added_one_at_a_time_and_only_if_both_have_a_disk() {
        assert_eq!(plan([ABSENT; 2], &[], 1), None);
        assert_eq!(plan([ABSENT; 2], &[], 2), Some((0, Action::Add(DISK))));
        assert_eq!(plan([(Home::Empty, Down), ABSENT], &[], 1), Some((0, Action::Create)));
        assert_eq!(plan([(Home::Present, Down), ABSENT], &[], 1), None);
        assert_eq!(plan([VOTING, ABSENT], &[], 1), Some((1, Action::Add(DISK))));
        assert_eq!(plan([ABSENT; 2], &[Down, Down], 2), None);
    }

    #[test]
    fn a_monitor_leaves_with_its_directory_and_not_with_a_failure() {
        assert_eq!(plan([VOTING, (Home::Present, Down)], &[], 1), None);
        assert_eq!(plan([VOTING, (Home::GivenUp, Down)], &[], 0), Some((1, Action::Remove)));
        assert_eq!(plan([VOTING, (Home::GivenUp, Membership::None)], &[], 0), Some((1, Action::Forget)));
        assert_eq!(plan([VOTING, ABSENT], &[], 0), Some((0, Action::Remove)));
    }

    #[test]
    fn both_leave_once_two_other_hosts_vote() {
        assert_eq!(plan([VOTING; 2], &[InQuorum, Down], 0), None);
        assert_eq!(plan([VOTING; 2], &[InQuorum; 2], 0), Some((0, Action::Remove)));
    }
}
