//! Finds the disks that a host's daemons depend on, so that the monitors count the daemons of one disk once.
//!
//! A partition belongs to its disk, a volume or an array to all disks below it, and a loop device to the disks of its
//! file. A file system without a block device counts as a disk.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::ErrorKind,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
};

use nix::sys::stat::{major, minor};
use platform::hangs::in_directory;
use protection::DiskUse;

use crate::directory::{
    folder::Folder,
    labels::{BACKUP_FILE, BACKUPS_DIRECTORY},
    plan::{Daemon, Role, daemons},
};

/// Stacked block devices that are followed, such as dm-crypt on LVM on a partition.
const LAYERS_MAX: usize = 8;
/// The monitor lists the backups that it cannot keep current in this file of its directory.
const BEHIND_FILE: &str = "backups-behind";

/// What tells one disk from another.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Identity {
    /// A block device or a ZFS pool.
    Named(String),
    /// The device number of a file system.
    Anonymous(u64),
}

/// The disks of the daemons. An OSD whose files are missing or do not respond has none.
pub(crate) fn disk_uses(folder: &Folder) -> Vec<DiskUse> {
    // Without the table, btrfs subvolumes and ZFS datasets look like separate file systems.
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let mut disks: BTreeMap<Identity, DiskUse> = BTreeMap::new();
    let disks_below = |directory: &Path, path: &Path| {
        let (path, mounts) = (path.to_owned(), mounts.clone());
        in_directory(directory, move || identify(&path, &mounts, LAYERS_MAX)).unwrap_or_default()
    };
    let mut note = |directory: &Path, path: &Path, daemon: Option<&str>| {
        for identity in disks_below(directory, path) {
            let name = match &identity {
                Identity::Named(name) => name.clone(),
                Identity::Anonymous(_) => path.display().to_string(),
            };
            let disk = disks.entry(identity).or_insert_with(|| DiskUse { path: name, ..DiskUse::default() });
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
            Role::Mon => note(&directory, &data, Some(&daemon.name)),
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

/// The disks below a file or a block device; none if it does not exist.
fn identify(path: &Path, mounts: &str, layers: usize) -> Vec<Identity> {
    let Ok(file) = fs::metadata(path) else { return Vec::new() };
    let number = if file.file_type().is_block_device() { file.rdev() } else { file.dev() };
    let Ok(entry) = fs::canonicalize(format!("/sys/dev/block/{}:{}", major(number), minor(number))) else {
        let pool = path.canonicalize().ok().and_then(|path| pool_of(&path, mounts));
        let device = pool.as_ref().filter(|pool| layers > 0 && pool.starts_with("/dev/"));
        let below = device.map(|device| identify(Path::new(device), "", layers - 1)).filter(|below| !below.is_empty());
        return below.unwrap_or_else(|| vec![pool.map_or(Identity::Anonymous(number), Identity::Named)]);
    };
    let mut identities = Vec::new();
    for disk in whole_disks(entry, layers) {
        if let Some(file) = fs::read_to_string(disk.join("loop/backing_file")).ok().filter(|_| layers > 0) {
            identities.extend(identify(Path::new(file.trim_end()), mounts, layers - 1));
        }
        identities.extend(disk.file_name().map(|name| Identity::Named(format!("/dev/{}", name.to_string_lossy()))));
    }
    identities
}

/// The sysfs directories of the disks below the block device in `entry`.
fn whole_disks(mut entry: PathBuf, layers: usize) -> BTreeSet<PathBuf> {
    if entry.join("partition").exists() {
        entry.pop();
    }
    let below = fs::read_dir(entry.join("slaves")).into_iter().flatten().flatten().filter(|_| layers > 0);
    let below = below.filter_map(|link| link.path().canonicalize().ok());
    let disks: BTreeSet<PathBuf> = below.flat_map(|device| whole_disks(device, layers - 1)).collect();
    if disks.is_empty() { [entry].into() } else { disks }
}

/// The btrfs device or the ZFS pool of a path. Their subvolumes and datasets have device numbers of their own.
fn pool_of(path: &Path, mounts: &str) -> Option<String> {
    let rows = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        Some((fields.next()?, fields.next()?.replace("\\040", " "), fields.next()?))
    });
    match rows.filter(|(_, point, _)| path.starts_with(point)).max_by_key(|(_, point, _)| point.len())? {
        (source, _, "btrfs") => Some(source.to_owned()),
        (source, _, "zfs") => source.split('/').next().map(str::to_owned),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_and_volumes_belong_to_all_disks_below_them() {
        let directory = tempfile::tempdir().unwrap();
        let sysfs = directory.path().canonicalize().unwrap();
        for partition in ["sda/sda1", "sda/sda2", "sdb/sdb1"] {
            fs::create_dir_all(sysfs.join(partition)).unwrap();
            fs::write(sysfs.join(partition).join("partition"), "1").unwrap();
        }
        let stacks =
            [("dm-0", "sda/sda1"), ("dm-0", "sda/sda2"), ("dm-1", "dm-0"), ("md0", "sda/sda1"), ("md0", "sdb/sdb1")];
        for (device, below) in stacks {
            let slaves = sysfs.join(device).join("slaves");
            fs::create_dir_all(&slaves).unwrap();
            std::os::unix::fs::symlink(sysfs.join(below), slaves.join(below.replace('/', "-"))).unwrap();
        }
        for (device, disks) in [("sdb", "sdb"), ("sda/sda2", "sda"), ("dm-1", "sda"), ("md0", "sda sdb")] {
            let expected: BTreeSet<PathBuf> = disks.split(' ').map(|disk| sysfs.join(disk)).collect();
            assert_eq!(whole_disks(sysfs.join(device), LAYERS_MAX), expected, "{device}");
        }
    }

    #[test]
    fn subvolumes_and_datasets_belong_to_their_pool() {
        let mounts = "/dev/sda / btrfs rw 0 0\ntank/a /srv/a\\040b zfs rw 0 0\nnone /srv/c tmpfs rw 0 0\n";
        let pools = ["/srv/d", "/srv/a b/osd", "/srv/c/osd"].map(|path| pool_of(Path::new(path), mounts));
        assert_eq!(pools, [Some("/dev/sda".to_owned()), Some("tank".to_owned()), None]);
    }
}
