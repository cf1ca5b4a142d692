//! The cluster directory: its layout, its lock, and the file `ika.toml`.

mod copies;
mod disk_monitors;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    fs::{self, File, OpenOptions},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::mpsc::sync_channel,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use client::{ClusterKey, Config, ErrorKind};
use platform::random_bytes;
use serde::{Deserialize, Serialize};
use types::{ClusterId, OsdId, Uuid};

use super::{
    added_osds::{AddedOsd, Medium, Volumes},
    mode::{Attached, Keys, Managed, Mode, Simulated},
    ownership::check_owner,
    plan::{Daemon, simulated_host, unlisted_agent},
};
use crate::system::{
    files::{sync_directory, write_private},
    port::choose_free,
    process::{RunningProcess, SPARE_PREFIX},
};
pub(crate) use copies::{DEFAULT_ROLES, Overwrite, SavedCopy};
pub(crate) use disk_monitors::DiskMonitors;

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

/// The error of opening a cluster directory that another process has locked.
#[derive(Debug)]
pub(crate) struct Locked(PathBuf);

impl fmt::Display for Locked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is being started or stopped by another process; try again when it has finished", self.0.display())
    }
}

impl std::error::Error for Locked {}

/// The cluster's file.
const CLUSTER_FILE: &str = "ika.toml";

/// Where clients find the administrator's key by themselves.
pub(crate) const ADMIN_KEYRING: &str = "client.admin.keyring";

/// Holds the process record of an agent that restarts no daemons.
pub(crate) const AGENT_DIRECTORY: &str = "agent";

/// How long the lock of a folder is waited for: longer than a killed process takes to end, shorter than patience.
pub(crate) const LOCK_WAIT_MAX: Duration = Duration::from_secs(3);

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

    /// The further directories of a server, by the UUID of their OSD.
    pub(crate) fn directories(&self) -> &BTreeMap<Uuid, PathBuf> {
        &self.mode().further().paths
    }

    /// Those of [`Self::directories`] that this cluster directory may read and write.
    pub(crate) fn attached_directories(&self) -> impl Iterator<Item = (&Uuid, &PathBuf)> {
        let attached = self.mode().further().attached.as_ref();
        let is_attached =
            move |osd: &Uuid| attached.is_none_or(|attached| attached.to == self.path && attached.osds.contains(osd));
        self.directories().iter().filter(move |(osd, _)| is_attached(osd))
    }

    /// The directory of an OSD, if it has one that must not be used.
    pub(crate) fn detached_directory(&self, osd: OsdId) -> Option<&PathBuf> {
        let uuid = &self.added_osd(osd)?.uuid;
        self.directories().get(uuid).filter(|_| !self.attached_directories().any(|(attached, _)| attached == uuid))
    }

    /// Allows the directories of exactly these OSDs to be used.
    pub(crate) fn attach_directories(&mut self, osds: BTreeSet<Uuid>) -> Result<()> {
        let attached = Some(Attached { to: self.path.clone(), osds });
        if self.directories().is_empty() || self.mode().further().attached == attached {
            return Ok(());
        }
        self.file.local.mode.further_mut()?.attached = attached;
        self.save()
    }

    /// Records the directory of an OSD, and the OSD itself if it is new.
    pub(crate) fn put_directory(&mut self, osd: AddedOsd, directory: &Path) -> Result<()> {
        let local = &mut self.file.local;
        match local.mode.further_mut()?.paths.insert(osd.uuid, directory.to_owned()) {
            Some(before) if before == directory => return Ok(()),
            Some(_) => {}
            None => local.osd.push(osd),
        }
        self.save()
    }

    /// Drops the record of a further directory, and that of its OSD unless the OSD has an id.
    pub(crate) fn forget_directory(&mut self, osd: Uuid) -> Result<()> {
        let local = &mut self.file.local;
        local.mode.further_mut()?.paths.remove(&osd);
        local.osd.retain(|record| record.uuid != osd || record.id.is_some());
        self.save()
    }

    /// Grows with each change of the file of a server with several directories.
    pub(crate) fn revision(&self) -> Option<u64> {
        self.mode().further().revision
    }

    /// The OSDs whose loss the operator has accepted. They are never started.
    pub(crate) fn lost_osds(&self) -> &BTreeSet<OsdId> {
        &self.mode().further().lost
    }

    /// Replaces [`Self::lost_osds`], atomically with the record of a new OSD.
    pub(crate) fn set_lost_osds(&mut self, lost: BTreeSet<OsdId>, replacement: Option<AddedOsd>) -> Result<()> {
        self.file.local.mode.further_mut()?.lost = lost;
        self.file.local.osd.extend(replacement);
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

    /// Where a daemon's process is written down.
    pub fn run_path(&self, daemon: &str) -> PathBuf {
        // Scripts take each entry of `run` for a daemon of the cluster.
        let is_unlisted = unlisted_agent(self).is_some_and(|agent| agent.name == daemon);
        self.path.join(if is_unlisted { AGENT_DIRECTORY } else { "run" }).join(daemon)
    }

    pub(crate) fn socket_path(&self, daemon: &str) -> PathBuf {
        self.config().sockets_directory().join(format!("{daemon}.{}", telemetry::admin::SOCKET_SUFFIX))
    }

    /// A daemon's log.
    pub fn log_path(&self, daemon: &str) -> PathBuf {
        self.path.join("log").join(format!("{daemon}.log"))
    }

    /// Where the dashboard's first password is written down.
    pub fn dashboard_password_path(&self) -> PathBuf {
        self.path.join("dashboard-password")
    }

    /// Writes the dashboard's first password down, for nobody else to read.
    pub fn write_dashboard_password(&self, password: &str) -> Result<()> {
        write_private(&self.path, "dashboard-password", format!("{password}\n"))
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

    /// The ids of this host's OSDs. An OSD without an id yet is omitted, and so is one that was accepted as lost.
    pub fn osds(&self) -> Vec<OsdId> {
        let recorded = self.first_osds().chain(self.file.local.osd.iter().filter_map(|osd| osd.id));
        recorded.filter(|osd| !self.lost_osds().contains(osd)).collect()
    }

    fn first_osds(&self) -> impl Iterator<Item = OsdId> {
        (0..self.file.local.topology.osds).map(OsdId).filter(|osd| !self.file.local.retired.contains(osd))
    }

    /// The number of OSDs, including those without an id. An OSD and its replacement count as one.
    pub(crate) fn osd_count(&self) -> u32 {
        let added = self.file.local.osd.iter().filter(|osd| osd.replaces.is_none());
        u32::try_from(self.first_osds().count() + added.count()).expect("a host has few OSDs")
    }

    /// The records of the OSDs that were added after the cluster was created.
    pub(crate) fn added_osds(&self) -> &[AddedOsd] {
        &self.file.local.osd
    }

    pub(crate) fn added_osd(&self, osd: OsdId) -> Option<&AddedOsd> {
        self.file.local.osd.iter().find(|record| record.id == Some(osd))
    }

    pub(crate) fn medium(&self, osd: OsdId) -> Medium {
        let first = Medium::SizeBytes(self.file.local.topology.osd_size_bytes);
        self.added_osd(osd).map_or(first, |record| record.medium.clone())
    }

    /// Records OSDs that are still to be created.
    pub(crate) fn add_osds(&mut self, osds: Vec<AddedOsd>) -> Result<()> {
        // A restart then writes nothing, so it also works on a full file system.
        if osds.is_empty() {
            return Ok(());
        }
        self.file.local.osd.extend(osds);
        self.save()
    }

    /// Adds or replaces the record of an OSD, atomically with that of its volumes.
    pub(crate) fn put_osd(&mut self, record: AddedOsd, volumes: Option<Volumes>) -> Result<()> {
        self.put_osds(vec![(record, volumes)])
    }

    /// Stores all records or none, so that a crash cannot leave a disk with only some of its OSDs.
    pub(crate) fn put_osds(&mut self, osds: Vec<(AddedOsd, Option<Volumes>)>) -> Result<()> {
        let local = &mut self.file.local;
        for (record, volumes) in osds {
            local.volumes.remove(&record.uuid);
            local.volumes.extend(volumes.map(|volumes| (record.uuid, volumes)));
            match local.osd.iter_mut().find(|known| known.uuid == record.uuid) {
                Some(known) => *known = record,
                None => local.osd.push(record),
            }
        }
        self.save()
    }

    /// The UUID under which the monitors know the disk of an OSD, if it was planned with several OSDs.
    pub(crate) fn shared_device(&self, osd: Uuid) -> Option<Uuid> {
        Some(self.volumes_by_uuid(osd)?.share?.device)
    }

    /// The other OSDs that were planned for the disk of an OSD.
    pub(crate) fn sharing_osds(&self, osd: Uuid) -> Vec<Uuid> {
        let (device, others) = (self.shared_device(osd), self.added_osds().iter().map(|other| other.uuid));
        others.filter(|other| *other != osd && device.is_some() && self.shared_device(*other) == device).collect()
    }

    /// The UUID and the volumes of a partitioned OSD.
    pub(crate) fn volumes(&self, osd: OsdId) -> Option<(Uuid, &Volumes)> {
        let uuid = self.added_osd(osd)?.uuid;
        Some((uuid, self.volumes_by_uuid(uuid)?))
    }

    pub(crate) fn volumes_by_uuid(&self, uuid: Uuid) -> Option<&Volumes> {
        self.file.local.volumes.get(&uuid)
    }

    /// Records that a partitioned OSD has its store. Other OSDs have no such record.
    pub(crate) fn set_created(&mut self, osd: OsdId) -> Result<()> {
        let Some((record, (_, volumes))) = self.added_osd(osd).zip(self.volumes(osd)) else { return Ok(()) };
        self.put_osd(record.clone(), Some(Volumes { created: true, ..volumes.clone() }))
    }

    pub(crate) fn change_osd(&mut self, uuid: Uuid, change: impl FnOnce(&mut AddedOsd)) -> Result<()> {
        let record = self.file.local.osd.iter_mut().find(|record| record.uuid == uuid);
        change(record.with_context(|| format!("{CLUSTER_FILE} has no OSD with UUID {uuid}"))?);
        self.save()
    }

    /// Removes the record of an OSD. Its data directory must have been set aside.
    pub(crate) fn remove_osd(&mut self, osd: OsdId) -> Result<()> {
        // A simulated host that is not recorded follows from the position in the list, which is about to change.
        let host = |record: &AddedOsd| record.id.map_or(record.host.clone(), |id| simulated_host(self, id));
        let hosts: Vec<Option<String>> = self.file.local.osd.iter().map(host).collect();
        let is_first = self.first_osds().any(|first| first == osd);
        let local = &mut self.file.local;
        for (record, host) in local.osd.iter_mut().zip(hosts) {
            record.host = host;
            record.replaces = record.replaces.filter(|replaced| *replaced != osd);
        }
        local.osd.retain(|record| record.id != Some(osd));
        local.volumes.retain(|uuid, _| local.osd.iter().any(|record| record.uuid == *uuid));
        local.retired.extend(is_first.then_some(osd));
        if let Mode::Managed { further, .. } = &mut local.mode {
            further.paths.retain(|uuid, _| local.osd.iter().any(|record| record.uuid == *uuid));
            further.lost.remove(&osd);
        }
        self.save()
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
    let removed = data.with_file_name("removed");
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
    for name in ["run", "log"] {
        let folder = path.join(name);
        fs::create_dir_all(&folder).with_context(|| format!("create directory {}", folder.display()))?;
    }
    Ok((path, lock))
}

/// Waits for the lock a little: a process that was killed may still be ending, and so may a child that it was starting.
fn lock(path: &Path) -> Result<File> {
    let name = path.join("lock");
    let file = OpenOptions::new().create(true).truncate(false).write(true).open(&name);
    let file = file.with_context(|| format!("open {}; is the directory writable?", name.display()))?;
    let (locked, waiting) = sync_channel(1);
    std::thread::spawn(move || {
        // A failed send is a waiter that has given up; the file is dropped, and with it the lock.
        drop(locked.send(file.lock().map(|()| file)));
    });
    match waiting.recv_timeout(LOCK_WAIT_MAX) {
        Ok(file) => file.with_context(|| format!("lock {}", name.display())),
        Err(_) => bail!(Locked(path.to_owned())),
    }
}

/// Whether a command is changing the cluster directory. It does not wait, and causes no event for the agent.
pub(crate) fn is_locked(path: &Path) -> bool {
    File::open(path.join("lock")).is_ok_and(|file| matches!(file.try_lock_shared(), Err(fs::TryLockError::WouldBlock)))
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
    let ours = ["run", "log", "lock", "agent.lock", "ika.toml.new", "ika-directory.toml.new", "lost+found"];
    for entry in fs::read_dir(path).with_context(|| format!("list {}", path.display()))? {
        let name = entry.with_context(|| format!("list {}", path.display()))?.file_name();
        let name = name.to_string_lossy();
        let mut known = ours.iter().chain(&copies::MARKERS).chain(&[ADMIN_KEYRING, "client.admin.keyring.new"]);
        // `rm -r DIR/*` leaves the hidden records of stopped daemons.
        if !known.any(|known| *known == name) && !name.starts_with(SPARE_PREFIX) {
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
mod tests {
    use super::*;

    const TOPOLOGY: Topology = Topology {
        mons: 3,
        osds: 3,
        hosts: 3,
        osd_size_bytes: 1 << 30,
        listen: IpAddr::V4(Ipv4Addr::LOCALHOST),
        s3: None,
        nbd: None,
        dashboard: None,
    };

    #[test]
    fn a_directory_with_only_the_records_of_stopped_daemons_is_empty() -> Result<()> {
        let place = tempfile::tempdir()?;
        fs::write(place.path().join(".run.osd.0"), "")?;
        assert_eq!(find_foreign_entry(place.path())?, None);
        fs::write(place.path().join(".profile"), "")?;
        assert_eq!(find_foreign_entry(place.path())?.as_deref(), Some(".profile"));
        Ok(())
    }

    #[test]
    fn a_folder_is_made_once_and_found_again() {
        let place = tempfile::tempdir().expect("a temporary folder");
        let path = place.path().join("cluster");
        let (folder, made) = Folder::open_or_make(&path, &TOPOLOGY).expect("make");
        assert_eq!((made, folder.topology()), (Made::Now, TOPOLOGY));
        let monitors: Vec<_> = folder.monitors().map(|(name, address)| (name.to_owned(), address)).collect();
        assert_eq!(monitors.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["a", "b", "c"]);
        drop(folder);
        let other = Topology { osds: 5, ..TOPOLOGY };
        let (folder, made) = Folder::open_or_make(&path, &other).expect("open");
        assert_eq!((made, folder.topology()), (Made::Before, TOPOLOGY));
        assert_eq!(folder.monitors().map(|(name, address)| (name.to_owned(), address)).collect::<Vec<_>>(), monitors);
    }

    #[test]
    fn a_folder_in_use_and_a_folder_of_others_are_refused() {
        let place = tempfile::tempdir().expect("a temporary folder");
        let path = place.path().join("cluster");
        let held = Folder::open_or_make(&path, &TOPOLOGY).expect("make");
        let error = Folder::open(&path).expect_err("locked");
        assert!(error.to_string().contains("being started or stopped"), "{error:#}");
        drop(held);
        let strange = place.path().join("strange");
        fs::create_dir(&strange).expect("make");
        fs::write(strange.join("thesis.txt"), "years of work").expect("write");
        let error = Folder::open_or_make(&strange, &TOPOLOGY).expect_err("not ours");
        assert!(error.to_string().contains("thesis.txt"), "{error:#}");
        let error = Folder::open(&strange).expect_err("no cluster");
        assert!(error.to_string().contains("holds no cluster"), "{error:#}");
    }

    #[test]
    fn removing_an_osd_keeps_its_data_and_the_hosts_of_the_others() {
        let directory = tempfile::tempdir().unwrap();
        let (mut folder, _) = Folder::open_or_make(directory.path(), &TOPOLOGY).unwrap();
        let added = |id| AddedOsd { id: Some(OsdId(id)), ..AddedOsd::new(Medium::SizeBytes(1)).unwrap() };
        folder.add_osds(vec![added(3), added(7)]).unwrap();
        let host = simulated_host(&folder, OsdId(7));
        fs::create_dir(folder.osd_path(OsdId(1))).unwrap();
        fs::write(folder.block_path(OsdId(1)), "data").unwrap();
        let kept = folder.set_aside(OsdId(1)).unwrap().unwrap();
        assert_eq!(fs::read(kept.join("block")).unwrap(), b"data");
        assert_eq!(folder.set_aside(OsdId(3)).unwrap(), None);
        folder.remove_osd(OsdId(1)).unwrap();
        folder.remove_osd(OsdId(3)).unwrap();
        assert_eq!(crate::directory::plan::least_used_host(&folder).as_deref(), Some("host0"));
        folder.add_osds(vec![added(1)]).unwrap();
        drop(folder);

        let mut folder = Folder::open(directory.path()).unwrap();
        assert_eq!((folder.osds(), folder.osd_count()), ([0, 2, 7, 1].map(OsdId).to_vec(), 4));
        assert_eq!(simulated_host(&folder, OsdId(7)), host);
        folder.remove_osd(OsdId(1)).unwrap();
        assert_eq!((folder.osds(), folder.osd_count()), ([0, 2, 7].map(OsdId).to_vec(), 3));
    }

    #[test]
    fn the_cluster_file_is_read_as_an_editor_saved_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = Folder::open_or_make(directory.path(), &TOPOLOGY).unwrap().0.config_path();
        let text = format!("\u{feff}{}", fs::read_to_string(&path).unwrap().replace('\n', "\r\n"));
        fs::write(&path, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>()).unwrap();
        assert_eq!(Folder::open(directory.path()).unwrap().topology(), TOPOLOGY);
    }

    #[test]
    fn an_interrupted_making_is_completed() {
        let place = tempfile::tempdir().expect("a temporary folder");
        fs::create_dir(place.path().join("run")).expect("make");
        fs::write(place.path().join("ika.toml.new"), "cluster = \"half a fi").expect("write");
        let (_, made) = Folder::open_or_make(place.path(), &TOPOLOGY).expect("make");
        assert_eq!(made, Made::Now);
    }
}
