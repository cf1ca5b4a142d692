//! Identifies devices by the label in their superblock, because device names can change between boots.
//!
//! Each label is read by a child process (`ika store label`) with a timeout, so a disk that hangs blocks nothing else.
//!
//! An unpartitioned OSD takes the device at its recorded path, even if that is a clone. Its store then refuses a clone
//! that lacks a start or a write which the metadata has recorded. If two devices elsewhere have the label, the OSD does
//! not start until the link `osd.N/block` selects one.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, OpenOptions},
    io::{self, ErrorKind, Read, Write},
    os::unix::fs::{FileTypeExt, OpenOptionsExt},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use platform::hangs::Operation;
use serde::Deserialize;
use serde_json::Value;
use tokio::task::JoinSet;
use types::{ClusterId, OsdId, Uuid};

use super::{partitions::osds_on, tools::signatures};

/// Bytes at the start of a device that must be zero. Partition tables, file systems and volumes have signatures there.
const SIGNATURE_BYTES: usize = 1 << 20;
const BUSY_WAIT_MAX: Duration = Duration::from_secs(5);
const BUSY_RETRY: Duration = Duration::from_millis(50);
/// How long reading a label may take, including the spin-up of a disk.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long erasing a label may take. It includes a flush of the whole device.
const ERASE_TIMEOUT: Duration = Duration::from_secs(60);
/// Labels that are read concurrently.
const PROBES_MAX: usize = 16;
/// The generation of a store that was formatted and never opened.
const GENERATION_UNUSED: u64 = 1;

/// The owner of a store, as `ika store label` prints it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(crate) struct Label {
    #[serde(rename = "ceph_fsid")]
    pub cluster: ClusterId,
    #[serde(rename = "whoami")]
    pub osd: OsdId,
    #[serde(rename = "osd_uuid")]
    pub uuid: Uuid,
    pub generation: u64,
}

impl Label {
    /// Whether no OSD has ever opened the store, which therefore holds no objects.
    pub fn is_unused(&self) -> bool {
        self.generation == GENERATION_UNUSED
    }
}

/// What a device holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Content {
    Store(Label),
    /// Partitions of the OSDs with these UUIDs.
    Partitioned(Vec<Uuid>),
    /// The device is readable, and is either empty or holds something other than a store.
    Unlabelled,
    /// The cause, which names the device.
    Unreadable(String),
}

impl Content {
    /// Whether the device has the label or a partition of this OSD.
    pub fn holds(&self, osd: Uuid) -> bool {
        matches!(self, Self::Partitioned(osds) if osds.contains(&osd))
            || self.label().is_some_and(|label| label.uuid == osd)
    }

    pub fn label(&self) -> Option<&Label> {
        if let Self::Store(label) = self { Some(label) } else { None }
    }
}

/// The contents of the devices that have been probed so far, by canonical path.
#[derive(Debug)]
pub(crate) struct Survey {
    program: PathBuf,
    contents: BTreeMap<PathBuf, Content>,
}

impl Survey {
    pub fn new(program: &Path) -> Self {
        Self { program: program.to_owned(), contents: BTreeMap::new() }
    }

    /// Reads the labels of those devices that have not been probed yet.
    pub async fn probe(&mut self, devices: &[PathBuf]) {
        let unknown: BTreeSet<PathBuf> =
            devices.iter().map(|device| canonical(device)).filter(|path| !self.contents.contains_key(path)).collect();
        for batch in Vec::from_iter(unknown).chunks(PROBES_MAX) {
            let mut probes = JoinSet::new();
            for device in batch {
                let (program, device) = (self.program.clone(), device.clone());
                probes.spawn(async move {
                    let content = read_label(&program, &device).await;
                    (device, content.unwrap_or_else(|error| Content::Unreadable(format!("{error:#}"))))
                });
            }
            self.contents.extend(probes.join_all().await);
        }
    }

    pub async fn content(&mut self, device: &Path) -> Content {
        self.probe(&[device.to_owned()]).await;
        let content = self.contents.get(&canonical(device)).cloned();
        content.unwrap_or_else(|| Content::Unreadable(format!("{} changed while it was probed", device.display())))
    }

    /// The distinct devices among the candidates whose label has this cluster and OSD UUID, each by its first name.
    pub async fn find(&mut self, candidates: &[PathBuf], cluster: ClusterId, uuid: Uuid) -> Vec<PathBuf> {
        self.probe(candidates).await;
        let mut seen = BTreeSet::new();
        let is_match = |device: &&PathBuf| {
            let path = canonical(device);
            let label = self.contents.get(&path).and_then(Content::label);
            label.is_some_and(|label| (label.cluster, label.uuid) == (cluster, uuid)) && seen.insert(path)
        };
        candidates.iter().filter(is_match).cloned().collect()
    }
}

async fn read_label(program: &Path, device: &Path) -> Result<Content> {
    let mut command = tokio::process::Command::new(program);
    command.args(["store", "label", "--format", "json", "--"]).arg(device).stdin(Stdio::null()).kill_on_drop(true);
    let Ok(output) = tokio::time::timeout(PROBE_TIMEOUT, command.output()).await else {
        bail!("{} did not respond within {} s", device.display(), PROBE_TIMEOUT.as_secs());
    };
    let output = output.with_context(|| format!("run {}", program.display()))?;
    if output.status.success() {
        let label = serde_json::from_slice(&output.stdout);
        return label.map(Content::Store).with_context(|| format!("parse the label of {}", device.display()));
    }
    let reply: Value = serde_json::from_slice(&output.stderr).unwrap_or_default();
    match (reply["error"]["kind"].as_str(), reply["error"]["message"].as_str()) {
        (Some("not_found"), _) => {
            let osds = osds_on(device).await?;
            Ok(if osds.is_empty() { Content::Unlabelled } else { Content::Partitioned(osds) })
        }
        (_, Some(message)) => bail!("{message}"),
        _ => bail!("reading the label of {} failed ({})", device.display(), output.status),
    }
}

/// The path without symbolic links, or the path itself if it does not resolve.
pub(crate) fn canonical(device: &Path) -> PathBuf {
    fs::canonicalize(device).unwrap_or_else(|_| device.to_owned())
}

/// Where a disk that was known by this path may be now: every block device if the path is a kernel device name, and
/// none if it is the name of a file.
pub(crate) fn kernel_candidates(former: &Path) -> Vec<PathBuf> {
    let devices = Path::new("/dev");
    let is_block_device = fs::metadata(former).is_ok_and(|file| file.file_type().is_block_device());
    let is_device_name = former.starts_with(devices) && !former.starts_with("/dev/shm");
    if is_block_device || is_device_name { block_devices(Path::new("/sys/class/block"), devices) } else { Vec::new() }
}

/// Lists block devices from sysfs. It omits devices without a medium, and members of another device, such as the paths
/// of a multipath device.
fn block_devices(sysfs: &Path, devices: &Path) -> Vec<PathBuf> {
    let is_usable = |entry: &fs::DirEntry| {
        let has_medium = fs::read_to_string(entry.path().join("size")).is_ok_and(|sectors| sectors.trim() != "0");
        let is_held = fs::read_dir(entry.path().join("holders")).is_ok_and(|mut holders| holders.next().is_some());
        has_medium && !is_held
    };
    // sysfs writes `!` for a `/` in a device name.
    let node = |entry: fs::DirEntry| devices.join(entry.file_name().to_string_lossy().replace('!', "/"));
    let mut found: Vec<PathBuf> =
        fs::read_dir(sysfs).into_iter().flatten().flatten().filter(is_usable).map(node).collect();
    found.sort();
    found
}

/// Opens a device unless it is mounted, part of another device, or open in an OSD. udev locks a device while
/// it probes it, after the device appears and after each write, so a busy device is tried again for a while.
#[expect(clippy::disallowed_methods, reason = "the kernel offers no event for the end of a claim")]
fn open_exclusively(device: &Path) -> Result<File> {
    let open = || -> io::Result<File> {
        let is_block_device = fs::metadata(device)?.file_type().is_block_device();
        let flags = if is_block_device { nix::libc::O_EXCL } else { 0 };
        let file = OpenOptions::new().read(true).write(true).custom_flags(flags).open(device)?;
        file.try_lock()?;
        Ok(file)
    };
    for _ in 0..BUSY_WAIT_MAX.as_millis() / BUSY_RETRY.as_millis() {
        match open() {
            Err(error) if matches!(error.kind(), ErrorKind::ResourceBusy | ErrorKind::WouldBlock) => {
                std::thread::sleep(BUSY_RETRY);
            }
            opened => return opened.with_context(|| format!("open device {}", device.display())),
        }
    }
    bail!("{} is in use: it is mounted, part of another device, or open in another process", device.display())
}

/// Refuses a device that is in use or is not empty. The caller must have checked that the device has no label.
pub(crate) fn check_empty(device: &Path) -> Result<()> {
    let mut start = Vec::with_capacity(SIGNATURE_BYTES);
    let read = open_exclusively(device)?.take(SIGNATURE_BYTES as u64).read_to_end(&mut start);
    read.with_context(|| format!("read device {}", device.display()))?;
    if start.iter().any(|byte| *byte != 0) {
        if start.len() < SIGNATURE_BYTES {
            bail!("{} is a small file with content: expected an empty disk", device.display());
        }
        bail!(
            "{0} is not empty; `wipefs {0}` lists its signatures. If the data is not needed, {1}",
            device.display(),
            erase_advice(device)
        );
    }
    // Some RAID formats have their signature at the end of the disk.
    if let Some(kind) = signatures(device)?.first() {
        bail!(
            "{0} is not empty: it has a {kind} signature. If the data is not needed, `wipefs --all {0}` removes it",
            device.display()
        );
    }
    Ok(())
}

pub(crate) fn erase_advice(device: &Path) -> String {
    format!("`dd if=/dev/zero of={} bs=1M count=1 conv=notrunc,fsync` makes the device usable", device.display())
}

/// Zeroes the start of a device, which destroys the store on it.
pub(crate) fn erase_label(device: &Path) -> Result<()> {
    let mut file = open_exclusively(device)?;
    let erase = move || file.write_all(&vec![0; SIGNATURE_BYTES]).and_then(|()| file.sync_all());
    let erased = Operation::begin(device, ERASE_TIMEOUT, erase)?.finish()?;
    erased.with_context(|| format!("erase the label of {}", device.display()))
}

/// Each device once, by the first of its names.
pub(crate) fn distinct(devices: &[PathBuf]) -> Vec<PathBuf> {
    let mut seen = BTreeSet::new();
    devices.iter().filter(|device| seen.insert(canonical(device))).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_with_data_or_in_use_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let device = directory.path().join("device");
        let mut bytes = vec![0; 2 * SIGNATURE_BYTES];
        bytes[SIGNATURE_BYTES - 1] = 1;
        fs::write(&device, bytes).unwrap();
        assert!(check_empty(&device).unwrap_err().to_string().contains("dd if=/dev/zero"));

        let held = open_exclusively(&device).unwrap();
        assert!(erase_label(&device).unwrap_err().to_string().contains("is in use"));
        drop(held);
        erase_label(&device).unwrap();
        check_empty(&device).unwrap();
        assert_eq!(fs::metadata(&device).unwrap().len(), 2 * SIGNATURE_BYTES as u64);
        assert!(check_empty(&directory.path().join("none")).is_err());
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the lock must outlast the first attempt")]
    fn a_device_that_udev_is_probing_is_awaited() {
        let device = tempfile::NamedTempFile::new().unwrap();
        device.as_file().set_len(2 * SIGNATURE_BYTES as u64).unwrap();
        device.as_file().lock_shared().unwrap();
        std::thread::scope(|scope| {
            let check = scope.spawn(|| check_empty(device.path()));
            std::thread::sleep(4 * BUSY_RETRY);
            device.as_file().unlock().unwrap();
            check.join().unwrap().unwrap();
        });
    }

    #[test]
    fn a_raid_member_with_its_superblock_at_the_end_is_refused() {
        const SIZE: u32 = 64 << 20;
        // An MD 1.0 superblock: magic, major version, its own sector and the checksum.
        let mut words = [0_u32; 64];
        (words[0], words[1], words[36]) = (0xa92b_4efc, 1, (SIZE - 8192) / 512);
        words[54] = words.iter().sum();
        let (device, superblock) = (tempfile::NamedTempFile::new().unwrap(), words.map(u32::to_le_bytes).concat());
        device.as_file().set_len(SIZE.into()).unwrap();
        std::os::unix::fs::FileExt::write_all_at(device.as_file(), &superblock, (SIZE - 8192).into()).unwrap();
        assert!(check_empty(device.path()).unwrap_err().to_string().contains("linux_raid_member"));
    }

    #[test]
    fn the_search_skips_empty_drives_and_members_of_other_devices() {
        let sysfs = tempfile::tempdir().unwrap();
        for (name, sectors) in [("sda", 8), ("sdb", 8), ("sr0", 0), ("dm-0", 8), ("cciss!c0d0", 8)] {
            fs::create_dir_all(sysfs.path().join(name).join("holders")).unwrap();
            fs::write(sysfs.path().join(name).join("size"), format!("{sectors}\n")).unwrap();
        }
        fs::write(sysfs.path().join("sdb/holders/dm-0"), "").unwrap();
        let expected = ["nodes/cciss/c0d0", "nodes/dm-0", "nodes/sda"].map(PathBuf::from);
        assert_eq!(block_devices(sysfs.path(), Path::new("nodes")), expected);
        assert!(kernel_candidates(&sysfs.path().join("disk.img")).is_empty(), "a file is not sought among disks");
    }

    #[test]
    fn a_device_counts_once_under_all_its_names() {
        let directory = tempfile::tempdir().unwrap();
        let (device, link) = (directory.path().join("device"), directory.path().join("by-id"));
        fs::write(&device, "").unwrap();
        std::os::unix::fs::symlink(&device, &link).unwrap();
        assert_eq!(distinct(&[link.clone(), device]), [link]);
    }
}
