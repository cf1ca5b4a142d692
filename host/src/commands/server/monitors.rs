//! Observes the monitors of a server at its start, and takes the steps that concern them (decision 0651).

use std::{fs, net::SocketAddr, time::Duration};

use anyhow::{Context, Result, ensure};
use lifecycle::server::{Generation, Monitors};
use platform::{durable::Replacement, hangs::in_directory};

use super::{ServerOptions, loss};
use crate::{
    agent::disk_monitors::{Step, free_directories, generation_of},
    cluster::quorum::quorum_names,
    daemons::{
        keys::{monitor_config, monitor_keyring},
        launch::{Launcher, Report},
    },
    directory::{
        folder::{DiskMonitors, Folder, managed},
        labels::{STANDBY_DIRECTORY, provide_backups_directory},
        plan::{Daemon, Role, is_monitor_created},
    },
    startup::monitors::create_monitor,
    system::{
        files::sync_directory,
        monitor_commands::{REPLY_TIMEOUT, connect},
        port::{check_free, choose_free},
        process::POLL_INTERVAL,
    },
};

/// How long a start waits for changes of the monitors. The agent continues them.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Applies `--monitors`. With three disks, it chooses the ports and creates the directories for the backups and
/// the spare logs.
pub(super) fn prepare(folder: &mut Folder, options: &ServerOptions, launcher: &mut Launcher<'_>) -> Result<()> {
    let wanted = options.disk_monitors.unwrap_or(folder.disk_monitors().wanted);
    let mut ports = folder.disk_monitors().ports.clone();
    let (topology, first_port) = (folder.topology(), managed(folder)?.monitor_port);
    let has_free_names = folder.monitors().all(|(name, _)| !DiskMonitors::NAMES.contains(&name));
    if wanted && ports.is_empty() && has_free_names && free_directories(folder).len() >= 2 {
        let services = [topology.s3, topology.dashboard].map(|address| address.map(|address| address.port()));
        let is_free = |port: &u16| {
            !services.contains(&Some(*port)) && check_free(SocketAddr::new(topology.listen, *port)).is_ok()
        };
        for (name, distance) in DiskMonitors::NAMES.into_iter().zip(1..) {
            let port = match first_port.checked_add(distance).filter(is_free) {
                Some(port) => port,
                None => choose_free(topology.listen, 1)?[0].port(),
            };
            ports.insert(name.to_owned(), port);
        }
    }
    if options.disk_monitors == Some(true) && ports.is_empty() {
        launcher.say("warning: the server keeps one monitor; three need three disks, and the names mon.b and mon.c");
    }
    folder.change_disk_monitors(|record| (record.wanted, record.ports) = (wanted, ports))?;
    if folder.disk_monitors().ports.is_empty() {
        return Ok(());
    }
    for (directory, backups) in loss::backup_directories(folder) {
        let parent = directory.clone();
        let create = move || {
            if backups.exists() {
                return Ok(());
            }
            let private = provide_backups_directory(&parent)?;
            fs::create_dir_all(&backups).with_context(|| format!("create directory {}", backups.display()))?;
            sync_directory(&private)
        };
        in_directory(&directory, create)??;
    }
    for (_, directory) in folder.attached_directories() {
        let logs = directory.join(STANDBY_DIRECTORY).join("log");
        // A full disk must not prevent the start.
        if let Err(error) = in_directory(directory, move || fs::create_dir_all(logs)).flatten() {
            launcher.say(&format!("warning: {} cannot take spare logs: {error}", directory.display()));
        }
    }
    Ok(())
}

/// Refuses a port of the options that belongs to a monitor in a further directory.
pub(super) fn check_ports(folder: &Folder, options: &ServerOptions) -> Result<()> {
    let given = [options.monitor_port, options.s3_port, options.dashboard_port];
    for (name, port) in &folder.disk_monitors().ports {
        ensure!(!given.contains(&Some(*port)), "invalid port {port}: it belongs to this server's mon.{name}");
    }
    Ok(())
}

pub(super) fn first_monitor(folder: &Folder) -> Result<Daemon> {
    Ok(Daemon::new(Role::Mon, folder.monitors().next().context("this host has no monitor")?.0))
}

/// The stopped monitors of a server that has all monitors of its cluster.
pub(super) fn observe(folder: &Folder) -> Result<Monitors> {
    let (first, DiskMonitors { group, directories, .. }) = (first_monitor(folder)?, folder.disk_monitors());
    let generation = |name: &str| match generation_of(folder, name) {
        found if found == *group => Generation::Recorded,
        Some(_) => Generation::Other,
        None => Generation::None,
    };
    Ok(Monitors {
        has_first: is_monitor_created(folder, &first),
        first: generation(&first.id),
        further: directories.keys().map(|name| (name.clone(), generation(name))).collect(),
        ..Monitors::default()
    })
}

pub(super) fn count_started(folder: &Folder, report: &Report) -> usize {
    folder.all_monitors().filter(|(name, _)| report.started.contains(&Daemon::new(Role::Mon, *name).name)).count()
}

pub(super) async fn rejoin(folder: &Folder, launcher: &mut Launcher<'_>, survivor: &str) -> Result<()> {
    let first = &first_monitor(folder)?;
    launcher.say(&format!("the monitors on the other disks have a quorum; {} joins them again", first.name));
    if let Some(kept) = folder.set_aside_daemon(&first.name)? {
        launcher.say(&format!("its former data is in {}", kept.display()));
    }
    create_monitor(folder, launcher, first, false).await?;
    // The cluster key may have been rotated after the last change of `ika.toml`.
    let [keys, own] = [survivor, first.id.as_str()].map(|name| monitor_keyring(folder, name));
    if keys.exists() {
        let copied = fs::read(&keys).and_then(|bytes| Replacement::of(&own).private().write(bytes));
        copied.with_context(|| format!("copy {}", keys.display()))?;
    }
    Ok(())
}

/// Adds and removes the monitors in further directories. A majority of the monitors must have started.
pub(super) async fn complete(folder: &mut Folder, launcher: &mut Launcher<'_>) -> Result<()> {
    for failure in std::mem::take(&mut launcher.report.failed) {
        launcher.say(&format!("warning: {failure}"));
    }
    if folder.disk_monitors().ports.is_empty() {
        return Ok(());
    }
    let changed = tokio::time::timeout(CHANGE_TIMEOUT, take_steps(folder, launcher)).await;
    if let Err(error) = changed.context("a monitor has not joined the quorum").flatten() {
        launcher.say(&format!("warning: {error:#}; `ika protection` shows what the server survives"));
    }
    Ok(())
}

async fn take_steps(folder: &mut Folder, launcher: &mut Launcher<'_>) -> Result<()> {
    let config = monitor_config(folder, folder.monitors().next().context("this host has no monitor")?.0);
    let cluster = connect(&config, 3 * REPLY_TIMEOUT).await?;
    loop {
        let (quorum, map) = (quorum_names(&cluster).await?, cluster.refresh_map().await?);
        let is_joining =
            |name: &String| !quorum.contains(name) && launcher.report.started.contains(&format!("mon.{name}"));
        if !map.monitors.values().any(|monitor| is_joining(&monitor.name)) {
            let Some(step) = Step::next(folder, &cluster).await? else { return Ok(()) };
            step.take(folder, launcher, &cluster).await?;
        }
        platform::pause(POLL_INTERVAL).await;
    }
}
