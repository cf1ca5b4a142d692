//! OSDs that come to a cluster that exists: which are wanted, on what, and their numbers, which only the monitors know.
//!
//! An OSD is written down in the folder before the monitors are asked for its number, by a uuid of its own: whoever is
//! interrupted asks again and gets the same number.

use std::{
    fs::{self, File, OpenOptions},
    io::{ErrorKind, Read},
    os::unix::fs::{FileTypeExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use client::{Cluster, CommandArguments};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use types::{OsdId, Uuid};

use crate::{Folder, folder::random_bytes};

/// OSDs of one host: more than servers have devices.
pub(crate) const OSDS_MAX: u32 = 64;
/// Bytes at the begin of a device that must be empty: there partition tables, file systems and volumes have their marks.
const LOOKED_AT_BYTES: usize = 1 << 20;

/// An OSD that was added to a cluster, as the cluster's file has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedOsd {
    /// By which the monitors know it before it has a number.
    pub uuid: Uuid,
    /// Its number, once the monitors gave one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<OsdId>,
    /// What it stores on.
    #[serde(flatten)]
    pub medium: Medium,
}

/// What an OSD stores on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Medium {
    /// A device, by the name that the operator gave: names like `/dev/disk/by-id/…` outlive a restart, others may not.
    Device(PathBuf),
    /// A file of so many bytes in the OSD's folder.
    SizeBytes(u64),
}

impl AddedOsd {
    /// One that has no number yet.
    pub(crate) fn new(medium: Medium) -> Result<Self> {
        Ok(Self { uuid: Uuid::from_random(random_bytes()?), id: None, medium })
    }
}

/// What an operator wants OSDs on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WantedOsds {
    /// What there is; on a new host one file.
    AsBefore,
    /// At least these devices.
    Devices(Vec<PathBuf>),
    /// So many, the new ones in files.
    Count(u32),
}

/// What is missing of what is wanted.
pub(crate) fn plan_additions(known: &[AddedOsd], wanted: &WantedOsds, size_bytes: u64) -> Result<Vec<Medium>> {
    let has = u32::try_from(known.len()).unwrap_or(u32::MAX);
    let missing = match wanted {
        WantedOsds::Devices(devices) => {
            let mut missing: Vec<Medium> = Vec::new();
            for device in devices {
                let medium = Medium::Device(device.clone());
                let is_known = known.iter().map(|osd| &osd.medium).chain(&missing).any(|other| is_same(other, &medium));
                if !is_known {
                    missing.push(medium);
                }
            }
            missing
        }
        WantedOsds::AsBefore | WantedOsds::Count(_) => {
            let count = if let WantedOsds::Count(count) = wanted { *count } else { has.max(1) };
            if count < has {
                bail!("this host has {has} OSDs, and none is taken away here; --osds {count} is too few");
            }
            (has..count).map(|_| Medium::SizeBytes(size_bytes)).collect()
        }
    };
    let count = known.len() + missing.len();
    if !(1..=OSDS_MAX as usize).contains(&count) {
        bail!("this host would have {count} OSDs; one machine takes 1 to {OSDS_MAX}");
    }
    Ok(missing)
}

/// Two names may lead to one device.
fn is_same(one: &Medium, other: &Medium) -> bool {
    let (Medium::Device(one), Medium::Device(other)) = (one, other) else { return false };
    let target = |path: &PathBuf| fs::canonicalize(path).unwrap_or_else(|_| path.clone());
    one == other || target(one) == target(other)
}

/// Refuses a device that somebody uses, or that holds anything.
pub(crate) fn check_unused(device: &Path) -> Result<()> {
    let open = || -> std::io::Result<File> {
        let is_block_device = fs::metadata(device)?.file_type().is_block_device();
        // The kernel refuses this for block devices that are mounted or part of another one.
        let exclusively = if is_block_device { nix::libc::O_EXCL } else { 0 };
        OpenOptions::new().read(true).write(true).custom_flags(exclusively).open(device)
    };
    let mut file = match open() {
        Err(error) if error.kind() == ErrorKind::ResourceBusy => {
            bail!("{} is in use: it is mounted, or part of another device; `lsblk` shows of which", device.display())
        }
        opened => opened.with_context(|| format!("open the device {}", device.display()))?,
    };
    let mut begin = Vec::with_capacity(LOOKED_AT_BYTES);
    let read = Read::by_ref(&mut file).take(LOOKED_AT_BYTES as u64).read_to_end(&mut begin);
    read.with_context(|| format!("read the device {}", device.display()))?;
    if begin.iter().any(|byte| *byte != 0) {
        bail!(
            "{0} holds data; if nobody needs it, `dd if=/dev/zero of={0} bs=1M count=1` lets it be used",
            device.display()
        );
    }
    Ok(())
}

/// Asks the monitors for the numbers that are missing.
pub(crate) async fn provide_numbers(folder: &mut Folder, cluster: &Cluster) -> Result<()> {
    let missing: Vec<Uuid> = folder.added_osds().iter().filter(|osd| osd.id.is_none()).map(|osd| osd.uuid).collect();
    for uuid in missing {
        let arguments = CommandArguments::from([("uuid".to_owned(), uuid.to_string())]);
        let answer = cluster.command("osd new", arguments, Vec::new()).await.context("get a number for a new OSD")?;
        let answer: Value = serde_json::from_slice(&answer.output).context("understand the number of a new OSD")?;
        let id =
            answer["osdid"].as_u64().and_then(|id| u32::try_from(id).ok()).context("the monitors gave no number")?;
        folder.set_osd_number(uuid, OsdId(id))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn osd(medium: Medium) -> AddedOsd {
        AddedOsd::new(medium).expect("randomness")
    }

    #[test]
    fn nothing_is_made_twice() {
        let count = |known: &[AddedOsd], wanted| plan_additions(known, &wanted, 7).map(|missing| missing.len()).ok();
        let file = || osd(Medium::SizeBytes(7));
        assert_eq!(count(&[], WantedOsds::AsBefore), Some(1), "a new host has one");
        assert_eq!(count(&[file(), file()], WantedOsds::AsBefore), Some(0));
        assert_eq!(count(&[file()], WantedOsds::Count(3)), Some(2));
        assert_eq!(count(&[file(), file()], WantedOsds::Count(1)), None, "none is taken away");
        assert_eq!((count(&[], WantedOsds::Count(64)), count(&[], WantedOsds::Count(65))), (Some(64), None));
        assert_eq!(count(&[], WantedOsds::Count(0)), None);
    }

    #[test]
    fn a_device_is_known_by_each_of_its_names() {
        let place = tempfile::tempdir().expect("a temporary folder");
        let (device, link) = (place.path().join("device"), place.path().join("by-id"));
        fs::write(&device, "").expect("write");
        std::os::unix::fs::symlink(&device, &link).expect("link");
        let wanted = WantedOsds::Devices(vec![link.clone(), device.clone()]);
        let first = plan_additions(&[], &wanted, 7).expect("a plan");
        assert_eq!(first, [Medium::Device(link)]);
        let known: Vec<AddedOsd> = first.into_iter().map(osd).collect();
        assert_eq!(plan_additions(&known, &wanted, 7).expect("a plan"), []);
    }

    #[test]
    fn a_device_with_data_is_refused() {
        let place = tempfile::tempdir().expect("a temporary folder");
        let device = place.path().join("device");
        fs::write(&device, vec![0; 2 * LOOKED_AT_BYTES]).expect("write");
        check_unused(&device).expect("it is empty");
        let mut bytes = vec![0; 2 * LOOKED_AT_BYTES];
        bytes[LOOKED_AT_BYTES - 1] = 1;
        fs::write(&device, bytes).expect("write");
        let refused = check_unused(&device).expect_err("it holds data");
        assert!(refused.to_string().contains("dd if=/dev/zero"), "{refused:#}");
        assert!(check_unused(&place.path().join("none")).is_err());
    }
}
