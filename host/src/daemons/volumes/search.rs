//! Finds the partitions of an OSD, whatever their disks are called now. Changes nothing.
//!
//! It reads only disks that the operator has named, and disks on which the kernel or udev has seen the OSD's UUID.
//!
//! A partitioned OSD is not mounted while two disks have one of its partitions, and the error names both disks. A
//! second path to the recorded disk does not count if it has the same World Wide Identifier (WWID) in sysfs, or belongs
//! to a multipath or RAID device. An OSD that is still mounted restarts on its disk. ika sees the clone only if the
//! kernel or udev reports its partitions.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Result, anyhow, bail};
use types::Uuid;

use crate::{
    directory::{added_osds::AddedOsd, folder::Folder},
    system::{
        devices::distinct,
        partitions::{Part, Partition, node_of, read_table, sysfs_of},
    },
};

/// The data partition and the metadata partition.
pub(crate) async fn find_both(folder: &Folder, osd: Uuid, given: &[PathBuf]) -> Result<[Partition; 2]> {
    Ok([find(folder, osd, Part::Data, given).await?, find(folder, osd, Part::Metadata, given).await?])
}

/// Looks on the recorded disk, then on the `given` disks and those that the system reports, then on the disks of the
/// host's other OSDs.
pub(super) async fn find(folder: &Folder, osd: Uuid, part: Part, given: &[PathBuf]) -> Result<Partition> {
    let disk_of = |record: &AddedOsd, part: Part| {
        let db_device = folder.volumes(record.id?)?.1.db_device.clone().filter(|_| part == Part::Metadata);
        db_device.or_else(|| record.medium.device().map(Path::to_owned))
    };
    let records = folder.added_osds().iter();
    let recorded =
        records.clone().filter(|record| record.uuid == osd).filter_map(|record| disk_of(record, part)).collect();
    let volumes = records.clone().filter_map(|record| folder.volumes_by_uuid(record.uuid));
    let former = volumes.flat_map(|volumes| volumes.former_paths.iter().cloned());
    let others =
        records.flat_map(|record| Part::BOTH.map(|part| disk_of(record, part))).flatten().chain(former).collect();
    let (mut seen, mut causes) = (Vec::new(), String::new());
    for disks in [recorded, [given, &reported_disks(osd, part)].concat(), others] {
        let (read_before, mut found) = (seen.len(), Vec::<Partition>::new());
        seen = distinct(&[seen, disks].concat());
        for disk in seen.iter().skip(read_before) {
            match read_table(disk).await {
                Ok(table) => found.extend(table.into_iter().filter(|entry| entry.owner == Some((osd, part)))),
                Err(error) => causes += &format!("; {error:#}"),
            }
        }
        match found.as_slice() {
            [] => {}
            [only] => return Ok(only.clone()),
            [first, second, ..] => return Err(ambiguous(part, &first.disk, &second.disk)),
        }
    }
    bail!("no disk has its {part} partition (PARTUUID {}){causes}", part.partition_uuid(osd))
}

/// Fails if another disk also has this partition. The recorded path may lead to the outdated one of the two.
pub(super) async fn check_no_clone(osd: Uuid, part: Part, chosen: &Partition) -> Result<()> {
    let Some(own) = sysfs_of(&chosen.disk) else { return Ok(()) };
    for disk in distinct(&reported_disks(osd, part)) {
        // The kernel's partitions may be stale. A disk that cannot be read must not block the start.
        if sysfs_of(&disk).is_some_and(|other| is_separate_disk(&own, &other))
            && read_table(&disk).await.is_ok_and(|table| table.iter().any(|entry| entry.owner == Some((osd, part))))
        {
            return Err(ambiguous(part, &chosen.disk, &disk));
        }
    }
    Ok(())
}

/// Compares two sysfs directories. Paths to one disk share a World Wide Identifier (WWID), and a member of a multipath
/// or RAID device has a holder.
fn is_separate_disk(own: &Path, other: &Path) -> bool {
    let wwid = |sysfs: &Path| {
        let text = ["wwid", "device/wwid"].into_iter().find_map(|name| fs::read_to_string(sysfs.join(name)).ok());
        text.filter(|text| !text.trim().is_empty())
    };
    let is_held = fs::read_dir(other.join("holders")).is_ok_and(|mut holders| holders.next().is_some());
    own != other && !is_held && wwid(own).is_none_or(|id| Some(id) != wwid(other))
}

fn ambiguous(part: Part, first: &Path, second: &Path) -> anyhow::Error {
    anyhow!("both {} and {} have its {part} partition; detach the outdated copy", first.display(), second.display())
}

/// The kernel knows the names of the partitions that it has read itself, and udev also knows those that `partx` added.
fn reported_disks(osd: Uuid, part: Part) -> Vec<PathBuf> {
    let name = format!("PARTNAME={osd}");
    let has_name = |sysfs: &PathBuf| fs::read_to_string(sysfs.join("uevent")).is_ok_and(|text| text.contains(&name));
    let all = fs::read_dir("/sys/class/block").into_iter().flatten().flatten().map(|entry| entry.path());
    let linked = sysfs_of(Path::new(&format!("/dev/disk/by-partuuid/{}", part.partition_uuid(osd))));
    let partitions = all.filter(has_name).flat_map(fs::canonicalize).chain(linked);
    partitions.filter_map(|sysfs| sysfs.parent().map(node_of)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clone_is_a_separate_disk_but_another_path_or_a_raid_member_is_not() {
        let sysfs = tempfile::tempdir().unwrap();
        let disk = |name: &str, file: &str, text: &str| {
            let directory = sysfs.path().join(name);
            for subdirectory in ["device", "holders"] {
                fs::create_dir_all(directory.join(subdirectory)).unwrap();
            }
            fs::write(directory.join(file), text).unwrap();
            directory
        };
        for file in ["wwid", "device/wwid"] {
            let with_id = |name: &str, id| disk(&format!("{name}{}", file.len()), file, id);
            let own = with_id("own", "naa.1");
            assert!(!is_separate_disk(&own, &with_id("path", "naa.1")));
            assert!(is_separate_disk(&own, &with_id("snapshot", "naa.2")));
        }
        let own = disk("loop0", "wwid", "\n");
        assert!(!is_separate_disk(&own, &own));
        assert!(is_separate_disk(&own, &disk("loop1", "wwid", "\n")));
        assert!(is_separate_disk(&own, &disk("loop2", "size", "8")));
        assert!(!is_separate_disk(&own, &disk("sda", "holders/md0", "")));
    }
}
