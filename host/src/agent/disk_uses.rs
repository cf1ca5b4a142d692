//! Finds the disks that a host's daemons depend on, so that the monitors count the daemons of one disk once.

use std::{
    collections::BTreeMap,
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use platform::{
    hangs::in_directory,
    storage::{Disk, probe},
};
use protection::DiskUse;

use crate::directory::{
    folder::Folder,
    labels::{BACKUP_FILE, BACKUPS_DIRECTORY},
    plan::{Daemon, Role, daemons},
};

/// The monitor lists the backups that it cannot keep current in this file of its directory.
const BEHIND_FILE: &str = "backups-behind";

/// The disks of the daemons. An OSD whose files are missing or do not respond has none.
pub(crate) fn disk_uses(folder: &Folder) -> Vec<DiskUse> {
    let mut disks: BTreeMap<Disk, DiskUse> = BTreeMap::new();
    let disks_below = |directory: &Path, path: &Path| {
        let path = path.to_owned();
        in_directory(directory, move || probe(&path).map(|found| found.disks).unwrap_or_default()).unwrap_or_default()
    };
    let mut note = |directory: &Path, path: &Path, daemon: Option<&str>| {
        for identity in disks_below(directory, path) {
            let name = match &identity {
                Disk::Named(name) => name.clone(),
                _ => path.display().to_string(),
            };
            let is_unidentified = matches!(identity, Disk::Unidentified(_));
            let disk =
                disks.entry(identity).or_insert_with(|| DiskUse { path: name, is_unidentified, ..DiskUse::default() });
            disk.daemons.extend(daemon.map(str::to_owned));
        }
    };
    // The directories come first, because they are the best names for their file systems.
    note(folder.path(), folder.path(), None);
    folder.attached_directories().for_each(|(_, directory)| note(directory, directory, None));
    for daemon in daemons(folder) {
        let data = folder.data_path(&daemon.name);
        let directory = daemon.osd_id().map_or_else(|| folder.path().to_owned(), |osd| folder.osd_directory(osd));
        match daemon.role {
            Role::Osd => ["block", "db"].iter().for_each(|name| note(&directory, &data.join(name), Some(&daemon.name))),
            Role::Mon => folder
                .monitor_directory(&daemon.id)
                .into_iter()
                .for_each(|directory| note(directory, &data, Some(&daemon.name))),
            // A running service needs none of its files.
            Role::S3 | Role::Mds if folder.all_monitors().count() > 1 => {}
            Role::S3 | Role::Mds => note(&directory, folder.path(), Some(&daemon.name)),
            Role::Mgr | Role::Nbd | Role::Nfs | Role::Job | Role::Agent => {}
        }
    }
    let behind = backups_behind(folder);
    let further = folder.attached_directories().map(|(_, directory)| directory);
    for directory in further.filter(|directory| folder.monitors().next().is_some() && !behind.contains(directory)) {
        for identity in disks_below(directory, &backup_file(directory)) {
            disks.entry(identity).and_modify(|disk| disk.has_backup = true);
        }
    }
    disks.into_values().filter(|disk| !disk.daemons.is_empty()).collect()
}

fn backup_file(directory: &Path) -> PathBuf {
    directory.join(BACKUPS_DIRECTORY).join(BACKUP_FILE)
}

/// The further directories of a server whose backup the host's monitor is not known to keep current.
pub(super) fn backups_behind(folder: &Folder) -> Vec<PathBuf> {
    let Some((monitor, _)) = folder.monitors().next() else { return Vec::new() };
    let listed = fs::read_to_string(folder.data_path(&Daemon::new(Role::Mon, monitor).name).join(BEHIND_FILE));
    let is_behind = |directory: &PathBuf| match &listed {
        Ok(listed) => listed.lines().any(|line| Path::new(line) == backup_file(directory)),
        Err(error) => error.kind() != ErrorKind::NotFound,
    };
    folder.attached_directories().map(|(_, directory)| directory.clone()).filter(is_behind).collect()
}
