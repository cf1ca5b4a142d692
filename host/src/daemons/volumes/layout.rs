//! Chooses where a new OSD keeps its metadata, and checks that it fits. Changes nothing.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};
use nix::unistd::Uid;
use platform::random_bytes;
use types::{OsdId, Uuid};

use super::search::find;
use crate::{
    directory::{
        added_osds::{Medium, Share, Volumes, count_missing},
        folder::Folder,
    },
    system::{
        devices::{canonical, check_empty},
        partitions::{Extent, MIB, Part, allocate, disk_bytes, read_table},
        tools::path_of,
    },
};

/// The smallest metadata partition. A journal takes up to 256 MiB of it. The OSD counts as full when only a reserve for
/// deletions is free there, which grows with the database from 512 MiB to 1,280 MiB.
const DB_BYTES_MIN: u64 = 1 << 30;
/// The percentage of the data disk that the default metadata partition adds to that minimum. It suffices for large
/// objects with dozens of snapshots, but not for a disk full of 4 KiB objects.
const DB_PERCENT: u64 = 2;
/// The smallest data volume: a LUKS header, the journal and some data.
const DATA_BYTES_MIN: u64 = 512 << 20;
/// The smallest disk that is partitioned. It holds both volumes at their default sizes.
const DISK_BYTES_MIN: u64 = 2 << 30;
/// The most OSDs on one disk.
const SHARES_MAX: u32 = 16;

/// How a managed host sets up the disks of new OSDs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StorageOptions {
    /// The absolute path of a disk for the metadata and the journals. Several OSDs can share it.
    pub db_device: Option<PathBuf>,
    /// The size of each metadata partition; by default 1 GiB plus 2% of the OSD's disk.
    pub db_size_bytes: Option<u64>,
    /// Encrypts data and metadata with dm-crypt.
    pub encrypt: bool,
    /// Uses the whole device for data, and keeps the metadata in the cluster directory.
    pub no_partitions: bool,
    /// Divides each disk among this many OSDs; by default one.
    pub osds_per_device: Option<u32>,
}

impl StorageOptions {
    fn needs_partitions(&self) -> bool {
        self.encrypt || self.db_device.is_some() || self.db_size_bytes.is_some() || self.shares_devices()
    }

    pub(crate) fn shares_devices(&self) -> bool {
        self.osds_per_device.is_some_and(|count| count > 1)
    }
}

/// Where a new OSD keeps its metadata.
#[derive(Debug, Clone)]
pub(crate) enum Layout {
    /// In the cluster directory, as the operator expects.
    Directory,
    /// In the cluster directory, for this reason.
    Fallback(&'static str),
    Partitioned(Volumes),
}

impl Layout {
    pub fn volumes(self) -> Option<Volumes> {
        if let Self::Partitioned(volumes) = self { Some(volumes) } else { None }
    }

    /// The storage of the new OSD, for a plan or a progress message.
    pub fn describe(&self, medium: &Medium) -> String {
        let medium = medium.describe();
        match self {
            Self::Directory => medium,
            Self::Fallback(reason) => format!("{medium}, with its metadata in the cluster directory, because {reason}"),
            Self::Partitioned(Volumes { db_device, db_size_bytes, encrypted, share, .. }) => format!(
                "{}{medium}, {}with {} MiB for its metadata{}",
                share.map(|share| format!("part {} of {} of ", share.index + 1, share.count)).unwrap_or_default(),
                if *encrypted { "encrypted, " } else { "" },
                db_size_bytes / MIB,
                db_device.as_ref().map(|disk| format!(" and journal on {}", disk.display())).unwrap_or_default()
            ),
        }
    }
}

/// The medium and the layout of each new OSD. The caller checks that the media are empty.
pub(crate) async fn plan_layouts(
    media: &[Medium],
    options: &StorageOptions,
    is_managed: bool,
) -> Result<Vec<(Medium, Layout)>> {
    let count = options.osds_per_device.unwrap_or(1);
    ensure!((1..=SHARES_MAX).contains(&count), "invalid --osds-per-device {count}: expected 1 to {SHARES_MAX}");
    let mut layouts = Vec::new();
    for medium in media {
        let device = Uuid::from_random(random_bytes()?);
        for index in 0..count {
            let share = options.shares_devices().then_some(Share { device, index, count });
            layouts.push((medium.clone(), plan_layout(medium, options, share, is_managed)?));
            count_missing(0, u32::try_from(layouts.len())?)?;
        }
    }
    if let Some(disk) = options.db_device.as_ref().filter(|_| !media.is_empty()) {
        let is_data_disk = media.iter().filter_map(Medium::device).any(|device| canonical(device) == canonical(disk));
        ensure!(!is_data_disk, "invalid --db-device {}: it is also given as --device", disk.display());
        let mut used = check_db_device(disk).await?;
        for (_, layout) in &layouts {
            if let Layout::Partitioned(volumes) = layout {
                allocate_metadata(disk, &mut used, volumes)?;
            }
        }
    }
    Ok(layouts)
}

fn plan_layout(medium: &Medium, options: &StorageOptions, share: Option<Share>, is_managed: bool) -> Result<Layout> {
    let reason = match medium.device().and_then(|disk| Some((disk, disk_bytes(disk)?))) {
        _ if !is_managed => "the cluster was not created by `ika init`",
        _ if options.no_partitions => "--no-partitions is given",
        None => "it is not a whole disk",
        Some((_, bytes)) if bytes < DISK_BYTES_MIN => "it is smaller than 2 GiB",
        Some(_) if !Uid::effective().is_root() => "only root can partition a disk",
        Some((disk, bytes)) => return plan_volumes(disk, bytes, options, share).map(Layout::Partitioned),
    };
    if options.needs_partitions() {
        bail!("cannot use --encrypt, --db-device, --db-size or --osds-per-device with {}: {reason}", medium.describe());
    }
    Ok(if is_managed && medium.device().is_some() { Layout::Fallback(reason) } else { Layout::Directory })
}

pub(super) fn plan_volumes(disk: &Path, bytes: u64, options: &StorageOptions, share: Option<Share>) -> Result<Volumes> {
    for tool in ["sfdisk", "partx", "mkfs.ext4", "mount"].into_iter().chain(options.encrypt.then_some("cryptsetup")) {
        path_of(tool)?;
    }
    let count = share.map_or(1, |share| share.count);
    let bytes = bytes / u64::from(count);
    ensure!(
        share.is_none() || bytes >= DISK_BYTES_MIN,
        "{} is too small for {count} OSDs: each needs 2 GiB",
        disk.display()
    );
    let size = options.db_size_bytes.unwrap_or(DB_BYTES_MIN + bytes / 100 * DB_PERCENT);
    ensure!(size >= DB_BYTES_MIN, "invalid --db-size of {size} bytes: expected at least 1G");
    let volumes = Volumes {
        db_device: options.db_device.clone(),
        db_size_bytes: size / MIB * MIB,
        encrypted: options.encrypt,
        created: false,
        former_paths: BTreeSet::new(),
        share,
    };
    divide_data_disk(disk, &volumes).map(|_| volumes)
}

/// The partitions of an OSD on its disk, or in its share of the disk.
pub(super) fn divide_data_disk(disk: &Path, volumes: &Volumes) -> Result<Vec<(Part, Extent)>> {
    let bytes = disk_bytes(disk).with_context(|| format!("{} is not a whole disk", disk.display()))?;
    let (index, count) = volumes.share.map_or((0, 1), |share| (share.index, share.count.max(1)));
    let mut rest = (bytes / MIB).saturating_sub(2) / u64::from(count) * MIB;
    let other = |other: u32| Extent { number: 0, start_bytes: MIB + u64::from(other) * rest, size_bytes: rest };
    let (mut used, mut parts): (Vec<_>, _) = ((0..count).filter(|n| *n != index).map(other).collect(), Vec::new());
    if volumes.db_device.is_none() {
        parts.push((Part::Metadata, allocate_metadata(disk, &mut used, volumes)?));
        rest = rest.saturating_sub(volumes.db_size_bytes);
    }
    let data = allocate(&mut used, bytes, rest.max(DATA_BYTES_MIN));
    let data = data.with_context(|| format!("{} has no room for data; use a smaller --db-size", disk.display()))?;
    parts.push((Part::Data, data));
    Ok(parts)
}

/// Refuses a DB device that holds anything but metadata partitions. Returns the extents of those.
pub(super) async fn check_db_device(disk: &Path) -> Result<Vec<Extent>> {
    ensure!(disk_bytes(disk).is_some(), "invalid --db-device {}: expected a whole disk", disk.display());
    let table = read_table(disk).await?;
    if table.is_empty() {
        check_empty(disk)?;
    }
    if let Some(other) = table.iter().find(|partition| !matches!(partition.owner, Some((_, Part::Metadata)))) {
        bail!(
            "invalid --db-device {}: partition {} is not the metadata of an OSD",
            disk.display(),
            other.extent.number
        );
    }
    Ok(table.iter().map(|partition| partition.extent).collect())
}

pub(super) fn allocate_metadata(disk: &Path, used: &mut Vec<Extent>, volumes: &Volumes) -> Result<Extent> {
    disk_bytes(disk).and_then(|bytes| allocate(used, bytes, volumes.db_size_bytes)).with_context(|| {
        let size = volumes.db_size_bytes / MIB;
        format!("{} has no room for a metadata partition of {size} MiB; use a smaller --db-size", disk.display())
    })
}

/// The options for the replacement of `old`, which keeps its encryption, and by default its DB device and its size there.
/// A DB device that is the new disk itself means none.
pub(crate) async fn inherit_options(
    folder: &Folder,
    old: OsdId,
    new: &Medium,
    given: &StorageOptions,
) -> Result<StorageOptions> {
    let mut options = given.clone();
    if let Some((uuid, volumes)) = folder.volumes(old) {
        options.encrypt |= volumes.encrypted;
        if volumes.db_device.is_some() && given.db_device.is_none() && !given.no_partitions {
            let found = find(folder, uuid, Part::Metadata, &[]).await;
            let found = found.with_context(|| format!("find the DB device of osd.{old}; name one with --db-device"))?;
            options.db_device = Some(found.disk);
            options.db_size_bytes.get_or_insert(volumes.db_size_bytes);
        }
    }
    options.db_device.take_if(|disk| Some(canonical(disk)) == new.device().map(canonical));
    Ok(options)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_keeps_its_text() {
        let text = "db_device = \"/dev/nvme0n1\"\ndb_size_bytes = 1073741824\nencrypted = true\ncreated = true\n";
        assert_eq!(toml::to_string(&toml::from_str::<Volumes>(text).unwrap()).unwrap(), text);
    }

    #[test]
    fn the_record_of_a_share_keeps_its_text() {
        let text = "db_size_bytes = 1073741824\nencrypted = false\ncreated = false\n\n[share]\n\
                    device = \"8f14e45f-ceea-467f-a0e6-d3b0b1a2c3d4\"\nindex = 1\ncount = 2\n";
        assert_eq!(toml::to_string(&toml::from_str::<Volumes>(text).unwrap()).unwrap(), text);
    }

    #[test]
    fn what_cannot_be_encrypted_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (medium, plain) = (Medium::Device(file.path().to_owned()), StorageOptions::default());
        assert!(matches!(plan_layout(&medium, &plain, None, true), Ok(Layout::Fallback(_))));
        let encrypted = StorageOptions { encrypt: true, ..plain };
        for (is_managed, reason) in [(true, "not a whole disk"), (false, "ika init")] {
            assert!(plan_layout(&medium, &encrypted, None, is_managed).unwrap_err().to_string().contains(reason));
        }
    }
}
