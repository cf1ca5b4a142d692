//! `ika server`: a managed host that sets itself up and runs its agent in the foreground (decision 0411).
//!
//! The server kills a daemon that has not stopped 30 s after SIGTERM. Linux cannot end a process that waits for a disk,
//! so the server names each such process and exits with an error. A start with a directory that does not respond is
//! refused after 30 s. After `kill -9` of the server, its daemons run until its next start.
//!
//! Invariants
//! 1. A server changes nothing in a cluster directory before it holds the agent's lock. It only restores damaged
//!    files, if no process has that lock.
//! 2. A server never creates an OSD in place of one whose directory is missing, unless it starts degraded or the
//!    operator accepts the loss.
//! 3. A server uses only the directories that it is given, and never starts beside the server that it is a copy of.

mod boot_order;
mod boot_unit;
mod conversion;
mod db_directories;
mod directories;
mod full_disks;
mod listeners;
mod loss;
mod monitor_damage;
mod monitors;
mod mounts;
mod outlook;
mod removal;
mod small_files;
mod start;

use std::{
    fs::File,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};
use client::Cluster;
use lifecycle::server::Flags;
use platform::hangs::in_directory;

use super::setup::check_host_name;
use crate::{
    agent::{
        cluster_key::follow_rotations,
        duties::Agent,
        roles::{add_role, apply_services},
        standby::stand_by,
        supervisor::Restarts,
    },
    daemons::{
        keepalived::Keepalived,
        launch::{Progress, READY_TIMEOUT},
        stop::{Marker, clear_stopped, running_daemons, stop_children, stop_or_kill},
    },
    directory::{
        added_osds::GROWING_BYTES_MIN,
        contents::AGENT_LOCK,
        folder::{Folder, Listeners, block_until_unlocked, managed},
        mode::{HostRole, HostState, Managed, Mode},
        plan::{Daemon, service, service_address},
    },
    startup::sequence::is_only_monitor,
    system::{monitor_commands::connect, process::RunningProcess, space::check_room},
};
pub use boot_unit::{install_server, uninstall_server};
use directories::{Directories, MainState};
pub use removal::delete_server;

/// The options of `ika server`. `None` keeps the stored value, or selects the default for a new server.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ServerOptions {
    /// One directory per OSD. The first directory of a new server also becomes its cluster directory.
    pub directories: Vec<PathBuf>,
    /// The executable that the daemons run.
    pub program: PathBuf,
    /// The name of a new host; by default the hostname.
    pub host: Option<String>,
    /// The only address to listen on. With an unspecified address, S3 and the dashboard listen on all IPv4 addresses,
    /// with `::` also on IPv6, and the other daemons follow the host's main address. A new server's default is `::`.
    pub listen: Option<IpAddr>,
    /// The monitor's port.
    pub monitor_port: Option<u16>,
    /// The gateway's port.
    pub s3_port: Option<u16>,
    /// The dashboard's port.
    pub dashboard_port: Option<u16>,
    /// Starts even if directories are missing or OSDs fail.
    pub degraded: bool,
    /// Gives up the missing directories, also the first, and recreates their data from the others.
    pub accept_loss: bool,
    /// Converts a cluster directory of `ika up`.
    pub convert: bool,
    /// Fails instead of creating a new server.
    pub no_create: bool,
    /// Whether the caller fills a new server from a backup, so that empty directories are expected.
    pub restores: bool,
    /// Gives a new server MinIO's default ports, 9000 and 9001.
    pub minio_ports: bool,
    /// Whether the server keeps a monitor on each of three disks, once it has three. A new server does by default.
    pub disk_monitors: Option<bool>,
    /// Directories on faster disks, for the journals and the metadata of new OSDs. Later starts need them too.
    pub db_directories: Vec<PathBuf>,
}

impl ServerOptions {
    /// The default options for these directories and this executable.
    pub fn new(directories: Vec<PathBuf>, program: PathBuf) -> Self {
        let (host, listen, monitor_port, s3_port, dashboard_port, degraded, convert) = Default::default();
        Self {
            directories,
            program,
            host,
            listen,
            monitor_port,
            s3_port,
            dashboard_port,
            degraded,
            convert,
            accept_loss: false,
            no_create: false,
            restores: false,
            minio_ports: false,
            disk_monitors: None,
            db_directories: Vec::new(),
        }
    }

    fn flags(&self) -> Flags {
        Flags { degraded: self.degraded, accept_loss: self.accept_loss, no_create: self.no_create }
    }
}

/// Where a server listens.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ServerAddresses {
    /// The host's name in the cluster.
    pub host: String,
    /// The address at which other hosts reach this host.
    pub listen: IpAddr,
    /// The monitors of the cluster.
    pub monitors: Vec<SocketAddr>,
    /// The gateway, if the host runs one. The IP address may be unspecified.
    pub s3: Option<SocketAddr>,
    /// The dashboard, if the host runs a manager. The IP address may be unspecified.
    pub dashboard: Option<SocketAddr>,
}

/// A locked cluster directory. Dropping it stops nothing.
#[derive(Debug)]
pub struct Server {
    options: ServerOptions,
    directory: PathBuf,
    agent: Agent,
    _lock: File,
}

impl Server {
    /// Refuses a directory on a file system of `/etc/fstab` that is not mounted. Creating the directory would hide that.
    pub fn check_mounted(directory: &Path) -> Result<()> {
        mounts::check_mounted(&directories::resolve(directory)?)
    }

    /// Whether `directory` holds a server of which no process runs or is starting, and which has all these monitors.
    #[doc(hidden)]
    pub fn is_stopped(directory: &Path, monitors: &[SocketAddr]) -> bool {
        let has_all = |folder: &Folder| monitors.iter().all(|wanted| folder.monitors().any(|(_, own)| own == *wanted));
        let is_server = |folder: Folder| folder.managed().is_some_and(|managed| !managed.systemd) && has_all(&folder);
        Folder::snapshot(directory).is_ok_and(is_server)
            && File::open(directory.join(AGENT_LOCK)).is_ok_and(|lock| lock.try_lock_shared().is_ok())
            && running_daemons(directory).is_empty()
    }

    /// Says what the new directories would do to the usable space and the safety. Changes nothing, so it also works
    /// while the server runs.
    #[doc(hidden)]
    pub fn preview(options: &ServerOptions) -> Result<Vec<String>> {
        directories::check_responding(options)?;
        let directories = Directories::inspect(options)?;
        let folder = (directories.state == MainState::Present).then(|| Folder::snapshot(&directories.main));
        let folder = folder.transpose()?;
        if let Some(folder) = &folder {
            check_existing(folder, options)?;
            directories.check_against(folder, options)?;
        }
        directories.empty().try_for_each(|path| check_room(path, GROWING_BYTES_MIN))?;
        outlook::of_new_directories(&directories, folder.as_ref())
    }

    /// Checks and locks the directories.
    pub async fn open(options: ServerOptions) -> Result<Self> {
        let (directory, lock) = start::lock(&options).await?;
        let agent = Agent::new(&directory, &options.program);
        Ok(Self { options, directory, agent, _lock: lock })
    }

    /// The agent that [`Self::supervise`] runs.
    pub fn agent(&self) -> &Agent {
        &self.agent
    }

    /// The cluster directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Creates what is missing, and starts the monitor and the OSDs.
    pub async fn start_storage(&self, progress: Progress<'_>) -> Result<()> {
        start::start_storage(&self.directory, &self.options, progress).await
    }

    /// Where the gateway will listen. `None` if this start may run none.
    #[doc(hidden)]
    pub fn gateway_address(&self) -> Result<Option<SocketAddr>> {
        let folder = self.directory.join("ika.toml").exists().then(|| Folder::snapshot(&self.directory)).transpose()?;
        if let Some(folder) = &folder {
            let Some(host) = folder.managed() else { return Ok(None) };
            let has_gateway = host.services.contains(&HostRole::S3) || self.is_first_start()?;
            if !has_gateway || !host.state.runs_daemons() {
                return Ok(None);
            }
        }
        let address = Listeners::choose(folder.as_ref(), &self.options)?.s3;
        Ok(Some(folder.map_or(address, |folder| service_address(&folder, address))))
    }

    /// Whether the server has never started its gateway.
    pub fn is_first_start(&self) -> Result<bool> {
        let folder = Folder::snapshot(self.directory())?;
        let Managed { roles, services, state, .. } = managed(&folder)?;
        let has_gateway = roles.is_some_and(|roles| roles.contains(&HostRole::S3));
        Ok(has_gateway && services.is_empty() && state == HostState::Active && is_only_monitor(&folder))
    }

    /// Whether this host runs all monitors of the cluster, so that its start depends on no other host.
    pub fn runs_only_monitor(&self) -> Result<bool> {
        let folder = Folder::snapshot(self.directory())?;
        Ok(is_only_monitor(&folder) && managed(&folder)?.state.runs_daemons())
    }

    /// Keeps the agent from starting the daemon of a role, until [`Self::release`] or the server's next start.
    pub fn hold(&self, role: HostRole) -> Result<()> {
        let folder = Folder::snapshot(self.directory())?;
        let Some(daemon) = service(role, folder.host_name()) else { return Ok(()) };
        Marker::Stopped.set(folder.path(), &daemon.name)
    }

    /// Ends [`Self::hold`].
    pub fn release(&self, role: HostRole) -> Result<()> {
        let folder = Folder::snapshot(self.directory())?;
        let daemon = service(role, folder.host_name());
        daemon.map_or(Ok(()), |daemon| clear_stopped(&folder, &daemon.name))
    }

    /// Creates an empty file that later starts depend on, such as `restore-finished`, and copies it to the further
    /// directories. Call it after [`Self::start_storage`].
    pub async fn set_marker(&self, name: &'static str) -> Result<()> {
        let folder = Folder::snapshot(self.directory())?;
        // The agent runs on the caller's thread, and may have to release the directory's lock first.
        tokio::task::spawn_blocking(move || folder.set_marker(name)).await?
    }

    /// Connects as `client.admin`.
    pub async fn connect(&self) -> Result<Cluster> {
        connect(&Folder::snapshot(self.directory())?.config(), READY_TIMEOUT).await.context("connect to the monitors")
    }

    /// Adds a role to those that the server has chosen, for [`Self::enable_services`].
    pub fn add_role(&self, role: HostRole) -> Result<()> {
        add_role(&mut block_until_unlocked(self.directory(), || Folder::open(self.directory()))?, role)
    }

    /// Gives a new server its roles without waiting for the planner. The agent then starts their daemons.
    pub async fn enable_services(&self, admin: &Cluster) -> Result<()> {
        let folder = Folder::snapshot(self.directory())?;
        let Managed { roles, services, .. } = managed(&folder)?;
        let wanted = roles.into_iter().flatten().filter(|role| *role != HostRole::Mon && !role.is_explicit()).collect();
        apply_services(&folder, admin, &services, wanted).await
    }

    /// Where the server listens.
    pub fn addresses(&self) -> Result<ServerAddresses> {
        let folder = Folder::snapshot(self.directory())?;
        let (topology, services) = (folder.topology(), managed(&folder)?.services);
        Ok(ServerAddresses {
            host: folder.host_name().to_owned(),
            listen: topology.listen,
            monitors: folder.config().monitors,
            s3: topology.s3.filter(|_| services.contains(&HostRole::S3)),
            dashboard: topology.dashboard.filter(|_| services.contains(&HostRole::Mgr)),
        })
    }

    /// Runs the agent. Returns when the host has lost its address and has another, for which the server must start again.
    pub async fn supervise(&self) {
        tokio::select! {
            () = self.agent.run_duties(Restarts::On) => {}
            () = loss::retire_lost_osds(&self.agent) => {}
            () = small_files::keep_copies(&self.agent) => {}
            () = stand_by(&self.agent) => {}
            () = follow_rotations(&self.agent) => {}
            () = listeners::wait_for_other_address(&self.agent) => {}
        }
    }

    /// Gives up the floating address, and stops the daemons.
    pub async fn stop(&self) -> Result<()> {
        if !self.directory().join("ika.toml").exists() {
            return stop_children().await;
        }
        let released = Keepalived::new(self.directory()).stop().await;
        let stopped = async { stop_daemons(&Folder::snapshot(self.directory())?).await }.await;
        // The disk of the cluster directory may have failed.
        let rest = if stopped.is_ok() { Ok(()) } else { stop_children().await };
        let stuck: Vec<_> = stopped?.iter().map(|(daemon, process)| process.describe_stuck(&daemon.name)).collect();
        ensure!(stuck.is_empty(), "all daemons have stopped serving, but:\n  {}", stuck.join("\n  "));
        rest.and(released)
    }
}

/// A server has no metadata server, which would only take memory until there is a file system.
fn new_managed(monitor_port: u16, further_roles: Vec<HostRole>) -> Managed {
    let roles = [HostRole::Mon, HostRole::Mgr, HostRole::S3].into_iter().chain(further_roles).collect();
    Managed::new(false, monitor_port, Some(roles))
}

fn new_host_name(options: &ServerOptions) -> Result<String> {
    let hostname = || nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned();
    match &options.host {
        Some(host) => check_host_name(host).map(|()| host.clone()),
        None => Ok(Some(hostname()).filter(|name| check_host_name(name).is_ok()).unwrap_or_else(|| "server".into())),
    }
}

fn check_existing(folder: &Folder, options: &ServerOptions) -> Result<()> {
    let path = folder.path().display();
    let (host, managed) = match folder.mode() {
        Mode::Simulated(_) if options.convert => return Ok(()),
        Mode::Simulated(_) => {
            bail!("{path} holds a cluster of `ika up`; add --convert to turn it into a server for good")
        }
        Mode::Joined { .. } => bail!("{path} has joined a cluster of `ika up`; start it with `ika join`"),
        Mode::Managed { host, settings, .. } => (host.as_str(), settings),
    };
    ensure!(
        !options.accept_loss || folder.config().key.is_some(),
        "host {host} has no cluster key, which --accept-loss needs; start with --degraded and run `ika disk retire`, \
         or without its first directory run `ika host rm {host} --drain` on another host, and join again"
    );
    ensure!(!managed.systemd, "systemd runs the daemons of {path}; start them with `systemctl start ika.target`");
    ensure!(managed.state != HostState::Removed, "host {host} in {path} has been removed from its cluster");
    match options.host.as_deref().filter(|name| *name != host) {
        Some(name) => bail!("invalid --host {name}: {path} belongs to host {host}, which cannot be renamed"),
        None => Ok(()),
    }
}

/// Returns the daemons that are stuck in I/O.
async fn stop_daemons(folder: &Folder) -> Result<Vec<(Daemon, RunningProcess)>> {
    // Such daemons remain if the cluster directory has been out of service.
    let has_daemons = |standby: &Folder| {
        let path = standby.path().to_owned();
        in_directory(standby.path(), move || !running_daemons(&path).is_empty()).unwrap_or(false)
    };
    let mut stuck = Vec::new();
    for folder in folder.standby().filter(has_daemons).iter().chain([folder]) {
        stuck.extend(stop_or_kill(folder, |name| name != Daemon::agent().name).await?);
    }
    Ok(stuck)
}
