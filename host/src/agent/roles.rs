//! Applies the host's assignment and request, and reports the host's status.
//!
//! A host with restarts off has neither record, and sends no report: the disks and daemons of one machine would
//! contradict the simulated hosts of `ika up`.

use std::{collections::BTreeSet, net::SocketAddr, path::Path, time::Duration};

use anyhow::{Context, Result};
use client::{
    Cluster, Config,
    mds::FsMap,
    records::{ALLOWED_ROLES, HOST_ASSIGNMENT, HOST_REQUEST, HOST_STATUS},
};
use platform::Repeating;
use telemetry::clock::{boot_clock_now, wall_clock_milliseconds};
use tokio::{net::TcpStream, sync::watch, time::timeout};
use types::Time;

use super::{
    certificates::certificate_problems,
    client_daemons::{apply_job_worker, fetch_key},
    cluster_key,
    disk_uses::{backups_behind, disk_uses},
    duties::{Agent, SYNC_INTERVAL},
    failover::apply_floating_address,
    inventory::{self, Verdicts},
};
use crate::{
    cluster::{
        allowed_roles::AllowedRoles,
        quorum::quorum_is_in_map,
        records::{Assignment, DaemonStatus, FailoverStatus, HostStatus, Request, monitor_at, send_request},
    },
    daemons::{
        confinement::prepare_daemon, keys::enroll, launch::Launcher, stop::stop_selected, systemd::SYSTEM_DIRECTORY,
    },
    directory::{
        contents::LEAVING_MAINTENANCE,
        folder::{DEFAULT_ROLES, Folder, managed},
        mode::{HostRole, HostState, Managed, Mode},
        plan::{Daemon, Role, create_mon_arguments, daemons, is_monitor_created, service},
    },
    system::{memory::HostMemory, process::RunningProcess},
};

/// How often an unchanged status is reported. Each report is a write on every monitor.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// The interval on a host that has the floating address or serves NFS, so that health soon shows its loss.
pub(super) const SERVING_REPORT_INTERVAL: Duration = Duration::from_secs(10);

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Makes the agent start the daemons without waiting for a quorum, if this machine is `host` of the configured cluster and
/// is in maintenance. The agent updates the host's request once the monitors reply.
pub fn leave_maintenance_locally(config: &Config, host: &str) -> Result<()> {
    for data in
        [&config.folder, Path::new(SYSTEM_DIRECTORY)].into_iter().filter(|data| data.join("agent.lock").exists())
    {
        let folder = Folder::snapshot(&data.join("."))?;
        let is_named = folder.config().cluster == config.cluster && folder.joined_as() == Some(host);
        if is_named && folder.managed().is_some_and(|managed| managed.state == HostState::Maintenance) {
            let marker = folder.path().join(LEAVING_MAINTENANCE);
            return std::fs::write(&marker, "").with_context(|| format!("write {}", marker.display()));
        }
    }
    Ok(())
}

pub(crate) fn is_leaving_maintenance(folder: &Folder) -> bool {
    folder.path().join(LEAVING_MAINTENANCE).exists()
}

/// It never returns.
pub(super) async fn synchronize(
    agent: &Agent,
    failover: &watch::Sender<FailoverStatus>,
    verdicts: &watch::Sender<Verdicts>,
) {
    let mut duty = agent.duty("synchronize with the monitors", SYNC_INTERVAL);
    let mut applying = Repeating::new("apply the host's roles", SYNC_INTERVAL);
    let mut reported: Option<(HostStatus, Time)> = None;
    let (data, mut revocations) = (agent.directory(), 0);
    let mut last_applied: Option<Request> = None;
    loop {
        duty.tick().await;
        // Without a change, only the status can be out of date.
        let unchanged = last_applied.take().filter(|_| !duty.follows_change());
        // Returns the time until the next step, if one is due without a change.
        let once = async {
            let Some(cluster) = agent.cluster() else { return Ok(None) };
            let folder = Folder::snapshot(data)?;
            let state = match folder.mode() {
                Mode::Managed { settings, .. } if settings.state != HostState::Removed => settings.state,
                Mode::Joined { .. } => return apply_monitor_addresses(&folder, &cluster).await.map(|()| None),
                Mode::Managed { .. } | Mode::Simulated(_) => return Ok(None),
            };
            // The first call starts the reports with which health names a host whose clock is wrong.
            let clock = cluster.clock().await?;
            let host = folder.host_name();
            let is_applied = unchanged.is_some();
            let request: Request = match unchanged {
                Some(request) => request,
                None => cluster.record(HOST_REQUEST.of(host)).get().await?.unwrap_or_default(),
            };
            if is_leaving_maintenance(&folder) {
                if state != HostState::Maintenance {
                    std::fs::remove_file(data.join(LEAVING_MAINTENANCE)).context("finish leaving maintenance")?;
                } else if request.state == HostState::Maintenance {
                    let leave = |request: &mut Request| {
                        if request.state == HostState::Maintenance {
                            (request.state, request.unset_noout) = (HostState::Active, true);
                        }
                        Ok(())
                    };
                    send_request(&cluster, host, leave).await?;
                    return Ok(Some(Duration::ZERO));
                }
            }
            let applied = async {
                apply(&folder, agent.program(), &cluster, &request).await?;
                replace_revoked_keys(data, &cluster, &mut revocations).await
            };
            let applied = if is_applied { Some(()) } else { applying.finish(applied.await) };
            let folder = Folder::snapshot(data)?;
            let now_ms = clock.now().now_ms();
            let mut status = status(&folder, agent, request.number, &failover.borrow(), &verdicts.borrow(), now_ms)?;
            status.reports_hourly = !status.failover.is_serving() && is_whole_cluster(&folder, &cluster);
            if reported.as_ref().is_none_or(|(last, due)| *last != status || boot_clock_now() >= *due) {
                let mut dated = status.clone();
                dated.reported_ms = wall_clock_milliseconds();
                cluster.record(HOST_STATUS.of(host)).set(&dated).await?;
                let interval = if status.failover.is_serving() { SERVING_REPORT_INTERVAL } else { REPORT_INTERVAL };
                let interval = if status.reports_hourly { Duration::from_hours(1) } else { interval };
                reported = Some((status, boot_clock_now() + interval));
            }
            last_applied = applied.map(|()| request.clone());
            let due = applied.and(reported.as_ref()).map(|(_, due)| due.since(boot_clock_now()));
            anyhow::Ok(Some(due.unwrap_or_default()))
        };
        let outcome = once.await;
        if let Some(patience) = duty.finish(outcome).flatten() {
            duty.repeat_within(patience);
        }
    }
}

fn is_whole_cluster(folder: &Folder, cluster: &Cluster) -> bool {
    let map = cluster.map();
    // `host ls` of an earlier release notes the age of an hourly report.
    (map.lets_idle_disks_sleep() || map.clients_support(types::Release::SIXTH))
        && map.monitors.len() == folder.all_monitors().count()
        && map.osds.values().all(|osd| osd.host == folder.host_name())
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
    if let Some(Assignment { mut roles }) = cluster.record(HOST_ASSIGNMENT.of(host)).get().await? {
        roles.remove(&HostRole::Mon);
        apply_services(seen, cluster, &before.services, roles).await?;
    }
    apply_monitor_addresses(seen, cluster).await?;
    add_role_on_demand(seen, cluster)?;
    apply_monitor(seen, program, cluster, SocketAddr::new(seen.topology().listen, before.monitor_port)).await?;
    apply_floating_address(seen, cluster).await?;
    apply_job_worker(seen, cluster).await
}

/// Gives a server with the default roles a metadata server, once a volume has none.
fn add_role_on_demand(seen: &Folder, cluster: &Cluster) -> Result<()> {
    let may_add = |folder: &Folder| -> Result<bool> {
        let lacks_role = managed(folder)?.roles.is_some_and(|roles| !roles.contains(&HostRole::Mds));
        Ok(lacks_role && folder.path().join(DEFAULT_ROLES).exists())
    };
    if !may_add(seen)? {
        return Ok(());
    }
    let file_systems = FsMap::of(cluster.map().map())?;
    if file_systems.volumes.is_empty() || !file_systems.daemons.is_empty() {
        return Ok(());
    }
    let mut folder = Folder::open(seen.path())?;
    if may_add(&folder)? {
        tracing::info!("adding the role mds, because a file system has no metadata server");
        add_role(&mut folder, HostRole::Mds)?;
    }
    Ok(())
}

/// Adds a role to those that the host has chosen.
pub(crate) fn add_role(folder: &mut Folder, role: HostRole) -> Result<()> {
    let mut managed = managed(folder)?;
    managed.roles = managed.roles.map(|roles| roles.into_iter().chain([role]).collect());
    folder.set_managed(managed)
}

async fn apply_monitor_addresses(seen: &Folder, cluster: &Cluster) -> Result<()> {
    let mut addresses = monitors_to_store(seen, cluster).await?;
    // `ika mon rebuild` names the monitors after their order, and a replaced monitor is last in the map.
    addresses.sort_by_key(|address| seen.disk_monitor_addresses().position(|(_, own)| own == *address));
    if addresses == seen.config().monitors {
        return Ok(());
    }
    let mut folder = Folder::open(seen.path())?;
    folder.change_config(|config| config.monitors = addresses)?;
    daemons(&folder).iter().try_for_each(|daemon| prepare_daemon(&folder, daemon))
}

async fn fetch_keys(folder: &Folder, cluster: &Cluster, roles: &BTreeSet<HostRole>) -> Result<()> {
    for daemon in roles.iter().filter_map(|role| service(*role, folder.host_name())) {
        match daemon.role {
            Role::Nbd | Role::Nfs => fetch_key(folder, cluster, &daemon).await?,
            _ => enroll(folder, cluster, &daemon).await?,
        }
    }
    Ok(())
}

/// Fetches the keys of the host's services again if the monitors have revoked any since `handled`. The agent may have
/// missed the time in which the host lacked a role.
async fn replace_revoked_keys(data: &Path, cluster: &Cluster, handled: &mut u64) -> Result<()> {
    let folder = Folder::snapshot(data)?;
    let allowed: Option<AllowedRoles> = cluster.record(ALLOWED_ROLES.of(folder.host_name())).get().await?;
    let Some(allowed) = allowed else { return Ok(()) };
    if allowed.revocations != *handled {
        fetch_keys(&folder, cluster, &(&managed(&folder)?.services & &allowed.roles)).await?;
        *handled = allowed.revocations;
    }
    Ok(())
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
    fetch_keys(seen, cluster, &(&services - before)).await?;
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

fn status(
    folder: &Folder,
    agent: &Agent,
    request: u64,
    failover: &FailoverStatus,
    verdicts: &Verdicts,
    now_ms: u64,
) -> Result<HostStatus> {
    let managed = managed(folder)?;
    let daemon_status = |daemon: Daemon| {
        let process = RunningProcess::find(&folder.run_path(&daemon.name))?;
        let mut status = DaemonStatus::default();
        status.outdated = process.is_some_and(|process| process.is_outdated(agent.program()));
        status.pid = process.map(|process| process.pid);
        Ok((daemon.name, status))
    };
    let daemons = daemons(folder).into_iter().filter(|daemon| daemon.role != Role::Agent);
    let mut status = HostStatus::new(SocketAddr::new(folder.topology().listen, managed.monitor_port));
    status.monitor = folder.monitors().next().map(|(name, _)| name.to_owned());
    (status.roles, status.state, status.request) = (managed.roles, managed.state, request);
    status.has_cluster_key = folder.config().key.is_some();
    status.version = env!("CARGO_PKG_VERSION").into();
    status.daemons = daemons.map(daemon_status).collect::<Result<_>>()?;
    (status.devices, status.disks) = (inventory::devices(folder, verdicts), disk_uses(folder));
    status.failover = failover.clone();
    status.backups_behind = backups_behind(folder).iter().map(|directory| directory.display().to_string()).collect();
    status.certificate_problems = certificate_problems(folder, agent.certificate_loader(), now_ms);
    status.memory_bytes = Some(HostMemory::of_process().bytes());
    Ok(status)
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
