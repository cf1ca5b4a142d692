//! Finds the partitions of an OSD, whatever their disks are called now. Changes nothing.
//!
//! It reads only disks that the operator has named, and disks on which the kernel or udev has seen the OSD's UUID.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Result, bail};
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
            [first, second, ..] => bail!(
                "both {} and {} have its {part} partition; detach the outdated copy",
                first.disk.display(),
                second.disk.display()
            ),
        }
    }
    bail!("no disk has its {part} partition (PARTUUID {}){causes}", part.partition_uuid(osd))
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
