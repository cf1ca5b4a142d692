//! Starting a cluster: make what is missing, start what does not run, wait until it serves.

use std::{
    collections::BTreeSet,
    fs::{self, OpenOptions},
    io::ErrorKind,
    net::{IpAddr, SocketAddr},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use client::{Cluster, CommandArguments, PasswordHash};
use telemetry::clock::boot_clock_now;

use crate::{
    Daemon, Folder, Medium, Role, RunningProcess, Topology,
    added_osds::{AddedOsd, OSDS_MAX, provide_numbers},
    folder::listen_default,
    plan::{addition, create_arguments, create_mon_arguments, daemons, file_bytes, run_arguments},
    port::{check_free, choose_free},
    process::Starting,
    ready::{provide_pool, wait_for_health, wait_for_manager, wait_for_osds},
    stop::{stop_all, wait_until_ended},
};

/// How long a started cluster may take until it is healthy. On two busy cores a start takes a few seconds.
pub(crate) const READY_DEADLINE: Duration = Duration::from_secs(120);
/// Bytes that must stay free on the file system beside the device files: metadata, logs, monitors.
const SPARE_BYTES: u64 = 1 << 30;
/// The smallest device file that makes sense: journal, metadata reserve and some data.
const OSD_SIZE_BYTES_MIN: u64 = 1 << 30;
/// The device file that an OSD gets when nothing is said.
pub(crate) const OSD_SIZE_BYTES_DEFAULT: u64 = 10 << 30;

/// What an operator asks for. What is `None` is as it was, or the default for a new cluster.
#[derive(Debug, Clone)]
pub struct UpOptions {
    /// The folder.
    pub data: PathBuf,
    /// The binary that the daemons run.
    pub program: PathBuf,
    /// Monitors; 3.
    pub mons: Option<u32>,
    /// OSDs; 3.
    pub osds: Option<u32>,
    /// Hosts that CRUSH tells apart; as many as OSDs, or this one alone where others can join.
    pub hosts: Option<u32>,
    /// Bytes of each OSD's device; 10 GiB.
    pub osd_size_bytes: Option<u64>,
    /// The address that daemons listen on; 127.0.0.1. It stays what it was: monitors cannot be told of another one.
    pub listen: Option<IpAddr>,
    /// A pool that shall exist.
    pub pool: Option<String>,
    /// An S3 gateway that shall run.
    pub s3: Option<PortChoice>,
    /// A dashboard that the manager shall serve.
    pub dashboard: Option<PortChoice>,
}

/// Where something shall listen on the cluster's address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortChoice {
    /// Where it did before, or else on a free port.
    Any,
    /// There.
    Exactly(u16),
}

impl UpOptions {
    /// The defaults, in this folder, with this binary.
    pub fn new(data: impl Into<PathBuf>, program: impl Into<PathBuf>) -> Self {
        Self {
            data: data.into(),
            program: program.into(),
            mons: None,
            osds: None,
            hosts: None,
            osd_size_bytes: None,
            listen: None,
            pool: None,
            s3: None,
            dashboard: None,
        }
    }
}

/// A cluster that serves. Holds the folder's lock; dropping it stops nothing.
#[derive(Debug)]
pub struct Started {
    /// The folder.
    pub folder: Folder,
    /// Daemons that were started by this call.
    pub started: Vec<String>,
    /// Daemons that ran before.
    pub running: Vec<String>,
    /// A client.
    pub cluster: Cluster,
}

impl Started {
    /// Stops every daemon. Says how many ran.
    pub async fn stop(&self) -> Result<usize> {
        stop_all(&self.folder).await
    }
}

/// Brings the cluster up and waits until it is healthy; where other hosts have joined, until this host's part is up. `tell`
/// hears what is being done, a line at a time.
pub async fn up(options: &UpOptions, mut tell: impl FnMut(&str)) -> Result<Started> {
    let wanted = wanted_topology(options)?;
    let (mut folder, _) = Folder::open_or_make(&options.data, &wanted)?;
    if let Some(host) = folder.joined_as() {
        bail!(
            "{} is the part of host {host} in a cluster that began elsewhere; `ika join` starts it",
            options.data.display()
        );
    }
    agree_on_topology(&mut folder, options)?;
    create_mons(&mut folder, &options.program, &mut tell)?;
    create_osds(&folder, &options.program, &mut tell)?;
    let is_gateway = |daemon: &Daemon| daemon.role == Role::S3;
    let newcomers: Vec<String> = newcomers(&folder)?;
    let is_newcomer = |daemon: &Daemon| newcomers.contains(&daemon.name);
    let first = |daemon: &Daemon| !is_gateway(daemon) && !is_newcomer(daemon);
    let (mut started, mut running) = start_daemons(&folder, &options.program, first, &mut tell).await?;
    let deadline = boot_clock_now() + READY_DEADLINE;
    let cluster = Cluster::connect(&folder.config()).await.context("connect to the monitors")?;
    // New monitors serve once the others have let them join.
    for (name, address) in folder.monitors().filter(|(name, _)| newcomers.contains(&format!("mon.{name}"))) {
        let arguments = [("name".to_owned(), name.to_owned()), ("addr".to_owned(), address.to_string())];
        let added = cluster.command("mon add", CommandArguments::from(arguments), Vec::new()).await;
        added.with_context(|| format!("add mon.{name}"))?;
    }
    let (more_started, more_running) = start_daemons(&folder, &options.program, is_newcomer, &mut tell).await?;
    started.extend(more_started);
    running.extend(more_running);
    tell("waiting until all daemons are up");
    wait_for_manager(&cluster, deadline).await?;
    wait_for_osds(&cluster, &folder.osds().into_iter().collect(), deadline).await?;
    if folder.added_osds().iter().any(|osd| osd.id.is_none()) {
        // Only now: the monitors know that the numbers of all others are taken.
        provide_numbers(&mut folder, &cluster).await?;
        create_osds(&folder, &options.program, &mut tell)?;
        let (more_started, _) =
            start_daemons(&folder, &options.program, |daemon| daemon.role == Role::Osd, &mut tell).await?;
        started.extend(more_started);
        wait_for_osds(&cluster, &folder.osds().into_iter().collect(), deadline).await?;
    }
    if folder.topology().dashboard.is_some() {
        provide_dashboard_password(&folder, &cluster).await?;
    }
    // A gateway makes pools and writes to them before it serves.
    let (more_started, more_running) = start_daemons(&folder, &options.program, is_gateway, &mut tell).await?;
    started.extend(more_started);
    running.extend(more_running);
    if let Some(pool) = &options.pool {
        provide_pool(&cluster, pool).await?;
    }
    let own: BTreeSet<_> = folder.osds().into_iter().collect();
    // Other hosts may start later, or wait for this one.
    if cluster.map().osds.keys().all(|osd| own.contains(osd)) {
        tell("waiting until the cluster is healthy");
        wait_for_health(&cluster, deadline).await?;
    }
    Ok(Started { folder, started, running, cluster })
}

/// A dashboard without a password gets one, which is written down before it counts.
async fn provide_dashboard_password(folder: &Folder, cluster: &Cluster) -> Result<()> {
    if cluster.dashboard_password().await.context("look for the dashboard's password")?.is_some() {
        return Ok(());
    }
    let password = client::generate_password()?;
    folder.write_dashboard_password(&password)?;
    let hash = PasswordHash::of(&password)?;
    cluster.set_dashboard_password(&hash).await.context("set the dashboard's password")
}

fn wanted_topology(options: &UpOptions) -> Result<Topology> {
    let mons = options.mons.unwrap_or(3);
    let osds = options.osds.unwrap_or(3);
    let listen = options.listen.unwrap_or_else(listen_default);
    // On loopback nobody else ever comes, and a cluster for trying shall have what real ones have.
    let hosts = options.hosts.unwrap_or(if listen.is_loopback() { osds } else { 1 });
    let osd_size_bytes = options.osd_size_bytes.unwrap_or(OSD_SIZE_BYTES_DEFAULT);
    if !(1..=7).contains(&mons) {
        bail!("--mons is {mons}; a quorum has 1 to 7 monitors, best an odd number");
    }
    if !(1..=OSDS_MAX).contains(&osds) {
        bail!("--osds is {osds}; one machine takes 1 to {OSDS_MAX}");
    }
    if !(1..=osds).contains(&hosts) {
        bail!("--hosts is {hosts}; with {osds} OSDs it is 1 to {osds}");
    }
    check_osd_size(osd_size_bytes)?;
    let s3 = options.s3.map(|port| choose_address(listen, port, None)).transpose()?;
    let dashboard = options.dashboard.map(|port| choose_address(listen, port, None)).transpose()?;
    Ok(Topology { mons, osds, hosts, osd_size_bytes, listen, s3, dashboard })
}

/// Refuses device files that would hold nothing but their journal.
pub(crate) fn check_osd_size(bytes: u64) -> Result<()> {
    if bytes < OSD_SIZE_BYTES_MIN {
        bail!("--osd-size is {bytes} bytes; the least is {OSD_SIZE_BYTES_MIN} (1G)");
    }
    Ok(())
}

/// Where something listens from now on.
fn choose_address(listen: IpAddr, port: PortChoice, before: Option<SocketAddr>) -> Result<SocketAddr> {
    match (port, before) {
        (PortChoice::Exactly(port), _) => Ok(SocketAddr::from((listen, port))),
        (PortChoice::Any, Some(before)) => Ok(before),
        (PortChoice::Any, None) => choose_free(listen, 1)?.pop().context("a free port was asked for"),
    }
}

/// An existing cluster keeps its shape, except that OSDs may be added, and gateway and dashboard may move.
fn agree_on_topology(folder: &mut Folder, options: &UpOptions) -> Result<()> {
    let has = folder.topology();
    if let Some(mons) = options.mons.filter(|mons| *mons < has.mons) {
        bail!(
            "{} has {} monitors, and `up` takes none away; --mons {mons} is too few",
            folder.path().display(),
            has.mons
        );
    }
    if let Some(more) = options.mons.map(|mons| mons - has.mons).filter(|more| *more > 0) {
        folder.add_monitors(more)?;
    }
    let (has, count) = (folder.topology(), folder.osd_count());
    if let Some(listen) = options.listen.filter(|listen| *listen != has.listen) {
        bail!(
            "{} listens on {}, and clients know it by that; --listen {listen} is too late",
            folder.path().display(),
            has.listen
        );
    }
    if let Some(osds) = options.osds.filter(|osds| *osds < count) {
        bail!("{} has {count} OSDs, and `up` takes none away; --osds {osds} is too few", folder.path().display());
    }
    let wanted = options.osds.unwrap_or(count);
    let more_hosts = if wanted > count && has.listen.is_loopback() { wanted } else { 0 };
    let hosts = options.hosts.unwrap_or(has.hosts.max(more_hosts));
    // The size is for OSDs that are still to be made, as after a start that found too little space.
    let osd_size_bytes = options.osd_size_bytes.unwrap_or(has.osd_size_bytes);
    let choose = |port: Option<PortChoice>, before| match port {
        Some(port) => choose_address(has.listen, port, before).map(Some),
        None => Ok(before),
    };
    let s3 = choose(options.s3, has.s3)?;
    let dashboard = choose(options.dashboard, has.dashboard)?;
    // Once there are monitors they give the numbers: other hosts may have OSDs, too.
    let osds = if folder.is_founded() { has.osds } else { wanted };
    let shape = Topology { osds, hosts, osd_size_bytes, s3, dashboard, ..has.clone() };
    if shape != has {
        folder.set_topology(shape)?;
    }
    let missing = wanted - folder.osd_count();
    let added = (0..missing).map(|_| AddedOsd::new(Medium::SizeBytes(osd_size_bytes)));
    folder.add_osds(added.collect::<Result<_>>()?)
}

/// Monitors that have not joined yet: made now, or before a start that was interrupted.
fn newcomers(folder: &Folder) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for mon in daemons(folder).into_iter().filter(|daemon| daemon.role == Role::Mon) {
        let path = folder.data_path(&mon.name).join("monitor.json");
        let text = fs::read(&path).with_context(|| format!("read {}", path.display()))?;
        let owner: serde_json::Value =
            serde_json::from_slice(&text).with_context(|| format!("understand {}", path.display()))?;
        if owner["seat"].is_null() {
            found.push(mon.name);
        }
    }
    Ok(found)
}

/// Makes monitors whose folder is missing. After the founding, that is one that lost its disk: it joins the others anew.
fn create_mons(folder: &mut Folder, program: &Path, tell: &mut impl FnMut(&str)) -> Result<()> {
    let mons: Vec<Daemon> = daemons(folder).into_iter().filter(|daemon| daemon.role == Role::Mon).collect();
    let is_made = |mon: &Daemon| folder.data_path(&mon.name).join("monitor.json").exists();
    let missing: Vec<&Daemon> = mons.iter().filter(|mon| !is_made(mon)).collect();
    if folder.is_founded() && missing.len() == mons.len() {
        bail!(
            "{} has lost the folders of all its monitors; `ika mon rebuild` makes new ones from what the OSDs know",
            folder.path().display()
        );
    }
    for mon in missing {
        tell(&format!("making {}", mon.name));
        let founds = !folder.is_founded() && mon.name == mons[0].name;
        let output = Command::new(program)
            .args(create_mon_arguments(folder, mon, founds))
            .output()
            .with_context(|| format!("make {}", mon.name))?;
        if !output.status.success() && !is_made(mon) {
            bail!("cannot make {}: {}", mon.name, String::from_utf8_lossy(&output.stderr).trim());
        }
    }
    if folder.is_founded() { Ok(()) } else { folder.set_founded() }
}

/// Makes the OSDs that have a number and no store yet.
pub(crate) fn create_osds(folder: &Folder, program: &Path, tell: &mut impl FnMut(&str)) -> Result<()> {
    let is_made = |osd: &Daemon| folder.data_path(&osd.name).join("created").exists();
    let missing: Vec<Daemon> =
        daemons(folder).into_iter().filter(|daemon| daemon.role == Role::Osd && !is_made(daemon)).collect();
    // What an interrupted start reserved is there already and will be used again.
    let reserved = |osd: &Daemon| fs::metadata(folder.data_path(&osd.name).join("block")).map_or(0, |file| file.len());
    let needed = |osd: &Daemon| file_bytes(folder, osd).map_or(0, |bytes| bytes.saturating_sub(reserved(osd)));
    check_room(folder.path(), missing.iter().map(needed).sum())?;
    for osd in missing {
        tell(&format!("making {}", osd.name));
        link_device(folder, &osd)?;
        let output = Command::new(program)
            .args(create_arguments(folder, &osd))
            .output()
            .with_context(|| format!("make {}", osd.name))?;
        // What an interrupted start was still making may have been finished by its own child meanwhile.
        if !output.status.success() && !is_made(&osd) {
            bail!("cannot make {}: {}", osd.name, String::from_utf8_lossy(&output.stderr).trim());
        }
    }
    Ok(())
}

/// Lets an OSD find the device that it lives on.
fn link_device(folder: &Folder, osd: &Daemon) -> Result<()> {
    let Some(Medium::Device(device)) = addition(folder, osd).map(|added| &added.medium) else { return Ok(()) };
    let data = folder.data_path(&osd.name);
    fs::create_dir_all(&data).with_context(|| format!("make the folder {}", data.display()))?;
    match symlink(device, data.join("block")) {
        // By an earlier start, which was interrupted.
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        linked => linked.with_context(|| format!("link {} into {}", device.display(), data.display())),
    }
}

/// Refuses when the file system of this place has no room for device files of so many bytes. The place may be still to be made.
pub(crate) fn check_room(place: &Path, bytes: u64) -> Result<()> {
    if bytes == 0 {
        return Ok(());
    }
    let place = std::path::absolute(place).with_context(|| format!("find {}", place.display()))?;
    let made = place.ancestors().find(|place| place.exists()).context("a file system has a root")?;
    let statistics = nix::sys::statvfs::statvfs(made)
        .with_context(|| format!("ask how full the file system of {} is", made.display()))?;
    let available = statistics.blocks_available().saturating_mul(statistics.fragment_size());
    let needed = bytes.saturating_add(SPARE_BYTES);
    if needed > available {
        bail!(
            "the device files of new OSDs and 1 GiB to spare need {} MiB, and {} has {} MiB; give a smaller --osd-size or another --data",
            needed >> 20,
            place.display(),
            available >> 20
        );
    }
    Ok(())
}

/// Starts what does not run: all at once, then waits for each to say that it serves. On trouble the ones started here
/// are stopped again, so that nothing half started is left behind.
pub(crate) async fn start_daemons(
    folder: &Folder,
    program: &Path,
    which: impl Fn(&Daemon) -> bool,
    tell: &mut impl FnMut(&str),
) -> Result<(Vec<String>, Vec<String>)> {
    let (mut starting, mut running) = (Vec::new(), Vec::new());
    for daemon in daemons(folder).into_iter().filter(which) {
        if let Some(process) = RunningProcess::find(&folder.run_path(&daemon.name))? {
            if !process.is_ending() {
                running.push(daemon.name);
                continue;
            }
            wait_until_ended(&daemon.name, process).await?;
        }
        starting.push(daemon);
    }
    for (name, address) in folder.monitors() {
        if starting.iter().any(|daemon| daemon.role == Role::Mon && daemon.id == name) {
            check_free(address, &format!("mon.{name}"))?;
        }
    }
    for (role, address) in [(Role::S3, folder.topology().s3), (Role::Mgr, folder.topology().dashboard)] {
        let daemon = starting.iter().find(|daemon| daemon.role == role);
        if let (Some(daemon), Some(address)) = (daemon, address) {
            check_free(address, &daemon.name)?;
        }
    }
    let result = begin_all(folder, program, &starting, tell);
    if let Err(error) = result {
        for daemon in &starting {
            if let Some(process) = RunningProcess::find(&folder.run_path(&daemon.name))? {
                process.signal(nix::sys::signal::Signal::SIGTERM)?;
            }
        }
        return Err(error);
    }
    Ok((starting.into_iter().map(|daemon| daemon.name).collect(), running))
}

fn begin_all(folder: &Folder, program: &Path, daemons: &[Daemon], tell: &mut impl FnMut(&str)) -> Result<()> {
    let mut begun = Vec::new();
    for daemon in daemons {
        tell(&format!("starting {}", daemon.name));
        let log = folder.log_path(&daemon.name);
        let errors = OpenOptions::new().create(true).append(true).open(&log);
        let errors = errors.with_context(|| format!("open {}", log.display()))?;
        let arguments = run_arguments(folder, daemon);
        begun.push(Starting::begin(&daemon.name, program, arguments, &folder.run_path(&daemon.name), errors)?);
    }
    let deadline = boot_clock_now() + READY_DEADLINE;
    for starting in begun {
        let log = folder.log_path(&starting.name);
        starting.wait(&log, deadline)?;
    }
    Ok(())
}

/// Starts one daemon of a cluster that was made before, and waits until it says that it serves.
pub fn start_daemon(path: &Path, program: &Path, name: &str) -> Result<()> {
    let folder = Folder::open(path)?;
    let daemon = daemons(&folder).into_iter().find(|daemon| daemon.name == name);
    let Some(daemon) = daemon else { bail!("{} has no daemon `{name}`", path.display()) };
    if let Some(process) = RunningProcess::find(&folder.run_path(name))? {
        bail!("{name} runs already, as process {}", process.pid);
    }
    begin_all(&folder, program, &[daemon], &mut |line| tracing::debug!(line))
}
