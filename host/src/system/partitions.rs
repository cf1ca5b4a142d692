//! The GPT partitions of OSDs: reads and changes partition tables with `sfdisk`, and tells the kernel with `partx`.
//!
//! | Field | Data partition | Metadata partition |
//! | --- | --- | --- |
//! | Type | [`DATA_TYPE`] or [`ENCRYPTED_DATA_TYPE`] | [`METADATA_TYPE`] |
//! | Name | The OSD's UUID | The OSD's UUID |
//! | UUID | The OSD's UUID | The OSD's UUID with its last byte inverted |
//!
//! The types are the format's version: another layout gets other types.

use std::{
    fmt, fs,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use nix::sys::stat::{major, minor};
use serde::Deserialize;
use types::Uuid;

use super::{
    devices::{PROBE_TIMEOUT, canonical, erase_label},
    tools::{Tool, path_of, settle},
};

const DATA_TYPE: &str = "7C1A9E52-6B0D-4F38-A4D1-696B61010001";
const ENCRYPTED_DATA_TYPE: &str = "7C1A9E52-6B0D-4F38-A4D1-696B61010002";
const METADATA_TYPE: &str = "7C1A9E52-6B0D-4F38-A4D1-696B61010003";
/// Partitions start and end at multiples of this. The first and the last MiB of a disk hold the table.
pub(crate) const MIB: u64 = 1 << 20;
/// sysfs counts in this unit, whatever the disk's sector size.
const SYSFS_SECTOR_BYTES: u64 = 512;
/// Other partitions of a DB device are in use, so the kernel cannot read the whole table again.
const CHANGE_TABLE: &str = "sfdisk --quiet --lock --no-reread --no-tell-kernel";

/// One of the two volumes of an OSD.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    Data,
    Metadata,
}

impl Part {
    pub const BOTH: [Self; 2] = [Self::Data, Self::Metadata];

    pub fn partition_uuid(self, mut osd: Uuid) -> Uuid {
        if self == Self::Metadata {
            osd.0[15] ^= 0xff;
        }
        osd
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Data { "data" } else { "metadata" })
    }
}

/// An entry of a partition table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Partition {
    pub disk: PathBuf,
    pub(crate) extent: Extent,
    /// The OSD's UUID; `None` for a foreign partition.
    pub(crate) owner: Option<(Uuid, Part)>,
    /// Set on a data partition if both volumes of its OSD are encrypted.
    pub(crate) encrypted: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Extent {
    pub number: u64,
    pub start_bytes: u64,
    pub size_bytes: u64,
}

/// The sysfs directory of a block device.
pub(crate) fn sysfs_of(device: &Path) -> Option<PathBuf> {
    let number = fs::metadata(device).ok().filter(|file| file.file_type().is_block_device())?.rdev();
    fs::canonicalize(format!("/sys/dev/block/{}:{}", major(number), minor(number))).ok()
}

/// The device node of a sysfs directory.
pub(crate) fn node_of(sysfs: &Path) -> PathBuf {
    Path::new("/dev").join(sysfs.file_name().unwrap_or_default().to_string_lossy().replace('!', "/"))
}

fn read_number(sysfs: &Path, name: &str) -> Option<u64> {
    fs::read_to_string(sysfs.join(name)).ok()?.trim().parse().ok()
}

/// The size of a whole disk. `None` for what cannot have partitions: a file, a partition or a device-mapper device.
pub(crate) fn disk_bytes(device: &Path) -> Option<u64> {
    let sysfs = sysfs_of(device).filter(|sysfs| read_number(sysfs, "ext_range").is_some_and(|minors| minors > 1))?;
    read_number(&sysfs, "size").filter(|sectors| *sectors > 0).map(|sectors| sectors * SYSFS_SECTOR_BYTES)
}

/// The partitions in a disk's table; none if the path is not a disk or the disk has no table.
pub(crate) async fn read_table(disk: &Path) -> Result<Vec<Partition>> {
    if disk_bytes(disk).is_none() {
        return Ok(Vec::new());
    }
    let read = tokio::time::timeout(PROBE_TIMEOUT, Tool::new("sfdisk --json")?.arg(canonical(disk)).exchange("")).await;
    match read.with_context(|| format!("{} does not respond", disk.display()))? {
        // sfdisk exits with 1 after every failure. `Tool` selects the C locale.
        Err(error) if error.to_string().contains("does not contain a recognized partition table") => Ok(Vec::new()),
        json => decode_table(disk, &json?).with_context(|| format!("parse the partitions of {}", disk.display())),
    }
}

fn decode_table(disk: &Path, json: &[u8]) -> Result<Vec<Partition>> {
    #[derive(Deserialize)]
    struct Output {
        partitiontable: Table,
    }
    #[derive(Deserialize)]
    struct Table {
        sectorsize: u64,
        #[serde(default)]
        partitions: Vec<Entry>,
    }
    #[derive(Deserialize)]
    struct Entry {
        node: String,
        start: u64,
        size: u64,
        r#type: String,
        name: Option<String>,
    }
    // Notes about a table that needs repair may precede the JSON.
    let json = &json[json.iter().position(|byte| *byte == b'{').unwrap_or(0)..];
    let Table { sectorsize, partitions } = serde_json::from_slice::<Output>(json)?.partitiontable;
    let decode = |entry: Entry| {
        let part = match entry.r#type.as_str() {
            DATA_TYPE | ENCRYPTED_DATA_TYPE => Some(Part::Data),
            METADATA_TYPE => Some(Part::Metadata),
            _ => None,
        };
        let extent = Extent {
            number: entry.node.rsplit(|character: char| !character.is_ascii_digit()).next().unwrap_or("").parse()?,
            start_bytes: entry.start.saturating_mul(sectorsize),
            size_bytes: entry.size.saturating_mul(sectorsize),
        };
        let owner = entry.name.and_then(|name| name.parse().ok()).zip(part);
        Ok(Partition { disk: disk.to_owned(), extent, owner, encrypted: entry.r#type == ENCRYPTED_DATA_TYPE })
    };
    partitions.into_iter().map(decode).collect()
}

/// The UUIDs of the OSDs that have a partition on this device. A host without `sfdisk` sees none.
pub(crate) async fn osds_on(device: &Path) -> Result<Vec<Uuid>> {
    let table = if path_of("sfdisk").is_ok() { read_table(device).await? } else { Vec::new() };
    let mut osds: Vec<Uuid> = table.iter().filter_map(|partition| Some(partition.owner?.0)).collect();
    osds.dedup();
    Ok(osds)
}

/// Finds the first gap of this size between the `used` extents of a disk, and adds it to them.
pub(crate) fn allocate(used: &mut Vec<Extent>, disk_bytes: u64, size_bytes: u64) -> Option<Extent> {
    used.sort_by_key(|extent| extent.start_bytes);
    let mut start_bytes = MIB;
    for extent in used.iter() {
        if start_bytes.checked_add(size_bytes)? > extent.start_bytes {
            let end = extent.start_bytes.checked_add(extent.size_bytes)?;
            start_bytes = start_bytes.max(end.checked_next_multiple_of(MIB)?);
        }
    }
    let number = (1..).find(|number| used.iter().all(|extent| extent.number != *number))?;
    let fits = start_bytes.checked_add(size_bytes)? <= disk_bytes.saturating_sub(MIB);
    fits.then_some(Extent { number, start_bytes, size_bytes }).inspect(|extent| used.push(*extent))
}

/// The line of an `sfdisk` script that creates a partition.
pub(crate) fn encode_entry(osd: Uuid, part: Part, encrypted: bool, extent: Extent) -> String {
    let kind = match part {
        Part::Data if encrypted => ENCRYPTED_DATA_TYPE,
        Part::Data => DATA_TYPE,
        Part::Metadata => METADATA_TYPE,
    };
    let (start, size, uuid) = (extent.start_bytes / MIB, extent.size_bytes / MIB, part.partition_uuid(osd));
    format!("start={start}MiB, size={size}MiB, type={kind}, uuid={uuid}, name=\"{osd}\"\n")
}

/// Adds partitions to a disk's table, which is created if the disk has no partitions.
pub(crate) async fn add_entries(disk: &Path, entries: &str) -> Result<()> {
    let mode = if read_table(disk).await?.is_empty() { "--label=gpt" } else { "--append" };
    Tool::new(CHANGE_TABLE)?.arg(mode).arg(canonical(disk)).exchange(entries).await?;
    settle().await
}

/// The partitions that the kernel has for a disk, with their device nodes. They may differ from the table.
fn kernel_partitions(disk: &Path) -> Vec<(Extent, PathBuf)> {
    let describe = |sysfs: PathBuf| {
        let bytes = |name| read_number(&sysfs, name).map(|sectors| sectors * SYSFS_SECTOR_BYTES);
        let number = read_number(&sysfs, "partition")?;
        Some((Extent { number, start_bytes: bytes("start")?, size_bytes: bytes("size")? }, node_of(&sysfs)))
    };
    let entries = sysfs_of(disk).into_iter().flat_map(fs::read_dir).flatten().flatten();
    entries.filter_map(|entry| describe(entry.path())).collect()
}

/// Makes the kernel's partitions of a disk match the table.
async fn update_kernel(disk: &Path) -> Result<()> {
    settle().await?;
    let table: Vec<Extent> = read_table(disk).await?.iter().map(|partition| partition.extent).collect();
    let known: Vec<Extent> = kernel_partitions(disk).into_iter().map(|(extent, _)| extent).collect();
    for (verb, these, those) in [("delete", &known, &table), ("add", &table, &known)] {
        for extent in these.iter().filter(|extent| !those.contains(extent)) {
            Tool::new(&format!("partx --{verb} --nr {}", extent.number))?.arg(canonical(disk)).run().await?;
        }
    }
    settle().await
}

impl Partition {
    /// The device node that covers exactly this partition.
    pub(crate) async fn node(&self) -> Result<PathBuf> {
        let find = || kernel_partitions(&self.disk).into_iter().find(|(extent, _)| *extent == self.extent);
        if find().is_none() {
            update_kernel(&self.disk).await?;
        }
        let missing = || format!("partition {} of {} has no device node", self.extent.number, self.disk.display());
        find().map(|(_, node)| node).filter(|node| node.exists()).with_context(missing)
    }

    /// Zeroes the partition's start and deletes the partition. The last partition leaves an empty disk.
    pub(crate) async fn delete(&self) -> Result<()> {
        let disk = canonical(&self.disk);
        erase_label(&self.node().await?)?;
        settle().await?;
        Tool::new(CHANGE_TABLE)?.arg("--delete").arg(&disk).arg(self.extent.number.to_string()).run().await?;
        update_kernel(&disk).await?;
        if read_table(&disk).await?.is_empty() {
            erase_label(&disk)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_keeps_its_types_and_names() {
        let osd: Uuid = "8f14e45f-ceea-467f-a0e6-d3b0b1a2c3d4".parse().unwrap();
        let extent = Extent { number: 12, start_bytes: MIB, size_bytes: 2 * MIB };
        for (part, encrypted, kind, last) in
            [(Part::Data, false, 1, "d4"), (Part::Data, true, 2, "d4"), (Part::Metadata, false, 3, "2b")]
        {
            let kind = format!("7C1A9E52-6B0D-4F38-A4D1-696B6101000{kind}");
            let uuid = format!("8f14e45f-ceea-467f-a0e6-d3b0b1a2c3{last}");
            let line = format!("start=1MiB, size=2MiB, type={kind}, uuid={uuid}, name=\"{osd}\"\n");
            assert_eq!(encode_entry(osd, part, encrypted, extent), line);
            let entry =
                |kind| serde_json::json!({"node": "d0p12", "start": 256, "size": 512, "type": kind, "name": osd});
            let json =
                serde_json::json!({"partitiontable": {"sectorsize": 4096, "partitions": [entry(&*kind), entry("83")]}});
            let table = decode_table(Path::new("d0"), json.to_string().as_bytes()).unwrap();
            assert_eq!(table[0], Partition { disk: "d0".into(), extent, owner: Some((osd, part)), encrypted });
            assert_eq!(table[1].owner, None);
        }
    }

    #[test]
    fn a_partition_takes_the_first_gap_that_fits() {
        let mut used = vec![Extent { number: 2, start_bytes: 3 * MIB, size_bytes: MIB + 512 }];
        let starts =
            [5, 4, 2, 1].map(|size| allocate(&mut used, 10 * MIB, size * MIB).map(|new| new.start_bytes / MIB));
        assert_eq!(starts, [None, Some(5), Some(1), None]);
        assert_eq!(allocate(&mut used, 10 * MIB, u64::MAX), None);
    }
}
