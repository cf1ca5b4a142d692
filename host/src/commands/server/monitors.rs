//! Brings the monitors of a server to a quorum at its start, after the loss of any of them (decision 0651).
//!
//! Invariants
//! 1. While the two monitors in further directories survive, the first monitor joins them, also if it was rebuilt.
//! 2. A rebuilt monitor starts only after `ika.toml` has dropped the former ones, so two generations never run.

use std::{fs, net::SocketAddr, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use platform::{durable::Replacement, hangs::in_directory};

use super::{ServerOptions, loss};
use crate::{
    agent::disk_monitors::{Step, free_directories, generation_of},
    cluster::quorum::quorum_names,
    daemons::{
        keys::{monitor_config, monitor_keyring},
        launch::Launcher,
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

/// Replaces or rebuilds the first monitor if needed, on a server that has all monitors of its cluster.
pub(super) async fn recover(folder: &mut Folder, options: &ServerOptions, launcher: &mut Launcher<'_>) -> Result<()> {
    let first = Daemon::new(Role::Mon, folder.monitors().next().context("this host has no monitor")?.0);
    let DiskMonitors { group, directories, .. } = folder.disk_monitors().clone();
    if !directories.is_empty() {
        let generation = generation_of(folder, &first.id);
        let (intact, absent): (Vec<_>, Vec<_>) =
            directories.keys().partition(|name| generation_of(folder, name) == group);
        if generation == group {
            // A single further monitor may not vote yet.
            if !intact.is_empty() || (absent.len() == 1 && !options.accept_loss) {
                return Ok(());
            }
        } else if let [survivor, _] = intact[..] {
            return rejoin(folder, launcher, &first, survivor).await;
        }
        let is_rebuilt = generation.is_some() && generation != group;
        if !is_rebuilt {
            ensure!(
                options.accept_loss,
                "too few of the server's monitors are left for a quorum; mount and name all its directories, or add \
                 --accept-loss to rebuild the monitors from their backups"
            );
            folder.set_aside_daemon(&first.name)?;
        }
        folder.change_disk_monitors(|record| record.directories.clear())?;
    }
    if is_monitor_created(folder, &first) {
        return Ok(());
    }
    ensure!(
        options.accept_loss,
        "the monitor's directory is missing; --accept-loss recreates it from `backups/monitors`"
    );
    loss::rebuild_monitor(folder, launcher).await
}

async fn rejoin(folder: &Folder, launcher: &mut Launcher<'_>, first: &Daemon, survivor: &str) -> Result<()> {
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

/// Fails unless a majority of the monitors has started. Then adds and removes those in further directories.
pub(super) async fn complete(folder: &mut Folder, launcher: &mut Launcher<'_>) -> Result<()> {
    let names: Vec<String> = folder.all_monitors().map(|(name, _)| Daemon::new(Role::Mon, name).name).collect();
    if 2 * names.iter().filter(|name| launcher.report.started.contains(name)).count() > names.len() {
        for failure in std::mem::take(&mut launcher.report.failed) {
            launcher.say(&format!("warning: {failure}"));
        }
    }
    match launcher.report.check() {
        Err(error) if names.len() > 1 => bail!(
            "{error}\nThe server's monitors have no quorum. If a store is damaged, move that monitor's directory aside, \
             and start with --accept-loss"
        ),
        checked => checked?,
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
