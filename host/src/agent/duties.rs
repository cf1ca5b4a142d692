//! The host agent, `ika host run`: applies the host's assignment and request, and reports the host's status.

use std::{
    collections::BTreeSet,
    fs::{File, TryLockError},
    net::SocketAddr,
    os::unix::process::CommandExt,
    path::Path,
    process::Stdio,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use client::{Cluster, Config};
use platform::Repeating;
use telemetry::clock::{boot_clock_now, wall_clock_milliseconds};
use tokio::{net::TcpStream, sync::watch, time::timeout};
use types::Time;

use super::{
    backups::back_up_monitors,
    certificates::certificate_problems,
    changes::{HostInputs, MonitorState, Round},
    client_daemons::{apply_job_worker, fetch_key},
    cluster_key,
    disk_uses::disk_uses,
    failover::{apply_floating_address, hold_floating_address},
    inventory::{self, Verdicts, follow_smart_data},
    planner::{Planner, Silences, assign_roles, raise_redundancy},
    supervisor::supervise,
};
use crate::{
    cluster::{
        quorum::quorum_is_in_map,
        records::{Assignment, DaemonStatus, FailoverStatus, HostStatus, Record, Request, monitor_at, send_request},
    },
    daemons::{
        confinement::prepare_daemon,
        keepalived::Keepalived,
        keys::{connect_as_host, enroll, host_entity},
        launch::Launcher,
        stop::{clear_stopped, is_marked_stopped, stop_selected},
        systemd::SYSTEM_DIRECTORY,
    },
    directory::{
        folder::{Folder, LOCK_WAIT_MAX, managed},
        mode::{HostRole, HostState, Managed},
        ownership::check_not_a_copy,
        plan::{Daemon, Role, create_mon_arguments, daemons, is_monitor_created, run_arguments, service},
    },
    system::{
        monitor_commands::REPLY_TIMEOUT,
        process::{POLL_INTERVAL, RunningProcess},
    },
};

pub(crate) const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// How often an unchanged status is reported. Each report is a write on every monitor.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// The interval on a host that has the floating address or serves NFS, so that health soon shows its loss.
const SERVING_REPORT_INTERVAL: Duration = Duration::from_secs(10);

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

const LEAVING_MAINTENANCE: &str = "leaving-maintenance";

/// What the agent's duties tell each other.
pub(super) struct Findings {
    /// When the monitors last replied, or the agent started.
    synchronized: watch::Sender<Time>,
    /// Wakes the planner.
    monitors: watch::Sender<MonitorState>,
    pub failover: watch::Sender<FailoverStatus>,
    pub verdicts: watch::Sender<Verdicts>,
}

/// Runs the agent until `shutdown` completes. It then gives up the floating address and, without systemd, stops the daemons.
pub async fn run_agent(
    data: &Path,
    program: &Path,
    ready: impl FnOnce(),
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    let folder = Folder::snapshot(data)?;
    let has_systemd = managed(&folder)?.systemd;
    check_not_a_copy(&folder)?;
    let _lock = lock_agent(folder.path()).await?;
    let (agent, pid) = (Daemon::agent(), i32::try_from(std::process::id())?);
    RunningProcess::record(pid, &folder.run_path(&agent.name))?;
    // `ika down` lasts until the agent starts again.
    if is_marked_stopped(&folder, &agent.name) {
        daemons(&folder).iter().try_for_each(|daemon| clear_stopped(&folder, &daemon.name))?;
    }
    ready();
    tokio::select! {
        () = shutdown => {}
        () = run_duties(data, program) => {}
        () = follow_program(&folder, program) => {}
    }
    let released = Keepalived::new(data).stop().await;
    if !has_systemd {
        stop_selected(&Folder::snapshot(data)?, |name| name != agent.name).await?;
    }
    released
}

/// Takes the lock that an agent or a server holds while it runs. A process that was just killed may still have it.
pub(crate) async fn lock_agent(data: &Path) -> Result<File> {
    let path = data.join("agent.lock");
    let lock = File::create(&path).with_context(|| format!("create {}", path.display()))?;
    let (deadline, mut retry) = (boot_clock_now() + LOCK_WAIT_MAX, tokio::time::interval(POLL_INTERVAL));
    loop {
        retry.tick().await;
        match lock.try_lock() {
            Ok(()) => return Ok(lock),
            Err(TryLockError::WouldBlock) if boot_clock_now() < deadline => {}
            Err(TryLockError::WouldBlock) => bail!("another agent or server is running in {}", data.display()),
            Err(TryLockError::Error(error)) => return Err(error).with_context(|| format!("lock {}", path.display())),
        }
    }
}

/// Supervises the daemons and follows the monitors. It never returns.
pub(crate) async fn run_duties(data: &Path, program: &Path) {
    let silences = Silences::default();
    let (monitors, failover, verdicts) = Default::default();
    let findings = Findings { synchronized: watch::Sender::new(boot_clock_now()), monitors, failover, verdicts };
    let planner = Planner::new(data, findings.monitors.subscribe());
    tokio::select! {
        () = supervise(data, program) => {}
        () = synchronize(data, program, &findings) => {}
        () = hold_floating_address(data, findings.synchronized.subscribe(), &findings.failover) => {}
        () = follow_smart_data(data, &findings.verdicts) => {}
        () = follow_pending_keys(data) => {}
        () = back_up_monitors(data) => {}
        () = planner.repeat_while_leading("assign roles", async |cluster| assign_roles(cluster, &silences).await) => {}
        () = planner.repeat_while_leading("raise the replica count", raise_redundancy) => {}
    }
}

/// Makes the agent start the daemons without waiting for a quorum, if this machine is `host` of the configured cluster and
/// is in maintenance. The agent updates the host's request once the monitors reply.
pub fn leave_maintenance_locally(config: &Config, host: &str) -> Result<()> {
    for data in
        [&config.folder, Path::new(SYSTEM_DIRECTORY)].into_iter().filter(|data| data.join("agent.lock").exists())
    {
        let folder = Folder::snapshot(&data.join("."))?;
        let is_named = folder.config().cluster == config.cluster && folder.joined_as() == Some(host);
        if is_named && managed(&folder)?.state == HostState::Maintenance {
            let marker = folder.path().join(LEAVING_MAINTENANCE);
            return std::fs::write(&marker, "").with_context(|| format!("write {}", marker.display()));
        }
    }
    Ok(())
}

pub(crate) fn is_leaving_maintenance(folder: &Folder) -> bool {
    folder.path().join(LEAVING_MAINTENANCE).exists()
}

/// Stores and commits the agent's pending keys. It never returns.
async fn follow_pending_keys(data: &Path) {
    let mut repeating = Repeating::new("check for a pending key", SYNC_INTERVAL);
    loop {
        repeating.tick().await;
        let follow = async {
            let folder = Folder::snapshot(data)?;
            anyhow::Ok(Config { name: host_entity(&folder), ..folder.config() }.follow_pending_keys().await?)
        };
        // Starts again from time to time, because the monitors' addresses may change.
        if let Ok(outcome) = timeout(REPORT_INTERVAL, follow).await {
            repeating.finish(outcome);
        }
    }
}

/// Replaces this process when a new program has been installed and can run. The daemons keep running.
async fn follow_program(folder: &Folder, program: &Path) {
    let (mut repeating, agent) = (Repeating::new("switch to the installed program", SYNC_INTERVAL), Daemon::agent());
    loop {
        repeating.tick().await;
        let once = async {
            if !RunningProcess::find(&folder.run_path(&agent.name))?.is_some_and(|own| own.is_outdated(program)) {
                return Ok(());
            }
            let mut probe = tokio::process::Command::new(program);
            let status =
                probe.args(["host", "run", "--help"]).stdout(Stdio::null()).stderr(Stdio::null()).status().await?;
            ensure!(status.success(), "{} has no host agent ({status})", program.display());
            tracing::info!("restarting the agent with the new {}", program.display());
            bail!(std::process::Command::new(program).args(run_arguments(folder, &agent)).exec())
        };
        repeating.finish(once.await);
    }
}

async fn synchronize(data: &Path, program: &Path, findings: &Findings) {
    let (mut repeating, mut connection) = (Repeating::new("synchronize with the monitors", SYNC_INTERVAL), None);
    let mut applying = Repeating::new("apply the host's roles", SYNC_INTERVAL);
    let mut reported: Option<(HostStatus, Time)> = None;
    let mut last_round: Option<Round> = None;
    loop {
        repeating.tick().await;
        let once = async {
            let folder = Folder::snapshot(data)?;
            if managed(&folder)?.state == HostState::Removed {
                return Ok(None);
            }
            let cluster = match connection.take() {
                Some(cluster) => cluster,
                None => connect_as_host(&folder, REPLY_TIMEOUT).await?,
            };
            // The first call starts the reports with which health names a host whose clock is wrong.
            let clock = cluster.clock().await?;
            let monitors = MonitorState::fetch(&cluster).await?;
            findings.synchronized.send_replace(boot_clock_now());
            findings
                .monitors
                .send_if_modified(|seen| !monitors.is_unchanged(&std::mem::replace(seen, monitors.clone())));
            let inputs = HostInputs::read(&folder, program, &cluster, findings)?;
            let round = Round { monitors, host: inputs, began: boot_clock_now() };
            let is_report_due = reported.as_ref().is_none_or(|(_, due)| round.began >= *due);
            if !is_report_due && last_round.as_ref().is_some_and(|last| last.covers(&round)) {
                return Ok(Some(cluster));
            }
            last_round = None;
            // Read again, because `ika.toml` may have changed before the inputs were read.
            let folder = Folder::snapshot(data)?;
            let host = folder.host_name();
            let request = Request::load(&cluster, host).await?.unwrap_or_default();
            if is_leaving_maintenance(&folder) {
                if managed(&folder)?.state != HostState::Maintenance {
                    std::fs::remove_file(data.join(LEAVING_MAINTENANCE)).context("finish leaving maintenance")?;
                } else if request.state == HostState::Maintenance {
                    let leave =
                        |request: &mut Request| (request.state, request.unset_noout) = (HostState::Active, true);
                    send_request(&cluster, host, leave).await?;
                    return Ok(Some(cluster));
                }
            }
            let applied = applying.finish(apply(&folder, program, &cluster, &request).await);
            let status = status(&Folder::snapshot(data)?, program, request.number, findings, clock.now().now_ms())?;
            if reported.as_ref().is_none_or(|(last, due)| *last != status || boot_clock_now() >= *due) {
                HostStatus { reported_ms: wall_clock_milliseconds(), ..status.clone() }.store(&cluster, host).await?;
                let interval = if status.failover.is_serving() { SERVING_REPORT_INTERVAL } else { REPORT_INTERVAL };
                reported = Some((status, boot_clock_now() + interval));
            }
            last_round = applied.map(|()| round);
            anyhow::Ok(Some(cluster))
        };
        let outcome = once.await;
        connection = repeating.finish(outcome).flatten();
    }
}

/// Records changes in `ika.toml` and stops daemons; the supervisor starts them. `seen` is not locked, because the lock
/// must not be held while the monitors are slow.
async fn apply(seen: &Folder, program: &Path, cluster: &Cluster, request: &Request) -> Result<()> {
    let (host, before) = (seen.host_name(), managed(seen)?);
    if request.state != before.state {
        tracing::info!("the host's state is now {}", request.state);
        let mut folder = Folder::open(seen.path())?;
        folder.set_managed(Managed { state: request.state, ..managed(&folder)? })?;
    }
    let is_requested = |name: &str| {
        let process = RunningProcess::find(&seen.run_path(name)).ok().flatten();
        process.is_some_and(|process| request.restart.get(name) == Some(&process.pid) && process.is_outdated(program))
    };
    stop_selected(seen, is_requested).await?;
    if let Some(Assignment { mut roles }) = Assignment::load(cluster, host).await? {
        roles.remove(&HostRole::Mon);
        apply_services(seen, cluster, &before.services, roles).await?;
    }
    let addresses = monitors_to_store(seen, cluster).await?;
    if addresses != seen.config().monitors {
        let mut folder = Folder::open(seen.path())?;
        folder.change_config(|config| config.monitors = addresses)?;
        daemons(&folder).iter().try_for_each(|daemon| prepare_daemon(&folder, daemon))?;
    }
    apply_monitor(seen, program, cluster, SocketAddr::new(seen.topology().listen, before.monitor_port)).await?;
    apply_floating_address(seen, cluster).await?;
    apply_job_worker(seen, cluster).await
}

pub(crate) async fn apply_services(
    seen: &Folder,
    cluster: &Cluster,
    before: &BTreeSet<HostRole>,
    services: BTreeSet<HostRole>,
) -> Result<()> {
    if services == *before {
        return Ok(());
    }
    let host = seen.host_name();
    for daemon in services.difference(before).filter_map(|role| service(*role, host)) {
        match daemon.role {
            Role::Nbd | Role::Nfs => fetch_key(seen, cluster, &daemon).await?,
            _ => enroll(seen, cluster, &daemon).await?,
        }
    }
    let dropped: Vec<Daemon> = before.difference(&services).filter_map(|role| service(*role, host)).collect();
    let mut folder = Folder::open(seen.path())?;
    stop_selected(&folder, |name| dropped.iter().any(|daemon| daemon.name == name)).await?;
    folder.set_managed(Managed { services, ..managed(&folder)? })
}

/// Follows the monitor map: creates the monitor that has this host's address, and retires one that has been removed.
async fn apply_monitor(seen: &Folder, program: &Path, cluster: &Cluster, address: SocketAddr) -> Result<()> {
    let (wanted, present) = (monitor_at(cluster, address), seen.monitors().next().map(|(name, _)| name));
    if let Some(id) = present.filter(|id| cluster.map().monitors.values().all(|monitor| monitor.name != *id)) {
        if !quorum_is_in_map(cluster).await? {
            return Ok(());
        }
        let (mut folder, name) = (Folder::open(seen.path())?, Daemon::new(Role::Mon, id).name);
        stop_selected(&folder, |other| other == name).await?;
        let kept = folder.set_aside_daemon(&name)?;
        tracing::info!(?kept, "{name} has been removed from the cluster");
        return folder.set_monitor(None);
    }
    // While hosts change addresses, the map may show another monitor at this one.
    let wanted = present.map(str::to_owned).or(wanted);
    let Some(mon) = wanted.map(|id| Daemon::new(Role::Mon, id)).filter(|mon| !is_monitor_created(seen, mon)) else {
        return Ok(());
    };
    if let Err(error) = cluster_key::refresh(seen).await {
        tracing::warn!("cannot check the cluster key: {error:#}; after a rotation, repeat `ika join` with a new token");
    }
    let mut folder = Folder::open(seen.path())?;
    folder.set_monitor(Some((&mon.id, address)))?;
    let mut log = |line: &str| tracing::info!("{line}");
    Launcher::new(program, &mut log).create(&mon, create_mon_arguments(&folder, &mon, false)).await
}

fn status(folder: &Folder, program: &Path, request: u64, findings: &Findings, now_ms: u64) -> Result<HostStatus> {
    let managed = managed(folder)?;
    let daemon_status = |daemon: Daemon| {
        let process = RunningProcess::find(&folder.run_path(&daemon.name))?;
        let outdated = process.is_some_and(|process| process.is_outdated(program));
        Ok((daemon.name, DaemonStatus { pid: process.map(|process| process.pid), outdated }))
    };
    let daemons = daemons(folder).into_iter().filter(|daemon| daemon.role != Role::Agent);
    Ok(HostStatus {
        address: SocketAddr::new(folder.topology().listen, managed.monitor_port),
        monitor: folder.monitors().next().map(|(name, _)| name.to_owned()),
        roles: managed.roles,
        has_cluster_key: folder.config().key.is_some(),
        state: managed.state,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        reported_ms: 0,
        request,
        daemons: daemons.map(daemon_status).collect::<Result<_>>()?,
        devices: inventory::devices(folder, &findings.verdicts.borrow()),
        failover: findings.failover.borrow().clone(),
        disks: disk_uses(folder),
        certificate_problems: certificate_problems(folder, now_ms),
    })
}

/// The monitor addresses to store in `ika.toml`: those of the map, unless they would cut this host off. Right after a
/// renumbering, the map still has only the old addresses.
async fn monitors_to_store(folder: &Folder, cluster: &Cluster) -> Result<Vec<SocketAddr>> {
    let published: Vec<SocketAddr> = cluster.refresh_map().await?.monitor_addresses().collect();
    let stored = folder.config().monitors;
    if published.iter().any(|address| stored.contains(address)) {
        return Ok(published);
    }
    for address in &published {
        if matches!(timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_))) {
            return Ok(published);
        }
    }
    Ok(stored)
}
