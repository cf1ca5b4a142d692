//! The encrypted volumes of an OSD that has one known disk and no cluster directory.

use std::{fs, path::Path};

use anyhow::{Context, Result};
use client::Cluster;
use types::Uuid;

use super::{
    activation::MOUNT,
    encryption::{Key, lock, mapping},
    layout::{StorageOptions, plan_volumes},
    provisioning::{initialize, partition},
};
use crate::{
    daemons::{osds::link_block, preparation::Preparation},
    system::{
        partitions::{Part, disk_bytes, node_of, osds_on, read_table, sysfs_of},
        tools::{Tool, check_file_system},
    },
};

/// Unlocks both volumes and mounts the data directory. The volumes of an OSD that has never started are formatted.
pub(crate) async fn prepare_encrypted(
    program: &Path,
    cluster: &Cluster,
    wanted: &Preparation,
    host: &str,
    is_new: bool,
) -> Result<()> {
    let &Preparation { osd, uuid, ref device, data: ref directory, .. } = wanted;
    let whole = sysfs_of(device).map(|sysfs| node_of(&sysfs)).zip(disk_bytes(device));
    let (disk, bytes) = whole.with_context(|| format!("cannot encrypt {}: expected a whole disk", device.display()))?;
    if is_new && !osds_on(&disk).await?.contains(&uuid) {
        let volumes = plan_volumes(&disk, bytes, &StorageOptions { encrypt: true, ..StorageOptions::default() }, None)?;
        partition(program, &cluster.map(), &disk, uuid, &volumes, &[]).await?;
    }
    let key = if is_new { Key::provide(host, cluster, uuid).await? } else { Key::get(host, cluster, uuid).await? };
    let table = read_table(&disk).await?;
    for part in Part::BOTH {
        // The kernel refuses this while the OSD runs.
        lock(uuid, part).await?;
        let found = table.iter().find(|partition| partition.owner == Some((uuid, part)));
        let found = found.with_context(|| format!("{} has no {part} partition of osd.{osd}", disk.display()))?;
        let node = found.node().await?;
        if is_new {
            key.format(&node).await?;
        }
        key.unlock(&node, uuid, part).await?;
    }
    let [data, metadata] = Part::BOTH.map(|part| mapping(uuid, part));
    if is_new {
        initialize(osd, &data, &metadata).await?;
    }
    check_file_system(&metadata).await?;
    fs::create_dir_all(directory).with_context(|| format!("create directory {}", directory.display()))?;
    Tool::new(MOUNT)?.arg(&metadata).arg(directory).run().await?;
    if is_new { link_block(directory, &data) } else { Ok(()) }
}

/// Deletes the partitions of an OSD that was purged safely.
pub(crate) async fn erase_disk(device: &Path, osd: Uuid) -> Result<()> {
    let disk = sysfs_of(device).map_or_else(|| device.to_owned(), |sysfs| node_of(&sysfs));
    for partition in read_table(&disk).await? {
        if let Some((_, part)) = partition.owner.filter(|(owner, _)| *owner == osd) {
            lock(osd, part).await?;
            partition.delete().await?;
        }
    }
    Ok(())
}
