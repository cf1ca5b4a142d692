//! Lists a host's disks from sysfs. Only a task of its own reads SMART data, so a disk that hangs does not block the agent.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Result;
use platform::{
    hangs::in_directory,
    storage::{Disk, probe},
};
use telemetry::clock::boot_clock_now;
use tokio::sync::watch;
use types::{OsdId, Time};

use super::duties::Agent;
use crate::{
    cluster::records::Device,
    directory::folder::Folder,
    system::{
        devices::canonical,
        smart::{self, Smart, SmartReading, SmartState},
    },
};

/// Keeps a status below the 64 KiB limit of a `config-key` value.
const DEVICES_MAX: usize = 256;
/// How soon the SMART data of a new disk is read, and how often that of the others.
const NEW_DISKS_INTERVAL: Duration = Duration::from_secs(5);
const SMART_INTERVAL: Duration = Duration::from_secs(600);
/// For the disks below backing files. Some disks take each reading for activity, and those of an idle server should sleep.
const SLEEPING_INTERVAL: Duration = Duration::from_hours(1);

/// The last verdict on each disk, and the worst one on the disks below each backing file.
pub(crate) type Verdicts = BTreeMap<PathBuf, Smart>;

#[derive(Default)]
struct KnownDisk {
    /// When to read it next.
    due: Time,
    verdict: Option<Smart>,
    has_warned: bool,
}

/// Keeps the verdicts on the OSDs' disks current. A disk in standby keeps its last one. It never returns.
pub(super) async fn follow_smart_data(agent: &Agent, verdicts: &watch::Sender<Verdicts>) {
    let mut duty = agent.duty("read SMART data", NEW_DISKS_INTERVAL);
    let mut known = BTreeMap::<_, KnownDisk>::new();
    loop {
        duty.tick().await;
        let Some(folder) = duty.finish(Folder::snapshot(agent.directory())) else { continue };
        let before = verdicts.borrow().clone();
        let disks: BTreeSet<OsdDisk> = folder.osds().into_iter().flat_map(|osd| disks_of(&folder, osd)).collect();
        // The replacement of a disk may have the same path, but is a new device.
        let identify = |disk: &OsdDisk| (fs::metadata(&disk.path).map_or(0, |node| node.ino()), disk.path.clone());
        let present: BTreeSet<(u64, PathBuf)> = disks.iter().map(identify).collect();
        known.retain(|identity, _| present.contains(identity));
        let mut worst = Verdicts::new();
        for disk in &disks {
            let state = known.entry(identify(disk)).or_default();
            if boot_clock_now() >= state.due {
                state.due = boot_clock_now() + if disk.is_below_file() { SLEEPING_INTERVAL } else { SMART_INTERVAL };
                let SmartReading { verdict, obstacle } = duty.finish(smart::read(&disk.path).await).unwrap_or_default();
                if let Some(obstacle) = obstacle.filter(|_| !std::mem::replace(&mut state.has_warned, true)) {
                    tracing::warn!("cannot read the SMART data of {}: {obstacle}", disk.path.display());
                }
                state.verdict = verdict.or(state.verdict.take());
            }
            let is_worse = |verdict: &Smart| worst.get(&disk.listed_as).is_none_or(|other| verdict.state > other.state);
            if let Some(verdict) = state.verdict.clone().filter(is_worse) {
                worst.insert(disk.listed_as.clone(), disk.label(verdict));
            }
        }
        verdicts.send_replace(worst);
        if *verdicts.borrow() != before {
            agent.wake_duties();
        }
    }
}

pub(crate) fn devices(folder: &Folder, verdicts: &Verdicts) -> Vec<Device> {
    let mounts = ["/proc/mounts", "/proc/swaps"].map(|path| fs::read_to_string(path).unwrap_or_default()).join("\n");
    let sysfs = Path::new("/sys/class/block");
    let mut devices = Vec::new();
    for osd in folder.osds() {
        let path = folder.medium(osd).device().map_or_else(|| folder.shown_block_path(osd), canonical);
        let name = path.strip_prefix("/dev").ok().map(|name| name.to_string_lossy().replace('/', "!"));
        let mut device = name.and_then(|name| describe(&sysfs.join(name), &mounts)).unwrap_or_else(|| {
            let file = path.clone();
            let size = move || fs::metadata(file).map_or(0, |file| file.len());
            let mut device = Device::default();
            (device.path, device.size_bytes) = (path, in_directory(&folder.osd_directory(osd), size).unwrap_or(0));
            device
        });
        (device.osd, device.in_use) = (Some(osd), Some(format!("osd.{osd}")));
        devices.push(device);
    }
    let unused: Vec<Device> =
        disks(sysfs, &mounts).into_iter().filter(|disk| devices.iter().all(|used| used.path != disk.path)).collect();
    devices = devices.into_iter().chain(unused).take(DEVICES_MAX).collect();
    devices.iter_mut().for_each(|device| device.smart = verdicts.get(&device.path).cloned());
    devices
}

/// Whole disks with a medium. Virtual devices, such as loop and NBD devices, have no `device` link.
fn disks(sysfs: &Path, mounts: &str) -> Vec<Device> {
    let entries = fs::read_dir(sysfs).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut disks: Vec<Device> =
        entries.filter(|entry| entry.join("device").exists()).filter_map(|entry| describe(&entry, mounts)).collect();
    disks.sort_by(|left, right| left.path.cmp(&right.path));
    disks
}

fn describe(entry: &Path, mounts: &str) -> Option<Device> {
    let read = |name: &str| fs::read_to_string(entry.join(name)).ok().map(|text| text.trim().to_owned());
    let children = |name: &str| fs::read_dir(entry.join(name)).into_iter().flatten().flatten();
    let name = entry.file_name()?.to_string_lossy().replace('!', "/");
    let path = Path::new("/dev").join(&name);
    // sysfs counts 512-byte sectors, whatever the disk's sector size.
    let size_bytes = read("size")?.parse::<u64>().ok().filter(|sectors| *sectors > 0)?.saturating_mul(512);
    // A partition has the queue of its disk.
    let class = read("queue/rotational").or_else(|| read("../queue/rotational")).map(|rotational| match &*rotational {
        "1" => "hdd",
        _ if name.starts_with("nvme") => "nvme",
        _ => "ssd",
    });
    let uses = [
        (mounts.lines().any(|line| line.split_whitespace().next() == path.to_str()), "mounted"),
        (children("holders").next().is_some(), "part of another device"),
        (children(".").any(|child| child.path().join("partition").exists()), "partitions"),
        (read("ro").is_some_and(|flag| flag == "1"), "read-only"),
    ];
    let mut device = Device::default();
    device.in_use = uses.into_iter().find_map(|(applies, reason)| applies.then(|| reason.to_owned()));
    (device.path, device.size_bytes) = (path, size_bytes);
    (device.class, device.model) = (class.map(str::to_owned), read("device/model"));
    Some(device)
}

/// A block device that an OSD depends on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct OsdDisk {
    path: PathBuf,
    /// The disk's row in the list of devices: the disk itself, or the OSD's backing file.
    listed_as: PathBuf,
}

impl OsdDisk {
    fn is_below_file(&self) -> bool {
        self.path != self.listed_as
    }

    /// The row of a backing file does not name the disk, so the cause does.
    fn label(&self, verdict: Smart) -> Smart {
        let name = |cause| if self.is_below_file() { format!("{cause} ({})", self.path.display()) } else { cause };
        Smart::new(verdict.state, verdict.cause.map(name))
    }
}

/// The device of an OSD's data and its DB device, or the disks below its backing file and its database.
fn disks_of(folder: &Folder, osd: OsdId) -> BTreeSet<OsdDisk> {
    let (medium, db_device) = (folder.medium(osd), folder.volumes(osd).and_then(|(_, all)| all.db_device.as_deref()));
    let devices = medium.device().into_iter().chain(db_device).map(canonical);
    let mut disks: BTreeSet<_> = devices.map(|path| OsdDisk { listed_as: path.clone(), path }).collect();
    if medium.device().is_none() && folder.detached_directory(osd).is_none() {
        let files = ["block", "db"].map(|name| folder.osd_path(osd).join(name));
        // Other health checks report a directory that is missing or hangs.
        let below = move || files.iter().flat_map(|file| probe(file)).flat_map(|found| found.disks).collect::<Vec<_>>();
        for disk in in_directory(&folder.osd_directory(osd), below).unwrap_or_default() {
            if let Disk::Named(name) = disk {
                disks.insert(OsdDisk { path: name.into(), listed_as: folder.shown_block_path(osd) });
            }
        }
    }
    disks.retain(|disk| fs::metadata(&disk.path).is_ok_and(|file| file.file_type().is_block_device()));
    disks
}

/// Reads the disks of a cluster directory now. Returns the worst verdict for each OSD that has one.
pub async fn read_smart_data(path: &Path) -> Result<BTreeMap<OsdId, Smart>> {
    let readings = read_smart_data_and_obstacles(path).await?.into_iter();
    Ok(readings.filter_map(|(osd, reading)| Some((osd, reading.verdict?))).collect())
}

/// Reads the disks of a cluster directory now. Returns the worst verdict and an obstacle for each OSD.
#[doc(hidden)]
pub async fn read_smart_data_and_obstacles(path: &Path) -> Result<BTreeMap<OsdId, SmartReading>> {
    let (folder, mut readings) = (Folder::snapshot(path)?, BTreeMap::new());
    for osd in folder.osds() {
        let (mut verdicts, mut obstacle) = (Vec::new(), None);
        for disk in disks_of(&folder, osd) {
            match smart::read(&disk.path).await {
                Ok(reading) => {
                    verdicts.extend(reading.verdict.map(|verdict| disk.label(verdict)));
                    obstacle = obstacle.or(reading.obstacle);
                }
                Err(error) => verdicts.push(Smart::new(SmartState::Warning, Some(format!("{error:#}")))),
            }
        }
        readings.insert(osd, SmartReading { verdict: verdicts.into_iter().max_by_key(|smart| smart.state), obstacle });
    }
    Ok(readings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disks_have_a_class_and_a_use() {
        let sysfs = tempfile::tempdir().unwrap();
        let write = |path: String, text: &str| {
            let path = sysfs.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        for (name, rotational, sectors) in
            [("sda", "1\n", "8"), ("sdb", "0", "8"), ("nvme0n1", "0", "8"), ("sr0", "1", "0")]
        {
            write(format!("{name}/size"), sectors);
            write(format!("{name}/queue/rotational"), rotational);
            write(format!("{name}/device/model"), "M  \n");
        }
        write("sda/sda1/partition".into(), "1");
        write("loop0/size".into(), "8");
        let line = |disk: Device| {
            format!("{} {} {:?} {:?}", disk.path.display(), disk.size_bytes, disk.class.unwrap(), disk.in_use)
        };
        let lines: Vec<String> = disks(sysfs.path(), "/dev/sdb /srv ext4 rw 0 0\n").into_iter().map(line).collect();
        let expected = [
            r#"/dev/nvme0n1 4096 "nvme" None"#,
            r#"/dev/sda 4096 "hdd" Some("partitions")"#,
            r#"/dev/sdb 4096 "ssd" Some("mounted")"#,
        ];
        assert_eq!(lines, expected);
    }
}
