//! The record of the two monitors that a server keeps in further directories (decision 0651).
//!
//! ```text
//! [local.disk_monitors]
//! wanted = true
//! group = "UUID"              the generation of monitors that the two have joined
//! ports = { b = 3301, … }     chosen once, when the server first has three disks
//! directories = { b = "UUID" }  the OSD in whose directory the monitor has its data, as `mon.b`
//! ```

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use anyhow::Result;
use serde::{Deserialize, Serialize};
use types::Uuid;

use super::Folder;
use crate::directory::labels::{BACKUPS_DIRECTORY, STANDBY_DIRECTORY};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DiskMonitors {
    pub wanted: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub ports: BTreeMap<String, u16>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub directories: BTreeMap<String, Uuid>,
}

impl DiskMonitors {
    /// `ika mon rebuild` gives these names to the second and the third address of `ika.toml`.
    pub const NAMES: [&str; 2] = ["b", "c"];

    pub(super) fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}

impl Folder {
    pub(crate) fn disk_monitors(&self) -> &DiskMonitors {
        &self.file.local.disk_monitors
    }

    /// Changes the record, and the monitor addresses of `ika.toml` with it.
    pub(crate) fn change_disk_monitors(&mut self, change: impl FnOnce(&mut DiskMonitors)) -> Result<()> {
        let before = self.disk_monitors().clone();
        change(&mut self.file.local.disk_monitors);
        if *self.disk_monitors() == before {
            return Ok(());
        }
        self.drop_disk_monitor_addresses();
        self.add_disk_monitor_addresses();
        self.save()
    }

    pub(super) fn drop_disk_monitor_addresses(&mut self) {
        let reserved: Vec<SocketAddr> = self.disk_monitor_addresses().map(|(_, address)| address).collect();
        self.file.config.monitors.retain(|address| !reserved.contains(address));
    }

    pub(super) fn add_disk_monitor_addresses(&mut self) {
        let placed: Vec<SocketAddr> = self.placed_disk_monitors().map(|(_, address)| address).collect();
        self.file.config.monitors.extend(placed);
    }

    /// The addresses that are reserved for the two monitors, whether or not they exist.
    pub(crate) fn disk_monitor_addresses(&self) -> impl Iterator<Item = (&str, SocketAddr)> {
        let listen = self.file.local.topology.listen;
        self.disk_monitors().ports.iter().map(move |(name, port)| (name.as_str(), SocketAddr::new(listen, *port)))
    }

    fn placed_disk_monitors(&self) -> impl Iterator<Item = (&str, SocketAddr)> {
        self.disk_monitor_addresses().filter(|(name, _)| self.disk_monitors().directories.contains_key(*name))
    }

    /// [`Self::monitors`], and those in further directories.
    pub(crate) fn all_monitors(&self) -> impl Iterator<Item = (&str, SocketAddr)> {
        self.monitors().chain(self.placed_disk_monitors())
    }

    /// The directory that has a monitor's data. `None` if that directory must not be used.
    pub(crate) fn monitor_directory(&self, name: &str) -> Option<&Path> {
        match self.disk_monitors().directories.get(name).filter(|osd| self.directories().contains_key(osd)) {
            Some(osd) => self.attached_directories().find(|(other, _)| *other == osd).map(|(_, path)| path.as_path()),
            // Also for a further directory that has become the cluster directory.
            None => Some(&self.path),
        }
    }

    /// This cluster directory at a path on another disk, if the server has three disks. It has no `ika.toml`, and must
    /// not be changed.
    pub(crate) fn standby(&self) -> Option<Self> {
        let DiskMonitors { ports, directories, .. } = self.disk_monitors();
        let attached = self.attached_directories().filter(|_| !ports.is_empty());
        // A directory with a monitor is known to be on another disk.
        let (_, directory) =
            attached.min_by_key(|(osd, path)| (!directories.values().any(|own| own == *osd), *path))?;
        let (path, mut file) = (directory.join(STANDBY_DIRECTORY), self.file.clone());
        file.local.mode.further_mut().ok()?.attached.as_mut()?.to.clone_from(&path);
        Some(Self { path, file, _lock: None })
    }

    /// The server's directories, each with the subdirectory in which a monitor keeps a current backup. Any monitor may
    /// reply to a command, so each has its own files.
    pub(crate) fn backup_directories(&self, monitor: &str) -> Vec<(PathBuf, PathBuf)> {
        let ports = &self.disk_monitors().ports;
        let further = self.attached_directories().map(|(_, path)| path);
        let with_backups = |path: &PathBuf| {
            let backups = path.join(BACKUPS_DIRECTORY);
            let is_shared = ports.contains_key(monitor) || *path == self.path;
            (path.clone(), if is_shared { backups.join(format!("mon.{monitor}")) } else { backups })
        };
        further.chain((!ports.is_empty()).then_some(&self.path)).map(with_backups).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_record_keeps_its_text() {
        let text = "wanted = true\ngroup = \"g\"\n\n[ports]\nb = 3301\nc = 3302\n\n[directories]\n\
                    b = \"08080808-0808-0808-0808-080808080808\"\n";
        assert_eq!(toml::to_string(&toml::from_str::<DiskMonitors>(text).unwrap()).unwrap(), text);
    }
}
