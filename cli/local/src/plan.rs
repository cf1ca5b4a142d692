//! Which daemons a local cluster has, and the command line of each.

use std::ffi::OsString;

use crate::{AddedOsd, Folder, Medium};

/// What a daemon is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// A monitor.
    Mon,
    /// An OSD.
    Osd,
    /// A manager.
    Mgr,
    /// An S3 gateway.
    S3,
}

/// One daemon of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Daemon {
    /// What it is.
    pub role: Role,
    /// Its full name: `mon.a`, `osd.0`, `mgr.x`, `s3.a`.
    pub name: String,
    /// The part behind the dot.
    pub id: String,
}

impl Daemon {
    fn new(role: Role, id: impl Into<String>) -> Self {
        let word = match role {
            Role::Mon => "mon",
            Role::Osd => "osd",
            Role::Mgr => "mgr",
            Role::S3 => "s3",
        };
        let id = id.into();
        Self { role, name: format!("{word}.{id}"), id }
    }
}

/// All daemons of this host, in the order in which they start.
pub(crate) fn daemons(folder: &Folder) -> Vec<Daemon> {
    let mons = folder.monitors().map(|(name, _)| Daemon::new(Role::Mon, name));
    let osds = folder.osds().into_iter().map(|id| Daemon::new(Role::Osd, id.to_string()));
    // A host that joins brings OSDs alone.
    let mgr = folder.joined_as().is_none().then(|| Daemon::new(Role::Mgr, "x"));
    let s3 = folder.topology().s3.map(|_| Daemon::new(Role::S3, "a"));
    mons.chain(osds).chain(mgr).chain(s3).collect()
}

/// The arguments that run a daemon.
pub(crate) fn run_arguments(folder: &Folder, daemon: &Daemon) -> Vec<OsString> {
    let word = match daemon.role {
        Role::Mon => "mon",
        Role::Osd => "osd",
        Role::Mgr => "mgr",
        Role::S3 => "s3",
    };
    let mut arguments: Vec<OsString> = vec![word.into(), "run".into(), "--config".into()];
    arguments.push(folder.config_path().into());
    arguments.extend(["--id".into(), daemon.id.clone().into()]);
    match folder.topology().s3.filter(|_| daemon.role == Role::S3) {
        // A gateway keeps nothing of its own.
        Some(address) => {
            arguments.extend(["--listen".to_owned(), address.ip().to_string()].map(OsString::from));
            arguments.extend(["--port".to_owned(), address.port().to_string()].map(OsString::from));
        }
        None => {
            arguments.extend(["--data".into(), folder.data_path(&daemon.name).into()]);
            arguments.extend(["--listen".to_owned(), folder.topology().listen.to_string()].map(OsString::from));
        }
    }
    if let Some(address) = folder.topology().dashboard.filter(|_| daemon.role == Role::Mgr) {
        arguments.extend(["--dashboard-port".to_owned(), address.port().to_string()].map(OsString::from));
    }
    arguments.push("--log".into());
    arguments.push(folder.log_path(&daemon.name).into());
    if daemon.role == Role::Osd {
        arguments.extend(host_of(folder, daemon).into_iter().flat_map(|host| ["--host".into(), host.into()]));
    }
    arguments
}

/// The arguments that make a monitor: the first founds the cluster, the others join it.
pub(crate) fn create_mon_arguments(folder: &Folder, mon: &Daemon, founds: bool) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = vec!["mon".into(), "create".into(), "--config".into()];
    arguments.push(folder.config_path().into());
    arguments.extend(["--id".into(), mon.id.clone().into(), "--data".into()]);
    arguments.push(folder.data_path(&mon.name).into());
    arguments.extend((!founds).then(|| "--join".into()));
    arguments
}

/// The OSD's own words in the cluster's file, if it came later than the cluster.
pub(crate) fn addition<'f>(folder: &'f Folder, osd: &Daemon) -> Option<&'f AddedOsd> {
    folder.added_osds().iter().find(|added| added.id.is_some_and(|id| id.to_string() == osd.id))
}

/// The arguments that make an OSD.
pub(crate) fn create_arguments(folder: &Folder, osd: &Daemon) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = vec!["osd".into(), "create".into(), "--config".into()];
    arguments.push(folder.config_path().into());
    arguments.extend(["--id".into(), osd.id.clone().into(), "--data".into()]);
    arguments.push(folder.data_path(&osd.name).into());
    let added = addition(folder, osd);
    if let Some(added) = added {
        arguments.extend(["--uuid".to_owned(), added.uuid.to_string()].map(OsString::from));
    }
    if let Some(size_bytes) = file_bytes(folder, osd) {
        arguments.extend(["--size".to_owned(), size_bytes.to_string()].map(OsString::from));
    }
    arguments
}

/// Bytes of the file that the OSD lives in; nothing for one on a device.
pub(crate) fn file_bytes(folder: &Folder, osd: &Daemon) -> Option<u64> {
    match addition(folder, osd).map(|added| &added.medium) {
        None => Some(folder.topology().osd_size_bytes),
        Some(Medium::SizeBytes(bytes)) => Some(*bytes),
        Some(Medium::Device(_)) => None,
    }
}

/// The host as CRUSH shall know it; nothing where that is this host's own name.
fn host_of(folder: &Folder, osd: &Daemon) -> Option<String> {
    if let Some(host) = folder.joined_as() {
        return Some(host.to_owned());
    }
    let topology = folder.topology();
    if topology.hosts == 1 && !topology.listen.is_loopback() {
        return None;
    }
    // By place and not by number: others may have taken numbers in between.
    let place = folder.osds().iter().position(|id| id.to_string() == osd.id).unwrap_or_default();
    Some(format!("host{}", place % (topology.hosts.max(1) as usize)))
}
