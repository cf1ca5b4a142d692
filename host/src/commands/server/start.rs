//! Starts a server: observes it, and takes the steps that `lifecycle::server::plan` chooses (decision 0832).
//!
//! This module decides neither the order of the steps nor what is given up.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    net::SocketAddr,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use client::{ClusterKey, Config};
use lifecycle::server::{Done, Observed, Step, WITHOUT_DIRECTORY, plan};
use nix::sys::signal::Signal;
use platform::random_bytes;
use types::{ClusterId, Uuid};

use super::{
    ServerOptions,
    boot_order::Holds,
    check_existing, conversion, db_directories,
    directories::{self, Directories, MainState},
    full_disks, loss, monitor_damage, monitors, new_host_name, new_managed, outlook, small_files, stop_daemons,
};
use crate::{
    agent::duties::lock_agent,
    commands::addresses::check_not_a_clone,
    daemons::{
        launch::{Launcher, Progress},
        osds::{Locations, locate_all, report_missing},
        stop::{clear_stopped, running_daemons, stop_selected},
    },
    directory::{
        added_osds::{GROWING, GROWING_BYTES_MIN},
        folder::{DEFAULT_ROLES, Folder, Listeners, Topology, managed, when_unlocked},
        mode::{Managed, Mode},
        ownership::{check_address_unserved, check_owner},
        plan::{Daemon, Role, daemons, unlisted_agent},
    },
    startup::{
        bootstrap::FIRST_MONITOR,
        sequence::{Quorum, is_only_monitor, start_monitors, start_osds},
    },
    system::{devices::Survey, memory::HostMemory, process::RunningProcess, space::check_room},
};

const CHANGED: &str = "the directories have changed during the start; check the mounts, and start again";

fn next_step(observed: &Observed, options: &ServerOptions) -> Result<Option<Step>> {
    Ok(plan(observed, options.flags())?.into_iter().next())
}

fn observe_directories(observed: &mut Observed, options: &ServerOptions) -> Result<Directories> {
    let directories = Directories::inspect(options)?;
    observed.directories = directories.observed();
    observed.root_device = directories::device_of(Path::new("/"));
    if directories.state == MainState::Lost {
        observed.record = loss::observe_copy(&loss::find_copy(&directories)?);
    }
    Ok(directories)
}

/// Takes the steps before [`Step::Open`]. Returns the cluster directory and its lock.
pub(super) async fn lock(options: &ServerOptions) -> Result<(PathBuf, File)> {
    let mut observed = Observed::default();
    let mut found: Option<Directories> = None;
    let mut locked: Option<(PathBuf, File)> = None;
    loop {
        let step = next_step(&observed, options)?.context(CHANGED)?;
        let is_locked = |main: &PathBuf| locked.as_ref().is_some_and(|(path, _)| path == main);
        match (&step, &found) {
            (Step::Probe, _) => observed.hung = directories::find_hung(options)?,
            (Step::RestoreSmallFiles, _) => small_files::restore(&options.directories),
            (Step::CheckHost, Some(directories)) => check_host(directories, options).await?,
            (Step::Lock, Some(Directories { main, .. })) => {
                fs::create_dir_all(main).with_context(|| format!("create directory {}", main.display()))?;
                locked = Some((main.clone(), lock_agent(main).await?));
            }
            (Step::RestoreClusterFile, Some(directories)) if is_locked(&directories.main) => {
                loss::find_copy(directories)?.restore(&directories.main)?;
            }
            (Step::Open { .. }, Some(directories)) if is_locked(&directories.main) => return locked.context(CHANGED),
            _ => bail!(CHANGED),
        }
        observed.done.add(step);
        if observed.done.has(&Step::RestoreSmallFiles) {
            found = Some(observe_directories(&mut observed, options)?);
        }
    }
}

async fn check_host(directories: &Directories, options: &ServerOptions) -> Result<()> {
    db_directories::check(directories, options)?;
    match directories.state {
        MainState::New => {
            HostMemory::of_process().check_server(directories.all().count())?;
            new_host_name(options)?;
            Listeners::choose(None, options)?.check_free(|_| true)?;
            directories.all().try_for_each(|path| check_room(path, GROWING_BYTES_MIN))
        }
        MainState::Present => {
            let folder = Folder::snapshot(&directories.main)?;
            check_owner(&folder)?;
            check_existing(&folder, options)?;
            // The agent of `ika up` has the lock that the conversion needs.
            let Some(agent) = unlisted_agent(&folder) else { return Ok(()) };
            stop_selected(&folder, |name| name == agent.name).await.map(drop)
        }
        MainState::Lost => check_existing(&loss::find_copy(directories)?.preview(), options),
    }
}

/// Takes [`Step::Open`] and all later steps in the locked cluster directory.
pub(super) async fn start_storage(directory: &Path, options: &ServerOptions, progress: Progress<'_>) -> Result<()> {
    let mut launcher = Launcher::new(&options.program, progress);
    let mut observed = Observed { done: Done::when_locked(), ..Observed::default() };
    let directories = observe_directories(&mut observed, options)?;
    if let Err(error) = HostMemory::of_process().check_server(directories.all().count()) {
        launcher.say(&format!("warning: {error}"));
    }
    let step = next_step(&observed, options)?.filter(|_| directories.main == directory).context(CHANGED)?;
    let folder = match step {
        Step::Open { creates: true } => create(directory, options, &mut launcher)?,
        Step::Open { creates: false } => when_unlocked(directory, || Folder::open(directory)).await?,
        _ => bail!(CHANGED),
    };
    for name in ["run", "log"] {
        fs::create_dir_all(folder.path().join(name)).with_context(|| format!("create the directory `{name}`"))?;
    }
    platform::private_file::restrict(&folder.path().join("log"));
    observed.done.add(step);
    let (stuck, locations, holds) = Default::default();
    let mut start = Start { options, launcher, folder, directories, observed, stuck, locations, holds };
    let outcome = start.run().await;
    start.holds.stop(&start.folder).await.and(outcome)
}

/// A start that has opened `ika.toml`.
struct Start<'a> {
    options: &'a ServerOptions,
    launcher: Launcher<'a>,
    folder: Folder,
    directories: Directories,
    observed: Observed,
    /// The daemons of the previous run that are stuck in I/O.
    stuck: Vec<(Daemon, RunningProcess)>,
    locations: Locations,
    holds: Holds,
}

impl Start<'_> {
    async fn run(&mut self) -> Result<()> {
        loop {
            self.observe()?;
            let Some(step) = next_step(&self.observed, self.options)? else { return Ok(()) };
            tracing::debug!(?step, "taking a step of the start");
            Box::pin(self.take(&step)).await?;
            self.observed.done.add(step);
        }
    }

    fn observe(&mut self) -> Result<()> {
        let Self { options, launcher, folder, observed, .. } = self;
        if !observed.done.has_recorded_directories() {
            self.directories = observe_directories(observed, options)?;
            observed.record = loss::observe_record(folder);
        } else if observed.done.has(&Step::StartMonitors) {
            observed.monitors.started = monitors::count_started(folder, &launcher.report);
            observed.monitors.damage = monitor_damage::find(folder, &launcher.report).map(ToString::to_string);
        } else if observed.done.has(&Step::PrepareMonitors) {
            observed.is_in_maintenance = !managed(folder)?.state.runs_daemons();
            observed.is_alone = is_only_monitor(folder);
            if observed.is_alone {
                observed.monitors = monitors::observe(folder)?;
            }
        }
        observed.osd_count = self.locations.len();
        observed.failure = full_disks::check_others(folder, &launcher.report).err().map(|error| error.to_string());
        Ok(())
    }

    async fn take(&mut self, step: &Step) -> Result<()> {
        let Self { options, launcher, folder, directories, observed, stuck, locations, holds } = self;
        match step {
            Step::Probe
            | Step::RestoreSmallFiles
            | Step::CheckHost
            | Step::Lock
            | Step::RestoreClusterFile
            | Step::Open { .. } => bail!(CHANGED),
            Step::AbsorbOwnOsd => directories.absorb_own_osd(folder)?,
            Step::DetachOthers => directories.detach_others(folder)?,
            Step::StopPreviousRun => *stuck = stop_previous_run(folder, options, launcher).await?,
            Step::TakeOver => take_over(folder, options, launcher).await?,
            Step::SetListeners => set_listeners(folder, options, launcher, stuck).await?,
            Step::RecordLosses(losses) => loss::record_losses(folder, losses, launcher)?,
            Step::RecordDirectories { omitted } => {
                directories.omit(omitted);
                outlook::of_new_directories(directories, Some(folder))?.iter().for_each(|line| launcher.say(line));
                directories.record(folder, launcher)?;
            }
            Step::AttachDbDirectories => db_directories::attach(folder, options, launcher)?,
            Step::PrepareMonitors => monitors::prepare(folder, options, launcher)?,
            Step::AnnounceMaintenance => {
                launcher.say("this host is in maintenance; its daemons start after `ika host maintenance exit`");
            }
            Step::ResetServices => folder.set_managed(Managed { services: BTreeSet::new(), ..managed(folder)? })?,
            Step::RejoinMonitor { survivor } => monitors::rejoin(folder, launcher, survivor).await?,
            Step::SetMonitorAside => folder.set_aside_daemon(&monitors::first_monitor(folder)?.name).map(drop)?,
            Step::ForgetMonitors => folder.change_disk_monitors(|record| record.directories.clear())?,
            Step::RebuildMonitor => loss::rebuild_monitor(folder, launcher).await?,
            Step::StartMonitors => {
                let osds = folder.osd_count();
                Box::pin(start_monitors(folder, launcher, osds)).await?;
            }
            Step::SetDamagedMonitorAside => monitor_damage::set_aside(folder, launcher)?,
            Step::AssignDbDirectories => Box::pin(db_directories::assign_new_osds(folder, options, launcher)).await?,
            Step::CompleteMonitors => Box::pin(monitors::complete(folder, launcher)).await?,
            Step::RestoreKeys => loss::restore_keys(folder, launcher).await?,
            Step::LocateOsds => *locations = locate_all(folder, &mut Survey::new(&options.program), &[]).await?,
            Step::OpenOsds => {
                Box::pin(holds.open_osds(folder, launcher, locations)).await;
                // A degraded start reports them with the new OSDs.
                if !options.degraded {
                    report_missing(launcher, folder, locations, None).await?;
                }
                observed.replicas = holds.observe_replicas(folder);
            }
            Step::BootFirst(order) => Box::pin(holds.boot_first(folder, launcher, order)).await?,
            Step::StartOsds => {
                *holds = Holds::default();
                if let Some(cluster) = Box::pin(start_osds(folder, launcher, locations, Quorum::Unattended)).await? {
                    loss::warn_of_too_few_osds(folder, &cluster, launcher);
                }
                full_disks::warn(folder, launcher);
            }
            Step::WarnOfFailures => {
                observed.failure.iter().for_each(|failure| launcher.say(&format!("warning: {failure}")));
            }
        }
        Ok(())
    }
}

fn create(directory: &Path, options: &ServerOptions, launcher: &mut Launcher<'_>) -> Result<Folder> {
    if options.restores {
        launcher.say(&format!("creating a new server in {} for the restore", directory.display()));
    } else {
        launcher.say(&format!(
            "NOTE: creating a new, empty server in {}. If you expected data there, stop it and check the mounts; \
             --no-create forbids this",
            directory.display()
        ));
    }
    let Listeners { monitor, s3, dashboard } = Listeners::choose(None, options)?;
    let topology = Topology { s3: Some(s3), dashboard: Some(dashboard), ..Topology::of_host(monitor.ip(), GROWING) };
    let cluster = ClusterId(Uuid::from_random(random_bytes()?));
    let config = Config::new(cluster, ClusterKey(random_bytes()?), vec![monitor]);
    let mode = Mode::new_managed(&new_host_name(options)?, new_managed(monitor.port(), Vec::new()));
    fs::write(directory.join(DEFAULT_ROLES), "").with_context(|| format!("write {DEFAULT_ROLES}"))?;
    let mut folder = Folder::make_host(directory, config, mode, topology, Some((FIRST_MONITOR, monitor)))?;
    folder.change_disk_monitors(|record| record.wanted = true).map(|()| folder)
}

async fn take_over(folder: &mut Folder, options: &ServerOptions, launcher: &mut Launcher<'_>) -> Result<()> {
    if folder.managed().is_none() {
        conversion::convert(folder, launcher, &new_host_name(options)?).await?;
    }
    RunningProcess::record(i32::try_from(std::process::id())?, &folder.run_path(&Daemon::agent().name))?;
    daemons(folder).iter().try_for_each(|daemon| clear_stopped(folder, &daemon.name))
}

async fn set_listeners(
    folder: &mut Folder,
    options: &ServerOptions,
    launcher: &mut Launcher<'_>,
    stuck: &[(Daemon, RunningProcess)],
) -> Result<()> {
    let (listeners, before) = (Listeners::choose(Some(folder), options)?, folder.topology().listen);
    let roles = managed(folder)?.roles;
    let free = listeners.check_free(|role| roles.as_ref().is_none_or(|roles| roles.contains(&role)));
    if let (Err(error), Some((daemon, process))) = (&free, stuck.last()) {
        bail!("{error:#}; {}", process.describe_stuck(&daemon.name));
    }
    free?;
    // A monitor may be stuck in writing a backup. Its store has a lock, which refuses a second process if it is open.
    for (monitor, process) in stuck.iter().filter(|(daemon, _)| daemon.role == Role::Mon) {
        process.forget(&folder.run_path(&monitor.name))?;
    }
    check_original_stopped(folder, listeners.monitor).await?;
    if listeners.monitor.ip() != before {
        launcher.say(&format!("moving the daemons from {before} to {}", listeners.monitor.ip()));
    }
    monitors::check_ports(folder, options)?;
    folder.set_listeners(&listeners)
}

/// Refuses a new address for a copy of a server or host that is still running.
async fn check_original_stopped(folder: &Folder, wanted: SocketAddr) -> Result<()> {
    let Some((_, former)) = folder.monitors().next().filter(|_| is_only_monitor(folder)) else {
        return check_not_a_clone(folder, wanted.ip()).await;
    };
    if former == wanted { Ok(()) } else { check_address_unserved(folder, former).await }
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
