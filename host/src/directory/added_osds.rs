//! OSDs that are added to an existing cluster: their records, and which devices may become one.
//!
//! An OSD is recorded with a UUID before the monitors allocate its id. A command that is interrupted and repeated
//! therefore receives the same id.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use anyhow::{Result, bail};
use client::PublishedMap;
use platform::random_bytes;
use serde::{Deserialize, Serialize};
use types::{ClusterId, Epoch, OsdId, Uuid};

use crate::system::devices::{Content, Label, check_empty, erase_advice};

/// OSDs on one host.
pub(crate) const OSDS_MAX: u32 = 64;
/// The size that stands for a backing file that grows and shrinks with the data.
pub(crate) const GROWING: u64 = 0;
/// Covers the journal and the spare of an empty growing file.
pub(crate) const GROWING_BYTES_MIN: u64 = 256 << 20;

/// The record of an added OSD in `ika.toml`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedOsd {
    /// Identifies the OSD in the cluster map and in its device label.
    pub uuid: Uuid,
    /// The id, once the monitors have allocated one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<OsdId>,
    /// The CRUSH host, if the cluster directory simulates several hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The OSD that an unfinished `ika disk replace` is replacing with this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<OsdId>,
    /// The storage.
    #[serde(flatten)]
    pub medium: Medium,
}

/// The storage of an OSD.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Medium {
    /// A device, by the path at which its label was last seen.
    Device(PathBuf),
    /// A backing file of this size in the OSD's data directory. With size zero, the file grows with the data.
    SizeBytes(u64),
}

impl Medium {
    /// The path, if this is a device.
    pub fn device(&self) -> Option<&Path> {
        if let Self::Device(device) = self { Some(device) } else { None }
    }

    /// Bytes needed on the file system of the cluster directory.
    pub(crate) fn file_bytes(&self) -> u64 {
        match self {
            Self::Device(_) => 0,
            Self::SizeBytes(GROWING) => GROWING_BYTES_MIN,
            Self::SizeBytes(bytes) => *bytes,
        }
    }

    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Device(device) => format!("the empty device {}", device.display()),
            Self::SizeBytes(GROWING) => "a new file that grows with the data".to_owned(),
            Self::SizeBytes(bytes) => format!("a new file of {} MiB", bytes >> 20),
        }
    }
}

impl AddedOsd {
    /// A record without an id.
    pub(crate) fn new(medium: Medium) -> Result<Self> {
        Ok(Self { uuid: Uuid::from_random(random_bytes()?), id: None, host: None, replaces: None, medium })
    }
}

/// The OSDs that a host should have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WantedOsds {
    /// The existing OSDs; one file-backed OSD on a new host.
    AsBefore,
    /// At least one OSD on each of these devices.
    Devices(Vec<PathBuf>),
    /// This many OSDs; new ones are backed by files.
    Count(u32),
}

/// How many OSDs to add so that a host with `has` OSDs has `wanted`.
pub(crate) fn count_missing(has: u32, wanted: u32) -> Result<u32> {
    if !(1..=OSDS_MAX).contains(&wanted) {
        bail!("invalid number of OSDs {wanted}: expected 1 to {OSDS_MAX} on one host");
    }
    if wanted < has {
        bail!("invalid --osds {wanted}: this host already has {has} OSDs; `ika disk retire` removes one");
    }
    Ok(wanted - has)
}

/// Refuses a device that cannot become a new OSD, and explains what the device holds.
pub(crate) fn check_new_device(
    device: &Path,
    content: &Content,
    cluster: ClusterId,
    map: Option<&PublishedMap>,
) -> Result<()> {
    match content {
        Content::Unlabelled => check_empty(device),
        Content::Partitioned(osds) => bail!("{}", explain_partitions(device, osds, map)),
        Content::Unreadable(cause) => bail!("{cause}"),
        Content::Store(label) if label.cluster != cluster => bail!(
            "{} holds osd.{} of another cluster, {}. If that cluster no longer needs the data, {}",
            device.display(),
            label.osd,
            label.cluster,
            erase_advice(device)
        ),
        Content::Store(label) => bail!("{}", explain_own_disk(device, label, map)),
    }
}

fn explain_partitions(device: &Path, osds: &[Uuid], map: Option<&PublishedMap>) -> String {
    let path = device.display();
    let known = map.iter().flat_map(|map| map.osds.iter()).filter(|(_, state)| osds.contains(&state.uuid.0));
    match known.max_by_key(|(_, state)| state.up_from) {
        Some((osd, state)) if state.up_from == Epoch::ZERO => format!(
            "{path} holds osd.{osd} of this cluster, which has never started. After `ika disk retire {osd}`, {}",
            erase_advice(device)
        ),
        Some((osd, state)) => format!(
            "{path} holds osd.{osd} of host {0}; do not erase it. A reinstalled host gets its OSDs back with \
             `ika join --host {0}` and a token from `ika auth join-token --rejoin {0}`",
            state.host
        ),
        None => format!(
            "{path} has the partitions of an OSD; `ika join` brings it back on a reinstalled host of its cluster. If \
             no cluster needs the data, {}",
            erase_advice(device)
        ),
    }
}

fn explain_own_disk(device: &Path, label: &Label, map: Option<&PublishedMap>) -> String {
    let (path, osd) = (device.display(), label.osd);
    let state = map.map(|map| map.osds.get(&osd).filter(|state| state.uuid.0 == label.uuid));
    match state {
        Some(None) => format!(
            "{path} holds the former osd.{osd} of this cluster, which has been purged. If `ika status` shows all PGs \
             active+clean, the data is not needed and {}",
            erase_advice(device)
        ),
        Some(Some(state)) if state.up => format!("{path} holds osd.{osd} of this cluster, which is running"),
        _ => format!(
            "{path} holds osd.{osd} of this cluster; do not erase it. To bring osd.{osd} back, run `ika join --data \
             DIR` with the cluster directory that has its metadata, DIR/osd.{osd}/db. If that directory is lost, the \
             device alone cannot be read: run `ika disk retire {osd}`, which waits until other OSDs have all replicas"
        ),
    }
}

/// The record of a partitioned OSD: a table `[local.volumes.UUID]` of `ika.toml`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Volumes {
    /// The disk of the metadata partition when it was recorded, unless that is the data disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub db_device: Option<PathBuf>,
    pub db_size_bytes: u64,
    pub encrypted: bool,
    /// Set once the store exists, and before the OSD first starts.
    pub created: bool,
    /// Earlier paths of the data disk. After disks have exchanged names, these lead to the host's other disks.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub former_paths: BTreeSet<PathBuf>,
    /// Set if the OSD is one of several on its disk. Only the creation needs it, so an adopted OSD has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<Share>,
}

/// One of the equal parts of a disk with several OSDs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Share {
    /// Names the disk to the monitors.
    pub device: Uuid,
    pub index: u32,
    pub count: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_count_only_grows_and_is_bounded() {
        let missing = |has, wanted| count_missing(has, wanted).ok();
        assert_eq!((missing(1, 3), missing(2, 2), missing(2, 1)), (Some(2), Some(0), None));
        assert_eq!((missing(0, 64), missing(0, 65), missing(0, 0)), (Some(64), None, None));
    }

    #[test]
    fn erasing_is_not_suggested_for_a_disk_that_the_cluster_may_need() {
        let (own, other) = (ClusterId(Uuid([1; 16])), ClusterId(Uuid([2; 16])));
        let content = Content::Store(Label { cluster: own, osd: OsdId(3), uuid: Uuid([3; 16]), generation: 5 });
        let refusal = |cluster| check_new_device(Path::new("sdb"), &content, cluster, None).unwrap_err().to_string();
        assert!(refusal(own).contains("osd.3 of this cluster") && !refusal(own).contains("dd "), "{}", refusal(own));
        assert!(refusal(other).contains("osd.3 of another cluster"), "{}", refusal(other));
    }

    #[test]
    fn a_record_without_the_optional_fields_is_read() {
        let text = "uuid = \"8f14e45f-ceea-467f-a0e6-d3b0b1a2c3d4\"\nid = 3\ndevice = \"/dev/sdb\"\n";
        let record: AddedOsd = toml::from_str(text).unwrap();
        assert_eq!((record.id, record.medium.device()), (Some(OsdId(3)), Some(Path::new("/dev/sdb"))));
        assert_eq!(toml::to_string(&record).unwrap(), text);
    }
}
