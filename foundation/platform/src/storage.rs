//! Finds the disks below a path, and the free space that the path shares with others.
//!
//! A partition belongs to its disk, a volume or an array to all disks below it, and a loop device also to the disks of
//! its file. overlayfs and FUSE are followed to the directory that their mount names, if this process can see it.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
};

use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, statfs};

/// How much the free bytes of one file system can change between two readings.
const FREE_DRIFT_BYTES_MAX: u64 = 64 << 20;
/// Stacked devices and file systems that are followed, such as dm-crypt on LVM on a partition.
const LAYERS_MAX: usize = 8;

/// Something that fails as a whole.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Disk {
    /// A block device or a ZFS pool.
    Named(String),
    /// The device number of a file system in memory.
    Memory(u64),
    /// The device number of a file system that may be on any disk, such as NFS or a container's root.
    Unidentified(u64),
}

/// Equal for paths that allocate from the same free space.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Space(String);

/// What is below a path.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Storage {
    /// The loss of any of these may lose the path's data.
    pub disks: BTreeSet<Disk>,
    /// The file system, or the pool of a subvolume or dataset.
    pub space: Space,
}

/// A reading of the free space that a path allocates from.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct FreeSpace {
    space: Space,
    /// Whether this is an overlayfs whose upper directory is out of sight, as the root of a container.
    hides_file_system: bool,
    total_bytes: u64,
    free_bytes: u64,
}

impl FreeSpace {
    /// It blocks if the path's disk hangs.
    pub fn of(path: &Path) -> io::Result<Self> {
        let (Storage { disks, space }, figures) = (probe(path)?, statfs(path)?);
        let bytes = |blocks: u64| blocks.saturating_mul(u64::try_from(figures.block_size()).unwrap_or(0));
        let is_unidentified = disks.iter().all(|disk| matches!(disk, Disk::Unidentified(_)));
        Ok(Self {
            space,
            hides_file_system: is_unidentified && figures.filesystem_type() == OVERLAYFS_SUPER_MAGIC,
            total_bytes: bytes(figures.blocks()),
            free_bytes: bytes(figures.blocks_available()),
        })
    }

    /// The bytes that a user other than root can allocate.
    pub fn bytes(&self) -> u64 {
        self.free_bytes
    }

    /// Compares two readings of about the same time. overlayfs reports the figures of its upper file system, so they
    /// reveal that a container's root and its volume are on one.
    pub fn is_shared_with(&self, other: &Self) -> bool {
        let has_same_figures =
            self.total_bytes == other.total_bytes && self.free_bytes.abs_diff(other.free_bytes) <= FREE_DRIFT_BYTES_MAX;
        self.space == other.space || ((self.hides_file_system || other.hides_file_system) && has_same_figures)
    }
}

/// Examines a file, a directory or a block device. It blocks if the path's disk hangs.
pub fn probe(path: &Path) -> io::Result<Storage> {
    // Without the table, every file system that has no block device is unidentified.
    let mounts = fs::read("/proc/self/mounts").unwrap_or_default();
    probe_in(path, &String::from_utf8_lossy(&mounts), LAYERS_MAX)
}

fn probe_in(path: &Path, mounts: &str, layers: usize) -> io::Result<Storage> {
    let file = fs::metadata(path)?;
    let number = if file.file_type().is_block_device() { file.rdev() } else { file.dev() };
    if let Ok(entry) = fs::canonicalize(sysfs_link(number)) {
        return Ok(of_devices([entry], Space(number.to_string()), mounts, layers));
    }
    let single = |disk: Disk, space: String| Storage { disks: [disk].into(), space: Space(space) };
    let Some((point, backing)) = mount_of(&path.canonicalize()?, mounts) else {
        return Ok(single(Disk::Unidentified(number), number.to_string()));
    };
    // overlayfs gives its files another device number than its directories.
    let number = fs::metadata(&point).map_or(number, |root| root.dev());
    let found = match backing {
        Backing::Memory => Some(single(Disk::Memory(number), number.to_string())),
        Backing::Zfs(pool) => Some(single(Disk::Named(pool.clone()), pool)),
        Backing::Btrfs(device) => Some(match btrfs_members(&device) {
            Some(members) => of_devices(members, Space(device), mounts, layers),
            None => single(Disk::Named(device.clone()), device),
        }),
        Backing::Directory(below) if layers > 0 => probe_in(&below, mounts, layers - 1).ok(),
        Backing::Directory(_) | Backing::Unknown => None,
    };
    Ok(found.unwrap_or_else(|| single(Disk::Unidentified(number), number.to_string())))
}

/// Splits a device number as Linux encodes it: 12 bits of the major number between the 8 and 12 bits of the minor.
fn sysfs_link(number: u64) -> String {
    format!("/sys/dev/block/{}:{}", (number >> 8) & 0xfff, (number & 0xff) | ((number >> 12) & 0xf_ff00))
}

fn of_devices(entries: impl IntoIterator<Item = PathBuf>, space: Space, mounts: &str, layers: usize) -> Storage {
    let mut disks = BTreeSet::new();
    for disk in entries.into_iter().flat_map(|entry| whole_disks(entry, layers)) {
        if let Some(file) = fs::read_to_string(disk.join("loop/backing_file")).ok().filter(|_| layers > 0)
            && let Ok(below) = probe_in(Path::new(file.trim_end()), mounts, layers - 1)
        {
            disks.extend(below.disks);
        }
        disks.extend(disk.file_name().map(|name| Disk::Named(format!("/dev/{}", name.to_string_lossy()))));
    }
    Storage { disks, space }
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

/// The sysfs directories of all devices of the btrfs file system on `device`. A container may lack the device's node.
fn btrfs_members(device: &str) -> Option<Vec<PathBuf>> {
    let device = fs::canonicalize(device).unwrap_or_else(|_| device.into());
    let name = device.file_name()?;
    let mut lists = fs::read_dir("/sys/fs/btrfs").ok()?.flatten().map(|entry| entry.path().join("devices"));
    let members = fs::read_dir(lists.find(|list| list.join(name).exists())?).ok()?;
    members.map(|link| link.ok()?.path().canonicalize().ok()).collect()
}

/// What the mount table says about a file system whose device number is not that of a block device.
#[derive(Debug, PartialEq, Eq)]
enum Backing {
    Memory,
    Btrfs(String),
    Zfs(String),
    Directory(PathBuf),
    Unknown,
}

/// The mount point of a canonical path, and what is mounted there.
fn mount_of(path: &Path, mounts: &str) -> Option<(String, Backing)> {
    let unescape = |text: &str| text.replace("\\040", " ").replace("\\054", ",").replace("\\134", "\\");
    let rows = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        Some((fields.next()?, unescape(fields.next()?), fields.next()?, fields.next()?))
    });
    let (source, point, kind, options) = rows.filter(|row| path.starts_with(&row.1)).max_by_key(|row| row.1.len())?;
    let directory = |text: Option<&str>| {
        let absolute = text.filter(|text| text.starts_with('/') && *text != "/dev/fuse");
        absolute.map_or(Backing::Unknown, |text| Backing::Directory(unescape(text).into()))
    };
    let backing = match kind {
        "tmpfs" | "ramfs" => Backing::Memory,
        "btrfs" => Backing::Btrfs(unescape(source)),
        "zfs" => Backing::Zfs(source.split('/').next()?.to_owned()),
        "overlay" => directory(options.split(',').find_map(|option| option.strip_prefix("upperdir="))),
        _ if kind.starts_with("fuse") => directory(Some(source)),
        _ => Backing::Unknown,
    };
    Some((point, backing))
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
    fn only_a_hidden_file_system_is_recognized_by_its_figures() {
        let reading = |name: &str, total: u64, free: u64| FreeSpace {
            space: Space(name.to_owned()),
            hides_file_system: name == "root",
            total_bytes: total << 20,
            free_bytes: free << 20,
        };
        let volume = reading("volume", 9000, 5000);
        for (other, expected) in [
            (reading("volume", 9000, 1), true),
            (reading("root", 9000, 5064), true),
            (reading("root", 9000, 5065), false),
            (reading("root", 9001, 5000), false),
            (reading("twin", 9000, 5000), false),
        ] {
            assert_eq!([volume.is_shared_with(&other), other.is_shared_with(&volume)], [expected; 2], "{other:?}");
        }
    }

    #[test]
    fn subvolumes_and_datasets_belong_to_their_pool() {
        let mounts = "/dev/sda / btrfs rw 0 0\ntank/a /srv/a\\040b zfs rw 0 0\nnone /srv/c tmpfs rw 0 0\n";
        let pools = ["/srv/d", "/srv/a b/osd", "/srv/c/osd"].map(|path| mount_of(Path::new(path), mounts).unwrap().1);
        assert_eq!(pools, [Backing::Btrfs("/dev/sda".into()), Backing::Zfs("tank".into()), Backing::Memory]);
        assert_eq!(sysfs_link(0x0011_032c), "/sys/dev/block/259:300");
    }

    #[test]
    fn a_stacked_file_system_is_followed_or_unidentified() {
        // /proc and /sys have no block device on any machine.
        let disks = |row: &str| {
            let mounts = format!("tank/a /sys zfs rw 0 0\n{row} 0 0\n");
            Vec::from_iter(probe_in(Path::new("/proc"), &mounts, LAYERS_MAX).unwrap().disks)
        };
        for row in ["overlay /proc overlay rw,lowerdir=/a,upperdir=/sys,workdir=/b", "/sys /proc fuse.gocryptfs rw"] {
            assert_eq!(disks(row), [Disk::Named("tank".into())], "{row}");
        }
        for row in [
            "overlay /proc overlay upperdir=/outside/of/the/container",
            "overlay /proc overlay upperdir=relative",
            "/proc /proc fuse rw",
            "/dev/fuse /proc fuse rw",
            "server:/sys /proc nfs4 rw",
        ] {
            assert!(matches!(disks(row)[..], [Disk::Unidentified(_)]), "{row}");
        }
    }
}
