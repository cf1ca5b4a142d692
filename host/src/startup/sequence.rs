//! The order in which every kind of host starts: the monitors, the OSDs, and the agent (decision 0411).
//!
//! Each step creates what is missing and starts what is not running. A daemon that fails is only in the report.
//!
//! Without a monitor quorum, the OSDs start, but the manager and the gateways do not.

use std::{fs, net::SocketAddr, time::Duration};

use anyhow::{Context, Result};
use client::Cluster;
use telemetry::clock::boot_clock_now;

use super::{
    bootstrap::{bootstrap, complete_keys},
    monitors::{admit_monitors, create_missing_monitors, start_members},
};
use crate::{
    daemons::{
        history::{MonitorsBehind, wait_for_boots},
        keys::connect_as_host,
        launch::{Launcher, READY_TIMEOUT, Report, Spawned},
        osds::{Locations, is_created, report_missing, start_existing, start_new},
        stop::{clear_stopped, running_daemons},
    },
    directory::{
        folder::{AGENT_DIRECTORY, Folder},
        mode::Mode,
        plan::{Daemon, Role, daemons, unlisted_agent},
    },
    system::monitor_commands::REPLY_TIMEOUT,
};

/// Starts the host's monitors. If the cluster does not exist yet, this creates it for `osds` OSDs, and returns a
/// connection as `client.admin`.
pub(crate) async fn start_monitors(
    folder: &mut Folder,
    launcher: &mut Launcher<'_>,
    osds: u32,
) -> Result<Option<Cluster>> {
    let admin = if folder.is_founded() { None } else { Some(bootstrap(folder, launcher, osds).await?) };
    if chooses_monitors(folder) {
        create_missing_monitors(folder, launcher).await?;
    }
    if admin.is_none() {
        start_members(folder, launcher).await?;
    }
    Ok(admin)
}

/// How [`start_osds`] reaches the monitors.
pub(crate) enum Quorum {
    /// Through this connection, or else through a new one. OSDs that have been purged are forgotten.
    Required(Option<Cluster>),
    /// A server may start before the other hosts, and without an operator. It connects only if it runs the only
    /// monitor or has new OSDs, and it forgets no OSD.
    Unattended,
}

/// Starts the OSDs, creates the new ones, and waits until all are up. Returns the connection, unless none was needed or
/// the report has a failure of the cluster.
pub(crate) async fn start_osds(
    folder: &mut Folder,
    launcher: &mut Launcher<'_>,
    locations: &Locations,
    quorum: Quorum,
) -> Result<Option<Cluster>> {
    start_existing(launcher, folder, locations).await;
    let is_unattended = matches!(quorum, Quorum::Unattended);
    let connected = match quorum {
        Quorum::Required(Some(cluster)) => Ok(cluster),
        Quorum::Unattended if !has_new_osds(folder) && !is_only_monitor(folder) => {
            return report_missing(launcher, folder, locations, None).await.map(|()| None);
        }
        _ => connect_as_host(folder, quorum_timeout(folder, &launcher.report)).await,
    };
    report_missing(launcher, folder, locations, connected.as_ref().ok().filter(|_| !is_unattended)).await?;
    match connected {
        Ok(cluster) => match complete_osds(folder, launcher, &cluster).await {
            Ok(()) => return Ok(Some(cluster)),
            Err(error) if is_unattended && error.is::<MonitorsBehind>() => return Err(error),
            Err(error) => launcher.fail("cluster", error),
        },
        Err(error) if is_unattended => launcher.fail("cluster", format!("connect to the monitors: {error}")),
        Err(error) if chooses_monitors(folder) => {
            launcher.fail("monitors", format!("{error}; the manager and the services were not started"));
        }
        Err(error) => {
            launcher.fail("cluster", format!("{error}; the OSDs that started keep trying to reach the monitors"))
        }
    }
    Ok(None)
}

async fn complete_osds(folder: &mut Folder, launcher: &mut Launcher<'_>, cluster: &Cluster) -> Result<()> {
    if chooses_monitors(folder) {
        complete_keys(folder, launcher, cluster).await?;
        admit_monitors(folder, launcher, cluster, |daemon| daemon.role == Role::Mgr).await;
    }
    if folder.monitors().next().is_some() && (cluster.map().monitors.len() == 1 || is_only_monitor(folder)) {
        wait_for_boots(launcher, folder, cluster).await?;
    }
    start_new(launcher, folder, cluster).await
}

/// Starts the agent unless it is running. On a managed host, it then starts the remaining daemons.
pub(crate) async fn start_agent(folder: &Folder, launcher: &mut Launcher<'_>) -> Result<()> {
    let Some(agent) = unlisted_agent(folder) else {
        daemons(folder).iter().try_for_each(|daemon| clear_stopped(folder, &daemon.name))?;
        launcher.start(folder, READY_TIMEOUT, |daemon| daemon.role == Role::Agent).await;
        return Ok(());
    };
    if running_daemons(folder.path()).is_empty() {
        return Ok(());
    }
    let start = async {
        fs::create_dir_all(folder.path().join(AGENT_DIRECTORY)).context("create the directory `agent`")?;
        let spawned = Launcher::new(launcher.program, &mut |_| {}).spawn_unless_running(folder, &agent).await?;
        let Spawned::Child(mut child) = spawned else { return Ok(()) };
        child.ready(boot_clock_now() + READY_TIMEOUT).await?;
        child.detach(agent.name.clone())
    };
    // With restarts off, no daemon depends on the agent, so a full disk or an earlier program does not fail the start.
    if let Err(error) = start.await {
        launcher.say(&format!("warning: {}: {error:#}", agent.name));
    }
    Ok(())
}

/// Whether this host runs the cluster's only monitor, apart from those on its further disks, so that its start depends
/// on no other host.
pub(crate) fn is_only_monitor(folder: &Folder) -> bool {
    let is_on_disk = |address: &SocketAddr| folder.disk_monitor_addresses().any(|(_, own)| own == *address);
    folder.monitors().next().is_some()
        && folder.config().monitors.iter().filter(|address| !is_on_disk(address)).count() == 1
}

/// Whether `ika.toml` decides which monitors and managers exist, instead of the planner. The start then creates them.
fn chooses_monitors(folder: &Folder) -> bool {
    matches!(folder.mode(), Mode::Simulated(_))
}

fn has_new_osds(folder: &Folder) -> bool {
    folder.added_osds().iter().any(|osd| osd.id.is_none())
        || folder.osds().into_iter().any(|osd| !is_created(folder, osd))
}

/// If half of this host's monitors have failed, only monitors that already run elsewhere can have a quorum.
fn quorum_timeout(folder: &Folder, report: &Report) -> Duration {
    let names = || folder.all_monitors().map(|(id, _)| Daemon::new(Role::Mon, id).name);
    let failed = names().filter(|name| report.has_failed(name)).count();
    let tried = names().filter(|name| report.has_outcome(name)).count();
    if failed > 0 && 2 * failed >= tried { REPLY_TIMEOUT } else { READY_TIMEOUT }
}
