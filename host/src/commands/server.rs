//! `ika server`: a managed host that sets itself up and runs its agent in the foreground (decision 0411).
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
mod small_files;

use std::{
    collections::BTreeSet,
    fs::{self, File},
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};
use client::{Cluster, ClusterKey, Config};
use nix::sys::signal::Signal;
use platform::{hangs::in_directory, random_bytes};
use types::{ClusterId, Uuid};

use super::{addresses::check_not_a_clone, setup::check_host_name};
use crate::{
    agent::{
        cluster_key::follow_rotations,
        duties::{Agent, lock_agent},
        roles::{add_role, apply_services},
        standby::stand_by,
        supervisor::Restarts,
    },
    daemons::{
        keepalived::Keepalived,
        launch::{Launcher, Progress, READY_TIMEOUT},
        osds::locate_all,
        stop::{Marker, clear_stopped, running_daemons, stop_children, stop_or_kill, stop_selected},
    },
    directory::{
        added_osds::{GROWING, GROWING_BYTES_MIN},
        folder::{DEFAULT_ROLES, Folder, Listeners, Topology, block_until_unlocked, managed, when_unlocked},
        mode::{HostRole, HostState, Managed, Mode},
        ownership::{check_address_unserved, check_owner},
        plan::{Daemon, Role, daemons, service, unlisted_agent},
    },
    startup::{
        bootstrap::FIRST_MONITOR,
        sequence::{Quorum, is_only_monitor, start_monitors, start_osds},
    },
    system::{
        devices::Survey, memory::HostMemory, monitor_commands::connect, process::RunningProcess, space::check_room,
    },
};
pub use boot_unit::{install_server, uninstall_server};
use directories::{Directories, MainState, WITHOUT_DIRECTORY};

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
    directories: Directories,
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
            && File::open(directory.join("agent.lock")).is_ok_and(|lock| lock.try_lock_shared().is_ok())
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
        directories::check_responding(&options)?;
        small_files::restore(&options.directories);
        let directories = Directories::inspect(&options)?;
        db_directories::check(&directories, &options)?;
        let main = &directories.main;
        match directories.state {
            MainState::New => check_new(&directories, &options)?,
            MainState::Present => {
                let folder = Folder::snapshot(main)?;
                check_owner(&folder)?;
                check_existing(&folder, &options)?;
                // The agent of `ika up` has the lock that the conversion needs.
                if let Some(agent) = unlisted_agent(&folder) {
                    stop_selected(&folder, |name| name == agent.name).await?;
                }
            }
            MainState::Lost => {
                let former = loss::find_copy(&directories, &options)?.preview();
                check_existing(&former, &options)?;
                directories.check_against(&former, &options)?;
            }
        }
        fs::create_dir_all(main).with_context(|| format!("create directory {}", main.display()))?;
        let lock = lock_agent(main).await?;
        // Another server may have set the directories up in the meantime.
        let directories = Directories::inspect(&options)?;
        if directories.state == MainState::Lost {
            loss::find_copy(&directories, &options)?.restore(&directories.main)?;
        }
        let agent = Agent::new(&directories.main, &options.program);
        Ok(Self { options, directories, agent, _lock: lock })
    }

    /// The agent that [`Self::supervise`] runs.
    pub fn agent(&self) -> &Agent {
        &self.agent
    }

    /// The cluster directory.
    pub fn directory(&self) -> &Path {
        &self.directories.main
    }

    /// Creates what is missing, and starts the monitor and the OSDs.
    pub async fn start_storage(&self, progress: Progress<'_>) -> Result<()> {
        let mut launcher = Launcher::new(&self.options.program, progress);
        if let Err(error) = HostMemory::of_process().check_server(self.directories.all().count()) {
            launcher.say(&format!("warning: {error}"));
        }
        let mut folder = self.prepare(&mut launcher).await?;
        if !managed(&folder)?.state.runs_daemons() {
            // The agent needs its key to learn that the maintenance has ended.
            loss::restore_keys(&mut folder, &mut launcher).await?;
            launcher.say("this host is in maintenance; its daemons start after `ika host maintenance exit`");
            return Ok(());
        }
        // A host of a larger cluster keeps running, so that it can form a quorum with hosts that start later.
        let is_alone = is_only_monitor(&folder);
        if folder.is_founded() {
            if is_alone {
                monitors::recover(&mut folder, &self.options, &mut launcher).await?;
            }
        } else {
            folder.set_managed(Managed { services: BTreeSet::new(), ..managed(&folder)? })?;
        }
        let osds = folder.osd_count();
        start_monitors(&mut folder, &mut launcher, osds).await?;
        if is_alone {
            monitor_damage::replace_if_damaged(&mut folder, &mut launcher, &self.options).await?;
        }
        Box::pin(db_directories::assign_new_osds(&mut folder, &self.options, &mut launcher)).await?;
        if is_alone {
            Box::pin(monitors::complete(&mut folder, &mut launcher)).await?;
        }
        loss::restore_keys(&mut folder, &mut launcher).await?;
        let locations = locate_all(&folder, &mut Survey::new(&self.options.program), &[]).await?;
        if is_alone {
            Box::pin(boot_order::start_in_order(&mut folder, &mut launcher, &locations, &self.options)).await?;
        }
        if let Some(cluster) = start_osds(&mut folder, &mut launcher, &locations, Quorum::Unattended).await? {
            loss::warn_of_too_few_osds(&folder, &cluster, &mut launcher);
        }
        full_disks::warn(&folder, &mut launcher);
        match full_disks::check_others(&folder, &launcher.report) {
            Err(error) if is_alone && !self.options.degraded => {
                bail!("{error}; --degraded starts the server all the same")
            }
            Err(error) => launcher.say(&format!("warning: {error}")),
            Ok(()) => {}
        }
        Ok(())
    }

    /// Brings `ika.toml` in line with the options, the directories and the host's addresses. No daemon runs afterwards.
    async fn prepare(&self, launcher: &mut Launcher<'_>) -> Result<Folder> {
        let options = &self.options;
        let existing = when_unlocked(self.directory(), || Folder::open_if_made(self.directory())).await?;
        let mut folder = existing.map_or_else(|| self.create(launcher), Ok)?;
        for name in ["run", "log"] {
            fs::create_dir_all(folder.path().join(name)).with_context(|| format!("create the directory `{name}`"))?;
        }
        platform::private_file::restrict(&folder.path().join("log"));
        let mut directories = Directories::inspect(options)?;
        directories.absorb_own_osd(&mut folder)?;
        directories.check_against(&folder, options)?;
        directories.omit_mount_points(&folder, options)?;
        // Before the next change of `ika.toml`, which is copied to each attached directory.
        directories.detach_others(&mut folder)?;
        let stuck = stop_previous_run(&folder, options, launcher).await?;
        if folder.managed().is_none() {
            conversion::convert(&mut folder, launcher, &new_host_name(options)?).await?;
        }
        RunningProcess::record(i32::try_from(std::process::id())?, &folder.run_path(&Daemon::agent().name))?;
        daemons(&folder).iter().try_for_each(|daemon| clear_stopped(&folder, &daemon.name))?;

        let (listeners, before) = (Listeners::choose(Some(&folder), options)?, folder.topology().listen);
        let roles = managed(&folder)?.roles;
        let free = listeners.check_free(|role| roles.as_ref().is_none_or(|roles| roles.contains(&role)));
        if let (Err(error), Some((daemon, process))) = (&free, stuck.last()) {
            bail!("{error:#}; {}", process.describe_stuck(&daemon.name));
        }
        free?;
        // A monitor may be stuck in writing a backup. Its store has a lock, which refuses a second process if it is open.
        for (monitor, process) in stuck.iter().filter(|(daemon, _)| daemon.role == Role::Mon) {
            process.forget(&folder.run_path(&monitor.name))?;
        }
        check_original_stopped(&folder, listeners.monitor).await?;
        if listeners.monitor.ip() != before {
            launcher.say(&format!("moving the daemons from {before} to {}", listeners.monitor.ip()));
        }
        monitors::check_ports(&folder, options)?;
        folder.set_listeners(&listeners)?;
        loss::note_lost_osds(&mut folder, &directories, options, launcher)?;
        outlook::of_new_directories(&directories, Some(&folder))?.iter().for_each(|line| launcher.say(line));
        directories.record(&mut folder, launcher)?;
        db_directories::attach(&folder, options, launcher)?;
        monitors::prepare(&mut folder, options, launcher)?;
        Ok(folder)
    }

    fn create(&self, launcher: &mut Launcher<'_>) -> Result<Folder> {
        if self.options.restores {
            launcher.say(&format!("creating a new server in {} for the restore", self.directory().display()));
        } else {
            launcher.say(&format!(
                "NOTE: creating a new, empty server in {}. If you expected data there, stop it and check the mounts; \
                 --no-create forbids this",
                self.directory().display()
            ));
        }
        let Listeners { monitor, s3, dashboard } = Listeners::choose(None, &self.options)?;
        let topology =
            Topology { s3: Some(s3), dashboard: Some(dashboard), ..Topology::of_host(monitor.ip(), GROWING) };
        let cluster = ClusterId(Uuid::from_random(random_bytes()?));
        let config = Config::new(cluster, ClusterKey(random_bytes()?), vec![monitor]);
        let mode = Mode::new_managed(&new_host_name(&self.options)?, new_managed(monitor.port(), Vec::new()));
        fs::write(self.directory().join(DEFAULT_ROLES), "").with_context(|| format!("write {DEFAULT_ROLES}"))?;
        let mut folder = Folder::make_host(self.directory(), config, mode, topology, Some((FIRST_MONITOR, monitor)))?;
        folder.change_disk_monitors(|record| record.wanted = true).map(|()| folder)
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

fn check_new(directories: &Directories, options: &ServerOptions) -> Result<()> {
    let main = directories.main.display();
    ensure!(!options.no_create, "{main} holds no server, and --no-create is given; is it mounted?");
    ensure!(
        !options.accept_loss,
        "no directory holds a server, so --accept-loss has nothing to continue from; check the mounts, or use --restore"
    );
    directories.all().try_for_each(mounts::check_mounted)?;
    HostMemory::of_process().check_server(directories.all().count())?;
    new_host_name(options)?;
    Listeners::choose(None, options)?.check_free(|_| true)?;
    directories.all().try_for_each(|path| check_room(path, GROWING_BYTES_MIN))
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

/// Refuses a new address for a copy of a server or host that is still running.
async fn check_original_stopped(folder: &Folder, wanted: SocketAddr) -> Result<()> {
    let Some((_, former)) = folder.monitors().next().filter(|_| is_only_monitor(folder)) else {
        return check_not_a_clone(folder, wanted.ip()).await;
    };
    if former == wanted { Ok(()) } else { check_address_unserved(folder, former).await }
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

/// Stops the daemons that a previous server has left. Returns those that are stuck in I/O, and refuses a stuck OSD whose
/// directory is to be used.
async fn stop_previous_run(
    folder: &Folder,
    options: &ServerOptions,
    launcher: &mut Launcher<'_>,
) -> Result<Vec<(Daemon, RunningProcess)>> {
    let mut running = running_daemons(folder.path());
    running.remove(&Daemon::agent().name);
    if running.is_empty() {
        return Ok(Vec::new());
    }
    launcher.say("stopping the daemons of the previous run");
    let is_left_out = |daemon: &Daemon| daemon.osd_id().is_some_and(|osd| folder.detached_directory(osd).is_some());
    // The store of an OSD that is given up needs no clean shutdown.
    for daemon in daemons(folder).into_iter().filter(|daemon| options.accept_loss && is_left_out(daemon)) {
        running.get(&daemon.name).map_or(Ok(()), |process| process.signal(Signal::SIGKILL))?;
    }
    let stuck = stop_daemons(folder).await?;
    for (daemon, process) in &stuck {
        let cause = process.describe_stuck(&daemon.name);
        if let Some(osd) = daemon.osd_id().filter(|_| !is_left_out(daemon)) {
            bail!("{cause}; to start without it, omit {} and {WITHOUT_DIRECTORY}", folder.osd_directory(osd).display());
        }
        launcher.say(&format!("warning: {cause}"));
    }
    launcher.say("stopped the daemons of the previous run");
    Ok(stuck)
}
