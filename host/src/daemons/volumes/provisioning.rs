//! Creates the volumes of a new OSD, and erases those of a purged one.
//!
//! With a DB device, a write of up to 64 KiB waits for the hard disk only to read a partly overwritten block, or behind
//! a larger write or a compressed one of at least 32 KiB.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use client::{Cluster, PublishedMap};
use types::{Epoch, OsdId, Uuid};

use super::{
    activation::{deactivate, mount, unlock},
    encryption::Key,
    layout::{allocate_metadata, check_db_device, divide_data_disk},
    search::{find, find_both},
};
use crate::{
    daemons::{launch::Launcher, osds::link_device},
    directory::{
        added_osds::{Volumes, check_new_device},
        folder::Folder,
    },
    system::{
        devices::{Survey, erase_label},
        partitions::{Part, add_entries, encode_entry, read_table},
        tools::{Tool, settle},
    },
};

/// Leaves an empty file system mounted as the OSD's data directory, with `block` linked to an empty data volume.
pub(crate) async fn provision(program: &Path, folder: &Folder, cluster: &Cluster, osd: OsdId) -> Result<()> {
    let (medium, map) = (folder.medium(osd), cluster.refresh_map().await.context("get the cluster map")?);
    let ((uuid, volumes), disk) = folder.volumes(osd).zip(medium.device()).context("the OSD has no disk")?;
    let is_unused = map.osds.get(&osd).is_some_and(|state| state.uuid.0 == uuid && state.up_from == Epoch::ZERO);
    ensure!(is_unused && !volumes.created, "osd.{osd} is not a new OSD, so {} is not formatted", disk.display());
    deactivate(folder, osd).await?;
    // Each disk is checked again: since it was recorded, a reboot may have renamed the disks.
    if find(folder, uuid, Part::Data, &[]).await.is_err() {
        partition(program, &map, disk, uuid, volumes, &folder.sharing_osds(uuid)).await?;
    }
    if let Some(disk) = &volumes.db_device
        && find(folder, uuid, Part::Metadata, &[]).await.is_err()
    {
        let extent = allocate_metadata(disk, &mut check_db_device(disk).await?, volumes)?;
        add_entries(disk, &encode_entry(uuid, Part::Metadata, volumes.encrypted, extent)).await?;
    }
    format(folder, cluster, osd, uuid, volumes).await
}

/// Creates an OSD's partitions on its data disk, which must be empty except for the partitions of `neighbours`.
pub(super) async fn partition(
    program: &Path,
    map: &PublishedMap,
    disk: &Path,
    uuid: Uuid,
    volumes: &Volumes,
    neighbours: &[Uuid],
) -> Result<()> {
    let table = read_table(disk).await?;
    if table.is_empty() || !table.iter().all(|entry| entry.owner.is_some_and(|(osd, _)| neighbours.contains(&osd))) {
        check_new_device(disk, &Survey::new(program).content(disk).await, map.cluster, Some(map))?;
    }
    let entry = |(part, extent)| encode_entry(uuid, part, volumes.encrypted, extent);
    let entries: String = divide_data_disk(disk, volumes)?.into_iter().map(entry).collect();
    add_entries(disk, &entries).await
}

/// Empties both volumes.
pub(super) async fn initialize(osd: OsdId, data: &Path, metadata: &Path) -> Result<()> {
    erase_label(data)?;
    // The database has few, large files, and does not run as root.
    Tool::new("mkfs.ext4 -q -F -b 4096 -i 262144 -m 0 -L")?.arg(format!("ika-osd.{osd}")).arg(metadata).run().await
}

async fn format(folder: &Folder, cluster: &Cluster, osd: OsdId, uuid: Uuid, volumes: &Volumes) -> Result<()> {
    settle().await?;
    let [data, metadata] = find_both(folder, uuid, &[]).await?;
    let mut devices = [data.node().await?, metadata.node().await?];
    if volumes.encrypted {
        let key = Key::provide(folder.host_name(), cluster, uuid).await?;
        for partition in &devices {
            key.format(partition).await?;
        }
        // This fetches the key again, as every later start does.
        devices = unlock(folder, osd, uuid, &devices).await?;
    }
    let ([data, metadata], directory) = (devices, folder.osd_path(osd));
    initialize(osd, &data, &metadata).await?;
    mount(folder, &metadata, &directory).await?;
    let restricted = fs::set_permissions(&directory, Permissions::from_mode(0o700));
    restricted.with_context(|| format!("change the mode of {}", directory.display()))?;
    link_device(folder, osd, &data)
}

/// Deletes the partitions of a deactivated OSD that was purged safely. Returns the data disk, if it is now empty.
pub(crate) async fn erase(launcher: &mut Launcher<'_>, folder: &Folder, uuid: Uuid) -> Option<PathBuf> {
    let mut erased = None;
    for part in Part::BOTH {
        let deleted = async {
            let partition = find(folder, uuid, part, erased.as_slice()).await?;
            partition.delete().await.map(|()| partition.disk)
        };
        match deleted.await {
            Ok(disk) if part == Part::Data => erased = Some(disk),
            Ok(_) => {}
            Err(error) => launcher.say(&format!("the OSD's {part} was not erased: {error:#}")),
        }
    }
    let disk = erased?;
    read_table(&disk).await.is_ok_and(|table| table.is_empty()).then_some(disk)
}
