//! Restores the records and keys of a host's OSDs after the host has lost its cluster directory. Writes to no disk.

use std::{collections::BTreeSet, path::PathBuf};

use anyhow::{Context, Result};
use client::{Cluster, PublishedMap};
use types::{Epoch, OsdId, Uuid};

use super::{Volumes, find_both, partitions::Partition};
use crate::{
    AddedOsd, Folder, Medium,
    devices::{Content, canonical},
    hosts::enroll,
    launch::Launcher,
    osds::is_created,
    plan::Daemon,
};

/// The OSDs that last ran on a host.
fn osds_of(map: &PublishedMap, host: &str) -> Vec<(OsdId, Uuid)> {
    let own = map.osds.iter().filter(|(_, state)| state.host == host && state.up_from != Epoch::ZERO);
    own.map(|(osd, state)| (*osd, state.uuid.0)).collect()
}

/// Whether a device has a partition of an OSD that last ran on this host.
pub(crate) fn is_adoptable(content: &Content, map: &PublishedMap, host: &str) -> bool {
    matches!(content, Content::Partitioned(_)) && osds_of(map, host).iter().any(|(_, uuid)| content.holds(*uuid))
}

/// Records the OSDs that the cluster map has for this host and the cluster directory lacks, and reports those that it
/// cannot find.
pub(crate) async fn adopt(launcher: &mut Launcher<'_>, folder: &mut Folder, cluster: &Cluster, given: &[PathBuf]) {
    let map = cluster.map();
    for (osd, uuid) in osds_of(&map, folder.joined_as().unwrap_or_default()) {
        if is_created(folder, osd) || folder.added_osd(osd).is_some_and(|record| record.uuid != uuid) {
            continue;
        }
        let name = Daemon::osd(osd).name;
        match find_both(folder, uuid, given).await {
            Ok(partitions) => {
                launcher.say(&format!("found {name} on {}", partitions[0].disk.display()));
                if let Err(error) = restore(folder, cluster, osd, uuid, partitions).await {
                    launcher.fail(name, error);
                }
            }
            // It runs from another directory, or the start reports it.
            Err(_) if map.is_up(osd) || folder.added_osd(osd).is_some() => {}
            Err(error) => {
                let advice = format!("name its disks with --device and --db-device, or run `ika disk retire {osd}`");
                launcher.fail(name, format!("{error:#}; {advice}"));
            }
        }
    }
}

async fn restore(
    folder: &mut Folder,
    cluster: &Cluster,
    osd: OsdId,
    uuid: Uuid,
    [data, metadata]: [Partition; 2],
) -> Result<()> {
    let host = folder.joined_as().unwrap_or_default();
    let enrolled = enroll(folder, cluster, &Daemon::osd(osd), host).await;
    enrolled
        .with_context(|| format!("if its key was revoked, run `ika auth enroll osd.{osd} {host}` and join again"))?;
    let volumes = Volumes {
        db_device: Some(metadata.disk).filter(|disk| canonical(disk) != canonical(&data.disk)),
        db_size_bytes: metadata.extent.size_bytes,
        encrypted: data.encrypted,
        created: true,
        former_paths: BTreeSet::new(),
    };
    let record = AddedOsd { uuid, id: Some(osd), host: None, replaces: None, medium: Medium::Device(data.disk) };
    folder.put_osd(record, Some(volumes))
}
