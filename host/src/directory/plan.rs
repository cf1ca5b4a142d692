//! The daemons of a cluster directory, and the command line of each.
//!
//! A new kind of daemon needs a [`Role`], an entry in [`daemons`], and its arguments in [`standard_arguments`].

use std::{
    ffi::OsString,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::PathBuf,
};

use platform::hangs::in_directory;
use types::OsdId;

use super::{
    added_osds::{GROWING, Medium},
    contents::SETTINGS_DIRECTORY,
    folder::{Folder, listen_default},
    mode::{HostRole, Keys, Mode},
};

/// The exports that the NFS servers of managed hosts serve.
const NFS_CLUSTER_ID: &str = "main";

/// A kind of daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// A monitor.
    Mon,
    /// An OSD.
    Osd,
    /// A manager.
    Mgr,
    /// An S3 gateway.
    S3,
    /// An NBD server.
    Nbd,
    /// An NFS server.
    Nfs,
    /// A metadata server.
    Mds,
    /// A job worker.
    Job,
    /// The host agent.
    Agent,
}

impl Role {
    /// The subcommand, which is also the prefix of daemon names.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Mon => "mon",
            Self::Osd => "osd",
            Self::Mgr => "mgr",
            Self::S3 => "s3",
            Self::Nbd => "nbd",
            Self::Nfs => "nfs",
            Self::Mds => "mds",
            Self::Job => "job",
            Self::Agent => "host",
        }
    }

    /// Whether a daemon that has its own key authenticates as `client.NAME`.
    pub(crate) fn is_client(self) -> bool {
        matches!(self, Self::S3 | Self::Nbd | Self::Nfs | Self::Job)
    }

    /// Whether the daemon is a client of the cluster. A service has no data directory, starts last and stops first.
    pub(crate) fn is_service(self) -> bool {
        !matches!(self, Self::Mon | Self::Osd | Self::Mgr)
    }
}

/// One daemon of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Daemon {
    /// The kind of daemon.
    pub role: Role,
    /// The full name: `mon.a`, `osd.0`, `mgr.x`, `s3.a`.
    pub name: String,
    /// The part of the name after the dot.
    pub id: String,
}

impl Daemon {
    pub(crate) fn new(role: Role, id: impl Into<String>) -> Self {
        let id = id.into();
        Self { role, name: format!("{}.{id}", role.name()), id }
    }

    pub(crate) fn agent() -> Self {
        Self::new(Role::Agent, "agent")
    }

    /// The id, if the daemon is an OSD.
    pub(crate) fn osd_id(&self) -> Option<OsdId> {
        self.id.parse().ok().map(OsdId).filter(|_| self.role == Role::Osd)
    }

    pub(crate) fn osd(osd: OsdId) -> Self {
        Self::new(Role::Osd, osd.to_string())
    }
}

/// All daemons of this host.
pub(crate) fn daemons(folder: &Folder) -> Vec<Daemon> {
    let mons = folder.all_monitors().map(|(name, _)| Daemon::new(Role::Mon, name));
    let osds = folder.osds().into_iter().map(Daemon::osd);
    match folder.mode() {
        Mode::Simulated(simulated) => {
            let s3 = folder.topology().s3.map(|_| Daemon::new(Role::S3, "a"));
            let nbd = folder.topology().nbd.map(|_| Daemon::new(Role::Nbd, "a"));
            let mds = ('a'..='z').take(simulated.mds.unwrap_or(0).into()).map(|id| Daemon::new(Role::Mds, id));
            mons.chain(osds).chain([Daemon::new(Role::Mgr, "x")]).chain(s3).chain(nbd).chain(mds).collect()
        }
        Mode::Joined { .. } => osds.collect(),
        Mode::Managed { host, settings, .. } => {
            let services = settings.services.iter().filter_map(|role| service(*role, host));
            let services = services.chain(settings.job_worker.then(|| Daemon::new(Role::Job, host)));
            // The agent is first, so that it is stopped before it can restart the others.
            [Daemon::agent()].into_iter().chain(mons).chain(osds).chain(services).collect()
        }
    }
}

/// The agent of a host with restarts off. It is not among [`daemons`], so commands neither list nor count it.
pub(crate) fn unlisted_agent(folder: &Folder) -> Option<Daemon> {
    folder.managed().is_none().then(Daemon::agent)
}

/// The daemon that a managed host runs for a role other than the monitor's.
pub(crate) fn service(role: HostRole, host: &str) -> Option<Daemon> {
    let role = match role {
        HostRole::Mgr => Role::Mgr,
        HostRole::S3 => Role::S3,
        HostRole::Mds => Role::Mds,
        HostRole::Nbd => Role::Nbd,
        HostRole::Nfs => Role::Nfs,
        _ => return None,
    };
    Some(Daemon::new(role, host))
}

/// Where the gateway or the dashboard with this configured address listens. The floating address comes and goes, so only
/// a listener on all addresses can serve it.
pub(crate) fn service_address(folder: &Folder, address: SocketAddr) -> SocketAddr {
    match folder.managed().and_then(|managed| managed.floating_address) {
        None => address,
        Some(_) if address.is_ipv4() => (Ipv4Addr::UNSPECIFIED, address.port()).into(),
        Some(_) => (Ipv6Addr::UNSPECIFIED, address.port()).into(),
    }
}

/// The address that a daemon keeps across restarts, if it has one.
pub(crate) fn fixed_address(folder: &Folder, daemon: &Daemon) -> Option<SocketAddr> {
    let widen = |address| service_address(folder, address);
    match daemon.role {
        Role::Mon => folder.all_monitors().find(|(name, _)| *name == daemon.id).map(|(_, address)| address),
        Role::Osd | Role::Mds | Role::Nfs | Role::Job | Role::Agent => None,
        Role::Mgr => folder.topology().dashboard.map(widen),
        Role::S3 => folder.topology().s3.map(widen),
        Role::Nbd => folder.topology().nbd,
    }
}

fn has_option(folder: &Folder, daemon: &Daemon, name: &str) -> bool {
    options_of(folder, daemon).iter().any(|word| word.split('=').next() == Some(name))
}

fn listen_address(folder: &Folder, daemon: &Daemon) -> Option<IpAddr> {
    let (host, fixed) = (folder.topology().listen, fixed_address(folder, daemon).map(|address| address.ip()));
    match daemon.role {
        Role::Nfs | Role::Job | Role::Agent => None,
        // NBD stays on loopback until the operator has decided how clients are authenticated.
        Role::Nbd => {
            let is_open =
                ["--tls-client-ca", "--allow-unauthenticated"].iter().any(|name| has_option(folder, daemon, name));
            Some(if is_open { host } else { fixed.unwrap_or_else(listen_default) })
        }
        Role::Mon | Role::S3 => Some(fixed.unwrap_or(host)),
        // A manager's address goes into the cluster map, unlike that of its dashboard.
        Role::Mgr | Role::Osd | Role::Mds => Some(host),
    }
}

fn wildcard_address(folder: &Folder, daemon: &Daemon) -> Option<SocketAddr> {
    fixed_address(folder, daemon).filter(|address| address.ip().is_unspecified() && folder.managed().is_some())
}

/// `ROLE VERB` and the options that identify the daemon.
fn arguments_for(folder: &Folder, daemon: &Daemon, verb: &str) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = vec![daemon.role.name().into(), verb.into()];
    let is_confined = folder.keys() == Keys::PerDaemon && verb != "create";
    add(
        &mut arguments,
        "--config",
        if is_confined { daemon_config_path(folder, daemon) } else { folder.config_path() },
    );
    add(&mut arguments, "--id", &daemon.id);
    if !daemon.role.is_service() {
        add(&mut arguments, "--data", folder.data_path(&daemon.name));
    }
    arguments
}

fn add(arguments: &mut Vec<OsString>, option: &str, value: impl Into<OsString>) {
    arguments.extend([option.into(), value.into()]);
}

/// The arguments that run a daemon.
pub(crate) fn run_arguments(folder: &Folder, daemon: &Daemon) -> Vec<OsString> {
    let mut arguments = standard_arguments(folder, daemon);
    let has = |name| has_option(folder, daemon, name);
    // A service that listens on all addresses still publishes one at which other hosts reach it.
    if let Some(address) = wildcard_address(folder, daemon) {
        let own = SocketAddr::new(folder.topology().listen, address.port());
        let scheme = if has("--tls-cert") { "https" } else { "http" };
        match daemon.role {
            Role::S3 if !has("--endpoint") => add(&mut arguments, "--endpoint", format!("{scheme}://{own}")),
            Role::Mgr if !has("--dashboard-listen") => {
                add(&mut arguments, "--dashboard-listen", address.ip().to_string())
            }
            _ => {}
        }
    }
    arguments.extend(options_of(folder, daemon).into_iter().map(OsString::from));
    arguments
}

/// The arguments that run a daemon, without the operator's extra options.
pub(crate) fn standard_arguments(folder: &Folder, daemon: &Daemon) -> Vec<OsString> {
    if daemon.role == Role::Agent {
        return vec!["host".into(), "run".into(), "--data".into(), folder.path().into()];
    }
    let mut arguments = arguments_for(folder, daemon, if daemon.role == Role::Job { "worker" } else { "run" });
    let address = fixed_address(folder, daemon);
    if let Some(listen) = listen_address(folder, daemon) {
        add(&mut arguments, "--listen", listen.to_string());
    }
    if !uses_systemd(folder) {
        add(&mut arguments, "--log", folder.log_path(&daemon.name));
    }
    let port = address.map(|address| address.port().to_string());
    let own_option = match daemon.role {
        Role::Mon if folder.managed().is_some() => address.map(|address| ("--address", address.to_string())),
        Role::Mon | Role::Mds | Role::Job | Role::Agent => None,
        Role::Nfs => {
            arguments.extend([NFS_CLUSTER_ID, "--failover"].map(OsString::from));
            Some(("--data", folder.data_path(&daemon.name).display().to_string()))
        }
        Role::Osd => daemon.id.parse().ok().map(|osd| ("--host", host_of(folder, OsdId(osd)))),
        Role::Mgr => port.map(|port| ("--dashboard-port", port)),
        Role::S3 | Role::Nbd => port.map(|port| ("--port", port)),
    };
    if let Some((option, value)) = own_option {
        add(&mut arguments, option, value);
    }
    if daemon.role == Role::Mon {
        for (_, backups) in folder.backup_directories(&daemon.id) {
            add(&mut arguments, "--backup-to", backups);
        }
        // The store of a lone monitor would otherwise have the only copy of the newest keys.
        let is_alone = folder.config().monitors.len() == 1 && folder.attached_directories().next().is_none();
        if is_alone && folder.managed().is_some() && !uses_systemd(folder) {
            add(&mut arguments, "--backup-to", folder.data_path(&daemon.name));
        }
    }
    arguments
}

/// The arguments that create a monitor. The first monitor bootstraps the cluster, and the others join it.
pub(crate) fn create_mon_arguments(folder: &Folder, mon: &Daemon, bootstraps: bool) -> Vec<OsString> {
    let mut arguments = arguments_for(folder, mon, "create");
    if let Some(address) = fixed_address(folder, mon) {
        add(&mut arguments, "--address", address.to_string());
    }
    arguments.extend((!bootstraps).then(|| "--join".into()));
    arguments
}

/// The arguments that create an OSD.
pub(crate) fn create_osd_arguments(folder: &Folder, osd: OsdId, medium: &Medium) -> Vec<OsString> {
    let mut arguments = arguments_for(folder, &Daemon::osd(osd), "create");
    if let Some(record) = folder.added_osd(osd) {
        add(&mut arguments, "--uuid", record.uuid.to_string());
    }
    if folder.volumes(osd).is_some_and(|(_, volumes)| volumes.db_device.is_some()) {
        arguments.push("--external-journal".into());
    }
    match medium {
        Medium::SizeBytes(GROWING) => arguments.push("--growing".into()),
        Medium::SizeBytes(bytes) => add(&mut arguments, "--size", bytes.to_string()),
        Medium::Device(_) => {}
    }
    arguments
}

/// The CRUSH host of an OSD.
pub(crate) fn host_of(folder: &Folder, osd: OsdId) -> String {
    let real = || nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned();
    folder.joined_as().map(str::to_owned).or_else(|| simulated_host(folder, osd)).unwrap_or_else(real)
}

fn simulates_hosts(folder: &Folder) -> bool {
    let topology = folder.topology();
    folder.joined_as().is_none() && (topology.hosts > 1 || topology.listen.is_loopback())
}

/// The host of an OSD, if the directory simulates hosts. OSDs without a recorded host are assigned round-robin.
pub(crate) fn simulated_host(folder: &Folder, osd: OsdId) -> Option<String> {
    if !simulates_hosts(folder) {
        return None;
    }
    let topology = folder.topology();
    let added = folder.added_osds().iter().zip(topology.osds..).find(|(record, _)| record.id == Some(osd));
    let position = added.map_or(osd.0, |(_, position)| position);
    let recorded = added.and_then(|(record, _)| record.host.clone());
    Some(recorded.unwrap_or_else(|| format!("host{}", position % topology.hosts.max(1))))
}

/// The simulated host for a new OSD: the first of those with the fewest OSDs.
pub(crate) fn least_used_host(folder: &Folder) -> Option<String> {
    let pending = folder.added_osds().iter().filter(|record| record.id.is_none()).map(|record| record.host.clone());
    let used: Vec<String> =
        folder.osds().into_iter().map(|osd| simulated_host(folder, osd)).chain(pending).flatten().collect();
    let hosts = (0..folder.topology().hosts).map(|number| format!("host{number}"));
    hosts.min_by_key(|host| used.iter().filter(|other| *other == host).count()).filter(|_| simulates_hosts(folder))
}

pub(crate) fn is_monitor_created(folder: &Folder, mon: &Daemon) -> bool {
    let identity = folder.data_path(&mon.name).join("monitor.json");
    match folder.monitor_directory(&mon.id) {
        Some(directory) if directory == folder.path() => identity.exists(),
        // No monitor can start in a directory that hangs.
        Some(directory) => in_directory(directory, move || identity.exists()).unwrap_or(false),
        None => false,
    }
}

/// A daemon's own options, or else those of its role.
pub(crate) fn options_of(folder: &Folder, daemon: &Daemon) -> Vec<String> {
    let options = folder.options();
    options.get(&daemon.name).or_else(|| options.get(daemon.role.name())).cloned().unwrap_or_default()
}

pub(crate) fn uses_systemd(folder: &Folder) -> bool {
    folder.managed().is_some_and(|managed| managed.systemd)
}

pub(crate) fn daemon_directory(folder: &Folder, daemon: &Daemon) -> PathBuf {
    folder.path().join(SETTINGS_DIRECTORY).join(&daemon.name)
}

pub(crate) fn daemon_config_path(folder: &Folder, daemon: &Daemon) -> PathBuf {
    daemon_directory(folder, daemon).join("ika.toml")
}
