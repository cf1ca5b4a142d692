//! Creates and starts the monitors of a host.

use std::fs;

use anyhow::{Context, Result, bail};
use client::Cluster;

use crate::{
    daemons::{
        launch::{Launcher, READY_TIMEOUT, Spawned},
        stop::STOPPED_DIRECTORY,
        systemd,
    },
    directory::{
        folder::Folder,
        labels::{BACKUP_FILE, BACKUPS_DIRECTORY},
        plan::{Daemon, Role, create_mon_arguments, is_monitor_created, uses_systemd},
    },
    system::{monitor_commands::command, space::is_disk_full},
};

/// Creates a monitor's data directory. Unless it `bootstraps` the cluster, the monitor joins as a new member.
pub(crate) async fn create_monitor(
    folder: &Folder,
    launcher: &mut Launcher<'_>,
    mon: &Daemon,
    bootstraps: bool,
) -> Result<()> {
    match launcher.create(mon, create_mon_arguments(folder, mon, bootstraps)).await {
        // The child of an interrupted start may have created the monitor in the meantime.
        Err(_) if is_monitor_created(folder, mon) => Ok(()),
        created => created,
    }
}

/// Starts the monitors that have a data directory, except those that [`admit_monitors`] starts. Before the cluster
/// exists, a monitor that fails is an error; afterwards it is only in the report.
pub(crate) async fn start_members(folder: &Folder, launcher: &mut Launcher<'_>) -> Result<()> {
    if let Some(managed) = folder.managed() {
        fs::create_dir_all(folder.path().join(STOPPED_DIRECTORY)).context("create the directory `stopped`")?;
        if managed.systemd {
            systemd::install(launcher.program).await?;
        }
    }
    let mut members = monitors(folder);
    members.retain(|mon| is_monitor_created(folder, mon) && !awaits_admission(folder, mon));
    // A monitor on a full disk is not ready before it has space, so the start waits for it only if the quorum does.
    let full: Vec<Daemon> = members.iter().filter(|mon| is_disk_full(&folder.data_path(&mon.name))).cloned().collect();
    if 2 * full.len() < folder.config().monitors.len() && !uses_systemd(folder) {
        for monitor in &full {
            let detached = match launcher.spawn_unless_running(folder, monitor).await {
                Ok(Spawned::Child(child)) => child.detach(monitor.name.clone()),
                spawned => spawned.map(drop),
            };
            detached.unwrap_or_else(|error| launcher.fail(&monitor.name, error));
        }
        members.retain(|monitor| !full.contains(monitor));
    }
    launcher.start(folder, READY_TIMEOUT, |daemon| members.contains(daemon)).await;
    if folder.is_founded() { Ok(()) } else { launcher.report.check() }
}

/// Creates the recorded monitors that have no data directory, unless that is all of them.
pub(crate) async fn create_missing_monitors(folder: &Folder, launcher: &mut Launcher<'_>) -> Result<()> {
    let mut missing = monitors(folder);
    missing.retain(|mon| !is_monitor_created(folder, mon));
    if missing.len() == folder.monitors().count() {
        let backup = folder.path().join(BACKUPS_DIRECTORY).join(BACKUP_FILE);
        let advice = format!("; add `--from-backup {}` to keep the keys", backup.display());
        bail!(
            "{} has lost the data directories of all its monitors; `ika mon rebuild` recreates one from the OSDs{}",
            folder.path().display(),
            if backup.exists() { advice.as_str() } else { "" }
        );
    }
    for mon in missing {
        if let Err(error) = create_monitor(folder, launcher, &mon, false).await {
            launcher.fail(&mon.name, error);
        }
    }
    Ok(())
}

/// Adds the new monitors to the monitor map, and starts them together with the daemons that `others` selects. A new
/// monitor becomes ready only after the quorum has admitted it.
pub(crate) async fn admit_monitors(
    folder: &Folder,
    launcher: &mut Launcher<'_>,
    admin: &Cluster,
    others: impl Fn(&Daemon) -> bool,
) {
    let mut joining = Vec::new();
    for (name, address) in folder.monitors() {
        let mon = Daemon::new(Role::Mon, name);
        if !awaits_admission(folder, &mon) {
            continue;
        }
        match command(admin, "mon add", &[("name", name), ("addr", &address.to_string())]).await {
            Ok(_) => joining.push(mon),
            Err(error) => launcher.fail(&mon.name, error),
        }
    }
    launcher.start(folder, READY_TIMEOUT, |daemon| joining.contains(daemon) || others(daemon)).await;
}

fn monitors(folder: &Folder) -> Vec<Daemon> {
    folder.all_monitors().map(|(name, _)| Daemon::new(Role::Mon, name)).collect()
}

/// Whether a monitor has yet to be added to the map. An agent creates a monitor only after the planner has added it. A
/// monitor whose identity file is unreadable reports that when it starts.
fn awaits_admission(folder: &Folder, mon: &Daemon) -> bool {
    let bytes = fs::read(folder.data_path(&mon.name).join("monitor.json")).unwrap_or_default();
    folder.managed().is_none()
        && serde_json::from_slice::<serde_json::Value>(&bytes).is_ok_and(|identity| identity["seat"].is_null())
}
