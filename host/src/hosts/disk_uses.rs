//! Finds the disks that a host's daemons depend on, so that the monitors count the daemons of one disk once.
//!
//! A partition belongs to its disk, and so does a device-mapper device on a single disk. An array of several disks counts
//! as one disk of its own, and so does a file system without a block device.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
};

use nix::sys::stat::{major, minor};
use protection::DiskUse;

use super::backups::{BACKUP_FILE, BACKUPS_DIRECTORY};
use crate::{
    Folder,
    plan::{Role, daemons},
};

/// Stacked block devices that are followed, such as dm-crypt on LVM on a partition.
const LAYERS_MAX: usize = 8;

/// What tells one disk from another.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Identity {
    /// A block device or a ZFS pool.
    Named(String),
    /// The device number of a file system.
    Anonymous(u64),
}

/// The disks of the daemons. An OSD whose files are missing has none.
pub(super) fn disk_uses(folder: &Folder) -> Vec<DiskUse> {
    // Without the table, btrfs subvolumes and ZFS datasets look like separate file systems.
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let mut disks: BTreeMap<Identity, DiskUse> = BTreeMap::new();
    let mut note = |path: &Path, daemon: Option<&str>| {
        let Some(identity) = identify(path, &mounts) else { return };
        let name = match &identity {
            Identity::Named(name) => name.clone(),
            Identity::Anonymous(_) => path.display().to_string(),
        };
        let disk = disks.entry(identity).or_insert_with(|| DiskUse { path: name, ..DiskUse::default() });
        disk.daemons.extend(daemon.map(str::to_owned));
    };
    // The directories come first, because they are the best names for their file systems.
    note(folder.path(), None);
    folder.attached_directories().for_each(|(_, directory)| note(directory, None));
    for daemon in daemons(folder) {
        let data = folder.data_path(&daemon.name);
        match daemon.role {
            Role::Osd => ["block", "db"].iter().for_each(|name| note(&data.join(name), Some(&daemon.name))),
            Role::Mon => note(&data, Some(&daemon.name)),
            Role::S3 | Role::Mds => note(folder.path(), Some(&daemon.name)),
            Role::Mgr | Role::Nbd | Role::Nfs | Role::Job | Role::Agent => {}
        }
    }
    for (_, directory) in folder.attached_directories().filter(|_| folder.monitors().next().is_some()) {
        let backup = identify(&directory.join(BACKUPS_DIRECTORY).join(BACKUP_FILE), &mounts);
        if let Some(disk) = backup.and_then(|identity| disks.get_mut(&identity)) {
            disk.has_backup = true;
        }
    }
    disks.into_values().filter(|disk| !disk.daemons.is_empty()).collect()
}

fn identify(path: &Path, mounts: &str) -> Option<Identity> {
    let file = fs::metadata(path).ok()?;
    let number = if file.file_type().is_block_device() { file.rdev() } else { file.dev() };
    let of_mount = || {
        let source = pool_of(&path.canonicalize().ok()?, mounts)?;
        let device = fs::metadata(&source).ok().filter(|device| device.file_type().is_block_device());
        device.and_then(|device| disk_name(device.rdev())).or(Some(source))
    };
    Some(disk_name(number).or_else(of_mount).map_or(Identity::Anonymous(number), Identity::Named))
}

fn disk_name(number: u64) -> Option<String> {
    let entry = fs::canonicalize(format!("/sys/dev/block/{}:{}", major(number), minor(number))).ok()?;
    Some(format!("/dev/{}", whole_disk(entry, LAYERS_MAX).file_name()?.to_string_lossy()))
}

/// The sysfs directory of the disk below the block device in `entry`.
fn whole_disk(mut entry: PathBuf, layers: usize) -> PathBuf {
    if entry.join("partition").exists() {
        entry.pop();
    }
    let below = fs::read_dir(entry.join("slaves")).into_iter().flatten().flatten().filter(|_| layers > 0);
    let below = below.filter_map(|link| link.path().canonicalize().ok());
    let mut disks: BTreeSet<PathBuf> = below.map(|device| whole_disk(device, layers - 1)).collect();
    disks.pop_first().filter(|_| disks.is_empty()).unwrap_or(entry)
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
    fn partitions_and_volumes_belong_to_their_disk_and_an_array_is_its_own() {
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
        for (device, disk) in [("sdb", "sdb"), ("sda/sda2", "sda"), ("dm-1", "sda"), ("md0", "md0")] {
            assert_eq!(whole_disk(sysfs.join(device), LAYERS_MAX), sysfs.join(disk), "{device}");
        }
    }

    #[test]
    fn subvolumes_and_datasets_belong_to_their_pool() {
        let mounts = "/dev/sda / btrfs rw 0 0\ntank/a /srv/a\\040b zfs rw 0 0\nnone /srv/c tmpfs rw 0 0\n";
        let pools = ["/srv/d", "/srv/a b/osd", "/srv/c/osd"].map(|path| pool_of(Path::new(path), mounts));
        assert_eq!(pools, [Some("/dev/sda".to_owned()), Some("tank".to_owned()), None]);
    }
}
