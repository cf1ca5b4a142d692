//! The cluster directory: its layout and the file `ika.toml`.
//!
//! In the table `[local]`, `listen` is the address of this host's daemons, and `s3`, `dashboard` and `nbd` are those of
//! the services. `monitor` has the name and the address of each monitor of this host. `mons`, `osds`, `hosts`,
//! `osd_size_bytes` and `mds` are the shape of a cluster of `ika up`; a size of 0 means files that grow. `osd` has the
//! OSDs that were added later, `retired` those of the first ones that were removed, and `volumes` the partitions of
//! each OSD. `is_founded` says whether the bootstrap is complete. `mode.rs` has the other keys.

mod copies;
mod directories;
mod disk_monitors;
mod locking;
mod osds;

use std::{
    collections::BTreeMap,
    fs::{self, File},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use client::{ClusterKey, Config, ErrorKind};
use platform::random_bytes;
use serde::{Deserialize, Serialize};
use types::{ClusterId, OsdId, Uuid};

use super::{
    added_osds::{AddedOsd, Volumes},
    contents::{DASHBOARD_PASSWORD, LOG_DIRECTORY, REMOVED_DIRECTORY, RUN_DIRECTORY, precedes_cluster_file},
    mode::{Keys, Managed, Mode, Simulated},
    ownership::check_owner,
    plan::{Daemon, unlisted_agent},
};
use crate::system::{
    files::{sync_directory, write_private},
    port::choose_free,
    process::RunningProcess,
};
pub(crate) use copies::{DEFAULT_ROLES, MARKERS, Overwrite, SavedCopy};
pub(crate) use disk_monitors::DiskMonitors;
use locking::lock;
pub use locking::when_unlocked;
pub(crate) use locking::{LOCK_WAIT_MAX, Locked, block_until_unlocked, is_locked};

/// How many of what a local cluster has. Stands in the cluster's file under `[local]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topology {
    /// Monitors.
    pub mons: u32,
    /// OSDs that the cluster was founded with; their numbers begin at zero.
    pub osds: u32,
    /// Hosts that CRUSH tells apart; OSDs are dealt to them in turn.
    pub hosts: u32,
    /// Bytes of each OSD's device file, or zero for files that grow with the data.
    pub osd_size_bytes: u64,
    /// The address that daemons listen on.
    #[serde(default = "listen_default")]
    pub listen: IpAddr,
    /// Where the S3 gateway listens; without it there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<SocketAddr>,
    /// Where the manager's dashboard listens; without it there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dashboard: Option<SocketAddr>,
    /// The address of the NBD server, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nbd: Option<SocketAddr>,
}

impl Topology {
    /// That of a named host, which records its monitor and its OSDs one by one.
    pub(crate) fn of_host(listen: IpAddr, osd_size_bytes: u64) -> Self {
        Self { mons: 0, osds: 0, hosts: 1, osd_size_bytes, listen, s3: None, dashboard: None, nbd: None }
    }
}

/// Nobody else reaches a cluster for trying.
pub(crate) fn listen_default() -> IpAddr {
    Ipv4Addr::LOCALHOST.into()
}

/// A monitor in the cluster's file.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct MonitorLine {
    name: String,
    address: SocketAddr,
}

/// The cluster's file: what every client reads, and what only this crate does.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct ClusterFile {
    #[serde(flatten)]
    config: Config,
    local: LocalTable,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct LocalTable {
    /// Whether the bootstrap of the cluster is complete. A monitor whose directory is missing afterwards has lost it.
    #[serde(default)]
    is_founded: bool,
    #[serde(flatten)]
    topology: Topology,
    #[serde(flatten)]
    mode: Mode,
    /// Those of the first OSDs, counted by `topology.osds`, that have been removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    retired: Vec<OsdId>,
    /// Extra command-line options, by role or daemon name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    options: BTreeMap<String, Vec<String>>,
    monitor: Vec<MonitorLine>,
    #[serde(default, skip_serializing_if = "DiskMonitors::is_unused")]
    disk_monitors: DiskMonitors,
    /// OSDs that came later.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    osd: Vec<AddedOsd>,
    /// The partitioned OSDs among them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    volumes: BTreeMap<Uuid, Volumes>,
}

impl LocalTable {
    fn new(mode: Mode, topology: Topology) -> Self {
        Self {
            is_founded: false,
            topology,
            mode,
            retired: Vec::new(),
            options: BTreeMap::new(),
            monitor: Vec::new(),
            disk_monitors: DiskMonitors::default(),
            osd: Vec::new(),
            volumes: BTreeMap::new(),
        }
    }
}

/// The cluster's file.
pub(crate) const CLUSTER_FILE: &str = "ika.toml";

/// Where clients find the administrator's key by themselves.
pub(crate) const ADMIN_KEYRING: &str = "client.admin.keyring";

/// Holds the process record of an agent that restarts no daemons.
pub(crate) const AGENT_DIRECTORY: &str = "agent";

/// A cluster's folder, locked against others who would start or stop it.
#[derive(Debug)]
pub struct Folder {
    path: PathBuf,
    file: ClusterFile,
    _lock: Option<File>,
}

impl Folder {
    /// Opens the folder, or makes it for this topology. Says which of the two.
    pub fn open_or_make(path: &Path, topology: &Topology) -> Result<(Self, Made)> {
        let (path, lock) = prepare(path)?;
        match read_file(&path)? {
            Some(file) => {
                let folder = Self { path, file, _lock: Some(lock) };
                check_owner(&folder)?;
                Ok((folder, Made::Before))
            }
            None => {
                refuse_strangers(&path)?;
                let file = new_file(topology)?;
                write_private(&path, ADMIN_KEYRING, file.config.admin_keyring()?.as_ref())?;
                write_file(&path, &file)?;
                Ok((Self { path, file, _lock: Some(lock) }, Made::Now))
            }
        }
    }

    /// Creates the directory of a named host. `bootstrap` is the name and address of the first monitor of a new cluster.
    pub(crate) fn make_host(
        path: &Path,
        config: Config,
        mode: Mode,
        topology: Topology,
        bootstrap: Option<(&str, SocketAddr)>,
    ) -> Result<Self> {
        let monitor = monitor_lines(bootstrap);
        let local = LocalTable { is_founded: bootstrap.is_none(), monitor, ..LocalTable::new(mode, topology) };
        let file = ClusterFile { config, local };
        let (path, lock) = prepare(path)?;
        if read_file(&path)?.is_some() {
            bail!("another process has just created a cluster in {}; check it and repeat the command", path.display());
        }
        refuse_strangers(&path)?;
        write_file(&path, &file)?;
        Ok(Self { path, file, _lock: Some(lock) })
    }

    /// Opens a folder if it holds a cluster.
    pub(crate) fn open_if_made(path: &Path) -> Result<Option<Self>> {
        if path.join(CLUSTER_FILE).exists() { Self::open(path).map(Some) } else { Ok(None) }
    }

    /// Opens a folder that holds a cluster.
    pub fn open(path: &Path) -> Result<Self> {
        check_owner(&Self::snapshot(path)?)?;
        Self::open_for_any_owner(path)
    }

    /// [`Self::open`] for commands that only list or stop daemons, which root may run in any user's directory.
    pub(crate) fn open_for_any_owner(path: &Path) -> Result<Self> {
        let path = Self::snapshot(path)?.path;
        let lock = lock(&path)?;
        // Read again, because the previous holder of the lock may have changed the file.
        Ok(Self { _lock: Some(lock), ..Self::snapshot(&path)? })
    }

    /// Reads a cluster directory without locking it. The caller must not change the result.
    pub(crate) fn snapshot(path: &Path) -> Result<Self> {
        let missing = || format!("{} holds no cluster: it has no ika.toml", path.display());
        let path = path.canonicalize().with_context(missing)?;
        if !path.is_dir() {
            bail!(missing());
        }
        let Some(file) = read_file(&path)? else { bail!(missing()) };
        Ok(Self { path, file, _lock: None })
    }

    /// Writes `ika.toml`, and then its copies. A failed copy prevents no change; the agent repeats it.
    fn save(&mut self) -> Result<()> {
        if let Mode::Managed { further, .. } = &mut self.file.local.mode
            && !further.paths.is_empty()
        {
            further.revision = Some(further.revision.unwrap_or(0).saturating_add(1));
        }
        write_file(&self.path, &self.file)?;
        if let Err(error) = self.update_copies(Overwrite::OlderRevisions) {
            tracing::warn!("cannot update a copy of {CLUSTER_FILE}: {error:#}");
        }
        Ok(())
    }

    pub(crate) fn mode(&self) -> &Mode {
        &self.file.local.mode
    }

    /// The name under which the host enrolls its daemons. A cluster of `ika up` has only simulated hosts.
    pub(crate) fn host_name(&self) -> &str {
        self.joined_as().unwrap_or("localhost")
    }

    pub(crate) fn keys(&self) -> Keys {
        match self.mode() {
            Mode::Simulated(Simulated { keys, .. }) | Mode::Joined { keys, .. } => *keys,
            Mode::Managed { .. } => Keys::PerDaemon,
        }
    }

    /// The settings of a host whose agent restarts the daemons and follows the planner.
    pub(crate) fn managed(&self) -> Option<&Managed> {
        if let Mode::Managed { settings, .. } = self.mode() { Some(settings) } else { None }
    }

    pub(crate) fn set_managed(&mut self, managed: Managed) -> Result<()> {
        *self.file.local.mode.settings_mut()? = managed;
        self.save()
    }

    /// Records the only monitor of a managed host.
    pub(crate) fn set_monitor(&mut self, monitor: Option<(&str, SocketAddr)>) -> Result<()> {
        self.file.local.monitor = monitor_lines(monitor);
        self.save()
    }

    /// Moves all of this host's listeners to `listen`, and replaces the monitor addresses, in one write.
    pub(crate) fn set_addresses(&mut self, listen: IpAddr, monitors: Vec<SocketAddr>) -> Result<()> {
        self.file.config.monitors = monitors;
        self.drop_disk_monitor_addresses();
        let LocalTable { topology, monitor, .. } = &mut self.file.local;
        topology.listen = listen;
        let services = [&mut topology.s3, &mut topology.dashboard].into_iter().flatten();
        let services = services.filter(|address| !address.ip().is_unspecified());
        services.chain(monitor.iter_mut().map(|line| &mut line.address)).for_each(|address| address.set_ip(listen));
        self.drop_disk_monitor_addresses();
        self.add_disk_monitor_addresses();
        self.save()
    }

    /// Changes the addresses and ports of a managed host in one write. Unchanged ones need no space on the disk.
    pub(crate) fn set_listeners(&mut self, listeners: &Listeners) -> Result<()> {
        let (ClusterFile { config, local }, monitor) = (&mut self.file, listeners.monitor);
        let managed = local.mode.settings_mut()?;
        let (s3, dashboard) = (Some(listeners.s3), Some(listeners.dashboard));
        let topology = Topology { listen: monitor.ip(), s3, dashboard, ..local.topology.clone() };
        if (&topology, monitor.port()) == (&local.topology, managed.monitor_port) {
            return Ok(());
        }
        managed.monitor_port = monitor.port();
        for line in &mut local.monitor {
            config.monitors.retain(|address| ![line.address, monitor].contains(address));
            config.monitors.push(monitor);
            line.address = monitor;
        }
        self.drop_disk_monitor_addresses();
        self.file.local.topology = topology;
        self.add_disk_monitor_addresses();
        self.save()
    }

    /// Turns a directory of `ika up` into that of a managed host whose daemons have no keys yet.
    pub(crate) fn convert_to_managed(
        &mut self,
        host: &str,
        managed: Managed,
        monitor: (&str, SocketAddr),
    ) -> Result<()> {
        let local = &mut self.file.local;
        local.osd.iter_mut().for_each(|osd| osd.host = None);
        local.topology = Topology { mons: 0, hosts: 1, ..local.topology.clone() };
        local.is_founded = false;
        local.mode = Mode::new_managed(host, managed);
        local.monitor = monitor_lines(Some(monitor));
        self.file.config.monitors = vec![monitor.1];
        self.save()
    }

    pub(crate) fn options(&self) -> &BTreeMap<String, Vec<String>> {
        &self.file.local.options
    }

    /// Replaces the options of these roles or daemons. An empty list removes them.
    pub(crate) fn set_options(&mut self, changes: BTreeMap<String, Vec<String>>) -> Result<()> {
        let mut options = self.options().clone();
        options.extend(changes);
        options.retain(|_, words| !words.is_empty());
        if options == *self.options() {
            return Ok(());
        }
        self.file.local.options = options;
        self.save()
    }

    pub(crate) fn change_config(&mut self, change: impl FnOnce(&mut Config)) -> Result<()> {
        change(&mut self.file.config);
        self.save()
    }

    /// The folder itself.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// How clients connect.
    pub fn config(&self) -> Config {
        Config { folder: self.path.clone(), ..self.file.config.clone() }
    }

    /// The file that clients take by `--config`.
    pub fn config_path(&self) -> PathBuf {
        self.path.join(CLUSTER_FILE)
    }

    /// The folder of a daemon.
    pub fn data_path(&self, daemon: &str) -> PathBuf {
        daemon.strip_prefix("mon.").and_then(|name| self.monitor_directory(name)).unwrap_or(&self.path).join(daemon)
    }

    pub(crate) fn osd_path(&self, osd: OsdId) -> PathBuf {
        self.data_path(&Daemon::osd(osd).name)
    }

    /// The directory that hangs with an OSD's disk: its further directory, or else its data directory.
    pub(crate) fn osd_directory(&self, osd: OsdId) -> PathBuf {
        let further = self.added_osd(osd).and_then(|record| self.directories().get(&record.uuid));
        further.cloned().unwrap_or_else(|| self.osd_path(osd))
    }

    /// An OSD's backing file, or the link to its device.
    pub(crate) fn block_path(&self, osd: OsdId) -> PathBuf {
        self.osd_path(osd).join("block")
    }

    /// [`block_path`](Self::block_path) on the disk that holds the file. It does not access that disk, which may hang.
    pub(crate) fn shown_block_path(&self, osd: OsdId) -> PathBuf {
        let linked = fs::read_link(self.osd_path(osd));
        linked.map_or_else(|_| self.block_path(osd), |directory| self.path.join(directory).join("block"))
    }

    /// Where a daemon's process is written down.
    pub fn run_path(&self, daemon: &str) -> PathBuf {
        // Scripts take each entry of `run` for a daemon of the cluster.
        let is_unlisted = unlisted_agent(self).is_some_and(|agent| agent.name == daemon);
        self.path.join(if is_unlisted { AGENT_DIRECTORY } else { RUN_DIRECTORY }).join(daemon)
    }

    pub(crate) fn socket_path(&self, daemon: &str) -> PathBuf {
        self.config().sockets_directory().join(format!("{daemon}.{}", telemetry::admin::SOCKET_SUFFIX))
    }

    /// A daemon's log.
    pub fn log_path(&self, daemon: &str) -> PathBuf {
        self.path.join(LOG_DIRECTORY).join(format!("{daemon}.log"))
    }

    /// Where the dashboard's first password is written down.
    pub fn dashboard_password_path(&self) -> PathBuf {
        self.path.join(DASHBOARD_PASSWORD)
    }

    /// Writes the dashboard's first password down, for nobody else to read.
    pub fn write_dashboard_password(&self, password: &str) -> Result<()> {
        write_private(&self.path, DASHBOARD_PASSWORD, format!("{password}\n"))
    }

    /// The monitors by name, with their addresses.
    pub fn monitors(&self) -> impl Iterator<Item = (&str, SocketAddr)> {
        self.file.local.monitor.iter().map(|line| (line.name.as_str(), line.address))
    }

    /// How many of what there are.
    pub fn topology(&self) -> Topology {
        self.file.local.topology.clone()
    }

    /// Whether the bootstrap of the cluster is complete.
    pub fn is_founded(&self) -> bool {
        self.file.local.is_founded
    }

    /// Records that the bootstrap of the cluster is complete.
    pub(crate) fn set_founded(&mut self) -> Result<()> {
        self.file.local.is_founded = true;
        self.save()
    }

    /// Writes down more monitors, on free ports.
    pub(crate) fn add_monitors(&mut self, count: u32) -> Result<()> {
        let addresses = choose_free(self.file.local.topology.listen, usize::try_from(count)?)?;
        let known = self.file.local.monitor.len();
        let names = ('a'..='z').map(String::from).skip(known);
        let lines = names.zip(&addresses).map(|(name, address)| MonitorLine { name, address: *address });
        self.file.local.monitor.extend(lines);
        self.file.config.monitors.extend(addresses);
        self.file.local.topology.mons += count;
        self.save()
    }

    /// This host's name, when it joined a cluster that began elsewhere.
    pub fn joined_as(&self) -> Option<&str> {
        match self.mode() {
            Mode::Simulated(_) => None,
            Mode::Joined { host, .. } | Mode::Managed { host, .. } => Some(host),
        }
    }

    /// Moves an OSD's data directory into `removed`, and returns its new path. Returns `None` if there is no directory.
    pub(crate) fn set_aside(&self, osd: OsdId) -> Result<Option<PathBuf>> {
        self.set_aside_daemon(&Daemon::osd(osd).name)
    }

    pub(crate) fn set_aside_daemon(&self, name: &str) -> Result<Option<PathBuf>> {
        set_aside(&self.data_path(name))
    }

    /// The value to which `ika up` lowered the default pool size.
    pub(crate) fn reduced_pool_size(&self) -> Option<u32> {
        self.mode().simulated()?.reduced_pool_size
    }

    pub(crate) fn set_reduced_pool_size(&mut self, size: Option<u32>) -> Result<()> {
        self.file.local.mode.simulated_mut()?.reduced_pool_size = size;
        self.save()
    }

    /// The number of metadata servers, or `None` if it was never chosen.
    pub fn mds_count(&self) -> Option<u8> {
        self.mode().simulated()?.mds
    }

    /// Records the number of metadata servers. A server that is running cannot be dropped.
    pub(crate) fn set_mds_count(&mut self, count: u8) -> Result<()> {
        if self.mds_count() == Some(count) {
            return Ok(());
        }
        for name in ('a'..='z').skip(count.into()).map(|id| format!("mds.{id}")) {
            if RunningProcess::find(&self.run_path(&name))?.is_some() {
                bail!("invalid --mds {count}: {name} is running; stop it with `ika down --only {name}`");
            }
        }
        self.file.local.mode.simulated_mut()?.mds = Some(count);
        self.save()
    }

    /// Writes down another shape.
    pub fn set_topology(&mut self, topology: Topology) -> Result<()> {
        self.file.local.topology = topology;
        self.save()
    }
}

/// Whether the folder held a cluster already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Made {
    /// It did.
    Before,
    /// It was made by this call.
    Now,
}

/// Moves a data directory into `removed` beside it, and returns its new path. Returns `None` if there is no directory.
pub(crate) fn set_aside(data: &Path) -> Result<Option<PathBuf>> {
    let Some(name) = data.file_name().filter(|_| fs::symlink_metadata(data).is_ok()) else { return Ok(None) };
    let removed = data.with_file_name(REMOVED_DIRECTORY);
    let mut names = (1..).map(|number| removed.join(format!("{}-{number}", name.display())));
    let target = names.find(|path| fs::symlink_metadata(path).is_err()).expect("the names never run out");
    let moved = fs::create_dir_all(&removed).and_then(|()| fs::rename(data, &target));
    moved.with_context(|| {
        format!("move {} to {}; unmount it if it is a mount point", data.display(), target.display())
    })?;
    sync_directory(&removed).map(|()| Some(target))
}

fn monitor_lines(monitor: Option<(&str, SocketAddr)>) -> Vec<MonitorLine> {
    monitor.into_iter().map(|(name, address)| MonitorLine { name: name.to_owned(), address }).collect()
}

/// Makes the folder with its parts, unless they are there, and locks it.
fn prepare(path: &Path) -> Result<(PathBuf, File)> {
    fs::create_dir_all(path).with_context(|| format!("create directory {}", path.display()))?;
    let path = path.canonicalize().with_context(|| format!("resolve {}", path.display()))?;
    let lock = lock(&path)?;
    for name in [RUN_DIRECTORY, LOG_DIRECTORY] {
        let folder = path.join(name);
        fs::create_dir_all(&folder).with_context(|| format!("create directory {}", folder.display()))?;
    }
    // The directory may still have the logs of daemons that no longer run here.
    platform::private_file::restrict(&path.join(LOG_DIRECTORY));
    Ok((path, lock))
}

fn read_file(path: &Path) -> Result<Option<ClusterFile>> {
    let name = path.join(CLUSTER_FILE);
    match client::read_text_file(&name) {
        Ok(text) => {
            // The parser's full message quotes the offending line, which may hold the cluster key.
            let refuse = |error: toml::de::Error| {
                let line = error.span().map_or(1, |span| text[..span.start].matches('\n').count() + 1);
                anyhow::anyhow!("invalid {}, line {line}: {}", name.display(), error.message())
            };
            toml::from_str(&text).map(Some).map_err(refuse)
        }
        Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// A folder with other things in it and no cluster file is not ours to fill.
fn refuse_strangers(path: &Path) -> Result<()> {
    let Some(name) = find_foreign_entry(path)? else { return Ok(()) };
    bail!("{} holds `{name}` but no ika.toml; specify an empty or new directory with --data", path.display())
}

/// An entry that neither the file system nor an interrupted first start has left in a directory.
pub(crate) fn find_foreign_entry(path: &Path) -> Result<Option<String>> {
    for entry in fs::read_dir(path).with_context(|| format!("list {}", path.display()))? {
        let name = entry.with_context(|| format!("list {}", path.display()))?.file_name();
        let name = name.to_string_lossy();
        if !precedes_cluster_file(&name) {
            return Ok(Some(name.into_owned()));
        }
    }
    Ok(None)
}

fn new_file(topology: &Topology) -> Result<ClusterFile> {
    let addresses = choose_free(topology.listen, usize::try_from(topology.mons)?)?;
    let letters = ('a'..='z').map(String::from);
    let monitor = letters.zip(&addresses).map(|(name, address)| MonitorLine { name, address: *address }).collect();
    let mode = Mode::Simulated(Simulated { keys: Keys::PerDaemon, mds: None, reduced_pool_size: None });
    Ok(ClusterFile {
        config: Config::new(ClusterId(Uuid::from_random(random_bytes()?)), ClusterKey(random_bytes()?), addresses),
        local: LocalTable { monitor, ..LocalTable::new(mode, topology.clone()) },
    })
}

/// Writes beside and renames, so that a reader never sees half a file. It holds the key: nobody else may read it.
fn write_file(path: &Path, file: &ClusterFile) -> Result<()> {
    let text = toml::to_string(file).context("serialize ika.toml")?;
    write_private(path, CLUSTER_FILE, text)
}

/// The fixed addresses of a managed host. The other daemons use the monitor's IP address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Listeners {
    pub monitor: SocketAddr,
    pub s3: SocketAddr,
    pub dashboard: SocketAddr,
}

pub(crate) fn managed(folder: &Folder) -> Result<Managed> {
    let missing = || format!("{} is not a managed host: its cluster was created by `ika up`", folder.path().display());
    folder.managed().cloned().with_context(missing)
}

#[cfg(test)]
mod tests;
